//! Increases and rates of all cumulative values between two ticks.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::definition::Definition;
use crate::samples::Sample;
use crate::scan::{FamilyScan, Scan};
use crate::snapshot::Kind;
use crate::stream::Number;
use crate::sync::Arc;

/// The increase of each counter between two ticks.
///
/// The rates include the counts and sums of histograms and summaries, named with `_count` and
/// `_sum`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Rates {
    /// The time of the later tick.
    pub time: SystemTime,
    /// The time between the two ticks; zero for the first tick, which has no rates.
    pub span: Duration,
    /// The series that existed at both ticks and have not been removed since, in the order of the
    /// families.
    pub series: Vec<SeriesRate>,
}

/// The increase of one series.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct SeriesRate {
    /// The name of the family, with `_count` or `_sum` for a histogram or summary.
    pub name: String,
    /// The names and values of the labels.
    pub labels: Vec<(String, String)>,
    /// The increase between the ticks. If the value fell, the series restarted, and this is its new
    /// value.
    pub delta: f64,
    /// The increase per second.
    pub per_second: f64,
}

/// Keeps the numbers of the last two ticks. The rates are computed, and their names looked up, only
/// when a caller asks for them.
#[derive(Debug, Default)]
pub(crate) struct RateMeter {
    before: Option<Scan>,
    latest: Option<Scan>,
    /// The rates between these two ticks, once they have been computed.
    rates: Option<Arc<Rates>>,
}

impl RateMeter {
    pub(crate) fn tick(&mut self, scan: Scan) {
        self.before = self.latest.replace(scan);
        self.rates = None;
    }

    /// The increases between the last two ticks. `constant_labels` are the collector's constant
    /// labels.
    pub(crate) fn rates(&mut self, constant_labels: &[(String, String)]) -> Arc<Rates> {
        let Self { before, latest, rates } = self;
        let compare = || compare(before.as_ref(), latest.as_ref(), constant_labels);
        Arc::clone(rates.get_or_insert_with(|| Arc::new(compare())))
    }
}

fn compare(
    before: Option<&Scan>,
    latest: Option<&Scan>,
    constant_labels: &[(String, String)],
) -> Rates {
    let time = latest.map_or(UNIX_EPOCH, |scan| scan.time);
    let span = before.and_then(|before| time.duration_since(before.time).ok()).unwrap_or_default();
    let mut series = Vec::new();
    if let (Some(before), Some(latest), false) = (before, latest, span.is_zero()) {
        let known: HashMap<_, _> =
            before.families.iter().map(|family| (Arc::as_ptr(&family.set), family)).collect();
        for family in &latest.families {
            if let Some(before) = known.get(&Arc::as_ptr(&family.set)) {
                compare_family(before, family, span, constant_labels, &mut series);
            }
        }
    }
    Rates { time, span, series }
}

fn compare_family(
    before: &FamilyScan,
    latest: &FamilyScan,
    span: Duration,
    constant_labels: &[(String, String)],
    series: &mut Vec<SeriesRate>,
) {
    let Definition { name, .. } = &latest.set.definition;
    if latest.set.definition.kind() == Kind::Gauge {
        return;
    }
    let mut earlier = before.iter().peekable();
    for (id, samples) in latest.iter() {
        while earlier.next_if(|(other, _)| other.position < id.position).is_some() {}
        let Some((_, earlier)) = earlier.next_if(|(other, _)| *other == id) else { continue };
        // The series may have been removed since the scan.
        let Some(own_labels) = latest.set.labels(id) else { continue };
        let labels = [constant_labels, &own_labels].concat();
        for Sample { part, number } in samples.iter().filter(|sample| sample.part.label().is_none())
        {
            let Some(last) = earlier.iter().find(|sample| sample.part == *part) else { continue };
            let delta = delta(last.number, *number);
            series.push(SeriesRate {
                name: format!("{name}{}", part.suffix()),
                labels: labels.clone(),
                delta,
                per_second: delta / span.as_secs_f64(),
            });
        }
    }
}

