//! Starts async runtimes that do not panic when the system has no thread left.
//!
//! Tokio panics if it cannot create a worker, or the first thread for blocking work. If it cannot
//! create a further blocking thread, the work only waits for the existing threads. So these
//! runtimes create their first blocking thread at the start, and keep all their threads. A panic at
//! the start becomes an error.

use std::cell::RefCell;
use std::sync::{Once, mpsc};
use std::time::Duration;
use std::{io, panic, thread};

use tokio::runtime::{Builder, Runtime};

/// The beginning of tokio's panic message when it cannot create a thread. The reason follows.
const NO_THREAD: &str = "OS can't spawn worker thread: ";

thread_local! {
    /// The channel to the caller that waits for the runtime that this thread builds.
    static WAITER: RefCell<Option<mpsc::Sender<io::Result<Runtime>>>> = const { RefCell::new(None) };
}

/// Starts a runtime whose tasks run on the thread that calls `block_on`.
pub fn current_thread() -> io::Result<Runtime> {
    start(Builder::new_current_thread())
}

/// Starts a runtime with I/O and timers. After an error, some of its threads may remain.
pub fn start(mut builder: Builder) -> io::Result<Runtime> {
    static HOOK: Once = Once::new();
    HOOK.call_once(report_refused_threads);
    let (waiter, started) = mpsc::channel();
    // `catch_unwind` would not return: while tokio unwinds, it waits for the workers that it has
    // already started.
    let build = move || {
        WAITER.set(Some(waiter.clone()));
        let runtime = builder.enable_all().thread_keep_alive(Duration::MAX).build();
        let _ = waiter.send(runtime.inspect(|runtime| drop(runtime.spawn_blocking(|| ()))));
    };
    thread::Builder::new().name("runtime".to_owned()).spawn(build).map_err(refused)?;
    started.recv().map_err(io::Error::other)?
}

/// Installs a panic hook that turns tokio's panic about a refused thread into an error for the
/// waiting caller. For the runtime of a cluster, which reports its own failure to start, the hook
/// only logs the error.
fn report_refused_threads() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let Some(reason) = info.payload_as_str().and_then(|text| text.strip_prefix(NO_THREAD))
        else {
            return previous_hook(info);
        };
        match WAITER.take() {
            Some(waiter) => drop(waiter.send(Err(refused(reason)))),
            None => tracing::error!("{}", refused(reason)),
        }
    }));
}

fn refused(reason: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("the system has no thread left: {reason}"))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_refused_thread_for_blocking_work_is_an_error_at_the_start() {
        let mut builder = Builder::new_current_thread();
        // No system has the addresses for such a stack.
        builder.thread_stack_size(1 << (usize::BITS - 2));
        let error = start(builder).unwrap_err().to_string();
        assert!(error.starts_with("the system has no thread left: "), "{error}");
    }

    #[test]
    fn a_refused_second_worker_is_an_error_while_the_first_one_runs() {
        let has_worker = AtomicBool::new(false);
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(2).thread_name_fn(move || {
            assert!(!has_worker.swap(true, Ordering::SeqCst), "{NO_THREAD}too many");
            "worker".to_owned()
        });
        assert_eq!(
            start(builder).unwrap_err().to_string(),
            "the system has no thread left: too many"
        );
    }
}
