//! The handle's side of a task, which waits for the result.

use std::marker::PhantomData;
use std::mem::{ManuallyDrop, MaybeUninit};
use std::task::{Context, Poll, Waker};

use super::{ENDED, FINALIZED, HANDLE, HAS_WAKER, REFERENCE, Returns, TaskRef, WAITER};
use crate::reports::error::TaskError;
use crate::sync::Ordering;

/// The handle's counted reference to its task. No other reference may take the result.
pub(crate) struct HandleRef<T> {
    task: ManuallyDrop<TaskRef>,
    result: Returns<T>,
}

impl<T> HandleRef<T> {
    pub(super) fn new(task: TaskRef) -> Self {
        Self { task: ManuallyDrop::new(task), result: PhantomData }
    }

    pub(crate) fn task(&self) -> &TaskRef {
        &self.task
    }

    /// Takes the result if it is ready. Otherwise registers the waker of `cx`.
    #[inline]
    pub(crate) fn poll(&mut self, cx: &Context<'_>) -> Poll<Result<T, TaskError>> {
        if self.is_finalized(cx) { self.take() } else { Poll::Pending }
    }

    /// Whether the result is ready. If not, registers the waker of `cx`.
    #[inline]
    fn is_finalized(&mut self, cx: &Context<'_>) -> bool {
        let header = self.task.header();
        let now = header.state.load(Ordering::Acquire);
        if now & FINALIZED != 0 {
            return true;
        }
        if now & WAITER != 0 {
            // SAFETY: `WAITER` is set, so the waker is initialised and not being written.
            let waiter = unsafe { (*self.task.waiter().read()).assume_init_ref() };
            let is_same = waiter.will_wake(cx.waker());
            if is_same {
                return self.look_again();
            }
        }
        self.register(now, cx.waker())
    }

    /// Replaces the waker, and returns whether the result is ready. `now` is the task's state.
    #[inline(never)]
    fn register(&self, now: u64, waker: &Waker) -> bool {
        if now & WAITER == 0 || self.withdraw() {
            self.wait(waker.clone());
        }
        self.look_again()
    }

    /// Checks for the result once more. If the task has ended, finalizes it here, because its
    /// driver may be busy with a long poll.
    #[inline]
    fn look_again(&self) -> bool {
        let state = &self.task.header().state;
        if state.load(Ordering::SeqCst) & (ENDED | FINALIZED) == ENDED {
            self.task.shared().finalize_all();
        }
        state.load(Ordering::Acquire) & FINALIZED != 0
    }

    /// Keeps the end of the task from waking the registered waker.
    #[inline]
    pub(crate) fn stop_waiting(&mut self) {
        if self.task.header().state.load(Ordering::Relaxed) & WAITER != 0 {
            self.withdraw();
        }
    }

    /// Clears `WAITER`, so that the handle may replace its stored waker. Returns false if the task
    /// was finalized in the meantime, which means that the result is ready.
    fn withdraw(&self) -> bool {
        let state = &self.task.header().state;
        let before = state.fetch_and(!WAITER, Ordering::AcqRel);
        before & FINALIZED == 0
    }

    fn wait(&self, waker: Waker) {
        let state = &self.task.header().state;
        // SAFETY: `WAITER` is not set, so the handle owns the waker.
        let waiter = unsafe { &mut *self.task.waiter().get() };
        if state.load(Ordering::Relaxed) & HAS_WAKER != 0 {
            // SAFETY: only this handle sets the flag, after it has written a waker.
            drop(unsafe { std::mem::replace(waiter, MaybeUninit::new(waker)).assume_init() });
        } else {
            waiter.write(waker);
        }
        state.fetch_or(WAITER | HAS_WAKER, Ordering::SeqCst);
    }

    fn take(&mut self) -> Poll<Result<T, TaskError>> {
        let mut result = Poll::Pending;
        let header = self.task.header();
        // SAFETY: the task is finalized, so the handle owns the result, which is a `T`.
        unsafe { (header.vtable.take)(self.task.0, (&raw mut result).cast()) };
        result
    }

    /// Gives up the right to the result, and releases the handle's counted reference.
    pub(super) fn detach(&mut self) {
        let header = self.task.header();
        let mut now = header.state.load(Ordering::Relaxed);
        while now & FINALIZED == 0 {
            // This is not the last reference: the entry in the queue has one.
            let next = now - REFERENCE - HANDLE;
            match header.state.compare_exchange_weak(now, next, Ordering::AcqRel, Ordering::Relaxed)
            {
                Ok(_) => return,
                Err(changed) => now = changed,
            }
        }
        header.state.load(Ordering::Acquire);
        // SAFETY: the task is finalized, so the handle owns the result.
        unsafe { (header.vtable.clear)(self.task.0) };
        // SAFETY: `self.task` is not used after this.
        unsafe { ManuallyDrop::drop(&mut self.task) };
    }
}

const _: () = assert!(REFERENCE > WAITER, "flags and references do not overlap");
