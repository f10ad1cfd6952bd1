//! Batches and services in a program without a counting allocator, in a container of 256 MiB. The
//! tasks and threads of the whole process count there, so a test of batches or requests has a
//! process of its own.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};
use tripod_memory::MemoryManager;
use tripod_scheduler::{BatchExt, ParallelExt, Task, TaskScheduler};
use tripod_testing::has_run_alone;

use crate::container::Container;
use crate::support::soon;

const MS: Duration = Duration::from_millis(1);

fn processors() -> u64 {
    std::thread::available_parallelism().unwrap().get() as u64
}

fn contained(budget_mib: u64) -> (Container, MemoryManager) {
    let container = Container::with_limit(256);
    container.set_resident_mib(0);
    let memory = container.memory(budget_mib);
    (container, memory)
}

fn with_defaults(memory: &MemoryManager) -> TaskScheduler {
    TaskScheduler::builder().memory(memory).build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn items_that_only_wait_run_as_wide_as_asked_and_report_no_heap() {
    if has_run_alone() {
        return;
    }
    let (scheduler, began) = (with_defaults(&contained(200).1), Instant::now());
    let item = |_| {
        Task::with_context(async |context| (sleep(1000 * MS).await, context.heap_peak_bytes()).1)
    };
    let peaks = stream::iter(0..256)
        .map(item)
        .buffer_within(&scheduler)
        .concurrency(128)
        .collect::<Vec<_>>();
    assert_eq!(soon(peaks).await, vec![Ok(None); 256]);
    assert_eq!(began.elapsed(), 2000 * MS);
    assert_eq!(scheduler.stats().heap, None);
}

#[tokio::test(start_paused = true)]
async fn items_go_beyond_one_for_each_processor_only_within_the_budget_and_the_container() {
    if has_run_alone() {
        return;
    }
    for (budget_mib, most_mib) in [(100, 100), (1000, 224)] {
        for (before, spawns) in
            [(Duration::ZERO, false), (100 * MS, false), (100 * MS, true), (Duration::ZERO, true)]
        {
            let (container, memory) = contained(budget_mib);
            let item = |container: Container| async move {
                if spawns {
                    tokio::spawn(async {}).await.unwrap();
                }
                sleep(before).await;
                drop((container.malloc(10), sleep(200 * MS).await));
            };
            let items = stream::repeat(container.clone()).take(60).map(item);
            soon(items.buffer_within(&with_defaults(&memory)).concurrency(128).count()).await;
            let mib = container.take_peak_mib();
            let most_mib = most_mib + 10 * processors();
            assert!(
                (90..=most_mib).contains(&mib),
                "{budget_mib}, {before:?}, {spawns}: {mib} MiB"
            );
        }
    }
}

#[cfg(feature = "tower")]
#[tokio::test(start_paused = true)]
async fn requests_go_beyond_one_for_each_processor_within_the_budget_and_none_is_refused() {
    if has_run_alone() {
        return;
    }
    use tower::ServiceExt;
    let (container, memory) = contained(100);
    let of_route = container.clone();
    let page = async move || {
        tokio::spawn(async {}).await.unwrap();
        sleep(100 * MS).await;
        drop((of_route.malloc(10), sleep(10_000 * MS).await));
    };
    let layer = tripod_scheduler::SchedulerLayer::new(&with_defaults(&memory)).http();
    let service = axum::Router::new().fallback(page).layer(layer);
    let call = async |_| {
        let request = axum::extract::Request::new(axum::body::Body::empty());
        service.clone().oneshot(request).await.unwrap().status()
    };
    let statuses = soon(futures_util::future::join_all((0..60).map(call))).await;
    assert!(statuses.iter().all(|status| *status == 200));
    let mib = container.take_peak_mib();
    assert!((90..=220 + 10 * processors()).contains(&mib), "{mib} MiB");
}

/// The first long poll seems to take the memory that the rest of the process takes meanwhile.
#[tokio::test(start_paused = true)]
async fn a_forecast_that_idle_tasks_never_use_soon_holds_nothing_back() {
    if has_run_alone() {
        return;
    }
    let (container, memory) = contained(200);
    let (scheduler, started) = (with_defaults(&memory), std::sync::Arc::new(AtomicUsize::new(0)));
    let poll = |mib| {
        let (container, started) = (container.clone(), started.clone());
        let work = async move {
            started.fetch_add(1, SeqCst);
            drop(container.malloc(mib));
            std::future::pending::<()>().await;
        };
        scheduler.submit(Task::new(work).kind("poll")).unwrap()
    };
    let _polls = Vec::from_iter([60].into_iter().chain([0; 99]).map(poll));
    sleep(5000 * MS).await;
    assert_eq!(started.load(SeqCst), 100);
}

#[test]
fn threads_borrow_their_inputs_and_keep_the_order() {
    let words = Vec::from_iter((0..1000).map(|number| format!("word {number}")));
    let copies: Vec<&str> = words.iter().map_within(&contained(200).1, |word| word.as_str());
    assert_eq!(copies, words);
    assert_eq!((0..0).map_within::<u8, Vec<_>>(&contained(200).1, |byte| byte).len(), 0);
}

#[test]
fn tiny_items_keep_their_order_and_their_error_beside_slow_ones() {
    let memory = contained(200).1;
    let work = |index: u32| {
        let began = std::time::Instant::now();
        while index % 9973 < 3 && began.elapsed() < MS {}
        if index == 150_000 { Err(index) } else { Ok(Box::new(index)) }
    };
    let all: Result<Vec<_>, _> = (0..150_000).map_within(&memory, work);
    assert!(all.unwrap().into_iter().map(|it| *it).eq(0..150_000));
    assert_eq!((0..).map_within::<_, Result<Vec<_>, _>>(&memory, work).err(), Some(150_000));
}

#[test]
fn brief_calls_run_on_the_calling_thread_until_one_takes_long() {
    let (memory, caller) = (contained(200).1, std::thread::current().id());
    let call = |first_takes: Duration| -> Vec<(usize, bool)> {
        (0..4).map_within(&memory, |index| {
            let began = std::time::Instant::now();
            while index == 0 && began.elapsed() < first_takes {}
            (index, std::thread::current().id() == caller)
        })
    };
    assert_eq!(call(Duration::ZERO), [0, 1, 2, 3].map(|index| (index, false)));
    // A thread that loses its processor makes a call long, so each result may take several tries.
    tripod_testing::wait_until(|| call(Duration::ZERO) == [0, 1, 2, 3].map(|index| (index, true)));
    tripod_testing::wait_until(|| {
        (0..3).for_each(|_| drop(call(Duration::ZERO)));
        call(5 * MS) == [(0, true), (1, false), (2, false), (3, false)]
    });
}

#[test]
fn threads_take_no_more_items_after_an_error_or_a_panic() {
    let memory = contained(200).1;
    let check = |number: u64| if number == 7 { Err(number) } else { Ok(()) };
    assert_eq!((0..).map_within::<_, Result<(), _>>(&memory, check), Err(7));
    let run = || (0..).map_within::<_, ()>(&memory, |number| check(number).unwrap());
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().ends_with("value: 7"));
}

