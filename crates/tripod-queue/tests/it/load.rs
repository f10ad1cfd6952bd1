//! Callers that use every operation of a queue concurrently, sometimes give up, and report the
//! responses they got.

use std::assert_matches;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tripod_queue::{
    AfterFailure, Claim, Durability, DurableQueue, LeaseRequest, NewTask, QueueError,
    QueueSettings, Retention,
};

use crate::book::{Book, Event, Seen};

pub(crate) type Tell = Arc<dyn Fn(Event) + Send + Sync>;

/// Keeps all tasks, so that a missing one is always a bug.
pub(crate) fn settings() -> QueueSettings {
    let all = Retention { tasks_max: u32::MAX, age_ms: u64::MAX };
    QueueSettings { key_concurrency: Some(2), history: all, dead: all, ..QueueSettings::default() }
}

fn plain(dice: &mut Rng) -> NewTask {
    let task = NewTask::new("default", vec![0; dice.usize(..300)]);
    task.attempts(1_000_000).backoff(Duration::ZERO, Duration::from_millis(2))
}

fn task(dice: &mut Rng) -> NewTask {
    let task = plain(dice);
    match dice.u64(..6) {
        0 => task.delay(Duration::from_millis(dice.u64(..5))),
        1 => task.key(format!("key {}", dice.u64(..3))),
        2 => task.unique(format!("unique {}", dice.u64(..50)), Duration::ZERO),
        _ => task,
    }
}

/// Waits for a response only for a random number of yields.
async fn briefly<F: Future>(dice: &mut Rng, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    for _ in 0..=dice.u64(..30) {
        tokio::select! {
            biased;
            output = &mut future => return Some(output),
            () = tokio::task::yield_now() => {}
        }
    }
    None
}

/// Adds up to `tasks` tasks; ends early if the queue does.
pub(crate) async fn produce(queue: DurableQueue, tell: Tell, mut dice: Rng, tasks: u64) {
    for _ in 0..tasks {
        let durability = [Durability::Fsync, Durability::Written][dice.usize(..2)];
        let queue = queue.with(durability);
        let new = match dice.u64(..8) {
            // The first one must be new, not an existing task that may get cancelled.
            0 => vec![plain(&mut dice), task(&mut dice).after_earlier(0)],
            _ => vec![task(&mut dice)],
        };
        let is_alone = new.len() == 1;
        let adding = queue.enqueue_all(new);
        let added = match dice.u64(..5) {
            0 => briefly(&mut dice, adding).await,
            _ => Some(adding.await),
        };
        let added = match added {
            None => continue,
            Some(Ok(added)) => added,
            Some(Err(error)) => return assert_over(&error),
        };
        let new = added.iter().filter(|added| added.is_new);
        new.for_each(|added| tell(Event::Added { task: added.id.get() }));
        // Never a task with dependents, since they would be cancelled too.
        if is_alone && added[0].is_new && dice.u64(..20) == 0 {
            tell(Event::Cancelling { task: added[0].id.get() });
            if let Err(error) = queue.cancel(&[added[0].id]).await {
                return assert_over(&error);
            }
        }
    }
}

fn assert_over(error: &QueueError) {
    assert_matches!(error, QueueError::Closed);
}

/// Works on tasks until the queue is closed. For some it lets the lease expire before completing
/// them.
pub(crate) async fn work(queue: DurableQueue, tell: Tell, mut dice: Rng, name: String) {
    let mut forgotten: Vec<Claim> = Vec::new();
    loop {
        let is_short = dice.u64(..8) == 0;
        // The long leases never expire during the test.
        let duration = Duration::from_millis(if is_short { 5 } else { 3_600_000 });
        let tasks_max = 1 + dice.u32(..3);
        let request = LeaseRequest::new(["default"], &*name, duration).tasks_max(tasks_max);
        let leasing = queue.lease(&request);
        let leases = match dice.u64(..3) {
            0 => briefly(&mut dice, leasing).await,
            _ => Some(leasing.await),
        };
        let leases = match leases {
            None => continue,
            Some(Ok(leases)) => leases,
            Some(Err(error)) => return assert_over(&error),
        };
        for Claim { task, token } in leases.iter().map(|lease| lease.claim) {
            tell(Event::Leased { task: task.get(), token });
        }
        for lease in leases {
            let claim = lease.claim;
            let ended = match dice.u64(..10) {
                0 if is_short => {
                    forgotten.push(claim);
                    Ok(())
                }
                1 => queue.fail(claim, "it broke", AfterFailure::Backoff).await.map(drop),
                2 => {
                    tell(Event::Releasing { task: claim.task.get(), token: claim.token });
                    queue.release(&[claim]).await.map(drop)
                }
                _ => complete(&queue, &tell, &mut dice, claim).await,
            };
            match ended {
                Ok(()) | Err(QueueError::Refused(_)) => {}
                Err(error) => return assert_over(&error),
            }
        }
        if let Some(claim) = forgotten.pop_if(|_| dice.u64(..4) == 0) {
            let _ = complete(&queue, &tell, &mut dice, claim).await;
        }
    }
}

async fn complete(
    queue: &DurableQueue,
    tell: &Tell,
    dice: &mut Rng,
    claim: Claim,
) -> Result<(), QueueError> {
    let task = claim.task.get();
    let token = claim.token;
    tell(Event::Completing { task, token });
    let completing = queue.complete(claim, "result");
    if dice.u64(..10) == 0 {
        return briefly(dice, completing).await.transpose().map(drop);
    }
    completing.await?;
    tell(Event::Completed { task, token });
    Ok(())
}

/// Checks a queue against a book.
pub(crate) fn check(queue: &DurableQueue, book: &Book) -> Result<(), String> {
    book.check(|task| {
        let task = queue.task(tripod_queue::TaskId::new(task))?;
        Some(Seen {
            state: task.state.to_string(),
            attempts: task.attempts,
            end_token: task.end.map_or(0, |end| end.token),
        })
    })
}

/// The number of tasks that have not ended.
pub(crate) fn unfinished(queue: &DurableQueue) -> u32 {
    let queues = queue.queues();
    let counts = queues.iter().flat_map(|queue| queue.counts);
    counts.filter(|(state, _)| !state.is_final()).map(|(_, count)| count).sum()
}
