//! *Light* attempts, which do not ask the gate.
//!
//! While the heap is [calm](super::calm), the gate would let every small task through. So an
//! attempt starts light if similar attempts have needed little, as the [`LightForecast`] of its
//! class says. Such an attempt has an account and nothing else, and its polls write nothing that
//! other threads share. If it is expected to need a [step](STEP_BYTES) or more, it takes these
//! bytes as an *advance*, which the gate counts as reserved.
//!
//! A light attempt is *promoted* to a full [`Attempt`] as soon as it surprises: it outgrows the
//! outlook, or awaits for the first time. So it is when the calm is gone, unless it has begun
//! without an advance: a full attempt would take more memory than it does. It is also promoted when
//! the outlook of its class rises, except in a [crowd](super::crowd). Only full attempts teach
//! their class, so one attempt in each [`SAMPLE_NS`] is full from the start.

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Poll;

use tripod_memory::heap::{HeapAccount, HeapUsage, STEP_BYTES, note_async_thread, uncounted};
use tripod_os::own_threads;

use super::class::LightForecast;
use super::rule::LITTLE_PARTS;
use super::{Attempt, Class, Heap, lock};
use crate::queue::TaskId;

/// A class that has fewer tasks than one in this time has no light ones. A full attempt takes about
/// a thousandth of this time.
const SAMPLE_NS: u64 = 10_000_000;

/// The bits of [`Light::state`]. The steps of the advance follow in the upper half, and the number
/// of the shard below them.
const ON: u32 = 1;
const HAS_AWAITED: u32 = 1 << 1;
const WAITS_FOR_SENDER: u32 = 1 << 2;
const IS_SENDING: u32 = 1 << 3;
const IS_WHOLE: u32 = 1 << 4;
const HAS_BEGUN: u32 = 1 << 5;
/// The task has waited in a [backlog](super::backlog). This bit does not need `ON`.
const WAS_DEFERRED: u32 = 1 << 6;
/// The task is paused in a backlog.
const IS_PAUSED: u32 = 1 << 7;
const SHARD_SHIFT: u32 = 8;
const STEPS_SHIFT: u32 = 16;

/// The part of a task that holds its first attempt, while that attempt is light.
#[derive(Debug, Default)]
pub(crate) struct Light {
    /// The account stays here after the attempt, because the task of a request can end on another
    /// thread during its poll.
    account: OnceLock<HeapAccount>,
    state: AtomicU32,
}

/// The state of a light attempt at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LightState(u32);

/// What a thread needs to start light attempts.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Shard {
    /// The light attempts that have an advance. `advance_bytes` is their sum, and changes only
    /// under this lock.
    holders: Mutex<Vec<TaskId>>,
    advance_bytes: AtomicU64,
}

/// Runs a poll, and also returns the peak of the account during it.
#[inline(always)]
fn count<R>(account: &HeapAccount, poll: impl FnOnce() -> R) -> (R, u64) {
    note_async_thread();
    super::probe::note_polling_thread();
    account.count_with_peak(poll)
}

impl LightState {
    fn has(self, flag: u32) -> bool {
        self.0 & flag != 0
    }

    fn advance_bytes(self) -> u64 {
        u64::from(self.0 >> STEPS_SHIFT) * STEP_BYTES
    }
}

impl Light {
    #[inline]
    fn state(&self) -> Option<LightState> {
        Some(LightState(self.state.load(Acquire))).filter(|state| state.has(ON))
    }

