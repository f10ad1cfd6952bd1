//! Limits for tasks with the same kind or key.
//!
//! A limiter bounds how many tasks run at a time, and can also bound how many start per second. A
//! task that is blocked by a limiter waits at that limiter, in the same order as in the ready
//! queue, and delays no other task. Queued tasks count as if they had started, so that no more are
//! admitted than can start.
//!
//! A task with a kind and a key first waits for its key, together with the other tasks of that kind
//! and key. When the key has room, only one of these tasks moves on to wait for the kind. So even
//! if thousands of tasks have the same key, only one moves when something changes. And a full kind
//! does not block tasks of other kinds that have the same key.

use std::collections::HashMap;
use std::sync::Arc;

use tripod_model::Priority;

use super::priority_queue::{OverdueRule, PriorityQueue, bit, from, top};
use super::slots::{Executor, Slots};
use super::wheel::Timer;

/// A rate for the generic cell rate algorithm, a token bucket in one number (ITU-T I.371).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rate {
    /// The time between two starts at a constant rate.
    pub(crate) interval_ns: u64,
    /// How many tasks may start at once after a pause.
    pub(crate) burst: u32,
}

#[derive(Clone, Copy, Debug)]
struct RateLimiter {
    rate: Rate,
    /// When the next start is due at a constant rate.
    due_ns: u64,
}

impl RateLimiter {
    /// Returns when one more start is allowed after `ahead` other starts. A time that is not after
    /// `now` means at once.
    fn allowed_ns(&self, now: u64, ahead: u32) -> u64 {
        let Rate { interval_ns, burst } = self.rate;
        let due_ns = match ahead {
            0 => self.due_ns,
            ahead => self.due_ns.max(now).saturating_add(interval_ns.saturating_mul(ahead.into())),
        };
        due_ns.saturating_sub(interval_ns.saturating_mul(u64::from(burst.max(1) - 1)))
    }

    /// Converts `due_ns` to a new `rate`, so that the next start is as many intervals away as it is
    /// at the current rate.
    fn at_rate(&self, now: u64, rate: Rate) -> u64 {
        let ahead_ns = u128::from(self.due_ns.saturating_sub(now));
        let ahead_ns =
            (ahead_ns * u128::from(rate.interval_ns)).div_ceil(self.rate.interval_ns.max(1).into());
        now.saturating_add(u64::try_from(ahead_ns).unwrap_or(u64::MAX))
    }

    fn spend(&mut self, now: u64) {
        self.due_ns = self.due_ns.max(now).saturating_add(self.rate.interval_ns);
    }

    /// Takes back a start that did not happen.
    fn refund(&mut self) {
        self.due_ns = self.due_ns.saturating_sub(self.rate.interval_ns);
    }
}

/// Why a limiter admits no task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LimitReached {
    /// The limit is reached by tasks that run or are about to.
    Full,
    /// The next task may start at this time.
    Until(u64),
}

/// The limits of a limiter, and how much of them is used.
#[derive(Debug)]
pub(super) struct Limit {
    tasks_max: u32,
    running: u32,
    /// Queued tasks by executor and priority.
    queued: [[u32; Priority::COUNT]; Executor::COUNT],
    rate_limiter: Option<RateLimiter>,
}

impl Limit {
    fn new(tasks_max: u32) -> Self {
        Self {
            tasks_max,
            running: 0,
            queued: [[0; Priority::COUNT]; Executor::COUNT],
            rate_limiter: None,
        }
    }

    /// Whether a task may start that goes before all queued ones.
    pub(super) fn check(&self, now: u64) -> Result<(), LimitReached> {
        self.check_behind(now, 0)
    }

    /// Whether one more task may be queued, behind the queued tasks that will start before it.
    ///
    /// Tasks of other executors do not count. Their executor may be full, and the first task that
    /// can start may do so.
    pub(super) fn check_queued(&self, now: u64, candidate: Candidate) -> Result<(), LimitReached> {
        let queued = &self.queued[candidate.executor as usize];
        self.check_behind(now, queued[candidate.priority.index()..].iter().sum())
    }

    fn check_behind(&self, now: u64, ahead: u32) -> Result<(), LimitReached> {
        if self.running.saturating_add(ahead) >= self.tasks_max {
            return Err(LimitReached::Full);
        }
        let Some(rate_limiter) = &self.rate_limiter else { return Ok(()) };
        match rate_limiter.allowed_ns(now, 0) {
            at if at > now => Err(LimitReached::Until(at)),
            _ if rate_limiter.allowed_ns(now, ahead) > now => Err(LimitReached::Full),
            _ => Ok(()),
        }
    }

