//! A monotonic clock for hot paths: the processor's counter where that is steady, which is cheaper
//! than the system's clock.
//!
//! No caller waits for the calibration. The clock begins as the system's clock, and changes to the
//! counter once the counter has had the same rate in two intervals. One interval is not enough: the
//! machine may have slept during it, or the thread may have been suspended between reading the two
//! clocks.
#![allow(unsafe_code, reason = "only an instruction reads the counter")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::Instant;

const INTERVAL_NS_MIN: u64 = 10_000_000;
/// The rates of two intervals agree if they differ by at most the rate divided by this number.
const AGREEMENT: u64 = 50_000;
/// A rate is nanoseconds per tick, as a fixed-point number with this many fractional bits.
const FRACTION_BITS: u32 = 32;

/// Converts ticks to nanoseconds. It has a cache line of its own, since every thread reads it and
/// neighbouring data may be written.
#[repr(align(128))]
struct Scale {
    /// Nanoseconds per tick; 0 while the system's clock is in use. Storing it publishes
    /// `base_ticks` and `base_ns`, which are written once.
    rate: AtomicU64,
    base_ticks: AtomicU64,
    base_ns: AtomicU64,
    /// When the calibration wants its next reading.
    due_ns: AtomicU64,
}

static SCALE: Scale = Scale {
    rate: AtomicU64::new(0),
    base_ticks: AtomicU64::new(0),
    base_ns: AtomicU64::new(0),
    due_ns: AtomicU64::new(0),
};

/// The nanoseconds since the first call in this process. It may go back a little when a thread
/// changes its processor.
#[inline]
pub fn now_ns() -> u64 {
    let rate = SCALE.rate.load(Ordering::Acquire);
    if rate != 0 {
        match counter::read().checked_sub(SCALE.base_ticks.load(Ordering::Relaxed)) {
            Some(ticks) => return SCALE.base_ns.load(Ordering::Relaxed) + to_ns(ticks, rate),
            // Some machines reset the counter when they sleep.
            None => SCALE.rate.store(0, Ordering::Relaxed),
        }
    }
    calibrating_ns()
}

#[inline]
fn to_ns(ticks: u64, rate: u64) -> u64 {
    ((u128::from(ticks) * u128::from(rate)) >> FRACTION_BITS) as u64
}

fn system_ns() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_nanos() as u64
}

#[cold]
fn calibrating_ns() -> u64 {
    static CALIBRATION: Mutex<Calibration> = Mutex::new(Calibration([None; 2]));
    let ns = system_ns();
    let is_due = || ns >= SCALE.due_ns.load(Ordering::Relaxed);
    if is_due()
        && let Ok(mut calibration) = CALIBRATION.try_lock()
        && is_due()
    {
        SCALE.due_ns.store(u64::MAX, Ordering::Relaxed);
        if calibration.has_begun() || counter::is_steady() {
            match calibration.add(Reading { ns: system_ns(), ticks: counter::read() }) {
                Some((base, rate)) => {
                    SCALE.base_ticks.store(base.ticks, Ordering::Relaxed);
                    SCALE.base_ns.store(base.ns, Ordering::Relaxed);
                    SCALE.rate.store(rate, Ordering::Release);
                }
                None => SCALE.due_ns.store(ns + INTERVAL_NS_MIN, Ordering::Relaxed),
            }
        }
    }
    ns
}

/// Both clocks at one moment.
#[derive(Clone, Copy)]
struct Reading {
    ns: u64,
    ticks: u64,
}

impl Reading {
    fn rate_until(self, later: Self) -> Option<u64> {
        let ns = u128::from(later.ns.checked_sub(self.ns)?) << FRACTION_BITS;
        ns.checked_div(later.ticks.checked_sub(self.ticks)?.into())?.try_into().ok()
    }
}

/// The last two readings.
struct Calibration([Option<Reading>; 2]);

impl Calibration {
    fn has_begun(&self) -> bool {
        self.0[1].is_some()
    }

    /// Returns a reading and the rate since then, once two intervals agree.
    fn add(&mut self, last: Reading) -> Option<(Reading, u64)> {
        let [first, middle] = self.0;
        self.0 = [middle, Some(last)];
        let first = first?;
        let middle = middle?;
        let earlier = first.rate_until(middle)?;
        let later = middle.rate_until(last)?;
        (earlier.abs_diff(later) <= later / AGREEMENT).then_some((first, first.rate_until(last)?))
    }
}

mod counter {
    cfg_select! {
        all(target_arch = "x86_64", not(miri)) => {
            use std::arch::x86_64::{__cpuid, _rdtsc};

            /// Whether the processor has an invariant time stamp counter.
            pub(super) fn is_steady() -> bool {
                const POWER_LEAF: u32 = 0x8000_0007;
                __cpuid(0x8000_0000).eax >= POWER_LEAF && __cpuid(POWER_LEAF).edx & 1 << 8 != 0
            }

            #[inline]
            pub(super) fn read() -> u64 {
                // SAFETY: each processor of this architecture has the instruction, and it touches
                // no memory.
                unsafe { _rdtsc() }
            }
        }
        all(target_arch = "aarch64", any(target_os = "linux", target_os = "macos"), not(miri)) => {
            pub(super) fn is_steady() -> bool {
                true
            }

            #[inline]
            pub(super) fn read() -> u64 {
                let ticks;
                // SAFETY: these systems let programs read the register, and that touches no memory.
                unsafe { std::arch::asm!("mrs {}, cntvct_el0", out(reg) ticks, options(nomem, nostack)) };
                ticks
            }
        }
        _ => {
            pub(super) fn is_steady() -> bool {
                false
            }

            pub(super) fn read() -> u64 {
                unreachable!("there is no steady counter")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After which reading the rate is known, and the nanoseconds of 4,000 ticks. Readings are
    /// 10 ms apart.
    fn calibrate(millions_of_ticks: &[u64]) -> Option<(u64, u64)> {
        let mut calibration = Calibration([None; 2]);
        (0..).zip(millions_of_ticks).find_map(|(number, millions)| {
            let reading = Reading { ns: number * INTERVAL_NS_MIN, ticks: millions * 1_000_000 };
            calibration.add(reading).map(|(_, rate)| (number, to_ns(4_000, rate)))
        })
    }

    #[test]
    fn an_interval_with_a_sleep_or_a_late_reading_gives_no_rate() {
        assert_eq!(calibrate(&[0, 40, 80]), Some((2, 1_000)));
        assert_eq!(calibrate(&[0, 9_000, 9_040, 9_080]), Some((3, 1_000)), "it ran on in a sleep");
        assert_eq!(calibrate(&[500, 540, 0, 40, 80]), Some((4, 1_000)), "a sleep reset it");
        assert_eq!(calibrate(&[0, 41, 80, 120, 160]), Some((4, 1_000)), "the thread was late");
        assert_eq!(calibrate(&[7, 7, 7, 7]), None, "it stands still");
    }

    #[test]
    #[cfg_attr(miri, ignore = "there is no counter")]
    fn it_agrees_with_the_system_before_and_after_the_change() {
        let end_ns = system_ns() + 10 * INTERVAL_NS_MIN;
        while system_ns() < end_ns {
            let before = system_ns();
            let own = now_ns();
            let after = system_ns();
            let slack = 10_000 + after / 1_000;
            assert!(before <= own + slack && own <= after + slack, "{before} {own} {after}");
        }
    }
}
