//! `tripod::metrics`.

use std::error::Error;
use std::fmt::Display;
use std::hash::Hash;
use std::io;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::Arc;
#[cfg(any(feature = "otlp", feature = "remote-write"))]
use std::time::Instant;
use std::time::{Duration, SystemTime};

#[cfg(any(feature = "otlp", feature = "remote-write"))]
use tripod::metrics::push::{HttpTransport, QueueLimits, RetryQueue, Step};
use tripod::metrics::snapshot::{
    ExponentialSnapshot, HistogramSnapshot, Kind, Snapshot, SummarySnapshot,
};
use tripod::metrics::stream::{Decoder, Encoder, FamilyInfo, Number};
use tripod::metrics::*;

label_enum! {
    /// How a request was made.
    enum Method { Get => "GET", Post => "POST" }
}
label_strings! {
    /// What it was for.
    struct Route(at most 3);
}
label_set! {
    /// What requests are told apart by.
    struct Request { method: Method, route: Route, is_cached: bool }
}

#[test]
fn requests_are_counted_by_typed_labels() {
    let metrics = MetricsCollector::new();
    let requests = metrics.counter("requests_total", "Requests.").labelled_by::<Request>();
    let requests: TypedFamily<Counter, Request> = requests.register().unwrap();
    let (route, is_cached) = (Route::intern("/users"), true);
    requests.get(&Request { method: Method::Post, route, is_cached }).add(7);
    assert_eq!((Method::Get.text(), Route::OTHER.text()), ("GET", "other"));

    let line = "requests_total{method=\"POST\",route=\"/users\",is_cached=\"true\"} 7\n";
    let [mut text, mut openmetrics] = [(); 2].map(|()| String::new());
    metrics.write_text(&mut text).unwrap();
    metrics.write_openmetrics(&mut openmetrics).unwrap();
    assert!(text.contains(line) && openmetrics.contains(line), "{text}{openmetrics}");
}

#[tokio::test]
async fn work_is_timed_and_subscribers_hear_of_it() {
    let metrics = MetricsCollector::new();
    let timer = metrics.timer("work_seconds", "Work.").register().unwrap().plain();
    assert_eq!((timer.time(|| 6 * 7), timer.timed(async { 5 }).await), (42, 5));
    timer.start().stop();
    assert_eq!(timer.completed().snapshot().count, 3);

    let sampler = metrics.sampler().interval(Duration::from_millis(10)).start().unwrap();
    let mut decoder = Decoder::new();
    decoder.apply(&sampler.subscribe().next().await.unwrap()).unwrap();
    assert!(decoder.series().any(|series| series.family.name.starts_with("work_seconds")));
}

#[test]
fn a_stream_can_be_written_by_hand() {
    let mut encoder = Encoder::new(1);
    let family = FamilyInfo { name: "jobs_total", help: "Jobs.", unit: None, kind: Kind::Counter };
    let jobs = encoder.add(family, [("queue", "mail")], Number::Whole(7)).unwrap();
    encoder.tick(1000, &[(jobs, Number::Whole(9))]);
    let series = encoder.series().next().unwrap();
    assert_eq!((series.id, series.value), (jobs, Number::Whole(9)));
    assert_eq!(series.labels().collect::<Vec<_>>(), [("queue", "mail")]);
}

#[cfg(feature = "history")]
#[test]
fn the_past_can_be_asked_for() {
    use tripod::metrics::history::{Store, StoreConfig};

    let metrics = MetricsCollector::new();
    metrics
        .counter("jobs_total", "Jobs.")
        .labels(["kind"])
        .register()
        .unwrap()
        .inc(&["a"])
        .unwrap();
    let store = Arc::new(Store::in_memory(StoreConfig::default()).unwrap());
    let _sampler = metrics.sampler().history(Arc::clone(&store)).start().unwrap();
    assert!(Arc::ptr_eq(&metrics.history().unwrap(), &store));
    let now = SystemTime::now();
    let minute = Duration::from_secs(60);
    let found = metrics.query("jobs_total", &[("kind", "a")], now - minute..=now + minute).unwrap();
    assert_eq!(found[0].points[0].value, 1.0);
}

