//! Collects the values that the progress display and the dashboard show.

use std::time::{Duration, Instant};

use tripod_runner::eta::{Eta, Rest};
use tripod_text::units::whole_ms;

use super::Run;
use crate::batch::output::dashboard::Dashboard;
use crate::batch::output::progress::{RunningLine, View};

impl Run {
    pub(super) fn view(&self) -> View {
        let now = Instant::now();
        let running = self.runner.monitor().running().into_iter().map(|command| RunningLine {
            number: (!self.work.has_names()).then_some(command.number),
            label: self.runner.label(command.number).to_owned(),
            elapsed: now.duration_since(command.started),
            used_bytes: command.used_bytes,
        });
        View {
            total: self.total().unwrap_or(self.read),
            is_total_final: self.total().is_some(),
            done: self.summary.commands + self.summary.skipped,
            failed: self.summary.failed,
            elapsed: self.clock.elapsed(),
            eta: self.eta(),
            memory_used_bytes: self.runner.monitor().totals().used_bytes,
            memory_budget_bytes: self.limits.budget_bytes,
            shortage: self.runner.throttle().shortage(),
            running: running.collect(),
        }
    }

    pub(super) fn state(&self) -> tripod_api::Run {
        tripod_api::Run {
            total: self.total().unwrap_or(self.read),
            is_total_final: self.total().is_some(),
            done: self.summary.commands + self.summary.skipped,
            failed: self.summary.failed,
            elapsed_ms: whole_ms(self.clock.elapsed()),
            workload: self.runner.workload(self.eta(), !self.pending.is_empty()),
            failures: self.dashboard.iter().flat_map(Dashboard::failures).cloned().collect(),
            has_texts: true,
            exit_code: None,
        }
    }

    /// The number of all commands, if it is known.
    fn total(&self) -> Option<u64> {
        match self.batches {
            Some(_) => self.front_end.as_ref()?.total(),
            None => Some(self.read),
        }
    }

    /// The estimated end, if all arguments are known and there are forecasts.
    fn eta(&self) -> Option<Eta> {
        if self.batches.is_some() {
            return None;
        }
        let mut rest = Rest::default();
        let mut busy = self.busy;
        for (expected, elapsed) in self.runner.submitted() {
            rest.add(expected.or(self.typical.as_ref()), elapsed);
            busy += elapsed;
        }
        self.pending.iter().chain(self.dependencies.held()).for_each(|job| {
            let expected = job.need.expected.as_ref().or(self.typical.as_ref());
            rest.add(expected, Duration::ZERO);
        });
        rest.eta(busy.as_secs_f64() / self.clock.elapsed().as_secs_f64())
    }
}
