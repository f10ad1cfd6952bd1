//! Tests the metrics page of a run in each format, and with a real Prometheus.

use std::assert_matches;
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use serde_json::Value;
use tripod_testing::{DEADLINE, skip, wait_until};

use crate::harness::{TestDir, stderr, wait, within_deadline};

const OPENMETRICS: &str = "application/openmetrics-text;version=1.0.0";
const PROTOBUF: &str = "application/vnd.google.protobuf;\
                        proto=io.prometheus.client.MetricFamily;encoding=delimited";

/// A run with three succeeded commands, a failed one, and one that is running.
struct HeldRun {
    child: Child,
    release: File,
    address: String,
    _bench: TestDir,
}

impl HeldRun {
    fn start() -> Self {
        let dir = TestDir::new();
        let fifo = dir.fifo();
        let program = format!("case {{}} in hold) cat '{}';; fail) false;; esac", fifo.display());
        let mut child = dir
            .map(&["-j1", "--metrics-addr", "127.0.0.1:0", &program, ":::"])
            .args(["1", "2", "fail", "3", "hold"])
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut errors = BufReader::new(child.stderr.take().unwrap());
        let mut line = String::new();
        errors.read_line(&mut line).unwrap();
        let address = line.trim().strip_prefix("tripod: metrics at http://").expect(&line);
        let address = address.strip_suffix("/metrics").unwrap().to_owned();
        std::thread::spawn(move || std::io::copy(&mut errors, &mut std::io::sink()));
        // The pipe opens when the last command does, so the others have ended.
        let release = within_deadline(move || File::options().write(true).open(fifo).unwrap());
        Self { child, release, address, _bench: dir }
    }

    fn end(self) {
        drop(self.release);
        assert_eq!(wait(self.child).status.code(), Some(1), "one command has failed");
    }
}

/// Sends a GET request; returns the head and the body of the response.
fn get(address: &str, path: &str, accept: &str) -> (String, Vec<u8>) {
    get_from(address, "localhost", path, accept)
}

fn get_from(address: &str, host: &str, path: &str, accept: &str) -> (String, Vec<u8>) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nAccept: {accept}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n").expect("a head");
    let body = answer.split_off(end + 4);
    (String::from_utf8(answer).unwrap(), body)
}

#[test]
fn the_page_has_the_format_that_the_client_accepts() {
    let run = HeldRun::start();
    let ask = |accept| get(&run.address, "/metrics", accept);

    let (head, body) = ask("text/plain;version=0.0.4");
    assert!(head.starts_with("HTTP/1.0 200 "), "{head}");
    assert!(head.contains("content-type: text/plain; version=0.0.4; charset=utf-8\r\n"), "{head}");
    let page = String::from_utf8(body).unwrap();
    assert!(page.contains("# TYPE tripod_map_attempts_total counter\n"), "{page}");
    assert!(page.contains("tripod_map_attempts_total{outcome=\"succeeded\"} 3\n"), "{page}");

    let (head, body) = ask(OPENMETRICS);
    let content_type =
        "content-type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n";
    assert!(head.contains(content_type), "{head}");
    let page = String::from_utf8(body).unwrap();
    assert!(page.contains("# TYPE tripod_map_attempts counter\n"), "{page}");
    assert!(page.contains("tripod_map_attempts_total{outcome=\"succeeded\"} 3\n"), "{page}");
    assert!(page.ends_with("# EOF\n"), "{page}");

    let (head, body) = ask(PROTOBUF);
    assert!(head.contains("content-type: application/vnd.google.protobuf; "), "{head}");
    let names = delimited_names(&body);
    assert!(names.iter().any(|name| name == "tripod_map_attempts_total"), "{names:?}");
    assert!(names.is_sorted(), "{names:?}");
    run.end();
}

#[test]
fn pages_of_other_sites_cannot_read_the_metrics() {
    let run = HeldRun::start();
    for (host, status) in [(&*run.address, 200), ("evil.example:9464", 403)] {
        let (head, body) = get_from(&run.address, host, "/metrics", "");
        assert!(head.starts_with(&format!("HTTP/1.0 {status} ")), "{host}: {head}");
        let has_metrics = String::from_utf8(body).unwrap().contains("tripod_map_");
        assert_eq!(has_metrics, status == 200, "{host}");
    }
    run.end();
}

