//! `tripod data`: checks and repairs the data directory of a stopped server, and makes and restores
//! backups.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use tripod::queue::{Damage, LogError, Report};
use tripod_server::directory::is_in_use;
use tripod_text::console::{EXIT_USAGE, say};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;

use super::cluster::PAUSED_AFTER_LOSS;
use super::output::write_record;
use tripod_batch::overwrite::ProtectedFiles;

mod backup;
pub(super) mod files;
mod member;

/// The exit code for a damaged log.
const EXIT_DAMAGED: u8 = 1;

/// Back up, restore, check or repair the data of a server.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 done or intact, 1 the log or the backup is damaged, 2 it is in use or cannot be read, 3 server unreachable."
)]
pub(crate) struct DataArgs {
    #[command(subcommand)]
    verb: DataVerb,
}

#[derive(Debug, Subcommand)]
enum DataVerb {
    /// Save the tasks, queues, schedules and tokens of a running server or cluster in one file
    ///
    /// The file has the state of one moment, with every change that was acknowledged before. It
    /// lacks the output of commands, the history of metrics, and the members of a cluster with
    /// their keys. It is not encrypted.
    Backup(backup::BackupArgs),
    /// Make a new data directory from a backup, for a single server or the first member of a new
    /// cluster
    Restore(backup::RestoreArgs),
    /// Read the whole log, all files of a member of a cluster, or a backup, and report damage;
    /// changes nothing
    Check {
        /// Data directory of the server, or the file of a backup; - reads a backup from standard
        /// input
        directory: PathBuf,
        /// Print a JSON object
        #[arg(long)]
        json: bool,
    },
    /// Make the damaged log of a single server usable again
    Repair {
        /// Data directory of the server
        directory: PathBuf,
        /// Discard the first damaged entry and everything after it; the original files are kept
        /// next to the log
        #[arg(long, required = true)]
        truncate: bool,
    },
}

pub(super) fn run(args: &DataArgs) -> VerbResult {
    if let DataVerb::Check { directory, .. } | DataVerb::Repair { directory, .. } = &args.verb {
        files::protect(&mut ProtectedFiles::default(), directory).check_stdout()?;
    }
    match &args.verb {
        DataVerb::Backup(args) => backup::backup(args),
        DataVerb::Restore(args) => backup::restore(args),
        DataVerb::Check { directory: file, json } if file == "-" || file.is_file() => {
            backup::check(file, *json)
        }
        DataVerb::Check { directory, json } => check(directory, *json).map_err(Failure::usage),
        DataVerb::Repair { directory, .. } => repair(directory).map_err(Failure::usage),
    }
}

fn check(directory: &Path, json: bool) -> Result<ExitCode, LogError> {
    let member = member::examine(existing(directory)?)?;
    let report = match &member {
        Some(member) => tripod::queue::check(&member.log)?,
        None => tripod::queue::check(directory)?,
    };
    let problems = member.as_ref().map_or(&[][..], |member| &member.problems);
    let is_used = is_in_use(directory);
    let mut out = io::stdout().lock();
    if json {
        write_record(&mut out, "log", CheckRecord::new(&report, problems))?;
    } else {
        write_report(&report, member.as_ref(), &mut out)?;
    }
    if is_used {
        say("a server is using the log, so this report may be incomplete; stop the server and \
             check again");
        return Ok(ExitCode::from(EXIT_USAGE));
    }
    let is_intact = report.damage.is_none() && problems.is_empty();
    Ok(ExitCode::from(if is_intact { 0 } else { EXIT_DAMAGED }))
}

fn repair(directory: &Path) -> Result<ExitCode, LogError> {
    if member::directory_of(directory).is_some() {
        say(format_args!(
            "a member must not give up entries that it has confirmed; {}",
            member::ADVICE
        ));
        return Ok(ExitCode::from(EXIT_USAGE));
    }
    let Some(repaired) = tripod::queue::repair(existing(directory)?)? else {
        writeln!(io::stdout(), "the log is intact; nothing was changed")?;
        return Ok(ExitCode::SUCCESS);
    };
    let Damage { index, intact_after, .. } = repaired.damage;
    writeln!(
        io::stdout(),
        "discarded entry {index} and {intact_after} intact entries after it; originals kept in"
    )?;
    for file in &repaired.set_aside {
        writeln!(io::stdout(), "  {}", one_line(file))?;
    }
    say(PAUSED_AFTER_LOSS);
    Ok(ExitCode::SUCCESS)
}

/// Refuses a mistyped directory, which would otherwise be reported as an empty log.
fn existing(directory: &Path) -> io::Result<&Path> {
    if directory.is_dir() {
        return Ok(directory);
    }
    let text = format!("directory {} does not exist", directory.display());
    Err(io::Error::new(io::ErrorKind::NotFound, text))
}

fn write_report(
    report: &Report,
    member: Option<&member::MemberReport>,
    out: &mut impl Write,
) -> io::Result<()> {
    let Report { segments, bytes, first, next, .. } = report;
    let entries = next - first;
    let last = next - 1;
    writeln!(out, "{entries} entries from {first} to {last} in {segments} files of {bytes} bytes")?;
    if let Some(torn) = &report.torn {
        let offset = torn.offset;
        let file = one_line(&torn.file);
        writeln!(
            out,
            "incomplete last write at byte {offset} of {file}; the next start discards it"
        )?;
    }
    if let Some(member) = member.filter(|member| !member.problems.is_empty()) {
        member.problems.iter().try_for_each(|problem| writeln!(out, "{}", one_line(problem)))?;
        return writeln!(out, "{}", one_line(&member.advice));
    }
    match &report.damage {
        Some(damage) => writeln!(out, "{}", one_line(damage.to_string())),
        None => writeln!(out, "the log is intact"),
    }
}

/// The output of `tripod data check --json`.
#[derive(Serialize)]
struct CheckRecord<'a> {
    segments: usize,
    bytes: u64,
    first: u64,
    entries: u64,
    is_torn: bool,
    damage: Option<DamageRecord>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    problems: &'a [String],
}

#[derive(Serialize)]
struct DamageRecord {
    file: String,
    offset: u64,
    entry: u64,
    intact_after: u64,
}

impl<'a> CheckRecord<'a> {
    fn new(report: &Report, problems: &'a [String]) -> Self {
        let damage = report.damage.as_ref().map(|damage| DamageRecord {
            file: damage.file.display().to_string(),
            offset: damage.offset,
            entry: damage.index,
            intact_after: damage.intact_after,
        });
        Self {
            segments: report.segments,
            bytes: report.bytes,
            first: report.first,
            entries: report.next - report.first,
            is_torn: report.torn.is_some(),
            damage,
            problems,
        }
    }
}
