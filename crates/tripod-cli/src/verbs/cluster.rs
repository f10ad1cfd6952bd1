//! `tripod cluster`: makes a directory the first member of a cluster, and shows and changes its
//! members.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use tripod::queue::cluster::Seed;
use tripod_api::{Cluster, Invitation, Member, Queues};
use tripod_client::path_segment;
use tripod_server::members::{
    Founder, MemberError, Recovery, new_cluster, parse_address, parse_name,
};
use tripod_text::console::say;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;
use tripod_text::table::{Cell, Table};
use tripod_text::units::plural;

use super::output::print;
use super::remote::{ServerArgs, print_as};

pub(super) const PAUSED_AFTER_LOSS: &str = "all queues are paused, since some of their tasks may have run already; continue with `tripod resume QUEUE...`";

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
    verb: Option<ClusterVerb>,

    /// Print a JSON object instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Subcommand)]
enum ClusterVerb {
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
    Remove(MemberArgs),
    /// Make a member the leader
    Lead(MemberArgs),
    /// Begin a new cluster from a stopped member, after a majority is lost for good
    ///
    /// Changes that only the lost members had are gone, so tasks may be missing or run again. If
    /// several members are left, choose the one with the highest term, and of those the one with
    /// the highest entry; this shows both before it asks. It takes what is intact of damaged files,
    /// says what is lost, and keeps the files. The others join anew, with empty directories. Make
    /// sure that the lost members stay off: together they would go on as a second cluster. If this
    /// is interrupted, run it again.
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
struct MemberArgs {
    /// Name of the member
    name: String,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("{0} is unchanged")]
struct Declined(PathBuf);

pub(super) async fn run(args: &ClusterArgs) -> VerbResult {
    let member_path = |name| format!("/v1/cluster/members/{}", path_segment(name));
    match &args.verb {
        None => return list(&args.server, args.json).await,
        Some(ClusterVerb::Invite(server)) => {
            let Invitation { invitation } =
                server.client()?.post("/v1/cluster/invitations", &()).await?;
            print(|out| writeln!(out, "{}", one_line(&invitation)))?;
            say(
                "within an hour, run on the new machine: tripod serve DIR --address HOST --join INVITATION",
            );
        }
        Some(ClusterVerb::Remove(MemberArgs { name, server })) => {
            server.client()?.delete(&member_path(name)).await?;
            say(format_args!("{name} is removed; its directory can be deleted"));
        }
        Some(ClusterVerb::Lead(MemberArgs { name, server })) => {
            server.client()?.post_empty(&format!("{}/lead", member_path(name))).await?;
            say(format_args!("{name} leads the cluster"));
        }
        Some(ClusterVerb::New { directory, address, name }) => {
            let founder = new_cluster(directory, address, name.as_deref());
            announce(directory, &founder.map_err(member_failure)?);
        }
        Some(ClusterVerb::Recover { directory, address, name, yes }) => {
            let recovery = Recovery::prepare(directory, address.as_deref(), name.as_deref());
            recover(directory, recovery.map_err(member_failure)?, *yes)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug, thiserror::Error)]
#[error("give the member a name with --name")]
struct NameNeeded;

/// Adds a hint to the errors that the user can remedy.
pub(super) fn member_failure(error: MemberError) -> Failure {
    let hint = match error {
        MemberError::LostKey { .. } => {
            "remove the member with `tripod cluster remove`, and add a new one with an empty directory. If no \
             majority is left, use `tripod cluster recover`"
        }
        MemberError::NoName => return Failure::usage(NameNeeded),
        MemberError::LostName(_) => "give them with --name and --address",
        MemberError::QueuesCollide { .. } => {
            "let the commands of the first end and remove its schedules, or choose another --name"
        }
        _ => return Failure::usage(error),
    };
    Failure::usage(error).hint(hint)
}

async fn list(server: &ServerArgs, is_json: bool) -> VerbResult {
    let client = server.client()?;
    let cluster: Cluster = client.get("/v1/cluster").await?;
    print_as(is_json, &cluster, |out| write_members(out, &cluster))?;
    if cluster.spare.is_none() {
        // Without a majority this request is refused, and the refusal says what is safe and what to
        // do.
        client.get::<Queues>("/v1/queues").await?;
    }
    Ok(ExitCode::SUCCESS)
}

fn write_members(out: &mut dyn Write, cluster: &Cluster) -> io::Result<()> {
    let row = |member: &Member| {
        let Member { name, role, address, version, behind, .. } = member;
        [name, role, address, version, &behind.to_string(), &member.health()].map(Cell::from)
    };
    let head = ["MEMBER", "ROLE", "ADDRESS", "VERSION", "BEHIND", "HEALTH"];
    Table::new(head).write(out, cluster.members.iter().map(row))?;
    writeln!(out, "{}", one_line(cluster.verdict()))?;
    if cluster.members.iter().any(|member| member.role == "learner") {
        writeln!(
            out,
            "A learner votes once it has caught up and all members answer; remove those that are lost."
        )?;
    }
    Ok(())
}

fn announce(directory: &Path, Founder { name, tasks }: &Founder) {
    say(format_args!(
        "{name} is the first member, with {}; start it with `tripod serve {}`, then add others with `tripod cluster invite`",
        plural(*tasks, "task"),
        directory.display()
    ));
}

fn recover(directory: &Path, recovery: Recovery, skips_question: bool) -> Result<(), Failure> {
    describe(&recovery.seed, recovery.name());
    if recovery.is_locked {
        say(
            "no token is left; only the socket accepts requests until `tripod token add` or `tripod token open`",
        );
    }
    if !skips_question && !is_confirmed() {
        return Err(
            Failure::usage(Declined(directory.into())).hint("--yes recovers it without asking")
        );
    }
    if let Some(folder) = recovery.seed.keeps_files_in() {
        say(format_args!("the present files are kept in {}", one_line(&folder)));
    }
    announce(directory, &recovery.finish(directory).map_err(member_failure)?);
    say(PAUSED_AFTER_LOSS);
    Ok(())
}

fn describe(seed: &Seed, name: &str) {
    for damage in &seed.findings().damage {
        say(one_line(damage));
    }
    for loss in &seed.findings().losses {
        say(format_args!("lost: {loss}"));
    }
    let ((term, entry), index) = (seed.rank(), seed.index());
    let time = tripod_api::Time::from_ms(seed.table().now().as_ms());
    say(format_args!(
        "the last change that {name} has is number {index}, of {time}; later ones will be lost"
    ));
    say(format_args!(
        "{name} has term {term}, entry {entry}; of several members, recover the one with the highest term, then entry"
    ));
}

fn is_confirmed() -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    say("begin a new cluster from this copy? Type yes");
    io::stdin()
        .lines()
        .next()
        .is_some_and(|line| line.is_ok_and(|line| line.trim().eq_ignore_ascii_case("yes")))
}
