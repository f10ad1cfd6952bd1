//! Tests workers with a real server: their requests, and the Python worker `examples/worker.py`.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::harness::{Bench, run_on, send, stderr, stdout, wait, within_deadline};
use crate::serve::Server;

/// Longer than a worker needs on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Reads a task until `is_it` returns true for it.
fn until(server: &Server, id: u64, is_it: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let task = server.ask_at_socket("GET", &format!("/v1/tasks/{id}")).body;
        if is_it(&task) {
            return task;
        }
        assert!(Instant::now() < deadline, "{task}");
    }
}

/// Work that lasts until the test writes to a pipe.
const PATIENT: &str = "return sum(payload) + len(open('fifo').read())";

/// Changes the worker so that it does this `work`, and its lease is short.
fn changed(worker: &str, work: &str) -> String {
    let changes = [("LEASE_MS = 30_000", "LEASE_MS = 1_000"), ("return sum(payload)", work)];
    changes.iter().fold(worker.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "the worker has no `{from}`");
        text.replace(from, to)
    })
}

/// Starts the worker with the tasks of `server`. If Python is not installed, prints a note and
/// returns `None`.
fn start(bench: &Bench, server: &Server, token: &str, work: &str) -> Option<Child> {
    if Command::new("python3").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "python3 is not installed");
        eprintln!("skipped: python3 is not installed");
        return None;
    }
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/worker.py");
    let worker = fs::read_to_string(guide).unwrap();
    fs::write(bench.path().join("worker.py"), changed(&worker, work)).unwrap();
    let mut python = Command::new("python3");
    python.arg("worker.py").arg(format!("http://{}", server.address)).current_dir(bench.path());
    python.env("no_proxy", "*").env("TRIPOD_TOKEN", token).stderr(Stdio::piped());
    Some(python.spawn().unwrap())
}

#[test]
fn the_worker_renews_its_lease_and_stops_after_its_task() {
    let bench = Bench::new();
    let fifo = bench.fifo();
    let server = Server::start(&bench, &[]);
    for payload in [json!("no list"), json!([1, 2]), json!([])] {
        assert_eq!(server.post("/v1/tasks", &json!({ "payload": payload })).status, 201);
    }

    let Some(python) = start(&bench, &server, "", PATIENT) else { return };
    let first = until(&server, 1, |task| task["end"].is_object());
    assert!(first["end"]["error"].as_str().unwrap().starts_with("TypeError"), "{first}");
    let held = until(&server, 2, |task| task["state"] == "running");
    until(&server, 2, |task| task["lease"]["until"] != held["lease"]["until"]);

    send("-TERM", python.id());
    within_deadline(move || fs::write(fifo, "more").unwrap());
    let ended = wait(python);
    assert_eq!((ended.status.code(), &*stderr(&ended)), (Some(0), ""));
    let second = server.get("/v1/tasks/2").body;
    assert_eq!((&second["end"]["result"], &second["attempts"]), (&json!(7), &json!(1)));
    assert_eq!(server.get("/v1/tasks/3").body["state"], "queued");
}

#[test]
fn the_worker_stops_a_cancelled_task_and_leases_the_next() {
    let bench = Bench::new();
    let fifo = bench.fifo();
    let mut add = bench.tripod("token");
    add.args(["add", "tasks", "python", "--role", "work"]);
    let token = run_on(add, b"");
    let server = Server::start(&bench, &[]);
    for payload in [json!([1]), json!([2])] {
        assert_eq!(server.post_at_socket("/v1/tasks", &json!({ "payload": payload })).status, 201);
    }

    let Some(python) = start(&bench, &server, stdout(&token).trim(), PATIENT) else { return };
    until(&server, 1, |task| task["state"] == "running");
    let cancelled = server.post_at_socket("/v1/tasks/cancel", &json!({ "tasks": [1] }));
    assert_eq!(cancelled.body["answers"][0]["state"], "stopping", "{cancelled:?}");
    until(&server, 2, |task| task["state"] == "running");
    until(&server, 1, |task| task["state"] == "cancelled");

    send("-TERM", python.id());
    within_deadline(move || fs::write(fifo, "more").unwrap());
    let ended = wait(python);
    assert_eq!((ended.status.code(), &*stderr(&ended)), (Some(0), ""));
    until(&server, 2, |task| task["end"]["result"] == 6);
}

#[test]
fn the_worker_fails_a_task_whose_result_cannot_be_sent_and_goes_on() {
    let cases = [
        ("{1, 2}", "cannot send the result: Object of type set"),
        ("float('nan')", "cannot send the result: Out of range float"),
        ("'x' * 20_000_000", "cannot send the result: it has 20000002 bytes"),
        ("{}['x' * 20_000_000]", "KeyError('xxx"),
    ];
    let bench = Bench::new();
    let server = Server::start(&bench, &[]);
    for (result, _) in cases {
        let task = json!({ "payload": result, "attempts": 1 });
        assert_eq!(server.post("/v1/tasks", &task).status, 201);
    }

    let Some(python) = start(&bench, &server, "", "return eval(payload)") else { return };
    for (id, (_, reason)) in (1..).zip(cases) {
        let task = until(&server, id, |task| task["state"] == "dead");
        let error = task["end"]["error"].as_str().unwrap();
        assert!(error.starts_with(reason), "{error:.200}");
    }
    // The task asks the worker to stop.
    let last = json!({ "payload": "stop()" });
    assert_eq!(server.post("/v1/tasks", &last).status, 201);
    let ended = wait(python);
    assert_eq!((ended.status.code(), &*stderr(&ended)), (Some(0), ""));
}

/// The body that completes the lease in `reply`, and asks for the next.
fn next(reply: &Value, lease: Value) -> Value {
    let held = &reply["leases"][0];
    json!({ "complete": [{ "task": held["task"], "token": held["token"], "result": 7 }], "lease": lease })
}

#[test]
fn one_request_completes_a_task_and_leases_one_that_waited_for_it() {
    let bench = Bench::new();
    let server = Server::start(&bench, &[]);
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
    let bench = Bench::new();
    let server = Server::start(&bench, &[]);
    server.post("/v1/tasks", &json!({}));
    let lost = json!({ "complete": [{ "task": 1, "token": 999 }] });
    let first = server.post("/v1/leases/next", &lost).body;
    assert_eq!(first["answers"][0]["problem"]["status"], 409);

    let second = std::thread::scope(|scope| {
        let body = next(&first, json!({ "wait_ms": 50_000 }));
        let server = &server;
        let waiting = scope.spawn(move || server.post("/v1/leases/next", &body).body);
        until(server, 1, |task| task["state"] == "succeeded");
        server.post("/v1/tasks", &json!({}));
        waiting.join().unwrap()
    });
    let unknown = next(&second, json!({ "queues": ["unknown"] }));
    assert_eq!(server.post("/v1/leases/next", &unknown).status, 404);
    assert_eq!(server.get("/v1/tasks/2").body["state"], "succeeded");
}
