//! `tripod data backup` and `restore`.

use std::fs::{self, File};
use std::io::{self, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use tripod::queue::backup::{self, BackupError, Contents};
use tripod::queue::cluster::{Seed, Standing, is_in_member, is_member};
use tripod_api::{COMMAND_QUEUE, is_command_queue};
use tripod_os::output_file::{Output, is_stdout};
use tripod_os::private;
use tripod_text::console::{EXIT_USAGE, say};
use tripod_text::printable::one_line;

use super::EXIT_DAMAGED;
use crate::client::backup::Download;
use crate::client::{ClientError, ServerArgs, Tasks};
use crate::cluster::{self, MemberError};
use crate::serve::tokens;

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

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Directory(#[from] MemberError),
    #[error("cannot use the backup {}: {error}", one_line(.file))]
    Backup { file: PathBuf, error: BackupError },
}

impl Failure {
    fn of(file: &Path, error: BackupError) -> Self {
        match error {
            BackupError::Io(error) => error.downcast().map_or_else(
                |error| Self::Backup { file: file.to_owned(), error: error.into() },
                Self::Client,
            ),
            error => Self::Backup { file: file.to_owned(), error },
        }
    }

    /// Tells the user, and returns the exit code.
    pub(super) fn report(&self) -> ExitCode {
        let code = match self {
            Self::Client(error) => return error.report(),
            Self::Backup { error: BackupError::Damaged { .. }, .. } => EXIT_DAMAGED,
            _ => EXIT_USAGE,
        };
        say(self);
        ExitCode::from(code)
    }
}

pub(super) fn backup(args: &BackupArgs) -> Result<(), Failure> {
    let failed = |error| Failure::of(&args.file, error);
    let mut output = create(&args.file)?;
    let tasks = match &args.directory {
        Some(directory) => {
            let (seed, tokens) = read(directory)?;
            let tasks = seed.table().len();
            let write = |part: Result<Vec<u8>, _>| Ok(output.write_all(&part?)?);
            seed.into_backup(&tokens).try_for_each(write).map_err(failed)?;
            tasks
        }
        None => {
            let copying = Copying { from: Download::begin(&args.server)?, to: &mut output };
            usize::try_from(backup::verify(copying).map_err(failed)?).unwrap_or(usize::MAX)
        }
    };
    output.keep().map_err(|error| failed(error.into()))?;
    say(format_args!(
        "saved {}, with queues, schedules and tokens; the output of commands is left out",
        Tasks(tasks)
    ));
    Ok(())
}

fn create(file: &Path) -> Result<Output, MemberError> {
    if file.is_dir() {
        let what = "is a directory; name the file to write, and a stopped server with --directory";
        return Err(MemberError::of(file, what));
    }
    if is_stdout(file) && io::stdout().is_terminal() {
        return Err(MemberError::Refused("a backup is not text; name a file".to_owned()));
    }
    let output =
        if is_stdout(file) { Output::stdout() } else { Output::create(file, private::FILE_MODE) };
    output.map_err(MemberError::at(file))
}

/// Reads the directory of a stopped server, and its tokens.
fn read(directory: &Path) -> Result<(Seed, Vec<u8>), MemberError> {
    if matches!(Standing::of(directory), Standing::Empty | Standing::Remains) {
        return Err(MemberError::of(directory, "has no data of a server"));
    }
    if super::is_in_use(directory) {
        let what = "is in use; leave out --directory to ask its server, which --server can name";
        return Err(MemberError::of(directory, what));
    }
    cluster::check_own(directory)?;
    let seed = Seed::read(directory)?;
    if !is_member(directory) {
        return Ok((seed, tokens::export(directory)?));
    }
    say("this is the copy of one member; it lacks what the others have done without it");
    let tokens = Some(seed.settings()).filter(|text| !text.is_empty());
    let tokens = tokens.unwrap_or(tokens::NONE.as_bytes()).to_vec();
    Ok((seed, tokens))
}

/// Writes what is read.
struct Copying<R, W> {
    from: R,
    to: W,
}

impl<R: Read, W: Write> Read for Copying<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.from.read(buffer)?;
        self.to.write_all(&buffer[..len]).map(|()| len)
    }
}

pub(super) fn restore(RestoreArgs { file, directory }: &RestoreArgs) -> Result<(), Failure> {
    check_empty(directory)?;
    let contents = match file.as_os_str() == "-" {
        true => Contents::read(io::stdin().lock()),
        false => Contents::read(BufReader::new(File::open(file).map_err(MemberError::at(file))?)),
    };
    let contents = contents.map_err(|error| Failure::of(file, error))?;
    let (table, shown) = (contents.table(), one_line(directory));
    let (tasks, time) = (Tasks(table.len()), tripod_api::Time::from_ms(table.now().as_ms()));
    let names = table.queues().map(|queue| queue.name);
    let of_members =
        Vec::from_iter(names.filter(|own| is_command_queue(own) && **own != *COMMAND_QUEUE));

    private::create_folders(directory).map_err(MemberError::at(directory))?;
    // First, so that the tasks are never there without them.
    tokens::import(directory, contents.notes()).map_err(MemberError::from)?;
    if let Err(error) = contents.restore(directory) {
        if Standing::of(directory) == Standing::Empty {
            let _ = fs::remove_file(directory.join(tokens::FILE));
        }
        return Err(MemberError::at(directory)(error).into());
    }
    say(format_args!(
        "restored {tasks} as of {time}; start a single server with `tripod serve {shown}`, or a new cluster with \
         `tripod cluster new {shown}`"
    ));
    if !of_members.is_empty() {
        let queues = of_members.join(", ");
        say(format_args!(
            "the commands in {} run only in a cluster with such members",
            one_line(&queues)
        ));
    }
    Ok(())
}

fn check_empty(directory: &Path) -> Result<(), MemberError> {
    cluster::check_own(directory)?;
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(MemberError::at(directory))?,
    };
    // A new file system has the first, and an attempt that has failed leaves the second.
    let mut names = entries.flatten().map(|entry| entry.file_name());
    match names.all(|name| name == "lost+found" || name == "log.lock") && !is_in_member(directory) {
        true => Ok(()),
        false => {
            Err(MemberError::of(directory, "is not empty; move it away, or name a new directory"))
        }
    }
}
