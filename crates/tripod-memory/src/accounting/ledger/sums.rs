//! The sums of one node of the ledger.
//!
//! The proofs in `xtask/verify/proofs` compile this file alone, so it imports nothing.

#[derive(Clone, Copy, Debug)]
pub(crate) struct BudgetSums {
    /// The lowest limit on the node's path.
    pub(crate) limit: u64,
    pub(crate) charged: u64,
    /// The part of `charged` that belongs to reservations.
    pub(crate) reserved: u64,
    pub(crate) peak: u64,
}

impl BudgetSums {
    pub(crate) fn new(limit: u64) -> Self {
        Self { limit, charged: 0, reserved: 0, peak: 0 }
    }

    /// How many more bytes can be charged within the limit.
    pub(crate) fn room(&self) -> u64 {
        self.limit.saturating_sub(self.charged)
    }

    /// How many more bytes can be charged at all, as an overdraft.
    pub(crate) fn countable(&self) -> u64 {
        u64::MAX - self.charged
    }

    /// Whether `bytes` can be charged just after `removed` bytes were removed: they fit, or they
    /// make no overdraft larger than it was.
    pub(crate) fn can_replace(&self, removed: u64, bytes: u64) -> bool {
        bytes <= removed || bytes <= self.room()
    }

    /// By how many bytes the node is overdrawn.
    pub(crate) fn excess(&self) -> u64 {
        self.charged.saturating_sub(self.limit)
    }

    /// Charges `bytes`, of which `reserved` belong to a reservation. [`room`](Self::room),
    /// [`countable`](Self::countable) or [`can_replace`](Self::can_replace) must allow them.
    pub(crate) fn add(&mut self, bytes: u64, reserved: u64) {
        self.charged += bytes;
        self.reserved += reserved;
        self.peak = self.peak.max(self.charged);
    }

    /// Undoes [`add`](Self::add).
    pub(crate) fn remove(&mut self, bytes: u64, reserved: u64) {
        self.charged -= bytes;
        self.reserved -= reserved;
    }
}
