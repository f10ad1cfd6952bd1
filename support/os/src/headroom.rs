//! How much memory the machine and the control groups can hold, and how much of it can still be
//! had. The libraries and the program both take their figures from here. Memory that the kernel
//! drops on demand counts as available.
//!
//! A `root` is the directory in which `proc` and `sys` are mounted. Outside Linux, nothing is
//! known.

use std::path::Path;

use crate::cgroup::{Cgroup, Version, stat};
use crate::kernel_file;

/// The memory of a machine.
#[derive(Clone, Copy, Debug)]
pub struct MachineMemory {
    pub total_bytes: u64,
    /// The memory that programs can get without swapping.
    pub available_bytes: u64,
    pub free_swap_bytes: u64,
    /// All shared memory, including the files in a tmpfs.
    pub shared_bytes: u64,
    /// The memory of all programs without their mapped files: anonymous, shared, in huge pages or
    /// in swap. Unlike `available_bytes`, it follows their growth page by page. `None` if the
    /// system does not report it.
    pub program_bytes: Option<u64>,
    /// The kernel's own caches, above all those of names and inodes.
    pub(crate) kernel_cache_bytes: u64,
    /// The files that programs have mapped.
    pub(crate) mapped_bytes: u64,
}

impl MachineMemory {
    /// The [`program_bytes`](Self::program_bytes) in the `rows` of `/proc/meminfo`.
    pub(crate) fn program_bytes_of(rows: &kernel_file::Rows<'_>) -> Option<u64> {
        let [swap_bytes, free_swap_bytes, shared_bytes, huge_page_bytes] =
            ["SwapTotal:", "SwapFree:", "Shmem:", "Hugepagesize:"]
                .map(|key| rows.kibibytes(key).unwrap_or(0));
        let [huge_pages, free_huge_pages] = ["HugePages_Total:", "HugePages_Free:"]
            .map(|key| rows.value(key).and_then(|count| count.parse::<u64>().ok()).unwrap_or(0));
        let other_bytes = shared_bytes
            + swap_bytes.saturating_sub(free_swap_bytes)
            + huge_pages.saturating_sub(free_huge_pages) * huge_page_bytes;
        Some(rows.kibibytes("AnonPages:")? + other_bytes)
    }

    pub fn read(root: &Path) -> Option<Self> {
        let text = kernel_file::read(root.join("proc/meminfo")).ok()?;
        let rows = kernel_file::Rows::of(&text);
        let field = |key| rows.kibibytes(key);
        // Linux before 3.14 has no estimate of its own.
        let parts = ["MemFree:", "Active(file):", "Inactive(file):"].into_iter().filter_map(field);
        let unused_bytes = field("MemAvailable:").or_else(|| parts.reduce(u64::saturating_add))?;
        let total_bytes = field("MemTotal:").unwrap_or(unused_bytes);
        let available_bytes = match crate::host::is_gvisor().then(|| field("AnonPages:")).flatten()
        {
            // gVisor counts mapped files as used, although its host drops them on demand. And it
            // leaves out its own memory.
            Some(bytes) => total_bytes.saturating_sub(bytes + gvisor_bytes(root).unwrap_or(0)),
            // In a container that shows its own total, the cache of ZFS is still that of the whole
            // host.
            None => {
                unused_bytes + zfs_cache_bytes(root).min(total_bytes.saturating_sub(unused_bytes))
            }
        };
        let [free_swap_bytes, shared_bytes] =
            ["SwapFree:", "Shmem:"].map(|key| field(key).unwrap_or(0));
        Some(Self {
            total_bytes,
            available_bytes,
            free_swap_bytes,
            shared_bytes,
            program_bytes: Self::program_bytes_of(&rows),
            kernel_cache_bytes: field("SReclaimable:").unwrap_or(0),
            mapped_bytes: field("Mapped:").unwrap_or(0),
        })
    }

    /// The memory that the kernel cannot drop.
    pub fn needed_bytes(self) -> u64 {
        self.total_bytes.saturating_sub(self.available_bytes)
    }

