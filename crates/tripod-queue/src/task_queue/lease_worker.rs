//! The thread that leases tasks for the handlers, renews the leases, and records results.
//!
//! It has its own runtime, in which no handler runs, so leases are renewed even if handlers block
//! their threads. It receives everything as an [`Event`], in batches, so a thousand results can be
//! one log entry. It never waits for the disk or a server itself.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tripod_scheduler::{Drain, SubmitError, Task, TaskError, TaskScheduler};

use super::attempt::Attempt;
use super::failure::Failure;
use super::handler_state::{FOR_ROOM, HandlerState, STARTS_WITHIN, Start, Wanted};
use super::leased::{Ended, Ending, Leased};
use super::report;
use super::scheduled::{Occupant, Place, VACANT_FOR};
use super::source::{Source, WORKER};
use crate::command::Claim;
use crate::engine::Change;
use crate::error::QueueError;
use crate::task::{TaskId, TaskState};

/// The maximum number of events to process before writing the results.
const EVENTS_MAX: usize = 1024;

/// The maximum size of the results in one entry, unless a single one is larger.
const RESULTS_BYTES_MAX: usize = 8 << 20;

/// The longest time between two renewals at a server, whose answers tell of cancelled tasks.
const SERVER_RENEWAL_MAX: Duration = Duration::from_secs(1);

/// How long closing waits for the answers of a server.
const SERVER_CLOSE_MAX: Duration = Duration::from_secs(5);

/// The maximum sleep while no task is leased.
const PATIENCE_MAX: Duration = Duration::from_secs(3_600);

pub(super) type Work = Pin<Box<dyn Future<Output = Result<Vec<u8>, Failure>> + Send>>;

/// A handler with its options.
pub(super) struct Handler {
    /// Its queue, and its kind if it has one.
    pub(super) name: Arc<str>,
    pub(super) queue: Arc<str>,
    pub(super) kind: Option<Arc<str>>,
    pub(super) run: Box<dyn Fn(Attempt) -> Work + Send + Sync>,
    pub(super) concurrency: u32,
    pub(super) memory_bytes: u64,
    pub(super) cancel_grace: Duration,
    pub(super) lease: Duration,
}

/// An event for the lease thread.
pub(super) enum Event {
    Register(Arc<Handler>),
    /// The answer to the request with this number.
    Leased(u64, Vec<Leased>),
    /// The scheduler has room again.
    Room,
    Ended(Key, Result<Measured, TaskError>),
    /// Unless this task has started, it goes back, since its time limit is running.
    Late(Key, Place),
    /// These leases were lost, or their tasks cancelled.
    Stop(Vec<Key>),
    /// A leased task was cancelled, or such an event may have been missed.
    Cancelled,
    /// A write has completed or failed.
    Written,
    /// Lease no more tasks, and end the present ones.
    Drain(Drain, oneshot::Sender<()>),
    /// The scheduler has ended: write the results, then end.
    Close(oneshot::Sender<()>),
    /// All handles are gone.
    Abandon,
}

pub(super) type Events = mpsc::UnboundedSender<Event>;

/// A task and the token of its lease. The same task may be leased again while an old attempt is
/// still stopping.
pub(super) type Key = (TaskId, u64);

/// How an attempt has ended, and the peak of its heap in bytes if that is counted.
pub(super) type Measured = (Ending, Option<u64>);

/// A leased task that was submitted to the scheduler.
struct Held {
    handler: Arc<str>,
    scheduled: tripod_scheduler::TaskId,
    start: Arc<Start>,
    /// The task was lost or cancelled, and the attempt was notified.
    is_told: bool,
}

/// Results to write.
#[derive(Default)]
struct PendingResults {
    done: Vec<(Ended, Vec<u8>)>,
    done_bytes: usize,
    given_back: Vec<Claim>,
    failed: Vec<(Ended, Failure)>,
}

pub(super) struct LeaseWorker {
    source: Source,
    scheduler: TaskScheduler,
    events: Events,
    stations: BTreeMap<Arc<str>, HandlerState>,
    held: BTreeMap<Key, Held>,
    /// The places of tasks that were late, and until when they are kept.
    vacant: Vec<(Instant, Place)>,
    renew_at: Instant,
    requests: u64,
    /// When to look again at a queue whose tasks are about to start.
    ask_at: Option<Instant>,
    /// Leased tasks may have been cancelled, so check them.
    is_cancelled_sought: bool,
    ends: PendingResults,
    /// The number of pending writes, including requests for the tasks of a server.
    writing: usize,
    drain: Option<Drain>,
    is_closing: bool,
    /// When closing stops waiting for a server.
    close_by: Option<Instant>,
    closed: Vec<oneshot::Sender<()>>,
}

