//! Evaluates the placeholders of `tripod parallel`: each transforms an argument, or yields a fact
//! about the job.

use std::io;

use regex::bytes::{Captures, Regex};

use super::notation::is_space;
use super::perl::Perl;
use super::rows::Row;
use tripod_batch::template::dirname;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Transform {
    /// The argument without this many extensions. An argument that has fewer extensions stays
    /// whole.
    Path(usize),
    /// The last component of the argument, without this many extensions.
    Base(usize),
    /// This many extensions from the end of the argument.
    Extensions(usize),
    /// The directory, as by `dirname`.
    Directory,
    /// The text before the last slash.
    BeforeBase,
    /// This text if the argument is empty or `0`.
    Fallback(Vec<u8>),
    /// A part of the argument: its offset and its maximum length, in bytes.
    Slice(usize, usize),
    Substitute(Substitution),
    /// The argument; the command is skipped unless its arguments ascend.
    Ascending,
    /// The argument; the command is skipped if two of its arguments are equal.
    Distinct,
    Number {
        is_padded: bool,
    },
    Slot {
        is_padded: bool,
    },
    Total,
    /// Text for the shell to read.
    Code(&'static str),
    Perl(Vec<u8>),
}

/// Changes the matches of a regular expression. With `keeps_group`, the first group of each match
/// stays as it is.
#[derive(Debug, Clone)]
pub(super) struct Substitution {
    pub(super) pattern: Regex,
    pub(super) keeps_group: bool,
    pub(super) change: Replacement,
    /// How many matches are changed; 0 for all.
    pub(super) count_max: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Replacement {
    To(Vec<u8>),
    Upper,
    Lower,
}

/// GNU parallel's sentinel for a value that `-N0` withholds. It vanishes from a command unless it
/// is transformed.
const WITHHELD: &[u8] = b"\0noarg";

/// A command while it is composed.
#[derive(Debug, Default)]
pub(super) struct PartialCommand {
    pub(super) number: u64,
    pub(super) slot: u32,
    /// The values of all its rows.
    pub(super) values: Vec<Vec<u8>>,
    /// The number of values in each row.
    pub(super) widths: Vec<usize>,
    /// Whether the values are withheld from the command, as with `-N0`.
    pub(super) withholds_values: bool,
    pub(super) is_skipped: bool,
    /// For each value, the results of Perl expressions. These may have side effects, so each runs
    /// only once.
    evaluated: Vec<Vec<(Vec<u8>, Value)>>,
}

/// The result of a placeholder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    /// Text that has to be quoted for the shell.
    Data(Vec<u8>),
    Code(Vec<u8>),
    /// No text at all, not even an empty word.
    Nothing,
}

/// Applies transforms in the context of a run.
#[derive(Debug)]
pub(super) struct Evaluator {
    /// Whether blanks are removed on the left of a value, and whether on its right.
    pub(super) trims: (bool, bool),
    pub(super) jobs: usize,
    /// The number of all commands; 0 if it is not known.
    pub(super) total: u64,
    pub(super) perl: Option<Perl>,
}

impl PartialEq for Substitution {
    fn eq(&self, other: &Self) -> bool {
        let key = |of: &Self| (of.pattern.as_str().to_owned(), of.change.clone(), of.count_max);
        key(self) == key(other)
    }
}

impl Transform {
    pub(super) fn needs_total(&self) -> bool {
        match self {
            Self::Perl(code) => memchr::memmem::find(code, b"total_jobs").is_some(),
            _ => matches!(self, Self::Total | Self::Number { is_padded: true }),
        }
    }

    /// Whether the result depends on the moment at which the command starts.
    pub(super) fn depends_on_start(&self) -> bool {
        matches!(self, Self::Slot { .. } | Self::Perl(_))
    }
}

impl PartialCommand {
    pub(super) fn new(number: u64, slot: u32, withholds_values: bool) -> Self {
        Self { number, slot, withholds_values, ..Self::default() }
    }

    pub(super) fn push(&mut self, row: Row) {
        self.widths.push(row.len());
        let kept = |value| if self.withholds_values { WITHHELD.to_vec() } else { value };
        self.values.extend(row.into_iter().map(kept));
    }

    pub(super) fn pop(&mut self) -> Option<Row> {
        let start = self.values.len() - self.widths.pop()?;
        self.evaluated.truncate(start);
        Some(self.values.split_off(start))
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &[Vec<u8>]> {
        self.widths.iter().scan(&self.values[..], |rest, width| rest.split_off(..*width))
    }
}

impl Evaluator {
    /// Applies `transform` to the value at `index`. A missing value counts as empty.
    pub(super) fn apply(
        &mut self,
        transform: &Transform,
        command: &mut PartialCommand,
        index: usize,
    ) -> io::Result<Value> {
        let text = command.values.get(index).map_or(&[][..], Vec::as_slice);
        let text = if command.withholds_values { WITHHELD } else { self.trimmed(text) };
        let padded = |number: u64, is_padded: bool, highest: u64| {
            let width = if is_padded { highest.to_string().len() } else { 0 };
            format!("{number:0width$}").into_bytes()
        };
        let result = match transform {
            Transform::Path(count) => stem(text, *count).to_vec(),
            Transform::Base(count) => stem(&base(text), *count).to_vec(),
            Transform::Extensions(count) => extensions(text, *count).to_vec(),
            Transform::Directory => dirname(text).to_vec(),
            Transform::BeforeBase => text[..memchr::memrchr(b'/', text).unwrap_or(0)].to_vec(),
            Transform::Fallback(other) => {
                if matches!(text, b"" | b"0") { other } else { text }.to_vec()
            }
            Transform::Slice(start, len) => text.iter().copied().skip(*start).take(*len).collect(),
            Transform::Substitute(substitution) => substitution.apply(text),
            Transform::Ascending | Transform::Distinct => {
                let values = &command.values;
                let text = text.to_vec();
                command.is_skipped |= match transform {
                    Transform::Ascending => !values.is_sorted_by(|one, next| one < next),
                    _ => (1..values.len()).any(|at| values[..at].contains(&values[at])),
                };
                text
            }
            Transform::Number { is_padded } => padded(command.number, *is_padded, self.total),
            Transform::Slot { is_padded } => {
                let jobs =
                    (self.jobs as u64).min(if self.total > 0 { self.total } else { u64::MAX });
                padded(command.slot.into(), *is_padded, jobs)
            }
            Transform::Total => self.total.to_string().into_bytes(),
            Transform::Code(code) => return Ok(Value::Code(code.as_bytes().to_vec())),
            Transform::Perl(code) => {
                let text = text.to_vec();
                return self.evaluate(code, &text, command, index);
            }
        };
        Ok(if result == WITHHELD { Value::Nothing } else { Value::Data(result) })
    }

    /// Whether Perl finds `condition` true.
    ///
    /// # Errors
    /// If `condition` is not valid Perl.
    pub(super) fn is_true(
        &mut self,
        condition: &[u8],
        command: &mut PartialCommand,
    ) -> io::Result<bool> {
        let code = b"$_ = eval($_) ? 1 : 0; die $@ if $@";
        let perl = self.perl.as_mut().expect("it is started for filters");
        Ok(perl.evaluate(code, condition, command, self.total)? == Value::Data(b"1".to_vec()))
    }

    fn evaluate(
        &mut self,
        code: &[u8],
        text: &[u8],
        command: &mut PartialCommand,
        at: usize,
    ) -> io::Result<Value> {
        command.evaluated.resize(command.evaluated.len().max(at + 1), Vec::new());
        if let Some((_, value)) = command.evaluated[at].iter().find(|(known, _)| known == code) {
            return Ok(value.clone());
        }
        let perl = self.perl.as_mut().expect("it is started for expressions");
        let value = match perl.evaluate(code, text, command, self.total)? {
            Value::Data(text) if text == WITHHELD => Value::Nothing,
            value => value,
        };
        command.evaluated[at].push((code.to_vec(), value.clone()));
        Ok(value)
    }

    fn trimmed<'a>(&self, mut text: &'a [u8]) -> &'a [u8] {
        while self.trims.0 && text.first().is_some_and(is_space) {
            text = &text[1..];
        }
        while self.trims.1 && text.last().is_some_and(is_space) {
            text = &text[..text.len() - 1];
        }
        text
    }
}

