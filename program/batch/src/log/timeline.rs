//! When the commands of a run waited and ran. Each command takes only a few bytes, since a log can
//! have millions.
//!
//! The numbers of running and waiting commands are computed from the timeline, because a run that
//! lasts a second has too few samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use serde::Serialize;
use tripod_machine::rules::bankers_algorithm::Bound;

use super::event::EndedEvent;

/// A lower bound for the bytes that one command or attempt takes in the log.
const EVENT_BYTES_MIN: u64 = 64;

#[derive(Debug, Default)]
pub struct Timeline {
    /// The commands, sorted by their numbers.
    pub commands: Vec<CommandMark>,
    /// The attempts, in the order in which they started.
    pub attempts: Vec<AttemptSpan>,
    /// When the last argument was read.
    pub read_ms: u64,
    pub processor_ms: u64,
    /// How many attempts were paused for each reason, and for how many milliseconds together.
    pub pauses: BTreeMap<Bound, (u64, u64)>,
    /// The beginnings and ends of the periods in which some command on this machine was paused, in
    /// order.
    paused_periods: Vec<(u64, u64)>,
}

#[derive(Debug, Default)]
pub struct CommandMark {
    pub number: u64,
    pub(super) ready_ms: u64,
    /// Whether `ready_ms` is known.
    pub(super) is_ready: bool,
    pub is_skipped: bool,
    pub(super) is_service: bool,
    pub(super) has_started: bool,
}

#[derive(Debug, Default)]
pub struct AttemptSpan {
    pub number: u64,
    pub start_ms: u64,
    pub wall_ms: Small,
    /// How long the attempt waited for the machine's ledger before its start.
    pub others_ms: Small,
    /// How long the attempt waited for the budget of the run, before it asked the ledger.
    pub memory_ms: Small,
    /// The attempt's reservation at its start. `reserved_bytes` is the reservation at its end.
    pub asked_bytes: Small,
    pub reserved_bytes: Small,
    pub end: AttemptEnd,
    pub has_waited_for_processors: bool,
    pub is_first: bool,
    /// Whether this is the last attempt of its command, and so has the command's result.
    pub is_last: bool,
    is_service: bool,
}

/// A count of bytes or milliseconds, stored in 32 bits. Values from 2^31 (2 GiB, or 24 days) are
/// rounded down to a multiple of 4096.
#[derive(Debug, Default, Clone, Copy)]
pub struct Small(u32);

/// The outcome of an attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AttemptEnd {
    Succeeded,
    /// The command has failed, and was not run again.
    Failed,
    /// The command has failed, and was run again.
    Retried,
    /// The command was killed for memory, and rerun with more.
    StoppedForMemory,
    /// The run ended or was killed before the command did, or is still running.
    #[default]
    Unfinished,
}

impl AttemptEnd {
    pub(super) fn of(ended: &EndedEvent<'_>) -> Self {
        match (&*ended.outcome, ended.is_final) {
            ("succeeded", _) => Self::Succeeded,
            ("killed", _) => Self::Unfinished,
            (_, true) => Self::Failed,
            ("out_of_memory", false) => Self::StoppedForMemory,
            (_, false) => Self::Retried,
        }
    }
}

/// The number of running commands, the number of commands that are ready to run, and the reserved
/// memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueLength {
    pub running: i64,
    pub waiting: i64,
    pub reserved_bytes: i64,
}

impl Small {
    const IS_ROUNDED: u32 = 1 << 31;

    pub(super) fn new(number: u64) -> Self {
        let exact = u32::try_from(number).ok().filter(|number| *number < Self::IS_ROUNDED);
        Self(exact.unwrap_or_else(|| (number >> 12).min(u32::MAX.into()) as u32 | Self::IS_ROUNDED))
    }

    pub fn get(self) -> u64 {
        u64::from(self.0 & !Self::IS_ROUNDED) << if self.0 < Self::IS_ROUNDED { 0 } else { 12 }
    }
}

impl AttemptSpan {
    pub fn end_ms(&self) -> u64 {
        self.start_ms + self.wall_ms.get()
    }
}

impl Timeline {
    /// Records whether any command is paused from now on.
    pub(super) fn set_paused(&mut self, now_ms: u64, is_paused: bool) {
        match self.paused_periods.last_mut().filter(|(_, end_ms)| *end_ms == u64::MAX) {
            Some((_, end_ms)) if !is_paused => *end_ms = now_ms,
            None if is_paused => self.paused_periods.push((now_ms, u64::MAX)),
            _ => {}
        }
    }

