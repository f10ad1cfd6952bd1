//! The order of polls, and the effect of a long poll on other tasks: priorities also apply after
//! the start.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tripod_scheduler::{Priority, Task};

use crate::support::{Gate, Log, on_threads, poll_again, scheduler, settle, soon, spend};

const POLL: Duration = Duration::from_micros(100);

/// With two workers, tokio itself occasionally leaves a task behind one that blocks: a worker that
/// sees another one searching sleeps without a last check.
const WORKERS: usize = 4;

/// A task that needs many polls, and counts them.
fn busy(polls: u32, count: &Arc<AtomicUsize>) -> Task<()> {
    let count = Arc::clone(count);
    Task::new(async move {
        for _ in 0..polls {
            count.fetch_add(1, Ordering::SeqCst);
            poll_again().await;
        }
    })
}

#[tokio::test(start_paused = true)]
async fn an_emergency_from_outside_waits_for_one_poll_of_a_thousand_started_tasks() {
    let scheduler = scheduler(1000);
    let polls = Arc::new(AtomicUsize::new(0));
    let handles: Vec<_> = (0..999)
        .map(|_| scheduler.submit(busy(4, &polls).priority(Priority::Low)).unwrap())
        .collect();
    let (asked, asks) = mpsc::channel();
    let (answered, answers) = mpsc::channel();
    // In its second poll, it waits for a thread that submits the emergency in the meantime.
    let low = Arc::clone(&polls);
    let count = Arc::clone(&polls);
    let witness = Task::new(async move {
        poll_again().await;
        asked.send(()).unwrap();
        answers.recv().unwrap();
        low.load(Ordering::SeqCst)
    });
    let witness = scheduler.submit(witness.priority(Priority::Low)).unwrap();
    let outside = std::thread::spawn({
        let scheduler = scheduler.clone();
        move || {
            asks.recv().unwrap();
            let task = Task::new(async move { count.load(Ordering::SeqCst) });
            let emergency = scheduler.submit(task.priority(Priority::Emergency)).unwrap();
            answered.send(()).unwrap();
            emergency
        }
    });
    let then = soon(witness).await.unwrap();
    let emergency = soon(outside.join().unwrap()).await.unwrap();
    assert!(then > 999 && then < 4 * 999, "all have started and none has ended: {then}");
    assert!(emergency <= then + 1, "{} polls went first", emergency - then);
    for handle in handles {
        soon(handle).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_woken_emergency_is_polled_before_a_thousand_woken_low_tasks() {
    let scheduler = scheduler(1001);
    let gate = Gate::new();
    let log = Log::default();
    let mut handles = Vec::new();
    for number in 0..1001 {
        let priority = if number == 1000 { Priority::Emergency } else { Priority::Low };
        let gate = gate.clone();
        let log = log.clone();
        let task = Task::new(async move {
            gate.pass().await;
            log.write(priority.to_string());
        });
        handles.push(scheduler.submit(task.priority(priority)).unwrap());
    }
    gate.until_arrivals(1001).await;
    // The gate wakes them in order of arrival.
    gate.open(1001);
    for handle in handles {
        soon(handle).await.unwrap();
    }
    assert_eq!(log.entries()[0], "emergency");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_always_wakes_itself_leaves_time_for_the_rest_of_the_runtime() {
    let scheduler = scheduler(1);
    let polls = Arc::new(AtomicUsize::new(0));
    let _busy = scheduler.submit(busy(1_000_000, &polls)).unwrap();
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    let polls = polls.load(Ordering::SeqCst);
    assert!(polls < 1_000_000, "it was polled to its end before anybody else had a turn");
}

#[tokio::test(start_paused = true)]
async fn tasks_do_not_use_up_each_other_s_share_of_tokio_s_budget() {
    const MESSAGES: usize = 1000;
    const READERS: usize = 100;
    let scheduler = scheduler(READERS);
    let polls = Arc::new(AtomicUsize::new(0));
    let handles: Vec<_> = (0..READERS)
        .map(|_| {
            let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
            (0..MESSAGES).for_each(|number| sender.send(number).unwrap());
            drop(sender);
            let polls = Arc::clone(&polls);
            let mut reader = Box::pin(async move { while receiver.recv().await.is_some() {} });
            let counted = std::future::poll_fn(move |cx| {
                polls.fetch_add(1, Ordering::SeqCst);
                reader.as_mut().poll(cx)
            });
            scheduler.submit(Task::new(counted)).unwrap()
        })
        .collect();
    for handle in handles {
        soon(handle).await.unwrap();
    }
    // tokio lets one poll read 128 messages; further polls without messages are useless.
    let polls = polls.load(Ordering::SeqCst);
    assert!(polls <= 2 * READERS * MESSAGES / 128 + READERS, "{polls} polls");
}

#[tokio::test(start_paused = true)]
async fn a_task_with_long_polls_goes_behind_others_of_its_priority_and_is_named() {
    let scheduler = scheduler(2);
    let log = Log::default();
    let gate = Gate::new();
    let polling = |name: &'static str, poll: Duration| {
        let log = log.clone();
        let gate = gate.clone();
        let task = Task::new(async move {
            gate.pass().await;
            for _ in 0..40 {
                spend(poll);
                log.write(name);
                poll_again().await;
            }
        });
        scheduler.submit(task.kind(name)).unwrap()
    };
    let handles = [polling("long", 20 * POLL), polling("short", POLL)];
    gate.until_arrivals(2).await;
    gate.open(2);
    for handle in handles {
        soon(handle).await.unwrap();
    }
    let order = log.entries();
    let last_short = order.iter().rposition(|name| name == "short").unwrap();
    let long_before = order[..last_short].iter().filter(|name| *name == "long").count();
    assert!((5..=20).contains(&long_before), "{long_before} long polls among 40 short ones");
    let stats = scheduler.stats();
    assert_eq!(stats.long_polls, 40);
    assert_eq!(stats.long_polls_by_kind, [("long".into(), 40)]);
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_on_the_only_thread_leaves_timers_of_the_runtime_on_time() {
    let scheduler = scheduler(1);
    let task = Task::new(async {
        for _ in 0..1000 {
            spend(POLL);
            poll_again().await;
        }
    });
    let handle = scheduler.submit(task).unwrap();
    let began = tokio::time::Instant::now();
    tokio::time::sleep(20 * POLL).await;
    assert!(began.elapsed() <= 40 * POLL, "{:?}", began.elapsed());
    soon(handle).await.unwrap();
}

#[test]
fn a_poll_that_blocks_strands_no_task_that_its_driver_had_taken() {
    on_threads(WORKERS, async {
        let scheduler = scheduler(100);
        for _ in 0..200 {
            // Each blocks its thread until all others have run.
            let (done, all_done) = mpsc::channel();
            let blocks = Task::new(async move { (0..20).for_each(|_| all_done.recv().unwrap()) });
            let inner = scheduler.clone();
            // Submitted in one poll, so that they are queued together.
            let submit = Task::new(async move {
                let blocks = inner.submit(blocks).unwrap();
                for _ in 0..20 {
                    let done = done.clone();
                    drop(inner.submit(Task::new(async move { done.send(()).unwrap() })).unwrap());
                }
                [blocks]
            });
            let [blocks] = scheduler.submit(submit).unwrap().await.unwrap();
            blocks.await.unwrap();
        }
    });
}

#[test]
fn a_poll_that_blocks_keeps_no_permit_of_a_task_that_ended_before_it() {
    on_threads(WORKERS, async {
        let scheduler = scheduler(3);
        for _ in 0..200 {
            let (done, is_done) = mpsc::channel();
            let (begun, has_begun) = tokio::sync::oneshot::channel();
            let inner = scheduler.clone();
            let submit = Task::new(async move {
                let short = inner.submit(Task::new(async {})).unwrap();
                let blocks = Task::new(async move {
                    begun.send(()).unwrap();
                    is_done.recv().unwrap();
                });
                (short, inner.submit(blocks).unwrap())
            });
            let (_short, blocks) = scheduler.submit(submit).unwrap().await.unwrap();
            has_begun.await.unwrap();
            // Two permits are free, because only the blocking task is running.
            let gate = Gate::new();
            let holds = scheduler.submit(gate.task()).unwrap();
            gate.until_arrivals(1).await;
            let last = scheduler.submit(Task::new(async move { done.send(()).unwrap() })).unwrap();
            blocks.await.unwrap();
            gate.open(1);
            last.await.unwrap();
            holds.await.unwrap();
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_task_uses_timers_and_tasks_of_the_user_s_runtime() {
    let scheduler = scheduler(1);
    let task = Task::new(async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        tokio::spawn(async { 7 }).await.unwrap()
    });
    assert_eq!(soon(scheduler.submit(task).unwrap()).await, Ok(7));
    settle().await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_is_handed_a_permit_does_not_wait_for_a_thousand_others() {
    let scheduler = scheduler(1002);
    let gate = Gate::new();
    let polls = Arc::new(AtomicUsize::new(0));
    let own_gate = gate.clone();
    let count = Arc::clone(&polls);
    let successor = Task::new(async move {
        own_gate.pass().await;
        count.load(Ordering::SeqCst)
    });
    let successor = scheduler.submit(successor).unwrap();
    let _others: Vec<_> = (0..1000).map(|_| scheduler.submit(busy(50, &polls)).unwrap()).collect();
    let holder = Task::new(async move {
        poll_again().await;
        gate.open(1);
        polls.load(Ordering::SeqCst)
    });
    let released = soon(scheduler.submit(holder).unwrap()).await.unwrap();
    let between = soon(successor).await.unwrap() - released;
    assert!(between <= 64, "{between} polls went first, more than a driver takes at once");
}

#[tokio::test(start_paused = true)]
async fn tasks_that_wake_each_other_do_not_starve_the_rest() {
    const PAIRS: usize = 200;
    const ROUNDS: usize = 100;
    let scheduler = scheduler(2 * PAIRS + 1);
    let passes = Arc::new(AtomicUsize::new(0));
    for _ in 0..PAIRS {
        let left = Gate::new();
        let right = Gate::new();
        left.open(1);
        for (own, other) in [(left.clone(), right.clone()), (right, left)] {
            let passes = Arc::clone(&passes);
            let player = Task::new(async move {
                for _ in 0..ROUNDS {
                    own.pass().await;
                    passes.fetch_add(1, Ordering::SeqCst);
                    other.open(1);
                }
            });
            drop(scheduler.submit(player).unwrap());
        }
    }
    let bystander = Task::new(async move {
        let before = passes.load(Ordering::SeqCst);
        poll_again().await;
        passes.load(Ordering::SeqCst) - before
    });
    let between = soon(scheduler.submit(bystander).unwrap()).await.unwrap();
    assert!((1..PAIRS).contains(&between), "{between} polls went first");
}