#[cfg(feature = "http")]
#[tokio::test]
async fn a_server_can_answer_with_the_page() {
    let metrics = MetricsCollector::new();
    let _router = tripod::metrics::http::router(metrics.clone());
    #[cfg(feature = "promql")]
    let _router = tripod::metrics::http::query_router(metrics.clone());
    assert_eq!(tripod::metrics::http::answer(&metrics, &Default::default()).await.status(), 200);
}

#[cfg(feature = "otlp")]
#[test]
fn snapshots_are_pushed_by_a_transport_of_ones_own() {
    use tripod::metrics::otlp::OtlpPusher;
    use tripod::metrics::push::{Response, Transport, TransportError};

    #[derive(Debug)]
    struct Sent;
    impl Transport for Sent {
        fn post(
            &mut self,
            url: &str,
            headers: &[(String, String)],
            body: &[u8],
        ) -> Result<Response, TransportError> {
            assert!(!headers.is_empty() && !body.is_empty(), "{url}");
            Ok(Response { status: 200, ..Response::default() })
        }
    }
    let metrics = MetricsCollector::new();
    metrics.gauge("level", "Level.").register().unwrap().plain().set(1.0);
    let resource = [("service.name", "test")];
    let mut pusher = OtlpPusher::new("http://localhost", resource, QueueLimits::default(), Sent);
    pusher.push(&metrics.snapshot());
    assert_eq!(pusher.step(Instant::now()), Step::Delivered);
}

structs! {
    Rates { time: SystemTime, span: Duration, series: Vec<SeriesRate>, .. }
    SeriesRate { name: String, labels: Vec<(String, String)>, delta: f64, per_second: f64, .. }
    Resumed { series: usize, generation: u64, start: Start, .. }
}

