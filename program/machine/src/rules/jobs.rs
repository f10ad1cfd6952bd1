//! Applies [the rule](super::bankers_algorithm) to the *jobs* within one command of `tripod share`,
//! such as the compilers of a build.
//!
//! The jobs are treated like the commands of a run, with three differences. The build tool starts
//! them, so a job that has to wait is paused as soon as it appears. A job cannot run again, so it
//! [claims](need) more, and this module never kills one. And nobody waits for a particular job, so
//! they end in [an order](order) of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tripod_model::Priority;

use super::bankers_algorithm::{
    self, Bound, CommandFacts, MemorySituation, Pool, Processors, Scope, Verdict,
};
use crate::estimates::{EndOutlook, Features, Observation, Peak, Peaks, Prior, UsageHistory};
use crate::tuning;

pub use cause::Cause;
pub use need::Margin;
use order::Placed;

mod cause;
mod need;
mod order;
#[cfg(test)]
mod simulator;
#[cfg(test)]
mod tests;

/// When a job may be paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pausing {
    /// Whenever the rule says so, because a pause does no harm.
    Early,
    /// Once half of the memory is in use, because the job shows no timeout, but may have one.
    Halfway,
    /// Only instead of a kill, because a timeout may expire.
    Late,
    Never,
}

/// The memory of the whole command.
#[derive(Debug, Default, Clone, Copy)]
pub struct JobRoom {
    pub budget_bytes: u64,
    pub used_bytes: u64,
    /// How much more the command can take before a kill.
    pub spare_bytes: u64,
    /// Whether the commands use half of the memory that other programs leave, and whether they use
    /// nearly all of it.
    pub is_half_used: bool,
    pub is_kill_near: bool,
    pub processors: usize,
    pub margin: Margin,
    /// The part of the budget that should stay free for other programs. It is a part of the margin.
    pub reserve_bytes: u64,
}

/// What the rule knows of a job.
#[derive(Debug)]
pub struct JobAccount {
    pub pausing: Pausing,
    pub is_paused: bool,
    pub cause: Cause,
    pub holds_wanted_lock: bool,
    /// Whether a larger piece of work holds memory until this job has ended. Such a job goes first.
    pub is_awaited: bool,
    /// Whether the job is the next step of a recipe that has begun, such as the assembler after a
    /// compiler.
    pub continues_recipe: bool,
    /// Whether all running jobs wait for input, and so does this one.
    pub stands_still: bool,
    /// Whether the job is paused early by its nature. Any other job may be a worker that never ends
    /// by itself.
    pub is_of_build: bool,
    pub used_bytes: u64,
    pub expected_bytes: u64,
    /// The size of the largest file that the job was given, if it may load that whole.
    input_bytes: u64,
    features: Features,
    /// The size that the user has given, or else what earlier jobs suggest.
    prior: Prior,
    history: UsageHistory,
    has_begun: bool,
    /// How long the job has been paused, in all.
    paused_for: Duration,
}

/// The jobs of one command, each with a number that the caller chooses.
#[derive(Debug, Default)]
pub struct JobAccounts {
    peaks: Peaks,
    jobs: BTreeMap<u64, JobAccount>,
    /// The programs of which a job has ended without having loaded its input.
    streaming: BTreeSet<u64>,
    /// The least room of any running job, as of the last decision.
    room_bytes: u64,
}

impl JobAccounts {
    pub fn peaks(&mut self) -> &mut Peaks {
        &mut self.peaks
    }

    pub fn add(
        &mut self,
        number: u64,
        features: Features,
        pausing: Pausing,
        given_bytes: Option<u64>,
    ) {
        let job = JobAccount {
            pausing,
            is_paused: false,
            cause: Cause::HasRoom,
            holds_wanted_lock: false,
            is_awaited: false,
            continues_recipe: false,
            stands_still: false,
            is_of_build: pausing == Pausing::Early,
            used_bytes: 0,
            expected_bytes: 0,
            input_bytes: 0,
            features,
            prior: given_bytes.map_or(Prior::Unknown, Prior::Given),
            history: UsageHistory::default(),
            has_begun: false,
            paused_for: Duration::ZERO,
        };
        self.jobs.insert(number, job);
    }

