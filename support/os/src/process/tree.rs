//! The processes of one command: measure, limit, pause, resume and kill them, and see whether any
//! is left.
//!
//! A [`Tree`] uses the command's [control group](super::cgroup) if it has one, and the [table of
//! processes](super::table) otherwise. It decides nothing. Its owner measures it now and then, asks
//! the rules, and repeats the pause, resumption or kill after each measurement, because a signal
//! can miss a process that is being forked.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use super::cgroup::CommandGroup;
use super::runtime::Runtime;
use super::table::{self, Process, Processes};
use super::{busy, groups, oom};
use crate::capacity;
use crate::signal::{self, SIGKILL, Signal};
use demand::ProcessorDemand;
use growth::GrowthRate;
use run_state::RunState;
use shared_pages::SharedPages;
use tmpfs_files::TmpfsFiles;

mod calls;
mod demand;
mod growth;
mod held;
mod pause;
mod run_state;
mod shared_pages;
mod stop;
mod tmpfs_files;

/// How long a command is paused before its memory goes to swap. Most pauses end sooner, by a kill
/// or with more room.
const SWAP_OUT_AFTER: Duration = Duration::from_secs(1);
/// The least room that the kernel gives a command above its current use. Without any room, the
/// command could not run until its next measurement.
const KERNEL_ROOM_BYTES_MIN: u64 = 8 << 20;
/// Mapped files up to this size are not subtracted from the kernel's figure for a peak, because
/// that figure is too inexact.
const LIBRARIES_BYTES_MAX: u64 = 16 << 20;
/// A runtime has loaded its libraries by the time that its process has this size.
const RUNTIME_BYTES_MIN: u64 = 16 << 20;

/// The processes of one command. They all descend from this process, which is a child subreaper.
#[derive(Debug)]
pub struct Tree {
    roots: Roots,
    group: Option<CommandGroup>,
    /// The command's process group, if that group has outlived the process with which the command
    /// began.
    process_group: Option<i32>,
    /// The processes that the last measurement found.
    processes: Processes,
    /// The processes that have left the control group.
    escaped: Vec<i32>,
    /// The processor time of the control group at the last measurement.
    group_time: Duration,
    /// The largest resident size of mapped files that any one process has had.
    file_bytes_max: u64,
    shared: SharedPages,
    /// `None` if these files do not count, or if the control group counts them.
    tmpfs_files: Option<TmpfsFiles>,
    /// The largest process of the last measurement that had a large one, its program, and its
    /// runtime.
    runtime: Option<((i32, u64), Option<Runtime>)>,
    used_bytes: u64,
    /// Whether `used_bytes` may be too high, because gVisor has not reported the memory of its
    /// sandbox in time.
    is_unconfirmed: bool,
    /// The highest value of `used_bytes` so far.
    peak_bytes: u64,
    limit_bytes: u64,
    /// The room that the kernel was given since the last measurement, up to the soft and the hard
    /// limit.
    kernel_room_bytes: Option<[u64; 2]>,
    growth_rate: GrowthRate,
    demand: ProcessorDemand,
    /// When the tree was last measured or resumed.
    measured: Instant,
    /// When the tree's last pause began.
    paused: Instant,
    run_state: RunState,
    held: held::HeldProcesses,
    stops: pause::Stops,
    /// Whether the kernel's limit was set for the current pause.
    is_throttled: bool,
    /// The processes that a suspension has stopped; `None` once they all run again.
    suspended: Option<BTreeSet<i32>>,
}

/// The children of this process that belong to a tree, with everything below them.
#[derive(Debug)]
struct Roots {
    first: Option<i32>,
    /// The adopted orphans of the command. `None` means that all other children of this process
    /// belong to the tree, and that daemons among them are only measured: see
    /// [`Tree::of_all_children`].
    orphans: Option<Vec<i32>>,
}

