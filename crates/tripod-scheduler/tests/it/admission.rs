//! Tasks that need memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tripod_scheduler::{
    Drain, Priority, SubmitError, Task, TaskContext, TaskError, TaskScheduler, TaskStatus,
    WaitReason,
};

use crate::support::{Gate, Log, memory, occupy, scheduler, scheduler_with_memory, settle, soon};

/// A task that holds `bytes` until the gate opens.
fn holding(gate: &Gate, bytes: u64) -> Task<()> {
    gate.task().memory_bytes(bytes)
}

#[tokio::test(start_paused = true)]
async fn a_big_task_waits_and_starts_when_memory_comes_back() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(4, &memory);
    let taken = memory.try_reserve(60).unwrap();
    let gate = Gate::new();
    let big = scheduler.submit(holding(&gate, 80)).unwrap();
    settle().await;
    assert_eq!(big.status(), TaskStatus::WaitingFor(WaitReason::Memory));
    assert_eq!(scheduler.status(big.id()), Some(TaskStatus::WaitingFor(WaitReason::Memory)));
    assert_eq!(gate.arrivals(), 0);

    drop(taken);
    gate.until_arrivals(1).await;
    assert_eq!(memory.root().used_bytes(), 80);
    gate.open(1);
    big.await.unwrap();
    assert_eq!(memory.root().used_bytes(), 0);
    assert_eq!(scheduler.stats().memory_waits, 1);
}

