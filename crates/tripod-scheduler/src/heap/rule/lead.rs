//! Leaves one task room to finish, when several tasks of a class grow beyond their forecast.
//!
//! If all of them grew evenly, they would reach the safe limit half done, and none could end. So
//! the first to outgrow its forecast *leads*, and the others leave it room below the safe limit.
//! The lead lapses when the leader stops growing, since the leader may be waiting for the others.

use super::exemption::SETTLE_NS;
use super::{Candidate, Gate, GatedTask, HeapSituation, Seniority};
use crate::heap::forecast::with_tolerance;

#[derive(Clone, Copy, Debug)]
pub(super) struct Lead {
    pub(super) key: Seniority,
    /// How much more the leader may need.
    bytes: u64,
    until_ns: u64,
}

impl<T: GatedTask> Gate<T> {
    /// Lets a waiter take the lead of its class, or renews its lead.
    pub(super) fn note_lead(&mut self, it: &Candidate, at: &HeapSituation<'_>) {
        let is_free =
            it.class.lead.is_none_or(|lead| lead.key == it.key && at.now_ns <= lead.until_ns);
        if is_free && it.claim.step_bytes > 0 && !it.claim.is_producer {
            let task = &self.waiters[&it.key].task;
            let until_ns = at.now_ns + task.activity().gap_ns + SETTLE_NS;
            self.classes.entry(task.class()).or_default().lead = Some(Lead {
                key: it.key,
                bytes: with_tolerance(it.claim.unforeseen_bytes),
                until_ns,
            });
        }
    }

    /// Whether a waiter has to leave its room to the leader. A request that can be refused never
    /// gets stuck, so it need not.
    pub(super) fn yields_to_leader(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let bytes = it.lacking_bytes.max(it.claim.step_bytes);
        let lead = it.class.lead.filter(|lead| lead.key != it.key && at.now_ns <= lead.until_ns);
        bytes > 0
            && !it.claim.may_refuse
            && lead.is_some_and(|lead| {
                !at.fits_safe_limit(bytes + lead.bytes + self.promised_bytes(at))
            })
    }
}
