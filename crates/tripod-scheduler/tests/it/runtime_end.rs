//! A scheduler or its runtime ends without a shutdown.

use std::future::pending;
use std::sync::mpsc;
use std::time::Duration;

use tokio::runtime::Builder;
use tripod_scheduler::{Recurrence, Task, TaskContext, TaskScheduler};
use tripod_testing::wait_until;

use crate::support::warnings;

type Work = Box<dyn FnOnce(TaskContext) + Send>;

#[test]
fn the_runtime_waits_for_blocking_work_that_has_begun() {
    let sorts: &[fn(Work) -> Task<()>] = &[
        Task::blocking,
        #[cfg(feature = "rayon")]
        Task::compute,
    ];
    for make in sorts {
        for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
            let runtime = builder.build().unwrap();
            let scheduler = runtime.block_on(async { TaskScheduler::builder().build().unwrap() });
            let (tell, told) = mpsc::channel();
            let work = move |context: TaskContext| {
                tell.send("begun").unwrap();
                wait_until(|| context.is_cancelled());
                let cancelled = std::time::Instant::now();
                wait_until(|| cancelled.elapsed() > Duration::from_millis(50));
                tell.send("whole").unwrap();
            };
            drop(scheduler.submit(make(Box::new(work))).unwrap());
            assert_eq!(told.recv(), Ok("begun"));
            drop(runtime);
            assert_eq!(told.try_recv(), Ok("whole"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_scheduler_warns_of_its_tasks_and_schedules_if_it_has_any() {
    let (_guard, warnings) = warnings();
    let hourly = || Recurrence::every(Duration::from_secs(3600)).unwrap();
    let [idle, with_task, with_schedule] =
        [(); 3].map(|()| TaskScheduler::builder().build().unwrap());
    idle.submit(async {}).unwrap().await.unwrap();
    idle.repeat(hourly(), || async {}).unwrap().cancel();
    drop(with_task.submit(pending::<()>()).unwrap());
    with_schedule.repeat(hourly(), || async {}).unwrap();
    drop((idle, with_task, with_schedule));
    let [first, second] = &Vec::from_iter(warnings.try_iter())[..] else { panic!("two warnings") };
    assert!(first.contains("tasks=1 schedules=0") && second.contains("tasks=0 schedules=1"));
}

#[test]
fn a_runtime_that_ends_first_warns_too() {
    let ((_guard, warnings), runtime) =
        (warnings(), Builder::new_current_thread().build().unwrap());
    let scheduler = runtime.block_on(async { TaskScheduler::builder().build().unwrap() });
    drop(scheduler.submit(pending::<()>()).unwrap());
    drop(runtime);
    assert!(warnings.try_recv().unwrap().contains("runtime of the scheduler has ended"));
}
