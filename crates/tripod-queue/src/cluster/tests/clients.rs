//! Producers, workers and readers that use any member, and hold the cluster to its answers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Instant, sleep, timeout};

use super::book::{Book, Event, Seen};
use super::world::{World, ms};
use crate::{DurableQueue, Filter, Lease, LeaseRequest, NewTask, QueueError, TaskId, TaskInfo};

const LEASE_MS: usize = 2_500;

#[derive(Debug, Default)]
pub(super) struct Clients {
    book: RefCell<Book>,
    /// Each request has its own kind.
    requests: Cell<u32>,
    /// The kinds of which a member has said that they were not saved, and why.
    refused: RefCell<BTreeMap<String, String>>,
    /// The last task that was acknowledged, and the last command that was read.
    newest: Cell<Option<TaskId>>,
    index: Cell<u64>,
}

pub(super) fn all_tasks(queue: &DurableQueue) -> Vec<TaskInfo> {
    queue.tasks(&Filter::default(), None, usize::MAX).unwrap().tasks
}

impl Clients {
    fn record_event(&self, event: Event) {
        self.book.borrow_mut().record_event(event).unwrap();
    }

    pub(super) async fn produce(&self, world: &World) {
        loop {
            sleep(ms(world.below(1_200))).await;
            let kind = self.requests.replace(self.requests.get() + 1).to_string();
            let task =
                NewTask::new("default", "").kind(&*kind).attempts(1_000).backoff(ms(1), ms(50));
            match world.ask(world.any(), async |own| own.queue.enqueue(task).await).await {
                Ok(added) => {
                    self.record_event(Event::Added { task: added.id.get() });
                    self.newest.set(self.newest.get().max(Some(added.id)));
                }
                Err(QueueError::Unconfirmed | QueueError::Broken(_)) => {}
                Err(error) => _ = self.refused.borrow_mut().insert(kind, error.to_string()),
            }
        }
    }

    pub(super) async fn read(&self, world: &World) {
        loop {
            sleep(ms(world.below(1_000))).await;
            let newest = self.newest.get();
            let index = self.index.get();
            let read =
                world.ask(world.any(), async |own| own.cluster.catch_up().await.map(|()| own));
            if let Ok(Ok(own)) = timeout(ms(500), read).await {
                assert!(
                    newest.is_none_or(|id| own.queue.task(id).is_some())
                        && own.cluster.index() >= index,
                    "a read has gone back"
                );
                self.index.set(own.cluster.index());
            }
        }
    }

    pub(super) async fn work(&self, world: &World) {
        let request = LeaseRequest::new(["default"], "worker", ms(LEASE_MS)).tasks_max(3);
        loop {
            sleep(ms(world.below(400))).await;
            let begin = Instant::now();
            let asking = world.ask(world.any(), async |own| own.queue.lease(&request).await);
            let Ok(Ok(leases)) = timeout(ms(1_000), asking).await else { continue };
            for Lease { claim, .. } in &leases {
                self.record_event(Event::Leased { task: claim.task.get(), token: claim.token });
            }
            sleep(ms(world.below(if world.below(8) == 0 { 2 * LEASE_MS } else { 500 }))).await;
            for Lease { claim, .. } in leases {
                let task = claim.task.get();
                let token = claim.token;
                self.record_event(Event::Completing { task, token });
                match world.ask(world.any(), async |own| own.queue.complete(claim, "").await).await
                {
                    Ok(_) => self.record_event(Event::Completed { task, token }),
                    Err(QueueError::Refused(why)) => {
                        assert!(begin.elapsed() >= ms(LEASE_MS), "a lease has ended early: {why}")
                    }
                    Err(_) => {}
                }
            }
        }
    }

    /// Checks a member against all answers, and returns the number of acknowledged tasks.
    pub(super) fn check(&self, queue: &DurableQueue) -> usize {
        let mut kinds = BTreeSet::new();
        for task in all_tasks(queue) {
            assert_eq!(self.refused.borrow().get(&*task.kind), None, "a refused task was saved");
            assert!(kinds.insert(task.kind), "a request has taken effect twice");
        }
        let seen = |task: TaskInfo| Seen {
            state: task.state.as_str().to_owned(),
            attempts: task.attempts,
            end_token: task.end.map_or(0, |end| end.token),
        };
        self.book.borrow().check(|id| queue.task(TaskId::new(id)).map(seen)).unwrap();
        self.book.borrow().len()
    }
}
