//! Runs random programs against the queue and the ledger, as the engine does: with lines, turns and
//! late polls.

use proptest::prelude::*;

use super::passing::PassingStep;
use super::turns::TURN_NS;
use super::*;
use crate::accounting::ledger::Charge;

pub(super) const A: NodeId = 1;
pub(super) const AA: NodeId = 2;
pub(super) const B: NodeId = 3;
/// The limits of the four budgets. `A` and `B` are children of the root, and `AA` is a child of
/// `A`.
const LIMITS: [u64; 4] = [100, 60, 30, 70];
pub(super) const TICKS_PER_TURN: u64 = 4;

/// The part of the engine that carries out plans.
pub(super) struct World {
    pub(super) ledger: Ledger,
    pub(super) queue: WaitQueue<()>,
    pub(super) plan: GrantPlan,
    ticks: u64,
    /// Whether a future that probes is polled again before those that it has woken, as can happen
    /// with several threads.
    is_hasty: bool,
    /// For each request, the bytes that have passed it within its line.
    passed_bytes: BTreeMap<Ticket, u64>,
}

pub(super) fn request(node: NodeId, is_buffer: bool, bytes: u64) -> MemoryRequest {
    MemoryRequest { class: is_buffer.then_some(0), ..MemoryRequest::reservation(node, bytes) }
}

pub(super) fn supply(ledger: &Ledger) -> Supply<'_> {
    Supply { ledger, idle_bytes: 0, has_slot: &|_| false, held_up_to: &|_| u64::MAX }
}

impl World {
    pub(super) fn new() -> Self {
        let mut ledger = Ledger::new(LIMITS[ROOT]);
        for (node, parent) in [(A, ROOT), (AA, A), (B, ROOT)] {
            assert_eq!(ledger.add_node(parent, LIMITS[node]), node);
        }
        Self {
            ledger,
            queue: WaitQueue::default(),
            plan: GrantPlan::default(),
            ticks: 0,
            is_hasty: false,
            passed_bytes: BTreeMap::new(),
        }
    }

    pub(super) fn ask(&mut self, request: MemoryRequest, priority: u8) -> Ticket {
        let ticket = self.queue.push(request, priority, ());
        self.settle();
        self.poll(ticket);
        ticket
    }

    /// Returns whether the request has its memory.
    pub(super) fn poll(&mut self, ticket: Ticket) -> bool {
        self.queue.note_polled(ticket);
        self.settle();
        if !self.plan.called.contains(&ticket) {
            self.probe(ticket);
        }
        if self.plan.called.contains(&ticket) {
            self.serve(ticket);
            self.settle();
        }
        self.queue.request(ticket).is_none()
    }

    fn probe(&mut self, ticket: Ticket) {
        while let PassingStep::Wake(tickets) = self.queue.probe(ticket, supply(&self.ledger)) {
            for woken in tickets {
                self.queue.note_woken(woken);
                if woken == ticket || !self.is_hasty {
                    self.queue.note_polled(woken);
                }
            }
        }
        self.settle();
    }

    pub(super) fn release(&mut self, MemoryRequest { node, bytes, class, .. }: MemoryRequest) {
        match class {
            None => self.ledger.release(Charge::Reserved, node, bytes),
            Some(_) => {
                self.ledger.uncommit(bytes);
                self.ledger.release(Charge::Used, node, if node == ROOT { 0 } else { bytes });
            }
        }
        self.settle();
    }

    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        self.queue.review(self.ticks * TURN_NS / TICKS_PER_TURN, supply(&self.ledger));
        self.settle();
    }

    fn settle(&mut self) {
        loop {
            self.plan = self.queue.plan(supply(&self.ledger));
            self.plan.called.iter().for_each(|ticket| _ = self.queue.note_woken(*ticket));
            let Some(ticket) = self.plan.grant else { return };
            self.serve(ticket);
        }
    }

    fn serve(&mut self, ticket: Ticket) {
        let MemoryRequest { node, bytes, class, .. } =
            self.queue.serve(ticket, &self.ledger).unwrap().request;
        let earlier =
            self.queue.requests().filter(|(it, _)| *it < ticket && !self.queue.is_set_aside(*it));
        for (passed, request) in earlier.filter(|(_, it)| (it.node, it.class) == (node, class)) {
            assert!(self.is_hasty && request.is_buffer(), "it has passed its own line");
            let passed_bytes = self.passed_bytes.entry(passed).or_default();
            *passed_bytes += bytes;
            assert!(*passed_bytes + request.bytes <= LIMITS[node], "it leaves no room");
        }
        let taken = match class {
            None => self.ledger.take(Charge::Reserved, node, bytes),
            Some(_) => self.ledger.commit(bytes).and(self.ledger.take(
                Charge::Used,
                node,
                if node == ROOT { 0 } else { bytes },
            )),
        };
        assert_eq!(taken, Ok(()), "it does not fit");
    }
}

