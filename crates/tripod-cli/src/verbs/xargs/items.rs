//! Reads the items of `tripod xargs`: words with quotes and backslashes, or everything up to a delimiter.

use std::io::{BufRead, Read, Seek, SeekFrom};

use tripod_text::console::say;

use super::ItemError;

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
    /// Whether this item is the last of its line. A line that ends in a blank continues in the next line.
    pub(super) ends_line: bool,
}

#[derive(Debug)]
pub(super) struct Items<R> {
    input: R,
    syntax: ItemSyntax,
    is_over: bool,
    /// Whether the current line has had an item.
    is_in_line: bool,
    has_warned: bool,
}

impl<R: BufRead + Seek> Items<R> {
    pub(super) fn new(input: R, syntax: ItemSyntax) -> Self {
        Self { input, syntax, is_over: false, is_in_line: false, has_warned: false }
    }

    /// The next item, which may have at most `bytes_max` bytes.
    ///
    /// # Errors
    /// If the item is longer, a quote is not closed on its line, or the input cannot be read.
    pub(super) fn next(&mut self, bytes_max: usize) -> Result<Option<Item>, ItemError> {
        let item = match self.syntax {
            _ if self.is_over => None,
            ItemSyntax::Delimited(delimiter) => self.delimited(delimiter, bytes_max)?,
            ItemSyntax::Words { splits_at_blanks, .. } => self.word(splits_at_blanks, bytes_max)?,
        };
        if item.is_none() && !std::mem::replace(&mut self.is_over, true) {
            // Seek back to just after the end marker, so that the next reader of the file gets the rest. This fails for a
            // pipe, which cannot seek.
            let _ =
                self.input.stream_position().and_then(|at| self.input.seek(SeekFrom::Start(at)));
        }
        if item.as_ref().is_some_and(|item| item.text.contains(&0)) && !self.has_warned {
            self.has_warned = true;
            say("an item has a NUL byte, and ends there; -0 reads items that end with NUL");
        }
        Ok(item)
    }

    fn delimited(&mut self, delimiter: u8, bytes_max: usize) -> Result<Option<Item>, ItemError> {
        let mut text = Vec::new();
        self.input.by_ref().take(bytes_max as u64 + 1).read_until(delimiter, &mut text)?;
        let ends_line = text.pop_if(|last| *last == delimiter).is_some();
        if text.len() > bytes_max {
            return Err(ItemError::TooLong("an item is"));
        }
        Ok((ends_line || !text.is_empty()).then_some(Item { text, ends_line }))
    }

    fn word(
        &mut self,
        splits_at_blanks: bool,
        bytes_max: usize,
    ) -> Result<Option<Item>, ItemError> {
        let mut next = self.byte()?;
        while next.is_some_and(|byte| byte.is_ascii_whitespace() || byte == 0x0b) {
            next = self.byte()?;
        }
        let mut text = Vec::new();
        let mut quote = None;
        let mut is_after_blank = false;
        while let Some(mut byte) = next {
            match (byte, quote) {
                (b'\n', Some(quote)) => return Err(ItemError::UnclosedQuote(quote)),
                (_, Some(open)) if byte == open => quote = None,
                (b'\n', None) => {
                    self.is_in_line = false;
                    return Ok(self.unless_end(Item { text, ends_line: !is_after_blank }));
                }
                (b' ' | b'\t', None) if splits_at_blanks => {
                    self.is_in_line = true;
                    return Ok(self.unless_end(Item { text, ends_line: false }));
                }
                (b'\'' | b'"', None) => quote = Some(byte),
                (b'\\', None) => {
                    let Some(escaped) = self.byte()? else { break };
                    byte = escaped;
                    text.push(byte);
                }
                _ => text.push(byte),
            }
            if text.len() > bytes_max {
                return Err(ItemError::TooLong("an item is"));
            }
            is_after_blank = matches!(byte, b' ' | b'\t');
            next = self.byte()?;
        }
        self.is_over = true;
        let item = Item { text, ends_line: false };
        match quote {
            _ if item.text.is_empty() => Ok(None),
            Some(quote) => Err(ItemError::UnclosedQuote(quote)),
            // On a last line without an end, only the first word can be the end marker.
            None if self.is_in_line => Ok(Some(item)),
            None => Ok(self.unless_end(item)),
        }
    }

    fn unless_end(&self, item: Item) -> Option<Item> {
        let is_end =
            matches!(&self.syntax, ItemSyntax::Words { end: Some(end), .. } if *end == item.text);
        (!is_end).then_some(item)
    }

    fn byte(&mut self) -> Result<Option<u8>, ItemError> {
        let byte = self.input.fill_buf()?.first().copied();
        self.input.consume(usize::from(byte.is_some()));
        Ok(byte)
    }
}
