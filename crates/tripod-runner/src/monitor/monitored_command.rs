//! A monitored command: its memory, its reservation, and how it is paused and killed.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod::{Reservation, TaskContext};
use tripod_os::process::cgroup::CommandGroup;
use tripod_os::process::tree::{self, TreeUsage};
use tripod_os::signal::Signal;

use super::Subject;
use super::orphans::Orphans;
use super::run_state::RunState;
use super::sample_interval::{GrowthRate, SAMPLE_INTERVAL_MAX};

/// How much more than necessary to reserve for a growing command, as a fraction of its reservation.
const GROWTH_HEADROOM_FRACTION: u64 = 8;
/// How long a measurement of shared memory stays valid while the processes run.
const SHARED_HOLDS_FOR: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct MonitoredCommand {
    /// Its position in the order of starts.
    pub(super) id: u64,
    pub(super) number: u64,
    pub(super) marker: String,
    pub(super) context: TaskContext,
    pub(super) group: Option<Arc<CommandGroup>>,
    pub(super) started: Instant,
    pub(super) phase: Phase,
    pub(super) usage: Usage,
    growth_rate: GrowthRate,
    /// When it was last measured or resumed.
    measured: Instant,
    /// The last measurement of shared pages.
    shared: Option<Shared>,
    /// The processes as of the last sample.
    pub(super) pids: Vec<i32>,
    pub(super) run_state: RunState,
    /// Whether the ledger of the machine keeps it paused.
    pub(super) is_held: bool,
}

/// The life cycle of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Its process may exist, but its ID is not known yet.
    Starting,
    Running(i32),
    /// That process was reaped, and those that it left behind may finish their work.
    Finishing(i32),
    /// The process was reaped; processes that it left behind may still be ending.
    Ended,
}

/// When shared memory was last measured, and for which processes.
#[derive(Debug)]
struct Shared {
    measured: Instant,
    /// In ascending order.
    pids: Vec<i32>,
}

/// The memory use of a command.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    pub used_bytes: u64,
    pub peak_bytes: u64,
    /// The growth since the previous sample.
    grown_bytes: u64,
    /// How much the resident sizes counted more than once, when that was last measured.
    shared_bytes: u64,
}

impl MonitoredCommand {
    /// Creates the state of a command that is about to start; `id` is its position in the order of
    /// starts.
    pub(super) fn new(id: u64, subject: Subject, started: Instant) -> Self {
        let Subject { number, marker, context, group } = subject;
        Self {
            id,
            number,
            marker,
            context,
            group,
            started,
            phase: Phase::Starting,
            usage: Usage::default(),
            growth_rate: GrowthRate::FRESH,
            measured: started,
            shared: None,
            pids: Vec::new(),
            run_state: RunState::Running,
            is_held: false,
        }
    }

    /// Measures the memory, and checks which processes are stopped.
    ///
    /// # Errors
    /// If the system lacks a resource. Earlier measurements stay valid.
    pub(super) fn measure(&mut self, now: Instant, orphans: &Orphans) -> io::Result<()> {
        let used_bytes = match &self.group {
            Some(group) => {
                if self.run_state.is_resuming() {
                    self.run_state.observe(self.tree(orphans)?.has_stopped);
                }
                group.used_bytes().unwrap_or(self.usage.used_bytes)
            }
            None => {
                let tree = self.tree(orphans)?;
                self.run_state.observe(tree.has_stopped);
                self.pids = tree.pids;
                tree.rss_bytes.saturating_sub(self.usage.shared_bytes)
            }
        };
        self.usage.grown_bytes = used_bytes.saturating_sub(self.usage.used_bytes);
        let since = now.saturating_duration_since(std::mem::replace(&mut self.measured, now));
        if matches!(self.phase, Phase::Running(_) | Phase::Finishing(_))
            && !self.run_state.is_paused()
        {
            self.growth_rate.observe(self.usage.grown_bytes, since);
        }
        self.set_used(used_bytes);
        Ok(())
    }

