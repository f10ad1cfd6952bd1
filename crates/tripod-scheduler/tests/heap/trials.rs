//! The first tasks of a kind: those that take no memory are not held back, and the others keep the
//! budget of 256 MiB.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::*;

type Work = fn() -> BoxFuture<'static, ()>;

/// How long 200 such tasks take in a new scheduler, at best. Resident memory is measured for the
/// whole process, so the thread of another test can make a trial seem to grow. A fault of the rule
/// holds the tasks back both times.
async fn time_of_200(task: impl Fn() -> Task<()>) -> Duration {
    let mut shortest = Duration::MAX;
    for _ in 0..2 {
        let ((scheduler, _memory), began) = (within(256), Instant::now());
        Peak::default().of(&scheduler, (0..200).map(|_| task())).await;
        shortest = shortest.min(began.elapsed());
    }
    shortest
}

#[tokio::test(start_paused = true)]
async fn tasks_that_take_no_memory_are_not_held_back() {
    let works: [(&str, Work); 6] = [
        ("sleeps", || sleep(3 * SECOND).boxed()),
        ("ticks", || {
            async {
                for _ in 0..30 {
                    sleep(100 * MS).await
                }
            }
            .boxed()
        }),
        ("has a buffer", || async { drop((vec![1_u8; 8192], sleep(3 * SECOND).await)) }.boxed()),
        ("has channels", || {
            async {
                let _channels = (mpsc::channel::<String>(8), mpsc::unbounded_channel::<u8>());
                sleep(3 * SECOND).await;
            }
            .boxed()
        }),
        ("looks up a name", || {
            async {
                tokio::task::spawn_blocking(|| std::thread::sleep(MS)).await.unwrap();
                sleep(3 * SECOND).await;
            }
            .boxed()
        }),
        // An HTTP client spawns a task for its connection, and waits until that is ready.
        ("connects", || {
            async {
                let (ready, is_ready) = oneshot::channel();
                let connection = tokio::spawn(async { (ready.send(()), sleep(3 * SECOND).await) });
                drop((is_ready.await, connection.await));
            }
            .boxed()
        }),
    ];
    for (name, work) in works {
        assert_eq!(time_of_200(|| Task::new(work()).kind(name)).await, 3 * SECOND, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_await_a_child_are_not_held_back() {
    let parent = || {
        Task::with_context(async |context| {
            context.submit(Task::new(sleep(3 * SECOND)).kind("child")).unwrap().await.unwrap();
        })
        .kind("parent")
    };
    assert_eq!(time_of_200(parent).await, 3 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_does_not_grow_is_not_paused_for_a_trial_in_a_full_budget() {
    let ((scheduler, _memory), began) = (within(256), Instant::now());
    let ticks = async {
        for _ in 0..30 {
            sleep(100 * MS).await;
        }
    };
    let ticker = scheduler.submit(Task::new(ticks).kind("ticker")).unwrap();
    sleep(MS).await;
    let _full = scheduler.submit(holding(300, &Gate::new())).unwrap();
    soon(ticker).await.unwrap();
    assert_eq!(began.elapsed(), 3 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn spawned_work_keeps_the_budget_whenever_it_begins_and_allocates() {
    for (before, within_work) in [(0, 300), (100, 0), (100, 1000), (3000, 100)] {
        let ((scheduler, _memory), peak) = (within(256), Peak::default());
        let file = |peak: Peak| {
            Task::new(async move {
                sleep(before * MS).await;
                tokio::spawn(async {}).await.unwrap();
                let work = async move { (sleep(within_work * MS).await, peak.hold(40).await) };
                tokio::spawn(work).await.unwrap();
            })
            .kind("file")
        };
        let mib = peak.of(&scheduler, std::iter::repeat_n(peak.clone(), 48).map(file)).await;
        assert!(mib <= 256, "{before} ms, {within_work} ms: {mib} MiB");
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_read_a_little_before_they_grow_keep_the_budget() {
    let ((scheduler, _memory), peak) = (within(256), Peak::default());
    let file = |peak: Peak| {
        Task::new(async move { drop((peak.rows(10), sleep(10 * MS).await, peak.hold(100).await)) })
            .kind("file")
    };
    assert!(peak.of(&scheduler, std::iter::repeat_n(peak.clone(), 48).map(file)).await <= 256);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_await_spawned_work_start_quickly_while_memory_is_free() {
    let ((scheduler, _memory), began) = (within(16_000), Instant::now());
    let task = |_| Task::new(async { tokio::spawn(sleep(3 * SECOND)).await.unwrap() });
    Peak::default().of(&scheduler, (0..200).map(task)).await;
    assert!(began.elapsed() < 3150 * MS, "{:?}", began.elapsed());
}

#[cfg(target_os = "linux")]
type Job = Box<dyn FnOnce() + Send>;

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_second_task_waits_while_the_first_awaits_a_thread() {
    a_second_task_waits_for_the_handoff(|job| drop(std::thread::spawn(job))).await;
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_second_task_waits_while_the_first_awaits_the_blocking_pool() {
    a_second_task_waits_for_the_handoff(|job| drop(tokio::task::spawn_blocking(job))).await;
}

#[cfg(target_os = "linux")]
async fn a_second_task_waits_for_the_handoff(hand_off: fn(Job)) {
    // A thread that ends can hide one that begins, so no thread may have ended before.
    if tripod_testing::has_run_alone() {
        return;
    }
    tokio::time::pause();
    let (scheduler, _memory) = within(256);
    let gate = Arc::new(tokio::sync::RwLock::new(()));
    let (closed, jobs) = (gate.write().await, Arc::new(AtomicUsize::new(0)));
    let submit = |_| {
        let (gate, jobs) = (Arc::clone(&gate), Arc::clone(&jobs));
        let task = Task::new(async move {
            let (done, is_done) = oneshot::channel();
            jobs.fetch_add(1, Ordering::SeqCst);
            hand_off(Box::new(move || drop((gate.blocking_read(), done.send(())))));
            is_done.await.unwrap();
        });
        scheduler.submit(task.kind("file")).unwrap()
    };
    let tasks = [0, 1, 2].map(submit);
    settle().await;
    assert_eq!(jobs.load(Ordering::SeqCst), 1);
    drop(closed);
    assert!(join_all(tasks).await.iter().all(Result::is_ok));
}
