//! The cell of work *in place*, whose future stays with its caller.
//!
//! The caller takes a [`PollLock`] for each poll, and is woken by its own waker. So such a cell has
//! a token only twice: to hand the task over to the caller at its start, and to end a task that was
//! told to stop between two polls.

use super::{
    ENDED, EndedTask, Ending, IN_PLACE, PollOutcome, REFERENCE, RUNNING, SCHEDULED, STOP, TaskRef,
    Token,
};
use crate::engine::panics::Panic;
use crate::sync::Ordering::{AcqRel, Acquire, Relaxed};

/// The right of a caller to poll its future. It is a token that has set `RUNNING`.
#[derive(Debug)]
pub(crate) struct PollLock(Token);

impl TaskRef {
    #[inline]
    pub(crate) fn is_in_place(&self) -> bool {
        self.header().state.load(Relaxed) & IN_PLACE != 0
    }

    /// Whether work in place has started, and is not being ended.
    #[inline]
    pub(crate) fn is_with_caller(&self) -> bool {
        is_with_caller(self.header().state.load(Acquire))
    }

    /// Locks the task for a poll, if it [is with its caller](Self::is_with_caller).
    #[inline]
    pub(crate) fn lock_poll(&self) -> Option<PollLock> {
        let take = |state| is_with_caller(state).then_some((state | RUNNING) + REFERENCE);
        self.header().state.try_update(AcqRel, Acquire, take).ok()?;
        Some(PollLock(Token(Self(self.0))))
    }

    /// Tells work in place to stop, and leaves it with its caller during its grace. Returns false
    /// if it has ended.
    pub(super) fn stop_with_grace(&self, flag: u64) -> bool {
        let set = |state| (state & ENDED == 0).then_some(state | flag);
        self.header().state.try_update(AcqRel, Relaxed, set).is_ok()
    }
}

fn is_with_caller(state: u64) -> bool {
    state & (IN_PLACE | SCHEDULED | RUNNING | ENDED) == IN_PLACE
}

impl Token {
    /// Gives work in place that has started to its caller. Returns the token if the task has to be
    /// ended instead.
    #[inline]
    pub(crate) fn hand_over(self) -> Option<Self> {
        let task = &self.0;
        // The caller may end the task at once, and drop its handle.
        let kept = task.extra().map(|_| task.clone());
        let release = |state| (state & STOP == 0).then_some((state & !SCHEDULED) - REFERENCE);
        if task.header().state.try_update(AcqRel, Relaxed, release).is_err() {
            return Some(self);
        }
        // The exchange above has released the token's reference.
        std::mem::forget(self);
        kept.as_ref().and_then(TaskRef::extra).inspect(|extra| extra.announce_start());
        None
    }
}

impl PollLock {
    /// Returns a token if the task was told to stop meanwhile.
    #[inline]
    pub(crate) fn unlock(self) -> Option<Token> {
        match self.0.pause() {
            PollOutcome::Woken(token) => Some(token),
            _ => None,
        }
    }

    /// Ends the task. `Ok` says whether the future has returned an `Err`.
    #[inline]
    pub(crate) fn end(self, result: Result<bool, Panic>) -> EndedTask {
        let ending = match result {
            Ok(false) => Ending::Returned,
            Ok(true) => Ending::ReturnedErr,
            Err(panic) => {
                self.0.fail(panic.into());
                Ending::Failed
            }
        };
        self.0.mark_ended(ending, false).0
    }
}
