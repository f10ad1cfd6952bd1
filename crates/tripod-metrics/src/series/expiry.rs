//! Removes idle series.
//!
//! A series with a handle is never removed. Others may still be written to by threads that have
//! cached them, so removal takes two steps. First the series is marked and the family starts a new
//! generation; from then on, a look-up removes the mark. Once no thread is writing, the series is
//! removed, unless its value has changed or its mark is gone. No recorded value is lost.

use std::sync::atomic::Ordering;

use super::table::{Idle, SeriesTable};
use super::values::Cell;
use super::{SeriesSet, cache};
use crate::cells::Cells;
use crate::definition::SeriesType;
use crate::sync::{AtomicU64, lock, write};

/// The number of series checked before the lock is briefly released, to limit how long a look-up
/// waits.
const SERIES_PER_LOCK: usize = 128;

impl SeriesSet {
    /// Removes the series that have been idle for the family's timeout; returns how many.
    pub(crate) fn expire(&self, now_ms: u64) -> usize {
        let mut removed = 0;
        self.expire_each(now_ms, |_| removed += 1);
        removed
    }

    /// Removes the idle series, as [`expire`](Self::expire) does. For each, calls `removed` with
    /// its last fingerprint, a number that changes whenever a value is recorded.
    fn expire_each(&self, now_ms: u64, removed: impl FnMut(u64)) {
        let Some(timeout) = self.definition.idle_timeout else { return };
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        // Only one thread removes series at a time. Otherwise another thread could mark a series
        // after our check of the busy flags, and we could remove that series while it is still
        // being written to.
        let _alone = lock(&self.expiring);
        if self.mark_idle(now_ms, timeout_ms) && cache::no_thread_is_writing() {
            self.remove_marked(now_ms, removed);
        }
    }

    /// Marks idle series; returns whether there are any.
    fn mark_idle(&self, now_ms: u64, timeout_ms: u64) -> bool {
        let mut is_any_marked = false;
        let mut buckets = Vec::new();
        self.for_each_position(|table, position| {
            let Some((idle, fingerprint)) = self.state(table, position, &mut buckets) else {
                return;
            };
            let is_changed = fingerprint != idle.fingerprint;
            // If the clock went back, the wait restarts, since the idle time is unknown.
            let since_ms = if is_changed { now_ms } else { idle.since_ms.min(now_ms) };
            let is_over = now_ms - since_ms >= timeout_ms;
            // A gauge that is counted up and down is kept unless it is 0. If it were removed, its
            // next change would start from 0 again.
            let is_open_sum =
                self.is_summed.load(Ordering::Relaxed) && f64::from_bits(fingerprint) != 0.0;
            let is_retiring = is_over && !is_open_sum && !is_changed && !table.is_held(position);
            is_any_marked |= is_retiring;
            table.set_idle(position, Idle { fingerprint, since_ms, is_retiring });
        });
        if is_any_marked {
            // Invalidate the caches. This may come after the marks: a thread that finds a marked
            // series removes the mark, and may cache it in either generation. Pairs with the load
            // in `with_remembered`.
            self.generation.fetch_add(1, Ordering::AcqRel);
        }
        is_any_marked
    }

    fn remove_marked(&self, now_ms: u64, mut removed: impl FnMut(u64)) {
        let mut buckets = Vec::new();
        self.for_each_position(|table, position| {
            let Some((idle, fingerprint)) = self.state(table, position, &mut buckets) else {
                return;
            };
            if !idle.is_retiring {
                return;
            }
            if fingerprint == idle.fingerprint && !table.is_held(position) {
                table.remove(position);
                self.exemplars.forget(position);
                removed(fingerprint);
            } else {
                let kept = Idle { fingerprint, since_ms: now_ms, is_retiring: false };
                table.set_idle(position, kept);
            }
        });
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

    /// The idle state and current fingerprint of a series; `None` if it cannot be removed.
    fn state(
        &self,
        table: &SeriesTable,
        position: u32,
        buckets: &mut Vec<u64>,
    ) -> Option<(Idle, u64)> {
        let cell = table.row(position)?.cell?;
        let fingerprint = fingerprint(&self.shared.cells, &self.definition.shape, cell, buckets);
        Some((table.idle(position)?, fingerprint))
    }
}

/// A number that changes when something is recorded: the value, or the number of values.
/// `buckets` is scratch space, so that a scrape does not allocate for each series.
fn fingerprint(cells: &Cells, shape: &SeriesType, cell: Cell<'_>, buckets: &mut Vec<u64>) -> u64 {
    let bits: fn(&AtomicU64) -> u64 = |bits| bits.load(Ordering::Relaxed);
    match (cell, shape) {
        (Cell::Slot(slot), SeriesType::Classic(bounds)) => {
            buckets.clear();
            buckets.resize(bounds.buckets(), 0);
            cells.read_block(slot, buckets);
            buckets.iter().copied().fold(0, u64::wrapping_add)
        }
        (Cell::Slot(slot), SeriesType::FloatCounter) => cells.sum_float(slot).to_bits(),
        (Cell::Slot(slot), _) => cells.sum(slot),
        (Cell::Gauge(gauge), _) => bits(gauge),
        (Cell::Exponential(series), _) => series.read().count(),
        (Cell::Summary(series), _) => series.distribution.read().count(),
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
                set.expire_each(set.shared.now_ms(), |count| {
                    removed.fetch_add(count, Ordering::SeqCst);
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
    fn a_series_that_is_looked_up_after_it_was_marked_stays() {
        let (metrics, family) = hasty();
        let set = metrics.sets().into_iter().find(|set| set.definition.name == "jobs_total");
        let set: Arc<super::SeriesSet> = set.unwrap();
        family.inc(&["a"]).unwrap();
        assert!(!set.mark_idle(1_000, 10), "it changed");
        assert!(set.mark_idle(1_010, 10));
        // The thread has cached the series, but must not use the entry.
        family.add(&["a"], 0).unwrap();
        set.remove_marked(1_010, |_| panic!("a look-up removed the mark"));
        family.inc(&["a"]).unwrap();
        assert!(!set.mark_idle(1_020, 10), "it changed again");
        assert!(set.mark_idle(1_030, 10));
        let held = family.with(&["a"]).unwrap();
        set.remove_marked(1_030, |_| panic!("it is held"));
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
            // There are no scrapes. The first call notes the values, the second finds them
            // unchanged.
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
