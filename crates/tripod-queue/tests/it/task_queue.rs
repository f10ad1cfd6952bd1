//! Durable tasks that run in the process that has opened the queue.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::sync::mpsc::unbounded_channel;
use tripod_queue::{
    Attempt, DurableQueue, Failure, NewTask, TaskId, TaskInfo, TaskQueue, TaskState,
};
use tripod_scheduler::{Drain, Task, TaskScheduler, TaskSchedulerBuilder};

/// The environment variable with the queue of the process that is killed.
const DOOMED: &str = "TRIPOD_TEST_DOOMED_QUEUE";

fn open_with(directory: &Path, scheduler: TaskSchedulerBuilder) -> TaskQueue {
    let queue = DurableQueue::builder(directory).segment_bytes(64 << 10).open();
    let scheduler = scheduler.build().expect("the scheduler is built");
    TaskQueue::new(queue.expect("the queue opens"), &scheduler).expect("there is a thread")
}

fn open(directory: &Path) -> TaskQueue {
    open_with(directory, TaskScheduler::builder())
}

async fn ended(queue: &TaskQueue, task: NewTask) -> TaskInfo {
    let id = queue.durable().enqueue(task).await.expect("it is added").id;
    queue.durable().wait(id).await.expect("it is kept")
}

fn error(task: &TaskInfo) -> &str {
    &task.end.as_ref().expect("it has ended").error
}

fn state(queue: &TaskQueue, id: TaskId) -> (TaskState, u32) {
    let task = queue.durable().task(id).expect("it is kept");
    (task.state, task.attempts)
}

#[tokio::test]
async fn a_result_is_there_after_the_next_opening() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    queue.register("add", |_, (a, b): (u32, u32)| async move { Ok(a + b) }).await.unwrap();
    let id = queue.enqueue("add", &(2, 3)).await.unwrap().id;
    queue.durable().wait(id).await.unwrap();
    drop(queue);
    assert_eq!(open(directory.path()).durable().task(id).unwrap().result::<u32>().unwrap(), 5);
}

#[tokio::test]
async fn a_failure_says_whether_another_attempt_is_worth_it() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let fickle = async |attempt: Attempt, is_hopeless: bool| match attempt.task().attempts {
        _ if is_hopeless => Err(Failure::new("no such page").never_retry()),
        1 => Err(Failure::new("busy").retry_after(Duration::ZERO)),
        attempt => Ok(attempt),
    };
    queue.register("fetch", fickle).await.unwrap();
    let task = |is_hopeless| NewTask::json("fetch", &is_hopeless).unwrap();
    assert_eq!(ended(&queue, task(false)).await.result::<u32>().unwrap(), 2);
    let hopeless = ended(&queue, task(true)).await;
    assert_eq!((hopeless.state, hopeless.attempts), (TaskState::Dead, 1));
    assert_eq!(error(&hopeless), "no such page");
    let message = hopeless.result::<u32>().unwrap_err().to_string();
    assert_eq!(message, format!("task {} is dead: no such page", hopeless.id));
    let foreign = ended(&queue, NewTask::new("fetch", "7.png")).await;
    assert_eq!((foreign.state, foreign.attempts), (TaskState::Dead, 1));
    assert!(error(&foreign).starts_with("the payload is not what the handler takes: "));
}

#[tokio::test]
async fn a_panic_and_a_timeout_fail_the_attempt() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let handler = |_, is_bad: bool| async move {
        assert!(!is_bad, "it is bad");
        std::future::pending::<()>().await;
        Ok(())
    };
    queue.register("run", handler).await.unwrap();
    let task = |is_bad| NewTask::json("run", &is_bad).unwrap().attempts(1);
    let panicked = ended(&queue, task(true)).await;
    assert_eq!(panicked.state, TaskState::Dead);
    assert!(error(&panicked).ends_with(": it is bad"), "{}", error(&panicked));
    let late = ended(&queue, task(false).timeout(Duration::from_millis(5))).await;
    assert_eq!(late.state, TaskState::Dead);
    // The queue and the scheduler both have a timer for the attempt, and either can be first.
    let says_timeout = ["longer than", "time limit"].iter().any(|it| error(&late).contains(it));
    assert!(says_timeout, "{}", error(&late));
}

