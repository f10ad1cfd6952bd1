//! Definitions of families, and the rules that they must follow.
//!
//! The rules are those of the Prometheus data model
//! (<https://prometheus.io/docs/concepts/data_model/>). Some are stricter, to avoid complaints by
//! `promtool check metrics` or parsers of the OpenMetrics text format
//! (<https://prometheus.io/docs/specs/om/open_metrics_spec/>).

use std::panic::Location;
use std::time::Duration;

use crate::bounds::Bounds;
use crate::cells::{BLOCK_HEAD, CHUNK_CELLS};
use crate::error::{ConflictKind, RegisterError};
use crate::exponential::Scale;
use crate::snapshot::Kind;
use crate::sync::Arc;

/// The maximum number of histogram bounds: all cells of a histogram are in one chunk.
pub(crate) const BUCKETS_MAX: usize = CHUNK_CELLS - BLOCK_HEAD - 1;

/// The label of the overflow series of a family; the name is OpenTelemetry's.
pub(crate) const OVERFLOW_LABEL: &str = "otel_metric_overflow";

/// The type of the series of a family, with its parameters.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SeriesType {
    /// See [`Counter`](crate::Counter).
    Counter,
    /// See [`FloatCounter`](crate::FloatCounter).
    FloatCounter,
    /// See [`Gauge`](crate::Gauge).
    Gauge,
    /// A histogram with fixed bounds; see [`Histogram`](crate::Histogram). After validation, the
    /// bounds are finite and strictly ascending.
    Classic(Arc<Bounds>),
    /// A histogram with exponential buckets, of a schema from 0 to 5; see
    /// [`Histogram`](crate::Histogram).
    Exponential(u8),
    /// See [`Summary`](crate::Summary).
    Summary(Arc<SummaryShape>),
}

/// The quantiles and windows of a summary.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SummaryShape {
    /// The quantiles to export, each from 0 to 1, in ascending order.
    pub(crate) quantiles: Vec<f64>,
    /// The lengths of the sliding windows, in ascending order. The page shows the quantiles of the
    /// longest window.
    pub(crate) windows: Vec<Duration>,
}

impl SeriesType {
    /// A histogram with these bounds, which may be unchecked.
    pub(crate) fn classic(bounds: Vec<f64>) -> Self {
        Self::Classic(Arc::new(Bounds::new(bounds)))
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Counter | Self::FloatCounter => Kind::Counter,
            Self::Gauge => Kind::Gauge,
            Self::Classic(_) | Self::Exponential(_) => Kind::Histogram,
            Self::Summary(_) => Kind::Summary,
        }
    }
}

/// The definition of a family.
#[derive(Debug, Clone)]
pub(crate) struct Definition {
    pub(crate) shape: SeriesType,
    pub(crate) name: String,
    pub(crate) help: String,
    /// The unit, if one was declared. The name must end in it.
    pub(crate) unit: Option<String>,
    pub(crate) label_names: Vec<String>,
    /// Whether each series has its own label names instead of the declared ones.
    pub(crate) has_free_labels: bool,
    pub(crate) series_max: usize,
    pub(crate) idle_timeout: Option<Duration>,
    /// Where the user declared the family; not part of its identity.
    pub(crate) place: &'static Location<'static>,
}

impl Definition {
    pub(crate) fn kind(&self) -> Kind {
        self.shape.kind()
    }

    /// The family's name in OpenMetrics, without the `_total` of a counter.
    pub(crate) fn family_name(&self) -> &str {
        match self.kind() {
            Kind::Counter => self.name.trim_suffix("_total"),
            _ => &self.name,
        }
    }

    /// Appends the unit, and the `_total` of a counter, where the name lacks them. An invalid name
    /// or unit stays as it is, so that its error quotes what the user wrote.
    pub(crate) fn with_suffixes(mut self) -> Self {
        if !is_name(&self.name) {
            return self;
        }
        let total = if self.kind() == Kind::Counter { "_total" } else { "" };
        let unit = self.unit.as_ref().filter(|unit| is_name(unit));
        let unit = unit.map(|unit| format!("_{unit}")).unwrap_or_default();
        let subject = self.name.trim_suffix(total).trim_suffix(&unit);
        self.name = format!("{subject}{unit}{total}");
        self
    }

    /// Returns the validated definition, or the first rule that it breaks.
    pub(crate) fn check(
        mut self,
        constant_labels: &[(String, String)],
    ) -> Result<Self, RegisterError> {
        self.check_name()?;
        if self.help.trim().is_empty() {
            return Err(RegisterError::EmptyHelp { name: self.name });
        }
        let constant = constant_labels.iter().map(|(label, _)| label.as_str());
        check_labels(constant.chain(self.label_names.iter().map(String::as_str)))?;
        self.shape = checked_shape(&self.name, self.shape)?;
        Ok(self)
    }

