//! Composes the jobs of `tripod parallel`, one after the other, from arguments, data or an earlier
//! job log.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tripod_runner::slots::{Slot, Slots};

use super::batches::RowBatches;
use super::error::ParallelError;
use super::job::{JobResources, ParallelJob};
use super::job_templates::JobTemplates;
use super::run_setup::{Delivery, RunSetup};
use super::stdin_data::{StdinData, StdinSource};
use super::template::TextTemplate;
use super::throttle::LoadThrottle;
use super::transform::{Evaluator, PartialCommand};
use crate::terminal::is_confirmed;
use tripod_batch::output::Tag;
use tripod_batch::overwrite::{BatchFiles, OverwriteError};

pub(super) struct Composer {
    pub(super) setup: Arc<RunSetup>,
    pub(super) templates: JobTemplates,
    pub(super) evaluator: Evaluator,
    pub(super) batches: Option<RowBatches>,
    pub(super) stdin: Option<StdinSource>,
    /// The numbers of the commands.
    pub(super) numbers: Box<dyn Iterator<Item = u64> + Send>,
    /// The numbers of the commands that an earlier run has done.
    pub(super) done: BTreeSet<u64>,
    pub(super) options: JobOptions,
    pub(super) protected: BatchFiles,
    pub(super) throttle: Option<LoadThrottle>,
    pub(super) slots: Slots,
    /// How many jobs may exist at a time, running or composed in advance. Each job holds a numbered
    /// permit. If the limit equals the number of jobs that run at once, the permit's number is the
    /// job's slot.
    pub(super) permits: NonZeroUsize,
}

/// Options that concern each job.
#[derive(Debug)]
pub(super) struct JobOptions {
    /// Whether all rows have yet to be read in advance. `shuffles` says whether to shuffle them
    /// then.
    pub(super) reads_all: bool,
    pub(super) shuffles: bool,
    /// Whether the commands get no values, as with `-N0` or `--pipe-part`.
    pub(super) withholds_values: bool,
    /// `--resume`: whether to skip a command whose file of `--results` exists.
    pub(super) skips_saved: bool,
    /// `--interactive`: whether the user confirms each command.
    pub(super) asks: bool,
    /// How often `--shell-quote` was given.
    pub(super) quotings: usize,
}

impl Composer {
    /// Waits until another job may exist, and returns it.
    pub(super) fn next(&mut self) -> io::Result<Option<ParallelJob>> {
        if self.options.reads_all
            && let Some(batches) = &mut self.batches
        {
            self.options.reads_all = false;
            self.evaluator.total = batches.read_all(self.options.shuffles)?;
            self.setup.counter.total.get_or_init(|| self.evaluator.total);
        }
        while self.batches.as_mut().map_or(Ok(true), RowBatches::has_more)? {
            let data = self.stdin.as_mut().map(Iterator::next);
            let Some(number) = self.numbers.next() else { break };
            if matches!(data, Some(None)) {
                break;
            }
            let permit = self.slots.wait_for_one_of(self.permits);
            let mut command =
                PartialCommand::new(number, permit.number(), self.options.withholds_values);
            match &mut self.batches {
                Some(batches) => batches.fill(&mut self.evaluator, &mut command)?,
                None if self.setup.delivery != Delivery::Stdin => {
                    command.push(vec![b"$PARALLEL_TMP".to_vec()])
                }
                None => {}
            }
            let results = self.templates.results(&self.setup, &mut self.evaluator, &mut command)?;
            let is_saved =
                self.options.skips_saved && results.as_ref().is_some_and(|[out, ..]| out.is_file());
            if self.done.contains(&number) || is_saved {
                self.setup.counter.count_resumed();
                continue;
            }
            if let Some(throttle) = &mut self.throttle {
                throttle.wait();
            }
            let job = self.job(command, results, permit, data.flatten().transpose()?)?;
            self.check_outputs(&job).map_err(io::Error::other)?;
            return Ok(Some(job));
        }
        Ok(None)
    }

