//! `tripod open`: decrypts files of `tripod seal`.

use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tripod::memory::sealed::{OpenError, Opener};
use tripod_os::output_file::Output;
use tripod_text::failure::{Failure, VerbResult};

use crate::verbs::key::KeyFileArgs;
use crate::verbs::seal::{
    FileError, NamedInput, check_output, fail, memory, open_output, public_keys,
};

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
    check_output(&args.own, &args.from, args.file.as_deref(), args.output.as_deref())?;
    let Err(error) = open(args) else { return Ok(ExitCode::SUCCESS) };
    let FileError::Open { error: cause, .. } = &error else { return fail(error) };
    Err(match cause {
        // The file is damaged, or lacks the required signature.
        OpenError::Signer { .. }
        | OpenError::Header
        | OpenError::Damaged { .. }
        | OpenError::Truncated
        | OpenError::Trailing
        | OpenError::Signature => Failure::new(error),
        OpenError::NoKey { .. } => {
            Failure::usage(error).hint("`tripod key show --json` prints the IDs of yours")
        }
        _ => Failure::usage(error),
    })
}

fn open(args: &OpenArgs) -> Result<(), FileError> {
    let mut opener = Opener::new(&args.own.keyring()?);
    for text in &args.from {
        for verifier in public_keys::verifiers(text)? {
            opener = opener.expecting(verifier);
        }
    }
    let memory = memory()?;
    let (input, mut progress) = NamedInput::open(args.file.as_deref())?;
    let name = input.name.clone();
    let refused = |error| FileError::Open { name: name.clone(), error };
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
    output.keep().map_err(cannot_write)
}
