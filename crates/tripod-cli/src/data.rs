//! `tripod data`: checks and repairs the data directory of a stopped server.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use tripod::queue::cluster::{FOLDER, is_member};
use tripod::queue::log::{self, Damage, LogError, Report};

use crate::console::{EXIT_USAGE, say};
use crate::printable::one_line;

/// The exit code for a damaged log.
const EXIT_DAMAGED: u8 = 1;

/// Check or repair the data directory of a stopped server.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 the log is intact or repaired, 1 it is damaged, 2 it is in use or cannot be read."
)]
pub(crate) struct DataArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Read the whole log and report damage; changes nothing
    Check {
        /// Data directory of the server
        directory: PathBuf,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
    /// Make a damaged log usable again
    Repair {
        /// Data directory of the server
        directory: PathBuf,
        /// Discard the first damaged entry and everything after it; the original files are kept next to the log
        #[arg(long, required = true)]
        truncate: bool,
    },
}

pub(crate) fn main(args: &DataArgs) -> ExitCode {
    let done = match &args.verb {
        Verb::Check { directory, json } => check(directory, *json),
        Verb::Repair { directory, .. } => repair(directory),
    };
    done.unwrap_or_else(|error| {
        say(error);
        ExitCode::from(EXIT_USAGE)
    })
}

fn check(directory: &Path, json: bool) -> Result<ExitCode, LogError> {
    let folder = if is_member(directory) { &directory.join(FOLDER) } else { existing(directory)? };
    let report = log::check(folder)?;
    let is_used = is_in_use(directory);
    let mut out = io::stdout().lock();
    if json {
        serde_json::to_writer(&mut out, &Record::from(&report)).map_err(io::Error::from)?;
        writeln!(out)?;
    } else {
        print(&report, &mut out)?;
    }
    if is_used {
        say("a server is using the log, so this report may be incomplete; stop the server and \
             check again");
        return Ok(ExitCode::from(EXIT_USAGE));
    }
    Ok(ExitCode::from(if report.damage.is_some() { EXIT_DAMAGED } else { 0 }))
}

pub(crate) fn is_in_use(directory: &Path) -> bool {
    let lock = File::open(directory.join("log.lock"));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn repair(directory: &Path) -> Result<ExitCode, LogError> {
    if is_member(directory) {
        say(
            "a member must not give up entries that it has confirmed; remove it with `tripod cluster remove`, and add a new one",
        );
        return Ok(ExitCode::from(EXIT_USAGE));
    }
    let Some(repaired) = log::repair_truncate(existing(directory)?)? else {
        println_out(format_args!("the log is intact; nothing was changed"))?;
        return Ok(ExitCode::SUCCESS);
    };
    let Damage { index, intact_after, .. } = repaired.damage;
    println_out(format_args!(
        "discarded entry {index} and {intact_after} intact entries after it; originals kept in"
    ))?;
    for file in &repaired.set_aside {
        println_out(format_args!("  {}", one_line(file)))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Refuse a mistyped directory instead of reporting an empty log.
fn existing(directory: &Path) -> io::Result<&Path> {
    if directory.is_dir() {
        return Ok(directory);
    }
    let text = format!("directory {} does not exist", directory.display());
    Err(io::Error::new(io::ErrorKind::NotFound, text))
}

fn print(report: &Report, out: &mut impl Write) -> io::Result<()> {
    let Report { segments, bytes, first, next, .. } = report;
    writeln!(
        out,
        "{} entries from {first} to {} in {segments} files of {bytes} bytes",
        next - first,
        next - 1
    )?;
    if let Some(torn) = &report.torn {
        writeln!(
            out,
            "incomplete last write at byte {} of {}; the next start discards it",
            torn.offset,
            one_line(&torn.file)
        )?;
    }
    match &report.damage {
        Some(damage) => writeln!(out, "{}", one_line(damage.to_string())),
        None => writeln!(out, "the log is intact"),
    }
}

fn println_out(line: std::fmt::Arguments<'_>) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{line}")
}

/// What `--json` prints.
#[derive(Serialize)]
struct Record {
    v: u32,
    r#type: &'static str,
    segments: usize,
    bytes: u64,
    first: u64,
    entries: u64,
    is_torn: bool,
    damage: Option<DamageRecord>,
}

#[derive(Serialize)]
struct DamageRecord {
    file: String,
    offset: u64,
    entry: u64,
    intact_after: u64,
}

impl From<&Report> for Record {
    fn from(report: &Report) -> Self {
        let damage = report.damage.as_ref().map(|damage| DamageRecord {
            file: damage.file.display().to_string(),
            offset: damage.offset,
            entry: damage.index,
            intact_after: damage.intact_after,
        });
        Self {
            v: 1,
            r#type: "log",
            segments: report.segments,
            bytes: report.bytes,
            first: report.first,
            entries: report.entries(),
            is_torn: report.torn.is_some(),
            damage,
        }
    }
}
