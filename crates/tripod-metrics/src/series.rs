//! All series of one family.
//!
//! One lock protects the table of series. It is never held while user code runs: observers are
//! copied out before they are called, and replaced ones are dropped after it is released.

mod cache;
mod expiry;
mod table;
mod text;
mod values;

pub(crate) use values::{Cell, OwnedCell, WindowedSummary};

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use self::table::{Row, SeriesTable};
use self::values::Column;
use crate::definition::{Definition, OVERFLOW_LABEL, SeriesType};
use crate::error::LabelError;
use crate::exemplars::Exemplars;
use crate::labels::{parse_pairs, write_pair};
use crate::reading::ObserverReading;
use crate::shared::CollectorState;
#[cfg(feature = "promql")]
use crate::snapshot::Exemplar;
use crate::sync::{Arc, Mutex, RwLock, read, write};

/// The ID of the next family.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// A callback that returns the value of a series; `None` omits it.
#[derive(Clone)]
pub(crate) struct Observer(pub(crate) Arc<dyn Fn() -> Option<ObserverReading> + Send + Sync>);

impl std::fmt::Debug for Observer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observer")
    }
}

/// A family: its definition and its series.
#[derive(Debug)]
pub(crate) struct SeriesSet {
    pub(crate) definition: Definition,
    pub(crate) shared: Arc<CollectorState>,
    pub(crate) exemplars: Exemplars,
    id: u64,
    /// Increases when cached look-ups may have become invalid; see [`cache`].
    generation: AtomicU64,
    /// The number of look-ups beyond the limit of series.
    overflowed: AtomicU64,
    /// Whether a gauge of this family was ever counted up or down, rather than only set. The flag
    /// is set a whole idle timeout before it matters, so `Relaxed` is enough.
    is_summed: AtomicBool,
    /// Held while idle series are removed.
    expiring: Mutex<()>,
    table: RwLock<SeriesTable>,
}

/// A reference to a series, which keeps it from being removed.
pub(crate) struct SeriesRef {
    pub(crate) set: Arc<SeriesSet>,
    pub(crate) position: u32,
    /// Distinguishes the held series from a later series at the same position. A gauge can be
    /// removed while it is held.
    birth: u32,
}

/// Identifies a series within its family, even after the series was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SeriesId {
    pub(crate) position: u32,
    birth: u32,
}

/// One series, for exports and snapshots.
pub(crate) struct SeriesView<'a> {
    pub(crate) id: SeriesId,
    /// The labels as [`write_pair`] writes them, without the constant labels.
    pub(crate) labels: &'a str,
    pub(crate) created_ms: u64,
    pub(crate) value: ValueView<'a>,
}

/// Where to read the value of a series.
pub(crate) enum ValueView<'a> {
    Cell(Cell<'a>),
    Observed(ObserverReading),
}

impl SeriesSet {
    pub(crate) fn new(definition: Definition, shared: Arc<CollectorState>) -> Self {
        if let SeriesType::Summary(summary) = &definition.shape {
            shared.ticker.serve(summary.windows[0]);
        }
        let column = Column::new(Arc::clone(&shared), &definition);
        let table = SeriesTable::new(column, definition.idle_timeout.is_none());
        Self {
            definition,
            shared,
            exemplars: Exemplars::default(),
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            generation: AtomicU64::new(0),
            overflowed: AtomicU64::new(0),
            is_summed: AtomicBool::new(false),
            expiring: Mutex::new(()),
            table: RwLock::new(table),
        }
    }

    /// Adds the series that earlier processes have left, whatever the limit. Those with other label
    /// names stay in the files. The family must not be visible to other threads yet.
    pub(crate) fn resume(&self, now_ms: u64) {
        let Definition { label_names, has_free_labels, .. } = &self.definition;
        write(&self.table).resume(now_ms, |text| {
            let names: Vec<String> = parse_pairs(text).into_iter().map(|(name, _)| name).collect();
            let is_overflow = names == [OVERFLOW_LABEL] && !label_names.is_empty();
            *has_free_labels || names == *label_names || is_overflow
        });
    }

