//! Notes on the files that a running command has open.
//!
//! The kernel may kill a process at any time, and its files are unknown after that. So notes are
//! taken all along: as the command grows, and more often while memory is tight.
//! [`partial_files`](crate::partial_files) draws the conclusions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use std::sync::Arc;
use tripod_machine::tuning::NEGLIGIBLE_BYTES;
use tripod_os::process::open_files::{self, Access, OpenFile};
use tripod_os::process::tree::Tree;
use tripod_os::process::{table, writes};

use super::commands::SAMPLE_INTERVAL_MAX;
use super::tmpfs_writes::TmpfsWrites;
use super::writes::{OutputPipes, WriteMeter, Writes};
use crate::partial_files::{WriteEvidence, WriteMode, Writer};

/// The longest time between two notes while all commands have room.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// How many of a command's largest processes are looked at.
const PROCESSES_MAX: usize = 32;
/// How many appended files, and how many other outputs, are remembered of one attempt.
const REMEMBERED_MAX: usize = 1024;
const STDIN: i32 = 0;
const STDOUT: i32 = 1;
const STDERR: i32 = 2;

#[derive(Debug, Default)]
pub(super) struct FileNotes {
    /// The size of the command's input, if the estimates need to know how the command reads it;
    /// otherwise 0.
    pub(super) input_bytes: u64,
    pub(super) reads_in_pieces: bool,
    /// When the last note was taken.
    pub(super) taken: Option<Instant>,
    latest: Note,
    earlier: Note,
    /// The files to which standard output was appended at any time.
    appends: BTreeMap<PathBuf, Append>,
    outputs: BTreeSet<(PathBuf, Writer)>,
    meter: WriteMeter,
    pub(super) tmpfs: Option<TmpfsWrites>,
    /// The largest size of the command in any note.
    peak_bytes: u64,
    first_write: Option<FirstWrite>,
}

/// The size of a command around the note since which it has written files.
#[derive(Debug, Clone, Copy)]
struct FirstWrite {
    peak_before_bytes: u64,
    used_after_bytes: u64,
}

#[derive(Debug, Default)]
struct Note {
    used_bytes: u64,
    /// The files of the largest process come first.
    files: Vec<Held>,
    writes: Writes,
}

#[derive(Debug)]
struct Held {
    pid: i32,
    file: OpenFile,
    /// Set if the file is open only to be filled. A database, a log or a lock file may well stay as
    /// it is.
    writer: Option<Writer>,
    /// Whether standard output goes to the file, and whether standard error does: directly, or
    /// through `tee`.
    gets_output: bool,
    gets_errors: bool,
}

#[derive(Debug)]
struct Append {
    /// The largest process that has the file as its standard output.
    pid: i32,
    /// The last length of the file at which the command had written nothing to it; `None` once it
    /// has.
    clean_len: Option<u64>,
    /// Whether the file is standard error too.
    is_log: bool,
}

impl Held {
    /// Whether a rerun may write this file again. It fills most files anew, and its standard
    /// streams are logs or judged by themselves. But the rows that a program appends to a file of
    /// its own would be there twice.
    fn may_be_written_again(&self) -> bool {
        match self.file.access {
            Access::Read => false,
            Access::Append => self.gets_output || self.gets_errors,
            Access::Write | Access::ReadAndWrite => true,
        }
    }
}

impl FileNotes {
    pub(super) fn new(output: Arc<OutputPipes>, folders_to_watch: Vec<PathBuf>) -> Self {
        let tmpfs = TmpfsWrites::watch(folders_to_watch);
        Self { meter: WriteMeter::new(output), tmpfs, ..Self::default() }
    }

    /// Whether the command has written files that a rerun may write twice, as of the last note.
    pub(super) fn has_written_files(&self) -> bool {
        self.latest.writes.are_unexplained()
            || self.tmpfs.as_ref().is_some_and(TmpfsWrites::has_any)
    }

    /// The files that the command has open and that a rerun may write again, as of the last note.
    fn repeatable(&self) -> impl Iterator<Item = PathBuf> {
        let files = self.latest.files.iter().filter(|held| held.may_be_written_again());
        files.map(|held| held.file.path.clone())
    }