#[tokio::test]
async fn a_task_that_goes_back_keeps_its_place_in_the_scheduler() {
    let directory = tempfile::tempdir().unwrap();
    let scheduler = TaskScheduler::builder().concurrency(1).build().unwrap();
    let queue = TaskQueue::new(DurableQueue::open(directory.path()).unwrap(), &scheduler).unwrap();
    let (tell, mut told) = unbounded_channel();
    let say = move |word| tell.send(word).unwrap();
    let say_later = say.clone();
    let handler = move |_, ()| {
        say("durable");
        async { Ok(()) }
    };
    queue.register("run", handler).await.unwrap();
    let blocker = scheduler.submit(Task::new(std::future::pending::<()>())).unwrap();
    let mut changes = queue.durable().changes();
    let mut leased = async || while changes.recv().await.unwrap().state != TaskState::Running {};
    queue.enqueue("run", &()).await.unwrap();
    leased().await;
    leased().await;
    let _later = scheduler.submit(Task::new(async move { say_later("later") })).unwrap();
    leased().await;
    scheduler.cancel(blocker.id());
    assert_eq!([told.recv().await, told.recv().await], [Some("durable"), Some("later")]);
}

#[tokio::test]
async fn the_queue_decides_which_kind_gets_a_slot_that_becomes_free() {
    let directory = tempfile::tempdir().unwrap();
    let scheduler = TaskScheduler::builder().concurrency(1).build().unwrap();
    let queue = TaskQueue::new(DurableQueue::open(directory.path()).unwrap(), &scheduler).unwrap();
    let started = Arc::new(AtomicU32::new(0));
    let count = move |_, ()| std::future::ready(Ok(started.fetch_add(1, Ordering::Relaxed)));
    for kind in ["busy", "new"] {
        queue.register("default", count.clone()).kind(kind).concurrency(64).await.unwrap();
    }
    let durable = queue.durable();
    let task = |name| NewTask::json("default", &()).unwrap().kind(name).key(name);
    durable.set_policy("default", tripod_queue::Policy::default().fair(true)).await.unwrap();
    let blocker = scheduler.submit(Task::new(std::future::pending::<()>())).unwrap();
    let mut changes = durable.changes();
    let mut until_leased = async |id, times| {
        for _ in 0..times {
            while changes.recv().await.map(|it| (it.task, it.state)) != Ok((id, TaskState::Running))
            {
            }
        }
    };
    let first = durable.enqueue_all(vec![task("busy"); 40]).await.unwrap()[0].id;
    until_leased(first, 2).await;
    let new = durable.enqueue(task("new")).await.unwrap().id;
    until_leased(first, 1).await;
    scheduler.cancel(blocker.id());
    let position = durable.wait(new).await.unwrap().result::<u32>().unwrap();
    assert!(position < 20, "{position}");
}

#[tokio::test]
async fn no_lower_priority_starts_between_two_tasks_of_another_queue() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open_with(directory.path(), TaskScheduler::builder().concurrency(1));
    let started = Arc::new(AtomicU32::new(0));
    let handler = move |attempt: Attempt, ()| {
        let position = started.fetch_add(1, Ordering::Relaxed);
        async move {
            if position == 0 {
                let mut changes = attempt.queue().changes();
                attempt.enqueue(NewTask::json("low", &())?).await?;
                // It is leased, and goes back. Changes of the queue "high" may still arrive too.
                for state in [TaskState::Running, TaskState::Queued] {
                    loop {
                        let change = changes.recv().await?;
                        if (&*change.queue, change.state) == ("low", state) {
                            break;
                        }
                    }
                }
            }
            Ok(position)
        }
    };
    for name in ["high", "low"] {
        queue.register(name, handler.clone()).concurrency(1).await.unwrap();
    }
    let high = NewTask::json("high", &()).unwrap().priority(tripod_scheduler::Priority::High);
    let second = queue.durable().enqueue_all(vec![high; 2]).await.unwrap()[1].id;
    assert_eq!(queue.durable().wait(second).await.unwrap().result::<u32>().unwrap(), 1);
}

