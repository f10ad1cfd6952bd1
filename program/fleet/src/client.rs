//! The client's side: it sends commands to workers as the [rules](crate::rules) decide, and asks
//! engines for workers.
//!
//! The client runs on one thread, in a [`LocalSet`](tokio::task::LocalSet). One task for each
//! worker reads that worker's frames ([`session`], [`link`]), and another task drives the timers.
//! The tasks share a [`Client`], which has the [`attempts`] and the [`sources`] of workers.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, Semaphore, oneshot};
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_os::process::reaper::Reaper;
use tripod_runner::command::{FinishedCommand, Output};
use tripod_runner::gate::Gate;
use tripod_runner::{CommandNeed, NoResult};

use crate::engine::EnginePlan;
use crate::engine::start::OwnProgram;
use crate::engine::tool::{self, ExitCleanup};
use crate::files;
use crate::frame::{Bytes, CommandFrame, FilePlace, FromClient, Setup};
use crate::rules::{FleetAction, Rules, WorkerId};
use attempts::RemoteAttempt;
pub use directory::SharedDirectory;
use host_files::HostFiles;
use link::Link;
pub use record::{EarlierWorkers, WorkerRecord, WorkerState};
use sources::WorkerSource;
pub use view::{FleetTotals, Machine, RemoteCommandView};

mod attempts;
mod carrier;
mod directory;
mod host_files;
mod link;
mod record;
mod session;
mod sources;
mod view;

const TICK: Duration = Duration::from_millis(50);
/// If the client's timer fires only after this long, the client itself was suspended, as by Ctrl-Z.
/// The silence of workers during that time does not count against them.
const STOPPED_AFTER: Duration = Duration::from_millis(500);
/// How many commands may wait for a worker before no more are submitted. The first limit is for
/// commands without a forecast, which may get one soon. The second is for commands with a forecast.
const WAITING_MAX: [usize; 2] = [2, 16];
/// No more commands are submitted while this many are under way beyond the workers' job slots. They
/// wait here or on workers, and each takes memory.
const BEYOND_JOBS_MAX: usize = 4096;
/// The most logins that are in progress at once, so that a jump host is not overloaded. Further
/// logins wait.
const LOGINS_MAX: usize = 8;
/// At the end of a run, how long workers may take to confirm that they have ended. The client then
/// hangs up, and waits up to `END_TIMEOUT` for the carriers (the processes such as `ssh` that lead
/// to the workers) to end.
const BYE_TIMEOUT: Duration = Duration::from_secs(3);
const END_TIMEOUT: Duration = Duration::from_secs(20);
/// If the client is killed, how long the supervisor must let the commands that remove jobs and
/// pods, and the carriers (the processes such as `ssh` that lead to the workers), keep running.
pub const CLEANUP_TIME: Duration = Duration::from_secs(15);

/// How a run uses other machines.
#[derive(Debug)]
pub struct Config {
    pub plan: EnginePlan,
    pub setup: Setup,
    /// The files that are sent to each worker once, for all commands.
    pub common_files: Vec<PathBuf>,
    /// The directory on the worker for `common_files`, if they do not belong in the worker's own
    /// directory.
    pub common_root: Option<Bytes>,
    /// `--delay`: the least time between sending two commands to workers.
    pub delay: Duration,
    /// Whether a failure may end the run.
    pub halts: bool,
    /// The files that a failed command has left go to `TAG/NUMBER` in here, so that no other run
    /// replaces them.
    pub failed_root: PathBuf,
}

/// The parts of the surrounding run that the client uses.
pub struct RunServices {
    pub reaper: Reaper,
    pub gate: Arc<Gate>,
    /// Whether the reader of live output is ready for more.
    pub is_reader_ready: Box<dyn Fn() -> bool>,
    pub earlier: EarlierWorkers,
    /// The totals over all workers, which the client keeps up to date for other threads.
    pub totals: Arc<Mutex<FleetTotals>>,
}

