//! The handle through which the task of a started command informs and queries the monitor.

use std::sync::Arc;
use std::time::Instant;

use tripod_machine::rules::State;
use tripod_machine::rules::accounts::Stage;
use tripod_machine::rules::bank::{Bound, Verdict};
use tripod_os::signal::Signal;

use super::command::MonitoredCommand;
use super::{MemoryMonitor, Paused};

/// Registers a command with the monitor until dropped.
#[derive(Debug)]
pub(crate) struct MonitorHandle {
    pub(super) monitor: Arc<MemoryMonitor>,
    pub(super) id: u64,
    pub(super) number: u64,
}

impl MonitorHandle {
    /// A callback that receives the process ID of the command as soon as it is known.
    pub(crate) fn on_start(&self) -> impl FnOnce(i32) + Send + 'static {
        let monitor = Arc::clone(&self.monitor);
        let id = self.id;
        move |pid| {
            if let Some(command) = monitor.lock().commands.get(id) {
                command.set_running(pid);
            }
        }
    }

    /// Records that the first process `pid` was reaped. The processes that it has left behind count as part of the
    /// command until [`end`](Self::end) is called.
    pub(crate) fn reaped(&self, pid: i32, leaves_group: bool) {
        self.with(|command| command.set_finishing(pid, leaves_group));
    }

    /// The roots of the trees of processes that the first process has left behind. Also kills the leftovers of ended
    /// commands, without waiting for the next sample.
    pub(crate) fn leftovers(&self) -> Vec<i32> {
        let commands = &mut self.monitor.lock().commands;
        commands.find_orphans(Instant::now());
        let command = commands.all.iter().find(|command| command.id == self.id);
        command.map(|command| commands.orphans.of(&command.marker).collect()).unwrap_or_default()
    }

    /// Records that the command has ended, so that its remaining processes are killed when they are found.
    pub(crate) fn end(&self) {
        self.with(MonitoredCommand::set_ended);
        self.monitor.lock().commands.accounts[self.number].stage = Stage::Ending;
    }

    /// Kills the processes that are left in the command's process group or control group. Returns whether there were any.
    pub(crate) fn kill_remaining_processes(&self) -> bool {
        let kill = |command: &mut MonitoredCommand| {
            let has_remains = !command.tree.is_empty();
            if has_remains {
                command.tree.kill();
            }
            has_remains
        };
        self.with(kill)
    }

    /// Stops pausing the command, so that it can obey a request to end.
    pub(crate) fn forbid_pauses(&self) {
        let account = &mut self.monitor.lock().commands.accounts[self.number];
        account.request.may_pause = false;
        account.grant();
    }

    /// Sends `signal` to all processes of the command.
    pub(crate) fn signal(&self, signal: Signal) {
        self.with(|command| drop(command.tree.signal(signal)));
    }

    /// Whether the rule lets the command run, or has paused or killed it.
    pub(crate) fn state(&self) -> State {
        self.with(|command| command.entry.state)
    }

    /// The memory limit for which the rule has killed the command, if it has.
    pub(crate) fn killed_for(&self) -> Option<Bound> {
        self.with(
            |command| if let Verdict::Kill(bound) = command.verdict { Some(bound) } else { None },
        )
    }

    /// Whether the rule's kill began with SIGTERM. The command can then end with any exit status.
    pub(crate) fn was_terminated(&self) -> bool {
        self.with(|command| command.cleans_up_until.is_some())
    }

    pub(crate) fn paused(&self) -> Option<Paused> {
        self.with(|command| command.paused(Instant::now()))
    }

    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.monitor.lock().commands.accounts[self.number].reserved_bytes()
    }

    /// The peak memory of the ended command. `largest_process_bytes` is the kernel's figure for its largest process. See
    /// [`Tree::peak_bytes`](tripod_os::process::tree::Tree::peak_bytes).
    pub(crate) fn peak_bytes(&self, largest_process_bytes: u64) -> u64 {
        self.with(|command| command.tree.peak_bytes(largest_process_bytes))
    }

    /// Whether the system has killed a process of the command for memory; `None` without a control group.
    pub(crate) fn was_killed_for_memory(&self) -> Option<bool> {
        self.with(|command| command.tree.was_killed_for_memory())
    }

    /// Whether the kernel has held the command at the run's budget.
    pub(crate) fn has_hit_limit(&self) -> bool {
        self.with(|command| command.tree.has_hit_limit())
    }

    fn with<T>(&self, use_command: impl FnOnce(&mut MonitoredCommand) -> T) -> T {
        use_command(
            self.monitor.lock().commands.get(self.id).expect("only its handle removes a command"),
        )
    }
}

impl Drop for MonitorHandle {
    fn drop(&mut self) {
        let mut shared = self.monitor.lock();
        let _ended = shared.commands.remove(self.id);
        // Release the lock first: dropping the command removes its control group, which may block.
        drop(shared);
    }
}