    /// The files that the command has open only to fill them, as of the last note.
    pub(super) fn filled(&self) -> impl Iterator<Item = PathBuf> {
        let files = self.latest.files.iter().filter(|held| held.writer.is_some());
        files.map(|held| held.file.path.clone())
    }

    /// The size that the command had reached before it wrote files, if it has grown by an eighth
    /// since.
    pub(super) fn early_write_at_bytes(&self) -> Option<u64> {
        let has_grown =
            |write: &FirstWrite| self.latest.used_bytes > write.used_after_bytes / 8 * 9;
        self.first_write.filter(has_grown).map(|write| write.peak_before_bytes)
    }

    /// The open files, as of the last note.
    pub(super) fn open(&self) -> impl Iterator<Item = &OpenFile> {
        self.latest.files.iter().map(|held| &held.file)
    }

    /// Whether the command has grown by an eighth since the last note, or that note is old.
    pub(super) fn is_due(&self, tree: &Tree, ran: Duration, is_tight: bool, now: Instant) -> bool {
        let interval = (ran / 4).min(if is_tight { SAMPLE_INTERVAL_MAX / 2 } else { NOTE_EVERY });
        let has_grown = tree.used_bytes() > self.latest.used_bytes / 8 * 9;
        has_grown || self.taken.is_none_or(|taken| now >= taken + interval)
    }

    pub(super) fn take(&mut self, tree: &Tree, now: Instant) {
        let mut processes = tree.sizes().to_vec();
        // If the kernel has killed all processes, the last notes are all that is known.
        if processes.is_empty() {
            return;
        }
        processes.sort_by_key(|(_, bytes)| Reverse(*bytes));
        // Read the lengths before the positions, so that a write between the two cannot go
        // unnoticed.
        let clean = self.appends.iter().filter(|(_, it)| it.clean_len.is_some() && !it.is_log);
        let lens = BTreeMap::from_iter(clean.map(|(path, _)| (path.clone(), len_of(path))));
        let pids = Vec::from_iter(processes.iter().take(PROCESSES_MAX).map(|(pid, _)| *pid));
        let noted_at = writes::file_time();
        let counts = Vec::from_iter(pids.iter().filter_map(|&it| Some((it, writes::counts(it)?))));
        let files = Vec::from_iter(pids.iter().flat_map(|pid| held_by(*pid, &pids)));
        // A dying process shows no command line, and then no files and counts. The note from its
        // lifetime is the better one.
        let has_files = files.iter().chain(&self.latest.files).any(|it| it.pid == pids[0]);
        let has_sent = self.latest.writes.sent_elsewhere_bytes() > 0;
        if (has_files || has_sent) && table::words(pids[0]).is_empty() {
            return;
        }
        let repeatable = files.iter().filter(|held| held.may_be_written_again());
        let open = Vec::from_iter(repeatable.map(|held| (held.pid, &held.file)));
        let writes = self.meter.measure(&counts, &open);
        let note = Note { used_bytes: tree.used_bytes(), files, writes };
        self.earlier = std::mem::replace(&mut self.latest, note);
        self.taken = Some(now);
        if let Some(mut tmpfs) = self.tmpfs.take() {
            tmpfs.note(
                noted_at,
                self.latest.writes.sent_elsewhere_bytes(),
                self.repeatable().collect(),
            );
            self.tmpfs = Some(tmpfs);
        }
        let used_bytes = self.latest.used_bytes;
        let write = FirstWrite { peak_before_bytes: self.peak_bytes, used_after_bytes: used_bytes };
        self.first_write = self.has_written_files().then(|| self.first_write.unwrap_or(write));
        self.peak_bytes = self.peak_bytes.max(used_bytes);
        self.note_appends(&lens);
        if self.outputs.len() < REMEMBERED_MAX {
            let output = |held: &Held| Some((held.file.path.clone(), held.writer.clone()?));
            self.outputs.extend(self.latest.files.iter().filter_map(output));
        }
        self.reads_in_pieces = self.reads_in_pieces || self.is_amid_input(tree.has_busy_process());
    }