/// Opens the standard input of a command, on a thread that may block.
pub type OpenInput = Arc<dyn Fn() -> io::Result<File> + Send + Sync>;

/// A command to run on a worker.
pub struct RemoteJob {
    pub number: u64,
    pub label: String,
    pub command: CommandFrame,
    /// The files to send.
    pub files: Vec<PathBuf>,
    pub input: Option<OpenInput>,
}

/// A callback for the start of a command. It receives the name of the worker, the command's
/// reservation, and how long the command has waited for that machine's ledger.
pub type OnStart = Box<dyn FnOnce(&str, u64, Duration)>;

#[derive(Debug)]
pub enum FleetEvent {
    Message(String),
    Worker(WorkerRecord),
    /// A worker has paused the command with this number, or lets it continue.
    Pause {
        number: u64,
        paused_for: Option<Bound>,
    },
    /// The run cannot continue: no worker is left and none can come, or the files for all commands
    /// cannot be sent. `lacks_directory` says that no machine shares the directory.
    NoUsableWorkers {
        reasons: String,
        lacks_directory: bool,
    },
}

/// Checks that a file for all commands exists and can be sent to workers.
pub fn check_common_file(path: &Path, place: FilePlace) -> io::Result<()> {
    if place.is_private() && !files::is_below(files::name_of(path)) {
        return Err(io::Error::other(
            "it is not below the working directory; /./ in a path marks where its name begins",
        ));
    }
    path.metadata().map(drop)
}

/// The workers of a run.
pub struct Fleet<O> {
    client: Rc<RefCell<Client<O>>>,
    changed: Rc<Notify>,
}

struct Client<O> {
    this: Weak<RefCell<Self>>,
    rules: Rules,
    /// The instant from which all times in the rules are measured.
    begun: Instant,
    setup: Setup,
    common_files: Vec<PathBuf>,
    common_root: Option<Bytes>,
    failed_root: PathBuf,
    delay: Duration,
    tag: String,
    program: Rc<OwnProgram>,
    logins: Rc<Semaphore>,
    /// How many bytes of output and returned files each worker may send before it has to wait for
    /// new credit.
    window_bytes: u64,
    surroundings: RunServices,
    sources: Vec<WorkerSource>,
    host_files: Option<HostFiles>,
    links: BTreeMap<WorkerId, Link>,
    /// How many workers have been requested so far.
    orders: u64,
    attempts: HashMap<u64, Box<RemoteAttempt<O>>>,
    /// How many commands the run has not submitted yet.
    backlog: usize,
    next_start: Duration,
    /// When the connected workers were last asked whether lost workers on the same machine have
    /// ended.
    asked: Duration,
    is_closed: bool,
    /// Whether the user has been warned that commands are expected to take longer than a worker
    /// lives.
    is_short_lifetime_told: bool,
    exit_cleanups: Vec<ExitCleanup>,
    events: Vec<FleetEvent>,
    /// Notified when there is an event, or room for a command.
    changed: Rc<Notify>,
    /// The highest value that each total has had so far.
    peak: FleetTotals,
    /// The command that has returned each file, by the hash of the file's name.
    returned: HashMap<u64, u64>,
}

