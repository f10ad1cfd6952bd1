//! The submitted commands, from their delivery to their results.

use std::hash::BuildHasher;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tripod_machine::estimates::Prior;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::command::{CommandOutcome, FinishedCommand, Output, Paused, Remote, Stream};
use tripod_runner::{CommandError, CommandNeed, NoResult};
use tripod_scheduler::adaptive::Forecast;
use tripod_text::printable::one_line;
use tripod_text::units::{Elapsed, Size, plural};

use super::{Client, FleetEvent, OnStart, OpenInput, RemoteJob};
use crate::engine::tool::in_one_line;
use crate::files::{self, Arrival, wildcards};
use crate::frame::{
    Bytes, CommandFrame, DeliveryId, EndedFrame, ExitFrame, FilePlace, FromClient, Outbox,
    TransferPiece,
};
use crate::rules::{ExpectedUse, HealthEvidence, ResultVerdict, WorkerId};

/// The cap on the sizes and times that a worker reports, so that sums cannot overflow: a petabyte,
/// or 35 years in microseconds.
pub(super) const FIGURE_MAX: u64 = 1 << 50;

type Done<O> = oneshot::Sender<Result<FinishedCommand<O>, NoResult>>;

pub(super) struct RemoteAttempt<O> {
    pub(super) label: String,
    pub(super) expected: Option<Forecast>,
    command: Arc<CommandFrame>,
    files: Vec<PathBuf>,
    input: Option<OpenInput>,
    /// The result of the attempt. Its fields are filled in as they become known, and the outcome is
    /// set last.
    pub(super) finished: FinishedCommand<O>,
    on_start: Option<OnStart>,
    done: Done<O>,
    pub(super) delivery: Option<(WorkerId, DeliveryId)>,
    /// The task that uploads the command's files and input. It exists until the command itself has
    /// been sent.
    upload: Option<AbortHandle>,
    pub(super) started: Option<Instant>,
    pub(super) used_bytes: u64,
    pub(super) paused_for: Option<Bound>,
    returned: Arrival,
    /// Where the returned files go if the command has failed.
    failed_directory: Option<PathBuf>,
    output_error: Option<io::Error>,
}

impl<O: Output> Client<O> {
    pub(super) fn submit(
        &mut self,
        job: RemoteJob,
        need: &CommandNeed,
        mut output: O,
        on_start: OnStart,
        done: Done<O>,
    ) {
        let RemoteJob { number, label, command, files, input } = job;
        let names = files
            .iter()
            .map(|path| files::name_of(path))
            .chain(command.returns.iter().map(Bytes::path));
        let mut outside = names.filter(|name| !files::is_below(name) || name.is_empty());
        if let Some(name) = outside.next().filter(|_| self.setup.files.is_private()) {
            let outcome = given(format!(
                "{:?} is absolute or not below the working directory, so it cannot travel; give a relative path, or for a file to send, mark with /./ where its name begins",
                one_line(name)
            ));
            output.ended(&outcome);
            return drop(done.send(Ok(FinishedCommand::without_a_run(output, outcome))));
        }
        let clashes = |own: &&PathBuf| {
            self.common_files.iter().any(|it| files::hides(own, it) || files::hides(it, own))
        };
        if let Some(own) = files.iter().find(clashes) {
            let outcome = given(format!(
                "cannot send {}: a file for all commands has that name",
                one_line(own)
            ));
            output.ended(&outcome);
            return drop(done.send(Ok(FinishedCommand::without_a_run(output, outcome))));
        }
        let attempt = RemoteAttempt {
            label,
            expected: need.expected,
            command: Arc::new(command),
            files,
            input,
            finished: FinishedCommand::without_a_run(output, CommandOutcome::Killed),
            on_start: Some(on_start),
            done,
            delivery: None,
            upload: None,
            started: None,
            used_bytes: 0,
            paused_for: None,
            returned: Arrival::default(),
            failed_directory: None,
            output_error: None,
        };
        self.attempts.insert(number, Box::new(attempt));
        let bytes = need.prior.known().map(|known| known.expected_bytes);
        let is_given = matches!(need.prior, Prior::Given(_));
        self.rules.submit(
            number,
            ExpectedUse {
                bytes,
                is_given,
                duration: need.expected.map(|it| it.duration),
                may_rerun: need.may_rerun,
            },
        );
    }

