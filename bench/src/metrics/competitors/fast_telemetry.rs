//! The crate `fast-telemetry`: each value has a padded atomic for each shard, and a thread's number
//! chooses the shard.

use std::hint::black_box;
use std::sync::Arc;

use ::fast_telemetry::{
    Counter, DynamicCounter, DynamicCounterSeries, Histogram, LabelEnum, LabeledCounter,
    PrometheusExport, SampledTimer,
};

use crate::contender::{Contender, Side};
use crate::machine;
use crate::metrics::page::Page;
use crate::metrics::workload::{
    Around, BOUNDS, METHODS, PAGE_LABELS, PAGE_NAME_TOTAL, STATUSES, page_labels,
};

const NAME: &str = "fast-telemetry";

/// A shard for each processor, as the crate's README advises.
fn shards() -> usize {
    machine::processors().get()
}

/// The crate records whole numbers.
fn nanoseconds(seconds: f64) -> u64 {
    (seconds * 1e9) as u64
}

/// A typed counter has only one label, so each pair of method and status is one of its values.
#[derive(Debug, Clone, Copy)]
struct Request {
    method: usize,
    status: usize,
}

impl LabelEnum for Request {
    const CARDINALITY: usize = METHODS.len() * STATUSES.len();
    const LABEL_NAME: &'static str = "request";

    fn as_index(self) -> usize {
        self.method * STATUSES.len() + self.status
    }

    fn from_index(index: usize) -> Self {
        Self { method: index / STATUSES.len(), status: index % STATUSES.len() }
    }

    /// Only an export asks for this, and this counter is never exported.
    fn variant_name(self) -> &'static str {
        STATUSES[self.status]
    }
}

pub(crate) fn counter() -> Contender {
    let counter = Arc::new(Counter::new(shards()));
    let shared = Arc::clone(&counter);
    let prepare = move || {
        let counter = Arc::clone(&shared);
        move |_| black_box(&*counter).inc()
    };
    Contender::new(NAME, Side::Competitor, prepare).recording(move || counter.sum() as u64)
}

pub(crate) fn typed_labels() -> Contender {
    let counters = Arc::new(LabeledCounter::<Request>::new(shards()));
    let shared = Arc::clone(&counters);
    let prepare = move || {
        let counters = Arc::clone(&shared);
        let requests = Around::label_pairs(|method, status| Request { method, status });
        move |number| black_box(&*counters).inc(*black_box(requests.get(number)))
    };
    Contender::new(NAME, Side::Competitor, prepare).recording(move || counters.sum_all() as u64)
}

pub(crate) fn text_labels() -> Contender {
    let counters = Arc::new(DynamicCounter::new(shards()));
    let shared = Arc::clone(&counters);
    let prepare = move || {
        let counters = Arc::clone(&shared);
        let pairs = Around::label_pairs(|method, status| {
            (METHODS[method].to_owned(), STATUSES[status].to_owned())
        });
        move |number| {
            let (method, status) = black_box(pairs.get(number));
            black_box(&*counters).inc(&[("method", method), ("status", status)]);
        }
    };
    Contender::new(NAME, Side::Competitor, prepare).recording(move || counters.sum_all() as u64)
}

pub(crate) fn histogram() -> Contender {
    let histogram = Arc::new(Histogram::new(&BOUNDS.map(nanoseconds), shards()));
    let shared = Arc::clone(&histogram);
    let prepare = move || {
        let histogram = Arc::clone(&shared);
        let values = Around::observations().map(nanoseconds);
        move |number| black_box(&*histogram).record(*values.get(number))
    };
    Contender::new(NAME, Side::Competitor, prepare).recording(move || histogram.count())
}

/// With a stride of 1 it times every call, as the others do.
pub(crate) fn timer() -> Contender {
    let timer = Arc::new(SampledTimer::new(&BOUNDS.map(nanoseconds), shards(), 1));
    let shared = Arc::clone(&timer);
    let prepare = move || {
        let timer = Arc::clone(&shared);
        move |_| drop(black_box(black_box(&*timer).start()))
    };
    Contender::new(NAME, Side::Competitor, prepare).recording(move || timer.sample_count())
}

pub(crate) fn page(series: usize, recorded: &[usize]) -> Page {
    let counters = DynamicCounter::with_max_series(shards(), 2 * series);
    let counter = |number: usize| {
        let [path, pod] = &page_labels(number);
        counters.series(&[(PAGE_LABELS[0], path), (PAGE_LABELS[1], pod)])
    };
    for number in 0..series {
        counter(number).add(number as isize);
    }
    let handles = Vec::from_iter(recorded.iter().map(|number| counter(*number)));
    Page::new(NAME, Side::Competitor)
        .encoded_by(move |page| {
            // The page is empty, so both conversions are free, and its capacity is reused.
            let mut text = String::from_utf8(std::mem::take(page)).expect("a page is text");
            counters.export_prometheus(&mut text, PAGE_NAME_TOTAL, "Requests.");
            *page = text.into_bytes();
        })
        .recorded_by(handles, DynamicCounterSeries::inc)
}
