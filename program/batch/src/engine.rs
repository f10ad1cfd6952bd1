//! The event loop of a run. It moves each job from its argument to its final result.
//!
//! A job is created from the [intake], waits in the [task graph](TaskGraph) and then in the
//! [backlog], and is submitted as one or more [attempts]. The [reporter] prints its result, and
//! [stopping] decides whether the run ends early. These parts do not call each other: [`Engine`]
//! connects them.
//!
//! All of this happens on one thread. Other threads read the input, wait for children, measure
//! memory and write.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_fleet::client::FleetEvent;
use tripod_metrics::MetricsCollector;
use tripod_os::process;
use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::terminal::Terminal;
use tripod_os::signal::{self, SIGINT, SIGSTOP, SIGTSTP};
use tripod_runner::command::CommandOutcome;
use tripod_runner::signals::Signals;
use tripod_runner::{CommandError, NoResult, Notice, RetryReason, Runner, RunnerLimits, Setup};
use tripod_text::console::ignore_broken_pipe;
use tripod_text::printable;
use tripod_text::units::{Elapsed, whole_ms};

use crate::input::Argument;
use crate::log::event::Delays;
use crate::log::journal::{Journal, JournalError};
use crate::output::{
    CommandReport, ConsoleWriter, Displays, FinishedJob, GateCloser, JobResult, OmissionCause,
    Progress, ProgressSnapshot, Refresh, Summary,
};
use crate::tasks::{BatchWork, Decision, EffectOnDependents, Job, PortConflict, TaskGraph};
use crate::{EXIT_FAILED, Stop};
use attempts::{AttemptInputs, Attempts, EndedAttempt};
use backlog::{Backlog, Order};
use executor::Executor;
use intake::Intake;
use interventions::Interventions;
pub use plan::{Advice, BatchOptions, BatchPlan, FleetPlan, FrontEnd, OutputTiming, Reporting};
use reporter::Reporter;
use signalled::SignalledResults;
use statistics::Statistics;
use stopping::Stopping;
use submitted::Submitted;

mod attempts;
mod backlog;
mod executor;
pub mod halt;
mod intake;
mod interventions;
mod plan;
mod reporter;
mod resumption;
mod signalled;
mod statistics;
mod stopping;
mod submitted;
mod worker_file;

/// How many commands to submit beyond those that run, so that one is always ready.
const QUEUED_MAX: usize = 32;
/// How many results may wait for a slow reader of standard output before no more commands start.
const UNWRITTEN_MAX: usize = 256;
/// More arguments are read while the backlog has fewer jobs than this.
const BACKLOG_MIN: usize = 1024;
/// How long a resumed run waits for the end of its input, so that it can say exactly how many
/// commands are left. After this time, it assumes that the rest of the input matches the log.
const COUNTING_TIME: Duration = Duration::from_millis(500);
/// How long a run with `-j auto` waits to learn whether its list is short, so that each command
/// gets several threads.
const SHORT_LIST_TIME: Duration = Duration::from_millis(100);
/// How long to wait before checking again whether a service that is being terminated has released
/// its port.
const PORT_PAUSE: Duration = Duration::from_millis(20);
/// After the run was stopped by force, it gives up its unwritten output once writing has stalled
/// for this long. A resumed run also waits at most this long for its first message to be written.
const WRITE_GRACE: Duration = Duration::from_secs(1);

/// Why no command was started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("there is no terminal: {0}")]
    NoTerminal(io::Error),
    #[error("cannot write {name}: {error}")]
    Joblog { name: String, error: io::Error },
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The system has refused to create a thread, a file descriptor or the like.
    #[error(transparent)]
    System(#[from] io::Error),
}

/// Why a job fails for a reason other than the result of its command.
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error(
        "port {0} answers before the service has started; stop the program that has it, or choose another port"
    )]
    PortTaken(u16),
    #[error("cannot open its standard input: {0}")]
    Stdin(io::Error),
    #[error("the services leave too little of the memory budget; raise --mem")]
    NoRoom,
}

/// Runs `work`, and returns how the process has to end. The supervisor forwards signals through
/// `signals`.
pub fn run(
    work: &BatchWork,
    reporting: &Reporting,
    plan: BatchPlan,
    signals: OwnedFd,
) -> Result<ExitStatus, StartError> {
    let runtime = tripod_runner::runtime::current_thread()?;
    let status = tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut engine = Engine::start(work, reporting, plan, signals).await?;
        engine.run_jobs().await;
        engine.executor.finish().await;
        let notices = engine.executor.runner.take_notices();
        engine.print_notices(notices);
        engine.on_fleet_events();
        engine.write_results().await;
        Ok(engine.conclude().await)
    });
    // Everything has ended, except perhaps a thread that still reads the input.
    runtime.shutdown_background();
    status
}

