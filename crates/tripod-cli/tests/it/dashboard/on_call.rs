//! Families, kinds, last runs and workers: what the server says of them, and how the page shows it.

use serde_json::{Value, json};

use super::looks::inspect;
use super::{HOSTILE, HOSTILE_SHOWN, Scene};
use crate::browser::Browser;
use crate::harness::TestDir;
use crate::harness::http::JSON;
use crate::harness::server::Server;
use crate::serve_steps::{claim, lease, report};

/// The colors of the light theme.
const RED: &str = "rgb(184, 55, 0)";
const GREEN: &str = "rgb(0, 105, 77)";

/// Leases a task of this kind, and reports on it.
fn work(server: &Server, kind: &str, verb: &str, fields: Value) {
    report(server, verb, &lease(server, kind), fields);
}

fn children(kind: &str, count: usize) -> Vec<Value> {
    vec![json!({ "kind": kind }); count]
}

fn schedule(server: &Server, name: &str, task: &Value) {
    let schedule = json!({ "cron": "0 0 29 2 *", "task": task }).to_string();
    assert_eq!(server.ask("PUT", &format!("/v1/schedules/{name}"), JSON, &schedule).status, 200);
}

fn run(server: &Server, schedule: &str) {
    assert_eq!(server.post(&format!("/v1/schedules/{schedule}/run"), &Value::Null).status, 201);
}

#[test]
fn a_large_family_is_counted_whole_and_lists_what_matters() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.add(&json!({ "kind": "ingest" }));
    let mut steps = Value::from_iter((10..40).map(|step| (step.to_string(), children("ocr", 12))));
    steps["pages"] = json!([children("ocr", 9_999), children("bad", 1)].concat());
    work(&server, "ingest", "release", json!({ "children": steps }));
    let long = "é".repeat(5_000);
    work(
        &server,
        "bad",
        "fail",
        json!({ "error": "blurred\nat 3", "retry": "never", "steps": { "text": long } }),
    );
    let family = |id: u64| server.get(&format!("/v1/tasks/{id}/family")).body["relatives"].take();

    let all = family(1);
    let pages = &all[0]["steps"][19];
    let bad = &all[200];
    assert_eq!(json!([all[0]["steps_omitted"], all[201]]), json!([11, null]));
    let counts = json!([
        pages["name"],
        pages["children"],
        pages["counts"]["queued"],
        pages["counts"]["dead"]
    ]);
    assert_eq!(counts, json!(["pages", 10_000, 9_999, 1]));
    assert_eq!(pages["listed"][9], 10_361, "the dead child is listed");
    assert_eq!(json!([bad["parent"], bad["task"]["error"]]), json!([1, "blurred"]));
    assert_eq!(bad["steps"][0]["result"], format!("\"{}…", "é".repeat(99)));

    // The last child of the first step has a large family too, which leaves little room for its
    // parent's.
    let first = server.post("/v1/leases", &json!({ "tasks_max": 12 })).body["leases"][11].take();
    steps["pages"] = json!([]);
    report(&server, "release", &first, json!({ "children": steps }));
    let all = family(13);
    assert_eq!(all[0]["steps"][0]["listed"][9], 13);
    assert!(all.as_array().unwrap().len() < 250);
    assert_eq!(server.get("/v1/tasks/99999/family").status, 404);
}

