//! Writes all values of a collector to a disk, so that they survive a reboot.
//!
//! Each flush replaces the series file as a whole. No lock that an update needs is held while the
//! disk works. A failed flush leaves the previous file, and the next flush makes up for it.

use std::time::Duration;

use super::directory::failed;
use super::header::Values;
use super::{PersistentCells, ResumeError, series_file};
use crate::cells::Cells;
use crate::periodic::Periodic;
use crate::sync::{Arc, Mutex, lock};

/// The shortest pause between two flushes of the thread, so that it never spins.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Flushes at an interval, on request, and when it is dropped.
#[derive(Debug)]
pub(crate) struct Flusher {
    writer: Arc<Writer>,
    thread: Option<Periodic>,
}

#[derive(Debug)]
struct Writer {
    persistent: Arc<PersistentCells>,
    cells: Arc<Cells>,
    generation: u64,
    /// The records that the last successful flush wrote. The lock is held for a whole flush, so
    /// that older values never replace newer ones.
    written: Mutex<Vec<u8>>,
}

impl Flusher {
    pub(crate) fn start(
        persistent: Arc<PersistentCells>,
        cells: Arc<Cells>,
        generation: u64,
        interval: Duration,
    ) -> Result<Self, ResumeError> {
        let writer = Arc::new(Writer { persistent, cells, generation, written: Mutex::default() });
        let own = Arc::clone(&writer);
        // A failure is counted in a metric.
        let flush = move || _ = own.write(Values::Flushed);
        let thread = Periodic::start("metrics-flush", interval.max(INTERVAL_MIN), flush)
            .map_err(failed("start the thread for", writer.persistent.directory()))?;
        Ok(Self { writer, thread: Some(thread) })
    }

    pub(crate) fn flush(&self) -> Result<(), ResumeError> {
        self.writer.write(Values::Flushed)
    }

    /// Keeps flushes from finishing, as a stalled disk does.
    #[cfg(test)]
    #[cfg(not(any(loom, miri)))]
    pub(super) fn stall(&self) -> impl Sized {
        lock(&self.writer.written)
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        drop(self.thread.take());
        // After a failure, the next process reports that it continues from an earlier flush.
        let _ = self.writer.write(Values::Final);
    }
}

impl Writer {
    fn write(&self, values: Values) -> Result<(), ResumeError> {
        let mut written = lock(&self.written);
        let Some(inventory) = self.persistent.with_values(&self.cells) else { return Ok(()) };
        let records = inventory.write();
        if values == Values::Flushed && records == *written {
            return Ok(());
        }
        let directory = self.persistent.directory();
        // A write that fails at its last step has replaced the file all the same.
        written.clear();
        series_file::write_flushed(directory, self.generation, values, &records)
            .inspect_err(|_| self.persistent.count_failure())
            .map_err(failed("write", &directory.join(series_file::NAME)))?;
        *written = records;
        Ok(())
    }
}