    /// How much of the free swap the kernel would use before it kills a process in these `groups`,
    /// the innermost first.
    ///
    /// With a swappiness of 0, the kernel never swaps to keep a group within its limit. It still
    /// swaps when the whole machine is short, unless it uses the multi-generational LRU. See
    /// `get_scan_count` and `isolate_folios` in Linux's `mm/vmscan.c`.
    pub fn usable_swap_bytes(self, groups: &[Cgroup], root: &Path) -> u64 {
        if self.free_swap_bytes == 0 {
            return 0;
        }
        let allowed = groups.iter().filter_map(Cgroup::free_swap_bytes);
        let allowed_bytes = allowed.fold(self.free_swap_bytes, u64::min);
        if !is_swappiness_zero(groups, root) {
            return allowed_bytes;
        }
        if has_multi_generational_lru(root) {
            return 0;
        }
        // Swap helps only from the moment when the machine is short until a group reaches its
        // limit.
        let beyond_machine = |group: &Cgroup| {
            let limit_bytes = group.limits().lowest_bytes()?;
            Some(limit_bytes.saturating_sub(group.needed_bytes(root)? + self.available_bytes))
        };
        groups.iter().filter_map(beyond_machine).fold(allowed_bytes, u64::min)
    }
}

/// Whether the swappiness is 0 for a process in these `groups`. Only groups of version 1 have a
/// value of their own.
pub(crate) fn is_swappiness_zero(groups: &[Cgroup], root: &Path) -> bool {
    let of_machine =
        || kernel_file::read(root.join("proc/sys/vm/swappiness")).ok()?.trim().parse().ok();
    let of_group = groups.iter().find_map(|group| group.read_bytes("memory.swappiness"));
    of_group.or_else(of_machine) == Some(0)
}

fn has_multi_generational_lru(root: &Path) -> bool {
    // The file has flags such as `0x0007`, of which the lowest is the main switch.
    let text = kernel_file::read(root.join("sys/kernel/mm/lru_gen/enabled")).unwrap_or_default();
    u32::from_str_radix(text.trim().trim_start_matches("0x"), 16).is_ok_and(|flags| flags & 1 == 1)
}

/// The memory that gVisor itself has taken from the limit of its sandbox.
fn gvisor_bytes(root: &Path) -> Option<u64> {
    kernel_file::kibibytes(&kernel_file::read(root.join("proc/sentry-meminfo")).ok()?, "Sys:")
}

/// Whether the machine and each of the `groups` are known to have memory to spare. A process in
/// these groups then neither stalls nor is killed for memory, so the stalls and kills that the
/// kernel reports for the whole machine are those of other programs, at limits of their own.
pub fn is_ample<'a>(root: &Path, groups: impl Iterator<Item = &'a Cgroup>) -> bool {
    spare_by_level(root, groups).all(|has_spare| has_spare == Some(true))
}

/// Whether the machine or one of the `groups` is known to have no memory to spare. With a hidden
/// limit, memory may be neither short nor [ample](is_ample).
pub fn is_short<'a>(root: &Path, groups: impl Iterator<Item = &'a Cgroup>) -> bool {
    spare_by_level(root, groups).any(|has_spare| has_spare == Some(false))
}

/// Whether the machine and then each of the `groups` has memory to spare; `None` if unknown.
fn spare_by_level<'a>(
    root: &Path,
    groups: impl Iterator<Item = &'a Cgroup>,
) -> impl Iterator<Item = Option<bool>> {
    let of_machine = MachineMemory::read(root).map(|machine| {
        has_spare(machine.total_bytes, machine.available_bytes, machine.mapped_bytes)
    });
    std::iter::once(of_machine).chain(groups.map(move |group| group.has_spare(root)))
}

/// Whether a fifth of the memory, or 4 GiB, is available. Mapped files do not count as available
/// here: the kernel can drop them, but programs then stall while they read the files again.
fn has_spare(total_bytes: u64, available_bytes: u64, mapped_bytes: u64) -> bool {
    available_bytes.saturating_sub(mapped_bytes) >= (total_bytes / 5).min(4 << 30)
}

