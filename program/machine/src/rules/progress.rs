//! Which commands are worth waiting for.
//!
//! A server never ends, and a command may itself wait for a queued or paused command: on a pipe,
//! for a lock, or by polling. The rules cannot see such waits. So **a command waits or is paused
//! for the budget only behind a command that is expected to end**, and each command is expected to
//! end only for a limited time. After that it is *lasting*.

use super::{Entry, EntryId, EntryState, LedgerView};
use crate::tuning;

/// The maximum number of pipeline stages to follow. A limit is needed because named pipes can form
/// a cycle.
const STAGES_MAX: usize = 16;

impl Entry {
    fn writes_to(&self, reader: &Self) -> bool {
        self.output_pipe != 0 && self.output_pipe == reader.input_pipe && self.id() != reader.id()
    }

    /// Whether a pipe leads from one of the two commands to the other.
    pub(super) fn is_joined_to(&self, other: &Self) -> bool {
        self.writes_to(other) || other.writes_to(self)
    }

    /// Whether the command starts regardless of the memory that others hold. Small commands of a
    /// run do, and so do commands of `share` whose size is unknown. Such commands can keep arriving
    /// for ever.
    pub(super) fn skips_queue(&self) -> bool {
        if self.has_cap { self.need_bytes == 0 } else { self.is_guess }
    }

    /// Whether the command has started while `waiter`, which is ahead of it in the queue, was
    /// waiting.
    pub(super) fn has_overtaken(&self, waiter: &Self) -> bool {
        self.rank() > waiter.rank() && self.started >= waiter.arrived
    }
}

impl LedgerView {
    /// Whether a holder does almost no work. A running service always counts as idle, and so does a
    /// paused command whose member is suspended.
    pub(super) fn is_idle(&self, entry: &Entry) -> bool {
        let rested = self.readings.now.saturating_sub(entry.active);
        let is_joined = |other: &Entry| entry.is_joined_to(other);
        (entry.is_service() && entry.state == EntryState::Running)
            || entry.active.is_zero()
            || rested > tuning::HOLDER_IDLE_AFTER
            || (rested > tuning::PIPELINE_IDLE_AFTER && self.entries.iter().any(is_joined))
    }

    /// Whether a holder is expected to end. A command that works and grows counts however long it
    /// has run, because it has to end or to stop growing, since memory is finite.
    pub(super) fn is_ending(&self, entry: &Entry) -> bool {
        let patience = tuning::HOLDER_LASTING_AFTER
            .max(tuning::OVERDUE_FACTOR * entry.expected.unwrap_or_default());
        !self.is_idle(entry) && (entry.is_growing || self.readings.now <= entry.started + patience)
    }

    /// The first command of the pipeline to which `entry` belongs, or else `entry` itself.
    pub(super) fn pipeline(&self, entry: &Entry) -> EntryId {
        let writer = |reader: &&Entry| {
            (reader.input_pipe != 0).then_some(())?;
            self.entries.iter().find(|other| other.writes_to(reader))
        };
        std::iter::successors(Some(entry), writer).take(STAGES_MAX).last().unwrap_or(entry).id()
    }
}
