//! The commands of one run, from their wait to their end. This joins [the
//! estimates](crate::estimates) and [the rule](super::bankers_algorithm), for the runner and for
//! the simulator.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use tripod_model::Priority;
use tripod_os::process::busy::Runnable;

use super::bankers_algorithm::{
    self, CommandFacts, MemorySituation, Pool, Processors, Scope, StartObstacle, Threads, Verdict,
};
use crate::estimates::{
    Budgets, EndOutlook, Estimate, Features, Load, Loads, Observation, Peaks, Prior, RunningPeers,
    UsageHistory,
};

/// A command that wants to run.
#[derive(Debug, Default, Clone, Copy)]
pub struct StartRequest {
    pub features: Features,
    /// The knowledge about the command's size at the time of submission.
    pub prior: Prior,
    /// Whether `prior` is updated from the peaks of the command's kind, as more commands end.
    pub follows_peaks: bool,
    /// Whether the command was killed before. If so, new peaks can raise its prior but not lower
    /// it.
    pub is_rerun: bool,
    pub usual_duration: Option<Duration>,
    pub priority: Priority,
    pub may_pause: bool,
    /// Whether the command runs again after a kill, instead of failing.
    pub may_rerun: bool,
    pub is_service: bool,
    /// The number of threads that the user has stated.
    pub threads: Option<NonZeroU32>,
    /// How many commands of the run are running or ready, whether or not they are submitted.
    pub ready_commands: usize,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum AccountStage {
    #[default]
    Waiting,
    /// The command has its memory, but may still wait for other callers or for a resource.
    Admitted,
    Running,
    /// The command is a process of `tripod work` that waits for its next task.
    Resting,
    /// The command has ended or was killed, and may still have processes.
    Ending,
}

#[derive(Debug, Default)]
pub struct Account {
    pub request: StartRequest,
    pub stage: AccountStage,
    /// The command's memory estimate, as of the last decision.
    pub estimate: Estimate,
    /// Whether the command holds a lock on a file that others want.
    pub holds_wanted_lock: bool,
    /// The number of threads that the command is told, from its admission on.
    pub share: Option<NonZeroU32>,
    load: Load,
    /// The [width](Threads::width), as of the last decision.
    width: f32,
    arrival: u64,
    started: Option<Duration>,
    /// Whether the command has started without an estimate. What is learned later must not undo the
    /// order that was chosen for such commands, or two of them would become large.
    began_unknown: bool,
    history: UsageHistory,
}

/// A running command of another caller.
#[derive(Debug, Clone, Copy)]
pub struct ForeignCommand {
    pub started: Duration,
    pub command: CommandFacts,
}

/// The limits that apply to the commands of a run.
#[derive(Debug, Clone, Copy)]
pub struct RunLimits<'a> {
    /// The memory pools. The first pool is the budget of the run.
    pub pools: &'a [Pool],
    pub rivals: &'a [ForeignCommand],
    pub jobs: usize,
    pub processors: Processors,
    pub is_stalled: bool,
    /// How much the commands may take before a pause reaches them.
    pub unseen_bytes: u64,
}

/// A decision of the rule, with each command identified by its number.
#[derive(Debug, Default)]
pub struct Decision {
    pub verdicts: BTreeMap<u64, Verdict>,
    /// The answer for each waiting command, in the order of the queue. The commands that may start
    /// are already [admitted](AccountStage::Admitted).
    pub starts: Vec<(u64, Result<(), StartObstacle>)>,
}

#[derive(Debug, Default)]
pub struct Accounts {
    pub peaks: Peaks,
    ended_loads: Loads,
    by_number: BTreeMap<u64, Account>,
    arrivals: u64,
}

impl Account {
    /// Begins a command, or the next task of a process of `tripod work`.
    pub fn start(&mut self, now: Duration) {
        self.history = UsageHistory::default();
        self.stage = AccountStage::Running;
        self.started = Some(now);
        self.began_unknown = self.request.prior == Prior::Unknown;
    }

    pub fn observe(&mut self, observation: Observation) {
        self.history.observe(observation);
    }

    /// Adds a count of the command's `runnable` threads, which stands for the `elapsed` time.
    pub fn count_threads(&mut self, runnable: Runnable, elapsed: Duration) {
        self.load.add_count(runnable, self.share.map_or(1, NonZeroU32::get), elapsed);
    }

    /// The mean number of the command's runnable threads.
    pub fn load(&self) -> f32 {
        self.load.threads
    }

