//! Gauges: numbers that go up and down.
//!
//! The cell holds the bits of an `f64`, and any thread may access it at any time. All accesses are
//! `Relaxed`, because the number is independent of other memory.

use crate::series::SeriesRef;
use crate::sync::{Arc, AtomicU64, Ordering};

/// A number that goes up and down, an `f64`.
///
/// Cheap to clone; clones share one number, which starts at 0. Any `f64` is allowed, including NaN
/// and the infinities. [`set`](Self::set) is one atomic store. The other updates retry if another
/// thread interferes, and lose nothing.
///
/// To export a value that is stored elsewhere, use
/// [`Family::set_observer`](crate::Family::set_observer).
///
/// # Examples
/// ```
/// # use tripod_metrics::MetricsCollector;
/// let metrics = MetricsCollector::new();
/// let open = metrics.register_gauge("connections_open", "Connections open now.")?;
/// open.set(10.0);
/// open.sub(3.0);
/// assert_eq!(open.get(), 7.0);
/// # Ok::<(), tripod_metrics::RegisterError>(())
/// ```
#[derive(Clone)]
pub struct Gauge {
    bits: Arc<AtomicU64>,
    /// Keeps the series from being removed.
    held: SeriesRef,
}

impl Gauge {
    pub(crate) fn new(bits: Arc<AtomicU64>, held: SeriesRef) -> Self {
        Self { bits, held }
    }

    /// Sets the number to `value`.
    #[inline]
    pub fn set(&self, value: f64) {
        self.bits.store(value.to_bits(), Ordering::Relaxed);
    }

    /// Adds one.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// let connections = metrics.register_gauge("connections", "Open connections.")?;
    /// connections.inc();
    /// connections.inc();
    /// connections.dec();
    /// assert_eq!(connections.get(), 1.0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn inc(&self) {
        self.add(1.0);
    }

    /// Subtracts one.
    pub fn dec(&self) {
        self.sub(1.0);
    }

    /// Adds `amount`, which may be negative.
    pub fn add(&self, amount: f64) {
        self.held.set.note_summed();
        update(&self.bits, |value| value + amount);
    }

    /// Subtracts `amount`, which may be negative.
    pub fn sub(&self, amount: f64) {
        self.add(-amount);
    }

    /// Returns the current number.
    #[must_use]
    pub fn get(&self) -> f64 {
        f64::from_bits(self.bits.load(Ordering::Relaxed))
    }
}

/// Changes the number in `bits`, and retries if another thread interferes.
pub(crate) fn update(bits: &AtomicU64, change: impl Fn(f64) -> f64) {
    let mut current = bits.load(Ordering::Relaxed);
    loop {
        let changed = change(f64::from_bits(current)).to_bits();
        let swapped =
            bits.compare_exchange_weak(current, changed, Ordering::Relaxed, Ordering::Relaxed);
        match swapped {
            Ok(_) => return,
            Err(newer) => current = newer,
        }
    }
}

impl std::fmt::Debug for Gauge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Gauge").field(&self.get()).finish()
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use crate::MetricsCollector;

    fn gauge() -> super::Gauge {
        MetricsCollector::new().gauge("level", "Level.").register().unwrap().plain()
    }

    #[test]
    fn loses_nothing_when_many_threads_add_and_subtract() {
        let gauge = gauge();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..10_000 {
                        gauge.add(3.0);
                        gauge.sub(1.0);
                    }
                });
            }
        });
        assert_eq!(gauge.get(), 80_000.0);
    }
}
