//! The newest rows, and the slots of the series in them.
//!
//! Everything is protected by the lock that [`append`](super::Store::append) takes. So nothing here
//! reads files, compresses data, or takes longer than copying the values.
//!
//! Rows are in order of time. A tick that is not later than the newest one is dropped and counted,
//! unless the clock has gone back by more than [`JUMP_MS`]. Then the clock was probably corrected,
//! and the tick begins a new sequence. Where sequences overlap in time, the newer one applies.
//!
//! The slot of a retired series is reused only after every row that uses it is gone; until then it
//! is in `limbo`.

use std::collections::HashMap;
use std::sync::Arc;

use super::column::{Column, ColumnId, ColumnKind, RowLayout};
use super::row::{Row, Rows};
use crate::labels::Labels;
use crate::source::STALE_NAN;

/// If the clock goes back by up to this much, new rows are refused until it has caught up. After a
/// larger jump, recording continues at the earlier time.
const JUMP_MS: i64 = 60_000;

/// Why [`Store::append`](super::Store::append) refused a tick. The store remains usable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The time of the tick is not later than the time of the newest tick.
    #[error("the tick at {time_ms} ms is not later than the previous one, at {newest_ms} ms")]
    NotAfter {
        /// The time of the tick.
        time_ms: i64,
        /// The time of the newest tick.
        newest_ms: i64,
    },
    /// Rows that are not in a block yet fill the memory limit: `maintain` is not called, or too
    /// slow.
    #[error("ticks that are not in a block yet take {bytes} bytes; the limit is {limit_bytes}")]
    OverMemory {
        /// The memory that these rows take.
        bytes: usize,
        /// The configured `memory_bytes_max`.
        limit_bytes: usize,
    },
}

/// The counters of a [`Recording`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AppendCounters {
    pub(super) ticks: u64,
    pub(super) samples: u64,
    pub(super) ticks_dropped: u64,
    pub(super) samples_of_retired: u64,
    pub(super) clock_jumps: u64,
}

#[derive(Debug, Default)]
pub(super) struct Recording {
    table: RowLayout,
    generations: Vec<u32>,
    by_labels: HashMap<Arc<Labels>, ColumnId>,
    free: Vec<u32>,
    limbo: Vec<u32>,
    rows: Vec<Arc<Row>>,
    /// The stale markers of the series that were retired since the newest tick. The markers have a
    /// later time than that tick.
    markers: Option<Markers>,
    rows_bytes: usize,
    /// The time of the newest row, even if that is already in a block.
    newest_ms: Option<i64>,
    entries: Vec<(u32, f64)>,
    pub(super) counts: AppendCounters,
}

#[derive(Debug)]
struct Markers {
    time_ms: i64,
    entries: Vec<(u32, f64)>,
}

impl Markers {
    fn row(&self, width: usize) -> Row {
        Row::new(self.time_ms, width, &self.entries)
    }
}

/// The position up to which a [`Recording`] was copied, for [`Recording::forget`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    rows: usize,
    limbo: usize,
}

impl Recording {
    /// Returns the slot of a series, assigning one if necessary.
    pub(super) fn column(&mut self, labels: Arc<Labels>, kind: ColumnKind) -> ColumnId {
        if let Some(known) = self.by_labels.get(&labels) {
            return *known;
        }
        let table = Arc::make_mut(&mut self.table);
        let column = Some(Column { labels: Arc::clone(&labels), kind });
        let slot = match self.free.pop() {
            Some(slot) => {
                table[slot as usize] = column;
                slot
            }
            None => {
                table.push(column);
                self.generations.push(0);
                table.len() as u32 - 1
            }
        };
        let id = ColumnId { slot, generation: self.generations[slot as usize] };
        self.by_labels.insert(labels, id);
        id
    }

    pub(super) fn columns(&self) -> usize {
        self.by_labels.len()
    }

    /// The memory of the rows.
    pub(super) fn bytes(&self) -> usize {
        let markers = self.markers.as_ref().map_or(0, |markers| markers.entries.len() * 16);
        self.rows_bytes + markers
    }

    pub(super) fn row_count(&self) -> usize {
        self.rows.len() + usize::from(self.markers.is_some())
    }

    fn is_current(&self, id: ColumnId) -> bool {
        self.generations.get(id.slot as usize) == Some(&id.generation)
    }

