//! A process of the user's program, and the socket that is its standard input.
//!
//! Unlike an additional descriptor, standard input passes through `npm`, `uv` and shell scripts.
//! Standard output stays free for whatever the program prints.

use std::fs::File;
use std::io::{self, PipeWriter};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::mpsc::{self, UnboundedSender};
use tripod::Priority;
use tripod_machine::resources::Uses;
use tripod_os::process::launch::Redirected;
use tripod_os::process::template::Template;
use tripod_os::signal::Signal;
use tripod_runner::command::{FinishedCommand, Output, Program, Spec, Starter, Stream};
use tripod_runner::{CommandNeed, NoResult, Runner};

use crate::WorkOptions;
use crate::protocol::{
    self, FORK_VARIABLE, LINE_BYTES_MAX, ProcessMessage, TaskFailure, VARIABLES,
};
use crate::streams::{OwnOutput, Pipe};

/// The time between SIGTERM and SIGKILL.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(3);
/// How long to wait for the last lines of an ended process, if a daemon still has its socket. Later
/// lines are not read.
const LAST_LINES_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum ProcessEvent {
    Line(Result<ProcessMessage, TaskFailure>),
    /// Bytes of standard output or standard error. They come before any line that the process has
    /// written after them.
    Printed(Vec<u8>),
    /// A line of plain text that the process has written while it crashed, such as a part of a
    /// stack trace.
    LastWords(String),
    /// The process has ended. This event comes after all its lines.
    Ended {
        result: Box<Result<FinishedCommand<NoOutput>, NoResult>>,
        has_read_all: bool,
    },
}

#[derive(Debug)]
pub(crate) struct Channel {
    socket: UnixStream,
    lines: UnboundedSender<String>,
    unwritten: Arc<AtomicUsize>,
    /// The inodes of the pipes for standard output and standard error.
    pipes: [u64; 2],
}

/// How a process comes into being.
#[derive(Debug)]
pub(crate) enum ProcessOrigin {
    Program,
    /// The program is started, and asked to be the template.
    ProgramAsTemplate,
    ForkOf(Arc<Template>),
}

#[derive(Debug)]
struct ProcessStarter {
    origin: ProcessOrigin,
    streams: [PipeWriter; 2],
}

/// The runner gets no output, since the worker has to empty the pipes at the end of each task.
#[derive(Debug)]
pub(crate) struct NoOutput;

