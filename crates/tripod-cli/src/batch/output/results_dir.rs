//! `--results`: the output of each command in files of its own, arranged as by GNU parallel.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use tripod_runner::CommandError;
use tripod_runner::command::{Outcome, Stream};

use super::capture::{Capture, Finished};
use crate::batch::template::{Text, Values};

/// The directory, or the pattern for file names, that `--results` has given.
#[derive(Debug, Clone)]
pub(crate) struct ResultsDir {
    path: Text,
    /// The names of the columns. Without them, the directories are called 1, 2 and so on.
    names: Vec<Vec<u8>>,
}

/// The files of one command.
#[derive(Debug)]
pub(crate) struct ResultFiles {
    out: PathBuf,
    err: PathBuf,
    seq: PathBuf,
    number: u64,
}

impl ResultsDir {
    pub(crate) fn new(path: Text, names: Vec<Vec<u8>>) -> Self {
        Self { path, names }
    }

    /// `DIR/1/ARGUMENT/stdout`, or `DIR`, `DIR.err` and `DIR.seq` if it has placeholders.
    pub(crate) fn files(&self, values: &Values, number: u64) -> ResultFiles {
        let path = PathBuf::from(self.path.fill(values, number));
        if self.path.has_placeholder() {
            let with = |extension: &str| {
                let mut path = path.clone().into_os_string();
                path.push(extension);
                path.into()
            };
            return ResultFiles { err: with(".err"), seq: with(".seq"), out: path, number };
        }
        let mut folder = path;
        for (index, value) in values.iter().enumerate() {
            let number = || (index + 1).to_string().into_bytes();
            let name = self.names.get(index).cloned().unwrap_or_else(number);
            folder.push(escaped(&name));
            folder.push(escaped(value.as_bytes()));
        }
        let [out, err, seq] = ["stdout", "stderr", "seq"].map(|name| folder.join(name));
        ResultFiles { out, err, seq, number }
    }
}

impl ResultFiles {
    /// Writes the output of a command that has ended. If that is impossible, the command counts as failed.
    pub(crate) fn write(&self, mut finished: Finished) -> Finished {
        if let Err((path, error)) = self.copy(&finished.output) {
            let text = format!("its output could not be written to {}: {error}", path.display());
            finished.outcome = Outcome::Error(CommandError::Given(text));
        }
        finished
    }

    fn copy(&self, output: &Capture) -> Result<(), (&Path, io::Error)> {
        let create = |path: &Path| {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            File::create(path)
        };
        for (path, stream) in [(&self.out, Stream::Out), (&self.err, Stream::Err)] {
            let copied = create(path).and_then(|file| output.stream(stream).copy_to(file));
            copied.map_err(|error| (&**path, error))?;
        }
        fs::write(&self.seq, format!("{}\n", self.number)).map_err(|error| (&*self.seq, error))
    }
}

/// A value as the name of a directory.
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
    use crate::batch::template::Syntax;

    fn out(path: &str, values: &[&str], names: &[&str]) -> PathBuf {
        let path =
            Text::parse(path.as_ref(), &Syntax { count: None, ..Syntax::default() }).unwrap();
        let names = names.iter().map(|name| name.as_bytes().to_vec()).collect();
        let values = Values::new(values.iter().map(OsString::from)).unwrap();
        ResultsDir::new(path, names).files(&values, 7).out
    }

    #[test]
    fn each_value_is_a_directory() {
        assert_eq!(out("out", &["a/b", "c"], &[]), Path::new(r"out/1/a\_b/2/c/stdout"));
        assert_eq!(out("out", &["..", ""], &["x"]), Path::new(r"out/x/\../2/\0/stdout"));
        assert_eq!(out("o/{1/.}-{2}.txt", &["d/a.x", "c"], &[]), Path::new("o/a-c.txt"));
    }
}
