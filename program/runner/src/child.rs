//! Starts a child process from async code.

use std::io;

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
    /// Starting blocks until the child executes the program: 0.3 to 0.5 ms, in which a single
    /// thread could neither start the next command nor notice the end of another.
    ///
    /// `on_start` receives the process ID at once, on that thread, because the caller may be
    /// delayed when all processors are in use.
    ///
    /// This function returns only when `is_wanted` has completed or the child has ended. That saves
    /// waking the caller just for the start.
    ///
    /// # Errors
    /// If the program cannot be started: an argument list that is too long, no processes left.
    pub async fn start(
        reaper: &Reaper,
        spawn: impl FnOnce() -> io::Result<i32> + Send + 'static,
        leftovers: Leftovers,
        on_start: impl FnOnce(i32) + Send + 'static,
        is_wanted: impl Future<Output = ()>,
    ) -> io::Result<Self> {
        let start = reaper.begin();
        let (alive, gone) = oneshot::channel::<()>();
        let started = tokio::task::spawn_blocking(move || {
            let (sender, exit) = oneshot::channel();
            // The receiver is gone while the run shuts down.
            let pid = start.finish(spawn(), leftovers, |exit| drop((sender.send(exit), alive)))?;
            on_start(pid);
            Ok(Self { pid, exit })
        });
        tokio::select! {
            () = is_wanted => {}
            _ = gone => {}
        }
        started.await.map_err(io::Error::other)?
    }
}
