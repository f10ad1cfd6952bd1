//! `--halt`: ends a run early, once enough commands have failed, succeeded or ended.

use std::str::FromStr;

use crate::Stop;
use crate::output::Summary;

/// When to end a run, and how.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Halt {
    pub stop: Stop,
    pub what: HaltOn,
    pub limit: HaltThreshold,
}

/// The results that count towards the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HaltOn {
    Failures,
    Successes,
    Ends,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum HaltThreshold {
    Commands(u64),
    /// A share of the commands that are known so far. It applies only after
    /// [`PERCENT_COMMANDS_MIN`] commands have ended.
    Percent(f64),
    Never,
}

const PERCENT_COMMANDS_MIN: u64 = 3;

impl Halt {
    /// Stops the run after the first failure, and lets running commands finish.
    pub const FIRST_FAILURE: Self =
        Self { stop: Stop::Starts, what: HaltOn::Failures, limit: HaltThreshold::Commands(1) };

    /// Whether the run ends now. `total` is the number of commands, as far as they are known.
    pub(crate) fn is_reached(&self, summary: &Summary, total: u64) -> bool {
        let count = match self.what {
            HaltOn::Failures => summary.failed,
            HaltOn::Successes => summary.succeeded,
            HaltOn::Ends => summary.commands,
        };
        match self.limit {
            HaltThreshold::Commands(limit) => count >= limit,
            HaltThreshold::Percent(percent) => {
                summary.commands >= PERCENT_COMMANDS_MIN
                    && count as f64 * 100.0 >= percent * total as f64
            }
            HaltThreshold::Never => false,
        }
    }

    /// Whether the next failure ends the run.
    pub(crate) fn is_one_failure_away(&self, summary: &Summary) -> bool {
        self.what == HaltOn::Failures && self.limit == HaltThreshold::Commands(summary.failed + 1)
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "write `soon` (running commands finish) or `now` (they are killed), then `fail`, `success` or `done` \
     with a number or share, such as soon,fail=3 or now,success=1"
)]
pub struct InvalidHalt;

impl FromStr for Halt {
    type Err = InvalidHalt;

    /// Reads `soon,fail=3`, `now,success=1`, `soon,done=30%`, `never`, and the older `0`, `1`, `2`.
    fn from_str(text: &str) -> Result<Self, InvalidHalt> {
        let text = match text {
            "never" | "0" => {
                return Ok(Self { limit: HaltThreshold::Never, ..Self::FIRST_FAILURE });
            }
            "1" => "soon,fail=1",
            "2" => "now,fail=1",
            "-1" => "soon,success=1",
            "-2" => "now,success=1",
            text => text,
        };
        let (when, why) = text.split_once(',').ok_or(InvalidHalt)?;
        let (what, limit) = why.split_once('=').ok_or(InvalidHalt)?;
        let stop = match when {
            "now" => Stop::Running,
            "soon" => Stop::Starts,
            _ => return Err(InvalidHalt),
        };
        let what = match what {
            "fail" => HaltOn::Failures,
            "success" => HaltOn::Successes,
            "done" => HaltOn::Ends,
            _ => return Err(InvalidHalt),
        };
        let limit = match limit.strip_suffix('%') {
            Some(percent) => percent
                .parse()
                .ok()
                .filter(|percent| (0.0..=100.0).contains(percent))
                .map(HaltThreshold::Percent),
            None => limit.parse().ok().filter(|count| *count > 0).map(HaltThreshold::Commands),
        };
        Ok(Self { stop, what, limit: limit.ok_or(InvalidHalt)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_reached(text: &str, succeeded: u64, failed: u64, total: u64) -> bool {
        let summary =
            Summary { commands: succeeded + failed, succeeded, failed, ..Summary::default() };
        text.parse::<Halt>().unwrap().is_reached(&summary, total)
    }

    #[test]
    fn a_run_ends_at_a_number_or_a_share() {
        assert!(!is_reached("soon,fail=2", 9, 1, 10) && is_reached("soon,fail=2", 0, 2, 10));
        assert!(!is_reached("now,success=1", 0, 5, 10) && is_reached("now,success=1", 1, 5, 10));
        assert!(is_reached("soon,done=3", 1, 2, 10) && !is_reached("never", 0, 10, 10));
        assert!(!is_reached("soon,fail=10%", 0, 1, 10), "too few have ended");
        assert!(is_reached("soon,fail=10%", 2, 1, 10) && !is_reached("soon,fail=20%", 2, 1, 10));
    }

    #[test]
    fn anything_else_is_refused_with_examples() {
        for text in ["", "fail", "soon", "soon,fail", "soon,fail=0", "late,fail=1", "now,fail=x%"] {
            let error = text.parse::<Halt>().unwrap_err();
            assert!(error.to_string().contains("soon,fail=3"), "{text}");
        }
        assert_eq!("1".parse(), Ok(Halt::FIRST_FAILURE));
    }
}
