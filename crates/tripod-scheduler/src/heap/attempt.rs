//! One attempt of a task: the heap that it has allocated, the heap that it is expected to need, and
//! the memory that it has reserved.

mod idle;
mod native;
mod need;
mod trial;

use std::any::TypeId;
use std::cell::Cell;
use std::panic::Location;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use tripod_memory::heap::{HeapAccount, HeapUsage, STEP_BYTES};

use super::children::Children;
use super::class::{BODY_BYTES_MIN, CROWD, Class, Forecasts};
use super::forecast::{HeapNeed, TaskProgress, with_tolerance};
use super::growth::Growth;
use super::lock;
use super::probe::Probe;
use super::rule::{
    GateFacts, GatedTask, HeldMemory, LITTLE_PARTS, SMALL_PARTS, Seniority, WorkEvidence,
};
use super::share::Share;
use crate::queue::TaskId;

/// The facts about a task that the heap accounting needs.
#[derive(Debug)]
pub(crate) struct TaskFacts {
    pub(crate) id: TaskId,
    pub(crate) kind: Option<Arc<str>>,
    pub(crate) location: &'static Location<'static>,
    /// See [`Source::future`](super::Source::future).
    pub(crate) future: Option<TypeId>,
    pub(crate) sort: Sort,
    /// Whether the user has said how much memory the task needs.
    pub(crate) is_given: bool,
    /// The size of the task's input, if that is known beforehand.
    pub(crate) size_bytes: Option<u64>,
    /// Whether the task is a request whose handler may change something, and so is not refused once
    /// it has begun.
    pub(crate) has_effects: bool,
    /// The task's place in a stream of similar tasks, which count as a kind.
    pub(crate) batch: Option<BatchPlace>,
    /// Whether its class already has a task for each processor.
    pub(crate) is_extra: bool,
    /// Whether the task has a time limit that a wait for trials would use up.
    pub(crate) has_deadline: bool,
    /// Whether its caller polls the task.
    pub(crate) is_in_place: bool,
}

/// The place of an item in its batch.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchPlace {
    pub(crate) index: usize,
    /// If results are handed out in order: the index of the next one.
    pub(crate) next_index: Option<Arc<AtomicUsize>>,
}

impl BatchPlace {
    /// Whether the item's result is the next one to be handed out; `None` if the order does not
    /// matter.
    fn is_next(&self) -> Option<bool> {
        Some(self.next_index.as_ref()?.load(Relaxed) >= self.index)
    }
}

/// The memory of the process when an attempt was opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryAtOpening {
    pub(super) budget_bytes: u64,
    /// The room for native memory.
    pub(super) native_bytes: u64,
    pub(super) is_counted: bool,
    /// Whether the process was at the safe limit of the container or the machine.
    pub(super) is_full: bool,
    /// If the heap was beyond the budget, how many tasks of a class may hand off work without
    /// asking.
    pub(super) unchecked_max: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sort {
    Async,
    /// A blocking or compute task. Each attempt is a single poll, and so is never paused.
    Blocking,
    Request,
}

impl Sort {
    /// The size by which a class learns about an input of `bytes`.
    #[inline]
    pub(crate) fn learned_size(self, bytes: u64) -> u64 {
        if self == Self::Request { bytes.max(BODY_BYTES_MIN) } else { bytes }
    }
}

#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) task: TaskFacts,
    pub(crate) seniority: Seniority,
    pub(super) account: HeapAccount,
    pub(super) probe: Arc<Probe>,
    pub(super) class: Arc<Class>,
    limits: MemoryAtOpening,
    state: Mutex<AttemptState>,
}

/// The state of an attempt with respect to the gate, which decides whether it may run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum GateStatus {
    #[default]
    Unstarted,
    Running,
    Paused,
    /// The attempt's pause has ended, and it has not been polled since.
    Resumed,
    Polled,
    Ended,
}

