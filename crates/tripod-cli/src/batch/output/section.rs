//! A part of a file that holds the output of a command of an earlier run.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Take};
use std::path::PathBuf;

/// One output of a command: a part of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) path: PathBuf,
    pub(crate) start: u64,
    pub(crate) bytes: u64,
}

impl Section {
    /// Whether the file has the whole section. After a power failure, the end may be missing.
    pub(crate) fn is_whole(&self) -> bool {
        self.path.symlink_metadata().is_ok_and(|file| file.len() >= self.start + self.bytes)
    }

    /// The last `bytes` of the section.
    pub(crate) fn tail(self, bytes: u64) -> Self {
        let cut = self.bytes.saturating_sub(bytes);
        Self { start: self.start + cut, bytes: self.bytes - cut, ..self }
    }

    /// Returns a reader of the section in `file`, which the caller has opened.
    pub(crate) fn read_from(&self, mut file: File) -> io::Result<Take<File>> {
        file.seek(SeekFrom::Start(self.start))?;
        Ok(file.take(self.bytes))
    }
}
