//! The [`Runner`]: takes commands from its owner, and learns from their ends.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tripod_machine::estimates::{Learning, Measurement, Peaks, UnsavedEstimates};
use tripod_machine::ledger;
use tripod_memory::{MemoryManager, Reservation};
use tripod_metrics::MetricsCollector;
use tripod_os::capacity::MemoryGauge;
use tripod_os::process::cgroup::CommandGroups;
use tripod_os::process::reaper::Reaper;
use tripod_os::process::{delegation, oom};
use tripod_scheduler::adaptive::Forecast;
use tripod_scheduler::{KindLimits, TaskScheduler};

use crate::admission::{self, StartFacts};
use crate::command::{CommandOutcome, FinishedCommand, Output, Spec};
use crate::context::RunnerContext;
use crate::error::{CommandError, NoResult};
use crate::execution::Execution;
use crate::gate::Gate;
use crate::limits::{RESERVATION_BYTES_MIN, RunnerLimits};
use crate::messages::Messages;
use crate::monitor::{MemoryMonitor, Ticket};
use crate::need::CommandNeed;
use crate::sharing::Sharing;
use crate::slots::Slots;
pub use drive::Notice;
use submitted::{Submitted, SubmittedCommand, Wish};
use telemetry::Telemetry;
use throttle::Throttle;
pub use warm::Assignment;

mod drive;
mod submitted;
mod telemetry;
mod throttle;
mod warm;
mod workload;

/// How long a deadlock must last before a command is failed. A command that was just submitted
/// briefly looks as if it waited for a running command to end.
const DEADLOCK_AFTER: Duration = Duration::from_secs(1);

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
    /// The command was killed for memory, and gets more memory next time.
    OutOfMemory,
    /// The system lacked a resource to run it in parallel with the others.
    Starved,
}

/// A command that is expected to take longer than this counts as long. Only a few long commands are
/// submitted ahead of the running ones, and a batch ranks long commands by the size of their input.
pub const LONG_COMMAND_MIN: Duration = Duration::from_millis(50);
/// How many long commands are submitted beyond those that run.
const AHEAD_MAX_OF_LONG: usize = 2;

/// The configuration of a [`Runner`].
#[derive(Debug)]
pub struct Setup {
    /// The part of metric names that follows the prefix: `map` gives `tripod_map_...`.
    pub name: &'static str,
    pub limits: RunnerLimits,
    pub ledger: ledger::Settings,
    /// How many commands to submit beyond those that run, so that one is always ready.
    pub queued_max: usize,
    /// Whether to use and update the estimates of earlier runs.
    pub learns: bool,
    /// The collector for the runner's metrics. It must not be shared with another runner.
    pub metrics: MetricsCollector,
    /// The time between two starts.
    pub delay: Duration,
    /// Whether commands start one after the other, so that they print in that order.
    pub starts_in_order: bool,
    /// How many [services](CommandNeed::is_service) can run in addition to the limit on jobs.
    pub services: usize,
}

/// Runs the commands that its owner submits, within the limits.
#[derive(Debug)]
pub struct Runner {
    name: &'static str,
    limits: RunnerLimits,
    /// Mirrors the commands' reservations in the memory manager, so that its metrics show them. The
    /// rest of the budget is left for the commands' output.
    reserved: Reservation,
    memory: MemoryManager,
    scheduler: TaskScheduler,
    metrics: MetricsCollector,
    environment: Arc<RunnerContext>,
    telemetry: Telemetry,
    learning: Learning,
    submitted: Submitted,
    throttle: Throttle,
    /// The maximum number of submitted commands without a shortage.
    submitted_max: usize,
    /// Whether commands were submitted since the monitor was last asked to start the waiting
    /// commands that fit.
    has_new_commands: bool,
    /// Whether the message about low system memory was given. It is given only once, as is the
    /// message about an exceeded budget.
    has_told_shortage: bool,
    has_told_excess: bool,
    /// When to take the next turn in the ledger.
    turn_due: Instant,
    is_stopping: bool,
    /// Since when all commands have been waiting for resources that services hold.
    stuck_since: Option<Instant>,
    /// When a task of a warm command (see `warm.rs`) last asked or waited for memory in the ledger.
    last_request: Option<Instant>,
    turn_of_others: Option<warm::TurnOfOthers>,
    others_lack_memory: bool,
}

