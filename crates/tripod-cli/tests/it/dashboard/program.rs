//! The page of a program that uses the library.

use std::sync::mpsc;

use serde_json::json;
use tripod::{MetricsCollector, Task, Tripod};

use super::looks::inspect;
use super::{HOSTILE, HOSTILE_SHOWN};
use crate::browser::Browser;
use crate::harness::shared_machine;

const MIB: u64 = 1 << 20;

/// Sets what a scheduler would export with a counting allocator, which this binary does not have.
fn set_heap(metrics: &MetricsCollector) -> impl Fn() + use<> {
    let gauge = |name: &str, help: &str, labels: &[&'static str]| {
        let gauge = metrics.gauge(format!("tripod_scheduler_{name}"), help);
        gauge.labels(labels.iter().copied()).register().unwrap()
    };
    let size = |mib: u64| move || Some((mib * MIB) as f64);
    gauge("heap_bytes", "Heap.", &[]).set_observer(&[], size(90)).unwrap();
    gauge("paused", "Paused.", &[]).set_observer(&[], || Some(2.0)).unwrap();
    let kinds = gauge("kind_heap_bytes", "As heap_bytes.", &["kind"]);
    (0..10).for_each(|kind| kinds.set_observer(&[&format!("small-{kind}")], size(1)).unwrap());
    kinds.set_observer(&[HOSTILE], size(20)).unwrap();
    kinds.set_observer(&["parse"], size(53)).unwrap();
    let help = "The heap of the largest running tasks.";
    let tasks = gauge("task_heap_bytes", help, &["task", "kind", "location"]);
    let largest = ["72", "parse", "src/routes/upload.rs:41:9"];
    tasks.set_observer(&["70", "", "src/main.rs:7:5"], size(6)).unwrap();
    tasks.set_observer(&["71", HOSTILE, &"folder/".repeat(20)], size(20)).unwrap();
    tasks.set_observer(&largest, size(50)).unwrap();
    move || assert!(tasks.remove_observed(&largest))
}

/// Waits until the first and last cells of a table's rows are these.
#[track_caller]
fn until_rows(browser: &mut Browser, table: &str, rows: &[[&str; 2]]) {
    browser.until(&format!(
        "JSON.stringify([...document.querySelectorAll('[aria-label=\"{table}\"] tbody tr')]
            .map((row) => [row.firstChild.textContent, row.lastChild.textContent])
            .filter(([name]) => !name.startsWith('small'))) === JSON.stringify({})",
        json!(rows)
    ));
}

#[test]
fn a_program_shows_a_task_while_it_blocks_and_the_heap_of_its_tasks() {
    let _machine = shared_machine();
    let Some(mut browser) = Browser::start() else { return };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build();
    let runtime = runtime.unwrap();
    let _entered = runtime.enter();
    let tripod = Tripod::builder().memory_budget_bytes(64 << 20).build().unwrap();
    // On a runtime of its own, where no task blocks.
    let server = tokio::runtime::Runtime::new().unwrap();
    let listener = server.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let router = tripod::dashboard::router(tripod.metrics()).unwrap();
    server.spawn(async { axum::serve(listener, router).await });
    browser.open(&origin, "/");
    browser.until_text("of 64.0 MiB");
    let extras = "document.querySelectorAll('main section > h2, .memory .over').length";
    assert_eq!(browser.evaluate(extras), 0);

    let (release, released) = mpsc::channel::<()>();
    let task = Task::new(async move { released.recv() }).kind(HOSTILE);
    let line = line!() + 1;
    let task = tripod.submit(task).unwrap();
    browser.until_text(&format!(
        "Task {} of kind {HOSTILE_SHOWN} has blocked its thread for",
        task.id()
    ));
    browser.until_text(&format!("submitted at {}:{line}:", file!()));

    let charge = runtime.block_on(tripod.memory().root().reserve(64 << 20)).unwrap();
    charge.grow(32 << 20);
    let end_largest = set_heap(tripod.metrics());
    browser.until_text("90.0 MiB used, 6.0 MiB more reserved, of 64.0 MiB, overdrawn by 32.0 MiB");
    browser.until("document.querySelector('.memory .over').getAttribute('width') === '333.3'");
    browser.until_text("90.0 MiB in all. 2 tasks paused");
    let rest = [["2 other kinds", "2.0 MiB"], ["Tasks without a kind", "7.0 MiB"]];
    let kinds = [["parse", "53.0 MiB"], [HOSTILE_SHOWN, "20.0 MiB"], rest[0], rest[1]];
    until_rows(&mut browser, "Heap by kind", &kinds);
    let tasks = [["72", "50.0 MiB"], ["71", "20.0 MiB"], ["70", "6.0 MiB"]];
    until_rows(&mut browser, "Largest tasks", &tasks);
    inspect(&mut browser, "program");
    browser.evaluate("scrollTo(0, 9999), 0");
    inspect(&mut browser, "heap");

    drop(release);
    end_largest();
    browser.until("!document.querySelector('.attention')");
    until_rows(&mut browser, "Largest tasks", &tasks[1..]);
    browser.assert_faultless();
}
