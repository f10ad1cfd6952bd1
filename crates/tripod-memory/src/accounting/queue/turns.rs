//! The queue's one timer: how long the first request at a budget has waited.
//!
//! The queue cannot tell why a request still waits. The holder of the memory may be waiting behind
//! the request, or small requests may keep taking the memory that it needs. So the queue tries both
//! remedies in turn, each time for twice as long:
//!
//! | the first request has waited | other lines |
//! |---|---|
//! | less than 1 s | pass if they leave it room |
//! | 1 to 2 s, 4 to 8 s, 16 to 32 s, … | the same, but they wait altogether if their memory is all that it lacks: the turn is *strict* |
//! | 2 to 4 s, 8 to 16 s, 32 to 64 s, … | pass whenever they fit: the turn is *open* |
//!
//! A strict turn begins again whenever the request lacks fewer bytes than ever before, since that
//! shows that the remedy works. For a request with a raised priority, the first strict turn takes
//! all of the first 8 seconds.
//!
//! If a request is served in an open turn, the next request's first second is open too. So a
//! program that depends on open turns has to wait for one only once, and not for each request.

use std::collections::BTreeMap;

use super::{Supply, Ticket, WaitQueue};
use crate::accounting::ledger::NodeId;

/// How long the first request waits before the queue first changes the rule for passing it. Later
/// turns double in length. A woken future also has this long to be polled, before other requests
/// pass it.
pub(crate) const TURN_NS: u64 = 1_000_000_000;
/// After this time, neither holding back other requests nor letting them pass has helped, and the
/// wait is reported as a standstill.
pub(crate) const STANDSTILL_NS: u64 = 8 * TURN_NS;

/// When a request may pass the requests of other lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PassingRule {
    #[default]
    Usual,
    Open,
    StrictFor(Ticket),
}

#[derive(Debug, Default)]
pub(super) struct Turns {
    now_ns: u64,
    of_budget: BTreeMap<NodeId, Turn>,
    /// The futures that were woken and not polled since, each with the time at which a review first
    /// noticed that.
    pub(super) unpolled: BTreeMap<Ticket, Option<u64>>,
    /// The time of the last review that found a waiting request or a new arrival, and the number of
    /// arrivals at that time.
    active: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    /// The first request at this budget, and the time since which it has been first. If it gives
    /// up, the next request inherits that time. Otherwise a request that is repeated after a
    /// timeout would never get a turn.
    first: Option<(Ticket, u64)>,
    age_ns: u64,
    begins_open: bool,
    /// Whether this budget, and not a budget above it, is the one that lacks room for the first
    /// request.
    is_its_stop: bool,
    /// Whether the first request would fit if the other lines held nothing.
    is_crowded_out: bool,
    /// The fewest bytes that the first request has lacked so far.
    least_lacking_bytes: Option<u64>,
}

/// The first request that waits at a budget, and how long it has been first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstWaiter {
    pub(crate) node: NodeId,
    pub(crate) first: Ticket,
    pub(crate) age_ns: u64,
}

impl FirstWaiter {
    /// Whether the wait is long enough to count as a standstill, and is now in one of the periods
    /// that are never strict.
    pub(crate) fn is_open_standstill(self) -> bool {
        self.age_ns >= STANDSTILL_NS && period(self.age_ns).is_some_and(|period| period % 2 == 1)
    }
}

/// Numbers the periods of a wait: `None` in the first second, 0 from 1 to 2 seconds, 1 from 2 to 4
/// seconds, and so on.
fn period(age_ns: u64) -> Option<u32> {
    (age_ns / TURN_NS).checked_ilog2()
}

impl Turn {
    fn order(&self) -> PassingRule {
        match (period(self.age_ns), self.first.zip(self.strict_from_ns())) {
            (None, _) if self.begins_open => PassingRule::Open,
            (_, Some(((first, _), _))) => PassingRule::StrictFor(first),
            (Some(period), _) if period % 2 == 1 => PassingRule::Open,
            _ => PassingRule::Usual,
        }
    }

    /// If the current turn is strict, which means that other lines may not pass the first request,
    /// returns how long that request had waited when the turn began.
    fn strict_from_ns(&self) -> Option<u64> {
        let (first, _) = self.first.filter(|_| self.is_crowded_out)?;
        if first.priority.0 > 0 && self.age_ns < STANDSTILL_NS {
            return Some(self.age_ns.min(if self.begins_open { TURN_NS } else { 0 }));
        }
        period(self.age_ns).filter(|period| period % 2 == 0).map(|period| TURN_NS << period)
    }

    /// Records how many bytes the first request lacks. A new minimum restarts a strict turn, and
    /// the result is then the age at which that turn began.
    fn note_lacking(&mut self, bytes: u64) -> Option<u64> {
        let before = self.least_lacking_bytes.unwrap_or(bytes);
        self.least_lacking_bytes = Some(before.min(bytes));
        self.strict_from_ns().filter(|_| bytes < before)
    }

    fn restart(&mut self) {
        *self = Self { begins_open: self.order() == PassingRule::Open, ..Self::default() };
    }
}

