//! When waiting commands will start, if all run as long as expected.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Entry, EntryId, EntryState, LedgerView};

/// Only this many commands at the front of the queue get a forecast of their start. The cost of a
/// forecast grows with the square of this number.
const WAITERS_MAX: usize = 64;

impl LedgerView {
    /// The expected start time of each waiting command. A command is left out if it waits for a
    /// command whose duration is unknown or already exceeded.
    pub fn starts(&self) -> BTreeMap<EntryId, Duration> {
        let entries = self.holders().chain(self.waiters().take(WAITERS_MAX)).copied().collect();
        let mut future = Self::new(entries, self.readings);
        let mut starts = BTreeMap::new();
        while future.waiters().next().is_some() {
            let now = future.readings.now;
            for claim in future.ready().collect::<Vec<_>>() {
                starts.insert(claim.id(), now);
                if let Some(entry) =
                    future.entries.iter_mut().find(|entry| entry.id() == claim.id())
                {
                    *entry = Entry { state: EntryState::Running, ..claim };
                }
            }
            let ends = future
                .entries
                .iter()
                .enumerate()
                .filter_map(|(at, entry)| Some((entry.end()?, at)));
            let Some((end, at)) = ends.filter(|(end, _)| *end >= now).min() else { break };
            let ended = future.entries.remove(at);
            let are_idle: Vec<bool> = future.entries.iter().map(|it| future.is_idle(it)).collect();
            let readings = &mut future.readings;
            for bytes in [&mut readings.available_bytes, &mut readings.machine_available_bytes] {
                *bytes = bytes.saturating_add(ended.used_bytes);
            }
            readings.now = end;
            for (entry, _) in
                future.entries.iter_mut().zip(are_idle).filter(|(_, is_idle)| !is_idle)
            {
                entry.active = end;
            }
        }
        starts
    }
}
