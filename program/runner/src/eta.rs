//! Estimates when a run will end, from the forecasts of its commands.

use std::time::Duration;

use tripod_scheduler::adaptive::Forecast;

/// This many standard deviations cover nine of ten cases.
const DEVIATIONS: f64 = 1.64;

/// The least standard deviation that is assumed for the logarithm of a duration after a single
/// command. It shrinks as more commands are measured.
const UNCERTAINTY: f64 = 0.8;

/// The time range in which nine of ten runs end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Eta {
    pub earliest: Duration,
    pub latest: Duration,
}

/// The sum of the remaining durations of commands, with its uncertainty.
#[derive(Debug, Default)]
pub struct RemainingWork {
    work_s: f64,
    variance: f64,
    longest_s: f64,
    /// The relative error of all forecasts together, which is larger if they are based on few
    /// tasks.
    shared_error: f64,
    is_unknown: bool,
}

impl RemainingWork {
    /// Adds a command that has run for `elapsed`; without a forecast, there can be no estimate.
    pub fn add(&mut self, forecast: Option<&Forecast>, elapsed: Duration) {
        let Some(forecast) = forecast else {
            self.is_unknown = true;
            return;
        };
        let expected_s = forecast.duration.as_secs_f64();
        // A command that runs longer than expected is likely to take longer still, in proportion to
        // the time it has run.
        let left_s = (expected_s - elapsed.as_secs_f64()).max(elapsed.as_secs_f64() / 10.0);
        let left_s = if elapsed.is_zero() { expected_s } else { left_s };
        let median_s = forecast.p50.as_secs_f64().max(1e-6);
        // For a log-normal distribution. A few equal durations do not prove a small spread.
        let runs = f64::from(forecast.runs.max(1));
        let scatter = (forecast.p95.as_secs_f64() / median_s).max(1.0).ln() / DEVIATIONS;
        let scatter = scatter.max(UNCERTAINTY / runs.sqrt());
        self.work_s += left_s;
        self.variance += (left_s * scatter).powi(2);
        self.longest_s = self.longest_s.max(left_s);
        self.shared_error = self.shared_error.max(scatter.max(0.1) / runs.sqrt());
    }

    /// How long the run still takes if `at_once` commands run in parallel; `None` if a command has
    /// no forecast.
    pub fn eta(&self, at_once: f64) -> Option<Eta> {
        if self.is_unknown {
            return None;
        }
        let at_once = at_once.max(1.0);
        let expected_s = (self.work_s / at_once).max(self.longest_s);
        let deviation_s = self.variance.sqrt() / at_once;
        let margin_s = DEVIATIONS * deviation_s.hypot(expected_s * self.shared_error);
        let time = |seconds: f64| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        Some(Eta {
            earliest: time((expected_s - margin_s).max(expected_s / 10.0)),
            latest: time(expected_s + margin_s),
        })
    }
}

#[cfg(test)]
mod tests {
    use tripod_scheduler::adaptive::{Learner, TaskProfile};

    use super::*;

    fn forecast(seconds: &[u64]) -> Forecast {
        let learner = Learner::new();
        let task = TaskProfile::new("any");
        seconds.iter().for_each(|s| learner.note_duration(&task, Duration::from_secs(*s)));
        learner.forecast(&task).unwrap()
    }

    fn eta(forecasts: &[&Forecast], at_once: f64) -> (u64, u64) {
        let mut rest = RemainingWork::default();
        forecasts.iter().for_each(|forecast| rest.add(Some(forecast), Duration::ZERO));
        let eta = rest.eta(at_once).unwrap();
        (eta.earliest.as_secs(), eta.latest.as_secs())
    }

    #[test]
    fn the_more_is_known_the_narrower_the_range() {
        let even = forecast(&[10; 100]);
        let uneven = forecast(&[2, 5, 23]);
        let (from, to) = eta(&[&even; 40], 4.0);
        assert!(from >= 90 && to <= 110, "{from} to {to} s around 100");
        let (from, to) = eta(&[&uneven; 40], 4.0);
        assert!(from <= 70 && to >= 130, "{from} to {to} s around 100");
    }

    #[test]
    fn the_longest_command_bounds_the_end_and_one_unknown_hides_it() {
        let short = forecast(&[1; 50]);
        let long = forecast(&[1000; 50]);
        assert!(eta(&[&short, &short, &long], 3.0).1 >= 1000);
        let mut rest = RemainingWork::default();
        rest.add(None, Duration::ZERO);
        assert_eq!(rest.eta(1.0), None);
    }
}
