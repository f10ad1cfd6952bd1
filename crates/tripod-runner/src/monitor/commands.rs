//! One sample of all running commands: measure them, ask the rules for the cap, and carry out the verdicts.
//!
//! A failed measurement (a shortage of file descriptors) triggers no action: the command is neither paused nor resumed,
//! and is measured again at once.

use std::time::{Duration, Instant};

use tripod::Budget;
use tripod_machine::rules::State;
use tripod_machine::rules::cap::{self, Verdict};
use tripod_os::process::table::Processes;
use tripod_os::process::tree::SharedPageCounter;
use tripod_os::signal::{self, SIGCONT};

use super::command::{MonitoredCommand, Phase, unknown_children};
use super::orphans::Orphans;
use super::{NewCommand, Totals, starting};

/// The longest and shortest time between two samples; the timer cannot do less.
pub(super) const SAMPLE_INTERVAL_MAX: Duration = Duration::from_millis(100);
pub(super) const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(1);
/// The longest interval while a command may be growing.
const GROWING_SAMPLE_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// With more commands, a sample takes milliseconds, in which none can start or end.
const CROWD: usize = 64;

#[derive(Debug)]
pub(super) struct Commands {
    /// The cap of the run, against which the reservations count.
    budget: Budget,
    /// By how much the cap has risen. The limit of `budget` cannot, so commands hold this memory beside their reservations.
    pub(super) raised_bytes: u64,
    /// In the order in which they were started.
    pub(super) all: Vec<MonitoredCommand>,
    started: u64,
    /// When the steady commands of a crowd are measured next.
    steady_due: Instant,
    pub(super) totals: Totals,
    pub(super) orphans: Orphans,
    shared_pages: SharedPageCounter,
    /// Whether the user has suspended the run.
    is_suspended: bool,
}

