//! The scheduler's metrics. Its statistics are read from the same cells.

use std::sync::Arc;
use std::time::Duration;

use tripod_memory::heap::HeapTotal;
use tripod_metrics::{
    Counter, Family, FloatCounter, Gauge, Histogram, LabelError, MetricsCollector,
};
use tripod_model::Priority;

use crate::queue::lifecycle::LifecycleEnd;
use crate::reports::error::TelemetryError;
use crate::reports::stats::SchedulerStats;

/// Upper bounds in seconds, from 10 microseconds to an hour: tasks can be shorter than a request
/// and as long as a build.
const SECONDS: [f64; 16] = [
    0.00001, 0.00005, 0.0001, 0.0005, 0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 60.0,
    600.0, 3600.0,
];

/// The metrics of a kind.
#[derive(Debug)]
pub(crate) struct KindNumbers {
    pub(crate) run_seconds: Histogram,
    pub(crate) wait_seconds: Histogram,
    pub(crate) long_polls: Counter,
}

/// The handles of all series, each looked up once.
#[derive(Debug)]
pub(crate) struct Telemetry {
    submitted: [Counter; Priority::COUNT],
    finished: [[Counter; LifecycleEnd::ALL.len()]; Priority::COUNT],
    wait_seconds: [Histogram; Priority::COUNT],
    run_seconds: [Histogram; Priority::COUNT],
    dispatches: Counter,
    dispatch_seconds: FloatCounter,
    retries: Counter,
    memory_waits: Counter,
    long_polls: Counter,
    kind_wait_seconds: Family<Histogram>,
    kind_run_seconds: Family<Histogram>,
    kind_long_polls: Family<Counter>,
    kind_limits: Family<Gauge>,
    kind_heap_bytes: Family<Gauge>,
    pub(crate) task_heap_bytes: Family<Gauge>,
    pub(crate) task_blocking_seconds: Family<Gauge>,
}

impl Telemetry {
    pub(crate) fn register(metrics: &MetricsCollector) -> Result<Self, TelemetryError> {
        let by_priority = |name: &str, help: &str| {
            let family = metrics.histogram(name, help).labels(["priority"]).buckets(SECONDS);
            let family = family.register()?;
            each(|priority| family.with(&[priority.as_str()]))
        };
        let by_kind = |name: &str, help: &str| {
            metrics.histogram(name, help).labels(["kind"]).buckets(SECONDS).register()
        };
        let count = |name: &str, help: &str| Ok(metrics.counter(name, help).register()?.plain());
        let submitted = metrics
            .counter("tripod_scheduler_tasks_submitted_total", "Tasks accepted.")
            .labels(["priority"])
            .register()?;
        let finished = metrics
            .counter("tripod_scheduler_tasks_finished_total", "Tasks ended, by how.")
            .labels(["priority", "outcome"])
            .register()?;
        let by_task = |name: &str, help: &str| {
            metrics.gauge(name, help).labels(["task", "kind", "location"]).register()
        };
        let long_polls = "tripod_scheduler_kind_long_polls_total";
        Ok(Self {
            submitted: each(|priority| submitted.with(&[priority.as_str()]))?,
            finished: each(|priority| {
                let with = |outcome: LifecycleEnd| finished.with(&[priority.as_str(), outcome.as_str()]);
                let [succeeded, failed, cancelled, timed_out, expired] = LifecycleEnd::ALL.map(with);
                Ok([succeeded?, failed?, cancelled?, timed_out?, expired?])
            })?,
            wait_seconds: by_priority(
                "tripod_scheduler_wait_seconds",
                "Time from when a task was ready to its start.",
            )?,
            run_seconds: by_priority(
                "tripod_scheduler_run_seconds",
                "Time from the last start to the end.",
            )?,
            dispatches: count(
                "tripod_scheduler_dispatches_total",
                "Tasks that drivers have taken from the queue, and work that has started without a driver.",
            )
            .map_err(TelemetryError::Register)?,
            dispatch_seconds: metrics
                .float_counter(
                    "tripod_scheduler_dispatch_seconds_total",
                    "Time that drivers have spent taking tasks from the queue and recording ended ones.",
                )
                .register()?
                .plain(),
            retries: count("tripod_scheduler_retries_total", "Attempts followed by another.")
                .map_err(TelemetryError::Register)?,
            memory_waits: count(
                "tripod_scheduler_memory_waits_total",
                "Tasks that were next in the queue but had to wait for memory.",
            )
            .map_err(TelemetryError::Register)?,
            long_polls: count(
                "tripod_scheduler_long_polls_total",
                "Polls that blocked a worker for more than a millisecond.",
            )
            .map_err(TelemetryError::Register)?,
            kind_wait_seconds: by_kind("tripod_scheduler_kind_wait_seconds", "As wait_seconds.")?,
            kind_run_seconds: by_kind("tripod_scheduler_kind_run_seconds", "As run_seconds.")?,
            kind_long_polls: metrics
                .counter(long_polls, "As long_polls_total.")
                .labels(["kind"])
                .register()?,
            kind_limits: metrics
                .gauge("tripod_scheduler_kind_concurrency_limit", "Tasks that may run at once.")
                .labels(["kind"])
                .register()?,
            kind_heap_bytes: metrics
                .gauge("tripod_scheduler_kind_heap_bytes", "As heap_bytes.")
                .labels(["kind"])
                .register()?,
            task_heap_bytes: by_task("tripod_scheduler_task_heap_bytes", "The heap of the largest running tasks.")?,
            task_blocking_seconds: by_task(
                "tripod_scheduler_task_blocking_seconds",
                "How long a task has been blocking its thread.",
            )?,
        })
    }