    /// An ID that no other family in the process has.
    #[cfg(any(feature = "history", feature = "http"))]
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The number of series.
    pub(crate) fn len(&self) -> usize {
        read(&self.table).len()
    }

    /// The number of look-ups beyond the limit.
    pub(crate) fn overflowed(&self) -> u64 {
        self.overflowed.load(Ordering::Relaxed)
    }

    /// Runs `write` on the cell of the series with these values, creating it if necessary.
    ///
    /// Takes no lock and allocates nothing if the thread has cached the series.
    #[inline]
    pub(crate) fn record(
        &self,
        values: &[&str],
        write: impl FnOnce(&OwnedCell),
    ) -> Result<(), LabelError> {
        let family = cache::FamilyGeneration { id: self.id, generation: &self.generation };
        match cache::with_remembered(family, values, write) {
            Ok(()) => Ok(()),
            Err(write) => self.record_slowly(values, write),
        }
    }

    #[cold]
    fn record_slowly(
        &self,
        values: &[&str],
        write: impl FnOnce(&OwnedCell),
    ) -> Result<(), LabelError> {
        self.check_count(values)?;
        let text = self.text(values);
        self.with_series(&text, |table, position, is_overflow| {
            let cell = table.cell(position).ok_or_else(|| self.observed(values))?.to_owned();
            // Write under the lock, so that the series is not removed in the meantime.
            write(&cell);
            if !is_overflow {
                let generation = self.generation.load(Ordering::Acquire);
                let used = table.use_mark(position).cloned();
                cache::remember(self.id, generation, values, cell, used);
            }
            Ok(())
        })
    }

    /// Returns a reference to the series with these values, creating it if necessary.
    pub(crate) fn hold(
        self: &Arc<Self>,
        values: &[&str],
    ) -> Result<(SeriesRef, OwnedCell), LabelError> {
        self.check_count(values)?;
        self.hold_text(&self.text(values), || self.observed(values))
    }

    /// Returns a reference to the series with these label pairs, creating it if necessary. Unlike
    /// [`hold`](Self::hold), it accepts any label names.
    #[cfg(feature = "facade")]
    pub(crate) fn hold_pairs(
        self: &Arc<Self>,
        pairs: &[(&str, &str)],
    ) -> Result<(SeriesRef, OwnedCell), LabelError> {
        let mut text = String::new();
        pairs.iter().for_each(|(name, value)| write_pair(&mut text, name, value));
        let values: Vec<&str> = pairs.iter().map(|(_, value)| *value).collect();
        self.hold_text(&text, || self.observed(&values))
    }

    fn hold_text(
        self: &Arc<Self>,
        text: &str,
        observed: impl Fn() -> LabelError,
    ) -> Result<(SeriesRef, OwnedCell), LabelError> {
        self.with_series(text, |table, position, _| {
            let cell = table.cell(position).ok_or_else(&observed)?.to_owned();
            table.hold(position);
            Ok((SeriesRef { set: Arc::clone(self), position, birth: table.birth(position) }, cell))
        })
    }

    /// Finds or creates the series with the labels `text`, and runs `action` on it under the lock.
    fn with_series<R>(
        &self,
        text: &str,
        action: impl FnOnce(&SeriesTable, u32, bool) -> Result<R, LabelError>,
    ) -> Result<R, LabelError> {
        {
            let table = read(&self.table);
            if let Some(position) = table.find(text).filter(|found| !table.is_dormant(*found)) {
                table.note_used(position);
                return action(&table, position, false);
            }
        }
        // Read the clock before taking the lock, since the clock is user code.
        let now_ms = self.shared.now_ms();
        let mut table = write(&self.table);
        let (position, is_overflow) = self.find_or_insert(&mut table, text, now_ms)?;
        table.wake(position);
        table.note_used(position);
        action(&table, position, is_overflow)
    }

