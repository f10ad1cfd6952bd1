//! Which code a process has loaded. A process that starts after a deploy has other code than its elders, which then end.

use std::collections::BTreeMap;
use std::ffi::OsString;

use serde::Deserialize;

/// For each module or file, a text that changes with it.
#[derive(Debug, Default, Clone, Deserialize)]
pub(crate) struct Code(BTreeMap<String, String>);

impl Code {
    /// The files that the command line names, for programs that do not describe their code.
    pub(crate) fn of_words(words: &[OsString]) -> Self {
        let stamp = |word: &OsString| {
            let file = std::fs::metadata(word).ok().filter(std::fs::Metadata::is_file)?;
            Some((word.display().to_string(), format!("{} {:?}", file.len(), file.modified().ok())))
        };
        Self(words.iter().filter_map(stamp).collect())
    }

    /// Takes what the program itself says, if that is anything.
    pub(crate) fn replace_by(&mut self, told: Self) {
        if !told.0.is_empty() {
            *self = told;
        }
    }

    /// A part that both have, in different versions. What only one has loaded says nothing.
    pub(crate) fn difference<'a>(&'a self, other: &Self) -> Option<&'a str> {
        let differs =
            |(name, stamp): &(&String, &String)| other.0.get(*name).is_some_and(|it| it != *stamp);
        self.0.iter().find(differs).map(|(name, _)| name.as_str())
    }
}
