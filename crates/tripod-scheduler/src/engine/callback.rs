//! Functions that are called when a task has ended.
//!
//! They run on threads of their own, so a slow callback delays only other callbacks. Panics are logged.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use crate::engine::panics::catch;
use crate::reports::status::{TaskEnd, TaskStatus};

/// The most callbacks that run at the same time. Further callbacks wait in a queue.
const THREADS_MAX: usize = 4;

/// The outcomes for which a callback is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ends {
    All,
    Failures,
}

#[derive(Clone)]
pub(crate) struct Callback {
    ends: Ends,
    call: Arc<dyn Fn(&TaskEnd) + Send + Sync>,
}

impl Callback {
    pub(crate) fn on_complete(call: impl Fn(&TaskEnd) + Send + Sync + 'static) -> Self {
        Self { ends: Ends::All, call: Arc::new(call) }
    }

    pub(crate) fn on_failure(call: impl Fn(&TaskEnd) + Send + Sync + 'static) -> Self {
        Self { ends: Ends::Failures, call: Arc::new(call) }
    }

    fn wants(&self, end: &TaskEnd) -> bool {
        self.ends == Ends::All || end.status != TaskStatus::Succeeded
    }
}

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "callback on {:?}", self.ends)
    }
}

#[derive(Default)]
struct Calls {
    waiting: VecDeque<(Callback, Arc<TaskEnd>)>,
    threads: usize,
    idle: usize,
    is_over: bool,
}

/// Callbacks that are due, and the threads that run them.
#[derive(Default)]
pub(crate) struct CallbackThreads {
    calls: Mutex<Calls>,
    due: Condvar,
}

impl CallbackThreads {
    /// Queues all callbacks for this outcome.
    pub(crate) fn call<'a>(
        self: &Arc<Self>,
        callbacks: impl Iterator<Item = &'a Callback>,
        end: TaskEnd,
    ) {
        let end = Arc::new(end);
        let wanted = callbacks.filter(|callback| callback.wants(&end));
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        calls.waiting.extend(wanted.map(|callback| (callback.clone(), Arc::clone(&end))));
        let missing = calls.waiting.len().saturating_sub(calls.idle);
        let added = missing.min(THREADS_MAX - calls.threads);
        calls.threads += added;
        drop(calls);
        self.due.notify_all();
        (0..added).for_each(|_| self.start_thread());
    }

    fn start_thread(self: &Arc<Self>) {
        let callback_threads = Arc::clone(self);
        let thread = std::thread::Builder::new().name("tripod-callback".to_owned());
        if let Err(error) = thread.spawn(move || callback_threads.work()) {
            tracing::error!(%error, "cannot create a thread for callbacks; they wait until one can be created");
            self.calls.lock().unwrap_or_else(PoisonError::into_inner).threads -= 1;
        }
    }

    fn work(&self) {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some((callback, end)) = calls.waiting.pop_front() {
                drop(calls);
                if let Err(panic) = catch(|| (callback.call)(&end)) {
                    let message = panic.message;
                    tracing::error!(task = %end.id, message, "a callback panicked");
                }
                // The callback's destructor is user code, too.
                crate::engine::panics::drop_quietly(callback, "a callback");
                calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
                continue;
            }
            if calls.is_over {
                calls.threads -= 1;
                return;
            }
            calls.idle += 1;
            calls = self.due.wait(calls).unwrap_or_else(PoisonError::into_inner);
            calls.idle -= 1;
        }
    }

    /// Ends the threads once all callbacks have run.
    pub(crate) fn end(&self) {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).is_over = true;
        self.due.notify_all();
    }
}

impl fmt::Debug for CallbackThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callers").finish_non_exhaustive()
    }
}
