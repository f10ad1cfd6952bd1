//! `tripod seal`: encrypts a file, or the output of a command, for its recipients.
//! [`tripod open`](super::open) uses the same input and output.
//!
//! Files are processed in chunks of 64 KiB, within a memory budget of 1 MiB, so they can have any
//! length.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus};

use clap::Args;
use tripod::memory::sealed::{EnvelopeWriter, OpenError, SealError, Sealer};
use tripod::memory::{AcquireError, BuildError, MemoryManager};
use tripod_os::output_file::{Output, names_a_file};
use tripod_text::console::{EXIT_USAGE, say};
use tripod_text::failure::{Failure, VerbResult};

use self::input::{Input, Source};
use self::public_keys::PublicKeyError;
use crate::verbs::key::{KeyError, KeyFileArgs};

mod command;
pub(super) mod input;
pub(super) mod progress;
pub(super) mod public_keys;

/// The size of the chunks to read, encrypt and write.
const CHUNK_BYTES: usize = 64 << 10;
const MEMORY_BYTES: u64 = 1 << 20;

const AFTER_HELP: &str = "\
OUT appears only when it is complete, and with COMMAND only if that has succeeded. A pipe does not tell whether \
its data is complete, so it replaces no file without --force. Nor does an empty input.

Exit codes: 0 done, 1 COMMAND has failed, 2 any other error.

Examples:
  tripod seal -r colleague.pub --sign report.pdf -o report.sealed
  tripod seal -o photos.sealed -- tar c photos";

/// Encrypt a file for its recipients, with post-quantum cryptography.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct SealArgs {
    /// File to encrypt [default: standard input, as for `-`]
    file: Option<PathBuf>,
    /// Recipient's public key (from `tripod key show`) or a file containing it; repeatable.
    /// Default: your own key; with -r, add it to keep access yourself
    #[arg(short, long = "recipient", value_name = "RECIPIENT")]
    recipients: Vec<String>,
    /// Sign the file with your newest key
    #[arg(long)]
    sign: bool,
    /// File to write [default: standard output]
    #[arg(short, long, value_name = "OUT")]
    output: Option<PathBuf>,
    /// Replace OUT also if the input is a pipe, or is empty
    #[arg(long, requires = "output")]
    force: bool,
    #[command(flatten)]
    own: KeyFileArgs,
    /// Program and arguments to run, without a shell; its output is encrypted instead of FILE
    #[arg(last = true, conflicts_with = "file")]
    command: Vec<OsString>,
}