    /// Records that the command may continue at its present size.
    pub fn grant(&mut self) {
        self.history.grant();
    }

    pub fn used_bytes(&self) -> u64 {
        self.history.last.used_bytes
    }

    /// The memory that users see as reserved: the command's given or expected size, or its current
    /// use if that is more.
    pub fn reserved_bytes(&self) -> u64 {
        match self.request.prior {
            Prior::Given(bytes) => bytes.max(self.used_bytes()),
            _ => self.estimate.expected_bytes.max(self.used_bytes()),
        }
    }

    pub fn end_outlook(&self) -> EndOutlook {
        self.history.end_outlook(self.request.usual_duration)
    }

    fn command(&self) -> CommandFacts {
        let StartRequest { prior, priority, may_pause, may_rerun, is_service, .. } = self.request;
        CommandFacts {
            scope: Scope::Run,
            priority,
            arrival: self.arrival,
            used_bytes: self.used_bytes(),
            estimate: self.estimate,
            keeps_given_size: matches!(prior, Prior::Given(bytes) if self.used_bytes() <= bytes)
                && self.stage != AccountStage::Resting,
            is_growing: self.history.is_growing() && self.stage != AccountStage::Ending,
            activity: match self.stage {
                AccountStage::Running if !is_service => self.end_outlook(),
                AccountStage::Ending => EndOutlook::Ending,
                _ => EndOutlook::Lasting,
            },
            may_pause: may_pause && !self.history.last.escapes_pause,
            may_be_killed: !is_service,
            may_rerun,
            has_guessed_claim: self.began_unknown
                || prior.known().is_none_or(|it| it.claim_bytes < self.used_bytes()),
            holds_wanted_lock: self.holds_wanted_lock,
            has_deadline: self.history.last.has_deadline,
            is_service,
            threads: Threads {
                stated: self.request.threads,
                share: self.share,
                load: self.load.threads,
                width: self.width,
                ready_commands: self.request.ready_commands,
            },
        }
    }
}

impl Accounts {
    pub fn new(peaks: Peaks) -> Self {
        Self { peaks, ..Self::default() }
    }

    pub fn add(&mut self, number: u64, request: StartRequest) {
        self.arrivals += 1;
        self.by_number
            .insert(number, Account { request, arrival: self.arrivals, ..Account::default() });
    }

    pub fn remove(&mut self, number: u64) {
        if let Some(Account { request, load, .. }) = self.by_number.remove(&number) {
            self.ended_loads.add_ended(request.features.kind, load);
        }
    }

    /// All commands, with their numbers.
    pub fn all(&self) -> impl Iterator<Item = (u64, &Account)> {
        self.by_number.iter().map(|(number, account)| (*number, account))
    }

    /// The commands that hold memory.
    pub fn holders(&self) -> impl Iterator<Item = &Account> {
        self.by_number.values().filter(|account| account.stage != AccountStage::Waiting)
    }

    /// Updates the memory estimates, and decides which commands start, run, are paused or are
    /// killed. The commands that may start are marked as admitted.
    pub fn decide(&mut self, bounds: &RunLimits<'_>) -> Decision {
        let RunLimits { pools, rivals, jobs, processors, is_stalled, unseen_bytes } = *bounds;
        self.estimate(pools, unseen_bytes);
        self.estimate_loads();
        let mut running = Vec::from_iter(rivals.iter().map(|it| (None, it.started, it.command)));
        let mut waiting = Vec::new();
        for (number, account) in &self.by_number {
            let list =
                if account.stage == AccountStage::Waiting { &mut waiting } else { &mut running };
            list.push((Some(*number), account.started.unwrap_or(Duration::MAX), account.command()));
        }
        let [(running_numbers, running), (waiting_numbers, waiting)] =
            [running, waiting].map(by_seniority);
        let situation = MemorySituation {
            pools,
            running: &running,
            waiting: &waiting,
            jobs,
            processors,
            is_stalled,
        };
        let decision = bankers_algorithm::decide(&situation);

        let starts = Vec::from_iter(waiting_numbers.into_iter().flatten().zip(decision.waiting));
        let admitted = starts.iter().filter(|(_, start)| start.is_ok());
        for ((number, _), share) in admitted.zip(decision.shares) {
            (self[*number].stage, self[*number].share) = (AccountStage::Admitted, share);
        }
        let verdicts = running_numbers.into_iter().zip(decision.running);
        Decision {
            verdicts: verdicts.filter_map(|(number, it)| Some((number?, it))).collect(),
            starts,
        }
    }

