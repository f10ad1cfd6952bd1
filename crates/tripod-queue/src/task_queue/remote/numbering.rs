//! Gives the calls of a client their [numbered keys](crate::numbered_key).

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use crate::numbered_key::NumberedKey;

#[derive(Debug)]
pub(super) struct Numbering(Mutex<CallList>);

#[derive(Debug)]
struct CallList {
    client: u64,
    /// The number of the oldest call without an answer, or else of the next call.
    oldest: u64,
    /// For each call from `oldest` on, whether it is over.
    are_over: VecDeque<bool>,
}

/// A call that may be sent again until it is dropped.
#[derive(Debug)]
pub(super) struct NumberedCall<'a> {
    pub(super) key: NumberedKey,
    numbering: &'a Numbering,
}

impl Numbering {
    pub(super) fn new() -> Self {
        Self(Mutex::new(CallList { client: new_name(), oldest: 0, are_over: VecDeque::new() }))
    }

    pub(super) fn begin(&self) -> NumberedCall<'_> {
        // The clock tells apart two copies of one process, which would draw the same random
        // numbers.
        let salt = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos().into();
        let mut calls = self.lock();
        let call = calls.oldest + calls.are_over.len() as u64;
        calls.are_over.push_back(false);
        let key = NumberedKey { client: calls.client, oldest: calls.oldest, call, salt, index: 0 };
        NumberedCall { key, numbering: self }
    }

    /// Goes on under another name, because a copy of this process uses the present one.
    pub(super) fn rename(&self) {
        self.lock().client = new_name();
    }

    fn lock(&self) -> MutexGuard<'_, CallList> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for NumberedCall<'_> {
    fn drop(&mut self) {
        let mut calls = self.numbering.lock();
        let place = (self.key.call - calls.oldest) as usize;
        calls.are_over[place] = true;
        while calls.are_over.pop_front_if(|is_over| *is_over).is_some() {
            calls.oldest += 1;
        }
    }
}

fn new_name() -> u64 {
    RandomState::new().hash_one((SystemTime::now(), std::process::id()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_the_oldest_call_that_is_not_over() {
        let numbering = Numbering::new();
        let next = || {
            let NumberedKey { oldest, call, .. } = numbering.begin().key;
            (oldest, call)
        };
        assert_eq!(next(), (0, 0));
        let slow = numbering.begin();
        assert_eq!([next(), next()], [(1, 2), (1, 3)]);
        drop(slow);
        assert_eq!(next(), (4, 4));
    }
}
