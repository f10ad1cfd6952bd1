//! Threads for blocking tasks. They are started on demand, up to the limit. If a blocking task
//! awaits another blocking task, the awaited task gets an extra thread if necessary.
//!
//! The threads take tasks from the same queue as the drivers, so the same order and limits apply.
//! tokio's `spawn_blocking` has no order, and no limit on waiting tasks.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use crate::engine::cell::Token;
use crate::engine::job::Jobs;

#[derive(Debug, Default)]
struct Threads {
    /// Tasks that the queue has already started. Threads run these before they take new tasks.
    started: Vec<Token>,
    count: usize,
    /// How many wake-ups are pending. Each makes one thread look for a task.
    calls: usize,
    idle: usize,
    is_over: bool,
}

#[derive(Debug)]
pub(crate) struct BlockingPool {
    threads_max: usize,
    threads: Mutex<Threads>,
    called: Condvar,
    /// Creates the jobs for new threads. Each thread runs one job for its whole life.
    pub(crate) jobs: Jobs,
}

impl BlockingPool {
    pub(crate) fn new(threads_max: usize) -> Self {
        Self {
            threads_max,
            threads: Mutex::default(),
            called: Condvar::new(),
            jobs: Jobs::default(),
        }
    }

    /// Makes a thread look for a task.
    pub(crate) fn wake(&self) {
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.calls = (threads.calls + 1).min(self.threads_max);
        self.call_thread(threads, self.threads_max);
    }

    /// Runs a task that the queue has already started. This may exceed the limit of threads, since
    /// the task that awaits it is blocking a thread.
    pub(crate) fn run(&self, token: Token) {
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.started.push(token);
        threads.calls += 1;
        self.call_thread(threads, usize::MAX);
    }

    /// Wakes an idle thread, or starts a new thread if there are fewer than `threads_max`.
    fn call_thread(&self, mut threads: MutexGuard<'_, Threads>, threads_max: usize) {
        if threads.idle >= threads.calls || threads.count >= threads_max {
            self.called.notify_one();
            return;
        }
        threads.count += 1;
        drop(threads);
        self.start_thread();
    }

    /// Whether a task that the queue has started waits for its thread.
    pub(crate) fn has_started(&self) -> bool {
        !self.threads.lock().unwrap_or_else(PoisonError::into_inner).started.is_empty()
    }

    pub(crate) fn take_started(&self) -> Option<Token> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner).started.pop()
    }

    fn start_thread(&self) {
        let Some(job) = self.jobs.next() else { return };
        let thread = std::thread::Builder::new().name("tripod-blocking".to_owned());
        if let Err(error) = thread.spawn(job) {
            tracing::error!(%error, "cannot create a thread for blocking tasks; they wait until one can be created");
            self.threads.lock().unwrap_or_else(PoisonError::into_inner).count -= 1;
        }
    }

    /// Waits until this thread is woken to look for a task. Returns false if the thread has to end,
    /// because there are too many threads or the scheduler has ended.
    pub(crate) fn wait(&self) -> bool {
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        while threads.calls == 0 && !threads.is_over {
            if threads.count > self.threads_max {
                threads.count -= 1;
                return false;
            }
            threads.idle += 1;
            threads = self.called.wait(threads).unwrap_or_else(PoisonError::into_inner);
            threads.idle -= 1;
        }
        threads.calls = threads.calls.saturating_sub(1);
        !threads.is_over
    }

    /// Ends the threads, because the scheduler has ended.
    pub(crate) fn end(&self) {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner).is_over = true;
        self.called.notify_all();
    }
}
