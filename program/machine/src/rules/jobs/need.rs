//! How much memory a job is planned with, and how much it claims.
//!
//! A job cannot run again, and the small files of a project say little about its large ones. So any
//! job may claim the *margin*, which the rule keeps free once for all of them.

use super::{JobAccount, JobRoom};
use crate::estimates::{Estimate, Prior};
use crate::tuning;

/// How much of a build's room is kept for one job that turns out large.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Margin {
    /// Every job up to the safe size can finish.
    #[default]
    Safe,
    /// The build can run again, and has been killed so often. Each kill doubles its margin.
    Thin { kills: u32 },
}

impl Margin {
    pub(super) fn bytes(self, budget_bytes: u64) -> u64 {
        match self {
            Self::Safe => tuning::safe_job_bytes(budget_bytes),
            Self::Thin { kills } => {
                (tuning::thin_margin_bytes(budget_bytes) << kills.min(8)).min(budget_bytes)
            }
        }
    }
}

impl JobAccount {
    /// The job's likely peak, if earlier jobs or the user have told it.
    pub(super) fn known_bytes(&self) -> u64 {
        self.prior.known().map_or(0, |known| known.expected_bytes)
    }

    /// The most that earlier jobs suggest.
    pub(super) fn usual_bytes_max(&self) -> Option<u64> {
        Some(tuning::with_room_for_noise(self.prior.known()?.claim_bytes))
    }

    /// Whether the job was given a large file that it has not loaded yet.
    pub fn may_load(&self) -> bool {
        self.input_bytes > self.peak_bytes().max(tuning::NEGLIGIBLE_BYTES)
    }

    /// How much the job may have once it has loaded its input with a single `read`. No pause stops
    /// such a call, so the job counts as if it had made it already.
    pub(super) fn loaded_bytes(&self, budget_bytes: u64) -> u64 {
        let is_ruled_out = matches!(self.prior, Prior::Repeated(_) | Prior::Given(_))
            || self.input_bytes > budget_bytes
            || self.history.last.ran > tuning::IDLE_AFTER;
        let beside_bytes = self.used_bytes.min(tuning::NEGLIGIBLE_BYTES);
        if self.may_load() && !is_ruled_out { self.input_bytes + beside_bytes } else { 0 }
    }

    /// The size up to which room is kept for the job, if it is the first to end.
    pub(super) fn claim_bytes(&self, room: JobRoom) -> u64 {
        let margin_bytes = room.margin.bytes(room.budget_bytes);
        let raised = |bytes: u64, factor| bytes.saturating_mul(factor).min(margin_bytes).max(bytes);
        let bytes = match self.prior {
            Prior::Given(bytes) => bytes,
            Prior::Repeated(known) => raised(known.claim_bytes, tuning::JOB_GROWTH_FACTOR),
            Prior::Similar(known) => raised(known.claim_bytes, tuning::JOB_SPREAD_FACTOR),
            Prior::Unknown => margin_bytes,
        };
        // Where no surprise is expected, the reserve of the machine stays free nevertheless.
        match self.prior {
            Prior::Given(_) | Prior::Repeated(_) => {
                bytes.max(self.known_bytes() + room.reserve_bytes)
            }
            Prior::Similar(_) | Prior::Unknown => bytes,
        }
    }

    /// What the rule is told about the job's size. `peer_bytes` is the largest peak among the jobs
    /// of its program that have begun.
    pub(super) fn estimate(&self, peer_bytes: u64, room: JobRoom) -> Estimate {
        let planned =
            |bytes: u64| tuning::job_planned_bytes(self.used_bytes, bytes.max(self.peak_bytes()));
        let planned_bytes = match self.prior {
            Prior::Given(bytes) => bytes,
            Prior::Repeated(known) => planned(known.expected_bytes),
            // Once a peer has outgrown all earlier jobs, these say little about the others.
            Prior::Similar(known) if peer_bytes <= 4 * known.claim_bytes => {
                planned(known.expected_bytes)
            }
            _ if self.history.has_settled() => planned(self.known_bytes()),
            _ => planned(tuning::guessed_job_bytes(peer_bytes, room.budget_bytes)),
        };
        let expected_bytes = planned_bytes.max(self.loaded_bytes(room.budget_bytes));
        let claim = Estimate::exactly(self.claim_bytes(room));
        let claim_bytes = match self.has_begun {
            true => claim.extrapolate(self.peak_bytes()).max(claim.claim_bytes),
            false => 0,
        };
        Estimate {
            expected_bytes: expected_bytes.min(room.budget_bytes),
            claim_bytes: claim_bytes.max(expected_bytes).min(room.budget_bytes),
        }
    }
}
