//! The requests that wait for memory, and the rule for which of them is next.
//! `docs/reference/waiting.md` has it in words.
//!
//! Reservations wait in one *line*, and the buffers of each budget in another. Within a line, the
//! order is priority, then arrival. A request may pass earlier requests of another line if it
//! leaves them room. That is the case if they would still fit once their own line has released its
//! memory. If a request keeps waiting under this rule, the [turns] alternately tighten and relax
//! the order. Within a line, only a small buffer can [pass](passing) others.
//!
//! A request that does not fit holds back others only within the budget that is too full for it. So
//! a full child does not stop its siblings.
//!
//! This is a plain state machine without clock, lock or waker. It charges nothing: its caller
//! carries out the [`GrantPlan`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::ledger::{Ledger, NodeId, ROOT};
use passing::Passing;
use turns::{PassingRule, Turns};

#[cfg(test)]
mod model;
pub(crate) mod passing;
#[cfg(test)]
mod tests;
pub(crate) mod turns;

/// A request passes at most this many lines, and leaves room for this many requests of each. That
/// bounds the cost of a plan.
const LOOKAHEAD: usize = 32;

/// A position in the queue; lower is earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    // The fields are in the order of comparison.
    priority: Reverse<u8>,
    arrival: u64,
}

/// The memory that a caller asks for: a reservation or a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryRequest {
    pub(crate) node: NodeId,
    pub(crate) bytes: u64,
    /// The bytes that the request needs at the root. For a buffer, that is a whole span.
    pub(crate) root_bytes: u64,
    /// The size class of a buffer; `None` for a reservation.
    pub(crate) class: Option<usize>,
}

/// The memory that requests can get.
#[derive(Clone, Copy)]
pub(crate) struct Supply<'a> {
    pub(crate) ledger: &'a Ledger,
    /// Committed bytes that can be returned to the system.
    pub(crate) idle_bytes: u64,
    /// Whether a size class has a free slot.
    pub(crate) has_slot: &'a dyn Fn(usize) -> bool,
    /// The most bytes that buffers of a size class and of all smaller classes hold.
    pub(crate) held_up_to: &'a dyn Fn(usize) -> u64,
}

/// Which of the waiting requests get memory next.
#[derive(Debug, Default)]
pub(crate) struct GrantPlan {
    /// A reservation that can be granted now. The caller charges it, and then plans again.
    pub(crate) grant: Option<Ticket>,
    /// The buffer requests that may take their memory when they are polled. The memory stays free
    /// until then.
    pub(crate) called: Vec<Ticket>,
    /// For each budget, the requests that are ahead of any later request at that budget.
    ahead: BTreeMap<NodeId, Vec<Ticket>>,
    /// The budgets that lack room for a request, each with the bytes that its first such request
    /// lacks.
    pub(crate) shortages: BTreeMap<NodeId, u64>,
}

/// The waiting requests, each with the caller's data `W`.
#[derive(Debug)]
pub(crate) struct WaitQueue<W> {
    waiters: BTreeMap<Ticket, Waiter<W>>,
    /// The waiters by budget and by whether they ask for a buffer. Futures that were woken but are
    /// not being polled are left out.
    lists: BTreeMap<(NodeId, bool), BTreeSet<Ticket>>,
    /// The first waiter of each list in `lists`.
    heads: BTreeSet<Ticket>,
    /// The requests that were moved to the front to get a stuck queue moving. They go before all
    /// others, for as long as they fit.
    urged: BTreeSet<Ticket>,
    arrivals: u64,
    polls: u64,
    turns: Turns,
}

#[derive(Debug)]
pub(crate) struct Waiter<W> {
    pub(crate) request: MemoryRequest,
    pub(crate) data: W,
    /// When a review first saw this waiter. `first_since_ns` is the time since which it counts as
    /// the first request at a budget.
    seen_ns: Option<u64>,
    first_since_ns: Option<u64>,
    passing: Passing,
}

impl MemoryRequest {
    pub(crate) fn reservation(node: NodeId, bytes: u64) -> Self {
        Self { node, bytes, root_bytes: bytes, class: None }
    }

    pub(crate) fn is_buffer(self) -> bool {
        self.class.is_some()
    }

    /// The bytes that the request needs at `node`, which is on its path.
    pub(crate) fn at(self, node: NodeId) -> u64 {
        if node == ROOT { self.root_bytes } else { self.bytes }
    }

    /// The budget whose whole limit is too small for the request, if there is one.
    pub(crate) fn too_large_for(self, ledger: &Ledger) -> Option<NodeId> {
        [self.node, ROOT].into_iter().find(|&node| self.at(node) > ledger.limit(node))
    }

    fn list(self) -> (NodeId, bool) {
        (self.node, self.is_buffer())
    }

