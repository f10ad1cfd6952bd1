//! The sync state of a log, and syncs that run while more is appended.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::LogError;
use crate::disk::DiskFile;

/// The state shared by a log and the threads that sync it.
#[derive(Debug)]
pub(super) struct SyncProgress {
    directory: PathBuf,
    /// All entries before this index are durable. It orders no other memory, so all accesses are
    /// Relaxed.
    durable: AtomicU64,
    /// Why the log accepts no more entries.
    failure: OnceLock<String>,
    /// Held during a sync. The system reports lost writes only once per open file, so a concurrent
    /// second sync would succeed.
    sync: Mutex<()>,
}

impl SyncProgress {
    pub(super) fn new(directory: &Path, durable: u64) -> Self {
        let directory = directory.to_path_buf();
        let failure = OnceLock::new();
        let sync = Mutex::default();
        Self { directory, durable: AtomicU64::new(durable), failure, sync }
    }

    pub(super) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Relaxed)
    }

    pub(super) fn set_durable(&self, next: u64) {
        self.durable.store(next, Ordering::Relaxed);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Returns an error if the log has failed.
    pub(super) fn usable(&self) -> Result<(), LogError> {
        self.failure.get().map_or(Ok(()), |failure| Err(LogError::Broken(failure.clone())))
    }

    /// Marks the log as failed if `result` is an error.
    pub(super) fn or_broken<T>(&self, what: &str, result: io::Result<T>) -> Result<T, LogError> {
        result.map_err(|error| {
            let text = format!("cannot {what} in {}: {error}", self.directory.display());
            // The first failure is kept.
            let _ = self.failure.set(text.clone());
            LogError::Io(io::Error::new(error.kind(), text))
        })
    }
}

/// A sync started by [`Log::begin_sync`](super::Log::begin_sync).
#[derive(Debug, Default)]
#[must_use = "nothing is durable before finish()"]
pub(crate) struct Syncing(Option<Part>);

#[derive(Debug)]
struct Part {
    file: Arc<dyn DiskFile>,
    progress: Arc<SyncProgress>,
    next: u64,
}

impl Syncing {
    pub(super) fn new(file: Arc<dyn DiskFile>, progress: Arc<SyncProgress>, next: u64) -> Self {
        Self(Some(Part { file, progress, next }))
    }

    /// Returns when all entries that were appended before this sync began are durable.
    ///
    /// # Errors
    /// If the sync fails. The log then accepts no more entries, as after
    /// [`Log::sync`](super::Log::sync).
    pub(crate) fn finish(self) -> Result<(), LogError> {
        let Some(Part { file, progress, next }) = self.0 else { return Ok(()) };
        let _alone = progress.sync.lock().unwrap_or_else(PoisonError::into_inner);
        progress.usable()?;
        progress.or_broken("sync the log", file.sync_data())?;
        progress.durable.fetch_max(next, Ordering::Relaxed);
        Ok(())
    }
}
