//! The event loop of a worker.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tripod_machine::ledger;
use tripod_machine::resources::Uses;
use tripod_metrics::MetricsCollector;
use tripod_os::clock;
use tripod_os::process::{self, SIGNAL_PATIENCE, supervisor, table};
use tripod_os::signal::{SIGTERM, SIGTSTP};
use tripod_runner::command::{CommandOutcome, FinishedCommand, Spec};
use tripod_runner::signals::Signals;
use tripod_runner::{CommandNeed, NoResult, Notice, Runner, StartFacts};
use tripod_scheduler::Priority;

use super::attempt::{self, Forwarder, ReceivedInputs, Workspace, brief};
use super::connection::{self, Connection, ConnectionEvent};
use super::machine::{self, UnfitMachine};
use super::scratch::Scratch;
use super::watchdog::Watchdog;
use crate::frame::{
    Bytes, CONFIRM_EVERY_BYTES, CommandFrame, DeliveryId, EndedFrame, ExitFrame, FilePlace,
    FromClient, FromWorker, LOCALE, Outbox, Setup, TransferPiece,
};
use crate::lease::{self, Lease};

/// The most commands whose memory a ping reports to the client. The largest commands are chosen.
const USAGE_MAX: usize = 256;
/// Until this many commands have ended, each frame is written at once, and not held back to be
/// written with others. So if a command kills every worker, the client has at least heard that it
/// started.
const PROMPT_COMMANDS: u64 = 32;
/// How long the worker waits for killed commands to end. After that, it exits without confirming to
/// the client that they have ended.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Session {
    runner: Runner,
    outbox: Arc<Outbox>,
    watchdog: Watchdog,
    /// How many commands the worker has last offered to run at once.
    jobs: usize,
    threads: Option<NonZeroU32>,
    /// How many commands have ended.
    ended: u64,
    silence: Duration,
    sends_slots: bool,
    variables: Vec<(OsString, OsString)>,
    uses: Uses,
    place: FilePlace,
    scratch: Scratch,
    /// Whether the client has sent a command. Until then, the worker does not wait for a lost
    /// client.
    has_worked: bool,
    /// Whether the worker has changed its directory, so that its `PWD` is wrong for commands.
    has_moved: bool,
    /// The received files and input, by the ticket of their command. The key `None` has the files
    /// for all commands.
    inputs: HashMap<Option<DeliveryId>, ReceivedInputs>,
    /// The files for all commands, once they have arrived.
    common: Option<io::Result<Workspace>>,
    submitted: HashMap<DeliveryId, Submitted>,
    ends: (mpsc::UnboundedSender<CommandEnd>, mpsc::UnboundedReceiver<CommandEnd>),
    /// The tasks that send files and results.
    reports: JoinSet<DeliveryId>,
    /// A sender for each command whose files are being returned. Dropping it stops the transfer.
    transfers: HashMap<DeliveryId, oneshot::Sender<()>>,
    /// Whether a signal for the worker reaches its commands too, and perhaps earlier, as under
    /// Slurm.
    shares_signals: bool,
    /// Whether the client is suspended, as by Ctrl-Z, and so reads nothing for an unlimited time.
    is_suspended: bool,
}

struct Submitted {
    may_rerun: bool,
    permit: Option<oneshot::Sender<()>>,
    workspace: Workspace,
}

type CommandEnd = (DeliveryId, Result<FinishedCommand<Forwarder>, NoResult>);

