//! Taking part in the ledger: a member writes its entries, reads those of the others, and applies
//! the rules.
//!
//! One such cycle is a **turn**. Nothing happens between turns, so a member takes a turn about
//! every 100 ms, or more often, while it has a running command. Of the members that only wait, the
//! first ones take a turn now and then, and wake the others. A member has the file open only while
//! it has entries.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tripod_os::process;

use super::doorbell::Doorbell;
use super::label::{self, Label, PausedJob};
use super::own_entry::OwnEntry;
use super::store::{LedgerStore, MemberFile};
use super::{Settings, Viewer, nesting, now};
use crate::rules::{Entry, EntryState, LedgerView, Readings};

/// How often the first member of the queue takes a turn without being woken. For the others the
/// interval grows with the square of their position.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// After this many steps, a member leaves further claims to its next turn.
const CLAIMING_STEPS_MAX: usize = 6;
/// A small command creates the mirror, the ledger's copy in `/dev/shm`, only after this time, so
/// that short commands avoid the cost.
const MIRRORED_AFTER: Duration = Duration::from_millis(100);
const MIRRORED_BYTES_MIN: u64 = 64 << 20;

/// A process with entries in the ledger.
#[derive(Debug)]
pub struct Member {
    viewer: Viewer,
    id: u64,
    label: Label,
    own: BTreeMap<u64, OwnEntry>,
    doorbell: Option<Doorbell>,
}

