//! The driver of the [rules](tripod_machine::rules) for many commands: a thread that measures them, and pauses, resumes
//! and kills them.
//!
//! The thread has a priority as high as the system allows, so that commands that use every processor do not delay it.
//! Commands can grow unnoticed between two samples. To limit that, samples become more frequent as a growing command
//! approaches its reservation while the cap has little room for more.
//!
//! Each sample applies the rules for the run's cap. Those for the machine need the ledger's files, so
//! [`Sharing`](crate::sharing::Sharing) asks them every 100 ms, and passes on what they decide.

use std::ffi::OsString;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tripod::{Budget, TaskContext};
use tripod_machine::rules::{Entry, State};
use tripod_os::process::cgroup::CommandGroup;
use tripod_os::process::{descriptor_table, own_id, spares_leftovers, table, thread_priority};
use tripod_os::signal::Signal;

use command::MonitoredCommand;
use commands::Commands;

mod command;
mod commands;
mod orphans;
mod starting;

/// The environment variable that identifies the command of a process, even if the process has lost
/// its parent.
pub const MARKER: &str = "TRIPOD_TASK";
/// If the run is itself a command of other runs, this variable has their markers, separated by spaces.
pub(crate) const OUTER_MARKERS: &str = "TRIPOD_WITHIN";

/// The running commands and their memory.
#[derive(Debug)]
pub struct MemoryMonitor {
    shared: Mutex<Shared>,
    /// Notified when the next sample becomes due earlier.
    rescheduled: Condvar,
}

#[derive(Debug)]
struct Shared {
    commands: Commands,
    /// When the next sample is due; `None` while nothing runs.
    sample_due: Option<Instant>,
    /// No sample begins before this time.
    rested: Instant,
}

/// The memory of all commands together, as of the last sample.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    pub used_bytes: u64,
    pub peak_bytes: u64,
}

/// A command as the progress display shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Running {
    pub number: u64,
    pub started: Instant,
    pub used_bytes: u64,
    pub reserved_bytes: u64,
}

/// The memory of a warm command after a task.
#[derive(Debug, Default, Clone, Copy)]
pub struct Usage {
    pub used_bytes: u64,
    /// The most since its previous task.
    pub peak_bytes: u64,
}

/// A command that is about to start.
#[derive(Debug)]
pub(crate) struct NewCommand {
    pub(crate) entry: Entry,
    /// The value of [`MARKER`] in its environment, from [`own_marker`].
    pub(crate) marker: String,
    pub(crate) context: TaskContext,
    pub(crate) group: Option<CommandGroup>,
}

/// Registers a command with the monitor until dropped. Paused commands then get its reservation.
#[derive(Debug)]
pub(crate) struct MonitorHandle {
    monitor: Arc<MemoryMonitor>,
    id: u64,
}

