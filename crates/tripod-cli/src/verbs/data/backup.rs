//! `tripod data backup` and `restore`, and `check` of a backup.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tripod::queue::backup::{BackupError, Contents, verify};
use tripod::queue::cluster::is_member;
use tripod_api::{COMMAND_QUEUE, Time, is_command_queue};
use tripod_client::{Client, ClientError, Download};
use tripod_os::output_file::{Output, is_stdout};
use tripod_os::private;
use tripod_server::access::tokens::TokenSet;
use tripod_server::backup::{self, BackupDirectoryError};
use tripod_text::console::say;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;
use tripod_text::units::plural;

use super::files;
use crate::verbs::output::{print, write_record};
use crate::verbs::remote::{ServerArgs, client_failure, runtime};
use tripod_batch::overwrite::ProtectedFiles;

#[derive(Debug, Args)]
pub(super) struct BackupArgs {
    /// File to write, or - for standard output; an old one is replaced once the new one is complete
    file: PathBuf,

    /// Read this directory of a stopped server instead of asking a running one
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["server", "token_file", "stale"])]
    directory: Option<PathBuf>,

    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// The backup, or - for standard input
    file: PathBuf,

    /// Data directory for the server; it must be empty, or is created
    directory: PathBuf,

    /// Pause all queues, since their tasks may have run after the backup [default]
    #[arg(long, overrides_with = "running")]
    paused: bool,

    /// Leave the queues as they were, so that their tasks start at once
    #[arg(long, overrides_with = "paused")]
    running: bool,
}

/// Why the file of a backup cannot be used.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error("{0} is a directory; name the file to write, and a stopped server with --directory")]
    Directory(PathBuf),
    #[error("a backup is not text; name a file")]
    Terminal,
    #[error("cannot use {0}: {1}")]
    Open(PathBuf, io::Error),
    #[error("cannot use the backup {}: {}", one_line(.0), .1)]
    Contents(PathBuf, BackupError),
}

fn directory_failure(error: BackupDirectoryError) -> Failure {
    match error {
        BackupDirectoryError::InUse(_) => Failure::usage(error)
            .hint("leave out --directory to ask its server, which --server can name"),
        _ => Failure::usage(error),
    }
}

/// Converts an error to a failure, distinguishing errors of the download from errors of the backup
/// file.
fn failure(file: &Path, error: BackupError) -> Failure {
    let in_file = |error| FileError::Contents(file.into(), error);
    match error {
        BackupError::Io(error) => error
            .downcast()
            .map_or_else(|error| Failure::usage(in_file(error.into())), client_failure),
        BackupError::Damaged { .. } => Failure::new(in_file(error)),
        _ => Failure::usage(in_file(error)),
    }
}

pub(super) fn backup(args: &BackupArgs) -> VerbResult {
    let mut protected = args.server.files();
    for directory in args.directory.iter().chain(&files::directory_around(&args.file)) {
        files::protect(&mut protected, directory);
    }
    protected.check_output("the backup", Some(&args.file))?;
    let failed = |error| failure(&args.file, error);
    let mut output = create(&args.file).map_err(Failure::usage)?;
    let tasks = match &args.directory {
        Some(directory) => {
            let (seed, tokens) = backup::read(directory).map_err(directory_failure)?;
            if is_member(directory) {
                say(
                    "this is the copy of one member; it lacks what the others have done without it",
                );
            }
            let tasks = seed.table().len();
            let write = |part: Result<Vec<u8>, _>| Ok(output.write_all(&part?)?);
            seed.into_backup(&tokens).try_for_each(write).map_err(failed)?;
            tasks
        }
        None => download(&args.server.client()?, &args.file, &mut output)?,
    };
    output.keep().map_err(|error| failed(error.into()))?;
    say(format_args!(
        "saved {}, with queues, schedules and tokens; the output of commands is left out",
        plural(tasks, "task")
    ));
    Ok(ExitCode::SUCCESS)
}

