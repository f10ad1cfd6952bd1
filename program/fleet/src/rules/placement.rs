//! Chooses a worker for each waiting command.
//!
//! A command goes to the least loaded worker. A command that needs more than an equal share goes
//! where it fits most tightly, and if it fits nowhere now, one worker is kept free for it. Short
//! commands are sent ahead, before a job slot is free, so that no slot waits for the network.

use std::time::Duration;

use tripod_runner::RESERVATION_BYTES_MIN;

use super::{
    ExpectedUse, FleetAction, HealthFinding, History, LOSSES_MAX, Placed, Progress, ResultVerdict,
    Rules, WaitingCommand, Worker, WorkerId, WorkerPhase,
};

/// The load of a worker whose job slots are all taken. Loads are in thousandths.
const FULL: usize = 1000;
/// A command is short if it takes at most this duration, or at most this number of round trips.
const SHORT: (Duration, u32) = (Duration::from_millis(100), 20);
/// Each job slot is sent enough short commands in advance to last for two round trips plus this
/// time.
const AHEAD_MARGIN: Duration = Duration::from_millis(10);
/// The most commands that are sent in advance for each job slot. A worker that is being refilled
/// gets twice as many.
const AHEAD_MAX: usize = 32;
/// How many of the least loaded workers are tried for a short command that is sent before a job
/// slot is free. If none takes it, the command keeps waiting. It also limits the search for idle
/// workers to report as too small.
const AHEAD_TRIES: usize = 16;
/// A command that has not started after this time goes to a worker with a free job slot. The time
/// doubles with each move.
const STUCK_AFTER: Duration = Duration::from_secs(1);

/// A waiting command, with its requirements for a worker.
struct Request<'a> {
    expected_use: ExpectedUse,
    history: Option<&'a History>,
    /// Whether a trusted worker for this command exists or is expected soon. If so, the command
    /// does not go to a worker that is avoided or set aside.
    requires_trusted_worker: bool,
}

impl History {
    /// Whether the command must run alone on a worker. That is so when one more lost worker would
    /// make it fail, to show whether this command kills its workers or another command beside it
    /// does.
    fn runs_alone(&self) -> bool {
        self.losses + 1 >= LOSSES_MAX
    }
}

impl Worker {
    fn free_bytes(&self) -> u64 {
        self.offer.budget_bytes.saturating_sub(self.reserved_bytes)
    }

    fn share_bytes(&self) -> u64 {
        (self.offer.budget_bytes / self.offer.jobs.max(1) as u64)
            .max(RESERVATION_BYTES_MIN)
            .min(self.offer.budget_bytes)
    }

    fn reservation_bytes(&self, expected_use: ExpectedUse) -> u64 {
        expected_use.bytes.unwrap_or_else(|| self.share_bytes())
    }

    /// Whether the worker has enough memory and remaining lifetime for a command. A new worker
    /// always counts as having enough time.
    fn is_enough_for(&self, now: Duration, expected_use: ExpectedUse) -> bool {
        let has_time = |(lifetime, duration): (Duration, Duration)| {
            now.saturating_sub(self.arrived) + duration.min(lifetime / 10 * 9) <= lifetime
        };
        self.reservation_bytes(expected_use) <= self.offer.budget_bytes
            && self.offer.lifetime.zip(expected_use.duration).is_none_or(has_time)
    }

    fn takes_ahead(&self, duration: Duration) -> bool {
        let round_trip = self.offer.round_trip;
        let each =
            (2 * round_trip + AHEAD_MARGIN).as_micros().div_ceil(duration.as_micros().max(1));
        // Each write wakes ssh and sshd, so a worker that is written to anyway gets twice as many
        // commands.
        let each = (each as usize).min(AHEAD_MAX) * if self.is_being_refilled { 2 } else { 1 };
        duration <= SHORT.0.max(SHORT.1 * round_trip)
            && self.commands.len() < self.offer.jobs * (1 + each)
    }

    /// Whether the command's history allows this worker: the command does not avoid it, and a
    /// command that has failed goes only to a worker that has had a success.
    fn is_trusted_with(&self, id: WorkerId, history: Option<&History>) -> bool {
        history.is_none_or(|it| {
            !it.avoided.contains(&id) && (!it.has_failed || self.health.is_proven())
        })
    }
}

impl Rules {
    /// The largest budget that a command can get.
    pub(crate) fn largest_budget_bytes(&self) -> u64 {
        self.largest_budget_bytes.max(self.coming_workers.budget_bytes)
    }

