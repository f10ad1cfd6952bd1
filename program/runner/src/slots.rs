//! Job slots: small numbers for the running commands, such as the number of a GPU to use. A batch
//! also uses slots as a semaphore, to limit how much input it reads ahead.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// The numbers in use.
#[derive(Debug, Clone, Default)]
pub struct Slots(Arc<(Mutex<Taken>, Condvar)>);

#[derive(Debug, Default)]
struct Taken {
    numbers: BTreeSet<u32>,
    /// If set, replaces the `count` that callers pass to `wait_for_one_of`.
    limit: Option<NonZeroUsize>,
    /// The numbers up to this one belong to other workers.
    after: u32,
}

/// A slot number, from 1. No other command gets the number until the slot is dropped.
#[derive(Debug)]
pub struct Slot {
    number: u32,
    slots: Slots,
}

impl Slots {
    /// Takes the lowest free number.
    pub fn take(&self) -> Slot {
        self.wait_for_one_of(NonZeroUsize::MAX)
    }

    /// Sets how many numbers there are, for a run whose workers come and go.
    pub fn set_limit(&self, limit: NonZeroUsize) {
        let (taken, freed) = &*self.0;
        taken.lock().unwrap_or_else(PoisonError::into_inner).limit = Some(limit);
        freed.notify_all();
    }

    /// Leaves the numbers up to `after` to the other workers of a run. Call this before any number
    /// is taken.
    pub fn begin_after(&self, after: u32) {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).after = after;
    }

    /// Blocks until fewer than `count` numbers are taken, and takes the lowest free one.
    pub fn wait_for_one_of(&self, count: NonZeroUsize) -> Slot {
        let (taken, freed) = &*self.0;
        let taken = taken.lock().unwrap_or_else(PoisonError::into_inner);
        let taken =
            freed.wait_while(taken, |it| it.numbers.len() >= it.limit.unwrap_or(count).get());
        let Taken { numbers: taken, after, .. } =
            &mut *taken.unwrap_or_else(PoisonError::into_inner);
        let lower = taken.iter().zip(*after + 1..).take_while(|(taken, number)| **taken == *number);
        let number = *after + u32::try_from(lower.count() + 1).expect("there are fewer processes");
        taken.insert(number);
        Slot { number, slots: self.clone() }
    }
}

impl Slot {
    pub fn number(&self) -> u32 {
        self.number
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let (taken, freed) = &*self.slots.0;
        taken.lock().unwrap_or_else(PoisonError::into_inner).numbers.remove(&self.number);
        freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_free_number_is_taken() {
        let slots = Slots::default();
        let mut taken: Vec<Slot> = (0..3).map(|_| slots.take()).collect();
        assert_eq!(taken.iter().map(Slot::number).collect::<Vec<_>>(), [1, 2, 3]);
        taken.remove(1);
        taken.push(slots.take());
        taken.push(slots.take());
        assert_eq!(taken.iter().map(Slot::number).collect::<Vec<_>>(), [1, 3, 2, 4]);
    }
}