impl Tree {
    /// Creates the tree for one of several commands of this process. It is empty until it has a
    /// [first process](Self::set_first).
    pub fn new(group: Option<CommandGroup>, now: Instant) -> Self {
        Self {
            roots: Roots { first: None, orphans: Some(Vec::new()) },
            tmpfs_files: group.is_none().then(TmpfsFiles::new),
            runtime: None,
            group,
            process_group: None,
            processes: Processes::default(),
            shared: SharedPages::default(),
            used_bytes: 0,
            is_unconfirmed: false,
            peak_bytes: 0,
            escaped: Vec::new(),
            group_time: Duration::ZERO,
            file_bytes_max: 0,
            paused: now,
            limit_bytes: u64::MAX,
            kernel_room_bytes: None,
            growth_rate: GrowthRate::FRESH,
            demand: ProcessorDemand::default(),
            measured: now,
            run_state: RunState::Running,
            held: held::HeldProcesses::default(),
            stops: pause::Stops::default(),
            is_throttled: false,
            suspended: None,
        }
    }

    /// Creates the tree for the only command of this process, which began as `first`. Its daemons,
    /// which have left their parent and their session, are measured but neither paused nor killed:
    /// other commands may use them, as builds do with sccache.
    pub fn of_all_children(first: i32, group: Option<CommandGroup>, now: Instant) -> Self {
        Self { roots: Roots { first: Some(first), orphans: None }, ..Self::new(group, now) }
    }

    /// Names the process that was started for the command.
    pub fn set_first(&mut self, pid: i32) {
        self.roots.first = Some(pid);
    }

    /// Says that the first process `pid` is a fork of another command. The pages that they share
    /// count for that command.
    pub fn share_with_template(&mut self, pid: i32) {
        self.shared.inherit(pid);
    }

    /// Records that the first process was reaped. Pass its `process_group` if that still has
    /// members.
    pub fn first_has_ended(&mut self, process_group: Option<i32>) {
        (self.roots.first, self.process_group) = (None, process_group);
    }

    /// Names the processes of the command that have lost their parent, and are children of this
    /// process now.
    pub fn set_orphans(&mut self, pids: Vec<i32>) {
        self.roots.orphans = Some(pids);
    }

    /// Measures the memory of the processes. After a pause, it also checks whether all of them run
    /// again.
    ///
    /// # Errors
    /// If the system lacks a resource. The earlier measurement stays valid.
    pub fn measure(&mut self, now: Instant) -> io::Result<()> {
        // Until its exec, the first process shows the memory of this process. It can be seen in
        // that state, because `vfork` returns a moment before the exec is complete.
        if self.peak_bytes == 0
            && !self.shared.has_template()
            && self.roots.first.is_some_and(table::is_fork)
        {
            return Ok(());
        }
        self.stops.check();
        let earlier = self.update_processes()?;
        if self.suspended.is_some() {
            self.run_state.observe(self.has_stopped_process());
            self.suspended.take_if(|_| self.run_state == RunState::Running);
        } else {
            self.stops.continue_parents(&self.processes);
        }
        self.note_runtime();
        let used_bytes = match &self.group {
            Some(group) => {
                self.escaped = group.outside(self.pids());
                self.group_time = group.processor_time();
                let escaped_bytes = table::used_bytes_of(&self.escaped)?;
                group.used_bytes().map_or(self.used_bytes, |bytes| bytes + escaped_bytes)
            }
            None => self.add_up(now),
        };
        let grown_bytes = used_bytes.saturating_sub(self.used_bytes);
        self.stops.observe(&earlier, &self.processes, grown_bytes > 0, now);
        self.used_bytes = used_bytes;
        self.kernel_room_bytes = None;
        if !self.is_unconfirmed {
            self.peak_bytes = self.peak_bytes.max(used_bytes);
        }
        let since = now.saturating_duration_since(std::mem::replace(&mut self.measured, now));
        // A command that is not found yet shows nothing of its growth.
        if used_bytes > 0 && self.can_grow() {
            self.growth_rate.observe(grown_bytes, since);
        }
        if used_bytes > 0 && !self.is_delayed() {
            let is_busy = || self.processes.all.iter().any(busy::is_at_work);
            self.demand.observe(since, self.processor_time(), is_busy);
        }
        Ok(())
    }

    /// A pause takes effect only when a system call returns. So a process that loads a file with
    /// one `read` goes on growing until it has the whole file.
    fn can_grow(&self) -> bool {
        !self.run_state.is_killed() && (!self.is_still() || self.processes.has_busy)
    }

