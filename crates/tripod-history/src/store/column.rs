//! The properties of a series other than its points.

use std::collections::HashSet;
use std::sync::Arc;

use crate::labels::Labels;
use crate::source::is_stale;

/// The kind of a series, which decides which points lower resolutions keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ColumnKind {
    /// Only grows, except for resets: counters, and the buckets, sums and counts of histograms.
    /// Lower resolutions keep the last point of each interval, and the points before and after each
    /// reset.
    Cumulative,
    /// Any series that is not cumulative. Lower resolutions keep the last, the highest and the
    /// lowest point of each interval.
    Gauge,
}

impl ColumnKind {
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Cumulative => 0,
            Self::Gauge => 1,
        }
    }

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Cumulative),
            1 => Some(Self::Gauge),
            _ => None,
        }
    }
}

/// Identifies a series of a [`Store`](super::Store) until it is retired.
///
/// It is not valid in another store, nor after the same directory is reopened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ColumnId {
    pub(super) slot: u32,
    pub(super) generation: u32,
}

/// The labels and the kind of a series. Equal labels share one allocation; see [`Catalog`].
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) labels: Arc<Labels>,
    pub(super) kind: ColumnKind,
}

impl Column {
    /// The address of the labels, as a key for maps. Columns with equal labels have the same key,
    /// as long as one of them is alive.
    pub(super) fn key(&self) -> usize {
        Arc::as_ptr(&self.labels) as usize
    }

    /// The memory of this column's labels if the last of `values` is a stale marker, and
    /// otherwise 0.
    pub(super) fn ended_bytes(&self, values: &[f64]) -> usize {
        if values.last().copied().is_some_and(is_stale) { self.labels.memory_bytes() } else { 0 }
    }
}

/// The series of each slot in a row.
pub(super) type RowLayout = Arc<Vec<Option<Column>>>;

/// All labels in use, without duplicates.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    labels: HashSet<Arc<Labels>>,
}

impl Catalog {
    pub(super) fn intern(&mut self, labels: Labels) -> Arc<Labels> {
        if let Some(known) = self.labels.get(&labels) {
            return Arc::clone(known);
        }
        let labels = Arc::new(labels);
        self.labels.insert(Arc::clone(&labels));
        labels
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.labels.len()
    }

    /// Removes labels that are no longer used elsewhere.
    pub(super) fn purge(&mut self) {
        self.labels.retain(|labels| Arc::strong_count(labels) > 1);
    }
}
