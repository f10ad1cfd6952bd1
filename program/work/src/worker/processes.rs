//! When processes start and stop, and what their end means for their task.

use std::time::{Duration, Instant};

use tripod::Priority;
use tripod_machine::tuning::RERUN_FACTOR;
use tripod_os::process::supervisor::has_reached_both;
use tripod_os::signal::SIGTERM;
use tripod_runner::command::{CommandOutcome, FinishedCommand};
use tripod_runner::{NoResult, RESERVATION_BYTES_MIN, SMALL_BYTES};
use tripod_text::units::{Elapsed, Size};

use super::Worker;
use super::tasks::Task;
use crate::WorkError;
use crate::code::Code;
use crate::process::{Channel, NoOutput, ProcessEvent, ProcessOrigin};
use crate::protocol::{Abilities, Ready, TaskFailure};
use crate::rules::{KeptMemory, ProcessPhase, ProcessPool, ProcessSnapshot, command_of};
use crate::server::AttemptReport;
use crate::time_slice::{TimeSlice, UNUSED_AFTER};

/// All idle processes but one end after this time.
const IDLE_LASTS: Duration = Duration::from_secs(60);
/// After this time, the worker warns that its first process is not ready yet. After `READY_WITHIN`,
/// any process that is not ready is terminated.
const SLOW_START: Duration = Duration::from_secs(10);
pub(super) const READY_WITHIN: Duration = Duration::from_secs(600);
/// After this many failed starts in a row, a worker without processes gives up.
const FAILURES_MAX: u32 = 5;
const RESTART_AFTER: Duration = Duration::from_millis(100);
const LAST_WORDS_BYTES_MAX: usize = 32 << 10;
const STOPPED: &str = "it was stopped with its worker";

#[derive(Debug)]
pub(super) struct Process {
    pub(super) channel: Channel,
    pub(super) phase: ProcessPhase,
    /// When the current phase began.
    pub(super) since: Instant,
    pub(super) task: Option<Task>,
    /// The sequence number of the process's latest task among all tasks that this worker has
    /// started; 0 if it has had none.
    pub(super) turn: u64,
    pub(super) kept: KeptMemory,
    code: Code,
    /// The plain text that the process wrote to the socket while it crashed.
    last_words: String,
    /// Whether the process was started while other processes existed, and so with low priority.
    is_extra: bool,
    /// The memory that was reserved for the process at its start.
    start_bytes: u64,
    /// Whether the process has finished at least one task.
    pub(super) is_warm: bool,
    /// The memory that the process used when it last became idle.
    pub(super) used_bytes: u64,
    /// The time for which the process may keep its memory. A slice begins after the task that
    /// leaves the process large, and again whenever a model is loaded.
    pub(super) slice: Option<TimeSlice>,
    /// Whether the idle process keeps the share of the machine's budget that it needs for a task.
    pub(super) keeps_share: bool,
    /// Whether the process gets no further task, and ends once it is idle.
    pub(super) is_outdated: bool,
    pub(super) accepts_crash_reports: bool,
    /// How many reports of crashes the process has yet to answer; `None` if it answers none.
    pub(super) unanswered_crashes: Option<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Starts {
    count: u64,
    /// The memory that the last process used when it became ready. `peak_bytes` is its peak during
    /// the start.
    pub(super) fresh_bytes: u64,
    peak_bytes: u64,
    /// How long the last process took to become ready.
    pub(super) took: Duration,
    /// Whether a process with large imports was terminated to free memory. The next process then
    /// starts only when there is a task for it.
    is_on_demand: bool,
    /// How many starts have failed since a task last ended.
    pub(super) failures: u32,
    due: Option<Instant>,
    has_warned: bool,
}

impl Process {
    /// Whether the process was started on demand for a task, and has not run a task yet.
    fn awaits_task(&self) -> bool {
        self.keeps_share && !self.is_warm
    }

    pub(super) fn has_asked_for(&self, bytes: u64) -> bool {
        self.awaits_task() && bytes < self.start_bytes + SMALL_BYTES
    }

