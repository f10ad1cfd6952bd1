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
    with(TaskRef::clone)
}

/// Like [`task`], but lends the task to `with`, which saves changing its reference count.
#[inline]
pub(crate) fn with<R>(with: impl FnOnce(&TaskRef) -> R) -> Option<R> {
    // A thread that is ending has no task.
    Some(CURRENT.try_with(Cell::get).ok().flatten()?.with_current(with))
}

pub(crate) fn is_any() -> bool {
    CURRENT.try_with(Cell::get).is_ok_and(|current| current.is_some())
}
