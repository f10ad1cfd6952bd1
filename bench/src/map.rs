//! Subject `map`: compares `tripod map` with `xargs -P` and GNU parallel.
//!
//! There are four workloads. A thousand runs of `true` show the cost of a tool per command: the
//! wall and CPU time of the whole run, including startup, divided by the number of commands.
//! Compressing files shows whether a tool slows real work down. Text on standard input shows how
//! fast a tool deals it out; see [`pipe`]. A single command shows the cost of a run itself.
//!
//! All tools get the same list on standard input, and as many jobs as there are processors. Their
//! output is compared, to ensure that they do the same work.

use std::fs;
use std::io::Write;
use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tempfile::NamedTempFile;

use crate::error::BenchError;
use crate::machine;
use crate::process::Run;
use crate::report::{self, Row, note, thousands};
use crate::series::{Measurement, Series, rounds_of, until_decided};
use crate::target::Target;
use files::Files;
pub(crate) use floor::Floor;
pub(crate) use tools::find_tripod;
use tools::{Contender, Tools};

mod files;
mod floor;
mod pipe;
mod tools;

/// The maximum time of a run with one command, relative to `xargs`.
const START_OF_XARGS_MAX: f64 = 3.0;
/// The maximum wall time of `tripod map` for real work, relative to `xargs -P`.
const WORK_OF_XARGS_MAX: f64 = 1.05;

/// Compare `tripod map` with `xargs -P` and GNU parallel
#[derive(Debug, Args)]
pub(crate) struct MapArgs {
    /// Rounds of each workload [default: 7 of `true`, 6 of `xz`]; 6 or more are doubled while a
    /// target is undecided
    #[arg(long, value_name = "N")]
    pub(crate) rounds: Option<NonZeroU32>,

    /// Run fewer rounds with fewer commands, for a quick check; the results are not reliable
    #[arg(long)]
    pub(crate) quick: bool,

    /// Measure only this workload
    #[arg(long, value_name = "WORKLOAD")]
    pub(crate) only: Option<Workload>,

    /// The binary to measure [default: the release build, which is built first]
    #[arg(long, value_name = "PATH")]
    pub(crate) tripod: Option<PathBuf>,
}

/// The work that each tool does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    Overhead,
    Work,
    Pipe,
    Start,
}

/// The amount of work.
#[derive(Debug, PartialEq, Eq)]
struct Amount {
    trues: u32,
    true_rounds: u32,
    files: usize,
    file_rounds: u32,
    pipe_bytes: u64,
}

impl Amount {
    fn of(args: &MapArgs) -> Self {
        let (trues, true_rounds, files, file_rounds) =
            if args.quick { (300, 3, 20, 1) } else { (2_000, 7, 200, 6) };
        let given = args.rounds.map(u32::from);
        Self {
            trues,
            true_rounds: given.unwrap_or(true_rounds),
            files,
            file_rounds: given.unwrap_or(file_rounds),
            pipe_bytes: if args.quick { 50_000_000 } else { 1_000_000_000 },
        }
    }
}

/// Measures the workloads, prints a table for each and returns the targets.
///
/// # Errors
/// If a tool is missing, a run fails, or the tools did different work.
pub(crate) fn run(args: &MapArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let amount = Amount::of(args);
    let tools = Tools::find(args.tripod.clone())?;
    let print = |out: &mut dyn Write, text: String| {
        out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(BenchError::Output)
    };
    let machine = machine::describe();
    let versions = tools.versions();
    let jobs = tools.jobs();
    let caution = if args.quick { "caution   a quick run, no basis for a claim\n" } else { "" };
    print(out, format!("{machine}tools     {versions}\njobs      {jobs} at once\n{caution}\n"))?;
    let mut targets = Vec::new();
    for &workload in Workload::value_variants() {
        if args.only.is_some_and(|only| only != workload) {
            continue;
        }
        let (text, found) = match workload {
            Workload::Overhead => overhead(&tools, &amount)?,
            Workload::Start => start(&tools, 5 * amount.true_rounds)?,
            Workload::Work => work(&tools, &amount)?,
            Workload::Pipe => pipe::run(&tools, amount.pipe_bytes, amount.file_rounds)?,
        };
        print(out, text)?;
        targets.extend(found);
    }
    Ok(targets)
}

