//! The end of a scheduler: the final counts of its tasks, and the tasks that were given back.

use std::panic::Location;

use tokio::sync::SetOnce;

use crate::engine::cell::Token;
use crate::queue::lifecycle::LifecycleEnd;
use crate::sync::{AtomicBool, Mutex, Ordering, lock};

/// How many tasks have ended in each way. A [`ShutdownReport`](crate::ShutdownReport) shows these
/// counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutcomeCounts {
    pub(crate) finished: u64,
    pub(crate) cancelled: u64,
    pub(crate) aborted: u64,
    pub(crate) returned: u64,
}

impl OutcomeCounts {
    pub(crate) fn add_started(&mut self, outcome: LifecycleEnd) {
        match outcome {
            LifecycleEnd::Cancelled => self.aborted += 1,
            _ => self.finished += 1,
        }
    }
}

/// The submissions that were refused because the scheduler was closed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Refusals {
    pub(crate) count: u64,
    /// Where the first one was made.
    pub(crate) first: Option<&'static Location<'static>>,
    /// How many of them came from running tasks.
    pub(crate) of_tasks: u64,
}

impl Refusals {
    pub(crate) fn add(&mut self, location: &'static Location<'static>, is_of_task: bool) {
        self.count += 1;
        self.first.get_or_insert(location);
        self.of_tasks += u64::from(is_of_task);
    }
}

/// The end of a scheduler, for threads that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Termination {
    is_over: AtomicBool,
    tally: SetOnce<OutcomeCounts>,
    unstarted: Mutex<Vec<Token>>,
}

impl Termination {
    /// Marks the scheduler as ended, and passes the final counts to the callers that wait for the
    /// shutdown. Called when the last task has ended.
    pub(crate) fn finish(&self, tally: OutcomeCounts) {
        // Setting fails for a second shutdown of a drained scheduler. That is harmless, since the
        // counts are the same.
        let _ = self.tally.set(tally);
        self.is_over.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    pub(crate) async fn tally(&self) -> OutcomeCounts {
        *self.tally.wait().await
    }

    pub(crate) fn give_back(&self, task: Token) {
        lock(&self.unstarted).push(task);
    }

    pub(crate) fn take_unstarted(&self) -> Vec<Token> {
        std::mem::take(&mut lock(&self.unstarted))
    }
}
