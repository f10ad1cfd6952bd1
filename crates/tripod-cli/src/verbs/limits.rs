//! Determines which limit kept more commands from running, for each moment of a run.

use std::time::Duration;

use serde::Serialize;

use tripod_batch::log::machines::MachineCapacity;
use tripod_batch::log::timeline::{AttemptSpan, QueueLength};
use tripod_batch::log::{RunLog, RunStatus};
use tripod_batch::output::Summary;
use tripod_text::units::Elapsed;

/// The time that starting a command may take. A job slot that is free for a shorter time counts as
/// taken, and a command's shorter waits are left out of the text.
pub(super) const HANDOVER_MS: u64 = 100;

/// Why no more commands ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LimitingFactor {
    /// The maximum number of commands was running.
    Jobs,
    /// Under `-j auto`, or by the stated threads of commands, the processors were taken.
    Processors,
    /// The budget had no room for the next command, or a command was paused.
    Memory,
    /// Other commands of the machine held the memory, or a resource was taken.
    Others,
    /// `--delay` kept two starts apart, or `--retry-delay` held a retry back.
    Delay,
    /// There was room, but results had to be written first, or the system lacked a resource.
    Output,
    /// No worker had arrived, or commands waited for the lease of a lost worker to expire.
    Workers,
    /// No command was ready, and the input was still being read.
    Input,
    /// No commands were left to start, or the rest depended on running commands.
    End,
}

/// How long each limit applied, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct LimitTimes {
    pub(super) jobs_ms: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) processors_ms: u64,
    pub(super) memory_ms: u64,
    pub(super) others_ms: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) delay_ms: u64,
    pub(super) output_ms: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) workers_ms: u64,
    pub(super) input_ms: u64,
    pub(super) end_ms: u64,
}

fn is_zero(ms: &u64) -> bool {
    *ms == 0
}

/// The average processor use of a running command; 100 is one processor.
pub(super) fn processor_percent(log: &RunLog) -> u64 {
    let busy_ms: u64 = log.timeline.attempts.iter().map(|attempt| attempt.wall_ms.get()).sum();
    log.timeline.processor_ms * 100 / busy_ms.max(1)
}

/// The options with which the user has asked for waits, such as `--delay 1s`.
pub(super) fn delay_options(log: &RunLog) -> String {
    let all = [("--delay", log.delays.delay_ms), ("--retry-delay", log.delays.retry_delay_ms)];
    let given = all.into_iter().filter(|(_, ms)| *ms > 0);
    let option = |(name, ms)| format!("{name} {}", Elapsed(Duration::from_millis(ms)));
    Vec::from_iter(given.map(option)).join(" or ")
}

/// Says whether more or fewer jobs would have helped a run whose jobs were all taken.
fn describe_jobs(log: &RunLog) -> String {
    let (jobs, summary) = (log.jobs, log.summary.as_ref());
    if log.has_auto_jobs {
        return format!("{jobs} commands were running, the most for -j auto; a number allows more");
    }
    let taken = format!("all jobs were taken (--jobs {jobs})");
    match (summary.and_then(Summary::processor_advice), summary.and_then(|it| it.processors)) {
        (Some(advice), _) => format!("{taken}; {advice}"),
        _ if summary.is_some_and(|summary| summary.commands + summary.not_run <= jobs) => {
            "all commands were running; none had to wait for a job".into()
        }
        (None, Some(used)) if used.busy_ms >= log.end_ms / 2 && jobs >= used.count.into() => {
            format!("{taken}, and the processors were busy; more jobs would not help")
        }
        (None, _) => format!(
            "{taken}, and together used {:.1} processors; a higher --jobs makes the run faster \
             only if more processors are free",
            (processor_percent(log) * jobs) as f64 / 100.0
        ),
    }
}

