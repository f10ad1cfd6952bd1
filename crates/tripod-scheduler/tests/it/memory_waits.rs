//! Tasks and plain requests for memory wait in one queue, and none waits for itself.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use proptest::prelude::*;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tripod_scheduler::{Priority, Task, TaskError};

use crate::support::{memory, scheduler_with_memory, settle, soon};

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn nap(mib: u64) -> Task<()> {
    Task::new(async { sleep(SECOND).await }).memory_bytes(mib * MIB)
}

#[tokio::test(start_paused = true)]
async fn a_running_task_gets_memory_ahead_of_a_task_that_waits_for_its_end() {
    for is_in_child in [false, true] {
        let memory = memory(16 * MIB);
        let began = Instant::now();
        let scheduler = scheduler_with_memory(100, &memory);
        let inner = memory.clone();
        let work = async move {
            sleep(SECOND).await;
            for _ in 0..100 {
                drop(inner.acquire_when_free(4096).await.unwrap());
                drop(inner.reserve(4096).await.unwrap());
            }
        };
        let first = Task::with_context(move |context| async move {
            if is_in_child {
                context.submit(Task::new(work)).unwrap().await.unwrap()
            } else {
                work.await
            }
        });
        let tasks =
            [first.memory_bytes(10 * MIB), nap(10)].map(|task| scheduler.submit(task).unwrap());
        assert_eq!(soon(join_all(tasks)).await, [Ok(()), Ok(())]);
        assert_eq!(began.elapsed(), 2 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_reserve_and_then_wait_for_buffers_lose_no_time() {
    let memory = memory(16 * MIB);
    let scheduler = scheduler_with_memory(100, &memory);
    let child = memory.budget("child").limit_bytes(14 * MIB).create().unwrap();
    for budget in [memory.root(), &child] {
        let work = async |budget: tripod_memory::Budget| {
            let _parser = budget.reserve(6 * MIB).await.unwrap();
            for _ in 0..100 {
                let _buffer = budget.acquire_when_free(4096).await.unwrap();
                sleep(SECOND / 100).await;
            }
        };
        let tasks = (0..20).map(|_| scheduler.submit(Task::new(work(budget.clone()))).unwrap());
        assert!(timeout(11 * SECOND, join_all(tasks)).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn buffers_that_pass_a_task_leave_room_for_it() {
    let memory = memory(16 * MIB);
    let scheduler = scheduler_with_memory(100, &memory);
    let collector = Task::new(async move {
        let mut kept = vec![];
        sleep(SECOND / 2).await;
        while let Ok(buffer) = memory.acquire_when_free(MIB as usize).await {
            kept.push(buffer);
        }
    });
    let [_, _, large] = [collector, nap(5), nap(12)].map(|task| scheduler.submit(task).unwrap());
    assert_eq!(timeout(3 * SECOND, large).await, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn the_youngest_of_tasks_that_wait_for_their_own_reservations_gets_an_error() {
    for (count, mib) in [(1, 10), (2, 6)] {
        let memory = memory(16 * MIB);
        let scheduler = scheduler_with_memory(100, &memory);
        let submit = |_| {
            let more = memory.reserve(7 * MIB);
            scheduler
                .submit(
                    Task::new(async { (sleep(SECOND).await, more.await).1.map(drop) })
                        .memory_bytes(mib * MIB),
                )
                .unwrap()
        };
        let mut ended =
            timeout(3 * SECOND, join_all((0..count).map(submit))).await.expect("they hang");
        let error = ended.pop().unwrap().unwrap().unwrap_err().to_string();
        assert!(
            error.contains(&format!("is a deadlock: task 1 holds {} bytes", mib * MIB)),
            "{error}"
        );
        assert!(ended.iter().all(|it| *it == Ok(Ok(()))) && memory.stats().peak_bytes <= 16 * MIB);
    }
}

#[tokio::test(start_paused = true)]
async fn a_standstill_is_explained_and_ends_at_its_deadline() {
    let memory = tripod_memory::MemoryManager::builder()
        .budget_bytes(16 * MIB)
        .stall_timeout(60 * SECOND)
        .build()
        .unwrap();
    let scheduler = scheduler_with_memory(100, &memory);
    let holder =
        scheduler.submit(Task::new(std::future::pending::<()>()).memory_bytes(10 * MIB)).unwrap();
    let unstarted = scheduler.submit(nap(10)).unwrap();
    let running = scheduler.submit(Task::new(memory.reserve(7 * MIB))).unwrap();
    sleep(10 * SECOND).await;
    for id in [unstarted.id(), running.id()] {
        let why = scheduler.why(id).unwrap().to_string();
        assert!(
            why.ends_with(&format!(
                "reservations hold 10485760 and buffers 0; task {} holds 10485760 bytes",
                holder.id()
            )),
            "{why}"
        );
    }
    assert_eq!(soon(unstarted).await, Err(TaskError::Stalled { needed_bytes: 10 * MIB }));
    assert_matches!(soon(running).await, Ok(Err(tripod_memory::ReserveError::Stalled { .. })));
}

#[tokio::test(start_paused = true)]
async fn the_buffers_of_one_task_keep_their_order_through_a_standstill() {
    let memory = memory(16 * MIB);
    let _scheduler = scheduler_with_memory(100, &memory);
    let held = memory.acquire(8 << 20).unwrap();
    tokio::spawn(async { drop((held, sleep(100 * SECOND).await)) });
    let parts = stream::iter([12, 4, 4]).map(|mib| memory.acquire_when_free(mib << 20));
    assert_eq!(timeout(101 * SECOND, parts.buffered(3).count()).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn tasks_that_loop_on_buffers_do_not_overtake_a_large_one_that_can_start_beside_them() {
    let memory = memory(16 * MIB);
    let scheduler = scheduler_with_memory(100, &memory);
    let client = |memory: tripod_memory::MemoryManager| async move {
        while let Ok(_buffer) = memory.acquire_when_free(MIB as usize).await {
            sleep(SECOND).await;
        }
    };
    for _ in 0..8 {
        drop(scheduler.submit(Task::new(client(memory.clone())).memory_bytes(MIB / 4)).unwrap());
        sleep(SECOND / 8).await;
    }
    let large = scheduler.submit(nap(12).priority(Priority::Emergency)).unwrap();
    assert_eq!(timeout(2 * SECOND, large).await, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_normal_tasks_does_not_starve_a_plain_reservation() {
    let memory = memory(16 * MIB);
    let scheduler = scheduler_with_memory(100, &memory);
    let _tasks = Vec::from_iter((0..100).map(|_| scheduler.submit(nap(5)).unwrap()));
    settle().await;
    assert!(timeout(3 * SECOND, memory.reserve(12 * MIB)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_normal_task_passes_a_reservation_that_waits_for_its_end() {
    for (is_seen, seconds) in [(true, 1), (false, 9)] {
        let memory = memory(16 * MIB);
        let scheduler = scheduler_with_memory(100, &memory);
        let _held = memory.reserve(10 * MIB).await.unwrap();
        let _waiting = tokio::spawn(memory.reserve(10 * MIB));
        settle().await;
        let began = Instant::now();
        let mut task = scheduler.submit(nap(1)).unwrap();
        if is_seen {
            settle().await;
            task = scheduler.submit(Task::new(async { task.await.unwrap() })).unwrap();
        }
        soon(task).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_holds_memory_unseen_gets_a_buffer_however_it_waits() {
    for how in ["itself", "by tokio", "with retries"] {
        let memory = memory(16 * MIB);
        let scheduler = scheduler_with_memory(100, &memory);
        let task = Task::new(async move {
            let held = memory.acquire(10 << 20).unwrap();
            let large = tokio::spawn(memory.reserve(10 * MIB));
            sleep(SECOND).await;
            let buffer = || memory.acquire_when_free(4096);
            match how {
                "itself" => drop(buffer().await),
                "by tokio" => drop(tokio::spawn(buffer()).await),
                _ => while timeout(2 * SECOND, buffer()).await.is_err() {},
            }
            drop(held);
            large.await.unwrap().is_ok()
        });
        assert_eq!(
            timeout(15 * SECOND, scheduler.submit(task).unwrap()).await,
            Ok(Ok(true)),
            "{how}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_for_the_whole_budget_starts_however_long_clients_hold_their_buffers() {
    // Nothing passes it if a buffer is released every few seconds.
    for (clients, seconds, times) in [(2, 15, 1), (2, 600, 4), (8, 15, 1), (8, 60, 1), (8, 600, 4)]
    {
        let memory = memory(16 * MIB);
        let scheduler = scheduler_with_memory(100, &memory);
        let client = |memory: tripod_memory::MemoryManager| async move {
            while let Ok(_buffer) = memory.acquire_when_free(MIB as usize).await {
                sleep(seconds * SECOND).await;
            }
        };
        let mut running = tokio::task::JoinSet::new();
        for _ in 0..clients {
            running.spawn(client(memory.clone()));
            sleep(seconds * SECOND / clients).await;
        }
        let large = scheduler.submit(nap(16).priority(Priority::Emergency)).unwrap();
        assert_eq!(
            timeout((times * seconds + 2) * SECOND, large).await,
            Ok(Ok(())),
            "{clients} for {seconds} s"
        );
    }
}

/// A task that holds a multiple of 3 MiB. So in 16 MiB, there is always room for one buffer of
/// 1 MiB beside all such tasks.
#[derive(Debug, Clone)]
struct Holder {
    arrival: Duration,
    priority: Priority,
    mib: u64,
    /// Whether the scheduler knows of that memory.
    is_seen: bool,
    /// Who waits for each of its buffers, and how long it is held.
    buffers: Vec<(Waiter, Duration)>,
}

#[derive(Debug, Clone, Copy)]
enum Waiter {
    Itself,
    Child,
    TaskOfTokio,
}

fn holder() -> impl Strategy<Value = Holder> {
    let time = || (0..3000_u64).prop_map(Duration::from_millis);
    let waiter = prop::sample::select(&[Waiter::Itself, Waiter::Child, Waiter::TaskOfTokio]);
    let buffers = prop::collection::vec((waiter, time()), 0..5);
    (time(), prop::sample::select(&Priority::ALL), 0..=5_u64, any::<bool>(), buffers).prop_map(
        |(arrival, priority, parts, is_seen, buffers)| Holder {
            arrival,
            priority,
            mib: 3 * parts,
            is_seen,
            buffers,
        },
    )
}

impl Holder {
    /// `room` has a permit for each MiB of the budget, and counts beside the ledger.
    fn task(self, memory: tripod_memory::MemoryManager, room: Arc<Semaphore>) -> Task<()> {
        let seen_bytes = if self.is_seen { self.mib * MIB } else { 0 };
        let task = Task::with_context(move |context| async move {
            let _unseen = memory.reserve(self.mib * MIB - seen_bytes).await.unwrap();
            let _counted = room.try_acquire_many(self.mib as u32).expect("the budget holds");
            for (waiter, time) in self.buffers {
                let memory = memory.clone();
                let room = Arc::clone(&room);
                let work = async move {
                    let _buffer = memory.acquire_when_free(MIB as usize).await.unwrap();
                    let _counted = room.try_acquire().expect("the budget holds");
                    sleep(time).await;
                };
                match waiter {
                    Waiter::Itself => work.await,
                    Waiter::Child => context.submit(Task::new(work)).unwrap().await.unwrap(),
                    Waiter::TaskOfTokio => tokio::spawn(work).await.unwrap(),
                }
            }
        });
        task.priority(self.priority).memory_bytes(seen_bytes)
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn run_holders(holders: Vec<Holder>) {
    let memory = memory(16 * MIB);
    let room = Arc::new(Semaphore::new(16));
    let scheduler = scheduler_with_memory(100, &memory);
    let steps: usize = holders.iter().map(|holder| 1 + holder.buffers.len()).sum();
    let run = async |holder: Holder| {
        sleep(holder.arrival).await;
        scheduler.submit(holder.task(memory.clone(), Arc::clone(&room))).unwrap().await.unwrap();
    };
    let all = join_all(holders.into_iter().map(run));
    timeout(15 * SECOND * steps as u32, all).await.expect("every task ends");
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        failure_persistence: None,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn tasks_that_hold_memory_and_wait_for_buffers_all_end_within_the_budget(holders in prop::collection::vec(holder(), 2..8)) {
        run_holders(holders);
    }
}
