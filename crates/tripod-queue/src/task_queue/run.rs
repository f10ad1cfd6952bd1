//! One run of a handler: the names that it has used, and what ends it before it returns.
//!
//! A wait is no error that the handler could catch or forget. It is noted here, and the handler is dropped when it next
//! yields. So futures that it joins can each add a wait of their own. Steps that run beside a wait may finish first.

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
use super::leased::Ending;

/// How long steps may go on beside a wait. They may depend on the code that waits.
const BESIDE_WAIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Run {
    state: Mutex<State>,
    /// Set once the handler is gone.
    over: SetOnce<()>,
}

#[derive(Debug, Default)]
struct State {
    names: BTreeSet<Box<str>>,
    ending: Option<Ending>,
    /// Stays set when the ending is taken.
    is_ending: bool,
    /// How many steps run that can still finish.
    steps: usize,
    /// How many calls have stopped for the end of the run.
    halts: u64,
    /// That of the handler, which may have passed its attempt to another task.
    waker: Option<Waker>,
}

impl Run {
    /// Polls the handler until it returns or the run is ended. Its own runtime may lack `timers`.
    pub(super) async fn drive(
        &self,
        timers: &Handle,
        handler: impl Future<Output = Result<Vec<u8>, Failure>>,
    ) -> Ending {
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
                && matches!(state.ending, Some(Ending::Waits(_)))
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
                None => returned.map(|result| result.map_or_else(Ending::Failed, Ending::Done)),
            }
        })
        .await
    }

    /// Runs the code of a step. A wait beside it is delayed until the returned guard is dropped.
    pub(super) async fn step<T>(
        &self,
        code: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(T, Running<'_>), Failure> {
        self.state().steps += 1;
        let mut running = Some(Running(self));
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
            // The code has skipped a wait, so its result is incomplete.
            None => self.until_over().await,
        }
    }

    /// Ends the run if it has used the name before.
    pub(super) async fn take_name(&self, name: &str) -> Result<(), Failure> {
        if self.state().names.insert(name.into()) {
            return Ok(());
        }
        let message = format!("step {name:?} is used twice; give each step a name of its own");
        self.end(Ending::Failed(Failure::new(message).never_retry())).await
    }

    /// Lets no new work begin in a run that is ending.
    pub(super) async fn go_on(&self) -> Result<(), Failure> {
        if self.state().is_ending { self.until_over().await } else { Ok(()) }
    }

    /// Ends the run. Waits add up; any other ending replaces them, and the first of those holds.
    pub(super) async fn end<T>(&self, ending: Ending) -> Result<T, Failure> {
        let waker = {
            let mut state = self.state();
            match (&mut state.ending, ending) {
                (Some(Ending::Waits(all)), Ending::Waits(more)) => {
                    all.sleeps.extend(more.sleeps);
                    all.children.extend(more.children);
                    all.notes.extend(more.notes);
                    all.delay_ms = all.delay_ms.max(more.delay_ms);
                }
                (before @ (None | Some(Ending::Waits(_))), ending) => *before = Some(ending),
                (Some(_), _) => {}
            }
            state.is_ending = true;
            state.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
        self.until_over().await
    }

    /// Returns only to code that outlives the handler.
    async fn until_over<T>(&self) -> Result<T, Failure> {
        self.state().halts += 1;
        self.over.wait().await;
        Err(Failure::new("the attempt has ended"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts as one of [`State::steps`].
pub(super) struct Running<'a>(&'a Run);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.steps = state.steps.saturating_sub(1);
        let waker = if state.is_ending { state.waker.take() } else { None };
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Marks the run as over, also after a panic or a cancellation.
struct Over<'a>(&'a Run);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        let ended = State { is_ending: true, ..State::default() };
        let _dropped_without_the_lock = std::mem::replace(&mut *self.0.state(), ended);
        _ = self.0.over.set(());
    }
}
