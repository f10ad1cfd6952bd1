//! The thread that leases tasks for the handlers, renews the leases, and records results.
//!
//! It has its own runtime, in which no handler runs, so leases are renewed even if handlers block
//! their threads. It receives everything as an [`LeaseEvent`], in batches, so a thousand results
//! can be one log entry. Its loop never waits for the disk or a server.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout_at;
use tripod_scheduler::{Drain, SubmitError, Task, TaskError, TaskId, TaskScheduler};

use super::attempt::Attempt;
use super::failure::Failure;
use super::handler_state::{FOR_ROOM, HandlerState, STARTS_WITHIN, StartDecision, TaskDemand};
use super::leased::{AttemptEnding, Leased, ReportedAttempt};
use super::report::{self, Reports};
use super::scheduled::{Occupant, PlaceContext, SchedulerPlace};
use super::source::TaskSource;
use super::vacancies::{CheckResult, Vacancies};
use crate::command::Claim;
use crate::error::QueueError;
use crate::queue::DurableQueue;
use crate::shared::Change;
use crate::task::TaskState;
use late::LeaseOrigin;

mod late;

/// The maximum number of events to process before writing the results.
const EVENTS_MAX: usize = 1024;

/// Once the collected results have this size, they are written at once, so that one log entry does
/// not grow too large.
const RESULTS_BYTES_MAX: usize = 8 << 20;

/// The longest time between two renewals at a server. It is short, because the server reports
/// cancelled tasks in its answers to renewals.
const SERVER_RENEWAL_MAX: Duration = Duration::from_secs(1);

/// How long closing waits for the answers of a server. Then it gives up with a warning, and the
/// unreported tasks run again after their leases expire.
const SERVER_CLOSE_MAX: Duration = Duration::from_secs(5);

/// The maximum sleep while no task is leased.
const PATIENCE_MAX: Duration = Duration::from_secs(3_600);

pub(super) type HandlerFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, Failure>> + Send>>;

/// A handler with its options.
pub(super) struct Handler {
    /// The name of the handler: `QUEUE`, or `QUEUE/KIND` if it has a kind.
    pub(super) name: Arc<str>,
    pub(super) queue: Arc<str>,
    pub(super) kind: Option<Arc<str>>,
    pub(super) run: Box<dyn Fn(Attempt) -> HandlerFuture + Send + Sync>,
    pub(super) concurrency: u32,
    pub(super) memory_bytes: u64,
    pub(super) cancel_grace: Duration,
    pub(super) lease: Duration,
}

impl Handler {
    fn takes(&self, lease: &Leased) -> bool {
        self.queue == lease.task.queue
            && self.kind.as_ref().is_none_or(|kind| *kind == lease.task.kind)
    }
}

/// An event for the lease thread.
pub(super) enum LeaseEvent {
    Register(Arc<Handler>),
    /// The answer to the lease request with this number. With `FOR_ROOM`, it says that the
    /// scheduler has room again.
    Leased(u64, Vec<Leased>),
    /// Wakes the thread, since it may lease more: a handler has no unstarted tasks left, or the
    /// scheduler has started a vacant place.
    Room,
    /// An attempt is over, but its task keeps its slot and its memory in the scheduler until the
    /// sender is dropped.
    Leaving(TaskId, oneshot::Sender<()>),
    Ended(TaskId, Result<Measured, TaskError>),
    /// The answer to a check for the [`Vacancies`] of this handler.
    Checked(Arc<str>, Vec<Leased>, LeaseOrigin, CheckResult),
    /// Tasks that have not started are back in their queue.
    Declined,
    /// These leases were lost, or their tasks cancelled.
    Stop(Vec<(TaskId, Claim)>),
    /// A leased task was cancelled, or such an event may have been missed.
    Cancelled,
    /// A write has completed or failed.
    Written,
    /// Lease no more tasks, and end the leased ones as the `Drain` says.
    Drain(Drain, oneshot::Sender<()>),
    /// The scheduler has ended: write the results, then end.
    Close(oneshot::Sender<()>),
    /// All handles are gone.
    Abandon,
}

pub(super) type LeaseEventSender = mpsc::UnboundedSender<LeaseEvent>;

