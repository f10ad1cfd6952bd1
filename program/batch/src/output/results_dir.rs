//! `--results`: the output of each command in files of its own, arranged as by GNU parallel.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use tripod_runner::CommandError;
use tripod_runner::command::{CommandOutcome, Stream, with_slot};

use super::capture::FinishedJob;
use crate::named_files::FileStamps;
use crate::template::{NameTemplate, Values};

/// The directory, or the pattern for file names, that `--results` has given.
#[derive(Debug, Clone)]
pub struct ResultsDir {
    path: NameTemplate,
    /// The names of the columns. Without them, the directories are called 1, 2 and so on.
    names: Vec<Vec<u8>>,
}

/// The files for the standard output, the standard error and the number of a command.
pub type ResultFiles = [PathBuf; 3];

/// The files `stdout`, `stderr` and `seq` in `path` if it `is_directory`; otherwise `PATH`,
/// `PATH.err` and `PATH.seq`.
pub fn files_at(path: &Path, is_directory: bool) -> ResultFiles {
    if is_directory {
        return ["stdout", "stderr", "seq"].map(|name| path.join(name));
    }
    ["", ".err", ".seq"].map(|end| [path.as_os_str(), end.as_ref()].join(OsStr::new("")).into())
}

/// Creates a file, and the directories above it.
pub fn create_file(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create(path)
}

impl ResultsDir {
    pub fn new(path: NameTemplate, names: Vec<Vec<u8>>) -> Self {
        Self { path, names }
    }

    pub(crate) fn has_job_slot(&self) -> bool {
        self.path.has_job_slot()
    }

    /// The files for the results of one command. They are in `DIR/1/ARGUMENT`, unless the path has
    /// placeholders.
    pub fn files(&self, values: &Values, number: u64, slot: Option<u32>) -> ResultFiles {
        let mut path = PathBuf::from(with_slot(&self.path.fill(values, number), slot));
        let is_directory = !self.path.has_placeholder();
        for (index, value) in values.iter().enumerate().filter(|_| is_directory) {
            let position = || (index + 1).to_string().into_bytes();
            path.push(escaped(&self.names.get(index).cloned().unwrap_or_else(position)));
            path.push(escaped(value.as_bytes()));
        }
        files_at(&path, is_directory || path.as_os_str().as_bytes().ends_with(b"/"))
    }
}

/// Writes the output of command `number`, which has ended. If that is impossible, the command
/// counts as failed.
pub fn write(files: &ResultFiles, number: u64, mut finished: FinishedJob) -> FinishedJob {
    let [out, err, seq] = files;
    let copy = |path, stream| {
        let copied =
            create_file(path).and_then(|file| finished.output.stream(stream).copy_to(file));
        copied.map_err(|error| (path, error))
    };
    let write_number = |()| fs::write(seq, format!("{number}\n")).map_err(|error| (&**seq, error));
    let copied = copy(out, Stream::Out).and_then(|()| copy(err, Stream::Err));
    if let Err((path, error)) = copied.and_then(write_number) {
        let text = format!("its output could not be written to {}: {error}", path.display());
        finished.outcome = CommandOutcome::Error(CommandError::Given(text));
    }
    finished
}

/// Whether the `files` of a saved result are still there. Files of another run are recognised by
/// the `seq` file, which a user who edits the output leaves alone.
pub fn are_intact([out, _, seq]: &ResultFiles, stamps: &FileStamps) -> bool {
    out.exists() && !stamps.is_replaced(seq)
}

/// Escapes a value so that it can be the name of a directory.
fn escaped(value: &[u8]) -> OsString {
    let mut name = Vec::with_capacity(value.len());
    for byte in value {
        match byte {
            b'/' => name.extend_from_slice(b"\\_"),
            b'\\' => name.extend_from_slice(b"\\\\"),
            b'\t' => name.extend_from_slice(b"\\t"),
            byte => name.push(*byte),
        }
    }
    match &name[..] {
        b"" => OsStr::new("\\0").to_owned(),
        b"." | b".." => OsString::from_vec([b"\\", &name[..]].concat()),
        _ => OsString::from_vec(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::Syntax;

    fn out(path: &str, values: &[&str], names: &[&str]) -> PathBuf {
        let path = NameTemplate::parse(path.as_ref(), &Syntax { count: None, ..Syntax::default() })
            .unwrap();
        let names = names.iter().map(|name| name.as_bytes().to_vec()).collect();
        let values = Values::new(values.iter().map(OsString::from)).unwrap();
        ResultsDir::new(path, names).files(&values, 7, None)[0].clone()
    }

    #[test]
    fn each_value_is_a_directory() {
        assert_eq!(out("out", &["a/b", "c"], &[]), Path::new(r"out/1/a\_b/2/c/stdout"));
        assert_eq!(out("out", &["..", ""], &["x"]), Path::new(r"out/x/\../2/\0/stdout"));
        assert_eq!(out("o/{1/.}-{2}.txt", &["d/a.x", "c"], &[]), Path::new("o/a-c.txt"));
        assert_eq!(out("o/{}/", &["a"], &[]), Path::new("o/a/stdout"));
    }
}
