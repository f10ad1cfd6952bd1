//! The watcher: starts the command, measures it, takes its turns in the ledger, and does what that decides.
//!
//! It blocks all signals, so it goes on while the job is stopped by Ctrl-Z. It is a child subreaper, so processes that
//! lose their parent still count. Those that outlive the command are left alone, as they would be without Tripod.

use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use tripod_machine::cgroups;
use tripod_machine::ledger::reason::Reason;
use tripod_machine::ledger::{self, Member};
use tripod_machine::rules::{Entry, LedgerView, State, processors};
use tripod_os::process::cgroup::CommandGroups;
use tripod_os::process::groups::{group_of, own_group};
use tripod_os::process::launch::Call;
use tripod_os::process::reaper::{self, ChildEvent, ExitStatus};
use tripod_os::process::signal_queue::SignalQueue;
use tripod_os::process::{inherited, supervisor, table};
use tripod_os::signal::{
    self, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU,
};
use tripod_text::units::whole_ms;

use super::channel::{Channel, Message};
use super::estimate::Usage;
use super::group_signals::{GroupSignals, SIGNAL_GRACE};
use super::started::StartedCommand;
use super::{COMMAND, EXIT_WAIT_TIMED_OUT, Invocation, cannot_start, jobserver};

/// The time between two turns: shorter for a command that grows while the budget has little room.
const TURN_EVERY_MIN: Duration = Duration::from_millis(10);
const TURN_EVERY_MAX: Duration = Duration::from_millis(100);
/// This many processes of the machine are expected to grow into the free budget at once.
const GROWING_PROCESSES: u64 = 4;
/// The signals that ask a command to end.
const ENDING: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
/// How long to wait for a signal to the group that may follow one to the proxy.
const FOLLOWS_WITHIN: Duration = Duration::from_millis(50);

struct Watcher {
    member: Member,
    invocation: Invocation,
    signals: SignalQueue,
    channel: Channel,
    proxy: i32,
    /// `None` while the command waits to run again.
    started: Option<StartedCommand>,
    group_signals: GroupSignals,
    /// The signal that has last stopped the command.
    stop_signal: i32,
    /// Whether the proxy was told to stop, and has not yet reported that it runs again.
    is_proxy_stopped: bool,
    turn_due: Instant,
    groups: Option<CommandGroups>,
}

/// Runs the command to its end, and tells the proxy its exit status.
pub(super) fn run(
    mut member: Member,
    mut invocation: Invocation,
    signals: SignalQueue,
    channel: Channel,
    proxy: i32,
) {
    let _ = supervisor::become_subreaper();
    // So `pkill` finds this process only with the command, as a signal to the whole group does.
    tripod_os::exec::set_own_title(c"(budget)", &invocation.words);
    if let Some(least) = processors::niceness(invocation.entry.priority) {
        tripod_os::exec::raise_niceness(least);
    }
    let groups = cgroups::is_worthwhile(&invocation.entry)
        .then(|| cgroups::create(&mut member, None))
        .flatten();
    if let Some(problem) = tripod_os::process::measuring_problem().filter(|_| groups.is_none()) {
        invocation.notices.unmeasured(problem);
    }
    let mut watcher = Watcher {
        groups,
        member,
        invocation,
        signals,
        channel,
        proxy,
        started: None,
        group_signals: GroupSignals::default(),
        stop_signal: SIGTSTP,
        is_proxy_stopped: false,
        turn_due: Instant::now(),
    };
    let status = watcher.start().unwrap_or_else(|| watcher.watch());
    watcher.finish(status);
}