    /// Whether tasks with this `load` use the memory that makes the process large: their model, or
    /// the imports if the process has no model.
    pub(super) fn is_loaded_for(&self, load: &str) -> bool {
        self.kept.of(load) >= SMALL_BYTES || !self.kept.has_model()
    }

    pub(super) fn lasting_slice(&self, now: Instant) -> Option<TimeSlice> {
        let is_in_use = self.task.as_ref().is_some_and(|task| self.is_loaded_for(&task.facts.load));
        self.slice.filter(|slice| self.phase != ProcessPhase::Ending && slice.lasts(is_in_use, now))
    }
}

impl Worker {
    pub(super) fn pool(&self) -> ProcessPool<'_> {
        let now = Instant::now();
        let holders = self.runner.monitor().holders();
        let unknown =
            self.processes.keys().filter(|number| holders.iter().all(|(own, _)| own != *number));
        let unknown = unknown.map(|number| (*number, command_of(self.starts.peak_bytes)));
        let processes = holders.iter().copied().chain(unknown).filter_map(|(number, command)| {
            let process = self.processes.get(&number)?;
            let slice = process
                .lasting_slice(now)
                .filter(|_| process.kept.has_model() && !self.keeps_order());
            Some(ProcessSnapshot {
                number,
                phase: process.phase,
                turn: process.turn,
                loaded_turn: slice.map(|slice| slice.turn),
                command,
                kept: &process.kept,
            })
        });
        ProcessPool {
            limits: self.options.limits,
            processes: processes.collect(),
            fresh_bytes: self.starts.fresh_bytes,
            waits_for_machine: self.waits_for_machine,
            is_braking: self.runner.monitor().is_machine_short(),
        }
    }

    /// Whether the worker has no process, and starts one only after it has leased a task.
    pub(super) fn is_dormant(&self) -> bool {
        self.starts.is_on_demand && self.processes.is_empty()
    }

    /// The reservation and the priority of a process that should start now.
    fn wanted_process(&self) -> Option<(u64, Priority)> {
        let pool = self.pool();
        let bytes = self.starts.peak_bytes.max(RESERVATION_BYTES_MIN);
        if self.is_dormant() {
            if self.runner.is_turn_of_others() {
                return None;
            }
            // Reserve for the imports and the task in one step. With two steps, two workers could
            // each hold their imports, and wait for the rest for ever.
            let bytes = bytes.max(pool.whole_bytes(self.first_awaited()?.0));
            return Some((
                bytes.min(self.options.limits.budget_bytes),
                self.leasing.awaited_priority()?,
            ));
        }
        if self.processes.is_empty() {
            return Some((bytes, Priority::Normal));
        }
        // An additional process gets low priority, so that it yields to processes with a task until
        // it has one itself.
        let is_wanted = pool.count(ProcessPhase::Busy) > 0
            && self.needs().any(|need| pool.wants_process(need, bytes));
        is_wanted.then_some((bytes, Priority::Low))
    }

    pub(super) fn start_processes(&mut self, now: Instant) {
        while self.processes.len() < self.options.limits.jobs.get()
            && self.starts.due.is_none_or(|due| now >= due)
            && let Some((bytes, priority)) = self.wanted_process()
            && let Some(origin) = self.next_origin(now)
        {
            if self.is_dormant() {
                self.runner.withdraw_request();
            }
            let Some((number, channel)) = self.open_channel(origin, (bytes, priority)) else {
                return;
            };
            let process = Process {
                channel,
                phase: ProcessPhase::Starting,
                since: now,
                task: None,
                turn: 0,
                kept: KeptMemory::default(),
                code: Code::of_words(&self.options.words),
                last_words: String::new(),
                is_extra: !self.processes.is_empty(),
                start_bytes: bytes,
                is_warm: false,
                used_bytes: 0,
                slice: None,
                keeps_share: false,
                is_outdated: false,
                accepts_crash_reports: false,
                unanswered_crashes: None,
            };
            self.processes.insert(number, process);
            self.runner.monitor().start_what_fits();
        }
    }