/// The mutable state of an attempt. Lock order: first the gate, then this state, then the attempt's
/// class.
#[derive(Debug, Default)]
pub(super) struct AttemptState {
    pub(super) status: GateStatus,
    /// The attempt's reservation in the budget, which the task can change.
    pub(super) given_bytes: u64,
    /// The memory that the gate has granted. `kept_bytes` is the part for the attempt's own heap
    /// that stays reserved between polls.
    reserved: HeapNeed,
    kept_bytes: u64,
    /// The memory that the body of the task's response is expected to hold.
    body_bytes: u64,
    /// When the attempt's trial began.
    trial_ns: Option<u64>,
    progress: TaskProgress,
    /// How many polls the task's own wake-ups have caused.
    polls: u64,
    /// Whether the attempt was let through before the need of its class was known.
    is_unforeseen: bool,
    /// Whether the last poll was seen to be a [handoff](super::handoff).
    has_spawned: bool,
    /// Whether it was seen or is expected to be one.
    pub(super) awaits_work: bool,
    /// Whether that handoff was to a tokio task, and the task has not been woken since.
    awaits_task: bool,
    /// The poll in which the attempt of a new class got a result, without a handoff before.
    result_poll: Option<u64>,
    pub(super) children: Children,
    /// The time that the attempt's polls have taken.
    pub(super) busy_ns: u64,
    /// The time for which a request has waited for its body.
    upload_ns: u64,
    /// When the current poll began, or the last one ended.
    pub(super) polled_ns: u64,
    /// See [`WorkEvidence::is_lively`].
    is_lively: bool,
    /// Since when the caller of work in place has not polled it, although it was woken.
    unpolled_ns: Option<u64>,
    /// Whether that has lasted so long that the caller must be waiting for something else.
    is_neglected: bool,
    /// What the class has last told the attempt, so that a poll need not lock the forecasts.
    reading: Cell<Option<need::ClassForecast>>,
    /// How long the attempt had run at the end of its last poll.
    polled_age_ns: u64,
    /// Whether any poll was pending for a reason other than waiting for the request's body.
    has_awaited: bool,
    /// Whether the attempt has been polled as a [light](super::light) one. Its probe has then
    /// missed the work that it awaited.
    was_light: bool,
    /// Whether the attempt waits for the trials of its class with its permits, so that the
    /// scheduler counts it as started.
    pub(super) keeps_permits: bool,
    /// When the attempt was first polled. Each pause moves this time on by its length.
    pub(super) began_ns: Option<u64>,
    pub(super) paused_ns: u64,
    /// When the attempt last grew or was let through.
    moved_ns: u64,
    /// When the attempt's heap was last seen to fill half of its reservation.
    filled_ns: u64,
    /// Whether the class has counted the attempt among its [misses](Forecasts::misses).
    has_missed: bool,
    /// The peak of its handed-off work at the last measurement.
    awaited_bytes: u64,
    pub(super) growth: Growth,
    /// Whether the attempt is a request that has grown beyond the usual need of its route.
    is_outlier: bool,
    /// Whether the attempt has outgrown its forecast while other code frees its memory. Its heap
    /// then shows the speed of that code, and not a need.
    is_producer: bool,
    /// The attempt's heap after the last poll, and the peak that was last reported to the attempt's
    /// class.
    used_bytes: u64,
    taught_bytes: u64,
    /// Whether the last poll has grown the heap to a new high beyond the reservation. Returning to
    /// an earlier size does not count, because such a task may be a consumer that frees the memory
    /// of others.
    has_outgrown: bool,
    /// The size up to which the attempt may grow without asking the gate again, if that is less
    /// than its reservation.
    checked_bytes: Option<u64>,
    pub(super) share: Share,
    /// Whether the share has last changed during a handoff, and not in a poll.
    pub(super) is_share_of_handoff: bool,
    /// The attempt's native memory at the last measurement, and its peak.
    native_bytes: u64,
    native_peak_bytes: u64,
    /// The part of that peak which may well be the growth of the rest of the process.
    unconfirmed_native_bytes: u64,
    /// The native memory when the last poll began.
    native_at_poll_bytes: u64,
    /// How much memory the process had touched before the first poll for which the attempt had a
    /// native forecast.
    pub(super) touched_before_bytes: Option<u64>,
    /// Whether the peak has passed the reservation since the attempt last asked the gate.
    has_outgrown_native: bool,
    /// The holdings that were last reported to the gate; `None` if the gate does not track the
    /// attempt.
    pub(super) reported: Option<HeldMemory>,
    pub(super) exchange: Exchange,
}

