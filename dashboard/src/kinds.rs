//! Rate, failures, duration and memory by kind, from one query to the history of the server.
//!
//! The page asks for totals and subtracts them itself. `increase` would miss the first count of a
//! series, and so the one failure of a nightly task.

use serde::Deserialize;

use crate::live::Live;
use crate::place::MINUTES;
use crate::query::{self, Curve, QueryResult};

const LEASES: &str = "tripod_queue_kind_leases_total";
const SECONDS: &str = "tripod_queue_kind_seconds_total";
const MEMORY: &str = "tripod_serve_kind_memory_peak_bytes";
const START: &str = "process_start_time_seconds";

/// The name that stands for all kinds that have no series of their own.
pub(crate) const OTHERS: &str = "(others)";

/// The approximate number of periods into which a time range is divided.
const PERIODS: f64 = 60.0;

/// Returns the path of the query, and a number that changes whenever the query is worth repeating.
pub(crate) fn request(live: &Live, minutes: u32) -> (String, u64) {
    let now = (live.time_ms() as f64 / 1000.0).ceil();
    // With the default range, begin at the server's start. Otherwise the data of a server that has
    // just started would fill only a sliver at the right edge.
    let start = live.series().find(|series| minutes == MINUTES && series.family.name == START);
    let age = now - start.map_or(0.0, |series| series.value.as_f64());
    let span = age.clamp(60.0, f64::from(minutes) * 60.0);
    let step = query::step(span, PERIODS);
    let [first, last] = [(now - span) / step, now / step + 1.0].map(|steps| steps.floor() * step);
    // The last step ends in the future. The query adds a series with `outcome="time"`: its points
    // mark the steps, and its value is the current time.
    let query = format!(
        "last_over_time({{__name__=~\"{LEASES}|{SECONDS}|{START}\"}}[{}s]) \
         or label_replace(max_over_time({MEMORY}[{step}s]), \"outcome\", \"memory\", \"\", \"\") \
         or label_replace(vector({now}), \"outcome\", \"time\", \"\", \"\")",
        step + 300.0
    );
    (query::path(&query, last, last - first, step), (now * 3.0 / step) as u64)
}

/// The answer to [`request`].
#[derive(Debug, Default, Deserialize)]
#[serde(from = "QueryResult")]
pub(crate) struct Kinds {
    /// The first and the last time that was asked for, in milliseconds.
    pub(crate) range: (i64, i64),
    /// The start and end of each period for which the history has data.
    periods: Vec<(i64, i64)>,
    /// The kinds that had a lease end within the range, sorted by name.
    pub(crate) all: Vec<Kind>,
}

#[derive(Debug)]
pub(crate) struct Kind {
    pub(crate) name: String,
    pub(crate) total: Work,
    /// The work of this kind in each period.
    parts: Vec<Work>,
}

/// Statistics of the leases that ended within one time span.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Work {
    minutes: f64,
    pub(crate) succeeded: f64,
    pub(crate) failed: f64,
    /// The number of all leases that ended, including the leases of tasks that now wait or were
    /// cancelled.
    pub(crate) leases: f64,
    seconds: f64,
    /// The highest memory that a task reported. NaN if no task reported any.
    pub(crate) memory_peak_bytes: f64,
}

impl From<QueryResult> for Kinds {
    fn from(result: QueryResult) -> Self {
        let points = |label, value| {
            let curve = result.curves().iter().find(|curve| curve.label(label) == value);
            curve.map(Curve::points).unwrap_or_default()
        };
        let times = points("outcome", "time");
        let [(first, now), (second, _), ..] = times[..] else { return Self::default() };
        // If the history begins with the server's start, totals count from 0. Otherwise the first
        // values of the history serve only as the base for later increases.
        let since = points("__name__", START).first().map_or(first, |&(ms, start)| {
            let start = (start * 1000.0) as i64;
            if ms - start <= second - first + 10_000 { start.max(first) } else { ms }
        });
        let now = (now * 1000.0) as i64;
        // A short period at the end would show as a false peak, so it is merged into the previous
        // period.
        let ends = times.iter().map(|(ms, _)| *ms);
        let ends = ends.filter(|ms| since < *ms && *ms < now - (second - first) / 2).chain([now]);
        let periods =
            ends.scan(since, |from, to| Some((std::mem::replace(from, to), to))).collect();
        let mut kinds = Self { range: (first, now), periods, all: Vec::new() };
        for curve in result.curves() {
            if curve.label("__name__") != START && curve.label("outcome") != "time" {
                kinds.add(curve);
            }
        }
        kinds.all.retain(|kind| kind.total.leases > 0.0);
        kinds
    }
}

impl Kinds {
    /// The time from which the history has data for the range.
    pub(crate) fn since(&self) -> i64 {
        self.periods.first().map_or(self.range.1, |(from, _)| *from)
    }

