//! Measures the memory of the running commands, and enforces their reservations.
//!
//! A command that exceeds its reservation gets more if the budget has room. Otherwise it is paused,
//! so that it stops growing, and the youngest command over its reservation is killed, because it
//! loses the least work. Its memory goes first to the paused commands, the oldest first, and only
//! the rest to commands that have not started. The run then queues the killed command again.
//!
//! The monitor has its own thread, with a priority as high as the system allows, so that commands
//! that use every processor do not delay it.
//!
//! A failed measurement (a shortage of file descriptors) triggers no action: the command is neither
//! paused nor resumed, and is measured again at once. **No command stays paused forever**: after
//! each complete sample, every paused command that fits resumes, and one of the others is killed
//! unless a killed one is still ending. `run_state` ensures that signals arrive.
//!
//! Commands can grow unnoticed between two samples. To limit that, samples become more frequent as
//! a growing command approaches its reservation while the budget has little room for more.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tripod::{Budget, TaskContext};
use tripod_os::process::cgroup::CommandGroup;
use tripod_os::process::descriptors;
use tripod_os::process::tree::{self, TreeUsage};
use tripod_os::process::urgency;
use tripod_os::signal::Signal;

use super::SPARE_FRACTION;
pub use monitored_command::Usage;
use monitored_command::{MonitoredCommand, Phase};
use orphans::Orphans;
use sample_interval::SAMPLE_INTERVAL_MIN;

mod monitored_command;
mod orphans;
mod run_state;
mod sample_interval;
mod starting;

/// The environment variable that identifies the command of a process, even if the process has lost
/// its parent.
pub const MARKER: &str = "TRIPOD_TASK";

/// The running commands and their memory.
#[derive(Debug)]
pub struct MemoryMonitor {
    state: Mutex<State>,
    /// Notified when the next sample becomes due earlier.
    hastened: Condvar,
}

#[derive(Debug)]
struct State {
    budget: Budget,
    /// In the order in which they were started: the youngest is last.
    commands: Vec<MonitoredCommand>,
    started: u64,
    totals: Totals,
    orphans: Orphans,
    /// When the next sample is due; `None` while nothing runs.
    sample_due: Option<Instant>,
    /// Whether the user has suspended the run.
    suspended: bool,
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

/// The data that the monitor needs for a command.
#[derive(Debug)]
pub struct Subject {
    pub number: u64,
    /// The value of [`MARKER`] in its environment, from [`own_marker`].
    pub marker: String,
    pub context: TaskContext,
    pub group: Option<Arc<CommandGroup>>,
}

/// Registers a command with the monitor until dropped.
#[derive(Debug)]
pub struct MonitorHandle {
    monitor: Arc<MemoryMonitor>,
    id: u64,
}

impl MemoryMonitor {
    /// Starts a thread that monitors the commands whose reservations count against `budget`. It has
    /// its own file descriptors, because the threads that start commands may use up all others.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(budget: Budget) -> io::Result<Arc<Self>> {
        let state = Mutex::new(State::new(budget));
        let monitor = Arc::new(Self { state, hastened: Condvar::new() });
        let watching = Arc::clone(&monitor);
        let (ready, is_ready) = mpsc::channel();
        let thread = std::thread::Builder::new().name("watch".to_owned());
        thread.spawn(move || {
            let urgency = urgency::raise();
            let descriptors = descriptors::own_table();
            // The receiver is gone if the run was cancelled meanwhile.
            let _ = ready.send(());
            tracing::debug!(?urgency, ?descriptors, "watching memory");
            watching.run();
        })?;
        // Wait until then before starting the first command, because its pipes would stay open in
        // the table.
        let _ = is_ready.recv();
        Ok(monitor)
    }

