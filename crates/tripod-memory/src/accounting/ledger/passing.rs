//! Which waiters may pass those that have closed their path.
//!
//! Code that holds a reservation often waits for a buffer, and the other way round. In a strict order it would wait for
//! ever behind a request that needs its memory. So a request passes while the *other* kind alone keeps the first one
//! waiting, as long as its own kind leaves room for that one. The second condition keeps the two kinds from taking
//! turns, so the first request is not starved. Other cases end when the [queue opens](crate::accounting::standstills).
//!
//! A reservation never passes one that has closed its path, nor does a request pass one of its own kind and node.

use super::{Charge, Ledger, Node, NodeId, ROOT, Refusal, Ticket, Want};

/// A waiter that may pass, and has room everywhere below the root.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Passer {
    pub(crate) node: NodeId,
    pub(crate) ticket: Ticket,
    /// How many bytes the root lacks for it.
    pub(crate) deficit: u64,
}

impl Ledger {
    /// The waiters that have closed a node, in order, each with that node.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = (Ticket, NodeId)> {
        self.closed.iter().filter_map(|&node| Some((self.nodes[node].closed_by?.0, node)))
    }

    /// `idle` committed bytes do not count as buffers. The queues behind the waiters in `open` are open.
    pub(crate) fn passers(&self, idle: u64, open: &[Ticket]) -> impl Iterator<Item = Passer> {
        let lets_pass = move |step, want| self.lets_pass(step, want, idle, open);
        [Want::Buffer { bytes: 0, commit: 0 }, Want::Reservation(0)]
            .into_iter()
            .filter(|least| !self.by_kind[usize::from(least.is_buffer())].is_empty())
            // This spares a walk through many closed nodes in programs that use one kind.
            .filter(|_| {
                !self.by_kind[1].is_empty()
                    && (self.reserved() > 0 || !self.by_kind[0].is_empty() || !open.is_empty())
            })
            .filter(move |&least| self.closed.iter().any(|&step| lets_pass(step, least)))
            .flat_map(|least| self.heads_of_kind(least.is_buffer()))
            .filter_map(move |(node, ticket)| {
                let (want, root) = (self.nodes[node].line[&ticket], &self.nodes[ROOT]);
                let may_pass = self.lacking(node, want).is_none_or(|full| full == ROOT)
                    && self.path(node).all(|step| lets_pass(step, want));
                let deficit =
                    want.at(ROOT).saturating_sub(root.room()).saturating_add(root.excess());
                may_pass.then_some(Passer { node, ticket, deficit })
            })
    }

    /// Reserves `bytes` as a passer, if there is room. `None` if they must not pass.
    pub(crate) fn try_to_pass(
        &mut self,
        node: NodeId,
        bytes: u64,
        idle: u64,
        open: &[Ticket],
    ) -> Option<Result<(), Refusal>> {
        let may_pass = self.first_reservation(node).is_none()
            && self
                .path(node)
                .all(|step| self.lets_pass(step, Want::Reservation(bytes), idle, open));
        may_pass.then(|| self.take(Charge::Reserved, node, bytes))
    }

    /// The first waiter of a kind at each node.
    fn heads_of_kind(&self, is_buffer: bool) -> impl Iterator<Item = (NodeId, Ticket)> {
        let waiters = &self.by_kind[usize::from(is_buffer)];
        let next = |&(node, _): &_| waiters.range((node + 1, Ticket::FIRST)..).next().copied();
        std::iter::successors(waiters.first().copied(), next)
            .filter(move |&(node, ticket)| !(is_buffer && self.nodes[node].pauses(ticket)))
    }

    fn lets_pass(&self, step: NodeId, want: Want, idle: u64, open: &[Ticket]) -> bool {
        let Node { charged, reserved, limit, closed_by, .. } = self.nodes[step];
        let Some((ticket, node)) = closed_by else { return true };
        let first = self.nodes[node].line[&ticket];
        let buffers = (charged - reserved).saturating_sub(if step == ROOT { idle } else { 0 });
        let (own, other) = if want.is_buffer() { (buffers, reserved) } else { (reserved, buffers) };
        let tolerated = limit - first.at(step);
        let is_harmless = other > tolerated && own.saturating_add(want.at(step)) <= tolerated;
        (want.is_buffer() || first.is_buffer())
            && (is_harmless || open.binary_search(&ticket).is_ok())
    }
}
