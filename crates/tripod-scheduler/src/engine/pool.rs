//! The threads for blocking or compute tasks, which are borrowed from the runtime.
//!
//! Each thread is a job of tokio's `spawn_blocking`, so a runtime that ends waits for the tasks
//! that have begun. A job takes tasks from the scheduler's queue for as long as any can start, so
//! the order and the limits are those of all tasks.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::engine::cell::Token;
use crate::engine::job::{Job, Jobs};

#[derive(Debug, Default)]
pub(crate) struct Pool {
    /// Tasks that the queue has already started. Each has a job of its own.
    started: Mutex<Vec<Token>>,
    /// Whether a job is on its way to the queue. When it takes a task and others are left, it calls
    /// the next job.
    is_calling: AtomicBool,
    pub(crate) jobs: Jobs,
}

impl Pool {
    /// Returns a job that looks for queued tasks, unless one is on its way.
    pub(crate) fn call(&self) -> Option<Job> {
        if self.is_calling.swap(true, SeqCst) { None } else { self.jobs.next() }
    }

    /// Notes that a job is about to look at the queue, or never will.
    pub(crate) fn end_call(&self) {
        self.is_calling.store(false, SeqCst);
    }

    /// Returns a job for a task that the queue has already started.
    pub(crate) fn add_started(&self, token: Token) -> Option<Job> {
        self.started().push(token);
        self.jobs.next()
    }

    /// Whether a task that the queue has started waits for its thread.
    pub(crate) fn has_started(&self) -> bool {
        !self.started().is_empty()
    }

    pub(crate) fn take_started(&self) -> Option<Token> {
        self.started().pop()
    }

    fn started(&self) -> MutexGuard<'_, Vec<Token>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
