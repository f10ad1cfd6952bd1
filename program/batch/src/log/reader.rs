//! The history of a run, built from its events.
//!
//! The run may still be running, or may have been killed or resumed. All times count only while the
//! run was active: the time between its end and its resumption is left out, so that a pause
//! overnight does not distort charts.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{self, Path, PathBuf};
use std::time::SystemTime;

use serde::Serialize;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_text::console::say;
use tripod_text::units::unix_ms;

use super::event::{
    Delays, EndedEvent, LogEvent, LogLine, Outdated, SampleEvent, Started, TaskFlags, VERSION,
};
use super::lanes;
use super::lines::EventLines;
use super::location::EVENTS;
use super::lock;
use super::machines::Machines;
use super::output::Outputs;
use super::timeline::{AttemptEnd, Small, Timeline};
use crate::output::{Skip, Summary};

/// The history of a run.
#[derive(Debug, Default)]
pub struct RunLog {
    pub directory: PathBuf,
    /// The words of the template.
    pub template: Vec<String>,
    /// Whether the arguments are the names of the commands.
    pub has_names: bool,
    pub jobs: u64,
    /// Whether the run has `-j auto`.
    pub has_auto_jobs: bool,
    pub memory_budget_bytes: u64,
    pub delays: Delays,
    pub periods: Vec<ActivePeriod>,
    pub timeline: Timeline,
    pub machines: Machines,
    /// The commands whose [`Details`] were asked for, by their numbers.
    pub commands: BTreeMap<u64, LoggedCommand>,
    /// The attempts of the commands in `commands`, in the order in which they started.
    pub attempts: Vec<LoggedAttempt>,
    /// Samples with their times in milliseconds; each is valid until the next.
    pub memory: Vec<(u64, SampleEvent)>,
    /// The summary of the run; `None` if the run was killed or is still running.
    pub summary: Option<Summary>,
    pub end_ms: u64,
    is_live: bool,
}

/// Which commands to read in full, besides named tasks. The others are only in the [`Timeline`].
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Details {
    #[default]
    All,
    Of(u64),
    None,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunStatus {
    /// The run has written its summary.
    Ended,
    /// The run is still running.
    Running,
    /// The run has ended without a summary.
    Killed,
}

/// A period in which the run was active: from its start or a resume.
#[derive(Debug, PartialEq, Eq)]
pub struct ActivePeriod {
    pub start_ms: u64,
    pub start_unix_ms: u64,
}

#[derive(Debug, Default)]
pub struct LoggedCommand {
    pub argument: String,
    /// The command as a person would type it.
    pub text: String,
    pub queued_ms: u64,
    /// The size of the command's input: the files that its arguments name, or its block of standard
    /// input.
    pub size_bytes: Option<u64>,
    /// The names of the task's dependencies.
    pub after: Vec<String>,
    /// When the command was ready: its argument was read, and no dependency held it back any more.
    pub ready_ms: Option<u64>,
    /// The outcome of the command's last attempt. `end_ms` is the time at which that attempt ended.
    pub end: Option<AttemptEnd>,
    pub end_ms: u64,
    pub outputs: Outputs,
    pub flags: TaskFlags,
    /// Why the task did not have to run. It then has no `end`, and `end_ms` is the time of that
    /// decision.
    pub skip: Option<Skip>,
    /// Why the task was not up to date.
    pub outdated: Outdated,
    /// When the service passed its readiness check.
    serving_ms: Option<u64>,
}

/// One start of a command.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct LoggedAttempt {
    /// The number of the command.
    #[serde(skip)]
    pub number: u64,
    pub start_ms: u64,
    pub wall_ms: u64,
    pub processor_ms: u64,
    #[serde(skip)]
    pub lane: u32,
    pub end: AttemptEnd,
    /// Why the attempt has failed; empty after a success.
    pub reason: String,
    pub memory_peak_bytes: Option<u64>,
    /// The reservation at the start.
    pub(crate) memory_asked_bytes: u64,
    /// The current or final reservation.
    pub memory_reserved_bytes: u64,
    /// How long the attempt was paused in total. `paused_for` has the reason for the last pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_for: Option<Bound>,
    /// When the attempt was paused, in order. A short pause may be missing here, although
    /// `paused_ms` counts it.
    #[serde(skip)]
    pub pauses_ms: Vec<Range<u64>>,
    /// Whether the attempt is paused at the end of the log.
    #[serde(skip)]
    pub is_paused: bool,
    pub predicted_ms: Option<u64>,
    pub predicted_memory_bytes: Option<u64>,
    /// The source of the prediction.
    pub predicted_from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
}

