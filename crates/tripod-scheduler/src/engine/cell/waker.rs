//! The waker of a task. Each waker holds a counted reference to the task.

use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::task::{RawWaker, RawWakerVTable, Waker};

use super::{CellHeader, TaskRef};

static VTABLE: RawWakerVTable = RawWakerVTable::new(clone, wake, wake_by_ref, drop_waker);

/// Creates a waker that borrows the caller's reference, and does not release it when it is dropped.
///
/// # Safety
/// The reference must outlive the waker.
pub(super) unsafe fn borrowed(task: &TaskRef) -> ManuallyDrop<Waker> {
    let raw = RawWaker::new(task.0.as_ptr().cast::<()>().cast_const(), &VTABLE);
    // SAFETY: the functions below fulfil the contract of a waker for a live cell.
    ManuallyDrop::new(unsafe { Waker::from_raw(raw) })
}

/// # Safety
/// `data` must come from one of these wakers, and the caller must own its reference, or borrow it
/// and not drop the result.
unsafe fn reference(data: *const ()) -> TaskRef {
    // SAFETY: the pointer comes from a `NonNull` in `borrowed`.
    TaskRef(unsafe { NonNull::new_unchecked(data.cast_mut().cast::<CellHeader>()) })
}

/// # Safety
/// `data` must come from a live waker of this module.
unsafe fn clone(data: *const ()) -> RawWaker {
    // SAFETY: borrowed for the length of this call.
    let task = ManuallyDrop::new(unsafe { reference(data) });
    std::mem::forget(TaskRef::clone(&task));
    RawWaker::new(data, &VTABLE)
}

/// # Safety
/// `data` must come from a waker of this module, whose reference the caller gives away.
unsafe fn wake(data: *const ()) {
    // SAFETY: a waker that is woken by value passes its reference on.
    let task = unsafe { reference(data) };
    wake_task(&task);
}

/// # Safety
/// `data` must come from a live waker of this module.
unsafe fn wake_by_ref(data: *const ()) {
    // SAFETY: borrowed for the length of this call.
    let task = ManuallyDrop::new(unsafe { reference(data) });
    wake_task(&task);
}

/// # Safety
/// `data` must come from a waker of this module, whose reference the caller gives away.
unsafe fn drop_waker(data: *const ()) {
    // SAFETY: a dropped waker passes its reference on.
    drop(unsafe { reference(data) });
}

fn wake_task(task: &TaskRef) {
    if let Some(token) = task.wake() {
        task.shared().wake(token);
    }
}
