//! Kills the commands when the lease expires, even while the thread that runs them is stuck on a
//! file system.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tripod_os::clock;
use tripod_os::process::table;
use tripod_runner::gate::Gate;

use crate::lease::Lease;

/// How often the thread checks the lease. One long sleep would not do, since it does not count the
/// time in which the machine is suspended.
const LOOK_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Clone)]
pub(super) struct Watchdog(Arc<Mutex<Lease>>);

impl Watchdog {
    pub(super) fn start(lease: Lease, gate: Arc<Gate>) -> io::Result<Self> {
        let watchdog = Self(Arc::new(Mutex::new(lease)));
        let watched = watchdog.clone();
        std::thread::Builder::new().name("lease".to_owned()).spawn(move || {
            loop {
                std::thread::sleep(LOOK_EVERY);
                if watched.is_over() {
                    gate.close();
                    table::kill_all_descendants();
                }
            }
        })?;
        Ok(watchdog)
    }

    /// Calls `change` with the lease and the time.
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut Lease, Duration) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), clock::with_sleep())
    }

    pub(super) fn is_over(&self) -> bool {
        self.with(Lease::is_over)
    }
}
