//! Live values, queries and times.

use serde_json::json;
use tripod::MetricsCollector;

use super::{IS_LIVE, Scene};
use crate::browser::Browser;
use crate::harness::shared_machine;

#[test]
fn a_service_shows_the_values_of_its_text_page_also_after_a_slow_line() {
    let _machine = shared_machine();
    let Some(mut browser) = Browser::start() else { return };
    let metrics = MetricsCollector::new();
    let jobs =
        metrics.counter("jobs_total", "Jobs.").labels(["n"]).max_series(5_000).register().unwrap();
    let count = |series: u64| (0..series).for_each(|n| jobs.add(&[&n.to_string()], n).unwrap());
    count(20);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let service =
        axum::Router::new().nest("/status/", tripod::dashboard::router(&metrics).unwrap());
    runtime.spawn(async { axum::serve(listener, service).await });
    let until_equal = |browser: &mut Browser| {
        browser.until(&format!(
            "[...document.querySelectorAll('tbody tr')].slice(0, 20).filter(({{ cells }}) => {}.includes(
                `${{cells[0].firstChild.innerText}}{{${{cells[1].innerText}}}} ${{cells[3].innerText}}\\n`)).length === 20", json!(metrics.encode_text())));
    };
    browser.throttle(1 << 20, 0);
    browser.open(&origin, "/status/#/metrics?search=jobs");
    until_equal(&mut browser);
    browser.until("document.querySelectorAll('nav a').length === 2");
    browser.throttle(10_000, 0);
    count(5_000);
    browser.until_text("of 5,000 series");
    count(5_000);
    browser.throttle(0, 0);
    until_equal(&mut browser);
    browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn a_query_is_completed_drawn_stopped_and_kept_after_a_mistake() {
    let Some(mut scene) = Scene::new() else { return };
    scene.sh("tripod add --wait -- true");
    scene.open("/#/metrics");
    scene.browser.type_into(".query input", "rate(tripod_queue_tasks_fin");
    scene.browser.until("document.querySelector('#names option').value === 'rate(tripod_queue_tasks_finished_total'");
    let ask = |browser: &mut Browser, query| {
        browser.type_into(".query input", query);
        browser.click(".query button", "Show");
    };
    ask(&mut scene.browser, "rate(tripod_queue_tasks_finished_total[1m])");
    scene
        .browser
        .until("document.querySelector('.plot path.line1').getAttribute('d').startsWith('M')");

    scene.browser.throttle(0, 20_000);
    ask(&mut scene.browser, "up");
    scene.browser.click("main button", "Stop");
    scene.browser.until("!!document.querySelector('.examples')");
    scene.browser.throttle(0, 0);
    scene.browser.assert_faultless();

    ask(&mut scene.browser, "rote(up[1m])");
    scene.browser.until("document.querySelector('.problem').innerText.includes('rote')");
    scene.browser.until("document.querySelector('.query input').value === 'rote(up[1m])'");
}

#[test]
#[ignore = "slow"]
fn times_are_those_of_the_server_in_the_zone_of_the_browser() {
    let Some(mut scene) = Scene::new() else { return };
    scene.browser.prepare("{ const now = Date.now; Date.now = () => now() - 3_600_000; }");
    scene.browser.send("Emulation.setTimezoneOverride", json!({ "timezoneId": "Asia/Kathmandu" }));
    scene.add(&json!({ "run_at": "2100-01-01T00:00:00Z" }), 1);
    scene.add(&json!({ "run_at": "2100-07-01T00:00:00Z" }), 1);
    scene.open("/#/tasks");
    scene.browser.until(IS_LIVE);
    scene.browser.until(r"/^\d+ s ago$/.test(document.querySelector('td:nth-child(7)').innerText)");
    let until_time = |browser: &mut Browser, time: &str| {
        browser.until(&format!("!!document.querySelector('time[title=\"{time}\"]')"));
    };
    until_time(&mut scene.browser, "2100-01-01 05:45:00 UTC+05:45");
    scene.browser.send("Emulation.setTimezoneOverride", json!({ "timezoneId": "Europe/Berlin" }));
    until_time(&mut scene.browser, "2100-01-01 01:00:00 UTC+01:00");
    until_time(&mut scene.browser, "2100-07-01 02:00:00 UTC+02:00");
    scene.browser.click("button", "Local time");
    until_time(&mut scene.browser, "2100-07-01 00:00:00 UTC");
    scene.open("/#/metrics?query=up");
    scene.browser.until(
        "/^M[^M]*L[^M]*$/.test(document.querySelector('.plot path.line1').getAttribute('d'))",
    );
    scene.browser.assert_faultless();
}