    /// Sends a command, after its files and its input.
    pub(super) fn deliver(
        &mut self,
        worker: WorkerId,
        ticket: DeliveryId,
        number: u64,
        reservation_bytes: u64,
    ) {
        self.warn_of_short_lifetime(worker, number);
        let now = self.now();
        let link = &self.links[&worker];
        let (Some(attempt), Some(outbox)) = (self.attempts.get_mut(&number), link.outbox()) else {
            return;
        };
        attempt.upload.take().inspect(AbortHandle::abort);
        attempt.delivery = Some((worker, ticket));
        attempt.finished.memory_reserved_bytes = reservation_bytes;
        let name = Arc::clone(&link.name);
        let budget_bytes = link.budget_bytes;
        attempt.finished.remote = Some(Remote { name, budget_bytes });
        let run = FromClient::Run { ticket, command: Arc::clone(&attempt.command) };
        if attempt.files.is_empty() && attempt.input.is_none() {
            outbox.send(&run);
            return self.rules.delivered(now, worker, ticket);
        }
        let client = self.this.clone();
        let outbox = Arc::clone(outbox);
        let files = attempt.files.clone();
        let input = attempt.input.clone();
        let root = attempt.command.directory.clone();
        let task = tokio::task::spawn_local(async move {
            let sent = upload(&outbox, ticket, &files, root, input).await;
            let Some(client) = client.upgrade() else { return };
            let mut client = client.borrow_mut();
            let now = client.now();
            let Some(attempt) = client.attempt(worker, ticket) else { return };
            attempt.upload = None;
            if let Err(error) = sent {
                outbox.send(&FromClient::Discard { ticket });
                attempt.finished.outcome = given(format!("cannot send {error}"));
                client.rules.ended(now, worker, ticket, HealthEvidence::Neutral);
            } else {
                outbox.send(&run);
                client.rules.delivered(now, worker, ticket);
            }
            client.settle();
        });
        attempt.upload = Some(task.abort_handle());
    }

    pub(super) fn attempt(
        &mut self,
        worker: WorkerId,
        ticket: DeliveryId,
    ) -> Option<&mut RemoteAttempt<O>> {
        self.attempts.get_mut(&self.rules.number_of(worker, ticket)?).map(Box::as_mut)
    }

    /// Notes whether a command is paused, and tells the run if that has changed.
    pub(super) fn set_paused(
        &mut self,
        worker: WorkerId,
        ticket: DeliveryId,
        paused_for: Option<Bound>,
    ) {
        let Some(attempt) = self.attempt(worker, ticket) else { return };
        if std::mem::replace(&mut attempt.paused_for, paused_for) != paused_for {
            let number = attempt.command.number;
            self.add_event(FleetEvent::Pause { number, paused_for });
        }
    }

    pub(super) fn withdraw(&mut self, worker: WorkerId, ticket: DeliveryId) {
        let upload = self.attempt(worker, ticket).and_then(|attempt| attempt.upload.take());
        let Some(upload) = upload else {
            return self.send(worker, &FromClient::Withdraw { ticket });
        };
        upload.abort();
        self.send(worker, &FromClient::Discard { ticket });
        self.rules.returned(self.now(), worker, ticket);
    }

    pub(super) fn cancel_all(&self) {
        for (worker, ticket) in self.attempts.values().filter_map(|attempt| attempt.delivery) {
            self.send(worker, &FromClient::Cancel { ticket });
        }
    }

    pub(super) fn on_started(
        &mut self,
        worker: WorkerId,
        ticket: DeliveryId,
        reserved_bytes: u64,
        waited: Duration,
    ) {
        let Some(attempt) = self.attempt(worker, ticket) else { return };
        let Some((on_start, remote)) =
            attempt.on_start.take().zip(attempt.finished.remote.as_ref())
        else {
            return;
        };
        on_start(
            &remote.name,
            reserved_bytes.min(FIGURE_MAX),
            waited.min(Duration::from_micros(FIGURE_MAX)),
        );
        (attempt.started, attempt.finished.started) = (Some(Instant::now()), SystemTime::now());
        self.rules.started(self.now(), worker, ticket);
    }

