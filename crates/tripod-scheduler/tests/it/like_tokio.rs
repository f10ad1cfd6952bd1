//! Patterns of tokio's documentation. Each runs under `tokio::spawn` and as tasks, and must end
//! with the same result.

use std::pin::Pin;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::{
    JoinSet, LocalSet, block_in_place, coop, spawn_blocking, spawn_local, yield_now,
};
use tripod_scheduler::{Priority, Task, TaskScheduler};

use crate::support::{Dropped, on_threads, scheduler};

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

#[derive(Clone)]
struct Spawner(Option<TaskScheduler>);

impl Spawner {
    /// The result is `None` after a panic or a cancellation.
    fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Boxed<Option<T>> {
        if let Some(scheduler) = &self.0 {
            let handle = scheduler.submit(Task::new(future)).unwrap();
            return Box::pin(async { handle.await.ok() });
        }
        let handle = tokio::spawn(future);
        Box::pin(async { handle.await.ok() })
    }
}

/// Runs a pattern both ways, with one worker and with two.
fn both_ways<F: Future<Output = ()>>(pattern: impl Fn(Spawner) -> F) {
    for workers in [1, 2] {
        on_threads(workers, async {
            pattern(Spawner(None)).await;
            pattern(Spawner(Some(scheduler(100)))).await;
        });
    }
}

#[test]
fn more_tasks_than_workers_block_in_place_at_once() {
    both_ways(|spawner| async move {
        let barrier = Arc::new(Barrier::new(20));
        let tasks = (0..20).map(|number| {
            let barrier = Arc::clone(&barrier);
            spawner.spawn(async move {
                for _ in 0..3 {
                    block_in_place(|| barrier.wait());
                    if number % 2 == 0 {
                        yield_now().await;
                    }
                }
            })
        });
        assert_eq!(join_all(tasks).await, [Some(()); 20]);
    });
}

#[test]
fn synchronous_code_can_wait_for_a_task_at_any_depth() {
    fn bridge(spawner: Spawner, depth: u32) -> Boxed<Option<u32>> {
        spawner.clone().spawn(async move {
            let child = || Handle::current().block_on(bridge(spawner, depth - 1)).unwrap() + 1;
            if depth == 0 { 0 } else { block_in_place(child) }
        })
    }
    both_ways(|spawner| async move {
        assert_eq!(join_all([0; 3].map(|_| bridge(spawner.clone(), 5))).await, [Some(5); 3]);
    });
}

#[test]
fn timers_timeouts_and_urgent_tasks_go_on_while_all_drivers_block_in_place() {
    on_threads(2, async {
        let (scheduler, (blocks, mut has_blocked)) =
            (scheduler(100), tokio::sync::mpsc::unbounded_channel());
        let ends = [(); 2].map(|()| {
            let ((end, ended), blocks) = (mpsc::channel::<()>(), blocks.clone());
            let blocker =
                Task::new(async move { block_in_place(|| (blocks.send(()), ended.recv()).1) });
            drop(scheduler.submit(blocker.priority(Priority::Low)).unwrap());
            end
        });
        let _ = (has_blocked.recv().await, has_blocked.recv().await);
        let urgent = Task::new(async { tokio::time::sleep(Duration::from_millis(1)).await });
        assert_eq!(scheduler.submit(urgent.priority(Priority::Emergency)).unwrap().await, Ok(()));
        let endless = Task::new(std::future::pending::<()>()).timeout(Duration::from_millis(1));
        assert!(scheduler.submit(endless).unwrap().await.is_err());
        drop(ends);
    });
}

#[test]
fn a_panic_ends_only_its_task_also_within_block_in_place() {
    both_ways(|spawner| async move {
        assert_eq!(spawner.spawn(async { panic!("plain") }).await, None::<()>);
        assert_eq!(
            spawner.spawn(async { block_in_place(|| panic!("in place")) }).await,
            None::<()>
        );
        assert_eq!(spawner.spawn(async { drop(spawn_local(async {})) }).await, None);
        assert_eq!(spawner.spawn(async { Handle::current().block_on(async {}) }).await, None);
        assert_eq!(spawner.spawn(async { 7 }).await, Some(7));
    });
}

#[test]
fn task_locals_stay_with_their_task() {
    tokio::task_local! { static NUMBER: u32; }
    both_ways(|spawner| async move {
        let tasks = (0..10).map(|number| {
            let inner = spawner.clone();
            spawner.spawn(NUMBER.scope(number, async move {
                yield_now().await;
                let of_child = inner.spawn(async { NUMBER.try_get().ok() }).await.unwrap();
                (NUMBER.get(), block_in_place(|| NUMBER.get()), of_child)
            }))
        });
        assert_eq!(
            join_all(tasks).await,
            Vec::from_iter((0..10).map(|number| Some((number, number, None))))
        );
    });
}

