//! Clears the outputs of a task for an attempt, so that the task starts as in a fresh directory.
//!
//! The old outputs wait on the [shelf](super::shelf). After a failure they come back, in place of
//! what the attempt has written. After a success, one is deleted only if the task has written that
//! file both times, and nobody has changed it between. All others are kept: a file that has merely
//! appeared during an attempt may have been saved by the user.
//!
//! A [`Clearing`] is stored as `waiting/KEY.json` before the first file moves, so that a later run
//! can undo an attempt that was killed.

use std::collections::{BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tripod_os::private;
use tripod_text::printable::one_line;
use tripod_text::units::plural;

use super::TrackedTask;
use super::digest::{self, Digests};
use super::file_set::{FileSet, MatchedPaths};
use super::producers::Producers;
use super::record::{self, RecordStore, TaskRecord};
use super::shelf::{Shelf, is_there};

const VERSION: u32 = 1;
/// Files that people put into a directory of outputs, so that git keeps or ignores it.
const PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];

/// The outputs of a task as they were before an attempt.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Clearing {
    v: u32,
    task: String,
    key: String,
    directory: PathBuf,
    inputs: FileSet,
    outputs: FileSet,
    /// The files that were set aside. Each waits under the key and its position.
    moved: Vec<MovedFile>,
    /// The files that have stayed in place.
    stayed: Vec<OsString>,
    folders: Vec<OsString>,
    /// Those of the `folders` that are not the task's own work, and so stay.
    given_folders: BTreeSet<OsString>,
}

#[derive(Debug, Serialize, Deserialize)]
struct MovedFile {
    path: OsString,
    /// Whether it is as the task has created it.
    is_own: bool,
}

/// What an attempt that has succeeded has written.
#[derive(Debug, Default)]
pub(crate) struct Created {
    pub(super) files: HashSet<PathBuf>,
    pub(super) folders: BTreeSet<String>,
}

/// Why an attempt is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Undoing {
    Failure,
    /// The dependents of the task run nevertheless, and must not find its old outputs.
    AllowedFailure,
    /// Somebody may have changed the outputs since.
    KilledRun,
}

/// Where files have gone that the user may want back.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    pub(super) kept: Vec<PathBuf>,
    failed: Vec<PathBuf>,
}

impl Clearing {
    /// Decides which files to set aside. `old` is the task's record, and `seen` has the outputs as
    /// of its check.
    pub(super) fn plan(task: &TrackedTask, old: &TaskRecord, seen: &Digests) -> io::Result<Self> {
        let (files, now) = (&task.spec().files, SystemTime::now());
        let (directory, outputs) = (&files.directory, &files.outputs);
        let (entries, named) = (outputs.entries(directory)?, files.inputs.find(directory)?);
        let (mut moved, mut stayed) = (Vec::new(), Vec::new());
        for path in entries.files().filter(|path| !task.is_of_other(path)) {
            let name = digest::name_of(path);
            let created = old.created(&name);
            let is_spelled = || outputs.spells(directory, path);
            let is_placeholder = PLACEHOLDERS.iter().any(|name| path.ends_with(name));
            let may_be_source = (named.has(path) || is_placeholder) && created.is_none();
            if !entries.has_more_precisely(path, &named)
                || (may_be_source && !is_spelled())
                || task.graph.is_read_by_run(path)
                || is_special(path)
            {
                stayed.push(path.into());
                continue;
            }
            let present = || digest::of_file(now, path, seen.get(&name));
            let is_own =
                created.is_some_and(|it| present().is_ok_and(|now| now.digest.matches(it)));
            moved.push(MovedFile { path: path.into(), is_own });
        }
        let folders = entries.directories().filter(|path| *path != directory);
        let folders = Vec::from_iter(folders.filter(|path| !task.is_of_other(path)));
        let is_first = old.v == 0 && moved.is_empty();
        let given = folders.iter().filter(|path| is_first || !old.may_have_created(path));
        Ok(Self {
            v: VERSION,
            task: task.name().to_owned(),
            key: task.key(),
            directory: directory.clone(),
            inputs: files.inputs.clone(),
            outputs: outputs.clone(),
            given_folders: given.map(OsString::from).collect(),
            folders: folders.into_iter().map(OsString::from).collect(),
            moved,
            stayed,
        })
    }

