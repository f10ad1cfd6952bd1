//! The loop of a worker. After each event it terminates overdue processes, starts the tasks that
//! fit, and asks for more tasks.
//!
//! [`declaring`] tells the server about the program, [`leasing`] decides which tasks to ask for,
//! [`tasks`] follows a task in its process, and [`processes`] starts and ends the processes.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::task::JoinSet;
use tripod::MetricsCollector;
use tripod_api::work::Lease;
use tripod_os::process::lifeline::Lifelines;
use tripod_os::process::table;
use tripod_os::signal::SIGTSTP;
use tripod_runner::signals::Signals;
use tripod_runner::{Notice, Runner, Setup};
use tripod_text::units::Elapsed;

use crate::estimates::{Estimates, TaskFacts};
use crate::process::{ProcessEvent, STOP_GRACE};
use crate::protocol::{Abilities, Crash};
use crate::server::{Server, ServerEvent};
use crate::streams::OwnOutput;
use crate::{WorkError, WorkOptions};
use declaring::Declaring;
use forking::TemplateProcess;
use leasing::Leasing;
use processes::{Process, Starts};

mod crashes;
mod declaring;
mod forking;
mod leasing;
mod processes;
mod tasks;

/// How often the worker's loop wakes without an event, to check the time limits.
const TICK: Duration = Duration::from_millis(50);
/// How long a worker that has stopped its tasks tries to report them to the server. It then exits
/// without an answer.
const LAST_REPORTS_WITHIN: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Worker {
    options: WorkOptions,
    /// The name of this worker at the server.
    name: String,
    runner: Runner,
    server: Server,
    own_output: OwnOutput,
    has_warned_of_output: bool,
    estimates: Estimates,
    saves: JoinSet<()>,
    /// The queues and kinds that the newest process can handle; empty until a process is ready.
    abilities: Abilities,
    processes: BTreeMap<u64, Process>,
    events: UnboundedSender<(u64, ProcessEvent)>,
    template: Option<TemplateProcess>,
    /// Ends the processes if the worker is killed, so that no attempt runs beside its retry.
    lifelines: Lifelines,
    /// The crashes that no process has been told of yet.
    crashes: Vec<Crash>,
    starts: Starts,
    declaring: Declaring,
    leasing: Leasing,
    /// The leased tasks that have not started.
    waiting: VecDeque<WaitingTask>,
    /// How many tasks have started.
    turn: u64,
    waits_for_machine: bool,
    /// Set once the worker is shutting down, and leases no more tasks.
    drain: Option<Drain>,
    error: Option<WorkError>,
}

#[derive(Debug, Clone, Copy)]
struct Drain {
    /// When the running tasks are stopped.
    end: Instant,
    /// Whether tasks with a single attempt are stopped too. Otherwise they may finish, however long
    /// they take.
    is_forced: bool,
}

#[derive(Debug)]
struct WaitingTask {
    lease: Lease,
    leased: Instant,
    facts: TaskFacts,
}

/// Runs tasks until a signal arrives from the supervisor through `signals`, or the worker gives up
/// with an error. Running tasks then get `options.drain` to finish.
pub async fn run(options: WorkOptions, signals: OwnedFd) -> Result<(), WorkError> {
    let mut signals = Signals::listen(signals)?;
    let mut has_supervisor = true;
    let (sender, mut events) = mpsc::unbounded_channel();
    let mut worker = Worker::new(options, sender)?;
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while worker.advance(Instant::now()) {
        tokio::select! {
            Some((number, event)) = events.recv() => worker.on_process(number, event),
            Some(event) = worker.server.next() => worker.on_server(event),
            signal = signals.next(), if has_supervisor => {
                has_supervisor = signal.is_some();
                worker.on_signal(signal);
            }
            notices = worker.runner.drive() => notices.into_iter().for_each(Notice::log),
            _ = ticks.tick() => worker.on_tick(),
        }
    }
    table::kill_all_descendants();
    worker.save_estimates();
    let _ = tokio::time::timeout(LAST_REPORTS_WITHIN, worker.own_output.flush()).await;
    worker.saves.join_all().await;
    worker.error.map_or(Ok(()), Err)
}

impl Worker {
    fn new(
        options: WorkOptions,
        events: UnboundedSender<(u64, ProcessEvent)>,
    ) -> Result<Self, WorkError> {
        let setup = Setup {
            name: "work",
            limits: options.limits,
            ledger: options.ledger.clone(),
            queued_max: 0,
            learns: options.learns,
            metrics: MetricsCollector::new(),
            delay: Duration::ZERO,
            starts_in_order: false,
            services: options.forks.into(),
        };
        let mut runner = Runner::start(setup, |text| tracing::warn!("{text}"))?;
        Ok(Self {
            server: Server::new(options.client.clone(), options.lease),
            estimates: Estimates::new(
                &options.words,
                options.limits.budget_bytes,
                runner.learning(),
            ),
            runner,
            options,
            own_output: OwnOutput::start()?,
            has_warned_of_output: false,
            saves: JoinSet::new(),
            abilities: Abilities::default(),
            processes: BTreeMap::new(),
            events,
            template: None,
            lifelines: Lifelines::default(),
            crashes: Vec::new(),
            starts: Starts::default(),
            name: format!("{}:{}", tripod_os::host::name(), std::process::id()),
            declaring: Declaring::new(Instant::now()),
            leasing: Leasing::default(),
            waiting: VecDeque::new(),
            turn: 0,
            waits_for_machine: false,
            drain: None,
            error: None,
        })
    }

