//! Tests of the heap of tasks. They need an allocator that counts, which the tests in `it` must not
//! have.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[expect(dead_code, reason = "these tests use a part of it")]
#[path = "../it/support.rs"]
mod support;

#[path = "../it/container.rs"]
mod container;

mod backlog;
mod batches;
mod crowds;
#[cfg(feature = "tower")]
mod default_service;
mod exemptions;
mod host;
mod idle;
#[cfg(feature = "tower")]
mod light;
mod native;
mod random;
#[cfg(feature = "tower")]
mod refusals;
#[cfg(target_os = "linux")]
mod resident;
#[cfg(feature = "tower")]
mod routes;
mod run;
mod trials;
#[cfg(feature = "tower")]
mod uploads;

use std::assert_matches;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use proptest::prelude::*;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use tripod_memory::{CountingAllocator, MemoryManager, SystemMemory};
use tripod_metrics::MetricsCollector;
use tripod_scheduler::adaptive::TaskProfile;
use tripod_scheduler::{
    Drain, Priority, Retry, SubmitError, Task, TaskError, TaskScheduler, TaskSchedulerBuilder,
    TaskStatus, WaitReason,
};
use tripod_testing::wait_until;

use container::Container;
use support::{Gate, Log, on_threads, scheduler_with_memory, settle, soon};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator::new();

const MIB: u64 = 1 << 20;
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const WAITS: TaskStatus = TaskStatus::WaitingFor(WaitReason::Memory);

/// Memory that is counted, but never touched.
fn rows(mib: u64) -> Vec<u8> {
    black_box(Vec::with_capacity((mib * MIB) as usize))
}

/// All heap of the process counts, so the thread of a test keeps the others out until it ends.
fn run_alone() {
    thread_local! {
        static HELD: Turn = take_turn();
    }
    HELD.with(|_| ());
}

/// Holds the folder in `/proc` of the thread whose turn it is, on systems that have one.
type Turn = MutexGuard<'static, Option<PathBuf>>;

fn take_turn() -> Turn {
    static TURN: Mutex<Option<PathBuf>> = Mutex::new(None);
    let mut turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let own = std::fs::read_link("/proc/thread-self").map(|path| Path::new("/proc").join(path));
    // A thread reports the last memory that it has freed only after it has given up its turn. A
    // waiting task would take that for the work of a consumer, and wait longer.
    if let Some(previous) = std::mem::replace(&mut *turn, own.ok()) {
        while previous.exists() {
            std::thread::yield_now();
        }
    }
    turn
}

fn within(budget_mib: u64) -> (TaskScheduler, MemoryManager) {
    run_alone();
    let memory = support::memory(budget_mib * MIB);
    (scheduler_with_memory(1000, &memory), memory)
}

fn builder(memory: &MemoryManager) -> TaskSchedulerBuilder {
    TaskScheduler::builder().concurrency(1000).memory(memory)
}

fn strictly_within(budget_mib: u64) -> TaskScheduler {
    run_alone();
    builder(&support::memory(budget_mib * MIB)).strict_heap(true).build().unwrap()
}

fn heap_mib(scheduler: &TaskScheduler) -> u64 {
    scheduler.stats().heap.unwrap().bytes / MIB
}

/// A task that holds its memory until it has passed the gate.
fn holding(mib: u64, gate: &Gate) -> Task<()> {
    let gate = gate.clone();
    Task::new(async move {
        let _rows = rows(mib);
        gate.pass().await;
    })
}

fn processors() -> usize {
    std::thread::available_parallelism().unwrap().get()
}

/// Notes the most that tasks have held at once.
#[derive(Clone, Default)]
struct Peak(Arc<(AtomicUsize, AtomicUsize)>);

/// Memory that counts towards a [`Peak`] until it is dropped.
struct Rows(Vec<u8>, Peak);

impl Drop for Rows {
    fn drop(&mut self) {
        self.1.0.0.fetch_sub(self.0.capacity() >> 20, Ordering::SeqCst);
    }
}

impl Peak {
    fn rows(&self, mib: u64) -> Rows {
        let held = self.0.0.fetch_add(mib as usize, Ordering::SeqCst) + mib as usize;
        self.0.1.fetch_max(held, Ordering::SeqCst);
        Rows(rows(mib), self.clone())
    }

    /// The peak since the last call, in MiB.
    fn take(&self) -> u64 {
        self.0.1.swap(0, Ordering::SeqCst) as u64
    }

    fn task(&self, mib: u64) -> Task<()> {
        Task::new(self.clone().hold(mib))
    }

    async fn hold(self, mib: u64) {
        let _rows = self.rows(mib);
        sleep(100 * MS).await;
    }

    async fn of(&self, scheduler: &TaskScheduler, tasks: impl Iterator<Item = Task<()>>) -> usize {
        let ended = soon(join_all(tasks.map(|task| scheduler.submit(task).unwrap()))).await;
        assert!(ended.iter().all(Result::is_ok));
        self.0.1.swap(0, Ordering::SeqCst)
    }
}

