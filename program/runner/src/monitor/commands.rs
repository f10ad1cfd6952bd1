//! One sample of all running commands: measure them, ask the rule, and carry out the verdicts.
//!
//! If a measurement fails for a shortage of file descriptors, the previous measurement is used,
//! nothing is killed, and the command is measured again at once.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tripod_machine::estimates::Peaks;
use tripod_machine::gauge::GaugeReading;
use tripod_machine::rules::EntryState;
use tripod_machine::rules::accounts::{AccountStage, Accounts, RunLimits};
use tripod_machine::rules::bankers_algorithm::{Bound, Verdict};
use tripod_machine::tuning;
use tripod_os::capacity;
use tripod_os::process::locks::{CommandFiles, Locks};
use tripod_os::process::table::{self, Processes};
use tripod_os::signal::{self, SIGCONT};

use super::command::{
    CommandPhase, MonitoredCommand, NewCommand, OomKillEvidence, unknown_children,
};
use super::kernel_kills::KernelKills;
use super::orphans::Orphans;
use super::pace::{Pacer, SAMPLE_INTERVAL_MAX, SAMPLE_INTERVAL_MIN, SampleScope};
use super::queue::StartQueue;
use super::starting;
use super::surroundings::MachineView;
use crate::limits::RunnerLimits;
use load::LoadMeter;
pub use load::ProcessorUse;

mod load;

/// The longest interval while a command may be growing.
const GROWING_SAMPLE_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// A command that has stopped growing may suddenly grow again at this rate. So the less room it
/// has, the sooner it is measured again.
const BURST_BYTES_PER_MS: u64 = 2 << 20;
const STEADY_SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// A command that the kernel holds at its limit is in no danger. It is measured so seldom that
/// samples take at most one part in this many of a processor, but at least once per
/// [`SAMPLE_INTERVAL_MAX`].
const UNHURRIED_PARTS: u32 = 20;

/// With more commands than this, a sample takes milliseconds, during which no command can start or
/// end. The monitor then pauses after each sample for about as long as the sample took.
const MANY_COMMANDS: usize = 64;

/// The memory of all commands of this run together, as of the last sample.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct MemoryTotals {
    /// The budget of the run at present.
    pub budget_bytes: u64,
    pub used_bytes: u64,
    pub peak_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Commands {
    pub(super) accounts: Accounts,
    pub(super) queue: StartQueue,
    pub(super) surroundings: MachineView,
    /// The running commands, in the order in which they were started.
    pub(super) all: Vec<MonitoredCommand>,
    started: u64,
    /// The number of the first command that was allowed to continue beyond the run's budget.
    pub(super) first_beyond_budget: Option<u64>,
    pub(super) totals: MemoryTotals,
    pub(super) orphans: Orphans,
    pub(super) kernel_kills: KernelKills,
    pub(super) load: LoadMeter,
    locks: Locks,
    pacer: Pacer,
    /// The ID that the kernel had last given out at the latest calm sample.
    newest_id: Option<i32>,
    /// When the connections of tasks to servers were last compared.
    pub(super) servers_compared: Option<Instant>,
    /// How long the latest samples have taken, on average. A pause comes at least that late.
    sample_time: Duration,
    /// Since when the user has suspended the run.
    pub(super) suspended: Option<Instant>,
}

impl Commands {
    pub(super) fn new(limits: RunnerLimits, peaks: Peaks) -> Self {
        Self {
            accounts: Accounts::new(peaks),
            queue: StartQueue::default(),
            surroundings: MachineView::new(limits),
            all: Vec::new(),
            started: 0,
            first_beyond_budget: None,
            totals: MemoryTotals::default(),
            orphans: Orphans::default(),
            kernel_kills: KernelKills::default(),
            load: LoadMeter::default(),
            locks: Locks::default(),
            pacer: Pacer::default(),
            newest_id: None,
            servers_compared: None,
            sample_time: Duration::ZERO,
            suspended: None,
        }
    }

    /// Adds a command that is about to start, and returns its ID.
    pub(super) fn add(&mut self, command: NewCommand, now: Instant) -> u64 {
        self.started += 1;
        let mut command = MonitoredCommand::new(self.started, command, now);
        let account = &mut self.accounts[command.entry.number];
        account.start(command.entry.started);
        if account.request.prior.known().is_none() {
            command.files.input_bytes = account.request.features.input_bytes;
        }
        // Until its first verdict, the command may use its own reservation and all unreserved
        // memory.
        let room_bytes = account.reserved_bytes() + self.unreserved_bytes();
        command.verdict = Verdict::Run { room_bytes };
        self.all.push(command);
        self.started
    }