    /// A monitor without a thread, because the thread would keep the pipes of other tests open.
    #[cfg(test)]
    pub(super) fn idle(budget: Budget) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(State::new(budget)), hastened: Condvar::new() })
    }

    /// Registers a command before it starts: a process whose marker belongs to no registered
    /// command counts as a leftover.
    pub fn add(self: &Arc<Self>, subject: Subject) -> MonitorHandle {
        let now = Instant::now();
        let mut state = self.lock();
        state.started += 1;
        let id = state.started;
        state.commands.push(MonitoredCommand::new(id, subject, now));
        // Also for the others, which have less room now.
        if let Some(wait) = state.next_sample() {
            self.hasten(&mut state, now + wait);
        }
        MonitorHandle { monitor: Arc::clone(self), id }
    }

    /// Makes the next sample due at `due` at the latest.
    fn hasten(&self, state: &mut State, due: Instant) {
        if state.sample_due.is_none_or(|planned| due < planned) {
            state.sample_due = Some(due);
            self.hastened.notify_one();
        }
    }

    /// Samples the commands forever.
    fn run(&self) {
        let mut state = self.lock();
        loop {
            let now = Instant::now();
            state = match state.sample_due {
                None => self.hastened.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some(due) if now < due => {
                    let woken = self.hastened.wait_timeout(state, due - now);
                    woken.unwrap_or_else(PoisonError::into_inner).0
                }
                Some(_) => {
                    let wait = state.sample(now);
                    // Even after a slow sample, leave the processor and the lock to others for a
                    // moment.
                    let earliest = Instant::now() + SAMPLE_INTERVAL_MIN;
                    state.sample_due = wait.map(|wait| earliest.max(now + wait));
                    state
                }
            }
        }
    }

    pub fn totals(&self) -> Totals {
        self.lock().totals
    }

    /// The name of a leftover that was killed since the last call, and whose command is unknown.
    pub(super) fn take_killed_stray(&self) -> Option<String> {
        self.lock().orphans.killed_stray.take()
    }

    /// The running commands, the oldest first.
    pub fn running(&self) -> Vec<Running> {
        let running = |command: &MonitoredCommand| Running {
            number: command.number,
            started: command.started,
            used_bytes: command.usage.used_bytes,
            reserved_bytes: command.reserved_bytes(),
        };
        self.lock().commands.iter().map(running).collect()
    }

    /// Kills a command to be rerun, because system memory is almost exhausted: the youngest of
    /// those that use at least half the average, since the others would not free much. Never the
    /// only command, and only one at a time.
    pub fn make_room(&self) {
        let mut guard = self.lock();
        let State { commands, orphans, .. } = &mut *guard;
        if commands.len() < 2 || commands.iter().any(|command| command.run_state.is_killed()) {
            return;
        }
        let used_bytes: u64 = commands.iter().map(|command| command.usage.used_bytes).sum();
        let least_bytes = used_bytes / commands.len() as u64 / 2;
        let is_worth_it = |command: &&mut MonitoredCommand| {
            command.is_held_to_reservation() && command.usage.used_bytes >= least_bytes
        };
        if let Some(command) = commands.iter_mut().rev().find(is_worth_it) {
            command.stop(orphans);
        }
    }

    /// Keeps the commands with these numbers paused, and no others, unless they exceed the budget.
    pub(super) fn hold(&self, numbers: &BTreeSet<u64>) {
        let mut state = self.lock();
        let mut has_changed = false;
        for command in &mut state.commands {
            let is_held = numbers.contains(&command.number);
            has_changed |= std::mem::replace(&mut command.is_held, is_held) != is_held;
        }
        if has_changed {
            self.hasten(&mut state, Instant::now());
        }
    }

    /// Kills a command to be rerun.
    pub(super) fn evict(&self, number: u64) {
        let mut guard = self.lock();
        let State { commands, orphans, .. } = &mut *guard;
        let running = commands.iter_mut().filter(|command| command.is_held_to_reservation());
        running
            .filter(|command| command.number == number)
            .for_each(|command| command.stop(orphans));
    }

    /// The processor time of each command so far, by number.
    pub(super) fn processor_times(&self) -> BTreeMap<u64, Duration> {
        let state = self.lock();
        let time = |command: &MonitoredCommand| {
            Some((command.number, command.tree(&state.orphans).ok()?.processor_time()))
        };
        state.commands.iter().filter_map(time).collect()
    }

    /// Pauses or resumes all commands, for Ctrl-Z and `fg`.
    pub fn set_suspended(&self, suspended: bool) {
        let now = Instant::now();
        let mut guard = self.lock();
        let state = &mut *guard;
        state.suspended = suspended;
        for command in &mut state.commands {
            if suspended {
                // A process that this misses keeps running: we stop as well, so there is no next
                // sample to repeat the signal.
                let _ = command.signal(Signal::STOP, &state.orphans);
            } else if !command.run_state.is_paused() {
                command.resume(now);
                command.enforce(&state.orphans);
            }
        }
        if !suspended {
            self.hasten(state, now);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn new(budget: Budget) -> Self {
        Self {
            budget,
            commands: Vec::new(),
            started: 0,
            totals: Totals::default(),
            orphans: Orphans::default(),
            sample_due: None,
            suspended: false,
        }
    }

    /// Measures every command and enforces the reservations. Returns how long after `now` the next
    /// sample is due; `None` when nothing runs.
    fn sample(&mut self, now: Instant) -> Option<Duration> {
        starting::find(&mut self.commands);
        self.orphans.scan_if_due(now, &self.commands, self.started);
        let is_settled = self.enforce_reservations(now);
        let mut unattributed = TreeUsage::default();
        for pid in self.orphans.unattributed() {
            // Only displayed, so a process that cannot be read is skipped.
            let _ = unattributed.add_child_tree(pid);
        }
        let of_commands: u64 = self.commands.iter().map(|c| c.usage.used_bytes).sum();
        self.totals.used_bytes = of_commands + unattributed.rss_bytes;
        self.totals.peak_bytes = self.totals.peak_bytes.max(self.totals.used_bytes);
        if is_settled { self.next_sample() } else { Some(SAMPLE_INTERVAL_MIN) }
    }

    /// How long the commands may go on before one can use up its reservation and its share of the free budget.
    fn next_sample(&self) -> Option<Duration> {
        let share_bytes = self.growth_room_bytes() / self.commands.len().max(1) as u64;
        self.commands.iter().map(|command| command.next_sample(share_bytes)).min()
    }

    /// Measures each command, and extends its reservation if necessary. Pauses commands for which
    /// there is no room, and kills the youngest of them. Returns whether all commands could be
    /// measured and handled.
    fn enforce_reservations(&mut self, now: Instant) -> bool {
        let mut refused = Vec::new();
        let mut all_read = true;
        for index in 0..self.commands.len() {
            let room_bytes = self.growth_room_bytes();
            let command = &mut self.commands[index];
            let is_read = command.measure(now, &self.orphans).is_ok();
            all_read &= is_read;
            if !command.is_held_to_reservation() || (!is_read && !self.suspended) {
                command.enforce(&self.orphans);
            } else if !self.suspended
                && !command.enforce_reservation(now, &self.orphans, room_bytes)
            {
                refused.push(index);
            }
        }
        // One per sample, so that the other commands are measured again soon.
        let is_unclear = |index: &usize| self.commands[*index].is_shared_unclear();
        if let Some(unclear) = refused.iter().position(is_unclear) {
            let index = refused[unclear];
            let room_bytes = self.growth_room_bytes();
            if self.commands[index].recheck_reservation(now, &self.orphans, room_bytes) {
                refused.remove(unclear);
            }
        }
        if refused.iter().any(|index| self.commands[*index].is_shared_unclear()) {
            return false;
        }
        // One at a time: the memory of one killed command may be enough for the others.
        if let Some(youngest) = refused.last()
            && !self.commands.iter().any(|command| command.run_state.is_killed())
        {
            self.commands[*youngest].stop(&self.orphans);
        }
        all_read
    }

    /// The part of the budget into which commands can grow. Some is kept free while several run.
    fn growth_room_bytes(&self) -> u64 {
        let spare_bytes = match self.commands.len() {
            0 | 1 => 0,
            _ => self.budget.limit_bytes() / SPARE_FRACTION,
        };
        let growth_limit_bytes = self.budget.limit_bytes() - spare_bytes;
        growth_limit_bytes.saturating_sub(self.budget.used_bytes())
    }

    /// Gives the reservation of the ended command `id` to the paused commands. Returns whether
    /// there are any.
    fn hand_over(&mut self, id: u64) -> bool {
        let position = self.commands.iter().position(|command| command.id == id);
        let Some(index) = position else { return false };
        let ended = self.commands.remove(index);
        let Some(reservation) = ended.context.memory() else { return false };
        let paused = || {
            self.commands.iter().filter(|command| command.run_state.is_paused() && !command.is_held)
        };
        paused().for_each(|command| command.take_from(reservation));
        paused().next().is_some()
    }
}

/// The marker of an attempt at a command. Processes of other runs have other markers and are left
/// alone: this run may itself be a command of another.
pub fn own_marker(number: u64, attempt: u32) -> String {
    format!("{}-{number}-{attempt}", std::process::id())
}

/// Kills the commands of a process that has ended without doing so, because both of its kind were killed at once.
pub fn kill_leftovers_of(runner: Option<i32>) {
    // A process that is alive is another one, which has reused the ID.
    if let Some(runner) = runner.filter(|runner| !tree::is_alive(*runner)) {
        tree::kill_marked(MARKER, &format!("{runner}-"));
    }
}

fn is_own(marker: &str) -> bool {
    let own = std::process::id().to_string();
    marker.strip_prefix(&own).is_some_and(|rest| rest.starts_with('-'))
}

impl MonitorHandle {
    /// A callback that receives the process ID of the command as soon as it is known.
    pub fn on_start(&self) -> impl FnOnce(i32) + Send + 'static {
        let (monitor, id) = (Arc::clone(&self.monitor), self.id);
        move |pid| {
            let mut state = monitor.lock();
            let command = state.commands.iter_mut().find(|command| command.id == id);
            // The command may already have ended and been reaped.
            if let Some(command) = command.filter(|command| command.phase != Phase::Ended) {
                command.phase = Phase::Running(pid);
            }
        }
    }

    /// Records that the process `pid` was reaped, and returns the roots of the trees that it has left behind. They
    /// count as the command until it has [`exited`](Self::exited).
    pub fn leftovers(&self, pid: i32) -> Vec<i32> {
        self.with(|command, _| command.phase = Phase::Finishing(pid));
        self.stop_leftovers();
        self.with(|command, orphans| orphans.of(command).collect()).unwrap_or_default()
    }

    /// Whether the command is paused for memory.
    pub fn is_paused(&self) -> bool {
        self.with(|command, _| command.run_state.is_paused()).unwrap_or(false)
    }

    /// Records that the command has ended, so that its remaining processes are killed.
    pub fn exited(&self) {
        self.with(|command, _| command.phase = Phase::Ended);
    }

    /// Kills leftover processes of ended commands, without waiting for the next sample.
    pub fn stop_leftovers(&self) {
        let mut guard = self.monitor.lock();
        let state = &mut *guard;
        state.orphans.scan(Instant::now(), &state.commands, state.started);
    }

    /// Sends `signal` to all processes of the command.
    pub fn signal(&self, signal: Signal) {
        self.with(|command, orphans| command.signal(signal, orphans));
    }

    /// The memory use of the command so far.
    pub fn usage(&self) -> Usage {
        self.with(|command, _| command.usage).unwrap_or_default()
    }

    /// Whether the command was killed because the budget had no room for it.
    pub fn was_stopped(&self) -> bool {
        self.with(|command, _| command.run_state.is_killed()).unwrap_or(false)
    }

    /// Removes an ended command. Paused commands get its reservation before any command that has
    /// not started.
    pub fn end(self) {
        let mut state = self.monitor.lock();
        if state.hand_over(self.id) {
            // The next sample resumes the commands that now fit; for the others, another one may
            // have to be killed.
            self.monitor.hasten(&mut state, Instant::now());
        }
    }

    fn with<T>(&self, use_command: impl FnOnce(&mut MonitoredCommand, &Orphans) -> T) -> Option<T> {
        let mut guard = self.monitor.lock();
        let state = &mut *guard;
        let command = state.commands.iter_mut().find(|command| command.id == self.id)?;
        Some(use_command(command, &state.orphans))
    }
}