#[test]
fn a_public_address_needs_allow_insecure() {
    let dir = TestDir::new();
    std::fs::write(dir.path().join("tasks.toml"), "[task.a]\ncommand = 'true'\n").unwrap();
    let check = |verb: &str, arguments: &[&str], variable: &str, code, said: &str| {
        let mut command = dir.tripod(verb);
        let output = command.args(arguments).env("TRIPOD_METRICS_ADDR", variable).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{}", stderr(&output));
        assert!(stderr(&output).contains(said), "{}", stderr(&output));
    };
    let words = ["true", ":::", "a"];
    let public = ["--metrics-addr", "0.0.0.0:0"];
    check("map", &[&public[..], &words].concat(), "", 2, "--allow-insecure");
    check("map", &words, "[::]:0", 2, "--allow-insecure");
    check("run", &["tasks.toml"], "0.0.0.0:0", 2, "--allow-insecure");
    check("run", &["tasks.toml", "--allow-insecure"], "0.0.0.0:0", 0, "metrics at http://0.0.0.0:");
    check("map", &words, "127.0.0.2:0", 0, "metrics at http://127.0.0.2:");
}

/// Returns the names of the metric families, the first field of each length-delimited message.
fn delimited_names(mut bytes: &[u8]) -> Vec<String> {
    fn varint(bytes: &mut &[u8]) -> usize {
        let mut value = 0;
        for shift in (0..).step_by(7) {
            let (first, rest) = bytes.split_first().expect("a whole number");
            *bytes = rest;
            value |= usize::from(first & 0x7f) << shift;
            if first & 0x80 == 0 {
                break;
            }
        }
        value
    }
    let mut names = Vec::new();
    while !bytes.is_empty() {
        let length = varint(&mut bytes);
        let (mut message, rest) = bytes.split_at(length);
        assert_eq!(varint(&mut message), 1 << 3 | 2, "field 1 is text");
        let length = varint(&mut message);
        names.push(String::from_utf8(message[..length].to_vec()).unwrap());
        bytes = rest;
    }
    names
}

/// A Prometheus that scrapes one address; stopped on drop.
struct Prometheus {
    child: Child,
    address: String,
    _folder: tempfile::TempDir,
}

impl Prometheus {
    /// Returns `None` if Prometheus is not installed; with `CI` set, that is an error.
    fn start(target: &str, arguments: &[&str]) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("prometheus.yml");
        let job = format!("{{job_name: tripod, static_configs: [{{targets: ['{target}']}}]}}");
        let text = format!("global: {{scrape_interval: 1s}}\nscrape_configs: [{job}]\n");
        std::fs::write(&config, text).unwrap();
        let child = command(folder.path(), &config).args(arguments).spawn();
        let mut child = match child {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                skip("prometheus (Debian package `prometheus`)");
                return None;
            }
            child => child.unwrap(),
        };
        let log = BufReader::new(child.stderr.take().unwrap());
        let mut server = Self { child, address: String::new(), _folder: folder };
        server.address = listening_address(log);
        Some(server)
    }

    /// Waits until a query returns one series with this value.
    #[track_caller]
    fn await_value(&self, query: &str, expected: &str) {
        wait_until(|| {
            let answer = self.api(&format!("/api/v1/query?query={}", escaped(query)));
            // The harness shows this if the wait fails.
            eprintln!("{query}: {answer}");
            let result = &answer["data"]["result"];
            result.as_array().is_some_and(|all| all.len() == 1) && result[0]["value"][1] == expected
        });
    }

    /// The types of a metric family, as scraped.
    fn types(&self, family: &str) -> Vec<String> {
        let answer = self.api(&format!("/api/v1/targets/metadata?metric={family}"));
        let data = answer["data"].as_array().cloned().unwrap_or_default();
        data.iter().filter_map(|entry| entry["type"].as_str().map(str::to_owned)).collect()
    }

    fn api(&self, path: &str) -> Value {
        let (head, body) = get(&self.address, path, "application/json");
        serde_json::from_slice(&body).unwrap_or_else(|error| panic!("{error}: {head}"))
    }
}

fn command(folder: &Path, config: &Path) -> Command {
    let mut command = Command::new("prometheus");
    command
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", folder.join("data").display()))
        .args(["--web.listen-address=127.0.0.1:0", "--log.format=json"])
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    command
}

