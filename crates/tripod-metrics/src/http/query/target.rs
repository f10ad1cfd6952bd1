//! Presents the history of a collector as if a Prometheus server had scraped the process.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::Path;

use tripod_history::{
    Labels, MatchOp, Matcher, Point, SelectError, SeriesPoints, Source, Store, is_stale,
};

use crate::collector::MetricsCollector;
use crate::number::{write_canonical, write_float};

const JOB: &str = "job";
const INSTANCE: &str = "instance";
/// The labels whose values are numbers. Prometheus rewrites these values in its canonical form,
/// such as `1.0` for `1`.
const NUMBERS: [&str; 2] = ["le", "quantile"];

/// A source of series with the labels of a scraped target.
pub(super) struct Target {
    collector: MetricsCollector,
    job: String,
    instance: String,
}

impl Target {
    pub(super) fn new(collector: MetricsCollector) -> Self {
        let program = env::current_exe().ok();
        let job = program
            .as_deref()
            .and_then(Path::file_name)
            .map(|name| name.to_string_lossy().into_owned());
        let instance = Some(tripod_os::host::name()).filter(|name| !name.is_empty());
        let job = job.unwrap_or_else(|| "tripod".to_owned());
        let instance = instance.unwrap_or_else(|| "localhost".to_owned());
        Self { collector, job, instance }
    }

    /// The labels of a series as they are after a scrape.
    pub(super) fn as_scraped(&self, labels: &Labels) -> Labels {
        let added = [(JOB, &*self.job), (INSTANCE, &*self.instance)]
            .map(|(name, value)| (name, Cow::Borrowed(value)));
        let own = labels.iter().map(|(name, value)| {
            let is_number = NUMBERS.contains(&name);
            (name, if is_number { rewritten(value, write_canonical) } else { Cow::Borrowed(value) })
        });
        Labels::new(added.into_iter().chain(own).map(|(name, value)| (name, value.into_owned())))
    }

    /// Queries the store with the matchers that can be applied to the stored labels. Returns the
    /// result and the remaining matchers, which the caller must apply to the labels as scraped.
    fn ask<T>(
        &self,
        matchers: &[Matcher],
        ask: impl FnOnce(&Store, &[Matcher]) -> Result<Vec<T>, SelectError>,
    ) -> Result<(Vec<T>, Vec<Matcher>), SelectError> {
        let Some(store) = self.collector.history() else { return Ok((Vec::new(), Vec::new())) };
        let is_changed = |matcher: &Matcher| {
            [JOB, INSTANCE].contains(&matcher.name()) || NUMBERS.contains(&matcher.name())
        };
        let (changed, mut same): (Vec<_>, Vec<_>) = matchers.iter().cloned().partition(is_changed);
        // Let the store filter by `le` and `quantile` too, so that one bucket of a histogram can be
        // read without all the others.
        same.extend(changed.iter().filter_map(matcher_for_all_forms));
        Ok((ask(&store, &same)?, changed))
    }
}

/// Turns a matcher such as `le="1"` into a regular expression that matches each way in which the
/// store may have written the number. Returns `None` for any other matcher.
fn matcher_for_all_forms(matcher: &Matcher) -> Option<Matcher> {
    let value = matcher.equal_value().filter(|_| NUMBERS.contains(&matcher.name()))?;
    value.parse::<f64>().ok()?;
    let forms = [value.into(), rewritten(value, write_float), rewritten(value, write_canonical)];
    let pattern = forms.map(|form| form.replace('.', "\\.").replace('+', "\\+")).join("|");
    Matcher::new(matcher.name(), MatchOp::Regex, &pattern).ok()
}

/// Whether the labels of a scraped series match; a number may be written in either form.
fn is_wanted(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| {
        let value = labels.get(matcher.name()).unwrap_or_default();
        let short = if NUMBERS.contains(&matcher.name()) {
            rewritten(value, write_float)
        } else {
            Cow::Borrowed(value)
        };
        let matches = [value, &short].map(|form| matcher.matches_value(form));
        match matcher.op() {
            MatchOp::Equal | MatchOp::Regex => matches.contains(&true),
            MatchOp::NotEqual | MatchOp::NotRegex => !matches.contains(&false),
        }
    })
}

