//! The pieces of a template, and how their quoting is kept when an argument is filled in.

use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use tripod_runner::command::SLOT;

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
    pub(super) fn is_slot(&self) -> bool {
        !matches!(self, Self::Text(_))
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
    /// Writes references to the parameters at `positions`, which begin at 1. Outside of quotes each
    /// is a word. With a `prefix`, they are variables.
    pub(super) fn write_references(self, prefix: &str, positions: Range<usize>, out: &mut Vec<u8>) {
        let bare = |position| format!("\"${{{prefix}{position}}}\"");
        let quoted = |position| format!("${{{prefix}{position}}}");
        let references: Vec<String> = match self {
            Self::Bare => positions.map(bare).collect(),
            _ => positions.map(quoted).collect(),
        };
        let references = references.join(" ");
        match self {
            Self::SingleQuoted => out.extend(format!("'\"{references}\"'").bytes()),
            _ => out.extend(references.bytes()),
        }
    }

    /// Writes a reference to the variable with the number of the job slot.
    pub(super) fn write_slot(self, out: &mut Vec<u8>) {
        let quote = if self == Self::SingleQuoted { "'" } else { "" };
        out.extend(format!("{quote}${{{SLOT}}}{quote}").bytes());
    }

    /// Writes the text of values, with the quoting that keeps it data.
    pub(super) fn write_values(self, values: &[OsString], out: &mut Vec<u8>) {
        if self == Self::Bare {
            let words: Vec<_> = values.iter().map(|value| quote(value.as_bytes())).collect();
            return out.extend(words.join(&b' '));
        }
        let text = values.join(OsStr::new(" "));
        self.write_quoted(text.as_bytes(), out);
    }

    fn write_quoted(self, value: &[u8], out: &mut Vec<u8>) {
        if self == Self::SingleQuoted {
            return write_single_quoted(value, out);
        }
        for byte in value {
            if matches!(byte, b'\\' | b'$' | b'`')
                || (*byte == b'"' && self != Self::HereDocument)
                || (*byte == b'}' && self == Self::QuotedExpansion)
            {
                out.push(b'\\');
            }
            out.push(*byte);
        }
    }
}

/// Quotes `value` as one word of a shell program, leaving plain words as they are.
pub(crate) fn quote(value: &[u8]) -> Vec<u8> {
    let plain = |b: &u8| b.is_ascii_alphanumeric() || b"%+,-./:=@_".contains(b);
    if !value.is_empty() && value.iter().all(plain) {
        return value.to_vec();
    }
    let mut out = vec![b'\''];
    write_single_quoted(value, &mut out);
    out.push(b'\'');
    out
}

/// Writes `value` so that it stays inside an open pair of single quotes.
fn write_single_quoted(value: &[u8], out: &mut Vec<u8>) {
    for byte in value {
        match byte {
            b'\'' => out.extend_from_slice(b"'\\''"),
            byte => out.push(*byte),
        }
    }
}
