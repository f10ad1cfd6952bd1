//! Tests clients that violate HTTP or use it in unusual ways.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::harness::http::JSON;
use crate::harness::server::Server;
use crate::harness::{TestDir, within_deadline};

const HOST: &str = "Host: localhost\r\n";

/// Sends bytes, and returns the response until the server closes the connection.
fn say(server: &Server, text: &[u8]) -> String {
    let mut stream = TcpStream::connect(&server.address).unwrap();
    // The server may refuse the request before it has read everything.
    let _ = stream.write_all(text);
    record_event(stream)
}

/// Like [`say`], but closes the sending side, which the server treats as the end of the client.
fn say_and_end(server: &Server, text: &[u8]) -> String {
    let mut stream = TcpStream::connect(&server.address).unwrap();
    if stream.write_all(text).is_ok() {
        let _ = stream.shutdown(Shutdown::Write);
    }
    record_event(stream)
}

fn record_event(mut stream: TcpStream) -> String {
    within_deadline(move || {
        let mut reply = Vec::new();
        match stream.read_to_end(&mut reply) {
            Err(error) if error.kind() != ErrorKind::ConnectionReset => panic!("{error}"),
            _ => String::from_utf8_lossy_owned(reply),
        }
    })
}

#[track_caller]
fn check(server: &Server, path: &str, headers: &str, expected: u16) {
    let request = format!("GET {path} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n");
    let reply = say(server, request.as_bytes());
    assert!(reply.starts_with(&format!("HTTP/1.1 {expected} ")), "{path:.99} {headers}: {reply}");
}

#[test]
fn unusual_paths_and_headers_are_refused() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for path in ["/v1/tasks/../../tokens.json", "//v1/tasks", "/v1/tasks/", "*"] {
        check(&server, path, HOST, 404);
    }
    for path in ["/v1/queues/%ff", "/v1/tasks/%2e%2e/output", "/v1/tasks?state=%00"] {
        check(&server, path, HOST, 400);
    }
    check(&server, &format!("/v1/tasks?{}", "state=dead&".repeat(10_000)), HOST, 414);
    check(&server, "/v1/queues", &format!("{HOST}X: {}\r\n", "x".repeat(1 << 20)), 431);
    check(&server, "/v1/queues", "Host: localhost:x@evil.example\r\n", 403);
    check(&server, "/v1/queues", &format!("{HOST}Sec-Fetch-Site: cross-site\r\n"), 403);
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let add = format!("POST /v1/tasks HTTP/1.1\r\n{HOST}{JSON}Content-Length: 2\r\n\r\n{{}}");
    let look = format!("GET /healthz HTTP/1.1\r\n{HOST}\r\n");
    let last = format!("GET /healthz HTTP/1.1\r\n{HOST}Connection: close\r\n\r\n");
    let reply = say(&server, (format!("{add}{look}").repeat(100) + &last).as_bytes());
    let ids = reply.split("\"id\":").skip(1).map(|rest| rest.split(',').next().unwrap());
    assert!(ids.eq((1..=100).map(|id| id.to_string())), "{reply}");
    assert_eq!(reply.matches("alive\n").count(), 101);
}

#[test]
fn endless_and_incomplete_bodies_are_refused() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let head = format!("POST /v1/tasks HTTP/1.1\r\n{HOST}{JSON}");
    let chunk = format!("{:x}\r\n{}\r\n", 1 << 20, " ".repeat(1 << 20));
    for (body, expected) in [
        (format!("Transfer-Encoding: chunked\r\n\r\n{}", chunk.repeat(64)), "HTTP/1.1 413 "),
        ("Content-Length: 9\r\n\r\n{}".to_owned(), "HTTP/1.1 400 "),
    ] {
        let reply = say_and_end(&server, format!("{head}{body}").as_bytes());
        // The response is lost if the connection has ended before.
        assert!(reply.is_empty() || reply.starts_with(expected), "{reply}");
    }
    assert_eq!(server.get("/v1/tasks").body["tasks"], serde_json::json!([]));
}
