//! The order of the tasks of one priority.
//!
//! A task is *due* when it has waited as long as its priority allows, or at its deadline if that is
//! earlier. Within a tenant's queue the task that is due first goes next. Without deadlines this is
//! the order of arrival. With deadlines it is earliest deadline first, in which tasks without a
//! deadline do not starve. Tenants take turns by deficit round robin (Shreedhar & Varghese 1995),
//! so a burst from one tenant does not delay the others. Rounds in which no tenant has saved enough
//! turns are skipped: each queue knows the round in which it will have enough.
//!
//! Inserting, taking and removing a task cost O(1) without deadline and tenant, and O(log n) in the
//! number of deadlines and tenants.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::NEVER;
use super::arrivals::Arrivals;
use super::by_length::ByLength;
use super::slots::{NONE, SlotList, Slots};
use super::sorted::Sorted;

/// When the last tenant leaves, the empty queues are kept for reuse if there are at most this many.
/// Otherwise all are freed.
const TENANTS_KEPT: usize = 64;

/// How many tasks ahead the processor prefetches.
const AHEAD: usize = 8;

/// Where a task is in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueuePosition {
    /// In order of arrival.
    Arrival,
    /// In order of expected length, and of arrival where that is similar.
    ByLength,
    /// In order of the time at which it is due.
    Sorted,
    /// Before all queues, because the task already holds memory.
    First,
}

/// The tasks of one tenant, or all tasks without a tenant.
#[derive(Debug, Default)]
struct TenantQueue {
    arrivals: Arrivals,
    /// Tasks that are ordered by length, if there have been any.
    by_length: Option<Box<ByLength>>,
    sorted: Sorted<DueKey>,
    /// The round up to which the queue has spent its turns.
    paid: u64,
    /// The queue's next turn, as it is listed in the turns of all tenants.
    listed: Option<Turn>,
}

/// The sort key of a task that is ordered by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DueKey {
    due_ns: u64,
    queued_ns: u64,
    arrival: u32,
    slot: u32,
}

impl DueKey {
    fn of<P>(slots: &Slots<P>, slot: u32) -> Self {
        let entry = &slots[slot];
        let arrival = entry.cold.as_deref().map_or(0, |cold| cold.arrival);
        Self { due_ns: slots.due_ns(slot), queued_ns: entry.queued_at, arrival, slot }
    }
}

/// The next turn of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    /// The round in which the queue has saved enough turns.
    round: u64,
    due_ns: u64,
    slot: u32,
    /// The round up to which the queue had spent its turns when this turn was computed.
    paid: u64,
}

impl TenantQueue {
    fn is_empty(&self) -> bool {
        self.arrivals.len() == 0
            && self.sorted.is_empty()
            && self.by_length.as_ref().is_none_or(|queue| queue.is_empty())
    }

