//! The code that both text formats share, and the iteration over the series of a family.
//!
//! Names and labels are validated at registration, because one invalid line would make a scraper
//! reject the whole page. The label text of a series is written once and copied to each page, so a
//! line costs one copy, one sum and a few digits.

mod openmetrics;
mod text;

pub(crate) use openmetrics::OpenMetrics;
pub(crate) use text::Text004;

use crate::cells::SlotReader;
use crate::definition::{Definition, SeriesType};
use crate::histogram::read_classic;
use crate::reading::ObserverReading;
use crate::series::{Cell, SeriesSet, SeriesView, ValueView};
use crate::snapshot::{Exemplar, HistogramSnapshot, Kind, SummarySnapshot};
use crate::summary::summary_snapshot;
use crate::sync::Ordering;
use crate::{fixed_bounds, number};

/// The `Content-Type` of the text format 0.0.4.
pub const TEXT_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The `Content-Type` of the OpenMetrics format.
pub const OPENMETRICS_CONTENT_TYPE: &str =
    "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The last line of an OpenMetrics page.
pub(crate) const OPENMETRICS_END: &str = "# EOF\n";

/// The number of series written before the lock of their family is briefly released.
const SERIES_PER_LOCK: usize = 1024;

/// The bytes that a counter's line needs after its labels: a brace and a space, up to 20 digits,
/// and a line feed.
const LINE_END_BYTES: usize = 2 + 20 + 1;

/// The differences between the text formats.
pub(crate) trait Format {
    /// Writes the lines before the first series of a family.
    fn header(out: &mut String, definition: &Definition);
    /// Writes a bound or quantile within quotes.
    fn bound(out: &mut String, bound: f64);
    /// Whether the format has creation times.
    const SHOWS_CREATED: bool;
    /// Whether exemplars are written.
    const SHOWS_EXEMPLARS: bool;
    /// Whether sums and quantiles below 0, and the sum and count of histograms with negative
    /// bounds, may be written. OpenMetrics forbids them.
    const SHOWS_NEGATIVE: bool;
}

/// The data that all lines of one family share.
struct Family<'a> {
    definition: &'a Definition,
    /// The beginning of a line with labels: `name{constant="x",` or `name{`.
    prefix: String,
    constant: &'a str,
}

/// Writes a family, or nothing if it has no series. `flush` receives the text whenever no lock is
/// held.
pub(crate) fn write_family<F: Format, E>(
    out: &mut String,
    set: &SeriesSet,
    constant: &str,
    flush: &mut impl FnMut(&mut String) -> Result<(), E>,
) -> Result<(), E> {
    let definition = &set.definition;
    let observed = set.ask_observers();
    let now_ms = set.shared.now_ms();
    let mut prefix = format!("{}{{", definition.name);
    prefix.push_str(constant);
    prefix.push_str(if constant.is_empty() { "" } else { "," });
    let family = Family { definition, prefix, constant };
    let mut sums = SlotReader::new(&set.shared.cells);
    let mut is_first = true;
    let mut from = Some(0);
    while let Some(start) = from {
        sums.forget();
        from = set.visit(start, SERIES_PER_LOCK, &observed, |view| {
            if std::mem::take(&mut is_first) {
                F::header(out, definition);
            }
            write_series::<F>(out, &family, set, &mut sums, view, now_ms);
        });
        flush(out)?;
    }
    Ok(())
}

#[inline]
fn write_series<F: Format>(
    out: &mut String,
    family: &Family<'_>,
    set: &SeriesSet,
    sums: &mut SlotReader<'_>,
    view: SeriesView<'_>,
    now_ms: u64,
) {
    let line = Line { family, labels: view.labels };
    match (&view.value, &family.definition.shape) {
        (ValueView::Cell(Cell::Slot(slot)), SeriesType::Counter) => {
            line.start(out);
            number::write_whole(out, sums.bits(*slot));
            end_counter::<F>(out, set, view.id.position);
        }
        _ => write_other::<F>(out, &line, set, sums, &view, now_ms),
    }
    if F::SHOWS_CREATED && set.shared.shows_created && family.definition.kind() != Kind::Gauge {
        line.start_suffixed(out, "_created");
        number::write_seconds(out, view.created_ms);
        out.push('\n');
    }
}

/// Writes a series of any type except integer counters, which have a fast path.
fn write_other<F: Format>(
    out: &mut String,
    line: &Line<'_>,
    set: &SeriesSet,
    sums: &mut SlotReader<'_>,
    view: &SeriesView<'_>,
    now_ms: u64,
) {
    let shape = &line.family.definition.shape;
    match &view.value {
        ValueView::Observed(ObserverReading::Count(count)) => {
            line.start(out);
            number::write_whole(out, *count);
            out.push('\n');
        }
        ValueView::Observed(ObserverReading::Value(value)) => line.write_float(out, *value),
        ValueView::Cell(Cell::Gauge(bits)) => {
            line.write_float(out, f64::from_bits(bits.load(Ordering::Relaxed)));
        }
        ValueView::Cell(Cell::Slot(slot)) => match shape {
            SeriesType::Classic(bounds) => {
                let snapshot = read_classic(&set.shared, bounds, *slot);
                let exemplars = exemplars::<F>(set, view.id.position);
                write_histogram::<F>(out, line, &snapshot, &exemplars);
            }
            _ => {
                line.start(out);
                number::write_float(out, f64::from_bits(sums.bits(*slot)));
                end_counter::<F>(out, set, view.id.position);
            }
        },
        ValueView::Cell(Cell::Exponential(series)) => {
            let (name, schema) = (&line.family.definition.name, series.scale().schema());
            let snapshot = fixed_bounds::of_distribution(name, &series.read(), schema);
            write_histogram::<F>(out, line, &snapshot, &[]);
        }
        ValueView::Cell(Cell::Summary(series)) => {
            write_summary::<F>(out, line, &summary_snapshot(shape, series, now_ms));
        }
    }
}

