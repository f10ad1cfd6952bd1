//! How many tasks run and wait, in all, by kind and by key.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;
use tripod_metrics::MetricsCollector;
use tripod_scheduler::adaptive::ConcurrencyLimit;
use tripod_scheduler::{
    KindLimits, Overflow, Priority, Retry, SubmitError, Task, TaskError, TaskFilter, TaskScheduler,
    TaskStatus, WaitReason,
};

use crate::support::{Gate, Log, occupy, on_threads, scheduler, settle, soon};

const SECOND: Duration = Duration::from_secs(1);

/// Runs a hundred tasks, and returns the maximum that ran concurrently.
async fn most_at_once(scheduler: &TaskScheduler, priorities: &[Priority]) -> usize {
    let running = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let handles: Vec<_> = (0..100)
        .map(|number| {
            let running = Arc::clone(&running);
            let most = Arc::clone(&most);
            let task = Task::new(async move {
                most.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                for _ in 0..=number % 7 {
                    tokio::task::yield_now().await;
                }
                running.fetch_sub(1, Ordering::SeqCst);
            });
            scheduler.submit(task.priority(priorities[number % priorities.len()])).unwrap()
        })
        .collect();
    for handle in handles {
        soon(handle).await.unwrap();
    }
    assert_eq!(scheduler.stats().running, 0);
    most.load(Ordering::SeqCst)
}

