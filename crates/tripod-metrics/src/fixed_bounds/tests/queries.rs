//! The ten most usual queries of a histogram, for two processes whose latencies change over time.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use tripod_testing::wait_until;

use crate::negotiate::Format;
use crate::oracle::{self, Prometheus};
use crate::push::{HttpTransport, QueueLimits, Step};
use crate::remote_write::RemoteWriter;
use crate::{Family, Histogram, MetricsCollector, protobuf};

/// The process, the round in which it answers the requests, their route, their seconds and their
/// number. The first rounds are idle, because a busy machine can lose a scrape.
const REQUESTS: [(&str, usize, &str, f64, usize); 6] = [
    ("a", 6, "health", 0.001, 200),
    ("a", 7, "item", 0.012, 300),
    ("b", 7, "item", 0.1, 50),
    ("b", 8, "item", 0.012, 140),
    ("b", 9, "export", 3.0, 10),
    ("a", 10, "health", 0.0001, 300),
];

/// Enough samples that `rate` extrapolates each process by nearly the same factor.
const ROUNDS: usize = 24;

/// Each query for classic buckets, the same for native histograms, and the true answer. `JOB`
/// stands for a matcher.
const QUANTILES: [(&str, &str, f64); 6] = [
    (
        "histogram_quantile(0.25, sum by (le) (rate(request_seconds_bucket{JOB}[5m])))",
        "histogram_quantile(0.25, sum(rate(request_seconds{JOB}[5m])))",
        0.0001,
    ),
    (
        "histogram_quantile(0.9, sum by (le) (rate(request_seconds_bucket{JOB}[5m])))",
        "histogram_quantile(0.9, sum(rate(request_seconds{JOB}[5m])))",
        0.012,
    ),
    (
        "histogram_quantile(0.97, sum by (le) (increase(request_seconds_bucket{JOB}[1h])))",
        "histogram_quantile(0.97, sum(increase(request_seconds{JOB}[1h])))",
        0.1,
    ),
    (
        "histogram_quantile(0.995, sum by (le) (request_seconds_bucket{JOB}))",
        "histogram_quantile(0.995, sum(request_seconds{JOB}))",
        3.0,
    ),
    (
        "min(histogram_quantile(0.5, sum by (le, route) (rate(request_seconds_bucket{JOB}[5m]))))",
        "min(histogram_quantile(0.5, sum by (route) (rate(request_seconds{JOB}[5m]))))",
        0.0001,
    ),
    (
        "max(histogram_quantile(0.9, sum by (le, process) (rate(request_seconds_bucket{JOB}[5m]))))",
        "max(histogram_quantile(0.9, sum by (process) (rate(request_seconds{JOB}[5m]))))",
        0.1,
    ),
];

/// Like `QUANTILES`: the number of requests, the mean, the share of fast requests, and the Apdex
/// score.
const RATIOS: [(&str, &str, f64); 4] = [
    ("sum(request_seconds_count{JOB})", "histogram_count(sum(request_seconds{JOB}))", 1000.0),
    (
        "sum(rate(request_seconds_sum{JOB}[5m])) / sum(rate(request_seconds_count{JOB}[5m]))",
        "histogram_sum(sum(rate(request_seconds{JOB}[5m]))) / histogram_count(sum(rate(request_seconds{JOB}[5m])))",
        0.04051,
    ),
    (
        "sum(rate(request_seconds_bucket{JOB,le='0.25'}[5m])) / sum(rate(request_seconds_count{JOB}[5m]))",
        "histogram_fraction(0, 0.25, sum(rate(request_seconds{JOB}[5m])))",
        0.99,
    ),
    (
        "(sum(rate(request_seconds_bucket{JOB,le='0.0078125'}[5m])) + sum(rate(request_seconds_bucket{JOB,le='0.03125'}[5m]))) \
         / 2 / sum(rate(request_seconds_count{JOB}[5m]))",
        "(histogram_fraction(0, 0.0078125, sum(rate(request_seconds{JOB}[5m]))) \
         + histogram_fraction(0, 0.03125, sum(rate(request_seconds{JOB}[5m])))) / 2",
        0.72,
    ),
];

struct Process {
    name: String,
    metrics: MetricsCollector,
    seconds: Family<Histogram>,
    round: usize,
}

impl Process {
    fn new(way: &str, name: &str) -> Self {
        let builder = MetricsCollector::builder().constant_label("way", way);
        Self::of(name, builder.constant_label("process", name).build().unwrap())
    }

    fn of(name: &str, metrics: MetricsCollector) -> Self {
        let seconds = metrics.histogram("request_seconds", "Time.").labels(["route"]);
        let seconds = seconds.exponential(3).register().unwrap();
        Self { name: name.to_owned(), metrics, seconds, round: 0 }
    }

