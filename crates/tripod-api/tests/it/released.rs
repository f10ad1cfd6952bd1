//! What clients of release 0.1.0 send is still read, and what is public is still there, as a
//! [list](lists).
#![expect(deprecated, reason = "released programs use them")]

#[macro_use]
#[path = "../../../tripod/tests/it/released/lists.rs"]
pub(crate) mod lists;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::hash::Hash;
use std::str::FromStr;

use serde::Serialize;
use tripod_api::*;

#[test]
fn a_client_writes_tasks_and_reads_answers() {
    let payload = to_raw(&"hello").unwrap();
    let task = NewTask { queue: "mail".to_owned(), payload, ..NewTask::default() };
    let sent = serde_json::to_string(&task).unwrap();
    let Submission::One(read) = serde_json::from_str(&sent).unwrap() else { panic!("{sent}") };
    assert_eq!((&*read.queue, read.payload.get()), ("mail", "\"hello\""));

    let added: AddedTasks = serde_json::from_str(r#"{"tasks":[{"id":7,"is_new":true}]}"#).unwrap();
    assert_eq!(added.tasks, [Added { id: 7, is_new: true }]);
    let problem = Problem::new(ProblemKind::UnknownTask, "there is no task 7");
    let read: Problem = serde_json::from_str(&serde_json::to_string(&problem).unwrap()).unwrap();
    assert_eq!((read.status, read.kind), (404, ProblemKind::UnknownTask));
    assert!(QueryError::invalid("limit", "x", "no number").to_string().contains("limit"));
}

#[test]
fn a_search_is_still_written_and_read() {
    let search = Search { filter: Filter::default(), text: "no route".to_owned() };
    assert_eq!(search.to_query(), "search=no+route");
    assert_eq!(Search::from_query("search=no+route"), Ok(search));
    assert!(Search::from_query("error=x").is_err());
}

structs! {
    Command {
        argv: Vec<Word>, script: Option<Word>, directory: Option<Word>,
        environment: BTreeMap<String, Word>, memory_bytes: Option<u64>, splits_output: bool
    }
    OutputRange { stream: Stream, from: u64, follow: bool }
    EventFilter { queue: Option<String>, task: Option<u64> }
    TaskEvent { index: u64, at: Time, task: u64, queue: String, state: TaskState }
    Missed { missed: u64 }
    Filter {
        queue: Option<String>, states: Vec<TaskState>, kind: Option<String>,
        labels: BTreeMap<String, String>, added_from: Option<Time>, added_before: Option<Time>,
        limit: Option<u32>, cursor: Option<u64>
    }
    Selection { tasks: Option<Vec<u64>>, filter: Option<Filter> }
    Rescheduling { tasks: Option<Vec<u64>>, filter: Option<Filter>, run_at: Option<Time> }
    LeaseRequest {
        queues: Vec<String>, worker: String, tasks_max: u32, duration_ms: u64, wait_ms: u64
    }
    Leases { leases: Vec<Lease> }
    Lease {
        task: u64, token: u64, until: Time, queue: String, kind: String, payload: Box<RawValue>,
        priority: Priority, attempt: u32, attempts_max: u32, timeout_ms: Option<u64>,
        key: Option<String>, labels: BTreeMap<String, String>
    }
    Claim { task: u64, token: u64 }
    Heartbeats { claims: Vec<Heartbeat>, duration_ms: u64 }
    Heartbeat { task: u64, token: u64, progress: Option<Box<RawValue>> }
    Completions { claims: Vec<Completion> }
    Completion { task: u64, token: u64, result: Option<Box<RawValue>> }
    Failures { claims: Vec<Failure> }
    Failure { task: u64, token: u64, error: String, retry: Retry }
    Releases { claims: Vec<Claim> }
    Problem { kind: ProblemKind, title: String, status: u16, detail: String }
    Rate { tasks: u32, period_ms: u64 }
    Retention { tasks_max: u32, age_ms: u64 }
    QueueSettings {
        concurrency: Option<u32>, rate: Option<Rate>, key_concurrency: Option<u32>,
        key_rate: Option<Rate>, tasks_max: u32, history: Retention, dead: Retention
    }
    StateCounts {
        blocked: u32, queued: u32, running: u32, stopping: u32, succeeded: u32, dead: u32,
        cancelled: u32
    }
    Queue {
        name: String, settings: QueueSettings, is_paused: bool, is_closed: bool,
        counts: StateCounts, ready_at: Option<Time>
    }
    Queues { queues: Vec<Queue> }
    NewSchedule { cron: String, zone: String, task: NewTask }
    Schedule { name: String, cron: String, zone: String, queue: String, next: Time }
    Schedules { schedules: Vec<Schedule> }
    NewTasks { tasks: Vec<NewTask> }
    Added { id: u64, is_new: bool }
    AddedTasks { tasks: Vec<Added> }
    Backoff { initial_ms: u32, max_ms: u32 }
    Unique { key: String, window_ms: u64 }
    NewTask {
        queue: String, kind: Option<String>, payload: Box<RawValue>, command: Option<Command>,
        priority: Priority, run_at: Option<Time>, delay_ms: u64, attempts: Option<u32>,
        backoff: Option<Backoff>, timeout_ms: Option<u64>, key: Option<String>,
        unique: Option<Unique>, after: Vec<u64>, after_earlier: Vec<u32>,
        labels: BTreeMap<String, String>, durability: Durability
    }
    Task {
        id: u64, queue: String, kind: String, state: TaskState, why: Vec<String>,
        priority: Priority, payload: Option<Box<RawValue>>, command: Option<Command>,
        added_at: Time, run_at: Time, attempts: u32, attempts_max: u32, timeout_ms: Option<u64>,
        lease: Option<Holder>, end: Option<End>, key: Option<String>, unique_key: Option<String>,
        after: Vec<u64>, labels: BTreeMap<String, String>
    }
    Holder { worker: String, started_at: Time, until: Time, progress: Option<Box<RawValue>> }
    End { at: Time, result: Option<Box<RawValue>>, error: Option<String> }
    TaskPage { tasks: Vec<Task>, next: Option<u64> }
    TaskAnswer { task: u64, state: Option<TaskState>, problem: Option<Problem> }
    TaskAnswers { answers: Vec<TaskAnswer>, next: Option<u64> }
    Why { task: u64, state: TaskState, reasons: Vec<Reason> }
    Reason { kind: ReasonKind, detail: String, until: Option<Time> }
}

enums! {
    Word { Text(String), Bytes { base64: String } }
    Stream { Out, Err }
    QueryError {
        Unknown { name: String, known: &'static str },
        Invalid { name: String, value: String, problem: String },
        ..
    }
    Retry { Backoff, Never, AfterMs(u64) }
    Submission { One(Box<NewTask>), All(NewTasks) }
    Priority { Low, Normal, High, Critical, Emergency }
    TaskState { Blocked, Queued, Running, Stopping, Succeeded, Dead, Cancelled }
    Durability { None, Written, Fsync }
    ProblemKind {
        Malformed, Unauthorized, Forbidden, NoRoute, UnknownQueue, UnknownTask, UnknownSchedule,
        WrongMethod, LeaseLost, WrongState, QueueClosed, TooLarge, NotJson, Invalid, QueueFull,
        Unavailable, DiskFull, ..
    }
    ReasonKind { After, NotDue, Paused, Full, Rate, InLine, Other, .. }
}

traits! {
    Clone {
        Command, Word, EventFilter, TaskEvent, Filter, QueryError, Selection, Rescheduling,
        LeaseRequest, Leases, Lease, Heartbeats, Heartbeat, Completions, Completion, Failures,
        Failure, Releases, Problem, Queue, Queues, NewSchedule, Schedule, Schedules, Submission,
        NewTasks, AddedTasks, Unique, NewTask, Task, Holder, End, TaskPage, TaskAnswer, TaskAnswers,
        ParseTimeError, Why, Reason
    }
    Copy {
        OutputRange, Stream, Missed, Claim, Retry, Rate, Retention, QueueSettings, StateCounts,
        Added, Priority, TaskState, Durability, Backoff, Time, ReasonKind
    }
    Default {
        Command, OutputRange, Stream, EventFilter, Filter, Selection, Rescheduling, LeaseRequest,
        Leases, Retry, QueueSettings, StateCounts, Queues, Schedules, AddedTasks, Priority,
        Durability, Backoff, NewTask, TaskPage, TaskAnswers, Time
    }
    Display { Problem, Time, Reason }
    Eq {
        Command, Word, OutputRange, Stream, EventFilter, TaskEvent, Missed, Filter, QueryError,
        Selection, Rescheduling, LeaseRequest, Claim, Failure, Retry, Releases, Problem, Rate,
        Retention, QueueSettings, StateCounts, Queue, Queues, Schedule, Schedules, Added,
        AddedTasks, Backoff, Unique, TaskAnswer, TaskAnswers, ParseTimeError, Why, Reason,
        ReasonKind
    }
    Error { QueryError, Problem, ParseTimeError }
    FromStr { Time }
    Hash { Priority, TaskState, Durability, Time }
    Ord { Priority, TaskState, Durability, Time }
    Serialize {
        Command, Word, TaskEvent, Missed, Filter, Selection, Rescheduling, LeaseRequest, Leases,
        Lease, Claim, Heartbeats, Heartbeat, Completions, Completion, Failures, Failure, Retry,
        Releases, Problem, Rate, Retention, QueueSettings, StateCounts, Queue, Queues, NewSchedule,
        Schedule, Schedules, Submission, NewTasks, Added, AddedTasks, Priority, TaskState,
        Durability, Backoff, Unique, NewTask, Task, Holder, End, TaskPage, TaskAnswer, TaskAnswers,
        Time, Why, Reason, ReasonKind
    }
}

functions! {
    OutputRange {
        to_query(&Self) -> String;
        from_query(&str) -> Result<Self, QueryError>;
    }
    EventFilter {
        to_query(&Self) -> String;
        from_query(&str) -> Result<Self, QueryError>;
    }
    Filter {
        to_query(&Self) -> String;
        from_query(&str) -> Result<Self, QueryError>;
    }
    Lease {
        claim(&Self) -> Claim;
    }
    TaskState {
        as_str(Self) -> &'static str;
        is_final(Self) -> bool;
    }
    Time {
        from_ms(u64) -> Self;
        as_ms(Self) -> u64;
    }
}

const _: &[ProblemKind] = ProblemKind::ALL;
const _: fn(ProblemKind) -> u16 = ProblemKind::status;
const _: fn(ProblemKind) -> &'static str = ProblemKind::title;
const _: &str = COMMAND_QUEUE;
const _: u16 = DEFAULT_PORT;
const _: [TaskState; 7] = TaskState::ALL;
