//! Durations as people write them, such as `90s`, `2m 30s` and `1.5 hours`.

use std::time::Duration;

const EXAMPLES: &str = "write for example 90s, 2m30s or 1h";

/// Why a text is not a valid duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// It is no time at all.
    #[error("must be longer than zero")]
    Zero,
    /// `5M` means months in some programs, and minutes to most people.
    #[error("M could be minutes or months: write m for minutes, or `months`; {EXAMPLES}")]
    MinutesOrMonths,
    /// Anything else.
    #[error("{0:?} is not a duration; {EXAMPLES}")]
    Invalid(String),
}

/// Parses a duration in any letter case. A number alone counts seconds.
///
/// # Errors
/// If it is not a duration, or is zero.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    if text.split(|letter: char| !letter.is_ascii_alphabetic()).any(|unit| unit == "M") {
        return Err(DurationError::MinutesOrMonths);
    }
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let with_unit =
        if is_number && !text.is_empty() { format!("0{text}s") } else { text.to_ascii_lowercase() };
    match humantime::parse_duration(&with_unit) {
        Ok(Duration::ZERO) => Err(DurationError::Zero),
        parsed => parsed.map_err(|_| DurationError::Invalid(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        for (text, ms) in [
            ("90S", 90_000),
            ("1.5", 1500),
            (".5", 500),
            ("2 min 30 sec", 150_000),
            ("250MS", 250),
            ("1.5 hours", 5_400_000),
            (" 2d ", 172_800_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn a_doubtful_text_is_refused() {
        assert_eq!(parse_duration("1h 5M"), Err(DurationError::MinutesOrMonths));
        assert_eq!(["0", "0s"].map(parse_duration), [const { Err(DurationError::Zero) }; 2]);
        for text in ["1h30", "soon", "1:30", "1,5s", "1.2.3s", "-3", "NaN", "1e40", ""] {
            assert_eq!(parse_duration(text), Err(DurationError::Invalid(text.to_owned())));
        }
    }
}
