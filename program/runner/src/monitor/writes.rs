//! Finds out whether a command has written files that its open files do not explain, so that a
//! rerun may write them twice.
//!
//! A file that is open only for a moment escapes the [notes](super::files), but not the kernel's
//! [counts](WriteCounts). Each count alone says too much: one includes pipes, and the other the
//! records of the file system. So a process has written files if both counts exceed what is
//! explained: its output, the files that it still writes, and temporary files.
//!
//! For example, `sort big | gzip > out` is explained: `sort` has dirtied no page, and `gzip` has
//! sent no more than the position in `out`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tripod_os::process::open_files::{Access, OpenFile};
use tripod_os::process::table;
use tripod_os::process::writes::{self, WriteCounts};

/// Fewer bytes than this are no evidence if they may have been output, as a shell's word is. Nor
/// are they without a dirtied page in a process with threads: the JVM sends a few bytes to files of
/// the kernel.
const SENT_BYTES_MIN: u64 = 32;

/// The pipes through which the runner reads the output of a command.
#[derive(Debug, Default)]
pub(crate) struct OutputPipes {
    pub(crate) names: Vec<PathBuf>,
    pub(crate) read_bytes: AtomicU64,
}

/// What the processes of a command had written at one moment, beyond the files that they had open.
#[derive(Debug, Default)]
pub(super) struct Writes {
    processes: Vec<ProcessWrites>,
    /// How much of each [figure](Self::file_bytes) was in files that are removed.
    removed_bytes: [u64; 2],
    output: Arc<OutputPipes>,
}

#[derive(Debug)]
struct ProcessWrites {
    sent_bytes: u64,
    dirtied_bytes: u64,
    /// The part of `sent_bytes` that can only have gone to files and to the output. That finds the
    /// writes which dirty no page: to a tmpfs, or to the end of a file to which another process has
    /// just appended.
    certain_bytes: u64,
}

/// The state that is kept from one measurement of the [`Writes`] to the next.
#[derive(Debug, Default)]
pub(super) struct WriteMeter {
    output: Arc<OutputPipes>,
    /// For each open file, the part before its position that the command cannot have written, as in
    /// an old log.
    foreign_bytes: BTreeMap<PathBuf, u64>,
    cancelled_bytes: u64,
    removed_bytes: [u64; 2],
    records: BTreeMap<i32, FileSystemRecords>,
}

/// The pages that a process has dirtied between two measurements in which it has sent no byte. They
/// hold no written data, but records of the file system, such as those of the file that `> out`
/// creates.
#[derive(Debug, Default, Clone, Copy)]
struct FileSystemRecords {
    last_sent_bytes: u64,
    last_dirtied_bytes: u64,
    bytes: u64,
}

impl FileSystemRecords {
    fn after(self, counts: WriteCounts) -> Self {
        let new_bytes = counts.dirtied_bytes.saturating_sub(self.last_dirtied_bytes);
        let has_sent = counts.sent_bytes != self.last_sent_bytes;
        Self {
            last_sent_bytes: counts.sent_bytes,
            last_dirtied_bytes: counts.dirtied_bytes,
            bytes: self.bytes + if has_sent { 0 } else { new_bytes },
        }
    }
}

impl Writes {
    pub(super) fn are_unexplained(&self) -> bool {
        self.file_bytes().into_iter().zip(self.removed_bytes).all(|(all, removed)| all > removed)
    }

    /// How many more bytes were sent than the output and the open files explain.
    pub(super) fn sent_elsewhere_bytes(&self) -> u64 {
        self.sent_bytes().saturating_sub(self.output.read_bytes.load(Ordering::Relaxed))
    }

    fn sent_bytes(&self) -> u64 {
        self.processes.iter().map(|process| process.sent_bytes).sum()
    }

    /// Two upper bounds for what went to files: by the bytes that were sent, and by the pages that
    /// were dirtied.
    fn file_bytes(&self) -> [u64; 2] {
        let output_bytes = self.output.read_bytes.load(Ordering::Relaxed);
        let all_sent_bytes = self.sent_bytes();
        // It is unknown which process has printed. Without a dirtied page, each may have printed
        // all of the output.
        let of = |&ProcessWrites { sent_bytes, dirtied_bytes, certain_bytes }: &_| {
            let unprinted_bytes = sent_bytes.saturating_sub(output_bytes);
            match sent_bytes.min(all_sent_bytes.saturating_sub(output_bytes)) {
                _ if certain_bytes > output_bytes => [certain_bytes - output_bytes; 2],
                ..SENT_BYTES_MIN if unprinted_bytes == 0 => [0; 2],
                bytes => [bytes.min(dirtied_bytes), dirtied_bytes],
            }
        };
        [0, 1].map(|figure| self.processes.iter().map(|process| of(process)[figure]).sum())
    }
}

impl WriteMeter {
    pub(super) fn new(output: Arc<OutputPipes>) -> Self {
        Self { output, ..Self::default() }
    }

