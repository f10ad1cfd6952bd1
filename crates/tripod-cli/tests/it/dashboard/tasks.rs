//! Finding, understanding and changing tasks.

use serde_json::json;

use super::{HOSTILE, HOSTILE_SHOWN, IS_LIVE, Scene, add_dead_tasks};

#[test]
fn a_new_server_says_how_to_begin_and_shows_the_first_task_at_once() {
    let Some(mut scene) = Scene::new() else { return };
    scene.open("/");
    scene.browser.until_text("No tasks yet");
    scene.browser.until(IS_LIVE);
    let line = scene.browser.evaluate("document.querySelector('.command code').innerText");
    scene.sh(line.as_str().unwrap());
    scene.browser.until_text("Nothing needs attention");
    scene.browser.click("nav a", "Tasks");
    scene.browser.click("[aria-label=Tasks] a", "1");
    scene.browser.until("document.querySelector('[data-follow]').innerText.includes('hello')");
    scene.browser.assert_faultless();
    // An open page does not hold up the end.
    let (code, log) = scene.server.stop();
    assert_eq!(code, Some(0));
    assert!(!log.contains("not answered in time"), "{log}");
}

#[test]
#[ignore = "slow"]
fn dead_tasks_are_found_and_retried_together() {
    let Some(mut scene) = Scene::new() else { return };
    add_dead_tasks(
        &scene.server,
        "mail",
        &[["refused\nby 10.0.0.1"; 41].as_slice(), &[HOSTILE; 6]].concat(),
    );
    add_dead_tasks(&scene.server, "reports", &["x"]);
    scene.add(&json!({}), 952);
    scene.open("/");
    scene.browser.until_text("mail has 47 dead tasks");
    scene.browser.until_text("41 × refused");
    scene.browser.until_text(&format!("6 × {HOSTILE_SHOWN}"));
    scene.browser.until_text("default has 952 waiting tasks, and no worker has asked");
    scene.browser.until("(scrollTo(0, 90), scrollY === 90)");
    scene.browser.click("li a.button", "Look");
    scene.browser.until("location.hash === '#/tasks?queue=mail&state=dead' && scrollY === 0");
    scene.browser.until("document.querySelectorAll('[aria-label=Tasks] tbody tr').length === 47");
    scene.browser.until("!document.querySelector('main script, td b')");
    scene.browser.evaluate("history.back()");
    scene.browser.until("document.title.startsWith('Overview') && scrollY === 90");

    scene.browser.click("button", "Retry 47…");
    scene
        .browser
        .until("document.querySelector('dialog[open] h1').innerText === 'Retry 47 tasks?'");
    scene.browser.press("Escape");
    scene.browser.until("!document.querySelector('dialog')");
    assert_eq!(scene.count("mail", "dead"), 47);

    scene.browser.click("li a", "refused");
    scene.browser.click("button", "Retry 41…");
    scene.browser.click("dialog button", "Retry 41 tasks");
    scene.browser.until_text("41 tasks retried");
    assert_eq!(scene.sh("tripod ls --state dead --json | wc -l"), "7");
    scene.browser.until_text("No task matches");
    scene.open("/#/tasks/1");
    scene.browser.until("document.querySelector('.timeline').textContent.includes('10.0.0.1')");
    scene.browser.assert_faultless();
}

