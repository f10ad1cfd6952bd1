//! Pushes metrics by Prometheus remote-write 1.0
//! (<https://prometheus.io/docs/specs/prw/remote_write_spec/>): protobuf `WriteRequest`s,
//! compressed as a Snappy block.
//!
//! Series have the names of the text format. Exponential histograms are sent as native ones with at
//! most 160 buckets, [if the receiver stores those](RemoteWriter::classic_histograms). Numbers are
//! doubles, so integers above 2^53 are rounded. A series that has
//! disappeared is marked stale, so queries stop returning it at once, or after five minutes if the
//! marker is dropped from the queue. There are no metadata and no creation times, which version 1.0
//! does not provide for. Version 2.0 is not supported.
//!
//! # Examples
//! ```no_run
//! use std::time::Instant;
//! use tripod_metrics::push::{HttpTransport, QueueLimits, Step};
//! use tripod_metrics::remote_write::RemoteWriter;
//! # let metrics = tripod_metrics::MetricsCollector::new();
//!
//! let url = "http://127.0.0.1:9090/api/v1/write";
//! let mut writer = RemoteWriter::new(url, QueueLimits::default(), HttpTransport::default());
//! writer.push(&metrics.snapshot()); // every few seconds
//! while let Step::Delivered | Step::Rejected { .. } = writer.step(Instant::now()) {}
//! ```

use std::collections::HashMap;
use std::time::{Instant, SystemTime};

use crate::push::{PushError, Pusher, QueueLimits, Step, Transport};
use crate::samples::{self, Sample};
use crate::snapshot::{Exemplar, ExponentialSnapshot, SeriesSnapshot, Snapshot, Value};
use crate::snapshot::{NATIVE_BUCKETS_MAX, spans};
use crate::wire::{self, MessageWriter, unix_ms};

/// The maximum number of series per request, as in Prometheus itself.
const SERIES_PER_REQUEST_MAX: usize = 2000;

/// The headers required in each request.
const HEADERS: [(&str, &str); 3] = [
    ("Content-Type", "application/x-protobuf"),
    ("Content-Encoding", "snappy"),
    ("X-Prometheus-Remote-Write-Version", "0.1.0"),
];

/// The bits of the NaN that is sent when a value really is NaN. They differ from the bits of the
/// stale marker.
const NAN_BITS: u64 = 0x7ff8_0000_0000_0001;

/// The NaN that marks a series as stale.
const STALE_BITS: u64 = 0x7ff0_0000_0000_0002;

/// What Prometheus answers to a request with a native histogram, unless it was started with that
/// feature.
const NATIVE_REFUSAL: &str = "native histograms are disabled";

/// Sends snapshots to a remote-write receiver.
///
/// Requests are retried after status 429 or 5xx and when there is no response. Any other error
/// drops the request, as the specification requires. Requests are sent in order, so the receiver
/// gets samples in order.
#[derive(Debug)]
pub struct RemoteWriter<T> {
    pusher: Pusher<T>,
    sent: Sent,
    histograms: Histograms,
    /// The labels that all series get.
    labels: Vec<(String, String)>,
    /// The latest snapshot, until it is known whether the receiver takes its native histograms.
    untried: Option<Snapshot>,
}

/// The form in which exponential histograms are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Histograms {
    /// Native ones, of which the receiver has not taken any yet.
    Untried,
    Native,
    Classic,
}

impl<T: Transport> RemoteWriter<T> {
    /// Creates a writer that posts to `url`, such as `http://127.0.0.1:9090/api/v1/write`.
    #[must_use]
    pub fn new(url: impl Into<String>, limits: QueueLimits, transport: T) -> Self {
        let headers = HEADERS.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let is_retryable = |status| status == 429 || (500..600).contains(&status);
        let pusher = Pusher::new(url, headers, is_retryable, limits, transport);
        Self {
            pusher,
            sent: Sent::default(),
            histograms: Histograms::Untried,
            labels: Vec::new(),
            untried: None,
        }
    }

