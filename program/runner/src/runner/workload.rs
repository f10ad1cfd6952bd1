//! The current activity of a runner, for the dashboard.

use tripod_api::{Estimate, RunningCommand, Workload};
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_text::units::{Size, whole_ms};

use super::Runner;
use crate::eta::Eta;
use crate::monitor::CommandSnapshot;

/// How many running commands to list.
const RUNNING_MAX: usize = 100;

impl Runner {
    /// The running commands, and the limit that delays the next one. Only the caller knows the
    /// commands that are not yet submitted, so it provides the `eta` and whether it `has_more`.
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
            paused_because: command.paused_for.map(|bound| bound.reason().to_owned()),
        });
        let paused = running.iter().filter(|command| command.paused_for.is_some()).count() as u64;
        // Nobody knows how long a pause will last.
        let left = eta.filter(|_| paused == 0).map(|eta| Estimate {
            earliest_ms: whole_ms(eta.earliest),
            latest_ms: whole_ms(eta.latest),
        });
        Workload { running: shown.collect(), paused, limit: self.limit(&running, has_more), left }
    }

    fn limit(&self, running: &[CommandSnapshot], has_more: bool) -> Option<String> {
        let jobs = self.limits.jobs.get();
        let by_jobs = match self.throttle.jobs().filter(|lowered| *lowered < jobs) {
            Some(_) => Some("the system is short of processes or file descriptors".to_owned()),
            None => {
                (running.len() >= jobs).then(|| format!("the limit is {jobs} at once (--jobs)"))
            }
        };
        let by_processors =
            || self.monitor().waits_for_processors().then(|| "the processors are taken".to_owned());
        let by_jobs = by_jobs
            .or_else(by_processors)
            .filter(|_| has_more || self.submitted.len() > running.len());
        let by_memory = self.monitor().blocked().map(|(bytes, bound)| {
            match (bound, self.monitor().shortage()) {
                (_, Some(shortage)) => format!("system memory is low; it waits {shortage}"),
                (Bound::Budget, _) => {
                    format!("it needs {}, and {} (--mem)", Size(bytes), bound.reason())
                }
                _ => bound.reason().to_owned(),
            }
        });
        self.environment.sharing.reason().or(by_jobs).or(by_memory)
    }
}
