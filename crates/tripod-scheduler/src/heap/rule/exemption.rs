//! The *exemption*: the right of one task, the *exempt task*, to grow beyond the budget.
//!
//! A waiter gets the exemption when nothing else is expected to free memory: neither the tasks at
//! work, nor a [consumer](super::consumer). A task at a barrier looks like a task in a slow query.
//! So evidence of work only delays the exemption, and each wait that was in vain
//! [shortens](shortened) the next wait for the same task.

use std::collections::{BTreeMap, BTreeSet};

use tripod_memory::heap::Margin;

use super::{Candidate, Gate, GatedTask, HeapSituation, Holder, Seniority, WorkEvidence};

/// A line of waiting tasks that has not moved for this long is at a *standstill*. Most queries take
/// less time, and most clients wait longer.
pub(crate) const STALL_NS: u64 = 5_000_000_000;
/// The shortest time that counts as a rest.
pub(crate) const SETTLE_NS: u64 = 1_000_000_000;
/// The wait where a wrong decision costs little.
pub(crate) const BRIEF_NS: u64 = SETTLE_NS / 10;
/// A task that has not started holds nothing that others need, so it waits longer than a paused
/// task. This is also the longest wait for a [consumer](super::consumer).
pub(super) const START_DELAY_NS: u64 = 4 * STALL_NS;
/// Tasks that wait for each other can exceed the budget by its own size in this time. No wait at
/// the safe limit is longer.
pub(super) const LONGEST_NS: u64 = 3600 * SETTLE_NS;

/// The tasks that are known to await other tasks, and the tasks that they await.
#[derive(Debug, Default)]
pub(crate) struct Awaits {
    pub(crate) awaiting: BTreeSet<Seniority>,
    pub(crate) awaited: BTreeSet<Seniority>,
    /// The tasks that wait for a buffer or a reservation, whose memory a paused task may hold.
    pub(crate) in_queue: BTreeSet<Seniority>,
    /// For work in place, the tasks within whose polls it runs. Their pause stops it too.
    pub(crate) callers: BTreeMap<Seniority, Vec<Seniority>>,
}

/// Why a waiter does not get the exemption now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    TasksAtWork,
    Consumer,
    SafeLimit,
}

/// How long a waiter waits for the tasks at work.
#[derive(Clone, Copy)]
struct Patience {
    /// The wait for a task that shows no sign of work.
    wait_ns: u64,
    /// How many quarters of the budget were granted by exemptions and are not yet freed. Each
    /// shortens the wait of a paused task, because the program then really needs more than its
    /// budget.
    lost_quarters: u32,
    /// Whether the waiter is a paused task, and needs only a [slight](Gate::is_slight) exemption.
    /// It then waits only briefly for [lively](WorkEvidence::is_lively) tasks, which may be the
    /// other stages of its pipeline.
    is_brief: bool,
}

/// Cuts a wait to a quarter for each earlier wait that was in vain. All these waits together then
/// take only a third longer than the first.
pub(crate) fn shortened(wait_ns: u64, expired_waits: u32) -> u64 {
    wait_ns.unbounded_shr(expired_waits.saturating_mul(2))
}

impl<T: GatedTask> Gate<T> {
    pub(super) fn first_awaited(
        &self,
        awaits: &Awaits,
        at: &HeapSituation<'_>,
    ) -> Option<Candidate> {
        let key = awaits.awaited.iter().find(|key| self.waiters.contains_key(key))?;
        let mut it = self.candidate(*key, at);
        // A trial that awaits a task tries nothing meanwhile, and may be the parent of this one.
        let class = self.waiters[key].line.0;
        let awaiting = awaits.awaiting.iter().filter_map(|key| self.holders.get(key));
        let trials = awaiting.filter(|it| it.hold.trial_ns.is_some() && it.task.class() == class);
        it.class.trials -= trials.count() as u64;
        self.is_eligible(&it, at).then_some(it)
    }