/// Workload 1: the cost of each tool per command.
fn overhead(tools: &Tools, amount: &Amount) -> Result<(String, Vec<Target>), BenchError> {
    let numbers: Vec<String> = (1..=amount.trues).map(|number| number.to_string()).collect();
    let input = list(&numbers)?;
    for echo in tools.each_argument("echo") {
        note(&format!("{}: does it run every command?", echo.name));
        check_lines(&echo, &echo.run(input.path())?, &numbers)?;
    }
    let contenders = tools.each_argument("true");
    let silent = |contender: &Contender, run: &Run| check_lines(contender, run, &[]);
    measure(&contenders, &input, 1, overhead_targets, silent)?;
    let taken = measure(&contenders, &input, amount.true_rounds, overhead_targets, silent)?;
    let per_command = |seconds: f64| seconds * 1e3 / f64::from(amount.trues);
    let rows = rows(&contenders, &taken, per_command);
    let text = format!(
        "1. {} x `true`: ms per command, median of {}\n{}\n{}   \
         The time of a whole run divided by its commands; nothing is subtracted. CPU time is\n   \
         user and system time of the tool and its commands. The order changes each round,\n   \
         after one that is not counted; before it, each tool proved with `echo` that it runs\n   \
         every command. All shells are /bin/sh, that of parallel too (by PARALLEL_SHELL).\n\n",
        thousands(amount.trues.into()),
        rounds_of(&taken),
        report::comparison(&rows, 3),
        command_lines(&contenders),
    );
    Ok((text, overhead_targets(&rows)))
}

/// Workload 2: whether a tool slows real work down.
fn work(tools: &Tools, amount: &Amount) -> Result<(String, Vec<Target>), BenchError> {
    let files = Files::find(amount.files)?;
    let input = list(&files.paths)?;
    note("reading the files once");
    files.read_all()?;
    let contenders = tools.compress();
    let mut expected: Option<Vec<String>> = None;
    let taken =
        measure(&contenders, &input, amount.file_rounds, work_targets, |contender, run| {
            let sizes = sizes(contender, run, files.paths.len())?;
            check_lines(contender, run, expected.get_or_insert(sizes))
        })?;
    let rows = rows(&contenders, &taken, |seconds| seconds);
    let text = format!(
        "2. `xz -9` of {} files, {} bytes: s per run, median of {}\n\
         {}\n{}   The first files of {}\n   in the order of their names, read once before. \
         All tools reported the same sizes.\n   tripod also held its default memory budget.\n\n",
        files.paths.len(),
        thousands(files.bytes),
        rounds_of(&taken),
        report::comparison(&rows, 2),
        command_lines(&contenders),
        files::WHERE,
    );
    Ok((text, work_targets(&rows)))
}

/// Workload 4: the cost of a run itself.
fn start(tools: &Tools, rounds: u32) -> Result<(String, Vec<Target>), BenchError> {
    let contenders = tools.one_command();
    let lines = ["word".to_owned()];
    let targets = |rows: &[Row]| {
        vec![Target::at_most(
            "one command, tripod / xargs",
            rows[1].wall.over(&rows[3].wall),
            START_OF_XARGS_MAX,
        )]
    };
    let taken = measure(&contenders, &list(&lines)?, rounds, targets, |contender, run| {
        check_lines(contender, run, if contender.name == "true" { &[] } else { &lines })
    })?;
    let rows = rows(&contenders, &taken, |seconds| seconds * 1e3);
    let rounds = rounds_of(&taken);
    let table = report::comparison(&rows, 2);
    let commands = command_lines(&contenders);
    Ok((
        format!("4. One command: ms from start to end, median of {rounds}\n{table}\n{commands}\n"),
        targets(&rows),
    ))
}

/// Writes the arguments to a file, one on each line.
fn list(arguments: &[String]) -> Result<NamedTempFile, BenchError> {
    let file = NamedTempFile::new().map_err(BenchError::prepare("make a list of arguments"))?;
    fs::write(file.path(), arguments.join("\n") + "\n")
        .map_err(BenchError::prepare("write the list of arguments"))?;
    Ok(file)
}