/// The pauses of an attempt.
#[derive(Debug, Default)]
struct Pauses {
    /// The pauses that are over.
    past_ms: Vec<Range<u64>>,
    /// The reason for the last pause. `since_ms` is the beginning of that pause, unless it is over.
    bound: Option<Bound>,
    since_ms: Option<u64>,
}

impl Pauses {
    fn change(&mut self, now_ms: u64, paused_for: Option<Bound>) {
        self.past_ms.extend(self.since_ms.map(|since_ms| since_ms..now_ms.max(since_ms)));
        self.since_ms = paused_for.map(|_| now_ms);
        self.bound = paused_for.or(self.bound);
    }

    /// The total duration of the pauses that are over.
    fn total_ms(&self) -> u64 {
        self.past_ms.iter().map(|pause| pause.end - pause.start).sum()
    }
}

/// Why a log could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("cannot read {path}: {error}; give the number or the log directory of a run")]
    Read { path: PathBuf, error: io::Error },
    #[error("{path} is not a run log: it does not begin with a `run` event")]
    NoLog { path: PathBuf },
    #[error(
        "{path} has version {version}, but this tripod reads version {VERSION}; use a newer tripod"
    )]
    Version { path: PathBuf, version: u32 },
}

impl RunLog {
    /// Adds the time that an attempt was paused to the totals. `index` is the attempt's position in
    /// `attempts`, if its details were read.
    fn count_pauses(&mut self, index: Option<usize>, paused_for: Option<Bound>, paused_ms: u64) {
        let Some(bound) = paused_for else { return };
        let (count, total_ms) = self.timeline.pauses.entry(bound).or_default();
        *count += 1;
        *total_ms += paused_ms;
        if let Some(attempt) = index.map(|index| &mut self.attempts[index]) {
            attempt.paused_ms = Some(paused_ms);
            attempt.paused_for = Some(bound);
        }
    }

    /// Reads the log in `directory`.
    ///
    /// Damaged lines are named on standard error, and skipped.
    pub fn read(directory: &Path, details: Details) -> Result<Self, LogError> {
        // Check the lock before reading. If the run ends in between, the summary in its log shows
        // that.
        let is_live = lock::is_live(directory);
        let events = directory.join(EVENTS);
        let failed = |error| LogError::Read { path: events.clone(), error };
        let file = File::open(&events).map_err(failed)?;
        let timeline = Timeline::for_log_of(file.metadata().map_err(failed)?.len());
        let log = Self { timeline, ..Self::default() };
        let mut reader = EventReader { log, details, ..EventReader::default() };
        let mut lines = EventLines::new(file);
        while let Some(line) =
            lines.next().map_err(failed)?.map(|(_, line)| line).or_else(|| lines.unterminated())
        {
            match line.event {
                LogEvent::Run(run) if run.v > VERSION => {
                    return Err(LogError::Version { path: events, version: run.v });
                }
                _ => reader.take(line),
            }
        }
        let Some(period) = reader.log.periods.last() else {
            return Err(LogError::NoLog { path: events });
        };
        if let Some(damage) = lines.damage(&events) {
            say(format_args!("{damage}, and left out"));
        }
        if is_live && reader.log.summary.is_none() {
            // The last event may be long ago, so extend a live run to the present.
            let now_ms =
                period.start_ms + unix_ms(SystemTime::now()).saturating_sub(period.start_unix_ms);
            reader.log.end_ms = reader.log.end_ms.max(now_ms);
        }
        // Use an absolute path, because the report page that shows it may be read on another
        // machine.
        let directory = path::absolute(directory).map_err(failed)?;
        Ok(Self { is_live, directory, ..reader.finish() })
    }

    pub fn state(&self) -> RunStatus {
        match self.summary {
            Some(_) => RunStatus::Ended,
            None if self.is_live => RunStatus::Running,
            None => RunStatus::Killed,
        }
    }

    /// What messages call a command: the name of its task, or else its number, as in `#3`.
    pub fn title(&self, number: u64) -> String {
        match self.commands.get(&number) {
            Some(command) if self.has_names => command.argument.clone(),
            _ => format!("#{number}"),
        }
    }

