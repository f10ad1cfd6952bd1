//! Decides which waiting command starts next: by priority, then by arrival.
//!
//! A later command may [overtake](overtaking) the first command that waits for memory, but only
//! with memory that the first does not need. So the first command starts at the latest when all
//! commands that were ahead of it, and all that have overtaken it by then, have ended or are
//! [lasting](super::progress). If only lasting commands remain, it starts even beyond the budget,
//! provided that the machine has the memory. If the machine does not, the command may wait for
//! ever, and others overtake it freely. No command may take a resource that an earlier command
//! waits for.

use std::collections::{BTreeMap, BTreeSet};

use super::pool::{MACHINE, SharedBudget};
use super::{Entry, EntryState, LedgerView, overtaking};
use crate::resources::{Name, Use, Uses};
use crate::tuning::{
    RELEASED_WITHIN, REQUESTS_RELEASE_AFTER, kept_for_small_bytes, unqueued_commands_max,
};

/// Why a command waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCause {
    /// Other commands hold too much of the budget.
    Memory {
        free_bytes: u64,
    },
    /// The budget has room, but programs outside the ledger use the memory.
    Machine {
        free_bytes: u64,
    },
    /// Memory is free, but the programs of the machine stall for it, or too many commands run
    /// without a reservation.
    Stalls,
    /// The command would delay another command that is ahead of it.
    Queue,
    /// The commands ahead of this command use all processors.
    Processors,
    Resource(Name),
}

/// The memory of a pool, while the queue is served.
struct PoolMemory {
    held_bytes: u64,
    /// How much the holders are still expected to allocate.
    unallocated_bytes: u64,
    /// Whether some holder is not idle.
    is_active: bool,
    /// The holders that are expected to end and free memory.
    ending: Vec<Entry>,
    /// How much later commands may take without delaying the first waiting command; `None` until a
    /// command has to wait.
    spare_bytes: Option<u64>,
}

/// The state of one pass over the queue.
struct Pass<'a> {
    ledger: &'a LedgerView,
    pools: BTreeMap<u64, PoolMemory>,
    /// The claims made so far in this pass by commands that keep processors busy.
    claims: Vec<Entry>,
    taken: BTreeMap<(Name, u8), u64>,
    awaited: BTreeSet<(Name, u8)>,
}

impl LedgerView {
    /// Each waiting command, with its claim or the reason why it has to wait.
    pub fn queue(&self) -> impl Iterator<Item = (&Entry, Result<Entry, WaitCause>)> {
        let mut taken = BTreeMap::new();
        for used in self.holders().flat_map(|holder| holder.uses.iter()) {
            // A nested command can outlive the command that encloses it, and its units stay taken
            // for the outer levels too.
            for depth in 0..=used.depth {
                *taken.entry((used.name, depth)).or_default() |= used.units;
            }
        }
        let mut pass = Pass {
            ledger: self,
            pools: BTreeMap::new(),
            claims: Vec::new(),
            taken,
            awaited: BTreeSet::new(),
        };
        self.waiters().map(move |entry| (entry, pass.serve(entry)))
    }

    /// If a command waits for memory and no holder is expected to end, returns the entries of
    /// `member` that reserve more than their measured peaks suggest, with their needs lowered to
    /// that.
    pub(super) fn release_unused(&self, member: u64) -> Vec<Entry> {
        let own = || self.holders().filter(|entry| entry.member == member && !entry.is_nested);
        let is_wanted = |pool: SharedBudget| {
            let memory = PoolMemory::of(self, pool.group);
            let lacks_memory = |entry: &Entry| {
                entry.counts_in(pool.group)
                    && entry.share_bytes() > memory.free_bytes(pool)
                    && !self.is_exempt(entry, pool)
            };
            memory.ending.is_empty() && self.waiters().any(lacks_memory)
        };
        if !own().next().is_some_and(|entry| entry.pools().any(is_wanted)) {
            return Vec::new();
        }
        let too_large = own().filter(|entry| entry.need_bytes > entry.observed_need_bytes());
        too_large.map(|entry| Entry { need_bytes: entry.observed_need_bytes(), ..*entry }).collect()
    }

    /// Whether a command of any member other than `member` lacks memory, or runs beyond the budget.
    pub fn others_lack_memory(&self, member: u64) -> bool {
        let Some(own) = self.holders().find(|entry| entry.member == member) else { return false };
        let lacks = |entry: &Entry, pool: SharedBudget, memory: &PoolMemory| {
            if entry.is_holder() {
                return entry.state == EntryState::Paused || memory.held_bytes > pool.budget_bytes;
            }
            entry.share_bytes() > memory.free_bytes(pool)
                && self.readings.now >= entry.arrived + REQUESTS_RELEASE_AFTER
        };
        own.pools().any(|pool| {
            let memory = PoolMemory::of(self, pool.group);
            let mut others =
                self.entries.iter().filter(|entry| entry.member != member && !entry.is_service());
            others.any(|entry| entry.counts_in(pool.group) && lacks(entry, pool, &memory))
        })
    }

