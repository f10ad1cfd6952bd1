//! Writes and reads variable-length integers, and the bytes between them.
//!
//! Reading never goes past the end. No length is trusted: compare it with [`ByteReader::left`]
//! before allocating memory.

pub(crate) use tripod_encoding::varint::put;
use tripod_encoding::varint::{self, VarintError, unzigzag, zigzag};

use super::CodecError;

/// Appends a signed number; small absolute values take few bytes.
pub(crate) fn put_signed(out: &mut Vec<u8>, number: i64) {
    put(out, zigzag(number));
}

/// Reads bytes from the front.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ByteReader<'a> {
    bytes: &'a [u8],
}

impl<'a> ByteReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// The number of remaining bytes.
    pub(crate) fn left(&self) -> usize {
        self.bytes.len()
    }

    /// The remaining bytes.
    pub(crate) fn rest(self) -> &'a [u8] {
        self.bytes
    }

    /// Fails unless all bytes were read.
    pub(crate) fn end(self) -> Result<(), CodecError> {
        if self.bytes.is_empty() { Ok(()) } else { Err(CodecError::Malformed("trailing bytes")) }
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Result<&'a [u8], CodecError> {
        let (front, rest) = self.bytes.split_at_checked(count).ok_or(CodecError::Short)?;
        self.bytes = rest;
        Ok(front)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        let (front, rest) = self.bytes.split_first_chunk::<N>().ok_or(CodecError::Short)?;
        self.bytes = rest;
        Ok(*front)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, CodecError> {
        Ok(self.array::<1>()?[0])
    }

    pub(crate) fn varint(&mut self) -> Result<u64, CodecError> {
        varint::take(&mut self.bytes).map_err(|error| match error {
            VarintError::Truncated => CodecError::Short,
            VarintError::Overflow => CodecError::Malformed("a number of more than 64 bits"),
        })
    }

    pub(crate) fn signed(&mut self) -> Result<i64, CodecError> {
        self.varint().map(unzigzag)
    }

    /// Reads a number of items, each of which takes at least `bytes_each` of the remaining bytes.
    pub(crate) fn count(&mut self, bytes_each: usize) -> Result<usize, CodecError> {
        let count = usize::try_from(self.varint()?).map_err(|_| CodecError::Short)?;
        if count > self.left() / bytes_each.max(1) { Err(CodecError::Short) } else { Ok(count) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back_and_overlong_ones_are_refused() {
        let mut out = Vec::new();
        for number in [0, 1, 127, 128, 1 << 35, u64::MAX] {
            out.clear();
            put(&mut out, number);
            let mut reader = ByteReader::new(&out);
            assert_eq!(reader.varint(), Ok(number));
            assert_eq!(reader.end(), Ok(()));
        }
        for number in [0, -1, 1, -64, 63, i64::MIN, i64::MAX] {
            out.clear();
            put_signed(&mut out, number);
            assert_eq!(ByteReader::new(&out).signed(), Ok(number));
        }
        assert_eq!(ByteReader::new(&[0x80]).varint(), Err(CodecError::Short));
        let overlong = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02];
        assert!(ByteReader::new(&overlong).varint().is_err());
    }

    #[test]
    fn a_count_beyond_the_bytes_that_are_there_is_refused() {
        let mut out = Vec::new();
        put(&mut out, u64::from(u32::MAX));
        assert_eq!(ByteReader::new(&out).count(1), Err(CodecError::Short));
    }
}
