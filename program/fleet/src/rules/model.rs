//! Tries every order of frames, losses and seconds for one command, a worker behind a bad network,
//! and a good one.
//!
//! The connection to the far worker can break with frames under way, and can then be replaced or
//! stay broken. The command is either safe to repeat, or needs a permit to start.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use super::{ExpectedUse, FleetAction, HealthEvidence, Offer, ResultVerdict, Rules, WorkerId};
use crate::frame::{Backlog, DeliveryId};
use crate::lease::{self, Lease};

const SECOND: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(4);
/// Long enough for a ping, its late answer, and the lease after that.
const HORIZON: Duration = Duration::from_secs(8);
const FAR: WorkerId = 1;
const NEAR: WorkerId = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Frame {
    Run(DeliveryId),
    Permit(DeliveryId),
    Withdraw(DeliveryId),
    Pong(Duration),
    Ping(Duration),
    MayStart(DeliveryId),
    Returned(DeliveryId),
    Started(DeliveryId),
    Ended(DeliveryId),
    Bye,
}

/// The frames in one direction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Stream {
    backlog: Backlog<Frame>,
    /// The frames that the present connection has in flight. `None` while it is broken.
    wire: Option<VecDeque<Frame>>,
    position: u64,
    /// The frames that the reader has yet to get, as a perfect connection would deliver them.
    expected: VecDeque<Frame>,
}

impl Stream {
    fn new() -> Self {
        let mut backlog = Backlog::new();
        backlog.keep_until_confirmed();
        Self { backlog, wire: Some(VecDeque::new()), position: 0, expected: VecDeque::new() }
    }

    fn send(&mut self, frame: Frame) {
        self.backlog.append(|frames| frames.push(frame));
        self.expected.push_back(frame);
        self.write();
    }

    fn write(&mut self) {
        if let Some(wire) = &mut self.wire {
            wire.extend(self.backlog.unwritten());
            self.backlog.mark_written(self.backlog.unwritten().len());
        }
    }

    fn read(&mut self) -> Option<Frame> {
        let frame = self.wire.as_mut()?.pop_front()?;
        assert_eq!(Some(frame), self.expected.pop_front(), "a frame is lost or doubled");
        self.position += 1;
        // Only some positions are confirmed, so the sender also keeps frames that have already
        // arrived.
        if matches!(frame, Frame::Ping(_) | Frame::Pong(_)) {
            self.backlog.confirm(self.position);
        }
        Some(frame)
    }

    fn attach(&mut self) {
        assert!(self.backlog.rewind(self.position), "frames were dropped too early");
        self.wire = Some(VecDeque::new());
        self.write();
        assert_eq!(self.wire.as_ref(), Some(&self.expected), "a frame is lost or doubled");
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    now: Duration,
    rules: Rules,
    lease: Lease,
    has_ended: bool,
    has_pinged: bool,
    /// The frames to the far worker, and from it. They may arrive after the client has given up.
    down: Stream,
    up: Stream,
    /// The ticket that runs on the far worker, and the ticket that runs on the near worker.
    running: [Option<DeliveryId>; 2],
    /// The ticket that waits for its permit on the far worker.
    asking: Option<DeliveryId>,
    command: ExpectedUse,
    has_permit: bool,
    /// Whether the command has started on the far worker, and on the near worker.
    has_started: [bool; 2],
    results: u8,
}

impl World {
    fn new(may_rerun: bool) -> Self {
        let command = ExpectedUse { may_rerun, ..ExpectedUse::default() };
        let mut rules = Rules::new(SILENCE, false);
        for id in [FAR, NEAR] {
            rules.add_worker(
                Duration::ZERO,
                id,
                Offer { jobs: 1, budget_bytes: 1 << 30, ..Offer::default() },
            );
            rules.set_open(id, true);
        }
        rules.submit(1, command);
        let now = Duration::ZERO;
        let lease = Lease::new(SILENCE, now);
        Self {
            now,
            rules,
            lease,
            has_ended: false,
            has_pinged: false,
            down: Stream::new(),
            up: Stream::new(),
            running: [None; 2],
            asking: None,
            command,
            has_permit: false,
            has_started: [false; 2],
            results: 0,
        }
        .settled()
    }

