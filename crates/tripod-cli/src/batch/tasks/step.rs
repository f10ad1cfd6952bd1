//! What the state machines for [dependencies](super::dependencies) and [services](super::services)
//! and a run tell each other.

use std::collections::VecDeque;

use super::job::Job;
use crate::batch::output::Cause;

/// What a run has to do, in this order. A queue and not calls, since a chain of tasks can be long.
pub(crate) type Steps = VecDeque<Step>;

/// A job goes through the first three in order.
#[derive(Debug)]
pub(crate) enum Step {
    /// Its dependencies are done: find out whether it has to run.
    Release(Job),
    /// It has to run: start its services.
    Admit(Job),
    /// Its services are ready: let it start.
    Queue(Job),
    Omit(Job, Cause),
    /// Stop the command with this number, if it was submitted.
    Cancel(u64),
}

/// What the end of a task means for those that depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// They go on. If it `has_run` now, their results of a resumed run no longer count.
    Frees { has_run: bool },
    /// They are not run.
    Blocks(Cause),
}