    #[inline]
    fn push<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let entry = &mut slots[slot];
        let queued_at = entry.queued_at;
        let mut is_late = queued_at < self.arrivals.latest_ns();
        if let Some(cold) = entry.cold.as_deref_mut() {
            if let (Some(length), NEVER) = (cold.length, cold.deadline_ns) {
                cold.position = QueuePosition::ByLength;
                let queue = self.by_length.get_or_insert_default();
                entry.ticket = queue.push(slot, length, entry.queued());
                return;
            }
            is_late |= cold.deadline_ns != NEVER;
            is_late |= cold.was_held && queued_at == self.arrivals.latest_ns();
            cold.position = QueuePosition::Arrival;
        }
        if is_late {
            entry.cold.get_or_insert_default().position = QueuePosition::Sorted;
            return self.sorted.insert(DueKey::of(slots, slot));
        }
        slots[slot].ticket = self.arrivals.push(slot, queued_at);
    }

    #[inline]
    fn remove<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let entry = &slots[slot];
        let ticket = entry.ticket;
        match entry.cold.as_deref().map(|cold| (cold.position, cold.length)) {
            Some((QueuePosition::Sorted, _)) => return self.sorted.remove(DueKey::of(slots, slot)),
            Some((QueuePosition::ByLength, Some(length))) => {
                let queue = self.by_length.as_mut();
                return queue.map_or((), |queue| queue.remove(slots, length, ticket));
            }
            _ => {}
        }
        self.arrivals.leave(ticket, |slot, ticket| slots[slot].ticket = ticket);
    }

    /// Returns the next task and when it is due. Of several that are due at the same time, the
    /// oldest goes first.
    ///
    /// Where tasks are ordered by length, the next task is the shortest, unless a task was queued
    /// before `late_ns`.
    #[inline]
    fn front<P>(&self, slots: &Slots<P>, late_ns: u64) -> Option<(u64, u32)> {
        let by_length = self.by_length.as_ref().and_then(|queue| queue.first(late_ns));
        let arrival = by_length.or_else(|| self.arrivals.first());
        let arrival = arrival.map(|slot| (slots.due_ns(slot), slot));
        let sorted = self.sorted.first();
        match (sorted, arrival) {
            (Some(sorted), Some((due_ns, slot)))
                if (due_ns, slots[slot].queued_at) <= (sorted.due_ns, sorted.queued_ns) =>
            {
                arrival
            }
            _ => sorted.map(|sorted| (sorted.due_ns, sorted.slot)).or(arrival),
        }
    }

    /// Takes out the next task.
    #[inline]
    fn pop<P>(&mut self, slots: &mut Slots<P>, late_ns: u64) -> Option<u32> {
        if let Some(soon) = self.arrivals.soon(AHEAD) {
            slots.prefetch(soon);
        }
        if self.sorted.is_empty() && self.by_length.is_none() {
            return self.arrivals.pop();
        }
        let (_, slot) = self.front(slots, late_ns)?;
        self.remove(slots, slot);
        Some(slot)
    }

    /// Returns the next turn of the queue, if `round` is the current one.
    #[inline]
    fn turn<P>(&self, slots: &Slots<P>, round: u64) -> Option<Turn> {
        let (due_ns, slot) = self.front(slots, NEVER)?;
        // Turns from earlier rounds are not saved up.
        let round = (self.paid + cost(slots, slot)).max(round);
        Some(Turn { round, due_ns, slot, paid: self.paid })
    }

    /// Returns how many tasks of the queue go before the task in `slot`.
    fn before<P>(&self, slots: &Slots<P>, slot: u32) -> u64 {
        let entry = &slots[slot];
        let due_ns = slots.due_ns(slot);
        let length = entry.cold.as_deref().and_then(|cold| cold.length);
        if let (Some(queue), Some(length)) = (&self.by_length, length) {
            return queue.before(length, entry.ticket);
        }
        if entry.cold.as_deref().is_some_and(|cold| cold.position == QueuePosition::Sorted) {
            let arrived = self.arrived_before(slots, due_ns, entry.queued_at);
            return self.sorted.rank(DueKey::of(slots, slot)) + arrived;
        }
        let last = DueKey { due_ns, queued_ns: entry.queued_at, arrival: u32::MAX, slot: NONE };
        let sorted = self.sorted.rank(last);
        sorted + self.arrivals.before(entry.ticket)
    }

    /// Returns how many of the tasks in `arrivals` go before a task with these times.
    fn arrived_before<P>(&self, slots: &Slots<P>, due_ns: u64, queued_ns: u64) -> u64 {
        let Some(first) = self.arrivals.first() else { return 0 };
        let max_wait_ns = slots.max_wait_ns(slots[first].priority);
        let end_ns = match due_ns.checked_sub(max_wait_ns) {
            _ if due_ns == NEVER => queued_ns,
            None => return 0,
            // A task that was queued at that time is due at the same time, and the older one goes
            // first.
            Some(at) if at < queued_ns => at + 1,
            Some(at) => at,
        };
        self.arrivals.count_while(|slot| slots[slot].queued_at < end_ns)
    }
}

/// Returns how many turns a task costs its tenant.
fn cost<P>(slots: &Slots<P>, slot: u32) -> u64 {
    slots[slot].cold.as_deref().map_or(1, |cold| u64::from(cold.cost.max(1)))
}

/// Returns how many tasks are before `slot` in its list.
fn earlier<P>(slots: &Slots<P>, slot: u32) -> u64 {
    let mut previous = slots[slot].previous;
    let mut count = 0;
    while previous != NONE {
        count += 1;
        previous = slots[previous].previous;
    }
    count
}

