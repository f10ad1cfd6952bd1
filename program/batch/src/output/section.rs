//! A part of a file that holds the output of a command of an earlier run.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Take};
use std::path::PathBuf;

use tripod_os::private;

/// One output of a command: a part of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section {
    pub path: PathBuf,
    pub start: u64,
    pub bytes: u64,
    /// The CRC-32C of the whole output. Old logs lack it.
    pub checksum: Option<u32>,
}

impl Section {
    /// Whether the file still has the output. A power failure may have cut it short, or left zeros
    /// in its place.
    pub fn is_whole(&self) -> io::Result<bool> {
        let file = match private::open_own(&self.path, File::options().read(true)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened?,
        };
        let mut reader = BufReader::new(self.read_from(file)?);
        let mut checksum = 0;
        let mut is_zeroed = self.bytes > 0;
        while let chunk @ [_, ..] = reader.fill_buf()? {
            checksum = crc32c::crc32c_append(checksum, chunk);
            is_zeroed = is_zeroed && chunk.iter().all(|byte| *byte == 0);
            let len = chunk.len();
            reader.consume(len);
        }
        let has_all = reader.get_ref().limit() == 0;
        Ok(has_all && self.checksum.map_or(!is_zeroed, |expected| checksum == expected))
    }

    /// The last `bytes` of the section.
    pub fn tail(self, bytes: u64) -> Self {
        let cut = self.bytes.saturating_sub(bytes);
        Self { start: self.start + cut, bytes: self.bytes - cut, ..self }
    }

    /// Returns a reader of the section in `file`, which the caller has opened.
    pub fn read_from(&self, mut file: File) -> io::Result<Take<File>> {
        file.seek(SeekFrom::Start(self.start))?;
        Ok(file.take(self.bytes))
    }
}
