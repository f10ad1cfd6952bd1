//! The life of a server: it checks its directory, joins a cluster if asked to, opens its queue and
//! its listeners, and serves until a signal or a failure stops it.

use std::convert::Infallible;
use std::io;
use std::num::NonZeroUsize;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tripod::MetricsCollector;
use tripod::metrics::process;
use tripod::metrics::runtime::RuntimeMetrics;
use tripod::queue::LogError;
use tripod::queue::{DurableQueue, OpenError};
use tripod_machine::ledger;
use tripod_os::{capacity, private, systemd};
use tripod_runner::{RunnerLimits, marker};

use crate::access::tokens::Tokens;
use crate::access::{self, ListenerKind};
use crate::certificate::{Certificate, RELOAD_EVERY};
use crate::commands::{CommandSettings, CommandThread};
use crate::connections::Connections;
use crate::directory::{self, LOCK_PAUSE, MadePrivate, OUTPUT};
use crate::gauges;
use crate::history::{self, History};
use crate::http::openapi;
use crate::http::route::Route;
use crate::kinds::AskedKinds;
use crate::members::{self, MemberError, Membership, Secret, known_directories};
use crate::memory::BodyBudgets;
use crate::peaks::Peaks;
use crate::routes::{self, RequestHandler};
use crate::server::Server;
use crate::trouble_cache::Troubles;
use crate::watchdog;
use crate::worker_output::{self, WorkerOutput};
use crate::{ServeError, ServerOptions, demand, worker};
use listeners::{ConnectionContext, Listeners, listener_kind};
use signals::ServerSignals;

mod joining;
mod listeners;
mod signals;

/// How long after `--stop-timeout` a stopping server still waits for open requests to be answered,
/// and for the results of its commands to be recorded. Then it logs a warning, and closes the queue
/// anyway.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);

/// The time between SIGTERM and SIGKILL.
const COMMAND_GRACE: Duration = Duration::from_secs(5);

const COMMAND_OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// How long a starting member tries to prepare its queues of commands before it serves clients
/// anyway.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a server until a signal stops it. `on_ready` gets its URL once it accepts requests.
///
/// The caller is the runner process of [`split`](tripod_os::process::supervisor::split), which
/// provides `signals`. A second signal ends that process at once.
pub fn run(
    options: &ServerOptions,
    signals: OwnedFd,
    on_ready: &dyn Fn(&str),
) -> Result<(), ServeError> {
    if private::is_planted(&options.directory) {
        return Err(ServeError::Planted(options.directory.clone()));
    }
    joining::check_directory_and_restore_mark(options)?;
    let result = directory::make_private(&options.directory);
    let warning = PermissionWarning { directory: &options.directory, result };
    let last_server = directory::last_server(&options.directory);
    // Join before the address for clients is bound, so that a second server on the same directory
    // reports the locked directory rather than the busy port.
    joining::join(options)?;
    let secret = options.member.secret_file.as_deref().map(Secret::read).transpose()?;
    if !joining::form(options, secret.as_ref(), &signals)? {
        return Ok(());
    }
    let runtime = start_runtime()?;
    let opened = open_queue(options)?;
    known_directories::record(&options.directory, opened.membership.is_some());
    let processes = marker::kill_leftovers_of(last_server);
    if processes > 0 {
        tracing::info!(processes, "killed the commands that the last server has left");
    }
    runtime.block_on(async {
        let signals = ServerSignals::listen(signals)?;
        let queue = opened.membership.as_ref().map(|_| opened.queue.clone());
        let served = serve(options, opened, secret, signals, warning, on_ready).await;
        // Close a member's queue even if the start has failed, since the thread of Raft holds a
        // handle to it.
        if let Some(queue) = queue {
            queue.close().await;
        }
        served
    })
}

fn start_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    // Leave one processor to the writer thread, which clients that add tasks wait for.
    let workers = available_parallelism().map_or(1, NonZeroUsize::get).saturating_sub(1).max(1);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(workers);
    tripod_runner::runtime::start(builder)
}

