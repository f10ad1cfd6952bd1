//! `tripod open`: decrypts files of `tripod seal`.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tripod::memory::sealed::{OpenError, Opener};
use tripod_os::output_file::Output;
use tripod_text::failure::{Failure, VerbResult};

use self::decryption::Decryption;
use crate::verbs::key::KeyFileArgs;
use crate::verbs::seal::input::Source;
use crate::verbs::seal::{FileError, check_output, fail, memory, open_output, public_keys};

mod decryption;

const AFTER_HELP: &str = "\
Nothing is written before all data is verified, and only you can read a new OUT. The exception is a pipe as input \
with a pipe or standard output as output: then only exit code 0 confirms that the data is complete and the \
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
    /// Require a signature: the signer's public key (from `tripod key show`) or a file containing
    /// it; with several, one of them must have signed
    #[arg(long, value_name = "SIGNER")]
    from: Vec<String>,
    /// File to write [default: standard output]
    #[arg(short, long, value_name = "OUT")]
    output: Option<PathBuf>,
    #[command(flatten)]
    own: KeyFileArgs,
}

pub(super) fn run(args: &OpenArgs) -> VerbResult {
    let input = args.file.as_deref().unwrap_or("-".as_ref());
    check_output(&args.own, &args.from, Some(input), args.output.as_deref())?;
    let Err(error) = open(args) else { return Ok(ExitCode::SUCCESS) };
    match &error {
        // The file is damaged, or lacks the required signature.
        FileError::Changed { .. }
        | FileError::Open {
            error:
                OpenError::Signer { .. }
                | OpenError::Header
                | OpenError::Damaged { .. }
                | OpenError::Truncated
                | OpenError::Trailing
                | OpenError::Signature,
            ..
        } => Err(Failure::new(error)),
        FileError::Open { error: OpenError::NoKey { .. }, .. } => {
            Err(Failure::usage(error).hint("`tripod key show --json` prints the IDs of yours"))
        }
        _ => fail(error),
    }
}

fn open(args: &OpenArgs) -> Result<(), FileError> {
    let mut opener = Opener::new(&args.own.keyring()?);
    for text in &args.from {
        for verifier in public_keys::verifiers(text)? {
            opener = opener.expecting(verifier);
        }
    }
    let source = Source::at(args.file.as_deref())?;
    let input = source.open()?;
    let (name, mut output) = open_output(args.output.as_deref(), Output::create_private)?;
    let decryption = Decryption { opener, memory: memory()?, name: &input.name };
    let cannot_write = |error| FileError::Write { name: name.clone(), error };
    // Any other output appears only at the end, so one pass is enough.
    let verifies_first = output.is_direct() && !source.is_stream();
    let write = |chunk: &[u8]| output.write_all(chunk).map_err(cannot_write);
    if verifies_first {
        decryption.after_verifying(&input.file, || input.progress(), write)?;
    } else {
        decryption.in_one_pass(&input.file, input.progress(), write)?;
    }
    output.keep().map_err(cannot_write)
}
