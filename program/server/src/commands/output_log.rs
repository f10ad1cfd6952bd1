//! Stores the output of commands in files that can be read while they run.
//!
//! An attempt has up to two files, named after its task and its number: `17.1.out` and `17.1.err`,
//! or `17.1.log` with both streams in the order in which they were written. A missing file means no
//! output. If the command is rerun with more memory, the files start empty again.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use tokio::sync::oneshot;
use tripod_os::private::FILE_MODE;
use tripod_os::process::is_shortage;
use tripod_runner::command::{CommandOutcome, Output, Stream};
use tripod_text::units::Size;

use super::{StartRequest, TaskAttempt};

/// How much of a stream to buffer while no file descriptor is available for its file. Beyond that,
/// the buffered output and all further output are dropped.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// Output is cut off when the free disk space falls below this size or half of the disk, whichever
/// is less.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// The free disk space is checked each time the output has grown by this much.
const LOOK_EVERY_BYTES: u64 = 256 << 10;

/// The files of an attempt: one for each stream, or one for both.
pub(crate) fn files(folder: &Path, attempt: TaskAttempt, is_joined: bool) -> Vec<PathBuf> {
    let names: &[&str] = if is_joined { &["log"] } else { &["out", "err"] };
    let TaskAttempt { id, number } = attempt;
    names.iter().map(|name| folder.join(format!("{id}.{number}.{name}"))).collect()
}

/// The task that a file with this name belongs to; `None` if it is not an output file.
pub(crate) fn task_of(name: &str) -> Option<u64> {
    let parts: Vec<&str> = name.split('.').collect();
    match parts[..] {
        [id, attempt, "out" | "err" | "log"] => attempt.parse::<u32>().ok().and(id.parse().ok()),
        [id, "partial"] => id.parse().ok(),
        _ => None,
    }
}

/// Whether the disk of `folder` has no room for more output.
pub(crate) fn is_nearly_full(folder: &Path) -> bool {
    let disk = tripod_os::disk::capacity(folder);
    disk.is_some_and(|disk| disk.free_bytes < FREE_BYTES_MIN.min(disk.total_bytes / 2))
}

/// Writes the output of a command, up to the limit.
#[derive(Debug)]
pub struct OutputLog {
    /// One file per stream, or one for both.
    outputs: Vec<OutputFile>,
    bytes_max: u64,
    pub kept_bytes: u64,
    /// Output beyond the limit, or after an error.
    pub dropped_bytes: u64,
    /// Why no further output is stored: a write has failed, or the disk is nearly full. The command
    /// keeps running.
    error: Option<String>,
    pub(super) start_request: Option<StartRequest>,
}

#[derive(Debug)]
struct OutputFile {
    path: PathBuf,
    /// Opened at the first byte.
    file: Option<File>,
    /// Output that is not written yet: empty, unless no file descriptor was available to open the
    /// file.
    unwritten: Vec<u8>,
}

impl OutputLog {
    /// Creates the log for one run of a command, and discards the output of an earlier run of the
    /// same attempt.
    pub(super) fn begin(paths: Vec<PathBuf>, bytes_max: u64) -> Self {
        for path in &paths {
            // Truncate the file instead of removing it, so that its readers notice. Errors are
            // ignored, since the file usually does not exist.
            let _ = File::options().write(true).truncate(true).open(path);
        }
        let outputs =
            paths.into_iter().map(|path| OutputFile { path, file: None, unwritten: Vec::new() });
        Self {
            outputs: outputs.collect(),
            bytes_max,
            kept_bytes: 0,
            dropped_bytes: 0,
            error: None,
            start_request: None,
        }
    }

    /// Stops storing output if the disk is nearly full, so that the queue keeps the space that it
    /// needs.
    fn look_at_disk(&mut self, new_bytes: u64) {
        let is_due =
            (self.kept_bytes + new_bytes) / LOOK_EVERY_BYTES > self.kept_bytes / LOOK_EVERY_BYTES;
        if is_due
            && self.error.is_none()
            && self.outputs[0].path.parent().is_some_and(is_nearly_full)
        {
            self.error = Some("the disk is nearly full".to_owned());
        }
    }

    /// If `written` is an error, drops the unwritten output of file `index` and remembers the
    /// error, so that no further output is stored.
    fn record(&mut self, index: usize, written: io::Result<()>) {
        let Err(error) = written else { return };
        let output = &mut self.outputs[index];
        let lost_bytes = std::mem::take(&mut output.unwritten).len() as u64;
        self.kept_bytes -= lost_bytes;
        self.dropped_bytes += lost_bytes;
        let path = output.path.display();
        self.error.get_or_insert_with(|| format!("cannot write {path}: {error}"));
    }