/// Checks the limits, and that the listeners can be opened, without opening the queue.
fn check_options(options: &ServerOptions, has_tokens: bool) -> Result<(), ServeError> {
    limits(options)?;
    certificate(options)?;
    let runtime = tripod_runner::runtime::current_thread()?;
    runtime.block_on(Listeners::open(options, has_tokens, None))?.socket_name.remove();
    Ok(())
}

/// The queue of a directory, with its membership in a cluster, if any, and its metrics.
struct OpenedQueue {
    queue: DurableQueue,
    membership: Option<Arc<Membership>>,
    metrics: MetricsCollector,
}

/// Opens the queue in a directory. A server that was just killed may still hold the lock.
fn open_queue(options: &ServerOptions) -> Result<OpenedQueue, ServeError> {
    let directory = &options.directory;
    let start = Instant::now();
    let mut timeout = Duration::ZERO;
    let mut may_wait = || {
        timeout = timeout.max(directory::lock_timeout(directory));
        start.elapsed() < timeout
    };
    let memory_bytes_max =
        options.queue_memory_bytes.or_else(|| Some(capacity::own_memory_bytes()? / 2));
    let memory_bytes_max = memory_bytes_max.unwrap_or(u64::MAX);
    loop {
        let metrics = MetricsCollector::new();
        // With `gather_calls`, no task of this server may block its thread while it waits for a
        // change of the queue.
        let queue = DurableQueue::builder(directory).gather_calls(true).metrics(&metrics);
        let queue = queue.election_timeout(options.member.election_timeout);
        match Membership::open(directory, queue.memory_bytes_max(memory_bytes_max)) {
            Err(MemberError::Open(OpenError::Log(LogError::InUse { .. }))) if may_wait() => {
                std::thread::sleep(LOCK_PAUSE);
            }
            opened => {
                let (queue, membership) = opened?;
                return Ok(OpenedQueue { queue, membership: membership.map(Arc::new), metrics });
            }
        }
    }
}

async fn serve(
    options: &ServerOptions,
    opened: OpenedQueue,
    secret: Option<Secret>,
    mut signals: ServerSignals,
    warning: PermissionWarning<'_>,
    on_ready: &dyn Fn(&str),
) -> Result<(), ServeError> {
    let routes = routes::all();
    let _runtime_metrics = report_on_process(&opened.metrics);
    let server = Arc::new(create_server(options, opened, &routes)?);
    signals.certificate.clone_from(&server.certificate);
    gauges::register(&server);
    if let Some(membership) = &server.membership {
        members::metrics::register(&server.metrics, &membership.cluster);
        tokio::select! {
            started = joining::connect(&server, membership, &options.member, secret) => started?,
            _ = signals.until_stop() => return Ok(()),
        }
        // The cluster may have its first token although this member has not received it yet.
        if listener_kind(options, !server.tokens.is_empty()).is_err() {
            let _ = membership.cluster.catch_up().await;
        }
    }
    let listeners =
        Listeners::open(options, !server.tokens.is_empty(), server.certificate.as_ref()).await?;
    let url = listeners.url()?;
    let socket = listeners.socket_name.clone();
    let _is_first = server.url.set(listeners.local_url()?);
    if server.membership.is_some()
        && let Err(error) = directory::link_socket(&options.directory, &socket.path)
    {
        tracing::warn!(%error, "`tripod token` will not find this member");
    }
    let all_closed = start(&server, &routes, listeners).await;
    on_ready(&url);
    drop(warning);
    // Started only now, so that warnings about the certificate also come after the line with the
    // address.
    tokio::spawn(follow_certificate(Arc::clone(&server)));
    if server.tokens.is_empty() && !server.tokens.is_open() {
        tracing::warn!("{}", access::ALL_REMOVED);
    }
    systemd::notify("READY=1");

    // After a failure of the disk, the server ends: only a restart can tell what was saved.
    let failure = tokio::select! {
        _ = signals.until_stop() => None,
        failure = failure(&server) => Some(failure),
    };
    systemd::notify("STOPPING=1");
    tracing::info!("stopping after the open requests are answered");
    tokio::select! {
        () = stop(&server, options, all_closed) => {}
        // Acknowledged changes are already on disk, and the supervisor kills the running commands,
        // so only the next start takes longer. If the supervisor is dead, nothing else ends this
        // process.
        Some(signal) = signals.until_stop() => std::process::exit(128 + signal),
    }
    socket.remove();
    failure.map_or(Ok(()), Err)
}

