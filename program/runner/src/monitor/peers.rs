//! What the [notes](super::files) on all commands of a run say about the writes of a killed one.
//!
//! If eight commands append a row to one file, the kernel counts a page for the first of them only.
//! The other seven have run the same template, so the first one speaks for them. In the same way, a
//! rerun speaks for the killed attempt.

use std::collections::BTreeMap;

use super::files::FileNotes;
use crate::partial_files::WriteEvidence;

/// How many kinds of commands are remembered.
const REMEMBERED_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct WritesByKind {
    /// For each kind, the smallest size at which a command has written files and then grown. A
    /// result that is written at the end does not count, since a command that is killed for its
    /// growth has not come that far.
    early_writes: BTreeMap<u64, u64>,
}

impl WritesByKind {
    /// Learns from the `notes` on a command of this `kind`.
    pub(super) fn learn(&mut self, kind: u64, notes: &FileNotes) {
        let Some(bytes) = notes.early_write_at_bytes() else { return };
        if self.early_writes.len() >= REMEMBERED_MAX {
            self.early_writes.pop_first();
        }
        let smallest_bytes = self.early_writes.entry(kind).or_insert(bytes);
        *smallest_bytes = bytes.min(*smallest_bytes);
    }

    /// Adds what was learned to the `evidence` on a command of this `kind`.
    pub(super) fn complete(&self, kind: u64, evidence: &mut WriteEvidence) {
        evidence.early_write_at_bytes = self.early_writes.get(&kind).copied();
    }
}
