//! Values as GNU parallel writes them: sizes, times, job counts, escapes and regular expressions.

use std::time::Duration;

use regex::bytes::{Regex, RegexBuilder};

use super::error::ParallelError;

/// A number with a unit, such as `10M` (powers of 1024), `10m` (of 1000) or `10mi`, or a product or
/// sum of such numbers.
pub(super) fn size(text: &str) -> Option<f64> {
    let product = |term: &str| term.split('*').map(factor).product::<Option<f64>>();
    text.split('+').map(product).sum()
}

fn factor(text: &str) -> Option<f64> {
    let text = text.trim();
    let digits = text.trim_end_matches(char::is_alphabetic);
    let number = digits.parse::<f64>().ok().filter(|number| number.is_finite())?;
    let (letter, base) = match text.as_bytes()[digits.len()..] {
        [] => return Some(number),
        [letter] if letter.is_ascii_lowercase() => (letter, 1000_f64),
        [letter] | [letter, b'i' | b'I'] => (letter, 1024.0),
        _ => return None,
    };
    let (_, power) =
        b"kmgtp".iter().zip(1..).find(|(unit, _)| letter.eq_ignore_ascii_case(unit))?;
    Some(number * base.powi(power))
}

/// Parses a count, which is written like a [`size`].
pub(super) fn count(text: &str) -> Option<usize> {
    size(text).filter(|size| *size >= 0.0).map(|size| size as usize)
}

/// Parses a number of seconds, or a sum such as `1d3.5h16m4s`.
pub(super) fn duration(text: &str) -> Option<Duration> {
    let part = |part: &str| {
        let digits = part.trim_end_matches(char::is_alphabetic);
        let unit_seconds = match part[digits.len()..].to_ascii_lowercase().as_str() {
            "" | "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86400.0,
            _ => return None,
        };
        Some(digits.parse::<f64>().ok()? * unit_seconds)
    };
    let seconds = text.split_inclusive(char::is_alphabetic).map(part).sum::<Option<f64>>()?;
    Duration::try_from_secs_f64(seconds).ok().filter(|_| !text.is_empty())
}

/// Parses a number of jobs, which may be relative to `processors`: `+2`, `-1`, `50%`. If the result
/// is `None`, the text may be the name of a file.
pub(super) fn jobs(text: &str, processors: usize) -> Option<usize> {
    let text = text.trim();
    let whole = |digits: &str| digits.parse::<usize>().ok().filter(|_| !digits.starts_with('+'));
    match (text.split_at_checked(1)?, text.strip_suffix('%')) {
        (_, Some(percent)) => {
            let share = percent.parse::<f64>().ok().filter(|share| (0.0..1e9).contains(share))?;
            Some(((processors as f64 * share / 100.0).ceil() as usize).max(1))
        }
        (("+", more), _) => Some(processors.saturating_add(whole(more)?)),
        (("-", less), _) => Some(processors.saturating_sub(whole(less)?).max(1)),
        _ => whole(text),
    }
}

/// Replaces `\t`, `\n`, `\r`, `\0` and octal codes such as `\033`.
pub(super) fn unescape(text: &[u8]) -> Vec<u8> {
    decode(text, first_byte)
}

/// Like [`unescape`], for a separator of records. This function also replaces `\\`, `\'` and `\"`,
/// but no octal code other than `\0`.
pub(super) fn unescape_separator(text: &[u8]) -> Vec<u8> {
    decode(text, |rest| match rest {
        [b'\\', quoted @ (b'\\' | b'\'' | b'"'), ..] => Some((*quoted, 2)),
        [b'\\', b'1'..=b'9', ..] => Some((b'\\', 1)),
        _ => first_byte(&rest[..rest.len().min(2)]),
    })
}

fn decode(mut rest: &[u8], first_byte: fn(&[u8]) -> Option<(u8, usize)>) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some((byte, len)) = first_byte(rest) {
        bytes.push(byte);
        rest = &rest[len..];
    }
    bytes
}

/// Decodes the first byte or escape of `text`. Returns the byte, and how many bytes of `text` stand
/// for it.
fn first_byte(text: &[u8]) -> Option<(u8, usize)> {
    Some(match *text {
        [] => return None,
        [b'\\', b't', ..] => (b'\t', 2),
        [b'\\', b'n', ..] => (b'\n', 2),
        [b'\\', b'r', ..] => (b'\r', 2),
        [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', ..] => {
            ((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'), 4)
        }
        [b'\\', digit @ b'0'..=b'7', ..] => (digit - b'0', 2),
        [byte, ..] => (byte, 1),
    })
}

/// Compiles a regular expression of Perl, which matches bytes.
pub(super) fn regex(pattern: &[u8]) -> Result<Regex, ParallelError> {
    let mut text = String::new();
    let mut bytes = pattern.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        let escaped = bytes.next_if(|_| byte == b'\\');
        match escaped.unwrap_or(byte) {
            // Drop a backslash before `<` and `>`, because the regex crate reads `\<` and `\>` as
            // word boundaries.
            literal @ (b'<' | b'>') => text.push(char::from(literal)),
            literal @ 0x80.. => text.push_str(&format!("\\x{literal:02x}")),
            _ => text.extend([byte].into_iter().chain(escaped).map(char::from)),
        }
    }
    RegexBuilder::new(&text).unicode(false).octal(true).build().map_err(|error| {
        let error = error.to_string();
        let pattern = String::from_utf8_lossy(pattern);
        let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        ParallelError::Regex { pattern: pattern.into_owned(), reason: reason.to_owned() }
    })
}

/// Whether Perl's `\s` matches `byte`.
pub(super) fn is_space(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || *byte == 0x0b
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_letters_are_powers_of_1000_and_capitals_of_1024() {
        let sizes =
            ["7", "1k", "1K", "1ki", "1.5m", "2*1M+1", "-3"].map(|text| size(text).unwrap());
        assert_eq!(sizes, [7.0, 1000.0, 1024.0, 1024.0, 1.5e6, 2_097_153.0, -3.0]);
        assert_eq!(["", "k", "1kb", "1x", "inf", "1-1"].map(size), [None; 6]);
    }

    #[test]
    fn the_parts_of_a_time_add_up() {
        assert_eq!(duration("1d3.5h16.6m4s"), Some(Duration::from_secs(100_000)));
        assert_eq!(duration("0.25"), Some(Duration::from_millis(250)));
        assert_eq!(["", "1ms", "5%", "-1", "2auto"].map(duration), [None; 5]);
    }

    #[test]
    fn a_share_of_the_processors_is_rounded_up() {
        let counts =
            ["3", "0", "+2", "-1", "-9", "30%", "200%\n"].map(|text| jobs(text, 4).unwrap());
        assert_eq!(counts, [3, 0, 6, 3, 1, 2, 8]);
        assert_eq!(["", "file", "++1", "é"].map(|text| jobs(text, 4)), [None; 4]);
    }
}
