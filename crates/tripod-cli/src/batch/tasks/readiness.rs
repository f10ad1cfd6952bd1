//! Finds out when a service that has started is ready.

use std::ffi::OsString;
use std::net::{self, IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tripod_os::process::reaper::{ExitStatus, Leftovers, Reaper};
use tripod_runner::child::Child;
use tripod_runner::command::{Program, Stream};
use tripod_text::units::Elapsed;

/// The pause between two tries doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

const LOCAL: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
/// The local machine answers at once, unless a firewall or a full queue drops the request.
const ANSWER_PATIENCE: Duration = Duration::from_millis(100);

/// What shows that a service is ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// It has started.
    Started,
    /// This script succeeds.
    Command(OsString),
    /// This port of the local machine accepts connections.
    Port(u16),
    /// It has printed this text, which is not empty.
    Output(String),
}

/// The check of one attempt.
#[derive(Debug)]
pub(crate) enum Probe {
    None,
    Command { program: Program, variables: Vec<(OsString, OsString)>, reaper: Reaper },
    Port(u16),
    Output { text: String, seen: oneshot::Receiver<()> },
}

impl Probe {
    /// Waits until the service is ready, or for `patience`.
    ///
    /// # Errors
    /// A phrase that says what it was still waiting for.
    pub(crate) async fn wait(mut self, patience: Duration) -> Result<(), String> {
        let mut last = "its check has not ended".to_owned();
        if let Self::Output { text, .. } = &self {
            last = format!(
                "it has not printed {text:?}; many programs buffer their output in a pipe (try \
                 `stdbuf -oL` or PYTHONUNBUFFERED=1), or put colours inside the text (try NO_COLOR=1)"
            );
        }
        let tries = async {
            let mut pause = PAUSE_MIN;
            while let Err(reason) = self.ask().await {
                last = reason;
                tokio::time::sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        };
        let ready = tokio::time::timeout(patience, tries).await;
        ready.map_err(|_| format!("not ready after {}: {last}", Elapsed(patience)))
    }

    async fn ask(&mut self) -> Result<(), String> {
        match self {
            Self::None => Ok(()),
            Self::Command { program, variables, reaper } => run(program, variables, reaper).await,
            Self::Port(port) => connect(*port).await,
            Self::Output { seen, .. } => match seen.await {
                Ok(()) => Ok(()),
                // The service has ended, and the run is about to notice.
                Err(_) => std::future::pending().await,
            },
        }
    }
}

/// Whether a program listens on `port` already.
pub(crate) fn is_taken(port: u16) -> bool {
    let connect =
        |address| net::TcpStream::connect_timeout(&(address, port).into(), ANSWER_PATIENCE);
    LOCAL.into_iter().any(|address| connect(address).is_ok())
}

async fn connect(port: u16) -> Result<(), String> {
    for address in LOCAL {
        if TcpStream::connect((address, port)).await.is_ok() {
            return Ok(());
        }
    }
    Err(format!("nothing listens on port {port}"))
}

async fn run(
    program: &Program,
    variables: &[(OsString, OsString)],
    reaper: &Reaper,
) -> Result<(), String> {
    let mut command = program.command();
    command.envs(variables.iter().map(|(name, value)| (name, value))).process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let child = Child::start(reaper, move || command.spawn(), Leftovers::Killed, |_| {}).await;
    let child = child.map_err(|error| format!("cannot start its check: {error}"))?;
    let mut unfinished = Unfinished(Pid::from_raw(child.pid));
    let exit = child.exit.await;
    unfinished.0 = None;
    match exit.map(|exit| exit.status) {
        Ok(ExitStatus::Code(0)) => Ok(()),
        Ok(ExitStatus::Code(code)) => Err(format!("its check exits with code {code}")),
        _ => Err("its check was killed".to_owned()),
    }
}

/// Kills the process group of a check for which nobody waits any more.
struct Unfinished(Option<Pid>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // It may just have ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Looks for a text in the output of a service.
#[derive(Debug)]
pub(crate) struct Lookout {
    text: Vec<u8>,
    /// The end of each stream so far, in which the text may have begun.
    tails: [Vec<u8>; 2],
    seen: Option<oneshot::Sender<()>>,
}

impl Lookout {
    /// Creates it, and the probe that waits for it.
    pub(crate) fn new(text: &str) -> (Self, Probe) {
        let (sender, seen) = oneshot::channel();
        let lookout = Self { text: text.into(), tails: Default::default(), seen: Some(sender) };
        (lookout, Probe::Output { text: text.to_owned(), seen })
    }

    pub(crate) fn read(&mut self, stream: Stream, bytes: &[u8]) {
        let Some(seen) = self.seen.take() else { return };
        let tail = &mut self.tails[stream as usize];
        tail.extend_from_slice(bytes);
        if tail.windows(self.text.len()).any(|window| window == self.text) {
            // The probe may have given up.
            let _ = seen.send(());
        } else {
            tail.drain(..tail.len().saturating_sub(self.text.len()));
            self.seen = Some(seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_across_pieces_of_one_stream() {
        let (mut lookout, _probe) = Lookout::new("ready");
        lookout.read(Stream::Out, b"it is almost rea");
        lookout.read(Stream::Err, b"dy");
        lookout.read(Stream::Out, b"d");
        assert!(lookout.seen.is_some());
        lookout.read(Stream::Out, b"y now");
        assert!(lookout.seen.is_none());
    }
}
