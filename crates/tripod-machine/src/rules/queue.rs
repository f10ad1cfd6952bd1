//! Who starts next: by priority, then by arrival.
//!
//! A command may overtake the first one that waits for memory, but only with memory that the first can do without. So
//! the first starts at the latest when all commands that were ahead of it have ended. If the first could start only
//! after idle commands end, which may never happen, others overtake it freely. No command overtakes with a resource
//! that an earlier one waits for.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::kept_for_small_bytes;
use super::readings::Supply;
use super::{Entry, Ledger, State};
use crate::resources::{Name, Use, Uses};

/// Why a command waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// Others hold too much of the budget.
    Memory {
        free_bytes: u64,
    },
    /// The budget has room, but programs outside the ledger use the memory.
    Machine {
        free_bytes: u64,
    },
    /// Memory is free, but the programs of the machine stall for it.
    Stalls,
    /// The command would delay one that is ahead of it.
    Queue,
    Resource(Name),
}

/// The memory of a control group, while the queue is served.
struct GroupMemory {
    held_bytes: u64,
    /// How much the holders are still expected to allocate.
    unallocated_bytes: u64,
    /// Whether some holder is not idle, and so can be expected to end and free memory.
    is_active: bool,
    /// The memory of the idle holders.
    idle_bytes: u64,
    /// How much later commands may take without delaying the first one that waits; `None` until one waits.
    spare_bytes: Option<u64>,
}

/// The state of one pass over the queue.
struct Pass<'a> {
    ledger: &'a Ledger,
    groups: BTreeMap<u64, GroupMemory>,
    taken: BTreeMap<(Name, u8), u64>,
    awaited: BTreeSet<(Name, u8)>,
}

impl Ledger {
    /// Each waiting command, with its claim or the reason why it has to wait.
    pub fn queue(&self) -> impl Iterator<Item = (&Entry, Result<Entry, Obstacle>)> {
        let mut taken = BTreeMap::new();
        for used in self.holders().flat_map(|holder| holder.uses.iter()) {
            *taken.entry(used.key()).or_default() |= used.units;
        }
        let mut pass =
            Pass { ledger: self, groups: BTreeMap::new(), taken, awaited: BTreeSet::new() };
        self.waiters().map(move |entry| (entry, pass.serve(entry)))
    }

    /// If a command waits for memory and all holders are idle, they may be waiting for that command, as in a pipeline.
    /// Returns the entries of `member` without the memory that they have not used.
    pub(super) fn release_unused(&self, member: u64) -> Vec<Entry> {
        let Some(own) = self.holders().find(|entry| entry.member == member) else {
            return Vec::new();
        };
        let lacks_memory = |(entry, claim): (&Entry, Result<Entry, Obstacle>)| {
            entry.group == own.group && matches!(claim, Err(Obstacle::Memory { .. }))
        };
        if GroupMemory::of(self, own.group).is_active || !self.queue().any(lacks_memory) {
            return Vec::new();
        }
        let own = self.holders_in(own.group).filter(|entry| entry.member == member);
        let too_large = own.filter(|entry| entry.need_bytes > entry.observed_need_bytes());
        too_large.map(|entry| Entry { need_bytes: entry.observed_need_bytes(), ..*entry }).collect()
    }

    /// The claims of the commands that may start now.
    pub fn ready(&self) -> impl Iterator<Item = Entry> {
        self.queue().filter_map(|(_, claim)| claim.ok())
    }
}