    fn next_round(&mut self) -> &MetricsCollector {
        for (_, round, route, seconds, count) in REQUESTS.iter().filter(|it| it.0 == self.name) {
            let series = self.seconds.with(&[route]).unwrap();
            (0..*count).filter(|_| *round == self.round).for_each(|_| series.observe(*seconds));
        }
        self.round += 1;
        &self.metrics
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Buckets {
    Classic,
    Native,
}

fn check_queries(prometheus: &Prometheus, way: &str, buckets: Buckets) {
    let check = |(classic, native, truth): (&str, &str, f64), factor_max: f64| {
        let query = if buckets == Buckets::Classic { classic } else { native };
        let query = query.replace("JOB", &format!("way='{way}'"));
        let found = prometheus.value(&query);
        assert!((found / truth).max(truth / found) <= factor_max, "{query}: {found}, not {truth}");
    };
    let bucket_width = if buckets == Buckets::Classic { 2.0 } else { 1.1 };
    QUANTILES.into_iter().for_each(|query| check(query, bucket_width));
    RATIOS.into_iter().for_each(|query| check(query, 1.1));
}

/// Serves a page for each path `/FORMAT/PROCESS`, and returns the configuration that scrapes them
/// all.
fn serve_pages() -> String {
    let processes = Mutex::new(HashMap::new());
    let (port, requests) = oracle::serve(move |request| {
        let path = request.head.split(' ').nth(1).unwrap();
        let (way, name) = path[1..].split_once('/').unwrap();
        let mut processes = processes.lock().unwrap();
        let process = processes.entry(path.to_owned()).or_insert_with(|| Process::new(way, name));
        let metrics = process.next_round();
        let (format, page) = match way {
            "text" => (Format::Text, metrics.encode_text().into_bytes()),
            "openmetrics" => (Format::OpenMetrics, metrics.encode_openmetrics().into_bytes()),
            _ => (Format::Protobuf, protobuf::encode(&metrics.snapshot())),
        };
        (format!("HTTP/1.1 200 OK\r\nContent-Type: {}", format.content_type()), page)
    });
    std::thread::spawn(move || requests.into_iter().for_each(drop));
    let jobs = ["text", "openmetrics", "protobuf"].map(|way| ["a", "b"].map(|name| (way, name)));
    let job = |(way, name): &(&str, &str)| {
        format!(
            "- {{job_name: {way}-{name}, metrics_path: /{way}/{name}, \
             static_configs: [{{targets: ['127.0.0.1:{port}']}}]}}\n"
        )
    };
    let jobs: String = jobs.as_flattened().iter().map(job).collect();
    format!("global:\n  scrape_interval: 500ms\nscrape_configs:\n{jobs}")
}

/// Pushes all rounds of both processes, and returns the number of refusals.
fn push_rounds(
    prometheus: &Prometheus,
    way: &str,
    configure: fn(RemoteWriter<HttpTransport>) -> RemoteWriter<HttpTransport>,
) -> usize {
    let url = format!("http://127.0.0.1:{}/api/v1/write", prometheus.port);
    let begun = SystemTime::now() - Duration::from_secs(ROUNDS as u64 + 1);
    let mut refusals = 0;
    for name in ["a", "b"] {
        let transport = HttpTransport::new(tripod_testing::DEADLINE);
        let writer = RemoteWriter::new(&url, QueueLimits::default(), transport);
        let mut writer = configure(writer.label("way", way).label("process", name));
        let mut process = Process::of(name, MetricsCollector::new());
        let mut delivered = 0;
        for round in 0..ROUNDS {
            let mut snapshot = process.next_round().snapshot();
            snapshot.time = begun + Duration::from_secs(round as u64);
            writer.push(&snapshot);
            loop {
                match writer.step(Instant::now()) {
                    Step::Idle => break,
                    Step::Delivered => delivered += 1,
                    Step::Rejected { .. } => refusals += 1,
                    step => panic!("{step:?}"),
                }
            }
        }
        assert_eq!(delivered, ROUNDS);
    }
    refusals
}

#[test]
fn prometheus_answers_rightly_for_each_format_of_the_page() {
    let Some(prometheus) = Prometheus::with("sums", &serve_pages(), &[oracle::NATIVE]) else {
        return;
    };
    let complete = format!("count(count_over_time(up[5m]) >= {ROUNDS}) or vector(0)");
    wait_until(|| prometheus.value(&complete) == 6.0);
    check_queries(&prometheus, "text", Buckets::Classic);
    check_queries(&prometheus, "openmetrics", Buckets::Classic);
    check_queries(&prometheus, "protobuf", Buckets::Native);
}

#[test]
fn prometheus_answers_rightly_after_remote_write() {
    let Some(prometheus) = Prometheus::start("pushed-sums", None) else { return };
    assert_eq!(push_rounds(&prometheus, "native", |writer| writer), 0);
    check_queries(&prometheus, "native", Buckets::Native);
    assert_eq!(push_rounds(&prometheus, "classic", RemoteWriter::classic_histograms), 0);
    check_queries(&prometheus, "classic", Buckets::Classic);
}

#[test]
fn a_prometheus_without_native_histograms_gets_classic_ones_after_one_refusal() {
    let Some(prometheus) = Prometheus::with("plain-sums", "", &[]) else { return };
    assert_eq!(push_rounds(&prometheus, "pushed", |writer| writer), 2, "one for each process");
    check_queries(&prometheus, "pushed", Buckets::Classic);
}