    /// Adds a label to all series that have no label of this name.
    ///
    /// A scrape gives each series the labels `job` and `instance`, and a push does not. So give
    /// each process its own `instance`, here or as a constant label of its collector. Otherwise the
    /// processes write into the same series.
    #[must_use]
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.push((name.into(), value.into()));
        self
    }

    /// Sends exponential histograms with the `_bucket` series of the text format, instead of as
    /// native histograms.
    ///
    /// Call this if your queries use `_bucket`, or if the receiver drops native histograms in
    /// silence. A Prometheus without native histograms says so in its first response. The writer
    /// then returns [`Step::Rejected`], queues the latest snapshot again, and sends classic buckets
    /// from then on.
    #[must_use]
    pub fn classic_histograms(mut self) -> Self {
        self.histograms = Histograms::Classic;
        self
    }

    /// Authenticates all requests with a token. Blanks and line ends around it are removed, so it
    /// may be the contents of a file.
    #[must_use]
    pub fn bearer_token(mut self, token: &str) -> Self {
        self.pusher.set_bearer_token(token);
        self
    }

    /// Authenticates all requests with a user name and a password, trimmed like a token. Grafana
    /// Cloud expects its token as the password.
    #[must_use]
    pub fn basic_auth(mut self, user: &str, password: &str) -> Self {
        self.pusher.set_basic_auth(user, password);
        self
    }

    /// Adds a header to all requests, such as `X-Scope-OrgID`.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.pusher.add_header(name, value);
        self
    }

    /// Queues the requests for a snapshot. If the queue is full, the oldest are dropped; returns
    /// their number.
    ///
    /// Keeps the labels of all sent series, which take about as many bytes as in the text format,
    /// to mark series that disappear.
    pub fn push(&mut self, snapshot: &Snapshot) -> usize {
        let mut batches = Batches::new(snapshot.time, std::mem::take(&mut self.sent));
        batches.shared_labels.clone_from(&self.labels);
        batches.add_all(snapshot, self.histograms);
        let dropped = self.queue_requests(batches);
        let mut series = snapshot.families.iter().flat_map(|family| &family.series);
        if self.histograms == Histograms::Untried
            && series.any(|it| matches!(it.value, Value::Exponential(_)))
        {
            self.untried = Some(snapshot.clone());
        }
        dropped
    }

    /// Queues stale markers for all series sent so far. Call it before the process ends.
    pub fn end(&mut self, time: SystemTime) {
        let batches = Batches::new(time, std::mem::take(&mut self.sent));
        self.queue_requests(batches);
    }

    fn queue_requests(&mut self, mut batches: Batches) -> usize {
        batches.mark_ended();
        let (bodies, sent) = batches.finish();
        self.sent = sent;
        self.pusher.push(bodies)
    }

    /// Sends at most one request and waits for the response.
    pub fn step(&mut self, now: Instant) -> Step {
        match self.pusher.step(now) {
            Step::Failed { error } | Step::Rejected { error } if is_native_refusal(&error) => {
                self.histograms = Histograms::Classic;
                self.pusher.reject_all(now);
                if let Some(snapshot) = self.untried.take() {
                    // The receiver has no native series to mark as stale.
                    self.sent = Sent::default();
                    self.push(&snapshot);
                }
                Step::Rejected { error }
            }
            Step::Rejected { error: PushError::Status { url, status, mut message } } => {
                if message.contains("out of order sample") || message.contains("duplicate sample") {
                    message += "; if several processes push, give each its own label `instance`";
                }
                Step::Rejected { error: PushError::Status { url, status, message } }
            }
            Step::Delivered if self.pusher.is_idle() && self.untried.take().is_some() => {
                self.histograms = Histograms::Native;
                Step::Delivered
            }
            step => step,
        }
    }
}

fn is_native_refusal(error: &PushError) -> bool {
    matches!(error, PushError::Status { message, .. } if message.contains(NATIVE_REFUSAL))
}

