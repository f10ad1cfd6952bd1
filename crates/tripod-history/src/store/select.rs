//! Reads the points for given labels and a time range.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use super::block::{Block, ReadError};
use super::column::Column;
use super::disk::Disk;
use super::span::Span;
use super::tiers::{Points, SourceRanges};
use super::{Store, lock, read};
use crate::labels::Labels;
use crate::matcher::Matcher;
use crate::source::{Point, SelectError, SeriesPoints, Source, is_stale};

/// Why points could not be read.
enum GatherError {
    /// A block was removed or is damaged, so a new plan is needed.
    PlanAgain,
    Select(SelectError),
}

impl From<ReadError> for GatherError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Damaged => Self::PlanAgain,
            ReadError::Io(path, error) => {
                Self::Select(SelectError::Read(format!("{}: {error}", path.display())))
            }
        }
    }
}

impl Source for Store {
    fn select(
        &self,
        matchers: &[Matcher],
        start_ms: i64,
        end_ms: i64,
        step_ms: i64,
    ) -> Result<Vec<SeriesPoints>, SelectError> {
        self.gather(start_ms, end_ms, step_ms, |pieces| {
            let mut selection = ColumnSelection::new(matchers, self.config.select_points_max);
            for piece in pieces {
                selection.points_of(&*self.disk, piece)?;
            }
            Ok(selection.finish())
        })
    }

    fn series(
        &self,
        matchers: &[Matcher],
        start_ms: i64,
        end_ms: i64,
    ) -> Result<Vec<Labels>, SelectError> {
        self.gather(start_ms, end_ms, 0, |pieces| {
            let mut selection = ColumnSelection::new(matchers, usize::MAX);
            for piece in pieces {
                selection.presence_of(&*self.disk, piece)?;
            }
            Ok(selection.finish().into_iter().map(|series| series.labels).collect())
        })
    }
}

impl Store {
    /// Plans which blocks to read, and reads them. If a block turns out to be missing or damaged,
    /// it plans again. Each retry has at least one block less, so this terminates.
    fn gather<T>(
        &self,
        start_ms: i64,
        end_ms: i64,
        step_ms: i64,
        mut gather: impl FnMut(&[SourceRanges]) -> Result<T, GatherError>,
    ) -> Result<T, SelectError> {
        loop {
            let pieces = {
                let tiers = read(&self.tiers);
                let newest = lock(&self.recording).view();
                tiers.plan(&newest, Span::new(start_ms, end_ms), step_ms)
            };
            match gather(&pieces) {
                Ok(answer) => return Ok(answer),
                Err(GatherError::PlanAgain) => {}
                Err(GatherError::Select(error)) => return Err(error),
            }
        }
    }
}

/// The selected columns of a block: the index of each column, and the index of its series in the
/// result.
type Wanted = Rc<[(u32, usize)]>;

struct ColumnSelection<'a> {
    matchers: &'a [Matcher],
    points_max: usize,
    points: usize,
    series: Vec<(Arc<Labels>, Vec<Point>)>,
    /// Each series' index in `series`, or `None` if it does not match, by [`Column::key`]. The keys
    /// stay valid because the blocks keep the labels alive.
    known: HashMap<usize, Option<usize>>,
    /// The selected columns for each list of series, by the address of the list. Nearly all blocks
    /// share one list.
    lists: HashMap<*const Column, Wanted>,
}

impl<'a> ColumnSelection<'a> {
    fn new(matchers: &'a [Matcher], points_max: usize) -> Self {
        Self {
            matchers,
            points_max,
            points: 0,
            series: Vec::new(),
            known: HashMap::new(),
            lists: HashMap::new(),
        }
    }

    /// Returns the index of a column's series, if it is selected.
    fn series_of(&mut self, column: &Column) -> Option<usize> {
        let Self { matchers, series, known, .. } = self;
        *known.entry(column.key()).or_insert_with(|| {
            matchers.iter().all(|matcher| matcher.matches(&column.labels)).then(|| {
                series.push((Arc::clone(&column.labels), Vec::new()));
                series.len() - 1
            })
        })
    }

    fn wanted(&mut self, block: &Block) -> Wanted {
        if let Some(wanted) = self.lists.get(&block.series.as_ptr()) {
            return Rc::clone(wanted);
        }
        let columns = block.series.iter().enumerate();
        let wanted: Wanted = columns
            .filter_map(|(number, column)| Some((number as u32, self.series_of(column)?)))
            .collect();
        self.lists.insert(block.series.as_ptr(), Rc::clone(&wanted));
        wanted
    }

