//! What is made of the values of a command besides the command itself: the beginning of its lines,
//! its directory and the files for its output.

use std::ffi::OsStr;
use std::path::PathBuf;

use super::args::OutputArgs;
use super::live::Tag;
use super::results_dir::ResultsDir;
use super::template::{Syntax, TemplateError, Text};
use super::values::Values;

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
            Some(text) => Some(text.as_str()),
            // Blocks of standard input have no argument.
            None if syntax.count == Some(0) => output.tag.then_some(""),
            None => output.tag.then_some("{}"),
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