    /// A paused task within whose polls a trial runs. It must not wait for the end of that trial.
    pub(super) fn caller_of_trial(
        &self,
        awaits: &Awaits,
        at: &HeapSituation<'_>,
    ) -> Option<Candidate> {
        let trials = awaits.callers.iter().filter(|(key, _)| self.is_trial(**key));
        let key = trials.flat_map(|(_, callers)| callers).find(|key| self.paused.contains(key))?;
        Some(self.candidate(*key, at))
    }

    /// The waiter that gets the exemption now. Paused tasks come before tasks that have not
    /// started, because they hold memory.
    pub(super) fn next_exempt_task(
        &self,
        heads: &[Candidate],
        awaits: &Awaits,
        at: &HeapSituation<'_>,
    ) -> Option<Candidate> {
        let may_exceed = |it: &Candidate| self.obstacle(it, awaits, at).is_none();
        if let Some(awaited) = self.first_awaited(awaits, at).filter(may_exceed) {
            return Some(awaited);
        }
        for it in self.eligible_paused(at) {
            match self.obstacle(&it, awaits, at) {
                None => return Some(it),
                Some(Obstacle::TasksAtWork) if !it.claim.may_refuse => break,
                Some(_) => {}
            }
        }
        heads.iter().copied().find(may_exceed)
    }

    /// The paused tasks that the limits of their class let proceed: the exempt task, the leaders,
    /// the [furthest](Self::furthest_paused), and then all by seniority. If one is held back, so
    /// are those behind it in its line.
    pub(super) fn eligible_paused(
        &self,
        at: &HeapSituation<'_>,
    ) -> impl Iterator<Item = Candidate> {
        let leaders = self.classes.values().filter_map(|class| Some(class.lead?.key));
        let first = self.exempt_task.into_iter().chain(leaders).chain(self.furthest_paused());
        let first = first.filter(|key| self.paused.contains(key));
        let eligible =
            move |key| Some(self.candidate(key, at)).filter(|it| self.is_eligible(it, at));
        let mut held_lines = BTreeSet::new();
        first.filter_map(eligible).chain(self.paused.iter().filter_map(move |key| {
            let line = self.waiters[key].line;
            let candidate = if held_lines.contains(&line) { None } else { eligible(*key) };
            if candidate.is_none() {
                held_lines.insert(line);
            }
            candidate
        }))
    }

    /// The paused task that holds most in the line of the most senior one. The tasks of a line have
    /// the same forecast, so this task needs the smallest exemption, and frees the most when it
    /// ends.
    fn furthest_paused(&self) -> Option<Seniority> {
        let line = &self.lines[&self.waiters[self.paused.first()?].line];
        line.paused_by_hold.first().map(|&(priority, _, arrival)| (priority, arrival))
    }

    pub(super) fn obstacle(
        &self,
        it: &Candidate,
        awaits: &Awaits,
        at: &HeapSituation<'_>,
    ) -> Option<Obstacle> {
        if it.claim.is_ahead && at.now_ns < self.still_since_ns(it.key) + LONGEST_NS / 4 {
            Some(Obstacle::Consumer)
        } else if self.waits_for_work(it, awaits, at) {
            Some(Obstacle::TasksAtWork)
        } else if self.waits_for_consumer(it, at) && !self.may_be_collected(it, at) {
            Some(Obstacle::Consumer)
        } else if !self.fits_safe_limit(it, at) && !self.may_try(it, awaits, at) {
            Some(Obstacle::SafeLimit)
        } else {
            None
        }
    }

    /// Whether the exempt task, or tasks that together hold more than a little, are still expected
    /// to free memory.
    fn waits_for_work(&self, it: &Candidate, awaits: &Awaits, at: &HeapSituation<'_>) -> bool {
        if self.exempt_task == Some(it.key) && !it.claim.may_refuse {
            return false;
        }
        let waits_for_all = !self.is_usually_small_request(it, at);
        let patience = self.patience(it, at);
        let mut held_bytes = 0;
        self.could_help(it, awaits)
            .filter(|(key, holder)| at.now_ns < self.due_ns(it, patience, *key, holder))
            .any(|(key, holder)| {
                held_bytes += it.wanted_bytes(holder.hold);
                self.exempt_task == Some(key) || (waits_for_all && held_bytes > at.little_bytes())
            })
    }

