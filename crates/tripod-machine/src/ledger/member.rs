//! Taking part in the ledger: a member writes its entries, reads those of the others, and applies the rules.
//!
//! It has the file open only while it has entries. Nothing happens between its turns, so it takes one every 100 ms
//! while it has a running command. Of those that only wait, the first ones look now and then, and wake the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use super::doorbell::Doorbell;
use super::label::Label;
use super::seat::Seat;
use super::store::{MemberFile, Store};
use super::{Settings, Viewer, nesting, now};
use crate::rules::{Entry, Ledger, Readings, State};

/// How often the first member of the queue looks by itself. For the others this grows with the square of their place.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// After so many steps, a member leaves further claims to its next turn.
const CLAIMING_STEPS_MAX: usize = 6;

/// A process with entries in the ledger.
#[derive(Debug)]
pub struct Member {
    viewer: Viewer,
    id: u64,
    label: Label,
    seats: BTreeMap<u64, Seat>,
    doorbell: Option<Doorbell>,
}

impl Member {
    pub fn new(settings: Settings, label: Label) -> Self {
        // The standard library seeds it from the system.
        let id =
            std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), std::process::id());
        Self { viewer: Viewer::new(settings), id, label, seats: BTreeMap::new(), doorbell: None }
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn viewer(&self) -> &Viewer {
        &self.viewer
    }

    /// Adds a command, or replaces the one with its number. Others see it after the next turn.
    pub fn add(&mut self, entry: Entry) {
        let (user, pid) = (tripod_os::process::own_user(), std::process::id());
        let (group, is_nested) = (self.viewer.group(), !self.viewer.settings().accounts);
        let entry = Entry { member: self.id, user, pid, group, is_nested, ..entry };
        let record = self.seats.remove(&entry.number).and_then(|seat| seat.record);
        self.seats.entry(entry.number).or_insert(Seat::new(entry)).record = record;
    }

    pub fn entry(&self, number: u64) -> Option<&Entry> {
        self.seats.get(&number).map(|seat| &seat.entry)
    }

    pub fn entry_mut(&mut self, number: u64) -> Option<&mut Entry> {
        self.seats.get_mut(&number).map(|seat| &mut seat.entry)
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.seats.values().map(|seat| &seat.entry)
    }

    /// The variables that tell a command its resources, and that it is accounted for.
    pub fn variables(&self, number: u64) -> Vec<(OsString, OsString)> {
        let settings = self.viewer.settings();
        let mut variables = self
            .entry(number)
            .map(|entry| settings.resources.variables(&entry.uses))
            .unwrap_or_default();
        if settings.accounts || !variables.is_empty() {
            variables.push(nesting::variable());
        }
        variables
    }

    /// Takes in the memory that a command uses, and its processor time so far if that was measured.
    pub fn observe(&mut self, number: u64, used_bytes: u64, worked: Option<Duration>) {
        self.seats
            .get_mut(&number)
            .into_iter()
            .for_each(|seat| seat.observe(now(), used_bytes, worked));
    }

    /// Removes a command, and wakes those that can start now. The ledger is closed with the last one.
    pub fn remove(&mut self, number: u64) {
        let record = self.seats.remove(&number).and_then(|seat| seat.record);
        let Some(store) = &mut self.viewer.store else { return };
        if self.seats.is_empty() {
            store.remove_files(self.id);
        }
        record.into_iter().for_each(|(slot, _)| store.release(slot));
        let entries = self.read().unwrap_or_default();
        if entries.iter().any(|entry| !entry.is_holder()) {
            self.viewer.wake(&self.ledger(entries, self.viewer.readings()), self.id, true);
        }
        if self.seats.is_empty() {
            self.doorbell = None;
            self.viewer.store.take().into_iter().for_each(Store::close);
        }
    }

    /// Publishes the member's entries, applies the rules to them, and returns the ledger as it is then.
    ///
    /// # Errors
    /// If the ledger cannot be opened, read or written. A later turn can succeed.
    pub fn turn(&mut self) -> io::Result<Ledger> {
        self.sit_down()?;
        let was_woken = self.doorbell.as_ref().is_some_and(Doorbell::answer);
        let (readings, mut entries) = (self.viewer.readings(), self.read()?);
        if readings.available_bytes < u64::MAX
            || self.entries().any(|entry| entry.budget_bytes == 0)
        {
            let budget_bytes = self.viewer.budget_bytes(&entries, readings);
            self.seats.values_mut().for_each(|seat| seat.entry.budget_bytes = budget_bytes);
        }
        self.notice_damage(&entries);
        for steps in 0.. {
            let ledger = self.ledger(entries, readings);
            let next = ledger.step(self.id, steps < CLAIMING_STEPS_MAX);
            for entry in &next {
                self.entry_mut(entry.number).into_iter().for_each(|own| *own = *entry);
            }
            self.publish()?;
            if next.is_empty() {
                // Members of two control groups can each think that the other may start, and would wake it for ever.
                if !was_woken || self.entries().any(Entry::is_holder) {
                    self.viewer.wake(&ledger, self.id, false);
                }
                return Ok(ledger);
            }
            entries = self.read()?;
        }
        unreachable!("without claims, the steps end")
    }

    /// Has those of its entries written again that are missing from the `entries` read.
    fn notice_damage(&mut self, entries: &[Entry]) {
        let own = entries.iter().filter(|entry| entry.member == self.id);
        let found: BTreeSet<u64> = own.map(|entry| entry.number).collect();
        let missing = self.seats.iter_mut().filter(|(number, _)| !found.contains(number));
        missing
            .filter_map(|(_, seat)| seat.record.as_mut())
            .for_each(|(_, written)| *written = None);
    }

    fn read(&mut self) -> io::Result<Vec<Entry>> {
        let last_waiting = self
            .entries()
            .filter(|entry| !entry.is_holder())
            .max_by_key(|entry| entry.rank())
            .copied();
        self.viewer.read(last_waiting.as_ref())
    }

    /// The entries of the others as they were read, and its own as they are.
    fn ledger(&self, mut entries: Vec<Entry>, readings: Readings) -> Ledger {
        entries.retain(|entry| entry.member != self.id);
        entries.extend(self.entries());
        self.viewer.without_absent(entries, readings)
    }

    /// Opens the ledger, anew if somebody has removed it, and takes a record for each entry.
    fn sit_down(&mut self) -> io::Result<()> {
        let mut is_new = false;
        'open: loop {
            let store = match self.viewer.store.take().filter(|store| !store.is_gone()) {
                Some(store) => store,
                None => {
                    self.seats.values_mut().for_each(|seat| seat.record = None);
                    (self.doorbell, is_new) = (None, true);
                    Store::open(&self.viewer.settings().directory)?
                }
            };
            let store = self.viewer.store.insert(store);
            for seat in self.seats.values_mut().filter(|seat| seat.record.is_none()) {
                let Some(slot) = store.take()? else { continue 'open };
                seat.record = Some((slot, None));
            }
            if is_new {
                // Without it, others see the numbers alone.
                let _ = self.label.write(store, self.id);
            }
            return Ok(());
        }
    }

    /// Writes the entries that have changed. The member has a doorbell while one of them waits.
    fn publish(&mut self) -> io::Result<()> {
        let Some(store) = &self.viewer.store else { return Ok(()) };
        if self.doorbell.is_none() && self.entries().any(|entry| !entry.is_holder()) {
            self.doorbell = Some(Doorbell::install(store, self.id)?);
        }
        for Seat { entry, record, .. } in self.seats.values_mut() {
            if let Some((slot, written)) =
                record.as_mut().filter(|(_, written)| *written != Some(*entry))
            {
                store.write(*slot, entry)?;
                *written = Some(*entry);
            }
        }
        if !self.entries().any(|entry| matches!(entry.state, State::Waiting | State::Claiming)) {
            self.doorbell = None;
        }
        Ok(())
    }

    /// Blocks until another turn may be of use to a member that only waits, for `timeout` at most.
    pub fn wait(&self, ledger: Ledger, timeout: Duration) {
        let Some(doorbell) = &self.doorbell else { return };
        let ahead: Vec<&Entry> =
            ledger.waiters().take_while(|entry| entry.member != self.id).collect();
        // The nearest one that lives is watched, so the end of those in front is noticed at once.
        let door = ahead.iter().rev().find_map(|entry| self.viewer.door(entry.member));
        let place = if door.is_some() { u32::try_from(ahead.len()).unwrap_or(u32::MAX) } else { 1 };
        // It may be large, and the wait long.
        drop(ledger);
        doorbell
            .wait(door.as_ref(), LOOK_EVERY.saturating_mul(place.saturating_pow(2)).min(timeout));
    }

    /// Creates the named pipe for a jobserver, which is removed with the member. Returns its path as well.
    ///
    /// # Errors
    /// If the ledger is not open, or the system refuses.
    pub fn create_jobserver(&self) -> io::Result<(File, PathBuf)> {
        let store = self.viewer.store.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let pipe = store.create_pipe(self.id, MemberFile::Jobserver)?;
        Ok((pipe, store.public_path(self.id, MemberFile::Jobserver)))
    }
}