#[tokio::test(start_paused = true)]
async fn sixteen_smaller_tasks_may_pass_one_that_waits_for_memory_and_no_more() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(4, &memory);
    let taken = memory.try_reserve(60).unwrap();
    let gate = Gate::new();
    let log = Log::default();
    let big = scheduler.submit(holding(&gate, 80)).unwrap();
    settle().await;
    let submit =
        |name: &str, bytes: u64| scheduler.submit(log.task(name).memory_bytes(bytes)).unwrap();
    let small: Vec<_> = (0..30).map(|_| submit("small", 1)).collect();
    let none = submit("none", 0);
    soon(none).await.unwrap();
    settle().await;
    let passed = log.entries().iter().filter(|name| *name == "small").count();
    assert_eq!(passed, 16);
    for handle in [&small[16], &small[29], &big] {
        assert_eq!(handle.status(), TaskStatus::WaitingFor(WaitReason::Memory));
    }
    drop(taken);
    soon(gate.until_arrivals(1)).await;
    for handle in small {
        soon(handle).await.unwrap();
    }
    gate.open(1);
    soon(big).await.unwrap();
    assert_eq!(memory.root().used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_task_with_strict_priority_passes_no_higher_one_that_waits_for_memory() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(1, &memory);
    let log = Log::default();
    let taken = memory.try_reserve(60).unwrap();
    let submit = |name: &str, bytes, priority| {
        scheduler
            .submit(log.task(name).memory_bytes(bytes).priority(priority).strict_priority())
            .unwrap()
    };
    let _big = submit("big", 100, Priority::Normal);
    settle().await;
    let low = submit("low", 1, Priority::Low);
    let _equal = submit("equal", 1, Priority::Normal);
    settle().await;
    drop(taken);
    soon(low).await.unwrap();
    assert_eq!(log.entries(), ["equal", "big", "low"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_small_tasks_does_not_keep_a_big_one_out_for_ever() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(10, &memory);
    let is_done = Arc::new(AtomicBool::new(false));
    let mut small = JoinSet::new();
    for _ in 0..10 {
        // One task always holds memory, and the next one is submitted before it ends.
        let scheduler = scheduler.clone();
        let is_done = Arc::clone(&is_done);
        small.spawn(async move {
            let mut runs = 0;
            while !is_done.load(Ordering::SeqCst) {
                runs += 1;
                assert!(runs < 1000, "the big task is passed again and again");
                let task = Task::new(tokio::time::sleep(Duration::from_millis(10)));
                scheduler.submit(task.memory_bytes(10)).unwrap().await.unwrap();
            }
        });
    }
    tokio::time::sleep(Duration::from_millis(25)).await;
    soon(scheduler.submit(Task::new(async {}).memory_bytes(100)).unwrap()).await.unwrap();
    is_done.store(true, Ordering::SeqCst);
    while let Some(result) = small.join_next().await {
        result.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_higher_priority_goes_before_a_waiter_which_still_runs_later() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(1, &memory);
    let taken = memory.try_reserve(60).unwrap();
    let gate = Gate::new();
    let big = scheduler.submit(holding(&gate, 80)).unwrap();
    settle().await;
    assert_eq!(big.status(), TaskStatus::WaitingFor(WaitReason::Memory));
    for _ in 0..50 {
        let urgent = Task::new(async {}).memory_bytes(30).priority(Priority::High);
        soon(scheduler.submit(urgent).unwrap()).await.unwrap();
    }
    // It fits into the remaining memory.
    let urgent_gate = Gate::new();
    let urgent = holding(&urgent_gate, 30).priority(Priority::High);
    let urgent = scheduler.submit(urgent).unwrap();
    soon(urgent_gate.until_arrivals(1)).await;
    drop(taken);
    settle().await;
    assert_eq!(gate.arrivals(), 0, "the only permit is taken");

    urgent_gate.open(1);
    soon(urgent).await.unwrap();
    soon(gate.until_arrivals(1)).await;
    gate.open(1);
    soon(big).await.unwrap();
    assert_eq!(scheduler.stats().memory_waits, 1, "one task waited, however often");
}

#[tokio::test(start_paused = true)]
async fn tasks_that_do_not_fit_together_never_run_together() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(8, &memory);
    let log = Log::default();
    let handles: Vec<_> = (0..20)
        .map(|_| {
            let log = log.clone();
            let root = memory.root().clone();
            let work = async move {
                log.write("enter");
                assert_eq!(root.used_bytes(), 51);
                tokio::task::yield_now().await;
                log.write("leave");
            };
            scheduler.submit(Task::new(work).memory_bytes(51)).unwrap()
        })
        .collect();
    for handle in handles {
        handle.await.unwrap();
    }
    assert_eq!(log.entries(), ["enter", "leave"].repeat(20));
    assert_eq!(memory.root().peak_bytes(), 51);
}

#[tokio::test(start_paused = true)]
async fn as_many_tasks_run_as_fit() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(8, &memory);
    let gate = Gate::new();
    let handles: Vec<_> = (0..6).map(|_| scheduler.submit(holding(&gate, 25)).unwrap()).collect();
    gate.until_arrivals(4).await;
    settle().await;
    assert_eq!((gate.arrivals(), memory.root().used_bytes()), (4, 100));
    gate.open(6);
    for handle in handles {
        handle.await.unwrap();
    }
    assert_eq!(memory.root().used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn memory_that_can_never_come_is_refused_at_once() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(1, &memory);
    let refused = scheduler.submit(Task::new(async {}).memory_bytes(101)).unwrap_err();
    assert_eq!(refused, SubmitError::Unsatisfiable { needed_bytes: 101, budget_bytes: 100 });
    scheduler.submit(Task::new(async {}).memory_bytes(100)).unwrap().await.unwrap();
    assert_eq!(scheduler.stats().submitted, 1);
}

#[tokio::test(start_paused = true)]
async fn without_a_budget_a_task_that_needs_memory_is_refused() {
    let scheduler = scheduler(1);
    let refused = scheduler.submit(Task::new(async {}).memory_bytes(1)).unwrap_err();
    assert_eq!(refused, SubmitError::NoMemoryManager { needed_bytes: 1 });
}

#[tokio::test(start_paused = true)]
async fn a_child_budget_binds_the_tasks_of_its_scheduler() {
    let memory = memory(100);
    let budget = memory.budget("tasks").limit_bytes(40).create().unwrap();
    let scheduler = TaskScheduler::builder().concurrency(4).memory(&budget).build().unwrap();
    let refused = scheduler.submit(Task::new(async {}).memory_bytes(41)).unwrap_err();
    assert_eq!(refused, SubmitError::Unsatisfiable { needed_bytes: 41, budget_bytes: 40 });
    let gate = Gate::new();
    let _handles: Vec<_> = (0..3).map(|_| scheduler.submit(holding(&gate, 20)).unwrap()).collect();
    gate.until_arrivals(2).await;
    settle().await;
    assert_eq!((gate.arrivals(), budget.used_bytes()), (2, 40));
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_waiter_leaves_the_ledgers_line() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(4, &memory);
    let taken = memory.try_reserve(60).unwrap();
    let gate = Gate::new();
    let big = scheduler.submit(holding(&gate, 80)).unwrap();
    settle().await;
    assert!(scheduler.cancel(big.id()));
    assert_eq!(big.await, Err(TaskError::Cancelled));
    settle().await;
    let beside = memory.try_reserve(40).expect("nobody stands in the line any more");
    drop((taken, beside));
    assert_eq!(gate.arrivals(), 0);
    assert_eq!(memory.root().used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_task_grows_its_memory_and_an_escaped_context_keeps_none_of_it() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(1, &memory);
    let task = Task::with_context(|context| async move {
        let memory = context.memory().unwrap();
        memory.try_grow(30).unwrap();
        assert!(memory.try_grow(60).is_err());
        assert_eq!(memory.bytes(), 50);
        context
    });
    let root = memory.root().clone();
    let context: TaskContext = scheduler.submit(task.memory_bytes(20)).unwrap().await.unwrap();
    assert_eq!(root.used_bytes(), 0);
    assert_eq!(root.peak_bytes(), 50);
    assert!(context.memory().is_some());
}

#[tokio::test(start_paused = true)]
async fn memory_that_came_too_late_for_a_task_is_back_when_its_handle_resolves() {
    let memory = memory(100);
    for is_shut_down in [false, true] {
        let scheduler = scheduler_with_memory(4, &memory);
        let taken = memory.try_reserve(60).unwrap();
        let big = scheduler.submit(Task::new(async {}).memory_bytes(80)).unwrap();
        settle().await;
        assert_eq!(big.status(), TaskStatus::WaitingFor(WaitReason::Memory));
        // The memory is free now, but the requester that waits for it has not run yet.
        drop(taken);
        if is_shut_down {
            drop(scheduler.shutdown(Drain::Now).await);
        } else {
            assert!(big.cancel());
        }
        assert_eq!(big.await, Err(TaskError::Cancelled));
        assert_eq!(memory.root().used_bytes(), 0, "shut down: {is_shut_down}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_got_its_memory_and_ends_in_line_gives_it_back_at_once() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(1, &memory);
    let taken = memory.try_reserve(60).unwrap();
    let handles = [(); 2].map(|()| {
        let task = Task::new(async {}).memory_bytes(50).expires_in(Duration::from_secs(60));
        scheduler.submit(task).unwrap()
    });
    settle().await;
    let (_gate, _running) = occupy(&scheduler, 1).await;
    drop(taken);
    settle().await;
    assert_eq!(memory.root().used_bytes(), 100, "both are queued with their memory");
    assert!(handles[0].cancel());
    tokio::time::sleep(Duration::from_secs(61)).await;
    // The handles still exist.
    let ends = handles.each_ref().map(|handle| handle.status());
    assert_eq!(ends, [TaskStatus::Cancelled, TaskStatus::Expired]);
    assert_eq!(memory.root().used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_task_follows_the_limit_of_its_budget() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(10, &memory);
    let _held = memory.try_reserve(60).unwrap();
    let submit = |bytes| scheduler.submit(Task::new(async {}).memory_bytes(bytes)).unwrap();
    let large = submit(90);
    let small = submit(50);
    settle().await;
    memory.root().set_limit_bytes(80);
    assert_eq!(
        soon(large).await,
        Err(TaskError::Unsatisfiable { needed_bytes: 90, budget_bytes: 80 })
    );
    memory.root().set_limit_bytes(110);
    assert_eq!(soon(small).await, Ok(()));
}