    fn settled(mut self) -> Self {
        loop {
            self.rules.place(self.now, usize::MAX);
            let Some(action) = self.rules.next_action() else { break };
            match action {
                FleetAction::Run { worker: FAR, ticket, .. } => {
                    self.rules.delivered(self.now, FAR, ticket);
                    self.down.send(Frame::Run(ticket));
                }
                FleetAction::Run { ticket, .. } => {
                    self.rules.started(self.now, NEAR, ticket);
                    (self.running[1], self.has_started[1]) = (Some(ticket), true);
                }
                FleetAction::Permit { ticket, .. } => {
                    self.has_permit = true;
                    self.down.send(Frame::Permit(ticket));
                }
                FleetAction::Withdraw { ticket, .. } => self.down.send(Frame::Withdraw(ticket)),
                FleetAction::Conclude(_, ResultVerdict::Counts) => self.results += 1,
                FleetAction::Conclude(_, ResultVerdict::MayHaveRun) => {
                    assert!(self.has_permit, "it fails although it cannot have begun: {self:?}");
                    self.results += 1;
                }
                FleetAction::Conclude(number, verdict) => {
                    assert_eq!(verdict, ResultVerdict::Displaced, "a lost machine is no failure");
                    self.rules.submit(number, self.command);
                }
                FleetAction::Disconnect(_) | FleetAction::Forget(_) | FleetAction::Tell(..) => {}
            }
        }
        assert!(self.running.iter().flatten().count() <= 1, "it runs twice at once: {self:?}");
        assert!(
            self.results + u8::from(self.running[1].is_some()) <= 1,
            "a late result counts: {self:?}"
        );
        assert!(
            self.command.may_rerun || self.has_started != [true; 2],
            "it starts twice: {self:?}"
        );
        self
    }

    fn tick(&mut self) -> Option<()> {
        self.now += SECOND;
        if self.lease.is_over(self.now) {
            self.end_worker();
        }
        self.rules.record_contact(self.now, NEAR);
        self.rules.review(self.now);
        Some(())
    }

    fn end_worker(&mut self) -> Option<()> {
        (!std::mem::replace(&mut self.has_ended, true)).then_some(())?;
        self.running[0] = None;
        self.up.send(Frame::Bye);
        Some(())
    }

    fn ping(&mut self) -> Option<()> {
        (!self.has_ended && !std::mem::replace(&mut self.has_pinged, true))
            .then(|| self.up.send(Frame::Ping(self.now)))
    }

    fn read_on_worker(&mut self) -> Option<()> {
        match (!self.has_ended).then(|| self.down.read())?? {
            Frame::Run(ticket) if !self.command.may_rerun => {
                self.asking = Some(ticket);
                self.up.send(Frame::MayStart(ticket));
            }
            Frame::Run(ticket) | Frame::Permit(ticket) => {
                (self.running[0], self.has_started[0], self.asking) = (Some(ticket), true, None);
                self.up.send(Frame::Started(ticket));
            }
            Frame::Withdraw(ticket) if self.asking == Some(ticket) => {
                self.asking = None;
                self.up.send(Frame::Returned(ticket));
            }
            Frame::Pong(sent) => _ = self.lease.renew(self.now, sent),
            _ => {}
        }
        Some(())
    }

