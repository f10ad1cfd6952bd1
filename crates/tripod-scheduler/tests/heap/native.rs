//! Memory that the allocator does not see, in a container of 256 MiB.

use futures_util::{StreamExt, stream};
use tripod_scheduler::BatchExt;

use super::*;

fn contained(budget_mib: u64) -> (Container, TaskScheduler) {
    let (container, builder) = Container::of(256, budget_mib);
    container.set_resident_mib(0);
    (container, builder.build().unwrap())
}

/// Waits, and then holds an encoder of 16 MiB for a while.
async fn compress(container: Container, before: Duration) {
    sleep(before).await;
    drop((container.malloc(16), sleep(200 * MS).await));
}

#[tokio::test(start_paused = true)]
async fn tasks_of_a_kind_fill_the_container_but_not_beyond() {
    for before in [Duration::ZERO, 100 * MS, 10 * SECOND] {
        let (container, scheduler) = contained(200);
        let task = |_| Task::new(compress(container.clone(), before)).kind("compress");
        Peak::default().of(&scheduler, (0..60).map(task)).await;
        assert_eq!(container.take_peak_mib(), 224, "{before:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn so_do_the_items_of_a_batch_whose_small_inputs_promise_little() {
    for before in [Duration::ZERO, 100 * MS] {
        let (container, scheduler) = contained(200);
        let task = |_| Task::new(compress(container.clone(), before)).input_bytes(1000);
        assert_eq!(soon(stream::iter(0..60).map(task).buffer_within(&scheduler).count()).await, 60);
        // The guess for the heap takes some room too.
        assert!((208..=224).contains(&container.take_peak_mib()), "{before:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_budget_does_not_bound_native_memory() {
    let (container, scheduler) = contained(8);
    let task = |_| Task::new(compress(container.clone(), Duration::ZERO)).kind("compress");
    Peak::default().of(&scheduler, (0..60).map(task)).await;
    assert_eq!(container.take_peak_mib(), 224);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_grow_in_steps_leave_room_to_finish() {
    let (container, scheduler) = contained(200);
    let import = |container: Container| async move {
        let mut pages = Vec::new();
        for _ in 0..10 {
            pages.push((container.malloc(6), sleep(20 * MS).await));
        }
    };
    let tasks = (0..12).map(|_| Task::new(import(container.clone())).kind("import"));
    Peak::default().of(&scheduler, tasks).await;
    let mib = container.take_peak_mib();
    assert!((150..=240).contains(&mib), "{mib} MiB");
}

#[tokio::test(start_paused = true)]
async fn a_large_model_holds_nothing_back_whoever_loads_it() {
    for is_lazy in [false, true] {
        let (container, scheduler) = contained(16);
        let model = Arc::new(std::sync::OnceLock::new());
        if !is_lazy {
            model.get_or_init(|| container.malloc(200));
        }
        let answer = |_| {
            let (container, model) = (container.clone(), Arc::clone(&model));
            let work = async move {
                model.get_or_init(|| container.malloc(200));
                sleep(SECOND).await;
            };
            Task::new(work).kind("answer")
        };
        Peak::default().of(&scheduler, (0..1).map(answer)).await;
        let began = Instant::now();
        Peak::default().of(&scheduler, (0..100).map(answer)).await;
        assert_eq!(began.elapsed(), SECOND, "{is_lazy}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_large_task_slows_its_kind_only_for_a_while() {
    let (container, scheduler) = contained(200);
    let task = |mib| {
        let container = container.clone();
        Task::new(async move { drop((container.malloc(mib), sleep(SECOND).await)) }).kind("query")
    };
    Peak::default().of(&scheduler, [task(150)].into_iter()).await;
    let began = Instant::now();
    Peak::default().of(&scheduler, (0..100).map(|_| task(1))).await;
    assert!(began.elapsed() < 25 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn tasks_that_meet_get_their_native_memory_up_to_the_limit() {
    let ((container, scheduler), barrier) =
        (contained(200), Arc::new(tokio::sync::Barrier::new(4)));
    let shard = |_| {
        let (container, barrier) = (container.clone(), Arc::clone(&barrier));
        Task::new(async move { drop((container.malloc(62), barrier.wait().await)) }).kind("shard")
    };
    let began = Instant::now();
    Peak::default().of(&scheduler, (0..4).map(shard)).await;
    assert!(began.elapsed() < 30 * SECOND, "{:?}", began.elapsed());
}

#[test]
fn the_memory_of_spawned_work_is_learned_although_it_is_gone_when_the_task_wakes() {
    on_threads(2, async {
        let ((container, scheduler), gate) = (contained(200), Gate::new());
        let (of_job, watched) = (container.clone(), scheduler.clone());
        let query = Task::new(async move {
            let job = move || {
                let _pages = of_job.malloc(150);
                // Another task of the kind has to wait once the scheduler has seen this memory.
                let other = || Task::new(std::future::pending::<()>()).kind("query");
                let other = watched.submit(other()).unwrap().cancel_on_drop();
                wait_until(|| watched.why(other.id()).is_some_and(|why| why.is_group_full));
            };
            tokio::task::spawn_blocking(job).await.unwrap();
        });
        scheduler.submit(query.kind("query")).unwrap().await.unwrap();
        let later = [(); 2].map(|()| scheduler.submit(holding(0, &gate).kind("query")).unwrap());
        gate.until_arrivals(1).await;
        while !later.iter().any(|task| task.status() == WAITS) {
            tokio::task::yield_now().await;
        }
    });
}

#[tokio::test(start_paused = true)]
async fn sockets_take_from_a_control_group_of_version_1() {
    let container = Container::with_limit(0);
    container.write("proc/self/cgroup", "4:memory:/\n");
    container.write("proc/self/mountinfo", "1 0 0:1 / /sys/fs/cgroup rw - cgroup none rw,memory\n");
    container.write("sys/fs/cgroup/memory.limit_in_bytes", &(200 * MIB).to_string());
    container.write("sys/fs/cgroup/memory.usage_in_bytes", "0");
    container.write("proc/self/status", "FDSize:\t25600\nVmPTE:\t0 kB\nThreads:\t0\n");
    // What the group has beyond the needs of 25,600 sockets is a cache.
    for (kernel_mib, budget_mib) in [(50, 120), (150, 80)] {
        container
            .write("sys/fs/cgroup/memory.kmem.usage_in_bytes", &(kernel_mib * MIB).to_string());
        assert_eq!(SystemMemory::at(container.0.path()).budget_bytes(), Some(budget_mib * MIB));
    }
}

fn holding_native(container: &Container, mib: u64, gate: &Gate) -> Task<()> {
    let (container, gate) = (container.clone(), gate.clone());
    Task::new(async move { drop((container.malloc(mib), gate.pass().await)) })
}

#[tokio::test(start_paused = true)]
async fn a_peak_between_two_readings_is_learned_and_does_not_fade() {
    let ((container, scheduler), gate) = (contained(200), Gate::new());
    let encode = |container: Container| {
        Task::new(async move { drop((sleep(SECOND).await, container.malloc(120))) }).kind("encode")
    };
    Peak::default().of(&scheduler, std::iter::repeat_n(container.clone(), 40).map(encode)).await;
    let later = || holding_native(&container, 120, &gate).kind("encode");
    let later = [(); 2].map(|()| scheduler.submit(later()).unwrap());
    sleep(SECOND).await;
    assert_eq!(later.map(|task| task.status() == WAITS), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_little_native_memory_holds_tasks_back_only_if_they_all_take_it() {
    for takers in [1, 400] {
        let ((container, scheduler), began) = (contained(200), Instant::now());
        let task = |number| {
            let container = container.clone();
            let take = move || (number < takers).then(|| container.malloc(1));
            Task::new(async move { drop((take(), sleep(SECOND).await)) }).kind("mail")
        };
        Peak::default().of(&scheduler, (0..400).map(task)).await;
        assert!(container.take_peak_mib() <= 224 && (takers > 1 || began.elapsed() == SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn small_inputs_that_take_little_do_not_lower_the_forecast_for_large_ones() {
    let (container, scheduler) = contained(200);
    let task = |(input_bytes, mib)| {
        let container = container.clone();
        let work =
            async move { drop((sleep(SECOND).await, container.malloc(mib), sleep(SECOND).await)) };
        Task::new(work).kind("compress").input_bytes(input_bytes)
    };
    let (large, small) = ((1000, 120), (10, 0));
    Peak::default().of(&scheduler, [task(large)].into_iter()).await;
    Peak::default().of(&scheduler, [small; 100].map(task).into_iter()).await;
    let gate = Gate::new();
    let later = || holding_native(&container, 120, &gate).kind("compress").input_bytes(large.0);
    let later = [(); 2].map(|()| scheduler.submit(later()).unwrap());
    sleep(SECOND).await;
    assert_eq!(later.map(|task| task.status() == WAITS), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_another_thread_wakes_reserves_nothing_for_what_its_polls_take() {
    let (container, scheduler) = contained(200);
    let (answer, mut answers) = mpsc::unbounded_channel();
    let open = |_| {
        let (sender, mut messages) = mpsc::unbounded_channel();
        let (container, answer) = (container.clone(), answer.clone());
        let session = async move {
            while let Some(mib) = messages.recv().await {
                drop((container.malloc(mib), sleep(MS).await));
                answer.send(()).unwrap();
            }
        };
        (sender, scheduler.submit(session).unwrap())
    };
    let (first, task) = open(0);
    sleep(60 * SECOND).await;
    std::thread::spawn(move || first.send(60).unwrap()).join().unwrap();
    soon(task).await.unwrap();
    soon(answers.recv()).await.unwrap();

    let (began, sessions) = (Instant::now(), Vec::from_iter((0..20).map(open)));
    sessions.iter().for_each(|(sender, _)| sender.send(0).unwrap());
    for _ in &sessions {
        soon(answers.recv()).await.unwrap();
    }
    assert!(began.elapsed() < 100 * MS, "{:?}", began.elapsed());
    scheduler.shutdown(Drain::Now).await;
}