enums! {
    RegisterError {
        InvalidName { name: String },
        CounterName { name: String },
        TotalName { name: String },
        UnitName { name: String, unit: String },
        EmptyHelp { name: String },
        InvalidLabelName { label: String },
        DuplicateLabel { label: String },
        InvalidBuckets { name: String, buckets: Vec<f64> },
        InvalidSchema { name: String, schema: u8 },
        InvalidSummary { name: String, quantiles: Vec<f64>, windows: Vec<Duration> },
        Conflict {
            name: String, existing_name: String, clash: Clash,
            attempted: &'static Location<'static>, existing: &'static Location<'static>
        },
        ..
    }
    Clash { Type, Labels, Buckets, Quantiles, Help, Unit, Lines, .. }
    LabelError {
        Count { family: String, expected: usize, got: usize },
        Observed { family: String, values: Vec<String> },
        SetByHand { family: String, values: Vec<String> },
        ..
    }
    ExemplarError { InvalidLabel { name: String }, TooLong { got: usize }, .. }
    Start {
        Continued,
        First,
        Rebooted,
        GivenUp,
        OtherLabels,
        OtherVersion { version: u32 },
        Copied,
        Damaged { what: String, kept_as: PathBuf },
        ..
    }
    ResumeError {
        Labels(RegisterError),
        InUse { directory: PathBuf, process: Option<u32> },
        Exposed { directory: PathBuf },
        Io { action: &'static str, path: PathBuf, source: io::Error },
        ..
    }
}

traits! {
    Clone {
        MetricsCollector, Counter, FloatCounter, RegisterError, LabelError, ExemplarError,
        Family<Timer>, Gauge, Histogram, Rates, SeriesRate, Resumed, Start, Summary, Timer,
        TypedFamily<Counter, Request>
    }
    Copy { Clash }
    Default { MetricsCollector, MetricsCollectorBuilder }
    Display { Clash, Start }
    Eq { Clash, LabelError, ExemplarError, Resumed, Start }
    Error { RegisterError, LabelError, ExemplarError, ResumeError }
    PartialEq { RegisterError, Rates, SeriesRate }
}

functions! {
    MetricsCollectorBuilder {
        constant_label(Self, &'static str, &'static str) -> Self;
        clock(Self, fn() -> SystemTime) -> Self;
        build(Self) -> Result<MetricsCollector, RegisterError>;
        build_resumed(Self, &'static Path) -> Result<(MetricsCollector, Resumed), ResumeError>;
    }
    MetricsCollector {
        new() -> Self;
        builder() -> MetricsCollectorBuilder;
        counter(&Self, &'static str, &'static str) -> FamilyBuilder<Counter>;
        float_counter(&Self, &'static str, &'static str) -> FamilyBuilder<FloatCounter>;
        gauge(&Self, &'static str, &'static str) -> FamilyBuilder<Gauge>;
        histogram(&Self, &'static str, &'static str) -> FamilyBuilder<Histogram>;
        summary(&Self, &'static str, &'static str) -> FamilyBuilder<Summary>;
        timer(&Self, &'static str, &'static str) -> FamilyBuilder<Timer>;
        encode_text(&Self) -> String;
        encode_openmetrics(&Self) -> String;
        snapshot(&Self) -> Snapshot;
        sampler(&Self) -> SamplerBuilder;
        maintain(&Self) -> usize;
    }
    Counter {
        inc(&Self);
        add(&Self, u64);
        add_with_exemplar(&Self, u64, &[(&str, &str)]) -> Result<(), ExemplarError>;
        get(&Self) -> u64;
    }
    FloatCounter {
        add(&Self, f64);
        get(&Self) -> f64;
    }
    FamilyBuilder<Gauge> {
        labels(Self, [&'static str; 2]) -> Self;
        unit(Self, &'static str) -> Self;
        max_series(Self, usize) -> Self;
        idle_timeout(Self, Duration) -> Self;
        register(Self) -> Result<Family<Gauge>, RegisterError>;
    }
    FamilyBuilder<Histogram> {
        buckets(Self, Vec<f64>) -> Self;
        exponential(Self, u8) -> Self;
    }
    FamilyBuilder<Timer> {
        buckets(Self, Vec<f64>) -> Self;
        exponential(Self, u8) -> Self;
    }
    FamilyBuilder<Summary> {
        quantiles(Self, Vec<f64>) -> Self;
        windows(Self, Vec<Duration>) -> Self;
    }
    TypedFamilyBuilder<Counter, Request> {
        register(Self) -> Result<TypedFamily<Counter, Request>, RegisterError>;
    }
    Family<Timer> {
        with(&Self, &[&str]) -> Result<Timer, LabelError>;
        plain(&Self) -> Timer;
    }
    Family<Counter> {
        inc(&Self, &[&str]) -> Result<(), LabelError>;
        add(&Self, &[&str], u64) -> Result<(), LabelError>;
        observe(&Self, &[&str], fn() -> Option<u64>) -> Result<(), LabelError>;
    }
    Family<FloatCounter> {
        add(&Self, &[&str], f64) -> Result<(), LabelError>;
        observe(&Self, &[&str], fn() -> Option<f64>) -> Result<(), LabelError>;
    }
    Family<Histogram> {
        observe(&Self, &[&str], f64) -> Result<(), LabelError>;
    }
    Family<Summary> {
        observe(&Self, &[&str], f64) -> Result<(), LabelError>;
    }
    Family<Gauge> {
        set(&Self, &[&str], f64) -> Result<(), LabelError>;
        add(&Self, &[&str], f64) -> Result<(), LabelError>;
        observe(&Self, &[&str], fn() -> Option<f64>) -> Result<(), LabelError>;
    }
    Gauge {
        set(&Self, f64);
        add(&Self, f64);
        sub(&Self, f64);
        set_max(&Self, f64);
        get(&Self) -> f64;
    }
    Histogram {
        observe(&Self, f64);
        observe_with_exemplar(&Self, f64, &[(&str, &str)]) -> Result<(), ExemplarError>;
        snapshot(&Self) -> HistogramSnapshot;
        exponential_snapshot(&Self) -> Option<ExponentialSnapshot>;
    }
    Subscriber {
        try_next(&Self) -> Option<Arc<[u8]>>;
        next_within(&Self, Duration) -> Option<Arc<[u8]>>;
    }
    SamplerBuilder {
        interval(Self, Duration) -> Self;
        start(Self) -> io::Result<Sampler>;
    }
    Sampler {
        rates(&Self) -> Arc<Rates>;
        subscribe(&Self) -> Subscriber;
    }
    Summary {
        observe(&Self, f64);
        quantile(&Self, f64, Duration) -> Option<f64>;
        snapshot(&Self) -> SummarySnapshot;
    }
    Timer {
        start(&Self) -> TimerGuard<'_>;
        record(&Self, Duration);
        completed(&Self) -> &Histogram;
        cancelled(&Self) -> &Histogram;
    }
    TimerGuard<'static> {
        stop(Self) -> Duration;
        discard(Self);
    }
    TypedFamily<Counter, Request> {
        get(&'a Self, &Request) -> &'a Counter;
    }
}

const _: usize = BUCKETS_MAX;
const _: &str = OVERFLOW_LABEL;
const _: usize = DEFAULT_SERIES_MAX;
const _: [f64; 11] = DEFAULT_BUCKETS;
const _: &str = TEXT_CONTENT_TYPE;
const _: &str = OPENMETRICS_CONTENT_TYPE;
const _: [f64; 4] = DEFAULT_QUANTILES;
const _: [Duration; 3] = DEFAULT_WINDOWS;
const _: usize = LABEL_SETS_MAX;

#[cfg(feature = "facade")]
#[expect(deprecated, reason = "`install` is replaced by `install_global`")]
mod facade {
    use tripod::metrics::facade::*;

    use super::*;

    traits! {
        Clone { FacadeRecorderBuilder }
        Error { InstallError }
    }

    functions! {
        FacadeRecorderBuilder {
            exponential(Self, u8) -> Self;
            summaries(Self) -> Self;
            buckets(Self, &'static str, Vec<f64>) -> Self;
            max_series(Self, usize) -> Self;
            idle_timeout(Self, Duration) -> Self;
            build(Self) -> Result<FacadeRecorder, RegisterError>;
        }
        FacadeRecorder {
            builder(&MetricsCollector) -> FacadeRecorderBuilder;
            install(Self) -> Result<(), InstallError>;
        }
    }

    const _: &str = DEFAULT_HELP;
}

#[cfg(feature = "history")]
mod history {
    use tripod::metrics::history::*;

    use super::*;

    enums! {
        QueryError { NoHistory, Select(SelectError), .. }
    }

    traits! {
        Clone { QueryError }
        Error { QueryError }
    }
}

mod negotiate {
    use tripod::metrics::negotiate::*;

    use super::*;

    enums! {
        Format { Text, OpenMetrics, Protobuf, .. }
    }

    traits! {
        Copy { Format }
        Eq { Format }
        Hash { Format }
    }

    functions! {
        Format {
            content_type(Self) -> &'static str;
        }
    }

    const _: fn(Option<&str>) -> Format = negotiate;
    const _: fn(Option<&str>) -> bool = accepts_gzip;
}

#[cfg(feature = "otlp")]
mod otlp {
    use tripod::metrics::otlp::*;

    use super::*;

    functions! {
        OtlpPusher<HttpTransport> {
            header(Self, &'static str, &'static str) -> Self;
            push(&mut Self, &Snapshot);
            step(&mut Self, Instant) -> Step;
            queue(&Self) -> &RetryQueue;
        }
    }

    const _: fn(&Snapshot, &[(String, String)]) -> Vec<Vec<u8>> = encode;
    const _: usize = SERIES_PER_REQUEST_MAX;
    const _: i32 = EXPONENTIAL_BUCKETS_MAX;
    const _: [(&str, &str); 1] = HEADERS;
}

#[cfg(feature = "process")]
mod process {
    use tripod::metrics::process::*;

    use super::*;

    enums! {
        ProcessError { Unsupported(io::Error), Register(RegisterError), Label(LabelError), .. }
    }

    traits! {
        Error { ProcessError }
    }

    const _: fn(&MetricsCollector) -> Result<(), ProcessError> = register;
    const _: Duration = AGE_MAX;
}

mod protobuf {
    use tripod::metrics::protobuf::*;

    use super::*;

    const _: fn(&Snapshot) -> Vec<u8> = encode;
    const _: &str = PROTOBUF_CONTENT_TYPE;
    const _: usize = NATIVE_BUCKETS_MAX;
}

#[cfg(any(feature = "otlp", feature = "remote-write"))]
mod push {
    use tripod::metrics::push::*;

    use super::*;

    structs! {
        Response { status: u16, retry_after: Option<Duration>, message: String }
        TransportError { url: String, reason: String }
        QueueLimits { bytes_max: usize, backoff_first: Duration, backoff_max: Duration, seed: u64 }
    }

    enums! {
        Outcome { Delivered, Rejected, Failed { retry_after: Option<Duration> } }
        Step {
            Idle,
            Waiting { until: Instant },
            Delivered,
            Failed { error: PushError },
            Rejected { error: PushError },
            ..
        }
        PushError {
            Transport(TransportError),
            Status { url: String, status: u16, message: String },
            ..
        }
    }

    const _: fn(Due<'_>) = |due| match due {
        Due::Nothing | Due::At(_) | Due::Now(_) => {}
    };

    traits! {
        Clone { Response, TransportError, QueueLimits, RetryQueue, Step, PushError }
        Copy { Due<'static>, Outcome }
        Default { Response, HttpTransport, QueueLimits }
        Eq { Response, TransportError, QueueLimits, Due<'static>, Outcome, Step, PushError }
        Error { TransportError, PushError }
        Hash { Outcome }
    }

    functions! {
        HttpTransport {
            new(Duration) -> Self;
        }
        RetryQueue {
            new(QueueLimits) -> Self;
            push(&mut Self, Vec<u8>);
            due(&Self, Instant) -> Due<'_>;
            report(&mut Self, Instant, Outcome);
            waiting_count(&Self) -> usize;
            waiting_bytes(&Self) -> usize;
            delivered_count(&Self) -> u64;
            rejected_count(&Self) -> u64;
            dropped_count(&Self) -> u64;
            failed_count(&Self) -> u64;
        }
        Pusher<HttpTransport> {
            new(&'static str, Vec<(String, String)>, fn(u16)
                -> bool, QueueLimits, HttpTransport) -> Self;
            add_header(&mut Self, &'static str, &'static str);
            push(&mut Self, Vec<u8>);
            step(&mut Self, Instant) -> Step;
            queue(&Self) -> &RetryQueue;
        }
    }
}

#[cfg(feature = "remote-write")]
mod remote_write {
    use tripod::metrics::remote_write::*;

    use super::*;

    functions! {
        RemoteWriter<HttpTransport> {
            new(&'static str, QueueLimits, HttpTransport) -> Self;
            header(Self, &'static str, &'static str) -> Self;
            push(&mut Self, &Snapshot);
            end(&mut Self, SystemTime);
            step(&mut Self, Instant) -> Step;
            queue(&Self) -> &RetryQueue;
        }
    }

    const _: fn(&Snapshot) -> Vec<Vec<u8>> = encode;
    const _: usize = SERIES_PER_REQUEST_MAX;
    const _: [(&str, &str); 3] = HEADERS;
}

#[cfg(feature = "tokio")]
mod runtime {
    use tokio::runtime::Handle;
    use tripod::metrics::runtime::*;

    use super::*;

    enums! {
        RuntimeError { Register(RegisterError), Label(LabelError), .. }
    }

    traits! {
        Error { RuntimeError }
    }

    functions! {
        RuntimeMetrics {
            register(&MetricsCollector, &str, &Handle) -> Result<Self, RuntimeError>;
        }
    }
}

mod snapshot {
    use tripod::metrics::snapshot::*;

    use super::*;

    structs! {
        Snapshot { time: SystemTime, families: Vec<FamilySnapshot>, .. }
        FamilySnapshot {
            name: String, help: String, unit: Option<String>, kind: Kind, series: Vec<SeriesSnapshot>,
            ..
        }
        SeriesSnapshot { labels: Vec<(String, String)>, created: SystemTime, value: Value, .. }
        HistogramSnapshot {
            buckets: Vec<(f64, u64)>, count: u64, sum: f64, exemplars: Vec<(usize, Exemplar)>, ..
        }
        ExponentialSnapshot {
            schema: i8, zero_threshold: f64, zero_count: u64, positive: Vec<(i32, u64)>,
            negative: Vec<(i32, u64)>, count: u64, sum: f64, exemplars: Vec<Exemplar>, ..
        }
        SummarySnapshot {
            window: Duration, quantiles: Vec<(f64, f64)>, by_window: Vec<(Duration, Vec<(f64, f64)>)>,
            count: u64, sum: f64, ..
        }
        Exemplar { labels: Vec<(String, String)>, value: f64, time: SystemTime, .. }
    }

    enums! {
        Kind { Counter, Gauge, Histogram, Summary, .. }
        Value {
            Counter(u64),
            FloatCounter(f64),
            Gauge(f64),
            Histogram(HistogramSnapshot),
            Exponential(ExponentialSnapshot),
            Summary(SummarySnapshot),
            ..
        }
    }

    traits! {
        Clone {
            Snapshot, FamilySnapshot, SeriesSnapshot, Value, HistogramSnapshot, ExponentialSnapshot,
            SummarySnapshot, Exemplar
        }
        Copy { Kind }
        Default { HistogramSnapshot, ExponentialSnapshot, SummarySnapshot }
        Eq { Kind }
        Hash { Kind }
        PartialEq {
            Snapshot, FamilySnapshot, SeriesSnapshot, Value, HistogramSnapshot, ExponentialSnapshot,
            SummarySnapshot, Exemplar
        }
    }

    functions! {
        Kind {
            as_str(Self) -> &'static str;
        }
        ExponentialSnapshot {
            reduce_to(Self, usize) -> Self;
        }
    }
}

#[cfg(feature = "tracing")]
mod spans {
    use tripod::metrics::spans::*;

    use super::*;

    functions! {
        SpanTimesBuilder {
            prefix(Self, &'static str) -> Self;
            field(Self, &'static str) -> Self;
            field_as(Self, &'static str, &'static str) -> Self;
            exemplar_field(Self, &'static str) -> Self;
            buckets(Self, Vec<f64>) -> Self;
            exponential(Self, u8) -> Self;
            max_series(Self, usize) -> Self;
            clock(Self, fn() -> Duration) -> Self;
            register(Self) -> Result<SpanTimes, RegisterError>;
        }
        SpanTimes {
            builder(&MetricsCollector) -> SpanTimesBuilder;
        }
    }

    const _: usize = VALUE_BYTES_MAX;
}

mod stream {
    use tripod::metrics::stream::*;

    use super::*;

    structs! {
        Frame { kind: FrameKind, sequence: u64, bytes: Vec<u8>, .. }
    }

    enums! {
        FrameKind { Key, Delta }
        DecodeError {
            Foreign,
            KeyFrameMissing { sequence: u64 },
            Gap { expected: u64, found: u64 },
            Malformed { offset: usize, problem: &'static str },
            ..
        }
        AddError { Full, Labels { count: usize }, .. }
        Offered { Queued, Skipped }
        Number { Whole(u64), Float(f64) }
    }

    const _: fn(Take<u8>) = |take| match take {
        Take::Nothing | Take::Frame(_) | Take::KeyFrame => {}
    };

    traits! {
        Clone { Frame, DecodeError, Take<u8>, Subscription<u8> }
        Copy { FrameKind, AddError, Offered, FamilyInfo<'static>, SeriesView<'static>, Number }
        Default { Decoder, Subscription<u8> }
        Eq { FrameKind, Frame, DecodeError, AddError, Offered, Take<u8>, FamilyInfo<'static>, Number }
        Error { DecodeError, AddError }
        Hash { FrameKind, Offered }
    }

    functions! {
        Decoder {
            new() -> Self;
            apply(&mut Self, &[u8]) -> Result<(), DecodeError>;
            needs_key_frame(&Self) -> bool;
            time_ms(&Self) -> i64;
            sequence(&Self) -> u64;
            get(&Self, u32) -> Option<SeriesView<'_>>;
            changed(&Self) -> &[u32];
        }
        Encoder {
            new(u64) -> Self;
            retire(&mut Self, u32);
            tick(&mut Self, i64, &[(u32, Number)]) -> Frame;
            key_frame(&Self) -> Frame;
        }
        Feed {
            new(u64) -> Self;
            tick(&mut Self, &Snapshot) -> Frame;
            key_frame(&Self) -> Frame;
            encoder(&Self) -> &Encoder;
            refused_count(&Self) -> u64;
        }
        Subscription<u8> {
            new() -> Self;
            offer(&mut Self, FrameKind, u8) -> Offered;
            take(&mut Self) -> Take<u8>;
            restart(&mut Self);
            waiting_count(&Self) -> usize;
            skipped_count(&Self) -> u64;
        }
        Number {
            as_f64(Self) -> f64;
        }
    }

    const _: usize = SERIES_MAX;
    const _: usize = SYMBOL_BYTES_MAX;
    const _: usize = LABELS_MAX;
    const _: usize = FAMILIES_MAX;
    const _: usize = QUEUED_FRAMES_MAX;
}