    /// The attempts of a command, in their order.
    pub fn attempts_of(&self, number: u64) -> impl Iterator<Item = &LoggedAttempt> {
        self.attempts.iter().filter(move |attempt| attempt.number == number)
    }

    /// Whether the attempt is still running.
    pub fn is_running(&self, attempt: &LoggedAttempt) -> bool {
        let resumed_ms = self.periods.last().map_or(0, |period| period.start_ms);
        // An attempt that was stopped together with the run is unfinished too, but has a `reason`.
        self.state() == RunStatus::Running
            && (attempt.end, attempt.reason.as_str()) == (AttemptEnd::Unfinished, "")
            && attempt.start_ms >= resumed_ms
    }
}

/// Finds the first command in the log in `directory` whose number and argument satisfy `is_wanted`.
/// Returns its number and its text.
pub fn find_command(
    directory: &Path,
    is_wanted: impl Fn(u64, &str) -> bool,
) -> Option<(u64, String)> {
    let mut lines = EventLines::new(File::open(directory.join(EVENTS)).ok()?);
    loop {
        if let LogEvent::Queued(queued) = lines.next_with(&["\"queued\""]).ok()??.1.event
            && is_wanted(queued.number, &lossy(&queued.argument().unwrap_or_default()))
        {
            return Some((queued.number, lossy(&queued.command().unwrap_or_default())));
        }
    }
}

/// Applies the events in order.
#[derive(Debug, Default)]
struct EventReader {
    log: RunLog,
    /// The total time in which the run was inactive.
    pauses_ms: u64,
    details: Details,
    /// For each running attempt, by the number of its command: its position in the timeline, and
    /// its position in `RunLog::attempts` if its details are read.
    running: HashMap<u64, (usize, Option<usize>)>,
    /// The pauses of the running attempts so far.
    pauses: HashMap<u64, Pauses>,
    /// The format version in the last `run` event.
    version: u32,
}

impl EventReader {
    fn take(&mut self, line: LogLine<'_>) {
        if let LogEvent::Run(_) = line.event {
            self.close_running();
            self.pauses_ms = line.at_ms.saturating_sub(self.log.end_ms);
        }
        let now_ms = line.at_ms.saturating_sub(self.pauses_ms);
        self.log.end_ms = self.log.end_ms.max(now_ms);
        match line.event {
            LogEvent::Run(run) => {
                let first = self.log.periods.first();
                let run_unix_ms = first.map_or(run.started_unix_ms, |first| first.start_unix_ms);
                let start_unix_ms = run_unix_ms + line.at_ms;
                self.log.periods.push(ActivePeriod { start_ms: now_ms, start_unix_ms });
                self.version = run.v;
                self.log.machines.reset(now_ms);
                self.log.has_names = run.has_names;
                (self.log.jobs, self.log.has_auto_jobs) = (run.jobs as u64, run.auto_jobs);
                self.log.memory_budget_bytes = run.memory_budget_bytes;
                self.log.template = run.words().unwrap_or_default().iter().map(lossy).collect();
                self.log.summary = None;
            }
            LogEvent::Queued(queued) => {
                self.log.timeline.read_ms = now_ms;
                let mark = self.log.timeline.command(queued.number);
                (mark.ready_ms, mark.is_ready, mark.is_service) =
                    (now_ms, true, queued.flags.service);
                let Some(command) = self.command(queued.number) else { return };
                *command = LoggedCommand {
                    argument: lossy(&queued.argument().unwrap_or_default()),
                    text: lossy(&queued.command().unwrap_or_default()),
                    queued_ms: now_ms,
                    size_bytes: queued.size_bytes,
                    after: queued.after,
                    flags: queued.flags,
                    ..LoggedCommand::default()
                };
            }
            LogEvent::Started(started) => self.start(now_ms, started),
            LogEvent::MemoryPause { number, paused_for } => {
                self.change_pause(number, now_ms, paused_for)
            }
            LogEvent::Ended(ended) => self.end(now_ms, ended),
            LogEvent::Worker(record) => self.log.machines.add(now_ms, record),
            LogEvent::Sample(sample) => self.log.memory.push((now_ms, sample)),
            LogEvent::Summary(summary) => self.log.summary = Some(summary),
            LogEvent::Outdated(outdated) => {
                self.log.timeline.command(outdated.number).is_skipped = false;
                let Some(command) = self.command(outdated.number) else { return };
                (command.outdated, command.skip) = (outdated, None);
            }
            LogEvent::Skipped { number, cause } => {
                self.log.timeline.command(number).is_skipped = true;
                let Some(command) = self.command(number) else { return };
                (command.skip, command.end_ms) = (Some(cause), now_ms);
                command.outdated = Outdated::default();
            }
            LogEvent::Ready { number } => {
                let Some(command) = self.command(number) else { return };
                command.serving_ms = Some(now_ms);
            }
            LogEvent::Delays(delays) => self.log.delays = delays,
            LogEvent::InputEnded
            | LogEvent::Lost { .. }
            | LogEvent::OutputLost { .. }
            | LogEvent::Unknown => {}
        }
    }

