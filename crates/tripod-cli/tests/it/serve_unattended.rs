//! A server that nobody watches outlasts floods of connections, an unread log and the renewal of
//! its certificate.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};
use tripod_testing::{is_installed, until, wait_until};

use crate::harness::http::read;
use crate::harness::http::{CLOSE, head};
use crate::harness::server::Server;
use crate::harness::{TestDir, heed_signals, send, stderr, stdout};
use crate::seal::shell;

const TLS: [&str; 4] = ["--tls-cert", "cert.pem", "--tls-key", "key.pem"];

/// Both outputs of a line that must succeed.
#[track_caller]
fn sh(dir: &TestDir, line: &str) -> String {
    let output = shell(dir, &format!("set -e; export TRIPOD_URL=unix:socket; {line}"));
    assert!(output.status.success(), "{line}: {output:?}");
    stdout(&output) + &stderr(&output)
}

/// Starts a server through a shell, which first runs `setup`.
fn start_after(dir: &TestDir, setup: &str, arguments: &[&str]) -> Server {
    let mut command = dir.program("sh");
    command.args(["-c", &format!("{setup}; exec \"$@\""), "sh", env!("CARGO_BIN_EXE_tripod")]);
    command.args(["serve", "tasks", "--listen", "127.0.0.1:0", "--socket", "socket"]);
    heed_signals(command.args(arguments));
    Server::of(&mut command, dir)
}

/// The type, the severity and the name of each incident.
fn incidents(server: &Server) -> Vec<String> {
    let body = server.ask_at_socket("GET", "/v1/incidents").body;
    let describe = |incident: &Value| {
        let fields = ["type", "severity", "name"].into_iter();
        Vec::from_iter(fields.filter_map(|field| incident[field].as_str())).join(" ")
    };
    body["incidents"].as_array().unwrap().iter().map(describe).collect()
}

fn metric(server: &Server, name: &str) -> f64 {
    let page = server.ask_at_socket("GET", "/metrics").body;
    let value =
        page.as_str().unwrap().lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(' '));
    value.expect(name).parse().unwrap()
}

fn renew(dir: &TestDir, name: &str) {
    sh(
        dir,
        &format!(
            "umask 77; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
         -subj /CN={name} -days 90 -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
        ),
    );
}

/// Adds so many tasks to a queue, and lets them die.
fn kill_tasks(server: &Server, queue: &str, count: usize) {
    for _ in 0..count {
        server.add(&json!({ "queue": queue, "attempts": 1 }));
        let mut claim = server.lease(&json!({ "queues": [queue] }));
        claim["error"] = json!("broken");
        assert_eq!(server.post("/v1/leases/fail", &json!({ "claims": [claim] })).status, 200);
    }
}

/// Stands for a member that dies in the middle of each long answer. Returns its address.
fn cutting_answers(server: &Server) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let socket = server.socket.clone();
    let pass = move |mut client: TcpStream| {
        let mut member = UnixStream::connect(&socket)?;
        let mut answers = member.try_clone()?.take(100_000);
        let mut requests = client.try_clone()?;
        std::thread::spawn(move || io::copy(&mut requests, &mut member));
        std::thread::spawn(move || {
            io::copy(&mut answers, &mut client).and(client.shutdown(Shutdown::Both))
        });
        Ok(())
    };
    std::thread::spawn(move || listener.incoming().for_each(|client| drop(client.and_then(&pass))));
    address
}

#[test]
fn followed_output_and_a_backup_go_on_through_the_next_member() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.add(&json!({ "payload": "x".repeat(300_000) }));
    let members = format!("--server {},unix:socket", cutting_answers(&server));
    sh(
        &dir,
        &format!(
            "tripod add --wait -- seq 50000; tripod log -f {members} 2 >out; seq 50000 | cmp - out"
        ),
    );
    let said = sh(&dir, &format!("tripod data backup {members} saved; tripod data check saved"));
    assert!(said.contains("starting over") && said.contains("intact: 2 tasks"), "{said}");
}