    /// Starts a process with a reservation and a priority, and returns its number.
    pub(super) fn open_channel(
        &mut self,
        origin: ProcessOrigin,
        start: (u64, Priority),
    ) -> Option<(u64, Channel)> {
        self.starts.count += 1;
        let (number, events) = (self.starts.count, self.events.clone());
        let opened = Channel::open(
            &mut self.runner,
            &self.options,
            &self.own_output,
            number,
            origin,
            start,
            events,
        );
        opened
            .map(|channel| (number, channel))
            .map_err(|error| self.on_failed_start(error.to_string()))
            .ok()
    }

    pub(super) fn on_process(&mut self, number: u64, event: ProcessEvent) {
        if self.template.as_ref().is_some_and(|template| template.number == number) {
            return self.on_template(number, event);
        }
        match event {
            ProcessEvent::Line(Ok(message)) => self.on_message(number, message),
            ProcessEvent::Line(Err(failure)) => self.stop(number, Some(failure)),
            ProcessEvent::Printed(bytes) => {
                let task = self.processes.get_mut(&number).and_then(|it| it.task.as_mut());
                if let Some(task) = task.filter(|task| task.is_sent) {
                    self.server.add_output(task.claim, &mut task.output, &bytes);
                }
            }
            ProcessEvent::LastWords(line) => {
                let words = self.processes.get_mut(&number).map(|process| &mut process.last_words);
                if let Some(words) = words.filter(|words| words.len() < LAST_WORDS_BYTES_MAX) {
                    words.push_str(&line);
                }
            }
            ProcessEvent::Ended { result, has_read_all } => {
                self.on_ended(number, *result, has_read_all)
            }
        }
    }

    pub(super) fn on_ready(&mut self, number: u64, ready: Ready) {
        let abilities = Abilities { queues: ready.queues, kinds: ready.kinds };
        let usage = self.runner.rest(number, None);
        (self.starts.fresh_bytes, self.starts.peak_bytes) = (usage.used_bytes, usage.peak_bytes);
        let Some(process) = self.processes.get_mut(&number) else { return };
        self.starts.took = std::mem::replace(&mut process.since, Instant::now()).elapsed();
        (process.phase, process.used_bytes) = (ProcessPhase::Idle, usage.used_bytes);
        process.code.replace_by(ready.code);
        process.accepts_crash_reports = ready.crashes;
        process.unanswered_crashes = ready.answers_crashes.then_some(0);
        process.keeps_share = std::mem::take(&mut self.starts.is_on_demand) && !process.is_extra;
        if !process.keeps_share {
            self.runner.return_share(number, usage.used_bytes);
        }
        let is_newest = self
            .processes
            .iter()
            .all(|(other, it)| *other <= number || it.phase == ProcessPhase::Starting);
        if is_newest {
            let singles =
                ready.functions.iter().map(|it| &it.options).filter(|it| it.attempts == Some(1));
            self.leasing.single_kinds = singles.filter_map(|it| it.kind.clone()).collect();
            self.declaring.set(&abilities, ready.functions);
        }
        if abilities != self.abilities {
            let limits = self.options.limits;
            let server = self.options.client.address();
            let Abilities { queues, kinds } = &abilities;
            tracing::info!(%server, ?queues, kinds = kinds.len(), jobs = limits.jobs, budget = %Size(limits.budget_bytes), "working");
            // Different queues or kinds mean that the program has changed on disk, so the other
            // processes are outdated.
            for (&other, process) in &mut self.processes {
                process.is_outdated |= other != number && process.phase != ProcessPhase::Starting;
            }
            kinds.iter().for_each(|kind| self.estimates.recall(kind, self.runner.learning()));
            self.abilities = abilities;
        }
        self.retire_older_code(number);
    }

