//! A command's account with the monitor, from its submission to its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_machine::estimates::Estimate;
use tripod_machine::rules::accounts::{Request, Stage};

use super::MemoryMonitor;

/// A command's account with the monitor. When the ticket is dropped, the command's place among the jobs and its memory
/// go to other commands.
#[derive(Debug)]
pub(crate) struct Ticket {
    monitor: Arc<MemoryMonitor>,
    number: u64,
}

impl Ticket {
    pub(crate) fn new(monitor: &Arc<MemoryMonitor>, number: u64) -> Self {
        Self { monitor: Arc::clone(monitor), number }
    }

    /// Takes the command out of the queue. Returns the request and the estimate with which the rule has admitted it, and
    /// how long it has waited for memory.
    pub(crate) fn take_admission(&self) -> (Request, Estimate, Duration) {
        let commands = &mut self.monitor.lock().commands;
        let since = commands.queue.remove(self.number).and_then(|waiter| waiter.lacks_memory_since);
        let account = &commands.accounts[self.number];
        (account.request, account.estimate, since.map(|it| it.elapsed()).unwrap_or_default())
    }

    /// Counts the command as running, so that the servers that it may use stay. Returns false if it has to wait for
    /// [one of them](MemoryMonitor::awaited_server) first.
    pub(crate) fn begin(&self) -> bool {
        let commands = &mut self.monitor.lock().commands;
        let may_begin = commands
            .servers
            .awaited(commands.accounts[self.number].request.features.kind)
            .is_none();
        if may_begin {
            commands.accounts[self.number].stage = Stage::Running;
        }
        may_begin
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut shared = self.monitor.lock();
        shared.commands.accounts.remove(self.number);
        shared.commands.queue.remove(self.number);
        if shared.commands.has_paused() {
            self.monitor.schedule_sample_by(&mut shared, Instant::now());
        }
        self.monitor.admit(shared);
    }
}
