//! A task, from its lease to its report.

use std::time::{Duration, Instant};

use tripod::Priority;
use tripod::queue::QueueError;
use tripod_api::work::{Heartbeat, Lease};
use tripod_api::{Claim, hints};
use tripod_runner::Assignment;
use tripod_runner::SMALL_BYTES;
use tripod_text::units::{Size, whole_ms};

use super::leasing::AHEAD_TIME;
use super::processes::Process;
use super::{WaitingTask, Worker};
use crate::estimates::TaskFacts;
use crate::protocol::{HeartbeatAnswer, ProcessMessage, TaskFailure, WaitRequest};
use crate::rules::{Placement, ProcessPhase};
use crate::server::{AttemptReport, ReportReply, TaskOutput};
use crate::time_slice::{TimeSlice, UNUSED_AFTER};

/// A leased task that has not started within this time goes back to its queue, since another worker
/// may be free.
const START_WITHIN: Duration = Duration::from_millis(250);
/// How long a task that is too large for this worker is delayed when it goes back. A lease request
/// waits for one second, so by then this worker's request is the youngest, and the server prefers
/// any other worker.
const TOO_LARGE_PAUSE: Duration = Duration::from_millis(2_100);

#[derive(Debug)]
pub(super) struct Task {
    pub(super) claim: Claim,
    /// The number of this attempt, and the most that the task has.
    pub(super) attempts: [u32; 2],
    pub(super) facts: TaskFacts,
    pub(super) memory: Assignment,
    pub(super) output: TaskOutput,
    /// When the task's time began, and its time limit.
    timeout: Option<(Instant, Duration)>,
    /// Whether that time is over. The task stops only when the server says so, since time without a
    /// server does not count.
    is_overdue: bool,
    /// If set, the task ends with this failure, whatever its process reports.
    pub(super) failure: Option<TaskFailure>,
    /// Whether the task was killed for memory before.
    pub(super) is_rerun: bool,
    /// Whether the process has got the task, and `is_final` whether that was the task's only
    /// attempt.
    pub(super) is_sent: bool,
    pub(super) is_final: bool,
    /// The lease, while the process is still busy with the reports of crashes.
    unsent: Option<Box<Lease>>,
    /// Whether the process has sent a line about the task.
    pub(super) has_begun: bool,
    /// Set while a heartbeat waits for its answer. Later lines wait here, so that all are answered
    /// in order.
    later: Option<Vec<ProcessMessage>>,
    /// Whether tasks like this one can safely be leased in advance: they have another attempt if
    /// the worker dies, and no short time limit.
    may_wait: bool,
}

impl Worker {
    pub(super) fn start_tasks(&mut self, now: Instant) {
        while let Some(next) = self.waiting.pop_front() {
            let WaitingTask { lease, leased, facts } = &next;
            let need = self.estimates.need(facts);
            let is_known = self.abilities.kinds.contains(&lease.kind)
                && self.abilities.queues.contains(&lease.queue);
            let mut placement =
                if is_known { self.pool().place(need) } else { Placement::NoMemory };
            if is_known && placement == Placement::NoMemory {
                let slices = self.processes.values_mut().filter_map(|it| it.slice.as_mut());
                slices.for_each(|slice| slice.yield_to(priority(lease.priority)));
                placement = self.pool().place(need);
            }
            let is_late = now > *leased + START_WITHIN;
            if let Placement::Start { number, used_bytes, reservation_bytes } = placement {
                let memory = Assignment {
                    used_bytes,
                    reservation_bytes,
                    spread_bytes: need.spread_bytes,
                    is_guess: need.bytes.is_none(),
                    has_asked: self.processes[&number].has_asked_for(reservation_bytes),
                    priority: priority(lease.priority),
                    has_timeout: lease.timeout_ms.is_some(),
                    may_rerun: lease.attempts_max != 1,
                };
                if self.runner.assign(number, memory) {
                    self.start(number, next, memory);
                    continue;
                }
            }
            if placement == Placement::NoMemory && self.is_turn_of_another_model(facts, now) {
                self.put_off(lease.claim(), UNUSED_AFTER);
                continue;
            }
            let is_hopeless = self.is_dormant()
                || (placement == Placement::NoMemory && self.leasing.ahead(now) == 0);
            if is_hopeless || (is_late && placement != Placement::NoProcess) {
                self.leasing.keep_room_for(facts, lease.task, priority(lease.priority), self.turn);
                self.server.decline(vec![lease.claim()]);
                self.give_back(|other| {
                    other.lease.kind == lease.kind || now > other.leased + START_WITHIN
                });
                continue;
            }
            self.waiting.push_front(next);
            match placement {
                Placement::Stop(number) => self.stop(number, None),
                _ if is_late => self.give_back(|_| true),
                _ => break,
            }
        }
    }

