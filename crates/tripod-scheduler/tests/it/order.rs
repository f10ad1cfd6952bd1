//! Which task starts next.

use std::time::Duration;

use tokio::time::Instant;
use tripod_scheduler::{Priority, Task, TaskHandle, TaskScheduler};

use crate::support::{Gate, Log, is_long, occupy, poll_again, scheduler, settle, soon, spend};

const SECOND: Duration = Duration::from_secs(1);

/// Longer than the tasks that a driver takes at once may need, so it takes one at a time.
const POLL: Duration = Duration::from_micros(100);

async fn all(handles: Vec<TaskHandle<()>>) {
    for handle in handles {
        soon(handle).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn emergency_task_overtakes_a_full_low_queue() {
    let low = if is_long() { 1_000_000 } else { 10_000 };
    let builder = TaskScheduler::builder().concurrency(1).queue_limit(usize::MAX);
    let scheduler = builder.build().unwrap();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let mut handles = Vec::new();
    for number in 0..low {
        let task = log.task(format!("low {number}")).priority(Priority::Low);
        handles.push(scheduler.submit(task).unwrap());
    }
    for priority in [Priority::Normal, Priority::Critical, Priority::High, Priority::Emergency] {
        let task = log.task(priority.to_string()).priority(priority);
        handles.push(scheduler.submit(task).unwrap());
    }
    settle().await;
    assert_eq!(log.entries(), ["emergency"], "it needs no permit of others");
    gate.open(1);
    all(handles).await;
    let urgent = ["emergency", "critical", "high", "normal"].map(String::from);
    let expected = urgent.into_iter().chain((0..low).map(|number| format!("low {number}")));
    assert!(log.entries().into_iter().eq(expected));
}

#[tokio::test(start_paused = true)]
async fn an_overdue_task_passes_higher_ones_at_every_fifth_start() {
    let builder = TaskScheduler::builder().concurrency(1);
    let builder = builder.max_wait(Priority::Low, 10 * SECOND);
    let scheduler = builder.max_wait(Priority::High, 3600 * SECOND).build().unwrap();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let task = |entry: &'static str| {
        let log = log.clone();
        Task::new(async move {
            spend(POLL);
            log.write(entry);
        })
    };
    let submit = |count: usize, entry: &'static str, priority: Priority| {
        let handles = (0..count).map(|_| scheduler.submit(task(entry).priority(priority)).unwrap());
        handles.collect::<Vec<_>>()
    };
    let low = submit(20, "low", Priority::Low);
    tokio::time::advance(9 * SECOND).await;
    let mut high = submit(50, "high", Priority::High);
    gate.open(1);
    all(high).await;
    assert_eq!(log.entries(), ["high"; 50], "strict as long as nobody is overdue");

    let (gate, _running) = {
        // The remaining low-priority tasks must not start before the flood is queued.
        let gate = crate::support::Gate::new();
        let holder = scheduler.submit(gate.task().priority(Priority::Critical)).unwrap();
        gate.until_arrivals(1).await;
        (gate, holder)
    };
    let before = log.entries().len();
    high = submit(200, "high", Priority::High);
    tokio::time::advance(2 * SECOND).await;
    gate.open(1);
    all(high).await;
    all(low).await;
    let order = &log.entries()[before..];
    let places: Vec<_> = (0..order.len()).filter(|place| order[*place] == "low").collect();
    assert!(places[0] < 5, "{places:?}");
    assert!(places.windows(2).all(|pair| pair[1] - pair[0] == 5), "{places:?}");
}

#[tokio::test(start_paused = true)]
async fn a_started_task_is_polled_after_its_longest_wait_whatever_else_is_polled() {
    let builder = TaskScheduler::builder().concurrency(2);
    let scheduler = builder.max_wait(Priority::Low, 100 * POLL).build().unwrap();
    let (gate, mut low) = {
        let gate = crate::support::Gate::new();
        let handle = scheduler.submit(gate.task().priority(Priority::Low)).unwrap();
        gate.until_arrivals(1).await;
        (gate, handle)
    };
    let flood = Task::with_context(move |context| async move {
        gate.open(1);
        let mut polls = 0_u32;
        while !context.is_cancelled() {
            spend(POLL);
            polls += 1;
            assert!(polls < 10_000, "the low task starves");
            poll_again().await;
        }
    });
    let flood = flood.priority(Priority::High).cancel_grace(SECOND);
    let began = Instant::now();
    let flood = scheduler.submit(flood).unwrap();
    soon(&mut low).await.unwrap();
    let waited = began.elapsed();
    assert!(waited >= 100 * POLL, "strict until then, not {waited:?}");
    assert!(waited <= 300 * POLL, "{waited:?}");
    assert!(flood.cancel());
}

