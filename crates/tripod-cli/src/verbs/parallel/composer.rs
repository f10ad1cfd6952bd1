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
use super::setting::{Delivery, RunSetup};
use super::template::TextTemplate;
use super::texts::Templates;
use crate::batch::output::Tag;
use crate::verbs::front_end::is_confirmed;

pub(super) struct Composer {
    pub(super) setting: Arc<RunSetup>,
    pub(super) texts: Templates,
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
    pub(super) is_mute: bool,
    pub(super) skips_saved: bool,
    pub(super) asks: bool,
    /// How often `--shell-quote` was given.
    pub(super) quotings: usize,
}

impl Composer {
    /// Waits until another job may exist, and returns it.
    pub(super) fn next(&mut self) -> io::Result<Option<ParallelJob>> {
        if let Some(batches) =
            self.batches.as_mut().filter(|_| std::mem::take(&mut self.options.reads_all))
        {
            self.editor.total = batches.read_all(self.options.shuffles)?;
            self.setting.tally.total.get_or_init(|| self.editor.total);
        }
        while self.batches.as_mut().map_or(Ok(true), RowBatches::has_more)? {
            let feed = self.feeds.as_mut().map(Iterator::next);
            let (Some(number), None | Some(Some(_))) = (self.numbers.next(), &feed) else { break };
            let permit = self.slots.wait_for_one_of(self.permits);
            let mut call = PartialCommand::new(number, permit.number(), self.options.is_mute);
            match &mut self.batches {
                Some(batches) => batches.fill(&mut self.editor, &mut call)?,
                None if self.setting.delivery != Delivery::Stdin => {
                    call.push(vec![b"$PARALLEL_TMP".to_vec()])
                }
                None => {}
            }
            let results = self.texts.results(&self.setting, &mut self.editor, &mut call)?;
            let is_saved =
                self.options.skips_saved && results.as_ref().is_some_and(|[out, ..]| out.is_file());
            if self.done.contains(&number) || is_saved {
                self.setting.tally.count_resumed();
                continue;
            }
            if let Some(pacing) = &mut self.pacing {
                pacing.wait();
            }
            return self.job(call, results, permit, feed.flatten().transpose()?).map(Some);
        }
        Ok(None)
    }

    fn job(
        &mut self,
        mut call: PartialCommand,
        results: Option<[PathBuf; 3]>,
        permit: Slot,
        feed: Option<Feed>,
    ) -> io::Result<ParallelJob> {
        let Self { texts, editor, setting, options, .. } = self;
        let mut fill = |template: &TextTemplate| template.fill(editor, &mut call);
        let path = |bytes| PathBuf::from(OsString::from_vec(bytes));
        let text = fill(&texts.command)?;
        let tag = texts.tag.as_ref().map(&mut fill).transpose()?;
        let directory = texts.directory.as_ref().map(&mut fill).transpose()?.map(path);
        let retries = texts
            .retries
            .as_ref()
            .map(&mut fill)
            .transpose()?
            .map(|text| retries(&text))
            .transpose()?;
        let copies =
            texts.copies.iter().map(|[name, contents]| Ok((path(fill(name)?), fill(contents)?)));
        let copies = copies.collect::<io::Result<_>>()?;
        for condition in texts.filters.iter().map(fill).collect::<io::Result<Vec<_>>>()? {
            call.is_skipped |= !editor.is_true(&condition, &mut call)?;
        }
        let is_skipped =
            call.is_skipped || (options.asks && !is_confirmed(&[&text, &b" ?..."[..]].concat())?);
        let script = match options.quotings {
            _ if is_skipped => Some(b"true".to_vec()),
            0 => None,
            // Quote once more, for the shell that prints the text.
            count => Some(
                [
                    b"printf '%s\\n' ".to_vec(),
                    (0..=count).fold(text.clone(), |text, _| setting.shell.quoting.quote(&text)),
                ]
                .concat(),
            ),
        };
        Ok(ParallelJob {
            setting: Arc::clone(setting),
            number: call.number,
            text: OsString::from_vec(text),
            script,
            is_skipped,
            slot: (self.permits.get() <= editor.jobs).then_some(call.slot),
            values: call.values,
            retries: retries.filter(|_| !is_skipped).unwrap_or(0),
            tag: tag.map(|tag| Tag::new(&[&tag, &b"\t"[..]].concat()).also_after_returns()),
            directory,
            results,
            copies,
            fed_bytes: feed.as_ref().map_or(0, Feed::len),
            sent_bytes: feed
                .iter()
                .filter(|it| !matches!(it, Feed::Part { .. }))
                .map(Feed::len)
                .sum(),
            followed: Mutex::default(),
            held: JobResources::new(permit, feed),
            problem: Arc::default(),
        })
    }
}

/// `--retries` counts all attempts, and 0 means no limit.
fn retries(attempts: &[u8]) -> io::Result<u32> {
    let text = String::from_utf8_lossy(attempts);
    let attempts = text.trim().parse::<u32>();
    attempts
        .map(|attempts| attempts.wrapping_sub(1))
        .map_err(|_| io::Error::other(format!("--retries needs a number, not {text:?}")))
}
