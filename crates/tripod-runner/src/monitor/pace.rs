//! Decides how much work a sample does: one figure for the machine tells whether the commands have to be measured.
//!
//! Measuring a command takes several system calls for each of its processes. But no command can grow unless the memory of
//! all programs on the machine grows too. So the monitor subtracts the commands' last known sizes from that figure. While
//! the rest stays level, the known sizes are still right.
//!
//! For example, the machine's programs have 5,000 MiB when the commands are measured at 1,200 MiB, so the rest is 3,800
//! MiB. If a later sample finds a rest of 3,810 MiB, it measures nothing. At 4,100 MiB, it measures all commands. Another
//! program that grows or shrinks has the same effect, which costs only time.

use std::time::Instant;

use super::commands::SAMPLE_INTERVAL_MAX;

/// Which commands a sample measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// Those whose [files are noted](super::files), which is each command about once a second, and those whose size lags
    /// behind the last time that all were measured.
    Calm {
        all_measured: Instant,
    },
    /// Those that grow, and those whose turn it is.
    Due,
    All,
}

/// The memory of the machine's programs, and how much of it the commands were last known to use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub(super) machine_bytes: u64,
    pub(super) own_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// The reading from the last time that all commands were measured.
    baseline: Option<Reading>,
    /// Whether the machine's figure has ever changed. A sandbox may show a constant.
    is_live: bool,
    was_calm: bool,
    all_measured: Option<Instant>,
}

impl Pace {
    pub(super) fn is_calm(self) -> bool {
        matches!(self, Self::Calm { .. })
    }
}

impl Reading {
    fn rest_bytes(self) -> i128 {
        i128::from(self.machine_bytes) - i128::from(self.own_bytes)
    }
}

impl Pacer {
    /// The pace of the sample that begins `now`. `tolerance_bytes` is how far the known sizes may be off; `None` if
    /// something needs close attention, such as a pause.
    pub(super) fn next(
        &mut self,
        reading: Option<Reading>,
        tolerance_bytes: Option<u64>,
        now: Instant,
    ) -> Pace {
        let is_calm = reading.zip(self.baseline).is_some_and(|(new, old)| {
            self.is_live |= new.machine_bytes != old.machine_bytes;
            let change_bytes = new.rest_bytes().abs_diff(old.rest_bytes());
            self.is_live && tolerance_bytes.is_some_and(|bytes| change_bytes <= bytes.into())
        });
        let was_calm = std::mem::replace(&mut self.was_calm, is_calm);
        match self.all_measured {
            Some(all_measured) if is_calm => Pace::Calm { all_measured },
            Some(last) if !was_calm && now < last + SAMPLE_INTERVAL_MAX => Pace::Due,
            _ => {
                self.all_measured = Some(now);
                Pace::All
            }
        }
    }

    /// Records that all commands were measured. The machine's figure has to be from before the first measurement, so that
    /// growth in the meantime shows in the next sample.
    pub(super) fn set_baseline(&mut self, reading: Reading) {
        self.baseline = Some(reading);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn name(pace: Pace) -> &'static str {
        match pace {
            Pace::Calm { .. } => "calm",
            Pace::Due => "due",
            Pace::All => "all",
        }
    }

    /// The paces of samples 10 ms apart, with a tolerance of 50. Each sample has the true sizes of the commands and of the
    /// other programs.
    fn paces<const N: usize>(samples: [(u64, u64); N]) -> [&'static str; N] {
        let (mut pacer, mut own_bytes, mut now) = (Pacer::default(), 0, Instant::now());
        samples.map(|(true_bytes, others_bytes)| {
            now += Duration::from_millis(10);
            let machine_bytes = true_bytes + others_bytes;
            let pace = pacer.next(Some(Reading { machine_bytes, own_bytes }), Some(50), now);
            if pace == Pace::All {
                own_bytes = true_bytes;
                pacer.set_baseline(Reading { machine_bytes, own_bytes });
            }
            name(pace)
        })
    }

    #[test]
    fn slow_growth_adds_up_until_all_are_measured() {
        let samples = [100, 120, 140, 160, 180].map(|bytes| (bytes, 900));
        assert_eq!(paces(samples), ["all", "calm", "calm", "all", "calm"]);
    }

    #[test]
    fn a_jump_is_measured_at_once_even_if_another_program_frees_more() {
        assert_eq!(paces([(100, 900), (101, 900), (500, 900)]), ["all", "calm", "all"]);
        assert_eq!(paces([(100, 900), (101, 900), (500, 200)]), ["all", "calm", "all"]);
    }

    #[test]
    fn a_restless_machine_makes_no_more_work_than_one_without_the_figure() {
        assert_eq!(
            paces([(100, 900), (100, 100), (100, 500), (100, 700)]),
            ["all", "due", "due", "due"]
        );
    }

    #[test]
    fn a_figure_that_never_changes_is_not_trusted() {
        assert_eq!(paces([(100, 900); 3]), ["all", "due", "due"]);
    }

    #[test]
    fn without_a_tolerance_there_is_no_calm() {
        let (mut pacer, now) = (Pacer::default(), Instant::now());
        pacer.set_baseline(Reading { machine_bytes: 999, own_bytes: 0 });
        let reading = Some(Reading { machine_bytes: 1000, own_bytes: 0 });
        let paces =
            [None, Some(50), None, None].map(|tolerance| name(pacer.next(reading, tolerance, now)));
        assert_eq!(paces, ["all", "calm", "all", "due"]);
    }
}