    /// Whether the task's attempt is light.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.state().is_some()
    }

    /// Whether no attempt of the task has been light.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.account.get().is_none()
    }

    pub(crate) fn was_deferred(&self) -> bool {
        LightState(self.state.load(Relaxed)).has(WAS_DEFERRED)
    }

    pub(crate) fn note_deferred(&self) {
        self.set(WAS_DEFERRED, true);
    }

    /// Whether the attempt is light, has begun, and has no advance.
    pub(crate) fn is_tiny(&self) -> bool {
        self.state().is_some_and(|state| state.has(HAS_BEGUN) && state.advance_bytes() == 0)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state().is_some_and(|state| state.has(IS_PAUSED))
    }

    pub(crate) fn pause(&self) {
        self.set(IS_PAUSED, true);
    }

    /// Ends a pause; false if there is none.
    pub(crate) fn recall(&self) -> bool {
        self.state.fetch_and(!IS_PAUSED, AcqRel) & IS_PAUSED != 0
    }

    /// Polls a future as a part of a [tiny](Self::is_tiny) attempt. Also returns whether the
    /// attempt has grown beyond that.
    pub(crate) fn poll_tiny<R>(&self, poll: impl FnOnce() -> Poll<R>) -> Option<(Poll<R>, bool)> {
        let (result, peak_bytes) = count(self.account.get()?, poll);
        Some((result, peak_bytes >= STEP_BYTES))
    }

    /// The heap of the attempt that is or was light.
    pub(crate) fn usage(&self) -> Option<HeapUsage> {
        self.account.get().map(HeapAccount::usage)
    }

    /// The account with which a promoted attempt goes on.
    pub(crate) fn account(&self) -> Option<HeapAccount> {
        self.account.get().cloned()
    }

    /// Returns the state to the one caller that ends or promotes the attempt.
    #[inline]
    pub(crate) fn take(&self) -> Option<LightState> {
        self.state()?;
        Some(LightState(self.state.fetch_and(!ON, AcqRel))).filter(|state| state.has(ON))
    }

    #[inline]
    fn set(&self, flag: u32, is_set: bool) {
        match (self.state.load(Relaxed) & flag != 0, is_set) {
            (false, true) => _ = self.state.fetch_or(flag, Relaxed),
            (true, false) => _ = self.state.fetch_and(!flag, Relaxed),
            _ => {}
        }
    }
}

/// What the HTTP layer says about a light request, for the case that it is promoted.
#[cfg(feature = "tower")]
impl Light {
    pub(crate) fn note_input(&self, has_arrived: bool) {
        self.set(WAITS_FOR_SENDER, !has_arrived);
    }

    pub(crate) fn waits_for_sender(&self) -> bool {
        self.state().is_some_and(|state| state.has(WAITS_FOR_SENDER))
    }

    pub(crate) fn note_response(&self) {
        self.set(IS_SENDING, true);
    }

    /// Notes that the body of the response is complete in memory.
    pub(crate) fn note_whole(&self) {
        self.set(IS_WHOLE, true);
    }
}

impl Heap {
    /// Starts a light attempt; false if the attempt has to be a full one. `size_bytes` is the size
    /// by which the class has learned.
    #[inline]
    pub(crate) fn start_light(
        &self,
        light: &Light,
        id: TaskId,
        class: &Class,
        size_bytes: u64,
        now_ns: u64,
    ) -> bool {
        let Some(outlook) = class.outlook(size_bytes).filter(|it| self.is_free(it.steps() > 0))
        else {
            return false;
        };
        if class.take_sample(now_ns, SAMPLE_NS) {
            return false;
        }
        let mut state = ON;
        if outlook.steps() > 0 {
            let shard = own_threads::number() % self.shards.len();
            state |= u32::from(outlook.steps()) << STEPS_SHIFT | (shard as u32) << SHARD_SHIFT;
            if !self.take_advance(&self.shards[shard], id, LightState(state).advance_bytes()) {
                return false;
            }
        }
        light.account.get_or_init(|| HeapAccount::open(&class.total));
        light.state.store(state, Release);
        true
    }

    /// Whether an attempt may start without asking, with an advance or without one.
    #[inline]
    fn is_free(&self, has_advance: bool) -> bool {
        if has_advance { self.is_calm() } else { self.has_room_for_tiny() }
    }

    /// All threads together have a little of the budget for advances. A strict budget gives none.
    fn take_advance(&self, shard: &Shard, id: TaskId, bytes: u64) -> bool {
        let bytes_max = self.limit_bytes() / LITTLE_PARTS / self.shards.len() as u64;
        let mut holders = lock(&shard.holders);
        let bytes = shard.advance_bytes.load(Relaxed) + bytes;
        let fits = bytes <= bytes_max && !self.options.is_strict;
        if fits {
            uncounted(|| holders.push(id));
            shard.advance_bytes.store(bytes, Relaxed);
        }
        fits
    }

