//! Parses times on the command line.

use std::time::{Duration, SystemTime};

use jiff::ZonedDateTime;
use jiff::civil::{self, DateTime};
use jiff::tz::TimeZone;
use tripod_api::Time;
use tripod_text::console::say;
use tripod_text::units::{DurationError, Elapsed, parse_duration};

/// The length of `2026-12-17`.
const DATE_LEN: usize = 10;

/// A time for `--at` that is longer ago than this causes a warning. It is probably a mistake, such
/// as last year's date.
const LONG_AGO: Duration = Duration::from_secs(3_600);

const EXAMPLES: &str = "write for example 2026-12-17T09:30, or 2026-12-17T09:30:00Z for UTC";

#[derive(Debug, thiserror::Error)]
pub(crate) enum TimeError {
    #[error("invalid time {0:?}; {EXAMPLES}")]
    Invalid(String),
    #[error("{0}; or a time: {EXAMPLES}")]
    InvalidAge(#[from] DurationError),
    #[error("the time is too far in the past")]
    TooOld,
}

/// Parses a time. A time without an offset is local time, and a date without a time of day means
/// midnight.
fn parse_time(text: &str) -> Result<Time, TimeError> {
    parse_time_in(text.trim(), TimeZone::system())
}

/// Parses the earliest start of a task: a [date with an optional time](parse_time), or a time of
/// day such as `23:00`, which means the next time that the local clock shows 23:00.
pub(crate) fn parse_start(text: &str) -> Result<Time, TimeError> {
    next_time_of_day(text.trim(), &ZonedDateTime::now()).map_or_else(|| parse_time(text), Ok)
}

fn next_time_of_day(text: &str, now: &ZonedDateTime) -> Option<Time> {
    let formats = ["%H:%M", "%H:%M:%S"];
    let time = formats.into_iter().find_map(|format| civil::Time::strptime(format, text).ok())?;
    let days = [now.date(), now.date().tomorrow().ok()?];
    let on =
        |day: civil::Date| day.to_datetime(time).to_zoned_datetime(now.time_zone().clone()).ok();
    let next = days.into_iter().filter_map(on).find(|moment| moment > now)?;
    Some(Time::from_ms(u64::try_from(next.timestamp().as_millisecond()).ok()?))
}

/// Warns if the start that `--at` gives is long past.
pub(crate) fn warn_if_long_past(start: Option<Time>) {
    let now = Time::from(SystemTime::now());
    let ago = start.map(|start| Duration::from_millis(now.as_ms().saturating_sub(start.as_ms())));
    if let Some(ago) = ago.filter(|ago| *ago > LONG_AGO) {
        say(format_args!("--at was {} ago, so the start is now; is the date right?", Elapsed(ago)));
    }
}

fn parse_time_in(text: &str, zone: TimeZone) -> Result<Time, TimeError> {
    if let Ok(time) = text.parse() {
        return Ok(time);
    }
    let invalid = || TimeError::Invalid(text.to_owned());
    // A time with a valid offset was accepted above, so only local times should remain. Jiff's
    // `DateTime` would silently ignore an offset or a time zone, so refuse a text that has one.
    let has_offset = text.get(DATE_LEN..).is_some_and(|time| time.contains('-'));
    let is_local =
        !has_offset && text.bytes().all(|byte| byte.is_ascii_digit() || b"-:.Tt ".contains(&byte));
    let date = text.parse::<DateTime>().ok().filter(|_| is_local).ok_or_else(invalid)?;
    // Times that the clocks skip or repeat are resolved as in RFC 5545.
    let moment = date.to_zoned_datetime(zone).map_err(|_| invalid())?.timestamp();
    Ok(Time::from_ms(u64::try_from(moment.as_millisecond()).unwrap_or(0)))
}

/// Parses a time, or a duration before now.
pub(crate) fn parse_time_or_age(text: &str) -> Result<Time, TimeError> {
    let looks_like_date = text.trim().get(..5).is_some_and(|start| start.ends_with('-'));
    if looks_like_date {
        return parse_time(text);
    }
    let age = parse_duration(text)?;
    let time = SystemTime::now().checked_sub(age).ok_or(TimeError::TooOld)?;
    Ok(time.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        assert_eq!(parse_time_in(text, zone).unwrap().to_string(), expected);
    }

    #[test]
    fn a_time_without_an_offset_is_local() {
        check("2026-12-24T10:00", "2026-12-24T09:00:00.000Z");
        check("2026-07-24 10:00:30", "2026-07-24T08:00:30.000Z");
        check("2026-12-24", "2026-12-23T23:00:00.000Z");
        check("2026-12-24T10:00:00+0200", "2026-12-24T08:00:00.000Z");
        check("2026-12-24T10:00Z", "2026-12-24T10:00:00.000Z");
    }

    #[test]
    fn a_time_of_day_is_the_next_one() {
        let now: ZonedDateTime = "2026-03-28T22:30[Europe/Berlin]".parse().unwrap();
        let next = |text| next_time_of_day(text, &now).map(|time| time.to_string());
        assert_eq!(next("23:00").unwrap(), "2026-03-28T22:00:00.000Z");
        // The clocks go forward in that night.
        assert_eq!(next("9:15:30").unwrap(), "2026-03-29T07:15:30.000Z");
        assert_eq!([next("25:00"), next("2026-12-24T10:00")], [None, None]);
    }

    #[test]
    fn invalid_times_are_refused_with_an_example() {
        for text in [
            "tomorrow",
            "24.12.2026",
            "2026-13-01",
            "10:00",
            "2026-12-24T10:00 CET",
            "2026-12-24 10:00-05",
            "",
        ] {
            let refused = parse_time(text).unwrap_err().to_string();
            assert!(refused.contains("2026-12-17T09:30"), "{text}: {refused}");
        }
        assert!(parse_time_or_age("5M").unwrap_err().to_string().contains("minutes or months"));
        assert!(parse_time_or_age("2h").unwrap() < SystemTime::now().into());
        assert!(parse_time_or_age("2026-12-24").is_ok());
    }
}