    pub(super) fn get(&mut self, id: u64) -> Option<&mut MonitoredCommand> {
        self.all.iter_mut().find(|command| command.id == id)
    }

    pub(super) fn numbered(&mut self, number: u64) -> Option<&mut MonitoredCommand> {
        self.all.iter_mut().find(|command| command.entry.number == number)
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<MonitoredCommand> {
        Some(self.all.remove(self.all.iter().position(|command| command.id == id)?))
    }

    pub(super) fn has_paused(&self) -> bool {
        self.all.iter().any(|command| command.paused_for().is_some())
    }

    pub(super) fn reserved_bytes(&self) -> u64 {
        self.accounts.holders().map(|account| account.reserved_bytes()).sum()
    }

    pub(super) fn unreserved_bytes(&self) -> u64 {
        self.surroundings.budget_bytes().saturating_sub(self.reserved_bytes())
    }

    fn used_bytes(&self) -> u64 {
        self.all.iter().map(|command| command.tree.used_bytes()).sum()
    }

    pub(super) fn measure_machine(&mut self) {
        self.surroundings.measure(self.used_bytes());
        self.surroundings.tmpfs_bytes = self.all.iter().map(|it| it.tree.tmpfs_bytes()).sum();
        self.totals.budget_bytes = self.surroundings.budget_bytes();
    }

    /// Asks the rule. Admits the commands that may start, and returns the verdicts on the others.
    pub(super) fn decide(&mut self, now: Instant) -> BTreeMap<u64, Verdict> {
        let orders = self.within_limits(Accounts::decide);
        self.queue.update(&orders.starts, now);
        orders.verdicts
    }

    pub(super) fn within_limits<T>(
        &mut self,
        ask: impl FnOnce(&mut Accounts, &RunLimits<'_>) -> T,
    ) -> T {
        let MachineView { limits, others, .. } = &self.surroundings;
        let limits = RunLimits {
            pools: &self.surroundings.pools(),
            rivals: &others.rivals,
            jobs: limits.jobs.get(),
            processors: limits.processors,
            is_stalled: others.is_stalled,
            unseen_bytes: self.sample_time.as_millis() as u64 * BURST_BYTES_PER_MS,
        };
        ask(&mut self.accounts, &limits)
    }

    /// Pauses or resumes all commands, for Ctrl-Z and `fg`.
    pub(super) fn set_suspended(&mut self, is_suspended: bool, now: Instant) {
        if is_suspended {
            self.suspended.get_or_insert(now);
        } else if let Some(since) = self.suspended.take() {
            self.all.iter_mut().for_each(|command| command.skip_suspension(since, now));
            // Ctrl-Z also reaches a child that has not left this process group yet. It then stops
            // in its new group, before its start returns, and `fg` misses it.
            let is_of_command = |pid: &i32| self.all.iter().any(|it| it.tree.pids().contains(pid));
            let others = unknown_children(&self.all).unwrap_or_default().into_iter();
            others.filter(|pid| !is_of_command(pid)).for_each(|pid| signal::send(pid, SIGCONT));
        }
        for command in &mut self.all {
            if is_suspended {
                // A process that escapes this pause keeps running, because this program stops as
                // well and cannot repeat the signal.
                command.tree.suspend(now);
            } else if command.entry.state == EntryState::Running {
                command.tree.resume(now);
            }
        }
    }

    /// Takes a sample. Returns how long after `now` the next one is due; `None` when nothing runs.
    pub(super) fn sample(&mut self, now: Instant) -> Option<Duration> {
        starting::find(&mut self.all);
        self.orphans.scan_if_due(now, &mut self.all);
        self.count_threads_if_due(now);
        let is_settled = self.enforce(now);
        let mut unattributed = Processes::default();
        for pid in self.orphans.unattributed() {
            // Only displayed, so a process that cannot be read is skipped.
            let _ = unattributed.add_child_tree(pid);
        }
        self.totals.used_bytes = self.used_bytes() + unattributed.used_bytes;
        self.totals.peak_bytes = self.totals.peak_bytes.max(self.totals.used_bytes);
        let of_commands =
            if is_settled { self.next_sample(now) } else { Some(SAMPLE_INTERVAL_MIN) };
        let of_count = self.count_due().filter(|_| self.awaits_count());
        of_commands.into_iter().chain(of_count.map(|due| due.saturating_duration_since(now))).min()
    }

    /// How long the monitor leaves the processor and the lock to other threads. `took` is the
    /// duration of the last sample.
    pub(super) fn rest_after(&self, took: Duration) -> Duration {
        if self.all.len() > MANY_COMMANDS {
            took.clamp(SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX)
        } else {
            SAMPLE_INTERVAL_MIN
        }
    }

    /// Returns how long after `now` the next sample is due, which is when a command could have used
    /// up its share of the free memory. Also asks the kernel to hold each command at that size,
    /// where possible.
    pub(super) fn next_sample(&mut self, now: Instant) -> Option<Duration> {
        let growing = self.all.iter().filter(|command| !command.is_steady()).count().max(1) as u64;
        let used_bytes = self.used_bytes();
        let strict_bytes = self.surroundings.limits.strict_bytes();
        let limit_bytes = self.surroundings.pools().iter().map(|pool| pool.limit_bytes).min()?;
        let unhurried = (self.sample_time * UNHURRIED_PARTS).min(SAMPLE_INTERVAL_MAX);
        let interval = |command: &mut MonitoredCommand| {
            let room_bytes = match command.verdict {
                Verdict::Run { room_bytes } => room_bytes / growing,
                Verdict::Overrun(_) => limit_bytes.saturating_sub(used_bytes),
                Verdict::Pause(_) | Verdict::Kill(_) => 0,
            };
            let own_bytes = command.tree.used_bytes();
            let soft_bytes = own_bytes.saturating_add(room_bytes);
            let hard_bytes =
                strict_bytes.map_or(u64::MAX, |it| own_bytes + it.saturating_sub(used_bytes));
            command.tree.limit(soft_bytes);
            command.tree.limit_by_kernel(soft_bytes, hard_bytes);
            let is_safe = matches!(command.verdict, Verdict::Run { .. })
                && command.tree.is_limited_by_kernel();
            let shortest = if is_safe { unhurried } else { Duration::ZERO };
            if let Some(time) =
                command.tree.time_to_limit().filter(|_| command.phase() != CommandPhase::Ended)
            {
                return time.clamp(SAMPLE_INTERVAL_MIN, GROWING_SAMPLE_INTERVAL_MAX).max(shortest);
            }
            let burst = Duration::from_millis(room_bytes / BURST_BYTES_PER_MS).max(shortest);
            let time = if command.tree.is_still() { SAMPLE_INTERVAL_MAX } else { burst };
            command.due =
                command.due.min(now + time.clamp(STEADY_SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX));
            command.due.saturating_duration_since(now)
        };
        self.all.iter_mut().map(interval).min()
    }

    /// How far the known sizes of the commands may be off together; `None` while the rule holds any
    /// command back.
    fn tolerance_bytes(&self) -> Option<u64> {
        let room_of = |command: &MonitoredCommand| match command.verdict {
            _ if command.is_being_terminated() || command.tree.is_resuming() => None,
            Verdict::Run { room_bytes } => Some(room_bytes),
            Verdict::Overrun(_) | Verdict::Pause(_) | Verdict::Kill(_) => None,
        };
        let room_bytes =
            self.all.iter().try_fold(u64::MAX, |min, it| Some(room_of(it)?.min(min)))?;
        let sizes = self.all.iter().map(|command| command.tree.used_bytes());
        (self.queue.blocked.is_none() && self.suspended.is_none())
            .then(|| tuning::unmeasured_bytes_max(sizes, room_bytes))
    }

    /// Measures the commands that this `pace` asks for, and the machine. Returns for each command
    /// whether it was measured, and then whether all measurements succeeded.
    fn measure(&mut self, pace: SampleScope, now: Instant) -> (Vec<bool>, bool) {
        let may_hold_locks = self.has_paused();
        let mut are_measured = vec![false; self.all.len()];
        let mut is_complete = true;
        let has_new_process = pace.is_calm()
            && self.all.iter().any(|command| command.is_warm)
            && std::mem::replace(&mut self.newest_id, table::newest_id()) != self.newest_id;
        let mut measure = |index: usize, command: &mut MonitoredCommand| {
            if !are_measured[index] {
                are_measured[index] = command.measure(may_hold_locks, now);
                is_complete &= are_measured[index];
            }
        };
        for (index, command) in self.all.iter_mut().enumerate() {
            let is_due = match pace {
                SampleScope::Calm { all_measured } => {
                    // The machine's figure stands in for a measurement.
                    command.due = now + SAMPLE_INTERVAL_MAX;
                    // The owner of a warm command wants to know its new processes.
                    (command.is_warm && has_new_process) || command.tree.lags_behind(all_measured)
                }
                // Commands that are nearly due are measured too, so that all commands keep one
                // rhythm.
                SampleScope::Due => {
                    !command.is_steady() || now + STEADY_SAMPLE_INTERVAL_MIN / 2 >= command.due
                }
                SampleScope::All => true,
            };
            if is_due {
                measure(index, command);
            }
        }
        if pace.is_calm() {
            self.note_files(now, measure);
        }
        self.measure_machine();
        self.end_commands_with_losses(now);
        self.find_waits_at_servers(now);
        for (command, _) in self.all.iter().zip(&are_measured).filter(|(_, is)| **is) {
            let observation = command.observation(self.suspended.unwrap_or(now));
            self.accounts[command.entry.number].observe(observation);
        }
        (are_measured, is_complete)
    }

    /// Notes the files and locks of the commands whose notes are oldest. The others have to wait if
    /// they would delay the next sample. `prepare` gets each command with its position, just before
    /// its note.
    fn note_files(&mut self, now: Instant, mut prepare: impl FnMut(usize, &mut MonitoredCommand)) {
        let is_tight = self.all.iter().any(|it| !matches!(it.verdict, Verdict::Run { .. }));
        let mut due = Vec::from_iter(self.all.iter_mut().enumerate().filter(|(_, it)| {
            !it.is_being_terminated() && it.files.is_due(&it.tree, it.ran(now), is_tight, now)
        }));
        due.sort_by_key(|(_, command)| command.files.taken);
        let began = Instant::now();
        for (index, command) in due {
            prepare(index, command);
            let paused = command.paused(now).map(|paused| paused.time).unwrap_or_default();
            command.files.take(&command.tree, paused, now);
            if began.elapsed() > SAMPLE_INTERVAL_MIN {
                break;
            }
        }
        let files = Vec::from_iter(self.all.iter().map(|command| CommandFiles {
            open: command.files.open.iter().collect(),
            is_still: command.paused_for().is_some() && command.is_steady(),
        }));
        for (command, is_holder) in self.all.iter().zip(self.locks.find_holders(&files)) {
            self.accounts[command.entry.number].holds_wanted_lock = is_holder;
        }
    }

    /// Terminates the commands of which the kernel has killed a process. What is left of them would
    /// give a wrong result, or wait for ever. A service stays, since servers replace their
    /// processes.
    fn end_commands_with_losses(&mut self, now: Instant) {
        self.kernel_kills.examine(&mut self.all, self.surroundings.memory.as_ref(), now);
        for command in
            self.all.iter_mut().filter(|command| command.loss == OomKillEvidence::Certain)
        {
            let account = &mut self.accounts[command.entry.number];
            if !account.request.is_service {
                account.stage = AccountStage::Ending;
                command.apply(Verdict::Kill(Bound::Machine), now);
            }
        }
    }

    /// Measures the commands, carries out the verdicts and notes files. Returns false if another
    /// sample has to follow at once.
    fn enforce(&mut self, now: Instant) -> bool {
        let tolerance_bytes = self.tolerance_bytes();
        // Without a tolerance, the commands are measured whatever the machine's figure says.
        let machine_bytes = tolerance_bytes.and_then(|_| capacity::program_bytes());
        let reading = |own_bytes| Some(GaugeReading { machine_bytes: machine_bytes?, own_bytes });
        let pace = self.pacer.next(reading(self.used_bytes()), tolerance_bytes, now);
        let (are_measured, is_complete) = self.measure(pace, now);
        if let Some(reading) =
            reading(self.used_bytes()).filter(|_| pace == SampleScope::All && is_complete)
        {
            self.pacer.gauge.set_baseline(reading);
        }
        let is_settled =
            self.suspended.is_some() || self.carry_out_verdicts(are_measured, now) && is_complete;
        if !pace.is_calm() {
            self.note_files(now, |_, _| {});
            self.sample_time = (self.sample_time * 3 + now.elapsed()) / 4;
        }
        is_settled
    }

    /// Asks the rule, and applies its verdicts. Returns false if a kill has to wait for new
    /// measurements.
    fn carry_out_verdicts(&mut self, are_measured: Vec<bool>, now: Instant) -> bool {
        let verdicts = self.decide(now);
        let is_beyond_budget = self.used_bytes() > self.surroundings.budget_bytes();
        // No command is killed while a measurement that led to the verdict may be old, or too high.
        let is_unconfirmed = self.all.iter().any(|command| command.tree.is_unconfirmed());
        let is_kill_doubted = (are_measured.contains(&false) || is_unconfirmed)
            && verdicts.values().any(|it| matches!(it, Verdict::Kill(_)));
        for (command, is_measured) in self.all.iter_mut().zip(are_measured) {
            let number = command.entry.number;
            let verdict = match verdicts[&number] {
                _ if command.tree.has_cut_call() => Verdict::Kill(Bound::Budget),
                // Records name a pause for the container as one for the machine.
                Verdict::Kill(Bound::Container) if is_kill_doubted => {
                    Verdict::Pause(Bound::Machine)
                }
                Verdict::Kill(bound) | Verdict::Overrun(bound) if is_kill_doubted => {
                    Verdict::Pause(bound)
                }
                verdict => verdict,
            };
            match verdict {
                Verdict::Kill(_) => self.accounts[number].stage = AccountStage::Ending,
                Verdict::Pause(_) => {}
                Verdict::Run { .. } | Verdict::Overrun(_) => self.accounts[number].grant(),
            }
            if verdict == Verdict::Overrun(Bound::Budget) && is_beyond_budget {
                self.first_beyond_budget.get_or_insert(number);
            }
            if is_kill_doubted {
                command.due = now;
            }
            if is_measured || verdict != command.verdict {
                command.apply(verdict, now);
            }
            if self.surroundings.is_critical {
                command.cut_termination_short(now);
            }
        }
        !is_kill_doubted
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::num::NonZeroUsize;
    use std::os::unix::process::CommandExt;
    use std::process::{Child, Command, Stdio};

    use tripod_machine::rules::Entry;
    use tripod_machine::rules::accounts::StartRequest;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// A shell that has run `script`, and waits for the end of its input.
    fn waiting_shell(script: &str) -> Child {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.process_group(0).spawn().unwrap();
        BufReader::new(shell.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        shell
    }

    fn commands(budget_bytes: u64, count: u64) -> Commands {
        let mut commands =
            Commands::new(RunnerLimits::strict(NonZeroUsize::MAX, budget_bytes), Peaks::default());
        for number in 1..=count {
            commands
                .accounts
                .add(number, StartRequest { may_pause: true, ..StartRequest::default() });
            let entry = Entry { number, ..Entry::default() };
            commands.add(NewCommand { entry, ..NewCommand::default() }, Instant::now());
        }
        commands
    }

    #[test]
    fn the_more_room_the_cap_has_the_later_is_the_next_sample() {
        let waits = [(MIB, 1), (64 * MIB, 2), (64 * MIB, 1), (1024 * MIB, 1)].map(
            |(budget_bytes, count)| {
                commands(budget_bytes, count).next_sample(Instant::now()).unwrap()
            },
        );
        assert_eq!((waits[0], waits[3]), (SAMPLE_INTERVAL_MIN, GROWING_SAMPLE_INTERVAL_MAX));
        assert!(waits.is_sorted_by(|one, next| one < next), "{waits:?}");
    }

    #[test]
    fn a_steady_command_is_not_measured_for_the_sake_of_others() {
        // The portable code keeps a scan for a while.
        if tripod_os::portable::is_selected() {
            return tripod_testing::skip("kernel support for /proc");
        }
        let mut shell = waiting_shell("echo up; read line");
        let mut commands = commands(1 << 30, 2);
        commands.all[0].set_running(shell.id().cast_signed());
        let mut now = Instant::now();
        while !commands.all[0].is_steady() {
            now += Duration::from_secs(1);
            commands.measure(SampleScope::All, now);
        }
        shell.wait().unwrap();
        let is_noticed = [SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX].map(|later| {
            commands.measure(SampleScope::Due, now + later);
            commands.all[0].tree.used_bytes() == 0
        });
        assert_eq!(is_noticed, [false, true]);
    }

    #[test]
    fn when_forked_commands_exceed_the_cap_one_is_killed_however_slow_the_samples_are() {
        let script = "held=$(yes | head -c 3000000); (echo up; read line); :";
        let mut shells: Vec<_> = (0..5).map(|_| waiting_shell(script)).collect();
        let mut commands = commands(MIB, 5);
        for (command, shell) in commands.all.iter_mut().zip(&shells) {
            command.set_running(shell.id().cast_signed());
        }
        let start = Instant::now();
        let is_settled =
            (0..=5).any(|second| commands.enforce(start + Duration::from_secs(second)));
        let killed = commands.all.iter().filter(|it| it.entry.state == EntryState::Evicted).count();
        commands.all.iter_mut().for_each(|command| command.tree.kill());
        shells.iter_mut().for_each(|shell| drop(shell.wait()));
        assert_eq!((is_settled, killed), (true, 1));
    }
}