    /// Gives back the advance of a light attempt that has ended, or is promoted.
    #[inline]
    pub(crate) fn end_light(&self, id: TaskId, state: LightState) {
        if state.advance_bytes() > 0 {
            let shard = &self.shards[usize::from((state.0 >> SHARD_SHIFT) as u8)];
            let mut holders = lock(&shard.holders);
            if let Some(index) = holders.iter().rposition(|holder| *holder == id) {
                holders.swap_remove(index);
            }
            shard.advance_bytes.fetch_sub(state.advance_bytes(), Relaxed);
        }
    }

    /// The advances that light attempts have taken.
    pub(super) fn advance_bytes(&self) -> u64 {
        self.shards.iter().map(|shard| shard.advance_bytes.load(Relaxed)).sum()
    }

    /// The tasks whose light attempts have an advance.
    pub(crate) fn advance_holders(&self) -> Vec<TaskId> {
        self.shards.iter().flat_map(|shard| lock(&shard.holders).clone()).collect()
    }

    /// Polls a future as a part of a light attempt. `outlook` is the current one of its class.
    /// Also returns whether the poll has surprised. Returns `None` without a poll if the attempt
    /// has to be promoted first.
    #[inline]
    pub(crate) fn poll_light<R>(
        &self,
        light: &Light,
        outlook: Option<LightForecast>,
        poll: impl FnOnce() -> Poll<R>,
    ) -> Option<(Poll<R>, bool)> {
        let (state, account) = light.state().zip(light.account.get())?;
        let is_covered = |outlook: LightForecast| {
            u64::from(outlook.steps()) * STEP_BYTES <= state.advance_bytes()
        };
        let has_advance = state.advance_bytes() > 0;
        let may_go_on = (state.has(HAS_BEGUN) && !has_advance) || self.is_free(has_advance);
        let outlook = outlook.filter(|outlook| may_go_on && is_covered(*outlook))?;
        // Another thread may promote the attempt at any time, and has to know whether it can still
        // be kept from beginning.
        if !state.has(HAS_BEGUN) && light.state.fetch_or(HAS_BEGUN, Acquire) & ON == 0 {
            return None;
        }
        let (result, peak_bytes) = count(account, poll);
        let after = LightState(light.state.load(Relaxed));
        let awaits = result.is_pending() && !after.has(WAITS_FOR_SENDER | IS_SENDING);
        let is_surprise =
            (awaits && !outlook.may_await()) || peak_bytes >= state.advance_bytes() + STEP_BYTES;
        if awaits && !is_surprise {
            light.set(HAS_AWAITED, true);
        }
        Some((result, is_surprise))
    }

    /// Lets a new attempt go on where a light one has left off. The attempt keeps the advance as
    /// its reservation. If the task has not been polled yet, it asks the gate as for a start
    /// instead, and keeps its permits while it waits.
    pub(crate) fn take_over(&self, attempt: &Arc<Attempt>, light: LightState, now_ns: u64) {
        let mut state = attempt.state();
        if !light.has(HAS_BEGUN) {
            state.keeps_permits = true;
            drop(state);
            self.end_light(attempt.task.id, light);
            self.may_start(attempt, 0, now_ns);
            return;
        }
        attempt.take_over(&mut state, light.advance_bytes(), light.has(HAS_AWAITED), now_ns);
        let exchange = &mut state.exchange;
        exchange.waits_for_sender = light.has(WAITS_FOR_SENDER);
        exchange.is_sending = light.has(IS_SENDING);
        exchange.waits_for_reader = exchange.is_sending;
        exchange.whole_bytes = light.has(IS_WHOLE).then(|| attempt.usage().bytes);
        self.report(attempt, state, None);
        self.end_light(attempt.task.id, light);
    }
}
