//! Reads the ledger, and decides which entries count and which members to wake.
//!
//! To check every member would make a long queue expensive. So a reader checks only the members
//! whose end or absence matters to it: the holders, the front of the queue, and the member just
//! ahead of itself.

use std::collections::BTreeSet;
use std::io;
use std::sync::LazyLock;

use tripod_os::capacity::{self, MemoryGauge};

use super::doorbell::RemoteDoorbell;
use super::label::{self, Label, PausedJob};
use super::mirror::Mirror;
use super::store::{LedgerStore, MemberFile};
use super::{Settings, now};
use crate::rules::{Entry, LedgerView, MACHINE, Readings};

/// How many waiting members a turn wakes at most. Each woken member then wakes further members.
const WOKEN_MAX: usize = 8;
/// How many entries make up the front of the queue. If the first member is stopped, the second
/// notices.
const FRONT: usize = 2;

/// A reader of the ledger, which need not be a member.
#[derive(Debug)]
pub struct Viewer {
    settings: Settings,
    /// The source of memory readings. It is found on first use, so the shortest commands avoid the
    /// cost.
    pub(super) memory: LazyLock<MemoryGauge>,
    pub(super) store: Option<LedgerStore>,
    pub(super) mirror: Option<Mirror>,
}

impl Viewer {
    pub fn new(settings: Settings) -> Self {
        Self { settings, memory: LazyLock::new(MemoryGauge::find), store: None, mirror: None }
    }