    /// Tells the size of the largest file that a job was given.
    pub fn set_input(&mut self, number: u64, bytes: u64) {
        if !self.streaming.contains(&self[number].features.kind) {
            self[number].input_bytes = bytes;
        }
    }

    /// Records a measurement, which came `elapsed` after the last one.
    pub fn observe(&mut self, number: u64, elapsed: Duration, observation: Observation) {
        let job = &mut self[number];
        job.used_bytes = observation.used_bytes;
        let mut ran = job.history.last.ran;
        *(if job.is_paused { &mut job.paused_for } else { &mut ran }) += elapsed;
        job.history.observe(Observation { ran, ..observation });
    }

    /// Removes a job. Later jobs learn from it if its need is known.
    pub fn remove(&mut self, number: u64, need_bytes: Option<u64>) {
        if let Some((job, bytes)) = self.jobs.remove(&number).zip(need_bytes) {
            self.peaks.add(Peak { features: job.features, bytes });
            if job.input_bytes > bytes.max(tuning::NEGLIGIBLE_BYTES) {
                self.streaming.insert(job.features.kind);
                let peers =
                    self.jobs.values_mut().filter(|it| it.features.kind == job.features.kind);
                peers.for_each(|it| it.input_bytes = 0);
            }
        }
    }

    /// Whether a job was paused as soon as it appeared, and has not run since.
    pub fn is_waiting(&self, number: u64) -> bool {
        self[number].is_paused && !self[number].has_begun
    }

    /// Whether a running job has hardly worked for a while, or stands still.
    pub fn is_idle(&self, number: u64) -> bool {
        let job = &self[number];
        !job.is_paused && (job.stands_still || job.history.end_outlook(None) != EndOutlook::Working)
    }

    /// The least memory that lets a running job end, if the same jobs have run before; otherwise 0.
    pub fn lacking_bytes(&self) -> u64 {
        let lacking = |job: &JobAccount| match (job.prior, job.pausing) {
            (Prior::Repeated(known), Pausing::Early) => {
                known.expected_bytes.saturating_sub(job.peak_bytes())
            }
            _ => 0,
        };
        self.jobs.values().filter(|job| !job.is_paused).map(lacking).min().unwrap_or(0)
    }

    /// Whether the build tools should start no more recipes, while so many recipes compute that
    /// have no job yet. Each such recipe holds a little memory, as each waiting job does, and
    /// an outsized job may need that too.
    pub fn are_enough_waiting(&self, preparing: usize, room: JobRoom) -> bool {
        let waiting = self.jobs.keys().filter(|number| self.is_waiting(**number)).count();
        let most_bytes = preparing as u64 * tuning::NEGLIGIBLE_BYTES;
        let without_processor = match waiting {
            0 if most_bytes < tuning::small_build_bytes(room.budget_bytes) => 0,
            0 => preparing.saturating_sub(room.processors),
            _ => preparing,
        };
        waiting + without_processor >= tuning::WAITING_JOBS_MAX
            || waiting > 0 && self.jobs.values().any(|job| job.is_outsized(room))
    }

    /// How much the running jobs may grow together before one of them may have to be paused.
    pub fn room_bytes(&self) -> u64 {
        self.room_bytes
    }