/// How an attempt has ended, and the peak of its heap in bytes if that is counted.
pub(super) type Measured = (AttemptEnding, Option<u64>);

/// A leased task that was submitted to the scheduler.
struct Held {
    claim: Claim,
    place: SchedulerPlace,
    origin: LeaseOrigin,
    /// The time at which the task returns to its queue if it has not started by then.
    late_at: Instant,
    start: Arc<StartDecision>,
    /// The task was lost or cancelled, and the attempt was notified.
    is_told: bool,
}

/// Results to write.
#[derive(Default)]
struct PendingResults {
    done: Vec<(ReportedAttempt, Vec<u8>)>,
    done_bytes: usize,
    given_back: Vec<Claim>,
    /// The tasks to return to their queue without having started.
    declined: Vec<Claim>,
    failed: Vec<(ReportedAttempt, Failure)>,
}

impl PendingResults {
    /// Returns an unfinished task to its queue, unless it has begun its only attempt. The queue
    /// will not start a task again that was cancelled or lost.
    fn interrupt(&mut self, ended: ReportedAttempt, held: &Held) {
        if held.start.is_final() && !held.is_told {
            let failure = Failure::new("it was stopped with its worker, and has only one attempt");
            self.failed.push((ended, failure));
        } else if held.start.is_given_back() {
            self.declined.push(ended.claim);
        } else {
            self.given_back.push(ended.claim);
        }
    }
}

pub(super) struct LeaseWorker {
    source: TaskSource,
    scheduler: TaskScheduler,
    events: LeaseEventSender,
    place_context: Arc<PlaceContext>,
    stations: BTreeMap<Arc<str>, HandlerState>,
    /// The leased tasks, by their IDs in the scheduler.
    held: BTreeMap<TaskId, Held>,
    /// The earliest time at which a task in `held` may have waited too long in the scheduler.
    late_at: Option<Instant>,
    /// How many writes are returning tasks that have not started.
    declining: usize,
    renew_at: Instant,
    requests: u64,
    /// When to retry a lease request that was put off because leased tasks of its queue are about
    /// to start.
    ask_at: Option<Instant>,
    /// Leased tasks may have been cancelled, so check them.
    is_cancelled_sought: bool,
    ends: PendingResults,
    reports: Reports,
    /// The number of pending writes, including requests for the tasks of a server.
    writing: usize,
    drain: Option<Drain>,
    is_closing: bool,
    /// When closing stops waiting for a server.
    close_by: Option<Instant>,
    closed: Vec<oneshot::Sender<()>>,
}

impl LeaseWorker {
    pub(super) fn new(
        source: TaskSource,
        scheduler: TaskScheduler,
        events: LeaseEventSender,
    ) -> Self {
        Self {
            place_context: PlaceContext::new(source.clone(), events.clone()),
            source,
            scheduler,
            events,
            stations: BTreeMap::new(),
            held: BTreeMap::new(),
            late_at: None,
            declining: 0,
            renew_at: Instant::now(),
            requests: FOR_ROOM,
            ask_at: None,
            is_cancelled_sought: false,
            ends: PendingResults::default(),
            reports: Reports::default(),
            writing: 0,
            drain: None,
            is_closing: false,
            close_by: None,
            closed: Vec::new(),
        }
    }

