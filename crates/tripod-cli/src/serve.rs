//! `tripod serve`: stores tasks in a directory, and serves them to workers over HTTP.
//!
//! Like `tripod map`, it is two processes (see [`process`](tripod_os::process)), so that its commands
//! end with it. The routes are defined next to their handlers, in [`tasks`], [`leases`],
//! [`queues`], [`events`] and [`health`]; [`route`] generates the router and the OpenAPI document
//! from them.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use clap::Args;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_rustls::TlsAcceptor;
use tripod::MetricsCollector;
use tripod::metrics::process;
use tripod::metrics::runtime::RuntimeMetrics;
use tripod::queue::log::LogError;
use tripod::queue::{DurableQueue, OpenError, QueueError};
use tripod_machine::ledger;
use tripod_os::process::supervisor::{self, Role};
use tripod_os::{capacity, private};
use tripod_runner::signals::Signals;
use tripod_runner::{Limits, RESERVATION_BYTES_MIN, monitor};
use tripod_text::console::{EXIT_USAGE, LogFormat, say};
use tripod_text::printable::one_line;
use tripod_text::units::parse_memory;

use crate::cluster::MemberError;
use crate::cluster::greeting::Secret;
use crate::socket::{self, BoundSocket, SocketError};
use access::ListenerKind;
use commands::Commands;
use directory::Closed;
use listen::ConnectionContext;
pub(crate) use listen::wait_on_shortage;
use member::{MemberArgs, Membership};
use memory::Memory;
use route::{RequestHandler, Route};
use server::Server;
use tokens::{TokenError, Tokens};

mod access;
mod answer;
pub(crate) mod backup;
mod body;
mod command_queue;
pub(crate) mod commands;
mod dashboard;
mod demand;
mod directory;
mod events;
mod freshness;
mod head;
mod health;
mod history;
mod incidents;
mod leases;
mod leftovers;
mod limits;
mod linger;
mod listen;
mod member;
mod members;
mod memory;
mod notify;
mod openapi;
mod origin;
mod orphans;
mod output;
mod parse;
mod preview;
mod queues;
mod route;
mod server;
mod tasks;
pub(crate) mod tokens;
mod why;
mod wire;
pub(crate) mod worker;

/// The directory with the output of commands, in the directory of the server.
const OUTPUT: &str = "output";

/// How long to wait for the lock of a killed server, and between two attempts.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// How long open requests may take when the server stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long running commands may take when the server stops, and the time between SIGTERM and
/// SIGKILL. Stopped commands run again after the next start.
const COMMAND_PATIENCE: Duration = Duration::from_secs(3);
const COMMAND_GRACE: Duration = Duration::from_secs(5);

/// How long a member may take to prepare its queues of commands before it serves.
const TAKE_OVER_PATIENCE: Duration = Duration::from_secs(2);

const AFTER_HELP: &str = "\
Only your user can connect to the socket, so it needs no token. The loopback address needs none \
either, until `tripod token add` creates the first one; then every request to an address needs a token.

Exit codes: 0 stopped by SIGTERM or SIGINT, 1 failed, 2 bad usage or the directory is in use.

Examples:
  tripod serve ~/tasks
  tripod serve /var/lib/tripod --listen 0.0.0.0:8747 --tls-cert cert.pem --tls-key key.pem";

const CONNECTIONS: &str = "Connections";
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

    /// Accept requests for any host without TLS or tokens; only for use behind a proxy that provides both
    #[arg(long, help_heading = CONNECTIONS)]
    allow_insecure: bool,

    /// Memory budget for all commands together, such as 2G or 50% of the available memory [default: 80%]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, help_heading = LIMITS)]
    mem: Option<u64>,

    /// Maximum number of commands to run at once [default: the number of processors]
    #[arg(short, long, value_name = "N", help_heading = LIMITS)]
    jobs: Option<NonZeroUsize>,

    /// Memory for the tasks in the queues; the server refuses new tasks beyond it [default: 50%]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, help_heading = LIMITS)]
    queue_mem: Option<u64>,

    /// Refuse to start unless DIRECTORY has this already, in case its volume is not mounted
    #[arg(long, value_name = "WHAT", value_enum)]
    require: Option<directory::Requirement>,

    /// Format of the log on standard error; TRIPOD_LOG sets its level, such as `debug`
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,

    #[command(flatten)]
    member: MemberArgs,
}

