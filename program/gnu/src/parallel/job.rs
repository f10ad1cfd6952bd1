//! A command of `tripod parallel`: its input, variables and files, and how its result is printed.
//!
//! As under GNU parallel, a local command by default writes to files and not to pipes, so processes
//! that it leaves behind can continue to write.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tempfile::{TempDir, TempPath};
use tripod_os::process::reaper::ExitStatus;
use tripod_os::signal::{SIGKILL, SIGTERM, Signal};
use tripod_os::{fifo, files};
use tripod_runner::command::{CommandOutcome, Program, Starter, Stream};
use tripod_runner::slots::Slot;
use tripod_text::printable::{label, one_line};
use tripod_text::units::unix_ms;

use super::counter::JobStatus;
use super::error::JobError;
use super::result_tables::JoblogRow;
use super::run_setup::{Delivery, Printing, RunSetup};
use super::stdin_data::StdinData;
use super::tail::TailState;
use crate::terminal::{StdoutMark, open_terminal};
use tripod_batch::Stop;
use tripod_batch::output::report::reason_with_hint;
use tripod_batch::output::results_dir::{self, ResultFiles};
use tripod_batch::output::{ComposedCommand, ConsoleWriter, FinishedJob, RemoteSetup, Tag};

#[derive(Debug)]
pub(super) struct ParallelJob {
    pub(super) setup: Arc<RunSetup>,
    pub(super) number: u64,
    pub(super) text: OsString,
    /// The script to run instead of `text`, for a skipped job and for `--shell-quote`.
    pub(super) script: Option<Vec<u8>>,
    pub(super) values: Vec<Vec<u8>>,
    pub(super) is_skipped: bool,
    /// The job slot; `None` if jobs are composed in advance, so that their slots are not known yet.
    pub(super) slot: Option<u32>,
    pub(super) retries: u32,
    pub(super) tag: Option<Tag>,
    pub(super) directory: Option<PathBuf>,
    pub(super) results: Option<ResultFiles>,
    /// Files of `--template`, and their contents.
    pub(super) copies: Vec<(PathBuf, Vec<u8>)>,
    /// The files that are sent to another machine, and the files that come back.
    pub(super) travelling: [Vec<PathBuf>; 2],
    /// The length of the job's data. The job log counts only `sent_bytes`, which is 0 for
    /// `--pipe-part` and `--tee`.
    pub(super) data_bytes: u64,
    pub(super) sent_bytes: u64,
    pub(super) resources: Mutex<JobResources>,
    /// How much of each stream was printed while the job ran. Lock this before `resources`.
    pub(super) tails: Mutex<[TailState; 2]>,
    pub(super) problem: Arc<OnceLock<JobError>>,
}

/// The slot, data and files that a job holds until it ends.
#[derive(Debug, Default)]
pub(super) struct JobResources {
    pub(super) permit: Option<Slot>,
    pub(super) data: Option<StdinData>,
    block_file: Option<BlockFile>,
    streams: Option<[Arc<File>; 2]>,
    /// The state of standard output at the start of the job. It is set only for a job that prints
    /// directly.
    stdout_mark: Option<StdoutMark>,
    /// The file of `--files`, which is removed unless its name is printed.
    saved: Option<TempPath>,
    saved_bytes: u64,
    /// Whether the job has ended after `--halt now`, so that its result is dropped.
    is_late: bool,
}

/// The file of `--cat` or `--fifo`, in a directory of its own.
#[derive(Debug)]
struct BlockFile(TempDir);

impl BlockFile {
    fn path(&self) -> PathBuf {
        self.0.path().join("block")
    }
}

impl Drop for BlockFile {
    /// Opens the named pipe, to unblock a writer that still waits for a reader.
    fn drop(&mut self) {
        let _ = fifo::open_no_link(&self.path(), true);
    }
}

impl JobResources {
    pub(super) fn new(permit: Slot, data: Option<StdinData>) -> Mutex<Self> {
        Mutex::new(Self { permit: Some(permit), data, ..Self::default() })
    }
}