#[tokio::test]
async fn a_cancel_reaches_the_handler() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let (tell, mut told) = unbounded_channel();
    let handler = move |attempt: Attempt, ()| {
        let tell = tell.clone();
        async move {
            tell.send("begun").unwrap();
            attempt.context().cancelled().await;
            tell.send("cancelled").unwrap();
            Ok(())
        }
    };
    queue.register("watch", handler).cancel_grace(Duration::MAX).await.unwrap();
    let id = queue.enqueue("watch", &()).await.unwrap().id;
    assert_eq!(told.recv().await, Some("begun"));
    queue.durable().cancel(&[id]).await.unwrap();
    // Long before its lease is renewed.
    assert_eq!(told.recv().await, Some("cancelled"));
    assert_eq!(queue.durable().wait(id).await.unwrap().state, TaskState::Cancelled);
}

#[tokio::test]
async fn progress_is_seen_while_the_task_runs() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let go_on = Arc::new(Notify::new());
    let (reached, mut half) = unbounded_channel();
    let waits = Arc::clone(&go_on);
    let handler = move |attempt: Attempt, ()| {
        let waits = Arc::clone(&waits);
        let reached = reached.clone();
        async move {
            attempt.progress(&0.5).await?;
            reached.send(()).unwrap();
            waits.notified().await;
            Ok(())
        }
    };
    queue.register("index", handler).await.unwrap();
    let id = queue.enqueue("index", &()).await.unwrap().id;
    half.recv().await.unwrap();
    assert_eq!(&*queue.durable().task(id).unwrap().lease.unwrap().progress, b"0.5");
    go_on.notify_one();
    assert_eq!(queue.durable().wait(id).await.unwrap().state, TaskState::Succeeded);
}

