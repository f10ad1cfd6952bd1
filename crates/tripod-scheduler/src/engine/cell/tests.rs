use std::assert_matches;
use std::future::poll_fn;
use std::sync::atomic::AtomicUsize;

use super::*;
use crate::engine::callback::Callback;
use crate::engine::fixture::{shared, start, submit};
use crate::engine::shared::IfFull;
use crate::queue::Executor;

fn poll<T>(handle: &mut HandleRef<T>) -> Poll<Result<T, TaskError>> {
    handle.poll(&Context::from_waker(Waker::noop()))
}

fn end(token: Token) -> EndedTask {
    match token.run(|_, _| {}) {
        PollOutcome::Ended(ended, _) => ended,
        ran => panic!("{ran:?}"),
    }
}

/// Counts how often it was dropped, and can panic on drop.
#[derive(Default)]
struct Counted(Arc<AtomicUsize>, bool);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
        assert!(!self.1, "on purpose");
    }
}

#[test]
fn a_result_that_borrows_from_nobody_comes_out_as_it_went_in() {
    let shared = shared(1, 1);
    let text = String::from("a result");
    let mut handle = submit(&shared, async move { (text, [7_u128; 9]) });
    assert!(poll(&mut handle).is_pending());
    shared.finalize_one(end(start(&shared).unwrap()), 0);
    assert_eq!(poll(&mut handle), Poll::Ready(Ok(("a result".to_owned(), [7; 9]))));
}

#[test]
fn a_future_that_refers_to_itself_stays_where_it_is() {
    let shared = shared(1, 1);
    let mut is_woken = false;
    let mut handle = submit(&shared, async move {
        let text = String::from("here");
        let borrowed = text.as_str();
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        borrowed.len()
    });
    let PollOutcome::Woken(token) = start(&shared).unwrap().run(|_, _| {}) else {
        panic!("it was woken")
    };
    shared.finalize_one(end(token), 0);
    assert_eq!(poll(&mut handle), Poll::Ready(Ok(4)));
}

#[test]
fn wakers_keep_an_ended_task_and_do_nothing() {
    let shared = shared(1, 1);
    let kept = Arc::new(std::sync::Mutex::new(Vec::new()));
    let wakers = Arc::clone(&kept);
    let handle = submit(
        &shared,
        poll_fn(move |cx| {
            wakers.lock().unwrap().extend([cx.waker().clone(), cx.waker().clone()]);
            Poll::Ready(())
        }),
    );
    shared.finalize_one(end(start(&shared).unwrap()), 0);
    drop(handle);
    let mut kept = std::mem::take(&mut *kept.lock().unwrap());
    kept.pop().unwrap().wake();
    kept[0].wake_by_ref();
    assert_eq!(shared.work(Ordering::SeqCst), 0);
    assert_eq!(Arc::strong_count(&shared), 2, "the cell has one");
    drop(kept);
    assert_eq!(Arc::strong_count(&shared), 1);
}

#[test]
fn destructors_that_panic_end_nothing_else_and_run_once() {
    let drops = Arc::new(AtomicUsize::new(0));
    let bomb = || Counted(Arc::clone(&drops), true);
    let shared = shared(1, 9);
    let value = bomb();
    let callback = bomb();
    drop(submit(&shared, async move { value }));
    let mut new_task = NewTask::new(async {});
    new_task.extra_mut().callbacks.push(Callback::on_failure(move |_| {
        let _ = &callback;
    }));
    drop(
        shared
            .submit(
                new_task,
                crate::engine::fixture::site(&shared),
                Executor::Driver,
                IfFull::Overflow,
            )
            .unwrap_or_else(|_| panic!("there is room")),
    );
    while let Some(token) = start(&shared) {
        shared.finalize_one(end(token), 0);
    }
    assert_eq!(drops.load(Ordering::SeqCst), 2);
    assert_eq!(Arc::strong_count(&shared), 1);
}

#[test]
fn a_task_that_is_never_submitted_drops_its_future() {
    let drops = Arc::new(AtomicUsize::new(0));
    let counted = Counted(Arc::clone(&drops), false);
    drop(NewTask::new(async move { drop(counted) }));
    assert_eq!(drops.load(Ordering::SeqCst), 1);
}

#[test]
fn a_cancelled_task_drops_its_future_before_its_handle_resolves() {
    let drops = Arc::new(AtomicUsize::new(0));
    let counted = Counted(Arc::clone(&drops), false);
    let shared = shared(1, 1);
    let mut handle = submit(&shared, async move {
        let _counted = counted;
        std::future::pending::<()>().await;
    });
    assert_matches!(start(&shared).unwrap().run(|_, _| {}), PollOutcome::Pending);
    assert!(shared.cancel(handle.task().id()));
    let token = shared.woken.take_task(handle.task().priority().index(), handle.task().ptr());
    let ended = end(token.unwrap());
    assert_eq!(drops.load(Ordering::SeqCst), 1);
    shared.finalize_one(ended, 0);
    assert_eq!(poll(&mut handle), Poll::Ready(Err(TaskError::Cancelled)));
}

/// Cells of all sizes that are created on this thread and dropped on another one.
#[test]
fn memory_of_cells_is_used_again_whatever_their_size_and_their_thread() {
    for _ in 0..3 {
        let drafts: Vec<_> = (0..70).map(|each| NewTask::new(async move { [each; 9] })).collect();
        let large = NewTask::new({
            let bytes = [7_u8; 5000];
            async move { std::hint::black_box(&bytes).len() }
        });
        std::thread::spawn(move || drop((drafts, large))).join().unwrap();
    }
    while storage::tidy_up() {}
}

#[test]
fn a_waker_that_panics_stops_nobody_who_tells_a_task_to_stop() {
    struct Panics;
    impl std::task::Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("on purpose");
        }
    }
    let extra = Extra::default();
    let waker = Waker::from(Arc::new(Panics));
    let mut cancelled = std::pin::pin!(extra.stop_flag().wait());
    assert!(cancelled.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    extra.announce_stop();
    assert!(extra.stop_flag().initialized());
}

/// `TaskRef` promises this for the whole cell, which the compiler cannot check.
#[test]
fn what_threads_share_of_a_cell_may_be_shared() {
    fn is_shared<V: Send + Sync>() {}
    is_shared::<Extra>();
    is_shared::<Arc<SchedulerCore>>();
    is_shared::<Option<TaskId>>();
}
