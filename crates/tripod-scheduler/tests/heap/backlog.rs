//! Lines of thousands of tasks.

use tokio::task::coop::unconstrained;

use super::*;

const TASKS: usize = 2500;

/// A scheduler whose budget has room for three tasks of the kind `export`.
async fn knowing_exports() -> TaskScheduler {
    let (scheduler, _memory) = within(100);
    scheduler.set_concurrency(usize::MAX);
    soon(scheduler.submit(Peak::default().task(30).kind("export")).unwrap()).await.unwrap();
    scheduler
}

fn export(number: usize, starts: &Arc<Mutex<Vec<usize>>>) -> impl Future<Output = ()> + use<> {
    let starts = Arc::clone(starts);
    async move {
        starts.lock().unwrap().push(number);
        drop((rows(30), sleep(MS).await));
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_line_takes_little_memory_and_keeps_its_order_and_its_pace() {
    for is_in_place in [false, true] {
        let scheduler = knowing_exports().await;
        let starts = Arc::new(Mutex::new(Vec::with_capacity(TASKS)));
        let (before_bytes, began) = (tripod_memory::heap::outside_bytes(), Instant::now());
        let run = async |number| match export(number, &starts) {
            work if is_in_place => scheduler.run(work).kind("export").await.unwrap(),
            work => scheduler.submit(Task::new(work).kind("export")).unwrap().await.unwrap(),
        };
        let measure = async {
            sleep(10 * MS).await;
            (tripod_memory::heap::outside_bytes() - before_bytes) / TASKS as u64
        };
        let all = join_all((0..TASKS).map(|number| unconstrained(run(number))));
        let (_, each_bytes) = tokio::join!(soon(all), measure);
        assert!(each_bytes < 2000, "{each_bytes} bytes, {is_in_place}");
        assert!(starts.lock().unwrap().is_sorted(), "{is_in_place}");
        assert_eq!(began.elapsed(), MS * TASKS.div_ceil(3) as u32);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_at_the_end_of_a_long_line_can_be_explained_raised_and_cancelled() {
    let (scheduler, starts) = (knowing_exports().await, Arc::default());
    let submit = |number| scheduler.submit(Task::new(export(number, &starts)).kind("export"));
    let mut tasks = Vec::from_iter((0..TASKS).map(|number| submit(number).unwrap()));
    sleep(MS).await;
    let (raised, cancelled) = (tasks.pop().unwrap(), tasks.pop().unwrap());
    assert_eq!(raised.status(), WAITS);
    let why = scheduler.why(raised.id()).unwrap().to_string();
    assert!(why.contains("memory"), "{why}");
    assert!(cancelled.cancel());
    assert_eq!(cancelled.await, Err(TaskError::Cancelled));
    let began = Instant::now();
    let urgent = Task::new(raised).priority(Priority::High);
    soon(scheduler.submit(urgent).unwrap()).await.unwrap().unwrap();
    assert!(began.elapsed() < 5 * MS, "{:?}", began.elapsed());
    scheduler.shutdown(Drain::FinishRunning).await;
    assert!(join_all(tasks).await.iter().filter(|end| end.is_err()).count() > TASKS - 100);
}

#[tokio::test(start_paused = true)]
async fn a_child_does_not_wait_behind_a_long_line_that_waits_for_its_parent() {
    let (scheduler, starts) = (knowing_exports().await, Arc::default());
    let child = Task::new(export(0, &starts)).kind("export");
    let parent = Task::with_context(move |context| async move {
        let _rows = (rows(60), sleep(10 * MS).await);
        context.submit(child).unwrap().await.unwrap();
    });
    let (parent, began) = (scheduler.submit(parent).unwrap(), Instant::now());
    for number in 0..TASKS {
        scheduler.submit(Task::new(export(number, &starts)).kind("export")).unwrap();
    }
    soon(parent).await.unwrap();
    assert!(began.elapsed() < 100 * MS, "{:?}", began.elapsed());
    scheduler.shutdown(Drain::Now).await;
}

#[tokio::test(start_paused = true)]
async fn lasting_tasks_start_soon_although_only_the_first_was_seen_to_take_memory() {
    let (scheduler, _memory) = within(100);
    scheduler.set_concurrency(usize::MAX);
    let (sender, mut answers) = mpsc::unbounded_channel();
    for number in 0..2 * TASKS {
        let sender = sender.clone();
        let session = async move {
            match number {
                0 => tokio::spawn(async { drop((rows(2), sleep(MS).await)) }).await.unwrap(),
                _ => sleep(MS).await,
            }
            sender.send(()).unwrap();
            std::future::pending::<()>().await;
        };
        scheduler.submit(Task::new(session).kind("session")).unwrap();
    }
    let began = Instant::now();
    for _ in 0..2 * TASKS {
        soon(answers.recv()).await.unwrap();
    }
    assert!(began.elapsed() < 1500 * MS, "{:?}", began.elapsed());
    scheduler.shutdown(Drain::Now).await;
}

#[tokio::test(start_paused = true)]
async fn lasting_tasks_are_not_charged_with_what_the_thread_that_wakes_them_has_kept() {
    let (scheduler, _memory) = within(100);
    let (answer, mut answers) = mpsc::unbounded_channel();
    let session = |_| {
        let ((sender, mut messages), answer) = (mpsc::unbounded_channel::<()>(), answer.clone());
        let session = async move {
            while messages.recv().await.is_some() {
                sleep(MS).await;
                answer.send(()).unwrap();
            }
        };
        (sender, scheduler.submit(Task::new(session).kind("session")).unwrap())
    };
    let (senders, tasks): (Vec<_>, Vec<_>) = (0..100).map(session).unzip();
    settle().await;
    let wake_all = || (rows(30), senders.iter().for_each(|sender| sender.send(()).unwrap()));
    let _kept = std::thread::scope(|scope| scope.spawn(wake_all).join().unwrap());
    let began = Instant::now();
    for _ in 0..100 {
        soon(answers.recv()).await.unwrap();
    }
    assert!(began.elapsed() < 10 * MS, "{:?}", began.elapsed());
    drop(senders);
    soon(join_all(tasks)).await;
    assert_eq!(
        scheduler.stats().heap.unwrap().by_kind[0].learned_bytes.map(|it| it / MIB),
        Some(0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_crowd_stays_light_although_one_of_its_tasks_gets_such_blame() {
    let (scheduler, _memory) = within(100);
    scheduler.set_concurrency(usize::MAX);
    let session = |_| {
        let (sender, mut messages) = tokio::sync::mpsc::unbounded_channel::<()>();
        let session = async move {
            while messages.recv().await.is_some() {
                sleep(MS).await;
            }
        };
        (sender, scheduler.submit(Task::new(session).kind("session")).unwrap())
    };
    let (senders, tasks): (Vec<_>, Vec<_>) = (0..TASKS).map(session).unzip();
    sleep(SECOND).await;
    let wake_first = || (rows(30), senders[0].send(()).unwrap());
    let _rows = std::thread::scope(|scope| scope.spawn(wake_first).join().unwrap());
    sleep(MS).await;
    let before_bytes = tripod_memory::heap::outside_bytes();
    senders[TASKS / 2..].iter().for_each(|sender| sender.send(()).unwrap());
    sleep(MS).await;
    let each_bytes =
        tripod_memory::heap::outside_bytes().saturating_sub(before_bytes) / (TASKS as u64 / 2);
    assert!(each_bytes < 300, "{each_bytes} bytes");
    drop(senders);
    soon(join_all(tasks)).await;
}

fn awaiting_a_spawn() -> Task<()> {
    Task::new(async { tokio::spawn(sleep(5 * SECOND)).await.unwrap() }).kind("query")
}

#[tokio::test(start_paused = true)]
async fn tasks_that_wait_for_trials_behind_a_crowd_take_little_memory() {
    let (scheduler, _memory) = within(100);
    scheduler.set_concurrency(usize::MAX);
    let before_bytes = tripod_memory::heap::outside_bytes();
    let tasks = Vec::from_iter((0..TASKS).map(|_| scheduler.submit(awaiting_a_spawn()).unwrap()));
    sleep(10 * MS).await;
    let each_bytes = (tripod_memory::heap::outside_bytes() - before_bytes) / TASKS as u64;
    assert!(each_bytes < 1000, "{each_bytes} bytes");
    assert!(soon(join_all(tasks)).await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn the_slow_start_goes_on_from_the_room_that_there_is() {
    let (scheduler, _memory) = within(64 * 64);
    let began = Instant::now();
    soon(join_all((0..100).map(|_| scheduler.submit(awaiting_a_spawn()).unwrap()))).await;
    assert!(began.elapsed() <= 6100 * MS, "{:?}", began.elapsed());
}
