//! A single run: submits commands to the runner, processes their results, and handles signals.
//!
//! All of this happens on one thread. Other threads read the input, wait for children, monitor
//! memory and write the results.

use std::collections::HashMap;
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tripod::MetricsCollector;
use tripod::scheduler::adaptive::Forecast;
use tripod_machine::ledger;
use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::terminal::Terminal;
use tripod_runner::command::Outcome;
use tripod_runner::signals::Signals;
use tripod_runner::{Limits, NoResult, RetryReason, Runner, Setup};
use tripod_text::console::say;
use tripod_text::printable;

use crate::batch::EXIT_FAILED;
use crate::batch::input::{Argument, Batches, Source};
use crate::batch::log::event::Summary;
use crate::batch::log::journal::{Journal, PreviousRun, Resume, RunLogDir};
use crate::batch::output::capture::Finished;
use crate::batch::output::composed::FrontEnd;
use crate::batch::output::console_writer::ConsoleWriter;
use crate::batch::output::dashboard::{self, Dashboard};
use crate::batch::output::joblog::{Joblog, JoblogWriter};
use crate::batch::output::live::LiveWriter;
use crate::batch::output::metrics_server::{self, Hosts};
use crate::batch::output::omission::Cause;
use crate::batch::output::printer::{Printer, Style};
use crate::batch::output::progress::Progress;
use crate::batch::output::report::{CommandReport, Record};
use crate::batch::output::results::Results;
use crate::batch::output::texts::Texts;
use crate::batch::tasks::checks::Checks;
use crate::batch::tasks::dependencies::Dependencies;
use crate::batch::tasks::job::Job;
use crate::batch::tasks::services::Services;
use crate::batch::tasks::step::{Effect, Steps};
use crate::batch::tasks::work::Work;
use crate::verbs::map::args::misplaced::Advice;
use crate::verbs::map::args::{Options, ProgressMode};
use backlog::{Backlog, Order};
use casualties::Casualties;
use serving::Probing;
use submit::Submission;

mod backlog;
mod casualties;
mod conclusion;
pub(crate) mod halt;
mod room;
mod serving;
mod steps;
mod stopping;
mod submit;
mod view;

/// How many commands to submit beyond those that run, so that one is always ready.
const QUEUED_MAX: usize = 32;
/// How many results may wait for a slow reader of standard output before no more commands start.
const BACKLOG_MAX: usize = 256;
/// How many arguments to read ahead.
const PENDING_MIN: usize = 1024;

/// The input of a run.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) options: Options,
    pub(crate) work: Work,
    pub(crate) source: Source,
    pub(crate) limits: Limits,
    pub(crate) ledger: ledger::Settings,
    pub(crate) metrics_listener: Option<TcpListener>,
    pub(crate) log: Option<RunLogDir>,
    pub(crate) texts: Texts,
    pub(crate) advice: Advice,
    /// The rules for commands that a front end composes.
    pub(crate) front_end: Option<Arc<dyn FrontEnd>>,
}

/// Runs `plan` and returns how the process has to end.
pub(crate) fn main(plan: Plan, signals: OwnedFd) -> ExitStatus {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.and_then(|runtime| {
        let code = runtime.block_on(async { Run::start(plan, signals).await?.finish().await });
        // Everything has ended, except perhaps a thread that still reads the input.
        runtime.shutdown_background();
        code
    });
    result.unwrap_or_else(|error| {
        say(error);
        ExitStatus::Code(EXIT_FAILED)
    })
}

/// A job whose command has ended.
struct Ended {
    job: Job,
    result: Result<Finished, NoResult>,
}

/// How a run was asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stop {
    /// Nothing new is started, except for the tasks that always run.
    Feeding,
    /// Running commands are killed as well.
    Running,
    /// The same without an exception.
    Everything,
}