impl Pass<'_> {
    fn serve(&mut self, entry: &Entry) -> Result<Entry, Obstacle> {
        let now = self.ledger.readings.now;
        let claim = self.choose_units(entry).and_then(|uses| {
            let need_bytes = self.reserve(entry)?;
            Ok(Entry {
                state: State::Claiming,
                uses,
                need_bytes,
                started: now,
                active: now,
                ..*entry
            })
        });
        match &claim {
            Ok(claim) => {
                for used in claim.uses.iter() {
                    *self.taken.entry(used.key()).or_default() |= used.units;
                }
            }
            Err(_) => self.awaited.extend(entry.uses.iter().map(Use::key)),
        }
        claim
    }

    fn choose_units(&self, entry: &Entry) -> Result<Uses, Obstacle> {
        let mut uses = entry.uses;
        for used in uses.0.iter_mut().filter(|used| used.count > 0) {
            // A nested command skips the queue: the commands ahead may be waiting for its parent, which would deadlock.
            let has_turn = entry.is_nested || !self.awaited.contains(&used.key());
            let units = used.choose(self.taken.get(&used.key()).copied().unwrap_or(0));
            used.units = units.filter(|_| has_turn).ok_or(Obstacle::Resource(used.name))?;
        }
        Ok(uses)
    }

    /// Sets the share of `entry` aside, and returns its need.
    fn reserve(&mut self, entry: &Entry) -> Result<u64, Obstacle> {
        let ledger = self.ledger;
        if ledger.is_exempt(entry) {
            return Ok(entry.need_bytes);
        }
        let group =
            self.groups.entry(entry.group).or_insert_with(|| GroupMemory::of(ledger, entry.group));
        let entry = Entry { need_bytes: group.need_now_bytes(entry), ..*entry };
        if let Some(obstacle) = group.obstacle(&entry, ledger.supply(&entry)) {
            group.protect_if_first(&entry, ledger);
            return Err(obstacle);
        }
        group.add(entry.share_bytes());
        Ok(entry.need_bytes)
    }
}

impl GroupMemory {
    /// Why `entry` cannot start now. A run that is alone, and the small commands of any run, never get here: a rule for
    /// them belongs in `throttle` too.
    ///
    /// Idle holders may be waiting for this very command, as in a pipeline. So a rule that holds back a command which
    /// fits must apply only while the group `is_active`.
    fn obstacle(&self, entry: &Entry, supply: Supply) -> Option<Obstacle> {
        let share_bytes = entry.share_bytes();
        let free_bytes = self.free_bytes(entry);
        let machine_free_bytes = supply.room_bytes(self.unallocated_bytes);
        if share_bytes > free_bytes {
            Some(Obstacle::Memory { free_bytes })
        } else if self.is_active && share_bytes > machine_free_bytes {
            Some(Obstacle::Machine { free_bytes: machine_free_bytes })
        } else if self.is_active && supply.is_stalled() {
            Some(Obstacle::Stalls)
        } else {
            self.spare_bytes
                .filter(|spare_bytes| share_bytes > *spare_bytes)
                .map(|_| Obstacle::Queue)
        }
    }

    /// If all holders are idle, none may ever free memory. A command of a run, or one whose need is a guess, then starts
    /// with whatever is free.
    fn need_now_bytes(&self, entry: &Entry) -> u64 {
        let free_bytes = self.free_bytes(entry);
        let guess_fits = entry.is_guess && free_bytes > kept_for_small_bytes(entry.budget_bytes);
        if !self.is_active && (guess_fits || entry.has_cap) {
            entry.need_bytes.min(free_bytes)
        } else {
            entry.need_bytes
        }
    }

    /// Limits what later commands may take, if `entry` is the first that waits for memory which will become free.
    fn protect_if_first(&mut self, entry: &Entry, ledger: &Ledger) {
        let needs_idle_memory = entry.share_bytes() + self.idle_bytes > entry.budget_bytes;
        if needs_idle_memory || self.spare_bytes.is_some() {
            return;
        }
        let has_overtaken =
            |other: &&Entry| other.rank() > entry.rank() && other.started >= entry.arrived;
        let overtaken_bytes: u64 =
            ledger.holders_in(entry.group).filter(has_overtaken).map(Entry::held_bytes).sum();
        self.spare_bytes =
            Some(entry.budget_bytes.saturating_sub(entry.share_bytes() + overtaken_bytes));
    }

    fn free_bytes(&self, entry: &Entry) -> u64 {
        entry.budget_bytes.saturating_sub(self.held_bytes)
    }

    fn of(ledger: &Ledger, group: u64) -> Self {
        let holders = || ledger.holders_in(group);
        Self {
            held_bytes: holders().map(Entry::held_bytes).sum(),
            unallocated_bytes: holders().map(Entry::unallocated_bytes).sum(),
            is_active: holders().any(|entry| !entry.is_idle(ledger.readings.now)),
            idle_bytes: holders()
                .filter(|entry| entry.is_idle(ledger.readings.now))
                .map(Entry::held_bytes)
                .sum(),
            spare_bytes: None,
        }
    }

    fn add(&mut self, share_bytes: u64) {
        self.held_bytes += share_bytes;
        self.unallocated_bytes += share_bytes;
        self.is_active = true;
        self.spare_bytes = self.spare_bytes.map(|spare_bytes| spare_bytes - share_bytes);
    }
}