struct Engine<'a> {
    work: &'a BatchWork,
    limits: RunnerLimits,
    retry_delay: Option<Duration>,
    front_end: Option<Arc<dyn FrontEnd>>,
    intake: Intake<'a>,
    graph: TaskGraph<'a>,
    backlog: Backlog,
    /// No command is submitted before this time.
    backlog_due: Option<Instant>,
    submitted: Submitted,
    attempts: Attempts<'a>,
    executor: Executor,
    signalled: SignalledResults,
    stopping: Stopping,
    /// The signals that the supervisor forwards; `None` after the supervisor has died.
    signals: Option<Signals>,
    statistics: Statistics,
    interventions: Interventions,
    reporter: Reporter<'a>,
    displays: Displays,
    journal: Journal,
    stderr: ConsoleWriter,
}

/// Starting a run, and its loop.
impl<'a> Engine<'a> {
    async fn start(
        work: &'a BatchWork,
        reporting: &'a Reporting,
        plan: BatchPlan,
        signals: OwnedFd,
    ) -> Result<Self, StartError> {
        let BatchPlan { source, limits, ledger, options, log, metrics, front_end, fleet } = plan;
        let Reporting { timing, is_quiet, ref templates, .. } = *reporting;
        let is_composed = front_end.is_some();
        let terminal = options.lends_terminal.then(Terminal::open).transpose();
        let terminal = terminal.map_err(StartError::NoTerminal)?.map(Arc::new);
        let mut displays = Displays::new(Progress::new(reporting.progress));
        let stderr = ConsoleWriter::start(displays.progress.bar())?;
        let setup = Setup {
            name: "map",
            limits,
            ledger,
            // Under `parallel` and `xargs`, the result of one command can cancel the rest, so none
            // is submitted ahead.
            queued_max: if is_composed { 0 } else { QUEUED_MAX },
            learns: options.learns,
            metrics: MetricsCollector::new(),
            delay: options.delay,
            starts_in_order: timing.is_live() || is_composed,
            services: work.services().count(),
        };
        let runner = Runner::start(setup, |text| stderr.line(format!("tripod: {text}")))?;
        if options.lends_terminal {
            runner.environment().reaper.stop_with_children();
        }
        if let Some((listener, hosts)) = metrics {
            displays.serve(listener, hosts, runner.metrics(), &stderr)?;
        }
        let memory = runner.memory().clone();
        let mut executor = Executor::new(runner, fleet.is_some());
        let (journal, mut resumed) = Journal::start(
            log,
            work.naming(),
            limits,
            (memory.clone(), executor.sampler()),
            &stderr,
        )?;
        journal.delays(Delays {
            delay_ms: whole_ms(options.delay),
            retry_delay_ms: options.retry_delay.map_or(0, whole_ms),
        });
        let reporter = Reporter::start(work, reporting, limits, memory, &stderr)?;
        let mut earlier = resumed.take_workers();
        let mut backlog_due = None;
        if let Some(mut fleet) = fleet {
            // The job log reports its own problems, such as a directory that cannot be written.
            if let Some(Ok((file, workers))) =
                fleet.worker_file.take().map(worker_file::WorkerFile::open)
            {
                (executor.worker_file, earlier) = (Some(file), workers);
            }
            let queue = reporter.printer.queue();
            executor.start_fleet(fleet, earlier, move || queue.has_room()).await?;
        } else if let Some(wait) = Some(earlier.longest_wait()).filter(|wait| !wait.is_zero()) {
            stderr.line(format!("tripod: commands of the earlier run may still run on other machines; waiting {} for their end", Elapsed(wait)));
            backlog_due = Some(Instant::now() + wait);
        }
        let intake =
            Intake::new(work, reporting, source.start()?, journal.clone(), resumed, &stderr);
        let keeps_order = timing == OutputTiming::InOrder;
        Ok(Self {
            work,
            limits,
            retry_delay: options.retry_delay,
            intake,
            graph: TaskGraph::new(work, limits, journal.clone(), stderr.clone(), is_quiet),
            backlog: Backlog::new(Order::of(limits, keeps_order || !options.learns || is_composed)),
            submitted: Submitted::default(),
            attempts: Attempts::new(work, templates, journal.clone(), terminal, options.niceness),
            executor,
            backlog_due,
            signalled: SignalledResults::default(),
            stopping: Stopping::new(options.halt, front_end.clone()),
            signals: Some(Signals::listen(signals)?),
            statistics: Statistics::new(limits),
            interventions: Interventions::default(),
            front_end,
            reporter,
            displays,
            journal,
            stderr,
        })
    }

