//! Functions that are called when a task has ended.
//!
//! They run on threads of their own, so a slow callback delays only other callbacks. Panics are
//! logged. A shutdown [waits](wait) for them.
//!
//! No loom model has callbacks, so this module uses the locks and atomics of the standard library.

pub(crate) mod wait;

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

use tokio::sync::Notify;

use crate::engine::panics::catch;
use crate::queue::TaskId;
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

    /// Turns a function that can be called only once into one for the callback of a single task.
    pub(crate) fn once(
        call: impl FnOnce(&TaskEnd) + Send + 'static,
    ) -> impl Fn(&TaskEnd) + Send + Sync + 'static {
        let call = Mutex::new(Some(call));
        move |end| {
            let call = call.lock().unwrap_or_else(PoisonError::into_inner).take();
            call.into_iter().for_each(|call| call(end));
        }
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
    /// The threads that are in a callback, each with the task that has ended.
    running: Vec<(ThreadId, TaskId)>,
    returned: u64,
    threads: usize,
    idle: usize,
    is_over: bool,
}

/// Callbacks that are due, and the threads that run them.
#[derive(Default)]
pub(crate) struct CallbackThreads {
    calls: Mutex<Calls>,
    due: Condvar,
    /// How many tasks have ended whose callbacks may not be queued yet. An end is recorded under
    /// the scheduler's lock, and its callbacks are queued after it. In between, another thread can
    /// finish the shutdown.
    expected: AtomicUsize,
    /// Whether a shutdown has begun to wait for `changed`.
    is_awaited: AtomicBool,
    /// Notified when the backlog may have become empty, or may have lost its last thread.
    changed: Notify,
}

/// The callbacks that have not returned.
pub(crate) struct PendingCallbacks {
    /// A task whose callbacks are not queued yet counts as one.
    pub(crate) callbacks: u64,
    /// The tasks whose callbacks are running.
    running: Vec<TaskId>,
    /// How many callbacks have returned so far.
    returned: u64,
    /// Whether callbacks are queued, and the system has refused every thread for them.
    lacks_thread: bool,
}

impl CallbackThreads {
    /// Notes that a task has ended whose callbacks will be queued. Either [`call`](Self::call) or
    /// [`call_none`](Self::call_none) must follow.
    pub(crate) fn expect_end(&self) {
        self.expected.fetch_add(1, SeqCst);
    }

    /// Notes that an [expected](Self::expect_end) end has no callbacks.
    pub(crate) fn call_none(&self) {
        if self.expected.fetch_sub(1, SeqCst) == 1 {
            self.notify_waiters();
        }
    }

    /// Queues all callbacks for the outcome of an [expected](Self::expect_end) end.
    pub(crate) fn call<'a>(
        self: &Arc<Self>,
        callbacks: impl Iterator<Item = &'a Callback>,
        end: TaskEnd,
    ) {
        let end = Arc::new(end);
        let wanted = callbacks.filter(|callback| callback.wants(&end));
        let mut calls = self.lock();
        calls.waiting.extend(wanted.map(|callback| (callback.clone(), Arc::clone(&end))));
        // Under the lock, so that the backlog counts this end exactly once.
        let was_last = self.expected.fetch_sub(1, SeqCst) == 1;
        self.add_threads(calls);
        if was_last {
            self.notify_waiters();
        }
    }

    /// Wakes or starts a thread for each queued callback, up to the limit.
    fn add_threads(self: &Arc<Self>, mut calls: MutexGuard<'_, Calls>) {
        let missing = calls.waiting.len().saturating_sub(calls.idle);
        let added = missing.min(THREADS_MAX - calls.threads);
        calls.threads += added;
        drop(calls);
        self.due.notify_all();
        (0..added).for_each(|_| self.start_thread());
    }

    fn start_thread(self: &Arc<Self>) {
        let callback_threads = Arc::clone(self);
        let thread = thread::Builder::new().name("tripod-callback".to_owned());
        if let Err(error) = thread.spawn(move || callback_threads.work()) {
            tracing::error!(%error, "cannot create a thread for callbacks; they wait until one can be created");
            let mut calls = self.lock();
            calls.threads -= 1;
            if calls.threads == 0 {
                drop(calls);
                self.notify_waiters();
            }
        }
    }

    fn work(&self) {
        let thread = thread::current().id();
        while let Some((callback, end)) = self.next(thread) {
            if let Err(panic) = catch(|| (callback.call)(&end)) {
                let message = panic.message;
                tracing::error!(task = %end.id, message, "a callback panicked");
            }
            // The callback's destructor is user code, too.
            crate::engine::panics::drop_quietly(callback, "a callback");
            let mut calls = self.lock();
            calls.running.retain(|(other, _)| *other != thread);
            calls.returned += 1;
            if calls.running.is_empty() && calls.waiting.is_empty() {
                drop(calls);
                self.notify_waiters();
            }
        }
    }

    /// Waits for a callback that `thread` has to run; `None` if the thread has to end.
    fn next(&self, thread: ThreadId) -> Option<(Callback, Arc<TaskEnd>)> {
        let mut calls = self.lock();
        loop {
            if let Some((callback, end)) = calls.waiting.pop_front() {
                calls.running.push((thread, end.id));
                return Some((callback, end));
            }
            if calls.is_over {
                calls.threads -= 1;
                return None;
            }
            calls.idle += 1;
            calls = self.due.wait(calls).unwrap_or_else(PoisonError::into_inner);
            calls.idle -= 1;
        }
    }

    /// Whether the caller is one of these callbacks.
    pub(crate) fn is_in_callback(&self) -> bool {
        let thread = thread::current().id();
        self.lock().running.iter().any(|(other, _)| *other == thread)
    }

    pub(crate) fn backlog(&self) -> PendingCallbacks {
        let calls = self.lock();
        let expected = self.expected.load(SeqCst);
        PendingCallbacks {
            callbacks: (expected + calls.waiting.len() + calls.running.len()) as u64,
            running: calls.running.iter().map(|(_, task)| *task).collect(),
            returned: calls.returned,
            lacks_thread: calls.threads == 0 && !calls.waiting.is_empty(),
        }
    }

    fn note_waiter(&self) {
        self.is_awaited.store(true, SeqCst);
    }

    fn notify_waiters(&self) {
        if self.is_awaited.load(SeqCst)
            && let Err(panic) = catch(|| self.changed.notify_waiters())
        {
            panic.log("a waker that waits for a shutdown");
        }
    }

    /// Ends the threads once all callbacks have run.
    pub(crate) fn end(&self) {
        self.lock().is_over = true;
        self.due.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for CallbackThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callers").finish_non_exhaustive()
    }
}