    /// For how many milliseconds between `from_ms` and `until_ms` some command was paused.
    pub fn paused_ms(&self, from_ms: u64, until_ms: u64) -> u64 {
        let first = self.paused_periods.partition_point(|(_, end_ms)| *end_ms <= from_ms);
        let periods =
            self.paused_periods[first..].iter().take_while(|(start_ms, _)| *start_ms < until_ms);
        periods
            .map(|(start_ms, end_ms)| until_ms.min(*end_ms).saturating_sub(from_ms.max(*start_ms)))
            .sum()
    }

    /// An empty timeline with enough capacity for a log of this size. Unused capacity takes no
    /// memory, whereas a growing list would be copied.
    pub(super) fn for_log_of(bytes: u64) -> Self {
        let mut timeline = Self::default();
        let count = (bytes / EVENT_BYTES_MIN) as usize;
        let _ = timeline.commands.try_reserve_exact(count);
        let _ = timeline.attempts.try_reserve_exact(count);
        timeline
    }

    pub(super) fn command(&mut self, number: u64) -> &mut CommandMark {
        let found = self.commands.binary_search_by_key(&number, |command| command.number);
        let index = found.unwrap_or_else(|index| {
            self.commands.insert(index, CommandMark { number, ..CommandMark::default() });
            index
        });
        &mut self.commands[index]
    }

    /// Adds an attempt, and returns it.
    pub(super) fn start(&mut self, number: u64, start_ms: u64) -> &mut AttemptSpan {
        let start_ms = start_ms.max(self.attempts.last().map_or(0, |last| last.start_ms));
        let command = self.command(number);
        let is_first = !std::mem::replace(&mut command.has_started, true);
        command.is_skipped = false;
        let is_service = command.is_service;
        self.attempts.push_mut(AttemptSpan {
            number,
            start_ms,
            is_first,
            is_service,
            ..Default::default()
        })
    }

    /// Marks the last attempt of each command.
    pub(super) fn finish(&mut self) {
        for index in (0..self.attempts.len()).rev() {
            let command = self.command(self.attempts[index].number);
            let is_last = std::mem::take(&mut command.has_started) && !command.is_skipped;
            self.attempts[index].is_last = is_last;
        }
    }

    /// The length of the queue at time 0 and after each change, with the times in milliseconds.
    pub fn queue(&self) -> impl Iterator<Item = (u64, QueueLength)> {
        // Services hold memory, but are not among the jobs.
        let jobs =
            self.commands.iter().filter(|it| it.is_ready && !it.is_service && !it.is_skipped);
        let mut ready_ms = Vec::with_capacity(self.commands.len());
        ready_ms.extend(jobs.map(|command| command.ready_ms));
        ready_ms.sort_unstable();
        let mut ready_ms = ready_ms.into_iter().peekable();
        let mut starts = 0;
        let mut ends = BinaryHeap::new();
        let mut queue = QueueLength::default();
        let mut next_ms = Some(0);
        std::iter::from_fn(move || {
            let now_ms = next_ms?;
            queue.waiting += std::iter::from_fn(|| ready_ms.next_if_eq(&now_ms)).count() as i64;
            while let Some(attempt) = self.attempts.get(starts).filter(|it| it.start_ms == now_ms) {
                queue.add(attempt, 1);
                ends.push(Reverse((attempt.end_ms(), starts)));
                starts += 1;
            }
            while let Some(&Reverse((_, index))) = ends.peek().filter(|end| end.0.0 == now_ms) {
                let attempt = &self.attempts[index];
                queue.add(attempt, -1);
                // The command waits again after each attempt except the last.
                let is_final = matches!(attempt.end, AttemptEnd::Succeeded | AttemptEnd::Failed);
                queue.waiting -= i64::from(attempt.is_last && is_final && !attempt.is_service);
                ends.pop();
            }
            let start_ms = self.attempts.get(starts).map(|attempt| attempt.start_ms);
            let next = [ready_ms.peek().copied(), start_ms, ends.peek().map(|end| end.0.0)];
            next_ms = next.into_iter().flatten().min();
            Some((now_ms, queue))
        })
    }
}

impl QueueLength {
    fn add(&mut self, attempt: &AttemptSpan, sign: i64) {
        let jobs = if attempt.is_service { 0 } else { sign };
        (self.running, self.waiting) = (self.running + jobs, self.waiting - jobs);
        self.reserved_bytes += sign * attempt.reserved_bytes.get().cast_signed();
    }
}
