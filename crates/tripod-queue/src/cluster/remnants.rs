//! Reads the state of a member that is not running from the intact files in its folder, and reports
//! the damage. It changes nothing.
//!
//! The state is a snapshot and the entries after it, up to the first missing entry, on which the
//! later ones depend. Files that an earlier start has set aside are read too, since that start may
//! never have found a leader to replace them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;

use super::host::Host;
use super::image::{self, Image};
use super::machine::{ClusterState, Operation, Round};
use super::marks::MarksFile;
use super::raft::{Entry, LogId, parse};
use super::{confirmed, ownership, store};
use crate::applier::Applier;
use crate::codec::Decode;
use crate::shared::Engine;
use crate::snapshot::{self, SnapshotError, SnapshotReader};
use crate::{TaskId, log};

/// What is wrong with the files of a member, in phrases for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// The files that are damaged or missing.
    pub damage: Vec<String>,
    /// The data that the member had, and that the intact files lack.
    pub losses: Vec<String>,
}

impl Findings {
    /// Reads all files of the member in a directory.
    ///
    /// # Errors
    /// If the files cannot be read, or were written by a newer version.
    pub fn of(directory: &Path) -> io::Result<Self> {
        Ok(Remnants::read(&Host::real(directory))?.findings)
    }

    /// Returns whether all is well.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.damage.is_empty() && self.losses.is_empty()
    }
}

#[derive(Debug, Default)]
pub(super) struct Remnants {
    pub(super) image: Image,
    pub(super) findings: Findings,
    /// The index of the last entry that any file mentions.
    pub(super) end: u64,
    /// Whether the image lacks parts of its snapshot, so that replayed entries may have other
    /// effects than they had originally.
    is_partial: bool,
}

type Entries = BTreeMap<u64, Entry>;

impl Remnants {
    pub(super) fn read(host: &Host) -> io::Result<Self> {
        let mut remnants = Self::default();
        remnants.read_marks(host);
        let entries = remnants.read_log(host)?;
        let after = remnants.read_snapshot(host, &entries)?;
        let reached = remnants.replay(host, entries, after)?;
        if reached < remnants.end {
            let first = reached + 1;
            let last = remnants.end;
            let id = remnants.image.table.last_id();
            remnants.findings.losses.push(format!(
                "entries {first} to {last}, with their changes and all tasks with an ID above {id}"
            ));
        }
        Ok(remnants)
    }

    fn read_marks(&mut self, host: &Host) {
        let promises = confirmed::peek(host);
        self.end = promises.and_then(|promises| promises.last).map_or(0, |id| id.index);
        let Some((known, has_confirmed)) = MarksFile::peek(host) else {
            let text = format!(
                "the file of the vote in {} is damaged or gone, so nothing shows whether the log has lost its end",
                host.folder.display()
            );
            return self.findings.damage.push(text);
        };
        if has_confirmed && promises.is_none() {
            let file = host.folder.join("confirmed");
            self.findings.damage.push(format!("{} is damaged or gone", file.display()));
        }
        self.end = self.end.max(known.map_or(0, |id| id.index));
    }

    fn read_log(&mut self, host: &Host) -> io::Result<Entries> {
        let mut entries = Entries::new();
        let damage = log::salvage(&*host.disk, &host.folder, &mut |_, bytes| {
            let entry: Entry = parse("an entry of the log", bytes)?;
            entries.insert(entry.log_id.index, entry);
            Ok(())
        });
        if let Some(damage) = damage.map_err(store::plain)? {
            self.end = self.end.max(damage.index - 1);
            self.note_damage(&damage.file, damage.offset);
        }
        for entry in read_set_aside(host)?.into_values() {
            // Use the entry only if it continues the log. Otherwise a later leader has replaced it.
            let before = entries.range(..entry.log_id.index).next_back();
            if before.is_none_or(|(_, before)| before.log_id < entry.log_id) {
                entries.entry(entry.log_id.index).or_insert(entry);
            }
        }
        self.end = self.end.max(entries.keys().next_back().copied().unwrap_or(0));
        Ok(entries)
    }

    /// Loads the snapshot from which the most can be recovered, and returns its index.
    fn read_snapshot(&mut self, host: &Host, entries: &Entries) -> io::Result<u64> {
        let indices = snapshot::indices(&*host.disk, &host.folder)?;
        let mut intact = None;
        for &index in &indices {
            match SnapshotReader::at(&*host.disk, &host.folder, index) {
                Ok(reader) => intact = intact.or(Some(reader)),
                Err(SnapshotError::Damaged { file, offset, .. }) => self.note_damage(&file, offset),
                Err(error @ SnapshotError::Io { .. }) => {
                    self.findings.damage.push(error.to_string())
                }
                Err(error) => return Err(image::plain(error)),
            }
        }
        let names = host.disk.list(&host.folder)?;
        let numbered = names.iter().filter(|name| ownership::is_data(name)).filter_map(|name| {
            let index: u64 = name.strip_prefix("snapshot-")?.split('.').next()?.parse().ok()?;
            Some((index, name.ends_with(".tqs"), host.folder.join(name)))
        });
        let Some((newest, _, file)) = numbered.max() else {
            return Ok(self.lack_snapshot(host, entries));
        };
        self.end = self.end.max(newest);
        let has_gap = |own: &SnapshotReader| {
            (own.index() + 1..=newest).any(|index| !entries.contains_key(&index))
        };
        let blocks = if intact.as_ref().is_none_or(has_gap) {
            snapshot::salvage(&*host.disk, &file)
        } else {
            Vec::new()
        };
        // The second block of a snapshot holds the queues. If the newest snapshot has lost that
        // block, an older intact snapshot is worth more.
        if let Some(reader) = intact.filter(|_| !matches!(blocks.get(1), Some(Some(_)))) {
            let index = reader.index();
            self.image = Image::read(reader)?;
            return Ok(index);
        }
        self.load_parts(&blocks, newest)?;
        Ok(newest)
    }