impl Watcher {
    /// Starts the command. Returns an exit status if it cannot be started.
    fn start(&mut self) -> Option<ExitStatus> {
        self.invocation.notices.clear();
        let mut words = self.invocation.words.clone();
        let (jobserver, mut variables) =
            jobserver::share_processors(&mut self.member, &mut words, self.invocation.jobs);
        let entry = *self.entry();
        variables.extend(self.member.variables(COMMAND));
        variables.extend(self.invocation.surroundings.variable());
        // Signals that came before the start have not reached the command.
        self.receive_signals();
        self.group_signals = GroupSignals::default();
        let group = self.groups.as_ref().and_then(|groups| cgroups::take(groups, &entry));
        let call =
            Call { words: &words, name: self.invocation.surroundings.name.as_deref(), variables };
        let pid = match self.signals.spawn(call, group.as_ref()) {
            Ok(pid) => pid,
            Err(error) => return Some(ExitStatus::Code(cannot_start(&words, &error))),
        };
        self.invocation.notices.started(&entry, pid);
        self.invocation.ended.reserved_bytes = entry.share_bytes();
        self.started = Some(StartedCommand::new(pid, group, jobserver));
        if !entry.may_rerun {
            supervisor::detach_stdio();
            inherited::release_descriptors();
        }
        self.turn_due = Instant::now() + TURN_EVERY_MIN;
        None
    }

    fn watch(&mut self) -> ExitStatus {
        loop {
            let has_message = self.wait_for_event();
            self.receive_signals();
            let mut ended = self.reap().filter(|status| !self.reruns_after(*status));
            if has_message && ended.is_none() {
                ended = self.on_message();
            }
            if let Some(jobserver) =
                self.started.as_mut().and_then(|started| started.jobserver.as_mut())
            {
                jobserver.collect();
            }
            if ended.is_none() && Instant::now() >= self.turn_due {
                ended = self.take_turn();
            }
            if let Some(status) = ended {
                return status;
            }
            self.mirror_command();
        }
    }

    /// Waits for a message, a signal, a token that is owed, or the next turn. Returns whether a message has come.
    fn wait_for_event(&self) -> bool {
        let mut sources = vec![self.channel.as_fd()];
        let owing = self.started.as_ref().and_then(|started| started.jobserver.as_ref()?.owing());
        sources.extend(owing.map(AsFd::as_fd));
        let timeout = self.turn_due.saturating_duration_since(Instant::now());
        self.signals.wait_beside(&sources, Some(timeout))
    }

    fn receive_signals(&mut self) {
        while let Some((signal, _)) = self.signals.pop() {
            self.group_signals.witness(Instant::now(), signal);
        }
    }

    fn on_message(&mut self) -> Option<ExitStatus> {
        match self.channel.receive() {
            Some(Message::Received(signal)) => return self.pass_on(signal),
            Some(_) => self.is_proxy_stopped = false,
            None => {
                // The proxy was killed, which was meant for the command.
                table::kill_all_descendants();
                self.is_proxy_stopped = false;
                return Some(ExitStatus::Signal(SIGKILL));
            }
        }
        None
    }

    /// Passes on a signal that the proxy has received, unless the command has received it as well.
    fn pass_on(&mut self, signal: i32) -> Option<ExitStatus> {
        let deadline = Instant::now() + FOLLOWS_WITHIN;
        while self.group_signals.may_follow(signal)
            && let Some(left) = deadline.checked_duration_since(Instant::now())
        {
            self.signals.wait_beside(&[], Some(left));
            self.receive_signals();
        }
        let was_to_group = self.group_signals.was_to_group(Instant::now(), signal);
        let Some(started) = &mut self.started else {
            return ENDING.contains(&signal).then_some(ExitStatus::Signal(signal));
        };
        match group_of(started.pid) {
            _ if !was_to_group => signal::send(started.pid, signal),
            Some(group) if Some(group) != own_group() => signal::send(-group, signal),
            _ => self.group_signals.withhold(Instant::now(), signal),
        }
        match signal {
            // A paused command cannot react by itself.
            SIGTSTP if started.is_paused() => self.suspend(signal),
            SIGCONT => started.end_suspension(),
            _ if ENDING.contains(&signal) => started.signalled = Some(Instant::now()),
            _ => return None,
        }
        self.turn_due = Instant::now();
        None
    }

