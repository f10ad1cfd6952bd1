//! Rates as people write them: `10/s`, `500/15min`.

use std::fmt;
use std::str::FromStr;

use tripod_encoding::duration::parse_duration;

use crate::Rate;

/// The units in which a period is written, in milliseconds.
const UNITS: [(u64, &str); 5] =
    [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms")];

/// Reports that a text is not a valid [`Rate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write a number of tasks and a period, such as 10/s or 500/15min")]
#[non_exhaustive]
pub struct ParseRateError;

impl FromStr for Rate {
    type Err = ParseRateError;

    fn from_str(text: &str) -> Result<Self, ParseRateError> {
        parse(text).filter(|rate| rate.tasks > 0 && rate.period_ms > 0).ok_or(ParseRateError)
    }
}

fn parse(text: &str) -> Option<Rate> {
    let (tasks, period) = text.split_once('/')?;
    let one =
        if period.trim_start().starts_with(|it: char| it.is_ascii_alphabetic()) { "1" } else { "" };
    let period_ms = parse_duration(&[one, period].concat()).ok()?.as_millis().try_into().ok()?;
    Some(Rate { tasks: tasks.trim().parse().ok()?, period_ms })
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |(unit_ms, _): &(u64, _)| self.period_ms.is_multiple_of(*unit_ms);
        let (unit_ms, name) = UNITS.into_iter().find(fits).expect("milliseconds always fit");
        match self.period_ms / unit_ms {
            1 => write!(f, "{}/{name}", self.tasks),
            count => write!(f, "{}/{count}{name}", self.tasks),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_written_in_its_largest_unit() {
        for (typed, period_ms, written) in [
            ("10/s", 1_000, "10/s"),
            (" 10 / 120 seconds ", 120_000, "10/2min"),
            ("10/Week", 604_800_000, "10/7d"),
            ("10/1h 30m", 5_400_000, "10/90min"),
            ("10/1500ms", 1_500, "10/1500ms"),
        ] {
            let rate = Rate { tasks: 10, period_ms };
            assert_eq!((typed.parse(), &*rate.to_string()), (Ok(rate), written));
        }
        for text in ["10", "0/s", "1/0s", "1/M", "1/é s", "1/99999999999999999d"] {
            assert_eq!(text.parse::<Rate>(), Err(ParseRateError), "{text}");
        }
    }
}
