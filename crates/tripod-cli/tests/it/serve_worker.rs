//! Tests the requests of workers with a real server.

use serde_json::{Value, json};
use tripod_testing::wait_until;

use crate::harness::TestDir;
use crate::harness::server::Server;

/// The body that completes the lease in `reply`, and asks for the next.
fn next(reply: &Value, lease: Value) -> Value {
    let held = &reply["leases"][0];
    json!({ "complete": [{ "task": held["task"], "token": held["token"], "result": 7 }], "lease": lease })
}

#[test]
fn one_request_completes_a_task_and_leases_one_that_waited_for_it() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for task in [json!({}), json!({ "after": [1] })] {
        assert_eq!(server.post("/v1/tasks", &task).status, 201);
    }
    let first = server.post("/v1/leases/next", &json!({})).body;
    assert_eq!((&first["answers"], &first["leases"][0]["task"]), (&json!([]), &json!(1)));
    assert_eq!(server.post("/v1/leases/next", &next(&first, json!({ "queues": [] }))).status, 422);
    assert_eq!(server.get("/v1/tasks/1").body["state"], "running");

    let second = server.post("/v1/leases/next", &next(&first, json!({}))).body;
    assert_eq!(second["answers"], json!([{ "task": 1, "state": "succeeded" }]));
    assert_eq!(second["leases"][0]["task"], 2);
    assert_eq!(server.get("/v1/tasks/1").body["end"]["result"], 7);
    let repeated = server.post("/v1/leases/next", &next(&first, json!({}))).body;
    assert_eq!(repeated, json!({ "answers": second["answers"], "leases": [] }));
}

#[test]
fn neither_half_of_that_request_holds_up_the_other() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.post("/v1/tasks", &json!({}));
    let lost = json!({ "complete": [{ "task": 1, "token": 999 }] });
    let first = server.post("/v1/leases/next", &lost).body;
    assert_eq!(first["answers"][0]["problem"]["status"], 409);

    let second = std::thread::scope(|scope| {
        let body = next(&first, json!({ "wait_ms": 50_000 }));
        let server = &server;
        let waiting = scope.spawn(move || server.post("/v1/leases/next", &body).body);
        wait_until(|| server.ask_at_socket("GET", "/v1/tasks/1").body["state"] == "succeeded");
        server.post("/v1/tasks", &json!({}));
        waiting.join().unwrap()
    });
    let unknown = next(&second, json!({ "queues": ["unknown"] }));
    assert_eq!(server.post("/v1/leases/next", &unknown).status, 404);
    assert_eq!(server.get("/v1/tasks/2").body["state"], "succeeded");
}
