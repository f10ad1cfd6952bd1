//! Starts, polls and promotes the [light](crate::heap::Light) attempts of tasks.

use std::task::Poll;

use tripod_memory::heap::uncounted;
use tripod_model::Priority;

use super::{Admission, AdmissionHost, Applicant, measure, open_attempt};
use crate::heap::{Class, Heap, Sort};

/// The class of a task, and the size by which that class learns; `None` if the task cannot be
/// light.
#[inline(always)]
fn class_of(task: &impl Applicant, priority: Priority) -> Option<(&Class, u64)> {
    let size_bytes = match task.route() {
        // The need of a request without a length is known only as its body arrives.
        Some(_) => Sort::Request.learned_size(task.input_bytes()?),
        None => task.input_bytes().unwrap_or(0),
    };
    Some((task.light_class(priority)?, size_bytes))
}

/// Starts the attempt of a task as a light one, if it can be.
#[inline]
pub(super) fn start(heap: &Heap, task: &impl Applicant, priority: Priority, now_ns: u64) -> bool {
    let needs_more = task.holdings().is_some_and(|holdings| {
        holdings.batch_place().is_some()
            || holdings.heap.as_ref().is_some_and(|it| !it.may_be_light())
    });
    if needs_more || !task.light().is_unused() {
        return false;
    }
    class_of(task, priority).is_some_and(|(class, size_bytes)| {
        heap.start_light(task.light(), task.id(), class, size_bytes, now_ns)
    })
}

/// Polls a future as a part of a light attempt. Returns `None` without a poll if the attempt is a
/// full one from now on.
#[inline]
pub(super) fn poll<E: AdmissionHost, R>(
    engine: &E,
    heap: &Heap,
    task: &E::Task,
    mut poll: impl FnMut() -> Poll<R>,
) -> Option<Poll<R>> {
    let outlook = class_of(task, task.priority()).and_then(|(class, bytes)| class.outlook(bytes));
    let Some((result, is_surprise)) = heap.poll_light(task.light(), outlook, &mut poll) else {
        return poll_beyond_outlook(engine, heap, task, &mut poll);
    };
    if is_surprise {
        note_surprise(engine, heap, task, result.is_pending());
    }
    Some(result)
}

/// Goes on with a light attempt that the outlook of its class does not cover.
#[cold]
fn poll_beyond_outlook<E: AdmissionHost, R>(
    engine: &E,
    heap: &Heap,
    task: &E::Task,
    poll: &mut dyn FnMut() -> Poll<R>,
) -> Option<Poll<R>> {
    let result = poll_in_crowd(engine, heap, task, poll);
    if result.is_none() {
        promote(engine, heap, task);
    }
    result
}

/// Polls or pauses a tiny task of a crowd; `None` if the task needs a full attempt.
fn poll_in_crowd<E: AdmissionHost, R>(
    engine: &E,
    heap: &Heap,
    task: &E::Task,
    poll: &mut dyn FnMut() -> Poll<R>,
) -> Option<Poll<R>> {
    let (light, priority) = (task.light(), task.priority());
    let (class, size_bytes) = class_of(task, priority)?;
    if !light.is_tiny() || task.route().is_some() || task.is_stopping() {
        return None;
    }
    if light.is_paused() {
        return Some(Poll::Pending);
    }
    if !class.is_crowd() {
        return None;
    }
    if let Some(_room) = heap.room_for_poll(class, size_bytes, engine.now_ns()) {
        let (result, has_grown) = light.poll_tiny(poll)?;
        match has_grown {
            true => note_surprise(engine, heap, task, result.is_pending()),
            false => class.note_poll(false),
        }
        return Some(result);
    }
    // Only an attempt keeps the waker of a caller, and stops a timeout.
    if task.caller().is_some() || task.has_timeout() {
        return None;
    }
    let backlog = heap.find_backlog(class, size_bytes, priority, true)?;
    light.pause();
    uncounted(|| heap.defer(backlog, task.id()));
    Some(Poll::Pending)
}

#[cold]
fn note_surprise<E: AdmissionHost>(engine: &E, heap: &Heap, task: &E::Task, goes_on: bool) {
    promote(engine, heap, task);
    if let Some(attempt) = task.holdings().and_then(|holdings| holdings.attempt()) {
        measure(engine, heap, task, &attempt, goes_on);
    }
}

/// Turns a light attempt into a full one. Any thread may do so, even during a poll of the task or
/// at its end.
#[cold]
fn promote<E: AdmissionHost>(engine: &E, heap: &Heap, task: &E::Task) {
    uncounted(|| {
        let of_task = task.task_heap_or_new();
        let now_ns = engine.now_ns();
        of_task.begin_with(|| {
            let light = task.light().take()?;
            let account = task.light().account();
            let attempt = open_attempt(heap, task, task.priority(), of_task, account, 0, now_ns);
            heap.take_over(&attempt, light, now_ns);
            Some(attempt)
        });
    });
}

/// Lets a task that is paused in a backlog join its line at once.
pub(super) fn move_up<E: AdmissionHost>(engine: &E, heap: &Heap, task: &E::Task) {
    if task.light().is_paused() {
        promote(engine, heap, task);
    }
}

impl Admission {
    /// If a task waits for room, promotes the light attempts that have an advance, so that the gate
    /// knows who holds that memory.
    pub(super) fn promote_holders(&self, engine: &impl AdmissionHost) {
        let Some(heap) = &self.heap else { return };
        let holders = heap.advance_holders();
        if !holders.is_empty() && heap.has_waiters() {
            let tasks = holders.into_iter().filter_map(|id| engine.task(id));
            tasks.for_each(|task| promote(engine, heap, &task));
        }
    }
}
