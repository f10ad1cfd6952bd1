//! The naive model: it lists every charge and every waiter, and recomputes each sum. It has no marks or indices that
//! could be wrong.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::super::*;

/// root <- a <- aa, root <- b, a <- ab
pub(super) const PARENTS: [Option<NodeId>; 5] = [None, Some(ROOT), Some(1), Some(ROOT), Some(1)];
pub(super) const LIMITS: [u64; 5] = [100, 60, 30, 70, 60];

/// More room at the root than any request lacks.
const AMPLE: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub(super) enum Step {
    Request(NodeId, Want, u8),
    /// A free slot for the buffer that waits at the root.
    Slot,
    Overdraw(NodeId, u64),
    SetLimit(NodeId, u64),
    TryRequest(NodeId, u64),
    Cancel(usize),
    Release(usize),
    Grow(usize, u64),
    Shrink(usize, u64),
    Acquire(NodeId, u64),
    Drop(usize),
    Commit(u64),
    Uncommit(u64),
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let node = || 0..PARENTS.len();
    let bytes = || prop_oneof![4 => 0..25u64, 1 => 25..110u64];
    let which = || 0..64usize;
    let priority = || prop_oneof![3 => Just(0), 3 => 1..4u8, 1 => Just(u8::MAX)];
    let buffer = (bytes(), 0..8u64)
        .prop_map(|(bytes, waste)| Want::Buffer { bytes: bytes + 1, commit: bytes + 1 + waste });
    let want = prop_oneof![bytes().prop_map(Want::Reservation), buffer];
    let rare = prop_oneof![
        (node(), bytes()).prop_map(|(node, bytes)| Step::Overdraw(node, bytes)),
        (node(), 0..150u64).prop_map(|(node, limit)| Step::SetLimit(node, limit)),
    ];
    prop_oneof![
        6 => (node(), want, priority())
            .prop_map(|(node, want, priority)| Step::Request(node, want, priority)),
        1 => Just(Step::Slot),
        1 => rare,
        1 => (node(), bytes()).prop_map(|(node, bytes)| Step::TryRequest(node, bytes)),
        1 => which().prop_map(Step::Cancel),
        3 => which().prop_map(Step::Release),
        1 => (which(), bytes()).prop_map(|(which, bytes)| Step::Grow(which, bytes)),
        1 => (which(), bytes()).prop_map(|(which, bytes)| Step::Shrink(which, bytes)),
        2 => (node(), bytes()).prop_map(|(node, bytes)| Step::Acquire(node, bytes)),
        2 => which().prop_map(Step::Drop),
        2 => bytes().prop_map(Step::Commit),
        2 => bytes().prop_map(Step::Uncommit),
    ]
}

/// Performs all steps in both and compares after each. Then releases everything, which must grant all waiters.
pub(super) fn run(mut ledger: Ledger, steps: &[Step]) {
    let mut model = Model { limits: LIMITS, ..Model::default() };
    for step in steps {
        let excess = |ledger: &Ledger| (0..LIMITS.len()).map(|node| ledger.excess(node)).collect();
        let before: Vec<_> = excess(&ledger);
        model.take_step(&mut ledger, step);
        model.check(&mut ledger);
        let has_grown = excess(&ledger).iter().zip(&before).any(|(after, before)| after > before);
        assert!(!has_grown || matches!(step, Step::Overdraw(..) | Step::SetLimit(..)));
    }
    while model.holds_anything() || !model.line.is_empty() {
        assert!(model.holds_anything(), "a request for 0 bytes does not wait");
        for step in [Step::Release(0), Step::Drop(0), Step::Uncommit(40)] {
            model.take_step(&mut ledger, &step);
            model.check(&mut ledger);
        }
    }
    assert_eq!((ledger.reserved(), ledger.used, ledger.committed()), (0, 0, 0));
    assert!((0..LIMITS.len()).all(|node| ledger.charged(node) == 0));
    assert_eq!(ledger.waits(), Waits { at_root: false, any: false });
    assert!(ledger.heads.is_empty() && ledger.closed.is_empty());
}