/// If `value` is a number, formats it again with `write`. Any other text is returned unchanged.
fn rewritten(value: &str, write: fn(&mut String, f64)) -> Cow<'_, str> {
    let Ok(number) = value.parse::<f64>() else { return Cow::Borrowed(value) };
    let mut text = String::new();
    write(&mut text, number);
    Cow::Owned(text)
}

impl Source for Target {
    fn select(
        &self,
        matchers: &[Matcher],
        start_ms: i64,
        end_ms: i64,
        step_ms: i64,
    ) -> Result<Vec<SeriesPoints>, SelectError> {
        let (mut found, rest) =
            self.ask(matchers, |store, own| store.select(own, start_ms, end_ms, step_ms))?;
        found.iter_mut().for_each(|series| series.labels = self.as_scraped(&series.labels));
        found.retain(|series| is_wanted(&series.labels, &rest));
        Ok(joined(found))
    }

    fn series(
        &self,
        matchers: &[Matcher],
        start_ms: i64,
        end_ms: i64,
    ) -> Result<Vec<Labels>, SelectError> {
        let (found, rest) = self.ask(matchers, |store, own| store.series(own, start_ms, end_ms))?;
        let found = found.iter().map(|labels| self.as_scraped(labels));
        let found: BTreeSet<_> = found.filter(|labels| is_wanted(labels, &rest)).collect();
        Ok(found.into_iter().collect())
    }
}

/// Sorts series by their labels, and merges series whose labels differ in the store but are equal
/// as scraped. That happens, for example, when the program gets a constant label `job` with the
/// value that it had by default.
fn joined(series: Vec<SeriesPoints>) -> Vec<SeriesPoints> {
    let mut by_labels: BTreeMap<Labels, Vec<Point>> = BTreeMap::new();
    for SeriesPoints { labels, points } in series {
        by_labels.entry(labels).or_default().extend(points);
    }
    let joined = by_labels.into_iter().map(|(labels, mut points)| {
        if !points.is_sorted_by(|one, next| one.time_ms < next.time_ms) {
            points.sort_by_key(|point| (point.time_ms, is_stale(point.value)));
            points.dedup_by_key(|point| point.time_ms);
        }
        SeriesPoints { labels, points }
    });
    joined.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(op: MatchOp, value: &str, bound: &str) -> bool {
        let matcher = Matcher::new("le", op, value).unwrap();
        is_wanted(&Labels::new([("le", bound)]), &[matcher])
    }

    #[test]
    fn a_bound_may_be_asked_for_in_either_form() {
        for (value, bound) in [
            ("1", "1.0"),
            ("1.0", "1.0"),
            ("+Inf", "+Inf"),
            ("0.25", "0.25"),
            ("1e+06", "1e+06"),
            ("1000000", "1e+06"),
        ] {
            assert!(matches(MatchOp::Equal, value, bound), "{value} {bound}");
            assert!(!matches(MatchOp::NotEqual, value, bound), "{value} {bound}");
        }
        assert!(matches(MatchOp::Regex, "1|5", "5.0") && !matches(MatchOp::NotRegex, "1|5", "5.0"));
        assert!(!matches(MatchOp::Equal, "2", "1.0") && matches(MatchOp::NotEqual, "2", "1.0"));
    }

    #[test]
    fn series_that_differ_in_the_store_only_are_one() {
        let series = |name: &str, times: [i64; 2]| SeriesPoints {
            labels: Labels::new([("__name__", name)]),
            points: times.map(|time_ms| Point { time_ms, value: 1.0 }).to_vec(),
        };
        let found = joined(vec![series("b", [7, 9]), series("a", [1, 2]), series("b", [3, 7])]);
        let times: Vec<Vec<i64>> = found
            .iter()
            .map(|series| series.points.iter().map(|point| point.time_ms).collect())
            .collect();
        assert_eq!(times, [vec![1, 2], vec![3, 7, 9]]);
    }

    #[test]
    fn own_labels_come_before_those_of_the_target() {
        let target = Target::new(MetricsCollector::new());
        let labels = target.as_scraped(&Labels::new([("job", "mail"), ("le", "5"), ("x", "5")]));
        assert_eq!(
            (labels.get("job"), labels.get("le"), labels.get("x")),
            (Some("mail"), Some("5.0"), Some("5"))
        );
        assert!(labels.get("instance").is_some_and(|name| !name.is_empty()));
    }
}
