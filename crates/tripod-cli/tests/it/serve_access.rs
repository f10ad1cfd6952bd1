//! Tests the access control of `tripod serve`, by socket, address and token.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::Value;
use tripod_testing::{skip, wait_until};

use crate::harness::http::{JSON, Reply, text};
use crate::harness::server::Server;
use crate::harness::{TestDir, assert_session, run_on, stderr, stdout, transcript};
use crate::seal::shell;

mod commands;
mod every_route;
mod expiry;
mod leases;
mod table;

/// How long the server may take on a busy machine to apply changes of tokens. The open requests in
/// these tests would last longer.
const SOON: Duration = Duration::from_secs(10);

fn token(dir: &TestDir, arguments: &[&str]) -> Output {
    let mut command = dir.tripod("token");
    command.args(arguments);
    run_on(command, b"")
}

fn terminal(dir: &TestDir) -> impl Fn(&str) -> String {
    |line| transcript(&shell(dir, line))
}

fn new_token(dir: &TestDir, name: &str, role: &str) -> String {
    let made = token(dir, &["add", "tasks", name, "--role", role]);
    assert_eq!(made.status.code(), Some(0), "{}", stderr(&made));
    format!("Authorization: Bearer {}\r\n", stdout(&made).trim())
}

/// Repeats a request until it has this status, because the server applies changes of tokens with a
/// delay.
#[track_caller]
fn until_status(server: &Server, token: &str, status: u16) {
    let begin = Instant::now();
    wait_until(|| server.ask("GET", "/v1/queues", token, "").status == status);
    assert!(begin.elapsed() < SOON, "{status} for {token:?} came late");
}

/// Sends JSON with a token, or without one.
fn send(server: &Server, token: &str, method: &str, path: &str, body: &Value) -> Reply {
    server.ask(method, path, &format!("{token}{JSON}"), &text(body))
}

/// Adds a task through the socket, and returns its ID.
#[track_caller]
fn add(server: &Server, task: &Value) -> u64 {
    let reply = server.post_at_socket("/v1/tasks", task);
    assert_eq!(reply.status, 201, "{reply:?}");
    reply.body["tasks"][0]["id"].as_u64().unwrap()
}