/// The progress of a request's exchange with its client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Exchange {
    pub(super) received_bytes: u64,
    pub(super) has_new_input: bool,
    pub(super) waits_for_sender: bool,
    pub(super) is_sending: bool,
    /// The length of the response's body, if that was complete in memory from the start, so that
    /// sending only frees memory.
    pub(super) whole_bytes: Option<u64>,
    /// How much of a complete response body was allocated by other threads.
    pub(super) body_outside_bytes: u64,
    pub(super) waits_for_reader: bool,
}

fn in_steps(bytes: u64) -> u64 {
    bytes / STEP_BYTES * STEP_BYTES
}

impl AttemptState {
    pub(super) fn is_paused(&self) -> bool {
        self.status == GateStatus::Paused
            || (self.status == GateStatus::Unstarted && self.keeps_permits)
    }

    /// Whether a forecast exceeds the heap or the native memory that the attempt has or has
    /// reserved.
    fn lacks_memory_for(&self, need: HeapNeed) -> bool {
        need.own_bytes > with_tolerance(self.reserved.own_bytes.max(self.used_bytes))
            || need.native_bytes > with_tolerance(self.reserved.native_bytes.max(self.native_bytes))
    }

    /// How long the attempt has run, without its pauses.
    pub(super) fn age_ns(&self, now_ns: u64) -> u64 {
        self.began_ns.map_or(0, |began_ns| now_ns.saturating_sub(began_ns))
    }
}

