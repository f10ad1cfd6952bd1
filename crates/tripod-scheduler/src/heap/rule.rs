//! Decides which task may start or continue while the heap is counted. `docs/guide/waiting.md` has
//! the rule in words.
//!
//! A task starts, and is polled, only while its forecast fits into the budget. Tasks that do not
//! fit wait in a line for their class and input size. The most senior task of all lines goes next.
//! The first task of another line may overtake it, if enough room remains for the senior task.
//!
//! Waiting frees no memory by itself, and the holders may be waiting for a task in a line, on a
//! channel or a lock. So in the end one task may grow beyond the budget, by an [exemption], and a
//! request is refused.
//!
//! This is a plain state machine without clock, lock or waker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tripod_memory::heap::Margin;
use tripod_model::Priority;

use consumer::Consumer;
pub(crate) use exemption::{Awaits, BRIEF_NS, SETTLE_NS, STALL_NS, shortened};
pub(crate) use facts::{
    GateFacts, GatedTask, HEADROOM_PARTS, HeapSituation, HeldMemory, WorkEvidence,
};
use lead::Lead;

mod consumer;
mod exemption;
mod facts;
mod lead;
mod members;
#[cfg(test)]
mod model;
mod native;
mod safe_limit;

/// Up to `1 / SMALL_PARTS` of the budget counts as *small*. For example, a task with a small need
/// may skip the queue, and a small change of the heap counts as no change.
pub(super) const SMALL_PARTS: u64 = 64;
/// Up to `1 / LITTLE_PARTS` of the budget counts as *little*. For example, tasks with small needs
/// skip the queue only while their class holds no more than this.
pub(super) const LITTLE_PARTS: u64 = 16;
/// An unknown class has one *trial* at a time: a step that may take any amount of memory, and that
/// no pause would stop. The number doubles each time this interval passes, since the trials may be
/// long and need nothing.
const TRIAL_NS: u64 = SETTLE_NS / 2;
/// While memory is free for it, the number doubles twice in this time instead. Work that is about
/// to take memory has mostly begun by then.
const QUICK_NS: u64 = 20_000_000;
/// For that, each trial counts as what it would reach at its pace so far, but at least as this.
const TRIAL_BYTES_MIN: u64 = 64 << 20;

/// The order of tasks: by priority, then by arrival. The lowest value is the most senior.
pub(crate) type Seniority = (Reverse<Priority>, u64);

/// Identifies a line of waiting tasks by their class and the binary logarithm of their input size,
/// and by whether they are outliers.
pub(crate) type LineId = (usize, Option<u32>, bool);

/// The line of a task that is no outlier.
pub(super) fn line_of(class: usize, size_bytes: u64) -> LineId {
    (class, size_bytes.checked_ilog2(), false)
}

/// The permission for a task to start or continue. The caller reserves the task's need, and then
/// [reports](Gate::update) how much the task holds.
#[derive(Debug)]
pub(crate) struct RunPermission<T> {
    pub(crate) task: T,
    pub(crate) claim: GateFacts,
    pub(crate) is_exempt: bool,
    /// Whether the grant takes the heap beyond the budget.
    pub(crate) is_beyond: bool,
}

#[derive(Debug)]
struct Holder<T> {
    task: T,
    hold: HeldMemory,
    was_exempt: bool,
    borrowed_ns: u64,
    /// How often a waiter has waited in vain for this task, and has then exceeded the budget.
    expired_waits: u32,
    /// Whether the task has once stayed silent for longer than expected.
    has_stood_still: bool,
}

#[derive(Debug)]
struct Waiter<T> {
    task: T,
    line: LineId,
    since_ns: u64,
    /// The memory that the task has already reserved in the budget for its start.
    given_bytes: u64,
    /// The memory that a paused task held when its pause began.
    held_bytes: u64,
    /// The number of the last task that arrived before this wait began.
    last_arrival: u64,
    /// Whether the task fitted when it arrived, and began to wait only for the trials of its class.
    had_room: bool,
}

#[derive(Debug, Default)]
struct Line {
    keys: BTreeSet<Seniority>,
    /// The paused tasks by priority, then by the memory that they hold with the most first, then by
    /// arrival.
    paused_by_hold: BTreeSet<(Reverse<Priority>, Reverse<u64>, u64)>,
    /// When the line last moved. It moves when its first task, or any task that arrived earlier,
    /// starts or finishes its work.
    moved_ns: u64,
    /// The smallest heap since a task last left the line, and when the heap fell to that size.
    low_bytes: Option<u64>,
    fallen_ns: u64,
}