impl Commands {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget,
            raised_bytes: 0,
            all: Vec::new(),
            started: 0,
            steady_due: Instant::now(),
            totals: Totals::default(),
            orphans: Orphans::default(),
            shared_pages: SharedPageCounter::default(),
            is_suspended: false,
        }
    }

    /// Returns the ID of the command.
    pub(super) fn add(&mut self, command: NewCommand, now: Instant) -> u64 {
        self.started += 1;
        self.all.push(MonitoredCommand::new(self.started, command, now));
        self.started
    }

    pub(super) fn get(&mut self, id: u64) -> Option<&mut MonitoredCommand> {
        self.all.iter_mut().find(|command| command.id == id)
    }

    pub(super) fn numbered(&mut self, number: u64) -> Option<&mut MonitoredCommand> {
        self.all.iter_mut().find(|command| command.entry.number == number)
    }

    /// Removes a command. Its reservation goes to the paused commands, before any that has not started.
    pub(super) fn remove(&mut self, id: u64) -> Option<MonitoredCommand> {
        let ended = self.all.remove(self.all.iter().position(|command| command.id == id)?);
        let mut paused: Vec<_> = self.paused_by_cap().collect();
        paused.sort_unstable_by_key(|command| command.entry.seniority());
        for command in paused {
            if let (Some(from), Some(to)) = (ended.reservation(), command.reservation()) {
                from.move_to(to, command.as_reserved().wanted_bytes());
            }
        }
        Some(ended)
    }

    pub(super) fn paused_by_cap(&self) -> impl Iterator<Item = &MonitoredCommand> {
        self.all.iter().filter(|command| command.entry.state == State::Paused && !command.is_held)
    }

    pub(super) fn find_orphans(&mut self, now: Instant) {
        self.orphans.scan(now, &mut self.all, self.started);
    }

    /// Pauses or resumes all commands, for Ctrl-Z and `fg`.
    pub(super) fn set_suspended(&mut self, is_suspended: bool, now: Instant) {
        if std::mem::replace(&mut self.is_suspended, is_suspended) && !is_suspended {
            // Ctrl-Z also reaches a child that has not left this process group yet. It then stops in its new group,
            // before its start returns, and `fg` misses it.
            let is_of_command = |pid: &i32| self.all.iter().any(|it| it.tree.pids().contains(pid));
            let others = unknown_children(&self.all).unwrap_or_default().into_iter();
            others.filter(|pid| !is_of_command(pid)).for_each(|pid| signal::send(pid, SIGCONT));
        }
        for command in &mut self.all {
            if is_suspended {
                // A process that this misses keeps running: this program stops as well, and cannot repeat the signal.
                command.tree.pause(now);
            } else if command.entry.state == State::Running {
                command.tree.resume(now);
            }
        }
    }

    /// Takes a sample. Returns how long after `now` the next one is due; `None` when nothing runs.
    pub(super) fn sample(&mut self, now: Instant) -> Option<Duration> {
        starting::find(&mut self.all);
        if self.orphans.is_scan_due(now) {
            self.find_orphans(now);
        }
        let is_settled = self.enforce_cap(now);
        let mut unattributed = Processes::default();
        for pid in self.orphans.unattributed() {
            // Only displayed, so a process that cannot be read is skipped.
            let _ = unattributed.add_child_tree(pid);
        }
        let of_commands: u64 = self.all.iter().map(|command| command.tree.confirmed_bytes()).sum();
        self.totals.used_bytes = of_commands + unattributed.used_bytes;
        self.totals.peak_bytes = self.totals.peak_bytes.max(self.totals.used_bytes);
        if is_settled { self.next_sample() } else { Some(SAMPLE_INTERVAL_MIN) }
    }

    /// How long to leave the processor and the lock to others, after a sample that `took` so long.
    pub(super) fn rest_after(&self, took: Duration) -> Duration {
        if self.all.len() > CROWD {
            took.clamp(SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX)
        } else {
            SAMPLE_INTERVAL_MIN
        }
    }

    /// How long the commands may go on before one can use up its reservation and its part of the free room.
    pub(super) fn next_sample(&mut self) -> Option<Duration> {
        let part_bytes = self.room_bytes().checked_div(self.all.len() as u64)?;
        let free_bytes = self.budget.limit_bytes().saturating_sub(self.budget.used_bytes())
            + self.free_raised_bytes();
        let interval = |command: &mut MonitoredCommand| {
            let [soft_bytes, hard_bytes] =
                [part_bytes, free_bytes].map(|more| command.reserved_bytes().saturating_add(more));
            command.tree.limit(soft_bytes);
            command.tree.limit_by_kernel(soft_bytes, hard_bytes);
            let time = command.tree.time_to_limit().filter(|_| command.phase() != Phase::Ended);
            time.map_or(SAMPLE_INTERVAL_MAX, |time| {
                time.clamp(SAMPLE_INTERVAL_MIN, GROWING_SAMPLE_INTERVAL_MAX)
            })
        };
        self.all.iter_mut().map(interval).min()
    }

    /// Measures the commands, and carries out the verdicts. Returns false if another sample has to follow at once.
    fn enforce_cap(&mut self, now: Instant) -> bool {
        // A verdict on a paused command needs current figures of all.
        let is_whole = self.all.len() <= CROWD
            || now >= self.steady_due
            || self.paused_by_cap().next().is_some();
        if is_whole {
            self.steady_due = now + SAMPLE_INTERVAL_MAX;
        }
        let measure = |command: &mut MonitoredCommand| {
            (!is_whole && command.is_steady()) || command.tree.measure(now).is_ok()
        };
        let are_measured: Vec<bool> = self.all.iter_mut().map(measure).collect();
        if self.is_suspended {
            return true;
        }
        self.shared_pages.count_one(self.all.iter_mut().map(|command| &mut command.tree));
        let verdicts = self.grow_reservations();
        let mut stopped = Vec::new();
        for ((command, verdict), is_measured) in
            self.all.iter_mut().zip(verdicts).zip(&are_measured)
        {
            if !is_measured || command.entry.state == State::Evicted {
                command.apply(command.entry.state, now);
            } else if verdict.state == State::Running {
                command.apply(State::Running, now);
            } else {
                command.apply(State::Paused, now);
                stopped.push((command, verdict.state));
            }
        }
        // No command is killed while a measurement that led to the verdict may be too high. One is corrected in each
        // sample, so that the commands that still run are measured again soon.
        if let Some((command, _)) =
            stopped.iter_mut().find(|(command, _)| command.tree.may_count_pages_twice())
        {
            let _ = command.tree.count_shared_pages_once(now);
            return false;
        }
        if let Some((victim, _)) = stopped.into_iter().find(|(_, state)| *state == State::Evicted) {
            victim.apply(State::Evicted, now);
        }
        !are_measured.contains(&false)
    }

    /// Asks the rules, and grows the reservations as they say.
    fn grow_reservations(&mut self) -> Vec<Verdict> {
        let decide = |all: &[MonitoredCommand], room_bytes| {
            cap::decide(&Vec::from_iter(all.iter().map(MonitoredCommand::as_reserved)), room_bytes)
        };
        let verdicts = decide(&self.all, self.room_bytes());
        let mut raised_bytes = self.free_raised_bytes();
        let grows = |(command, verdict): (&mut MonitoredCommand, &Verdict)| {
            let taken_bytes = verdict.more_bytes.min(raised_bytes);
            raised_bytes -= taken_bytes;
            command.raised_bytes += taken_bytes;
            let more_bytes = verdict.more_bytes - taken_bytes;
            more_bytes == 0
                || command.reservation().is_none_or(|own| own.try_grow(more_bytes).is_ok())
        };
        // Another thread may have taken the room meanwhile, for a new command or for output.
        if self.all.iter_mut().zip(&verdicts).all(grows) { verdicts } else { decide(&self.all, 0) }
    }

    fn room_bytes(&self) -> u64 {
        cap::room_bytes(self.budget.limit_bytes(), self.budget.used_bytes(), self.all.len())
            + self.free_raised_bytes()
    }

    fn free_raised_bytes(&self) -> u64 {
        self.raised_bytes - self.all.iter().map(|command| command.raised_bytes).sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::num::NonZeroUsize;
    use std::os::unix::process::CommandExt;
    use std::process::{Child, Command, Stdio};

    use tripod::{Drain, Tripod};

    use super::super::command::tests::{command, context};
    use super::*;

    /// A waiting process that uses more than a page of memory. It has reported that it is running, because during an
    /// exec it uses none.
    fn waiting_shell() -> Child {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "echo up; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.process_group(0).spawn().unwrap();
        BufReader::new(shell.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        shell
    }

    fn tripod(budget_bytes: u64) -> Tripod {
        let builder = Tripod::builder().memory_budget_bytes(budget_bytes);
        builder.concurrency(NonZeroUsize::new(5).unwrap()).build().unwrap()
    }

    #[tokio::test]
    async fn the_more_room_the_cap_has_the_later_is_the_next_sample() {
        const MIB: u64 = 1 << 20;
        let mut waits = Vec::new();
        for (budget_bytes, count) in [(MIB, 1), (64 * MIB, 2), (64 * MIB, 1), (1024 * MIB, 1)] {
            let tripod = tripod(budget_bytes);
            let mut commands = Commands::new(tripod.memory().root().clone());
            for id in 1..=count {
                commands.all.push(command(id, &context(&tripod, MIB).await, Phase::Starting));
            }
            waits.push(commands.next_sample().unwrap());
            tripod.shutdown(Drain::Now).await;
        }
        assert_eq!((waits[0], waits[3]), (SAMPLE_INTERVAL_MIN, GROWING_SAMPLE_INTERVAL_MAX));
        assert!(waits.is_sorted_by(|one, next| one < next), "{waits:?}");
    }

    #[tokio::test]
    async fn a_steady_command_in_a_crowd_is_not_measured_for_the_sake_of_others() {
        // The portable code keeps a scan for a while.
        if tripod_os::portable::is_selected() {
            return;
        }
        for (others, is_noticed_at_once) in [(1, true), (CROWD as u64, false)] {
            let tripod = tripod(1 << 30);
            let (context, mut shell) = (context(&tripod, 1 << 29).await, waiting_shell());
            let mut commands = Commands::new(tripod.memory().root().clone());
            commands.all.push(command(0, &context, Phase::Running(shell.id().cast_signed())));
            commands.all.extend((1..=others).map(|id| command(id, &context, Phase::Starting)));
            let mut now = Instant::now();
            while !commands.all[0].is_steady() {
                now += Duration::from_secs(1);
                commands.enforce_cap(now);
            }
            shell.wait().unwrap();
            let is_noticed = [SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX].map(|later| {
                commands.enforce_cap(now + later);
                commands.all[0].tree.used_bytes() == 0
            });
            assert_eq!(is_noticed, [is_noticed_at_once, true], "beside {others}");
            tripod.shutdown(Drain::Now).await;
        }
    }

    // If shared pages were counted again after 100 ms, and counting them for all commands took longer than that, all
    // would stay paused for ever.
    #[tokio::test]
    async fn when_all_exceed_the_cap_one_is_killed_however_slow_the_samples_are() {
        use State::{Evicted, Paused};
        let tripod = tripod(4000);
        let mut commands = Commands::new(tripod.memory().root().clone());
        let mut shells: Vec<_> = (0..5).map(|_| waiting_shell()).collect();
        for (id, shell) in (1..).zip(&shells) {
            let phase = Phase::Running(shell.id().cast_signed());
            commands.all.push(command(id, &context(&tripod, 800).await, phase));
        }
        let start = Instant::now();
        let settled = [0, 1, 2, 3, 4, 5]
            .map(|second| commands.enforce_cap(start + Duration::from_secs(second)));
        assert_eq!(settled, [false, false, false, false, false, true], "one count in each sample");
        let states =
            |commands: &Commands| Vec::from_iter(commands.all.iter().map(|it| it.entry.state));
        assert_eq!(states(&commands), [Paused, Paused, Paused, Paused, Evicted]);
        assert!(commands.enforce_cap(start + Duration::from_secs(60)));
        assert_eq!(states(&commands), [Paused, Paused, Paused, Paused, Evicted], "one at a time");

        // The oldest of the paused commands inherits the reservation.
        commands.remove(5);
        assert_eq!(
            Vec::from_iter(commands.all.iter().map(|it| it.reserved_bytes())),
            [1600, 800, 800, 800]
        );
        commands.all.iter_mut().for_each(|command| command.tree.kill());
        shells.iter_mut().for_each(|shell| drop(shell.wait()));
        tripod.shutdown(Drain::Now).await;
    }
}