    fn change_pause(&mut self, number: u64, now_ms: u64, paused_for: Option<Bound>) {
        self.pauses.entry(number).or_default().change(now_ms, paused_for);
        // A pause on one worker does not hold up the others.
        if self.log.machines.at(now_ms).is_none() {
            let is_paused = self.pauses.values().any(|it| it.since_ms.is_some());
            self.log.timeline.set_paused(now_ms, is_paused);
        }
    }

    /// The details of a command, if they are wanted.
    fn command(&mut self, number: u64) -> Option<&mut LoggedCommand> {
        let is_wanted =
            self.log.has_names || [Details::All, Details::Of(number)].contains(&self.details);
        is_wanted.then(|| self.log.commands.entry(number).or_default())
    }

    fn start(&mut self, now_ms: u64, started: Started) {
        let positions = (self.log.timeline.attempts.len(), self.log.attempts.len());
        let span = self.log.timeline.start(started.number, now_ms);
        span.others_ms = Small::new(started.others_ms);
        span.memory_ms = Small::new(started.memory_ms.unwrap_or(0));
        span.has_waited_for_processors = started.processors_ms.is_some();
        span.asked_bytes = Small::new(started.memory_reserved_bytes);
        span.reserved_bytes = span.asked_bytes;
        let has_details = self.command(started.number).map(|command| command.skip = None).is_some();
        self.running.insert(started.number, (positions.0, has_details.then_some(positions.1)));
        if !has_details {
            return;
        }
        self.log.attempts.push(LoggedAttempt {
            number: started.number,
            start_ms: now_ms,
            memory_asked_bytes: started.memory_reserved_bytes,
            memory_reserved_bytes: started.memory_reserved_bytes,
            predicted_ms: started.predicted_ms,
            predicted_memory_bytes: started.predicted_memory_bytes,
            predicted_from: started.why,
            worker: started.worker,
            ..LoggedAttempt::default()
        });
    }

    fn end(&mut self, now_ms: u64, ended: EndedEvent<'_>) {
        // A command that could not be started has an `ended` event without a `started` event, so
        // add the start.
        if !self.running.contains_key(&ended.number) {
            let started = Started { number: ended.number, ..Started::default() };
            self.start(now_ms.saturating_sub(ended.wall_ms), started);
        }
        let Some((span, index)) = self.running.remove(&ended.number) else { return };
        self.change_pause(ended.number, now_ms, None);
        let pauses = self.pauses.remove(&ended.number).unwrap_or_default();
        self.log.count_pauses(index, ended.paused_for, ended.paused_ms.unwrap_or(0));
        self.log.machines.count(&ended);
        self.log.timeline.processor_ms += ended.user_ms + ended.system_ms;
        let span = &mut self.log.timeline.attempts[span];
        (span.end, span.wall_ms) = (AttemptEnd::of(&ended), Small::new(ended.wall_ms));
        span.reserved_bytes = Small::new(ended.memory_reserved_bytes);
        let outputs = Outputs::of(&ended, self.version);
        let Some((command, index)) = self.command(ended.number).zip(index) else { return };
        command.outputs = outputs;
        let attempt = &mut self.log.attempts[index];
        attempt.end = AttemptEnd::of(&ended);
        attempt.set_times(ended.wall_ms, pauses);
        attempt.processor_ms = ended.user_ms + ended.system_ms;
        attempt.memory_peak_bytes = ended.memory_peak_bytes;
        attempt.memory_reserved_bytes = ended.memory_reserved_bytes;
        attempt.reason = ended.reason.unwrap_or_default();
    }

