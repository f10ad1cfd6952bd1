//! Which command is killed when pauses are not enough.

use super::{Entry, Seniority, State};

/// Whether a command is being killed. No other is killed meanwhile, because the memory of that one may be enough.
pub(super) fn is_one_ending(holders: &[&Entry]) -> bool {
    holders.iter().any(|entry| entry.state == State::Evicted)
}

/// The command to kill so that the one of seniority `protected` can go on: of those behind it, the one of lowest
/// priority, and among those the youngest, which loses the least work.
///
/// A command is spared if it may not be run again, or if it uses less than half the average and so would free little.
/// Unless the machine `is_nearly_out`, a run also keeps its promise that a command within its reservation is not killed.
pub(super) fn choose<'a>(
    holders: &[&'a Entry],
    protected: Seniority,
    is_nearly_out: bool,
) -> Option<&'a Entry> {
    let used_bytes: u64 = holders.iter().map(|entry| entry.used_bytes).sum();
    let worthwhile_bytes = used_bytes.checked_div(2 * holders.len() as u64)?;
    let is_within_promise = |entry: &Entry| entry.has_cap && entry.used_bytes <= entry.need_bytes;
    let candidates = holders.iter().copied().filter(|entry| {
        entry.seniority() > protected
            && entry.may_rerun
            && entry.used_bytes >= worthwhile_bytes
            && (is_nearly_out || !is_within_promise(entry))
    });
    candidates.max_by_key(|entry| entry.seniority())
}