struct Run {
    options: Options,
    work: Work,
    dependencies: Dependencies,
    checks: Checks,
    services: Services,
    steps: Steps,
    limits: Limits,
    runner: Runner,
    journal: Journal,
    previous_run: PreviousRun,
    signals: Signals,
    has_supervisor: bool,
    batches: Option<Batches>,
    pending: Backlog,
    in_flight: FuturesUnordered<BoxFuture<'static, Ended>>,
    /// The jobs in flight, by their numbers.
    submitted: HashMap<u64, Submission>,
    casualties: Casualties,
    probes: FuturesUnordered<Probing>,
    results: Results,
    terminal: Option<Arc<Terminal>>,
    texts: Texts,
    advice: Advice,
    front_end: Option<Arc<dyn FrontEnd>>,
    joblog: Option<JoblogWriter>,
    /// The way to print output while commands run, if wanted.
    live: Option<LiveWriter>,
    progress: Progress,
    dashboard: Option<Dashboard>,
    stderr: ConsoleWriter,
    /// The highest peak of a single command, which is a lower bound for the peak of all.
    largest_peak_bytes: Option<u64>,
    summary: Summary,
    /// The commands that ended in this run, and not in one that it resumes.
    ended: Summary,
    read: u64,
    /// Whether files of the run log were among the arguments.
    has_left_out: bool,
    /// Whether there was a blank line among them.
    has_blank: bool,
    /// Whether there was a line of several words.
    has_words: bool,
    stop: Option<Stop>,
    /// Whether `--halt` has ended the run because enough commands succeeded.
    has_reached_aim: bool,
    is_output_closed: bool,
    exit_signal: Option<i32>,
    /// Whether Ctrl-C has reached only a command, which had the terminal.
    has_taken_ctrl_c: bool,
    error: Option<io::Error>,
    /// The forecast for a command that has ended, for those that started without one.
    typical: Option<Forecast>,
    /// The total run time of the ended commands.
    busy: Duration,
    clock: Instant,
}

fn open_terminal() -> io::Result<Arc<Terminal>> {
    let opened = Terminal::open();
    opened.map(Arc::new).map_err(|error| {
        io::Error::other(format!("--tty needs a terminal, and there is none: {error}"))
    })
}

fn order(options: &Options, limits: Limits, is_composed: bool) -> Order {
    if limits.is_one_by_one() {
        Order::OneByOne
    } else if options.output.keep_order || options.no_learn || is_composed {
        Order::OldestFirst
    } else {
        Order::LongestFirst
    }
}

/// Starts what runs the commands.
fn start_runner(
    options: &Options,
    limits: Limits,
    ledger: ledger::Settings,
    services: usize,
    is_composed: bool,
    stderr: &ConsoleWriter,
) -> io::Result<Runner> {
    let tell = |text| stderr.line(format!("tripod: {text}"));
    let setup = Setup {
        name: "map",
        limits,
        ledger,
        // The end of each command of a front end may forbid the next start.
        queued_max: if is_composed { 0 } else { QUEUED_MAX },
        remembers: !options.no_learn,
        metrics: MetricsCollector::new(),
        delay: options.delay.unwrap_or_default(),
        starts_in_order: options.output.is_live() || is_composed,
        services,
    };
    let runner = Runner::start(setup, tell)?;
    if options.tty {
        runner.environment().reaper.stop_with_children();
    }
    Ok(runner)
}

/// Serves the metrics and the dashboard, and says where.
fn start_dashboard(
    listener: TcpListener,
    options: &Options,
    runner: &Runner,
    stderr: &ConsoleWriter,
) -> io::Result<Dashboard> {
    let hosts = if options.allow_insecure { Hosts::Any } else { Hosts::Local };
    let (dashboard, routes, token) = Dashboard::new()?;
    let address = metrics_server::start(listener, runner.tripod().metrics(), hosts, routes)?;
    stderr.line(format!("tripod: metrics at http://{address}/metrics"));
    stderr.line(format!("tripod: dashboard at http://{address}/#token={token}"));
    Ok(dashboard)
}

fn start_joblog(
    joblog: &Joblog,
    resume: Resume,
    stderr: &ConsoleWriter,
) -> io::Result<JoblogWriter> {
    let started = JoblogWriter::start(joblog, resume != Resume::No, stderr.clone());
    started.map_err(|error| io::Error::other(format!("cannot write {}: {error}", joblog.name())))
}