/// The increase from `last` to `now`, or `now` itself if the series restarted. Two integers are
/// subtracted exactly, even above 2^53.
fn delta(last: Number, now: Number) -> f64 {
    match (last, now) {
        (Number::Whole(last), Number::Whole(now)) => now.checked_sub(last).unwrap_or(now) as f64,
        (last, now) if now.as_f64() < last.as_f64() => now.as_f64(),
        (last, now) => now.as_f64() - last.as_f64(),
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tripod_testing::wait_until;

    use super::*;
    use crate::MetricsCollector;
    use crate::scan::ScanExtent;

    #[test]
    fn growth_is_exact_and_each_second_of_the_time_between() {
        let seconds = Arc::new(AtomicU64::new(1000));
        let clock = Arc::clone(&seconds);
        let now = move || UNIX_EPOCH + Duration::from_secs(clock.load(Ordering::SeqCst));
        let metrics = MetricsCollector::builder().clock(now).build().unwrap();
        let jobs = metrics.counter("jobs_total", "Jobs.").labels(["x"]).register().unwrap();
        let sizes = metrics.histogram("size", "Size.").register().unwrap().plain();
        let jobs = jobs.with(&["a"]).unwrap();
        jobs.add(1 << 60);
        let mut meter = RateMeter::default();
        let mut tick = || {
            meter.tick(metrics.scan(ScanExtent::Cumulative));
            Rates::clone(&meter.rates(&[]))
        };
        let first = tick();
        assert_eq!((first.span, first.series), (Duration::ZERO, vec![]));

        seconds.fetch_add(4, Ordering::SeqCst);
        jobs.add(6);
        sizes.observe(10.0);
        let rates = tick();
        assert_eq!(rates.span, Duration::from_secs(4));
        let of = |name: &str| {
            let found = rates.series.iter().find(|series| series.name == name);
            found.map(|series| (series.delta, series.per_second))
        };
        assert_eq!(of("jobs_total"), Some((6.0, 1.5)));
        assert_eq!(of("size_sum"), Some((10.0, 2.5)));
        assert_eq!(of("size_count"), Some((1.0, 0.25)));
        assert_eq!(rates.series[0].labels, [("x".to_owned(), "a".to_owned())]);

        // A clock that went back does not cause a negative rate.
        seconds.fetch_sub(3, Ordering::SeqCst);
        jobs.inc();
        assert_eq!(tick().series, vec![]);
    }

    #[test]
    fn a_series_in_the_place_of_a_removed_one_has_no_rate_yet() {
        let seconds = Arc::new(AtomicU64::new(1000));
        let clock = Arc::clone(&seconds);
        let now = move || UNIX_EPOCH + Duration::from_secs(clock.load(Ordering::SeqCst));
        let metrics = MetricsCollector::builder().clock(now).build().unwrap();
        let jobs = metrics.counter("jobs_total", "Jobs.").labels(["x"]);
        let jobs = jobs.idle_timeout(Duration::from_secs(5)).register().unwrap();
        let mut meter = RateMeter::default();
        jobs.add(&["old"], 7).unwrap();
        meter.tick(metrics.scan(ScanExtent::Cumulative));
        wait_until(|| {
            seconds.fetch_add(5, Ordering::SeqCst);
            metrics.maintain() > 0
        });
        jobs.add(&["new"], 9).unwrap();
        meter.tick(metrics.scan(ScanExtent::Cumulative));
        let rates = meter.rates(&[]);
        assert!(rates.series.iter().all(|series| series.name != "jobs_total"), "{rates:?}");
        seconds.fetch_add(1, Ordering::SeqCst);
        meter.tick(metrics.scan(ScanExtent::Cumulative));
        let rates = meter.rates(&[("zone".to_owned(), "b".to_owned())]);
        let jobs = rates.series.iter().find(|series| series.name == "jobs_total").unwrap();
        let labels = [("zone", "b"), ("x", "new")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        assert_eq!((&jobs.labels[..], jobs.delta), (&labels[..], 0.0));
    }

    #[test]
    fn what_fell_began_anew() {
        assert_eq!(delta(Number::Whole(7), Number::Whole(3)), 3.0);
        assert_eq!(delta(Number::Float(7.0), Number::Float(0.5)), 0.5);
        assert_eq!(delta(Number::Whole(u64::MAX - 1), Number::Whole(u64::MAX)), 1.0);
    }
}
