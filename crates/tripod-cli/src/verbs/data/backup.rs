//! `tripod data backup` and `restore`.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use tripod::queue::backup::{BackupError, Contents, verify};
use tripod::queue::cluster::is_member;
use tripod_api::{COMMAND_QUEUE, is_command_queue};
use tripod_client::Download;
use tripod_os::output_file::{Output, is_stdout};
use tripod_os::private;
use tripod_server::backup::{self, BackupDirectoryError};
use tripod_text::console::say;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;
use tripod_text::units::plural;

use super::files;
use crate::verbs::remote::{ServerArgs, client_failure, runtime};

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

/// Separates errors of the download from errors of the file.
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
        None => {
            let download = Download::start(&args.server.client()?, "/v1/backup", runtime()?);
            let tee = TeeReader { from: download.map_err(client_failure)?, to: &mut output };
            usize::try_from(verify(tee).map_err(failed)?).unwrap_or(usize::MAX)
        }
    };
    output.keep().map_err(|error| failed(error.into()))?;
    say(format_args!(
        "saved {}, with queues, schedules and tokens; the output of commands is left out",
        plural(tasks, "task")
    ));
    Ok(ExitCode::SUCCESS)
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

pub(super) fn restore(RestoreArgs { file, directory }: &RestoreArgs) -> VerbResult {
    backup::check_empty(directory).map_err(directory_failure)?;
    let contents = if file.as_os_str() == "-" {
        Contents::read(io::stdin().lock())
    } else {
        let opened = File::open(file).map_err(|error| FileError::Open(file.clone(), error));
        Contents::read(BufReader::new(opened.map_err(Failure::usage)?))
    };
    let contents = contents.map_err(|error| failure(file, error))?;
    let (table, shown) = (contents.table(), one_line(directory));
    let (tasks, time) =
        (plural(table.len(), "task"), tripod_api::Time::from_ms(table.now().as_ms()));
    let names = table.queues().map(|queue| queue.name);
    let member_queues =
        Vec::from_iter(names.filter(|name| is_command_queue(name) && **name != *COMMAND_QUEUE));

    backup::restore(contents, directory).map_err(directory_failure)?;
    say(format_args!(
        "restored {tasks} as of {time}; start a single server with `tripod serve {shown}`, or a new cluster with \
         `tripod cluster new {shown}`"
    ));
    if !member_queues.is_empty() {
        let queues = one_line(member_queues.join(", "));
        say(format_args!("the commands in {queues} run only in a cluster with such members"));
    }
    Ok(ExitCode::SUCCESS)
}
