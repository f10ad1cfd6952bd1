//! Buffers that are paid for with reserved bytes, so that their holder is not charged twice.

use super::{BufferSize, Denied, Engine, FoundSlot, Shortage, State};
use crate::accounting::handle::NO_CLASS;
use crate::accounting::ledger::{Charge, ChargeRefusal, NodeId};
use crate::sync::{AtomicU64, Ordering};

/// The reservation that pays for a buffer: its budget and its bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Payer<'a> {
    pub(crate) node: NodeId,
    /// The bytes of the reservation. They are written only under the engine's lock.
    pub(crate) held: &'a AtomicU64,
}

impl Engine {
    /// Hands out a buffer for `len` bytes, and takes its capacity out of a reservation. If the
    /// reservation is too small, the missing bytes are taken from the budget, provided that they
    /// are free.
    pub(crate) fn acquire_reserved(
        &self,
        payer: Payer<'_>,
        size: BufferSize,
        len: usize,
    ) -> Result<FoundSlot, Denied> {
        if size.class == NO_CLASS {
            return self.acquire_reserved_large(payer, size.capacity_bytes, len);
        }
        let class = size.class;
        let bytes = size.capacity_bytes;
        let span_bytes = self.layouts[class].span_bytes as u64;
        let pay = |state: &mut State| {
            let is_free = state.arenas[class].sums().free_slots > 0;
            state.pay(payer, bytes, if is_free { 0 } else { span_bytes })?;
            Ok(is_free)
        };
        let (mut state, is_free) = self.retry_after_reclaim(self.lock(), span_bytes, pay);
        let denied = match is_free {
            Err(refusal) => Some(Denied { shortage: refusal.into(), needed_bytes: bytes }),
            Ok(true) => None,
            Ok(false) => match self.commit_charged(state, class) {
                Ok(committed) => {
                    state = committed;
                    None
                }
                Err(uncommitted) => {
                    state = uncommitted;
                    state.refund(payer, bytes);
                    Some(Denied { shortage: Shortage::System, needed_bytes: bytes })
                }
            },
        };
        let is_fresh = is_free == Ok(false) && self.has_only_new_span(&state, class);
        // The slot is still free, because the lock was held ever since it was found or committed.
        let slot = if denied.is_none() { state.take(class, 1).pop() } else { None };
        self.finish(state);
        match (slot, denied) {
            (Some(slot), _) => {
                self.count_uncached(class, len);
                self.meter.watch_class(&self.own, class);
                Ok(FoundSlot { slot, is_fresh })
            }
            (None, denied) => Err(denied.expect("there is a slot unless the request was denied")),
        }
    }

    fn acquire_reserved_large(
        &self,
        payer: Payer<'_>,
        bytes: u64,
        len: usize,
    ) -> Result<FoundSlot, Denied> {
        let pay = |state: &mut State| state.pay(payer, bytes, bytes);
        let (state, paid) = self.retry_after_reclaim(self.lock(), bytes, pay);
        self.finish(state);
        paid.map_err(|refusal| Denied { shortage: refusal.into(), needed_bytes: bytes })?;
        self.map_large(bytes as usize, len).ok_or_else(|| {
            let mut state = self.lock();
            state.ledger.uncommit(bytes);
            state.refund(payer, bytes);
            self.finish(state);
            Denied { shortage: Shortage::System, needed_bytes: bytes }
        })
    }
}

impl State {
    /// Converts `bytes` of a reservation into the charge for a buffer, and commits `commit` bytes
    /// at the root.
    fn pay(&mut self, payer: Payer<'_>, bytes: u64, commit: u64) -> Result<(), ChargeRefusal> {
        let Payer { node, held } = payer;
        let before = held.load(Ordering::Relaxed);
        let missing = bytes.saturating_sub(before);
        self.ledger.take(Charge::Reserved, node, missing)?;
        if let Err(refusal) = self.ledger.use_reserved(node, bytes, commit) {
            self.ledger.release(Charge::Reserved, node, missing);
            return Err(refusal);
        }
        self.set_held(node, held, before, before + missing - bytes);
        Ok(())
    }

    /// Undoes [`pay`](Self::pay) for a buffer for which the system had no memory. The reservation
    /// stays smaller if other requests have taken the bytes meanwhile.
    fn refund(&mut self, payer: Payer<'_>, bytes: u64) {
        let Payer { node, held } = payer;
        self.release_buffer(node, bytes);
        if self.ledger.take(Charge::Reserved, node, bytes).is_ok() {
            let before = held.load(Ordering::Relaxed);
            self.set_held(node, held, before, before + bytes);
        }
    }
}