impl Substitution {
    fn apply(&self, text: &[u8]) -> Vec<u8> {
        let changed = |groups: &Captures<'_>| {
            let kept = if self.keeps_group { &groups[1] } else { &[] };
            match &self.change {
                Replacement::To(other) => [kept, other].concat(),
                Replacement::Upper => groups[0].to_ascii_uppercase(),
                Replacement::Lower => groups[0].to_ascii_lowercase(),
            }
        };
        self.pattern.replacen(text, self.count_max, changed).into_owned()
    }
}

/// The position where the last `count` extensions of the path's last component begin; `None` if it
/// has fewer.
fn extensions_start(path: &[u8], count: usize) -> Option<usize> {
    (0..count).try_fold(path.len(), |end, _| {
        memchr::memrchr2(b'.', b'/', &path[..end]).filter(|at| path[*at] == b'.')
    })
}

fn stem(path: &[u8], count: usize) -> &[u8] {
    &path[..extensions_start(path, count).unwrap_or(path.len())]
}

fn extensions(path: &[u8], count: usize) -> &[u8] {
    // A single extension is all text after the last dot, even if that dot is in the name of a
    // directory.
    let start =
        if count == 1 { memchr::memrchr(b'.', path) } else { extensions_start(path, count) };
    start.map_or(&[], |dot| &path[dot + 1..])
}

/// Removes the directories from `path`. If the path has several lines, GNU parallel changes only
/// the first line that has a slash, and so does this function.
fn base(path: &[u8]) -> Vec<u8> {
    let Some(slash) = memchr::memchr(b'/', path) else { return path.to_vec() };
    let start = memchr::memrchr(b'\n', &path[..slash]).map_or(0, |at| at + 1);
    let end = memchr::memchr(b'\n', &path[slash..]).map_or(path.len(), |at| slash + at);
    let last = memchr::memrchr(b'/', &path[..end]).unwrap_or(slash);
    [&path[..start], &path[last + 1..]].concat()
}
