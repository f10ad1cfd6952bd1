//! The overview names what goes wrong, and is calm otherwise.

use serde_json::{Value, json};

use super::Scene;
use crate::browser::Browser;
use crate::harness::TestDir;
use crate::harness::server::Server;

/// Leases the tasks that are due, and fails them until tomorrow.
fn fail_all(server: &Server, error: &str) {
    let leases = server.post("/v1/leases", &json!({ "tasks_max": 100 })).body["leases"].clone();
    let retry = json!({ "after_ms": 86_400_000 });
    let fail = |lease: &Value| json!({ "task": lease["task"], "token": lease["token"], "error": error, "retry": retry });
    let claims: Vec<_> = leases.as_array().unwrap().iter().map(fail).collect();
    assert_eq!(server.post("/v1/leases/fail", &json!({ "claims": claims })).status, 200);
}

#[test]
#[ignore = "slow"]
fn failing_attempts_schedules_and_full_memory_need_attention_and_a_pause_does_not() {
    let Some(browser) = Browser::start() else { return };
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--queue-mem", "1M"]);
    let mut scene = Scene { browser, server, dir };
    scene.add(&json!({}), 3);
    // The exception is beyond the size limit of an error.
    let frames = "  File \"app.py\", line 3, in work\n    work()\n".repeat(2_000);
    fail_all(
        &scene.server,
        &format!("Traceback (most recent call last):\n{frames}OSError: refused\n"),
    );
    scene.open("/");
    scene.browser.until_text("default is failing, with 3 tasks to retry: OSError: refused");
    scene.browser.click(".attention a", "OSError");
    scene.browser.until_text("Cancel 3…");

    scene.sh("tripod pause default");
    scene.open("/#/");
    scene.browser.until_text("Nothing needs attention");
    scene.browser.until_text("default is paused, with 3 waiting tasks");

    scene.sh("tripod add --schedule night --cron '0 3 1 1 *' --json-payload 1");
    scene.sh("tripod add --schedule backup --cron '0 3 1 1 *' -- false");
    let id = scene.server.ask_at_socket("POST", "/v1/schedules/backup/run").body["id"].clone();
    scene.server.get(&format!("/v1/tasks/{id}/wait"));
    let large = json!({ "payload": "x".repeat(300_000) });
    while scene.server.post("/v1/tasks", &large).status == 201 {}
    scene.server.ask_at_socket("POST", "/v1/queues/default/close");
    scene.browser.until_text("Schedule night cannot add its task");
    scene.browser.until_text(&format!("Schedule backup has failed in task {id}: exit code 1"));
    scene.browser.until_text("The memory for tasks is full");
    scene.browser.assert_faultless();
}
