//! Applies [the rule](super::bankers_algorithm) to the *jobs* within one command of `tripod share`,
//! such as the compilers of a build.
//!
//! The jobs are treated like the commands of a run, with three differences. The build tool starts
//! them, so a job that has to wait is paused as soon as it appears. A job cannot run again, so it
//! claims more, and this module never kills one. And nobody waits for a particular job, so the job
//! that lacks least is meant to end first, and not the oldest.

use std::collections::BTreeMap;
use std::time::Duration;

use tripod_model::Priority;

use super::accounts::{AccountStage, Accounts, Decision, RunLimits, StartRequest};
use super::bankers_algorithm::{Bound, Pool, Scope, StartObstacle, Verdict};
use crate::estimates::{EndOutlook, Estimate, Features, Observation, Peak, Peaks, Prior};
use crate::tuning;

pub use cause::Cause;

mod cause;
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
    pub peak_bytes: u64,
    pub expected_bytes: u64,
    features: Features,
    /// The size that the user has given, or else what earlier jobs suggest.
    prior: Prior,
    ran: Duration,
}

/// The jobs of one command, each with a number that the caller chooses.
#[derive(Debug, Default)]
pub struct JobAccounts {
    accounts: Accounts,
    jobs: BTreeMap<u64, JobAccount>,
    /// The least room of any running job, as of the last decision.
    room_bytes: u64,
}

impl JobAccounts {
    pub fn peaks(&mut self) -> &mut Peaks {
        &mut self.accounts.peaks
    }

