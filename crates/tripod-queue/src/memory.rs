//! The memory limit for tasks.
//!
//! The table knows the memory of its tasks, and the writer publishes that number after each change.
//! Callers compare the number with the limit before they send a new task to the writer. So a
//! refusal for lack of memory never enters the log, and replaying the log gives the same table
//! under any limit.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::command::Action;
use crate::effect::Refusal;
use crate::error::QueueError;
use crate::table::{Table, Trouble};
use crate::task::TaskId;

/// A result of up to this size is stored even if the tasks exceed the memory limit.
const RESULT_BYTES_MAX_IF_FULL: usize = 1 << 10;

/// The memory of all tasks, and its limit.
#[derive(Debug)]
pub(crate) struct TableMemory {
    bytes_max: u64,
    /// The memory of all tasks. Only the writer changes it. It orders no other memory: all accesses
    /// are Relaxed.
    bytes: AtomicU64,
    /// The size of the last batch of tasks that was refused; 0 once there is room for it. All
    /// accesses are Relaxed.
    refused_bytes: AtomicU64,
    /// The ID of the root task of the one family (a task with all its descendants) that may exceed
    /// the limit by half. Only accessed under the lock of the table.
    favoured: AtomicU64,
}

impl TableMemory {
    pub(crate) fn new(bytes_max: u64, table: &Table) -> Self {
        Self {
            bytes_max,
            bytes: AtomicU64::new(table.bytes()),
            refused_bytes: AtomicU64::new(0),
            favoured: AtomicU64::new(0),
        }
    }

    /// Publishes the memory of the tasks in `table`.
    pub(crate) fn weigh(&self, table: &Table) {
        self.bytes.store(table.bytes(), Ordering::Relaxed);
        let refused_bytes = self.refused_bytes.load(Ordering::Relaxed);
        if refused_bytes > 0 && self.has_room(refused_bytes) {
            self.refused_bytes.store(0, Ordering::Relaxed);
        }
    }

    fn has_room(&self, new_bytes: u64) -> bool {
        self.bytes().saturating_add(new_bytes) <= self.bytes_max
    }

