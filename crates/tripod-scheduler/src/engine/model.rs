//! Shared parts of the loom models: threads that wait like drivers.
//!
//! `xtask/loom` explains how to run them. loom tries every interleaving up to a number of
//! preemptions, and every value that a read may return. The models use the real state, cells, run
//! queues and drivers, but with smaller run queues and a clock that stands still.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use loom::sync::Condvar;

use crate::engine::cell::HandleRef;
use crate::engine::fixture;
use crate::reports::error::TaskError;
use crate::sync::{Mutex, lock};

/// The stack size of a thread, in words.
const STACK: usize = 1 << 16;

/// Tries all interleavings of `run` with up to `preemptions` preemptions.
pub(crate) fn check(preemptions: usize, run: impl Fn() + Send + Sync + 'static) {
    check_for(Duration::MAX, preemptions, run);
}

/// Like [`check`], but tries only as many interleavings as it can within `longest`.
pub(crate) fn check_for(
    longest: Duration,
    preemptions: usize,
    run: impl Fn() + Send + Sync + 'static,
) {
    // Static data is created outside of the model, because every run of a model must do the same
    // things.
    fixture::prepare();
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(preemptions);
    model.max_branches = 20_000;
    model.max_duration = Some(longest);
    // How often loom checks the time limit, in runs.
    model.checkpoint_interval = 100;
    let run = Arc::new(run);
    model.check(move || {
        let run = Arc::clone(&run);
        spawn(move || run()).join().unwrap();
    });
}

pub(crate) fn spawn<R: Send + 'static>(
    code: impl FnOnce() -> R + Send + 'static,
) -> loom::thread::JoinHandle<R> {
    loom::thread::Builder::new().stack_size(STACK).spawn(code).unwrap()
}

/// A waker that records that it was woken, so that a thread can wait for the wake-up.
#[derive(Default)]
pub(crate) struct TestWaker {
    is_woken: Mutex<bool>,
    condvar: Condvar,
}

impl TestWaker {
    pub(crate) fn new() -> (Arc<Self>, Waker) {
        let test_waker = Arc::new(Self::default());
        (Arc::clone(&test_waker), Waker::from(test_waker))
    }

    pub(crate) fn is_woken(&self) -> bool {
        *lock(&self.is_woken)
    }

    fn wait(&self) {
        let mut is_woken = lock(&self.is_woken);
        while !*is_woken {
            is_woken = self.condvar.wait(is_woken).unwrap();
        }
        *is_woken = false;
    }
}

impl Wake for TestWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        *lock(&self.is_woken) = true;
        self.condvar.notify_one();
    }
}

/// Polls `future` whenever it is woken. If a wake-up is missing, loom reports a deadlock.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    let (test_waker, waker) = TestWaker::new();
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        test_waker.wait();
    }
}

pub(crate) fn result<T>(handle: &mut HandleRef<T>) -> Result<T, TaskError> {
    block_on(std::future::poll_fn(|cx| handle.poll(cx)))
}