/// Why a server did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error(transparent)]
    Socket(#[from] SocketError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error("this member was removed from its cluster; to join again, use an empty directory")]
    Removed,
    #[error(
        "{}, or a directory above it, was created by another user in a shared directory, so its \
         tasks may not be yours; choose another directory",
        one_line(directory)
    )]
    Planted { directory: PathBuf },
    #[error("cannot listen on {address}: {error}; choose another address with --listen")]
    Listen { address: SocketAddr, error: io::Error },
    #[error(
        "{address} is reachable from other machines: it needs tokens (`tripod token add`) and TLS \
         (--tls-cert, --tls-key), or --allow-insecure behind a proxy"
    )]
    Insecure { address: SocketAddr },
    #[error("the memory budget is too small; set --mem to 1M or more")]
    Memory,
    #[error("{0}")]
    Settings(String),
    #[error("{0}")]
    Tls(String),
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    #[error("{0}; restart the server to continue with the data on disk")]
    Failed(QueueError),
}

/// Runs `tripod serve` and returns its exit code.
pub(crate) fn main(args: &ServeArgs) -> ExitCode {
    let served = match supervisor::split() {
        Ok(Role::Supervisor(code)) => return code,
        Ok(Role::Runner(signals)) => run(args, signals),
        Err(error) => Err(error.into()),
    };
    let Err(error) = served else { return ExitCode::SUCCESS };
    say(&error);
    match error {
        ServeError::System(_) | ServeError::Failed(_) => ExitCode::FAILURE,
        _ => ExitCode::from(EXIT_USAGE),
    }
}

fn run(args: &ServeArgs, signals: OwnedFd) -> Result<(), ServeError> {
    if private::is_planted(&args.directory) {
        return Err(ServeError::Planted { directory: args.directory.clone() });
    }
    directory::check(&args.directory, args.require, args.member.joins())?;
    let closed = directory::close(&args.directory);
    let note = DirectoryNote { directory: &args.directory, closed };
    let last = leftovers::last_server(&args.directory);
    // Before the address is bound, so that a second server on the same directory reports that
    // conflict first.
    args.member.join(&args.directory, || rehearse(args, true))?;
    let secret = args.member.secret()?;
    if !args
        .member
        .form(&args.directory, secret.as_ref(), &signals, |has_tokens| rehearse(args, has_tokens))?
    {
        return Ok(());
    }
    let opened = open_queue(args)?;
    monitor::kill_leftovers_of(last);
    // Leave one processor to the writer thread, which clients that add tasks wait for.
    let workers = available_parallelism().map_or(1, NonZeroUsize::get).saturating_sub(1).max(1);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(workers).enable_all().build()?;
    runtime.block_on(async {
        let signals = Signals::listen(signals)?;
        let queue = opened.membership.as_ref().map(|_| opened.queue.clone());
        let served = serve(args, opened, secret, signals, note).await;
        // Even if it has not come to serve, since its own thread has a handle too.
        if let Some(queue) = queue {
            queue.close().await;
        }
        served
    })
}

/// Tries the options, as far as that needs no tasks.
fn rehearse(args: &ServeArgs, has_tokens: bool) -> Result<(), ServeError> {
    limits(args)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime
        .block_on(Listeners::open(args, has_tokens))
        .map(|listeners| listeners.socket.name.remove())
}

struct Opened {
    queue: DurableQueue,
    membership: Option<Membership>,
    metrics: MetricsCollector,
}