impl Drop for MonitorHandle {
    fn drop(&mut self) {
        self.monitor.lock().commands.retain(|command| command.id != self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::num::NonZeroUsize;
    use std::os::unix::process::CommandExt;
    use std::process::{Child, Command, Stdio};

    use tripod::{Drain, Tripod};

    use super::monitored_command::tests::{command, context};
    use super::*;

    /// A waiting process that uses more than a page of memory. It has reported that it is running,
    /// because during an exec it uses none.
    pub(super) fn waiting_shell() -> Child {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "echo up; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.process_group(0).spawn().unwrap();
        let mut said = String::new();
        BufReader::new(shell.stdout.take().unwrap()).read_line(&mut said).unwrap();
        assert_eq!(said, "up\n");
        shell
    }

    #[tokio::test]
    async fn the_more_room_the_budget_has_the_later_commands_are_looked_at_again() {
        const MIB: u64 = 1 << 20;
        let mut waits = Vec::new();
        for (budget_bytes, commands) in [(MIB, 1), (64 * MIB, 2), (64 * MIB, 1), (1024 * MIB, 1)] {
            let tripod = Tripod::builder().memory_budget_bytes(budget_bytes);
            let tripod = tripod.concurrency(NonZeroUsize::new(2).unwrap()).build().unwrap();
            let mut state = State::new(tripod.memory().root().clone());
            for id in 1..=commands {
                let context = context(&tripod, MIB).await;
                state.commands.push(command(id, &context, Phase::Starting));
            }
            waits.push(state.next_sample().unwrap());
            tripod.shutdown(Drain::Now).await;
        }
        assert_eq!((waits[0], waits[3]), (SAMPLE_INTERVAL_MIN, Duration::from_millis(50)));
        assert!(waits.is_sorted_by(|one, next| one < next), "{waits:?}");
    }

    // If shared memory were measured again after 100 ms, and measuring all commands took
    // longer than that, all would stay paused forever.
    #[tokio::test]
    async fn when_all_are_over_one_is_stopped_however_long_it_takes_to_look_at_them() {
        const COMMANDS: usize = 5;
        let tripod = Tripod::builder()
            .memory_budget_bytes(4096)
            .concurrency(NonZeroUsize::new(COMMANDS).unwrap())
            .build()
            .unwrap();
        let mut state = State::new(tripod.memory().root().clone());
        let mut shells: Vec<_> = (0..COMMANDS).map(|_| waiting_shell()).collect();
        for (id, shell) in (1..).zip(&shells) {
            let phase = Phase::Running(i32::try_from(shell.id()).unwrap());
            let context = context(&tripod, 4096 / COMMANDS as u64).await;
            state.commands.push(command(id, &context, phase));
        }
        let start = Instant::now();
        let samples = (0..).map(|seconds| start + Duration::from_secs(seconds));
        let settled: Vec<_> =
            samples.take(COMMANDS).map(|now| state.enforce_reservations(now)).collect();
        assert_eq!(settled, [false, false, false, false, true], "one is looked into at a time");
        assert!(
            state
                .commands
                .iter()
                .all(|command| command.run_state.is_paused() || command.run_state.is_killed())
        );
        let stopped = |state: &State| -> Vec<bool> {
            state.commands.iter().map(|command| command.run_state.is_killed()).collect()
        };
        let youngest = [false, false, false, false, true];
        assert_eq!(stopped(&state), youngest);
        assert!(state.enforce_reservations(start + Duration::from_secs(60)));
        assert_eq!(stopped(&state), youngest, "not another before that one is gone");
        for (shell, command) in shells.iter_mut().zip(&mut state.commands) {
            command.stop(&state.orphans);
            shell.wait().unwrap();
        }
        tripod.shutdown(Drain::Now).await;
    }
}
