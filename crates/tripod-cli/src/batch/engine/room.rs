//! Keeps commands from waiting for memory that services hold.
//!
//! A service gives nothing back before its users have ended, so such a wait would never end. A
//! command gets a smaller reservation instead, and fails if it cannot do with that.

use tripod_machine::rules::cap;
use tripod_runner::RESERVATION_BYTES_MIN;

use super::Run;
use crate::batch::output::capture::MEMORY_BYTES_MAX;
use crate::batch::tasks::job::Job;

pub(super) const NO_ROOM: &str = "the services leave too little of the memory budget; raise --mem";

/// A service leaves 1 / this of the room to its users, unless it grows into that.
const USERS_FRACTION: u64 = 4;

impl Run {
    /// The reservation with which to submit `job`; `None` if the services leave nothing.
    pub(super) fn reservation_for(&self, job: &Job) -> Option<u64> {
        let bytes = job.need.reservation_bytes;
        let room_bytes = match self.room_beside_services(job.number) {
            None if !job.need.is_service => return Some(bytes),
            None => self.limits.budget_bytes,
            Some(room_bytes) if room_bytes < RESERVATION_BYTES_MIN => return None,
            Some(room_bytes) => room_bytes,
        };
        let left_bytes = if job.need.is_service { room_bytes / USERS_FRACTION } else { 0 };
        Some(bytes.min(room_bytes - left_bytes).max(RESERVATION_BYTES_MIN))
    }

    /// Takes back the waiting commands that no longer fit, since a service has come or grown. They
    /// are submitted again with less.
    pub(super) fn withdraw_unfit(&self) {
        if self.services.numbers().next().is_none() {
            return;
        }
        for (number, job) in &self.submitted {
            if self.room_beside_services(*number).is_some_and(|room| job.reservation_bytes > room) {
                self.runner.withdraw(*number);
            }
        }
    }

    /// What command `number` can count on; `None` if no other one is a service.
    pub(super) fn room_beside_services(&self, number: u64) -> Option<u64> {
        let others = self.services.numbers().filter(|service| *service != number);
        let mut others = others.filter_map(|it| Some((it, self.submitted.get(&it)?))).peekable();
        others.peek()?;
        let running = self.runner.monitor().running();
        let held = others.map(|(service, submission)| {
            let grown = running.iter().find(|command| command.number == service);
            let reserved = grown.map_or(submission.reservation_bytes, |it| it.reserved_bytes);
            // Its output counts as well.
            reserved + MEMORY_BYTES_MAX as u64
        });
        // Results that wait for their turn may take this much.
        let results_bytes = match self.options.output.keep_order {
            true => cap::spare_bytes(self.limits.budget_bytes),
            false => 0,
        };
        Some((self.limits.budget_bytes - results_bytes).saturating_sub(held.sum()))
    }
}