    pub(super) fn on_slot(&mut self, worker: WorkerId, ticket: DeliveryId, number: u32) {
        if let Some(attempt) = self.attempt(worker, ticket) {
            attempt.finished.output.started(number);
        }
    }

    pub(super) fn on_output(
        &mut self,
        worker: WorkerId,
        ticket: DeliveryId,
        is_error: bool,
        payload: &[u8],
    ) {
        let attempt = self
            .attempt(worker, ticket)
            .filter(|it| it.started.is_some() && it.output_error.is_none());
        if let Some(attempt) = attempt {
            let stream = if is_error { Stream::Err } else { Stream::Out };
            attempt.output_error = attempt.finished.output.append(stream, payload).err();
        }
    }

    /// Stores a piece of a returned file. A file whose name the command has not asked for is an
    /// error.
    pub(super) fn on_file(
        &mut self,
        worker: WorkerId,
        ticket: DeliveryId,
        piece: &TransferPiece,
        payload: &[u8],
        is_left_over: bool,
    ) {
        let failed_root = is_left_over.then(|| self.failed_root.clone());
        let Some(attempt) = self.attempt(worker, ticket).filter(|it| it.started.is_some()) else {
            return;
        };
        if let TransferPiece::Directory { name, .. } | TransferPiece::Begin { name, .. } = piece {
            let has_name =
                |asked: &Bytes| wildcards::covers(files::name_of(asked.path()), name.path());
            if !attempt.command.returns.iter().any(has_name) {
                let error = format!("{:.200}: it was not asked for", one_line(name.path()));
                return attempt.returned.fail(io::Error::other(error));
            }
        }
        if let Some(root) = failed_root.filter(|_| attempt.failed_directory.is_none()) {
            // Empty the directory first, since it may have the files of an earlier attempt or run.
            let directory = root.join(attempt.command.number.to_string());
            let _ = std::fs::remove_dir_all(&directory);
            attempt.failed_directory = Some(directory);
            attempt.returned = Arrival::default();
        }
        match &attempt.failed_directory {
            Some(directory) => attempt.returned.take(directory, piece, payload),
            None => attempt.returned.take(Path::new("."), piece, payload),
        }
    }

    pub(super) fn on_ended(&mut self, worker: WorkerId, ended: EndedFrame) {
        let EndedFrame { ticket, end, peak_bytes, reserved_bytes, times_us, paused, heap_advice } =
            ended;
        let Some(RemoteAttempt { finished, .. }) = self.attempt(worker, ticket) else { return };
        [finished.wall_time, finished.user_time, finished.system_time] =
            times_us.map(|time| Duration::from_micros(time.min(FIGURE_MAX)));
        finished.memory_peak_bytes = peak_bytes.map(|bytes| bytes.min(FIGURE_MAX));
        finished.memory_reserved_bytes = reserved_bytes.min(FIGURE_MAX);
        finished.paused = paused.map(|it| Paused { time: it.time.min(finished.wall_time), ..it });
        finished.heap_advice = heap_advice.map(|text| in_one_line(text.lines()));
        let ending;
        (finished.outcome, ending) = match end {
            ExitFrame::Code(code @ (126 | 127)) => {
                (CommandOutcome::Exited(ExitStatus::Code(code)), HealthEvidence::NotFound)
            }
            ExitFrame::Code(code) => (
                CommandOutcome::Exited(ExitStatus::Code(code)),
                if code == 0 { HealthEvidence::Success } else { HealthEvidence::Failure },
            ),
            ExitFrame::Signal(signal) => (
                CommandOutcome::Exited(ExitStatus::Signal(signal.clamp(1, 127))),
                HealthEvidence::Failure,
            ),
            ExitFrame::TimedOut => (CommandOutcome::TimedOut, HealthEvidence::Failure),
            ExitFrame::OutOfMemory { by_system, evicted_at_bytes } => {
                finished.was_killed_by_system = by_system;
                let bound = if evicted_at_bytes.is_some() { Bound::Machine } else { Bound::Budget };
                finished.killed_for = (!by_system).then_some(bound);
                (CommandOutcome::OutOfMemory, HealthEvidence::Neutral)
            }
            ExitFrame::Killed => (CommandOutcome::Killed, HealthEvidence::Neutral),
            ExitFrame::Starved(reason) => {
                (given(in_one_line(reason.lines())), HealthEvidence::Shortage)
            }
            ExitFrame::Refused(reason) => {
                (given(in_one_line(reason.lines())), HealthEvidence::Refusal)
            }
            ExitFrame::Error(reason) => {
                (given(in_one_line(reason.lines())), HealthEvidence::Failure)
            }
        };
        let problem = (!matches!(ending, HealthEvidence::Success | HealthEvidence::Neutral))
            .then(|| finished.reason(0));
        if let Some(link) = self.links.get_mut(&worker) {
            link.done += 1;
            link.problem = problem.unwrap_or_else(|| std::mem::take(&mut link.problem));
        }
        self.rules.ended(self.now(), worker, ticket, ending);
    }

