//! When to ask an engine for a worker, when to release one, and when to give up.
//!
//! A *source* is a fixed machine, or the pool of Slurm or Kubernetes. A source that fails is tried
//! again for as long as the run lasts, with growing pauses. The run ends if it has no worker and no
//! source is expected to provide one. A pool has no more workers than the waiting commands can keep
//! busy.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tripod_os::capacity::default_budget_of;
use tripod_runner::command::Output;
use tripod_text::units::{Elapsed, jobs_for_processors};

use super::link::{Link, LinkStage};
use super::{Client, FleetEvent, WorkerState, session};
use crate::engine::pool::{WorkerPool, WorkerSize};
use crate::engine::start::NoWorker;
use crate::engine::{Engine, WorkerRequest};
use crate::frame::FromClient;
use crate::rules::{ComingWorkers, Offer, WorkerId, WorkerPhase};

/// A source of workers (a host, Slurm or Kubernetes) is not given up for failed starts until this
/// many workers in a row have failed to start.
const FAILURES_MIN: u32 = 3;
/// The shortest and the longest pause after a failure. The pause doubles with each failure.
const PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(60)];
/// A worker that ends within this time without starting a command counts as a failed start.
const SHORT_LIFE: Duration = Duration::from_secs(10);
/// The first time is how long a requested worker counts as about to arrive. After that, the user is
/// told of the wait. The user is told after the second, shorter time if the engine gives a reason,
/// or if the run ends.
const EXPECTED_WITHIN: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(2)];
/// A worker of a pool is released after this time without a command, and a request for a worker is
/// withdrawn at this age. Both happen only while no command waits.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// The most items in messages about workers that have not come: different reasons for a wait at one
/// engine, last failures of engines, and machines that never answered. Further items are left out.
const REASONS_MAX: usize = 5;

#[derive(Debug)]
pub(super) struct WorkerSource {
    pub(super) engine: Rc<Engine>,
    /// How many workers of this source currently have a task that attends to them.
    pub(super) attended: usize,
    /// How many workers in a row have failed to start. `problem` says why the last one failed.
    failures: u32,
    pub(super) problem: Option<String>,
    /// Set if another try would not help. The value says whether the cause is that the machine does
    /// not share the directory.
    unfit: Option<bool>,
    next_try: Duration,
    /// When the first of the `failures` happened.
    failing_since: Duration,
    /// Whether the source gets time to recover from failures, normally because it has provided a
    /// working worker. For a pool it is true from the start, since the pool has accepted the trial
    /// request. A change in the files of `--sshloginfile` sets it for all hosts.
    has_worked: bool,
    /// Whether the user has taken this host off the list of hosts.
    pub(super) is_removed: bool,
    /// The memory budget of this source's workers. For a pool, it is set only if a worker has
    /// turned out to have less than was requested.
    budget_bytes: Option<u64>,
    /// The reasons for a wait that the user has been shown, with their numbers removed so that
    /// similar reasons compare equal.
    told: Vec<String>,
    /// The reduced worker size that was last reported to the user.
    lowered_to: Option<String>,
    /// Whether the user knows that the engine has refused one of several workers.
    is_limit_told: bool,
}

impl WorkerSource {
    pub(super) fn new(engine: Engine) -> Self {
        Self {
            has_worked: engine.pool().is_some(),
            engine: Rc::new(engine),
            attended: 0,
            failures: 0,
            problem: None,
            unfit: None,
            next_try: Duration::ZERO,
            failing_since: Duration::ZERO,
            is_removed: false,
            budget_bytes: None,
            told: Vec::new(),
            lowered_to: None,
            is_limit_told: false,
        }
    }

    /// Notes that a worker of this source has started a command, or has lived long enough to count
    /// as working.
    pub(super) fn note_success(&mut self) {
        self.failures = 0;
        self.has_worked = true;
    }

    /// Notes whether the host is still in the files of `--sshloginfile`. A removed host is not
    /// given up at once, so that the user has time to correct the list.
    pub(super) fn set_listed(&mut self, now: Duration, is_listed: bool) {
        self.has_worked = true;
        if std::mem::replace(&mut self.is_removed, !is_listed) == is_listed {
            self.failing_since = now;
            self.problem = self.is_removed.then(|| "it was taken off the list".to_owned());
        }
    }

    fn is_given_up(&self) -> bool {
        self.unfit.is_some() || self.is_removed
    }

