//! `tripod::scheduler`.

use std::error::Error;
use std::fmt::Display;
use std::hash::Hash;
use std::io;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::runtime::Handle;
use tokio::task::LocalSet;
use tripod::memory::{MemoryManager, Reservation};
use tripod::metrics::{LabelError, MetricsCollector, RegisterError};
use tripod::scheduler::adaptive::{ConcurrencyLimit, Forecast, Learner, TaskProfile};
use tripod::scheduler::*;

#[tokio::test]
async fn tasks_of_each_kind_run() {
    let scheduler = TaskScheduler::builder().state("shared".to_owned()).build().unwrap();
    let mut events = scheduler.events();
    let plain = scheduler.submit(Task::new(async { 1 })).unwrap();
    assert_eq!(events.next().await.unwrap().id, plain.id());
    assert_eq!(plain.await, Ok(1));

    let parent = Task::with_context(|context: TaskContext| async move {
        let length = context.state::<String>().unwrap().len();
        context.submit(Task::blocking(move |_| length)).unwrap().await.unwrap()
    });
    assert_eq!(scheduler.submit_when_free(parent).await.unwrap().await, Ok(6));

    let flaky = async |context: TaskContext| match context.attempt() {
        1 => Err("busy"),
        attempt => Ok(attempt),
    };
    let retry = Retry::attempts(3).backoff(Duration::from_millis(1), Duration::from_millis(1));
    let retrying = scheduler.submit(Task::retrying(retry, flaky)).unwrap();
    assert_eq!(retrying.await, Ok(Ok(2)));
    let hopeless = Task::retrying_if(retry, |error| *error != "busy", flaky);
    assert_eq!(scheduler.submit(hopeless).unwrap().await, Ok(Err("busy")));

    let here = LocalSet::new();
    let number = here.run_until(async {
        let local = scheduler.submit_local(|task| task.kind("local"), async { Rc::new(5) });
        local.unwrap().await.unwrap()
    });
    assert_eq!(*number.await, 5);
}

#[tokio::test]
async fn a_task_is_watched_cancelled_and_repeated() {
    let scheduler = TaskScheduler::builder().build().unwrap();
    let waits = Task::with_context(|context| async move { context.cancelled().await });
    let handle = scheduler.submit(waits.cancel_grace(Duration::MAX)).unwrap();
    let mut watch = handle.watch();
    while !matches!(watch.next().await, Some(TaskStatus::Running { .. })) {}
    assert!(handle.cancel());
    assert_eq!(handle.await, Err(TaskError::Cancelled));

    let every = Recurrence::every(Duration::from_millis(10)).unwrap();
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    let beat = move || {
        let tell = tell.clone();
        Task::new(async move { tell.send(()).unwrap() })
    };
    let recurring = scheduler.repeat(every, beat).unwrap();
    assert_eq!((told.recv().await, told.recv().await), (Some(()), Some(())));
    assert!(recurring.cancel());
}

#[cfg(feature = "rayon")]
#[tokio::test]
async fn a_task_computes_on_the_threads_of_rayon() {
    let _with_a_pool_of_its_own =
        |builder: TaskSchedulerBuilder, pool| builder.compute_pool(pool).build();
    let scheduler = TaskScheduler::builder().build().unwrap();
    assert_eq!(scheduler.submit(Task::compute(|_| 6 * 7)).unwrap().await, Ok(42));
}

structs! {
    TaskEnd { id: TaskId, kind: Option<Arc<str>>, priority: Priority, status: TaskStatus, .. }
    TaskEvent { id: TaskId, kind: Option<Arc<str>>, priority: Priority, status: TaskStatus, .. }
    Progress { fraction: f32, note: Option<Arc<str>> }
    ShutdownReport {
        finished: u64, cancelled: u64, aborted: u64, returned: u64, stuck: u64,
        unstarted: Vec<UnstartedTask>, ..
    }
    TaskInfo {
        id: TaskId, kind: Option<Arc<str>>, labels: Vec<Arc<str>>, priority: Priority,
        status: TaskStatus, queued_at: Instant, ..
    }
    Why {
        id: TaskId, priority: Priority, status: TaskStatus, higher: u64, earlier: u64,
        started_since: u32, running: u32, concurrency: u32, in_line: u64,
        forecast: Option<Forecast>, passed: u64, fifo_start: Option<Instant>, ..
    }
    SchedulerStats {
        submitted: u64, queued: usize, queued_by_priority: [usize; Priority::ALL.len()],
        running: usize, cancelling: usize, saturation: f64, dispatch_overhead: Duration,
        succeeded: u64, failed: u64, cancelled: u64, timed_out: u64, expired: u64, retries: u64,
        memory_waits: u64, long_polls: u64, long_polls_by_kind: Vec<(Arc<str>, u64)>, ..
    }
}