    /// Returns `Trouble::MemoryFull` if less than a sixteenth of the limit is free, or too little
    /// for the last tasks that were refused.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let bytes = self.bytes();
        let bytes_max = self.bytes_max;
        // A refused request counts with at most half the limit. If it was larger, the request is at
        // fault, not the memory.
        let refused_bytes = self.refused_bytes.load(Ordering::Relaxed).min(bytes_max / 2);
        let is_full = !self.has_room(refused_bytes.max(bytes_max / 16));
        is_full.then_some(Trouble::MemoryFull { bytes, bytes_max })
    }

    /// Returns the memory of all tasks.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the tasks exceed the limit.
    pub(crate) fn is_over(&self) -> bool {
        self.bytes() > self.bytes_max
    }

    /// Refuses new tasks with `new_bytes` that would exceed the limit.
    pub(crate) fn admit(&self, new_bytes: u64) -> Result<(), QueueError> {
        if self.has_room(new_bytes) {
            return Ok(());
        }
        self.refused_bytes.store(new_bytes, Ordering::Relaxed);
        Err(QueueError::MemoryFull { bytes: self.bytes(), bytes_max: self.bytes_max })
    }

    /// Refuses a long result that another task needs, once the tasks that cannot be forgotten
    /// exceed the limit by a quarter. Nothing else bounds such results.
    pub(crate) fn admit_result(
        &self,
        table: &Table,
        task: TaskId,
        bytes: usize,
    ) -> Result<(), QueueError> {
        if bytes <= RESULT_BYTES_MAX_IF_FULL || !table.is_needed(task) {
            Ok(())
        } else if table.root(task) == task {
            self.admit_beyond(table, 0, 4)
        } else {
            self.admit_steps(table, task, bytes)
        }
    }

    /// Refuses long results of steps once the tasks that cannot be forgotten exceed the limit by a
    /// quarter. One family at a time may go further: see `admit_one_family`.
    pub(crate) fn admit_steps(
        &self,
        table: &Table,
        task: TaskId,
        bytes: usize,
    ) -> Result<(), QueueError> {
        if bytes <= RESULT_BYTES_MAX_IF_FULL {
            return Ok(());
        }
        self.admit_beyond(table, 0, 4).or_else(|full| self.admit_one_family(table, task, 0, full))
    }

    /// Children may exceed the limit by an eighth, so that parents can end while producers keep the
    /// queue full.
    pub(crate) fn admit_children(
        &self,
        table: &Table,
        task: TaskId,
        step: &str,
        bytes: u64,
    ) -> Result<(), QueueError> {
        if bytes > self.bytes_max {
            let most = self.bytes_max;
            let reason = format!(
                "its children need {bytes} bytes of memory, and the limit for all tasks is {most}"
            );
            return Err(Refusal::StepTooLarge { step: step.into(), reason: reason.into() }.into());
        }
        self.admit_beyond(table, bytes, 8)
            .or_else(|full| self.admit_one_family(table, task, bytes, full))
    }

    /// Lets one family at a time exceed the limit by half. Otherwise, many families could each hold
    /// a part of the memory that they need, and wait for the rest.
    fn admit_one_family(
        &self,
        table: &Table,
        task: TaskId,
        bytes: u64,
        full: QueueError,
    ) -> Result<(), QueueError> {
        let root = table.root(task);
        let favoured = TaskId::new(self.favoured.load(Ordering::Relaxed));
        if root != favoured && table.is_unfinished(favoured) {
            return Err(full);
        }
        self.admit_beyond(table, bytes, 2)
            .map(|()| self.favoured.store(root.get(), Ordering::Relaxed))
    }

    /// Refuses if the tasks that cannot be forgotten would exceed the limit by more than the
    /// fraction `1 / parts`.
    fn admit_beyond(&self, table: &Table, new_bytes: u64, parts: u64) -> Result<(), QueueError> {
        let bytes = table.bytes();
        let bytes_max = self.bytes_max;
        if bytes - table.history_bytes() + new_bytes > bytes_max.saturating_add(bytes_max / parts) {
            Err(QueueError::MemoryFull { bytes, bytes_max })
        } else {
            Ok(())
        }
    }

    /// Returns the action that frees memory if memory is short. It removes the oldest tasks that
    /// succeeded or were cancelled, and that no other task needs.
    ///
    /// The aim is to keep an eighth of the limit free for new tasks. But ended tasks may always
    /// keep an eighth of the limit, so that clients have time to fetch results.
    pub(crate) fn shed_action(&self, table: &Table) -> Option<Action> {
        let share = self.bytes_max / 8;
        let over = table.bytes().saturating_sub(self.bytes_max - share);
        let spare = table.history_bytes().saturating_sub(share);
        let tasks = table.oldest_history(over.min(spare));
        (!tasks.is_empty()).then_some(Action::Shed { tasks })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;
    use crate::{AfterFailure, Claim, DurableQueue, LeaseRequest, NewTask, TaskId, TaskState};

    const MEMORY_BYTES_MAX: u64 = 8 << 20;
    const PAYLOAD_BYTES: usize = 200 << 10;

    fn task() -> NewTask {
        NewTask::new("default", vec![b'x'; PAYLOAD_BYTES])
    }

    /// Adds tasks until there is no room, and leases all of them.
    async fn fill(queue: &DurableQueue) -> Vec<Claim> {
        let full = loop {
            if let Err(error) = queue.enqueue(task()).await {
                break error;
            }
        };
        assert_matches!(full, QueueError::MemoryFull { .. });
        let request =
            LeaseRequest::new(["default"], "w", Duration::from_secs(600)).tasks_max(1_000);
        queue.lease(&request).await.unwrap().iter().map(|lease| lease.claim).collect()
    }

    fn bytes(queue: &DurableQueue) -> u64 {
        queue.look(Table::bytes)
    }

    #[tokio::test]
    async fn a_full_queue_takes_no_tasks_and_lets_workers_end_what_they_have() {
        let directory = tempfile::tempdir().unwrap();
        let builder = DurableQueue::builder(directory.path()).memory_bytes_max(MEMORY_BYTES_MAX);
        let queue = builder.open().unwrap();
        let claims = fill(&queue).await;
        assert!(claims.len() > 30 && bytes(&queue) <= MEMORY_BYTES_MAX, "{}", claims.len());

        let share = claims.len() / 4;
        for claim in &claims[..share] {
            assert_eq!(queue.release(&[*claim]).await.unwrap(), [Ok(TaskState::Queued)]);
        }
        let long = "x".repeat(PAYLOAD_BYTES);
        let mut progressed = queue.progress(claims[share], &long, Duration::from_secs(600)).await;
        assert_eq!(progressed.unwrap(), TaskState::Running);
        progressed = queue.progress(claims[share + 1], &long, Duration::from_secs(600)).await;
        assert_eq!(progressed.unwrap(), TaskState::Running);
        let said = |id: TaskId| queue.task(id).unwrap().lease.unwrap().progress.len();
        assert_eq!([said(claims[share].task), said(claims[share + 1].task)], [PAYLOAD_BYTES, 0]);

        for claim in &claims[share..2 * share] {
            let failed = queue.fail(*claim, &long, AfterFailure::Never).await;
            assert_eq!(failed.unwrap(), TaskState::Dead);
        }
        for claim in &claims[2 * share..] {
            assert_eq!(queue.complete(*claim, &long).await.unwrap(), TaskState::Succeeded);
            // Results remain available for some time.
            assert_eq!(queue.task(claim.task).unwrap().end.unwrap().result.len(), PAYLOAD_BYTES);
        }
        // A few more results may have come since the last check.
        assert!(bytes(&queue) <= MEMORY_BYTES_MAX + 4 * PAYLOAD_BYTES as u64, "{}", bytes(&queue));
        assert!(queue.task(claims[2 * share].task).is_none(), "the oldest result was not removed");
        assert!(queue.task(claims[share].task).is_some(), "a dead task is gone");
        queue.enqueue(task()).await.unwrap();
    }

    #[tokio::test]
    async fn results_that_a_task_needs_stay_and_cannot_grow_without_bound() {
        let directory = tempfile::tempdir().unwrap();
        let builder = DurableQueue::builder(directory.path()).memory_bytes_max(MEMORY_BYTES_MAX);
        let queue = builder.open().unwrap();
        let small = NewTask::new("default", "");
        let mut tasks = vec![small.clone(); 70];
        tasks.push((0..60).fold(small, NewTask::after_earlier));
        queue.enqueue_all(tasks).await.unwrap();
        let request = LeaseRequest::new(["default"], "w", Duration::from_secs(600)).tasks_max(70);
        let leases = queue.lease(&request).await.unwrap();
        let long = "x".repeat(PAYLOAD_BYTES);
        let mut stored = Vec::new();
        for lease in &leases[..60] {
            match queue.complete(lease.claim, &long).await {
                Ok(_) => stored.push(lease.claim.task),
                Err(error) => assert!(matches!(error, QueueError::MemoryFull { .. }), "{error}"),
            }
        }
        assert_eq!(stored.len(), 52, "a quarter more than the limit");
        queue.complete(leases[59].claim, "short").await.unwrap();
        for lease in &leases[60..] {
            queue.complete(lease.claim, &long).await.unwrap();
        }
        assert!(queue.task(leases[60].claim.task).is_none(), "nothing was removed");
        assert!(queue.task(leases[67].claim.task).is_some(), "other results have no room");
        assert!(stored.iter().all(|id| queue.task(*id).is_some()));
    }

    #[tokio::test]
    async fn memory_is_full_until_there_is_room_for_what_was_refused() {
        let directory = tempfile::tempdir().unwrap();
        let queue =
            DurableQueue::builder(directory.path()).memory_bytes_max(1 << 20).open().unwrap();
        let added = queue.enqueue_all(vec![task(); 4]).await.unwrap();
        assert_eq!(queue.troubles(), []);
        queue.enqueue_all(vec![task(); 2]).await.unwrap_err();
        assert_eq!(
            queue.troubles(),
            [Trouble::MemoryFull { bytes: bytes(&queue), bytes_max: 1 << 20 }]
        );
        queue.cancel(&[added[0].id]).await.unwrap();
        queue.prune(&[added[0].id]).await.unwrap();
        queue.enqueue(task()).await.unwrap();
        assert_eq!(queue.troubles(), []);
    }

    #[tokio::test]
    async fn a_unique_key_outlasts_the_task_that_went_for_memory() {
        let directory = tempfile::tempdir().unwrap();
        let builder = DurableQueue::builder(directory.path()).memory_bytes_max(MEMORY_BYTES_MAX);
        let queue = builder.open().unwrap();
        let unique = || task().unique("order 7", Duration::from_secs(600));
        let first = queue.enqueue(unique()).await.unwrap().id;
        queue.cancel(&[first]).await.unwrap();
        for _ in 0..100 {
            let id = queue.enqueue(task()).await.unwrap().id;
            queue.cancel(&[id]).await.unwrap();
        }
        assert!(queue.task(first).unwrap().payload.is_empty());
        assert_eq!(queue.enqueue(unique()).await.unwrap().id, first);
    }

    #[tokio::test]
    async fn a_limit_below_what_there_is_is_no_reason_not_to_open() {
        let directory = tempfile::tempdir().unwrap();
        let queue = DurableQueue::open(directory.path()).unwrap();
        let ids: Vec<_> = queue.enqueue_all(vec![task(); 3]).await.unwrap();
        queue.close().await;
        drop(queue);
        let queue = DurableQueue::builder(directory.path()).memory_bytes_max(1).open().unwrap();
        assert!(queue.enqueue(NewTask::new("default", "")).await.is_err());
        assert_eq!(queue.task(ids[2].id).unwrap().payload.len(), PAYLOAD_BYTES);
    }
}
