//! Checks the outputs of `tripod parallel` against the files that its command line names.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use tripod_text::failure::Failure;

use super::logins;
use super::result_tables::TableFormat;
use crate::getopt::GivenOptions;
use tripod_batch::input::ListSpec;
use tripod_batch::output::joblog::Joblog;
use tripod_batch::overwrite::BatchFiles;

/// Checks the outputs of the whole run. Returns the protected files, against which the outputs of
/// each job are checked later.
pub(super) fn check(
    given: &GivenOptions,
    settings: impl IntoIterator<Item = PathBuf>,
    profiles: &[PathBuf],
    command: &[OsString],
    lists: &[ListSpec],
) -> Result<BatchFiles, Failure> {
    let has_outputs = given.has("joblog") || given.has("results");
    let mut files = BatchFiles::new(settings, has_outputs, given.value("log").map(path));
    files.add_command_line(command, lists);
    if (lists.is_empty() && !given.has("retry-failed")) || given.has("tee") {
        files.read.add_input("the input", "-");
    }
    for hosts in logins::files(given) {
        files.read.add_input("the list of hosts", hosts);
    }
    let templates = given.all("template").filter_map(|it| it.split(|byte| *byte == b'=').next());
    let jobs = given.value("jobs").filter(|jobs| jobs.iter().any(u8::is_ascii_alphabetic));
    files
        .read
        .add_all("the profile", profiles)
        .add_all("the template", templates.map(path))
        .add_all("--basefile", given.all("basefile").map(path))
        .add_all("--jobs", jobs.map(path));
    let joblog = given.value("joblog").map(|name| Joblog::from(path(name).to_owned()));
    files.check_run(joblog.as_ref())?;
    // `--resume` reads the job log.
    files.read.add_all("the job log", joblog.as_ref().and_then(Joblog::path));
    if let Some(table) = given.value("results").filter(|name| TableFormat::of_file(name).is_some())
    {
        files.check_table("--results", path(table))?;
    }
    Ok(files)
}

fn path(name: &[u8]) -> &Path {
    OsStr::from_bytes(name).as_ref()
}