impl Turns {
    pub(super) fn order(&self, node: NodeId) -> PassingRule {
        self.of_budget.get(&node).map_or(PassingRule::Usual, Turn::order)
    }

    /// Whether the first request at a budget has waited long enough for the lines to take turns.
    pub(super) fn have_begun(&self, node: NodeId) -> bool {
        self.of_budget.get(&node).is_some_and(|turn| turn.age_ns >= TURN_NS)
    }

    pub(super) fn note_served(&mut self, node: NodeId, ticket: Ticket) {
        let is_first = |turn: &&mut Turn| turn.first.is_some_and(|(first, _)| first == ticket);
        self.of_budget.get_mut(&node).filter(is_first).into_iter().for_each(Turn::restart);
    }
}

impl<W> WaitQueue<W> {
    /// Advances the time, and returns the budgets at which a new turn begins. The caller then wakes
    /// all futures that wait for a buffer, to find out whether they are still being polled.
    pub(crate) fn review(&mut self, now_ns: u64, supply: Supply<'_>) -> Vec<FirstWaiter> {
        self.note_time(now_ns);
        let plan = self.plan(supply);
        self.turns.of_budget.retain(|node, turn| {
            if !plan.ahead.contains_key(node) {
                turn.restart();
            }
            turn.first.is_some() || turn.begins_open
        });
        let mut changed = Vec::new();
        for (&node, ahead) in &plan.ahead {
            let turn = self.turns.of_budget.entry(node).or_default();
            // A request keeps its waiting time when its shortage moves from one budget to another.
            let first_since =
                |ticket: &&Ticket| self.waiters[ticket].first_since_ns.unwrap_or(now_ns);
            let Some(&first) = ahead.iter().min_by_key(first_since) else { continue };
            let Some(waiter) = self.waiters.get_mut(&first) else { continue };
            let since_ns = waiter
                .first_since_ns
                .get_or_insert(turn.first.map_or(now_ns, |(_, since_ns)| since_ns));
            let request = waiter.request;
            turn.is_its_stop = supply
                .ledger
                .path(node)
                .nth(1)
                .is_none_or(|above| !plan.ahead_at(above).contains(&first));
            if let Some((full, lacking_bytes)) = supply.shortage(request) {
                let left = supply.ledger.limit(full).saturating_sub(request.at(full));
                turn.is_crowded_out = supply.held_by_line(request, full) <= left;
                if let Some(age_ns) = turn.note_lacking(lacking_bytes) {
                    *since_ns = now_ns - age_ns;
                }
            }
            turn.first = Some((first, *since_ns));
            let before_ns = std::mem::replace(&mut turn.age_ns, now_ns - *since_ns);
            if period(before_ns) != period(turn.age_ns) {
                changed.extend(self.first_waiter(node));
            }
        }
        changed
    }

    /// Gives new waiters a timestamp, and sets aside the futures that are not being polled. After a
    /// second without any request, it resets all turns.
    fn note_time(&mut self, now_ns: u64) {
        self.turns.now_ns = now_ns;
        for waiter in self.waiters.values_mut() {
            waiter.seen_ns.get_or_insert(now_ns);
        }
        let late = self.turns.unpolled.iter_mut().filter_map(|(ticket, since_ns)| {
            (now_ns - *since_ns.get_or_insert(now_ns) >= TURN_NS).then_some(*ticket)
        });
        for ticket in Vec::from_iter(late) {
            self.set_listed(ticket, false);
        }
        match self.turns.active {
            Some((since_ns, arrivals)) if self.is_empty() && arrivals == self.arrivals => {
                if now_ns - since_ns >= TURN_NS {
                    self.turns = Turns { now_ns, ..Turns::default() };
                }
            }
            None if self.is_empty() => {}
            _ => self.turns.active = Some((now_ns, self.arrivals)),
        }
    }

    /// Whether a further review can change anything.
    pub(crate) fn needs_reviews(&self) -> bool {
        !self.is_empty() || self.turns.active.is_some()
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.turns.now_ns
    }

    pub(crate) fn first_waiter(&self, node: NodeId) -> Option<FirstWaiter> {
        let turn = self.turns.of_budget.get(&node).filter(|turn| turn.is_its_stop)?;
        let (first, _) = turn.first.filter(|(first, _)| self.waiters.contains_key(first))?;
        Some(FirstWaiter { node, first, age_ns: turn.age_ns })
    }

    /// Finds a budget whose queue has not moved for `timeout_ns`, and whose first request has
    /// itself waited that long.
    pub(crate) fn stalled_for(&self, timeout_ns: u64) -> Option<FirstWaiter> {
        let mut all = self.turns.of_budget.keys().filter_map(|&node| self.first_waiter(node));
        all.find(|it| it.age_ns.min(self.waited_ns(it.first)) >= timeout_ns)
    }

    pub(crate) fn waited_ns(&self, ticket: Ticket) -> u64 {
        let seen_ns = self.waiters.get(&ticket).and_then(|waiter| waiter.seen_ns);
        seen_ns.map_or(0, |seen_ns| self.turns.now_ns - seen_ns)
    }
}
