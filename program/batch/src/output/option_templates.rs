//! The options other than the command that can have placeholders: the tag before each line, the
//! working directory, the directory for results, and the files that are sent to a worker or
//! returned from it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use tripod_runner::command::with_slot;

use super::live::Tag;
use super::results_dir::ResultsDir;
use crate::template::{NameTemplate, Syntax, TemplateError, Values};

#[derive(Debug, Default)]
pub struct OptionTemplates {
    tag: Option<NameTemplate>,
    directory: Option<NameTemplate>,
    pub results: Option<ResultsDir>,
    /// The files that are sent to a worker with a command. `returned` has the files that come back.
    pub sent: Vec<NameTemplate>,
    pub returned: Vec<NameTemplate>,
    /// The files that all commands on a worker get.
    pub common: Vec<PathBuf>,
}

/// The text before each line of output.
#[derive(Debug, Clone, Copy)]
pub enum TagOption<'a> {
    /// The argument of the command.
    Argument,
    /// A text with placeholders and escapes.
    Text(&'a str),
}

impl OptionTemplates {
    pub fn parse(
        tag: Option<TagOption<'_>>,
        directory: Option<&str>,
        results: Option<&Path>,
        syntax: &Syntax,
    ) -> Result<Self, TemplateError> {
        let parse = |text: &OsStr| NameTemplate::parse(text, syntax);
        let tag = tag.map(|tag| match tag {
            TagOption::Text(text) => unescaped(text),
            // Blocks of standard input have no argument.
            TagOption::Argument if syntax.count == Some(0) => String::new(),
            TagOption::Argument => String::from_utf8_lossy(&syntax.mark).into_owned(),
        });
        let results = results.map(|path| parse(path.as_os_str())).transpose()?;
        Ok(Self {
            tag: tag.map(|text| parse(text.as_ref())).transpose()?,
            directory: directory.map(|text| parse(text.as_ref())).transpose()?,
            results: results.map(|path| ResultsDir::new(path, syntax.names.clone())),
            ..Self::default()
        })
    }

    /// Whether a tag or the name of a result has `{%}`.
    pub fn shows_job_slot(&self) -> bool {
        self.tag.as_ref().is_some_and(NameTemplate::has_job_slot)
            || self.results.as_ref().is_some_and(ResultsDir::has_job_slot)
    }

    pub(crate) fn has_tag(&self) -> bool {
        self.tag.is_some()
    }

    /// The beginning of each line that a command writes. It still needs [the job
    /// slot](Tag::in_slot).
    pub fn tag(&self, values: &Values, number: u64) -> Option<Tag> {
        let text = self.tag.as_ref()?.fill(values, number);
        Some(Tag::new(&[text.as_encoded_bytes(), b"\t"].concat()))
    }

    /// The files that the options name for a command: its result files, and the files that are sent
    /// to a worker or returned from it.
    pub fn files(&self, values: &Values, number: u64) -> Vec<PathBuf> {
        let results = self.results.iter().map(|results| results.files(values, number, None));
        let results = results.flat_map(|[out, _, seq]| [out, seq]);
        let travelling = self.sent.iter().chain(&self.returned);
        let travelling = travelling.flat_map(|text| text.fill_each(values, number));
        results.chain(travelling.map(PathBuf::from)).collect()
    }

    /// The working directory of a command, without its job slot. So a resumed run finds the same
    /// directory again.
    pub fn directory(&self, values: &Values, number: u64) -> Option<PathBuf> {
        Some(with_slot(self.marked_directory(values, number)?.as_os_str(), None).into())
    }

    /// The working directory of a command, with a mark for its job slot.
    pub(crate) fn marked_directory(&self, values: &Values, number: u64) -> Option<PathBuf> {
        self.directory.as_ref().map(|text| text.fill(values, number).into())
    }
}

/// Replaces the escapes that GNU parallel knows in a tag: `\t`, `\n`, `\r`, and an octal code such
/// as `\033`.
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