    /// Handles events until every job has its final result.
    async fn run_jobs(&mut self) {
        // Register all named tasks before the first one starts, because the end of a task releases
        // or blocks the tasks that depend on it.
        while self.work.is_task_file() && self.intake.is_open() {
            let arguments = self.intake.read().await;
            self.on_input(arguments);
        }
        if self.intake.resumption.previous_run.name.is_some() {
            self.announce_resumption().await;
        }
        if self.limits.processors.is_auto() {
            self.read_ahead(self.limits.jobs.get(), SHORT_LIST_TIME).await;
        }
        loop {
            let now = Instant::now();
            while let Some(ended) = self.signalled.release(now, self.stopping.is_interrupted) {
                self.on_ended(ended);
            }
            self.backlog.wake(now);
            self.backlog_due.take_if(|due| now >= *due);
            self.on_fleet_events();
            self.submit_backlog();
            self.submitted.log_pauses(&self.executor.runner, &self.journal);
            if self.work.is_task_file() {
                let is_idle = self.graph.checks.is_empty() && self.backlog.next_due().is_none();
                let at_rest = |number| is_idle && self.graph.is_ready_service(number);
                self.executor.runner.end_deadlock(at_rest, |number| self.work.uses_service(number));
            }
            if self.is_over() {
                return self.reporter.show_rest();
            }
            self.handle_event().await;
        }
    }

    /// Reads arguments until there are more than `count`, the input has ended, or the `time` is up.
    async fn read_ahead(&mut self, count: usize, time: Duration) {
        let deadline = tokio::time::Instant::now() + time;
        while self.intake.is_open()
            && self.intake.count <= count as u64
            && let Ok(arguments) = tokio::time::timeout_at(deadline, self.intake.read()).await
        {
            self.on_input(arguments);
        }
    }

    async fn announce_resumption(&mut self) {
        self.read_ahead(8 * BACKLOG_MIN, COUNTING_TIME).await;
        self.intake.resumption.announce(!self.intake.is_open());
        // Another thread prints the saved output, which should come after the announcement.
        let _ = tokio::time::timeout(WRITE_GRACE, self.stderr.flush()).await;
    }

    async fn handle_event(&mut self) {
        let wants_input = self.intake.is_open()
            && self.stopping.level.is_none()
            && self.backlog.len() < BACKLOG_MIN
            && !self.backlog.is_full();
        let next_due = self
            .backlog
            .next_due()
            .into_iter()
            .chain(self.signalled.next_due())
            .chain(self.backlog_due)
            .min();
        let is_graph_waiting = self.graph.is_waiting();
        let is_printing = self.reporter.is_printing();
        tokio::select! {
            biased;
            signal = next_signal(&mut self.signals) => self.on_signal(signal),
            notices = self.executor.drive() => self.print_notices(notices),
            Some(ended) = self.attempts.next() => {
                let notices = self.executor.runner.take_notices();
                self.print_notices(notices);
                let had_terminal = self.attempts.terminal.is_some();
                if let Some(ended) = self.signalled.hold_if_signalled(ended, had_terminal) {
                    self.on_ended(ended);
                }
            }
            () = self.graph.wait(), if is_graph_waiting => {}
            written = self.reporter.printer.written(), if is_printing => self.on_written(written),
            arguments = self.intake.read(), if wants_input => self.on_input(arguments),
            () = sleep_until(next_due) => {}
            refresh = self.displays.next() => self.on_refresh(refresh),
        }
    }

    fn is_over(&self) -> bool {
        let has_read_all = self.stopping.level.is_some() || !self.intake.is_open();
        has_read_all
            && self.backlog.is_empty()
            && !self.graph.is_busy()
            && self.attempts.is_empty()
            && self.signalled.is_empty()
    }

    fn print_notices(&self, notices: Vec<Notice>) {
        for notice in notices {
            self.stderr.line(format!("tripod: {}", notice.text));
        }
    }

