//! The wait of a shutdown for the callbacks of ended tasks.
//!
//! A callback may itself wait for something that happens only after the shutdown, which cannot be
//! told from slow work. So a wait without a time limit ends when no callback has returned for a
//! long time. That time is real time, since the runtime's clock may be paused, and the runtime may
//! have no timers.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

use super::{CallbackThreads, PendingCallbacks};
use crate::engine::clock::has_tokio_stopped;
use crate::engine::panics::catch;

/// How often the wait checks whether callbacks still return.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// After this long without a callback that has returned, the log warns, and a paused clock may
/// advance again.
const STALLED_AFTER: Duration = Duration::from_secs(3);
/// After this long without a callback that has returned, a shutdown without a time limit stops
/// waiting.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

impl CallbackThreads {
    /// Waits until all callbacks have returned, no callback has returned for `patience`, or the
    /// system refuses the threads that the wait depends on. All tasks must have ended.
    pub(crate) async fn finish(self: &Arc<Self>, patience: Duration) {
        self.note_waiter();
        let PendingCallbacks { callbacks, mut returned, .. } = self.backlog();
        if callbacks == 0 {
            return;
        }
        tracing::info!(callbacks, "the shutdown waits for the callbacks of ended tasks");
        let mut returned_at = Instant::now();
        let mut has_stalled = false;
        loop {
            self.add_threads(self.lock());
            // This is created before the backlog is read, so that it sees every later change.
            let changed = self.changed.notified();
            let backlog = self.backlog();
            if backlog.callbacks == 0 || backlog.lacks_thread {
                return;
            }
            if backlog.returned != returned {
                (returned, returned_at) = (backlog.returned, Instant::now());
            }
            if returned_at.elapsed() >= patience {
                return;
            }
            if returned_at.elapsed() >= STALLED_AFTER && !std::mem::replace(&mut has_stalled, true)
            {
                warn_of_stall(&backlog);
            }
            tokio::select! {
                () = changed => {}
                Ok(()) = sleep_in_real_time(CHECK_EVERY, !has_stalled) => {}
            }
        }
    }
}

fn warn_of_stall(backlog: &PendingCallbacks) {
    let tasks: Vec<_> = backlog.running.iter().map(ToString::to_string).collect();
    tracing::warn!(
        callbacks = backlog.callbacks,
        running_for_tasks = tasks.join(", "),
        "the shutdown waits for callbacks, and none has returned for {STALLED_AFTER:?}; \
         a callback must not wait for something that happens after the shutdown"
    );
}

/// Sleeps with the help of another thread, which ends when the future is dropped. Fails if there is
/// no such thread.
///
/// With `holds_clock`, tokio's paused clock does not jump to its next timer meanwhile.
async fn sleep_in_real_time(
    time: Duration,
    holds_clock: bool,
) -> Result<(), oneshot::error::RecvError> {
    let (wake, woken) = oneshot::channel();
    let (_keep_sleeping, dropped) = mpsc::channel::<()>();
    let sleep = move || {
        // Nothing is ever sent, and the receiver of `wake` may be gone.
        let _ = dropped.recv_timeout(time);
        let _ = wake.send(());
    };
    let is_paused = |runtime: &Handle| {
        holds_clock
            && runtime.runtime_flavor() == RuntimeFlavor::CurrentThread
            && has_tokio_stopped()
    };
    let is_started = match Handle::try_current().ok().filter(is_paused) {
        // tokio does not advance a paused clock while such a job runs. It panics if the system
        // refuses a thread.
        Some(runtime) => catch(|| runtime.spawn_blocking(sleep)).is_ok(),
        None => std::thread::Builder::new().name("tripod-shutdown".to_owned()).spawn(sleep).is_ok(),
    };
    if !is_started {
        tracing::warn!(
            "cannot create a thread to watch the callbacks; the shutdown waits until they return, or until its time limit"
        );
    }
    woken.await
}

#[cfg(all(test, not(any(loom, miri))))]
mod tests {
    use std::sync::Mutex;

    use tripod_model::Priority;

    use super::*;
    use crate::engine::callback::Callback;
    use crate::queue::TaskId;
    use crate::reports::status::{TaskEnd, TaskStatus};

    fn end() -> TaskEnd {
        TaskEnd {
            id: TaskId::NONE,
            kind: None,
            priority: Priority::Normal,
            status: TaskStatus::Succeeded,
            error: None,
            duration: Duration::ZERO,
            heap_peak_bytes: None,
        }
    }

    #[test]
    fn a_callback_that_outlasts_the_patience_is_left_behind_even_without_timers() {
        let threads = Arc::<CallbackThreads>::default();
        let (_never, wait) = mpsc::channel::<()>();
        let wait = Mutex::new(wait);
        let callback = Callback::on_complete(move |_| _ = wait.lock().unwrap().recv());
        threads.expect_end();
        threads.call([&callback].into_iter(), end());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(threads.finish(CHECK_EVERY / 2));
        assert_eq!(threads.backlog().callbacks, 1);
        threads.end();
    }

    #[tokio::test]
    async fn a_callback_that_got_no_thread_gets_one_from_the_wait() {
        let threads = Arc::<CallbackThreads>::default();
        threads.lock().waiting.push_back((Callback::on_complete(|_| {}), Arc::new(end())));
        assert!(threads.backlog().lacks_thread);
        threads.finish(PATIENCE).await;
        assert_eq!(threads.backlog().returned, 1);
        threads.end();
    }
}
