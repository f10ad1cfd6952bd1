//! How a real Prometheus sees a process that is killed and restarted.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing there")]

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tripod_metrics::MetricsCollector;
use tripod_testing::{skip, until};

use crate::resume::{Killed, Progress, as_child, child, end_if_orphan, memory};

/// The number of rounds the child counts before it records its progress.
const UNSAID_MAX: u64 = 1000;

#[test]
#[ignore = "is run as a child by the test below, and never ends by itself"]
fn child_that_serves() {
    let Some((directory, progress)) = as_child() else { return };
    let address = std::env::var("TRIPOD_RESUME_ADDRESS").unwrap();
    let (metrics, _) = MetricsCollector::builder().build_resumed(directory).unwrap();
    let hits = metrics.counter("hits_total", "Hits.").labels(["path"]).register().unwrap();
    let hits = hits.with(&["/"]).unwrap();
    let listener = TcpListener::bind(address).unwrap();
    std::thread::spawn(move || {
        for round in 1..=u64::MAX {
            hits.inc();
            if round.is_multiple_of(UNSAID_MAX) {
                progress.put(0, round);
                end_if_orphan();
                // Yields, to leave CPU time for the other tests.
                std::thread::yield_now();
            }
        }
    });
    for connection in listener.incoming() {
        answer(connection.unwrap(), &metrics.encode_text());
    }
}

/// Answers one request with a page.
fn answer(mut connection: TcpStream, page: &str) {
    let mut request: Vec<u8> = Vec::new();
    let mut part = [0; 1024];
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        match connection.read(&mut part) {
            Ok(length @ 1..) => request.extend(&part[..length]),
            _ => return,
        }
    }
    let length = page.len();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8";
    // A client that has disconnected needs no response.
    let _sent =
        write!(connection, "{head}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{page}");
}

/// An address that was unused a moment ago.
fn free_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

/// A Prometheus that scrapes `target` every second; `None` if it is not installed, which is an
/// error under `CI`.
fn prometheus(place: &Path, target: &str) -> Option<(Killed, String)> {
    let config = place.join("prometheus.yml");
    let address = free_address();
    let job = format!("- job_name: it\n    static_configs: [{{targets: [\"{target}\"]}}]");
    let text = format!("global: {{scrape_interval: 1s}}\nscrape_configs:\n  {job}\n");
    fs::write(&config, text).unwrap();
    let spawned: std::io::Result<Child> = Command::new("prometheus")
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", place.join("data").display()))
        .arg(format!("--web.listen-address={address}"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    match spawned {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            skip("prometheus (Debian package `prometheus`)");
            None
        }
        spawned => Some((Killed(spawned.expect("prometheus starts")), address)),
    }
}

/// The response of Prometheus to a query, as JSON; empty if it is not ready.
fn query(address: &str, expression: &str) -> String {
    let ask = || -> std::io::Result<String> {
        let mut connection = TcpStream::connect(address)?;
        let path = format!("/api/v1/query?query={expression}");
        write!(connection, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer)?;
        Ok(answer)
    };
    ask().unwrap_or_default()
}

/// The values of all samples in a response: each is an unquoted time and a quoted number.
fn values(answer: &str) -> Vec<f64> {
    let Some((_, samples)) = answer.split_once("\"value") else { return Vec::new() };
    let (_, samples) = samples.split_once('[').unwrap_or_default();
    let quoted = samples.split('"').skip(1).step_by(2);
    quoted.map_while(|value| value.parse().ok()).collect()
}

/// Waits until `address` has at least `most` samples of the child; returns them.
#[track_caller]
fn wait_for_samples(address: &str, most: usize) -> Vec<f64> {
    until(|| {
        Some(values(&query(address, "hits_total[5m]"))).filter(|samples| samples.len() >= most)
    })
}

#[test]
fn prometheus_sees_no_restart_of_a_counter_when_its_process_is_killed() {
    let place = tempfile::tempdir_in(memory()).unwrap();
    let directory = place.path().join("cells");
    let path = place.path().join("progress");
    let target = free_address();
    let Some((_prometheus, address)) = prometheus(place.path(), &target) else {
        return;
    };
    let start = || {
        let progress = Progress::create(&path);
        let mut command = child("resume_scraped::child_that_serves", &directory, &path);
        (Killed(command.env("TRIPOD_RESUME_ADDRESS", &target).spawn().unwrap()), progress)
    };
    let (first, progress) = start();
    let before = wait_for_samples(&address, 2);
    drop(first);
    let said_before = progress.get(0);
    let (second, progress) = start();
    let samples = wait_for_samples(&address, before.len() + 2);
    let resets = values(&query(&address, "resets(hits_total[5m])"));
    drop(second);

    assert!(samples.is_sorted(), "a counter never falls: {samples:?}");
    assert_eq!(resets, [0.0], "{samples:?}");
    let most = said_before + progress.get(0) + 2 * UNSAID_MAX;
    let at_kill = samples[before.len() - 1];
    let last = samples[samples.len() - 1];
    assert!(last <= most as f64, "{last} of at most {most}: nothing was counted twice");
    assert!(at_kill > 0.0 && last > said_before as f64, "{last} of at least {said_before}");
}

#[test]
fn values_are_found_in_an_answer() {
    let of =
        |result: &str| values(&format!(r#"{{"data":{{"result":[{{"metric":{{"a":"b"}},{result}"#));
    assert_eq!(of(r#""values":[[1.5,"3"],[2.5,"4e2"]]}]}}"#), [3.0, 400.0]);
    assert_eq!(of(r#""value":[1.5,"0"]}]}}"#), [0.0]);
    assert!(values("").is_empty());
}
