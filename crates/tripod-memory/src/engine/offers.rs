//! Buffers that were granted to futures which have not taken them yet.
//!
//! The owner of such a future may need that memory before it polls again, as the body of a loop over a stream does. So the
//! grant is only an *offer*. It is withdrawn for a call that would be refused otherwise, and after some time for requests
//! that wait. The request keeps its place: the later buffers of its budget pause until it is polled,
//! and that poll takes back what was offered meanwhile to later buffers of other budgets.
//!
//! The later a poll comes after a withdrawal, the longer the next offer lasts, so a future that is seldom polled is served
//! in the end. A poll that follows at once adds nothing: its owner was probably the one that waited for the memory.

use std::collections::BTreeMap;
use std::task::Waker;

use super::State;
use super::waiters::{Request, Waiter};
use crate::accounting::ledger::{Ledger, NodeId, Ticket};

/// A pause ends after this time, since the future may never be polled.
const PAUSE_NS: u64 = 1_000_000_000;
/// An offer lasts longer by this many times the lateness of the last poll, unless an earlier request waits for it.
const GROWTH: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Offers {
    standing: BTreeMap<Ticket, Offer>,
    withdrawn: BTreeMap<Ticket, Withdrawals>,
    /// The budgets whose buffers pause.
    paused: BTreeMap<NodeId, Age>,
}

#[derive(Debug)]
struct Offer {
    request: Request,
    /// See [`Withdrawals::missed_by_ns`].
    missed_by_ns: Option<u64>,
    age: Age,
    has_expired: bool,
}

#[derive(Debug, Default)]
struct Withdrawals {
    /// How long after a withdrawal the future was last polled, if it was.
    missed_by_ns: Option<u64>,
    /// The first withdrawal since the last poll.
    unseen: Option<Age>,
}

/// For how long the reviews have seen something.
#[derive(Debug, Default)]
struct Age {
    since_ns: Option<u64>,
    ns: u64,
}

impl Age {
    fn update(&mut self, now_ns: u64) -> u64 {
        self.ns = now_ns.saturating_sub(*self.since_ns.get_or_insert(now_ns));
        self.ns
    }
}

impl Offers {
    pub(super) fn is_empty(&self) -> bool {
        self.standing.is_empty() && self.withdrawn.is_empty()
    }

    pub(super) fn granted(&mut self, ticket: Ticket, waiter: &Waiter) {
        let withdrawals = self.withdrawn.get(&ticket);
        let has_waited = waiter.since.is_some() || withdrawals.is_some();
        if waiter.request.want.is_buffer() && has_waited && !waiter.is_taken {
            let offer = Offer {
                request: waiter.request,
                missed_by_ns: withdrawals.and_then(|it| it.missed_by_ns),
                age: Age::default(),
                has_expired: false,
            };
            self.standing.insert(ticket, offer);
        }
    }

    /// Notes a poll, and returns whether an offer was withdrawn since the last one.
    pub(super) fn has_missed(&mut self, ticket: Ticket) -> bool {
        let Some(withdrawals) = self.withdrawn.get_mut(&ticket) else { return false };
        withdrawals.unseen.take().map(|age| withdrawals.missed_by_ns = Some(age.ns)).is_some()
    }

    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.standing.remove(&ticket);
        self.withdrawn.remove(&ticket);
    }
}

impl State {
    /// Withdraws the latest offers that together free `lacking` bytes at `full`. Returns false if there are not enough.
    pub(super) fn withdraw_for_call(&mut self, full: NodeId, lacking: u64) -> bool {
        let (mut chosen, mut bytes) = (Vec::new(), self.unused_bytes_at(full));
        for (&ticket, offer) in self.offers.standing.iter().rev() {
            let Request { node, want, .. } = offer.request;
            let yields = offer.missed_by_ns.is_none() || offer.has_expired;
            if yields && self.ledger.is_on_path(full, node) && self.ledger.can_ever_fit(node, want)
            {
                chosen.push((ticket, offer.request));
                bytes = bytes.saturating_add(want.at(full));
                if bytes >= lacking {
                    return self.withdraw(chosen);
                }
            }
        }
        false
    }