    pub(super) fn running(&self) -> u32 {
        self.running
    }

    /// Returns how many tasks may run.
    pub(super) fn tasks_max(&self) -> u32 {
        self.tasks_max
    }

    /// Whether no more tasks may run.
    pub(super) fn is_full(&self) -> bool {
        self.running >= self.tasks_max
    }

    /// Whether there is a rate, and room for another running task. A task that waits here then
    /// waits for the rate.
    pub(super) fn is_rate_limited(&self) -> bool {
        !self.is_full() && self.rate_limiter.is_some()
    }

    pub(super) fn add_queued(&mut self, candidate: Candidate) {
        self.queued[candidate.executor as usize][candidate.priority.index()] += 1;
    }

    pub(super) fn remove_queued(&mut self, candidate: Candidate) {
        self.queued[candidate.executor as usize][candidate.priority.index()] -= 1;
    }

    pub(super) fn enter(&mut self, now: u64) {
        self.running += 1;
        if let Some(rate_limiter) = &mut self.rate_limiter {
            rate_limiter.spend(now);
        }
    }

    pub(super) fn leave(&mut self) {
        self.running -= 1;
    }

    /// Counts a running task again, after it had [left](Self::leave) to lend its permit to another
    /// task.
    pub(super) fn resume(&mut self) {
        self.running += 1;
    }

    /// Frees the permit of a task that did not start after all. Unlike [`leave`](Self::leave), it
    /// also refunds the start to the rate limit.
    pub(super) fn turn_back(&mut self) {
        self.running -= 1;
        if let Some(rate_limiter) = &mut self.rate_limiter {
            rate_limiter.refund();
        }
    }
}

/// A task that is queued or could be: its executor, and the priority with which it counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) executor: Executor,
    pub(super) priority: Priority,
}

/// The limiters of a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LimiterIds {
    pub(super) kind: Option<u32>,
    pub(super) key: Option<u32>,
}

/// The limiter at which a task waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockedBy {
    Kind,
    Key,
}

/// Tasks that wait at one limiter and can start under the same conditions.
#[derive(Debug)]
struct WaiterGroup {
    /// At the limiter of a key, the kind of these tasks.
    kind: Option<u32>,
    executor: Executor,
    held: PriorityQueue,
    /// A bit for each priority at which one task of this group has moved on to wait for the kind.
    /// The other tasks of that priority wait behind it.
    sent: u8,
}

impl WaiterGroup {
    /// Returns the priorities at which a task may be admitted.
    fn open(&self, limit: &Limit, now: u64) -> u8 {
        let open = self.held.occupied() & !self.sent;
        let has_room = |priority| {
            limit.check_queued(now, Candidate { executor: self.executor, priority }).is_ok()
        };
        match top(open) {
            // An overdue task of any priority goes before the queued tasks. So all priorities are
            // open only if there is room beyond all queued tasks.
            Some(_) if has_room(Priority::Low) => open,
            Some(priority) if has_room(priority) => bit(priority),
            _ => 0,
        }
    }
}

#[derive(Debug)]
struct Limiter {
    limit: Limit,
    groups: Vec<WaiterGroup>,
    overdue_rule: OverdueRule,
    /// The timer that fires when the rate allows the next start, or when a key without tasks can be
    /// forgotten.
    timer: Timer,
    /// How many tasks have this limiter's key and have not ended.
    users: u32,
    key: Option<Arc<str>>,
}

impl Limiter {
    fn new(key: Option<Arc<str>>) -> Self {
        let limit = Limit::new(u32::MAX);
        let groups = Vec::new();
        let overdue_rule = OverdueRule::default();
        Self { limit, groups, overdue_rule, timer: Timer::NONE, users: 0, key }
    }

    fn group(&self, kind: Option<u32>, executor: Executor) -> Option<&WaiterGroup> {
        self.groups.iter().find(|group| (group.kind, group.executor) == (kind, executor))
    }

    fn group_mut(&mut self, kind: Option<u32>, executor: Executor) -> &mut WaiterGroup {
        let is_it = |group: &WaiterGroup| (group.kind, group.executor) == (kind, executor);
        let number = self.groups.iter().position(is_it).unwrap_or_else(|| {
            self.groups.push(WaiterGroup {
                kind,
                executor,
                held: PriorityQueue::default(),
                sent: 0,
            });
            self.groups.len() - 1
        });
        &mut self.groups[number]
    }