    pub(crate) fn points(&self, kind: &Kind, value: fn(&Work) -> f64) -> Vec<(i64, f64)> {
        self.periods.iter().zip(&kind.parts).map(|((_, to), work)| (*to, value(work))).collect()
    }

    fn add(&mut self, curve: &Curve) {
        let name = curve.label("kind");
        let outcome = curve.label("outcome");
        let place = self.all.binary_search_by(|kind| kind.name.as_str().cmp(name));
        let place = place.unwrap_or_else(|place| {
            let total = Work::none((self.since(), self.range.1));
            let parts = self.periods.iter().copied().map(Work::none).collect();
            self.all.insert(place, Kind { name: name.to_owned(), total, parts });
            place
        });
        let kind = &mut self.all[place];
        let mut before = 0.0;
        for (ms, value) in curve.points() {
            if let Some(period) = self.periods.iter().rposition(|(from, _)| *from < ms) {
                // A total that falls has restarted from 0.
                let increase = if value < before { value } else { value - before };
                kind.parts[period].add(outcome, value, increase);
                kind.total.add(outcome, value, increase);
            }
            before = value;
        }
    }
}

impl Work {
    fn none((from, to): (i64, i64)) -> Self {
        let minutes = (to - from) as f64 / 60_000.0;
        let memory_peak_bytes = f64::NAN;
        Self { minutes, succeeded: 0.0, failed: 0.0, leases: 0.0, seconds: 0.0, memory_peak_bytes }
    }

    fn add(&mut self, outcome: &str, value: f64, increase: f64) {
        match outcome {
            "memory" => self.memory_peak_bytes = self.memory_peak_bytes.max(value),
            "" => self.seconds += increase,
            _ => self.leases += increase,
        }
        match outcome {
            "succeeded" => self.succeeded += increase,
            "failed" => self.failed += increase,
            _ => {}
        }
    }

    pub(crate) fn succeeded_a_minute(&self) -> f64 {
        self.succeeded / self.minutes
    }

    pub(crate) fn failed_a_minute(&self) -> f64 {
        self.failed / self.minutes
    }

    /// The mean duration of a lease. It is not finite if there was no lease.
    pub(crate) fn mean_seconds(&self) -> f64 {
        self.seconds / self.leases
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A range of four minutes from second 6,000. Each series ends with it.
    fn read(now: u32, start: &[u32], series: &[(&str, &str, &[u32])]) -> Kinds {
        let curve = |metric, values: &[u32]| {
            let minutes = (105 - values.len()..).zip(values);
            let values =
                Vec::from_iter(minutes.map(|(minute, own)| (minute * 60, own.to_string())));
            json!({ "metric": metric, "values": values })
        };
        let mut result = vec![curve(json!({ "outcome": "time" }), &[now; 5])];
        result.push(curve(json!({ "__name__": START }), start));
        for (kind, outcome, values) in series {
            result.push(curve(json!({ "kind": kind, "outcome": outcome }), values));
        }
        serde_json::from_value(json!({ "data": { "result": result } })).unwrap()
    }

    #[test]
    fn only_what_has_happened_in_the_range_counts_and_all_of_that() {
        let kinds = read(
            6_240,
            &[0; 5],
            &[
                ("ocr", "succeeded", &[100, 104, 104, 2, 4]),
                ("ocr", "released", &[1, 1, 1, 0, 2]),
                ("ocr", "", &[500, 510, 510, 10, 20]),
                ("ocr", "memory", &[900, 30, 70, 50, 50]),
                ("idle", "succeeded", &[9; 5]),
                ("nightly", "failed", &[1, 1]),
            ],
        );
        let [nightly, ocr] = &kinds.all[..] else { panic!("{kinds:?}") };
        let failures = kinds.points(nightly, Work::failed_a_minute);
        assert_eq!(failures[1..], [(6_120_000, 0.0), (6_180_000, 1.0), (6_240_000, 0.0)]);
        let ocr = ocr.total;
        assert_eq!(
            [ocr.succeeded_a_minute(), ocr.mean_seconds(), ocr.memory_peak_bytes],
            [2.0, 3.0, 70.0]
        );
    }

    #[test]
    fn the_first_seconds_of_a_step_are_no_peak() {
        let kinds = read(6_195, &[0; 5], &[("ocr", "failed", &[0, 4, 8, 8, 13])]);
        let rates = kinds.points(&kinds.all[0], Work::failed_a_minute);
        assert_eq!(rates, [(6_060_000, 4.0), (6_120_000, 4.0), (6_195_000, 4.0)]);
    }

    #[test]
    fn the_first_values_count_after_a_start_but_not_where_the_history_was_cut() {
        for (start, succeeded, rate) in [(6_150, 60.0, 40.0), (0, 10.0, 10.0)] {
            let total = read(6_240, &[start; 2], &[("ocr", "succeeded", &[50, 60])]).all[0].total;
            assert_eq!((total.succeeded, total.succeeded_a_minute()), (succeeded, rate));
        }
    }
}