    /// Whether no worker is expected from this source any more. A source that has worked gets twice
    /// the `silence` to recover. A source that never has, such as a mistyped host, gets no extra
    /// time.
    fn has_given_up(&self, now: Duration, silence: Duration) -> bool {
        let patience = if self.has_worked { silence.saturating_mul(2) } else { Duration::ZERO };
        self.unfit.is_some()
            || ((self.is_removed || self.failures >= FAILURES_MIN)
                && now >= self.failing_since.saturating_add(patience))
    }
}

impl<O: Output> Client<O> {
    pub(super) fn review_sources(&mut self, now: Duration) {
        if self.is_closed {
            return;
        }
        self.release_idle(now);
        self.release_removed();
        for index in 0..self.sources.len() {
            while self.wants_worker(now, index) {
                self.request_worker(now, index);
            }
        }
        self.update_coming_workers(now);
        self.explain_waits(now);
        let has_worker = self.rules.workers().any(|(_, worker)| worker.phase != WorkerPhase::Lost);
        let is_coming =
            |link: &Link| link.stage == LinkStage::Coming && link.memory_bytes.is_some();
        let has_given_up =
            self.sources.iter().all(|source| source.has_given_up(now, self.setup.silence));
        if has_given_up
            && !has_worker
            && !self.links.values().any(is_coming)
            && !self.attempts.is_empty()
        {
            let reason =
                |it: &WorkerSource| Some(format!("{}: {}", it.engine.name(), it.problem.as_ref()?));
            let reasons =
                Vec::from_iter(self.sources.iter().filter_map(reason).take(REASONS_MAX)).join("; ");
            let lacks_directory = self.sources.iter().all(|source| source.unfit == Some(true));
            self.add_event(FleetEvent::NoUsableWorkers {
                reasons: format!("there is no worker, and none can come ({reasons})"),
                lacks_directory,
            });
        }
    }

    fn wants_worker(&self, now: Duration, index: usize) -> bool {
        let source = &self.sources[index];
        if source.is_given_up() || now < source.next_try {
            return false;
        }
        let Some(pool) = source.engine.pool() else { return source.attended == 0 };
        // Commands that wait for another reason than a lack of workers do not count.
        let waiting = self.rules.waiting().len();
        let is_lacking =
            waiting > 0 && now >= self.next_start && !self.surroundings.gate.is_closed();
        let coming = self
            .links
            .values()
            .filter(|link| link.stage == LinkStage::Coming && link.memory_bytes.is_some());
        let is_unready =
            |(_, it): &(WorkerId, &crate::rules::Worker)| it.phase == WorkerPhase::Closed;
        // One request at a time is enough to see whether a failing engine is back.
        if source.failures > 0 && coming.clone().any(|link| link.source == index) {
            return false;
        }
        let expected = coming.count() + self.rules.workers().filter(is_unready).count();
        let is_held = self.surroundings.earlier.may_run() && source.attended > 0;
        source.attended < pool.workers
            && is_lacking
            && !is_held
            && waiting + self.backlog > expected * self.commands_for_each_worker(pool)
    }

    /// How many commands a worker of `pool` may run at once by `--jobs`.
    fn jobs_of(&self, pool: WorkerPool) -> usize {
        let jobs = self
            .setup
            .jobs
            .as_deref()
            .and_then(|text| jobs_for_processors(text, pool.usual.processors));
        jobs.map_or(pool.usual.processors, Into::into)
    }

    /// How many of the waiting commands a worker of `pool` will run at once, by its jobs and its
    /// memory.
    fn commands_for_each_worker(&self, pool: WorkerPool) -> usize {
        let least_bytes = self
            .rules
            .waiting()
            .map(|expected_use| expected_use.bytes)
            .min()
            .flatten()
            .unwrap_or(0);
        let fitting = default_budget_of(pool.largest_bytes) / least_bytes.max(1);
        self.jobs_of(pool)
            .min(fitting.try_into().unwrap_or(usize::MAX))
            .clamp(1, usize::from(u16::MAX))
    }

    /// The memory of a new worker of `pool`: enough for all its jobs, and for the largest command,
    /// which has `wanted_bytes`. An estimate only enlarges a worker. It may come from a small
    /// trial, and a worker that is too small kills its commands.
    fn memory_bytes(&self, pool: WorkerPool, wanted_bytes: u64) -> u64 {
        let count = self.jobs_of(pool).min(self.rules.waiting().len() + self.backlog) as u64;
        let typical = self.rules.waiting().map(|expected_use| expected_use.bytes).min().flatten();
        let for_all_jobs = WorkerPool::bytes_for(typical.unwrap_or(0).saturating_mul(count));
        let usual_bytes = match self.rules.waiting().all(|expected_use| expected_use.is_given) {
            _ if pool.is_crowded => pool.usual.memory_bytes,
            true => for_all_jobs,
            false => for_all_jobs.max(pool.usual.memory_bytes),
        };
        let bytes = usual_bytes.max(WorkerPool::bytes_for(wanted_bytes)).min(pool.largest_bytes);
        if pool.is_memory_given { pool.usual.memory_bytes } else { bytes }
    }

