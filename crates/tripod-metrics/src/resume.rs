//! Counters that continue after a crash, or after a reboot.
//!
//! # Mapped cells
//! The cells of a collector are in a file that is mapped into memory. So counted values are in the
//! file without a system call, and stay there when the process is killed. A second file contains
//! records that assign cells to series. The next process reads both ([`directory`]), and each
//! series continues when its family is registered again ([`persistent`]).
//!
//! A series starts either with its exact last value or from zero. It starts from zero after a
//! reboot, and whenever the files may be incomplete or outdated.
//!
//! Values survive the process but not the operating system, so nothing waits for a disk. The files
//! are valid for one boot of one machine, and only one process can use them at a time.
//!
//! # Flushed values
//! To survive a reboot, the cells stay on the heap, and the [`flusher`] writes their values into
//! the records. Doing so only at intervals would not be enough: if a counter continues from an
//! older value, Prometheus takes the drop for a reset and adds the whole value again. So each
//! export flushes too.
//!
//! # Files
//! Either kind of collector opens the files of the other.
//!
//! The files are `tripod-metrics.series`, `tripod-metrics.cells.GENERATION`, and
//! `tripod-metrics.lock` with the ID of the process. Cells and the two changing words of the header
//! are in the byte order of the machine; all other numbers are little-endian. A copy is recognised
//! by its inode, which some file systems reuse. The tests with killed processes run on x86-64 only.

mod cells_file;
mod directory;
mod family;
mod flusher;
mod header;
mod inventory;
mod layout;
mod persistent;
mod record;
mod replacing;
mod series_file;
#[cfg(test)]
#[cfg(not(any(loom, miri)))]
mod tests;

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) use self::family::{KeptFamily, KeptSeries};
pub(crate) use self::flusher::Flusher;
pub(crate) use self::layout::{KEY_ONLY, KEY_ZERO, page_key};
pub(crate) use self::persistent::PersistentCells;

use crate::error::RegisterError;

/// What the values of a collector have to survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Survival {
    Crash,
    Reboot,
}

/// What a collector found in its directory; returned by
/// [`build_resumed`](crate::MetricsCollectorBuilder::build_resumed) and
/// [`build_durable`](crate::MetricsCollectorBuilder::build_durable).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resumed {
    /// The number of series that continue once their families are registered again.
    pub series: usize,
    /// The number of this process among those that used the directory, starting with 1.
    pub generation: u64,
    /// Whether counters continue, or why they start from zero.
    pub start: Start,
}

/// Whether counters continue, or why they start from zero.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// All values of the previous process were found.
    Continued,
    /// The values of the previous process were found as of its last flush. It did not drop its
    /// collector, so whatever it counted after that flush is missing.
    LastFlush,
    /// From zero: the directory was empty.
    First,
    /// From zero: the machine was rebooted, and the previous collector was not durable.
    Rebooted,
    /// From zero: the previous process could not store everything, for example because the file
    /// system was full; it counted that in `tripod_metrics_resume_failures_total`.
    GivenUp,
    /// From zero: the previous process had other constant labels, so its series were different
    /// ones.
    OtherLabels,
    /// From zero: the files have an unknown format version.
    OtherVersion {
        /// The format version that the files have.
        version: u32,
    },
    /// From zero: the files are copies, so their values may be older than the last exported ones.
    Copied,
    /// From zero: the files are damaged.
    Damaged {
        /// What is wrong with the files.
        what: String,
        /// The new path of the series file; the cells file is next to it.
        kept_as: PathBuf,
    },
}

impl std::fmt::Display for Start {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Continued => f.write_str("counting goes on"),
            Self::LastFlush => f.write_str("counting goes on from the last flush"),
            Self::First => f.write_str("from zero: nothing was counted here before"),
            Self::Rebooted => f.write_str("from zero: the machine was started anew"),
            Self::GivenUp => {
                f.write_str("from zero: the process before could not keep everything it counted")
            }
            Self::OtherLabels => f.write_str("from zero: the constant labels are others"),
            Self::OtherVersion { version } => {
                write!(f, "from zero: the files are of version {version}")
            }
            Self::Copied => f.write_str("from zero: the files are copies"),
            Self::Damaged { what, kept_as } => {
                write!(
                    f,
                    "from zero: the series file is damaged ({what}), kept as {}",
                    kept_as.display()
                )
            }
        }
    }
}

/// Why a resumed collector could not be built, or flushed.
#[derive(Debug)]
#[non_exhaustive]
pub enum ResumeError {
    /// A constant label is invalid.
    Labels(RegisterError),
    /// Another process, or another collector of this one, uses the directory.
    InUse {
        /// The directory.
        directory: PathBuf,
        /// The ID of that process, if known.
        process: Option<u32>,
    },
    /// Every user may write to the directory, and could replace the files.
    Exposed {
        /// The directory.
        directory: PathBuf,
    },
    /// A file operation failed.
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl fmt::Display for ResumeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Labels(error) => error.fmt(f),
            Self::InUse { directory, process } => {
                write!(f, "{} is in use by ", directory.display())?;
                match process {
                    Some(process) => write!(f, "process {process}")?,
                    None => f.write_str("another process")?,
                }
                f.write_str("; each process needs a directory of its own")
            }
            Self::Exposed { directory } => write!(
                f,
                "every user may write to {}; use a subdirectory, which will be created",
                directory.display()
            ),
            Self::Io { action, path, source } => {
                write!(f, "cannot {action} {}: {source}", path.display())
            }
        }
    }
}

impl Error for ResumeError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Labels(error) => error.source(),
            Self::Io { source, .. } => Some(source),
            Self::InUse { .. } | Self::Exposed { .. } => None,
        }
    }
}

impl From<RegisterError> for ResumeError {
    fn from(error: RegisterError) -> Self {
        Self::Labels(error)
    }
}

/// Opens `directory` for a collector with these constant labels, in exposition format.
pub(crate) fn open(
    directory: &Path,
    constant: &str,
    survival: Survival,
) -> Result<(PersistentCells, Resumed), ResumeError> {
    directory::open(directory, directory::current_boot()?, constant, survival)
}