#[test]
fn threads_run_side_by_side_while_memory_has_room() {
    let (running, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let wanted = processors().min(4) as usize;
    (0..wanted).map_within::<_, ()>(&contained(200).1, |_| {
        most.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
        tripod_testing::wait_until(|| most.load(SeqCst) == wanted);
    });
}

#[tokio::test(start_paused = true)]
async fn an_input_that_is_larger_than_all_before_is_expected_to_need_more() {
    if has_run_alone() {
        return;
    }
    let (container, memory) = contained(200);
    let item = |mib: u64| {
        let container = container.clone();
        let work = async move {
            sleep(100 * MS).await;
            let job = async move {
                sleep(MS).await;
                drop((container.malloc(mib), sleep(100 * MS).await));
            };
            tokio::spawn(job).await.unwrap();
        };
        Task::new(work).input_bytes(mib << 10)
    };
    let scheduler = with_defaults(&memory);
    for sizes in [[2; 8], [160; 8]] {
        soon(stream::iter(sizes).map(item).buffer_within(&scheduler).count()).await;
    }
    assert_eq!(container.take_peak_mib(), 160);
}

/// The size and the peak are in two files, and the process can grow between the two reads.
#[tokio::test(start_paused = true)]
async fn a_peak_that_no_reading_of_the_size_has_shown_is_learned() {
    if has_run_alone() {
        return;
    }
    let (container, memory) = contained(200);
    let item = |is_unseen: bool| {
        let container = container.clone();
        let job = async move {
            sleep(MS).await;
            if is_unseen {
                container.write_status(160, 160);
            } else {
                drop((container.malloc(160), sleep(100 * MS).await));
            }
        };
        async move { tokio::spawn(job).await.unwrap() }
    };
    let scheduler = with_defaults(&memory);
    for items in [&[true][..], &[false; 4]] {
        soon(stream::iter(items).map(|it| item(*it)).buffer_within(&scheduler).count()).await;
    }
    assert_eq!(container.take_peak_mib(), 160);
}

#[tokio::test(start_paused = true)]
async fn plain_tasks_fill_the_container_but_not_beyond() {
    if has_run_alone() {
        return;
    }
    let (container, memory) = contained(160);
    let scheduler = with_defaults(&memory);
    let decode = |container: Container| async move {
        let _native = container.malloc(16);
        sleep(Duration::from_millis(100)).await;
    };
    let handles = (0..4 * processors() + 40).map(|_| scheduler.submit(decode(container.clone())));
    let ends = futures_util::future::join_all(handles.map(Result::unwrap)).await;
    assert!(ends.iter().all(Result::is_ok));
    let peak_mib = container.take_peak_mib();
    assert_eq!(peak_mib, 224);
}

#[test]
fn no_item_starts_after_an_error_although_an_earlier_item_still_runs() {
    use std::sync::atomic::{AtomicBool, AtomicU64};
    if processors() < 2 {
        return;
    }
    let (has_failed, later) = (AtomicBool::new(false), AtomicU64::new(0));
    let migrate = |input| {
        later.fetch_add(has_failed.load(SeqCst).into(), SeqCst);
        if input == 10 {
            tripod_testing::wait_until(|| has_failed.load(SeqCst));
            let failed = std::time::Instant::now();
            tripod_testing::wait_until(|| failed.elapsed() > Duration::from_millis(100));
        }
        has_failed.fetch_or(input == 11, SeqCst);
        if input == 11 { Err(input) } else { Ok(()) }
    };
    assert_eq!(
        (0..1000).map_within::<_, Result<(), _>>(tripod_scheduler::Container, migrate),
        Err(11)
    );
    assert!(later.into_inner() < processors());
    let all: Vec<_> = (0..100).map_within(tripod_scheduler::Container, Err::<(), _>);
    assert_eq!(all, Vec::from_iter((0..100).map(Err)));
}
