//! Counts the runnable threads of the commands: for the
//! [rule](tripod_machine::rules::bankers_algorithm) unless the number of jobs is fixed, and to
//! tell the user how the processors were used.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tripod_machine::rules::accounts::AccountStage;
use tripod_machine::rules::bankers_algorithm::{JobsRule, StartObstacle};
use tripod_os::process::busy::{self, Runnable};
use tripod_text::units::whole_ms;

use super::Commands;
use crate::monitor::command::{CommandPhase, MonitoredCommand};

/// The time between two counts: under `-j auto` while a command is young and others wait, under
/// `-j auto` otherwise and without `-j`, and with a fixed number of jobs.
const YOUNG_COUNT_EVERY: Duration = Duration::from_millis(25);
const AUTO_COUNT_EVERY: Duration = Duration::from_millis(100);
const FIXED_COUNT_EVERY: Duration = Duration::from_millis(250);
/// Counting takes at most one part in this many of a processor: under `-j auto`, without `-j`, and
/// with a fixed number of jobs.
const AUTO_PARTS: u32 = 20;
const UNCROWDED_PARTS: u32 = 100;
const FIXED_PARTS: u32 = 400;
/// Processors count as idle up to this load for each, and as overcrowded from this load.
const IDLE_LOAD_MAX: f32 = 0.6;
const CROWDED_LOAD_MIN: f32 = 1.5;

/// How the commands of a run have used the processors. `docs/formats/runs.md` describes the JSON.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessorUse {
    pub count: u32,
    /// For how long the commands have kept the processors busy, whether or not they were
    /// overcrowded.
    pub busy_ms: u64,
    /// For how long commands have waited for a job, although processors and memory were free for
    /// twice as many.
    pub idle_ms: u64,
    /// For how long several commands with several threads each have overcrowded the processors.
    pub crowded_ms: u64,
}

#[derive(Debug, Default)]
pub(in crate::monitor) struct LoadMeter {
    /// `None` before the first count.
    pub(in crate::monitor) total: Option<ProcessorUse>,
    /// Under `-j auto`, how many commands like the present ones keep the processors busy.
    pub(in crate::monitor) jobs: Option<usize>,
    /// When threads were last counted, and how long that took.
    counted: Option<(Instant, Duration)>,
}

impl Commands {
    /// When to count the threads again; `None` while no command runs.
    pub(super) fn count_due(&self) -> Option<Instant> {
        let (oldest, youngest) = (self.all.first()?.started, self.all.last()?.started);
        let (counted, took) = self.load.counted.unwrap_or((oldest, Duration::ZERO));
        let is_young = counted < youngest + AUTO_COUNT_EVERY;
        let has_waiter = self.queue.first_wait == Some(StartObstacle::Processors);
        let interval = match self.surroundings.limits.processors.rule {
            JobsRule::Fixed => FIXED_COUNT_EVERY.max(took * FIXED_PARTS),
            JobsRule::Uncrowded => AUTO_COUNT_EVERY.max(took * UNCROWDED_PARTS),
            JobsRule::Auto if has_waiter && is_young => YOUNG_COUNT_EVERY.max(took * AUTO_PARTS),
            JobsRule::Auto => AUTO_COUNT_EVERY.max(took * AUTO_PARTS),
        };
        Some(counted + interval)
    }

    /// Whether a count is worth a sample of its own, since it may let a command start. Otherwise
    /// threads are counted only in samples that are due anyway.
    pub(super) fn awaits_count(&self) -> bool {
        match self.surroundings.limits.processors.rule {
            JobsRule::Fixed => false,
            JobsRule::Uncrowded => self.queue.first_wait == Some(StartObstacle::Processors),
            JobsRule::Auto => true,
        }
    }

    pub(super) fn count_threads_if_due(&mut self, now: Instant) {
        // The next count must not stand for a time in which nothing has run.
        let Some(due) = self.count_due() else { return self.load.counted = None };
        if now < due {
            return;
        }
        let counted = self.load.counted.map(|(counted, _)| counted);
        let since = |it: &MonitoredCommand| now - counted.unwrap_or(it.started).max(it.started);
        if self.suspended.is_none() {
            let mut busy = Vec::new();
            for command in self.all.iter_mut().filter(|command| command.paused_for().is_none()) {
                if let Some(runnable) = runnable_threads(command) {
                    self.accounts[command.entry.number].count_threads(runnable, since(command));
                    busy.extend((runnable.threads > 0).then_some(command));
                }
            }
            let processors = self.surroundings.limits.processors;
            if processors.is_auto() && busy.len() > processors.count as usize {
                let waiting_part = 1.0 - processors.count as f32 / busy.len() as f32;
                busy.into_iter().for_each(|it| it.crowded_out += since(it).mul_f32(waiting_part));
            }
            self.add_to_total(now - counted.unwrap_or(self.all[0].started));
        }
        self.load.counted = Some((now, now.elapsed()));
    }

    fn add_to_total(&mut self, elapsed: Duration) {
        let processors = self.surroundings.limits.processors;
        let count = processors.count;
        let running = self.accounts.holders().filter(|it| it.stage == AccountStage::Running);
        let loads = Vec::from_iter(running.filter(|it| !it.request.is_service).map(|it| it.load()));
        let (jobs, load) = (loads.len(), loads.iter().sum::<f32>());
        if processors.is_auto() && jobs > 0 {
            self.load.jobs = Some(processors.jobs_for(load / jobs as f32));
        }
        let is_idle = load <= IDLE_LOAD_MAX * count as f32;
        let could_double = self.queue.first_wait == Some(StartObstacle::Jobs)
            && 2 * jobs <= processors.jobs_for(0.0)
            && self.reserved_bytes() <= self.unreserved_bytes();
        let is_crowded = jobs > 1 && load >= CROWDED_LOAD_MIN * jobs.max(count as usize) as f32;
        let total = self.load.total.get_or_insert(ProcessorUse { count, ..Default::default() });
        let time_if = |holds: bool| if holds { whole_ms(elapsed) } else { 0 };
        total.busy_ms += time_if(!is_idle);
        total.idle_ms += time_if(is_idle && could_double);
        total.crowded_ms += time_if(is_crowded);
    }
}

/// `None` for a command that is starting or ending.
fn runnable_threads(command: &MonitoredCommand) -> Option<Runnable> {
    let mut known = command.tree.pids().to_vec();
    match command.phase() {
        CommandPhase::Running(first) => known.push(first),
        CommandPhase::Finishing(_) => {}
        CommandPhase::Starting | CommandPhase::Ended => return None,
    }
    // Where the system shows no threads, a busy command counts as one.
    let by_processes = || Runnable::of_one_process(command.tree.has_busy_process().into());
    busy::runnable_threads(known).or_else(|| tripod_os::portable::is_selected().then(by_processes))
}
