//! Tasks in the order in which they start or are admitted.
//!
//! The highest priority goes first; [`level`](super::level) defines the order within a priority.
//! Every [`OVERDUE_EVERY`]th task may be the task that has been overdue longest, whatever its
//! priority, which prevents starvation.

use tripod_model::Priority;

use super::NEVER;
use super::adaptive::Adaptive;
use super::level::Level;
use super::slots::Slots;
use crate::queue::discipline::Discipline;

/// One in this many tasks may be an overdue task that goes out of order.
pub(super) const OVERDUE_EVERY: u32 = 5;

pub(super) const fn bit(priority: Priority) -> u8 {
    1 << priority.index()
}

/// The bits of a priority and of all above it.
pub(super) const fn from(priority: Priority) -> u8 {
    !(bit(priority) - 1)
}

/// Returns the highest priority whose bit is set.
#[inline]
pub(super) fn top(bits: u8) -> Option<Priority> {
    let index = 7_usize.checked_sub(bits.leading_zeros() as usize)?;
    Priority::ALL.get(index).copied()
}

/// Decides when an overdue task may go first.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OverdueRule {
    /// How many tasks have been taken since the last overdue task.
    others: u32,
    /// How many emergencies have been taken in a row.
    emergencies: u32,
}

impl OverdueRule {
    /// Whether an overdue task may go before a task of `priority`.
    ///
    /// An overdue task may go before an emergency only if several emergencies went before, so a
    /// single emergency never waits.
    #[inline]
    pub(super) fn is_open(&self, priority: Priority) -> bool {
        let is_emergency = priority == Priority::Emergency;
        let passed = if is_emergency { self.emergencies } else { self.others };
        passed + 1 >= OVERDUE_EVERY
    }

    #[inline]
    pub(super) fn note(&mut self, priority: Priority) {
        self.others = (self.others + 1).min(OVERDUE_EVERY);
        let emergencies = (self.emergencies + 1).min(OVERDUE_EVERY);
        self.emergencies = if priority == Priority::Emergency { emergencies } else { 0 };
    }
}

#[derive(Debug)]
pub(super) struct PriorityQueue {
    levels: [Option<Box<Level>>; Priority::COUNT],
    /// A bit for each priority that has tasks.
    occupied: u8,
    /// No task is overdue before this time.
    overdue_ns: u64,
    overdue_rule: OverdueRule,
    /// Decides whether shorter tasks go first. If this is `None`, the length of tasks is ignored.
    adaptive: Option<Box<Adaptive>>,
    /// Whether the task that is due first always goes first, whatever its priority.
    is_fifo: bool,
}

impl Default for PriorityQueue {
    fn default() -> Self {
        Self {
            levels: Default::default(),
            occupied: 0,
            overdue_ns: NEVER,
            overdue_rule: OverdueRule::default(),
            adaptive: None,
            is_fifo: false,
        }
    }
}

impl PriorityQueue {
    /// Creates a queue for tasks that wait for one of `permits`.
    pub(super) fn new(discipline: Discipline, permits: u32) -> Self {
        let adaptive = discipline.learns().then(|| Box::new(Adaptive::new(permits, discipline)));
        Self { adaptive, is_fifo: discipline == Discipline::Fifo, ..Self::default() }
    }

    pub(super) fn adaptive(&mut self) -> Option<&mut Adaptive> {
        self.adaptive.as_deref_mut()
    }

    pub(super) fn learned(&self) -> Option<&Adaptive> {
        self.adaptive.as_deref()
    }

