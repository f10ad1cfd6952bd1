//! The shutdown of a `Tripod` loses no work, with or without durable tasks.

use std::sync::{Mutex, mpsc};
use std::time::Duration;

use tokio::runtime::Handle;
use tripod::scheduler::SubmitError;
use tripod::{Drain, Task, Tripod};

fn tripods(directory: &std::path::Path) -> [Tripod; 2] {
    [Tripod::builder(), Tripod::builder().durable(directory)]
        .map(|builder| builder.build().unwrap())
}

#[tokio::test]
async fn subtasks_and_their_callbacks_have_run_when_the_shutdown_returns() {
    let directory = tempfile::tempdir().unwrap();
    for tripod in tripods(directory.path()) {
        let (inner, runtime, (tell, told)) = (tripod.clone(), Handle::current(), mpsc::channel());
        let export = Task::with_context(|context| async move {
            let outsider = tokio::spawn(async move {
                while inner.submit(Task::new(async {})).err() != Some(SubmitError::ShuttingDown) {
                    tokio::task::yield_now().await;
                }
            });
            outsider.await.unwrap();
            let page = Task::new(async {}).on_complete(move |_| {
                // This needs the runtime, which stops when the test goes on.
                runtime.block_on(runtime.spawn(async {})).unwrap();
                tell.send("page").unwrap();
            });
            context.submit(page).map(drop)
        });
        let export = tripod.submit(export).unwrap();
        let report = tripod.shutdown(Drain::Finish).await;
        assert_eq!((told.try_recv(), report.refused), (Ok("page"), 1));
        assert_eq!(export.await, Ok(Ok(())));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callback_may_shut_down() {
    let directory = tempfile::tempdir().unwrap();
    for tripod in tripods(directory.path()) {
        let (inner, runtime, (tell, told)) = (tripod.clone(), Handle::current(), mpsc::channel());
        let task = Task::new(async {}).on_complete(move |_| {
            let shutdown = inner.shutdown(Drain::Finish).within(Duration::from_secs(3600));
            tell.send(runtime.block_on(shutdown).finished).unwrap();
        });
        drop(tripod.submit(task).unwrap());
        assert_eq!(told.recv_timeout(Duration::from_secs(120)), Ok(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callback_may_await_a_shutdown_that_was_created_elsewhere() {
    let directory = tempfile::tempdir().unwrap();
    for tripod in tripods(directory.path()) {
        let (runtime, (tell, told)) = (Handle::current(), mpsc::channel());
        let shutdown = tripod.shutdown(Drain::Finish).within(Duration::from_secs(3600));
        let shutdown = Mutex::new(Some(shutdown));
        let task = Task::new(async {}).on_complete(move |_| {
            let shutdown = shutdown.lock().unwrap().take().unwrap();
            tell.send(runtime.block_on(shutdown).finished).unwrap();
        });
        drop(tripod.submit(task).unwrap());
        assert_eq!(told.recv_timeout(Duration::from_secs(120)), Ok(1));
    }
}
