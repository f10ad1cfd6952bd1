//! A turn of the watcher: it measures the command, reads the ledger, and pauses, resumes or kills
//! the command.

use std::time::{Duration, Instant};

use tripod_machine::ledger;
use tripod_machine::ledger::reason::WaitExplanation;
use tripod_machine::rules::bankers_algorithm::Verdict;
use tripod_machine::rules::{Entry, EntryState, LedgerView};
use tripod_machine::tuning;
use tripod_os::process::cgroup::CommandGroups;
use tripod_os::process::reaper::ExitStatus;
use tripod_os::signal::{self, SIGKILL};
use tripod_text::units::whole_ms;

use super::Watcher;
use crate::started::StartedCommand;
use crate::{COMMAND_NUMBER, EXIT_WAIT_TIMED_OUT, Invocation};

/// The time between two turns: shorter for a command that grows while the budget has little room.
pub(super) const TURN_EVERY_MIN: Duration = Duration::from_millis(10);
const TURN_EVERY_MAX: Duration = Duration::from_millis(100);
pub(super) const TURN_WHILE_SHORT: Duration = Duration::from_millis(1);
/// How often the memory limits of the control groups are adjusted to the memory use of the
/// machine's other programs.
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// This many processes of the machine are expected to grow into the free budget at once. So the
/// command is measured again before it can use up more than its part of that memory.
const GROWING_PROCESSES: u64 = 4;

impl Watcher {
    pub(super) fn take_turn(&mut self) -> Option<ExitStatus> {
        self.turn_due = Instant::now() + TURN_EVERY_MAX;
        if let Some(started) = &self.started {
            self.group_signals
                .take_due(Instant::now())
                .for_each(|signal| signal::send(started.pid, signal));
        }
        if self.renewed.elapsed() >= RENEW_EVERY {
            self.renewed = Instant::now();
            self.groups.iter().for_each(CommandGroups::renew_limits);
        }
        self.lookout.begin_turn();
        self.report();
        if let Some(status) =
            self.enforce_limit().or_else(|| self.end_stuck_build()).or_else(|| self.end_after_cut())
        {
            return Some(status);
        }
        let turn = self.member.turn();
        match turn {
            Ok(ledger) => {
                return self
                    .end_runaway(&ledger)
                    .or_else(|| self.apply_decisions(&ledger))
                    .or_else(|| self.enforce_max_wait(Some(&ledger)));
            }
            Err(error) => tracing::warn!(%error, "cannot use the ledger"),
        }
        // Without the ledger nothing is known about other commands, so there is no reason to keep
        // this command paused.
        self.resume();
        // Its jobs still have to fit, as if it were alone.
        let alone = LedgerView::new(vec![*self.entry()], self.member.viewer().readings());
        self.slow_jobs(&alone);
        self.enforce_max_wait(None)
    }

    /// Measures the command, and updates its ledger entry: its memory, whether it may be paused or
    /// killed, and its jobserver tokens.
    fn report(&mut self) {
        let may_run_again = self.may_run_again();
        let Some(started) = &mut self.started else { return };
        let measured = started.measure();
        self.invocation.notices.runtime = started.tree.runtime();
        while let Some(job) = started.lost_job() {
            self.invocation.notices.killed_job(&job, started.peak_bytes(), true);
        }
        if let Ok(used_bytes) = measured {
            started.observe_jobs(used_bytes);
            self.member.observe(COMMAND_NUMBER, used_bytes, Some(started.tree.wanted_time()));
        }
        let entry =
            self.member.entry_mut(COMMAND_NUMBER).expect("the command has an entry until it ends");
        entry.may_pause = self.invocation.entry.may_pause
            && !started.is_ending()
            && !started.is_interactive()
            && !started.tree.escapes_pause();
        entry.may_rerun = may_run_again && started.account.may_be_killed();
        if started.suspended.is_some() {
            entry.active = Duration::ZERO;
        } else if entry.active.is_zero() {
            entry.active = ledger::now();
        }
        if let Some(jobserver) = &mut started.jobserver {
            jobserver.report(entry, started.jobs.has_paused());
        }
    }

