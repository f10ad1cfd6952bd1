//! The watcher: starts the command, measures it, takes its turns in the ledger, and carries out the
//! decisions.
//!
//! It blocks all signals, so it keeps running while the job is stopped by Ctrl-Z. It is a child
//! subreaper, so processes that lose their parent still count. Processes that outlive the command
//! are left alone, as they would be without Tripod.

use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use tripod_machine::ledger::Member;
use tripod_machine::rules::single::SingleCommand;
use tripod_machine::rules::{Entry, processors};
use tripod_machine::{cgroups, tuning};
use tripod_os::process::cgroup::CommandGroups;
use tripod_os::process::groups::{group_of, own_group};
use tripod_os::process::launch::ProgramStart;
use tripod_os::process::pause_guard::PauseGuard;
use tripod_os::process::reaper::{self, ChildEvent, ExitStatus};
use tripod_os::process::rerun_input::RerunInput;
use tripod_os::process::signal_queue::SignalQueue;
use tripod_os::process::{inherited, supervisor, table};
use tripod_os::signal::{
    self, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU,
};

use super::channel::{Channel, ProxyMessage};
use super::estimate::RunUsage;
use super::group_signals::GroupSignals;
use super::jobs::{self, Jobs};
use super::started::StartedCommand;
use super::{COMMAND_NUMBER, Invocation, cannot_start, jobserver};
use turn::TURN_EVERY_MIN;

mod lookout;
mod slowing;
mod turn;

/// The signals that ask a command to end.
const ENDING: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
/// After a signal to the proxy, how long to wait for the same signal to arrive for the whole group.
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
    /// The signal that has last suspended the command.
    stop_signal: i32,
    /// Whether the proxy was told to suspend itself, and has not yet reported that it runs again.
    is_proxy_stopped: bool,
    turn_due: Instant,
    lookout: lookout::Lookout,
    groups: Option<CommandGroups>,
    /// When the memory limits of the control groups were last adjusted.
    renewed: Instant,
    /// When the list of paused jobs was last written.
    shown: Instant,
    /// The size of the command when it was last killed to run again.
    killed_bytes: u64,
    /// How often the command has run again because its jobs did not fit together.
    build_kills: u32,
    /// The jobs of the last run, while the command waits to run again.
    earlier_jobs: Option<Jobs>,
    input: RerunInput,
}

/// Whether the command is expected to be over before its first measurement, and has nothing to wait
/// for.
pub(super) fn ends_before_first_turn(entry: &Entry) -> bool {
    entry.expected.is_some_and(|time| time < TURN_EVERY_MIN)
        && entry.need_bytes <= tuning::NEGLIGIBLE_BYTES
        && entry.uses.is_empty()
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
    // Name this process after the command. `pkill` then matches it only together with the command,
    // like a signal to the whole group.
    tripod_os::exec::set_own_title(c"(budget)", &invocation.words);
    let groups = (invocation.limit_bytes.is_some() || cgroups::is_worthwhile(&invocation.entry))
        .then(|| cgroups::create(&mut member, invocation.limit_bytes))
        .flatten();
    if let Some(problem) = tripod_os::process::measuring_problem().filter(|_| groups.is_none()) {
        invocation.notices.unmeasured(problem);
    }
    let mut watcher = Watcher {
        input: if invocation.entry.may_rerun { RerunInput::watch() } else { RerunInput::Other },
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
        lookout: lookout::Lookout::default(),
        renewed: Instant::now(),
        shown: Instant::now(),
        killed_bytes: 0,
        build_kills: 0,
        earlier_jobs: None,
    };
    let status = watcher.start().unwrap_or_else(|| watcher.watch());
    watcher.finish(status);
}

