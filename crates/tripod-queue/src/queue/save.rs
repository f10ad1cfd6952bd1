//! Checks the steps and children that a worker saves.

use std::sync::Arc;

use super::{BATCH_BYTES_MAX, DurableQueue, NAME_BYTES_MAX, limit};
use crate::command::{Action, Claim};
use crate::effect::Refusal;
use crate::error::QueueError;
use crate::step::{AfterSave, StepChildren};
use crate::table::{TASK_BYTES, TEXT_BYTES};
use crate::task::{TaskId, TaskState};

impl DurableQueue {
    /// Saves the results of steps under their names, and renews or ends the attempt with the same
    /// entry of the log. Returns the new state of the task.
    ///
    /// Later leases of the task have [its steps](crate::Lease::steps). Saving a step resets the
    /// task's attempt counter to one. Saving the same result again has no effect. A result can be
    /// as large as a payload. A task can have up to 10,000 steps of 8 MiB in total, up to 100,000
    /// children, and up to 100 ancestors.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the lease is no longer valid, a name is taken, a limit is
    /// exceeded, or another queue refuses a child; [`QueueError::TooLarge`];
    /// [`QueueError::MemoryFull`]; [`QueueError::NotUpgraded`]. After these, nothing has changed.
    /// Also the errors of every call.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_queue::{AfterSave, DurableQueue, LeaseRequest, NewTask, TaskState};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let queue = DurableQueue::open(directory.path())?;
    /// # let request = LeaseRequest::new(["default"], "worker 1", Duration::from_secs(30));
    /// queue.enqueue(NewTask::new("default", "report.pdf")).await?;
    /// let parent = queue.lease(&request).await?.remove(0);
    /// let children = vec![("pages".into(), vec![NewTask::new("default", "page 1")])];
    /// let wait = AfterSave::Release { delay_ms: 0, children };
    /// assert_eq!(queue.save(parent.claim, &[("title", b"Report")], wait).await?, TaskState::Blocked);
    ///
    /// let child = queue.lease(&request).await?.remove(0);
    /// queue.complete(child.claim, "text").await?;
    ///
    /// let steps = queue.lease(&request).await?.remove(0).steps;
    /// assert_eq!(steps[0].result(), Some(&b"Report"[..]));
    /// assert!(steps[1].children().eq([child.task.id]));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn save(
        &self,
        claim: Claim,
        steps: &[(&str, &[u8])],
        mut then: AfterSave,
    ) -> Result<TaskState, QueueError> {
        let memory = &self.inner.engine.memory;
        let mut bytes = 0;
        for (name, result) in steps {
            limit("the name of a step", name.len(), NAME_BYTES_MAX)?;
            bytes += name.len() + result.len();
            self.limit("its result", result.len())
                .and_then(|()| limit("batch", bytes, BATCH_BYTES_MAX))
                .map_err(|error| too_large(name, &error))?;
        }
        self.inner.engine.disk.admit_result(bytes)?;
        if memory.is_over() {
            self.look(|table| memory.admit_steps(table, claim.task, bytes))?;
        }
        match &mut then {
            AfterSave::Renew { progress, .. } => {
                self.limit("progress", progress.as_deref().map_or(0, <[u8]>::len))?;
                progress.take_if(|_| self.is_short());
            }
            AfterSave::Fail { error, .. } => *error = self.stored_error(error),
            AfterSave::Release { children, .. } => {
                self.check_children(claim.task, children, bytes)?
            }
        }
        let results = steps.iter().map(|&(name, result)| (name.into(), result.into())).collect();
        self.one(Action::Save { held: claim, results, then: Box::new(then) }).await
    }

    /// Checks the children of a request against the limits. `bytes` is the size of the request
    /// without the children.
    fn check_children(
        &self,
        id: TaskId,
        groups: &[StepChildren],
        mut bytes: usize,
    ) -> Result<(), QueueError> {
        let inherited_bytes = self.task(id).map_or(0, |parent| {
            let labels = parent.labels.iter().flat_map(|(name, value)| [name, value]);
            labels.chain(&parent.key).map(|text| TEXT_BYTES + text.len()).sum()
        });
        for (name, tasks) in groups {
            limit("the name of a step", name.len(), NAME_BYTES_MAX)?;
            let own_bytes = self.text_bytes(tasks).map_err(|error| too_large(name, &error))?;
            bytes += name.len() + own_bytes + tasks.len() * inherited_bytes;
            limit("batch", bytes, BATCH_BYTES_MAX).map_err(|error| too_large(name, &error))?;
        }
        let Some((name, _)) = groups.iter().rfind(|(_, tasks)| !tasks.is_empty()) else {
            return Ok(());
        };
        self.inner.engine.disk.admit_result(bytes)?;
        let count: usize = groups.iter().map(|(_, tasks)| tasks.len()).sum();
        let memory = &self.inner.engine.memory;
        let bytes = bytes as u64 + TASK_BYTES * count as u64;
        self.look(|table| memory.admit_children(table, id, name, bytes))
    }
}

fn too_large(step: &str, error: &QueueError) -> QueueError {
    Refusal::StepTooLarge { step: Arc::from(step), reason: error.to_string().into() }.into()
}