#[derive(Clone, Debug)]
struct Waiter {
    /// Known once the ledger has returned it.
    ticket: Option<Ticket>,
    node: NodeId,
    want: Want,
    priority: u8,
}

#[derive(Clone, Debug, Default)]
struct Model {
    /// In the order of the queue.
    line: Vec<Waiter>,
    reserved: Vec<(NodeId, u64)>,
    used: Vec<(NodeId, u64)>,
    committed: u64,
    /// As they were set.
    limits: [u64; LIMITS.len()],
    peaks: [u64; LIMITS.len()],
    /// Granted since the last comparison.
    granted: Vec<Ticket>,
    /// Additional room at the root, to test what would happen with it.
    spare: u64,
}

impl Model {
    fn on_path(mut node: NodeId, wanted: NodeId) -> bool {
        loop {
            match PARENTS[node] {
                _ if node == wanted => return true,
                Some(parent) => node = parent,
                None => return false,
            }
        }
    }

    fn charged(&self, node: NodeId) -> u64 {
        let there = |held: &&(NodeId, u64)| Self::on_path(held.0, node);
        let reserved: u64 = self.reserved.iter().filter(there).map(|held| held.1).sum();
        let used: u64 = self.used.iter().filter(there).map(|held| held.1).sum();
        reserved + if node == ROOT { self.committed } else { used }
    }

    /// The nodes on the path, the lowest first: a parent's number is below its children's.
    fn path(node: NodeId) -> impl Iterator<Item = NodeId> {
        (0..PARENTS.len()).rev().filter(move |&step| Self::on_path(node, step))
    }

    fn limit(&self, node: NodeId) -> u64 {
        Self::path(node).map(|step| self.limits[step]).min().unwrap()
    }

    fn can_fit(&self, node: NodeId, want: Want) -> bool {
        Self::path(node).all(|step| want.at(step) <= self.limit(step))
    }

    /// The lowest node on the path that lacks room for `want`.
    fn full(&self, node: NodeId, want: Want) -> Option<NodeId> {
        Self::path(node).find(|&step| {
            let spare = if step == ROOT { self.spare } else { 0 };
            want.at(step) > 0 && self.charged(step) + want.at(step) > self.limit(step) + spare
        })
    }

    /// The next waiter to be granted: it fits, and no earlier one waits for a node that it needs.
    fn next(&self) -> Option<usize> {
        let mut closed = Vec::new();
        self.line.iter().position(|waiter| {
            if closed.iter().any(|&full| Self::on_path(waiter.node, full)) {
                return false;
            }
            let full = self.full(waiter.node, waiter.want);
            closed.extend(full);
            full.is_none()
        })
    }

    fn next_with_spare(&self, spare: u64) -> Option<usize> {
        Self { spare, ..self.clone() }.next()
    }

    fn grant(&mut self, node: NodeId, want: Want) {
        match want {
            Want::Reservation(bytes) => self.reserved.push((node, bytes)),
            Want::Buffer { bytes, commit } => {
                self.used.extend((node != ROOT).then_some((node, bytes)));
                self.committed += commit;
            }
        }
        self.note_peaks();
    }

    fn note_peaks(&mut self) {
        for node in 0..LIMITS.len() {
            self.peaks[node] = self.peaks[node].max(self.charged(node));
        }
    }

    /// Grants all possible requests; returns whether one of them has no ticket yet.
    fn settle(&mut self) -> bool {
        let mut newcomer_granted = false;
        while let Some(index) = self.next() {
            let waiter = self.line.remove(index);
            self.grant(waiter.node, waiter.want);
            match waiter.ticket {
                Some(ticket) => self.granted.push(ticket),
                None => newcomer_granted = true,
            }
        }
        newcomer_granted
    }

