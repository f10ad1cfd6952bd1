//! Removes idle series.
//!
//! A series is idle if it has no handle and is not looked up. Its value says nothing about that: a
//! gauge may be set to the same number for ever. So each look-up sets the [`UseMark`] of its
//! series, and each search for idle series clears it.
//!
//! Threads that have cached an idle series may write to it at any time, so removal takes two steps.
//! First the family starts a new generation, which invalidates the caches. Once no thread is
//! writing, the series is removed, unless its mark is set again. No recorded value is lost.

use std::sync::atomic::{AtomicBool, Ordering};

use super::table::SeriesTable;
use super::values::Cell;
use super::{SeriesSet, cache};
use crate::sync::{Arc, lock, write};

/// The number of series checked before the lock is briefly released, to limit how long a look-up
/// waits.
const SERIES_PER_LOCK: usize = 128;

/// Whether a series was used since the last search for idle series.
///
/// `Relaxed` is enough: a thread sets the mark under the lock of the table, or while its busy flag
/// is set, and a removal waits for both.
#[derive(Debug, Clone, Default)]
pub(super) struct UseMark(Arc<AtomicBool>);

impl UseMark {
    #[inline]
    pub(super) fn set(&self) {
        // Most calls only read, so that threads share the cache line.
        if !self.is_set() {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[inline]
    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl SeriesSet {
    /// Removes the series that have been idle for the family's timeout; returns how many.
    pub(crate) fn expire(&self, now_ms: u64) -> usize {
        let mut removed = 0;
        self.expire_each(now_ms, |_| removed += 1);
        removed
    }

    /// Removes the idle series, and calls `removing` with the cell of each.
    fn expire_each(&self, now_ms: u64, removing: impl FnMut(Cell<'_>)) {
        let Some(timeout) = self.definition.idle_timeout else { return };
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        // Only one thread removes series at a time. Otherwise another thread could clear a mark
        // between our two steps, and we could remove a series that is being written to.
        let _alone = lock(&self.expiring);
        let idle = self.find_idle(now_ms, timeout_ms);
        if !idle.is_empty() && cache::no_thread_is_writing() {
            self.remove_unused(&idle, removing);
        }
    }

    /// Returns the positions of the idle series, and invalidates the caches if there are any.
    fn find_idle(&self, now_ms: u64, timeout_ms: u64) -> Vec<u32> {
        let mut found = Vec::new();
        self.for_each_position(|table, position| {
            let may_go = self.may_go(table, position);
            let Some(idle) = table.idle_mut(position) else { return };
            let is_used = idle.used.take() || !may_go;
            // If the clock went back, the wait restarts, since the idle time is unknown.
            idle.since_ms = if is_used { now_ms } else { idle.since_ms.min(now_ms) };
            if !is_used && now_ms - idle.since_ms >= timeout_ms {
                found.push(position);
            }
        });
        if !found.is_empty() {
            // Pairs with the load in `with_remembered`.
            self.generation.fetch_add(1, Ordering::AcqRel);
        }
        found
    }

    fn remove_unused(&self, idle: &[u32], mut removing: impl FnMut(Cell<'_>)) {
        for some in idle.chunks(SERIES_PER_LOCK) {
            let mut table = write(&self.table);
            for &position in some {
                // A new series that has taken the position meanwhile has its mark set, too.
                if self.may_go(&table, position)
                    && !table.use_mark(position).is_some_and(UseMark::is_set)
                    && let Some(cell) = table.cell(position)
                {
                    removing(cell);
                    table.remove(position);
                    self.exemplars.forget(position);
                }
            }
        }
    }

    /// Runs `action` on all positions, releasing the lock after every few.
    fn for_each_position(&self, mut action: impl FnMut(&mut SeriesTable, u32)) {
        let mut from = 0;
        loop {
            let mut table = write(&self.table);
            let end = table.positions().min(from + SERIES_PER_LOCK);
            (from..end).for_each(|position| action(&mut table, position as u32));
            if end == table.positions() {
                return;
            }
            from = end;
        }
    }

    /// Whether there is a series at `position` that may be removed once it is idle.
    fn may_go(&self, table: &SeriesTable, position: u32) -> bool {
        let Some(cell) = table.row(position).and_then(|row| row.cell) else { return false };
        // A gauge that is counted up and down is kept unless it is 0. If it were removed, its next
        // change would start from 0 again.
        let is_open_sum = match cell {
            Cell::Gauge(bits) if self.is_summed.load(Ordering::Relaxed) => {
                f64::from_bits(bits.load(Ordering::Relaxed)) != 0.0
            }
            _ => false,
        };
        !is_open_sum && !table.is_held(position)
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::time::{Duration, UNIX_EPOCH};

    use tripod_testing::wait_until;

    use crate::{Counter, Family, MetricsCollector};

    const TIMEOUT: Duration = Duration::from_millis(10);
    const INCREMENTS: u64 = if cfg!(miri) { 60 } else { 30_000 };

    /// A collector whose clock advances by one idle timeout at every reading.
    fn hasty() -> (MetricsCollector, Family<Counter>) {
        let now_ms = AtomicU64::new(0);
        let step_ms = TIMEOUT.as_millis() as u64;
        let clock =
            move || UNIX_EPOCH + Duration::from_millis(now_ms.fetch_add(step_ms, Ordering::SeqCst));
        let metrics = MetricsCollector::builder().clock(clock).build().unwrap();
        let builder = metrics.counter("jobs_total", "Jobs.").labels(["by"]);
        let family = builder.idle_timeout(TIMEOUT).register().unwrap();
        (metrics, family)
    }

    /// Every count is either on the page or was in a series when that was removed: nothing is
    /// written to a removed series, or to one that reused its cells.
    #[test]
    fn what_is_looked_up_while_series_are_removed_is_all_accounted_for() {
        const LABELS: [&str; 5] = ["a", "b", "c", "d", "e"];
        const REMOVALS: u64 = if cfg!(miri) { 1 } else { 100 };
        let (metrics, family) = hasty();
        let set = metrics.sets().into_iter().find(|set| set.definition.name == "jobs_total");
        let set = set.unwrap();
        let is_done = AtomicBool::new(false);
        let removed = AtomicU64::new(0);
        let removals = AtomicU64::new(0);
        let remove = || {
            while !is_done.load(Ordering::SeqCst) {
                set.expire_each(set.shared.now_ms(), |cell| {
                    let super::Cell::Slot(slot) = cell else { panic!("{cell:?}") };
                    removed.fetch_add(set.shared.cells.sum(slot), Ordering::SeqCst);
                    removals.fetch_add(1, Ordering::SeqCst);
                });
            }
        };
        let written: u64 = std::thread::scope(|scope| {
            let writers = [0, 1].map(|start| {
                let family = &family;
                let removals = &removals;
                scope.spawn(move || {
                    let mut n = 0;
                    while n < INCREMENTS || removals.load(Ordering::SeqCst) < REMOVALS {
                        family.inc(&[LABELS[(start + n as usize / 7) % LABELS.len()]]).unwrap();
                        n += 1;
                        if n % 7 == 0 {
                            std::thread::yield_now();
                        }
                    }
                    n
                })
            });
            // Two threads remove series, since a sampler and the user may do so concurrently.
            scope.spawn(remove);
            scope.spawn(remove);
            let written = writers.into_iter().map(|writer| writer.join().unwrap()).sum();
            is_done.store(true, Ordering::SeqCst);
            written
        });
        let left: u64 = LABELS.iter().map(|label| family.with(&[label]).unwrap().get()).sum();
        assert_eq!(removed.load(Ordering::SeqCst) + left, written);
    }

    #[test]
    fn a_gauge_that_counts_up_and_down_expires_only_at_zero() {
        let (metrics, _) = hasty();
        let gauge = |name| {
            metrics.gauge(name, "Help.").labels(["by"]).idle_timeout(TIMEOUT).register().unwrap()
        };
        let open = gauge("open");
        let by_handle = gauge("by_handle");
        let level = gauge("level");
        let later = || [(); 3].map(|()| metrics.encode_text())[2].clone();
        open.add(&["a"], 2.0).unwrap();
        by_handle.with(&["a"]).unwrap().inc();
        level.set(&["a"], 2.0).unwrap();
        // A removal is put off while any thread records, even a thread of another test.
        wait_until(|| !later().contains("level{"));
        open.add(&["a"], -1.0).unwrap();
        assert!(
            later().contains("open{by=\"a\"} 1\n") && later().contains("by_handle{by=\"a\"} 1\n")
        );
        open.add(&["a"], -1.0).unwrap();
        wait_until(|| !later().contains("open{"));
    }

    #[test]
    fn the_handle_of_a_removed_gauge_does_not_touch_the_next_series() {
        let (metrics, _) = hasty();
        let family = metrics
            .gauge("level", "Help.")
            .labels(["by"])
            .idle_timeout(TIMEOUT)
            .register()
            .unwrap();
        let old = family.with(&["a"]).unwrap();
        assert!(family.remove(&["a"]));
        let _new = family.with(&["b"]).unwrap();
        old.set(7.0);
        drop((old.clone(), old));
        assert!((0..10).all(|_| metrics.encode_text().contains("level{by=\"b\"} 0\n")));
    }

    #[test]
    fn a_series_that_is_looked_up_between_the_two_steps_stays() {
        let (metrics, family) = hasty();
        let set = metrics.sets().into_iter().find(|set| set.definition.name == "jobs_total");
        let set: Arc<super::SeriesSet> = set.unwrap();
        family.inc(&["a"]).unwrap();
        assert!(set.find_idle(1_000, 10).is_empty(), "it was used");
        assert_eq!(set.find_idle(1_010, 10), [0]);
        family.add(&["a"], 0).unwrap();
        set.remove_unused(&[0], |_| panic!("it was looked up"));
        family.inc(&["a"]).unwrap();
        assert!(set.find_idle(1_020, 10).is_empty(), "it was used again");
        assert_eq!(set.find_idle(1_030, 10), [0]);
        let held = family.with(&["a"]).unwrap();
        set.remove_unused(&[0], |_| panic!("it is held"));
        assert_eq!(held.get(), 2);
    }

    #[test]
    fn series_that_come_and_go_take_the_room_of_those_that_are_there() {
        const ROUNDS: usize = if cfg!(miri) { 3 } else { 200 };
        let (metrics, family) = hasty();
        let sets = metrics.sets();
        let set = sets.iter().find(|set| set.definition.name == "jobs_total").unwrap();
        for round in 0..ROUNDS {
            (0..20).for_each(|n| family.inc(&[&format!("{round} {n}")]).unwrap());
            // There are no scrapes. The first call clears the marks, the second finds them
            // still cleared.
            let mut removed = 0;
            // It may take more calls if another test is doing a look-up.
            wait_until(|| {
                removed += metrics.maintain();
                removed >= 20
            });
        }
        assert_eq!(super::write(&set.table).positions(), 20);
        // All slots were in the first group of cells, so they were reused.
        let first = set.shared.dropped;
        let next = set.shared.cells.allocate(1);
        assert!(next.to_raw() - first.to_raw() < 64, "{first:?} {next:?}");
    }
}