    /// The processes of the command and their memory, with shared pages counted for each process.
    pub(super) fn tree(&self, orphans: &Orphans) -> io::Result<TreeUsage> {
        let mut tree = TreeUsage::default();
        if let Phase::Running(pid) = self.phase {
            tree.add_child_tree(pid)?;
        }
        for pid in orphans.of(self) {
            tree.add_child_tree(pid)?;
        }
        tree.add_missed(&self.pids)?;
        Ok(tree)
    }

    /// Measures the shared pages. That is slow (2 ms for 150 MiB), so it is done only before the
    /// command is refused memory.
    fn measure_shared(&mut self, now: Instant, orphans: &Orphans) -> io::Result<()> {
        let tree = self.tree(orphans)?;
        let pss_bytes = tree.pss_bytes()?;
        self.shared = Some(Shared { measured: now, pids: sorted(&tree.pids) });
        if let Some(pss_bytes) = pss_bytes {
            self.usage.shared_bytes = tree.rss_bytes.saturating_sub(pss_bytes);
            self.set_used(tree.rss_bytes.min(pss_bytes));
        }
        Ok(())
    }

    fn set_used(&mut self, used_bytes: u64) {
        self.usage.used_bytes = used_bytes;
        self.usage.peak_bytes = self.usage.peak_bytes.max(used_bytes);
    }

    pub(super) fn reserved_bytes(&self) -> u64 {
        self.context.memory().map_or(u64::MAX, |reservation| reservation.bytes())
    }

    /// Whether the monitor still enforces the reservation of the command.
    pub(super) fn is_held_to_reservation(&self) -> bool {
        !self.run_state.is_killed() && self.phase != Phase::Ended
    }

    /// Enforces the reservation, which can grow by up to `room_bytes`. Returns whether the command
    /// fits; otherwise it is paused, as is one that is held.
    pub(super) fn enforce_reservation(
        &mut self,
        now: Instant,
        orphans: &Orphans,
        room_bytes: u64,
    ) -> bool {
        let is_within = self.grow_reservation(room_bytes);
        if !is_within || self.is_held {
            self.pause(now);
        } else if self.run_state.is_paused() {
            self.resume(now);
        }
        self.enforce(orphans);
        is_within
    }

    /// Whether to measure the shared memory before the command is refused more.
    pub(super) fn is_shared_unclear(&self) -> bool {
        let is_of_these = |shared: &Shared| shared.pids == sorted(&self.pids);
        self.group.is_none() && !self.shared.as_ref().is_some_and(is_of_these)
    }

    /// Like [`enforce_reservation`](Self::enforce_reservation), for a command that was refused
    /// memory, but counts shared pages once. If they cannot be measured, the command stays refused.
    pub(super) fn recheck_reservation(
        &mut self,
        now: Instant,
        orphans: &Orphans,
        room_bytes: u64,
    ) -> bool {
        self.measure_shared(now, orphans).is_ok()
            && self.enforce_reservation(now, orphans, room_bytes)
    }

    fn grow_reservation(&self, room_bytes: u64) -> bool {
        let Some(reservation) = self.context.memory() else { return true };
        let reserved_bytes = reservation.bytes();
        let missing_bytes = self.usage.used_bytes.saturating_sub(reserved_bytes);
        // The expected use at the next sample, at the same growth.
        let expected_bytes = self.usage.used_bytes + self.usage.grown_bytes;
        let Some(expected_growth_bytes) = expected_bytes.checked_sub(reserved_bytes) else {
            return true;
        };
        let headroom_bytes = reserved_bytes / GROWTH_HEADROOM_FRACTION;
        let grow = |bytes| bytes <= room_bytes && reservation.try_grow(bytes).is_ok();
        grow(expected_growth_bytes.max(headroom_bytes)) || missing_bytes == 0 || grow(missing_bytes)
    }

