//! Workload 3: how fast a tool deals out its standard input to commands.

use std::fs::File;
use std::io::{BufWriter, Write};

use tempfile::NamedTempFile;

use super::tools::{self, Contender, Tools};
use super::{command_lines, measure, named, rows};
use crate::error::BenchError;
use crate::process::Run;
use crate::report::{self, note, thousands};
use crate::series::rounds_of;
use crate::target::Target;

const LINE: &str = "2026-01-02T03:04:05Z GET /a/path/of/some/length 200 1234\n";

/// Counts the lines of `bytes` of text, in blocks as large as each tool makes them.
pub(super) fn run(
    tools: &Tools,
    bytes: u64,
    rounds: u32,
) -> Result<(String, Vec<Target>), BenchError> {
    let lines = bytes / LINE.len() as u64;
    note("writing the input");
    let input = input(lines).map_err(BenchError::prepare("write the input"))?;
    let contenders = tools.count_lines();
    let taken = measure(&contenders, &input, rounds, targets, |contender, run| {
        check_sum(contender, run, lines)
    })?;
    let rows = rows(&contenders, &taken, |seconds| seconds);
    let rounds = rounds_of(&taken);
    let text = format!(
        "3. `wc -l` of {} bytes on standard input: s per run, median of {rounds}\n{}\n{}   \
         The counts of all blocks add up to the lines of the input.\n\n",
        thousands(lines * LINE.len() as u64),
        report::comparison(&rows, 2),
        command_lines(&contenders),
    );
    Ok((text, targets(&rows)))
}

fn targets(rows: &[report::Row]) -> Vec<Target> {
    let speed = named(rows, tools::PARALLEL).wall.over(&named(rows, tools::TRIPOD).wall);
    vec![Target::at_least("throughput of --pipe, tripod / parallel", speed, 1.0)]
}

fn input(lines: u64) -> std::io::Result<NamedTempFile> {
    let file = NamedTempFile::new()?;
    let mut out = BufWriter::new(File::create(file.path())?);
    for _ in 0..lines {
        out.write_all(LINE.as_bytes())?;
    }
    out.flush()?;
    Ok(file)
}

/// Checks that no line was lost or counted twice.
fn check_sum(contender: &Contender, run: &Run, lines: u64) -> Result<(), BenchError> {
    let counted: u64 = run.stdout.lines().filter_map(|line| line.trim().parse::<u64>().ok()).sum();
    if counted == lines {
        return Ok(());
    }
    Err(contender.differs(format!("its commands got {counted} lines, not {lines}")))
}
