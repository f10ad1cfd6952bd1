//! The thread that runs commands: it receives requests, submits commands to the runner, and returns
//! their results.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::{Arc, mpsc as thread_mpsc};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot, watch};
use tripod::Drain;
use tripod_api::Workload;
use tripod_machine::estimates::UnsavedEstimates;
use tripod_machine::resources::Uses;
use tripod_os::process::procfs;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::command::{Finished, Outcome, Spec};
use tripod_runner::eta::RemainingWork;
use tripod_runner::{Need, NoResult, RESERVATION_BYTES_MIN, Runner, Setup};

use super::output_log::{self, OutputLog};
use super::{CommandEnd, CommandSettings, CommandTask, Ending, Load, RunningCommand, TaskAttempt};

/// How many commands to lease beyond those that could run: enough for short commands until the server
/// has leased more, and few enough that most stay in the queue.
const READY: usize = 4;
/// How many commands may be submitted beyond the running ones if the server ignores the capacity:
/// the scheduler orders them by priority.
const QUEUED_MAX: usize = 1024;
/// How often to save the estimates, so that a crash loses little.
const SAVE_EVERY: Duration = Duration::from_secs(300);

/// Variables from systemd for the server alone; a command that used them could end the server. See
/// sd_notify(3), sd_watchdog_enabled(3) and sd_listen_fds(3).
const OF_SERVICE: [&str; 6] = [
    "NOTIFY_SOCKET",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
    "LISTEN_PID",
    "LISTEN_FDS",
    "LISTEN_FDNAMES",
];

/// A request to the thread.
#[derive(Debug)]
pub(super) enum DriverRequest {
    Run(Box<CommandTask>, oneshot::Sender<CommandEnd>),
    Cancel(TaskAttempt),
    Running(oneshot::Sender<Vec<RunningCommand>>),
    /// Asks for the workload; carries the kinds of the commands that are still in the queue.
    Workload(Vec<Arc<str>>, oneshot::Sender<Workload>),
    /// Starts no more commands, and stops the running ones after this time.
    Stop(Duration, oneshot::Sender<Vec<TaskAttempt>>),
}

/// A command whose final result is not yet known.
#[derive(Debug)]
struct PendingCommand {
    command: CommandTask,
    need: Need,
    /// How often it was started.
    runs: u32,
    /// How the command ends if it was asked to stop.
    requested_end: Option<Ending>,
    reply: oneshot::Sender<CommandEnd>,
}

/// The state of a shutdown.
#[derive(Debug)]
struct Stopping {
    /// When to stop the running commands; `None` once they were stopped.
    due: Option<Instant>,
    replies: Vec<oneshot::Sender<Vec<TaskAttempt>>>,
    stopped: Vec<TaskAttempt>,
}

type EndedRun = (u64, Result<Finished<OutputLog>, NoResult>);

struct Driver {
    settings: CommandSettings,
    runner: Runner,
    requests: mpsc::UnboundedReceiver<DriverRequest>,
    /// Whether the server can still submit commands.
    is_connected: bool,
    load: Arc<watch::Sender<Load>>,
    /// The commands by number.
    pending: HashMap<u64, PendingCommand>,
    last_number: u64,
    /// Commands that are not yet submitted to the runner.
    waiting: VecDeque<u64>,
    in_flight: FuturesUnordered<BoxFuture<'static, EndedRun>>,
    stopping: Option<Stopping>,
    save_due: Instant,
}

/// Handles requests until it is stopped. Sends to `started` whether it could start.
pub(super) fn run(
    settings: CommandSettings,
    requests: mpsc::UnboundedReceiver<DriverRequest>,
    load: Arc<watch::Sender<Load>>,
    started: &thread_mpsc::Sender<io::Result<()>>,
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let begun = runtime.and_then(|runtime| {
        runtime.block_on(async {
            let driver = Driver::start(settings, requests, load)?;
            let _ = started.send(Ok(()));
            driver.drive().await;
            Ok(())
        })
    });
    if let Err(error) = begun {
        let _ = started.send(Err(error));
    }
}

