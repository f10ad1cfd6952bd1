//! The processes of one command: measure, limit, pause, resume and kill them, and see whether any is left.
//!
//! A [`Tree`] uses the command's [control group](super::cgroup) if it has one, and [/proc](super::procfs) otherwise. It
//! decides nothing. Its owner measures it now and then, asks the rules, and repeats the pause, resumption or kill after
//! each measurement, because a signal can miss a process that is being forked.

use std::io;
use std::time::{Duration, Instant};

use super::cgroup::CommandGroup;
use super::groups;
use super::procfs::{self, Processes};
use crate::signal::{self, SIGKILL, Signal};
use growth::GrowthRate;
use run_state::RunState;

mod growth;
mod run_state;

/// How long a count of shared pages stays valid while the processes run.
const SHARED_VALID_FOR: Duration = Duration::from_millis(100);

/// The processes of one command. They all descend from this process, which is a child subreaper.
#[derive(Debug)]
pub struct Tree {
    roots: Roots,
    group: Option<CommandGroup>,
    /// The process group that has outlived the first process.
    process_group: Option<i32>,
    /// As of the last measurement. With a control group they are read only to confirm a resumption.
    processes: Processes,
    shared: SharedPages,
    used_bytes: u64,
    /// The growth between the last two measurements.
    grown_bytes: u64,
    /// The peak before the last measurement, which a count of shared pages may still lower.
    earlier_peak_bytes: u64,
    limit_bytes: u64,
    growth_rate: GrowthRate,
    /// When the tree was last measured or resumed.
    measured: Instant,
    run_state: RunState,
}

/// The children of this process that belong to a tree, with everything below them.
#[derive(Debug)]
enum Roots {
    AllChildren,
    Chosen { first: Option<i32>, orphans: Vec<i32> },
}

/// The last count of the pages that resident sizes include more than once.
#[derive(Debug, Default)]
struct SharedPages {
    bytes: u64,
    /// The processes at that time, in ascending order.
    pids: Vec<i32>,
    /// `None` once the count is outdated.
    counted: Option<Instant>,
}

impl Tree {
    /// One of several commands of this process. It is empty until it has a [first process](Self::set_first).
    pub fn new(group: Option<CommandGroup>, now: Instant) -> Self {
        Self {
            roots: Roots::Chosen { first: None, orphans: Vec::new() },
            group,
            process_group: None,
            processes: Processes::default(),
            shared: SharedPages::default(),
            used_bytes: 0,
            grown_bytes: 0,
            earlier_peak_bytes: 0,
            limit_bytes: u64::MAX,
            growth_rate: GrowthRate::FRESH,
            measured: now,
            run_state: RunState::Running,
        }
    }

    /// The only command of this process.
    pub fn of_all_children(now: Instant) -> Self {
        Self { roots: Roots::AllChildren, ..Self::new(None, now) }
    }

    /// Names the process that was started for the command.
    pub fn set_first(&mut self, pid: i32) {
        if let Roots::Chosen { first, .. } = &mut self.roots {
            *first = Some(pid);
        }
    }

    /// Records that the first process was reaped. Pass its `process_group` if that still has members.
    pub fn first_has_ended(&mut self, process_group: Option<i32>) {
        if let Roots::Chosen { first, .. } = &mut self.roots {
            *first = None;
        }
        self.process_group = process_group;
    }

    /// Names the processes of the command that have lost their parent, and are children of this process now.
    pub fn set_orphans(&mut self, pids: Vec<i32>) {
        if let Roots::Chosen { orphans, .. } = &mut self.roots {
            *orphans = pids;
        }
    }

    /// Measures the memory, and sees whether a resumption has reached all processes.
    ///
    /// # Errors
    /// If the system lacks a resource. The earlier measurement stays valid.
    pub fn measure(&mut self, now: Instant) -> io::Result<()> {
        if self.group.is_none() || self.run_state.is_resuming() {
            self.processes = self.read_processes()?;
            self.run_state.observe(self.processes.has_stopped);
        }
        let used_bytes = match &self.group {
            Some(group) => group.used_bytes().unwrap_or(self.used_bytes),
            None => self.processes.rss_bytes.saturating_sub(self.shared.bytes_among(self.pids())),
        };
        self.earlier_peak_bytes = self.peak_bytes();
        self.grown_bytes = used_bytes.saturating_sub(self.used_bytes);
        self.used_bytes = used_bytes;
        let since = now.saturating_duration_since(std::mem::replace(&mut self.measured, now));
        // A command that is paused, or not found yet, shows nothing of its growth.
        if used_bytes > 0 && !self.run_state.is_paused() {
            self.growth_rate.observe(self.grown_bytes, since);
        }
        Ok(())
    }

    /// Whether [`used_bytes`](Self::used_bytes) of a paused tree may count shared pages several times.
    pub fn may_count_pages_twice(&self) -> bool {
        let is_counted = self.shared.counted.is_some() && self.shared.pids == sorted(self.pids());
        self.group.is_none() && !is_counted
    }