    fn on_fleet_events(&mut self) {
        let mut has_changed = false;
        for event in self.executor.take_events(self.backlog.len()) {
            match event {
                FleetEvent::Message(message) => self.stderr.line(format!("tripod: {message}")),
                FleetEvent::Worker(record) => {
                    has_changed = true;
                    self.executor.worker_file.iter_mut().for_each(|file| file.add(&record));
                    self.journal.worker(record);
                }
                FleetEvent::Pause { number, paused_for } => {
                    self.submitted.log_pause(number, paused_for, &self.journal);
                }
                FleetEvent::NoUsableWorkers { .. } if self.stopping.level.is_some() => {}
                FleetEvent::NoUsableWorkers { mut reasons, lacks_directory } => {
                    if lacks_directory {
                        reasons += "; let files travel with --send and --return, or name a directory there with --wd, such as `--wd .`";
                    }
                    self.stopping.is_misused = lacks_directory;
                    self.abort(io::Error::other(reasons), Stop::Everything);
                }
            }
        }
        if let Some((front_end, fleet)) =
            self.front_end.as_ref().zip(self.executor.fleet.as_ref()).filter(|_| has_changed)
        {
            front_end.set_jobs(fleet.totals().0.jobs);
        }
    }

    fn on_refresh(&mut self, refresh: Refresh) {
        match (refresh, &self.displays.dashboard) {
            (Refresh::Dashboard(request), Some(dashboard)) => {
                dashboard.answer(request, self.dashboard_state())
            }
            _ => {
                let snapshot = self.snapshot();
                self.displays.progress.update(&snapshot, &self.stderr);
            }
        }
    }

    fn snapshot(&self) -> ProgressSnapshot {
        let (total, eta) = if self.intake.is_open() {
            (self.front_end.as_ref().and_then(|front_end| front_end.total()), None)
        } else {
            let waiting = self.backlog.iter().chain(self.graph.held());
            (Some(self.intake.count), self.statistics.eta(&self.executor, waiting))
        };
        let (total, is_total_final) = (total.unwrap_or(self.intake.count), total.is_some());
        let snapshot = self.statistics.progress(&self.executor, self.work.is_task_file());
        // Nobody knows how long a pause will last.
        let eta = eta.filter(|_| snapshot.running.iter().all(|it| it.paused_for.is_none()));
        ProgressSnapshot { total, is_total_final, eta, ..snapshot }
    }

    /// The state of the run for the dashboard. The failures are missing, because the dashboard
    /// keeps them itself.
    fn dashboard_state(&self) -> tripod_api::Run {
        let ProgressSnapshot { total, is_total_final, done, failed, elapsed, eta, .. } =
            self.snapshot();
        let (workload, machines) = self.executor.workload(eta, !self.backlog.is_empty());
        let unfinished = self.statistics.counts.unfinished;
        tripod_api::Run {
            total,
            is_total_final,
            done: done - unfinished,
            failed,
            unfinished,
            elapsed_ms: whole_ms(elapsed),
            has_log: self.journal.exists(),
            workload,
            machines,
            has_texts: true,
            ..Default::default()
        }
    }
}