impl Watcher {
    /// Starts the command. Returns an exit status if it cannot be started.
    fn start(&mut self) -> Option<ExitStatus> {
        self.invocation.notices.clear();
        if self.earlier_jobs.is_some() && !self.input.rewind() {
            self.invocation.notices.lost_input(self.killed_bytes);
            return Some(ExitStatus::Signal(tripod_os::signal::SIGKILL));
        }
        let mut words = self.invocation.words.clone();
        let (jobserver, mut variables) =
            jobserver::share_processors(&mut self.member, &mut words, self.invocation.jobs);
        let entry = *self.entry();
        variables.extend(self.member.variables(COMMAND_NUMBER));
        variables.extend(self.invocation.environment.variables());
        // Signals that came before the start have not reached the command.
        self.receive_signals();
        self.group_signals = GroupSignals::default();
        // A build tool has to outlive its jobs, to remove their half-written targets.
        let is_build = jobs::is_build_tool(&words[0]);
        let dies_whole = (entry.may_rerun && !is_build) || self.invocation.limit_bytes.is_some();
        // If the system refuses a group, the command is measured without one.
        let group = self.groups.as_ref().and_then(|groups| groups.take(dies_whole).ok());
        let call = ProgramStart {
            words: &words,
            name: self.invocation.environment.name.as_deref(),
            variables,
        };
        let may_burst = self.invocation.may_pause_jobs && entry.budget_bytes > 0 && is_build;
        // Starting a guard takes so long on a busy machine that the first pause would come late.
        let guard = may_burst.then(PauseGuard::start).and_then(Result::ok);
        let niceness = processors::niceness(entry.priority);
        let pid = match self.signals.spawn(call, group.as_ref(), niceness) {
            Ok(pid) => pid,
            Err(error) => return Some(ExitStatus::Code(cannot_start(&words, &error))),
        };
        self.invocation.notices.started(&entry, pid);
        self.invocation.ended.reserved_bytes = entry.share_bytes();
        let estimate = &self.invocation.estimate;
        let pauses_early = estimate.jobs_exceed_memory || self.invocation.pauses_early;
        let jobs = self.earlier_jobs.take().map(Jobs::renewed);
        let jobs =
            jobs.unwrap_or_else(|| Jobs::new(estimate.job_peaks(), pauses_early, entry.may_rerun));
        let account = SingleCommand::new(&entry, self.killed_bytes);
        self.started = Some(StartedCommand::new(pid, account, jobs, group, jobserver, guard));
        if !entry.may_rerun {
            supervisor::detach_stdio();
            inherited::release_descriptors();
        }
        let time =
            if may_burst { slowing::time_for_burst(entry.budget_bytes) } else { Duration::MAX };
        self.turn_due = Instant::now() + time.min(TURN_EVERY_MIN);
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
            if ended.is_none() && (Instant::now() >= self.turn_due || self.lookout.sees_news()) {
                ended = self.take_turn();
            }
            if let Some(status) = ended {
                return status;
            }
            self.mirror_command();
        }
    }

    /// Waits for a message, a signal, a job token that the command has to give back, the end of a
    /// job, or the next look or turn. Returns whether a message has come.
    fn wait_for_event(&self) -> bool {
        let mut sources = vec![self.channel.as_fd()];
        let owing = self.started.as_ref().and_then(|started| started.jobserver.as_ref()?.owing());
        sources.extend(owing.map(AsFd::as_fd));
        sources.extend(self.lookout.descriptors());
        let due = self.lookout.due().map_or(self.turn_due, |due| due.min(self.turn_due));
        self.signals.wait_beside(&sources, Some(due.saturating_duration_since(Instant::now())))
    }

    fn receive_signals(&mut self) {
        while let Some((signal, _)) = self.signals.pop() {
            self.group_signals.witness(Instant::now(), signal);
        }
    }

    fn on_message(&mut self) -> Option<ExitStatus> {
        match self.channel.receive() {
            Some(ProxyMessage::Received(signal)) => return self.pass_on(signal),
            Some(_) => self.is_proxy_stopped = false,
            None => {
                // The proxy was killed. The signal was meant for the command, so kill the command
                // too.
                table::kill_all_but_daemons(self.started.as_ref().map(|it| it.pid));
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
            SIGTSTP if started.is_first_held() => self.suspend(signal),
            SIGCONT => started.end_suspension(),
            _ if ENDING.contains(&signal) => started.signalled = Some(Instant::now()),
            _ => return None,
        }
        self.turn_due = Instant::now();
        None
    }

    /// Records that `signal` has suspended the command.
    fn suspend(&mut self, signal: i32) {
        if let Some(started) = &mut self.started {
            started.suspended.get_or_insert_with(Instant::now);
            self.stop_signal = signal;
        }
    }

    /// Suspends the proxy while the user has suspended the command, so that the shell takes over,
    /// and continues it otherwise.
    ///
    /// Send only one `Stopped` until the proxy answers: a queued second one would stop it again
    /// after `fg`.
    fn mirror_command(&mut self) {
        let is_suspended = self.started.as_ref().is_some_and(|started| started.suspended.is_some());
        if is_suspended && !self.is_proxy_stopped {
            self.is_proxy_stopped = true;
            self.channel.send(ProxyMessage::Stopped(self.stop_signal));
        } else if !is_suspended && self.is_proxy_stopped {
            signal::send(self.proxy, SIGCONT);
        }
    }

    /// Reaps all ended children, and returns how the command has ended if it is one of them.
    fn reap(&mut self) -> Option<ExitStatus> {
        while let Some((pid, event)) = reaper::next_event() {
            let Some(started) = &mut self.started else { continue };
            if let ChildEvent::Ended(status) = event {
                started.jobs.note_end(pid, status);
            }
            match event {
                ChildEvent::Stopped { signal } if pid != started.pid => {
                    started.jobs.note_stop(pid, signal);
                }
                _ if pid != started.pid => {}
                ChildEvent::Stopped { signal: SIGSTOP } if started.is_first_held() => {}
                ChildEvent::Stopped { signal } => {
                    // If the command was stopped before, it has run since, as after `bg`. The
                    // kernel has then replaced the report of that continuation with the report of
                    // this stop.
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

    fn finish(mut self, mut status: ExitStatus) {
        self.lookout = lookout::Lookout::default();
        if let Some(mut started) = self.started.take() {
            let has_recovered =
                status == ExitStatus::Code(0) && started.jobs.have_runners_made_up();
            if started.was_runaway && started.signalled.is_none() && !has_recovered {
                // A build has not succeeded without its killed job, whatever the build tool says.
                status = ExitStatus::Signal(SIGKILL);
            }
            let peak_bytes = started.peak_bytes();
            let unrepeated = started.jobs.unrepeated_jobs();
            if status == ExitStatus::Code(0) && !unrepeated.is_empty() {
                self.invocation.notices.did_not_repeat(&unrepeated, peak_bytes);
                status = ExitStatus::Signal(SIGKILL);
            }
            let ran = started.finish();
            if started.tree.has_cut_call() && status == ExitStatus::Code(0) {
                self.invocation.notices.killed_after_cut(peak_bytes, false);
                status = ExitStatus::Signal(SIGKILL);
            }
            let entry = *self.entry();
            if !matches!(status, ExitStatus::Signal(_)) {
                self.invocation.notices.check_budget(&entry, peak_bytes);
            }
            self.member.remove(COMMAND_NUMBER);
            let processor_time = started.tree.final_processor_time();
            started
                .jobs
                .finish(started.signalled.is_none() && matches!(status, ExitStatus::Code(_)));
            let summary = &started.jobs.summary;
            let base_bytes = summary.base_bytes().map_or(peak_bytes, |bytes| bytes.min(peak_bytes));
            let jobs_exceed_memory = ((started.was_runaway || started.has_lost_job)
                && summary.was_crowded(peak_bytes))
                || (self.invocation.estimate.jobs_exceed_memory && summary.has_paused_late);
            let used = RunUsage { ran, peak_bytes, base_bytes, jobs_exceed_memory, processor_time };
            self.invocation.notices.slowed(summary);
            if matches!(status, ExitStatus::Code(1..))
                && started.signalled.is_none()
                && (self.invocation.ended.paused_ms > 0 || summary.may_have_harmed)
            {
                self.invocation.notices.failed_after_pause();
            }
            self.invocation.record_end(status, started.signalled.is_some(), used);
            self.invocation.notices.ended(status, ran, peak_bytes);
        } else {
            self.member.remove(COMMAND_NUMBER);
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
        // The caller may start its next command in the same control group as soon as the proxy
        // ends.
        drop(self.groups.take());
        self.channel.send(ProxyMessage::Ended(status));
    }

    fn entry(&self) -> &Entry {
        self.member.entry(COMMAND_NUMBER).expect("the command has an entry until it ends")
    }
}
