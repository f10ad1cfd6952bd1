//! Remembers which items a `map` had, so that a later attempt pairs each result with its own item.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde_json::{Value, json};

use crate::step::Step;
use crate::task::NewTask;

const DIGITS: usize = 12;

/// The name of the step that is saved with the children of `step`.
pub(super) fn note_name(step: &str) -> Arc<str> {
    format!("{}items of {step}", Step::NOTE_PREFIX).into()
}

/// The JSON of the note that records the digests of the items. A worker in another language writes
/// its JSON differently, so each language uses its own keys in the note.
pub(super) fn note(children: &[NewTask]) -> Vec<u8> {
    let items = items(children);
    let each: String = items.iter().map(|item| hex(digest(item, true))).collect();
    json!({ "rust": each, "rust_unordered": hex(unordered_digest(&items)) })
        .to_string()
        .into_bytes()
}

/// For each item of the current attempt, the index of its child among the `count` children that
/// were added earlier; `None` if the items have changed.
pub(super) fn places(
    note: Option<&[u8]>,
    children: &[NewTask],
    count: usize,
) -> Option<Vec<usize>> {
    let note: Value = note.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
    let unchanged = Some(Vec::from_iter(0..count));
    let Some(each) = note["rust"].as_str() else { return unchanged };
    if children.len() != count {
        return None;
    }
    let mut unused = BTreeMap::<_, VecDeque<_>>::new();
    for (place, digest) in each.as_bytes().chunks(DIGITS).take(count).enumerate() {
        unused.entry(digest).or_default().push_back(place);
    }
    let items = items(children);
    let place_of = |item| unused.get_mut(hex(digest(item, true)).as_bytes())?.pop_front();
    let paired: Option<Vec<_>> = items.iter().map(place_of).collect();
    // Fall back to a digest that ignores order within items, since a `HashSet` in an item is
    // written in another order each time.
    paired.or_else(|| unchanged.filter(|_| note["rust_unordered"] == hex(unordered_digest(&items))))
}

fn items(children: &[NewTask]) -> Vec<Value> {
    let unparsed = |child: &NewTask| String::from_utf8_lossy(&child.payload).into();
    children
        .iter()
        .map(|child| serde_json::from_slice(&child.payload).unwrap_or_else(|_| unparsed(child)))
        .collect()
}

fn hex(digest: u64) -> String {
    format!("{:0DIGITS$x}", digest >> (64 - 4 * DIGITS))
}

/// A digest of all items that depends on their order, but ignores the order of arrays within each
/// item.
fn unordered_digest(items: &[Value]) -> u64 {
    combine(0, items.iter().map(|item| digest(item, false)).collect())
}

/// The digest of a JSON value. The order of array elements counts only if `is_ordered`. The order
/// of an object's keys never counts.
fn digest(value: &Value, is_ordered: bool) -> u64 {
    let (tag, mut parts) = match value {
        Value::Array(items) => (1, Vec::from_iter(items.iter().map(|it| digest(it, is_ordered)))),
        Value::Object(fields) => {
            let of_field = |(name, it): (&String, _)| {
                combine(hash(name.bytes()), vec![digest(it, is_ordered)])
            };
            (2, fields.iter().map(of_field).collect())
        }
        scalar => return hash(scalar.to_string().bytes()),
    };
    if !is_ordered || value.is_object() {
        parts.sort_unstable();
    }
    combine(tag, parts)
}

fn combine(tag: u64, parts: Vec<u64>) -> u64 {
    hash([tag].into_iter().chain(parts).flat_map(u64::to_le_bytes))
}

/// The FNV-1a hash, which is the same in every release. A final mixing step spreads the last bytes
/// over the upper bits.
fn hash(bytes: impl Iterator<Item = u8>) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, step);
    (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both are payloads with blanks between them.
    fn places_of(then: &str, now: &str) -> Option<Vec<usize>> {
        let children =
            |all: &str| Vec::from_iter(all.split_whitespace().map(|it| NewTask::new("q", it)));
        let then = children(then);
        places(Some(&note(&then)), &children(now), then.len())
    }

    #[test]
    fn items_in_another_order_get_their_own_results() {
        assert_eq!(places_of("1 2 2 3", "2 3 1 2"), Some(vec![1, 3, 0, 2]));
        assert_eq!(places_of("[1,2] [2,1]", "[2,1] [1,2]"), Some(vec![1, 0]));
        assert_eq!(places_of(r#"{"a":1,"b":2} 7"#, r#"7 {"b":2,"a":1}"#), Some(vec![1, 0]));
        assert_eq!(places_of("[1,2] [3,4]", "[2,1] [4,3]"), Some(vec![0, 1]), "sets");
    }

    #[test]
    fn other_items_are_noticed_unless_nothing_was_noted() {
        for now in ["", "1", "1 1", "1 3", "1 2 3", r#"1 "2""#] {
            assert_eq!(places_of("1 2", now), None, "{now}");
        }
        assert_eq!(places(None, &[], 2), Some(vec![0, 1]));
        assert_eq!(places(Some(br#"{"python":"0"}"#), &[], 1), Some(vec![0]));
    }
}
