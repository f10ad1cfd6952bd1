//! A common trait for all contenders, so that each row performs exactly the same operations with
//! every one of them.
//!
//! Each row is monomorphised for its source, so there is no dynamic dispatch during the
//! measurement.

use std::hint::black_box;
use std::mem::MaybeUninit;
use std::ops::DerefMut;
use std::sync::Arc;
use std::thread;

use crate::contender::{Contender, Side};

/// The distance between bytes that are written to touch memory: a page.
pub(crate) const PAGE: usize = 4_096;

/// Provides buffers of one length.
pub(crate) trait Source: Send + Sync + 'static {
    /// A buffer that is released on drop.
    type Held<'a>: Held
    where
        Self: 'a;

    fn acquire(&self) -> Self::Held<'_>;
}

/// An acquired buffer. Its bytes may be uninitialised.
pub(crate) trait Held {
    fn start(&mut self) -> *mut u8;
    fn capacity(&mut self) -> usize;
    /// Writes one byte at an index below the capacity.
    fn put(&mut self, at: usize, byte: u8);

    /// Writes one byte per page, in a cache line that depends on the page's address. Otherwise all
    /// writes to buffers that begin at a page would compete for a few sets of the processor's
    /// cache, which no program that fills its buffers does.
    #[inline(always)]
    fn touch(&mut self, len: usize) {
        let start = self.start().addr();
        for at in (0..len).step_by(PAGE) {
            let line = (start + at) / PAGE * 64 % PAGE;
            self.put((at + line).saturating_sub(start % PAGE).min(len - 1), 1);
        }
        black_box(self.start());
    }
}

/// The element type of object pools: two words, without initialisation.
pub(crate) type Block = Box<[MaybeUninit<u8>]>;

pub(crate) fn block(len: usize) -> Block {
    Box::new_uninit_slice(len)
}

/// A pool's guard around a block.
#[derive(Debug)]
pub(crate) struct Guarded<Guard>(pub(crate) Guard);

impl<Guard: DerefMut<Target = Block>> Held for Guarded<Guard> {
    #[inline(always)]
    fn start(&mut self) -> *mut u8 {
        self.0.as_mut_ptr().cast()
    }

    fn capacity(&mut self) -> usize {
        self.0.len()
    }

    #[inline(always)]
    fn put(&mut self, at: usize, byte: u8) {
        self.0[at].write(byte);
    }
}

impl Held for Vec<u8> {
    #[inline(always)]
    fn start(&mut self) -> *mut u8 {
        self.as_mut_ptr()
    }

    fn capacity(&mut self) -> usize {
        Vec::capacity(self)
    }

    #[inline(always)]
    fn put(&mut self, at: usize, byte: u8) {
        self.spare_capacity_mut()[at].write(byte);
    }
}

/// Acquires and releases a buffer on the same thread.
pub(crate) fn own<S: Source>(name: &'static str, side: Side, len: usize, source: S) -> Contender {
    let source = Arc::new(source);
    let checked = Arc::clone(&source);
    let prepare = move || {
        let source = Arc::clone(&source);
        move |_| {
            let mut held = black_box(&*source).acquire();
            black_box(held.start());
        }
    };
    Contender::new(name, side, prepare).checked_by(move || check(&*checked, len))
}

/// Acquires several buffers, touches them and releases them, on one thread.
pub(crate) fn burst<S: Source>(
    name: &'static str,
    side: Side,
    len: usize,
    count: usize,
    source: S,
) -> Contender {
    let source = Arc::new(source);
    let checked = Arc::clone(&source);
    let prepare = move || {
        // The vector borrows from the source, so it cannot outlive a burst and is created each
        // time. Its allocation is the same for all contenders, and a thousandth of the cost of the
        // pages.
        let source = Arc::clone(&source);
        move |_| {
            let mut all = Vec::with_capacity(count);
            for _ in 0..count {
                let mut held = black_box(&*source).acquire();
                held.touch(len);
                all.push(held);
            }
            black_box(&mut all);
        }
    };
    Contender::new(name, side, prepare).checked_by(move || check(&*checked, len))
}

/// The number of simultaneously acquired buffers in a check.
const CHECKED: usize = 5;

/// Checks on a separate thread that buffers are long enough, writable at both ends, and separate.
pub(crate) fn check<S: Source>(source: &S, len: usize) -> Result<(), String> {
    let check = || {
        let mut all: Vec<S::Held<'_>> = (0..CHECKED).map(|_| source.acquire()).collect();
        let mut starts = Vec::new();
        for held in &mut all {
            let capacity = held.capacity();
            if capacity < len {
                return Err(format!("a buffer of {len} bytes has room for {capacity}"));
            }
            held.put(0, 1);
            held.put(len - 1, 1);
            starts.push(held.start().addr());
        }
        starts.sort_unstable();
        match starts.windows(2).find(|pair| pair[1] - pair[0] < len) {
            Some(_) => Err(format!("two buffers of {len} bytes overlap")),
            None => Ok(()),
        }
    };
    thread::scope(|scope| scope.spawn(check).join().expect("no source panics"))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Short;

    impl Source for Short {
        type Held<'a> = Vec<u8>;

        fn acquire(&self) -> Vec<u8> {
            Vec::with_capacity(10)
        }
    }

    /// Returns the same bytes every time.
    struct Shared(usize);

    struct SharedHeld(usize);

    impl Held for SharedHeld {
        fn start(&mut self) -> *mut u8 {
            std::ptr::without_provenance_mut(self.0)
        }

        fn capacity(&mut self) -> usize {
            64
        }

        fn put(&mut self, _: usize, _: u8) {}
    }

    impl Source for Shared {
        type Held<'a> = SharedHeld;

        fn acquire(&self) -> SharedHeld {
            SharedHeld(self.0)
        }
    }

    #[test]
    fn short_and_overlapping_buffers_are_found_out() {
        assert_eq!(check(&Short, 10), Ok(()));
        assert_eq!(check(&Short, 11), Err("a buffer of 11 bytes has room for 10".to_owned()));
        assert_eq!(check(&Shared(4_096), 64), Err("two buffers of 64 bytes overlap".to_owned()));
    }
}
