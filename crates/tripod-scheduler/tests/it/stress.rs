//! Several threads, many tasks and random events; all counts must be exact.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use fastrand::Rng;
use tripod_scheduler::{
    Drain, KindLimits, Priority, SubmitError, Task, TaskError, TaskHandle, TaskScheduler,
};

use crate::support::{is_long, memory, on_threads, scheduler};

const TASKS: u64 = 1000;
const CONCURRENCY: usize = 6;

/// What the tasks themselves observed.
#[derive(Default)]
struct Seen {
    inside: AtomicU64,
    most_inside: AtomicU64,
    bytes: AtomicU64,
    most_bytes: AtomicU64,
}

/// Counts the task as running from its start until its future is dropped.
struct Inside(Arc<Seen>, u64);

impl Inside {
    fn enter(seen: Arc<Seen>, bytes: u64) -> Self {
        let inside = seen.inside.fetch_add(1, Ordering::SeqCst) + 1;
        seen.most_inside.fetch_max(inside, Ordering::SeqCst);
        let all = seen.bytes.fetch_add(bytes, Ordering::SeqCst) + bytes;
        seen.most_bytes.fetch_max(all, Ordering::SeqCst);
        Self(seen, bytes)
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        self.0.inside.fetch_sub(1, Ordering::SeqCst);
        self.0.bytes.fetch_sub(self.1, Ordering::SeqCst);
    }
}

fn any_task(random: &mut Rng, seen: &Arc<Seen>) -> Task<u64> {
    let kind = random.u64(..10);
    let turns = random.u64(..5);
    let bytes = random.u64(..3) * 20;
    let seen = Arc::clone(seen);
    let task = Task::with_context(move |context| async move {
        let _inside = Inside::enter(seen, bytes);
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        match kind {
            0 => panic!("on purpose"),
            1 => std::future::pending().await,
            2 => context.cancelled().await,
            _ => {}
        }
        turns
    });
    let priority = Priority::ALL[random.usize(..5)];
    let task = task.priority(priority).memory_bytes(bytes);
    match kind {
        1 => task.timeout(Duration::from_micros(random.u64(..2000))),
        2 => task.timeout(Duration::from_micros(500)).cancel_grace(Duration::from_micros(500)),
        3 => task.cancel_grace(Duration::from_secs(60)),
        4 => task.key(format!("key {turns}")),
        5 => task.tenant(format!("tenant {turns}")),
        6 => task.kind("limited"),
        _ => task,
    }
}

/// How the tasks of one submitter ended.
#[derive(Default)]
struct Ends {
    accepted: u64,
    values: u64,
    panics: u64,
    cancels: u64,
    timeouts: u64,
}

impl Ends {
    fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.values += other.values;
        self.panics += other.panics;
        self.cancels += other.cancels;
        self.timeouts += other.timeouts;
    }
}

