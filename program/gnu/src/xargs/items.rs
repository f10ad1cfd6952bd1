//! Reads the items of `tripod xargs`, up to the end marker of `-E`.

use std::io::{BufRead, Seek, SeekFrom};

use tripod_text::console::say;

use super::ItemError;
use tripod_batch::input::splitter::{
    ReadError, Record, RecordEnd, SplitError, SplitFormat, Splitter,
};

/// How items are written.
#[derive(Debug, Clone)]
pub(super) enum ItemSyntax {
    Delimited(u8),
    /// Words on lines, up to the word `end`.
    Words {
        end: Option<Vec<u8>>,
        splits_at_blanks: bool,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) text: Vec<u8>,
    /// Whether this item is the last of its line. A line that ends in a blank continues in the next
    /// line.
    pub(super) ends_line: bool,
}

#[derive(Debug)]
pub(super) struct Items<R> {
    input: R,
    splitter: Splitter,
    syntax: ItemSyntax,
    is_over: bool,
    /// Whether the current line has had an item.
    is_in_line: bool,
    has_warned: bool,
}

impl<R: BufRead + Seek> Items<R> {
    /// Creates a reader of items that may have at most `bytes_max` bytes.
    pub(super) fn new(input: R, syntax: ItemSyntax, bytes_max: usize) -> Self {
        let format = match syntax {
            ItemSyntax::Delimited(delimiter) => SplitFormat::ending_in(delimiter),
            ItemSyntax::Words { splits_at_blanks, .. } => SplitFormat::Words { splits_at_blanks },
        };
        let splitter = Splitter::new(format, bytes_max);
        Self { input, splitter, syntax, is_over: false, is_in_line: false, has_warned: false }
    }

    /// # Errors
    /// If the item is too long, a quote is not closed on its line, or the input cannot be read.
    pub(super) fn next(&mut self) -> Result<Option<Item>, ItemError> {
        if self.is_over {
            return Ok(None);
        }
        let record = self.splitter.read(&mut self.input)?;
        let Some(Record { text, end }) = record.filter(|record| !self.is_end(record)) else {
            self.is_over = true;
            // Seek back to just after the end marker, so that the next reader of the file gets the
            // rest. This fails for a pipe, which cannot seek.
            let _ =
                self.input.stream_position().and_then(|at| self.input.seek(SeekFrom::Start(at)));
            return Ok(None);
        };
        self.is_in_line = end == RecordEnd::Blank;
        if text.contains(&0) && !std::mem::replace(&mut self.has_warned, true) {
            say("an item has a NUL byte, and ends there; -0 reads items that end with NUL");
        }
        Ok(Some(Item { text, ends_line: end == RecordEnd::Delimiter }))
    }

    /// Whether the list ends at `record`, which is then not an item.
    fn is_end(&self, record: &Record) -> bool {
        let ItemSyntax::Words { end: marker, .. } = &self.syntax else { return false };
        match record.end {
            RecordEnd::Input if record.text.is_empty() => true,
            // On a last line without an end, only the first word can be the end marker.
            RecordEnd::Input if self.is_in_line => false,
            _ => marker.as_ref() == Some(&record.text),
        }
    }
}

impl From<ReadError> for ItemError {
    /// Replaces the advice in the splitter's messages, which names options that `xargs` does not
    /// have.
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Split(SplitError::UnclosedQuote { place, quote }) => {
                Self::UnclosedQuote { place, quote }
            }
            ReadError::Split(
                SplitError::LongRecord { place, limit } | SplitError::LongWord { place, limit },
            ) => Self::LongItem { place, limit },
            error => Self::Read(error.in_file(None)),
        }
    }
}
