//! The ledger: charges bytes to budgets, and decides which waiting request is next.
//!
//! A plain state machine without clock, lock, waker or buffers. Its caller passes in requests, releases and
//! cancellations. It returns the tickets that it granted ([`Ledger::drain_granted`]) and the number of bytes whose
//! return would grant the next one ([`Ledger::deficit`]). It does not return memory to the system: its caller does,
//! and reports that with [`Ledger::uncommit`].
//!
//! # Where bytes count
//! | | at its node and those above, below the root | at the root |
//! |---|---|---|
//! | reserved | counted | counted |
//! | used: buffers handed out | counted | not counted |
//! | committed: memory of the pools | has no node | counted |
//!
//! Buffers are part of committed memory, so the root counts committed memory instead, idle or not, until the system
//! has it back. The limit of a node is the lowest that was set on its path. Only [`Ledger::overdraw`],
//! [`Ledger::overtake`] and [`Ledger::set_limit`] make the bytes counted at a node exceed it.
//! Such a node is *overdrawn*, and has no room.
//!
//! # Order
//! Reservations and buffers wait in one queue, by descending priority, then in order of arrival. A waiter that does not
//! fit *closes* the lowest node on its path that lacks room. Later requests that need a closed node wait too. Only
//! the lowest node is closed: while a child is full, more room at its parent would not help the waiter, so siblings
//! continue. Once the child has room, the waiter closes the parent in turn, so later requests cannot overtake it
//! forever.
//!
//! A new request goes before all of lower priority, even at nodes that they closed. A steady stream of high priority
//! can therefore starve lower ones; within a priority the order of arrival holds. Calls that do not wait
//! ([`Ledger::take`], [`Ledger::commit`]) overtake every waiter and can starve them. The caller must ensure that this
//! ends. It may also serve the waiters that are [allowed to pass](passing).
//!
//! # Why one pass is enough
//! A grant charges only nodes that are open, so none that an earlier waiter closed, and none below such a node.
//! Earlier waiters therefore stay blocked by the same nodes. All waiters at one node have the same path, so only the
//! first waiter of each node can be next. Granting takes time proportional to the number of nodes with waiters times
//! their depth, not to the number of waiters.
//!
//! Closed nodes stay marked until the next call of `settle`, with which each call that can change them ends. Two
//! calls cannot change them: a request that finds no closed node on its path, for the same reason as a grant; and
//! [`Ledger::commit`], because less room at the root opens no node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

mod passing;
#[cfg(test)]
mod tests;

/// A position in the queue; lower is earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket {
    // The fields are in the order of comparison.
    priority: Reverse<u8>,
    arrival: u64,
}

impl Ticket {
    const FIRST: Self = Self { priority: Reverse(u8::MAX), arrival: 0 };
}

/// An index into [`Ledger::nodes`].
pub(crate) type NodeId = usize;

/// The node above all others.
pub(crate) const ROOT: NodeId = 0;

/// How bytes are charged to a node and those above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Charge {
    /// Bytes of a [`Reservation`](crate::Reservation). They count on the whole path.
    Reserved,
    /// The capacity of a buffer that is handed out. It counts on the path except at the root, which counts committed
    /// memory.
    Used,
}

impl Charge {
    fn counts_at(self, node: NodeId) -> bool {
        self == Self::Reserved || node != ROOT
    }
}

/// What a request that may wait is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Want {
    /// So many reserved bytes.
    Reservation(u64),
    /// A buffer of `bytes`, which are charged as used unless its node is the root, and `commit` bytes to hold it.
    Buffer { bytes: u64, commit: u64 },
}

impl Want {
    pub(crate) fn bytes(self) -> u64 {
        let (Self::Reservation(bytes) | Self::Buffer { bytes, .. }) = self;
        bytes
    }

    pub(crate) fn is_buffer(self) -> bool {
        matches!(self, Self::Buffer { .. })
    }

    /// The room that it needs at a node of its path.
    pub(crate) fn at(self, node: NodeId) -> u64 {
        match self {
            Self::Buffer { commit, .. } if node == ROOT => commit,
            _ => self.bytes(),
        }
    }
}

/// The result of a request that may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The bytes are charged.
    Granted,
    /// The bytes will be charged when the ticket is granted.
    Waiting(Ticket),
}

/// Why bytes were not charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The request exceeds the limit of the node.
    Unsatisfiable,
    /// `node` has only `free` bytes, or other requests come first.
    Short { node: NodeId, free: u64 },
}

