//! The ledger: charges bytes to budgets.
//!
//! A plain state machine without clock, lock or buffers. It knows nothing of waiting requests,
//! which the [queue](super::queue) orders. It does not return memory to the system: its caller
//! does, and reports that with [`Ledger::uncommit`].
//!
//! # Where bytes count
//! | | at its node and those above, below the root | at the root |
//! |---|---|---|
//! | reserved | counted | counted |
//! | used: buffers handed out | counted | not counted |
//! | committed: memory of the pools | has no node | counted |
//!
//! Buffers are part of committed memory, so the root counts committed memory instead of buffers. It
//! counts that memory, idle or not, until it is returned to the system. The limit of a node is the
//! lowest that was set on its path. Only [`Ledger::overdraw`] and [`Ledger::set_limit`] make the
//! bytes counted at a node exceed it. Such a node is *overdrawn*, and has no room.

use std::collections::BTreeSet;

use self::sums::BudgetSums;

mod sums;
#[cfg(test)]
mod tests;

/// An index into [`Ledger::nodes`].
pub(crate) type NodeId = usize;

/// The node above all others.
pub(crate) const ROOT: NodeId = 0;

/// How bytes are charged to a node and those above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Charge {
    /// Bytes of a [`Reservation`](crate::Reservation). They count on the whole path.
    Reserved,
    /// The capacity of a buffer that is handed out. It counts on the path except at the root, which
    /// counts committed memory.
    Used,
}

impl Charge {
    fn counts_at(self, node: NodeId) -> bool {
        self == Self::Reserved || node != ROOT
    }
}

/// Why bytes were not charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChargeRefusal {
    /// The request exceeds the limit of the node.
    Unsatisfiable,
    /// `node` has only `free` bytes, or other requests come first.
    Short { node: NodeId, free: u64 },
}

/// The tree of budgets with its sums.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct Ledger {
    nodes: Vec<Node>,
    /// The nodes that were removed, to be used again.
    vacant: Vec<NodeId>,
    overdrawn: BTreeSet<NodeId>,
    /// The total capacity of the buffers that are charged to nodes. It has 128 bits, because no
    /// limit applies to all buffers together.
    used: u128,
    committed: u64,
}

#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
struct Node {
    parent: Option<NodeId>,
    /// The limit that was set for this node.
    own_limit: u64,
    sums: BudgetSums,
    /// The bytes of the buffers that are charged to this node itself, without the nodes below it.
    own_used: u64,
}

impl Node {
    fn new(parent: Option<NodeId>, own_limit: u64, limit: u64) -> Self {
        Self { parent, own_limit, sums: BudgetSums::new(limit), own_used: 0 }
    }
}