impl LeaseWorker {
    pub(super) fn new(source: Source, scheduler: TaskScheduler, events: Events) -> Self {
        Self {
            source,
            scheduler,
            events,
            stations: BTreeMap::new(),
            held: BTreeMap::new(),
            vacant: Vec::new(),
            renew_at: Instant::now(),
            requests: FOR_ROOM,
            ask_at: None,
            is_cancelled_sought: false,
            ends: PendingResults::default(),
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
        mut inbox: mpsc::UnboundedReceiver<Event>,
    ) -> Vec<oneshot::Sender<()>> {
        if let Some(queue) = self.source.local() {
            tokio::spawn(listen(queue.changes(), self.events.clone()));
            if let Err(error) = queue.abandon(WORKER).await {
                tracing::warn!(%error, "cannot end the leases of the previous process; its tasks run again after they expire");
            }
        }
        let mut events = Vec::new();
        while !self.is_closing || !self.held.is_empty() || self.writing > 0 {
            if self.close_by.is_some_and(|deadline| deadline <= Instant::now()) {
                tracing::warn!(
                    "the server does not answer; unreported tasks run again after their leases expire"
                );
                break;
            }
            let until =
                if self.held.is_empty() { Instant::now() + PATIENCE_MAX } else { self.renew_at };
            let until =
                [self.close_by, self.ask_at.take(), self.vacant.first().map(|(until, _)| *until)]
                    .into_iter()
                    .flatten()
                    .fold(until, Instant::min);
            // On timeout there are no events.
            let _ = timeout_at(until, inbox.recv_many(&mut events, EVENTS_MAX)).await;
            events.drain(..).for_each(|event| self.handle(event));
            if std::mem::take(&mut self.is_cancelled_sought) {
                self.stop_cancelled();
            }
            if !self.held.is_empty() && self.renew_at <= Instant::now() {
                self.renew();
            }
            self.cancel_vacant();
            self.write_ends();
            self.take_more();
        }
        self.closed
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Register(handler) => match self.stations.get_mut(&handler.name) {
                Some(handler_state) => handler_state.handler = handler,
                None => {
                    let name = Arc::clone(&handler.name);
                    self.stations.insert(name, HandlerState::new(handler, self.events.clone()));
                }
            },
            Event::Leased(number, leases) => self.start_all(number, leases),
            Event::Room => {}
            Event::Ended(key, end) => self.end(key, end),
            Event::Late(key, place) => {
                if self.held.get(&key).is_some_and(|held| !held.is_told) && place.vacate() {
                    self.end(key, Ok((Ending::GivenBack, None)));
                    self.vacant.push((Instant::now() + VACANT_FOR, place));
                } else {
                    self.watch(key, place, None);
                }
            }
            Event::Stop(keys) => keys.into_iter().for_each(|key| self.tell(key)),
            Event::Cancelled => self.is_cancelled_sought = true,
            Event::Written => self.writing -= 1,
            Event::Drain(drain, reply) => {
                self.drain(drain);
                // The receiver may be gone.
                let _ = reply.send(());
            }
            Event::Close(reply) => {
                self.closed.push(reply);
                self.close(false);
            }
            Event::Abandon => {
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
        if crowded.iter().any(|state| state.has_leased_within(STARTS_WITHIN)) {
            return self.ask_at = Some(Instant::now() + STARTS_WITHIN);
        }
        let Some(wanted) = Wanted::of(&free, free.len() == kinds) else { return };
        self.requests += 1;
        let (source, events, number) = (self.source.clone(), self.events.clone(), self.requests);
        // Tasks in an answer of a server that nobody reads would each lose an attempt.
        let is_abortable = source.local().is_some();
        self.writing += usize::from(!is_abortable);
        let asked = tokio::spawn(async move {
            if let Some(leases) = source.lease(wanted).await {
                tell(&events, Event::Leased(number, leases));
            }
            if !is_abortable {
                tell(&events, Event::Written);
            }
        });
        // It replaces the earlier request of this queue.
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

    fn start_all(&mut self, number: u64, leases: Vec<Leased>) {
        for state in self.stations.values_mut().filter(|state| state.waits == Some(number)) {
            (state.waits, state.request) = (None, None);
        }
        // A task may have been cancelled while it was being leased.
        self.is_cancelled_sought |= !leases.is_empty();
        for lease in leases {
            let takes = |Handler { queue, kind, .. }: &Handler| {
                *queue == lease.task.queue
                    && kind.as_ref().is_none_or(|kind| *kind == lease.task.kind)
            };
            match self.stations.values_mut().find(|state| takes(&state.handler)) {
                Some(state) if self.drain.is_none() && !state.is_overfull() => {
                    let name = Arc::clone(&state.handler.name);
                    self.start(&name, lease);
                }
                _ => self.ends.given_back.push(lease.claim),
            }
        }
    }

    /// Submits a leased task to the scheduler, with its own options.
    fn start(&mut self, name: &Arc<str>, lease: Leased) {
        let Some(handler_state) = self.stations.get_mut(name) else { return };
        let (claim, start) = (lease.claim, handler_state.add());
        let (handler, key) = (Arc::clone(&handler_state.handler), (claim.task, claim.token));
        let patience = lease.task.timeout.map(|timeout| (timeout / 4).max(STARTS_WITHIN));
        let occupant = Occupant::new(lease, Arc::clone(&start));
        let place = match self.vacant.iter().position(|(_, place)| place.suits(&handler, &occupant))
        {
            Some(index) => Ok(self.vacant.remove(index).1.fill(occupant)),
            None => Place::submit(&self.scheduler, handler, self.source.clone(), occupant),
        };
        match place {
            Ok(place) => {
                if self.held.is_empty() {
                    self.renew_at = Instant::now() + self.renewal_interval();
                }
                let (handler, scheduled) = (Arc::clone(name), place.handle.id());
                self.held.insert(key, Held { handler, scheduled, start, is_told: false });
                self.watch(key, place, patience);
            }
            Err(error) => {
                handler_state.remove(&start);
                self.refused(name, claim, error);
            }
        }
    }

    fn watch(&self, key: Key, mut place: Place, patience: Option<Duration>) {
        let events = self.events.clone();
        tokio::spawn(async move {
            let end = match patience {
                Some(patience) => tokio::time::timeout(patience, &mut place.handle).await.ok(),
                None => Some((&mut place.handle).await),
            };
            tell(&events, end.map_or(Event::Late(key, place), |end| Event::Ended(key, end)));
        });
    }

    fn cancel_vacant(&mut self) {
        let is_over = |until: Instant| self.drain.is_some() || until <= Instant::now();
        for (_, place) in self.vacant.extract_if(.., |(until, _)| is_over(*until)) {
            self.scheduler.cancel(place.handle.id());
        }
    }

    fn refused(&mut self, name: &Arc<str>, claim: Claim, error: SubmitError) {
        match error {
            SubmitError::QueueFull { .. } => {
                self.ends.given_back.push(claim);
                self.wait_for_room(name);
            }
            SubmitError::ShuttingDown => {
                self.ends.given_back.push(claim);
                self.drain(Drain::FinishRunning);
            }
            error => self.ends.failed.push((Ended { claim, heap_peak_bytes: None }, error.into())),
        }
    }

    /// Requests no tasks for a handler until the scheduler has room.
    fn wait_for_room(&mut self, name: &Arc<str>) {
        let Some(handler_state) = self.stations.get_mut(name) else { return };
        if handler_state.waits.is_none() {
            handler_state.waits = Some(FOR_ROOM);
            let (scheduler, events) = (self.scheduler.clone(), self.events.clone());
            let waits = tokio::spawn(async move {
                if scheduler.submit_when_free(Task::new(async {})).await.is_ok() {
                    tell(&events, Event::Leased(FOR_ROOM, Vec::new()));
                }
            });
            handler_state.request = Some(waits.abort_handle());
        }
    }

    /// Records how an attempt has ended.
    fn end(&mut self, key: Key, end: Result<Measured, TaskError>) {
        // The task may have been returned before.
        let Some(held) = self.held.remove(&key) else { return };
        let is_given_back = held.start.is_given_back();
        if let Some(handler_state) = self.stations.get_mut(&held.handler) {
            handler_state.remove(&held.start);
        }
        let claim = Claim { task: key.0, token: key.1 };
        let ended =
            Ended { claim, heap_peak_bytes: end.as_ref().ok().and_then(|(_, bytes)| *bytes) };
        match end.map(|(ending, _)| ending) {
            _ if is_given_back => self.ends.given_back.push(claim),
            Ok(Ending::Done(result)) => {
                self.ends.done_bytes += result.len();
                self.ends.done.push((ended, result));
                if self.ends.done_bytes >= RESULTS_BYTES_MAX {
                    self.write_ends();
                }
            }
            Ok(Ending::Waits(wait)) => {
                self.write(report::suspend(self.source.clone(), ended, wait))
            }
            Ok(Ending::GivenBack) => self.ends.given_back.push(claim),
            Ok(Ending::Failed(failure)) => self.ends.failed.push((ended, failure)),
            Err(TaskError::Cancelled) if held.is_told || self.drain.is_some() => {
                self.ends.given_back.push(claim);
            }
            Err(error) => self.ends.failed.push((ended, error.into())),
        }
    }

    fn write_ends(&mut self) {
        let PendingResults { done, given_back, failed, .. } = std::mem::take(&mut self.ends);
        if !done.is_empty() {
            self.write(report::complete(self.source.clone(), done));
        }
        if !given_back.is_empty() {
            let source = self.source.clone();
            self.write(async move { source.release(&given_back).await });
        }
        for (ended, failure) in failed {
            let source = self.source.clone();
            self.write(async move { source.fail(ended, &failure).await });
        }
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
            tell(&events, Event::Written);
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
        let mut by_handler: BTreeMap<&Arc<str>, Vec<Claim>> = BTreeMap::new();
        for ((task, token), held) in &self.held {
            let claim = Claim { task: *task, token: *token };
            by_handler.entry(&held.handler).or_default().push(claim);
        }
        for (name, claims) in by_handler {
            let Some(handler_state) = self.stations.get(name) else { continue };
            let source = self.source.clone();
            let (lease, events) = (handler_state.handler.lease, self.events.clone());
            tokio::spawn(async move {
                match source.renew(&claims, lease).await {
                    Ok(answers) => {
                        let answers = claims.iter().zip(answers);
                        let lost = answers.filter(|(_, goes_on)| !goes_on);
                        let lost = lost.map(|(claim, _)| (claim.task, claim.token)).collect();
                        tell(&events, Event::Stop(lost));
                    }
                    Err(error) => tracing::warn!(%error, "cannot renew leases"),
                }
            });
        }
    }

    /// Tells an attempt to stop.
    fn tell(&mut self, key: Key) {
        if let Some(held) = self.held.get_mut(&key) {
            held.is_told = true;
            self.scheduler.cancel(held.scheduled);
        }
    }

    fn stop_cancelled(&mut self) {
        let Some(queue) = self.source.local() else { return };
        let cancelled: Vec<Key> = queue.look(|table| {
            let is_stopping =
                |task| table.state_of(task).is_some_and(|(_, state)| state == TaskState::Stopping);
            self.held.keys().filter(|(task, _)| is_stopping(*task)).copied().collect()
        });
        cancelled.into_iter().for_each(|key| self.tell(key));
    }

    /// Requests no more tasks, and handles the present ones as `drain` says.
    fn drain(&mut self, drain: Drain) {
        let drain = self.drain.map_or(drain, |before| before.max(drain));
        self.drain = Some(drain);
        self.cancel_vacant();
        for handler_state in self.stations.values_mut() {
            // Leases that are still on their way are released automatically ...
            handler_state.request.take().inspect(|request| request.abort());
        }
        // ... and that is complete when the queue responds to this later request. Closing the queue
        // earlier would leave them leased.
        if let Some(queue) = self.source.local().cloned() {
            self.write(async move { queue.release(&[]).await.map(drop) });
        }
        for held in self.held.values() {
            let is_unstarted = drain > Drain::Finish && held.start.give_back();
            if is_unstarted || drain == Drain::Now {
                self.scheduler.cancel(held.scheduled);
            }
        }
    }

    /// Ends as soon as all results are written. Returns attempts that the scheduler could not end,
    /// or `all`.
    fn close(&mut self, all: bool) {
        self.is_closing = true;
        if self.source.local().is_none() {
            self.close_by.get_or_insert(Instant::now() + SERVER_CLOSE_MAX);
        }
        let scheduler = &self.scheduler;
        let given_up = self.held.extract_if(.., |_, held| {
            all || scheduler.status(held.scheduled).is_some_and(|status| !status.is_final())
        });
        for ((task, token), held) in given_up {
            // Even if it is handed out in the scheduler's report, it will not run.
            held.start.give_back();
            self.ends.given_back.push(Claim { task, token });
        }
    }
}

/// Notifies the lease thread of cancelled tasks.
async fn listen(mut changes: broadcast::Receiver<Change>, events: Events) {
    loop {
        match changes.recv().await {
            Ok(change) if change.state == TaskState::Stopping => tell(&events, Event::Cancelled),
            Ok(_) => {}
            Err(RecvError::Lagged(_)) => tell(&events, Event::Cancelled),
            Err(RecvError::Closed) => return,
        }
    }
}

/// Sends an event to the lease thread, which may have ended.
pub(super) fn tell(events: &Events, event: Event) {
    let _ = events.send(event);
}
