//! The driver of the [rule](tripod_machine::rules::bankers_algorithm): a thread that measures the
//! commands of a run, and starts, pauses, resumes and kills them.
//!
//! The thread has a priority as high as the system allows, so that commands that use every
//! processor do not delay it. Commands can grow unnoticed between two samples. To limit that,
//! samples become more frequent as a growing command uses up its room. While memory is plentiful,
//! most samples read only [one figure for the machine](pace).
//!
//! The commands of other callers can be seen only in the ledger's files, so
//! [`Sharing`](crate::sharing::Sharing) reports them to the monitor every 100 ms.

use std::ffi::OsString;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tripod_machine::estimates::Peaks;
use tripod_machine::rules::accounts::StartRequest;
use tripod_machine::rules::bankers_algorithm::{Bound, StartObstacle};
use tripod_machine::rules::{Entry, EntryState};
use tripod_machine::tuning;
use tripod_os::capacity::MemoryGauge;
use tripod_os::process::cgroup::CommandGroup;
use tripod_os::process::{descriptor_table, follows_gnu, own_id, table, thread_priority};
use tripod_scheduler::{TaskId, TaskScheduler};

use crate::RunnerLimits;
use command::MonitoredCommand;
use commands::Commands;
pub(crate) use handle::MonitorHandle;
pub use load::ProcessorUse;
pub(crate) use surroundings::OtherCallers;
pub(crate) use ticket::{AdmissionFacts, Ticket};

mod command;
mod commands;
mod files;
mod handle;
mod kernel_kills;
mod load;
mod orphans;
mod pace;
mod queue;
mod starting;
mod surroundings;
mod termination;
mod ticket;
mod warm;

/// The environment variable that identifies the command of a process, even if the process has lost
/// its parent.
pub const MARKER: &str = "TRIPOD_TASK";
/// If the run is itself a command of other runs, this variable has their markers, separated by
/// spaces.
pub(crate) const OUTER_MARKERS: &str = "TRIPOD_WITHIN";

/// The running commands and their memory.
#[derive(Debug)]
pub struct MemoryMonitor {
    shared: Mutex<Shared>,
    /// Notified when the next sample becomes due earlier.
    rescheduled: Condvar,
    /// The scheduler, which holds a delayed task for each waiting command.
    scheduler: TaskScheduler,
}

#[derive(Debug)]
struct Shared {
    commands: Commands,
    /// When the next sample is due; `None` while nothing runs.
    sample_due: Option<Instant>,
    /// The end of the monitor's pause after its last sample. No sample begins before this time.
    rested: Instant,
}

/// The memory of all commands of this run together, as of the last sample.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct MemoryTotals {
    /// The budget of the run at present.
    pub budget_bytes: u64,
    pub used_bytes: u64,
    pub peak_bytes: u64,
}

/// A snapshot of a command that is running or paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandSnapshot {
    pub number: u64,
    pub started: Instant,
    /// The time since `started`, without pauses.
    pub ran: Duration,
    pub used_bytes: u64,
    pub reserved_bytes: u64,
    pub paused_for: Option<Bound>,
    /// Whether the command is being killed for memory.
    pub is_killed: bool,
}

/// How long a command was paused in total, and which memory limit caused its last pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    pub time: Duration,
    pub bound: Bound,
}

/// What must happen on the machine before another command starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// This number of bytes must be free.
    Free(u64),
    /// Memory pressure must drop.
    Stalls,
}

impl std::fmt::Display for Shortage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Free(bytes) => write!(f, "until {} are free", tripod_text::units::Size(*bytes)),
            Self::Stalls => f.write_str("until memory pressure drops"),
        }
    }
}

/// The memory use of a warm command (a process that runs one task after the other), measured after
/// a task.
#[derive(Debug, Default, Clone, Copy)]
pub struct WarmUsage {
    pub used_bytes: u64,
    /// The peak since the end of its previous task.
    pub peak_bytes: u64,
    /// Whether the rule or the kernel has killed a process of the command. Its task then has not
    /// ended by itself, whatever it reports.
    pub is_killed: bool,
}