impl ParallelJob {
    fn resources(&self) -> MutexGuard<'_, JobResources> {
        self.resources.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tails(&self) -> MutexGuard<'_, [TailState; 2]> {
        self.tails.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints new lines of the running command, and returns whether there were any.
    pub(super) fn follow(&self) -> io::Result<bool> {
        let [followed_out, followed_err] = &mut *self.tails();
        let Some([out, err]) = self.resources().streams.clone() else { return Ok(false) };
        Ok(followed_out.advance(&out, files::BlockingWriter(io::stdout()))?
            | followed_err.advance(&err, files::BlockingWriter(io::stderr()))?)
    }

    fn variables(&self) -> Vec<(OsString, OsString)> {
        let mut variables = vec![("PARALLEL_SEQ".into(), self.number.to_string().into())];
        if let Some(slot) = self.slot {
            variables.push(("PARALLEL_JOBSLOT".into(), slot.to_string().into()));
            variables.extend(
                self.setup.slot_variable.clone().map(|name| (name, (slot - 1).to_string().into())),
            );
        }
        variables
    }

    fn write_copies(&self) -> io::Result<()> {
        self.copies.iter().try_for_each(|(path, contents)| {
            fs::write(path, contents).map_err(|error| with_path(path, error))
        })
    }

    fn announce(&self) {
        if self.setup.announces {
            // Ignore errors: the command should run even if standard error has no reader.
            let _ = io::stderr().write_all(&[self.text.as_bytes(), b"\n"].concat());
        }
    }

    fn prepare(&self, command: &mut Command) -> io::Result<()> {
        *self.tails() = [(); 2].map(|()| TailState::new(self.tag.clone()));
        let setup = &self.setup;
        let resources = &mut *self.resources();
        command
            .envs(setup.variables.iter().cloned().chain(self.variables()))
            .env_remove("PARALLEL_ENV");
        if let Some(directory) = &self.directory {
            fs::create_dir_all(directory).map_err(|error| with_path(directory, error))?;
        }
        self.write_copies()?;
        self.connect_input(command, resources)?;
        self.connect_output(command, resources)
    }

    fn connect_input(&self, command: &mut Command, resources: &mut JobResources) -> io::Result<()> {
        let (reader, writer) = io::pipe()?;
        let terminal = self.setup.has_terminal.then(open_terminal).and_then(Result::ok);
        command.stdin(
            terminal.filter(|_| resources.data.is_none()).map_or(reader.into(), Stdio::from),
        );
        let Some(data) = resources.data.clone() else { return Ok(()) };
        if self.setup.delivery == Delivery::Stdin {
            return self.send(data, move || Ok(writer));
        }
        let folder = TempDir::with_prefix_in("par", &self.setup.temporary)?;
        let path = resources.block_file.insert(BlockFile(folder)).path();
        command.env("PARALLEL_TMP", &path);
        if self.setup.delivery == Delivery::File {
            return data.write_to(&mut File::create(&path)?);
        }
        fifo::create(&path)?;
        self.send(data, move || File::options().write(true).open(path))
    }

    /// Writes `data` on a thread of its own, since the command may never read it.
    fn send<W: Write>(
        &self,
        data: StdinData,
        open: impl FnOnce() -> io::Result<W> + Send + 'static,
    ) -> io::Result<()> {
        let problem = Arc::clone(&self.problem);
        let write = move || {
            let Ok(mut out) = open() else { return };
            if let Err(error) = data.write_to(&mut out)
                && error.kind() != io::ErrorKind::BrokenPipe
            {
                problem.get_or_init(|| JobError::Input(error));
            }
        };
        std::thread::Builder::new().name("feed".to_owned()).spawn(write).map(drop)
    }

    fn connect_output(
        &self,
        command: &mut Command,
        resources: &mut JobResources,
    ) -> io::Result<()> {
        match self.setup.printing {
            Printing::ByLine => Ok(()),
            Printing::Direct => {
                command.stdout(Stdio::inherit()).stderr(Stdio::inherit());
                let mut stdout = io::stdout().lock();
                stdout.write_all(&self.first_line()).and_then(|()| stdout.flush())
            }
            _ => {
                let [out, err] = self.open_streams(resources)?;
                command.stdout(out.try_clone()?).stderr(err.try_clone()?);
                Ok(())
            }
        }
    }

