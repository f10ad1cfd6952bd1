//! Converts memory values into a level, with hysteresis.
//!
//! A state machine without a clock: the level rises at once, and falls only after a quiet period.
//! The table of [`PressureLevel`] lists the thresholds.

use std::time::{Duration, Instant};

use super::{BudgetUse, Pressure, PressureLevel, Readings};

/// How long values must be lower before the level falls.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

/// The thresholds of the levels.
struct Thresholds {
    /// The used share of the budget or of the cgroup at which the pressure is moderate.
    /// `critical_share` is the share at which it is critical.
    moderate_share: f64,
    critical_share: f64,
    /// The three remaining thresholds apply to the kernel's averages of stalled time, in per cent.
    moderate_some: f64,
    critical_some: f64,
    critical_full: f64,
}

/// The thresholds for entering a level.
const ENTER: Thresholds = Thresholds {
    moderate_share: 0.80,
    critical_share: 0.95,
    moderate_some: 10.0,
    critical_some: 40.0,
    critical_full: 10.0,
};

/// The lower thresholds for staying at a level.
const STAY: Thresholds = Thresholds {
    moderate_share: 0.70,
    critical_share: 0.90,
    moderate_some: 5.0,
    critical_some: 20.0,
    critical_full: 5.0,
};

/// Classifies a series of samples.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PressureClassifier {
    level: PressureLevel,
    /// Since when the samples have required only a lower level.
    calm_since: Option<Instant>,
}

impl PressureClassifier {
    /// Classifies the values at `now`. A limit of `u64::MAX` means unlimited.
    pub(crate) fn classify(
        &mut self,
        now: Instant,
        budget: BudgetUse,
        readings: &Readings,
    ) -> Pressure {
        let BudgetUse { used_bytes, limit_bytes, waiting, overdraft_bytes } = budget;
        let is_short = waiting > 0 || overdraft_bytes > 0;
        let budget_limit = Some(limit_bytes).filter(|&limit| limit != u64::MAX);
        let budget = share(used_bytes, budget_limit);
        let group = share(readings.cgroup_used_bytes.unwrap_or(0), readings.cgroup_limit_bytes);
        let level_by = |bounds: &Thresholds| bounds.level(budget.max(group), is_short, readings);
        self.move_to(now, level_by(&ENTER), level_by(&STAY));
        Pressure { level: self.level, used_bytes, limit_bytes, waiting, overdraft_bytes }
    }

    /// Raises the level to `enter` at once. Lowers it to `stay` only after `stay` has been below
    /// the current level for `QUIET_PERIOD`.
    fn move_to(&mut self, now: Instant, enter: PressureLevel, stay: PressureLevel) {
        if enter >= self.level || stay >= self.level {
            self.level = self.level.max(enter);
            self.calm_since = None;
            return;
        }
        let since = *self.calm_since.get_or_insert(now);
        if now.saturating_duration_since(since) >= QUIET_PERIOD {
            self.level = stay;
            self.calm_since = None;
        }
    }
}

impl Thresholds {
    fn level(&self, share: f64, is_short: bool, readings: &Readings) -> PressureLevel {
        let [some, full] = [readings.psi_some_avg10, readings.psi_full_avg10]
            .map(|percent| percent.filter(|_| !readings.are_stalls_foreign).unwrap_or(0.0));
        let is_critical = share >= self.critical_share
            || some >= self.critical_some
            || full >= self.critical_full;
        let is_moderate = share >= self.moderate_share || some >= self.moderate_some || is_short;
        match (is_critical, is_moderate) {
            (true, _) => PressureLevel::Critical,
            (false, true) => PressureLevel::Moderate,
            (false, false) => PressureLevel::None,
        }
    }
}

