//! Records the series of a running process.
//!
//! A process may be killed after any store, so the order of operations matters:
//! - a page is assigned to a group before a thread stores in it;
//! - the previous values of a resumed series are stored in its cells before the record that points
//!   to those cells is written, and the values remain in the series file until then;
//! - a series is recorded as removed before its cells are cleared, and therefore before another
//!   series uses them.
//!
//! If a record cannot be written, one store marks the file as void, because it would be wrong from
//! then on. The mapped pages stay in use as memory, and nothing more is written.
//!
//! A collector that is [flushed](super::flusher) applies the same records to an inventory in
//! memory, and has its cells on the heap. So only a flush touches the disk.
//!
//! Lock order: the table of a family, then its group, then the lock in here. Cells on the heap
//! never take the lock in here, so a flush may read them under it.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use super::cells_file::CellsFile;
use super::inventory::Inventory;
use super::layout;
use super::record::{ResumeRecord, ValuesAt};
use super::series_file::SeriesFile;
use crate::cells::{Backing, Cells, ChunkRef, Slot};
use crate::definition::SeriesType;
use crate::sync::{Mutex, MutexGuard, lock};

/// The minimum size of the records before they are compacted.
const REWRITE_BYTES_MIN: u64 = 1 << 20;

/// Stores the cells of a collector in a directory.
#[derive(Debug)]
pub(crate) struct PersistentCells {
    directory: PathBuf,
    /// How often a write to the journal, a flush or the allocation of a page has failed.
    failures: AtomicU64,
    /// Held while a page of an exponential series is created.
    making: Mutex<()>,
    journal: Mutex<Journal>,
}

#[derive(Debug)]
struct Journal {
    storage: Storage,
    families: HashMap<String, Family>,
    next_family: u32,
    next_series: u64,
    /// Recovered series that have not been registered yet, by family and labels.
    recovered: HashMap<u32, HashMap<String, RecoveredSeries>>,
    /// Since when recovered series are unused, if an earlier process has recorded that; by ID.
    unused_since_ms: HashMap<u64, u64>,
    /// The lock of the directory; released when the collector is dropped.
    lock: Option<File>,
}

/// Where the records go.
#[derive(Debug)]
pub(super) enum Storage {
    Files(Files),
    Memory(Inventory),
    /// Nowhere, after a failed write has made the files void.
    Void,
}

#[derive(Debug)]
pub(super) struct Files {
    series: SeriesFile,
    cells: CellsFile,
    /// The size at which the records are next compacted.
    rewrite_at: u64,
}

#[derive(Debug)]
struct Family {
    id: u32,
    layout: Vec<u8>,
}

/// The recovered values of a series.
#[derive(Debug)]
pub(super) struct RecoveredSeries {
    pub(super) id: u64,
    pub(super) created_ms: u64,
    /// Values by block key.
    pub(super) blocks: Vec<(u32, Vec<u64>)>,
}

/// The result of `take` for a series that is being registered: the ID of its family, and its
/// recovered values, if any.
#[derive(Debug)]
pub(super) struct Taken {
    family: u32,
    pub(super) recovered: Option<RecoveredSeries>,
}

impl PersistentCells {
    /// `inventory` describes what `storage` contains, and must not refer to cells.
    pub(super) fn new(
        directory: PathBuf,
        inventory: Inventory,
        storage: Storage,
        lock: File,
    ) -> Self {
        let mut families = HashMap::new();
        let mut recovered: HashMap<u32, HashMap<String, RecoveredSeries>> = HashMap::new();
        let next_family = inventory.families.keys().last().map_or(0, |id| id + 1);
        let next_series = inventory.series.keys().last().map_or(0, |id| id + 1);
        for (id, family) in inventory.families {
            families.insert(family.name, Family { id, layout: family.layout });
        }
        let mut unused_since_ms = HashMap::new();
        for (id, series) in inventory.series {
            unused_since_ms.extend(series.unused_since_ms.map(|since_ms| (id, since_ms)));
            let numbers = |(key, place)| match place {
                ValuesAt::Here(cells) => Some((key, cells)),
                ValuesAt::Slot(_) => None,
            };
            let blocks = series.blocks.into_iter().filter_map(numbers).collect();
            let left = RecoveredSeries { id, created_ms: series.created_ms, blocks };
            recovered.entry(series.family).or_default().insert(series.text, left);
        }
        let lock = Some(lock);
        let journal = Journal {
            storage,
            families,
            next_family,
            next_series,
            recovered,
            unused_since_ms,
            lock,
        };
        Self {
            directory,
            failures: AtomicU64::new(0),
            making: Mutex::new(()),
            journal: Mutex::new(journal),
        }
    }

