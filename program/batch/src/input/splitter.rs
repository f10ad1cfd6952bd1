//! Splits a stream of bytes into records: lines, delimited items, rows of CSV, or words. `map`,
//! `parallel` and `xargs` all read their arguments through it.
//!
//! A record is returned whole, as soon as its end has arrived. A record that exceeds the limit is
//! an error, and is never cut. The time is linear in the input, and the result does not depend on
//! the pieces in which the input arrives. Encodings, blank lines and columns are left to the
//! callers.

use std::io::{self, BufRead, ErrorKind};
use std::path::Path;
use std::{fmt, mem};

use tripod_text::printable::one_line;
use tripod_text::units::Size;

use super::csv::{Csv, FieldPosition};

#[cfg(any(test, fuzzing))]
pub mod reference;
#[cfg(test)]
mod tests;

/// The limit for a record of `map` and `parallel`. It is far above the limit for an argument,
/// because a command may use only some columns of a row.
pub const RECORD_BYTES_MAX: usize = 16 << 20;

/// How records are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SplitFormat {
    /// Each record ends with `delimiter`, which is not empty. With `csv`, a quoted field may
    /// contain the delimiter.
    Delimited { delimiter: Vec<u8>, csv: Option<Csv> },
    /// Words as GNU xargs reads them. Quotes protect blanks, and a backslash protects any
    /// character; both are removed. Without `splits_at_blanks`, only a line end ends a word.
    Words { splits_at_blanks: bool },
}

#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    pub text: Vec<u8>,
    pub end: RecordEnd,
}

/// What has ended a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordEnd {
    /// The delimiter; for a word, the end of its line.
    Delimiter,
    /// A blank after a word.
    Blank,
    /// The end of a line whose last character is an escaped blank. For xargs, such a line continues
    /// in the next.
    ContinuedLine,
    /// The end of the input.
    Input,
}

/// A place in the input, counted from 1. It is an item if the delimiter is not a line end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputPosition {
    Line(u64),
    Item(u64),
}

/// Why the input cannot be split. A splitter must not be used after an error.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    #[error(
        "{place} is longer than {limit}; -0 or -d sets the end of an argument, and --pipe passes long data"
    )]
    LongRecord { place: InputPosition, limit: Size },
    #[error("a word in {place} is longer than {limit}; --pipe passes long data")]
    LongWord { place: InputPosition, limit: Size },
    #[error("{place} is longer than {limit} for -L, with any lines that it continues")]
    LongContinuation { place: InputPosition, limit: Size },
    #[error(
        "a quoted field in {place} does not end within {limit}; quote a quotation mark by another one"
    )]
    LongField { place: InputPosition, limit: Size },
    #[error("a quoted field in {place} does not end; quote a quotation mark by another one")]
    UnclosedField { place: InputPosition },
    /// Most likely the second quotation mark begins a field of its own, and the rows in between
    /// would be lost.
    #[error(
        "a quoted field in {place} ends in the middle of a field in {end}; quote a quotation mark by another one"
    )]
    StrayQuote { place: InputPosition, end: InputPosition },
    #[error("{} is not closed in {place}; without --words, lines are arguments", char::from(*quote))]
    UnclosedQuote { place: InputPosition, quote: u8 },
}

/// Why no record could be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Split(#[from] SplitError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Debug)]
pub struct Splitter {
    format: SplitFormat,
    bytes_max: usize,
    /// The number of the current line, or item.
    line: u64,
    /// The number of the line in which the latest record began.
    first_line: u64,
    /// The unfinished record.
    text: Vec<u8>,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Between two words, or in the first line of a delimited record.
    Start,
    /// In a later line of a row of CSV, which begins at `offset` of the text. Its quotes were
    /// opened in `line`.
    InField {
        line: u64,
        offset: usize,
    },
    InWord {
        is_after_blank: bool,
    },
    InQuotes(u8),
    AfterBackslash,
    Over,
}

impl SplitFormat {
    pub fn ending_in(delimiter: u8) -> Self {
        Self::Delimited { delimiter: vec![delimiter], csv: None }
    }

    fn place(&self, number: u64) -> InputPosition {
        match self {
            Self::Delimited { delimiter, .. } if !matches!(&delimiter[..], b"\n" | b"\r\n") => {
                InputPosition::Item(number)
            }
            _ => InputPosition::Line(number),
        }
    }
}

