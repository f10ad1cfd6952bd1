//! How the tasks have ended that the table no longer keeps. These are rules of level 7 (see
//! `Action::level`).
//!
//! A program that adds 50,000 tasks can ask about the first one after the queue has removed it, or
//! let another task depend on it. Tasks mostly end in the order of their IDs, so a few ranges of
//! IDs say which have succeeded.

use std::collections::BTreeMap;

use crate::codec::{Decode, DecodeError, Encode};
use crate::task::{TaskId, TaskState};

/// Beyond this number of ranges, the oldest is dropped. They take less than 1 MiB.
const RANGES_MAX: usize = 16_384;

/// For the first ID of each range: the last ID, and the state of all its tasks.
#[derive(Debug, Default)]
pub(super) struct Forgotten(BTreeMap<u64, (u64, TaskState)>);

impl Forgotten {
    pub(super) fn state_of(&self, id: TaskId) -> Option<TaskState> {
        let (_, (last, state)) = self.0.range(..=id.get()).next_back()?;
        (id.get() <= *last).then_some(*state)
    }

    pub(super) fn add(&mut self, id: TaskId, state: TaskState) {
        let id = id.get();
        let after = self.0.get(&(id + 1)).filter(|(_, other)| *other == state);
        let last = after.map_or(id, |(last, _)| *last);
        if last > id {
            self.0.remove(&(id + 1));
        }
        match self.0.range_mut(..id).next_back() {
            Some((_, before)) if *before == (id - 1, state) => before.0 = last,
            _ => _ = self.0.insert(id, (last, state)),
        }
        if self.0.len() > RANGES_MAX {
            self.0.pop_first();
        }
    }
}

impl Encode for Forgotten {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Forgotten {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Decode::decode(input).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn ranges_say_what_a_plain_map_says(ends in proptest::collection::vec((1..40u64, proptest::bool::weighted(0.8)), 0..80)) {
            let (mut ranges, mut plain) = (Forgotten::default(), BTreeMap::new());
            for (id, has_succeeded) in ends {
                let state = if has_succeeded { TaskState::Succeeded } else { TaskState::Cancelled };
                plain.entry(id).or_insert_with(|| {
                    ranges.add(TaskId::new(id), state);
                    state
                });
            }
            for id in 0..42 {
                assert_eq!(ranges.state_of(TaskId::new(id)), plain.get(&id).copied());
            }
            let firsts = plain.iter().filter(|(id, state)| plain.get(&(*id - 1)) != Some(state));
            assert_eq!(ranges.0.len(), firsts.count());
        }
    }
}
