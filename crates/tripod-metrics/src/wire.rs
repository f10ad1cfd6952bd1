//! Writes the protocol buffers wire format. Only a dozen messages are needed, which does not
//! justify a code generator.
//!
//! Numbers are written even if they have the default value, so that parsers of both syntax versions
//! see them as present. Repeated numbers are packed, which every parser accepts.
#![cfg_attr(
    not(all(feature = "http", feature = "otlp", feature = "remote-write")),
    allow(dead_code, reason = "each protocol needs only some types of fields")
)]

use std::time::{SystemTime, UNIX_EPOCH};

use tripod_encoding::varint::{self, zigzag};

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;

/// Appends the fields of a message.
#[derive(Debug)]
pub(crate) struct MessageWriter<'a> {
    out: &'a mut Vec<u8>,
}

impl MessageWriter<'_> {
    fn tag(&mut self, field: u32, wire_type: u64) {
        varint::put(self.out, u64::from(field) << 3 | wire_type);
    }

    /// Writes a `uint32`, a `uint64`, an enum, or an `int64` that is not negative.
    pub(crate) fn uint(&mut self, field: u32, value: u64) {
        self.tag(field, VARINT);
        varint::put(self.out, value);
    }

    /// Writes an `int32` or `int64`.
    pub(crate) fn int(&mut self, field: u32, value: i64) {
        self.uint(field, value as u64);
    }

    /// Writes a `sint32` or `sint64`.
    pub(crate) fn sint(&mut self, field: u32, value: i64) {
        self.uint(field, zigzag(value));
    }

    pub(crate) fn double(&mut self, field: u32, value: f64) {
        self.fixed64(field, value.to_bits());
    }

    /// Writes a `fixed64`, or the bits of an `sfixed64`.
    pub(crate) fn fixed64(&mut self, field: u32, value: u64) {
        self.tag(field, FIXED64);
        self.out.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn text(&mut self, field: u32, value: &str) {
        self.bytes(field, value.as_bytes());
    }

    pub(crate) fn bytes(&mut self, field: u32, value: &[u8]) {
        self.tag(field, LENGTH_DELIMITED);
        varint::put(self.out, value.len() as u64);
        self.out.extend_from_slice(value);
    }

    /// Appends fields that were encoded separately.
    #[cfg(feature = "remote-write")]
    pub(crate) fn fields(&mut self, fields: &[u8]) {
        self.out.extend_from_slice(fields);
    }

    /// Writes a nested message.
    pub(crate) fn message(&mut self, field: u32, write: impl FnOnce(&mut MessageWriter<'_>)) {
        self.tag(field, LENGTH_DELIMITED);
        put_delimited(self.out, write);
    }

    /// Writes a repeated `sint32` or `sint64` field. Writes nothing if `values` is empty.
    pub(crate) fn packed_sint(&mut self, field: u32, values: &[i64]) {
        self.packed(field, values, |out, value| varint::put(out, zigzag(*value)));
    }

    /// Writes a packed repeated field, such as of `double` or `fixed64`. `put` encodes one value.
    pub(crate) fn packed<T>(&mut self, field: u32, values: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
        if !values.is_empty() {
            self.message(field, |message| values.iter().for_each(|value| put(message.out, value)));
        }
    }

    /// Writes a `google.protobuf.Timestamp`.
    pub(crate) fn timestamp(&mut self, field: u32, time: SystemTime) {
        let nanos = unix_nanos(time);
        self.message(field, |message| {
            message.int(1, nanos.div_euclid(1_000_000_000));
            message.int(2, nanos.rem_euclid(1_000_000_000));
        });
    }
}

/// Appends the fields of a message without its length, as for a request body.
#[cfg(any(test, feature = "otlp", feature = "remote-write"))]
pub(crate) fn put(out: &mut Vec<u8>, write: impl FnOnce(&mut MessageWriter<'_>)) {
    write(&mut MessageWriter { out });
}

/// Appends a message preceded by its length.
pub(crate) fn put_delimited(out: &mut Vec<u8>, write: impl FnOnce(&mut MessageWriter<'_>)) {
    // Most messages are shorter than 128 bytes, so one byte is reserved for the length.
    let start = out.len();
    out.push(0);
    write(&mut MessageWriter { out });
    let length = out.len() - start - 1;
    if length < 0x80 {
        out[start] = length as u8;
    } else {
        widen_length(out, start, length);
    }
}

/// Writes a length of several bytes at `start`, where only one byte was reserved.
fn widen_length(out: &mut Vec<u8>, start: usize, length: usize) {
    let mut encoded = Vec::with_capacity(5);
    varint::put(&mut encoded, length as u64);
    out.splice(start..=start, encoded);
}

/// Nanoseconds since 1970, negative before; saturates outside of the years 1677 to 2262.
pub(crate) fn unix_nanos(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => i64::try_from(since.as_nanos()).unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_nanos()).map_or(i64::MIN, |nanos| -nanos),
    }
}

/// Milliseconds since 1970, rounded down.
pub(crate) fn unix_ms(time: SystemTime) -> i64 {
    unix_nanos(time).div_euclid(1_000_000)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_nested_message_longer_than_127_bytes_keeps_its_length() {
        let mut out = Vec::new();
        put_delimited(&mut out, |message| {
            message.message(1, |inner| inner.text(2, &"x".repeat(200)))
        });
        assert_eq!(out[..8], [0xce, 1, 0x0a, 0xcb, 1, 0x12, 0xc8, 1]);
        assert_eq!(out.len(), 8 + 200);
    }

    #[test]
    #[cfg_attr(windows, ignore = "its clock counts in steps of 100 ns")]
    fn times_before_1970_round_down() {
        let time = UNIX_EPOCH - Duration::from_nanos(1_500_000);
        assert_eq!((unix_nanos(time), unix_ms(time)), (-1_500_000, -2));
        let mut out = Vec::new();
        put(&mut out, |message| message.timestamp(1, UNIX_EPOCH + Duration::new(3, 5)));
        assert_eq!(out, [0x0a, 4, 8, 3, 16, 5]);
    }
}
