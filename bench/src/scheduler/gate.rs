//! Keeps tasks waiting by blocking all threads that could run them.

use std::sync::{Arc, Barrier};

use tokio::runtime::Handle;

use super::way::WORKERS;

/// A closed gate. If it is dropped without [`open`](Self::open), the threads stay blocked.
#[derive(Debug)]
#[must_use = "the workers are blocked until it is opened"]
pub(crate) struct Gate(Arc<Barrier>);

impl Gate {
    /// Blocks the workers of a runtime; returns when nothing runs there any more.
    pub(crate) fn close(runtime: &Handle) -> Self {
        Self::close_with(|block| drop(runtime.spawn(async move { block() })))
    }

    /// Blocks the workers that receive work through `run`.
    ///
    /// One after the other: a tokio worker might otherwise take the blocking tasks of two, and
    /// block on the first.
    pub(crate) fn close_with(run: impl Fn(Box<dyn FnOnce() + Send>)) -> Self {
        let exit = Arc::new(Barrier::new(WORKERS + 1));
        for _ in 0..WORKERS {
            let entry = Arc::new(Barrier::new(2));
            let exit = Arc::clone(&exit);
            let entered = Arc::clone(&entry);
            run(Box::new(move || {
                entered.wait();
                exit.wait();
            }));
            entry.wait();
        }
        Self(exit)
    }

    /// Unblocks the workers.
    pub(crate) fn open(self) {
        self.0.wait();
    }
}