impl Driver {
    fn start(
        settings: CommandSettings,
        requests: mpsc::UnboundedReceiver<DriverRequest>,
        load: Arc<watch::Sender<Load>>,
    ) -> io::Result<Self> {
        let setup = Setup {
            name: "serve",
            limits: settings.limits,
            ledger: settings.ledger.clone(),
            queued_max: QUEUED_MAX,
            remembers: settings.remembers,
            metrics: settings.metrics.clone(),
            delay: Duration::ZERO,
            starts_in_order: false,
            services: 0,
        };
        let mut driver = Self {
            runner: Runner::start(setup, |text| tracing::warn!("{text}"))?,
            settings,
            requests,
            is_connected: true,
            load,
            pending: HashMap::new(),
            last_number: 0,
            waiting: VecDeque::new(),
            in_flight: FuturesUnordered::new(),
            stopping: None,
            save_due: Instant::now() + SAVE_EVERY,
        };
        driver.report_load();
        Ok(driver)
    }

    async fn drive(mut self) {
        loop {
            self.feed();
            if let Some(shortage) = self.runner.sample_machine() {
                tracing::warn!("system memory is low; no new commands start {shortage}");
            }
            for news in self.runner.take_messages() {
                tracing::info!("{news}");
            }
            self.report_load();
            if self.stopping.is_some() && self.pending.is_empty() {
                break;
            }
            let stop_due = self.stopping.as_ref().and_then(|stopping| stopping.due);
            tokio::select! {
                biased;
                Some(ended) = self.in_flight.next() => self.on_ended(ended),
                request = self.requests.recv(), if self.is_connected => self.on_request(request),
                () = self.runner.until_sample_due() => {}
                () = until(stop_due) => self.stop_running(),
                () = until(Some(self.save_due)) => {
                    self.save_due = Instant::now() + SAVE_EVERY;
                    let estimates = self.runner.learning().take_unsaved();
                    drop(tokio::task::spawn_blocking(|| save(estimates)));
                }
            }
        }
        self.finish();
    }

    /// Submits waiting commands while the runner has room.
    fn feed(&mut self) {
        while self.runner.has_room()
            && let Some(number) = self.waiting.pop_front()
        {
            self.submit(number);
        }
    }

    fn submit(&mut self, number: u64) {
        let Some(pending) = self.pending.get_mut(&number) else { return };
        pending.runs += 1;
        self.runner.reserve(&mut pending.need);
        let CommandTask { attempt, joins_output, .. } = pending.command;
        let paths = output_log::files(&self.settings.folder, attempt, joins_output);
        let output = OutputLog::begin(paths, self.settings.output_bytes_max);
        let spec = pending.spec(number, self.settings.grace);
        match self.runner.submit(spec, &pending.need, output, |_, _| {}) {
            Ok(end) => self.in_flight.push(Box::pin(async move { (number, end.await) })),
            Err(error) => {
                tracing::debug!(%error, "not started");
                self.conclude(number, CommandEnd::without_a_run(Ending::NotStarted));
            }
        }
    }

    /// Reports to the server how many commands it may submit.
    fn report_load(&mut self) {
        let places = match self.stopping {
            Some(_) => 0,
            None => self.runner.capacity() + READY,
        };
        self.load.send_if_modified(|load| std::mem::replace(&mut load.slots, places) != places);
    }

    fn on_request(&mut self, request: Option<DriverRequest>) {
        match request {
            Some(DriverRequest::Run(command, reply)) => self.take(*command, reply),
            Some(DriverRequest::Cancel(attempt)) => self.cancel(attempt),
            Some(DriverRequest::Running(reply)) => drop(reply.send(self.running())),
            Some(DriverRequest::Workload(kinds, reply)) => drop(reply.send(self.workload(kinds))),
            Some(DriverRequest::Stop(patience, reply)) => self.stop(patience, Some(reply)),
            None => {
                self.is_connected = false;
                self.stop(Duration::ZERO, None);
            }
        }
    }

    fn take(&mut self, command: CommandTask, reply: oneshot::Sender<CommandEnd>) {
        let (kind, limits) = (Arc::clone(&command.kind), self.settings.limits);
        // Without a reservation, the budget would not limit the command.
        let memory_bytes = command.memory_bytes.map(|bytes| bytes.max(RESERVATION_BYTES_MIN));
        let need = Need::new(kind, None, memory_bytes, 0, limits);
        self.last_number += 1;
        let number = self.last_number;
        self.pending
            .insert(number, PendingCommand { command, need, runs: 0, requested_end: None, reply });
        match self.stopping {
            Some(_) => self.conclude(number, CommandEnd::without_a_run(Ending::NotStarted)),
            None => self.waiting.push_back(number),
        }
    }

