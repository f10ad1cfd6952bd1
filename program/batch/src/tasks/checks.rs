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
use tripod_runner::CommandError;
use tripod_runner::command::CommandOutcome;
use tripod_text::printable::one_line;

use super::freshness::{CheckFacts, Claim, Created, Freshness, Moves, TrackedTask};
use super::job::Job;
use crate::output::{ConsoleWriter, FinishedJob};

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

/// Handles the files of tasks whose commands have ended.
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
    pub(crate) fn add(
        &mut self,
        job: Job,
        task: TrackedTask,
        needs_outputs: bool,
        was_locked: bool,
    ) {
        let number = job.number;
        let facts = CheckFacts { has_succeeded: job.finished.is_some(), needs_outputs };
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
                match spawn_blocking(move || task.check(facts)).await.expect(NO_PANIC) {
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
    /// Keeps or undoes the outputs of an attempt. A command that has `finished` without its outputs
    /// has failed. Returns what a successful one has written.
    pub(crate) async fn end(
        &self,
        claim: &Arc<Claim>,
        finished: Option<&mut FinishedJob>,
    ) -> Option<Created> {
        let success = finished.filter(|finished| finished.outcome.is_success());
        let (own, has_succeeded) = (Arc::clone(claim), success.is_some());
        let end = move || {
            let mut moves = Moves::default();
            (own.end(has_succeeded, &mut moves), moves)
        };
        let (ended, moves) = spawn_blocking(end).await.expect(NO_PANIC);
        let say =
            |text: String| self.stderr.line(format!("tripod: {}: {text}", one_line(claim.name())));
        moves.text().into_iter().for_each(say);
        match (ended, success) {
            (Ok(created), _) => return created,
            (Err(breach), Some(finished)) => {
                finished.outcome = CommandOutcome::Error(CommandError::Given(breach.to_string()));
            }
            (Err(breach), None) => say(breach.to_string()),
        }
        None
    }

    /// Deletes the temporary outputs of a task.
    pub(crate) async fn remove_outputs(self, task: TrackedTask, name: String) {
        if let Err(error) = spawn_blocking(move || task.remove_outputs()).await.expect(NO_PANIC) {
            self.stderr.line(format!("tripod: cannot remove the outputs of {name}: {error}"));
        }
    }

    pub(crate) async fn save(mut self, claim: Arc<Claim>, created: Created) {
        let name = one_line(claim.name());
        tokio::select! {
            saved = spawn_blocking(move || claim.save(created)) => {
                if let Err(reason) = saved.expect(NO_PANIC) {
                    self.stderr.line(format!("tripod: {name} will run again next time: {reason}"));
                }
            }
            _ = self.is_abandoned.wait_for(|is_abandoned| *is_abandoned) => {}
        }
    }
}