/// From an argument to a submitted command.
impl Engine<'_> {
    fn on_input(&mut self, arguments: io::Result<Vec<Argument>>) {
        let mut arguments = match arguments {
            Ok(arguments) => arguments,
            Err(mut error) => {
                // A front end (`tripod parallel` or `xargs`) reports the error only after the
                // output of the commands before it.
                if self.front_end.is_none() {
                    error = io::Error::other(format!("cannot read more arguments: {error}"));
                    self.stderr.line(format!("tripod: {error}"));
                }
                self.stopping.error = Some(error);
                return;
            }
        };
        if !self.work.is_task_file() && self.front_end.is_none() {
            self.intake.remove_log_files(&mut arguments);
        }
        for argument in arguments {
            let history = match self.intake.register(&argument) {
                Ok(history) => history,
                Err(error) => {
                    let error = io::Error::other(format!("cannot read the run log: {error}"));
                    return self.abort(error, Stop::Starts);
                }
            };
            self.statistics.counts.memory_stops += u64::from(history.memory_stops);
            self.statistics.counts.retries += u64::from(history.retries());
            let mut job = Job::new(self.intake.count, argument, history, self.work);
            self.executor.runner.update_forecast(&mut job.need);
            self.graph.add(job);
        }
        if let Some(refusal) = self.intake.resumption.refusal.clone() {
            self.abort(io::Error::other(refusal), Stop::Starts);
        }
    }

    /// Submits jobs of the backlog while the runner has room for them.
    fn submit_backlog(&mut self) {
        loop {
            self.apply_decisions();
            if !self.backlog.next().is_some_and(|job| self.has_room_for(job)) {
                return;
            }
            let Some(mut job) = self.backlog.take() else { return };
            match (job.finished.take(), self.graph.obstacle(job.number)) {
                (Some(finished), _) => self.show_saved(job, *finished),
                (None, Some(cause)) => self.omit(job, cause),
                (None, None) => self.submit(job),
            }
        }
    }

    /// Applies the decisions of the task graph until it has no more.
    fn apply_decisions(&mut self) {
        loop {
            while let Some(decision) = self.graph.next_decision(self.may_start()) {
                match decision {
                    Decision::Queue(mut job) => {
                        // The check of a task has shown the size of its input.
                        if job.claim.is_some() {
                            self.executor.runner.update_forecast(&mut job.need);
                        }
                        self.backlog.add(job);
                    }
                    Decision::Omit(job, cause) => self.omit(job, cause),
                    Decision::Cancel(number) => drop(self.executor.runner.cancel(number)),
                }
            }
            if !self.may_start() {
                let spares_cleanup = self.stopping.level != Some(Stop::Everything);
                self.graph.omit_waiting(self.backlog.drain(), spares_cleanup);
            }
            if self.graph.begin_cleanup_if_due() {
                self.executor.runner.reopen();
            }
            if !self.graph.has_steps() {
                return;
            }
        }
    }

    fn may_start(&self) -> bool {
        self.stopping.may_start(self.graph.is_in_cleanup())
    }

    fn has_room_for(&self, job: &Job) -> bool {
        // A rerun is never held back, because all buffered results may be waiting for its result.
        let has_turn = job.attempts > 0 || self.reporter.pending.has_room_for(job.number);
        // With one job, a task that is about to be queued may be earlier in the order.
        let is_overtaking = self.limits.is_one_by_one()
            && self.graph.expects_job()
            && !self.executor.runner.waits_for_services();
        self.reporter.printer.backlog() < UNWRITTEN_MAX
            && has_turn
            && self.backlog_due.is_none()
            && (job.need.is_service
                || (self.executor.has_room_for(&job.need, self.backlog.may_reorder())
                    && !is_overtaking))
    }

    /// Submits the next attempt of `job`, or fails the job if that is impossible.
    fn submit(&mut self, mut job: Job) {
        let conflict = self.graph.port_conflict(job.number);
        if let Some(PortConflict::Leaving) = conflict {
            return self.backlog.add_later(job, PORT_PAUSE, Instant::now());
        }
        job.attempts += 1;
        if let Some(PortConflict::Taken(port)) = conflict {
            return self.fail(job, JobError::PortTaken(port));
        }
        if let Some(reason) = self.work.refusal(&job.values, job.number) {
            return self.fail(job, reason);
        }
        let stdin = match job.stdin.as_ref().map(|block| block.reader()).transpose() {
            Ok(stdin) => stdin,
            Err(error) => return self.fail(job, JobError::Stdin(error)),
        };
        self.executor.runner.estimate(&mut job.need);
        let ready = 1 + self.attempts.len() + self.backlog.len() + self.graph.checks.len();
        job.need.ready_commands = ready.div_ceil(self.executor.machines);
        let mut output = self.reporter.capture(&job);
        output.gate_closer = self.gate_closer(&job);
        let label_width_max = self.displays.progress.label_width_max();
        let inputs = AttemptInputs { stdin, output, label_width_max };
        self.submitted.add(&job);
        self.attempts.submit(job, inputs, &mut self.executor, &mut self.graph);
    }

    /// Returns a hook that closes the gate as soon as this attempt fails or is interrupted, so that
    /// no command starts before the loop sees the result.
    fn gate_closer(&self, job: &Job) -> Option<GateCloser> {
        if job.need.is_service || self.graph.is_in_cleanup() || self.reporter.is_passed_through(job)
        {
            return None;
        }
        let at_failure = self.stopping.is_one_failure_away()
            && !job.has_retries()
            && !self.work.flags(job.number).may_fail;
        let gate = || Arc::clone(&self.executor.runner.environment().gate);
        (at_failure || self.attempts.terminal.is_some())
            .then(|| GateCloser { gate: gate(), at_failure })
    }
}