    /// Whether a request probably needs little more, and fits into the headroom. It may have
    /// finished growing, or wait only because outliers have raised its forecast.
    pub(super) fn is_usually_small_request(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let has_grown_up = it.lacking_bytes == 0 && self.paused.contains(&it.key);
        let has_waited = at.now_ns >= self.waiters[&it.key].since_ns + SETTLE_NS;
        it.claim.is_request
            && !it.lacks_native_room
            && (self.paused.contains(&it.key) || !self.leaves_memory(it, at))
            && (has_grown_up || (it.claim.need.is_known && (has_waited || it.lacking_bytes == 0)))
            && it.usual_bytes() <= at.small_bytes()
            && self.used_bytes(it, at) <= at.headroom_bytes(true)
            && self.fits_group(it.lacking_bytes, Margin::Narrow, at)
    }

    /// The holders at work, without those that are known to wait for the candidate.
    pub(super) fn could_help(
        &self,
        it: &Candidate,
        awaits: &Awaits,
    ) -> impl Iterator<Item = (Seniority, &Holder<T>)> {
        let is_awaited = awaits.awaited.contains(&it.key);
        let may_block_queue = is_awaited || !self.paused.is_empty();
        self.at_work().filter(move |(key, _)| {
            let awaits_task = is_awaited && awaits.awaiting.contains(key);
            let awaits_buffer = may_block_queue && awaits.in_queue.contains(key);
            let mut callers = awaits.callers.get(key).into_iter().flatten();
            !awaits_task && !awaits_buffer && !callers.any(|caller| self.paused.contains(caller))
        })
    }

    /// The memory that these holders would free for the candidate.
    pub(super) fn working_bytes(&self, it: &Candidate, awaits: &Awaits) -> u64 {
        self.could_help(it, awaits).map(|(_, holder)| it.wanted_bytes(holder.hold)).sum()
    }

    fn patience(&self, it: &Candidate, at: &HeapSituation<'_>) -> Patience {
        if !self.paused.contains(&it.key) {
            return Patience {
                wait_ns: self.wait_to_start_ns(it, at),
                lost_quarters: 0,
                is_brief: false,
            };
        }
        let idle = self
            .at_work()
            .filter(|(key, it)| it.expired_waits > 0 && self.exempt_task != Some(*key));
        let idle_bytes = self.left_bytes(at) + idle.map(|(_, it)| it.hold.bytes()).sum::<u64>();
        let exempt_task = self.exempt_task.and_then(|key| self.holders.get(&key));
        let beside_bytes =
            self.used_bytes(it, at).saturating_sub(exempt_task.map_or(0, |it| it.hold.bytes()));
        let lost_bytes = beside_bytes.saturating_sub(at.load.limit_bytes).min(idle_bytes);
        // The pause of a task that holds more than it lacks ties up more memory than it saves.
        let held_bytes =
            if it.claim.has_loose_forecast { self.waiters[&it.key].held_bytes } else { 0 };
        Patience {
            wait_ns: if it.lacking_bytes <= held_bytes { SETTLE_NS } else { STALL_NS },
            lost_quarters: (lost_bytes / (at.load.limit_bytes / 4).max(1))
                .try_into()
                .unwrap_or(u32::MAX),
            is_brief: self.paused.contains(&it.key)
                && !it.claim.is_request
                && self.is_slight(it, at),
        }
    }

    /// The wait is short for a [slight](Self::is_slight) exemption. Beyond that, each running task
    /// that stays beyond the budget makes it four times as long.
    fn wait_to_start_ns(&self, it: &Candidate, at: &HeapSituation<'_>) -> u64 {
        let is_untried = it.lacking_bytes + it.lacking_native_bytes == 0 && it.claim.is_trial;
        if !is_untried && self.is_slight(it, at) {
            return SETTLE_NS;
        }
        let mut held_bytes = 0;
        let mut wait_ns = if it.claim.has_loose_forecast { STALL_NS } else { START_DELAY_NS };
        for (_, holder) in self.at_work() {
            held_bytes += holder.hold.bytes();
            if held_bytes > at.load.limit_bytes && holder.was_exempt {
                let budgets = holder.hold.bytes() as f64 / at.load.limit_bytes as f64;
                wait_ns = ((budgets * LONGEST_NS as f64) as u64)
                    .clamp(wait_ns, wait_ns.saturating_mul(4));
            }
        }
        wait_ns
    }

