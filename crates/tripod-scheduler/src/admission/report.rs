//! The heap by kind and by task, for statistics and metrics.

use std::cmp::Reverse;
use std::sync::Arc;

use tripod_memory::heap::HeapUsage;

use super::{Admission, AdmissionHost, Applicant};
use crate::heap::{Class, Heap};
use crate::reports::stats::{HeapStats, KindHeapStats, TaskHeapStats};

/// How many of the largest tasks are named.
const LARGEST: usize = 10;

impl Admission {
    /// The heap statistics; `None` if the heap is not counted. `kinds` yields the name and the heap
    /// class of each kind.
    pub(crate) fn heap_stats<'a>(
        &self,
        engine: &impl AdmissionHost,
        kinds: impl Iterator<Item = (&'a Arc<str>, &'a Class)>,
    ) -> Option<HeapStats> {
        let heap = self.counted_heap()?;
        let mut by_kind = Vec::from_iter(kinds.map(|(name, class)| KindHeapStats {
            kind: Arc::clone(name),
            bytes: class.total.bytes(),
            learned_bytes: class.learned_bytes(),
        }));
        by_kind.sort_by_key(|kind| Reverse(kind.bytes));
        Some(HeapStats {
            bytes: self.heap_bytes()?,
            charged_bytes: heap.charged_bytes(),
            outside_bytes: tripod_memory::heap::outside_bytes(),
            paused: self.paused_tasks(),
            by_kind,
            largest: self.largest_tasks(engine),
        })
    }

    /// The total heap of all tasks; `None` if the heap is not counted.
    pub(crate) fn heap_bytes(&self) -> Option<u64> {
        Some(self.counted_heap()?.total.bytes())
    }

    pub(crate) fn paused_tasks(&self) -> usize {
        self.heap.as_ref().map_or(0, Heap::paused)
    }

    pub(crate) fn largest_tasks(&self, engine: &impl AdmissionHost) -> Vec<TaskHeapStats> {
        let attempts = self.counted_heap().map(Heap::holders).unwrap_or_default();
        let mut largest = Vec::from_iter(attempts.iter().map(|attempt| {
            let task = &attempt.task;
            let usage = attempt.usage();
            TaskHeapStats {
                id: task.id,
                kind: task.kind.clone(),
                location: task.location,
                bytes: usage.bytes,
                peak_bytes: usage.peak_bytes,
            }
        }));
        let light = self.counted_heap().map(Heap::advance_holders).unwrap_or_default();
        largest.extend(light.into_iter().filter_map(|id| {
            let task = engine.task(id).filter(|task| task.light().is_on())?;
            let HeapUsage { bytes, peak_bytes, .. } = task.light().usage()?;
            let kind = task.kind_and_class().map(|(kind, _)| Arc::clone(kind));
            Some(TaskHeapStats { id, kind, location: task.location(), bytes, peak_bytes })
        }));
        largest.sort_by_key(|task| Reverse(task.bytes));
        largest.truncate(LARGEST);
        largest
    }
}
