//! `tripod open`: decrypts files of `tripod seal`.

use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tripod::memory::sealed::{OpenError, Opener};
use tripod_os::output_file::Output;
use tripod_text::console::{EXIT_USAGE, say};

use crate::verbs::key::OwnKeys;
use crate::verbs::seal::{FileError, NamedInput, memory, open_output, public_keys};

/// The exit code if the file is damaged, or lacks the required signature.
const EXIT_REFUSED: u8 = 1;

const AFTER_HELP: &str = "\
With -o, OUT is created only after all data is verified, and only you can read a new file. Without -o, data is \
verified and written to standard output in 64 KiB chunks; only exit code 0 confirms that it is complete and the \
signature valid.

Exit codes: 0 done, 1 the file is damaged, incomplete, or lacks a signature of SIGNER, 2 any other error, such as \
a missing key, a newer format, or a file that cannot be read or written.

Examples:
  tripod open report.sealed -o report.pdf --from colleague.pub
  tripod open shop.sealed | psql shop";

/// Decrypt a file that was sealed for one of your keys.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct OpenArgs {
    /// File to decrypt [default: standard input, as for `-`]
    file: Option<PathBuf>,
    /// Require a signature: the signer's public key (from `tripod key show`) or a file containing it; with several,
    /// one of them must have signed
    #[arg(long, value_name = "SIGNER")]
    from: Vec<String>,
    /// File to write [default: standard output]
    #[arg(short, long, value_name = "OUT")]
    output: Option<PathBuf>,
    #[command(flatten)]
    own: OwnKeys,
}

pub(crate) fn main(args: &OpenArgs) -> ExitCode {
    let Err(refusal) = open(args) else { return ExitCode::SUCCESS };
    match refusal {
        Refusal::Envelope { name, error } => {
            let hint = match error {
                OpenError::NoKey { .. } => "; `tripod key show --json` prints the IDs of yours",
                _ => "",
            };
            say(format_args!("{name}: {error}{hint}"));
            ExitCode::from(exit_code(&error))
        }
        Refusal::Other(failure) => failure.exit(),
    }
}

fn exit_code(error: &OpenError) -> u8 {
    match error {
        OpenError::Signer { .. }
        | OpenError::Header
        | OpenError::Damaged { .. }
        | OpenError::Truncated
        | OpenError::Trailing
        | OpenError::Signature => EXIT_REFUSED,
        _ => EXIT_USAGE,
    }
}

enum Refusal {
    Envelope { name: String, error: OpenError },
    Other(FileError),
}

impl<F: Into<FileError>> From<F> for Refusal {
    fn from(failure: F) -> Self {
        Self::Other(failure.into())
    }
}

fn open(args: &OpenArgs) -> Result<(), Refusal> {
    let mut opener = Opener::new(&args.own.keyring().map_err(FileError::from)?);
    for text in &args.from {
        for verifier in public_keys::verifiers(text)? {
            opener = opener.expecting(verifier);
        }
    }
    let memory = memory()?;
    let (input, mut progress) = NamedInput::open(args.file.as_deref())?;
    let name = input.name.clone();
    let refused = |error| Refusal::Envelope { name: name.clone(), error };
    let mut reader = opener.reader(input.reader, memory.root()).map_err(refused)?;
    let (output_name, mut output) = open_output(args.output.as_deref(), Output::create_private)?;
    let cannot_write = |error| FileError::Write { name: output_name.clone(), error };
    while let Some(bytes) = reader.next_chunk().map_err(refused)? {
        output.write_all(bytes).map_err(cannot_write)?;
        progress.add(bytes.len());
    }
    let mut more = [0];
    if reader.into_inner().read(&mut more).map_err(|error| refused(error.into()))? > 0 {
        return Err(refused(OpenError::Trailing));
    }
    Ok(output.keep().map_err(cannot_write)?)
}
