//! Pushes metrics by OTLP over HTTP, with protobuf bodies
//! (<https://opentelemetry.io/docs/specs/otlp/>).
//!
//! Counters become cumulative monotonic sums; histograms become OTLP histograms, exponential ones
//! exponential histograms; gauges and summaries keep their type. Names stay as registered, to match
//! those of the metrics page. Units become UCUM units if possible (`seconds` becomes `s`).
//!
//! There is no gRPC and no delta temporality, and partial-success responses are not evaluated.
//! Counters above 2^63 are rounded.
//!
//! The crate `opentelemetry-otlp` (0.33.1) accepts only the SDK's own data types, which have no
//! public constructors, so every value would have to be recorded a second time.
//! `opentelemetry-proto` needs 12 more packages, so only tests use it.
//!
//! # Examples
//! ```no_run
//! use std::time::Instant;
//! use tripod_metrics::otlp::OtlpPusher;
//! use tripod_metrics::push::{HttpTransport, QueueLimits, Step};
//! # let metrics = tripod_metrics::MetricsCollector::new();
//!
//! let url = "http://127.0.0.1:4318/v1/metrics";
//! let resource = [("service.name", "mail"), ("service.instance.id", "mail-1")];
//! let mut pusher =
//!     OtlpPusher::new(url, resource, QueueLimits::default(), HttpTransport::default());
//! pusher.push(&metrics.snapshot()); // every few seconds
//! while let Step::Delivered | Step::Rejected { .. } = pusher.step(Instant::now()) {}
//! ```

mod points;
#[cfg(test)]
mod tests;

use std::time::Instant;

use crate::push::{Pusher, QueueLimits, Step, Transport};
use crate::snapshot::{FamilySnapshot, SeriesSnapshot, Snapshot, Value};
use crate::wire::{self, MessageWriter, unix_nanos};

/// The maximum number of series per request.
const SERIES_PER_REQUEST_MAX: usize = 2000;

/// The maximum number of buckets per sign in an exponential histogram, including empty ones between
/// others. A histogram with more is sent at a lower resolution.
const EXPONENTIAL_BUCKETS_MAX: i32 = 160;

/// The headers required in each request.
const HEADERS: [(&str, &str); 1] = [("Content-Type", "application/x-protobuf")];

/// The OTLP code for values that count from the start of the series, not from the last report.
const TEMPORALITY_CUMULATIVE: u64 = 2;

/// Sends snapshots to an OTLP receiver.
///
/// Requests are retried after status 429, 502, 503 or 504 and when there is no response. Any other
/// error drops the request, as the specification requires.
#[derive(Debug)]
pub struct OtlpPusher<T> {
    resource: Vec<(String, String)>,
    pusher: Pusher<T>,
}

impl<T: Transport> OtlpPusher<T> {
    /// Creates a pusher that posts to `url`, such as `http://127.0.0.1:4318/v1/metrics`.
    ///
    /// `resource` identifies the process. It should include `service.name`, and
    /// `service.instance.id` if several processes share that name.
    #[must_use]
    pub fn new<'a>(
        url: impl Into<String>,
        resource: impl IntoIterator<Item = (&'a str, &'a str)>,
        limits: QueueLimits,
        transport: T,
    ) -> Self {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let is_retryable = |status| matches!(status, 429 | 502 | 503 | 504);
        let headers = HEADERS.map(owned).to_vec();
        Self {
            resource: resource.into_iter().map(owned).collect(),
            pusher: Pusher::new(url, headers, is_retryable, limits, transport),
        }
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
    pub fn push(&mut self, snapshot: &Snapshot) -> usize {
        self.pusher.push(encode(snapshot, &self.resource))
    }

    /// Sends at most one request and waits for the response.
    pub fn step(&mut self, now: Instant) -> Step {
        self.pusher.step(now)
    }
}

/// Encodes a snapshot as `ExportMetricsServiceRequest`s of at most [`SERIES_PER_REQUEST_MAX`]
/// series each. `resource` lists the names and values of the resource attributes.
fn encode(snapshot: &Snapshot, resource: &[(String, String)]) -> Vec<Vec<u8>> {
    let time_nanos = unix_nanos(snapshot.time) as u64;
    let encode_request = |metrics: Vec<Metric<'_>>| {
        let mut body = Vec::new();
        wire::put(&mut body, |request| {
            request.message(1, |message| {
                write_resource_metrics(message, resource, &metrics, time_nanos)
            });
        });
        body
    };
    cut_into_requests(snapshot).into_iter().map(encode_request).collect()
}

/// The series of a family whose values have the same type; never empty.
struct Metric<'a> {
    family: &'a FamilySnapshot,
    series: &'a [SeriesSnapshot],
}

fn cut_into_requests(snapshot: &Snapshot) -> Vec<Vec<Metric<'_>>> {
    let mut requests = Vec::new();
    let mut room = 0;
    for family in &snapshot.families {
        for mut rest in family.series.chunk_by(|a, b| shape(&a.value) == shape(&b.value)) {
            while !rest.is_empty() {
                if room == 0 {
                    requests.push(Vec::new());
                    room = SERIES_PER_REQUEST_MAX;
                }
                let (series, later) = rest.split_at(room.min(rest.len()));
                room -= series.len();
                rest = later;
                if let Some(request) = requests.last_mut() {
                    request.push(Metric { family, series });
                }
            }
        }
    }
    requests
}

/// The number of the field in a `Metric` message that holds values of this type.
fn shape(value: &Value) -> u32 {
    match value {
        Value::Gauge(_) => 5,
        Value::Counter(_) | Value::FloatCounter(_) => 7,
        Value::Histogram(_) => 9,
        Value::Exponential(_) => 10,
        Value::Summary(_) => 11,
    }
}

fn write_resource_metrics(
    message: &mut MessageWriter<'_>,
    resource: &[(String, String)],
    metrics: &[Metric<'_>],
    time_nanos: u64,
) {
    message.message(1, |message| write_attributes(message, 1, resource));
    message.message(2, |message| {
        message.message(1, |scope| {
            scope.text(1, env!("CARGO_PKG_NAME"));
            scope.text(2, env!("CARGO_PKG_VERSION"));
        });
        for metric in metrics {
            message.message(2, |message| write_metric(message, metric, time_nanos));
        }
    });
}

fn write_metric(message: &mut MessageWriter<'_>, metric: &Metric<'_>, time_nanos: u64) {
    let Metric { family, series } = metric;
    message.text(1, &family.name);
    message.text(2, &family.help);
    message.text(3, family.unit.as_deref().map_or("", ucum));
    let shape = shape(&series[0].value);
    message.message(shape, |message| {
        for one in *series {
            message.message(1, |point| points::write(point, one, time_nanos));
        }
        if matches!(shape, 7 | 9 | 10) {
            message.uint(2, TEMPORALITY_CUMULATIVE);
        }
        if shape == 7 {
            message.uint(3, 1); // Monotonic.
        }
    });
}

fn write_attributes(message: &mut MessageWriter<'_>, field: u32, attributes: &[(String, String)]) {
    for (name, value) in attributes {
        message.message(field, |message| {
            message.text(1, name);
            message.message(2, |message| message.text(1, value));
        });
    }
}

/// The UCUM name of a unit, or the unit itself if there is none.
fn ucum(unit: &str) -> &str {
    match unit {
        "seconds" => "s",
        "bytes" => "By",
        "ratio" => "1",
        "celsius" => "Cel",
        "meters" => "m",
        "volts" => "V",
        "amperes" => "A",
        "joules" => "J",
        "grams" => "g",
        other => other,
    }
}
