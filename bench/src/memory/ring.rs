//! A minimal bounded queue between two threads. All contenders are sent through it, so it should
//! cost almost nothing.
//!
//! `tail` is the number of pushed values, written only by the producer; `head` is the number of
//! popped values, written only by the consumer. The slots from `head` to `tail` contain values and
//! belong to the consumer, all others to the producer. Each side caches the other's count, and
//! reads the real one only when the cached one does not allow it to continue.
#![allow(unsafe_code, reason = "slots are handed over by two counts, which no safe type can say")]

use std::cell::UnsafeCell;
use std::hint;
use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum number of values in the ring.
pub(crate) const CAPACITY: usize = 128;

/// Padded to two cache lines, because processors fetch them in pairs.
#[repr(align(128))]
struct Apart<T>(T);

pub(crate) struct Ring<T> {
    head: Apart<AtomicUsize>,
    tail: Apart<AtomicUsize>,
    slots: Box<[UnsafeCell<MaybeUninit<T>>]>,
}

// SAFETY: a slot is used by one thread at a time, and values only move from one thread to the
// other.
unsafe impl<T: Send> Sync for Ring<T> {}

pub(crate) struct Producer<'a, T> {
    ring: &'a Ring<T>,
    tail: usize,
    /// The last known value of `head`.
    head: usize,
}

pub(crate) struct Consumer<'a, T> {
    ring: &'a Ring<T>,
    head: usize,
    /// The last known value of `tail`.
    tail: usize,
}

impl<T> Ring<T> {
    pub(crate) fn new() -> Self {
        let slots = (0..CAPACITY).map(|_| UnsafeCell::new(MaybeUninit::uninit())).collect();
        let count = || Apart(AtomicUsize::new(0));
        Self { head: count(), tail: count(), slots }
    }

    /// Returns both ends; there can only be one pair at a time.
    pub(crate) fn split(&mut self) -> (Producer<'_, T>, Consumer<'_, T>) {
        let head = *self.head.0.get_mut();
        let tail = *self.tail.0.get_mut();
        let ring = &*self;
        (Producer { ring, tail, head }, Consumer { ring, head, tail })
    }

    fn slot(&self, count: usize) -> *mut MaybeUninit<T> {
        self.slots[count % CAPACITY].get()
    }
}

impl<T> Producer<'_, T> {
    /// Adds a value; spins while the ring is full.
    #[inline(always)]
    pub(crate) fn push(&mut self, value: T) {
        while self.tail - self.head == CAPACITY {
            // Pairs with the Release in `pop`: the value in the slot has been taken out.
            self.head = self.ring.head.0.load(Ordering::Acquire);
            if self.tail - self.head == CAPACITY {
                hint::spin_loop();
            }
        }
        // SAFETY: the slot is not between `head` and `tail`, so it belongs to the producer.
        unsafe { (*self.ring.slot(self.tail)).write(value) };
        self.tail += 1;
        // Pairs with the Acquire in `pop`: the value is written before the count includes it.
        self.ring.tail.0.store(self.tail, Ordering::Release);
    }
}

impl<T> Consumer<'_, T> {
    /// Takes a value out; spins while the ring is empty.
    #[inline(always)]
    pub(crate) fn pop(&mut self) -> T {
        while self.tail == self.head {
            // Pairs with the Release in `push`.
            self.tail = self.ring.tail.0.load(Ordering::Acquire);
            if self.tail == self.head {
                hint::spin_loop();
            }
        }
        // SAFETY: the slot is between `head` and `tail`, so it contains a value that belongs to the
        // consumer. It is not read again, because `head` increases.
        let value = unsafe { (*self.ring.slot(self.head)).assume_init_read() };
        self.head += 1;
        // Pairs with the Acquire in `push`.
        self.ring.head.0.store(self.head, Ordering::Release);
        value
    }
}

impl<T> Drop for Ring<T> {
    fn drop(&mut self) {
        let mut head = *self.head.0.get_mut();
        let tail = *self.tail.0.get_mut();
        while head != tail {
            // SAFETY: the slots from `head` to `tail` contain values, and no other thread has
            // access any more.
            unsafe { (*self.slot(head)).assume_init_drop() };
            head += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use super::*;

    #[test]
    fn values_arrive_once_and_in_order_and_the_rest_is_dropped() {
        const COUNT: usize = 10_000;
        let counted = Arc::new(());
        let mut ring = Ring::new();
        thread::scope(|scope| {
            let (mut producer, mut consumer) = ring.split();
            let counted = Arc::clone(&counted);
            scope.spawn(move || {
                for number in 0..COUNT + 5 {
                    producer.push((number, Arc::clone(&counted)));
                }
            });
            for number in 0..COUNT {
                assert_eq!(consumer.pop().0, number);
            }
        });
        assert_eq!(Arc::strong_count(&counted), 6);
        drop(ring);
        assert_eq!(Arc::strong_count(&counted), 1);
    }
}
