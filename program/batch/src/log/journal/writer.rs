//! Appends to the files of a run log, on a separate thread.
//!
//! Lines are collected for some milliseconds and written together, so that a run of short commands
//! wakes the thread a hundred times a second instead of thousands of times. If the process is
//! killed, the commands that ended in that time run again.

use std::fs::File;
use std::io::{self, Write};
use std::mem::take;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tripod_os::private;
use tripod_text::units::whole_ms;

use super::output::{SharedFile, ShortOutputs};
use super::room::DiskSpace;
use crate::log::event::{LogEvent, LogLine, SampleEvent};
use crate::log::location::{self, EVENTS, JOBLOG};
use crate::output::{ConsoleWriter, joblog};

/// How long lines are collected before they are written.
const GATHER: Duration = Duration::from_millis(10);
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// Returns the state of the run, except for the commands that wait.
pub type Sampler = Box<dyn Fn() -> SampleEvent + Send>;

/// The lines to write, and the state of the writer thread.
#[derive(Debug)]
pub(super) struct LogWriter {
    lines: Mutex<PendingLines>,
    room: Mutex<DiskSpace>,
    /// Notified when the first line of a batch is added, and when the log is closed.
    woken: Condvar,
    /// The instant that corresponds to `began_ms` in the log's time.
    clock: Instant,
    began_ms: u64,
    stderr: ConsoleWriter,
    /// Notified when the thread has written the last line.
    written: Notify,
}

/// The next batch of data for the writer thread.
#[derive(Debug, Default)]
pub(super) struct PendingLines {
    events: Vec<u8>,
    joblog: Vec<u8>,
    /// Short outputs on standard output and standard error.
    pub(super) copies: [ShortOutputs; 2],
    /// The number of commands without a final result.
    pub(super) unfinished: usize,
    is_closed: bool,
    /// Whether a write has failed; it is reported once.
    has_failed: bool,
}

/// The open files of the log.
#[derive(Debug)]
pub(super) struct LogFiles {
    events: File,
    joblog: File,
    outputs: [SharedFile; 2],
}

impl LogFiles {
    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        let open =
            |name| private::open_own(&folder.join(name), File::options().append(true).create(true));
        let events = open(EVENTS)?;
        let mut joblog = open(JOBLOG)?;
        let [out, err] = location::shared_outputs(folder).map(SharedFile::open);
        let outputs = [out?, err?];
        if joblog.metadata()?.len() == 0 {
            joblog.write_all(joblog::HEADER.as_bytes())?;
        }
        Ok(Self { events, joblog, outputs })
    }

    /// Appends one event at once.
    pub(super) fn append(&mut self, event: LogEvent<'_>, at_ms: u64) -> io::Result<()> {
        let mut line = Vec::new();
        add_line(&mut line, event, at_ms);
        self.events.write_all(&line)
    }
}

impl LogWriter {
    /// Starts the thread. `began_ms` is the current time of the log, and `unfinished` the number of
    /// commands that an earlier run has left.
    pub(super) fn start(
        mut files: LogFiles,
        room: DiskSpace,
        began_ms: u64,
        unfinished: usize,
        sampler: Sampler,
        stderr: &ConsoleWriter,
    ) -> io::Result<Arc<Self>> {
        let copies = files.outputs.each_ref().map(ShortOutputs::at_end_of);
        let lines = Mutex::new(PendingLines { copies, unfinished, ..PendingLines::default() });
        let woken = Condvar::new();
        let written = Notify::new();
        let clock = Instant::now();
        let stderr = stderr.clone();
        let room = Mutex::new(room);
        let handle = Arc::new(Self { lines, room, woken, clock, began_ms, stderr, written });
        let writer = Arc::clone(&handle);
        std::thread::Builder::new().name("journal".to_owned()).spawn(move || {
            if let Err(error) = writer.write_until_closed(&mut files, &sampler) {
                writer.close_after_error(&error);
            }
            writer.written.notify_one();
        })?;
        Ok(handle)
    }

    pub(super) fn add(&self, event: LogEvent<'_>) {
        self.add_with(|_| event);
    }

