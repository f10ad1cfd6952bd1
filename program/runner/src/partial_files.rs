//! The files that an attempt was writing when it was killed for memory, and what they say about
//! later attempts.
//!
//! `[ -e out ] || job > out` skips its work when it runs again, and `job >> out` writes its first
//! rows twice. Both exit with 0. Such a command has to fail until the user has dealt with the file.
//!
//! The files are only read. Removing them would be wrong as often: a file may be another command's
//! too, or the journal without which a database is corrupt.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tripod_machine::estimates::hash;
use tripod_os::private;
use tripod_os::process::{open_files, own_id, writes};
use tripod_text::printable::one_line;

pub(crate) use named::NamedFiles;
pub(crate) use writer::Writer;

mod named;
#[cfg(test)]
mod tests;
mod writer;

/// How many files are remembered of one command, and how many of them a message names.
const FILES_MAX: usize = 16;
const NAMED_MAX: usize = 4;
/// Appended output is recognised by this many of its last bytes.
const TAIL_BYTES: u64 = 4096;

/// What the monitor has seen of an attempt.
#[derive(Debug, Default)]
pub(crate) struct WriteEvidence {
    /// The size of the attempt at its end, and the files that it was writing then.
    pub(crate) used_bytes: u64,
    pub(crate) written: BTreeMap<PathBuf, WriteMode>,
    /// The files that the attempt has filled at any time.
    pub(crate) outputs: BTreeSet<(PathBuf, Writer)>,
    /// Whether the rest of the attempt could go on for a moment after a kill, as it can after the
    /// kernel's.
    pub(crate) may_have_gone_on: bool,
    /// Whether the attempt has written more to files than `written` explains.
    pub(crate) has_written_files: bool,
    /// Whether the attempt has sent bytes that are neither output nor in its open files. They may
    /// have gone to pipes.
    pub(crate) has_sent_elsewhere: bool,
    /// The smallest size at which a command of this kind, this attempt included, has written files
    /// and then grown.
    pub(crate) early_write_at_bytes: Option<u64>,
    /// The files that the attempt had open at its end, and that a rerun may write again.
    pub(crate) repeatable: BTreeSet<PathBuf>,
}

impl WriteEvidence {
    /// Whether a killed attempt has written files that a rerun may write twice: by the kernel's
    /// counts, by the commands of its kind, or by the `named` files.
    pub(crate) async fn shows_written_files(&self, named: NamedFiles) -> bool {
        let repeatable = self.repeatable.clone();
        let has_change = move || named.has_change(|path| repeatable.contains(path));
        self.has_written_files
            || self.shows_writes_before(self.used_bytes)
            || (self.has_sent_elsewhere && on_blocking_thread(has_change).await)
    }

    /// Whether this attempt has sent bytes elsewhere, and it or another command of its kind has
    /// written files before it reached `killed_at_bytes`.
    pub(crate) fn shows_writes_before(&self, killed_at_bytes: u64) -> bool {
        self.has_sent_elsewhere
            && self.early_write_at_bytes.is_some_and(|bytes| bytes <= killed_at_bytes)
    }
}

/// Prepares a rerun that has to show whether the killed attempt had written files, and returns the
/// folders in which it may write. Their file systems are flushed, because the kernel counts a write
/// only to a clean page.
pub(crate) async fn prepare_rerun(named: NamedFiles) -> Vec<PathBuf> {
    on_blocking_thread(move || {
        let folders = named.folders();
        let with_device = folders.iter().filter_map(|it| Some((it.metadata().ok()?.dev(), it)));
        for folder in BTreeMap::from_iter(with_device).into_values() {
            let flushed = File::open(folder).and_then(|it| writes::sync_file_system(&it));
            if let Err(error) = flushed {
                tracing::debug!(%error, "cannot flush a file system before a rerun");
            }
        }
        folders
    })
    .await
}

#[derive(Debug)]
pub(crate) enum WriteMode {
    /// `writer` is the program that had the file open only to fill it, if there was one.
    InPlace { writer: Option<Writer> },
    /// The file was standard output, opened with `>>`. While it has the `clean_len`, the attempt
    /// has written nothing.
    Appended { clean_len: Option<u64> },
}

/// The files that killed attempts of one command have left. `docs/formats/runs.md` describes their
/// JSON.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialFiles(Vec<PartialFile>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PartialFile {
    path: StoredPath,
    killed_at_bytes: u64,
    #[serde(flatten)]
    state: State,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum StoredPath {
    Text(String),
    Bytes(Vec<u8>),
}

