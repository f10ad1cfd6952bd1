//! Reads the labels in which a task says how much memory it needs, and when it expires. Each label
//! includes the name of the task's kind, because children inherit the labels of their parent.

use std::collections::BTreeMap;

/// The prefix of the name of a step which records that a task has outgrown a memory budget. The
/// rest of the name is that budget in bytes.
pub const OUTGREW_STEP: &str = "(tripod) outgrew ";

/// The beginning of the label that says when a task is cancelled unless it has started. The kind
/// follows.
pub const EXPIRES_LABEL: &str = "tripod.expires.";
/// The beginning of the label that [`memory`] reads.
pub const MEMORY_LABEL: &str = "tripod.memory.";
/// The beginning of the label that [`model`] reads.
pub const MODEL_LABEL: &str = "tripod.model.";

/// Returns the value of the label `tripod.expires.KIND`: a duration after the task's earliest
/// start, such as `10min`, or a time of RFC 3339.
#[must_use]
pub fn expires<'a>(labels: &'a BTreeMap<String, String>, kind: &str) -> Option<&'a str> {
    find(labels, EXPIRES_LABEL, kind)
}

/// Returns the size in the label `tripod.memory.KIND`, such as `2G`. This is the memory that the
/// task adds to its process.
#[must_use]
pub fn memory<'a>(labels: &'a BTreeMap<String, String>, kind: &str) -> Option<&'a str> {
    find(labels, MEMORY_LABEL, kind)
}

/// Returns the name in the label `tripod.model.KIND`. It identifies the model that the task loads
/// and leaves in its process.
#[must_use]
pub fn model<'a>(labels: &'a BTreeMap<String, String>, kind: &str) -> Option<&'a str> {
    find(labels, MODEL_LABEL, kind)
}

/// Returns the largest budget that a task has outgrown, given the names of the task's steps.
pub fn outgrown_bytes<'a>(steps: impl Iterator<Item = &'a str>) -> Option<u64> {
    steps.filter_map(|name| name.strip_prefix(OUTGREW_STEP)?.parse().ok()).max()
}

fn find<'a>(labels: &'a BTreeMap<String, String>, prefix: &str, kind: &str) -> Option<&'a str> {
    let mut all = labels.iter();
    all.find(|(name, _)| name.strip_prefix(prefix) == Some(kind)).map(|(_, value)| value.as_str())
}