    /// Undoes the attempt of the task with this `key`, if a run has left it unfinished. The caller
    /// must have locked the task. Returns a message if files were moved.
    pub(super) fn recover(
        records: &RecordStore,
        producers: &Producers,
        key: &str,
    ) -> Option<String> {
        let shelf = Shelf::of(records).ok()?;
        let stored: Self = record::read_json(&shelf.waiting().join(format!("{key}.json")))?;
        let (name, shelf) =
            (one_line(&stored.task), shelf.for_outputs(&stored.outputs, &stored.directory));
        match (stored.v == VERSION).then(|| stored.undo(&shelf, producers, Undoing::KilledRun))? {
            Ok(moves) => Some(format!("{name} was cut short in an earlier run; {}", moves.text()?)),
            Err(error) => Some(format!("cannot restore the outputs of {name}: {error}")),
        }
    }

    /// Sets the old outputs aside.
    pub(super) fn clear(&self, records: &RecordStore, shelf: &Shelf) -> io::Result<()> {
        if !shelf.waiting().exists() {
            records.open_folder()?;
            private::create_folders(&shelf.waiting())?;
        }
        record::write_json(&self.file(shelf), self)?;
        for (position, file) in self.moved.iter().enumerate() {
            shelf.set_aside(file.path.as_ref(), &self.name_of(position))?;
        }
        let own = self.folders.iter().filter(|path| !self.given_folders.contains(*path));
        // A folder that still has files stays.
        own.for_each(|path| drop(fs::remove_dir(path)));
        Ok(())
    }

    /// Ends an attempt that has succeeded. Returns what it has created.
    pub(super) fn commit(&self, shelf: &Shelf, moves: &mut Moves) -> io::Result<Created> {
        let stayed = HashSet::<_>::from_iter(self.stayed.iter().map(Path::new));
        let entries = self.outputs.entries(&self.directory)?;
        let created = entries.files().filter(|path| !stayed.contains(path.as_path()));
        let created = HashSet::<_>::from_iter(created.cloned());
        for (file, waiting) in self.waiting(shelf) {
            let path = Path::new(&file.path);
            if (file.is_own && created.contains(path)) || are_equal(&waiting, path) {
                fs::remove_file(&waiting)?;
            } else {
                moves.kept.push(shelf.keep(&waiting, path)?);
            }
            shelf.tidy(&waiting);
        }
        shelf.forget_failed(created.iter());
        let folders =
            entries.directories().filter(|it| !self.given_folders.contains(it.as_os_str()));
        let folders = folders.map(|path| digest::name_of(path)).collect();
        self.end(shelf).map(|()| Created { files: created, folders })
    }

    /// Removes what an attempt has written, and brings the old outputs back.
    pub(super) fn undo(
        &self,
        shelf: &Shelf,
        producers: &Producers,
        why: Undoing,
    ) -> io::Result<Moves> {
        let mut moves = Moves::default();
        let waiting = Vec::from_iter(self.waiting(shelf));
        let entries = self.outputs.entries(&self.directory)?;
        let is_its = |path: &&PathBuf| !producers.is_of_other(&self.task, path);
        for path in self.written(&entries, &waiting)?.into_iter().filter(is_its) {
            match (why != Undoing::KilledRun).then(|| shelf.keep_failed(path)) {
                Some(Ok(place)) => moves.failed.push(place),
                // Nothing would remove half an output from another file system.
                Some(Err(_)) if self.outputs.spells(&self.directory, path) => {
                    fs::remove_file(path)?
                }
                _ => moves.kept.push(shelf.keep(path, path)?),
            }
        }
        let folders = HashSet::<_>::from_iter(self.folders.iter().map(Path::new));
        let is_new =
            |path: &&PathBuf| **path != self.directory && !folders.contains(path.as_path());
        entries.directories().filter(is_new).filter(is_its).for_each(|it| drop(fs::remove_dir(it)));
        if why != Undoing::AllowedFailure {
            folders.iter().for_each(|folder| drop(fs::create_dir_all(folder)));
        }
        for (file, waiting) in waiting {
            let path = Path::new(&file.path);
            if why == Undoing::AllowedFailure || put_back(&waiting, path).is_err() {
                moves.kept.push(shelf.keep(&waiting, path)?);
            }
            shelf.tidy(&waiting);
        }
        self.end(shelf).map(|()| moves)
    }

