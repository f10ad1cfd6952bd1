//! `--pipe` and `--pipe-part` of `tripod parallel`: divides the input into blocks where GNU
//! parallel does.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use memchr::memmem;
use regex::bytes::Regex;

use super::batches::RowGrouping;
use super::error::ParallelError;
use super::notation::{regex, unescape_separator};
use crate::getopt::GivenOptions;

/// How much of a file is searched at a time for the end of a record.
const WINDOW_BYTES: usize = 128 << 10;

/// The options that define records and the header.
#[derive(Debug, Clone)]
pub(super) struct RecordRules {
    boundary: Boundary,
    /// The patterns for the separators that `--rrs` removes: between records, at the start of a
    /// block, and at its end.
    removed: Vec<Regex>,
    header: Option<Regex>,
    skips_first_line: bool,
}

/// The end of a record, followed by the start of the next.
#[derive(Debug, Clone)]
enum Boundary {
    Text {
        both: Vec<u8>,
        end_len: usize,
    },
    /// A boundary that is given by regular expressions. In `next` and `last`, the first group ends
    /// where the record ends.
    Pattern {
        next: Regex,
        last: Regex,
        start: Regex,
    },
}

/// Reads blocks from a stream.
#[derive(Debug)]
pub(super) struct BlockSplitter<R> {
    input: BufReader<R>,
    records: RecordRules,
    grouping: RowGrouping,
    block_bytes: usize,
    blank_lines: Option<Regex>,
    /// The header of the input; `None` until it is read.
    header: Option<Vec<u8>>,
    buffer: Vec<u8>,
    ready: VecDeque<Vec<u8>>,
    is_over: bool,
}

impl RecordRules {
    pub(super) fn from_options(given: &GivenOptions) -> Result<Self, ParallelError> {
        let start = given.value("recstart").unwrap_or_default();
        let end = given.value("recend").unwrap_or(if given.has("recstart") { b"" } else { b"\n" });
        let is_pattern = given.has("regexp") && !(start.is_empty() && end.is_empty());
        let [start_pattern, end_pattern] = [start, end].map(|text| {
            if is_pattern {
                [b"(?m:", text, b")"].concat()
            } else {
                unescape_separator(text)
                    .iter()
                    .flat_map(|b| format!("\\x{b:02x}").into_bytes())
                    .collect()
            }
        });
        let s = &start_pattern[..];
        let e = &end_pattern[..];
        let compile = |parts: &[&[u8]]| regex(&parts.concat());
        let boundary = if is_pattern {
            let next = compile(&[b"(", e, b")", s])?;
            let last = compile(&[br"\A((?s:.)*", e, b")", s])?;
            Boundary::Pattern { next, last, start: compile(&[br"\A", s])? }
        } else {
            let end = unescape_separator(end);
            Boundary::Text { end_len: end.len(), both: [end, unescape_separator(start)].concat() }
        };
        let removed = [&[e, s][..], &[br"\A", s], &[e, br"(?<newline>\n?)\z"]];
        let removed = removed.into_iter().filter(|_| given.has("remove-rec-sep")).map(compile);
        let header =
            given.value("header").filter(|header| *header != b"0").map(|header| match header {
                b":" => compile(&[br"\A.*\n"]),
                lines if lines.iter().all(u8::is_ascii_digit) => {
                    compile(&[br"\A(?:.*\n){", lines, b"}"])
                }
                pattern => compile(&[br"\A(?:", pattern, b")"]),
            });
        Ok(Self {
            boundary,
            removed: removed.collect::<Result<_, _>>()?,
            header: header.transpose()?,
            skips_first_line: given.has("skip-first-line"),
        })
    }

    /// Removes the record separators from `block`, for `--rrs`.
    pub(super) fn without_separators(&self, block: Vec<u8>) -> Vec<u8> {
        let remove =
            |block: Vec<u8>, pattern: &Regex| pattern.replace_all(&block, b"$newline").into_owned();
        self.removed.iter().fold(block, remove)
    }

    /// The header of `file`, and its parts, each a little longer than `block_bytes`.
    ///
    /// # Errors
    /// If the file cannot seek, as a pipe cannot.
    pub(super) fn parts(
        &self,
        mut file: &File,
        block_bytes: u64,
    ) -> io::Result<(Vec<u8>, Vec<Range<u64>>)> {
        let len = file.seek(SeekFrom::End(0))?;
        file.rewind()?;
        let mut input = BufReader::new(file);
        let mut buffer = Vec::new();
        let header = self.read_header(&mut input, &mut buffer, WINDOW_BYTES)?;
        let mut start = input.stream_position()? - buffer.len() as u64;
        let mut parts = Vec::new();
        while start < len {
            let end = self.end_after(file, start.saturating_add(block_bytes), len)?;
            parts.push(start..end);
            start = end;
        }
        Ok((header, parts))
    }

    fn end_after(&self, file: &File, from: u64, len: u64) -> io::Result<u64> {
        let mut window = Vec::new();
        while from.saturating_add(window.len() as u64) < len {
            let read = window.len();
            window.resize((len - from).min((2 * read).max(WINDOW_BYTES) as u64) as usize, 0);
            file.read_exact_at(&mut window[read..], from + read as u64)?;
            let end = match &self.boundary {
                Boundary::Text { both, end_len } => {
                    memmem::find(&window, both).map(|at| at + end_len)
                }
                pattern => pattern.last_end(&window),
            };
            if let Some(end) = end {
                return Ok(from + end as u64);
            }
        }
        Ok(len)
    }