/// The sums over the members of a class.
#[derive(Clone, Copy, Debug, Default)]
struct ClassSums {
    members: usize,
    held_bytes: u64,
    with_clients_bytes: u64,
    bodies_bytes: u64,
    trials: u64,
    /// When the first of the running trials began.
    first_trial_ns: u64,
    lead: Option<Lead>,
    /// Whether a wait for one of the members was in vain, and no member has ended since.
    has_stood_still: bool,
}

/// The tasks that hold memory or wait for it. A paused task does both.
#[derive(Debug)]
pub(crate) struct Gate<T> {
    holders: BTreeMap<Seniority, Holder<T>>,
    waiters: BTreeMap<Seniority, Waiter<T>>,
    lines: BTreeMap<LineId, Line>,
    /// The waiters that have already started, and so are paused.
    paused: BTreeSet<Seniority>,
    exempt_task: Option<Seniority>,
    /// The class whose wait at the safe limit was in vain, until one of its tasks fits below the
    /// safe limit again.
    class_past_safe_limit: Option<usize>,
    consumer: Consumer,
    classes: BTreeMap<usize, ClassSums>,
    /// The bytes that waiting tasks have already reserved in the budget.
    given_bytes: u64,
    /// The sums of the fields of all [`HeldMemory`]s.
    own_bytes: u64,
    outside_bytes: u64,
    native_bytes: u64,
    coming_native_bytes: u64,
    /// The heap outside of tasks that no forecast explains.
    foreign_bytes: u64,
    last_arrival: u64,
    /// When a task last began or ended a wait.
    changed_ns: u64,
}

/// A waiting task, and how much memory it lacks.
#[derive(Clone, Copy)]
struct Candidate {
    key: Seniority,
    claim: GateFacts,
    lacking_bytes: u64,
    lacking_native_bytes: u64,
    lacks_native_room: bool,
    class: ClassSums,
}

impl<T> Default for Gate<T> {
    fn default() -> Self {
        let (holders, waiters, lines, paused, consumer, classes) = Default::default();
        Self {
            holders,
            waiters,
            lines,
            paused,
            exempt_task: None,
            class_past_safe_limit: None,
            consumer,
            classes,
            given_bytes: 0,
            own_bytes: 0,
            outside_bytes: 0,
            native_bytes: 0,
            coming_native_bytes: 0,
            foreign_bytes: 0,
            last_arrival: 0,
            changed_ns: 0,
        }
    }
}

/// The methods that decide which task may start or continue.
impl<T: GatedTask> Gate<T> {
    /// Grants a task its memory, or queues the task. `given_bytes` is the reservation of a task
    /// that has not started, and `None` for a task that has.
    pub(crate) fn ask(
        &mut self,
        key: Seniority,
        task: &T,
        given_bytes: Option<u64>,
        at: &HeapSituation<'_>,
    ) -> Option<RunPermission<T>> {
        self.note_load(at);
        self.enqueue(key, task, given_bytes, at);
        let candidate = self.candidate(key, at);
        self.note_lead(&candidate, at);
        let line = &self.lines[&self.waiters[&key].line].keys;
        let is_head = line.first() == Some(&key);
        let line_bytes = candidate.lacking_bytes.saturating_mul(line.len() as u64);
        if self.is_eligible(&candidate, at) {
            if self.skips_the_line(&candidate, at)
                || (is_head && self.has_turn(&candidate, &self.heads(at), at))
            {
                return Some(self.grant(candidate, false, at));
            }
            let awaits = Awaits::default();
            if self.exempt_task == Some(key) && self.obstacle(&candidate, &awaits, at).is_none() {
                self.exempt(&candidate, &awaits, at);
                return Some(self.grant(candidate, true, at));
            }
        }
        // A paused task takes no memory, so another task may have its trial.
        if let Some(hold) = self.holders.get(&key).map(|holder| holder.hold) {
            self.update(key, task, HeldMemory { trial_ns: None, ..hold });
        }
        let had_room = candidate.claim.is_trial && self.fits(&candidate, line_bytes, at);
        self.waiters.entry(key).and_modify(|waiter| waiter.had_room = had_room);
        None
    }

