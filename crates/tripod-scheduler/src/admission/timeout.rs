//! Stops the timeout of a task while the task is paused for its heap. Both functions are called in
//! the task's own polls.

use std::sync::{MutexGuard, PoisonError};
use std::task::Context;

use tripod_memory::heap::uncounted;

use super::{AdmissionHost, Applicant};

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Timeout {
    /// The engine starts the timeout after the first poll.
    #[default]
    Unstarted,
    Running,
    /// The task is paused. It has this time left, if it has a timeout.
    Suspended(Option<u64>),
}

fn of(task: &impl Applicant) -> Option<MutexGuard<'_, Timeout>> {
    let heap = task.task_heap().filter(|_| !task.is_timed_in_pauses())?;
    Some(heap.timeout.lock().unwrap_or_else(PoisonError::into_inner))
}

fn replace(task: &impl Applicant, new: Timeout) -> Option<Timeout> {
    of(task).map(|mut timeout| std::mem::replace(&mut *timeout, new))
}

pub(super) fn suspend<E: AdmissionHost>(engine: &E, task: &E::Task, cx: &Context<'_>) {
    match of(task).map(|timeout| *timeout) {
        Some(Timeout::Unstarted) => {
            replace(task, Timeout::Running);
            cx.waker().wake_by_ref();
        }
        Some(Timeout::Running) => {
            let left_ns =
                engine.change_queue(|queue, now, _| queue.suspend_timeout(now, task.id()));
            replace(task, Timeout::Suspended(left_ns));
        }
        Some(Timeout::Suspended(_)) | None => {}
    }
}

pub(super) fn resume<E: AdmissionHost>(engine: &E, task: &E::Task) {
    if let Some(Timeout::Suspended(Some(left_ns))) = replace(task, Timeout::Running) {
        uncounted(|| {
            engine.change_queue(|queue, now, _| {
                queue.set_timeout(task.id(), now.saturating_add(left_ns))
            })
        });
    }
}