    /// Runs until it is told to close; returns the channels to notify when its runtime has ended.
    pub(super) async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<LeaseEvent>,
    ) -> Vec<oneshot::Sender<()>> {
        if let Some(queue) = self.source.local() {
            tokio::spawn(listen(queue.changes(), self.events.clone()));
            if let Err(error) = queue.abandon(queue.own_worker()).await {
                tracing::warn!(%error, "cannot end the leases of the previous process; its tasks run again after they expire");
            }
        }
        let mut events = Vec::new();
        let mut check_at = None;
        while !self.is_closing || !self.held.is_empty() || self.writing > 0 {
            if self.close_by.is_some_and(|deadline| deadline <= Instant::now()) {
                tracing::warn!(
                    "the server does not answer; unreported tasks run again after their leases expire"
                );
                break;
            }
            let until =
                if self.held.is_empty() { Instant::now() + PATIENCE_MAX } else { self.renew_at };
            let until = [self.close_by, self.ask_at.take(), self.late_at, check_at]
                .into_iter()
                .flatten()
                .fold(until, Instant::min);
            // On timeout there are no events.
            let _ = timeout_at(until.into(), inbox.recv_many(&mut events, EVENTS_MAX)).await;
            events.drain(..).for_each(|event| self.handle(event));
            if std::mem::take(&mut self.is_cancelled_sought) {
                self.stop_cancelled();
            }
            if !self.held.is_empty() && self.renew_at <= Instant::now() {
                self.renew();
            }
            self.decline_late(Instant::now());
            self.write_ends();
            check_at = self.check_vacancies(Instant::now());
            self.take_more();
        }
        self.closed
    }

    fn handle(&mut self, event: LeaseEvent) {
        match event {
            LeaseEvent::Register(handler) => match self.stations.get_mut(&handler.name) {
                Some(handler_state) => handler_state.handler = handler,
                None => {
                    let name = Arc::clone(&handler.name);
                    let vacancies = Vacancies::new(self.scheduler.clone());
                    self.stations
                        .insert(name, HandlerState::new(handler, vacancies, self.events.clone()));
                }
            },
            LeaseEvent::Leased(number, leases) => self.on_leased(number, leases),
            LeaseEvent::Room => {}
            LeaseEvent::Leaving(id, hold) => self.keep_place_after(id, hold),
            LeaseEvent::Ended(id, end) => self.end(id, end),
            LeaseEvent::Checked(name, leases, origin, found) => {
                self.on_checked(&name, leases, origin, found)
            }
            LeaseEvent::Declined => self.declining -= 1,
            LeaseEvent::Stop(lost) => lost.into_iter().for_each(|(id, claim)| self.tell(id, claim)),
            LeaseEvent::Cancelled => self.is_cancelled_sought = true,
            LeaseEvent::Written => self.writing -= 1,
            LeaseEvent::Drain(drain, reply) => {
                self.drain(drain);
                // The receiver may be gone.
                let _ = reply.send(());
            }
            LeaseEvent::Close(reply) => {
                self.closed.push(reply);
                self.close(false);
            }
            LeaseEvent::Abandon => {
                self.drain(Drain::Now);
                self.close(true);
            }
        }
    }

    /// Requests as many tasks as can start soon.
    fn take_more(&mut self) {
        if self.drain.is_some() {
            return;
        }
        let asking = self.stations.values().filter(|state| state.wants_tasks());
        for queue in BTreeSet::from_iter(asking.map(|state| Arc::clone(&state.handler.queue))) {
            self.ask(&queue);
        }
    }

    fn ask(&mut self, queue: &Arc<str>) {
        let kinds = self.stations.values().filter(|it| it.handler.queue == *queue).count();
        let all = self
            .stations
            .values_mut()
            .filter(|it| it.handler.queue == *queue && it.waits != Some(FOR_ROOM));
        let (crowded, free): (Vec<_>, Vec<_>) = all.partition(|state| state.is_crowded());
        if crowded.iter().any(|state| state.vacancies.are_for_any_kind()) {
            return;
        }
        if crowded.iter().any(|state| state.has_leased_within(STARTS_WITHIN)) {
            return self.ask_at = Some(Instant::now() + STARTS_WITHIN);
        }
        let Some(wanted) = TaskDemand::of(&free, free.len() == kinds) else { return };
        self.requests += 1;
        let source = self.source.clone();
        let events = self.events.clone();
        let number = self.requests;
        // A request to a server is never aborted, since each task in an unread answer would lose an
        // attempt.
        let is_abortable = source.local().is_some();
        self.writing += usize::from(!is_abortable);
        // Wait for pending reports before asking a server, so that it sees those tasks as ended. A
        // local queue gets reports and requests in order anyway, and short tasks would lose too
        // much time by waiting.
        let follows_reports = !is_abortable && free.iter().all(|state| state.ahead() == 0);
        let reported = follows_reports.then(|| self.reports.arrival());
        let asked = tokio::spawn(async move {
            if let Some(reported) = reported {
                reported.await;
            }
            if let Some(leases) = source.lease(wanted).await {
                tell(&events, LeaseEvent::Leased(number, leases));
            }
            if !is_abortable {
                tell(&events, LeaseEvent::Written);
            }
        });
        // The new request replaces the earlier request for this queue.
        let all = crowded
            .into_iter()
            .map(|it| (it, None))
            .chain(free.into_iter().map(|it| (it, Some(number))));
        for (state, waits) in all {
            state.request.take().inspect(|earlier| earlier.abort());
            (state.waits, state.request) =
                (waits, (is_abortable && waits.is_some()).then(|| asked.abort_handle()));
        }
    }

    fn on_leased(&mut self, number: u64, leases: Vec<Leased>) {
        for state in self.stations.values_mut().filter(|state| state.waits == Some(number)) {
            (state.waits, state.request) = (None, None);
        }
        self.start_all(leases, LeaseOrigin::Request(number));
    }

    fn start_all(&mut self, leases: Vec<Leased>, origin: LeaseOrigin) {
        // Decline tasks from a request that was sent before earlier tasks were returned, so that
        // they do not overtake those tasks.
        let accepts = |state: &HandlerState| match origin {
            LeaseOrigin::Request(number) => number > state.declined_after && !state.is_overfull(),
            LeaseOrigin::Look | LeaseOrigin::Turn => true,
        };
        // A task may have been cancelled while it was being leased.
        self.is_cancelled_sought |= !leases.is_empty();
        for lease in leases {
            match self.stations.values().find(|state| state.handler.takes(&lease)) {
                Some(state) if self.drain.is_none() && accepts(state) => {
                    let name = Arc::clone(&state.handler.name);
                    self.start(&name, lease, origin);
                }
                _ => self.ends.declined.push(lease.claim),
            }
        }
    }

    /// Submits a leased task to the scheduler, with its own options.
    fn start(&mut self, name: &Arc<str>, lease: Leased, origin: LeaseOrigin) {
        let Some(handler_state) = self.stations.get_mut(name) else { return };
        let claim = lease.claim;
        let priority = lease.task.priority;
        let start = handler_state.add(priority);
        let handler = Arc::clone(&handler_state.handler);
        let patience = late::patience(lease.task.timeout);
        let occupant = Occupant::new(lease, Arc::clone(&start));
        let (place, patience) =
            match handler_state.vacancies.take(|place| place.suits(&handler, &occupant)) {
                Some(place) => (Ok(place.fill(occupant)), STARTS_WITHIN),
                None => (
                    SchedulerPlace::submit(
                        &self.scheduler,
                        handler,
                        &self.place_context,
                        (claim.task, priority),
                        Some(occupant),
                    ),
                    patience,
                ),
            };
        match place {
            Ok(place) => {
                if self.held.is_empty() {
                    self.renew_at = Instant::now() + self.renewal_interval();
                }
                let late_at = Instant::now() + patience;
                self.late_at = Some(self.late_at.map_or(late_at, |at| at.min(late_at)));
                self.held.insert(
                    place.id,
                    Held { claim, place, origin, late_at, start, is_told: false },
                );
            }
            Err(error) => {
                handler_state.remove(&start);
                self.refused(name, claim, error);
            }
        }
    }

    fn refused(&mut self, name: &Arc<str>, claim: Claim, error: SubmitError) {
        match error {
            SubmitError::QueueFull { .. } => {
                self.ends.declined.push(claim);
                self.wait_for_room(name);
            }
            SubmitError::ShuttingDown => {
                self.ends.declined.push(claim);
                self.drain(Drain::FinishRunning);
            }
            error => self
                .ends
                .failed
                .push((ReportedAttempt { claim, heap_peak_bytes: None }, error.into())),
        }
    }

    /// Requests no tasks for a handler until the scheduler has room.
    fn wait_for_room(&mut self, name: &Arc<str>) {
        let Some(handler_state) = self.stations.get_mut(name) else { return };
        if handler_state.waits.is_none() {
            handler_state.waits = Some(FOR_ROOM);
            let scheduler = self.scheduler.clone();
            let events = self.events.clone();
            let waits = tokio::spawn(async move {
                if scheduler.submit_when_free(Task::new(async {})).await.is_ok() {
                    tell(&events, LeaseEvent::Leased(FOR_ROOM, Vec::new()));
                }
            });
            handler_state.request = Some(waits.abort_handle());
        }
    }

    /// Stops tracking an attempt that the scheduler has ended, and arranges for its outcome to be
    /// reported to the queue: the task has succeeded, has failed, waits, or is returned. If `id`
    /// held no attempt, only forgets that place in the scheduler.
    fn end(&mut self, id: TaskId, end: Result<Measured, TaskError>) {
        let Some(held) = self.held.remove(&id) else {
            return self.stations.values_mut().for_each(|state| state.vacancies.forget(id));
        };
        let claim = held.claim;
        let is_given_back = held.start.is_given_back();
        if let Some(handler_state) = self.stations.get_mut(&held.place.handler.name) {
            handler_state.remove(&held.start);
        }
        let ended = ReportedAttempt {
            claim,
            heap_peak_bytes: end.as_ref().ok().and_then(|(_, bytes)| *bytes),
        };
        match end.map(|(ending, _)| ending) {
            _ if is_given_back => self.ends.declined.push(claim),
            Ok(AttemptEnding::Done(result)) => {
                self.ends.done_bytes += result.len();
                self.ends.done.push((ended, result));
                if self.ends.done_bytes >= RESULTS_BYTES_MAX {
                    self.write_ends();
                }
            }
            Ok(AttemptEnding::Waits(wait)) => {
                self.report(report::suspend(self.source.clone(), ended, wait))
            }
            Ok(AttemptEnding::GivenBack) => self.ends.interrupt(ended, &held),
            Ok(AttemptEnding::Failed(failure)) => self.ends.failed.push((ended, failure)),
            Err(TaskError::Cancelled) if held.is_told || self.drain.is_some() => {
                self.ends.interrupt(ended, &held);
            }
            Err(error) => self.ends.failed.push((ended, error.into())),
        }
    }

    fn write_ends(&mut self) {
        let PendingResults { done, given_back, declined, failed, .. } =
            std::mem::take(&mut self.ends);
        if !done.is_empty() {
            self.report(report::complete(self.source.clone(), done));
        }
        if !given_back.is_empty() {
            let source = self.source.clone();
            self.write(async move { source.release(&given_back, false).await });
        }
        if !declined.is_empty() {
            let source = self.source.clone();
            let events = self.events.clone();
            self.declining += 1;
            self.write(async move {
                let released = source.release(&declined, true).await;
                tell(&events, LeaseEvent::Declined);
                released
            });
        }
        for (ended, failure) in failed {
            let source = self.source.clone();
            self.report(async move { source.fail(ended, &failure).await });
        }
    }

    fn report(&mut self, report: impl Future<Output = Result<(), QueueError>> + Send + 'static) {
        let on_its_way = self.reports.add();
        self.write(async move {
            let _on_its_way = on_its_way;
            report.await
        });
    }

    /// Starts a write without waiting for it.
    fn write(&mut self, write: impl Future<Output = Result<(), QueueError>> + Send + 'static) {
        self.writing += 1;
        let events = self.events.clone();
        tokio::spawn(async move {
            match write.await {
                // The lease was already lost; its new holder reports the result.
                Ok(()) | Err(QueueError::Refused(_)) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot record finished tasks; they will run again")
                }
            }
            tell(&events, LeaseEvent::Written);
        });
    }

    /// A third of the shortest lease, so that one renewal may be late.
    fn renewal_interval(&self) -> Duration {
        let leases = self.stations.values().map(|handler_state| handler_state.handler.lease);
        let interval = leases.min().unwrap_or(PATIENCE_MAX) / 3;
        if self.source.local().is_some() { interval } else { interval.min(SERVER_RENEWAL_MAX) }
    }

    fn renew(&mut self) {
        self.renew_at = Instant::now() + self.renewal_interval();
        let mut by_handler: BTreeMap<&Arc<str>, (Vec<TaskId>, Vec<Claim>)> = BTreeMap::new();
        for (id, held) in &self.held {
            by_handler.entry(&held.place.handler.name).or_default().extend([(*id, held.claim)]);
        }
        for (name, (ids, claims)) in by_handler {
            let Some(handler_state) = self.stations.get(name) else { continue };
            let source = self.source.clone();
            let lease = handler_state.handler.lease;
            let events = self.events.clone();
            tokio::spawn(async move {
                match source.renew(&claims, lease).await {
                    Ok(answers) => {
                        let answers = ids.into_iter().zip(claims).zip(answers);
                        let lost = answers.filter(|(_, goes_on)| !goes_on);
                        let lost = lost.map(|(held, _)| held).collect();
                        tell(&events, LeaseEvent::Stop(lost));
                    }
                    Err(error) => tracing::warn!(%error, "cannot renew leases"),
                }
            });
        }
    }

    /// Cancels the attempt of `claim` in the scheduler.
    fn tell(&mut self, id: TaskId, claim: Claim) {
        // Compare the claim, since the place in the scheduler may hold another task by now.
        if let Some(held) = self.held.get_mut(&id).filter(|held| held.claim == claim) {
            held.is_told = true;
            self.scheduler.cancel(id);
        }
    }

    fn stop_cancelled(&mut self) {
        let Some(queue) = self.source.local() else { return };
        let cancelled: Vec<_> = queue.look(|table| {
            let is_stopping =
                |task| table.state_of(task).is_some_and(|(_, state)| state == TaskState::Stopping);
            let claims = self.held.iter().map(|(id, held)| (*id, held.claim));
            claims.filter(|(_, claim)| is_stopping(claim.task)).collect()
        });
        cancelled.into_iter().for_each(|(id, claim)| self.tell(id, claim));
    }

    /// Requests no more tasks, and handles the leased ones as `drain` says.
    fn drain(&mut self, drain: Drain) {
        let drain = self.drain.map_or(drain, |before| before.max(drain));
        self.drain = Some(drain);
        for handler_state in self.stations.values_mut() {
            handler_state.vacancies.truncate(0);
            // Aborting a request releases the leases that are still on their way.
            handler_state.request.take().inspect(|request| request.abort());
        }
        // The aborted leases have been released by the time the queue answers this later, empty
        // request. Closing the queue earlier would leave them leased.
        if let Some(queue) = self.source.local().cloned() {
            self.write(async move { queue.release(&[]).await.map(drop) });
        }
        for held in self.held.values() {
            let is_unstarted = drain > Drain::Finish && held.start.give_back();
            if is_unstarted || drain == Drain::Now {
                self.scheduler.cancel(held.place.id);
            }
        }
    }

    /// Makes the lease thread end as soon as all results are written. Attempts that the scheduler
    /// could not end go back to the queue; with `all`, every attempt does.
    fn close(&mut self, all: bool) {
        self.is_closing = true;
        if self.source.local().is_none_or(DurableQueue::is_member) {
            self.close_by.get_or_insert(Instant::now() + SERVER_CLOSE_MAX);
        }
        let scheduler = &self.scheduler;
        let given_up = self.held.extract_if(.., |_, held| {
            all || scheduler.status(held.place.id).is_some_and(|status| !status.is_final())
        });
        for (_, held) in given_up {
            // This keeps the task from running, even if the scheduler's shutdown report hands it
            // out.
            held.start.give_back();
            self.ends
                .interrupt(ReportedAttempt { claim: held.claim, heap_peak_bytes: None }, &held);
        }
    }
}

/// Notifies the lease thread of cancelled tasks.
async fn listen(mut changes: broadcast::Receiver<Change>, events: LeaseEventSender) {
    loop {
        match changes.recv().await {
            Ok(change) if change.state == TaskState::Stopping => {
                tell(&events, LeaseEvent::Cancelled)
            }
            Ok(_) => {}
            Err(RecvError::Lagged(_)) => tell(&events, LeaseEvent::Cancelled),
            Err(RecvError::Closed) => return,
        }
    }
}

/// Sends an event to the lease thread, which may have ended.
pub(super) fn tell(events: &LeaseEventSender, event: LeaseEvent) {
    let _ = events.send(event);
}