#[tokio::test(start_paused = true)]
async fn the_heap_beyond_a_reservation_is_charged_shown_and_holds_new_tasks_back() {
    let ((scheduler, memory), gate) = (within(16), Gate::new());
    let line = line!() + 1;
    let greedy = scheduler.submit(holding(100, &gate).kind("greedy").memory_bytes(MIB)).unwrap();
    gate.until_arrivals(1).await;
    assert_eq!(memory.stats().reserved_bytes, 100 * MIB);
    let heap = scheduler.stats().heap.unwrap();
    assert_eq!(
        (heap.charged_bytes, &*heap.by_kind[0].kind, heap.by_kind[0].bytes / MIB),
        (99 * MIB, "greedy", 100)
    );
    assert_eq!((heap.largest[0].id, heap.largest[0].location.line()), (greedy.id(), line));
    assert!(
        scheduler.why(greedy.id()).unwrap().to_string().ends_with("it has 100.0 MiB on the heap")
    );

    let later = [0, 1].map(|bytes| Task::new(async {}).kind("later").memory_bytes(bytes));
    let later = later.map(|task| scheduler.submit(task).unwrap());
    let alarm = scheduler.submit(Task::new(async {}).priority(Priority::Emergency)).unwrap();
    sleep(Duration::from_secs(15)).await;
    assert_eq!(
        (later.each_ref().map(|it| it.status()), alarm.is_finished()),
        ([WAITS, WAITS], true)
    );
    let why = scheduler.why(later[0].id()).unwrap().to_string();
    assert!(why.contains("99.0 MiB on the heap beyond their reservations; "), "{why}");
    assert!(why.ends_with(&format!("task {} (greedy) holds 100 MiB", greedy.id())), "{why}");
    let opened = Instant::now();
    gate.open(1);
    soon(join_all(later)).await;
    assert_eq!((opened.elapsed(), memory.stats().reserved_bytes), (Duration::ZERO, 0));
}

