//! Numbers and times as people read them.

use tripod_api::Time;

/// The text that is shown in place of a missing value.
pub(crate) const NONE: &str = "–";

/// A whole number with separators: 1,204.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (place, digit) in digits.char_indices() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number with a noun in the singular or plural: "1 task", "2 tasks".
pub(crate) fn many(number: u64, one: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{} {one}{ending}", count(number))
}

/// Any number, with about three digits: 312, 4.05, 0.00123, 1.2e9.
pub(crate) fn number(value: f64) -> String {
    let size = value.abs();
    if value.is_nan() {
        return NONE.to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "∞" } else { "−∞" }.to_owned();
    }
    if size >= 1e15 || size != 0.0 && size < 1e-4 {
        return with_exponent(value);
    }
    if size >= 100.0 || value.fract() == 0.0 {
        let sign = if value <= -0.5 { "−" } else { "" };
        return format!("{sign}{}", count(size.round() as u64));
    }
    let decimals = match size {
        10.0.. => 1,
        1.0.. => 2,
        0.1.. => 3,
        _ => 5,
    };
    let text = format!("{value:.decimals$}");
    text.trim_end_matches('0').trim_end_matches('.').replace('-', "−")
}

/// A very large or small number: 1.5e-7.
fn with_exponent(value: f64) -> String {
    let mut value = value;
    let mut exponent = 0;
    while value.abs() >= 10.0 {
        (value, exponent) = (value / 10.0, exponent + 1);
    }
    while value.abs() < 1.0 {
        (value, exponent) = (value * 10.0, exponent - 1);
    }
    format!("{value:.2}e{exponent}")
}

/// A size in bytes: 512 B, 5.1 GiB.
pub(crate) fn bytes(value: f64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut value = value;
    let mut unit = 0;
    while value.abs() >= 1023.95 && unit < UNITS.len() - 1 {
        (value, unit) = (value / 1024.0, unit + 1);
    }
    let decimals = usize::from(unit > 0 && value < 99.95);
    format!("{value:.decimals$} {}", UNITS[unit])
}

/// A duration with its two largest units: 40 ms, 1.2 s, 5 min 3 s, 2 h 10 min, 3 d 4 h.
pub(crate) fn duration(ms: u64) -> String {
    match ms {
        0..100 => format!("{ms} ms"),
        100..10_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        _ => seconds(ms / 1000),
    }
}

/// An estimate, with one unit: 40 s, 5 min, 3 h.
pub(crate) fn roughly(ms: u64) -> String {
    let (unit_ms, unit) = match ms {
        0..120_000 => (1_000, "s"),
        120_000..10_800_000 => (60_000, "min"),
        _ => (3_600_000, "h"),
    };
    format!("{} {unit}", count(ms.saturating_add(unit_ms / 2) / unit_ms))
}

fn seconds(seconds: u64) -> String {
    let pair = |large: u64, small: u64, units: [&str; 2]| match seconds % large / small {
        0 => format!("{} {}", seconds / large, units[0]),
        rest => format!("{} {} {rest} {}", seconds / large, units[0], units[1]),
    };
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => pair(60, 1, ["min", "s"]),
        3_600..86_400 => pair(3_600, 60, ["h", "min"]),
        _ => pair(86_400, 3_600, ["d", "h"]),
    }
}

/// Whether a time has not come yet, although the clock of the page is up to a second behind.
pub(crate) fn is_future(ms: u64, now_ms: u64) -> bool {
    ms >= now_ms + 2_000
}

/// The distance of a time from `now_ms`: "12 s ago", "in 3 min".
pub(crate) fn distance(ms: u64, now_ms: u64) -> String {
    match now_ms.checked_sub(ms) {
        Some(0..1_000) => "now".to_owned(),
        Some(past) => format!("{} ago", seconds(past / 1000)),
        None if !is_future(ms, now_ms) => "now".to_owned(),
        None => format!("in {}", seconds((ms - now_ms).div_ceil(1000))),
    }
}

/// Formats times in the time zone that the user has chosen: UTC or local time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Zone {
    /// Returns the minutes to add to UTC to get local time, for a time in milliseconds since 1970.
    pub(crate) offset: fn(f64) -> i32,
    pub(crate) is_utc: bool,
}