    /// Takes the missing memory from `other`. The next sample resumes the command if it then fits,
    /// because only a sample can confirm that signals arrive.
    pub(super) fn take_from(&self, other: &Reservation) {
        let Some(reservation) = self.context.memory() else { return };
        let reserved_bytes = reservation.bytes();
        let headroom_bytes = reserved_bytes / GROWTH_HEADROOM_FRACTION;
        let missing_bytes = self.usage.used_bytes.saturating_sub(reserved_bytes);
        other.move_to(reservation, missing_bytes + headroom_bytes);
    }

    fn pause(&mut self, now: Instant) {
        if !self.run_state.is_paused() {
            // Sharing changes only while the processes run. So the measurements of paused commands
            // stay valid, however many there are, and eventually all are measured.
            let is_old = |shared: &mut Shared| {
                now.saturating_duration_since(shared.measured) >= SHARED_HOLDS_FOR
            };
            self.shared.take_if(is_old);
        }
        self.run_state.pause();
    }

    /// Lets it run again.
    pub(super) fn resume(&mut self, now: Instant) {
        self.growth_rate = GrowthRate::FRESH;
        self.measured = now;
        self.run_state.resume();
    }

    pub(super) fn stop(&mut self, orphans: &Orphans) {
        self.run_state.kill();
        tracing::debug!(
            number = self.number,
            used_bytes = self.usage.used_bytes,
            reserved_bytes = self.reserved_bytes(),
            "stopped for memory"
        );
        self.enforce(orphans);
    }

    /// Sends the signal for the current state. Every sample repeats it until the state is
    /// confirmed, since it may miss a process that is being forked.
    pub(super) fn enforce(&mut self, orphans: &Orphans) {
        if self.phase != Phase::Ended
            && let Some(signal) = self.run_state.due()
        {
            let is_to_all = self.signal(signal, orphans).is_ok();
            self.run_state.sent(is_to_all);
        }
    }

    /// Sends `signal` to every process of the command.
    ///
    /// # Errors
    /// If the system lacks a resource. Processes outside the process group of the command may then
    /// be missed.
    pub(super) fn signal(&self, signal: Signal, orphans: &Orphans) -> io::Result<()> {
        if let (Some(group), Signal::KILL) = (&self.group, signal) {
            group.kill();
            return Ok(());
        }
        let root = match self.phase {
            Phase::Running(pid) => tree::signal_child_tree(pid, signal),
            Phase::Starting | Phase::Finishing(_) | Phase::Ended => Ok(()),
        };
        orphans.of(self).map(|pid| tree::signal_child_tree(pid, signal)).fold(root, Result::and)
    }

    /// How long after its last sample the command must be sampled again: before it can use up its reservation and
    /// `room_bytes` of the free budget, into which it may grow.
    pub(super) fn next_sample(&self, room_bytes: u64) -> Duration {
        if self.run_state.is_paused() || !self.is_held_to_reservation() {
            return SAMPLE_INTERVAL_MAX;
        }
        let slack_bytes = self.reserved_bytes().saturating_sub(self.usage.used_bytes);
        self.growth_rate.next_sample(slack_bytes.saturating_add(room_bytes))
    }
}

fn sorted(pids: &[i32]) -> Vec<i32> {
    let mut pids = pids.to_vec();
    pids.sort_unstable();
    pids
}

#[cfg(test)]
pub(super) mod tests {
    use rustix::process::{Pid, Resource, Rlimit, WaitId, WaitIdOptions, setrlimit, waitid};
    use tripod::{Drain, Task, Tripod};

    use super::super::tests::waiting_shell;
    use super::*;
    use tripod_os::process::descriptors;

    const MIB: u64 = 1 << 20;

    /// The context that a task has with `reserved_bytes` reserved for it.
    pub(crate) async fn context(tripod: &Tripod, reserved_bytes: u64) -> TaskContext {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let task = Task::with_context(|context| async move {
            let _ = sender.send(context.clone());
            // The reservation lives as long as the task.
            context.cancelled().await;
        });
        drop(tripod.submit(task.memory_bytes(reserved_bytes)).unwrap());
        receiver.await.unwrap()
    }

