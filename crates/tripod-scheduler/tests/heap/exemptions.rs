//! When tasks get memory beyond a budget of 256 MiB, and when they do not.

use std::assert_matches;

use tokio::sync::Barrier;
use tokio::time::timeout;

use super::*;

impl Peak {
    /// Grows by 1 MiB after each wait, as a download does.
    pub(super) async fn fetch(self, mib: u64, gap: Duration) {
        let mut parts = Vec::new();
        for _ in 0..mib {
            sleep(gap).await;
            parts.push(self.rows(1));
        }
    }
}

/// Who allocates the rows of a pipeline.
#[derive(Clone, Copy, Debug)]
enum Producer {
    ManyTasks,
    OneTask,
    SpawnedWork,
}

const PRODUCERS: [Producer; 3] = [Producer::ManyTasks, Producer::OneTask, Producer::SpawnedWork];

/// Sends 120 rows of 30 MiB to a writer whose sixth write is slow. Returns the peaks before and
/// after the 80th write.
async fn pipeline(scheduler: &TaskScheduler, producer: Producer, slow_write: Duration) -> [u64; 2] {
    let (peak, (sender, mut receiver)) = (Peak::default(), mpsc::channel(32));
    let tasks = if matches!(producer, Producer::OneTask) { 1 } else { 120 };
    for _ in 0..tasks {
        let (peak, sender) = (peak.clone(), sender.clone());
        let parse = Task::new(async move {
            for _ in 0..120 / tasks {
                let peak = peak.clone();
                let rows = match producer {
                    Producer::SpawnedWork => {
                        tokio::spawn(async move { peak.rows(30) }).await.unwrap()
                    }
                    _ => peak.rows(30),
                };
                sleep(if tasks == 1 { SECOND } else { 50 * MS }).await;
                sender.send(rows).await.unwrap();
            }
        });
        drop(scheduler.submit(parse.kind("parse")).unwrap());
    }
    let mut first_peak = 0;
    for write in 0..120 {
        let _rows = soon(receiver.recv()).await.unwrap();
        sleep(if write == 5 { slow_write } else { 3 * SECOND }).await;
        if write == 80 {
            first_peak = peak.take();
        }
    }
    [first_peak, peak.take()]
}

