//! Why a task has not started, as data and as a sentence.

use std::fmt;
use std::panic::Location;
use std::time::{Duration, Instant};

use tripod_model::Priority;

use crate::adaptive::Forecast;
use crate::queue::{TaskId, WaitReason};
use crate::reports::status::TaskStatus;

/// Why a task has not started; see [`TaskScheduler::why`](crate::TaskScheduler::why).
///
/// Its `Display` text is a sentence for a person.
///
/// # Examples
/// ```
/// # use tripod_scheduler::{Priority, Task, TaskScheduler};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().concurrency(1).build()?;
/// let urgent = scheduler.submit(Task::new(async {}).priority(Priority::High))?;
/// let handle = scheduler.submit(Task::new(async {}))?;
/// let why = scheduler.why(handle.id()).expect("it was just submitted");
/// assert_eq!((why.higher, why.earlier), (1, 0));
/// assert!(why.to_string().starts_with("normal task 2 is queued behind 1: "), "{why}");
/// # drop(urgent);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Why {
    /// The task.
    pub id: TaskId,
    /// The task's priority.
    pub priority: Priority,
    /// The task's status.
    pub status: TaskStatus,
    /// Queued tasks that compete for the same permits and have a higher priority; 0 unless this
    /// task is queued.
    pub higher: u64,
    /// Queued tasks that have the same priority and tenant as this task, and are due earlier.
    pub earlier: u64,
    /// Tasks of the same or a higher priority that have started since this task was queued.
    pub started_since: u32,
    /// Running tasks that compete for the same permits.
    pub running: u32,
    /// How many tasks that compete for these permits may run at once.
    /// It is `u32::MAX` if there is no limit.
    pub concurrency: u32,
    /// Queued tasks that compete for the same permits.
    pub in_line: u64,
    /// The forecast for the task, if the scheduler [learns](crate::Discipline) and knows similar
    /// tasks.
    pub forecast: Option<Forecast>,
    /// Tasks of the same priority that arrived earlier and still wait, because they take longer.
    pub passed: u64,
    /// When the task would have started in order of arrival; `None` if it would still wait, has
    /// ended, or the scheduler does not learn.
    pub fifo_start: Option<Instant>,
    /// Where the task was submitted; `None` once it has ended.
    pub location: Option<&'static Location<'static>>,
    /// For how long the task has been [blocking its
    /// thread](crate::TaskSchedulerBuilder::report_blocking_after), if it does.
    pub blocking_for: Option<Duration>,
    /// The bytes that the task has allocated and that are not yet freed, if the task is running and
    /// the heap is counted.
    pub heap_bytes: Option<u64>,
    /// Whether the task is paused, because it needs more than it has reserved, and the budget is
    /// full.
    pub is_paused: bool,
    /// How much of the budget the heap of all tasks takes beyond their reservations.
    pub charged_heap_bytes: u64,
    /// Whether the process is so near the limit of its control group that tasks with a learned need
    /// wait.
    pub is_group_full: bool,
    /// The heap of the process outside of tasks, in bytes; 0 if the heap is not counted.
    pub outside_heap_bytes: u64,
    /// A description of who holds the memory, if the task waits for memory in a queue that has
    /// stopped moving: for 8 seconds if it waits for a reservation or a buffer, and for 5 seconds
    /// if it waits for room for its heap.
    pub standstill: Option<String>,
    /// The time of the query.
    pub(crate) asked: Instant,
}

impl Why {
    /// Describes whether the task blocks its thread, and how it uses or waits for memory.
    fn describe_resources(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        if let Some((time, location)) = self.blocking_for.zip(self.location) {
            write!(
                f,
                "; it has blocked its thread for {}, and was submitted at {location}",
                Span(time)
            )?;
        }
        if let Some(bytes) = self.heap_bytes {
            write!(f, "; it has {:.1} MiB on the heap", mib(bytes))?;
        }
        if self.is_paused {
            write!(f, ", and is paused until the budget has room")?;
        }
        if self.status == TaskStatus::WaitingFor(WaitReason::Memory) && self.charged_heap_bytes > 0
        {
            write!(
                f,
                "; tasks have {:.1} MiB on the heap beyond their reservations",
                mib(self.charged_heap_bytes)
            )?;
        }
        if self.status == TaskStatus::WaitingFor(WaitReason::Memory) && self.outside_heap_bytes > 0
        {
            write!(f, "; {:.1} MiB of heap are outside of tasks", mib(self.outside_heap_bytes))?;
        }
        if let Some(standstill) = &self.standstill {
            write!(f, "; {standstill}")?;
        }
        if self.status == TaskStatus::WaitingFor(WaitReason::Memory) && self.is_group_full {
            write!(f, "; the process is near the memory limit of its control group")?;
        }
        Ok(())
    }

