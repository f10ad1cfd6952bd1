//! The statistics of each group of tasks. The least recently used group is removed first.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use super::durations::Durations;
use super::peaks::Peaks;

/// The statistics of one group of tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct GroupStats {
    pub(super) durations: Durations,
    pub(super) peaks: Peaks,
}

/// A group takes at most half a KiB.
const _: () = assert!(size_of::<GroupEntry>() <= 512);

#[derive(Debug)]
struct GroupEntry {
    key: u64,
    /// The indices of the entries that were used next after this one (`newer`) and last before it
    /// (`older`).
    newer: u32,
    older: u32,
    stats: GroupStats,
}

/// Uses the key as its own hash, because keys are hashes already.
#[derive(Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("keys are numbers");
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }
}

const NONE: u32 = u32::MAX;

#[derive(Debug)]
pub(super) struct GroupTable {
    keys_max: usize,
    numbers: HashMap<u64, u32, BuildHasherDefault<IdentityHasher>>,
    entries: Vec<GroupEntry>,
    newest: u32,
    oldest: u32,
}

impl GroupTable {
    pub(super) fn new(keys_max: usize) -> Self {
        let numbers = HashMap::default();
        let entries = Vec::new();
        Self { keys_max: keys_max.max(1), numbers, entries, newest: NONE, oldest: NONE }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, key: u64) -> Option<&GroupStats> {
        let number = self.numbers.get(&key)?;
        Some(&self.entries[*number as usize].stats)
    }

    /// Returns the statistics of a group for an update, and marks the group as the most recently
    /// used. A new group is added; in a full table it replaces the least recently used group.
    pub(super) fn get_mut(&mut self, key: u64) -> &mut GroupStats {
        let number = match self.numbers.get(&key) {
            Some(number) => {
                let number = *number;
                self.unlink(number);
                number
            }
            None => self.add(key),
        };
        self.link(number);
        &mut self.entries[number as usize].stats
    }

    fn add(&mut self, key: u64) -> u32 {
        let entry = GroupEntry { key, newer: NONE, older: NONE, stats: GroupStats::default() };
        let number = if self.entries.len() < self.keys_max {
            self.entries.push(entry);
            self.entries.len() as u32 - 1
        } else {
            let number = self.oldest;
            self.unlink(number);
            let forgotten = std::mem::replace(&mut self.entries[number as usize], entry);
            self.numbers.remove(&forgotten.key);
            number
        };
        self.numbers.insert(key, number);
        number
    }

    fn link(&mut self, number: u32) {
        let older = std::mem::replace(&mut self.newest, number);
        (self.entries[number as usize].newer, self.entries[number as usize].older) = (NONE, older);
        match self.entries.get_mut(older as usize) {
            Some(older) => older.newer = number,
            None => self.oldest = number,
        }
    }

    fn unlink(&mut self, number: u32) {
        let GroupEntry { newer, older, .. } = self.entries[number as usize];
        match self.entries.get_mut(newer as usize) {
            Some(newer) => newer.older = older,
            None => self.newest = older,
        }
        match self.entries.get_mut(older as usize) {
            Some(older) => older.newer = newer,
            None => self.oldest = newer,
        }
    }

    /// Returns all groups, the least recently used first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &GroupStats)> {
        let first = self.entries.get(self.oldest as usize);
        let entries = std::iter::successors(first, |entry| self.entries.get(entry.newer as usize));
        entries.map(|entry| (entry.key, &entry.stats))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_latest_keys_are_kept_in_order(
            keys in prop::collection::vec(0_u64..12, 0..200),
            keys_max in 1_usize..10,
        ) {
            let mut table = GroupTable::new(keys_max);
            let mut expected: Vec<u64> = Vec::new();
            for key in keys {
                table.get_mut(key);
                expected.retain(|other| *other != key);
                expected.push(key);
                expected.drain(..expected.len().saturating_sub(keys_max));
                prop_assert_eq!(table.iter().map(|(key, _)| key).collect::<Vec<_>>(), expected.clone());
                prop_assert!(expected.iter().all(|key| table.get(*key).is_some()));
                prop_assert_eq!(table.len(), expected.len());
            }
        }
    }
}