/// Whether requests wait, and for what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Waits {
    /// A request lacks room only at the root, so returning committed bytes would help.
    pub(crate) at_root: bool,
    /// At least one request waits.
    pub(crate) any: bool,
}

/// The tree of budgets with its waiters and sums.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct Ledger {
    nodes: Vec<Node>,
    /// The nodes that were removed, to be used again.
    vacant: Vec<NodeId>,
    /// The first waiter of every node that has one.
    heads: BTreeMap<Ticket, NodeId>,
    /// The waiters for reservations, and those for buffers.
    by_kind: [BTreeSet<(NodeId, Ticket)>; 2],
    /// The closed nodes, each once.
    closed: Vec<NodeId>,
    /// The waiter that closed the root.
    first_at_root: Option<Ticket>,
    overdrawn: BTreeSet<NodeId>,
    waiting: usize,
    arrivals: u64,
    granted: Vec<Ticket>,
    /// How many granted tickets were drained.
    served: u64,
    /// 128 bits, because no limit applies to all buffers together.
    used: u128,
    committed: u64,
}

#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
struct Node {
    parent: Option<NodeId>,
    /// The limit that was set for this node.
    own_limit: u64,
    /// The lowest limit on its path.
    limit: u64,
    charged: u64,
    /// The part of that which is reserved.
    reserved: u64,
    peak: u64,
    line: BTreeMap<Ticket, Want>,
    /// From where on the buffers in its line are passed over; see [`Ledger::pause_buffers`].
    paused_from: Option<Ticket>,
    /// The bytes wanted by the waiter that closed it.
    closed_for: Option<u64>,
    /// That waiter, with its node.
    closed_by: Option<(Ticket, NodeId)>,
}

impl Node {
    fn new(parent: Option<NodeId>, own_limit: u64, limit: u64) -> Self {
        Self {
            parent,
            own_limit,
            limit,
            charged: 0,
            reserved: 0,
            peak: 0,
            line: BTreeMap::new(),
            paused_from: None,
            closed_for: None,
            closed_by: None,
        }
    }

    fn pauses(&self, buffer: Ticket) -> bool {
        self.paused_from.is_some_and(|from| from <= buffer)
    }

    /// How many more bytes can be charged.
    fn room(&self) -> u64 {
        self.limit.saturating_sub(self.charged)
    }

    /// By how many bytes it is overdrawn.
    fn excess(&self) -> u64 {
        self.charged.saturating_sub(self.limit)
    }

    /// How many bytes have to be released before it has room for the waiter that closed it.
    fn shortage(&self) -> u64 {
        self.closed_for.map_or(0, |wanted| wanted - self.room()).saturating_add(self.excess())
    }

    fn add(&mut self, bytes: u64) {
        self.charged += bytes;
        self.peak = self.peak.max(self.charged);
    }
}