    /// Whether one more task has to wait, because there is no room or because others wait before
    /// it.
    fn must_wait(&self, now: u64, kind: Option<u32>, candidate: Candidate) -> bool {
        let Candidate { executor, priority } = candidate;
        let is_behind = self.group(kind, executor).is_some_and(|group| {
            group.held.occupied() & from(priority) != 0 || group.sent & bit(priority) != 0
        });
        is_behind || self.limit.check_queued(now, candidate).is_err()
    }

    /// Returns the task that is due first: the time, its priority, and the number of its group.
    fn first_due<P>(
        &self,
        slots: &Slots<P>,
        now: u64,
        allowed: u8,
    ) -> Option<(u64, Priority, usize)> {
        let dues = self.groups.iter().enumerate().filter_map(|(number, group)| {
            let allowed = allowed & group.open(&self.limit, now);
            let (due_ns, priority) = group.held.first_due(slots, allowed)?;
            Some((due_ns, priority, number))
        });
        dues.min()
    }

    /// Takes out the next task, if there is room for one, and returns whether it is overdue.
    fn take<P>(&mut self, slots: &mut Slots<P>, now: u64) -> Option<(u32, bool)> {
        let open = self.groups.iter().filter_map(|group| top(group.open(&self.limit, now)));
        let priority = open.max()?;
        let overdue = if self.overdue_rule.is_open(priority) {
            self.first_due(slots, now, u8::MAX).filter(|due| due.0 <= now)
        } else {
            None
        };
        if let Some((_, priority, group)) = overdue {
            self.overdue_rule = OverdueRule::default();
            return self.groups[group].held.pop_due(slots, priority).map(|slot| (slot, true));
        }
        self.overdue_rule.note(priority);
        let (_, _, group) = self.first_due(slots, now, bit(priority))?;
        self.groups[group].held.pop(slots, now, priority).map(|slot| (slot, false))
    }
}

/// All limiters. The limiter of a key exists as long as the key has tasks, or its rate would delay
/// the next task.
#[derive(Debug, Default)]
pub(super) struct Limiters {
    /// The limiters by number; `None` where a number is free.
    limiters: Vec<Option<Box<Limiter>>>,
    free: Vec<u32>,
    keys: HashMap<Arc<str>, u32>,
    held: u32,
}

impl Limiters {
    /// Returns how many tasks wait at a limiter.
    pub(super) fn held(&self) -> u32 {
        self.held
    }

    #[inline]
    fn get(&self, number: u32) -> &Limiter {
        self.limiters[number as usize].as_deref().expect("a limiter with a valid number exists")
    }

    #[inline]
    fn get_mut(&mut self, number: u32) -> &mut Limiter {
        self.limiters[number as usize].as_deref_mut().expect("a limiter with a valid number exists")
    }

    /// Calls `change` for the limits of a task's kind and of its key.
    #[inline]
    pub(super) fn for_each(&mut self, limiter_ids: LimiterIds, mut change: impl FnMut(&mut Limit)) {
        for number in [limiter_ids.kind, limiter_ids.key].into_iter().flatten() {
            change(&mut self.get_mut(number).limit);
        }
    }

    pub(super) fn limit(&self, limiter: u32) -> &Limit {
        &self.get(limiter).limit
    }

    /// Returns the limiter at which a task has to wait before it is queued.
    pub(super) fn find_block(
        &self,
        now: u64,
        limiter_ids: LimiterIds,
        candidate: Candidate,
    ) -> Option<BlockedBy> {
        let must_wait = |limiter: u32, kind| self.get(limiter).must_wait(now, kind, candidate);
        if limiter_ids.key.is_some_and(|key| must_wait(key, limiter_ids.kind)) {
            return Some(BlockedBy::Key);
        }
        limiter_ids.kind.is_some_and(|kind| must_wait(kind, None)).then_some(BlockedBy::Kind)
    }

    /// Adds a task to the tasks that wait at a limiter.
    pub(super) fn hold<P>(&mut self, slots: &mut Slots<P>, slot: u32, blocked_by: BlockedBy) {
        self.held += 1;
        self.group_of(slots, slot, blocked_by).held.push(slots, slot);
        if let Some(sent) = self.sent_from(slots, slot, blocked_by) {
            *sent |= bit(slots[slot].priority);
        }
    }

    /// Takes out a waiting task.
    pub(super) fn unhold<P>(&mut self, slots: &mut Slots<P>, slot: u32, blocked_by: BlockedBy) {
        self.group_of(slots, slot, blocked_by).held.remove(slots, slot);
        self.note_taken(slots, slot, blocked_by);
    }