#[tokio::test(start_paused = true)]
async fn a_standstill_is_logged_once_with_its_holders() {
    let (warn, warnings) = std::sync::mpsc::channel();
    let (scheduler, _memory) = within(16);
    let _logging = tracing::subscriber::set_default(support::Warnings(warn));
    let gate = Gate::new();
    let _jobs = [(); 2].map(|()| scheduler.submit(holding(10, &gate).kind("job")).unwrap());
    sleep(4900 * MS).await;
    assert_eq!(warnings.try_iter().count(), 0);
    sleep(14_000 * MS).await;
    assert_eq!(
        Vec::from_iter(warnings.try_iter()),
        [
            "message=the line for heap has stood still for 5 s, and its first task lacks 10 MiB; of a budget of 16 MiB, \
          tasks and buffers hold 10 MiB and other heap 0 MiB; task 1 (job) holds 10 MiB "
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn memory_that_outlives_its_task_counts_until_it_is_freed() {
    let (scheduler, memory) = within(16);
    let result = scheduler
        .submit(Task::new(async { rows(8) }).memory_bytes(8 * MIB))
        .unwrap()
        .await
        .unwrap();
    assert_eq!((heap_mib(&scheduler), memory.stats().reserved_bytes), (8, 8 * MIB));
    let large = scheduler.submit(Task::new(async {}).memory_bytes(12 * MIB)).unwrap();
    sleep(100 * MS).await;
    assert_eq!(large.status(), WAITS);
    std::thread::spawn(move || drop(result)).join().unwrap();
    tokio::time::timeout(50 * MS, large).await.unwrap().unwrap();

    let result = scheduler.submit(Task::new(async { rows(8) })).unwrap().await.unwrap();
    drop(result);
    assert!(memory.try_reserve(16 * MIB).is_ok(), "a refusal must be true");
}

#[tokio::test(start_paused = true)]
async fn results_that_fill_the_budget_let_the_other_tasks_run_one_by_one() {
    for bytes in [0, 2 * MIB] {
        let ((scheduler, _memory), begun) = (within(16), Instant::now());
        let tasks = (0..40)
            .map(|_| scheduler.submit(Task::new(async { rows(2) }).memory_bytes(bytes)).unwrap());
        let results = soon(join_all(tasks)).await;
        assert!((6000..6800).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
        assert_eq!((results.len(), heap_mib(&scheduler)), (40, 80));
    }
}

#[tokio::test(start_paused = true)]
async fn results_that_fit_the_container_are_collected_without_a_stall() {
    let ((_container, builder), began) = (Container::of(256, 205), Instant::now());
    let (scheduler, mut results) = (builder.build().unwrap(), Vec::new());
    for _ in 0..22 {
        results.push(scheduler.submit(async { (rows(10), sleep(10 * MS).await) }).unwrap().await);
    }
    assert_eq!((results.iter().flatten().count(), began.elapsed()), (22, 220 * MS));
}

#[tokio::test(start_paused = true)]
async fn the_younger_of_two_tasks_that_overdraw_the_budget_is_paused_until_there_is_room() {
    let ((scheduler, _memory), gate, log) = (within(16), Gate::new(), Log::default());
    let _older = scheduler.submit(holding(10, &gate)).unwrap();
    let steps = log.clone();
    let younger = Task::new(async move {
        let mut all = Vec::new();
        for _ in 0..3 {
            all.push(rows(4));
            steps.write("step");
            tokio::task::yield_now().await;
        }
    });
    let younger = scheduler.submit(younger).unwrap();
    sleep(900 * MS).await;
    assert_eq!((log.entries().len(), scheduler.stats().heap.unwrap().paused), (2, 1));
    assert!(
        scheduler
            .why(younger.id())
            .unwrap()
            .to_string()
            .ends_with("is paused until the budget has room")
    );
    let opened = Instant::now();
    gate.open(1);
    soon(younger).await.unwrap();
    assert_eq!(opened.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_paused_task_can_be_cancelled_and_a_shutdown_ends_it() {
    let ((scheduler, memory), gate) = (within(16), Gate::new());
    let _older = scheduler.submit(holding(10, &gate)).unwrap();
    let growing = || async {
        let _rows = (tokio::task::yield_now().await, rows(10));
        tokio::task::yield_now().await;
    };
    let [first, second] = [(); 2].map(|()| scheduler.submit(Task::new(growing())).unwrap());
    sleep(MS).await;
    assert_eq!(scheduler.stats().heap.unwrap().paused, 2);
    assert!(first.cancel());
    assert_eq!(first.await, Err(TaskError::Cancelled));
    scheduler.shutdown(Drain::Now).await;
    assert_eq!((second.await, memory.stats().reserved_bytes), (Err(TaskError::Cancelled), 0));
}

#[tokio::test(start_paused = true)]
async fn children_do_not_wait_for_the_parent_that_awaits_them() {
    let ((scheduler, _memory), begun) = (within(16), Instant::now());
    for parent_mib in [10, 20] {
        let parent = Task::with_context(move |context| async move {
            let _rows = rows(parent_mib);
            for _ in 0..20 {
                let child = Task::new(async {
                    let _rows = rows(8);
                    tokio::task::yield_now().await;
                });
                context.submit(child.kind("child")).unwrap().await.unwrap();
            }
        });
        soon(scheduler.submit(parent).unwrap()).await.unwrap();
    }
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_unknown_tasks_fits_and_so_do_known_ones() {
    let ((scheduler, _memory), peak) = (within(16), Peak::default());
    assert_eq!(peak.of(&scheduler, (0..100).map(|_| peak.task(5))).await, 15);
    assert_eq!(peak.of(&scheduler, (0..4).map(|_| peak.task(5).kind("resize"))).await, 15);
    let begun = Instant::now();
    assert_eq!(peak.of(&scheduler, (0..99).map(|_| peak.task(5).kind("resize"))).await, 15);
    assert_eq!(begun.elapsed(), 3300 * MS);
    assert_eq!(scheduler.stats().heap.unwrap().by_kind[0].learned_bytes.unwrap() / MIB, 5);
}

#[tokio::test(start_paused = true)]
async fn the_size_of_the_input_lets_more_small_tasks_run_and_a_tiny_kind_never_waits() {
    let ((scheduler, _memory), peak, gate) = (within(16), Peak::default(), Gate::new());
    let sized =
        |mib| peak.task(mib).kind("parse").profile(TaskProfile::default().size_bytes(mib * 100));
    let unknown = |_| peak.task(4).kind("new").profile(TaskProfile::default().size_bytes(MIB / 16));
    let begun = Instant::now();
    // Two at once by the guess, then four.
    assert_eq!((peak.of(&scheduler, (0..10).map(unknown)).await, begun.elapsed()), (16, 300 * MS));
    peak.of(&scheduler, [sized(12)].into_iter()).await;
    assert_eq!(peak.of(&scheduler, (0..50).map(|_| sized(1))).await, 16);
    assert_eq!(peak.of(&scheduler, (0..5).map(|_| sized(12))).await, 12);

    let health = || scheduler.submit(Task::new(async {}).kind("health")).unwrap();
    health().await.unwrap();
    let _greedy = scheduler.submit(holding(100, &gate)).unwrap();
    gate.until_arrivals(1).await;
    tokio::time::timeout(MS, health()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_task_beyond_its_limit_is_cancelled_at_its_next_await() {
    let scheduler = TaskScheduler::builder().build().unwrap();
    let gate = Gate::new();
    let error =
        scheduler.submit(holding(5, &gate).heap_limit_bytes(MIB)).unwrap().await.unwrap_err();
    assert_matches!(error, TaskError::HeapLimit { used_bytes, limit_bytes: MIB } if used_bytes / MIB == 5);
    assert_eq!(heap_mib(&scheduler), 0);
    let brief = Task::new(async {
        drop(rows(5));
        sleep(MS).await;
    });
    assert_eq!(scheduler.submit(brief.heap_limit_bytes(MIB)).unwrap().await, Ok(()));

    let blind = TaskScheduler::builder().count_heap(false).build().unwrap();
    let refused = blind.submit(Task::new(async {}).heap_limit_bytes(MIB)).unwrap_err();
    assert_eq!((refused, blind.stats().heap), (SubmitError::HeapNotCounted, None));
}

#[tokio::test(start_paused = true)]
async fn each_attempt_has_its_own_heap() {
    let ((scheduler, _memory), (peaks, mut peak)) = (within(16), mpsc::unbounded_channel());
    let retried = Task::retrying(Retry::attempts(3), |context| async move {
        let _rows = rows(u64::from(6 / context.attempt()));
        sleep(MS).await;
        Err::<(), _>("again")
    });
    let retried = retried.on_complete(move |end| peaks.send(end.heap_peak_bytes).unwrap());
    scheduler.submit(retried).unwrap().await.unwrap().unwrap_err();
    assert_eq!(peak.recv().await.flatten().unwrap() / MIB, 2);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_a_task_submits_are_not_its_heap() {
    let (scheduler, _memory) = within(16);
    let parent = Task::with_context(|context| async move {
        let mut children = Vec::new();
        children.extend((0..2000).map(|_| context.submit(Task::new(async {})).unwrap()));
        settle().await;
    });
    assert_eq!(scheduler.submit(parent.heap_limit_bytes(2 * MIB)).unwrap().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn long_tasks_that_fill_the_budget_let_few_others_beyond_it() {
    let ((scheduler, _memory), gate) = (within(16), Gate::new());
    gate.open(1);
    scheduler.submit(holding(7, &gate).kind("job")).unwrap().await.unwrap();
    let _jobs =
        Vec::from_iter((0..50).map(|_| scheduler.submit(holding(7, &gate).kind("job")).unwrap()));
    sleep(Duration::from_secs(300)).await;
    assert_eq!(scheduler.stats().running, 4);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_fit_the_budget_meet_whatever_is_held_outside_of_tasks() {
    run_alone();
    for outside_mib in [16, 32, 48, 200] {
        let _outside = rows(outside_mib);
        let ((scheduler, _memory), barrier) = (within(64), Arc::new(tokio::sync::Barrier::new(8)));
        let submit = |_| {
            let barrier = Arc::clone(&barrier);
            let task = Task::new(async move {
                let _rows = rows(7);
                barrier.wait().await;
            });
            scheduler.submit(task).unwrap()
        };
        let began = Instant::now();
        assert!(soon(join_all((0..8).map(submit))).await.iter().all(Result::is_ok));
        // Each may wait 20 seconds for its start, and 5 in a pause.
        assert!(began.elapsed() < 8 * 25_000 * MS, "{outside_mib} MiB: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_kind_is_small_only_until_one_of_its_tasks_grows_or_its_memory_adds_up() {
    let ((scheduler, _memory), gate) = (within(16), Gate::new());
    let submit = |task: Task<()>| scheduler.submit(task.kind("mixed")).unwrap();
    for _ in 0..10 {
        let small = (0..200).map(|_| submit(Task::new(async {})));
        let _ = tokio::time::timeout(MS, join_all(small)).await;
        drop(submit(holding(10, &gate)));
        sleep(MS).await;
    }
    assert_eq!(heap_mib(&scheduler), 10, "a second one does not fit");
}

#[tokio::test(start_paused = true)]
async fn tasks_whose_learned_reservations_fill_the_budget_get_a_buffer_or_a_child() {
    for is_child in [false, true] {
        let (scheduler, memory) = within(64);
        let submit = |_| {
            let buffer = memory.acquire_when_free(8 << 20);
            let task = Task::with_context(move |context| async move {
                drop((rows(15), sleep(200 * MS).await));
                if is_child {
                    context.submit(Task::new(async {}).memory_bytes(8 * MIB)).unwrap().await.is_ok()
                } else {
                    buffer.await.is_ok()
                }
            });
            scheduler.submit(task.kind("parse")).unwrap()
        };
        assert_eq!(submit(0).await, Ok(true));
        let began = Instant::now();
        assert_eq!(soon(join_all((0..8).map(submit))).await, [const { Ok(true) }; 8]);
        assert!(began.elapsed() < 2000 * MS, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_whose_heap_fills_the_budget_get_their_buffers() {
    // With a task that never ends, the waiting ones alone do not explain the wait.
    for (lasting_mib, seconds) in [(0, 0..5), (12, 0..10)] {
        let ((scheduler, memory), gate) = (within(16), Gate::new());
        let _lasting = scheduler.submit(holding(lasting_mib, &gate)).unwrap();
        let submit = |_| {
            let buffer = memory.acquire_when_free(2 << 20);
            let task = Task::new(async move {
                let _held =
                    (rows(1), sleep(100 * MS).await, buffer.await.unwrap(), sleep(100 * MS).await);
            });
            scheduler.submit(task).unwrap()
        };
        let began = Instant::now();
        assert!(soon(join_all((lasting_mib..17).map(submit))).await.iter().all(Result::is_ok));
        assert!(seconds.contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_whose_heap_fills_the_budget_get_a_buffer_and_then_a_child() {
    let (scheduler, memory) = within(64);
    let submit = |_| {
        let [own, of_child] = [64 << 10, 4096].map(|len| memory.acquire_when_free(len));
        let task = Task::with_context(move |context| async move {
            let _held = (
                rows(7),
                sleep(500 * MS).await,
                rows(2),
                sleep(700 * MS).await,
                own.await.unwrap(),
            );
            assert!(context.submit(Task::new(of_child)).unwrap().await.unwrap().is_ok());
        });
        scheduler.submit(task).unwrap()
    };
    let began = Instant::now();
    assert!(soon(join_all((0..8).map(submit))).await.iter().all(Result::is_ok));
    assert!(began.elapsed() < 9000 * MS, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn tasks_whose_heap_fills_the_budget_get_a_buffer_and_then_meet() {
    let ((scheduler, memory), barrier) = (within(64), Arc::new(tokio::sync::Barrier::new(8)));
    let submit = |_| {
        let buffer = memory.acquire_when_free(64 << 10);
        let barrier = Arc::clone(&barrier);
        let task = Task::new(async move {
            let _held = (rows(7), sleep(500 * MS).await, rows(2), sleep(700 * MS).await);
            drop(buffer.await.unwrap());
            barrier.wait().await;
        });
        scheduler.submit(task).unwrap()
    };
    let began = Instant::now();
    assert!(soon(join_all((0..8).map(submit))).await.iter().all(Result::is_ok));
    assert!(began.elapsed() < 20_000 * MS, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_grows_is_paused_only_once_for_its_producer() {
    let ((scheduler, _memory), (sender, mut items), begun) =
        (within(16), mpsc::channel(18), Instant::now());
    let producer = Task::new(async move {
        for _ in 0..200 {
            sender.send(rows(1)).await.unwrap();
            sleep(MS).await;
        }
    });
    let consumer = Task::new(async move {
        let mut kept = Vec::new();
        while let Some(_item) = items.recv().await {
            kept.push(vec![0_u8; 20_000]);
            sleep(20 * MS).await;
        }
    });
    soon(join_all([producer, consumer].map(|task| scheduler.submit(task).unwrap()))).await;
    assert!(begun.elapsed() < 8000 * MS, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_heap_keeps_no_running_task_from_a_buffer_or_a_reservation() {
    let (scheduler, memory) = within(16);
    let task = Task::new(async move {
        let _held = (
            rows(17),
            sleep(MS).await,
            memory.acquire(4 << 20).unwrap(),
            memory.reserve(12 * MIB).await.unwrap(),
        );
        memory.try_reserve(1).is_err()
    });
    assert_eq!(tokio::time::timeout(2 * MS, scheduler.submit(task).unwrap()).await, Ok(Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn a_consumer_is_not_paused_for_long_for_its_producer() {
    for late in [Duration::ZERO, 18 * MS] {
        let ((scheduler, _memory), (sender, mut items), begun) =
            (within(16), mpsc::channel(30), Instant::now());
        let producer = Task::new(async move {
            for _ in 0..200 {
                sender.send(rows(1)).await.unwrap();
                sleep(MS).await;
            }
        });
        let consumer = Task::new(async move {
            sleep(late).await;
            while let Some(_item) = items.recv().await {
                let copy = rows(1);
                sleep(2 * MS).await;
                drop(copy);
                sleep(MS).await;
            }
        });
        soon(join_all([producer, consumer].map(|task| scheduler.submit(task).unwrap()))).await;
        assert!(begun.elapsed() < 700 * MS, "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_given_need_does_not_wait_for_ever_behind_learned_reservations() {
    let ((scheduler, _memory), gate) = (within(16), Gate::new());
    scheduler.submit(Task::new(async { drop(rows(12)) }).kind("a")).unwrap().await.unwrap();
    let _holder = scheduler.submit(holding(12, &gate).kind("a")).unwrap();
    gate.until_arrivals(1).await;
    let given = scheduler.submit(Task::new(async {}).memory_bytes(8 * MIB)).unwrap();
    tokio::time::timeout(Duration::from_secs(60), given).await.unwrap().unwrap();
}

impl Container {
    /// A group of 160 MiB, of which tasks may fill 140.
    fn new() -> (Self, TaskScheduler) {
        let (container, builder) = Self::of(160, 1000);
        container.set_resident_mib(0);
        (container, builder.build().unwrap())
    }

    /// The files do not say what is resident, so the counted heap stands for that.
    fn of(limit_mib: u64, budget_mib: u64) -> (Self, TaskSchedulerBuilder) {
        run_alone();
        let container = Self::with_limit(limit_mib);
        let builder = builder(&container.memory(budget_mib));
        (container, builder)
    }
}

#[tokio::test(start_paused = true)]
async fn a_learned_need_waits_until_the_control_group_has_room() {
    let ((container, scheduler), gate) = (Container::new(), Gate::new());
    let late = async { (sleep(SECOND).await, drop(rows(40))) };
    scheduler.submit(Task::new(late).kind("parse")).unwrap().await.unwrap();
    // These have begun to allocate, and each may come to take 50 MiB.
    let submit = |_| scheduler.submit(holding(12, &gate).kind("parse")).unwrap();
    let tasks = [0, 1, 2].map(submit);
    sleep(100 * MS).await;
    assert_eq!(tasks.each_ref().map(|task| task.status() == WAITS), [false, false, true]);
    let why = scheduler.why(tasks[2].id()).unwrap().to_string();
    assert!(why.ends_with("near the memory limit of its control group"), "{why}");

    // One of them ends, but a trim does not get its pages back.
    container.set_resident_mib(100);
    sleep(400 * MS).await;
    gate.open(1);
    sleep(300 * MS).await;
    assert_eq!(tasks[2].status(), WAITS);
    container.set_resident_mib(10);
    sleep(100 * MS).await;
    assert_ne!(tasks[2].status(), WAITS);
}

#[tokio::test(start_paused = true)]
async fn tasks_run_one_by_one_in_a_control_group_that_stays_full() {
    for kind in [Some("parse"), None] {
        let ((container, scheduler), peak) = (Container::new(), Peak::default());
        let task = || kind.into_iter().fold(peak.task(4), Task::kind);
        scheduler.submit(task()).unwrap().await.unwrap();
        container.set_resident_mib(159);
        // A measurement is good for this long.
        sleep(10 * MS).await;
        let begun = Instant::now();
        assert_eq!(peak.of(&scheduler, (0..10).map(|_| task())).await, 4, "{kind:?}");
        assert!(begun.elapsed() < 1200 * MS, "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
#[cfg(target_os = "linux")]
async fn a_tight_control_group_gets_no_huge_pages_from_the_first_task_on() {
    let (_container, scheduler) = Container::new();
    let task = Task::new(async { std::fs::read_to_string("/proc/self/status").unwrap() });
    let status = scheduler.submit(task).unwrap().await.unwrap();
    assert!(!status.contains("THP_enabled:\t1"), "{status}");
}

#[tokio::test(start_paused = true)]
async fn the_buffers_of_sockets_take_from_the_room_of_the_control_group() {
    for (socket_mib, peak_mib) in [(0, 100), (80, 50)] {
        let (container, scheduler) = Container::new();
        container.write("sys/fs/cgroup/memory.stat", &format!("sock {}\n", socket_mib * MIB));
        let peak = Peak::default();
        let tasks = (0..6).map(|_| peak.task(50).kind("parse"));
        assert_eq!(peak.of(&scheduler, tasks).await, peak_mib);
    }
}

#[tokio::test(start_paused = true)]
async fn a_budget_of_nothing_starts_no_task_that_is_known_to_need_memory() {
    let ((scheduler, memory), peak) = (within(16), Peak::default());
    peak.of(&scheduler, [peak.task(8).kind("a")].into_iter()).await;
    memory.root().set_limit_bytes(0);
    let refused = soon(scheduler.submit(peak.task(8).kind("a")).unwrap()).await;
    assert_matches!(refused, Err(TaskError::Unsatisfiable { budget_bytes: 0, .. }));
}

#[tokio::test(start_paused = true)]
async fn tasks_of_a_new_kind_that_allocate_late_keep_the_budget() {
    late_tasks_keep_the_budget(false).await;
}

#[tokio::test(start_paused = true)]
async fn so_do_those_of_a_kind_that_was_small() {
    late_tasks_keep_the_budget(true).await;
}

async fn late_tasks_keep_the_budget(was_small: bool) {
    let ((scheduler, _memory), peak) = (within(16), Peak::default());
    if was_small {
        scheduler.submit(Task::new(async {}).kind("late")).unwrap().await.unwrap();
    }
    let late = |_| {
        let scheduler = scheduler.clone();
        let counts = Arc::clone(&peak.0);
        let task = Task::new(async move {
            sleep(10 * MS).await;
            let _rows = rows(5);
            counts.1.fetch_max(heap_mib(&scheduler) as usize, Ordering::SeqCst);
            sleep(100 * MS).await;
        });
        task.kind("late")
    };
    assert_eq!(peak.of(&scheduler, (0..40).map(late)).await, 15);
}

#[tokio::test(start_paused = true)]
async fn emergencies_of_a_new_kind_and_children_without_one_keep_the_budget() {
    for (kind, priority) in [(Some("page"), Priority::Emergency), (None, Priority::Normal)] {
        let ((scheduler, _memory), peak) = (within(16), Peak::default());
        let child = |_| kind.into_iter().fold(peak.task(5).priority(priority), Task::kind);
        let children = Vec::from_iter((0..40).map(child));
        let parent = Task::with_context(async |context| {
            join_all(children.into_iter().map(|child| context.submit(child).unwrap())).await;
        });
        assert_eq!(peak.of(&scheduler, [parent].into_iter()).await, 15, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn emergencies_that_await_helpers_keep_the_budget_as_other_tasks_do() {
    for priority in [Priority::Normal, Priority::Emergency] {
        let ((scheduler, _memory), peak) = (within(16), Peak::default());
        let parent = |_| {
            let scheduler = scheduler.clone();
            let counts = Arc::clone(&peak.0);
            let task = Task::new(async move {
                let _rows = rows(4);
                counts.1.fetch_max(heap_mib(&scheduler) as usize, Ordering::SeqCst);
                scheduler.submit(Task::new(sleep(MS))).unwrap().await.unwrap();
                sleep(100 * MS).await;
            });
            task.priority(priority)
        };
        let begun = Instant::now();
        let mib = peak.of(&scheduler, (0..40).map(parent)).await;
        assert!(
            mib <= 24 && begun.elapsed() < 5000 * MS,
            "{priority:?}: {mib}, {:?}",
            begun.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_tasks_start_together_once_their_kind_is_known_to_be_tiny() {
    let ((scheduler, _memory), peak) = (within(16), Peak::default());
    let _kept = scheduler.submit(Task::new(async { rows(20) })).unwrap().await.unwrap();
    let begun = Instant::now();
    peak.of(&scheduler, (0..100).map(|_| peak.task(0).kind("ping"))).await;
    assert!(begun.elapsed() < 2500 * MS, "{:?}", begun.elapsed());
}

#[test]
fn a_blocking_task_is_never_paused() {
    on_threads(2, async {
        let ((scheduler, _memory), gate) = (within(16), Gate::new());
        let senior = scheduler.submit(holding(3, &gate).priority(Priority::Emergency)).unwrap();
        gate.until_arrivals(1).await;
        let _debt = scheduler.submit(Task::new(async { rows(20) })).unwrap().await.unwrap();
        let blocking = Task::blocking(|_| 7).priority(Priority::Emergency);
        assert_eq!(scheduler.submit(blocking).unwrap().await.unwrap(), 7);
        gate.open(1);
        senior.await.unwrap();
    });
}

#[tokio::test(start_paused = true)]
async fn a_tiny_allocation_counts_as_the_smallest_block() {
    let (scheduler, _memory) = within(100);
    // Each takes 32 bytes, and 8 for its pointer.
    let boxes = Task::new(async { Vec::from_iter((0..1 << 18).map(Box::<u32>::new)) });
    let _boxes = scheduler.submit(boxes).unwrap().await.unwrap();
    assert_eq!(heap_mib(&scheduler), 10);
}

#[test]
fn blocking_tasks_count_while_they_run_and_are_told_of_their_limit() {
    on_threads(2, async {
        run_alone();
        let memory = support::memory(16 * MIB);
        let metrics = MetricsCollector::new();
        let scheduler = TaskScheduler::builder().memory(&memory).metrics(&metrics).build().unwrap();
        let ((grown, has_grown), (grow, may_grow)) =
            (oneshot::channel(), std::sync::mpsc::channel());
        let blocking = Task::blocking(move |context| {
            let _rows = rows(10);
            grown.send(()).unwrap();
            may_grow.recv().unwrap();
            let _more = rows(10);
            wait_until(|| context.is_cancelled());
        });
        let blocking = scheduler.submit(blocking.kind("sort").heap_limit_bytes(15 * MIB)).unwrap();
        has_grown.await.unwrap();
        assert_eq!(memory.root().used_bytes() / MIB, 10);
        let named = format!(
            "tripod_scheduler_task_heap_bytes{{task=\"{}\",kind=\"sort\",location=",
            blocking.id()
        );
        while !metrics.encode_text().contains(&named) {
            sleep(10 * MS).await;
        }
        assert!(
            metrics.encode_text().contains("tripod_scheduler_kind_heap_bytes{kind=\"sort\"} 1048")
        );
        grow.send(()).unwrap();
        assert_matches!(blocking.await, Err(TaskError::HeapLimit { .. }));
        assert!(!metrics.encode_text().contains(&named));
    });
}

#[test]
fn tasks_that_move_between_threads_and_free_for_each_other_leave_nothing() {
    on_threads(3, async {
        let (scheduler, memory) = within(8);
        let passed = Arc::new(Mutex::new(Vec::new()));
        let tasks = (0..300).map(|number| {
            let passed = Arc::clone(&passed);
            let task = Task::new(async move {
                for step in 0..4 {
                    let strings =
                        Vec::from_iter((0..50).map(|_| String::with_capacity(1000 * step)));
                    let _theirs = (
                        std::mem::replace(&mut *passed.lock().unwrap(), strings),
                        rows(number % 3),
                    );
                    tokio::task::yield_now().await;
                }
            });
            scheduler.submit(task.kind(["a", "b"][number as usize % 2])).unwrap()
        });
        assert!(join_all(tasks).await.iter().all(Result::is_ok));
        drop(passed);
        assert_eq!(heap_mib(&scheduler), 0);
        assert!(memory.stats().reserved_bytes < MIB / 2);
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Each task may wait unseen for one with a higher `rank`, whether that has started or not.
    #[test]
    fn tasks_that_wait_for_each_other_all_end(
        tasks in prop::collection::vec((0..12_u64, 0..3_u64, 0..5_usize, 0..8_usize, any::<[bool; 3]>()), 1..8),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let (scheduler, _memory) = within(16);
            let ended = Arc::new(watch::Sender::new(0_u8));
            let ranks = tasks.iter().fold(0, |all, task| all | 1 << task.3);
            let handles = tasks.iter().map(|&(mib, given, priority, rank, [waits, keeps, has_kind])| {
                let ended = Arc::clone(&ended);
                let higher: u8 = if waits { ranks & !(u8::MAX >> (7 - rank)) } else { 0 };
                let task = Task::new(async move {
                    let first = rows(mib);
                    sleep(MS).await;
                    let _second = rows(mib);
                    ended.subscribe().wait_for(|ended| ended & higher == higher).await.unwrap();
                    ended.send_modify(|ended| *ended |= 1 << rank);
                    keeps.then_some(first)
                });
                let task = task.priority(Priority::ALL[priority]).memory_bytes(given * MIB);
                scheduler.submit(if has_kind { task.kind("a") } else { task }).unwrap()
            });
            let all = tokio::time::timeout(Duration::from_secs(1_000_000), join_all(handles)).await;
            assert!(all.expect("a task never ends").iter().all(Result::is_ok));
        });
    }
}

#[tokio::test]
async fn a_task_reads_the_peak_of_its_own_heap() {
    let (scheduler, _memory) = within(100);
    let task = Task::with_context(async |context| {
        drop(rows(7));
        context.heap_peak_bytes()
    });
    assert_eq!(scheduler.submit(task).unwrap().await.unwrap().unwrap() / MIB, 7);
}

#[tokio::test(start_paused = true)]
async fn tasks_without_a_kind_learn_from_their_place_in_the_source() {
    run_alone();
    let scheduler = TaskScheduler::builder().memory(support::memory(256 * MIB)).build().unwrap();
    let peak = Peak::default();
    let download_and_decode =
        |peak: Peak| async move { (sleep(SECOND).await, peak.hold(30).await).1 };
    let tasks = (0..100).map(|_| Task::new(download_and_decode(peak.clone())));
    assert_eq!(peak.of(&scheduler, tasks).await, 240);
}

#[tokio::test(start_paused = true)]
async fn the_stages_of_a_pipeline_never_stall_if_it_fits_the_headroom() {
    assert!(time_of_pipeline(200).await < 500 * MS);
    for budget_mib in [130, 140, 150] {
        let time = time_of_pipeline(budget_mib).await;
        assert!(time < 800 * MS, "{budget_mib} MiB: {time:?}");
    }
}

/// Six stages pass on rows of 10 MiB. They would fill 160 MiB, and a writer takes 400 ms for them.
async fn time_of_pipeline(budget_mib: u64) -> Duration {
    let ((scheduler, _memory), began) = (within(budget_mib), Instant::now());
    let (sender, mut output) = mpsc::channel(1);
    let source = async move {
        for _ in 0..20 {
            sender.send(rows(10)).await.unwrap();
        }
    };
    scheduler.submit(source).unwrap();
    for _ in 0..6 {
        let (sender, next) = mpsc::channel(1);
        let mut input = std::mem::replace(&mut output, next);
        let stage = async move {
            while let Some(row) = input.recv().await {
                let converted = rows(10);
                drop(row);
                sleep(5 * MS).await;
                sender.send(converted).await.unwrap();
            }
        };
        scheduler.submit(stage).unwrap();
    }
    while soon(output.recv()).await.is_some() {
        sleep(20 * MS).await;
    }
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn tasks_without_a_kind_that_allocate_after_a_wait_keep_the_budget() {
    let ((scheduler, _memory), peak) = (within(100), Peak::default());
    let task = |_| {
        let peak = peak.clone();
        Task::new(async move { drop((sleep(SECOND).await, peak.rows(30), sleep(SECOND).await)) })
    };
    assert_eq!(peak.of(&scheduler, (0..40).map(task)).await, 90);
}