    /// Compares the code of the newly ready process `number` with the code of each other process.
    /// If two differ, the process that started first gets no more tasks.
    fn retire_older_code(&mut self, number: u64) {
        let code = &self.processes[&number].code;
        let others = self
            .processes
            .iter()
            .filter(|(_, it)| it.phase != ProcessPhase::Starting && !it.is_outdated);
        let differing = others.filter_map(|(other, it)| Some((*other, code.difference(&it.code)?)));
        let (older, parts): (Vec<_>, Vec<_>) =
            differing.map(|(other, part)| (other.min(number), part)).unzip();
        if let Some(part) = parts.first() {
            tracing::info!("{part} has changed; replacing the processes that have the old code");
        }
        for (number, process) in &mut self.processes {
            process.is_outdated |= older.contains(number);
        }
    }

    /// Frees the part of the machine's budget that idle processes hold, unless they are about to
    /// use it.
    pub(super) fn free_idle_memory(&mut self, now: Instant) {
        let expects_task = self.first_awaited().is_some() && !self.waits_for_machine;
        let mut in_the_way = Vec::new();
        for (&number, process) in &mut self.processes {
            if process.phase != ProcessPhase::Idle || (process.awaits_task() && expects_task) {
                continue;
            }
            let is_unused = now - process.since >= UNUSED_AFTER;
            if is_unused && std::mem::take(&mut process.keeps_share) {
                self.runner.return_share(number, process.used_bytes);
            }
            let has_had_slice = process.is_warm && process.lasting_slice(now).is_none();
            let for_others = self.runner.others_lack_memory() && (is_unused || has_had_slice);
            // The ledger expects every holder of memory to end. So this worker's own request must
            // not wait for long behind one of its idle processes.
            let for_own_task = self.waits_for_machine && is_unused;
            if process.used_bytes >= SMALL_BYTES && (for_others || for_own_task) {
                self.starts.is_on_demand = self.starts.fresh_bytes >= SMALL_BYTES;
                in_the_way.push(number);
                if let Some(slice) = process.slice.filter(|_| !is_unused) {
                    self.runner.give_turn(number, slice.priority, slice.length);
                }
            }
        }
        in_the_way.into_iter().for_each(|number| self.stop(number, None));
    }

    pub(super) fn stop_overdue(&mut self, now: Instant) {
        let drained = self.drain.filter(|drain| now >= drain.end);
        let idle = self.processes.iter().filter(|(_, process)| process.phase == ProcessPhase::Idle);
        let warmest = idle.max_by_key(|(_, process)| process.turn).map(|(number, _)| *number);
        let mut overdue = Vec::new();
        for (&number, process) in &self.processes {
            let age = now - process.since;
            let is_final = process.task.as_ref().is_some_and(|task| task.is_final);
            let error = match process.phase {
                ProcessPhase::Busy if drained.is_some_and(|it| it.is_forced || !is_final) => None,
                ProcessPhase::Starting | ProcessPhase::Idle
                    if self.drain.is_some() || process.is_outdated =>
                {
                    None
                }
                ProcessPhase::Idle if age >= IDLE_LASTS && warmest != Some(number) => None,
                ProcessPhase::Starting if age >= READY_WITHIN => {
                    Some(format!("it was not ready after {}", Elapsed(age)))
                }
                ProcessPhase::Starting
                    if age >= SLOW_START && number == 1 && !self.starts.has_warned =>
                {
                    self.starts.has_warned = true;
                    tracing::warn!(
                        "still waiting for the program to write `ready` to its standard input"
                    );
                    continue;
                }
                _ => continue,
            };
            overdue.push((number, error.map(TaskFailure::new)));
        }
        overdue.into_iter().for_each(|(number, failure)| self.stop(number, failure));
    }

    /// Keeps the time limit for a start from running while the process still waits for memory. An
    /// extra process could wait for ever, so it is terminated once no idle or busy process is left.
    pub(super) fn watch_starts(&mut self) {
        let running = self.runner.monitor().running();
        let is_alone = self
            .processes
            .values()
            .all(|it| matches!(it.phase, ProcessPhase::Starting | ProcessPhase::Ending));
        let mut stranded = Vec::new();
        for (&number, process) in &mut self.processes {
            if process.phase == ProcessPhase::Starting
                && running.iter().all(|it| it.number != number)
            {
                process.since = Instant::now();
                stranded.extend((process.is_extra && is_alone).then_some(number));
            }
        }
        stranded.into_iter().for_each(|number| self.stop(number, None));
    }

