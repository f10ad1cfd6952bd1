//! A command of `tripod parallel`, or another text, with placeholders: how the placeholders are
//! filled in, and how long the result will be.
//!
//! Unlike in `tripod map`, values become a part of the text that the shell reads, in quotes. So a
//! placeholder that the user has put in quotes is as unsafe as in GNU parallel.

use std::io;
use std::ops::Range;

use super::notation::is_space;
use super::placeholder::{Placeholder, TemplatePiece};
use super::shell::Quoting;
use super::transform::{Evaluator, PartialCommand, Transform, Value};
use tripod_batch::template::index_of_position;

#[derive(Debug)]
pub(super) struct TextTemplate {
    /// For each word, the parts that are repeated as a whole for each value.
    words: Vec<Vec<Vec<TemplatePiece>>>,
    quotes: Quotes,
}

/// Which parts of the text are quoted for the shell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quotes {
    None,
    Values(Quoting),
    Words(Quoting),
}

/// Estimates the length of a command as GNU parallel does, so that both programs give a command the
/// same arguments.
#[derive(Debug)]
pub(super) struct LengthMeter {
    placeholders: Vec<Placeholder>,
    quotes: Quotes,
    /// The length of the command's text around its values, if it has one value. `further_bytes` is
    /// the increase for each further value.
    first_bytes: usize,
    further_bytes: usize,
}

pub(super) const WHOLE: Placeholder = Placeholder { position: 0, transform: Transform::Path(0) };

impl TextTemplate {
    /// Creates a template. With `repeats_text`, the text around a placeholder, up to the nearest
    /// blanks, is repeated for each value.
    pub(super) fn new(words: Vec<Vec<TemplatePiece>>, repeats_text: bool, quotes: Quotes) -> Self {
        let parts = |word: Vec<TemplatePiece>| {
            if repeats_text {
                between_blanks(word)
            } else {
                word.into_iter().map(|piece| vec![piece]).collect()
            }
        };
        Self { words: words.into_iter().map(parts).collect(), quotes }
    }

    pub(super) fn placeholders(&self) -> impl Iterator<Item = &Placeholder> {
        placeholders(self.words.iter().flatten().flatten())
    }

    pub(super) fn fill(
        &self,
        evaluator: &mut Evaluator,
        command: &mut PartialCommand,
    ) -> io::Result<Vec<u8>> {
        // `None` for a word of which nothing is left, not even an empty text.
        let mut words: Vec<Option<Vec<u8>>> = Vec::new();
        let count = command.values.len().max(1);
        for word in &self.words {
            words.push(None);
            for part in word {
                let is_repeated = placeholders(part).any(|placeholder| placeholder.position == 0);
                for index in 0..if is_repeated { count } else { 1 } {
                    words.extend((index > 0).then_some(None));
                    for piece in part {
                        let text = self.text_of(piece, evaluator, command, index)?;
                        if let Some((text, word)) = text.zip(words.last_mut()) {
                            word.get_or_insert_default().extend(text);
                        }
                    }
                }
            }
        }
        let words: Vec<Vec<u8>> = match self.quotes {
            Quotes::Words(quoting) => {
                words.iter().flatten().map(|word| quoting.quote(word)).collect()
            }
            _ => words.into_iter().map(Option::unwrap_or_default).collect(),
        };
        Ok(words.join(&b' '))
    }

    fn text_of(
        &self,
        piece: &TemplatePiece,
        evaluator: &mut Evaluator,
        command: &mut PartialCommand,
        index: usize,
    ) -> io::Result<Option<Vec<u8>>> {
        let placeholder = match piece {
            TemplatePiece::Text(text) => return Ok(Some(text.clone())),
            TemplatePiece::Placeholder(placeholder) => placeholder,
        };
        let count = command.values.len().max(1);
        let index = match placeholder.position {
            0 => Some(index),
            // A position before the first value wraps around to the last, once.
            position if position < -(count as i64) => {
                index_of_position(position + count as i64, count)
            }
            position => index_of_position(position, count),
        };
        let Some(index) = index else { return Ok(Some(Vec::new())) };
        Ok(self.quotes.apply(evaluator.apply(&placeholder.transform, command, index)?))
    }
}

impl Quotes {
    fn apply(self, value: Value) -> Option<Vec<u8>> {
        match (value, self) {
            (Value::Data(text), Self::Values(quoting)) => Some(quoting.quote(&text)),
            (Value::Data(text) | Value::Code(text), _) => Some(text),
            (Value::Nothing, _) => None,
        }
    }
}

