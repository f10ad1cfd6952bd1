//! Tests workers that close their connection while they wait for a task.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};
use tripod_testing::wait_until;

use crate::harness::TestDir;
use crate::harness::http::{JSON, request};
use crate::harness::server::Server;

fn post(path: &str, body: &Value) -> String {
    request("POST", path, JSON, &body.to_string())
}

fn lease() -> String {
    post("/v1/leases", &json!({ "wait_ms": 60_000 }))
}

/// The last request of a connection.
const LAST: &str = "GET /v1/queues HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";

fn until_waiting(server: &Server) {
    wait_until(|| server.get("/v1/workers").body["queues"][0]["waiting"] == 1);
    // The queue answers in order, so it has found nothing for the earlier request either.
    assert_eq!(server.post("/v1/leases", &json!({})).body["leases"], json!([]));
}

fn responses(mut stream: impl Read) -> Vec<String> {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text.split("HTTP/1.1 ").skip(1).map(str::to_owned).collect()
}

#[test]
fn a_worker_that_has_left_gets_no_task_whatever_it_has_sent() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let next = post("/v1/leases/next", &json!({ "complete": [], "lease": { "wait_ms": 60_000 } }));
    let connections: [&dyn Fn() -> OwnedFd; 2] =
        [&|| TcpStream::connect(&server.address).unwrap().into(), &|| {
            UnixStream::connect(&server.socket).unwrap().into()
        }];
    for (connect, request) in connections.iter().flat_map(|it| [(it, lease()), (it, next.clone())])
    {
        for (at_once, later) in [("", ""), ("\r\n", ""), ("", "\r\n"), (LAST, ""), ("G", "ET")] {
            let mut worker = File::from(connect());
            worker.write_all(format!("{request}{at_once}").as_bytes()).unwrap();
            until_waiting(&server);
            worker.write_all(later.as_bytes()).unwrap();
            // A process that another test is starting may still hold a copy of the descriptor.
            rustix::net::shutdown(worker, rustix::net::Shutdown::Both).unwrap();

            let id = server.add(&json!({ "attempts": 1 }));
            let leased = server.post("/v1/leases", &json!({ "wait_ms": 10_000 })).body;
            let lease = &leased["leases"][0];
            let found = (lease["task"].as_u64(), lease["attempt"].as_u64());
            assert_eq!(found, (Some(id), Some(1)), "{request:?} {at_once:?} {later:?}");
        }
    }
}

#[test]
fn the_requests_behind_a_waiting_lease_are_answered_in_order() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let mut worker = TcpStream::connect(&server.address).unwrap();
    worker.write_all(format!("{}\r\n", lease()).as_bytes()).unwrap();
    until_waiting(&server);
    let payload = Value::from_iter(0..5_000);
    let add = post("/v1/tasks", &json!({ "payload": payload }));
    worker.write_all(format!("{add}{LAST}").as_bytes()).unwrap();

    let id = server.add(&json!({ "payload": "first" }));
    let responses = responses(worker);
    assert_eq!(Vec::from_iter(responses.iter().map(|it| &it[..3])), ["200", "201", "200"]);
    assert!(responses[0].contains("first"), "{responses:?}");
    assert_eq!(server.get(&format!("/v1/tasks/{}", id + 1)).body["payload"], payload);
}

#[test]
fn a_client_that_closes_only_its_own_direction_gets_what_is_ready() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let mut client = TcpStream::connect(&server.address).unwrap();
    let add = post("/v1/tasks", &json!({ "payload": "ready" }));
    client.write_all([&lease(), &add, &lease(), LAST].concat().as_bytes()).unwrap();
    until_waiting(&server);
    client.shutdown(Shutdown::Write).unwrap();

    let responses = responses(client);
    assert!(responses[0].ends_with(r#"{"leases":[]}"#), "{responses:?}");
    assert!(responses[2].contains("ready"), "{responses:?}");
}

#[test]
fn a_task_that_is_ready_is_granted_although_the_wait_ends_at_once() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for wait_ms in [1, 60_000].repeat(10) {
        server.add(&json!({ "payload": "ready" }));
        let mut client = TcpStream::connect(&server.address).unwrap();
        let lease = post("/v1/leases", &json!({ "wait_ms": wait_ms }));
        client.write_all(format!("{lease}\r\n").as_bytes()).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let responses = responses(client);
        assert!(responses[0].contains("ready"), "{wait_ms}: {responses:?}");
    }
}