    /// Adds a task that is about to be queued to the simulations of the adaptive order, and stores
    /// its expected duration. Does nothing if the order is not adaptive.
    fn register<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let Some(adaptive) = &mut self.adaptive else { return };
        let entry = &mut slots[slot];
        let cold = entry.cold.get_or_insert_default();
        let length = adaptive.length(cold.expected_ns);
        cold.length = Some(length);
        cold.record = adaptive.arrive(entry.changed_at, entry.priority, length);
    }

    /// Tells the adaptive order, if there is one, that a task has left the queue without starting.
    pub(super) fn withdraw<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let Some(adaptive) = &mut self.adaptive else { return };
        let Some(cold) = slots[slot].cold.as_deref_mut() else { return };
        cold.length = None;
        adaptive.withdraw(cold.record);
    }

    #[inline]
    pub(super) fn occupied(&self) -> u8 {
        self.occupied
    }

    /// Returns a time before which no task is overdue.
    #[inline]
    pub(super) fn overdue_ns(&self) -> u64 {
        self.overdue_ns
    }

    pub(super) fn len(&self) -> usize {
        self.levels.iter().flatten().map(|level| level.len()).sum()
    }

    pub(super) fn level(&self, priority: Priority) -> Option<&Level> {
        self.levels[priority.index()].as_deref()
    }

    #[inline]
    pub(super) fn push<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        self.register(slots, slot);
        let priority = slots[slot].priority;
        if self.occupied & bit(priority) == 0 || slots[slot].cold.is_some() {
            // In all other cases the new task is the last of its priority, and another task is due
            // before it.
            self.overdue_ns = self.overdue_ns.min(slots.due_ns(slot));
        }
        self.occupied |= bit(priority);
        self.levels[priority.index()].get_or_insert_default().push(slots, slot);
    }

    /// Appends a new task that is due at `due_ns` and has none of the rarely used options in
    /// `ColdFields`. Returns its ticket, which is its place in the order of arrival.
    #[inline]
    pub(super) fn join(&mut self, slot: u32, priority: Priority, now: u64, due_ns: u64) -> u32 {
        if self.occupied & bit(priority) == 0 {
            self.overdue_ns = self.overdue_ns.min(due_ns);
            self.occupied |= bit(priority);
        }
        self.levels[priority.index()].get_or_insert_default().join(slot, now)
    }

    pub(super) fn remove<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        self.take_out(slots, slot);
        self.withdraw(slots, slot);
    }

    /// Takes out a task that is about to start. If the task then does not start, the caller must
    /// [withdraw](Self::withdraw) it.
    pub(super) fn take_out<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let priority = slots[slot].priority;
        self.change(priority, |level| level.remove(slots, slot));
    }

    /// Takes out the next task of a priority.
    #[inline]
    pub(super) fn pop<P>(
        &mut self,
        slots: &mut Slots<P>,
        now: u64,
        priority: Priority,
    ) -> Option<u32> {
        let late_ns = self.adaptive().map_or(NEVER, |order| order.late_ns(now, priority));
        self.change(priority, |level| level.pop(slots, late_ns))
    }

    /// Takes out the task of a priority that is due first.
    pub(super) fn pop_due<P>(&mut self, slots: &mut Slots<P>, priority: Priority) -> Option<u32> {
        self.change(priority, |level| level.pop_due(slots))
    }

    /// See [`Level::move_to_front`].
    pub(super) fn move_to_front<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        self.change(slots[slot].priority, |level| level.move_to_front(slots, slot));
    }

    #[inline]
    fn change<R>(&mut self, priority: Priority, change: impl FnOnce(&mut Level) -> R) -> R {
        let level = self.levels[priority.index()].get_or_insert_default();
        let result = change(level);
        if level.len() == 0 {
            self.occupied &= !bit(priority);
        }
        result
    }

    /// Returns when the first task is or was due, and its priority. Considers only priorities in
    /// `allowed`.
    pub(super) fn first_due<P>(&self, slots: &Slots<P>, allowed: u8) -> Option<(u64, Priority)> {
        let allowed = Priority::ALL.into_iter().filter(|priority| allowed & bit(*priority) != 0);
        allowed.filter_map(|p| Some((self.level(p)?.first_due(slots)?.0, p))).min()
    }

    /// Returns the counters that decide when an overdue task may go first.
    #[inline]
    pub(super) fn turns(&self) -> OverdueRule {
        self.overdue_rule
    }

    /// Restores the counters that `turns` returned earlier.
    pub(super) fn set_turns(&mut self, turns: OverdueRule) {
        self.overdue_rule = turns;
    }

    /// Takes out the next task of a priority, or the task that has been overdue longest if it may
    /// go first. Also returns whether it is overdue. Considers only priorities in `allowed`.
    #[inline]
    pub(super) fn take<P>(
        &mut self,
        slots: &mut Slots<P>,
        now: u64,
        priority: Priority,
        allowed: u8,
    ) -> Option<(u32, bool)> {
        if now >= self.overdue_ns
            && (self.is_fifo || self.overdue_rule.is_open(priority))
            && let Some(slot) =
                self.take_overdue(slots, now, allowed & !self.exempt_from_overdue(priority))
        {
            return Some((slot, true));
        }
        if self.occupied & allowed & bit(priority) == 0 {
            return None;
        }
        self.overdue_rule.note(priority);
        self.pop(slots, now, priority).map(|slot| (slot, false))
    }

    /// Returns the bit of `priority` if its tasks have no fixed longest wait, which is the case
    /// when the queue orders tasks by length. Otherwise returns 0.
    fn exempt_from_overdue(&self, priority: Priority) -> u8 {
        if self.adaptive.is_some() { bit(priority) } else { 0 }
    }

    #[cold]
    fn take_overdue<P>(&mut self, slots: &mut Slots<P>, now: u64, allowed: u8) -> Option<u32> {
        self.overdue_ns = self.first_due(slots, u8::MAX).map_or(NEVER, |due| due.0);
        let (due_ns, priority) = self.first_due(slots, allowed)?;
        if due_ns > now {
            return None;
        }
        self.overdue_rule = OverdueRule::default();
        self.pop_due(slots, priority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_name_priorities() {
        assert_eq!(
            (top(0), top(0b00110), top(0b11111)),
            (None, Some(Priority::High), Some(Priority::Emergency))
        );
        assert_eq!(from(Priority::High) & 0b11111, 0b11100);
    }

    #[test]
    fn every_fifth_may_be_overdue_and_a_lone_emergency_goes_at_once() {
        let mut overdue_rule = OverdueRule::default();
        let mut until_open = |priority| {
            let passed = (0..100).take_while(|_| {
                !overdue_rule.is_open(priority) && {
                    overdue_rule.note(priority);
                    true
                }
            });
            let passed = passed.count();
            (passed, overdue_rule.is_open(Priority::Emergency))
        };
        assert_eq!(until_open(Priority::High), (4, false));
        assert_eq!(until_open(Priority::Emergency), (4, true));
    }
}