    /// Identifies the line in which the request waits: the budget for a buffer, and `None` for a
    /// reservation.
    fn line(self) -> Option<NodeId> {
        self.is_buffer().then_some(self.node)
    }
}

impl Supply<'_> {
    pub(crate) fn used(&self, node: NodeId) -> u64 {
        self.ledger.charged(node).saturating_sub(if node == ROOT { self.idle_bytes } else { 0 })
    }

    /// The budget that is too full for `request`, and how many bytes are missing there.
    fn shortage(&self, request: MemoryRequest) -> Option<(NodeId, u64)> {
        let has_slot = request.class.is_some_and(self.has_slot);
        let mut path = self.ledger.path(request.node).filter(|&node| node != ROOT || !has_slot);
        let (full, bytes) = path.find_map(|node| {
            let left = self.ledger.limit(node).saturating_sub(request.at(node));
            Some((node, self.used(node).checked_sub(left).filter(|bytes| *bytes > 0)?))
        })?;
        // A child with the same limit as its parent is full only because the parent is full. So
        // report the highest budget with that limit.
        let alike = self
            .ledger
            .path(full)
            .take_while(|&node| self.ledger.limit(node) == self.ledger.limit(full));
        Some((alike.last()?, bytes))
    }

    /// The bytes of the budget `node` that are held by the line in which `request` waits.
    fn held_by_line(&self, request: MemoryRequest, node: NodeId) -> u64 {
        match request.line() {
            None => self.ledger.reserved(node),
            Some(ROOT) => self.ledger.own_buffers(ROOT).saturating_sub(self.idle_bytes),
            Some(budget) => self.ledger.own_buffers(budget),
        }
    }
}

impl GrantPlan {
    pub(crate) fn is_empty(&self) -> bool {
        self.ahead.is_empty()
    }

    pub(crate) fn ahead_at(&self, node: NodeId) -> &[Ticket] {
        self.ahead.get(&node).map_or(&[], Vec::as_slice)
    }
}

impl<W> Default for WaitQueue<W> {
    fn default() -> Self {
        let (waiters, lists, heads, urged, turns) = Default::default();
        Self { waiters, lists, heads, urged, arrivals: 0, polls: 0, turns }
    }
}

/// The rule that decides which request is next.
impl<W> WaitQueue<W> {
    /// Decides which requests get memory next. It looks at the requests in `urged`, which were
    /// moved to the front, and then at the first request of each list, in queue order.
    pub(crate) fn plan(&mut self, supply: Supply<'_>) -> GrantPlan {
        self.urged.retain(|ticket| supply.shortage(self.waiters[ticket].request).is_none());
        let mut plan = GrantPlan::default();
        for &ticket in self.urged.iter().chain(self.heads.difference(&self.urged)) {
            let request = self.waiters[&ticket].request;
            let shortage = supply.shortage(request);
            let stop = supply.ledger.path(request.node).find(|&node| {
                let holds_back =
                    |&first: &Ticket| self.holds_back(first, (ticket, request), node, supply);
                shortage.is_some_and(|(full, _)| full == node)
                    || (!self.urged.contains(&ticket) && plan.ahead_at(node).iter().any(holds_back))
            });
            if let Some((full, bytes)) = shortage.filter(|(full, _)| stop == Some(*full)) {
                plan.shortages.entry(full).or_insert(bytes);
            }
            for node in supply.ledger.path(request.node) {
                plan.ahead.entry(node).or_default().push(ticket);
                if stop == Some(node) {
                    break;
                }
            }
            match stop {
                None if request.is_buffer() => plan.called.push(ticket),
                None => plan.grant = Some(ticket),
                Some(_) => {}
            }
            let is_far_back = plan.ahead_at(ROOT).len() >= LOOKAHEAD
                && self.turns.order(ROOT) != PassingRule::Open;
            if plan.grant.is_some() || is_far_back || plan.called.len() >= LOOKAHEAD {
                break;
            }
        }
        plan
    }

    /// Whether the request `first`, or a request behind it in its list, prevents the request
    /// `later` from taking memory of `node`.
    fn holds_back(
        &self,
        first: Ticket,
        (ticket, later): (Ticket, MemoryRequest),
        node: NodeId,
        supply: Supply<'_>,
    ) -> bool {
        let request = self.waiters[&first].request;
        if request.line() == later.line() || self.has_strict_turn(first, supply) {
            return true;
        }
        if self.turns.order(node) == PassingRule::Open {
            return false;
        }
        let list = self.lists.get(&request.list()).into_iter();
        let earlier = list.flat_map(|list| list.range(..ticket)).take(LOOKAHEAD);
        let largest = earlier.map(|it| self.waiters[it].request.at(node)).fold(0, u64::max);
        let of_others = supply.used(node).saturating_sub(supply.held_by_line(request, node));
        of_others.saturating_add(later.at(node)) > supply.ledger.limit(node).saturating_sub(largest)
    }