    /// Decides which jobs are paused.
    pub fn decide(&mut self, room: JobRoom) {
        let small_bytes = tuning::small_build_bytes(room.budget_bytes);
        for job in self.jobs.values_mut() {
            if !matches!(job.prior, Prior::Given(_)) {
                job.prior = self.peaks.prior(job.features).unwrap_or_default();
            }
            job.has_begun |= job.pausing != Pausing::Early
                || job.holds_wanted_lock
                || job.continues_recipe
                || job.used_bytes > small_bytes;
        }
        let [running, waiting] = self.in_order(room);
        let facts = |jobs: &[Placed]| Vec::from_iter(jobs.iter().map(|it| it.1));
        let begun_bytes: u64 = running.iter().map(|(_, it)| it.used_bytes).sum();
        let pool = Pool {
            bound: Bound::Machine,
            scope: Scope::Run,
            budget_bytes: room
                .budget_bytes
                .saturating_sub(room.used_bytes.saturating_sub(begun_bytes)),
            limit_bytes: begun_bytes.saturating_add(room.spare_bytes),
        };
        let decision = bankers_algorithm::decide(&MemorySituation {
            pools: &[pool],
            running: &facts(&running),
            waiting: &facts(&waiting),
            jobs: self.jobs_max(room),
            processors: Processors::IGNORED,
            is_stalled: false,
        });
        let rooms = decision.running.iter().filter_map(|verdict| match verdict {
            Verdict::Run { room_bytes } => Some(*room_bytes),
            _ => None,
        });
        self.room_bytes = rooms.min().unwrap_or(u64::MAX);

        let foreseen =
            |job: &JobAccount| job.known_bytes().max(job.loaded_bytes(room.budget_bytes));
        let is_small = room.used_bytes.max(self.jobs.values().map(foreseen).sum()) < small_bytes;
        let of_running = running.iter().zip(decision.running).map(|(&(number, facts), verdict)| {
            (number, facts, self[number].cause_of(verdict, facts.may_pause, room))
        });
        let of_waiting = waiting.iter().zip(decision.waiting);
        let are_held = self.must_stop_loaders_first(&running, room);
        let of_waiting = of_waiting.map(|(&(number, facts), start)| {
            let is_held = are_held && self[number].loaded_bytes(room.budget_bytes) > 0;
            (number, facts, if is_held { Cause::NoRoomToBegin } else { start.into() })
        });
        for (number, facts, cause) in Vec::from_iter(of_running.chain(of_waiting)) {
            let job = &mut self[number];
            job.has_begun |= !cause.pauses();
            job.cause = if is_small && cause.pauses() && !job.is_paused {
                Cause::BuildIsSmall
            } else {
                cause
            };
            job.is_paused = job.cause.pauses();
            job.expected_bytes = facts.reserved_bytes().max(job.known_bytes());
            if !job.is_paused {
                job.history.grant();
            }
        }
    }

    /// The jobs that have begun, in the order in which they are meant to end, and those that wait.
    fn in_order(&self, room: JobRoom) -> [Vec<Placed>; 2] {
        let mut peers = BTreeMap::<u64, u64>::new();
        for job in self.jobs.values().filter(|job| job.has_begun) {
            let bytes = peers.entry(job.features.kind).or_default();
            *bytes = job.peak_bytes().max(*bytes);
        }
        let largest_bytes =
            self.jobs.values().map(|job| job.known_bytes().max(job.peak_bytes())).max();
        let holds_another = largest_bytes < Some(room.spare_bytes);
        let will_fit = self.expected_growth_bytes().is_some_and(|bytes| bytes < room.spare_bytes);
        let facts = |(number, job): (&u64, &JobAccount)| {
            let peer_bytes = peers.get(&job.features.kind).copied().unwrap_or(0);
            let is_service = job.is_service(holds_another);
            let facts = CommandFacts {
                priority: if job.is_awaited { Priority::High } else { Priority::Normal },
                arrival: *number,
                used_bytes: job.used_bytes,
                estimate: job.estimate(peer_bytes, room),
                holds_wanted_lock: job.holds_wanted_lock,
                is_growing: job.history.is_growing(),
                activity: if is_service {
                    EndOutlook::Lasting
                } else {
                    job.history.end_outlook(None)
                },
                may_pause: job.may_pause(room, will_fit),
                is_service,
                ..CommandFacts::default()
            };
            (*number, facts)
        };
        let (mut running, mut waiting): (Vec<_>, Vec<_>) =
            self.jobs.iter().map(facts).partition(|(number, _)| self[*number].has_begun);
        self.arrange(&mut running, &mut waiting, room);
        [running, waiting]
    }

    /// Whether the new jobs that still run could not all load their files. A stop may come too late
    /// for any of them, so none begins until it is known which have stopped.
    fn must_stop_loaders_first(&self, running: &[Placed], room: JobRoom) -> bool {
        let new = self.jobs.values().filter(|job| !job.has_begun && job.history.last.is_busy);
        let new_bytes: u64 = new.map(|job| job.loaded_bytes(room.budget_bytes)).sum();
        let taken = |(number, _): &Placed| {
            self[*number].used_bytes.max(self[*number].loaded_bytes(room.budget_bytes))
        };
        new_bytes > 0 && new_bytes + running.iter().map(taken).sum::<u64>() > room.budget_bytes
    }

