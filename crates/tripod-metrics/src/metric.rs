//! What all metric types have in common.

use crate::counter::{Counter, FloatCounter};
use crate::definition::SeriesType;
use crate::error::LabelError;
use crate::gauge::Gauge;
use crate::histogram::Histogram;
use crate::series::{OwnedCell, SeriesRef, SeriesSet};
use crate::summary::Summary;
use crate::sync::Arc;
use crate::timer::{OUTCOMES, Timer};

/// Marks the types that a [`Family`](crate::Family) can hold.
///
/// It is sealed: the exposition formats support no other types.
#[expect(private_bounds, reason = "the private half seals the trait")]
pub trait Metric: Sealed {}

impl Metric for Counter {}
impl Metric for FloatCounter {}
impl Metric for Gauge {}
impl Metric for Histogram {}
impl Metric for Summary {}
impl Metric for Timer {}

/// The private half of [`Metric`].
pub(crate) trait Sealed: Clone + Send + Sync + 'static {
    /// Whether the metric has one series per outcome.
    const HAS_OUTCOME: bool = false;

    /// Finds or creates the metric with these label values.
    fn find(family: &Arc<SeriesSet>, values: &[&str]) -> Result<Self, LabelError>
    where
        Self: Sized;
}

/// Finds or creates a metric that consists of one series. `make` wraps the series in a handle, or
/// returns `None` if the series has the wrong type.
fn find_one<M>(
    family: &Arc<SeriesSet>,
    values: &[&str],
    make: impl FnOnce(SeriesRef, OwnedCell) -> Option<M>,
) -> Result<M, LabelError> {
    let (held, cell) = family.hold(values)?;
    Ok(make(held, cell).expect("the type of a family matches its metric"))
}

macro_rules! sealed {
    ($metric:ident, $pattern:pat => $argument:expr) => {
        impl Sealed for $metric {
            fn find(family: &Arc<SeriesSet>, values: &[&str]) -> Result<Self, LabelError> {
                find_one(family, values, |held, cell| match cell {
                    $pattern => Some(Self::new($argument, held)),
                    _ => None,
                })
            }
        }
    };
}

sealed!(Counter, OwnedCell::Slot(slot) => slot);
sealed!(FloatCounter, OwnedCell::Slot(slot) => slot);
sealed!(Gauge, OwnedCell::Gauge(bits) => bits);
sealed!(Summary, OwnedCell::Summary(series) => series);

impl Sealed for Histogram {
    fn find(family: &Arc<SeriesSet>, values: &[&str]) -> Result<Self, LabelError> {
        find_one(family, values, |held, cell| match (cell, &held.set.definition.shape) {
            (OwnedCell::Slot(slot), SeriesType::Classic(bounds)) => {
                Some(Self::classic(Arc::clone(bounds), slot, held))
            }
            (OwnedCell::Exponential(series), _) => Some(Self::exponential(series, held)),
            _ => None,
        })
    }
}

impl Sealed for Timer {
    const HAS_OUTCOME: bool = true;

    fn find(family: &Arc<SeriesSet>, values: &[&str]) -> Result<Self, LabelError> {
        let definition = &family.definition;
        let expected = definition.label_names.len() - 1;
        if values.len() != expected {
            let family = definition.name.clone();
            let got = values.len();
            return Err(LabelError::Count { family, expected, got });
        }
        let find = |outcome| Histogram::find(family, &[values, &[outcome]].concat());
        let [completed, cancelled] = OUTCOMES.map(find);
        Ok(Self::new(completed?, cancelled?))
    }
}
