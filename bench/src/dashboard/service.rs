//! The dashboard of a service with 10,000 series, of which a tenth change at each tick. It runs in
//! this process.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use serde_json::json;
use tokio::runtime::Runtime;
use tripod::MetricsCollector;
use tripod::metrics::http::live_router;

use super::{Browser, browser, frame_bytes, number, open_pages, percent, visit};
use crate::cpu;
use crate::error::BenchError;
use crate::target::Target;

const SERIES: usize = 10_000;
const SECOND: Duration = Duration::from_secs(1);

/// Starts the service, which ends with its runtime.
fn start(interval: Duration) -> io::Result<(Runtime, SocketAddr)> {
    let metrics = MetricsCollector::new();
    let jobs = metrics.counter("jobs_total", "Jobs.").labels(["customer"]).max_series(SERIES);
    let jobs = jobs.register().map_err(io::Error::other)?;
    let counters: Result<Vec<_>, _> =
        (0..SERIES).map(|number| jobs.with(&[&number.to_string()])).collect();
    let counters = counters.map_err(io::Error::other)?;
    let mut router = tripod::dashboard::router(&metrics)?;
    if interval != SECOND {
        router = live_router(Arc::new(metrics.sampler().interval(interval).start()?))
            .fallback_service(router);
    }
    let runtime = Runtime::new()?;
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
    let address = listener.local_addr()?;
    runtime.spawn(async { axum::serve(listener, router).await });
    runtime.spawn(async move {
        let mut random = Rng::with_seed(1);
        let mut ticks = tokio::time::interval(interval);
        loop {
            ticks.tick().await;
            counters.chunks(10).for_each(|ten| ten[random.usize(..10)].add(1 + random.u64(..100)));
        }
    });
    Ok((runtime, address))
}

/// The processor time of the process that has the page.
fn page_time(browser: &mut Browser) -> Duration {
    let answer = browser.send("Performance.getMetrics", json!({}));
    let mut metrics = answer["metrics"].as_array().into_iter().flatten();
    let seconds = metrics
        .find(|metric| metric["name"] == "ProcessTime")
        .and_then(|metric| metric["value"].as_f64());
    Duration::from_secs_f64(seconds.expect("Chromium has this metric"))
}

pub(super) fn cost(span: Duration) -> Result<Vec<Target>, BenchError> {
    let (_runtime, address) = start(SECOND).map_err(BenchError::prepare("start a service"))?;
    let mut targets = Vec::new();
    let mut at_most = |what: &str, figure, limit| {
        targets.push(Target::at_most(format!("10,000 series: {what}"), figure, limit).guideline())
    };
    let begin = Instant::now();
    let readers = [(); 50].map(|()| thread::spawn(move || frame_bytes(address, 0)));
    readers
        .into_iter()
        .try_for_each(|reader| reader.join().expect("it does not panic").map(drop))?;
    at_most("50 streams begin at once, ms", begin.elapsed().as_secs_f64() * 1e3, 2_000.0);
    let bytes = Target::at_most("10,000 series: bytes a tick", frame_bytes(address, 3)?, 5_000.0);
    at_most("% of a core, 0 open", percent(span, cpu::process_time), 0.3);
    let mut browser = browser()?;
    let tab = browser.new_tab();
    visit(&mut browser, address);
    at_most("% of a core, 1 open", percent(span, cpu::process_time), 0.6);
    browser.send("Performance.enable", json!({}));
    at_most("the page, % of a core", percent(span, || page_time(&mut browser)), 2.0);
    browser.new_tab();
    browser.drive(&tab);
    at_most("a hidden page, % of a core", percent(span, || page_time(&mut browser)), 0.1);
    open_pages(&mut browser, address, 50);
    at_most("% of a core, 50 open", percent(span, cpu::process_time), 3.0);
    targets.push(bytes);
    Ok(targets)
}

const EXPOSE_MEMORY: &str = "{ const load = WebAssembly.instantiateStreaming;
    WebAssembly.instantiateStreaming = async (...all) => window.loaded = await load(...all); }";

/// The memory of a page after the frames of 5 and of 30 minutes, which come 50 times as fast.
pub(super) fn memory() -> Result<Vec<Target>, BenchError> {
    let interval = SECOND / 50;
    let (_runtime, address) = start(interval).map_err(BenchError::prepare("start a service"))?;
    let mut browser = browser()?;
    browser.prepare(EXPOSE_MEMORY);
    visit(&mut browser, address);
    let [early, late] = [300, 1_500].map(|frames| {
        thread::sleep(interval * frames);
        browser.send("HeapProfiler.collectGarbage", json!({}));
        let heap = browser.send("Runtime.getHeapUsage", json!({}));
        let heaps =
            ["usedSize", "embedderHeapUsedSize"].iter().filter_map(|name| heap[name].as_f64());
        (heaps.sum::<f64>()
            + number(&mut browser, "loaded.instance.exports.memory.buffer.byteLength"))
            / 1e6
    });
    Ok(vec![
        Target::at_most("heaps of the page after 1,800 frames, MB", late, 60.0),
        Target::at_most("their growth since frame 300, MB", late - early, 5.0),
    ])
}
