//! Remembers a run that had nothing to do, so that the same run need not check each task again.
//!
//! Such a run leaves `idle.json` beside the records: an [`IdleRun`] as JSON. It lists each path
//! that the run has looked at, with one hash of all their stamps. While that hash and the
//! [request](Request) are the same, every check would come out as before.
//!
//! A run creates the file empty before its first check, and fills it through its handle at the end.
//! Every run that finds work deletes the file. So a run that overlaps with another leaves none.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tripod_os::private;

use super::digest;
use super::file_set::{entries, if_present};
use super::record::{RecordStore, read_json};
use super::{TaskSpec, Tracking};
use crate::output::SKIPS_NAMED_MAX;
use crate::tasks::NamedTask;

const VERSION: u32 = 1;
const FILE: &str = "idle.json";
const MISSING: &str = "missing";

/// All that decides the checks of a run besides its files.
#[derive(Debug)]
pub struct Request {
    sha256: String,
    /// A time before the run has read any file but the task file.
    began: SystemTime,
}

/// A run in which all tasks were up to date.
#[derive(Debug, Serialize, Deserialize)]
pub struct IdleRun {
    v: u32,
    request_sha256: String,
    paths: Vec<PathBuf>,
    stamps_sha256: String,
    pub tasks: usize,
    /// The names of the first few tasks.
    pub first_names: Vec<String>,
}

/// A run that may turn out to have nothing to do.
#[derive(Debug)]
pub struct IdleWatch {
    request_sha256: String,
    paths: Vec<PathBuf>,
    stamps_sha256: String,
    file: File,
    began: SystemTime,
}

impl Request {
    /// The task file may name any variable, so the whole environment counts.
    pub(crate) fn new(task_file_sha256: &str, options: &str) -> Self {
        let mut variables = Vec::<(OsString, OsString)>::from_iter(std::env::vars_os());
        variables.sort();
        let here = std::env::current_dir().unwrap_or_default().into_os_string();
        let parts = (env!("CARGO_PKG_VERSION"), task_file_sha256, options, here, variables);
        Self { sha256: digest::of_parts(&parts), began: SystemTime::now() }
    }
}

impl RecordStore {
    /// The last run, if it had the same `request` and nothing to do, and no file has changed since.
    pub fn idle_run(&self, request: &Request) -> Option<IdleRun> {
        let run: IdleRun = read_json(&self.folder().ok()?.join(FILE))?;
        let is_same = run.v == VERSION && run.request_sha256 == request.sha256;
        let is_unchanged = || has_stamps(request.began, &run.paths, &run.stamps_sha256);
        (is_same && is_unchanged()).then_some(run)
    }

    pub fn forget_idle_run(&self) {
        // Mostly there is no such file.
        drop(self.folder().and_then(|folder| fs::remove_file(folder.join(FILE))));
    }

    /// Notes the state of the `paths` on which the checks depend. Returns `None` if there are no
    /// records yet, or if a file has changed so recently that another change might not show.
    fn watch(
        &self,
        request: Request,
        paths: impl Iterator<Item = io::Result<Vec<PathBuf>>>,
    ) -> Option<IdleWatch> {
        let Request { sha256: request_sha256, began } = request;
        let path = self.folder().ok()?.join(FILE);
        let file = private::open_own(&path, File::options().write(true).create_new(true)).ok()?;
        let (mut seen, mut watched, mut stamps) = (HashSet::new(), Vec::new(), Vec::new());
        for paths in paths {
            for path in paths.ok()?.into_iter().filter(|path| seen.insert(path.clone())) {
                stamps.push(first_stamp(began, &path)?);
                watched.push(path);
            }
        }
        let stamps_sha256 = digest::of_parts(&stamps);
        Some(IdleWatch { request_sha256, paths: watched, stamps_sha256, file, began })
    }
}

impl IdleWatch {
    /// Begins to watch a run of `tasks`, which were made from the files at `sources`.
    pub fn begin(tasks: &[NamedTask], request: Request, sources: Vec<PathBuf>) -> Option<Self> {
        let graph = &tasks.first()?.tracked.as_ref()?.graph;
        let specs = || graph.nodes.iter().map(|node| &node.spec);
        // Each run says what is left over.
        let may_be_idle = specs().all(|spec| spec.tracking == Tracking::Recorded)
            && graph.producers.leftovers.is_empty();
        let files = specs().flat_map(|TaskSpec { files, .. }| {
            [&files.inputs, &files.outputs].map(|set| set.watched(&files.directory))
        });
        may_be_idle.then(|| graph.records.watch(request, [Ok(sources)].into_iter().chain(files)))?
    }

    /// Remembers the run if it has found all its `tasks` up to date, and no file has changed
    /// meanwhile.
    pub fn end(self, tasks: &[NamedTask]) {
        let Self { request_sha256, paths, stamps_sha256, mut file, began } = self;
        let was_skipped =
            |task: &NamedTask| task.tracked.as_ref().is_some_and(|it| it.was_up_to_date());
        if !(tasks.iter().all(was_skipped) && has_stamps(began, &paths, &stamps_sha256)) {
            return;
        }
        let first_names = tasks.iter().take(SKIPS_NAMED_MAX).map(|it| it.name.clone()).collect();
        let tasks = tasks.len();
        let run = IdleRun { v: VERSION, request_sha256, paths, stamps_sha256, tasks, first_names };
        // Without a readable file, the next run checks each task.
        drop(serde_json::to_vec(&run).map(|text| file.write_all(&text)));
    }
}

fn has_stamps(now: SystemTime, paths: &[PathBuf], sha256: &str) -> bool {
    let stamps: Option<Vec<_>> = paths.iter().map(|path| stamp(now, path)).collect();
    stamps.is_some_and(|stamps| digest::of_parts(&stamps) == sha256)
}

/// Like [`stamp`], but also makes sure that a missing file was not deleted since the run has read
/// it.
fn first_stamp(now: SystemTime, path: &Path) -> Option<String> {
    let stamp = stamp(now, path)?;
    if stamp == MISSING {
        let folder = path.ancestors().find_map(|it| if_present(it, fs::metadata).ok()?)?;
        digest::stamp(now, &folder)?;
    }
    Some(stamp)
}

/// A text that changes whenever what is at `path` does; `None` if there is no such text.
fn stamp(now: SystemTime, path: &Path) -> Option<String> {
    let Some(own) = if_present(path, fs::symlink_metadata).ok()? else {
        return Some(MISSING.to_owned());
    };
    let mut stamp = digest::stamp(now, &own)?;
    let file =
        if own.is_symlink() { if_present(path, fs::metadata).ok()? } else { Some(own.clone()) };
    let Some(file) = file else { return Some(stamp) };
    if own.is_symlink() {
        stamp += &digest::stamp(now, &file)?;
    }
    if file.is_dir() {
        // Not every file system changes the times of a directory with its entries.
        let names = Vec::from_iter(entries(path).ok()?.into_iter().map(|(name, _)| name));
        stamp += &digest::of_parts(&names);
    }
    (file.is_file() || file.is_dir()).then_some(stamp)
}
