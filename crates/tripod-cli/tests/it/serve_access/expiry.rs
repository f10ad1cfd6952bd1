//! Tests that open requests end when their token is removed or loses the role.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

use serde_json::json;

use super::{SOON, add, new_token, send, token, until_status};
use crate::harness::TestDir;
use crate::harness::http::JSON;
use crate::harness::server::Server;

/// A request whose response is not complete.
struct Open {
    stream: BufReader<TcpStream>,
    seen: String,
}

impl Open {
    /// Sends the head of a request, and waits until the server responds with `sign`, which shows
    /// that it has accepted the request.
    fn begin(server: &Server, request: &str, headers: &str, sign: &str) -> Self {
        let mut stream = TcpStream::connect(&server.address).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n").unwrap();
        let mut open = Self { stream: BufReader::new(stream), seen: String::new() };
        open.wait_for(sign);
        open
    }

    /// Starts a request with a body of `length` bytes.
    fn upload(server: &Server, path: &str, token: &str, length: usize) -> Self {
        let headers = format!("{token}{JSON}Expect: 100-continue\r\nContent-Length: {length}\r\n");
        Self::begin(server, &format!("POST {path}"), &headers, "100 Continue\r\n\r\n")
    }

    fn wait_for(&mut self, sign: &str) {
        while !self.seen.contains(sign) {
            let read = self.stream.read_line(&mut self.seen).unwrap();
            assert!(read > 0, "no {sign:?} in {:?}", self.seen);
        }
    }

    fn write(&mut self, text: &str) {
        self.stream.get_mut().write_all(text.as_bytes()).unwrap();
    }

    /// Waits until the server closes the connection, and returns the response since the sign.
    #[track_caller]
    fn end(mut self) -> String {
        let mut rest = Vec::new();
        match self.stream.read_to_end(&mut rest) {
            Err(error) if error.kind() != ErrorKind::ConnectionReset => {
                panic!("still open: {error}, after {:?}", self.seen)
            }
            _ => String::from_utf8_lossy_owned(rest),
        }
    }
}

#[test]
fn open_requests_end_with_their_token() {
    let dir = TestDir::new();
    dir.fifo();
    let server = Server::start(&dir, &[]);
    let command = add(&server, &json!({ "command": { "script": "echo begun; cat fifo" } }));
    let gone = new_token(&dir, "gone", "submit,work");
    until_status(&server, &gone, 200);

    let begin = |path: &str, sign: &str| Open::begin(&server, &format!("GET {path}"), &gone, sign);
    let events = begin("/v1/events", "every change from now on");
    let output = begin(&format!("/v1/tasks/{command}/output?follow=true"), "begun");
    let closing = format!("{gone}Connection: close\r\n");
    let wait = format!("GET /v1/tasks/{command}/wait?timeout_ms=60000 HTTP/1.1\r\n{closing}\r\n");
    let mut waiting = begin("/healthz", "alive");
    waiting.write(&wait);
    let body = json!({ "wait_ms": 60_000 }).to_string();
    let mut lease = Open::upload(&server, "/v1/leases", &closing, body.len());
    lease.write(&body);
    let mut upload = Open::upload(&server, "/v1/tasks", &gone, 1_000);
    upload.write("{\"payload\": \"");

    assert_eq!(token(&dir, &["rm", "tasks", "gone"]).status.code(), Some(0));
    for (open, name) in [(waiting, "wait"), (lease, "lease"), (upload, "upload")] {
        let answer = open.end();
        assert!(answer.starts_with("HTTP/1.1 401 "), "{name}: {answer}");
    }
    for (open, name) in [(events, "events"), (output, "output")] {
        let rest = open.end();
        assert!(!rest.contains("\r\n0\r\n"), "{name} look as if that was all: {rest}");
    }
    let later = add(&server, &json!({}));
    let task = server.ask_at_socket("GET", &format!("/v1/tasks/{later}")).body;
    assert_eq!(task["state"], "queued", "the lease that waited got it: {task}");
}

#[test]
fn a_token_that_loses_a_role_keeps_its_other_requests() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let [worker, boss] = [("worker", "work"), ("boss", "admin")];
    let [worker, boss] = [worker, boss].map(|(name, role)| new_token(&dir, name, role));
    until_status(&server, &boss, 200);
    let mut events = Open::begin(&server, "GET /v1/events", &worker, "every change from now on");
    let body = json!({ "wait_ms": 60_000 }).to_string();
    let closing = format!("{worker}Connection: close\r\n");
    let mut lease = Open::upload(&server, "/v1/leases", &closing, body.len());
    lease.write(&body);
    let command = json!({ "command": { "argv": ["true"] } }).to_string();
    let closing = format!("{boss}Connection: close\r\n");
    let mut upload = Open::upload(&server, "/v1/tasks", &closing, command.len());

    let path = dir.path().join("tasks/tokens.json");
    let tokens = fs::read_to_string(&path).unwrap();
    fs::write(&path, tokens.replace("\"work\"", "\"read\"").replace("\"admin\"", "\"submit\""))
        .unwrap();
    let answer = lease.end();
    assert!(answer.starts_with("HTTP/1.1 403 "), "{answer}");
    // The token may still add tasks, but not commands.
    upload.write(&command);
    let answer = upload.end();
    assert!(answer.starts_with("HTTP/1.1 403 "), "{answer}");
    assert_eq!(send(&server, &boss, "POST", "/v1/tasks", &json!({})).status, 201);
    events.wait_for("\"state\":\"queued\"");
}

#[test]
fn the_first_token_ends_requests_without_one() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let events = Open::begin(&server, "GET /v1/events", "", "every change from now on");
    new_token(&dir, "ci", "read");
    events.end();
}
