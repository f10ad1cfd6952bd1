//! `tripod map`: runs a command once per argument, in parallel, within a memory budget.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use tripod_fleet::frame::FilePlace;
use tripod_machine::allocation::Allocation;
use tripod_machine::estimates::CommandKind;
use tripod_os::files;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::units::plural;

use super::launch::Launch;
use super::launch::fleet::{FleetArgs, WorkDirectory};
use super::unread_input::{UnreadInput, is_stdin};
use args::misplaced::{self, quoted};
use args::{MapArgs, split_lists};
use tripod_batch::input::{ArgumentSource, BlockInput, Input, Lack, ListOrigin};
use tripod_batch::overwrite::BatchFiles;
use tripod_batch::read_variables::read_variables;
use tripod_batch::tasks::BatchWork;
use tripod_batch::template::{NameTemplate, Shell, Syntax, Template, TemplateError, UsedValues};

pub(crate) mod args;

/// A command line that cannot work.
#[derive(Debug, thiserror::Error)]
enum MapError {
    #[error("{first} follows COMMAND, and nothing says where the arguments are")]
    ForgottenSeparator { first: String },
    #[error("--pipe takes its data from standard input or -a FILE")]
    PipeWithArguments,
    #[error("--pipe reads only one file")]
    PipeWithFiles,
    #[error("with --pipe, -n is the number of records for each command")]
    PipeWithoutRecords,
    #[error("standard input is named as {count} lists, and can be read only once")]
    StdinTwice { count: usize },
}

pub(super) fn run(args: MapArgs) -> VerbResult {
    let MapArgs { words: mut command, lists, pipe, wd, batch, fleet } = args;
    let files = if fleet.has_files() {
        FilePlace::Private
    } else {
        FilePlace::InPlace { cleans_up: false }
    };
    let request = fleet.request(&batch, files)?;
    let mut launch = Launch::new(batch, request)?.uncrowded_by_default();
    lists.identify(&mut launch.identity);
    pipe.identify(&mut launch.identity);
    fleet.identify(&mut launch.identity);
    launch.identity.add_paths("--wd", &wd);
    launch.identity.directory = wd.clone().unwrap_or_default().into();
    let given = split_lists(&mut command);
    let blocks = match pipe.records(lists.count_max(), lists.has_header()) {
        None => None,
        Some(_) if !given.is_empty() => {
            return Err(Failure::usage(MapError::PipeWithArguments).hint("leave out `:::`"));
        }
        Some(_) if lists.withholds_arguments() => {
            return Err(Failure::usage(MapError::PipeWithoutRecords).hint("give at least 1"));
        }
        Some(records) => {
            Some(BlockInput { count_max: launch.reserve_blocks(records.block_bytes)?, records })
        }
    };
    if let Some(request) = launch.fleet.as_mut().filter(|_| !fleet.has_files()) {
        request.directory = WorkDirectory::Shared {
            is_required: wd.is_none() && blocks.is_none(),
            is_expected: wd.as_ref().is_some_and(|path| Path::new(path).is_relative()),
        };
    }
    let input = lists.input(given, blocks, launch.limits.usual_jobs());
    check_input(&command, &input)?;
    let mut protected = check_outputs(&launch, &fleet, &command, &input)?;
    let ignores_stdin = !reads_stdin(&input);
    let has_threads = launch.args.threads.is_some();
    let mut syntax = Syntax { has_threads, ..lists.syntax(&input) };
    let shell = launch.args.shell.clone().unwrap_or_default();
    let texts = option_texts(&launch, wd.as_deref(), &fleet);
    let rows = input.grouping.count();
    let opened = ArgumentSource::open(input, |header, count| {
        let syntax = Syntax {
            names: header.names.clone(),
            has_loose_names: header.is_loose,
            count: rows.map(|rows| rows * count),
            ..syntax.clone()
        };
        lack_of(&command, &texts, &syntax, &shell)
    });
    let (mut source, header) =
        opened.map_err(|error| Failure::usage(error).hint("give a readable file"))?;
    (syntax.names, syntax.has_loose_names) = (header.names, header.is_loose);
    // Names of files are needed before the threads are known.
    let of_names = Syntax { has_threads: false, ..syntax.clone() };
    launch.parse_templates(wd.as_deref(), &of_names)?;
    if let Some(request) = &mut launch.fleet {
        request.wants_slots = launch.templates.shows_job_slot();
        request.read_variables = read_variables(&command.join(" ".as_ref()));
    }
    let parse = |names: &[OsString]| {
        names.iter().map(|name| NameTemplate::parse_name(name, &of_names)).collect::<Result<_, _>>()
    };
    launch.templates.sent = parse(&fleet.send).map_err(Failure::usage)?;
    launch.templates.returned = parse(&fleet.returns).map_err(Failure::usage)?;
    launch.templates.common.clone_from(&fleet.send_all);
    let (template, kind) = match &command[..] {
        [] => (Template::of_lines(shell), None),
        words => (
            Template::parse(words, &syntax, shell).map_err(Failure::usage)?,
            Some(CommandKind::of(words)),
        ),
    };
    protected.check_first_arguments(launch.args.output.joblog.as_ref(), &mut source)?;
    let guard = || protected.clone().guard(template.clone(), &launch.templates);
    let used = used_values(&template, &texts, &of_names);
    let source = source.checked(used, guard).map_err(Failure::usage)?;
    let work = BatchWork::Map { template, kind, options: Box::new(launch.command_options()?) };
    launch.warning = misplaced::operator_as_word(&command).or_else(|| {
        let others = plural(Allocation::own().other_nodes as usize, "other node");
        (fleet.on.is_empty() && Allocation::own().other_nodes > 0)
            .then(|| format!("this job has {others}; --on slurm uses all"))
    });
    launch.advice = misplaced::advice(&command);
    let hint = "`:::: -` reads arguments from it, and --pipe divides it among the commands";
    let _input = ignores_stdin.then(|| UnreadInput::watch(hint));
    launch.run(&work, source, &command)
}