/// Creates the state of the server. Must be called before there are connections, because the thread
/// for commands would keep them open.
fn create_server(
    options: &ServerOptions,
    OpenedQueue { queue, membership, metrics }: OpenedQueue,
    routes: &[Arc<Route>],
) -> Result<Server, ServeError> {
    let tokens = Arc::new(match &membership {
        Some(membership) => Tokens::of(membership.cluster.clone()),
        None => Tokens::open(&options.directory)?,
    });
    let output = options.directory.join(OUTPUT);
    let (limits, ledger) = limits(options)?;
    let commands = CommandThread::start(CommandSettings {
        limits,
        ledger,
        folder: output.clone(),
        output_bytes_max: COMMAND_OUTPUT_BYTES_MAX,
        grace: COMMAND_GRACE,
        learns: true,
        metrics: metrics.clone(),
    })?;
    Ok(Server {
        queue,
        membership,
        peaks: Peaks::register(&metrics),
        history: History::start(&options.directory, &metrics),
        tokens,
        metrics,
        commands,
        worker_output: WorkerOutput::new(output.join("workers"), worker_output::BYTES_MAX),
        output,
        url: OnceLock::new(),
        openapi: openapi::document(routes).to_string(),
        memory: BodyBudgets::new(capacity::own_memory_bytes().unwrap_or(0) / 8),
        shutdown: CancellationToken::new(),
        command_error: watch::Sender::new(None),
        connections: Connections::within_limit(),
        certificate: certificate(options)?,
        demands: demand::Demands::new(),
        kinds: AskedKinds::default(),
        roster: Default::default(),
        troubles: Troubles::default(),
        has_pruned: AtomicBool::new(false),
    })
}

/// Starts the listeners and the worker. The returned receiver closes when all connections and
/// commands have ended.
async fn start(
    server: &Arc<Server>,
    routes: &[Arc<Route>],
    listeners: Listeners,
) -> mpsc::Receiver<Infallible> {
    let Listeners { listener, listener_kind, tls, socket, .. } = listeners;
    let (shutdown_guard, all_closed) = mpsc::channel(1);
    let context = |listener_kind, tls| ConnectionContext {
        server: Arc::clone(server),
        handler: Arc::new(RequestHandler::new(server, routes, listener_kind)),
        tls,
        _shutdown_guard: shutdown_guard.clone(),
    };
    // Prepare the queue of commands before accepting connections, because the first request may add
    // a command. A member must answer even without a majority, so it does not wait long.
    let limit = if server.membership.is_some() { PREPARE_TIMEOUT } else { Duration::MAX };
    let is_prepared = tokio::time::timeout(limit, worker::prepare(server)).await == Ok(true);
    let for_others = (listener_kind == ListenerKind::Loopback)
        .then(|| context(ListenerKind::OtherUser, tls.clone()));
    tokio::spawn(context(listener_kind, tls).accept_at_address(listener, for_others));
    tokio::spawn(context(ListenerKind::Socket, None).accept_at_socket(socket));
    tokio::spawn(worker::work(Arc::clone(server), is_prepared, shutdown_guard));
    tokio::spawn(worker::sweep_output(Arc::clone(server)));
    tokio::spawn(worker::orphans::watch(Arc::clone(server)));
    if let Some(History { store, .. }) = &server.history {
        let yielding = history::yield_disk(Arc::clone(store), server.queue.clone());
        tokio::spawn(server.shutdown.clone().run_until_cancelled_owned(yielding));
    }
    tokio::spawn(follow_tokens(Arc::clone(server)));
    all_closed
}