/// Writes the backup of a running server to `output`, and returns the number of its tasks. If a
/// member fails meanwhile, the download starts over with the next member, unless the output is a
/// pipe or the like.
fn download(client: &Client, file: &Path, output: &mut Output) -> Result<usize, Failure> {
    let can_start_over = !is_stdout(file) && (file.is_file() || !file.exists());
    let mut others = if can_start_over { client.addresses() - 1 } else { 0 };
    loop {
        let from = Download::start(client, "/v1/backup", runtime().map_err(Failure::usage)?)
            .map_err(client_failure)?;
        match verify(TeeReader { from, to: &mut *output }) {
            Ok(tasks) => return Ok(usize::try_from(tasks).unwrap_or(usize::MAX)),
            Err(BackupError::Io(error)) if others > 0 && is_outage(&error) => {
                say(format_args!("{error}; starting over with the next member"));
                *output = create(file).map_err(Failure::usage)?;
                others -= 1;
            }
            Err(error) => return Err(failure(file, error)),
        }
    }
}

fn is_outage(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref()).is_some_and(ClientError::is_outage)
}

fn create(file: &Path) -> Result<Output, FileError> {
    if file.is_dir() {
        return Err(FileError::Directory(file.into()));
    }
    if is_stdout(file) && io::stdout().is_terminal() {
        return Err(FileError::Terminal);
    }
    let output =
        if is_stdout(file) { Output::stdout() } else { Output::create(file, private::FILE_MODE) };
    output.map_err(|error| FileError::Open(file.into(), error))
}

/// A reader that copies all bytes to a writer.
struct TeeReader<R, W> {
    from: R,
    to: W,
}

impl<R: Read, W: Write> Read for TeeReader<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.from.read(buffer)?;
        self.to.write_all(&buffer[..len]).map(|()| len)
    }
}

/// Reads and checks a whole backup.
fn read(file: &Path) -> Result<Contents, Failure> {
    let contents = if file.as_os_str() == "-" {
        Contents::read(io::stdin().lock())
    } else {
        let opened = File::open(file).map_err(|error| FileError::Open(file.into(), error));
        Contents::read(BufReader::new(opened.map_err(Failure::usage)?))
    };
    contents.map_err(|error| failure(file, error))
}

/// The output of `tripod data check --json` for a backup.
#[derive(Serialize)]
struct CheckRecord {
    tasks: usize,
    queues: usize,
    as_of: Time,
}

pub(super) fn check(file: &Path, json: bool) -> VerbResult {
    ProtectedFiles::default().add_input("the backup", file).check_stdout()?;
    let contents = read(file)?;
    let table = contents.table();
    let record = CheckRecord {
        tasks: table.len(),
        queues: table.queues().count(),
        as_of: Time::from_ms(table.now().as_ms()),
    };
    print(|out| {
        if json {
            return write_record(out, "backup", &record);
        }
        let tasks = plural(record.tasks, "task");
        let queues = plural(record.queues, "queue");
        writeln!(out, "the backup is intact: {tasks} in {queues}, as of {}", record.as_of)
    })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn restore(RestoreArgs { file, directory, running, .. }: &RestoreArgs) -> VerbResult {
    backup::check_empty(directory).map_err(directory_failure)?;
    let mut contents = read(file)?;
    let paused_queues = if *running { Vec::new() } else { contents.pause() };
    let table = contents.table();
    let shown = one_line(directory);
    let tasks = plural(table.len(), "task");
    let time = Time::from_ms(table.now().as_ms());
    let names = table.queues().map(|queue| queue.name);
    let member_queues =
        Vec::from_iter(names.filter(|name| is_command_queue(name) && **name != *COMMAND_QUEUE));

    backup::restore(contents, directory).map_err(directory_failure)?;
    say(format_args!(
        "restored {tasks} as of {time}; start a single server with `tripod serve {shown}`, or a new cluster with \
         `tripod cluster new {shown}`"
    ));
    if !paused_queues.is_empty() {
        let queues = one_line(paused_queues.join(" "));
        say(format_args!(
            "the queues are paused, since their tasks may have run after the backup; cancel those that must not run again, and then run `tripod resume {queues}`"
        ));
    }
    let tokens = TokenSet::read(directory).map_err(Failure::usage)?.tokens;
    if !tokens.is_empty() {
        let names = one_line(Vec::from_iter(tokens.iter().map(|it| &*it.name)).join(", "));
        say(format_args!(
            "these tokens are valid, even if they were removed after the backup: {names}; `tripod token rm {shown} NAME` removes one"
        ));
    }
    if !member_queues.is_empty() {
        let queues = one_line(member_queues.join(", "));
        say(format_args!("the commands in {queues} run only in a cluster with such members"));
    }
    Ok(ExitCode::SUCCESS)
}