#[test]
fn each_end_of_a_lease_counts_once_for_its_kind_with_its_memory() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let leased = |kind| {
        server.add(&json!({ "kind": kind }));
        lease(&server, kind)
    };
    let peak = |bytes: u64| json!({ "memory_peak_bytes": bytes });
    let done = leased("done");
    report(&server, "complete", &done, peak(1));
    report(&server, "complete", &done, peak(99));
    report(&server, "fail", &leased("bad"), peak(2));
    report(&server, "release", &leased("back"), peak(3));
    let next =
        json!({ "complete": [claim(&leased("next"), peak(4))], "lease": { "kinds": ["none"] } });
    assert_eq!(server.post("/v1/leases/next", &next).status, 200);
    let cancelled = leased("cancelled");
    server.post("/v1/tasks/cancel", &json!({ "tasks": [cancelled["task"]] }));
    report(&server, "fail", &cancelled, json!({}));
    let slow = server.add(&json!({ "kind": "slow", "timeout_ms": 20, "attempts": 1 }));
    lease(&server, "slow");
    assert_eq!(server.get(&format!("/v1/tasks/{slow}/wait")).body["state"], "dead");
    let dd = "dd if=/dev/zero of=/dev/null bs=128M count=1";
    let command = dir
        .tripod("add")
        .args(["--server", "unix:socket", "--wait", "--kind", "dd", "--", dd])
        .output();
    assert!(command.unwrap().status.success());

    let page = server.get("/metrics").body;
    let value = |series: String| -> Option<f64> {
        page.as_str()
            .unwrap()
            .lines()
            .find_map(|line| line.strip_prefix(&series)?.trim().parse().ok())
    };
    let memory = |kind| value(format!("tripod_serve_kind_memory_peak_bytes{{kind=\"{kind}\"}}"));
    for (kind, outcome, bytes) in [
        ("done", "succeeded", Some(1.0)),
        ("bad", "failed", Some(2.0)),
        ("back", "released", Some(3.0)),
        ("next", "succeeded", Some(4.0)),
        ("cancelled", "released", None),
        ("slow", "failed", None),
    ] {
        let leases =
            format!("tripod_queue_kind_leases_total{{kind=\"{kind}\",outcome=\"{outcome}\"}}");
        assert_eq!((value(leases), memory(kind)), (Some(1.0), bytes), "{kind}");
    }
    assert!(memory("dd") > Some(1e8));
    assert!(value("tripod_queue_kind_seconds_total{kind=\"slow\"}".to_owned()) >= Some(0.02));
}

#[test]
fn last_runs_and_busy_workers_outlast_a_restart() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for name in ["backup", "never", "report"] {
        schedule(&server, name, &json!({ "payload": name }));
    }
    ["report", "backup", "backup"].into_iter().for_each(|name| run(&server, name));
    let busy = server.post("/v1/leases", &json!({ "worker": "busy", "duration_ms": 600_000 })).body;
    server.post("/v1/leases", &json!({ "worker": "idle", "kinds": ["none"] }));
    assert_eq!(
        server.post("/v1/tasks", &json!({ "tasks": children("default", 10_000) })).status,
        201
    );
    server.stop();

    let server = Server::start(&dir, &[]);
    let runs = server.get("/v1/last-runs").body["runs"].take();
    let brief = |run: &Value| json!([run["schedule"], run["task"]["id"], run["task"]["state"]]);
    let runs = Value::from_iter(runs.as_array().unwrap().iter().map(brief));
    assert_eq!(runs, json!([["backup", 3, "queued"], ["report", 1, "running"]]));
    assert_eq!(server.get("/v1/workers").body["queues"][0]["workers"], json!(["busy"]));
    report(&server, "complete", &busy["leases"][0], json!({}));
    assert_eq!(server.get("/v1/workers").body["queues"], json!([]));
}

/// One browser serves all parts, since its start takes the longest.
#[test]
#[ignore = "slow"]
fn the_page_leads_from_a_schedule_to_the_child_that_has_failed() {
    let Some(mut scene) = Scene::new() else { return };
    let server = &scene.server;
    schedule(server, "nightly", &json!({ "kind": "ingest" }));
    run(server, "nightly");
    let steps =
        json!({ "steps": { "split": HOSTILE }, "children": { "pages": children(HOSTILE, 30) } });
    work(server, "ingest", "release", steps);
    work(server, HOSTILE, "complete", json!({ "memory_peak_bytes": 300 << 20 }));
    work(
        server,
        HOSTILE,
        "fail",
        json!({ "error": "the scan of page 2 is too blurred to be read", "retry": "never" }),
    );

    scene.open("/#/schedules");
    until_in(&mut scene.browser, "td.last", "blocked");
    scene.browser.click("td.last a", "");
    the_family_is_a_tree(&mut scene.browser);
    only_destructive_buttons_are_red(&mut scene.browser);
    kinds_have_figures_a_range_and_values_under_the_pointer(&mut scene.browser);
    dead_is_never_green(&mut scene);
    memory_is_shown_once_there_are_commands(&mut scene);
    a_phone_shows_the_error_of_a_task(&mut scene.browser);
    scene.browser.assert_faultless();
}

#[track_caller]
fn until_in(browser: &mut Browser, selector: &str, text: &str) {
    let selector = json!(selector);
    let text = json!(text);
    browser.until(&format!(
        "[...document.querySelectorAll({selector})].some((node) => node.textContent.includes({text}))"
    ));
}

/// The texts of the elements that have this color, or whose first child has.
fn colored(browser: &mut Browser, selector: &str, color: &str) -> Value {
    browser.evaluate(&format!(
        "[...document.querySelectorAll('{selector}')].filter((node) => {{
            const {{ color, backgroundColor }} = getComputedStyle(node.firstElementChild ?? node);
            return [color, backgroundColor].includes('{color}');
        }}).map((node) => (node.querySelector('bdi') ?? node).innerText)"
    ))
}

