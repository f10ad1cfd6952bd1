//! The starts of a task, the arguments in lists, and the workers.

use serde_json::{Value, json};

use super::{Page, task};

fn start(second: u32, duration_ms: u64, outcome: &str) -> Value {
    let started_at = format!("2026-01-01T00:00:{second:02}Z");
    json!({ "attempt": 1, "worker": "one", "started_at": started_at, "duration_ms": duration_ms, "outcome": outcome })
}

fn show(task: &Value, starts: &[Value], omitted: u32) -> Page {
    let mut page = Page::open("#/tasks/3");
    page.answer("v1/tasks/3", task);
    let history = json!({ "starts": starts, "omitted": omitted, "is_forgotten": false });
    page.answer("v1/tasks/3/history", &history);
    page
}

/// The paths of the requests that the page sends two seconds later.
fn later_requests(page: &mut Page) -> String {
    page.sent.clear();
    page.frame(1_000_000_000);
    page.app.tick(1e9 + 2_000.0);
    page.turn();
    page.sent.iter().map(|request| request["path"].to_string()).collect()
}

#[test]
fn the_bars_cover_the_time_from_adding_to_the_end() {
    let mut last = start(6, 4_000, "succeeded");
    last["memory_peak_bytes"] = json!(3 << 20);
    let page = show(&task(3, "succeeded"), &[start(1, 2_000, "of a later version"), last], 0);
    for (class, from, to) in [
        ("wait", 0, 10),
        ("badge cancelled", 10, 30),
        ("wait", 30, 60),
        ("badge succeeded", 60, 100),
    ] {
        let line = format!(r#"("class", "{class}"), ("x1", "{from}.0%"), ("x2", "{to}.0%")"#);
        assert!(page.says(&line), "{line}: {}", page.content());
    }
    assert!(["10 s later", "6.0 s", " in 2 starts", "3.0 MiB"].iter().all(|text| page.says(text)));
}

#[test]
fn starts_that_are_no_longer_kept_are_counted_and_are_no_wait() {
    let page =
        show(&task(3, "succeeded"), &[start(0, 0, "returned"), start(9, 0, "succeeded")], 40);
    assert!(page.says("40 further starts no longer kept") && page.says(r#"Text("42")"#));
    assert_eq!(page.content().matches(r#""wait""#).count(), 1);
    assert!(!page.says("Ran for"));
}

#[test]
fn the_last_error_is_shown_whole_and_an_earlier_one_as_the_server_has_shortened_it() {
    let error = format!("Traceback:\n{}KeyError: 7", "  File \"a.py\"\n".repeat(100));
    let mut dead = task(3, "dead");
    dead["end"] = json!({ "at": "2026-01-01T00:00:06Z", "error": error });
    let starts = [1, 5].map(|second| {
        let mut start = start(second, 1_000, "failed");
        start["detail"] = json!(format!("{}\n[...]\nKeyError: 7", &error[..500]));
        start
    });
    let content = show(&dead, &starts, 0).content();
    assert_eq!(content.matches(r#"Text("KeyError: 7")"#).count(), 2);
    assert_eq!(content.matches("[...]").count(), 1);
}

#[test]
fn the_history_of_a_task_that_is_not_there_yet_is_asked_for_again() {
    let mut page = Page::open("#/tasks/3");
    let unknown = json!({ "type": "urn:tripod:problem:unknown-task", "title": "", "status": 404, "detail": "" });
    page.answer_with("v1/tasks/3/history", 404, &unknown);
    assert!(later_requests(&mut page).contains("history"));
}

#[test]
fn a_list_has_a_column_of_arguments_only_if_the_server_sends_any() {
    for (arguments, is_shown) in [(json!({}), false), (json!({ "2": r#"{"n":7}"# }), true)] {
        let mut page = Page::open("#/tasks");
        let tasks = [task(2, "dead"), task(1, "dead")];
        page.answer("v1/tasks?", &json!({ "tasks": tasks, "arguments": arguments }));
        assert_eq!([page.says("Arguments"), page.says("n: 7")], [is_shown; 2]);
    }
}

#[test]
fn a_worker_shows_what_it_has_told_and_counts_the_tasks_that_are_not_listed() {
    let mut page = Page::open("#/workers");
    let status = json!({ "name": "a", "memory_used_bytes": 2048, "memory_budget_bytes": 1024 });
    let task = json!({ "id": 7, "kind": "letter", "started_at": "2026-01-01T00:00:00Z" });
    let workers = json!([
        { "status": { "name": "" }, "queues": [], "running": 0, "tasks": [] },
        { "status": status, "queues": ["mail"], "running": 30, "tasks": [task] },
    ]);
    page.answer("v1/workers/status", &json!({ "workers": workers }));
    for text in ["(no name)", "no tasks", " of 1.0 KiB", "data-over", "#/tasks/7", "and 29 more"] {
        assert!(page.says(text), "{text}");
    }
}
