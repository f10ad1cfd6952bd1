//! The writer thread, the only one that changes the table: it logs each request and applies it.
//!
//! In each round, it takes all queued requests. The [syncer](crate::syncer) responds to callers who
//! want durability; one sync covers all rounds since the previous one. Waiting workers are served
//! in the same round, so leases share the sync of the new tasks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::applier::Applier;
use crate::clock::ClockSource;
use crate::codec::Encode;
use crate::command::{Action, LeaseFilter};
use crate::error::QueueError;
use crate::log::{Batch, Log, LogError, SegmentLog};
use crate::room::{DiskNeed, Room};
use crate::shared::{Ask, CommandResult, Durability, Engine, PANICKED, ReplySender, WriterRequest};
use crate::syncer::{PendingResponses, SyncInbox, give};
use crate::task::whole_ms;
use crate::telemetry::Telemetry;
use crate::time::Timestamp;
use crate::timekeeper::{ClockAdvance, READ_EVERY, Timekeeper};

/// A write to the log that no caller waits for is synced after this time at the latest.
const SYNC_AFTER: Duration = Duration::from_millis(50);

/// The maximum sleep if nothing is scheduled.
const PATIENCE_MAX: Duration = Duration::from_secs(3_600);
/// The minimum sleep of the writer.
const PATIENCE_MIN: Duration = Duration::from_millis(1);
/// The maximum sleep if something is scheduled, since the clock may be adjusted meanwhile.
const CLOCK_PATIENCE: Duration = Duration::from_secs(10);

/// A round measures the free disk space if this much time has passed since the last measurement.
/// Also the maximum sleep while the disk is full or nearly so.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A round also measures the free disk space if this much was logged since the last measurement.
const LOOK_EVERY_BYTES: u64 = 256 << 10;

/// A log that knows what its disk has room for.
pub(crate) trait QueueLog: Log {
    fn room(&mut self, need: DiskNeed) -> Room;
}

impl QueueLog for SegmentLog {
    fn room(&mut self, need: DiskNeed) -> Room {
        Self::room(self, need)
    }
}

/// Workers that wait for the same tasks, first come, first served.
type Workers = VecDeque<(Ask, bool)>;

pub(crate) struct Writer {
    engine: Arc<Engine>,
    log: Box<dyn QueueLog>,
    watch: Box<dyn ClockSource>,
    timekeeper: Timekeeper,
    batch: Batch,
    waiting: BTreeMap<LeaseFilter, Workers>,
    /// The responses to send immediately. `late` has the responses to send when everything is
    /// durable.
    early: Vec<(ReplySender, CommandResult)>,
    late: PendingResponses,
    syncer: Arc<SyncInbox>,
    unsynced_since: Option<Instant>,
    /// The bytes logged since the last snapshot began.
    logged_bytes: u64,
    /// When the free disk space was last measured. `unseen_bytes` counts the bytes that were logged
    /// since.
    looked_at: Instant,
    unseen_bytes: u64,
    /// Since when the log has refused entries because the disk is full, in monotonic time.
    full_since: Option<Duration>,
    /// The minimum log size between snapshots; twice the last snapshot if that is more.
    snapshot_after_bytes: u64,
    snapshots: SyncSender<()>,
    applier: Applier,
}

/// On drop, also after a panic, makes the callers stop waiting for the writer.
struct StopGuard(Arc<Engine>, Arc<SyncInbox>);

impl Drop for StopGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail(PANICKED.to_owned());
        }
        self.0.leave();
        self.1.close();
    }
}

impl Writer {
    pub(crate) fn new(
        engine: Arc<Engine>,
        log: Box<dyn QueueLog>,
        watch: Box<dyn ClockSource>,
        snapshot_after_bytes: u64,
        syncer: Arc<SyncInbox>,
        snapshots: SyncSender<()>,
    ) -> Self {
        let timekeeper = Timekeeper::new(&engine.state().table, watch.read().steady);
        let mut writer = Self {
            applier: Applier { engine: Arc::clone(&engine), telemetry: None },
            engine,
            log,
            watch,
            timekeeper,
            batch: Batch::default(),
            waiting: BTreeMap::new(),
            early: Vec::new(),
            late: PendingResponses::default(),
            syncer,
            unsynced_since: None,
            logged_bytes: 0,
            looked_at: Instant::now(),
            unseen_bytes: 0,
            full_since: None,
            snapshot_after_bytes,
            snapshots,
        };
        writer.look_at_disk();
        writer
    }