    /// Takes all steps that are due. Returns false when the worker is done.
    fn advance(&mut self, now: Instant) -> bool {
        self.waits_for_machine = self.runner.waits_for_machine() || self.runner.is_turn_of_others();
        self.stop_overdue(now);
        self.ask_about_timeouts(now);
        self.free_idle_memory(now);
        self.server.flush(now);
        let Some(drain) = &mut self.drain else {
            self.declare(now);
            self.tell_crashes();
            self.start_tasks(now);
            self.start_processes(now);
            if !self.own_output.is_behind() {
                self.ask_for_tasks(now);
            }
            return true;
        };
        // The time for the last reports begins when the last task that must finish has ended.
        let must_finish = |process: &Process| process.task.as_ref().is_some_and(|it| it.is_final);
        if !drain.is_forced && self.processes.values().any(must_finish) {
            drain.end = drain.end.max(now);
        }
        let end = drain.end;
        self.give_back(|_| true);
        if now > end + STOP_GRACE + LAST_REPORTS_WITHIN {
            let tasks = self.server.held();
            tracing::warn!(
                tasks,
                "the server does not answer; these tasks return when their leases end"
            );
            return false;
        }
        if self.processes.is_empty() {
            self.stop_template();
        }
        // Wait for open lease requests too. If one were dropped after leasing a task, that task
        // would lose an attempt.
        let has_processes = !self.processes.is_empty() || self.template.is_some();
        has_processes || self.server.held() > 0 || self.leasing.is_asking()
    }

    /// Stores the learned estimates, for later workers.
    fn save_estimates(&mut self) {
        let unsaved = self.runner.learning().take_unsaved(self.estimates.take_unsaved());
        self.saves.spawn_blocking(|| {
            unsaved.save().unwrap_or_else(
                |error| tracing::warn!(%error, "cannot save the learned estimates"),
            );
        });
    }

    fn tie_processes(&mut self) {
        self.lifelines.tie(&self.runner.monitor().pids());
    }

    fn on_tick(&mut self) {
        self.tie_processes();
        self.runner.watch_turn();
        self.watch_starts();
        self.tell_killed();
        if self.own_output.is_behind() && !std::mem::replace(&mut self.has_warned_of_output, true) {
            tracing::warn!("tasks wait, because the output of this worker is not read fast enough");
        }
        while self.saves.try_join_next().is_some() {}
    }

    fn on_server(&mut self, event: ServerEvent) {
        match event {
            ServerEvent::Leased(number, leases) => self.on_leased(number, leases),
            ServerEvent::Ordered(queues) => {
                self.leasing.ordered = queues.or(self.leasing.ordered.take())
            }
            ServerEvent::Fetched(claim, lease) => self.on_fetched(claim, lease),
            ServerEvent::Begun(lease, answer) => self.on_begun(lease, answer),
            ServerEvent::Declared(answer) => self.declaring.on_answer(answer),
            ServerEvent::StatusTold => self.on_status_told(),
            ServerEvent::Saved(claim, reply) => self.on_saved(claim, reply),
            ServerEvent::Renewed(stopping) => {
                stopping.into_iter().for_each(|claim| self.cancel(claim))
            }
            ServerEvent::OutputSent
            | ServerEvent::Completed(_)
            | ServerEvent::Returned(_)
            | ServerEvent::Reported(_) => {}
        }
    }

    /// Handles a signal from the supervisor. `None` means that the supervisor is dead.
    fn on_signal(&mut self, signal: Option<i32>) {
        match (signal, self.drain) {
            // Ignore Ctrl-Z. The supervisor suspends itself, but this process has to keep renewing
            // leases.
            (Some(SIGTSTP), _) => {}
            (Some(_), None) => self.begin_drain(),
            (_, drain) => {
                let end = drain.map_or(Instant::now(), |it| it.end.min(Instant::now()));
                self.drain = Some(Drain { end, is_forced: true });
            }
        }
    }

    fn begin_drain(&mut self) {
        let tasks = self.processes.values().filter_map(|process| process.task.as_ref());
        let single = tasks.clone().filter(|task| task.is_final).count();
        let tasks = tasks.count();
        if tasks > 0 {
            let time = Elapsed(self.options.drain);
            tracing::info!(tasks, "stopping within {time}; another signal stops them now");
        }
        if single > 0 {
            tracing::info!(tasks = single, "those that have only one attempt may take longer");
        }
        // A time beyond any uptime would overflow.
        let time = self.options.drain.min(Duration::from_secs(u32::MAX.into()));
        self.drain = Some(Drain { end: Instant::now() + time, is_forced: false });
    }

    fn give_up(&mut self, error: WorkError) {
        if self.drain.is_none() {
            self.error = Some(error);
            self.begin_drain();
        }
    }
}
