//! `tripod cluster`: makes a directory the first member of a cluster, and shows and changes its members.
//!
//! Raft is in `tripod::queue::cluster`. The modules here bring what that asks of a program: keys and a network.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use tripod::queue::OpenError;
use tripod::queue::cluster::{Seed, is_member};
use tripod_api::{COMMAND_QUEUE, command_queue_of};
use tripod_os::private;
use tripod_text::console::{EXIT_USAGE, say};

use crate::client::{ServerArgs, members};
use crate::serve::tokens::{self, TokenError};
use identity::{Identity, parse_address, parse_name};

mod addresses;
pub(crate) mod formation;
pub(crate) mod greeting;
pub(crate) mod identity;
pub(crate) mod invitation;
pub(crate) mod link;
pub(crate) mod peers;
mod recovery;
mod tls;

const AFTER_HELP: &str = "\
Three members go on when one fails, five when two do. Without a command, this lists the members.

Exit codes: 0 done, 1 refused, 2 bad usage, 3 server unreachable or without a majority.

Examples:
  tripod cluster new ~/tasks --address a.example
  tripod cluster invite
  tripod serve ~/tasks --address b.example --join INVITATION
  tripod serve ~/tasks --peers a.example,b.example,c.example --secret-file secret";

/// Keep the tasks of a server on three or five machines.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP, args_conflicts_with_subcommands = true)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    verb: Option<Verb>,

    /// Print a JSON object instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Make the directory of a stopped server the first member, with all its tasks and tokens
    New {
        /// Data directory of the server; created if it does not exist
        directory: PathBuf,
        /// Where the other members reach this one; the default port is 8748
        #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_address)]
        address: String,
        /// Name of the member [default: that of this machine]
        #[arg(long, value_parser = parse_name)]
        name: Option<String>,
    },
    /// Print an invitation, with which one server can join within an hour
    Invite(ServerArgs),
    /// Remove a member for good
    Remove(Named),
    /// Make a member the leader
    Lead(Named),
    /// Begin a new cluster from a stopped member, after a majority is lost for good
    ///
    /// Changes that only the lost members had are gone, so tasks may be missing or run again. If several members are
    /// left, choose the one with the highest term, and of those the one with the highest entry; this shows both before
    /// it asks. It takes what is intact of damaged files, says what is lost, and keeps the files.
    /// The others join anew, with empty directories. Make sure that
    /// the lost members stay off: together they would go on as a second cluster. If this is interrupted, run it again.
    Recover {
        /// Data directory of the member
        directory: PathBuf,
        /// Its new address [default: the old one]
        #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_address)]
        address: Option<String>,
        /// Its new name [default: the old one]
        #[arg(long, value_parser = parse_name)]
        name: Option<String>,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Named {
    /// Name of the member
    name: String,
    #[command(flatten)]
    server: ServerArgs,
}

/// Why a directory cannot become a member, or run as one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error("cannot use {}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
    #[error(
        "{} is {how}, and with it the key of this member; remove the member with `tripod cluster remove`, and add a \
         new one with an empty directory. If no majority is left, use `tripod cluster recover`",
        path.display()
    )]
    Nameless { path: PathBuf, how: &'static str },
    #[error("{0}")]
    Refused(String),
}

impl MemberError {
    pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        |error| Self::File { path: path.to_owned(), error }
    }

    pub(crate) fn of(directory: &Path, what: &str) -> Self {
        Self::Refused(format!("{} {what}", directory.display()))
    }
}

/// Runs `tripod cluster` and returns its exit code.
pub(crate) fn main(args: &ClusterArgs) -> ExitCode {
    let done = match &args.verb {
        None => return members::list(&args.server, args.json),
        Some(Verb::Invite(server)) => return members::invite(server),
        Some(Verb::Remove(Named { name, server })) => return members::remove(server, name),
        Some(Verb::Lead(Named { name, server })) => return members::lead(server, name),
        Some(Verb::New { directory, address, name }) => new(directory, address, name.as_deref()),
        Some(Verb::Recover { directory, address, name, yes }) => {
            recovery::recover(directory, address.as_deref(), name.as_deref(), *yes)
        }
    };
    done.inspect_err(|error| say(error)).map_or(ExitCode::from(EXIT_USAGE), |()| ExitCode::SUCCESS)
}

fn new(directory: &Path, address: &str, name: Option<&str>) -> Result<(), MemberError> {
    if is_member(directory) {
        return Err(MemberError::of(directory, "is a member of a cluster already"));
    }
    check_own(directory)?;
    let (identity, mut seed) = (Identity::new(name, address)?, Seed::read(directory)?);
    seed.set_settings(&tokens::export(directory)?);
    let tasks = seed.table().len();
    convert(directory, seed, &identity)?;
    announce(directory, &identity, tasks);
    Ok(())
}

/// Makes a single server, or an empty directory, the first member.
fn convert(directory: &Path, mut seed: Seed, identity: &Identity) -> Result<(), MemberError> {
    adopt(&mut seed, &identity.own.name)?;
    found(directory, seed, identity)?;
    // Nothing reads it any more.
    let _ = std::fs::remove_file(directory.join(tokens::FILE));
    Ok(())
}

/// Makes the commands of a single server those of the first member.
fn adopt(seed: &mut Seed, name: &str) -> Result<(), MemberError> {
    let (table, own) = (seed.table(), command_queue_of(name));
    let counts = table.queue(COMMAND_QUEUE).into_iter().flat_map(|queue| queue.counts);
    let has_work = counts.into_iter().any(|(state, count)| count > 0 && !state.is_final())
        || table.schedules().any(|schedule| *schedule.queue == *COMMAND_QUEUE);
    // After a restore, a single server has the queues of members too.
    if has_work && table.queue(&own).is_some() {
        return Err(MemberError::Refused(format!(
            "the queues {COMMAND_QUEUE} and {own} cannot become one; let the commands of the first end and remove its \
             schedules, or choose another --name"
        )));
    }
    seed.rename_queue(COMMAND_QUEUE, &own);
    Ok(())
}

/// Refuses the directory of another user, whose server could not read the new files.
pub(crate) fn check_own(directory: &Path) -> Result<(), MemberError> {
    if private::is_planted(directory)
        || directory.metadata().is_ok_and(|metadata| !private::is_own(&metadata))
    {
        return Err(MemberError::of(directory, "belongs to another user; run this as that user"));
    }
    if crate::data::is_in_use(directory) {
        return Err(MemberError::of(directory, "is in use; stop its server first"));
    }
    Ok(())
}

fn found(directory: &Path, seed: Seed, identity: &Identity) -> Result<(), MemberError> {
    identity.write(directory)?;
    seed.found(&identity.own.member()).map_err(MemberError::at(directory))
}

fn announce(directory: &Path, identity: &Identity, tasks: usize) {
    let (tasks, name) = (crate::client::Tasks(tasks), &identity.own.name);
    say(format_args!(
        "{name} is the first member, with {tasks}; start it with `tripod serve {}`, then add others with `tripod cluster invite`",
        directory.display()
    ));
}
