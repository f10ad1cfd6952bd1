//! Keeps the output of commands in the run log.
//!
//! Most outputs are short. They are copied, and the thread that writes the events appends them to two files that
//! all commands share; waking another thread for each would take three times as long as writing it. A long output
//! gets files of its own. So does every output in a directory that the user has named, because scripts look for it
//! there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use tripod_os::private;
use tripod_runner::command::Stream;

use crate::batch::log::location;
use crate::batch::log::output::KeptOutput;
use crate::batch::output::{Capture, CapturedStream};

/// Output up to this length is copied, both streams together.
const SHORT_BYTES_MAX: u64 = 64 << 10;
/// The maximum length of the copies that wait to be written.
const WAITING_BYTES_MAX: usize = 4 << 20;

pub(super) const STREAMS: [Stream; 2] = [Stream::Out, Stream::Err];

/// Copies of short outputs of one stream, which are appended to their shared file together.
#[derive(Debug, Default)]
pub(super) struct ShortOutputs {
    /// The length of the file with all copies in it.
    end: u64,
    waiting: Vec<u8>,
}

impl ShortOutputs {
    /// Starts with a shared file that is `end` bytes long.
    pub(super) fn after(end: u64) -> Self {
        Self { end, waiting: Vec::new() }
    }

    /// Copies an output that [`is_short`], and returns where it will be.
    pub(super) fn add(&mut self, stored: &CapturedStream) -> KeptOutput {
        let at = self.end;
        for chunk in stored.chunks() {
            self.waiting.extend_from_slice(chunk);
            self.end += chunk.len() as u64;
        }
        KeptOutput { bytes: self.end - at, at: Some(at) }
    }

    pub(super) fn are_many(&self) -> bool {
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

/// Writes output of any length to files of its own, in place of those of an earlier attempt; may take long.
pub(super) fn write(folder: &Path, number: u64, output: &Capture) -> io::Result<()> {
    for (path, stream) in location::outputs(folder, number).iter().zip(STREAMS) {
        let stored = output.stream(stream);
        if !stored.is_empty() {
            let mut options = File::options();
            let file = private::open_own(path, options.write(true).create(true).truncate(true))?;
            if let Err(error) = stored.copy_to(file) {
                // On a full disk, an incomplete file would only take space from others.
                let _ = fs::remove_file(path);
                return Err(error);
            }
        } else if let Err(error) = fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}

/// The files that commands share. Each is created with the first output.
#[derive(Debug)]
pub(super) struct SharedFiles([Option<File>; 2]);

impl SharedFiles {
    /// Opens the files that exist, and returns their lengths.
    pub(super) fn open(folder: &Path) -> io::Result<(Self, [u64; 2])> {
        let open = |path: &Path| match private::open_own(path, File::options().append(true)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        };
        let [out, err] = location::shared_outputs(folder);
        let files = [open(&out)?, open(&err)?];
        let mut ends = [0; 2];
        for (end, file) in ends.iter_mut().zip(&files) {
            *end = file.as_ref().map_or(Ok(0), |file| file.metadata().map(|file| file.len()))?;
        }
        Ok((Self(files), ends))
    }

    pub(super) fn append(&mut self, folder: &Path, outputs: &[Vec<u8>; 2]) -> io::Result<()> {
        let paths = location::shared_outputs(folder);
        for ((file, bytes), path) in self.0.iter_mut().zip(outputs).zip(paths) {
            if bytes.is_empty() {
                continue;
            }
            if file.is_none() {
                let mut options = File::options();
                *file = Some(private::open_own(&path, options.append(true).create(true))?);
            }
            file.as_mut().map_or(Ok(()), |file| file.write_all(bytes))?;
        }
        Ok(())
    }
}
