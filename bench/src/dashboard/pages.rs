//! What open pages cost a busy server, without the work of their browsers.
//!
//! A real page shows which requests it makes, and when. Plain clients then repeat those, and follow
//! the live stream.

use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use super::{browser, visit};
use crate::durable::http::{self, enqueue};
use crate::durable::server::Server;
use crate::error::BenchError;
use crate::report::note;
use crate::series::{Series, until_decided};
use crate::target::Target;

const PAGES: usize = 10;
const TURN: Duration = Duration::from_secs(5);

const BEGIN: &str = "performance.clearResourceTimings(); window.begin = performance.now()";
const REQUESTS: &str = "performance.getEntriesByType('resource').map((it) =>
    [Math.max(0, Math.round(it.startTime - begin)), it.name.slice(location.origin.length)])";

/// The milliseconds after the start, and the path.
type Request = (u64, String);

pub(super) fn throughput(tripod: &Path, rounds: u32) -> Result<Vec<Target>, BenchError> {
    let runtime = Runtime::new().map_err(BenchError::prepare("start a runtime"))?;
    let requests = record(tripod, &runtime)?;
    note(&format!("a page makes {} requests in {TURN:?}", requests.len()));
    let measure = |index: usize| {
        let ((server, address), requests) = (start(tripod, &runtime)?, &requests);
        thread::scope(|scope| {
            let open = |_| scope.spawn(move || repeat(address, requests));
            let pages = Vec::from_iter((0..[PAGES, 0][index]).map(open));
            let sample = enqueue(&runtime, &server, TURN)?;
            for page in pages {
                page.join()
                    .expect("it does not panic")
                    .map_err(BenchError::prepare("ask as a page"))?;
            }
            Ok(sample.jobs as f64 / sample.wall.as_secs_f64())
        })
    };
    let judge = |rates: &[Vec<f64>]| {
        let ratio = Series::new(rates[0].clone()).over(&Series::new(rates[1].clone()));
        vec![Target::at_least(format!("tasks added, {PAGES} open / none"), ratio, 0.97)]
    };
    until_decided(2, rounds, measure, judge).map(|(_, targets)| targets)
}

/// Starts a server with a dead task, as most have. Without one, the overview needs no search for
/// them.
fn start(tripod: &Path, runtime: &Runtime) -> Result<(Server, SocketAddr), BenchError> {
    let (server, address) = http::start(tripod)?;
    runtime.block_on(async { http::Callers::connect(&server).await?.add_dead_job().await })?;
    Ok((server, address))
}

fn record(tripod: &Path, runtime: &Runtime) -> Result<Vec<Request>, BenchError> {
    let ((server, address), mut browser) = (start(tripod, runtime)?, browser()?);
    visit(&mut browser, address);
    browser.evaluate(BEGIN);
    enqueue(runtime, &server, TURN)?;
    let requests: Vec<Request> =
        serde_json::from_value(browser.evaluate(REQUESTS)).expect("a list");
    assert!(!requests.is_empty(), "the page asks its server for news");
    Ok(requests)
}

fn repeat(address: SocketAddr, requests: &[Request]) -> io::Result<()> {
    let live = get(address, "/metrics/live")?;
    let begin = Instant::now();
    let sleep_until = |time: Duration| thread::sleep(time.saturating_sub(begin.elapsed()));
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &live, &mut io::sink()));
        let asked = requests.iter().try_for_each(|(ms, path)| {
            sleep_until(Duration::from_millis(*ms));
            let answer = io::read_to_string(get(address, path)?)?;
            if answer.split(' ').nth(1) == Some("200") {
                Ok(())
            } else {
                Err(io::Error::other(answer))
            }
        });
        sleep_until(TURN);
        live.shutdown(Shutdown::Both).and(asked)
    })
}

/// The answer to this version of HTTP has no chunks.
pub(super) fn get(address: SocketAddr, path: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
    Ok(stream)
}
