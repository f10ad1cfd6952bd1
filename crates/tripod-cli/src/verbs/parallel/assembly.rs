//! Puts a run of `tripod parallel` together from its command line, and refuses what cannot work.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::sync::Arc;

use tripod_runner::slots::Slots;

use super::batches::{RowBatches, RowGrouping};
use super::composer::{Composer, JobOptions};
use super::edit::{Edit, Editor};
use super::error::ParallelError;
use super::feed::{self, Feeds};
use super::list::{self, ListSyntax};
use super::notation::count;
use super::pacing::Pacing;
use super::perl::Perl;
use super::placeholder::Vocabulary;
use super::records::PastJoblog;
use super::rows::{self, Names, Rows};
use super::run_setup::{self, RunSetup};
use super::shell::CallerShell;
use super::templates::Templates;
use crate::batch::input::ListSpec;
use crate::verbs::front_end::getopt::GivenOptions;

/// How many jobs to compose ahead of the running ones: of one row each, and of several rows.
const AHEAD_MAX: usize = 1024;
const AHEAD_MAX_OF_BATCHES: usize = 8;

/// The arguments and the data for the commands.
#[derive(Default)]
struct JobInput {
    rows: Option<Rows>,
    names: Names,
    feeds: Option<Feeds>,
    /// The numbers of the commands, unless they count from 1.
    numbers: Option<Box<dyn Iterator<Item = u64> + Send>>,
}

impl JobInput {
    /// The commands that have failed in an earlier run, with their old numbers.
    fn of_failures(past: &PastJoblog) -> Self {
        let rows = past.failed.clone().into_values().map(|command| Ok(vec![command]));
        let numbers = past.failed.clone().into_keys();
        Self { rows: Some(Box::new(rows)), numbers: Some(Box::new(numbers)), ..Self::default() }
    }
}

/// Whether blocks of standard input are held in memory.
pub(super) fn reads_blocks(given: &GivenOptions) -> bool {
    ["pipe", "cat", "fifo"].iter().any(|name| given.has(name))
        && !given.has("pipe-part")
        && !given.has("tee")
}

/// Builds the composer from the options. Removes the lists of arguments from `words`, so that only the command is left.
pub(super) fn composer(
    given: &GivenOptions,
    words: &mut Vec<OsString>,
    jobs: NonZeroUsize,
) -> Result<Composer, ParallelError> {
    let (grouping, past, shell) =
        (RowGrouping::of(given)?, PastJoblog::read(given)?, CallerShell::of_caller()?);
    let lists = list::split_off(words, given)?;
    let mut input = if given.has("retry-failed") {
        words.clear();
        JobInput::of_failures(&past)
    } else {
        input(given, lists, grouping, jobs.get())?
    };
    let numbers = input.numbers.take().unwrap_or_else(|| Box::new(1..));
    let is_fed = input.feeds.is_some() && !given.has("cat") && !given.has("fifo");
    if is_fed && words.is_empty() {
        return Err(ParallelError::Needs("--pipe", "a command to read the blocks, such as cat"));
    }
    let vocabulary = Vocabulary::of(given, input.names.clone())?;
    let (templates, meter) =
        Templates::of(words, given, &vocabulary, shell.quoting, grouping.repeats_text, is_fed)?;
    let editor = editor(given, &templates, jobs.get())?;
    let pacing = Pacing::of(given)?;
    let setup = RunSetup::create(given, shell, input.names, &past, jobs.get())?;
    let needs_total = setup.tally.needs_total()
        || templates.placeholders().any(|placeholder| placeholder.edit.needs_total());
    if needs_total && input.rows.is_none() {
        return Err(ParallelError::UnknownTotal);
    }
    let is_timely = pacing.is_some() || input.feeds.is_some() || is_timely(given, &templates);
    let ahead = if grouping.rows_max() == 1 { AHEAD_MAX } else { AHEAD_MAX_OF_BATCHES };
    let has_rows = input.rows.is_some();
    let withholds_values =
        if has_rows { grouping.withholds_values() } else { is_fed && given.has("pipe-part") };
    let wants_total = needs_total || given.has("bar") || given.has("eta");
    let options = job_options(given, wants_total && editor.total == 0, withholds_values);
    if editor.total > 0 {
        setup.tally.total.get_or_init(|| editor.total);
    }
    Ok(Composer {
        setup: Arc::new(setup),
        templates,
        editor,
        batches: input.rows.map(|rows| RowBatches::new(rows, grouping, meter)),
        feeds: input.feeds,
        numbers,
        done: past.done,
        options,
        pacing,
        slots: Slots::default(),
        permits: jobs.saturating_add(if is_timely { 0 } else { ahead }),
    })
}