/// From the end of an attempt to a retry or a final result.
impl Engine<'_> {
    fn on_ended(&mut self, ended: EndedAttempt) {
        let EndedAttempt { mut job, result } = ended;
        self.submitted.remove(job.number);
        let mut finished = match result {
            Ok(finished) => finished,
            Err(no_result) => return self.on_no_result(job, no_result),
        };
        let is_aborted = self.stopping.level == Some(Stop::Everything);
        finished.outcome = self.graph.correct_outcome(job.number, finished.outcome, is_aborted);
        let mut decision = self.executor.ended(job.number, &mut job.need, &finished);
        if decision.again == Some(RetryReason::OutOfMemory) && !self.announce_rerun(&job, &finished)
        {
            job.need.memory_stops -= 1;
            decision.again = None;
        }
        if decision.forecasts_changed {
            self.executor.runner.update_forecast(&mut job.need);
            self.statistics.typical = job.need.expected.or(self.statistics.typical);
            self.backlog.reorder(|job| self.executor.runner.update_forecast(&mut job.need));
        }
        self.statistics.add_attempt(&finished);
        self.interventions.add_attempt(&finished);
        let attempt = job.attempt();
        if self.prepare_retry(&mut job, &finished, decision.again) {
            self.journal.ended(attempt, &finished);
            return match self.retry_delay.filter(|_| !finished.outcome.is_shortage()) {
                Some(delay) => self.backlog.add_later(job, delay, Instant::now()),
                None => self.backlog.add_again(job),
            };
        }
        if finished.lacks_budget() && self.submitted.has_services() {
            // Services held part of the budget, so the message of `OutOfMemory` would be wrong.
            finished.outcome =
                CommandOutcome::Error(CommandError::Given(JobError::NoRoom.to_string()));
        }
        self.conclude_job(job, finished);
    }

    /// Says that a command was killed for memory. Returns whether it may run again. Under
    /// `tripod parallel` and `xargs`, a command must not print anything twice, since it would not
    /// under the GNU programs.
    fn announce_rerun(&self, job: &Job, finished: &FinishedJob) -> bool {
        let has_printed = job.composed.as_ref().is_some_and(|composed| {
            composed.may_have_printed()
                || (self.reporter.is_passed_through(job) && finished.output.has_received_any())
        });
        let consequence = match has_printed {
            true => "; it does not run again, since its output may have been passed on",
            false => "; it runs again",
        };
        let command = self.work.command_text(job.composed.as_deref(), &job.values, job.number);
        let reason = finished.reason(self.limits.budget_bytes);
        self.stderr
            .line(format!("tripod: {reason}{consequence}: {}", printable::label(&command, 200)));
        !has_printed
    }

    fn on_no_result(&mut self, mut job: Job, no_result: NoResult) {
        self.executor.runner.release(job.number);
        match no_result {
            NoResult::NotRun if self.executor.runner.environment().gate.is_closed() => {
                self.omit(job, OmissionCause::Stopped);
            }
            // The command was withdrawn before its start, so the attempt does not count.
            NoResult::NotRun => {
                job.attempts -= 1;
                self.backlog.add_again(job);
            }
            NoResult::Lost(reason) => self.fail(job, reason),
        }
    }

    /// Returns whether `job` runs again, and counts the rerun. `reason` is the runner's own reason
    /// for a rerun.
    fn prepare_retry(
        &mut self,
        job: &mut Job,
        finished: &FinishedJob,
        reason: Option<RetryReason>,
    ) -> bool {
        let outcome = &finished.outcome;
        if !self.graph.restart(job.number) {
            return false;
        }
        let has_failed = !outcome.is_success()
            && !matches!(outcome, CommandOutcome::Killed | CommandOutcome::OutOfMemory);
        match reason {
            Some(RetryReason::OutOfMemory) => {
                self.statistics.counts.memory_stops += 1;
            }
            Some(RetryReason::Starved) => job.attempts -= 1,
            None if has_failed && job.has_retries() && self.may_start() => {
                self.statistics.counts.retries += 1;
            }
            None => return false,
        }
        true
    }

    /// Fails a job whose command has no result, because it could not be started or was lost.
    fn fail(&mut self, job: Job, reason: impl ToString) {
        self.conclude_job(job, self.reporter.failure(reason.to_string()));
    }

    /// Logs, counts and prints the final result of a job, and releases or blocks its dependents.
    /// Stops the run if the result calls for that, as with `--halt`.
    fn conclude_job(&mut self, job: Job, finished: FinishedJob) {
        let attempt = job.attempt();
        let is_service = job.need.is_service;
        // Ctrl-C reaches only the command that has the terminal, so the run learns of it from that
        // command's outcome.
        let is_ctrl_c = self.attempts.terminal.is_some() && finished.outcome.is_interrupt();
        if is_ctrl_c {
            self.stopping.has_taken_ctrl_c |= finished.outcome.signal().is_some();
            self.on_signal(Some(SIGINT));
        }
        if self.stopping.has_enough_results() && finished.outcome == CommandOutcome::Killed {
            // The run has reached the goal of `--halt`, so this killed command does not count as a
            // failure.
            self.journal.ended(attempt, &finished);
            let report = self.reporter.report(&job, finished);
            self.add_rows(job.entry, &report);
            return self.omit(job, OmissionCause::Stopped);
        }
        let is_cut_short =
            !self.may_start() && (is_ctrl_c || would_continue(&job, &finished.outcome));
        let front_end_stop =
            job.composed.as_ref().and_then(|composed| composed.concluded(&finished.outcome));
        let report = self.reporter.report(&job, finished);
        drop(job);
        self.add_rows(attempt.entry, &report);
        if is_cut_short {
            self.journal.ended(attempt, &report.finished);
        } else {
            self.journal.concluded(attempt, &report, || self.intake.files_of(&report));
            self.signalled.note_result(Instant::now(), attempt.entry, &report.finished);
        }
        // `--halt` counts neither an allowed failure nor the planned end of a service.
        if !(report.is_failure_allowed || (is_service && report.is_success())) {
            self.stopping.counted.count(report.is_success());
        }
        self.show(report);
        if !self.graph.is_in_cleanup()
            && let Some(stop) = self.stopping.check_halt(self.intake.count)
        {
            self.stop(stop);
        }
        if let Some(stop) = front_end_stop {
            self.stop(stop);
        }
    }

    /// Shows the result that the earlier run has saved for `job`, instead of running the job again.
    fn show_saved(&mut self, job: Job, finished: FinishedJob) {
        let report = self.reporter.saved_report(&job, finished);
        self.add_rows(job.entry, &report);
        self.show(report);
    }

    /// Adds a command to the job logs of the run and of the user.
    fn add_rows(&mut self, entry: u64, report: &CommandReport) {
        self.journal.add_row(entry, report);
        if let Some(joblog) = &mut self.reporter.joblog {
            joblog.add(report);
        }
    }

    /// Counts a final result, releases or blocks the jobs that depend on it, and prints it in its
    /// turn.
    fn show(&mut self, report: CommandReport) {
        self.statistics.counts.count(report.is_success());
        self.interventions.add_result(&report);
        self.statistics.counts.failed_allowed += u64::from(report.is_failure_allowed);
        self.statistics.counts.unfinished += u64::from(report.is_unfinished());
        let has_failed = !report.is_success() && !report.is_unfinished();
        if let Some(dashboard) = self.displays.dashboard.as_mut().filter(|_| has_failed) {
            dashboard.note_failure(&report);
        }
        if !report.is_success() {
            self.graph.note_failure(report.number);
        }
        let effect = if report.is_success() || report.is_failure_allowed {
            EffectOnDependents::Unblocks { has_run: !report.is_saved }
        } else {
            EffectOnDependents::Blocks(OmissionCause::Failed(report.number))
        };
        self.graph.ended(report.number, effect);
        if let Err(error) = self.reporter.show(JobResult::Command(Box::new(report))) {
            // Output could not be moved to a file, and a command may be waiting for its memory.
            self.abort(error, Stop::Starts);
        }
    }

    /// Ends a job that does not run, and reports it. A skipped task releases its dependents; any
    /// other omitted job blocks them.
    fn omit(&mut self, job: Job, cause: OmissionCause) {
        let effect = if let OmissionCause::Skipped(skip) = cause {
            self.statistics.counts.skipped += 1;
            self.journal.skipped(job.entry, skip);
            EffectOnDependents::Unblocks { has_run: false }
        } else {
            self.statistics.counts.not_run += 1;
            EffectOnDependents::Blocks(cause)
        };
        if let Err(error) = self.reporter.show_omission(job.number, cause) {
            self.abort(error, Stop::Starts);
        }
        self.graph.ended(job.number, effect);
    }
}