/// The only worker thread of the runtime is blocked, and with it everything else on that runtime.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_handler_that_blocks_its_thread_past_its_lease_is_not_run_twice() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let (go_on, blocked) = mpsc::channel::<()>();
    let blocked = Arc::new(Mutex::new(blocked));
    let (begun, mut begins) = unbounded_channel();
    let handler = move |_, ()| {
        let blocked = Arc::clone(&blocked);
        let begun = begun.clone();
        async move {
            begun.send(()).unwrap();
            blocked.lock().unwrap().recv().unwrap();
            Ok(())
        }
    };
    queue.register("block", handler).lease(Duration::from_millis(600)).await.unwrap();
    let mut changes = queue.durable().changes();
    let id = queue.enqueue("block", &()).await.unwrap().id;
    begins.recv().await.unwrap();
    let lease = queue.durable().task(id).unwrap().lease.unwrap();
    let first_end = lease.started_at + Duration::from_millis(600);
    // Until then and beyond, the lease is renewed.
    while changes.recv().await.unwrap().at <= first_end {}
    go_on.send(()).unwrap();
    let ended = queue.durable().wait(id).await.unwrap();
    assert_eq!((ended.state, ended.attempts), (TaskState::Succeeded, 1));
    assert!(begins.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_more_tasks_run_at_once_than_the_handler_takes() {
    let directory = tempfile::tempdir().unwrap();
    let concurrency = 16;
    let queue = open_with(directory.path(), TaskScheduler::builder().concurrency(concurrency));
    let running = Arc::new(AtomicU32::new(0));
    let most = Arc::new(AtomicU32::new(0));
    let now = Arc::clone(&running);
    let peak = Arc::clone(&most);
    let handler = move |_, ()| {
        let now = Arc::clone(&now);
        let peak = Arc::clone(&peak);
        async move {
            peak.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            now.fetch_sub(1, Ordering::SeqCst);
            Ok(())
        }
    };
    queue.register("quick", handler).concurrency(3).await.unwrap();
    let tasks = (0..3_000).map(|_| NewTask::json("quick", &()).unwrap()).collect();
    let added = queue.durable().enqueue_all(tasks).await.unwrap();
    for task in added {
        let ended = queue.durable().wait(task.id).await.unwrap();
        assert_eq!((ended.state, ended.attempts), (TaskState::Succeeded, 1));
    }
    assert_eq!(most.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_full_scheduler_delays_tasks_and_loses_none() {
    let directory = tempfile::tempdir().unwrap();
    let scheduler = TaskScheduler::builder().concurrency(1).queue_limit(1);
    let queue = open_with(directory.path(), scheduler);
    queue.register("run", async |_, number: u32| Ok(number)).concurrency(10).await.unwrap();
    let tasks = (0..100).map(|number| NewTask::json("run", &number).unwrap()).collect();
    for (number, task) in queue.durable().enqueue_all(tasks).await.unwrap().iter().enumerate() {
        let ended = queue.durable().wait(task.id).await.unwrap();
        assert_eq!(ended.result::<usize>().unwrap(), number);
        assert_eq!(ended.attempts, 1);
    }
}

#[tokio::test]
async fn a_shutdown_lets_what_runs_finish_and_hands_back_what_has_not_begun() {
    let directory = tempfile::tempdir().unwrap();
    let scheduler = TaskScheduler::builder().concurrency(1);
    let queue = open_with(directory.path(), scheduler);
    let go_on = Arc::new(Notify::new());
    let (begun, mut begins) = unbounded_channel();
    let waits = Arc::clone(&go_on);
    let handler = move |_, ()| {
        let waits = Arc::clone(&waits);
        let begun = begun.clone();
        async move {
            begun.send(()).unwrap();
            waits.notified().await;
            Ok(())
        }
    };
    queue.register("slow", handler).concurrency(2).await.unwrap();
    let tasks = vec![NewTask::json("slow", &()).unwrap(); 3];
    let added = queue.durable().enqueue_all(tasks).await.unwrap();
    begins.recv().await.unwrap();
    let mut changes = queue.durable().changes();
    let report = tokio::spawn(queue.shutdown(Drain::FinishRunning));
    while changes.recv().await.unwrap().state != TaskState::Queued {}
    go_on.notify_one();
    let report = report.await.unwrap();
    assert_eq!((report.finished, report.unstarted.len()), (1, 0));
    let states = [0, 1, 2].map(|place: usize| state(&queue, added[place].id));
    let done = (TaskState::Succeeded, 1);
    let waits = (TaskState::Queued, 0);
    assert_eq!(states, [done, waits, waits]);
    assert!(queue.enqueue("slow", &()).await.is_err());
}

#[tokio::test]
async fn a_task_that_is_leased_while_the_queue_shuts_down_goes_back() {
    let directory = tempfile::tempdir().unwrap();
    for _ in 0..5 {
        let queue = open(directory.path());
        let endless = async |_, ()| Ok(std::future::pending::<u32>().await);
        queue.register("endless", endless).await.unwrap();
        let id = queue.enqueue("endless", &()).await.unwrap().id;
        queue.shutdown(Drain::Now).await;
        assert_eq!(state(&queue, id), (TaskState::Queued, 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_shutdown_does_not_wait_for_a_handler_that_cannot_be_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let (go_on, blocked) = mpsc::channel::<()>();
    let blocked = Arc::new(Mutex::new(blocked));
    let (begun, mut begins) = unbounded_channel();
    let handler = move |attempt: Attempt, ()| {
        let blocked = Arc::clone(&blocked);
        let begun = begun.clone();
        async move {
            begun.send(()).unwrap();
            tokio::task::block_in_place(|| _ = blocked.lock().unwrap().recv());
            drop(attempt);
            Ok(())
        }
    };
    queue.register("deaf", handler).await.unwrap();
    let id = queue.enqueue("deaf", &()).await.unwrap().id;
    begins.recv().await.unwrap();
    let report = queue.shutdown(Drain::Now).within(Duration::from_millis(1)).await;
    assert_eq!(report.stuck, 1);
    assert_eq!(state(&queue, id), (TaskState::Queued, 0));
    drop(go_on);
}

#[tokio::test]
async fn a_queue_that_is_dropped_gives_its_tasks_back() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let (begun, mut begins) = unbounded_channel();
    let handler = move |_, ()| {
        let begun = begun.clone();
        async move {
            begun.send(()).unwrap();
            std::future::pending::<()>().await;
            Ok(())
        }
    };
    queue.register("endless", handler).await.unwrap();
    let id = queue.enqueue("endless", &()).await.unwrap().id;
    begins.recv().await.unwrap();
    let durable = queue.durable().clone();
    drop(queue);
    let task = durable.task(id).unwrap();
    assert_eq!((task.state, task.attempts), (TaskState::Queued, 0));
}

#[tokio::test]
async fn joined_waits_pass_side_by_side() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let parent = async |attempt: Attempt, ()| {
        RUNS.fetch_add(1, Ordering::SeqCst);
        tokio::try_join!(
            attempt.map::<u32>("small", "double", [1, 2]),
            attempt.sleep("long", Duration::from_millis(100)),
            attempt.sleep("short", Duration::ZERO),
            attempt.map::<u32>("large", "double", [30]),
        )
    };
    queue.register("double", async |_, number: u32| Ok(2 * number)).await.unwrap();
    queue.register("parent", parent).await.unwrap();
    let task = ended(&queue, NewTask::json("parent", &()).unwrap()).await;
    assert_eq!(&*task.end.unwrap().result, b"[[2,4],null,null,[60]]");
    assert_eq!(RUNS.load(Ordering::SeqCst), 2);
    assert!(task.run_at.since(task.added_at) >= Duration::from_millis(100));
}

#[tokio::test]
async fn a_step_beside_a_wait_runs_once_and_its_numbers_stay_exact() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    static STARTS: AtomicU32 = AtomicU32::new(0);
    let numbers = || Vec::from_iter((1..100).map(|n| 1.0 / f64::from(n)));
    let handler = move |attempt: Attempt, ()| async move {
        let slow = attempt.step("slow", |_| async {
            STARTS.fetch_add(1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            Ok(numbers())
        });
        let around = attempt.step("around", |_| attempt.sleep("nap", Duration::ZERO));
        Ok(tokio::try_join!(slow, around)?.0 == numbers())
    };
    queue.register("both", handler).await.unwrap();
    let task = ended(&queue, NewTask::json("both", &()).unwrap()).await;
    assert_eq!((task.result::<bool>().unwrap(), STARTS.load(Ordering::SeqCst)), (true, 1));
}

#[tokio::test]
async fn the_kinds_of_a_queue_start_in_its_order() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    for kind in ["a", "b"] {
        queue
            .register("one", async |it: Attempt, ()| Ok(it.claim().token))
            .kind(kind)
            .await
            .unwrap();
    }
    let settings = tripod_queue::QueueSettings { concurrency: Some(1), ..Default::default() };
    queue.durable().configure("one", settings).await.unwrap();
    let task = |kind| NewTask::json("one", &()).unwrap().kind(kind);
    ended(&queue, task("b")).await;
    let mut tokens = Vec::new();
    for added in
        queue.durable().enqueue_all(["b", "b", "b", "a", "a", "b"].map(task).into()).await.unwrap()
    {
        tokens.push(queue.durable().wait(added.id).await.unwrap().result::<u64>().unwrap());
    }
    assert!(tokens.is_sorted(), "{tokens:?}");
}

#[tokio::test]
async fn a_key_keeps_its_order_while_a_kind_is_unregistered_or_cannot_start() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let settings = tripod_queue::QueueSettings { key_concurrency: Some(1), ..Default::default() };
    queue.durable().configure("one", settings).await.unwrap();
    let task = |(kind, key)| {
        NewTask::json("one", &(key == "x"))
            .unwrap()
            .kind(kind)
            .key(key)
            .attempts(1)
            .timeout(Duration::from_secs(if key == "x" { 1 } else { 600 }))
    };
    let tasks = [("b", "x"), ("b", "y"), ("b", "z"), ("b", "k"), ("a", "k")];
    let added = queue.durable().enqueue_all(tasks.map(task).into()).await.unwrap();
    let handler = async |it: Attempt, hangs: bool| {
        if hangs {
            std::future::pending::<()>().await;
        }
        Ok(it.claim().token)
    };
    for kind in ["a", "b"] {
        queue.register("one", handler).kind(kind).concurrency(1).await.unwrap();
    }
    let token = async |at: usize| {
        queue.durable().wait(added[at].id).await.unwrap().result::<u64>().unwrap()
    };
    assert!(token(3).await < token(4).await);
}

#[tokio::test]
async fn a_task_that_cannot_start_goes_back_before_its_time_is_up() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open_with(directory.path(), TaskScheduler::builder().concurrency(1));
    queue
        .register("run", async |_, ()| std::future::pending::<Result<(), _>>().await)
        .concurrency(2)
        .await
        .unwrap();
    let task = NewTask::json("run", &()).unwrap().attempts(1);
    let mut changes = queue.durable().changes();
    let tasks = vec![task.clone(), task.timeout(Duration::from_secs(4))];
    let late = queue.durable().enqueue_all(tasks).await.unwrap()[1].id;
    let mut states = Vec::new();
    while states.len() < 3 {
        let change = changes.recv().await.unwrap();
        states.extend((change.task == late).then_some(change.state));
    }
    assert_eq!(states, [TaskState::Queued, TaskState::Running, TaskState::Queued]);
}

#[tokio::test]
async fn a_wait_in_a_spawned_task_ends_both_that_task_and_the_attempt() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let (tell, mut told) = unbounded_channel();
    let handler = move |attempt: Attempt, ()| {
        let tell = tell.clone();
        let nap = async move { tell.send(attempt.sleep("nap", Duration::ZERO).await).unwrap() };
        async move { Ok(tokio::spawn(nap).await?) }
    };
    queue.register("nap", handler).await.unwrap();
    queue.enqueue("nap", &()).await.unwrap();
    assert_eq!(told.recv().await, Some(Err(Failure::new("the attempt has ended"))));
    assert_eq!(told.recv().await, Some(Ok(())));
}

