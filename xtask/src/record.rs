//! `cargo xtask record NAME...`: runs benchmarks, and writes all that each prints to
//! `bench/results/NAME.txt`.
//!
//! `bench/benchmarks.toml` has the commands of each benchmark. A file of results begins with what
//! the benchmark measures, the date, the commit and the machine. Nobody edits these files by hand.

mod facts;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use serde::Deserialize;

use self::facts::Facts;
use crate::ci::{build_folder, cargo_program};
use crate::error::TaskError;
use crate::process;

const LIST: &str = "bench/benchmarks.toml";
const RESULTS: &str = "bench/results";

/// An entry of `bench/benchmarks.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Benchmark {
    /// What is measured, and what a reader must know to understand the output.
    about: String,
    /// Lines for `sh`, which run in the root of the repository. `$TRIPOD` is the path of a release
    /// build.
    commands: Vec<String>,
}

/// Runs the benchmarks of these names, and rewrites their results.
///
/// A command that fails is recorded with its exit code, since a missed bar is a result too. The
/// task then fails, after the other commands have run.
///
/// # Errors
/// If a name is unknown, the program cannot be built, or a file cannot be read or written.
pub(crate) fn run(root: &Path, names: &[&str]) -> Result<ExitCode, TaskError> {
    let list = read_list(root)?;
    let chosen = choose(&list, names)?;
    let mut commands = chosen.iter().flat_map(|benchmark| &benchmark.commands);
    if commands.any(|command| command.contains("$TRIPOD")) {
        let build = ["build", "--release", "--locked", "--package=tripod-cli"];
        process::run(Command::new(cargo_program()).args(build).current_dir(root))?;
    }
    let mut have_all_succeeded = true;
    for (name, benchmark) in names.iter().zip(chosen) {
        let (results, has_succeeded) = measure(root, benchmark, io::stdout())?;
        let file = format!("{RESULTS}/{name}.txt");
        let path = root.join(&file);
        fs::write(&path, results).map_err(|source| TaskError::Write { path, source })?;
        println!("record: wrote {file}");
        have_all_succeeded &= has_succeeded;
    }
    Ok(if have_all_succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn read_list(root: &Path) -> Result<BTreeMap<String, Benchmark>, TaskError> {
    let path = root.join(LIST);
    let text = fs::read_to_string(&path).map_err(|source| TaskError::Read { path, source })?;
    toml::from_str(&text).map_err(|error| TaskError::Benchmarks { problem: error.to_string() })
}

fn choose<'a>(
    list: &'a BTreeMap<String, Benchmark>,
    names: &[&str],
) -> Result<Vec<&'a Benchmark>, TaskError> {
    let refusal = |problem: &str| {
        let known = Vec::from_iter(list.keys().map(String::as_str)).join(", ");
        TaskError::Benchmarks { problem: format!("{problem}; there are {known}") }
    };
    if names.is_empty() {
        return Err(refusal("name the benchmarks to run"));
    }
    let find = |name: &&str| list.get(*name).ok_or_else(|| refusal(&format!("no `{name}`")));
    names.iter().map(find).collect()
}

/// Runs the commands of a benchmark, and shows their output on `out`. Returns the text of its
/// results, and whether all commands have succeeded.
fn measure(
    root: &Path,
    benchmark: &Benchmark,
    mut out: impl Write,
) -> Result<(String, bool), TaskError> {
    let mut results = format!("{}\n\n{}\n", benchmark.about.trim(), Facts::gather(root));
    let mut has_succeeded = true;
    for line in &benchmark.commands {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(root).stdin(Stdio::null());
        shell.env("TRIPOD", build_folder(root).join("release/tripod"));
        let (status, output) = run_and_keep(shell, &mut out)?;
        write!(results, "\n$ {line}\n{}\n", output.trim_end()).expect("a string takes all");
        if !status.success() {
            writeln!(results, "FAILED with {status}").expect("a string takes all");
            has_succeeded = false;
        }
    }
    Ok((results, has_succeeded))
}

fn start_error(command: &Command, source: io::Error) -> TaskError {
    let command = format!("{command:?}");
    TaskError::Start { command, source }
}

/// Runs `command`, copies its standard output to `out` line by line, and returns it as well.
fn run_and_keep(mut command: Command, out: impl Write) -> Result<(ExitStatus, String), TaskError> {
    let spawned = command.stdout(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|source| start_error(&command, source))?;
    let stdout = child.stdout.take().expect("standard output is piped");
    let copied = copy_lines(stdout, out);
    let status = child.wait();
    let ended = copied.and_then(|output| Ok((status?, output)));
    ended.map_err(|source| start_error(&command, source))
}

fn copy_lines(from: impl Read, mut to: impl Write) -> io::Result<String> {
    let mut from = BufReader::new(from);
    let mut text = String::new();
    let mut copied = 0;
    while from.read_line(&mut text)? > 0 {
        to.write_all(&text.as_bytes()[copied..])?;
        to.flush()?;
        copied = text.len();
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> &'static Path {
        Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
    }

    fn benchmark(commands: &[&str]) -> Benchmark {
        let commands = commands.iter().map(|&line| line.to_owned()).collect();
        Benchmark { about: "Two races.\n".to_owned(), commands }
    }

    #[test]
    fn the_output_of_each_command_is_shown_and_stands_below_the_command() {
        let mut shown = Vec::new();
        let races = benchmark(&["echo won", "printf lost"]);
        let (results, has_succeeded) = measure(root(), &races, &mut shown).unwrap();
        assert!(has_succeeded);
        assert_eq!(shown, b"won\nlost");
        let [about, facts, first, second] = Vec::from_iter(results.split("\n\n"))[..] else {
            panic!("{results}");
        };
        assert_eq!(
            (about, first, second),
            ("Two races.", "$ echo won\nwon", "$ printf lost\nlost\n")
        );
        assert!(facts.contains(", commit "), "{facts}");
    }

    #[test]
    fn a_command_that_fails_is_marked_and_the_next_still_runs() {
        let races = benchmark(&["echo half; exit 3", "echo whole"]);
        let (results, has_succeeded) = measure(root(), &races, io::sink()).unwrap();
        assert!(!has_succeeded);
        let end = "half\nFAILED with exit status: 3\n\n$ echo whole\nwhole\n";
        assert!(results.ends_with(end), "{results}");
    }

    #[test]
    fn an_unknown_name_is_refused_with_those_that_there_are() {
        let list = BTreeMap::from(["map", "memory"].map(|name| (name.to_owned(), benchmark(&[]))));
        let problem = |names| choose(&list, names).unwrap_err().to_string();
        assert_eq!(
            problem(&["map", "maps"]),
            "bench/benchmarks.toml: no `maps`; there are map, memory"
        );
        assert!(problem(&[]).ends_with("name the benchmarks to run; there are map, memory"));
    }

    #[test]
    fn stored_results_are_of_the_listed_commands() {
        let list = read_list(root()).unwrap();
        for file in fs::read_dir(root().join(RESULTS)).unwrap() {
            let path = file.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            let results = fs::read_to_string(&path).unwrap();
            let commands =
                Vec::from_iter(results.lines().filter_map(|line| line.strip_prefix("$ ")));
            assert_eq!(commands, list[name].commands, "run `cargo xtask record {name}`");
        }
    }
}
