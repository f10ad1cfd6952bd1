//! Queries in PromQL to the history of the server.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::live::Moment;

/// How many steps to ask for, roughly.
const STEPS: f64 = 300.0;

/// The query for the running totals of a [`Moment`].
const TOTALS: &str = "sum by (__name__, outcome) ({__name__=~\"tripod_queue_tasks_finished_total|\
                      tripod_queue_attempts_failed_total|tripod_scheduler_tasks_finished_total\"})";

/// The series whose sum is the memory of a [`Moment`].
const MEMORY: [&str; 3] = [
    "tripod_memory_bytes{state=\"used\"}",
    "tripod_serve_memory_used_bytes",
    "tripod_scheduler_heap_bytes",
];

/// The answer to a query over a range.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct QueryResult {
    data: Matrix,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
struct Matrix {
    result: Vec<Curve>,
}

/// A series with its values.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Curve {
    metric: BTreeMap<String, String>,
    /// Each point as its time in seconds since 1970, and its value as text.
    values: Vec<(f64, String)>,
}

impl QueryResult {
    pub(crate) fn curves(&self) -> &[Curve] {
        &self.data.result
    }
}

impl Curve {
    pub(crate) fn label(&self, name: &str) -> &str {
        self.metric.get(name).map_or("", String::as_str)
    }

    /// The name with its labels, as in a query.
    pub(crate) fn name(&self) -> String {
        let name = self.label("__name__");
        let labels = self.metric.iter().filter(|(label, _)| *label != "__name__");
        let labels: Vec<String> =
            labels.map(|(label, value)| format!("{label}=\"{value}\"")).collect();
        match (name, labels.is_empty()) {
            ("", true) => "value".to_owned(),
            (name, true) => name.to_owned(),
            (name, false) => format!("{name}{{{}}}", labels.join(", ")),
        }
    }

    /// The values by their time in milliseconds.
    pub(crate) fn points(&self) -> Vec<(i64, f64)> {
        let points = self.values.iter().map(|(time, value)| ((time * 1000.0) as i64, parse(value)));
        points.collect()
    }
}

/// Parses a number in the form that Prometheus writes.
fn parse(value: &str) -> f64 {
    match value {
        "+Inf" => f64::INFINITY,
        "-Inf" => f64::NEG_INFINITY,
        // The parser of the standard library would add 13 KB to the page.
        value => serde_json::from_str(value).unwrap_or(f64::NAN),
    }
}

/// A query over the last minutes, for a plot.
#[derive(Debug)]
pub(crate) struct Range {
    pub(crate) path: String,
    /// A number that changes whenever the query is worth repeating.
    pub(crate) stamp: u64,
}

/// The query that draws `query` over the last `minutes`. A plain series is drawn by the highest
/// value of each step, up to the step that has not ended yet.
pub(crate) fn range(query: &str, minutes: u32, now_ms: f64) -> Range {
    let (span, step) = span_and_step(minutes);
    let steps = now_ms / 1000.0 / step;
    match peaks_of(query, step) {
        Some(peaks) => Range {
            path: path(&peaks, steps.ceil() * step, span, step),
            stamp: (steps * 10.0) as u64,
        },
        None => Range { path: path(query, steps.floor() * step, span, step), stamp: steps as u64 },
    }
}

/// The path of the query for the present value. A range ends up to a step before that.
pub(crate) fn present(query: &str, now_ms: f64) -> String {
    path(query, (now_ms / 1000.0).ceil(), 0.0, 1.0)
}

/// The seconds of a plot over `minutes`, and those of its steps.
pub(crate) fn span_and_step(minutes: u32) -> (f64, f64) {
    let span = f64::from(minutes) * 60.0;
    (span, step(span))
}

/// The query for the highest value of each step. `None` unless `query` is only the name of a
/// metric, perhaps with labels.
pub(crate) fn peaks_of(query: &str, step: f64) -> Option<String> {
    let labels =
        query.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || "_:".contains(it));
    let name = &query[..query.len() - labels.len()];
    let is_number = name.starts_with(|it: char| it.is_ascii_digit())
        || ["nan", "inf"].iter().any(|it| name.eq_ignore_ascii_case(it));
    let has_only_labels = labels.starts_with('{') && labels.find('}') == Some(labels.len() - 1);
    (!name.is_empty() && !is_number && (labels.is_empty() || has_only_labels)).then(|| {
        format!(
            "label_replace(max_over_time({query}[{step}s]), \"__name__\", \"{name}\", \"\", \"\")"
        )
    })
}