    /// Called when the collector is dropped. Unlocks the directory for the next collector. Threads
    /// that still own chunks keep those chunks and the files alive.
    pub(crate) fn end(&self) {
        lock(&self.journal).lock = None;
    }

    /// Makes all further writes fail as on a full disk.
    #[cfg(test)]
    #[cfg(not(any(loom, miri)))]
    pub(super) fn fill_up(&self) {
        if let Storage::Files(Files { series, cells, .. }) = &mut lock(&self.journal).storage {
            series.fill_up();
            cells.fill_up();
        }
    }

    /// How often a write to the journal, a flush or the allocation of a page has failed.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    pub(super) fn count_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether the cells belong on the heap, from where they are flushed.
    pub(crate) fn is_flushed(&self) -> bool {
        matches!(lock(&self.journal).storage, Storage::Memory(_))
    }

    /// All series with their current values, if they are flushed. The lock keeps a series from
    /// being removed, and its cells from being reused, while they are read.
    pub(super) fn with_values(&self, cells: &Cells) -> Option<Inventory> {
        match &lock(&self.journal).storage {
            Storage::Memory(inventory) => Some(inventory.with_values(cells)),
            Storage::Files(_) | Storage::Void => None,
        }
    }

    /// The lock to hold while a page of a series is created and recorded, so that the recorded page
    /// is the one in use.
    pub(super) fn making(&self) -> MutexGuard<'_, ()> {
        lock(&self.making)
    }

    /// Whether a family of this name and shape is stored.
    pub(crate) fn has_family(&self, name: &str, shape: &SeriesType) -> bool {
        lock(&self.journal).families.get(name).is_some_and(|own| own.layout == layout::of(shape))
    }

    /// The labels of the recovered series of a family, in order of their creation.
    pub(super) fn recovered(&self, name: &str, layout: &[u8]) -> Vec<String> {
        let journal = lock(&self.journal);
        let family = journal.families.get(name).filter(|own| own.layout == layout);
        let series = family.and_then(|family| journal.recovered.get(&family.id));
        let mut series: Vec<_> = series.into_iter().flatten().collect();
        series.sort_unstable_by_key(|(_, series)| series.id);
        series.into_iter().map(|(text, _)| text.clone()).collect()
    }

    /// Takes the recovered values of a series. The caller stores them in the cells and then calls
    /// [`enrol`](Self::enrol).
    pub(super) fn take(&self, name: &str, layout: &[u8], text: &str) -> Taken {
        let mut journal = lock(&self.journal);
        let family = self.family(&mut journal, name, layout);
        let recovered = journal.recovered.get_mut(&family).and_then(|left| left.remove(text));
        Taken { family, recovered }
    }

    /// The number of a family, which is recorded if it is new.
    fn family(&self, journal: &mut Journal, name: &str, layout: &[u8]) -> u32 {
        if let Some(family) = journal.families.get(name).filter(|own| own.layout == layout) {
            return family.id;
        }
        let id = journal.next_family;
        journal.next_family += 1;
        let name = name.to_owned();
        let layout = layout.to_vec();
        let old = journal.families.insert(name.clone(), Family { id, layout: layout.clone() });
        if let Some(old) = old {
            journal.recovered.remove(&old.id);
        }
        self.append(journal, &[ResumeRecord::Family { id, name, layout }]);
        id
    }

    /// Records the cells of a series; returns the number of the series.
    pub(super) fn enrol(
        &self,
        taken: &Taken,
        text: &str,
        created_ms: u64,
        places: impl IntoIterator<Item = (u32, Slot)>,
    ) -> u64 {
        let mut journal = lock(&self.journal);
        let mut records = Vec::new();
        let id = if let Some(recovered) = &taken.recovered {
            recovered.id
        } else {
            let id = journal.next_series;
            journal.next_series += 1;
            let family = taken.family;
            let text = text.to_owned();
            records.push(ResumeRecord::Series { id, family, created_ms, text });
            id
        };
        records.extend(places.into_iter().map(|(key, slot)| block(id, key, slot)));
        self.append(&mut journal, &records);
        id
    }

    /// Records the position of another block of a series.
    pub(super) fn add_block(&self, series: u64, key: u32, slot: Slot) {
        self.append(&mut lock(&self.journal), &[block(series, key, slot)]);
    }

    /// Records that a recovered series is unused, and returns since when.
    pub(super) fn unused(&self, series: u64, now_ms: u64) -> u64 {
        let mut journal = lock(&self.journal);
        journal.unused_since_ms.remove(&series).unwrap_or_else(|| {
            self.append(&mut journal, &[ResumeRecord::Unused { series, since_ms: now_ms }]);
            now_ms
        })
    }

    /// Records that a recovered series is in use again.
    pub(super) fn used(&self, series: u64) {
        self.append(&mut lock(&self.journal), &[ResumeRecord::Used { series }]);
    }

    /// Records that a series was removed.
    pub(super) fn gone(&self, series: u64) {
        self.append(&mut lock(&self.journal), &[ResumeRecord::Gone { series }]);
    }

    fn append(&self, journal: &mut Journal, records: &[ResumeRecord]) {
        if records.is_empty() {
            return;
        }
        match &mut journal.storage {
            Storage::Memory(inventory) => {
                records.iter().for_each(|own| inventory.apply(own.clone()))
            }
            Storage::Files(files) => {
                let mut bytes = Vec::new();
                records.iter().for_each(|record| record.write(&mut bytes));
                if files.append(&self.directory, &bytes).is_err() {
                    self.give_up(journal);
                }
            }
            Storage::Void => self.count_failure(),
        }
    }

    /// Stops recording after a failure, and counts that failure. The file is marked as void, so
    /// that the next process starts from zero.
    fn give_up(&self, journal: &mut Journal) {
        if let Storage::Files(Files { series, .. }) =
            std::mem::replace(&mut journal.storage, Storage::Void)
        {
            series.make_void();
        }
        self.count_failure();
    }
}