    /// A command whose marker belongs to no process.
    pub(crate) fn command(id: u64, context: &TaskContext, phase: Phase) -> MonitoredCommand {
        let (marker, context) = (format!("marker-{id}"), context.clone());
        let subject = Subject { number: id, marker, context, group: None };
        let mut command = MonitoredCommand::new(id, subject, Instant::now());
        command.phase = phase;
        command
    }

    /// A running command that uses `used_mib` of its 64 MiB, sampled at its start.
    fn running(context: &TaskContext, used_mib: u64) -> MonitoredCommand {
        let mut command = command(1, context, Phase::Running(0));
        command.set_used(used_mib * MIB);
        command
    }

    #[tokio::test]
    async fn one_that_goes_on_after_a_pause_is_expected_to_grow() {
        let tripod = Tripod::builder().memory_budget_bytes(64 * MIB).build().unwrap();
        let context = context(&tripod, 64 * MIB).await;
        let orphans = Orphans::default();
        let mut command = running(&context, 32);
        let fresh = command.next_sample(0);
        command.growth_rate.observe(0, Duration::from_secs(1));
        assert_eq!(command.next_sample(0), SAMPLE_INTERVAL_MAX);
        // A paused command needs no samples, and is not expected to grow until it resumes.
        command.set_used(65 * MIB);
        assert!(
            !command.enforce_reservation(Instant::now(), &orphans, 0)
                && command.run_state.is_paused()
        );
        assert_eq!(command.next_sample(0), SAMPLE_INTERVAL_MAX);
        command.set_used(32 * MIB);
        assert!(
            command.enforce_reservation(Instant::now(), &orphans, 0)
                && !command.run_state.is_paused()
        );
        assert_eq!(command.next_sample(0), fresh);
        assert!(fresh < SAMPLE_INTERVAL_MAX);
        tripod.shutdown(Drain::Now).await;
    }

    #[tokio::test]
    async fn the_time_for_which_the_run_was_suspended_says_nothing_of_its_growth() {
        let tripod = Tripod::builder().memory_budget_bytes(64 * MIB).build().unwrap();
        let context = context(&tripod, 64 * MIB).await;
        let orphans = Orphans::default();
        let mut command = running(&context, 0);
        let later = command.started + Duration::from_secs(60);
        command.resume(later);
        command.measure(later + Duration::from_millis(1), &orphans).unwrap();
        assert!(command.next_sample(0) < SAMPLE_INTERVAL_MAX);
        tripod.shutdown(Drain::Now).await;
    }

    #[tokio::test]
    async fn what_it_shares_is_looked_into_after_it_has_run_and_when_its_processes_change() {
        let tripod = Tripod::builder().memory_budget_bytes(64 * MIB).build().unwrap();
        let context = context(&tripod, 64 * MIB).await;
        let orphans = Orphans::default();
        let mut command = running(&context, 65);
        let now = command.started;
        assert!(!command.enforce_reservation(now, &orphans, 0) && command.is_shared_unclear());
        assert!(!command.recheck_reservation(now, &orphans, 0) && !command.is_shared_unclear());
        for (runs_for, is_unclear) in [(SHARED_HOLDS_FOR / 2, false), (SHARED_HOLDS_FOR, true)] {
            command.set_used(32 * MIB);
            assert!(command.enforce_reservation(now, &orphans, 0));
            command.set_used(65 * MIB);
            assert!(!command.enforce_reservation(now + runs_for, &orphans, 0));
            assert_eq!(command.is_shared_unclear(), is_unclear, "{runs_for:?}");
        }
        // Not while it is paused, even after a long time.
        assert!(!command.recheck_reservation(now, &orphans, 0) && !command.is_shared_unclear());
        assert!(!command.enforce_reservation(now + 9 * SHARED_HOLDS_FOR, &orphans, 0));
        assert!(!command.is_shared_unclear());
        command.pids.push(0);
        assert!(command.is_shared_unclear());
        tripod.shutdown(Drain::Now).await;
    }

