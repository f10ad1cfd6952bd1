//! Converts a list in UTF-16, as PowerShell and Excel's "Unicode text" write it, to UTF-8 while it
//! is read.

use std::collections::VecDeque;
use std::io::{self, BufRead, ErrorKind, Read};

/// Makes a code unit from its two bytes.
pub(super) type ByteOrder = fn([u8; 2]) -> u16;

/// The byte order of a list that begins with `start`, if that is a byte-order mark of UTF-16.
pub(super) fn byte_order(start: &[u8]) -> Option<ByteOrder> {
    match start {
        [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

pub(super) struct Utf16Reader<R> {
    reader: R,
    order: ByteOrder,
    /// The bytes of a character whose end has not arrived yet.
    incomplete: Vec<u8>,
    converted: VecDeque<u8>,
}

impl<R: BufRead> Utf16Reader<R> {
    pub(super) fn new(reader: R, order: ByteOrder) -> Self {
        Self { reader, order, incomplete: Vec::new(), converted: VecDeque::new() }
    }

    /// Converts the bytes that have arrived. Returns false at the end of the list.
    fn convert(&mut self) -> io::Result<bool> {
        let damaged = || io::Error::new(ErrorKind::InvalidData, "the list is damaged UTF-16");
        let arrived = self.reader.fill_buf()?;
        let len = arrived.len();
        if len == 0 {
            return if self.incomplete.is_empty() { Ok(false) } else { Err(damaged()) };
        }
        self.incomplete.extend_from_slice(arrived);
        self.reader.consume(len);
        let mut units =
            Vec::from_iter(self.incomplete.as_chunks().0.iter().copied().map(self.order));
        units.pop_if(|last| (0xd800..0xdc00).contains(last));
        self.converted.extend(String::from_utf16(&units).map_err(|_| damaged())?.bytes());
        self.incomplete.drain(..2 * units.len());
        Ok(true)
    }
}

impl<R: BufRead> Read for Utf16Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.converted.is_empty() && self.convert()? {}
        self.converted.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], capacity: usize) -> io::Result<String> {
        let reader = io::BufReader::with_capacity(capacity, bytes);
        io::read_to_string(Utf16Reader::new(reader, byte_order(bytes).unwrap()))
    }

    #[test]
    fn a_character_may_arrive_in_pieces_but_must_end() {
        let text = "\u{feff}a\u{e9}\u{1f600}\n\u{1f600}";
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes = Vec::from_iter(text.encode_utf16().flat_map(order));
            (1..8).for_each(|capacity| assert_eq!(read(&bytes, capacity).unwrap(), text));
            (1..4).for_each(|cut| assert!(read(&bytes[..bytes.len() - cut], 3).is_err()));
        }
    }
}