#[test]
fn local_sets_join_sets_and_blocking_threads_work_within_a_task() {
    both_ways(|spawner| async move {
        let sum = spawner.spawn(async {
            let local = async { spawn_local(async { *std::rc::Rc::new(1) }).await.unwrap() };
            let one =
                block_in_place(|| Handle::current().block_on(LocalSet::new().run_until(local)));
            let set = JoinSet::from_iter([10, 100].map(|number| async move { number }));
            one + set.join_all().await.iter().sum::<i32>() + spawn_blocking(|| 1000).await.unwrap()
        });
        assert_eq!(sum.await, Some(1111));
        let local = LocalSet::new();
        let task = async move { spawner.spawn(async { 7 }).await };
        assert_eq!(local.run_until(local.spawn_local(task)).await.unwrap(), Some(7));
    });
}

#[test]
fn a_task_that_is_always_ready_lets_others_run() {
    both_ways(|spawner| async move {
        for way in 0..3 {
            let (stop, mut stopped) = oneshot::channel();
            let spinning = spawner.spawn(async move {
                let permits = tokio::sync::Semaphore::new(1);
                while stopped.try_recv().is_err() {
                    match way {
                        0 => yield_now().await,
                        1 => coop::consume_budget().await,
                        _ => drop(permits.acquire().await),
                    }
                }
            });
            let stopper = spawner.spawn(async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                stop.send(()).unwrap();
            });
            assert_eq!((spinning.await, stopper.await), (Some(()), Some(())));
        }
    });
}

#[test]
fn an_unconstrained_task_keeps_its_thread_and_uses_up_no_budget_of_others() {
    both_ways(|spawner| async move {
        let tasks = (0..5).map(|_| {
            spawner.spawn(coop::unconstrained(async {
                let permits = tokio::sync::Semaphore::new(1);
                (0..1000)
                    .all(|_| futures_util::FutureExt::now_or_never(permits.acquire()).is_some())
            }))
        });
        assert_eq!(join_all(tasks).await, [Some(true); 5]);
    });
}

#[test]
fn the_end_of_the_runtime_drops_every_task_after_those_that_block_in_place_have_returned() {
    for has_scheduler in [false, true] {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        let spawner = runtime.block_on(async { Spawner(has_scheduler.then(|| scheduler(10))) });
        let dropped = Dropped::default();
        let barrier = Arc::new(Barrier::new(3));
        let witness = Arc::new(dropped.witness());
        let handles = [(); 2].map(|()| {
            let barrier = Arc::clone(&barrier);
            let witness = Arc::clone(&witness);
            let _runtime = runtime.enter();
            spawner.spawn(async move {
                let _witness = witness;
                block_in_place(|| barrier.wait());
                std::future::pending::<()>().await;
            })
        });
        drop(witness);
        barrier.wait();
        drop(runtime);
        assert!(dropped.is_dropped());
        assert_eq!(
            Builder::new_current_thread().build().unwrap().block_on(join_all(handles)),
            [None, None]
        );
    }
}

#[test]
fn the_end_of_the_runtime_drops_the_task_that_one_in_block_in_place_waits_for() {
    for (has_scheduler, workers) in [(false, 1), (true, 1), (true, 2)] {
        let runtime =
            Builder::new_multi_thread().worker_threads(workers).enable_time().build().unwrap();
        let ((sender, receiver), (report, reported)) = (mpsc::channel::<()>(), mpsc::channel());
        let _spawner = runtime.block_on(async {
            let spawner = Spawner(has_scheduler.then(|| scheduler(10)));
            let (blocks, has_blocked) = oneshot::channel();
            drop(spawner.spawn(async move {
                sender.send(()).unwrap();
                std::future::pending::<()>().await;
            }));
            receiver.recv().unwrap();
            drop(spawner.spawn(async move {
                block_in_place(|| {
                    blocks.send(()).unwrap();
                    report.send(receiver.recv_timeout(Duration::from_secs(30))).unwrap();
                });
            }));
            has_blocked.await.unwrap();
            spawner
        });
        drop(runtime);
        assert_eq!(
            reported.recv(),
            Ok(Err(RecvTimeoutError::Disconnected)),
            "the sender has stayed"
        );
    }
}