    /// The stream for notes of Tripod: standard error, unless both streams share a file.
    fn stream_for_notes(&self) -> Stream {
        if self.outputs.len() > 1 { Stream::Err } else { Stream::Out }
    }

    /// Ends the output with a line that says how much is missing, so that nobody takes a part for
    /// the whole.
    fn note_dropped_output(&mut self) {
        let limit = format!("the server stores only the first {}", Size(self.bytes_max));
        let cause = self.error.as_ref().unwrap_or(&limit);
        let note = format!("\ntripod: dropped {} of output: {cause}\n", Size(self.dropped_bytes));
        let stream = self.stream_for_notes();
        let output = &mut self.outputs[stream as usize];
        output.unwritten.extend_from_slice(note.as_bytes());
        if let Err(error) = output.write_out() {
            tracing::warn!(path = %output.path.display(), %error, "output of a command is lost");
        }
    }
}

impl Output for OutputLog {
    async fn may_start(&mut self) -> bool {
        let Some(request) = self.start_request.take() else { return true };
        let (permit, answer) = oneshot::channel();
        request.send(permit).is_ok() && answer.await.is_ok()
    }

    /// Stores output up to the size limit, and counts the rest as dropped. Never fails, since
    /// losing output to a full disk is no reason to run a command again.
    fn append(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        self.look_at_disk(bytes.len() as u64);
        let room_bytes = match self.error {
            Some(_) => 0,
            None => self.bytes_max - self.kept_bytes,
        };
        let len = usize::try_from(room_bytes).map_or(bytes.len(), |room| room.min(bytes.len()));
        self.kept_bytes += len as u64;
        self.dropped_bytes += (bytes.len() - len) as u64;
        let output = &mut self.outputs[stream as usize];
        output.unwritten.extend_from_slice(&bytes[..len]);
        match output.write_out() {
            Err(error) if is_shortage(&error) && output.unwritten.len() <= UNWRITTEN_BYTES_MAX => {}
            written => self.record(stream as usize, written),
        }
        Ok(())
    }

    /// Writes the output that is still buffered. The pipes of the command are closed now, so file
    /// descriptors are available again.
    fn ended(&mut self, _: &CommandOutcome) {
        for index in 0..self.outputs.len() {
            let written = self.outputs[index].write_out();
            self.record(index, written);
        }
        if self.dropped_bytes > 0 {
            self.note_dropped_output();
        }
    }
}

impl OutputFile {
    fn write_out(&mut self) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        if self.file.is_none() {
            // If another process truncates the file, new output goes to its new end.
            let mut options = File::options();
            let file = options.append(true).create(true).mode(FILE_MODE).open(&self.path)?;
            self.file = Some(file);
        }
        self.file.as_mut().map_or(Ok(()), |file| file.write_all(&self.unwritten))?;
        self.unwritten.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ATTEMPT: TaskAttempt = TaskAttempt { id: 17, number: 2 };

    #[test]
    fn output_beyond_the_limit_is_dropped_and_counted() {
        let folder = tempfile::tempdir().unwrap();
        let paths = files(folder.path(), ATTEMPT, false);
        let mut output_log = OutputLog::begin(paths.clone(), 10);
        for (stream, text) in [(Stream::Out, "123456"), (Stream::Err, "abcdef"), (Stream::Out, "7")]
        {
            output_log.append(stream, text.as_bytes()).unwrap();
        }
        output_log.ended(&CommandOutcome::Killed);
        assert_eq!((output_log.kept_bytes, output_log.dropped_bytes), (10, 3));
        assert_eq!(output_log.error, None);
        let texts: Vec<_> =
            paths.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
        let note = "tripod: dropped 3 B of output: the server stores only the first 10 B";
        assert_eq!(texts, ["123456", &format!("abcd\n{note}\n")]);
        assert!(paths[0].ends_with("17.2.out"));
    }

    #[test]
    fn a_missing_directory_only_loses_the_output() {
        let folder = tempfile::tempdir().unwrap();
        let paths = files(&folder.path().join("gone"), ATTEMPT, true);
        let mut output_log = OutputLog::begin(paths, 10);
        output_log.append(Stream::Out, b"123").unwrap();
        output_log.append(Stream::Out, b"4").unwrap();
        output_log.ended(&CommandOutcome::Killed);
        assert_eq!((output_log.kept_bytes, output_log.dropped_bytes), (0, 4));
        assert!(output_log.error.unwrap().contains("17.2.log: No such file"));
    }
}