impl Output for NoOutput {
    fn append(&mut self, _: Stream, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

impl Starter for ProcessStarter {
    fn redirect(&self, child: &mut Redirected) -> io::Result<()> {
        (child.stdout, child.stderr) = (self.streams[0].try_clone()?, self.streams[1].try_clone()?);
        Ok(())
    }

    fn spawn(&self, mut command: Command) -> io::Result<Child> {
        command.spawn()
    }

    fn shares_process_group(&self) -> bool {
        false
    }

    fn template(&self) -> Option<&Template> {
        if let ProcessOrigin::ForkOf(template) = &self.origin { Some(template) } else { None }
    }

    fn stop_signals(&self) -> &[(Signal, Duration)] {
        &[(Signal::TERM, STOP_GRACE)]
    }
}

impl Channel {
    /// Starts a process of the user's program with a reservation of `bytes`. Its lines and its end
    /// are sent to `events`, with its `number`.
    pub(crate) fn open(
        runner: &mut Runner,
        options: &WorkOptions,
        own_output: &OwnOutput,
        number: u64,
        origin: ProcessOrigin,
        (bytes, priority): (u64, Priority),
        events: UnboundedSender<(u64, ProcessEvent)>,
    ) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let (reader, mut writer) =
            tokio::net::UnixStream::from_std(socket.try_clone()?)?.into_split();
        let mut need = CommandNeed::of_warm_start(bytes);
        // A template is never paused, is killed last, and does not count as a job.
        need.is_service = matches!(origin, ProcessOrigin::ProgramAsTemplate);
        let (pipes, streams) = own_output.pipes()?;
        let inodes = [inode(&streams[0])?, inode(&streams[1])?];
        let ended = runner.submit(
            spec(options, number, ProcessStarter { origin, streams }, priority, theirs.into()),
            &need,
            NoOutput,
            |_| {},
        );
        let (lines, mut unsent) = mpsc::unbounded_channel::<String>();
        let unwritten = Arc::new(AtomicUsize::new(0));
        let left = Arc::clone(&unwritten);
        tokio::spawn(async move {
            while let Some(line) = unsent.recv().await
                && writer.write_all(line.as_bytes()).await.is_ok()
            {
                left.fetch_sub(1, Ordering::Relaxed);
            }
        });
        let tell = move |event| drop(events.send((number, event)));
        for pipe in &pipes {
            let (pipe, tell) = (Arc::clone(pipe), tell.clone());
            tokio::spawn(
                async move { pipe.follow(|bytes| tell(ProcessEvent::Printed(bytes))).await },
            );
        }
        tokio::spawn(async move {
            let mut ended = pin!(ended);
            let mut read = pin!(read_lines(reader, &pipes, &tell));
            let (result, read) = tokio::select! {
                read = &mut read => (ended.await, Ok(read)),
                result = &mut ended => (result, tokio::time::timeout(LAST_LINES_WITHIN, read).await),
            };
            // A read error means that the process has not read all its input: Linux resets a socket
            // that is closed with unread data.
            let has_read_all = !matches!(read, Ok(Err(_)));
            drain(&pipes, &tell);
            tell(ProcessEvent::Ended { result: Box::new(result), has_read_all });
        });
        Ok(Self { socket, lines, unwritten, pipes: inodes })
    }

    pub(crate) fn send(&self, message: &impl serde::Serialize) {
        self.unwritten.fetch_add(1, Ordering::Relaxed);
        let _ = self.lines.send(protocol::line(message));
    }

    pub(crate) fn as_template(&self) -> io::Result<Template> {
        Ok(Template::new(self.socket.try_clone()?, self.pipes))
    }

    /// Whether all lines have been written to the socket. False if the process had gone before a
    /// line could reach it.
    pub(crate) fn has_written_all(&self) -> bool {
        self.unwritten.load(Ordering::Relaxed) == 0
    }

    /// Closes the input of the process, so that it reads end-of-file. The process can still write.
    pub(crate) fn close(&self) {
        let _ = self.socket.shutdown(Shutdown::Write);
    }
}

fn inode(pipe: &PipeWriter) -> io::Result<u64> {
    Ok(File::from(OwnedFd::from(pipe.try_clone()?)).metadata()?.ino())
}

fn drain(pipes: &[Arc<Pipe>], tell: impl Fn(ProcessEvent)) {
    for pipe in pipes {
        pipe.drain(|bytes| tell(ProcessEvent::Printed(bytes)));
    }
}

async fn read_lines(
    reader: OwnedReadHalf,
    pipes: &[Arc<Pipe>],
    tell: impl Fn(ProcessEvent),
) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    let mut has_last_words = false;
    loop {
        let mut line = Vec::new();
        (&mut reader).take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line).await?;
        drain(pipes, &tell);
        let is_whole = line.ends_with(b"\n") || line.len() > LINE_BYTES_MAX;
        if has_last_words && is_whole && !line.starts_with(b"{") {
            tell(ProcessEvent::LastWords(String::from_utf8_lossy(&line).into_owned()));
            continue;
        }
        let read = protocol::parse(&line).transpose();
        has_last_words |=
            matches!(&read, Some(Ok(ProcessMessage::Ready(ready))) if ready.last_words);
        let is_last = !is_whole || matches!(read, Some(Err(_)));
        // A process can be killed in the middle of a line.
        if let Some(read) = read.filter(|read| is_whole || read.is_ok()) {
            tell(ProcessEvent::Line(read));
        }
        if is_last {
            return Ok(());
        }
    }
}

fn spec(
    options: &WorkOptions,
    number: u64,
    starter: ProcessStarter,
    priority: Priority,
    input: OwnedFd,
) -> Spec {
    let name = options.words[0].clone();
    let arguments = options.words[1..].to_vec();
    let fork = matches!(starter.origin, ProcessOrigin::ProgramAsTemplate).then_some(FORK_VARIABLE);
    let own = VARIABLES.into_iter().chain(fork).map(|(name, value)| (name.into(), value.into()));
    Spec {
        number,
        shown_number: None,
        attempt: 1,
        label: name.to_string_lossy().into_owned(),
        program: Program::Words { name, found: None, arguments },
        stdin: Some(Arc::new(input.into())),
        terminal: None,
        directory: None,
        variables: options.variables.iter().cloned().chain(own).collect(),
        withheld: &[],
        joins_streams: false,
        priority,
        uses: Uses::default(),
        timeout: None,
        cancel_grace: Some(STOP_GRACE),
        ends_whole: true,
        preparation: None,
        starter: Some(Arc::new(starter)),
    }
}