/// Opens the queue in a directory. A server that was just killed may still hold the lock for a
/// moment.
fn open_queue(args: &ServeArgs) -> Result<Opened, ServeError> {
    let (directory, start) = (&args.directory, Instant::now());
    let memory_bytes_max = args.queue_mem.or_else(|| Some(capacity::own_memory_bytes()? / 2));
    let memory_bytes_max = memory_bytes_max.unwrap_or(u64::MAX);
    loop {
        let metrics = MetricsCollector::new();
        let queue = DurableQueue::builder(directory).metrics(&metrics);
        let queue = queue.election_timeout(args.member.election_timeout);
        match Membership::open(directory, queue.memory_bytes_max(memory_bytes_max)) {
            Err(ServeError::Open(OpenError::Log(LogError::InUse { .. })))
                if leftovers::is_ending(directory) && start.elapsed() < LOCK_PATIENCE =>
            {
                std::thread::sleep(LOCK_PAUSE);
            }
            opened => {
                return opened.map(|(queue, membership)| Opened { queue, membership, metrics });
            }
        }
    }
}

async fn serve(
    args: &ServeArgs,
    opened: Opened,
    secret: Option<Secret>,
    mut signals: Signals,
    note: DirectoryNote<'_>,
) -> Result<(), ServeError> {
    let routes = routes();
    let _runtime_metrics = report_on_process(&opened.metrics);
    let server = Arc::new(create_server(args, opened, &routes)?);
    if let Some(membership) = &server.membership {
        members::report(&server.metrics, &membership.cluster);
        tokio::select! {
            started = membership.start(&server, &args.member, secret) => started?,
            _ = wait_for_end(&mut signals) => return Ok(()),
        }
        // The first token may be newer than its copy.
        if listener_kind(args, !server.tokens.is_empty()).is_err() {
            let _ = membership.cluster.catch_up().await;
        }
    }
    let listeners = Listeners::open(args, !server.tokens.is_empty()).await?;
    let (url, socket) = (listeners.url()?, listeners.socket.name.clone());
    let _is_first = server.url.set(listeners.local_url()?);
    if server.membership.is_some()
        && let Err(error) = tokens::link_socket(&args.directory, &socket.path)
    {
        tracing::warn!(%error, "`tripod token` will not find this member");
    }
    let all_closed = start(&server, &routes, listeners).await;
    announce(args, &url, &socket.path);
    drop(note);
    if server.tokens.is_empty() && !server.tokens.is_open() {
        tracing::warn!("{}", access::ALL_REMOVED);
    }
    notify::notify("READY=1");

    // A queue whose disk has failed must be opened again, by another server.
    let failure = tokio::select! {
        _ = wait_for_end(&mut signals) => None,
        failure = health::failure(&server) => Some(failure),
    };
    notify::notify("STOPPING=1");
    tracing::info!("stopping after the open requests are answered");
    tokio::select! {
        () = stop(&server, all_closed) => {}
        // Acknowledged changes are already on disk, and the supervisor kills the running commands,
        // so only the next start takes longer. If the supervisor is dead, nothing else ends this
        // process.
        Some(signal) = wait_for_end(&mut signals) => std::process::exit(128 + signal),
    }
    socket.remove();
    failure.map_or(Ok(()), Err)
}

/// Creates the state of the server. Must be called before there are connections, because the thread
/// for commands would keep them open.
fn create_server(
    args: &ServeArgs,
    Opened { queue, membership, metrics }: Opened,
    routes: &[Arc<Route>],
) -> Result<Server, ServeError> {
    let tokens = Arc::new(match &membership {
        Some(membership) => Tokens::of(membership.cluster.clone()),
        None => Tokens::open(&args.directory)?,
    });
    let output = args.directory.join(OUTPUT);
    let (limits, ledger) = limits(args)?;
    let commands = Commands::start(commands::Settings {
        limits,
        ledger,
        folder: output.clone(),
        output_bytes_max: commands::OUTPUT_BYTES_MAX,
        grace: COMMAND_GRACE,
        remembers: true,
        metrics: metrics.clone(),
    })?;
    Ok(Server {
        queue,
        membership,
        sampler: history::record(&metrics),
        tokens,
        metrics,
        commands,
        output,
        url: OnceLock::new(),
        openapi: openapi::document(routes.iter().map(AsRef::as_ref)).to_string(),
        memory: Memory::new(capacity::own_memory_bytes().unwrap_or(0) / 8),
        is_stopping: watch::Sender::new(false),
        commands_held: Mutex::new(None),
        demands: demand::Demands::new(),
        is_disk_full: AtomicBool::new(false),
    })
}

