//! The bytes per tick of the live stream, if some of many series change. Nothing is timed, and the
//! results are deterministic.

use std::fmt::Write as _;

use fastrand::Rng;
use tripod_metrics::stream::{Decoder, Encoder, FamilyInfo, Frame, Kind, Number};
use tripod_metrics::{Counter, Gauge, MetricsCollector};

use super::workload::{PAGE_LABELS, PAGE_NAME_TOTAL, page_labels};
use crate::error::BenchError;
use crate::report::{self, thousands};
use crate::series::Series;
use crate::target::Target;

/// The maximum median size of a tick.
const TICK_BYTES_MAX: f64 = 5_000.0;

const COUNTERS: usize = 7_000;
const GAUGES: usize = 3_000;
/// The number of series that change per tick: a tenth.
const CHANGED: usize = 1_000;
const TICKS: usize = 30;

/// Changes series tick by tick; returns a table and the target.
///
/// # Errors
/// If the decoded stream differs from the content of the collector.
pub(crate) fn measure() -> Result<(String, Vec<Target>), BenchError> {
    let mut process = Process::new();
    let mut decoder = Decoder::new();
    process.tick();
    apply(&mut decoder, &process.encoder.key_frame())?;
    let mut frames = Vec::new();
    let mut pages = Vec::new();
    let mut texts = Vec::new();
    for _ in 0..TICKS {
        let changes = process.change();
        let frame = process.tick();
        apply(&mut decoder, &frame)?;
        check(&decoder, &process)?;
        frames.push(frame.bytes.len() as f64);
        pages.push(process.metrics.encode_text().len() as f64);
        texts.push(changes.len() as f64);
    }
    let rows = [
        ("tripod, delta frame", Series::new(frames)),
        ("text page", Series::new(pages)),
        ("JSON of the changes", Series::new(texts)),
    ];
    let text = format!(
        "live stream: bytes per tick, {} series of which {} change, median of {TICKS} ticks\n{}   \
         A key frame, which a subscriber gets first, has {} bytes.\n\n",
        thousands((COUNTERS + GAUGES) as u64),
        thousands(CHANGED as u64),
        table(&rows),
        thousands(process.encoder.key_frame().bytes.len() as u64),
    );
    let target = Target::at_most("live stream: bytes per tick", rows[0].1.median(), TICK_BYTES_MAX);
    Ok((text, vec![target]))
}

fn table(rows: &[(&str, Series)]) -> String {
    let header = ["", "bytes", "min", "max", "spread"].map(str::to_owned).to_vec();
    let rows = rows.iter().map(|(name, series)| {
        std::iter::once((*name).to_owned()).chain(report::cells(series, 0)).collect()
    });
    report::table(&std::iter::once(header).chain(rows).collect::<Vec<_>>())
}

/// Counters of events and gauges with two decimals, as in a typical process.
struct Process {
    metrics: MetricsCollector,
    counters: Vec<Counter>,
    gauges: Vec<Gauge>,
    encoder: Encoder,
    /// The IDs in the stream of the counters, and then of the gauges.
    ids: Vec<u32>,
    time_ms: i64,
    random: Rng,
}

impl Process {
    fn new() -> Self {
        const GOOD: &str = "a good description";
        let metrics = MetricsCollector::new();
        let counters = metrics.counter(PAGE_NAME_TOTAL, "Requests.").labels(PAGE_LABELS);
        let counters = counters.max_series(COUNTERS).register().expect(GOOD);
        let gauges = metrics.gauge("load_ratio", "Load.").labels(PAGE_LABELS);
        let gauges = gauges.max_series(GAUGES).register().expect(GOOD);
        let random = Rng::with_seed(20_261_124);
        let mut encoder = Encoder::new(1);
        let mut ids = Vec::new();
        for (name, help, kind, count, zero) in [
            (PAGE_NAME_TOTAL, "Requests.", Kind::Counter, COUNTERS, Number::Whole(0)),
            ("load_ratio", "Load.", Kind::Gauge, GAUGES, Number::Float(0.0)),
        ] {
            for values in (0..count).map(page_labels) {
                let family = FamilyInfo { name, help, unit: None, kind };
                let labels = PAGE_LABELS.into_iter().zip(values.iter().map(String::as_str));
                ids.push(encoder.add(family, labels, zero).expect("room for the series"));
            }
        }
        Self {
            metrics,
            counters: (0..COUNTERS)
                .map(|number| counters.with(&page_labels(number).each_ref().map(|v| v.as_str())))
                .collect::<Result<_, _>>()
                .expect("two values for two labels"),
            gauges: (0..GAUGES)
                .map(|number| gauges.with(&page_labels(number).each_ref().map(|v| v.as_str())))
                .collect::<Result<_, _>>()
                .expect("two values for two labels"),
            encoder,
            ids,
            time_ms: 0,
            random,
        }
    }