    fn has_strict_turn(&self, ticket: Ticket, supply: Supply<'_>) -> bool {
        let mut path = supply.ledger.path(self.waiters[&ticket].request.node);
        path.any(|node| self.turns.order(node) == PassingRule::StrictFor(ticket))
    }

    /// Returns the budget at which waiting requests hold back the request `new`, if there is one. A
    /// caller that cannot wait does not have to leave room for other lines, except during a strict
    /// turn, in which no request may pass the first one.
    pub(crate) fn obstacle(
        &mut self,
        new: MemoryRequest,
        can_wait: bool,
        supply: Supply<'_>,
    ) -> Option<NodeId> {
        let plan = self.plan(supply);
        let last = Ticket { priority: Reverse(0), arrival: u64::MAX };
        supply.ledger.path(new.node).find(|&node| {
            plan.ahead_at(node).iter().any(|&first| {
                let counts = can_wait
                    || self.waiters[&first].request.line() == new.line()
                    || self.has_strict_turn(first, supply);
                counts && self.holds_back(first, (last, new), node, supply)
            })
        })
    }

    /// Lets a request go before all others if it fits, and returns whether it fits.
    pub(crate) fn urge(&mut self, ticket: Ticket, supply: Supply<'_>) -> bool {
        let fits = self.request(ticket).is_some_and(|request| supply.shortage(request).is_none());
        self.urged.extend(fits.then_some(ticket));
        fits
    }
}

/// Adding, removing and looking up waiters.
impl<W> WaitQueue<W> {
    pub(crate) fn push(&mut self, request: MemoryRequest, priority: u8, data: W) -> Ticket {
        let ticket = Ticket { priority: Reverse(priority), arrival: self.arrivals };
        self.arrivals += 1;
        self.waiters.insert(
            ticket,
            Waiter {
                request,
                data,
                seen_ns: None,
                first_since_ns: None,
                passing: Passing::default(),
            },
        );
        self.set_listed(ticket, true);
        ticket
    }

    /// Removes a request that has got its memory.
    pub(crate) fn serve(&mut self, ticket: Ticket, ledger: &Ledger) -> Option<Waiter<W>> {
        let waiter = self.remove(ticket)?;
        ledger.path(waiter.request.node).for_each(|node| self.turns.note_served(node, ticket));
        Some(waiter)
    }

    /// Removes a request that was dropped or has failed.
    pub(crate) fn remove(&mut self, ticket: Ticket) -> Option<Waiter<W>> {
        self.set_listed(ticket, false);
        self.turns.unpolled.remove(&ticket);
        self.waiters.remove(&ticket)
    }

    /// Notes that a future is woken. If it is not polled within a second, other requests pass it.
    pub(crate) fn note_woken(&mut self, ticket: Ticket) -> Option<&mut W> {
        let waiter = self.waiters.get_mut(&ticket)?;
        self.turns.unpolled.entry(ticket).or_default();
        Some(&mut waiter.data)
    }

    pub(crate) fn is_set_aside(&self, ticket: Ticket) -> bool {
        self.request(ticket).is_some_and(|request| {
            !self.lists.get(&request.list()).is_some_and(|list| list.contains(&ticket))
        })
    }

    /// Notes that a future was polled. If it had lost its place in the queue by not being polled,
    /// it gets that place back.
    pub(crate) fn note_polled(&mut self, ticket: Ticket) -> Option<&mut W> {
        if self.turns.unpolled.remove(&ticket).is_some() {
            self.set_listed(ticket, true);
        }
        let waiter = self.waiters.get_mut(&ticket)?;
        self.polls += 1;
        waiter.passing.polled_at = self.polls;
        Some(&mut waiter.data)
    }

    pub(crate) fn request(&self, ticket: Ticket) -> Option<MemoryRequest> {
        self.waiters.get(&ticket).map(|waiter| waiter.request)
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = (Ticket, MemoryRequest)> {
        self.waiters.iter().map(|(ticket, waiter)| (*ticket, waiter.request))
    }

    pub(crate) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    fn set_listed(&mut self, ticket: Ticket, is_listed: bool) {
        let Some(request) = self.request(ticket) else { return };
        let list = self.lists.entry(request.list()).or_default();
        if let Some(head) = list.first() {
            self.heads.remove(head);
        }
        if is_listed {
            list.insert(ticket);
        } else {
            list.remove(&ticket);
            self.urged.remove(&ticket);
        }
        self.heads.extend(list.first());
        if list.is_empty() {
            self.lists.remove(&request.list());
        }
    }
}