    /// The memory of a command without a control group.
    fn add_up(&mut self, now: Instant) -> u64 {
        let processes = &self.processes.all;
        self.tmpfs_files.iter_mut().for_each(|files| files.update(processes, now));
        let bytes = self.shared.used_bytes(processes, !self.is_still(), now);
        let bytes = if crate::host::is_gvisor() { self.within_sandbox(bytes) } else { bytes };
        bytes + self.tmpfs_bytes()
    }

    /// Corrects the `bytes` that gVisor reports. It counts a whole huge page for a process that has
    /// touched a part of it.
    fn within_sandbox(&mut self, bytes: u64) -> u64 {
        /// A huge page for a thread's stack, and one for its heap.
        const THREAD_BYTES_MAX: u64 = 4 << 20;
        let sandbox = capacity::machine_without_delay();
        self.is_unconfirmed = sandbox.is_none();
        if let Some(sandbox) = sandbox {
            return bytes.min(sandbox.needed_bytes());
        }
        let threads: u64 = self.processes.all.iter().map(Process::further_threads).sum();
        let earlier_bytes = self.used_bytes.saturating_sub(self.tmpfs_bytes()).min(bytes);
        bytes.saturating_sub(threads * THREAD_BYTES_MAX).max(earlier_bytes)
    }

    fn note_runtime(&mut self) {
        let large = self.processes.all.iter().filter(|it| it.used_bytes() >= RUNTIME_BYTES_MIN);
        let Some(largest) = large.max_by_key(|it| it.used_bytes()) else { return };
        let program = (largest.pid, largest.program_mark());
        if self.runtime.is_none_or(|(known, _)| known != program) {
            self.runtime = Some((program, Runtime::of(largest.pid)));
        }
    }

    /// The runtime of the command's largest process, even after its end.
    pub fn runtime(&self) -> Option<Runtime> {
        self.runtime?.1
    }