/// The length of a step in seconds, chosen so that `span` has about `STEPS` steps. For a long span
/// it is a multiple of 15 s or 5 min, the intervals at which the history keeps older points.
/// Otherwise steps would contain varying numbers of points, and a steady rate would look like a
/// sawtooth.
pub(crate) fn step(span: f64) -> f64 {
    let unit = match span / STEPS {
        _ if span <= 900.0 => 1.0,
        ..150.0 => 15.0,
        _ => 300.0,
    };
    (span / STEPS / unit).round().max(1.0) * unit
}

/// The path of a query, with all times in seconds.
fn path(query: &str, end: f64, span: f64, step: f64) -> String {
    let query = form_urlencoded::Serializer::new(String::new())
        .append_pair("query", query)
        .append_pair("start", &(end - span).to_string())
        .append_pair("end", &end.to_string())
        .append_pair("step", &step.to_string())
        .finish();
    format!("api/v1/query_range?{query}")
}

/// The query for what the overview draws, over the last `minutes`.
pub(crate) fn earlier(minutes: u32, now_ms: f64) -> Range {
    let step = span_and_step(minutes).1;
    let mut query = TOTALS.to_owned();
    for (part, series) in MEMORY.iter().enumerate() {
        let peak = format!("sum(max_over_time({series}[{step}s]))");
        query += &format!(" or label_replace({peak}, \"part\", \"{part}\", \"\", \"\")");
    }
    range(&query, minutes, now_ms)
}

/// Converts the answer to [`earlier`] into moments, sorted by time.
pub(crate) fn moments(result: &QueryResult) -> Vec<Moment> {
    let has_queues =
        result.curves().iter().any(|curve| curve.label("__name__").starts_with("tripod_queue"));
    let mut moments = Vec::<Moment>::new();
    for curve in result.curves() {
        let name = curve.label("__name__");
        for (ms, value) in curve.points() {
            let place =
                moments.binary_search_by_key(&ms, |moment| moment.ms).unwrap_or_else(|place| {
                    moments.insert(place, Moment { ms, ..Moment::default() });
                    place
                });
            let moment = &mut moments[place];
            match name {
                "tripod_queue_tasks_finished_total" => moment.finished += value,
                "tripod_queue_attempts_failed_total" => moment.failed += value,
                // The commands of a server are also tasks of its scheduler, and must not be counted
                // twice.
                "tripod_scheduler_tasks_finished_total" if has_queues => {}
                "tripod_scheduler_tasks_finished_total" => {
                    moment.finished += value;
                    if curve.label("outcome") == "failed" {
                        moment.failed += value;
                    }
                }
                _ => moment.memory_bytes += value,
            }
        }
    }
    moments
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &str = r#"{"status": "success", "data": {"resultType": "matrix", "result": [
        {"metric": {"__name__": "tripod_queue_tasks_finished_total"}, "values": [[10, "3"], [15.5, "+Inf"]]},
        {"metric": {"__name__": "tripod_memory_bytes", "state": "used"}, "values": [[10, "4096"]]},
        {"metric": {"__name__": "tripod_scheduler_tasks_finished_total"}, "values": [[10, "9"]]},
        {"metric": {"__name__": "tripod_serve_memory_used_bytes"}, "values": [[10, "1"]]}]}}"#;

    #[test]
    fn an_answer_of_prometheus_is_read() {
        let result: QueryResult = serde_json::from_str(ANSWER).unwrap();
        assert_eq!(result.curves()[1].name(), "tripod_memory_bytes{state=\"used\"}");
        assert_eq!(result.curves()[0].points(), [(10_000, 3.0), (15_500, f64::INFINITY)]);
        let first = Moment { ms: 10_000, finished: 3.0, failed: 0.0, memory_bytes: 4097.0 };
        assert_eq!(moments(&result)[0], first);
    }

    #[test]
    fn a_step_is_a_multiple_of_that_of_the_history() {
        let steps = [0.25, 1.0, 6.0, 24.0].map(|hours| step(hours * 3_600.0));
        assert_eq!(steps, [3.0, 15.0, 75.0, 300.0]);
    }

    #[test]
    fn the_end_of_a_range_moves_by_whole_steps() {
        let Range { path, stamp } = range("-up", 60, 1_000_005_000.0);
        assert_eq!(path, "api/v1/query_range?query=-up&start=996405&end=1000005&step=15");
        assert_eq!(range("-up", 60, 1_000_019_900.0).path, path);
        assert_eq!(range("-up", 60, 1_000_020_000.0).stamp, stamp + 1);
    }

    #[test]
    fn only_a_plain_series_is_drawn_by_its_peaks() {
        let is_plain = |query: &&str| peaks_of(query, 15.0).is_some();
        assert!(["up", "a:b_2{c=\"d\"}"].iter().all(is_plain));
        assert!(
            !["7", "NaN", "{a=\"b\"}", "sum(up)", "a{} + b{}", "up offset 1h"].iter().any(is_plain)
        );
    }
}
