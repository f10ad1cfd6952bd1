//! What a handle of the facade points to.

use std::sync::Arc;

use super::Kind;
use crate::counter::Counter;
use crate::definition::SeriesType;
use crate::gauge::Gauge;
use crate::histogram::Histogram;
use crate::series::{OwnedCell, SeriesRef};
use crate::summary::Summary;
use crate::sync::{Mutex, lock};

/// A handle to a series, which keeps the series from being removed.
#[derive(Debug, Clone)]
pub(super) enum Handle {
    Counter(Arc<RaisedCounter>),
    Gauge(Arc<Gauge>),
    Histogram(Arc<Histogram>),
    Summary(Arc<Summary>),
    Refused(Kind),
}

impl Handle {
    pub(super) fn new(held: SeriesRef, cell: OwnedCell, raising: &Arc<Mutex<()>>) -> Self {
        match (cell, &held.set.definition.shape) {
            (OwnedCell::Slot(slot), SeriesType::Classic(bounds)) => {
                Self::Histogram(Arc::new(Histogram::classic(Arc::clone(bounds), slot, held)))
            }
            (OwnedCell::Slot(slot), _) => {
                let raising = Arc::clone(raising);
                Self::Counter(Arc::new(RaisedCounter {
                    counter: Counter::new(slot, held),
                    raising,
                }))
            }
            (OwnedCell::Gauge(bits), _) => Self::Gauge(Arc::new(Gauge::new(bits, held))),
            (OwnedCell::Exponential(series), _) => {
                Self::Histogram(Arc::new(Histogram::exponential(series, held)))
            }
            (OwnedCell::Summary(series), _) => Self::Summary(Arc::new(Summary::new(series, held))),
        }
    }

    #[inline]
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Counter(_) => Kind::Counter,
            Self::Gauge(_) => Kind::Gauge,
            Self::Histogram(_) | Self::Summary(_) => Kind::Histogram,
            Self::Refused(kind) => *kind,
        }
    }
}

/// A counter that can also be raised to a given value.
#[derive(Debug)]
pub(super) struct RaisedCounter {
    counter: Counter,
    raising: Arc<Mutex<()>>,
}

impl RaisedCounter {
    #[inline]
    pub(super) fn add(&self, value: u64) {
        self.counter.add(value);
    }

    /// Raises the counter to `value` by reading it and adding the difference. An increment between
    /// these two steps counts as if it came after both.
    pub(super) fn raise_to(&self, value: u64) {
        let _raising = lock(&self.raising);
        let missing = value.saturating_sub(self.counter.get());
        if missing > 0 {
            self.counter.add(missing);
        }
    }
}