    /// Ends the pauses that have held back another buffer for long, and returns whether there were any.
    pub(super) fn end_long_pauses(&mut self, now_ns: u64) -> bool {
        let Offers { paused, withdrawn, .. } = &mut self.offers;
        let may_be_polled = |ticket| withdrawn.get(&ticket).is_none_or(|it| it.unseen.is_none());
        let over = paused.extract_if(.., |&node, age| {
            age.update(now_ns) >= PAUSE_NS && self.ledger.buffers(node).any(may_be_polled)
        });
        let over = Vec::from_iter(over);
        over.iter().for_each(|&(node, _)| self.ledger.resume_buffers(node));
        !over.is_empty()
    }

    /// Withdraws the expired offers that requests wait behind, and returns whether there were any.
    pub(super) fn withdraw_expired(&mut self, now_ns: u64, patience_ns: u64) -> bool {
        let mut chosen = Vec::new();
        for (&ticket, offer) in &mut self.offers.standing {
            let Request { node, want, .. } = offer.request;
            let first = self.ledger.first_before(node).map(|(first, _)| first);
            let missed_by_ns =
                offer.missed_by_ns.filter(|_| first.is_none_or(|first| ticket < first));
            let lasts_ns =
                missed_by_ns.unwrap_or(0).saturating_mul(GROWTH).saturating_add(patience_ns);
            offer.has_expired = offer.age.update(now_ns) >= lasts_ns;
            if offer.has_expired && first.is_some() && self.ledger.can_ever_fit(node, want) {
                chosen.push((ticket, offer.request));
            }
        }
        let has_withdrawn = self.withdraw(chosen);
        for age in self.offers.withdrawn.values_mut().filter_map(|it| it.unseen.as_mut()) {
            age.update(now_ns);
        }
        has_withdrawn
    }

    /// Takes back the offers in overdrawn budgets. Those that the limit has made too large fail.
    pub(super) fn fit_offers_to_limits(&mut self) {
        let large = self.offers.standing.extract_if(.., |_, Offer { request, .. }| {
            !self.ledger.can_ever_fit(request.node, request.want)
        });
        for (ticket, Offer { request, .. }) in Vec::from_iter(large) {
            self.give_back_untaken(request, ticket);
            self.outcomes.insert(ticket, Err(self.too_large(request)));
        }
        self.requeue_where(|ledger, _, node| {
            ledger.overdrawn().any(|full| ledger.is_on_path(full, node))
        });
    }

    /// Gives the buffers of `node` their places back, after a future has missed its offer.
    pub(super) fn restore_order(&mut self, node: NodeId) {
        self.resume_buffers(node);
        self.requeue_where(|ledger, ticket, node| {
            ledger.first_before(node).is_some_and(|(first, _)| first < ticket)
        });
    }

    pub(super) fn resume_buffers(&mut self, node: NodeId) {
        if self.offers.paused.remove(&node).is_some() {
            self.ledger.resume_buffers(node);
        }
    }

    fn withdraw(&mut self, offers: Vec<(Ticket, Request)>) -> bool {
        // All budgets pause before any memory is free, or their later buffers would get it.
        for &(ticket, request) in &offers {
            self.offers.withdrawn.entry(ticket).or_default().unseen.get_or_insert_default();
            self.offers.paused.entry(request.node).or_default();
            self.ledger.pause_buffers(request.node, ticket);
        }
        self.requeue(&offers);
        !offers.is_empty()
    }

    fn requeue_where(&mut self, is_chosen: impl Fn(&Ledger, Ticket, NodeId) -> bool) {
        let all = self.offers.standing.iter().map(|(&ticket, offer)| (ticket, offer.request));
        let chosen = all.filter(|&(ticket, Request { node, want, .. })| {
            is_chosen(&self.ledger, ticket, node) && self.ledger.can_ever_fit(node, want)
        });
        self.requeue(&Vec::from_iter(chosen));
    }

    fn requeue(&mut self, offers: &[(Ticket, Request)]) {
        if offers.is_empty() {
            return;
        }
        for &(ticket, request) in offers {
            self.offers.standing.remove(&ticket);
            self.offers.withdrawn.entry(ticket).or_default();
            // The offer has woken the future and has counted its wait.
            let waker = Waker::noop().clone();
            self.waiters.insert(ticket, Waiter { waker, request, since: None, is_taken: false });
        }
        self.ledger
            .requeue(offers.iter().map(|&(ticket, request)| (request.node, ticket, request.want)));
        for &(ticket, request) in offers {
            self.give_back_untaken(request, ticket);
        }
    }
}
