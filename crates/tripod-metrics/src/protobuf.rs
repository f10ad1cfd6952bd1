//! The Prometheus protobuf format: `io.prometheus.client.MetricFamily` messages, each preceded by
//! its length (<https://github.com/prometheus/client_model>).
//!
//! It is the only format with native histograms: exponential ones are written with their schema and
//! at most [`NATIVE_BUCKETS_MAX`] buckets. They also have the classic buckets of the text formats,
//! for a scraper that stores no native histograms. Counters are doubles, so values above 2^53 are
//! rounded; the text formats are exact. Prometheus before 2.50 ignores creation times, and takes an
//! empty native histogram for a classic one.

use crate::fixed_bounds;
use crate::snapshot::{
    Exemplar, ExponentialSnapshot, FamilySnapshot, HistogramSnapshot, Kind, SeriesSnapshot,
    Snapshot, SummarySnapshot, Value,
};
use crate::snapshot::{NATIVE_BUCKETS_MAX, spans};
use crate::wire::{MessageWriter, put_delimited};

/// The `Content-Type` of [`encode`]d bytes.
pub(crate) const PROTOBUF_CONTENT_TYPE: &str = "application/vnd.google.protobuf; \
                                         proto=io.prometheus.client.MetricFamily; \
                                         encoding=delimited";

/// Writes all families of a snapshot.
#[must_use]
pub(crate) fn encode(snapshot: &Snapshot) -> Vec<u8> {
    let mut out = Vec::new();
    for family in &snapshot.families {
        put_delimited(&mut out, |message| write_family(message, family));
    }
    out
}

fn write_family(message: &mut MessageWriter<'_>, family: &FamilySnapshot) {
    message.text(1, &family.name);
    message.text(2, &family.help);
    message.uint(
        3,
        match family.kind {
            Kind::Counter => 0,
            Kind::Gauge => 1,
            Kind::Summary => 2,
            Kind::Histogram => 4,
        },
    );
    for series in &family.series {
        message.message(4, |message| write_series(message, &family.name, series));
    }
    if let Some(unit) = &family.unit {
        message.text(5, unit);
    }
}

fn write_series(message: &mut MessageWriter<'_>, name: &str, series: &SeriesSnapshot) {
    write_labels(message, &series.labels);
    match &series.value {
        Value::Counter(count) => write_counter(message, series, *count as f64),
        Value::FloatCounter(value) => write_counter(message, series, *value),
        Value::Gauge(value) => message.message(2, |message| message.double(1, *value)),
        Value::Summary(summary) => message.message(4, |message| {
            write_summary(message, summary);
            message.timestamp(4, series.created);
        }),
        Value::Histogram(histogram) => message.message(7, |message| {
            write_classic(message, histogram);
            message.timestamp(15, series.created);
        }),
        Value::Exponential(histogram) => message.message(7, |message| {
            write_classic(message, &fixed_bounds::of_snapshot(name, histogram));
            write_native(message, &histogram.clone().reduce_to(NATIVE_BUCKETS_MAX));
            message.timestamp(15, series.created);
        }),
    }
}

fn write_labels(message: &mut MessageWriter<'_>, labels: &[(String, String)]) {
    for (name, value) in labels {
        message.message(1, |message| {
            message.text(1, name);
            message.text(2, value);
        });
    }
}

fn write_counter(message: &mut MessageWriter<'_>, series: &SeriesSnapshot, value: f64) {
    message.message(3, |message| {
        message.double(1, value);
        if let Some(exemplar) = &series.exemplar {
            message.message(2, |message| write_exemplar(message, exemplar));
        }
        message.timestamp(3, series.created);
    });
}

fn write_summary(message: &mut MessageWriter<'_>, summary: &SummarySnapshot) {
    message.uint(1, summary.count);
    message.double(2, summary.sum);
    for (quantile, value) in &summary.quantiles {
        message.message(3, |message| {
            message.double(1, *quantile);
            message.double(2, *value);
        });
    }
}

fn write_classic(message: &mut MessageWriter<'_>, histogram: &HistogramSnapshot) {
    message.uint(1, histogram.count);
    message.double(2, histogram.sum);
    for (index, (bound, count)) in histogram.buckets.iter().enumerate() {
        let exemplar = histogram.exemplars.iter().find(|(bucket, _)| *bucket == index);
        message.message(3, |message| {
            message.uint(1, *count);
            message.double(2, *bound);
            if let Some((_, exemplar)) = exemplar {
                message.message(3, |message| write_exemplar(message, exemplar));
            }
        });
    }
}

/// Writes the fields that a native histogram has beyond those of a classic one.
fn write_native(message: &mut MessageWriter<'_>, histogram: &ExponentialSnapshot) {
    message.sint(5, histogram.schema.into());
    message.double(6, histogram.zero_threshold);
    message.uint(7, histogram.zero_count);
    let negative = spans(&histogram.negative);
    let mut positive = spans(&histogram.positive);
    if negative.spans.is_empty() && positive.spans.is_empty() {
        // An empty span marks a native histogram without buckets.
        positive.spans.push((0, 0));
    }
    for (field, spans) in [(9, negative), (12, positive)] {
        for (offset, length) in &spans.spans {
            message.message(field, |message| {
                message.sint(1, (*offset).into());
                message.uint(2, (*length).into());
            });
        }
        message.packed_sint(field + 1, &spans.deltas);
    }
    for exemplar in &histogram.exemplars {
        message.message(16, |message| write_exemplar(message, exemplar));
    }
}

fn write_exemplar(message: &mut MessageWriter<'_>, exemplar: &Exemplar) {
    write_labels(message, &exemplar.labels);
    message.double(2, exemplar.value);
    message.timestamp(3, exemplar.time);
}

#[cfg(test)]
mod tests;
