//! The order in which the jobs of a build are meant to end.
//!
//! The job that lacks least of its claim goes first, and may take the margin. If any order can end
//! all jobs within their claims, this one can.
//!
//! A job may need more than the margin, and the build may still fit without Tripod, because the
//! jobs beside that one have long ended by then. Paused jobs must not hold their memory until it is
//! killed. So the second job has room to finish too, and a job that is *outsized* lets the others
//! out one by one.

use std::cmp::Reverse;

use super::{JobAccount, JobAccounts, JobRoom};
use crate::estimates::{EndOutlook, Estimate, Prior};
use crate::rules::bankers_algorithm::CommandFacts;
use crate::tuning;

/// A job's number, and what the rule is told about the job.
pub(super) type Placed = (u64, CommandFacts);

impl JobAccounts {
    /// Sorts the jobs that have begun and those that wait, and keeps room for the second to end.
    pub(super) fn arrange(&self, running: &mut [Placed], waiting: &mut [Placed], room: JobRoom) {
        running.sort_by_key(|(number, it)| {
            let claim_bytes = self[*number].claim_bytes(room);
            (Reverse(it.priority), i128::from(claim_bytes) - i128::from(it.used_bytes))
        });
        // A job that has escaped its pause is loading its file, and takes the room in any case.
        let is_loading = |job: &JobAccount| job.may_load() && job.history.last.is_busy;
        waiting.sort_by_key(|(number, it)| (Reverse(it.priority), !is_loading(&self[*number])));
        let Some(((number, facts), others)) = running.split_first_mut() else { return };
        let first = &self[*number];
        if facts.activity != EndOutlook::Working || !first.is_outsized(room) {
            if let Some((number, second)) = others.first_mut() {
                second.expect(self[*number].finished_bytes().min(room.budget_bytes));
            }
            return;
        }
        // No job fits beside one that is expected to take all, so none begins or grows.
        waiting.iter_mut().for_each(|(_, it)| it.expect(room.budget_bytes));
        let peer_bytes = others.iter().map(|(_, it)| it.used_bytes).max().unwrap_or(0);
        others.sort_by_key(|(number, it)| {
            (Reverse(it.priority), self[*number].likely_lack_bytes(peer_bytes))
        });
        let Some((number, second)) = others.first_mut() else { return };
        second.expect(room.budget_bytes);
        if first.waits_for(&self[*number], room) {
            running.swap(0, 1);
        }
    }
}

impl CommandFacts {
    fn expect(&mut self, bytes: u64) {
        let Estimate { expected_bytes, claim_bytes } = &mut self.estimate;
        (*expected_bytes, *claim_bytes) = (bytes.max(*expected_bytes), bytes.max(*claim_bytes));
    }
}

impl JobAccount {
    /// Whether the job is larger than all that is known of it, and heads for the safe size.
    pub(super) fn is_outsized(&self, room: JobRoom) -> bool {
        let large_bytes = tuning::safe_job_bytes(room.budget_bytes) / 3;
        self.used_bytes > large_bytes.max(self.usual_bytes_max().unwrap_or(0))
    }

    /// Whether this outsized job lets `other` go first. Beyond half of the memory, no order is sure
    /// to work. So the jobs then catch up with their pauses, and meet as they would without Tripod.
    fn waits_for(&self, other: &Self, room: JobRoom) -> bool {
        let free_bytes = room.budget_bytes.saturating_sub(room.used_bytes).min(room.spare_bytes);
        self.used_bytes > tuning::half_of_memory_bytes(room.budget_bytes).max(other.used_bytes)
            && other.paused_for > self.paused_for
            && free_bytes > tuning::pause_margin_bytes(room.budget_bytes) / 4
    }

    /// The size at which the job has probably ended.
    fn finished_bytes(&self) -> u64 {
        let is_known = matches!(self.prior, Prior::Repeated(_) | Prior::Given(_))
            && Some(self.peak_bytes()) <= self.usual_bytes_max();
        let may_grow = !is_known && !self.history.has_settled();
        self.known_bytes().max(if may_grow { self.peak_bytes() / 2 * 3 } else { 0 })
    }

    /// How much more the job will probably take. If its size is unknown, the largest job beside the
    /// outsized one, which has `peer_bytes`, stands for it.
    fn likely_lack_bytes(&self, peer_bytes: u64) -> u64 {
        let usual_bytes = self.usual_bytes_max().unwrap_or(peer_bytes);
        usual_bytes.saturating_sub(self.used_bytes).max(self.used_bytes / 4)
    }
}
