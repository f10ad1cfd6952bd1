//! Runs the programs of engines.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use tokio::sync::Semaphore;
use tripod_os::process::launch::id_of;
use tripod_os::process::reaper::{ExitStatus, Leftovers, Reaper};
use tripod_os::{files, signal};
use tripod_runner::child::Child;
use tripod_text::printable;

use super::PlanError;

const TIMEOUT: Duration = Duration::from_secs(60);
const MESSAGE_WIDTH_MAX: usize = 600;
/// The answer of some clusters to the option `--cpu-bind=none`, which Tripod always passes.
const HARMLESS: &str = "lacks support for cpu binding";

/// A command in a process group of its own, out of reach of Ctrl-C.
pub(crate) fn command(words: impl IntoIterator<Item = OsString>) -> Command {
    let mut words = words.into_iter();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).process_group(0);
    command
}

/// Joins the lines of a program's message into one printable line.
pub(crate) fn in_one_line<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let lines = Vec::from_iter(
        lines.map(str::trim).filter(|line| !line.is_empty() && !line.ends_with(HARMLESS)),
    );
    printable::label(lines.join("; "), MESSAGE_WIDTH_MAX)
}

/// The standard output and standard error of a command, in memory.
#[derive(Debug)]
struct Streams([File; 2]);

impl Streams {
    fn of(command: &mut Command, input: &[u8]) -> io::Result<Self> {
        let [stdin, out, err] = [(); 3].map(|()| files::nameless());
        let mut stdin = stdin?;
        let out = out?;
        let err = err?;
        stdin.write_all(input).and_then(|()| stdin.rewind())?;
        command.stdin(stdin).stdout(out.try_clone()?).stderr(err.try_clone()?);
        Ok(Self([out, err]))
    }

    /// The standard output if the command has succeeded, and otherwise its standard error as one
    /// line.
    fn result(self, has_succeeded: bool) -> Result<String, String> {
        let [out, err] = self.0.map(|mut file| {
            let mut bytes = Vec::new();
            let _ = file.rewind().and_then(|()| file.read_to_end(&mut bytes));
            String::from_utf8_lossy_owned(bytes)
        });
        if has_succeeded { Ok(out) } else { Err(in_one_line(err.lines())) }
    }
}

/// Runs the command line `words` before the run begins, and returns its output. `program` is its
/// name for errors. The program may ask the user to log in.
pub(super) fn ask(
    program: &'static str,
    words: impl IntoIterator<Item = OsString>,
    input: &[u8],
) -> Result<String, PlanError> {
    let mut words = words.into_iter();
    let failed = |error| PlanError::Start { program, error };
    let mut command = Command::new(words.next().unwrap_or_default());
    let streams = Streams::of(command.args(words), input).map_err(failed)?;
    streams
        .result(command.status().map_err(failed)?.success())
        .map_err(|words| PlanError::Refused { program, words })
}

pub(crate) async fn start(reaper: &Reaper, mut command: Command) -> Result<Child, String> {
    /// Limits how many programs start at once. Each start occupies a thread, and a thousand
    /// carriers at once would leave hundreds of threads, each with a heap of its own.
    static STARTS: Semaphore = Semaphore::const_new(4);
    let _turn = STARTS.acquire().await;
    tripod_os::process::leaks::prevent(&mut command);
    let program = command.get_program().to_owned();
    let started =
        Child::start(reaper, move || id_of(command.spawn()), Leftovers::Spared, drop, async {})
            .await;
    started.map_err(|error| format!("cannot start {}: {error}", program.display()))
}

/// Runs a program during the run. Returns its output, or else its message.
pub(crate) async fn run(
    reaper: &Reaper,
    words: Vec<OsString>,
    input: &[u8],
) -> Result<String, String> {
    let mut command = command(words);
    let streams = Streams::of(&mut command, input).map_err(|error| error.to_string())?;
    finish(start(reaper, command).await?, streams).await
}

async fn finish(child: Child, streams: Streams) -> Result<String, String> {
    let Ok(exit) = tokio::time::timeout(TIMEOUT, child.exit).await else {
        signal::send(-child.pid, signal::SIGKILL);
        return Err("the engine has not answered for a minute".to_owned());
    };
    streams.result(exit.is_ok_and(|exit| exit.status == ExitStatus::Code(0)))
}

/// Runs a command when this process ends, even by `kill -9`.
#[derive(Debug)]
pub(crate) struct ExitCleanup {
    pub(crate) words: Vec<OsString>,
    trigger: PipeWriter,
    child: Child,
    streams: Streams,
}

impl ExitCleanup {
    pub(crate) async fn start(reaper: &Reaper, words: Vec<OsString>) -> Result<Self, String> {
        let script = ["sh", "-c", "trap '' HUP INT TERM; read -r line; exec \"$@\"", "sh"];
        let mut command = command(script.map(OsString::from).into_iter().chain(words.clone()));
        let pipes = Streams::of(&mut command, &[]).and_then(|streams| Ok((streams, io::pipe()?)));
        let (streams, (waits, trigger)) = pipes.map_err(|error| error.to_string())?;
        command.stdin(waits);
        Ok(Self { words, trigger, child: start(reaper, command).await?, streams })
    }

    /// Runs the command now.
    pub(crate) async fn finish(self) -> Result<(), String> {
        drop(self.trigger);
        finish(self.child, self.streams).await.map(drop)
    }
}
