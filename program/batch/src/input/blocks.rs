//! `--pipe`: divides standard input or a file into blocks of whole records, one for each command.
//!
//! `tripod parallel` has a splitter of its own, because it must cut exactly where GNU parallel
//! does. This splitter cannot change either, because a resumed run recognises its blocks by their
//! positions.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::num::NonZeroUsize;
use std::sync::Arc;

use flate2::Crc;
use tripod_os::files;
use tripod_runner::slots::{Slot, Slots};

use super::Argument;

/// How the input is divided.
#[derive(Debug, Clone)]
pub struct RecordFormat {
    /// A block has as many whole records as fit into this size, and at least one.
    pub block_bytes: usize,
    /// If set, a block has this many records, whatever their length.
    pub count: Option<usize>,
    /// The text at the end of a record.
    pub end: Vec<u8>,
    /// The text that a record must begin with. If it is empty, a record may begin with anything.
    pub start: Vec<u8>,
    /// Whether the first record is the header of all blocks.
    pub has_header: bool,
}

/// The standard input of a command.
#[derive(Debug)]
pub struct Block {
    /// The data, in a file without a path, so that it does not count towards the memory of this
    /// process.
    file: File,
    /// When the block is dropped, this permit lets the reader make another block.
    _permit: Slot,
}

impl Block {
    /// Opens the block again, so that each attempt reads it from the beginning.
    pub fn reader(&self) -> io::Result<File> {
        files::reopen(&self.file)
    }
}

/// Reads blocks.
#[derive(Debug)]
pub(super) struct BlockReader<R> {
    input: R,
    records: RecordFormat,
    /// The bytes that were read after the last block.
    rest: Vec<u8>,
    /// The record that each block begins with.
    header: Vec<u8>,
    is_over: bool,
    /// Where the next block begins.
    position: u64,
    permits: Slots,
    blocks_max: NonZeroUsize,
}

impl<R: Read> BlockReader<R> {
    /// `blocks_max` limits the blocks that wait for commands or are read by them.
    pub(super) fn new(input: R, records: RecordFormat, blocks_max: NonZeroUsize) -> Self {
        let (rest, header, permits) = Default::default();
        Self { input, records, rest, header, is_over: false, position: 0, permits, blocks_max }
    }

    /// The next block. Its name has its position and a checksum, by which a resumed run recognises
    /// it.
    pub(super) fn next(&mut self) -> io::Result<Option<Argument>> {
        let permit = self.permits.wait_for_one_of(self.blocks_max);
        let mut block = Block { file: files::nameless()?, _permit: permit };
        if std::mem::take(&mut self.records.has_header) {
            self.read_header()?;
        }
        let len = self.read_block(self.records.count)?;
        if len == 0 {
            return Ok(None);
        }
        let bytes = &self.rest[..len];
        block.file.write_all(&self.header)?;
        block.file.write_all(bytes)?;
        block.file.rewind()?;
        let mut checksum = Crc::new();
        checksum.update(bytes);
        let start = self.position;
        let end = self.position + len as u64;
        let name = format!("bytes {start} to {end} ({:08x})", checksum.sum());
        self.rest.drain(..len);
        self.position = end;
        Ok(Some(Argument {
            values: OsString::from(name).into(),
            size_bytes: Some((self.header.len() + len) as u64),
            stdin: Some(Arc::new(block)),
            header_checksum: (!self.header.is_empty()).then(|| crc32c::crc32c(&self.header)),
            ..Argument::default()
        }))
    }

    fn read_header(&mut self) -> io::Result<()> {
        let len = self.read_block(Some(1))?;
        self.header = self.rest.drain(..len).collect();
        self.position += len as u64;
        Ok(())
    }

    /// Reads until `rest` holds a whole block, and returns the length of the block; 0 at the end of
    /// the input. If `count` is set, the block has that many records.
    fn read_block(&mut self, count: Option<usize>) -> io::Result<usize> {
        let mut wanted = if count.is_some() { 1 << 16 } else { self.records.block_bytes };
        let mut searched = 0;
        let mut found = 0;
        loop {
            if !self.is_over && self.rest.len() < wanted {
                let missing = (wanted - self.rest.len()) as u64;
                let len = self.input.by_ref().take(missing).read_to_end(&mut self.rest)?;
                self.is_over = (len as u64) < missing;
            }
            let end = match count {
                Some(count) => self.nth_end(count, &mut searched, &mut found),
                None => self.last_end(),
            };
            match end {
                Some(end) => return Ok(end),
                None if self.is_over => return Ok(self.rest.len()),
                None => wanted = self.rest.len().saturating_mul(2),
            }
        }
    }