    /// Marks the largest running command of a worker as killed for memory. Call it when Slurm or
    /// Kubernetes has killed the whole worker for memory.
    pub(super) fn blame_largest(&mut self, worker: WorkerId) {
        let of_worker = |it: &&mut Box<RemoteAttempt<O>>| {
            it.started.is_some() && it.delivery.is_some_and(|(id, _)| id == worker)
        };
        if let Some(attempt) =
            self.attempts.values_mut().filter(of_worker).max_by_key(|it| it.used_bytes)
        {
            attempt.finished.outcome = CommandOutcome::OutOfMemory;
            attempt.finished.was_killed_by_system = true;
            attempt.finished.memory_peak_bytes = Some(attempt.used_bytes);
        }
    }

    pub(super) fn conclude(&mut self, number: u64, verdict: ResultVerdict) {
        let Some(attempt) = self.attempts.remove(&number) else { return };
        let RemoteAttempt {
            mut finished,
            done,
            upload,
            started,
            returned,
            failed_directory,
            output_error,
            command,
            ..
        } = *attempt;
        upload.inspect(AbortHandle::abort);
        if !matches!(verdict, ResultVerdict::Counts | ResultVerdict::Doubted) {
            finished.wall_time = started.map(|started| started.elapsed()).unwrap_or_default();
        }
        let displaced = |reason: String| CommandOutcome::Starved(CommandError::Displaced(reason));
        finished.outcome = match verdict {
            ResultVerdict::NotRun => return drop(done.send(Err(NoResult::NotRun))),
            ResultVerdict::Counts => {
                if command.attempt > 1 && failed_directory.is_none() && !command.returns.is_empty()
                {
                    // An earlier attempt may have left files.
                    let _ =
                        std::fs::remove_dir_all(self.failed_root.join(command.number.to_string()));
                    let _ = std::fs::remove_dir(&self.failed_root);
                }
                let has_files = matches!(finished.outcome, CommandOutcome::Exited(ExitStatus::Code(code))
                    if code == 0 || self.setup.files != FilePlace::Private);
                match output_error {
                    Some(error) => CommandOutcome::Error(CommandError::Output(error.to_string())),
                    None if let Some(directory) = failed_directory => {
                        self.keep_left_over_files(command.number, returned, &directory);
                        finished.outcome
                    }
                    None if has_files => match self.store_returned(command.number, returned) {
                        Ok(()) => finished.outcome,
                        Err(error) => given(format!("cannot store {error}")),
                    },
                    None => finished.outcome,
                }
            }
            ResultVerdict::Doubted => {
                displaced(format!("{}, which may be the fault of the machine", finished.reason(0)))
            }
            ResultVerdict::Displaced | ResultVerdict::MayHaveRun
                if finished.outcome == CommandOutcome::OutOfMemory =>
            {
                CommandOutcome::OutOfMemory
            }
            ResultVerdict::Displaced => displaced("its worker went away".to_owned()),
            ResultVerdict::LostWorkers(count) => {
                given(format!("{count} workers went away while it ran"))
            }
            ResultVerdict::MayHaveRun => given(format!(
                "its worker went away {}; run it again with --resume-failed, or pass --rerun if it is safe to repeat",
                if started.is_some() { "while it ran" } else { "as it started" }
            )),
            ResultVerdict::TooLong => {
                given("it takes longer than a worker lasts; raise --worker-time".to_owned())
            }
            ResultVerdict::TooLarge { budget_bytes } => given(format!(
                "--task-mem is more than the largest budget of a worker, {}",
                Size(budget_bytes)
            )),
        };
        finished.output.ended(&finished.outcome);
        let _ = done.send(Ok(finished));
    }