    /// Queues a request and grants what is possible; returns whether it was granted at once.
    fn request(&mut self, node: NodeId, want: Want, priority: u8) -> bool {
        if want.bytes() == 0 {
            return true;
        }
        self.line.push(Waiter { ticket: None, node, want, priority });
        self.line.sort_by_key(|waiter| u8::MAX - waiter.priority); // a stable sort
        self.settle()
    }

    fn holds_anything(&self) -> bool {
        !self.reserved.is_empty() || !self.used.is_empty() || self.committed > 0
    }

    /// Performs one step in both, and compares the results.
    fn take_step(&mut self, ledger: &mut Ledger, step: &Step) {
        match *step {
            Step::Request(node, want, _) if !self.can_fit(node, want) => {
                assert_eq!(ledger.request(node, want, 0), Err(Refusal::Unsatisfiable));
            }
            Step::TryRequest(node, bytes) if bytes > self.limit(node) => {
                assert_eq!(ledger.try_request(node, bytes), Err(Refusal::Unsatisfiable));
            }
            Step::Request(node, want, priority) => {
                let expected = self.request(node, want, priority);
                match ledger.request(node, want, priority).unwrap() {
                    Answer::Granted => assert!(expected),
                    Answer::Waiting(ticket) => {
                        assert!(!expected);
                        assert!(ledger.is_waiting(node, ticket));
                        let newcomer = self.line.iter_mut().find(|waiter| waiter.ticket.is_none());
                        newcomer.unwrap().ticket = Some(ticket);
                    }
                }
            }
            Step::TryRequest(node, bytes) => {
                let mut tried = self.clone();
                let expected = tried.request(node, Want::Reservation(bytes), 0);
                assert_eq!(ledger.try_request(node, bytes).is_ok(), expected);
                if expected {
                    *self = tried;
                }
            }
            Step::Cancel(which) if !self.line.is_empty() => {
                let waiter = self.line.remove(which % self.line.len());
                let ticket = waiter.ticket.unwrap();
                assert!(ledger.cancel(waiter.node, ticket));
                assert!(!ledger.cancel(waiter.node, ticket));
            }
            Step::Grow(..) | Step::Shrink(..) | Step::Release(_) if !self.reserved.is_empty() => {
                self.change_a_reservation(ledger, step);
            }
            _ => self.take_memory_step(ledger, step),
        }
    }

    fn change_a_reservation(&mut self, ledger: &mut Ledger, step: &Step) {
        let count = self.reserved.len();
        match *step {
            Step::Release(which) => {
                let (node, bytes) = self.reserved.swap_remove(which % count);
                ledger.release(Charge::Reserved, node, bytes);
            }
            Step::Grow(which, bytes) => {
                let node = self.reserved[which % count].0;
                let expected = self.full(node, Want::Reservation(bytes)).is_none();
                assert_eq!(ledger.take(Charge::Reserved, node, bytes).is_ok(), expected);
                if expected {
                    self.reserved[which % count].1 += bytes;
                }
            }
            Step::Shrink(which, bytes) => {
                let (node, held) = &mut self.reserved[which % count];
                let bytes = bytes.min(*held);
                *held -= bytes;
                ledger.release(Charge::Reserved, *node, bytes);
            }
            _ => {}
        }
    }