    /// The commands that hold memory, by seniority and with their numbers.
    pub fn running(&self) -> Vec<(u64, CommandFacts)> {
        let holders = self.by_number.iter().filter(|(_, it)| it.stage != AccountStage::Waiting);
        let holders = holders
            .map(|(number, it)| (Some(*number), it.started.unwrap_or(Duration::MAX), it.command()));
        let (numbers, commands) = by_seniority(holders.collect());
        numbers.into_iter().flatten().zip(commands).collect()
    }

    /// Whether the process `number` of `tripod work` may begin a task. The process then asks to
    /// start anew, as `task`.
    pub fn may_begin(&self, number: u64, task: CommandFacts, bounds: &RunLimits<'_>) -> bool {
        let others = self
            .by_number
            .iter()
            .filter(|(own, it)| **own != number && it.stage != AccountStage::Waiting);
        // A process without a task frees no memory by ending, so no task waits for it.
        let others = others.map(|(_, it)| {
            let is_service = it.request.is_service || it.stage == AccountStage::Resting;
            let command = CommandFacts { is_service, ..it.command() };
            (None, it.started.unwrap_or(Duration::MAX), command)
        });
        let rivals = bounds.rivals.iter().map(|it| (None, it.started, it.command));
        let (_, running) = by_seniority(rivals.chain(others).collect());
        let RunLimits { pools, is_stalled, .. } = *bounds;
        let situation = MemorySituation {
            pools,
            running: &running,
            waiting: &[task],
            jobs: usize::MAX,
            processors: Processors::IGNORED,
            is_stalled,
        };
        bankers_algorithm::decide(&situation).waiting[0].is_ok()
    }

    /// Updates the widths, and gives each command whose threads were not counted yet the load of
    /// its kind.
    fn estimate_loads(&mut self) {
        let present = self.by_number.values().map(|it| (it.request.features.kind, it.load));
        let loads = self.ended_loads.with_present(present);
        for Account { request, share, load, width, .. } in self.by_number.values_mut() {
            let kind = request.features.kind;
            *width = load.width(loads.width(kind));
            if !load.is_measured() {
                load.threads = loads.expected(kind) * share.map_or(1, NonZeroU32::get) as f32;
            }
        }
    }

    fn estimate(&mut self, pools: &[Pool], unseen_bytes: u64) {
        let space = Budgets {
            budget_bytes: pools[0].budget_bytes,
            is_strict: pools[0].limit_bytes < u64::MAX,
            tightest_bytes: pools.iter().map(|pool| pool.budget_bytes).fold(u64::MAX, u64::min),
        };
        let mut kinds = BTreeMap::<u64, RunningPeers>::new();
        for Account { request, history, .. } in self.by_number.values_mut() {
            if request.follows_peaks {
                let newer = self.peaks.prior(request.features).unwrap_or(request.prior);
                request.prior =
                    if request.is_rerun { request.prior.raised_to(newer) } else { newer };
            }
            kinds.entry(request.features.kind).or_default().add(request.prior, history);
        }
        for Account { request, history, estimate, .. } in self.by_number.values_mut() {
            let Features { kind, input_bytes, .. } = request.features;
            *estimate = request.prior.estimate(input_bytes, history, &kinds[&kind], space);
            // If pauses come late, younger commands have to be paused sooner to leave the same
            // room.
            let is_guess = request.prior == Prior::Unknown && !history.has_reached_size();
            if is_guess && history.peak_bytes > 0 {
                let claim_bytes = (estimate.claim_bytes + unseen_bytes).min(space.tightest_bytes);
                estimate.claim_bytes = estimate.claim_bytes.max(claim_bytes);
            }
        }
    }
}

/// Sorts commands by priority, start time and arrival. Returns their numbers and the commands as
/// two parallel lists.
fn by_seniority(
    mut all: Vec<(Option<u64>, Duration, CommandFacts)>,
) -> (Vec<Option<u64>>, Vec<CommandFacts>) {
    all.sort_by_key(|(_, started, it)| (Reverse(it.priority), *started, it.arrival));
    all.into_iter().map(|(number, _, command)| (number, command)).unzip()
}

impl std::ops::Index<u64> for Accounts {
    type Output = Account;

    fn index(&self, number: u64) -> &Account {
        &self.by_number[&number]
    }
}

impl std::ops::IndexMut<u64> for Accounts {
    fn index_mut(&mut self, number: u64) -> &mut Account {
        self.by_number.get_mut(&number).expect("a command has an account until it has ended")
    }
}
