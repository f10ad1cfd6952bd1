//! The numbers of all series at one moment, without their names.
//!
//! A [`Sampler`](crate::Sampler) reads them at every tick, so this has to be cheap. Names are
//! looked up for new series only.

mod columns;

use std::time::SystemTime;

use crate::cells::SlotReader;
use crate::samples::{self, Sample};
use crate::series::{SeriesId, SeriesSet};
use crate::snapshot;
use crate::sync::Arc;
pub(crate) use columns::{ColumnReader, Columns};

/// The numbers of all series.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) time: SystemTime,
    /// All families, sorted by name, including families without series.
    pub(crate) families: Vec<FamilyScan>,
}

/// The numbers of one family.
#[derive(Debug)]
pub(crate) struct FamilyScan {
    pub(crate) set: Arc<SeriesSet>,
    /// The ID of each series, and the index in `samples` at which its samples end.
    series: Vec<(SeriesId, usize)>,
    samples: Vec<Sample>,
}

impl FamilyScan {
    /// Reads the series of a family, in order of their positions.
    pub(crate) fn new(set: Arc<SeriesSet>) -> Self {
        let mut series = Vec::new();
        let mut samples = Vec::new();
        let observed = set.ask_observers();
        let mut sums = SlotReader::new(&set.shared.cells);
        let now_ms = set.shared.now_ms();
        let mut from = Some(0);
        while let Some(start) = from {
            sums.forget();
            from = set.visit(start, 256, &observed, |view| {
                let value = snapshot::value(&set, &mut sums, &view, now_ms);
                samples::for_each(&set.definition.name, &value, |sample| samples.push(sample));
                series.push((view.id, samples.len()));
            });
        }
        Self { set, series, samples }
    }

    fn len(&self) -> usize {
        self.series.len()
    }

    /// The series and their numbers, in order of their positions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SeriesId, &[Sample])> {
        let mut start = 0;
        self.series.iter().map(move |(id, end)| {
            let own = &self.samples[start..*end];
            start = *end;
            (*id, own)
        })
    }
}