    /// Whether the task names a model that is not loaded, while another model has its time slice. A
    /// request names only kinds, so the tasks for the loaded model can be reached only if this task
    /// is put off.
    fn is_turn_of_another_model(&self, facts: &TaskFacts, now: Instant) -> bool {
        let has_own = |process: &Process| process.kept.of(&facts.load) >= SMALL_BYTES;
        let has_slice =
            |process: &Process| process.kept.has_model() && process.lasting_slice(now).is_some();
        facts.names_model
            && !self.keeps_order()
            && !self.processes.values().any(has_own)
            && self.processes.values().any(has_slice)
    }

    /// Hands a task back to the server if it is known to need more than `--mem`, and returns
    /// whether it did so. A task whose memory hint is too large waits for a larger worker. A task
    /// that has already outgrown such a budget waits only if a larger worker is present; otherwise
    /// its attempt fails.
    pub(super) fn return_if_too_large(&mut self, lease: &Lease, facts: &TaskFacts) -> bool {
        let Some(budget_bytes) = self.options.limits.strict_bytes() else { return false };
        if let Some(bytes) = facts.given_bytes.filter(|bytes| *bytes > budget_bytes) {
            tracing::warn!(
                kind = lease.kind,
                "leaving a task of {} to a worker with more than {}",
                Size(bytes),
                Size(budget_bytes)
            );
            self.put_off(lease.claim(), TOO_LARGE_PAUSE);
            return true;
        }
        let outgrown_bytes = hints::outgrown_bytes(lease.steps.keys().map(String::as_str));
        let Some(bytes) = outgrown_bytes.filter(|bytes| *bytes >= budget_bytes) else {
            return false;
        };
        let error = format!("it needs more than {}; raise --mem", Size(bytes));
        let failure = TaskFailure { outgrew_bytes: Some(bytes), ..TaskFailure::new(error) };
        self.server.report(lease.claim(), AttemptReport::Fail(failure), None);
        true
    }

    /// Returns a task to its queue with a delay of `time`, without using up an attempt.
    fn put_off(&mut self, claim: Claim, time: Duration) {
        let wait = WaitRequest {
            delay_ms: Some(whole_ms(time)),
            is_unstarted: true,
            ..WaitRequest::default()
        };
        self.server.report(claim, AttemptReport::Release(wait), None);
    }

    /// Gives the leased tasks that have not started and are `unwanted` back to the server, without
    /// using up an attempt.
    pub(super) fn give_back(&mut self, unwanted: impl Fn(&WaitingTask) -> bool) {
        let returned: std::collections::VecDeque<_>;
        (returned, self.waiting) = self.waiting.drain(..).partition(unwanted);
        self.server.decline(returned.iter().map(|it| it.lease.claim()).collect());
    }

    fn start(
        &mut self,
        number: u64,
        WaitingTask { lease, leased, facts }: WaitingTask,
        memory: Assignment,
    ) {
        let Some(process) = self.processes.get_mut(&number) else { return };
        let timeout = lease.timeout_ms.map(Duration::from_millis);
        tracing::debug!(task = lease.task, kind = lease.kind, process = number, reserved = %Size(memory.reservation_bytes), "started");
        self.turn += 1;
        (process.phase, process.since, process.turn) =
            (ProcessPhase::Busy, Instant::now(), self.turn);
        process.task = Some(Task {
            claim: lease.claim(),
            attempts: [lease.attempt, lease.attempts_max],
            memory,
            output: TaskOutput::default(),
            timeout: timeout.map(|timeout| (leased, timeout)),
            is_overdue: false,
            failure: None,
            is_rerun: self.estimates.need(&facts).is_rerun,
            facts,
            is_sent: false,
            is_final: false,
            unsent: None,
            has_begun: false,
            later: None,
            may_wait: !self.leasing.is_single(&lease.kind)
                && timeout.is_none_or(|timeout| timeout >= 20 * START_WITHIN),
        });
        self.prepare(number, Box::new(lease));
    }

    /// Asks the server for what the task needs before it can begin, and then hands it to its
    /// process.
    fn prepare(&mut self, number: u64, lease: Box<Lease>) {
        if lease.omits_outcomes {
            self.server.fetch_outcomes(lease);
        } else if lease.attempts_max == 1 {
            self.server.begin(lease);
        } else {
            self.send(number, lease);
        }
    }

