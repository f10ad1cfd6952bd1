//! Opens a directory: reads the files of the previous process, combines them and writes new ones.
//!
//! The old files are only read until complete new ones replace them, so a process that is killed
//! here changes nothing.
//!
//! Counting starts from zero if the file is void, or if the boot, the version, an inode or the
//! constant labels differ. A flushed file needs neither its boot nor its inode. If a checksum is
//! wrong, a file is too short or missing, or cells overlap or contradict each other, the files are
//! also set aside, as `tripod-metrics.series.damaged` and `tripod-metrics.damaged-cells`.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use tripod_os::{disk, host};

use super::cells_file::{self, CellsFile};
use super::header::{Boot, HeaderPage, NoHeader, ResumeHeader, Values};
use super::inventory::{Inventory, Unusable};
use super::persistent::{Files, PersistentCells, Storage};
use super::series_file::{self, SeriesFile};
use super::{ResumeError, Resumed, Start, Survival};
use crate::cells::PAGE_BYTES;

const LOCK_NAME: &str = "tripod-metrics.lock";
const DAMAGED_SERIES_NAME: &str = "tripod-metrics.series.damaged";
const DAMAGED_CELLS_NAME: &str = "tripod-metrics.damaged-cells";

/// The data of the previous process.
pub(super) struct Found {
    pub(super) inventory: Inventory,
    pub(super) start: Start,
    /// The generation of the previous process, if its data is used; otherwise 0.
    generation: u64,
}

impl Found {
    fn nothing(start: Start) -> Self {
        Self { inventory: Inventory::default(), start, generation: 0 }
    }
}

/// The ID of the current boot.
pub(super) fn current_boot() -> Result<Boot, ResumeError> {
    let text = host::boot_id().map_err(failed("read", Path::new(host::BOOT_ID_SOURCE)))?;
    let unreadable = || io::Error::new(io::ErrorKind::InvalidData, "invalid boot ID");
    Boot::parse(&text).ok_or_else(|| failed("read", Path::new(host::BOOT_ID_SOURCE))(unreadable()))
}

/// Opens a directory, and creates it if necessary.
pub(super) fn open(
    directory: &Path,
    boot: Boot,
    constant: &str,
    survival: Survival,
) -> Result<(PersistentCells, Resumed), ResumeError> {
    // The process may change its working directory later.
    let directory = &std::path::absolute(directory).map_err(failed("find", directory))?;
    create(directory, survival)?;
    let lock = take_lock(directory)?;
    super::replacing::finish(
        &directory.join(series_file::NEW_NAME),
        &directory.join(series_file::NAME),
    );
    let Found { mut inventory, start, generation } = find(directory, boot, constant)?;
    inventory.constant = constant.to_owned();
    let old = cells_of(directory)?;
    let generation = old.last().map_or(0, |(generation, _)| *generation).max(generation) + 1;
    if let Start::Damaged { .. } = start {
        set_aside(directory, old.last().map(|(_, path)| path))?;
    }
    let storage = match survival {
        Survival::Crash => Storage::Files(create_files(directory, boot, generation, &inventory)?),
        Survival::Reboot => {
            series_file::write_flushed(directory, generation, Values::Flushed, &inventory.write())
                .map_err(failed("write", &directory.join(series_file::NAME)))?;
            Storage::Memory(inventory.clone())
        }
    };
    for (_, path) in old.iter().filter(|(_, path)| path.exists()) {
        match fs::remove_file(path) {
            // A thread of this process may still have the file mapped. The next start tries again.
            Err(_) if cfg!(windows) => {}
            removed => removed.map_err(failed("remove", path))?,
        }
    }
    let resumed = Resumed { series: inventory.series.len(), generation, start };
    Ok((PersistentCells::new(directory.to_owned(), inventory, storage, lock), resumed))
}

/// Creates the directory if it is missing, and checks that it is not open to every user.
fn create(directory: &Path, survival: Survival) -> Result<(), ResumeError> {
    let missing = directory.ancestors().take_while(|path| !path.exists()).count();
    let created = disk::private_directory().recursive(true).create(directory);
    created.map_err(failed("create", directory))?;
    if survival == Survival::Reboot {
        for parent in directory.ancestors().skip(1).take(missing) {
            disk::sync_directory(parent).map_err(failed("sync", parent))?;
        }
    }
    if disk::is_writable_by_all(&fs::metadata(directory).map_err(failed("read", directory))?) {
        return Err(ResumeError::Exposed { directory: directory.to_owned() });
    }
    Ok(())
}

/// Creates an empty cells file, and a series file that refers to it.
fn create_files(
    directory: &Path,
    boot: Boot,
    generation: u64,
    inventory: &Inventory,
) -> Result<Files, ResumeError> {
    let path = cells_path(directory, generation);
    let cells = CellsFile::create(&path).map_err(failed("create", &path))?;
    let cells_inode = cells.inode().map_err(failed("read", &path))?;
    let header =
        ResumeHeader { boot, generation, own_inode: 0, cells_inode, values: Values::Mapped };
    let series = SeriesFile::create(directory, header, &inventory.write())
        .map_err(failed("write", &directory.join(series_file::NAME)))?;
    Ok(Files::new(series, cells))
}

