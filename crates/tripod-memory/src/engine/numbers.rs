//! Small unique numbers for engines, used as indices into the tables of threads.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The numbers that are free for reuse, and the lowest number that was never used.
static FREE: Mutex<(BTreeSet<u32>, u32)> = Mutex::new((BTreeSet::new(), 0));

/// The lowest number that no other engine had when it was taken. Dropping this frees the number for
/// reuse.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Number(u32);

impl Number {
    pub(super) fn take() -> Self {
        let mut free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(number) = free.0.pop_first() {
            return Self(number);
        }
        let number = free.1;
        free.1 += 1;
        Self(number)
    }

    #[inline(always)]
    pub(super) fn get(&self) -> u32 {
        self.0
    }
}

impl Drop for Number {
    fn drop(&mut self) {
        FREE.lock().unwrap_or_else(PoisonError::into_inner).0.insert(self.0);
    }
}
