//! The page against a server that the tests play.

mod history;

use serde_json::{Value, json};

use super::*;
use crate::action::{Action, Change, Target};

/// A page, and the requests that it has sent.
struct Page {
    app: App,
    sent: Vec<Value>,
    /// The streams that it has opened and not closed, with their paths.
    streams: Vec<(u32, String)>,
}

impl Page {
    fn new() -> Self {
        Self { app: App::new(|_| 0), sent: Vec::new(), streams: Vec::new() }
    }

    fn open(address: &str) -> Self {
        let mut page = Self::new();
        page.app.start(1e9, address, None);
        page.turn();
        page.answer("dashboard/host.json", &host("a"));
        page.answer("v1/access", &json!({
            "version": "1", "submits": true, "works": true, "manages": true, "runs_commands": true
        }));
        page
    }

    /// Takes the effects, and returns the changes of the page as text.
    fn turn(&mut self) -> String {
        let output: Value = serde_json::from_slice(&self.app.turn()).unwrap();
        for effect in output["effects"].as_array().unwrap() {
            match effect["type"].as_str().unwrap() {
                "request" => self.sent.push(effect.clone()),
                "go" => self.app.go_to(effect["place"].as_str().unwrap()),
                "open" | "close" => {
                    let stream = effect["stream"].as_u64().unwrap() as u32;
                    self.streams.retain(|(other, _)| *other != stream);
                    self.streams.extend(effect["path"].as_str().map(|path| (stream, path.into())));
                }
                _ => {}
            }
        }
        output["changes"].to_string()
    }

    /// Answers the oldest request whose path begins so.
    #[track_caller]
    fn answer(&mut self, path: &str, body: &Value) {
        self.answer_with(path, 200, body);
    }

    #[track_caller]
    fn answer_with(&mut self, path: &str, status: u16, body: &Value) {
        let is_it = |request: &Value| request["path"].as_str().unwrap().starts_with(path);
        let place = self.sent.iter().position(is_it);
        let place = place.unwrap_or_else(|| panic!("{path} was not asked: {:?}", self.sent));
        let request = self.sent.remove(place)["request"].as_u64().unwrap();
        self.app.answer(request as u32, status, &body.to_string(), 5.0);
        self.turn();
    }

    /// Sends the first frame of the stream of metrics, which must be open.
    fn frame(&mut self, time_ms: i64) {
        assert!(self.streams.iter().any(|(stream, _)| *stream == METRICS));
        let mut encoder = tripod_frames::Encoder::new(1);
        encoder.tick(time_ms, &[]);
        let frame = encoder.key_frame();
        self.app.take_chunk(METRICS, &(frame.bytes.len() as u32).to_le_bytes());
        self.app.take_chunk(METRICS, &frame.bytes);
        self.turn();
    }

    fn act(&mut self, action: &Action) {
        self.app.act(action.clone(), String::new());
        self.app.refresh();
        self.turn();
        // The browser reports a new address, and then the program may ask.
        self.turn();
    }

    /// The paths and bodies of the changes that were sent.
    fn changes(&self) -> Vec<(&str, &str)> {
        let posts = self.sent.iter().filter(|request| request["method"] == "POST");
        posts.map(|post| (post["path"].as_str().unwrap(), post["body"].as_str().unwrap())).collect()
    }

    fn content(&self) -> String {
        format!("{:?}", pages::page(&self.app))
    }

    fn says(&self, text: &str) -> bool {
        self.content().contains(text)
    }

    fn buttons(&self) -> String {
        self.content()
            .split("action: Some")
            .skip(1)
            .map(|rest| rest.split("children").next().unwrap())
            .collect()
    }
}

fn host(page: &str) -> Value {
    json!({ "page": page, "has_tasks": true, "has_run": false, "has_queries": false })
}

fn task(id: u64, state: &str) -> Value {
    json!({
        "id": id, "queue": "mail", "kind": "letter", "state": state, "priority": "normal", "attempts": 1,
        "attempts_max": 1, "added_at": "2026-01-01T00:00:00Z", "run_at": "2026-01-01T00:00:00Z"
    })
}

fn running(id: u64) -> Value {
    let mut task = task(id, "running");
    task["command"] = json!({ "argv": ["yes"] });
    task
}