async fn submit_and_await(scheduler: TaskScheduler, seed: u64, seen: Arc<Seen>) -> Ends {
    let mut random = Rng::with_seed(seed);
    let mut ends = Ends::default();
    let mut handles = Vec::new();
    for _ in 0..TASKS / 4 {
        match scheduler.submit(any_task(&mut random, &seen)) {
            Ok(handle) => handles.push((handle, false)),
            Err(SubmitError::ShuttingDown) => break,
            Err(error) => panic!("seed {seed}: {error}"),
        }
        if random.u64(..4) == 0 {
            let pick = random.usize(..handles.len());
            let (handle, was_cancelled) = &mut handles[pick];
            *was_cancelled |= handle.cancel();
        }
        if random.u64(..8) == 0 {
            tokio::task::yield_now().await;
        }
    }
    ends.accepted = handles.len() as u64;
    for (mut handle, was_cancelled) in handles {
        let result = (&mut handle).await;
        assert!(handle.status().is_final());
        assert!(!(was_cancelled && result.is_ok()), "seed {seed}: a cancelled task has a value");
        match result {
            Ok(_) => ends.values += 1,
            Err(TaskError::Panicked { .. }) => ends.panics += 1,
            Err(TaskError::Cancelled) => ends.cancels += 1,
            Err(TaskError::TimedOut { .. }) => ends.timeouts += 1,
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
    ends
}

/// Shuts down at a random moment; returns how many tasks were given back, which are dropped.
async fn shut_down_early(scheduler: &TaskScheduler, seed: u64, drain: Drain) -> u64 {
    let target = Rng::with_seed(seed).u64(..TASKS);
    while scheduler.stats().submitted < target {
        tokio::task::yield_now().await;
    }
    let report = scheduler.shutdown(drain).await;
    assert_eq!(report.unstarted.len() as u64, report.returned, "seed {seed}");
    report.returned
}

async fn run(seed: u64, early_end: Option<Drain>) {
    let memory = memory(100);
    let builder = TaskScheduler::builder().concurrency(CONCURRENCY);
    let scheduler = builder.memory(&memory).build().unwrap();
    let limits = KindLimits::new().concurrency(2).rate(10_000, Duration::from_secs(1)).burst(5);
    scheduler.limit_kind("limited", limits);
    let seen = Arc::new(Seen::default());
    let submitters: Vec<_> = (0..4)
        .map(|each| {
            let ends = submit_and_await(scheduler.clone(), seed * 4 + each, Arc::clone(&seen));
            tokio::spawn(ends)
        })
        .collect();
    let returned = match early_end {
        Some(drain) => shut_down_early(&scheduler, seed, drain).await,
        None => 0,
    };
    let mut sum = Ends::default();
    for submitter in submitters {
        sum.add(&submitter.await.unwrap());
    }
    let report = scheduler.shutdown(Drain::Finish).await;
    let stats = scheduler.stats();
    assert_eq!((report.total(), report.returned), (sum.accepted, returned), "seed {seed}");
    assert_eq!(report.finished, sum.values + sum.panics + sum.timeouts, "seed {seed}");
    assert_eq!(report.cancelled + report.aborted + returned, sum.cancels, "seed {seed}");
    assert_eq!((stats.submitted, stats.queued, stats.running), (sum.accepted, 0, 0), "seed {seed}");
    assert_eq!((stats.succeeded, stats.failed), (sum.values, sum.panics), "seed {seed}");
    assert_eq!(stats.cancelled + returned, sum.cancels, "seed {seed}");
    assert_eq!(stats.timed_out, sum.timeouts, "seed {seed}");
    assert_eq!(memory.root().used_bytes(), 0, "seed {seed}");
    assert!(memory.root().peak_bytes() <= 100, "seed {seed}");
    assert_eq!(seen.inside.load(Ordering::SeqCst), 0, "seed {seed}");
    // One more may run, for an emergency.
    assert!(seen.most_inside.load(Ordering::SeqCst) <= CONCURRENCY as u64 + 1, "seed {seed}");
    assert!(seen.most_bytes.load(Ordering::SeqCst) <= 100, "seed {seed}");
    assert!(early_end.is_some() || sum.accepted == TASKS, "seed {seed}");
}

#[test]
fn every_task_of_four_threads_is_accounted_for() {
    on_threads(4, async {
        for seed in 0..3 {
            run(seed, None).await;
        }
    });
}

#[test]
fn a_shutdown_at_any_moment_loses_no_task() {
    on_threads(4, async {
        let drains = [Drain::Finish, Drain::FinishRunning, Drain::Now];
        for (seed, drain) in drains.into_iter().enumerate() {
            run(seed as u64, Some(drain)).await;
        }
    });
}

#[test]
fn filling_and_emptying_again_and_again_loses_no_wakeup() {
    on_threads(4, async {
        let scheduler = scheduler(2);
        for _ in 0..2000 {
            let handles = [(); 3].map(|()| scheduler.submit(Task::new(async {})).unwrap());
            for handle in handles {
                handle.await.unwrap();
            }
        }
    });
}

#[test]
fn hundreds_of_schedulers_notice_when_their_last_task_has_ended() {
    on_threads(4, async {
        for round in 0..300 {
            let scheduler = scheduler(2);
            for _ in 0..round % 7 {
                drop(scheduler.submit(Task::new(tokio::task::yield_now())).unwrap());
            }
            let report = scheduler.shutdown(Drain::Finish).await;
            assert_eq!((report.finished, report.total()), (round % 7, round % 7));
        }
    });
}

#[test]
fn of_a_cancel_a_timeout_and_an_end_that_meet_one_decides() {
    const ROUNDS: usize = 200;
    let (tell, told) = mpsc::channel();
    on_threads(4, async {
        let builder = TaskScheduler::builder().concurrency(2);
        let scheduler = builder.on_complete(move |end| tell.send(end.id).unwrap()).build().unwrap();
        let mut random = Rng::with_seed(7);
        for _ in 0..ROUNDS {
            let (open, opened) = tokio::sync::oneshot::channel();
            let task = Task::new(async move { opened.await.unwrap() });
            let mut handle = scheduler.submit(task.timeout(Duration::from_millis(1))).unwrap();
            let canceller = scheduler.clone();
            let id = handle.id();
            let delay = Duration::from_micros(random.u64(..1200));
            let opener = tokio::spawn(async move { open.send(7) });
            let cancels = tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                canceller.cancel(id)
            });
            let result = (&mut handle).await;
            let was_cancelled = cancels.await.unwrap();
            let _ = opener.await.unwrap();
            assert!(!was_cancelled || result == Err(TaskError::Cancelled), "{result:?}");
            assert!(handle.status().is_final());
        }
        assert_eq!(scheduler.shutdown(Drain::Finish).await.total(), ROUNDS as u64);
    });
    let mut ends: Vec<_> = told.iter().collect();
    assert_eq!(ends.len(), ROUNDS);
    ends.sort();
    ends.dedup();
    assert_eq!(ends.len(), ROUNDS, "each end is told once");
}

