//! Distinguishes a machine on which every command fails from commands that fail on every machine.
//!
//! A faulty machine finishes commands fast, so it would get most of them. Therefore a failure is
//! *held* for a moment. After five in a row, the worker gets no more commands until there is a
//! *witness*: another worker that succeeds and seldom fails. Then the worker is *set aside*, and
//! the held commands get one more attempt if they may start again. If there can be no witness, the
//! failures count.

use std::time::Duration;

use super::{
    FleetAction, HealthFinding, Progress, ResultVerdict, Rules, WaitingCommand, Worker, WorkerId,
};
use crate::frame::DeliveryId;

const STRIKES_MAX: u32 = 5;
/// When this many commands in a row could not start on a worker, the worker is set aside: it gets
/// only an occasional trial command.
const REFUSALS_MAX: u32 = 3;
/// A command fails once this many workers could not start it, although they have run other commands
/// successfully.
const PROVEN_REFUSALS_MAX: u8 = 2;
/// A worker that is set aside gets one trial command at this interval.
const TRY_EVERY: Duration = Duration::from_secs(60);
/// How long a failure is held in case more failures follow. The three times are for an idle worker,
/// a busy worker that has had a success, and any other busy worker. The second time is also how
/// long to wait for another, idle worker to take a command and so become a witness.
const HELD_FOR: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_secs(1), Duration::from_secs(10)];
/// The client tells the user if commands keep failing on a worker, and for this long no other
/// worker has shown by a success that the machine is at fault.
const SUSPECTED_AFTER: Duration = Duration::from_secs(10);

/// What the end of a command says about its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum HealthEvidence {
    Success,
    Failure,
    /// The shell has not found a program, or could not run it.
    NotFound,
    /// The command could not start.
    Refusal,
    /// The command could not start because too many other processes run on the machine.
    Shortage,
    /// The command was killed for memory or by the user, which says nothing about the machine.
    Neutral,
}

#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
pub(super) struct Health {
    successes: u64,
    failures: u64,
    succeeded: Duration,
    /// The number of failures in a row. On a worker that has never had a success, a missing program
    /// counts as `STRIKES_MAX` failures. `refusals` is the number of commands in a row that could
    /// not start.
    strikes: u32,
    refusals: u32,
    /// When the first and the last of the `strikes` happened.
    struck: (Duration, Duration),
    /// The failed commands whose results do not count yet.
    held: Vec<WaitingCommand>,
    /// When the worker gets its next try, if it is set aside.
    next_try: Option<Duration>,
    told: Option<HealthFinding>,
}

impl Health {
    pub(super) fn is_proven(&self) -> bool {
        self.successes > 0
    }

    pub(super) fn is_set_aside(&self) -> bool {
        self.next_try.is_some()
    }

    pub(super) fn may_try(&self, now: Duration, is_idle: bool) -> bool {
        self.next_try.is_none_or(|due| now >= due && is_idle)
    }

    pub(super) fn awaits_verdict(&self) -> bool {
        self.strikes >= STRIKES_MAX && !self.held.is_empty()
    }

    fn clear(&mut self) {
        (self.strikes, self.refusals, self.next_try) = (0, 0, None);
    }
}

impl Worker {
    pub(crate) fn is_set_aside(&self) -> bool {
        self.health.is_set_aside() || self.health.awaits_verdict()
    }

    /// Uses this many of the jobs that the worker has offered, or all if it has offered fewer.
    fn limit_jobs(&mut self, jobs: usize) {
        let offered = self.offer.jobs + self.withheld_jobs;
        self.offer.jobs = jobs.min(offered);
        self.withheld_jobs = offered - self.offer.jobs;
    }
}