    /// Records that the member has no snapshot, and returns the index before the first entry of the
    /// log.
    fn lack_snapshot(&mut self, host: &Host, entries: &Entries) -> u64 {
        let before = entries.keys().next().map_or(self.end, |first| first.saturating_sub(1));
        // A member that has just joined has nothing yet.
        if self.end > 0 {
            self.findings.damage.push(format!("{} has no snapshot", host.folder.display()));
            self.lose_table(before);
        }
        before
    }

    fn load_parts(&mut self, blocks: &[Option<Vec<u8>>], index: u64) -> io::Result<()> {
        self.is_partial = blocks.iter().any(Option::is_none);
        match blocks.first() {
            Some(Some(machine)) => self.image.load(machine)?,
            _ => self.image.blocks = 1,
        }
        let Some(Some(queues)) = blocks.get(1) else {
            self.lose_table(index);
            return Ok(());
        };
        self.image.load(queues)?;
        for (place, block) in blocks.iter().enumerate().skip(2) {
            if let Some(tasks) = block {
                self.image.load(tasks)?;
                continue;
            }
            let table = &self.image.table;
            let next = blocks[place..].iter().flatten().next();
            let next = next.and_then(|tasks| TaskId::decode(&mut &tasks[..]).ok());
            let first = table.highest_id() + 1;
            let last = next.map_or(table.last_id(), |id| id.get() - 1);
            if first <= last {
                self.findings.losses.push(format!("the tasks with IDs from {first} to {last}"));
            }
        }
        Ok(())
    }

    fn lose_table(&mut self, index: u64) {
        self.is_partial = true;
        let text = format!("all tasks, queues and schedules from before entry {}", index + 1);
        self.findings.losses.push(text);
    }

    /// Applies the entries that follow `after` without a gap, and returns the index of the last
    /// one.
    fn replay(&mut self, host: &Host, mut entries: Entries, after: u64) -> io::Result<u64> {
        let Image { mut machine, commands, table, .. } = std::mem::take(&mut self.image);
        let engine = Arc::new(Engine::new(table, commands, u64::MAX));
        let mut applier = Applier { engine, telemetry: None };
        let knows_machine = machine.meta.last_log_id.is_some();
        let mut differs = false;
        let mut reached = after;
        while let Some(entry) = entries.remove(&(reached + 1))
            && Some(entry.log_id) > machine.meta.last_log_id
        {
            if let EntryPayload::Normal(round) = &entry.payload {
                let round: Round = parse("an entry of the log", &round.0)?;
                if round.checksum != machine.checksum && !self.is_partial {
                    break;
                }
                differs |=
                    std::mem::replace(&mut machine.checksum, round.checksum) != round.checksum;
                if !knows_machine {
                    infer(&mut machine, &round);
                }
            }
            machine.apply(entry, &mut applier, host.session)?;
            reached += 1;
        }
        if differs {
            self.findings.losses.push(format!(
                "the exact effects of entries {} to {reached}: their tasks may be missing, have other IDs, or run again",
                after + 1
            ));
        }
        if reached > 0 {
            machine.meta.last_log_id.get_or_insert(LogId::new_term_index(0, reached));
        }
        let mut state = applier.engine.state();
        let commands = state.applied;
        let table = std::mem::take(&mut state.table);
        self.image = Image { machine, commands, table, ..Image::default() };
        Ok(reached)
    }

    fn note_damage(&mut self, file: &Path, offset: u64) {
        self.findings.damage.push(format!("{} is damaged at byte {offset}", file.display()));
    }
}

/// The entries of segments that were set aside. If several entries have the same index, the one
/// with the latest term wins.
fn read_set_aside(host: &Host) -> io::Result<Entries> {
    let mut entries = Entries::new();
    let is_aside = |name: &String| name.starts_with("log-") && name.contains(".tql.");
    for name in host.disk.list(&host.folder)?.into_iter().filter(is_aside) {
        let read = log::salvage_file(&*host.disk, &host.folder.join(name), &mut |_, bytes| {
            let entry: Entry = parse("an entry of the log", bytes)?;
            if entries.get(&entry.log_id.index).is_none_or(|other| other.log_id < entry.log_id) {
                entries.insert(entry.log_id.index, entry);
            }
            Ok(())
        });
        read.map_err(store::plain)?;
    }
    Ok(entries)
}

/// Rebuilds parts of a lost `ClusterState` from a round: the last ticket of each proposing member,
/// and the earlier settings.
fn infer(machine: &mut ClusterState, round: &Round) {
    for proposal in &round.proposals {
        if machine.tickets.iter().all(|(member, _)| *member != proposal.member) {
            machine.tickets.push((proposal.member, proposal.after));
        }
        let mut operations = &proposal.operations[..];
        while machine.settings.is_empty()
            && let Ok(operation) = Operation::decode(&mut operations)
        {
            if let Operation::Settle { old, .. } = operation {
                machine.settings = old;
            }
        }
    }
}
