//! Checks and records the files of tasks on other threads, a few tasks at a time.

use std::collections::{HashMap, VecDeque};
use std::num::NonZeroUsize;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};

use super::console_writer::ConsoleWriter;
use super::freshness::{Record, Tracked, Verdict};
use super::job::Job;

const NO_PANIC: &str = "hashing does not panic, and the runtime ends after it";

/// The jobs of which it is not yet known whether they are up to date.
#[derive(Debug)]
pub(crate) struct Checks {
    running_max: NonZeroUsize,
    waiting: VecDeque<(Job, Arc<Tracked>)>,
    running: HashMap<u64, Job>,
    verdicts: FuturesUnordered<JoinHandle<(u64, Verdict)>>,
    recorder: Recorder,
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
            running_max,
            waiting: VecDeque::new(),
            running: HashMap::new(),
            verdicts: FuturesUnordered::new(),
            recorder: Recorder { stderr, is_abandoned },
            abandon,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(crate) fn add(&mut self, job: Job, task: Arc<Tracked>) {
        if self.running.len() >= self.running_max.get() {
            return self.waiting.push_back((job, task));
        }
        let (number, has_succeeded) = (job.number, job.finished.is_some());
        self.running.insert(number, job);
        self.verdicts.push(spawn_blocking(move || (number, task.check(has_succeeded))));
    }

    /// Waits for the next verdict; `None` if no job is being checked. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<(Job, Verdict)> {
        let (number, verdict) = self.verdicts.next().await?.expect(NO_PANIC);
        let job = self.running.remove(&number)?;
        if let Some((job, task)) = self.waiting.pop_front() {
            self.add(job, task);
        }
        Some((job, verdict))
    }

    /// Gives all jobs back without waiting for their verdicts.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Job> {
        self.verdicts.clear();
        let running = self.running.drain().map(|(_, job)| job);
        running.chain(self.waiting.drain(..).map(|(job, _)| job))
    }

    pub(crate) fn recorder(&self) -> Recorder {
        self.recorder.clone()
    }

    /// Lets no recorder wait any longer: hashing large outputs takes minutes.
    pub(crate) fn abandon(&self) {
        self.abandon.send_replace(true);
    }
}

impl Recorder {
    pub(crate) async fn remember(mut self, task: Arc<Tracked>, record: Record) {
        let name = task.name.clone();
        tokio::select! {
            remembered = spawn_blocking(move || task.remember(record)) => {
                if let Err(reason) = remembered.expect(NO_PANIC) {
                    self.stderr.line(format!("tripod: {name} will run again next time: {reason}"));
                }
            }
            _ = self.is_abandoned.wait_for(|is_abandoned| *is_abandoned) => {}
        }
    }
}
