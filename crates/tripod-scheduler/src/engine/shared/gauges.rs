//! The gauges that read the scheduler at each scrape: the lengths of the queue, and the series of
//! single tasks.

use std::collections::HashMap;
use std::panic::Location;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_metrics::{Family, Gauge, MetricsCollector};
use tripod_model::Priority;

use super::SchedulerCore;
use crate::admission::Applicant;
use crate::queue::TaskId;
use crate::reports::error::TelemetryError;

/// A task gets a metric series for its heap only once it has been at least this large for
/// `NAMED_AFTER`. Each series costs memory in a metrics history.
const NAMED_HEAP_BYTES_MIN: u64 = 1 << 20;
const NAMED_AFTER: Duration = Duration::from_secs(1);

/// The tasks that have a series in a family, each with the label values of its series.
type TaskSeries = HashMap<TaskId, [String; 3]>;

/// The tasks that have metric series of their own.
#[derive(Debug, Default)]
pub(crate) struct NamedTasks {
    blocking: TaskSeries,
    largest: TaskSeries,
    /// Since when each of the largest tasks has been among the largest.
    large_since: HashMap<TaskId, Instant>,
}

impl NamedTasks {
    /// Whether a large task has no series yet, because it has not been large for long enough.
    pub(crate) fn has_pending(&self) -> bool {
        self.large_since.len() > self.largest.len()
    }
}

impl SchedulerCore {
    /// Registers gauges that read the lengths of the queue for as long as the scheduler exists.
    pub(crate) fn observe(
        self: &Arc<Self>,
        metrics: &MetricsCollector,
    ) -> Result<(), TelemetryError> {
        let by_priority = |name: &str, help: &str, read: fn(&Self, Priority) -> f64| {
            let family = metrics.gauge(name, help).labels(["priority"]).register()?;
            for priority in Priority::ALL {
                let read = self.reading(move |shared| Some(read(shared, priority)));
                family.set_observer(&[priority.as_str()], read)?;
            }
            Ok::<(), TelemetryError>(())
        };
        let plain = |name: &str, help: &str, read: fn(&Self) -> Option<f64>| {
            metrics.gauge(name, help).register()?.set_observer(&[], self.reading(read))?;
            Ok::<(), TelemetryError>(())
        };
        by_priority(
            "tripod_scheduler_queued",
            "Tasks that have not started.",
            |shared, priority| shared.current_state().queue.waiting_at(priority) as f64,
        )?;
        plain("tripod_scheduler_running", "Tasks that run or are stopping.", |shared| {
            Some(shared.current_state().queue.running() as f64)
        })?;
        plain(
            "tripod_scheduler_cancelling",
            "Tasks told to stop that are still running.",
            |shared| Some(shared.current_state().queue.stopping() as f64),
        )?;
        by_priority(
            "tripod_scheduler_oldest_wait_seconds",
            "How long the first queued task has waited.",
            |shared, priority| shared.oldest_wait(priority).as_secs_f64(),
        )?;
        if self.admission.counted_heap().is_some() {
            plain(
                "tripod_scheduler_heap_bytes",
                "What tasks have allocated and not freed, also tasks that have ended.",
                |shared| Some(shared.admission.heap_bytes()? as f64),
            )?;
            plain(
                "tripod_scheduler_paused",
                "Tasks that are not polled, because their heap has overdrawn the budget.",
                |shared| Some(shared.admission.paused_tasks() as f64),
            )?;
        }
        Ok(())
    }

    /// Makes the source of a gauge, which does not keep the scheduler alive.
    pub(super) fn reading(
        self: &Arc<Self>,
        read: impl Fn(&Self) -> Option<f64> + Send + Sync + 'static,
    ) -> impl Fn() -> Option<f64> + Send + Sync + 'static {
        let shared = Arc::downgrade(self);
        move || read(&*shared.upgrade()?)
    }

    /// Gives a metric series to each task that blocks its thread or is among the largest, and
    /// removes the series of all other tasks.
    pub(crate) fn name_tasks(self: &Arc<Self>, named: &mut NamedTasks) {
        let tasks = self.blocking_tasks().into_iter().map(|it| (it.id, it.kind, it.location));
        self.renew(
            &self.telemetry.task_blocking_seconds,
            &mut named.blocking,
            tasks,
            |shared, id| {
                let mut polls = shared.watchdog.blocking().into_iter();
                polls.find_map(|(task, time)| (task == id).then_some(time.as_secs_f64()))
            },
        );
        let mut large = self.admission.largest_tasks(&**self);
        large.retain(|task| task.bytes >= NAMED_HEAP_BYTES_MIN);
        let since = |id| named.large_since.get(&id).copied().unwrap_or_else(Instant::now);
        named.large_since = large.iter().map(|task| (task.id, since(task.id))).collect();
        large.retain(|task| named.large_since[&task.id].elapsed() >= NAMED_AFTER);
        let tasks = large.into_iter().map(|it| (it.id, it.kind, it.location));
        self.renew(&self.telemetry.task_heap_bytes, &mut named.largest, tasks, |shared, id| {
            Some(shared.live_task(id)?.heap_bytes()? as f64)
        });
    }

    /// Makes `tasks` the only ones that have a series in `family`.
    fn renew(
        self: &Arc<Self>,
        family: &Family<Gauge>,
        known: &mut TaskSeries,
        tasks: impl Iterator<Item = (TaskId, Option<Arc<str>>, &'static Location<'static>)>,
        read: fn(&Self, TaskId) -> Option<f64>,
    ) {
        let mut before = std::mem::take(known);
        for (id, kind, location) in tasks {
            let labels = before.remove(&id).unwrap_or_else(|| {
                let kind = kind.as_deref().unwrap_or_default().to_owned();
                let labels = [id.to_string(), kind, location.to_string()];
                let read = self.reading(move |shared| read(shared, id));
                let _ = family.set_observer(&labels.each_ref().map(String::as_str), read);
                labels
            });
            known.insert(id, labels);
        }
        for labels in before.values() {
            family.remove_observed(&labels.each_ref().map(String::as_str));
        }
    }
}
