//! Tests `tripod serve`: tasks over HTTP, restarts, and a regular stop.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::process::{Output, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::http::{self, JSON, read};
use crate::harness::server::Server;
use crate::harness::{TestDir, stderr, uninterrupted, wait, within_deadline};

/// Longer than the maximum wait of a request.
const DEADLINE: Duration = Duration::from_secs(100);

#[test]
fn a_task_is_added_leased_and_completed() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let id = server
        .add(&json!({ "kind": "resize", "payload": { "image": 7 }, "labels": { "team": "a" } }));

    let listed = server.get("/v1/tasks?label=team:a&state=queued&kind=resize").body;
    assert_eq!(listed["tasks"][0]["id"], id);
    assert_eq!(listed["tasks"][0]["payload"], Value::Null, "a list has none");

    let claim = server.lease(&json!({ "worker": "one" }));
    let shown = server.get(&format!("/v1/tasks/{id}")).body;
    assert_eq!((&shown["state"], &shown["lease"]["worker"]), (&json!("running"), &json!("one")));
    assert_eq!(shown["payload"], json!({ "image": 7 }));

    let mut held = claim.clone();
    held["progress"] = json!("half");
    let beat = server.post("/v1/leases/heartbeat", &json!({ "claims": [held] }));
    assert_eq!(beat.body["answers"][0]["state"], "running");
    assert_eq!(server.get(&format!("/v1/tasks/{id}")).body["lease"]["progress"], "half");

    let mut done = claim.clone();
    done["result"] = json!([1, 2]);
    let done = server.post("/v1/leases/complete", &json!({ "claims": [done] }));
    assert_eq!((done.status, &done.body["answers"][0]["state"]), (200, &json!("succeeded")));
    let ended = server.get(&format!("/v1/tasks/{id}/wait")).body;
    assert_eq!(ended["end"]["result"], json!([1, 2]));
    assert_eq!(server.stop().0, Some(0));
}

#[test]
fn grafana_finds_the_metrics_of_the_server_without_a_prometheus() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let found = server.get("/api/v1/query?query=up%7Bjob=%22tripod%22%7D").body;
    assert_eq!(found["data"]["result"][0]["value"][1], "1", "{found}");
    let names = server.get("/api/v1/label/__name__/values").body;
    let is_there = |name: &str| names["data"].as_array().unwrap().contains(&json!(name));
    assert!(is_there("tripod_queue_memory_bytes"), "{names}");
    assert_eq!(server.get("/api/v1/query?query=sum(").body["errorType"], "bad_data");
    let form = "Content-Type: application/x-www-form-urlencoded\r\n";
    let posted = server.ask("POST", "/api/v1/query", form, "query=vector(7)");
    assert_eq!(posted.body["data"]["result"][0]["value"][1], "7", "{posted:?}");
    assert_eq!(server.ask("POST", "/api/v1/query", form, &"x".repeat(1 << 17)).status, 413);
}

#[test]
fn a_failed_task_is_retried_until_it_is_dead() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let id = server.add(&json!({ "attempts": 2, "backoff": { "initial_ms": 0, "max_ms": 0 } }));
    for expected in ["queued", "dead"] {
        let mut claim = server.lease(&json!({ "wait_ms": 60_000 }));
        claim["error"] = json!("no such image");
        let failed = server.post("/v1/leases/fail", &json!({ "claims": [claim] }));
        assert_eq!(failed.body["answers"][0]["state"], expected);
    }
    assert_eq!(server.get(&format!("/v1/tasks/{id}")).body["end"]["error"], "no such image");
    let later = server.add(&json!({ "after": [id] }));
    let why = server.get(&format!("/v1/tasks/{later}")).body["why"].to_string();
    assert!(why.contains(&format!("task {id}")), "{why}");

    let all = server.post("/v1/tasks/retry", &json!({ "filter": { "queue": "default" } }));
    assert_eq!(all.body, json!({ "answers": [{ "task": id, "state": "queued" }] }));
    let all = server.post("/v1/tasks/cancel", &json!({ "tasks": [id, 99] })).body;
    assert_eq!(all["answers"][0]["state"], "cancelled");
    assert_eq!(all["answers"][1]["problem"]["status"], 404);
    // The task that depends on it was cancelled as well, so both are removed.
    let pruned = server.post("/v1/tasks/prune", &json!({ "filter": {} })).body;
    assert_eq!(pruned["answers"].as_array().unwrap().len(), 2);
    assert_eq!(server.get(&format!("/v1/tasks/{id}")).status, 404);
}

#[test]
fn every_task_is_on_exactly_one_page() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let tasks: Vec<_> = (0..25).map(|payload| json!({ "payload": payload })).collect();
    assert_eq!(server.post("/v1/tasks", &json!({ "tasks": tasks })).status, 201);
    let mut seen = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = server.get(&format!("/v1/tasks?limit=10{cursor}")).body;
        seen.extend(page["tasks"].as_array().unwrap().iter().map(|t| t["id"].as_u64().unwrap()));
        let Some(next) = page["next"].as_u64() else { break };
        cursor = format!("&cursor={next}");
    }
    assert_eq!(seen, (1..=25).rev().collect::<Vec<_>>());
}

