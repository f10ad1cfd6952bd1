//! The real memory of the process: spare capacity, and child processes.

use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use futures_util::{StreamExt, stream};
use tripod_scheduler::BatchExt;

use super::*;

#[tokio::test]
async fn spare_capacity_takes_no_room_unless_a_running_task_may_fill_it() {
    let scheduler = strictly_within(1024);
    let small = || scheduler.submit(Task::new(async {}).memory_bytes(100 * MIB)).unwrap();
    let _table = rows(2048);
    let _result = scheduler.submit(async { rows(2048) }).unwrap().await.unwrap();
    assert_eq!(tokio::time::timeout(60 * SECOND, small()).await, Ok(Ok(())));

    let gate = Gate::new();
    let _download = scheduler.submit(holding(2048, &gate)).unwrap();
    gate.until_arrivals(1).await;
    let waiting = small();
    while waiting.status() != WAITS {
        assert!(!waiting.is_finished(), "the task has not waited");
        tokio::task::yield_now().await;
    }
}

/// Runs a program that holds 48 MiB for a while, and looks at it now and then, as a task without
/// `tokio::process` would. Returns how many programs ran when it began.
async fn convert(children: Arc<Mutex<Vec<Child>>>) -> usize {
    let running = || {
        let mut children = children.lock().unwrap();
        children.retain_mut(|child| child.try_wait().unwrap().is_none());
        Vec::from_iter(children.iter().map(Child::id))
    };
    let script = "(head -c 48M /dev/zero; sleep 0.3) | tail -n 1";
    let child = Command::new("sh").args(["-c", script]).stdout(Stdio::null()).spawn().unwrap();
    let id = child.id();
    children.lock().unwrap().push(child);
    let count = running().len();
    while running().contains(&id) {
        sleep(10 * MS).await;
    }
    count
}

#[tokio::test]
async fn the_memory_of_child_processes_limits_a_wide_batch() {
    run_alone();
    // The children are real, and the container and this process are made up.
    let container = Container::with_limit(180);
    container.set_resident_mib(1);
    let scheduler = builder(&container.memory(140)).build().unwrap();
    let children = Arc::default();
    // The first batch shows the need, however slowly its children grow on a busy machine.
    for (count, width) in [(2, 1), (12, 12)] {
        let items = stream::repeat(Arc::clone(&children)).take(count).map(convert);
        let counts: Vec<_> = items.buffer_within(&scheduler).concurrency(width).collect().await;
        let most = counts.into_iter().map(Result::unwrap).max().unwrap();
        assert!(most <= 4, "{most} children of 48 MiB have run at once");
    }
}
