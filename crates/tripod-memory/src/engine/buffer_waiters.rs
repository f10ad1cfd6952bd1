//! Requests for buffers that wait until there may be room.
//!
//! The ledger cannot serve them as it serves reservations: what they need may be a free slot in memory that is already
//! committed. So a request is only woken when it could succeed, and then tries. Those of one budget take their turns;
//! those of others are independent, since a full budget must not stop its siblings.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::task::Waker;

use super::{Engine, State};
use crate::accounting::classes::NO_CLASS;
use crate::accounting::ledger::{NodeId, ROOT};
use crate::sync::{AtomicU64, Ordering};

/// A position in the line of a budget; lower is earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Turn {
    // The fields are in the order of comparison.
    priority: Reverse<u8>,
    arrival: u64,
}

/// The size of a buffer, as the engine sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// Its size class, or [`NO_CLASS`].
    pub(crate) class: usize,
    pub(crate) capacity_bytes: u64,
}

#[derive(Debug)]
struct BufferWaiter {
    size: Size,
    /// `None` once it was woken, until it is polled.
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
pub(super) struct BufferWaiters {
    lines: BTreeMap<NodeId, BTreeMap<Turn, BufferWaiter>>,
    arrivals: u64,
}

impl BufferWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }
}

/// How many requests wait, for those that need no lock to see that none does.
#[derive(Debug, Default)]
pub(super) struct Count(AtomicU64);

impl Engine {
    /// Whether other requests for buffers wait, behind which a new one has to queue.
    pub(crate) fn do_buffers_wait(&self) -> bool {
        self.buffer_waiters.0.load(Ordering::Relaxed) > 0
    }

    /// Queues a request for a buffer.
    pub(crate) fn queue_buffer(&self, node: NodeId, size: Size, priority: u8) -> Turn {
        self.buffer_waiters.0.fetch_add(1, Ordering::Relaxed);
        let mut state = self.lock();
        let waiters = &mut state.buffers;
        let turn = Turn { priority: Reverse(priority), arrival: waiters.arrivals };
        waiters.arrivals += 1;
        waiters.lines.entry(node).or_default().insert(turn, BufferWaiter { size, waker: None });
        // Reclaims what threads have cached, and makes them report what they release.
        self.finish(state);
        turn
    }

    /// Whether a request could succeed now and is the first of its budget. If not, `waker` is woken once it could.
    pub(crate) fn is_buffer_free(&self, node: NodeId, turn: Turn, waker: Waker) -> bool {
        let mut state = self.lock();
        let line = state.buffers.lines.get(&node);
        let first = line.and_then(|line| line.first_key_value());
        let is_next = first.is_some_and(|(first, waiter)| {
            *first == turn && state.has_room_for_buffer(node, waiter.size)
        });
        let waiter = state.buffers.lines.get_mut(&node).and_then(|line| line.get_mut(&turn));
        let replaced = waiter.and_then(|waiter| waiter.waker.replace(waker));
        drop(state);
        // It is user code.
        drop(replaced);
        is_next
    }

    /// Removes a request that was served or is not wanted any more. The next one may then have its turn.
    pub(crate) fn leave_buffer_queue(&self, node: NodeId, turn: Turn) {
        let mut state = self.lock();
        let lines = &mut state.buffers.lines;
        let waiter = lines.get_mut(&node).and_then(|line| line.remove(&turn));
        if lines.get(&node).is_some_and(BTreeMap::is_empty) {
            lines.remove(&node);
        }
        self.finish(state);
        self.buffer_waiters.0.fetch_sub(1, Ordering::Relaxed);
        drop(waiter);
    }
}

impl State {
    /// Takes the wakers of requests that could succeed now: one of each budget.
    pub(super) fn take_served_buffers(&mut self, wakers: &mut Vec<Waker>) {
        if self.buffers.is_empty() {
            return;
        }
        let mut lines = std::mem::take(&mut self.buffers.lines);
        for (node, line) in &mut lines {
            if let Some(mut first) = line.first_entry()
                && first.get().waker.is_some()
                && self.has_room_for_buffer(*node, first.get().size)
            {
                wakers.extend(first.get_mut().waker.take());
            }
        }
        self.buffers.lines = lines;
    }

    /// Whether a buffer can be handed out, perhaps after idle memory was returned to the system.
    fn has_room_for_buffer(&self, node: NodeId, size: Size) -> bool {
        if size.capacity_bytes > self.ledger.limit(node) {
            // The attempt reports it.
            return true;
        }
        if !self.ledger.has_room_below_root(node, size.capacity_bytes) {
            return false;
        }
        let needed_bytes = match self.arenas.get(size.class) {
            Some(arena) if size.class != NO_CLASS => {
                if self.has_slot(size.class) {
                    return true;
                }
                arena.layout().span_bytes as u64
            }
            _ => size.capacity_bytes,
        };
        self.ledger.room(ROOT).saturating_add(self.reclaimable_bytes()) >= needed_bytes
    }
}
