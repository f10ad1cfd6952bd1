//! Composes the jobs of `tripod parallel`, one after the other, from arguments, data or an earlier job log.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tripod_runner::slots::{Slot, Slots};

use super::batches::RowBatches;
use super::edit::{Editor, PartialCommand};
use super::feed::{Feed, Feeds};
use super::job::{JobResources, ParallelJob};
use super::pacing::Pacing;
use super::run_setup::{Delivery, RunSetup};
use super::template::TextTemplate;
use super::templates::Templates;
use crate::batch::output::Tag;
use crate::verbs::front_end::is_confirmed;

pub(super) struct Composer {
    pub(super) setup: Arc<RunSetup>,
    pub(super) templates: Templates,
    pub(super) editor: Editor,
    pub(super) batches: Option<RowBatches>,
    pub(super) feeds: Option<Feeds>,
    /// The numbers of the commands.
    pub(super) numbers: Box<dyn Iterator<Item = u64> + Send>,
    /// The numbers of the commands that an earlier run has done.
    pub(super) done: BTreeSet<u64>,
    pub(super) options: JobOptions,
    pub(super) pacing: Option<Pacing>,
    pub(super) slots: Slots,
    /// How many jobs may exist at a time. If that is the number that run at once, each job's permit is its job
    /// slot.
    pub(super) permits: NonZeroUsize,
}

/// Options that concern each job.
#[derive(Debug)]
pub(super) struct JobOptions {
    /// Whether all rows are still to be read in advance, and whether to shuffle them.
    pub(super) reads_all: bool,
    pub(super) shuffles: bool,
    /// `-N0`: whether the commands get no values.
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
            self.editor.total = batches.read_all(self.options.shuffles)?;
            self.setup.tally.total.get_or_init(|| self.editor.total);
        }
        while self.batches.as_mut().map_or(Ok(true), RowBatches::has_more)? {
            let feed = self.feeds.as_mut().map(Iterator::next);
            let Some(number) = self.numbers.next() else { break };
            if matches!(feed, Some(None)) {
                break;
            }
            let permit = self.slots.wait_for_one_of(self.permits);
            let mut command =
                PartialCommand::new(number, permit.number(), self.options.withholds_values);
            match &mut self.batches {
                Some(batches) => batches.fill(&mut self.editor, &mut command)?,
                None if self.setup.delivery != Delivery::Stdin => {
                    command.push(vec![b"$PARALLEL_TMP".to_vec()])
                }
                None => {}
            }
            let results = self.templates.results(&self.setup, &mut self.editor, &mut command)?;
            let is_saved =
                self.options.skips_saved && results.as_ref().is_some_and(|[out, ..]| out.is_file());
            if self.done.contains(&number) || is_saved {
                self.setup.tally.count_resumed();
                continue;
            }
            if let Some(pacing) = &mut self.pacing {
                pacing.wait();
            }
            return self.job(command, results, permit, feed.flatten().transpose()?).map(Some);
        }
        Ok(None)
    }

    fn job(
        &mut self,
        mut command: PartialCommand,
        results: Option<[PathBuf; 3]>,
        permit: Slot,
        feed: Option<Feed>,
    ) -> io::Result<ParallelJob> {
        let Self { templates, editor, setup, options, .. } = self;
        let mut fill = |template: &TextTemplate| template.fill(editor, &mut command);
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
            command.is_skipped |= !editor.is_true(&condition, &mut command)?;
        }
        let is_skipped = command.is_skipped
            || (options.asks && !is_confirmed(&[&text, &b" ?..."[..]].concat())?);
        let script = if is_skipped {
            Some(b"true".to_vec())
        } else {
            (options.quotings > 0).then(|| print_quoted(&text, options.quotings, setup))
        };
        let sent = feed.as_ref().filter(|feed| !matches!(feed, Feed::Part { .. }));
        Ok(ParallelJob {
            setup: Arc::clone(setup),
            number: command.number,
            text: OsString::from_vec(text),
            script,
            is_skipped,
            slot: (self.permits.get() <= editor.jobs).then_some(command.slot),
            values: command.values,
            retries: retries.filter(|_| !is_skipped).unwrap_or(0),
            tag: tag.map(|tag| Tag::new(&[&tag, &b"\t"[..]].concat()).also_after_returns()),
            directory,
            results,
            copies,
            fed_bytes: feed.as_ref().map_or(0, Feed::len),
            sent_bytes: sent.map_or(0, Feed::len),
            followed: Mutex::default(),
            held: JobResources::new(permit, feed),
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

/// `--retries` counts all attempts, and 0 means no limit.
fn retries(attempts: &[u8]) -> io::Result<u32> {
    let text = String::from_utf8_lossy(attempts);
    let attempts = text.trim().parse::<u32>();
    attempts
        .map(|attempts| attempts.wrapping_sub(1))
        .map_err(|_| io::Error::other(format!("--retries needs a number, not {text:?}")))
}
