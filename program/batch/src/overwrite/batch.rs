//! Checks that the outputs of a batch do not replace the files that Tripod reads, or the files that
//! its commands are given.
//!
//! An argument may name an output of an earlier run by chance, as with `::: *`. So a job log may
//! replace a job log, and results may replace results. Standard output may be an argument too, as
//! in `find . | xargs wc > counts`.

use std::collections::HashSet;
use std::ffi::OsString;
use std::hash::BuildHasher;
use std::io;
use std::path::{Path, PathBuf};

use tripod_text::failure::Failure;
use tripod_text::printable::{label, one_line};

use super::{FileId, OverwriteError, ProtectedFiles, start_of};
use crate::input::{ArgumentSource, BatchCheck, ListOrigin, ListSpec};
use crate::log::location;
use crate::named_files::paths_in;
use crate::output::OptionTemplates;
use crate::output::joblog::Joblog;
use crate::output::results_dir::ResultFiles;
use crate::template::{Template, Values};

/// How many bytes of a table are read to recognise it. This is enough for the first row, up to the
/// command.
const ROW_BYTES: usize = 512;

/// The files that the outputs of a batch must not replace.
#[derive(Debug, Clone)]
pub struct BatchFiles {
    /// The files that Tripod itself reads.
    pub read: ProtectedFiles,
    arguments: HashSet<FileId>,
    /// Whether `--joblog` or `--results` is given. If neither is, the arguments are not looked up.
    has_outputs: bool,
}

impl BatchFiles {
    /// Protects the files with `settings`, and the event files of the run logs: the numbered logs
    /// of this directory, and the named `log`.
    pub fn new(
        settings: impl IntoIterator<Item = PathBuf>,
        has_outputs: bool,
        log: Option<&Path>,
    ) -> Self {
        let mut read = ProtectedFiles::default();
        read.add_all("the settings file", settings);
        let numbers = if has_outputs { location::numbers() } else { Vec::new() };
        let logs = numbers.into_iter().map(location::of_number).chain(log.map(Path::to_owned));
        read.add_all("the run log", logs.map(|log| log.join(location::EVENTS)));
        Self { read, arguments: HashSet::new(), has_outputs }
    }

    /// Protects the `lists`, and the files that they or the `command` name on the command line.
    pub fn add_command_line(&mut self, command: &[OsString], lists: &[ListSpec]) {
        self.add_arguments(command);
        self.add_arguments(command.iter().filter_map(|it| it.to_str()?.split(' ').next()).take(1));
        for list in lists {
            match &list.origin {
                ListOrigin::Given(words) => self.add_arguments(words),
                ListOrigin::Stdin => _ = self.read.add_input("the input", "-"),
                ListOrigin::File(path) => _ = self.read.add("the input", path),
            }
        }
    }

    /// Protects files that commands are given.
    pub fn add_arguments(&mut self, words: impl IntoIterator<Item: AsRef<Path>>) {
        if self.has_outputs {
            let files = words.into_iter().filter_map(|word| word.as_ref().metadata().ok());
            self.arguments.extend(files.filter_map(|file| FileId::of(&file)));
        }
    }

    /// Checks standard output and the job log.
    pub fn check_run(&self, joblog: Option<&Joblog>) -> Result<(), Failure> {
        self.read.check_stdout()?;
        joblog.and_then(Joblog::path).map_or(Ok(()), |path| self.check_table("--joblog", path))
    }

    /// If the job log would replace a file that is not a job log, checks that this file is not
    /// among the first arguments of `source`.
    pub fn check_first_arguments(
        &mut self,
        joblog: Option<&Joblog>,
        source: &mut ArgumentSource,
    ) -> Result<(), Failure> {
        let is_other_file = |path: &&Path| path.is_file() && !is_table(&start_of(path, ROW_BYTES));
        let Some(path) = joblog.and_then(Joblog::path).filter(is_other_file) else { return Ok(()) };
        self.add_arguments(source.read_ahead(1));
        self.check_table("--joblog", path)
    }

    /// Checks a file that gets a row for each command.
    pub fn check_table(&self, option: &str, path: &Path) -> Result<(), Failure> {
        self.check(option, path, || is_table(&start_of(path, ROW_BYTES))).map_err(Failure::usage)
    }

    pub fn check_results(&self, files: &ResultFiles) -> Result<(), OverwriteError> {
        let is_earlier_result = || files.iter().all(|path| path.is_file());
        files.iter().try_for_each(|path| self.check("--results", path, is_earlier_result))
    }

    /// A check that refuses the `--results` or `--return` of a command; `None` without these
    /// options.
    pub fn guard(mut self, template: Template, templates: &OptionTemplates) -> Option<BatchCheck> {
        let results = templates.results.clone();
        let returned = templates.returned.clone();
        if results.is_none() && returned.is_empty() {
            return None;
        }
        let mut numbers = 1..;
        let mut written = WrittenFiles::default();
        let mut check = move |batch: &[&Values]| -> Result<(), OverwriteError> {
            self.add_arguments(batch.iter().flat_map(|values| values.iter()));
            for (values, number) in batch.iter().zip(&mut numbers) {
                if let Some(results) = &results {
                    let files = results.files(values, number, None);
                    if files[0].metadata().is_ok_and(|file| file.len() > 0) {
                        self.add_arguments(paths_in(
                            &template.display(values, number),
                            "".as_ref(),
                        ));
                    }
                    self.check_results(&files)?;
                    written.add("--results", &files, values)?;
                }
                // Do not check returned files against the arguments: `--send {} --return {}` is how
                // a command changes its file on another machine.
                for path in returned.iter().flat_map(|name| name.fill_each(values, number)) {
                    self.read.check("--return", path.as_ref())?;
                }
            }
            Ok(())
        };
        Some(Box::new(move |batch| check(batch).map_err(io::Error::other)))
    }

    fn check(
        &self,
        option: &str,
        path: &Path,
        is_earlier_output: impl FnOnce() -> bool,
    ) -> Result<(), OverwriteError> {
        self.read.check(option, path)?;
        if FileId::at(path).is_some_and(|id| self.arguments.contains(&id)) && !is_earlier_output() {
            return Err(OverwriteError::new(option, path, "an input of the commands"));
        }
        Ok(())
    }
}

/// The files that the commands so far write. Only hashes of their paths are kept.
#[derive(Debug, Default)]
pub struct WrittenFiles(HashSet<u64>);

impl WrittenFiles {
    /// Adds the `paths` that `option` names for the command with these `values`.
    ///
    /// # Errors
    /// If an earlier command writes one of them.
    pub fn add(
        &mut self,
        option: &'static str,
        paths: &[PathBuf],
        values: &Values,
    ) -> Result<(), OverwriteError> {
        for path in paths {
            if !self.0.insert(self.0.hasher().hash_one(path.trim_prefix("."))) {
                let (path, argument) = (one_line(path), label(values.text(), 60));
                return Err(OverwriteError::Twice { option, path, argument });
            }
        }
        Ok(())
    }
}

/// Whether a file that begins with `start` is empty, a job log, or a table of `--results`.
fn is_table(start: &[u8]) -> bool {
    let text = String::from_utf8_lossy(start);
    let Some(line) = text.lines().next() else { return true };
    // `--joblog +FILE` writes no header.
    let is_row = matches!(Vec::from_iter(line.split('\t'))[..], [_, ":", _, _, _, _, _, _, _, ..]);
    is_row || line.contains("JobRuntime")
}