    fn cancel(&mut self, attempt: TaskAttempt) {
        let is_it = |pending: &PendingCommand| pending.command.attempt == attempt;
        let found = self.pending.iter_mut().find(|(_, pending)| is_it(pending));
        let Some((number, pending)) = found else { return };
        let number = *number;
        pending.requested_end.get_or_insert(Ending::Cancelled);
        if !self.runner.cancel(number)
            && let Some(place) = self.waiting.iter().position(|waiting| *waiting == number)
        {
            self.waiting.remove(place);
            self.conclude(number, CommandEnd::without_a_run(Ending::Cancelled));
        }
    }

    fn running(&self) -> Vec<RunningCommand> {
        let running = self.runner.monitor().running().into_iter();
        let known = running.filter_map(|command| {
            let attempt = self.pending.get(&command.number)?.command.attempt;
            Some(RunningCommand { attempt, used_bytes: command.used_bytes })
        });
        known.collect()
    }

    fn workload(&self, queued: Vec<Arc<str>>) -> Workload {
        let running = self.runner.monitor().running();
        let taken = self.pending.iter().map(|(number, pending)| {
            let own = running.iter().find(|command| command.number == *number);
            (
                Arc::clone(&pending.command.kind),
                own.map_or(Duration::ZERO, |own| own.started.elapsed()),
            )
        });
        let (mut rest, mut forecasts) = (RemainingWork::default(), HashMap::new());
        for (kind, elapsed) in taken.chain(queued.into_iter().map(|kind| (kind, Duration::ZERO))) {
            let forecast = forecasts.entry(kind).or_insert_with_key(|kind| {
                let mut need = Need::new(Arc::clone(kind), None, None, 0, self.settings.limits);
                self.runner.update_forecast(&mut need);
                need.expected
            });
            rest.add(forecast.as_ref(), elapsed);
        }
        let eta = rest.eta(running.len() as f64).filter(|_| !self.pending.is_empty());
        let mut workload = self.runner.workload(eta, !self.waiting.is_empty());
        for shown in &mut workload.running {
            if let Some(PendingCommand { command, .. }) = self.pending.get(&shown.number) {
                (shown.number, shown.label) = (command.attempt.id, command.kind.to_string());
            }
        }
        workload
    }

    /// Starts no more commands, and sets when to stop the running ones.
    fn stop(&mut self, patience: Duration, reply: Option<oneshot::Sender<Vec<TaskAttempt>>>) {
        let due = Instant::now() + patience;
        let stopping = self.stopping.get_or_insert_with(|| {
            self.runner.stop(Drain::FinishRunning);
            Stopping { due: Some(due), replies: Vec::new(), stopped: Vec::new() }
        });
        stopping.due = stopping.due.map(|planned| planned.min(due));
        stopping.replies.extend(reply);
        for number in std::mem::take(&mut self.waiting) {
            self.conclude(number, CommandEnd::without_a_run(Ending::NotStarted));
        }
        // The scheduler would return the commands that have not started only after all running ones have ended.
        let running = self.runner.monitor().running();
        let has_started = |number| running.iter().any(|command| command.number == number);
        for number in self.pending.keys().copied().filter(|number| !has_started(*number)) {
            self.runner.cancel(number);
        }
    }

    fn stop_running(&mut self) {
        if let Some(stopping) = &mut self.stopping {
            stopping.due = None;
        }
        for pending in self.pending.values_mut() {
            pending.requested_end.get_or_insert(Ending::Interrupted);
        }
        self.runner.stop(Drain::Now);
    }

