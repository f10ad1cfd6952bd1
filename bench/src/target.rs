//! Performance targets, which a measurement meets or misses, or leaves undecided.

use std::fmt;

use crate::series::Series;

/// A result with its target.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Target {
    what: String,
    estimate: Estimate,
    limit: Limit,
    is_guideline: bool,
}

/// A single figure, or the median of a series with its [interval](Series::interval).
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Estimate {
    figure: f64,
    interval: Option<[f64; 2]>,
}

impl From<f64> for Estimate {
    fn from(figure: f64) -> Self {
        Self { figure, interval: None }
    }
}

impl From<Series> for Estimate {
    fn from(series: Series) -> Self {
        Self { figure: series.median(), interval: Some(series.interval()) }
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}", self.figure)?;
        match self.interval {
            Some([low, high]) if high.is_finite() => write!(f, " ({low:.3} to {high:.3})"),
            Some(_) => f.write_str(" (few rounds)"),
            None => Ok(()),
        }
    }
}

/// The direction of a target; the limit itself meets both.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Limit {
    AtMost(f64),
    AtLeast(f64),
}

impl Limit {
    /// NaN meets none.
    fn is_met_by(self, figure: f64) -> bool {
        match self {
            Self::AtMost(limit) => figure <= limit,
            Self::AtLeast(limit) => figure >= limit,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtMost(limit) => write!(f, "at most {limit:.3}"),
            Self::AtLeast(limit) => write!(f, "at least {limit:.3}"),
        }
    }
}

impl Target {
    /// A result that must not exceed `limit`, such as Tripod's time [over](Series::over) that of a
    /// competitor.
    pub(crate) fn at_most(
        what: impl Into<String>,
        result: impl Into<Estimate>,
        limit: f64,
    ) -> Self {
        Self {
            what: what.into(),
            estimate: result.into(),
            limit: Limit::AtMost(limit),
            is_guideline: false,
        }
    }

    /// A result that must be at least `limit`, such as Tripod's speed relative to a competitor.
    pub(crate) fn at_least(
        what: impl Into<String>,
        result: impl Into<Estimate>,
        limit: f64,
    ) -> Self {
        Self {
            what: what.into(),
            estimate: result.into(),
            limit: Limit::AtLeast(limit),
            is_guideline: false,
        }
    }

    /// Marks a fixed limit on a time, which has neither a peer nor a floor. A slower machine alone
    /// can exceed it, so it is reported apart from the targets.
    pub(crate) fn guideline(self) -> Self {
        Self { is_guideline: true, ..self }
    }

    pub(crate) fn is_guideline(&self) -> bool {
        self.is_guideline
    }

    #[cfg(test)]
    pub(crate) fn what(&self) -> &str {
        &self.what
    }

    #[cfg(test)]
    pub(crate) fn figure(&self) -> f64 {
        self.estimate.figure
    }

    /// Its name, result, limit and verdict.
    pub(crate) fn cells(&self) -> Vec<String> {
        let verdict = match (self.is_decided(), self.is_met()) {
            (_, true) if self.is_guideline => "within",
            (_, false) if self.is_guideline => "beyond",
            (false, _) => "undecided",
            (true, true) => "met",
            (true, false) => "MISSED",
        };
        vec![
            self.what.clone(),
            self.estimate.to_string(),
            self.limit.to_string(),
            verdict.to_owned(),
        ]
    }

    /// Whether the figure meets the limit, whatever its interval.
    pub(crate) fn is_met(&self) -> bool {
        self.limit.is_met_by(self.estimate.figure)
    }

    /// Whether all of the interval is on one side of the limit.
    pub(crate) fn is_decided(&self) -> bool {
        self.estimate
            .interval
            .is_none_or(|[low, high]| self.limit.is_met_by(low) == self.limit.is_met_by(high))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_itself_is_met_and_nothing_above_it() {
        for (figure, met) in [(0.2, true), (1.5, true), (1.500_001, false), (f64::NAN, false)] {
            assert_eq!(Target::at_most("x", figure, 1.5).is_met(), met, "{figure}");
        }
    }

    #[test]
    fn the_other_way_round_nothing_below_the_limit_is_met() {
        for (figure, met) in [(9.0, true), (1.5, true), (1.499_999, false), (f64::NAN, false)] {
            assert_eq!(Target::at_least("x", figure, 1.5).is_met(), met, "{figure}");
        }
    }
}
