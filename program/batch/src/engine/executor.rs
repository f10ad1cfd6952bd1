//! Where commands run: on this machine, or on the workers of a fleet.
//!
//! The local runner exists in both cases. It learns the estimates, keeps the metrics, and provides
//! the memory for buffered output.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tripod_api::{RunningCommand, Workload};
use tripod_fleet::client::{
    EarlierWorkers, Fleet, FleetEvent, FleetTotals, RunServices, SharedDirectory,
};
use tripod_runner::command::CommandOutcome;
use tripod_runner::eta::Eta;
use tripod_runner::{CommandNeed, Notice, RetryDecision, RetryReason, Runner};
use tripod_scheduler::adaptive::Forecast;
use tripod_text::units::whole_ms;

use super::plan::FleetPlan;
use super::worker_file::WorkerFile;
use crate::log::event::SampleEvent;
use crate::log::journal::Sampler;
use crate::output::{Capture, FinishedJob, ProgressSnapshot, RunningLine, Summary};

/// The most running commands, and the most machines, that the progress display and the dashboard
/// list for a run on other machines.
const SHOWN_MAX: usize = 100;

pub(super) struct Executor {
    pub(super) runner: Runner,
    pub(super) fleet: Option<Fleet<Capture>>,
    /// The totals of the fleet, if the run has one.
    totals: Option<Arc<Mutex<FleetTotals>>>,
    directory: Option<SharedDirectory>,
    /// Among how many machines the commands are divided, once all workers have come.
    pub(super) machines: usize,
    pub(super) worker_file: Option<WorkerFile>,
}

impl Executor {
    pub(super) fn new(runner: Runner, has_fleet: bool) -> Self {
        Self {
            runner,
            fleet: None,
            totals: has_fleet.then(Arc::default),
            directory: None,
            machines: 1,
            worker_file: None,
        }
    }

    pub(super) async fn start_fleet(
        &mut self,
        plan: FleetPlan,
        earlier: EarlierWorkers,
        is_reader_ready: impl Fn() -> bool + 'static,
    ) -> io::Result<()> {
        let context = self.runner.environment();
        let surroundings = RunServices {
            reaper: context.reaper.clone(),
            gate: Arc::clone(&context.gate),
            is_reader_ready: Box::new(is_reader_ready),
            earlier,
            totals: self.totals.clone().unwrap_or_default(),
        };
        self.directory = plan.directory;
        self.machines = plan.config.plan.workers().max(1);
        self.fleet = Some(Fleet::start(plan.config, surroundings).await?);
        Ok(())
    }

    /// Returns a function that takes the samples for the run log.
    pub(super) fn sampler(&self) -> Sampler {
        let context = Arc::clone(self.runner.environment());
        let totals = self.totals.clone();
        Box::new(move || {
            let here = || FleetTotals {
                running: context.monitor.running().len(),
                used_bytes: context.monitor.totals().used_bytes,
                reserved_bytes: context.monitor.reserved_bytes(),
                budget_bytes: context.monitor.totals().budget_bytes,
                ..FleetTotals::default()
            };
            let totals = totals
                .as_ref()
                .map_or_else(here, |it| *it.lock().unwrap_or_else(PoisonError::into_inner));
            SampleEvent {
                running: totals.running,
                waiting: 0,
                memory_used_bytes: totals.used_bytes,
                memory_reserved_bytes: totals.reserved_bytes,
                memory_budget_bytes: totals.budget_bytes,
            }
        })
    }

    /// [Drives](Runner::drive) the local runner, or waits until the fleet has new events.
    /// Cancel-safe.
    pub(super) async fn drive(&mut self) -> Vec<Notice> {
        let Some(fleet) = &self.fleet else { return self.runner.drive().await };
        fleet.changed().await;
        Vec::new()
    }

    /// Takes the new events of the fleet. `backlog` is the number of commands that are still to be
    /// submitted.
    pub(super) fn take_events(&self, backlog: usize) -> Vec<FleetEvent> {
        self.fleet.as_ref().map(|fleet| fleet.take_events(backlog)).unwrap_or_default()
    }

    /// `may_reorder` says whether the commands may start in any order.
    pub(super) fn has_room_for(&self, need: &CommandNeed, may_reorder: bool) -> bool {
        match &self.fleet {
            Some(fleet) => fleet.has_room_for(need),
            None => {
                self.runner.has_room_for(need)
                    || (may_reorder && self.runner.wants_more_choice(need))
            }
        }
    }

    /// Learns from a command that has ended, and decides whether to rerun it.
    pub(super) fn ended(
        &mut self,
        number: u64,
        need: &mut CommandNeed,
        finished: &FinishedJob,
    ) -> RetryDecision {
        let Some(fleet) = &self.fleet else { return self.runner.ended(number, need, finished) };
        let forecasts_changed = self.runner.learn(need, finished);
        let again = match finished.outcome {
            CommandOutcome::OutOfMemory => need
                .recover(finished, fleet.largest_budget_bytes())
                .then_some(RetryReason::OutOfMemory),
            CommandOutcome::Starved(_) => Some(RetryReason::Starved),
            _ => None,
        };
        RetryDecision { forecasts_changed, again }
    }

    /// Starts no more commands. With `kills`, a fleet also kills its running commands; it has no
    /// services that must be spared.
    pub(super) fn close(&mut self, kills: bool) {
        self.runner.close();
        self.fleet.iter().for_each(if kills { Fleet::kill } else { Fleet::close });
    }

