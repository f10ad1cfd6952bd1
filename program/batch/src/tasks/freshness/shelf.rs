//! The places where files go that must not stay among the outputs of a task.
//!
//! They are folders beside the records. A file on another file system goes to a folder `.tripod`
//! beside its directory of outputs instead, so nothing is ever copied. No file keeps its extension,
//! so that a search for results does not find it.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use tripod_os::private;

use super::file_set::FileSet;
use super::record::RecordStore;
use crate::log::location::PROJECT_DIR;

/// The old outputs of the tasks that are running.
const WAITING: &str = "waiting";
/// What the last failed attempts have written.
const FAILED: &str = "failed";
/// Files that may be the only copy of something. Tripod never deletes them.
const KEPT: &str = "kept";

#[derive(Debug, Clone)]
pub(super) struct Shelf {
    folder: PathBuf,
    /// The outputs that patterns name exactly. Some may be directories.
    outputs: Vec<PathBuf>,
}

impl Shelf {
    pub(super) fn of(records: &RecordStore) -> io::Result<Self> {
        Ok(Self { folder: records.folder()?, outputs: Vec::new() })
    }

    /// The shelf for a task with these `outputs` in `directory`.
    pub(super) fn for_outputs(self, outputs: &FileSet, directory: &Path) -> Self {
        Self { outputs: outputs.spelled(directory).collect(), ..self }
    }

    /// The folder with a file `KEY.json` for each attempt that is under way or was killed.
    pub(super) fn waiting(&self) -> PathBuf {
        self.folder.join(WAITING)
    }

    /// Moves the file at `path` to the waiting place with this `name`.
    pub(super) fn set_aside(&self, path: &Path, name: &str) -> io::Result<()> {
        move_to(path, self.places(path, &Path::new(WAITING).join(name))).map(drop)
    }

    /// The file that was [set aside](Self::set_aside) with these arguments, if it is still there.
    pub(super) fn find(&self, path: &Path, name: &str) -> Option<PathBuf> {
        self.places(path, &Path::new(WAITING).join(name)).into_iter().find(|place| is_there(place))
    }

    /// Keeps the `file` that belongs at `path` for good. Returns where it is.
    pub(super) fn keep(&self, file: &Path, path: &Path) -> io::Result<PathBuf> {
        let places = |copy| self.places(path, &below(KEPT, path, &format!(".~{copy}~")));
        let is_free = |places: &[PathBuf; 3]| !places.iter().any(|place| is_there(place));
        move_to(file, (1_u64..).map(places).find(is_free).expect("the numbers do not run out"))
    }

    /// Keeps a file of a failed attempt until the task writes it again, and returns where it is.
    /// That fails on another file system.
    pub(super) fn keep_failed(&self, path: &Path) -> io::Result<PathBuf> {
        let place = self.folder.join(below(FAILED, path, "~"));
        rename(path, &place).map(|()| place)
    }

    /// Deletes what failed attempts have written to these `paths`.
    pub(super) fn forget_failed<'a>(&self, paths: impl Iterator<Item = &'a PathBuf>) {
        if self.folder.join(FAILED).exists() {
            paths
                .for_each(|path| drop(fs::remove_file(self.folder.join(below(FAILED, path, "~")))));
        }
    }

    /// Removes the folders of a `file` that has left its waiting place, if they are its own.
    pub(super) fn tidy(&self, file: &Path) {
        if !file.starts_with(&self.folder) {
            file.ancestors().skip(1).take(2).for_each(|folder| drop(fs::remove_dir(folder)));
        }
    }

    fn places(&self, path: &Path, name: &Path) -> [PathBuf; 3] {
        let top = self.outputs.iter().find(|output| path.starts_with(output));
        let beside = |path: &Path| path.with_file_name(PROJECT_DIR).join(name);
        // The directory of outputs may itself be where the file system begins.
        [self.folder.join(name), beside(top.map_or(path, PathBuf::as_path)), beside(path)]
    }
}

/// Unlike [`Path::exists`], this is true for a broken link.
pub(super) fn is_there(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn below(folder: &str, path: &Path, suffix: &str) -> PathBuf {
    let names = path.components().filter(|name| matches!(name, Component::Normal(_)));
    let mut place = Path::new(folder).join(PathBuf::from_iter(names)).into_os_string();
    place.push(OsStr::new(suffix));
    place.into()
}

fn move_to(file: &Path, places: [PathBuf; 3]) -> io::Result<PathBuf> {
    let mut moved = Err(ErrorKind::CrossesDevices.into());
    for place in places {
        if moved.as_ref().is_err_and(|error: &io::Error| error.kind() == ErrorKind::CrossesDevices)
        {
            moved = rename(file, &place).map(|()| place);
        }
    }
    moved.map_err(|error| io::Error::other(format!("cannot move {}: {error}", file.display())))
}

fn rename(file: &Path, place: &Path) -> io::Result<()> {
    match fs::rename(file, place) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            place.parent().map_or(Ok(()), private::create_folders)?;
            fs::rename(file, place)
        }
        renamed => renamed,
    }
}
