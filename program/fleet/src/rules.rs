//! Which command runs on which worker, and which result counts. This is a plain state machine: its
//! decisions are [`FleetAction`]s.
//!
//! A command is in one place: in the queue, with one worker under one ticket, or held as a failure
//! that may be the fault of its machine. It leaves a worker only when the worker reports it, is
//! known to be gone, or has outlived its [lease]. [`placement`] chooses workers, and [`health`]
//! finds the workers on which every command fails.
//!
//! A command that must not start twice starts only with a *permit*, which its worker asks for when
//! the command has its job slot and its memory. So without a permit it has surely not begun.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::frame::DeliveryId;
use crate::lease;
use health::Health;
pub(crate) use health::HealthEvidence;

mod health;
#[cfg(test)]
mod model;
mod placement;
#[cfg(test)]
mod tests;

pub(crate) type WorkerId = u64;

/// A command fails once this many workers were lost while it ran. It also fails once
/// `DEPARTURES_MAX` workers have ended in an orderly way while it ran.
const LOSSES_MAX: u8 = 3;
const DEPARTURES_MAX: u8 = 20;
/// Once all commands are to be killed, a worker that is silent for this long counts as lost, even
/// if `--silence` is longer.
const HURRIED_SILENCE: Duration = Duration::from_secs(3);

/// The expected memory and duration of a command.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ExpectedUse {
    /// The memory that the command needs; `None` means an equal share of a worker's budget.
    pub(crate) bytes: Option<u64>,
    /// Whether the user has set `bytes`, so that a smaller reservation is not acceptable.
    pub(crate) is_given: bool,
    /// Whether the command may start again after it has begun.
    pub(crate) may_rerun: bool,
    pub(crate) duration: Option<Duration>,
}

/// The capacity that a worker offers.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Offer {
    pub(crate) jobs: usize,
    pub(crate) budget_bytes: u64,
    pub(crate) round_trip: Duration,
    /// The time after which the worker ends, and can be replaced.
    pub(crate) lifetime: Option<Duration>,
}

