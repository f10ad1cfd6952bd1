//! The placeholders, and what replaces them.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use tripod_runner::command::SLOT;
use tripod_runner::threads::THREADS;

use super::values::{Values, index_of_position};

/// The placeholders and what replaces them, as the help and messages list them.
pub const PLACEHOLDERS: [(&str, &str); 9] = [
    ("{}", "the argument"),
    ("{.}", "without its extension"),
    ("{..}", "without two extensions"),
    ("{/}", "its last path component"),
    ("{//}", "its directory"),
    ("{/.}", "its last component without extension"),
    ("{#}", "the number of the command, from 1"),
    ("{%}", "its job slot: commands that run at once have different ones"),
    ("{2}", "from the second list or column; also {2.}, {2/}, {2//}, {2/.}"),
];

/// A reference to the values or the number of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placeholder {
    /// `{}`, `{.}`, `{2}`, `{2/.}`: values, or parts of them.
    Value { which: ValueSelector, part: Part },
    /// `{#}`: the number of the command, from 1.
    Number,
    /// `{%}`: the number of the command's job slot, from 1. Commands that run at the same time have
    /// different slots.
    JobSlot,
    /// `{threads}`: the number of threads that the command is told.
    Threads,
}

/// The values that a placeholder refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueSelector {
    All,
    None,
    /// A position from 1, or from the end if it is negative.
    At(i32),
}

/// The part of a value, as a path. The number says how many extensions are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// `{}`, `{.}`, `{..}`.
    Path(u8),
    /// `{/}`, `{/.}`: the last component.
    Name(u8),
    /// `{//}`.
    Directory,
}

/// The values that the placeholders of a command refer to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UsedValues {
    /// How many values a command needs, so that each placeholder has one.
    pub count_min: usize,
    /// Whether every value matters: a placeholder stands for all, or counts from the end.
    pub has_all: bool,
}

impl UsedValues {
    pub(super) fn of(placeholders: impl Iterator<Item = Placeholder>) -> Self {
        let mut used = Self::default();
        for placeholder in placeholders {
            used.has_all |= placeholder.stands_for_all_values();
            if let Placeholder::Value { which: ValueSelector::At(at), .. } = placeholder {
                used.count_min = used.count_min.max(at.unsigned_abs() as usize);
                used.has_all |= at < 0;
            }
        }
        used
    }
}

impl Placeholder {
    /// `{}`.
    pub const ALL: Self = Self::Value { which: ValueSelector::All, part: Part::Path(0) };

    /// Whether the placeholder is `{#}`, `{%}` or `{threads}`. Tripod alone determines these
    /// numbers, so they are harmless anywhere.
    pub(super) fn is_number(self) -> bool {
        matches!(self, Self::Number | Self::JobSlot | Self::Threads)
    }

    /// The environment variable that has the value, if the value is known only when the command
    /// starts.
    pub(super) fn variable(self) -> Option<&'static str> {
        match self {
            Self::JobSlot => Some(SLOT),
            Self::Threads => Some(THREADS),
            Self::Value { .. } | Self::Number => None,
        }
    }

    /// Whether the placeholder stands for all values of a command.
    pub(super) fn stands_for_all_values(self) -> bool {
        matches!(self, Self::Value { which: ValueSelector::All, .. })
    }

    /// The indexes of the values that the placeholder refers to, in a command with `count` values.
    /// In a repeated word, `index` is the index of the current value.
    pub(super) fn indexes(self, count: usize, index: Option<usize>) -> Range<usize> {
        let index = match self {
            Self::Value { which: ValueSelector::All, .. } if index.is_none() => return 0..count,
            Self::Value { which: ValueSelector::All, .. } => index,
            Self::Value { which: ValueSelector::At(at), .. } => index_of_position(at.into(), count),
            Self::Value { which: ValueSelector::None, .. }
            | Self::Number
            | Self::JobSlot
            | Self::Threads => None,
        };
        index.map_or(0..0, |index| index..index + 1)
    }

    /// The texts that replace the placeholder: one for each of its [`indexes`](Self::indexes).
    pub(super) fn texts(self, values: &Values, index: Option<usize>) -> Vec<OsString> {
        let Self::Value { part, .. } = self else { return Vec::new() };
        self.indexes(values.len(), index).map(|index| part.of(&values[index])).collect()
    }
}

impl fmt::Display for Placeholder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (which, part) = match self {
            Self::Value { which, part } => (which, part),
            Self::Number => return f.write_str("{#}"),
            Self::JobSlot => return f.write_str("{%}"),
            Self::Threads => return f.write_str("{threads}"),
        };
        f.write_str("{")?;
        if let ValueSelector::At(position) = which {
            write!(f, "{position}")?;
        }
        let (slashes, extensions) = match part {
            Part::Path(extensions) => ("", *extensions),
            Part::Name(extensions) => ("/", *extensions),
            Part::Directory => ("//", 0),
        };
        write!(f, "{slashes}{:.<1$}}}", "", usize::from(extensions))
    }
}

impl Part {
    fn of(self, value: &OsStr) -> OsString {
        let value = &*guard_leading_dash(value, value);
        let bytes = value.as_bytes();
        let part = match self {
            Self::Path(extensions) => without_extensions(bytes, extensions),
            Self::Name(extensions) => {
                let name = OsStr::from_bytes(without_extensions(basename(bytes), extensions));
                return guard_leading_dash(name, value).into_owned();
            }
            Self::Directory => dirname(bytes),
        };
        OsStr::from_bytes(part).to_owned()
    }
}

/// Prevents a file name from being parsed as an option.
///
/// A `part` such as `-rf` becomes `./-rf` if the `value` that it comes from is an existing file.
/// Other values, such as the number `-5`, stay unchanged.
fn guard_leading_dash<'a>(part: &'a OsStr, value: &OsStr) -> Cow<'a, OsStr> {
    if part.as_bytes().starts_with(b"-") && std::fs::symlink_metadata(value).is_ok() {
        let mut guarded = OsString::from("./");
        guarded.push(part);
        return guarded.into();
    }
    part.into()
}

fn without_extensions(path: &[u8], count: u8) -> &[u8] {
    (0..count).fold(path, |path, _| without_extension(path))
}

/// `a/b.tar.gz` -> `a/b.tar`; a leading dot is part of the name, not the start of an extension.
fn without_extension(path: &[u8]) -> &[u8] {
    let name_start = path.iter().rposition(|b| *b == b'/').map_or(0, |slash| slash + 1);
    match path[name_start..].iter().rposition(|b| *b == b'.') {
        None | Some(0) => path,
        Some(dot) => &path[..name_start + dot],
    }
}

/// `a/b.txt` -> `b.txt`, `a/b/` -> `b`, `/` -> `/`, as basename(1).
fn basename(path: &[u8]) -> &[u8] {
    let path = trim_trailing_slashes(path);
    match path.iter().rposition(|b| *b == b'/') {
        Some(slash) if path.len() > 1 => &path[slash + 1..],
        _ => path,
    }
}

/// `a/b.txt` -> `a`, `b.txt` -> `.`, `/b` -> `/`, as dirname(1).
pub fn dirname(path: &[u8]) -> &[u8] {
    let path = trim_trailing_slashes(path);
    memchr::memrchr(b'/', path).map_or(b".", |slash| trim_trailing_slashes(&path[..=slash]))
}

fn trim_trailing_slashes(path: &[u8]) -> &[u8] {
    let kept = path.iter().rposition(|b| *b != b'/').map_or(path.len().min(1), |last| last + 1);
    &path[..kept]
}