#[tokio::test]
async fn a_step_that_could_not_be_read_back_is_not_saved() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let handler = async |attempt: Attempt, ()| attempt.step("mean", async |_| Ok(f64::NAN)).await;
    queue.register("run", handler).await.unwrap();
    let task = ended(&queue, NewTask::json("run", &()).unwrap()).await;
    assert_eq!((task.state, task.attempts), (TaskState::Dead, 1));
    assert!(error(&task).contains("step \"mean\""), "{task:?}");
    assert!(queue.durable().look(|table| table.steps(task.id).unwrap().is_empty()));
}

#[tokio::test]
async fn a_result_beyond_the_limit_takes_no_other_with_it() {
    let directory = tempfile::tempdir().unwrap();
    let durable = DurableQueue::builder(directory.path()).payload_bytes_max(10).open().unwrap();
    let queue = TaskQueue::new(durable, &TaskScheduler::builder().build().unwrap()).unwrap();
    queue
        .register("run", async |_, len: usize| Ok("x".repeat(len)))
        .concurrency(200)
        .await
        .unwrap();
    let cases = [(1, TaskState::Succeeded), (20, TaskState::Dead)].repeat(100);
    let tasks = cases.iter().map(|(len, _)| NewTask::json("run", len).unwrap()).collect();
    for (task, (_, end)) in queue.durable().enqueue_all(tasks).await.unwrap().iter().zip(cases) {
        queue.durable().wait(task.id).await;
        assert_eq!(state(&queue, task.id), (end, 1));
    }
}