/// The part of the cache of ZFS that shrinks on demand. Linux does not count it as available.
fn zfs_cache_bytes(root: &Path) -> u64 {
    let text = kernel_file::read(root.join("proc/spl/kstat/zfs/arcstats")).unwrap_or_default();
    let field = |key| {
        let row = text.lines().find_map(|row| row.strip_prefix(key));
        row.and_then(|row| row.rsplit(' ').next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    field("size ").saturating_sub(field("c_min "))
}

impl Cgroup {
    /// The memory of the group that the kernel cannot drop; `None` if the group has no memory
    /// controller.
    pub fn needed_bytes(&self, root: &Path) -> Option<u64> {
        Some(self.without_caches(self.charged_bytes()?, root))
    }

    fn has_spare(&self, root: &Path) -> Option<bool> {
        let Some(limit_bytes) = self.limits().lowest_bytes() else {
            // Version 2 does not tell the limits of hidden ancestors.
            return (!(self.hides_ancestors && self.version == Version::V2)).then_some(true);
        };
        let key = if self.version == Version::V1 { "total_mapped_file" } else { "file_mapped" };
        let mapped_bytes = self.statistics().and_then(|text| stat(&text, key)).unwrap_or(0);
        let available_bytes = self.needed_bytes(root).map(|it| limit_bytes.saturating_sub(it));
        available_bytes.map(|bytes| has_spare(limit_bytes, bytes, mapped_bytes))
    }

    /// The part of the group's `charged_bytes` that the kernel cannot drop.
    pub(crate) fn without_caches(&self, charged_bytes: u64, root: &Path) -> u64 {
        match self.cache_bytes() {
            Some(bytes) => charged_bytes.saturating_sub(bytes + self.untold_cache_bytes(root)),
            // gVisor does not tell the caches of a group, but the group cannot need more than its
            // machine does.
            None => MachineMemory::read(root)
                .map_or(charged_bytes, |it| it.needed_bytes().min(charged_bytes)),
        }
    }

    /// Version 1 has one figure for all memory that the kernel uses on behalf of a group. Most of
    /// that is cached names and inodes, so it counts as a cache, as far as the whole machine has
    /// such caches.
    fn untold_cache_bytes(&self, root: &Path) -> u64 {
        let of_kernel = || self.read_bytes("memory.kmem.usage_in_bytes");
        let bytes = (self.version == Version::V1).then(of_kernel).flatten();
        bytes
            .and_then(|it| Some(it.min(MachineMemory::read(root)?.kernel_cache_bytes)))
            .unwrap_or(0)
    }

    /// How much more the group may move to swap; `None` if the group sets no limit.
    fn free_swap_bytes(&self) -> Option<u64> {
        let used_bytes = |file| self.read_bytes(file).unwrap_or(0);
        if self.version == Version::V2 {
            let limit_bytes = self.read_bytes("memory.swap.max")?;
            return Some(limit_bytes.saturating_sub(used_bytes("memory.swap.current")));
        }
        let memory_bytes = self.limits().hard_bytes?;
        // In version 1, the files `memsw` count memory and swap together.
        let both_bytes = self.limit_of_version_1("memory.memsw.limit_in_bytes", "memsw")?;
        let swapped_bytes = used_bytes("memory.memsw.usage_in_bytes")
            .saturating_sub(used_bytes("memory.usage_in_bytes"));
        Some(both_bytes.saturating_sub(memory_bytes).saturating_sub(swapped_bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn available_kib(meminfo: &str, arcstats: &str) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("proc/spl/kstat/zfs")).unwrap();
        fs::write(root.path().join("proc/meminfo"), meminfo).unwrap();
        fs::write(root.path().join("proc/spl/kstat/zfs/arcstats"), arcstats).unwrap();
        MachineMemory::read(root.path()).map(|it| it.available_bytes >> 10)
    }

    #[test]
    fn the_cache_of_zfs_is_available_down_to_its_least_size_and_within_the_total() {
        let arcstats = "c_min   4    2048\nsize    4    57344\n";
        assert_eq!(available_kib("MemTotal: 64 kB\nMemAvailable: 4 kB\n", arcstats), Some(58));
        assert_eq!(available_kib("MemTotal: 16 kB\nMemAvailable: 4 kB\n", arcstats), Some(16));
    }

    #[test]
    fn without_an_estimate_of_the_kernel_free_pages_and_cached_files_are_available() {
        let meminfo = "MemTotal: 64 kB\nMemFree: 4 kB\nActive(file): 5 kB\nInactive(file): 6 kB\n";
        assert_eq!(
            [meminfo, "MemTotal: 64 kB\n"].map(|it| available_kib(it, "")),
            [Some(15), None]
        );
    }

    /// The usable swap on a machine with 40 KiB available and 100 KiB of free swap, for a group
    /// that needs 10 KiB.
    fn usable_swap_kib(version: Version, files: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().unwrap();
        let common = [
            ("proc/meminfo", "MemTotal: 64 kB\nMemAvailable: 40 kB\nSwapFree: 100 kB\n"),
            ("memory.stat", ""),
            ("memory.current", "10240\n"),
            ("memory.usage_in_bytes", "10240\n"),
        ];
        for (name, text) in common.iter().chain(files) {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let group = Cgroup { version, directory: root.path().into(), hides_ancestors: false };
        MachineMemory::read(root.path()).unwrap().usable_swap_bytes(&[group], root.path()) >> 10
    }

    const SWAPPY: (&str, &str) = ("proc/sys/vm/swappiness", "1\n");
    const NOT_SWAPPY: (&str, &str) = ("proc/sys/vm/swappiness", "0\n");

    #[test]
    fn with_a_swappiness_of_zero_swap_does_not_help_at_the_limit_of_a_group() {
        let usable = |files: &[_]| usable_swap_kib(Version::V2, files);
        let limit = ("memory.max", "20480\n");
        assert_eq!(usable(&[SWAPPY, limit]), 100);
        assert_eq!(usable(&[SWAPPY, limit, ("memory.swap.max", "7168\n")]), 7);
        assert_eq!(usable(&[NOT_SWAPPY, limit]), 0);
        assert_eq!(usable(&[NOT_SWAPPY, ("memory.high", "20480\n")]), 0);
        assert_eq!(
            usable(&[NOT_SWAPPY, ("memory.max", "81920\n")]),
            30,
            "the machine is short first"
        );
    }

    #[test]
    fn with_a_swappiness_of_zero_a_full_machine_swaps_only_with_the_classic_lru() {
        let usable = |swappiness, flags| {
            usable_swap_kib(Version::V2, &[swappiness, ("sys/kernel/mm/lru_gen/enabled", flags)])
        };
        assert_eq!(usable_swap_kib(Version::V2, &[NOT_SWAPPY]), 100);
        assert_eq!(usable(NOT_SWAPPY, "0x0006\n"), 100);
        assert_eq!(usable(NOT_SWAPPY, "0x0007\n"), 0);
        assert_eq!(usable(SWAPPY, "0x0007\n"), 100);
    }

    #[test]
    fn a_group_of_version_1_has_its_own_swappiness() {
        let usable = |of_machine, own| {
            let limit = ("memory.limit_in_bytes", "20480\n");
            usable_swap_kib(Version::V1, &[of_machine, limit, ("memory.swappiness", own)])
        };
        assert_eq!([usable(SWAPPY, "0\n"), usable(NOT_SWAPPY, "60\n")], [0, 100]);
    }

    #[test]
    fn the_kernel_memory_of_version_1_is_a_cache_as_far_as_the_machine_has_such_caches() {
        let root = tempfile::tempdir().unwrap();
        let write = |name, text: &str| fs::write(root.path().join(name), text).unwrap();
        fs::create_dir(root.path().join("proc")).unwrap();
        write("memory.stat", "total_inactive_file 1024\n");
        write("memory.usage_in_bytes", "10240\n");
        write("memory.kmem.usage_in_bytes", "6144\n");
        let directory = root.path().to_owned();
        let group = Cgroup { version: Version::V1, directory, hides_ancestors: false };
        let needed_kib = [99, 2].map(|kib| {
            write("proc/meminfo", &format!("MemAvailable: 4 kB\nSReclaimable: {kib} kB\n"));
            group.needed_bytes(root.path()).unwrap() >> 10
        });
        assert_eq!(needed_kib, [3, 7]);
    }
}
