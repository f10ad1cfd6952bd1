//! Composes the jobs of `tripod parallel`, one after the other, from arguments, data or an earlier job log.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tripod_runner::slots::{Slot, Slots};

use super::batches::Batches;
use super::edit::{Call, Editor};
use super::feed::{Feed, Feeds};
use super::job::{Held, Job};
use super::pacing::Pacing;
use super::setting::{Delivery, Setting};
use super::template::Template;
use super::texts::Texts;
use crate::batch::output::Tag;
use crate::verbs::front_end::is_confirmed;

pub(super) struct Composer {
    pub(super) setting: Arc<Setting>,
    pub(super) texts: Texts,
    pub(super) editor: Editor,
    pub(super) batches: Option<Batches>,
    pub(super) feeds: Option<Feeds>,
    /// The numbers of the commands.
    pub(super) numbers: Box<dyn Iterator<Item = u64> + Send>,
    /// Those that an earlier run has done.
    pub(super) done: BTreeSet<u64>,
    pub(super) wishes: Wishes,
    pub(super) pacing: Option<Pacing>,
    pub(super) slots: Slots,
    /// How many jobs may exist at a time. If those are just the running ones, a place is a job slot.
    pub(super) places: NonZeroUsize,
}

/// Options that concern each job.
#[derive(Debug)]
pub(super) struct Wishes {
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
    /// Waits for a place, and returns the next job.
    ///
    /// # Errors
    /// If the input cannot be read, or a command not be composed.
    pub(super) fn next(&mut self) -> io::Result<Option<Job>> {
        if let Some(batches) =
            self.batches.as_mut().filter(|_| std::mem::take(&mut self.wishes.reads_all))
        {
            self.editor.total = batches.read_all(self.wishes.shuffles)?;
            self.setting.tally.total.get_or_init(|| self.editor.total);
        }
        while self.batches.as_mut().map_or(Ok(true), Batches::has_more)? {
            let feed = self.feeds.as_mut().map(Iterator::next);
            let (Some(number), None | Some(Some(_))) = (self.numbers.next(), &feed) else { break };
            let place = self.slots.wait_for_one_of(self.places);
            let mut call = Call::new(number, place.number(), self.wishes.is_mute);
            match &mut self.batches {
                Some(batches) => batches.fill(&mut self.editor, &mut call)?,
                None if self.setting.delivery != Delivery::Stdin => {
                    call.push(vec![b"$PARALLEL_TMP".to_vec()])
                }
                None => {}
            }
            let results = self.texts.results(&self.setting, &mut self.editor, &mut call)?;
            let is_saved =
                self.wishes.skips_saved && results.as_ref().is_some_and(|[out, ..]| out.is_file());
            if self.done.contains(&number) || is_saved {
                self.setting.tally.count_resumed();
                continue;
            }
            self.pacing.iter_mut().for_each(Pacing::wait);
            return self.job(call, results, place, feed.flatten().transpose()?).map(Some);
        }
        Ok(None)
    }

    fn job(
        &mut self,
        mut call: Call,
        results: Option<[PathBuf; 3]>,
        place: Slot,
        feed: Option<Feed>,
    ) -> io::Result<Job> {
        let Self { texts, editor, setting, wishes, .. } = self;
        let mut fill = |template: &Template| template.fill(editor, &mut call);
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
            call.is_skipped || (wishes.asks && !is_confirmed(&[&text, &b" ?..."[..]].concat())?);
        let script = match wishes.quotings {
            _ if is_skipped => Some(b"true".to_vec()),
            0 => None,
            // Once more for the shell that prints it.
            count => Some(
                [
                    b"printf '%s\\n' ".to_vec(),
                    (0..=count).fold(text.clone(), |text, _| setting.shell.quoting.quote(&text)),
                ]
                .concat(),
            ),
        };
        Ok(Job {
            setting: Arc::clone(setting),
            number: call.number,
            text: OsString::from_vec(text),
            script,
            is_skipped,
            slot: (self.places.get() <= editor.jobs).then_some(call.slot),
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
            held: Held::new(place, feed),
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
