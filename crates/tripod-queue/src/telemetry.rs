//! The metrics of a queue.
//!
//! The writer counts the effects of commands. The number of tasks in each state is read from the
//! table during an export, so there is no second copy.

mod kinds;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use tripod_metrics::{
    Counter, Family, Gauge, Histogram, LabelError, MetricsCollector, RegisterError,
};

use crate::command::Action;
use crate::effect::Effect;
use crate::shared::Engine;
use crate::table::{QUEUES_MAX, QueueInfo, Table};
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;
use kinds::KindMetrics;

/// Upper bounds in seconds: a sync takes 50 µs on a disk with a protected cache, and seconds on an
/// overloaded one.
const SECONDS: [f64; 13] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0];

/// Why the metrics of a queue could not be registered: the collector has conflicting metrics.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TelemetryError {
    /// A family of the same name has another definition.
    #[error(transparent)]
    Register(#[from] RegisterError),
    /// A series of the same name is used in another way.
    #[error(transparent)]
    Label(#[from] LabelError),
}

#[derive(Debug)]
pub(crate) struct Telemetry {
    added: Family<Counter>,
    finished: Family<Counter>,
    failed: Family<Counter>,
    sync_seconds: Histogram,
    tasks: Family<Gauge>,
    oldest_ready_seconds: Family<Gauge>,
    paused: Family<Gauge>,
    kinds: KindMetrics,
    engine: Weak<Engine>,
    /// The queues with exported metrics.
    shown: BTreeSet<Arc<str>>,
}

impl Telemetry {
    pub(crate) fn register(
        metrics: &MetricsCollector,
        engine: &Arc<Engine>,
    ) -> Result<Self, TelemetryError> {
        let count = |name: &str, help: &str| {
            metrics.counter(name, help).labels(["queue"]).max_series(QUEUES_MAX)
        };
        let sync_seconds = "Time that the disk took to make what was written durable.";
        let mut telemetry = Self {
            added: count("tripod_queue_tasks_added_total", "Tasks added.").register()?,
            finished: metrics
                .counter("tripod_queue_tasks_finished_total", "Tasks ended, by how.")
                .labels(["queue", "outcome"])
                .max_series(outcomes().count() * QUEUES_MAX)
                .register()?,
            failed: count("tripod_queue_attempts_failed_total", "Attempts that failed.")
                .register()?,
            sync_seconds: metrics
                .histogram("tripod_queue_sync_seconds", sync_seconds)
                .buckets(SECONDS)
                .register()?
                .plain(),
            tasks: metrics
                .gauge("tripod_queue_tasks", "Tasks in each state.")
                .labels(["queue", "state"])
                .register()?,
            oldest_ready_seconds: metrics
                .gauge(
                    "tripod_queue_oldest_ready_seconds",
                    "How long the next task has been ready for a worker.",
                )
                .labels(["queue"])
                .register()?,
            paused: metrics
                .gauge("tripod_queue_paused", "1 if the queue is paused, else 0.")
                .labels(["queue"])
                .register()?,
            kinds: KindMetrics::register(metrics)?,
            engine: Arc::downgrade(engine),
            shown: BTreeSet::new(),
        };
        let memory = "Approximate memory of all tasks.";
        let memory = metrics.gauge("tripod_queue_memory_bytes", memory).register()?;
        let seen = Arc::downgrade(engine);
        memory.set_observer(&[], move || Some(seen.upgrade()?.memory.bytes() as f64))?;
        let names: Vec<_> = engine.state().table.queues().map(|queue| queue.name).collect();
        names.iter().try_for_each(|name| telemetry.show(name))?;
        Ok(telemetry)
    }

    /// Exports the metrics of all queues, after the table was replaced.
    #[cfg(feature = "cluster")]
    pub(crate) fn show_all(&mut self, names: &[Arc<str>]) {
        self.shown.retain(|name| names.contains(name));
        names.iter().for_each(|name| note(self.show(name)));
    }

    /// The histogram of sync durations.
    pub(crate) fn sync_seconds(&self) -> Histogram {
        self.sync_seconds.clone()
    }

    /// Exports the metrics of queues created by `actions`. A queue whose metrics are refused has
    /// none.
    pub(crate) fn show_new(&mut self, actions: &[Action]) {
        for action in actions {
            match action {
                Action::Configure { queue, .. } => note(self.show(queue)),
                // The removed queue's series disappear automatically. Forget its name, since a new
                // queue may get it.
                Action::RemoveQueue { queue } => drop(self.shown.remove(queue)),
                _ => {}
            }
        }
    }

    /// Exports the task counts of a queue, as long as it exists.
    fn show(&mut self, name: &Arc<str>) -> Result<(), LabelError> {
        if !self.shown.insert(Arc::clone(name)) {
            return Ok(());
        }
        // Start the counters at 0. If a counter first appears with a higher value, queries do not
        // see that increase.
        self.added.add(&[name], 0)?;
        self.failed.add(&[name], 0)?;
        outcomes().try_for_each(|state| self.finished.add(&[name, state.as_str()], 0))?;
        for state in TaskState::ALL {
            let read = self.reading(name, move |queue, _| queue.count(state).into());
            self.tasks.set_observer(&[name, state.as_str()], read)?;
        }
        self.paused.set_observer(&[name], self.reading(name, |queue, _| queue.paused.into()))?;
        let read = self.reading(name, |queue, table| {
            // The table's own time does not advance without commands.
            let now = Timestamp::from(SystemTime::now()).max(table.now());
            queue.ready_at.map_or(0.0, |at| now.since(at).as_secs_f64())
        });
        self.oldest_ready_seconds.set_observer(&[name], read)
    }

    fn reading(
        &self,
        name: &Arc<str>,
        read: impl Fn(&QueueInfo, &Table) -> f64 + Send + Sync + 'static,
    ) -> impl Fn() -> Option<f64> + Send + Sync + 'static {
        let engine = Weak::clone(&self.engine);
        let name = Arc::clone(name);
        move || {
            let engine = engine.upgrade()?;
            let state = engine.state();
            Some(read(&state.table.queue(&name)?, &state.table))
        }
    }

    /// Counts the effects of a command.
    pub(crate) fn count(&mut self, table: &Table, effects: &[Effect]) {
        table.ended_leases().iter().for_each(|ended| note(self.kinds.count(table.now(), ended)));
        for effect in effects {
            match effect {
                Effect::Added(id) => {
                    if let Some((queue, _)) = table.state_of(*id) {
                        note(self.added.inc(&[queue]));
                    }
                }
                Effect::Done(id, state) | Effect::Moved(id, state) => {
                    self.count_end(table, *id, *state);
                }
                _ => {}
            }
        }
    }

    /// Counts the end of an attempt or task if it has happened just now, so that a report that is
    /// repeated later does not count twice.
    fn count_end(&self, table: &Table, id: TaskId, state: TaskState) {
        let Some((queue, is_attempt)) = table.ended_now(id) else { return };
        if is_attempt && matches!(state, TaskState::Queued | TaskState::Dead) {
            note(self.failed.inc(&[queue]));
        }
        if state.is_final() {
            note(self.finished.inc(&[queue, state.as_str()]));
        }
    }
}

/// The states in which tasks end.
fn outcomes() -> impl Iterator<Item = TaskState> {
    TaskState::ALL.into_iter().filter(|state| state.is_final())
}

/// Checks the result of a metric update in debug builds. Only wrong labels cause errors here, and
/// any test would find those.
fn note(counted: Result<(), LabelError>) {
    debug_assert!(counted.is_ok(), "{counted:?}");
}
