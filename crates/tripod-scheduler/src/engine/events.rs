//! Sends changes of tasks to listeners.
//!
//! Without listeners a change costs only the read of one counter.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use tokio::sync::{Notify, broadcast};

use crate::queue::TaskId;
use crate::reports::status::TaskEvent;
use crate::sync::{AtomicUsize, Mutex, Ordering, lock};

/// How many events are kept for a slow listener. A listener that falls further behind loses the
/// oldest events, and is told how many.
const EVENTS_MAX: usize = if cfg!(any(loom, miri)) { 1 } else { 4096 };

/// A guard that counts as one listener until it is dropped.
pub(crate) struct Listener(Arc<AtomicUsize>);

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The listeners of a scheduler.
#[derive(Default)]
pub(crate) struct Events {
    listeners: Arc<AtomicUsize>,
    /// The channel for the events of all tasks. It takes 600 KiB, so it is created only for the
    /// first listener.
    sender: OnceLock<broadcast::Sender<TaskEvent>>,
    watches: Mutex<HashMap<TaskId, Arc<Notify>>>,
}

impl Events {
    #[inline]
    pub(crate) fn has_listeners(&self) -> bool {
        self.listeners.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn listen(&self) -> Listener {
        self.listeners.fetch_add(1, Ordering::SeqCst);
        Listener(Arc::clone(&self.listeners))
    }

    pub(crate) fn subscribe(&self) -> broadcast::Receiver<TaskEvent> {
        self.sender.get_or_init(|| broadcast::Sender::new(EVENTS_MAX)).subscribe()
    }

    pub(crate) fn watch(&self, id: TaskId) -> Arc<Notify> {
        Arc::clone(lock(&self.watches).entry(id).or_default())
    }

    pub(crate) fn unwatch(&self, id: TaskId, changed: &Arc<Notify>) {
        let mut watches = lock(&self.watches);
        // One reference is in the map, and the other belongs to the caller. More references mean
        // that there are other watchers.
        if Arc::strong_count(changed) <= 2 {
            watches.remove(&id);
        }
    }

    pub(crate) fn send(&self, event: TaskEvent) {
        // Sending fails if no listener has subscribed to all tasks, which is harmless.
        let _ = self.sender.get().map(|sender| sender.send(event).is_ok());
    }

    /// Makes the watches of a task read its status again.
    pub(crate) fn wake_watches(&self, id: TaskId) {
        let watch = lock(&self.watches).get(&id).cloned();
        if let Some(changed) = watch {
            changed.notify_waiters();
        }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").field("listeners", &self.listeners).finish_non_exhaustive()
    }
}
