//! Assigns the numbers of each successive scan to the columns of a reader. The reader is the
//! history or the live stream.
//!
//! Names and labels are looked up only for new series.

use std::collections::HashMap;

use tripod_frames::Number;

use super::{FamilyScan, Scan};
use crate::definition::Definition;
use crate::samples::{Sample, SamplePart};
use crate::series::SeriesId;

/// A reader that has a column for each number of a series.
pub(crate) trait ColumnReader {
    type Column: Copy;

    /// Begins a column; `None` if there is no room for it yet.
    fn open(
        &mut self,
        family: &Definition,
        labels: &[(String, String)],
        sample: Sample,
    ) -> Option<Self::Column>;

    fn retire(&mut self, column: Self::Column);

    fn write(&mut self, column: Self::Column, number: Number);
}

/// The columns that a reader has opened.
#[derive(Debug)]
pub(crate) struct Columns<C> {
    constant_labels: Vec<(String, String)>,
    /// The known series of each family, by the family's ID. The series are in order of their
    /// positions.
    families: HashMap<u64, Vec<Known<C>>>,
}

/// A series that has columns.
#[derive(Debug)]
struct Known<C> {
    id: SeriesId,
    columns: Box<[(SamplePart, C)]>,
}

impl<C: Copy> Columns<C> {
    pub(crate) fn new(constant_labels: &[(String, String)]) -> Self {
        Self { constant_labels: constant_labels.to_vec(), families: HashMap::new() }
    }

    /// Writes all numbers of a scan, and opens and retires columns as series come and go.
    pub(crate) fn follow(&mut self, scan: &Scan, reader: &mut impl ColumnReader<Column = C>) {
        scan.families.iter().for_each(|family| self.follow_family(family, reader));
    }

    /// Forgets all columns, and returns them.
    #[cfg(feature = "history")]
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = C> {
        let series = self.families.drain().flat_map(|(_, known)| known);
        series.flat_map(|known| known.columns).map(|(_, column)| column)
    }

    fn follow_family(&mut self, family: &FamilyScan, reader: &mut impl ColumnReader<Column = C>) {
        let known = self.families.entry(family.set.id()).or_default();
        // Retire ended series first, since a new series may have the same labels now.
        retire_ended(known, family, reader);
        if known.len() < family.len() {
            let mut old = std::mem::take(known).into_iter().peekable();
            let mut known_as = |id| old.next_if(|own| own.id == id);
            let series = family.iter().map(|(id, _)| id);
            *known = series
                .map(|id| known_as(id).unwrap_or_else(|| Known { id, columns: Box::default() }))
                .collect();
        }
        for (known, (id, samples)) in known.iter_mut().zip(family.iter()) {
            let parts = known.columns.iter().map(|(part, _)| *part);
            if !parts.eq(samples.iter().map(|sample| sample.part)) {
                let Some(own) = family.set.labels(id) else { continue };
                let labels = [&self.constant_labels[..], &own].concat();
                known.register(&family.set.definition, &labels, samples, reader);
            }
            for ((_, column), sample) in known.columns.iter().zip(samples) {
                reader.write(*column, sample.number);
            }
        }
    }
}

/// Retires the columns of each `known` series that is missing from the scan of its family, and
/// forgets that series.
fn retire_ended<R: ColumnReader>(
    known: &mut Vec<Known<R::Column>>,
    family: &FamilyScan,
    reader: &mut R,
) {
    let mut series = family.iter().map(|(id, _)| id).peekable();
    known.retain(|own| {
        while series.next_if(|id| id.position < own.id.position).is_some() {}
        let is_there = series.peek() == Some(&own.id);
        if !is_there {
            own.columns.iter().for_each(|(_, column)| reader.retire(*column));
        }
        is_there
    });
}

impl<C: Copy> Known<C> {
    /// Gives each sample a column, and stops at the first sample that the reader refuses. The
    /// samples of a series can change: an exponential histogram gets further buckets for extreme
    /// values.
    fn register(
        &mut self,
        family: &Definition,
        labels: &[(String, String)],
        samples: &[Sample],
        reader: &mut impl ColumnReader<Column = C>,
    ) {
        let mut before = std::mem::take(&mut self.columns).into_vec();
        let column_of =
            |sample: &Sample| match before.iter().position(|(own, _)| *own == sample.part) {
                Some(place) => Some(before.swap_remove(place)),
                None => Some((sample.part, reader.open(family, labels, *sample)?)),
            };
        self.columns = samples.iter().map_while(column_of).collect();
        before.iter().for_each(|(_, column)| reader.retire(*column));
    }
}