/// Encodes a snapshot as request bodies of at most [`SERIES_PER_REQUEST_MAX`] series each.
#[cfg(test)]
fn encode(snapshot: &Snapshot) -> Vec<Vec<u8>> {
    let mut batches = Batches::new(snapshot.time, Sent::default());
    batches.add_all(snapshot, Histograms::Native);
    batches.finish().0
}

/// The series of the last snapshot, by their encoded labels.
#[derive(Debug, Default)]
struct Sent {
    /// Maps the encoded labels of each series to the last round that included it. Each snapshot is
    /// one round.
    rounds: HashMap<Box<[u8]>, u64>,
    round: u64,
}

/// Splits series into requests.
#[derive(Debug)]
struct Batches {
    time_ms: i64,
    sent: Sent,
    /// The labels that all series get.
    shared_labels: Vec<(String, String)>,
    labels: Vec<u8>,
    series_count: usize,
    current: Vec<u8>,
    bodies: Vec<Vec<u8>>,
}

impl Batches {
    fn new(time: SystemTime, mut sent: Sent) -> Self {
        sent.round += 1;
        Self {
            time_ms: unix_ms(time),
            sent,
            shared_labels: Vec::new(),
            labels: Vec::new(),
            series_count: 0,
            current: Vec::new(),
            bodies: Vec::new(),
        }
    }

    fn add_all(&mut self, snapshot: &Snapshot, histograms: Histograms) {
        for family in &snapshot.families {
            for series in &family.series {
                write_series(self, &family.name, series, histograms);
            }
        }
    }

    fn add(&mut self, labels: &[(&str, &str)], write_rest: impl FnOnce(&mut MessageWriter<'_>)) {
        let mut encoded = std::mem::take(&mut self.labels);
        encoded.clear();
        if self.shared_labels.is_empty() {
            wire::put(&mut encoded, |series| write_labels(series, labels));
        } else {
            let shared = pairs(&self.shared_labels)
                .filter(|(name, _)| labels.iter().all(|own| own.0 != *name));
            let all = sorted(labels.iter().copied().chain(shared));
            wire::put(&mut encoded, |series| write_labels(series, &all));
        }
        match self.sent.rounds.get_mut(&*encoded) {
            Some(round) => *round = self.sent.round,
            None => {
                self.sent.rounds.insert(encoded.as_slice().into(), self.sent.round);
            }
        }
        self.add_encoded(&encoded, write_rest);
        self.labels = encoded;
    }

    fn add_encoded(&mut self, labels: &[u8], write_rest: impl FnOnce(&mut MessageWriter<'_>)) {
        if self.series_count == SERIES_PER_REQUEST_MAX {
            self.cut();
        }
        self.series_count += 1;
        // A request is a sequence of fields, so they can be written separately.
        wire::put(&mut self.current, |request| {
            request.message(1, |series| {
                series.fields(labels);
                write_rest(series);
            });
        });
    }

    /// Marks series as stale if they were in the previous round but are missing from this round.
    fn mark_ended(&mut self) {
        let round = self.sent.round;
        let ended = self.sent.rounds.extract_if(|_, last| *last != round);
        let ended: Vec<Box<[u8]>> = ended.map(|(labels, _)| labels).collect();
        let time_ms = self.time_ms;
        for labels in ended {
            self.add_encoded(&labels, |series| {
                write_sample(series, f64::from_bits(STALE_BITS), time_ms);
            });
        }
    }

    fn cut(&mut self) {
        self.series_count = 0;
        let request = std::mem::take(&mut self.current);
        let body = snap::raw::Encoder::new().compress_vec(&request);
        // Compression fails only for more than 4 GiB, and a request holds at most 2,000 series.
        self.bodies.extend(body.ok());
    }

    fn finish(mut self) -> (Vec<Vec<u8>>, Sent) {
        if self.series_count > 0 {
            self.cut();
        }
        (self.bodies, self.sent)
    }
}

fn write_series(
    batches: &mut Batches,
    name: &str,
    series: &SeriesSnapshot,
    histograms: Histograms,
) {
    let time_ms = batches.time_ms;
    if let Value::Exponential(histogram) = &series.value
        && histograms != Histograms::Classic
    {
        let labels = sorted(pairs(&series.labels).chain([("__name__", name)]));
        let histogram = histogram.clone().reduce_to(NATIVE_BUCKETS_MAX);
        batches.add(&labels, |series| {
            write_exemplars(series, &histogram.exemplars);
            series.message(4, |message| write_native(message, &histogram, time_ms));
        });
        return;
    }
    let mut bucket_index = 0;
    let mut text = String::new();
    samples::for_each(name, &series.value, |Sample { part, number }| {
        let suffix = part.suffix();
        let full_name = format!("{name}{suffix}");
        let named =
            part.label_text(&mut text).into_iter().chain([("__name__", full_name.as_str())]);
        let labels = sorted(pairs(&series.labels).chain(named));
        let exemplar = exemplar_of(series, suffix, &mut bucket_index);
        batches.add(&labels, |series| {
            write_sample(series, with_ordinary_nan(number.as_f64()), time_ms);
            write_exemplars(series, exemplar);
        });
    });
}

/// The exemplar of a counter, or of the next bucket if the sample is a bucket.
fn exemplar_of<'a>(
    series: &'a SeriesSnapshot,
    suffix: &str,
    bucket_index: &mut usize,
) -> Option<&'a Exemplar> {
    let Value::Histogram(histogram) = &series.value else {
        return series.exemplar.as_ref();
    };
    let index = *bucket_index;
    *bucket_index += 1;
    let mut exemplars = histogram.exemplars.iter();
    let found = exemplars.find(|(bucket, _)| suffix == "_bucket" && *bucket == index);
    found.map(|(_, exemplar)| exemplar)
}

