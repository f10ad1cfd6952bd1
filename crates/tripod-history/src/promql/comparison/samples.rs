//! Random series: counters with resets, gauges and histograms, with gaps and stale markers.
//!
//! Values are small multiples of 1/8, so sums are exact in any order: Prometheus adds the series of
//! a range query in the order of a hash map.

use crate::source::STALE_NAN;
use crate::{Labels, Point, SeriesPoints};
use fastrand::Rng;

use super::random::Choices;

/// The time of the first samples: 2023-11-14 22:00:00 UTC.
pub(crate) const START_MS: i64 = 1_699_999_200_000;
/// The duration of the samples. Less than an hour, because Prometheus refuses older samples.
pub(crate) const SPAN_MS: i64 = 50 * 60_000;
const INTERVAL_MS: i64 = 15_000;

pub(crate) fn generate(random: &mut Rng) -> Vec<SeriesPoints> {
    let mut series = Vec::new();
    for job in ["api", "web"] {
        for instance in ["a", "b", "c"] {
            for code in ["200", "404", "500"] {
                let labels = [("job", job), ("instance", instance), ("code", code)];
                series.push(sampled(random, "requests_total", &labels, counter));
            }
            let labels = [("job", job), ("instance", instance)];
            series.push(sampled(random, "temperature", &labels, gauge));
            series.push(sampled(random, "capacity", &labels, gauge));
            series.push(sampled(random, "errors_total", &labels, counter));
            let labels =
                [("instance", instance), ("job", job), ("version", random.pick(&["1", "2"]))];
            series.push(sampled(random, "build_info", &labels, |_| Box::new(|_| 1.0)));
        }
        series.extend(histogram(random, job));
    }
    for kind in ["nan", "infinite", "sparse", "zero"] {
        series.push(sampled(random, "odd", &[("kind", kind)], odd(kind)));
    }
    series
}

type Values = Box<dyn FnMut(&mut Rng) -> f64>;

fn counter(_: &mut Rng) -> Values {
    let mut value = 0.0;
    Box::new(move |random| {
        value += random.u64(..400) as f64 / 8.0;
        if random.chance(3) {
            value = random.u64(..20) as f64;
        }
        value
    })
}

fn gauge(random: &mut Rng) -> Values {
    let mut value = random.u64(..800) as f64 / 8.0;
    Box::new(move |random| {
        if !random.chance(20) {
            value += random.u64(..161) as f64 / 8.0 - 10.0;
        }
        value
    })
}

fn odd(kind: &'static str) -> impl Fn(&mut Rng) -> Values {
    move |_| {
        Box::new(move |random| match kind {
            "nan" if random.chance(30) => f64::NAN,
            "infinite" if random.chance(10) => f64::INFINITY,
            "infinite" if random.chance(10) => f64::NEG_INFINITY,
            "zero" => 0.0,
            _ => random.u64(..64) as f64 / 8.0 - 2.0,
        })
    }
}

/// A series at a regular interval with some jitter, and with missing points.
fn sampled(
    random: &mut Rng,
    name: &str,
    labels: &[(&str, &str)],
    values: impl Fn(&mut Rng) -> Values,
) -> SeriesPoints {
    let mut next = values(random);
    let jitter_ms = random.pick(&[&0, &0, &400]);
    let labels = Labels::new(labels.iter().copied().chain([("__name__", name)]));
    let points = times(random, *jitter_ms).into_iter().map(|(time_ms, stale)| {
        let value = next(random);
        Point { time_ms, value: if stale { STALE_NAN } else { value } }
    });
    SeriesPoints { labels, points: points.collect() }
}

/// The times of the points, and whether each is a stale marker. A gap follows each marker.
fn times(random: &mut Rng, jitter_ms: u64) -> Vec<(i64, bool)> {
    let begin = if random.chance(20) { random.u64(..80) as i64 } else { 0 };
    let end = SPAN_MS / INTERVAL_MS - if random.chance(20) { random.u64(..80) as i64 } else { 0 };
    let mut times = Vec::new();
    let mut gap = 0;
    for place in begin..end {
        if gap > 0 {
            gap -= 1;
            continue;
        }
        let time_ms = START_MS + place * INTERVAL_MS + random.u64(..jitter_ms + 1) as i64;
        let stale = random.chance(1) && random.chance(70);
        if stale || random.chance(1) {
            gap = random.u64(..40);
        }
        times.push((time_ms, stale));
    }
    times
}

/// The buckets of a histogram with its sum and count, all at the same times.
fn histogram(random: &mut Rng, job: &str) -> Vec<SeriesPoints> {
    let bounds: [&str; 5] = match job {
        "api" => ["0.1", "0.5", "1", "2.5", "+Inf"],
        _ => ["-0.5", "0", "1", "2.5", "+Inf"],
    };
    let name = |suffix: &str| format!("latency_seconds{suffix}");
    let mut series: Vec<SeriesPoints> = bounds
        .iter()
        .map(|le| Labels::new([("__name__", &*name("_bucket")), ("job", job), ("le", le)]))
        .chain(["_sum", "_count"].map(|end| Labels::new([("__name__", &*name(end)), ("job", job)])))
        .map(|labels| SeriesPoints { labels, points: Vec::new() })
        .collect();
    let mut totals = [0.0; 7];
    for (time_ms, stale) in times(random, 0) {
        if random.chance(1) {
            totals = [0.0; 7];
        }
        for _ in 0..random.u64(..6) {
            let bucket = random.usize(..bounds.len());
            totals[bucket..bounds.len()].iter_mut().for_each(|total| *total += 1.0);
            totals[5] += random.u64(..32) as f64 / 8.0;
            totals[6] += 1.0;
        }
        for (series, total) in series.iter_mut().zip(totals) {
            let value = if stale { STALE_NAN } else { total };
            series.points.push(Point { time_ms, value });
        }
    }
    series
}
