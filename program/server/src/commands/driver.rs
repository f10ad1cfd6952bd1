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
use tripod_api::Workload;
use tripod_machine::estimates::UnsavedEstimates;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::command::{CommandOutcome, FinishedCommand};
use tripod_runner::eta::RemainingWork;
use tripod_runner::{CommandNeed, NoResult, Notice, RESERVATION_BYTES_MIN, Runner, Setup};

use super::output_log::{self, OutputLog};
use super::{
    CommandEnd, CommandEnding, CommandSettings, CommandTask, Load, RERUN_HINT, TaskAttempt,
};

/// How many commands to lease beyond those that could run: enough for short commands until the
/// server has leased more, and few enough that most stay in the queue.
const PREFETCH: usize = 4;
/// How many commands may be submitted beyond the running ones if the server ignores the capacity:
/// the scheduler orders them by priority.
const QUEUED_MAX: usize = 1024;
/// How many commands for notices (reports of dead or late tasks) can run in addition to the job
/// slots.
const NOTICES_MAX: usize = 4;
/// How often to save the estimates, so that a crash loses little.
const SAVE_EVERY: Duration = Duration::from_secs(300);

/// A call that the server wants made on the thread.
pub(super) type DriverRequest = Box<dyn FnOnce(&mut Driver) + Send>;

/// A command whose final result is not yet known.
#[derive(Debug)]
struct PendingCommand {
    command: CommandTask,
    need: CommandNeed,
    /// How the command ends if it was asked to stop.
    requested_end: Option<CommandEnding>,
    reply: oneshot::Sender<CommandEnd>,
}

type EndedRun = (u64, Result<FinishedCommand<OutputLog>, NoResult>);

pub(super) struct Driver {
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
    is_stopping: bool,
    /// When to terminate the running commands; `None` before the server stops, and once that has
    /// been done.
    stop_due: Option<Instant>,
    save_due: Instant,
}

