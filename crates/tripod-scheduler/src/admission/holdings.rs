//! The memory that one task holds: its reservation in the budget, and its heap.

use std::sync::Arc;

use tokio::sync::oneshot;
use tripod_memory::Reservation;

use super::task_heap::TaskHeap;
use crate::heap::{Attempt, BatchPlace};
use crate::sync::{Mutex, lock};

#[derive(Debug)]
pub(crate) struct Holdings {
    /// The task's heap accounting; `None` if its memory is not measured.
    pub(crate) heap: Option<TaskHeap>,
    reservation: Mutex<Option<Arc<Reservation>>>,
    batch: Option<Box<BatchItem>>,
}

#[derive(Debug)]
struct BatchItem {
    place: BatchPlace,
    /// The way to tell the batch of the task's start, until that is done.
    start: Mutex<Option<oneshot::Sender<()>>>,
}

impl Default for Holdings {
    fn default() -> Self {
        Self { heap: None, reservation: Mutex::new(None), batch: None }
    }
}

impl Holdings {
    pub(crate) fn set_batch(&mut self, place: BatchPlace, start: oneshot::Sender<()>) {
        self.batch = Some(Box::new(BatchItem { place, start: Mutex::new(Some(start)) }));
    }

    pub(crate) fn batch_place(&self) -> Option<&BatchPlace> {
        Some(&self.batch.as_ref()?.place)
    }

    pub(crate) fn take_batch(&self) -> Option<oneshot::Sender<()>> {
        lock(&self.batch.as_ref()?.start).take()
    }

    pub(super) fn set_reservation(&self, reservation: Reservation) {
        *lock(&self.reservation) = Some(Arc::new(reservation));
    }

    pub(crate) fn reservation(&self) -> Option<Arc<Reservation>> {
        lock(&self.reservation).clone()
    }

    pub(crate) fn reserved_bytes(&self) -> u64 {
        lock(&self.reservation).as_ref().map_or(0, |reservation| reservation.bytes())
    }

    /// Releases the reservation, even if a clone of the task's context still refers to it.
    pub(super) fn release_reservation(&self) {
        let reservation = lock(&self.reservation).take();
        if let Some(Err(shared)) = reservation.map(Arc::try_unwrap) {
            shared.shrink(u64::MAX);
        }
    }

    /// The attempt that runs, or waits to start.
    pub(crate) fn attempt(&self) -> Option<Arc<Attempt>> {
        self.heap.as_ref()?.attempt()
    }
}
