//! Counts leases by the kind of their task. Users choose the kinds, so only some get series of
//! their own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tripod_metrics::{Counter, Family, FloatCounter, LabelError, MetricsCollector, RegisterError};

use crate::table::{EndedLease, LeaseOutcome};
use crate::time::Timestamp;

const KINDS_MAX: usize = 100;

/// The label of all further kinds.
const OTHERS: &str = "(others)";

/// A kind that has been idle for this long loses its series when a new kind needs the room.
const IDLE: Duration = Duration::from_secs(3_600);

/// How often to look for idle kinds, and how long their series are still exported afterwards.
const SWEEP: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct KindMetrics {
    leases: Family<Counter>,
    seconds: Family<FloatCounter>,
    kinds: BTreeMap<Arc<str>, Series>,
    swept_at: Timestamp,
}

/// The series of a kind, which are exported as long as these handles exist.
#[derive(Debug)]
struct Series {
    succeeded: Counter,
    failed: Counter,
    released: Counter,
    seconds: FloatCounter,
    used_at: Timestamp,
}

impl KindMetrics {
    pub(super) fn register(metrics: &MetricsCollector) -> Result<Self, RegisterError> {
        let leases = metrics.counter("tripod_queue_kind_leases_total", "Leases ended, by how.");
        let seconds = metrics.float_counter(
            "tripod_queue_kind_seconds_total",
            "Time for which ended leases were held.",
        );
        Ok(Self {
            leases: leases.labels(["kind", "outcome"]).idle_timeout(SWEEP).register()?,
            seconds: seconds.labels(["kind"]).idle_timeout(SWEEP).register()?,
            kinds: BTreeMap::new(),
            swept_at: Timestamp::default(),
        })
    }

    pub(super) fn count(&mut self, now: Timestamp, ended: &EndedLease) -> Result<(), LabelError> {
        let series = match self.kinds.get_mut(&ended.kind) {
            Some(series) => series,
            None => self.admit(now, &ended.kind)?,
        };
        match ended.outcome {
            LeaseOutcome::Succeeded => series.succeeded.inc(),
            LeaseOutcome::Failed => series.failed.inc(),
            LeaseOutcome::Released => series.released.inc(),
        }
        series.seconds.add(ended.held_for.as_secs_f64());
        series.used_at = now;
        Ok(())
    }

    /// Creates the series of a new kind if there is room. Otherwise returns the series that all
    /// further kinds share.
    fn admit(&mut self, now: Timestamp, kind: &str) -> Result<&mut Series, LabelError> {
        if self.kinds.len() >= KINDS_MAX && now.since(self.swept_at) >= SWEEP {
            self.kinds.retain(|_, series| now.since(series.used_at) < IDLE);
            self.swept_at = now;
        }
        let kind = if self.kinds.len() < KINDS_MAX { kind } else { OTHERS };
        if !self.kinds.contains_key(kind) {
            let series = Series {
                succeeded: self.leases.with(&[kind, "succeeded"])?,
                failed: self.leases.with(&[kind, "failed"])?,
                released: self.leases.with(&[kind, "released"])?,
                seconds: self.seconds.with(&[kind])?,
                used_at: now,
            };
            self.kinds.insert(kind.into(), series);
        }
        Ok(self.kinds.get_mut(kind).expect("it was just added"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_kinds_share_series_until_idle_ones_give_way() {
        let metrics = MetricsCollector::new();
        let mut kinds = KindMetrics::register(&metrics).unwrap();
        let mut count = |after: Duration, kind: &str| {
            let held_for = Duration::from_secs(2);
            let outcome = LeaseOutcome::Failed;
            let ended = EndedLease { kind: kind.into(), held_for, outcome };
            kinds.count(Timestamp::default() + after, &ended).unwrap();
        };
        (0..150).for_each(|kind| count(Duration::ZERO, &kind.to_string()));
        count(IDLE / 2, "7");
        count(IDLE / 2, "early");
        let text = metrics.encode_text();
        assert_eq!(text.matches("seconds_total{").count(), KINDS_MAX + 1);
        assert!(text.contains("seconds_total{kind=\"(others)\"} 102\n"), "{text}");
        count(IDLE, "late");
        assert_eq!(Vec::from_iter(kinds.kinds.keys().map(|kind| &**kind)), [OTHERS, "7", "late"]);
    }
}
