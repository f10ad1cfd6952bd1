//! Puts a run of `tripod parallel` together from its command line, and refuses what cannot work.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::sync::Arc;

use tripod_runner::slots::Slots;

use super::batches::{Batches, Grouping};
use super::composer::{Composer, Wishes};
use super::edit::{Edit, Editor};
use super::error::ParallelError;
use super::feed::{self, Feeds};
use super::list::{self, Named, Origin, Syntax};
use super::notation::count;
use super::pacing::Pacing;
use super::perl::Perl;
use super::placeholder::Vocabulary;
use super::records::Past;
use super::rows::{self, Names, Rows};
use super::setting::{self, Setting};
use super::shell::Shell;
use super::texts::Texts;
use crate::verbs::front_end::getopt::Given;

/// How many jobs to compose beyond those that run, if they are small, and if they have many arguments.
const AHEAD_MAX: usize = 1024;
const AHEAD_MAX_OF_BATCHES: usize = 8;

/// What commands are made for.
#[derive(Default)]
struct Input {
    rows: Option<Rows>,
    names: Names,
    feeds: Option<Feeds>,
}

/// Whether blocks of standard input are held in memory.
pub(super) fn reads_blocks(given: &Given) -> bool {
    ["pipe", "cat", "fifo"].iter().any(|name| given.has(name))
        && !given.has("pipe-part")
        && !given.has("tee")
}

/// Leaves only the command in `words`.
pub(super) fn composer(
    given: &Given,
    words: &mut Vec<OsString>,
    jobs: NonZeroUsize,
) -> Result<Composer, ParallelError> {
    let (grouping, past, shell) = (Grouping::of(given)?, Past::read(given)?, Shell::of_caller()?);
    let lists = list::split_off(words, given)?;
    let (numbers, input): (Box<dyn Iterator<Item = u64> + Send>, _) = if given.has("retry-failed") {
        words.clear();
        let rows = past.failed.clone().into_values().map(|command| Ok(vec![command]));
        (
            Box::new(past.failed.clone().into_keys()),
            Input { rows: Some(Box::new(rows)), ..Input::default() },
        )
    } else {
        (Box::new(1..), input(given, lists, grouping, jobs.get())?)
    };
    let is_fed = input.feeds.is_some() && !given.has("cat") && !given.has("fifo");
    if is_fed && words.is_empty() {
        return Err(ParallelError::Needs("--pipe", "a command to read the blocks, such as cat"));
    }
    let vocabulary = Vocabulary::of(given, input.names.clone())?;
    let (texts, meter) =
        Texts::of(words, given, &vocabulary, shell.quoting, grouping.repeats_text, is_fed)?;
    let editor = editor(given, &texts, jobs.get())?;
    let pacing = Pacing::of(given)?;
    let setting = Setting::of(given, shell, input.names, &past, jobs.get())?;
    let needs_total =
        setting.tally.needs_total() || texts.holes().any(|hole| hole.edit.needs_total());
    if needs_total && input.rows.is_none() {
        return Err(ParallelError::UnknownTotal);
    }
    let is_timely = texts.holes().any(|hole| hole.edit.is_timely())
        || pacing.is_some()
        || input.feeds.is_some()
        || ["process-slot-var", "interactive", "verbose", "filter"]
            .iter()
            .any(|name| given.has(name));
    let ahead = if grouping.rows_max() == 1 { AHEAD_MAX } else { AHEAD_MAX_OF_BATCHES };
    let shows_total = (given.has("bar") || given.has("eta")) && editor.total == 0;
    let wishes = Wishes {
        reads_all: shows_total || given.has("shuf") || (needs_total && editor.total == 0),
        shuffles: given.has("shuf"),
        is_mute: if input.rows.is_some() {
            grouping.is_mute()
        } else {
            is_fed && given.has("pipe-part")
        },
        skips_saved: given.has("resume"),
        asks: given.has("interactive"),
        quotings: given.all("shell-quote").count(),
    };
    if editor.total > 0 {
        setting.tally.total.get_or_init(|| editor.total);
    }
    Ok(Composer {
        setting: Arc::new(setting),
        texts,
        editor,
        batches: input.rows.map(|rows| Batches::new(rows, grouping, meter)),
        feeds: input.feeds,
        numbers,
        done: past.done,
        wishes,
        pacing,
        slots: Slots::default(),
        places: jobs.saturating_add(if is_timely { 0 } else { ahead }),
    })
}

fn input(
    given: &Given,
    mut lists: Vec<Named>,
    grouping: Grouping,
    jobs: usize,
) -> Result<Input, ParallelError> {
    let file_of = |list: Named| match list.origin {
        Origin::File(name) => Ok(name),
        Origin::Words(_) => Err(ParallelError::Refused {
            reason: "--pipe-part reads files",
            way: "write -a FILE or :::: FILE",
        }),
    };
    let has_parts = given.has("pipe-part");
    let feeds = match () {
        () if (has_parts || given.has("tee"))
            && lists.len() < usize::from(has_parts) + usize::from(given.has("tee")) =>
        {
            return Err(ParallelError::Needs(
                "--pipe-part",
                "-a FILE, and --tee needs arguments after :::",
            ));
        }
        () if given.has("tee") => {
            let file = has_parts.then(|| list::open(&file_of(lists.remove(0))?)).transpose()?;
            Some(feed::whole(file, setting::temporary(given)))
        }
        () if has_parts => {
            let names = lists.into_iter().map(file_of).collect::<Result<Vec<_>, _>>()?;
            return Ok(Input {
                feeds: Some(feed::of_files(&names, given, jobs)?),
                ..Input::default()
            });
        }
        () if reads_blocks(given) && lists.is_empty() => {
            return Ok(Input {
                feeds: Some(feed::of_stdin(given, grouping, jobs)?),
                ..Input::default()
            });
        }
        () if reads_blocks(given) => {
            return Err(ParallelError::Refused {
                reason: "--pipe reads standard input",
                way: "add --tee for arguments, or use --pipe-part for a file",
            });
        }
        () => None,
    };
    let syntax = Syntax::of(given, grouping.lines.is_some_and(|lines| lines > 0))?;
    let (rows, names) = rows::open(lists, given, syntax)?;
    Ok(Input { rows: Some(rows), names, feeds })
}

fn editor(given: &Given, texts: &Texts, jobs: usize) -> Result<Editor, ParallelError> {
    let sides = |text: &str| {
        ["n", "l", "r", "lr", "rl"]
            .contains(&text)
            .then(|| (text.contains('l'), text.contains('r')))
    };
    let has_columns = given.has("colsep");
    let has_perl =
        given.has("filter") || texts.holes().any(|hole| matches!(hole.edit, Edit::Perl(_)));
    Ok(Editor {
        trims: given.read("trim", "n, l, r or lr", sides)?.unwrap_or((has_columns, has_columns)),
        jobs,
        total: given.read("total-jobs", "a number", count)?.unwrap_or(0) as u64,
        perl: has_perl.then(Perl::start).transpose()?,
    })
}