    fn request_worker(&mut self, now: Duration, index: usize) {
        let Some(client) = self.this.upgrade() else { return };
        self.orders += 1;
        self.sources[index].attended += 1;
        let engine = Rc::clone(&self.sources[index].engine);
        let hangup = Rc::new(Notify::new());
        let wanted_bytes =
            self.rules.waiting().filter_map(|expected_use| expected_use.bytes).max().unwrap_or(0);
        let wanted_bytes = wanted_bytes.min(self.budget_bytes_of(&self.sources[index]));
        let size = engine.pool().map(|pool| WorkerSize {
            memory_bytes: self.memory_bytes(pool, wanted_bytes),
            ..pool.usual
        });
        let request = WorkerRequest {
            tag: self.tag.clone(),
            number: self.orders,
            size: size.unwrap_or_default(),
        };
        let mut link = Link::new(index, &engine, &request, now, Rc::clone(&hangup));
        link.wanted_bytes = wanted_bytes;
        self.links.insert(request.number, link);
        self.record(request.number, WorkerState::Requested, None);
        tokio::task::spawn_local(session::attend(client, engine, request, hangup));
    }

    /// The largest budget that a worker of `source` may have.
    fn budget_bytes_of(&self, source: &WorkerSource) -> u64 {
        let of_pool = source.engine.pool().map(|pool| default_budget_of(pool.largest_bytes));
        source.budget_bytes.or(of_pool).unwrap_or(u64::MAX)
    }

    fn update_coming_workers(&mut self, now: Duration) {
        let hopeful =
            self.sources.iter().filter(|source| !source.has_given_up(now, self.setup.silence));
        let budget_bytes = hopeful.map(|source| self.budget_bytes_of(source)).max().unwrap_or(0);
        let is_near = |link: &Link| {
            link.stage == LinkStage::Coming
                && self.sources[link.source].failures == 0
                && now < link.ordered + EXPECTED_WITHIN[0]
        };
        self.rules.coming_workers =
            ComingWorkers { budget_bytes, is_near: self.links.values().any(is_near) };
    }

    /// Releases the workers of pools that have nothing to do, or that can run none of the waiting
    /// commands.
    fn release_idle(&mut self, now: Duration) {
        let is_quiet = self.rules.waiting().len() == 0;
        let is_spare = |(id, worker): &(WorkerId, &crate::rules::Worker)| {
            let is_idle = worker.phase == WorkerPhase::Open
                && worker.commands() == 0
                && self.links[id].memory_bytes.is_some();
            is_idle
                && ((is_quiet && now >= worker.active + IDLE_AFTER)
                    || self.rules.is_outgrown(now, worker))
        };
        for id in Vec::from_iter(self.rules.workers().filter(is_spare).map(|(id, _)| id)) {
            self.rules.set_open(id, false);
            self.send(id, &FromClient::Stop);
        }
        // A job that still waits in the engine's queue is not needed either.
        let is_late = |link: &&Link| {
            link.stage == LinkStage::Coming
                && link.memory_bytes.is_some()
                && now >= link.ordered + IDLE_AFTER
        };
        self.links.values().filter(|_| is_quiet).filter(is_late).for_each(Link::hang_up);
    }

    /// Lets the workers of removed hosts finish their commands, and then end.
    fn release_removed(&mut self) {
        for (id, link) in &mut self.links {
            link.is_leaving |= self.sources[link.source].is_removed;
            match self.rules.worker(*id).map(|worker| worker.commands()) {
                _ if !link.is_leaving => {}
                None => link.hang_up(),
                Some(commands) => {
                    self.rules.set_open(*id, false);
                    link.outbox()
                        .filter(|_| commands == 0)
                        .inspect(|outbox| outbox.send(&FromClient::Stop));
                }
            }
        }
    }

