//! The input of `seal` and `open`: a file, a stream or the output of a command.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::process::ChildStdout;

use super::FileError;
use super::progress::ByteProgress;

/// Where the data come from. Nothing is read, and a named pipe is not opened, before
/// [`open`](Self::open).
pub(crate) struct Source<'a> {
    /// `None` for standard input.
    path: Option<&'a Path>,
    metadata: Metadata,
}

/// An open input, with its name for messages.
pub(crate) struct Input {
    pub(crate) name: String,
    pub(crate) file: File,
    bytes: Option<u64>,
}

impl<'a> Source<'a> {
    /// Standard input if there is no path, or it is `-`.
    pub(crate) fn at(path: Option<&'a Path>) -> Result<Self, FileError> {
        let path = path.filter(|path| *path != "-");
        let metadata = path
            .map_or_else(|| stdin()?.metadata(), Path::metadata)
            .map_err(|error| FileError::Read { name: name_of(path), error })?;
        if metadata.is_dir() {
            return Err(FileError::Directory { name: name_of(path) });
        }
        Ok(Self { path, metadata })
    }

    /// Whether this is a pipe, a terminal or the like. A stream can be read only once, and ends in
    /// the same way whether its writer has finished or failed.
    pub(crate) fn is_stream(&self) -> bool {
        !self.metadata.is_file() && !self.metadata.file_type().is_block_device()
    }

    pub(crate) fn open(&self) -> Result<Input, FileError> {
        let name = name_of(self.path);
        let bytes = self.metadata.is_file().then_some(self.metadata.len());
        match self.path.map_or_else(stdin, File::open) {
            Ok(file) => Ok(Input { name, file, bytes }),
            Err(error) => Err(FileError::Read { name, error }),
        }
    }
}

impl Input {
    pub(super) fn of_command(program: &str, output: ChildStdout) -> Self {
        let name = format!("the output of {program}");
        Self { name, file: OwnedFd::from(output).into(), bytes: None }
    }

    /// A progress bar for one pass over the input.
    pub(crate) fn progress(&self) -> ByteProgress {
        ByteProgress::new(self.bytes)
    }

    pub(super) fn read(&mut self, chunk: &mut [u8]) -> Result<usize, FileError> {
        loop {
            match self.file.read(chunk) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(FileError::Read { name: self.name.clone(), error }),
                Ok(len) => return Ok(len),
            }
        }
    }
}

fn name_of(path: Option<&Path>) -> String {
    path.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string())
}

fn stdin() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}