enums! {
    BuildError { NoRuntime, Telemetry(TelemetryError), .. }
    Overflow { Reject, DropOldest }
    Discipline { Fifo, Priority, Shadow, Adaptive, Shortest, .. }
    EventsError { Missed { events: u64 }, Ended, .. }
    TaskError {
        Cancelled,
        DependencyFailed { task: TaskId },
        TimedOut { timeout: Option<Duration> },
        Expired,
        Panicked { message: String, location: Option<String> },
        ..
    }
    StopReason { Cancelled, TimedOut, .. }
    Policy { Strict, Weighted([u32; Priority::ALL.len()]), .. }
    Priority { Low, Normal, High, Critical, Emergency }
    WaitReason { Memory, Kind, Key, Rate, Dependency, Delay, .. }
    MissedRuns { Skip, RunOnce, RunAll { max: u16 } }
    Missed { Skip, RunOnce, RunAll { max: u16 } }
    RecurrenceError {
        Shape { expression: String },
        Field { field: &'static str, text: String, accepted: &'static str },
        NeverFires { expression: String },
        UnknownZone { name: String },
        ZeroInterval,
        ..
    }
    SubmitError {
        QueueFull { limit: usize },
        Unsatisfiable { needed_bytes: u64, budget_bytes: u64 },
        NoMemoryManager { needed_bytes: u64 },
        UnknownDependency { task: TaskId },
        NameTooLong { what: &'static str, bytes: usize, limit: usize },
        ShuttingDown,
        ..
    }
    Drain { Finish, FinishRunning, Now }
    TaskStatus {
        Queued { position: u64 },
        WaitingFor(WaitReason),
        Running { since: Instant, attempt: u32, progress: Progress },
        Cancelling { since: Instant },
        GivenBack,
        Succeeded,
        Failed { error: Arc<str>, attempt: u32 },
        Cancelled,
        TimedOut,
        Expired,
        ..
    }
    TelemetryError { Register(RegisterError), Label(LabelError), .. }
}

traits! {
    Clone {
        TaskMemory, TaskSchedulerBuilder, TaskEnd, TaskContext, TaskEvent, Progress, TaskGroup,
        TaskError, KindLimits, ParsePriorityError, Recurrence, RecurrenceError, RecurringTask,
        SubmitError, TaskScheduler, TaskFilter, TaskStatus, TaskInfo, Why, SchedulerStats
    }
    Copy {
        Overflow, Discipline, EventsError, StopReason, Policy, Priority, TaskId, WaitReason, Missed,
        Retry, Drain
    }
    Default {
        Overflow, TaskSchedulerBuilder, Discipline, Progress, KindLimits, Policy, Priority, Missed,
        TaskFilter, ShutdownReport, SchedulerStats
    }
    Display { Priority, TaskId, WaitReason, TaskStatus, Why }
    Eq {
        Overflow, Discipline, EventsError, TaskError, StopReason, Policy, ParsePriorityError,
        WaitReason, Missed, RecurrenceError, Retry, SubmitError
    }
    Error {
        BuildError, EventsError, TaskError, ParsePriorityError, RecurrenceError, SubmitError,
        TelemetryError
    }
    FromStr { Priority }
    Hash { Discipline, StopReason, Priority, TaskId, WaitReason, Drain }
    Ord { Priority, TaskId, Drain }
    PartialEq { Progress, TaskStatus, SchedulerStats }
}

functions! {
    TaskSchedulerBuilder {
        concurrency(Self, NonZeroUsize) -> Self;
        emergency_slots(Self, usize) -> Self;
        blocking_threads(Self, NonZeroUsize) -> Self;
        queue_limit(Self, usize) -> Self;
        overflow(Self, Overflow) -> Self;
        policy(Self, Policy) -> Self;
        discipline(Self, Discipline) -> Self;
        learner(Self, &Learner) -> Self;
        max_wait(Self, Priority, Duration) -> Self;
        history(Self, u32, Duration) -> Self;
        memory(Self, &'static MemoryManager) -> Self;
        metrics(Self, &MetricsCollector) -> Self;
        runtime(Self, Handle) -> Self;
        on_complete(Self, fn(&TaskEnd)) -> Self;
        on_failure(Self, fn(&TaskEnd)) -> Self;
        build(Self) -> Result<TaskScheduler, BuildError>;
    }
    TaskContext {
        id(&Self) -> TaskId;
        kind(&Self) -> Option<&str>;
        priority(&Self) -> Priority;
        attempt(&Self) -> u32;
        is_cancelled(&Self) -> bool;
        stop_reason(&Self) -> Option<StopReason>;
        memory(&Self) -> Option<&Reservation>;
        set_progress(&Self, f32, &'static str);
    }
    TaskGroup {
        cancel(&Self) -> usize;
    }
    TaskHandle<u8> {
        id(&Self) -> TaskId;
        status(&Self) -> TaskStatus;
        watch(&Self) -> TaskWatch;
        cancel(&Self) -> bool;
        cancel_on_drop(Self) -> CancelOnDrop<u8>;
    }
    CancelOnDrop<u8> {
        detach(Self) -> TaskHandle<u8>;
    }
    KindLimits {
        new() -> Self;
        concurrency(Self, u32) -> Self;
        adaptive(Self, ConcurrencyLimit) -> Self;
        rate(Self, u32, Duration) -> Self;
        burst(Self, u32) -> Self;
        retry_share(Self, u32) -> Self;
        on_complete(Self, fn(&TaskEnd)) -> Self;
        on_failure(Self, fn(&TaskEnd)) -> Self;
    }
    LocalTaskHandle<u8> {
        id(&Self) -> TaskId;
        cancel(&Self) -> bool;
    }
    TaskScheduler {
        builder() -> TaskSchedulerBuilder;
        limit_kind(&Self, &'static str, KindLimits);
        kind_concurrency(&Self, &str) -> Option<u32>;
        group(&Self) -> TaskGroup;
        status(&Self, TaskId) -> Option<TaskStatus>;
        task(&Self, TaskId) -> Option<TaskInfo>;
        tasks(&Self, &TaskFilter) -> Vec<TaskInfo>;
        why(&Self, TaskId) -> Option<Why>;
        cancel(&Self, TaskId) -> bool;
        stats(&Self) -> SchedulerStats;
        events(&Self) -> TaskEvents;
        shutdown(&Self, Drain) -> Shutdown;
    }
    Priority {
        as_str(Self) -> &'static str;
    }
    TaskId {
        get(Self) -> u64;
    }
    Recurrence {
        cron(&str, &str) -> Result<Self, RecurrenceError>;
        every(Duration) -> Result<Self, RecurrenceError>;
        missed(Self, Missed) -> Self;
        next_after(&Self, SystemTime) -> Option<SystemTime>;
    }
    RecurringTask {
        cancel(&Self) -> bool;
        has_ended(&Self) -> bool;
    }
    Retry {
        attempts(u32) -> Self;
        backoff(Self, Duration, Duration) -> Self;
        no_jitter(Self) -> Self;
        attempts_max(&Self) -> u32;
        delay(&Self, u32, u64) -> Duration;
    }
    TaskFilter {
        new() -> Self;
        kind(Self, &'static str) -> Self;
        label(Self, &'static str) -> Self;
        live(Self, bool) -> Self;
    }
    ShutdownReport {
        total(&Self) -> u64;
    }
    Shutdown {
        within(Self, Duration) -> Self;
    }
    UnstartedTask {
        id(&Self) -> TaskId;
        kind(&Self) -> Option<&str>;
        priority(&Self) -> Priority;
    }
    TaskStatus {
        is_final(&Self) -> bool;
    }
    Task<u8> {
        kind(Self, &'static str) -> Self;
        label(Self, &'static str) -> Self;
        priority(Self, Priority) -> Self;
        memory_bytes(Self, u64) -> Self;
        timeout(Self, Duration) -> Self;
        total_timeout(Self, Duration) -> Self;
        expires_in(Self, Duration) -> Self;
        deadline(Self, Instant) -> Self;
        run_after(Self, Duration) -> Self;
        run_at(Self, SystemTime) -> Self;
        cancel_grace(Self, Duration) -> Self;
        key(Self, &'static str) -> Self;
        key_limit(Self, u32) -> Self;
        tenant(Self, &'static str) -> Self;
        profile(Self, TaskProfile) -> Self;
        cost(Self, u32) -> Self;
        after(Self, TaskId) -> Self;
        run_anyway(Self) -> Self;
        group(Self, &TaskGroup) -> Self;
        on_complete(Self, fn(&TaskEnd)) -> Self;
        on_failure(Self, fn(&TaskEnd)) -> Self;
    }
}

const _: [Priority; 5] = Priority::ALL;

#[cfg(feature = "tower")]
functions! {
    SchedulerLayer<String> {
        new(&TaskScheduler) -> Self;
        kind(Self, &'static str) -> Self;
        timeout(Self, Duration) -> Self;
        priority(Self, fn(&String) -> Priority) -> Self;
    }
}

#[cfg(feature = "tower")]
traits! {
    Clone { SchedulerLayer<String>, Scheduled<String, String> }
}

mod adaptive {
    use tripod::scheduler::adaptive::*;

    use super::*;

    structs! {
        Forecast {
            duration: Duration, p50: Duration, p95: Duration, p99: Duration, memory_bytes: Option<u64>,
            runs: u32, memory_peak_bytes: Option<u64>, ..
        }
        Growth { seconds: Option<Slope>, memory_mib: Option<Slope>, .. }
        Slope { at_zero: f64, per_mib: f64 }
        Sample { ended: Duration, ran: Duration, running: u32, is_success: bool }
    }

    enums! {
        Opened { New, Read, SetAside(PathBuf, &'static str), .. }
    }

    traits! {
        Clone { Learner, ConcurrencyLimit, TaskProfile }
        Copy { Forecast, Growth, Slope, Sample }
        Default { Growth, Learner, TaskProfile }
        Eq { Sample, TaskProfile }
        PartialEq { Forecast, Growth, Slope }
    }

    functions! {
        Learner {
            new() -> Self;
            open(&'static Path) -> io::Result<(Self, Opened)>;
            save(&Self, &'static Path) -> io::Result<()>;
            forecast(&Self, &TaskProfile) -> Option<Forecast>;
            knows(&Self, &str) -> bool;
            growth(&Self, &str) -> Growth;
            note_duration(&Self, &TaskProfile, Duration);
            note_memory(&Self, &TaskProfile, u64);
        }
        ConcurrencyLimit {
            between(u32, u32) -> Self;
            starting_at(Self, u32) -> Self;
            current(&Self) -> u32;
            note_end(&mut Self, Sample) -> u32;
        }
        TaskProfile {
            new(&'static str) -> Self;
            tenant(Self, &'static str) -> Self;
            shape(Self, u64) -> Self;
            size_bytes(Self, u64) -> Self;
            estimate(Self, Duration) -> Self;
            kind(&Self) -> &str;
        }
    }
}

mod replay {
    use tripod::scheduler::adaptive::replay::*;
    use tripod::scheduler::adaptive::{ConcurrencyLimit, TaskProfile};

    use super::*;

    structs! {
        LoggedTask { arrived: Duration, ran: Duration, priority: Priority, profile: TaskProfile }
        Outcome { waits: Vec<Duration>, responses: Vec<Duration>, .. }
        Row {
            discipline: Discipline, forecasts: Forecasts, mean_response: Duration, whole_ratio: f64,
            gain: Option<f64>, p99_ratio: f64, longest_wait_ratio: f64, ..
        }
        Comparison { fifo_response: Duration, oracle_response: Duration, rows: Vec<Row>, .. }
        Served { throughput_per_s: f64, latency_p99: Duration, refused: f64, limits: Vec<u32>, .. }
    }

    enums! {
        Forecasts { Learned, Mean, Exact, Adversarial, Random, Constant, .. }
        SwfError {
            Fields { line: usize, found: usize },
            Number { line: usize, field: usize, text: String },
            Empty,
            ..
        }
    }

    traits! {
        Clone { LoggedTask, Log, Outcome, Row, Comparison, Service, Served, SwfError }
        Copy { Forecasts }
        Default { Log }
        Eq { Forecasts, Outcome, SwfError }
        Error { SwfError }
        Hash { Forecasts }
        PartialEq { Row, Comparison }
    }

    functions! {
        Outcome {
            mean_response(&Self) -> Duration;
            p99_response(&Self) -> Duration;
            longest_wait(&Self) -> Duration;
            second_half(&Self) -> Self;
        }
        Log {
            new(Vec<LoggedTask>) -> Self;
            tasks(&Self) -> &[LoggedTask];
            scaled(&Self, u32, f64) -> Self;
            replay(&Self, u32, Discipline, Forecasts) -> Outcome;
            time_decisions(&Self, u32, Discipline) -> Vec<Duration>;
            compare(&Self, u32, &[(Discipline, Forecasts)]) -> Comparison;
            parse_swf(&str) -> Result<Self, SwfError>;
        }
        Comparison {
            has_something_to_gain(&Self) -> bool;
        }
        Service {
            new(u32, Duration) -> Self;
            spread(Self, f64) -> Self;
            contention(Self, f64) -> Self;
            refusing(Self) -> Self;
            slower(Self, Range<Duration>, f64) -> Self;
            callers(Self, u32) -> Self;
            serve(&Self, ConcurrencyLimit, u32) -> Served;
        }
    }
}