/// Handles requests until the driver is stopped. Reports to `started` whether the driver could
/// start.
pub(super) fn run(
    settings: CommandSettings,
    requests: mpsc::UnboundedReceiver<DriverRequest>,
    load: Arc<watch::Sender<Load>>,
    started: &thread_mpsc::Sender<io::Result<()>>,
) {
    let runtime = tripod_runner::runtime::current_thread();
    let result = runtime.and_then(|runtime| {
        runtime.block_on(async {
            let driver = Driver::start(settings, requests, load)?;
            let _ = started.send(Ok(()));
            driver.drive().await;
            Ok(())
        })
    });
    if let Err(error) = result {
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
            learns: settings.learns,
            metrics: settings.metrics.clone(),
            delay: Duration::ZERO,
            starts_in_order: false,
            services: NOTICES_MAX,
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
            is_stopping: false,
            stop_due: None,
            save_due: Instant::now() + SAVE_EVERY,
        };
        driver.report_load();
        Ok(driver)
    }

    async fn drive(mut self) {
        loop {
            self.submit_waiting();
            self.report_load();
            if self.is_stopping && self.pending.is_empty() {
                break;
            }
            tokio::select! {
                biased;
                notices = self.runner.drive() => notices.into_iter().for_each(Notice::log),
                Some(ended) = self.in_flight.next() => self.on_ended(ended),
                request = self.requests.recv(), if self.is_connected => match request {
                    Some(request) => request(&mut self),
                    None => {
                        self.is_connected = false;
                        self.stop(Duration::ZERO);
                    }
                },
                () = until(self.stop_due) => self.stop_running(),
                () = until(Some(self.save_due)) => {
                    self.save_due = Instant::now() + SAVE_EVERY;
                    let estimates = self.runner.take_unsaved();
                    drop(tokio::task::spawn_blocking(|| save(estimates)));
                }
            }
        }
        save(self.runner.take_unsaved());
        // `CommandThread::stop` waits for this channel to close.
        self.requests.close();
    }

    /// Submits waiting commands while the runner has room.
    fn submit_waiting(&mut self) {
        while self.runner.has_room()
            && let Some(number) = self.waiting.pop_front()
        {
            self.submit(number);
        }
    }

    fn submit(&mut self, number: u64) {
        let Some(pending) = self.pending.get_mut(&number) else { return };
        pending.command.spec.attempt += 1;
        self.runner.estimate(&mut pending.need);
        let CommandTask { attempt, spec, start_request, .. } = &mut pending.command;
        let paths = output_log::files(&self.settings.folder, *attempt, spec.joins_streams);
        let mut output = OutputLog::begin(paths, self.settings.output_bytes_max);
        output.start_request = start_request.take();
        let end = self.runner.submit(spec.clone(), &pending.need, output, |_| {});
        self.in_flight.push(Box::pin(async move { (number, end.await) }));
    }

    /// Reports to the server how many commands it may submit.
    fn report_load(&mut self) {
        let slots = if self.is_stopping { 0 } else { self.runner.capacity() + PREFETCH };
        self.load.send_if_modified(|load| std::mem::replace(&mut load.slots, slots) != slots);
    }

    pub(super) fn accept(&mut self, mut command: CommandTask, reply: oneshot::Sender<CommandEnd>) {
        // Reserve at least the minimum, since the budget would not limit a command without a
        // reservation.
        let memory_bytes = command.memory_bytes.map(|bytes| bytes.max(RESERVATION_BYTES_MIN));
        let identity = command.spec.program.identity();
        let mut need = CommandNeed::new(
            Arc::clone(&command.kind),
            Some(identity.as_encoded_bytes()),
            None,
            memory_bytes,
        );
        // A command for a notice runs as a service: it takes no job slot and is never paused.
        need.is_service = command.is_notice;
        need.may_rerun = command.may_rerun;
        self.last_number += 1;
        let number = self.last_number;
        command.spec.number = number;
        command.spec.cancel_grace = Some(self.settings.grace);
        self.pending.insert(number, PendingCommand { command, need, requested_end: None, reply });
        if self.is_stopping {
            return self.conclude(number, CommandEnd::without_a_run(CommandEnding::NotStarted));
        }
        self.waiting.push_back(number);
    }

    pub(super) fn cancel(&mut self, attempt: TaskAttempt) {
        let found = self.pending.iter_mut().find(|(_, pending)| pending.command.attempt == attempt);
        let Some((&number, pending)) = found else { return };
        pending.requested_end.get_or_insert(CommandEnding::Cancelled);
        if !self.runner.cancel(number)
            && let Some(index) = self.waiting.iter().position(|waiting| *waiting == number)
        {
            self.waiting.remove(index);
            self.conclude(number, CommandEnd::without_a_run(CommandEnding::Cancelled));
        }
    }

    pub(super) fn used_bytes(&self) -> HashMap<u64, u64> {
        let task = |number| Some(self.pending.get(&number)?.command.attempt.id);
        let running = self.runner.monitor().running().into_iter();
        running.filter_map(|command| Some((task(command.number)?, command.used_bytes))).collect()
    }

    pub(super) fn workload(&self, queued: Vec<Arc<str>>) -> Workload {
        let running = self.runner.monitor().running();
        let accepted = self.pending.iter().map(|(number, pending)| {
            let own = running.iter().find(|command| command.number == *number);
            let elapsed = own.map_or(Duration::ZERO, |own| own.started.elapsed());
            (Arc::clone(&pending.command.kind), elapsed)
        });
        let mut rest = RemainingWork::default();
        let mut forecasts = HashMap::new();
        for (kind, elapsed) in accepted.chain(queued.into_iter().map(|kind| (kind, Duration::ZERO)))
        {
            let forecast = forecasts.entry(kind).or_insert_with_key(|kind| {
                let mut need = CommandNeed::new(Arc::clone(kind), None, None, None);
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

    /// Starts no more commands, ends the waiting ones as not started, and sets when to terminate
    /// the running ones.
    pub(super) fn stop(&mut self, timeout: Duration) {
        let due = Instant::now() + timeout;
        if !std::mem::replace(&mut self.is_stopping, true) {
            self.runner.close();
            self.stop_due = Some(due);
        }
        self.stop_due = self.stop_due.map(|planned| planned.min(due));
        for number in std::mem::take(&mut self.waiting) {
            self.conclude(number, CommandEnd::without_a_run(CommandEnding::NotStarted));
        }
    }

    fn stop_running(&mut self) {
        self.stop_due = None;
        for pending in self.pending.values_mut() {
            pending.requested_end.get_or_insert(CommandEnding::Interrupted);
        }
        self.runner.kill_all();
    }

    fn on_ended(&mut self, (number, result): EndedRun) {
        let notices = self.runner.take_notices().into_iter();
        notices.for_each(Notice::log);
        let Some(pending) = self.pending.get_mut(&number) else { return };
        let finished = match result {
            Ok(finished) => finished,
            Err(no_result) => {
                self.runner.release(number);
                let end = pending.end_without_a_run(no_result);
                return self.conclude(number, end);
            }
        };
        let decision = self.runner.ended(number, &mut pending.need, &finished);
        if finished.outcome == CommandOutcome::OutOfMemory {
            let CommandTask { attempt, kind, .. } = &pending.command;
            let reason = finished.reason(self.settings.limits.budget_bytes);
            tracing::warn!(task = attempt.id, %kind, runs_again = decision.again.is_some(), "{reason}");
        }
        let is_starved = matches!(finished.outcome, CommandOutcome::Starved(_));
        if decision.again.is_some() || (is_starved && self.is_stopping) {
            if pending.requested_end.is_none() && !self.is_stopping {
                return self.waiting.push_front(number);
            }
            pending.requested_end.get_or_insert(CommandEnding::Interrupted);
            if is_starved {
                let end = pending.end_without_a_run(NoResult::NotRun);
                return self.conclude(number, end);
            }
        }
        let end = pending.end(finished, self.settings.limits.budget_bytes);
        self.conclude(number, end);
    }

    /// Returns the final result of a command to the server, and frees the command's slot for
    /// another.
    fn conclude(&mut self, number: u64, end: CommandEnd) {
        let Some(pending) = self.pending.remove(&number) else { return };
        self.load.send_modify(|load| load.used = load.used.saturating_sub(1));
        // The server may no longer be waiting for the result.
        let _ = pending.reply.send(end);
    }
}

impl PendingCommand {
    fn end_without_a_run(&self, no_result: NoResult) -> CommandEnd {
        match no_result {
            NoResult::Lost(reason) => {
                CommandEnd { reason, ..CommandEnd::without_a_run(CommandEnding::Error) }
            }
            NoResult::NotRun if self.requested_end == Some(CommandEnding::Cancelled) => {
                CommandEnd::without_a_run(CommandEnding::Cancelled)
            }
            NoResult::NotRun => CommandEnd::without_a_run(CommandEnding::NotStarted),
        }
    }

    /// The final result of the command.
    fn end(&self, finished: FinishedCommand<OutputLog>, budget_bytes: u64) -> CommandEnd {
        let ending = match &finished.outcome {
            CommandOutcome::Exited(ExitStatus::Code(0)) => CommandEnding::Succeeded,
            CommandOutcome::Exited(_) => CommandEnding::Failed,
            CommandOutcome::TimedOut => CommandEnding::TimedOut,
            CommandOutcome::Error(_) => CommandEnding::Error,
            CommandOutcome::Killed => self.requested_end.unwrap_or(CommandEnding::Interrupted),
            // The command would have been rerun, but it was asked to stop.
            CommandOutcome::OutOfMemory => self.requested_end.unwrap_or(CommandEnding::OutOfMemory),
            CommandOutcome::Starved(_) => self.requested_end.unwrap_or(CommandEnding::Error),
        };
        let reason = match ending {
            CommandEnding::Succeeded => String::new(),
            CommandEnding::Cancelled => "cancelled".to_owned(),
            CommandEnding::Interrupted => "stopped with the server".to_owned(),
            CommandEnding::OutOfMemory if !self.command.may_rerun => {
                format!("{}{}; {RERUN_HINT}", finished.reason(budget_bytes), hint(&finished))
            }
            _ => finished.reason(budget_bytes) + hint(&finished) + &finished.remarks_on_kill(),
        };
        let memory_stops = self.need.memory_stops;
        CommandEnd { ending, reason, memory_stops, last_run: Some(finished) }
    }
}

/// What the user can do about a failed command, to follow its reason.
fn hint(finished: &FinishedCommand<OutputLog>) -> &'static str {
    if finished.lacks_budget() {
        "; raise --mem"
    } else if finished.has_failed_after_pause() {
        "; to avoid pauses, add commands with a --mem that they do not exceed"
    } else {
        ""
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
