//! A simulated disk in memory that distinguishes durable from cached data. A test can cut the power
//! at any call and inspect the result.
//!
//! After a power failure, each sector of 512 bytes has any of its contents since the last sync of
//! the file, independently of the others. Names changed since the last sync of the directory may be
//! old or new.
#![cfg_attr(fuzzing, allow(dead_code, reason = "the fuzz target cuts no power"))]

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[cfg(test)]
use fastrand::Rng;

use super::{Disk, DiskFile, FileLock, LockError};

const SECTOR_BYTES: usize = 512;

/// A disk in memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    files: Vec<Content>,
    /// The file number of each name.
    names: BTreeMap<PathBuf, usize>,
    names_on_medium: BTreeMap<PathBuf, usize>,
    /// The changes of file names since the last sync of the directory.
    renamed: Vec<Renamed>,
    faults: Faults,
    /// The number of syncs so far.
    syncs: usize,
}

/// The faults to simulate.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Faults {
    /// After this many calls, all fail.
    pub(crate) power_lasts_calls: Option<usize>,
    /// No file can grow.
    pub(crate) is_full: bool,
    /// Written data does not reach the medium; the next sync reports that, later ones do not.
    pub(crate) sync_fails: bool,
    pub(crate) write_fails: bool,
    /// All changes fail.
    pub(crate) is_read_only: bool,
}

/// A removed name and a new one.
#[derive(Debug, Clone)]
struct Renamed {
    from: Option<PathBuf>,
    to: Option<(PathBuf, usize)>,
}

#[derive(Debug, Default, Clone)]
struct Content {
    now: Vec<u8>,
    on_medium: Vec<u8>,
    /// The changes since the last sync.
    changes: Vec<Change>,
    /// The length up to which the file can grow on a full disk.
    reserved: usize,
}

#[derive(Debug, Clone)]
enum Change {
    Write { bytes: Vec<u8>, offset: usize },
    Length(usize),
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Length(len) => content.resize(*len, 0),
            Self::Write { bytes, offset } => {
                let end = offset + bytes.len();
                content.resize(content.len().max(end), 0);
                content[*offset..end].copy_from_slice(bytes);
            }
        }
    }
}

impl Content {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.now);
        self.changes.push(change);
    }

    /// The content after each change.
    fn versions(&self) -> Vec<Vec<u8>> {
        let mut versions = vec![self.on_medium.clone()];
        for change in &self.changes {
            let mut next = versions[versions.len() - 1].clone();
            change.apply(&mut next);
            versions.push(next);
        }
        versions
    }

    #[cfg(test)]
    fn after_power_cut(&self, random: &mut Rng) -> Vec<u8> {
        let versions = self.versions();
        let mode = random.usize(..4);
        let common = random.usize(..versions.len());
        let mut pick = || match mode {
            0 => &versions[0],
            1 => &versions[versions.len() - 1],
            2 => &versions[common],
            _ => &versions[random.usize(..versions.len())],
        };
        let mut image = vec![0; pick().len()];
        for (number, sector) in image.chunks_mut(SECTOR_BYTES).enumerate() {
            let version = pick().get(number * SECTOR_BYTES..).unwrap_or_default();
            let len = version.len().min(sector.len());
            sector[..len].copy_from_slice(&version[..len]);
        }
        image
    }
}

impl SimulatedDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// The number of syncs so far.
    pub(crate) fn syncs(&self) -> usize {
        self.state().syncs
    }

    /// A possible state after a power failure, on a disk without faults.
    #[cfg(test)]
    pub(crate) fn after_power_cut(&self, random: &mut Rng) -> Self {
        let state = self.state();
        let mut names = state.names_on_medium.clone();
        let is_in_order = random.usize(..2) == 0;
        let until = random.usize(..state.renamed.len() + 1);
        for (number, renamed) in state.renamed.iter().enumerate() {
            if if is_in_order { number < until } else { random.usize(..2) == 0 } {
                renamed.apply(&mut names);
            }
        }
        let content = |file: &Content| file.after_power_cut(random);
        Self::with(state.files.iter().map(content).collect(), names)
    }

    /// A copy of the current files, all durable.
    pub(crate) fn copy(&self) -> Self {
        let state = self.state();
        Self::with(state.files.iter().map(|file| file.now.clone()).collect(), state.names.clone())
    }

    fn with(contents: Vec<Vec<u8>>, names: BTreeMap<PathBuf, usize>) -> Self {
        let file = |now: Vec<u8>| Content { on_medium: now.clone(), now, ..Content::default() };
        let files = contents.into_iter().map(file).collect();
        let state =
            State { files, names: names.clone(), names_on_medium: names, ..State::default() };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// All files, sorted by name.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.state().names.keys().cloned().collect()
    }

    /// Corrupts the content of a file.
    pub(crate) fn tamper(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let number = state.names[path];
        let file = &mut state.files[number];
        change(&mut file.now);
        file.on_medium = file.now.clone();
    }

    /// Copies a file from another disk.
    pub(crate) fn adopt(&self, other: &Self, path: &Path) {
        let content = {
            let other = other.state();
            other.files[other.names[path]].clone()
        };
        let mut state = self.state();
        state.files.push(content);
        let number = state.files.len() - 1;
        state.names.insert(path.to_path_buf(), number);
    }

    /// Makes the names durable, whatever the faults are.
    #[cfg(feature = "cluster")]
    pub(crate) fn settle_names(&self) {
        let mut state = self.state();
        (state.names_on_medium, state.renamed) = (state.names.clone(), Vec::new());
    }

    /// Counts a call that changes something, and fails if the power is off.
    fn changing(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        match &mut state.faults.power_lasts_calls {
            Some(0) => return Err(io::Error::other("the power is gone")),
            Some(calls) => *calls -= 1,
            None => {}
        }
        if state.faults.is_read_only {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(state)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let state = self.state();
        let number = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(SimulatedFile { disk: self.clone(), number }))
    }
}

