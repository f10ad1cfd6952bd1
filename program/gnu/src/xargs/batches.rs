//! Makes the command lines of `tripod xargs` from its first words and the items.

use std::ffi::OsString;
use std::io::{BufRead, Seek};
use std::os::unix::ffi::OsStrExt;

use super::ItemError;
use super::items::{Item, Items};
use super::options::{ItemGrouping, LengthLimits, XargsOptions};
use crate::replace_all;

/// A command line, and the items in it.
#[derive(Debug)]
pub(super) struct CommandLine {
    pub(super) words: Vec<Vec<u8>>,
    pub(super) items: Vec<Vec<u8>>,
}

#[derive(Debug)]
pub(super) struct CommandLines<R> {
    first_words: Vec<Vec<u8>>,
    items: Items<R>,
    grouping: ItemGrouping,
    length: LengthLimits,
    is_strict: bool,
    /// Whether the command still has to run once, even if there are no items.
    owes_run: bool,
    /// The item that did not fit into the last command line, or the error that ended it.
    held: Option<Result<Item, ItemError>>,
}

impl<R: BufRead + Seek> CommandLines<R> {
    /// # Errors
    /// If `words` alone are too long for a command line.
    pub(super) fn new(
        words: &[OsString],
        input: R,
        options: &XargsOptions,
    ) -> Result<Self, ItemError> {
        let first_words: Vec<_> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        let is_replacing = matches!(options.grouping, ItemGrouping::Replacing(_));
        let first_bytes = if is_replacing { 0 } else { bytes_of(&first_words) };
        if first_bytes > options.length.bytes_max {
            return Err(ItemError::TooLong("the command is"));
        }
        let item_bytes_max = options.length.bytes_max.saturating_sub(first_bytes + 1);
        Ok(Self {
            first_words,
            items: Items::new(input, options.syntax.clone(), item_bytes_max),
            grouping: options.grouping.clone(),
            length: options.length,
            is_strict: options.is_strict,
            owes_run: options.runs_without_items && !is_replacing,
            held: None,
        })
    }

    /// # Errors
    /// If the input is unreadable or invalid, or a command line would be too long.
    pub(super) fn next(&mut self) -> Result<Option<CommandLine>, ItemError> {
        if let ItemGrouping::Replacing(text) = &self.grouping {
            let item = self.items.next()?;
            return item.map(|item| self.replaced(text, item.text)).transpose();
        }
        let items = self.next_items()?;
        if !std::mem::take(&mut self.owes_run) && items.is_empty() {
            return Ok(None);
        }
        Ok(Some(CommandLine { words: [&self.first_words[..], &items].concat(), items }))
    }

    fn next_items(&mut self) -> Result<Vec<Vec<u8>>, ItemError> {
        let mut items = Vec::new();
        let mut bytes = bytes_of(&self.first_words);
        let mut lines = 0;
        while self.grouping != ItemGrouping::Items(items.len())
            && self.grouping != ItemGrouping::Lines(lines)
        {
            let next = self.held.take().or_else(|| self.items.next().transpose());
            let item = match next {
                None => break,
                Some(Ok(item)) => item,
                Some(Err(error)) if items.is_empty() || self.is_strict => return Err(error),
                Some(Err(error)) => {
                    self.held = Some(Err(error));
                    break;
                }
            };
            bytes += item.text.len() + 1;
            if !self.fits(bytes, self.first_words.len() + items.len() + 1) {
                if items.is_empty() || (self.is_strict && self.grouping != ItemGrouping::Fitting) {
                    return Err(ItemError::TooLong("the items of a command are"));
                }
                self.held = Some(Ok(item));
                break;
            }
            lines += usize::from(item.ends_line);
            items.push(up_to_nul(item.text));
        }
        Ok(items)
    }

    /// The command line with `item` in the place of `text`, except in the name of the program.
    fn replaced(&self, text: &[u8], item: Vec<u8>) -> Result<CommandLine, ItemError> {
        if text.is_empty() && self.first_words.len() > 1 {
            return Err(ItemError::EmptyPlaceholder);
        }
        let mut words = self.first_words.clone();
        for word in &mut words[1..] {
            *word = replace_all(word, text, &item);
        }
        if self.fits(bytes_of(&words), words.len()) {
            Ok(CommandLine { words: words.into_iter().map(up_to_nul).collect(), items: vec![item] })
        } else {
            Err(ItemError::TooLong("the command with its item is"))
        }
    }

    fn fits(&self, bytes: usize, words: usize) -> bool {
        bytes <= self.length.bytes_max
            && bytes + words * size_of::<usize>() <= self.length.system_bytes_max
    }
}

fn bytes_of(words: &[Vec<u8>]) -> usize {
    words.iter().map(|word| word.len() + 1).sum()
}

/// Cuts `text` at its first NUL byte, as `exec` would.
fn up_to_nul(mut text: Vec<u8>) -> Vec<u8> {
    text.truncate(memchr::memchr(0, &text).unwrap_or(text.len()));
    text
}
