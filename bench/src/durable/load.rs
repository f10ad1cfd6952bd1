//! Callers of a queue: some add jobs, others process them concurrently.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::row::Sample;
use super::server::Server;
use crate::cpu;
use crate::error::BenchError;

/// A queue as seen by its callers. Each call has the index of its caller, so that an implementation
/// can use one connection per caller.
pub(crate) trait Queue: Send + Sync + 'static {
    /// Adds [`Load::enqueued`] jobs, and returns when they are durable.
    fn enqueue(&self, caller: usize) -> impl Future<Output = Result<(), BenchError>> + Send;

    /// Takes up to [`Load::taken`] of the oldest waiting jobs, and finishes them; returns their
    /// number.
    fn work(&self, caller: usize) -> impl Future<Output = Result<u64, BenchError>> + Send;

    /// Finishes the last job of a worker that finishes each together with taking the next.
    fn finish(&self, _worker: usize) -> impl Future<Output = Result<(), BenchError>> + Send {
        async { Ok(()) }
    }

    /// Counts the jobs that have not ended.
    fn left(&self) -> impl Future<Output = Result<u64, BenchError>> + Send;
}

/// The concurrent callers of a queue, and the size of their calls.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    producers: usize,
    workers: usize,
    /// The number of jobs that a producer adds with a call.
    pub(crate) enqueued: u32,
    /// The number of jobs that a worker takes with a call; a divisor of `enqueued`.
    pub(crate) taken: u32,
}

/// The maximum backlog of the workers in calls: enough that none is idle, and few enough that both
/// sides are always busy.
const BEHIND_MAX: usize = 1_000;
/// How long the workers may take for that backlog. They would ask for a lost job for ever.
const PATIENCE: Duration = Duration::from_secs(60);

impl Load {
    pub(crate) const ENQUEUE: Self = Self { producers: 64, workers: 0, enqueued: 1, taken: 1 };
    pub(crate) const WHOLE_LIFE: Self = Self { producers: 50, workers: 50, enqueued: 1, taken: 1 };
    pub(crate) const BULK: Self = Self { producers: 8, workers: 8, enqueued: 500, taken: 100 };

    /// Adds jobs for `time`, waits until all have been processed if there are workers, and measures
    /// both.
    ///
    /// # Errors
    /// The first error of the queue; [`BenchError::Differs`] if it has lost a job, or has one too
    /// many.
    pub(crate) fn measure(
        self,
        runtime: &Runtime,
        server: Option<&Server>,
        queue: impl Queue,
        time: Duration,
    ) -> Result<Sample, BenchError> {
        let queue = Arc::new(queue);
        let cpu_time = || cpu::process_time() + server.map_or(Duration::ZERO, Server::cpu_time);
        let begin = Instant::now();
        let cpu_before = cpu_time();
        let run = async { timeout(time + PATIENCE, self.run(&queue, begin + time)).await };
        let jobs = runtime.block_on(run).map_err(|_| BenchError::Differs {
            command: "a queue".to_owned(),
            how: format!("its jobs had not ended {PATIENCE:?} after its turn"),
        })??;
        let wall = begin.elapsed();
        let cpu = cpu_time().saturating_sub(cpu_before);
        let expected = if self.has_workers() { 0 } else { jobs };
        let left = runtime.block_on(queue.left())?;
        if left != expected {
            let how = format!("{left} jobs are left of {jobs}, not {expected}");
            return Err(BenchError::Differs { command: "a queue".to_owned(), how });
        }
        Ok(Sample { jobs, wall, cpu })
    }

    pub(crate) fn has_workers(self) -> bool {
        self.workers > 0
    }

    /// The number of worker calls per producer call.
    fn turns(self) -> u32 {
        self.enqueued / self.taken
    }

    /// Returns the number of jobs that were added.
    async fn run(self, queue: &Arc<impl Queue>, end: Instant) -> Result<u64, BenchError> {
        let waiting_max = if self.has_workers() { BEHIND_MAX } else { Semaphore::MAX_PERMITS };
        let turns = Arc::new(Turns::new(waiting_max));
        let mut producers = JoinSet::new();
        let mut workers = JoinSet::new();
        for caller in 0..self.producers {
            producers.spawn(self.produce(Arc::clone(queue), Arc::clone(&turns), caller, end));
        }
        for caller in 0..self.workers {
            workers.spawn(self.work(Arc::clone(queue), Arc::clone(&turns), caller));
        }
        let calls = sum(producers).await?;
        turns.close(calls * u64::from(self.turns()), self.workers);
        let jobs = calls * u64::from(self.enqueued);
        let finished = sum(workers).await?;
        if self.has_workers() && finished != jobs {
            let how = format!("{finished} jobs were finished of {jobs}");
            return Err(BenchError::Differs { command: "a queue".to_owned(), how });
        }
        Ok(jobs)
    }

    /// Adds jobs until the time is over, but at least once; returns the number of calls.
    async fn produce(
        self,
        queue: Arc<impl Queue>,
        turns: Arc<Turns>,
        caller: usize,
        end: Instant,
    ) -> Result<u64, BenchError> {
        let mut calls = 0;
        loop {
            turns.room_for(self.turns()).await;
            queue.enqueue(caller).await?;
            calls += 1;
            turns.waiting.fetch_add(self.enqueued.into(), Ordering::SeqCst);
            turns.add(self.turns());
            if Instant::now() >= end {
                return Ok(calls);
            }
        }
    }

