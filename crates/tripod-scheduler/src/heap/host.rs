//! The two measures that affect the whole process in a container: the brake in the allocator, and
//! turning huge pages off. Each has a switch, and a line in the log.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::avoid_huge_pages;

use super::explain::mib;
use super::{Heap, Sort, TaskFacts, lock};

/// A process may reach this size before its second task starts.
const FIRST_BYTES: u64 = 256 << 20;

/// The measures that are in force.
#[derive(Debug, Default)]
pub(super) struct Measures {
    pub(super) has_brake: AtomicBool,
    avoids_huge_pages: AtomicBool,
}

impl Heap {
    /// Takes the measures that the container calls for, before a task asks for memory.
    pub(super) fn take_measures(&self, task: &TaskFacts, now_ns: u64) {
        let Some((load, room)) = self.budget.as_ref().filter(|_| self.is_counted) else { return };
        let Some(container_bytes) = lock(room).limit_bytes(now_ns) else { return };
        // Huge pages make some programs much faster, but can make the heap half as large again.
        // Once the container is full, it is too late to get rid of them.
        if self.options.avoids_huge_pages
            && !self.measures.avoids_huge_pages.load(Relaxed)
            && load.limit_bytes().min(self.resident_bytes(now_ns).max(FIRST_BYTES))
                > container_bytes / 2
            && !self.measures.avoids_huge_pages.swap(true, Relaxed)
        {
            avoid_huge_pages();
            tracing::info!(
                "transparent huge pages are now off for this process and its children, because it may soon fill half \
                 of the container's {} MiB; `avoid_huge_pages(false)` keeps them",
                mib(container_bytes)
            );
        }
        if self.options.has_brake
            && (task.sort == Sort::Request || task.batch.is_some())
            && !self.measures.has_brake.swap(true, Relaxed)
        {
            tracing::info!(
                "threads outside the runtime will wait in the allocator if the heap exceeds the budget and nears the \
                 container's {} MiB; `allocator_brake(false)` turns this off",
                mib(container_bytes)
            );
        }
    }
}
