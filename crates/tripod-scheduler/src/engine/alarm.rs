//! The alarm: a task in the user's runtime that sleeps until the next timer of the queue is due.
//! While the queue has no timer, the alarm uses no timer of the runtime.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use tokio::time::sleep;

use crate::engine::panics::catch;
use crate::engine::shared::SchedulerCore;
use crate::queue::NEVER;

/// The longest single sleep; for a later timer, the alarm wakes up and sleeps again. This stays
/// well below tokio's limit of about two years.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 3600);

/// Fires the timers of the queue when they are due.
pub(crate) async fn ring(shared: Arc<SchedulerCore>) {
    while !shared.termination.is_over() {
        let due_ns = shared.state_without_recall().alarm_ns;
        if due_ns == NEVER {
            shared.alarm.notified().await;
            continue;
        }
        let now_ns = shared.clock.now_ns();
        let left = Duration::from_nanos(due_ns.saturating_sub(now_ns)).min(SLEEP_MAX);
        // tokio panics here if the runtime was built without timers.
        let Ok(sleep) = catch(|| sleep(left)) else {
            return start_alarm_thread(shared);
        };
        tokio::select! {
            () = shared.alarm.notified() => {}
            () = sleep => {
                shared.clock.note_sleep(now_ns, left);
                shared.tick();
            }
        }
    }
}

/// Fires the timers of the queue from a separate thread, for a runtime without timers.
fn start_alarm_thread(shared: Arc<SchedulerCore>) {
    tracing::warn!("the runtime has no timers; using a thread for the timeouts of tasks");
    let thread = std::thread::Builder::new().name("tripod-alarm".to_owned());
    if let Err(error) = thread.spawn(move || run_alarm_thread(&shared)) {
        tracing::error!(%error, "cannot create a thread for timers; timeouts of tasks have no effect");
    }
}

fn run_alarm_thread(shared: &SchedulerCore) {
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut cx = Context::from_waker(&waker);
    while !shared.termination.is_over() {
        let mut called = pin!(shared.alarm.notified());
        while called.as_mut().poll(&mut cx).is_pending() {
            let now = shared.clock.now_ns();
            let due = shared.state_without_recall().alarm_ns;
            if due <= now {
                shared.tick();
            } else {
                std::thread::park_timeout(Duration::from_nanos(due - now));
            }
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
