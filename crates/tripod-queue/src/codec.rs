//! Encodes commands and tasks as bytes: numbers as varints, everything else preceded by its length.
//!
//! A type lists its fields once, in [`record!`] or [`variants!`], which generate both directions.
//! Fields are written in that order and without names, so changing one requires a new format
//! version (`docs/formats.md`). A new variant with a new number does not.
//!
//! A varint is never longer than needed. A `u8`, a `bool` and the number of a variant take one
//! byte. An `Option` is a `bool`, followed by the value if there is one. Priorities count from 0
//! for the lowest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tripod_encoding::varint::{self, VarintError};
use tripod_scheduler::Priority;

use crate::time::Timestamp;

/// Why bytes could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input ends too early.
    #[error("is truncated")]
    Short,
    /// A value that the encoder never writes.
    #[error("contains an invalid {0}")]
    Invalid(&'static str),
    /// There are bytes after the last value.
    #[error("has trailing bytes")]
    Long,
}

pub(crate) trait Encode {
    fn encode(&self, out: &mut Vec<u8>);
}

pub(crate) trait Decode: Sized {
    /// Decodes a value from the front of `input`.
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError>;

    /// Decodes a value that must take all of `bytes`.
    fn decode_all(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let value = Self::decode(&mut bytes)?;
        if bytes.is_empty() { Ok(value) } else { Err(DecodeError::Long) }
    }
}

/// Encodes and decodes a struct, field by field. A field after `without` is left out, and is
/// decoded as its default.
macro_rules! record {
    ($type:ident { $($field:ident),* $(,)? } $(without $omitted:ident)?) => {
        impl $crate::codec::Encode for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                $(self.$field.encode(out);)*
            }
        }
        impl $crate::codec::Decode for $type {
            fn decode(input: &mut &[u8]) -> Result<Self, $crate::codec::DecodeError> {
                Ok(Self { $($field: $crate::codec::Decode::decode(input)?,)* $($omitted: Default::default())? })
            }
        }
    };
}

/// Encodes an enum as the number of its variant, followed by the fields.
pub(crate) trait Variants: Sized {
    fn encode_variant(&self, out: &mut Vec<u8>);
    fn decode_variant(input: &mut &[u8]) -> Result<Self, DecodeError>;
}

/// Encodes and decodes an enum as its [`Variants`].
///
/// With `only`, the type implements `Encode` and `Decode` itself. It may then have a variant
/// without a number, which is written as the value `inside` it.
macro_rules! variants {
    ($type:ident $numbers:tt) => {
        $crate::codec::variants!(only $type $numbers);
        impl $crate::codec::Encode for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                $crate::codec::Variants::encode_variant(self, out);
            }
        }
        impl $crate::codec::Decode for $type {
            fn decode(input: &mut &[u8]) -> Result<Self, $crate::codec::DecodeError> {
                $crate::codec::Variants::decode_variant(input)
            }
        }
    };
    (
        only $type:ident { $($tag:literal => $variant:ident { $($field:ident),* }),* $(,)? }
        $(inside $wrapper:ident)?
    ) => {
        impl $crate::codec::Variants for $type {
            fn encode_variant(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant { $($field),* } => {
                        out.push($tag);
                        $($crate::codec::Encode::encode($field, out);)*
                    })*
                    $(Self::$wrapper(inner) => inner.encode_variant(out),)?
                }
            }

            fn decode_variant(input: &mut &[u8]) -> Result<Self, $crate::codec::DecodeError> {
                Ok(match <u8 as $crate::codec::Decode>::decode(input)? {
                    $($tag => Self::$variant { $($field: $crate::codec::Decode::decode(input)?),* },)*
                    _ => return Err($crate::codec::DecodeError::Invalid(stringify!($type))),
                })
            }
        }
    };
}

pub(crate) use {record, variants};

/// Takes `len` bytes from the front.
fn take<'a>(input: &mut &'a [u8], len: usize) -> Result<&'a [u8], DecodeError> {
    let (taken, rest) = input.split_at_checked(len).ok_or(DecodeError::Short)?;
    *input = rest;
    Ok(taken)
}

fn take_len(input: &mut &[u8]) -> Result<usize, DecodeError> {
    let len = usize::try_from(u64::decode(input)?).map_err(|_| DecodeError::Short)?;
    // Each item takes at least one byte, so a false length cannot cause a large allocation.
    if len > input.len() { Err(DecodeError::Short) } else { Ok(len) }
}

impl Encode for u8 {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }
}

impl Decode for u8 {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(take(input, 1)?[0])
    }
}

impl Encode for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
}

impl Decode for bool {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Invalid("boolean")),
        }
    }
}

impl Encode for u64 {
    fn encode(&self, out: &mut Vec<u8>) {
        varint::put(out, *self);
    }
}

impl Decode for u64 {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let before = *input;
        let value = varint::take(input).map_err(|error| match error {
            VarintError::Truncated => DecodeError::Short,
            VarintError::Overflow => DecodeError::Invalid("number"),
        })?;
        match before[..before.len() - input.len()] {
            // A last byte of zero would be a second encoding of the same number.
            [_, .., 0] => Err(DecodeError::Invalid("number")),
            _ => Ok(value),
        }
    }
}

impl Encode for u32 {
    fn encode(&self, out: &mut Vec<u8>) {
        u64::from(*self).encode(out);
    }
}