impl Zone {
    /// Date and time to the second, with the zone: 2026-12-17 09:30:05 UTC+01:00.
    pub(crate) fn exact(self, ms: u64) -> String {
        exact_at(ms, self.minutes(ms))
    }

    /// The name of the zone at a time, such as UTC+01:00.
    pub(crate) fn name(self, ms: u64) -> String {
        zone_name(self.minutes(ms))
    }

    /// The time of day: 09:30:05.
    pub(crate) fn time_of_day(self, ms: u64) -> String {
        self.exact(ms)[11..19].to_owned()
    }

    /// The day and the minute: 12-17 09:30.
    pub(crate) fn day_and_minute(self, ms: u64) -> String {
        self.exact(ms)[5..16].to_owned()
    }

    fn minutes(self, ms: u64) -> i32 {
        if self.is_utc { 0 } else { (self.offset)(ms as f64) }
    }
}

/// Date and time to the second, in a zone that is so many `minutes` ahead of UTC.
pub(crate) fn exact_at(ms: u64, minutes: i32) -> String {
    let shifted = Time::from_ms(ms.saturating_add_signed(i64::from(minutes) * 60_000));
    format!("{} {}", shifted.to_string()[..19].replace('T', " "), zone_name(minutes))
}

fn zone_name(minutes: i32) -> String {
    let (sign, size) = (if minutes < 0 { '−' } else { '+' }, minutes.unsigned_abs());
    if size == 0 { "UTC".to_owned() } else { format!("UTC{sign}{:02}:{:02}", size / 60, size % 60) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_have_separators() {
        let seen = [0, 12, 999, 1_000, 1_234_567].map(count);
        assert_eq!(seen, ["0", "12", "999", "1,000", "1,234,567"]);
        for (value, expected) in [
            (0.0, "0"),
            (3.0, "3"),
            (-3.25, "−3.25"),
            (1234.5, "1,235"),
            (-1234.5, "−1,235"),
            (12.34, "12.3"),
            (0.1 + 0.2, "0.3"),
            (0.00123, "0.00123"),
            (1.5e-7, "1.50e-7"),
            (f64::NAN, "–"),
            (f64::INFINITY, "∞"),
        ] {
            assert_eq!(number(value), expected);
        }
    }

    #[test]
    fn sizes_and_durations_have_the_unit_that_fits() {
        for (value, expected) in [
            (0.0, "0 B"),
            (1023.0, "1023 B"),
            (1024.0, "1.0 KiB"),
            (1048575.0, "1.0 MiB"),
            (5.1e9, "4.7 GiB"),
        ] {
            assert_eq!(bytes(value), expected);
        }
        for (ms, expected) in [
            (40, "40 ms"),
            (1_250, "1.2 s"),
            (59_999, "59 s"),
            (60_000, "1 min"),
            (303_000, "5 min 3 s"),
            (7_800_000, "2 h 10 min"),
            (273_600_000, "3 d 4 h"),
        ] {
            assert_eq!(duration(ms), expected);
        }
    }

    #[test]
    fn a_distance_never_says_less_than_nothing() {
        assert_eq!(distance(1_000, 1_400), "now");
        assert_eq!(distance(1_000, 13_900), "12 s ago");
        assert_eq!([2_900, 3_100].map(|ms| distance(ms, 1_000)), ["now", "in 3 s"]);
    }

    #[test]
    fn a_zone_applies_its_offset_at_that_time() {
        // Summer time begins at 1,000,000 s.
        let offset = |ms: f64| if ms < 1e9 { 60 } else { 120 };
        let zone = Zone { offset, is_utc: false };
        assert_eq!(zone.time_of_day(999_999_000), "14:46:39");
        assert_eq!(zone.time_of_day(1_000_000_000), "15:46:40");
        assert_eq!(zone.exact(1_000_000_000), "1970-01-12 15:46:40 UTC+02:00");
        assert_eq!(exact_at(1_000_000_000, -210), "1970-01-12 10:16:40 UTC−03:30");
        let utc = Zone { is_utc: true, ..zone };
        assert_eq!(utc.exact(1_000_000_000), "1970-01-12 13:46:40 UTC");
    }
}
