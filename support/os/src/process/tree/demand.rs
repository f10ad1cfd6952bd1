//! How long a command has wanted a processor. A command that other programs starve gets little
//! processor time, but is not idle.

use std::time::Duration;

/// A command counts as starved once this many measurements in a row have found it busy, although it
/// got little processor time. A loop that sleeps and polls is seldom found busy that often.
const BUSY_IN_A_ROW_MIN: u8 = 3;
/// How often to check all threads of a command that seems to sleep.
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct ProcessorDemand {
    pub(super) time: Duration,
    processor_time: Duration,
    busy_in_a_row: u8,
    since_look: Duration,
}

impl ProcessorDemand {
    /// Adds a measurement. `is_busy` returns whether any thread runs or waits for a processor. It
    /// is slow, so it is called only when needed.
    pub(super) fn observe(
        &mut self,
        elapsed: Duration,
        processor_time: Duration,
        is_busy: impl FnOnce() -> bool,
    ) {
        let computed = processor_time.saturating_sub(self.processor_time);
        self.processor_time = processor_time;
        self.since_look += elapsed;
        if computed >= elapsed / 2 {
            self.busy_in_a_row = 0;
        } else if self.busy_in_a_row > 0 || self.since_look >= LOOK_EVERY {
            self.since_look = Duration::ZERO;
            self.busy_in_a_row = if is_busy() { self.busy_in_a_row.saturating_add(1) } else { 0 };
        }
        self.time += if self.is_starved() { elapsed } else { computed };
    }

    pub(super) fn is_starved(&self) -> bool {
        self.busy_in_a_row >= BUSY_IN_A_ROW_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starved_command_wants_a_processor_and_one_that_polls_does_not() {
        let seconds_of_a_minute = |busy_every: u32| {
            let mut demand = ProcessorDemand::default();
            for tick in 0..600 {
                let processor_time = tick * Duration::from_millis(1);
                demand
                    .observe(Duration::from_millis(100), processor_time, || tick % busy_every == 0);
            }
            demand.time.as_secs()
        };
        assert_eq!([1, 3].map(seconds_of_a_minute), [58, 0]);
    }
}