/// Whether a command can be composed only when it is about to start.
fn is_timely(given: &GivenOptions, templates: &Templates) -> bool {
    templates.placeholders().any(|placeholder| placeholder.edit.is_timely())
        || ["process-slot-var", "interactive", "verbose", "filter"]
            .iter()
            .any(|name| given.has(name))
}

fn job_options(given: &GivenOptions, has_to_count: bool, withholds_values: bool) -> JobOptions {
    JobOptions {
        reads_all: has_to_count || given.has("shuf"),
        shuffles: given.has("shuf"),
        withholds_values,
        skips_saved: given.has("resume"),
        asks: given.has("interactive"),
        quotings: given.all("shell-quote").count(),
    }
}

fn input(
    given: &GivenOptions,
    mut lists: Vec<ListSpec>,
    grouping: RowGrouping,
    jobs: usize,
) -> Result<JobInput, ParallelError> {
    let no_file = ParallelError::Refused {
        reason: "--pipe-part reads files",
        way: "write -a FILE or :::: FILE",
    };
    let (has_parts, has_tee) = (given.has("pipe-part"), given.has("tee"));
    let only_data = |feeds| JobInput { feeds: Some(feeds), ..JobInput::default() };
    if lists.len() < usize::from(has_parts) + usize::from(has_tee) {
        return Err(ParallelError::Needs(
            "--pipe-part",
            "-a FILE, and --tee needs arguments after :::",
        ));
    }
    if has_parts && !has_tee {
        let names = lists.iter().map(list::file_name).collect::<Option<Vec<_>>>().ok_or(no_file)?;
        return feed::of_files(&names, given, jobs).map(only_data);
    }
    if reads_blocks(given) && lists.is_empty() {
        return feed::of_stdin(given, grouping, jobs).map(only_data);
    }
    if reads_blocks(given) {
        let way = "add --tee for arguments, or use --pipe-part for a file";
        return Err(ParallelError::Refused { reason: "--pipe reads standard input", way });
    }
    let file = has_parts
        .then(|| list::open(list::file_name(&lists.remove(0)).ok_or(no_file)?))
        .transpose()?;
    let feeds = has_tee.then(|| feed::whole(file, run_setup::temporary(given)));
    let syntax = ListSyntax::of(given, grouping.lines.is_some_and(|lines| lines > 0))?;
    let (rows, names) = rows::open(lists, given, &syntax)?;
    Ok(JobInput { rows: Some(rows), names, feeds, numbers: None })
}

fn editor(
    given: &GivenOptions,
    templates: &Templates,
    jobs: usize,
) -> Result<Editor, ParallelError> {
    let sides = |text: &str| {
        ["n", "l", "r", "lr", "rl"]
            .contains(&text)
            .then(|| (text.contains('l'), text.contains('r')))
    };
    let has_columns = given.has("colsep");
    let has_perl = given.has("filter")
        || templates.placeholders().any(|placeholder| matches!(placeholder.edit, Edit::Perl(_)));
    Ok(Editor {
        trims: given.read("trim", "n, l, r or lr", sides)?.unwrap_or((has_columns, has_columns)),
        jobs,
        total: given.read("total-jobs", "a number", count)?.unwrap_or(0) as u64,
        perl: has_perl.then(Perl::start).transpose()?,
    })
}
