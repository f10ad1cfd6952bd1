//! A second ledger in `/dev/shm`. It connects members that do not see the same `/tmp`, such as a
//! service with `PrivateTmp`.
//!
//! The main ledger stays in `/tmp`, because older releases have no mirror. A member writes its
//! entries to both files. From the mirror it reads only the entries of members that are missing
//! from its main ledger, so the protocol is unchanged. A member that cannot use the mirror
//! continues without it.

use std::collections::BTreeMap;
use std::io;

use super::store::LedgerStore;
use crate::rules::Entry;

#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) store: LedgerStore,
    /// The slot of each of this member's commands, and the entry that was last written there.
    records: BTreeMap<u64, (usize, Option<Entry>)>,
}

impl Mirror {
    pub(super) fn new(store: LedgerStore) -> Self {
        Self { store, records: BTreeMap::new() }
    }

    /// Writes `entry` if it has changed.
    pub(super) fn write(&mut self, entry: &Entry) -> io::Result<()> {
        let (slot, written) = match self.records.get(&entry.number) {
            Some(record) => *record,
            None => (self.store.take()?.ok_or(io::ErrorKind::NotFound)?, None),
        };
        self.records.insert(entry.number, (slot, Some(*entry)));
        if written == Some(*entry) { Ok(()) } else { self.store.write(slot, entry) }
    }

    pub(super) fn remove(&mut self, number: u64) {
        if let Some((slot, _)) = self.records.remove(&number) {
            self.store.release(slot);
        }
    }
}