#[test]
fn connections_beyond_the_limit_of_files_are_refused_and_the_owner_still_gets_in() {
    let dir = TestDir::new();
    let server = start_after(&dir, "ulimit -n 200", &[]);
    let max = metric(&server, "tripod_server_connections_max") as usize;
    let held = Vec::from_iter((0..=max).map(|_| TcpStream::connect(&server.address).unwrap()));
    let refused = until(|| Some(server.get("/healthz")).filter(|reply| reply.status != 200));
    assert!(refused.status == 503 && refused.head.contains("retry-after"), "{refused:?}");
    assert_eq!(server.post_at_socket("/v1/tasks", &json!({ "delay_ms": 1e6 as u64 })).status, 201);
    drop(held);
    wait_until(|| server.get("/healthz").status == 200 && incidents(&server).is_empty());
}

#[test]
fn the_soft_limit_of_files_is_raised() {
    let dir = TestDir::new();
    let server = start_after(&dir, "ulimit -Sn 200; ulimit -Hn 1024", &[]);
    assert_eq!(metric(&server, "tripod_server_connections_max"), 864.0);
}

#[test]
fn a_log_that_nobody_reads_stops_neither_requests_nor_the_end() {
    let dir = TestDir::new();
    let server = start_after(&dir, "export TRIPOD_LOG=debug", &[]);
    // Each is a line of the log, and together they are more than a pipe holds.
    for _ in 0..1_000 {
        let mut stream = TcpStream::connect(&server.address).unwrap();
        stream.write_all(b"GET /not a path\r\n\r\n").unwrap();
        assert_eq!(read(stream).status, 400);
    }
    assert_eq!(server.get("/healthz").status, 200);
    let (code, log) = server.stop();
    assert_eq!(code, Some(0));
    assert!((100..1_000).contains(&log.lines().count()), "the pipe was not full");
}

#[test]
fn sighup_serves_a_renewed_certificate_and_keeps_the_old_one_if_that_is_unusable() {
    if !is_installed("openssl") {
        return;
    }
    let dir = TestDir::new();
    renew(&dir, "first");
    let server = start_after(&dir, "true", &TLS);
    let list = format!("SSL_CERT_FILE=cert.pem TRIPOD_URL=https://{} tripod ls", server.address);
    sh(&dir, &format!("{list}; echo half >key.pem"));
    send("-HUP", server.id());
    let (server, _) = server.until_logged(&["keeping the present certificate"]);
    sh(&dir, &list);
    renew(&dir, "second");
    send("-HUP", server.id());
    let (server, _) = server.until_logged(&["serving a new certificate"]);
    sh(&dir, &list);
    assert_eq!(incidents(&server), [""; 0]);
    assert_eq!(server.stop().0, Some(0));
}

