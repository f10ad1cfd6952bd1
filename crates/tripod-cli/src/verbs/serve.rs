//! `tripod serve`: runs a task server.
//!
//! Like `tripod map`, it runs as two processes (see [`tripod_os::process`]), so that its commands
//! end with it.

use std::error::Error;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args};
use tripod::queue::cluster::is_member;
use tripod_os::process::supervisor::{self, ForkRole};
use tripod_os::socket::{self, SocketError};
use tripod_server::members::{FirstToken, Invitation, JoinError, Peers, parse_address, parse_name};
use tripod_server::{MemberOptions, Requirement, ServeError, ServerOptions};
use tripod_text::console::{self, LogFormat, say};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::units::{parse_duration, parse_memory};

use super::cluster::member_failure;
use tripod_text::no_effect;

const AFTER_HELP: &str = "\
Only your user can connect to the socket, so it needs no token. The loopback address needs none \
either, until `tripod token add` creates the first one; then every request to an address needs a token.

SIGHUP reloads the certificate, which is also read again every 10 seconds.

Exit codes: 0 stopped by SIGTERM or SIGINT, 1 failed, 2 bad usage or the directory is in use.

Examples:
  tripod serve ~/tasks
  tripod serve /var/lib/tripod --listen 0.0.0.0:8747 --tls-cert cert.pem --tls-key key.pem";

const ELECTION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

const CONNECTIONS: &str = "Connections";
const CLUSTER: &str = "Cluster";
const LIMITS: &str = "Limits";

/// Run a task server that stores its tasks in DIRECTORY.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ServeArgs {
    /// Where to store the tasks; created if it does not exist
    directory: PathBuf,

    /// Address to listen on; port 0 selects a free port
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value_t = SocketAddr::from(([127, 0, 0, 1], tripod_api::DEFAULT_PORT)),
        help_heading = CONNECTIONS
    )]
    listen: SocketAddr,

    /// Unix socket to listen on [default: $XDG_RUNTIME_DIR/tripod/tripod.sock]
    #[arg(long, value_name = "PATH", help_heading = CONNECTIONS)]
    socket: Option<PathBuf>,

    /// Enable TLS 1.3 with this certificate chain (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_key", help_heading = CONNECTIONS)]
    tls_cert: Option<PathBuf>,

    /// Private key of the certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert", help_heading = CONNECTIONS)]
    tls_key: Option<PathBuf>,

    /// Accept requests for any host without TLS or tokens; only for use behind a proxy that
    /// provides both
    #[arg(long, help_heading = CONNECTIONS)]
    allow_insecure: bool,

    /// Memory budget for all commands together, such as 2G or 50% of the available memory [default:
    /// 80%]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, help_heading = LIMITS)]
    mem: Option<u64>,

    /// Maximum number of commands to run at once [default: the number of processors]
    #[arg(short, long, value_name = "N", help_heading = LIMITS)]
    jobs: Option<NonZeroUsize>,

    /// How long running commands may continue when the server is stopped; then they fail, unless
    /// they are safe to repeat
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_duration, help_heading = LIMITS)]
    stop_timeout: Duration,

    /// Memory for the tasks in the queues; the server refuses new tasks beyond it [default: 50%]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, help_heading = LIMITS)]
    queue_mem: Option<u64>,

    /// Refuse to start unless DIRECTORY has this already, in case its volume is not mounted
    #[arg(long, value_name = "WHAT", value_parser = requirements())]
    require: Option<Requirement>,

    /// Format of the log on standard error; TRIPOD_LOG sets its level, such as `debug`
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,

    #[command(flatten)]
    member: MemberArgs,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("entry").args(["join", "peers"]))]
struct MemberArgs {
    /// Form a cluster with these servers, or rejoin it; the same comma-separated list on all, with
    /// this one in it
    #[arg(long, value_name = "HOST[:PORT],...", value_parser = Peers::parse, requires = "secret_file", help_heading = CLUSTER)]
    peers: Option<Peers>,

    /// File with the secret of --peers, 32 or more random characters; whoever knows it can become a
    /// member
    #[arg(long, value_name = "FILE", requires = "peers", help_heading = CLUSTER)]
    secret_file: Option<PathBuf>,

    /// Give a cluster that --peers begins the token in FILE, with this role and name; repeatable
    #[arg(long, value_name = "ROLE=FILE", value_parser = FirstToken::parse, requires = "peers", help_heading = CLUSTER)]
    first_token: Vec<FirstToken>,

    /// Join a cluster, with the text from `tripod cluster invite`; can stay for later starts
    #[arg(long, value_name = "INVITATION", value_parser = Invitation::parse, requires = "address", help_heading = CLUSTER)]
    join: Option<Invitation>,

    /// Where the other members reach the new one; the default port is 8748 [default with --peers:
    /// its entry]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_address, requires = "entry", help_heading = CLUSTER)]
    address: Option<String>,

    /// Name of the new member [default: that of this machine, or from its entry in --peers]
    #[arg(long, value_parser = parse_name, requires = "entry", help_heading = CLUSTER)]
    name: Option<String>,

    /// Listen for members here, as behind NAT [default: at its address; on all interfaces if that
    /// is a name]
    #[arg(long, value_name = "ADDRESS", help_heading = CLUSTER)]
    cluster_listen: Option<SocketAddr>,

    /// How long a silent leader stays, from 200ms to 1m; slow disks and networks add to it
    /// [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = parse_election_timeout, help_heading = CLUSTER)]
    election_timeout: Option<Duration>,
}

fn requirements() -> impl TypedValueParser<Value = Requirement> {
    let data = PossibleValue::new("data").help("The tasks of a single server or of a member");
    let member = PossibleValue::new("member").help("A member of a cluster");
    PossibleValuesParser::new([data, member])
        .map(|name| if name == "data" { Requirement::Data } else { Requirement::Member })
}