    /// Closes the input of the processes that are being killed for memory. That tells them that
    /// their SIGTERM means "stop now", and so lets their tasks clean up.
    pub(super) fn tell_killed(&self) {
        let killed = self.runner.monitor().running().into_iter().filter(|it| it.is_killed);
        killed.filter_map(|it| self.processes.get(&it.number)).for_each(|it| it.channel.close());
    }

    /// Ends a process. Afterwards its task fails, or goes back to its queue if there is no
    /// `failure`. A `failure` of a process without a task counts as a failed start.
    pub(super) fn stop(&mut self, number: u64, failure: Option<TaskFailure>) {
        let Some(process) =
            self.processes.get_mut(&number).filter(|it| it.phase != ProcessPhase::Ending)
        else {
            return;
        };
        process.phase = ProcessPhase::Ending;
        process.channel.close();
        self.runner.cancel(number);
        match (&mut process.task, failure) {
            (Some(task), Some(failure)) => _ = task.failure.get_or_insert(failure),
            (None, Some(failure)) => self.on_failed_start(failure.error),
            (_, None) => {}
        }
    }

    pub(super) fn reason_of_end(
        &self,
        result: &Result<FinishedCommand<NoOutput>, NoResult>,
    ) -> String {
        let budget_bytes = self.options.limits.budget_bytes;
        match result {
            Ok(finished) if finished.lacks_budget() => {
                finished.reason(budget_bytes) + "; raise --mem"
            }
            Ok(finished) => finished.reason(budget_bytes),
            Err(NoResult::Lost(reason)) => reason.clone(),
            Err(NoResult::NotRun) => "it was not started".to_owned(),
        }
    }

    fn on_ended(
        &mut self,
        number: u64,
        result: Result<FinishedCommand<NoOutput>, NoResult>,
        has_read_all: bool,
    ) {
        self.runner.release(number);
        let evicted = result.as_ref().ok().filter(|finished| finished.was_evicted());
        let evicted_at_bytes = evicted.map(|finished| finished.memory_peak_bytes.unwrap_or(0));
        let is_evicted = evicted_at_bytes.is_some();
        let Some(mut process) = self.processes.remove(&number) else { return };
        if let Some(task) = &mut process.task {
            self.server.finish_output(task.claim, &mut task.output);
        }
        let budget_bytes = self.options.limits.budget_bytes;
        if !process.last_words.is_empty() {
            tracing::error!("a process has crashed:\n{}", process.last_words.trim_end());
        }
        let reason = self.reason_of_end(&result);
        let killed =
            result.as_ref().ok().filter(|finished| finished.outcome == CommandOutcome::OutOfMemory);
        if let Some(bytes) = evicted_at_bytes {
            self.starts.is_on_demand = self.starts.fresh_bytes >= SMALL_BYTES;
            if process.phase == ProcessPhase::Starting {
                // Raise the reservation for a start, so that the next process waits until there is
                // room.
                self.starts.peak_bytes =
                    self.starts.peak_bytes.max(bytes + bytes / 2).min(budget_bytes);
            }
        }
        let has_read_all = has_read_all && process.channel.has_written_all();
        // A process that got SIGTERM together with the worker was stopped on purpose: systemd sends
        // its signal to every process.
        let was_stopped = process.phase == ProcessPhase::Ending || has_reached_both(SIGTERM);
        let peak_bytes = result.as_ref().ok().and_then(|finished| finished.memory_peak_bytes);
        let has_run =
            process.task.as_ref().is_some_and(|it| it.has_begun || (it.is_sent && has_read_all));
        match (process.task, killed) {
            (Some(Task { claim, failure: Some(failure), .. }), _) => {
                self.server.report(claim, AttemptReport::Fail(failure), peak_bytes)
            }
            (Some(task), Some(killed)) if task.is_sent && !was_stopped => {
                self.on_outgrown(&task, killed, is_evicted, reason)
            }
            (Some(task), _) if has_run && was_stopped && task.is_final => {
                let is_with_worker = self.drain.is_some() || has_reached_both(SIGTERM);
                let what = if is_with_worker { STOPPED } else { "it was stopped" };
                let failure = TaskFailure::new(format!("{what}, and has only one attempt"));
                self.server.report(task.claim, AttemptReport::Fail(failure), peak_bytes);
            }
            (Some(task), _) if has_run && was_stopped => {
                self.server.give_back(task.claim, STOPPED.to_owned(), peak_bytes)
            }
            (Some(task), _) if has_run => {
                // Indent the stack, since the last line without an indent is taken as the summary
                // of an error.
                let stack = process.last_words.replace('\n', "\n  ");
                let error = format!("its process has ended: {reason}\n  {stack}");
                self.report_crash(&task, TaskFailure::new(error.trim_end().to_owned()), peak_bytes);
            }
            (task, _) => {
                self.server.decline(task.iter().map(|task| task.claim).collect());
                if killed.is_some() && (is_evicted || !self.processes.is_empty()) {
                    self.starts.due = Some(Instant::now() + RESTART_AFTER);
                } else if !was_stopped && !process.is_warm {
                    self.on_failed_start(reason);
                }
            }
        }
    }

