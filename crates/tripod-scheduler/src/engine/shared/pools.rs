//! Runs blocking and compute tasks on the threads of their [pools](crate::engine::pool).

use std::sync::Arc;

use tokio::runtime::RuntimeFlavor;
use tripod_model::Priority;

use super::{SchedulerCore, SchedulerState};
use crate::engine::cell::{PollOutcome, Token};
use crate::engine::clock::has_tokio_stopped;
use crate::engine::job::Job;
use crate::engine::panics::catch;
use crate::engine::pool::Pool;
use crate::heap::{as_polling_thread, note_own_spawn};
use crate::queue::{Executor, NEVER};
use crate::sync::Ordering;

impl SchedulerCore {
    /// Tells the pools what their threads do.
    pub(crate) fn set_up_pools(self: &Arc<Self>) {
        self.pool(Executor::Blocking).jobs.set(self, |shared| shared.serve(Executor::Blocking));
        #[cfg(feature = "rayon")]
        self.pool(Executor::Compute).jobs.set(self, |shared| {
            shared.compute_pool.install(|| shared.serve(Executor::Compute));
        });
    }

    fn pool(&self, executor: Executor) -> &Pool {
        &self.pools[usize::from(executor == Executor::Compute)]
    }

    /// Makes a thread look for a task, in each pool that has work.
    pub(super) fn wake_pools(&self, has_work: [bool; 2]) {
        for (pool, _) in self.pools.iter().zip(has_work).filter(|(_, has_work)| *has_work) {
            self.spawn(pool, pool.call());
        }
    }

    /// Runs a task that the queue has already started, with the permits of tasks that await it.
    pub(super) fn run_in_pool(&self, executor: Executor, token: Token) {
        let pool = self.pool(executor);
        self.spawn(pool, pool.add_started(token));
        // As in `wake`.
        if self.has_runtime_ended.load(Ordering::Relaxed) {
            self.drop_woken();
        }
    }

    fn spawn(&self, pool: &Pool, job: Option<Job>) {
        self.clock_hold.begin(&self.runtime);
        let Some(job) = job else { return };
        note_own_spawn();
        // A job of the runtime would stop a paused clock for good, although its task may wait for
        // that clock.
        let spawned = if self.clock_hold.is_enabled() {
            std::thread::Builder::new().spawn(job).map(drop).map_err(|error| error.to_string())
        } else {
            // tokio panics if the system refuses a thread.
            catch(|| drop(self.runtime.spawn_blocking(job))).map_err(|panic| panic.message)
        };
        if let Err(error) = spawned {
            tracing::error!(
                error,
                "cannot create a thread for blocking tasks; they wait until one can be created"
            );
            pool.end_call();
        }
    }

    /// Runs tasks on this thread until none can start.
    fn serve(&self, executor: Executor) {
        let _runtime = self.runtime.enter();
        as_polling_thread(|| {
            let work = self.clock_hold.work();
            match self.pool(executor).take_started() {
                Some(token) => self.call(token),
                None => self.pool(executor).end_call(),
            }
            drop(work);
            while self.run_next(executor) {}
        });
    }

    /// Runs the next queued task; false if none can start.
    fn run_next(&self, executor: Executor) -> bool {
        let _work = self.clock_hold.work();
        let mut starts = Vec::new();
        self.change_without_recall(|SchedulerState { queue, effects, .. }, now| {
            if let Some(top) = queue.startable(executor).checked_ilog2() {
                queue.dispatch(now, executor, Priority::ALL[top as usize], 1, &mut starts, effects);
            }
        });
        let Some(start) = starts.pop() else { return false };
        if let Some(token) = self.begin(&start, self.clock.now_ns()) {
            self.call(token);
        }
        true
    }

    /// Runs one attempt of a task on this thread.
    fn call(&self, token: Token) {
        let timeout_ns = token.task().timeout_ns();
        if timeout_ns != NEVER {
            self.limit_run(token.task(), self.clock.now_ns().saturating_add(timeout_ns));
        }
        let mut next = Some(token);
        while let Some(token) = next {
            next = match token.run(|_, _| {}) {
                PollOutcome::Ended(ended, _) => {
                    self.end_attempt(ended.task());
                    self.finalize_one(ended, self.clock.now_ns());
                    None
                }
                PollOutcome::Postponed(token, delay_ns) => {
                    self.postpone(token, self.clock.now_ns(), delay_ns)
                }
                // The task was told to stop between two attempts.
                PollOutcome::Woken(token) => Some(token),
                PollOutcome::Pending => unreachable!("the call has completed"),
            };
        }
    }

    /// If tokio's clock is paused, lets blocking and compute tasks hold it from now on. A test can
    /// pause the clock at any time, but only in a runtime with one thread.
    pub(super) fn notice_paused_clock(self: &Arc<Self>) {
        if self.runtime.runtime_flavor() == RuntimeFlavor::CurrentThread && has_tokio_stopped() {
            self.clock_hold.jobs.set(self, Self::hold_clock);
            self.clock_hold.enable();
        }
    }

    fn hold_clock(&self) {
        self.clock_hold.hold(|| {
            self.pools.iter().any(Pool::has_started)
                || self.state_without_recall().work_for_pools().contains(&true)
        });
    }
}