    pub(crate) fn reporting_to(mut self, telemetry: Telemetry) -> Self {
        self.applier.telemetry = Some(telemetry);
        self
    }

    /// Runs until the queue is closed or the disk fails.
    pub(crate) fn run(mut self) {
        // The guard is dropped before the writer and its reply channels, because callers ask for
        // the reason as soon as their channel closes.
        let guard = StopGuard(Arc::clone(&self.engine), Arc::clone(&self.syncer));
        if let Err(error) = self.work() {
            tracing::error!(%error, "the queue has stopped");
            guard.0.fail(error.to_string());
        }
    }

    fn work(&mut self) -> Result<(), LogError> {
        let mut patience = Duration::ZERO;
        loop {
            let mut requests = self.engine.take(patience);
            if requests.is_empty() && self.engine.is_closed() {
                self.flush()?;
                let Some(last) = self.engine.take_last() else { return Ok(()) };
                requests = last;
            }
            let now = self.round(requests)?;
            patience = self.patience(now);
        }
    }

    /// Waits until everything is durable and all responses are sent. By then, a request to release
    /// each lease whose worker is gone has been queued.
    fn flush(&mut self) -> Result<(), LogError> {
        let (reply, told) = oneshot::channel();
        self.late.syncs.push(reply);
        self.settle()?;
        // If the channel is closed, the syncer has ended and reported the reason.
        let _ = told.blocking_recv();
        Ok(())
    }

    fn round(&mut self, requests: Vec<WriterRequest>) -> Result<Timestamp, LogError> {
        let reading = self.watch.read();
        let ClockAdvance { now, adjusted_at, adjustments } =
            self.timekeeper.advance(reading, &self.engine.state().table);
        if self.apply(adjusted_at, adjustments)?.is_err() {
            self.timekeeper.take_back();
        }
        self.apply_due_actions(now, reading.steady)?;
        let mut asks = Vec::with_capacity(requests.len());
        let mut lookers = Vec::new();
        for request in requests {
            match request {
                WriterRequest::Act(ask) => asks.push(ask),
                WriterRequest::Lease { ask, waits } => self.queue_up(ask, waits),
                WriterRequest::Sync(reply) => self.late.syncs.push(reply),
                WriterRequest::LookAtDisk(reply) => lookers.push(reply),
                WriterRequest::Release(before) => {
                    self.log
                        .release(before)
                        .inspect_err(|error| self.engine.fail(error.to_string()))?;
                    self.look_at_disk();
                }
            }
        }
        self.carry_out(now, asks)?;
        self.serve(now)?;
        let is_due =
            self.unseen_bytes >= LOOK_EVERY_BYTES || self.looked_at.elapsed() >= LOOK_EVERY;
        if is_due || !lookers.is_empty() {
            self.look_at_disk();
        }
        lookers.into_iter().for_each(|reply| _ = reply.send(()));
        self.settle()?;
        Ok(now)
    }

    /// Measures the disk and publishes what it has room for. Asks for a snapshot if that would free
    /// space.
    fn look_at_disk(&mut self) {
        let need = DiskNeed::of(&self.engine.state().table);
        let room = self.log.room(need);
        self.engine.disk.publish(room);
        if room.wants_snapshot {
            self.ask_for_snapshot();
        }
        self.looked_at = Instant::now();
        self.unseen_bytes = 0;
    }

    fn ask_for_snapshot(&mut self) {
        if self.snapshots.try_send(()).is_ok() {
            self.logged_bytes = 0;
        }
    }

    /// Executes everything that is due.
    fn apply_due_actions(&mut self, now: Timestamp, steady: Duration) -> Result<(), LogError> {
        let state = self.engine.state();
        let mut actions = self.timekeeper.duties(now, steady, &state.table);
        actions.extend(self.engine.shed_action(&state.table));
        drop(state);
        // While the disk is full, keep trying to log something, so that the outage ends as soon as
        // there is room, and not only at the next request.
        if self.full_since.is_some() && actions.is_empty() {
            actions.push(Action::EndLeases {});
        }
        if let Err(error) = self.apply(now, actions)? {
            tracing::warn!(%error, "no lease ends until the log has room");
        }
        Ok(())
    }

