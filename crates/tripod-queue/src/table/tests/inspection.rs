//! What the table tells about its tasks: failed attempts, searches and obstacles.

use super::*;

fn fail_with(fixture: &mut Fixture, error: &str) {
    let held = fixture.lease().unwrap();
    fixture.now_ms += 7;
    fixture.apply(Action::Fail {
        held,
        error: error.into(),
        retry: AfterFailure::After { delay_ms: 0 },
    });
}

#[test]
fn the_first_and_the_last_failures_outlast_a_success_and_a_snapshot() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().attempts(20));
    (1..=12).for_each(|number| fail_with(&mut fixture, &format!("error {number}")));
    fail_with(&mut fixture, &"€".repeat(1_000));
    fixture.drain();
    let table = restored(&image(&mut fixture.table));
    let failures = table.failures(id).unwrap();
    let attempts: Vec<_> = failures.iter().map(|failure| failure.attempt).collect();
    assert_eq!(attempts, [1, 5, 6, 7, 8, 9, 10, 11, 12, 13]);
    let FailedAttempt { worker, at, duration_ms, error, .. } = &failures[0];
    assert_eq!((&**worker, at.as_ms(), *duration_ms, &**error), ("w", 1_007, 7, "error 1"));
    assert_eq!(*failures[9].error, "€".repeat(341));
}

#[test]
fn a_search_looks_into_every_text_but_secret_payloads() {
    let mut fixture = Fixture::new();
    fixture.add(task());
    fail_with(&mut fixture, "no NEEDLE here");
    let payload = NewTask::new(DEFAULT_QUEUE, "a Needle");
    for task in
        [task(), task().kind("needles"), task().key("needle"), task().label("a", "needle"), payload]
    {
        fixture.add(task);
    }
    let found = |search: &Search| {
        let page = fixture.table.search(search, None, 100, 100).unwrap();
        page.tasks.iter().map(|task| task.id.get()).collect::<Vec<_>>()
    };
    let search = Search::default().containing("nEEdle");
    assert_eq!(found(&search), [6, 5, 4, 3, 1]);
    assert_eq!(found(&search.except_payloads_of(|name| name == DEFAULT_QUEUE)), [5, 4, 3, 1]);
}

fn ids(table: &Table, search: &Search) -> Vec<u64> {
    let page = table.search(search, None, 100, usize::MAX).unwrap();
    page.tasks.iter().map(|task| task.id.get()).collect()
}

#[test]
fn a_search_finds_labels_results_and_earlier_attempts_as_they_are_shown() {
    let mut fixture = Fixture::new();
    fixture.add(task().label("customer", "acme").label("team", "a"));
    fail_with(&mut fixture, "first try");
    let held = fixture.lease().unwrap();
    fixture.apply(Action::Complete { held: vec![(held, br#"{"sent":7}"#[..].into())] });
    fixture.add(task().label("customer", "other").label("acme", "x"));
    fail_with(&mut fixture, "Error: order 17\n  at f\nCaused by: refused");
    let found = |text| ids(&fixture.table, &Search::default().containing(text));
    for text in [
        "customer=acme",
        "customer: acme",
        "customer:acme",
        "acme team=a",
        "first try",
        "\"sent\": 7",
    ] {
        assert_eq!(found(text), [1], "{text}");
    }
    for text in ["order 17; caused by refused", "order …"] {
        assert_eq!(found(text), [2], "{text}");
    }
    let shown = Search::default().containing("7 bytes").except_payloads_of(|_| true);
    let shown = shown.showing_payloads_of(|_| true, |payload| format!("{} bytes", payload.len()));
    assert_eq!(ids(&fixture.table, &shown), [2, 1]);
}

#[test]
fn each_error_of_a_summary_finds_exactly_its_tasks() {
    let mut fixture = Fixture::new();
    let long = "7 ".repeat(300);
    let own =
        ["exit code 1", "exit code 137", "order 1 lost", "order 2 lost", "wait… 5", " ", &long];
    let printed = include_str!("../../../tests/errors/printed.txt").split("\n=== ").skip(1);
    let errors: Vec<_> = printed.map(|case| case.split_once('\n').unwrap().1).chain(own).collect();
    for error in &errors {
        fixture.add(NewTask::new(DEFAULT_QUEUE, "exit code 1").attempts(1));
        fail_with(&mut fixture, error);
    }
    let table = &fixture.table;
    let mut summary = Summarizer::default();
    table.summarize(table.now(), &Search::default(), None, usize::MAX, &mut summary).unwrap();
    let mut all = Vec::new();
    for count in summary.finish(100).errors {
        let found = ids(table, &Search::default().failed_with(&count.error));
        assert!(
            found.len() == count.tasks as usize && found.contains(&count.latest.get()),
            "{count:?}"
        );
        all.extend(found);
    }
    all.sort_unstable();
    assert!(all.into_iter().eq(1..=errors.len() as u64));
}

#[test]
fn a_search_lets_go_of_the_table_after_a_long_payload() {
    let mut fixture = Fixture::new();
    let ids = [(); 3].map(|()| fixture.add(NewTask::new(DEFAULT_QUEUE, "x".repeat(1 << 20))));
    let page = fixture.table.search(&Search::default().containing("y"), None, 100, 4096);
    assert_eq!(page.unwrap().next, Some(ids[2]));
}

#[test]
fn a_few_dead_tasks_are_found_without_a_look_at_the_others() {
    let mut fixture = Fixture::new();
    let dead = fixture.add(task().attempts(1));
    fail_with(&mut fixture, "broken");
    for _ in 0..10 {
        fixture.add(task());
    }
    let filter = Filter { states: vec![TaskState::Dead], ..Filter::default() };
    let page = fixture.table.tasks(&filter, None, 100, 1).unwrap();
    assert_eq!((page.tasks, page.next), (vec![fixture.table.task(dead).unwrap()], None));
}

#[test]
fn each_waiting_task_counts_for_its_first_reason() {
    let mut fixture = Fixture::new();
    fixture.configure(QueueSettings { key_concurrency: Some(1), ..QueueSettings::default() });
    let running = fixture.add(task().key("a"));
    fixture.lease();
    for task in [
        task().after(running),
        task().delay(Duration::from_secs(1)),
        task().key("a"),
        task().key("b"),
        task(),
    ] {
        fixture.add(task);
    }
    let obstacles = |table: &Table| {
        let mut summary = Summarizer::default();
        table.summarize(table.now(), &Search::default(), None, 100, &mut summary).unwrap();
        summary.finish(0).obstacles
    };
    let [after, not_due] = [(Obstacle::After, 1), (Obstacle::NotDue, 1)];
    assert_eq!(
        obstacles(&fixture.table),
        [after, not_due, (Obstacle::Full, 1), (Obstacle::InLine, 2)]
    );
    fixture.apply(Action::Pause { queue: DEFAULT_QUEUE.into(), paused: true });
    assert_eq!(obstacles(&fixture.table), [after, not_due, (Obstacle::Paused, 3)]);
}