    /// Reads and returns the header. The bytes that were read beyond it stay in `buffer`.
    fn read_header(
        &self,
        input: &mut impl BufRead,
        buffer: &mut Vec<u8>,
        step_bytes: usize,
    ) -> io::Result<Vec<u8>> {
        if self.skips_first_line {
            input.skip_until(b'\n')?;
        }
        let Some(pattern) = &self.header else { return Ok(Vec::new()) };
        while input.take(step_bytes as u64).read_to_end(buffer)? > 0 {
            if let Some(len) = pattern.find(buffer).map(|header| header.end()) {
                return Ok(buffer.drain(..len).collect());
            }
        }
        Ok(Vec::new())
    }
}

impl Boundary {
    fn last_end(&self, bytes: &[u8]) -> Option<usize> {
        match self {
            Self::Text { both, end_len } => memmem::rfind(bytes, both).map(|at| at + end_len),
            Self::Pattern { last, .. } => Some(last.captures(bytes)?.get(1)?.end()),
        }
    }

    /// The end of record number `count`. With a pattern, any text before the first record is a
    /// block of its own.
    fn nth_end(&self, bytes: &[u8], count: usize) -> Option<usize> {
        match self {
            Self::Text { both, end_len } => {
                let next = |at: usize, _| Some(at + 1 + memmem::find(bytes.get(at + 1..)?, both)?);
                (0..count).try_fold(0, next).map(|at| at + end_len)
            }
            Self::Pattern { next, start, .. } => {
                let first = start.find(bytes).map(|start| start.end());
                let found = |(_, from): (usize, usize), _| {
                    let groups = next.captures_at(bytes, from)?;
                    Some((groups.get(1)?.end(), groups.get_match().end()))
                };
                let count = if first.is_some() { count } else { 1 };
                (0..count).try_fold((0, first.unwrap_or(0)), found).map(|(end, _)| end)
            }
        }
    }
}

impl<R: Read> BlockSplitter<R> {
    pub(super) fn new(
        input: R,
        records: RecordRules,
        grouping: RowGrouping,
        block_bytes: usize,
        skips_blank: bool,
    ) -> Self {
        Self {
            input: BufReader::new(input),
            records,
            grouping,
            block_bytes,
            blank_lines: skips_blank.then(|| regex(br"(?m)^\s*\n").expect("it is valid")),
            header: None,
            buffer: Vec::new(),
            ready: VecDeque::new(),
            is_over: false,
        }
    }

    /// The next block. It begins with the header if it is the first block that its command gets.
    pub(super) fn next(&mut self, is_first_of_command: bool) -> io::Result<Option<Vec<u8>>> {
        if self.header.is_none() {
            let header =
                self.records.read_header(&mut self.input, &mut self.buffer, self.block_bytes);
            self.header = Some(header?);
        }
        while self.ready.is_empty() && !self.is_over {
            self.read()?;
        }
        Ok(self.ready.pop_front().map(|block| {
            let mut block = self.records.without_separators(block);
            let header = self.header.iter().flatten().filter(|_| is_first_of_command);
            block.splice(..0, header.copied());
            block
        }))
    }

    /// Fills the buffer to a multiple of the block size, and cuts blocks off it.
    fn read(&mut self) -> io::Result<()> {
        let wanted = self.block_bytes - self.buffer.len() % self.block_bytes;
        self.is_over =
            self.input.by_ref().take(wanted as u64).read_to_end(&mut self.buffer)? < wanted;
        if let Some(blank_lines) = &self.blank_lines {
            self.buffer = blank_lines.replace_all(&self.buffer, b"").into_owned();
        }
        let mut start = 0;
        while let Some(len) = self.first_block(&self.buffer[start..]).filter(|len| *len > 0) {
            self.ready.push_back(self.buffer[start..start + len].to_vec());
            start += len;
            if self.records_per_block().is_none() {
                break;
            }
        }
        if start == 0 && !self.buffer.is_empty() {
            self.block_bytes = (self.block_bytes as f64 * 1.3 + 1.0).ceil() as usize;
        }
        self.buffer.drain(..start);
        if self.is_over && !self.buffer.is_empty() {
            self.ready.push_back(std::mem::take(&mut self.buffer));
        }
        Ok(())
    }

    fn records_per_block(&self) -> Option<usize> {
        let rows = self.grouping.rows.filter(|rows| *rows > 0)?;
        Some(rows.saturating_mul(self.grouping.lines.unwrap_or(1).max(1)))
    }

    fn first_block(&self, bytes: &[u8]) -> Option<usize> {
        match (self.records_per_block(), self.grouping.lines.filter(|lines| *lines > 0)) {
            (Some(count), _) => self.records.boundary.nth_end(bytes, count),
            (None, Some(lines)) => {
                let surplus = memchr::memchr_iter(b'\n', bytes).count() % lines;
                memchr::memrchr_iter(b'\n', bytes).nth(surplus).map(|at| at + 1)
            }
            (None, None) => self.records.boundary.last_end(bytes).filter(|_| !self.is_over),
        }
    }
}
