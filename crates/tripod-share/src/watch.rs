//! The watcher: starts the command, measures it, takes its turns in the ledger, and does what that decides.
//!
//! It blocks all signals, so it goes on while the job is stopped by Ctrl-Z. It is a child subreaper, so processes that
//! lose their parent still count. Those that outlive the command are left alone, as they would be without us.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::process::Command;
use std::time::{Duration, Instant};

use tripod_machine::ledger::{self, Entry, Ledger, Member, State};
use tripod_os::fifo;
use tripod_os::process::groups::{group_of, own_group};
use tripod_os::process::job_terminal::JobTerminal;
use tripod_os::process::reaper::{self, ChildEvent, ExitStatus};
use tripod_os::process::signal_queue::SignalQueue;
use tripod_os::process::{supervisor, tree};
use tripod_os::signal::{
    self, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU,
    SIGWINCH, Signal,
};

use super::attempt::Attempt;
use super::jobserver::{self, Jobserver};
use super::line::{Line, Message};
use super::usage::signal_all;
use super::{COMMAND, Plan, cannot_start};

/// The time between two turns: shorter for a command that grows while the budget has little room.
const TURN_EVERY_MIN: Duration = Duration::from_millis(10);
const TURN_EVERY_MAX: Duration = Duration::from_millis(100);
/// How fast a command can grow.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;
/// How long a command is not paused after a signal, so that it can clean up and end.
const SIGNAL_GRACE: Duration = Duration::from_secs(10);
/// The signals of the terminal. A command must not get them twice, and they go to the whole process group.
const OF_TERMINAL: [i32; 6] = [SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH];
/// The signals that ask a command to end.
const ENDING: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
/// Within this time, the stand-in reports a signal that both processes have received.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);

struct Watcher {
    member: Member,
    plan: Plan,
    signals: SignalQueue,
    line: Line,
    stand_in: i32,
    /// `None` while the command waits to run again.
    attempt: Option<Attempt>,
    /// The signals of the terminal that this process has received, and when.
    received: BTreeMap<i32, Instant>,
    /// How often the stand-in was told to stop and has not yet run again.
    stops: u32,
    turn_due: Instant,
}

/// Runs the command to its end, and tells the stand-in how that was.
pub(super) fn run(member: Member, plan: Plan, signals: SignalQueue, line: Line, stand_in: i32) {
    let _ = supervisor::become_subreaper();
    let (received, turn_due) = (BTreeMap::new(), Instant::now());
    let mut watcher = Watcher {
        member,
        plan,
        signals,
        line,
        stand_in,
        attempt: None,
        received,
        stops: 0,
        turn_due,
    };
    let status = watcher.start().unwrap_or_else(|| watcher.watch());
    watcher.conclude(status);
}

