//! The time of commands: the wall clock, without small jumps.

use std::time::{Duration, Instant, SystemTime};

use crate::time::Timestamp;

/// The wall clock counts as adjusted if it gains or loses at least this much against the monotonic
/// clock.
pub(crate) const JUMP_MIN: Duration = Duration::from_secs(2);

/// A reading of both clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BothClocks {
    pub(crate) wall: Timestamp,
    /// Monotonic time.
    pub(crate) steady: Duration,
}

/// The source of readings.
pub(crate) trait ClockSource: Send {
    fn read(&self) -> BothClocks;
}

/// The clocks of the system.
#[derive(Debug)]
pub(crate) struct SystemWatch {
    begin: Instant,
}

impl Default for SystemWatch {
    fn default() -> Self {
        Self { begin: Instant::now() }
    }
}

impl ClockSource for SystemWatch {
    fn read(&self) -> BothClocks {
        BothClocks { wall: SystemTime::now().into(), steady: self.begin.elapsed() }
    }
}

/// The time of a table.
///
/// It follows the wall clock, except for small differences: if the wall clock goes back by less
/// than [`JUMP_MIN`], the time advances at half speed until they match. If the wall clock was
/// adjusted, the time follows and reports the jump.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    /// The time at which this clock last matched the wall clock, or else at which it started.
    anchor: BothClocks,
    now: Timestamp,
    steady: Duration,
}

/// The time, and how far it has jumped since the previous reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockReading {
    pub(crate) now: Timestamp,
    pub(crate) jump: Jump,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Jump {
    None,
    Forward(Duration),
    Back(Duration),
}

impl Clock {
    /// Continues from the last time of a table. The time since then, while no queue was open,
    /// counts as a jump.
    pub(crate) fn new(now: Timestamp, steady: Duration) -> Self {
        Self { anchor: BothClocks { wall: now, steady }, now, steady }
    }

    /// Advances the time by the monotonic clock alone, and ignores the wall clock.
    pub(crate) fn pass(&mut self, reading: BothClocks) -> ClockReading {
        let now = self.now + reading.steady.saturating_sub(self.steady);
        *self = Self::new(now, reading.steady);
        ClockReading { now, jump: Jump::None }
    }

    pub(crate) fn tell(&mut self, reading: BothClocks) -> ClockReading {
        let expected = self.now + reading.steady.saturating_sub(self.steady);
        let back = expected.since(reading.wall);
        if back >= JUMP_MIN {
            *self = Self::new(reading.wall, reading.steady);
            return ClockReading { now: self.now, jump: Jump::Back(back) };
        }
        let slowed = reading.steady.saturating_sub(self.anchor.steady) / 2;
        let slow = self.anchor.wall + slowed;
        if reading.wall >= slow {
            self.anchor = reading;
        }
        self.now = self.now.max(slow).max(reading.wall);
        self.steady = reading.steady;
        let forward = self.now.since(expected);
        let jump = if forward < JUMP_MIN { Jump::None } else { Jump::Forward(forward) };
        ClockReading { now: self.now, jump }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn reading(wall_ms: u64, steady_ms: u64) -> BothClocks {
        BothClocks { wall: Timestamp::from_ms(wall_ms), steady: Duration::from_millis(steady_ms) }
    }

    /// The time in milliseconds, and the jump.
    fn tell(clock: &mut Clock, wall_ms: u64, steady_ms: u64) -> (u64, i64) {
        let ClockReading { now, jump } = clock.tell(reading(wall_ms, steady_ms));
        let ms = |jump: Duration| jump.as_millis() as i64;
        let jumped = match jump {
            Jump::None => 0,
            Jump::Forward(by) => ms(by),
            Jump::Back(by) => -ms(by),
        };
        (now.as_ms(), jumped)
    }

    #[test]
    fn it_follows_the_wall_clock() {
        let mut clock = Clock::new(Timestamp::from_ms(10_000), Duration::ZERO);
        assert_eq!(tell(&mut clock, 10_000, 0), (10_000, 0));
        assert_eq!(tell(&mut clock, 10_500, 501), (10_500, 0));
        assert_eq!(tell(&mut clock, 20_500, 10_500), (20_500, 0));
    }

    #[test]
    fn a_second_behind_it_goes_on_at_half_speed_until_the_wall_clock_is_there() {
        let mut clock = Clock::new(Timestamp::from_ms(HOUR_MS), Duration::ZERO);
        assert_eq!(tell(&mut clock, HOUR_MS - 1_000, 0), (HOUR_MS, 0));
        // Also with frequent readings.
        for step in 1..=10_000 {
            tell(&mut clock, HOUR_MS - 1_000 + step / 10, step / 10);
        }
        assert_eq!(tell(&mut clock, HOUR_MS, 1_000), (HOUR_MS + 500, 0));
        assert_eq!(tell(&mut clock, HOUR_MS + 2_000, 3_000), (HOUR_MS + 2_000, 0));
    }

    #[test]
    fn set_it_follows_and_says_by_how_much_once() {
        let hour = HOUR_MS as i64;
        let mut clock = Clock::new(Timestamp::from_ms(1_000), Duration::ZERO);
        assert_eq!(tell(&mut clock, 1_000 + HOUR_MS + 10, 10), (1_010 + HOUR_MS, hour));
        assert_eq!(tell(&mut clock, 1_020 + HOUR_MS, 20), (1_020 + HOUR_MS, 0));
        // The clock is set back again a second later.
        assert_eq!(tell(&mut clock, 2_020, 1_020), (2_020, -hour));
        assert_eq!(tell(&mut clock, 2_030, 1_030), (2_030, 0));
    }
}
