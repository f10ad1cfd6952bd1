//! The numbers of all series at one moment, without their names.
//!
//! A [`Sampler`](crate::Sampler) reads them at every tick, so this has to be cheap. Names are
//! looked up for new series only, or when a caller asks for rates.

mod columns;

use std::time::SystemTime;

use crate::cells::SlotReader;
use crate::samples::{self, Sample, SamplePart};
use crate::series::{Cell, SeriesId, SeriesSet, SeriesView, ValueView};
use crate::snapshot::{self, Kind};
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

/// Which numbers to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanExtent {
    /// Only the values of counters, and the sums and counts of histograms and summaries.
    Cumulative,
    All,
}

impl FamilyScan {
    /// Reads the series of a family, in order of their positions.
    pub(crate) fn new(set: Arc<SeriesSet>, extent: ScanExtent) -> Self {
        let mut series = Vec::new();
        let mut samples = Vec::new();
        if extent == ScanExtent::All || set.definition.kind() != Kind::Gauge {
            let observed = set.ask_observers();
            let mut sums = SlotReader::new(&set.shared.cells);
            let now_ms = set.shared.now_ms();
            let mut from = Some(0);
            while let Some(start) = from {
                sums.forget();
                from = set.visit(start, 256, &observed, |view| {
                    read(&set, &mut sums, &view, now_ms, extent, |sample| samples.push(sample));
                    series.push((view.id, samples.len()));
                });
            }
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

fn read(
    set: &SeriesSet,
    sums: &mut SlotReader<'_>,
    view: &SeriesView<'_>,
    now_ms: u64,
    extent: ScanExtent,
    mut each: impl FnMut(Sample),
) {
    if let (ScanExtent::Cumulative, ValueView::Cell(Cell::Summary(summary))) = (extent, &view.value)
    {
        // Skip the quantiles, which take far longer to compute than everything else.
        let state = summary.distribution.read();
        return samples::each_total(state.sum, state.count(), each);
    }
    let value = snapshot::value(set, sums, view, now_ms);
    samples::for_each(&set.definition.name, &value, |sample| {
        if extent == ScanExtent::All
            || matches!(sample.part, SamplePart::Value | SamplePart::Sum | SamplePart::Count)
        {
            each(sample);
        }
    });
}