    /// Asks the rule for memory, and carries out its verdict. A command that waits to run again is
    /// started once the ledger admits it. Returns an exit status only if that start fails.
    fn apply_decisions(&mut self, ledger: &LedgerView) -> Option<ExitStatus> {
        let entry = *self.entry();
        let Some(started) = &mut self.started else {
            crate::wait::report_reason(&self.member, ledger, &mut self.invocation.notices);
            return if entry.is_holder() { self.start() } else { None };
        };
        if let Some(jobserver) = &mut started.jobserver {
            jobserver.follow(ledger, &entry);
        }
        let verdict = started.account.decide(ledger, &entry);
        let room_bytes = if let Verdict::Run { room_bytes } = verdict { room_bytes } else { 0 };
        let next_bytes =
            entry.used_bytes + room_bytes.min(ledger.unused_bytes(&entry)) / GROWING_PROCESSES;
        started.tree.limit(next_bytes.min(self.invocation.limit_bytes.unwrap_or(u64::MAX)));
        started.limit_by_kernel(ledger, &entry, room_bytes);
        // Pausing the command does not stop a daemon that works for it, and the command's process
        // tree does not show the daemon's growth.
        let daemon_may_grow = entry.is_growing && entry.used_bytes > started.tree.used_bytes();
        if let Some(time) =
            started.tree.time_to_limit().or(daemon_may_grow.then_some(Duration::ZERO))
        {
            let shortest = if ledger.is_short() { TURN_WHILE_SHORT } else { TURN_EVERY_MIN };
            let within_bytes = tuning::unwatched_bytes_max(
                entry.used_bytes,
                next_bytes - entry.used_bytes,
                entry.budget_bytes,
            );
            let tolerance_bytes = match self.invocation.limit_bytes {
                _ if ledger.is_short() || started.is_paused() => 0,
                Some(bytes) => within_bytes.min(bytes.saturating_sub(entry.used_bytes)),
                None => within_bytes,
            };
            self.lookout.watch_size(time.clamp(shortest, TURN_EVERY_MAX), tolerance_bytes);
        }
        if started.is_paused() && !started.tree.is_still() {
            // A process that was not stopped may begin to grow.
            self.turn_due = self.turn_due.min(Instant::now() + TURN_EVERY_MIN);
        }
        // The jobs of a build may use more than a budget that the user has not set.
        let has_own_room =
            started.jobs.has_tool() && self.member.viewer().settings().budget_bytes.is_none();
        self.invocation.notices.is_build |=
            has_own_room || started.jobs.summary.budget_bytes.is_some();
        self.invocation.notices.check_budget(&entry, entry.used_bytes);
        let own =
            self.member.entry_mut(COMMAND_NUMBER).expect("the command has an entry until it ends");
        if own.need_bytes == 0 && own.used_bytes > ledger.allowance_bytes(own) {
            // The command has started without its reservation, but turns out to need real memory.
            // Ask for the reservation after all.
            own.need_bytes = self.invocation.entry.need_bytes;
        }
        if std::mem::replace(&mut own.state, verdict.state()) != own.state {
            // Take the next turn at once, so that the other members of the ledger see the new
            // state.
            self.turn_due = Instant::now();
        }
        match own.state {
            EntryState::Evicted => self.evict(ledger, &entry),
            EntryState::Paused if started.pause() => {
                self.invocation.notices.paused(self.member.viewer(), ledger, &entry);
            }
            EntryState::Paused => {}
            _ => self.resume(),
        }
        self.slow_jobs(ledger);
        None
    }

