//! Decides how much work a sample does, by [one figure](tripod_machine::gauge) for the machine.

use std::time::{Duration, Instant};

use tripod_machine::gauge::{Gauge, GaugeReading};

/// The longest and the shortest time between two samples. The timer cannot wait for less than the
/// shortest.
pub(super) const SAMPLE_INTERVAL_MAX: Duration = Duration::from_millis(100);
pub(super) const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Which commands a sample measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SampleScope {
    /// Those whose [files are noted](super::files), which is each command about once a second, and
    /// those whose size lags behind the last time that all were measured.
    Calm {
        all_measured: Instant,
    },
    /// Those that grow, and those whose turn it is.
    Due,
    All,
}

#[derive(Debug, Default)]
pub(super) struct Pacer {
    pub(super) gauge: Gauge,
    was_calm: bool,
    all_measured: Option<Instant>,
}

impl SampleScope {
    pub(super) fn is_calm(self) -> bool {
        matches!(self, Self::Calm { .. })
    }
}

impl Pacer {
    /// The pace of the sample that begins `now`. `tolerance_bytes` is how far the known sizes may
    /// be off; `None` if something needs close attention, such as a pause.
    pub(super) fn next(
        &mut self,
        reading: Option<GaugeReading>,
        tolerance_bytes: Option<u64>,
        now: Instant,
    ) -> SampleScope {
        let is_calm = self.gauge.is_level(reading, tolerance_bytes);
        let was_calm = std::mem::replace(&mut self.was_calm, is_calm);
        match self.all_measured {
            Some(all_measured) if is_calm => SampleScope::Calm { all_measured },
            Some(last) if !was_calm && now < last + SAMPLE_INTERVAL_MAX => SampleScope::Due,
            _ => {
                self.all_measured = Some(now);
                SampleScope::All
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(pace: SampleScope) -> &'static str {
        match pace {
            SampleScope::Calm { .. } => "calm",
            SampleScope::Due => "due",
            SampleScope::All => "all",
        }
    }

    /// The paces of samples 10 ms apart, with a tolerance of 50. Each sample has the true sizes of
    /// the commands and of the other programs.
    fn paces<const N: usize>(samples: [(u64, u64); N]) -> [&'static str; N] {
        let (mut pacer, mut own_bytes, mut now) = (Pacer::default(), 0, Instant::now());
        samples.map(|(true_bytes, others_bytes)| {
            now += Duration::from_millis(10);
            let machine_bytes = true_bytes + others_bytes;
            let pace = pacer.next(Some(GaugeReading { machine_bytes, own_bytes }), Some(50), now);
            if pace == SampleScope::All {
                own_bytes = true_bytes;
                pacer.gauge.set_baseline(GaugeReading { machine_bytes, own_bytes });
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
        pacer.gauge.set_baseline(GaugeReading { machine_bytes: 999, own_bytes: 0 });
        let reading = Some(GaugeReading { machine_bytes: 1000, own_bytes: 0 });
        let paces =
            [None, Some(50), None, None].map(|tolerance| name(pacer.next(reading, tolerance, now)));
        assert_eq!(paces, ["all", "calm", "all", "due"]);
    }
}