    fn send(&mut self, number: u64, lease: Box<Lease>) {
        if let Some(Process {
            task: Some(task),
            channel,
            phase: ProcessPhase::Busy,
            unanswered_crashes,
            ..
        }) = self.processes.get_mut(&number)
        {
            if *unanswered_crashes > Some(0) {
                return task.unsent = Some(lease);
            }
            (task.is_sent, task.is_final) = (true, lease.attempts_max == 1);
            if let Some((began, _)) = task.timeout.as_mut().filter(|_| task.is_final) {
                *began = Instant::now();
            }
            channel.send(&lease);
        }
    }

    pub(super) fn on_begun(&mut self, lease: Box<Lease>, answer: Result<bool, QueueError>) {
        let Some(number) = self.number_of(lease.claim()) else { return };
        if answer
            .inspect_err(|error| tracing::warn!(task = lease.task, %error, "cannot begin"))
            .unwrap_or(false)
        {
            return self.send(number, lease);
        }
        self.stop(number, None);
    }

    fn number_of(&self, claim: Claim) -> Option<u64> {
        let mut processes = self.processes.iter();
        processes.find_map(|(number, process)| {
            (process.task.as_ref()?.claim == claim).then_some(*number)
        })
    }

    pub(super) fn on_fetched(&mut self, claim: Claim, lease: Result<Box<Lease>, QueueError>) {
        let Some(number) = self.number_of(claim) else { return };
        match lease {
            Ok(lease) => self.prepare(number, lease),
            Err(error) => {
                let error = format!("cannot read the results of other tasks: {error}");
                self.finish(number, AttemptReport::Fail(TaskFailure::new(error)));
            }
        }
    }

    pub(super) fn on_saved(&mut self, claim: Claim, reply: ReportReply) {
        let refusal = match reply {
            ReportReply::Accepted => None,
            ReportReply::Refused(failure) => Some(failure),
            ReportReply::Stop => return self.cancel(claim),
        };
        let Some(number) = self.number_of(claim) else { return };
        let Some(Process { task: Some(task), channel, .. }) = self.processes.get_mut(&number)
        else {
            return;
        };
        task.failure = task.failure.take().or(refusal.clone());
        channel.send(&HeartbeatAnswer { refusal });
        for message in task.later.take().unwrap_or_default() {
            self.on_message(number, message);
        }
    }

    pub(super) fn ask_about_timeouts(&mut self, now: Instant) {
        for task in self.processes.values_mut().filter_map(|process| process.task.as_mut()) {
            if !task.is_overdue && task.timeout.is_some_and(|(began, limit)| now - began >= limit) {
                task.is_overdue = true;
                self.server.ask_about(task.claim);
            }
        }
    }

    /// Gives up a task that was cancelled, has timed out or has lost its lease. If the task is
    /// running, its process is terminated.
    pub(super) fn cancel(&mut self, claim: Claim) {
        self.give_back(|waiting| waiting.lease.claim() == claim);
        let is_busy = |number: &u64| self.processes[number].phase == ProcessPhase::Busy;
        let Some(number) = self.number_of(claim).filter(is_busy) else { return };
        let overdue = self.processes[&number].task.as_ref().filter(|task| task.is_overdue);
        if let Some((_, limit)) = overdue.and_then(|task| task.timeout) {
            let error = format!("took longer than its timeout of {limit:?}");
            return self.stop(number, Some(TaskFailure::new(error)));
        }
        tracing::info!(
            task = claim.task,
            "stopping, because it was cancelled or its lease has ended"
        );
        self.stop(number, None);
    }

    pub(super) fn on_message(&mut self, number: u64, message: ProcessMessage) {
        let Some(process) = self.processes.get_mut(&number) else { return };
        let report = match (message, &mut process.task) {
            (ProcessMessage::Ready(ready), _) if process.phase == ProcessPhase::Starting => {
                self.tie_processes();
                return self.on_ready(number, ready);
            }
            (ProcessMessage::Noted {}, task) if process.unanswered_crashes > Some(0) => {
                process.unanswered_crashes.iter_mut().for_each(|count| *count -= 1);
                let unsent = task.as_mut().and_then(|task| task.unsent.take());
                return unsent.into_iter().for_each(|lease| self.send(number, lease));
            }
            (message, Some(Task { later: Some(later), .. })) => return later.push(message),
            (ProcessMessage::Heartbeat { steps, progress }, Some(running)) => {
                let Claim { task, token } = running.claim;
                (running.has_begun, running.later) = (true, Some(Vec::new()));
                // The server counts the attempt that saves a step as the first.
                if !steps.is_empty() {
                    running.attempts[0] = 1;
                }
                return self.server.save(Heartbeat { task, token, progress, steps });
            }
            (ProcessMessage::Retire {}, Some(_)) => return process.is_outdated = true,
            (ProcessMessage::Complete { result }, Some(_)) => AttemptReport::Complete(result),
            (ProcessMessage::Release(wait), Some(_)) => AttemptReport::Release(wait),
            // A task that fails because it is being stopped does not lose an attempt for that.
            (ProcessMessage::Fail(failure), Some(_)) if process.phase == ProcessPhase::Busy => {
                AttemptReport::Fail(failure)
            }
            _ => {
                let error = "the program has sent a line out of turn; it sends `ready` once, and then ends each task once";
                return self.stop(number, Some(TaskFailure::new(error.to_owned())));
            }
        };
        self.finish(number, report);
    }