    fn check_outputs(&mut self, job: &ParallelJob) -> Result<(), OverwriteError> {
        if let Some(results) = &job.results {
            self.protected.add_arguments(job.values.iter().map(|value| OsStr::from_bytes(value)));
            self.protected.check_results(results)?;
        }
        let read = &self.protected.read;
        job.copies.iter().try_for_each(|(path, _)| read.check("the copy", path))?;
        let [_, returned] = &job.travelling;
        returned.iter().try_for_each(|path| read.check("--return", path))
    }

    fn job(
        &mut self,
        mut command: PartialCommand,
        results: Option<[PathBuf; 3]>,
        permit: Slot,
        data: Option<StdinData>,
    ) -> io::Result<ParallelJob> {
        let Self { templates, evaluator, setup, options, .. } = self;
        let mut fill = |template: &TextTemplate| template.fill(evaluator, &mut command);
        let path = |bytes| PathBuf::from(OsString::from_vec(bytes));
        let text = fill(&templates.command)?;
        let tag = templates.tag.as_ref().map(&mut fill).transpose()?;
        let directory = templates.directory.as_ref().map(&mut fill).transpose()?.map(path);
        let attempts = templates.retries.as_ref().map(&mut fill).transpose()?;
        let retries = attempts.as_deref().map(retries).transpose()?;
        let copies = templates
            .copies
            .iter()
            .map(|[name, contents]| Ok((path(fill(name)?), fill(contents)?)));
        let copies = copies.collect::<io::Result<_>>()?;
        for condition in templates.filters.iter().map(fill).collect::<io::Result<Vec<_>>>()? {
            command.is_skipped |= !evaluator.is_true(&condition, &mut command)?;
        }
        let is_skipped = command.is_skipped
            || (options.asks && !is_confirmed(&[&text, &b" ?..."[..]].concat())?);
        let script = if is_skipped {
            Some(b"true".to_vec())
        } else {
            (options.quotings > 0).then(|| print_quoted(&text, options.quotings, setup))
        };
        // Each argument of a command has files of its own.
        let mut paths = |templates: &[TextTemplate]| {
            let mut paths = Vec::new();
            for row in command.rows().filter(|_| setup.is_remote && !is_skipped) {
                let mut single = PartialCommand::new(command.number, command.slot, false);
                single.push(row.to_vec());
                for template in templates {
                    paths.push(path(template.fill(evaluator, &mut single)?));
                }
            }
            io::Result::Ok(paths)
        };
        let travelling = [paths(&templates.sent)?, paths(&templates.returned)?];
        let sent = data.as_ref().filter(|data| !matches!(data, StdinData::Part { .. }));
        Ok(ParallelJob {
            setup: Arc::clone(setup),
            number: command.number,
            text: OsString::from_vec(text),
            script,
            is_skipped,
            slot: (self.permits.get() <= evaluator.jobs).then_some(command.slot),
            values: command.values,
            retries: retries.filter(|_| !is_skipped).unwrap_or(0),
            tag: tag.map(|tag| Tag::new(&[&tag, &b"\t"[..]].concat()).also_after_returns()),
            directory,
            results,
            copies,
            travelling,
            data_bytes: data.as_ref().map_or(0, StdinData::len),
            sent_bytes: sent.map_or(0, StdinData::len),
            tails: Mutex::default(),
            resources: JobResources::new(permit, data),
            problem: Arc::default(),
        })
    }
}

/// A script that prints `text`, quoted `count` times.
fn print_quoted(text: &[u8], count: usize, setup: &RunSetup) -> Vec<u8> {
    // Quote once more, for the shell that runs the script.
    let quoted = (0..=count).fold(text.to_vec(), |text, _| setup.shell.quoting.quote(&text));
    [b"printf '%s\\n' ".to_vec(), quoted].concat()
}

/// Converts the value of `--retries` to a number of retries. That option counts all attempts, and 0
/// means no limit.
fn retries(attempts: &[u8]) -> io::Result<u32> {
    let text = String::from_utf8_lossy(attempts);
    let attempts: u32 =
        text.trim().parse().map_err(|_| ParallelError::Retries(text.to_string()))?;
    Ok(attempts.wrapping_sub(1))
}