impl Watcher {
    /// Starts the command. Returns how it has ended if that fails.
    fn start(&mut self) -> Option<ExitStatus> {
        self.plan.notices.clear();
        let mut words = self.plan.words.clone();
        let jobserver = Jobserver::start(&mut self.member, &mut words, self.plan.jobs);
        let entry = *self.entry();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).envs(self.member.variables(COMMAND));
        let variable = jobserver.as_ref().map(Jobserver::variable);
        command.envs(variable.or_else(|| jobserver::without_server(self.plan.jobs)));
        self.signals.prepare(&mut command);
        // The command was not there to receive those.
        self.receive_signals();
        self.received.clear();
        let child = match command.spawn() {
            Ok(child) => child,
            Err(error) => return Some(ExitStatus::Code(cannot_start(&words, &error))),
        };
        self.plan.notices.started(&entry, child.id());
        let terminal = JobTerminal::open();
        if !entry.may_rerun {
            supervisor::detach_stdio();
        }
        self.turn_due = Instant::now() + TURN_EVERY_MIN;
        self.attempt = Some(Attempt::new(child.id().cast_signed(), jobserver, terminal));
        None
    }

    fn watch(&mut self) -> ExitStatus {
        loop {
            let has_message = self.wait_for_news();
            self.receive_signals();
            let mut ended = self.reap();
            if has_message && ended.is_none() {
                ended = self.on_message();
            }
            if let Some(jobserver) =
                self.attempt.as_mut().and_then(|attempt| attempt.jobserver.as_mut())
            {
                jobserver.collect();
            }
            if ended.is_none() && Instant::now() >= self.turn_due {
                ended = self.take_turn();
            }
            if let Some(status) = ended {
                return status;
            }
        }
    }

    /// Waits for a message, a signal, a token that is owed, or the next turn. Returns whether a message has come.
    fn wait_for_news(&self) -> bool {
        let mut sources = vec![self.line.as_fd(), self.signals.as_fd()];
        let owing = self.attempt.as_ref().and_then(|attempt| attempt.jobserver.as_ref()?.owing());
        sources.extend(owing.map(AsFd::as_fd));
        let timeout = self.turn_due.saturating_duration_since(Instant::now());
        fifo::wait_for_any(&sources, Some(timeout))[0]
    }

    fn receive_signals(&mut self) {
        while let Some((signal, _)) = self.signals.pop() {
            if OF_TERMINAL.contains(&signal) {
                self.received.insert(signal, Instant::now());
            }
        }
    }

    fn on_message(&mut self) -> Option<ExitStatus> {
        match self.line.receive() {
            Some(Message::Received(signal)) => return self.pass_on(signal),
            Some(_) => self.stops = self.stops.saturating_sub(1),
            None => {
                // The stand-in was killed, which was meant for the command.
                tree::kill_all_descendants();
                self.stops = 0;
                return Some(ExitStatus::Signal(SIGKILL));
            }
        }
        None
    }

    /// Gives the command a signal that the stand-in has received, unless it has it already.
    fn pass_on(&mut self, signal: i32) -> Option<ExitStatus> {
        let was_to_group =
            self.received.remove(&signal).is_some_and(|time| time.elapsed() < REPORTED_WITHIN);
        let Some(attempt) = &mut self.attempt else {
            return ENDING.contains(&signal).then_some(ExitStatus::Signal(signal));
        };
        match group_of(attempt.pid) {
            _ if !was_to_group => signal::send(attempt.pid, signal),
            Some(group) if Some(group) != own_group() => signal::send(-group, signal),
            _ => {}
        }
        match signal {
            // A paused command cannot react by itself.
            SIGTSTP if attempt.paused.is_some() => self.suspend(signal),
            SIGCONT => attempt.end_suspension(),
            _ if ENDING.contains(&signal) => attempt.signalled = Some(Instant::now()),
            _ => return None,
        }
        self.turn_due = Instant::now();
        None
    }

    /// Stops the stand-in, so that the shell takes over.
    fn suspend(&mut self, signal: i32) {
        if let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.suspended.is_none()) {
            (attempt.suspended, attempt.continues_left) = (Some(Instant::now()), 0);
            self.stops += 1;
            self.line.send(Message::Stopped(signal));
        }
    }

    /// Reaps all ended children, and returns how the command has ended if it is one of them.
    fn reap(&mut self) -> Option<ExitStatus> {
        while let Some((pid, event)) = reaper::next_event() {
            let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.pid == pid) else {
                continue;
            };
            match event {
                ChildEvent::Stopped { signal: SIGSTOP } if attempt.paused.is_some() => {}
                ChildEvent::Stopped { signal } => {
                    let wants_terminal = [SIGTTIN, SIGTTOU].contains(&signal);
                    if !(wants_terminal && attempt.lend_terminal()) {
                        self.suspend(signal);
                    }
                }
                ChildEvent::Continued => attempt.end_suspension(),
                ChildEvent::Ended(status) => return Some(status),
            }
        }
        None
    }

    fn take_turn(&mut self) -> Option<ExitStatus> {
        self.turn_due = Instant::now() + TURN_EVERY_MAX;
        let has_grown = self.report();
        let turn = self.member.turn();
        if let Some(attempt) = &self.attempt
            && attempt.suspended.is_none()
            && self.stops > 0
        {
            // Somebody has continued the command alone.
            signal::send(self.stand_in, SIGCONT);
        }
        match turn {
            Ok(ledger) => self.obey(&ledger, has_grown),
            Err(error) => self.go_on_without_ledger(&error),
        }
    }

    /// Measures the command and updates its entry. Returns whether it has grown.
    fn report(&mut self) -> bool {
        let Some(attempt) = &mut self.attempt else { return false };
        let before_bytes = attempt.usage.used_bytes;
        if attempt.usage.measure().is_ok() {
            self.member.observe(COMMAND, attempt.usage.used_bytes, Some(attempt.usage.worked));
        }
        if attempt.usage.has_stopped {
            attempt.lend_terminal();
        }
        let entry = self.member.entry_mut(COMMAND).expect("it has one until the end");
        let is_ending = attempt.signalled.is_some_and(|time| time.elapsed() < SIGNAL_GRACE);
        let is_interactive = attempt.paused.is_none()
            && attempt
                .terminal
                .as_ref()
                .is_some_and(|terminal| terminal.is_interactive(&attempt.usage.pids));
        entry.may_pause = self.plan.entry.may_pause && !is_ending && !is_interactive;
        entry.may_rerun = self.plan.entry.may_rerun && attempt.signalled.is_none();
        if attempt.suspended.is_some() {
            entry.active = Duration::ZERO;
        } else if entry.active.is_zero() {
            entry.active = ledger::now();
        }
        attempt.jobserver.iter_mut().for_each(|jobserver| jobserver.report(entry));
        attempt.usage.used_bytes > before_bytes
    }

    fn obey(&mut self, ledger: &Ledger, has_grown: bool) -> Option<ExitStatus> {
        let entry = *self.entry();
        let Some(attempt) = &mut self.attempt else {
            super::wait::tell(&self.member, ledger, &mut self.plan.notices);
            return if entry.is_holder() { self.start() } else { None };
        };
        attempt.jobserver.iter_mut().for_each(|jobserver| jobserver.follow(ledger, &entry));
        match entry.state {
            State::Evicted => self.evict(ledger, &entry),
            State::Paused => {
                if attempt.paused.is_none() {
                    attempt.paused = Some(Instant::now());
                    self.plan.notices.paused(self.member.viewer(), ledger, &entry);
                }
                // Each time, since it can miss a process, and `fg` continues all.
                signal_all(Signal::STOP);
            }
            _ => attempt.resume().into_iter().for_each(|paused| self.plan.notices.resumed(paused)),
        }
        if has_grown {
            let room_bytes = entry.budget_bytes.saturating_sub(ledger.used_bytes(entry.group));
            let until_full = Duration::from_millis(room_bytes / GROWTH_BYTES_PER_MS / 4);
            self.turn_due = Instant::now() + until_full.clamp(TURN_EVERY_MIN, TURN_EVERY_MAX);
        }
        None
    }

    /// Nothing is known of the others, so nothing keeps the command paused.
    fn go_on_without_ledger(&mut self, error: &io::Error) -> Option<ExitStatus> {
        tracing::warn!(%error, "cannot use the ledger");
        let paused = self.attempt.as_mut()?.resume()?;
        self.plan.notices.resumed(paused);
        None
    }

    /// Kills the command, and lets it wait for twice the memory. It keeps its place in the queue.
    fn evict(&mut self, ledger: &Ledger, entry: &Entry) {
        tree::kill_all_descendants();
        self.plan.notices.evicted(self.member.viewer(), ledger, entry);
        self.attempt = None;
        let need_bytes = entry.share_bytes().max(2 * entry.used_bytes);
        self.member.add(Entry { need_bytes, is_guess: false, ..self.plan.entry });
        self.turn_due = Instant::now();
    }

    fn conclude(mut self, status: ExitStatus) {
        if let Some(mut attempt) = self.attempt.take() {
            if attempt.paused.is_some() || attempt.continues_left > 0 {
                // Processes that outlive the command must not stay stopped.
                signal_all(Signal::CONT);
                attempt.resume();
            }
            let ran = attempt.started.elapsed().saturating_sub(attempt.still);
            let peak_bytes = attempt.usage.peak_bytes.max(reaper::largest_child_bytes());
            self.member.remove(COMMAND);
            if matches!(status, ExitStatus::Code(_)) && attempt.signalled.is_none() {
                self.plan.estimate.learn(ran, peak_bytes);
            }
            self.plan.notices.ended(status, ran, peak_bytes);
        } else {
            self.member.remove(COMMAND);
            self.plan.notices.clear();
        }
        while self.stops > 0 {
            signal::send(self.stand_in, SIGCONT);
            self.turn_due = Instant::now() + TURN_EVERY_MIN;
            self.receive_signals();
            if self.wait_for_news() {
                self.on_message();
            }
        }
        self.line.send(Message::Ended(status));
    }

    fn entry(&self) -> &Entry {
        self.member.entry(COMMAND).expect("it has one until the end")
    }
}
