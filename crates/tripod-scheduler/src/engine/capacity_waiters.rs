//! Submitters that wait for capacity in a full queue.

use tokio::sync::Notify;

use crate::sync::{AtomicUsize, Ordering};

#[derive(Debug, Default)]
pub(crate) struct CapacityWaiters {
    waiting: AtomicUsize,
    notify: Notify,
}

/// Counts a waiting submitter, and stops counting it if the wait is dropped.
struct WaiterGuard<'a>(&'a AtomicUsize);

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CapacityWaiters {
    /// Waits until there may be capacity. The first to wait is woken first.
    pub(crate) async fn wait(&self, has_room: impl FnOnce() -> bool) {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        let _waiting = WaiterGuard(&self.waiting);
        let notified = self.notify.notified();
        let mut notified = std::pin::pin!(notified);
        // Registers before the check, so that capacity that appears in between is not missed.
        notified.as_mut().enable();
        if !has_room() {
            notified.await;
        }
    }

    #[inline]
    pub(crate) fn is_wanted(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn notify(&self) {
        self.notify.notify_one();
    }

    pub(crate) fn notify_all(&self) {
        self.notify.notify_waiters();
    }
}