    pub fn memory(&self) -> &MemoryGauge {
        &self.memory
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Removes the entries of dead members, then calls `show` with the ledger and, separately, the
    /// waiting entries of members that do not answer.
    ///
    /// # Errors
    /// If the ledger cannot be read.
    pub fn view<T>(
        mut self,
        show: impl FnOnce(&Self, &LedgerView, &[Entry]) -> T,
    ) -> io::Result<T> {
        self.store = LedgerStore::open_existing(&self.settings.directory)?;
        self.open_mirror(false);
        let entries = self.read_both(|store| {
            let mut entries = Vec::new();
            for (slot, entry) in store.read()? {
                entries.extend((!store.sweep(slot, Some(entry.member))?).then_some(entry));
            }
            Ok(entries)
        })?;
        let is_absent = |entry: &Entry| !entry.is_holder() && self.is_absent(entry.member);
        let (absent, present): (Vec<_>, _) = entries.into_iter().partition(is_absent);
        let shown = show(&self, &LedgerView::new(present, self.readings()), &absent);
        self.close();
        Ok(shown)
    }

    /// The budget that a new member would find.
    pub fn current_budget_bytes(self) -> io::Result<u64> {
        self.view(|viewer, ledger, _| viewer.budget_bytes(ledger.entries(), ledger.readings()))
    }

    /// The command and directory of the member of `entry`; `None` if the member belongs to another
    /// user.
    pub fn label(&self, entry: &Entry) -> Option<Label> {
        self.stores().find_map(|store| label::read(store, entry.member, MemberFile::Label))
    }

    /// The paused jobs within the command of `entry`; none if the member belongs to another user.
    pub fn paused_jobs(&self, entry: &Entry) -> Vec<PausedJob> {
        let read = |store| label::read(store, entry.member, MemberFile::PausedJobs);
        self.stores().find_map(read).unwrap_or_default()
    }

    /// The budget of this control group: the largest budget that any of its members has found, but
    /// at most the machine's budget.
    pub fn budget_bytes(&self, entries: &[Entry], readings: Readings) -> u64 {
        let machine_bytes = self.machine_budget_bytes(entries, readings);
        let is_given_and_fits =
            self.settings.budget_bytes.is_some_and(|bytes| bytes <= readings.available_bytes);
        if readings.group == MACHINE || is_given_and_fits {
            return machine_bytes;
        }
        let found = entries.iter().filter(|entry| entry.group == readings.group);
        let found = found.map(|entry| entry.budget_bytes);
        found
            .fold(capacity::default_budget_of(readings.available_bytes), u64::max)
            .min(machine_bytes)
    }

    /// The budget of the machine: the value in the settings, or else the largest budget that any
    /// member has found.
    pub(super) fn machine_budget_bytes(&self, entries: &[Entry], readings: Readings) -> u64 {
        self.settings.budget_bytes.unwrap_or_else(|| {
            let own_bytes = capacity::default_budget_of(readings.machine_available_bytes);
            entries.iter().map(Entry::machine_budget_bytes).fold(own_bytes, u64::max)
        })
    }

    pub(super) fn close(&mut self) {
        if let Some(store) = self.store.take() {
            store.close();
        }
        self.close_mirror();
    }

    pub(super) fn close_mirror(&mut self) {
        if let Some(mirror) = self.mirror.take() {
            mirror.store.close();
        }
    }

    /// Opens the mirror. If it does not exist, creates it only if `creates` is set.
    pub(super) fn open_mirror(&mut self, creates: bool) {
        let store = self.settings.directory.mirror().and_then(|directory| {
            if creates {
                LedgerStore::open(&directory).ok()
            } else {
                LedgerStore::open_existing(&directory).ok()?
            }
        });
        self.mirror = store.map(Mirror::new);
    }

    /// The ledger and its mirror, as far as they are open.
    pub(super) fn stores(&self) -> impl Iterator<Item = &LedgerStore> {
        self.store.iter().chain(self.mirror.as_ref().map(|mirror| &mirror.store))
    }

    /// The entries that `read` finds in the ledger, plus the mirror's entries for members that are
    /// not in the ledger.
    fn read_both(
        &mut self,
        read: impl Fn(&mut LedgerStore) -> io::Result<Vec<Entry>>,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = self.store.as_mut().map(&read).transpose()?.unwrap_or_default();
        if let Some(Ok(mirrored)) = self.mirror.as_mut().map(|mirror| read(&mut mirror.store)) {
            let members: BTreeSet<u64> = entries.iter().map(|entry| entry.member).collect();
            entries.extend(mirrored.iter().filter(|entry| !members.contains(&entry.member)));
        }
        Ok(entries)
    }

    pub(super) fn group(&self) -> u64 {
        self.memory.group()
    }

    /// Measures the machine.
    pub fn readings(&self) -> Readings {
        // A failed measurement triggers no action.
        let available_bytes = self.memory.available_bytes().unwrap_or(u64::MAX);
        let machine_available_bytes = match self.group() {
            MACHINE => available_bytes,
            _ => capacity::machine().map_or(u64::MAX, |machine| machine.available_bytes),
        };
        let jobs = self.settings.jobs.unwrap_or_else(capacity::processors);
        Readings {
            now: now(),
            group: self.group(),
            available_bytes,
            machine_available_bytes,
            stalled_percent: self.memory.stalled_percent(),
            jobs: u16::try_from(jobs.get()).unwrap_or(u16::MAX),
        }
    }

    /// Reads the entries, and removes those of ended members among the holders, at the front of the
    /// queue, and just ahead of `last_waiting`, the caller's last entry in the queue.
    pub(super) fn read(&mut self, last_waiting: Option<&Entry>) -> io::Result<Vec<Entry>> {
        self.read_both(|store| Self::read_living(store, last_waiting))
    }

    fn read_living(
        store: &mut LedgerStore,
        last_waiting: Option<&Entry>,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = store.read()?;
        entries.sort_unstable_by_key(|(_, entry)| (!entry.is_holder(), entry.rank()));
        let (holders, waiters) =
            entries.split_at(entries.partition_point(|(_, entry)| entry.is_holder()));
        let ahead = waiters.partition_point(|(_, entry)| {
            last_waiting.is_some_and(|own| entry.rank() < own.rank())
        });
        let mut living = BTreeSet::new();
        let mut swept = BTreeSet::new();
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
    pub(super) fn without_absent(&self, entries: Vec<Entry>, readings: Readings) -> LedgerView {
        let mut ledger = LedgerView::new(entries, readings);
        loop {
            let mut absent = woken(&ledger, true);
            absent.retain(|member| self.is_absent(*member));
            if absent.is_empty() {
                return ledger;
            }
            let counts = |entry: &&Entry| entry.is_holder() || !absent.contains(&entry.member);
            ledger = LedgerView::new(
                ledger.entries().iter().filter(counts).copied().collect(),
                readings,
            );
        }
    }

    /// Wakes the members other than `own` that may start. If a command has left, also wakes the
    /// front of the queue, which has to take its turns more often now.
    pub(super) fn wake(&self, ledger: &LedgerView, own: u64, has_command_left: bool) {
        let others = woken(ledger, has_command_left).into_iter().filter(|member| *member != own);
        others.filter_map(|member| self.door(member)).for_each(|door| door.ring());
    }

    fn is_absent(&self, member: u64) -> bool {
        self.door(member).is_some_and(|door| door.is_absent())
    }

    pub(super) fn door(&self, member: u64) -> Option<RemoteDoorbell> {
        self.stores().find_map(|store| RemoteDoorbell::of(store, member))
    }
}

fn woken(ledger: &LedgerView, with_front: bool) -> BTreeSet<u64> {
    let front = ledger.waiters().take(if with_front { FRONT } else { 0 }).copied();
    ledger.ready().take(WOKEN_MAX).chain(front).map(|entry| entry.member).collect()
}