#[test]
fn waiting_requests_end_when_their_event_occurs() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    std::thread::scope(|scope| {
        let worker = scope.spawn(|| server.lease(&json!({ "wait_ms": 60_000 })));
        let id = server.add(&json!({}));
        let claim = worker.join().unwrap();
        assert_eq!(claim["task"], id);

        let server = &server;
        let path = format!("/v1/tasks/{id}/wait?timeout_ms=60000");
        let waiting = scope.spawn(move || server.get(&path));
        server.post("/v1/leases/complete", &json!({ "claims": [claim] }));
        assert_eq!(waiting.join().unwrap().body["state"], "succeeded");
    });
    let early = server.get("/v1/tasks?state=queued").body;
    assert_eq!(early, json!({ "tasks": [] }));
    let nothing = server.post("/v1/leases", &json!({ "wait_ms": 1 }));
    assert_eq!((nothing.status, nothing.body), (200, json!({ "leases": [] })));
}

#[test]
fn a_task_keeps_its_key_through_a_crash_and_no_other_server_has_it() {
    let first_key = |dir: &TestDir| {
        let server = Server::start(dir, &[]);
        server.add(&json!({}));
        let lease = server.post("/v1/leases", &json!({})).body["leases"][0].take();
        let claim = json!({ "task": 1, "token": lease["token"] });
        assert_eq!(server.post("/v1/leases/release", &json!({ "claims": [claim] })).status, 200);
        server.kill();
        lease["idempotency_key"].as_str().unwrap().to_owned()
    };
    let (one, other) = (TestDir::new(), TestDir::new());
    let key = first_key(&one);
    assert_eq!(first_key(&one), key);
    assert_ne!(first_key(&other), key);
}

#[test]
fn the_same_idempotency_key_returns_the_same_task() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let headers = format!("{JSON}Idempotency-Key: order 7\r\n");
    let first = server.ask("POST", "/v1/tasks", &headers, r#"{"payload": 7}"#).body;
    let again = server.ask("POST", "/v1/tasks", &headers, r#"{"payload": 7}"#).body;
    assert_eq!(first["tasks"][0], json!({ "id": 1, "is_new": true }));
    assert_eq!(again["tasks"][0], json!({ "id": 1, "is_new": false }));
    let other = server.ask("POST", "/v1/tasks", &headers, r#"{"payload": 8}"#);
    assert_eq!(other.status, 422, "{other:?}");
}

/// Reads events until one contains `data`, and returns the text up to there.
fn events_until(stream: &mut BufReader<TcpStream>, data: &str) -> String {
    let mut seen = String::new();
    while !seen.lines().last().is_some_and(|line| line.starts_with("data: ") && line.contains(data))
    {
        assert!(stream.read_line(&mut seen).unwrap() > 0, "no {data} in {seen}");
    }
    seen
}

#[test]
fn events_report_the_tasks_of_a_queue() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.ask("PUT", "/v1/queues/mail", JSON, "{}");
    let mut stream = TcpStream::connect(&server.address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(http::head("GET", "/v1/events?queue=mail", "").as_bytes()).unwrap();
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    while !line.contains("every change from now on") {
        assert!(stream.read_line(&mut line).unwrap() > 0, "{line}");
    }
    server.add(&json!({}));
    let id = server.add(&json!({ "queue": "mail" }));
    let first = events_until(&mut stream, "\"state\":\"queued\"");
    assert!(first.contains(&format!("\"task\":{id},\"queue\":\"mail\"")), "{first}");
    assert!(first.contains("event: task\n") && !first.contains("default"), "{first}");
    server.post("/v1/tasks/cancel", &json!({ "tasks": [id] }));
    events_until(&mut stream, "\"state\":\"cancelled\"");
    // An open stream does not prevent the server from stopping.
    assert_eq!(server.stop().0, Some(0));
}

#[test]
fn acknowledged_tasks_and_leases_survive_a_kill() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let ids: Vec<_> = (0..20).map(|payload| server.add(&json!({ "payload": payload }))).collect();
    let mut claim = server.lease(&json!({ "duration_ms": 600_000 }));
    server.kill();

    let server = Server::start(&dir, &[]);
    for (payload, id) in ids.iter().enumerate() {
        assert_eq!(server.get(&format!("/v1/tasks/{id}")).body["payload"], payload);
    }
    claim["result"] = json!("done");
    let done = server.post("/v1/leases/complete", &json!({ "claims": [claim] }));
    assert_eq!(done.body["answers"][0]["state"], "succeeded", "{done:?}");
    assert_eq!(server.stop().0, Some(0));
}

#[test]
fn a_second_server_on_a_directory_is_refused() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let mut second = dir.tripod("serve");
    second.args(["tasks", "--listen", "127.0.0.1:0"]).stderr(Stdio::piped());
    let refused: Output = wait(second.spawn().unwrap());
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("tasks is in use by"), "{}", stderr(&refused));

    let mut third = dir.tripod("serve");
    third.args(["others", "--listen", "127.0.0.1:0", "--socket"]).arg(&server.socket);
    let refused = wait(third.stderr(Stdio::piped()).spawn().unwrap());
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("another server listens on"), "{}", stderr(&refused));
    assert_eq!(server.get("/readyz").body, "ready\n");
}