/// How a kill has left a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum State {
    Appended {
        len: u64,
        tail_hash: u32,
    },
    Written {
        len: u64,
        changed: (i64, i64),
        writer: Option<Writer>,
    },
    /// The file was gone. The rest of the attempt may have renamed it, as in
    /// `sort | uniq > new && mv new out`.
    Vanished {
        writer: Option<Writer>,
    },
}

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptExit {
    Killed,
    /// With `forbids_copies`, the rerun must not leave a file of its own beside a partial one.
    Exited {
        is_success: bool,
        peak_bytes: u64,
        forbids_copies: bool,
    },
}

/// Reads the notes on partial files that [`save`] has stored. A missing or damaged file gives empty
/// notes.
pub fn load<T: DeserializeOwned + Default>(path: &Path) -> T {
    fs::read(path).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

/// Stores `notes` on partial files at `path`, or removes that file if they are empty. An error is
/// only logged.
pub fn save<T: Serialize + Default + PartialEq>(path: &Path, notes: &T) {
    let write = |path: PathBuf| private::write_json(path.parent().unwrap_or(&path), &path, notes);
    let saved = if *notes == T::default() {
        fs::remove_file(path)
    } else {
        std::path::absolute(path).and_then(write)
    };
    if let Some(error) = saved.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(%error, path = %path.display(), "cannot note a killed command's files");
    }
}

impl PartialFiles {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names of the files, for a message.
    pub fn names(&self) -> Option<String> {
        names(self.0.iter())
    }

    /// Forgets the files in a `directory` that no later attempt will see. Returns why the command
    /// still cannot run again.
    pub(crate) fn forget_below(&mut self, directory: &Path) -> Option<String> {
        let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        self.0.retain(|file| !file.path().starts_with(&directory));
        self.doubling()
    }

    /// Why the command must not start.
    pub(crate) async fn obstacle_to_start(&self) -> Option<String> {
        let files = (!self.is_empty()).then(|| self.clone())?;
        on_blocking_thread(move || files.unchanged().doubling()).await
    }

    /// Returns the partial files after one more attempt, and the obstacle that they are to a right
    /// result.
    pub(crate) async fn review(
        self,
        end: AttemptExit,
        evidence: WriteEvidence,
    ) -> (Self, Option<String>) {
        on_blocking_thread(move || self.after(end, evidence)).await
    }

    fn after(self, end: AttemptExit, evidence: WriteEvidence) -> (Self, Option<String>) {
        let mut files = self.unchanged();
        let AttemptExit::Exited { is_success, peak_bytes, forbids_copies } = end else {
            files.add(evidence);
            let obstacle = files.doubling();
            return (files, obstacle);
        };
        let skipped = files.0.iter().filter(|file| file.was_skipped(peak_bytes, &evidence.outputs));
        let effect =
            if is_success { "and the rerun skipped the work" } else { "which may be the cause" };
        let obstacle = names(skipped).map(|names| {
            format!(
                "a kill for memory left {names} incomplete, {effect}; remove the incomplete output"
            )
        });
        let copied = files.0.iter().filter(|file| file.was_copied(&evidence.outputs));
        let obstacle = obstacle.or(names(copied).filter(|_| is_success && forbids_copies).map(|names| {
            format!("a kill for memory left {names} incomplete, and the rerun wrote a second file; remove the output of both attempts")
        }));
        (if is_success && obstacle.is_none() { Self::default() } else { files }, obstacle)
    }

    /// The files that are still as a kill has left them.
    fn unchanged(mut self) -> Self {
        self.0.retain(PartialFile::is_unchanged);
        self
    }

    fn add(&mut self, killed: WriteEvidence) {
        // Commands inherit some files from this process, which looks after their output itself.
        let own = BTreeSet::from_iter(open_files::of(own_id()).into_iter().map(|file| file.path));
        for (path, written) in killed.written.into_iter().filter(|(path, _)| !own.contains(path)) {
            let Some(state) = State::of(&path, written, killed.may_have_gone_on) else { continue };
            self.0.retain(|file| file.path() != path);
            let path = path.into_os_string().into_string();
            let path =
                path.map_or_else(|path| StoredPath::Bytes(path.into_vec()), StoredPath::Text);
            self.0.push(PartialFile { path, killed_at_bytes: killed.used_bytes, state });
        }
        // Appended files matter most, and come first.
        self.0.sort_by(|one, other| one.state.cmp(&other.state));
        self.0.truncate(FILES_MAX);
    }