    /// Exports the heap of a kind.
    pub(crate) fn observe_heap(&self, kind: &str, total: &Arc<HeapTotal>) {
        let total = Arc::downgrade(total);
        // This fails only for a wrong number of labels, which cannot happen here or in
        // `observe_limit`.
        let _ = self
            .kind_heap_bytes
            .set_observer(&[kind], move || Some(total.upgrade()?.bytes() as f64));
    }

    pub(crate) fn forget_heap(&self, kind: &str) {
        self.kind_heap_bytes.remove_observed(&[kind]);
    }

    /// Exports how many tasks of a kind may run at once, while `read` returns a limit.
    pub(crate) fn observe_limit(
        &self,
        kind: &str,
        read: impl Fn() -> Option<f64> + Send + Sync + 'static,
    ) {
        let _ = self.kind_limits.set_observer(&[kind], read);
    }

    /// Returns the metrics of a kind. Beyond the collector's limit of series, kinds share one
    /// series.
    pub(crate) fn of_kind(&self, kind: &str) -> KindNumbers {
        let histogram =
            |family: &Family<Histogram>| family.with(&[kind]).unwrap_or_else(|_| family.plain());
        KindNumbers {
            run_seconds: histogram(&self.kind_run_seconds),
            wait_seconds: histogram(&self.kind_wait_seconds),
            long_polls: self
                .kind_long_polls
                .with(&[kind])
                .unwrap_or_else(|_| self.kind_long_polls.plain()),
        }
    }

    /// Counts new tasks of each priority.
    #[inline]
    pub(crate) fn submitted(&self, counts: [u64; Priority::COUNT]) {
        for (submitted, count) in self.submitted.iter().zip(counts) {
            if count > 0 {
                submitted.add(count);
            }
        }
    }

    #[inline]
    pub(crate) fn submitted_one(&self, priority: Priority) {
        self.submitted[priority.index()].inc();
    }

    /// Counts work that starts in place. That takes no driver's time.
    #[inline]
    pub(crate) fn started_in_place(&self, priority: Priority) {
        self.submitted_one(priority);
        self.dispatches.inc();
    }

    #[inline]
    pub(crate) fn started(&self, priority: Priority, waited_ns: u64) {
        self.wait_seconds[priority.index()].observe(seconds(waited_ns));
    }

    #[inline]
    pub(crate) fn ran(&self, priority: Priority, ran_ns: u64) {
        self.run_seconds[priority.index()].observe(seconds(ran_ns));
    }

    #[inline]
    pub(crate) fn ended(&self, priority: Priority, outcome: LifecycleEnd) {
        self.finished[priority.index()][outcome as usize].inc();
    }

    pub(crate) fn dispatched(&self, tasks: u64, took_ns: u64) {
        self.dispatches.add(tasks);
        self.dispatch_seconds.add(seconds(took_ns));
    }

    pub(crate) fn retried(&self) {
        self.retries.inc();
    }

    pub(crate) fn waited_for_memory(&self) {
        self.memory_waits.inc();
    }

    pub(crate) fn polled_long(&self) {
        self.long_polls.inc();
    }

    pub(crate) fn stats(
        &self,
        queued_by_priority: [usize; Priority::COUNT],
        running: usize,
    ) -> SchedulerStats {
        let finished = |outcome: LifecycleEnd| -> u64 {
            self.finished.iter().map(|counters| counters[outcome as usize].get()).sum()
        };
        SchedulerStats {
            submitted: self.submitted.iter().map(Counter::get).sum(),
            queued: queued_by_priority.iter().sum(),
            queued_by_priority,
            running,
            dispatch_overhead: Duration::from_secs_f64(
                self.dispatch_seconds.get() / self.dispatches.get().max(1) as f64,
            ),
            succeeded: finished(LifecycleEnd::Succeeded),
            failed: finished(LifecycleEnd::Failed),
            cancelled: finished(LifecycleEnd::Cancelled),
            timed_out: finished(LifecycleEnd::TimedOut),
            expired: finished(LifecycleEnd::Expired),
            retries: self.retries.get(),
            memory_waits: self.memory_waits.get(),
            long_polls: self.long_polls.get(),
            ..SchedulerStats::default()
        }
    }
}

#[inline]
pub(crate) fn seconds(ns: u64) -> f64 {
    // Multiply instead of dividing. This is precise enough for histogram buckets, at a quarter of
    // the cost.
    ns as f64 * 1e-9
}

/// Makes one value for each priority, or returns the first error.
fn each<M>(
    make: impl FnMut(Priority) -> Result<M, LabelError>,
) -> Result<[M; Priority::COUNT], TelemetryError> {
    let [low, normal, high, critical, emergency] = Priority::ALL.map(make);
    Ok([low?, normal?, high?, critical?, emergency?])
}