#[tokio::test(start_paused = true)]
async fn the_earliest_deadline_goes_first_within_a_priority() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let mut handles = vec![scheduler.submit(log.task("none")).unwrap()];
    tokio::time::advance(Duration::from_millis(1)).await;
    let now = Instant::now().into_std();
    for seconds in [15, 3, 8, 30, 5] {
        let task = log.task(seconds.to_string()).deadline(now + seconds * SECOND);
        handles.push(scheduler.submit(task).unwrap());
    }
    let urgent = log.task("high").priority(Priority::High);
    handles.push(scheduler.submit(urgent).unwrap());
    gate.open(1);
    all(handles).await;
    // A normal task is due after 20 s, even with a later deadline.
    assert_eq!(log.entries(), ["high", "3", "5", "8", "15", "none", "30"]);
}

#[tokio::test(start_paused = true)]
async fn the_burst_of_one_tenant_does_not_hold_up_the_others() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let mut handles = Vec::new();
    for (tenant, count) in [("a", 1000), ("b", 3), ("c", 2)] {
        for _ in 0..count {
            handles.push(scheduler.submit(log.task(tenant).tenant(tenant)).unwrap());
        }
    }
    gate.open(1);
    all(handles).await;
    let order = log.entries();
    for (tenant, last) in [("b", 9), ("c", 6)] {
        let place = order.iter().rposition(|entry| entry == tenant).unwrap();
        assert!(place < last, "{tenant} is done at {place}: {:?}", &order[..12]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_pays_for_its_costly_tasks_with_turns() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let mut handles = Vec::new();
    for _ in 0..10 {
        handles.push(scheduler.submit(log.task("large").tenant("a").cost(5)).unwrap());
    }
    for _ in 0..50 {
        handles.push(scheduler.submit(log.task("small").tenant("b")).unwrap());
    }
    gate.open(1);
    all(handles).await;
    let order = log.entries();
    for part in order.chunks(6) {
        let large = part.iter().filter(|entry| *entry == "large").count();
        assert_eq!(large, 1, "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_awaited_task_is_raised_to_the_priority_of_who_awaits_it() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let low = scheduler.submit(log.task("low").priority(Priority::Low)).unwrap();
    let mut crowd = Vec::new();
    for _ in 0..10_000 {
        crowd.push(scheduler.submit(log.task("normal")).unwrap());
    }
    let low_id = low.id();
    let waits = Task::new(async move { low.await.unwrap() }).priority(Priority::Emergency);
    let waits = scheduler.submit(waits).unwrap();
    settle().await;
    assert_eq!(scheduler.task(low_id).unwrap().priority, Priority::Emergency);
    assert_eq!(scheduler.why(low_id).unwrap().higher, 0);
    gate.open(1);
    soon(waits).await.unwrap();
    assert_eq!(log.entries()[0], "low");
    all(crowd).await;
}

#[tokio::test(start_paused = true)]
async fn a_priority_is_passed_on_along_a_chain_of_tasks_that_await_each_other() {
    let scheduler = scheduler(2);
    let gate = Gate::new();
    let last = scheduler.submit(gate.task().priority(Priority::Low)).unwrap();
    let last_id = last.id();
    let middle = Task::new(async move { last.await.unwrap() });
    let middle = scheduler.submit(middle.priority(Priority::High)).unwrap();
    settle().await;
    assert_eq!(scheduler.task(last_id).unwrap().priority, Priority::High);
    let first = Task::new(async move { middle.await.unwrap() }).priority(Priority::Emergency);
    let first = scheduler.submit(first).unwrap();
    settle().await;
    assert_eq!(scheduler.task(last_id).unwrap().priority, Priority::Emergency);
    gate.open(1);
    soon(first).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn what_an_awaited_task_comes_after_is_raised_with_it() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let fetch = scheduler.submit(log.task("fetch").priority(Priority::Low)).unwrap();
    let index = log.task("index").priority(Priority::Low).after(fetch.id());
    let index = scheduler.submit(index).unwrap();
    let crowd = (0..10).map(|_| scheduler.submit(log.task("normal")).unwrap()).collect();
    let waits = Task::new(async move { index.await.unwrap() }).priority(Priority::Emergency);
    let waits = scheduler.submit(waits).unwrap();
    settle().await;
    gate.open(1);
    soon(waits).await.unwrap();
    assert_eq!(log.entries()[..2], ["fetch", "index"]);
    all(crowd).await;
}
