//! Decides which commands wait for processors. A command waits if it is known to need them for a
//! long time, and the commands ahead of it use all of them.
//!
//! Commands that take turns end no later than if they all ran at once, and most of them sooner.
//! Short and unknown commands never wait. Jobs that have a [token](super::tokens) do not count,
//! since they are divided anyway.

use std::time::Duration;

use tripod_model::Priority;

use super::{Entry, LedgerView};
use crate::tuning;

/// The [load](Entry::load) of a command that has used `processor_time` within `elapsed`. A busy
/// command counts as at least one whole processor, since other programs may have taken the rest of
/// that processor's time.
pub fn load_of(processor_time: Duration, elapsed: Duration) -> u8 {
    let processors = processor_time.div_duration_f64(elapsed);
    if processors >= tuning::BUSY_PROCESSORS_MIN { processors.round().max(1.0) as u8 } else { 0 }
}

/// The minimum niceness of a shared command, so that desktop programs come first.
pub fn niceness(priority: Priority) -> Option<i32> {
    (priority <= Priority::Normal).then_some(tuning::NICENESS)
}

impl LedgerView {
    /// Whether `entry` has to wait for the processors that the holders and the `claims` use.
    pub(super) fn lacks_processors(&self, entry: &Entry, claims: &[Entry]) -> bool {
        if !takes_turns(entry) || entry.load == 0 || entry.expected < Some(tuning::TAKES_TURNS_FROM)
        {
            return false;
        }
        let others =
            self.holders().chain(claims).filter(|other| self.has_turn_before(other, entry));
        others.map(|other| u64::from(other.load)).sum::<u64>() >= u64::from(self.readings.jobs)
    }

    /// Whether the waiting command `waiter` must let the running command `holder` use the
    /// processors first. Commands that have overtaken `waiter` do not count, so that its wait ends.
    pub(crate) fn has_turn_before(&self, holder: &Entry, waiter: &Entry) -> bool {
        takes_turns(holder)
            && holder.load > 0
            && holder.id() != waiter.id()
            && holder.priority >= waiter.priority
            && !holder.has_overtaken(waiter)
            && self.is_ending(holder)
            && !holder.is_joined_to(waiter)
    }
}

/// Whether the command takes turns at the processors. The commands of a run do not, because a run
/// has its own number of jobs and replaces each command that ends. Nested commands do not either.
fn takes_turns(entry: &Entry) -> bool {
    !entry.has_cap && !entry.is_nested
}