impl Session {
    /// Applies the setup. `greeted` is when the worker sent its greeting; the setup is the answer,
    /// so this gives the round trip.
    pub(super) async fn start(
        mut setup: Setup,
        greeted: Duration,
        is_attachable: bool,
        outbox: Arc<Outbox>,
    ) -> Result<Self, UnfitMachine> {
        let round_trip = clock::with_sleep().saturating_sub(greeted);
        let variables = machine::variables(std::mem::take(&mut setup.variables));
        machine::check_variables(&setup.read_variables, &variables)?;
        let first_directory = std::env::current_dir().ok();
        let mut scratch = Scratch::new(setup.temporary_directory.as_ref().map(Bytes::path));
        scratch.remove_abandoned();
        if setup.temporary_directory.is_some() {
            scratch.with_room_for(0)?;
        }
        if let Some(directory) = &setup.directory {
            machine::enter(directory, |text| outbox.send(&FromWorker::Note(text))).await?;
        }
        if let Some(mask) = setup.umask {
            tripod_os::files::set_umask(mask);
        }
        let settings = ledger::Settings::load()?;
        let limits = machine::limits(&setup, &settings)?;
        let uses = machine::uses(&setup, &settings)?;
        let runner = tripod_runner::Setup {
            name: "map",
            limits,
            ledger: settings,
            queued_max: 0,
            learns: false,
            metrics: MetricsCollector::new(),
            delay: Duration::ZERO,
            starts_in_order: setup.starts_in_order,
            services: 0,
        };
        let jobs = limits.usual_jobs().get();
        let budget_bytes = limits.budget_bytes;
        let runner = Runner::start(runner, |text| outbox.send(&FromWorker::Note(text)))?;
        let gate = Arc::clone(&runner.environment().gate);
        let watchdog = Watchdog::start(Lease::new(setup.silence, clock::with_sleep()), gate)?;
        outbox.send(&FromWorker::Ready {
            jobs,
            budget_bytes,
            round_trip,
            is_attachable,
            jobs_max: limits.jobs.get(),
        });
        Ok(Self {
            runner,
            outbox,
            watchdog,
            jobs,
            threads: setup.threads,
            ended: 0,
            silence: setup.silence,
            sends_slots: setup.wants_slots,
            variables,
            uses,
            place: setup.files,
            scratch,
            has_worked: false,
            has_moved: std::env::current_dir().ok() != first_directory,
            inputs: HashMap::new(),
            common: None,
            submitted: HashMap::new(),
            ends: mpsc::unbounded_channel(),
            reports: JoinSet::new(),
            transfers: HashMap::new(),
            shares_signals: std::env::var_os("SLURM_JOB_ID").is_some(),
            is_suspended: false,
        })
    }

    pub(super) async fn run(mut self, mut connection: Connection, mut signals: Signals) {
        let mut pings = tokio::time::interval(lease::ping_interval(self.silence));
        pings.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let reason = loop {
            if self.watchdog.is_over() {
                break "the client has not answered in time".to_owned();
            }
            match connection.decoder.frame() {
                Ok(Some((FromClient::Stop, _))) => break String::new(),
                Ok(Some((frame, payload))) => {
                    self.on_frame(frame, payload);
                    continue;
                }
                Ok(None) => {}
                Err(error) => break error.to_string(),
            }
            connection.confirm(CONFIRM_EVERY_BYTES);
            tokio::select! {
                biased;
                signal = signals.next() => match signal {
                    Some(SIGTSTP) => {}
                    Some(signal) => break format!("it has received signal {signal}"),
                    None => break "its supervisor was killed".to_owned(),
                },
                notices = self.runner.drive() => {
                    self.pass_on(notices);
                    self.renew_offer();
                }
                _ = pings.tick() => if connection.is_attached() {
                    connection.confirm(0);
                    self.ping();
                },
                Some((ticket, result)) = self.ends.1.recv() => {
                    self.on_end(ticket, result);
                    self.pass_on_last_notices();
                }
                Some(Ok(ticket)) = self.reports.join_next() => drop(self.transfers.remove(&ticket)),
                change = connection.next_change() => match change {
                    ConnectionEvent::Read => {}
                    ConnectionEvent::Attached => self.ping(),
                    // Let the lease count again if it was suspended: the client may be gone, and
                    // the commands must not stay paused for ever.
                    ConnectionEvent::Detached if self.has_worked => self.watchdog.with(Lease::resume),
                    ConnectionEvent::Detached | ConnectionEvent::Closed => break "the client has gone".to_owned(),
                },
            }
        };
        self.end(reason).await;
    }