    /// Gives all values to the encoder, as a sampler does every second.
    fn tick(&mut self) -> Frame {
        let counts = self.counters.iter().map(|counter| Number::Whole(counter.get()));
        let levels = self.gauges.iter().map(|gauge| Number::Float(gauge.get()));
        let values: Vec<_> = self.ids.iter().copied().zip(counts.chain(levels)).collect();
        self.time_ms += 1000;
        self.encoder.tick(self.time_ms, &values)
    }

    /// Changes a tenth of the series; returns the changes as JSON.
    fn change(&mut self) -> String {
        let mut json = String::from("[");
        let every = (COUNTERS + GAUGES) / CHANGED;
        for changed in 0..CHANGED {
            let number = changed * every + self.random.usize(..every);
            let (name, index, value) = self.change_one(number);
            let [path, pod] = page_labels(index);
            let comma = if changed > 0 { "," } else { "" };
            write!(
                json,
                "{comma}{{\"name\":\"{name}\",\"labels\":{{\"path\":\"{path}\",\
                 \"pod\":\"{pod}\"}},\"value\":{value}}}"
            )
            .expect("a string takes all that is written");
        }
        json.push(']');
        json
    }

    fn change_one(&mut self, number: usize) -> (&'static str, usize, String) {
        if let Some(counter) = self.counters.get(number) {
            counter.add(1 + self.random.u64(..500));
            return (PAGE_NAME_TOTAL, number, counter.get().to_string());
        }
        let gauge = &self.gauges[number - COUNTERS];
        // Never the current value, which would not be a change.
        gauge.set(gauge.get().trunc() + 1.0 + self.random.u64(..100) as f64 / 100.0);
        ("load_ratio", number - COUNTERS, gauge.get().to_string())
    }
}

fn apply(decoder: &mut Decoder, frame: &Frame) -> Result<(), BenchError> {
    decoder.apply(&frame.bytes).map_err(|error| differs(error.to_string()))
}

/// Checks that the decoder has the current values.
fn check(decoder: &Decoder, process: &Process) -> Result<(), BenchError> {
    let mut counted = 0.0;
    let mut level = 0.0;
    let mut series = 0;
    for view in decoder.series() {
        match view.family.name {
            PAGE_NAME_TOTAL => counted += view.value.as_f64(),
            "load_ratio" => level += view.value.as_f64(),
            _ => continue,
        }
        series += 1;
    }
    let expected_counted: u64 = process.counters.iter().map(Counter::get).sum();
    let expected_level: f64 = process.gauges.iter().map(Gauge::get).sum();
    let is_near = (level - expected_level).abs() < 1e-6;
    if series == COUNTERS + GAUGES && counted == expected_counted as f64 && is_near {
        return Ok(());
    }
    Err(differs(format!(
        "{series} series with sums {counted} and {level}, not {expected_counted} and {expected_level}"
    )))
}

fn differs(how: String) -> BenchError {
    BenchError::Differs { command: "the decoder of the stream".to_owned(), how }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_frame_is_found_out() {
        let mut process = Process::new();
        let mut decoder = Decoder::new();
        process.tick();
        apply(&mut decoder, &process.encoder.key_frame()).expect("a key frame");
        check(&decoder, &process).expect("the same state");
        process.change();
        check(&decoder, &process).expect_err("a tick behind");
        process.tick();
        process.change();
        let second = process.tick();
        apply(&mut decoder, &second).expect_err("the first was lost");
    }
}
