//! The time for which the keys of a fair queue have held workers. These are rules of level 4.
//!
//! It is start-time fair queueing. The *floor* is the time of the key that has started
//! last, and each key is raised to it when it starts, so none can save up. What a key has above the floor is its *lead*.
//!
//! A stream of new keys would never raise the floor. So a key without running tasks also loses its lead once the others
//! have had enough time to catch up. That is measured in their work: time in which nothing runs changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::codec::{Decode, DecodeError, Encode};
use crate::time::Timestamp;

/// The most accounts without running tasks, beyond one for each key with queued tasks.
const SPARE_ACCOUNTS_MAX: usize = 1_000;

/// What a start costs, so that tasks take turns even if they are too short to measure.
const START_MS: u64 = 1;

/// A key, or `None` for all tasks without one.
pub(super) type Party = Option<Arc<str>>;

/// The place of a key among the others; the least goes first.
///
/// Keys with equally many running tasks gain time at the same rate. So their order changes only when a task starts or
/// stops, although running time counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) running: u32,
    /// Its time, extrapolated back to when the clock was 0.
    origin_ms: i128,
}

impl Rank {
    pub(super) const FIRST: Self = Self { running: 0, origin_ms: 0 };
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    /// Not stored, since it follows from the tasks.
    running: u32,
    /// Its time when the clock was at `clock_ms`.
    used_ms: u64,
    clock_ms: u64,
    /// Without running tasks, it is closed when all keys together have used this much.
    closes_ms: u64,
}

impl Account {
    fn used_at(&self, clock_ms: u64) -> u64 {
        let passed_ms = clock_ms.saturating_sub(self.clock_ms);
        self.used_ms.saturating_add(passed_ms.saturating_mul(self.running.into()))
    }

    fn settle(&mut self, clock_ms: u64) {
        (self.used_ms, self.clock_ms) = (self.used_at(clock_ms), clock_ms);
    }

    fn start(&mut self, floor_ms: u64) {
        self.used_ms = self.used_ms.max(floor_ms).saturating_add(START_MS);
        self.running += 1;
    }
}

#[derive(Debug, Default)]
pub(super) struct Usage {
    /// All keys together. Its clock is that of all accounts, and leaves out the jumps of the table's time.
    total: Account,
    /// The table's time when `total` was settled.
    settled_at: Timestamp,
    floor_ms: u64,
    accounts: BTreeMap<Party, Account>,
    /// The accounts without running tasks, by when they close.
    resting: BTreeSet<(u64, Party)>,
}

impl Usage {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { settled_at: now, ..Self::default() }
    }

    pub(super) fn rank(&self, party: &Party) -> Rank {
        self.accounts.get(party).map_or(Rank::FIRST, |account| {
            let gained_ms = i128::from(account.running) * i128::from(account.clock_ms);
            Rank { running: account.running, origin_ms: i128::from(account.used_ms) - gained_ms }
        })
    }

    pub(super) fn used_ms(&self, now: Timestamp, party: &Party) -> u64 {
        let account = self.accounts.get(party);
        account.map_or(0, |account| account.used_at(self.clock_ms(now))).max(self.floor_ms)
    }

    pub(super) fn start(&mut self, now: Timestamp, party: &Party) {
        let floor_ms = self.used_ms(now, party);
        self.settle(now, party).start(floor_ms);
        self.total.start(0);
        self.floor_ms = floor_ms;
    }

    /// Takes back the time of a lease that is about to stop. This is a rule of level 5.
    pub(super) fn refund(&mut self, now: Timestamp, party: &Party, held_ms: u64) {
        let account = self.settle(now, party);
        account.used_ms = account.used_ms.saturating_sub(held_ms).saturating_sub(START_MS);
    }

    /// Counts a task that was running before the snapshot, or before the queue became fair.
    pub(super) fn resume(&mut self, party: &Party) {
        self.open(party).running += 1;
        self.total.running += 1;
    }

    /// Counts the end of a lease while so many `others` have queued tasks. Returns the keys whose accounts are closed.
    pub(super) fn stop(&mut self, now: Timestamp, party: &Party, others: usize) -> Vec<Party> {
        self.settle(now, party).running -= 1;
        self.total.running -= 1;
        let rivals = others as u64 + u64::from(self.total.running);
        if rivals == 0 {
            self.resting.clear();
            return std::mem::take(&mut self.accounts).into_keys().collect();
        }
        let closed = self.close(others + SPARE_ACCOUNTS_MAX - 1);
        if let Some(account) = self.accounts.get_mut(party).filter(|account| account.running == 0) {
            // Twice what they need, since a long task takes one of them far beyond it.
            let owed_ms = account.used_ms.saturating_sub(self.floor_ms).saturating_mul(2 * rivals);
            account.closes_ms = self.total.used_ms.saturating_add(owed_ms);
            self.resting.insert((account.closes_ms, party.clone()));
        }
        closed
    }

    /// Follows a jump of the table's time, for which nobody is charged.
    pub(super) fn shift(&mut self, to: impl FnOnce(Timestamp) -> Timestamp) {
        self.settled_at = to(self.settled_at);
    }

    fn clock_ms(&self, now: Timestamp) -> u64 {
        self.total.clock_ms.saturating_add(now.as_ms().saturating_sub(self.settled_at.as_ms()))
    }

    fn settle(&mut self, now: Timestamp, party: &Party) -> &mut Account {
        let clock_ms = self.clock_ms(now);
        self.total.settle(clock_ms);
        self.settled_at = now;
        let account = self.open(party);
        account.settle(clock_ms);
        account
    }

    fn open(&mut self, party: &Party) -> &mut Account {
        let account = self.accounts.entry(party.clone()).or_default();
        self.resting.remove(&(account.closes_ms, party.clone()));
        account
    }

    /// Closes the resting accounts that are due, and the next ones until at most `kept_max` are left.
    fn close(&mut self, kept_max: usize) -> Vec<Party> {
        let mut closed = Vec::new();
        while let Some((closes_ms, _)) = self.resting.first()
            && (*closes_ms <= self.total.used_ms || self.resting.len() > kept_max)
            && let Some((_, party)) = self.resting.pop_first()
        {
            self.accounts.remove(&party);
            closed.push(party);
        }
        closed
    }
}

impl Encode for Account {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.used_ms, (self.clock_ms, self.closes_ms)).encode(out);
    }
}

impl Decode for Account {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (used_ms, (clock_ms, closes_ms)) = Decode::decode(input)?;
        Ok(Self { running: 0, used_ms, clock_ms, closes_ms })
    }
}

impl Encode for Usage {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.total, (self.settled_at, self.floor_ms)).encode(out);
        self.accounts.encode(out);
    }
}

impl Decode for Usage {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (total, (settled_at, floor_ms)) = Decode::decode(input)?;
        let accounts = BTreeMap::<Party, Account>::decode(input)?;
        let resting = accounts.iter().map(|(party, account)| (account.closes_ms, party.clone()));
        Ok(Self { total, settled_at, floor_ms, resting: resting.collect(), accounts })
    }
}
