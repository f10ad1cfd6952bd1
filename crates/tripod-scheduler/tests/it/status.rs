//! Queries about tasks, both live and ended.

use std::time::Duration;

use tokio::time::Instant;
use tripod_scheduler::{
    Discipline, KindLimits, Priority, Task, TaskFilter, TaskScheduler, TaskStatus, WaitReason,
};

use crate::support::{Gate, occupy, scheduler, settle, soon};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn the_position_counts_those_who_go_first_and_shrinks() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let submit = |priority: Priority| scheduler.submit(gate.task().priority(priority)).unwrap();
    let normal: Vec<_> = (0..5000).map(|_| submit(Priority::Normal)).collect();
    let low = submit(Priority::Low);
    let high = [(); 3].map(|()| submit(Priority::High));
    let position = |position| TaskStatus::Queued { position };
    for place in [0, 1, 63, 64, 1024, 4999] {
        assert_eq!(normal[place].status(), position(3 + place as u64));
    }
    assert_eq!((high[2].status(), low.status()), (position(2), position(5003)));
    assert!(normal[10].cancel() && high[0].cancel());
    assert_eq!(normal[4999].status(), position(2 + 4998));
    gate.open(3);
    settle().await;
    assert_eq!(normal[4999].status(), position(4997));
}

#[tokio::test(start_paused = true)]
async fn why_says_what_goes_first_and_what_has_passed() {
    let builder = TaskScheduler::builder().concurrency(2).emergency_slots(0);
    let scheduler = builder.build().unwrap();
    let (gate, _running) = occupy(&scheduler, 2).await;
    let submit = |priority: Priority| scheduler.submit(gate.task().priority(priority)).unwrap();
    let _earlier = [(); 4].map(|()| submit(Priority::Normal));
    let handle = submit(Priority::Normal);
    let _higher = [(); 6].map(|()| submit(Priority::Critical));
    gate.open(3);
    settle().await;
    let why = scheduler.why(handle.id()).unwrap();
    assert_eq!((why.higher, why.earlier, why.started_since), (3, 4, 3));
    assert_eq!((why.running, why.concurrency), (2, 2));
    assert_eq!((why.id, why.priority), (handle.id(), Priority::Normal));
    let id = handle.id();
    let text = format!(
        "normal task {id} is queued behind 7: 3 of higher priorities and 4 of its own go first; \
         2 of 2 run, 3 have started since"
    );
    assert_eq!(why.to_string(), text);

    let delayed = scheduler.submit(gate.task().run_after(SECOND)).unwrap();
    let why = scheduler.why(delayed.id()).unwrap();
    assert_eq!(why.status, TaskStatus::WaitingFor(WaitReason::Delay));
    assert!(why.to_string().contains("is waiting for its time"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_running_task_shows_since_when_it_runs_and_how_far_it_is() {
    let scheduler = scheduler(1);
    let gate = Gate::new();
    let inner = gate.clone();
    let task = Task::with_context(move |context| async move {
        inner.pass().await;
        context.set_progress(0.25, "page 1 of 4");
        inner.pass().await;
        context.set_progress(f32::NAN, "nonsense");
        inner.pass().await;
        context.set_progress(7.0, "more than all");
        inner.pass().await;
    });
    let handle = scheduler.submit(task).unwrap();
    gate.until_arrivals(1).await;
    let began = Instant::now().into_std();
    tokio::time::advance(SECOND).await;
    let mut seen = Vec::new();
    for _ in 0..4 {
        let TaskStatus::Running { since, attempt, progress } = handle.status() else {
            panic!("{:?}", handle.status());
        };
        assert_eq!((since, attempt), (began, 1));
        seen.push((progress.fraction, progress.note.unwrap_or_default().to_string()));
        gate.open(1);
        settle().await;
    }
    let expected = [(0.0, ""), (0.25, "page 1 of 4"), (0.0, "nonsense"), (1.0, "more than all")];
    assert_eq!(seen, expected.map(|(fraction, note)| (fraction, note.to_owned())));
    assert_eq!(handle.status(), TaskStatus::Succeeded);
}

#[tokio::test(start_paused = true)]
async fn tasks_are_found_by_kind_and_label_and_by_whether_they_live() {
    let scheduler = scheduler(2);
    let gate = Gate::new();
    let find = |filter: TaskFilter| {
        let mut ids: Vec<_> = scheduler.tasks(&filter).iter().map(|found| found.id).collect();
        ids.sort();
        ids
    };
    let ended = scheduler.submit(Task::new(async {}).kind("mail").label("order 17")).unwrap();
    let ended_id = ended.id();
    soon(ended).await.unwrap();
    let live = scheduler.submit(gate.task().kind("mail").label("order 18").label("gift")).unwrap();
    let other = scheduler.submit(gate.task().kind("bill").label("order 18")).unwrap();
    let plain = scheduler.submit(gate.task()).unwrap();
    let filter = TaskFilter::new;
    assert_eq!(find(filter()), [ended_id, live.id(), other.id(), plain.id()]);
    assert_eq!(find(filter().kind("mail")), [ended_id, live.id()]);
    assert_eq!(find(filter().kind("mail").live(true)), [live.id()]);
    assert_eq!(find(filter().label("order 18")), [live.id(), other.id()]);
    assert_eq!(find(filter().label("gift").kind("bill")), []);
    assert_eq!(find(filter().live(false)), [ended_id]);
    let info = scheduler.task(live.id()).unwrap();
    let labels: Vec<_> = info.labels.iter().map(|label| &**label).collect();
    assert_eq!((info.kind.as_deref(), labels), (Some("mail"), vec!["order 18", "gift"]));
}

#[tokio::test(start_paused = true)]
async fn ended_tasks_are_kept_by_count_and_by_age() {
    let builder = TaskScheduler::builder().concurrency(1);
    let scheduler = builder.history(100, 60 * SECOND).build().unwrap();
    let mut ids = Vec::new();
    for _ in 0..5_000 {
        let handle = scheduler.submit(Task::new(async {})).unwrap();
        ids.push(handle.id());
        handle.await.unwrap();
    }
    assert_eq!(scheduler.tasks(&TaskFilter::new()).len(), 100);
    let (old, new) = ids.split_at(4_900);
    // Their slots were reused many times, but an old ID never refers to a newer task.
    assert!(old.iter().all(|id| scheduler.status(*id).is_none() && !scheduler.cancel(*id)));
    assert!(new.iter().all(|id| scheduler.status(*id) == Some(TaskStatus::Succeeded)));
    tokio::time::advance(61 * SECOND).await;
    assert!(scheduler.status(ids[4_999]).is_none());
    assert!(scheduler.tasks(&TaskFilter::new()).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_handle_knows_the_end_of_a_task_that_the_scheduler_has_forgotten() {
    let builder = TaskScheduler::builder().concurrency(1).history(0, Duration::ZERO);
    let scheduler = builder.build().unwrap();
    let mut succeeds = scheduler.submit(Task::new(async {})).unwrap();
    soon(&mut succeeds).await.unwrap();
    let timeout = Task::new(std::future::pending::<()>()).timeout(SECOND);
    let mut times_out = scheduler.submit(timeout).unwrap();
    soon(&mut times_out).await.unwrap_err();
    let (_gate, _running) = occupy(&scheduler, 1).await;
    let cancelled = scheduler.submit(Task::new(async {})).unwrap();
    assert!(cancelled.cancel());
    let mut expires = scheduler.submit(Task::new(async {}).expires_in(SECOND)).unwrap();
    soon(&mut expires).await.unwrap_err();
    let seen = [&succeeds, &times_out, &cancelled, &expires].map(|handle| handle.status());
    assert!([succeeds, times_out].iter().all(|handle| scheduler.status(handle.id()).is_none()));
    let expected =
        [TaskStatus::Succeeded, TaskStatus::TimedOut, TaskStatus::Cancelled, TaskStatus::Expired];
    assert_eq!(seen, expected);
}

#[tokio::test(start_paused = true)]
async fn kinds_that_nobody_uses_are_forgotten_and_limited_ones_are_not() {
    let scheduler = scheduler(1);
    scheduler.limit_kind("limited", KindLimits::new().concurrency(0));
    for number in 0..2000 {
        let task = Task::new(async {}).kind(format!("kind {number}"));
        scheduler.submit(task).unwrap().await.unwrap();
    }
    let held = scheduler.submit(Task::new(async {}).kind("limited")).unwrap();
    settle().await;
    assert_eq!(held.status(), TaskStatus::WaitingFor(WaitReason::Kind));
}

#[tokio::test(start_paused = true)]
async fn tasks_reach_the_values_that_the_scheduler_was_built_with() {
    struct Database(&'static str);
    let builder = TaskScheduler::builder().state(Database("old")).state(7_u32);
    let scheduler = builder.state(Database("orders")).build().unwrap();
    let task = Task::with_context(|context| async move {
        let database = context.state::<Database>().unwrap().0;
        (database, context.state::<u32>().copied(), context.state::<String>().cloned())
    });
    assert_eq!(soon(scheduler.submit(task).unwrap()).await, Ok(("orders", Some(7), None)));
}

#[tokio::test(start_paused = true)]
async fn why_says_what_learning_had_to_do_with_it() {
    let builder = TaskScheduler::builder().concurrency(1);
    let scheduler = builder.discipline(Discipline::Adaptive).build().unwrap();
    let run = |kind: &str, seconds| {
        let task = Task::new(tokio::time::sleep(Duration::from_secs(seconds))).kind(kind);
        scheduler.submit(task).unwrap()
    };
    for _ in 0..3 {
        run("long", 100).await.unwrap();
        run("short", 2).await.unwrap();
    }
    let _runs = run("short", 2);
    let _long = run("long", 100);
    let short = run("short", 2);
    tokio::task::yield_now().await;
    let why = scheduler.why(short.id()).unwrap();
    assert_eq!((why.earlier, why.passed, why.in_line), (0, 1, 2), "{why}");
    let forecast = why.forecast.unwrap();
    assert_eq!((forecast.duration.as_secs(), forecast.runs), (2, 3));
    let text = why.to_string();
    assert!(text.contains("; expected to run 2.0 s (3 like it, 95 % within 2."), "{text}");
    assert!(text.ends_with("; rank 1 of 2; it has passed 1 that came earlier"), "{text}");
    #[cfg(feature = "serde")]
    {
        let json = serde_json::to_value(&why).unwrap();
        assert_eq!((&json["passed"], &json["expected_from_runs"]), (&1.into(), &3.into()));
        assert_eq!(json["text"], text);
    }
}