/// Ends after some polls. It is woken in all possible ways: during its poll, by another thread, by
/// a waker of an earlier poll, and after its end.
struct Restless {
    polls: u64,
    random: Rng,
    wakers: Arc<Mutex<Vec<Waker>>>,
}

impl Future for Restless {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let others = self.wakers.clone();
        if self.polls == 0 {
            return Poll::Ready(());
        }
        self.polls -= 1;
        match self.random.u64(..4) {
            0 => cx.waker().wake_by_ref(),
            1 => {
                cx.waker().wake_by_ref();
                others.lock().unwrap().push(cx.waker().clone());
            }
            _ => others.lock().unwrap().push(cx.waker().clone()),
        }
        Poll::Pending
    }
}

/// Wakes all collected wakers, some of them twice, until the test is over.
fn wake_all(wakers: &Mutex<Vec<Waker>>, is_over: &AtomicUsize) {
    while is_over.load(Ordering::SeqCst) == 0 {
        let taken = std::mem::take(&mut *wakers.lock().unwrap());
        if taken.is_empty() {
            std::thread::yield_now();
        }
        for (number, waker) in taken.into_iter().enumerate() {
            if number % 3 == 0 {
                waker.wake_by_ref();
            }
            waker.wake();
        }
    }
}

fn restless(random: &mut Rng, wakers: &Arc<Mutex<Vec<Waker>>>) -> Task<()> {
    let future =
        Restless { polls: random.u64(..4), random: random.fork(), wakers: Arc::clone(wakers) };
    let task = Task::new(future).priority(Priority::ALL[random.usize(..5)]);
    match random.u64(..16) {
        0 => task.cancel_grace(Duration::from_micros(random.u64(..100))),
        1 => task.timeout(Duration::from_micros(random.u64(..100))),
        _ => task,
    }
}

#[test]
#[ignore = "slow"]
fn no_task_is_lost_whoever_wakes_and_cancels_it_and_when() {
    // Ten tasks in each round, two million in total.
    let rounds = if is_long() { 200_000 } else { 2_000 };
    let seed = std::env::var("TRIPOD_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    eprintln!("TRIPOD_SEED={seed}");
    let wakers = Arc::new(Mutex::default());
    let is_over = Arc::new(AtomicUsize::new(0));
    let threads = [(); 2].map(|()| {
        let wakers = Arc::clone(&wakers);
        let is_over = Arc::clone(&is_over);
        std::thread::spawn(move || wake_all(&wakers, &is_over))
    });
    on_threads(4, async move {
        let scheduler = scheduler(4);
        let mut random = Rng::with_seed(seed);
        for round in 0..rounds {
            let submit = |_| scheduler.submit(restless(&mut random, &wakers)).unwrap();
            let handles: Vec<TaskHandle<()>> = (0..10).map(submit).collect();
            if random.u64(..2) == 0 {
                handles[random.usize(..10)].cancel();
            }
            let all = async {
                for handle in handles {
                    let _ = handle.await;
                }
            };
            let watched = tokio::time::timeout(Duration::from_secs(30), all).await;
            assert!(watched.is_ok(), "round {round} of seed {seed} hangs: {:?}", scheduler.stats());
        }
        let report = scheduler.shutdown(Drain::Finish).await;
        assert_eq!(report.total(), 10 * rounds);
    });
    is_over.store(1, Ordering::SeqCst);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
}
