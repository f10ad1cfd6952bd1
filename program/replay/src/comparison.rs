//! Compares different orders in which tasks can be started.

use std::time::Duration;

use tripod_scheduler::Discipline;

use crate::{Forecasts, Log, Outcome};

/// The results of one start order, compared with starting tasks in order of arrival. Only the
/// second half of a log counts, because the first half is needed for learning. The exception is
/// `whole_ratio`.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Row {
    /// The order in which tasks were started.
    pub discipline: Discipline,
    /// The source of the forecasts that the order used.
    pub forecasts: Forecasts,
    /// The mean time from arrival to end.
    pub mean_response: Duration,
    /// The mean time from arrival to end over the whole log, as a multiple of its value in order of
    /// arrival.
    pub whole_ratio: f64,
    /// The share of the possible gain: 0 in order of arrival, 1 with the shortest first by exact
    /// forecasts; `None` if no gain is possible.
    pub gain: Option<f64>,
    /// The time from arrival to end that 99 of 100 tasks do not exceed, as a multiple of its value
    /// in order of arrival.
    pub p99_ratio: f64,
    /// The longest wait, as a multiple of its value in order of arrival.
    pub longest_wait_ratio: f64,
}

/// The results of several orders for a log.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Comparison {
    /// The mean time from arrival to end, if tasks start in order of arrival.
    pub fifo_response: Duration,
    /// The mean time from arrival to end, if the shortest task starts first. This uses exact
    /// forecasts, which do not exist in reality.
    pub oracle_response: Duration,
    /// The compared orders.
    pub rows: Vec<Row>,
}

/// A possible gain counts only if it exceeds this share of the mean time from arrival to end.
const GAIN_SHARE_MIN: f64 = 0.02;

impl Comparison {
    /// Returns whether another order could gain anything: not if tasks hardly wait, or all run
    /// equally long.
    #[must_use]
    pub fn has_something_to_gain(&self) -> bool {
        let saved = self.fifo_response.saturating_sub(self.oracle_response);
        saved.as_secs_f64() > GAIN_SHARE_MIN * self.fifo_response.as_secs_f64()
    }
}

impl Log {
    /// Simulates the log in several orders, with the same number of workers.
    #[must_use]
    pub fn compare(&self, workers: u32, orders: &[(Discipline, Forecasts)]) -> Comparison {
        let fifo = self.replay(workers, Discipline::Fifo, Forecasts::Constant);
        let oracle = self.replay(workers, Discipline::Shortest, Forecasts::Exact).second_half();
        let late = fifo.second_half();
        let mut comparison = Comparison {
            fifo_response: late.mean_response(),
            oracle_response: oracle.mean_response(),
            rows: Vec::new(),
        };
        for (discipline, forecasts) in orders.iter().copied() {
            let outcome = self.replay(workers, discipline, forecasts);
            let row = comparison.row(discipline, forecasts, &outcome, &fifo);
            comparison.rows.push(row);
        }
        comparison
    }
}

impl Comparison {
    fn row(
        &self,
        discipline: Discipline,
        forecasts: Forecasts,
        outcome: &Outcome,
        fifo: &Outcome,
    ) -> Row {
        let late = outcome.second_half();
        let late_fifo = fifo.second_half();
        let [fifo_s, oracle_s, late_s] =
            [self.fifo_response, self.oracle_response, late.mean_response()]
                .map(|response| response.as_secs_f64());
        let gain = (fifo_s - late_s) / (fifo_s - oracle_s);
        Row {
            discipline,
            forecasts,
            mean_response: late.mean_response(),
            whole_ratio: ratio(outcome.mean_response(), fifo.mean_response()),
            gain: self.has_something_to_gain().then_some(gain),
            p99_ratio: ratio(late.p99_response(), late_fifo.p99_response()),
            longest_wait_ratio: ratio(late.longest_wait(), late_fifo.longest_wait()),
        }
    }
}

fn ratio(time: Duration, fifo: Duration) -> f64 {
    if time == fifo { 1.0 } else { time.as_secs_f64() / fifo.as_secs_f64() }
}
