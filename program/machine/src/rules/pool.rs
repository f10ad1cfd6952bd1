//! The budgets that limit a command: the machine's budget, and the budget of its control group if
//! the group limits memory.

use super::readings::AvailableMemory;
use super::{Entry, LedgerView};

/// The control group ID that stands for the whole machine.
pub(crate) const MACHINE: u64 = 0;

/// A budget, and the commands that share it: the commands of a control `group`, or all commands of
/// the [`MACHINE`].
#[derive(Debug, Clone, Copy)]
pub(super) struct SharedBudget {
    pub(super) group: u64,
    pub(super) budget_bytes: u64,
}

impl Entry {
    /// The pools that bind the command, the smaller one first.
    pub(super) fn pools(&self) -> impl Iterator<Item = SharedBudget> + use<> {
        let machine = SharedBudget { group: MACHINE, budget_bytes: self.machine_budget_bytes() };
        let has_both = self.group != MACHINE && !self.lacks_machine_budget();
        let own = SharedBudget { group: self.group, budget_bytes: self.budget_bytes };
        [own].into_iter().chain(has_both.then_some(machine))
    }

    /// The budget of the machine; 0 if the member does not know it.
    pub(crate) fn machine_budget_bytes(&self) -> u64 {
        if self.group == MACHINE {
            self.budget_bytes
        } else {
            u64::from(self.machine_budget_mib) << 20
        }
    }

    /// Whether the entry was written by an older release, which recorded no machine budget. Only
    /// the budget of its group limits such a member, and it waits for holders however long they
    /// run.
    pub(super) fn lacks_machine_budget(&self) -> bool {
        self.machine_budget_mib == 0
    }

    /// Whether the memory of the command counts for the budget of `group`.
    pub(crate) fn counts_in(&self, group: u64) -> bool {
        !self.is_nested && (group == MACHINE || group == self.group)
    }
}

impl LedgerView {
    /// The commands that hold memory of the budget of a control `group`, or of the machine if that
    /// is 0.
    pub fn holders_in(&self, group: u64) -> impl Iterator<Item = &Entry> {
        self.holders().filter(move |entry| entry.counts_in(group))
    }

    pub fn used_bytes(&self, group: u64) -> u64 {
        self.holders_in(group).map(|entry| entry.used_bytes).sum()
    }

    /// How much the command of `entry` can allocate before one of its budgets is used up.
    pub fn unused_bytes(&self, entry: &Entry) -> u64 {
        let unused =
            |pool: SharedBudget| pool.budget_bytes.saturating_sub(self.used_bytes(pool.group));
        entry.pools().map(unused).fold(u64::MAX, u64::min)
    }

    /// Whether `entry` is exempt from the budget of `pool`. It is exempt if it is nested in another
    /// command, or belongs to a run that has the pool to itself. The cap of such a run may be
    /// larger than the budget.
    pub(super) fn is_exempt(&self, entry: &Entry, pool: SharedBudget) -> bool {
        let is_rival = |other: &Entry| other.member != entry.member && other.counts_in(pool.group);
        entry.is_nested || (entry.has_cap && !self.entries.iter().any(is_rival))
    }

    /// The memory that other programs leave to `pool`.
    pub(super) fn supply(&self, pool: SharedBudget) -> AvailableMemory {
        self.readings.supply(pool.group, pool.budget_bytes)
    }
}