    /// Kills the command if it uses more than `--max-mem`.
    fn enforce_limit(&mut self) -> Option<ExitStatus> {
        let started = self.started.as_mut()?;
        let used_bytes = started.process_bytes();
        let limit_bytes = self.invocation.limit_bytes.filter(|bytes| used_bytes > *bytes)?;
        started.kill_for_memory();
        self.invocation.notices.killed_at_limit(used_bytes, limit_bytes);
        Some(ExitStatus::Signal(SIGKILL))
    }

    /// Kills the command if a pause has cut one of its calls short. It runs again if it may.
    fn end_after_cut(&mut self) -> Option<ExitStatus> {
        let entry = *self.entry();
        let started = self.started.as_mut().filter(|it| it.tree.has_cut_call())?;
        self.invocation.notices.killed_after_cut(entry.used_bytes, entry.may_rerun);
        if entry.may_rerun {
            self.requeue(entry.used_bytes);
            return None;
        }
        started.kill_for_memory();
        Some(ExitStatus::Signal(SIGKILL))
    }

    /// Ends a build that stands still while a recipe or a test runner waits for its killed process,
    /// as a pool of workers may for ever.
    fn end_stuck_build(&mut self) -> Option<ExitStatus> {
        let started = self.started.as_mut().filter(|it| it.jobs.awaits_end_after_kill())?;
        started.account.is_idle().then(|| {
            let used_bytes = started.tree.used_bytes();
            started.kill_for_memory();
            self.invocation.notices.ended_stuck_build(used_bytes);
            ExitStatus::Signal(SIGKILL)
        })
    }

    /// Kills the command if it is about to take the last memory of the machine. Of a build, it
    /// kills the largest job.
    fn end_runaway(&mut self, ledger: &LedgerView) -> Option<ExitStatus> {
        let entry = *self.entry();
        let started = self.started.as_mut()?;
        let tmpfs_bytes = started.tree.tmpfs_bytes();
        let killable_bytes = entry.used_bytes.saturating_sub(tmpfs_bytes);
        let is_runaway = ledger.is_short()
            && !started.jobs.is_ending_job()
            && self.invocation.given_bytes.is_none_or(|bytes| killable_bytes > bytes)
            && (tmpfs_bytes == 0
                || killable_bytes > tuning::machine_reserve_bytes(entry.budget_bytes))
            && ledger.is_runaway(&entry, self.member.viewer().memory().free_swap_bytes());
        // Kill only if two turns in a row agree. A turn reads the machine's memory before the
        // ledger, and the real runaway may have ended in between.
        let is_confirmed = std::mem::replace(&mut started.seemed_runaway, is_runaway) && is_runaway;
        started.was_runaway |= is_confirmed;
        if is_confirmed {
            started.was_crowded = started.jobs.have_several_begun();
        }
        self.invocation.notices.fewer_workers = started.jobs.option_for_fewer_workers();
        if is_confirmed && let Some(job) = started.jobs.end_largest(killable_bytes, started.pid) {
            self.invocation.notices.killed_job(&job, entry.used_bytes, false);
            return None;
        }
        if is_confirmed && self.restarts_build() {
            return None;
        }
        let started = self.started.as_mut()?;
        is_confirmed.then(|| {
            if entry.used_bytes / 2 > started.tree.used_bytes() {
                started.daemons.kill_largest();
            }
            started.kill_for_memory();
            self.invocation
                .notices
                .killed_as_runaway(entry.used_bytes, ledger.readings().available_bytes);
            ExitStatus::Signal(SIGKILL)
        })
    }

    /// Counts pauses, and the time spent waiting to run again, against `--max-wait`. When that is
    /// used up, a waiting command gives up. A paused command is resumed and not paused again,
    /// because ending it would lose its work.
    fn enforce_max_wait(&mut self, ledger: Option<&LedgerView>) -> Option<ExitStatus> {
        let is_paused =
            |started: &StartedCommand| started.is_paused() && started.suspended.is_none();
        let Invocation { wait_allowance, notices, entry, .. } = &mut self.invocation;
        wait_allowance
            .count(self.started.as_ref().is_none_or(is_paused), Instant::now())
            .filter(Duration::is_zero)?;
        if self.started.is_some() {
            (entry.may_pause, self.turn_due) = (false, Instant::now());
            return None;
        }
        let reason = ledger.and_then(|ledger| WaitExplanation::of_member(ledger, self.member.id()));
        notices.gave_up(self.member.viewer(), reason.as_ref(), wait_allowance.waited());
        Some(ExitStatus::Code(EXIT_WAIT_TIMED_OUT))
    }

