//! Parses durations such as `90s`, `2m 30s`, `1h30` and `1.5 hours`.
//!
//! Ambiguous units are refused: `5M` means months in some programs, and minutes to most people.

use std::time::Duration;

const EXAMPLES: &str = "write for example 90s, 2m30s or 1h";

/// Why a text is not a valid duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("must be longer than zero")]
    Zero,
    #[error("the duration is empty; {EXAMPLES}")]
    Empty,
    #[error("invalid duration {0:?}; {EXAMPLES}")]
    OutOfRange(String),
    #[error("{0:?} does not start with a number; {EXAMPLES}")]
    NoNumber(String),
    #[error("invalid number {0:?}")]
    InvalidNumber(String),
    #[error("{number} has no unit in {text:?}; {EXAMPLES}")]
    NoUnit { number: String, text: String },
    #[error("M could be minutes or months: write m for minutes, or `months`; {EXAMPLES}")]
    MinutesOrMonths,
    #[error("unknown unit {0:?}; {EXAMPLES}")]
    UnknownUnit(String),
}

/// Parses a duration; a number without a unit counts seconds. Zero is refused.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    let seconds = match text.parse::<f64>() {
        Ok(seconds) => seconds,
        Err(_) => sum_of_parts(text)?,
    };
    match Duration::try_from_secs_f64(seconds) {
        Ok(Duration::ZERO) => Err(DurationError::Zero),
        Ok(duration) => Ok(duration),
        Err(_) => Err(DurationError::OutOfRange(text.to_owned())),
    }
}

/// The sum of all parts of a text such as `1h 30m`, in seconds.
fn sum_of_parts(text: &str) -> Result<f64, DurationError> {
    let mut rest = text;
    let mut seconds = 0.0;
    let mut last = None;
    while !rest.is_empty() {
        let (number, unit, after) =
            split_part(rest).ok_or_else(|| DurationError::NoNumber(text.to_owned()))?;
        let scale = match (unit, last) {
            // In `1h30`, the last number has the next smaller unit.
            ("", Some(larger)) if after.is_empty() => next_smaller_unit(larger),
            ("", _) => None,
            (unit, _) => Some(unit_seconds(unit)?),
        };
        let scale = scale.ok_or_else(|| DurationError::NoUnit {
            number: number.to_owned(),
            text: text.to_owned(),
        })?;
        let value: f64 =
            number.parse().map_err(|_| DurationError::InvalidNumber(number.to_owned()))?;
        seconds += value * scale;
        (rest, last) = (after, Some(scale));
    }
    last.map(|_| seconds).ok_or(DurationError::Empty)
}

/// Splits `text` into its first number, the unit of that number, and the rest.
fn split_part(text: &str) -> Option<(&str, &str, &str)> {
    let is_of_number = |c: char| c.is_ascii_digit() || c == '.';
    let (number, rest) = text.split_at(text.find(|c| !is_of_number(c)).unwrap_or(text.len()));
    let rest = rest.trim_start();
    let end = rest.find(|c: char| is_of_number(c) || c.is_whitespace()).unwrap_or(rest.len());
    let (unit, rest) = rest.split_at(end);
    (!number.is_empty()).then_some((number, unit, rest.trim_start()))
}

const MINUTE: f64 = 60.0;
const HOUR: f64 = 60.0 * MINUTE;
const DAY: f64 = 24.0 * HOUR;

/// The length of a unit in seconds.
fn unit_seconds(unit: &str) -> Result<f64, DurationError> {
    if unit == "M" {
        return Err(DurationError::MinutesOrMonths);
    }
    Ok(match unit.to_lowercase().as_str() {
        "ns" | "nsec" | "nanos" => 1e-9,
        "us" | "usec" | "\u{b5}s" | "\u{3bc}s" => 1e-6,
        "ms" | "msec" | "millis" | "milliseconds" => 1e-3,
        "s" | "sec" | "secs" | "second" | "seconds" => 1.0,
        "m" | "min" | "mins" | "minute" | "minutes" => MINUTE,
        "h" | "hr" | "hrs" | "hour" | "hours" => HOUR,
        "d" | "day" | "days" => DAY,
        "w" | "wk" | "wks" | "week" | "weeks" => 7.0 * DAY,
        // Months and years have their average lengths, including leap years.
        "month" | "months" => 30.44 * DAY,
        "y" | "yr" | "yrs" | "year" | "years" => 365.25 * DAY,
        _ => return Err(DurationError::UnknownUnit(unit.to_owned())),
    })
}

/// The length in seconds of the unit below `scale`: minutes after hours, and seconds after minutes.
fn next_smaller_unit(scale: f64) -> Option<f64> {
    [(HOUR, MINUTE), (MINUTE, 1.0)].into_iter().find(|pair| pair.0 == scale).map(|pair| pair.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        for (text, ms) in [
            ("90s", 90_000),
            ("90S", 90_000),
            ("1.5", 1500),
            ("2m 30s", 150_000),
            ("2 min 30 sec", 150_000),
            ("250ms", 250),
            ("250MS", 250),
            ("1H", 3_600_000),
            ("1h30", 5_400_000),
            ("1 h 30", 5_400_000),
            ("2m30", 150_000),
            ("1.5 hours", 5_400_000),
            (" 2d ", 172_800_000),
            ("1month", 2_630_016_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn errors_name_the_missing_or_unknown_part() {
        for (text, part) in [
            ("5M", "minutes or months"),
            ("1 30s", "1 has no unit"),
            ("1d12", "12 has no unit"),
            ("1h30 5s", "30 has no unit"),
            ("soon", "does not start with a number"),
            ("1:30", "unknown unit \":\""),
            ("1,5s", "unknown unit \",\""),
            ("1.2.3s", "invalid number"),
            ("-3", "invalid duration"),
            ("NaN", "invalid duration"),
            ("1e40", "invalid duration"),
            ("", "the duration is empty"),
            ("0", "longer than zero"),
            ("0s", "longer than zero"),
        ] {
            let error = parse_duration(text).expect_err(text);
            assert!(error.to_string().contains(part), "{text}: {error}");
        }
    }
}
