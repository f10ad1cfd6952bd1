//! The limits of queries.

use std::time::Duration;

/// The limits of a query, and the settings that a Prometheus server would define.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// How long a point remains visible, in milliseconds. Default: 300,000 (5 min).
    pub lookback_ms: i64,
    /// The maximum number of points in memory, including intermediate results, at 16 bytes each.
    /// Default: 50,000,000, as in Prometheus; programs with other tasks should set less.
    pub samples_max: usize,
    /// The maximum number of steps of a range query. Default: 11,000.
    pub steps_max: usize,
    /// The default step of subqueries, in milliseconds. Default: 60,000.
    pub subquery_step_ms: i64,
    /// The time limit of a query, including its wait for others. A request may set a shorter one.
    /// Default: 2 minutes.
    pub timeout: Duration,
    /// The maximum number of concurrent queries, at least 1; others wait. Default: 4.
    pub queries_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            lookback_ms: 300_000,
            samples_max: 50_000_000,
            steps_max: 11_000,
            subquery_step_ms: 60_000,
            timeout: Duration::from_secs(120),
            queries_max: 4,
        }
    }
}