/// The queues of the tenants that have tasks here.
#[derive(Debug, Default)]
struct Tenants {
    queues: Vec<TenantQueue>,
    free: Vec<u32>,
    numbers: HashMap<Arc<str>, u32>,
    /// The next turn of each queue, and its number.
    turns: BTreeSet<(Turn, u32)>,
    /// When the next task of each queue is due, and its slot.
    dues: BTreeSet<(u64, u32)>,
}

impl Tenants {
    fn push<P>(&mut self, slots: &mut Slots<P>, slot: u32, tenant: &Arc<str>, round: u64) {
        let number = self.numbers.get(tenant).copied().unwrap_or_else(|| {
            let number = self.free.pop().unwrap_or_else(|| {
                self.queues.push(TenantQueue::default());
                self.queues.len() as u32 - 1
            });
            self.numbers.insert(Arc::clone(tenant), number);
            self.queues[number as usize].paid = round;
            number
        });
        slots[slot].cold.get_or_insert_default().tenant_queue = number;
        self.queues[number as usize].push(slots, slot);
        self.list(slots, number, round);
    }

    fn remove<P>(&mut self, slots: &mut Slots<P>, slot: u32, tenant: &Arc<str>, round: u64) {
        let number = slots[slot].cold.as_deref().map_or(0, |cold| cold.tenant_queue);
        self.queues[number as usize].remove(slots, slot);
        self.list(slots, number, round);
        if self.queues[number as usize].is_empty() {
            self.numbers.remove(tenant);
            self.free.push(number);
        }
    }

    /// Updates the listed turn of a queue that has changed.
    fn list<P>(&mut self, slots: &Slots<P>, number: u32, round: u64) {
        let queue = &mut self.queues[number as usize];
        let next = queue.turn(slots, round);
        let place = |turn: Option<Turn>| turn.map(|turn| (turn.due_ns, turn.slot, turn.paid));
        if place(next) == place(queue.listed) {
            return;
        }
        if let Some(turn) = std::mem::replace(&mut queue.listed, next) {
            self.turns.remove(&(turn, number));
            self.dues.remove(&(turn.due_ns, turn.slot));
        }
        if let Some(turn) = next {
            self.turns.insert((turn, number));
            self.dues.insert((turn.due_ns, turn.slot));
        }
    }
}

/// The tasks of one priority, in order.
#[derive(Debug, Default)]
pub(super) struct Level {
    first: SlotList,
    /// Tasks without a tenant. They take turns with the tenants as if they belonged to one more
    /// tenant.
    common: TenantQueue,
    /// The queues of the tenants. They are created for the first task that has a tenant.
    tenants: Option<Box<Tenants>>,
    /// The latest round in which a queue had its turn.
    round: u64,
    len: usize,
}

