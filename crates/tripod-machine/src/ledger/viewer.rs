//! Reading the ledger: which entries count, and whom to wake.
//!
//! To check every member would make a long queue expensive. So a reader checks only the members whose end or absence
//! matters to it: the holders, the front of the queue, and the member just ahead of itself.

use std::collections::BTreeSet;
use std::io;

use tripod_os::capacity::{self, Memory};

use super::doorbell::RemoteDoorbell;
use super::label::Label;
use super::store::Store;
use super::{Settings, now};
use crate::rules::{Entry, Ledger, Readings};

/// How many waiting members a turn wakes at most. Each of them does the same for the next.
const WOKEN_MAX: usize = 8;
/// How many entries make up the front of the queue. If the first member is stopped, the second notices.
const FRONT: usize = 2;

/// A reader of the ledger, which need not be a member.
#[derive(Debug)]
pub struct Viewer {
    settings: Settings,
    memory: Memory,
    jobs: u16,
    pub(super) store: Option<Store>,
}

impl Viewer {
    pub fn new(settings: Settings) -> Self {
        let jobs = settings.jobs.unwrap_or_else(capacity::processors).get();
        let jobs = u16::try_from(jobs).unwrap_or(u16::MAX);
        Self { settings, memory: Memory::find(), jobs, store: None }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Removes the entries of dead members, then calls `show` with the ledger and, separately, the waiting entries of
    /// members that do not answer.
    ///
    /// # Errors
    /// If the ledger cannot be read.
    pub fn view<T>(mut self, show: impl FnOnce(&Self, &Ledger, &[Entry]) -> T) -> io::Result<T> {
        self.store = Store::open_existing(&self.settings.directory)?;
        let mut entries = Vec::new();
        if let Some(store) = &mut self.store {
            for (slot, entry) in store.read()? {
                entries.extend((!store.sweep(slot, Some(entry.member))?).then_some(entry));
            }
        }
        let is_absent = |entry: &Entry| !entry.is_holder() && self.is_absent(entry.member);
        let (absent, present): (Vec<_>, _) = entries.into_iter().partition(is_absent);
        let shown = show(&self, &Ledger::new(present, self.readings()), &absent);
        self.close();
        Ok(shown)
    }

    /// The budget that a new member would find.
    pub fn current_budget_bytes(self) -> io::Result<u64> {
        self.view(|viewer, ledger, _| viewer.budget_bytes(ledger.entries(), ledger.readings()))
    }

    /// What the member of `entry` runs, unless it is another user's.
    pub fn label(&self, entry: &Entry) -> Option<Label> {
        Label::read(self.store.as_ref()?, entry.member)
    }

    /// The budget of this control group: the one in the settings, or else the largest that a member has found.
    pub fn budget_bytes(&self, entries: &[Entry], readings: Readings) -> u64 {
        self.settings.budget_bytes.unwrap_or_else(|| {
            let found = entries.iter().filter(|entry| entry.group == readings.group);
            let found = found.map(|entry| entry.budget_bytes);
            found.fold(capacity::default_budget_of(readings.available_bytes), u64::max)
        })
    }

    pub(super) fn close(&mut self) {
        if let Some(store) = self.store.take() {
            store.close();
        }
    }

    pub(super) fn group(&self) -> u64 {
        self.memory.group()
    }

    /// Measures the machine.
    pub fn readings(&self) -> Readings {
        // A failed measurement triggers no action.
        let available_bytes = self.memory.available_bytes().unwrap_or(u64::MAX);
        Readings {
            now: now(),
            group: self.group(),
            available_bytes,
            stalled_percent: self.memory.stalled_percent(),
            jobs: self.jobs,
        }
    }

    /// Reads the entries, and removes those of ended members that matter to the caller.
    pub(super) fn read(&mut self, last_waiting: Option<&Entry>) -> io::Result<Vec<Entry>> {
        let Some(store) = &mut self.store else { return Ok(Vec::new()) };
        let mut entries = store.read()?;
        entries.sort_unstable_by_key(|(_, entry)| (!entry.is_holder(), entry.rank()));
        let (holders, waiters) =
            entries.split_at(entries.partition_point(|(_, entry)| entry.is_holder()));
        let ahead = waiters.partition_point(|(_, entry)| {
            last_waiting.is_some_and(|own| entry.rank() < own.rank())
        });
        let (mut living, mut swept) = (BTreeSet::new(), BTreeSet::new());
        let mut check = |entries: &mut dyn Iterator<Item = &(usize, Entry)>, mut count: usize| {
            while let Some((slot, entry)) = entries.next().filter(|_| count > 0) {
                if living.contains(&entry.member) || !store.sweep(*slot, Some(entry.member))? {
                    living.insert(entry.member);
                    count -= 1;
                } else {
                    swept.insert(*slot);
                }
            }
            io::Result::Ok(())
        };
        check(&mut holders.iter(), usize::MAX)?;
        check(&mut waiters.iter(), FRONT)?;
        check(&mut waiters[..ahead].iter().rev(), 1)?;
        Ok(entries
            .into_iter()
            .filter(|(slot, _)| !swept.contains(slot))
            .map(|(_, entry)| entry)
            .collect())
    }

    /// The ledger without the waiting entries of members that were woken and do not answer.
    pub(super) fn without_absent(&self, entries: Vec<Entry>, readings: Readings) -> Ledger {
        let mut ledger = Ledger::new(entries, readings);
        loop {
            let mut absent = woken(&ledger, true);
            absent.retain(|member| self.is_absent(*member));
            if absent.is_empty() {
                return ledger;
            }
            let counts = |entry: &&Entry| entry.is_holder() || !absent.contains(&entry.member);
            ledger =
                Ledger::new(ledger.entries().iter().filter(counts).copied().collect(), readings);
        }
    }

    /// Wakes the members other than `own` that may start. If a command has left, also wakes the front of the queue,
    /// which has to take its turns more often now.
    pub(super) fn wake(&self, ledger: &Ledger, own: u64, has_command_left: bool) {
        let others = woken(ledger, has_command_left).into_iter().filter(|member| *member != own);
        others.filter_map(|member| self.door(member)).for_each(|door| door.ring());
    }

    fn is_absent(&self, member: u64) -> bool {
        self.door(member).is_some_and(|door| door.is_absent())
    }

    pub(super) fn door(&self, member: u64) -> Option<RemoteDoorbell> {
        RemoteDoorbell::of(self.store.as_ref()?, member)
    }
}

fn woken(ledger: &Ledger, with_front: bool) -> BTreeSet<u64> {
    let front = ledger.waiters().take(if with_front { FRONT } else { 0 }).copied();
    ledger.ready().take(WOKEN_MAX).chain(front).map(|entry| entry.member).collect()
}