    /// Subtracts the `open` files that a rerun may write again from the `counts` of their
    /// processes. Read the counts first, so that a write in between is explained.
    pub(super) fn measure(
        &mut self,
        counts: &[(i32, WriteCounts)],
        open: &[(i32, &OpenFile)],
    ) -> Writes {
        let all_sent_bytes: u64 = counts.iter().map(|(_, counts)| counts.sent_bytes).sum();
        let foreign = |(_, file): &(i32, &OpenFile)| {
            let known = self.foreign_bytes.get(&file.path).copied();
            let unsent_bytes = file.position.saturating_sub(all_sent_bytes);
            // A write between the counts and the position looks foreign at first, even in a file
            // that is filled anew.
            let known = known.filter(|bytes| file.access != Access::Write || *bytes < unsent_bytes);
            let bytes = known.unwrap_or(unsent_bytes);
            // A file that is open for appending has no position before the first write.
            (file.position > 0).then(|| (file.path.clone(), bytes))
        };
        self.foreign_bytes = open.iter().filter_map(foreign).collect();
        let records = |&(pid, counts): &(i32, WriteCounts)| {
            (pid, self.records.get(&pid).copied().unwrap_or_default().after(counts))
        };
        self.records = counts.iter().map(records).collect();
        let processes = counts.iter().map(|(pid, counts)| self.beyond_open(*pid, *counts, open));
        let (processes, output) = (processes.collect(), Arc::clone(&self.output));
        let mut writes = Writes { processes, removed_bytes: [0; 2], output };
        self.note_removals(counts.iter().map(|(_, it)| it.cancelled_bytes).sum(), &mut writes);
        writes
    }

    fn beyond_open(
        &self,
        pid: i32,
        counts: WriteCounts,
        open: &[(i32, &OpenFile)],
    ) -> ProcessWrites {
        let own_part = |(_, file): &(i32, &OpenFile)| {
            Some((
                file.path.clone(),
                file.position.saturating_sub(*self.foreign_bytes.get(&file.path)?),
            ))
        };
        // Standard output and standard error may be one file.
        let parts = BTreeMap::from_iter(open.iter().filter(|it| it.0 == pid).filter_map(own_part));
        let mut sent_bytes = counts.sent_bytes.saturating_sub(parts.values().sum());
        let paged_bytes = parts.into_values().map(writes::in_pages).sum();
        let mut dirtied_bytes = counts.dirtied_bytes.saturating_sub(paged_bytes);
        // The further questions cost more, so they are asked only where they can change the answer.
        let output_bytes = self.output.read_bytes.load(Ordering::Relaxed);
        if sent_bytes > 0 {
            let [unnamed_bytes, on_disks_bytes] = writes::removed_open_bytes(pid);
            sent_bytes = sent_bytes.saturating_sub(unnamed_bytes);
            dirtied_bytes = dirtied_bytes.saturating_sub(writes::in_pages(on_disks_bytes));
        }
        if sent_bytes > 0 && dirtied_bytes > 0 {
            // The pages of mapped files are dirtied without bytes too, so both figures may include
            // them.
            let without_data_bytes = writes::mapped_bytes(pid).max(self.records[&pid].bytes);
            dirtied_bytes = dirtied_bytes.saturating_sub(without_data_bytes);
        }
        let is_evidence = |bytes: u64| {
            bytes > output_bytes
                && (bytes >= output_bytes + SENT_BYTES_MIN || table::has_one_thread(pid))
        };
        // A pipe to a child is gone with that child.
        let is_certain = dirtied_bytes == 0
            && is_evidence(sent_bytes)
            && !table::has_reaped(pid)
            && writes::sends_only_to_files_and(pid, &self.output.names);
        let certain_bytes = if is_certain { sent_bytes } else { 0 };
        ProcessWrites { sent_bytes, dirtied_bytes, certain_bytes }
    }

    /// The kernel cancels whole pages. What a removal cancels beyond the bytes written so far must
    /// not hide later writes.
    fn note_removals(&mut self, cancelled_bytes: u64, writes: &mut Writes) {
        let earlier_bytes = std::mem::replace(&mut self.cancelled_bytes, cancelled_bytes);
        let new_bytes = cancelled_bytes.saturating_sub(earlier_bytes);
        let [sent_bytes, dirtied_bytes] = writes.file_bytes();
        let [of_sent, of_dirtied] = &mut self.removed_bytes;
        *of_dirtied += new_bytes.min(dirtied_bytes.saturating_sub(*of_dirtied));
        // If more pages went than the bytes can have filled, they say nothing of the bytes. SQLite
        // removes such a file after each commit.
        let kept_bytes = sent_bytes.saturating_sub(*of_sent);
        if new_bytes <= writes::in_pages(kept_bytes) {
            *of_sent += new_bytes.min(kept_bytes);
        }
        writes.removed_bytes = self.removed_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_count_only_if_bytes_were_sent_in_the_same_interval() {
        let has_written = |measurements: &[(u64, u64)]| {
            let mut meter = WriteMeter::default();
            let mut measure = |&(sent_bytes, dirtied_bytes): &(u64, u64)| {
                let counts = WriteCounts { sent_bytes, dirtied_bytes, cancelled_bytes: 0 };
                // This process has a pipe open, so its bytes alone are no evidence.
                meter.measure(&[(tripod_os::process::own_id(), counts)], &[]).are_unexplained()
            };
            Vec::from_iter(measurements.iter().map(&mut measure)).pop().unwrap()
        };
        let _pipe = std::io::pipe().unwrap();
        let page = 1 << 30;
        assert!(!has_written(&[(0, 3 * page), (100, 3 * page)]));
        assert!(has_written(&[(0, 3 * page), (100, 4 * page)]));
        assert!(has_written(&[(100, page), (100, 2 * page)]));
    }
}
