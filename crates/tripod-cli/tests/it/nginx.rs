//! Tests a server behind nginx, with the configuration in the guide and default timeouts and
//! buffers.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::time::Duration;

use serde_json::json;
use tripod_testing::{skip, wait_until};

use crate::harness::http::{CLOSE, JSON, Reply, read, request};
use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stdout, uninterrupted};

/// Less than the 15 s between two keep-alive comments, which could push an event through a buffer.
const AT_ONCE: Duration = Duration::from_secs(10);

/// A running nginx, which listens on a socket in the test directory.
pub(crate) struct Nginx {
    child: Child,
    socket: PathBuf,
    _log: BufReader<ChildStderr>,
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // nginx runs as a single process.
        let _killed = self.child.kill();
        let _status = self.child.wait();
    }
}

impl Nginx {
    /// Starts nginx as a proxy for `server`. If it is not installed, prints a note and returns
    /// `None`.
    fn start(dir: &TestDir, server: &Server) -> Option<Self> {
        let socket = dir.path().join("nginx");
        let listen = format!("listen unix:{};", socket.display());
        let guide = include_str!("../../../../docs/guide/production.md");
        let block = guide.split("```nginx\n").nth(1).unwrap().split("```").next().unwrap();
        assert!(block.contains("listen 443 ssl;") && block.contains("127.0.0.1:8747"), "{block}");
        let block = block.replace("listen 443 ssl;", &listen);
        let block = block.replace("127.0.0.1:8747", &server.address);
        let block = block.lines().filter(|line| !line.contains("ssl_")).collect::<Vec<_>>();
        Self::with_server(dir, &block.join("\n"))
    }

    /// The same with any `server` block.
    pub(crate) fn with_server(dir: &TestDir, block: &str) -> Option<Self> {
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {name};\n"))
            .concat();
        let settings = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr notice; events {{}}\n\
             http {{ access_log off;\n{temporary}{block}\n}}\n"
        );
        fs::write(dir.path().join("nginx.conf"), settings).unwrap();

        let mut nginx = Command::new("nginx");
        nginx.arg("-p").arg(dir.path()).args(["-c", "nginx.conf", "-e", "stderr"]);
        let mut child = match nginx.stderr(Stdio::piped()).spawn() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                skip("nginx (Debian package `nginx-light`)");
                return None;
            }
            child => child.unwrap(),
        };
        let mut log = BufReader::new(child.stderr.take().unwrap());
        let mut text = String::new();
        // nginx logs that when it is listening.
        while !text.contains("event method") {
            assert!(log.read_line(&mut text).unwrap() > 0, "nginx has not started: {text}");
        }
        Some(Self { child, socket: dir.path().join("nginx"), _log: log })
    }

    fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> UnixStream {
        let mut stream = UnixStream::connect(&self.socket).unwrap();
        let headers = format!("Host: tasks.example.org\r\n{CLOSE}{headers}");
        stream.write_all(request(method, path, &headers, body).as_bytes()).unwrap();
        stream
    }

    fn ask(&self, method: &str, path: &str, headers: &str, body: &str) -> Reply {
        read(self.send(method, path, headers, body))
    }
}

#[test]
#[ignore = "slow"]
fn long_waits_and_events_work_behind_nginx() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let Some(nginx) = Nginx::start(&dir, &server) else { return };
    assert_eq!(nginx.ask("GET", "/v1/queues", "", "").status, 403, "there is no token yet");
    let mut add = dir.tripod("token");
    add.args(["add", "tasks", "all", "--role", "admin"]);
    let token = format!("Authorization: Bearer {}\r\n", stdout(&run_on(add, b"")).trim());
    wait_until(|| nginx.ask("GET", "/v1/queues", &token, "").status == 200);

    let wait = json!({ "wait_ms": 60_000 }).to_string();
    let waited = nginx.ask("POST", "/v1/leases", &format!("{token}{JSON}"), &wait);
    assert_eq!((waited.status, waited.body), (200, json!({ "leases": [] })));

    let stream = nginx.send("GET", "/v1/events", &token, "");
    stream.set_read_timeout(Some(AT_ONCE)).unwrap();
    let mut lines = BufReader::new(stream).lines().map(|line| line.expect("it comes at once"));
    assert!(lines.any(|line| line.starts_with(':')), "nothing is missed from here on");
    assert_eq!(server.post_at_socket("/v1/tasks", &json!({})).status, 201);
    assert!(lines.any(|line| line == "event: task"));

    let mut stream = nginx.send("GET", "/metrics/live", &token, "");
    stream.set_read_timeout(Some(AT_ONCE)).unwrap();
    let mut seen = Vec::new();
    let mut part = [0; 4096];
    // Each frame begins so, and they come each second.
    while seen.windows(3).filter(|bytes| bytes == b"TS\x01").count() < 3 {
        let length = uninterrupted(|| stream.read(&mut part)).expect("it comes at once");
        assert!(length > 0, "the stream has ended");
        seen.extend_from_slice(&part[..length]);
    }
}
