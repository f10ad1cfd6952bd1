//! Takes the pages of named files out of the size of a process.
//!
//! Linux counts a mapped file in a tmpfs as shared memory of each process that reads it, although
//! only its writer has taken that memory. gVisor reports a single size, which includes all mapped
//! files. The list of a process's mappings tells these pages from its own (proc_pid_maps(5),
//! proc_pid_smaps(5)).

use std::path::Path;

use super::Usage;
use crate::kernel_file;

/// The mappings are read again when the doubtful part of a process has changed by this much.
const STEP_BYTES: u64 = 1 << 20;

/// A line of `maps`.
#[derive(Debug)]
pub(in crate::process) struct Mapping<'a> {
    pub(in crate::process) bytes: u64,
    pub(in crate::process) is_shared: bool,
    pub(in crate::process) is_writable: bool,
    pub(in crate::process) inode: u64,
    pub(in crate::process) name: &'a str,
}

impl<'a> Mapping<'a> {
    pub(in crate::process) fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let [start, end] = [start, end].map(|address| u64::from_str_radix(address, 16).ok());
        let permissions = fields.next()?;
        Some(Self {
            bytes: end?.checked_sub(start?)?,
            is_shared: permissions.ends_with('s'),
            is_writable: permissions.contains('w'),
            inode: fields.nth(2)?.parse().ok()?,
            name: fields.next().unwrap_or_default().trim_start(),
        })
    }

    /// Whether the mapping shows a file that has a name, and so outlives the process.
    pub(in crate::process) fn is_of_named_file(&self) -> bool {
        Path::new(self.name).is_absolute() && !self.name.ends_with(" (deleted)")
    }

    /// Whether the mapping is shared memory that ends with its last user.
    fn is_unnamed_shared(&self) -> bool {
        (self.is_shared || self.inode != 0) && !self.is_of_named_file()
    }
}

/// What the mappings of a process have shown when they were last read.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Correction {
    /// The part of the process that could have been files.
    doubtful_bytes: u64,
    file_bytes: u64,
    /// The shared memory, if the kernel's status of the process does not tell it.
    shared_memory_bytes: u64,
}

impl Correction {
    /// Corrects the `usage` that the kernel has just reported for `pid`.
    pub(super) fn apply(&mut self, pid: i32, usage: Usage) -> Usage {
        let doubtful_bytes =
            if usage.includes_files { usage.needed_bytes } else { usage.shared_memory_bytes };
        if doubtful_bytes.abs_diff(self.doubtful_bytes) > STEP_BYTES {
            let name = if usage.includes_files { "smaps" } else { "maps" };
            let text = kernel_file::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
            *self = Self::of(&text, doubtful_bytes, usage.includes_files);
        }
        let file_bytes = self.file_bytes.min(doubtful_bytes);
        let needed_bytes = usage.needed_bytes - file_bytes;
        Usage {
            needed_bytes,
            shared_memory_bytes: match usage.includes_files {
                true => self.shared_memory_bytes.min(needed_bytes),
                false => usage.shared_memory_bytes - file_bytes,
            },
            file_bytes: usage.file_bytes + file_bytes,
            includes_files: false,
            ..usage
        }
    }

    /// Mappings that cannot be read, such as those of another user, correct nothing.
    fn of(text: &str, doubtful_bytes: u64, has_sizes: bool) -> Self {
        let (mut anonymous_bytes, mut shared_memory_bytes, mut is_shared) = (0, 0, false);
        for line in text.lines() {
            if let Some(bytes) = kernel_file::kibibytes(line, "Rss:") {
                shared_memory_bytes += if is_shared { bytes } else { 0 };
            } else if let Some(bytes) = kernel_file::kibibytes(line, "Anonymous:") {
                anonymous_bytes += if is_shared { 0 } else { bytes };
            } else if let Some(mapping) = Mapping::parse(line) {
                is_shared = mapping.is_unnamed_shared();
                shared_memory_bytes += if is_shared && !has_sizes { mapping.bytes } else { 0 };
            }
        }
        let own_bytes =
            if text.is_empty() { doubtful_bytes } else { anonymous_bytes + shared_memory_bytes };
        let file_bytes = doubtful_bytes.saturating_sub(own_bytes);
        Self { doubtful_bytes, file_bytes, shared_memory_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const HEAP: &str = "10000000-20000000 rw-p 00000000 00:00 0 \n";
    const INDEX: &str = "20000000-2c800000 r--s 00000000 00:1a 7      /dev/shm/my index\n";
    const UNNAMED: &str = "30000000-30a00000 rw-s 00000000 00:01 9      /dev/zero (deleted)\n";

    #[test]
    fn a_named_file_is_not_the_shared_memory_of_its_reader() {
        let file_mib = |maps: &str| Correction::of(maps, 210 * MIB, false).file_bytes / MIB;
        assert_eq!(file_mib(&[HEAP, INDEX, UNNAMED].concat()), 200);
        assert_eq!(file_mib(&INDEX.replace("index", "index (deleted)")), 10);
        assert_eq!(file_mib(""), 0);
    }

    #[test]
    fn a_single_size_is_divided_by_the_sizes_of_the_mappings() {
        let sizes = |resident: u64, anonymous: u64| {
            format!("Rss: {} kB\nAnonymous: {} kB\nVmFlags: rd\n", resident << 10, anonymous << 10)
        };
        let smaps = [HEAP, &sizes(30, 30), INDEX, &sizes(200, 0), UNNAMED, &sizes(5, 0)].concat();
        let correction = Correction::of(&smaps, 235 * MIB, true);
        assert_eq!([correction.file_bytes, correction.shared_memory_bytes], [200 * MIB, 5 * MIB]);
    }
}