    /// Whether other members have active commands with at least the priority of `entry`, and leave
    /// no room for `entry`.
    pub fn crowds_out(&self, entry: &Entry) -> bool {
        let is_at_work = |other: &Entry| {
            !other.is_service()
                && other.priority >= entry.priority
                && self.readings.now < other.started.max(other.active) + REQUESTS_RELEASE_AFTER
        };
        entry.pools().any(|pool| {
            let others =
                || self.holders_in(pool.group).filter(|other| other.member != entry.member);
            let wanted_bytes =
                others().map(Entry::held_bytes).fold(entry.held_bytes(), u64::saturating_add);
            others().any(is_at_work)
                && wanted_bytes > pool.budget_bytes - kept_for_small_bytes(pool.budget_bytes)
        })
    }

    /// The claims of the commands that may start now.
    pub fn ready(&self) -> impl Iterator<Item = Entry> {
        self.queue().filter_map(|(_, claim)| claim.ok())
    }
}

impl Pass<'_> {
    fn serve(&mut self, entry: &Entry) -> Result<Entry, WaitCause> {
        let claim = self.choose_units(entry).and_then(|uses| {
            if self.ledger.lacks_processors(entry, &self.claims) {
                return Err(WaitCause::Processors);
            }
            self.reserve(&Entry { uses, ..*entry })
        });
        match &claim {
            Ok(claim) => {
                self.claims.extend((claim.load > 0).then_some(claim));
                for used in claim.uses.iter() {
                    *self.taken.entry(used.key()).or_default() |= used.units;
                }
            }
            Err(_) => self.awaited.extend(entry.uses.iter().map(Use::key)),
        }
        claim
    }

    fn choose_units(&self, entry: &Entry) -> Result<Uses, WaitCause> {
        let mut uses = entry.uses;
        for used in uses.0.iter_mut().filter(|used| used.count > 0) {
            // A nested command skips the queue: the commands ahead may be waiting for its parent,
            // which would deadlock.
            let has_turn = entry.is_nested || !self.awaited.contains(&used.key());
            let units = used.choose(self.taken.get(&used.key()).copied().unwrap_or(0));
            used.units = units.filter(|_| has_turn).ok_or(WaitCause::Resource(used.name))?;
        }
        Ok(uses)
    }

    /// Sets the share of `entry` aside in each of its pools, and returns its claim.
    fn reserve(&mut self, entry: &Entry) -> Result<Entry, WaitCause> {
        let ledger = self.ledger;
        let now = self.ledger.readings.now;
        let pools = || entry.pools().filter(|pool| !ledger.is_exempt(entry, *pool));
        let mut need_bytes = entry.need_bytes;
        let mut obstacle = None;
        for pool in pools() {
            match self.memory(pool).admit(entry, pool, ledger) {
                Ok(bytes) => need_bytes = need_bytes.min(bytes),
                Err(found) => obstacle = obstacle.or(Some((found, pool.group))),
            }
        }
        if let Some((obstacle, group)) = obstacle {
            if pools().all(|pool| self.memory(pool).will_admit(entry, pool, ledger)) {
                for pool in pools() {
                    self.memory(pool).protect_if_first(entry, pool, pool.group == group, ledger);
                }
            }
            return Err(obstacle);
        }
        let state = EntryState::Claiming;
        let started = now;
        let active = now;
        let claim = Entry { state, need_bytes, started, active, is_growing: true, ..*entry };
        pools().for_each(|pool| self.memory(pool).add(&claim));
        Ok(claim)
    }

    fn memory(&mut self, pool: SharedBudget) -> &mut PoolMemory {
        self.pools.entry(pool.group).or_insert_with(|| PoolMemory::of(self.ledger, pool.group))
    }
}

impl PoolMemory {
    /// Returns the need in bytes with which `entry` can start now, or the reason why it cannot.
    /// This is never called for a run that is alone, or for the small commands of any run.
    fn admit(
        &self,
        entry: &Entry,
        pool: SharedBudget,
        ledger: &LedgerView,
    ) -> Result<u64, WaitCause> {
        let supply = ledger.supply(pool);
        let free_bytes = self.free_bytes(pool);
        if entry.skips_queue() && entry.need_bytes == 0 {
            // Each such command may take a little memory before it is paused, so hundreds of them
            // must not start at once.
            let unasked = self.ending.iter().filter(|other| other.skips_queue()).count() as u64;
            let is_crowded = unasked > unqueued_commands_max(supply.available_bytes);
            return if is_crowded { Err(WaitCause::Stalls) } else { Ok(0) };
        }
        let machine_free_bytes = supply.room_bytes(self.unallocated_bytes);
        // Commands that start without asking can keep arriving for ever, so no command waits for
        // their memory.
        let skips_queue = |other: &Entry| other.skips_queue() && other.has_overtaken(entry);
        let unqueued_bytes: u64 =
            self.ending.iter().filter(|it| skips_queue(it)).map(Entry::held_bytes).sum();
        let may_wait = !self.ending.iter().all(skips_queue);
        let mut share_bytes = entry.share_bytes();
        if share_bytes > free_bytes {
            let lacks_more = share_bytes + self.held_bytes - unqueued_bytes > pool.budget_bytes;
            if (may_wait && lacks_more) || !self.starts_with_less(entry, pool, ledger) {
                return Err(WaitCause::Memory { free_bytes });
            }
            share_bytes = free_bytes;
        }
        if may_wait && share_bytes > machine_free_bytes {
            Err(WaitCause::Machine { free_bytes: machine_free_bytes })
        } else if may_wait && supply.is_stalled() {
            Err(WaitCause::Stalls)
        } else if self.spare_bytes.is_some_and(|spare_bytes| share_bytes > spare_bytes) {
            Err(WaitCause::Queue)
        } else {
            Ok(if share_bytes < entry.share_bytes() { share_bytes } else { entry.need_bytes })
        }
    }