fn measure(
    contenders: &[Contender],
    input: &NamedTempFile,
    rounds: u32,
    targets: fn(&[Row]) -> Vec<Target>,
    mut check: impl FnMut(&Contender, &Run) -> Result<(), BenchError>,
) -> Result<Vec<Vec<Measurement>>, BenchError> {
    let measure = |index: usize| {
        let contender = &contenders[index];
        let run = contender.run(input.path())?;
        check(contender, &run)?;
        note(&format!("{}: {:.2?}", contender.name, run.measurement.wall));
        Ok(run.measurement)
    };
    let judge = |taken: &[_]| targets(&rows(contenders, taken, |seconds| seconds));
    until_decided(contenders.len(), rounds, measure, judge).map(|(taken, _)| taken)
}

/// Sorted, because the tools write lines in the order in which commands end.
fn sorted_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

/// Checks that the run wrote the expected lines, in any order.
fn check_lines(contender: &Contender, run: &Run, expected: &[String]) -> Result<(), BenchError> {
    let written = sorted_lines(&run.stdout);
    let mut expected = expected.to_vec();
    expected.sort_unstable();
    if written == expected {
        return Ok(());
    }
    let other = written.iter().find(|line| expected.binary_search(line).is_err());
    let how = match other {
        Some(line) => format!("it wrote {line:?}, which no other tool did"),
        None => format!("it wrote {} lines, not {}", written.len(), expected.len()),
    };
    Err(contender.differs(how))
}

/// The sorted sizes in the output of a run: one per file, and none 0, as after a failed `xz`.
fn sizes(contender: &Contender, run: &Run, count: usize) -> Result<Vec<String>, BenchError> {
    let lines = sorted_lines(&run.stdout);
    let is_size = |line: &&String| line.trim().parse().is_ok_and(|bytes: u64| bytes > 0);
    let sizes = lines.iter().filter(is_size).count();
    if sizes != count || lines.len() != count {
        let how = format!("it wrote {sizes} sizes on {} lines for {count} files", lines.len());
        return Err(contender.differs(how));
    }
    Ok(lines)
}

fn rows(
    contenders: &[Contender],
    taken: &[Vec<Measurement>],
    of_seconds: impl Fn(f64) -> f64,
) -> Vec<Row> {
    let rows = contenders.iter().zip(taken).map(|(contender, taken)| Row {
        name: contender.name.to_owned(),
        wall: Series::new(taken.iter().map(|run| of_seconds(run.wall.as_secs_f64()))),
        cpu: Series::new(taken.iter().map(|run| of_seconds(run.cpu.as_secs_f64()))),
    });
    rows.collect()
}

fn command_lines(contenders: &[Contender]) -> String {
    let width = contenders.iter().map(|contender| contender.name.len()).max().unwrap_or(0);
    let lines = contenders
        .iter()
        .map(|contender| format!("   {:<width$}  {}\n", contender.name, contender.command_line()));
    lines.collect()
}

fn overhead_targets(rows: &[Row]) -> Vec<Target> {
    let tripod = named(rows, tools::TRIPOD);
    let against = |name| {
        let other = named(rows, name);
        let what = |kind| format!("{kind} per command, tripod / {name}");
        [
            Target::at_most(what("wall"), tripod.wall.over(&other.wall), 1.0),
            Target::at_most(what("CPU"), tripod.cpu.over(&other.cpu), 1.0),
        ]
    };
    [tools::XARGS, tools::PARALLEL].map(against).concat()
}

fn work_targets(rows: &[Row]) -> Vec<Target> {
    let ratio = named(rows, tools::TRIPOD).wall.over(&named(rows, tools::XARGS).wall);
    vec![Target::at_most("wall of real work, tripod / xargs", ratio, WORK_OF_XARGS_MAX)]
}

fn named<'a>(rows: &'a [Row], name: &str) -> &'a Row {
    rows.iter().find(|row| row.name == name).expect("each target compares tools that were measured")
}

#[cfg(test)]
mod tests;
