//! A second ledger in `/dev/shm`, through which members meet that do not see the same `/tmp`, such as a service with
//! `PrivateTmp`.
//!
//! The first ledger stays in `/tmp`, where members of `bb1ed0f` are. A member writes its entries in both, and reads from
//! the mirror those of members that are not in its first ledger. So the protocol is the same. A member that cannot use the
//! mirror goes on without it.

use std::collections::BTreeMap;
use std::io;

use super::store::Store;
use crate::rules::Entry;

#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) store: Store,
    /// The slot of each own command, and the entry that was last written there.
    records: BTreeMap<u64, (usize, Option<Entry>)>,
}

impl Mirror {
    pub(super) fn new(store: Store) -> Self {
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
