//! Runs compute tasks on a rayon pool.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use crate::engine::job::Jobs;

#[derive(Debug)]
pub(crate) struct ComputePool {
    /// The pool to use; `None` for rayon's global pool.
    pool: Option<Arc<rayon::ThreadPool>>,
    pub(crate) jobs: Jobs,
}

/// Starts rayon's global pool if necessary, and returns whether rayon has a pool for this thread.
/// Rayon would start the global pool on first use too, but would panic if that fails.
pub(crate) fn start_default_pool() -> bool {
    static IS_RUNNING: OnceLock<bool> = OnceLock::new();
    // An error without a source says that the pool was started before.
    let start = || {
        rayon::ThreadPoolBuilder::new()
            .build_global()
            .err()
            .is_none_or(|error| error.source().is_none())
    };
    // On WebAssembly, rayon can do without threads if it starts by itself.
    cfg!(target_family = "wasm")
        || rayon::current_thread_index().is_some()
        || *IS_RUNNING.get_or_init(start)
}

impl ComputePool {
    pub(crate) fn new(pool: Option<Arc<rayon::ThreadPool>>) -> Self {
        Self { pool, jobs: Jobs::default() }
    }

    /// Makes a thread of the pool look for a task. After each task, the thread looks for the next
    /// one.
    pub(crate) fn wake(&self) {
        let Some(job) = self.jobs.next() else { return };
        match &self.pool {
            Some(pool) => pool.spawn(job),
            None => rayon::spawn(job),
        }
    }
}
