//! Summaries: quantiles over sliding windows.

use std::time::Duration;

use crate::definition::SeriesType;
use crate::exponential::{Distribution, Scale};
use crate::histogram::observe_exponential;
use crate::series::{SeriesRef, WindowedSummary};
use crate::snapshot::SummarySnapshot;
use crate::sync::Arc;

/// The default quantiles of a summary.
pub(crate) const DEFAULT_QUANTILES: [f64; 4] = [0.5, 0.9, 0.99, 0.999];

/// The default windows of a summary: 10 s, 1 min and 5 min.
pub(crate) const DEFAULT_WINDOWS: [Duration; 3] =
    [Duration::from_secs(10), Duration::from_secs(60), Duration::from_secs(300)];

/// Computes quantiles of the values within sliding windows, and the sum and count since creation.
///
/// A quantile is the value of nearest rank, with an error of at most 1.93 %, for absolute values
/// from 2^-64 to 2^64 (5e-20 to 1.8e19); smaller ones count as 0, larger ones as 2^64. Each value
/// is recorded once for all windows. Windows advance in steps, so they cover up to two fifths more
/// than their length. The first summary of a collector starts a thread that advances them.
///
/// An observation costs as much as an observation of a [`Histogram`](crate::Histogram). NaN is
/// dropped and counted in `tripod_metrics_observations_dropped_total`. An infinite value is left
/// out of the sum.
///
/// # Examples
/// ```
/// # use std::time::Duration;
/// # use tripod_metrics::MetricsCollector;
/// let metrics = MetricsCollector::new();
/// let seconds = metrics.register_summary("run_seconds", "Runs.")?;
/// for value in 1..=1000 {
///     seconds.observe(f64::from(value));
/// }
/// let p99 = seconds.quantile(0.99, Duration::from_secs(60)).expect("it has values");
/// assert!((p99 - 990.0).abs() < 0.02 * 990.0);
/// # Ok::<(), tripod_metrics::RegisterError>(())
/// ```
#[derive(Clone)]
pub struct Summary {
    series: Arc<WindowedSummary>,
    held: SeriesRef,
}

impl Summary {
    pub(crate) fn new(series: Arc<WindowedSummary>, held: SeriesRef) -> Self {
        Self { series, held }
    }

    /// Records one value; NaN is dropped.
    #[inline]
    pub fn observe(&self, value: f64) {
        let shared = &self.held.set.shared;
        if shared.ticker.is_off() {
            self.series.advance(shared.now_ms());
        }
        observe_exponential(shared, &self.series.distribution, value);
    }

    /// Returns a quantile (0 to 1) of the values within the shortest declared window that is at
    /// least `window` long, or within the longest one.
    ///
    /// Returns `None` if the window is empty, or `quantile` is out of range.
    #[must_use]
    pub fn quantile(&self, quantile: f64, window: Duration) -> Option<f64> {
        if !(0.0..=1.0).contains(&quantile) {
            return None;
        }
        let windows = windows(&self.held.set.definition.shape);
        let place = windows.partition_point(|own| *own < window).min(windows.len() - 1);
        let within = self.series.within(self.held.set.shared.now_ms(), place);
        let value = within.quantile(quantile, Scale::of_summaries());
        (within.count() > 0).then_some(value)
    }

    /// Returns the declared quantiles of every window, with the sum and count since creation.
    #[must_use]
    pub fn snapshot(&self) -> SummarySnapshot {
        let set = &self.held.set;
        summary_snapshot(&set.definition.shape, &self.series, set.shared.now_ms())
    }
}

impl std::fmt::Debug for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Distribution { sum, .. } = self.series.distribution.read();
        f.debug_struct("Summary").field("sum", &sum).finish_non_exhaustive()
    }
}

fn windows(shape: &SeriesType) -> &[Duration] {
    match shape {
        SeriesType::Summary(summary) => &summary.windows,
        _ => &DEFAULT_WINDOWS,
    }
}

/// Reads a summary as it is exported.
pub(crate) fn summary_snapshot(
    shape: &SeriesType,
    series: &WindowedSummary,
    now_ms: u64,
) -> SummarySnapshot {
    let (state, within) = series.read(now_ms);
    let scale = Scale::of_summaries();
    let quantiles = match shape {
        SeriesType::Summary(summary) => &summary.quantiles[..],
        _ => &[],
    };
    let of = |within: &Distribution| -> Vec<(f64, f64)> {
        quantiles.iter().map(|q| (*q, within.quantile(*q, scale))).collect()
    };
    let by_window: Vec<_> = windows(shape).iter().copied().zip(within.iter().map(of)).collect();
    let (window, quantiles) = by_window.last().cloned().unwrap_or_default();
    SummarySnapshot { window, quantiles, by_window, count: state.count(), sum: state.sum }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::MetricsCollector;

    #[test]
    fn a_snapshot_has_the_quantiles_of_every_window() {
        let seconds = Arc::new(AtomicU64::new(1000));
        let clock = Arc::clone(&seconds);
        let now = move || UNIX_EPOCH + Duration::from_secs(clock.load(Ordering::SeqCst));
        let metrics = MetricsCollector::builder().clock(now).build().unwrap();
        let windows = [10, 60].map(Duration::from_secs);
        let builder = metrics.summary("run_seconds", "Runs.").quantiles([0.5]).windows(windows);
        let summary = builder.register().unwrap().plain();
        (0..10).for_each(|_| summary.observe(1.0));
        for _ in 0..30 {
            seconds.fetch_add(1, Ordering::SeqCst);
        }
        (0..9).for_each(|_| summary.observe(100.0));
        let snapshot = summary.snapshot();
        let near = |found: f64, wanted: f64| (found - wanted).abs() < 0.02 * wanted;
        let [(short, of_short), (long, of_long)] = &snapshot.by_window[..] else {
            panic!("{snapshot:?}")
        };
        assert_eq!([*short, *long], windows);
        assert!(near(of_short[0].1, 100.0) && near(of_long[0].1, 1.0), "{snapshot:?}");
        assert_eq!((snapshot.window, &snapshot.quantiles), (windows[1], of_long));
        assert_eq!((snapshot.count, snapshot.sum), (19, 910.0));
    }
}
