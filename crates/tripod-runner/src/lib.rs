//! Runs commands under a memory budget, for `tripod map`, `run`, `serve` and `work`.
//!
//! The [`Runner`] decides how much memory to reserve for a command, when to submit it, and whether to rerun it with
//! more. The caller chooses the commands, handles retries and reports results. A command passes these modules:
//!
//! | module | job |
//! |---|---|
//! | `need` | estimates its memory; the scheduler starts it once that reservation fits the run's cap |
//! | `sharing` | asks the ledger of the machine |
//! | [`gate`], [`slots`] | space out the starts, and number the commands that run at once |
//! | [`command`], [`child`] | start its process, read its output, and wait for its end |
//! | [`monitor`] | measures it, and carries out what the [rules](tripod_machine::rules) decide |
//! | `leftovers` | decides which of its background processes may finish |
//! | [`warm`] | changes its reservation, if it runs one task after the other |
//!
//! [`eta`], `workload` and `telemetry` report progress, and [`signals`] receives the signals that the supervisor forwards.
//!
//! A process can have only one runner, which owns all its child processes.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

use std::io;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tripod::scheduler::adaptive::Forecast;
use tripod::{
    Drain, KindLimits, MetricsCollector, SubmitError, Task, TaskContext, TaskError, TaskScheduler,
    TaskStatus, Tripod,
};
use tripod_machine::allocation::Allocation;
use tripod_machine::estimates::{Learning, Measurement};
use tripod_machine::ledger;
use tripod_machine::rules::throttle::{Shortage, Throttle};
use tripod_machine::rules::{Entry, cap};
use tripod_os::capacity;
use tripod_os::process::cgroup::CommandGroups;
use tripod_os::process::oom::KillCounter;
use tripod_os::process::reaper::Reaper;

use command::{Finished, Outcome, Output, RunnerContext, Spec};
pub use error::CommandError;
use gate::Gate;
use monitor::MemoryMonitor;
pub use need::{Demand, Need, SMALL_BYTES};
use sharing::Sharing;
use slots::Slots;
use submitted::{Submitted, SubmittedCommand};
use telemetry::Telemetry;

pub mod child;
pub mod command;
mod error;
pub mod eta;
pub mod gate;
mod leftovers;
pub mod monitor;
mod need;
mod sharing;
pub mod signals;
pub mod slots;
mod submitted;
mod telemetry;
pub mod warm;
mod workload;

/// The smallest reservation: less than any process needs.
pub const RESERVATION_BYTES_MIN: u64 = 1 << 20;
/// How often to measure the machine's memory and apply the rules. A command can allocate 100 MiB in that time.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// The interval while the machine is short of memory, so that a command is killed before the kernel kills anything.
const SAMPLE_EVERY_WHEN_SHORT: Duration = Duration::from_millis(10);

/// A command that was just submitted seems to wait for a job, so a deadlock has to last this long.
const DEADLOCK_AFTER: Duration = Duration::from_secs(1);

/// How long after a command's own grace period the scheduler drops its task.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// Limits of the number and the memory of commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub jobs: NonZeroUsize,
    pub budget_bytes: u64,
    /// The reservation of a command without a forecast.
    pub reservation_bytes: u64,
    /// The [default](default_budget_bytes) from which the budget comes, unless the user has given one. Commands may grow
    /// beyond the budget by as much as the default rises.
    pub default_bytes: Option<u64>,
}

impl Limits {
    /// Divides the budget equally among the commands, after a part for output in memory.
    pub fn in_equal_shares(jobs: NonZeroUsize, budget_bytes: u64) -> Self {
        let commands_bytes = budget_bytes - cap::spare_bytes(budget_bytes);
        let reservation_bytes = (commands_bytes / jobs.get() as u64).max(RESERVATION_BYTES_MIN);
        Self { jobs, budget_bytes, reservation_bytes, default_bytes: None }
    }

