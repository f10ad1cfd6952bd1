//! The newest exemplars of the series of a family.
//!
//! Exemplars are rare, so one lock protects them, separate from the cells. A family without
//! exemplars only pays for one load.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::snapshot::Exemplar;
use crate::sync::{Mutex, lock};

/// The exemplars of a family, by series position and bucket index.
#[derive(Debug, Default)]
pub(crate) struct Exemplars {
    is_used: AtomicBool,
    newest: Mutex<BTreeMap<(u32, i32), Exemplar>>,
}

/// The most exemplars per series. Beyond this number, the oldest is dropped.
const SERIES_MAX: usize = 64;

impl Exemplars {
    /// Stores `exemplar`; past the limit of a series, the oldest is dropped.
    pub(crate) fn put(&self, position: u32, bucket: i32, exemplar: Exemplar) {
        let mut newest = lock(&self.newest);
        self.is_used.store(true, Ordering::Relaxed);
        newest.insert((position, bucket), exemplar);
        let own = || newest.range((position, i32::MIN)..=(position, i32::MAX));
        if own().count() > SERIES_MAX {
            let oldest = own().min_by_key(|(_, exemplar)| exemplar.time).map(|(key, _)| *key);
            oldest.and_then(|key| newest.remove(&key));
        }
    }

    /// Drops the exemplars of a removed series.
    pub(crate) fn forget(&self, position: u32) {
        if !self.is_used.load(Ordering::Relaxed) {
            return;
        }
        let mut newest = lock(&self.newest);
        let own = newest.range((position, i32::MIN)..=(position, i32::MAX));
        let keys: Vec<_> = own.map(|(key, _)| *key).collect();
        keys.iter().for_each(|key| drop(newest.remove(key)));
    }

    /// All exemplars by the positions of their series.
    #[cfg(feature = "promql")]
    pub(crate) fn all(&self) -> BTreeMap<u32, Vec<Exemplar>> {
        let mut all: BTreeMap<u32, Vec<Exemplar>> = BTreeMap::new();
        for ((position, _), exemplar) in &*lock(&self.newest) {
            all.entry(*position).or_default().push(exemplar.clone());
        }
        all
    }

    /// The exemplars of a series with their buckets, in ascending order.
    pub(crate) fn of(&self, position: u32) -> Vec<(i32, Exemplar)> {
        if !self.is_used.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let newest = lock(&self.newest);
        let own = newest.range((position, i32::MIN)..=(position, i32::MAX));
        own.map(|((_, bucket), exemplar)| (*bucket, exemplar.clone())).collect()
    }
}

/// The maximum length of an exemplar's labels in characters, as OpenMetrics 1.0 requires. An
/// exemplar with longer labels is refused.
pub(crate) const LABELS_CHARACTERS_MAX: usize = 128;

/// Why an exemplar was not stored. The observation itself was recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExemplarError {
    /// A name breaks the rules for labels, or is a duplicate.
    InvalidLabel {
        /// The name as given.
        name: String,
    },
    /// The labels are too long.
    TooLong {
        /// The total number of characters in names and values.
        got: usize,
    },
}

impl fmt::Display for ExemplarError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidLabel { name } => write!(
                f,
                "exemplar label {name:?} must match [a-zA-Z_][a-zA-Z0-9_]*, \
                 not begin with `__`, and be unique"
            ),
            Self::TooLong { got } => write!(
                f,
                "exemplar labels have {got} characters, at most {LABELS_CHARACTERS_MAX} are allowed"
            ),
        }
    }
}

impl Error for ExemplarError {}

/// Checks labels as OpenMetrics requires, and copies them.
pub(crate) fn checked(labels: &[(&str, &str)]) -> Result<Vec<(String, String)>, ExemplarError> {
    let got = labels.iter().map(|(n, v)| n.chars().count() + v.chars().count()).sum();
    if got > LABELS_CHARACTERS_MAX {
        return Err(ExemplarError::TooLong { got });
    }
    for (place, (name, _)) in labels.iter().enumerate() {
        let is_there = labels[..place].iter().any(|(other, _)| other == name);
        if is_there || !crate::definition::is_label_name(name) {
            return Err(ExemplarError::InvalidLabel { name: (*name).to_owned() });
        }
    }
    Ok(labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}
