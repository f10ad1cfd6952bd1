//! Limits the connections of clients, so that file descriptors are left for the log, the output and
//! other members.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tripod_os::{files, own_process};

/// The server raises its limit of open files this far. It is not raised further, because commands
/// inherit the limit, and some of them close every possible descriptor.
const OPEN_FILES_WANTED: u64 = 65_536;

/// The number of file descriptors that are kept from clients, in addition to a sixteenth of the
/// limit.
const RESERVED_FILES: u64 = 96;

/// The number of excess connections that can be refused with a 503 at the same time. Also the
/// number of extra connections that the owner's socket may have.
const SPARE: usize = 16;

#[derive(Debug)]
pub(crate) struct Connections {
    /// How many clients can be served at once.
    pub(crate) max: usize,
    served: Arc<Semaphore>,
    of_owner: Arc<Semaphore>,
    refused: Arc<Semaphore>,
}

/// A permit that a connection holds until it is closed.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    /// Whether the connection is served. If not, its first request gets a 503.
    pub(crate) is_served: bool,
    _permit: OwnedSemaphorePermit,
}

impl Connections {
    /// Raises the limit of open files, and works out from it how many connections to allow.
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

    /// Gets a permit for a connection. This waits only while many connections are being refused;
    /// new ones then wait in the kernel.
    pub(crate) async fn place(&self, is_of_owner: bool) -> ConnectionPermit {
        let take = |places: &Arc<Semaphore>| Arc::clone(places).try_acquire_owned().ok();
        let served = take(&self.served).or_else(|| take(&self.of_owner).filter(|_| is_of_owner));
        if let Some(permit) = served {
            return ConnectionPermit { is_served: true, _permit: permit };
        }
        let permit = Arc::clone(&self.refused).acquire_owned().await.expect("nobody closes it");
        ConnectionPermit { is_served: false, _permit: permit }
    }
}
