//! The tests that have left something unchecked, because the machine lacks what they need.
//!
//! Cargo counts such a test as passed. So the test appends a line `NAME lacks WHAT` to the file
//! that [`VARIABLE`] names (`support/testing`), and `ci` and `verify` read that file.

use std::path::Path;
use std::{env, fs, io};

pub(crate) const VARIABLE: &str = "TRIPOD_SKIPS";

/// How the lacks begin that no installation can remedy.
const EXPECTED: [&str; 2] = ["root", "kernel support for "];

/// The lines of the file, sorted and without repetition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Skips {
    pub(crate) expected: Vec<String>,
    pub(crate) unexpected: Vec<String>,
}

impl Skips {
    /// Creates or empties the file at `path`.
    pub(crate) fn clear(path: &Path) -> io::Result<()> {
        fs::write(path, "")
    }

    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        fs::read_to_string(path).map(|text| Self::parse(&text))
    }

    fn parse(text: &str) -> Self {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines.dedup();
        let (expected, unexpected) = lines.into_iter().partition(|line| {
            let what = line.split_once(" lacks ").map_or("", |(_, what)| what);
            EXPECTED.iter().any(|expected| what.starts_with(expected))
        });
        Self { expected, unexpected }
    }

    /// One line for each skip.
    pub(crate) fn list(&self) -> String {
        let expected = self.expected.iter().map(|line| format!("skipped, as expected: {line}\n"));
        let unexpected = self.unexpected.iter().map(|line| format!("SKIPPED: {line}\n"));
        expected.chain(unexpected).collect()
    }
}

/// Whether an unexpected skip is a failure. CI installs every tool, which a contributor need not
/// do.
pub(crate) fn are_forbidden() -> bool {
    env::var_os("CI").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_cannot_be_installed_is_expected() {
        let text = "c lacks mandoc\nb lacks root\na lacks kernel support for huge pages\nc lacks mandoc\nroot\n";
        assert_eq!(
            Skips::parse(text).list(),
            "skipped, as expected: a lacks kernel support for huge pages\n\
             skipped, as expected: b lacks root\n\
             SKIPPED: c lacks mandoc\n\
             SKIPPED: root\n"
        );
        assert_eq!(Skips::parse(""), Skips::default());
    }
}
