//! Notes on the files that a running command has open.
//!
//! The kernel may kill a process at any time, and its files are unknown after that. So notes are taken all along: as the
//! command grows, and more often while memory is tight. [`partial_files`](crate::partial_files) draws the conclusions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tripod_machine::tuning::NEGLIGIBLE_BYTES;
use tripod_os::process::open_files::{self, Access, OpenFile};
use tripod_os::process::table;
use tripod_os::process::tree::Tree;

use super::commands::SAMPLE_INTERVAL_MAX;
use crate::partial_files::{Evidence, Written};

/// The longest time between two notes while all commands have room.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// How many of a command's largest processes are looked at.
const PROCESSES_MAX: usize = 32;
/// How many appended files, and how many programs, are remembered of one attempt.
const REMEMBERED_MAX: usize = 64;
const STDOUT: i32 = 1;
const STDERR: i32 = 2;

#[derive(Debug, Default)]
pub(super) struct FileNotes {
    /// The size of the command's input, if the estimates need to know how the command reads it; otherwise 0.
    pub(super) input_bytes: u64,
    pub(super) reads_in_pieces: bool,
    taken: Option<Instant>,
    latest: Note,
    earlier: Note,
    /// The files to which standard output was appended at any time.
    appends: BTreeMap<PathBuf, Append>,
    /// The programs that have had an output file open.
    writers: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Note {
    used_bytes: u64,
    /// The files of the largest process come first.
    files: Vec<Held>,
}

#[derive(Debug)]
struct Held {
    pid: i32,
    program: String,
    file: OpenFile,
}

#[derive(Debug)]
struct Append {
    /// The largest process that has the file as its standard output.
    pid: i32,
    /// The last length of the file at which the command had written nothing to it; `None` once it has.
    clean_len: Option<u64>,
    /// Whether the file is standard error too.
    is_log: bool,
}

impl FileNotes {
    /// The open files, as of the last note.
    pub(super) fn open(&self) -> impl Iterator<Item = &OpenFile> {
        self.latest.files.iter().map(|held| &held.file)
    }

    /// Takes a note if the command has grown by an eighth, or if the last note is old.
    pub(super) fn take_if_due(&mut self, tree: &Tree, ran: Duration, is_tight: bool, now: Instant) {
        let interval = (ran / 4).min(if is_tight { SAMPLE_INTERVAL_MAX / 2 } else { NOTE_EVERY });
        let has_grown = tree.used_bytes() > self.latest.used_bytes / 8 * 9;
        if has_grown || self.taken.is_none_or(|taken| now >= taken + interval) {
            self.take(tree, now);
        }
    }

    pub(super) fn take(&mut self, tree: &Tree, now: Instant) {
        let mut processes = tree.sizes().to_vec();
        // If the kernel has killed all processes, the last notes are all that is known.
        if processes.is_empty() {
            return;
        }
        processes.sort_by_key(|(_, bytes)| Reverse(*bytes));
        // Read the lengths before the positions, so that a write between the two cannot go unnoticed.
        let clean = self.appends.iter().filter(|(_, it)| it.clean_len.is_some() && !it.is_log);
        let lens = BTreeMap::from_iter(clean.map(|(path, _)| (path.clone(), len_of(path))));
        let files = processes.into_iter().take(PROCESSES_MAX).flat_map(|(pid, _)| held_by(pid));
        let note = Note { used_bytes: tree.used_bytes(), files: files.collect() };
        self.earlier = std::mem::replace(&mut self.latest, note);
        self.taken = Some(now);
        self.note_appends(&lens);
        if self.writers.len() < REMEMBERED_MAX {
            let outputs = self.latest.files.iter().filter(|held| is_output(&held.file));
            self.writers.extend(outputs.map(|held| held.program.clone()));
        }
        self.reads_in_pieces = self.reads_in_pieces || self.is_amid_input(tree.has_busy_process());
    }

    fn note_appends(&mut self, lens: &BTreeMap<PathBuf, Option<u64>>) {
        let files = &self.latest.files;
        let appending = || {
            files
                .iter()
                .filter(|it| it.file.descriptor == STDOUT && it.file.access == Access::Append)
        };
        for Held { pid, file, .. } in appending() {
            if self.appends.len() < REMEMBERED_MAX && !self.appends.contains_key(&file.path) {
                let append = Append { pid: *pid, clean_len: len_of(&file.path), is_log: false };
                self.appends.insert(file.path.clone(), append);
            }
        }
        for (path, append) in &mut self.appends {
            append.is_log |=
                files.iter().any(|it| it.file.descriptor == STDERR && it.file.path == *path);
            let holders = || appending().filter(|held| held.file.path == *path);
            let Some(largest) = holders().next() else { continue };
            let len = lens.get(path).copied().unwrap_or(append.clean_len);
            // Other commands may append to the file too. But a process that is gone may have written just before.
            let is_watched =
                len == append.clean_len || holders().any(|held| held.pid == append.pid);
            append.clean_len =
                len.filter(|_| is_watched && holders().all(|held| held.file.position == 0));
            append.pid = largest.pid;
        }
    }

    /// Whether the command has read a part of its input, and is not inside one `read` of all the rest. During such a
    /// call, the process is busy and the position stands still.
    fn is_amid_input(&self, is_busy: bool) -> bool {
        let has_moved = |file: &OpenFile| {
            let mut earlier = self.earlier.files.iter().map(|held| &held.file);
            earlier.any(|it| it.path == file.path && (1..file.position).contains(&it.position))
        };
        let is_in_part = |file: &OpenFile| {
            len_of(&file.path).is_some_and(|len| len > file.position.max(self.input_bytes / 16))
        };
        let mut begun = self.open().filter(|file| file.access == Access::Read && file.position > 0);
        self.input_bytes > NEGLIGIBLE_BYTES
            && begun.any(|file| (!is_busy || has_moved(file)) && is_in_part(file))
    }

    /// The evidence on an ended command. If the rule has killed it, the last note `is_exact`, because the command was
    /// stopped for that note. After a kill by the kernel, the last note may already lack the victim.
    pub(super) fn into_evidence(self, is_exact: bool) -> Evidence {
        let notes = (!is_exact).then_some(self.earlier).into_iter().chain([self.latest]);
        let mut evidence =
            Evidence { writers: self.writers, may_have_gone_on: !is_exact, ..Evidence::default() };
        for note in notes {
            evidence.used_bytes = evidence.used_bytes.max(note.used_bytes);
            for Held { program, file, .. } in note.files {
                if file.access != Access::Read && file.descriptor != STDERR {
                    let writer = is_output(&file).then_some(program);
                    evidence.written.entry(file.path).or_insert(Written::InPlace { writer });
                }
            }
        }
        for (path, append) in self.appends.into_iter().filter(|(_, append)| !append.is_log) {
            evidence.written.insert(path, Written::Appended { clean_len: append.clean_len });
        }
        evidence
    }
}

fn held_by(pid: i32) -> impl Iterator<Item = Held> {
    let files = open_files::of(pid);
    let program = files.first().and_then(|_| table::name(pid)).unwrap_or_default();
    files.into_iter().map(move |file| Held { pid, program: program.clone(), file })
}

/// Whether the file is open only to be filled. A database, a log or a lock file may well stay as it is.
fn is_output(file: &OpenFile) -> bool {
    file.access == Access::Write && file.descriptor != STDERR && file.lock.is_none()
}

fn len_of(path: &Path) -> Option<u64> {
    Some(path.metadata().ok()?.len())
}