impl Attempt {
    pub(super) fn new(
        task: TaskFacts,
        seniority: Seniority,
        class: Arc<Class>,
        limits: MemoryAtOpening,
        account: Option<HeapAccount>,
    ) -> Arc<Self> {
        let account = account.unwrap_or_else(|| HeapAccount::open(&class.total));
        let probe = Probe::new(task.sort != Sort::Request);
        let state = Mutex::default();
        Arc::new(Self { task, seniority, account, probe, class, limits, state })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, AttemptState> {
        lock(&self.state)
    }

    pub(crate) fn usage(&self) -> HeapUsage {
        self.account.usage()
    }

    pub(crate) fn has_started(&self) -> bool {
        self.state().status != GateStatus::Unstarted
    }

    /// Whether the attempt is the item of a batch whose result is the next one to be handed out.
    pub(crate) fn is_next(&self) -> bool {
        self.task.batch.as_ref().and_then(BatchPlace::is_next) == Some(true)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state().is_paused()
    }

    /// Wakes the task after a pause. This calls its waker, which is user code.
    pub(crate) fn wake(&self) {
        self.probe.wake_task();
    }

    /// See [`GateFacts::has_loose_forecast`]. Such a task needs room for its forecast before each
    /// poll, but reserves none while it waits, since it may wait for a task that needs that room.
    fn has_loose_forecast(&self) -> bool {
        self.task.sort == Sort::Async
            && self.task.batch.is_none()
            && (self.task.kind.is_none() || self.class.started.load(Relaxed) >= CROWD)
    }

    /// Whether the attempt keeps its forecast reserved from its start on. An async task may wait
    /// for any time before it grows, and needs room again for each poll, so it does that only once
    /// it grows.
    fn reserves_from_start(&self) -> bool {
        self.task.sort != Sort::Async || self.task.batch.is_some()
    }

    fn size_bytes(&self, state: &AttemptState) -> u64 {
        self.task.sort.learned_size(self.task.size_bytes.unwrap_or(state.exchange.received_bytes))
    }

    /// Changes the forecasts of the attempt's class.
    fn change_forecasts<R>(
        &self,
        state: &AttemptState,
        change: impl FnOnce(&mut Forecasts) -> R,
    ) -> R {
        self.class.learn(
            self.size_bytes(state),
            |bytes| self.counted_native_bytes(bytes) > 0,
            change,
        )
    }

    /// Whether the attempt needs so little memory that it does not even ask the gate.
    pub(super) fn is_tiny(&self, state: &AttemptState) -> bool {
        let need = self.need(state);
        need.is_known
            && need.bytes() + need.native_bytes == 0
            && !need.spawns
            && !self.task.is_given
            && self.class.total.bytes() <= self.limits.budget_bytes / LITTLE_PARTS
    }

    /// The size of the attempt's input, if it is a tiny task of a [crowd](super::crowd) in which
    /// another has been seen to take the `need`.
    pub(super) fn size_in_crowd(&self, state: &AttemptState, need: HeapNeed) -> Option<u64> {
        let is_tiny = self.task.sort == Sort::Async
            && self.task.batch.is_none()
            && state.status == GateStatus::Running
            && state.has_awaited
            && self.hold(state).is_none();
        let is_seen = need.bytes() + need.native_bytes > 0;
        (is_tiny && is_seen && self.class.is_crowd()).then(|| self.size_bytes(state))
    }

    /// Whether the attempt has to ask the gate before its next poll.
    pub(super) fn must_ask(&self, state: &AttemptState, need: HeapNeed) -> bool {
        if state.exchange.whole_bytes.is_some() || self.task.sort == Sort::Blocking {
            return false;
        }
        // The tasks that were resumed together with this one may have raised the forecast before
        // its turn has come.
        if state.status == GateStatus::Resumed {
            return state.lacks_memory_for(need);
        }
        self.may_grow(state, need) || (state.trial_ns.is_none() && self.is_untried(state, need))
    }

    /// Whether the next poll of a started attempt is expected to take memory that the gate has not
    /// granted.
    fn may_grow(&self, state: &AttemptState, need: HeapNeed) -> bool {
        state.has_outgrown
            || state.has_outgrown_native
            || state.lacks_memory_for(need)
            || (state.exchange.waits_for_sender && !self.task.is_given && !self.is_tiny(state))
            || (state.is_unforeseen
                && state.trial_ns.is_none()
                && need.outside_bytes > with_tolerance(state.reserved.outside_bytes))
    }

    /// Reserves the memory that the gate has granted, and marks the attempt as started or resumed.
    pub(super) fn take(
        &self,
        state: &mut AttemptState,
        claim: GateFacts,
        is_exempt: bool,
        now_ns: u64,
    ) {
        let is_start = state.status == GateStatus::Unstarted;
        state.began_ns =
            state.began_ns.map(|began_ns| began_ns + now_ns.saturating_sub(state.paused_ns));
        if is_start || now_ns > state.paused_ns {
            state.moved_ns = now_ns;
        }
        match is_start {
            true => self.start(state),
            false => state.status = GateStatus::Resumed,
        }
        state.reserved.outside_bytes = state.reserved.outside_bytes.max(claim.need.outside_bytes);
        (state.reserved.native_bytes, state.has_outgrown_native) = (claim.need.native_bytes, false);
        self.reserve(state, claim.need.own_bytes.max(state.kept_bytes));
        if (is_start && self.reserves_from_start())
            || (claim.is_request && !state.exchange.is_sending)
        {
            state.kept_bytes = state.reserved.own_bytes;
        }
        state.body_bytes = claim.body_bytes;
        state.checked_bytes = is_exempt.then_some(claim.need.usual_bytes.min(claim.need.own_bytes));
        // Reserve the next step for one poll, or many tasks would be resumed for the same room.
        let next_bytes = self.usage().bytes + claim.step_bytes;
        if claim.step_bytes > 0 && next_bytes > state.reserved.own_bytes {
            self.reserve(state, in_steps(next_bytes));
            state.checked_bytes = Some(0);
        }
        state.is_unforeseen = !claim.need.is_known;
        state.set_trial(claim.is_trial, now_ns);
        (state.exchange.waits_for_sender, state.exchange.waits_for_reader) = (false, false);
    }

    pub(super) fn note_poll(&self, state: &mut AttemptState, now_ns: u64) {
        if matches!(state.status, GateStatus::Running | GateStatus::Resumed) {
            state.status = GateStatus::Polled;
        }
        (state.exchange.waits_for_sender, state.exchange.waits_for_reader) = (false, false);
        (state.unpolled_ns, state.is_neglected) = (None, false);
        state.began_ns.get_or_insert(now_ns);
        if self.probe.is_due() {
            (state.polls, state.awaits_task) = (state.polls + 1, false);
        }
        state.is_lively |= state.used_bytes + state.native_peak_bytes >= STEP_BYTES;
        (state.polled_ns, state.native_at_poll_bytes) = (now_ns, state.native_bytes);
    }

    /// Polls with the attempt's probe and account. Also returns whether the poll has used the heap.
    pub(super) fn poll<R>(
        &self,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
    ) -> (Poll<R>, bool) {
        let mut peak_bytes = 0;
        let result = self.probe.poll(|cx| {
            let result;
            (result, peak_bytes) = self.account.count_with_peak(|| poll(cx));
            result
        });
        (result, peak_bytes > 0)
    }

    pub(super) fn start(&self, state: &mut AttemptState) {
        if std::mem::replace(&mut state.status, GateStatus::Running) == GateStatus::Unstarted {
            self.class.started.fetch_add(1, Relaxed);
        }
    }

    /// Marks the attempt as one that has run as a [light](super::light) one, with `advance_bytes`
    /// as its reservation.
    pub(super) fn take_over(
        &self,
        state: &mut AttemptState,
        advance_bytes: u64,
        has_awaited: bool,
        now_ns: u64,
    ) {
        self.start(state);
        (state.began_ns, state.moved_ns) = (Some(now_ns), now_ns);
        (state.was_light, state.has_awaited, state.polled_ns) = (true, has_awaited, now_ns);
        state.kept_bytes = if self.reserves_from_start() { advance_bytes } else { 0 };
        state.used_bytes = self.usage().bytes;
        self.reserve(state, state.kept_bytes);
    }

    fn reserve(&self, state: &mut AttemptState, own_bytes: u64) {
        if std::mem::replace(&mut state.reserved.own_bytes, own_bytes) != own_bytes {
            self.account.expect(own_bytes);
        }
    }

    /// Lowers the attempt's reservation to `own_bytes`. The attempt asks the gate again before a
    /// poll that needs more.
    pub(super) fn release_to(&self, state: &mut AttemptState, own_bytes: u64) {
        state.kept_bytes = state.kept_bytes.min(own_bytes);
        (state.reserved.outside_bytes, state.reserved.native_bytes, state.trial_ns) = (0, 0, None);
        self.reserve(state, state.kept_bytes);
    }

    /// Gives back what an async task was granted for a poll that it does not get after all. Paused
    /// tasks would otherwise hold the room that they all wait for. Returns whether it has.
    pub(super) fn return_room_for_poll(&self, state: &mut AttemptState) -> bool {
        let returns = !self.reserves_from_start() && !self.awaits_native_work(state);
        if returns {
            state.reserved.native_bytes = 0;
            self.reserve(state, state.kept_bytes);
        }
        returns
    }

    pub(super) fn set_given(&self, state: &mut AttemptState, bytes: u64) {
        if std::mem::replace(&mut state.given_bytes, bytes) != bytes {
            self.account.cover(bytes);
        }
    }

    /// Measures the attempt's heap. Reports a new peak to its class at once, so that similar tasks
    /// need not wait for this attempt to end to learn of it.
    pub(super) fn measure(&self, state: &mut AttemptState, is_pending: bool, now_ns: u64) {
        self.note_upload(state, now_ns);
        if is_pending
            && !state.has_awaited
            && !state.exchange.waits_for_sender
            && !state.exchange.is_sending
        {
            state.has_awaited = true;
            if self.task.sort != Sort::Blocking && self.needs_trial() {
                self.change_forecasts(state, |it| it.work.note_await(self.size_bytes(state)));
            }
        }
        let usage = self.usage();
        let has_grown = state.growth.measure(usage, state.age_ns(now_ns));
        state.used_bytes = usage.bytes;
        state.has_outgrown = has_grown
            && usage.bytes
                >= state.checked_bytes.unwrap_or(state.reserved.own_bytes).max(state.given_bytes)
                    + STEP_BYTES;
        // Once a task with a loose forecast has its usual size, a pause would only keep its memory
        // in use for longer.
        if state.has_outgrown && self.has_loose_forecast() {
            state.has_outgrown = self.unforeseen_bytes(state) > 0;
        }
        if has_grown && state.growth.is_headway {
            state.moved_ns = now_ns;
        }
        let has_new_peak = usage.stage_peak_bytes >= state.taught_bytes + STEP_BYTES;
        let poll_bytes = if has_new_peak { usage.stage_peak_bytes } else { in_steps(usage.bytes) };
        self.teach_poll(state, poll_bytes + state.native_bytes);
        if has_new_peak {
            state.taught_bytes = usage.stage_peak_bytes;
            self.teach(state, None);
            self.teach_leap(state, usage.stage_peak_bytes);
            self.teach_peak_age(state, usage.stage_peak_bytes, now_ns);
        }
        if self.probe.peak_bytes() >= state.awaited_bytes + STEP_BYTES {
            (state.awaited_bytes, state.moved_ns) = (self.probe.peak_bytes(), now_ns);
            self.teach_peak_age(state, state.awaited_bytes, now_ns);
        }
        if (1..=2 * usage.bytes).contains(&state.reserved.own_bytes) {
            state.filled_ns = now_ns;
        }
        state.is_producer |= state.has_outgrown
            && self.task.sort == Sort::Async
            && state.growth.passed_on_bytes > self.limits.budget_bytes / SMALL_PARTS;
        self.review_reservation(state, has_grown, now_ns);
        if is_pending {
            self.teach_passed_peak(state);
            self.review_trial(state, now_ns);
        }
        state.polled_age_ns = state.age_ns(now_ns);
        if state.exchange.waits_for_sender || self.hold(state).is_none() {
            self.release_to(state, 0);
        }
    }

    /// Decides how much stays reserved until the attempt's next poll.
    fn review_reservation(&self, state: &mut AttemptState, has_grown: bool, now_ns: u64) {
        // If the forecast has risen since the attempt started, the higher amount stays reserved
        // only if the task really grows.
        let is_past_peak = self.task.sort != Sort::Blocking
            && (2 * state.used_bytes).max(STEP_BYTES) < state.reserved.own_bytes
            && (self.has_peaked(state) || (!has_grown && self.is_overdue(state, 0, now_ns)));
        let is_under_way =
            state.growth.step_bytes > 0 || 4 * state.used_bytes >= state.reserved.own_bytes;
        if state.is_producer || is_past_peak {
            state.kept_bytes = 0;
        } else if has_grown && is_under_way && !self.has_loose_forecast() {
            state.kept_bytes = state.reserved.own_bytes;
        }
        if self.task.sort == Sort::Async && state.is_unforeseen {
            // A guess is for one poll.
            state.kept_bytes = state.kept_bytes.min(self.need(state).own_bytes);
        }
        self.reserve(state, state.kept_bytes);
        // So is the native forecast of a task that is not growing.
        let is_guess = self.task.sort == Sort::Async && state.is_unforeseen;
        let grows = state.native_bytes > state.native_at_poll_bytes && !self.has_loose_forecast();
        let is_kept = (self.reserves_from_start() && !is_guess) || grows;
        if !is_kept && !self.awaits_native_work(state) {
            state.reserved.native_bytes = 0;
        }
    }

    /// Ends the handler's stage, and keeps only the memory that sending the body is expected to
    /// need.
    #[cfg(feature = "tower")]
    pub(super) fn begin_sending(&self, state: &mut AttemptState, ending: super::HandlerEnding) {
        self.teach(state, Some(ending));
        self.account.begin_stage();
        (state.exchange.is_sending, state.taught_bytes, state.is_outlier) = (true, 0, false);
        state.growth.begin_stage(state.used_bytes);
        (state.has_outgrown, state.checked_bytes) = (false, None);
        self.release_to(state, self.need(state).own_bytes);
    }

    /// The memory that the attempt holds; `None` if that is too little for the gate to track.
    pub(super) fn hold(&self, state: &AttemptState) -> Option<HeldMemory> {
        let hold = HeldMemory {
            own_bytes: in_steps(state.used_bytes)
                .max(state.reserved.own_bytes)
                .max(state.given_bytes),
            outside_bytes: state.reserved.outside_bytes,
            native_bytes: state.native_bytes.max(state.reserved.native_bytes),
            coming_native_bytes: state.reserved.native_bytes.saturating_sub(state.native_bytes),
            trial_ns: state.trial_ns,
            ..HeldMemory::default()
        };
        let is_with_client = state.exchange.waits_for_sender
            || state.exchange.waits_for_reader
            || state.is_neglected;
        // A blocking task is always tracked, because only another thread can watch it grow.
        (hold != HeldMemory::default() || self.task.sort == Sort::Blocking).then_some(HeldMemory {
            is_with_client,
            body_bytes: state.body_bytes.min(hold.bytes()),
            ..hold
        })
    }
}

impl GatedTask for Arc<Attempt> {
    fn class(&self) -> usize {
        self.class.id()
    }