    /// Returns a grant for a waiter that may start or continue now.
    pub(crate) fn next(
        &mut self,
        at: &HeapSituation<'_>,
        awaits: &Awaits,
    ) -> Option<RunPermission<T>> {
        self.note_load(at);
        let heads = self.heads(at);
        self.accept_lasting_heap(&heads, at);
        // An exemption is repaid once the heap is within the budget again.
        if heads.first().is_some_and(|first| self.exempt_task.is_some() && self.fits(first, 0, at))
        {
            self.exempt_task = None;
        }
        let in_turn =
            heads.iter().find(|it| self.skips_the_line(it, at) || self.has_turn(it, &heads, at));
        // An awaited task goes first, because the task that awaits it cannot free its memory until
        // then.
        let fits = |it: &Candidate| self.fits(it, it.lacking_bytes, at);
        let awaited = self.first_awaited(awaits, at).filter(fits);
        let awaited = awaited.or_else(|| self.caller_of_trial(awaits, at).filter(fits));
        if let Some(candidate) = awaited.or(in_turn.copied()) {
            return Some(self.grant(candidate, false, at));
        }
        let candidate = self.next_exempt_task(&heads, awaits, at)?;
        self.exempt(&candidate, awaits, at);
        Some(self.grant(candidate, true, at))
    }

    /// The first task of each line, by seniority. Tasks that the limits of their own class hold
    /// back are left out.
    fn heads(&self, at: &HeapSituation<'_>) -> Vec<Candidate> {
        let heads =
            self.lines.values().filter_map(|line| Some(self.candidate(*line.keys.first()?, at)));
        let mut heads = Vec::from_iter(heads.filter(|it| self.is_eligible(it, at)));
        heads.sort_by_key(|it| it.key);
        heads
    }

    fn candidate(&self, key: Seniority, at: &HeapSituation<'_>) -> Candidate {
        let waiter = &self.waiters[&key];
        let claim = waiter.task.claim();
        let class = self.classes[&waiter.line.0];
        let hold = self.holders.get(&key).map(|it| it.hold).unwrap_or_default();
        let lacking_bytes = claim.need.own_bytes.saturating_sub(hold.own_bytes)
            + claim.need.outside_bytes.saturating_sub(hold.outside_bytes);
        let it = Candidate {
            key,
            claim,
            lacking_bytes: lacking_bytes + waiter.given_bytes,
            lacking_native_bytes: claim.need.native_bytes.saturating_sub(hold.native_bytes),
            lacks_native_room: false,
            class,
        };
        Candidate { lacks_native_room: self.lacks_native_room(&it, at), ..it }
    }

    /// Whether the limits of its class allow a task to proceed. An unknown class starts only a few
    /// trials at a time. The slow clients of one class get at most half of the budget.
    fn is_eligible(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let is_new_trial = it.claim.is_trial && !self.is_trial(it.key);
        let has_too_many_clients = it.claim.may_refuse
            && it.lacking_bytes > 0
            && self.has_too_many_clients(it.key, at.load.limit_bytes);
        !(has_too_many_clients
            || self.yields_to_leader(it, at)
            || (is_new_trial && it.class.trials >= it.trials_max(at)))
    }

    /// Whether a waiter has not started, and the slow clients of its class hold half of the budget.
    /// It is not known beforehand which clients will read slowly, so the response bodies of all
    /// running requests of a class may take only three quarters of the budget.
    pub(crate) fn has_too_many_clients(&self, key: Seniority, limit_bytes: u64) -> bool {
        let waiter = self.waiters.get(&key).filter(|_| !self.paused.contains(&key));
        waiter.is_some_and(|it| {
            let class = &self.classes[&it.line.0];
            class.with_clients_bytes >= limit_bytes / 2
                || (class.bodies_bytes >= limit_bytes / 2
                    && class.bodies_bytes + it.task.claim().body_bytes > limit_bytes / 4 * 3)
        })
    }

    /// Whether a task may proceed without queueing. Tasks with small needs may, and so may the
    /// first request or emergency of an unknown class.
    fn skips_the_line(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let GateFacts { need, class_bytes, may_refuse, .. } = it.claim;
        if it.lacking_bytes == 0 && (it.claim.only_tries || self.fits(it, 0, at)) {
            return true;
        }
        if it.lacks_native_room {
            return false;
        }
        // The exempt task does not hold back the small tasks of its class.
        let exempt_task =
            self.exempt_task.filter(|key| *key != it.key).and_then(|key| self.holders.get(&key));
        let is_same_class =
            |holder: &&Holder<T>| holder.task.class() == self.waiters[&it.key].line.0;
        let lent_bytes = exempt_task.filter(is_same_class).map_or(0, |holder| holder.hold.bytes());
        let class_bytes = class_bytes.max(it.class.held_bytes) - lent_bytes;
        let is_small = it.lacking_bytes <= at.small_bytes()
            && class_bytes + it.lacking_bytes <= at.little_bytes()
            && self.waiters[&it.key].given_bytes == 0
            && !need.spawns;
        let has_headroom = || {
            self.used_bytes(it, at) + it.lacking_bytes <= self.headroom_bytes(it, at)
                && self.fits_group(it.lacking_bytes, Margin::Usual, at)
        };
        if !is_small || need.is_known || self.is_trial(it.key) {
            let needs_nothing = need.is_known && it.lacking_bytes == 0;
            return is_small && (needs_nothing || has_headroom());
        }
        // A request of an unknown class may be the first health check.
        it.class.trials + it.class.held_bytes == 0
            && (it.key.0 == Reverse(Priority::Emergency) || may_refuse)
    }

