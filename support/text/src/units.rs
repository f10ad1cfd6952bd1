//! Parses and formats sizes, durations and times, for all flags, settings and files.

use std::fmt;
use std::num::NonZeroUsize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tripod_os::capacity;

pub use tripod_encoding::duration::{DurationError, parse_duration};

/// Milliseconds since 1970.
pub fn unix_ms(time: SystemTime) -> u64 {
    whole_ms(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Whole milliseconds, rounded down.
pub fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Why a text is not a valid size.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    #[error("{0:?} does not start with a number; write for example 512M or 2G")]
    NoNumber(String),
    #[error("unknown unit {0:?}; write for example 512M, 2G or 1500kB")]
    UnknownUnit(String),
    #[error("{0:?} is more than 16 EiB")]
    TooLarge(String),
    #[error("{} is too little; a bare number counts bytes, write for example 512M or 6G", Size(*.0))]
    TooSmall(u64),
    #[error("invalid share of memory {0:?}; write 1% to 100%")]
    InvalidShare(String),
    #[error("cannot tell how much memory is available; write a size such as 2G")]
    AvailableUnknown,
}

/// A text that is not a valid number of jobs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot run {0:?} commands at once; write for example 4, 50% or +2")]
pub struct JobsError(String);

/// Parses a size such as `2G`, `512M`, `1.5 GiB`, `100kB` or `4096`.
///
/// As in GNU tools, `K`, `M`, `G`, `T` and `KiB` ... are powers of 1024, `kB`, `MB` ... powers of
/// 1000, and a bare number counts bytes. Case does not matter.
pub fn parse_size(text: &str) -> Result<u64, SizeError> {
    let text = text.trim();
    let unit_start = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let number = &text[..unit_start];
    let unit = text[unit_start..].trim();
    let no_number = || SizeError::NoNumber(text.to_owned());
    if number.is_empty() {
        return Err(no_number());
    }
    let scale = unit_scale(unit).ok_or_else(|| SizeError::UnknownUnit(unit.to_owned()))?;
    let bytes = match number.parse::<u64>() {
        Ok(whole) => whole.checked_mul(scale),
        Err(_) => {
            let bytes = number.parse::<f64>().map_err(|_| no_number())? * scale as f64;
            (bytes < u64::MAX as f64).then_some(bytes as u64)
        }
    };
    bytes.ok_or_else(|| SizeError::TooLarge(text.to_owned()))
}

fn unit_scale(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    // Kubernetes writes `Gi` for GiB.
    let binary = unit.strip_suffix("ib").or_else(|| unit.strip_suffix('i'));
    let (prefix, base) = match binary {
        Some(prefix) => (prefix, 1024_u64),
        None => match unit.strip_suffix('b') {
            Some("") => return Some(1),
            Some(prefix) => (prefix, 1000),
            None => (unit.as_str(), 1024),
        },
    };
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == prefix)?;
    (power > 0 || unit.is_empty()).then(|| base.pow(power as u32))
}

/// Parses a memory budget: a [size](parse_size), or a share of the available memory, such as `50%`.
pub fn parse_memory(text: &str) -> Result<u64, SizeError> {
    let Some(percent) = text.trim().strip_suffix('%') else { return parse_size(text) };
    let part = percent.trim().parse::<f64>().ok().filter(|part| (0.0..=100.0).contains(part));
    let part = part.ok_or_else(|| SizeError::InvalidShare(text.to_owned()))?;
    let available = capacity::available_memory_bytes().ok_or(SizeError::AvailableUnknown)?;
    Ok((available as f64 * part / 100.0) as u64)
}

/// The number of jobs for `--jobs 0`. More commands at once would only wait for each other.
pub const JOBS_MAX: NonZeroUsize = NonZeroUsize::new(1000).unwrap();

/// Parses how many commands run at once: a number, a share of the processors such as `50%`, an
/// offset from the number of processors such as `+2` or `-1`, or `0` for as many as fit.
pub fn parse_jobs(text: &str) -> Result<NonZeroUsize, JobsError> {
    jobs_for_processors(text.trim(), capacity::processors().get())
        .ok_or_else(|| JobsError(text.to_owned()))
}

/// Whether the `text` of `--jobs` asks for as many commands as keep the processors busy.
pub fn is_auto_jobs(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("auto")
}

