//! Splits a snapshot into single numbers, as in the text format: a histogram into `_bucket`, `_sum`
//! and `_count`, a summary into quantiles, `_sum` and `_count`.
//!
//! The live stream and remote-write use it. Remote-write also has messages for exponential
//! histograms.

use tripod_frames::Number;

use crate::fixed_bounds;
use crate::number::write_float;
use crate::snapshot::{HistogramSnapshot, SummarySnapshot, Value};

/// One number of a series.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    pub(crate) part: SamplePart,
    pub(crate) number: Number,
}

/// Which part of its series a number is, such as a bucket or the sum.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum SamplePart {
    /// The value of a counter or gauge.
    Value,
    /// The number of values up to a bound.
    Bucket(f64),
    Quantile(f64),
    Sum,
    Count,
}

impl SamplePart {
    /// The suffix that this part adds to the name of the family.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Value | Self::Quantile(_) => "",
            Self::Bucket(_) => "_bucket",
            Self::Sum => "_sum",
            Self::Count => "_count",
        }
    }

    /// The name of the label that this part adds to the series, and the label's value as a number.
    pub(crate) fn label(self) -> Option<(&'static str, f64)> {
        match self {
            Self::Bucket(bound) => Some(("le", bound)),
            Self::Quantile(quantile) => Some(("quantile", quantile)),
            Self::Value | Self::Sum | Self::Count => None,
        }
    }

    /// The name of the label that this part adds to the series, and the label's value as text.
    /// `text` is the buffer for the value.
    pub(crate) fn label_text(self, text: &mut String) -> Option<(&'static str, &str)> {
        let (name, value) = self.label()?;
        text.clear();
        write_float(text, value);
        Some((name, text))
    }
}

/// Calls `each` for every number of a series of the family `name`.
///
/// An exponential histogram is converted to classic buckets, as in the text format.
pub(crate) fn for_each(name: &str, value: &Value, mut each: impl FnMut(Sample)) {
    let mut plain = |number| each(Sample { part: SamplePart::Value, number });
    match value {
        Value::Counter(count) => plain(Number::Whole(*count)),
        Value::FloatCounter(value) | Value::Gauge(value) => plain(Number::Float(*value)),
        Value::Histogram(histogram) => for_each_bucket(histogram, each),
        Value::Exponential(histogram) => {
            for_each_bucket(&fixed_bounds::of_snapshot(name, histogram), each);
        }
        Value::Summary(summary) => for_each_quantile(summary, each),
    }
}

fn for_each_bucket(histogram: &HistogramSnapshot, mut each: impl FnMut(Sample)) {
    for (bound, count) in &histogram.buckets {
        each(Sample { part: SamplePart::Bucket(*bound), number: Number::Whole(*count) });
    }
    each_total(histogram.sum, histogram.count, each);
}

fn for_each_quantile(summary: &SummarySnapshot, mut each: impl FnMut(Sample)) {
    for (quantile, value) in &summary.quantiles {
        each(Sample { part: SamplePart::Quantile(*quantile), number: Number::Float(*value) });
    }
    each_total(summary.sum, summary.count, each);
}

/// Calls `each` with the sum of all values, and then with their count.
fn each_total(sum: f64, count: u64, mut each: impl FnMut(Sample)) {
    each(Sample { part: SamplePart::Sum, number: Number::Float(sum) });
    each(Sample { part: SamplePart::Count, number: Number::Whole(count) });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(value: &Value) -> Vec<String> {
        let mut texts = Vec::new();
        for_each("wait", value, |sample| {
            let (mut text, Sample { part, number }) = (String::new(), sample);
            texts.push(format!("{} {:?} {number:?}", part.suffix(), part.label_text(&mut text)));
        });
        texts
    }

    #[test]
    fn a_summary_has_quantiles_sum_and_count() {
        let summary = SummarySnapshot {
            quantiles: vec![(0.5, 1.25), (0.99, f64::NAN)],
            count: 3,
            sum: 4.0,
            ..SummarySnapshot::default()
        };
        assert_eq!(
            texts(&Value::Summary(summary)),
            [
                " Some((\"quantile\", \"0.5\")) Float(1.25)",
                " Some((\"quantile\", \"0.99\")) Float(NaN)",
                "_sum None Float(4.0)",
                "_count None Whole(3)",
            ]
        );
    }
}
