//! The time for which the keys of a fair queue have held workers. These are rules of level 4 (see
//! `Action::level`).
//!
//! This is start-time fair queueing. Each key has an account of the time that its tasks have run.
//! The *floor* is the account of the key that started a task last. When a key starts a task, its
//! account is raised to the floor, so a key earns no credit while it has no tasks. The amount by
//! which an account exceeds the floor is the key's *lead*.
//!
//! A stream of new keys would never raise the floor. So a key without running tasks also loses its
//! lead once the others have had enough time to catch up. This is measured by the running time of
//! their tasks, so time in which nothing runs does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::codec::{Decode, DecodeError, Encode};
use crate::time::Timestamp;

/// The maximum number of accounts that are kept for keys without running tasks, in addition to one
/// for each key with queued tasks. Beyond it, accounts are closed early, so the time that their
/// keys have used is forgotten.
const SPARE_ACCOUNTS_MAX: usize = 1_000;

/// The time that each start is charged, so that keys take turns even if their tasks are too short
/// to measure.
const START_MS: u64 = 1;

/// A key, or `None` for all tasks without one.
pub(super) type FairKey = Option<Arc<str>>;

/// The position of a key in the order of turns. The key with the lowest rank goes first.
///
/// Keys with the same number of running tasks use up time at the same rate. So their order changes
/// only when a task starts or stops, even though the time of running tasks counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) running: u32,
    /// The key's used time, extrapolated back to when the clock was 0, so that it stays constant
    /// while tasks run.
    origin_ms: i128,
}

impl Rank {
    pub(super) const FIRST: Self = Self { running: 0, origin_ms: 0 };
}

#[derive(Clone, Copy, Debug, Default)]
struct KeyAccount {
    /// The number of the key's running tasks. Not stored in snapshots, since it can be derived from
    /// the tasks.
    running: u32,
    /// The time that the key had used when the clock was at `clock_ms`.
    used_ms: u64,
    clock_ms: u64,
    /// An account without running tasks is closed when the used time of all keys together reaches
    /// this value.
    closes_ms: u64,
}

impl KeyAccount {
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
pub(super) struct KeyUsage {
    /// The account of all keys together. Its clock is the clock of all accounts, and leaves out the
    /// jumps of the table's time.
    total: KeyAccount,
    /// The table's time when `total` was last brought up to date.
    settled_at: Timestamp,
    floor_ms: u64,
    accounts: BTreeMap<FairKey, KeyAccount>,
    /// The accounts without running tasks, by when they close.
    resting: BTreeSet<(u64, FairKey)>,
}

impl KeyUsage {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { settled_at: now, ..Self::default() }
    }

    pub(super) fn rank(&self, fair_key: &FairKey) -> Rank {
        self.accounts.get(fair_key).map_or(Rank::FIRST, |account| {
            let gained_ms = i128::from(account.running) * i128::from(account.clock_ms);
            Rank { running: account.running, origin_ms: i128::from(account.used_ms) - gained_ms }
        })
    }

    pub(super) fn used_ms(&self, now: Timestamp, fair_key: &FairKey) -> u64 {
        let account = self.accounts.get(fair_key);
        account.map_or(0, |account| account.used_at(self.clock_ms(now))).max(self.floor_ms)
    }

    pub(super) fn start(&mut self, now: Timestamp, fair_key: &FairKey) {
        let floor_ms = self.used_ms(now, fair_key);
        self.settle(now, fair_key).start(floor_ms);
        self.total.start(0);
        self.floor_ms = floor_ms;
    }

    /// Refunds the time of a declined lease that is about to end. This is a rule of level 5.
    pub(super) fn refund(&mut self, now: Timestamp, fair_key: &FairKey, held_ms: u64) {
        let account = self.settle(now, fair_key);
        account.used_ms = account.used_ms.saturating_sub(held_ms).saturating_sub(START_MS);
    }

    /// Counts a task that was running before the snapshot, or before the queue became fair.
    pub(super) fn resume(&mut self, fair_key: &FairKey) {
        self.open(fair_key).running += 1;
        self.total.running += 1;
    }

    /// Counts the end of a lease of `fair_key`. `others` is the number of other keys with queued
    /// tasks. Returns the keys whose accounts were closed.
    pub(super) fn stop(
        &mut self,
        now: Timestamp,
        fair_key: &FairKey,
        others: usize,
    ) -> Vec<FairKey> {
        self.settle(now, fair_key).running -= 1;
        self.total.running -= 1;
        let rivals = others as u64 + u64::from(self.total.running);
        if rivals == 0 {
            self.resting.clear();
            return std::mem::take(&mut self.accounts).into_keys().collect();
        }
        let closed = self.close(others + SPARE_ACCOUNTS_MAX - 1);
        if let Some(account) =
            self.accounts.get_mut(fair_key).filter(|account| account.running == 0)
        {
            // Allow twice the time that the other keys need to catch up, since one long task can
            // take a key far beyond this one.
            let owed_ms = account.used_ms.saturating_sub(self.floor_ms).saturating_mul(2 * rivals);
            account.closes_ms = self.total.used_ms.saturating_add(owed_ms);
            self.resting.insert((account.closes_ms, fair_key.clone()));
        }
        closed
    }

    /// Adjusts to a jump of the table's time, so that no key is charged for the jump.
    pub(super) fn shift(&mut self, to: impl FnOnce(Timestamp) -> Timestamp) {
        self.settled_at = to(self.settled_at);
    }

    fn clock_ms(&self, now: Timestamp) -> u64 {
        self.total.clock_ms.saturating_add(now.as_ms().saturating_sub(self.settled_at.as_ms()))
    }

    fn settle(&mut self, now: Timestamp, fair_key: &FairKey) -> &mut KeyAccount {
        let clock_ms = self.clock_ms(now);
        self.total.settle(clock_ms);
        self.settled_at = now;
        let account = self.open(fair_key);
        account.settle(clock_ms);
        account
    }

    fn open(&mut self, fair_key: &FairKey) -> &mut KeyAccount {
        let account = self.accounts.entry(fair_key.clone()).or_default();
        self.resting.remove(&(account.closes_ms, fair_key.clone()));
        account
    }

    /// Closes the accounts without running tasks that are due, and the next ones until at most
    /// `kept_max` are left.
    fn close(&mut self, kept_max: usize) -> Vec<FairKey> {
        let mut closed = Vec::new();
        while let Some((closes_ms, _)) = self.resting.first()
            && (*closes_ms <= self.total.used_ms || self.resting.len() > kept_max)
            && let Some((_, fair_key)) = self.resting.pop_first()
        {
            self.accounts.remove(&fair_key);
            closed.push(fair_key);
        }
        closed
    }
}

impl Encode for KeyAccount {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.used_ms, (self.clock_ms, self.closes_ms)).encode(out);
    }
}

impl Decode for KeyAccount {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (used_ms, (clock_ms, closes_ms)) = Decode::decode(input)?;
        Ok(Self { running: 0, used_ms, clock_ms, closes_ms })
    }
}

impl Encode for KeyUsage {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.total, (self.settled_at, self.floor_ms)).encode(out);
        self.accounts.encode(out);
    }
}

impl Decode for KeyUsage {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (total, (settled_at, floor_ms)) = Decode::decode(input)?;
        let accounts = BTreeMap::<FairKey, KeyAccount>::decode(input)?;
        let resting =
            accounts.iter().map(|(fair_key, account)| (account.closes_ms, fair_key.clone()));
        Ok(Self { total, settled_at, floor_ms, resting: resting.collect(), accounts })
    }
}
