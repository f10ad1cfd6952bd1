//! A carrier and its pipes. A carrier is the local process, such as `ssh`, `srun` or `kubectl`,
//! through whose standard input and output the client talks to a worker.

use std::io::{self, PipeWriter, Write};
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::time::Duration;

use tokio::net::unix::pipe;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;
use tripod_os::process::reaper::{ExitStatus, Reaper};
use tripod_os::signal::{self, SIGKILL, SIGTERM};
use tripod_runner::child::Child;

use crate::engine::tool;
use crate::frame::{Decoder, FAREWELL, FrameLimits};

/// How long a carrier process, such as `ssh`, has to end by itself before it gets SIGTERM.
const OWN_END_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a carrier process, such as `ssh`, has to end after SIGTERM before it gets SIGKILL. A
/// waiting `srun` withdraws its job at SIGTERM.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(5);
/// A shell script that prints its argument if its input ends without a line. It retries, because
/// the pipe to the carrier does not block and may be full.
const FAREWELL_SCRIPT: &str =
    "trap '' HUP INT TERM; read -r line || until printf %s \"$0\"; do sleep 1; done";

/// A running carrier: a process such as `ssh` that leads to a worker. Dropping it terminates the
/// process, and lets the worker behind it wait for a new connection.
pub(super) struct Carrier {
    child: Child,
    /// The task that reads the carrier's standard error.
    listener: JoinHandle<()>,
    /// When this pipe closes, even by `kill -9`, a small shell sends the worker the
    /// [farewell](FAREWELL), a line that tells it to end instead of waiting for a new connection.
    farewell: Option<PipeWriter>,
}

impl Carrier {
    /// Returns the carrier, its output and its input. `on_line` gets each line of its standard
    /// error.
    pub(super) async fn start(
        reaper: &Reaper,
        mut command: Command,
        says_farewell: bool,
        on_line: impl Fn(&str) + 'static,
    ) -> Result<(Self, pipe::Receiver, pipe::Sender), String> {
        let no_pipe = |error| format!("cannot make a pipe: {error}");
        let (stdin, input) = io::pipe().map_err(no_pipe)?;
        let (output, stdout) = io::pipe().map_err(no_pipe)?;
        let (errors, stderr) = io::pipe().map_err(no_pipe)?;
        let [output, errors] =
            [output, errors].map(|end| pipe::Receiver::from_owned_fd(OwnedFd::from(end)));
        let errors = errors.map_err(no_pipe)?;
        command.stdin(stdin).stdout(stdout).stderr(stderr);
        let child = tool::start(reaper, command).await?;
        let listener = spawn_local(async move {
            let mut lines = Decoder::new(FrameLimits::OF_WORKER);
            while lines.read(&errors).await {
                while let Some(line) = lines.line() {
                    on_line(&String::from_utf8_lossy(line));
                }
            }
        });
        let mut carrier = Self { child, listener, farewell: None };
        if says_farewell {
            let (waits, trigger) = io::pipe().map_err(no_pipe)?;
            let mut shell = tool::command(["sh", "-c", FAREWELL_SCRIPT, FAREWELL].map(Into::into));
            shell.stdin(waits).stdout(input.try_clone().map_err(no_pipe)?).stderr(Stdio::null());
            carrier.farewell = Some(trigger);
            tool::start(reaper, shell).await?;
        }
        let input = pipe::Sender::from_owned_fd(input.into()).map_err(no_pipe)?;
        Ok((carrier, output.map_err(no_pipe)?, input))
    }

    /// Cancels the farewell line that would tell the worker to end, so that the worker keeps
    /// running when this carrier ends.
    pub(super) fn retire(&mut self) {
        if let Some(mut trigger) = self.farewell.take() {
            let _ = trigger.write_all(b"\n");
        }
    }

    /// Tells the worker to end, and ends the carrier process. With `may_end`, the carrier first
    /// gets a moment to end by itself, and its status is returned if it does.
    pub(super) async fn end(mut self, may_end: bool) -> Option<ExitStatus> {
        self.farewell = None;
        let patience = if may_end { OWN_END_TIMEOUT } else { Duration::ZERO };
        let own = timeout(patience, &mut self.child.exit).await;
        if own.is_err() {
            signal::send(-self.child.pid, SIGTERM);
            if timeout(TERMINATION_TIMEOUT, &mut self.child.exit).await.is_err() {
                signal::send(-self.child.pid, SIGKILL);
            }
        } else {
            // Wait briefly for the carrier's last messages. The wait is limited, because a daemon
            // may hold the pipe open.
            let _ = timeout(OWN_END_TIMEOUT / 10, &mut self.listener).await;
        }
        Some(own.ok()?.ok()?.status)
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        self.retire();
        self.listener.abort();
        if matches!(self.child.exit.try_recv(), Err(TryRecvError::Empty)) {
            signal::send(-self.child.pid, SIGTERM);
        }
    }
}
