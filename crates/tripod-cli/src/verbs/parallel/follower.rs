//! `--keep-order --line-buffer` of `tripod parallel`: prints the lines of the job whose turn it is, while it runs.
//!
//! All jobs write to files, so none has to wait for its turn. When a job's result is printed, the lines that were
//! printed while it ran are left out.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::time::Duration;

use tripod_os::signal::{self, SIGTERM};

use super::job::ParallelJob;
use crate::batch::output::Tag;

const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How much is read at a time. A longer line is printed in parts.
const CHUNK_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Follower {
    /// The jobs in their order. A job is dropped after it is printed.
    jobs: Mutex<VecDeque<Weak<ParallelJob>>>,
    started: Once,
}

/// How far one stream of a job was followed.
#[derive(Debug, Default)]
pub(super) struct Followed {
    read_bytes: u64,
    /// The bytes that were printed, including tags.
    printed_bytes: usize,
    tag: Option<Tag>,
}

/// A writer that leaves out the bytes that are already printed.
pub(super) struct Rest<W> {
    skipped_bytes: usize,
    out: W,
}

impl Follower {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { jobs: Mutex::default(), started: Once::new() })
    }

    /// Adds the next job. Call it in the runner process, where the thread has to be.
    pub(super) fn add(self: &Arc<Self>, job: &Arc<ParallelJob>) {
        self.jobs().push_back(Arc::downgrade(job));
        self.started.call_once(|| {
            let follower = Arc::clone(self);
            // Without the thread, each job is printed at its end.
            let _ =
                std::thread::Builder::new().name("follower".into()).spawn(move || follower.run());
        });
    }

    fn run(&self) {
        loop {
            let Some(job) = self.first() else {
                std::thread::sleep(LOOK_EVERY);
                continue;
            };
            match job.follow() {
                Ok(true) => {}
                Ok(false) => {
                    drop(job);
                    std::thread::sleep(LOOK_EVERY);
                }
                Err(_) => {
                    // The reader is gone, and the job may never end.
                    job.setup.tally.lose_reader();
                    if let Ok(supervisor @ 1..) = i32::try_from(std::os::unix::process::parent_id())
                    {
                        signal::send(supervisor, SIGTERM);
                    }
                    return;
                }
            }
        }
    }

    fn first(&self) -> Option<Arc<ParallelJob>> {
        let mut jobs = self.jobs();
        while jobs.pop_front_if(|job| job.strong_count() == 0).is_some() {}
        jobs.front()?.upgrade()
    }

    fn jobs(&self) -> MutexGuard<'_, VecDeque<Weak<ParallelJob>>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Followed {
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

    pub(super) fn rest<W: Write>(&self, out: W) -> Rest<W> {
        Rest { skipped_bytes: self.printed_bytes, out }
    }
}

impl<W: Write> Write for Rest<W> {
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