    fn group_of<P>(
        &mut self,
        slots: &Slots<P>,
        slot: u32,
        blocked_by: BlockedBy,
    ) -> &mut WaiterGroup {
        let limiter_ids = slots[slot].limiter_ids();
        let executor = slots[slot].executor;
        let (limiter, kind) = match blocked_by {
            BlockedBy::Kind => (limiter_ids.kind, None),
            BlockedBy::Key => (limiter_ids.key, limiter_ids.kind),
        };
        let limiter = limiter.expect("a task waits for a kind or a key that it has");
        self.get_mut(limiter).group_mut(kind, executor)
    }

    /// For a task that has a key and waits for its kind, returns the `sent` bits of its group at
    /// the key's limiter. A set bit holds back the group's other tasks of that priority.
    fn sent_from<P>(
        &mut self,
        slots: &Slots<P>,
        slot: u32,
        blocked_by: BlockedBy,
    ) -> Option<&mut u8> {
        let limiter_ids = slots[slot].limiter_ids();
        let executor = slots[slot].executor;
        let key = limiter_ids.key.filter(|_| blocked_by == BlockedBy::Kind)?;
        Some(&mut self.get_mut(key).group_mut(limiter_ids.kind, executor).sent)
    }

    fn note_taken<P>(&mut self, slots: &Slots<P>, slot: u32, blocked_by: BlockedBy) {
        self.held -= 1;
        if let Some(sent) = self.sent_from(slots, slot, blocked_by) {
            *sent &= !bit(slots[slot].priority);
        }
    }

    /// Takes out the next task that waits at a limiter, if there is room, and returns whether it is
    /// overdue.
    pub(super) fn take<P>(
        &mut self,
        slots: &mut Slots<P>,
        now: u64,
        limiter: u32,
        blocked_by: BlockedBy,
    ) -> Option<(u32, bool)> {
        let taken = self.get_mut(limiter).take(slots, now)?;
        self.note_taken(slots, taken.0, blocked_by);
        Some(taken)
    }

    /// Returns when the rate of a limiter allows the next start, if tasks wait for the rate.
    pub(super) fn reopens_ns(&self, now: u64, limiter: u32) -> Option<u64> {
        let limiter = self.get(limiter);
        match limiter.limit.check(now) {
            Err(LimitReached::Until(at))
                if limiter.groups.iter().any(|c| c.held.occupied() != 0) =>
            {
                Some(at)
            }
            _ => None,
        }
    }

    pub(super) fn timer(&mut self, limiter: u32) -> &mut Timer {
        &mut self.get_mut(limiter).timer
    }

    fn add(&mut self, limiter: Limiter) -> u32 {
        let number = self.free.pop().unwrap_or_else(|| {
            self.limiters.push(None);
            self.limiters.len() as u32 - 1
        });
        self.limiters[number as usize] = Some(Box::new(limiter));
        number
    }

    /// Adds a limiter for a kind.
    pub(super) fn add_kind(&mut self) -> u32 {
        self.add(Limiter::new(None))
    }

    pub(super) fn remove_kind(&mut self, limiter: u32) {
        self.limiters[limiter as usize] = None;
        self.free.push(limiter);
    }

    pub(super) fn set_tasks_max(&mut self, limiter: u32, tasks_max: u32) {
        self.get_mut(limiter).limit.tasks_max = tasks_max;
    }

    pub(super) fn set_rate(&mut self, limiter: u32, rate: Option<Rate>) {
        self.get_mut(limiter).limit.rate_limiter = rate.map(|rate| RateLimiter { rate, due_ns: 0 });
    }

    /// Adds a task to the limiter of a key, and returns the limiter's number and whether its rate
    /// has changed. The latest limit and the latest rate apply to all tasks with the key.
    pub(super) fn join_key(
        &mut self,
        now: u64,
        key: &Arc<str>,
        tasks_max: u32,
        rate: Option<Rate>,
    ) -> (u32, bool) {
        let number = self.keys.get(key).copied().unwrap_or_else(|| {
            let number = self.add(Limiter::new(Some(Arc::clone(key))));
            self.keys.insert(Arc::clone(key), number);
            number
        });
        let limiter = self.get_mut(number);
        limiter.limit.tasks_max = tasks_max;
        let earlier = limiter.limit.rate_limiter;
        let has_changed = rate.is_some() && rate != earlier.map(|earlier| earlier.rate);
        if let Some(rate) = rate.filter(|_| has_changed) {
            let due_ns = earlier.map_or(0, |earlier| earlier.at_rate(now, rate));
            limiter.limit.rate_limiter = Some(RateLimiter { rate, due_ns });
        }
        limiter.users += 1;
        (number, has_changed)
    }