    /// The limits for `--jobs` and `--mem`, with their defaults; `None` if the budget is unknown or too small.
    pub fn of_options(
        jobs: Option<NonZeroUsize>,
        given_bytes: Option<u64>,
        ledger: &ledger::Settings,
    ) -> Option<Self> {
        let budget_bytes = given_bytes.or_else(|| default_budget_bytes(ledger));
        let budget_bytes = budget_bytes.filter(|bytes| *bytes >= RESERVATION_BYTES_MIN)?;
        let limits = Self::in_equal_shares(jobs.unwrap_or_else(capacity::processors), budget_bytes);
        Some(Self { default_bytes: given_bytes.is_none().then_some(budget_bytes), ..limits })
    }

    /// Whether only one command runs at a time, so that commands keep their order.
    pub fn is_one_by_one(&self) -> bool {
        self.jobs == NonZeroUsize::MIN
    }
}

/// The cap of a run without `--mem`: the machine's budget, or that of Slurm's allocation. The available memory alone would be too low while other
/// members of the ledger run. `None` if the available memory is unknown.
pub fn default_budget_bytes(settings: &ledger::Settings) -> Option<u64> {
    let own_bytes = capacity::default_budget_of(capacity::available_memory_bytes()?);
    let shared_bytes = || ledger::Viewer::new(settings.clone()).current_budget_bytes().ok();
    let bytes = settings.is_enabled.then(shared_bytes).flatten().unwrap_or(own_bytes);
    Some(bytes.min(Allocation::own().budget_bytes().unwrap_or(u64::MAX)))
}

/// Why a command has no result.
#[derive(Debug)]
pub enum NoResult {
    /// The command was cancelled before it started.
    NotRun,
    /// The command could not be stopped, or another error occurred; the reason is a phrase.
    Lost(String),
}

/// Whether to rerun a command, and whether estimates have changed.
#[derive(Debug)]
pub struct RetryDecision {
    /// Whether forecasts for other commands may have changed much.
    pub forecasts_changed: bool,
    /// Why to rerun the command, if it failed through no fault of its own.
    pub again: Option<RetryReason>,
}

/// Why a command is rerun although it has not failed by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryReason {
    /// The command was killed for memory, and gets more.
    OutOfMemory,
    /// The system lacked a resource to run it in parallel with the others.
    Starved,
}

/// From this duration on, a command counts as long.
const LONG_COMMAND_MIN: Duration = Duration::from_millis(500);
/// How many long commands are submitted beyond those that run.
const AHEAD_MAX_OF_LONG: usize = 2;

/// The configuration of a [`Runner`].
#[derive(Debug)]
pub struct Setup {
    /// Part of the names of metrics: `map` gives `tripod_map_...`.
    pub name: &'static str,
    pub limits: Limits,
    pub ledger: ledger::Settings,
    /// How many commands to submit beyond those that run, so that one is always ready.
    pub queued_max: usize,
    /// Whether to use and update the estimates of earlier runs.
    pub remembers: bool,
    /// Must not be shared with another runner.
    pub metrics: MetricsCollector,
    /// The time between two starts.
    pub delay: Duration,
    /// Whether commands start one after the other, so that they print in that order.
    pub starts_in_order: bool,
    /// How many [services](Need::is_service) can run beside the jobs.
    pub services: usize,
}

/// Runs the commands that its owner submits, within the limits.
#[derive(Debug)]
pub struct Runner {
    name: &'static str,
    limits: Limits,
    /// The default budget never rises above this.
    allocated_bytes: u64,
    tripod: Tripod,
    environment: Arc<RunnerContext>,
    telemetry: Telemetry,
    learning: Learning,
    /// Whether estimates determine reservations.
    reserves_learned: bool,
    submitted: Submitted,
    /// The maximum number of submitted commands. A shortage, such as of file descriptors, lowers
    /// it.
    submitted_max_now: usize,
    /// The maximum number of submitted commands without a shortage.
    submitted_max: usize,
    throttle: Throttle,
    /// When to check the system memory again.
    sample_due: Instant,
    is_stopping: bool,
    /// Since when all commands wait for the resources of services.
    stuck_since: Option<Instant>,
    /// When the task of a warm command last waited for the ledger.
    last_request: Option<Instant>,
    turn_of_others: Option<warm::TurnOfOthers>,
    is_pressed: bool,
}

