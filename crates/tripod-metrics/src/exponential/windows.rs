//! Sliding windows over a distribution that only grows.
//!
//! The values of a time span are the difference of two states. So each value is recorded once for
//! all windows, and windows add no cost to recording. The differences are stored in *spans*, each a
//! fifth of the shortest window. Spans that leave a window are merged into the longer spans of the
//! next one. A window therefore covers its own length plus at most two fifths: the span being
//! filled, and the remainder if lengths do not divide evenly.
//!
//! The caller passes the time and the state of the series. Everything recorded between two calls
//! belongs to the span that was open at the first of them; see [`crate::ticker`].

use std::collections::VecDeque;
use std::time::Duration;

use super::distribution::{Distribution, Packed};

/// The number of spans that a window adds to the next shorter one.
const SPANS: u64 = 5;

/// The maximum length of a window, 35,000 years, so that no time overflows.
const LONGEST_MS: u64 = 1 << 50;

/// The recent past of one series.
#[derive(Debug)]
pub(crate) struct Windows {
    /// The state of the series at the end of the newest span.
    last: Packed,
    last_ms: u64,
    /// One level for each window, from the shortest window to the longest.
    levels: Vec<Level>,
}

/// The spans that a window adds to the next shorter one.
#[derive(Debug)]
struct Level {
    span_ms: u64,
    spans_max: usize,
    /// The complete spans, newest first.
    spans: VecDeque<Packed>,
    /// Values from the shorter window that do not fill a span yet.
    filling: Packed,
    filling_ms: u64,
}

impl Windows {
    /// `windows` must be ascending and at least a second each.
    pub(crate) fn new(windows: &[Duration], now_ms: u64) -> Self {
        let mut levels: Vec<Level> = Vec::new();
        let mut covered_ms = 0;
        for window in windows {
            let ms = u64::try_from(window.as_millis()).unwrap_or(u64::MAX).min(LONGEST_MS);
            // A span of a level consists of whole spans of the previous level.
            let part_ms = levels.last().map_or(1, |level| level.span_ms);
            let length_ms = ms.saturating_sub(covered_ms).max(1);
            let span_ms = (length_ms / SPANS / part_ms).max(1) * part_ms;
            let spans_max = length_ms.div_ceil(span_ms) as usize;
            covered_ms += span_ms * spans_max as u64;
            let filling = Distribution::default().pack();
            levels.push(Level {
                span_ms,
                spans_max,
                spans: VecDeque::new(),
                filling,
                filling_ms: 0,
            });
        }
        Self { last: Distribution::default().pack(), last_ms: now_ms, levels }
    }

    /// Sets the state of the series at the start of its windows.
    pub(crate) fn begin_at(&mut self, state: &Distribution) {
        self.last = state.pack();
    }

    /// Ends the spans that are complete at `now_ms`. `read` returns the state of the series; it is
    /// called only if a span ends.
    pub(crate) fn advance(&mut self, now_ms: u64, read: impl FnOnce() -> Distribution) {
        let Some(span_ms) = self.levels.first().map(|level| level.span_ms) else {
            return;
        };
        // If the clock went back, the newest span starts again; otherwise the windows would stop
        // until the clock has caught up.
        self.last_ms = self.last_ms.min(now_ms);
        let spans = (now_ms - self.last_ms) / span_ms;
        if spans == 0 {
            return;
        }
        self.last_ms += spans * span_ms;
        let state = read();
        let newest = state.since(&self.last.unpack());
        self.last = state.pack();
        self.push(0, newest);
        self.pass(0, spans - 1);
    }

    /// Adds a span to the level at this index, and passes the span that drops out of this level, if
    /// any, to the next level.
    fn push(&mut self, place: usize, span: Distribution) {
        let mut arriving = Some((span, 0));
        for level in &mut self.levels[place..] {
            let Some((span, span_ms)) = arriving.take() else { return };
            arriving = level.push(span, span_ms);
        }
    }

    /// Adds `spans` empty spans to the level at this index, in few steps even for large numbers.
    fn pass(&mut self, place: usize, spans: u64) {
        let level = &self.levels[place];
        let span_ms = level.span_ms;
        let own = spans.min(level.spans_max as u64);
        for _ in 0..own {
            self.push(place, Distribution::default());
        }
        // All spans of the level are empty by this point, so only their duration matters to the
        // next level.
        let Some(next) = self.levels.get_mut(place + 1) else { return };
        next.filling_ms = next.filling_ms.saturating_add((spans - own) * span_ms);
        let whole = next.filling_ms / next.span_ms;
        next.filling_ms %= next.span_ms;
        if whole > 0 {
            let filled = std::mem::replace(&mut next.filling, Distribution::default().pack());
            self.push(place + 1, filled.unpack());
            self.pass(place + 1, whole - 1);
        }
    }

    /// The values within the window at this index, up to now. `state` is the current state of the
    /// series.
    pub(crate) fn within(&self, window: usize, state: &Distribution) -> Distribution {
        self.within_each(state).nth(window).unwrap_or_default()
    }