/// A command that is about to start.
#[derive(Debug, Default)]
pub(crate) struct NewCommand {
    pub(crate) entry: Entry,
    /// The value of [`MARKER`] in its environment, from [`own_marker`].
    pub(crate) marker: String,
    pub(crate) group: Option<CommandGroup>,
}

impl MemoryMonitor {
    /// Starts a thread that monitors the commands within these `limits`. The thread has its own
    /// table of file descriptors, because the threads that start commands may fill the shared
    /// table.
    ///
    /// # Errors
    /// If the system refuses to create a thread.
    pub(crate) fn start(
        limits: RunnerLimits,
        peaks: Peaks,
        scheduler: TaskScheduler,
    ) -> io::Result<Arc<Self>> {
        let monitor = Self::idle(limits, peaks, scheduler);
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
        // Wait until the thread has copied the descriptor table. The pipes of a command that
        // started before that would stay open in the copy.
        let _ = is_ready.recv();
        Ok(monitor)
    }

    /// A monitor without a thread.
    pub(crate) fn idle(limits: RunnerLimits, peaks: Peaks, scheduler: TaskScheduler) -> Arc<Self> {
        let shared = Mutex::new(Shared {
            commands: Commands::new(limits, peaks),
            sample_due: None,
            rested: Instant::now(),
        });
        Arc::new(Self { shared, rescheduled: Condvar::new(), scheduler })
    }

    /// Tells the monitor where to measure the memory that is available to the commands, and how
    /// large the machine's budget is. With `dies_whole`, a kill by the kernel would end this
    /// process too.
    pub(crate) fn watch(&self, memory: MemoryGauge, machine_budget_bytes: u64, dies_whole: bool) {
        tripod_os::capacity::start_reader();
        let commands = &mut self.lock().commands;
        commands.kernel_kills.open_counter();
        commands.surroundings.dies_whole = dies_whole;
        commands.surroundings.memory = Some(memory);
        commands.surroundings.machine_reserve_bytes =
            tuning::machine_reserve_bytes(machine_budget_bytes);
        commands.totals.budget_bytes = commands.surroundings.budget_bytes();
    }

    /// Adds a command to the waiting ones. The delay of its `task` ends when the rule admits the
    /// command.
    pub(crate) fn enqueue(&self, number: u64, request: StartRequest, task: TaskId) {
        let commands = &mut self.lock().commands;
        commands.accounts.add(number, request);
        commands.queue.add(number, task);
    }

    /// Whether the kernel has killed a process that the monitor has yet to look for. If so, the
    /// monitor is woken.
    fn has_unexamined_kills(&self) -> bool {
        let now = Instant::now();
        let mut shared = self.lock();
        let has_some = shared.commands.kernel_kills.unexamined(now) > 0;
        if has_some {
            self.schedule_sample_by(&mut shared, now);
        }
        has_some
    }

    /// Starts the waiting commands that fit.
    pub fn start_what_fits(&self) {
        self.admit(self.lock());
    }

    fn admit(&self, mut shared: MutexGuard<'_, Shared>) {
        shared.commands.decide(Instant::now());
        self.start_admitted(shared);
    }

    fn start_admitted(&self, mut shared: MutexGuard<'_, Shared>) {
        let admitted = std::mem::take(&mut shared.commands.queue.admitted);
        drop(shared);
        for waiter in admitted {
            self.scheduler.end_delay(waiter.task, waiter.lacks_memory_since.is_some());
        }
    }

    /// Registers a command before it starts: a process whose marker belongs to no registered
    /// command is left alone.
    pub(crate) fn add(self: &Arc<Self>, command: NewCommand) -> MonitorHandle {
        let now = Instant::now();
        let mut shared = self.lock();
        if shared.sample_due.is_none() {
            let Commands { kernel_kills, surroundings, .. } = &mut shared.commands;
            kernel_kills.skip_past_kills(surroundings.memory.as_ref(), now);
        }
        let number = command.entry.number;
        let id = shared.commands.add(command, now);
        // The new command leaves the other commands less room, so sample them sooner too.
        if let Some(wait) = shared.commands.next_sample(now) {
            self.schedule_sample_by(&mut shared, now + wait);
        }
        MonitorHandle { monitor: Arc::clone(self), id, number }
    }

