//! The series of single tasks, which come and go with them.

use std::collections::HashMap;
use std::panic::Location;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_metrics::{Family, Gauge};

use super::Telemetry;
use crate::engine::shared::Shared;
use crate::queue::TaskId;

/// A task gets a series for its heap only once it has been this large for this long, since each series costs a history
/// memory.
const NAMED_HEAP_BYTES_MIN: u64 = 1 << 20;
const NAMED_AFTER: Duration = Duration::from_secs(1);

/// The tasks that have a series in a family, with its label values.
type TaskSeries = HashMap<TaskId, [String; 3]>;

/// The tasks that the metrics name.
#[derive(Debug, Default)]
pub(crate) struct NamedTasks {
    blocking: TaskSeries,
    largest: TaskSeries,
    /// Since when each of the largest tasks has been one.
    large_since: HashMap<TaskId, Instant>,
}

impl NamedTasks {
    /// Whether a large task is yet to be named.
    pub(crate) fn has_pending(&self) -> bool {
        self.large_since.len() > self.largest.len()
    }
}

impl Telemetry {
    /// Gives a series to each task that blocks its thread or is among the largest, and takes it from all others.
    pub(crate) fn name_tasks(&self, shared: &Arc<Shared>, named: &mut NamedTasks) {
        let tasks = shared.blocking_tasks().into_iter().map(|it| (it.id, it.kind, it.location));
        renew(&self.task_blocking_seconds, &mut named.blocking, tasks, shared, |shared, id| {
            let mut polls = shared.watchdog.blocking().into_iter();
            polls.find_map(|(task, time)| (task == id).then_some(time.as_secs_f64()))
        });
        let mut large = shared.largest_tasks();
        large.retain(|task| task.bytes >= NAMED_HEAP_BYTES_MIN);
        let since = |id| named.large_since.get(&id).copied().unwrap_or_else(Instant::now);
        named.large_since = large.iter().map(|task| (task.id, since(task.id))).collect();
        large.retain(|task| named.large_since[&task.id].elapsed() >= NAMED_AFTER);
        let tasks = large.into_iter().map(|it| (it.id, it.kind, it.location));
        renew(&self.task_heap_bytes, &mut named.largest, tasks, shared, |shared, id| {
            Some(shared.live_task(id)?.extra()?.heap.as_ref()?.bytes()? as f64)
        });
    }
}

/// Makes `tasks` the only ones that have a series in `family`.
fn renew(
    family: &Family<Gauge>,
    known: &mut TaskSeries,
    tasks: impl Iterator<Item = (TaskId, Option<Arc<str>>, &'static Location<'static>)>,
    shared: &Arc<Shared>,
    read: fn(&Shared, TaskId) -> Option<f64>,
) {
    let mut before = std::mem::take(known);
    for (id, kind, location) in tasks {
        let labels = before.remove(&id).unwrap_or_else(|| {
            let labels = [
                id.to_string(),
                kind.as_deref().unwrap_or_default().to_owned(),
                location.to_string(),
            ];
            let shared = Arc::downgrade(shared);
            let _ = family.observe(&labels.each_ref().map(String::as_str), move || {
                read(&*shared.upgrade()?, id)
            });
            labels
        });
        known.insert(id, labels);
    }
    for labels in before.values() {
        family.remove_observed(&labels.each_ref().map(String::as_str));
    }
}
