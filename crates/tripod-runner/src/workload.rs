//! What a runner does now, for the dashboard.

use tripod_api::{Estimate, RunningCommand, Workload};
use tripod_text::units::{Size, whole_ms};

use super::Runner;
use super::eta::Eta;
use super::monitor::Running;

/// How many running commands to list.
const RUNNING_MAX: usize = 100;

impl Runner {
    /// The running commands and what holds up the next. The caller knows the rest, and so their end, and whether it
    /// `has_more` to submit.
    pub fn workload(&self, eta: Option<Eta>, has_more: bool) -> Workload {
        let running = self.monitor().running();
        let shown = running.iter().take(RUNNING_MAX).map(|command| RunningCommand {
            number: command.number,
            label: self.label(command.number).to_owned(),
            elapsed_ms: whole_ms(command.started.elapsed()),
            used_bytes: command.used_bytes,
            reserved_bytes: command.reserved_bytes,
            expected_ms: self
                .submitted
                .expected(command.number)
                .map(|known| whole_ms(known.duration)),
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
        let Some(needed) = self.submitted.next_reservation_bytes(running) else {
            return by_jobs.filter(|_| has_more);
        };
        let room = self.room_bytes();
        if let Some(reason) = self.environment.sharing.reason() {
            Some(reason)
        } else if by_jobs.is_some() {
            by_jobs
        } else if needed > room {
            Some(format!(
                "it needs {}, and the budget has {} left (--mem)",
                Size(needed),
                Size(room)
            ))
        } else {
            self.throttle
                .shortage()
                .map(|shortage| format!("system memory is low; it waits {shortage}"))
        }
    }
}
