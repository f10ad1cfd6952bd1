//! The task that this thread polls.

use std::cell::Cell;

use crate::engine::cell::{TaskPtr, TaskRef};

#[cfg(not(loom))]
thread_local! {
    static CURRENT: Cell<Option<TaskPtr>> = const { Cell::new(None) };
}
#[cfg(loom)]
loom::thread_local! {
    static CURRENT: Cell<Option<TaskPtr>> = Cell::new(None);
}

/// Calls `poll` as a part of `task`.
#[inline]
pub(crate) fn within<R>(task: &TaskRef, poll: impl FnOnce() -> R) -> R {
    /// Restores the previous task, even if the poll panics.
    struct RestorePrevious(Option<TaskPtr>);
    impl Drop for RestorePrevious {
        fn drop(&mut self) {
            CURRENT.with(|current| current.set(self.0));
        }
    }
    let _back = RestorePrevious(CURRENT.with(|current| current.replace(Some(task.ptr()))));
    poll()
}

/// Returns the task of this thread; `None` outside of a poll.
pub(crate) fn task() -> Option<TaskRef> {
    // A thread that is ending has no task.
    let current = CURRENT.try_with(Cell::get).ok().flatten()?;
    Some(current.share_current())
}

pub(crate) fn is_any() -> bool {
    CURRENT.try_with(Cell::get).is_ok_and(|current| current.is_some())
}