    /// Kills all commands, and sends `Bye` once they have surely ended. The client decides
    /// on the commands without a result.
    async fn end(mut self, reason: String) {
        self.reports.shutdown().await;
        self.runner.kill_all();
        self.outbox.hurry();
        let had_commands = !self.submitted.is_empty();
        let killed = async {
            let mut is_sure = true;
            while !self.submitted.is_empty()
                && let Some((ticket, result)) = self.ends.1.recv().await
            {
                let submitted = self.submitted.remove(&ticket).expect("each command ends once");
                match result {
                    // The command has succeeded by itself at the last moment.
                    Ok(finished)
                        if finished.outcome.is_success()
                            && !submitted.workspace.has_returns()
                            && !supervisor::has_reached_both(SIGTERM) =>
                    {
                        self.outbox.send(&FromWorker::Ended(attempt::ended(&finished)));
                    }
                    Ok(finished) => {
                        is_sure &= finished.outcome
                            != CommandOutcome::Error(tripod_runner::CommandError::Unstoppable)
                    }
                    Err(no_result) => is_sure &= matches!(no_result, NoResult::NotRun),
                }
            }
            is_sure
        };
        let is_sure = tokio::time::timeout(KILL_TIMEOUT, killed).await.unwrap_or(false);
        if had_commands {
            table::kill_all_descendants();
        }
        self.pass_on_last_notices();
        // Remove the files first, since the client may end the carrier as soon as it has the last
        // frame.
        drop((self.submitted, self.common, self.inputs, self.scratch));
        if is_sure {
            self.outbox.send(&FromWorker::Bye { reason: brief(&reason) });
        }
    }

    fn ping(&self) {
        if self.is_suspended && self.outbox.is_full() {
            return;
        }
        let mut running = self.runner.monitor().running();
        running.sort_by_key(|command| Reverse(command.used_bytes));
        let usage =
            running.iter().take(USAGE_MAX).map(|it| (it.number, it.used_bytes, it.reserved_bytes));
        let used_bytes = self.runner.monitor().totals().used_bytes;
        self.outbox.send(&FromWorker::Ping {
            sent: clock::with_sleep(),
            usage: usage.collect(),
            paused: running
                .iter()
                .take(USAGE_MAX)
                .filter_map(|it| Some((it.number, it.paused_for?)))
                .collect(),
            used_bytes,
        });
    }

    /// Tells the client if the number of jobs has changed.
    fn renew_offer(&mut self) {
        let jobs = self.runner.monitor().jobs();
        if std::mem::replace(&mut self.jobs, jobs) != jobs {
            self.outbox.send(&FromWorker::Jobs(jobs));
        }
    }

    fn pass_on(&self, notices: impl IntoIterator<Item = Notice>) {
        for notice in notices {
            self.outbox.send(&FromWorker::Note(brief(&notice.text)));
        }
    }

    /// Passes on what the runner has to say about commands that have ended.
    fn pass_on_last_notices(&mut self) {
        let notices = self.runner.take_notices().into_iter();
        self.pass_on(notices);
    }

