//! How the heap of one attempt has grown from poll to poll: in which steps, and at what pace.

use tripod_memory::heap::{HeapUsage, STEP_BYTES};

use super::rule::LITTLE_PARTS;

#[derive(Debug, Default)]
pub(super) struct Growth {
    /// The highest heap after any poll.
    top_bytes: u64,
    /// That size, less the memory that other code has freed since.
    high_bytes: u64,
    /// The last value of [`HeapUsage::consumed_bytes`].
    pub(super) passed_on_bytes: u64,
    /// How much memory of other tasks the attempt has freed, in all and since its last step.
    pub(super) consumed_bytes: u64,
    newly_consumed_bytes: u64,
    /// How much the last step has added to the heap of the process. It is 0 after the first step,
    /// since one allocation does not foretell another.
    pub(super) step_bytes: u64,
    /// The time of the last step. Like `gap_ns`, it leaves out pauses.
    stepped_ns: Option<u64>,
    /// Whether the last step has brought the task nearer to its full size. Refilling a channel does
    /// not, and neither does a trickle that is far slower than the task's growth so far.
    pub(super) is_headway: bool,
    /// The longest time before a step that was headway.
    pub(super) gap_ns: u64,
}

impl Growth {
    pub(super) fn note_consumed(&mut self, bytes: u64) {
        self.consumed_bytes += bytes;
        self.newly_consumed_bytes += bytes;
    }

    /// Returns whether the heap has reached a new high, which is a *step*. The attempt has run for
    /// `age_ns`.
    pub(super) fn measure(&mut self, usage: HeapUsage, age_ns: u64) -> bool {
        self.high_bytes =
            self.high_bytes.saturating_sub(usage.consumed_bytes - self.passed_on_bytes);
        self.passed_on_bytes = usage.consumed_bytes;
        let grown_bytes = usage.bytes.saturating_sub(self.high_bytes);
        if grown_bytes < STEP_BYTES {
            return false;
        }
        self.high_bytes = usage.bytes;
        let newly_consumed_bytes = std::mem::take(&mut self.newly_consumed_bytes);
        let before_ns = self.stepped_ns.replace(age_ns);
        let added_bytes = grown_bytes.saturating_sub(newly_consumed_bytes);
        self.step_bytes =
            before_ns.filter(|_| added_bytes >= STEP_BYTES).map_or(0, |_| added_bytes);
        let gap_ns = before_ns.map_or(0, |before_ns| age_ns.saturating_sub(before_ns));
        let at_mean_pace_bytes = (usage.bytes as f64 * gap_ns as f64 / age_ns.max(1) as f64) as u64;
        self.is_headway =
            usage.bytes >= self.top_bytes + (at_mean_pace_bytes / LITTLE_PARTS).max(STEP_BYTES);
        self.top_bytes = self.top_bytes.max(usage.bytes);
        if self.is_headway {
            self.gap_ns = self.gap_ns.max(gap_ns);
        }
        true
    }

    /// Counts any growth beyond `bytes` as a step.
    #[cfg(feature = "tower")]
    pub(super) fn begin_stage(&mut self, bytes: u64) {
        self.high_bytes = bytes;
    }
}
