//! Notices a *handoff*: a poll that passes work to a tokio task or to another thread. Pausing the
//! task does not stop such work.
//!
//! No runtime announces a handoff, but a crowd of them cannot hide: the runtime has more tasks
//! afterwards, or the process has more threads. Work that an idle thread takes shows only when that
//! thread wakes the task, which the [probe](super::probe) notices. Other threads change the two
//! numbers too, so a poll can be mistaken for a handoff. A server spawns tasks all the time, so a
//! handoff to a tokio task counts in full only if similar tasks show it too.

use std::cell::Cell;
use std::task::Poll;

use tokio::runtime::Handle;
use tripod_os::own_threads;

/// Where a poll has passed work to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handoff {
    Task,
    /// A thread or a child process.
    Thread,
}

thread_local! {
    static HAS_OWN_SPAWN: Cell<bool> = const { Cell::new(false) };
}

/// Notes that this thread starts work for a scheduler, such as a subtask. That is no handoff of the
/// task which is being polled, because a subtask is measured and held back by itself.
#[inline]
pub(crate) fn note_own_spawn() {
    HAS_OWN_SPAWN.set(true);
}

/// Runs a poll, and also returns the handoff after which it is pending. A watch that
/// `counts_threads` costs two system calls.
pub(super) fn watch<R>(
    counts_threads: bool,
    poll: impl FnOnce() -> Poll<R>,
) -> (Poll<R>, Option<Handoff>) {
    let runtime = Handle::try_current().ok().map(|runtime| runtime.metrics());
    let tasks = || runtime.as_ref().map(|runtime| runtime.num_alive_tasks());
    let threads = || counts_threads.then(own_threads::count);
    let (threads_before, tasks_before) = (threads(), tasks());
    HAS_OWN_SPAWN.set(false);
    let result = poll();
    if result.is_ready() || HAS_OWN_SPAWN.get() {
        return (result, None);
    }
    let to_task = (tasks() > tasks_before).then_some(Handoff::Task);
    (result, (threads() > threads_before).then_some(Handoff::Thread).or(to_task))
}
