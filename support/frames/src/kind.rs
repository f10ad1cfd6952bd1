//! The types of metrics.

/// The type of a family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// Only increases; an integer or a float.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts in buckets, classic or exponential.
    Histogram,
    /// Quantiles over a sliding window, with the sum and count since creation.
    Summary,
}

impl Kind {
    /// The name of the type in `# TYPE` lines.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Summary => "summary",
        }
    }
}
