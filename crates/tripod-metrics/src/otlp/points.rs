//! The data points of OTLP, one per series. Field numbers differ between types of points.

use tripod_encoding::varint;

use super::{EXPONENTIAL_BUCKETS_MAX, write_attributes};
use crate::snapshot::{
    Exemplar, ExponentialSnapshot, HistogramSnapshot, SeriesSnapshot, SummarySnapshot, Value,
};
use crate::wire::{MessageWriter, unix_nanos};

pub(super) fn write(point: &mut MessageWriter<'_>, series: &SeriesSnapshot, time_nanos: u64) {
    let attributes_field = match series.value {
        Value::Histogram(_) => 9,
        Value::Exponential(_) => 1,
        _ => 7,
    };
    write_attributes(point, attributes_field, &series.labels);
    if !matches!(series.value, Value::Gauge(_)) {
        point.fixed64(2, unix_nanos(series.created) as u64);
    }
    point.fixed64(3, time_nanos);
    match &series.value {
        Value::Counter(count) => write_count(point, *count),
        Value::FloatCounter(value) | Value::Gauge(value) => point.double(4, *value),
        Value::Histogram(histogram) => write_histogram(point, histogram),
        Value::Exponential(histogram) => {
            let histogram = histogram.clone().reduce_to_width(EXPONENTIAL_BUCKETS_MAX);
            write_exponential(point, &histogram);
        }
        Value::Summary(summary) => write_summary(point, summary),
    }
    if let Some(exemplar) = &series.exemplar {
        point.message(5, |message| write_exemplar(message, exemplar));
    }
}

/// Writes a counter's value as an exact integer. OTLP's integers are signed, so a value of 2^63 or
/// more is written as a double.
fn write_count(point: &mut MessageWriter<'_>, count: u64) {
    if count <= i64::MAX as u64 {
        point.fixed64(6, count);
    } else {
        point.double(4, count as f64);
    }
}

fn write_histogram(point: &mut MessageWriter<'_>, histogram: &HistogramSnapshot) {
    let mut below = 0;
    let own_counts = histogram
        .buckets
        .iter()
        .map(|(_, cumulative)| cumulative - std::mem::replace(&mut below, *cumulative));
    let own_counts: Vec<u64> = own_counts.collect();
    let bounds = histogram.buckets.iter().map(|(bound, _)| *bound);
    let finite: Vec<f64> = bounds.filter(|bound| *bound < f64::INFINITY).collect();
    point.fixed64(4, histogram.count);
    let has_negative = histogram.buckets.iter().any(|(bound, count)| *bound < 0.0 && *count > 0);
    write_sum(point, histogram.sum, has_negative);
    point.packed(6, &own_counts, |out, count| out.extend_from_slice(&count.to_le_bytes()));
    point.packed(7, &finite, |out, bound| out.extend_from_slice(&bound.to_le_bytes()));
    for (_, exemplar) in &histogram.exemplars {
        point.message(8, |message| write_exemplar(message, exemplar));
    }
}

/// Writes the sum of a histogram, unless it includes negative values. The specification asks for
/// that, since receivers treat the sum as a counter.
fn write_sum(point: &mut MessageWriter<'_>, sum: f64, has_negative: bool) {
    if !has_negative && sum >= 0.0 {
        point.double(5, sum);
    }
}

fn write_exponential(point: &mut MessageWriter<'_>, histogram: &ExponentialSnapshot) {
    point.fixed64(4, histogram.count);
    write_sum(point, histogram.sum, !histogram.negative.is_empty());
    point.sint(6, histogram.schema.into());
    point.fixed64(7, histogram.zero_count);
    for (field, buckets) in [(8, &histogram.positive), (9, &histogram.negative)] {
        if let (Some((first, _)), Some((last, _))) = (buckets.first(), buckets.last()) {
            let mut counts = vec![0; (last - first) as usize + 1];
            for (index, count) in buckets {
                counts[(index - first) as usize] = *count;
            }
            point.message(field, |message| {
                // OTLP identifies a bucket by its lower bound, the snapshot by its upper bound.
                message.sint(1, i64::from(*first) - 1);
                message.packed(2, &counts, |out, count| varint::put(out, *count));
            });
        }
    }
    for exemplar in &histogram.exemplars {
        point.message(11, |message| write_exemplar(message, exemplar));
    }
    point.double(14, histogram.zero_threshold);
}

fn write_summary(point: &mut MessageWriter<'_>, summary: &SummarySnapshot) {
    point.fixed64(4, summary.count);
    point.double(5, summary.sum);
    for (quantile, value) in &summary.quantiles {
        point.message(6, |message| {
            message.double(1, *quantile);
            message.double(2, *value);
        });
    }
}

/// The labels `trace_id` and `span_id` become the OTLP trace fields if they are valid IDs.
fn write_exemplar(message: &mut MessageWriter<'_>, exemplar: &Exemplar) {
    message.fixed64(2, unix_nanos(exemplar.time) as u64);
    message.double(3, exemplar.value);
    for label in &exemplar.labels {
        let id = match label.0.as_str() {
            "trace_id" => hex(&label.1, 16).map(|id| (5, id)),
            "span_id" => hex(&label.1, 8).map(|id| (4, id)),
            _ => None,
        };
        match id {
            Some((field, id)) => message.bytes(field, &id),
            None => write_attributes(message, 7, std::slice::from_ref(label)),
        }
    }
}

/// Decodes an ID of `length` bytes from hexadecimal.
fn hex(digits: &str, length: usize) -> Option<Vec<u8>> {
    if digits.len() != 2 * length || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    (0..length).map(|at| u8::from_str_radix(&digits[2 * at..2 * at + 2], 16).ok()).collect()
}
