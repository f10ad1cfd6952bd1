//! What a runner does now, for the dashboard.

use tripod_api::{Estimate, RunningCommand, Workload};
use tripod_text::units::{Size, whole_ms};

use super::Runner;
use super::eta::Eta;
use super::monitor::Running;

/// How many running commands to list.
const RUNNING_MAX: usize = 100;

impl Runner {
    /// The running commands, and what delays the next one. Only the caller knows the commands that are not yet
    /// submitted, so it provides the `eta` and whether it `has_more`.
    pub fn workload(&self, eta: Option<Eta>, has_more: bool) -> Workload {
        let running = self.monitor().running();
        let expected = |number| self.submitted.get(number)?.need.expected;
        let shown = running.iter().take(RUNNING_MAX).map(|command| RunningCommand {
            number: command.number,
            label: self.label(command.number).to_owned(),
            elapsed_ms: whole_ms(command.started.elapsed()),
            used_bytes: command.used_bytes,
            reserved_bytes: command.reserved_bytes,
            expected_ms: expected(command.number).map(|forecast| whole_ms(forecast.duration)),
        });
        let left = eta.map(|eta| Estimate {
            earliest_ms: whole_ms(eta.earliest),
            latest_ms: whole_ms(eta.latest),
        });
        Workload { running: shown.collect(), limit: self.limit(&running, has_more), left }
    }

    fn limit(&self, running: &[Running], has_more: bool) -> Option<String> {
        let jobs = self.limits.jobs.get();
        let by_jobs =
            (running.len() >= jobs).then(|| format!("the limit is {jobs} at once (--jobs)"));
        let Some(next) = self.submitted.next(running) else {
            return by_jobs.filter(|_| has_more);
        };
        let (needed, room) = (Size(next.reservation_bytes), Size(self.room_bytes()));
        let by_budget = (needed.0 > room.0)
            .then(|| format!("it needs {needed}, and the budget has {room} left (--mem)"));
        let by_system = |shortage| format!("system memory is low; it waits {shortage}");
        let by_ledger = self.environment.sharing.reason();
        by_ledger.or(by_jobs).or(by_budget).or_else(|| self.throttle.shortage().map(by_system))
    }
}
