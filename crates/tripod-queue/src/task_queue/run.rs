//! One run of a handler: the step names that it has used, and the waits and failures that end it
//! before it returns.
//!
//! A wait, for a sleep or for children, is not an error that the handler could catch or ignore. The
//! wait is recorded here, and the handler is dropped when it next yields. So each of several joined
//! futures can add a wait of its own. Steps that run concurrently with a wait may finish first.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::SetOnce;
use tokio::task::JoinSet;

use super::failure::Failure;
use super::leased::AttemptEnding;

/// Once a handler has asked to sleep or to wait for children, its running steps get this long to
/// finish. Then the attempt ends without them. The limit exists because a step may depend on the
/// code that waits.
const BESIDE_WAIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct HandlerRun {
    state: Mutex<State>,
    /// Set once the handler is gone.
    over: SetOnce<()>,
}

#[derive(Debug, Default)]
struct State {
    names: BTreeSet<Box<str>>,
    ending: Option<AttemptEnding>,
    /// Whether the run is ending. Unlike `ending`, this stays set after `drive` has taken the
    /// ending.
    is_ending: bool,
    /// The number of running steps that can still finish.
    steps: usize,
    /// The number of calls that have blocked because the run is ending.
    halts: u64,
    /// The waker of the task that polls the handler. It is needed because the handler may have
    /// passed its `Attempt` to another task.
    waker: Option<Waker>,
}

impl HandlerRun {
    /// Polls the handler until it returns or the run is ended. Timers run on the runtime `timers`,
    /// since the handler's own runtime may have none.
    pub(super) async fn drive(
        &self,
        timers: &Handle,
        handler: impl Future<Output = Result<Vec<u8>, Failure>>,
    ) -> AttemptEnding {
        let _over = Over(self);
        let mut handler = pin!(handler);
        let mut patience = None;
        poll_fn(|cx| {
            let returned = handler.as_mut().poll(cx);
            let mut waker = returned.is_pending().then(|| cx.waker().clone());
            let mut state = self.state();
            std::mem::swap(&mut state.waker, &mut waker);
            if returned.is_pending()
                && state.steps > 0
                && matches!(state.ending, Some(AttemptEnding::Waits(_)))
            {
                drop(state);
                let timer = patience.get_or_insert_with(|| {
                    let mut timer = JoinSet::new();
                    timer.spawn_on(async { tokio::time::sleep(BESIDE_WAIT).await }, timers);
                    timer
                });
                std::task::ready!(timer.poll_join_next(cx));
                state = self.state();
            }
            match state.ending.take() {
                Some(ending) => Poll::Ready(ending),
                None => returned
                    .map(|result| result.map_or_else(AttemptEnding::Failed, AttemptEnding::Done)),
            }
        })
        .await
    }

    /// Runs the code of a step. A concurrent wait is delayed until the returned guard is dropped.
    pub(super) async fn step<T>(
        &self,
        code: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(T, StepGuard<'_>), Failure> {
        self.state().steps += 1;
        let mut running = Some(StepGuard(self));
        let mut code = pin!(code);
        let result = poll_fn(|cx| {
            let halts = self.state().halts;
            let polled = code.as_mut().poll(cx);
            running.take_if(|_| self.state().halts != halts);
            polled
        })
        .await?;
        match running {
            Some(running) => Ok((result, running)),
            // The step's code has reached a wait and returned anyway, so its result is incomplete
            // and must not be saved.
            None => self.until_over().await,
        }
    }

    /// Records the name of a step. If this run has used the name before, fails the task without a
    /// retry.
    pub(super) async fn take_name(&self, name: &str) -> Result<(), Failure> {
        if self.state().names.insert(name.into()) {
            return Ok(());
        }
        let message = format!("step {name:?} is used twice; give each step a name of its own");
        self.end(AttemptEnding::Failed(Failure::new(message).never_retry())).await
    }

    /// Returns at once, unless the run is ending. Then it blocks, so that no new work begins.
    pub(super) async fn go_on(&self) -> Result<(), Failure> {
        if self.state().is_ending { self.until_over().await } else { Ok(()) }
    }

    /// Ends the run with `ending`. Several waits are merged. Any other ending replaces the waits,
    /// and the first such ending wins.
    pub(super) async fn end<T>(&self, ending: AttemptEnding) -> Result<T, Failure> {
        let waker = {
            let mut state = self.state();
            match (&mut state.ending, ending) {
                (Some(AttemptEnding::Waits(all)), AttemptEnding::Waits(more)) => {
                    all.sleeps.extend(more.sleeps);
                    all.children.extend(more.children);
                    all.notes.extend(more.notes);
                    all.delay_ms = all.delay_ms.max(more.delay_ms);
                }
                (before @ (None | Some(AttemptEnding::Waits(_))), ending) => *before = Some(ending),
                (Some(_), _) => {}
            }
            state.is_ending = true;
            state.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
        self.until_over().await
    }

    /// Blocks until the run is over, and then fails. The handler is dropped by then, so only code
    /// that outlives it sees the error.
    async fn until_over<T>(&self) -> Result<T, Failure> {
        self.state().halts += 1;
        self.over.wait().await;
        Err(Failure::new("the attempt has ended"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard for a running step, which counts in [`State::steps`] until it is dropped.
pub(super) struct StepGuard<'a>(&'a HandlerRun);

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.steps = state.steps.saturating_sub(1);
        let waker = if state.is_ending { state.waker.take() } else { None };
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Marks the run as over, also after a panic or a cancellation.
struct Over<'a>(&'a HandlerRun);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        let ended = State { is_ending: true, ..State::default() };
        let _dropped_without_the_lock = std::mem::replace(&mut *self.0.state(), ended);
        _ = self.0.over.set(());
    }
}