    /// Applies a new offer of a worker under `-j auto`. Commands of unknown size then have smaller
    /// or larger shares.
    pub(crate) fn set_jobs(&mut self, id: WorkerId, jobs: usize) {
        self.change(id, |worker| {
            let allowed = if worker.withheld_jobs > 0 { worker.offer.jobs } else { jobs };
            (worker.offer.jobs, worker.withheld_jobs) =
                (jobs.min(allowed), jobs.saturating_sub(allowed));
            let share_bytes = worker.share_bytes();
            let is_unknown = |it: &&mut Placed| it.command.expected_use.bytes.is_none();
            for placed in worker.commands.values_mut().filter(is_unknown) {
                placed.reservation_bytes = share_bytes;
            }
            worker.reserved_bytes = worker.commands.values().map(|it| it.reservation_bytes).sum();
        });
    }

    /// Sends up to `count_max` waiting commands to workers, and returns their number.
    pub(crate) fn place(&mut self, now: Duration, count_max: usize) -> usize {
        let mut index = 0;
        let mut count = 0;
        let mut kept = None;
        while let Some(&command) = self.queue.get(index).filter(|_| count < count_max) {
            let budget_bytes = self.largest_budget_bytes();
            if command.expected_use.is_given
                && budget_bytes > 0
                && command.expected_use.bytes > Some(budget_bytes)
            {
                self.queue.remove(index);
                self.conclude(command.number, ResultVerdict::TooLarge { budget_bytes });
                continue;
            }
            let request = self.request(command);
            // Only the first command in the queue may be sent ahead. Otherwise later commands would
            // keep all job slots busy, and the first would never get one.
            if let Some(id) = self.choose(now, &request, kept, index == 0 && !self.is_careful) {
                let expected_use = request.expected_use;
                self.queue.remove(index);
                self.send(id, command, expected_use);
                count += 1;
            } else if self.by_load.first().is_none_or(|(load, _)| *load >= FULL) {
                break;
            } else {
                let suitable = || self.open().filter(|(id, it)| self.suits(now, *id, it, &request));
                kept = kept.or_else(|| Some(suitable().max_by_key(|(_, it)| it.free_bytes())?.0));
                index += 1;
            }
        }
        count
    }

    /// The open workers, the least loaded first.
    pub(super) fn open(&self) -> impl Iterator<Item = (WorkerId, &Worker)> {
        self.by_load.iter().map(|(_, id)| (*id, &self.workers[id]))
    }

