//! Runs compute tasks on a rayon pool.

use std::error::Error;
use std::sync::{Arc, OnceLock};

/// The pool to use; `None` for rayon's global pool.
#[derive(Debug)]
pub(crate) struct ComputePool(pub(crate) Option<Arc<rayon::ThreadPool>>);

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
    /// Runs `work` on a thread of the pool, and waits until it has returned.
    pub(crate) fn install(&self, work: impl FnOnce() + Send) {
        match &self.0 {
            Some(pool) => pool.install(work),
            None => rayon::scope(|_| work()),
        }
    }
}
