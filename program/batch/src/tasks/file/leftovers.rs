//! Finds the tasks that may read files which are left over from other tasks.
//!
//! Such a file is not declared any more, so Tripod leaves it where it is. A task that may take it
//! for a result does not run.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use tripod_text::printable::one_line;

use super::link::Selection;
use super::names::TaskNames;
use super::task::FileTask;
use crate::named_files::NamedFiles;
use crate::tasks::freshness::{FileSet, Leftover, Overlap, Place, PlaceIndex};

/// For each of `tasks`, why it must not run beside the `leftovers`.
pub(super) fn refusals(tasks: &[FileTask], leftovers: &[Leftover]) -> Vec<Option<String>> {
    let mut files = PlaceIndex::default();
    for leftover in leftovers {
        leftover.files.iter().for_each(|path| files.add(Place::of_path(path), (leftover, &**path)));
    }
    let (names, sources) = (TaskNames::of(tasks), sources_of_matrices(tasks));
    let gone = leftovers.iter().filter(|leftover| leftover.is_task_gone);
    let gone = Vec::from_iter(gone.filter_map(|it| Some((it, names.values_in(&it.task)?))));
    let refusal = |task: &FileTask| {
        let selects = |selection: &Selection, former: &Selection| {
            let differs = |(name, value): &(String, String)| {
                former.values.iter().any(|(own, other)| own == name && other != value)
            };
            sources[&*selection.family].contains(&*former.family)
                && !selection.values.iter().any(differs)
        };
        let former =
            gone.iter().find(|(_, former)| task.selections.iter().any(|it| selects(it, former)));
        let wildcards =
            NamedFiles::of(task.command_text().as_ref(), &task.files.directory).patterns;
        let reads_only_given = task.gathers && wildcards.is_empty();
        let former = former
            .filter(|_| !reads_only_given)
            .map(|(leftover, _)| (*leftover, &*leftover.files[0]));
        former
            .or_else(|| matched(task, wildcards, tasks, &files))
            .map(|(leftover, path)| reason(leftover, path))
    };
    let may_read = |task: &&FileTask| !(task.is_group || task.is_always || task.is_service);
    tasks.iter().map(|task| Some(task).filter(may_read).and_then(refusal)).collect()
}

/// For each matrix, itself and the matrices before it whose files reach its dependents. A task that
/// gathers passes on only what it was given.
fn sources_of_matrices(tasks: &[FileTask]) -> HashMap<&str, BTreeSet<&str>> {
    let mut sources = HashMap::<_, BTreeSet<_>>::new();
    for task in tasks {
        let Some(family) = task.family.as_deref() else { continue };
        let before = task.before();
        let earlier =
            before.iter().filter(|_| !task.gathers).filter_map(|it| tasks[it].family.as_deref());
        let earlier = BTreeSet::from_iter(earlier);
        let found = Vec::from_iter(earlier.iter().flat_map(|it| &sources[it]).copied());
        sources.entry(family).or_default().extend(found.into_iter().chain([family]));
    }
    sources
}

/// A file that the `wildcards` of the task's command match, or that its `inputs` take in without
/// naming it. So does a directory that it gathers from another of the `tasks`.
fn matched<'a>(
    task: &FileTask,
    wildcards: Vec<String>,
    tasks: &[FileTask],
    files: &PlaceIndex<(&'a Leftover, &'a Path)>,
) -> Option<(&'a Leftover, &'a Path)> {
    let directory = &task.files.directory;
    let wildcards = FileSet::parse(wildcards).unwrap_or_default().places(Path::new(""));
    let inputs = task.files.input_places().into_iter().filter(|it| !it.is_all_over(directory));
    let gathered = task.listed.iter().flat_map(|need| tasks[*need].files.output_places());
    inputs.chain(wildcards).chain(gathered.filter(Place::is_literal)).find_map(|place| {
        let mut around = files.around(&place).into_iter();
        around.find_map(|(_, file, overlap)| (overlap == Overlap::Likely).then_some(*file))
    })
}

fn reason(leftover: &Leftover, path: &Path) -> String {
    let state = if leftover.is_task_gone { "no longer exists" } else { "has other outputs now" };
    format!(
        "it may read {}, which is left over from a task that {state}, {}; move the leftovers away with --prune, or read only \"$@\"",
        one_line(path),
        one_line(&leftover.task),
    )
}