    pub fn add(
        &mut self,
        number: u64,
        features: Features,
        pausing: Pausing,
        given_bytes: Option<u64>,
    ) {
        self.accounts
            .add(number, StartRequest { features, is_job: true, ..StartRequest::default() });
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
            peak_bytes: 0,
            expected_bytes: 0,
            features,
            prior: given_bytes.map_or(Prior::Unknown, Prior::Given),
            ran: Duration::ZERO,
        };
        self.jobs.insert(number, job);
    }

    /// Records a measurement, which came `elapsed` after the last one.
    pub fn observe(&mut self, number: u64, elapsed: Duration, observation: Observation) {
        let job = &mut self[number];
        job.used_bytes = observation.used_bytes;
        job.peak_bytes = job.peak_bytes.max(job.used_bytes);
        if !job.is_paused {
            job.ran += elapsed;
        }
        let ran = job.ran;
        self.accounts[number].observe(Observation { ran, ..observation });
    }

    /// Removes a job. Later jobs learn from it if its need is known.
    pub fn remove(&mut self, number: u64, need_bytes: Option<u64>) {
        self.accounts.remove(number);
        if let Some((job, bytes)) = self.jobs.remove(&number).zip(need_bytes) {
            self.accounts.peaks.add(Peak { features: job.features, bytes });
        }
    }

    /// Whether a job was paused as soon as it appeared, and has not run since.
    pub fn is_waiting(&self, number: u64) -> bool {
        self[number].is_paused && self.accounts[number].stage == AccountStage::Waiting
    }

    /// Whether a running job has hardly worked for a while, or stands still.
    pub fn is_idle(&self, number: u64) -> bool {
        let job = &self[number];
        !job.is_paused
            && (job.stands_still || self.accounts[number].end_outlook() != EndOutlook::Working)
    }

    /// The least memory that lets a running job end, if the same jobs have run before; otherwise 0.
    pub fn lacking_bytes(&self) -> u64 {
        let lacking = |job: &JobAccount| match (job.prior, job.pausing) {
            (Prior::Repeated(known), Pausing::Early) => {
                known.expected_bytes.saturating_sub(job.peak_bytes)
            }
            _ => 0,
        };
        self.jobs.values().filter(|job| !job.is_paused).map(lacking).min().unwrap_or(0)
    }

    /// Whether the build tools should start no more recipes, while so many recipes compute that
    /// have no job yet. Each such recipe holds a little memory, as each waiting job does.
    pub fn are_enough_waiting(&self, preparing: usize, room: JobRoom) -> bool {
        let waiting = self.jobs.keys().filter(|number| self.is_waiting(**number)).count();
        let most_bytes = preparing as u64 * tuning::NEGLIGIBLE_BYTES;
        let without_processor = match waiting {
            0 if most_bytes < tuning::small_build_bytes(room.budget_bytes) => 0,
            0 => preparing.saturating_sub(room.processors),
            _ => preparing,
        };
        waiting + without_processor >= tuning::WAITING_JOBS_MAX
    }

    /// How much the running jobs may grow together before one of them may have to be paused.
    pub fn room_bytes(&self) -> u64 {
        self.room_bytes
    }

    /// Decides which jobs are paused.
    pub fn decide(&mut self, room: JobRoom) {
        let small_bytes = tuning::small_build_bytes(room.budget_bytes);
        for (number, job) in &self.jobs {
            let may_wait = job.pausing == Pausing::Early
                && !job.holds_wanted_lock
                && !job.continues_recipe
                && job.used_bytes <= small_bytes;
            if !may_wait && self.accounts[*number].stage == AccountStage::Waiting {
                self.accounts[*number].stage = AccountStage::Admitted;
            }
        }
        self.start_admitted();
        let started_bytes: u64 = self.accounts.holders().map(|it| it.used_bytes()).sum();
        let other_bytes = room.used_bytes.saturating_sub(started_bytes);
        let pool = Pool {
            bound: Bound::Machine,
            scope: Scope::Run,
            budget_bytes: room.budget_bytes.saturating_sub(other_bytes),
            limit_bytes: started_bytes.saturating_add(room.spare_bytes),
        };
        self.renew_requests(room);
        self.order_by_lack(room);
        let limits = RunLimits {
            processors: super::bankers_algorithm::Processors::IGNORED,
            pools: &[pool],
            rivals: &[],
            jobs: self.jobs_max(room),
            is_stalled: false,
            unseen_bytes: 0,
        };
        let Decision { verdicts, starts } = self.accounts.decide(&limits);
        self.start_admitted();

        let rooms = verdicts.values().filter_map(|verdict| match verdict {
            Verdict::Run { room_bytes } => Some(*room_bytes),
            _ => None,
        });
        self.room_bytes = rooms.min().unwrap_or(u64::MAX);
        let starts = BTreeMap::from_iter(starts);
        let known_bytes: u64 = self.jobs.values().map(JobAccount::known_bytes).sum();
        let is_small = room.used_bytes.max(known_bytes) < small_bytes;
        for (number, job) in &mut self.jobs {
            let account = &mut self.accounts[*number];
            job.cause = match (starts.get(number), verdicts.get(number)) {
                (Some(Err(_)), _) | (_, Some(Verdict::Pause(_))) if is_small && !job.is_paused => {
                    Cause::BuildIsSmall
                }
                (Some(Err(StartObstacle::Jobs | StartObstacle::Processors)), _) => {
                    Cause::ProcessorsAreBusy
                }
                (Some(Err(StartObstacle::Memory(_))), _) => Cause::NoRoomToBegin,
                (_, Some(Verdict::Pause(_))) => Cause::NoRoomToGrow,
                (_, Some(Verdict::Overrun(_))) if job.finishes_recipe(room) => {
                    Cause::RecipeHasBegun
                }
                (_, Some(Verdict::Overrun(_))) if !account.request.may_pause => Cause::MayTimeOut,
                (_, Some(Verdict::Overrun(_))) if job.holds_wanted_lock => Cause::HoldsLock,
                (_, Some(Verdict::Overrun(_))) => Cause::NoOtherEnds,
                _ => Cause::HasRoom,
            };
            job.is_paused = job.cause.pauses();
            job.expected_bytes = account.reserved_bytes().max(job.known_bytes());
            if !job.is_paused {
                account.grant();
            }
        }
    }

    /// Lets the jobs end in the order of what they lack of their claims, so the job that lacks most
    /// is paused first. If any order can end them all, this one can. Among jobs whose claims are
    /// guesses, the largest ends first, and a job beyond its claim stays first.
    /// `bankers_algorithm/order.rs` may still move another job to the front.
    fn order_by_lack(&mut self, room: JobRoom) {
        let guess_bytes = tuning::raised_job_claim_bytes_max(room.budget_bytes);
        for (number, job) in &self.jobs {
            let account = &mut self.accounts[*number];
            let claim_bytes =
                account.request.prior.known().map_or(guess_bytes, |it| it.claim_bytes);
            if account.stage == AccountStage::Running {
                account.set_rank(claim_bytes + room.used_bytes.saturating_sub(job.used_bytes));
            }
        }
    }

    /// How many jobs may have begun. Where memory is scarce, a job without a processor would only
    /// take memory from the others.
    fn jobs_max(&self, room: JobRoom) -> usize {
        let all = || self.jobs.iter().map(|(number, job)| (job, &self.accounts[*number]));
        let guess_bytes = tuning::first_guess_bytes(room.budget_bytes);
        let wanted = all().map(|(job, _)| match job.prior {
            Prior::Unknown => guess_bytes,
            Prior::Similar(known) => known.claim_bytes.max(guess_bytes),
            Prior::Repeated(_) | Prior::Given(_) => job.known_bytes(),
        });
        if wanted.sum::<u64>() < tuning::roomy_build_bytes(room.budget_bytes) {
            return usize::MAX;
        }
        let begun =
            all().filter(|(_, it)| it.stage != AccountStage::Waiting && !it.request.is_service);
        room.processors + begun.filter(|(_, it)| !it.computes_and_grows()).count()
    }

    fn start_admitted(&mut self) {
        for number in self.jobs.keys() {
            let account = &mut self.accounts[*number];
            if account.stage == AccountStage::Admitted {
                account.continue_from(Duration::ZERO);
            }
        }
    }

    /// How much the jobs that have begun will still take, if each becomes as large as the largest
    /// job of its program that has stopped growing. `None` if a growing job has no such model.
    fn expected_growth_bytes(&self) -> Option<u64> {
        let all = || self.jobs.iter().map(|(number, job)| (job, &self.accounts[*number]));
        let mut models = BTreeMap::<u64, u64>::new();
        for (job, _) in all().filter(|(job, account)| !job.is_paused && account.has_settled()) {
            let model_bytes = models.entry(job.features.kind).or_default();
            *model_bytes = job.peak_bytes.max(*model_bytes);
        }
        let growth = |(job, _): (&JobAccount, _)| {
            // Jobs of the same size differ by a few pages.
            let model_bytes = models.get(&job.features.kind)? + (1 << 20);
            model_bytes.checked_sub(job.used_bytes)
        };
        all().filter(|(_, account)| account.stage != AccountStage::Waiting).map(growth).sum()
    }

    fn renew_requests(&mut self, room: JobRoom) {
        for job in self.jobs.values_mut().filter(|job| !matches!(job.prior, Prior::Given(_))) {
            job.prior = self.accounts.peaks.prior(job.features).unwrap_or_default();
        }
        let largest_bytes =
            self.jobs.values().map(|job| job.known_bytes().max(job.peak_bytes)).max();
        let holds_another = largest_bytes < Some(room.spare_bytes);
        let will_fit = self.expected_growth_bytes().is_some_and(|bytes| bytes < room.spare_bytes);
        for (number, job) in &self.jobs {
            let account = &mut self.accounts[*number];
            let is_waiting = account.stage == AccountStage::Waiting;
            account.holds_wanted_lock = job.holds_wanted_lock;
            account.request.priority =
                if job.is_awaited { Priority::High } else { Priority::Normal };
            account.request.prior = job.cautious_prior(is_waiting, room.budget_bytes);
            account.request.may_pause = match job.pausing {
                _ if job.finishes_recipe(room) => false,
                Pausing::Early => true,
                Pausing::Halfway => room.is_half_used || room.is_kill_near,
                Pausing::Late => room.is_kill_near && !will_fit,
                Pausing::Never => false,
            };
            // An idle job may be waiting for a paused one. So others keep waiting for it only to
            // avoid a kill.
            account.request.is_service = match account.end_outlook() {
                EndOutlook::Working if job.stands_still => holds_another || !job.is_of_build,
                // Such a job may also poll or spin while it waits, so it keeps its room only while
                // it grows.
                EndOutlook::Working => {
                    job.pausing == Pausing::Halfway && holds_another && account.has_settled()
                }
                EndOutlook::Idle => holds_another || job.pausing != Pausing::Early,
                activity => activity == EndOutlook::Lasting,
            };
        }
    }
}

impl JobAccount {
    fn known_bytes(&self) -> u64 {
        self.prior.known().map_or(0, |known| known.expected_bytes)
    }

    /// Whether the job takes only a little of the memory that the last job of its recipe has just
    /// freed.
    fn finishes_recipe(&self, room: JobRoom) -> bool {
        self.continues_recipe
            && !room.is_kill_near
            && self.used_bytes < tuning::pause_margin_bytes(room.budget_bytes)
    }

    fn cautious_prior(&self, is_waiting: bool, budget_bytes: u64) -> Prior {
        let (known, factor) = match self.prior {
            Prior::Repeated(known) => (known, tuning::JOB_GROWTH_FACTOR),
            Prior::Similar(known) => (known, tuning::JOB_SPREAD_FACTOR),
            Prior::Unknown | Prior::Given(_) => return self.prior,
        };
        let expected_bytes = tuning::job_planned_bytes(self.used_bytes, known.expected_bytes);
        if is_waiting {
            return Prior::Repeated(Estimate::exactly(expected_bytes));
        }
        let claim_bytes = tuning::job_claim_bytes(known.claim_bytes, factor, budget_bytes);
        Prior::Repeated(Estimate { expected_bytes, claim_bytes })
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