    /// Adds the event that `make` returns. `make` runs under the lock, and may add output.
    pub(super) fn add_with<'a>(&self, make: impl FnOnce(&mut PendingLines) -> LogEvent<'a>) {
        let mut lines = self.lock();
        if lines.is_closed {
            return;
        }
        let is_first = lines.events.is_empty();
        let event = make(&mut lines);
        add_line(&mut lines.events, event, self.now_ms());
        drop(lines);
        if is_first {
            self.woken.notify_one();
        }
    }

    /// Adds a row to the job log, which is written with the next event.
    pub(super) fn add_row(&self, row: &[u8]) {
        let mut lines = self.lock();
        if !lines.is_closed {
            lines.joblog.extend(row);
        }
    }

    pub(super) fn room(&self) -> MutexGuard<'_, DiskSpace> {
        self.room.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the log with its `last` event, and waits until the thread has written everything.
    pub(super) async fn close(&self, last: LogEvent<'_>) {
        // Add the event and close the log under one lock, so that the thread cannot add a sample
        // after the event.
        self.add_with(|lines| {
            lines.is_closed = true;
            last
        });
        self.woken.notify_one();
        self.written.notified().await;
    }

    /// Whether so much output waits to be written that no more should be copied.
    pub(super) fn is_behind(&self) -> bool {
        self.lock().copies.iter().any(ShortOutputs::is_full)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    /// Stops writing. The log stays consistent, and the run continues without it.
    pub(super) fn close_after_error(&self, error: &io::Error) {
        let others = if self.room().has_removed_copies() {
            ", and lack the output of earlier ones"
        } else {
            ""
        };
        let mut lines = self.lock();
        lines.is_closed = true;
        if !std::mem::replace(&mut lines.has_failed, true) {
            self.stderr.line(format!(
                "tripod: cannot write the run log: {error}; the run continues, but --resume will \
                 rerun the commands that end from now on{others}"
            ));
        }
        (lines.events, lines.joblog) = Default::default();
        let _ = lines.copies.each_mut().map(ShortOutputs::take);
        self.woken.notify_one();
    }

    /// The current time of the log.
    fn now_ms(&self) -> u64 {
        self.began_ms + whole_ms(self.clock.elapsed())
    }

    fn write_until_closed(&self, files: &mut LogFiles, sampler: &Sampler) -> io::Result<()> {
        let mut last_sample = None;
        let mut sample_due = self.clock + SAMPLE_EVERY;
        loop {
            let mut lines = self.gather(sample_due);
            let mut events = take(&mut lines.events);
            let joblog = take(&mut lines.joblog);
            let outputs = lines.copies.each_mut().map(ShortOutputs::take);
            let unfinished = lines.unfinished;
            let is_closed = lines.is_closed;
            let now_ms = self.now_ms();
            // The monitor may take a moment to respond, and no lock may be held meanwhile.
            drop(lines);
            if !is_closed && Instant::now() >= sample_due {
                sample_due = Instant::now() + SAMPLE_EVERY;
                let sample = sampler();
                let sample =
                    SampleEvent { waiting: unfinished.saturating_sub(sample.running), ..sample };
                if last_sample.as_ref() != Some(&sample) {
                    add_line(&mut events, LogEvent::Sample(sample.clone()), now_ms);
                    last_sample = Some(sample);
                }
            }
            let bytes: usize = outputs.iter().chain([&events, &joblog]).map(Vec::len).sum();
            self.room().take(bytes as u64)?;
            for (file, bytes) in files.outputs.iter_mut().zip(outputs) {
                file.append(&bytes)?;
            }
            files.joblog.write_all(&joblog)?;
            // Write the events last, because they refer to the other files.
            files.events.write_all(&events)?;
            if is_closed {
                return Ok(());
            }
        }
    }

    /// Waits for the first line, or until `due`, and then a little longer for more lines.
    fn gather(&self, due: Instant) -> MutexGuard<'_, PendingLines> {
        let timeout = due.saturating_duration_since(Instant::now());
        let is_idle = |lines: &mut PendingLines| lines.events.is_empty() && !lines.is_closed;
        let waited = self.woken.wait_timeout_while(self.lock(), timeout, is_idle);
        let (lines, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let waited = self.woken.wait_timeout_while(lines, GATHER, |lines| !lines.is_closed);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn lock(&self) -> MutexGuard<'_, PendingLines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn add_line(events: &mut Vec<u8>, event: LogEvent<'_>, at_ms: u64) {
    // Writing to memory cannot fail, and all fields can be serialized.
    let _ = serde_json::to_writer(&mut *events, &LogLine { event, at_ms });
    events.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Summary;

    #[tokio::test]
    async fn the_summary_is_the_last_line_even_if_a_sample_is_due() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join(location::OUTPUT)).unwrap();
        let mut files = LogFiles::open(folder.path()).unwrap();
        let writer = LogWriter {
            lines: Mutex::default(),
            room: Mutex::new(DiskSpace::new(File::open(folder.path()).unwrap(), true)),
            woken: Condvar::new(),
            clock: Instant::now().checked_sub(SAMPLE_EVERY).unwrap(),
            began_ms: 0,
            stderr: ConsoleWriter::start(None).unwrap(),
            written: Notify::new(),
        };
        let sampler: Sampler = Box::new(|| SampleEvent {
            running: 0,
            waiting: 0,
            memory_used_bytes: 0,
            memory_reserved_bytes: 0,
            memory_budget_bytes: 1,
        });
        // The test does the work of the thread afterwards, so `close` must not wait for it.
        writer.written.notify_one();
        writer.close(LogEvent::Summary(Summary::default())).await;
        writer.write_until_closed(&mut files, &sampler).unwrap();

        let events = std::fs::read_to_string(folder.path().join(EVENTS)).unwrap();
        let last: serde_json::Value = serde_json::from_str(events.lines().last().unwrap()).unwrap();
        assert_eq!(last["type"], "summary", "{events}");
    }
}
