//! Derives lower resolutions.
//!
//! Time is divided into intervals that end at multiples of the step, so a point at exactly such a
//! time is the last of its interval. These points are kept, with their original value and time:
//! - of each series, the last point of each interval, and a stale marker after it;
//! - of a gauge, also the highest and the lowest point of each interval. So no peak and no dip is
//!   lost;
//! - of a cumulative series, also its first point, the points before and after each reset, and the
//!   points around a marker. So the increase between any two kept points is preserved.
//!
//! The rows of an interval are complete when a row of another interval arrives.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use super::column::{Column, ColumnKind, RowLayout};
use super::row::{Row, Rows};
use super::span::{Span, without_holes};
use crate::source::is_stale;

#[derive(Debug)]
pub(super) struct Downsampler {
    step_ms: i64,
    /// The current interval.
    interval: Option<i64>,
    states: Vec<State>,
    table: RowLayout,
    slots: HashMap<usize, u32>,
    free: Vec<u32>,
    /// The number of calls of [`Downsampler::drain`], which is used to detect series that have
    /// ended.
    drains: u64,
    /// Points of this interval that are certain to be kept.
    kept: Vec<(i64, u32, f64)>,
    out: Vec<Arc<Row>>,
}

#[derive(Debug, Clone)]
struct State {
    kind: ColumnKind,
    last: Option<(i64, f64)>,
    /// Whether `last` is already in `kept`.
    last_kept: bool,
    /// The lowest and the highest point of a gauge in this interval.
    extremes: Option<[(i64, f64); 2]>,
    marker_ms: Option<i64>,
    /// Whether a marker has ended the series.
    ended: bool,
    drains: u64,
}

impl State {
    fn new(kind: ColumnKind, drains: u64) -> Self {
        Self {
            kind,
            last: None,
            last_kept: true,
            extremes: None,
            marker_ms: None,
            ended: false,
            drains,
        }
    }

    /// Takes the next point of the series. Calls `keep` for each point that is now certain to be
    /// kept.
    fn push(&mut self, time_ms: i64, value: f64, mut keep: impl FnMut(i64, f64)) {
        if is_stale(value) {
            if self.last.is_some_and(|(last_ms, _)| last_ms == time_ms) && !self.ended {
                // The series was retired and registered again within one tick.
                return;
            }
            self.marker_ms = Some(time_ms);
            self.ended = true;
            return;
        }
        let marker_ms = self.marker_ms.take();
        let mut kept = false;
        if self.kind == ColumnKind::Cumulative {
            let reset = self.last.is_none_or(|(_, last)| value < last);
            if reset || self.ended {
                if let Some((time_ms, last)) = self.last
                    && !self.last_kept
                {
                    keep(time_ms, last);
                }
                if let Some(marker_ms) = marker_ms {
                    keep(marker_ms, crate::source::STALE_NAN);
                }
                keep(time_ms, value);
                kept = true;
            }
        } else if !value.is_nan() {
            let [lowest, highest] = self.extremes.get_or_insert([(time_ms, value); 2]);
            if value < lowest.1 {
                *lowest = (time_ms, value);
            } else if value > highest.1 {
                *highest = (time_ms, value);
            }
        }
        self.last = Some((time_ms, value));
        self.last_kept = kept;
        self.ended = false;
    }

    /// Ends an interval, and passes the remaining points to `keep`.
    fn close(&mut self, mut keep: impl FnMut(i64, f64)) {
        if let Some((time_ms, last)) = self.last
            && !self.last_kept
        {
            if let Some([lowest, highest]) = self.extremes.take() {
                if lowest.1.total_cmp(&last).is_ne() && lowest != highest {
                    keep(lowest.0, lowest.1);
                }
                if highest.1.total_cmp(&last).is_ne() {
                    keep(highest.0, highest.1);
                }
            }
            keep(time_ms, last);
        }
        if let Some(marker_ms) = self.marker_ms.take() {
            keep(marker_ms, crate::source::STALE_NAN);
        }
        self.last_kept = true;
    }
}

impl Downsampler {
    pub(super) fn new(step_ms: i64) -> Self {
        Self {
            step_ms,
            interval: None,
            states: Vec::new(),
            table: RowLayout::default(),
            slots: HashMap::new(),
            free: Vec::new(),
            drains: 0,
            kept: Vec::new(),
            out: Vec::new(),
        }
    }

    /// The time range of the whole intervals that contain the rows from `first_ms` to `last_ms`.
    pub(super) fn covers(step_ms: i64, first_ms: i64, last_ms: i64) -> Span {
        let end = |time_ms| interval(step_ms, time_ms).saturating_add(1).saturating_mul(step_ms);
        Span::new(
            end(first_ms).saturating_sub(step_ms - 1).min(first_ms),
            end(last_ms).max(last_ms),
        )
    }