    fn read_on_client(&mut self) -> Option<()> {
        let frame = self.up.read()?;
        let now = self.now;
        self.rules.record_contact(now, FAR);
        match frame {
            Frame::Ping(sent) => {
                if self.rules.answer(now, FAR) {
                    self.down.send(Frame::Pong(sent));
                }
            }
            Frame::MayStart(ticket) => self.rules.asks_to_start(FAR, ticket),
            Frame::Returned(ticket) => self.rules.returned(now, FAR, ticket),
            Frame::Started(ticket) => self.rules.started(now, FAR, ticket),
            Frame::Ended(ticket) => self.rules.ended(now, FAR, ticket, HealthEvidence::Success),
            _ => self.rules.remove_worker(now, FAR, true),
        }
        Some(())
    }

    fn lose_carrier(&mut self) -> Option<()> {
        self.rules.is_connected(FAR).then(|| self.rules.lose(FAR))
    }

    fn break_connection(&mut self) -> Option<()> {
        self.down.wire.take()?;
        self.up.wire = None;
        self.rules.set_detached(FAR, true);
        Some(())
    }

    fn attach_again(&mut self) -> Option<()> {
        (self.down.wire.is_none() && !self.has_ended && self.rules.is_connected(FAR))
            .then_some(())?;
        self.down.attach();
        self.up.attach();
        self.rules.set_detached(FAR, false);
        Some(())
    }

    fn end_far_command(&mut self) -> Option<()> {
        self.running[0].take().map(|ticket| self.up.send(Frame::Ended(ticket)))
    }

    fn end_near_command(&mut self) -> Option<()> {
        self.running[1]
            .take()
            .map(|ticket| self.rules.ended(self.now, NEAR, ticket, HealthEvidence::Success))
    }

    /// Whether the command gets its result even if no frame ever arrives again.
    fn comes_to_an_end(mut self) -> bool {
        for _ in 0..12 {
            self.tick();
            self.end_near_command();
            self = self.settled();
        }
        self.results == 1
    }
}

type Step = fn(&mut World) -> Option<()>;

/// Visits every state that the usual steps and `more` can reach within the `horizon`.
fn explore(may_rerun: bool, horizon: Duration, more: &[Step]) {
    let usual: [Step; 6] = [
        World::tick,
        World::ping,
        World::read_on_worker,
        World::read_on_client,
        World::end_far_command,
        World::end_near_command,
    ];
    let mut seen = HashSet::new();
    let mut unvisited = vec![World::new(may_rerun)];
    while let Some(world) = unvisited.pop() {
        assert!(world.clone().comes_to_an_end(), "it waits for ever: {world:?}");
        for step in usual.iter().chain(more) {
            let mut next = world.clone();
            let next = step(&mut next).filter(|()| next.now <= horizon).map(|()| next.settled());
            unvisited.extend(next.filter(|next| seen.insert(next.clone())));
        }
    }
    assert!(seen.len() > 5000, "{}", seen.len());
}

#[test]
#[ignore = "slow"]
fn a_command_never_runs_twice_at_once_counts_once_and_ends() {
    explore(true, HORIZON, &[World::lose_carrier, World::end_worker]);
}

#[test]
#[ignore = "slow"]
fn a_command_never_starts_twice_unasked_and_fails_only_after_its_permit() {
    explore(false, lease::longest_wait(SILENCE), &[World::lose_carrier, World::end_worker]);
}

/// The horizon lets the worker's lease end, and the client give the command to the other worker.
#[test]
#[ignore = "slow"]
fn replaced_connections_lose_no_frame_and_run_no_command_twice() {
    explore(true, lease::longest_wait(SILENCE), &[World::break_connection, World::attach_again]);
}

#[test]
fn a_command_outlasts_any_number_of_short_losses_of_its_connection() {
    let mut world = World::new(false);
    world.read_on_worker();
    world.read_on_client();
    world = world.settled();
    world.read_on_worker();
    for _ in 0..10 {
        world.break_connection();
        world.tick();
        world = world.settled();
        world.attach_again();
        world.has_pinged = false;
        world.ping();
        while world.read_on_client().or_else(|| world.read_on_worker()).is_some() {}
    }
    assert_eq!(world.running, [Some(1), None]);
}