    /// When a waiter stops waiting for a holder. A request that can be refused never does.
    fn due_ns(
        &self,
        it: &Candidate,
        patience: Patience,
        key: Seniority,
        holder: &Holder<T>,
    ) -> u64 {
        if it.claim.may_refuse {
            return u64::MAX;
        }
        let is_brief = patience.is_brief && holder.task.activity().is_lively;
        let wait_ns = shortened(
            if is_brief { BRIEF_NS } else { patience.wait_ns },
            holder.expired_waits.saturating_add(patience.lost_quarters),
        );
        let due_ns = self.still_since_ns(it.key).max(holder.borrowed_ns).saturating_add(wait_ns);
        // The work of later arrivals does not count, because they may never stop coming.
        if key.1 > self.waiters[&it.key].last_arrival && self.exempt_task != Some(key) {
            return due_ns;
        }
        // A task may also grow for ever, so that evidence has an end.
        let growth_ends_ns = due_ns.saturating_add(shortened(LONGEST_NS / 4, holder.expired_waits));
        let latest_ns = growth_ends_ns.max(holder.task.activity().ends_ns);
        let busy_until_ns = self.busy_until_ns(holder, patience.lost_quarters).min(latest_ns);
        due_ns.max(busy_until_ns + wait_ns.min(STALL_NS))
    }

    /// When a holder is expected to grow again or to end, whichever is later.
    fn busy_until_ns(&self, holder: &Holder<T>, lost_quarters: u32) -> u64 {
        let WorkEvidence { moved_ns, gap_ns, ends_ns, .. } = holder.task.activity();
        if holder.has_stood_still || self.classes[&holder.task.class()].has_stood_still {
            return moved_ns;
        }
        moved_ns + shortened(gap_ns.max(ends_ns.saturating_sub(moved_ns)), lost_quarters)
    }

    /// Notes that a holder has not moved when it was expected to. Its [`WorkEvidence`] predicts
    /// nothing from now on.
    fn note_false_activity(&mut self, key: Seniority) {
        if let Some(holder) = self.holders.get_mut(&key) {
            holder.has_stood_still = true;
            self.classes.entry(holder.task.class()).or_default().has_stood_still = true;
        }
    }

    /// Makes a waiter the exempt task, and notes for whom it has waited in vain.
    pub(super) fn exempt(&mut self, it: &Candidate, awaits: &Awaits, at: &HeapSituation<'_>) {
        if self.waits_for_consumer(it, at) {
            self.consumer.note_overdraft(at);
        } else if self.may_have_consumer(it, at) {
            self.consumer.give_up(self.foreign_bytes, at);
        }
        if self.exempt_task == Some(it.key) {
            return;
        }
        let patience = self.patience(it, at);
        let has_stopped =
            |it: WorkEvidence| patience.lost_quarters == 0 || at.now_ns > it.moved_ns + it.gap_ns;
        let overdue = self.could_help(it, awaits).filter(|(key, holder)| {
            at.now_ns >= self.due_ns(it, patience, *key, holder)
                && has_stopped(holder.task.activity())
        });
        for key in Vec::from_iter(overdue.map(|(key, _)| key)) {
            self.note_false_activity(key);
            self.holders
                .entry(key)
                .and_modify(|it| it.expired_waits = it.expired_waits.saturating_add(1));
        }
        self.exempt_task = Some(it.key);
        let holder = self.join(it.key, &self.waiters[&it.key].task.clone());
        (holder.was_exempt, holder.borrowed_ns) = (true, at.now_ns);
    }
}
