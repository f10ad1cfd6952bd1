//! The disk, the clock and the threads that a member uses. The simulation replaces them.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::FOLDER;
use crate::clock::{ClockSource, SystemWatch};
use crate::disk::{Disk, RealDisk};

/// How long to wait before a write to a full disk is tried again.
pub(super) const FULL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct Host {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) folder: PathBuf,
    pub(super) watch: Arc<dyn ClockSource + Sync>,
    /// A random number that distinguishes this process from earlier ones of the same member.
    pub(super) session: u64,
    /// Set in the simulation, which has no threads: returns how long the next piece of blocking
    /// work takes.
    pub(super) latency: Option<Arc<dyn Fn() -> Duration + Send + Sync>>,
}

impl Host {
    pub(super) fn real(directory: &Path) -> Self {
        Self {
            disk: Arc::new(RealDisk),
            folder: directory.join(FOLDER),
            watch: Arc::new(SystemWatch::default()),
            session: RandomState::new().hash_one(()),
            latency: None,
        }
    }

    /// Runs blocking disk work on another thread, so that the member keeps running.
    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(latency) = &self.latency else { return tokio::task::spawn_blocking(work).await? };
        tokio::time::sleep(latency()).await;
        work()
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("folder", &self.folder).finish_non_exhaustive()
    }
}