#[test]
fn an_expired_certificate_is_named_by_the_log_an_incident_a_metric_and_the_client() {
    if !is_installed("openssl") {
        return;
    }
    let dir = TestDir::new();
    renew(&dir, "old");
    sh(&dir, "mv cert.pem new.pem; openssl x509 -in new.pem -key key.pem -days 0 -out cert.pem");
    let (server, _) = start_after(&dir, "true", &TLS).until_logged(&["certificate has expired"]);
    assert_eq!(incidents(&server), ["certificate critical"]);
    let expiry = metric(&server, "tripod_server_certificate_expiry_timestamp_seconds");
    assert!((expiry - metric(&server, "process_start_time_seconds")).abs() < 100.0);
    let list = format!("SSL_CERT_FILE=cert.pem TRIPOD_URL=https://{} tripod ls", server.address);
    wait_until(|| stderr(&shell(&dir, &list)).contains("its certificate has expired"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_hang_up_of_its_terminal_stops_the_server() {
    if !is_installed("python3") {
        return;
    }
    let dir = TestDir::new();
    let script = "import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[1], sys.argv[1:])
while b'://' not in os.read(terminal, 1000): pass
os.close(terminal)
print(os.wait()[1])";
    let mut python = dir.program("python3");
    python.args(["-c", script, env!("CARGO_BIN_EXE_tripod"), "serve", "tasks"]);
    heed_signals(python.args(["--listen", "127.0.0.1:0", "--socket", "socket"]));
    assert_eq!(stdout(&crate::harness::run_on(python, b"")), "0\n");
}

#[test]
fn dead_tasks_are_incidents_by_their_number_and_a_lower_limit_removes_them_at_once() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    sh(&dir, "tripod queues --add payments");
    kill_tasks(&server, "default", 2);
    kill_tasks(&server, "payments", 5);
    assert_eq!(incidents(&server), ["dead warning payments", "dead warning default"]);
    let settings = json!({ "dead": { "tasks_max": 1, "age_ms": 1_000_000 } });
    assert_eq!(server.send_at_socket("PUT", "/v1/queues/payments", &settings).status, 200);
    let left = server.get("/v1/tasks?queue=payments").body["tasks"].clone();
    assert_eq!((left.as_array().unwrap().len(), &left[0]["id"]), (1, &json!(7)));
}

#[test]
fn the_command_of_a_notice_does_not_wait_behind_other_commands() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--jobs", "1"]);
    sh(&dir, "tripod queues --set default --on-dead-command \"touch $PWD/told\"");
    // They are more than the server leases ahead.
    sh(&dir, "for n in $(seq 8); do tripod add -- 'touch begun; exec sleep 1000'; done");
    wait_until(|| dir.path().join("begun").exists());
    kill_tasks(&server, "default", 1);
    wait_until(|| dir.path().join("told").exists());
}

#[test]
fn pruning_frees_the_output_of_commands() {
    let dir = TestDir::new();
    let _server = Server::start(&dir, &[]);
    let files = || dir.path().join("tasks/output").read_dir().unwrap().count();
    sh(&dir, "tripod add --wait -- echo kept");
    assert_eq!(files(), 1);
    sh(&dir, "tripod prune 1");
    wait_until(|| files() == 0);
}

#[test]
fn a_token_that_cannot_be_printed_is_not_kept() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let said =
        sh(&dir, "! tripod token add tasks ci --role admin >/dev/full; tripod token ls tasks");
    assert!(said.contains("the token was not kept") && !said.contains("admin"), "{said}");
    wait_until(|| server.get("/v1/queues").status == 200);
}

#[test]
fn add_questions_a_start_long_past_and_asks_for_the_payload_of_a_kind() {
    let dir = TestDir::new();
    let _server = Server::start(&dir, &[]);
    assert!(sh(&dir, "tripod add --at 2020-01-01 -- true").contains("is the date right?"));
    assert_eq!(sh(&dir, "tripod add --at 23:00 --json-payload 1"), "2\n");
    assert!(sh(&dir, "! tripod add --kind mail").contains("needs a payload"));
}

#[test]
#[ignore = "slow"]
fn a_backup_whose_reader_stalls_ends_once_it_costs_much_memory() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let large = json!({ "payload": "x".repeat(1_000_000) });
    let ids = Vec::from_iter((0..45).map(|_| server.add(&large)));
    let begin_backup = || {
        let mut reader = UnixStream::connect(&server.socket).unwrap();
        reader.write_all(head("GET", "/v1/backup", CLOSE).as_bytes()).unwrap();
        reader.read_exact(&mut [0; 1000]).unwrap();
        reader
    };
    let mut stalled = begin_backup();
    assert_eq!(server.post("/v1/tasks/cancel", &json!({ "tasks": ids })).status, 200);
    let (server, _) = server.until_logged(&["a backup has ended"]);
    let mut rest = Vec::new();
    stalled.read_to_end(&mut rest).unwrap();
    assert!(rest.len() < 10_000_000 && !rest.ends_with(b"\r\n0\r\n\r\n"), "it looks complete");
    assert!(sh(&dir, "tripod data backup whole; tripod data check whole").contains("45 tasks"));
    drop(server);
}

#[test]
fn why_names_a_kind_that_no_worker_knows() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let id = server.add(&json!({ "kind": "poster" }));
    let why = || sh(&dir, &format!("tripod why --task {id}"));
    assert!(!why().contains("no worker knows"), "{}", why());
    assert_eq!(
        server.post("/v1/leases", &json!({ "kinds": ["letter"] })).body["leases"],
        json!([])
    );
    let expected = r#"no worker knows the kind "poster"; its workers ask for "letter""#;
    assert!(why().contains(expected), "{}", why());
}
