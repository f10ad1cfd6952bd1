//! Sums up the history of the metrics by kind: how many leases have ended, how, and after how long.
//!
//! It subtracts the stored totals itself. PromQL's `increase` would miss the first count of a
//! series, and so the one failure of a nightly task, and all that a server has counted between the
//! last step and a restart.

use std::collections::BTreeMap;

use tripod_api::{EndedLeases, KindHistory, KindWork, Time};
use tripod_history::{
    MatchOp, Matcher, NAME_LABEL, Point, SelectError, SeriesPoints, Source, is_stale,
};

const LEASES: &str = "tripod_queue_kind_leases_total";
const SECONDS: &str = "tripod_queue_kind_seconds_total";
const MEMORY: &str = "tripod_serve_kind_memory_peak_bytes";
const START: &str = "process_start_time_seconds";

/// The approximate number of periods in a range.
const PERIODS: i64 = 60;
/// The distances of the stored points, by their age. Periods are multiples of these, or a steady
/// rate would look like a sawtooth.
const STORED_STEPS_MS: [i64; 3] = [1_000, 15_000, 300_000];
/// Within this time, a running server stores a point of each series.
const POINT_WITHIN_MS: i64 = 2 * STORED_STEPS_MS[2];

/// The leases that have ended from `from_ms` to `now_ms`.
pub(crate) fn read(
    source: &dyn Source,
    from_ms: i64,
    now_ms: i64,
) -> Result<KindHistory, SelectError> {
    let select = |name, from_ms, step_ms| {
        let matcher = Matcher::new(NAME_LABEL, MatchOp::Equal, name).expect("it is no pattern");
        source.select(&[matcher], from_ms - POINT_WITHIN_MS, now_ms, step_ms)
    };
    let starts = select(START, from_ms, 0)?;
    let first = starts.iter().flat_map(|it| &it.points).find(|it| !is_stale(it.value));
    let since_ms = first.map_or(from_ms, beginning_ms).clamp(from_ms, now_ms - 1);
    let (step_ms, ends) = period_ends(now_ms - from_ms, since_ms, now_ms);
    let mut kinds = BTreeMap::<String, Vec<EndedLeases>>::new();
    for name in [LEASES, SECONDS, MEMORY] {
        for SeriesPoints { labels, points } in select(name, since_ms, step_ms)? {
            let kind = labels.get("kind").unwrap_or_default().to_owned();
            let periods = kinds.entry(kind).or_insert_with(|| vec![Default::default(); ends.len()]);
            let mut before = 0;
            for Point { time_ms, value } in points {
                // A series that has ended begins again at 0, as after a restart.
                let total = if name == SECONDS { value * 1000.0 } else { value }.round() as u64;
                let increase = total.checked_sub(before).unwrap_or(total);
                before = total;
                if time_ms > since_ms && !is_stale(value) {
                    let period = &mut periods[ends.partition_point(|end_ms| *end_ms < time_ms)];
                    match (name, labels.get("outcome")) {
                        (MEMORY, _) => {
                            period.memory_peak_bytes = period.memory_peak_bytes.max(Some(total))
                        }
                        (SECONDS, _) => period.duration_ms += increase,
                        (_, Some("succeeded")) => period.succeeded += increase,
                        (_, Some("failed")) => period.failed += increase,
                        _ => period.released += increase,
                    }
                }
            }
        }
    }
    let kinds =
        kinds.into_iter().map(|(name, periods)| KindWork { name, total: sum(&periods), periods });
    let time = |ms: i64| Time::from_ms(ms.unsigned_abs());
    Ok(KindHistory {
        since: time(since_ms),
        period_ends: ends.into_iter().map(time).collect(),
        kinds: kinds.filter(|kind| kind.total.count() > 0).collect(),
    })
}

/// When the history begins, given its `first` point of the server's start time. If it begins long
/// after that start, older points were dropped, and the first totals are only a base.
fn beginning_ms(first: &Point) -> i64 {
    let start_ms = (first.value * 1000.0) as i64;
    if first.time_ms - start_ms < POINT_WITHIN_MS {
        start_ms.min(first.time_ms - 1)
    } else {
        first.time_ms
    }
}

/// The length of a period, and the ends of all. A short period would show as a false peak, so the
/// first and the last have between a half and one and a half times that length.
fn period_ends(range_ms: i64, since_ms: i64, now_ms: i64) -> (i64, Vec<i64>) {
    let wanted_ms = range_ms / PERIODS;
    let unit_ms = STORED_STEPS_MS.into_iter().rfind(|ms| *ms <= wanted_ms);
    let step_ms = unit_ms.map_or(STORED_STEPS_MS[0], |ms| wanted_ms / ms * ms);
    let steps = (since_ms + step_ms / 2) / step_ms + 1..=(now_ms - step_ms / 2) / step_ms;
    (step_ms, steps.map(|step| step * step_ms).chain([now_ms]).collect())
}

fn sum(periods: &[EndedLeases]) -> EndedLeases {
    EndedLeases {
        succeeded: periods.iter().map(|it| it.succeeded).sum(),
        failed: periods.iter().map(|it| it.failed).sum(),
        released: periods.iter().map(|it| it.released).sum(),
        duration_ms: periods.iter().map(|it| it.duration_ms).sum(),
        memory_peak_bytes: periods.iter().filter_map(|it| it.memory_peak_bytes).max(),
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use tripod_history::{ColumnKind, Labels, Store, StoreConfig};

    use super::*;

    /// Records a server that has started at the second `start`, and lets a task fail each second.
    fn serve(store: &Store, start: i64, seconds: RangeInclusive<i64>) {
        let failures = [(NAME_LABEL, LEASES), ("kind", "ocr"), ("outcome", "failed")];
        let failures = store.column(&Labels::new(failures), ColumnKind::Cumulative);
        let started = store.column(&Labels::new([(NAME_LABEL, START)]), ColumnKind::Gauge);
        for second in seconds.clone() {
            let points = [(failures, (second - start) as f64), (started, start as f64)];
            store.append(second * 1000, &points).unwrap();
            store.maintain(second * 1000).unwrap();
        }
        [failures, started].into_iter().for_each(|it| store.retire(it, seconds.end() * 1000));
    }

    fn failures(store: &Store, from: i64, now: i64) -> (u64, Vec<u64>) {
        let history = read(store, from * 1000, now * 1000).unwrap();
        assert_eq!(history.kinds[0].periods.len(), history.period_ends.len());
        (
            history.kinds[0].total.failed,
            history.kinds[0].periods.iter().map(|it| it.failed).collect(),
        )
    }

    #[test]
    fn every_lease_counts_once_through_restarts_even_if_the_new_total_overtakes_the_old() {
        let store = Store::in_memory(StoreConfig::default()).unwrap();
        serve(&store, 90_000, 90_001..=90_003);
        serve(&store, 90_004, 90_010..=100_004);
        serve(&store, 100_010, 100_011..=100_020);
        assert_eq!(failures(&store, 100_020 - 86_400, 100_020).0, 3 + 10_000 + 10);
        let (total, periods) = failures(&store, 96_000, 99_600);
        assert_eq!((total, periods), (3_600, vec![60; 60]));
    }

    #[test]
    fn where_the_history_was_cut_the_first_total_is_only_a_base() {
        let store = Store::in_memory(StoreConfig::default()).unwrap();
        serve(&store, 1_000, 90_000..=90_100);
        assert_eq!(failures(&store, 89_200, 90_100).0, 100);
    }
}