/// A simulated client. It makes its requests one after the other, holds all the memory for a while,
/// releases it, and begins again at once.
#[derive(Clone, Debug)]
struct Client {
    requests: Vec<MemoryRequest>,
    hold_ticks: u64,
    asked: Vec<Ticket>,
    held_ticks: u64,
    rounds: u32,
}

impl Client {
    fn new(requests: Vec<MemoryRequest>, hold_ticks: u64) -> Self {
        Self { requests, hold_ticks, asked: Vec::new(), held_ticks: 0, rounds: 0 }
    }

    fn step(&mut self, world: &mut World) {
        if self.asked.last().is_some_and(|ticket| !world.poll(*ticket)) {
            return;
        }
        if self.asked.len() == self.requests.len() {
            self.held_ticks += 1;
            if self.held_ticks < self.hold_ticks {
                return;
            }
            self.requests.iter().for_each(|request| world.release(*request));
            (self.asked, self.held_ticks, self.rounds) = (Vec::new(), 0, self.rounds + 1);
        }
        self.asked.push(world.ask(self.requests[self.asked.len()], 0));
    }
}

/// Whether each client gets through three rounds, while none ever stops asking.
fn all_go_on(mut world: World, mut clients: Vec<Client>) -> bool {
    (0..5000 * TICKS_PER_TURN).any(|_| {
        clients.iter_mut().for_each(|client| client.step(&mut world));
        world.tick();
        clients.iter().all(|client| client.rounds >= 3)
    })
}

/// A client with one request, which fits beside 40 bytes that are held at the root.
fn plain_client() -> impl Strategy<Value = Client> {
    let percent = prop_oneof![3 => 1..30_u64, 1 => 30..=100_u64];
    (0..LIMITS.len(), any::<bool>(), percent, 1..20_u64).prop_map(
        |(node, is_buffer, percent, ticks)| {
            Client::new(
                vec![request(node, is_buffer, (LIMITS[node].min(60) * percent).div_ceil(100))],
                ticks,
            )
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        max_shrink_time: 3000,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_request_that_fits_is_served(clients in prop::collection::vec(plain_client(), 2..12), cache in any::<Option<bool>>()) {
        let mut world = World::new();
        cache.map(|is_buffer| world.ask(request(ROOT, is_buffer, 40), 0));
        prop_assert!(all_go_on(world, clients), "a client starves");
    }

    #[test]
    fn buffers_that_pass_in_their_line_starve_nobody(clients in prop::collection::vec(plain_client(), 2..12), cache in any::<Option<bool>>()) {
        let mut world = World { is_hasty: true, ..World::new() };
        cache.map(|is_buffer| world.ask(request(ROOT, is_buffer, 40), 0));
        prop_assert!(all_go_on(world, clients), "a client starves");
    }

    /// Jobs hold multiples of 30 bytes out of 100, so there is always room for one job's second
    /// request.
    #[test]
    fn jobs_that_hold_one_sort_and_wait_for_the_other_all_go_on(
        jobs in prop::collection::vec((1..=3_u64, 0..LIMITS.len(), 1..=10_u64, 1..20_u64), 1..6),
        is_buffer: bool,
        whole in 91..=100_u64,
    ) {
        let job = |(parts, node, bytes, ticks): (u64, _, _, _)| {
            Client::new(vec![request(ROOT, is_buffer, 30 * parts), request(node, !is_buffer, bytes)], ticks)
        };
        let clients = jobs.into_iter().map(job).chain([Client::new(vec![request(ROOT, is_buffer, whole)], 1)]);
        prop_assert!(all_go_on(World::new(), clients.collect()), "a job hangs");
    }
}