macro_rules! opaque_debug {
    ($($name:ident $(<$parameter:ident>)?),*) => {$(
        impl$(<$parameter>)? std::fmt::Debug for $name$(<$parameter>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}
opaque_debug!(RunServices, RemoteJob, Fleet<O>);

impl<O: Output> Fleet<O> {
    /// Starts the client, which begins to ask for workers. First removes the jobs that earlier runs
    /// have left in Slurm or Kubernetes, and arranges for this run's jobs to be removed when the
    /// process ends.
    pub async fn start(config: Config, surroundings: RunServices) -> io::Result<Self> {
        let Config { plan, setup, common_files, common_root, delay, halts, failed_root } = config;
        tripod_os::files::raise_open_limit(descriptors_for(plan.workers()));
        let mut exit_cleanups = Vec::new();
        let reaper = &surroundings.reaper;
        for engine in &plan.engines {
            for words in surroundings.earlier.tags().filter_map(|tag| engine.cleanup(tag)) {
                // Ignore errors: the jobs of earlier runs also end by themselves, only later.
                let _ = tool::run(reaper, words, &[]).await;
            }
            if let Some(words) = engine.cleanup(&plan.tag) {
                exit_cleanups
                    .push(ExitCleanup::start(reaper, words).await.map_err(io::Error::other)?);
            }
        }
        let changed = Rc::new(Notify::new());
        let client = Rc::new_cyclic(|this| {
            RefCell::new(Client {
                this: this.clone(),
                rules: Rules::new(setup.silence, halts || !delay.is_zero()),
                begun: Instant::now(),
                setup,
                common_files,
                common_root,
                failed_root: failed_root.join(&plan.tag),
                delay,
                window_bytes: ((256 << 20) / plan.workers() as u64).clamp(128 << 10, 4 << 20),
                tag: plan.tag,
                program: Rc::new(plan.program),
                logins: Rc::new(Semaphore::new(LOGINS_MAX)),
                surroundings,
                sources: plan.engines.into_iter().map(WorkerSource::new).collect(),
                host_files: plan.host_list.map(HostFiles::new),
                links: BTreeMap::new(),
                orders: 0,
                attempts: HashMap::new(),
                backlog: 0,
                next_start: Duration::ZERO,
                asked: Duration::ZERO,
                is_closed: false,
                is_short_lifetime_told: false,
                exit_cleanups,
                events: Vec::new(),
                changed: Rc::clone(&changed),
                peak: FleetTotals::default(),
                returned: HashMap::new(),
            })
        });
        client.borrow_mut().review();
        tokio::task::spawn_local(keep_time(Rc::downgrade(&client)));
        Ok(Self { client, changed })
    }

    /// Waits until there may be events, or room for a command. Cancel-safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the new events, and notes how many commands are still to be submitted.
    pub fn take_events(&self, backlog: usize) -> Vec<FleetEvent> {
        let mut client = self.client.borrow_mut();
        client.backlog = backlog;
        std::mem::take(&mut client.events)
    }

    pub fn has_room_for(&self, need: &CommandNeed) -> bool {
        let client = self.client.borrow();
        client.rules.waiting().len() < WAITING_MAX[usize::from(need.expected.is_some())]
            && client.attempts.len() < client.peak.jobs.saturating_add(BEYOND_JOBS_MAX)
    }

    /// Submits a command. If it is to be submitted again, its outcome is a
    /// [shortage](tripod_runner::command::CommandOutcome::is_shortage).
    pub fn submit(
        &self,
        job: RemoteJob,
        need: &CommandNeed,
        output: O,
        on_start: OnStart,
    ) -> impl Future<Output = Result<FinishedCommand<O>, NoResult>> + Send + use<O> {
        let (done, result) = oneshot::channel();
        let mut client = self.client.borrow_mut();
        client.submit(job, need, output, on_start, done);
        client.settle();
        async move { result.await.unwrap_or(Err(NoResult::NotRun)) }
    }

    /// The largest budget that a command can get.
    pub fn largest_budget_bytes(&self) -> u64 {
        self.client.borrow().rules.largest_budget_bytes()
    }

    /// Starts no more commands.
    pub fn close(&self) {
        let mut client = self.client.borrow_mut();
        client.is_closed = true;
        client.rules.close();
        client.settle();
    }

    /// Starts no more commands, and kills the running commands.
    pub fn kill(&self) {
        self.close();
        let mut client = self.client.borrow_mut();
        client.rules.hurry();
        client.cancel_all();
    }

    /// Pauses or resumes all commands, for Ctrl-Z and `fg`.
    pub fn set_suspended(&self, is_suspended: bool) {
        for outbox in self.client.borrow().links.values().filter_map(Link::outbox) {
            outbox.send(if is_suspended { &FromClient::Suspend } else { &FromClient::Resume });
            outbox.write_now();
        }
    }

    /// Ends all workers, and removes their jobs.
    pub async fn finish(&self) {
        self.close();
        self.client.borrow_mut().dismiss_all();
        for timeout in [BYE_TIMEOUT, END_TIMEOUT] {
            let ended = async {
                while self.client.borrow().links.values().any(Link::is_attended) {
                    self.changed().await;
                }
            };
            let _ = tokio::time::timeout(timeout, ended).await;
            self.client.borrow().links.values().for_each(Link::hang_up);
        }
        let exit_cleanups = std::mem::take(&mut self.client.borrow_mut().exit_cleanups);
        for exit_cleanup in exit_cleanups {
            let words = exit_cleanup.words.join(" ".as_ref());
            if let Err(reason) = exit_cleanup.finish().await {
                self.client
                    .borrow_mut()
                    .say(format!("jobs may be left ({reason}); run: {}", words.display()));
            }
        }
        self.client.borrow_mut().name_silent_workers();
    }
}

/// How many file descriptors the client needs for `workers`. Each carrier (a process such as `ssh`
/// that leads to a worker) has four pipes, and a worker has two carriers while its connection is
/// replaced.
fn descriptors_for(workers: usize) -> u64 {
    10 * workers as u64 + 1024
}

async fn keep_time<O: Output>(client: Weak<RefCell<Client<O>>>) {
    loop {
        let slept = Instant::now();
        tokio::time::sleep(TICK).await;
        let Some(client) = client.upgrade() else { return };
        let mut client = client.borrow_mut();
        if slept.elapsed() > STOPPED_AFTER {
            let now = client.now();
            client.rules.excuse_silence(now);
        }
        client.review();
    }
}

impl<O: Output> Client<O> {
    fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    fn add_event(&mut self, event: FleetEvent) {
        self.events.push(event);
        self.changed.notify_one();
    }

    fn say(&mut self, message: String) {
        self.add_event(FleetEvent::Message(message));
    }

    fn review(&mut self) {
        let now = self.now();
        self.rules.review(now);
        self.review_links(now);
        self.settle();
        self.review_host_files(now);
        self.review_sources(now);
        self.publish_totals();
    }

    /// Assigns waiting commands to workers if commands may start now, and carries out the actions
    /// that the rules have queued.
    fn settle(&mut self) {
        self.apply_actions();
        let now = self.now();
        if !self.surroundings.gate.is_closed()
            && !self.surroundings.earlier.may_run()
            && now >= self.next_start
        {
            let waiting = self.rules.waiting().len();
            if self.rules.place(now, if self.delay.is_zero() { usize::MAX } else { 1 }) > 0 {
                self.next_start = now + self.delay;
            }
            if self.rules.waiting().len() < waiting {
                self.changed.notify_one();
            }
            self.apply_actions();
        }
    }

    fn apply_actions(&mut self) {
        while let Some(action) = self.rules.next_action() {
            match action {
                FleetAction::Run { worker, ticket, number, reservation_bytes } => {
                    self.deliver(worker, ticket, number, reservation_bytes);
                }
                FleetAction::Permit { worker, ticket } => {
                    self.send(worker, &FromClient::Permit { ticket });
                }
                FleetAction::Withdraw { worker, ticket } => self.withdraw(worker, ticket),
                FleetAction::Disconnect(worker) => self.disconnect(worker),
                FleetAction::Forget(worker) => self.forget(worker),
                FleetAction::Conclude(number, verdict) => self.conclude(number, verdict),
                FleetAction::Tell(worker, finding) => self.tell(worker, finding),
            }
        }
    }
}
