//! Shared by the tests: schedulers of a given size, gates, and witnesses.

use std::io::Write;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};
use tripod_memory::MemoryManager;
use tripod_scheduler::{Task, TaskHandle, TaskScheduler};

const MINUTE: Duration = Duration::from_secs(60);

pub(crate) fn scheduler(concurrency: usize) -> TaskScheduler {
    TaskScheduler::builder().concurrency(concurrency).build().unwrap()
}

/// Only a test on threads has the collector. A paused clock would jump while that thread updates
/// the budget.
pub(crate) fn memory(budget_bytes: u64) -> MemoryManager {
    let may_pause = tokio::runtime::Handle::try_current()
        .is_ok_and(|it| it.runtime_flavor() == tokio::runtime::RuntimeFlavor::CurrentThread);
    MemoryManager::builder()
        .budget_bytes(budget_bytes)
        .background_collection(!may_pause)
        .build()
        .unwrap()
}

pub(crate) fn scheduler_with_memory(concurrency: usize, memory: &MemoryManager) -> TaskScheduler {
    TaskScheduler::builder().concurrency(concurrency).memory(memory).build().unwrap()
}

/// Runs all other tasks of a current-thread runtime until each of them waits.
pub(crate) async fn settle() {
    for _ in 0..64 {
        tokio::task::yield_now().await;
    }
}

/// Makes the current poll take this long on the paused clock.
pub(crate) fn spend(time: Duration) {
    let advance = pin!(tokio::time::advance(time));
    // The first poll advances the clock; further ones would only yield.
    let _ = advance.poll(&mut Context::from_waker(Waker::noop()));
}

/// Ends the current poll, and requests another one immediately.
pub(crate) async fn poll_again() {
    let mut is_again = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut is_again, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Fails instead of hanging: on the paused clock, a year passes as soon as nothing else happens.
pub(crate) async fn soon<F: Future>(future: F) -> F::Output {
    let year = Duration::from_secs(365 * 24 * 3600);
    tokio::time::timeout(year, future).await.expect("nothing happens any more")
}

/// Whether tests may take long, to be thorough.
pub(crate) fn is_long() -> bool {
    std::env::var_os("TRIPOD_LONG").is_some()
}

/// Runs a test on its own thread, with a multi-threaded runtime. Aborts the process after a minute,
/// or an hour if [`is_long`].
pub(crate) fn on_threads(count: usize, test: impl Future<Output = ()>) {
    let name = std::thread::current().name().map(str::to_owned);
    let (end, ended) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        let longest = if is_long() { 60 * MINUTE } else { MINUTE };
        if ended.recv_timeout(longest) == Err(mpsc::RecvTimeoutError::Timeout) {
            // A panic would wait for the hanging threads, and the test runner captures normal
            // output.
            let _ = writeln!(std::io::stderr(), "{name:?} hangs");
            std::process::abort();
        }
    });
    let builder = &mut tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(count).enable_time().build().unwrap().block_on(test);
    drop(end);
}

/// Holds tasks until it is opened; counts the arrivals.
#[derive(Clone)]
pub(crate) struct Gate {
    open: Arc<Semaphore>,
    arrivals: Arc<AtomicUsize>,
    arrived: Arc<Notify>,
}

impl Gate {
    pub(crate) fn new() -> Self {
        let open = Arc::new(Semaphore::new(0));
        Self { open, arrivals: Arc::default(), arrived: Arc::default() }
    }

    /// Waits until the gate lets this task pass.
    pub(crate) async fn pass(&self) {
        self.arrivals.fetch_add(1, Ordering::SeqCst);
        self.arrived.notify_waiters();
        self.open.acquire().await.unwrap().forget();
    }

    pub(crate) fn open(&self, count: usize) {
        self.open.add_permits(count);
    }

    pub(crate) fn arrivals(&self) -> usize {
        self.arrivals.load(Ordering::SeqCst)
    }

    pub(crate) async fn until_arrivals(&self, count: usize) {
        loop {
            let arrived = self.arrived.notified();
            if self.arrivals() >= count {
                return;
            }
            arrived.await;
        }
    }

    /// A task that waits at this gate.
    pub(crate) fn task(&self) -> Task<()> {
        let gate = self.clone();
        Task::new(async move { gate.pass().await })
    }
}

/// Occupies all permits of a scheduler; returns the gate that frees them.
pub(crate) async fn occupy(scheduler: &TaskScheduler, count: usize) -> (Gate, Vec<TaskHandle<()>>) {
    let gate = Gate::new();
    let handles = (0..count).map(|_| scheduler.submit(gate.task()).unwrap()).collect();
    gate.until_arrivals(count).await;
    (gate, handles)
}

/// Knows whether its [`Witness`] was dropped.
#[derive(Clone, Default)]
pub(crate) struct Dropped(Arc<AtomicBool>);

impl Dropped {
    pub(crate) fn is_dropped(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    pub(crate) fn witness(&self) -> Witness {
        Witness(self.clone())
    }
}

/// Is moved into a future, to see when it is dropped.
pub(crate) struct Witness(Dropped);

impl Drop for Witness {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::SeqCst);
    }
}

/// A log of events, in order.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    pub(crate) fn write(&self, entry: impl Into<String>) {
        self.0.lock().unwrap().push(entry.into());
    }

    pub(crate) fn entries(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// A task that writes one entry.
    pub(crate) fn task(&self, entry: impl Into<String>) -> Task<()> {
        let log = self.clone();
        let entry = entry.into();
        Task::new(async move { log.write(entry) })
    }
}

/// Collects the warnings of this thread until the first value is dropped.
pub(crate) fn warnings() -> (impl Sized, mpsc::Receiver<String>) {
    let (warn, warnings) = mpsc::channel();
    // While there is only one subscriber, a thread without it can disable a warning for all
    // threads.
    let second = tracing::Dispatch::new(Warnings(warn.clone()));
    ((second, tracing::subscriber::set_default(Warnings(warn))), warnings)
}

/// Sends the fields of warnings.
pub(crate) struct Warnings(pub(crate) std::sync::mpsc::Sender<String>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == tracing::Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
            line += &format!("{field}={value:?} ");
        });
        let _ = self.0.send(line);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
