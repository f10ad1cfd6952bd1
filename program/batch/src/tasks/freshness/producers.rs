//! Which task of a file writes which files.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file_set::FileSet;
use super::place::{Overlap, Place, PlaceIndex};

/// The files that a task has declared.
#[derive(Debug, Default)]
pub(crate) struct DeclaredFiles {
    /// The directory that the patterns are relative to.
    pub(crate) directory: PathBuf,
    pub(crate) inputs: FileSet,
    pub(crate) outputs: FileSet,
}

/// The outputs of all tasks of a file, including those that are not in the run.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    outputs: PlaceIndex<Producer>,
    /// The files that are left over, and belong to no task even if its pattern matches them.
    pub(crate) leftovers: HashSet<PathBuf>,
}

/// A task, as the writer of one of its outputs.
#[derive(Debug, Clone)]
pub(crate) struct Producer {
    pub(crate) task: Arc<str>,
    /// The position of the task in its file.
    pub(crate) position: usize,
    pub(crate) is_temporary: bool,
    /// Whether the task has the same pattern in its `inputs`, as a formatter has.
    pub(crate) rewrites: bool,
}

impl DeclaredFiles {
    pub(crate) fn input_places(&self) -> Vec<Place> {
        self.inputs.places(&self.directory)
    }

    pub(crate) fn output_places(&self) -> Vec<Place> {
        self.outputs.places(&self.directory)
    }
}

impl Producers {
    pub(crate) fn add(&mut self, output: Place, producer: Producer) {
        self.outputs.add(output, producer);
    }

    /// The outputs that overlap with `place`.
    pub(crate) fn around(&self, place: &Place) -> Vec<(&Place, &Producer, Overlap)> {
        self.outputs.around(place)
    }

    /// The tasks that create `path`, or something below it.
    pub(crate) fn of(&self, path: &Path) -> impl Iterator<Item = (&Place, &Producer)> {
        let found = self.around(&Place::of_path(path)).into_iter();
        let found = found.filter(|(_, it, overlap)| *overlap > Overlap::Possible && !it.rewrites);
        found.map(|(place, producer, _)| (place, producer))
    }

    /// Whether `path` belongs to another task than `task`: the one with the narrower pattern.
    pub(super) fn is_of_other(&self, task: &str, path: &Path) -> bool {
        let claims = self.of(path).map(|(place, it)| (place.narrowness(), *it.task != *task));
        claims.max().is_some_and(|(_, is_other)| is_other) || self.leftovers.contains(path)
    }
}