impl Rules {
    /// Handles the result of a command: updates the health of its worker, and decides whether the
    /// result counts, is held back for now, or the command runs again. A result with an outdated or
    /// unknown ticket is ignored.
    pub(crate) fn ended(
        &mut self,
        now: Duration,
        id: WorkerId,
        ticket: DeliveryId,
        ending: HealthEvidence,
    ) {
        let Some(placed) = self.take(now, id, ticket) else { return };
        let number = placed.command.number;
        if !matches!(ending, HealthEvidence::Refusal | HealthEvidence::Shortage) {
            self.change(id, |worker| worker.limit_jobs(worker.offer.jobs + 1));
        }
        let worker = self.workers.get_mut(&id).expect("it had the command");
        let history = self.histories.get(&number);
        let (blamed, is_second_failure) =
            history.map_or((None, false), |it| (it.blamed, it.has_failed));
        let running = || {
            worker
                .commands
                .values()
                .filter(|it| matches!(it.progress, Progress::Started(_)))
                .count()
        };
        match ending {
            HealthEvidence::Success => {
                (worker.health.successes, worker.health.succeeded) =
                    (worker.health.successes + 1, now);
                worker.health.clear();
                self.accept_held(id);
                blamed
                    .filter(|blamed| *blamed != id)
                    .into_iter()
                    .for_each(|it| self.tell(it, HealthFinding::Faulty));
                self.conclude(number, ResultVerdict::Counts);
            }
            _ if self.is_closed || ending == HealthEvidence::Neutral => {
                self.conclude(number, ResultVerdict::Counts)
            }
            HealthEvidence::Shortage if running() > 0 => {
                let jobs = running();
                self.change(id, |worker| worker.limit_jobs(worker.offer.jobs.min(jobs)));
                self.conclude(number, ResultVerdict::Doubted);
            }
            HealthEvidence::Refusal | HealthEvidence::Shortage => {
                worker.health.refusals += 1;
                if worker.health.refusals >= REFUSALS_MAX {
                    worker.health.next_try = Some(now + TRY_EVERY);
                }
                let history = self.histories.entry(number).or_default();
                history.refusals += u8::from(worker.health.is_proven());
                history.avoided.push(id);
                history.blamed = Some(id);
                let history = &self.histories[&number];
                let has_chance = history.refusals < PROVEN_REFUSALS_MAX
                    && self.has_better_worker(placed.command.expected_use, Some(history));
                self.conclude(
                    number,
                    if has_chance { ResultVerdict::Doubted } else { ResultVerdict::Counts },
                );
            }
            _ if is_second_failure => {
                worker.health.failures += 1;
                // The command is at fault, and not the machine.
                if let Some(blamed) = blamed.and_then(|blamed| self.workers.get_mut(&blamed)) {
                    blamed.health.clear();
                }
                blamed.into_iter().for_each(|it| self.tell(it, HealthFinding::Cleared));
                self.conclude(number, ResultVerdict::Counts);
            }
            _ => {
                let health = &mut worker.health;
                health.struck = (if health.strikes == 0 { now } else { health.struck.0 }, now);
                let is_telling = ending == HealthEvidence::NotFound && !health.is_proven();
                health.strikes =
                    health.strikes.saturating_add(if is_telling { STRIKES_MAX } else { 1 });
                health.failures += 1;
                health.held.push(placed.command);
                self.holding.insert(id);
            }
        }
        self.judge_all(now);
    }

    pub(super) fn judge_all(&mut self, now: Duration) {
        for id in Vec::from_iter(self.holding.iter().copied()) {
            self.judge(now, id);
        }
    }

    /// Decides on the failures of a worker that were held back. Either they count, or the worker is
    /// set aside as faulty, or the decision is left for later.
    fn judge(&mut self, now: Duration, id: WorkerId) {
        let worker = &self.workers[&id];
        let health = &worker.health;
        let is_reliable = |other: &Worker| {
            other.health.failures * 9 <= other.health.successes && !other.is_set_aside()
        };
        let others =
            || self.open().filter(|other| other.0 != id && is_reliable(other.1)).map(|it| it.1);
        let waited = now.saturating_sub(health.struck.1);
        if health.strikes < STRIKES_MAX {
            let held_for = HELD_FOR
                [if worker.commands.is_empty() { 0 } else { 2 - usize::from(health.is_proven()) }];
            if self.is_careful
                || waited >= held_for
                || (others().next().is_none() && !self.coming_workers.is_near)
            {
                self.accept_held(id);
            }
            return;
        }
        let is_witness = |other: &Worker| {
            other.health.is_proven()
                && (!health.is_proven() || other.health.succeeded > health.struck.0)
        };
        // Whether a worker may soon have a success, which would show that the failing machine is at
        // fault: it runs commands, or it is idle and about to get a waiting command.
        let may_witness = |other: &Worker| {
            !other.commands.is_empty() || (!self.queue.is_empty() && waited < HELD_FOR[1])
        };
        if others().any(is_witness) {
            self.set_aside(now, id);
        } else if !self.coming_workers.is_near && !others().any(may_witness) {
            self.change(id, |worker| worker.health.strikes = 0);
            self.accept_held(id);
        } else if waited >= SUSPECTED_AFTER {
            self.tell(id, HealthFinding::Suspected);
        }
    }

    fn set_aside(&mut self, now: Duration, id: WorkerId) {
        self.change(id, |worker| worker.health.next_try = Some(now + TRY_EVERY));
        for WaitingCommand { number, expected_use } in self.take_held(id) {
            if !expected_use.may_rerun {
                self.tell(id, HealthFinding::Avoided);
                self.conclude(number, ResultVerdict::Counts);
                continue;
            }
            let history = self.histories.entry(number).or_default();
            (history.blamed, history.has_failed) = (Some(id), true);
            history.avoided.push(id);
            self.conclude(number, ResultVerdict::Doubted);
        }
        self.withdraw(id, |_| true);
    }

    pub(super) fn accept_held(&mut self, id: WorkerId) {
        self.take_held(id)
            .into_iter()
            .for_each(|held| self.conclude(held.number, ResultVerdict::Counts));
    }

    fn take_held(&mut self, id: WorkerId) -> Vec<WaitingCommand> {
        let worker = self.holding.remove(&id).then(|| self.workers.get_mut(&id)).flatten();
        worker.map(|worker| std::mem::take(&mut worker.health.held)).unwrap_or_default()
    }

    fn tell(&mut self, id: WorkerId, finding: HealthFinding) {
        let Some(worker) = self.workers.get_mut(&id) else { return };
        if worker.health.told != Some(HealthFinding::Faulty)
            && worker.health.told.replace(finding) != Some(finding)
        {
            self.actions.push_back(FleetAction::Tell(id, finding));
        }
    }
}