impl Runner {
    /// Starts the monitor and the reaper. Calls `warn` with a message if the learned estimates
    /// cannot be read.
    ///
    /// The monitor's thread keeps a copy of each file descriptor that is open now, until the
    /// process ends.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(setup: Setup, warn: impl Fn(String)) -> io::Result<Self> {
        let Setup { name, limits, remembers, .. } = setup;
        let permits = limits.jobs.saturating_add(setup.services);
        let tripod = Tripod::builder()
            .memory_budget_bytes(limits.budget_bytes)
            .scheduler(
                TaskScheduler::builder()
                    .concurrency(permits)
                    .emergency_slots(0)
                    .report_blocking_after(Duration::MAX),
            )
            .metrics(setup.metrics)
            .build()
            .map_err(io::Error::other)?;
        let monitor = MemoryMonitor::start(tripod.memory().root().clone())?;
        let telemetry = Telemetry::register(tripod.metrics(), name, &monitor);
        let telemetry = telemetry.map_err(io::Error::other)?;
        let sharing = Sharing::new(setup.ledger);
        // A group cannot be removed while processes are left in it.
        let groups = (!tripod_os::process::spares_leftovers())
            .then(|| sharing.create_cgroups(limits.budget_bytes))
            .flatten();
        if let Some(problem) = tripod_os::process::measuring_problem().filter(|_| groups.is_none())
        {
            warn(problem.to_owned());
        }
        let environment = RunnerContext {
            memory: tripod.memory().clone(),
            groups,
            kernel_kills: Mutex::new(KillCounter::open()),
            reaper: Reaper::start()?,
            monitor,
            slots: Slots::default(),
            gate: Arc::new(Gate::new(setup.delay, setup.starts_in_order)),
            sharing,
            leftovers: leftovers::Messages::default(),
        };
        let submitted_max = limits.jobs.get().saturating_add(setup.queued_max);
        let throttle = Throttle::new(limits.jobs, environment.sharing.budget_bytes());
        // Other commands must not take the permits that were added for services.
        limit_commands(&tripod, name, throttle.places());
        Ok(Self {
            name,
            limits,
            allocated_bytes: Allocation::own().budget_bytes().unwrap_or(u64::MAX),
            tripod,
            environment: Arc::new(environment),
            telemetry,
            learning: Learning::start(remembers, warn),
            reserves_learned: remembers,
            submitted: Submitted::default(),
            submitted_max_now: submitted_max,
            submitted_max,
            throttle,
            sample_due: Instant::now(),
            is_stopping: false,
            stuck_since: None,
            last_request: None,
            turn_of_others: None,
            is_pressed: false,
        })
    }

    /// Whether another command can be submitted.
    pub fn has_room(&self) -> bool {
        self.submitted.jobs() < self.submitted_max_now
    }

    /// Whether this command can be submitted. A long command is submitted only shortly before it can
    /// start, so that its reservation uses the latest estimates. With one job, no command is
    /// submitted ahead, since it would overtake a command that has to run again.
    pub fn has_room_for(&self, need: &Need) -> bool {
        if self.limits.is_one_by_one() {
            return self.submitted.jobs() == 0;
        }
        let takes_long = need.expected.is_none_or(|expected| expected.duration > LONG_COMMAND_MIN);
        let ahead_max = if takes_long { AHEAD_MAX_OF_LONG } else { usize::MAX };
        self.has_room() && self.submitted.jobs() < self.limits.jobs.get().saturating_add(ahead_max)
    }

    pub fn update_forecast(&self, need: &mut Need) {
        need.expected = self.learning.forecast(&need.kind, need.size_bytes);
    }

    /// Sets the reservation of a command that is about to be submitted.
    pub fn reserve(&self, need: &mut Need) {
        self.update_forecast(need);
        if self.reserves_learned {
            need.reserve_learned(self.limits);
        }
    }

    /// Submits a command, which starts when the budget has room for it. Its output goes to
    /// `output`, and `on_start` receives its reservation and how long it has waited for the ledger.
    ///
    /// The future completes when the command and all processes that it started have ended. The
    /// command runs even if the future is not polled. Pass the result to [`ended`](Self::ended) or
    /// [`release`](Self::release).
    ///
    /// # Errors
    /// If the runner was stopped.
    pub fn submit<O: Output, S: FnOnce(u64, Duration) + Send + 'static>(
        &mut self,
        spec: Spec,
        need: &Need,
        output: O,
        on_start: S,
    ) -> Result<impl Future<Output = Result<Finished<O>, NoResult>> + Send + use<O, S>, SubmitError>
    {
        let (number, label) = (spec.number, spec.label.clone());
        let (priority, entry) = (spec.priority, need.entry(&spec, self.limits));
        let grace = STOP_GRACE + spec.cancel_grace.unwrap_or_default();
        let environment = Arc::clone(&self.environment);
        let scheduler = self.tripod.scheduler().clone();
        let slot = Arc::new(Mutex::new(None));
        let result_slot = Arc::clone(&slot);
        let task = Task::with_context(move |context| async move {
            let finished =
                run_when_admitted(&environment, spec, entry, output, on_start, &context).await;
            if finished.is_none() {
                // Cancel the task, or the metrics would count a command that never started as a success.
                scheduler.cancel(context.id());
            }
            *result_slot.lock().unwrap_or_else(PoisonError::into_inner) = finished;
        })
        .kind(if need.is_service { "service" } else { self.name })
        .priority(priority)
        .memory_bytes(need.reservation_bytes)
        .cancel_grace(grace);
        let handle = self.tripod.submit(task)?;
        let (task, need, since) = (handle.id(), need.clone(), Instant::now());
        self.submitted.add(number, SubmittedCommand { task, label, need, since });
        Ok(async move {
            let result = handle.await;
            let finished = slot.lock().unwrap_or_else(PoisonError::into_inner).take();
            finished.ok_or_else(|| match result {
                Ok(()) | Err(TaskError::Cancelled) => NoResult::NotRun,
                Err(error) => NoResult::Lost(format!("{error}, and it could not be stopped")),
            })
        })
    }

    /// Learns from a command that has ended, and decides whether to rerun it: with more memory, or
    /// once a missing resource is available.
    pub fn ended<O>(
        &mut self,
        number: u64,
        need: &mut Need,
        finished: &Finished<O>,
    ) -> RetryDecision {
        let evicted_at_bytes = self.release(number);
        let forecasts_changed = self.learn(need, finished);
        RetryDecision {
            forecasts_changed,
            again: self.prepare_rerun(need, finished, evicted_at_bytes),
        }
    }

    /// Removes a command, and learns nothing from it. Returns how much it used, if it was killed because the machine was
    /// short of memory.
    pub fn release(&mut self, number: u64) -> Option<u64> {
        self.submitted.remove(number);
        self.environment.sharing.take_evicted(number)
    }

    /// Learns from a command that has ended here or elsewhere. Returns whether forecasts may have changed much.
    pub fn learn<O>(&mut self, need: &Need, finished: &Finished<O>) -> bool {
        self.telemetry.record(finished, need.expected.as_ref());
        matches!(finished.outcome, Outcome::Exited(_))
            && self.learning.add(Measurement {
                kind: Arc::clone(&need.kind),
                size_bytes: need.size_bytes,
                ran: finished.wall_time,
                peak_bytes: finished.memory_peak_bytes,
            })
    }

    fn prepare_rerun<O>(
        &mut self,
        need: &mut Need,
        finished: &Finished<O>,
        evicted_at_bytes: Option<u64>,
    ) -> Option<RetryReason> {
        match finished.outcome {
            Outcome::OutOfMemory => need
                .recover(finished, evicted_at_bytes, self.limits.budget_bytes)
                .then_some(RetryReason::OutOfMemory),
            Outcome::Starved(_) if self.submitted.jobs() > 0 && !self.is_stopping => {
                // The running commands will release the missing resource; until then, run no more
                // of them at once.
                let running = self.monitor().running().len();
                self.submitted_max_now = self.submitted_max_now.min(running.max(1));
                Some(RetryReason::Starved)
            }
            _ => None,
        }
    }

    /// Allows one more submitted command after a shortage of something other than memory, which may
    /// be over.
    pub fn allow_one_more(&mut self) {
        self.submitted_max_now = self.submitted_max_now.saturating_add(1).min(self.submitted_max);
    }

    /// Stops a command, or prevents its start. Returns false if it has already ended.
    pub fn cancel(&self, number: u64) -> bool {
        let command = self.submitted.get(number);
        command.is_some_and(|command| self.tripod.scheduler().cancel(command.task))
    }

    /// Prevents the start of a command that still waits.
    pub fn withdraw(&self, number: u64) {
        if self.is_queued(number) {
            self.cancel(number);
        }
    }

    /// Fails a command that waits for a resource of the run's services, if nothing else happens that could end one. The
    /// other commands have to wait for a job or be `at_rest`, as a service is that runs for its users. One that
    /// `is_user` fails first, since its service may end then.
    pub fn end_deadlock(&mut self, at_rest: impl Fn(u64) -> bool, is_user: impl Fn(u64) -> bool) {
        let blocked = self.environment.sharing.behind_services();
        let is_still =
            |number| blocked.contains_key(&number) || at_rest(number) || self.is_queued(number);
        let last = blocked.iter().max_by_key(|(number, _)| is_user(**number));
        let last = last.filter(|_| self.submitted.numbers().all(is_still));
        let Some((&number, name)) = last else { return self.stuck_since = None };
        if self.stuck_since.get_or_insert_with(Instant::now).elapsed() >= DEADLOCK_AFTER {
            self.stuck_since = None;
            self.environment
                .sharing
                .refuse(number, &CommandError::HeldByServices(name.to_string()));
        }
    }

    /// Whether a command cannot start before a service has ended.
    pub fn waits_for_services(&self) -> bool {
        !self.environment.sharing.behind_services().is_empty()
    }

    fn is_queued(&self, number: u64) -> bool {
        let status =
            self.submitted.get(number).and_then(|it| self.tripod.scheduler().status(it.task));
        matches!(status, Some(TaskStatus::Queued { .. } | TaskStatus::WaitingFor(_)))
    }

    /// Starts no more commands until [`reopen`](Self::reopen).
    pub fn close(&mut self) {
        self.is_stopping = true;
        self.environment.gate.close();
    }

    pub fn reopen(&mut self) {
        self.is_stopping = false;
        self.environment.gate.reopen();
    }

    /// How many commands could run now, including the running ones, if all need as much as those
    /// submitted.
    pub fn capacity(&self) -> usize {
        let typical_bytes = match self.submitted.len() as u64 {
            0 => self.limits.reservation_bytes,
            count => self.submitted.reservation_bytes() / count,
        };
        let fitting = self.room_bytes() / typical_bytes.max(RESERVATION_BYTES_MIN);
        let running = self.monitor().running().len();
        let by_budget = running.saturating_add(usize::try_from(fitting).unwrap_or(usize::MAX));
        by_budget.min(self.throttle.places()).min(self.submitted_max_now)
    }

    /// What is left of the budget.
    fn room_bytes(&self) -> u64 {
        let budget = self.tripod.memory().root();
        budget.limit_bytes().saturating_sub(budget.used_bytes())
    }

    /// Waits until the next [sample](Self::sample_machine) is due; forever while there is nothing
    /// to run. Cancel-safe.
    pub fn until_sample_due(&self) -> impl Future<Output = ()> + use<> {
        let due = (!self.submitted.is_empty()).then_some(self.sample_due);
        async move {
            match due {
                Some(due) => tokio::time::sleep_until(due.into()).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Checks the system memory if that is due, regardless of the budget. Returns the shortage when
    /// it first delays a command.
    pub fn sample_machine(&mut self) -> Option<Shortage> {
        let now = Instant::now();
        if self.submitted.is_empty() || now < self.sample_due {
            return None;
        }
        self.sample_due = now + SAMPLE_EVERY;
        self.environment.kernel_kills().update(now);
        self.environment.groups.iter().for_each(CommandGroups::make_room_for_mapped_files);
        let ledger = self.environment.sharing.take_turn(self.monitor());
        self.is_pressed = ledger.presses_on(self.environment.sharing.member());
        // A failed measurement triggers no action.
        if ledger.readings().available_bytes == u64::MAX {
            return None;
        }
        if let Some(first_bytes) = self.limits.default_bytes {
            let budget_bytes = self.environment.sharing.available_budget_bytes(&ledger);
            let raised_bytes = budget_bytes.min(self.allocated_bytes).saturating_sub(first_bytes);
            if let Some(groups) = &self.environment.groups {
                groups.raise_limit(raised_bytes);
            }
            self.monitor().raise_cap(raised_bytes);
        }
        let running = self.monitor().running();
        // The system memory matters only for a command that the jobs and the budget let start.
        let next = self.submitted.next(&running).filter(|next| {
            running.len() < self.limits.jobs.get() && next.reservation_bytes <= self.room_bytes()
        });
        let next_bytes = next.map(|next| next.known_bytes(self.limits).unwrap_or(0));
        self.throttle.update(&ledger, running.len(), next_bytes);
        limit_commands(&self.tripod, self.name, self.throttle.places());
        if self.throttle.is_braking() && running.len() > 1 {
            self.sample_due = now + SAMPLE_EVERY_WHEN_SHORT;
        }
        self.throttle.shortage().filter(|_| self.throttle.delay().is_zero())
    }

    /// The new messages for the user: about other members of the ledger, and about processes that commands have left
    /// behind.
    pub fn take_messages(&self) -> Vec<String> {
        let RunnerContext { sharing, leftovers, monitor, groups, .. } = &*self.environment;
        let left_bytes = groups.as_ref().map_or(0, CommandGroups::left_bytes);
        if left_bytes > self.limits.budget_bytes / 4 {
            leftovers.left_files(left_bytes);
        }
        monitor.take_killed_stray().iter().for_each(|name| leftovers.stopped_stray(name));
        [sharing.take_messages(), leftovers.take()].concat()
    }

    /// The message that belongs after the output of a command that has just ended, if there is one.
    pub fn take_message_after_output(&self) -> Option<String> {
        self.environment.leftovers.take_after_output()
    }

    /// Starts no more commands, and ends the existing ones according to `drain`.
    pub fn stop(&mut self, drain: Drain) {
        self.is_stopping = true;
        if drain != Drain::Finish {
            self.environment.gate.close();
        }
        let scheduler = self.tripod.scheduler().clone();
        tokio::spawn(async move { scheduler.shutdown(drain).await });
    }

    pub fn tripod(&self) -> &Tripod {
        &self.tripod
    }

    pub fn environment(&self) -> &Arc<RunnerContext> {
        &self.environment
    }

    pub fn monitor(&self) -> &MemoryMonitor {
        &self.environment.monitor
    }

    pub fn throttle(&self) -> &Throttle {
        &self.throttle
    }

    pub fn learning(&mut self) -> &mut Learning {
        &mut self.learning
    }

    /// The label of a submitted command.
    pub fn label(&self, number: u64) -> &str {
        self.submitted.get(number).map_or("", |command| &command.label)
    }

    /// The forecast of each submitted command, and how long it has run.
    pub fn submitted(&self) -> impl Iterator<Item = (Option<&Forecast>, Duration)> {
        self.submitted.progress(self.monitor().running(), Instant::now())
    }
}

/// Lets the scheduler run at most `count` tasks of this `kind`. Waiting ones keep their position, and their timeout has
/// not begun.
fn limit_commands(tripod: &Tripod, kind: &'static str, count: usize) {
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    tripod.scheduler().limit_kind(kind, KindLimits::new().concurrency(count));
}

/// Runs a command that the scheduler has started, once the ledger and the gate let it; `None` if they never do.
async fn run_when_admitted<O: Output>(
    environment: &RunnerContext,
    mut spec: Spec,
    entry: Entry,
    output: O,
    on_start: impl FnOnce(u64, Duration),
    context: &TaskContext,
) -> Option<Finished<O>> {
    let asked = Instant::now();
    let admission = tokio::select! {
        biased;
        admission = environment.sharing.enter(&entry) => admission,
        () = environment.gate.until_closed() => return None,
        () = context.cancelled() => return None,
    };
    let waited = asked.elapsed();
    if !environment.gate.enter().await || context.is_cancelled() {
        return None;
    }
    on_start(context.memory().map_or(0, |reservation| reservation.bytes()), waited);
    Some(match admission {
        Ok(admission) => {
            spec.variables.extend(admission.variables());
            command::run(environment, spec, entry, output, context).await
        }
        Err(problem) => Finished::without_a_run(output, Outcome::Error(problem)),
    })
}