/// Stopping and ending a run.
impl Engine<'_> {
    fn on_signal(&mut self, signal: Option<i32>) {
        if signal == Some(SIGTSTP) {
            return self.suspend();
        }
        self.signalled.note_signal(Instant::now());
        let running = || self.executor.count_running(|number| !self.submitted.is_service(number));
        let stop = self.stopping.on_signal(signal, running, &self.stderr);
        self.stop(stop);
    }

    /// Suspends this process and all commands, until the user resumes them.
    fn suspend(&self) {
        self.executor.set_suspended(true);
        self.displays.progress.suspend();
        if let Some(terminal) = &self.attempts.terminal {
            terminal.suspend();
        }
        signal::send(process::own_id(), SIGSTOP);
        if let Some(terminal) = &self.attempts.terminal {
            terminal.resume();
        }
        self.executor.set_suspended(false);
    }

    fn on_written(&mut self, written: io::Result<()>) {
        if let Err(error) = written {
            let stop = self.stopping.on_output_error(error, &self.stderr);
            self.stop(stop);
        }
    }

    /// Stops the run because of an error that is not the failure of a command, such as an
    /// unreadable run log or a lack of usable workers.
    fn abort(&mut self, error: io::Error, stop: Stop) {
        self.stopping.error = Some(error);
        self.stop(stop);
    }

    fn stop(&mut self, stop: Stop) {
        if self.stopping.level >= Some(stop) {
            return;
        }
        self.stopping.level = Some(stop);
        if stop == Stop::Everything {
            self.graph.checks.abandon();
            self.executor.kill_all();
        } else if !self.graph.is_in_cleanup() {
            self.executor.close(stop == Stop::Running);
            // Services are not cancelled here: each is stopped after the tasks that use it have
            // ended.
            let is_due =
                |number: &u64| stop == Stop::Running && !self.submitted.is_service(*number);
            for number in self.submitted.numbers().filter(is_due) {
                self.executor.runner.cancel(number);
            }
        }
    }

    /// Waits until all results are written, but not for long after a forced stop.
    async fn write_results(&mut self) {
        while self.reporter.printer.backlog() > 0 && !self.stopping.is_output_closed {
            tokio::select! {
                written = self.reporter.printer.written() => self.on_written(written),
                signal = next_signal(&mut self.signals) => self.on_signal(signal),
                () = tokio::time::sleep(WRITE_GRACE), if self.stopping.is_forced() => return,
            }
        }
    }

    /// Prints the summary and any error of the run. Returns the summary and the exit code. If
    /// printing has failed, this exit code may be worse than the one in the summary.
    fn print_summary(&self) -> (Summary, u8) {
        let mut exit_code = self.stopping.exit_code(&self.statistics.counts);
        if let Some(lack) = self.intake.resumption.lack() {
            self.stderr.line(lack);
            exit_code = exit_code.max(EXIT_FAILED);
        }
        let summary =
            self.statistics.summary(&self.executor, self.stopping.is_interrupted, exit_code);
        if let Err(error) = ignore_broken_pipe(self.reporter.printer.finish(&summary)) {
            self.stderr.line(format!("tripod: cannot write results: {error}"));
            exit_code = exit_code.max(EXIT_FAILED);
        }
        for remark in self.interventions.remarks() {
            self.stderr.printable(remark);
        }
        if let Some(warning) = self.reporter.options.advice.matrix_sources.warning_of_change() {
            self.stderr.printable(format!("tripod: {warning}"));
        }
        if !self.stopping.is_output_closed
            && let Some(text) = self.reporter.conclusion(&summary, self.intake.count)
        {
            self.stderr.printable(text);
        }
        if let Some(error) = &self.stopping.error {
            let stopped = if self.front_end.is_some() { "" } else { "stopped: " };
            self.stderr.line(format!("tripod: {stopped}{error}"));
        }
        (summary, exit_code)
    }

    /// Prints the summary, closes all logs, and returns how the process has to end.
    async fn conclude(mut self) -> ExitStatus {
        self.displays.progress.finish();
        for entry in self.signalled.to_retract(self.stopping.exit_signal) {
            self.journal.retract(entry);
        }
        let (summary, exit_code) = self.print_summary();
        let last_state = tripod_api::Run {
            exit_code: Some(exit_code),
            elapsed_ms: summary.wall_ms,
            summary: Some(summary.to_string()),
            ..self.dashboard_state()
        };
        if let Err(error) = self.executor.runner.take_unsaved().save() {
            tracing::warn!(%error, "cannot save the learned estimates");
        }
        let written = async {
            if let Some(joblog) = self.reporter.joblog {
                joblog.finish().await;
            }
            self.journal.finish(&summary).await;
            self.stderr.flush().await;
            if let Some(dashboard) = self.displays.dashboard {
                dashboard.linger(last_state, self.stopping.exit_signal.is_some()).await;
            }
        };
        tokio::select! {
            () = written => {}
            // A write is blocked, and the user has interrupted again.
            _ = next_signal(&mut self.signals) => {}
            () = tokio::time::sleep(WRITE_GRACE), if self.stopping.level >= Some(Stop::Running) => {}
        }
        self.stopping.exit_status(exit_code)
    }
}

/// Whether a command with this `outcome` would have been rerun or completed if the run had not been
/// stopped.
fn would_continue(job: &Job, outcome: &CommandOutcome) -> bool {
    match outcome {
        CommandOutcome::Killed | CommandOutcome::Starved(_) => true,
        CommandOutcome::OutOfMemory => false,
        _ => !outcome.is_success() && job.has_retries(),
    }
}

/// Waits for a signal. Returns `None` once if the supervisor has died, and then never again.
/// Cancel-safe.
async fn next_signal(signals: &mut Option<Signals>) -> Option<i32> {
    let Some(listener) = signals else { return std::future::pending().await };
    let signal = listener.next().await;
    if signal.is_none() {
        *signals = None;
    }
    signal
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}
