//! A change touches only what the user has seen and chosen, on the page and in a terminal.

use serde_json::json;

use super::{Scene, add_dead_tasks};
use crate::harness::http::JSON;
use crate::harness::server::Server;
use crate::harness::{TestDir, wait};
use crate::terminal::Terminal;

/// The IDs of the tasks that match, the newest first.
fn ids(server: &Server, query: &str) -> Vec<u64> {
    let preview = server.post(&format!("/v1/tasks/preview?{query}"), &json!({}));
    serde_json::from_value(preview.body["tasks"].clone()).unwrap()
}

#[test]
fn tasks_that_come_or_change_while_the_dialog_is_open_are_left_alone() {
    let Some(mut scene) = Scene::new() else { return };
    scene.add(&json!({ "kind": "old" }), 2_500);
    scene.open("/#/tasks?queue=default");
    scene.browser.click("button", "Cancel 2,500…");
    scene.browser.until("document.querySelector('dialog[open]')");
    scene.add(&json!({ "kind": "new" }), 5);
    let lease = &scene.server.post("/v1/leases", &json!({})).body["leases"][0];
    let claim =
        json!({ "task": 1, "token": lease["token"], "error": "exit code 1", "retry": "never" });
    assert_eq!(scene.server.post("/v1/leases/fail", &json!({ "claims": [claim] })).status, 200);
    scene.browser.click("dialog button", "Cancel 2,500 tasks");
    scene.browser.until_text("2,499 tasks cancelled, 1 changed meanwhile and left alone");
    assert_eq!(ids(&scene.server, "state=queued"), [2_505, 2_504, 2_503, 2_502, 2_501]);
    assert_eq!(ids(&scene.server, "state=dead"), [1]);

    let python = |last| format!("Traceback (most recent call last):\n  File \"app.py\"\n{last}\n");
    let [one, other] = ["KeyError: 17", "KeyError: 18"].map(python);
    add_dead_tasks(&scene.server, "mail", &["exit code 1", "exit code 137", &one, &other]);
    scene.open("/#/queues/mail");
    scene.browser.click("td a", "KeyError: …");
    scene.browser.until_text("KeyError: 18");
    scene.browser.click("button", "Delete 2…");
    scene.browser.until_text("That cannot be undone");
    add_dead_tasks(&scene.server, "mail", &[&one]);
    scene.browser.click("dialog button", "Delete 2 tasks");
    scene.browser.until_text("2 tasks deleted");
    assert_eq!(ids(&scene.server, "queue=mail"), [2_510, 2_507, 2_506]);
    assert_eq!(ids(&scene.server, "queue=mail&error=exit+code+1"), [2_506]);
    scene.browser.assert_faultless();
}

#[test]
fn a_dialog_keeps_settings_made_elsewhere_and_closes_with_its_page() {
    let Some(mut scene) = Scene::new() else { return };
    let settings = |server: &Server| server.get("/v1/queues/mail").body["settings"].take();
    scene.sh("tripod queues --add mail");
    scene.open("/#/queues");
    scene.browser.click("th a", "mail");
    scene.browser.click("button", "Edit limits");
    scene.browser.type_into("dialog input", "7");
    let history = json!({ "history": { "tasks_max": 4, "age_ms": 3_600_000 } });
    assert_eq!(scene.server.ask("PUT", "/v1/queues/mail", JSON, &history.to_string()).status, 200);
    scene.sh("tripod queues --set mail --rate 100/min --concurrency 1");
    let mut expected = settings(&scene.server);
    scene.browser.click("dialog button", "Save");
    scene.browser.until_text("changed elsewhere");
    scene.browser.until_text("Tasks at once (now: 1)");
    assert_eq!(settings(&scene.server), expected);
    expected["concurrency"] = json!(7);
    scene.browser.click("dialog button", "Save");
    scene.browser.until_text("The limits of mail are saved");
    assert_eq!(settings(&scene.server), expected);

    scene.browser.click("button", "Edit limits");
    scene.browser.until("!!document.querySelector('dialog')");
    scene.browser.evaluate("history.back()");
    scene.browser.until("!document.querySelector('dialog')");

    scene.browser.click("th a", "mail");
    scene.browser.click("button", "Edit limits");
    assert_eq!(scene.server.ask("DELETE", "/v1/queues/mail", "", "").status, 204);
    scene.browser.click("dialog button", "Save");
    scene.browser.until("document.querySelector('dialog').innerText.includes('Nothing was saved')");
    assert_eq!(scene.server.get("/v1/queues/mail").status, 404);
}

#[test]
fn a_question_in_a_terminal_says_what_will_be_lost_and_holds_for_the_tasks_that_it_has_counted() {
    let dir = TestDir::new();
    let terminal = Terminal::new();
    let server = Server::start(&dir, &[]);
    let history = json!({ "history": { "tasks_max": 4, "age_ms": 3_600_000 } });
    assert_eq!(server.ask("PUT", "/v1/queues/default", JSON, &history.to_string()).status, 200);
    let own = json!({ "kind": "own" });
    let tasks = json!([own, own, own, { "after_earlier": [2] }, { "after_earlier": [3] }, {}]);
    assert_eq!(server.post("/v1/tasks", &json!({ "tasks": tasks })).status, 201);
    server.post("/v1/tasks/cancel", &json!({ "tasks": [6] }));

    let mut cancel = dir.tripod("cancel");
    let child = terminal.run(cancel.args([
        "--server",
        "unix:socket",
        "--kind",
        "own",
        "--state",
        "queued",
    ]));
    let question = terminal.read_until("cancel 3 tasks? [y/N]");
    for part in [
        "also cancels 2 tasks",
        "up to 1 task that ended earlier, results included, and 1 task that you",
    ] {
        assert!(question.contains(part), "{question}");
    }
    server.post("/v1/leases", &json!({}));
    server.post("/v1/tasks", &own);
    terminal.type_in("y\n");
    let report = terminal.read_until(" cancelled\r\n");
    assert!(
        report.contains("1 task changed meanwhile") && report.contains("2 tasks: 2 cancelled"),
        "{report}"
    );
    assert_eq!(wait(child).status.code(), Some(0));
    assert_eq!([ids(&server, "state=running"), ids(&server, "state=queued")], [[1], [7]]);
}

#[test]
fn a_command_is_found_as_it_is_shown_also_without_the_right_to_see_its_variables() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let task = json!({ "command": { "argv": ["echo", "-n", "my file"] }, "delay_ms": 3_600_000 });
    assert_eq!(server.post_at_socket("/v1/tasks", &task).status, 201);
    for (text, found) in [("echo+-n+'my+file'", 1), ("-n+my+file", 1), ("echo+my", 0)] {
        assert_eq!(ids(&server, &format!("search={text}")).len(), found, "{text}");
    }
}