/// Like [`parse_jobs`], for a machine with the given number of `processors`.
pub fn jobs_for_processors(text: &str, processors: usize) -> Option<NonZeroUsize> {
    let at_least_one = |jobs: usize| NonZeroUsize::new(jobs.max(1));
    if let Some(percent) = text.strip_suffix('%') {
        let part = percent.parse::<f64>().ok().filter(|part| (0.0..=1e5).contains(part))?;
        return at_least_one((processors as f64 * part / 100.0) as usize);
    }
    let digits = text.trim_start_matches(['+', '-']);
    let number: usize = digits.parse().ok().filter(|_| text.len() - digits.len() <= 1)?;
    match text.as_bytes().first()? {
        b'+' => at_least_one(processors.saturating_add(number)),
        b'-' => at_least_one(processors.saturating_sub(number)),
        _ if number == 0 => Some(JOBS_MAX),
        _ => NonZeroUsize::new(number),
    }
}

/// A count with its noun: `1 task`, `2 tasks`.
pub fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A number of bytes, shown as `512 MiB`, `1.5 GiB` or `17 B`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size(pub u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
        let mut value = self.0 as f64;
        let mut unit = 0;
        while value >= 1024.0 && unit + 1 < UNITS.len() {
            value /= 1024.0;
            unit += 1;
        }
        let unit = UNITS[unit];
        let tenths = (value * 10.0).round();
        if value >= 100.0 || tenths % 10.0 == 0.0 {
            write!(f, "{value:.0} {unit}")
        } else {
            write!(f, "{value:.1} {unit}")
        }
    }
}

/// A duration, shown as `4.2 s`, `3m 05s` or `2h 10m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed(pub Duration);

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        match seconds {
            0 if self.0 < Duration::from_millis(100) => write!(f, "{} ms", self.0.as_millis()),
            0..60 => write!(f, "{:.1} s", self.0.as_secs_f64()),
            60..3600 => write!(f, "{}m {:02}s", seconds / 60, seconds % 60),
            _ => write!(f, "{}h {:02}m", seconds / 3600, seconds % 3600 / 60),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_like_in_gnu_tools() {
        for (text, bytes) in [
            ("4096", 4096),
            ("10b", 10),
            ("1k", 1024),
            ("512M", 512 << 20),
            ("2G", 2 << 30),
            ("2 GiB", 2 << 30),
            ("2Gi", 2 << 30),
            ("1.5g", 3 << 29),
            ("100kB", 100_000),
            ("3MB", 3_000_000),
            (" 1T ", 1 << 40),
            ("0", 0),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn errors_about_sizes_name_the_problem() {
        for (text, part) in [
            ("", "does not start with a number"),
            ("G", "does not start with a number"),
            ("-1G", "does not start with a number"),
            ("1.2.3M", "does not start with a number"),
            ("5 apples", "unknown unit"),
            ("1ib", "unknown unit"),
            ("1i", "unknown unit"),
            ("1,5G", "unknown unit"),
            ("99999999P", "more than 16 EiB"),
            ("1e3M", "unknown unit"),
        ] {
            let error = parse_size(text).expect_err(text);
            assert!(error.to_string().contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn a_budget_can_be_a_share_of_the_available_memory() {
        let half = parse_memory("50%").unwrap();
        let all = parse_memory("100 %").unwrap();
        assert!(half > 1 << 20 && half < all, "{half} of {all}");
        assert_eq!(parse_memory("2G"), Ok(2 << 30));
        for text in ["101%", "-1%", "%", "x%"] {
            assert!(
                parse_memory(text).unwrap_err().to_string().contains("write 1% to 100%"),
                "{text}"
            );
        }
    }

    #[test]
    fn jobs_can_depend_on_the_processors() {
        for (text, jobs) in [
            ("3", 3),
            ("0", JOBS_MAX.get()),
            ("50%", 4),
            ("200%", 16),
            ("1%", 1),
            ("+2", 10),
            ("-1", 7),
            ("-20", 1),
        ] {
            assert_eq!(jobs_for_processors(text, 8).map(NonZeroUsize::get), Some(jobs), "{text}");
        }
        for text in ["", "x", "1.5", "%", "-5%", "+", "++1"] {
            assert_eq!(jobs_for_processors(text, 8), None, "{text}");
        }
    }

    #[test]
    fn sizes_and_durations_are_formatted() {
        let sizes = [0, 17, 1024, 1536, 512 << 20, 3 << 29, u64::MAX].map(|b| Size(b).to_string());
        assert_eq!(sizes, ["0 B", "17 B", "1 KiB", "1.5 KiB", "512 MiB", "1.5 GiB", "16384 PiB"]);
        let times =
            [3, 4200, 185_000, 7_800_000].map(|ms| Elapsed(Duration::from_millis(ms)).to_string());
        assert_eq!(times, ["3 ms", "4.2 s", "3m 05s", "2h 10m"]);
    }
}
