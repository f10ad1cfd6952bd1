//! Builds a run of `tripod parallel` from its command line, and refuses options that cannot work.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::sync::Arc;

use tripod_runner::slots::Slots;

use super::batches::{RowBatches, RowGrouping};
use super::composer::{Composer, JobOptions};
use super::error::ParallelError;
use super::job_templates::JobTemplates;
use super::list::{self, ListSyntax};
use super::notation::count;
use super::perl::Perl;
use super::placeholder::PlaceholderParser;
use super::result_tables::PastJoblog;
use super::rows::{self, Names, Rows};
use super::run_setup::{self, RunSetup};
use super::shell::CallerShell;
use super::stdin_data::{self, StdinSource};
use super::throttle::LoadThrottle;
use super::transform::{Evaluator, Transform};
use crate::getopt::GivenOptions;
use tripod_batch::input::ListSpec;
use tripod_batch::overwrite::BatchFiles;

/// How many jobs to compose ahead of the running ones, if each job has one row.
/// `AHEAD_MAX_OF_BATCHES` is the limit for jobs with several rows.
const AHEAD_MAX: usize = 1024;
const AHEAD_MAX_OF_BATCHES: usize = 8;

/// The arguments and the data for the commands.
#[derive(Default)]
struct JobInput {
    rows: Option<Rows>,
    names: Names,
    stdin: Option<StdinSource>,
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

/// Builds the composer from the options. `words` are the command, which `--retry-failed` removes.
pub(super) fn composer(
    given: &GivenOptions,
    words: &mut Vec<OsString>,
    lists: Vec<ListSpec>,
    protected: BatchFiles,
    jobs: NonZeroUsize,
) -> Result<Composer, ParallelError> {
    let grouping = RowGrouping::from_options(given)?;
    let past = PastJoblog::read(given)?;
    let shell = CallerShell::of_caller()?;
    let mut input = if given.has("retry-failed") {
        words.clear();
        JobInput::of_failures(&past)
    } else {
        input(given, lists, grouping, jobs.get())?
    };
    let numbers = input.numbers.take().unwrap_or_else(|| Box::new(1..));
    let reads_stdin = input.stdin.is_some() && !given.has("cat") && !given.has("fifo");
    if reads_stdin && words.is_empty() {
        return Err(ParallelError::Needs("--pipe", "a command to read the blocks, such as cat"));
    }
    let parser = PlaceholderParser::from_options(given, input.names.clone())?;
    let (templates, meter) = JobTemplates::from_options(
        words,
        given,
        &parser,
        shell.quoting,
        grouping.repeats_text,
        reads_stdin,
    )?;
    let evaluator = evaluator(given, &templates, jobs.get())?;
    let throttle = LoadThrottle::from_options(given)?;
    let setup = RunSetup::create(given, shell, input.names, &past, jobs.get())?;
    let needs_total = setup.counter.needs_total()
        || templates.placeholders().any(|placeholder| placeholder.transform.needs_total());
    if needs_total && input.rows.is_none() {
        return Err(ParallelError::UnknownTotal);
    }
    let depends_on_start =
        throttle.is_some() || input.stdin.is_some() || depends_on_start(given, &templates);
    let ahead = if grouping.rows_max() == 1 { AHEAD_MAX } else { AHEAD_MAX_OF_BATCHES };
    let has_rows = input.rows.is_some();
    let withholds_values =
        if has_rows { grouping.withholds_values() } else { reads_stdin && given.has("pipe-part") };
    let wants_total = needs_total || given.has("bar") || given.has("eta");
    let options = JobOptions {
        reads_all: (wants_total && evaluator.total == 0) || given.has("shuf"),
        shuffles: given.has("shuf"),
        withholds_values,
        skips_saved: given.has("resume"),
        asks: given.has("interactive"),
        quotings: given.all("shell-quote").count(),
    };
    if evaluator.total > 0 {
        setup.counter.total.get_or_init(|| evaluator.total);
    }
    Ok(Composer {
        setup: Arc::new(setup),
        templates,
        evaluator,
        batches: input.rows.map(|rows| RowBatches::new(rows, grouping, meter)),
        stdin: input.stdin,
        numbers,
        done: past.done,
        protected,
        options,
        throttle,
        slots: Slots::default(),
        permits: jobs.saturating_add(if depends_on_start { 0 } else { ahead }),
    })
}

/// Whether a command can be composed only when it is about to start.
fn depends_on_start(given: &GivenOptions, templates: &JobTemplates) -> bool {
    templates.placeholders().any(|placeholder| placeholder.transform.depends_on_start())
        || ["process-slot-var", "interactive", "verbose", "filter"]
            .iter()
            .any(|name| given.has(name))
}

fn input(
    given: &GivenOptions,
    mut lists: Vec<ListSpec>,
    grouping: RowGrouping,
    jobs: usize,
) -> Result<JobInput, ParallelError> {
    let no_file = ParallelError::Refused {
        reason: "--pipe-part reads files",
        hint: "write -a FILE or :::: FILE",
    };
    let has_parts = given.has("pipe-part");
    let has_tee = given.has("tee");
    let only_data = |stdin| JobInput { stdin: Some(stdin), ..JobInput::default() };
    if lists.len() < usize::from(has_parts) + usize::from(has_tee) {
        return Err(ParallelError::Needs(
            "--pipe-part",
            "-a FILE, and --tee needs arguments after :::",
        ));
    }
    if has_parts && !has_tee {
        let names = lists.iter().map(list::file_name).collect::<Option<Vec<_>>>().ok_or(no_file)?;
        return stdin_data::of_files(&names, given, jobs).map(only_data);
    }
    if reads_blocks(given) && lists.is_empty() {
        return stdin_data::of_stdin(given, grouping, jobs).map(only_data);
    }
    if reads_blocks(given) {
        let hint = "add --tee for arguments, or use --pipe-part for a file";
        return Err(ParallelError::Refused { reason: "--pipe reads standard input", hint });
    }
    let file = has_parts
        .then(|| list::open(list::file_name(&lists.remove(0)).ok_or(no_file)?))
        .transpose()?;
    let stdin = has_tee.then(|| stdin_data::whole(file, run_setup::temporary(given)));
    let syntax = ListSyntax::from_options(given, grouping.lines.is_some_and(|lines| lines > 0))?;
    let (rows, names) = rows::open(lists, given, &syntax)?;
    Ok(JobInput { rows: Some(rows), names, stdin, numbers: None })
}

fn evaluator(
    given: &GivenOptions,
    templates: &JobTemplates,
    jobs: usize,
) -> Result<Evaluator, ParallelError> {
    let sides = |text: &str| {
        ["n", "l", "r", "lr", "rl"]
            .contains(&text)
            .then(|| (text.contains('l'), text.contains('r')))
    };
    let has_columns = given.has("colsep");
    let has_perl = given.has("filter")
        || templates
            .placeholders()
            .any(|placeholder| matches!(placeholder.transform, Transform::Perl(_)));
    Ok(Evaluator {
        trims: given.read("trim", "n, l, r or lr", sides)?.unwrap_or((has_columns, has_columns)),
        jobs,
        total: given.read("total-jobs", "a number", count)?.unwrap_or(0) as u64,
        perl: has_perl.then(Perl::start).transpose()?,
    })
}
