//! Limits the connections of clients, so that file descriptors are left for the log, the output and other members.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tripod_os::{files, own_process};

/// The server raises its limit of open files this far. Commands inherit it, and some close each possible descriptor.
const OPEN_FILES_WANTED: u64 = 65_536;

/// The descriptors that no client gets: so many, and a sixteenth of the limit.
const RESERVED_FILES: u64 = 96;

/// How many connections are told at once that there is no room, and how many more the socket of the owner may have.
const SPARE: usize = 16;

#[derive(Debug)]
pub(crate) struct Connections {
    /// How many clients can be served at once.
    pub(crate) max: usize,
    served: Arc<Semaphore>,
    of_owner: Arc<Semaphore>,
    refused: Arc<Semaphore>,
}

/// What a connection holds until it is closed.
#[derive(Debug)]
pub(crate) struct Place {
    /// If not, its first request gets a 503.
    pub(crate) is_served: bool,
    _permit: OwnedSemaphorePermit,
}

impl Connections {
    /// Raises the limit of open files, and divides it.
    pub(crate) fn within_limit() -> Self {
        files::raise_open_limit(OPEN_FILES_WANTED);
        let limit = own_process::figures().open_files_max.unwrap_or(OPEN_FILES_WANTED);
        let max = limit.saturating_sub(RESERVED_FILES + limit / 16);
        let max = usize::try_from(max).unwrap_or(usize::MAX).clamp(SPARE, Semaphore::MAX_PERMITS);
        let [served, of_owner, refused] = [max, SPARE, SPARE].map(Semaphore::new).map(Arc::new);
        Self { max, served, of_owner, refused }
    }

    pub(crate) fn open(&self) -> usize {
        self.max - self.served.available_permits()
    }

    /// Finds a place for a connection. It waits only while many are being refused, and then new ones wait in the kernel.
    pub(crate) async fn place(&self, is_of_owner: bool) -> Place {
        let take = |places: &Arc<Semaphore>| Arc::clone(places).try_acquire_owned().ok();
        let served = take(&self.served).or_else(|| take(&self.of_owner).filter(|_| is_of_owner));
        if let Some(permit) = served {
            return Place { is_served: true, _permit: permit };
        }
        let permit = Arc::clone(&self.refused).acquire_owned().await.expect("nobody closes it");
        Place { is_served: false, _permit: permit }
    }
}