#[test]
fn a_server_stops_normally_after_its_log_is_closed() {
    let dir = TestDir::new();
    assert_eq!(Server::start(&dir, &[]).stop_without_log(), Some(0));
}

#[test]
fn a_stop_ends_waiting_requests_and_notifies_systemd() {
    let dir = TestDir::new();
    let notices = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&notices).unwrap();
    systemd.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut command = dir.tripod("serve");
    command.args(["tasks", "--listen", "127.0.0.1:0", "--socket", "socket"]);
    let server = Server::of(command.env("NOTIFY_SOCKET", &notices), &dir);
    let mut notice = [0; 16];
    let len = uninterrupted(|| systemd.recv(&mut notice)).unwrap();
    assert_eq!(&notice[..len], b"READY=1");

    // The server requests the body when it starts to handle the request.
    let mut poll = TcpStream::connect(&server.address).unwrap();
    let body = json!({ "wait_ms": 60_000 }).to_string();
    write!(
        poll,
        "POST /v1/leases HTTP/1.1\r\nHost: localhost\r\n{JSON}Expect: 100-continue\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    )
    .unwrap();
    let mut poll = BufReader::new(poll);
    let mut line = String::new();
    poll.read_line(&mut line).unwrap();
    assert_eq!(line, "HTTP/1.1 100 Continue\r\n");
    poll.read_line(&mut line).unwrap();
    poll.get_mut().write_all(body.as_bytes()).unwrap();

    assert_eq!(server.stop().0, Some(0));
    let len = uninterrupted(|| systemd.recv(&mut notice)).unwrap();
    assert_eq!(&notice[..len], b"STOPPING=1");
    let reply = within_deadline(move || read(poll));
    // The status depends on whether the request was already waiting when the server began to stop.
    assert!([200, 503].contains(&reply.status), "{reply:?}");
    assert!(!dir.path().join("socket").exists());
}

#[test]
fn a_stop_does_not_wait_long_for_an_incomplete_request() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let mut request = TcpStream::connect(&server.address).unwrap();
    write!(
        request,
        "POST /v1/tasks HTTP/1.1\r\nHost: localhost\r\n{JSON}Expect: 100-continue\r\n\
         Content-Length: 100\r\n\r\n"
    )
    .unwrap();
    let mut request = BufReader::new(request);
    let mut line = String::new();
    request.read_line(&mut line).unwrap();
    assert_eq!(line, "HTTP/1.1 100 Continue\r\n");
    request.read_line(&mut line).unwrap();
    request.get_mut().write_all(b"{").unwrap();

    let (code, log) = server.stop();
    // After the full timeout, the server would close the connection without a response, and log
    // that.
    let reply = within_deadline(move || read(request));
    assert_eq!((code, reply.status), (Some(0), 503), "{reply:?}");
    assert!(!log.contains("not answered in time"), "{log}");
}

#[test]
fn queues_and_schedules_can_be_configured() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let made = server.ask("PUT", "/v1/queues/mail", JSON, r#"{"concurrency": 2}"#).body;
    assert_eq!((&made["name"], &made["settings"]["concurrency"]), (&json!("mail"), &json!(2)));
    for (order, field, value) in [
        ("pause", "is_paused", true),
        ("resume", "is_paused", false),
        ("close", "is_closed", true),
        ("open", "is_closed", false),
    ] {
        let reply = server.ask("POST", &format!("/v1/queues/mail/{order}"), "", "");
        assert_eq!((reply.status, &reply.body[field]), (200, &json!(value)), "{order}");
    }
    let schedule = r#"{"cron": "0 9 * * *", "zone": "Europe/Berlin", "task": {"queue": "mail"}}"#;
    let made = server.ask("PUT", "/v1/schedules/report", JSON, schedule);
    assert_eq!((made.status, &made.body["queue"]), (200, &json!("mail")), "{made:?}");
    assert_eq!(server.get("/v1/schedules").body["schedules"][0], made.body);
    assert_eq!(server.ask("DELETE", "/v1/schedules/report", "", "").status, 204);
    assert_eq!(server.get("/v1/schedules").body, json!({ "schedules": [] }));
    let page = server.get("/metrics").body;
    let page = page.as_str().unwrap();
    assert!(page.contains("tripod_queue_tasks{queue=\"mail\",state=\"dead\"} 0\n"), "{page}");
}