impl Renamed {
    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        if let Some(from) = &self.from {
            names.remove(from);
        }
        names.extend(self.to.clone());
    }
}

impl State {
    fn rename(&mut self, renamed: Renamed) {
        renamed.apply(&mut self.names);
        self.renamed.push(renamed);
    }
}

impl Disk for SimulatedDisk {
    #[cfg(feature = "cluster")]
    fn born(&self, file: &Path, _link: &Path) -> Option<u64> {
        self.state().names.get(file).map(|number| *number as u64)
    }

    fn create_dir(&self, _path: &Path) -> io::Result<()> {
        self.changing().map(drop)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let state = self.state();
        let here = state.names.keys().filter(|path| path.parent() == Some(directory));
        Ok(here.filter_map(|path| path.file_name()?.to_str().map(String::from)).collect())
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.changing()?;
        // A truncated file is a new one here, because its old content may come back after a power
        // failure.
        state.files.push(Content::default());
        let to = Some((path.to_path_buf(), state.files.len() - 1));
        state.rename(Renamed { from: None, to });
        drop(state);
        self.open(path)
    }

    fn open_to_read(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(path)
    }

    fn open_to_write(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.changing()?;
        let number = *state.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        let to = Some((to.to_path_buf(), number));
        state.rename(Renamed { from: Some(from.to_path_buf()), to });
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.changing()?;
        state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        state.rename(Renamed { from: Some(path.to_path_buf()), to: None });
        Ok(())
    }

    fn sync_dir(&self, _directory: &Path) -> io::Result<()> {
        let mut state = self.changing()?;
        state.names_on_medium = state.names.clone();
        state.renamed.clear();
        state.syncs += 1;
        Ok(())
    }

    fn lock(&self, _path: &Path) -> Result<FileLock, LockError> {
        self.changing().map(|_| FileLock::none()).map_err(LockError::Io)
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    number: usize,
}

impl SimulatedFile {
    fn change(&self, change: Change) -> io::Result<()> {
        let mut state = self.disk.changing()?;
        if state.faults.write_fails {
            return Err(io::Error::other("the medium is damaged"));
        }
        let is_full = state.faults.is_full;
        let file = &mut state.files[self.number];
        if let Change::Write { bytes, offset } = &change
            && is_full
            && offset + bytes.len() > file.now.len().max(file.reserved)
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.change(change);
        Ok(())
    }
}

impl DiskFile for SimulatedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.state().files[self.number].now.len() as u64)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let state = self.disk.state();
        let content = state.files[self.number].now.get(offset as usize..).unwrap_or_default();
        let len = content.len().min(bytes.len());
        bytes[..len].copy_from_slice(&content[..len]);
        Ok(len)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.change(Change::Write { bytes: bytes.to_vec(), offset: offset as usize })
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        let mut state = self.disk.changing()?;
        if state.faults.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.files[self.number].reserved = len as usize;
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(Change::Length(len as usize))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.changing()?;
        state.syncs += 1;
        let has_failed = state.faults.sync_fails;
        let file = &mut state.files[self.number];
        let changes = std::mem::take(&mut file.changes);
        if has_failed {
            return Err(io::Error::other("the medium is damaged"));
        }
        // After a failed sync, the system treats lost pages as clean, so they are never written.
        changes.iter().for_each(|change| change.apply(&mut file.on_medium));
        Ok(())
    }

    fn forget(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        let file = &mut state.files[self.number];
        file.now = file.on_medium.clone();
        file.changes.iter().for_each(|change| change.apply(&mut file.now));
        Ok(())
    }
}
