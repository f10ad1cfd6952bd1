//! Streams of work under `buffer_within`.

use std::assert_matches;

use futures_util::{StreamExt, TryStreamExt, stream};
use tripod_scheduler::{BatchError, BatchExt, BufferWithin, ParallelExt};

use super::*;

/// A scheduler with 256 MiB, whose batches are wide on any machine.
fn plain() -> TaskScheduler {
    run_alone();
    TaskScheduler::builder().concurrency(128).memory(support::memory(256 * MIB)).build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_batch_fills_the_budget_and_takes_one_item_ahead() {
    let (scheduler, peak, taken) = (plain(), Peak::default(), AtomicUsize::new(0));
    let source = stream::iter(0..100).inspect(|_| _ = taken.fetch_add(1, Ordering::SeqCst));
    let mut results = source.map(|_| peak.clone().hold(30)).buffer_within(&scheduler);
    for ended in 1..=100 {
        assert_eq!(soon(results.next()).await, Some(Ok(())));
        assert!(scheduler.stats().queued <= 1 && taken.load(Ordering::SeqCst) <= ended + 16);
    }
    assert_eq!((results.next().await, peak.take()), (None, 240));
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_is_slow_holds_the_source_back() {
    let (scheduler, peak) = (plain(), Peak::default());
    let load = |peak: Peak| async move { (peak.rows(30), sleep(10 * MS).await) };
    let mut results = stream::repeat(peak.clone()).take(50).map(load).buffer_within(&scheduler);
    while let Some(_rows) = soon(results.try_next()).await.unwrap() {
        sleep(60 * SECOND).await;
    }
    assert!(peak.take() <= 300);
}

#[tokio::test(start_paused = true)]
async fn items_of_mixed_sizes_keep_the_budget() {
    let (scheduler, peak, began) = (plain(), Peak::default(), Instant::now());
    let sizes = stream::iter([1, 2, 200, 5, 1, 40, 1, 1, 90, 3]).cycle().take(200);
    let tasks = sizes.map(|mib| peak.task(mib).input_bytes(mib * MIB / 10));
    assert_eq!(
        soon(tasks.buffer_within(&scheduler).try_collect::<Vec<()>>()).await.unwrap().len(),
        200
    );
    assert!(peak.take() <= 256 && began.elapsed() < 5 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn items_that_stream_large_inputs_run_side_by_side() {
    let (scheduler, began) = (plain(), Instant::now());
    let copy = || async {
        for _ in 0..10 {
            drop((vec![1_u8; 64 << 10], sleep(100 * MS).await));
        }
    };
    let items = stream::repeat_with(|| Task::new(copy()).input_bytes(1 << 30)).take(2);
    assert_eq!(soon(items.buffer_within(&scheduler).count()).await, 2);
    assert!(began.elapsed() < 1200 * MS, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn small_items_pass_a_large_one_that_waits() {
    let scheduler = plain();
    let item = |mib: u64| {
        Task::new(async move { (rows(mib), sleep(mib as u32 * MS).await, mib).2 })
            .input_bytes(mib * MIB)
    };
    let batch = stream::iter([150, 150, 150, 150, 1, 1]).map(item).buffer_within(&scheduler);
    assert_eq!(soon(batch.try_collect::<Vec<_>>()).await.unwrap(), [150, 150, 1, 1, 150, 150]);
}

#[tokio::test(start_paused = true)]
async fn small_items_run_one_for_each_processor_unless_more_are_asked_for() {
    run_alone();
    let cases = [
        (None, None, processors()),
        (Some(3), None, 3),
        (None, Some(200), 200),
        (Some(3), Some(200), 3),
    ];
    for (of_scheduler, of_batch, most) in cases {
        let scheduler =
            TaskScheduler::builder().memory(support::memory(256 * MIB)).build().unwrap();
        of_scheduler.inspect(|tasks| scheduler.set_concurrency(*tasks));
        let peak = Peak::default();
        let batch = stream::iter(0..300).map(|_| peak.task(1)).buffer_within(&scheduler);
        soon(of_batch.into_iter().fold(batch, BufferWithin::concurrency).count()).await;
        assert_eq!(peak.take(), most as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn an_item_that_is_refused_or_expires_does_not_end_the_batch() {
    let scheduler = plain();
    let task = |mib| Task::new(sleep(SECOND)).memory_bytes(mib * MIB);
    let tasks = [task(300), task(200), task(200).expires_in(MS), task(1)];
    let ends: Vec<_> = soon(stream::iter(tasks).buffer_within(&scheduler).collect()).await;
    assert_matches!(
        ends[..],
        [Err(BatchError::Submit(_)), Err(BatchError::Task(TaskError::Expired)), Ok(()), Ok(())],
        "{ends:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn dropping_a_batch_cancels_its_items() {
    let (scheduler, gate) = (plain(), Gate::new());
    let batch = stream::repeat_with(|| holding(30, &gate)).buffer_within(&scheduler);
    assert!(tokio::time::timeout(4 * SECOND, batch.count()).await.is_err());
    settle().await;
    assert_eq!(
        (scheduler.stats().running, scheduler.stats().queued, heap_mib(&scheduler)),
        (0, 0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_first_item_that_fails_early_does_not_let_all_others_start() {
    let (scheduler, peak) = (plain(), Peak::default());
    let sizes = stream::iter([0]).chain(stream::iter([40; 50]));
    let item = |mib| {
        let work = peak.clone().hold(mib);
        async { (sleep(MS).await, tokio::spawn(work).await) }
    };
    soon(sizes.map(item).buffer_within(&scheduler).count()).await;
    assert_eq!(peak.take(), 240);
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_blocking_item_waits_in_the_allocator_while_the_container_is_full() {
    let (_container, scheduler) = Container::new();
    let ((started, has_started), (grow, may_grow)) =
        (oneshot::channel(), std::sync::mpsc::channel());
    let item = Task::blocking(move |_| drop((started.send(()), may_grow.recv(), rows(70))));
    let batch = tokio::spawn(stream::iter([item]).buffer_within(&scheduler).count());
    has_started.await.unwrap();
    let held = black_box(vec![1_u8; 100 << 20]);
    grow.send(()).unwrap();
    while tripod_memory::heap::waiting_threads() == 0 {
        assert!(!batch.is_finished(), "the thread has not waited");
        tokio::task::yield_now().await;
    }
    drop(held);
    assert_eq!(batch.await.unwrap(), 1);
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn in_a_container_a_large_block_takes_its_pages_back() {
    let (_container, scheduler) = Container::new();
    scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
    // From now on, glibc serves smaller blocks from the thread's arena.
    drop(rows(30));
    let _held = black_box(vec![1_u8; 40 << 20]);
    let block = black_box(vec![1_u8; 20 << 20]);
    let resident_bytes = || tripod_os::memory::own_resident_bytes().unwrap();
    let before_bytes = resident_bytes();
    drop(block);
    assert!(resident_bytes() + 15 * MIB < before_bytes, "the pages have stayed");
}

#[test]
fn a_batch_of_blocking_and_async_items_ends_within_a_task() {
    on_threads(2, async {
        let scheduler = plain();
        scheduler.set_concurrency(1);
        let item = |n: u64| match n % 2 {
            0 => Task::blocking(move |_| (drop(rows(n)), n).1),
            _ => Task::new(async move { (rows(n), tokio::task::yield_now().await, n).2 }),
        };
        let batch = stream::iter(0..200).map(item).buffer_within(&scheduler);
        let sum = Task::new(batch.try_fold(0, |sum, n| std::future::ready(Ok(sum + n))));
        assert_eq!(scheduler.submit(sum).unwrap().await, Ok(Ok(19_900)));
    });
}

#[tokio::test(start_paused = true)]
async fn results_in_order_keep_the_budget_behind_a_slow_item() {
    for wait in [Duration::ZERO, 100 * MS] {
        let (scheduler, peak) = (plain(), Peak::default());
        let load = |(index, peak): (usize, Peak)| async move {
            sleep(if index % 40 == 0 { 120 * SECOND } else { wait }).await;
            (index, peak.rows(30))
        };
        let items = stream::repeat(peak.clone()).take(100).enumerate().map(load);
        let results = items.buffer_within(&scheduler).in_order().map(|it| it.unwrap().0);
        assert_eq!(soon(results.collect::<Vec<_>>()).await, Vec::from_iter(0..100));
        let mib = peak.take();
        assert!(mib <= 300, "{wait:?}: {mib} MiB");
    }
}

#[tokio::test(start_paused = true)]
async fn results_in_order_can_all_be_collected_beyond_the_budget() {
    let (scheduler, began) = (plain(), Instant::now());
    let items = stream::iter(0..30).map(|_| async { (sleep(MS).await, rows(30)) });
    let results = soon(items.buffer_within(&scheduler).in_order().try_collect::<Vec<_>>()).await;
    assert_eq!(results.unwrap().len(), 30);
    assert!(began.elapsed() < 20 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_failed_item_is_named_by_its_index_and_in_the_log() {
    let (scheduler, (warn, warnings)) = (plain(), std::sync::mpsc::channel());
    let _logging = tracing::subscriber::set_default(support::Warnings(warn));
    let task = |seconds| Task::new(sleep(seconds * SECOND)).timeout(5 * SECOND);
    let results = stream::iter([3, 9, 1]).map(task).buffer_within(&scheduler).with_index();
    let ends: Vec<_> = results.map(|(index, result)| (index, result.is_ok())).collect().await;
    assert_eq!(ends, [(2, true), (0, true), (1, false)]);
    assert!(warnings.try_iter().any(|it| it.contains("no result") && it.contains("index=1")));
}

#[test]
fn threads_run_one_at_a_time_if_two_items_do_not_fit() {
    run_alone();
    let (memory, peak) = (support::memory(256 * MIB), Peak::default());
    let work = |index| {
        let (_rows, began) = (peak.rows(150), std::time::Instant::now());
        while began.elapsed() < 2 * MS {}
        index
    };
    assert_eq!((0..30).map_within::<_, Vec<_>>(&memory, work), Vec::from_iter(0..30));
    assert_eq!(peak.take(), 150);
}