impl Run {
    async fn start(plan: Plan, signals: OwnedFd) -> io::Result<Self> {
        let Plan {
            mut options,
            work,
            source,
            limits,
            ledger,
            metrics_listener,
            log,
            texts,
            advice,
            front_end,
        } = plan;
        if options.tty {
            // A question on standard output has to be seen before the answer. The order stays: one runs at a time.
            options.output.ungroup = true;
            options.output.keep_order = false;
        }
        let terminal = options.tty.then(open_terminal).transpose()?;
        // The commands write on the terminal themselves, or the user does.
        let has_others = terminal.is_some() || source.is_terminal();
        let progress = if has_others { ProgressMode::None } else { options.progress };
        let progress = Progress::new(progress);
        let stderr = ConsoleWriter::start(progress.bar())?;
        let runner = start_runner(
            &options,
            limits,
            ledger,
            work.services().count(),
            front_end.is_some(),
            &stderr,
        )?;
        let dashboard = metrics_listener.map(|at| start_dashboard(at, &options, &runner, &stderr));
        let (journal, previous_run) =
            Journal::start(log, &work, limits, runner.environment(), &stderr)?;
        let output = &options.output;
        let style = Style {
            json: output.json,
            verbose: output.verbose,
            quiet: options.quiet,
            hides_output: texts.results.is_some(),
            stderr: stderr.clone(),
        };
        let printer = Printer::start(style)?;
        let live = output.is_live().then(|| printer.live(!output.ungroup));
        let joblog = output.joblog.as_ref();
        let joblog =
            joblog.map(|joblog| start_joblog(joblog, options.resume(), &stderr)).transpose()?;
        let results = Results::new(printer, output.keep_order, &work, limits);
        let pending = Backlog::new(order(&options, limits, front_end.is_some()));
        Ok(Self {
            dependencies: Dependencies::of(work.tasks()),
            checks: Checks::new(limits.jobs, stderr.clone()),
            services: Services::of(work.tasks()),
            steps: Steps::new(),
            options,
            work,
            limits,
            runner,
            journal,
            previous_run,
            signals: Signals::listen(signals)?,
            has_supervisor: true,
            batches: Some(source.start()?),
            pending,
            in_flight: FuturesUnordered::new(),
            submitted: HashMap::new(),
            casualties: Casualties::default(),
            probes: FuturesUnordered::new(),
            results,
            terminal,
            texts,
            advice,
            front_end,
            joblog,
            live,
            progress,
            dashboard: dashboard.transpose()?,
            stderr,
            largest_peak_bytes: None,
            summary: Summary::default(),
            ended: Summary::default(),
            read: 0,
            has_left_out: false,
            has_blank: false,
            has_words: false,
            stop: None,
            has_reached_aim: false,
            is_output_closed: false,
            exit_signal: None,
            has_taken_ctrl_c: false,
            error: None,
            typical: None,
            busy: Duration::ZERO,
            clock: Instant::now(),
        })
    }

    /// Runs all commands, and returns how the process has to end.
    async fn finish(mut self) -> io::Result<ExitStatus> {
        let mut ticks = self.progress.interval().map(|every| {
            let first = tokio::time::Instant::now() + every;
            tokio::time::interval_at(first, every)
        });
        // The end of one task concerns others, so all are known before the first one starts.
        while self.work.has_names() && self.batches.is_some() {
            let batch = receive(&mut self.batches).await;
            self.on_batch(batch);
        }
        loop {
            self.release_casualties(Instant::now());
            self.pending.wake(Instant::now());
            self.feed();
            self.withdraw_unfit();
            if self.is_over() {
                break;
            }
            // The submitted command has not started yet: the scheduler runs after this returns.
            if let Some(shortage) = self.runner.sample_machine() {
                // Printed once per run; after that, the progress display shows it.
                self.stderr.line(format!(
                    "tripod: system memory is low; no new commands start {shortage}"
                ));
            }
            self.runner
                .take_news()
                .iter()
                .for_each(|news| self.stderr.line(format!("tripod: {news}")));
            let wants_input = self.stop.is_none() && self.pending.len() < PENDING_MIN;
            tokio::select! {
                biased;
                signal = self.signals.next(), if self.has_supervisor => self.on_signal(signal),
                () = self.runner.sample_is_due() => {}
                Some(ended) = self.in_flight.next() => self.on_result(ended),
                Some(probed) = self.probes.next() => self.on_probed(probed),
                Some((job, verdict)) = self.checks.next() => self.on_checked(job, verdict),
                written = self.results.printer.written(),
                    if self.results.printer.backlog() > 0 || self.live.is_some() =>
                {
                    if let Err(error) = written {
                        self.on_output_error(error);
                    }
                }
                batch = receive(&mut self.batches), if wants_input && self.batches.is_some() => {
                    self.on_batch(batch);
                }
                () = sleep_until(self.pending.next_due()) => {}
                () = sleep_until(self.casualties.next_due()) => {}
                Some(request) = asked(&mut self.dashboard) => drop(request.send(self.state())),
                () = tick(&mut ticks) => {
                    let view = self.view();
                    self.progress.update(&view, &self.stderr);
                }
            }
        }
        self.results.show_rest();
        self.write_backlog().await;
        self.conclude().await
    }

