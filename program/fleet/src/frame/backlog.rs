//! The part of a stream that may still have to be written: for the first time, or again after a
//! lost connection.
//!
//! A *position* counts the items of a stream from its start. The reader reports the position that
//! it has reached. Items before that position are dropped, and a new connection continues there, so
//! the reader gets each item exactly once.

/// A buffer of stream items. The items are bytes, except in the model of the rules, where they are
/// frames.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Backlog<T> {
    items: Vec<T>,
    /// The position after the last of the `items`.
    end: u64,
    /// How many of the `items` the present connection has taken.
    written: usize,
    /// How many of the `items` the reader has confirmed. `None` if written items are not kept.
    confirmed: Option<usize>,
}

impl<T> Backlog<T> {
    pub(crate) fn new() -> Self {
        Self { items: Vec::new(), end: 0, written: 0, confirmed: None }
    }

    /// From now on, keeps written items until the reader confirms them.
    pub(crate) fn keep_until_confirmed(&mut self) {
        self.confirmed.get_or_insert(self.written);
    }

    pub(crate) fn keeps_items(&self) -> bool {
        self.confirmed.is_some()
    }

    pub(crate) fn append(&mut self, append: impl FnOnce(&mut Vec<T>)) {
        let before = self.items.len();
        append(&mut self.items);
        self.end += (self.items.len() - before) as u64;
    }

    /// Adds items that have no position. They must come before all others.
    pub(crate) fn append_preamble(&mut self, items: &[T])
    where
        T: Clone,
    {
        self.items.extend_from_slice(items);
    }

    pub(crate) fn unwritten(&self) -> &[T] {
        &self.items[self.written..]
    }

    /// The number of items that cannot be dropped yet.
    pub(crate) fn len(&self) -> usize {
        self.items.len() - self.confirmed.unwrap_or(self.written)
    }

    pub(crate) fn mark_written(&mut self, count: usize) {
        self.written += count;
        self.drop_unneeded();
    }

    /// Notes that the reader has reached `position`. A report that is outdated or impossible has no
    /// effect.
    pub(crate) fn confirm(&mut self, position: u64) {
        if let Some(index) = self.index_of(position).filter(|index| *index <= self.written) {
            self.confirmed = Some(index);
            self.drop_unneeded();
        }
    }

    /// Lets a new connection continue at the reader's `position`. Returns false if the items there
    /// are not kept.
    pub(crate) fn rewind(&mut self, position: u64) -> bool {
        let Some(index) = self.index_of(position) else { return false };
        self.written = index;
        self.confirm(position);
        true
    }

    fn index_of(&self, position: u64) -> Option<usize> {
        let after = usize::try_from(self.end.checked_sub(position)?).ok()?;
        self.items
            .len()
            .checked_sub(after)
            .filter(|index| self.confirmed.is_some_and(|it| it <= *index))
    }

    /// Drops the items that are no longer needed, but only once they are half of the buffer, so
    /// that each item is moved only about once.
    fn drop_unneeded(&mut self) {
        let unneeded = self.confirmed.unwrap_or(self.written);
        if 2 * unneeded >= self.items.len() {
            self.items.drain(..unneeded);
            self.written -= unneeded;
            self.confirmed = self.confirmed.map(|_| 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io::Read;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::{Decoder, FrameLimits, encode};
    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Send(usize),
        Write(usize),
        Read(u64),
        Confirm,
        Reconnect,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (0..40_usize).prop_map(Step::Send),
            (1..90_usize).prop_map(Step::Write),
            (1..90_u64).prop_map(Step::Read),
            Just(Step::Confirm),
            Just(Step::Reconnect),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn each_frame_arrives_once_wherever_connections_break(steps in vec(step(), 0..60)) {
            let mut backlog = Backlog::new();
            backlog.keep_until_confirmed();
            let mut wire = VecDeque::new();
            let mut decoder = Decoder::new(FrameLimits::OF_WORKER);
            let mut sent = Vec::new();
            let mut arrived = Vec::new();
            let ending = [Step::Write(usize::MAX), Step::Read(u64::MAX), Step::Read(u64::MAX), Step::Confirm];
            for step in steps.into_iter().chain(ending) {
                match step {
                    Step::Send(len) => {
                        backlog.append(|bytes| encode(bytes, &sent.len(), &vec![b'\n'; len]));
                        sent.push((sent.len(), len));
                    }
                    Step::Write(len) => {
                        let len = len.min(backlog.unwritten().len());
                        wire.extend(&backlog.unwritten()[..len]);
                        backlog.mark_written(len);
                    }
                    Step::Read(len) => {
                        decoder.fill(|room| (&mut wire).take(len).read(room)).unwrap();
                        while let Some((number, payload)) = decoder.frame::<usize>().unwrap() {
                            arrived.push((number, payload.len()));
                        }
                    }
                    Step::Confirm => backlog.confirm(decoder.position()),
                    Step::Reconnect => {
                        wire.clear();
                        let position = decoder.position();
                        decoder = Decoder::new(FrameLimits::OF_WORKER);
                        decoder.continue_at(position);
                        prop_assert!(backlog.rewind(position));
                    }
                }
            }
            prop_assert_eq!(arrived, sent);
            prop_assert_eq!(backlog.len(), 0);
        }
    }

    #[test]
    fn a_reader_cannot_confirm_unwritten_items_or_ask_for_dropped_ones() {
        let mut backlog = Backlog::new();
        backlog.keep_until_confirmed();
        backlog.append(|items| items.extend(0..10));
        backlog.mark_written(4);
        for position in [5, u64::MAX, 3, 1] {
            backlog.confirm(position);
        }
        assert_eq!(backlog.len(), 7);
        assert!(!backlog.rewind(2) && !backlog.rewind(11) && backlog.rewind(3));
        assert_eq!(backlog.unwritten(), [3, 4, 5, 6, 7, 8, 9]);
    }
}