    fn request(&self, command: WaitingCommand) -> Request<'_> {
        let history = self.histories.get(&command.number);
        let ran = history.map(|history| history.ran + history.ran / 4).filter(|ran| !ran.is_zero());
        let bytes = command.expected_use.bytes.map(|bytes| bytes.min(self.largest_budget_bytes()));
        let expected_use = ExpectedUse {
            bytes,
            duration: command.expected_use.duration.max(ran),
            ..command.expected_use
        };
        Request {
            expected_use,
            history,
            requires_trusted_worker: self.has_better_worker(expected_use, history),
        }
    }

    pub(super) fn has_better_worker(
        &self,
        expected_use: ExpectedUse,
        history: Option<&History>,
    ) -> bool {
        let is_better = |(id, worker): (WorkerId, &Worker)| {
            !worker.health.is_set_aside()
                && worker.is_trusted_with(id, history)
                && worker.reservation_bytes(expected_use) <= worker.offer.budget_bytes
        };
        self.coming_workers.is_near || self.open().any(is_better)
    }

    fn suits(&self, now: Duration, id: WorkerId, worker: &Worker, request: &Request<'_>) -> bool {
        let is_trusted = || {
            worker.is_trusted_with(id, request.history)
                && worker.health.may_try(now, worker.commands.is_empty())
        };
        worker.is_enough_for(now, request.expected_use)
            && !worker.health.awaits_verdict()
            && worker.commands.values().next().is_none_or(|other| {
                ![request.history, self.histories.get(&other.command.number)]
                    .into_iter()
                    .flatten()
                    .any(History::runs_alone)
            })
            && (!request.requires_trusted_worker || is_trusted())
    }

    fn choose(
        &self,
        now: Duration,
        request: &Request<'_>,
        kept: Option<WorkerId>,
        may_go_ahead: bool,
    ) -> Option<WorkerId> {
        let expected_use = request.expected_use;
        let suits =
            |(id, it): &(WorkerId, &Worker)| kept != Some(*id) && self.suits(now, *id, it, request);
        let free = self.open().take_while(|(_, worker)| worker.load() < FULL);
        let mut fitting = free
            .filter(|(_, it)| it.reservation_bytes(expected_use) <= it.free_bytes())
            .filter(suits);
        let chosen = match fitting.next() {
            Some(first) if expected_use.bytes > Some(first.1.share_bytes()) => {
                [first].into_iter().chain(fitting).min_by_key(|(_, worker)| worker.free_bytes())
            }
            Some(first) => Some(first),
            None => {
                let duration = expected_use.duration.filter(|_| may_go_ahead)?;
                self.open().take(AHEAD_TRIES).filter(suits).find(|(_, it)| it.takes_ahead(duration))
            }
        };
        Some(chosen?.0)
    }

    fn send(&mut self, id: WorkerId, command: WaitingCommand, expected_use: ExpectedUse) {
        self.tickets += 1;
        let ticket = self.tickets;
        let number = command.number;
        let action = self.change(id, |worker| {
            let reservation_bytes = worker.reservation_bytes(expected_use);
            worker.reserved_bytes += reservation_bytes;
            worker.is_being_refilled = true;
            worker.commands.insert(
                ticket,
                Placed { command, reservation_bytes, progress: Progress::Travelling },
            );
            FleetAction::Run { worker: id, ticket, number, reservation_bytes }
        });
        self.actions.extend(action);
        // Report workers that are too small for this command, but only idle ones. They come first
        // in the order by load.
        let idle =
            self.open().take(AHEAD_TRIES).take_while(|(_, worker)| worker.commands.is_empty());
        let is_news =
            |worker: &Worker| !worker.is_named_too_small && worker.offer.lifetime.is_none();
        let small =
            idle.filter(|(_, it)| is_news(it) && expected_use.bytes > Some(it.offer.budget_bytes));
        for id in Vec::from_iter(small.map(|(id, _)| id)) {
            self.change(id, |worker| worker.is_named_too_small = true);
            let wanted_bytes = expected_use.bytes.unwrap_or(0);
            self.actions.push_back(FleetAction::Tell(id, HealthFinding::TooSmall { wanted_bytes }));
        }
    }

    /// Whether commands wait, but the worker is too small or too near its end for all of them.
    pub(crate) fn is_outgrown(&self, now: Duration, worker: &Worker) -> bool {
        let fits = |command: &WaitingCommand| {
            worker.is_enough_for(now, self.request(*command).expected_use)
        };
        !self.queue.is_empty() && !self.queue.iter().any(fits)
    }

    /// While a worker has a free job slot, takes back commands that are stuck on workers. A command
    /// can be stuck behind a command that takes longer than expected, or waiting for memory that
    /// other programs of that machine hold.
    pub(super) fn withdraw_stuck(&mut self, now: Duration) {
        if !self.queue.is_empty() || self.by_load.first().is_none_or(|(load, _)| *load >= FULL) {
            return;
        }
        let has_started = |placed: &Placed| matches!(placed.progress, Progress::Started(_));
        let has_room = |(_, it): &(WorkerId, &Worker)| {
            it.load() < FULL && it.commands.values().all(has_started)
        };
        let Some((free_id, free)) =
            self.open().filter(has_room).find(|it| !it.1.health.is_set_aside())
        else {
            return;
        };
        let is_stuck = |worker: &Worker, placed: &Placed| {
            let request = self.request(placed.command);
            let moves = request.history.map_or(0, |history| history.withdrawals.min(10));
            let patience = (STUCK_AFTER + 4 * worker.offer.round_trip) * (1 << moves);
            matches!(placed.progress, Progress::Delivered(at) if now >= at + patience)
                && self.suits(now, free_id, free, &request)
                && free.reservation_bytes(request.expected_use) <= free.free_bytes()
        };
        let busy = self.workers().filter(|(_, worker)| worker.phase == WorkerPhase::Open);
        let waiting =
            busy.flat_map(|(id, it)| it.commands.iter().map(move |placed| (id, it, placed)));
        let stuck = waiting
            .filter(|(_, worker, (_, placed))| !has_started(placed) && is_stuck(worker, placed));
        for (id, ticket) in Vec::from_iter(stuck.map(|(id, _, (ticket, _))| (id, *ticket))) {
            self.withdraw(id, |it| it == ticket);
        }
    }
}
