//! Starts a child process from async code.

use std::{io, process};

use tokio::sync::oneshot;
use tripod_os::process::reaper::{Exit, Leftovers, Reaper};

/// A child that was started.
#[derive(Debug)]
pub struct Child {
    pub pid: i32,
    pub exit: oneshot::Receiver<Exit>,
}

impl Child {
    /// Calls `spawn` on a thread that may block.
    ///
    /// Starting blocks until the child executes the program: 0.3 to 0.5 ms, in which a single thread could neither start
    /// the next command nor notice the end of another.
    ///
    /// `on_start` receives the process ID at once, on that thread, because the caller may be delayed when all
    /// processors are in use.
    ///
    /// # Errors
    /// If the program cannot be started: an argument list that is too long, no processes left.
    pub async fn start(
        reaper: &Reaper,
        spawn: impl FnOnce() -> io::Result<process::Child> + Send + 'static,
        leftovers: Leftovers,
        on_start: impl FnOnce(i32) + Send + 'static,
    ) -> io::Result<Self> {
        let start = reaper.begin();
        let started = tokio::task::spawn_blocking(move || {
            let (sender, exit) = oneshot::channel();
            // The receiver is gone while the run shuts down.
            let pid = start.finish(spawn(), leftovers, |exit| _ = sender.send(exit))?;
            on_start(pid);
            Ok(Self { pid, exit })
        });
        started.await.map_err(io::Error::other)?
    }
}
