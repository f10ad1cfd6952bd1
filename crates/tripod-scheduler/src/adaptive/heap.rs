//! How much heap the next task of a kind will need.
//!
//! The [`Learner`](super::Learner) is made for commands, which are killed if they outgrow their reservation: it adds 50
//! MiB, and never forgets a peak. A task that outgrows its reservation only waits, and a service runs for months. So this
//! forecast has no margin, rises at once, and fades.

/// After each task that needs less, the forecast falls by this part of the difference.
const FADES_BY: f64 = 1.0 / 16.0;
/// By how many doublings an input may be larger than all before, for a forecast from them.
const REACH: usize = 2;

/// Forecasts by the size of the input.
#[derive(Debug)]
pub(crate) struct HeapForecast {
    /// The bytes of tasks without a size.
    plain: Option<f64>,
    /// Bytes for each byte of input, by the binary logarithm of its size.
    by_size: [Option<f64>; 64],
}

impl Default for HeapForecast {
    fn default() -> Self {
        Self { plain: None, by_size: [None; 64] }
    }
}

impl HeapForecast {
    /// `None` if no similar task has ended.
    pub(crate) fn bytes(&self, size_bytes: Option<u64>) -> Option<u64> {
        let Some(size_bytes) = size_bytes.filter(|bytes| *bytes > 0) else {
            return self.plain.map(|bytes| bytes as u64);
        };
        let (smaller, larger) = self.by_size.split_at(size_bytes.ilog2() as usize);
        let near = larger.iter().take(1).chain(smaller.iter().rev().take(REACH)).chain(larger);
        near.flatten().next().map(|factor| (factor * size_bytes as f64) as u64)
    }

    /// Learns from a task. The peak of one that still runs or was stopped is a lower bound, which can only raise a forecast.
    pub(crate) fn note(&mut self, size_bytes: Option<u64>, peak_bytes: u64, is_lower_bound: bool) {
        let (known, new) = match size_bytes.filter(|bytes| *bytes > 0) {
            Some(bytes) => {
                (&mut self.by_size[bytes.ilog2() as usize], peak_bytes as f64 / bytes as f64)
            }
            None => (&mut self.plain, peak_bytes as f64),
        };
        *known = match *known {
            Some(old) if new > old => Some(new),
            old if is_lower_bound => old,
            old => Some(old.map_or(new, |old| old - (old - new) * FADES_BY)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_counts_at_once_and_fades_but_not_by_stopped_tasks() {
        let mut forecast = HeapForecast::default();
        forecast.note(None, 5, true);
        assert_eq!(forecast.bytes(None), None);
        forecast.note(None, 100, false);
        forecast.note(None, 1700, true);
        forecast.note(None, 0, true);
        assert_eq!(forecast.bytes(None), Some(1700));
        forecast.note(Some(0), 100, false);
        assert_eq!(forecast.bytes(None), Some(1600));
        (0..200).for_each(|_| forecast.note(None, 100, false));
        assert_eq!(forecast.bytes(None), Some(100));
    }

    #[test]
    fn a_size_is_compared_with_similar_ones_and_a_far_larger_one_is_unknown() {
        let mut forecast = HeapForecast::default();
        forecast.note(Some(10), 5000, false);
        assert_eq!(
            [Some(20), Some(1 << 20), None].map(|size| forecast.bytes(size)),
            [Some(10_000), None, None]
        );
        forecast.note(Some(1 << 20), 8 << 20, false);
        assert_eq!(
            [1 << 10, 3 << 20, u64::MAX].map(|size| forecast.bytes(Some(size))),
            [Some(8 << 10), Some(24 << 20), None]
        );
    }
}
