//! Tasks and plain requests for memory wait in one queue, and none waits for itself.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tripod_scheduler::{Priority, Task};

use crate::support::{memory, scheduler_with_memory, settle, soon};

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn nap(mib: u64) -> Task<()> {
    Task::new(async { sleep(SECOND).await }).memory_bytes(mib * MIB)
}

#[tokio::test(start_paused = true)]
async fn a_running_task_gets_buffers_ahead_of_a_task_that_waits_for_its_end() {
    for is_in_child in [false, true] {
        let (memory, began) = (memory(16 * MIB), Instant::now());
        let scheduler = scheduler_with_memory(100, &memory);
        let inner = memory.clone();
        let work = async move {
            sleep(SECOND).await;
            for _ in 0..100 {
                drop(inner.acquire_when_free(4096).await.unwrap());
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
async fn given_reservations_never_exceed_the_budget() {
    let memory = memory(16 * MIB);
    let scheduler = scheduler_with_memory(100, &memory);
    let task = scheduler.submit(Task::new(memory.reserve(7 * MIB)).memory_bytes(10 * MIB));
    assert!(timeout(1000 * SECOND, task.unwrap()).await.is_err());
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
    for (is_seen, seconds) in [(true, 1), (false, 11)] {
        let memory = memory(16 * MIB);
        let scheduler = scheduler_with_memory(100, &memory);
        let _held = memory.reserve(10 * MIB).await.unwrap();
        let _waiting = tokio::spawn(memory.reserve(10 * MIB));
        settle().await;
        let (began, mut task) = (Instant::now(), scheduler.submit(nap(1)).unwrap());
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
            let held = memory.reserve(10 * MIB).await;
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
    for (clients, seconds) in [(2, 15), (2, 600), (8, 15), (8, 60), (8, 600)] {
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
            timeout(8 * seconds * SECOND, large).await,
            Ok(Ok(())),
            "{clients} for {seconds} s"
        );
    }
}
