//! What has happened to a task, and what the workers do.

use serde_json::{Value, json};

use super::looks::inspect;
use super::{HOSTILE, HOSTILE_SHOWN, Scene};
use crate::browser::Browser;
use crate::harness::server::Server;
use crate::serve_steps::report;

const TRACEBACK: &str =
    "Traceback (most recent call last):\n  File \"pay.py\", line 3\n    pay()\nKeyError: 'iban'";

fn lease(server: &Server, worker: &str) -> Value {
    let request = json!({ "worker": worker, "duration_ms": 600_000, "wait_ms": 30_000 });
    server.post("/v1/leases", &request).body["leases"][0].take()
}

/// Waits until the elements of a selector have exactly these texts.
#[track_caller]
fn until_texts(browser: &mut Browser, selector: &str, texts: &[&str]) {
    let [selector, texts] = [json!(selector), json!(json!(texts).to_string())];
    browser.until(&format!(
        "JSON.stringify([...document.querySelectorAll({selector})].map((node) => node.innerText)) === {texts}"
    ));
}

#[test]
fn a_timeline_has_each_start_with_its_worker_memory_and_traceback() {
    let Some(mut scene) = Scene::new() else { return };
    scene.add(&json!({ "backoff": { "initial_ms": 1, "max_ms": 1 } }), 1);
    scene.open("/#/tasks/1");
    let Scene { server, browser, .. } = &mut scene;
    let failure = json!({ "error": TRACEBACK, "memory_peak_bytes": 300 << 20 });
    report(server, "fail", &lease(server, "one"), failure);
    until_texts(browser, ".timeline span.badge", &["✕failed", "○queued"]);
    browser.click(".timeline summary", "KeyError: 'iban'");

    report(server, "release", &lease(server, HOSTILE), json!({}));
    let last = lease(server, "two");
    until_texts(browser, ".timeline span.badge", &["✕failed", "↩returned", "▶running"]);
    let result = json!({ "(tripod) error": "it is too large" });
    report(server, "complete", &last, json!({ "result": result, "memory_peak_bytes": 5 << 20 }));
    until_texts(browser, ".timeline span.badge", &["✕failed", "↩returned", "✓succeeded"]);
    until_texts(browser, ".timeline td:nth-child(3)", &["one", HOSTILE_SHOWN, "two"]);
    until_texts(browser, ".timeline td:nth-child(7)", &["300 MiB", "–", "5.0 MiB"]);
    // The traceback stays open while the timeline grows.
    until_texts(browser, ".timeline [open] pre", &[TRACEBACK]);
    until_texts(browser, "pre.error", &["it is too large"]);
    browser.until_text("in 3 starts");
    inspect(browser, "timeline");
    browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn workers_are_listed_with_their_memory_and_tasks() {
    let Some(mut scene) = Scene::new() else { return };
    scene.open("/#/workers");
    scene.browser.until_text("No worker has been here");
    scene.add(&json!({ "kind": "pay\nout", "payload": { "to": "Müller" } }), 2);
    let Scene { server, browser, .. } = &mut scene;
    let leases = [(); 2].map(|()| lease(server, HOSTILE));
    let status = json!({ "name": HOSTILE, "jobs": 4, "memory_used_bytes": 300 << 20, "memory_budget_bytes": 1 << 30 });
    assert_eq!(server.post("/v1/workers/status", &status).status, 200);
    until_texts(browser, "tbody th", &[HOSTILE_SHOWN]);
    until_texts(browser, "tbody bdi", &[r"pay\nout"; 2]);
    browser.until_text("300 MiB of 1.0 GiB");
    browser.until_text("2 of 4");
    inspect(browser, "workers");
    for lease in &leases {
        report(server, "complete", lease, json!({}));
    }
    browser.until_text("no tasks");
    browser.click("nav a", "Tasks");
    until_texts(browser, "td.arguments", &[r#"to: "Müller""#; 2]);
    inspect(browser, "arguments");
    browser.assert_faultless();
}