#[test]
fn pages_of_other_sites_cannot_use_a_server_without_tokens() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for headers in ["Host: evil.example\r\n", "Host: localhost\r\nOrigin: https://evil.example\r\n"]
    {
        assert_eq!(server.ask("GET", "/v1/queues", headers, "").status, 403, "{headers}");
        let headers = format!("{headers}{JSON}");
        assert_eq!(server.ask("POST", "/v1/tasks", &headers, "{}").status, 403, "{headers}");
    }
    let mode = std::fs::metadata(&server.socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_token_grants_its_role_until_it_is_removed() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let [read, submit, work, admin] =
        ["read", "submit", "work", "admin"].map(|role| new_token(&dir, role, role));
    until_status(&server, "", 401);
    assert_eq!(server.get("/api/v1/query?query=up").status, 401);
    assert_eq!(server.ask_at_socket("GET", "/v1/queues").status, 200);
    assert_eq!(server.get("/healthz").status, 200);

    for (method, path, body, allowed) in [
        ("GET", "/v1/tasks", "", [true, true, true, true]),
        ("GET", "/api/v1/query?query=up", "", [true, true, true, true]),
        ("POST", "/v1/tasks", "{}", [false, true, false, true]),
        ("POST", "/v1/leases", "{}", [false, false, true, true]),
        ("PUT", "/v1/queues/mail", "{}", [false, false, false, true]),
    ] {
        for (token, allowed) in [&read, &submit, &work, &admin].into_iter().zip(allowed) {
            let reply = server.ask(method, path, &format!("{token}{JSON}"), body);
            assert_eq!(reply.status != 403, allowed, "{method} {path}: {reply:?}");
        }
    }
    assert_session!(terminal(&dir), @r#"
    $ tripod token rm tasks read
    $ tripod token ls tasks
    submit	submit	[TIME]
    work	work	[TIME]
    admin	admin	[TIME]
    $ tripod token rm tasks read
    exit code: 1
    --- stderr
    tripod: there is no token "read"; `tripod token ls` lists all tokens
    $ tripod token add tasks work --role read
    exit code: 1
    --- stderr
    tripod: token "work" already exists; remove it first, or choose another name
    $ tripod token ls tsks
    exit code: 1
    --- stderr
    tripod: cannot use tsks: No such file or directory (os error 2)
    "#);
    until_status(&server, &read, 401);
}

#[test]
fn without_its_last_token_a_server_stays_closed_until_token_open() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    assert_eq!(server.get("/v1/queues").status, 200, "there was no token yet");
    let ci = new_token(&dir, "ci", "read");
    until_status(&server, &ci, 200);
    assert_session!(terminal(&dir), @r"
    $ tripod token open tasks
    exit code: 1
    --- stderr
    tripod: requests need a token while there are any; remove all first, with `tripod token rm`
    $ tripod token rm tasks ci
    --- stderr
    tripod: no tokens are left, so only the socket accepts requests; `tripod token open tasks` allows requests without a token
    ");
    until_status(&server, &ci, 401);
    let refused = server.get("/v1/queues");
    assert_eq!(refused.status, 401);
    assert_eq!(server.ask_at_socket("GET", "/v1/queues").status, 200);
    assert_eq!(server.stop().0, Some(0));

    assert!(refused.body["detail"].to_string().contains("`tripod token open"), "{refused:?}");

    // The format of release 0.1.0.
    fs::write(dir.path().join("tasks/tokens.json"), r#"{ "tokens": [] }"#).unwrap();
    let server = Server::start(&dir, &[]);
    assert_eq!(server.get("/v1/queues").status, 401);
    assert_eq!(token(&dir, &["open", "tasks"]).status.code(), Some(0));
    until_status(&server, "", 200);
    let (_, log) = server.stop();
    assert!(log.contains("the last token was removed"), "{log}");
    assert_eq!(Server::start(&dir, &[]).get("/v1/queues").status, 200);
}

#[test]
fn a_public_address_needs_tokens_and_tls_or_allow_insecure() {
    let dir = TestDir::new();
    assert_session!(terminal(&dir), @r"
    $ tripod serve tasks --listen 0.0.0.0:0 --socket socket
    exit code: 2
    --- stderr
    tripod: 0.0.0.0:0 is reachable from other machines: it needs tokens (`tripod token add`) and TLS (--tls-cert, --tls-key), or --allow-insecure behind a proxy
    ");

    let mut open = dir.tripod("serve");
    open.args(["tasks", "--listen", "0.0.0.0:0", "--socket", "socket", "--allow-insecure"]);
    let server = Server::of(&mut open, &dir);
    assert_eq!(server.get("/v1/queues").status, 200);
}

#[test]
fn the_server_supports_tls() {
    let dir = TestDir::new();
    let mut openssl = Command::new("openssl");
    openssl.args([
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
    ]);
    openssl.args(["-keyout", "key.pem", "-out", "cert.pem", "-subj", "/CN=localhost"]);
    openssl.args(["-addext", "subjectAltName=DNS:localhost"]).current_dir(dir.path());
    let curl = Command::new("curl").arg("--version").output();
    match (openssl.output(), curl) {
        (Ok(made), Ok(_)) => assert!(made.status.success(), "{}", stderr(&made)),
        (Err(error), _) | (_, Err(error)) => {
            assert_eq!(error.kind(), ErrorKind::NotFound, "openssl and curl: {error}");
            return skip("openssl or curl");
        }
    }
    let token = new_token(&dir, "all", "read");
    let server = Server::start(&dir, &["--tls-cert", "cert.pem", "--tls-key", "key.pem"]);
    let port = server.address.rsplit(':').next().unwrap();
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--cacert", "cert.pem", "--header", token.trim()]);
    curl.arg(format!("https://localhost:{port}/readyz")).current_dir(dir.path());
    let reply = curl.output().unwrap();
    assert_eq!(stdout(&reply), "ready\n", "{}", stderr(&reply));
}