    fn is_over(&self) -> bool {
        let has_read_all = self.stop.is_some() || self.batches.is_none();
        has_read_all
            && self.pending.is_empty()
            && self.checks.is_empty()
            && self.in_flight.is_empty()
            && self.casualties.is_empty()
    }

    fn on_batch(&mut self, batch: Option<io::Result<Vec<Argument>>>) {
        match batch {
            Some(Ok(mut arguments)) => {
                if !self.work.has_names() && self.front_end.is_none() {
                    self.leave_log_out(&mut arguments);
                }
                arguments.into_iter().for_each(|argument| self.queue(argument));
            }
            Some(Err(error)) => {
                self.batches = None;
                if self.front_end.is_some() {
                    // It is reported after the output of the commands before it.
                    return self.error = Some(error);
                }
                let text = format!("cannot read more arguments: {error}");
                self.stderr.line(format!("tripod: {text}"));
                self.error = Some(io::Error::other(text));
            }
            None => self.batches = None,
        }
    }

    /// Removes the files of the run log from the arguments: `find . | tripod map xz` would compress
    /// the log while it is written.
    fn leave_log_out(&mut self, arguments: &mut Vec<Argument>) {
        let count = arguments.len();
        arguments.retain(|argument| !self.journal.has_file(&argument.values));
        if arguments.len() < count && !std::mem::replace(&mut self.has_left_out, true) {
            self.stderr.line("tripod: skipping files of run logs (--no-log writes none)");
        }
    }

    /// Says once that a line is probably not passed as it was meant.
    fn remark_on(&mut self, argument: &Argument) {
        let number = self.read;
        if argument.is_blank_line && !std::mem::replace(&mut self.has_blank, true) {
            self.stderr.line(format!(
                "tripod: argument {number} is a blank line, and is passed as an empty one; -r skips those"
            ));
        }
        let is_wanted = argument.has_words && !self.options.quiet;
        if is_wanted && !std::mem::replace(&mut self.has_words, true) {
            self.stderr.line(
                "tripod: a line with blanks is passed as one argument; --words splits it, as xargs does",
            );
        }
    }

    /// Creates a job for an argument, in the state that an earlier run left it in.
    fn queue(&mut self, argument: Argument) {
        self.read += 1;
        self.remark_on(&argument);
        let (number, text, work) = (self.read, &argument.values.text(), &self.work);
        let composed = argument.composed.as_ref().map(|composed| composed.text().to_owned());
        let command = composed.unwrap_or_else(|| work.display(&argument.values, number));
        let variables = work.variables(number);
        let known = self
            .previous_run
            .take(text, &command, variables)
            // Logs of version 0.1.0 contain the values of variables in the command.
            .or_else(|| self.previous_run.take(text, work.display_with_values(number)?, &[]))
            .unwrap_or_else(|| self.journal.queue(&argument, &command, work, number));
        self.summary.memory_stops += u64::from(known.memory_stops);
        self.summary.retries += u64::from(known.retries());
        let mut job = Job::new(self.read, argument, known, &self.work, self.limits);
        self.runner.expect(&mut job.need);
        self.dependencies.add(job, &mut self.steps);
    }

