//! `tripod seal`: encrypts a file for its recipients. [`tripod open`](super::open) uses the same
//! input and output.
//!
//! Files are processed in chunks of 64 KiB, within a memory budget of 1 MiB, so they can have any
//! length.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use tripod::memory::sealed::{OpenError, SealError, Sealer};
use tripod::memory::{AcquireError, BuildError, MemoryManager};
use tripod_os::output_file::Output;
use tripod_text::console::{EXIT_USAGE, say};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::units::Size;

use self::progress::ByteProgress;
use self::public_keys::PublicKeyError;
use crate::verbs::key::{KeyError, KeyFileArgs};
use tripod_batch::overwrite::has_plain_data;

mod kept;
pub(super) mod progress;
pub(super) mod public_keys;

/// The size of the chunks to read, encrypt and write.
const CHUNK_BYTES: usize = 64 << 10;
const MEMORY_BYTES: u64 = 1 << 20;

const AFTER_HELP: &str = "\
A pipe does not tell whether the program before it has failed. If piped input makes OUT much smaller, the old file \
is kept as OUT.kept. The last two lines below, for bash, replace a backup only after its dump has succeeded.

Exit codes: 0 done, 2 failed, and OUT was not written.

Examples:
  tripod seal -r colleague.pub --sign report.pdf -o report.sealed
  set -o pipefail
  tar c photos | tripod seal -o photos.new && mv photos.new photos.sealed";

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
    #[command(flatten)]
    own: KeyFileArgs,
}

/// Why a file was not encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error(
        "the input is empty, and would overwrite {name}; to seal that file, write `tripod seal {name} -o OTHER`"
    )]
    ForgottenInput { name: String },
    #[error(
        "the input is much smaller than {name}, and no copy of that file can be kept, so it stays as it is: {error}"
    )]
    Keep { name: String, error: io::Error },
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
    #[error("{name} is a directory; encrypt it with `tar c {name} | tripod seal`")]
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
    check_output(&args.own, &args.recipients, args.file.as_deref(), args.output.as_deref())?;
    seal(args).map_or_else(fail, |()| Ok(ExitCode::SUCCESS))
}

/// Refuses an `output` of `seal` or `open` that is the `input`, or has keys or a password.
///
/// `FILE -o FILE` is still allowed, because scripts rely on it. It loses nothing: the file is
/// replaced only by a complete result.
pub(super) fn check_output(
    own: &KeyFileArgs,
    public_keys: &[String],
    input: Option<&Path>,
    output: Option<&Path>,
) -> Result<(), Failure> {
    let is_plain = |path: &Path| {
        path.symlink_metadata().is_ok_and(|file| file.is_file()) && !path.starts_with("/dev/fd")
    };
    let in_place = input.filter(|path| Some(*path) == output && is_plain(path));
    let mut files = own.files();
    files.add_all("the public keys in", public_keys);
    if in_place.is_none() {
        files.add_input("the input", input.unwrap_or("-".as_ref()));
    }
    files.check_output("--output", output)?;
    if let Some(path) = in_place {
        say(format_args!(
            "replacing the input {} is deprecated; write to another file",
            path.display()
        ));
    }
    Ok(())
}

/// Ends `seal` or `open` with exit code 2. A closed pipe needs no message, but still counts as a
/// failure, because the data is incomplete.
pub(super) fn fail(error: FileError) -> VerbResult {
    match error {
        FileError::Write { error, .. } if error.kind() == io::ErrorKind::BrokenPipe => {
            Ok(ExitCode::from(EXIT_USAGE))
        }
        error => Err(Failure::usage(error)),
    }
}

fn seal(args: &SealArgs) -> Result<(), FileError> {
    if args.output.is_none() && io::stdout().is_terminal() {
        return Err(FileError::Terminal);
    }
    let sealer = sealer(args)?;
    let memory = memory()?;
    let (mut input, mut progress) = NamedInput::open(args.file.as_deref())?;
    let mut chunk = memory.acquire(CHUNK_BYTES)?;
    if args.file.is_none() && io::stdin().is_terminal() {
        say("reading from the terminal; end with Ctrl-D");
    }
    let mut len = input.read(&mut chunk)?;
    if let Some(path) = &args.output
        && len == 0
        && args.file.is_none()
        && has_plain_data(path)
    {
        return Err(FileError::ForgottenInput { name: path.display().to_string() });
    }
    let (name, output) = open_output(args.output.as_deref(), |path| Output::create(path, 0o666))?;
    let cannot_write = |error| FileError::Write { name: name.clone(), error };
    let mut writer = match sealer.writer(output, memory.root()) {
        Err(SealError::Io(error)) => return Err(cannot_write(error)),
        writer => writer?,
    };
    let mut input_bytes = 0;
    while len > 0 {
        writer.write_all(&chunk[..len]).map_err(cannot_write)?;
        progress.add(len);
        input_bytes += len as u64;
        len = input.read(&mut chunk)?;
    }
    drop(progress);
    let output = writer.finish().map_err(cannot_write)?;
    if let Some(path) = args.output.as_ref().filter(|_| input.is_stream || input_bytes == 0) {
        spare_old_data(path, input_bytes, args.file.is_none())?;
    }
    output.keep().map_err(cannot_write)
}

/// Makes sure that a short input, as from a program that has failed, destroys no data in the output
/// file at `path`.
fn spare_old_data(path: &Path, input_bytes: u64, is_piped: bool) -> Result<(), FileError> {
    let name = path.display().to_string();
    // A short input can be right, as after `grep`, so this is no error.
    let remark = match input_bytes {
        0 => format!("the input is empty, so {name} will hold no data"),
        _ => format!("the input is short, so {name} will hold only {}", Size(input_bytes)),
    };
    let copies = kept::keep(path, input_bytes).map_err(|error| FileError::Keep { name, error })?;
    let copies = Vec::from_iter(copies.iter().map(|copy| copy.display().to_string()));
    if !copies.is_empty() {
        say(format_args!("{remark}; its earlier data is in {}", copies.join(", ")));
    } else if input_bytes == 0 && is_piped {
        say(remark);
    }
    Ok(())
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

/// A file or standard input, with its name for messages.
pub(super) struct NamedInput {
    pub(super) name: String,
    pub(super) reader: Box<dyn Read>,
    /// Whether this is standard input, a named pipe or the like, which ends early if its writer
    /// fails.
    is_stream: bool,
}

impl NamedInput {
    pub(super) fn open(path: Option<&Path>) -> Result<(Self, ByteProgress), FileError> {
        let Some(path) = path.filter(|path| *path != Path::new("-")) else {
            let reader = Box::new(io::stdin().lock());
            let input = Self { name: "standard input".to_owned(), reader, is_stream: true };
            return Ok((input, ByteProgress::new(None)));
        };
        let name = path.display().to_string();
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
        let (metadata, file) =
            opened.map_err(|error| FileError::Read { name: name.clone(), error })?;
        if metadata.is_dir() {
            return Err(FileError::Directory { name });
        }
        let progress = ByteProgress::new(metadata.is_file().then_some(metadata.len()));
        Ok((Self { name, reader: Box::new(file), is_stream: !metadata.is_file() }, progress))
    }

    fn read(&mut self, chunk: &mut [u8]) -> Result<usize, FileError> {
        loop {
            match self.reader.read(chunk) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(FileError::Read { name: self.name.clone(), error }),
                Ok(len) => return Ok(len),
            }
        }
    }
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