    /// Corrects the last measurement, so that shared pages count once. That is slow: 2 ms for 150 MiB.
    ///
    /// # Errors
    /// If the system lacks a resource.
    pub fn count_shared_pages_once(&mut self, now: Instant) -> io::Result<()> {
        self.processes = self.read_processes()?;
        let rss_bytes = self.processes.rss_bytes;
        self.used_bytes = self.processes.pss_bytes()?.map_or(rss_bytes, |pss| pss.min(rss_bytes));
        let bytes = rss_bytes - self.used_bytes;
        self.shared = SharedPages { bytes, pids: sorted(self.pids()), counted: Some(now) };
        Ok(())
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    pub fn peak_bytes(&self) -> u64 {
        self.earlier_peak_bytes.max(self.used_bytes)
    }

    /// The growth between the last two measurements.
    pub fn grown_bytes(&self) -> u64 {
        self.grown_bytes
    }

    /// Whether the last measurement is higher than all before it.
    pub fn is_at_new_peak(&self) -> bool {
        self.used_bytes > self.earlier_peak_bytes
    }

    /// The processor time so far; `None` if it cannot be read.
    pub fn processor_time(&self) -> Option<Duration> {
        match &self.group {
            Some(group) => group.processor_time(),
            None => Some(self.processes.processor_time()),
        }
    }

    /// The processes as of the last measurement. Those of a control group are not listed.
    pub fn pids(&self) -> &[i32] {
        &self.processes.pids
    }

    /// Whether the last measurement has found a process that a signal has stopped.
    pub fn has_stopped_process(&self) -> bool {
        self.processes.has_stopped
    }

    /// Sets how much the command may use. The owner enforces that by measuring in [time](Self::time_to_limit).
    pub fn limit(&mut self, bytes: u64) {
        self.limit_bytes = bytes;
    }

    /// How soon after the last measurement the command may reach its limit; `None` if it does not grow.
    pub fn time_to_limit(&self) -> Option<Duration> {
        if self.run_state.is_paused() || self.run_state.is_killed() {
            return None;
        }
        self.growth_rate.time_to_grow(self.limit_bytes.saturating_sub(self.used_bytes))
    }

    /// Stops all processes.
    pub fn pause(&mut self, now: Instant) {
        if !self.run_state.is_paused() {
            // Sharing changes only while the processes run. So a count expires only when a running tree is paused;
            // otherwise, with many trees, the first counts would expire before the last is made.
            let is_old = |at: &mut Instant| now.saturating_duration_since(*at) >= SHARED_VALID_FOR;
            self.shared.counted.take_if(is_old);
        }
        self.run_state.pause();
        self.send_due_signal();
    }

    /// Continues the processes after a pause. Does nothing once a measurement has seen them all run.
    pub fn resume(&mut self, now: Instant) {
        if self.run_state.is_paused() {
            (self.growth_rate, self.measured) = (GrowthRate::FRESH, now);
            self.run_state.resume();
        }
        self.send_due_signal();
    }

    /// Kills all processes. The tree can no longer be paused or resumed.
    pub fn kill(&mut self) {
        self.run_state.kill();
        self.send_due_signal();
    }

    /// Whether the first process has left nothing in its process group or its control group. Killed processes stay
    /// there until they have freed their memory.
    pub fn is_empty(&self) -> bool {
        !self.process_group.is_some_and(groups::has_members)
            && !self.group.as_ref().is_some_and(CommandGroup::is_populated)
    }

    /// Sends `signal` to every process.
    ///
    /// # Errors
    /// If the system lacks a resource. Processes that have left the command's process group may then be missed.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        if signal == Signal::KILL {
            if let Some(group) = &self.group {
                group.kill();
                return Ok(());
            }
            if let Some(process_group) = self.process_group {
                signal::send(-process_group, SIGKILL);
            }
        }
        let roots = self.roots.pids()?.into_iter();
        roots.map(|root| procfs::signal_child_tree(root, signal)).fold(Ok(()), Result::and)
    }

    fn send_due_signal(&mut self) {
        if let Some(signal) = self.run_state.due() {
            let has_reached_all = self.signal(signal).is_ok();
            self.run_state.sent(has_reached_all);
        }
    }

    fn read_processes(&self) -> io::Result<Processes> {
        let mut processes = Processes::default();
        for root in self.roots.pids()? {
            processes.add_child_tree(root)?;
        }
        processes.add_missed(self.pids())?;
        Ok(processes)
    }
}

impl Roots {
    fn pids(&self) -> io::Result<Vec<i32>> {
        match self {
            Self::AllChildren => procfs::own_children(),
            Self::Chosen { first, orphans } => Ok(first.iter().chain(orphans).copied().collect()),
        }
    }
}

impl SharedPages {
    /// The part of the count that still applies to the processes `pids`. A page that `n` processes share is counted
    /// `n - 1` times too often, so the count shrinks in that proportion as they end.
    fn bytes_among(&self, pids: &[i32]) -> u64 {
        let counted = self.pids.len() as u64;
        let left = pids.iter().filter(|pid| self.pids.binary_search(pid).is_ok()).count() as u64;
        if left == counted {
            self.bytes
        } else {
            self.bytes * left.saturating_sub(1) / (counted.max(2) - 1)
        }
    }
}

fn sorted(pids: &[i32]) -> Vec<i32> {
    let mut pids = pids.to_vec();
    pids.sort_unstable();
    pids
}

#[cfg(test)]
mod tests;