fn the_family_is_a_tree(browser: &mut Browser) {
    until_in(browser, ".family li li .result", HOSTILE_SHOWN);
    until_in(browser, ".family li li", "queued 28");
    until_in(browser, ".family li li li", "and 20 more");
    until_in(browser, ".family li li li .error", "too blurred");
    inspect(browser, "family");
    browser.click(".family a", "Task 3");
    until_in(browser, ".family li li li [aria-current]", "Task 3");
}

fn only_destructive_buttons_are_red(browser: &mut Browser) {
    until_in(browser, "button", "Retry");
    assert_eq!(colored(browser, "button", RED), json!(["Delete"]));
    browser.click("nav a", "Tasks");
    for (button, red) in [
        ("Retry", json!([])),
        ("Cancel", json!(["Cancel 29 tasks"])),
        ("Delete", json!(["Delete 2 tasks"])),
    ] {
        browser.click("main button", button);
        until_in(browser, "dialog", button);
        assert_eq!(colored(browser, "dialog button", RED), red);
        browser.click("dialog button", "Back");
    }
}

fn kinds_have_figures_a_range_and_values_under_the_pointer(browser: &mut Browser) {
    browser.click("nav a", "Kinds");
    for text in [HOSTILE_SHOWN, "1 (50.0 %)", "300 MiB"] {
        until_in(browser, "[aria-label=Kinds] tbody tr:first-child", text);
    }
    inspect(browser, "kinds");
    browser.click(".ranges button", "6 h");
    until_hours(browser, 6);
    let area = browser.evaluate("document.querySelector('.area').getBoundingClientRect().toJSON()");
    let point = |browser: &mut Browser, edge: &str, inward: f64| {
        let x = area[edge].as_f64().unwrap() + inward;
        let y = area["top"].as_f64().unwrap() + 9.0;
        browser.send("Input.dispatchMouseEvent", json!({ "type": "mouseMoved", "x": x, "y": y }));
    };
    point(browser, "right", -2.0);
    until_in(browser, ".readout", "300 MiB");
    point(browser, "left", 2.0);
    browser.until("[...document.querySelectorAll('.readout b')].filter((b) => b.innerText === '–').length === 8");
    point(browser, "left", -20.0);
    browser.until("!document.querySelector('.readout')");
    browser.type_into("main input", "INGE");
    browser.until("document.querySelectorAll('tbody tr').length === 1");
    browser.click("nav a", "Overview");
    until_hours(browser, 6);
    browser.click(".ranges button", "1 h");
    until_hours(browser, 1);
    assert_eq!(browser.evaluate("location.hash"), "#/?minutes=60");
}

/// Waits until the first plot covers this time.
fn until_hours(browser: &mut Browser, hours: u32) {
    let ms = |which| {
        format!(
            "Date.parse(`2000-01-01T${{document.querySelector('.times').{which}Child.innerText.slice(0, 8)}}Z`)"
        )
    };
    browser.until(&format!(
        "Math.round(24 + ({} - {}) / 3.6e6) % 24 === {hours}",
        ms("last"),
        ms("first")
    ));
}

fn dead_is_never_green(scene: &mut Scene) {
    scene.open("/#/queues/default");
    scene.browser.click("main a", "Chart");
    until_in(&mut scene.browser, "figcaption", "dead");
    for (color, name) in [(RED, r#"{state="dead"}"#), (GREEN, r#"{state="succeeded"}"#)] {
        assert_eq!(colored(&mut scene.browser, "figcaption span", color), json!([name]));
    }
}

fn memory_is_shown_once_there_are_commands(scene: &mut Scene) {
    scene.open("/#/");
    scene.browser.until_text("Activity");
    assert_eq!(scene.browser.evaluate("document.body.innerText.includes('Memory')"), false);
    scene.sh("tripod add -- sleep 1000");
    scene.browser.until_text("Memory budget");
    scene.browser.until_text("Memory used");
}

fn a_phone_shows_the_error_of_a_task(browser: &mut Browser) {
    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": true });
    browser.send("Emulation.setDeviceMetricsOverride", phone);
    browser.click("nav a", "Tasks");
    browser.until(
        "[document.querySelector('[aria-label=Tasks] .error')].every((cell) => {
            const [outer, text] = [cell, cell.firstChild].map((node) => node.getBoundingClientRect());
            return text.width > 200 && text.right <= 360 && text.bottom <= outer.bottom + 1;
        })",
    );
}