    fn is_trial(&self, key: Seniority) -> bool {
        self.holders.get(&key).is_some_and(|it| it.hold.trial_ns.is_some())
    }

    /// Whether the candidate fits into the budget without delaying the most senior of `heads` that
    /// could run alone. That waiter must still fit once the tasks senior to it have ended.
    fn has_turn(&self, it: &Candidate, heads: &[Candidate], at: &HeapSituation<'_>) -> bool {
        let mut earlier = heads.iter().take_while(|head| head.key < it.key);
        let kept_bytes = earlier.find(|first| self.could_run_alone(first, at)).map_or(0, |first| {
            let ending_bytes = self
                .at_work()
                .take_while(|(key, _)| *key < first.key)
                .map(|(_, holder)| holder.hold.bytes())
                .sum();
            first.lacking_bytes.saturating_sub(ending_bytes)
        });
        self.fits(it, it.lacking_bytes + kept_bytes, at)
    }

    /// Whether the candidate could proceed alone, after all working tasks have ended. If a request
    /// could not, it is refused rather than put the process at risk.
    fn could_run_alone(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        self.could_run_after(self.at_work().map(|(_, holder)| holder.hold.bytes()).sum(), it, at)
    }

    /// Whether the candidate could proceed once tasks have freed `working_bytes`.
    fn could_run_after(&self, working_bytes: u64, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let beside_bytes = self.used_bytes(it, at).saturating_sub(working_bytes);
        // A paused request is exempt from the headroom, because it frees its memory only by
        // continuing.
        let has_headroom = self.paused.contains(&it.key)
            || beside_bytes + it.usual_bytes() <= self.headroom_bytes(it, at);
        let coming_bytes = (it.usual_bytes() + self.promised_bytes(at)).checked_sub(working_bytes);
        let margin = self.margin_beyond(it, at);
        !it.claim.may_refuse
            || (has_headroom && coming_bytes.is_none_or(|bytes| (at.fits_group)(bytes, margin)))
    }

    /// Whether a request that has not started waits in vain near the limit of the container or the
    /// machine, because it would not fit even after all tasks have ended. While it waits, its
    /// connection takes memory too. The process `is_full` if it is at the safe limit.
    #[cfg(feature = "tower")]
    pub(crate) fn can_never_fit(
        &self,
        key: Seniority,
        is_full: bool,
        at: &HeapSituation<'_>,
    ) -> bool {
        // The work that a trial has handed off frees its memory too, but nothing says how much that
        // is.
        let has_trials = self.classes.values().any(|class| class.trials > 0);
        self.waiters.contains_key(&key)
            && !self.paused.contains(&key)
            && (is_full || !has_trials)
            && !self.could_run_after(
                self.own_bytes + self.outside_bytes + self.native_bytes,
                &self.candidate(key, at),
                at,
            )
    }

    /// Whether a request is of a route that leaves tasks behind, as websockets do, and the heap
    /// outside of tasks has grown. An exemption to such a request would never come back.
    fn leaves_memory(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        it.claim.need.spawns
            && self.foreign_bytes.saturating_sub(at.initial_bytes) > at.little_bytes()
    }

    /// Whether an exemption would stay within the headroom and the safe limit. With the default
    /// budget, that holds for every program that fits its container.
    fn is_slight(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let bytes = it.lacking_bytes.max(it.claim.step_bytes);
        let beyond_bytes = (self.used_bytes(it, at) + bytes).saturating_sub(at.load.limit_bytes);
        !at.is_strict
            && beyond_bytes <= at.load.limit_bytes / HEADROOM_PARTS
            && self.fits_native(it, Margin::Narrow, at)
    }

    fn headroom_bytes(&self, it: &Candidate, at: &HeapSituation<'_>) -> u64 {
        at.headroom_bytes(!self.leaves_memory(it, at))
    }

    /// The margin to keep below the limit of the control group, for the one request that goes
    /// beyond the budget. It is narrower if the request's need is known, and comes back.
    fn margin_beyond(&self, it: &Candidate, at: &HeapSituation<'_>) -> Margin {
        let is_safe = it.claim.need.is_known && !self.leaves_memory(it, at);
        if is_safe { Margin::Narrow } else { Margin::Usual }
    }