    /// Handles a task that was killed for memory. It goes back to its queue with its steps, and its
    /// time limit begins again. It fails instead if it has only one attempt, or if this was a rerun
    /// with the whole budget. `is_evicted` means that it was killed because the machine lacked
    /// memory.
    fn on_outgrown(
        &mut self,
        task: &Task,
        killed: &FinishedCommand<NoOutput>,
        is_evicted: bool,
        reason: String,
    ) {
        let claim = task.claim;
        let budget_bytes = self.options.limits.budget_bytes;
        let peak_bytes = killed.memory_peak_bytes.unwrap_or(0);
        if task.is_final {
            // The next task of this kind must not die for the same wrong estimate.
            let needed_bytes = peak_bytes.saturating_sub(self.starts.fresh_bytes);
            self.estimates.learn(&task.facts, needed_bytes * RERUN_FACTOR, Duration::ZERO);
            let failure = TaskFailure::new(format!("{reason}; it has only one attempt"));
            return self.report_crash(task, failure, Some(peak_bytes));
        }
        if task.memory.reservation_bytes >= budget_bytes && task.is_rerun && !is_evicted {
            let outgrew_bytes = self.options.limits.strict_bytes();
            let failure = TaskFailure { outgrew_bytes, ..TaskFailure::new(reason) };
            return self.report_crash(task, failure, Some(peak_bytes));
        }
        tracing::info!(
            task = claim.task,
            kind = task.facts.kind,
            "killed for memory at {}; it runs again with more",
            Size(peak_bytes)
        );
        let had_bytes =
            if is_evicted { peak_bytes } else { peak_bytes.max(task.memory.reservation_bytes) };
        self.estimates.outgrew(claim.task, had_bytes.saturating_sub(self.starts.fresh_bytes));
        self.leasing.keep_room_for(&task.facts, claim.task, task.memory.priority, self.turn);
        self.server.give_back(
            claim,
            format!("killed for memory at {}", Size(peak_bytes)),
            Some(peak_bytes),
        );
    }

    pub(super) fn on_failed_start(&mut self, reason: String) {
        let starts = &mut self.starts;
        let has_recovered = starts.due.is_some_and(|due| due.elapsed() > READY_WITHIN * 2);
        starts.failures = if has_recovered { 1 } else { starts.failures + 1 };
        starts.due = Some(Instant::now() + RESTART_AFTER * (1 << starts.failures.min(8)));
        let is_last = self.processes.values().all(|process| process.phase == ProcessPhase::Ending);
        if self.abilities.kinds.is_empty() || (is_last && starts.failures >= FAILURES_MAX) {
            return self.give_up(WorkError::Program(reason));
        }
        tracing::warn!("a process takes no tasks: {reason}");
    }
}
