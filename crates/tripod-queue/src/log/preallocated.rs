//! Preallocated files for the next segments.
//!
//! Appending to a preallocated and zeroed file is 1.5 to 1.8 times as fast as growing one (measured
//! on ext4). So a background thread always prepares one file ahead, and the files of released
//! segments are reused. Each record is tied to the [key](super::record::SegmentKey) of its segment,
//! so the old records in a reused file cannot pass for new ones. The prepared file also [reserves
//! space](crate::room) for the log in case the disk fills up.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use crate::disk::Disk;

/// The maximum number of spare files that are kept ready to become segments. Further files are
/// removed, since a log rarely needs them.
const READY_MAX: usize = 4;

/// The number of bytes zeroed between two syncs of a new file. It bounds the data that a sync of
/// the log may have to wait for.
const ZERO_CHUNK_BYTES: usize = 1 << 20;

/// Prepares files, and holds the finished ones.
#[derive(Debug)]
pub(super) struct PreallocatedFiles {
    maker: Maker,
    ready: Vec<PathBuf>,
    /// The number of the next file.
    number: u64,
    preparing: Option<JoinHandle<io::Result<PathBuf>>>,
    /// Whether the disk had no room for a file when one was last wanted.
    lacks_room: bool,
    /// Whether the last attempt to prepare a file failed although the disk seemed to have room, as
    /// happens with a quota.
    has_failed: bool,
    /// Whether files are prepared ahead, on a background thread. If not, as in the simulation, a
    /// file is created when it is needed.
    in_background: bool,
}

/// Creates files.
#[derive(Debug, Clone)]
struct Maker {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// The length of a regular segment.
    segment_bytes: u64,
    /// Set when [`PreallocatedFiles`] is dropped, so that the background thread stops zeroing.
    is_cancelled: Arc<AtomicBool>,
}

impl PreallocatedFiles {
    /// Takes over the prepared files of `directory`, and removes unfinished ones.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        directory: &Path,
        segment_bytes: u64,
        in_background: bool,
    ) -> io::Result<Self> {
        let directory = directory.to_path_buf();
        let mut preallocated = Self {
            ready: Vec::new(),
            number: 0,
            preparing: None,
            lacks_room: false,
            has_failed: false,
            in_background,
            maker: Maker { disk, directory, segment_bytes, is_cancelled: Arc::default() },
        };
        let names = preallocated.maker.disk.list(&preallocated.maker.directory)?;
        for number in names.iter().filter_map(|name| number_of(name)) {
            preallocated.number = preallocated.number.max(number.saturating_add(1));
            preallocated.adopt(preallocated.maker.path(number))?;
        }
        Ok(preallocated)
    }

    fn adopt(&mut self, path: PathBuf) -> io::Result<()> {
        let len = self.maker.disk.open_to_read(&path)?.len()?;
        if len == self.maker.segment_bytes && self.ready.len() < READY_MAX {
            self.ready.push(path);
            return Ok(());
        }
        self.maker.disk.remove(&path)
    }

    /// Starts to prepare a file, if none is ready.
    pub(super) fn prepare(&mut self) {
        if !self.in_background || !self.ready.is_empty() || self.preparing.is_some() {
            return;
        }
        self.lacks_room = self.maker.check_room(self.maker.segment_bytes).is_err();
        if self.lacks_room {
            return;
        }
        let maker = self.maker.clone();
        let number = self.take_number();
        let thread = thread::Builder::new().name("log-spare".into());
        // If the thread cannot be created, the file is created when it is needed.
        self.preparing = thread.spawn(move || maker.make_regular(number)).ok();
    }

    /// Whether a spare file is ready or is expected soon. If none is ready, this also tries again
    /// to prepare one.
    pub(super) fn has_spare(&mut self) -> bool {
        if let Some(thread) = self.preparing.take_if(|thread| thread.is_finished()) {
            let made = thread.join().ok().and_then(Result::ok);
            self.has_failed = made.is_none();
            self.ready.extend(made);
        }
        self.prepare();
        !self.ready.is_empty() || !(self.lacks_room || self.has_failed)
    }

    pub(super) fn segment_bytes(&self) -> u64 {
        self.maker.segment_bytes
    }

    /// Removes all prepared files but one.
    pub(super) fn drop_surplus(&mut self) {
        for path in self.ready.drain(self.ready.len().min(1)..) {
            // If the removal fails, the next opening of the log takes the file over.
            let _ = self.maker.disk.remove(&path);
        }
    }

    /// Creates a smaller file, for a disk that has no room for a regular segment. The file takes
    /// half of the free space, but at most half a segment. Fails if that size is less than `bytes`.
    pub(super) fn take_smaller(&mut self, bytes: u64) -> io::Result<PathBuf> {
        let half_bytes = self.maker.free_bytes().unwrap_or(0).min(self.maker.segment_bytes) / 2;
        if half_bytes < bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let number = self.take_number();
        self.maker.make(number, half_bytes, true)
    }

    /// Returns a file with space for `bytes`; waits for it if necessary.
    pub(super) fn take(&mut self, bytes: u64) -> io::Result<PathBuf> {
        if bytes > self.maker.segment_bytes {
            self.maker.check_room(bytes)?;
            let number = self.take_number();
            return self.maker.make(number, bytes, false);
        }
        if let Some(path) = self.ready.pop() {
            return Ok(path);
        }
        match self.preparing.take().map(JoinHandle::join) {
            Some(Ok(Ok(path))) => Ok(path),
            // Try again on this thread. The cause of an earlier failure may be gone, for example
            // because there is free space again.
            _ => {
                let number = self.take_number();
                self.maker.make_regular(number)
            }
        }
    }

    /// Reuses the file of a released segment, or removes it.
    pub(super) fn recycle(&mut self, path: &Path, file_bytes: u64) -> io::Result<()> {
        let disk = self.maker.disk.clone();
        if file_bytes != self.maker.segment_bytes || self.ready.len() >= READY_MAX {
            disk.remove(path)?;
        } else {
            let number = self.take_number();
            let spare = self.maker.path(number);
            disk.rename(path, &spare)?;
            self.ready.push(spare);
        }
        // Sync before the file is overwritten and before the next segment is released, so that the
        // remaining segments have no gaps.
        disk.sync_dir(&self.maker.directory)
    }

    fn take_number(&mut self) -> u64 {
        self.number += 1;
        self.number - 1
    }
}

