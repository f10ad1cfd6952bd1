//! The number of idle spans that an arena has not needed recently.
//!
//! Traffic rotates through many spans. After a burst, each span may be used now and then although
//! most are idle at any moment, so the age of a single span says little. The lowest number of idle
//! spans over some time shows how many can be returned.

/// For how many consecutive samples a span must be unneeded before it is returned. Two more samples
/// can pass: one before the span reaches its arena, and the one in which it was last needed. All of
/// them together are shorter than the time to live.
pub(super) const SAMPLES: usize = 5;

/// The lowest number of idle spans between two samples, for the latest samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LowWatermarks {
    /// The lowest number of idle spans since the latest sample.
    current: u32,
    before: [u32; SAMPLES],
}

impl LowWatermarks {
    /// Records the current number of idle spans.
    pub(super) fn note(&mut self, idle: u64) {
        self.current = self.current.min(u32::try_from(idle).unwrap_or(u32::MAX));
    }

    /// Ends an interval that has lasted for `samples` sampling periods. The next interval starts
    /// with `idle` idle spans.
    pub(super) fn sample(&mut self, samples: u64, idle: u64) {
        let samples = usize::try_from(samples).unwrap_or(SAMPLES).min(SAMPLES);
        self.before.rotate_left(samples);
        self.before[SAMPLES - samples..].fill(self.current);
        self.current = u32::try_from(idle).unwrap_or(u32::MAX);
    }

    /// How many spans were idle throughout the latest samples.
    pub(super) fn unneeded(&self) -> u32 {
        self.before.into_iter().min().unwrap_or(0)
    }

    /// Subtracts discarded spans from every watermark.
    pub(super) fn forget(&mut self, spans: u32) {
        for low in self.before.iter_mut().chain([&mut self.current]) {
            *low = low.saturating_sub(spans);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_idle_throughout_the_last_samples_are_unneeded() {
        let mut low_watermarks = LowWatermarks::default();
        low_watermarks.sample(1, 10);
        for sample in 1..=SAMPLES {
            assert_eq!(low_watermarks.unneeded(), 0, "sample {sample}");
            for idle in [10, 3 + sample as u64, 9] {
                low_watermarks.note(idle);
            }
            low_watermarks.sample(1, 9);
        }
        assert_eq!(low_watermarks.unneeded(), 4);
    }

    #[test]
    fn spans_that_left_are_no_longer_counted() {
        let mut low_watermarks = LowWatermarks::default();
        low_watermarks.sample(1, 10);
        low_watermarks.sample(SAMPLES as u64, 10);
        assert_eq!(low_watermarks.unneeded(), 10);
        low_watermarks.forget(7);
        assert_eq!(low_watermarks.unneeded(), 3);
        low_watermarks.forget(7);
        assert_eq!(low_watermarks.unneeded(), 0);
    }
}