/// Ends the line of a counter, with its exemplar if the format supports them.
#[inline]
fn end_counter<F: Format>(out: &mut String, set: &SeriesSet, position: u32) {
    if F::SHOWS_EXEMPLARS
        && let Some((_, exemplar)) = set.exemplars.of(position).first()
    {
        openmetrics::write_exemplar(out, exemplar);
    }
    out.push('\n');
}

fn exemplars<F: Format>(set: &SeriesSet, position: u32) -> Vec<(i32, Exemplar)> {
    if F::SHOWS_EXEMPLARS { set.exemplars.of(position) } else { Vec::new() }
}

fn write_histogram<F: Format>(
    out: &mut String,
    line: &Line<'_>,
    snapshot: &HistogramSnapshot,
    exemplars: &[(i32, Exemplar)],
) {
    for (bucket, (bound, count)) in snapshot.buckets.iter().enumerate() {
        line.start_bound::<F>(out, "_bucket", "le", *bound);
        number::write_whole(out, *count);
        let exemplar = exemplars.iter().find(|(at, _)| usize::try_from(*at) == Ok(bucket));
        if let Some((_, exemplar)) = exemplar {
            openmetrics::write_exemplar(out, exemplar);
        }
        out.push('\n');
    }
    let is_positive = snapshot.buckets.first().is_none_or(|(bound, _)| *bound >= 0.0);
    if F::SHOWS_NEGATIVE || is_positive && snapshot.sum >= 0.0 {
        write_sum(out, line, snapshot.sum);
        write_count(out, line, snapshot.count);
    }
}

fn write_summary<F: Format>(out: &mut String, line: &Line<'_>, snapshot: &SummarySnapshot) {
    let is_shown = |value: f64| F::SHOWS_NEGATIVE || value.is_nan() || value >= 0.0;
    for (quantile, value) in snapshot.quantiles.iter().filter(|(_, value)| is_shown(*value)) {
        line.start_bound::<F>(out, "", "quantile", *quantile);
        number::write_float(out, *value);
        out.push('\n');
    }
    if F::SHOWS_NEGATIVE || snapshot.sum >= 0.0 {
        write_sum(out, line, snapshot.sum);
    }
    write_count(out, line, snapshot.count);
}

fn write_sum(out: &mut String, line: &Line<'_>, sum: f64) {
    line.start_suffixed(out, "_sum");
    number::write_float(out, sum);
    out.push('\n');
}

fn write_count(out: &mut String, line: &Line<'_>, count: u64) {
    line.start_suffixed(out, "_count");
    number::write_whole(out, count);
    out.push('\n');
}

/// The lines of one series.
struct Line<'a> {
    family: &'a Family<'a>,
    labels: &'a str,
}

impl Line<'_> {
    /// Writes `name{labels} `, for counters and gauges.
    #[inline]
    fn start(&self, out: &mut String) {
        let Family { definition, prefix, .. } = self.family;
        if self.labels.is_empty() {
            self.start_suffixed_with(out, &definition.name, "");
            return;
        }
        out.reserve(prefix.len() + self.labels.len() + LINE_END_BYTES);
        out.push_str(prefix);
        out.push_str(self.labels);
        out.push_str("} ");
    }

    /// Writes the whole line of a gauge or an observed counter.
    fn write_float(&self, out: &mut String, number: f64) {
        self.start(out);
        number::write_float(out, number);
        out.push('\n');
    }

    /// Writes `name_suffix{labels} `; the name is the OpenMetrics family name.
    fn start_suffixed(&self, out: &mut String, suffix: &str) {
        self.start_suffixed_with(out, self.family.definition.family_name(), suffix);
    }

    fn start_suffixed_with(&self, out: &mut String, name: &str, suffix: &str) {
        out.push_str(name);
        out.push_str(suffix);
        let is_labelled = self.open_labels(out);
        out.push_str(if is_labelled { "} " } else { " " });
    }

    /// Writes `name_suffix{labels,le="bound"} `.
    fn start_bound<F: Format>(&self, out: &mut String, suffix: &str, label: &str, bound: f64) {
        out.push_str(&self.family.definition.name);
        out.push_str(suffix);
        let is_labelled = self.open_labels(out);
        out.push(if is_labelled { ',' } else { '{' });
        out.push_str(label);
        out.push_str("=\"");
        F::bound(out, bound);
        out.push_str("\"} ");
    }

    /// Writes `{labels` without the closing brace. Without labels, writes nothing and returns
    /// false.
    fn open_labels(&self, out: &mut String) -> bool {
        let parts = [self.family.constant, self.labels];
        let mut is_open = false;
        for part in parts.into_iter().filter(|part| !part.is_empty()) {
            out.push(if is_open { ',' } else { '{' });
            out.push_str(part);
            is_open = true;
        }
        is_open
    }
}