    /// The holders that will free their memory by themselves, because they are neither paused nor
    /// waiting for a client.
    fn at_work(&self) -> impl Iterator<Item = (Seniority, &Holder<T>)> {
        let working = self
            .holders
            .iter()
            .filter(|(key, it)| !it.hold.is_with_client && !self.paused.contains(key));
        working.map(|(key, it)| (*key, it))
    }

    fn fits(&self, it: &Candidate, bytes: u64, at: &HeapSituation<'_>) -> bool {
        let bytes = if at.is_strict { bytes.max(it.claim.step_bytes) } else { bytes };
        self.used_bytes(it, at).saturating_add(bytes) <= at.load.limit_bytes
            && !it.lacks_native_room
            && self.fits_group(bytes, Margin::Usual, at)
            && (self.discount_bytes(it, at) == 0 || at.fits_safe_limit(bytes))
    }

    fn fits_group(&self, bytes: u64, margin: Margin, at: &HeapSituation<'_>) -> bool {
        (at.fits_group)(bytes + self.promised_bytes(at), margin)
    }

    /// The memory that started tasks have reserved and not yet allocated, including reservations
    /// for work outside of tasks.
    fn promised_bytes(&self, at: &HeapSituation<'_>) -> u64 {
        at.promised_bytes.saturating_sub(self.given_bytes)
            + (self.foreign_bytes + self.outside_bytes).saturating_sub(at.load.outside_bytes)
    }

    /// The memory that counts against the budget for this candidate.
    fn used_bytes(&self, it: &Candidate, at: &HeapSituation<'_>) -> u64 {
        self.heap_bytes(at) - self.discount_bytes(it, at)
    }

    fn heap_bytes(&self, at: &HeapSituation<'_>) -> u64 {
        let foreign_bytes = self.foreign_bytes.saturating_sub(at.load.spare_bytes);
        at.load.used_bytes.saturating_sub(self.given_bytes) + self.outside_bytes + foreign_bytes
    }

    /// The part of the lasting heap outside of tasks that does not count for a task, so that tasks
    /// keep as much room as the headroom has.
    fn discount_bytes(&self, it: &Candidate, at: &HeapSituation<'_>) -> u64 {
        if it.claim.is_request || at.is_strict {
            return 0;
        }
        self.consumer.lasting_bytes().min(self.foreign_bytes).saturating_sub(at.lasting_bytes_max())
    }

    fn note_load(&mut self, at: &HeapSituation<'_>) {
        // Work outside of tasks is reserved before it allocates. Its heap must not count again when
        // it appears.
        let bytes = at.load.outside_bytes;
        self.foreign_bytes =
            self.foreign_bytes.clamp(bytes.saturating_sub(self.outside_bytes), bytes);
        self.consumer.watch(self.foreign_bytes, at);
        self.note_low(self.heap_bytes(at), at.now_ns);
    }
}

impl Candidate {
    /// How many trials the task's class may have by now.
    fn trials_max(&self, at: &HeapSituation<'_>) -> u64 {
        let age_ns = at.now_ns.saturating_sub(self.class.first_trial_ns);
        let GateFacts { need, seen_bytes, class_bytes, .. } = self.claim;
        let own_bytes = seen_bytes.max(class_bytes / self.class.trials.max(1));
        let taken_bytes = own_bytes + need.outside_bytes + need.native_bytes;
        let each_bytes = taken_bytes.saturating_mul(1 + TRIAL_NS / age_ns.max(1));
        let free_bytes = at.load.limit_bytes.saturating_sub(at.allocated_bytes());
        let fitting = free_bytes / each_bytes.max(TRIAL_BYTES_MIN);
        let doubled = |times: u64| 1 << times.min(32);
        // The slow steps go on from the room that there is, so much room does not make them many.
        let slowly = (fitting / 2).max(1).saturating_mul(doubled(age_ns / TRIAL_NS));
        let quickly = doubled(2 * (age_ns / QUICK_NS));
        fitting.max(slowly).min(quickly)
    }

    /// The memory that the task lacks if outliers are ignored. Refused requests teach the forecast
    /// nothing, so one outlier could otherwise close a route for ever.
    fn usual_bytes(&self) -> u64 {
        let need = self.claim.need;
        self.lacking_bytes
            .saturating_sub(need.own_bytes.saturating_sub(need.usual_bytes))
            .saturating_sub(need.rare_outside_bytes)
    }
}
