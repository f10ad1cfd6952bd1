//! Tests the errors of `tripod serve`, and that its OpenAPI document lists them.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::harness::TestDir;
use crate::harness::http::{CLOSE, JSON, Reply, head, read};
use crate::harness::server::Server;

/// Checks that `reply` is a problem of this kind, and returns its detail.
#[track_caller]
fn check(reply: &Reply, status: u16, kind: &str) -> String {
    assert_eq!(reply.status, status, "{reply:?}");
    assert_eq!(reply.body["type"], format!("urn:tripod:problem:{kind}"), "{reply:?}");
    assert_eq!(reply.body["status"], status);
    assert!(reply.head.contains("content-type: application/problem+json"), "{}", reply.head);
    reply.body["detail"].as_str().unwrap().to_owned()
}

#[test]
fn an_invalid_body_is_refused_with_the_position_of_the_error() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for (body, status, kind, detail) in [
        ("{\n \"payload\": [1,]}", 400, "malformed", "expected value at line 2 column 16"),
        ("", 400, "malformed", "EOF"),
        ("\u{feff}{\"quue\": 1}", 422, "invalid", "unknown field `quue`"),
        (r#"{"quue": "mail"}"#, 422, "invalid", "unknown field `quue`, expected one of `queue`"),
        (
            r#"{"priority": 5}"#,
            422,
            "invalid",
            "`priority`: unknown value `5`, expected one of `low`",
        ),
        (r#"{"delay_ms": -1}"#, 422, "invalid", "`-1`, expected a whole number from 0"),
        (
            r#"{"run_at": "soon"}"#,
            422,
            "invalid",
            "invalid time \"soon\"; write it like 2026-12-17T09:30:00Z",
        ),
        ("[]", 422, "invalid", "the body is a list"),
        (r#"{"tasks": []}"#, 422, "invalid", "`tasks` is empty"),
        (r#"{"after": [7]}"#, 404, "unknown-task", "task 7 does not exist"),
        (r#"{"queue": "mial"}"#, 404, "unknown-queue", "there is no queue \"mial\""),
    ] {
        let said = check(&server.ask("POST", "/v1/tasks", JSON, body), status, kind);
        assert!(said.contains(detail), "{said}");
    }
    check(&server.ask("POST", "/v1/tasks", "", "{}"), 415, "not-json");
}

#[test]
fn unknown_paths_and_names_are_problems() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    check(&server.get("/v2/tasks"), 404, "no-route");
    check(&server.get("/v1/tasks/7"), 404, "unknown-task");
    check(&server.get("/v1/tasks/seven"), 400, "malformed");
    check(&server.get("/v1/tasks?page=2"), 400, "malformed");
    check(&server.get("/v1/queues/mail"), 404, "unknown-queue");
    check(&server.ask("DELETE", "/v1/schedules/none", "", ""), 404, "unknown-schedule");
    let wrong = server.ask("DELETE", "/v1/tasks", "", "");
    check(&wrong, 405, "wrong-method");
    assert!(wrong.head.contains("allow: "), "{}", wrong.head);
}

#[test]
fn a_large_body_is_refused_before_it_is_sent() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let mut stream = TcpStream::connect(&server.address).unwrap();
    let headers = format!("{JSON}{CLOSE}Content-Length: 99999999\r\n");
    stream.write_all(head("POST", "/v1/tasks", &headers).as_bytes()).unwrap();
    let said = check(&read(stream), 413, "too-large");
    assert!(said.contains("larger than 16777216 bytes"), "{said}");

    let payload = "x".repeat((1 << 20) + 1);
    let said = check(&server.post("/v1/tasks", &json!({ "payload": payload })), 413, "too-large");
    assert!(said.contains("the limit is 1048576"), "{said}");
}

#[test]
fn full_and_closed_queues_refuse_tasks() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.ask("PUT", "/v1/queues/small", JSON, r#"{"tasks_max": 1}"#);
    let task = json!({ "queue": "small" });
    assert_eq!(server.post("/v1/tasks", &task).status, 201);
    let full = server.post("/v1/tasks", &task);
    check(&full, 429, "queue-full");
    assert!(full.head.contains("retry-after: 1"), "{}", full.head);
    server.ask("POST", "/v1/queues/small/close", "", "");
    check(&server.post("/v1/tasks", &task), 409, "queue-closed");
}

#[test]
fn claims_of_a_lost_lease_are_refused() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.post("/v1/tasks", &json!({}));
    let leases = server.post("/v1/leases", &json!({})).body;
    let claim = json!({ "task": 1, "token": leases["leases"][0]["token"] });
    let claims = json!({ "claims": [claim] });
    assert_eq!(server.post("/v1/leases/release", &claims).status, 200);
    for verb in ["heartbeat", "complete", "fail", "release"] {
        check(&server.post(&format!("/v1/leases/{verb}"), &claims), 409, "lease-lost");
    }
    check(&server.post("/v1/tasks/retry", &json!({ "tasks": [1] })), 409, "wrong-state");
}

#[test]
fn an_unknown_lease_is_not_reported_as_ended() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.post("/v1/tasks", &json!({}));
    let claims = json!({ "claims": [{ "task": 1, "token": 2 }] });
    let said = check(&server.post("/v1/leases/complete", &claims), 409, "lease-lost");
    assert!(said.contains("lease 2 of task 1 is not valid"), "{said}");
    assert!(said.contains("or never existed"), "{said}");
}

/// The path of an operation with values for its parameters.
fn filled(path: &str) -> String {
    let path = path.replace("{id}", "1").replace("{name}", "default");
    path.replace("/wait", "/wait?timeout_ms=0")
}

#[test]
fn the_openapi_document_lists_every_status() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let document = server.get("/v1/openapi.json").body;
    let mut count = 0;
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            if ["/v1/events", "/metrics/live"].contains(&path.as_str()) {
                continue;
            }
            for (headers, body) in [(JSON, "{}"), (JSON, r#"{"claims":[]}"#), (JSON, "["), ("", "")]
            {
                let reply = server.ask(&method.to_uppercase(), &filled(path), headers, body);
                let known = &operation["responses"][reply.status.to_string()];
                assert!(known.is_object(), "{method} {path}: {reply:?}");
                assert_ne!(reply.body["type"], "urn:tripod:problem:no-route", "{path}");
                count += 1;
            }
        }
    }
    assert!(count > 80, "{count}");
    let references = document.to_string();
    for reference in references.split("#/components/schemas/").skip(1) {
        let name = reference.split('"').next().unwrap();
        assert_ne!(document["components"]["schemas"][name], Value::Null, "{name}");
    }
}