    /// The end of the last record that fits into a block, or of the first record if none does. The
    /// rest of the input is one block if it fits.
    fn last_end(&self) -> Option<usize> {
        let len = self.rest.len();
        let block_bytes = self.records.block_bytes;
        if self.is_over && len <= block_bytes {
            return Some(len);
        }
        let fitting = (1..=len.min(block_bytes)).rev().find(|end| self.is_end(*end));
        fitting.or_else(|| (block_bytes + 1..=len).find(|end| self.is_end(*end)))
    }

    /// Finds the end of record number `count`. `searched` and `found` are the bytes and the records
    /// that earlier calls have already passed.
    fn nth_end(&self, count: usize, searched: &mut usize, found: &mut usize) -> Option<usize> {
        // Stop before the end of the buffer, where the beginning of the next record is not yet
        // known.
        while *searched + 1 + self.records.start.len() <= self.rest.len() {
            *searched += 1;
            if self.is_end(*searched) {
                *found += 1;
                if *found == count {
                    return Some(*searched);
                }
            }
        }
        None
    }

    /// Whether a record ends before `position`, and another one begins there.
    fn is_end(&self, position: usize) -> bool {
        let RecordFormat { end, start, .. } = &self.records;
        self.rest[..position].ends_with(end) && self.rest[position..].starts_with(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blocks(text: &str, records: RecordFormat) -> Vec<String> {
        let mut reader = BlockReader::new(text.as_bytes(), records, NonZeroUsize::MIN);
        let next = || reader.next().unwrap()?.stdin;
        let read = |block: Arc<Block>| io::read_to_string(block.reader().unwrap());
        std::iter::from_fn(next).map(|block| read(block).unwrap()).collect()
    }

    fn records(block_bytes: usize, count: Option<usize>) -> RecordFormat {
        RecordFormat { block_bytes, count, end: b"\n".into(), start: vec![], has_header: false }
    }

    #[test]
    fn a_block_has_as_many_whole_lines_as_fit() {
        let text = "1\n22\n333\n4444\n55555\n6";
        assert_eq!(blocks(text, records(6, None)), ["1\n22\n", "333\n", "4444\n", "55555\n", "6"]);
        assert_eq!(blocks(text, records(2, None)).concat(), text, "a long line is whole");
        assert_eq!(blocks(text, records(100, None)), [text]);
        assert_eq!(blocks("", records(100, None)), [""; 0]);
    }

    #[test]
    fn a_block_has_so_many_records() {
        assert_eq!(blocks("1\n2\n3\n4\n5\n", records(1, Some(2))), ["1\n2\n", "3\n4\n", "5\n"]);
        let long = format!("{}\n", "x".repeat(100_000)).repeat(3);
        assert_eq!(blocks(&long, records(1, Some(2))).len(), 2);
    }

    #[test]
    fn each_block_has_the_header() {
        let table = RecordFormat { has_header: true, ..records(4, None) };
        assert_eq!(blocks("id\n1\n2\n3\n", table.clone()), ["id\n1\n2\n", "id\n3\n"]);
        assert_eq!(blocks("id\n", table), [""; 0]);
    }

    #[test]
    fn records_can_begin_with_a_text() {
        let fasta = RecordFormat { end: Vec::new(), start: b">".to_vec(), ..records(8, None) };
        assert_eq!(blocks(">a\nAC\nGT\n>b\nA\n>c\n", fasta), [">a\nAC\nGT\n", ">b\nA\n", ">c\n"]);
        let both = RecordFormat { start: b">".to_vec(), ..records(1, Some(1)) };
        assert_eq!(blocks(">a\nA>C\n>b\nA\n", both), [">a\nA>C\n", ">b\nA\n"]);
    }

    #[test]
    fn a_block_has_the_same_name_each_time_and_another_if_it_has_changed() {
        let name = |text: &str| {
            let mut reader = BlockReader::new(text.as_bytes(), records(9, None), NonZeroUsize::MIN);
            reader.next().unwrap().unwrap().values.text().into_owned()
        };
        assert_eq!(name("abc"), name("abc"));
        assert_ne!(name("abc"), name("abd"));
    }
}
