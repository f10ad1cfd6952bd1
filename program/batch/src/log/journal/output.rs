//! Keeps the output of commands in the run log.
//!
//! Most outputs are short. They are copied in memory, and the thread that writes the events appends
//! them to two files that all commands share; waking another thread for each output would take
//! three times as long as writing that output. A long output gets files of its own. So does every
//! output in a directory that the user has named, because scripts look for it there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tripod_os::private;
use tripod_runner::command::Stream;

use crate::log::location;
use crate::log::output::KeptOutput;
use crate::output::{Capture, CapturedStream};

/// Output up to this length, both streams together, counts as short: it is copied in memory and
/// appended to the shared files. Longer output gets files of its own.
const SHORT_BYTES_MAX: u64 = 64 << 10;
/// Once this many bytes of short outputs wait to be written, further outputs go to files of their
/// own instead of being copied in memory.
const WAITING_BYTES_MAX: usize = 4 << 20;

pub(super) const STREAMS: [Stream; 2] = [Stream::Out, Stream::Err];

/// Copies of short outputs of one stream, which are appended to their shared file together.
#[derive(Debug, Default)]
pub(super) struct ShortOutputs {
    /// The length that the shared file has once all copies are written.
    end: u64,
    waiting: Vec<u8>,
}

impl ShortOutputs {
    pub(super) fn at_end_of(file: &SharedFile) -> Self {
        Self { end: file.initial_len, waiting: Vec::new() }
    }

    /// Copies an output that [`is_short`], and returns the place that it will have in the shared
    /// file.
    pub(super) fn add(&mut self, stored: &CapturedStream) -> KeptOutput {
        let at = self.end;
        let mut checksum = 0;
        for chunk in stored.chunks() {
            self.waiting.extend_from_slice(chunk);
            self.end += chunk.len() as u64;
            checksum = crc32c::crc32c_append(checksum, chunk);
        }
        KeptOutput { bytes: self.end - at, at: Some(at), checksum: Some(checksum) }
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= WAITING_BYTES_MAX
    }

    /// Returns the bytes that wait to be written.
    pub(super) fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.waiting)
    }
}

pub(super) fn is_short(output: &Capture) -> bool {
    let [out, err] = STREAMS.map(|stream| output.stream(stream).len());
    !output.is_in_files() && out + err <= SHORT_BYTES_MAX
}

/// Stores output of any length in files of its own, replacing the files of an earlier attempt.
/// Returns the checksums of both streams. This may take long.
pub(super) fn write(folder: &Path, number: u64, output: &Capture) -> io::Result<[u32; 2]> {
    let mut checksums = [0; 2];
    for (path, stream) in location::outputs(folder, number).iter().zip(STREAMS) {
        if let Err(error) = fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        let stored = output.stream(stream);
        if !stored.is_empty() {
            checksums[stream as usize] = stored.checksum()?;
            // On a full disk, an incomplete file would only take space from others.
            stored.save_as(path).inspect_err(|_| drop(fs::remove_file(path)))?;
        }
    }
    Ok(checksums)
}

/// The file for the short outputs of one stream. It is created with the first output.
#[derive(Debug)]
pub(super) struct SharedFile {
    path: PathBuf,
    file: Option<File>,
    initial_len: u64,
}

impl SharedFile {
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let (initial_len, file) = match private::open_own(&path, File::options().append(true)) {
            Ok(file) => (file.metadata()?.len(), Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (0, None),
            Err(error) => return Err(error),
        };
        Ok(Self { path, file, initial_len })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.file.is_none() && !bytes.is_empty() {
            self.file =
                Some(private::open_own(&self.path, File::options().append(true).create(true))?);
        }
        self.file.as_mut().map_or(Ok(()), |file| file.write_all(bytes))
    }
}
