//! `tripod token`: manages the access tokens of a server.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use tripod::queue::cluster::is_member;
use tripod_api::ProblemKind;
use tripod_client::{Address, Client, ClientError};
use tripod_os::private;
use tripod_server::access::tokens::{self, Replacement, Role, Token, TokenError, TokenSet};
use tripod_server::directory::member_socket;
use tripod_text::console::say;
use tripod_text::failure::{Failure, OutputError, VerbResult};
use tripod_text::printable::one_line;

use super::data::files;
use super::output::print;
use tripod_batch::overwrite::ProtectedFiles;

const CLUSTER_TOKENS: &str = "/v1/cluster/tokens";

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
    verb: TokenVerb,
}

#[derive(Debug, Subcommand)]
enum TokenVerb {
    /// Create a token and print it; only a hash is stored, so it is not shown again
    Add {
        /// Data directory of the server
        directory: PathBuf,
        /// Name of the new token
        name: String,
        /// Role of the token; comma-separated for several
        #[arg(
            long = "role",
            value_parser = roles(),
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
    /// Every user of this machine can then use the loopback address, as before the first token. A
    /// server that listens on an address of the network still needs tokens, unless it was started
    /// with --allow-insecure.
    Open {
        /// Data directory of the server
        directory: PathBuf,
    },
}

fn roles() -> impl TypedValueParser<Value = Role> {
    let describe = |role: Role| {
        PossibleValue::new(role.as_str()).help(match role {
            Role::Read => "Read everything",
            Role::Submit => "Add, cancel and retry tasks",
            Role::Work => "Lease tasks and report their results",
            Role::Admin => {
                "Everything, including changes of queues and commands on the machine of the server"
            }
        })
    };
    let names = PossibleValuesParser::new(Role::ALL.map(describe));
    names.map(|name| Role::from_name(&name).expect("clap accepts only these names"))
}

#[derive(Debug, thiserror::Error)]
#[error("the tokens of a cluster are managed through a running member")]
struct MemberStopped;

fn token_failure(error: TokenError) -> Failure {
    match error {
        TokenError::Unknown { .. } => {
            Failure::new(error).hint("`tripod token ls` lists all tokens")
        }
        TokenError::InUse => Failure::new(error).hint("remove all first, with `tripod token rm`"),
        _ => Failure::new(error),
    }
}

pub(super) async fn run(args: &TokenArgs) -> VerbResult {
    if let TokenVerb::Add { directory, .. } | TokenVerb::Ls { directory } = &args.verb {
        files::protect(&mut ProtectedFiles::default(), directory).check_stdout()?;
    }
    match &args.verb {
        TokenVerb::Add { directory, name, roles } => {
            let failed = |error| TokenError::File { path: directory.join(tokens::FILE), error };
            private::create_folders(directory).map_err(failed)?;
            add(directory, name, roles).await?;
        }
        TokenVerb::Ls { directory } => {
            let TokenSet { tokens, .. } = read(directory).await?;
            print(|out| tokens.iter().try_for_each(|token| write_token(out, token)))?;
        }
        TokenVerb::Rm { directory, name } => {
            if change(directory, |tokens| tokens.remove(name)).await? == 0 {
                say(format_args!(
                    "no tokens are left, so only the socket accepts requests; `tripod token open \
                     {}` allows requests without a token",
                    directory.display()
                ));
            }
        }
        TokenVerb::Open { directory } => change(directory, TokenSet::allow_without_token).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates a token and prints it. If printing fails, the token is removed again, since a first
/// token that no user knows would lock all users out.
async fn add(directory: &Path, name: &str, roles: &[Role]) -> Result<(), Failure> {
    let add = |tokens: &mut TokenSet| Ok((tokens.is_open(), tokens.add(name, roles)?));
    let (was_open, token) = change(directory, add).await?;
    // Even a closed pipe is an error here, since the token cannot be shown again.
    let Err(error) = writeln!(io::stdout(), "{token}") else { return Ok(()) };
    let take_back = |tokens: &mut TokenSet| match tokens.remove(name)? {
        0 if was_open => tokens.allow_without_token(),
        _ => Ok(()),
    };
    let failure = Failure::from(OutputError::from(io::Error::other(error)));
    Err(match change(directory, take_back).await {
        Ok(()) => failure.hint("the token was not kept"),
        Err(_) => failure.hint("remove the token with `tripod token rm`"),
    })
}

fn write_token(out: &mut dyn Write, token: &Token) -> io::Result<()> {
    let roles: Vec<_> = token.roles.iter().map(|role| role.as_str()).collect();
    writeln!(out, "{}\t{}\t{}", one_line(&token.name), roles.join(","), token.added_at)
}

/// Reads the tokens of a single server from their file, and the tokens of a cluster through the
/// member's socket.
async fn read(directory: &Path) -> Result<TokenSet, Failure> {
    if !is_member(directory) {
        return Ok(TokenSet::read(directory)?);
    }
    let text: String = member(directory)?.get(CLUSTER_TOKENS).await?;
    Ok(serde_json::from_str(&text).map_err(TokenError::from)?)
}

async fn change<T>(
    directory: &Path,
    change: impl Fn(&mut TokenSet) -> Result<T, TokenError>,
) -> Result<T, Failure> {
    if !is_member(directory) {
        return tokens::change_file(directory, change).map_err(token_failure);
    }
    loop {
        let old = member(directory)?.get(CLUSTER_TOKENS).await?;
        let (replacement, changed) = Replacement::of(old, &change).map_err(token_failure)?;
        match member(directory)?.put(CLUSTER_TOKENS, &replacement).await {
            // Another change came first, so try again with the new tokens.
            Err(ClientError::Refused(problem)) if problem.kind == ProblemKind::Membership => {}
            done => return Ok(done.map(|()| changed)?),
        }
    }
}

fn member(directory: &Path) -> Result<Client, Failure> {
    let socket = member_socket(directory)
        .ok_or_else(|| Failure::new(MemberStopped).hint("start this one first"))?;
    Ok(Client::new(vec![Address::Socket(socket)], None, false)?)
}