    /// Describes the forecast, and its effect on the order.
    fn describe_learned(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Forecast { duration, p95, runs, .. }) = self.forecast {
            let duration = Span(duration);
            let p95 = Span(p95);
            write!(f, "; expected to run {duration} ({runs} like it, 95 % within {p95})")?;
        }
        if matches!(self.status, TaskStatus::Queued { .. }) && self.in_line > 1 {
            write!(f, "; rank {} of {}", self.higher + self.earlier + 1, self.in_line)?;
        }
        if self.passed > 0 {
            write!(f, "; it has passed {} that came earlier", self.passed)?;
        }
        let Some(fifo_start) = self.fifo_start else { return Ok(()) };
        let began = match self.status {
            TaskStatus::Running { since, .. } => since,
            _ => self.asked,
        };
        match fifo_start.checked_duration_since(began) {
            Some(later) if later > NOTABLE => {
                write!(f, "; in order of arrival it would have started {} later", Span(later))
            }
            _ if began.duration_since(fifo_start) > NOTABLE => {
                let earlier = Span(began.duration_since(fifo_start));
                write!(f, "; in order of arrival it would have started {earlier} earlier")
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, priority, status, .. } = self;
        write!(f, "{priority} task {id} is {status}")?;
        if let TaskStatus::Queued { .. } = status {
            let Self { higher, earlier, .. } = self;
            write!(f, ": {higher} of higher priorities and {earlier} of its own go first")?;
        }
        if !status.is_final() && !matches!(status, TaskStatus::Running { .. }) {
            let Self { running, concurrency, started_since, .. } = self;
            let limit =
                if *concurrency < u32::MAX { format!(" of {concurrency}") } else { String::new() };
            write!(f, "; {running}{limit} run, {started_since} have started since")?;
        }
        self.describe_resources(f)?;
        if self.forecast.is_some() || self.fifo_start.is_some() {
            self.describe_learned(f)?;
        }
        Ok(())
    }
}

/// A difference from the start in order of arrival is mentioned only if it exceeds this time.
const NOTABLE: Duration = Duration::from_millis(1);

/// A duration for people: `12.4 s`, `4 min 12 s`.
struct Span(Duration);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        match seconds {
            0 => write!(f, "{:.1} ms", self.0.as_secs_f64() * 1e3),
            1..60 => write!(f, "{:.1} s", self.0.as_secs_f64()),
            60..3600 => write!(f, "{} min {} s", seconds / 60, seconds % 60),
            _ => write!(f, "{} h {} min", seconds / 3600, seconds / 60 % 60),
        }
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Why {
    /// Times are in seconds.
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("id", &self.id.get())?;
        map.serialize_entry("priority", self.priority.as_str())?;
        map.serialize_entry("status", &self.status.to_string())?;
        map.serialize_entry("higher", &self.higher)?;
        map.serialize_entry("earlier", &self.earlier)?;
        map.serialize_entry("started_since", &self.started_since)?;
        map.serialize_entry("running", &self.running)?;
        map.serialize_entry("concurrency", &self.concurrency)?;
        map.serialize_entry("in_line", &self.in_line)?;
        map.serialize_entry("passed", &self.passed)?;
        let forecast = self.forecast.as_ref();
        map.serialize_entry("expected_s", &forecast.map(|f| f.duration.as_secs_f64()))?;
        map.serialize_entry("expected_p95_s", &forecast.map(|f| f.p95.as_secs_f64()))?;
        map.serialize_entry("expected_from_runs", &forecast.map(|f| f.runs))?;
        let fifo_start = self.fifo_start.map(|start| (self.asked - start).as_secs_f64());
        map.serialize_entry("fifo_start_s_ago", &fifo_start)?;
        map.serialize_entry("location", &self.location.map(ToString::to_string))?;
        map.serialize_entry("blocking_s", &self.blocking_for.map(|time| time.as_secs_f64()))?;
        map.serialize_entry("heap_bytes", &self.heap_bytes)?;
        map.serialize_entry("is_paused", &self.is_paused)?;
        map.serialize_entry("charged_heap_bytes", &self.charged_heap_bytes)?;
        map.serialize_entry("is_group_full", &self.is_group_full)?;
        map.serialize_entry("outside_heap_bytes", &self.outside_heap_bytes)?;
        map.serialize_entry("standstill", &self.standstill)?;
        map.serialize_entry("text", &self.to_string())?;
        map.end()
    }
}
