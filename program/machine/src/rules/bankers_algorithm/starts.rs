//! The part of the rule that says which waiting commands start.

use std::num::NonZeroU32;

use super::threads::{JobsRule, Occupancy};
use super::{Bound, CommandFacts, MemorySituation, Pool, Scope, StartObstacle, Verdict};
use crate::estimates::Estimate;
use crate::rules::overtaking;
use crate::tuning;

/// The memory that a pool has left for new commands.
struct Vacancy<'a> {
    pool: &'a Pool,
    unreserved_bytes: u64,
    /// How much a new command could grow before it is paused for the claims of the others.
    beside_claims_bytes: u64,
}

impl<'a> Vacancy<'a> {
    fn of(pool: &'a Pool, running: &[CommandFacts]) -> Self {
        let reserved_bytes = pool.members(running).map(|(_, it)| it.reserved_bytes()).sum();
        Self {
            pool,
            unreserved_bytes: pool.budget_bytes.saturating_sub(reserved_bytes),
            beside_claims_bytes: pool.rooms(running)[running.len()],
        }
    }

    fn admits(&self, new: &CommandFacts, running: &[CommandFacts]) -> bool {
        let Estimate { expected_bytes, claim_bytes } = new.estimate;
        // A new command goes before the running commands of lower priority from its start. So there
        // must already be room for the most that it may need.
        let juniors = running.iter().rev().take_while(|it| it.priority < new.priority);
        let junior_bytes: u64 =
            juniors.filter(|it| it.scope == Scope::Run).map(|it| it.used_bytes).sum();
        tuning::needed_to_start_bytes(expected_bytes, claim_bytes) <= self.unreserved_bytes
            && new.promised_bytes() < self.beside_claims_bytes
            && junior_bytes <= self.pool.budget_bytes.saturating_sub(claim_bytes)
    }

    /// How many commands like `new` have room.
    fn fitting(&self, new: &CommandFacts) -> usize {
        let Estimate { expected_bytes, claim_bytes } = new.estimate;
        let needed_bytes = tuning::needed_to_start_bytes(expected_bytes, claim_bytes);
        let further = self.unreserved_bytes.saturating_sub(needed_bytes) / expected_bytes.max(1);
        usize::try_from(further).unwrap_or(usize::MAX).saturating_add(1)
    }

    fn take(&mut self, new: &CommandFacts) {
        self.unreserved_bytes = self.unreserved_bytes.saturating_sub(new.estimate.expected_bytes);
        self.beside_claims_bytes = self.beside_claims_bytes.saturating_sub(new.promised_bytes());
    }

    /// Keeps memory for `first`, the first command that has to wait. Later commands may take only
    /// the memory that `first` does not need.
    fn keep_for(&mut self, first: &CommandFacts, running: &[CommandFacts]) {
        let overtakers = running.iter().filter(|it| it.arrival > first.arrival && !it.is_service);
        let overtakers = overtakers.map(CommandFacts::reserved_bytes);
        let spare_bytes =
            overtaking::spare_bytes(self.pool.budget_bytes, first.reserved_bytes(), overtakers);
        self.unreserved_bytes = self.unreserved_bytes.min(spare_bytes);
    }
}

impl Pool {
    /// Whether this pool alone has room for `new` to start beside the `running` commands, which are
    /// in their order.
    pub fn admits(&self, new: &CommandFacts, running: &[CommandFacts]) -> bool {
        Vacancy::of(self, running).admits(new, running)
    }
}

impl MemorySituation<'_> {
    /// For each waiting command, its share of threads if it starts, or else its reason to wait.
    pub(super) fn starts(
        &self,
        verdicts: &[Verdict],
    ) -> Vec<Result<Option<NonZeroU32>, StartObstacle>> {
        let own = || self.running.iter().zip(verdicts).filter(|(it, _)| it.scope == Scope::Run);
        let mut jobs = own().filter(|(command, _)| !command.is_service).count();
        let short_of_room = own().find_map(|(command, verdict)| match *verdict {
            Verdict::Run { .. } => None,
            Verdict::Overrun(bound) | Verdict::Pause(bound) | Verdict::Kill(bound) => {
                Some((command.priority, bound))
            }
        });
        let pools = self.pools.iter().filter(|pool| pool.bound != Bound::Others);
        let mut vacancies = Vec::from_iter(pools.map(|pool| Vacancy::of(pool, self.running)));
        let mut is_first = true;
        let mut occupancy = Occupancy::new(self.processors, self.jobs);
        own().filter(|(it, _)| !it.is_service).for_each(|(it, _)| occupancy.add(it.threads));
        let mut gathers_processors = false;
        let answer = |(index, new): (usize, &CommandFacts)| {
            if jobs >= self.jobs && !new.is_service {
                return Err(StartObstacle::Jobs);
            }
            if !new.is_service && (gathers_processors || !occupancy.admits(new.threads)) {
                // A command with stated threads would never start if others could take each
                // processor that becomes free. Without `-j`, the same holds for a wide command.
                gathers_processors |=
                    new.threads.stated.is_some() || self.processors.rule == JobsRule::Uncrowded;
                return Err(StartObstacle::Processors);
            }
            let full = vacancies.iter().find(|vacancy| !vacancy.admits(new, self.running));
            let obstacle = short_of_room
                .filter(|(priority, _)| *priority >= new.priority)
                .map(|(_, bound)| bound)
                .or(self.is_stalled.then_some(Bound::Machine))
                .or(full.map(|vacancy| vacancy.pool.bound));
            // With no command to wait for, the next one starts whatever its size.
            if let Some(bound) = obstacle.filter(|_| jobs > 0) {
                if std::mem::take(&mut is_first) {
                    vacancies.iter_mut().for_each(|vacancy| vacancy.keep_for(new, self.running));
                }
                return Err(StartObstacle::Memory(bound));
            }
            let fitting = vacancies.iter().map(|it| it.fitting(new)).fold(usize::MAX, usize::min);
            vacancies.iter_mut().for_each(|vacancy| vacancy.take(new));
            if new.is_service {
                return Ok(new.threads.stated);
            }
            let share = occupancy.share_for(new.threads, self.waiting.len() - index, fitting);
            occupancy.add(new.threads.started_with(share));
            jobs += 1;
            Ok(share)
        };
        self.waiting.iter().enumerate().map(answer).collect()
    }
}