impl Runner {
    /// Starts the monitor and the reaper. Calls `warn` with a message if the learned estimates
    /// cannot be read.
    ///
    /// The monitor's thread keeps a copy of each file descriptor that is open now, until the
    /// process ends.
    ///
    /// # Errors
    /// If the system refuses to create a thread.
    pub fn start(setup: Setup, warn: impl Fn(String)) -> io::Result<Self> {
        let Setup { name, limits, learns, .. } = setup;
        let permits = limits.jobs.saturating_add(setup.services);
        let metrics = setup.metrics;
        let memory = MemoryManager::builder()
            .budget_bytes(limits.budget_bytes)
            .metrics(&metrics)
            .build()
            .map_err(io::Error::other)?;
        let scheduler = TaskScheduler::builder()
            .concurrency(permits.get())
            .emergency_slots(0)
            .report_blocking_after(Duration::MAX)
            .memory(&memory)
            // The tasks only stand for commands, whose memory the monitor measures.
            .count_heap(false)
            .metrics(&metrics)
            .build()
            .map_err(io::Error::other)?;
        let learning = Learning::start(learns, &warn);
        let monitor = MemoryMonitor::start(limits, learning.stored_peaks())?;
        let telemetry = Telemetry::register(&metrics, name, &monitor);
        let telemetry = telemetry.map_err(io::Error::other)?;
        let sharing = Sharing::new(setup.ledger);
        // The commands of `tripod parallel` and `xargs` stay where the originals start them.
        let groups = (!tripod_os::process::follows_gnu())
            .then(|| sharing.create_cgroups(limits.strict_bytes()))
            .flatten();
        if let Some(problem) = tripod_os::process::measuring_problem().filter(|_| groups.is_none())
        {
            warn(problem.to_owned());
        }
        let has_moved = groups.as_ref().is_some_and(CommandGroups::is_in_own_scope);
        let seen_memory = if has_moved { MemoryGauge::find() } else { sharing.memory() };
        let is_limited_unit = groups.is_none() && seen_memory.group() != 0;
        let dies_whole =
            oom::kills_whole_group() || (is_limited_unit && delegation::unit_ends_at_a_kill());
        monitor.watch(seen_memory, sharing.budget_bytes(), dies_whole);
        let environment = RunnerContext {
            budget_bytes: limits.budget_bytes,
            groups,
            reaper: Reaper::start()?,
            monitor,
            slots: Slots::default(),
            gate: Arc::new(Gate::new(setup.delay, setup.starts_in_order)),
            sharing,
            messages: Messages::default(),
        };
        let submitted_max = limits.jobs.get().saturating_add(setup.queued_max);
        // The rule already enforces the number of jobs. This limit only makes that number appear in
        // the scheduler's metrics.
        let jobs = u32::try_from(limits.jobs.get()).unwrap_or(u32::MAX);
        scheduler.limit_kind(name, KindLimits::new().concurrency(jobs));
        Ok(Self {
            name,
            limits,
            reserved: memory.try_reserve(0).map_err(io::Error::other)?,
            memory,
            scheduler,
            metrics,
            environment: Arc::new(environment),
            telemetry,
            learning,
            submitted: Submitted::default(),
            throttle: Throttle::default(),
            submitted_max,
            has_new_commands: false,
            has_told_shortage: false,
            has_told_excess: false,
            turn_due: Instant::now(),
            is_stopping: false,
            stuck_since: None,
            last_request: None,
            turn_of_others: None,
            others_lack_memory: false,
        })
    }

    /// Whether another command can be submitted.
    pub fn has_room(&self) -> bool {
        self.submitted.jobs() < self.throttle.jobs().unwrap_or(self.submitted_max)
    }

    /// Whether this command can be submitted. A long command is submitted only shortly before it
    /// can start, so that the latest forecasts decide which is next. With one job, no command is
    /// submitted ahead, since it would overtake a command that has to run again.
    pub fn has_room_for(&self, need: &CommandNeed) -> bool {
        if self.limits.is_one_by_one() {
            return self.submitted.jobs() == 0;
        }
        let takes_long = need.expected.is_none_or(|expected| expected.duration > LONG_COMMAND_MIN);
        let ahead_max = if takes_long { AHEAD_MAX_OF_LONG } else { usize::MAX };
        self.has_room() && self.submitted.jobs() < self.monitor().jobs().saturating_add(ahead_max)
    }