impl Level {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Inserts a task.
    #[inline]
    pub(super) fn push<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        self.len += 1;
        if let Some(cold) = slots[slot].cold.as_deref() {
            if cold.position == QueuePosition::First {
                return self.first.push_back(slots, slot);
            }
            if let Some(tenant) = cold.tenant.clone() {
                let tenants = self.tenants.get_or_insert_default();
                return tenants.push(slots, slot, &tenant, self.round);
            }
        }
        if self.common.is_empty() {
            self.common.paid = self.round;
        }
        self.common.push(slots, slot);
    }

    /// Appends a new task that has none of the rarely used options in `ColdFields`. Returns its
    /// ticket, which is its place in the order of arrival.
    #[inline]
    pub(super) fn join(&mut self, slot: u32, now: u64) -> u32 {
        self.len += 1;
        if self.common.is_empty() {
            self.common.paid = self.round;
        }
        self.common.arrivals.push(slot, now)
    }

    /// Takes out the next task. Where tasks are ordered by length, a task that was queued before
    /// `late_ns` goes before shorter ones.
    #[inline]
    pub(super) fn pop<P>(&mut self, slots: &mut Slots<P>, late_ns: u64) -> Option<u32> {
        if let Some(slot) = self.first.first() {
            self.remove(slots, slot);
            return Some(slot);
        }
        let Some(tenants) = self.tenants.as_deref() else {
            // There are no tenants, so there are no turns.
            let next = self.common.pop(slots, late_ns);
            self.len -= usize::from(next.is_some());
            return next;
        };
        let tenant = tenants.turns.first().map(|(turn, _)| *turn);
        let next = self.common.turn(slots, self.round).into_iter().chain(tenant).min()?;
        self.round = self.round.max(next.round);
        Some(self.take(slots, next, late_ns))
    }

    /// Takes out the task that is due first, regardless of turns.
    pub(super) fn pop_due<P>(&mut self, slots: &mut Slots<P>) -> Option<u32> {
        let (due_ns, slot) = self.first_due(slots)?;
        let round = match slots[slot].cold.as_deref() {
            Some(cold) if cold.position == QueuePosition::First => {
                self.remove(slots, slot);
                return Some(slot);
            }
            Some(cold) if cold.tenant.is_some() => {
                let tenants = self.tenants.as_deref();
                tenants.and_then(|tenants| tenants.queues[cold.tenant_queue as usize].listed)
            }
            _ => self.common.turn(slots, self.round),
        };
        let round = round.map_or(self.round, |turn| turn.round);
        Some(self.take(slots, Turn { round, due_ns, slot, paid: 0 }, NEVER))
    }

    /// Takes out the next task of the queue that has its turn, and charges the queue.
    #[inline]
    fn take<P>(&mut self, slots: &mut Slots<P>, turn: Turn, late_ns: u64) -> u32 {
        let queue = match (slots[turn.slot].cold.as_deref(), &mut self.tenants) {
            (Some(cold), Some(tenants)) if cold.tenant.is_some() => {
                &mut tenants.queues[cold.tenant_queue as usize]
            }
            _ => &mut self.common,
        };
        let next = queue.front(slots, late_ns).map_or(turn.slot, |next| next.1);
        queue.paid = (turn.round + cost(slots, next)).saturating_sub(cost(slots, turn.slot));
        self.remove(slots, next);
        next
    }

    /// Returns when the first task is or was due, regardless of turns, and its slot.
    pub(super) fn first_due<P>(&self, slots: &Slots<P>) -> Option<(u64, u32)> {
        let first = self.first.first().map(|slot| (slots.due_ns(slot), slot));
        let tenant = self.tenants.as_deref().and_then(|tenants| tenants.dues.first().copied());
        [first, self.common.front(slots, NEVER), tenant].into_iter().flatten().min()
    }

    #[inline]
    pub(super) fn remove<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        self.len -= 1;
        if let Some(cold) = slots[slot].cold.as_deref() {
            if cold.position == QueuePosition::First {
                return self.first.remove(slots, slot);
            }
            if let Some(tenant) = cold.tenant.clone() {
                return self.remove_of_tenant(slots, slot, &tenant);
            }
        }
        self.common.remove(slots, slot);
    }

    /// Moves a task whose position is [`QueuePosition::First`] before all others with that
    /// position.
    pub(super) fn move_to_front<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        self.first.remove(slots, slot);
        self.first.push_front(slots, slot);
    }

    fn remove_of_tenant<P>(&mut self, slots: &mut Slots<P>, slot: u32, tenant: &Arc<str>) {
        let Some(tenants) = &mut self.tenants else { return };
        tenants.remove(slots, slot, tenant, self.round);
        // Frees the memory of many tenants when the last one is gone.
        if tenants.numbers.is_empty() && tenants.queues.len() > TENANTS_KEPT {
            self.tenants = None;
        }
    }

    /// Returns how many tasks without a tenant arrived before this task but go after it.
    pub(super) fn passed<P>(&self, slots: &Slots<P>, slot: u32) -> u64 {
        let length = slots[slot].cold.as_deref().and_then(|cold| cold.length);
        let by_length = self.common.by_length.as_ref();
        by_length.map_or(0, |queue| queue.passed(slots, length, slots[slot].queued()))
    }

    /// Returns how many tasks go before this task: the earlier tasks of its tenant, and the tasks
    /// that go before all queues because they hold memory.
    pub(super) fn before<P>(&self, slots: &Slots<P>, slot: u32) -> u64 {
        let first = u64::from(self.first.len);
        match (slots[slot].cold.as_deref(), &self.tenants) {
            (Some(cold), _) if cold.position == QueuePosition::First => earlier(slots, slot),
            (Some(cold), Some(tenants)) if cold.tenant.is_some() => {
                first + tenants.queues[cold.tenant_queue as usize].before(slots, slot)
            }
            _ => first + self.common.before(slots, slot),
        }
    }
}
