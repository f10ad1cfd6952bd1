//! Finds out which commands have lost a process to the kernel's OOM killer.
//!
//! A command's own control group counts its kills. Without one, a counter only says that the kernel
//! has killed some process nearby. The kernel chooses the largest, so each of the largest processes
//! has a [`KillDetector`], which is asked when the counter rises. Where doubt remains, the command
//! counts as killed.
//!
//! A counter of the whole machine also counts the kills in other containers. It is ignored while
//! the run's own memory is known to be ample. Unless that memory is known to have been short, only
//! a process that SIGKILL is known to have ended counts as a victim.
//!
//! The detectors hold descriptors of the monitor's thread, so only that thread may call
//! [`KernelKills::examine`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

use tripod_machine::tuning::NEGLIGIBLE_BYTES;
use tripod_os::capacity::MemoryGauge;
use tripod_os::process::kill_detector::{KillDetector, KillStatus};
use tripod_os::process::oom::{KILL_BLAMED_WITHIN, KillCounter};
use tripod_os::process::reaper::{Exit, ExitStatus};

use super::command::{CommandPhase, MonitoredCommand, OomKillEvidence};

#[derive(Debug, Default)]
pub(super) struct KernelKills {
    /// `None` until it is settled in which control group the commands run.
    counter: Option<KillCounter>,
    /// The count up to which the victims have been looked for.
    examined: u64,
    /// Whether the last examination has found too few victims. It may have come between the count
    /// and the signal.
    looks_again: bool,
    ample: PeriodWithoutShortage,
    /// When the run's memory was last known to be short, if the counter is that of the machine.
    last_shortage: Option<Instant>,
    watched: BTreeMap<i32, Watched>,
    /// The labels of commands that have succeeded beside a kill whose victim is unknown.
    pub(super) doubted: Vec<String>,
}

/// The first and the last of the measurements in a row that have found the run's memory ample.
#[derive(Debug, Default)]
struct PeriodWithoutShortage(Option<(Instant, Instant)>);

impl PeriodWithoutShortage {
    fn observe(&mut self, now: Instant, is_ample: bool) {
        // A shortage may itself have kept the monitor from measuring.
        let is_continued = |(_, last): &(_, Instant)| now < *last + KILL_BLAMED_WITHIN / 2;
        let first = self.0.filter(is_continued).map_or(now, |(first, _)| first);
        self.0 = is_ample.then_some((first, now));
    }

    /// Whether memory has been ample for as long as a kill is blamed on a command that began at
    /// `started`.
    fn covers(&self, started: Instant, now: Instant) -> bool {
        let is_long = |first| first <= started || now >= first + KILL_BLAMED_WITHIN;
        self.0.is_some_and(|(first, _)| is_long(first))
    }
}

#[derive(Debug)]
struct Watched {
    detector: KillDetector,
    command_id: u64,
    bytes: u64,
}

impl KernelKills {
    pub(super) fn open_counter(&mut self) {
        self.counter = Some(KillCounter::open());
    }

    /// Forgets the kills from a time in which no command ran.
    pub(super) fn skip_past_kills(&mut self, memory: Option<&MemoryGauge>, now: Instant) {
        self.examined += self.unexamined(now);
        self.observe(memory, now);
    }

    fn observe(&mut self, memory: Option<&MemoryGauge>, now: Instant) {
        let matters = self.counter.as_ref().is_some_and(KillCounter::counts_other_groups);
        let is_ample = matters && memory.is_some_and(MemoryGauge::is_ample);
        self.ample.observe(now, is_ample);
        if !is_ample && self.counts_machine() && memory.is_some_and(MemoryGauge::is_short) {
            self.last_shortage = Some(now);
        }
    }

    fn counts_machine(&self) -> bool {
        self.counter.as_ref().is_some_and(KillCounter::is_of_machine)
    }

    /// Whether a kill that is counted `now` has probably hit a process of the run.
    fn is_kill_near(&self, now: Instant) -> bool {
        !self.counts_machine() || self.last_shortage.is_some_and(|it| now < it + KILL_BLAMED_WITHIN)
    }