impl LimitingFactor {
    /// Says what the limit was in the run of `log`, and suggests a remedy.
    pub(super) fn describe(self, log: &RunLog) -> String {
        match self {
            Self::Jobs => describe_jobs(log),
            Self::Processors if !log.machines.by_name.is_empty() => {
                "the workers ran as many commands as -j auto allows; more workers would help".into()
            }
            Self::Processors => "the processors were taken; more jobs would not help".into(),
            Self::Memory => String::from(
                "commands waited for memory or were paused; a higher --mem or a fitting \
                 --task-mem lets more of them run at once",
            ),
            Self::Others => String::from(
                "commands waited for a resource, or for memory that other commands of the machine \
                 held; `tripod share ls` shows those while they run",
            ),
            Self::Delay => format!("commands waited for {}", delay_options(log)),
            Self::Output => String::from(
                "commands waited although jobs and memory were free: for a slow reader of the output, \
                 for the output of an earlier command (--keep-order), or because the system was low on \
                 memory or file descriptors",
            ),
            Self::Workers => {
                "commands waited for workers to come, or for the end of lost ones".into()
            }
            Self::Input => "no command was ready, because the input arrived slowly".into(),
            Self::End => {
                "there was nothing left to start, or the rest depended on running commands".into()
            }
        }
    }
}

impl LimitTimes {
    /// A sentence on the limit that applied longest in the whole run of `log`.
    pub(super) fn sentence(self, log: &RunLog) -> String {
        let (limit, limited_ms) = self.longest();
        let percent = limited_ms * 100 / log.end_ms.max(1);
        format!("For {percent} % of that time, {}.", limit.describe(log))
    }

    /// The limits during a part of the run.
    pub(super) fn between(log: &RunLog, start_ms: u64, end_ms: u64) -> Self {
        let mut changes = log.timeline.queue().peekable();
        let mut limits = Self::default();
        while let Some((from_ms, queue)) = changes.next() {
            let until_ms = changes.peek().map_or(log.end_ms, |(at_ms, _)| *at_ms);
            let held_ms = until_ms.min(end_ms).saturating_sub(from_ms.max(start_ms));
            if held_ms > 0 {
                let span = Span { queue, from_ms, until_ms };
                let paused_ms = log
                    .timeline
                    .paused_ms(from_ms.max(start_ms), until_ms.min(end_ms))
                    .min(held_ms);
                limits.memory_ms += paused_ms;
                *limits.ms_mut(span.limit(log)) += held_ms - paused_ms;
            }
        }
        limits
    }

    /// The limit that applied longest, and for how many milliseconds.
    pub(super) fn longest(mut self) -> (LimitingFactor, u64) {
        let all = [
            LimitingFactor::Jobs,
            LimitingFactor::Processors,
            LimitingFactor::Memory,
            LimitingFactor::Others,
            LimitingFactor::Delay,
            LimitingFactor::Output,
            LimitingFactor::Workers,
            LimitingFactor::Input,
            LimitingFactor::End,
        ];
        let times = all.map(|limit| (limit, *self.ms_mut(limit)));
        // Reverse the order, so that in a tie the earlier limit wins, which is more specific.
        times.into_iter().rev().max_by_key(|(_, ms)| *ms).unwrap_or(times[0])
    }

    fn ms_mut(&mut self, limit: LimitingFactor) -> &mut u64 {
        match limit {
            LimitingFactor::Jobs => &mut self.jobs_ms,
            LimitingFactor::Processors => &mut self.processors_ms,
            LimitingFactor::Memory => &mut self.memory_ms,
            LimitingFactor::Others => &mut self.others_ms,
            LimitingFactor::Delay => &mut self.delay_ms,
            LimitingFactor::Output => &mut self.output_ms,
            LimitingFactor::Workers => &mut self.workers_ms,
            LimitingFactor::Input => &mut self.input_ms,
            LimitingFactor::End => &mut self.end_ms,
        }
    }
}

/// The time from one change of the queue to the next.
struct Span {
    queue: QueueLength,
    from_ms: u64,
    until_ms: u64,
}