    /// Creates the files for the output.
    fn open_streams<'r>(&self, resources: &'r mut JobResources) -> io::Result<&'r [Arc<File>; 2]> {
        let setup = &self.setup;
        let unnamed =
            || tempfile::tempfile_in(&setup.temporary).map_err(|e| with_path(&setup.temporary, e));
        let [mut out, err] = match (setup.printing, &self.results) {
            (_, Some([out, err, number])) => {
                let create =
                    |path| results_dir::create_file(path).map_err(|error| with_path(path, error));
                create(number)?.write_all(self.number.to_string().as_bytes())?;
                [create(out)?, create(err)?]
            }
            (Printing::Saved { .. }, None) => {
                let mut named = tempfile::Builder::new();
                let named = named
                    .prefix("par")
                    .suffix(".par")
                    .rand_bytes(5)
                    .tempfile_in(&setup.temporary)?;
                let (file, path) = named.into_parts();
                resources.saved = Some(path);
                [file, unnamed()?]
            }
            (_, None) => [unnamed()?, unnamed()?],
        };
        out.write_all(&self.first_line())?;
        Ok(resources.streams.insert([out, err].map(Arc::new)))
    }

    /// Copies the output of a command that ran on a worker into the files that a local command
    /// would have written.
    fn store(&self, finished: &FinishedJob, resources: &mut JobResources) -> io::Result<()> {
        let copy = |(file, stream): (&Arc<File>, Stream)| {
            finished.output.stream(stream).copy_to(file.try_clone()?)
        };
        self.open_streams(resources)?.iter().zip([Stream::Out, Stream::Err]).try_for_each(copy)
    }

    /// The status of the command as the job log shows it; `None` if the command was killed because
    /// the run ends.
    fn end(&self, outcome: &CommandOutcome) -> Option<JobStatus> {
        let (code, signal) = match *outcome {
            CommandOutcome::Killed => return None,
            _ if self.problem.get().is_some() => (-1, 0),
            _ if self.is_skipped => return Some(JobStatus::SKIPPED),
            CommandOutcome::Exited(ExitStatus::Code(code)) => (code.into(), 0),
            // GNU parallel has a shell around a command that reads blocks, and that shell turns the
            // signal into an exit code.
            CommandOutcome::Exited(ExitStatus::Signal(signal)) if self.data_bytes > 0 => {
                (128 + signal, 0)
            }
            CommandOutcome::Exited(ExitStatus::Signal(signal)) => (0, signal),
            CommandOutcome::TimedOut => (-1, SIGTERM),
            CommandOutcome::OutOfMemory => (-1, SIGKILL),
            CommandOutcome::Starved(_) | CommandOutcome::Error(_) => (-1, 0),
        };
        Some(JobStatus { code, signal })
    }

    /// Writes one stream of the output, with the tag before each line.
    fn copy(&self, finished: &FinishedJob, stream: Stream, to: &mut impl Write) -> io::Result<()> {
        finished.output.stream(stream).write_to(self.tag.clone(), to)
    }

    fn print_output(
        &self,
        finished: &FinishedJob,
        entry: &JoblogRow<'_>,
        console: &ConsoleWriter,
    ) -> io::Result<()> {
        let setup = &self.setup;
        if let Some(table) = &setup.table {
            let mut streams = [Vec::new(), Vec::new()];
            self.copy(finished, Stream::Out, &mut streams[0])?;
            self.copy(finished, Stream::Err, &mut streams[1])?;
            let name =
                |at| setup.name_of(at).map_or_else(|| format!("V{at}").into(), <[u8]>::to_vec);
            let names = (1..=self.values.len()).map(name).collect();
            return table.lock().unwrap_or_else(PoisonError::into_inner).add(
                entry,
                names,
                &self.values,
                streams,
            );
        }
        match setup.printing {
            Printing::AtTheEnd => {
                let [out, err] = &*self.tails();
                console
                    .write(Stream::Out, |to| self.copy(finished, Stream::Out, &mut out.rest(to)))?;
                console.write(Stream::Err, |to| self.copy(finished, Stream::Err, &mut err.rest(to)))
            }
            Printing::Saved { names_files: true } => {
                let saved = self.resources().saved.take().map(TempPath::keep).transpose()?;
                let Some(path) = saved.as_ref().or(self.results.as_ref().map(|[out, ..]| out))
                else {
                    return Ok(());
                };
                console.write(Stream::Out, |to| self.write_line(path.as_os_str(), to))
            }
            _ => Ok(()),
        }
    }

    /// Writes `text` and a line end, with the tag.
    pub(super) fn write_line(&self, text: &OsStr, to: &mut impl Write) -> io::Result<()> {
        let line = [text.as_bytes(), b"\n"].concat();
        match self.tag.clone() {
            Some(mut tag) => tag.write(&line, to),
            None => to.write_all(&line),
        }
    }

    fn first_line(&self) -> Vec<u8> {
        if self.setup.prints_commands { [self.text.as_bytes(), b"\n"].concat() } else { Vec::new() }
    }
}

