//! The value of an observed series.

/// The result of an observer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum ObserverReading {
    /// A count, for a counter.
    Count(u64),
    /// A number, for a float counter or a gauge.
    Value(f64),
}
