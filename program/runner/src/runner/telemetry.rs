//! The metrics of a run, in addition to the metrics of the scheduler and the memory manager.

use std::error::Error;
use std::sync::Arc;

use tripod_metrics::MetricsCollector;
use tripod_metrics::{Counter, Family, FloatCounter, Histogram};
use tripod_scheduler::adaptive::Forecast;

use crate::command::{CommandOutcome, FinishedCommand};
use crate::monitor::MemoryMonitor;

/// Upper bounds in seconds, from a millisecond to an hour.
const SECONDS: [f64; 14] =
    [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 300.0, 1800.0, 3600.0];

/// Upper bounds in MiB: powers of four, up to 64 GiB.
const MEBIBYTES: [u32; 9] = [1, 4, 16, 64, 256, 1024, 4096, 16_384, 65_536];

/// Upper bounds for the ratio of measured to predicted values, finest around 1.
const RATIOS: [f64; 11] = [0.1, 0.25, 0.5, 0.7, 0.9, 1.1, 1.4, 2.0, 4.0, 10.0, 100.0];
/// Forecasts below this are too small for a meaningful ratio.
const EXPECTED_SECONDS_MIN: f64 = 0.001;

/// Metrics about the commands of a run.
#[derive(Debug)]
pub(crate) struct Telemetry {
    attempts: Family<Counter>,
    seconds: Histogram,
    peak_bytes: Histogram,
    duration_ratio: Histogram,
    reserved_byte_seconds: FloatCounter,
    peak_byte_seconds: FloatCounter,
}

impl Telemetry {
    /// Registers the metrics with `metrics`, as `tripod_map_...` if `name` is `map`.
    ///
    /// # Errors
    /// If a name is taken, which is a bug.
    pub(crate) fn register(
        metrics: &MetricsCollector,
        name: &str,
        monitor: &Arc<MemoryMonitor>,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let full = |rest: &str| format!("tripod_{name}_{rest}");
        let used = metrics.gauge(
            full("memory_used_bytes"),
            "Memory of all running commands, as of the last look.",
        );
        let monitor = Arc::downgrade(monitor);
        let used = used.register()?;
        used.set_observer(&[], move || Some(monitor.upgrade()?.totals().used_bytes as f64))?;
        let attempts = metrics
            .counter(full("attempts_total"), "Commands that have ended, by how they ended.")
            .labels(["outcome"])
            .register()?;
        // Start each counter at zero: a counter that first appears with a count shows no increase.
        for outcome in CommandOutcome::NAMES {
            attempts.add(&[outcome], 0)?;
        }
        let histogram = |name: &str, help: &str, bounds: &[f64]| {
            let family = metrics.histogram(full(name), help).buckets(bounds).register();
            family.map(|family| family.plain())
        };
        let float_counter = |name: &str, help: &str| {
            let family = metrics.float_counter(full(name), help).register();
            family.map(|family| family.plain())
        };
        Ok(Self {
            attempts,
            seconds: histogram("command_seconds", "How long commands ran.", &SECONDS)?,
            peak_bytes: histogram(
                "command_peak_bytes",
                "Peak memory of commands, where it could be measured.",
                &MEBIBYTES.map(|bound| f64::from(bound) * f64::from(1 << 20)),
            )?,
            duration_ratio: histogram(
                "command_duration_ratio",
                "How long commands ran, divided by what was expected, where something was.",
                &RATIOS,
            )?,
            reserved_byte_seconds: float_counter(
                "memory_reserved_byte_seconds_total",
                "Memory reserved for commands in the end, times how long they ran.",
            )?,
            peak_byte_seconds: float_counter(
                "memory_peak_byte_seconds_total",
                "Peak memory of the same commands, times how long they ran.",
            )?,
        })
    }

    /// Records an attempt that has ended, and its forecast.
    pub(crate) fn record<O>(&self, finished: &FinishedCommand<O>, expected: Option<&Forecast>) {
        if let Ok(attempts) = self.attempts.with(&[finished.outcome.name()]) {
            attempts.inc();
        }
        let seconds = finished.wall_time.as_secs_f64();
        self.seconds.observe(seconds);
        // The duration of a command that did not end by itself would distort the statistics.
        if let (Some(expected), CommandOutcome::Exited(_)) = (expected, &finished.outcome) {
            let expected_seconds = expected.duration.as_secs_f64().max(EXPECTED_SECONDS_MIN);
            self.duration_ratio.observe(finished.ran().as_secs_f64() / expected_seconds);
        }
        if let Some(bytes) = finished.memory_peak_bytes {
            self.peak_bytes.observe(bytes as f64);
            self.peak_byte_seconds.add(bytes as f64 * seconds);
            self.reserved_byte_seconds.add(finished.memory_reserved_bytes as f64 * seconds);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tripod_scheduler::adaptive::{Learner, TaskProfile};

    use super::*;
    use tripod_os::process::reaper::ExitStatus;

    #[tokio::test]
    async fn forecasts_and_reservations_can_be_compared_with_measurements() {
        let metrics = MetricsCollector::new();
        let limits = crate::RunnerLimits::strict(std::num::NonZeroUsize::MIN, 1 << 30);
        let monitor = MemoryMonitor::idle(limits, Default::default());
        let telemetry = Telemetry::register(&metrics, "map", &monitor).unwrap();
        let learner = Learner::new();
        let task = TaskProfile::new("any");
        learner.note_duration(&task, Duration::from_secs(2));
        let expected = learner.forecast(&task);
        for outcome in [CommandOutcome::Exited(ExitStatus::Code(0)), CommandOutcome::OutOfMemory] {
            let finished = FinishedCommand {
                wall_time: Duration::from_secs(3),
                memory_peak_bytes: Some(100),
                memory_reserved_bytes: 400,
                ..FinishedCommand::without_a_run((), outcome)
            };
            telemetry.record(&finished, expected.as_ref());
        }
        let page = metrics.encode_text();
        for line in [
            "tripod_map_command_duration_ratio_sum 1.5\n",
            "tripod_map_command_duration_ratio_count 1\n",
            "tripod_map_memory_reserved_byte_seconds_total 2400\n",
            "tripod_map_memory_peak_byte_seconds_total 600\n",
            "tripod_map_attempts_total{outcome=\"out_of_memory\"} 1\n",
            "tripod_map_attempts_total{outcome=\"timed_out\"} 0\n",
        ] {
            assert!(page.contains(line), "{line}{page}");
        }
    }
}
