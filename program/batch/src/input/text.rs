//! Reads a list as it was saved on any system, and passes it on as UTF-8 without a byte-order mark,
//! with LF in the place of a lone CR if that ends its lines. The CR of CR LF is left to `lines.rs`.
//!
//! File names can contain the same bytes. So a list stays unchanged if it begins with the name of
//! an existing file.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};
use std::mem;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytes;

use super::lines::is_file;
use super::splitter::RECORD_BYTES_MAX;

pub(super) struct InputText {
    reader: Box<dyn BufRead + Send>,
    /// Whether `reader` has ended. It must not be asked again, because a terminal reports its end
    /// only once.
    is_over: bool,
    /// The bytes that were read. Those before `start` are consumed.
    buffer: Vec<u8>,
    start: usize,
    /// Whether a byte-order mark may still come.
    expects_mark: bool,
    line_end: LineEnd,
}

/// What ends the lines of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineEnd {
    /// Not yet known. In CSV, a quoted field may contain LF in either case.
    Unknown { is_csv: bool, is_quoted: bool },
    /// LF, or a delimiter that the user has chosen.
    AsWritten,
    /// CR, as spreadsheets on a Mac write it.
    Cr,
}

impl InputText {
    pub(super) fn new(
        reader: Box<dyn BufRead + Send>,
        expects_mark: bool,
        line_end: LineEnd,
    ) -> Self {
        Self { reader, is_over: false, buffer: Vec::new(), start: 0, expects_mark, line_end }
    }

    /// The bytes that are available without waiting.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Puts `bytes` back, so that they are read next.
    pub(super) fn unread(&mut self, bytes: Vec<u8>) {
        self.buffer.splice(..mem::take(&mut self.start), bytes);
    }

    /// Adds the next piece of the input to the buffer. Returns false at the end.
    fn read_more(&mut self) -> io::Result<bool> {
        while !self.is_over {
            match self.reader.fill_buf() {
                Ok([]) => self.is_over = true,
                Ok(bytes) => {
                    let len = bytes.len();
                    self.buffer.extend_from_slice(bytes);
                    self.reader.consume(len);
                    return Ok(true);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Removes a byte-order mark from the start of the buffer. After a mark of UTF-16, the input is
    /// converted.
    fn remove_mark(&mut self) -> io::Result<()> {
        while matches!(self.buffer[..], [0xfe | 0xff | 0xef] | [0xef, 0xbb]) && self.read_more()? {}
        let first_line = self.buffer.split(|byte| *byte == b'\n').next().unwrap_or_default();
        match Encoding::for_bom(first_line).filter(|_| !is_file(first_line)) {
            Some((encoding, len)) if encoding == UTF_8 => drop(self.buffer.drain(..len)),
            Some(_) => {
                let rest = mem::replace(&mut self.reader, Box::new(io::empty()));
                let bytes = Cursor::new(mem::take(&mut self.buffer)).chain(rest);
                self.reader = Box::new(BufReader::new(DecodeReaderBytes::new(bytes)));
            }
            None => {}
        }
        Ok(())
    }

    /// Looks for the first line end in the buffer.
    ///
    /// A lone CR may also be a part of a long line. So it counts only if no LF follows within the
    /// limit for a line, and this function reads that far.
    fn find_line_end(&mut self, is_csv: bool, mut is_quoted: bool) -> io::Result<LineEnd> {
        let mut first_cr = None;
        let mut at = 0;
        while at < self.buffer.len()
            || first_cr.is_some() && at <= RECORD_BYTES_MAX && self.read_more()?
        {
            match self.buffer[at] {
                b'"' if is_csv => is_quoted = !is_quoted,
                b'\n' if !is_quoted => return Ok(LineEnd::AsWritten),
                b'\n' if first_cr.is_some_and(|cr| cr + 1 == at) => first_cr = None,
                b'\r' => first_cr = first_cr.or(Some(at)),
                _ => {}
            }
            at += 1;
        }
        Ok(match first_cr {
            None => LineEnd::Unknown { is_csv, is_quoted },
            Some(_) if is_file(&self.buffer) => LineEnd::AsWritten,
            Some(_) => LineEnd::Cr,
        })
    }
}

impl BufRead for InputText {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.buffered().is_empty() && !self.is_over {
            self.buffer.clear();
            self.start = 0;
            self.read_more()?;
            if mem::take(&mut self.expects_mark) {
                self.remove_mark()?;
            }
            if let LineEnd::Unknown { is_csv, is_quoted } = self.line_end {
                self.line_end = self.find_line_end(is_csv, is_quoted)?;
            }
            if self.line_end == LineEnd::Cr {
                self.buffer.iter_mut().filter(|byte| **byte == b'\r').for_each(|cr| *cr = b'\n');
            }
        }
        Ok(self.buffered())
    }

    fn consume(&mut self, len: usize) {
        self.start += len;
    }
}

impl Read for InputText {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(buffer)?;
        self.consume(len);
        Ok(len)
    }
}
