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

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tripod_machine::estimates::Peaks;
use tripod_machine::rules::bankers_algorithm::{Bound, StartObstacle};
use tripod_machine::rules::{Entry, EntryState};
use tripod_machine::tuning;
use tripod_os::capacity::MemoryGauge;
use tripod_os::process::{descriptor_table, thread_priority};

use crate::limits::RunnerLimits;
use command::MonitoredCommand;
pub(crate) use command::NewCommand;
use commands::Commands;
pub use commands::{MemoryTotals, ProcessorUse};
pub(crate) use handle::MonitorHandle;
pub(crate) use surroundings::OtherCallers;
pub(crate) use ticket::{AdmissionFacts, Ticket};
pub use warm::WarmUsage;

mod command;
mod commands;
mod deadlines;
mod files;
mod handle;
mod kernel_kills;
mod orphans;
mod pace;
mod queue;
mod starting;
mod surroundings;
mod termination;
mod ticket;
mod warm;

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
    /// The end of the monitor's pause after its last sample. No sample begins before this time.
    rested: Instant,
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

impl MemoryMonitor {
    /// Starts a thread that monitors the commands within these `limits`. The thread has its own
    /// table of file descriptors, because the threads that start commands may fill the shared
    /// table.
    ///
    /// # Errors
    /// If the system refuses to create a thread.
    pub(crate) fn start(limits: RunnerLimits, peaks: Peaks) -> io::Result<Arc<Self>> {
        let monitor = Self::idle(limits, peaks);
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
    pub(crate) fn idle(limits: RunnerLimits, peaks: Peaks) -> Arc<Self> {
        let shared = Mutex::new(Shared {
            commands: Commands::new(limits, peaks),
            sample_due: None,
            rested: Instant::now(),
        });
        Arc::new(Self { shared, rescheduled: Condvar::new() })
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
        // A command that was cancelled meanwhile does not listen.
        admitted.into_iter().for_each(|admit| _ = admit.send(()));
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

    /// Whether the rule has yet to admit this command.
    pub(crate) fn is_queued(&self, number: u64) -> bool {
        self.lock().commands.queue.has(number)
    }

    /// How many commands had to wait for memory when their turn came.
    pub fn memory_waits(&self) -> u64 {
        self.lock().commands.queue.memory_waits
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