    fn claim(&self) -> GateFacts {
        let state = self.state();
        let mut need = self.need(&state);
        let only_tries = state.status == GateStatus::Paused && !self.may_grow(&state, need);
        if state.has_outgrown_native {
            let next_bytes = state.native_bytes + self.read_forecasts(&state).native_step_bytes;
            need.native_bytes =
                need.native_bytes.max(with_tolerance(state.native_bytes).min(next_bytes));
        }
        let is_next = self.task.batch.as_ref().and_then(BatchPlace::is_next);
        let is_request = self.task.sort == Sort::Request;
        let is_committed =
            state.exchange.is_sending || (self.task.has_effects && state.began_ns.is_some());
        let unforeseen_bytes = if state.has_outgrown { self.unforeseen_bytes(&state) } else { 0 };
        GateFacts {
            need,
            size_bytes: self.size_bytes(&state),
            body_bytes: self.body_bytes(&state),
            class_bytes: in_steps(self.class.total.bytes()),
            step_bytes: state.growth.step_bytes.min(unforeseen_bytes),
            unforeseen_bytes,
            is_request,
            is_outlier: state.is_outlier && need.is_known,
            is_producer: state.is_producer,
            // The results of later items are freed only after the next item has ended.
            is_consumer: state.growth.consumed_bytes > self.limits.budget_bytes / SMALL_PARTS
                || (is_next == Some(true) && state.began_ns.is_some()),
            may_refuse: is_request && !is_committed && self.limits.is_counted,
            is_trial: self.is_untried(&state, need),
            seen_bytes: self.read_forecasts(&state).work.own_bytes,
            only_tries,
            is_extra: self.task.is_extra && (is_request || self.task.batch.is_some()),
            has_loose_forecast: self.has_loose_forecast(),
            is_ahead: is_next == Some(false),
        }
    }

    fn activity(&self) -> WorkEvidence {
        let state = self.state();
        let run_ns = self.class.forecasts().run_time.expected_ns();
        WorkEvidence {
            moved_ns: state.moved_ns,
            gap_ns: state.growth.gap_ns,
            is_lively: state.is_lively,
            ends_ns: state.began_ns.map_or(0, |began_ns| began_ns + run_ns),
        }
    }
}