    /// Submits pending jobs while the scheduler has room for them.
    fn feed(&mut self) {
        loop {
            self.advance();
            // Commands that are rerun, or have dependencies, may block the output of all others.
            let may_start = |job: &Job| {
                let has_turn = job.attempts > 0 || self.results.has_room_for(job.number);
                let has_room = self.runner.has_room_for(&job.need) && !self.awaits_order();
                has_turn && (job.need.is_service || has_room)
            };
            if self.results.printer.backlog() >= BACKLOG_MAX
                || !self.pending.next().is_some_and(may_start)
            {
                return;
            }
            let Some(mut job) = self.pending.take() else { return };
            match (job.finished.take(), self.services.obstacle(job.number)) {
                (Some(finished), _) => {
                    let report = self.report(job, *finished);
                    self.show(report, false);
                }
                (None, Some(cause)) => self.omit(job, cause),
                (None, None) => self.submit(job),
            }
        }
    }

    /// Whether the single job stays free for a task that may be earlier than the next one: its files
    /// are being compared, or its service is getting ready.
    fn awaits_order(&self) -> bool {
        self.limits.is_one_by_one() && (self.checks.is_comparing() || !self.probes.is_empty())
    }

    fn on_ended(&mut self, ended: Ended) {
        let Ended { mut job, result } = ended;
        self.results.ended(&job.need);
        self.submitted.remove(&job.number);
        let mut finished = match result {
            Ok(finished) => finished,
            Err(vanished) => return self.on_vanished(job, vanished),
        };
        finished.outcome = self.judge(job.number, finished.outcome);
        let verdict = self.runner.ended(job.number, &mut job.need, &finished);
        if verdict.is_news {
            self.runner.expect(&mut job.need);
            self.typical = job.need.expected.or(self.typical);
            self.pending.reorder(|job| self.runner.expect(&mut job.need));
        }
        self.busy += finished.wall_time;
        self.largest_peak_bytes = self.largest_peak_bytes.max(finished.memory_peak_bytes);
        let attempt = job.attempt();
        if self.is_run_again(&mut job, &finished, verdict.again) {
            self.journal.ended(attempt, &finished);
            match self.options.retry_delay.filter(|_| !finished.outcome.is_shortage()) {
                Some(delay) => self.pending.add_later(job, delay, Instant::now()),
                None => self.pending.add_again(job),
            }
        } else {
            if finished.outcome == Outcome::OutOfMemory
                && self.room_beside_services(job.number).is_some()
            {
                // It has not had the whole budget, as that outcome says.
                finished.outcome = Outcome::Error(room::NO_ROOM.to_owned());
            }
            self.conclude_job(job, finished);
        }
    }

    fn on_vanished(&mut self, mut job: Job, vanished: NoResult) {
        self.runner.forget(job.number);
        match vanished {
            NoResult::NotRun if self.runner.environment().gate.is_closed() => {
                self.omit(job, Cause::Stopped);
            }
            // It was taken back because of a service.
            NoResult::NotRun => {
                job.attempts -= 1;
                self.pending.add_again(job);
            }
            NoResult::Lost(reason) => self.fail(job, reason),
        }
    }

    /// Decides whether to rerun a job, and prepares it for that.
    fn is_run_again(
        &mut self,
        job: &mut Job,
        finished: &Finished,
        again: Option<RetryReason>,
    ) -> bool {
        if !self.services.restart(job.number) {
            return false;
        }
        match again {
            Some(RetryReason::OutOfMemory) => {
                self.summary.memory_stops += 1;
                // Its output may be printed already, and the original program never does this.
                if let Some(composed) = &job.composed {
                    let command = printable::label(composed.text(), 200);
                    self.stderr
                        .line(format!("tripod: killed for memory, and run again: {command}"));
                }
            }
            Some(RetryReason::Starved) => job.attempts -= 1,
            None => {}
        }
        if again.is_some() {
            return true;
        }
        let is_retriable = !finished.outcome.is_success()
            && !matches!(finished.outcome, Outcome::Killed | Outcome::OutOfMemory)
            && job.has_retries()
            && self.may_start();
        self.summary.retries += u64::from(is_retriable);
        is_retriable
    }

