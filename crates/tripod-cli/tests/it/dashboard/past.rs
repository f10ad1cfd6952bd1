//! The history of a server's metrics: it survives restarts, and plots leave nothing out silently.

use std::time::SystemTime;

use serde_json::{Value, json};
use tripod_history::{ColumnKind, Labels, Store, StoreConfig};
use tripod_testing::wait_until;
use tripod_text::units::unix_ms;

use super::Scene;
use crate::browser::Browser;
use crate::harness::TestDir;
use crate::harness::server::Server;
use crate::serve_steps::{lease, report};

fn work(server: &Server, kind: &str, verb: &str, tasks: usize) {
    for _ in 0..tasks {
        server.add(&json!({ "kind": kind, "attempts": 1 }));
        report(server, verb, &lease(server, kind), json!({}));
    }
}

/// The attempts of the first kind that have succeeded, and that have failed.
fn totals(server: &Server) -> Value {
    let total = server.get("/v1/kinds").body["kinds"][0]["total"].take();
    json!([total["succeeded"], total["failed"]])
}

#[test]
fn kinds_count_what_has_happened_before_a_stop_and_before_a_crash() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    work(&server, "ocr", "complete", 3);
    work(&server, "ocr", "fail", 1);
    // The last moments before a stop count too.
    server.stop();

    let server = Server::start(&dir, &[]);
    work(&server, "ocr", "complete", 5);
    wait_until(|| totals(&server) == json!([8, 1]));
    let files = || {
        Vec::from_iter(
            dir.path().join("tasks/history").read_dir().unwrap().map(|it| it.unwrap().path()),
        )
    };
    // The first file after this may have been under way already.
    for _ in 0..2 {
        let before = files();
        wait_until(|| {
            files()
                .iter()
                .any(|it| it.extension() == Some("block".as_ref()) && !before.contains(it))
        });
    }
    server.kill();
    assert_eq!(totals(&Server::start(&dir, &[])), json!([8, 1]));
}

/// Stores a day on a simulated clock: 28 small series and a large one, and two peaks of a second.
fn store_a_day(dir: &TestDir) {
    let now = (unix_ms(SystemTime::now()) / 1000).cast_signed() - 5;
    let first = now - 86_000;
    let (store, _) =
        Store::open(&dir.path().join("tasks/history"), StoreConfig::default(), first * 1000)
            .unwrap();
    let gauge =
        |labels: &[(&str, &str)]| store.column(&Labels::new(labels.to_vec()), ColumnKind::Gauge);
    let memory = gauge(&[("__name__", "tripod_serve_memory_used_bytes")]);
    let levels =
        Vec::from_iter((0..28).map(|n| gauge(&[("__name__", "level"), ("n", &format!("{n:02}"))])));
    for second in (first..now).step_by(5) {
        let is_peak = second == first + 40_005;
        let mut points = Vec::from_iter(levels.iter().map(|column| (*column, 1.0)));
        points[27].1 = if is_peak { 65.0 } else { 0.0 };
        points.push((memory, if is_peak { f64::from(900 << 20) } else { 1024.0 }));
        store.append(second * 1000, &points).unwrap();
        store.maintain(second * 1000).unwrap();
    }
    store.flush(now * 1000).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_day_from_before_a_restart_is_drawn_with_its_peaks_and_last_values() {
    let Some(browser) = Browser::start() else { return };
    let dir = TestDir::new();
    store_a_day(&dir);
    let mut scene = Scene { browser, server: Server::start(&dir, &[]), dir };
    let until_top = |browser: &mut Browser, level: &str| {
        browser.until(&format!(
            "[...document.querySelectorAll('.levels')].at(-1).firstChild.innerText === '{level}'"
        ));
    };
    scene.open("/#/?minutes=1440");
    until_top(&mut scene.browser, "1000 MiB");

    scene.open("/#/metrics?query=level&minutes=1440");
    until_top(&mut scene.browser, "70");
    scene
        .browser
        .until_text("highest value within 5 min. The plot has the 12 largest of 28 series");

    // A young series has a result, and its last value is the present one.
    work(&scene.server, "ocr", "complete", 2);
    work(&scene.server, "mail", "fail", 1);
    scene.open("/#/metrics?query=sum(tripod_queue_kind_leases_total)&minutes=1440");
    scene
        .browser
        .until("document.querySelector('[aria-label=Result] td.number').innerText === '3'");

    scene.open("/#/metrics?search=kind_leases&minutes=1440");
    scene.browser.click("tbody tr:last-child button", "tripod_queue_kind_leases_total");
    scene.browser.until(
        r#"/^rate\(\w+\{kind=".*\[5m]\)$/.test(document.querySelector('.query input').value)"#,
    );

    scene.open("/#/");
    scene
        .browser
        .until("/Failing kinds\\s+mail 1 of 1/.test(document.querySelector('.worst').innerText)");
    scene.browser.click(".worst a", "Failing kinds");
    let until_first = |browser: &mut Browser, kind: &str| {
        browser.until(&format!("document.querySelector('tbody th').innerText === '{kind}'"));
    };
    until_first(&mut scene.browser, "mail");
    scene.browser.click("thead a", "Succeeded");
    until_first(&mut scene.browser, "ocr");
    scene.browser.assert_faultless();
}
