//! Receives the arguments from the input thread, numbers them, and records them in the run log.

use std::ffi::OsStr;
use std::io;
use std::mem::replace;
use std::path::{Component, Path};

use tripod_fleet::client::SharedDirectory;

use super::plan::Reporting;
use super::resumption::Resumption;
use crate::input::{Argument, ArgumentChannel};
use crate::log::event::Queued;
use crate::log::journal::{JobHistory, Journal, PreviousRun, variables};
use crate::named_files::{NamedFiles, from_here};
use crate::output::{CommandReport, ConsoleWriter, OptionTemplates};
use crate::tasks::BatchWork;

pub(super) struct Intake<'a> {
    work: &'a BatchWork,
    templates: &'a OptionTemplates,
    /// `None` after the end of the input.
    batches: Option<ArgumentChannel>,
    /// The number of jobs so far.
    pub(super) count: u64,
    journal: Journal,
    pub(super) resumption: Resumption<'a>,
    stderr: ConsoleWriter,
    /// Whether the remark about skipped log files was printed. Each remark about the input is
    /// printed only once.
    has_noted_log_file: bool,
    has_noted_words: bool,
}

impl<'a> Intake<'a> {
    pub(super) fn new(
        work: &'a BatchWork,
        options: &'a Reporting,
        batches: ArgumentChannel,
        journal: Journal,
        previous_run: PreviousRun,
        stderr: &ConsoleWriter,
    ) -> Self {
        Self {
            work,
            batches: Some(batches),
            count: 0,
            templates: &options.templates,
            resumption: Resumption::new(
                work,
                options,
                previous_run,
                journal.clone(),
                stderr.clone(),
            ),
            journal,
            stderr: stderr.clone(),
            has_noted_log_file: false,
            has_noted_words: options.is_quiet,
        }
    }

    /// Whether more arguments may come.
    pub(super) fn is_open(&self) -> bool {
        self.batches.is_some()
    }

    /// Waits for more arguments; there are none at the end of the input. An error ends the input
    /// too. Cancel-safe.
    pub(super) async fn read(&mut self) -> io::Result<Vec<Argument>> {
        let Some(batches) = &mut self.batches else { return Ok(Vec::new()) };
        let batch = batches.recv().await;
        if !matches!(batch, Some(Ok(_))) {
            self.batches = None;
        }
        if batch.is_none() {
            self.journal.input_ended();
        }
        batch.unwrap_or(Ok(Vec::new()))
    }

    /// Removes the files of run logs from `arguments`: `find . | tripod map xz` would compress the
    /// log while it is written. The same goes for the file by which the workers of `--on` recognise
    /// a shared working directory.
    pub(super) fn remove_log_files(&mut self, arguments: &mut Vec<Argument>) {
        let is_marker = |value: &OsStr| {
            Path::new(value).file_name().is_some_and(|name| {
                name.as_encoded_bytes().starts_with(SharedDirectory::PREFIX.as_bytes())
            })
        };
        arguments.retain(|argument| !argument.values.iter().any(is_marker));
        let count = arguments.len();
        arguments.retain(|argument| !self.journal.has_file(&argument.values));
        if arguments.len() < count && !replace(&mut self.has_noted_log_file, true) {
            self.stderr.line("tripod: skipping files of run logs (--no-log writes none)");
        }
    }

    /// Gives `argument` the next number, and finds its history in the resumed run. A new command is
    /// logged.
    pub(super) fn register(&mut self, argument: &Argument) -> io::Result<JobHistory> {
        self.count += 1;
        self.remark_on(argument);
        let number = self.count;
        let text = &argument.values.text();
        let work = self.work;
        let command = work.command_text(argument.composed.as_deref(), &argument.values, number);
        let variables = work.variables(number);
        let details = self.details(argument);
        let after = work.dependency_names(number);
        let describe = |entry| {
            let mut queued = Queued::new(entry, text, &command);
            queued.size_bytes = work.task(number).map_or(argument.size_bytes, |it| it.input_bytes);
            queued.details.clone_from(&details);
            queued.after.clone_from(&after);
            queued.flags = work.flags(number);
            queued.variables_hash = variables::hash(variables);
            queued
        };
        let previous_run = &mut self.resumption.previous_run;
        let mut known = previous_run.take(text, &command, [&details, &after], variables)?;
        for earlier in work.task(number).into_iter().flat_map(|task| &task.earlier_wordings) {
            if known.is_none() {
                known = previous_run.take(
                    text,
                    &earlier.script,
                    [&details, &after],
                    &earlier.variables,
                )?;
            }
        }
        let mut history = known.unwrap_or_else(|| self.journal.queue(describe));
        self.resumption.review(number, &argument.values, &command, &mut history);
        Ok(history)
    }

    /// The details that identify the work of the latest job, besides its argument and its command.
    fn details(&self, argument: &Argument) -> Vec<String> {
        let mut paths = self.templates.files(&argument.values, self.count);
        paths.extend(self.templates.directory(&argument.values, self.count));
        let mut details = Vec::from_iter(paths.iter().map(|path| from_here(path)));
        details.sort_unstable();
        details.extend(argument.header_checksum.map(|checksum| format!("header {checksum:08x}")));
        let gathering = self.work.task(self.count).and_then(|task| task.gathering.as_ref());
        details.extend(gathering.map(|gathering| format!("gathers {}", gathering.order)));
        details
    }

    /// The files that this command depends on. A resumed run checks whether they have changed.
    pub(super) fn files_of(&self, report: &CommandReport) -> NamedFiles {
        // Two kinds of command have no such paths. `tripod parallel` and `xargs` do not resume from
        // the run log, and a task with an up-to-date check has declared its files.
        let is_tracked = self.work.task(report.number).is_some_and(|task| task.tracked.is_some());
        if report.composed.is_some() || is_tracked {
            return NamedFiles::default();
        }
        let directory = self.templates.directory(&report.values, report.number).unwrap_or_default();
        let NamedFiles { mut paths, patterns } = NamedFiles::of(&report.command, &directory);
        // Words such as `.` and `/` are mostly no input: think of `jq .` or `cp {} .`.
        paths.retain(|path| {
            *path != directory && path.components().any(|it| matches!(it, Component::Normal(_)))
        });
        for value in report.values.iter().filter(|_| !report.is_named) {
            paths.push(if directory == value { value.into() } else { directory.join(value) });
        }
        paths.extend(self.templates.files(&report.values, report.number));
        paths.extend(self.templates.common.iter().cloned());
        paths.sort_unstable();
        paths.dedup();
        NamedFiles { paths, patterns }
    }

    /// Warns if a line is probably not passed as the user meant it.
    fn remark_on(&mut self, argument: &Argument) {
        let number = self.count;
        let is_resume = |word: &&OsStr| *word == "--resume" || *word == "--resume-failed";
        if let Some(option) = argument.values.iter().find(is_resume) {
            self.stderr.line(format!(
                "tripod: argument {number} is {}, and goes to the command; options of tripod come before the command",
                option.display()
            ));
        }
        if argument.has_words && !replace(&mut self.has_noted_words, true) {
            self.stderr.line(
                "tripod: a line with blanks is passed as one argument; --words splits it, as xargs does",
            );
        }
    }
}
