//! The dashboard of `tripod serve`.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use super::{HAS_NUMBERS, browser, frame_bytes, number, open_pages, percent, visit};
use crate::durable::http::start;
use crate::error::BenchError;
use crate::series::{Series, until_decided};
use crate::target::Target;

/// The time until something is shown, from a cold cache.
pub(super) fn first_visit(tripod: &Path, rounds: u32) -> Result<Vec<Target>, BenchError> {
    let (_server, address) = start(tripod)?;
    let mut browser = browser()?;
    let mut targets = Vec::new();
    for (line, bytes_per_second, latency_ms, limits) in
        [("loopback", 0, 0, [200.0, 500.0]), ("1.6 Mbit/s", 200_000, 150, [1_000.0, 3_000.0])]
    {
        let measure = |_| {
            browser.new_profile();
            // The window is still being built.
            std::thread::sleep(Duration::from_secs(1));
            browser.throttle(bytes_per_second, latency_ms);
            browser.open(&format!("http://{address}"), "/");
            let numbers = number(&mut browser, &format!("{HAS_NUMBERS} && performance.now()"));
            let paint = number(
                &mut browser,
                "performance.getEntriesByName('first-contentful-paint')[0].startTime",
            );
            browser.send("Page.close", json!({}));
            Ok::<_, BenchError>([paint, numbers])
        };
        let judge = |taken: &[Vec<[f64; 2]>]| {
            let [paint, numbers] = Series::each(&taken[0]);
            vec![
                Target::at_most(format!("first paint, {line}, ms"), paint, limits[0]).guideline(),
                Target::at_most(format!("first numbers, {line}, ms"), numbers, limits[1])
                    .guideline(),
            ]
        };
        targets.extend(until_decided(1, rounds, measure, judge)?.1);
    }
    Ok(targets)
}

/// What open pages cost a server that has nothing else to do.
pub(super) fn idle(tripod: &Path, span: Duration) -> Result<Vec<Target>, BenchError> {
    let (server, address) = start(tripod)?;
    let mut targets =
        vec![Target::at_most("server: bytes a tick", frame_bytes(address, 4)?, 100.0)];
    let mut browser = browser()?;
    let mut open = 0;
    for (pages, limit) in [(0, 0.3), (1, 0.6), (50, 3.0)] {
        open_pages(&mut browser, address, pages - std::mem::replace(&mut open, pages));
        targets.push(
            Target::at_most(
                format!("server: % of a core, {pages} open"),
                percent(span, || server.cpu_time()),
                limit,
            )
            .guideline(),
        );
    }
    Ok(targets)
}

const ADD_10_000: &str = "fetch('v1/tasks', { method: 'POST', headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ tasks: Array(10000).fill({ payload: 7 }) }) }).then((answer) => answer.status)";

/// Clicks on a filter that is not chosen, and waits for its rows and its counts.
const CLICK: &str = "(async () => {
    const chip = [...document.querySelectorAll('.states a:not([aria-current])')].find((a) => /^(all|queued)/.test(a.text));
    const begin = performance.now();
    chip.click();
    do await new Promise(requestAnimationFrame);
    while (!(chip.ariaCurrent && document.querySelector('tbody tr') && document.querySelector('.states b')));
    return performance.now() - begin;
})()";

/// The browser reports only tasks of more than 50 ms.
const COUNT_LONG_TASKS: &str = "window.long = 0;
    new PerformanceObserver((list) => long += list.getEntries().length).observe({ type: 'longtask' })";

pub(super) fn many_tasks(tripod: &Path, rounds: u32) -> Result<Vec<Target>, BenchError> {
    let (_server, address) = start(tripod)?;
    let mut browser = browser()?;
    let mut targets = Vec::new();
    visit(&mut browser, address);
    browser.click("nav a", "Tasks");
    browser.evaluate(COUNT_LONG_TASKS);
    for (batches, tasks) in [(10, "100,000"), (90, "1,000,000")] {
        (0..batches).for_each(|_| drop(browser.evaluate(ADD_10_000)));
        browser.until_text(&format!("queued {tasks}"));
        browser.evaluate("long = 0");
        let measure = |_| Ok::<_, BenchError>(browser.evaluate(CLICK).as_f64().expect("a time"));
        let judge = |taken: &[Vec<f64>]| {
            let times = Series::new(taken[0].clone());
            vec![Target::at_most(format!("{tasks} tasks: a filter, ms"), times, 150.0).guideline()]
        };
        targets.extend(until_decided(1, rounds, measure, judge)?.1);
        let long = browser.evaluate("long").as_f64().unwrap_or(f64::NAN);
        targets.push(
            Target::at_most(format!("{tasks} tasks: stalls of over 50 ms"), long, 0.0).guideline(),
        );
    }
    Ok(targets)
}
