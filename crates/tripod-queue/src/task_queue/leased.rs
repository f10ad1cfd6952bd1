//! The data that an attempt gets from its queue and reports back to it, whether the queue is local
//! or on a server.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::failure::Failure;
use crate::command::Claim;
use crate::queue::DurableQueue;
use crate::remark::Remark;
use crate::shared::Lease;
use crate::step::{StepChildren, StepContent};
use crate::task::{TaskId, TaskInfo, TaskState};
use crate::typed::why_unkept;

/// A leased task, with what its earlier attempts have saved.
#[derive(Debug)]
pub(super) struct Leased {
    pub(super) claim: Claim,
    pub(super) task: TaskInfo,
    pub(super) idempotency_key: String,
    pub(super) steps: BTreeMap<Arc<str>, Arc<[u8]>>,
    pub(super) outcomes: Outcomes,
    /// Whether the outcomes of the task's inputs and children must still be read. The attempt then
    /// reads them itself, so that their memory counts against the task.
    pub(super) omits_outcomes: bool,
}

impl From<Lease> for Leased {
    fn from(Lease { claim, task, steps, idempotency_key }: Lease) -> Self {
        let omits_outcomes =
            !task.after.is_empty() || steps.iter().any(|step| step.result().is_none());
        let steps = steps.into_iter().filter_map(|step| match step.content {
            StepContent::Result { bytes } => Some((step.name, bytes)),
            StepContent::Children { .. } => None,
        });
        Self {
            claim,
            task,
            idempotency_key,
            steps: steps.collect(),
            outcomes: Outcomes::default(),
            omits_outcomes,
        }
    }
}

/// How the dependencies and the children of a task have ended.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    pub(super) inputs: Vec<ChildOutcome>,
    pub(super) children: BTreeMap<Arc<str>, Vec<ChildOutcome>>,
}

impl Outcomes {
    pub(super) fn read(queue: &DurableQueue, task: &TaskInfo) -> Self {
        let read = |id| ChildOutcome::read(queue, id);
        let steps = queue.look(|table| table.steps(task.id).unwrap_or_default().to_vec());
        let groups = steps.iter().filter(|step| step.result().is_none());
        let children =
            groups.map(|step| (Arc::clone(&step.name), step.children().map(read).collect()));
        Self {
            inputs: task.after.iter().copied().map(read).collect(),
            children: children.collect(),
        }
    }
}

#[derive(Debug)]
pub(super) struct ChildOutcome {
    pub(super) task: TaskId,
    /// The task's result, or the reason why it has none.
    pub(super) result: Result<Arc<[u8]>, Arc<str>>,
}

impl ChildOutcome {
    fn read(queue: &DurableQueue, task: TaskId) -> Self {
        let result = match queue.look(|table| table.outcome(task)) {
            None => Err("it is no longer kept".into()),
            Some((TaskState::Succeeded, Some(end))) => Ok(end.result),
            Some((_, Some(end))) if !end.error.is_empty() => Err(end.error),
            Some((state, _)) => Err(format!("it is {state}").into()),
        };
        Self { task, result }
    }

    /// Deserializes the result. `role` describes this task in an error message, for example as "an
    /// input".
    pub(super) fn parse<R: DeserializeOwned>(&self, role: &str) -> Result<R, Failure> {
        let parsed = match self.result.as_deref() {
            Ok(json) if let Some(why) = why_unkept(json) => {
                Err(format!("has succeeded without a result: {why}"))
            }
            Ok(json) => serde_json::from_slice(if json.is_empty() { b"null" } else { json })
                .map_err(|error| format!("has a result of another type: {error}")),
            Err(error) => Err(format!("has failed: {error}")),
        };
        parsed
            .map_err(|why| Failure::new(format!("task {}, {role}, {why}", self.task)).never_retry())
    }
}

/// An attempt that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReportedAttempt {
    pub(super) claim: Claim,
    pub(super) heap_peak_bytes: Option<u64>,
}

impl ReportedAttempt {
    pub(super) fn remark(self) -> (TaskId, Remark) {
        (self.claim.task, Remark::default().memory_peak_bytes(self.heap_peak_bytes))
    }
}

/// How an attempt has ended.
#[derive(Debug)]
pub(super) enum AttemptEnding {
    Done(Vec<u8>),
    Failed(Failure),
    Waits(ResumeCondition),
    /// The task returns to its queue as if it had not been started.
    GivenBack,
}

/// Everything that a task waits for before its next attempt.
#[derive(Debug, Default)]
pub(super) struct ResumeCondition {
    pub(super) sleeps: Vec<Arc<str>>,
    /// The duration of the longest sleep, in milliseconds.
    pub(super) delay_ms: u64,
    pub(super) children: Vec<StepChildren>,
    /// Steps that describe the children, with their JSON.
    pub(super) notes: Vec<(Arc<str>, Vec<u8>)>,
}
