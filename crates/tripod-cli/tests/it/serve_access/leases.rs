//! Tests who can report results for a leased task.

use serde_json::{Value, json};

use super::{add, new_token, send, token, until_status};
use crate::harness::TestDir;
use crate::harness::http::Reply;
use crate::harness::server::Server;

/// Leases the next task, and returns the claim.
#[track_caller]
fn lease(server: &Server, token: &str) -> Value {
    let request = json!({ "worker": "one", "duration_ms": 600_000 });
    let reply = send(server, token, "POST", "/v1/leases", &request);
    let lease = &reply.body["leases"][0];
    assert!(lease["token"].is_u64(), "{reply:?}");
    json!({ "task": lease["task"], "token": lease["token"] })
}

fn answer(server: &Server, token: &str, verb: &str, claim: &Value) -> Reply {
    send(server, token, "POST", &format!("/v1/leases/{verb}"), &json!({ "claims": [claim] }))
}

#[track_caller]
fn check_lost(reply: &Reply) {
    assert_eq!((reply.status, &reply.body["type"]), (409, &json!("urn:tripod:problem:lease-lost")));
}

const VERBS: [&str; 4] = ["heartbeat", "release", "fail", "complete"];

#[test]
fn only_the_token_that_leased_a_task_can_end_it() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let [one, other, boss] = [("one", "work"), ("other", "work"), ("boss", "admin")]
        .map(|(name, role)| new_token(&dir, name, role));
    until_status(&server, &boss, 200);
    let id = add(&server, &json!({}));
    let claim = lease(&server, &one);
    for verb in VERBS {
        check_lost(&answer(&server, &other, verb, &claim));
        check_lost(&answer(&server, &boss, verb, &claim));
        let claims = json!({ "claims": [claim] });
        check_lost(&server.post_at_socket(&format!("/v1/leases/{verb}"), &claims));
    }
    let task = server.ask_at_socket("GET", &format!("/v1/tasks/{id}")).body;
    assert_eq!((&task["state"], &task["lease"]["worker"]), (&json!("running"), &json!("one")));
    assert_eq!(answer(&server, &one, "heartbeat", &claim).status, 200);
    server.kill();

    // A token can be replaced by one with the same name while its worker has a task.
    let server = Server::start(&dir, &[]);
    check_lost(&answer(&server, &other, "complete", &claim));
    assert_eq!(token(&dir, &["rm", "tasks", "one"]).status.code(), Some(0));
    let renewed = new_token(&dir, "one", "work");
    until_status(&server, &renewed, 200);
    until_status(&server, &one, 401);
    let mut done = claim.clone();
    done["result"] = json!("by one");
    assert_eq!(answer(&server, &renewed, "complete", &done).status, 200);
    assert_eq!(answer(&server, &renewed, "complete", &done).status, 200, "said again");
    done["result"] = json!("by another");
    answer(&server, &other, "complete", &done);
    let task = server.ask_at_socket("GET", &format!("/v1/tasks/{id}")).body;
    assert_eq!(task["end"]["result"], "by one");
}

#[test]
fn a_task_that_was_leased_without_a_token_can_be_ended_with_one() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    add(&server, &json!({}));
    let claim = lease(&server, "");
    let worker = new_token(&dir, "worker", "work");
    until_status(&server, &worker, 200);
    assert_eq!(answer(&server, &worker, "complete", &claim).status, 200);
}

#[test]
fn workers_cannot_end_commands_of_the_server() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let server = Server::start(&dir, &[]);
    let worker = new_token(&dir, "worker", "work");
    until_status(&server, &worker, 200);
    let id = add(&server, &json!({ "command": { "argv": ["cat", "fifo"] } }));
    // The command is running, because it has opened the pipe.
    let pipe = crate::harness::within_deadline(move || std::fs::File::create(fifo).unwrap());
    let claims: Vec<_> = (1..50).map(|token| json!({ "task": id, "token": token })).collect();
    for verb in VERBS {
        let path = format!("/v1/leases/{verb}");
        let reply = send(&server, &worker, "POST", &path, &json!({ "claims": claims }));
        let answers = reply.body["answers"].as_array().unwrap();
        assert!(answers.iter().all(|answer| answer["problem"]["status"] == 409), "{reply:?}");
    }
    drop(pipe);
    let ended = server.ask_at_socket("GET", &format!("/v1/tasks/{id}/wait")).body;
    assert_eq!((&ended["state"], &ended["attempts"]), (&json!("succeeded"), &json!(1)));
    assert!(ended["end"]["result"]["wall_ms"].is_u64(), "{ended}");
}

#[test]
fn a_worker_adds_children_only_to_its_own_task_and_queue() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let [one, other] = ["one", "other"].map(|name| new_token(&dir, name, "work"));
    until_status(&server, &other, 200);
    add(&server, &json!({}));
    let mut claim = lease(&server, &one);
    claim["children"] = json!({ "pages": [{ "queue": "mail" }] });
    assert_eq!(answer(&server, &one, "release", &claim).status, 403);
    claim["children"] = json!({ "pages": [{}] });
    check_lost(&answer(&server, &other, "release", &claim));
    assert_eq!(answer(&server, &one, "release", &claim).body["answers"][0]["state"], "blocked");
}