impl Files {
    pub(super) fn new(series: SeriesFile, cells: CellsFile) -> Self {
        Self { rewrite_at: rewrite_at(series.length()), series, cells }
    }

    fn append(&mut self, directory: &Path, records: &[u8]) -> io::Result<()> {
        self.series.append(records)?;
        if self.series.length() >= self.rewrite_at {
            // If there is no space for the rewritten file, records are still appended to the old
            // file.
            let _rewritten = self.rewrite(directory);
            self.rewrite_at = rewrite_at(self.series.length());
        }
        Ok(())
    }

    /// Writes a new file without obsolete records.
    fn rewrite(&mut self, directory: &Path) -> io::Result<()> {
        let inventory = Inventory::read(&self.series.records()?).map_err(io::Error::other)?;
        self.series.replace(directory, &inventory.write())
    }
}

impl Backing for PersistentCells {
    fn chunk(&self, group: u32) -> Option<ChunkRef> {
        let mut journal = lock(&self.journal);
        let page = match &mut journal.storage {
            Storage::Files(files) => Some(files.cells.page()),
            Storage::Memory(_) | Storage::Void => None,
        };
        let Some(Ok((page, chunk))) = page else {
            self.give_up(&mut journal);
            return None;
        };
        self.append(&mut journal, &[ResumeRecord::Page { page, group }]);
        Some(chunk)
    }
}

fn block(series: u64, key: u32, slot: Slot) -> ResumeRecord {
    ResumeRecord::Block { series, key, place: ValuesAt::Slot(slot.to_raw()) }
}

fn rewrite_at(length: u64) -> u64 {
    2 * length + REWRITE_BYTES_MIN
}
