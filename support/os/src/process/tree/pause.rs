//! Pauses a command for memory, in a way that cannot change its result.
//!
//! Only the processes that grow are [stopped](super::stop), and the parents that would notice. The
//! others go on until they have to wait for those. A process that cannot be stopped at one moment
//! is tried again after the next measurement.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::Tree;
use super::run_state::RunState;
use super::stop::{self, Refusal, Sightings, Stop};
use crate::process::groups::group_of;
use crate::process::table::{self, Process, Processes};
use crate::signal::{self, SIGCONT};

/// For this time after it has grown, a process counts as growing.
const GROWING_FOR: Duration = Duration::from_millis(250);

/// The processes that were stopped for a pause, or in order to [hold](Tree::hold) them.
#[derive(Debug, Default)]
pub(super) struct Stops {
    /// Each process comes after its parent.
    pub(super) sent: Vec<(i32, Stop)>,
    /// The processes that are growing, and when they were last seen to.
    growing: BTreeMap<i32, Instant>,
    unstoppable: BTreeSet<i32>,
    /// The parents of the processes that were ever stopped. Such a parent may learn of the stop
    /// when it is over, and answer it by stopping itself, as `script` does.
    parents: BTreeSet<i32>,
    seen: Sightings,
    has_cut_call: bool,
}

impl Stops {
    fn has(&self, pid: i32) -> bool {
        self.sent.iter().any(|(stopped, _)| *stopped == pid)
    }

    fn stop(&mut self, pid: i32) -> Result<(), Refusal> {
        if crate::portable::is_selected() {
            self.sent.retain(|(stopped, _)| *stopped != pid);
        }
        if !self.has(pid) {
            let attempt = Stop::attempt(pid, &mut self.seen);
            self.unstoppable.extend(matches!(attempt, Err(Refusal::Unstoppable)).then_some(pid));
            self.sent.push((pid, attempt?));
        }
        Ok(())
    }

    /// Looks for cut calls in the threads that have stopped meanwhile. Call it before the
    /// processes are read, so that a settled stop shows in that measurement.
    pub(super) fn check(&mut self) {
        self.sent.iter_mut().for_each(|(_, stop)| self.has_cut_call |= stop.finds_cut());
    }

    /// Notes which processes have grown between two measurements, and forgets the stops that are
    /// over. A process that copies shared pages keeps its size, so page faults decide if the
    /// command `has_grown` and none of its processes has.
    pub(super) fn observe(
        &mut self,
        old: &Processes,
        new: &Processes,
        has_grown: bool,
        now: Instant,
    ) {
        let old = BTreeMap::from_iter(old.all.iter().map(|it| (it.pid, it)));
        let risen = |figure: fn(&Process) -> u64| {
            let has_risen =
                |it: &&Process| figure(it) > old.get(&it.pid).map_or(0, |it| figure(it));
            Vec::from_iter(new.all.iter().filter(has_risen).map(|it| (it.pid, now)))
        };
        let grown = risen(Process::used_bytes);
        let grown = if grown.is_empty() && has_grown { risen(Process::faults) } else { grown };
        self.growing.extend(grown);
        forget_unless(&mut self.sent, |pid, stop| {
            // It counts as growing when it continues, even if somebody else continues it.
            self.growing.insert(pid, now);
            match new.all.iter().find(|it| it.pid == pid) {
                // On other systems, a stop is never checked, so it may be yet to come.
                Some(process) if crate::portable::is_selected() => !process.is_zombie(),
                Some(process) => {
                    !process.is_zombie() && !(stop.is_settled() && runs_again(process))
                }
                None => table::is_alive(pid),
            }
        });
        self.growing.retain(|_, seen| now < *seen + GROWING_FOR);
        self.unstoppable.retain(|pid| stop::is_unstoppable(*pid));
        self.seen.retain(&new.pids);
        self.parents.retain(|pid| new.pids.contains(pid));
    }

    /// Continues the parents that have stopped themselves. Such a parent then continues its child,
    /// so it has to wait while that is meant to be stopped.
    pub(super) fn continue_parents(&self, processes: &Processes) {
        let is_due = |it: &&Process| {
            it.is_stopped()
                && self.parents.contains(&it.pid)
                && !it.children.iter().chain([&it.pid]).any(|pid| self.has(*pid))
        };
        processes.all.iter().filter(is_due).for_each(|it| signal::send(it.pid, SIGCONT));
    }

    /// Forgets the stops of the processes that somebody else has continued.
    pub(super) fn forget_continued(&mut self) {
        self.check();
        forget_unless(&mut self.sent, |pid, stop| {
            crate::portable::is_selected() || !stop.is_settled() || table::is_halted(pid)
        });
    }

    /// Continues the stopped processes that `are_free`, children first. Returns false if they have
    /// to wait, because a stop is not checked yet, or has cut a call short.
    pub(super) fn release(&mut self, are_free: impl Fn(i32) -> bool) -> bool {
        self.check();
        let is_unsettled = |(pid, stop): &(i32, Stop)| are_free(*pid) && !stop.is_settled();
        if self.has_cut_call || self.sent.iter().any(is_unsettled) {
            return false;
        }
        self.continue_now(are_free);
        true
    }

    pub(super) fn continue_now(&mut self, are_free: impl Fn(i32) -> bool) {
        let free = Vec::from_iter(self.sent.extract_if(.., |(pid, _)| are_free(*pid)));
        free.iter().rev().for_each(|(pid, _)| signal::send(*pid, SIGCONT));
    }
}

