//! `tripod worker`: runs the commands that a client sends on standard input, and answers on
//! standard output.
//!
//! Like `tripod map` it is a supervisor and a runner process, and a member of its machine's ledger.
//! It ends with all its commands when the client says so or has ended, when its
//! [lease](crate::lease) ends, or at a signal. It outlives a lost [`connection`].

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::net::unix::pipe;
use tokio::time::timeout;
use tripod_os::process::supervisor::{self, ForkRole};
use tripod_os::process::{self, table};
use tripod_os::{clock, host};
use tripod_runner::signals::Signals;
use tripod_text::console::ignore_broken_pipe;
use tripod_text::failure::VerbResult;

use crate::engine::start::{self, FOLLOWS_GNU, GREETING};
use crate::frame::{
    Decoder, FrameLimits, FromClient, FromWorker, Outbox, PROTOCOL, WorkerIdentity,
};
use connection::Connection;
use scratch::Scratch;
use session::Session;

mod attempt;
mod connection;
mod machine;
mod scratch;
mod session;
mod watchdog;

/// The name of the verb.
pub const VERB: &str = "worker";
/// With this option, the verb only prints the ID of the program.
pub(crate) const PRINTS_ID: &str = "--id";

/// A worker exits if the client's setup has not arrived within this time. At its end, it waits up
/// to `FLUSH_TIMEOUT` for its last frames to be written.
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the verb with the `words` after its name.
pub fn main(words: Vec<OsString>) -> VerbResult {
    use io::Write;
    if words.iter().any(|word| word == PRINTS_ID) {
        ignore_broken_pipe(writeln!(io::stdout(), "{PROTOCOL} {}", start::own_id()?))?;
        return Ok(ExitCode::SUCCESS);
    }
    if words.iter().any(|word| word == FOLLOWS_GNU) {
        process::follow_gnu();
    }
    let supervisor = process::own_id();
    match supervisor::split()? {
        ForkRole::Supervisor(code) => {
            if code != ExitCode::SUCCESS {
                Scratch::new(None).remove_abandoned();
            }
            Ok(code)
        }
        ForkRole::Runner(signals) => {
            let runtime = tripod_runner::runtime::current_thread()?;
            let ended = tokio::task::LocalSet::new().block_on(&runtime, work(signals, supervisor));
            runtime.shutdown_background();
            ended?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// A non-blocking copy of a standard stream, which is a pipe or a socket of the carrier.
fn stream(standard: impl AsFd) -> io::Result<OwnedFd> {
    let stream = standard.as_fd().try_clone_to_owned()?;
    tripod_os::files::set_nonblocking(&stream)?;
    Ok(stream)
}

async fn work(signals: OwnedFd, supervisor: i32) -> io::Result<()> {
    tripod_os::process::pipes::enlarge(io::stdout());
    let input = pipe::Receiver::from_owned_fd_unchecked(stream(io::stdin())?)?;
    let outbox =
        Arc::new(Outbox::new(pipe::Sender::from_owned_fd_unchecked(stream(io::stdout())?)?, 0));
    let mut signals = Signals::listen(signals)?;
    let mut decoder = Decoder::new(FrameLimits::OF_CLIENT);
    let writer = Arc::clone(&outbox);
    tokio::task::spawn_local(async move { writer.write_all().await });
    let greeted = clock::with_sleep();
    outbox.send_raw(format!("\n{GREETING}\n").as_bytes());
    let identity = WorkerIdentity { space: own_space(), pids: [supervisor, process::own_id()] };
    outbox.send(&FromWorker::Hello {
        protocol: PROTOCOL,
        name: host::name(),
        identity: identity.clone(),
    });
    let request = tokio::select! {
        request = timeout(SETUP_TIMEOUT, decoder.next_frame(&input)) => request.ok().flatten(),
        _ = signals.next() => None,
    };
    let result = match request {
        Some(FromClient::Setup(setup)) => {
            let mut connection = Connection::new(input, decoder, Arc::clone(&outbox));
            if setup.attaches_again {
                connection.listen(&identity);
            }
            match Session::start(*setup, greeted, connection.is_replaceable(), Arc::clone(&outbox))
                .await
            {
                Ok(session) => {
                    session.run(connection, signals).await;
                    Ok(())
                }
                Err(unfit) => Err(unfit),
            }
        }
        Some(ref request @ FromClient::Attach { ref worker, .. }) => {
            match connection::call(worker, request).await {
                Ok(worker) => {
                    let output = pipe::Sender::from_owned_fd_unchecked(stream(io::stdout())?)?;
                    tokio::select! {
                        () = connection::relay(input, output, worker) => {}
                        _ = signals.next() => {}
                    }
                    Ok(())
                }
                Err(error) => Err(error.into()),
            }
        }
        _ => return Ok(()),
    };
    if let Err(machine::UnfitMachine { reason, lacks_directory }) = result {
        outbox.send(&FromWorker::Unfit { reason, lacks_directory });
    }
    let _ = timeout(FLUSH_TIMEOUT, outbox.flushed()).await;
    Ok(())
}

fn own_space() -> String {
    format!("{}/{}", process::id_space(), process::own_user())
}

/// Whether another worker has ended. If both its processes were killed at once, its commands may
/// still run, so this kills them and waits for their end.
fn is_gone(other: &WorkerIdentity) -> bool {
    // Run one search at a time. The client repeats its question, and a second search would not
    // recognise the commands that are exiting.
    static SEARCH: Mutex<()> = Mutex::new(());
    let _search = SEARCH.lock().unwrap_or_else(PoisonError::into_inner);
    let has_ended = other.space == own_space()
        && table::is_own_namespace()
        && !other.pids.into_iter().any(table::is_alive);
    if has_ended {
        tripod_runner::marker::kill_leftovers_of(Some(other.pids[1]));
    }
    has_ended
}
