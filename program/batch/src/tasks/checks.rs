//! Checks and records the files of tasks on other threads, a few tasks at a time.

use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tripod_text::printable::one_line;

use super::freshness::{Freshness, PendingRecord, TrackedTask};
use super::job::Job;
use crate::output::ConsoleWriter;

/// The time between two tries to lock a task that another run has locked.
const LOCK_PAUSE: Duration = Duration::from_millis(100);
const NO_PANIC: &str = "hashing does not panic, and the runtime ends after it";

/// The jobs whose up-to-date check has not ended.
pub(crate) struct Checks {
    jobs: BTreeMap<u64, Job>,
    /// The numbers of the jobs that wait for another run.
    locked: HashSet<u64>,
    /// Limits how many checks run at once. Permits are granted in the order in which jobs were
    /// added.
    permits: Arc<Semaphore>,
    results: FuturesUnordered<BoxFuture<'static, (u64, Freshness)>>,
    pub(crate) recorder: Recorder,
    abandon: watch::Sender<bool>,
}

/// Records the files of tasks that have succeeded.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    stderr: ConsoleWriter,
    is_abandoned: watch::Receiver<bool>,
}

impl Checks {
    pub(crate) fn new(running_max: NonZeroUsize, stderr: ConsoleWriter) -> Self {
        let (abandon, is_abandoned) = watch::channel(false);
        Self {
            jobs: BTreeMap::new(),
            locked: HashSet::new(),
            permits: Arc::new(Semaphore::new(running_max.get().min(Semaphore::MAX_PERMITS))),
            results: FuturesUnordered::new(),
            recorder: Recorder { stderr, is_abandoned },
            abandon,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.jobs.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Whether a check is under way that does not wait for the lock of another run. Only such a
    /// check may hold back other tasks: two runs could otherwise wait for each other for ever.
    pub(crate) fn is_comparing(&self) -> bool {
        self.jobs.len() > self.locked.len()
    }

    /// Starts the check of a job. If the task `was_locked` by another run, the check is repeated
    /// until the lock is free.
    pub(crate) fn add(&mut self, job: Job, task: TrackedTask, was_locked: bool) {
        let number = job.number;
        let has_succeeded = job.finished.is_some();
        let permits = Arc::clone(&self.permits);
        self.jobs.insert(number, job);
        self.locked.extend(was_locked.then_some(number));
        self.results.push(Box::pin(async move {
            loop {
                if was_locked {
                    tokio::time::sleep(LOCK_PAUSE).await;
                }
                let _permit = permits.acquire().await;
                let task = task.clone();
                match spawn_blocking(move || task.check(has_succeeded)).await.expect(NO_PANIC) {
                    Freshness::Locked if was_locked => {}
                    freshness => return (number, freshness),
                }
            }
        }));
    }

    /// Waits for the next verdict; `None` if no job is being checked. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<(Job, Freshness)> {
        let (number, freshness) = self.results.next().await?;
        self.locked.remove(&number);
        Some((self.jobs.remove(&number)?, freshness))
    }

    /// Gives all jobs back without waiting for their verdicts.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Job> {
        self.results.clear();
        self.locked.clear();
        std::mem::take(&mut self.jobs).into_values()
    }

    /// Stops waiting for records to be written, since hashing large outputs can take minutes.
    pub(crate) fn abandon(&self) {
        self.abandon.send_replace(true);
    }
}

impl Recorder {
    pub(crate) async fn save(mut self, record: PendingRecord) {
        let name = one_line(record.name());
        tokio::select! {
            saved = spawn_blocking(move || record.save()) => {
                if let Err(reason) = saved.expect(NO_PANIC) {
                    self.stderr.line(format!("tripod: {name} will run again next time: {reason}"));
                }
            }
            _ = self.is_abandoned.wait_for(|is_abandoned| *is_abandoned) => {}
        }
    }
}