    /// Ends the attempts that are still open. They count as running until the last event so far.
    fn close_running(&mut self) {
        self.log.timeline.set_paused(self.log.end_ms, false);
        for (number, (span, index)) in self.running.drain() {
            let mut pauses = self.pauses.remove(&number).unwrap_or_default();
            let is_paused = pauses.since_ms.is_some();
            pauses.change(self.log.end_ms, None);
            self.log.count_pauses(index, pauses.bound, pauses.total_ms());
            let span = &mut self.log.timeline.attempts[span];
            span.wall_ms = Small::new(self.log.end_ms.saturating_sub(span.start_ms));
            let Some(index) = index else { continue };
            let attempt = &mut self.log.attempts[index];
            attempt.set_times(self.log.end_ms.saturating_sub(attempt.start_ms), pauses);
            attempt.is_paused = is_paused;
        }
    }

    fn finish(mut self) -> RunLog {
        self.close_running();
        let RunLog { attempts, commands, timeline, .. } = &mut self.log;
        attempts.sort_by_key(|attempt| attempt.start_ms);
        let spans = attempts.iter().map(|a| (a.start_ms, a.start_ms + a.wall_ms));
        for (lane, attempt) in lanes::pack(spans).into_iter().zip(attempts) {
            attempt.lane = lane;
            let command = commands.entry(attempt.number).or_default();
            if command.skip.is_none() {
                command.end = Some(attempt.end);
                command.end_ms = attempt.start_ms + attempt.wall_ms;
            }
        }
        note_ready(commands);
        for (number, command) in commands {
            let mark = timeline.command(*number);
            (mark.ready_ms, mark.is_ready) =
                (command.ready_ms.unwrap_or(0), command.ready_ms.is_some());
        }
        timeline.finish();
        if let Some(peak) = self.log.machines.peak() {
            (self.log.jobs, self.log.memory_budget_bytes) = (peak.jobs, peak.budget_bytes);
            // Under `-j auto`, workers offer more jobs after they have come.
            let summary = self.log.summary.as_ref().filter(|_| self.log.has_auto_jobs);
            self.log.jobs = summary.map_or(peak.jobs, |summary| summary.jobs as u64);
        }
        self.log
    }
}

impl LoggedAttempt {
    /// Sets the duration, and the pauses within it. The events of a pause are logged a little late,
    /// so a pause can seem to outlast its attempt.
    fn set_times(&mut self, wall_ms: u64, pauses: Pauses) {
        self.wall_ms = wall_ms;
        let within = |ms: u64| ms.clamp(self.start_ms, self.start_ms + wall_ms);
        let pauses = pauses.past_ms.into_iter().map(|pause| within(pause.start)..within(pause.end));
        self.pauses_ms = pauses.filter(|pause| !pause.is_empty()).collect();
    }
}

impl LoggedCommand {
    /// The time from which the tasks that depend on this one could run.
    fn unblocks_ms(&self) -> Option<u64> {
        let is_allowed_failure = self.end == Some(AttemptEnd::Failed) && self.flags.may_fail;
        let is_done =
            self.end == Some(AttemptEnd::Succeeded) || self.skip.is_some() || is_allowed_failure;
        self.serving_ms.or(is_done.then_some(self.end_ms))
    }
}

/// The time from which the tasks with `always` could run. The services of those tasks are left out,
/// since they end only after the tasks.
fn cleanup_ms(commands: &BTreeMap<u64, LoggedCommand>) -> u64 {
    let always = commands.values().filter(|c| c.flags.always && c.end.is_some());
    let first_end_ms = always.map(|command| command.end_ms).min().unwrap_or(u64::MAX);
    let is_before =
        |c: &&LoggedCommand| !c.flags.always && (!c.flags.service || c.end_ms < first_end_ms);
    commands.values().filter(is_before).map(|command| command.end_ms).max().unwrap_or(0)
}

/// Computes when each command could run.
fn note_ready(commands: &mut BTreeMap<u64, LoggedCommand>) {
    let done_ms = commands.values().filter_map(|c| Some((c.argument.clone(), c.unblocks_ms()?)));
    let done_ms: HashMap<_, _> = done_ms.collect();
    let cleanup_ms = cleanup_ms(commands);
    for command in commands.values_mut().filter(|command| command.skip.is_none()) {
        let mut needed = command.after.iter().map(|name| done_ms.get(name).copied());
        command.ready_ms = if command.flags.always {
            needed.flatten().chain([command.queued_ms, cleanup_ms]).max()
        } else {
            needed.try_fold(command.queued_ms, |ready, end| Some(ready.max(end?)))
        };
    }
}

/// Converts invalid UTF-8 to replacement characters.
fn lossy(text: &OsString) -> String {
    text.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests;