/// The values of the options that can have placeholders.
fn option_texts(launch: &Launch, directory: Option<&str>, fleet: &FleetArgs) -> Vec<OsString> {
    let output = &launch.args.output;
    let texts = directory.into_iter().chain(output.tagstring.as_deref()).map(OsString::from);
    let files = fleet.send.iter().chain(&fleet.returns).cloned();
    texts.chain(output.results.iter().map(OsString::from)).chain(files).collect()
}

/// The values that the command and the `texts` of options need.
fn used_values(template: &Template, texts: &[OsString], syntax: &Syntax) -> UsedValues {
    let used = template.used_values();
    let names = texts.iter().flat_map(|text| NameTemplate::parse(text, syntax));
    let count_min = names.map(|name| name.used_values().count_min).fold(used.count_min, usize::max);
    UsedValues { count_min, ..used }
}

/// Which kind of column the `command` or the `texts` of options use in vain, with the columns of
/// `syntax`.
fn lack_of(
    command: &[OsString],
    texts: &[OsString],
    syntax: &Syntax,
    shell: &Shell,
) -> Option<Lack> {
    let lack = |syntax: &Syntax| {
        let of_texts = texts.iter().filter_map(|text| NameTemplate::parse(text, syntax).err());
        let mut errors =
            Template::check(command, syntax, shell.clone()).err().into_iter().chain(of_texts);
        errors.find_map(|error| match error {
            TemplateError::NoColumn { .. } => Some(Lack::Name),
            TemplateError::Unsupported { .. } => Some(Lack::Position),
            _ => None,
        })
    };
    // A row may have more columns than the header, so a missing position must not hide a missing
    // name.
    let without_count = lack(&Syntax { count: None, ..syntax.clone() });
    without_count.filter(|lack| *lack == Lack::Name).or_else(|| lack(syntax))
}

/// Refuses an output of the run that is also an input. Returns the files against which to check
/// each command.
fn check_outputs(
    Launch { args, .. }: &Launch,
    fleet: &FleetArgs,
    command: &[OsString],
    input: &Input,
) -> Result<BatchFiles, Failure> {
    let mut files =
        BatchFiles::new(crate::settings::files(), args.output.has_files(), args.log.as_deref());
    files.add_command_line(command, &input.lists);
    files.add_arguments(&fleet.send);
    files.read.add_all("--send-all", &fleet.send_all);
    files.read.add_all("--pod-template", &fleet.pod_template);
    files.check_run(args.output.joblog.as_ref())?;
    Ok(files)
}

fn reads_stdin(input: &Input) -> bool {
    input.lists.iter().any(|list| match &list.origin {
        ListOrigin::Given(_) => false,
        ListOrigin::Stdin => true,
        ListOrigin::File(path) => is_stdin(path),
    })
}

/// Refuses obvious mistakes: standard input as two lists, nothing to run, or arguments without
/// `:::`.
fn check_input(command: &[OsString], input: &Input) -> Result<(), Failure> {
    let count = input.lists.iter().filter(|list| list.origin == ListOrigin::Stdin).count();
    if count > 1 {
        return Err(Failure::usage(MapError::StdinTwice { count }).hint("save it to a file"));
    }
    if input.blocks.is_some() && input.lists.len() > 1 {
        return Err(Failure::usage(MapError::PipeWithFiles).hint("join them with `cat`"));
    }
    // Standard input is a terminal or /dev/null, so the user has not piped any arguments in.
    let reads_nothing = input.reads_only_stdin()
        && files::file_type(io::stdin()).is_some_and(|kind| kind.is_char_device());
    let are_files = |words: &[OsString]| words.iter().all(|word| Path::new(word).exists());
    match command {
        [] if reads_nothing => Err(Failure::usage(TemplateError::Empty)),
        [script, first, ..]
            if reads_nothing && script.as_bytes().contains(&b' ') && are_files(&command[1..]) =>
        {
            let script = quoted(script);
            let first = quoted(first);
            let hint = format!("write ::: before them: tripod map {script} ::: {first} ...");
            Err(Failure::usage(MapError::ForgottenSeparator { first }).hint(hint))
        }
        _ => Ok(()),
    }
}