    /// Whether `entry` may start although the budget lacks room for it, because the running
    /// commands may never free more memory.
    fn starts_with_less(&self, entry: &Entry, pool: SharedBudget, ledger: &LedgerView) -> bool {
        let guess_fits =
            entry.is_guess && self.free_bytes(pool) > kept_for_small_bytes(entry.budget_bytes);
        let has_waited = ledger.readings.now >= entry.arrived + RELEASED_WITHIN;
        (!self.is_active && (guess_fits || entry.has_cap))
            || (has_waited && self.fits_machine(entry, pool, ledger))
    }

    /// Whether the machine's real free memory will be enough for `entry`, once the commands that
    /// are expected to end have ended.
    fn fits_machine(&self, entry: &Entry, pool: SharedBudget, ledger: &LedgerView) -> bool {
        let mut supply = ledger.supply(pool);
        supply.available_bytes = supply.available_bytes.saturating_add(self.ending_bytes());
        let room_bytes = if self.is_active {
            supply.room_bytes(self.unallocated_bytes)
        } else {
            supply.available_bytes
        };
        let least_bytes =
            if entry.is_guess { kept_for_small_bytes(entry.budget_bytes) } else { u64::MAX };
        // Other members must not count on a start that may never happen, and they cannot measure
        // another control group.
        let is_certain =
            [MACHINE, ledger.readings.group].contains(&pool.group) && !entry.lacks_machine_budget();
        is_certain && entry.share_bytes().min(least_bytes) <= room_bytes
    }

    /// Whether `entry` can start once the commands that are expected to end have ended.
    fn will_admit(&self, entry: &Entry, pool: SharedBudget, ledger: &LedgerView) -> bool {
        entry.share_bytes() + self.held_bytes - self.ending_bytes() <= pool.budget_bytes
            || self.fits_machine(entry, pool, ledger)
    }

    /// Limits the memory that later commands may take, if `entry` is the first waiting command.
    /// `waits_here` says that this pool is the obstacle. If `entry` waits here only for commands
    /// that have overtaken it, no further command may overtake it.
    fn protect_if_first(
        &mut self,
        entry: &Entry,
        pool: SharedBudget,
        waits_here: bool,
        ledger: &LedgerView,
    ) {
        if self.spare_bytes.is_some() {
            return;
        }
        let overtakers = ledger.holders_in(pool.group).filter(|other| other.has_overtaken(entry));
        let overtakers = overtakers.map(Entry::held_bytes);
        let spare_bytes =
            overtaking::spare_bytes(pool.budget_bytes, entry.share_bytes(), overtakers);
        let is_next = waits_here && self.ending.iter().all(|other| other.has_overtaken(entry));
        self.spare_bytes = Some(if is_next { 0 } else { spare_bytes });
    }

    fn ending_bytes(&self) -> u64 {
        self.ending.iter().map(Entry::held_bytes).sum()
    }

    fn free_bytes(&self, pool: SharedBudget) -> u64 {
        pool.budget_bytes.saturating_sub(self.held_bytes)
    }

    fn of(ledger: &LedgerView, group: u64) -> Self {
        let holders = || ledger.holders_in(group);
        Self {
            held_bytes: holders().map(Entry::held_bytes).sum(),
            unallocated_bytes: holders().map(Entry::unallocated_bytes).sum(),
            is_active: holders().any(|entry| !ledger.is_idle(entry)),
            ending: holders().filter(|entry| ledger.is_ending(entry)).copied().collect(),
            spare_bytes: None,
        }
    }

    fn add(&mut self, claim: &Entry) {
        self.held_bytes += claim.held_bytes();
        self.unallocated_bytes += claim.unallocated_bytes();
        self.is_active = true;
        self.ending.push(*claim);
        self.spare_bytes = self.spare_bytes.map(|spare_bytes| spare_bytes - claim.share_bytes());
    }
}
