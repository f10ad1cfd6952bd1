//! HTTP requests as programs make them, with the fields that they read in the answers. All fields
//! of tasks, queues and schedules are in the answers that the release gave for the stored data.

use serde_json::Value;

use crate::harness::TestDir;
use crate::harness::http::JSON;
use crate::harness::server::Server;

/// A request, its body, the status of the answer and some of its fields, each as `a.0.b` or
/// `a.0.b=text`.
///
/// `TOKEN` in a body stands for that of the last lease.
type Exchange = (&'static str, &'static str, u16, &'static str);

const LIFE: &[Exchange] = &[
    (
        "POST /v1/tasks",
        r#"{"kind": "letter", "payload": {"a": 1}, "priority": "high", "key": "k", "attempts": 3, "timeout_ms": 30000,
            "labels": {"team": "a"}, "backoff": {"initial_ms": 0, "max_ms": 0}, "durability": "written",
            "unique": {"key": "u", "window_ms": 60000}}"#,
        201,
        "tasks.0.id=1 tasks.0.is_new=true",
    ),
    (
        "POST /v1/tasks",
        r#"{"kind": "letter", "payload": {"a": 1}, "unique": {"key": "u"}}"#,
        201,
        "tasks.0.id=1 tasks.0.is_new=false",
    ),
    (
        "POST /v1/tasks",
        r#"{"tasks": [{"run_at": "2100-01-01T00:00:00Z"}, {"after": [1], "after_earlier": [0]}, {"delay_ms": 9000000}]}"#,
        201,
        "tasks.0.id=2 tasks.1.id=3 tasks.2.id=4",
    ),
    ("GET /v1/tasks/3/why", "", 200, "task=3 state=blocked reasons.0.type=after reasons.0.detail"),
    ("GET /v1/tasks?state=queued&kind=letter&label=team:a", "", 200, "tasks.0.id=1"),
    ("GET /v1/tasks?queue=default&limit=1", "", 200, "tasks.0.id=4 next=4"),
    ("GET /v1/tasks?queue=default&limit=1&cursor=4", "", 200, "tasks.0.id=3"),
    (
        "POST /v1/leases",
        r#"{"queues": ["default"], "worker": "w", "tasks_max": 1, "duration_ms": 60000, "wait_ms": 0}"#,
        200,
        "leases.0.task=1 leases.0.token leases.0.until leases.0.queue=default leases.0.kind=letter leases.0.payload.a=1
         leases.0.priority=high leases.0.attempt=1 leases.0.attempts_max=3 leases.0.timeout_ms=30000 leases.0.key=k
         leases.0.labels.team=a",
    ),
    (
        "POST /v1/leases/heartbeat",
        r#"{"claims": [{"task": 1, "token": TOKEN, "progress": 0.5}], "duration_ms": 60000}"#,
        200,
        "answers.0.task=1 answers.0.state=running",
    ),
    ("GET /v1/tasks/1", "", 200, "lease.worker=w lease.progress=0.5 lease.started_at lease.until"),
    (
        "POST /v1/leases/release",
        r#"{"claims": [{"task": 1, "token": TOKEN}]}"#,
        200,
        "answers.0.state=queued",
    ),
    (
        "POST /v1/leases/complete",
        r#"{"claims": [{"task": 1, "token": TOKEN}]}"#,
        409,
        "type=urn:tripod:problem:lease-lost status=409 title detail",
    ),
    ("POST /v1/leases", "{}", 200, "leases.0.task=1"),
    (
        "POST /v1/leases/fail",
        r#"{"claims": [{"task": 1, "token": TOKEN, "error": "busy", "retry": {"after_ms": 0}}]}"#,
        200,
        "answers.0.state=queued",
    ),
    ("POST /v1/leases", "{}", 200, "leases.0.attempt=2"),
    (
        "POST /v1/leases/complete",
        r#"{"claims": [{"task": 1, "token": TOKEN, "result": {"ok": true}}]}"#,
        200,
        "answers.0.state=succeeded",
    ),
    ("GET /v1/tasks/1/wait?timeout_ms=1000", "", 200, "state=succeeded end.at end.result.ok=true"),
    (
        "POST /v1/tasks/reschedule",
        r#"{"tasks": [2], "run_at": "2101-01-01T00:00:00Z"}"#,
        200,
        "answers.0.task=2 answers.0.state=queued",
    ),
    (
        "POST /v1/tasks/cancel",
        r#"{"filter": {"queue": "default", "states": ["queued"]}}"#,
        200,
        "answers.1.state=cancelled",
    ),
    ("POST /v1/tasks/retry", r#"{"tasks": [2]}"#, 200, "answers.0.state=queued"),
    (
        "POST /v1/tasks/cancel",
        r#"{"tasks": [2, 99]}"#,
        200,
        "answers.0.state=cancelled answers.1.problem.status=404",
    ),
    ("POST /v1/tasks/prune", r#"{"tasks": [1]}"#, 200, "answers.0.task=1"),
    ("GET /v1/tasks/1", "", 404, "type=urn:tripod:problem:unknown-task"),
];

const RULES: &[Exchange] = &[
    (
        "PUT /v1/queues/mail",
        r#"{"concurrency": 3, "rate": {"tasks": 9, "period_ms": 1000}, "key_concurrency": 1, "tasks_max": 1,
            "key_rate": {"tasks": 1, "period_ms": 1000}, "history": {"tasks_max": 5, "age_ms": 60000},
            "dead": {"tasks_max": 5, "age_ms": 60000}}"#,
        200,
        "name=mail settings.concurrency=3 settings.rate.tasks=9 settings.dead.age_ms=60000 is_paused=false",
    ),
    ("POST /v1/queues/mail/pause", "", 200, "is_paused=true"),
    ("POST /v1/queues/mail/resume", "", 200, "is_paused=false"),
    ("POST /v1/tasks", r#"{"queue": "mail"}"#, 201, "tasks.0.id"),
    ("POST /v1/tasks", r#"{"queue": "mail"}"#, 429, "type=urn:tripod:problem:queue-full"),
    ("POST /v1/queues/mail/close", "", 200, "is_closed=true"),
    ("POST /v1/tasks", r#"{"queue": "mail"}"#, 409, "type=urn:tripod:problem:queue-closed"),
    ("POST /v1/queues/mail/open", "", 200, "is_closed=false counts.queued=1"),
    (
        "PUT /v1/schedules/daily",
        r#"{"cron": "30 9 * * mon-fri", "zone": "Europe/Berlin", "task": {"queue": "mail", "payload": "morning"}}"#,
        200,
        "name=daily cron zone=Europe/Berlin queue=mail next",
    ),
    ("DELETE /v1/schedules/daily", "", 204, ""),
    ("DELETE /v1/schedules/daily", "", 404, "type=urn:tripod:problem:unknown-schedule"),
];

const MISTAKES: &[Exchange] = &[
    ("POST /v1/tasks", "{", 400, "type=urn:tripod:problem:malformed"),
    ("POST /v1/tasks", r#"{"quue": "mail"}"#, 422, "type=urn:tripod:problem:invalid"),
    ("POST /v1/tasks", r#"{"queue": "none"}"#, 404, "type=urn:tripod:problem:unknown-queue"),
    ("GET /v1/nothing", "", 404, "type=urn:tripod:problem:no-route"),
    ("DELETE /v1/tasks", "", 405, "type=urn:tripod:problem:wrong-method"),
    ("POST /v1/tasks", "{}", 201, "tasks.0.id=1"),
    ("POST /v1/tasks/retry", r#"{"tasks": [1]}"#, 409, "type=urn:tripod:problem:wrong-state"),
    ("GET /healthz", "", 200, ""),
    ("GET /readyz", "", 200, ""),
];

/// Sends each request to the same new server.
#[track_caller]
fn check(exchanges: &[Exchange]) {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let mut token = String::new();
    for (request, body, status, fields) in exchanges {
        let (method, path) = request.split_once(' ').unwrap();
        let headers = if body.is_empty() { "" } else { JSON };
        let reply = server.ask(method, path, headers, &body.replace("TOKEN", &token));
        assert_eq!(reply.status, *status, "{request} {body}: {reply:?}");
        for field in fields.split_whitespace() {
            assert_field(&reply.body, field, request);
        }
        if let Some(found) = reply.body.pointer("/leases/0/token") {
            token = found.to_string();
        }
    }
}

#[track_caller]
fn assert_field(answer: &Value, field: &str, request: &str) {
    let (path, expected) = field.split_once('=').unwrap_or((field, ""));
    let found = answer.pointer(&format!("/{}", path.replace('.', "/")));
    let found = found.unwrap_or_else(|| panic!("{request}: there is no {path} in {answer}"));
    let found = found.as_str().map_or_else(|| found.to_string(), str::to_owned);
    assert!(expected.is_empty() || expected == found, "{request}: {path} is {found}");
}

#[test]
fn tasks_are_added_worked_on_and_changed() {
    check(LIFE);
}

#[test]
fn queues_and_schedules_are_set_up() {
    check(RULES);
}

#[test]
fn mistakes_have_their_kind() {
    check(MISTAKES);
}