impl Member {
    pub fn new(settings: Settings, label: Label) -> Self {
        // The standard library seeds the hasher with random numbers of the system.
        let id =
            std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), std::process::id());
        Self { viewer: Viewer::new(settings), id, label, own: BTreeMap::new(), doorbell: None }
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn viewer(&self) -> &Viewer {
        &self.viewer
    }

    /// Follows the commands into the control group in `directory`. Its memory stalls always count.
    pub fn watch_group(&mut self, directory: &std::path::Path) {
        self.viewer.memory.watch(directory);
    }

    /// Adds a command, or replaces the command with the same number. Other members see it after the
    /// next turn.
    pub fn add(&mut self, entry: Entry) {
        let user = process::own_user();
        let pid = std::process::id();
        let is_nested = !self.viewer.settings().accounts;
        let mut entry = Entry { member: self.id, user, pid, is_nested, ..entry };
        if !entry.has_cap {
            let pipes = [process::pipes::inode(io::stdin()), process::pipes::inode(io::stdout())];
            [entry.input_pipe, entry.output_pipe] = pipes.map(|inode| inode.unwrap_or(0) as u16);
        }
        let record = self.own.remove(&entry.number).and_then(|own| own.record);
        self.own.entry(entry.number).or_insert(OwnEntry::new(entry)).record = record;
    }

    pub fn entry(&self, number: u64) -> Option<&Entry> {
        self.own.get(&number).map(|own| &own.entry)
    }

    pub fn entry_mut(&mut self, number: u64) -> Option<&mut Entry> {
        self.own.get_mut(&number).map(|own| &mut own.entry)
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.own.values().map(|own| &own.entry)
    }

    /// The environment variables that tell a command which resources it has, and that the ledger
    /// already accounts for it.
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

    /// Records the memory that a command uses, and its processor time so far if that was measured.
    pub fn observe(&mut self, number: u64, used_bytes: u64, processor_time: Option<Duration>) {
        if let Some(own) = self.own.get_mut(&number) {
            own.observe(now(), used_bytes, processor_time);
        }
    }

    /// Shows the member's user which jobs are paused. The list only informs, so a failure to write
    /// it is ignored.
    pub fn show_paused_jobs(&self, jobs: &[PausedJob]) {
        for store in self.viewer.stores() {
            let _ = label::write(store, self.id, MemberFile::PausedJobs, &jobs);
        }
    }

    /// Removes a command, and wakes the members that can start now. Closes the ledger if no command
    /// is left.
    pub fn remove(&mut self, number: u64) {
        let record = self.own.remove(&number).and_then(|own| own.record);
        if self.own.is_empty() {
            self.viewer.stores().for_each(|store| store.remove_files(self.id));
        }
        if let Some(mirror) = &mut self.viewer.mirror {
            mirror.remove(number);
        }
        let Some(store) = &mut self.viewer.store else { return };
        if let Some((slot, _)) = record {
            store.release(slot);
        }
        let entries = self.read().unwrap_or_default();
        if entries.iter().any(|entry| !entry.is_holder()) {
            self.viewer.wake(&self.ledger(entries, self.viewer.readings()), self.id, true);
        }
        if self.own.is_empty() {
            self.doorbell = None;
            self.viewer.close();
        }
    }

    /// Publishes the member's entries, applies the rules to them, and returns the ledger as it is
    /// then.
    ///
    /// # Errors
    /// If the ledger cannot be opened, read or written. A later turn can succeed.
    pub fn turn(&mut self) -> io::Result<LedgerView> {
        self.lock_records()?;
        self.join_mirror();
        let was_woken = self.doorbell.as_ref().is_some_and(Doorbell::answer);
        let readings = self.viewer.readings();
        let mut entries = self.read()?;
        self.own.values_mut().for_each(|own| own.entry.group = readings.group);
        if readings.available_bytes.max(readings.machine_available_bytes) < u64::MAX
            || self.entries().any(|entry| entry.budget_bytes == 0)
        {
            let budget_bytes = self.viewer.budget_bytes(&entries, readings);
            let machine_mib =
                self.viewer.machine_budget_bytes(&entries, readings).div_ceil(1 << 20);
            for OwnEntry { entry, .. } in self.own.values_mut() {
                entry.budget_bytes = budget_bytes;
                entry.machine_budget_mib = machine_mib.try_into().unwrap_or(u32::MAX).max(1);
            }
        }
        self.notice_damage(&entries);
        for steps in 0.. {
            let ledger = self.ledger(entries, readings);
            let next = ledger.step(self.id, steps < CLAIMING_STEPS_MAX);
            for entry in &next {
                if let Some(own) = self.entry_mut(entry.number) {
                    *own = *entry;
                }
            }
            self.publish()?;
            if next.is_empty() {
                // Members of two control groups can each think that the other may start. So a woken
                // member that still waits wakes nobody, or the two would wake each other for ever.
                if !was_woken || self.entries().any(Entry::is_holder) {
                    self.viewer.wake(&ledger, self.id, false);
                }
                return Ok(ledger);
            }
            entries = self.read()?;
        }
        unreachable!("without claims, the steps end")
    }

    /// Marks this member's entries that are missing from `entries`, the contents of the file, so
    /// that they are written again.
    fn notice_damage(&mut self, entries: &[Entry]) {
        let own = entries.iter().filter(|entry| entry.member == self.id);
        let found: BTreeSet<u64> = own.map(|entry| entry.number).collect();
        let missing = self.own.iter_mut().filter(|(number, _)| !found.contains(number));
        for (_, written) in missing.filter_map(|(_, own)| own.record.as_mut()) {
            *written = None;
        }
    }

    fn read(&mut self) -> io::Result<Vec<Entry>> {
        let last_waiting = self
            .entries()
            .filter(|entry| !entry.is_holder())
            .max_by_key(|entry| entry.rank())
            .copied();
        self.viewer.read(last_waiting.as_ref())
    }

    /// Builds a view of the ledger from the other members' `entries` as they were read, and this
    /// member's current entries.
    fn ledger(&self, mut entries: Vec<Entry>, readings: Readings) -> LedgerView {
        entries.retain(|entry| entry.member != self.id);
        entries.extend(self.entries());
        self.viewer.without_absent(entries, readings)
    }

    /// Opens the ledger and locks a record for each entry. Creates a new ledger if the file has
    /// been removed.
    fn lock_records(&mut self) -> io::Result<()> {
        let mut is_new = false;
        'open: loop {
            let store = match self.viewer.store.take().filter(|store| !store.is_gone()) {
                Some(store) => store,
                None => {
                    self.own.values_mut().for_each(|own| own.record = None);
                    (self.doorbell, is_new) = (None, true);
                    LedgerStore::open(&self.viewer.settings().directory)?
                }
            };
            let store = self.viewer.store.insert(store);
            for own in self.own.values_mut().filter(|own| own.record.is_none()) {
                let Some(slot) = store.take()? else { continue 'open };
                own.record = Some((slot, None));
            }
            if is_new {
                // Without the label, other members show only the numbers of the entry.
                let _ = label::write(store, self.id, MemberFile::Label, &self.label);
            }
            return Ok(());
        }
    }

    /// Opens the mirror, or reopens it if its file has been removed. Only a command that is large,
    /// long or uses a resource creates the mirror.
    fn join_mirror(&mut self) {
        if self.viewer.mirror.as_ref().is_some_and(|mirror| !mirror.store.is_gone()) {
            return;
        }
        let matters = |entry: &Entry| {
            entry.need_bytes >= MIRRORED_BYTES_MIN
                || !entry.uses.is_empty()
                || now() > entry.arrived + MIRRORED_AFTER
        };
        let creates = self.entries().any(matters);
        self.viewer.open_mirror(creates);
        if let Some(mirror) = &self.viewer.mirror {
            let _ = label::write(&mirror.store, self.id, MemberFile::Label, &self.label);
            self.doorbell = None;
        }
    }

    /// Writes the entries that have changed. The member has a doorbell while one of its commands
    /// waits.
    fn publish(&mut self) -> io::Result<()> {
        let Some(store) = &self.viewer.store else { return Ok(()) };
        if self.doorbell.is_none() && self.entries().any(|entry| !entry.is_holder()) {
            let mirror = self.viewer.mirror.as_ref().map(|mirror| &mirror.store);
            self.doorbell = Some(Doorbell::install(store, mirror, self.id)?);
        }
        for OwnEntry { entry, record, .. } in self.own.values_mut() {
            if let Some((slot, written)) =
                record.as_mut().filter(|(_, written)| *written != Some(*entry))
            {
                store.write(*slot, entry)?;
                *written = Some(*entry);
            }
        }
        if let Some(mirror) = &mut self.viewer.mirror
            && self.own.values().any(|own| mirror.write(&own.entry).is_err())
        {
            self.viewer.close_mirror();
        }
        if !self
            .entries()
            .any(|entry| matches!(entry.state, EntryState::Waiting | EntryState::Claiming))
        {
            self.doorbell = None;
        }
        Ok(())
    }

    /// Sleeps until this member is woken, the member ahead leaves, or its next poll is due; at most
    /// for `timeout`.
    pub fn wait(&self, ledger: LedgerView, timeout: Duration) {
        let Some(doorbell) = &self.doorbell else { return };
        let ahead: Vec<&Entry> =
            ledger.waiters().take_while(|entry| entry.member != self.id).collect();
        // Each member watches the nearest living member ahead of it, so it notices at once when it
        // moves up.
        let door = ahead.iter().rev().find_map(|entry| self.viewer.door(entry.member));
        let position =
            if door.is_some() { u32::try_from(ahead.len()).unwrap_or(u32::MAX) } else { 1 };
        // Free the view before sleeping, because it may be large and the wait may be long.
        drop(ledger);
        doorbell.wait(
            door.as_ref(),
            POLL_EVERY.saturating_mul(position.saturating_pow(2)).min(timeout),
        );
    }

    /// Creates the named pipe for a jobserver, which is removed with the member. Returns its path
    /// as well.
    ///
    /// # Errors
    /// If the ledger cannot be opened, or the system refuses.
    pub fn create_jobserver(&mut self) -> io::Result<(File, PathBuf)> {
        self.lock_records()?;
        let store = self.viewer.store.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let pipe = store.create_pipe(self.id, MemberFile::Jobserver)?;
        Ok((pipe, store.public_path(self.id, MemberFile::Jobserver)))
    }
}
