//! Tests steps, children, sleep and kinds over HTTP.

use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::harness::TestDir;
use crate::harness::http::Reply;
use crate::harness::server::Server;

/// Leases the next task of a kind; `null` if there is none.
pub(crate) fn lease(server: &Server, kind: &str) -> Value {
    let reply = server.post("/v1/leases", &json!({ "kinds": [kind], "duration_ms": 600_000 }));
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body["leases"][0].clone()
}

pub(crate) fn claim(lease: &Value, mut fields: Value) -> Value {
    (fields["task"], fields["token"]) = (lease["task"].clone(), lease["token"].clone());
    fields
}

fn send(server: &Server, verb: &str, lease: &Value, fields: Value) -> Reply {
    server.post(&format!("/v1/leases/{verb}"), &json!({ "claims": [claim(lease, fields)] }))
}

/// Sends a report that must be accepted, and returns the new state.
#[track_caller]
pub(crate) fn report(server: &Server, verb: &str, lease: &Value, fields: Value) -> Value {
    let reply = send(server, verb, lease, fields);
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body["answers"][0]["state"].clone()
}

/// Leaves a parent that waits for the last of three children. `stored/family` has this state.
fn begin_family(server: &Server) {
    server.add(&json!({ "kind": "fetch" }));
    server.add(&json!({ "kind": "ingest", "after": [1], "key": "acme", "priority": "high", "labels": { "a": "1", "b": "1" } }));
    report(server, "complete", &lease(server, "fetch"), json!({ "result": "file" }));
    let parent = lease(server, "ingest");
    report(server, "heartbeat", &parent, json!({ "steps": { "split": 3 }, "progress": 1 }));
    report(
        server,
        "fail",
        &parent,
        json!({ "steps": { "check": null }, "retry": { "after_ms": 0 } }),
    );
    let pages = vec![json!({ "kind": "ocr", "labels": { "b": "2" } }); 3];
    let wait = json!({ "children": { "pages": pages, "images": [] }, "delay_ms": 1 });
    assert_eq!(report(server, "release", &lease(server, "ingest"), wait), "blocked");
    report(server, "complete", &lease(server, "ocr"), json!({ "result": "text" }));
    report(server, "fail", &lease(server, "ocr"), json!({ "error": "blurred", "retry": "never" }));
}

fn end_family(server: &Server) {
    assert_eq!(lease(server, "ingest"), Value::Null);
    let child = lease(server, "ocr");
    let inherited = ["parent", "key", "priority", "labels"].map(|field| &child[field]);
    assert_eq!(json!(inherited), json!([2, "acme", "high", { "a": "1", "b": "2" }]));
    let next = json!({ "complete": [claim(&child, json!({}))], "lease": { "kinds": ["ingest"], "wait_ms": 60_000 } });
    let parent = &server.post("/v1/leases/next", &next).body["leases"][0];
    assert_eq!(parent["attempt"], 1);
    assert_eq!(parent["steps"], json!({ "split": 3, "check": null }));
    assert_eq!(parent["inputs"], json!([{ "task": 1, "state": "succeeded", "result": "file" }]));
    let pages = json!([
        { "task": 3, "state": "succeeded", "result": "text" },
        { "task": 4, "state": "dead", "error": "blurred" },
        { "task": 5, "state": "succeeded", "result": null },
    ]);
    assert_eq!(parent["children"], json!({ "pages": pages, "images": [] }));
    let steps = &server.get("/v1/tasks/2/steps").body["steps"];
    assert_eq!(
        json!([steps[0]["name"], steps[0]["result"], steps[3]["children"]]),
        json!(["split", 3, [3, 4, 5]])
    );
}

/// Sends what a task has printed after `from` bytes.
pub(crate) fn print(server: &Server, lease: &Value, from: usize, text: &str) {
    report(server, "output", lease, json!({ "from": from, "base64": STANDARD.encode(text) }));
}

#[test]
fn a_family_goes_on_after_a_kill_and_after_a_stop() {
    for end in [Server::kill, |server: Server| drop(server.stop())] {
        let dir = TestDir::new();
        let server = Server::start(&dir, &[]);
        begin_family(&server);
        end(server);
        end_family(&Server::start(&dir, &[]));
    }
}