impl Span {
    fn limit(&self, log: &RunLog) -> LimitingFactor {
        let attempts = &log.timeline.attempts;
        let next = attempts.get(attempts.partition_point(|it| it.start_ms < self.until_ms));
        let asked_bytes = next.or(attempts.last()).map_or(0, |it| it.asked_bytes.get());
        let fleet = log.machines.at(self.from_ms);
        let here =
            MachineCapacity { workers: 1, jobs: log.jobs, budget_bytes: log.memory_budget_bytes };
        let MachineCapacity { workers, jobs, budget_bytes } = fleet.unwrap_or(here);
        // The workers of `-j auto` begin with a job for each processor.
        let usual = match log.has_auto_jobs {
            true if fleet.is_some() || self.queue.running < jobs.cast_signed() => {
                LimitingFactor::Processors
            }
            _ => LimitingFactor::Jobs,
        };
        if workers == 0 && (self.queue.waiting > 0 || self.queue.running > 0) {
            LimitingFactor::Workers
        } else if workers > 0 && self.queue.running >= jobs.cast_signed() {
            usual
        } else if self.queue.waiting <= 0 && self.from_ms < log.timeline.read_ms {
            LimitingFactor::Input
        } else if self.queue.waiting <= 0 || (next.is_none() && log.state() != RunStatus::Running) {
            LimitingFactor::End
        } else if next.is_some_and(|next| self.is_wait_for_others(next)) {
            LimitingFactor::Others
        } else if next.is_some_and(|next| self.is_wait_for_memory(next)) {
            LimitingFactor::Memory
        } else if next.is_some_and(|next| next.has_waited_for_processors) {
            LimitingFactor::Processors
        } else if self.is_delay(log) {
            LimitingFactor::Delay
        } else if self.reserved_bytes(log) + workers * asked_bytes > budget_bytes {
            LimitingFactor::Memory
        } else if self.until_ms - self.from_ms < HANDOVER_MS {
            usual
        } else if fleet
            .is_some_and(|_| log.machines.at(self.until_ms).is_some_and(|it| it.workers != workers))
        {
            LimitingFactor::Workers
        } else {
            LimitingFactor::Output
        }
    }

    /// Whether the `next` attempt has spent most of this span waiting for the ledger of the
    /// machine.
    fn is_wait_for_others(&self, next: &AttemptSpan) -> bool {
        let asked_ms = next.start_ms.saturating_sub(next.others_ms.get());
        next.others_ms.get() >= HANDOVER_MS && asked_ms <= self.from_ms.midpoint(self.until_ms)
    }

    /// Whether the `next` attempt has spent most of this span waiting for the budget of the run.
    fn is_wait_for_memory(&self, next: &AttemptSpan) -> bool {
        let asked_ms = next.start_ms.saturating_sub(next.others_ms.get() + next.memory_ms.get());
        asked_ms <= self.from_ms.midpoint(self.until_ms) && next.memory_ms.get() > 0
    }

    /// Whether most of this span follows a start within `--delay`, or the next attempt is a retry
    /// under `--retry-delay`.
    fn is_delay(&self, log: &RunLog) -> bool {
        let attempts = &log.timeline.attempts;
        let (earlier, later) =
            attempts.split_at(attempts.partition_point(|it| it.start_ms < self.until_ms));
        let due_ms = earlier.last().map_or(0, |last| last.start_ms + log.delays.delay_ms);
        self.from_ms.midpoint(self.until_ms) < due_ms
            || (log.delays.retry_delay_ms > 0 && later.first().is_none_or(|next| !next.is_first))
    }

    /// The larger of the attempts' reservations and the sampled total, which includes output in
    /// memory.
    fn reserved_bytes(&self, log: &RunLog) -> u64 {
        let first = log.memory.partition_point(|(at_ms, _)| *at_ms < self.from_ms);
        let samples = log.memory[first..].iter().take_while(|(at_ms, _)| *at_ms < self.until_ms);
        let sampled_bytes = samples.map(|(_, sample)| sample.memory_reserved_bytes).max();
        sampled_bytes.unwrap_or(0).max(u64::try_from(self.queue.reserved_bytes).unwrap_or(0))
    }
}
