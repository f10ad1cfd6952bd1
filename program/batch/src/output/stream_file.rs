//! The file that holds one stream of a command's output. [`super::capture`] decides when output
//! needs one.
//!
//! Tripod's own temporary file has no name, so a killed run leaves nothing behind. The run log can
//! take that file over by giving it a name, and long output is then written only once.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Take, Write};
use std::path::Path;

use tripod_os::{private, user_dirs};

use super::section::Section;

#[derive(Debug)]
pub(super) enum StreamFile {
    Temporary(TemporaryFile),
    /// A file that the command has written itself, and that other processes may still change.
    Adopted(File),
    /// Output in the log of an earlier run. Its file is opened only when it is printed, because
    /// thousands may be waiting.
    Logged(Section),
}

impl StreamFile {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Temporary(temporary) => temporary.bytes,
            Self::Adopted(file) => file.metadata().map_or(0, |file| file.len()),
            Self::Logged(section) => section.bytes,
        }
    }

    /// Passes the output after its first `skipped_bytes` to `read_all`.
    ///
    /// # Errors
    /// Also if the file ends early: other programs can reach a file in the log, and may have cut it
    /// short.
    pub(super) fn read(
        &self,
        skipped_bytes: u64,
        read_all: impl FnOnce(&mut Take<&File>) -> io::Result<()>,
    ) -> io::Result<()> {
        let opened;
        let (mut file, start, bytes) = match self {
            Self::Temporary(temporary) => (&temporary.file, 0, temporary.bytes),
            Self::Adopted(file) => (file, 0, file.metadata()?.len()),
            Self::Logged(section) => {
                opened = private::open_own(&section.path, File::options().read(true))?;
                (&opened, section.start, section.bytes)
            }
        };
        file.seek(SeekFrom::Start(start + skipped_bytes))?;
        let mut rest = file.take(bytes.saturating_sub(skipped_bytes));
        read_all(&mut rest)?;
        if rest.limit() > 0 {
            let text = "another program has cut short the file with a command's output";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        Ok(())
    }
}

/// A file in the [directory for large temporary files](user_dirs::scratch).
#[derive(Debug)]
pub(super) struct TemporaryFile {
    file: File,
    bytes: u64,
    /// The CRC-32C for the run log. It is computed during the writes, so that the log need not read
    /// the file.
    checksum: u32,
}

impl TemporaryFile {
    pub(super) fn create() -> io::Result<Self> {
        let file = tempfile::tempfile_in(user_dirs::scratch()).map_err(with_advice)?;
        Ok(Self { file, bytes: 0, checksum: 0 })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes).map_err(with_advice)?;
        self.bytes += bytes.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        Ok(())
    }

    pub(super) fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Gives the file the name `path`. This fails if `path` is on another file system, and outside
    /// Linux.
    pub(super) fn link(&self, path: &Path) -> io::Result<()> {
        private::link_nameless(&self.file, path)
    }
}

/// Adds to the error of a temporary file where that file is, and what the user can do.
fn with_advice(error: io::Error) -> io::Error {
    // Callers recognise a shortage of descriptors by its code.
    if tripod_os::process::is_shortage(&error) {
        return error;
    }
    let folder = user_dirs::scratch();
    let text = format!("cannot keep output in {}: {error}", folder.display());
    io::Error::new(error.kind(), text + "; set TMPDIR to a directory with free space")
}
