//! The memory account of a warm command, which is a process that runs one task after the other. The
//! account is reset for each task.

use std::time::{Duration, Instant};

use tripod_machine::estimates::{EndOutlook, Estimate, Prior};
use tripod_machine::rules::accounts::{AccountStage, StartRequest};
use tripod_machine::rules::bankers_algorithm::CommandFacts;
use tripod_machine::rules::{Entry, EntryState};
use tripod_os::process::{daemons, table};
use tripod_scheduler::Priority;

use super::MemoryMonitor;
use super::command::{CommandPhase, MonitoredCommand};
use super::commands::Commands;
use crate::limits::RESERVATION_BYTES_MIN;

/// Reading all connections of the machine is slow.
const COMPARE_SERVERS_EVERY: Duration = Duration::from_secs(1);
/// How long the monitor usually takes to look for the victim of a kill.
const EXAMINED_WITHIN: Duration = Duration::from_millis(1);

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

impl MemoryMonitor {
    /// The commands that hold memory, as the rule sees them: by seniority, and with their numbers.
    pub fn holders(&self) -> Vec<(u64, CommandFacts)> {
        self.lock().commands.accounts.running()
    }

    /// The processes of all commands, as of their last measurements.
    pub fn pids(&self) -> Vec<i32> {
        let shared = self.lock();
        let commands = shared.commands.all.iter();
        let pids = commands.flat_map(|command| {
            let first =
                if let CommandPhase::Running(pid) = command.phase() { Some(pid) } else { None };
            command.tree.pids().iter().copied().chain(first)
        });
        pids.collect()
    }

    /// Begins a task of a warm command with this estimate; false if the rule does not let it start,
    /// or if this command is ending.
    pub(crate) fn assign(&self, entry: Entry, estimate: Estimate, may_rerun: bool) -> bool {
        let now = Instant::now();
        let mut shared = self.lock();
        let commands = &mut shared.commands;
        let Some(command) = commands.numbered(entry.number) else { return false };
        let is_well = matches!(command.phase(), CommandPhase::Running(_))
            && command.entry.state == EntryState::Running;
        command.tree.expect_growth(now);
        let task = CommandFacts {
            priority: entry.priority,
            estimate,
            may_be_killed: true,
            ..CommandFacts::default()
        };
        if !is_well
            || !commands.within_limits(|accounts, it| accounts.may_begin(entry.number, task, it))
        {
            return false;
        }
        commands.renew(entry, AccountStage::Running, estimate, now);
        commands.accounts[entry.number].request.may_rerun = may_rerun;
        if let Some(wait) = commands.next_sample(now) {
            self.schedule_sample_by(&mut shared, now + wait);
        }
        true
    }

    /// Ends the task of a warm command. The command then reserves only the memory that it uses, and
    /// is the first to be killed if another command needs room.
    pub(crate) fn rest(&self, entry: Entry, was_instant: bool) -> WarmUsage {
        // The kernel may have killed a child of the task, and only the monitor's thread can find
        // that out.
        while !was_instant && self.has_unexamined_kills() {
            std::thread::sleep(EXAMINED_WITHIN);
        }
        let now = Instant::now();
        let commands = &mut self.lock().commands;
        let Some(tree) = commands.numbered(entry.number).map(|it| &mut it.tree) else {
            return WarmUsage::default();
        };
        let peak_bytes = if was_instant { tree.used_bytes() } else { tree.take_peak_bytes(now) };
        let used_bytes = tree.used_bytes();
        let is_killed =
            commands.numbered(entry.number).is_some_and(|it| it.entry.state == EntryState::Evicted);
        if !is_killed {
            let entry = Entry { priority: Priority::Low, may_rerun: true, ..entry };
            commands.renew(
                entry,
                AccountStage::Resting,
                Estimate::exactly(used_bytes + RESERVATION_BYTES_MIN),
                now,
            );
        }
        WarmUsage { used_bytes, peak_bytes, is_killed }
    }
}

impl Commands {
    /// Finds the tasks that have long been waiting for a server to which a paused task is connected
    /// too. The paused task probably holds a lock there, so it must not wait for their end.
    pub(super) fn find_waits_at_servers(&mut self, now: Instant) {
        let is_waiting = |it: &MonitoredCommand| {
            it.is_warm
                && it.paused_for().is_none()
                && !it.tree.has_busy_process()
                && self.accounts[it.entry.number].stage == AccountStage::Running
                && self.accounts[it.entry.number].end_outlook() != EndOutlook::Working
        };
        let matters = self.has_paused() || self.all.iter().any(|it| it.waits_at_server);
        if !matters || self.servers_compared.is_some_and(|last| now < last + COMPARE_SERVERS_EVERY)
        {
            return;
        }
        let are_waiting = Vec::from_iter(self.all.iter().map(is_waiting));
        let pids = self.all.iter().zip(&are_waiting).map(|(command, is_waiting)| {
            let pids = command.tree.pids().iter().copied();
            pids.filter(|pid| !(*is_waiting && table::waits_for_timer(*pid))).collect()
        });
        let servers = if are_waiting.contains(&true) {
            daemons::servers_of(&Vec::from_iter(pids))
        } else {
            Vec::new()
        };
        // Once a task counts as waiting, the holder is no longer paused.
        let waits = Vec::from_iter((0..self.all.len()).map(|own| {
            let may_hold = |other: &usize| {
                self.all[*other].paused_for().is_some() || self.all[own].waits_at_server
            };
            let mut holders =
                (0..self.all.len()).filter(|other| !are_waiting[*other]).filter(may_hold);
            are_waiting[own] && holders.any(|other| !servers[own].is_disjoint(&servers[other]))
        }));
        self.all.iter_mut().zip(waits).for_each(|(command, waits)| command.waits_at_server = waits);
        self.servers_compared = Some(now);
    }

    fn renew(&mut self, entry: Entry, stage: AccountStage, estimate: Estimate, now: Instant) {
        let Entry { number, priority, may_pause, is_guess, .. } = entry;
        let Some(command) = self.all.iter_mut().find(|it| it.entry.number == number) else {
            return;
        };
        command.renew(entry, now);
        let account = &mut self.accounts[number];
        if account.stage != AccountStage::Ending {
            let is_exact = estimate.claim_bytes == estimate.expected_bytes;
            account.estimate = estimate;
            account.request = StartRequest {
                prior: if is_guess {
                    Prior::Unknown
                } else if is_exact {
                    Prior::Given(estimate.expected_bytes)
                } else {
                    Prior::Similar(estimate)
                },
                priority,
                may_pause,
                may_rerun: true,
                ..account.request
            };
            account.start(command.entry.started);
            account.stage = stage;
            account.observe(command.observation(now));
            account.grant();
        }
    }
}