/// The workers that may still come.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ComingWorkers {
    /// The largest budget among the workers that may still come.
    pub(crate) budget_bytes: u64,
    /// Whether a worker is expected within seconds.
    pub(crate) is_near: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum FleetAction {
    Run {
        worker: WorkerId,
        ticket: DeliveryId,
        number: u64,
        reservation_bytes: u64,
    },
    Permit {
        worker: WorkerId,
        ticket: DeliveryId,
    },
    Withdraw {
        worker: WorkerId,
        ticket: DeliveryId,
    },
    /// Nothing more of this worker may be read or answered.
    Disconnect(WorkerId),
    /// The worker and its commands are surely gone.
    Forget(WorkerId),
    /// The command with this number is finished as far as the rules are concerned.
    Conclude(u64, ResultVerdict),
    Tell(WorkerId, HealthFinding),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ResultVerdict {
    /// The result that its worker has sent counts.
    Counts,
    /// The worker's result does not count, because the machine may be at fault. The command is to
    /// be submitted again.
    Doubted,
    /// The command's worker is gone. The command is to be submitted again.
    Displaced,
    NotRun,
    LostWorkers(u8),
    /// The worker is gone after the command, which must not start twice, had its permit.
    MayHaveRun,
    /// The command was cut off after running for most of the lifetime of a worker.
    TooLong,
    TooLarge {
        budget_bytes: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum HealthFinding {
    /// Commands keep failing on the worker. The failures are held until another worker has a
    /// result.
    Suspected,
    /// A command that has failed on the worker has succeeded elsewhere.
    Faulty,
    /// The worker is set aside, and the commands that have failed on it must not start again.
    Avoided,
    /// A command that has failed on the worker has failed elsewhere too, so the worker is not at
    /// fault.
    Cleared,
    TooSmall {
        wanted_bytes: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Rules {
    silence: Duration,
    /// Whether a failure may end the run, or starts are spaced by a delay. If so, a worker gets a
    /// command only for a free job slot, and a failure is not held back to see whether more
    /// failures follow.
    is_careful: bool,
    is_closed: bool,
    is_hurried: bool,
    pub(crate) coming_workers: ComingWorkers,
    workers: BTreeMap<WorkerId, Worker>,
    /// The workers that take commands, ordered by load: the share of their job slots that is taken,
    /// in thousandths.
    by_load: BTreeSet<(usize, WorkerId)>,
    largest_budget_bytes: u64,
    /// The workers with failures that are held and do not count yet.
    holding: BTreeSet<WorkerId>,
    queue: VecDeque<WaitingCommand>,
    /// The history of each command that has come back from a worker, by command number.
    histories: BTreeMap<u64, History>,
    tickets: DeliveryId,
    actions: VecDeque<FleetAction>,
}

#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Worker {
    pub(crate) offer: Offer,
    pub(crate) phase: WorkerPhase,
    /// Whether the worker's connection has closed and may be replaced. The worker keeps its
    /// commands meanwhile, and gets no new ones.
    pub(crate) is_detached: bool,
    arrived: Duration,
    heard: Duration,
    answered: Duration,
    /// When a command last ended on this worker, or was given back by it. At first, when the worker
    /// arrived.
    pub(crate) active: Duration,
    commands: BTreeMap<DeliveryId, Placed>,
    pub(crate) reserved_bytes: u64,
    health: Health,
    is_named_too_small: bool,
    /// How many jobs were taken from the offer because commands could not start. Each command that
    /// ends gives one back.
    withheld_jobs: usize,
    /// Whether the worker has been sent a command since its last command ended.
    is_being_refilled: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum WorkerPhase {
    /// The worker gets no commands: not yet, or no more.
    #[default]
    Closed,
    Open,
    /// The connection is lost, but the worker's commands may still run.
    Lost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct WaitingCommand {
    number: u64,
    expected_use: ExpectedUse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Placed {
    command: WaitingCommand,
    reservation_bytes: u64,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Progress {
    /// The command's files are being sent.
    Travelling,
    Delivered(Duration),
    Withdrawn,
    /// The command has its permit. The news of its start may be lost with the worker.
    Permitted,
    Started(Duration),
}

impl Placed {
    /// Whether the command must not be placed again, because it may have begun.
    fn is_spent(&self) -> bool {
        !self.command.expected_use.may_rerun
            && matches!(self.progress, Progress::Permitted | Progress::Started(_))
    }
}

#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
struct History {
    /// The workers that the command should not go to again: it could not start there, was stuck
    /// there, or has failed there while the machine seemed faulty.
    avoided: Vec<WorkerId>,
    /// The last worker that has refused the command, or on which it has failed.
    blamed: Option<WorkerId>,
    /// Whether the command has failed on a worker that was then set aside as faulty, so that its
    /// next failure counts.
    has_failed: bool,
    /// How many workers have refused the command although they have run other commands
    /// successfully.
    refusals: u8,
    withdrawals: u8,
    losses: u8,
    departures: u8,
    /// The duration of the command's longest attempt that was cut short.
    ran: Duration,
}

impl Worker {
    pub(crate) fn commands(&self) -> usize {
        self.commands.len()
    }

    /// Whether the loss of the worker would fail a command that must not start twice.
    pub(crate) fn would_fail_commands(&self) -> bool {
        self.commands.values().any(Placed::is_spent)
    }

    fn load(&self) -> usize {
        self.commands.len() * 1000 / self.offer.jobs.max(1)
    }
}

/// The methods for adding, losing and removing workers.
impl Rules {
    pub(crate) fn new(silence: Duration, is_careful: bool) -> Self {
        Self {
            silence,
            is_careful,
            is_closed: false,
            is_hurried: false,
            coming_workers: ComingWorkers::default(),
            workers: BTreeMap::new(),
            by_load: BTreeSet::new(),
            largest_budget_bytes: 0,
            holding: BTreeSet::new(),
            queue: VecDeque::new(),
            histories: BTreeMap::new(),
            tickets: 0,
            actions: VecDeque::new(),
        }
    }

    pub(crate) fn next_action(&mut self) -> Option<FleetAction> {
        self.actions.pop_front()
    }

    pub(crate) fn worker(&self, id: WorkerId) -> Option<&Worker> {
        self.workers.get(&id)
    }

    pub(crate) fn workers(&self) -> impl Iterator<Item = (WorkerId, &Worker)> {
        self.workers.iter().map(|(id, worker)| (*id, worker))
    }

    /// Adds a worker that is ready.
    pub(crate) fn add_worker(&mut self, now: Duration, id: WorkerId, offer: Offer) {
        let arrived = now;
        let heard = now;
        let answered = now;
        let active = now;
        self.workers
            .insert(id, Worker { offer, arrived, heard, answered, active, ..Worker::default() });
    }

    /// Sets whether a connected worker gets new commands.
    pub(crate) fn set_open(&mut self, id: WorkerId, is_open: bool) {
        if self.is_connected(id) {
            self.set_phase(id, if is_open { WorkerPhase::Open } else { WorkerPhase::Closed });
        }
    }

    /// Notes that a worker's connection has closed, or has been replaced. Its silence and its lease
    /// keep counting as before.
    pub(crate) fn set_detached(&mut self, id: WorkerId, is_detached: bool) {
        self.change(id, |worker| worker.is_detached = is_detached);
    }

    pub(crate) fn silent_for(&self, now: Duration, id: WorkerId) -> Duration {
        self.workers.get(&id).map_or(Duration::ZERO, |worker| now.saturating_sub(worker.heard))
    }

    fn set_phase(&mut self, id: WorkerId, phase: WorkerPhase) {
        self.change(id, |worker| worker.phase = phase);
        let usable = self.workers.values().filter(|worker| worker.phase != WorkerPhase::Lost);
        self.largest_budget_bytes = usable.map(|it| it.offer.budget_bytes).max().unwrap_or(0);
    }

    fn change<T>(&mut self, id: WorkerId, change: impl FnOnce(&mut Worker) -> T) -> Option<T> {
        let worker = self.workers.get_mut(&id)?;
        self.by_load.remove(&(worker.load(), id));
        let result = change(worker);
        let takes_commands = worker.phase == WorkerPhase::Open && !worker.is_detached;
        self.by_load.extend(takes_commands.then(|| (worker.load(), id)));
        Some(result)
    }

    pub(crate) fn is_connected(&self, id: WorkerId) -> bool {
        self.workers.get(&id).is_some_and(|worker| worker.phase != WorkerPhase::Lost)
    }

    pub(crate) fn record_contact(&mut self, now: Duration, id: WorkerId) {
        self.workers.entry(id).and_modify(|worker| worker.heard = now);
    }

    /// Returns whether to answer a worker's ping, and if so records the time of the answer.
    pub(crate) fn answer(&mut self, now: Duration, id: WorkerId) -> bool {
        let worker = self.workers.get_mut(&id).filter(|worker| worker.phase != WorkerPhase::Lost);
        worker.map(|worker| worker.answered = now).is_some()
    }

    /// Restarts the silence timers of all workers. Call it after the client itself was suspended,
    /// since it could not hear them meanwhile.
    pub(crate) fn excuse_silence(&mut self, now: Duration) {
        self.workers.values_mut().for_each(|worker| worker.heard = now);
    }

    /// Marks a worker as lost, disconnects it, and lets its held failures count. The worker may
    /// live on, so it keeps its commands, unless the run starts no more commands.
    pub(crate) fn lose(&mut self, id: WorkerId) {
        if self.is_connected(id) {
            self.set_phase(id, WorkerPhase::Lost);
            self.accept_held(id);
            self.actions.push_back(FleetAction::Disconnect(id));
        }
        if self.is_closed {
            // Nothing will run again, so there is no reason to wait.
            self.take_commands(id).into_values().for_each(|placed| self.abandon(placed));
        }
    }

    /// When the commands of a lost worker have surely ended.
    pub(crate) fn lease_end(&self, worker: &Worker) -> Duration {
        worker.answered.saturating_add(lease::longest_wait(self.silence))
    }

    /// Removes a worker that has ended together with its commands. Commands that have not begun go
    /// back to the queue. `is_orderly` is false if the worker was lost, and true if it has reported
    /// every start.
    pub(crate) fn remove_worker(&mut self, now: Duration, id: WorkerId, is_orderly: bool) {
        self.lose(id);
        let commands = self.take_commands(id);
        let Some(worker) = self.workers.remove(&id) else { return };
        for Placed { command, progress, .. } in commands.into_values().rev() {
            match progress {
                Progress::Started(started) => {
                    let ran = worker.heard.min(now).saturating_sub(started);
                    let verdict = self.cut_off(command, ran, worker.offer, is_orderly);
                    self.conclude(command.number, verdict);
                }
                Progress::Permitted if !is_orderly => {
                    self.conclude(command.number, ResultVerdict::MayHaveRun);
                }
                _ => self.queue.push_front(command),
            }
        }
        self.actions.push_back(FleetAction::Forget(id));
    }

    /// Notes that a command `ran` for this long until its worker ended, and decides whether it is
    /// to be submitted again.
    fn cut_off(
        &mut self,
        command: WaitingCommand,
        ran: Duration,
        offer: Offer,
        is_orderly: bool,
    ) -> ResultVerdict {
        let history = self.histories.entry(command.number).or_default();
        history.ran = history.ran.max(ran);
        *if is_orderly { &mut history.departures } else { &mut history.losses } += 1;
        if offer.lifetime.is_some_and(|time| history.ran > time / 5 * 4) {
            ResultVerdict::TooLong
        } else if !command.expected_use.may_rerun {
            ResultVerdict::MayHaveRun
        } else if history.losses >= LOSSES_MAX || history.departures >= DEPARTURES_MAX {
            ResultVerdict::LostWorkers(history.losses + history.departures)
        } else {
            ResultVerdict::Displaced
        }
    }

    fn take_commands(&mut self, id: WorkerId) -> BTreeMap<DeliveryId, Placed> {
        let take = |worker: &mut Worker| {
            worker.reserved_bytes = 0;
            std::mem::take(&mut worker.commands)
        };
        self.change(id, take).unwrap_or_default()
    }

    fn abandon(&mut self, placed: Placed) {
        let verdict = match placed.progress {
            _ if placed.is_spent() => ResultVerdict::MayHaveRun,
            Progress::Started(_) => ResultVerdict::Displaced,
            _ => ResultVerdict::NotRun,
        };
        self.conclude(placed.command.number, verdict);
    }

    /// Applies the time limits: loses silent workers, removes workers whose lease has ended, judges
    /// held failures, and withdraws stuck commands.
    pub(crate) fn review(&mut self, now: Duration) {
        let silence =
            if self.is_hurried { self.silence.min(HURRIED_SILENCE) } else { self.silence };
        let is_due = |(_, worker): &(WorkerId, &Worker)| match worker.phase {
            WorkerPhase::Lost => now >= self.lease_end(worker),
            _ => now >= worker.heard.saturating_add(silence),
        };
        for id in Vec::from_iter(self.workers().filter(is_due).map(|(id, _)| id)) {
            if self.is_connected(id) { self.lose(id) } else { self.remove_worker(now, id, false) }
        }
        self.judge_all(now);
        self.withdraw_stuck(now);
    }
}

/// The methods for submitting, tracking and concluding commands.
impl Rules {
    pub(crate) fn submit(&mut self, number: u64, expected_use: ExpectedUse) {
        match self.histories.contains_key(&number) {
            _ if self.is_closed => self.conclude(number, ResultVerdict::NotRun),
            true => self.queue.push_front(WaitingCommand { number, expected_use }),
            false => self.queue.push_back(WaitingCommand { number, expected_use }),
        }
    }

    pub(crate) fn waiting(&self) -> impl ExactSizeIterator<Item = ExpectedUse> {
        self.queue.iter().map(|waiting| waiting.expected_use)
    }

    /// The command that a frame with this ticket is about; `None` if the frame is late or false.
    pub(crate) fn number_of(&self, id: WorkerId, ticket: DeliveryId) -> Option<u64> {
        let worker = self.workers.get(&id).filter(|worker| worker.phase != WorkerPhase::Lost)?;
        Some(worker.commands.get(&ticket)?.command.number)
    }

    fn progress(&mut self, id: WorkerId, ticket: DeliveryId) -> Option<&mut Progress> {
        Some(&mut self.workers.get_mut(&id)?.commands.get_mut(&ticket)?.progress)
    }

    pub(crate) fn delivered(&mut self, now: Duration, id: WorkerId, ticket: DeliveryId) {
        if let Some(progress @ Progress::Travelling) = self.progress(id, ticket) {
            *progress = Progress::Delivered(now);
        }
    }

    /// Answers a worker's request for a permit. A worker on which commands keep failing has to give
    /// the command back instead, and a withdrawn command needs no further answer.
    pub(crate) fn asks_to_start(&mut self, id: WorkerId, ticket: DeliveryId) {
        if !self.is_connected(id) {
            return;
        }
        if self.workers[&id].health.awaits_verdict() {
            self.withdraw(id, |it| it == ticket);
        } else if let Some(progress @ Progress::Delivered(_)) = self.progress(id, ticket) {
            *progress = Progress::Permitted;
            self.actions.push_back(FleetAction::Permit { worker: id, ticket });
        }
    }

    pub(crate) fn started(&mut self, now: Duration, id: WorkerId, ticket: DeliveryId) {
        self.progress(id, ticket).into_iter().for_each(|it| *it = Progress::Started(now));
    }

    /// Handles a command that a worker gives back unstarted: puts it at the front of the queue,
    /// unless the run starts no more commands.
    pub(crate) fn returned(&mut self, now: Duration, id: WorkerId, ticket: DeliveryId) {
        let Some(placed) = self.take(now, id, ticket) else { return };
        if matches!(placed.progress, Progress::Started(_)) {
            return self.abandon(placed);
        }
        if self.is_closed {
            return self.conclude(placed.command.number, ResultVerdict::NotRun);
        }
        if placed.progress == Progress::Withdrawn {
            let history = self.histories.entry(placed.command.number).or_default();
            history.withdrawals = history.withdrawals.saturating_add(1);
            history.avoided.push(id);
        }
        self.queue.push_front(placed.command);
    }

    fn take(&mut self, now: Duration, id: WorkerId, ticket: DeliveryId) -> Option<Placed> {
        self.number_of(id, ticket)?;
        self.change(id, |worker| {
            let placed = worker.commands.remove(&ticket)?;
            worker.is_being_refilled = false;
            (worker.reserved_bytes, worker.active) =
                (worker.reserved_bytes - placed.reservation_bytes, now);
            Some(placed)
        })?
    }

    fn conclude(&mut self, number: u64, verdict: ResultVerdict) {
        if !matches!(verdict, ResultVerdict::Doubted | ResultVerdict::Displaced) {
            self.histories.remove(&number);
        }
        self.actions.push_back(FleetAction::Conclude(number, verdict));
    }

    /// Starts no more commands: the waiting commands end as not run, and workers are asked to give
    /// back the commands that they have not started.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        while let Some(waiting) = self.queue.pop_front() {
            self.conclude(waiting.number, ResultVerdict::NotRun);
        }
        for id in Vec::from_iter(self.workers.keys().copied()) {
            self.accept_held(id);
            if self.is_connected(id) { self.withdraw(id, |_| true) } else { self.lose(id) }
        }
    }

    /// Shortens the wait for silent workers, because all commands are being killed.
    pub(crate) fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// Asks a worker to give back the commands that have not started, and for whose tickets
    /// `is_wanted` returns true.
    fn withdraw(&mut self, id: WorkerId, is_wanted: impl Fn(DeliveryId) -> bool) {
        let commands =
            self.workers.get_mut(&id).into_iter().flat_map(|it| it.commands.iter_mut().rev());
        let waits = |placed: &Placed| {
            matches!(placed.progress, Progress::Travelling | Progress::Delivered(_))
        };
        for (&ticket, placed) in commands.filter(|(ticket, it)| waits(it) && is_wanted(**ticket)) {
            placed.progress = Progress::Withdrawn;
            self.actions.push_back(FleetAction::Withdraw { worker: id, ticket });
        }
    }
}