#[tokio::test(start_paused = true)]
async fn a_slow_write_keeps_the_budget() {
    for producer in PRODUCERS {
        let [before, after] = pipeline(&within(256).0, producer, 5 * SECOND).await;
        assert!(before.max(after) <= 300, "{producer:?}: {before}, {after}");
        // The headroom serves only until the writer is seen to free the rows of tasks.
        assert!(after <= 270 || matches!(producer, Producer::SpawnedWork), "{producer:?}: {after}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_very_slow_write_does_not_open_the_budget_for_good() {
    for producer in [Producer::ManyTasks, Producer::OneTask] {
        let [before, after] = pipeline(&within(256).0, producer, 60 * SECOND).await;
        assert!(before > 900 && (200..=300).contains(&after), "{producer:?}: {before}, {after}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_very_slow_write_keeps_a_strict_budget() {
    for producer in PRODUCERS {
        let peaks = pipeline(&strictly_within(256), producer, 7200 * SECOND).await;
        assert!(peaks.iter().all(|mib| *mib <= 256), "{producer:?}: {peaks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_exemption_passes_what_the_container_or_the_machine_can_hold_with_swap() {
    for (container_mib, machine_mib, swap_mib) in [(500, 9000, 0), (9000, 500, 0), (400, 9000, 100)]
    {
        for producer in PRODUCERS {
            let (container, builder) = Container::of(container_mib, 256);
            let kib = machine_mib << 10;
            container.write(
                "proc/meminfo",
                &format!("MemTotal: {kib} kB\nMemAvailable: {kib} kB\nSwapFree: 9000000 kB\n"),
            );
            container.write("sys/fs/cgroup/memory.swap.max", &(swap_mib * MIB).to_string());
            let [mib, _] = pipeline(&builder.build().unwrap(), producer, 60 * SECOND).await;
            assert!((420..=500).contains(&mib), "{container_mib}, {producer:?}: {mib} MiB");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_the_container_cannot_hold_fails_and_the_others_go_on() {
    let ((_container, builder), peak) = (Container::of(320, 256), Peak::default());
    let (scheduler, began) = (builder.build().unwrap(), Instant::now());
    let submit =
        |mib| scheduler.submit(Task::new(peak.clone().fetch(mib, MS)).kind("fetch")).unwrap();
    let ends = soon(join_all([1000, 50].map(submit))).await;
    assert_matches!(ends[..], [Err(TaskError::Stalled { .. }), Ok(())], "{ends:?}");
    assert!(peak.take() <= 315 && began.elapsed() < 30 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_task_that_fits_the_container_does_not_fail_for_a_step_that_it_never_takes() {
    for kind in [Some("load"), None] {
        for steps in [&[135, 135][..], &[1, 280], &[70; 4], &[1; 310]] {
            let ((_container, builder), began) = (Container::of(320, 256), Instant::now());
            let task = Task::new(async move {
                let mut parts = Vec::new();
                for mib in steps {
                    parts.push((rows(*mib), sleep(MS).await));
                }
            });
            let scheduler = builder.build().unwrap();
            let end =
                soon(scheduler.submit(kind.into_iter().fold(task, Task::kind)).unwrap()).await;
            assert_eq!(end, Ok(()), "{kind:?}, {steps:?}");
            assert!(began.elapsed() < 10 * SECOND, "{:?}", began.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_forecast_that_is_too_high_beside_lasting_memory_costs_only_one_wait() {
    let ((_container, builder), peak) = (Container::of(320, 256), Peak::default());
    let scheduler = builder.build().unwrap();
    peak.of(&scheduler, (0..8).map(|_| peak.task(200).kind("file"))).await;
    let (_table, began) = (rows(150), Instant::now());
    for _ in 0..10 {
        assert_eq!(soon(scheduler.submit(peak.task(5).kind("file")).unwrap()).await, Ok(()));
    }
    assert!(began.elapsed() < 10 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_budget_from_a_container_is_four_fifths_of_the_lower_limit() {
    let (container, _) = Container::of(500, 1);
    let budget_bytes = || SystemMemory::at(container.0.path()).budget_bytes();
    assert_eq!(budget_bytes(), Some(400 * MIB));
    container.write("proc/meminfo", "MemTotal: 9000000 kB\nMemAvailable: 102400 kB\n");
    assert_eq!(budget_bytes(), Some(80 * MIB));
}

#[tokio::test(start_paused = true)]
async fn results_that_the_container_cannot_hold_end_with_errors() {
    let ((_container, builder), peak) = (Container::of(320, 256), Peak::default());
    let scheduler = builder.build().unwrap();
    let submit = |peak: Peak| scheduler.submit(Task::new(async move { peak.rows(4) })).unwrap();
    let ends = soon(join_all(std::iter::repeat_n(peak, 100).map(submit))).await;
    assert!(ends[..77].iter().all(Result::is_ok));
    assert!(ends[79..].iter().all(|end| matches!(end, Err(TaskError::Stalled { .. }))));
}

#[tokio::test(start_paused = true)]
async fn tasks_that_grow_slowly_exceed_the_budget_by_one_task_and_fit_a_container() {
    for (container_mib, most_mib) in [(9000, 390), (320, 300)] {
        for (kind, gap) in
            [(Some("fetch"), 200 * MS), (Some("fetch"), 9 * SECOND), (None, 200 * MS)]
        {
            let ((_container, builder), peak) =
                (Container::of(container_mib, 256), Peak::default());
            let task =
                |_| kind.into_iter().fold(Task::new(peak.clone().fetch(100, gap)), Task::kind);
            let mib = peak.of(&builder.build().unwrap(), (0..24).map(task)).await;
            assert!(mib <= most_mib, "{container_mib}, {kind:?}, {gap:?}: {mib} MiB");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_are_known_to_take_long_are_no_standstill() {
    for kind in [Some("job"), None] {
        let ((scheduler, _memory), peak) = (within(256), Peak::default());
        let job = |peak: Peak| {
            let task = Task::new(async move { drop((peak.rows(100), sleep(600 * SECOND).await)) });
            kind.into_iter().fold(task, Task::kind)
        };
        let jobs = |count| std::iter::repeat_n(peak.clone(), count).map(job);
        peak.of(&scheduler, jobs(1)).await;
        assert_eq!(peak.of(&scheduler, jobs(8)).await, 200, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_tasks_of_a_kind_keep_the_budget_with_the_work_that_they_spawn() {
    let ((scheduler, _memory), peak) = (within(256), Peak::default());
    let file =
        |peak: Peak| Task::new(async { tokio::spawn(peak.hold(40)).await.unwrap() }).kind("file");
    assert_eq!(peak.of(&scheduler, std::iter::repeat_n(peak.clone(), 48).map(file)).await, 240);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_trials_uses_up_no_time_limit() {
    let (scheduler, _memory) = within(256);
    let limits: [fn(Task<()>) -> Task<()>; 3] = [
        |task| task.kind("a").timeout(3100 * MS),
        |task| task.kind("b").total_timeout(3100 * MS),
        |task| task.kind("c").expires_in(MS),
    ];
    for limit in limits {
        Peak::default().of(&scheduler, (0..20).map(|_| limit(Task::new(sleep(3 * SECOND))))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn declared_tasks_run_side_by_side_in_a_container() {
    let ((_container, builder), peak, began) =
        (Container::of(320, 256), Peak::default(), Instant::now());
    peak.of(&builder.build().unwrap(), (0..24).map(|_| peak.task(50).memory_bytes(60 * MIB))).await;
    assert!(began.elapsed() <= 800 * MS, "{:?}", began.elapsed());
}

/// Submits tasks that allocate 100 MiB after a query, and then meet.
async fn meet(
    scheduler: &TaskScheduler,
    tasks: usize,
    limit: Duration,
) -> Vec<Result<(), TaskError>> {
    let submit = |barrier: Arc<Barrier>| {
        let task =
            Task::new(
                async move { drop((sleep(100 * MS).await, rows(100), barrier.wait().await)) },
            );
        scheduler.submit(task.kind("meet").timeout(limit)).unwrap()
    };
    soon(join_all(std::iter::repeat_n(Arc::new(Barrier::new(tasks)), tasks).map(submit))).await
}

#[tokio::test(start_paused = true)]
async fn a_barrier_beyond_the_budget_ends_soon_and_the_log_says_why() {
    let ((scheduler, _memory), (warn, warnings)) = (within(256), std::sync::mpsc::channel());
    let _logging = tracing::subscriber::set_default(support::Warnings(warn));
    let began = Instant::now();
    assert!(meet(&scheduler, 16, Duration::MAX).await.iter().all(Result::is_ok));
    assert!(began.elapsed() < 20 * SECOND, "{:?}", began.elapsed());
    let exemptions =
        warnings.try_iter().filter(|it| it.contains("(meet) may grow beyond the budget"));
    assert!((1..=3).contains(&exemptions.count()));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_keeps_allocating_does_not_hold_up_the_task_that_it_waits_for() {
    // The holder's rows are freed by other code, or are a trickle, or are all that it has.
    for (first_mib, is_consumed, seconds) in [(150, true, 30), (150, false, 30), (0, false, 1100)] {
        let ((scheduler, _memory), (sender, mut receiver)) =
            (within(256), mpsc::unbounded_channel());
        let holder = Task::new(async move {
            let _rows = rows(first_mib);
            while sender.send(Vec::<u8>::with_capacity(100 << 10)).is_ok() {
                sleep(SECOND).await;
            }
        });
        let _holder = scheduler.submit(holder).unwrap().cancel_on_drop();
        sleep(if first_mib == 0 { 200 * SECOND } else { MS }).await;
        let waiter = scheduler.submit(Task::new(async {}).memory_bytes(250 * MIB)).unwrap();
        tokio::select! {
            end = timeout(seconds * SECOND, waiter) => assert_eq!(end, Ok(Ok(())), "{first_mib}, {is_consumed}"),
            () = async { while receiver.recv().await.is_some() {} }, if is_consumed => unreachable!(),
        }
        scheduler.shutdown(Drain::Now).await;
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_escapes_the_budget_is_logged() {
    let ((scheduler, _memory), (warn, warnings)) = (within(256), std::sync::mpsc::channel());
    let _logging = tracing::subscriber::set_default(support::Warnings(warn));
    let task = Task::new(async { tokio::spawn(async { rows(400) }).await });
    scheduler.submit(task).unwrap().await.unwrap().unwrap();
    assert!(warnings.try_iter().any(|it| it.contains("the heap exceeds the budget")));
}

#[tokio::test(start_paused = true)]
async fn tasks_run_side_by_side_beside_data_that_exceeds_the_budget() {
    let ((scheduler, _memory), peak) = (within(256), Peak::default());
    let (_model, began) = (rows(300), Instant::now());
    assert_eq!(peak.of(&scheduler, (0..21).map(|_| peak.task(10).kind("score"))).await, 50);
    assert_eq!(began.elapsed(), 500 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_table_that_the_first_task_loads_does_not_stop_a_strict_kind() {
    let (scheduler, table) = (strictly_within(256), Arc::new(std::sync::OnceLock::new()));
    let tasks = std::iter::repeat_n(table, 50).map(|table| {
        Task::new(async move { drop((table.get_or_init(|| rows(150)), rows(5), sleep(MS).await)) })
            .kind("join")
    });
    Peak::default().of(&scheduler, tasks).await;
}

#[tokio::test(start_paused = true)]
async fn a_strict_standstill_is_reported_and_a_timeout_ends_it() {
    let (scheduler, (warn, warnings)) = (strictly_within(256), std::sync::mpsc::channel());
    let _logging = tracing::subscriber::set_default(support::Warnings(warn));
    let task = Task::new(Peak::default().fetch(300, MS)).timeout(60 * SECOND);
    let end = timeout(70 * SECOND, scheduler.submit(task).unwrap()).await;
    assert_matches!(end, Ok(Err(TaskError::TimedOut { .. })));
    assert!(warnings.try_iter().any(|it| it.contains("strict mode grants nothing")));
    assert!(meet(&scheduler, 8, 60 * SECOND).await[0].is_err());
}

#[tokio::test(start_paused = true)]
async fn a_pause_does_not_use_up_a_timeout_but_work_does() {
    for (limit, is_enough) in [(10_500 * MS, true), (9500 * MS, false)] {
        let ((scheduler, _memory), peak) = (within(256), Peak::default());
        let task = |_| Task::new(peak.clone().fetch(100, 100 * MS)).timeout(limit);
        let ends =
            soon(join_all((0..12).map(task).map(|task| scheduler.submit(task).unwrap()))).await;
        assert!(ends.iter().all(|end| end.is_ok() == is_enough), "{ends:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_may_be_longer_than_the_whole_timeout() {
    let ((scheduler, _memory), peak) = (within(256), Peak::default());
    let _older = scheduler.submit(async { drop((rows(240), sleep(60 * SECOND).await)) }).unwrap();
    sleep(SECOND).await;
    let work = async move { (Instant::now(), peak.fetch(40, 10 * MS).await).0.elapsed() };
    let took = soon(scheduler.submit(Task::new(work).timeout(500 * MS)).unwrap()).await.unwrap();
    assert!(took > SECOND, "{took:?}");
}

/// Downloads, parses into `mib`, and keeps the result during a second request.
async fn parse_after(peak: Peak, download: Duration, mib: u64) {
    sleep(download).await;
    let _document = peak.rows(mib);
    sleep(2 * SECOND).await;
    sleep(MS).await;
}

#[tokio::test(start_paused = true)]
async fn the_exemption_goes_to_the_paused_task_that_has_come_furthest() {
    let ((scheduler, _memory), peak) = (within(256), Peak::default());
    let task = |(download, mib)| Task::new(parse_after(peak.clone(), download, mib)).kind("parse");
    peak.of(&scheduler, [task((MS, 30))].into_iter()).await;
    // The last task raises the forecast so far that no task fits. The first has allocated nothing
    // by then.
    let tasks = [(SECOND, 100), (MS, 25), (MS, 25), (MS, 25), (MS, 25), (2 * MS, 130)];
    assert_eq!(peak.of(&scheduler, tasks.map(task).into_iter()).await, 230);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_are_resumed_together_heed_what_the_first_of_them_needs() {
    let ((scheduler, memory), peak) = (within(256), Peak::default());
    let task = |(download, mib)| Task::new(parse_after(peak.clone(), download, mib)).kind("parse");
    peak.of(&scheduler, [task((MS, 1))].into_iter()).await;
    // The first task raises the forecast a little, so the others pause while the reservation fills
    // the budget.
    let tasks = std::iter::once((2 * MS, 8)).chain([(SECOND, 100); 10]).map(task);
    let fill = async {
        sleep(MS).await;
        let _reservation = memory.reserve(240 * MIB).await.unwrap();
        sleep(3 * SECOND / 2).await;
    };
    assert_eq!(tokio::join!(peak.of(&scheduler, tasks), fill).0, 8 + 2 * 100);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_holds_more_than_it_lacks_has_only_a_short_pause() {
    let ((scheduler, _memory), gate) = (within(64), Gate::new());
    let _idle = scheduler.submit(holding(40, &gate)).unwrap();
    let growing = async {
        let _rows = (rows(50), sleep(MS).await, rows(1));
    };
    let began = Instant::now();
    soon(scheduler.submit(growing).unwrap()).await.unwrap();
    assert!((SECOND..2 * SECOND).contains(&began.elapsed()), "{:?}", began.elapsed());
}
