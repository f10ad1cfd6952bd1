//! A task before it is submitted.

use std::any::TypeId;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::panic::Location;
use std::sync::Arc;

use tripod_model::Priority;

use super::{
    Cell, CellHeader, HANDLE, HandleRef, IN_PLACE, LateExtra, REFERENCE, Returns, SCHEDULED, Stage,
    TaskPtr, TaskRef, Timeout,
};
use crate::engine::credit::CreditSlot;
use crate::engine::extra::Extra;
use crate::engine::shared::site::Site;
use crate::heap::Light;
use crate::queue::{ColdFields, TaskId};
use crate::sync::{AtomicBool, AtomicU8, AtomicU64, Ordering, UnsafeCell};

/// The only reference to a cell whose fields can still be written.
pub(crate) struct NewTask<T> {
    task: TaskRef,
    result: Returns<T>,
}

impl<T> NewTask<T> {
    #[inline]
    #[track_caller]
    pub(crate) fn new<F>(future: F) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let location = Location::caller();
        let header = || CellHeader {
            state: AtomicU64::new(REFERENCE),
            vtable: &Cell::<F>::VTABLE,
            id: UnsafeCell::new(TaskId::NONE),
            submitter: UnsafeCell::new(TaskId::NONE),
            site: UnsafeCell::new(None),
            extra: UnsafeCell::new(LateExtra::default()),
            location: UnsafeCell::new(location),
            timeout: UnsafeCell::new(Timeout::NONE),
            place: UnsafeCell::new(CreditSlot::NONE),
            light: Light::default(),
            is_timed: UnsafeCell::new(false),
            priority: AtomicU8::new(Priority::default().index() as u8),
            is_long: AtomicBool::new(false),
        };
        let cell = || Cell {
            header: header(),
            stage: UnsafeCell::new(Stage::Work(future)),
            waiter: UnsafeCell::new(MaybeUninit::uninit()),
        };
        let header = super::storage::store(cell).cast();
        Self { task: TaskRef(header), result: PhantomData }
    }

    pub(crate) fn set_priority(&mut self, priority: Priority) {
        self.task.set_priority(priority);
    }

    pub(crate) fn priority(&self) -> Priority {
        self.task.priority()
    }

    pub(crate) fn set_timeout_ns(&mut self, timeout_ns: u64) {
        // SAFETY: no other thread has the cell.
        unsafe { *self.task.header().timeout.get() = Timeout::new(timeout_ns) };
    }

    #[inline]
    pub(crate) fn set_location(&mut self, location: &'static Location<'static>) {
        // SAFETY: no other thread has the cell.
        unsafe { *self.task.header().location.get() = location };
    }

    #[inline]
    pub(crate) fn set_submitter(&mut self, task: TaskId) {
        // SAFETY: no other thread has the cell.
        unsafe { *self.task.header().submitter.get() = task };
    }

    pub(crate) fn location(&self) -> &'static Location<'static> {
        self.task.location()
    }

    #[inline]
    pub(crate) fn future_type(&self) -> TypeId {
        self.task.header().vtable.future
    }

    #[inline]
    pub(crate) fn set_in_place(&mut self) {
        self.task.header().state.store(IN_PLACE | REFERENCE, Ordering::Relaxed);
    }

    /// Sets the state of a cell that no other thread has.
    #[inline]
    fn set_state(&mut self, new: u64) {
        let state = &self.task.header().state;
        state.store(state.load(Ordering::Relaxed) & IN_PLACE | new, Ordering::Relaxed);
    }

    pub(crate) fn extra(&self) -> Option<&Extra> {
        self.task.extra()
    }

    /// Returns the fields that few tasks need, and creates them on first use.
    #[inline]
    pub(crate) fn extra_mut(&mut self) -> &mut Extra {
        // SAFETY: no other thread has the cell.
        unsafe { &mut *self.task.header().extra.get() }.get_mut_or_default()
    }

    /// Takes the options that the queue needs, if there are any.
    pub(crate) fn take_cold_fields(&mut self) -> Option<Box<ColdFields>> {
        // SAFETY: no other thread has the cell.
        let extra = unsafe { &mut *self.task.header().extra.get() };
        extra.get_mut().and_then(|extra| extra.cold.take())
    }

    /// Takes over the options of another task.
    #[cfg(feature = "tower")]
    pub(crate) fn take_options<U>(&mut self, other: NewTask<U>) {
        self.set_priority(other.priority());
        // SAFETY: no other thread has one of the two cells.
        unsafe {
            *self.task.header().timeout.get() = *other.task.header().timeout.get();
            *self.task.header().extra.get() = std::mem::take(&mut *other.task.header().extra.get());
        }
    }

    /// Returns the pointer that the queue will keep.
    pub(crate) fn ptr(&self) -> TaskPtr {
        self.task.ptr()
    }

    /// Stores the site in the cell, and sets the reference count to three: for the queue, the
    /// token and the handle.
    ///
    /// # Safety
    /// The caller must call [`accepted`](Self::accepted) or [`refused`](Self::refused) before any
    /// thread uses the pointer.
    pub(crate) unsafe fn offer(&mut self, site: Arc<Site>) {
        // SAFETY: no other thread has the cell.
        unsafe { *self.task.header().site.get() = Some(site) };
        // The lock of the scheduler state publishes this store, so `Relaxed` is enough.
        self.set_state(SCHEDULED | HANDLE | (3 * REFERENCE));
    }

    /// Stores the task's ID. Called under the lock of the queue or of the inbox shard that has
    /// accepted the task.
    ///
    /// # Safety
    /// Only once, after [`offer`](Self::offer).
    pub(crate) unsafe fn accepted(self, id: TaskId) -> HandleRef<T> {
        // SAFETY: other threads read the cell only after the lock was released.
        unsafe { *self.task.header().id.get() = id };
        HandleRef::new(self.task)
    }

    /// Takes the task back, with the options for the queue.
    ///
    /// # Safety
    /// Only once, after [`offer`](Self::offer), and only if the queue did not keep the pointer.
    pub(crate) unsafe fn refused(mut self, cold: Option<Box<ColdFields>>) -> Self {
        self.set_state(REFERENCE);
        // SAFETY: no other thread has the cell.
        unsafe { *self.task.header().site.get() = None };
        if cold.is_some() {
            self.extra_mut().cold = cold;
        }
        self
    }
}

impl<T> Drop for HandleRef<T> {
    fn drop(&mut self) {
        self.detach();
    }
}