    fn resume(&mut self) {
        if let Some(paused) = self.started.as_mut().and_then(StartedCommand::resume) {
            self.invocation.notices.resumed(paused);
            self.invocation.ended.paused_ms += whole_ms(paused);
        }
    }

    fn evict(&mut self, ledger: &LedgerView, entry: &Entry) {
        self.requeue(entry.used_bytes);
        self.invocation.notices.evicted(self.member.viewer(), ledger, entry);
    }

    /// Prints a notice if the system has killed the command for memory. Returns whether the command
    /// runs again, which it does if the caller allows that and more memory can be reserved.
    pub(super) fn reruns_after(&mut self, status: ExitStatus) -> bool {
        let entry = *self.entry();
        let Some(started) = &mut self.started else { return false };
        while let Some(job) = started.lost_job() {
            self.invocation.notices.killed_job(&job, started.peak_bytes(), true);
        }
        if !started.was_killed_by_system(status) {
            return status != ExitStatus::Code(0) && self.restarts_build();
        }
        started.was_crowded |= started.jobs.have_several_begun();
        // Unless its victim is known, nothing would show that a build has repeated that recipe.
        let is_victim_known =
            !started.jobs.has_tool() || started.has_lost_job || started.was_runaway;
        let peak_bytes = started.peak_bytes();
        if let Some(limit_bytes) = self.invocation.limit_bytes
            && self.groups.as_ref().is_some_and(CommandGroups::have_exceeded_limit)
        {
            self.invocation.notices.killed_at_limit(peak_bytes, limit_bytes);
            return false;
        }
        if is_victim_known && self.restarts_build() {
            return true;
        }
        let reruns = is_victim_known
            && self.may_run_again()
            && entry.share_bytes() < entry.largest_share_bytes();
        self.invocation.notices.killed_by_system(peak_bytes, reruns);
        if reruns {
            self.requeue(peak_bytes.max(entry.share_bytes()));
        }
        reruns
    }

    pub(super) fn may_run_again(&self) -> bool {
        self.invocation.entry.may_rerun
            && !self.input.is_spent()
            && self.started.as_ref().is_some_and(|started| started.signalled.is_none())
    }

    /// Ends a command whose jobs did not fit together, and queues it again with a wider margin, if
    /// it may run again. A build tool then continues where it was. Returns whether it has.
    fn restarts_build(&mut self) -> bool {
        let may_restart = self.may_run_again() && self.build_kills < tuning::BUILD_RERUNS_MAX;
        let Some(started) = self.started.take_if(|it| may_restart && it.was_crowded) else {
            return false;
        };
        self.invocation.notices.restarted_build(started.peak_bytes());
        self.earlier_jobs = Some(started.kill());
        self.build_kills += 1;
        self.member.add(Entry { load: 0, ..self.invocation.entry });
        self.turn_due = Instant::now();
        true
    }

    /// Kills the command, and queues it again with twice the memory that it has used. It keeps its
    /// place in the queue, and does not wait for processors again.
    fn requeue(&mut self, used_bytes: u64) {
        self.earlier_jobs = self.started.take().map(StartedCommand::kill);
        self.killed_bytes = used_bytes;
        let need_bytes = self.entry().share_bytes().max(tuning::RERUN_FACTOR * used_bytes);
        self.member.add(Entry { need_bytes, is_guess: false, load: 0, ..self.invocation.entry });
        self.turn_due = Instant::now();
    }
}