    fn on_frame(&mut self, frame: FromClient, payload: &[u8]) {
        self.has_worked |= matches!(frame, FromClient::Run { .. });
        match frame {
            FromClient::Received { position } => self.outbox.confirm(position),
            FromClient::Pong { sent } => {
                if self.watchdog.with(|lease, now| lease.renew(now, sent)) {
                    self.runner.monitor().set_suspended(false);
                }
            }
            FromClient::Credit { bytes } => self.outbox.add_credit(bytes),
            FromClient::File { ticket, root, piece } => {
                let root = (!self.place.is_private()).then(|| root.unwrap_or_default());
                let bytes = if let TransferPiece::Begin { bytes, .. } = piece { bytes } else { 0 };
                self.inputs_of(ticket, bytes).add_file(
                    root.as_ref().map(|root| root.path()),
                    &piece,
                    payload,
                );
            }
            FromClient::Input { ticket } => self.inputs_of(Some(ticket), 0).add_input(payload),
            FromClient::Run { ticket, command } => {
                let checked = machine::check_variables(&command.read_variables, &self.variables);
                let submitted = checked.and_then(|()| {
                    self.submit(ticket, Arc::unwrap_or_clone(command))
                        .map_err(|error| format!("cannot store its files: {error}"))
                });
                if let Err(reason) = submitted {
                    self.inputs.remove(&Some(ticket));
                    let end = ExitFrame::Refused(brief(&reason));
                    let ended = EndedFrame {
                        ticket,
                        end,
                        peak_bytes: None,
                        reserved_bytes: 0,
                        times_us: [0; 3],
                        paused: None,
                        heap_advice: None,
                    };
                    self.outbox.send(&FromWorker::Ended(ended));
                }
            }
            FromClient::Permit { ticket } => {
                let permit = self.submitted.get_mut(&ticket).and_then(|it| it.permit.take());
                permit.map(|permit| permit.send(()));
            }
            FromClient::Withdraw { ticket } => self.runner.withdraw(ticket),
            FromClient::Cancel { ticket } => {
                self.runner.cancel(ticket);
                self.transfers.remove(&ticket);
            }
            FromClient::Slots { after } => self.runner.environment().slots.begin_after(after),
            FromClient::Discard { ticket } => drop(self.inputs.remove(&Some(ticket))),
            FromClient::Ask(other) => {
                let outbox = Arc::clone(&self.outbox);
                let abandoned = other.clone();
                // Tell the other worker to end. It may still be waiting for a client that has ended
                // or has given it up.
                tokio::task::spawn_local(async move {
                    connection::call(&abandoned, &FromClient::Stop).await.is_ok()
                });
                tokio::task::spawn_blocking(move || {
                    if super::is_gone(&other) {
                        outbox.send(&FromWorker::Gone(other));
                    }
                });
            }
            FromClient::Suspend => {
                self.submitted.keys().for_each(|ticket| self.runner.withdraw(*ticket));
                self.runner.monitor().set_suspended(true);
                self.watchdog.with(Lease::suspend);
                self.is_suspended = true;
            }
            FromClient::Resume => {
                self.watchdog.with(Lease::resume);
                self.is_suspended = false;
                self.ping();
            }
            FromClient::Setup(_) | FromClient::Attach { .. } | FromClient::Stop => {}
        }
    }

    /// The inputs that have arrived for `ticket`. If there are none yet, this creates a directory
    /// with room for `bytes`, the size of the first file.
    fn inputs_of(&mut self, ticket: Option<DeliveryId>, bytes: u64) -> &mut ReceivedInputs {
        let name = || ticket.map_or_else(|| "all".to_owned(), |ticket| ticket.to_string());
        let new = || {
            ReceivedInputs::new(self.scratch.with_room_for(bytes).map(|parent| parent.join(name())))
        };
        self.inputs.entry(ticket).or_insert_with(new)
    }

    fn submit(&mut self, ticket: DeliveryId, mut command: CommandFrame) -> io::Result<()> {
        if let Some(common) = self.inputs.remove(&None) {
            self.common = Some(common.unpack(self.place));
        }
        if self.place.is_private() {
            self.inputs_of(Some(ticket), 0);
        }
        let inputs = self.inputs.remove(&Some(ticket));
        let mut workspace = inputs.map(|it| it.unpack(self.place)).transpose()?.unwrap_or_default();
        let common = self.common.as_ref().map(Result::as_ref).transpose();
        workspace.prepare(
            &mut command,
            self.place,
            common.map_err(|error| io::Error::other(error.to_string()))?,
        )?;
        let program = machine::program(command.call);
        let variables = command.variables.into_iter().map(|(name, value)| (name.0, value.0));
        let spec = Spec {
            number: ticket,
            shown_number: Some(command.number),
            attempt: command.attempt,
            label: format!("#{}", command.number),
            program: command
                .niceness
                .into_iter()
                .fold(program, |it, niceness| it.with_niceness(niceness)),
            stdin: workspace.input.take().map(Arc::new),
            terminal: None,
            directory: workspace.directory.clone().or_else(|| self.has_moved.then(|| ".".into())),
            variables: self.variables.iter().cloned().chain(variables).collect(),
            withheld: &LOCALE,
            joins_streams: false,
            priority: Priority::ALL.get(command.priority).copied().unwrap_or_default(),
            uses: self.uses,
            timeout: command.timeout,
            cancel_grace: command.cancel_grace,
            ends_whole: false,
            preparation: None,
            starter: None,
        };
        let outbox = Arc::clone(&self.outbox);
        let mut need = CommandNeed::of_demand(command.demand);
        need.threads = self.threads;
        let may_rerun = need.may_rerun;
        let (permit, awaited) = (!may_rerun).then(oneshot::channel).unzip();
        let output = Forwarder {
            ticket,
            outbox: Arc::clone(&outbox),
            sends_slot: self.sends_slots,
            permit: awaited,
        };
        let on_start = move |StartFacts { reserved_bytes, waited_for_others: waited, .. }| {
            outbox.send(&FromWorker::Started { ticket, reserved_bytes, waited });
        };
        let end = self.runner.submit(spec, &need, output, on_start);
        self.submitted.insert(ticket, Submitted { may_rerun, permit, workspace });
        let ends = self.ends.0.clone();
        tokio::task::spawn_local(async move { ends.send((ticket, end.await)).is_ok() });
        Ok(())
    }