    /// Whether [`used_bytes`](Self::used_bytes) may be too high. A measurement after a pause
    /// settles that.
    pub fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed
    }

    /// Whether [`used_bytes`](Self::used_bytes) may still lack pages that the command's forks had
    /// copied by `moment`. Further measurements catch up.
    pub fn lags_behind(&self, moment: Instant) -> bool {
        self.shared.lags_behind(moment)
    }

    /// The memory that the command needs. Where the kernel leaves doubt, this is the lower figure.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// The part of [`used_bytes`](Self::used_bytes) that is in files which only Tripod has
    /// attributed to the command. It may hold back other commands, but must not make this command
    /// fail.
    pub fn tmpfs_bytes(&self) -> u64 {
        self.tmpfs_files.as_ref().map_or(0, TmpfsFiles::bytes)
    }

    /// Stops counting [those files](Self::tmpfs_bytes), for a process that outlives the tasks which
    /// write them.
    pub fn ignore_tmpfs(&mut self) {
        self.used_bytes -= self.tmpfs_bytes();
        self.tmpfs_files = None;
    }

    /// The most that the ended command has needed. `largest_process_bytes` is the kernel's figure
    /// for the largest resident set, which also shows a peak between two measurements, but includes
    /// mapped files.
    pub fn peak_bytes(&self, largest_process_bytes: u64) -> u64 {
        // The kernel's figure would include the template.
        let largest_process_bytes =
            if self.shared.has_template() { 0 } else { largest_process_bytes };
        let file_bytes =
            if self.file_bytes_max > LIBRARIES_BYTES_MAX { self.file_bytes_max } else { 0 };
        let exceeded_bytes =
            self.group.as_ref().and_then(CommandGroup::exceeded_bytes).unwrap_or(0);
        self.peak_bytes.max(largest_process_bytes.saturating_sub(file_bytes)).max(exceeded_bytes)
    }

    /// Measures a command that is still running, and returns its peak memory since the last call.
    pub fn take_peak_bytes(&mut self, now: Instant) -> u64 {
        // After an error the earlier measurement stays valid.
        let _ = self.measure(now);
        let freed_bytes = self.pids().iter().filter_map(|pid| table::take_freed_bytes(*pid)).max();
        let seen_bytes = std::mem::replace(&mut self.peak_bytes, self.used_bytes);
        // The kernel's figure includes files that were mapped meanwhile.
        let file_bytes = self.processes.file_bytes_max;
        let unmapped_bytes = std::mem::replace(&mut self.file_bytes_max, file_bytes) - file_bytes;
        seen_bytes.max(self.used_bytes + freed_bytes.unwrap_or(0).saturating_sub(unmapped_bytes))
    }

    /// Assumes that the command may grow fast from now on, as at its start.
    pub fn expect_growth(&mut self, now: Instant) {
        (self.growth_rate, self.measured) = (GrowthRate::FRESH, now);
    }

    pub fn has_group(&self) -> bool {
        self.group.is_some()
    }

    /// Whether the kernel or systemd-oomd has killed a process of the command for memory; `None`
    /// without a control group.
    pub fn was_killed_for_memory(&self) -> Option<bool> {
        self.group.as_ref().map(CommandGroup::was_killed_for_memory)
    }

    /// Whether the command has needed more than its [hard limit](Self::limit_by_kernel), or more
    /// than the limit of its run.
    pub fn has_hit_limit(&self) -> bool {
        self.group
            .as_ref()
            .is_some_and(|group| group.exceeded_bytes().is_some() || group.has_run_hit_limit())
    }

    /// The processor time up to the last measurement.
    pub fn processor_time(&self) -> Duration {
        self.group_time.max(self.processes.processor_time())
    }

    /// The processor time of the ended command. A control group also knows the time since the last
    /// measurement.
    pub fn final_processor_time(&self) -> Duration {
        let of_group = self.group.as_ref().map(CommandGroup::processor_time);
        of_group.unwrap_or_default().max(self.processor_time())
    }

    /// The processor time so far, plus the time in which the command wanted a processor and did not
    /// get one.
    pub fn wanted_time(&self) -> Duration {
        self.demand.time
    }

    /// The processes as of the last measurement.
    pub fn pids(&self) -> &[i32] {
        &self.processes.pids
    }

    /// The ID and the memory of each living process, as of the last measurement.
    pub fn sizes(&self) -> &[(i32, u64)] {
        &self.processes.sizes
    }

    /// Whether the last measurement has found a process that runs, or waits for a processor or a
    /// disk.
    pub fn has_busy_process(&self) -> bool {
        self.processes.has_busy || self.demand.is_starved()
    }

    /// Whether the command does nothing but wait for a file lock.
    pub fn waits_for_lock(&self) -> bool {
        !self.run_state.is_paused() && self.processes.wait_for_lock()
    }

    /// Whether the last measurement has found a process that a signal has stopped, other than by
    /// [`hold`](Self::hold).
    pub fn has_stopped_process(&self) -> bool {
        self.processes.all.iter().any(|it| it.is_stopped() && !self.is_held(it.pid))
    }

    /// The processes of the last measurement, each after its parent, without the [spared
    /// daemons](Self::of_all_children).
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        let (own, mut spared) = (super::own_id(), Vec::new());
        self.processes.all.iter().filter(move |it| {
            let is_spared = spared.contains(&it.parent())
                || (it.parent() == own && self.roots.is_daemon(it.pid));
            spared.extend(is_spared.then_some(it.pid));
            !is_spared && !it.is_zombie()
        })
    }

    /// Sets how much memory the command may use. The owner enforces the limit by measuring again
    /// within the [time to the limit](Self::time_to_limit).
    pub fn limit(&mut self, bytes: u64) {
        self.limit_bytes = bytes;
    }

    /// Lets the kernel slow the command down above `soft_bytes`, and kill it above `hard_bytes`, if
    /// it has a control group. `u64::MAX` sets no limit. Without a soft limit, there is no hard
    /// limit either.
    ///
    /// During a pause, the soft limit stays at the size that the command had at its beginning. That
    /// slows down the processes that could not be stopped.
    pub fn limit_by_kernel(&mut self, soft_bytes: u64, hard_bytes: u64) {
        let is_paused = self.run_state.is_paused() && !self.is_suspended();
        if std::mem::replace(&mut self.is_throttled, is_paused) && is_paused {
            return;
        }
        let soft_bytes = if is_paused { self.used_bytes } else { soft_bytes };
        let room = |bytes: u64| match bytes {
            u64::MAX => bytes,
            _ => bytes.saturating_sub(self.used_bytes).max(KERNEL_ROOM_BYTES_MIN),
        };
        // Keep the hard limit well above the soft limit, so that the kernel slows a growing command
        // down before it kills it.
        let room_bytes = [
            room(soft_bytes),
            room(hard_bytes).max(room(soft_bytes).saturating_add(2 * KERNEL_ROOM_BYTES_MIN)),
        ];
        let is_set = self.kernel_room_bytes.is_some_and(|set_bytes| {
            set_bytes.into_iter().zip(room_bytes).all(|(set, new)| set.abs_diff(new) <= new / 16)
        });
        if let Some(group) = self.group.as_mut().filter(|_| !is_set) {
            group.allow(room_bytes);
            self.kernel_room_bytes = Some(room_bytes);
        }
    }

    /// Whether the kernel holds all processes at their [limit](Self::limit_by_kernel), however late
    /// the next measurement is.
    pub fn is_limited_by_kernel(&self) -> bool {
        self.group.as_ref().is_some_and(CommandGroup::has_soft_limit) && self.escaped.is_empty()
    }

    /// How soon after the last measurement the command may reach its limit; `None` if it does not
    /// grow.
    pub fn time_to_limit(&self) -> Option<Duration> {
        if !self.can_grow() {
            return None;
        }
        self.growth_rate.time_to_grow(self.limit_bytes.saturating_sub(self.used_bytes))
    }

    /// Stops all processes, for Ctrl-Z or before they are terminated. Unlike a
    /// [pause](Self::pause), that may cut a large read or write short. A traced process gets no
    /// signal: `gdb -batch` would take it for the end of the program.
    pub fn suspend(&mut self, now: Instant) {
        if !self.run_state.is_paused() {
            self.paused = now;
        }
        self.stops.check();
        self.suspended.get_or_insert_default();
        self.run_state.pause();
        self.send_due_signal();
    }

    fn is_suspended(&self) -> bool {
        self.suspended.is_some() && self.run_state.is_paused()
    }

    /// Frees the memory of a tree that has been paused for a while, if there is swap and a control
    /// group.
    pub fn swap_out(&mut self, now: Instant) {
        let is_due = self.is_delayed() && now >= self.paused + SWAP_OUT_AFTER;
        if let Some(group) = self.group.as_mut().filter(|_| is_due) {
            group.swap_out();
        }
    }

    /// Continues the processes after a pause or a suspension. Repeat the call while the tree [is
    /// resuming](Self::is_resuming).
    pub fn resume(&mut self, now: Instant) {
        if self.run_state.is_paused() {
            self.expect_growth(now);
            self.run_state.resume();
            self.group.iter_mut().for_each(CommandGroup::end_swap_out);
        }
        if self.suspended.is_none() && self.run_state.is_resuming() {
            self.end_pause();
        }
        self.send_due_signal();
    }

    /// Whether the tree was resumed, and some of its processes may still be stopped.
    pub fn is_resuming(&self) -> bool {
        self.run_state.is_resuming()
    }

    /// Kills all processes but the [spared daemons](Self::of_all_children). The tree can no longer
    /// be paused or resumed.
    pub fn kill(&mut self) {
        self.run_state.kill();
        self.send_due_signal();
    }

    /// Whether the first process has left nothing in its process group or its control group. Killed
    /// processes stay there until they have freed their memory.
    pub fn is_empty(&self) -> bool {
        !self.process_group.is_some_and(groups::has_members)
            && !self.group.as_ref().is_some_and(CommandGroup::is_populated)
    }

    /// Sends `signal` to every process. The [spared daemons](Self::of_all_children) get only
    /// SIGCONT.
    ///
    /// # Errors
    /// If the system lacks a resource. Processes that have left the command's process group may
    /// then be missed.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        self.signal_except(signal, |_| false)
    }

    fn signal_except(
        &self,
        signal: Signal,
        mut is_spared: impl FnMut(&Process) -> bool,
    ) -> io::Result<()> {
        // A paused process becomes a daemon if its parent ends.
        let roots =
            if signal == Signal::CONT { self.roots.all() } else { self.roots.without_daemons() };
        match (&self.group, self.process_group) {
            (Some(group), _) if signal == Signal::KILL => {
                self.release_daemons();
                group.kill();
            }
            (None, Some(process_group)) if signal == Signal::KILL => {
                signal::send(-process_group, SIGKILL)
            }
            _ => {}
        }
        roots?
            .into_iter()
            .map(|root| table::signal_child_tree_except(root, signal, &mut is_spared))
            .fold(Ok(()), Result::and)
    }

    /// Whether a process is left that [`kill`](Self::kill) would reach.
    pub fn has_processes_to_kill(&self) -> bool {
        self.roots.without_daemons().is_ok_and(|roots| roots.into_iter().any(table::is_alive))
    }

    /// Lets the remaining processes run on as ordinary programs, even if the tree is paused.
    pub fn leave_alone(&mut self) {
        // After an error, the processes of the last measurement are used.
        let _ = self.update_processes();
        if self.run_state != RunState::Running {
            let _ = self.signal(Signal::CONT);
        }
        oom::spare(self.pids().to_vec());
        self.release();
    }

    /// Lets the remaining processes live on, without limits, when the tree is dropped.
    pub fn release(&mut self) {
        self.stops.continue_now(|_| true);
        if let Some(group) = &mut self.group {
            // The processes may fork while they are moved, so repeat until the group is empty.
            for _ in 0..100 {
                group.release(&group.pids());
                if !group.is_populated() {
                    return;
                }
            }
            // The group holds processes that cannot be moved, and they must not be killed with it.
            std::mem::forget(self.group.take());
        }
    }

    /// Moves the processes of daemons out of the control group.
    fn release_daemons(&self) {
        let (Some(group), mut daemons) = (&self.group, Processes::default()) else { return };
        for root in self
            .roots
            .all()
            .unwrap_or_default()
            .into_iter()
            .filter(|pid| self.roots.is_daemon(*pid))
        {
            let _ = daemons.add_child_tree(root);
        }
        if !daemons.pids.is_empty() {
            group.release(&daemons.pids);
        }
    }

    /// Sends all processes the signal for a suspension, for its end, or for a kill.
    fn send_due_signal(&mut self) {
        let is_for_all = self.suspended.is_some() || self.run_state.is_killed();
        let Some(signal) = self.run_state.due().filter(|_| is_for_all) else { return };
        let is_pause = signal == Signal::STOP;
        let mut stopped = self.suspended.take().unwrap_or_default();
        let is_spared = |process: &Process| {
            stopped.extend((is_pause && !process.is_traced()).then_some(process.pid));
            signal != Signal::KILL && process.is_traced() && !stopped.contains(&process.pid)
        };
        let has_reached_all = self.signal_except(signal, is_spared).is_ok();
        self.run_state.sent(has_reached_all);
        self.suspended = (self.run_state != RunState::Running).then_some(stopped);
        if signal == Signal::CONT {
            self.stops.continue_now(|_| true);
            self.hold_again();
        }
    }

    /// Reads the processes, and returns those of the measurement before.
    fn update_processes(&mut self) -> io::Result<Processes> {
        let processes = self.read_processes()?;
        let known = sorted(self.pids());
        let preference = match self.roots.orphans {
            Some(_) => oom::Preference::Always,
            None => oom::Preference::BySize,
        };
        processes
            .pids
            .iter()
            .filter(|pid| known.binary_search(pid).is_err())
            .for_each(|pid| oom::prefer(*pid, preference));
        self.file_bytes_max = self.file_bytes_max.max(processes.file_bytes_max);
        Ok(std::mem::replace(&mut self.processes, processes))
    }

    fn read_processes(&mut self) -> io::Result<Processes> {
        let mut processes = self.processes.successor();
        processes.unchanged = self.unchanged_processes();
        for root in self.roots.all()? {
            processes.add_child_tree(root)?;
        }
        processes.add_missed(self.pids())?;
        Ok(processes)
    }
}

impl Roots {
    fn all(&self) -> io::Result<Vec<i32>> {
        match &self.orphans {
            None => table::own_children(),
            Some(orphans) => Ok(self.first.iter().chain(orphans).copied().collect()),
        }
    }

    fn without_daemons(&self) -> io::Result<Vec<i32>> {
        Ok(self.all()?.into_iter().filter(|pid| !self.is_daemon(*pid)).collect())
    }

    fn is_daemon(&self, pid: i32) -> bool {
        self.orphans.is_none() && self.first != Some(pid) && groups::has_left_session(pid)
    }
}

fn sorted(pids: &[i32]) -> Vec<i32> {
    let mut pids = pids.to_vec();
    pids.sort_unstable();
    pids
}

#[cfg(test)]
mod tests;