    /// Records that `signal` has stopped the command.
    fn suspend(&mut self, signal: i32) {
        if let Some(started) = &mut self.started {
            started.suspended.get_or_insert_with(Instant::now);
            self.stop_signal = signal;
        }
    }

    /// Stops the proxy while the command is stopped, so that the shell takes over, and continues it otherwise.
    ///
    /// Send only one `Stopped` until the proxy answers: a queued second one would stop it again after `fg`.
    fn mirror_command(&mut self) {
        let is_suspended = self.started.as_ref().is_some_and(|started| started.suspended.is_some());
        if is_suspended && !self.is_proxy_stopped {
            self.is_proxy_stopped = true;
            self.channel.send(Message::Stopped(self.stop_signal));
        } else if !is_suspended && self.is_proxy_stopped {
            signal::send(self.proxy, SIGCONT);
        }
    }

    /// Reaps all ended children, and returns how the command has ended if it is one of them.
    fn reap(&mut self) -> Option<ExitStatus> {
        while let Some((pid, event)) = reaper::next_event() {
            let Some(started) = self.started.as_mut().filter(|started| started.pid == pid) else {
                continue;
            };
            match event {
                ChildEvent::Stopped { signal: SIGSTOP } if started.is_paused() => {}
                ChildEvent::Stopped { signal } => {
                    // If the command was stopped before, it has run since, as after `bg`. The kernel has then
                    // replaced the report of that with this one.
                    started.end_suspension();
                    let wants_terminal = [SIGTTIN, SIGTTOU].contains(&signal);
                    if !(wants_terminal && started.lend_terminal()) {
                        self.suspend(signal);
                    }
                }
                ChildEvent::Continued => started.end_suspension(),
                ChildEvent::Ended(status) => return Some(status),
            }
        }
        None
    }

    fn take_turn(&mut self) -> Option<ExitStatus> {
        self.turn_due = Instant::now() + TURN_EVERY_MAX;
        if let Some(started) = &self.started {
            self.group_signals
                .take_due(Instant::now())
                .for_each(|signal| signal::send(started.pid, signal));
        }
        self.report();
        let turn = self.member.turn();
        match turn {
            Ok(ledger) => {
                return self.apply_decisions(&ledger).or_else(|| self.enforce_max_wait(&ledger));
            }
            Err(error) => tracing::warn!(%error, "cannot use the ledger"),
        }
        // Nothing is known of the others, so nothing keeps the command paused.
        self.resume();
        None
    }

    /// Measures the command and updates its entry.
    fn report(&mut self) {
        let Some(started) = &mut self.started else { return };
        if started.measure().is_ok() {
            self.member.observe(
                COMMAND,
                started.tree.confirmed_bytes(),
                Some(started.tree.processor_time()),
            );
        }
        let entry = self.member.entry_mut(COMMAND).expect("the command has an entry until it ends");
        let is_ending = started.signalled.is_some_and(|time| time.elapsed() < SIGNAL_GRACE);
        entry.may_pause =
            self.invocation.entry.may_pause && !is_ending && !started.is_interactive();
        entry.may_rerun = self.invocation.entry.may_rerun && started.signalled.is_none();
        if started.suspended.is_some() {
            entry.active = Duration::ZERO;
        } else if entry.active.is_zero() {
            entry.active = ledger::now();
        }
        if let Some(jobserver) = &mut started.jobserver {
            jobserver.report(entry);
        }
    }

