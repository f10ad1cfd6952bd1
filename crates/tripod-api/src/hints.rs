//! What a task says about its memory, as labels for `tripod work`. Each label names the kind, since children inherit labels.

use std::collections::BTreeMap;

/// The beginning of the name of a step that says which budget a task has outgrown. The number of bytes follows.
pub const OUTGREW_STEP: &str = "(tripod) outgrew ";

/// Returns the size in the label `tripod.memory.KIND`, such as `2G`: what the task adds to the memory of its process.
#[must_use]
pub fn memory<'a>(labels: &'a BTreeMap<String, String>, kind: &str) -> Option<&'a str> {
    find(labels, "tripod.memory.", kind)
}

/// Returns the name in the label `tripod.model.KIND`: what the task loads and leaves in its process.
#[must_use]
pub fn model<'a>(labels: &'a BTreeMap<String, String>, kind: &str) -> Option<&'a str> {
    find(labels, "tripod.model.", kind)
}

/// Returns the largest budget that a task has outgrown, by the names of its steps.
pub fn outgrown_bytes<'a>(steps: impl Iterator<Item = &'a str>) -> Option<u64> {
    steps.filter_map(|name| name.strip_prefix(OUTGREW_STEP)?.parse().ok()).max()
}

fn find<'a>(labels: &'a BTreeMap<String, String>, prefix: &str, kind: &str) -> Option<&'a str> {
    let mut all = labels.iter();
    all.find(|(name, _)| name.strip_prefix(prefix) == Some(kind)).map(|(_, value)| value.as_str())
}
