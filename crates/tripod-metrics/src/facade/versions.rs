//! Implements the traits of both versions of the facade, 0.25 and 0.24.
//!
//! The versions have types of the same names, but to the compiler they are unrelated. The rest of
//! the recorder sees only a [`Key`], so it exists once.

use super::handle::{Handle, RaisedCounter};
use super::{FacadeRecorder, Kind};
use crate::gauge::Gauge;
use crate::histogram::Histogram;
use crate::summary::Summary;

/// The name and the labels of a series, as a macro of the facade passes them.
pub(super) trait Key {
    fn name(&self) -> &str;
    /// The name and the value of each label.
    fn labels(&self) -> impl Iterator<Item = (&str, &str)>;
    /// The facade's own hash.
    fn hash(&self) -> u64;
    fn to_owned_key(&self) -> OwnedKey;
    /// Keys of different versions are never equal.
    fn equals(&self, other: &OwnedKey) -> bool;
}

/// A copy of a [`Key`], for a cache.
#[derive(Debug)]
pub(super) enum OwnedKey {
    Current(metrics::Key),
    Previous(metrics_0_24::Key),
}

/// Implements the traits of the crate `$facade`, whose keys are stored as `OwnedKey::$variant`.
macro_rules! implement {
    ($facade:ident, $variant:ident) => {
        const _: () = {
            use $facade::{KeyName, Metadata, SharedString, Unit};

            impl Key for $facade::Key {
                fn name(&self) -> &str {
                    self.name()
                }

                fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
                    self.labels().map(|label| (label.key(), label.value()))
                }

                #[inline]
                fn hash(&self) -> u64 {
                    self.get_hash()
                }

                fn to_owned_key(&self) -> OwnedKey {
                    OwnedKey::$variant(self.to_retained())
                }

                #[inline]
                fn equals(&self, other: &OwnedKey) -> bool {
                    matches!(other, OwnedKey::$variant(other) if other == self)
                }
            }

            impl $facade::Recorder for FacadeRecorder {
                fn describe_counter(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
                    let unit = unit.map(|unit| unit.as_str());
                    self.describe(Kind::Counter, name.as_str(), unit, &text);
                }

                fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
                    let unit = unit.map(|unit| unit.as_str());
                    self.describe(Kind::Gauge, name.as_str(), unit, &text);
                }

                fn describe_histogram(
                    &self,
                    name: KeyName,
                    unit: Option<Unit>,
                    text: SharedString,
                ) {
                    let unit = unit.map(|unit| unit.as_str());
                    self.describe(Kind::Histogram, name.as_str(), unit, &text);
                }

                fn register_counter(&self, key: &$facade::Key, _: &Metadata) -> $facade::Counter {
                    match self.handle(Kind::Counter, key) {
                        Handle::Counter(counter) => $facade::Counter::from_arc(counter),
                        _ => $facade::Counter::noop(),
                    }
                }

                fn register_gauge(&self, key: &$facade::Key, _: &Metadata) -> $facade::Gauge {
                    match self.handle(Kind::Gauge, key) {
                        Handle::Gauge(gauge) => $facade::Gauge::from_arc(gauge),
                        _ => $facade::Gauge::noop(),
                    }
                }

                fn register_histogram(
                    &self,
                    key: &$facade::Key,
                    _: &Metadata,
                ) -> $facade::Histogram {
                    match self.handle(Kind::Histogram, key) {
                        Handle::Histogram(histogram) => $facade::Histogram::from_arc(histogram),
                        Handle::Summary(summary) => $facade::Histogram::from_arc(summary),
                        _ => $facade::Histogram::noop(),
                    }
                }
            }

            impl $facade::CounterFn for RaisedCounter {
                #[inline]
                fn increment(&self, value: u64) {
                    self.add(value);
                }

                fn absolute(&self, value: u64) {
                    self.raise_to(value);
                }
            }

            impl $facade::GaugeFn for Gauge {
                fn increment(&self, value: f64) {
                    self.add(value);
                }

                fn decrement(&self, value: f64) {
                    self.sub(value);
                }

                fn set(&self, value: f64) {
                    Gauge::set(self, value);
                }
            }

            impl $facade::HistogramFn for Histogram {
                #[inline]
                fn record(&self, value: f64) {
                    self.observe(value);
                }
            }

            impl $facade::HistogramFn for Summary {
                #[inline]
                fn record(&self, value: f64) {
                    self.observe(value);
                }
            }
        };
    };
}

implement!(metrics, Current);
implement!(metrics_0_24, Previous);