impl Splitter {
    /// Creates a splitter for records of up to `bytes_max` bytes, not counting their delimiter.
    pub fn new(format: SplitFormat, bytes_max: usize) -> Self {
        Self { format, bytes_max, line: 1, first_line: 1, text: Vec::new(), state: State::Start }
    }

    /// Where the latest record began.
    pub(super) fn position(&self) -> InputPosition {
        self.format.place(self.first_line)
    }

    /// Continues with another format. Only for use between records.
    pub fn set_format(&mut self, format: SplitFormat) {
        self.format = format;
    }

    /// Goes back by `lines` that the caller will pass again. Only for use between records.
    pub(super) fn rewind(&mut self, lines: usize) {
        self.line -= lines as u64;
        self.state = State::Start;
    }

    /// Reads the next record, and no byte beyond its end. After the end of `input`, it does not
    /// read again, because a terminal reports its end only once.
    pub fn read(
        &mut self,
        input: &mut (impl BufRead + ?Sized),
    ) -> Result<Option<Record>, ReadError> {
        while self.state != State::Over {
            let (len, record) = match input.fill_buf() {
                Ok([]) => return Ok(self.finish()?),
                Ok(bytes) => self.push(bytes)?,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            input.consume(len);
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }

    /// Takes `bytes` up to the end of the next record, or all of them. Returns how many it has
    /// taken, and that record.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(usize, Option<Record>), SplitError> {
        let mut len = 0;
        while len < bytes.len() {
            let (taken, end) = match self.format {
                SplitFormat::Delimited { .. } => self.push_line(&bytes[len..])?,
                SplitFormat::Words { splits_at_blanks } => {
                    (1, self.push_word_byte(bytes[len], splits_at_blanks)?)
                }
            };
            len += taken;
            if let Some(end) = end {
                self.state = State::Start;
                return Ok((len, Some(Record { text: mem::take(&mut self.text), end })));
            }
        }
        Ok((len, None))
    }

    /// Appends `more` to a `line` that the caller joins from several records, within the same
    /// limit.
    pub fn join(&self, line: &mut Vec<u8>, more: &[u8]) -> Result<(), SplitError> {
        if line.len() + more.len() > self.bytes_max {
            let place = self.format.place(self.first_line);
            return Err(SplitError::LongContinuation { place, limit: self.limit() });
        }
        line.extend(more);
        Ok(())
    }

    /// The record that the end of the input ends, if one has begun.
    fn finish(&mut self) -> Result<Option<Record>, SplitError> {
        let has_record = match (&self.format, self.state) {
            (_, State::Start) if self.text.is_empty() => false,
            (&SplitFormat::Delimited { csv, .. }, _) => {
                match self.end_line(self.text.len(), csv)? {
                    None => true,
                    Some(line) => {
                        return Err(SplitError::UnclosedField { place: self.format.place(line) });
                    }
                }
            }
            // GNU xargs overlooks a quote that nothing follows.
            (_, State::InQuotes(_)) if self.text.is_empty() => false,
            (_, State::InQuotes(quote)) => return Err(self.unclosed(quote)),
            _ => true,
        };
        self.state = State::Over;
        Ok(has_record.then(|| Record { text: mem::take(&mut self.text), end: RecordEnd::Input }))
    }

    /// Takes `bytes` up to the next one that may complete the delimiter.
    fn push_line(&mut self, bytes: &[u8]) -> Result<(usize, Option<RecordEnd>), SplitError> {
        let SplitFormat::Delimited { ref delimiter, csv } = self.format else { unreachable!() };
        let last = memchr::memchr(delimiter[delimiter.len() - 1], bytes);
        let taken = last.map_or(bytes.len(), |at| at + 1);
        self.text.extend_from_slice(&bytes[..taken]);
        let len = self.text.len().saturating_sub(delimiter.len());
        if last.is_none() || !self.text[self.line_offset()..].ends_with(delimiter) {
            // The last bytes may be the start of a delimiter, so they do not count yet.
            return if len > self.bytes_max { Err(self.too_long()) } else { Ok((taken, None)) };
        }
        if let Some(line) = self.end_line(len, csv)? {
            self.state = State::InField { line, offset: self.text.len() };
            return Ok((taken, None));
        }
        self.text.truncate(len);
        Ok((taken, Some(RecordEnd::Delimiter)))
    }

    /// Ends the current line after `len` bytes of the text. If it ends within a quoted field,
    /// returns the number of the line in which that field began.
    fn end_line(&mut self, len: usize, csv: Option<Csv>) -> Result<Option<u64>, SplitError> {
        if len > self.bytes_max {
            return Err(self.too_long());
        }
        if self.state == State::Start {
            self.first_line = self.line;
        }
        let open =
            csv.map_or(Ok(None), |csv| self.open_field(&self.text[self.line_offset()..len], csv));
        self.line += 1;
        open
    }

    /// Follows the quotes through the `bytes` of the current line, and returns the first line of a
    /// field that stays open.
    fn open_field(&self, bytes: &[u8], csv: Csv) -> Result<Option<u64>, SplitError> {
        let (mut field, mut opened) = match self.state {
            State::InField { line, .. } => (FieldPosition::Quoted, line),
            _ if bytes.contains(&b'"') => (FieldPosition::Start, self.line),
            _ => return Ok(None),
        };
        for &byte in bytes {
            let next = csv.step(field, byte);
            match (field, next) {
                (FieldPosition::Start, FieldPosition::Quoted) => opened = self.line,
                (FieldPosition::Closed, FieldPosition::Plain)
                    if opened < self.line && !byte.is_ascii_whitespace() =>
                {
                    let [place, end] = [opened, self.line].map(|line| self.format.place(line));
                    return Err(SplitError::StrayQuote { place, end });
                }
                _ => {}
            }
            field = next;
        }
        Ok((field == FieldPosition::Quoted).then_some(opened))
    }

    /// Where the current line begins in the text.
    fn line_offset(&self) -> usize {
        if let State::InField { offset, .. } = self.state { offset } else { 0 }
    }

    fn push_word_byte(
        &mut self,
        byte: u8,
        splits_at_blanks: bool,
    ) -> Result<Option<RecordEnd>, SplitError> {
        if self.state == State::Start {
            self.first_line = self.line;
        }
        let is_blank = matches!(byte, b' ' | b'\t');
        let mut end = None;
        match (self.state, byte) {
            (State::Start, b' ' | b'\t'..=b'\r') => {}
            (State::InQuotes(quote), b'\n') => return Err(self.unclosed(quote)),
            (State::InQuotes(quote), _) if byte == quote => {
                self.state = State::InWord { is_after_blank: false };
            }
            (State::InQuotes(_), _) => self.text.push(byte),
            (State::InWord { is_after_blank: true }, b'\n') => end = Some(RecordEnd::ContinuedLine),
            (State::InWord { .. }, b'\n') => end = Some(RecordEnd::Delimiter),
            (State::InWord { .. }, _) if is_blank && splits_at_blanks => {
                end = Some(RecordEnd::Blank)
            }
            (State::Start | State::InWord { .. }, b'\'' | b'"') => {
                self.state = State::InQuotes(byte)
            }
            (State::Start | State::InWord { .. }, b'\\') => self.state = State::AfterBackslash,
            _ => {
                self.text.push(byte);
                self.state = State::InWord { is_after_blank: is_blank };
            }
        }
        if self.text.len() > self.bytes_max {
            let place = InputPosition::Line(self.first_line);
            return Err(SplitError::LongWord { place, limit: self.limit() });
        }
        self.line += u64::from(byte == b'\n');
        Ok(end)
    }

    fn too_long(&self) -> SplitError {
        let limit = self.limit();
        match self.state {
            State::InField { line, .. } => {
                SplitError::LongField { place: self.format.place(line), limit }
            }
            _ => SplitError::LongRecord { place: self.format.place(self.line), limit },
        }
    }

    fn unclosed(&self, quote: u8) -> SplitError {
        SplitError::UnclosedQuote { place: InputPosition::Line(self.line), quote }
    }

    fn limit(&self) -> Size {
        Size(self.bytes_max as u64)
    }
}

impl fmt::Display for InputPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(number) => write!(f, "line {number}"),
            Self::Item(number) => write!(f, "item {number}"),
        }
    }
}

impl ReadError {
    /// Converts the error for callers that only print it. An error in the contents of a `file`
    /// begins with its name.
    pub fn in_file(self, file: Option<&Path>) -> io::Error {
        match (self, file) {
            (Self::Io(error), _) => error,
            (Self::Split(error), None) => io::Error::other(error),
            (Self::Split(error), Some(file)) => {
                io::Error::other(format!("{}: {error}", one_line(file)))
            }
        }
    }
}
