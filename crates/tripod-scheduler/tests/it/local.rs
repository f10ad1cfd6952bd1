//! Tasks that cannot leave their thread, and requests to a service.

use std::assert_matches;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::LocalSet;
use tripod_scheduler::{Priority, Task, TaskError, TaskStatus};

use crate::support::{Dropped, occupy, scheduler, settle, soon};

#[tokio::test(start_paused = true)]
async fn local_tasks_start_in_the_order_of_all_and_hold_their_permits() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let order = Rc::new(RefCell::new(Vec::new()));
    let local = LocalSet::new();
    let handles: Vec<_> = [Priority::Low, Priority::High, Priority::Normal]
        .into_iter()
        .map(|priority| {
            let _here = local.enter();
            let order = Rc::clone(&order);
            let work = async move {
                order.borrow_mut().push(format!("{priority} begins"));
                tokio::time::sleep(Duration::from_secs(1)).await;
                order.borrow_mut().push(format!("{priority} ends"));
                Rc::new(priority)
            };
            scheduler.submit_local(|task| task.priority(priority), work).unwrap()
        })
        .collect();
    gate.open(1);
    let results = local.run_until(async {
        let mut results = Vec::new();
        for handle in handles {
            results.push(*soon(handle).await.unwrap());
        }
        results
    });
    assert_eq!(results.await, [Priority::Low, Priority::High, Priority::Normal]);
    let expected =
        ["high", "normal", "low"].map(|name| [" begins", " ends"].map(|end| name.to_owned() + end));
    assert_eq!(*order.borrow(), expected.concat());
}

#[tokio::test(start_paused = true)]
async fn local_tasks_are_cancelled_time_out_and_panic_like_others() {
    let scheduler = scheduler(1);
    let second = Duration::from_secs(1);
    let body = async {
        for (number, is_cancelled) in [(0, true), (1, false)] {
            let dropped = Dropped::default();
            let witness = (dropped.witness(), Rc::new(()));
            let work = async move {
                let _witness = witness;
                std::future::pending::<()>().await;
            };
            let terms = |task: Task<()>| if is_cancelled { task } else { task.timeout(second) };
            let handle = scheduler.submit_local(terms, work).unwrap();
            settle().await;
            assert!(!is_cancelled || handle.cancel());
            let error = soon(handle).await.unwrap_err();
            let expected = if is_cancelled {
                TaskError::Cancelled
            } else {
                TaskError::TimedOut { timeout: Some(second) }
            };
            assert_eq!((number, error), (number, expected));
            assert!(dropped.is_dropped());
        }
        let panics = async { panic!("on purpose, {}", Rc::new(7)) };
        let handle = scheduler.submit_local(|task| task, panics).unwrap();
        let id = handle.id();
        let result: Result<(), _> = soon(handle).await;
        assert_matches!(&result, Err(TaskError::Panicked { message, .. }) if message == "on purpose, 7");
        let failed = TaskStatus::Failed { error: "on purpose, 7".into(), attempt: 1 };
        assert_eq!(scheduler.status(id), Some(failed));
        soon(scheduler.submit(Task::new(async {})).unwrap()).await.unwrap();
    };
    LocalSet::new().run_until(body).await;
}

#[cfg(feature = "tower")]
mod requests {
    use std::assert_matches;
    use std::convert::Infallible;

    use tower::{Service, ServiceExt, service_fn};
    use tower_layer::Layer;
    use tripod_scheduler::{SchedulerLayer, SubmitError, TaskFilter, TaskScheduler};

    use super::*;
    use crate::support::{Gate, Log, memory, scheduler_with_memory, tasks};

    #[tokio::test(start_paused = true)]
    async fn urgent_requests_go_first() {
        let scheduler = scheduler(1);
        let (gate, _running) = occupy(&scheduler, 1).await;
        let log = Log::default();
        let inner = log.clone();
        let service = service_fn(move |path: &'static str| {
            inner.write(path);
            async move { Ok::<_, Infallible>(path.len()) }
        });
        let layer = SchedulerLayer::new(&scheduler).priority(|path: &&str| match *path {
            "/pay" => Priority::High,
            _ => Priority::Low,
        });
        let service = layer.layer(service);
        let requests = ["/image", "/pay"].map(|path| tokio::spawn(service.clone().oneshot(path)));
        settle().await;
        gate.open(1);
        for (request, length) in requests.into_iter().zip([6, 4]) {
            assert_eq!(soon(request).await.unwrap().unwrap(), length);
        }
        assert_eq!(log.entries(), ["/pay", "/image"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_decides_on_all_options_of_its_task() {
        let memory = memory(1000);
        let scheduler = scheduler_with_memory(2, &memory);
        let budget = memory.root().clone();
        let service = service_fn(move |_: u64| {
            let reserved = budget.used_bytes();
            async move { Ok::<_, Infallible>(reserved) }
        });
        let layer = SchedulerLayer::new(&scheduler).kind("upload").options(|bytes: &u64, task| {
            task.memory_bytes(*bytes).label(format!("{bytes} bytes")).priority(Priority::High)
        });
        let service = layer.layer(service);
        assert_eq!(soon(service.clone().oneshot(700)).await.unwrap(), 700);
        let known = scheduler.tasks(&TaskFilter::new().kind("upload").label("700 bytes"));
        assert_eq!(known.iter().map(|task| task.priority).collect::<Vec<_>>(), [Priority::High]);
        let refused = soon(service.oneshot(2000)).await.unwrap_err();
        assert_matches!(refused.downcast_ref(), Some(SubmitError::Unsatisfiable { .. }));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_given_up_refused_or_too_slow_leaves_nothing_behind() {
        let builder = TaskScheduler::builder().concurrency(tasks(1)).queue_limit(1);
        let scheduler = builder.build().unwrap();
        let gate = Gate::new();
        let inner = gate.clone();
        let service = service_fn(move |(): ()| {
            let gate = inner.clone();
            async move {
                gate.pass().await;
                Ok::<_, Infallible>(())
            }
        });
        let second = Duration::from_secs(1);
        let layer = SchedulerLayer::new(&scheduler).kind("request").timeout(60 * second);
        let mut service = layer.layer(service);
        let given_up = tokio::time::timeout(second, service.call(())).await;
        assert!(given_up.is_err());
        settle().await;
        assert_eq!(scheduler.stats().running, 0);

        let slow = tokio::spawn(service.call(()));
        soon(gate.until_arrivals(2)).await;
        let _waits = service.call(());
        let refused = soon(service.call(())).await.unwrap_err();
        assert_eq!(refused.downcast_ref(), Some(&SubmitError::QueueFull { limit: 1 }));
        let error = soon(slow).await.unwrap().unwrap_err();
        let timeout = Some(60 * second);
        assert_eq!(error.downcast_ref(), Some(&TaskError::TimedOut { timeout }));
    }
}