    fn count(&mut self, points: usize) -> Result<(), GatherError> {
        self.points += points;
        if self.points > self.points_max {
            let limit = self.points_max;
            return Err(GatherError::Select(SelectError::TooManyPoints { limit }));
        }
        Ok(())
    }

    fn points_of(&mut self, disk: &dyn Disk, piece: &SourceRanges) -> Result<(), GatherError> {
        match &piece.points {
            Points::Block(block) => self.points_of_block(disk, block, piece),
            Points::Rows(table, rows) => {
                let rows: Vec<_> = rows.iter().filter(|row| piece.takes(row.time_ms)).collect();
                for (slot, column) in table.iter().enumerate() {
                    let Some(series) = column.as_ref().and_then(|own| self.series_of(own)) else {
                        continue;
                    };
                    let before = self.series[series].1.len();
                    self.series[series].1.extend(rows.iter().filter_map(|row| {
                        Some(Point { time_ms: row.time_ms, value: row.get(slot as u32)? })
                    }));
                    self.count(self.series[series].1.len() - before)?;
                }
                Ok(())
            }
        }
    }

    fn points_of_block(
        &mut self,
        disk: &dyn Disk,
        block: &Block,
        piece: &SourceRanges,
    ) -> Result<(), GatherError> {
        let wanted = self.wanted(block);
        let taken: Vec<bool> = block.times.iter().map(|time| piece.takes(*time)).collect();
        // This count assumes that no series has gaps. So the query may refuse a result that would
        // just fit, but never reads more than the limit.
        self.count(wanted.len() * taken.iter().filter(|taken| **taken).count())?;
        let columns: Vec<u32> = wanted.iter().map(|(column, _)| *column).collect();
        let mut places = wanted.iter();
        block.read(disk, &columns, |_, presence, values| {
            let Some((_, series)) = places.next() else { return };
            let points = presence.rows().zip(values).filter(|(row, _)| taken[*row]);
            self.series[*series].1.extend(
                points.map(|(row, value)| Point { time_ms: block.times[row], value: *value }),
            );
        })?;
        Ok(())
    }

    /// Finds the series that have a point in `piece`. Unlike [`ColumnSelection::points_of`], it
    /// decodes no values from a block, and stores one placeholder point for each series that it
    /// finds there.
    fn presence_of(&mut self, disk: &dyn Disk, piece: &SourceRanges) -> Result<(), GatherError> {
        let Points::Block(block) = &piece.points else { return self.points_of(disk, piece) };
        let wanted = self.wanted(block);
        let taken: Vec<bool> = block.times.iter().map(|time| piece.takes(*time)).collect();
        let point = Point { time_ms: block.times[0], value: 0.0 };
        if taken.iter().all(|taken| *taken) {
            // Every column has a point.
            wanted.iter().for_each(|(_, series)| self.series[*series].1 = vec![point]);
            return Ok(());
        }
        let columns: Vec<u32> = wanted.iter().map(|(column, _)| *column).collect();
        let mut places = wanted.iter();
        block.read_presence(disk, &columns, |_, presence| {
            let Some((_, series)) = places.next() else { return };
            if presence.rows().any(|row| taken[row]) {
                self.series[*series].1 = vec![point];
            }
        })?;
        Ok(())
    }

    fn finish(self) -> Vec<SeriesPoints> {
        let found = self.series.into_iter().filter(|(_, points)| !points.is_empty());
        let mut series: Vec<_> = found
            .map(|(labels, points)| SeriesPoints {
                labels: Labels::clone(&labels),
                points: ascending(points),
            })
            .collect();
        series.sort_by(|one, other| one.labels.cmp(&other.labels));
        series
    }
}

/// Sorts points by time. A series that was retired and registered again within one tick has a
/// marker and a value at the same time; the value is kept.
fn ascending(mut points: Vec<Point>) -> Vec<Point> {
    if !points.is_sorted_by(|one, next| one.time_ms < next.time_ms) {
        points.sort_by_key(|point| (point.time_ms, is_stale(point.value)));
        points.dedup_by_key(|point| point.time_ms);
    }
    points
}