impl Ledger {
    /// Creates a ledger whose root has a limit of `limit` bytes.
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            nodes: vec![Node::new(None, limit, limit)],
            vacant: Vec::new(),
            overdrawn: BTreeSet::new(),
            used: 0,
            committed: 0,
        }
    }

    /// Adds a node below `parent`. With a `limit` of `u64::MAX`, the node always has its parent's
    /// limit.
    pub(crate) fn add_node(&mut self, parent: NodeId, limit: u64) -> NodeId {
        let node = Node::new(Some(parent), limit, limit.min(self.nodes[parent].sums.limit));
        match self.vacant.pop() {
            Some(place) => {
                self.nodes[place] = node;
                place
            }
            None => {
                self.nodes.push(node);
                self.nodes.len() - 1
            }
        }
    }

    /// Changes the limit of `node`, which may overdraw it and the nodes below it.
    pub(crate) fn set_limit(&mut self, node: NodeId, limit: u64) {
        self.nodes[node].own_limit = limit;
        for node in 0..self.nodes.len() {
            let limits = self.path(node).map(|step| self.nodes[step].own_limit);
            self.nodes[node].sums.limit = limits.fold(u64::MAX, u64::min);
            self.overdrawn.insert(node);
        }
        self.forget_ended_overdrafts();
    }

    /// The lowest limit on the path of `node`.
    pub(crate) fn limit(&self, node: NodeId) -> u64 {
        self.nodes[node].sums.limit
    }

    /// The limit that was set for `node` itself.
    pub(crate) fn own_limit(&self, node: NodeId) -> u64 {
        self.nodes[node].own_limit
    }

    /// How many nodes there are.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len() - self.vacant.len()
    }

    /// Removes a node without children if nothing is charged to it; returns whether it did.
    pub(crate) fn remove_node(&mut self, node: NodeId) -> bool {
        let is_idle = self.nodes[node].sums.charged == 0;
        if is_idle {
            self.vacant.push(node);
        }
        is_idle
    }

    /// Charges `bytes` if there is room.
    pub(crate) fn take(
        &mut self,
        charge: Charge,
        node: NodeId,
        bytes: u64,
    ) -> Result<(), ChargeRefusal> {
        self.check(charge, node, bytes)?;
        self.charge(charge, node, bytes);
        Ok(())
    }

    /// Checks whether there is room to charge `bytes` to `node`, as [`Ledger::take`] does, but
    /// charges nothing.
    pub(crate) fn check(
        &self,
        charge: Charge,
        node: NodeId,
        bytes: u64,
    ) -> Result<(), ChargeRefusal> {
        self.check_satisfiable(node, bytes)?;
        let full = self.path(node).find(|&step| charge.counts_at(step) && self.room(step) < bytes);
        full.map_or(Ok(()), |full| Err(self.short(full)))
    }

    pub(crate) fn room(&self, node: NodeId) -> u64 {
        self.nodes[node].sums.room()
    }

    /// Reserves `bytes` whether or not there is room. Returns the bytes that were reserved, which
    /// are fewer than `bytes` only if a sum would overflow.
    pub(crate) fn overdraw(&mut self, node: NodeId, bytes: u64) -> u64 {
        let path: Vec<_> = self.path(node).collect();
        let countable = path.iter().map(|&step| self.nodes[step].sums.countable());
        let bytes = countable.fold(bytes, u64::min);
        self.charge(Charge::Reserved, node, bytes);
        self.overdrawn.extend(path);
        self.forget_ended_overdrafts();
        bytes
    }

    /// Releases `bytes` at `node` and every node above it.
    pub(crate) fn release(&mut self, charge: Charge, node: NodeId, bytes: u64) {
        self.discharge(charge, node, bytes);
        self.forget_ended_overdrafts();
    }

    /// Converts `bytes` of a reservation into the charge for a buffer, and commits `commit` bytes
    /// at the root for that buffer. This works even during an overdraft, unless it would increase
    /// the overdraft.
    pub(crate) fn use_reserved(
        &mut self,
        node: NodeId,
        bytes: u64,
        commit: u64,
    ) -> Result<(), ChargeRefusal> {
        self.discharge(Charge::Reserved, node, bytes);
        if !self.nodes[ROOT].sums.can_replace(bytes, commit) {
            let refusal = self.short(ROOT);
            self.charge(Charge::Reserved, node, bytes);
            return Err(refusal);
        }
        if node != ROOT {
            self.charge(Charge::Used, node, bytes);
        }
        self.committed += commit;
        self.nodes[ROOT].sums.add(commit, 0);
        self.forget_ended_overdrafts();
        Ok(())
    }

    /// Counts `bytes` that are about to be requested from the system, if the root has room for
    /// them.
    pub(crate) fn commit(&mut self, bytes: u64) -> Result<(), ChargeRefusal> {
        self.check_satisfiable(ROOT, bytes)?;
        if self.nodes[ROOT].sums.room() < bytes {
            return Err(self.short(ROOT));
        }
        self.committed += bytes;
        self.nodes[ROOT].sums.add(bytes, 0);
        Ok(())
    }

    /// Stops counting `bytes` at the root, after they were returned to the system. It undoes
    /// [`Ledger::commit`].
    pub(crate) fn uncommit(&mut self, bytes: u64) {
        assert!(bytes <= self.committed, "only committed bytes are returned");
        self.committed -= bytes;
        self.nodes[ROOT].sums.remove(bytes, 0);
        self.forget_ended_overdrafts();
    }

    /// The nodes at which more bytes count than their limit allows.
    pub(crate) fn overdrawn(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.overdrawn.iter().copied()
    }

    /// By how many bytes `node` itself is overdrawn.
    pub(crate) fn excess(&self, node: NodeId) -> u64 {
        self.nodes[node].sums.excess()
    }

    /// The bytes that count at `node`. At the root, these are all reserved and committed bytes. At
    /// any other node, they are the bytes that are reserved or used at that node and below it.
    pub(crate) fn charged(&self, node: NodeId) -> u64 {
        self.nodes[node].sums.charged
    }

    /// The most bytes that have counted at `node` at any one time.
    pub(crate) fn node_peak(&self, node: NodeId) -> u64 {
        self.nodes[node].sums.peak
    }

    /// The bytes that are reserved at `node` and below.
    pub(crate) fn reserved(&self, node: NodeId) -> u64 {
        self.nodes[node].sums.reserved
    }

    /// The bytes of the buffers that are charged to `node` itself. For the root, this is all
    /// committed memory that no other node uses.
    pub(crate) fn own_buffers(&self, node: NodeId) -> u64 {
        match node {
            ROOT => self.committed.saturating_sub(self.used.try_into().unwrap_or(u64::MAX)),
            _ => self.nodes[node].own_used,
        }
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }

    /// The highest sum of reserved and committed bytes so far.
    pub(crate) fn peak(&self) -> u64 {
        self.nodes[ROOT].sums.peak
    }

    fn forget_ended_overdrafts(&mut self) {
        if !self.overdrawn.is_empty() {
            self.overdrawn.retain(|&node| self.nodes[node].sums.excess() > 0);
        }
    }

    fn charge(&mut self, charge: Charge, node: NodeId, bytes: u64) {
        let reserved = if charge == Charge::Reserved { bytes } else { 0 };
        self.used += u128::from(bytes - reserved);
        self.nodes[node].own_used += bytes - reserved;
        let mut next = Some(node);
        while let Some(step) = next {
            let at = &mut self.nodes[step];
            next = at.parent;
            if charge.counts_at(step) {
                at.sums.add(bytes, reserved);
            }
        }
    }

    fn discharge(&mut self, charge: Charge, node: NodeId, bytes: u64) {
        let was_charged = match charge {
            Charge::Reserved => bytes <= self.nodes[node].sums.reserved,
            Charge::Used => bytes <= self.nodes[node].own_used,
        };
        // A node's sum is at least as high as the sum of any node below it, so it is enough to
        // check the lowest node of the path.
        let is_at_node = !charge.counts_at(node) || bytes <= self.nodes[node].sums.charged;
        assert!(was_charged && is_at_node, "only charged bytes are released");
        let reserved = if charge == Charge::Reserved { bytes } else { 0 };
        self.used -= u128::from(bytes - reserved);
        self.nodes[node].own_used -= bytes - reserved;
        let mut next = Some(node);
        while let Some(step) = next {
            let at = &mut self.nodes[step];
            next = at.parent;
            if charge.counts_at(step) {
                at.sums.remove(bytes, reserved);
            }
        }
    }

    /// `node` and all nodes above it, the lowest first.
    pub(crate) fn path(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        std::iter::successors(Some(node), |&step| self.nodes[step].parent)
    }

    pub(crate) fn is_on_path(&self, step: NodeId, of: NodeId) -> bool {
        self.path(of).any(|it| it == step)
    }

    fn check_satisfiable(&self, node: NodeId, bytes: u64) -> Result<(), ChargeRefusal> {
        if bytes > self.nodes[node].sums.limit { Err(ChargeRefusal::Unsatisfiable) } else { Ok(()) }
    }

    fn short(&self, node: NodeId) -> ChargeRefusal {
        ChargeRefusal::Short { node, free: self.nodes[node].sums.room() }
    }
}