    /// Stores the files of a failed command in `directory`. They may be incomplete, so they must
    /// not appear where results are expected.
    fn keep_left_over_files(&mut self, number: u64, files: Arrival, directory: &Path) {
        match files.commit() {
            Ok(paths) if paths.is_empty() => {}
            Ok(paths) => self.say(format!(
                "#{number} has left {}, now in {}",
                plural(paths.len(), "file"),
                one_line(directory)
            )),
            Err(error) => {
                self.say(format!("cannot keep the files that #{number} has left: {error}"))
            }
        }
    }

    /// Warns once that a command will probably take longer than its worker lives. The estimate may
    /// be wrong, so the command is still run.
    fn warn_of_short_lifetime(&mut self, worker: WorkerId, number: u64) {
        let expected =
            self.attempts.get(&number).and_then(|attempt| Some(attempt.expected?.duration));
        if let Some((expected, lifetime)) = expected.zip(self.links[&worker].grant.lifetime)
            && expected > lifetime
            && !std::mem::replace(&mut self.is_short_lifetime_told, true)
        {
            self.say(format!(
                "commands are expected to take {}, but a worker lasts only {}; raise --worker-time",
                Elapsed(expected),
                Elapsed(lifetime)
            ));
        }
    }

    /// Gives the files of command `number` their names, unless another command has returned a file
    /// with one of them. `tripod parallel` replaces such a file, as the original does.
    fn store_returned(&mut self, number: u64, files: Arrival) -> io::Result<()> {
        if self.setup.files != FilePlace::Private {
            return files.commit().map(drop);
        }
        let hasher = self.returned.hasher().clone();
        for path in files.paths() {
            if let Some(other) = self.returned.get(&hasher.hash_one(path)) {
                return Err(io::Error::other(format!(
                    "{}: #{other} has returned a file with that name; give each command its own, as with {{#}}",
                    one_line(path)
                )));
            }
        }
        self.returned.extend(files.commit()?.iter().map(|path| (hasher.hash_one(path), number)));
        Ok(())
    }
}

fn given(reason: String) -> CommandOutcome {
    CommandOutcome::Error(CommandError::Given(reason))
}

/// Sends files for the command with this `ticket`, or for all commands if it is `None`. On the
/// worker they belong below `root`.
pub(super) async fn send_files(
    outbox: &Outbox,
    ticket: Option<DeliveryId>,
    paths: &[PathBuf],
    root: Option<Bytes>,
) -> io::Result<()> {
    let mut entries = Vec::new();
    paths.iter().try_for_each(|path| files::list(Path::new(""), path, &mut entries))?;
    files::check_names(&entries)?;
    files::send(outbox, &entries, |piece| FromClient::File { ticket, root: root.clone(), piece })
        .await
}

async fn upload(
    outbox: &Outbox,
    ticket: DeliveryId,
    paths: &[PathBuf],
    root: Option<Bytes>,
    input: Option<OpenInput>,
) -> io::Result<()> {
    send_files(outbox, Some(ticket), paths, root).await?;
    let Some(open) = input else { return Ok(()) };
    let sent = async {
        let file =
            tokio::task::spawn_blocking(move || open()).await.map_err(io::Error::other)??;
        files::stream(outbox, file, &FromClient::Input { ticket }).await
    };
    sent.await.map(drop).map_err(|error| io::Error::other(format!("its standard input: {error}")))
}