    fn take_memory_step(&mut self, ledger: &mut Ledger, step: &Step) {
        match *step {
            Step::Acquire(node, bytes) => {
                let fits = self.full(node, Want::Buffer { bytes, commit: 0 }).is_none();
                let expected = fits && bytes <= self.limit(node);
                let taken = ledger.take(Charge::Used, node, bytes);
                assert_eq!(taken.is_ok(), expected, "a buffer passes those in line");
                if expected {
                    self.used.push((node, bytes));
                }
            }
            Step::Drop(which) if !self.used.is_empty() => {
                let (node, bytes) = self.used.swap_remove(which % self.used.len());
                ledger.release(Charge::Used, node, bytes);
            }
            Step::Commit(bytes) => {
                let expected = self.full(ROOT, Want::Reservation(bytes)).is_none();
                assert_eq!(ledger.commit(bytes).is_ok(), expected, "so does a commit");
                self.committed += if expected { bytes } else { 0 };
            }
            Step::Uncommit(bytes) => {
                let bytes = bytes.min(self.committed);
                self.committed -= bytes;
                ledger.uncommit(bytes);
            }
            Step::Slot => {
                let first = self.next_with_spare(AMPLE);
                assert_eq!(ledger.first_at_root(), first.and_then(|at| self.line[at].ticket));
                if let Some(first) = first
                    && let Want::Buffer { bytes, .. } = self.line[first].want
                {
                    let waiter = self.line.remove(first);
                    self.grant(waiter.node, Want::Buffer { bytes, commit: 0 });
                    self.granted.extend(waiter.ticket);
                    ledger.grant_without_commit(waiter.node, ledger.first_at_root().unwrap());
                }
            }
            Step::Overdraw(node, bytes) => {
                self.grant(node, Want::Reservation(bytes));
                assert_eq!(ledger.overdraw(node, bytes), bytes);
            }
            Step::SetLimit(node, limit) => {
                self.limits[node] = limit;
                let line = std::mem::take(&mut self.line).into_iter();
                let (kept, refused): (_, Vec<_>) =
                    line.partition(|waiter| self.can_fit(waiter.node, waiter.want));
                self.line = kept;
                let mut tickets = ledger.set_limit(node, limit);
                tickets.sort();
                assert!(tickets.into_iter().eq(refused.iter().filter_map(|waiter| waiter.ticket)));
            }
            _ => {}
        }
    }

    /// Compares all visible state.
    fn check(&mut self, ledger: &mut Ledger) {
        self.note_peaks();
        self.settle();
        let granted = std::mem::take(&mut self.granted);
        assert_eq!(ledger.drain_granted(), granted, "who is granted, and in which order");
        let excess = |node| self.charged(node).saturating_sub(self.limit(node));
        assert!(ledger.overdrawn().eq((0..LIMITS.len()).filter(|&node| excess(node) > 0)));
        for node in 0..LIMITS.len() {
            assert_eq!(ledger.charged(node), self.charged(node));
            assert_eq!(ledger.node_peak(node), self.peaks[node]);
            assert_eq!((ledger.limit(node), ledger.excess(node)), (self.limit(node), excess(node)));
        }
        let reserved: u64 = self.reserved.iter().map(|held| held.1).sum();
        assert_eq!((ledger.reserved(), ledger.committed()), (reserved, self.committed));
        assert_eq!(ledger.charged(ROOT), ledger.reserved() + ledger.committed());
        assert_eq!(ledger.peak(), self.peaks[ROOT]);
        assert_eq!(ledger.waiting(), self.line.len());
        let first = |node: &Node| node.line.keys().next().copied();
        let firsts: BTreeSet<Ticket> = ledger.nodes.iter().filter_map(first).collect();
        assert!(
            ledger.heads.keys().eq(&firsts),
            "only the first waiter of each node is considered"
        );
        self.check_deficit(ledger);
    }

    /// The deficit is the least additional room at the root that would grant a request.
    fn check_deficit(&self, ledger: &Ledger) {
        let deficit = ledger.deficit();
        let any = !self.line.is_empty();
        assert_eq!(ledger.waits(), Waits { at_root: deficit > 0, any });
        if deficit == 0 {
            assert_eq!(self.next_with_spare(AMPLE), None, "no room at the root helps");
            return;
        }
        assert_eq!(self.next_with_spare(deficit - 1), None, "less grants nobody");
        let next = self.next_with_spare(deficit).expect("the deficit grants a request");
        if deficit <= self.committed {
            let mut ledger = ledger.clone();
            ledger.uncommit(deficit - 1);
            assert_eq!(ledger.drain_granted(), []);
            ledger.uncommit(1);
            assert_eq!(ledger.drain_granted(), [self.line[next].ticket.unwrap()]);
        }
    }
}
