//! Lets a small buffer pass the buffers of its own line whose futures nobody polls.
//!
//! A loop over a buffered stream does not poll the stream while its body runs. If the body waited
//! behind the stream's requests, it would wait for itself. But futures that are being polled must
//! keep their order: a stream may release a later buffer only after it has got an earlier one.
//!
//! So the small request *probes* the line: it wakes the earlier futures, and then its own. If it is
//! polled again and they were not, it passes. It probes the first future alone before all of them,
//! which keeps a busy line cheap.
//!
//! A future on another thread may just be late. So all buffers that have passed a request must
//! together leave room for it, and none passes once the first request has waited for a turn.

use super::{MemoryRequest, Supply, Ticket, WaitQueue};
use crate::accounting::ledger::{NodeId, ROOT};

/// A buffer passes at most this many others. That bounds the cost of a probe.
const PASSED_MAX: usize = 256;

/// How far a request has got with probing. The numbers are the queue's count of polls at the start
/// of the probe.
#[derive(Clone, Copy, Debug, Default)]
enum Probe {
    #[default]
    NotBegun,
    First(u64),
    All(u64),
    Over,
}

/// What a waiter remembers about passing and being passed.
#[derive(Debug, Default)]
pub(super) struct Passing {
    /// The queue's count of polls at the latest poll of this future.
    pub(super) polled_at: u64,
    probe: Probe,
    /// The sums over the buffers that have passed this one, and their largest size class.
    bytes: u64,
    root_bytes: u64,
    class: Option<usize>,
}

/// What the caller has to do for a request that was polled and is not next.
#[derive(Debug)]
pub(crate) enum PassingStep {
    Wait,
    /// Wake these futures in this order.
    Wake(Vec<Ticket>),
    /// Plan again, because the request passes.
    Pass,
}

impl Passing {
    fn add(&mut self, request: MemoryRequest) {
        self.bytes = self.bytes.saturating_add(request.bytes);
        self.root_bytes = self.root_bytes.saturating_add(request.root_bytes);
        self.class = self.class.max(request.class);
    }

    /// The most bytes of `node` that the buffers which have passed can still hold.
    fn held_bytes(&self, node: NodeId, supply: Supply<'_>) -> u64 {
        let bytes = if node == ROOT { self.root_bytes } else { self.bytes };
        bytes.min(self.class.map_or(0, supply.held_up_to))
    }
}

impl<W> WaitQueue<W> {
    /// Takes the next step of a probe, for a request that was just polled.
    pub(crate) fn probe(&mut self, ticket: Ticket, supply: Supply<'_>) -> PassingStep {
        let Some(mut earlier) = self.passable(ticket, supply) else { return PassingStep::Wait };
        let is_any_polled =
            |since| earlier.iter().any(|it| self.waiters[it].passing.polled_at > since);
        let (probe, step) = match self.waiters[&ticket].passing.probe {
            Probe::NotBegun => {
                (Probe::First(self.polls), PassingStep::Wake(vec![earlier[0], ticket]))
            }
            Probe::First(since) if self.waiters[&earlier[0]].passing.polled_at <= since => {
                earlier.push(ticket);
                (Probe::All(self.polls), PassingStep::Wake(earlier))
            }
            Probe::All(since) if !is_any_polled(since) => {
                self.pass(ticket, &earlier);
                (Probe::Over, PassingStep::Pass)
            }
            _ => (Probe::Over, PassingStep::Wait),
        };
        self.waiters.entry(ticket).and_modify(|waiter| waiter.passing.probe = probe);
        step
    }

    /// Whether a request fits into its child budget, but not into the root.
    pub(crate) fn is_short_only_at_root(&self, ticket: Ticket, supply: Supply<'_>) -> bool {
        let request = self.request(ticket).filter(|request| request.node != ROOT);
        request.and_then(|request| supply.shortage(request)).is_some_and(|(full, _)| full == ROOT)
    }

    fn pass(&mut self, ticket: Ticket, earlier: &[Ticket]) {
        let request = self.waiters[&ticket].request;
        for &passed in earlier {
            self.waiters.entry(passed).and_modify(|waiter| waiter.passing.add(request));
        }
        self.urged.insert(ticket);
    }

    /// Returns the earlier requests of a buffer's line, if there are some and the buffer may pass
    /// them all, provided that nobody polls them.
    fn passable(&mut self, ticket: Ticket, supply: Supply<'_>) -> Option<Vec<Ticket>> {
        let waiter =
            self.waiters.get(&ticket).filter(|it| !matches!(it.passing.probe, Probe::Over))?;
        let request = waiter.request;
        let is_late = supply.ledger.path(request.node).any(|node| self.turns.have_begun(node));
        if !request.is_buffer() || is_late || supply.shortage(request).is_some() {
            return None;
        }
        let earlier = self.lists.get(&request.list())?.range(..ticket);
        let earlier = Vec::from_iter(earlier.copied().take(PASSED_MAX + 1));
        let may_pass = earlier.len() <= PASSED_MAX
            && earlier.first()?.priority == ticket.priority
            && earlier.iter().any(|it| self.waiters[it].request.bytes > request.bytes)
            && earlier.iter().all(|&it| self.leaves_room(request, it, supply))
            && !self.waits_for_other_line(ticket, request, supply);
        may_pass.then_some(earlier)
    }

    /// Whether `earlier` fits beside `later`, the buffers that have passed it before, and the
    /// memory of other lines.
    fn leaves_room(&self, later: MemoryRequest, earlier: Ticket, supply: Supply<'_>) -> bool {
        let earlier = &self.waiters[&earlier];
        supply.ledger.path(later.node).all(|node| {
            let of_others = supply.used(node).saturating_sub(supply.held_by_line(later, node));
            let held = of_others.saturating_add(earlier.passing.held_bytes(node, supply));
            let left = supply.ledger.limit(node).saturating_sub(earlier.request.at(node));
            held.saturating_add(later.at(node)) <= left
        })
    }

    fn waits_for_other_line(
        &mut self,
        ticket: Ticket,
        request: MemoryRequest,
        supply: Supply<'_>,
    ) -> bool {
        let plan = self.plan(supply);
        supply.ledger.path(request.node).any(|node| {
            plan.ahead_at(node).iter().any(|&first| {
                self.waiters[&first].request.line() != request.line()
                    && self.holds_back(first, (ticket, request), node, supply)
            })
        })
    }
}