#[test]
#[ignore = "takes long; `cargo xtask verify large-inputs` runs it"]
fn a_change_of_100_000_tasks_stops_and_reports_what_the_server_has_done() {
    let Some(mut scene) = Scene::new() else { return };
    scene.server.send_at_socket(
        "PUT",
        "/v1/queues/default",
        &json!({ "history": { "tasks_max": 100_000, "age_ms": 3_600_000 } }),
    );
    (0..10).for_each(|_| scene.add(&json!({}), 10_000));
    scene.open("/#/tasks");
    scene.browser.click("button", "Cancel 100,000…");
    scene.browser.click("dialog button", "Cancel 100,000 tasks");
    scene.browser.until("document.querySelector('.toast progress').value >= 0.02");
    scene.browser.click(".toast button", "Stop");
    let report = scene.browser.until("document.querySelector('.toast button').innerText === 'Close' && document.querySelector('.toast p').innerText");
    let cancelled = scene.count("default", "cancelled");
    assert!(cancelled < 100_000);
    assert_eq!(
        report.as_str().unwrap().replace(',', ""),
        format!("{cancelled} tasks cancelled {} remaining", 100_000 - cancelled)
    );
    scene.browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn reasons_are_those_of_the_command_line_and_are_summed_by_queue() {
    let Some(mut scene) = Scene::new() else { return };
    scene.sh(
        "tripod queues --add paused; tripod pause paused; tripod queues --add full --concurrency 0",
    );
    for options in ["", "--after 1", "--delay 1h", "--queue paused", "--queue full"] {
        scene.sh(&format!("tripod add {options} --json-payload 1"));
    }
    for id in 1..=5 {
        let said = scene.sh(&format!("tripod why --task {id}"));
        // The seconds until a start go on.
        let reason = said.split_once(": ").unwrap().1.split(" in 3").next().unwrap();
        scene.open(&format!("/#/tasks/{id}"));
        reason.split("; ").for_each(|part| scene.browser.until_text(part));
    }
    scene.open("/#/queues/default");
    for awaited in ["a worker", "other tasks", "a start time"] {
        scene.browser.until_text(&format!("1 task waiting for {awaited}"));
    }
    scene.browser.until_text("No worker has asked");
    scene.server.post("/v1/leases", &json!({ "worker": HOSTILE }));
    scene.browser.until_text(HOSTILE_SHOWN);
    scene.browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn rows_keep_their_place_and_selection_while_10_000_tasks_come() {
    let Some(mut scene) = Scene::new() else { return };
    scene.add(&json!({}), 10);
    scene.open("/#/tasks?state=queued");
    scene.browser.until_text("Cancel 10…");
    for id in [3, 5, 7] {
        scene.browser.click(&format!("[aria-label='Select task {id}']"), "");
    }
    scene.browser.until_text("3 tasks selected");
    let places = "[...document.querySelectorAll('tbody :checked')].map((box) => box.closest('tr').querySelector('a').getBoundingClientRect().toJSON())";
    let before = scene.browser.evaluate(places);
    scene.sh("tripod cancel 8 9");
    scene.add(&json!({ "kind": "a much longer kind than before" }), 10_000);
    scene.browser.until_text("Show 100+ new");
    scene.browser.until_text("has changed");
    assert_eq!(scene.browser.evaluate(places), before);
    let [x, y] = ["x", "y"].map(|axis| before[1][axis].as_f64().unwrap() + 5.0);
    for kind in ["mousePressed", "mouseReleased"] {
        scene.browser.send(
            "Input.dispatchMouseEvent",
            json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 }),
        );
    }
    scene.browser.until_text("Task 5");
    scene.browser.evaluate("history.back()");
    scene.browser.until_text("3 tasks selected");
    scene.browser.click("button", "Show 100+ new");
    scene.browser.until_text("10010");
    scene.browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn the_overview_says_when_commands_will_be_done_and_why_the_next_waits() {
    let Some(mut scene) = Scene::new() else { return };
    scene.sh("tripod add --wait --kind work -- true");
    // Each needs the whole budget.
    scene.sh("for n in 1 2; do tripod add --kind work --memory 100T -- sleep 1000; done");
    scene.open("/");
    scene.browser.until_text("Commands done in");
    scene.browser.until_text("The next one waits");
    scene.browser.click("[aria-label='Running commands'] a", "2");
    scene.browser.until_text("Usually takes");
    scene.browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn a_retry_that_ends_unseen_replaces_the_output() {
    let Some(mut scene) = Scene::new() else { return };
    let shows =
        |text| format!("document.querySelector('[data-follow]').innerText.trim() === '{text}'");
    scene.sh("echo bad > input; tripod add -- 'cat input; grep -q good input'; ! tripod wait 1");
    let token = scene.sh("tripod token add tasks all --role admin");
    scene.open(&format!("/#token={token}"));
    scene.browser.until(IS_LIVE);
    scene.open("/#/tasks/1");
    scene.browser.until(&shows("bad"));
    scene.browser.click("button", "Pause updates");
    scene.sh("echo good > input; tripod retry 1; tripod wait 1");
    scene.browser.click("button", "Go on");
    scene.browser.until(&shows("good"));
}