/// Waits until the queue has failed for good, or this member was removed.
async fn failure(server: &Server) -> ServeError {
    match &server.membership {
        Some(membership) => membership
            .until_removed()
            .await
            .map_or_else(ServeError::Failed, |()| ServeError::Removed),
        None => ServeError::Failed(watchdog::until_broken(&server.queue).await),
    }
}

/// Watches the tokens for changes, so that the open requests of a removed token end.
async fn follow_tokens(server: Arc<Server>) {
    server.shutdown.run_until_cancelled(server.tokens.follow()).await;
}

fn certificate(options: &ServerOptions) -> Result<Option<Arc<Certificate>>, ServeError> {
    let files = options.tls_files.as_ref();
    Ok(files.map(|(chain, key)| Certificate::read(chain, key)).transpose()?)
}

/// Reloads the certificate regularly. Logs one warning when it is about to expire, and one when it
/// has expired.
async fn follow_certificate(server: Arc<Server>) {
    let Some(certificate) = &server.certificate else { return };
    let mut logged = None;
    loop {
        let warning = certificate.warning();
        if let Some((_, text)) = warning.as_ref().filter(|_| warning != logged) {
            tracing::warn!("{text}");
        }
        logged = warning;
        server.sleep(RELOAD_EVERY).await;
        if server.is_stopping() {
            return;
        }
        certificate.reload();
    }
}

/// Finishes the open requests, stops the commands and closes the queue.
async fn stop(
    server: &Server,
    options: &ServerOptions,
    mut all_closed: mpsc::Receiver<Infallible>,
) {
    let timeout = options.stop_timeout;
    server.shutdown.cancel();
    let closed = tokio::time::timeout(timeout + DRAIN_TIMEOUT, all_closed.recv());
    if tokio::join!(closed, server.commands.stop(timeout)).0.is_err() {
        tracing::warn!("some requests were not answered in time");
    }
    if let Err(error) = directory::forget_server(&options.directory) {
        tracing::warn!(%error, "the next server will kill the background processes of commands");
    }
    server.history.iter().for_each(History::stop);
    server.queue.close().await;
}

/// Registers the metrics of the process and of the runtime. The runtime's metrics last until the
/// returned value is dropped. A failure is only logged, since the server can run without them.
fn report_on_process(metrics: &MetricsCollector) -> Option<RuntimeMetrics> {
    if let Err(error) = process::register(metrics) {
        tracing::warn!(%error, "cannot report metrics of the process");
    }
    let runtime = RuntimeMetrics::register(metrics, "serve", &Handle::current());
    runtime.inspect_err(|error| tracing::warn!(%error, "cannot report metrics of the runtime")).ok()
}

/// The memory and concurrency limits for commands, and the ledger that they share.
fn limits(options: &ServerOptions) -> Result<(RunnerLimits, ledger::Settings), ServeError> {
    let ledger = ledger::Settings::load()?;
    let limits = RunnerLimits::of_options(options.jobs, options.command_memory_bytes, &ledger);
    Ok((limits.ok_or(ServeError::BudgetTooSmall)?, ledger))
}

/// When dropped, logs whether other users had access to the tasks. Logging on drop puts the warning
/// after the line with the address, which scripts read first, and also logs it if the start fails.
/// It is only a warning, since the file system may not support permissions.
struct PermissionWarning<'a> {
    directory: &'a Path,
    result: io::Result<MadePrivate>,
}

impl Drop for PermissionWarning<'_> {
    fn drop(&mut self) {
        let path = self.directory.display();
        match &self.result {
            Ok(MadePrivate::Already) => {}
            Ok(MadePrivate::Now) => {
                tracing::warn!("other users had access to {path} until now; made it private");
            }
            Ok(MadePrivate::FilesOnly) => {
                tracing::warn!(
                    "other users can list {path}; use a separate directory for the server"
                );
            }
            Err(error) => tracing::warn!(%error, "cannot check whether {path} is private"),
        }
    }
}