    /// Returns the position of the series, and whether that is the overflow series.
    fn find_or_insert(
        &self,
        table: &mut SeriesTable,
        text: &str,
        now_ms: u64,
    ) -> Result<(u32, bool), LabelError> {
        if let Some(position) = table.find(text) {
            return Ok((position, false));
        }
        let Definition { shape, series_max, .. } = &self.definition;
        let mut overflow = String::new();
        write_pair(&mut overflow, OVERFLOW_LABEL, "true");
        let overflow_at = table.find(&overflow);
        // The overflow series does not count towards the limit.
        if text.is_empty() || table.len() - usize::from(overflow_at.is_some()) < *series_max {
            return Ok((table.insert(text, now_ms), false));
        }
        self.overflowed.fetch_add(1, Ordering::Relaxed);
        // Counts add up in a shared series, but gauges would overwrite each other.
        if *shape == SeriesType::Gauge {
            return Err(LabelError::TooManySeries { family: self.name(), series_max: *series_max });
        }
        Ok((overflow_at.unwrap_or_else(|| table.insert(&overflow, now_ms)), true))
    }

    /// Turns a series into an observed one.
    pub(crate) fn observe(&self, values: &[&str], observer: Observer) -> Result<(), LabelError> {
        self.check_count(values)?;
        let text = self.text(values);
        let now_ms = self.shared.now_ms();
        // A replaced or refused observer leaves this block, so that it is dropped after the lock is
        // released.
        let outcome = {
            let mut table = write(&self.table);
            let found = table.find(&text);
            match found {
                Some(position) if table.cell(position).is_some() && !table.is_dormant(position) => {
                    Err(observer)
                }
                found => {
                    let position = found.unwrap_or_else(|| table.insert(&text, now_ms));
                    Ok(table.observe(position, observer))
                }
            }
        };
        match outcome {
            Ok(_replaced) => Ok(()),
            Err(_refused) => {
                Err(LabelError::SetByHand { family: self.name(), values: owned(values) })
            }
        }
    }

    /// Removes the series with these values if it is observed; returns whether it was.
    pub(crate) fn remove_observed(&self, values: &[&str]) -> bool {
        if self.check_count(values).is_err() {
            return false;
        }
        let text = self.text(values);
        let removed = write(&self.table).remove_observed(&text);
        // The observer is dropped only now, after the lock was released, since its destructor is
        // user code.
        removed.is_some()
    }

    /// Removes a gauge that is not observed, and returns whether there was one. Handles and caches
    /// share ownership of its cell, so a late write does no harm.
    pub(crate) fn remove_gauge(&self, values: &[&str]) -> bool {
        if self.check_count(values).is_err() {
            return false;
        }
        let text = self.text(values);
        let mut table = write(&self.table);
        let Some(position) = table.find(&text).filter(|position| table.cell(*position).is_some())
        else {
            return false;
        };
        table.remove(position);
        // Pairs with the load in `with_remembered`.
        self.generation.fetch_add(1, Ordering::AcqRel);
        true
    }

    #[inline]
    pub(crate) fn note_summed(&self) {
        if self.definition.idle_timeout.is_some() && !self.is_summed.load(Ordering::Relaxed) {
            self.is_summed.store(true, Ordering::Relaxed);
        }
    }

    /// Calls the observers, without holding a lock.
    pub(crate) fn ask_observers(&self) -> Vec<(SeriesId, ObserverReading)> {
        let observers: Vec<(SeriesId, Observer)> = {
            let table = read(&self.table);
            let rows = table.observers().iter().filter_map(|(position, observer)| {
                let Row { position, birth, .. } = table.row(*position)?;
                Some((SeriesId { position, birth }, observer.clone()))
            });
            rows.collect()
        };
        observers.into_iter().filter_map(|(id, observer)| Some((id, observer.0()?))).collect()
    }

