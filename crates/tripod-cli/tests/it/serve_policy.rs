//! Tests turns and notices over HTTP and with `tripod queues`.

use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::harness::http::Reply;
use crate::harness::server::Server;
use crate::harness::{TestDir, stderr, stdout};

fn tripod(dir: &TestDir, line: &str) -> Output {
    let words = shlex::split(line).unwrap();
    let url = format!("unix:{}/socket", dir.path().display());
    dir.tripod(&words[0]).args(&words[1..]).env("TRIPOD_URL", url).output().unwrap()
}

#[track_caller]
fn run(dir: &TestDir, line: &str) -> String {
    let output = tripod(dir, line);
    assert!(output.status.success(), "{output:?}");
    stdout(&output)
}

/// Sends a request as another user of the machine.
fn put(server: &Server, path: &str, body: &Value) -> Reply {
    server.ask("PUT", path, "Content-Type: application/json\r\n", &body.to_string())
}

fn policy(server: &Server) -> Value {
    server.get("/v1/queues/default").body["policy"].clone()
}

fn lease(server: &Server, queue: &str) -> Value {
    server.post("/v1/leases", &json!({ "queues": [queue], "wait_ms": 60_000 })).body["leases"][0]
        .clone()
}

fn kill_next(server: &Server, error: &str) {
    let lease = lease(server, "default");
    let claim =
        json!({ "task": lease["task"], "token": lease["token"], "error": error, "retry": "never" });
    assert_eq!(server.post("/v1/leases/fail", &json!({ "claims": [claim] })).status, 200);
}

#[test]
fn each_rule_stays_until_it_is_turned_off() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    assert!(
        stderr(&tripod(&dir, "queues --add new --on-dead alerts")).contains("no queue \"alerts\"")
    );
    assert_eq!(server.get("/v1/queues/new").status, 404);
    run(&dir, "queues --add alerts --on-dead alerts");
    run(&dir, "queues --set default --fair --on-dead alerts");
    let list = run(&dir, "queues --set default --on-late default --late-after 1h");
    assert!(
        list.contains("fair, tells alerts if tasks die, tells default if tasks wait 1"),
        "{list}"
    );
    // What a released client does.
    let old: tripod_api::Queue =
        serde_json::from_value(server.get("/v1/queues/default").body).unwrap();
    assert_eq!(put(&server, "/v1/queues/default", &json!(old.settings)).status, 200);
    assert_eq!(
        policy(&server),
        json!({ "fair": true, "on_dead": { "queue": "alerts" }, "on_late": { "queue": "default" }, "late_after_ms": 3_600_000 })
    );
    assert!(stderr(&tripod(&dir, "queues --remove alerts")).contains("sends its notices"));
    run(&dir, "queues --set default --no-fair --on-dead none --on-late none --late-after 5m");
    assert_eq!(policy(&server), Value::Null);
    run(&dir, "queues --remove alerts");
}

#[test]
fn turns_and_notices_outlast_a_kill_and_are_in_a_backup() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    run(&dir, "queues --add alerts --max-tasks 0");
    run(&dir, "queues --set default --fair --on-dead alerts");
    let [dead, _, next] = ["a", "a", "b"].map(|key| server.add(&json!({ "key": key })));
    kill_next(&server, "");
    run(&dir, "data backup backup");
    server.kill();
    let check = || {
        let server = Server::start(&dir, &[]);
        assert_eq!(lease(&server, "default")["task"], next);
        let notice = lease(&server, "alerts");
        assert_eq!(json!([notice["kind"], notice["payload"]["tasks"]]), json!(["on_dead", [dead]]));
        server.stop();
    };
    check();
    std::fs::remove_dir_all(dir.path().join("tasks")).unwrap();
    run(&dir, "data restore --running backup tasks");
    check();
}

fn serve_stored(dir: &TestDir, name: &str) -> Server {
    let archive = format!("{}/tests/stored/{name}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    let mut tar = Command::new("tar");
    assert!(tar.args(["-xof", &archive]).current_dir(dir.path()).status().unwrap().success());
    Server::start(dir, &[])
}

#[test]
fn a_stored_refund_opens() {
    let dir = TestDir::new();
    assert_eq!(lease(&serve_stored(&dir, "declined/killed"), "default")["key"], "declined");
}

#[test]
fn a_stored_policy_opens_from_its_log_and_from_its_snapshot() {
    for name in ["killed", "stopped"] {
        let dir = TestDir::new();
        let server = serve_stored(&dir, &format!("policy/{name}"));
        assert_eq!(policy(&server)["on_late"], json!({ "command": { "script": "true" } }));
        assert_eq!(lease(&server, "default")["key"], "b");
        // A new recipient does not have to wait for the minute, whatever the date of this machine.
        run(&dir, "queues --set default --on-dead default");
        let request =
            json!({ "queues": ["default", "alerts"], "kinds": ["on_dead"], "wait_ms": 60_000 });
        assert_eq!(
            server.post("/v1/leases", &request).body["leases"][0]["payload"]["tasks"],
            json!([2])
        );
    }
}

#[test]
fn an_idle_server_tells_of_a_late_task() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    run(&dir, "queues --add mail --on-late default --late-after 200ms");
    let late = server.add(&json!({ "queue": "mail" }));
    let notice = lease(&server, "default");
    assert_eq!(json!([notice["kind"], notice["payload"]["tasks"]]), json!(["on_late", [late]]));
}

#[test]
fn only_an_admin_has_a_command_run_and_an_error_stays_text() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let path = "/v1/queues/default/policy";
    let command = json!({ "script": "printf %s \"$TRIPOD_NOTICE\" > $FILE", "environment": { "FILE": "told" } });
    let rule = json!({ "on_dead": { "command": command } });
    assert_eq!(put(&server, path, &rule).status, 403);
    assert_eq!(put(&server, path, &json!({ "on_dead": { "queue": "commands" } })).status, 422);
    assert_eq!(server.send_at_socket("PUT", path, &rule).status, 200);
    assert_eq!(put(&server, path, &json!({})).status, 403);
    assert_eq!(policy(&server)["on_dead"]["command"]["environment"], json!({ "FILE": "" }));

    let error = "no '$HOME' in \"it\"";
    server.add(&json!({}));
    kill_next(&server, error);
    // The notice is added before the next change.
    server.add(&json!({}));
    run(&dir, "wait 2");
    let told: Value =
        serde_json::from_slice(&std::fs::read(dir.path().join("told")).unwrap()).unwrap();
    let errors = json!([{ "error": error, "count": 1 }]);
    let text = format!("1 task of queue \"default\" died: {error}");
    assert_eq!(
        told,
        json!({ "queue": "default", "count": 1, "tasks": [1], "errors": errors, "text": text })
    );
}
