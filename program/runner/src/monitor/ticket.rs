//! A command's account with the monitor, from its submission to its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tripod_machine::estimates::Estimate;
use tripod_machine::rules::accounts::{AccountStage, StartRequest};

use super::MemoryMonitor;
use crate::limits::RunnerLimits;
use crate::threads::ThreadCount;

/// A command's account with the monitor. When the ticket is dropped, the command's place among the
/// jobs and its memory go to other commands.
#[derive(Debug)]
pub(crate) struct Ticket {
    monitor: Arc<MemoryMonitor>,
    number: u64,
    admitted: oneshot::Receiver<()>,
}

/// With what the rule has admitted a command, and how long the command has waited for that.
#[derive(Debug)]
pub(crate) struct AdmissionFacts {
    pub(crate) request: StartRequest,
    pub(crate) estimate: Estimate,
    pub(crate) threads: ThreadCount,
    pub(crate) waited_for_memory: Duration,
    pub(crate) waited_for_processors: Duration,
}

impl Ticket {
    /// Adds a command to those that wait for the rule.
    pub(crate) fn new(monitor: &Arc<MemoryMonitor>, number: u64, request: StartRequest) -> Self {
        let (admit, admitted) = oneshot::channel();
        let commands = &mut monitor.lock().commands;
        commands.accounts.add(number, request);
        commands.queue.add(number, admit);
        Self { monitor: Arc::clone(monitor), number, admitted }
    }

    /// Waits until the rule has admitted the command, and takes it out of the queue.
    pub(crate) async fn admission(&mut self) -> AdmissionFacts {
        (&mut self.admitted).await.expect("only its ticket removes a command from the queue");
        let commands = &mut self.monitor.lock().commands;
        let waiter = commands.queue.remove(self.number).unwrap_or_default();
        let waited = |since: Option<Instant>| since.map(|it| it.elapsed()).unwrap_or_default();
        let account = &commands.accounts[self.number];
        let RunnerLimits { jobs, processors, .. } = commands.surroundings.limits;
        AdmissionFacts {
            request: account.request,
            estimate: account.estimate,
            threads: match account.share {
                // A command that has all processors needs no variables, and they can do harm.
                Some(share)
                    if share.get() == processors.count && account.request.threads.is_none() =>
                {
                    ThreadCount::Hint(share.get())
                }
                Some(share) => ThreadCount::Share(share.get()),
                None => ThreadCount::Hint((processors.count as usize / jobs).max(1) as u32),
            },
            waited_for_memory: waited(waiter.lacks_memory_since),
            waited_for_processors: waited(waiter.lacks_processors_since),
        }
    }

    /// Counts the command as running.
    pub(crate) fn begin(&self) {
        self.monitor.lock().commands.accounts[self.number].stage = AccountStage::Running;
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