    /// Executes the requests, and keeps the responses until they may be sent.
    fn carry_out(&mut self, now: Timestamp, asks: Vec<Ask>) -> Result<(), LogError> {
        let (actions, whose): (Vec<_>, Vec<_>) =
            asks.into_iter().map(|ask| (ask.action, (ask.durability, ask.reply))).unzip();
        match self.apply(now, actions)? {
            Ok(answers) => {
                for ((durability, reply), answer) in whose.into_iter().zip(answers) {
                    self.keep(durability, reply, answer);
                }
            }
            Err(error) => whose.into_iter().for_each(|(_, reply)| {
                // The receiver may be gone.
                let _ = reply.send(Err(error.clone()));
            }),
        }
        Ok(())
    }

    fn keep(&mut self, durability: Durability, reply: ReplySender, answer: CommandResult) {
        match durability {
            Durability::Fsync => self.late.answers.push((reply, answer)),
            Durability::Written | Durability::None => self.early.push((reply, answer)),
        }
    }

    /// Logs actions and applies them. If the disk is full, it applies none. No worker can then
    /// renew its lease, so the next entry extends all leases by the time for which the disk was
    /// full.
    fn apply(
        &mut self,
        now: Timestamp,
        mut actions: Vec<Action>,
    ) -> Result<Result<Vec<CommandResult>, QueueError>, LogError> {
        if actions.is_empty() {
            return Ok(Ok(Vec::new()));
        }
        debug_assert_eq!(self.log.next(), self.engine.state().applied + 1);
        if let Some(since) = self.full_since {
            let forward_ms = whole_ms(self.watch.read().steady.saturating_sub(since));
            actions.insert(0, Action::ClockSet { forward_ms });
        }
        self.encode(now, &actions);
        match self.log.append(&mut self.batch) {
            Ok(()) => {
                let mut answers = self.applier.apply(now, actions, true, &mut self.late);
                if self.full_since.take().is_some() {
                    answers.remove(0);
                }
                Ok(Ok(answers))
            }
            Err(LogError::Full(error)) => {
                self.full_since.get_or_insert_with(|| self.watch.read().steady);
                self.batch.clear();
                Ok(Err(QueueError::DiskFull(error.to_string())))
            }
            Err(error) => {
                // Record the failure before the reply channels are dropped, because the callers
                // then ask for the reason.
                self.engine.fail(error.to_string());
                Err(error)
            }
        }
    }

    fn encode(&mut self, now: Timestamp, actions: &[Action]) {
        for action in actions {
            self.batch.push(|out| {
                let before = out.len();
                now.encode(out);
                action.encode(out);
                self.logged_bytes += (out.len() - before) as u64;
                self.unseen_bytes += (out.len() - before) as u64;
            });
        }
        self.unsynced_since.get_or_insert_with(Instant::now);
    }

    /// Adds a worker to those waiting for tasks.
    fn queue_up(&mut self, ask: Ask, waits: bool) {
        let Some(wanted) = ask.action.wanted() else { return };
        let known = self.engine.state().table.ready_for(&wanted);
        if let Err(refusal) = known {
            let _ = ask.reply.send(Err(refusal.into()));
            return;
        }
        self.waiting.entry(wanted).or_default().push_back((ask, waits));
    }

    /// Leases tasks to waiting workers.
    fn serve(&mut self, now: Timestamp) -> Result<(), LogError> {
        let mut waiting = std::mem::take(&mut self.waiting);
        for (wanted, workers) in &mut waiting {
            // A queue may have been removed in the meantime.
            if let Err(refusal) = self.engine.state().table.ready_for(wanted) {
                for (ask, _) in workers.drain(..) {
                    let _ = ask.reply.send(Err(refusal.clone().into()));
                }
            }
            while self.serve_some(now, wanted, workers)? {}
            while let Some(place) = workers.iter().position(|(_, waits)| !waits) {
                if let Some((ask, _)) = workers.remove(place) {
                    give(ask.reply, CommandResult { effects: Vec::new(), grant: None });
                }
            }
        }
        waiting.retain(|_, workers| !workers.is_empty());
        self.waiting = waiting;
        Ok(())
    }

