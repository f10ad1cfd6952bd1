//! Recognises the work on an output file in a later attempt, where the file has another name.
//!
//! Names from `mktemp`, the clock or a process ID change with each attempt. So an untouched partial
//! file is harmless if the rerun has done the same work under a new name.

use std::path::Path;

use serde::{Deserialize, Serialize};
use tripod_machine::estimates::hash;

/// A name with this many digits may hold a time, a process ID or a UUID.
const MADE_UP_DIGITS_MIN: usize = 4;

/// The process that fills a file. Its words are hashed, since they are stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Writer {
    program: u32,
    /// The command line without the name of the file, and the path of standard input.
    call: u32,
    /// Whether the process got the file from its caller, as standard output or as an argument.
    pub(super) is_told_name: bool,
}

impl Writer {
    pub(crate) fn new(
        words: &[String],
        input: Option<&Path>,
        file: &Path,
        is_stdout: bool,
    ) -> Self {
        let is_file = |word: &str| {
            let name = word.rsplit_once('=').map_or(word, |(_, value)| value);
            !is_stdout && !name.is_empty() && file.ends_with(name.trim_start_matches("./"))
        };
        let others =
            Vec::from_iter(words.iter().filter(|word| !is_file(word)).map(String::as_bytes));
        let input = input.map(|path| path.as_os_str().as_encoded_bytes()).unwrap_or_default();
        Self {
            program: words.first().map_or(0, |word| hash(word.as_bytes()) as u32),
            call: hash(&[&others.join(&0), input].join(&0)) as u32,
            is_told_name: is_stdout || others.len() < words.len(),
        }
    }

    /// Whether this process has written to `path` what the `killed` one was writing to `partial`.
    /// Ask after the end of the attempt.
    pub(super) fn redoes(&self, path: &Path, killed: &Self, partial: &Path) -> bool {
        let is_temporary = || path.as_os_str().len() == partial.as_os_str().len() && !path.exists();
        // A program that chooses names itself may write many files in one call, and skip those that
        // exist.
        let is_made_up =
            path.iter().zip(partial).filter(|(new, old)| new != old).all(|(new, _)| {
                new.as_encoded_bytes().iter().filter(|it| it.is_ascii_digit()).count()
                    >= MADE_UP_DIGITS_MIN
            });
        (self.call == killed.call && (killed.is_told_name || is_made_up))
            || (self.program == killed.program && is_temporary())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_work_is_recognised_under_a_new_name_and_other_work_is_not() {
        let folder = tempfile::tempdir().unwrap();
        // The last word is the file, which is standard output after `>`.
        let parse = |line: &str| {
            let mut words = Vec::from_iter(line.split(' ').map(str::to_owned));
            let path = folder.path().join(words.pop().unwrap());
            if !path.ends_with("gone") {
                std::fs::write(&path, "").unwrap();
            }
            (Writer::new(&words, None, &path, line.contains('>')), path)
        };
        for (killed, later, expected) in [
            ("jq a > monday", "jq a > tuesday", true),
            ("sort a -o one one", "sort a -o two two", true),
            ("cc1 x.i temp", "cc1 y.i gone", true),
            ("train run-1425.txt", "train run-1426.txt", true),
            ("jq a > a.out", "jq b > b.out", false),
            ("convert in/a.png a.png a.png", "convert in/b.png b.png b.png", false),
            ("convert-all a.png", "convert-all b.png", false),
            ("sort a > temp", "xz b > gone", false),
        ] {
            let [(writer, partial), (rerun, path)] = [killed, later].map(parse);
            assert_eq!(rerun.redoes(&path, &writer, &partial), expected, "{killed}; {later}");
        }
    }
}
