//! `tripod token`: manages the access tokens of a server.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use tripod_text::console::say;

use crate::serve::tokens::{self, Role, TokenError};

const AFTER_HELP: &str = "\
Works whether or not the server is running; a member of a cluster must be, and shares its tokens with the others. \
A running server applies changes within 0.1 s, and ends open requests \
of a removed token within 1 s. From the first token on, every request to an address needs one, even after the last \
one was removed.

Examples:
  tripod token add ~/tasks ci --role submit
  tripod token add ~/tasks worker-1 --role submit,work
  curl -H \"Authorization: Bearer $TOKEN\" http://127.0.0.1:8747/v1/queues";

/// Create, list and remove the tokens of a server.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a token and print it; only a hash is stored, so it is not shown again
    Add {
        /// Data directory of the server
        directory: PathBuf,
        /// Name of the new token
        name: String,
        /// Role of the token; comma-separated for several
        #[arg(
            long = "role",
            value_enum,
            value_name = "ROLE",
            required = true,
            value_delimiter = ','
        )]
        roles: Vec<Role>,
    },
    /// List the tokens with their roles and the time they were added
    Ls {
        /// Data directory of the server
        directory: PathBuf,
    },
    /// Remove a token and end its open requests
    Rm {
        /// Data directory of the server
        directory: PathBuf,
        /// Name of the token
        name: String,
    },
    /// Allow requests without a token again, after the last token was removed
    ///
    /// Every user of this machine can then use the loopback address, as before the first token. A server that listens
    /// on an address of the network still needs tokens, unless it was started with --allow-insecure.
    Open {
        /// Data directory of the server
        directory: PathBuf,
    },
}

/// Runs `tripod token` and returns its exit code.
pub(crate) fn main(args: &TokenArgs) -> ExitCode {
    match run(&args.verb).map(|text| io::stdout().write_all(text.as_bytes())) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => {
            say(format_args!("cannot write to standard output: {error}"));
            ExitCode::FAILURE
        }
        Err(TokenError::Member(error)) => error.report(),
        Err(error) => {
            say(error);
            ExitCode::FAILURE
        }
    }
}

/// Runs the verb, and returns its output.
fn run(verb: &Verb) -> Result<String, TokenError> {
    match verb {
        Verb::Add { directory, name, roles } => {
            tokens::add(directory, name, roles).map(|token| token + "\n")
        }
        Verb::Ls { directory } => {
            let all = tokens::list(directory)?;
            Ok(all.iter().map(|token| format!("{token}\n")).collect())
        }
        Verb::Rm { directory, name } => {
            if tokens::remove(directory, name)? == 0 {
                say(format_args!(
                    "no tokens are left, so only the socket accepts requests; `tripod token open \
                     {}` allows requests without a token",
                    directory.display()
                ));
            }
            Ok(String::new())
        }
        Verb::Open { directory } => tokens::allow_without_token(directory).map(|()| String::new()),
    }
}