    fn doubling(&self) -> Option<String> {
        let names =
            names(self.0.iter().filter(|file| matches!(file.state, State::Appended { .. })))?;
        Some(format!(
            "killed for memory while it appended to {names}, so a rerun would write that output twice; remove what it has appended"
        ))
    }
}

impl PartialFile {
    fn path(&self) -> PathBuf {
        match &self.path {
            StoredPath::Text(text) => text.into(),
            StoredPath::Bytes(bytes) => OsString::from_vec(bytes.clone()).into(),
        }
    }

    fn is_unchanged(&self) -> bool {
        match self.state {
            // Other commands may have appended more since.
            State::Appended { len, tail_hash } => hash_before(&self.path(), len) == Some(tail_hash),
            State::Written { len, changed, .. } => self
                .path()
                .metadata()
                .is_ok_and(|now| (now.len(), changed_at(&now)) == (len, changed)),
            State::Vanished { .. } => true,
        }
    }

    /// Whether an attempt that has left this file unchanged has skipped the work on it. An
    /// unchanged file alone means nothing, since `mktemp` leaves one too. But an attempt that does
    /// the work grows as large as the killed one, and one of its `outputs` takes the place of this
    /// file.
    fn was_skipped(&self, peak_bytes: u64, outputs: &BTreeSet<(PathBuf, Writer)>) -> bool {
        let (State::Written { writer, .. } | State::Vanished { writer }) = &self.state else {
            return false;
        };
        let is_redone = |writer: &Writer| {
            outputs.iter().any(|(path, later)| later.redoes(path, writer, &self.path()))
        };
        peak_bytes < self.killed_at_bytes / 2 || !writer.as_ref().is_none_or(is_redone)
    }

    /// Whether one of the `outputs` of a later attempt has the work of this file under a new name,
    /// and both are still there. A reader of all parts in a folder would then get the first rows
    /// twice.
    fn was_copied(&self, outputs: &BTreeSet<(PathBuf, Writer)>) -> bool {
        let State::Written { len: 1.., writer: Some(writer), .. } = &self.state else {
            return false;
        };
        let own = self.path();
        let is_copy = |(path, later): &(PathBuf, Writer)| {
            *path != own && path.exists() && later.redoes(path, writer, &own)
        };
        outputs.iter().any(is_copy)
    }

    fn name(&self) -> String {
        let is_gone = matches!(self.state, State::Vanished { .. });
        one_line(self.path()) + if is_gone { " (since renamed or removed)" } else { "" }
    }
}

impl State {
    fn of(path: &Path, written: WriteMode, may_have_gone_on: bool) -> Option<Self> {
        let Ok(file) = path.metadata() else {
            let writer = match written {
                WriteMode::InPlace { writer } => Some(writer?).filter(|it| it.is_told_name),
                WriteMode::Appended { .. } => None,
            };
            return may_have_gone_on.then_some(Self::Vanished { writer });
        };
        let (len, changed) = file.is_file().then(|| (file.len(), changed_at(&file)))?;
        Some(match written {
            WriteMode::Appended { clean_len } if len > 0 && clean_len != Some(len) => {
                Self::Appended { len, tail_hash: hash_before(path, len).unwrap_or(0) }
            }
            WriteMode::Appended { .. } => Self::Written { len, changed, writer: None },
            WriteMode::InPlace { writer } => Self::Written { len, changed, writer },
        })
    }
}

fn changed_at(file: &Metadata) -> (i64, i64) {
    (file.ctime(), file.ctime_nsec())
}

/// A hash of the last bytes before the offset `end`; `None` if the file does not have them.
fn hash_before(path: &Path, end: u64) -> Option<u32> {
    let start = end.saturating_sub(TAIL_BYTES);
    let mut tail = vec![0; (end - start) as usize];
    File::open(path).ok()?.read_exact_at(&mut tail, start).ok()?;
    Some(hash(&tail) as u32)
}

fn names<'a>(mut files: impl Iterator<Item = &'a PartialFile>) -> Option<String> {
    let names = Vec::from_iter(files.by_ref().take(NAMED_MAX).map(PartialFile::name));
    let others = if files.next().is_some() { " and others" } else { "" };
    (!names.is_empty()).then(|| names.join(", ") + others)
}

async fn on_blocking_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let result = tokio::task::spawn_blocking(work).await;
    result.expect("reading files does not panic, and the runtime ends after it")
}