    pub(super) fn append(
        &mut self,
        time_ms: i64,
        points: &[(ColumnId, f64)],
        limit_bytes: usize,
    ) -> Result<(), AppendError> {
        if let Err(error) = self.admit(time_ms, limit_bytes) {
            self.counts.ticks_dropped += 1;
            return Err(error);
        }
        self.entries.clear();
        match self.markers.take() {
            // The series ended at the time of this tick, so they share a row.
            Some(markers) if markers.time_ms == time_ms => {
                self.entries.extend_from_slice(&markers.entries);
            }
            Some(markers) => self.push(markers.row(self.table.len())),
            None => {}
        }
        let mut entries = std::mem::take(&mut self.entries);
        let markers = entries.len();
        entries.extend(
            points
                .iter()
                .filter(|(id, _)| self.is_current(*id))
                .map(|(id, value)| (id.slot, *value)),
        );
        let taken = entries.len() - markers;
        self.counts.ticks += 1;
        self.counts.samples += taken as u64;
        self.counts.samples_of_retired += (points.len() - taken) as u64;
        if !entries.is_empty() {
            self.push(Row::new(time_ms, self.table.len(), &entries));
        }
        self.entries = entries;
        Ok(())
    }

    fn admit(&mut self, time_ms: i64, limit_bytes: usize) -> Result<(), AppendError> {
        let bytes = self.bytes();
        if bytes >= limit_bytes {
            return Err(AppendError::OverMemory { bytes, limit_bytes });
        }
        let Some(newest_ms) = self.newest_ms else { return Ok(()) };
        // Waiting markers have a time after the newest row. If this tick is earlier than that time,
        // the markers are moved to the time of the tick, so they are not lost.
        if time_ms > newest_ms {
            if let Some(markers) = &mut self.markers {
                markers.time_ms = markers.time_ms.min(time_ms);
            }
            return Ok(());
        }
        if newest_ms.saturating_sub(time_ms) <= JUMP_MS {
            return Err(AppendError::NotAfter { time_ms, newest_ms });
        }
        self.counts.clock_jumps += 1;
        Ok(())
    }

    fn push(&mut self, row: Row) {
        self.newest_ms = Some(row.time_ms);
        self.rows_bytes += row.bytes();
        self.rows.push(Arc::new(row));
    }

    /// Ends a series with a marker at `time_ms`, or 1 ms after the newest row if that is later.
    pub(super) fn retire(&mut self, id: ColumnId, time_ms: i64) -> bool {
        if !self.is_current(id) {
            return false;
        }
        let earliest =
            self.newest_ms.map_or(time_ms, |newest| newest.saturating_add(1).max(time_ms));
        let markers =
            self.markers.get_or_insert_with(|| Markers { time_ms: earliest, entries: Vec::new() });
        markers.entries.push((id.slot, STALE_NAN));
        if let Some(column) = &self.table[id.slot as usize] {
            self.by_labels.remove(&column.labels);
        }
        self.generations[id.slot as usize] = id.generation.wrapping_add(1);
        self.limbo.push(id.slot);
        true
    }

    /// Ends a series of an earlier process with a marker.
    pub(super) fn end(&mut self, Column { labels, kind }: Column, time_ms: i64) {
        let id = self.column(labels, kind);
        self.retire(id, time_ms);
    }

    /// Copies the rows, and the markers that wait for the next tick.
    pub(super) fn view(&self) -> Rows {
        let mut rows = self.rows.clone();
        rows.extend(self.markers.as_ref().map(|markers| Arc::new(markers.row(self.table.len()))));
        Rows { table: Arc::clone(&self.table), rows }
    }

    /// Copies the rows that can no longer change, for a block.
    pub(super) fn sealed(&mut self, with_markers: bool) -> (Rows, Mark) {
        if with_markers && let Some(markers) = self.markers.take() {
            self.push(markers.row(self.table.len()));
        }
        // A retired slot whose marker is not in a row yet must stay in `limbo`.
        let waiting = self.markers.as_ref().map_or(0, |markers| markers.entries.len());
        let rows = Rows { table: Arc::clone(&self.table), rows: self.rows.clone() };
        (rows, Mark { rows: self.rows.len(), limbo: self.limbo.len() - waiting })
    }

    /// Removes the copied rows, which are in a block now, and returns them so that the caller frees
    /// them outside of the lock.
    pub(super) fn forget(&mut self, mark: Mark) -> Vec<Arc<Row>> {
        let gone: Vec<_> = self.rows.drain(..mark.rows).collect();
        self.rows_bytes -= gone.iter().map(|row| row.bytes()).sum::<usize>();
        if mark.limbo > 0 {
            let table = Arc::make_mut(&mut self.table);
            for slot in self.limbo.drain(..mark.limbo) {
                table[slot as usize] = None;
                self.free.push(slot);
            }
        }
        gone
    }
}

#[cfg(test)]
mod tests;