    fn note_appends(&mut self, lens: &BTreeMap<PathBuf, Option<u64>>) {
        let files = &self.latest.files;
        let appending =
            || files.iter().filter(|it| it.gets_output && it.file.access == Access::Append);
        for Held { pid, file, .. } in appending() {
            if self.appends.len() < REMEMBERED_MAX && !self.appends.contains_key(&file.path) {
                let append = Append { pid: *pid, clean_len: len_of(&file.path), is_log: false };
                self.appends.insert(file.path.clone(), append);
            }
        }
        for (path, append) in &mut self.appends {
            append.is_log |= files.iter().any(|it| it.gets_errors && it.file.path == *path);
            let holders = || appending().filter(|held| held.file.path == *path);
            let Some(largest) = holders().next() else { continue };
            let len = lens.get(path).copied().unwrap_or(append.clean_len);
            // Other commands may append to the file too. But a process that is gone may have
            // written just before.
            let is_watched =
                len == append.clean_len || holders().any(|held| held.pid == append.pid);
            append.clean_len =
                len.filter(|_| is_watched && holders().all(|held| held.file.position == 0));
            append.pid = largest.pid;
        }
    }

    /// Whether the command has read a part of its input, and is not inside one `read` of all the
    /// rest. During such a call, the process is busy and the position stands still.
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

    /// The evidence on an ended command. If the rule has killed it, the last note `is_exact`,
    /// because the command was stopped for that note. After a kill by the kernel, the last note may
    /// already lack the victim.
    pub(super) fn into_evidence(self, is_exact: bool) -> WriteEvidence {
        let mut notes = vec![self.latest];
        notes.extend((!is_exact).then_some(self.earlier));
        notes.sort_by_key(|note| Reverse(note.used_bytes));
        let mut evidence = WriteEvidence {
            outputs: self.outputs,
            may_have_gone_on: !is_exact,
            has_written_files: notes[0].writes.are_unexplained(),
            has_sent_elsewhere: notes[0].writes.sent_elsewhere_bytes() > 0,
            ..WriteEvidence::default()
        };
        for note in notes {
            let repeatable = note.files.iter().filter(|held| held.may_be_written_again());
            evidence.repeatable.extend(repeatable.map(|held| held.file.path.clone()));
            evidence.used_bytes = evidence.used_bytes.max(note.used_bytes);
            for Held { file, writer, .. } in note.files {
                let is_mere_lock =
                    file.access == Access::Write && file.lock.is_some() && file.position == 0;
                if file.access != Access::Read && file.descriptor != STDERR && !is_mere_lock {
                    evidence.written.entry(file.path).or_insert(WriteMode::InPlace { writer });
                }
            }
        }
        for (path, append) in self.appends.into_iter().filter(|(_, append)| !append.is_log) {
            evidence.written.insert(path, WriteMode::Appended { clean_len: append.clean_len });
        }
        evidence
    }
}

/// The files of `pid`, which is one of `all` processes of its command.
fn held_by(pid: i32, all: &[i32]) -> Vec<Held> {
    let files = open_files::of(pid);
    let writes = files.iter().any(|file| matches!(file.access, Access::Write | Access::Append));
    let words = if writes { table::words(pid) } else { Vec::new() };
    let input = files.iter().find(|file| file.descriptor == STDIN).map(|file| file.path.clone());
    let is_tee = words.first().is_some_and(|program| Path::new(program).ends_with("tee"));
    let copies_errors = is_tee
        && open_files::target(pid, STDIN).is_some_and(|pipe| {
            all.iter().any(|other| open_files::target(*other, STDERR).as_ref() == Some(&pipe))
        });
    let held = |file: OpenFile| {
        let gets_output = file.descriptor == STDOUT || is_tee;
        let is_filled =
            file.access == Access::Write && file.descriptor != STDERR && file.lock.is_none();
        Held {
            pid,
            writer: is_filled
                .then(|| Writer::new(&words, input.as_deref(), &file.path, gets_output)),
            gets_output,
            gets_errors: file.descriptor == STDERR || copies_errors,
            file,
        }
    };
    files.into_iter().map(held).collect()
}

fn len_of(path: &Path) -> Option<u64> {
    Some(path.metadata().ok()?.len())
}
