//! The pieces of a template, and how their quoting is kept when an argument is filled in.

use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use super::placeholder::Placeholder;

/// A piece of a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Segment {
    Text(Vec<u8>),
    /// A placeholder at its position in the template.
    Slot {
        placeholder: Placeholder,
        context: QuoteContext,
    },
    /// A word that is repeated for each value of a command with several arguments.
    Each(Vec<Segment>),
}

impl Segment {
    /// Whether the segment has a placeholder that keeps the argument from being appended, as all
    /// but `{threads}` do.
    pub(super) fn is_slot(&self) -> bool {
        !matches!(self, Self::Text(_) | Self::Slot { placeholder: Placeholder::Threads, .. })
    }

    pub(super) fn is(&self, wanted: Placeholder) -> bool {
        self.placeholders().contains(&wanted)
    }

    pub(super) fn placeholders(&self) -> Vec<Placeholder> {
        match self {
            Self::Text(_) => Vec::new(),
            Self::Slot { placeholder, .. } => vec![*placeholder],
            Self::Each(word) => word.iter().flat_map(Self::placeholders).collect(),
        }
    }
}

/// How the shell reads the text around a placeholder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QuoteContext {
    Bare,
    DoubleQuoted,
    /// `"${x:-...}"`: as in double quotes, but a brace would close the expansion.
    QuotedExpansion,
    SingleQuoted,
    /// The body of a here-document: as in double quotes, but a double quote has no special meaning.
    /// If a line of the value equals the delimiter, the displayed command differs from the executed
    /// one.
    HereDocument,
}

impl QuoteContext {
    /// Shell references to the parameters at `positions`, which begin at 1. Outside of quotes, each
    /// reference is a word of its own. With a `prefix`, the references name variables instead of
    /// positional parameters.
    pub(super) fn references(self, prefix: &str, positions: Range<usize>) -> Vec<u8> {
        let quote = if self == Self::Bare { "\"" } else { "" };
        let references = positions.map(|position| format!("{quote}${{{prefix}{position}}}{quote}"));
        let references = Vec::from_iter(references).join(" ");
        if self == Self::SingleQuoted { format!("'\"{references}\"'") } else { references }.into()
    }

    /// A reference to the variable of this `name`, which holds a number.
    pub(super) fn number_in(self, name: &str) -> Vec<u8> {
        let quote = if self == Self::SingleQuoted { "'" } else { "" };
        format!("{quote}${{{name}}}{quote}").into()
    }

    /// The text of `values`, quoted so that the shell treats it as data.
    pub(super) fn literal(self, values: &[OsString]) -> Vec<u8> {
        if self == Self::Bare {
            return Vec::from_iter(values.iter().map(|value| quote(value.as_bytes()))).join(&b' ');
        }
        self.escape(values.join(OsStr::new(" ")).as_bytes())
    }

    /// Escapes `value` so that it stays inside the open quotes.
    fn escape(self, value: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(value.len());
        for &byte in value {
            match (self, byte) {
                (Self::SingleQuoted, b'\'') => out.extend(br"'\''"),
                (Self::SingleQuoted, _) | (Self::HereDocument, b'"') => out.push(byte),
                (_, b'\\' | b'$' | b'`' | b'"') => out.extend([b'\\', byte]),
                (Self::QuotedExpansion, b'}') => out.extend(br"\}"),
                _ => out.push(byte),
            }
        }
        out
    }
}

/// Quotes `value` as one word of a shell program, leaving plain words as they are.
pub fn quote(value: &[u8]) -> Vec<u8> {
    let plain = |b: &u8| b.is_ascii_alphanumeric() || b"%+,-./:=@_".contains(b);
    if !value.is_empty() && value.iter().all(plain) {
        return value.to_vec();
    }
    [b"'", &QuoteContext::SingleQuoted.escape(value)[..], b"'"].concat()
}