/// The listeners for clients.
struct Listeners {
    listener: TcpListener,
    listener_kind: ListenerKind,
    tls: Option<TlsAcceptor>,
    socket: BoundSocket,
}

impl Listeners {
    async fn open(args: &ServeArgs, has_tokens: bool) -> Result<Self, ServeError> {
        let listener_kind = listener_kind(args, has_tokens)?;
        let tls = tls(args)?;
        let listener = TcpListener::bind(args.listen).await;
        let listener =
            listener.map_err(|error| ServeError::Listen { address: args.listen, error })?;
        let path = args.socket.clone().unwrap_or_else(socket::default_path);
        let socket = BoundSocket::bind(&path)?;
        Ok(Self { listener, listener_kind, tls, socket })
    }

    fn url(&self) -> io::Result<String> {
        Ok(format!("{}://{}", self.scheme(), self.listener.local_addr()?))
    }

    /// The address for this machine: browsers do not open that of all interfaces.
    fn local_url(&self) -> io::Result<String> {
        let address = self.listener.local_addr()?;
        match address.ip().is_unspecified() {
            true => Ok(format!("{}://localhost:{}", self.scheme(), address.port())),
            false => self.url(),
        }
    }

    fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

/// Starts the listeners and the worker. The returned receiver closes when all connections and
/// commands have ended.
async fn start(
    server: &Arc<Server>,
    routes: &[Arc<Route>],
    listeners: Listeners,
) -> mpsc::Receiver<Infallible> {
    let Listeners { listener, listener_kind, tls, socket } = listeners;
    let (is_open, all_closed) = mpsc::channel(1);
    let context = |listener_kind, tls| ConnectionContext {
        server: Arc::clone(server),
        handler: Arc::new(RequestHandler::new(server, routes, listener_kind)),
        tls,
        _is_open: is_open.clone(),
    };
    // Before there are connections, because the first request may add a command.
    // A member has to answer even without a majority, so it does not wait long.
    let patience = if server.membership.is_some() { TAKE_OVER_PATIENCE } else { Duration::MAX };
    let has_taken_over =
        tokio::time::timeout(patience, worker::take_over(server)).await == Ok(true);
    tokio::spawn(context(listener_kind, tls).accept_at_address(listener));
    tokio::spawn(context(ListenerKind::Socket, None).accept_at_socket(socket.listener));
    tokio::spawn(worker::work(Arc::clone(server), has_taken_over, is_open));
    tokio::spawn(output::sweep(Arc::clone(server)));
    tokio::spawn(orphans::watch(Arc::clone(server)));
    tokio::spawn(follow_tokens(Arc::clone(server)));
    all_closed
}

/// Watches the tokens for changes, so that the open requests of a removed token end.
async fn follow_tokens(server: Arc<Server>) {
    tokio::select! {
        () = server.tokens.follow() => {}
        () = server.stopping() => {}
    }
}

/// Finishes the open requests, stops the commands and closes the queue.
async fn stop(server: &Server, mut all_closed: mpsc::Receiver<Infallible>) {
    server.is_stopping.send_replace(true);
    let closed = tokio::time::timeout(DRAIN_TIMEOUT, all_closed.recv());
    if tokio::join!(closed, server.commands.stop(COMMAND_PATIENCE)).0.is_err() {
        tracing::warn!("some requests were not answered in time");
    }
    server.queue.close().await;
}

/// Registers the metrics of the process, and those of the runtime until the returned value is
/// dropped. The server also runs without them.
fn report_on_process(metrics: &MetricsCollector) -> Option<RuntimeMetrics> {
    if let Err(error) = process::register(metrics) {
        tracing::warn!(%error, "cannot report metrics of the process");
    }
    let runtime = RuntimeMetrics::register(metrics, "serve", &Handle::current());
    runtime.inspect_err(|error| tracing::warn!(%error, "cannot report metrics of the runtime")).ok()
}

fn routes() -> Vec<Arc<Route>> {
    let all = [
        tasks::routes(),
        leases::routes(),
        queues::routes(),
        queues::schedule_routes(),
        events::routes(),
        health::routes(),
        dashboard::routes(),
        why::routes(),
        members::routes(),
    ];
    all.into_iter()
        .flatten()
        .chain([output::route(), demand::route(), backup::route()])
        .chain([preview::route(), incidents::route()])
        .map(Route::allowing_stale)
        .map(Arc::new)
        .collect()
}

/// Who can connect to the address of the server.
fn listener_kind(args: &ServeArgs, has_tokens: bool) -> Result<ListenerKind, ServeError> {
    if args.allow_insecure {
        return Ok(ListenerKind::Insecure);
    }
    if args.listen.ip().is_loopback() {
        return Ok(ListenerKind::Loopback);
    }
    match !has_tokens || args.tls_cert.is_none() {
        true => Err(ServeError::Insecure { address: args.listen }),
        false => Ok(ListenerKind::Network),
    }
}

/// The memory and concurrency limits for commands, and the ledger that they share.
fn limits(args: &ServeArgs) -> Result<(Limits, ledger::Settings), ServeError> {
    let ledger = ledger::Settings::load().map_err(ServeError::Settings)?;
    let budget_bytes = args.mem.or_else(|| tripod_runner::default_budget_bytes(&ledger));
    let budget_bytes = budget_bytes.filter(|bytes| *bytes >= RESERVATION_BYTES_MIN);
    let jobs = args.jobs.unwrap_or_else(capacity::processors);
    Ok((Limits::in_equal_shares(jobs, budget_bytes.ok_or(ServeError::Memory)?), ledger))
}

fn tls(args: &ServeArgs) -> Result<Option<TlsAcceptor>, ServeError> {
    let files = args.tls_cert.as_deref().zip(args.tls_key.as_deref());
    let acceptor = files.map(|(certificate, key)| listen::acceptor(certificate, key));
    acceptor.transpose().map_err(ServeError::Tls)
}

/// Prints the address of the server, and a command to try.
fn announce(args: &ServeArgs, address: &str, socket: &Path) {
    let (directory, socket) = (args.directory.display(), socket.display());
    match args.log_format {
        LogFormat::Text => say(format_args!(
            "serving {directory} at {address} and {socket}; try: curl {address}/v1/queues"
        )),
        LogFormat::Json => tracing::info!(%directory, address, %socket, "serving"),
    }
}

/// Logs on drop whether other users had access to the tasks. That is after the greeting, which
/// scripts read first, and also if the server fails to start. The server runs anyway, since the
/// directory may be on a file system without permissions.
struct DirectoryNote<'a> {
    directory: &'a Path,
    closed: io::Result<Closed>,
}

impl Drop for DirectoryNote<'_> {
    fn drop(&mut self) {
        let path = self.directory.display();
        match &self.closed {
            Ok(Closed::Already) => {}
            Ok(Closed::Now) => {
                tracing::warn!("other users had access to {path} until now; made it private");
            }
            Ok(Closed::FilesOnly) => {
                tracing::warn!(
                    "other users can list {path}; use a separate directory for the server"
                );
            }
            Err(error) => tracing::warn!(%error, "cannot check whether {path} is private"),
        }
    }
}

/// Waits for a signal to stop, and returns it; `None` if the supervisor is dead, because signals
/// would no longer arrive.
async fn wait_for_end(signals: &mut Signals) -> Option<i32> {
    loop {
        match signals.next().await {
            // The supervisor suspends itself; this process continues.
            Some(libc::SIGTSTP) => {}
            end => return end,
        }
    }
}