fn preview(tasks: &[u64]) -> Value {
    json!({ "tasks": tasks, "has_more": false, "dependents": 0, "overflows": [] })
}

fn queues(queued: u32, is_paused: bool) -> Value {
    let counts = tripod_api::StateCounts { queued, ..Default::default() };
    let mail = json!({ "name": "mail", "settings": {}, "is_paused": is_paused, "is_closed": false, "counts": counts });
    json!({ "queues": [mail] })
}

fn summary(dead: u32) -> Value {
    let counts = json!({
        "blocked": 0, "queued": 0, "running": 0, "stopping": 0, "succeeded": 0, "dead": dead, "cancelled": 0
    });
    json!({ "counts": counts, "errors": [], "reasons": [] })
}

#[test]
fn a_button_for_many_tasks_waits_until_those_of_this_filter_are_counted() {
    let mut page = Page::open("#/tasks?queue=a");
    page.answer("v1/tasks?queue=a", &json!({ "tasks": [task(1, "dead")] }));
    page.answer("v1/tasks/summary?queue=a", &summary(3));
    assert!(page.buttons().contains(r#"queue: Some("a"), states: [Dead]"#), "{}", page.buttons());
    page.app.go_to("#/tasks?queue=b");
    page.turn();
    page.answer("v1/tasks?queue=b", &json!({ "tasks": [task(2, "dead")] }));
    assert!(!page.buttons().contains("Matching"), "{}", page.buttons());
    page.answer("v1/tasks/summary?queue=b", &summary(80_000));
    assert!(page.buttons().contains("80000"), "{}", page.buttons());
}

#[test]
fn a_paused_page_asks_for_what_it_has_not_shown_and_for_nothing_else() {
    let mut page = Page::open("#/tasks/3");
    page.answer("v1/tasks/3", &task(3, "dead"));
    page.act(&Action::SwitchPause);
    page.sent.clear();
    page.app.tick(1e9 + 60_000.0);
    page.turn();
    assert!(page.sent.is_empty(), "{:?}", page.sent);
    page.app.go_to("#/tasks/5");
    page.turn();
    assert_eq!(page.buttons().matches("One(3)").count(), 0, "{}", page.buttons());
    page.answer("v1/tasks/5", &task(5, "dead"));
    assert!(page.buttons().contains("One(5)"), "{}", page.buttons());
}

#[test]
fn a_paused_page_stays_as_it_is_whatever_was_on_its_way() {
    let mut page = Page::open("#/tasks/3");
    page.answer("v1/tasks/3", &running(3));
    page.app.take_chunk(OUTPUT, b"before\n");
    page.sent.clear();
    page.app.tick(1e9 + 2_000.0);
    page.act(&Action::SwitchPause);
    assert_eq!(page.streams, []);
    let shown = page.content();
    page.answer("v1/tasks/3", &task(3, "dead"));
    page.app.tick(1e9 + 600_000.0);
    page.turn();
    assert_eq!(page.content(), shown, "the paused page has changed");
    assert_eq!(page.streams, []);

    page.act(&Action::SwitchPause);
    assert!(page.streams.contains(&(OUTPUT, "v1/tasks/3/output?follow=true".to_owned())));
    page.answer("v1/tasks/3", &task(3, "dead"));
    assert!(page.says("dead"));
}

#[test]
fn a_task_that_is_opened_during_a_pause_is_shown_as_of_that_moment() {
    let mut page = Page::open("#/tasks");
    page.act(&Action::SwitchPause);
    page.app.tick(1e9 + 60_000.0);
    page.app.go_to("#/tasks/3");
    page.turn();
    page.frame(1_000_060_000);
    page.answer("v1/tasks/3", &running(3));
    assert_eq!(page.streams.pop(), Some((OUTPUT, "v1/tasks/3/output?follow=false".to_owned())));
    page.app.take_chunk(OUTPUT, b"begun\n");
    page.app.end_stream(OUTPUT, 200);
    page.app.tick(1e9 + 120_000.0);
    page.turn();
    assert!(page.says("Output so far") && page.says("begun"));
    assert_eq!((page.app.server_ms(), page.streams), (1_000_060_000, vec![]));
}

#[test]
fn a_paused_page_renews_its_data_when_its_clock_moves() {
    let mut page = Page::open("#/");
    page.frame(1_000_000_000);
    page.answer("v1/queues", &queues(5, true));
    page.act(&Action::SwitchPause);
    page.sent.clear();
    page.app.tick(1e9 + 60_000.0);
    page.app.go_to("#/schedules");
    page.app.go_to("#/");
    page.turn();
    assert_eq!(page.app.server_ms(), 1_000_000_000);
    page.frame(1_000_060_000);
    page.answer("v1/queues", &queues(7, true));
    assert!(page.says("7 waiting tasks"));
    assert_eq!((page.app.server_ms(), page.streams), (1_000_060_000, vec![]));
}

#[test]
fn a_task_that_others_wait_for_is_not_cancelled_without_a_question() {
    let cancel = Action::Change(Change::Cancel, Target::One(3));
    for (dependents, is_asked) in [(json!([]), false), (json!([4]), true)] {
        let mut page = Page::open("#/tasks/3");
        page.answer("v1/tasks/3", &task(3, "queued"));
        page.answer("v1/tasks/3/dependents", &json!({ "tasks": dependents }));
        page.answer("v1/queues", &queues(0, false));
        page.act(&cancel);
        if is_asked {
            page.answer("v1/tasks/preview", &preview(&[3]));
        }
        assert_eq!((page.app.dialog.is_some(), page.changes().is_empty()), (is_asked, is_asked));
    }
}

#[test]
fn a_selection_ends_with_its_filter() {
    let mut page = Page::open("#/tasks?state=dead");
    page.act(&Action::Select(1));
    page.app.go_to("#/tasks?state=dead&limit=200");
    assert_eq!(page.app.selected.len(), 1);
    page.app.go_to("#/tasks?state=succeeded");
    assert!(page.app.selected.is_empty());
}

#[test]
fn one_change_of_many_tasks_at_a_time() {
    let mut page = Page::open("#/tasks");
    let retry = Action::Change(Change::Retry, Target::Matching(Box::default(), 2));
    page.act(&retry);
    page.answer("v1/tasks/preview", &preview(&[2, 1]));
    page.act(&Action::Confirm);
    page.act(&retry);
    assert!(page.says("Another change"));
    assert_eq!(page.changes().len(), 1);
}

#[test]
fn selected_tasks_are_fixed_with_the_question_and_must_keep_their_state() {
    let mut page = Page::open("#/tasks?queue=mail");
    let rows = |states: [&str; 3]| json!({ "tasks": [task(3, states[0]), task(2, states[1]), task(1, states[2])] });
    page.answer("v1/tasks?", &rows(["dead", "running", "dead"]));
    page.act(&Action::SelectAll);
    page.act(&Action::Change(Change::Delete, Target::Selected));
    assert_eq!(page.changes(), [("v1/tasks/preview?queue=mail&state=dead", r#"{"tasks":[3,1]}"#)]);
    page.answer("v1/tasks/preview", &preview(&[3, 1]));
    page.app.data.tasks.expire();
    page.act(&Action::CloseNotice);
    page.answer("v1/tasks?queue=mail&limit=100&cursor", &rows(["dead", "dead", "succeeded"]));
    page.act(&Action::Confirm);
    assert_eq!(page.changes(), [("v1/tasks/prune?queue=mail&state=dead", r#"{"tasks":[3,1]}"#)]);
}

#[test]
fn a_link_that_cannot_be_read_shows_no_tasks_and_one_that_can_shows_all_its_filters() {
    for rest in ["?queue=a&state=lost", "?Queue=a", "?queue=a&x=1", "?label=a=b", "/x?queue=a"] {
        let page = Page::open(&format!("#/tasks{rest}"));
        assert!(page.says("cannot be read") && page.sent.is_empty(), "{rest}: {:?}", page.sent);
    }
    let page = Page::open(
        "#/tasks?label=a:b&added_from=2026-01-01T00:00:00Z&added_before=2027-01-01T00:00:00Z&error=x",
    );
    for shown in ["label a=b", "added since 2026", "added before 2027", "error like “x”"] {
        assert!(page.says(shown), "{shown}");
    }
}

#[test]
fn the_overview_is_calm_only_if_the_server_knows_of_no_incident() {
    let mut page = Page::open("#/");
    page.answer("v1/queues", &queues(5, true));
    assert!(!page.says("Nothing needs"));
    page.answer("v1/incidents", &json!({ "incidents": [] }));
    assert!(page.says("Nothing needs") && page.says("is paused, with 5 waiting tasks"));
    for kind in [
        "disk_full",
        "memory_full",
        "queue_full",
        "failing",
        "stalled",
        "growing",
        "schedule",
        "new",
    ] {
        let mut page = Page::open("#/");
        page.answer("v1/queues", &queues(0, false));
        let incident =
            json!({ "type": kind, "name": "mail", "detail": "is unwell", "error": "refused" });
        page.answer("v1/incidents", &json!({ "incidents": [incident] }));
        assert!(
            page.says("Needs attention") && page.says("is unwell") && page.says("refused"),
            "{kind}"
        );
    }
}

#[test]
fn the_page_of_a_queue_says_what_each_worker_holds_and_for_how_long() {
    let mut page = Page::open("#/queues/mail");
    // An hour after the first lease began.
    page.frame(1_767_229_200_000);
    page.answer("v1/queues", &queues(5, false));
    let held = |id, worker, started_at| {
        let mut task = task(id, "running");
        task["lease"] = json!({ "worker": worker, "started_at": started_at, "until": started_at });
        task
    };
    let tasks = [held(8, "quick", "2026-01-01T00:59:58Z"), held(7, "hung", "2026-01-01T00:00:00Z")];
    page.answer("v1/tasks?", &json!({ "tasks": tasks }));
    let content = page.content();
    let places = ["hung", &crate::format::duration(3_600_000), "quick"].map(|it| content.find(it));
    assert!(places[0].is_some() && places.is_sorted(), "{content}");
}

#[test]
fn a_change_that_is_answered_without_a_body_has_succeeded() {
    let mut page = Page::open("#/schedules");
    page.act(&Action::RemoveSchedule("night".to_owned()));
    page.act(&Action::Confirm);
    let request = page.sent.iter().find(|request| request["method"] == "DELETE").unwrap();
    assert_eq!(request["path"], "v1/schedules/night");
    page.app.answer(request["request"].as_u64().unwrap() as u32, 204, "", 1.0);
    assert_eq!(page.app.notice.as_ref().map(|(text, _)| &**text), Some("night is removed"));
}

#[test]
fn a_link_signs_in_once_and_leaves_no_trace() {
    let mut page = Page::new();
    page.app.start(1e9, "#code=x", None);
    let output = String::from_utf8(page.app.turn()).unwrap();
    assert!(output.contains(r##"{"type":"go","place":"#/","is_new":false}"##), "{output}");
    page.app.answer(1, 200, r#"{"token": "t", "age_max_ms": 1}"#, 1.0);
    let output = String::from_utf8(page.app.turn()).unwrap();
    assert!(output.contains(r#""path":"dashboard/host.json","body":null,"token":"t""#), "{output}");
}

#[test]
fn a_late_refusal_of_an_earlier_token_leaves_the_new_one_alone() {
    let mut page = Page::open("#/queues");
    let earlier = page.app.outbox.last_request;
    page.app.go_to("#token=new");
    // The browser has not yet closed the stream that it opened without the token.
    page.app.end_stream(METRICS, 401);
    page.turn();
    page.app.answer(earlier, 401, "{}", 1.0);
    assert!(page.app.has_token() && !page.says("not valid"));

    page.app.answer(page.app.outbox.last_request, 401, "{}", 1.0);
    assert!(!page.app.has_token() && page.says("not valid"));
}

#[test]
fn the_output_of_a_task_has_nothing_of_the_task_shown_before() {
    let mut page = Page::open("#/tasks/3");
    page.answer("v1/tasks/3", &running(3));
    page.app.go_to("#/tasks/5");
    // Both happen before the browser's next frame.
    page.app.answer(page.app.data.task.request().unwrap(), 200, &running(5).to_string(), 1.0);
    page.app.take_chunk(OUTPUT, b"of three\n");
    page.app.end_stream(OUTPUT, 0);
    page.turn();
    page.app.take_chunk(OUTPUT, b"of five\n");
    assert!(page.says("of five") && !page.says("of three"));
}

#[test]
fn live_output_begins_anew_with_each_attempt() {
    let mut page = Page::open("#/tasks/3");
    let mut task = running(3);
    page.answer("v1/tasks/3", &task);
    page.app.take_chunk(OUTPUT, b"first\nsecond\n");
    page.app.tick(1e9 + 2_000.0);
    task["attempts"] = json!(2);
    page.app.answer(page.app.data.task.request().unwrap(), 200, &task.to_string(), 1.0);
    page.turn();
    page.app.take_chunk(OUTPUT, b"second\n");
    assert!(page.says("second") && !page.says("first"));
}

#[test]
fn output_stays_during_an_outage_and_is_read_again_until_it_is_whole() {
    let mut ended = task(3, "dead");
    ended["command"] = json!({ "argv": ["make"] });
    let mut page = Page::open("#/tasks/3");
    page.answer("v1/tasks/3", &ended);
    page.app.take_chunk(OUTPUT, b"first ");
    let reopens = |page: &mut Page| {
        page.app.tick(page.app.now_ms + 2_000.0);
        let reopens = page.app.outbox.replaces(OUTPUT);
        page.turn();
        reopens
    };
    for status in [0, 0, 502] {
        page.app.end_stream(OUTPUT, status);
        assert!(page.says("Output so far") && page.says("first "));
        assert!(reopens(&mut page));
    }
    page.app.take_chunk(OUTPUT, b"first second");
    page.app.end_stream(OUTPUT, 200);
    assert!(page.says("\"first second\"") && !reopens(&mut page));

    ended["attempts"] = json!(2);
    page.app.answer(page.app.data.task.request().unwrap(), 200, &ended.to_string(), 1.0);
    page.turn();
    page.app.end_stream(OUTPUT, 200);
    assert!(page.says("(none)") && !page.says("first second"));
}

#[test]
fn a_change_without_an_answer_may_have_been_made() {
    for (status, is_unsure) in [(0, true), (504, true), (403, false)] {
        let mut page = Page::open("#/schedules");
        page.act(&Action::RunSchedule("nightly".to_owned()));
        page.app.answer(page.app.asked.as_ref().unwrap().0, status, "", 1.0);
        assert_eq!(page.says("may have made the change"), is_unsure, "{status}");
    }
}

#[test]
fn rows_stay_when_their_tasks_stop_matching_and_others_begin_to() {
    let tasks = |ids: &[u64]| json!({ "tasks": ids.iter().map(|id| task(*id, "dead")).collect::<Vec<_>>() });
    let rows = |page: &Page| -> Vec<_> {
        page.app.data.list.rows().unwrap().iter().map(|row| (row.task.id, row.is_gone)).collect()
    };
    let mut page = Page::open("#/tasks?state=dead");
    page.answer("v1/tasks?", &tasks(&[7, 5, 3]));
    page.app.data.tasks.expire();
    page.answer("v1/tasks?", &tasks(&[9, 7, 4, 3, 1]));
    page.answer("v1/tasks?state=dead&limit=100&cursor=8", &tasks(&[7, 4, 3, 1]));
    assert_eq!(rows(&page), [(7, false), (5, true), (3, false), (1, false)]);
    assert!(format!("{:?}", pages::page(&page.app)).contains("Show 2 new"));
    page.act(&Action::ShowNew);
    page.answer("v1/tasks?", &tasks(&[9, 7]));
    assert_eq!(rows(&page), [(9, false), (7, false)]);
}

#[test]
fn a_server_that_is_back_with_another_page_offers_a_reload() {
    let mut page = Page::open("#/");
    for (files, is_offered) in [("a", false), ("b", true)] {
        page.app.take_frame(true);
        page.turn();
        page.answer("dashboard/host.json", &host(files));
        assert_eq!(page.buttons().contains("Reload"), is_offered);
    }
}

#[test]
fn a_long_range_is_drawn_from_the_history() {
    let mut page = Page::open("#/?minutes=360");
    page.app.data.host.expire();
    page.frame(1_000_000_000);
    let mut host = host("a");
    host["has_queries"] = true.into();
    page.answer("dashboard/host.json", &host);
    page.sent.retain(|request| request["path"].as_str().unwrap().ends_with("step=75"));
    let metric = json!({ "__name__": "tripod_queue_tasks_finished_total" });
    let curve = json!({ "metric": metric, "values": [[989_125, "0"], [989_200, "92550"]] });
    page.answer("api/v1/query_range", &json!({ "data": { "result": [curve] } }));
    assert!(!page.says("1,234"));
    page.app.point(500);
    assert!(page.says("1,234"));
}
