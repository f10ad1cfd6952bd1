//! What the measurements of a running command show: whether its memory grows, and whether the
//! command is busy or idle.

use std::time::Duration;

use crate::tuning;

/// Whether other commands can expect a command to end.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EndOutlook {
    #[default]
    Working,
    /// The command has done little work for a while, or has not grown for a long time. It may be
    /// waiting for a paused command, so room is kept for its growth only if its size is unknown.
    Idle,
    /// The command may never end, like a server, so no room is kept for its growth and no paused
    /// command waits for it.
    Lasting,
    /// The command has ended or was killed, and its memory is about to be free.
    Ending,
}

/// One measurement of a command.
#[derive(Debug, Default, Clone, Copy)]
pub struct Observation {
    /// The command's total run time, not counting pauses.
    pub ran: Duration,
    pub used_bytes: u64,
    /// The command's total processor time.
    pub processor_time: Duration,
    /// Whether the command runs, or waits for a processor or a disk. A starved command gets little
    /// processor time.
    pub is_busy: bool,
    /// Whether the command waits for a file lock, which a paused command may hold.
    pub waits_for_lock: bool,
    /// Whether the command has been seen to read its input file piece by piece.
    pub reads_in_pieces: bool,
    /// Whether a pause would not stop the command.
    pub escapes_pause: bool,
    /// Whether a process of the command waits for another with a time limit.
    pub has_deadline: bool,
}

impl Observation {
    /// A measurement of only the run time and the memory, without processor time or flags.
    pub fn of_size(ran: Duration, used_bytes: u64) -> Self {
        Self { ran, used_bytes, ..Self::default() }
    }
}

/// The measurements of a command so far.
#[derive(Debug, Default, Clone, Copy)]
pub struct UsageHistory {
    pub(crate) last: Observation,
    pub(crate) peak_bytes: u64,
    /// The command's run time when it last grew notably beyond its earlier peak.
    last_grew_at: Duration,
    /// The peak that the command reached at `last_grew_at`.
    grown_to_bytes: u64,
    /// The command's size when it was last allowed to keep growing, or less if it has shrunk since.
    granted_bytes: u64,
    /// How long the command has been idle since it last grew. Time spent working is subtracted
    /// [`tuning::WORKING_PARTS`] times over.
    idle_time: Duration,
    /// How long the command has worked since `last_grew_at`.
    worked_since_growth: Duration,
}

impl UsageHistory {
    pub(crate) fn observe(&mut self, new: Observation) {
        let elapsed = new.ran.saturating_sub(self.last.ran).min(tuning::GAP_MAX);
        let computed = new.processor_time.saturating_sub(self.last.processor_time);
        let worked = if new.is_busy && self.last.is_busy { elapsed } else { computed };
        self.idle_time = (self.idle_time + elapsed).saturating_sub(worked * tuning::WORKING_PARTS);
        self.idle_time = self.idle_time.min(tuning::LASTING_AFTER);
        self.worked_since_growth += worked.min(elapsed);
        self.peak_bytes = self.peak_bytes.max(new.used_bytes);
        self.granted_bytes = self.granted_bytes.min(new.used_bytes);
        if self.peak_bytes > tuning::grown_from(self.grown_to_bytes) {
            self.grown_to_bytes = self.peak_bytes;
            self.last_grew_at = new.ran;
            self.worked_since_growth = Duration::ZERO;
        }
        self.last = new;
        if self.is_growing() {
            self.idle_time = Duration::ZERO;
        }
    }

    /// Whether the command has grown since its size was last [granted](Self::grant).
    pub(crate) fn is_growing(&self) -> bool {
        self.last.used_bytes > tuning::grown_from(self.granted_bytes)
    }

    /// Records that the command may continue at its present size. [`Self::is_growing`] is then
    /// false until the command grows further.
    pub(crate) fn grant(&mut self) {
        if self.is_growing() {
            self.granted_bytes = self.last.used_bytes;
        }
    }

    /// Whether the command has grown in the last second, or in the later three quarters of its
    /// life.
    pub(crate) fn has_grown_lately(&self) -> bool {
        self.last.ran < 4 * self.last_grew_at + tuning::GROWING_WITHIN
    }

    /// Whether the command seems to have reached its peak.
    pub(crate) fn has_settled(&self) -> bool {
        self.last.ran > tuning::settled_at(self.last_grew_at)
    }

    /// Whether the command has probably reached its final size: it has settled, and has worked
    /// without growth for too long to be between two steps of its growth. A rest shows nothing,
    /// since the command may wait for its data.
    pub(crate) fn has_reached_size(&self) -> bool {
        self.has_settled() && self.worked_since_growth > tuning::IDLE_AFTER
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.idle_time >= tuning::IDLE_AFTER
    }

    /// Classifies the command as working, idle or lasting. `usual` is the normal duration of
    /// commands of its kind.
    pub(crate) fn end_outlook(&self, usual: Option<Duration>) -> EndOutlook {
        let ran = self.last.ran;
        if self.last.waits_for_lock {
            EndOutlook::Lasting
        } else if usual.is_some_and(|usual| ran / tuning::OVERDUE_FACTOR < usual) {
            EndOutlook::Working
        } else if self.idle_time >= tuning::LASTING_AFTER {
            EndOutlook::Lasting
        } else if self.is_idle() || ran >= self.last_grew_at + tuning::CLAIM_LASTS {
            EndOutlook::Idle
        } else {
            EndOutlook::Working
        }
    }
}
