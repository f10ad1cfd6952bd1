//! `--keep-order --line-buffer` of `tripod parallel`: prints the lines of the job whose turn it is,
//! while it runs.
//!
//! All jobs write to files, so none has to wait for its turn. When a job's result is printed, the
//! lines that were printed while it ran are left out.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Weak, mpsc};
use std::time::Duration;

use tripod_os::signal::{self, SIGTERM};

use super::job::ParallelJob;
use tripod_batch::output::Tag;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How much is read at a time. A longer line is printed in parts.
const CHUNK_BYTES: usize = 1 << 20;

/// How much of one stream of a running job was read and printed so far.
#[derive(Debug, Default)]
pub(super) struct TailState {
    read_bytes: u64,
    /// The bytes that were printed, including tags.
    printed_bytes: usize,
    tag: Option<Tag>,
}

/// A writer that leaves out the bytes that are already printed.
pub(super) struct SkipPrinted<W> {
    skipped_bytes: usize,
    out: W,
}

/// Starts the thread, and returns its queue for the jobs in their order. Call this in the runner
/// process, since a fork does not keep threads.
pub(super) fn start() -> mpsc::Sender<Weak<ParallelJob>> {
    let (queue, jobs) = mpsc::channel();
    let run = move || jobs.iter().try_for_each(|job| follow(&job));
    // Without the thread, each job is printed at its end.
    let _ = std::thread::Builder::new().name("follower".into()).spawn(run);
    queue
}

/// Prints the lines of `job` until it is dropped, which happens after its result is printed.
fn follow(job: &Weak<ParallelJob>) -> io::Result<()> {
    while let Some(job) = job.upgrade() {
        let has_printed = job.follow().inspect_err(|_| {
            // The reader is gone, and the job may never end.
            job.setup.counter.note_broken_pipe();
            if let Ok(supervisor @ 1..) = i32::try_from(std::os::unix::process::parent_id()) {
                signal::send(supervisor, SIGTERM);
            }
        })?;
        drop(job);
        if !has_printed {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

impl TailState {
    pub(super) fn new(tag: Option<Tag>) -> Self {
        Self { tag, ..Self::default() }
    }

    /// Prints the next complete lines of `file`, and returns whether there were any.
    pub(super) fn advance(&mut self, file: &File, mut out: impl Write) -> io::Result<bool> {
        let new_bytes = file.metadata()?.len().saturating_sub(self.read_bytes);
        let mut chunk = vec![0; new_bytes.min(CHUNK_BYTES as u64) as usize];
        let len = file.read_at(&mut chunk, self.read_bytes)?;
        let long_line = if len == CHUNK_BYTES { len } else { 0 };
        chunk
            .truncate(memchr::memrchr2(b'\n', b'\r', &chunk[..len]).map_or(long_line, |at| at + 1));
        self.read_bytes += chunk.len() as u64;
        if let Some(tag) = &mut self.tag {
            tag.write(&std::mem::take(&mut chunk), &mut chunk)?;
        }
        self.printed_bytes += chunk.len();
        out.write_all(&chunk).and_then(|()| out.flush()).map(|()| !chunk.is_empty())
    }

    pub(super) fn rest<W: Write>(&self, out: W) -> SkipPrinted<W> {
        SkipPrinted { skipped_bytes: self.printed_bytes, out }
    }
}

impl<W: Write> Write for SkipPrinted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.skipped_bytes.min(bytes.len()) {
            0 => self.out.write(bytes),
            len => {
                self.skipped_bytes -= len;
                Ok(len)
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
