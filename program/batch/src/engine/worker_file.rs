//! A file that records the workers of a run that has no run log, but can be resumed from a job log.
//!
//! The file has the [`WorkerRecord`]s of the run log as lines of JSON. It is removed once all
//! workers have surely ended.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::PathBuf;

use tripod_fleet::client::{EarlierWorkers, WorkerRecord};
use tripod_os::private;

pub(super) struct WorkerFile {
    path: PathBuf,
    file: File,
    /// The workers in the file whose end is not confirmed.
    unconfirmed: EarlierWorkers,
}

impl WorkerFile {
    /// Opens or creates the file, and returns the workers that earlier runs have left in it.
    pub(super) fn open(path: PathBuf) -> io::Result<(Self, EarlierWorkers)> {
        let mut file =
            private::open_own(&path, File::options().read(true).append(true).create(true))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let read = || {
            let mut workers = EarlierWorkers::default();
            // A line may be cut off, if the disk was full.
            let records = bytes.split(|byte| *byte == b'\n').flat_map(serde_json::from_slice);
            records.for_each(|record| workers.add(record));
            workers
        };
        Ok((Self { path, file, unconfirmed: read() }, read()))
    }

    pub(super) fn add(&mut self, record: &WorkerRecord) {
        let line = serde_json::to_string(record).map(|json| format!("\n{json}"));
        if let Err(error) =
            line.map_err(io::Error::from).and_then(|it| self.file.write_all(it.as_bytes()))
        {
            tracing::warn!(%error, file = %self.path.display(), "cannot record a worker");
        }
        self.unconfirmed.add(record.clone());
    }
}

impl Drop for WorkerFile {
    fn drop(&mut self) {
        if self.unconfirmed.longest_wait().is_zero() {
            let _ = fs::remove_file(&self.path);
        }
    }
}
