//! Identifies the version of the code that a process has loaded. A process that starts after a
//! deploy has different code than the older processes, which are then ended.

use std::collections::BTreeMap;
use std::ffi::OsString;

use serde::Deserialize;

/// Maps each module or file to a stamp that changes when its contents change.
#[derive(Debug, Default, Clone, Deserialize)]
pub(crate) struct Code(BTreeMap<String, String>);

impl Code {
    /// Stamps the files that the command line names, for programs that do not describe their code.
    pub(crate) fn of_words(words: &[OsString]) -> Self {
        let stamp = |word: &OsString| {
            let file = std::fs::metadata(word).ok().filter(std::fs::Metadata::is_file)?;
            Some((word.display().to_string(), format!("{} {:?}", file.len(), file.modified().ok())))
        };
        Self(words.iter().filter_map(stamp).collect())
    }

    /// Replaces this with the description that the program has sent, unless that is empty.
    pub(crate) fn replace_by(&mut self, told: Self) {
        if !told.0.is_empty() {
            *self = told;
        }
    }

    /// The name of a module or file that both processes have loaded, in different versions. Parts
    /// that only one process has loaded are ignored.
    pub(crate) fn difference<'a>(&'a self, other: &Self) -> Option<&'a str> {
        let differs =
            |(name, stamp): &(&String, &String)| other.0.get(*name).is_some_and(|it| it != *stamp);
        self.0.iter().find(differs).map(|(name, _)| name.as_str())
    }
}