    /// Does what the rules have decided in this turn. Returns how the command has ended if it fails to start again.
    fn apply_decisions(&mut self, ledger: &LedgerView) -> Option<ExitStatus> {
        let entry = *self.entry();
        let Some(started) = &mut self.started else {
            super::wait::report_reason(&self.member, ledger, &mut self.invocation.notices);
            return if entry.is_holder() { self.start() } else { None };
        };
        if let Some(jobserver) = &mut started.jobserver {
            jobserver.follow(ledger, &entry);
        }
        let room_bytes = ledger.unused_bytes(&entry);
        started.tree.limit(entry.used_bytes + room_bytes / GROWING_PROCESSES);
        started.limit_by_kernel(ledger, &entry, room_bytes);
        if let Some(time) = started.tree.time_to_limit() {
            self.turn_due = Instant::now() + time.clamp(TURN_EVERY_MIN, TURN_EVERY_MAX);
        }
        match entry.state {
            State::Evicted => self.evict(ledger, &entry),
            State::Paused if started.pause() => {
                self.invocation.notices.paused(self.member.viewer(), ledger, &entry);
            }
            State::Paused => {}
            _ => self.resume(),
        }
        None
    }

    /// Counts pauses, and waits to run again, for `--max-wait`. When that is used up, a waiting command gives up. A paused
    /// one continues and is not paused again, because ending it would lose its work.
    fn enforce_max_wait(&mut self, ledger: &LedgerView) -> Option<ExitStatus> {
        let is_paused =
            |started: &StartedCommand| started.is_paused() && started.suspended.is_none();
        let Invocation { patience, notices, entry, .. } = &mut self.invocation;
        patience
            .count(self.started.as_ref().is_none_or(is_paused), Instant::now())
            .filter(Duration::is_zero)?;
        if self.started.is_some() {
            (entry.may_pause, self.turn_due) = (false, Instant::now());
            return None;
        }
        let reason = Reason::of_member(ledger, self.member.id());
        notices.gave_up(self.member.viewer(), reason.as_ref(), patience.waited());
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

    /// Says so if the system has killed the command for memory. Returns whether the command runs again, which it does
    /// if the caller allows that and more memory can be reserved.
    fn reruns_after(&mut self, status: ExitStatus) -> bool {
        let entry = *self.entry();
        let Some(started) = &mut self.started else { return false };
        if !started.was_killed_by_system(status) {
            return false;
        }
        let peak_bytes = started.tree.peak_bytes(reaper::largest_child_bytes());
        let reruns = entry.may_rerun && entry.share_bytes() < entry.largest_share_bytes();
        self.invocation.notices.killed_by_system(peak_bytes, reruns);
        if reruns {
            self.requeue(peak_bytes.max(entry.share_bytes()));
        }
        reruns
    }

    /// Kills the command, and queues it again with twice the memory that it has used. It keeps its place in the queue,
    /// and its turn on the processors.
    fn requeue(&mut self, used_bytes: u64) {
        if let Some(started) = self.started.take() {
            started.kill();
        }
        let need_bytes = self.entry().share_bytes().max(2 * used_bytes);
        self.member.add(Entry { need_bytes, is_guess: false, load: 0, ..self.invocation.entry });
        self.turn_due = Instant::now();
    }

    fn finish(mut self, status: ExitStatus) {
        if let Some(mut started) = self.started.take() {
            let peak_bytes = started.tree.peak_bytes(reaper::largest_child_bytes());
            let ran = started.finish();
            self.member.remove(COMMAND);
            let processor_time = started.tree.processor_time();
            let used = Usage { ran, peak_bytes, processor_time };
            self.invocation.record_end(status, started.signalled.is_some(), used);
            self.invocation.notices.ended(status, ran, peak_bytes);
        } else {
            self.member.remove(COMMAND);
            self.invocation.notices.clear();
        }
        while self.is_proxy_stopped {
            signal::send(self.proxy, SIGCONT);
            self.turn_due = Instant::now() + TURN_EVERY_MIN;
            self.receive_signals();
            if self.wait_for_event() {
                self.on_message();
            }
        }
        // The caller may start its next command in the same control group as soon as the proxy ends.
        drop(self.groups.take());
        self.channel.send(Message::Ended(status));
    }

    fn entry(&self) -> &Entry {
        self.member.entry(COMMAND).expect("the command has an entry until it ends")
    }
}
