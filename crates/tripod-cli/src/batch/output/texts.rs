//! What is made of the values of a command besides the command itself: the beginning of its lines,
//! its directory and the files for its output.

use std::ffi::OsStr;
use std::path::PathBuf;

use super::live::Tag;
use super::results_dir::ResultsDir;
use crate::batch::template::values::Values;
use crate::batch::template::{Syntax, TemplateError, Text};
use crate::verbs::map::args::OutputArgs;

#[derive(Debug, Default)]
pub(crate) struct Texts {
    tag: Option<Text>,
    directory: Option<Text>,
    pub(crate) results: Option<ResultsDir>,
}

impl Texts {
    /// # Errors
    /// If a placeholder in one of them is unknown.
    pub(crate) fn parse(
        output: &OutputArgs,
        directory: Option<&str>,
        syntax: &Syntax,
    ) -> Result<Self, TemplateError> {
        let parse = |text: &OsStr| Text::parse(text, syntax);
        let tag = match &output.tagstring {
            Some(text) => Some(unescaped(text)),
            // Blocks of standard input have no argument.
            None if syntax.count == Some(0) => output.tag.then(String::new),
            None => output.tag.then(|| String::from_utf8_lossy(&syntax.mark).into_owned()),
        };
        let results = output.results.as_ref().map(|path| parse(path.as_os_str())).transpose()?;
        Ok(Self {
            tag: tag.map(|text| parse(text.as_ref())).transpose()?,
            directory: directory.map(|text| parse(text.as_ref())).transpose()?,
            results: results.map(|path| ResultsDir::new(path, syntax.names.clone())),
        })
    }

    pub(crate) fn has_tag(&self) -> bool {
        self.tag.is_some()
    }

    /// The beginning of each line that a command writes.
    pub(crate) fn tag(&self, values: &Values, number: u64) -> Option<Tag> {
        let text = self.tag.as_ref()?.fill(values, number);
        Some(Tag::new(&[text.as_encoded_bytes(), b"\t"].concat()))
    }

    pub(crate) fn directory(&self, values: &Values, number: u64) -> Option<PathBuf> {
        self.directory.as_ref().map(|text| text.fill(values, number).into())
    }
}

/// Replaces the escapes that GNU parallel knows in a tag: `\t`, `\n`, `\r`, and an octal code such as `\033`.
fn unescaped(text: &str) -> String {
    let mut parts = text.split('\\');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (byte, len) = match *part.as_bytes() {
            [b't', ..] => (b'\t', 1),
            [b'n', ..] => (b'\n', 1),
            [b'r', ..] => (b'\r', 1),
            [high @ b'0'..=b'1', middle @ b'0'..=b'7', low @ b'0'..=b'7', ..] => {
                ([high, middle, low].iter().fold(0, |code, digit| code * 8 + (digit - b'0')), 3)
            }
            _ => (b'\\', 0),
        };
        plain.push(char::from(byte));
        plain.push_str(&part[len..]);
    }
    plain
}
