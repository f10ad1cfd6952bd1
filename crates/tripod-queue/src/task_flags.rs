//! Facts about a task that level 6 of the rules has added (see `Action::level`), as bits.

use tripod_scheduler::Priority;

use crate::codec::{Decode, DecodeError, Encode};

/// A set of the constants below.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TaskFlags(u8);

impl TaskFlags {
    /// The caller has chosen the default value of this option, so the value of a
    /// [function](crate::Function) does not replace it. Any other value shows by itself that it was
    /// chosen.
    pub(crate) const OWN_ATTEMPTS: Self = Self(1);
    pub(crate) const OWN_BACKOFF: Self = Self(2);
    pub(crate) const OWN_TIMEOUT: Self = Self(4);
    pub(crate) const OWN_PRIORITY: Self = Self(8);
    pub(crate) const OWN_DELAY: Self = Self(16);
    /// The due time is the end of a delay, a sleep or a backoff, and not a date.
    pub(crate) const DELAYED: Self = Self(32);
    /// The worker has leased the task, and has yet to say that it begins.
    pub(crate) const TENTATIVE: Self = Self(64);
    /// An outage of the queue has stopped the timeout of the present attempt. From level 8 on.
    pub(crate) const OUTAGE: Self = Self(128);

    pub(crate) const fn has(self, mark: Self) -> bool {
        self.0 & mark.0 != 0
    }

    pub(crate) const fn set(&mut self, mark: Self, is_set: bool) {
        self.0 = if is_set { self.0 | mark.0 } else { self.0 & !mark.0 };
    }
}

impl Encode for TaskFlags {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for TaskFlags {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        u8::decode(input).map(Self)
    }
}

/// The byte before a priority that is followed by fields of level 6. No priority has this number.
const EXTENDED: u8 = 0x80;

/// Writes the priority of a task, and its fields of level 6 unless they have their defaults. So
/// earlier versions can read a task without such fields.
pub(crate) fn encode_extended<T: Encode + Default + PartialEq>(
    priority: Priority,
    extension: &T,
    out: &mut Vec<u8>,
) {
    let is_extended = *extension != T::default();
    out.extend(is_extended.then_some(EXTENDED));
    priority.encode(out);
    if is_extended {
        extension.encode(out);
    }
}

pub(crate) fn decode_extended<T: Decode + Default + PartialEq>(
    input: &mut &[u8],
) -> Result<(Priority, T), DecodeError> {
    let Some(rest) = input.strip_prefix(&[EXTENDED]) else {
        return Ok((Priority::decode(input)?, T::default()));
    };
    *input = rest;
    let read = Some(<(Priority, T)>::decode(input)?).filter(|(_, it)| *it != T::default());
    read.ok_or(DecodeError::Invalid("task"))
}