#[test]
fn a_stored_family_opens_from_its_log_and_from_its_snapshot() {
    for name in ["killed", "stopped"] {
        let dir = TestDir::new();
        let archive = format!("{}/tests/stored/family/{name}.tar.xz", env!("CARGO_MANIFEST_DIR"));
        let mut tar = Command::new("tar");
        assert!(tar.args(["-xof", &archive]).current_dir(dir.path()).status().unwrap().success());
        end_family(&Server::start(&dir, &[]));
    }
}

#[test]
fn long_outcomes_come_in_pages_and_never_in_part() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.add(&json!({}));
    let children = json!({ "children": { "pages": [{}, {}, {}, {}] } });
    report(&server, "release", &lease(&server, "default"), children);
    let results = ["a", "b", "c", "d"].map(|letter| letter.repeat(700 << 10));
    for result in &results {
        report(&server, "complete", &lease(&server, "default"), json!({ "result": result }));
    }
    let parent = lease(&server, "default");
    assert!(parent["omits_outcomes"] == true && parent["children"].is_null());
    let first = server.get("/v1/tasks/1/outcomes").body;
    let last = server.get(&format!("/v1/tasks/1/outcomes?cursor={}", first["next"])).body;
    let all = [&first, &last].map(|page| page["children"]["pages"].as_array().unwrap());
    assert!(all.into_iter().flatten().map(|outcome| &outcome["result"]).eq(&results));
    assert!(last["next"].is_null());
}

#[test]
fn a_refused_step_is_named_and_leaves_the_lease_and_other_claims_alone() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--queue-mem", "1MiB"]);
    let [one, other] = [(); 2].map(|()| {
        server.add(&json!({}));
        lease(&server, "default")
    });
    report(&server, "heartbeat", &one, json!({ "steps": { "saved": 1 } }));
    for (fields, status, step) in [
        (json!({ "steps": { "saved": 2 } }), 422, "saved"),
        (json!({ "steps": { "scan": "x".repeat(1 << 20) } }), 413, "scan"),
        (json!({ "children": { "pages": vec![json!({}); 10_001] } }), 422, "pages"),
        (json!({ "children": { "pages": vec![json!({}); 5_000] } }), 413, "pages"),
        (json!({ "children": { "shell": [{ "queue": "commands" }] } }), 422, "shell"),
    ] {
        let reply = send(&server, "release", &one, fields);
        assert!(
            reply.status == status && reply.body["detail"].as_str().unwrap().contains(step),
            "{reply:?}"
        );
    }
    let claims = [&one, &other].map(|lease| claim(lease, json!({ "steps": { "saved": 2 } })));
    let answers =
        &server.post("/v1/leases/heartbeat", &json!({ "claims": claims })).body["answers"];
    assert_eq!(
        json!([answers[0]["problem"]["status"], answers[1]["state"]]),
        json!([422, "running"])
    );
    report(&server, "release", &one, json!({}));
    assert_eq!(lease(&server, "default")["steps"], json!({ "saved": 1 }));
}

#[test]
fn families_end_one_by_one_in_a_full_server() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--queue-mem", "1MiB"]);
    let long = "x".repeat(50 << 10);
    while server.post("/v1/tasks", &json!({ "payload": long })).status == 201 {}
    let [first, second] = [(); 2].map(|()| lease(&server, "default"));
    let children = |count| json!({ "children": { "pages": vec![json!({ "kind": "ocr", "payload": long }); count] } });
    let step = || json!({ "steps": { "merge": long } });
    assert_eq!(send(&server, "release", &first, children(12)).status, 429);
    report(&server, "release", &first, children(7));
    assert_eq!(send(&server, "heartbeat", &second, step()).status, 429);
    for _ in 0..7 {
        report(&server, "complete", &lease(&server, "ocr"), json!({ "result": long[..2_000] }));
    }
    let first = lease(&server, "default");
    report(&server, "heartbeat", &first, step());
    report(&server, "complete", &first, json!({}));
    assert_eq!(report(&server, "release", &second, children(7)), "blocked");
}