    fn check_name(&self) -> Result<(), RegisterError> {
        let name = || self.name.clone();
        if !is_name(self.family_name()) {
            return Err(RegisterError::InvalidName { name: name() });
        }
        if self.kind() != Kind::Counter && self.name.ends_with("_total") {
            return Err(RegisterError::TotalName { name: name() });
        }
        match &self.unit {
            Some(unit) if !is_name(unit) => {
                Err(RegisterError::InvalidUnit { name: name(), unit: unit.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Returns how `self` conflicts with `other`, a family of the same name.
    pub(crate) fn conflict_kind(&self, other: &Self) -> Option<ConflictKind> {
        let has_other_labels =
            self.label_names != other.label_names || self.has_free_labels != other.has_free_labels;
        if has_other_labels && self.kind() == other.kind() {
            return Some(ConflictKind::Labels);
        }
        match (&self.shape, &other.shape) {
            (SeriesType::Classic(ours), SeriesType::Classic(theirs)) if ours != theirs => {
                Some(ConflictKind::Buckets)
            }
            (SeriesType::Summary(ours), SeriesType::Summary(theirs)) if ours != theirs => {
                Some(ConflictKind::Quantiles)
            }
            (ours, theirs) if ours != theirs => Some(ConflictKind::Type),
            _ if self.help != other.help => Some(ConflictKind::Help),
            _ if self.unit != other.unit => Some(ConflictKind::Unit),
            _ => None,
        }
    }

    /// Creates the error that says `self` was refused because it conflicts with `existing`.
    pub(crate) fn conflict(&self, existing: &Self, clash: ConflictKind) -> RegisterError {
        RegisterError::Conflict {
            name: self.name.clone(),
            existing_name: existing.name.clone(),
            clash,
            attempted: self.place,
            existing: existing.place,
        }
    }

    /// The line names of the family in all formats; no other family may use them.
    pub(crate) fn line_names(&self) -> Vec<String> {
        let suffixes: &[&str] = match self.shape {
            SeriesType::Counter | SeriesType::FloatCounter => &["", "_total", "_created"],
            SeriesType::Gauge => &[""],
            SeriesType::Classic(_) | SeriesType::Exponential(_) => {
                &["", "_bucket", "_sum", "_count", "_created"]
            }
            SeriesType::Summary(_) => &["", "_sum", "_count", "_created"],
        };
        suffixes.iter().map(|suffix| format!("{}{suffix}", self.family_name())).collect()
    }
}

fn checked_shape(name: &str, shape: SeriesType) -> Result<SeriesType, RegisterError> {
    match shape {
        SeriesType::Classic(bounds) => match checked_bounds(bounds.finite()) {
            Some(checked) => Ok(SeriesType::Classic(Arc::new(Bounds::new(checked.to_vec())))),
            None => {
                let buckets = bounds.finite().to_vec();
                Err(RegisterError::InvalidBuckets { name: name.to_owned(), buckets })
            }
        },
        SeriesType::Exponential(schema) if schema > Scale::SCHEMA_MAX => {
            Err(RegisterError::InvalidSchema { name: name.to_owned(), schema })
        }
        SeriesType::Summary(summary) if !is_summary(&summary) => {
            Err(RegisterError::InvalidSummary {
                name: name.to_owned(),
                quantiles: summary.quantiles.clone(),
                windows: summary.windows.clone(),
            })
        }
        shape => Ok(shape),
    }
}

/// Checks the label names of one series.
pub(crate) fn check_labels<'a>(labels: impl Iterator<Item = &'a str>) -> Result<(), RegisterError> {
    let mut seen: Vec<&str> = Vec::new();
    for label in labels {
        if !is_label_name(label) {
            return Err(RegisterError::InvalidLabelName { label: label.to_owned() });
        }
        if seen.contains(&label) {
            return Err(RegisterError::DuplicateLabel { label: label.to_owned() });
        }
        seen.push(label);
    }
    Ok(())
}

/// Whether `label` is allowed as a label name. `le` and `quantile` are refused in every family,
/// because promtool also reports them outside of histograms and summaries.
pub(crate) fn is_label_name(label: &str) -> bool {
    let is_reserved =
        label.starts_with("__") || ["le", "quantile", OVERFLOW_LABEL].contains(&label);
    is_name(label) && !is_reserved
}

/// Whether `name` has only ASCII letters, digits and `_`, and does not begin with a digit. Colons
/// are legal in metric names but reserved for recording rules, so they are refused.
pub(crate) fn is_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    bytes.next().is_some_and(|first| first == b'_' || first.is_ascii_alphabetic())
        && bytes.all(|byte| byte == b'_' || byte.is_ascii_alphanumeric())
}

/// Returns the finite bounds, without the implied +Inf at the end. Returns `None` if the bounds are
/// invalid.
fn checked_bounds(bounds: &[f64]) -> Option<&[f64]> {
    let finite = match bounds {
        [finite @ .., f64::INFINITY] => finite,
        all => all,
    };
    let valid = (1..=BUCKETS_MAX).contains(&finite.len())
        && finite.iter().all(|bound| bound.is_finite())
        && finite.is_sorted_by(|a, b| a < b);
    valid.then_some(finite)
}

fn is_summary(SummaryShape { quantiles, windows }: &SummaryShape) -> bool {
    quantiles.iter().all(|quantile| (0.0..=1.0).contains(quantile))
        && quantiles.is_sorted_by(|a, b| a < b)
        && !windows.is_empty()
        && windows.iter().all(|window| *window >= Duration::from_secs(1))
        && windows.is_sorted_by(|a, b| a < b)
}