#[tokio::test(start_paused = true)]
async fn the_concurrency_is_reached_and_only_emergencies_pass_it() {
    let others = &Priority::ALL[..4];
    assert_eq!(most_at_once(&scheduler(3), others).await, 3);
    assert_eq!(most_at_once(&scheduler(3), &Priority::ALL).await, 4);
    for slots in [0, 2] {
        let builder = TaskScheduler::builder().concurrency(3).emergency_slots(slots);
        let scheduler = builder.build().unwrap();
        assert_eq!(most_at_once(&scheduler, &[Priority::Emergency]).await, 3 + slots);
        assert_eq!(most_at_once(&scheduler, others).await, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_finished_task_makes_room_for_the_next_one_at_once() {
    let scheduler = scheduler(2);
    let (gate, _running) = occupy(&scheduler, 2).await;
    let next = Gate::new();
    let handle = scheduler.submit(next.task()).unwrap();
    settle().await;
    assert_matches!(handle.status(), TaskStatus::Queued { .. });
    gate.open(1);
    soon(next.until_arrivals(1)).await;
    assert_matches!(handle.status(), TaskStatus::Running { .. });
}

#[tokio::test(start_paused = true)]
async fn the_queue_limit_refuses_what_is_beyond_it_and_forgets_what_left() {
    let scheduler = TaskScheduler::builder().concurrency(1).queue_limit(2).build().unwrap();
    let (gate, running) = occupy(&scheduler, 1).await;
    let queued = [scheduler.submit(gate.task()).unwrap(), scheduler.submit(gate.task()).unwrap()];
    let urgent = gate.task().priority(Priority::Emergency);
    assert_eq!(scheduler.submit(urgent).unwrap_err(), SubmitError::QueueFull { limit: 2 });

    assert!(queued[0].cancel());
    let third = scheduler.submit(gate.task()).unwrap();
    assert_eq!(scheduler.submit(gate.task()).unwrap_err(), SubmitError::QueueFull { limit: 2 });
    gate.open(3);
    for handle in running {
        soon(handle).await.unwrap();
    }
    soon(third).await.unwrap();
    assert_eq!(scheduler.stats().submitted, 4);
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_room_is_served_in_order_and_holds_none_when_it_gives_up() {
    let scheduler = TaskScheduler::builder().concurrency(1).queue_limit(1).build().unwrap();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let queued = scheduler.submit(log.task("queued")).unwrap();
    let mut waiting = Vec::new();
    for name in ["first", "given up", "third"] {
        let scheduler = scheduler.clone();
        let task = log.task(name);
        let submit = async move { scheduler.submit_when_free(task).await.unwrap().await };
        waiting.push(tokio::spawn(submit));
        settle().await;
    }
    waiting[1].abort();
    settle().await;
    assert_eq!((scheduler.stats().submitted, log.entries().len()), (2, 0));
    gate.open(1);
    soon(queued).await.unwrap();
    for submit in [0, 2] {
        soon(&mut waiting[submit]).await.unwrap().unwrap();
    }
    assert_eq!(log.entries(), ["queued", "first", "third"]);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_had_to_wait_for_room_keeps_its_terms() {
    let scheduler = TaskScheduler::builder().concurrency(1).queue_limit(1).build().unwrap();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let _queued = scheduler.submit(gate.task()).unwrap();
    let late = Task::new(async {}).label("late").run_after(Duration::from_secs(60));
    let mut waiting = std::pin::pin!(scheduler.submit_when_free(late));
    let first = std::future::poll_fn(|cx| Poll::Ready(waiting.as_mut().poll(cx).is_pending()));
    assert!(first.await, "there was room");
    gate.open(2);
    let handle = soon(waiting).await.unwrap();
    assert_matches!(handle.status(), TaskStatus::WaitingFor(_), "{}", handle.status());
    assert_eq!(scheduler.tasks(&TaskFilter::new().label("late")).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn all_who_wait_get_room_when_several_tasks_leave_the_queue_at_once() {
    let scheduler = TaskScheduler::builder().concurrency(1).queue_limit(5).build().unwrap();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let group = scheduler.group();
    for _ in 0..5 {
        drop(scheduler.submit(gate.task().group(&group)).unwrap());
    }
    let waiting: Vec<_> = (0..5)
        .map(|_| {
            let scheduler = scheduler.clone();
            let task = gate.task();
            tokio::spawn(async move { scheduler.submit_when_free(task).await.is_ok() })
        })
        .collect();
    settle().await;
    assert_eq!(group.cancel(), 5);
    settle().await;
    assert_eq!(scheduler.stats().queued, 5, "there is room for all, and all want it");
    assert!(waiting.iter().all(|each| each.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_wait_for_room() {
    let scheduler = TaskScheduler::builder().concurrency(1).queue_limit(0).build().unwrap();
    let waiting = tokio::spawn({
        let scheduler = scheduler.clone();
        async move { scheduler.submit_when_free(Task::new(async {})).await.map(drop) }
    });
    settle().await;
    scheduler.shutdown(tripod_scheduler::Drain::Finish).await;
    assert_eq!(soon(waiting).await.unwrap(), Err(SubmitError::ShuttingDown));
}

fn drops_oldest(queue_limit: usize) -> TaskScheduler {
    let builder = TaskScheduler::builder().concurrency(1).queue_limit(queue_limit);
    builder.overflow(Overflow::DropOldest).build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_submitter_that_waits_for_room_drops_no_task() {
    let scheduler = drops_oldest(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let older = scheduler.submit(gate.task()).unwrap();
    let mut newer = std::pin::pin!(scheduler.submit_when_free(gate.task()));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut newer).await.is_err());
    assert!(!older.status().is_final());
    older.cancel();
    assert!(soon(newer).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_drops_the_oldest_of_the_lowest_priority_but_none_above_the_new_task() {
    let scheduler = drops_oldest(4);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let submit = |priority: Priority| scheduler.submit(gate.task().priority(priority));
    let high = submit(Priority::High).unwrap();
    let low = [(); 3].map(|()| submit(Priority::Low).unwrap());
    let normal = submit(Priority::Normal).unwrap();
    let status = || low.each_ref().map(|handle| handle.status() == TaskStatus::Expired);
    assert_eq!(status(), [true, false, false]);
    let _newest = submit(Priority::Low).unwrap();
    assert_eq!(status(), [true, true, false]);
    let _more = [(); 2].map(|()| submit(Priority::High).unwrap());
    assert_eq!(submit(Priority::Low).unwrap_err(), SubmitError::QueueFull { limit: 4 });
    assert!(!normal.status().is_final() && !high.status().is_final());
    assert_eq!(scheduler.stats().expired, 4);
    let [first, ..] = low;
    assert_eq!(soon(first).await, Err(TaskError::Expired));
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_drops_the_oldest_task_not_the_most_urgent() {
    let scheduler = drops_oldest(2);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let old = scheduler.submit(gate.task()).unwrap();
    tokio::time::advance(SECOND).await;
    let soon = Instant::now().into_std() + SECOND;
    let urgent = scheduler.submit(gate.task().deadline(soon)).unwrap();
    let _new = scheduler.submit(gate.task()).unwrap();
    assert_eq!((old.status().is_final(), urgent.status().is_final()), (true, false));
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_drops_a_task_in_line_even_if_lower_ones_wait_for_their_time() {
    let scheduler = drops_oldest(2);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let later = gate.task().priority(Priority::Low).run_after(60 * SECOND);
    let later = scheduler.submit(later).unwrap();
    let in_line = scheduler.submit(gate.task()).unwrap();
    let _new = scheduler.submit(gate.task()).unwrap();
    assert_eq!(in_line.status(), TaskStatus::Expired);
    assert_eq!(later.status(), TaskStatus::WaitingFor(WaitReason::Delay));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_comes_too_late_is_shed_and_a_started_one_is_not() {
    let scheduler = scheduler(1);
    let running_gate = Gate::new();
    let running = scheduler.submit(running_gate.task().expires_in(2 * SECOND)).unwrap();
    running_gate.until_arrivals(1).await;
    let log = Log::default();
    let late = scheduler.submit(log.task("late").expires_in(5 * SECOND)).unwrap();
    let patient = scheduler.submit(log.task("patient")).unwrap();
    let began = Instant::now();
    assert_eq!(soon(late).await, Err(TaskError::Expired));
    assert!(began.elapsed() - 5 * SECOND < Duration::from_millis(2), "{:?}", began.elapsed());
    running_gate.open(1);
    soon(running).await.unwrap();
    soon(patient).await.unwrap();
    assert_eq!(log.entries(), ["patient"]);
    assert_eq!(scheduler.stats().expired, 1);
}

#[tokio::test(start_paused = true)]
async fn tasks_with_one_key_run_one_by_one_and_are_in_nobody_s_way() {
    let scheduler = scheduler(4);
    let gate = Gate::new();
    let log = Log::default();
    let first = scheduler.submit(gate.task().key("a")).unwrap();
    gate.until_arrivals(1).await;
    let mut handles = Vec::new();
    for number in 0..10_000 {
        handles.push(scheduler.submit(log.task(number.to_string()).key("a")).unwrap());
    }
    let other = scheduler.submit(log.task("b").key("b")).unwrap();
    soon(other).await.unwrap();
    assert_eq!(log.entries(), ["b"], "it passes all that wait for the other key");
    assert_eq!(handles[0].status(), TaskStatus::WaitingFor(WaitReason::Key));
    gate.open(1);
    soon(first).await.unwrap();
    for handle in handles {
        soon(handle).await.unwrap();
    }
    assert!(log.entries().into_iter().skip(1).eq((0..10_000).map(|number| number.to_string())));
}

#[tokio::test(start_paused = true)]
async fn a_key_lets_as_many_run_as_its_limit_says_and_frees_a_place_however_a_task_ends() {
    let scheduler = scheduler(10);
    let gate = Gate::new();
    let submit = |task: Task<()>| scheduler.submit(task.key("user-7").key_limit(3)).unwrap();
    let ends = [
        submit(gate.task()),
        submit(gate.task().timeout(SECOND)),
        submit(Task::new(async {
            tokio::time::sleep(2 * SECOND).await;
            panic!("on purpose");
        })),
    ];
    let next: Vec<_> = (0..6).map(|_| submit(gate.task())).collect();
    settle().await;
    assert_eq!((gate.arrivals(), scheduler.stats().running), (2, 3));
    assert!(ends[0].cancel());
    settle().await;
    assert_eq!(gate.arrivals(), 3);
    tokio::time::sleep(3 * SECOND).await;
    settle().await;
    assert_eq!((gate.arrivals(), scheduler.stats().running), (5, 3));
    gate.open(6);
    for handle in next {
        soon(handle).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_leaves_the_line_lets_the_next_with_its_key_go() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let submit = |name: &str| scheduler.submit(log.task(name).key("a")).unwrap();
    let [first, second, third] = ["first", "second", "third"].map(submit);
    assert!(first.cancel());
    gate.open(1);
    soon(second).await.unwrap();
    soon(third).await.unwrap();
    assert_eq!(log.entries(), ["second", "third"]);
}

#[tokio::test(start_paused = true)]
async fn a_kind_runs_as_many_as_it_may_and_goes_on_when_it_may_again() {
    let scheduler = scheduler(10);
    let gate = Gate::new();
    scheduler.limit_kind("encode", KindLimits::new().concurrency(0));
    let handles: Vec<_> =
        (0..8).map(|_| scheduler.submit(gate.task().kind("encode")).unwrap()).collect();
    soon(scheduler.submit(Task::new(async {}).kind("other")).unwrap()).await.unwrap();
    settle().await;
    assert_eq!(gate.arrivals(), 0);
    assert_eq!(handles[0].status(), TaskStatus::WaitingFor(WaitReason::Kind));
    for limit in [2, 5] {
        scheduler.limit_kind("encode", KindLimits::new().concurrency(limit));
        settle().await;
        assert_eq!(gate.arrivals(), limit as usize);
    }
    gate.open(8);
    for handle in handles {
        soon(handle).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_kind_finds_how_many_places_there_are_at_the_service_that_it_calls() {
    const PLACES: usize = 16;
    let metrics = MetricsCollector::new();
    let builder = TaskScheduler::builder().concurrency(200).metrics(&metrics);
    let scheduler = builder.build().unwrap();
    let limit = ConcurrencyLimit::between(1, 200).starting_at(200);
    scheduler.limit_kind("query", KindLimits::new().adaptive(limit));
    let service = Arc::new(Semaphore::new(PLACES));
    let submit = |number: u64| {
        let service = Arc::clone(&service);
        let query = Task::new(async move {
            let _place = service.acquire().await.unwrap();
            tokio::time::sleep(Duration::from_millis(40 + number * 7 % 20)).await;
        });
        scheduler.submit(query.kind("query")).unwrap()
    };
    let handles: Vec<_> = (0..6000).map(submit).collect();
    let mut limits = Vec::new();
    for handle in handles {
        soon(handle).await.unwrap();
        limits.push(scheduler.kind_concurrency("query").unwrap());
    }
    let settled = &mut limits[3000..];
    settled.sort_unstable();
    assert!((16..=21).contains(&settled[1500]), "{}", settled[1500]);
    let now = scheduler.kind_concurrency("query").unwrap();
    let line = format!("tripod_scheduler_kind_concurrency_limit{{kind=\"query\"}} {now}\n");
    assert!(metrics.encode_text().contains(&line), "{line}");
}

#[tokio::test(start_paused = true)]
async fn attempts_that_fail_lower_the_limit_of_their_kind_also_if_others_follow() {
    let scheduler = scheduler(100);
    let limit = ConcurrencyLimit::between(1, 100).starting_at(100);
    scheduler.limit_kind("query", KindLimits::new().adaptive(limit));
    let submit = |_| {
        let query = Task::retrying(Retry::attempts(2), |context| async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            if context.attempt() == 1 { Err("overloaded") } else { Ok(()) }
        });
        scheduler.submit(query.kind("query")).unwrap()
    };
    for handle in (0..1000).map(submit).collect::<Vec<_>>() {
        let _ = soon(handle).await;
    }
    let found = scheduler.kind_concurrency("query").unwrap();
    assert!(found < 80, "{found}");
}

#[tokio::test(start_paused = true)]
async fn a_rate_allows_a_burst_and_then_an_even_pace() {
    let scheduler = scheduler(100);
    let limits = KindLimits::new().rate(10, SECOND).burst(3);
    scheduler.limit_kind("mail", limits);
    let began = Instant::now();
    let handles: Vec<_> = (0..13)
        .map(|_| {
            let task = Task::new(async move { began.elapsed() });
            scheduler.submit(task.kind("mail")).unwrap()
        })
        .collect();
    settle().await;
    assert_eq!(handles[12].status(), TaskStatus::WaitingFor(WaitReason::Rate));
    for (number, handle) in handles.into_iter().enumerate() {
        let planned = Duration::from_millis(100) * number.saturating_sub(2) as u32;
        let started = soon(handle).await.unwrap();
        assert!(started >= planned, "{number} at {started:?}");
        assert!(started - planned < Duration::from_millis(2), "{number} at {started:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_held_back_by_its_kind_leaves_room_at_its_key() {
    let scheduler = scheduler(10);
    scheduler.limit_kind("paused", KindLimits::new().concurrency(0));
    let gate = Gate::new();
    let held = scheduler.submit(gate.task().kind("paused").key("a")).unwrap();
    settle().await;
    let free = scheduler.submit(Task::new(async {}).key("a")).unwrap();
    soon(free).await.unwrap();
    assert_eq!(held.status(), TaskStatus::WaitingFor(WaitReason::Kind));
}

#[test]
fn a_full_queue_holds_exactly_as_many_tasks_as_it_may_whoever_submits_them() {
    const LIMIT: usize = 500;
    on_threads(2, async {
        let scheduler = TaskScheduler::builder().concurrency(1).queue_limit(LIMIT);
        let scheduler = scheduler.build().unwrap();
        let (gate, _handles) = occupy(&scheduler, 1).await;
        let submit_all = |scheduler: TaskScheduler, gate: Gate| {
            let accepted = std::iter::repeat_with(move || scheduler.submit(gate.task()));
            accepted.take_while(Result::is_ok).count()
        };
        let threads = [(); 4].map(|()| {
            let scheduler = scheduler.clone();
            let gate = gate.clone();
            std::thread::spawn(move || submit_all(scheduler, gate))
        });
        let accepted: usize = threads.into_iter().map(|thread| thread.join().unwrap()).sum();
        assert_eq!((accepted, scheduler.stats().queued), (LIMIT, LIMIT));
    });
}

#[tokio::test(start_paused = true)]
async fn the_concurrency_can_change_and_is_exact_from_then_on() {
    let scheduler = TaskScheduler::builder().build().unwrap();
    let gate = Gate::new();
    let submit = |count| {
        (0..count).for_each(|_| drop(scheduler.submit(gate.task().priority(Priority::Critical))))
    };
    submit(3);
    settle().await;
    scheduler.set_concurrency(2);
    submit(10);
    for (ends, limit, arrivals) in [(1, 2, 3), (1, 2, 4), (0, 5, 7)] {
        scheduler.set_concurrency(limit);
        gate.open(ends);
        settle().await;
        assert_eq!(gate.arrivals(), arrivals);
    }
}