    fn explain_waits(&mut self, now: Duration) {
        let mut messages = Vec::new();
        for link in self.links.values().filter(|link| link.stage == LinkStage::Coming) {
            let source = &mut self.sources[link.source];
            let waited = now.saturating_sub(link.ordered);
            // Use the carrier's message only after a longer wait, because the engine will soon give
            // a better reason.
            let of_carrier = link.words.back().filter(|_| {
                link.memory_bytes.is_some()
                    && link.progress.is_none()
                    && waited >= EXPECTED_WITHIN[0]
            });
            let reason = link.waits_for.as_ref().or(of_carrier);
            let kind = reason.map(|reason| {
                reason.replace(|c: char| !c.is_alphabetic(), "").chars().take(30).collect()
            });
            let kind: String = kind.unwrap_or_default();
            let is_new = !source.told.contains(&kind)
                && source.told.len() < REASONS_MAX
                && source.failures == 0;
            if is_new && waited >= EXPECTED_WITHIN[usize::from(reason.is_some())] {
                source.told.push(kind);
                messages.push(match reason {
                    Some(reason) => {
                        format!("waiting for a worker of {}: {reason}", source.engine.name())
                    }
                    None => {
                        format!("{} has not answered for {}", source.engine.name(), Elapsed(waited))
                    }
                });
            }
        }
        messages.into_iter().for_each(|message| self.say(message));
    }

    pub(super) fn on_arrival(&mut self, id: WorkerId, offer: Offer) {
        let link = &self.links[&id];
        let source = &mut self.sources[link.source];
        if link.memory_bytes.is_none() || offer.budget_bytes < link.wanted_bytes {
            source.budget_bytes = Some(offer.budget_bytes);
        }
        let is_back = source.problem.take().is_some() && link.memory_bytes.is_none();
        let message = is_back.then(|| format!("{} works again", link.name));
        self.record(id, WorkerState::Arrived, None);
        message.into_iter().for_each(|message| self.say(message));
        self.update_coming_workers(self.now());
    }

    /// Handles a worker that has ended or failed to start. `reason` is `None` if the client told it
    /// to end.
    pub(super) fn on_worker_ended(
        &mut self,
        id: WorkerId,
        reason: Option<String>,
        error: Option<&NoWorker>,
    ) {
        let now = self.now();
        let link = &self.links[&id];
        let source = &mut self.sources[link.source];
        let has_come = link.budget_bytes > 0;
        let is_preempted = reason.as_ref().is_some_and(|reason| reason.contains("PREEMPT"));
        let has_served =
            link.has_worked || (has_come && now >= link.ordered + SHORT_LIFE) || is_preempted;
        if has_served {
            source.note_success();
        }
        let Some(reason) = reason.filter(|_| !has_served) else { return };
        if let Some(NoWorker::TooLarge(_)) = error {
            // Several requests of the same size are refused together, so report each new size only
            // once.
            let message = format!("{}: {reason}", source.engine.name());
            let amount = reason.rsplit(',').next().unwrap_or_default();
            if source.lowered_to.replace(amount.to_owned()).as_deref() != Some(amount) {
                self.say(message);
            }
            return;
        }
        if source.failures == 0 {
            source.failing_since = now;
        }
        let pause_max = PAUSES[1].min(self.setup.silence / 2).max(PAUSES[0]);
        source.next_try = now + (PAUSES[0] * 2_u32.pow(source.failures.min(10))).min(pause_max);
        source.failures = source.failures.saturating_add(1);
        if let Some(NoWorker::Unfit { lacks_directory, .. }) = error {
            source.unfit = Some(*lacks_directory);
        }
        // A limit on the number of jobs refuses some workers, while others work.
        let has_others = self
            .links
            .iter()
            .any(|(other, it)| *other != id && it.source == link.source && it.is_attended());
        let is_new = source.problem.is_none()
            && !has_come
            && !(has_others && std::mem::replace(&mut source.is_limit_told, true));
        let what = if has_others { "cannot get another worker of" } else { "cannot use" };
        let message = format!("{what} {}: {reason}", source.engine.name());
        source.problem = Some(reason);
        if is_new {
            self.say(message);
        }
        self.update_coming_workers(now);
    }

    /// Tells all workers to end, and prints the names of the machines that never answered.
    pub(super) fn dismiss_all(&mut self) {
        let is_missed = |link: &&Link| {
            let source = &self.sources[link.source];
            link.stage == LinkStage::Coming
                && link.memory_bytes.is_none()
                && source.problem.is_none()
                && !source.has_worked
                && source.told.is_empty()
                && self.now() >= link.ordered + EXPECTED_WITHIN[1]
        };
        let missed = Vec::from_iter(
            self.links.values().filter(is_missed).map(|link| &*link.name).take(REASONS_MAX),
        )
        .join(", ");
        if !missed.is_empty() {
            self.say(format!("the run has ended before these machines answered: {missed}"));
        }
        for link in self.links.values() {
            link.outbox().map_or_else(|| link.hang_up(), |outbox| outbox.send(&FromClient::Stop));
        }
    }
}
