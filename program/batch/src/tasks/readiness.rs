//! Finds out when a service that has started is ready.

use std::ffi::OsString;
use std::io;
use std::net::{self, IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tripod_os::process::launch::id_of;
use tripod_os::process::reaper::{ExitStatus, Leftovers, Reaper};
use tripod_os::signal::{self, SIGKILL};
use tripod_runner::child::Child;
use tripod_runner::command::Program;
use tripod_runner::marker::{helper_marker, marking};
use tripod_text::units::Elapsed;

/// The pause between two checks starts at the minimum, and doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

const LOCAL: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
/// How long to wait for a connection when checking that a port is free before its service starts.
/// The local machine answers at once, unless a firewall or a full queue drops the request. Without
/// an answer in this time, the port counts as free.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);

/// The condition under which a service counts as ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The service has started.
    Started,
    /// This script succeeds.
    Command(OsString),
    /// This port of the local machine accepts connections.
    Port(u16),
    /// The service has printed this text, which is not empty.
    Output(String),
}

/// Checks whether one attempt of a service is ready.
#[derive(Debug)]
pub(crate) enum Probe {
    None,
    Command { program: Program, variables: Vec<(OsString, OsString)>, reaper: Reaper },
    Port(u16),
    Output { text: String, seen: oneshot::Receiver<()> },
}

/// Why the last check of a service did not succeed.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("its check has not ended")]
    Unfinished,
    #[error(
        "it has not printed {0:?}; many programs buffer their output in a pipe (try `stdbuf -oL` or \
         PYTHONUNBUFFERED=1), or put colours inside the text (try NO_COLOR=1)"
    )]
    NotPrinted(String),
    #[error("nothing listens on port {0}")]
    NoListener(u16),
    #[error("cannot start its check: {0}")]
    Start(io::Error),
    #[error("its check exits with code {0}")]
    ExitCode(u8),
    #[error("its check was killed")]
    Killed,
}

/// A service has not got ready in time.
#[derive(Debug, thiserror::Error)]
#[error("not ready after {}: {last}", Elapsed(*.timeout))]
pub(crate) struct NotReady {
    timeout: Duration,
    last: CheckError,
}

impl Probe {
    /// Waits until the service is ready, at most for `timeout`.
    pub(crate) async fn wait(mut self, timeout: Duration) -> Result<(), NotReady> {
        let mut last = match &self {
            Self::Output { text, .. } => CheckError::NotPrinted(text.clone()),
            _ => CheckError::Unfinished,
        };
        let tries = async {
            let mut pause = PAUSE_MIN;
            while let Err(error) = self.check().await {
                last = error;
                tokio::time::sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        };
        let ready = tokio::time::timeout(timeout, tries).await;
        ready.map_err(|_| NotReady { timeout, last })
    }

    async fn check(&mut self) -> Result<(), CheckError> {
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
        |address| net::TcpStream::connect_timeout(&(address, port).into(), ANSWER_TIMEOUT);
    LOCAL.into_iter().any(|address| connect(address).is_ok())
}

async fn connect(port: u16) -> Result<(), CheckError> {
    for address in LOCAL {
        if TcpStream::connect((address, port)).await.is_ok() {
            return Ok(());
        }
    }
    Err(CheckError::NoListener(port))
}

async fn run(
    program: &Program,
    variables: &[(OsString, OsString)],
    reaper: &Reaper,
) -> Result<(), CheckError> {
    let mut command = program.command();
    command.envs(variables.iter().map(|(name, value)| (name, value))).process_group(0);
    command.envs(marking(&helper_marker()));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let child =
        Child::start(reaper, move || id_of(command.spawn()), Leftovers::Killed, drop, async {})
            .await;
    let child = child.map_err(CheckError::Start)?;
    let mut unfinished = KillOnDrop(Some(child.pid));
    let exit = child.exit.await;
    unfinished.0 = None;
    match exit.map(|exit| exit.status) {
        Ok(ExitStatus::Code(0)) => Ok(()),
        Ok(ExitStatus::Code(code)) => Err(CheckError::ExitCode(code)),
        _ => Err(CheckError::Killed),
    }
}

/// Kills the process group of a readiness check if the wait for that check is cancelled.
struct KillOnDrop(Option<i32>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            signal::send(-group, SIGKILL);
        }
    }
}