    /// How many processes the kernel has killed since the last examination.
    pub(super) fn unexamined(&mut self, now: Instant) -> u64 {
        self.counter.as_mut().map_or(0, |counter| counter.update(now) - self.examined)
    }

    /// Sets the `loss` of the commands. Call it after they are measured: the kernel counts a kill
    /// before it sends the signal, so a process that is missing by then was either counted or not
    /// killed.
    pub(super) fn examine(
        &mut self,
        commands: &mut [MonitoredCommand],
        memory: Option<&MemoryGauge>,
        now: Instant,
    ) {
        self.observe(memory, now);
        let largest = largest_processes(commands);
        for &(pid, bytes, command_id) in &largest {
            let new = || Watched { detector: KillDetector::of(pid), command_id, bytes };
            self.watched.entry(pid).or_insert_with(new).bytes = bytes;
        }
        let kills = self.unexamined(now);
        if commands.first().is_some_and(|oldest| self.ample.covers(oldest.started, now)) {
            self.examined += kills;
        } else if kills > 0 {
            let is_near = self.is_kill_near(now);
            let found = self.blame(kills, is_near, commands);
            self.looks_again = found < kills && !self.looks_again;
            self.examined += if self.looks_again { found } else { kills };
            if found < kills && !self.looks_again {
                let loss =
                    if is_near { OomKillEvidence::Possible } else { OomKillEvidence::Remote };
                commands.iter_mut().for_each(|it| it.loss = it.loss.max(loss));
            }
        }
        self.watched.retain(|pid, _| largest.iter().any(|(kept, ..)| kept == pid));
    }

    /// Marks the commands of the victims, and returns the number of victims. A process that has
    /// merely vanished can be one only if the kill [`is_near`](Self::is_kill_near).
    fn blame(&self, kills: u64, is_near: bool, commands: &mut [MonitoredCommand]) -> u64 {
        let suspect = |watched: &Watched| {
            let command = commands.iter().find(|command| command.id == watched.command_id);
            match watched.detector.kill_status() {
                // This SIGKILL may be the monitor's own, or belong to an earlier count.
                KillStatus::Killed if command.is_none_or(MonitoredCommand::is_being_terminated) => {
                    (KillStatus::Unknown, watched.bytes)
                }
                kill_status => (kill_status, watched.bytes),
            }
        };
        let suspects = Vec::from_iter(self.watched.values().map(suspect));
        let are_victims = victims(if is_near { kills } else { 0 }, &suspects);
        tracing::debug!(kills, ?suspects, ?are_victims, "the kernel has killed");
        let victims = self.watched.iter().zip(&are_victims).filter(|(_, is)| **is);
        let victims = Vec::from_iter(victims.map(|((pid, watched), _)| (*pid, watched)));
        for command in commands.iter_mut().filter(|command| !command.tree.has_group()) {
            let has_lost = victims.iter().any(|(pid, watched)| {
                // The exit status of the first process will show for certain whether it was killed.
                let is_first = [CommandPhase::Running(*pid), CommandPhase::Finishing(*pid)]
                    .contains(&command.phase());
                watched.command_id == command.id
                    && (!is_first || watched.detector.kill_status() == KillStatus::Killed)
            });
            if has_lost {
                command.loss = OomKillEvidence::Certain;
            }
        }
        victims.len() as u64
    }

    /// Whether the kernel has killed a process of `command`, which has ended with `exit`.
    pub(super) fn has_hit(&mut self, command: &MonitoredCommand, exit: Exit, label: &str) -> bool {
        if let Some(has_hit) = command.tree.was_killed_for_memory() {
            return has_hit;
        }
        let now = Instant::now();
        // A process can grow and die between two samples. Then only the kernel's figure for the
        // peak shows it.
        let peak_bytes = command.tree.peak_bytes(exit.process_peak_bytes.unwrap_or(0));
        let has_unseen_peak = peak_bytes > command.tree.peak_bytes(0) + NEGLIGIBLE_BYTES;
        let has_hit = command.loss == OomKillEvidence::Certain
            || (command.loss == OomKillEvidence::Possible && has_unseen_peak)
            || (!self.ample.covers(command.started, now)
                && self.counter.as_mut().is_some_and(|it| it.explains(exit.status, now)));
        if !has_hit && command.loss != OomKillEvidence::None && exit.status == ExitStatus::Code(0) {
            self.doubted.push(label.to_owned());
        }
        has_hit
    }
}

