//! The handle through which the task of a started command informs and queries the monitor.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_machine::rules::accounts::AccountStage;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_os::process::reaper::Exit;
use tripod_os::process::table;
use tripod_os::signal::Signal;

use super::MemoryMonitor;
use super::command::{CommandPhase, MonitoredCommand};
use crate::command::Paused;

/// Registers a command with the monitor until dropped.
#[derive(Debug)]
pub(crate) struct MonitorHandle {
    pub(super) monitor: Arc<MemoryMonitor>,
    pub(super) id: u64,
    pub(super) number: u64,
}

impl MonitorHandle {
    /// A callback that receives the process ID of the command as soon as it is known.
    pub(crate) fn on_start(&self, has_template: bool) -> impl FnOnce(i32) + Send + 'static {
        let monitor = Arc::clone(&self.monitor);
        let id = self.id;
        move |pid| {
            if let Some(command) = monitor.lock().commands.get(id) {
                if has_template {
                    command.tree.share_with_template(pid);
                }
                command.set_running(pid);
            }
        }
    }

    /// Records that the first process `pid` was reaped. The processes that it has left behind count
    /// as part of the command until [`end`](Self::end) is called.
    pub(crate) fn reaped(&self, pid: i32, leaves_group: bool) {
        self.with(|command| command.set_finishing(pid, leaves_group));
    }

    /// The orphans of a command that is being terminated, without waiting for the next sample.
    pub(crate) fn claim_orphans(&self) -> Vec<i32> {
        let commands = &mut self.monitor.lock().commands;
        commands.orphans.scan(Instant::now(), &mut commands.all);
        commands.orphans.claim(self.id);
        // Scan again: a scan misses the children of a process that ends meanwhile.
        commands.orphans.scan(Instant::now(), &mut commands.all);
        commands.orphans.of(self.id)
    }

    /// Records that the command has ended. Unless it was terminated, the processes that it has left
    /// behind run on as ordinary programs.
    pub(crate) fn end(&self) {
        let has_orphans = table::may_have_adopted();
        let commands = &mut self.monitor.lock().commands;
        commands.accounts[self.number].stage = AccountStage::Ending;
        if has_orphans {
            commands.orphans.scan(Instant::now(), &mut commands.all);
        }
        let Some(command) = commands.get(self.id) else { return };
        command.set_ended();
        if !command.is_being_terminated() {
            if has_orphans || !command.tree.is_empty() {
                command.tree.leave_alone();
            }
            commands.orphans.release(self.id);
        }
    }

    pub(crate) fn is_being_terminated(&self) -> bool {
        self.with(|command| command.is_being_terminated())
    }

    /// Kills the processes that are left in the command's process group or control group. Returns
    /// whether there were any.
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

    /// Begins to terminate the command: with each of `signals` in turn, and then with SIGKILL.
    pub(crate) fn terminate(&self, signals: &[(Signal, Duration)]) {
        self.claim_orphans();
        self.with(|command| command.terminate(signals, Instant::now()));
        let account = &mut self.monitor.lock().commands.accounts[self.number];
        account.request.may_pause = false;
        account.grant();
    }

    /// Sends the signal that is due. Returns the time since the first SIGKILL, which is zero before
    /// it; `None` if the command is not being terminated.
    pub(crate) fn advance_termination(&self) -> Option<Duration> {
        self.with(|command| command.advance_termination(Instant::now()))
    }

    /// See [`Tree::runtime`](tripod_os::process::tree::Tree::runtime).
    pub(crate) fn runtime(&self) -> Option<tripod_os::process::runtime::Runtime> {
        self.with(|command| command.tree.runtime())
    }

    /// See [`Tree::has_cut_call`](tripod_os::process::tree::Tree::has_cut_call).
    pub(crate) fn has_cut_call(&self) -> bool {
        self.with(|command| command.tree.has_cut_call())
    }

    /// The memory limit for which the rule has killed the command, if it has.
    pub(crate) fn killed_for(&self) -> Option<Bound> {
        self.with(|command| command.killed_for)
    }

    pub(crate) fn paused(&self) -> Option<Paused> {
        self.with(|command| command.paused(Instant::now()))
    }

    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.monitor.lock().commands.accounts[self.number].reserved_bytes()
    }

    /// The peak memory of the ended command. `largest_process_bytes` is the kernel's figure for its
    /// largest process. See [`Tree::peak_bytes`](tripod_os::process::tree::Tree::peak_bytes).
    pub(crate) fn peak_bytes(&self, largest_process_bytes: u64) -> u64 {
        self.with(|command| command.tree.peak_bytes(largest_process_bytes))
    }

    /// See [`MemoryMonitor::has_unexamined_kills`].
    pub(crate) fn has_unexamined_kills(&self) -> bool {
        self.monitor.has_unexamined_kills()
    }

    /// Whether the system has killed a process of the ended command for memory.
    pub(crate) fn has_lost_process(&self, exit: Exit, label: &str) -> bool {
        let commands = &mut self.monitor.lock().commands;
        let command = commands.all.iter().find(|command| command.id == self.id);
        command.is_some_and(|command| commands.kernel_kills.has_hit(command, exit, label))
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
        let removed = shared.commands.remove(self.id);
        // Release the lock first: dropping the command removes its control group, which may block.
        drop(shared);
        // Nothing watches the command any more, as after a panic.
        if let Some(mut command) = removed.filter(|it| it.phase() != CommandPhase::Ended) {
            command.tree.kill();
        }
    }
}