    /// Calls `show` under the lock for up to `most` series, starting at position `from`.
    ///
    /// `observed` is the result of [`ask_observers`](Self::ask_observers). Returns the next
    /// position, or `None` at the end.
    pub(crate) fn visit(
        &self,
        from: usize,
        most: usize,
        observed: &[(SeriesId, ObserverReading)],
        mut show: impl FnMut(SeriesView<'_>),
    ) -> Option<usize> {
        let table = read(&self.table);
        let end = table.positions().min(from + most);
        for position in from..end {
            let Some(row) = table.row(position as u32) else { continue };
            let Row { position, birth, text, created_ms, cell } = row;
            let value = match cell {
                Some(cell) => ValueView::Cell(cell),
                None => match observed.binary_search_by_key(&position, |(id, _)| id.position) {
                    // Another series may have taken the position in the meantime.
                    Ok(place) if observed[place].0.birth == birth => {
                        ValueView::Observed(observed[place].1)
                    }
                    _ => continue,
                },
            };
            let id = SeriesId { position, birth };
            show(SeriesView { id, labels: text, created_ms, value });
        }
        (end < table.positions()).then_some(end)
    }

    /// The labels of a series, without constant ones; `None` once it was removed.
    #[cfg(any(feature = "history", feature = "http"))]
    pub(crate) fn labels(&self, id: SeriesId) -> Option<Vec<(String, String)>> {
        let table = read(&self.table);
        let row = table.row(id.position).filter(|row| row.birth == id.birth)?;
        Some(parse_pairs(row.text))
    }

    /// Calls `show` for each series that has exemplars, with the series' labels and exemplars.
    /// Constant labels are left out.
    #[cfg(feature = "promql")]
    pub(crate) fn for_each_exemplars(
        &self,
        mut show: impl FnMut(Vec<(String, String)>, Vec<Exemplar>),
    ) {
        for (position, exemplars) in self.exemplars.all() {
            let labels = read(&self.table).row(position).map(|row| parse_pairs(row.text));
            if let Some(labels) = labels {
                show(labels, exemplars);
            }
        }
    }

    fn text(&self, values: &[&str]) -> String {
        let mut text = String::new();
        for (name, value) in self.definition.label_names.iter().zip(values) {
            write_pair(&mut text, name, value);
        }
        text
    }

    fn check_count(&self, values: &[&str]) -> Result<(), LabelError> {
        let expected = self.definition.label_names.len();
        if values.len() == expected {
            return Ok(());
        }
        Err(LabelError::Count { family: self.name(), expected, got: values.len() })
    }

    fn observed(&self, values: &[&str]) -> LabelError {
        LabelError::Observed { family: self.name(), values: owned(values) }
    }

    fn name(&self) -> String {
        self.definition.name.clone()
    }
}

fn owned(values: &[&str]) -> Vec<String> {
    values.iter().map(|value| (*value).to_owned()).collect()
}

impl Clone for SeriesRef {
    fn clone(&self) -> Self {
        self.if_present(SeriesTable::hold);
        Self { set: Arc::clone(&self.set), ..*self }
    }
}

impl SeriesRef {
    fn if_present(&self, action: fn(&SeriesTable, u32)) {
        let table = read(&self.set.table);
        if table.birth(self.position) == self.birth {
            action(&table, self.position);
        }
    }
}

impl Drop for SeriesRef {
    fn drop(&mut self) {
        self.if_present(SeriesTable::release_hold);
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::write;
    use crate::MetricsCollector;

    #[test]
    fn what_a_thread_remembers_is_recorded_while_the_table_is_locked() {
        let metrics = MetricsCollector::new();
        let jobs = metrics.counter("jobs_total", "Jobs.").labels(["x"]);
        let jobs = jobs.idle_timeout(Duration::from_secs(60)).register().unwrap();
        let held = jobs.with(&["held"]).unwrap();
        let sets = metrics.sets();
        let set = sets.iter().find(|set| set.definition.name == "jobs_total").unwrap();
        let (touched, is_touched) = channel();
        let (may_go_on, go_on) = channel::<()>();
        let (done, is_done) = channel();
        std::thread::scope(|scope| {
            let jobs = &jobs;
            let held = &held;
            scope.spawn(move || {
                jobs.inc(&["known"]).unwrap();
                touched.send(()).unwrap();
                go_on.recv().unwrap();
                jobs.inc(&["known"]).unwrap();
                held.inc();
                done.send(()).unwrap();
            });
            is_touched.recv().unwrap();
            let locked = write(&set.table);
            may_go_on.send(()).unwrap();
            let outcome = is_done.recv_timeout(Duration::from_secs(20));
            drop(locked);
            outcome.expect("a writer waited for the lock");
        });
        assert_eq!((jobs.with(&["known"]).unwrap().get(), held.get()), (2, 1));
    }
}
