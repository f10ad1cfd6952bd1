//! Remembers which calls of `map_within` are *brief*: so short that threads and the rule for the
//! heap would cost more than the work. Such a call runs on the calling thread.

use std::collections::BTreeMap;
use std::panic::Location;
use std::sync::Mutex;

use super::lock;

/// What it costs to start the threads of a call, and to pass one item through a thread.
const CALL_NS: u64 = 1_000_000;
const ITEM_NS: u64 = 100;
/// A call is expected to be brief after this many brief calls in a row. If it is not, one item runs
/// alone before the threads start.
const ROW: u8 = 3;

/// How many calls in a row were brief, by their place in the source.
static ROWS: Mutex<BTreeMap<&'static Location<'static>, u8>> = Mutex::new(BTreeMap::new());

pub(super) fn is_brief(items: usize, work_ns: u64) -> bool {
    work_ns <= CALL_NS + ITEM_NS * items as u64
}

pub(super) fn is_expected(location: &'static Location<'static>) -> bool {
    lock(&ROWS).get(location) == Some(&ROW)
}

/// Notes how long the items of a call have taken on threads, in all.
pub(super) fn note(location: &'static Location<'static>, items: usize, work_ns: u64) {
    if items > 0 {
        let mut rows = lock(&ROWS);
        let row = rows.entry(location).or_default();
        *row = if is_brief(items, work_ns) { ROW.min(*row + 1) } else { 0 };
    }
}