/// Why a file was not encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error(
        "{name} exists, and a pipe does not tell whether its data is complete; write `tripod seal -o {name} -- COMMAND`, or add --force"
    )]
    StreamOverFile { name: String },
    #[error(
        "the input is empty, so {name} stays as it is; to replace it all the same, add --force"
    )]
    EmptyInput { name: String },
    #[error("cannot run {name}: {error}")]
    Run { name: String, error: io::Error },
    #[error("{name} has failed ({status}), so its output is not sealed")]
    CommandFailed { name: String, status: ExitStatus },
    #[error(
        "{name} reads from a pipe, which does not tell whether its data is complete, so no file is replaced; run the whole pipeline, as in `-- bash -o pipefail -c 'dump | gzip'`, or add --force"
    )]
    CommandReadsPipe { name: String },
    #[error("{name} has changed while it was read")]
    Changed { name: String },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    PublicKey(#[from] PublicKeyError),
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error(transparent)]
    Memory(#[from] BuildError),
    #[error(transparent)]
    Buffer(#[from] AcquireError),
    #[error("{name}: {}", in_terms_of_files(error))]
    Open { name: String, error: OpenError },
    #[error("cannot read {name}: {error}")]
    Read { name: String, error: io::Error },
    #[error("{name} is a directory; encrypt it with `tripod seal -o OUT -- tar c {name}`")]
    Directory { name: String },
    #[error("cannot write {name}: {error}")]
    Write { name: String, error: io::Error },
    #[error("encrypted data is not written to a terminal; choose a file with -o OUT")]
    Terminal,
}

/// The message of `error`, with "sealed file" for "envelope". The library calls sealed data an
/// envelope, a word that users of the program do not know.
fn in_terms_of_files(error: &OpenError) -> String {
    match error {
        OpenError::NoEnvelope => {
            "this is not a sealed file; only `tripod seal` writes those".into()
        }
        _ => error.to_string().replace("envelope", "sealed file"),
    }
}

pub(super) fn run(args: &SealArgs) -> VerbResult {
    let input = args.command.is_empty().then(|| args.file.as_deref().unwrap_or("-".as_ref()));
    check_output(&args.own, &args.recipients, input, args.output.as_deref())?;
    seal(args).map_or_else(fail, |()| Ok(ExitCode::SUCCESS))
}

/// Refuses an `output` of `seal` or `open` that is the `input`, or has keys or a password.
pub(super) fn check_output(
    own: &KeyFileArgs,
    public_keys: &[String],
    input: Option<&Path>,
    output: Option<&Path>,
) -> Result<(), Failure> {
    let mut files = own.files();
    files.add_all("the public keys in", public_keys);
    if let Some(input) = input {
        files.add_input("the input", input);
    }
    files.check_output("--output", output)
}

/// Ends `seal` or `open`, with exit code 1 if the command has failed, and otherwise 2. A closed
/// pipe needs no message, but still counts as a failure, because the data is incomplete.
pub(super) fn fail(error: FileError) -> VerbResult {
    match error {
        FileError::Write { error, .. } if error.kind() == io::ErrorKind::BrokenPipe => {
            Ok(ExitCode::from(EXIT_USAGE))
        }
        FileError::CommandFailed { .. } => Err(Failure::new(error)),
        error => Err(Failure::usage(error)),
    }
}

fn seal(args: &SealArgs) -> Result<(), FileError> {
    if args.output.is_none() && io::stdout().is_terminal() {
        return Err(FileError::Terminal);
    }
    let sealer = sealer(args)?;
    let memory = memory()?;
    let guards_a_file = || !args.force && args.output.as_deref().is_some_and(names_a_file);
    let unfinished = match &args.command[..] {
        [] => seal_file(args, &sealer, &memory)?,
        [program, arguments @ ..] => {
            let output = open_output(args.output.as_deref(), replace)?;
            command::read_output(program, arguments, !guards_a_file(), |input| {
                encrypt(input, output, &sealer, &memory)
            })?
        }
    };
    let Unfinished { name, writer, is_empty } = unfinished;
    // A command can succeed and write its data elsewhere, as `tar cf FILE` does.
    if is_empty && guards_a_file() {
        return Err(FileError::EmptyInput { name });
    }
    let cannot_write = |error| FileError::Write { name: name.clone(), error };
    writer.finish().and_then(Output::keep).map_err(cannot_write)?;
    if is_empty && args.output.is_some() {
        say(format_args!("the input is empty, so {name} holds no data"));
    }
    Ok(())
}

/// Encrypts the file of `args`, or standard input.
fn seal_file(
    args: &SealArgs,
    sealer: &Sealer,
    memory: &MemoryManager,
) -> Result<Unfinished, FileError> {
    let source = Source::at(args.file.as_deref())?;
    let create = if source.is_stream() && !args.force { create_new } else { replace };
    // The output comes first, so that a refusal leaves a stream unread.
    let output = open_output(args.output.as_deref(), create).map_err(|error| match error {
        FileError::Write { name, error } if error.kind() == io::ErrorKind::AlreadyExists => {
            FileError::StreamOverFile { name }
        }
        error => error,
    })?;
    let input = source.open()?;
    if input.file.is_terminal() {
        say("reading from the terminal; end with Ctrl-D");
    }
    encrypt(input, output, sealer, memory)
}

fn replace(path: &Path) -> io::Result<Output> {
    Output::create(path, 0o666)
}

fn create_new(path: &Path) -> io::Result<Output> {
    Output::create_new(path, 0o666)
}

/// A sealed file without its end. If it is dropped, no file appears, and `tripod open` refuses what
/// a pipe has received.
struct Unfinished {
    name: String,
    writer: EnvelopeWriter<Output>,
    is_empty: bool,
}

fn encrypt(
    mut input: Input,
    (name, output): (String, Output),
    sealer: &Sealer,
    memory: &MemoryManager,
) -> Result<Unfinished, FileError> {
    let cannot_write = |error| FileError::Write { name: name.clone(), error };
    let mut writer = match sealer.writer(output, memory.root()) {
        Err(SealError::Io(error)) => return Err(cannot_write(error)),
        writer => writer?,
    };
    let mut chunk = memory.acquire_unwiped(CHUNK_BYTES)?;
    let mut progress = input.progress();
    let mut is_empty = true;
    while let len @ 1.. = input.read(&mut chunk)? {
        writer.write_all(&chunk[..len]).map_err(cannot_write)?;
        progress.add(len);
        is_empty = false;
    }
    Ok(Unfinished { name, writer, is_empty })
}

fn sealer(args: &SealArgs) -> Result<Sealer, FileError> {
    let own = if args.sign || args.recipients.is_empty() {
        Some(args.own.keyring()?)
    } else {
        args.own.warn_of_all("with --recipient, unless you add --sign: your keys are not used");
        None
    };
    let mut recipients = Vec::new();
    for text in &args.recipients {
        recipients.extend(public_keys::recipients(text)?);
    }
    if let Some(own) = own.as_ref().filter(|_| recipients.is_empty()) {
        recipients.push(own.newest().identity.recipient().clone());
    }
    let sealer = Sealer::new(&recipients)?;
    Ok(match own {
        Some(own) if args.sign => sealer.signed_by(&own.newest().signer),
        _ => sealer,
    })
}

pub(super) fn memory() -> Result<MemoryManager, FileError> {
    let builder = MemoryManager::builder().budget_bytes(MEMORY_BYTES).background_collection(false);
    Ok(builder.build()?)
}

/// Opens standard output if there is no path or it is `-`; otherwise calls `create` with the path.
/// Also returns the name for messages.
pub(super) fn open_output(
    path: Option<&Path>,
    create: impl FnOnce(&Path) -> io::Result<Output>,
) -> Result<(String, Output), FileError> {
    let (name, output) = match path.filter(|path| *path != Path::new("-")) {
        Some(path) => (path.display().to_string(), create(path)),
        None => ("standard output".to_owned(), Output::stdout()),
    };
    let output = output.map_err(|error| FileError::Write { name: name.clone(), error })?;
    Ok((name, output))
}
