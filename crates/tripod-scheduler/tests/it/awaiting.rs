//! Tasks that await other tasks: they lend them their permits, and cannot lend their memory.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tripod_scheduler::{Retry, Task, TaskContext, TaskError, TaskHandle, TaskScheduler};

use crate::support::{is_long, memory, occupy, on_threads, scheduler, scheduler_with_memory, soon};

/// A task that adds up the leaves of a tree, each node of which is a task that awaits its children.
fn leaves(context: TaskContext, depth: u32) -> TaskHandle<usize> {
    let node = Task::with_context(move |context| async move {
        if depth == 0 {
            return 1;
        }
        let children = [0, 1].map(|_| leaves(context.clone(), depth - 1));
        join_all(children).await.into_iter().map(Result::unwrap).sum()
    });
    context.submit(node).unwrap()
}

#[tokio::test(start_paused = true)]
async fn parents_await_their_children_where_only_one_task_may_run() {
    let scheduler = scheduler(1);
    let root = Task::with_context(|context| async move { leaves(context, 5).await.unwrap() });
    assert_eq!(soon(scheduler.submit(root).unwrap()).await, Ok(32));
    assert_eq!(scheduler.stats().running, 0);
}

#[test]
fn trees_of_tasks_end_on_several_threads_and_leave_all_permits() {
    on_threads(2, async {
        for round in 0..if is_long() { 2_000 } else { 50 } {
            let scheduler = scheduler(1 + round % 3);
            let roots = (0..4).map(|_| {
                let root = |context| async move { leaves(context, 4).await.unwrap() };
                scheduler.submit(Task::with_context(root)).unwrap()
            });
            let roots: Vec<_> = roots.collect();
            for root in join_all(roots).await {
                assert_eq!(root, Ok(16));
            }
            let (_gate, running) = occupy(&scheduler, 1 + round % 3).await;
            drop(running);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn no_more_tasks_are_active_than_may_run() {
    let scheduler = scheduler(2);
    let active = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let parents = (0..10).map(|_| {
        let active = Arc::clone(&active);
        let most = Arc::clone(&most);
        let work = move || {
            let active = Arc::clone(&active);
            let most = Arc::clone(&most);
            async move {
                most.fetch_max(active.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                tokio::time::sleep(Duration::from_secs(1)).await;
                active.fetch_sub(1, Ordering::SeqCst);
            }
        };
        scheduler.submit(Task::with_context(|context| async move {
            work().await;
            let children: Vec<_> =
                (0..3).map(|_| context.submit(Task::new(work())).unwrap()).collect();
            join_all(children).await;
            work().await;
        }))
    });
    let parents: Vec<_> = parents.map(Result::unwrap).collect();
    for parent in parents {
        soon(parent).await.unwrap();
    }
    assert_eq!(most.load(Ordering::SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_child_that_fails_at_first_is_tried_again_with_the_same_permit() {
    let scheduler = scheduler(1);
    let parent = Task::with_context(|context| async move {
        let child = Task::retrying(Retry::attempts(3), |context| async move {
            if context.attempt() < 3 { Err("not yet") } else { Ok(context.attempt()) }
        });
        context.submit(child).unwrap().await
    });
    let outcome = soon(scheduler.submit(parent).unwrap()).await;
    assert_matches!(outcome, Ok(Ok(_)));
}

#[test]
fn blocking_tasks_await_others_although_all_threads_are_in_use() {
    on_threads(2, async {
        let builder = TaskScheduler::builder().blocking_threads(1).concurrency(1);
        let scheduler = builder.emergency_slots(0).build().unwrap();
        let parent = Task::blocking(|context| {
            let wait = |task| {
                let child = context.submit(task).unwrap();
                tokio::runtime::Handle::current().block_on(child).unwrap()
            };
            wait(Task::blocking(|_| 1)) + wait(Task::new(async { 2 }))
        });
        assert_eq!(scheduler.submit(parent).unwrap().await, Ok(3));
    });
}

#[tokio::test(start_paused = true)]
async fn a_group_is_awaited_with_those_that_join_it_meanwhile() {
    let scheduler = scheduler(1);
    let group = scheduler.group();
    let members = group.clone();
    let ended = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&ended);
    let parent = Task::with_context(|context| async move {
        for _ in 0..3 {
            let inner = members.clone();
            let counted = Arc::clone(&counted);
            let member = Task::with_context(|context| async move {
                let late = Arc::clone(&counted);
                let next = Task::new(async move { late.fetch_add(1, Ordering::SeqCst) });
                drop(context.submit(next.group(&inner)).unwrap());
                counted.fetch_add(1, Ordering::SeqCst);
            });
            drop(context.submit(member.group(&members)).unwrap());
        }
        members.wait().await;
        counted.load(Ordering::SeqCst)
    });
    assert_eq!(soon(scheduler.submit(parent).unwrap()).await, Ok(6));
    soon(group.wait()).await;
    assert_eq!(ended.load(Ordering::SeqCst), 6);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_group_that_is_given_up_lends_nothing_more() {
    let scheduler = scheduler(1);
    let group = scheduler.group();
    let members = group.clone();
    let parent = Task::with_context(|context| async move {
        let endless = Task::new(std::future::pending::<()>());
        drop(context.submit(endless.group(&members)).unwrap());
        let wait = tokio::time::timeout(Duration::from_secs(1), members.wait());
        assert!(wait.await.is_err());
        drop(context.submit(Task::new(async {}).group(&members)).unwrap());
        tokio::time::sleep(Duration::from_secs(1)).await;
        context.is_cancelled()
    });
    assert_eq!(soon(scheduler.submit(parent).unwrap()).await, Ok(false));
    assert_eq!((scheduler.stats().running, scheduler.stats().succeeded), (1, 1));
    assert_eq!(group.cancel(), 2);
    soon(group.wait()).await;
}

/// A task that holds memory and awaits one that needs some.
fn with_child(own_bytes: u64, child_bytes: u64) -> Task<Result<(), TaskError>> {
    let parent = Task::with_context(move |context| async move {
        tokio::task::yield_now().await;
        let child = Task::new(async {}).memory_bytes(child_bytes);
        context.submit(child).unwrap().await
    });
    parent.memory_bytes(own_bytes)
}

#[tokio::test(start_paused = true)]
async fn memory_that_can_never_be_free_is_an_error() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(4, &memory);
    let alone = soon(scheduler.submit(with_child(60, 60)).unwrap()).await;
    assert_eq!(alone, Ok(Err(TaskError::MemoryHeld { needed_bytes: 60 })));
    assert_eq!(soon(scheduler.submit(with_child(60, 40)).unwrap()).await, Ok(Ok(())));

    // Two parents, each of whose children waits for the memory of the other parent.
    let parents = [0, 1].map(|_| scheduler.submit(with_child(40, 40)).unwrap());
    let mut outcomes = Vec::new();
    for parent in parents {
        outcomes.push(soon(parent).await.unwrap());
    }
    outcomes.sort_by_key(Result::is_err);
    assert_eq!(outcomes, [Ok(()), Err(TaskError::MemoryHeld { needed_bytes: 40 })]);
    assert_eq!(memory.root().used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn memory_that_a_parent_has_returned_is_there_for_its_child() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(4, &memory);
    let parent = Task::with_context(|context| async move {
        context.memory().unwrap().shrink(50);
        context.submit(Task::new(async {}).memory_bytes(90)).unwrap().await
    });
    assert_eq!(soon(scheduler.submit(parent.memory_bytes(60)).unwrap()).await, Ok(Ok(())));
}