impl Ledger {
    /// Creates a ledger whose root has a limit of `limit` bytes.
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            nodes: vec![Node::new(None, limit, limit)],
            vacant: Vec::new(),
            heads: BTreeMap::new(),
            by_kind: Default::default(),
            closed: Vec::new(),
            first_at_root: None,
            overdrawn: BTreeSet::new(),
            waiting: 0,
            arrivals: 0,
            granted: Vec::new(),
            served: 0,
            used: 0,
            committed: 0,
        }
    }

    /// Adds a node below `parent`. With a `limit` of `u64::MAX`, it always has that of its parent.
    pub(crate) fn add_node(&mut self, parent: NodeId, limit: u64) -> NodeId {
        let node = Node::new(Some(parent), limit, limit.min(self.nodes[parent].limit));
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

    /// Changes the limit of `node`, which may overdraw it and those below. Removes and returns the waiters that can
    /// never fit any more.
    pub(crate) fn set_limit(&mut self, node: NodeId, limit: u64) -> Vec<Ticket> {
        self.nodes[node].own_limit = limit;
        let mut refused = Vec::new();
        for node in 0..self.nodes.len() {
            let limits = self.path(node).map(|step| self.nodes[step].own_limit);
            self.nodes[node].limit = limits.fold(u64::MAX, u64::min);
            self.overdrawn.insert(node);
            let line = self.nodes[node].line.iter();
            let hopeless = line.filter(|&(_, &want)| !self.can_ever_fit(node, want));
            refused.extend(hopeless.map(|(&ticket, _)| (node, ticket)));
        }
        for &(node, ticket) in &refused {
            self.dequeue(node, ticket);
        }
        self.settle();
        refused.into_iter().map(|(_, ticket)| ticket).collect()
    }

    /// The lowest limit on the path of `node`.
    pub(crate) fn limit(&self, node: NodeId) -> u64 {
        self.nodes[node].limit
    }

    /// The limit that was set for `node` itself.
    pub(crate) fn own_limit(&self, node: NodeId) -> u64 {
        self.nodes[node].own_limit
    }

    /// How many nodes there are.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len() - self.vacant.len()
    }

    /// Removes a node without children if nothing is charged to it and nobody waits there; returns whether it did.
    pub(crate) fn remove_node(&mut self, node: NodeId) -> bool {
        let is_idle = self.nodes[node].charged == 0 && self.nodes[node].line.is_empty();
        if is_idle {
            self.vacant.push(node);
        }
        is_idle
    }

    /// Charges `want`, or queues the request after those of the same `priority` and before all of a lower one. Zero
    /// bytes are always granted.
    ///
    /// This can also grant other requests: a new request that closes a node blocks later ones that need it, which
    /// opens nodes that those had closed.
    pub(crate) fn request(
        &mut self,
        node: NodeId,
        want: Want,
        priority: u8,
    ) -> Result<Answer, Refusal> {
        self.check_want(node, want)?;
        if self.stop(node, want).is_none() {
            // Nothing on the path is closed, so this affects no waiter.
            self.grant(node, want);
            return Ok(Answer::Granted);
        }
        let ticket = Ticket { priority: Reverse(priority), arrival: self.arrivals };
        self.arrivals += 1;
        self.enqueue(node, ticket, want);
        self.settle();
        if self.is_waiting(node, ticket) {
            return Ok(Answer::Waiting(ticket));
        }
        self.granted.retain(|&granted| granted != ticket);
        Ok(Answer::Granted)
    }

    /// Reserves `bytes` if a request of priority 0 would not have to wait.
    pub(crate) fn try_request(&mut self, node: NodeId, bytes: u64) -> Result<(), Refusal> {
        self.check_satisfiable(node, bytes)?;
        if let Some(at) = self.stop(node, Want::Reservation(bytes)) {
            return Err(self.short(at));
        }
        self.charge(Charge::Reserved, node, bytes);
        Ok(())
    }

    /// Charges `bytes` if there is room, ahead of all waiters.
    pub(crate) fn take(&mut self, charge: Charge, node: NodeId, bytes: u64) -> Result<(), Refusal> {
        self.check_satisfiable(node, bytes)?;
        let want = match charge {
            Charge::Reserved => Want::Reservation(bytes),
            Charge::Used => Want::Buffer { bytes, commit: 0 },
        };
        if let Some(full) = self.lacking(node, want) {
            return Err(self.short(full));
        }
        self.charge(charge, node, bytes);
        // A charge can unblock others: a waiter that lacked room at the root may now lack it at its own node first,
        // and then closes only that one.
        self.settle();
        Ok(())
    }

    /// Reserves `bytes` whether or not there is room. Returns how many, which is fewer only if a sum would overflow.
    pub(crate) fn overdraw(&mut self, node: NodeId, bytes: u64) -> u64 {
        let path: Vec<_> = self.path(node).collect();
        let countable = path.iter().map(|&step| u64::MAX - self.nodes[step].charged);
        let bytes = countable.fold(bytes, u64::min);
        self.charge(Charge::Reserved, node, bytes);
        self.overdrawn.extend(path);
        self.settle();
        bytes
    }

    /// Releases `bytes` at `node` and every node above it.
    pub(crate) fn release(&mut self, charge: Charge, node: NodeId, bytes: u64) {
        self.discharge(charge, node, bytes);
        self.settle();
    }

    /// Turns reserved bytes into those of a buffer, for which the root also commits `commit` bytes. Like
    /// [`Ledger::take`], it goes ahead of all waiters, who get nothing in between. An overdraft does not stop it
    /// unless it would add to that.
    pub(crate) fn use_reserved(
        &mut self,
        node: NodeId,
        bytes: u64,
        commit: u64,
    ) -> Result<(), Refusal> {
        self.discharge(Charge::Reserved, node, bytes);
        if commit > bytes && self.nodes[ROOT].room() < commit {
            let refusal = self.short(ROOT);
            self.charge(Charge::Reserved, node, bytes);
            return Err(refusal);
        }
        self.grant(node, Want::Buffer { bytes, commit });
        self.settle();
        Ok(())
    }

    /// Counts `bytes` that are about to be requested from the system, if the root has room for them, ahead of all
    /// waiters.
    pub(crate) fn commit(&mut self, bytes: u64) -> Result<(), Refusal> {
        self.check_satisfiable(ROOT, bytes)?;
        if self.nodes[ROOT].room() < bytes {
            return Err(self.short(ROOT));
        }
        self.committed += bytes;
        self.nodes[ROOT].add(bytes);
        Ok(())
    }

    /// Undoes [`Ledger::commit`]: the system has `bytes` back.
    pub(crate) fn uncommit(&mut self, bytes: u64) {
        assert!(bytes <= self.committed, "only committed bytes are returned");
        self.committed -= bytes;
        self.nodes[ROOT].charged -= bytes;
        self.settle();
    }

    /// The first waiter that only the root blocks.
    pub(crate) fn first_at_root(&self) -> Option<Ticket> {
        self.first_at_root
    }

    /// Grants a waiter its buffer, for which the caller has found committed memory. It must have room below the root.
    pub(crate) fn grant_without_commit(&mut self, node: NodeId, ticket: Ticket) {
        let Some(Want::Buffer { bytes, .. }) = self.dequeue(node, ticket) else {
            unreachable!("only a buffer fits into committed memory");
        };
        self.grant(node, Want::Buffer { bytes, commit: 0 });
        self.granted.push(ticket);
        self.settle();
    }

    /// The most that may stay charged to `holder` if the queue before the waiters at `node` is to move.
    pub(crate) fn tolerated(&self, node: NodeId, holder: NodeId) -> u64 {
        let common = self.path(node).filter(|&step| self.is_on_path(step, holder));
        let left = |step: NodeId| Some(self.nodes[step].limit - self.nodes[step].closed_for?);
        common.filter_map(left).fold(u64::MAX, u64::min)
    }

    /// The earliest waiter that has closed a node on the path of `node`, with its own node.
    pub(crate) fn first_before(&self, node: NodeId) -> Option<(Ticket, NodeId)> {
        self.path(node).filter_map(|step| self.nodes[step].closed_by).min()
    }

    /// Grants a waiter ahead of all others, if it would fit without `ignored` bytes that are charged to `holder`.
    pub(crate) fn overtake(
        &mut self,
        node: NodeId,
        ticket: Ticket,
        holder: NodeId,
        ignored: u64,
    ) -> bool {
        let Some(&want) = self.nodes[node].line.get(&ticket) else { return false };
        let path: Vec<_> = self.path(node).collect();
        let fits = path.iter().all(|&step| {
            let ignored = if self.is_on_path(step, holder) { ignored } else { 0 };
            let Node { charged, limit, .. } = self.nodes[step];
            charged
                .checked_add(want.at(step))
                .is_some_and(|sum| sum.saturating_sub(ignored) <= limit)
        });
        if fits {
            self.dequeue(node, ticket);
            self.grant(node, want);
            self.granted.push(ticket);
            self.overdrawn.extend(path);
            self.settle();
        }
        fits
    }

    /// Removes a request from the queue; false if `ticket` was already granted, in which case its bytes are still
    /// charged.
    pub(crate) fn cancel(&mut self, node: NodeId, ticket: Ticket) -> bool {
        let was_waiting = self.dequeue(node, ticket).is_some();
        if was_waiting {
            self.settle();
        }
        was_waiting
    }

    /// Passes over the buffers of `node` from `ticket` on, which the caller [requeues](Ledger::requeue) next. That lasts
    /// until [`Ledger::resume_buffers`], which has to come before a request that [would pause](Ledger::would_pause).
    pub(crate) fn pause_buffers(&mut self, node: NodeId, ticket: Ticket) {
        let from = self.nodes[node].paused_from.map_or(ticket, |from| from.min(ticket));
        self.set_paused(node, Some(from));
    }

    /// The buffers that wait at `node`.
    pub(crate) fn buffers(&self, node: NodeId) -> impl Iterator<Item = Ticket> {
        self.by_kind[1]
            .range((node, Ticket::FIRST)..(node + 1, Ticket::FIRST))
            .map(|&(_, ticket)| ticket)
    }

    /// Puts granted buffers back in their places; the caller releases their bytes.
    pub(crate) fn requeue(&mut self, buffers: impl Iterator<Item = (NodeId, Ticket, Want)>) {
        for (node, ticket, want) in buffers {
            self.enqueue(node, ticket, want);
        }
        self.settle();
    }

    /// Whether a new request for a buffer would stand behind a paused one.
    pub(crate) fn would_pause(&self, node: NodeId, priority: u8) -> bool {
        self.nodes[node].pauses(Ticket { priority: Reverse(priority), arrival: u64::MAX })
    }

    pub(crate) fn resume_buffers(&mut self, node: NodeId) {
        self.set_paused(node, None);
        self.settle();
    }

    pub(crate) fn can_ever_fit(&self, node: NodeId, want: Want) -> bool {
        self.check_want(node, want).is_ok()
    }

    pub(crate) fn is_waiting(&self, node: NodeId, ticket: Ticket) -> bool {
        self.nodes[node].line.contains_key(&ticket)
    }

    /// The tickets granted since the last call, in order.
    pub(crate) fn drain_granted(&mut self) -> Vec<Ticket> {
        self.served += self.granted.len() as u64;
        std::mem::take(&mut self.granted)
    }

    pub(crate) fn served(&self) -> u64 {
        self.served
    }

    /// How many bytes the root lacks for the first waiter that only the root blocks: it has room at every node below,
    /// and none of them is closed. [Uncommitting](Ledger::uncommit) that many bytes grants it; fewer grant no
    /// request. 0 if there is no such waiter. The deficit can exceed the committed bytes; then reservations must end
    /// as well.
    pub(crate) fn deficit(&self) -> u64 {
        let root = &self.nodes[ROOT];
        root.closed_for.map_or(0, |_| root.shortage())
    }

    /// Every closed node, in the order of the queue, and how many bytes it lacks for the waiter that closed it; at
    /// the root this is [`Ledger::deficit`]. Then the other overdrawn nodes with their excess.
    pub(crate) fn shortages(&self) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        let others = self.overdrawn().filter(|&node| self.nodes[node].closed_for.is_none());
        self.closed.iter().copied().chain(others).map(|node| (node, self.nodes[node].shortage()))
    }

    /// The nodes at which more bytes count than their limit allows.
    pub(crate) fn overdrawn(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.overdrawn.iter().copied()
    }

    /// By how many bytes `node` itself is overdrawn.
    pub(crate) fn excess(&self, node: NodeId) -> u64 {
        self.nodes[node].excess()
    }

    pub(crate) fn waits(&self) -> Waits {
        Waits { at_root: self.nodes[ROOT].closed_for.is_some(), any: self.waiting > 0 }
    }

    /// The bytes that count at `node`: at the root reserved and committed ones, elsewhere those reserved or used
    /// there and below.
    pub(crate) fn charged(&self, node: NodeId) -> u64 {
        self.nodes[node].charged
    }

    /// The highest value of [`Ledger::charged`] so far.
    pub(crate) fn node_peak(&self, node: NodeId) -> u64 {
        self.nodes[node].peak
    }

    pub(crate) fn reserved(&self) -> u64 {
        self.nodes[ROOT].reserved
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }

    /// The highest sum of reserved and committed bytes so far.
    pub(crate) fn peak(&self) -> u64 {
        self.nodes[ROOT].peak
    }

    /// How many requests wait.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Grants every waiter that is next, and marks the nodes that the others close.
    fn settle(&mut self) {
        if !self.overdrawn.is_empty() {
            self.overdrawn.retain(|&node| self.nodes[node].excess() > 0);
        }
        for node in self.closed.drain(..) {
            self.nodes[node].closed_for = None;
            self.nodes[node].closed_by = None;
        }
        self.first_at_root = None;
        let mut from = Bound::Unbounded;
        while let Some((&ticket, &node)) = self.heads.range((from, Bound::Unbounded)).next() {
            from = Bound::Excluded(ticket);
            if self.closed_on_path(node).is_some() {
                continue;
            }
            let want = self.nodes[node].line[&ticket];
            if let Some(full) = self.lacking(node, want) {
                self.nodes[full].closed_for = Some(want.at(full));
                self.nodes[full].closed_by = Some((ticket, node));
                self.closed.push(full);
                if full == ROOT {
                    self.first_at_root = Some(ticket);
                    break; // all later waiters need it
                }
            } else {
                self.dequeue(node, ticket);
                self.grant(node, want);
                self.granted.push(ticket);
            }
        }
    }

    fn enqueue(&mut self, node: NodeId, ticket: Ticket, want: Want) {
        let head = self.head(node);
        self.nodes[node].line.insert(ticket, want);
        self.by_kind[usize::from(want.is_buffer())].insert((node, ticket));
        self.waiting += 1;
        self.replace_head(node, head);
    }

    fn dequeue(&mut self, node: NodeId, ticket: Ticket) -> Option<Want> {
        let head = self.head(node);
        let want = self.nodes[node].line.remove(&ticket)?;
        self.by_kind[usize::from(want.is_buffer())].remove(&(node, ticket));
        self.waiting -= 1;
        self.replace_head(node, head);
        Some(want)
    }

    fn set_paused(&mut self, node: NodeId, from: Option<Ticket>) {
        let head = self.head(node);
        self.nodes[node].paused_from = from;
        self.replace_head(node, head);
    }

    /// The waiter of `node` that can be next.
    fn head(&self, node: NodeId) -> Option<Ticket> {
        let first = *self.nodes[node].line.keys().next()?;
        if self.nodes[node].pauses(first) { self.first_reservation(node) } else { Some(first) }
    }

    fn first_reservation(&self, node: NodeId) -> Option<Ticket> {
        let mut own = self.by_kind[0].range((node, Ticket::FIRST)..(node + 1, Ticket::FIRST));
        own.next().map(|&(_, ticket)| ticket)
    }

    fn replace_head(&mut self, node: NodeId, before: Option<Ticket>) {
        let head = self.head(node);
        if head != before {
            if let Some(before) = before {
                self.heads.remove(&before);
            }
            self.heads.extend(head.map(|head| (head, node)));
        }
    }

    fn grant(&mut self, node: NodeId, want: Want) {
        match want {
            Want::Reservation(bytes) => self.charge(Charge::Reserved, node, bytes),
            Want::Buffer { bytes, commit } => {
                if node != ROOT {
                    self.charge(Charge::Used, node, bytes);
                }
                self.committed += commit;
                self.nodes[ROOT].add(commit);
            }
        }
    }

    fn charge(&mut self, charge: Charge, node: NodeId, bytes: u64) {
        let reserved = if charge == Charge::Reserved { bytes } else { 0 };
        self.used += u128::from(bytes - reserved);
        let mut next = Some(node);
        while let Some(step) = next {
            let at = &mut self.nodes[step];
            next = at.parent;
            if charge.counts_at(step) {
                at.add(bytes);
                at.reserved += reserved;
            }
        }
    }

    fn discharge(&mut self, charge: Charge, node: NodeId, bytes: u64) {
        let was_charged = match charge {
            Charge::Reserved => bytes <= self.nodes[node].reserved,
            Charge::Used => u128::from(bytes) <= self.used,
        };
        // A node's sum is not below that of any node under it, so checking the lowest is enough.
        let is_at_node = !charge.counts_at(node) || bytes <= self.nodes[node].charged;
        assert!(was_charged && is_at_node, "only charged bytes are released");
        let reserved = if charge == Charge::Reserved { bytes } else { 0 };
        self.used -= u128::from(bytes - reserved);
        let mut next = Some(node);
        while let Some(step) = next {
            let at = &mut self.nodes[step];
            next = at.parent;
            if charge.counts_at(step) {
                at.charged -= bytes;
                at.reserved -= reserved;
            }
        }
    }

    /// `node` and all nodes above it, the lowest first.
    fn path(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        std::iter::successors(Some(node), |&step| self.nodes[step].parent)
    }

    pub(crate) fn is_on_path(&self, step: NodeId, of: NodeId) -> bool {
        self.path(of).any(|it| it == step)
    }

    /// The lowest node on the path that lacks room for `want`.
    fn lacking(&self, node: NodeId, want: Want) -> Option<NodeId> {
        self.path(node).find(|&step| self.nodes[step].room() < want.at(step))
    }

    fn closed_on_path(&self, node: NodeId) -> Option<NodeId> {
        self.path(node).find(|&step| self.nodes[step].closed_for.is_some())
    }

    /// The node that blocks a request at the end of the queue.
    fn stop(&self, node: NodeId, want: Want) -> Option<NodeId> {
        if want.bytes() == 0 {
            return None;
        }
        self.lacking(node, want).or_else(|| self.closed_on_path(node))
    }

    fn check_want(&self, node: NodeId, want: Want) -> Result<(), Refusal> {
        self.check_satisfiable(node, want.at(node))?;
        self.check_satisfiable(ROOT, want.at(ROOT))
    }

    fn check_satisfiable(&self, node: NodeId, bytes: u64) -> Result<(), Refusal> {
        if bytes > self.nodes[node].limit { Err(Refusal::Unsatisfiable) } else { Ok(()) }
    }

    fn short(&self, node: NodeId) -> Refusal {
        Refusal::Short { node, free: self.nodes[node].room() }
    }
}