impl Decode for u32 {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Self::try_from(u64::decode(input)?).map_err(|_| DecodeError::Invalid("32-bit number"))
    }
}

impl Encode for Timestamp {
    fn encode(&self, out: &mut Vec<u8>) {
        self.as_ms().encode(out);
    }
}

impl Decode for Timestamp {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        u64::decode(input).map(Self::from_ms)
    }
}

/// The byte that stands for a priority in files. These bytes must not change, even if a priority is
/// added between two others.
fn priority_byte(priority: Priority) -> u8 {
    match priority {
        Priority::Low => 0,
        Priority::Normal => 1,
        Priority::High => 2,
        Priority::Critical => 3,
        Priority::Emergency => 4,
    }
}

impl Encode for Priority {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(priority_byte(*self));
    }
}

impl Decode for Priority {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let byte = u8::decode(input)?;
        let found = Self::ALL.into_iter().find(|priority| priority_byte(*priority) == byte);
        found.ok_or(DecodeError::Invalid("priority"))
    }
}

impl Encode for Arc<[u8]> {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.len() as u64).encode(out);
        out.extend_from_slice(self);
    }
}

impl Decode for Arc<[u8]> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let len = take_len(input)?;
        Ok(take(input, len)?.into())
    }
}

impl Encode for Arc<str> {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.len() as u64).encode(out);
        out.extend_from_slice(self.as_bytes());
    }
}

impl Decode for Arc<str> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let len = take_len(input)?;
        let text = std::str::from_utf8(take(input, len)?);
        text.map(Self::from).map_err(|_| DecodeError::Invalid("text"))
    }
}

impl<T: Encode> Encode for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_some()));
        if let Some(value) = self {
            value.encode(out);
        }
    }
}

impl<T: Decode> Decode for Option<T> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        bool::decode(input)?.then(|| T::decode(input)).transpose()
    }
}

impl<T: Encode> Encode for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        T::encode(self, out);
    }
}

impl<T: Decode> Decode for Box<T> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        T::decode(input).map(Self::new)
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.len() as u64).encode(out);
        self.iter().for_each(|item| item.encode(out));
    }
}

impl<T: Decode> Decode for Vec<T> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let len = take_len(input)?;
        // Grows with the decoded items, so a false length costs no more memory than the input.
        let mut items = Self::with_capacity(len.min(1024));
        for _ in 0..len {
            items.push(T::decode(input)?);
        }
        Ok(items)
    }
}

impl<T: Encode> Encode for BTreeSet<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.len() as u64).encode(out);
        self.iter().for_each(|item| item.encode(out));
    }
}

impl<T: Decode + Ord> Decode for BTreeSet<T> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Vec::decode(input).map(Self::from_iter)
    }
}

impl<K: Encode, V: Encode> Encode for BTreeMap<K, V> {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.len() as u64).encode(out);
        for (key, value) in self {
            key.encode(out);
            value.encode(out);
        }
    }
}

impl<K: Decode + Ord, V: Decode> Decode for BTreeMap<K, V> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Vec::decode(input).map(Self::from_iter)
    }
}

impl<A: Encode, B: Encode> Encode for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }
}

impl<A: Decode, B: Decode> Decode for (A, B) {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes_of(value: &impl Encode) -> Vec<u8> {
        let mut out = Vec::new();
        value.encode(&mut out);
        out
    }

    proptest! {
        #[test]
        fn numbers_and_texts_come_back(number: u64, text: String, list: Vec<(u32, bool)>) {
            prop_assert_eq!(u64::decode_all(&bytes_of(&number)), Ok(number));
            let text: Arc<str> = text.into();
            prop_assert_eq!(Arc::<str>::decode_all(&bytes_of(&text)), Ok(text));
            prop_assert_eq!(Vec::decode_all(&bytes_of(&list)), Ok(list));
        }

        #[test]
        fn there_is_one_way_to_write_a_number(bytes: Vec<u8>) {
            if let Ok(number) = u64::decode_all(&bytes) {
                prop_assert_eq!(bytes_of(&number), bytes);
            }
        }
    }

    #[test]
    fn priorities_and_states_have_the_bytes_of_the_format() {
        let priorities = Priority::ALL.map(|priority| bytes_of(&priority));
        assert_eq!(priorities.concat(), [0, 1, 2, 3, 4], "low to emergency");
        let states = crate::TaskState::ALL.map(|state| bytes_of(&state));
        assert_eq!(states.concat(), [0, 1, 2, 3, 4, 5, 6], "blocked to cancelled");
        assert!(Priority::decode_all(&[5]).is_err() && crate::TaskState::decode_all(&[7]).is_err());
    }

    #[test]
    fn a_length_that_lies_is_refused() {
        for len in [2, 1 << 20, u64::MAX] {
            let bytes = [bytes_of(&len), vec![b'a']].concat();
            assert_eq!(Arc::<str>::decode_all(&bytes), Err(DecodeError::Short), "{len}");
            assert_eq!(Vec::<u8>::decode_all(&bytes), Err(DecodeError::Short), "{len}");
        }
    }

    #[test]
    fn what_is_left_over_is_an_error() {
        assert_eq!(bool::decode_all(&[1, 0]), Err(DecodeError::Long));
        assert_eq!(bool::decode_all(&[2]), Err(DecodeError::Invalid("boolean")));
    }
}
