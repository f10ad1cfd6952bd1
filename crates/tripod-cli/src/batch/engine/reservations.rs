//! The memory that submitted commands have reserved, and what services leave of it.
//!
//! A service gives nothing back before its users have ended, so a command must never wait for the memory of one. It
//! gets a smaller reservation instead, and fails if that is not enough.

use std::collections::{BTreeSet, HashMap};

use tripod_machine::rules::cap;
use tripod_runner::{Limits, RESERVATION_BYTES_MIN, Runner};

use crate::batch::output::MEMORY_BYTES_MAX;
use crate::batch::tasks::Job;

#[derive(Debug)]
pub(super) struct Reservations {
    /// The bytes with which each command was submitted, by its number.
    submitted: HashMap<u64, u64>,
    /// The numbers of the submitted services.
    services: BTreeSet<u64>,
    budget_bytes: u64,
    /// The part of the budget that results may use while they wait for their turn.
    results_bytes: u64,
}

impl Reservations {
    pub(super) fn new(limits: Limits, holds_results: bool) -> Self {
        let budget_bytes = limits.budget_bytes;
        let results_bytes = if holds_results { cap::spare_bytes(budget_bytes) } else { 0 };
        Self { submitted: HashMap::new(), services: BTreeSet::new(), budget_bytes, results_bytes }
    }

    pub(super) fn add(&mut self, job: &Job, bytes: u64) {
        self.submitted.insert(job.number, bytes);
        if job.need.is_service {
            self.services.insert(job.number);
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.submitted.remove(&number);
        self.services.remove(&number);
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.submitted.keys().copied()
    }

    pub(super) fn is_service(&self, number: u64) -> bool {
        self.services.contains(&number)
    }

    /// The reservation with which to submit `job`; `None` if the services leave nothing.
    pub(super) fn bytes_for(&self, job: &Job, runner: &Runner) -> Option<u64> {
        let bytes = job.need.reservation_bytes;
        let room_bytes = match self.room_beside_services(job.number, runner) {
            None if !job.need.is_service => return Some(bytes),
            None => self.budget_bytes,
            Some(room_bytes) if room_bytes < RESERVATION_BYTES_MIN => return None,
            Some(room_bytes) => room_bytes,
        };
        // A service leaves a quarter of the room to its users, unless it grows into that.
        let left_bytes = if job.need.is_service { room_bytes / 4 } else { 0 };
        Some(bytes.min(room_bytes - left_bytes).max(RESERVATION_BYTES_MIN))
    }

    /// Withdraws the waiting commands that no longer fit, because a service has started or grown. The engine submits
    /// them again with smaller reservations.
    pub(super) fn withdraw_unfit(&self, runner: &Runner) {
        if self.services.is_empty() {
            return;
        }
        for (&number, &bytes) in &self.submitted {
            if self.room_beside_services(number, runner).is_some_and(|room| bytes > room) {
                runner.withdraw(number);
            }
        }
    }

    /// The memory that command `number` can count on; `None` if no other command is a service.
    pub(super) fn room_beside_services(&self, number: u64, runner: &Runner) -> Option<u64> {
        let mut others = self.services.iter().filter(|service| **service != number).peekable();
        others.peek()?;
        let running = runner.monitor().running();
        let held = others.map(|service| {
            let grown = running.iter().find(|command| command.number == *service);
            let reserved = grown.map_or(self.submitted[service], |command| command.reserved_bytes);
            // The output of the service counts as well.
            reserved + MEMORY_BYTES_MAX as u64
        });
        Some((self.budget_bytes - self.results_bytes).saturating_sub(held.sum()))
    }
}