/// Locks the directory for this process.
fn take_lock(directory: &Path) -> Result<File, ResumeError> {
    let path = directory.join(LOCK_NAME);
    let mut options = File::options();
    let file = options.read(true).write(true).create(true).truncate(false).open(&path);
    let mut file = file.map_err(failed("open", &path))?;
    match lock_with_retries(&file) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            let read = file.read_to_string(&mut text).ok();
            let process = read.and_then(|_| text.trim().parse().ok());
            return Err(ResumeError::InUse { directory: directory.to_owned(), process });
        }
        Err(TryLockError::Error(error)) => return Err(failed("lock", &path)(error)),
    }
    let named = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    named.map_err(failed("write", &path))?;
    Ok(file)
}

/// Locks a file. A process that was killed holds its locks for as long as the kernel needs to free
/// its memory, so this waits for up to a second.
fn lock_with_retries(file: &File) -> Result<(), TryLockError> {
    for _ in 0..100 {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => thread::sleep(Duration::from_millis(10)),
            outcome => return outcome,
        }
    }
    file.try_lock()
}

/// Reads the files of the previous process. Data that may be wrong or outdated is discarded.
pub(super) fn find(directory: &Path, boot: Boot, constant: &str) -> Result<Found, ResumeError> {
    let path = directory.join(series_file::NAME);
    let Some((bytes, inode)) = series_file::read(&path).map_err(failed("read", &path))? else {
        return Ok(Found::nothing(Start::First));
    };
    let page = match HeaderPage::read(&bytes) {
        Ok(page) => page,
        Err(NoHeader::Version(version)) => {
            return Ok(Found::nothing(Start::OtherVersion { version }));
        }
        Err(NoHeader::Damaged) => return Ok(damaged(directory, "its header is damaged")),
    };
    let HeaderPage { header, end, is_void } = page;
    let is_mapped = header.values == Values::Mapped;
    if is_mapped && header.boot != boot {
        return Ok(Found::nothing(Start::Rebooted));
    }
    if is_void {
        return Ok(Found::nothing(Start::GivenUp));
    }
    if is_mapped && header.own_inode != inode {
        return Ok(Found::nothing(Start::Copied));
    }
    let Some(records) = usize::try_from(end).ok().and_then(|end| bytes.get(PAGE_BYTES..end)) else {
        return Ok(damaged(directory, "it ends too early"));
    };
    settle(directory, header, records, constant)
}

/// Reads the records of the series file, and fills in their values from the cells file.
fn settle(
    directory: &Path,
    header: ResumeHeader,
    records: &[u8],
    constant: &str,
) -> Result<Found, ResumeError> {
    let path = cells_path(directory, header.generation);
    let cells = match (header.values == Values::Mapped).then(|| File::open(&path)).transpose() {
        Ok(cells) => cells,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(damaged(directory, "its cells file is missing"));
        }
        Err(error) => return Err(failed("open", &path)(error)),
    };
    if let Some(cells) = &cells
        && disk::inode(cells).map_err(failed("read", &path))? != header.cells_inode
    {
        return Ok(Found::nothing(Start::Copied));
    }
    let settled = Inventory::read(records).and_then(|mut inventory| {
        let is_same = inventory.constant == constant;
        inventory.settle(|page| {
            cells_file::read_page(cells.as_ref().ok_or(io::ErrorKind::UnexpectedEof)?, page)
        })?;
        Ok((inventory, is_same))
    });
    let start = if header.values == Values::Flushed { Start::LastFlush } else { Start::Continued };
    match settled {
        Ok((inventory, true)) => Ok(Found { inventory, start, generation: header.generation }),
        Ok((_, false)) => Ok(Found::nothing(Start::OtherLabels)),
        Err(Unusable::Io(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
            Err(failed("read", &path)(error))
        }
        Err(unusable) => Ok(damaged(directory, &unusable.to_string())),
    }
}

fn damaged(directory: &Path, what: &str) -> Found {
    let kept_as = directory.join(DAMAGED_SERIES_NAME);
    Found::nothing(Start::Damaged { what: what.to_owned(), kept_as })
}

/// Renames unusable files for later inspection. Only the most recent ones are kept.
fn set_aside(directory: &Path, cells: Option<&PathBuf>) -> Result<(), ResumeError> {
    let series = directory.join(series_file::NAME);
    fs::rename(&series, directory.join(DAMAGED_SERIES_NAME)).map_err(failed("rename", &series))?;
    let Some(cells) = cells else { return Ok(()) };
    fs::rename(cells, directory.join(DAMAGED_CELLS_NAME)).map_err(failed("rename", cells))
}

fn cells_path(directory: &Path, generation: u64) -> PathBuf {
    directory.join(format!("{}{generation}", cells_file::NAME))
}

/// The existing cells files, by ascending generation.
fn cells_of(directory: &Path) -> Result<Vec<(u64, PathBuf)>, ResumeError> {
    let entries = fs::read_dir(directory).map_err(failed("list", directory))?;
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed("list", directory))?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let generation = name.and_then(|name| name.strip_prefix(cells_file::NAME)?.parse().ok());
        found.extend(generation.map(|generation| (generation, path)));
    }
    found.sort();
    Ok(found)
}

/// Creates the error for a failed file operation.
pub(super) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ResumeError {
    let path = path.to_owned();
    move |source| ResumeError::Io { action, path, source }
}