    fn on_ended(&mut self, (number, result): EndedRun) {
        let Some(pending) = self.pending.get_mut(&number) else { return };
        let finished = match result {
            Ok(finished) => finished,
            Err(no_result) => {
                self.runner.forget(number);
                let end = pending.end_without_a_run(no_result);
                return self.conclude(number, end);
            }
        };
        let decision = self.runner.ended(number, &mut pending.need, &finished);
        if matches!(finished.outcome, Outcome::Exited(_)) {
            self.runner.allow_one_more();
        }
        let is_stopping = self.stopping.is_some();
        let is_starved = matches!(finished.outcome, Outcome::Starved(_));
        if decision.again.is_some() || (is_starved && is_stopping) {
            if pending.requested_end.is_none() && !is_stopping {
                return self.waiting.push_front(number);
            }
            pending.requested_end.get_or_insert(Ending::Interrupted);
        }
        let end = pending.end(finished, self.settings.limits.budget_bytes);
        self.conclude(number, end);
    }

    /// Returns the final result of a command to the server.
    fn conclude(&mut self, number: u64, end: CommandEnd) {
        let Some(pending) = self.pending.remove(&number) else { return };
        if let (Some(stopping), Ending::Interrupted) = (&mut self.stopping, end.ending) {
            stopping.stopped.push(pending.command.attempt);
        }
        self.load.send_modify(|load| load.used = load.used.saturating_sub(1));
        // The server may no longer be waiting for the result.
        let _ = pending.reply.send(end);
    }

    fn finish(mut self) {
        // This includes processes that no longer belong to a command's process tree.
        procfs::kill_all_descendants();
        save(self.runner.learning().take_unsaved());
        let Some(Stopping { replies, stopped, .. }) = self.stopping else { return };
        for reply in replies {
            let _ = reply.send(stopped.clone());
        }
    }
}

impl PendingCommand {
    fn spec(&self, number: u64, grace: Duration) -> Spec {
        let command = self.command.clone();
        Spec {
            number,
            attempt: self.runs,
            label: command.attempt.id.to_string(),
            program: command.program,
            stdin: None,
            terminal: None,
            directory: command.directory,
            variables: command.variables,
            withheld: &OF_SERVICE,
            joins_streams: command.joins_output,
            priority: command.priority,
            uses: Uses::default(),
            timeout: command.timeout,
            cancel_grace: Some(grace),
            starter: None,
        }
    }

    fn end_without_a_run(&self, no_result: NoResult) -> CommandEnd {
        match no_result {
            NoResult::Lost(reason) => {
                CommandEnd { reason: Some(reason), ..CommandEnd::without_a_run(Ending::Error) }
            }
            NoResult::NotRun if self.requested_end == Some(Ending::Cancelled) => {
                CommandEnd::without_a_run(Ending::Cancelled)
            }
            NoResult::NotRun => CommandEnd::without_a_run(Ending::NotStarted),
        }
    }

    /// The final result of the command.
    fn end(&self, finished: Finished<OutputLog>, budget_bytes: u64) -> CommandEnd {
        let ending = match &finished.outcome {
            Outcome::Exited(ExitStatus::Code(0)) => Ending::Succeeded,
            Outcome::Exited(_) => Ending::Failed,
            Outcome::TimedOut => Ending::TimedOut,
            Outcome::Error(_) => Ending::Error,
            Outcome::Killed => self.requested_end.unwrap_or(Ending::Interrupted),
            // The command would have been rerun, but it was asked to stop.
            Outcome::OutOfMemory => self.requested_end.unwrap_or(Ending::OutOfMemory),
            Outcome::Starved(_) => self.requested_end.unwrap_or(Ending::Error),
        };
        let reason = match ending {
            Ending::Succeeded => None,
            Ending::Cancelled => Some("cancelled".to_owned()),
            Ending::Interrupted => Some("stopped with the server".to_owned()),
            _ if finished.outcome == Outcome::OutOfMemory => {
                Some(finished.reason(budget_bytes) + "; raise --mem")
            }
            _ => Some(finished.reason(budget_bytes)),
        };
        CommandEnd {
            ending,
            exit_code: finished.outcome.exit_code(),
            signal: finished.outcome.signal(),
            reason,
            wall_time: finished.wall_time,
            user_time: finished.user_time,
            system_time: finished.system_time,
            memory_peak_bytes: finished.memory_peak_bytes,
            memory_reserved_bytes: finished.memory_reserved_bytes,
            memory_stops: self.need.memory_stops,
            output: finished.output.close(),
        }
    }
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}

fn save(estimates: UnsavedEstimates) {
    if let Err(error) = estimates.save() {
        tracing::warn!(%error, "cannot save the learned estimates");
    }
}