/// The used share of a limit: 0 if there is none, and 1 if the limit is 0.
fn share(used: u64, limit: Option<u64>) -> f64 {
    match limit {
        None => 0.0,
        Some(0) => 1.0,
        Some(limit) => used as f64 / limit as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::PressureLevel::{Critical, Moderate, None as Enough};
    use super::*;

    /// A classifier with a simulated clock.
    struct Fixture {
        classify: PressureClassifier,
        now: Instant,
    }

    impl Fixture {
        fn new() -> Self {
            Self { classify: PressureClassifier::default(), now: Instant::now() }
        }

        /// Advances the clock by a second and checks the level for a budget of 1000 bytes.
        #[track_caller]
        fn check(&mut self, used: u64, waiting: usize, readings: Readings, level: PressureLevel) {
            self.now += Duration::from_secs(1);
            let pressure = self.classify.classify(self.now, budget(used, 1000, waiting), &readings);
            assert_eq!(pressure.level, level);
        }

        #[track_caller]
        fn check_used(&mut self, used: u64, level: PressureLevel) {
            self.check(used, 0, Readings::default(), level);
        }
    }

    fn budget(used_bytes: u64, limit_bytes: u64, waiting: usize) -> BudgetUse {
        BudgetUse { used_bytes, limit_bytes, waiting, overdraft_bytes: 0 }
    }

    fn first(used: u64, limit: u64, waiting: usize, readings: Readings) -> PressureLevel {
        PressureClassifier::default()
            .classify(Instant::now(), budget(used, limit, waiting), &readings)
            .level
    }

    #[test]
    fn each_signal_alone_raises_the_level_at_its_threshold() {
        let quiet = Readings::default();
        for (used, level) in [(799, Enough), (800, Moderate), (949, Moderate), (950, Critical)] {
            assert_eq!(first(used, 1000, 0, quiet), level, "budget {used}");
            let readings =
                Readings { cgroup_used_bytes: Some(used), cgroup_limit_bytes: Some(1000), ..quiet };
            assert_eq!(first(0, 1000, 0, readings), level, "cgroup {used}");
        }
        for (some, level) in [(9.9, Enough), (10.0, Moderate), (39.9, Moderate), (40.0, Critical)] {
            let readings = Readings { psi_some_avg10: Some(some), ..quiet };
            assert_eq!(first(0, 1000, 0, readings), level, "some {some}");
        }
        for (full, level) in [(9.9, Enough), (10.0, Critical)] {
            let readings = Readings { psi_full_avg10: Some(full), ..quiet };
            assert_eq!(first(0, 1000, 0, readings), level, "full {full}");
        }
        assert_eq!(first(0, 1000, 1, quiet), Moderate);
    }

    #[test]
    fn without_a_limit_nothing_is_short_and_a_limit_of_zero_is_used_up() {
        let quiet = Readings::default();
        assert_eq!(first(u64::MAX, u64::MAX, 0, quiet), Enough);
        assert_eq!(first(0, 0, 0, quiet), Critical);
        let unlimited = Readings { cgroup_used_bytes: Some(u64::MAX), ..quiet };
        assert_eq!(first(0, 1000, 0, unlimited), Enough);
    }

    #[test]
    fn a_level_ends_below_its_lower_threshold_after_two_quiet_seconds() {
        let mut fixture = Fixture::new();
        fixture.check_used(950, Critical);
        fixture.check_used(900, Critical);
        for _ in 0..10 {
            fixture.check_used(901, Critical);
        }
        fixture.check_used(899, Critical);
        fixture.check_used(899, Critical);
        fixture.check_used(899, Moderate);
        for _ in 0..10 {
            fixture.check_used(701, Moderate);
        }
        fixture.check_used(699, Moderate);
        fixture.check_used(699, Moderate);
        fixture.check_used(699, Enough);
        fixture.check_used(799, Enough);
    }

    #[test]
    fn the_quiet_period_must_not_be_interrupted() {
        let mut fixture = Fixture::new();
        fixture.check_used(1000, Critical);
        for _ in 0..10 {
            fixture.check_used(0, Critical);
            fixture.check_used(0, Critical);
            fixture.check_used(920, Critical);
        }
        fixture.check_used(0, Critical);
        fixture.check_used(0, Critical);
        fixture.check_used(0, Enough);
    }

    #[test]
    fn waiting_requests_keep_the_level_moderate() {
        let mut fixture = Fixture::new();
        let quiet = Readings::default();
        fixture.check(960, 3, quiet, Critical);
        fixture.check(100, 3, quiet, Critical);
        fixture.check(100, 3, quiet, Critical);
        fixture.check(100, 1, quiet, Moderate);
        fixture.check(100, 1, quiet, Moderate);
        fixture.check(100, 0, quiet, Moderate);
        fixture.check(100, 0, quiet, Moderate);
        fixture.check(100, 0, quiet, Enough);
    }

    #[test]
    fn a_clock_that_goes_back_does_not_end_the_quiet_period_early() {
        let mut classify = PressureClassifier::default();
        let start = Instant::now() + Duration::from_secs(100);
        let mut level_at =
            |now, used| classify.classify(now, budget(used, 1000, 0), &Readings::default()).level;
        assert_eq!(level_at(start, 1000), Critical);
        assert_eq!(level_at(start, 0), Critical);
        assert_eq!(level_at(start - Duration::from_secs(50), 0), Critical);
        assert_eq!(level_at(start + QUIET_PERIOD, 0), Enough);
    }
}