#[tokio::test]
async fn a_handler_for_all_kinds_cannot_join_one_for_a_single_kind() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    queue.register("mail", async |_, ()| Ok(())).kind("welcome").await.unwrap();
    let refused = queue.register("mail", async |_, ()| Ok(())).await.unwrap_err();
    assert!(refused.to_string().ends_with("give each a kind"), "{refused}");
}

/// Works on a task until it is killed, if started by the next test.
#[tokio::test]
async fn doomed() {
    let Some(directory) = std::env::var_os(DOOMED) else { return };
    let queue = open(Path::new(&directory));
    let handler = async |_, ()| {
        eprintln!("begun");
        std::future::pending::<()>().await;
        Ok(())
    };
    queue.register("work", handler).lease(Duration::from_secs(3_600)).await.unwrap();
    let task = NewTask::json("work", &()).unwrap().backoff(Duration::ZERO, Duration::ZERO);
    queue.durable().enqueue(task).await.unwrap();
    std::future::pending::<()>().await;
}

#[tokio::test]
async fn what_a_killed_process_was_working_on_is_tried_again_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let mut doomed = Command::new(std::env::current_exe().unwrap())
        .args(["task_queue::doomed", "--exact", "--nocapture"])
        .env(DOOMED, directory.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let says = BufReader::new(doomed.stderr.take().unwrap());
    let has_begun = says.lines().any(|line| line.unwrap() == "begun");
    doomed.kill().unwrap();
    doomed.wait().unwrap();
    assert!(has_begun);

    let queue = open(directory.path());
    queue.register("work", async |_, ()| Ok("done")).await.unwrap();
    // Its lease would have lasted an hour.
    let ended = queue.durable().wait(TaskId::new(1)).await.unwrap();
    assert_eq!((ended.result::<String>().unwrap().as_str(), ended.attempts), ("done", 2));
}

