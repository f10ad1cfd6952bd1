//! A monitored command: its processes, its reservation, and what the rules have decided for it.

use std::collections::HashSet;
use std::io;
use std::time::Instant;

use tripod::{Priority, Reservation, TaskContext};
use tripod_machine::rules::cap::Reserved;
use tripod_machine::rules::{Entry, State};
use tripod_os::clock;
use tripod_os::process::table;
use tripod_os::process::tree::Tree;

use super::{NewCommand, Usage};
use crate::RESERVATION_BYTES_MIN;

#[derive(Debug)]
pub(super) struct MonitoredCommand {
    /// Its position in the order of starts.
    pub(super) id: u64,
    pub(super) marker: String,
    pub(super) started: Instant,
    pub(super) tree: Tree,
    /// Its `state` is the strictest decision so far, and so what holds for the processes.
    pub(super) entry: Entry,
    /// Whether the rules for the machine keep the command paused, whatever the cap allows.
    pub(super) is_held: bool,
    /// What it holds beside its reservation, of the memory by which the cap has risen.
    pub(super) raised_bytes: u64,
    phase: Phase,
    context: TaskContext,
    first_reserved_bytes: u64,
}

/// The life cycle of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// Its process may exist, but the ID is not known yet.
    Starting,
    Running(i32),
    /// That process was reaped, and those that it left behind may finish their work.
    Finishing(i32),
    /// The process was reaped; processes that it left behind may still be ending.
    Ended,
}

/// The children of this process that are not known as the first process of a command.
pub(super) fn unknown_children(commands: &[MonitoredCommand]) -> io::Result<Vec<i32>> {
    let phases: HashSet<Phase> = commands.iter().map(MonitoredCommand::phase).collect();
    table::own_children_except(|pid| phases.contains(&Phase::Running(pid)))
}

impl MonitoredCommand {
    /// A command that is about to start; `id` is its position in the order of starts.
    pub(super) fn new(id: u64, command: NewCommand, started: Instant) -> Self {
        let NewCommand { entry, marker, context, group } = command;
        let now = clock::now();
        Self {
            id,
            marker,
            started,
            tree: Tree::new(group, started),
            entry: Entry { state: State::Running, started: now, active: now, ..entry },
            is_held: false,
            raised_bytes: 0,
            phase: Phase::Starting,
            first_reserved_bytes: context
                .memory()
                .map_or(u64::MAX, |reservation| reservation.bytes()),
            context,
        }
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether it runs, and has stopped growing.
    pub(super) fn is_steady(&self) -> bool {
        self.entry.state == State::Running && self.tree.time_to_limit().is_none()
    }

    /// Names the first process, unless it was already reaped.
    pub(super) fn set_running(&mut self, pid: i32) {
        if matches!(self.phase, Phase::Starting | Phase::Running(_)) {
            self.phase = Phase::Running(pid);
            self.tree.set_first(pid);
        }
    }

    /// Records that the first process `pid` was reaped.
    pub(super) fn set_finishing(&mut self, pid: i32, leaves_group: bool) {
        self.phase = Phase::Finishing(pid);
        self.tree.first_has_ended(leaves_group.then_some(pid));
    }

    /// Records that the remaining processes are leftovers, to which the rules no longer apply.
    pub(super) fn set_ended(&mut self) {
        self.phase = Phase::Ended;
    }

    pub(super) fn reservation(&self) -> Option<&Reservation> {
        self.context.memory()
    }

    pub(super) fn reserved_bytes(&self) -> u64 {
        self.reservation().map_or(u64::MAX, |own| own.bytes() + self.raised_bytes)
    }

    /// Makes a warm command count as one that starts now, if its reservation can grow to `bytes`.
    pub(super) fn assign(&mut self, entry: Entry, bytes: u64, now: Instant) -> bool {
        let grows = |own: &Reservation| own.try_grow(bytes.saturating_sub(own.bytes())).is_ok();
        let is_well = matches!(self.phase, Phase::Running(_)) && self.entry.state == State::Running;
        let is_assigned = is_well && self.reservation().is_some_and(grows);
        if is_assigned {
            self.renew(entry, bytes);
            self.tree.expect_growth(now);
        }
        is_assigned
    }

    /// Shrinks the reservation of a warm command to what it uses. It is the first to be killed if another needs room.
    pub(super) fn rest(&mut self, entry: Entry, was_instant: bool) -> Usage {
        let peak_bytes = if was_instant {
            self.tree.confirmed_bytes()
        } else {
            self.tree.take_peak_bytes(Instant::now())
        };
        let kept_bytes = self.tree.used_bytes() + RESERVATION_BYTES_MIN;
        if let Some(own) = self.context.memory() {
            own.shrink(own.bytes().saturating_sub(kept_bytes));
            self.raised_bytes = self.raised_bytes.min(kept_bytes - own.bytes());
        }
        self.renew(Entry { priority: Priority::Low, may_rerun: true, ..entry }, 0);
        Usage { used_bytes: self.tree.confirmed_bytes(), peak_bytes }
    }

    fn renew(&mut self, entry: Entry, promised_bytes: u64) {
        let now = clock::now();
        self.entry = Entry { state: self.entry.state, started: now, active: now, ..entry };
        self.first_reserved_bytes = promised_bytes;
    }

    /// The command as the rules for the cap see it. An ended one needs nothing more.
    pub(super) fn as_reserved(&self) -> Reserved {
        let (used_bytes, grown_bytes) = if self.phase == Phase::Ended {
            (0, 0)
        } else {
            (self.tree.used_bytes(), self.tree.grown_bytes())
        };
        let entry = Entry { need_bytes: self.first_reserved_bytes, used_bytes, ..self.entry };
        Reserved { entry, reserved_bytes: self.reserved_bytes(), grown_bytes }
    }

    /// Carries out a decision, or repeats its signal. A kill is final.
    pub(super) fn apply(&mut self, state: State, now: Instant) {
        if self.phase == Phase::Ended {
            return;
        }
        if self.entry.state != State::Evicted {
            self.entry.state =
                if self.is_held && state == State::Running { State::Paused } else { state };
            if state == State::Evicted {
                let (used_bytes, reserved_bytes) = (self.tree.used_bytes(), self.reserved_bytes());
                tracing::debug!(
                    number = self.entry.number,
                    used_bytes,
                    reserved_bytes,
                    "stopped for memory"
                );
            }
        }
        match self.entry.state {
            State::Evicted => self.tree.kill(),
            State::Paused => {
                self.tree.pause(now);
                self.tree.swap_out(now);
            }
            _ => self.tree.resume(now),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tripod::{Task, Tripod};

    use super::*;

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
        let entry = Entry { number: id, has_cap: true, may_rerun: true, ..Entry::default() };
        let mut command = MonitoredCommand::new(
            id,
            NewCommand { entry, marker, context, group: None },
            Instant::now(),
        );
        if let Phase::Running(pid) = phase {
            command.set_running(pid);
        }
        command.phase = phase;
        command
    }
}
