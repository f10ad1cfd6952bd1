//! Tests who can see the variables of commands, and who can change commands.

use serde_json::{Value, json};

use super::{add, new_token, send, until_status};
use crate::harness::TestDir;
use crate::harness::http::Reply;
use crate::harness::server::Server;

const PASSWORD: &str = "hunter2-hunter2";

#[test]
fn only_admin_and_the_socket_see_values_of_variables() {
    let dir = TestDir::new();
    let mut serve = dir.tripod("serve");
    serve.args(["tasks", "--listen", "127.0.0.1:0", "--socket", "socket"]);
    let server = Server::of(serve.env("TRIPOD_LOG", "debug"), &dir);
    let command = json!({ "argv": ["no-such-program"], "environment": { "PASSWORD": PASSWORD } });
    let id = add(&server, &json!({ "command": command }));
    let shown = format!("/v1/tasks/{id}");
    let waited = format!("/v1/tasks/{id}/wait");
    let values = |reply: Reply| reply.body["command"]["environment"].clone();
    let names = json!({ "PASSWORD": "" });
    assert_eq!(values(server.ask_at_socket("GET", &waited)), command["environment"]);
    assert_eq!(values(server.get(&shown)), names, "without any token");

    for role in ["read", "submit", "work", "admin"] {
        let token = new_token(&dir, role, role);
        until_status(&server, &token, 200);
        let expected = if role == "admin" { &command["environment"] } else { &names };
        for path in [&shown, &waited] {
            assert_eq!(values(server.ask("GET", path, &token, "")), *expected, "{role}");
        }
        let listed = server.ask("GET", "/v1/tasks", &token, "").body.to_string();
        assert!(listed.contains("no-such-program") && !listed.contains(PASSWORD), "{listed}");
    }
    let (_, log) = server.stop();
    assert!(log.contains("a command has ended") && !log.contains(PASSWORD), "{log}");
}

fn state(server: &Server, id: u64) -> Value {
    server.ask_at_socket("GET", &format!("/v1/tasks/{id}")).body["state"].clone()
}

#[test]
fn a_token_that_cannot_add_commands_cannot_change_them() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let submit = new_token(&dir, "submit", "submit");
    until_status(&server, &submit, 200);
    let dead = add(&server, &json!({ "command": { "argv": ["false"] } }));
    let planned = json!({ "command": { "argv": ["false"] }, "run_at": "2100-01-01T00:00:00Z" });
    let planned = add(&server, &planned);
    assert_eq!(server.ask_at_socket("GET", &format!("/v1/tasks/{dead}/wait")).status, 200);
    let change =
        |verb, selection| send(&server, &submit, "POST", &format!("/v1/tasks/{verb}"), &selection);
    for verb in ["cancel", "retry", "reschedule", "prune"] {
        for id in [dead, planned] {
            let reply = change(verb, json!({ "tasks": [id] }));
            assert_eq!(reply.status, 403, "{verb}: {reply:?}");
        }
        assert_eq!(change(verb, json!({ "tasks": [99] })).status, 404, "{verb}");
    }
    assert_eq!((state(&server, dead), state(&server, planned)), (json!("dead"), json!("queued")));

    // A filter that selects both kinds of tasks changes only the one without a command.
    let letter = add(&server, &json!({}));
    let all = change("cancel", json!({ "filter": {} })).body;
    assert_eq!(all["answers"][0], json!({ "task": letter, "state": "cancelled" }));
    assert_eq!(all["answers"][1]["problem"]["status"], 403, "{all}");
    let all = change("retry", json!({ "filter": {} })).body;
    assert_eq!(all["answers"][0], json!({ "task": letter, "state": "queued" }));
    assert_eq!(all["answers"][1]["problem"]["status"], 403, "{all}");
    assert_eq!((state(&server, dead), state(&server, planned)), (json!("dead"), json!("queued")));
}

#[test]
fn without_a_token_commands_and_their_schedules_cannot_be_changed() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let nightly = json!({ "cron": "0 3 * * *", "task": { "command": { "argv": ["true"] } } });
    let made = server.send_at_socket("PUT", "/v1/schedules/nightly", &nightly);
    assert_eq!(made.status, 200, "{made:?}");
    let letters = json!({ "cron": "0 3 * * *", "task": {} });
    for (method, path, body) in [
        ("POST", "/v1/queues/commands/pause", &json!(null)),
        ("POST", "/v1/queues/commands/close", &json!(null)),
        ("PUT", "/v1/queues/commands", &json!({ "history": { "tasks_max": 0, "age_ms": 0 } })),
        ("PUT", "/v1/schedules/nightly", &letters),
        ("DELETE", "/v1/schedules/nightly", &json!(null)),
    ] {
        assert_eq!(send(&server, "", method, path, body).status, 403, "{method} {path}");
    }
    assert_eq!(send(&server, "", "PUT", "/v1/schedules/letters", &letters).status, 200);
    assert_eq!(server.get("/v1/queues/commands").body["is_paused"], false);
    assert_eq!(server.get("/v1/schedules").body["schedules"][1], made.body);
}