impl LengthMeter {
    /// Creates the meter for the command `words`. The placeholders in `others`, such as those in a
    /// tag, count towards the length too.
    pub(super) fn new<'a>(
        words: &[Vec<TemplatePiece>],
        repeats_text: bool,
        quotes: Quotes,
        others: impl Iterator<Item = &'a Placeholder>,
    ) -> Self {
        let mut placeholders: Vec<_> = placeholders(words.iter().flatten()).cloned().collect();
        for other in others {
            if !placeholders.contains(other) {
                placeholders.push(other.clone());
            }
        }
        let mut first_bytes = words.len().saturating_sub(1);
        let mut repeated_bytes = 0;
        for word in words {
            // The bytes of the word, with `None` for each placeholder.
            let bytes = word.iter().flat_map(|piece| match piece {
                TemplatePiece::Text(text) => text.iter().copied().map(Some).collect(),
                TemplatePiece::Placeholder(_) => vec![None],
            });
            let bytes: Vec<Option<u8>> = bytes.collect();
            first_bytes += bytes.iter().flatten().count();
            let parts = bytes.split(|byte| byte.as_ref().is_some_and(is_space));
            let repeated = parts.filter(|part| part.contains(&None));
            repeated_bytes += repeated.map(|part| part.iter().flatten().count() + 1).sum::<usize>();
        }
        let further_bytes = if repeats_text { repeated_bytes } else { placeholders.len() };
        Self { placeholders, quotes, first_bytes, further_bytes }
    }

    /// How many bytes the last row of `command` adds to its length. `row` is the range of that
    /// row's values.
    pub(super) fn bytes_of(
        &self,
        row: Range<usize>,
        evaluator: &mut Evaluator,
        command: &mut PartialCommand,
    ) -> io::Result<usize> {
        let mut bytes = 0;
        for Placeholder { position, transform } in &self.placeholders {
            let indexes = match index_of_position(*position, row.len()) {
                _ if *position == 0 => row.clone(),
                Some(index) => row.start + index..row.start + index + 1,
                None => continue,
            };
            for index in indexes {
                let text = self.quotes.apply(evaluator.apply(transform, command, index)?);
                bytes += text.map_or(0, |text| text.len());
            }
        }
        Ok(bytes)
    }

    /// The length of `command`, given that its values take `values_bytes`.
    pub(super) fn length(&self, command: &PartialCommand, values_bytes: usize) -> usize {
        let count = command.widths.len() * command.widths.first().copied().unwrap_or(0);
        let bytes = self.first_bytes + count.saturating_sub(1) * self.further_bytes + values_bytes;
        // Room for the quotes.
        if matches!(self.quotes, Quotes::Words(_)) { 3 * bytes } else { bytes }
    }
}

pub(super) fn placeholders<'a>(
    pieces: impl IntoIterator<Item = &'a TemplatePiece>,
) -> impl Iterator<Item = &'a Placeholder> {
    pieces.into_iter().filter_map(|piece| match piece {
        TemplatePiece::Placeholder(placeholder) => Some(placeholder),
        TemplatePiece::Text(_) => None,
    })
}

/// Whether a placeholder is in the name of the program. The values are then code, such as whole
/// command lines.
pub(super) fn begins_with_placeholder(words: &[Vec<TemplatePiece>]) -> bool {
    let is_in_name = |piece: &&TemplatePiece| match piece {
        TemplatePiece::Text(text) => !text.iter().any(|byte| b" \t\n=".contains(byte)),
        TemplatePiece::Placeholder(_) => true,
    };
    words
        .first()
        .is_some_and(|word| placeholders(word.iter().take_while(is_in_name)).next().is_some())
}

/// Divides a word into parts at its blanks. A space is a part of its own, and a tab begins the next
/// part.
fn between_blanks(word: Vec<TemplatePiece>) -> Vec<Vec<TemplatePiece>> {
    let mut parts = vec![Vec::new()];
    for piece in word {
        let pieces = match piece {
            TemplatePiece::Text(text) if !text.is_empty() => {
                let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t');
                let texts = text.chunk_by(|one, next| !is_blank(one) && !is_blank(next));
                texts.map(|text| TemplatePiece::Text(text.to_vec())).collect()
            }
            other => vec![other],
        };
        for piece in pieces {
            match (&piece, parts.last_mut()) {
                (TemplatePiece::Text(text), _) if text == b" " => {
                    parts.extend([vec![piece], Vec::new()])
                }
                (TemplatePiece::Text(text), _) if text == b"\t" => parts.push(vec![piece]),
                (_, part) => part.expect("there is a first part").push(piece),
            }
        }
    }
    parts
}