/// Removes the stops that no longer hold, so that they can be attempted again.
fn forget_unless(sent: &mut Vec<(i32, Stop)>, mut holds: impl FnMut(i32, &Stop) -> bool) {
    let over = sent.extract_if(.., |(pid, stop)| !holds(*pid, stop));
    over.for_each(|(pid, stop)| stop.withdraw(pid));
}

/// Whether somebody else has continued a process whose stop is settled. The measurement may be
/// older than the stop.
fn runs_again(process: &Process) -> bool {
    !process.is_stopped() && !table::is_halted(process.pid)
}

impl Tree {
    /// Keeps the command from growing. Repeat the call after each measurement, and end the command
    /// if it [has a cut call](Self::has_cut_call).
    pub fn pause(&mut self, now: Instant) {
        // On other systems, a stop cuts no call short.
        if crate::portable::is_selected() || self.is_suspended() {
            return self.suspend(now);
        }
        if self.run_state.is_resuming() {
            // Finish the resumption after a suspension.
            self.send_due_signal();
            self.suspended = None;
        }
        if !self.run_state.is_paused() {
            self.paused = now;
            // The kernel must not slow down daemons together with the command.
            self.release_daemons();
        }
        self.run_state.pause();
        let is_due = |it: &&Process| self.stops.growing.contains_key(&it.pid) && !it.is_stopped();
        for pid in Vec::from_iter(self.processes().filter(is_due).map(|it| it.pid)) {
            let _ = self.stop_after_parents(pid);
        }
    }

    /// Stops `pid`, and before it the parents that would notice.
    fn stop_after_parents(&mut self, pid: i32) -> Result<(), Refusal> {
        let find = |pid: i32| self.processes.all.iter().find(|it| it.pid == pid);
        let process = find(pid).filter(|it| !it.is_traced()).ok_or(Refusal::Unstoppable)?;
        let parent = find(process.parent()).filter(|it| !it.is_stopped()).map(|it| it.pid);
        if let Some(parent) = parent.filter(|_| !self.stops.has(pid)) {
            let controls_jobs = group_of(parent) != group_of(pid) || table::waits_for_stops(parent);
            if controls_jobs || table::catches_sigchld(parent) {
                match self.stop_after_parents(parent) {
                    Ok(()) => {}
                    // SIGCHLD would cut the parent's call short.
                    Err(Refusal::InCall) => return Err(Refusal::InCall),
                    Err(refusal) if controls_jobs => return Err(refusal),
                    Err(_) => {}
                }
            }
        }
        self.stop_below(parent, pid)
    }

    /// Stops `pid`, once its `parent` has obeyed a stop that it was sent.
    pub(super) fn stop_below(&mut self, parent: Option<i32>, pid: i32) -> Result<(), Refusal> {
        if !self.stops.has(pid) && parent.is_some_and(|parent| self.stops.has(parent)) {
            table::wait_while_parent_runs(pid, Instant::now() + table::STOPPED_WITHIN);
        }
        self.stops.stop(pid)?;
        let stopped = self.processes.all.iter().find(|it| it.pid == pid);
        self.stops.parents.extend(stopped.map(Process::parent));
        // A parent that was stopped after its child has to continue after it all the same.
        let position = |pid: i32| self.processes.pids.iter().position(|it| *it == pid);
        self.stops.sent.sort_by_cached_key(|(pid, _)| position(*pid));
        Ok(())
    }

    /// Ends a pause, as soon as its stops are checked.
    pub(super) fn end_pause(&mut self) {
        let held = &self.held;
        if self.stops.release(|pid| !held.includes(pid)) {
            self.run_state = RunState::Running;
        }
    }

    /// Whether a stop has made a large read or write return early. The command's result cannot be
    /// trusted then, so its stopped processes stay stopped until it is terminated.
    pub fn has_cut_call(&self) -> bool {
        self.stops.has_cut_call
    }

    /// Whether a pause would leave a process running: see [`cannot_stop`](Self::cannot_stop).
    pub fn escapes_pause(&self) -> bool {
        self.processes.all.iter().any(|it| self.cannot_stop(it))
    }

    /// Whether `process` is [traced](Process::is_traced), or a pause has found that no moment is
    /// safe for stopping it.
    pub fn cannot_stop(&self, process: &Process) -> bool {
        process.is_traced() || self.stops.unstoppable.contains(&process.pid)
    }

    /// Whether the kernel shows enough of the processes for a pause, or a pause needs none of that.
    pub(in crate::process) fn shows_calls(&self) -> bool {
        crate::portable::is_selected() || !self.pids().iter().copied().any(stop::is_unstoppable)
    }

    /// Whether `pid` was stopped for a pause or in order to hold it, and was not continued yet.
    pub fn has_stopped(&self, pid: i32) -> bool {
        self.stops.has(pid)
    }

    /// Whether the command is paused, and loses time by that.
    pub fn is_delayed(&self) -> bool {
        self.run_state.is_paused() && (!self.stops.sent.is_empty() || self.is_still())
    }

    /// Whether the command is paused, and each of its processes is stopped or sleeps above a
    /// stopped one. Any other process may begin to grow.
    pub fn is_still(&self) -> bool {
        let is_still = |it: &Process| {
            it.is_stopped()
                || (!it.is_busy() && !it.children.is_empty() && !it.has_several_threads())
        };
        self.is_suspended() || (self.run_state.is_paused() && self.processes().all(is_still))
    }
}

#[cfg(test)]
mod tests;
