//! What the measurements of a running command show: whether it grows, and whether it works.

use std::time::Duration;

use crate::tuning;

/// Whether others can count on the end of a command.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Activity {
    #[default]
    Working,
    /// It may be waiting for a paused command, so no room is kept for its growth.
    Idle,
    /// It may never end, so no paused command waits for it either.
    Lasting,
    /// It has ended or was killed, and its memory is about to be free.
    Ending,
}

/// One measurement of a command.
#[derive(Debug, Default, Clone, Copy)]
pub struct Observation {
    /// How long it has run in all, without pauses.
    pub ran: Duration,
    pub used_bytes: u64,
    /// The part of that which is certain: pages that new forks share may have been counted twice.
    pub confirmed_bytes: u64,
    /// Its processor time in all.
    pub processor_time: Duration,
    /// Whether it runs, or waits for a processor or a disk. A starved command gets little processor time.
    pub is_busy: bool,
    /// Whether it waits for a file lock, which a paused command may hold.
    pub waits_for_lock: bool,
}

impl Observation {
    /// A measurement that says nothing about work.
    pub fn of_size(ran: Duration, used_bytes: u64) -> Self {
        Self { ran, used_bytes, confirmed_bytes: used_bytes, ..Self::default() }
    }
}

/// The measurements of a command so far.
#[derive(Debug, Default, Clone, Copy)]
pub struct Course {
    pub(crate) last: Observation,
    pub(crate) peak_bytes: u64,
    /// When it last became notably larger than ever before, and its size then.
    grew_until: Duration,
    grown_to_bytes: u64,
    /// Its size when it was last allowed to grow on, or less if it has shrunk since.
    granted_bytes: u64,
    /// The time since it has grown, less the time that its work makes up for.
    rested: Duration,
}

impl Course {
    pub(crate) fn observe(&mut self, new: Observation) {
        let elapsed = new.ran.saturating_sub(self.last.ran).min(tuning::GAP_MAX);
        let computed = new.processor_time.saturating_sub(self.last.processor_time);
        let worked = if new.is_busy && self.last.is_busy { elapsed } else { computed };
        self.rested = (self.rested + elapsed).saturating_sub(worked * tuning::WORKING_PARTS);
        self.rested = self.rested.min(tuning::LASTING_AFTER);
        self.peak_bytes = self.peak_bytes.max(new.confirmed_bytes);
        self.granted_bytes = self.granted_bytes.min(new.used_bytes);
        if self.peak_bytes > tuning::grown_from(self.grown_to_bytes) {
            self.grown_to_bytes = self.peak_bytes;
            self.grew_until = new.ran;
        }
        self.last = new;
        if self.is_growing() {
            self.rested = Duration::ZERO;
        }
    }

    /// Whether it has grown since that was last [granted](Self::grant).
    pub(crate) fn is_growing(&self) -> bool {
        self.last.used_bytes > tuning::grown_from(self.granted_bytes)
    }

    pub(crate) fn grant(&mut self) {
        if self.is_growing() {
            self.granted_bytes = self.last.used_bytes;
        }
    }

    /// Whether it seems to have reached its peak.
    pub(crate) fn has_settled(&self) -> bool {
        self.last.ran > tuning::settled_at(self.grew_until)
    }

    /// Commands of its kind take the time `usual`.
    pub(crate) fn activity(&self, usual: Option<Duration>) -> Activity {
        let ran = self.last.ran;
        if self.last.waits_for_lock {
            Activity::Lasting
        } else if usual.is_some_and(|usual| ran / tuning::OVERDUE_FACTOR < usual) {
            Activity::Working
        } else if self.rested >= tuning::LASTING_AFTER {
            Activity::Lasting
        } else if self.rested >= tuning::IDLE_AFTER || ran >= self.grew_until + tuning::CLAIM_LASTS
        {
            Activity::Idle
        } else {
            Activity::Working
        }
    }
}