    /// Leases ready tasks to the first waiting workers; returns whether there may be more.
    fn serve_some(
        &mut self,
        now: Timestamp,
        wanted: &LeaseFilter,
        workers: &mut Workers,
    ) -> Result<bool, LogError> {
        workers.retain(|(ask, _)| !ask.reply.is_closed());
        let most = workers.iter().map(|(ask, _)| ask.action.tasks_max()).sum();
        let mut ready = self.engine.state().table.count_ready(wanted, now, most);
        let mut served = Vec::new();
        while ready > 0
            && let Some(first) = workers.pop_front()
        {
            ready = ready.saturating_sub(first.0.action.tasks_max());
            served.push(first);
        }
        if served.is_empty() {
            return Ok(false);
        }
        let actions = served.iter().map(|(ask, _)| ask.action.clone()).collect();
        let answers = match self.apply(now, actions)? {
            Ok(answers) => answers,
            Err(error) => {
                for (ask, _) in served {
                    let _ = ask.reply.send(Err(error.clone()));
                }
                return Ok(false);
            }
        };
        let mut is_all_served = true;
        // Go through the workers in reverse, so that those who got no task return to the front in
        // their original order.
        for ((ask, waits), answer) in served.into_iter().zip(answers).rev() {
            if answer.grant.is_some() {
                self.keep(ask.durability, ask.reply, answer);
            } else {
                is_all_served = false;
                workers.push_front((ask, waits));
            }
        }
        Ok(is_all_served && !workers.is_empty())
    }

    /// Starts a sync if one is needed, and sends the responses that need none. Also asks for a
    /// snapshot if the log has grown enough.
    fn settle(&mut self) -> Result<(), LogError> {
        self.early.drain(..).for_each(|(reply, answer)| give(reply, answer));
        let is_old = self.unsynced_since.is_some_and(|since| since.elapsed() >= SYNC_AFTER);
        let mut late = std::mem::take(&mut self.late);
        if is_old || late.is_awaited() {
            self.unsynced_since = None;
            let sync =
                self.log.begin_sync().inspect_err(|error| self.engine.fail(error.to_string()))?;
            self.syncer.post((sync, late));
        } else {
            // Keep the changes for the next sync, since they must not overtake changes that the
            // syncer has not sent yet.
            self.late.changes = std::mem::take(&mut late.changes);
            late.tell(&self.engine);
        }
        let snapshot_bytes = self.engine.snapshot_bytes.load(Ordering::Relaxed);
        if self.logged_bytes >= self.snapshot_after_bytes.max(2 * snapshot_bytes) {
            self.ask_for_snapshot();
        }
        Ok(())
    }

    /// How long the writer can sleep unless a request comes.
    fn patience(&self, now: Timestamp) -> Duration {
        if self.full_since.is_some() {
            return LOOK_EVERY;
        }
        let state = self.engine.state();
        if self.engine.shed_action(&state.table).is_some() {
            return PATIENCE_MIN;
        }
        let ready = self.waiting.keys().filter_map(|wanted| state.table.ready_for(wanted).ok()?);
        let steady = self.watch.read().steady;
        let next = ready.chain(self.timekeeper.next_duty(steady, &state.table)).min();
        let until_next = match next {
            Some(at) if state.table.has_leases() => at.since(now).min(READ_EVERY),
            Some(at) => at.since(now).min(CLOCK_PATIENCE),
            None if self.timekeeper.is_distrusted(steady) => CLOCK_PATIENCE,
            None => PATIENCE_MAX,
        };
        let until_sync = self
            .unsynced_since
            .map_or(PATIENCE_MAX, |since| SYNC_AFTER.saturating_sub(since.elapsed()));
        // While the disk is tight, keep measuring it: a snapshot or a spare segment may fit soon.
        let until_look = if self.engine.disk.is_tight() { LOOK_EVERY } else { PATIENCE_MAX };
        until_next.min(until_sync).min(until_look).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }
}
