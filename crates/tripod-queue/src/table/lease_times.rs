//! Records how long the tasks of a queue take, to distinguish a slow task from a hung one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const KINDS_MAX: usize = 1_000;

/// Each success shortens the longest time of its kind by one part in this many, so that an outlier
/// is gradually forgotten.
const FADING_PARTS: u32 = 256;

/// A task counts as hung after it has shown no progress for this multiple of the longest time of
/// its kind.
const MARGIN: u32 = 3;
const PATIENCE_MIN: Duration = Duration::from_secs(60);
/// How long a task may go without progress if no task of its kind has succeeded since the queue was
/// opened.
const PATIENCE_IF_UNKNOWN: Duration = Duration::from_secs(600);

/// For each kind, the duration of the longest recent lease that ended in success.
#[derive(Debug, Default)]
pub(super) struct LeaseTimes(BTreeMap<Arc<str>, Duration>);

impl LeaseTimes {
    pub(super) fn note(&mut self, kind: &Arc<str>, held_for: Duration) {
        if let Some(longest) = self.0.get_mut(kind) {
            *longest = held_for.max(*longest - *longest / FADING_PARTS);
            return;
        }
        if self.0.len() == KINDS_MAX {
            self.0.pop_first();
        }
        self.0.insert(Arc::clone(kind), held_for);
    }

    /// How long a task of this kind may go without progress.
    pub(super) fn patience(&self, kind: &str) -> Duration {
        let of_kind = |longest: &Duration| longest.saturating_mul(MARGIN).max(PATIENCE_MIN);
        self.0.get(kind).map_or(PATIENCE_IF_UNKNOWN, of_kind)
    }
}