fn pairs(labels: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

/// Sorts labels by name, as the receiver requires.
fn sorted<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(&'a str, &'a str)> {
    let mut labels: Vec<_> = labels.collect();
    labels.sort_unstable();
    labels
}

/// Writes the labels that have a value. An empty value means that there is no such label, and the
/// specification forbids sending it.
fn write_labels(message: &mut MessageWriter<'_>, labels: &[(&str, &str)]) {
    for (name, value) in labels.iter().filter(|(_, value)| !value.is_empty()) {
        message.message(1, |message| {
            message.text(1, name);
            message.text(2, value);
        });
    }
}

fn write_sample(series: &mut MessageWriter<'_>, value: f64, time_ms: i64) {
    series.message(2, |message| {
        message.double(1, value);
        message.int(2, time_ms);
    });
}

fn write_exemplars<'a>(
    series: &mut MessageWriter<'_>,
    exemplars: impl IntoIterator<Item = &'a Exemplar>,
) {
    for exemplar in exemplars {
        let labels = sorted(pairs(&exemplar.labels));
        series.message(3, |message| {
            write_labels(message, &labels);
            message.double(2, with_ordinary_nan(exemplar.value));
            message.int(3, unix_ms(exemplar.time));
        });
    }
}

fn write_native(message: &mut MessageWriter<'_>, histogram: &ExponentialSnapshot, time_ms: i64) {
    message.uint(1, histogram.count);
    message.double(3, with_ordinary_nan(histogram.sum));
    message.sint(4, histogram.schema.into());
    message.double(5, histogram.zero_threshold);
    message.uint(6, histogram.zero_count);
    for (field, buckets) in [(8, &histogram.negative), (11, &histogram.positive)] {
        let spans = spans(buckets);
        for (offset, length) in &spans.spans {
            message.message(field, |message| {
                message.sint(1, (*offset).into());
                message.uint(2, (*length).into());
            });
        }
        message.packed_sint(field + 1, &spans.deltas);
    }
    message.int(15, time_ms);
}

/// Replaces any NaN by the ordinary NaN, so that the receiver cannot mistake a value for the stale
/// marker.
fn with_ordinary_nan(value: f64) -> f64 {
    if value.is_nan() { f64::from_bits(NAN_BITS) } else { value }
}

#[cfg(test)]
mod tests;