fn parse_election_timeout(text: &str) -> Result<Duration, Box<dyn Error + Send + Sync>> {
    let timeout = parse_duration(text)?;
    let is_usable = (Duration::from_millis(200)..=Duration::from_secs(60)).contains(&timeout);
    Ok(is_usable.then_some(timeout).ok_or("it must be from 200ms to 1m")?)
}

impl From<ServeArgs> for ServerOptions {
    fn from(args: ServeArgs) -> Self {
        let member = args.member;
        Self {
            directory: args.directory,
            listen: args.listen,
            socket: args.socket.unwrap_or_else(socket::default_path),
            tls_files: args.tls_cert.zip(args.tls_key),
            allow_insecure: args.allow_insecure,
            command_memory_bytes: args.mem,
            jobs: args.jobs,
            stop_timeout: args.stop_timeout,
            queue_memory_bytes: args.queue_mem,
            require: args.require,
            member: MemberOptions {
                peers: member.peers,
                secret_file: member.secret_file,
                first_tokens: member.first_token,
                invitation: member.join,
                address: member.address,
                name: member.name,
                listen: member.cluster_listen,
                election_timeout: member.election_timeout.unwrap_or(ELECTION_TIMEOUT_DEFAULT),
            },
        }
    }
}

pub(super) fn run(args: ServeArgs) -> VerbResult {
    warn_of_member_options(&args);
    let log_format = args.log_format;
    let options = ServerOptions::from(args);
    let served = match supervisor::split() {
        Ok(ForkRole::Supervisor(code)) => return Ok(code),
        Ok(ForkRole::Runner(signals)) => {
            console::detach();
            tripod_server::run(&options, signals, &|url| {
                announce(&options.directory, url, &options.socket, log_format)
            })
        }
        Err(error) => Err(error.into()),
    };
    served.map(|()| ExitCode::SUCCESS).map_err(failure)
}

/// Warns about cluster options that were given to a single server.
fn warn_of_member_options(ServeArgs { directory, member, require, .. }: &ServeArgs) {
    let joins = member.peers.is_some() || member.join.is_some();
    if joins || matches!(require, Some(Requirement::Member)) || is_member(directory) {
        return;
    }
    if member.cluster_listen.is_some() {
        no_effect::warn("--cluster-listen", "on a single server");
    }
    if member.election_timeout.is_some() {
        no_effect::warn("--election-timeout", "on a single server");
    }
}

/// Prints the address of the server, and a command to try.
fn announce(directory: &Path, address: &str, socket: &Path, log_format: LogFormat) {
    let directory = directory.display();
    let socket = socket.display();
    match log_format {
        LogFormat::Text => say(format_args!(
            "serving {directory} at {address} and {socket}; try: curl {address}/v1/queues"
        )),
        LogFormat::Json => tracing::info!(%directory, address, %socket, "serving"),
    }
}

/// Words an error of the server in terms of the options that have caused it.
#[derive(Debug, thiserror::Error)]
enum OptionError {
    #[error("{0}, which --require asks for; is its volume mounted?")]
    Required(ServeError),
    #[error(
        "{0}: it needs tokens (`tripod token add`) and TLS (--tls-cert, --tls-key), or --allow-insecure behind a proxy"
    )]
    Insecure(ServeError),
    #[error(
        "{0} has tasks, schedules or tokens, which only the first server of --peers can bring along"
    )]
    NotFirstPeer(PathBuf),
    #[error("--address {0} is not among --peers")]
    NotAPeer(String),
    #[error(
        "none of --peers has the name or an address of this machine; say with --address which one it is"
    )]
    NoLocalPeer,
}

fn failure(error: ServeError) -> Failure {
    Failure::usage(match error {
        ServeError::MemberRequired(_) | ServeError::DataRequired(_) => OptionError::Required(error),
        ServeError::Insecure { is_new_cluster: false, .. } => OptionError::Insecure(error),
        ServeError::Insecure { is_new_cluster: true, .. } => {
            let failure = Failure::usage(OptionError::Insecure(error));
            return failure.hint("--first-token gives a new cluster its tokens");
        }
        ServeError::Join(JoinError::NotFirstPeer(directory)) => {
            OptionError::NotFirstPeer(directory)
        }
        ServeError::Join(JoinError::NotAPeer(address)) => OptionError::NotAPeer(address),
        ServeError::Join(JoinError::NoLocalPeer) => OptionError::NoLocalPeer,
        _ => return with_hint(error),
    })
}

fn with_hint(error: ServeError) -> Failure {
    let hint = match error {
        ServeError::System(_) | ServeError::Failed(_) => return Failure::new(error),
        ServeError::Member(error) | ServeError::Join(JoinError::Member(error)) => {
            return member_failure(error);
        }
        ServeError::Socket(SocketError::Shared { .. }) => "remove it, or choose another --socket",
        ServeError::Socket(SocketError::NoSocket { .. } | SocketError::System { .. }) => {
            "choose another --socket"
        }
        ServeError::Socket(SocketError::InUse { .. }) => "stop it, or choose another --socket",
        ServeError::Listen { .. } => "choose another address with --listen",
        ServeError::BudgetTooSmall => "set --mem to 1M or more",
        ServeError::Unmarked(_) => "start it with `--require member`, which restores that file",
        ServeError::Join(JoinError::AlreadyMember(_)) => {
            "join with an empty directory, or leave out --join"
        }
        ServeError::Join(JoinError::Listen { .. }) => "see --address and --cluster-listen",
        _ => return Failure::usage(error),
    };
    Failure::usage(error).hint(hint)
}