/// Waits until the server is ready, and returns its address. A thread reads the log to the end, so
/// that the pipe never fills up.
fn listening_address(log: BufReader<std::process::ChildStderr>) -> String {
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        for line in log.lines().map_while(Result::ok) {
            let _ended = sender.send(line);
        }
    });
    let mut seen = Vec::new();
    let mut address = None;
    let mut is_ready = false;
    loop {
        let line = lines.recv_timeout(DEADLINE);
        let line = line.unwrap_or_else(|_| panic!("prometheus is not ready: {seen:#?}"));
        let entry: Value = serde_json::from_str(&line).unwrap_or_default();
        if entry["msg"] == "Listening on" {
            address = entry["address"].as_str().map(str::to_owned);
        }
        // The two lines come in either order.
        is_ready |= entry["msg"] == "Server is ready to receive web requests.";
        if let Some(address) = address.take_if(|_| is_ready) {
            return address;
        }
        seen.push(line);
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _killed = self.child.kill();
        let _status = self.child.wait();
    }
}

/// Escapes a query for a URL.
fn escaped(query: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() || byte == b'_' {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02x}")
        }
    };
    query.bytes().map(escape).collect()
}

/// Checks that queries return the recorded values.
fn check_values(prometheus: &Prometheus, address: &str) {
    prometheus.await_value("up", "1");
    for (query, expected) in [
        ("tripod_map_attempts_total{outcome=\"succeeded\"}", "3"),
        ("tripod_map_attempts_total{outcome=\"failed\"}", "1"),
        ("sum(tripod_map_attempts_total) by (job)", "4"),
        ("tripod_map_command_seconds_count", "4"),
        ("tripod_map_command_seconds_bucket{le=\"+Inf\"}", "4"),
        ("tripod_scheduler_running", "1"),
        ("tripod_scheduler_tasks_submitted_total{priority=\"normal\"}", "5"),
    ] {
        prometheus.await_value(query, expected);
    }
    let instance = format!("count(tripod_scheduler_running{{instance=\"{address}\"}})");
    prometheus.await_value(&instance, "1");
}

#[test]
fn prometheus_scrapes_openmetrics_by_default() {
    let run = HeldRun::start();
    if let Some(prometheus) = Prometheus::start(&run.address, &[]) {
        check_values(&prometheus, &run.address);
        // Only OpenMetrics has families without `_total`.
        assert_eq!(prometheus.types("tripod_map_attempts"), ["counter"]);
        prometheus.await_value("absent(tripod_map_attempts_created)", "1");
    }
    run.end();
}

#[test]
fn prometheus_with_native_histograms_scrapes_protobuf() {
    let run = HeldRun::start();
    let feature = "--enable-feature=native-histograms";
    if let Some(prometheus) = Prometheus::start(&run.address, &[feature]) {
        check_values(&prometheus, &run.address);
        assert_eq!(prometheus.types("tripod_map_attempts_total"), ["counter"]);
    }
    run.end();
}

#[test]
fn the_scheduler_counts_a_command_that_times_out() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let tasks = "[task.a]\ncommand = 'sleep 1000'\ntimeout = '10ms'\n\
        [task.b]\ncommand = 'echo up > fifo; exec sleep 1000'\n";
    std::fs::write(dir.path().join("tasks.toml"), tasks).unwrap();
    let mut run = dir.tripod("run");
    run.args(["-j1", "--metrics-addr", "127.0.0.1:0", "tasks.toml"]).stderr(Stdio::piped());
    let mut child = run.spawn().unwrap();
    let mut said = BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    said.read_line(&mut line).unwrap();
    crate::harness::PipeReader::open(&fifo).lines(1);
    let (_, page) = get(line.split('/').nth(2).unwrap(), "/metrics", "text/plain");
    crate::harness::send("-TERM", child.id());
    crate::harness::wait(child);
    let page = String::from_utf8(page).unwrap();
    let is_counted = |line: &&str| {
        line.starts_with("tripod_scheduler_tasks_finished_total") && !line.ends_with(" 0")
    };
    let counted: Vec<_> = page.lines().filter(is_counted).collect();
    assert_matches!(counted[..], [line] if line.contains("\"timed_out\""), "{counted:?}");
}