    fn finish(&mut self, number: u64, report: AttemptReport) {
        let Some(process) = self.processes.get_mut(&number) else { return };
        let now = Instant::now();
        let ran = now - process.since;
        let usage =
            (process.phase != ProcessPhase::Ending).then(|| self.runner.rest(number, Some(ran)));
        // After a kill for memory, a part of the work may be missing. The end of the process
        // decides what follows.
        let Some(mut task) = process.task.take_if(|_| usage.is_none_or(|it| !it.is_killed)) else {
            return process.channel.close();
        };
        self.server.finish_output(task.claim, &mut task.output);
        let report = task.failure.map_or(report, AttemptReport::Fail);
        self.server.report(task.claim, report, usage.map(|it| it.peak_bytes));
        let Some(usage) = usage else { return };
        process.since = now;
        (process.phase, process.used_bytes, self.starts.failures) =
            (ProcessPhase::Idle, usage.used_bytes, 0);
        process.is_warm = true;
        let [grown_bytes, kept_bytes] = [usage.peak_bytes, usage.used_bytes]
            .map(|it| it.saturating_sub(task.memory.used_bytes));
        // Add the memory that the process had already loaded for this task, since a fresh process
        // would have to allocate it too.
        let held_bytes = task.memory.used_bytes.saturating_sub(self.starts.fresh_bytes);
        let needed_bytes =
            grown_bytes + process.kept.loaded_by_first(&task.facts.load).min(held_bytes);
        let has_loaded =
            process.kept.of(&task.facts.load) < SMALL_BYTES && kept_bytes >= SMALL_BYTES;
        process.kept.note(&task.facts.load, kept_bytes);
        // A process that has become large without ever queueing in the ledger gets no time slice in
        // which to keep its memory.
        let more_bytes = task.memory.reservation_bytes.saturating_sub(task.memory.used_bytes);
        let has_queued = self.starts.fresh_bytes.max(more_bytes) >= SMALL_BYTES;
        if has_loaded || (process.slice.is_none() && has_queued && usage.used_bytes >= SMALL_BYTES)
        {
            let loading = self.starts.took + if has_loaded { ran } else { Duration::ZERO };
            process.slice = Some(TimeSlice::new(process.turn, task.memory.priority, loading, now));
        } else if process.is_loaded_for(&task.facts.load)
            && let Some(slice) = &mut process.slice
        {
            slice.note_use(task.memory.priority, now);
        }
        // Keep the whole share if the idle process still uses half of its peak. Other commands
        // would gain little from the rest, and the next task would have to queue behind them.
        process.keeps_share =
            process.lasting_slice(now).is_some() && 2 * usage.used_bytes >= usage.peak_bytes;
        if !process.keeps_share {
            self.runner.return_share(number, usage.used_bytes);
        }
        if process
            .kept
            .is_leak(usage.used_bytes.saturating_sub(self.starts.fresh_bytes), self.options.limits)
        {
            tracing::info!("replacing a process that has grown to {}", Size(usage.used_bytes));
            process.is_outdated = true;
        }
        if task.may_wait && ran < AHEAD_TIME {
            self.leasing.note_short_end(now);
        }
        if let Some(measurement) = self.estimates.learn(&task.facts, needed_bytes, ran) {
            if needed_bytes >= crate::rules::equal_share_bytes(self.options.limits) {
                let (task, kind) = (task.claim.task, task.facts.kind);
                tracing::info!(
                    task,
                    kind,
                    "needed {}, the most of its kind so far",
                    Size(needed_bytes)
                );
            }
            self.runner.learning().add(measurement);
            self.save_estimates();
        }
    }
}

fn priority(priority: tripod_api::Priority) -> Priority {
    match priority {
        tripod_api::Priority::Low => Priority::Low,
        tripod_api::Priority::Normal => Priority::Normal,
        tripod_api::Priority::High => Priority::High,
        tripod_api::Priority::Critical => Priority::Critical,
        tripod_api::Priority::Emergency => Priority::Emergency,
    }
}
