//! The limit set by the disk: records in a plain file, without headers or checksums.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::row::{Contender, Row, Sample, Whose};
use super::{PAYLOAD, server};
use crate::cpu;
use crate::error::BenchError;

/// The number of records per sync.
pub(super) const GROUP: usize = 64;
/// The size of the file, which is overwritten from the beginning when it is full.
pub(super) const FILE_BYTES: usize = 64 << 20;

pub(crate) fn contender() -> Contender {
    Contender::new("bare file, zeroed before", Row::Append, Whose::File, |time| {
        let folder = server::folder()?;
        append(folder.path(), time).map_err(BenchError::prepare("append to a file"))
    })
}

/// Creates a file that has its full length from the start, so that a sync writes only data.
pub(super) fn zeroed(path: &Path) -> io::Result<File> {
    let mut file = File::create(path)?;
    file.write_all(&vec![0; FILE_BYTES])?;
    file.sync_all()?;
    Ok(file)
}

/// Appends groups of records for this time.
fn append(folder: &Path, time: Duration) -> io::Result<Sample> {
    let file = zeroed(&folder.join("log"))?;
    let group = PAYLOAD.repeat(GROUP);
    let groups_max = FILE_BYTES / group.len();
    let begin = Instant::now();
    let cpu_before = cpu::thread_time();
    let mut groups = 0;
    while begin.elapsed() < time {
        file.write_all_at(&group, (groups % groups_max * group.len()) as u64)?;
        file.sync_data()?;
        groups += 1;
    }
    let wall = begin.elapsed();
    let cpu = cpu::thread_time() - cpu_before;
    Ok(Sample { jobs: (groups * GROUP) as u64, wall, cpu })
}