impl Starter for ParallelJob {
    fn shares_process_group(&self) -> bool {
        self.setup.has_terminal
    }

    fn stop_signals(&self) -> &[(Signal, Duration)] {
        &self.setup.stop_signals
    }

    fn spawn(&self, mut command: Command) -> io::Result<Child> {
        if let Err(error) = self.prepare(&mut command) {
            if !tripod_os::process::is_shortage(&error) {
                self.problem.get_or_init(|| JobError::Start(error.to_string()));
            }
            return Err(error);
        }
        self.announce();
        self.resources().stdout_mark =
            (self.setup.printing == Printing::Direct).then(StdoutMark::now);
        command.spawn()
    }
}

impl ComposedCommand for ParallelJob {
    fn text(&self) -> &OsStr {
        &self.text
    }

    fn program(&self) -> Program {
        let RunSetup { shell, prelude, niceness, .. } = &*self.setup;
        let change =
            self.directory.iter().filter(|_| !self.setup.is_remote).flat_map(|directory| {
                let name =
                    shell.quoting.quote(Path::new(".").join(directory).as_os_str().as_bytes());
                [b"cd ", &name[..], b" || exit 255; "].concat()
            });
        let script = self.script.as_deref().unwrap_or(self.text.as_bytes());
        let script = change.chain(prelude.iter().chain(script).copied()).collect();
        let arguments = vec!["-c".into(), OsString::from_vec(script)];
        let name = shell
            .program
            .file_name()
            .filter(|_| self.setup.is_remote)
            .unwrap_or(shell.program.as_ref());
        let program = Program::Words { name: name.into(), found: None, arguments };
        if *niceness > 0 { program.with_niceness(*niceness) } else { program }
    }

    fn retries(&self) -> u32 {
        self.retries
    }

    fn remote_setup(&self) -> io::Result<RemoteSetup> {
        self.write_copies()?;
        self.announce();
        let ([mut sent, returned], temporary) =
            (self.travelling.clone(), self.setup.temporary.clone());
        sent.extend(self.copies.iter().map(|(path, _)| path.clone()));
        let open = move |data: &StdinData| {
            let mut file = tempfile::tempfile_in(&temporary)?;
            data.write_to(&mut file).and_then(|()| file.rewind()).map(|()| file)
        };
        let input = self.resources().data.clone().map(|data| Arc::new(move || open(&data)) as _);
        let mut variables = self.variables();
        variables.push(("PARALLEL_PID".into(), std::process::id().to_string().into()));
        Ok(RemoteSetup { variables, directory: self.directory.clone(), sent, returned, input })
    }

    fn live_texts(&self) -> (Option<Tag>, Vec<u8>) {
        (self.tag.clone(), self.first_line())
    }