    /// The values within each window, shortest first; each includes the values of the previous
    /// window.
    pub(crate) fn within_each(
        &self,
        state: &Distribution,
    ) -> impl Iterator<Item = Distribution> + use<'_> {
        let newest = state.since(&self.last.unpack());
        self.levels.iter().scan(newest, |total, level| {
            level.spans.iter().for_each(|span| total.add(&span.unpack()));
            total.add(&level.filling.unpack());
            Some(total.clone())
        })
    }

    #[cfg(all(test, not(loom)))]
    pub(crate) fn heap_bytes(&self) -> usize {
        let level = |level: &Level| {
            let spans: usize = level.spans.iter().map(Packed::heap_bytes).sum();
            let places = level.spans.capacity() * size_of::<Packed>();
            size_of::<Level>() + spans + places + level.filling.heap_bytes()
        };
        self.last.heap_bytes() + self.levels.iter().map(level).sum::<usize>()
    }
}

impl Level {
    /// Adds a span of the previous level (`ms` long) or a whole span of this level (`ms` is 0). If
    /// the oldest span then drops out of the level, returns that span and its length.
    fn push(&mut self, span: Distribution, ms: u64) -> Option<(Distribution, u64)> {
        if ms > 0 {
            let mut filling = self.filling.unpack();
            filling.add(&span);
            self.filling_ms += ms;
            if self.filling_ms < self.span_ms {
                self.filling = filling.pack();
                return None;
            }
            self.filling_ms = 0;
            self.filling = Distribution::default().pack();
            self.spans.push_front(filling.pack());
        } else {
            self.spans.push_front(span.pack());
        }
        if self.spans.len() <= self.spans_max {
            return None;
        }
        Some((self.spans.pop_back()?.unpack(), self.span_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1000;

    fn windows(seconds: &[u64]) -> Windows {
        let windows: Vec<Duration> =
            seconds.iter().map(|seconds| Duration::from_secs(*seconds)).collect();
        Windows::new(&windows, 0)
    }

    /// One value a second, in the bucket of that second.
    fn state(seconds: u64) -> Distribution {
        let positive = (0..seconds).map(|second| (second as i32, 1)).collect();
        Distribution { positive, ..Distribution::default() }
    }

    #[test]
    fn a_window_holds_its_own_length_and_at_most_two_fifths_more() {
        let mut windows = windows(&[8, 60, 300]);
        for second in 1..2_000 {
            windows.advance(second * SECOND, || state(second));
            for (place, length) in [8, 60, 300].into_iter().enumerate() {
                let within = windows.within(place, &state(second));
                let oldest = within.positive.first().map_or(second, |(at, _)| *at as u64);
                assert_eq!(within.count(), second - oldest, "no gaps at {second}");
                let age = second - oldest;
                assert!(age >= length.min(second), "{age} s of {length} s at {second}");
                assert!(age <= length + length * 2 / 5, "{age} s of {length} s at {second}");
            }
        }
    }

    #[test]
    fn what_is_older_than_every_window_is_forgotten_even_if_nobody_looked() {
        let mut windows = windows(&[8, 60]);
        windows.advance(SECOND * 3, || state(3));
        assert_eq!(windows.within(0, &state(3)).count(), 3);
        windows.advance(SECOND * 100_000, || state(3));
        assert_eq!(windows.within(1, &state(3)).count(), 0);
        // A clock that goes back ends no span and loses no value.
        windows.advance(SECOND * 50_000, || state(4));
        assert_eq!(windows.within(1, &state(4)).count(), 1);
        // The windows continue from there.
        windows.advance(SECOND * 50_010, || state(4));
        windows.advance(SECOND * 50_022, || state(4));
        assert_eq!(windows.within(0, &state(4)).count(), 0);
        assert_eq!(windows.within(1, &state(4)).count(), 1);
    }

    #[test]
    fn time_that_passes_at_once_is_as_much_as_in_small_steps() {
        for gap in (1..700).step_by(23) {
            let mut at_once = windows(&[8, 60, 300]);
            let mut in_steps = windows(&[8, 60, 300]);
            for second in 1..400 {
                at_once.advance(second * SECOND, || state(second));
                in_steps.advance(second * SECOND, || state(second));
            }
            at_once.advance((399 + gap) * SECOND, || state(399));
            for second in 400..=399 + gap {
                in_steps.advance(second * SECOND, || state(399));
            }
            for place in 0..3 {
                let within = |windows: &Windows| windows.within(place, &state(399));
                assert_eq!(within(&at_once), within(&in_steps), "window {place} after {gap} s");
            }
        }
    }

    #[test]
    fn a_window_may_be_longer_than_time() {
        let mut windows = Windows::new(&[Duration::from_secs(10), Duration::MAX], 0);
        for now_ms in [9 * SECOND, 1000 * SECOND, u64::MAX / 2, u64::MAX] {
            windows.advance(now_ms, || state(3));
            assert_eq!(windows.within(1, &state(3)).count(), 3 * u64::from(now_ms < u64::MAX / 2));
        }
    }
}