impl MemoryMonitor {
    /// Starts a thread that monitors the commands whose reservations count against `budget`. It has
    /// its own file descriptors, because the threads that start commands may use up all others.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub(crate) fn start(budget: Budget) -> io::Result<Arc<Self>> {
        let monitor = Self::idle(budget);
        let watching = Arc::clone(&monitor);
        let (ready, is_ready) = mpsc::channel();
        let thread = std::thread::Builder::new().name("watch".to_owned());
        thread.spawn(move || {
            let policy = thread_priority::raise();
            let descriptors = descriptor_table::own_table();
            // The receiver is gone if the run was cancelled meanwhile.
            let _ = ready.send(());
            tracing::debug!(?policy, ?descriptors, "watching memory");
            watching.run();
        })?;
        // The pipes of a command that started earlier would stay open in the copied table.
        let _ = is_ready.recv();
        Ok(monitor)
    }

    /// A monitor without a thread.
    pub(crate) fn idle(budget: Budget) -> Arc<Self> {
        let shared = Mutex::new(Shared {
            commands: Commands::new(budget),
            sample_due: None,
            rested: Instant::now(),
        });
        Arc::new(Self { shared, rescheduled: Condvar::new() })
    }

    /// Registers a command before it starts: a process whose marker belongs to no registered command counts as a
    /// leftover.
    pub(crate) fn add(self: &Arc<Self>, command: NewCommand) -> MonitorHandle {
        let now = Instant::now();
        let mut shared = self.lock();
        let id = shared.commands.add(command, now);
        // The new reservation leaves the other commands less room, so sample them sooner too.
        if let Some(wait) = shared.commands.next_sample() {
            self.sample_by(&mut shared, now + wait);
        }
        MonitorHandle { monitor: Arc::clone(self), id }
    }

    /// Makes the next sample due at `due` at the latest, or after the rest that follows a sample.
    fn sample_by(&self, shared: &mut Shared, due: Instant) {
        let due = due.max(shared.rested);
        if shared.sample_due.is_none_or(|planned| due < planned) {
            shared.sample_due = Some(due);
            self.rescheduled.notify_one();
        }
    }

    /// Samples the commands forever.
    fn run(&self) {
        let mut shared = self.lock();
        loop {
            let now = Instant::now();
            shared = match shared.sample_due {
                None => self.rescheduled.wait(shared).unwrap_or_else(PoisonError::into_inner),
                Some(due) if now < due => {
                    let woken = self.rescheduled.wait_timeout(shared, due - now);
                    woken.unwrap_or_else(PoisonError::into_inner).0
                }
                Some(_) => {
                    let wait = shared.commands.sample(now);
                    let earliest = Instant::now() + shared.commands.rest_after(now.elapsed());
                    shared.rested = earliest;
                    shared.sample_due = wait.map(|wait| earliest.max(now + wait));
                    shared
                }
            }
        }
    }

    pub fn totals(&self) -> Totals {
        self.lock().commands.totals
    }

    /// The name of a leftover that was killed since the last call, and whose command is unknown.
    pub(crate) fn take_killed_stray(&self) -> Option<String> {
        self.lock().commands.orphans.killed_stray.take()
    }

    /// The running commands, the oldest first.
    pub fn running(&self) -> Vec<Running> {
        let running = |command: &MonitoredCommand| Running {
            number: command.entry.number,
            started: command.started,
            used_bytes: command.tree.used_bytes(),
            reserved_bytes: command.reserved_bytes(),
        };
        self.lock().commands.all.iter().map(running).collect()
    }

    /// The entry of each running command, and its processor time so far.
    pub(crate) fn entries(&self) -> Vec<(Entry, Option<Duration>)> {
        let measured = |command: &MonitoredCommand| {
            (
                Entry { used_bytes: command.tree.confirmed_bytes(), ..command.entry },
                Some(command.tree.processor_time()),
            )
        };
        self.lock().commands.all.iter().map(measured).collect()
    }

    /// Carries out what the rules for the machine have decided for the command with each number.
    pub(crate) fn apply_decisions(&self, decision: impl Fn(u64) -> State) {
        let now = Instant::now();
        let mut shared = self.lock();
        let mut has_changed = false;
        for command in &mut shared.commands.all {
            let state = decision(command.entry.number);
            has_changed |= command.is_held != (state == State::Paused);
            command.is_held = state == State::Paused;
            if state == State::Evicted {
                command.apply(state, now);
            }
        }
        if has_changed {
            self.sample_by(&mut shared, now);
        }
    }

    /// Begins a task of a warm command with this reservation; false if there is no room, or the command is ending.
    pub(crate) fn assign(&self, entry: Entry, reservation_bytes: u64) -> bool {
        let now = Instant::now();
        let mut shared = self.lock();
        let is_free = shared.commands.paused_by_cap().next().is_none();
        let command = shared.commands.numbered(entry.number).filter(|_| is_free);
        if !command.is_some_and(|command| command.assign(entry, reservation_bytes, now)) {
            return false;
        }
        if let Some(wait) = shared.commands.next_sample() {
            self.sample_by(&mut shared, now + wait);
        }
        true
    }

    /// Ends the task of a warm command.
    pub(crate) fn rest(&self, entry: Entry, was_instant: bool) -> Usage {
        let commands = &mut self.lock().commands;
        commands.numbered(entry.number).map(|it| it.rest(entry, was_instant)).unwrap_or_default()
    }

    /// Lets the commands grow beyond the cap by `bytes` together, unless they already may by more.
    pub(crate) fn raise_cap(&self, bytes: u64) {
        let commands = &mut self.lock().commands;
        commands.raised_bytes = commands.raised_bytes.max(bytes);
    }

    /// Pauses or resumes all commands, for Ctrl-Z and `fg`.
    pub fn set_suspended(&self, is_suspended: bool) {
        let now = Instant::now();
        let mut shared = self.lock();
        shared.commands.set_suspended(is_suspended, now);
        if !is_suspended {
            self.sample_by(&mut shared, now);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The marker of an attempt at a command. Processes of other runs have other markers and are left
/// alone: this run may itself be a command of another.
pub(crate) fn own_marker(number: u64, attempt: u32) -> String {
    format!("{}{number}-{attempt}", marker_prefix(own_id()))
}

/// The marker of a process that belongs to the run but to no command, such as a check whether a service is ready.
pub fn helper_marker() -> String {
    marker_prefix(own_id()) + "helper"
}

/// The variables by which a process with `marker` is found, also by the successors of the runs around this one.
pub fn marking(marker: &str) -> impl Iterator<Item = (OsString, OsString)> {
    let outer = Vec::from_iter([OUTER_MARKERS, MARKER].into_iter().flat_map(std::env::var));
    let outer = (!outer.is_empty()).then(|| (OUTER_MARKERS.into(), outer.join(" ").into()));
    [(MARKER.into(), marker.into())].into_iter().chain(outer)
}

/// Daemons that a run spares outlive its process ID. A leading zero tells them from the leftovers of a run with the same ID.
fn marker_prefix(runner: i32) -> String {
    format!("{}{runner}-", if spares_leftovers() { "0" } else { "" })
}

/// Kills the commands of an earlier `runner` process, which was killed together with its supervisor. Returns the number
/// of processes.
pub fn kill_leftovers_of(runner: Option<i32>) -> usize {
    let Some(runner) = runner else { return 0 };
    // The runner process releases its lock while it exits. A process that lives on is another one, which has reused the
    // ID. It may have commands of its own, but none that are older than itself.
    let is_reused = !table::is_exiting(runner) && table::is_alive(runner);
    let started_before = is_reused.then(|| table::start_tick(runner).unwrap_or(0));
    let (names, prefix) = (&[MARKER, OUTER_MARKERS], &marker_prefix(runner));
    table::kill_marked(table::Mark { names, prefix, started_before })
}

/// Whether `marker` is that of a command of this run.
fn is_own(marker: &str) -> bool {
    marker.starts_with(&marker_prefix(own_id())) && marker != helper_marker()
}

impl MonitorHandle {
    /// A callback that receives the process ID of the command as soon as it is known.
    pub(crate) fn on_start(&self) -> impl FnOnce(i32) + Send + 'static {
        let (monitor, id) = (Arc::clone(&self.monitor), self.id);
        move |pid| {
            if let Some(command) = monitor.lock().commands.get(id) {
                command.set_running(pid);
            }
        }
    }

    /// Records that the first process `pid` was reaped. Those that it has left behind count as the command until that
    /// has [ended](Self::end).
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
    }

    /// Kills what is left in the command's process group or control group. Returns whether there was anything.
    pub(crate) fn kill_remains(&self) -> bool {
        let kill = |command: &mut MonitoredCommand| {
            let has_remains = !command.tree.is_empty();
            if has_remains {
                command.tree.kill();
            }
            has_remains
        };
        self.with(kill)
    }

    /// Sends `signal` to all processes of the command.
    pub(crate) fn signal(&self, signal: Signal) {
        self.with(|command| drop(command.tree.signal(signal)));
    }

    /// What the rules have decided for the command.
    pub(crate) fn state(&self) -> State {
        self.with(|command| command.entry.state)
    }

    /// See [`Tree::peak_bytes`](tripod_os::process::tree::Tree::peak_bytes).
    pub(crate) fn peak_bytes(&self, largest_process_bytes: u64) -> u64 {
        self.with(|command| command.tree.peak_bytes(largest_process_bytes))
    }

    /// Whether the system has killed a process of the command for memory; `None` without a control group.
    pub(crate) fn was_killed_for_memory(&self) -> Option<bool> {
        self.with(|command| command.tree.was_killed_for_memory())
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
        if shared.commands.paused_by_cap().next().is_some() {
            // The next sample resumes the commands that fit now, or kills another one.
            self.monitor.sample_by(&mut shared, Instant::now());
        }
        // The control group of the command is removed without the lock, since that may wait.
        drop(shared);
    }
}
