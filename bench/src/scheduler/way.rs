//! The contenders for no-op tasks, and their common parameters.

use std::fmt::Debug;
use std::future::Future;

use clap::ValueEnum;

use super::competitors::{self, apalis, heap, rayon, smol};
use super::tripod;
use crate::error::BenchError;

/// The number of worker threads.
pub(crate) const WORKERS: usize = 2;
/// The maximum number of running tasks.
pub(crate) const LIMIT: usize = 1_000;
/// The name of Tripod without `CountingAllocator` and without a budget.
pub(crate) const UNCOUNTED: &str = "(tripod, without counting)";
/// The number of results that are awaited together.
const BATCH: usize = 10_000;

/// Submits this many tasks, each of which calls [`done::count`](super::done::count); returns when
/// the last was accepted.
pub(crate) type Submit = Box<dyn Fn(u64)>;

/// A scheduler, and how it is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Way {
    Tripod,
    TripodUncounted,
    TripodAtOnce,
    TripodResults,
    TripodResultsUncounted,
    TripodOutside,
    TripodOutsideUncounted,
    TripodOutsideWaiting,
    TripodOutsidePlain,
    JoinSet,
    PermitFirst,
    PermitWithin,
    Results,
    Outside,
    OutsidePermit,
    AsyncExecutor,
    AsyncRuntime,
    Apalis,
    Heap,
    Rayon,
}

impl Way {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tripod | Self::TripodResults | Self::TripodOutside => "tripod",
            Self::TripodUncounted | Self::TripodResultsUncounted | Self::TripodOutsideUncounted => {
                UNCOUNTED
            }
            Self::TripodAtOnce => "(tripod, all queued at once)",
            Self::TripodOutsideWaiting => "(tripod, waiting for room)",
            Self::TripodOutsidePlain => "(tripod, no priorities or timeouts)",
            Self::JoinSet => "tokio JoinSet",
            Self::PermitFirst => "tokio::spawn after a permit",
            Self::PermitWithin | Self::OutsidePermit => "tokio::spawn, permit within",
            Self::Results => "tokio::spawn, permit, oneshot",
            Self::Outside => "tokio::spawn, no limit",
            Self::AsyncExecutor => "async-executor, permit",
            Self::AsyncRuntime => "async-runtime, permit",
            Self::Apalis => "apalis in memory",
            Self::Heap => "(a heap before tokio::spawn)",
            Self::Rayon => "(rayon scope, no limit)",
        }
    }

    /// Whether its process has `CountingAllocator`.
    pub(crate) fn is_counted(self) -> bool {
        matches!(
            self,
            Self::Tripod
                | Self::TripodAtOnce
                | Self::TripodResults
                | Self::TripodOutside
                | Self::TripodOutsideWaiting
                | Self::TripodOutsidePlain
        )
    }

    /// Starts the scheduler.
    ///
    /// # Errors
    /// If its threads cannot be started.
    pub(crate) fn start(self) -> Result<Submit, BenchError> {
        match self {
            Self::Tripod | Self::TripodUncounted => tripod::detached(),
            Self::TripodAtOnce => tripod::at_once(),
            Self::TripodResults | Self::TripodResultsUncounted => tripod::results(),
            Self::TripodOutside | Self::TripodOutsideUncounted => tripod::outside(),
            Self::TripodOutsideWaiting => tripod::outside_waiting(),
            Self::TripodOutsidePlain => tripod::outside_plain(),
            Self::JoinSet => competitors::inside(competitors::join_set),
            Self::PermitFirst => competitors::inside(competitors::permit_first),
            Self::PermitWithin => competitors::inside(competitors::permit_within),
            Self::Results => competitors::inside(competitors::results),
            Self::Outside => competitors::outside(),
            Self::OutsidePermit => competitors::outside_permit(),
            Self::AsyncExecutor => smol::executor(),
            Self::AsyncRuntime => smol::runtime(),
            Self::Apalis => apalis::workers(),
            Self::Heap => heap::detached(),
            Self::Rayon => rayon::scope(),
        }
    }
}

/// Divides `tasks` into this many parts, which differ by at most one.
pub(crate) fn shares(tasks: u64, parts: u64) -> impl Iterator<Item = u64> {
    (0..parts).map(move |part| (tasks + part) / parts)
}

/// Awaits the results of many tasks in batches of ten thousand. At the end, it checks that all have
/// arrived.
#[derive(Debug)]
pub(crate) struct Batch<Result> {
    results: Vec<Result>,
    sum: u64,
}

impl<Error: Debug, Result: Future<Output = std::result::Result<u64, Error>>> Batch<Result> {
    pub(crate) fn new() -> Self {
        Self { results: Vec::with_capacity(BATCH), sum: 0 }
    }

    /// Adds the future result of the next task, which is its number.
    pub(crate) async fn add(&mut self, result: Result) {
        self.results.push(result);
        if self.results.len() == BATCH {
            self.collect().await;
        }
    }

    /// Awaits the remaining results of `tasks` tasks.
    ///
    /// # Panics
    /// If a result is missing or wrong.
    pub(crate) async fn finish(mut self, tasks: u64) {
        self.collect().await;
        assert_eq!(self.sum, (0..tasks).sum::<u64>(), "a result is missing or wrong");
    }

    async fn collect(&mut self) {
        for result in self.results.drain(..) {
            self.sum += result.await.expect("every task has a result");
        }
    }
}