    pub(super) fn kill_all(&mut self) {
        self.runner.kill_all();
        self.fleet.iter().for_each(Fleet::kill);
    }

    pub(super) fn set_suspended(&self, is_suspended: bool) {
        match &self.fleet {
            // Do not tell the local monitor: it would mistake `ssh` or `srun` for processes that a
            // command has left behind.
            Some(fleet) => fleet.set_suspended(is_suspended),
            None => self.runner.monitor().set_suspended(is_suspended),
        }
    }

    /// Ends the workers.
    pub(super) async fn finish(&mut self) {
        if let Some(fleet) = &self.fleet {
            fleet.finish().await;
        }
        self.directory = None;
    }

    /// The number of running commands for which `counts` is true.
    pub(super) fn count_running(&self, counts: impl Fn(u64) -> bool) -> usize {
        let here =
            self.runner.monitor().running().into_iter().filter(|command| counts(command.number));
        here.count() + self.fleet.as_ref().map_or(0, |fleet| fleet.running(0).0)
    }

    /// Calls `visit` with the forecast of each submitted command, and how long it has run.
    pub(super) fn for_each_submitted(&self, mut visit: impl FnMut(Option<&Forecast>, Duration)) {
        self.runner.submitted().for_each(|(expected, elapsed)| visit(expected, elapsed));
        self.fleet.iter().for_each(|fleet| fleet.for_each_submitted(&mut visit));
    }

    /// The running commands and their memory. With `has_names`, local commands are shown without
    /// their numbers.
    pub(super) fn progress(&self, has_names: bool) -> ProgressSnapshot {
        let Some(fleet) = &self.fleet else {
            let runner = &self.runner;
            let now = Instant::now();
            let running = runner.monitor().running().into_iter().map(|command| RunningLine {
                number: (!has_names).then_some(command.number),
                label: runner.label(command.number).to_owned(),
                elapsed: now.duration_since(command.started),
                used_bytes: command.used_bytes,
                paused_for: command.paused_for,
            });
            return ProgressSnapshot {
                memory_used_bytes: runner.monitor().totals().used_bytes,
                memory_budget_bytes: runner.monitor().totals().budget_bytes,
                shortage: runner.monitor().shortage(),
                running: running.collect(),
                ..ProgressSnapshot::default()
            };
        };
        let ((totals, _), (count, running)) = (fleet.totals(), fleet.running(SHOWN_MAX));
        let line = |it: tripod_fleet::client::RemoteCommandView| RunningLine {
            number: Some(it.number),
            label: it.label,
            elapsed: it.elapsed,
            used_bytes: it.used_bytes,
            paused_for: it.paused_for,
        };
        ProgressSnapshot {
            memory_used_bytes: totals.used_bytes,
            memory_budget_bytes: totals.budget_bytes,
            elsewhere: Some((count - running.len(), totals.workers)),
            running: running.into_iter().map(line).collect(),
            ..ProgressSnapshot::default()
        }
    }

    /// The running commands and the machines, for the dashboard.
    pub(super) fn workload(
        &self,
        eta: Option<Eta>,
        has_more: bool,
    ) -> (Workload, Vec<tripod_api::Machine>) {
        let mut workload = self.runner.workload(eta, has_more);
        let Some(fleet) = &self.fleet else { return (workload, Vec::new()) };
        workload.running.extend(fleet.running(SHOWN_MAX).1.into_iter().map(|command| {
            RunningCommand {
                number: command.number,
                label: command.label,
                elapsed_ms: whole_ms(command.elapsed),
                used_bytes: command.used_bytes,
                reserved_bytes: command.reserved_bytes,
                expected_ms: command.expected.map(whole_ms),
                paused_because: command.paused_for.map(|bound| bound.reason().to_owned()),
            }
        }));
        workload.paused =
            workload.running.iter().filter(|it| it.paused_because.is_some()).count() as u64;
        workload.limit = fleet.has_waiting().then(|| "no worker has room for it".to_owned());
        let mut machines = fleet.machines();
        machines.sort_by_key(|machine| machine.state == "working");
        let machines = machines.into_iter().take(SHOWN_MAX).map(|machine| tripod_api::Machine {
            name: machine.name.to_string(),
            state: machine.state.to_owned(),
            reason: machine.reason,
            running: machine.totals.running as u64,
            jobs: machine.totals.jobs as u64,
            done: machine.done,
            used_bytes: machine.totals.used_bytes,
            budget_bytes: machine.totals.budget_bytes,
        });
        (workload, machines.collect())
    }

    /// Adds the measurements to a summary. For a fleet, the jobs and the budget are the highest
    /// totals that its workers had at one time.
    pub(super) fn complete(&self, summary: Summary) -> Summary {
        let runner = &self.runner;
        let summary = Summary {
            memory_peak_bytes: summary.memory_peak_bytes.max(runner.monitor().totals().peak_bytes),
            memory_budget_bytes: summary
                .memory_budget_bytes
                .max(runner.monitor().totals().budget_bytes),
            memory_waits: runner.monitor().memory_waits(),
            processors: runner.monitor().processor_use(),
            machine_short_ms: whole_ms(runner.monitor().machine_delay()),
            ..summary
        };
        let Some((_, peak)) = self.fleet.as_ref().map(Fleet::totals) else { return summary };
        Summary {
            jobs: peak.jobs,
            workers: Some(peak.workers),
            memory_budget_bytes: peak.budget_bytes,
            memory_peak_bytes: summary.memory_peak_bytes.max(peak.used_bytes),
            ..summary
        }
    }
}