    fn may_have_printed(&self) -> bool {
        self.resources().stdout_mark.is_some_and(StdoutMark::may_have_changed)
    }

    fn collect(&self, finished: &mut FinishedJob) {
        let mut resources = self.resources();
        resources.block_file = None;
        let needs_files = match self.setup.printing {
            Printing::Saved { .. } => true,
            printing => printing == Printing::AtTheEnd && self.setup.prints_commands,
        };
        if self.setup.is_remote && needs_files {
            if let Err(error) = self.store(finished, &mut resources) {
                self.problem.get_or_init(|| JobError::Output(error));
            }
            finished.output.clear();
        }
        let Some([out, err]) = resources.streams.take() else { return };
        // Check for a full disk, because a command may not notice that its output was lost.
        if files::is_disk_full(&out)
            && tempfile::tempfile_in(&self.setup.temporary)
                .and_then(|mut probe| probe.write_all(&[0; 8192]))
                .is_err()
        {
            self.problem.get_or_init(|| JobError::DiskFull);
        }
        if self.setup.printing != Printing::AtTheEnd {
            resources.saved_bytes = out.metadata().map_or(0, |file| file.len());
        } else if let Err(error) = finished.output.adopt([&out, &err]) {
            self.problem.get_or_init(|| JobError::Output(error));
        }
    }

    fn concluded(&self, outcome: &CommandOutcome) -> Option<Stop> {
        let mut resources = self.resources();
        resources.data = None;
        if self.setup.keeps_order {
            // Free the permit now, so that the next command need not wait until this output is
            // printed.
            resources.permit = None;
        }
        for (path, _) in self.copies.iter().filter(|_| self.setup.removes_copies) {
            // The command may have removed the file already.
            let _ = fs::remove_file(path);
        }
        resources.is_late = self.setup.counter.has_halted_now();
        let stop = self.setup.counter.count(self.end(outcome).filter(|_| !resources.is_late)?);
        if self.problem.get().is_some() { Some(self.setup.counter.abort()) } else { stop }
    }

    fn print(
        &self,
        finished: &FinishedJob,
        budget_bytes: u64,
        console: &ConsoleWriter,
    ) -> io::Result<()> {
        let RunSetup { counter, keeps_order, joblog, received, .. } = &*self.setup;
        let end = self.end(&finished.outcome).filter(|_| !self.resources().is_late);
        let is_behind_gap = *keeps_order && counter.has_gap(end.is_none());
        let Some(end) = end else { return Ok(()) };
        let entry = JoblogRow {
            number: self.number,
            host: finished.remote.as_ref().map_or(":", |remote| &remote.name),
            started_ms: unix_ms(finished.started),
            seconds: finished.wall_time.as_secs_f64(),
            sent_bytes: self.sent_bytes,
            received_bytes: self.resources().saved_bytes
                + received.iter().map(|stream| finished.output.written_bytes(*stream)).sum::<u64>(),
            end,
            command: self.text.as_bytes(),
        };
        if !is_behind_gap {
            self.print_output(finished, &entry, console)?;
            // Log the job only after its output is printed, because `--resume` does not print it
            // again.
            joblog.as_ref().map_or(Ok(()), |mut log| log.write_all(&entry.line()))?;
        }
        if end.code == -1
            || finished.outcome == CommandOutcome::OutOfMemory
            || counter.halts_at(end)
        {
            let error = self.problem.get().map(JobError::to_string);
            let reason = error.unwrap_or_else(|| reason_with_hint(finished, budget_bytes));
            let number = self.number;
            let command = label(&self.text, 400);
            console.write_printable(&format!(
                "tripod: #{number} failed ({}): {command}",
                one_line(reason)
            ));
        }
        Ok(())
    }
}

/// Adds the name of a file to an error. An error that means a shortage of resources stays
/// unchanged, so that the runner recognises it and waits.
fn with_path(path: &Path, error: io::Error) -> io::Error {
    if tripod_os::process::is_shortage(&error) {
        error
    } else {
        io::Error::other(format!("cannot write {}: {error}", path.display()))
    }
}