    #[tokio::test]
    async fn what_another_had_is_taken_before_it_goes_on() {
        let tripod = Tripod::builder().memory_budget_bytes(128 * MIB).build().unwrap();
        let (context, ended) = (context(&tripod, 64 * MIB).await, context(&tripod, 64 * MIB).await);
        let orphans = Orphans::default();
        let mut command = running(&context, 72);
        assert!(!command.enforce_reservation(Instant::now(), &orphans, 0));
        command.take_from(ended.memory().unwrap());
        // The missing memory, and an eighth of the old reservation.
        assert_eq!(command.reserved_bytes(), 80 * MIB);
        assert!(command.run_state.is_paused(), "until the watch looks at it");
        assert!(
            command.enforce_reservation(Instant::now(), &orphans, 0)
                && !command.run_state.is_paused()
        );
        tripod.shutdown(Drain::Now).await;
    }

    #[tokio::test]
    async fn one_whose_process_is_not_known_is_never_taken_to_stand_still() {
        let tripod = Tripod::builder().build().unwrap();
        let context = context(&tripod, 64 * MIB).await;
        let mut command = command(1, &context, Phase::Starting);
        let fresh = command.next_sample(0);
        for second in 1..=3 {
            let now = command.started + Duration::from_secs(second);
            command.measure(now, &Orphans::default()).unwrap();
        }
        assert_eq!(command.next_sample(0), fresh);
        tripod.shutdown(Drain::Now).await;
    }

    /// Runs `work` on a thread whose file descriptors are exhausted.
    fn without_descriptors<T: Send>(work: impl FnOnce() -> T + Send) -> T {
        // Applies to all tests, which need far fewer; otherwise millions would have to be used up.
        let limit = rustix::process::getrlimit(Resource::Nofile);
        let current = limit.current.map(|number| number.min(4096));
        setrlimit(Resource::Nofile, Rlimit { current, ..limit }).unwrap();
        let in_thread = || {
            descriptors::own_table().unwrap();
            let null = std::fs::File::open("/dev/null").unwrap();
            let copies: Vec<_> =
                std::iter::repeat_with(|| null.try_clone()).take_while(io::Result::is_ok).collect();
            let done = work();
            drop(copies);
            done
        };
        std::thread::scope(|scope| scope.spawn(in_thread).join().unwrap())
    }

    // Without descriptors, memory cannot be read and signals cannot be sent: neither may count as
    // no memory, or as a signal that has arrived.
    #[tokio::test]
    async fn without_descriptors_nothing_is_forgotten_and_a_paused_command_can_go_on() {
        let tripod = Tripod::builder().memory_budget_bytes(64 * MIB).build().unwrap();
        let context = context(&tripod, 4096).await;
        let orphans = Orphans::default();
        let mut shell = waiting_shell();
        let pid = i32::try_from(shell.id()).unwrap();
        let mut command = command(1, &context, Phase::Running(pid));
        let now = command.started;
        command.measure(now, &orphans).unwrap();
        let usage = command.usage;
        assert!(!command.enforce_reservation(now, &orphans, 0));
        // The process stops when it is scheduled.
        let stops = WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_raw(pid).unwrap()), stops).unwrap();
        assert!(command.tree(&orphans).unwrap().has_stopped);
        let second = now + Duration::from_secs(1);
        let result = without_descriptors(|| {
            let result = command.measure(second, &orphans);
            command.enforce(&orphans);
            result
        });
        let shortage = result.expect_err("it cannot be read").raw_os_error();
        assert_eq!(shortage, Some(libc::EMFILE));
        assert_eq!((command.usage, command.run_state), (usage, RunState::Paused));
        without_descriptors(|| {
            command.resume(second);
            command.enforce(&orphans);
        });
        assert!(!command.tree(&orphans).unwrap().has_stopped, "its group needs no descriptor");
        assert!(command.run_state.is_resuming(), "others may not have been reached");
        command.measure(second, &orphans).unwrap();
        assert_eq!(command.run_state, RunState::Running);
        command.stop(&orphans);
        shell.wait().unwrap();
        tripod.shutdown(Drain::Now).await;
    }
}