    /// Removes a task from the limiter of a key. If it was the last task, returns until when the
    /// limiter has to be kept. Removing the limiter sooner would let later tasks with the key start
    /// too early.
    pub(super) fn leave_key(&mut self, number: u32) -> Option<u64> {
        let limiter = self.get_mut(number);
        limiter.users -= 1;
        let due_ns = limiter.limit.rate_limiter.map_or(0, |rate_limiter| rate_limiter.due_ns);
        (limiter.users == 0).then_some(due_ns)
    }

    /// Removes the limiter of a key without tasks.
    pub(super) fn remove_key(&mut self, number: u32) {
        if let Some(key) = self.get_mut(number).key.take() {
            self.keys.remove(&key);
        }
        self.limiters[number as usize] = None;
        self.free.push(number);
    }

    /// Whether a limiter belongs to a key, and not to a kind.
    pub(super) fn is_of_key(&self, number: u32) -> bool {
        self.get(number).key.is_some()
    }

    /// How many tasks have the key of a limiter.
    pub(super) fn users(&self, number: u32) -> u32 {
        self.get(number).users
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Limiters {
        /// Panics if any key is left, or if any task still runs, is queued or waits at a limiter.
        pub(in crate::queue) fn assert_idle(&self) {
            assert_eq!((self.held, self.keys.len()), (0, 0));
            for limiter in self.limiters.iter().flatten() {
                assert_eq!((limiter.limit.running, limiter.limit.queued), (0, Default::default()));
                let is_idle = |group: &WaiterGroup| group.held.occupied() | group.sent == 0;
                assert!(limiter.groups.iter().all(is_idle));
            }
        }
    }

    #[test]
    fn a_pace_allows_a_burst_and_then_one_start_an_interval() {
        let mut limit = Limit::new(u32::MAX);
        limit.rate_limiter =
            Some(RateLimiter { rate: Rate { interval_ns: 100, burst: 3 }, due_ns: 0 });
        let mut starts = Vec::new();
        for now in 1000..1500 {
            while limit.check(now).is_ok() {
                limit.enter(now);
                starts.push(now);
            }
        }
        assert_eq!(starts, [1000, 1000, 1000, 1100, 1200, 1300, 1400]);
        assert_eq!(limit.check(1450), Err(LimitReached::Until(1500)));
    }

    #[test]
    fn changing_between_two_rates_gives_no_more_starts() {
        let mut limiters = Limiters::default();
        let key = Arc::from("user-7");
        let rate = |burst| Some(Rate { interval_ns: 100, burst });
        let mut starts = 0;
        for _ in 0..5 {
            for burst in [10, 1] {
                let (limiter, _) = limiters.join_key(1000, &key, 99, rate(burst));
                let limit = &mut limiters.get_mut(limiter).limit;
                while limit.check(1000).is_ok() {
                    limit.enter(1000);
                    starts += 1;
                }
            }
        }
        assert_eq!(starts, 10);
    }

    #[test]
    fn no_more_join_a_line_than_can_start() {
        let mut limit = Limit::new(u32::MAX);
        limit.rate_limiter =
            Some(RateLimiter { rate: Rate { interval_ns: 100, burst: 3 }, due_ns: 0 });
        let joins = |limit: &mut Limit, now, priority| {
            let candidate = Candidate { executor: Executor::Driver, priority };
            let joins = (0..10).take_while(|_| {
                let may_join = limit.check_queued(now, candidate).is_ok();
                if may_join {
                    limit.add_queued(candidate);
                }
                may_join
            });
            joins.count()
        };
        assert_eq!(joins(&mut limit, 1000, Priority::Low), 3);
        assert_eq!(joins(&mut limit, 1000, Priority::High), 3, "they start before the low ones");
        limit.tasks_max = 5;
        assert_eq!(joins(&mut limit, 2000, Priority::Emergency), 3);
        limit.rate_limiter = None;
        assert_eq!(joins(&mut limit, 2000, Priority::Emergency), 2);
    }

    #[test]
    fn a_key_is_forgotten_with_its_last_task() {
        let mut limiters = Limiters::default();
        let key: Arc<str> = "user-7".into();
        let [first, second] = [(); 2].map(|()| limiters.join_key(0, &key, 1, None).0);
        assert_eq!(first, second);
        assert_eq!(limiters.leave_key(first), None);
        assert_eq!(limiters.leave_key(first), Some(0));
        limiters.remove_key(first);
        assert_eq!(limiters.keys.len(), 0);
        assert_eq!(
            limiters.join_key(0, &"user-8".into(), 1, None).0,
            first,
            "the number is reused"
        );
    }
}
