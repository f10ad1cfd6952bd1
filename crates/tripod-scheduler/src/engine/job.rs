//! Lets a part of the engine run work of the scheduler on another thread, without depending on the
//! scheduler's type.

use std::fmt;
use std::sync::{Arc, OnceLock};

/// One piece of work. It keeps the scheduler alive until it has run.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// Creates the jobs for one part of the engine. It does not keep the scheduler alive itself, since
/// the scheduler owns the part.
#[derive(Default)]
pub(crate) struct Jobs(OnceLock<Box<dyn Fn() -> Option<Job> + Send + Sync>>);

impl Jobs {
    /// Sets what each job does. Only the first call has an effect.
    pub(crate) fn set<S: Send + Sync + 'static>(&self, scheduler: &Arc<S>, work: fn(&S)) {
        let scheduler = Arc::downgrade(scheduler);
        let _ = self.0.set(Box::new(move || {
            let scheduler = scheduler.upgrade()?;
            Some(Box::new(move || work(&scheduler)))
        }));
    }

    /// Creates a job; `None` if no work was set, or the scheduler is gone.
    pub(crate) fn next(&self) -> Option<Job> {
        self.0.get()?()
    }
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jobs").finish_non_exhaustive()
    }
}
