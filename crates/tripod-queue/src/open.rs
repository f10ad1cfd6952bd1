//! Opens a directory: restores the newest snapshot and applies the log entries after it.

use std::path::{Path, PathBuf};

use crate::codec::{Decode, DecodeError};
use crate::command::Command;
use crate::disk::RealDisk;
use crate::error::OpenError;
use crate::log::{self, Log, LogError, Repaired, Report};
use crate::table::Table;
use crate::{renumber, snapshot};

/// A restored table.
pub(crate) struct Restored {
    pub(crate) table: Table,
    /// The last log entry applied to it.
    pub(crate) applied: u64,
}

/// Makes the directory of a single queue usable again after damage to its log. The
/// IDs of the tasks that are lost are not given again: new tasks get IDs of 16 digits. All queues
/// are paused, since the lost entries may have ended some of their tasks.
///
/// # Errors
/// If the directory is in use, or cannot be read or written.
pub fn repair(directory: impl AsRef<Path>) -> Result<Option<Repaired>, LogError> {
    let directory = directory.as_ref();
    let lock = log::lock(&RealDisk, directory)?;
    let report = log::check(directory)?;
    // The IDs are skipped before the log is truncated, since the queue can be opened as soon as
    // that is done.
    if report.damage.is_some() {
        match read_intact(directory, &report) {
            Ok(Restored { mut table, applied }) => {
                table.pause_all();
                renumber::save(table, applied, directory)?;
            }
            Err(OpenError::Log(error)) => return Err(error),
            // No queue can open this directory anyway, so no ID can be issued twice.
            Err(_) => {}
        }
    }
    drop(lock);
    log::repair_truncate(directory)
}

/// The table as of the last entry before the damage.
fn read_intact(directory: &Path, report: &Report) -> Result<Restored, OpenError> {
    let mut restored = read_snapshot(directory, report.first)?;
    let mut unreadable = None;
    log::salvage(&RealDisk, directory, &mut |index, entry| {
        if index == restored.applied + 1 && index < report.next {
            match Command::decode_all(entry) {
                Ok(command) => {
                    restored.table.apply(index, command);
                    restored.applied = index;
                }
                Err(error) => unreadable = Some((index, error)),
            }
        }
        Ok(())
    })?;
    match unreadable {
        Some((index, error)) => Err(foreign(directory, format!("entry {index} of the log"), error)),
        None => Ok(restored),
    }
}

/// Reads the newest snapshot that leaves no gap to a log whose first entry is `log_first`.
fn read_snapshot(directory: &Path, log_first: u64) -> Result<Restored, OpenError> {
    let Some(mut snapshot) = snapshot::newest(directory, log_first)? else {
        return Ok(Restored { table: Table::default(), applied: log_first - 1 });
    };
    let applied = snapshot.index();
    let foreign = |error| foreign(directory, format!("the snapshot of entry {applied}"), error);
    let first = snapshot.next_block()?.unwrap_or_default();
    let mut table = Table::restore(first).map_err(foreign)?;
    while let Some(block) = snapshot.next_block()? {
        table.load(block).map_err(foreign)?;
    }
    Ok(Restored { table, applied })
}

pub(crate) fn restore(directory: &Path, log: &mut dyn Log) -> Result<Restored, OpenError> {
    let Restored { mut table, mut applied } = read_snapshot(directory, log.first())?;
    // The log was truncated after damage, or a backup was restored; the snapshot contains the
    // missing entries.
    if log.next() <= applied {
        log.restart(applied + 1)?;
    }
    let mut unreadable = None;
    let read = log.read(applied + 1, &mut |index, entry| match Command::decode_all(entry) {
        Ok(command) => {
            table.apply(index, command);
            applied = index;
            Ok(())
        }
        Err(error) => {
            unreadable = Some((index, error));
            // Stops the reading; this error is replaced below.
            Err(LogError::Broken(error.to_string()))
        }
    });
    if let Some((index, error)) = unreadable {
        return Err(foreign(directory, format!("entry {index} of the log"), error));
    }
    read?;
    // The log outlasts a snapshot if the queue has ended just after it. On a full disk, no further
    // snapshot would fit to free that space.
    if let Some(oldest) = snapshot::indices(&RealDisk, directory).map_err(LogError::Io)?.last() {
        log.release(oldest + 1)?;
    }
    Ok(Restored { table, applied })
}

fn foreign(directory: &Path, what: String, error: DecodeError) -> OpenError {
    OpenError::Foreign { directory: PathBuf::from(directory), what, error }
}