/// The ID, the size and the command of as many of the largest processes as can have a detector.
fn largest_processes(commands: &[MonitoredCommand]) -> Vec<(i32, u64, u64)> {
    let mut all = Vec::new();
    for command in commands {
        all.extend(command.tree.sizes().iter().map(|&(pid, bytes)| (pid, bytes, command.id)));
    }
    all.sort_by_key(|(_, bytes, _)| Reverse(*bytes));
    all.truncate(KillDetector::count_max());
    all
}

/// Says for each suspect, given by its status and its last known size, whether it counts as a
/// victim. Vanished processes count as far as the known victims are fewer than the `kills`.
fn victims(kills: u64, suspects: &[(KillStatus, u64)]) -> Vec<bool> {
    let others = || suspects.iter().filter(|(kill_status, _)| *kill_status != KillStatus::Killed);
    let missing = (kills as usize).saturating_sub(suspects.len() - others().count());
    let mut sizes = Vec::from_iter(others().map(|(_, bytes)| *bytes));
    sizes.sort_by_key(|bytes| Reverse(*bytes));
    // The kernel has taken the largest processes, but a process may have doubled since it was
    // measured.
    let bytes_min = sizes.iter().take(missing).next_back().map_or(u64::MAX, |bytes| bytes / 2);
    let is_victim = |&(kill_status, bytes): &(KillStatus, u64)| match kill_status {
        KillStatus::Killed => true,
        KillStatus::Unknown => bytes >= bytes_min,
        KillStatus::Spared => false,
    };
    suspects.iter().map(is_victim).collect()
}

#[cfg(test)]
mod tests {
    use super::KillStatus::{Killed, Spared, Unknown};
    use super::*;

    #[test]
    fn a_kill_is_foreign_only_if_no_recent_measurement_was_short_or_missed() {
        let start = Instant::now();
        let at = |tenths: u32| start + std::time::Duration::from_millis(100) * tenths;
        let mut ample = PeriodWithoutShortage::default();
        let mut is_foreign_after = |tenths: std::ops::RangeInclusive<u32>, is_ample| {
            tenths.clone().for_each(|tenth| ample.observe(at(tenth), is_ample));
            ample.covers(start, at(*tenths.end()))
        };
        assert!(is_foreign_after(0..=5, true));
        assert!(!is_foreign_after(6..=6, false));
        assert!(!is_foreign_after(7..=20, true));
        assert!(is_foreign_after(21..=30, true));
        assert!(!is_foreign_after(45..=46, true));
    }

    #[test]
    fn a_known_victim_clears_all_other_processes() {
        assert_eq!(victims(1, &[(Unknown, 900), (Killed, 10), (Spared, 5)]), [false, true, false]);
        assert_eq!(victims(2, &[(Unknown, 900), (Killed, 10), (Spared, 5)]), [true, true, false]);
    }

    #[test]
    fn without_a_kill_nearby_only_a_known_sigkill_counts() {
        assert_eq!(victims(0, &[(Unknown, 900), (Killed, 10)]), [false, true]);
    }

    #[test]
    fn on_older_kernels_each_vanished_process_that_may_have_been_the_largest_is_a_victim() {
        let suspects = [(Unknown, 100), (Unknown, 60), (Unknown, 20), (Unknown, 1)];
        assert_eq!(victims(1, &suspects), [true, true, false, false]);
        assert_eq!(victims(3, &suspects), [true, true, true, false]);
        assert_eq!(victims(1, &[(Spared, 100), (Unknown, 1)]), [false, false]);
    }
}