    /// Whether a command that has no [room](Self::has_room_for) is worth submitting all the same,
    /// because it may fit into a gap: in memory if its size is known, or on the processors if some
    /// commands are light.
    pub fn wants_more_choice(&self, need: &CommandNeed) -> bool {
        let monitor = self.monitor();
        let has_light_commands = || monitor.jobs() > self.limits.usual_jobs().get();
        self.has_room()
            && ((need.expected.is_some() && monitor.blocked().is_some()) || has_light_commands())
    }

    pub fn update_forecast(&self, need: &mut CommandNeed) {
        need.expected = self.learning.forecast(&need.kind, need.size_bytes);
    }

    /// Updates the duration forecast and the memory estimate of a command that is about to be
    /// submitted.
    pub fn estimate(&self, need: &mut CommandNeed) {
        self.update_forecast(need);
        need.set_prior(self.monitor().with_peaks(|peaks| peaks.prior(need.features)));
    }

    /// Submits a command, which starts when the budget has room for it. Its output goes to
    /// `output`. Commands that are submitted between two polls of [`drive`](Self::drive) start by
    /// priority.
    ///
    /// The future completes when the command has ended. The command
    /// runs even if the future is not polled. Pass the result to [`ended`](Self::ended) or
    /// [`release`](Self::release).
    pub fn submit<O: Output, S: FnOnce(StartFacts) + Send + 'static>(
        &mut self,
        spec: Spec,
        need: &CommandNeed,
        mut output: O,
        on_start: S,
    ) -> impl Future<Output = Result<FinishedCommand<O>, NoResult>> + Send + use<O, S> {
        let (shared, scheduler) = (Arc::clone(&self.environment), self.scheduler.clone());
        let (need, kind) = (need.clone(), if need.is_service { "service" } else { self.name });
        let ticket = Ticket::new(&shared.monitor, spec.number, need.request(&spec));
        let (wish, mut wished) = watch::channel(Wish::Run);
        let command = SubmittedCommand { wish, label: spec.label.clone(), need: need.clone() };
        self.submitted.add(spec.number, command);
        self.has_new_commands = true;
        let life = tokio::spawn(async move {
            // A command whose runner is gone counts as cancelled too.
            let admitted = tokio::select! {
                biased;
                () = async { _ = wished.wait_for(|wish| *wish != Wish::Run).await } => None,
                () = shared.gate.until_closed() => None,
                admitted = admission::wait(&shared, ticket, &spec, &need, &mut output) => admitted,
            };
            let admitted = admitted.ok_or(NoResult::NotRun)?;
            let execution = Execution { shared, admitted, spec, output, on_start };
            let cancelled = async { _ = wished.wait_for(|wish| *wish == Wish::Cancel).await };
            execution.run(&scheduler, kind, cancelled).await
        });
        async { life.await.unwrap_or_else(|error| Err(NoResult::Lost(error.to_string()))) }
    }

    /// Learns from a command that has ended, and decides whether to rerun it: with more memory, or
    /// once a missing resource is available.
    pub fn ended<O>(
        &mut self,
        number: u64,
        need: &mut CommandNeed,
        finished: &FinishedCommand<O>,
    ) -> RetryDecision {
        self.release(number);
        let forecasts_changed = self.learn(need, finished);
        RetryDecision { forecasts_changed, again: self.prepare_rerun(need, finished) }
    }

    /// Removes a command from the submitted ones, without learning from its duration.
    pub fn release(&mut self, number: u64) {
        self.submitted.remove(number);
        if self.submitted.is_empty() {
            self.mirror_reservations();
        }
    }

    /// Learns from a command that has ended here or elsewhere. Returns whether forecasts may have
    /// changed much.
    pub fn learn<O>(&mut self, need: &mut CommandNeed, finished: &FinishedCommand<O>) -> bool {
        self.telemetry.record(finished, need.expected.as_ref());
        // The peak of a local command was already recorded, before the next command could start.
        if let Some(peak) = finished.peak(need.features).filter(|_| finished.remote.is_some()) {
            self.monitor().with_peaks(|peaks| peaks.add(peak));
        }
        finished.is_typical()
            && self.learning.add(Measurement {
                kind: Arc::clone(&need.kind),
                size_bytes: need.size_bytes,
                ran: finished.ran(),
                peak_bytes: finished.memory_peak_bytes,
            })
    }

    fn prepare_rerun<O>(
        &mut self,
        need: &mut CommandNeed,
        finished: &FinishedCommand<O>,
    ) -> Option<RetryReason> {
        match finished.outcome {
            CommandOutcome::OutOfMemory => need
                .recover(
                    finished,
                    self.limits.budget_bytes.max(self.monitor().totals().budget_bytes),
                )
                .then_some(RetryReason::OutOfMemory),
            CommandOutcome::Starved(_) if self.submitted.jobs() > 0 && !self.is_stopping => {
                self.throttle.lower(Instant::now(), self.monitor().running().len());
                Some(RetryReason::Starved)
            }
            _ => None,
        }
    }

    /// Terminates a command, or prevents its start. Returns false if it has already ended.
    pub fn cancel(&self, number: u64) -> bool {
        let command = self.submitted.get(number);
        command.is_some_and(|command| command.wish.send(Wish::Cancel).is_ok())
    }

    /// Prevents the start of a command that still waits.
    pub fn withdraw(&self, number: u64) {
        if let Some(command) = self.submitted.get(number) {
            command.wish.send_modify(|wish| *wish = Wish::Withdraw.max(*wish));
        }
    }

    /// Ends a deadlock by failing a command that waits for a resource that the run's services hold.
    /// There is a deadlock if every other command waits too, or is `at_rest`, like a service that
    /// only runs for its users. A command for which `is_user` is true fails first, since the
    /// service that it uses may then end.
    pub fn end_deadlock(&mut self, at_rest: impl Fn(u64) -> bool, is_user: impl Fn(u64) -> bool) {
        let blocked = self.environment.sharing.blocked_by_services();
        let is_still = |number| {
            blocked.contains_key(&number) || at_rest(number) || self.monitor().is_queued(number)
        };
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

    /// Whether some command waits for a named resource that the run's services hold.
    pub fn waits_for_services(&self) -> bool {
        !self.environment.sharing.blocked_by_services().is_empty()
    }

    /// Ends the waiting commands as not run, and starts no more until [`reopen`](Self::reopen).
    pub fn close(&mut self) {
        self.is_stopping = true;
        self.environment.gate.close();
    }

    pub fn reopen(&mut self) {
        self.is_stopping = false;
        self.environment.gate.reopen();
    }

    /// How many commands could run now, including the running ones, if each needs as much memory as
    /// the running ones do on average.
    pub fn capacity(&self) -> usize {
        let monitor = self.monitor();
        let running = monitor.running().len().max(1);
        let typical_bytes = (monitor.reserved_bytes() / running as u64).max(RESERVATION_BYTES_MIN);
        let fitting =
            usize::try_from(monitor.totals().budget_bytes / typical_bytes).unwrap_or(usize::MAX);
        let by_memory = if monitor.blocked().is_some() { running } else { fitting.max(running) };
        by_memory.min(self.throttle.jobs().unwrap_or(monitor.jobs()))
    }

    /// [Closes](Self::close) the runner, and terminates the running commands.
    pub fn kill_all(&mut self) {
        self.close();
        self.submitted.numbers().for_each(|number| _ = self.cancel(number));
    }

    pub fn memory(&self) -> &MemoryManager {
        &self.memory
    }

    pub fn metrics(&self) -> &MetricsCollector {
        &self.metrics
    }

    pub fn environment(&self) -> &Arc<RunnerContext> {
        &self.environment
    }

    pub fn monitor(&self) -> &MemoryMonitor {
        &self.environment.monitor
    }

    /// Takes the estimates that this run has learned and not yet saved for other runs.
    pub fn take_unsaved(&mut self) -> UnsavedEstimates {
        let peaks = self.monitor().with_peaks(Peaks::take_unsaved);
        self.learning.take_unsaved(peaks)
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
        self.submitted.progress(self.monitor().running())
    }
}