    /// Processes jobs until no more will come; returns their number.
    async fn work(
        self,
        queue: Arc<impl Queue>,
        turns: Arc<Turns>,
        caller: usize,
    ) -> Result<u64, BenchError> {
        let mut jobs = 0;
        while turns.next().await {
            let mut missing = u64::from(self.taken);
            // A worker that got a short batch takes a whole one next, so none may be left for the
            // last.
            while missing > 0 && turns.waiting.load(Ordering::SeqCst) > 0 {
                let finished = queue.work(caller).await?;
                turns.waiting.fetch_sub(finished.cast_signed(), Ordering::SeqCst);
                missing = missing.saturating_sub(finished);
                jobs += finished;
            }
            turns.end();
        }
        queue.finish(caller).await?;
        Ok(jobs)
    }
}

async fn sum(mut callers: JoinSet<Result<u64, BenchError>>) -> Result<u64, BenchError> {
    let mut sum = 0;
    while let Some(number) = callers.join_next().await {
        sum += number.expect("a caller does not panic")?;
    }
    Ok(sum)
}

/// Tells workers when jobs are available, so that none polls in vain, and makes producers wait if
/// the workers are far behind.
///
/// This notification costs nothing here, unlike for real clients of a server, which favours the
/// servers.
#[derive(Debug)]
struct Turns {
    ready: Semaphore,
    room: Semaphore,
    taken: AtomicU64,
    /// Jobs that were added and not taken; negative if a worker was faster than the answer to the
    /// producer.
    waiting: AtomicI64,
    /// The total number of turns; known once the producers have finished.
    all: AtomicU64,
}

impl Turns {
    fn new(waiting_max: usize) -> Self {
        Self {
            ready: Semaphore::new(0),
            room: Semaphore::new(waiting_max),
            taken: AtomicU64::new(0),
            waiting: AtomicI64::new(0),
            all: AtomicU64::new(u64::MAX),
        }
    }

    /// Waits until this many more turns may be added.
    async fn room_for(&self, turns: u32) {
        self.room.acquire_many(turns).await.expect("it stays open").forget();
    }

    fn add(&self, turns: u32) {
        self.ready.add_permits(turns as usize);
    }

    /// Waits for a turn; returns `false` if there are no more.
    async fn next(&self) -> bool {
        self.ready.acquire().await.expect("it stays open").forget();
        // Until `close`, no more callers pass than turns were added. So only callers that `close`
        // lets through can find none left, and the semaphore orders its store before this load.
        self.taken.fetch_add(1, Ordering::Relaxed) < self.all.load(Ordering::Relaxed)
    }

    fn end(&self) {
        self.room.add_permits(1);
    }

    /// Releases the workers once `all` turns have been taken.
    fn close(&self, all: u64, workers: usize) {
        self.all.store(all, Ordering::Relaxed);
        self.ready.add_permits(workers);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::runtime::Builder;

    use super::*;

    /// An in-memory queue that loses every job whose number is a multiple of `loses`.
    struct Leaky {
        load: Load,
        loses: u64,
        waiting: Mutex<u64>,
        put_in: AtomicU64,
    }

    impl Queue for Leaky {
        async fn enqueue(&self, _: usize) -> Result<(), BenchError> {
            for _ in 0..self.load.enqueued {
                let number = self.put_in.fetch_add(1, Ordering::Relaxed) + 1;
                *self.waiting.lock().expect("no panic") +=
                    u64::from(!number.is_multiple_of(self.loses));
            }
            tokio::task::yield_now().await;
            Ok(())
        }

        async fn work(&self, worker: usize) -> Result<u64, BenchError> {
            tokio::task::yield_now().await;
            let mut waiting = self.waiting.lock().expect("no panic");
            // Some get short batches, as with `SKIP LOCKED`.
            let taken = u64::from(self.load.taken).div_ceil(1 + worker as u64).min(*waiting);
            *waiting -= taken;
            Ok(taken)
        }

        async fn left(&self) -> Result<u64, BenchError> {
            Ok(*self.waiting.lock().expect("no panic"))
        }
    }

    #[track_caller]
    fn run(load: Load, loses: u64) -> Result<Sample, BenchError> {
        let runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
        let waiting = Mutex::new(0);
        let put_in = AtomicU64::new(0);
        let queue = Leaky { load, loses, waiting, put_in };
        load.measure(&runtime, None, queue, Duration::from_millis(2))
    }

    #[test]
    fn every_job_that_is_put_in_is_brought_to_its_end() {
        for load in [Load::ENQUEUE, Load::WHOLE_LIFE, Load::BULK] {
            let sample = run(load, u64::MAX).expect("nothing is lost");
            assert!(sample.jobs >= u64::from(load.enqueued), "{load:?}: {sample:?}");
        }
    }

    #[test]
    fn a_queue_that_loses_a_job_is_found_out() {
        let error = run(Load::ENQUEUE, 2).expect_err("half are lost").to_string();
        assert!(error.contains("jobs are left of"), "{error}");
    }
}
