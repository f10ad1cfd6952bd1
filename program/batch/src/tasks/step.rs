//! The messages between the [task graph](super::graph) and its state machines for
//! [dependencies](super::dependencies), [temporary files](super::temporary) and
//! [services](super::services).

use std::collections::VecDeque;

use super::job::Job;
use crate::output::OmissionCause;

/// The steps to take, in order. They are queued, because direct calls along a long chain of tasks
/// would overflow the stack.
pub(crate) type JobSteps = VecDeque<JobStep>;

/// A step in the life of a job. A job is released, admitted and queued, in this order.
#[derive(Debug)]
pub(crate) enum JobStep {
    /// The dependencies are done: check whether the task is up to date.
    Release(Job),
    /// Delete the temporary outputs of the task with this number.
    RemoveOutputs(u64),
    /// The task has to run: start its services.
    Admit(Job),
    /// The services are ready: put the job into the backlog.
    Queue(Job),
    Omit(Job, OmissionCause),
    /// Cancel the command with this number, if it was submitted.
    Cancel(u64),
}

/// The effect of a task's end on its dependents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EffectOnDependents {
    /// The dependents may run. If the task `has_run` now, their results from a resumed run no
    /// longer count.
    Unblocks { has_run: bool },
    /// The dependents are omitted.
    Blocks(OmissionCause),
}