    /// Takes rows, in the order in which they were recorded.
    pub(super) fn feed(&mut self, rows: &Rows) {
        let slots = self.slots_of(&rows.table);
        for row in &rows.rows {
            let interval = interval(self.step_ms, row.time_ms);
            match self.interval {
                Some(current) if current == interval => {}
                Some(current) => {
                    self.close();
                    if interval < current {
                        // The time went back, so earlier points are not comparable.
                        self.states.iter_mut().for_each(|state| state.last = None);
                    }
                }
                None => {}
            }
            self.interval = Some(interval);
            let states = &mut self.states;
            let kept = &mut self.kept;
            row.for_each(|slot, value| {
                let own = slots[slot as usize];
                if let Some(state) = states.get_mut(own as usize) {
                    state.push(row.time_ms, value, |time, value| kept.push((time, own, value)));
                }
            });
        }
    }

    /// Maps each slot of `table` to this downsampler's slot for the same series. An empty slot maps
    /// to `u32::MAX`.
    fn slots_of(&mut self, table: &RowLayout) -> Vec<u32> {
        table.iter().map(|column| column.as_ref().map_or(u32::MAX, |own| self.slot(own))).collect()
    }

    fn slot(&mut self, column: &Column) -> u32 {
        if let Some(&slot) = self.slots.get(&column.key()) {
            self.states[slot as usize].drains = self.drains;
            return slot;
        }
        let table = Arc::make_mut(&mut self.table);
        let state = State::new(column.kind, self.drains);
        let slot = match self.free.pop() {
            Some(slot) => {
                table[slot as usize] = Some(column.clone());
                self.states[slot as usize] = state;
                slot
            }
            None => {
                table.push(Some(column.clone()));
                self.states.push(state);
                self.states.len() as u32 - 1
            }
        };
        self.slots.insert(column.key(), slot);
        slot
    }

    /// Ends the current interval: its points become rows.
    fn close(&mut self) {
        let mut by_time: BTreeMap<i64, Vec<(u32, f64)>> = BTreeMap::new();
        for (time_ms, slot, value) in self.kept.drain(..) {
            by_time.entry(time_ms).or_default().push((slot, value));
        }
        for (slot, state) in self.states.iter_mut().enumerate() {
            state.close(|time_ms, value| {
                by_time.entry(time_ms).or_default().push((slot as u32, value));
            });
        }
        let width = self.states.len();
        let rows = by_time.into_iter().map(|(time, entries)| Row::new(time, width, &entries));
        self.out.extend(rows.map(Arc::new));
    }

    /// The time ranges, in whole intervals, of the rows that were fed to this downsampler but not
    /// yet drained.
    pub(super) fn pending(&self) -> Vec<Span> {
        let closed = without_holes(self.out.iter().map(|row| row.time_ms), self.step_ms);
        let closed = closed.iter().map(|span| Self::covers(self.step_ms, span.from_ms, span.to_ms));
        let current = self.interval.map(|interval| {
            let end_ms = interval.saturating_add(1).saturating_mul(self.step_ms);
            Span::new(end_ms.saturating_sub(self.step_ms - 1), end_ms)
        });
        closed.chain(current).collect()
    }

    /// The time of the oldest row not yet drained.
    pub(super) fn waiting_since(&self) -> Option<i64> {
        self.out.first().map(|row| row.time_ms)
    }

    pub(super) fn waiting_rows(&self) -> usize {
        self.out.len()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.out.iter().map(|row| row.bytes()).sum()
    }

    /// Returns the completed rows. The current interval stays.
    pub(super) fn drain(&mut self) -> Rows {
        let rows = Rows { table: Arc::clone(&self.table), rows: std::mem::take(&mut self.out) };
        self.drains += 1;
        self.forget_ended();
        rows
    }

    /// Frees the slots of series that have not been fed to this downsampler during the last few
    /// drains.
    fn forget_ended(&mut self) {
        let gone = |state: &State| {
            state.drains + 2 < self.drains && state.last_kept && state.marker_ms.is_none()
        };
        // Kept points that are not in a row yet still refer to their slots.
        let in_use: HashSet<u32> = self.kept.iter().map(|(_, slot, _)| *slot).collect();
        let slots: Vec<_> = self
            .slots
            .iter()
            .filter(|(_, slot)| gone(&self.states[**slot as usize]) && !in_use.contains(*slot))
            .map(|(key, slot)| (*key, *slot))
            .collect();
        if slots.is_empty() {
            return;
        }
        let table = Arc::make_mut(&mut self.table);
        for (key, slot) in slots {
            self.slots.remove(&key);
            table[slot as usize] = None;
            // An unused slot must not produce points.
            self.states[slot as usize] = State::new(ColumnKind::Gauge, self.drains);
            self.free.push(slot);
        }
    }
}

fn interval(step_ms: i64, time_ms: i64) -> i64 {
    time_ms.saturating_sub(1).div_euclid(step_ms)
}

#[cfg(test)]
mod tests;
