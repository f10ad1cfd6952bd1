//! Runs compute tasks on a rayon pool.

use std::error::Error;
use std::sync::{Arc, OnceLock, Weak};

use crate::engine::shared::Shared;
use crate::queue::Executor;

#[derive(Debug)]
pub(crate) struct ComputePool {
    /// `None` for rayon's global pool.
    pool: Option<Arc<rayon::ThreadPool>>,
    shared: OnceLock<Weak<Shared>>,
}

/// Returns whether rayon has a pool for this thread. Its first use would start the global one too, but panic on failure.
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
        Self { pool, shared: OnceLock::new() }
    }

    /// Sets the scheduler whose tasks the pool runs.
    pub(crate) fn serve(&self, shared: &Arc<Shared>) {
        // Called once, when the scheduler is built.
        let _ = self.shared.set(Arc::downgrade(shared));
    }

    /// Has the pool look for a task. Each task that ends looks for the next one.
    pub(crate) fn wake(&self) {
        let Some(shared) = self.shared.get().and_then(Weak::upgrade) else { return };
        let work = move || {
            let _runtime = shared.runtime.enter();
            while shared.run_at(Executor::Compute) {}
        };
        match &self.pool {
            Some(pool) => pool.spawn(work),
            None => rayon::spawn(work),
        }
    }
}
