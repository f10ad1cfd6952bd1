//! Shows the commands that a server or a run executes.
//!
//! A task with a [`Command`](crate::Command) waits in [`COMMAND_QUEUE`], and the server runs it. [`OutputRange`] selects a
//! part of its output. [`Workload`] lists the commands that run now, and estimates when all will be done. [`Run`] describes a
//! run of `tripod map` or `tripod run`.

pub use crate::command::{
    ANY_MEMBER, COMMAND_QUEUE, NO_RERUN_LABEL, OutputRange, Stream, WAITS_IN_LINE, Word,
    command_queue_of, is_command_queue,
};
pub use crate::workload::{Estimate, FailedCommand, Machine, Run, RunningCommand, Workload};