impl Drop for PreallocatedFiles {
    fn drop(&mut self) {
        self.maker.is_cancelled.store(true, Ordering::SeqCst);
        if let Some(thread) = self.preparing.take() {
            // The result can be ignored: the next opening checks the file.
            let _ = thread.join();
        }
    }
}

impl Maker {
    fn make_regular(&self, number: u64) -> io::Result<PathBuf> {
        self.check_room(self.segment_bytes)?;
        self.make(number, self.segment_bytes, true)
    }

    fn free_bytes(&self) -> Option<u64> {
        Some(self.disk.capacity(&self.directory)?.free_bytes)
    }

    /// Fails unless a file of `bytes` would leave half a segment free, for a snapshot and for the
    /// small files of the directory.
    fn check_room(&self, bytes: u64) -> io::Result<()> {
        match self.free_bytes() {
            Some(free_bytes) if free_bytes < bytes + self.segment_bytes / 2 => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    /// Creates a file, and removes it again if there is not enough space.
    fn make(&self, number: u64, bytes: u64, is_zeroed: bool) -> io::Result<PathBuf> {
        let path = self.path(number);
        if let Err(error) = self.fill(&path, bytes, is_zeroed) {
            // If this fails too, the next opening removes the file.
            let _ = self.disk.remove(&path);
            return Err(error);
        }
        Ok(path)
    }

    /// Allocates a file and, if `is_zeroed`, fills it with zeros. The zeros extend the file, so its
    /// length shows whether it is finished.
    fn fill(&self, path: &Path, bytes: u64, is_zeroed: bool) -> io::Result<()> {
        let file = self.disk.create(path)?;
        file.reserve(bytes)?;
        if !is_zeroed {
            return Ok(());
        }
        let zeros = vec![0; ZERO_CHUNK_BYTES];
        let mut offset = 0;
        while offset < bytes {
            if self.is_cancelled.load(Ordering::SeqCst) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let part = (bytes - offset).min(ZERO_CHUNK_BYTES as u64);
            file.write_at(&zeros[..part as usize], offset)?;
            file.sync_data()?;
            offset += part;
        }
        Ok(())
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("spare-{number}.tql"))
    }
}

/// The number in the name of a preallocated file; `None` for other files.
fn number_of(name: &str) -> Option<u64> {
    let digits = name.strip_circumfix("spare-", ".tql")?;
    digits.parse().ok().filter(|number: &u64| number.to_string() == digits)
}