    /// The `entries` that the attempt has written. A new file that `inputs` match may be a source.
    fn written<'a>(
        &self,
        entries: &'a MatchedPaths,
        waiting: &[(&MovedFile, PathBuf)],
    ) -> io::Result<Vec<&'a PathBuf>> {
        let gone = HashSet::<_>::from_iter(waiting.iter().map(|(file, _)| Path::new(&file.path)));
        let old = self.moved.iter().map(|file| &file.path).chain(&self.stayed);
        let old = HashSet::<_>::from_iter(old.map(Path::new));
        let named = self.inputs.find(&self.directory)?;
        let is_output = |path: &Path| {
            entries.has_more_precisely(path, &named)
                && (!named.has(path) || self.outputs.spells(&self.directory, path))
        };
        let is_written =
            |path: &Path| gone.contains(path) || (!old.contains(path) && is_output(path));
        Ok(entries.files().filter(|path| is_written(path)).collect())
    }

    /// The files that are on the shelf, each with its place there.
    fn waiting(&self, shelf: &Shelf) -> impl Iterator<Item = (&MovedFile, PathBuf)> {
        let files = self.moved.iter().enumerate();
        files.filter_map(|(at, it)| Some((it, shelf.find(it.path.as_ref(), &self.name_of(at))?)))
    }

    fn end(&self, shelf: &Shelf) -> io::Result<()> {
        match fs::remove_file(self.file(shelf)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn name_of(&self, position: usize) -> String {
        format!("{}-{position}", self.key)
    }

    fn file(&self, shelf: &Shelf) -> PathBuf {
        shelf.waiting().join(format!("{}.json", self.key))
    }
}

impl Moves {
    /// A phrase for the user; `None` if no file was moved.
    pub(crate) fn text(&self) -> Option<String> {
        let failed = in_words(&self.failed).map(|files| format!("what it wrote is now {files}"));
        let kept =
            self.kept_files().map(|files| format!("what was among its outputs is now {files}"));
        failed.into_iter().chain(kept).reduce(|failed, kept| format!("{failed}; {kept}"))
    }

    pub(crate) fn kept_files(&self) -> Option<String> {
        in_words(&self.kept)
    }
}

fn in_words(files: &[PathBuf]) -> Option<String> {
    let (first, rest) = files.split_first()?;
    let more = (!rest.is_empty()).then(|| format!(" and {}", plural(rest.len(), "more file")));
    Some(one_line(first) + &more.unwrap_or_default())
}

/// Whether `path` is a device, a named pipe or a socket, such as `/dev/null`.
fn is_special(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|entry| !entry.is_file() && !entry.is_symlink())
}

fn put_back(waiting: &Path, path: &Path) -> io::Result<()> {
    if is_there(path) {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::rename(waiting, path)
}

/// Whether two files have the same contents, or two links the same target.
fn are_equal(one: &Path, other: &Path) -> bool {
    let digest = |path| digest::of_file(SystemTime::now(), path, None).map(|file| file.digest).ok();
    let len = |path: &Path| path.metadata().map(|file| file.len()).ok();
    match [one, other].map(|path| fs::read_link(path).ok()) {
        [None, None] => {
            len(one) == len(other)
                && digest(one).zip(digest(other)).is_some_and(|(one, other)| one.matches(&other))
        }
        [one, other] => one == other,
    }
}