    fn conclude_job(&mut self, job: Job, finished: Finished) {
        let attempt = job.attempt();
        // Ctrl-C on the terminal reaches only the command that has it.
        if self.terminal.is_some() && finished.outcome.is_interrupt() {
            self.has_taken_ctrl_c |= finished.outcome.signal().is_some();
            self.on_signal(Some(libc::SIGINT));
        }
        if self.has_reached_aim && finished.outcome == Outcome::Killed {
            // Nobody needs its result any more.
            self.journal.ended(attempt, &finished);
            return self.omit(job, Cause::Stopped);
        }
        let is_cut_short = self.is_cut_short(&job, &finished);
        let halting = job.composed.as_ref().and_then(|it| it.concluded(&finished.outcome));
        let is_service = job.need.is_service;
        let report = self.report(job, finished);
        if is_cut_short {
            self.journal.ended(attempt, &report.finished);
        } else {
            self.journal.concluded(attempt, &report);
            if matches!(report.finished.outcome, Outcome::Exited(_)) && !report.is_success() {
                self.casualties.note_failure(Instant::now(), attempt.entry);
            }
        }
        if let Some(joblog) = &self.joblog {
            joblog.add(&report);
        }
        // For `--halt`, the planned end of a service is no success, and an allowed failure is none.
        if !(report.is_failure_allowed || (is_service && report.is_success())) {
            self.ended.count(report.is_success());
        }
        self.show(report, true);
        self.halt();
        halting.into_iter().for_each(|halting| self.stop(halting.into()));
    }

    /// Whether the command would have been rerun or completed if the run had not been stopped.
    fn is_cut_short(&self, job: &Job, finished: &Finished) -> bool {
        let would_go_on = match finished.outcome {
            // By Ctrl-C on the terminal that it had.
            _ if self.terminal.is_some() && finished.outcome.is_interrupt() => true,
            Outcome::Killed | Outcome::Starved(_) => true,
            Outcome::OutOfMemory => false,
            _ => !finished.outcome.is_success() && job.has_retries(),
        };
        !self.may_start() && would_go_on
    }

    fn report(&self, job: Job, finished: Finished) -> CommandReport {
        let tag = self.texts.tag(&job.values, job.number);
        let has_failed = !finished.outcome.is_success() && finished.outcome != Outcome::Killed;
        CommandReport {
            heading: self.heading(job.number),
            is_failure_allowed: has_failed && self.work.traits(job.number).may_fail,
            number: job.number,
            command: match &job.composed {
                Some(composed) => composed.text().to_owned(),
                None => self.work.display(&job.values, job.number),
            },
            composed: job.composed,
            is_named: self.work.has_names(),
            values: job.values,
            attempts: job.attempts,
            memory_stops: job.need.memory_stops,
            budget_bytes: self.limits.budget_bytes,
            finished,
            tag,
        }
    }

    /// Counts a command with a final result, and prints its output in turn. Unless it `has_run`
    /// now, the result is that of a resumed run.
    fn show(&mut self, report: CommandReport, has_run: bool) {
        self.summary.count(report.is_success());
        self.summary.failed_allowed += u64::from(report.is_failure_allowed);
        if let Some(dashboard) = self.dashboard.as_mut().filter(|_| !report.is_success()) {
            dashboard.note_failure(&report);
        }
        let effect = match report.is_success() || report.is_failure_allowed {
            true => Effect::Frees { has_run },
            false => Effect::Blocks(Cause::Failed(report.number)),
        };
        self.settle(report.number, effect);
        let held = self.results.show(Record::Command(Box::new(report)));
        self.on_held(held);
    }

    /// The run cannot continue if output cannot be moved to a file: a command may be waiting for
    /// the memory.
    fn on_held(&mut self, held: io::Result<()>) {
        if let Err(error) = held {
            self.error = Some(error);
            self.stop(Stop::Feeding);
        }
    }
}

async fn receive(batches: &mut Option<Batches>) -> Option<io::Result<Vec<Argument>>> {
    match batches {
        Some(batches) => batches.recv().await,
        None => None,
    }
}

async fn asked(dashboard: &mut Option<Dashboard>) -> Option<dashboard::Request> {
    dashboard.as_mut()?.request().await
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}

async fn tick(ticks: &mut Option<tokio::time::Interval>) {
    match ticks {
        Some(ticks) => {
            ticks.tick().await;
        }
        None => std::future::pending().await,
    }
}