    fn on_end(&mut self, ticket: DeliveryId, result: Result<FinishedCommand<Forwarder>, NoResult>) {
        self.runner.release(ticket);
        let Submitted { mut workspace, may_rerun, .. } =
            self.submitted.remove(&ticket).expect("each command ends once");
        self.ended += 1;
        // A request for a permit must not wait, since a job slot is idle until the answer.
        let has_work = may_rerun && self.submitted.len() > 2 * self.jobs;
        self.outbox.gather(self.ended > PROMPT_COMMANDS && has_work);
        let mut finished = match result {
            // The lease has expired and the watchdog has killed the command, so there is no result
            // to report.
            _ if self.watchdog.is_over() => return,
            Ok(finished) => finished,
            Err(NoResult::NotRun) => return self.outbox.send(&FromWorker::Returned { ticket }),
            Err(NoResult::Lost(reason)) => {
                let output = Forwarder {
                    ticket,
                    outbox: Arc::clone(&self.outbox),
                    sends_slot: false,
                    permit: None,
                };
                FinishedCommand::without_a_run(
                    output,
                    CommandOutcome::Error(tripod_runner::CommandError::Given(reason)),
                )
            }
        };
        let mut ended = attempt::ended(&finished);
        let outcome = &finished.outcome;
        // Hold the result back for a moment. If a signal reaches the worker meanwhile, the worker
        // is being terminated together with its commands, and the command has neither failed nor
        // succeeded.
        let patience = match outcome.exit_code() {
            code if process::is_stop_request(outcome.signal(), code) => SIGNAL_PATIENCE,
            Some(0) => process::patience_for_success(finished.wall_time),
            Some(_) if self.shares_signals => SIGNAL_PATIENCE / 5,
            _ => Duration::ZERO,
        };
        if ended.end == ExitFrame::Code(126)
            && workspace.directory.as_ref().is_some_and(|path| self.scratch.forbids_programs(path))
        {
            let note = "its temporary directory is mounted with noexec, so a program that was sent cannot run; choose another with --worker-tmp";
            self.outbox.send(&FromWorker::Note(note.to_owned()));
        }
        let place = self.place;
        if patience.is_zero() && !workspace.has_returns() {
            drop(workspace);
            return self.outbox.send(&FromWorker::Ended(ended));
        }
        let (wanted, cancelled) = oneshot::channel();
        self.transfers.insert(ticket, wanted);
        self.reports.spawn_local(async move {
            // SIGTERM may arrive during the first wait, and still be on its way to the session.
            if !patience.is_zero() {
                tokio::time::sleep(patience).await;
                tokio::time::sleep(process::patience_for_success(Duration::ZERO)).await;
            }
            ended.end = tokio::select! {
                biased;
                end = workspace.send_back(ended.end, place, &mut finished.output) => end,
                _ = cancelled => ExitFrame::Killed,
            };
            // On a shared file system, the cleanup must come before the client moves its copies
            // into place.
            drop(workspace);
            finished.output.outbox.send(&FromWorker::Ended(ended));
            ticket
        });
    }
}
