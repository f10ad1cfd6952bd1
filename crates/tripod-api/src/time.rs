//! Timestamps as RFC 3339 text, without a time zone library, which would enlarge the WebAssembly
//! build.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};

const DAY_MS: u64 = 86_400_000;

/// The last millisecond of the year 9999.
const LATEST_MS: u64 = 253_402_300_799_999;

/// A timestamp from 1970 to 9999, in milliseconds.
///
/// As text it is RFC 3339: `2026-12-17T09:30:00.000Z`. The parser accepts any offset from UTC, and
/// times without seconds. Times before 1970 are read as its first moment.
///
/// # Examples
/// ```
/// use tripod_api::Time;
///
/// let time: Time = "2026-12-17T10:30:00+01:00".parse()?;
/// assert_eq!(time.to_string(), "2026-12-17T09:30:00.000Z");
/// assert_eq!(time.as_ms(), 1_797_499_800_000);
/// # Ok::<(), tripod_api::ParseTimeError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(u64);

/// Reports that a text is not a [`Time`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid time {text:?}; write it like 2026-12-17T09:30:00Z (RFC 3339)")]
pub struct ParseTimeError {
    text: String,
}

impl Time {
    /// Returns the time `ms` milliseconds after the beginning of 1970, at most the end of 9999.
    #[must_use]
    pub const fn from_ms(ms: u64) -> Self {
        Self(if ms > LATEST_MS { LATEST_MS } else { ms })
    }

    /// Returns the milliseconds since the beginning of 1970.
    #[must_use]
    pub const fn as_ms(self) -> u64 {
        self.0
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self::from_ms(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

impl From<Time> for SystemTime {
    fn from(time: Time) -> Self {
        UNIX_EPOCH + Duration::from_millis(time.0)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month, day) = date_of(self.0 / DAY_MS);
        let ms = self.0 % DAY_MS;
        let hour = ms / 3_600_000;
        let minute = ms / 60_000 % 60;
        let second = ms / 1_000 % 60;
        let ms = ms % 1_000;
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
    }
}

impl FromStr for Time {
    type Err = ParseTimeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text.as_bytes()).ok_or_else(|| ParseTimeError { text: text.to_owned() })
    }
}

fn parse(text: &[u8]) -> Option<Time> {
    let (year, text) = number(text, 4)?;
    let (month, text) = number(after(text, b"-")?, 2)?;
    let (day, text) = number(after(text, b"-")?, 2)?;
    let (hour, text) = number(after(text, b"Tt ")?, 2)?;
    let (minute, text) = number(after(text, b":")?, 2)?;
    let (second, text) = match after(text, b":") {
        Some(seconds) => number(seconds, 2)?,
        None => (0, text),
    };
    let (ms, text) = fraction_ms(text)?;
    let offset_minutes = offset(text)?;
    // A leap second counts as the first second of the next minute.
    let is_time = hour < 24 && minute < 60 && second <= 60;
    if !is_time || !(1..=12).contains(&month) || !(1..=days_in(year, month)).contains(&day) {
        return None;
    }
    let minutes = days_of(year, month, day) * 1_440 + hour * 60 + minute - offset_minutes;
    let ms = (minutes * 60 + second) * 1_000 + ms;
    Some(Time::from_ms(u64::try_from(ms).unwrap_or(0)))
}

/// Parses a number of `digits` digits, and returns the number and the remaining text.
fn number(text: &[u8], digits: usize) -> Option<(i64, &[u8])> {
    let (number, rest) = text.split_at_checked(digits)?;
    let is_number = number.iter().all(u8::is_ascii_digit);
    is_number
        .then(|| (number.iter().fold(0, |all, digit| all * 10 + i64::from(digit - b'0')), rest))
}

/// Returns `text` without its first byte, if that byte is in `allowed`.
fn after<'a>(text: &'a [u8], allowed: &[u8]) -> Option<&'a [u8]> {
    let (first, rest) = text.split_first()?;
    allowed.contains(first).then_some(rest)
}

/// Parses an optional fraction of a second, truncated to milliseconds.
fn fraction_ms(text: &[u8]) -> Option<(i64, &[u8])> {
    let Some(digits) = after(text, b".") else { return Some((0, text)) };
    let len = digits.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (fraction, rest) = digits.split_at(len);
    let places = fraction.iter().map(|digit| i64::from(digit - b'0')).chain([0, 0]);
    (len > 0).then(|| (places.take(3).fold(0, |all, digit| all * 10 + digit), rest))
}

/// Parses the offset from UTC, in minutes.
fn offset(text: &[u8]) -> Option<i64> {
    if matches!(text, b"Z" | b"z") {
        return Some(0);
    }
    let sign = if text.first() == Some(&b'-') { -1 } else { 1 };
    let (hours, text) = number(after(text, b"+-")?, 2)?;
    let (minutes, text) = number(text.trim_prefix(b":"), 2)?;
    (text.is_empty() && hours < 24 && minutes < 60).then_some(sign * (hours * 60 + minutes))
}

fn days_in(year: i64, month: i64) -> i64 {
    let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    match month {
        2 if is_leap => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// The days from the beginning of 1970 to a date. Years begin in March here, so that a leap day is
/// the last day of its year. Source: Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms".
fn days_of(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

/// The year, month and day of a date, given the days since the beginning of 1970.
fn date_of(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let era = days / 146_097;
    let day_of_era = days % 146_097;
    let leap_days = day_of_era / 1_460 + day_of_era / 146_096 - day_of_era / 36_524;
    let year_of_era = (day_of_era - leap_days) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;

        impl Visitor<'_> for Text {
            type Value = Time;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a time like \"2026-12-17T09:30:00Z\"")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Time, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Text)
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Time {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let chars_max = crate::limits::TIME_CHARS_MAX;
        schemars::json_schema!({ "type": "string", "format": "date-time", "maxLength": chars_max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_until_2400_matches_jiff() {
        for day in 0..157_000 {
            let ms = day * DAY_MS + day * 7_919 % DAY_MS;
            let text = Time::from_ms(ms).to_string();
            let expected = jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap();
            assert_eq!(text, format!("{expected:.3}"));
            assert_eq!(text.parse(), Ok(Time::from_ms(ms)));
        }
    }

    #[test]
    fn offsets_fractions_and_leap_seconds_are_parsed() {
        for (text, expected) in [
            ("1970-01-01T00:00:01.5Z", 1_500),
            ("1970-01-01t01:00:00.123999+00:30", 1_800_123),
            ("1969-12-31 23:00:00-02:00", 3_600_000),
            ("2016-12-31T23:59:60Z", 1_483_228_800_000),
            ("1950-01-01T00:00:00Z", 0),
            // ISO 8601 formats, as `date` writes them.
            ("1970-01-01T01:00+0100", 0),
            ("1970-01-01T00:01Z", 60_000),
        ] {
            assert_eq!(text.parse(), Ok(Time::from_ms(expected)), "{text}");
        }
    }

    #[test]
    fn invalid_times_are_refused() {
        for text in [
            "",
            "2026-12-17",
            "2026-12-17T09:30:00",
            "2026-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-12-17T24:00:00Z",
            "2026-12-17T09:30:00.Z",
            "2026-12-17T09:30:00Z ",
            "2026-12-17T09:30:00+1:00",
            "+026-12-17T09:30:00Z",
        ] {
            assert!(text.parse::<Time>().is_err(), "{text}");
        }
    }
}
