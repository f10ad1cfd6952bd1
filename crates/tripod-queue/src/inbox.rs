//! The input queue of the writer or the syncer: any thread may add items, and one thread takes all
//! of them.
//!
//! Before the receiver sleeps, it marks itself as idle under the lock. The thread that clears the
//! mark must wake it. So no item is added without an active receiver, and the receiver is never
//! woken twice. An item that is added quietly waits for the next announcement instead.

#[cfg(all(test, loom))]
mod model;

use std::sync::PoisonError;
use std::thread::ThreadId;
use std::time::{Duration, Instant};

use crate::sync::{Condvar, Mutex, MutexGuard};

#[derive(Debug)]
pub(crate) struct Inbox<T> {
    state: Mutex<State<T>>,
    wake: Condvar,
}

#[derive(Debug)]
struct State<T> {
    waiting: Vec<T>,
    /// The receiver must take the waiting items before it sleeps.
    is_announced: bool,
    /// The threads that have added items quietly since the last announcement. Each arranges its own
    /// announcement, since another thread may be busy.
    announcers: Vec<ThreadId>,
    is_closed: bool,
    /// The receiver has ended.
    is_over: bool,
    /// The receiver sleeps and must be woken.
    is_idle: bool,
}

impl<T> State<T> {
    fn take(&mut self) -> Vec<T> {
        self.is_announced = false;
        std::mem::take(&mut self.waiting)
    }
}

impl<T> Inbox<T> {
    pub(crate) fn new() -> Self {
        let state = State {
            waiting: Vec::new(),
            is_announced: false,
            announcers: Vec::new(),
            is_closed: false,
            is_over: false,
            is_idle: false,
        };
        Self { state: Mutex::new(state), wake: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an item; drops it if the queue is closed.
    pub(crate) fn post(&self, item: T) {
        let state = self.state();
        if !state.is_closed {
            self.push(state, item);
        }
    }

    /// As [`post`](Self::post), but does not wake the receiver. Returns whether the caller has to
    /// arrange a call of [`announce`](Self::announce); otherwise the thread `sender` has one under
    /// way.
    #[must_use]
    pub(crate) fn post_quietly(&self, item: T, sender: ThreadId) -> bool {
        let mut state = self.state();
        if state.is_closed {
            return false;
        }
        state.waiting.push(item);
        let is_first = !state.announcers.contains(&sender);
        state.announcers.extend(is_first.then_some(sender));
        is_first
    }

    /// Makes the receiver take the items that were added quietly.
    pub(crate) fn announce(&self) {
        let mut state = self.state();
        state.announcers.clear();
        if !state.waiting.is_empty() {
            self.alert(state);
        }
    }

    /// Adds an item that must be processed as long as there is a receiver, even after closing.
    pub(crate) fn put_back(&self, item: T) {
        let state = self.state();
        if !state.is_over {
            self.push(state, item);
        }
    }

    fn push(&self, mut state: MutexGuard<'_, State<T>>, item: T) {
        state.waiting.push(item);
        self.alert(state);
    }

    fn alert(&self, mut state: MutexGuard<'_, State<T>>) {
        state.is_announced = true;
        if std::mem::take(&mut state.is_idle) {
            drop(state);
            self.wake.notify_one();
        }
    }

    /// Takes all items. Waits for one up to `patience`, or until the queue is closed.
    pub(crate) fn take(&self, patience: Duration) -> Vec<T> {
        self.wait(patience).take()
    }

    /// As [`take`](Self::take), but returns `None` once the queue is closed and empty.
    pub(crate) fn receive(&self, patience: Duration) -> Option<Vec<T>> {
        let mut state = self.wait(patience);
        let taken = state.take();
        state.is_over = taken.is_empty() && state.is_closed;
        (!state.is_over).then_some(taken)
    }

    fn wait(&self, patience: Duration) -> MutexGuard<'_, State<T>> {
        let mut state = self.state();
        if !state.is_announced && !state.is_closed && !patience.is_zero() {
            state.is_idle = true;
            state = self.sleep(state, patience);
            state.is_idle = false;
        }
        state
    }

    fn sleep<'a>(
        &'a self,
        mut state: MutexGuard<'a, State<T>>,
        patience: Duration,
    ) -> MutexGuard<'a, State<T>> {
        let begin = Instant::now();
        while state.is_idle {
            let left = patience.saturating_sub(begin.elapsed());
            let (woken, timeout) =
                self.wake.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner);
            state = woken;
            if timeout.timed_out() {
                break;
            }
        }
        state
    }

    /// Refuses new items, except by `put_back`. Queued ones can still be taken.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        self.alert(state);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    /// Drops all queued and future items. Called when the receiver ends.
    pub(crate) fn leave(&self) {
        let mut state = self.state();
        (state.is_closed, state.is_over) = (true, true);
        let waiting = state.take();
        let is_idle = std::mem::take(&mut state.is_idle);
        // Unlock first, because dropping an item may call `put_back`.
        drop(state);
        if is_idle {
            self.wake.notify_one();
        }
        drop(waiting);
    }
}