    /// How many jobs may have begun. Where memory is scarce, a job without a processor would only
    /// take memory from the others.
    fn jobs_max(&self, room: JobRoom) -> usize {
        let guess_bytes = tuning::first_guess_bytes(room.budget_bytes);
        let wanted = self.jobs.values().map(|job| match job.prior {
            Prior::Unknown => guess_bytes,
            Prior::Similar(known) => known.claim_bytes.max(guess_bytes),
            Prior::Repeated(_) | Prior::Given(_) => job.known_bytes(),
        });
        if wanted.sum::<u64>() < tuning::roomy_build_bytes(room.budget_bytes) {
            return usize::MAX;
        }
        // A job that computes without growing may be spinning until another one starts.
        let is_at_work = |it: &UsageHistory| it.last.is_busy && it.has_grown_lately();
        let begun = self.jobs.values().filter(|job| job.has_begun);
        room.processors + begun.filter(|job| !is_at_work(&job.history)).count()
    }

    /// How much the jobs that have begun will still take, if each becomes as large as the largest
    /// job of its program that has stopped growing. `None` if a growing job has no such model.
    fn expected_growth_bytes(&self) -> Option<u64> {
        let mut models = BTreeMap::<u64, u64>::new();
        for job in self.jobs.values().filter(|job| !job.is_paused && job.history.has_settled()) {
            let model_bytes = models.entry(job.features.kind).or_default();
            *model_bytes = job.peak_bytes().max(*model_bytes);
        }
        let growth = |job: &JobAccount| {
            // Jobs of the same size differ by a few pages.
            let model_bytes = models.get(&job.features.kind)? + (1 << 20);
            model_bytes.checked_sub(job.used_bytes)
        };
        self.jobs.values().filter(|job| job.has_begun).map(growth).sum()
    }
}

impl JobAccount {
    pub fn peak_bytes(&self) -> u64 {
        self.history.peak_bytes
    }

    /// Whether the job takes only a little of the memory that the last job of its recipe has just
    /// freed.
    fn finishes_recipe(&self, room: JobRoom) -> bool {
        self.continues_recipe
            && !room.is_kill_near
            && self.used_bytes < tuning::pause_margin_bytes(room.budget_bytes)
    }

    /// The jobs `will_fit` if all have room for the sizes that are expected of them.
    fn may_pause(&self, room: JobRoom, will_fit: bool) -> bool {
        match self.pausing {
            _ if self.finishes_recipe(room) => false,
            Pausing::Early => true,
            Pausing::Halfway => room.is_half_used || room.is_kill_near,
            Pausing::Late => room.is_kill_near && !will_fit,
            Pausing::Never => false,
        }
    }

    /// Whether no other job waits for the end of this one. An idle job may be waiting for a paused
    /// one, so others wait for it only unless the memory `holds_another` job.
    fn is_service(&self, holds_another: bool) -> bool {
        match self.history.end_outlook(None) {
            EndOutlook::Working if self.stands_still => holds_another || !self.is_of_build,
            // Such a job may also poll or spin while it waits, so it keeps its room only while it
            // grows.
            EndOutlook::Working => {
                self.pausing == Pausing::Halfway && holds_another && self.history.has_settled()
            }
            EndOutlook::Idle => holds_another || self.pausing != Pausing::Early,
            activity => activity == EndOutlook::Lasting,
        }
    }

    fn cause_of(&self, verdict: Verdict, may_pause: bool, room: JobRoom) -> Cause {
        match verdict {
            Verdict::Pause(_) => Cause::NoRoomToGrow,
            Verdict::Overrun(_) if self.finishes_recipe(room) => Cause::RecipeHasBegun,
            Verdict::Overrun(_) if !may_pause => Cause::MayTimeOut,
            Verdict::Overrun(_) if self.holds_wanted_lock => Cause::HoldsLock,
            Verdict::Overrun(_) => Cause::NoOtherEnds,
            Verdict::Run { .. } | Verdict::Kill(_) => Cause::HasRoom,
        }
    }
}

impl std::ops::Index<u64> for JobAccounts {
    type Output = JobAccount;

    fn index(&self, number: u64) -> &JobAccount {
        &self.jobs[&number]
    }
}

impl std::ops::IndexMut<u64> for JobAccounts {
    fn index_mut(&mut self, number: u64) -> &mut JobAccount {
        self.jobs.get_mut(&number).expect("a job has an account until it has ended")
    }
}