    /// Makes the next sample due at `due` at the latest, but not before the pause after the
    /// previous sample is over.
    fn schedule_sample_by(&self, shared: &mut Shared, due: Instant) {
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
                    self.start_admitted(shared);
                    self.lock()
                }
            }
        }
    }

    pub fn totals(&self) -> MemoryTotals {
        self.lock().commands.totals
    }

    /// `None` if the run is too short for a measurement.
    pub fn processor_use(&self) -> Option<ProcessorUse> {
        self.lock().commands.load.total
    }

    /// How many commands may run at once. Under `-j auto`, that depends on the load of the present
    /// ones.
    pub fn jobs(&self) -> usize {
        let commands = &self.lock().commands;
        commands.load.jobs.unwrap_or(commands.surroundings.limits.usual_jobs().get())
    }

    pub(crate) fn waits_for_processors(&self) -> bool {
        self.lock().commands.queue.first_wait == Some(StartObstacle::Processors)
    }

    /// Takes the labels of the commands that have succeeded, although the kernel has killed an
    /// unknown process while they ran.
    pub(crate) fn take_doubted(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().commands.kernel_kills.doubted)
    }

    /// The running commands, the oldest first.
    pub fn running(&self) -> Vec<CommandSnapshot> {
        let commands = &self.lock().commands;
        let now = Instant::now();
        let running = |command: &MonitoredCommand| CommandSnapshot {
            number: command.entry.number,
            started: command.started,
            ran: command.ran(now),
            used_bytes: command.tree.used_bytes(),
            reserved_bytes: commands.accounts[command.entry.number].reserved_bytes(),
            paused_for: command.paused_for(),
            is_killed: command.entry.state == EntryState::Evicted,
        };
        commands.all.iter().map(running).collect()
    }

    /// The ledger entry of each running command, and how long the command has used or waited for a
    /// processor.
    pub(crate) fn entries(&self) -> Vec<(Entry, Option<Duration>)> {
        let commands = &self.lock().commands;
        let measured = |command: &MonitoredCommand| {
            let mut entry = Entry { used_bytes: command.tree.used_bytes(), ..command.entry };
            if entry.is_guess {
                entry.need_bytes =
                    entry.need_bytes.min(commands.accounts[entry.number].reserved_bytes());
            }
            (entry, Some(command.tree.wanted_time()))
        };
        commands.all.iter().map(measured).collect()
    }

    pub(crate) fn set_others(&self, others: OtherCallers) {
        let mut shared = self.lock();
        let earlier = std::mem::replace(&mut shared.commands.surroundings.others, others);
        if shared.commands.all.is_empty() {
            shared.commands.measure_machine();
        } else if !earlier.rivals.is_empty() {
            self.schedule_sample_by(&mut shared, Instant::now());
        }
    }

    pub(crate) fn with_peaks<T>(&self, use_peaks: impl FnOnce(&mut Peaks) -> T) -> T {
        use_peaks(&mut self.lock().commands.accounts.peaks)
    }

    /// The total memory that the commands have reserved.
    pub fn reserved_bytes(&self) -> u64 {
        self.lock().commands.reserved_bytes()
    }

    /// The expected size of the first command that waits for memory, and the reason.
    pub fn blocked(&self) -> Option<(u64, Bound)> {
        let commands = &self.lock().commands;
        commands
            .queue
            .blocked
            .map(|(number, bound)| (commands.accounts[number].reserved_bytes(), bound))
    }

    /// The condition that the next command waits for, if it waits because the machine is short of
    /// memory.
    pub fn shortage(&self) -> Option<Shortage> {
        let (bytes, _) = self.blocked().filter(|(_, bound)| *bound == Bound::Machine)?;
        let surroundings = &self.lock().commands.surroundings;
        let is_stalled = surroundings.others.is_stalled;
        Some(if is_stalled {
            Shortage::Stalls
        } else {
            Shortage::Free(bytes + surroundings.machine_reserve_bytes)
        })
    }

    /// The total time for which a [shortage](Self::shortage) has delayed commands.
    pub fn machine_delay(&self) -> Duration {
        self.lock().commands.queue.machine_delay
    }

    pub fn is_machine_short(&self) -> bool {
        let surroundings = &self.lock().commands.surroundings;
        surroundings.is_short || surroundings.others.is_stalled
    }

    /// Whether other programs leave at least `bytes` of memory to Tripod's commands; true if that
    /// is unknown.
    pub(crate) fn machine_has(&self, bytes: u64) -> bool {
        let commands = &mut self.lock().commands;
        commands.measure_machine();
        commands.surroundings.capacity_bytes.is_none_or(|capacity_bytes| capacity_bytes >= bytes)
    }

    /// The number of the first command that was allowed to continue beyond the run's budget.
    pub(crate) fn first_beyond_budget(&self) -> Option<u64> {
        self.lock().commands.first_beyond_budget
    }

    /// The time that counts against the timeout of a command. Pauses and the time under Ctrl-Z do
    /// not, and neither does the time that the further commands of `-j auto` have taken from it.
    pub(crate) fn ran(&self, number: u64) -> Duration {
        let commands = &mut self.lock().commands;
        let now = commands.suspended.unwrap_or_else(Instant::now);
        commands
            .numbered(number)
            .map(|it| it.ran(now).saturating_sub(it.crowded_out))
            .unwrap_or_default()
    }

    /// Pauses or resumes all commands, for Ctrl-Z and `fg`.
    pub fn set_suspended(&self, is_suspended: bool) {
        let now = Instant::now();
        let mut shared = self.lock();
        shared.commands.set_suspended(is_suspended, now);
        if !is_suspended {
            self.schedule_sample_by(&mut shared, now);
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

/// The marker of a process that belongs to the run but to no command, such as a check whether a
/// service is ready.
pub fn helper_marker() -> String {
    marker_prefix(own_id()) + "helper"
}

/// The environment variables that give a process its `marker`. They include the markers of the
/// enclosing runs, so that a later run that cleans up after one of those also finds the process.
pub fn marking(marker: &str) -> impl Iterator<Item = (OsString, OsString)> {
    let outer = Vec::from_iter([OUTER_MARKERS, MARKER].into_iter().flat_map(std::env::var));
    let outer = (!outer.is_empty()).then(|| (OUTER_MARKERS.into(), outer.join(" ").into()));
    [(MARKER.into(), marker.into())].into_iter().chain(outer)
}

/// The beginning of the markers of the process `runner`. Those of `tripod parallel` and `xargs`
/// begin with a zero, so that no later run takes their processes for its own.
fn marker_prefix(runner: i32) -> String {
    format!("{}{runner}-", if follows_gnu() { "0" } else { "" })
}

/// Kills the commands of an earlier `runner` process, which was killed together with its
/// supervisor. Returns the number of processes.
pub fn kill_leftovers_of(runner: Option<i32>) -> usize {
    let Some(runner) = runner else { return 0 };
    // The runner process releases its lock while it exits. If a process with its ID lives on, the
    // ID has been reused. The new process may have commands of its own, so only processes that are
    // older than it are killed.
    let is_reused = !table::is_exiting(runner) && table::is_alive(runner);
    let started_before = is_reused.then(|| table::start_tick(runner).unwrap_or(0));
    let names = &[MARKER, OUTER_MARKERS];
    let prefix = &marker_prefix(runner);
    table::kill_marked(table::Mark { names, prefix, started_before })
}

/// Whether `marker` belongs to this run.
fn is_own(marker: &str) -> bool {
    marker.starts_with(&marker_prefix(own_id()))
}