#[tokio::test]
async fn a_task_with_one_attempt_does_not_begin_again_after_a_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let (begun, mut begins) = unbounded_channel();
    let handler = move |_, ()| {
        begun.send(()).unwrap();
        std::future::pending::<Result<(), Failure>>()
    };
    queue.register("pay", handler).concurrency(2).await.unwrap();
    let task = NewTask::json("pay", &()).unwrap();
    let added = queue.durable().enqueue_all(vec![task.clone().attempts(1), task]).await.unwrap();
    begins.recv().await.unwrap();
    begins.recv().await.unwrap();
    queue.shutdown(Drain::Now).await;
    assert_eq!(
        [0, 1].map(|place: usize| state(&queue, added[place].id)),
        [(TaskState::Dead, 1), (TaskState::Queued, 0)]
    );
}

#[tokio::test]
async fn a_task_whose_result_is_too_large_succeeds_and_its_reader_gets_the_error() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    queue.register("export", |_, ()| async { Ok("x".repeat(2 << 20)) }).await.unwrap();
    let task = ended(&queue, NewTask::json("export", &()).unwrap()).await;
    assert_eq!((task.state, task.attempts), (TaskState::Succeeded, 1));
    let error = task.result::<serde_json::Value>().unwrap_err().to_string();
    assert!(error.contains("has succeeded without a result: cannot save the result"), "{error}");
}
