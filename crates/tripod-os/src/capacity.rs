//! The resources of this machine: processors and available memory.

use std::num::NonZeroUsize;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

use crate::kernel_file;

/// The default budget, as a share of the available memory. The rest is for the page cache and for
/// other programs.
const DEFAULT_BUDGET_PERCENT: u64 = 80;

/// The number of processors that this process may use; 1 if unknown.
pub fn processors() -> NonZeroUsize {
    std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

/// The memory in bytes that is available without swapping, according to /proc/meminfo and the
/// limits of control groups. `None` if unknown.
pub fn available_memory_bytes() -> Option<u64> {
    Memory::find().available_bytes()
}

/// The default budget when so much memory is available.
pub fn default_budget_of(available_bytes: u64) -> u64 {
    available_bytes / 100 * DEFAULT_BUDGET_PERCENT
}

/// The memory that this process may use, for repeated measurements.
#[derive(Debug)]
pub struct Memory {
    /// The hierarchies that set a limit.
    groups: Vec<MemoryGroup>,
    /// The inode of the control group with the lowest limit.
    tightest: Option<u64>,
    /// The file that reports stalls for memory: that of this process's control group, or of the machine.
    pressure: PathBuf,
}

impl Memory {
    pub fn find() -> Self {
        let groups = kernel_file::read("/proc/self/cgroup").unwrap_or_default();
        let mounts = kernel_file::read("/proc/self/mountinfo").unwrap_or_default();
        let groups = memory_groups(&groups, &mounts);
        let pressure = groups
            .iter()
            .map(|group| group.directory.join("memory.pressure"))
            .find(|file| file.exists());
        let pressure = pressure.unwrap_or_else(|| "/proc/pressure/memory".into());
        let limited = groups.into_iter().filter_map(|group| Some((group.tightest()?, group)));
        let (limits, groups): (Vec<_>, _) = limited.unzip();
        Self { groups, tightest: limits.into_iter().min().map(|(_, inode)| inode), pressure }
    }

    /// Identifies the control group that limits the memory; 0 if none does.
    pub fn group(&self) -> u64 {
        self.tightest.unwrap_or(0)
    }

    /// The percentage of the last 10 seconds in which all processes were stalled on memory; 0 if the kernel does not
    /// report it.
    pub fn stalled_percent(&self) -> u8 {
        kernel_file::read(&self.pressure).ok().and_then(|text| stalled_percent(&text)).unwrap_or(0)
    }

    /// As [`available_memory_bytes`].
    pub fn available_bytes(&self) -> Option<u64> {
        let machine = meminfo_available_bytes(&kernel_file::read("/proc/meminfo").ok()?)?;
        Some(self.groups.iter().filter_map(MemoryGroup::available_bytes).fold(machine, u64::min))
    }
}

/// The memory in bytes that this process can still allocate: the available memory, or less under `ulimit -v` or
/// `ulimit -d`. `None` if the system does not report it.
pub fn own_memory_bytes() -> Option<u64> {
    let limits = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    let sizes = kernel_file::read("/proc/self/statm").ok()?;
    let used_pages: u64 = sizes.split(' ').next()?.parse().ok()?;
    let used_bytes = used_pages * rustix::param::page_size() as u64;
    let left = limits.into_iter().flatten().map(|limit| limit.saturating_sub(used_bytes)).min();
    Some(available_memory_bytes()?.min(left.unwrap_or(u64::MAX)))
}

/// Reads the whole percents of `full avg10=12.34` (Documentation/accounting/psi.rst of Linux).
fn stalled_percent(pressure: &str) -> Option<u8> {
    let average = pressure.lines().find_map(|line| line.strip_prefix("full avg10="))?;
    average.split('.').next()?.parse().ok()
}

fn meminfo_available_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

/// A mounted control group hierarchy, and the path of this process in it.
#[derive(Debug, PartialEq, Eq)]
pub struct MemoryGroup {
    pub directory: PathBuf,
    pub mount_point: PathBuf,
    pub unified: bool,
}

impl MemoryGroup {
    /// The memory available within the limits of the group and its ancestors.
    fn available_bytes(&self) -> Option<u64> {
        self.ancestors().filter_map(|directory| self.free_in(directory)).min()
    }

    /// The lowest limit of the group and its ancestors, and the inode of the outermost one that sets it.
    fn tightest(&self) -> Option<(u64, u64)> {
        let limits = self.ancestors().filter_map(|directory| {
            Some((self.limits_of(directory).into_iter().flatten().min()?, directory))
        });
        let (limit_bytes, directory) = limits.min()?;
        Some((limit_bytes, directory.metadata().ok()?.ino()))
    }

    fn ancestors(&self) -> impl Iterator<Item = &Path> {
        self.directory.ancestors().take_while(|directory| directory.starts_with(&self.mount_point))
    }

    /// The hard limit, and the soft one, above which the kernel slows processes down and reclaims memory.
    fn limits_of(&self, directory: &Path) -> [Option<u64>; 2] {
        // No limit is `max` in version 2, and a number close to 2^63 in version 1.
        let read = |name| read_number(&directory.join(name)).filter(|bytes| *bytes < 1 << 60);
        if self.unified {
            [read("memory.max"), read("memory.high")]
        } else {
            [read("memory.limit_in_bytes"), None]
        }
    }

    fn free_in(&self, directory: &Path) -> Option<u64> {
        let [limit, soft_limit] = self.limits_of(directory);
        limit.or(soft_limit)?;
        let usage = if self.unified { "memory.current" } else { "memory.usage_in_bytes" };
        let usage = read_number(&directory.join(usage))?;
        let stat = kernel_file::read(directory.join("memory.stat")).unwrap_or_default();
        let used = usage.saturating_sub(self.droppable_bytes(&stat));
        let free = limit.map(|limit| limit.saturating_sub(used));
        // A group can stay above its soft limit for long and still run.
        let soft_free = soft_limit.map(|limit| limit.saturating_sub(used).max(limit / 10));
        free.into_iter().chain(soft_free).min()
    }

    /// The memory that the kernel can reclaim in the group, from the text of its `memory.stat`: the
    /// same that /proc/meminfo counts as available. It can fill most of a group that has read many
    /// files.
    fn droppable_bytes(&self, stat: &str) -> u64 {
        let names: &[&str] = if self.unified {
            &["inactive_file", "active_file", "slab_reclaimable"]
        } else {
            &["total_inactive_file", "total_active_file"]
        };
        let fields = stat.lines().filter_map(|line| line.split_once(' '));
        let droppable = fields.filter(|(name, _)| names.contains(name));
        droppable.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
    }
}

fn read_number(path: &Path) -> Option<u64> {
    kernel_file::read(path).ok()?.trim().parse().ok()
}

/// The hierarchies that may limit this process's memory, from the texts of /proc/self/cgroup and
/// /proc/self/mountinfo.
pub fn memory_groups(groups: &str, mounts: &str) -> Vec<MemoryGroup> {
    groups.lines().filter_map(|line| memory_group(line, mounts)).collect()
}

fn memory_group(line: &str, mounts: &str) -> Option<MemoryGroup> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (controllers, path) = (fields.next()?, fields.next()?);
    let unified = controllers.is_empty();
    if !unified && !controllers.split(',').any(|controller| controller == "memory") {
        return None;
    }
    let (root, mount_point) = mounts.lines().find_map(|mount| parse_mount(mount, unified))?;
    // In a container the path is relative to the mounted group, or the mount is that group itself.
    let relative = path.strip_prefix(root.trim_end_matches('/')).unwrap_or(path);
    let directory = mount_point.join(relative.trim_start_matches('/'));
    Some(MemoryGroup { directory, mount_point, unified })
}

/// The root and mount point of a control group mount, by proc_pid_mountinfo(5).
fn parse_mount(line: &str, unified: bool) -> Option<(String, PathBuf)> {
    let (place, kind) = line.split_once(" - ")?;
    let mut place = place.split(' ').skip(3);
    let (root, mount_point) = (place.next()?, place.next()?);
    let mut kind = kind.split(' ');
    let wanted = match kind.next()? {
        "cgroup2" => unified,
        "cgroup" => !unified && kind.nth(1)?.split(',').any(|option| option == "memory"),
        _ => false,
    };
    wanted.then(|| (root.to_owned(), PathBuf::from(mount_point)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_stalls_of_all_processes_count() {
        let pressure = "some avg10=55.00 avg60=1.00 avg300=0.00 total=9\nfull avg10=12.94 avg60=0.10 avg300=0.00 total=7\n";
        assert_eq!((stalled_percent(pressure), stalled_percent("")), (Some(12), None));
    }

    const HYBRID_MOUNTS: &str = "\
30 23 0:26 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
31 23 0:27 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu
32 23 0:28 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
";

    #[test]
    fn groups_that_limit_memory_are_found() {
        let groups = memory_groups("8:cpu:/x\n4:memory:/job/a\n0::/b\n", HYBRID_MOUNTS);
        let found: Vec<_> =
            groups.iter().map(|g| (g.directory.to_str().unwrap(), g.unified)).collect();
        assert_eq!(
            found,
            [("/sys/fs/cgroup/memory/job/a", false), ("/sys/fs/cgroup/unified/b", true)]
        );
    }

    #[test]
    fn a_container_may_mount_its_own_group_as_the_root() {
        let mounts = "40 30 0:28 /docker/abc /sys/fs/cgroup ro - cgroup2 cgroup rw\n";
        let groups = memory_groups("0::/docker/abc\n", mounts);
        assert_eq!(groups[0].directory, Path::new("/sys/fs/cgroup"));
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        let inner = root.path().join("outer/inner");
        fs::create_dir_all(&inner).unwrap();
        let write = |path: &Path, max: &str, current: &str| {
            fs::write(path.join("memory.max"), max).unwrap();
            fs::write(path.join("memory.current"), current).unwrap();
            fs::write(
                path.join("memory.stat"),
                "anon 1\ninactive_file 60\nactive_file 30\nslab 70\nslab_reclaimable 10\n",
            )
            .unwrap();
        };
        write(&inner, "max\n", "500\n");
        write(&root.path().join("outer"), "2000\n", "1500\n");
        let group = MemoryGroup {
            directory: inner.clone(),
            mount_point: root.path().to_owned(),
            unified: true,
        };
        assert_eq!(group.available_bytes(), Some(600));
        write(&inner, "550\n", "500\n");
        assert_eq!(group.available_bytes(), Some(150));
        fs::write(inner.join("memory.high"), "520\n").unwrap();
        assert_eq!(group.available_bytes(), Some(120));
        fs::write(root.path().join("outer/memory.high"), "1450\n").unwrap();
        assert_eq!(group.available_bytes(), Some(120), "a tenth is always there");
    }

    #[test]
    fn available_memory_is_reported() {
        assert!(available_memory_bytes().expect("Linux tells") > 1 << 20);
        assert!(own_memory_bytes().expect("Linux tells") > 1 << 20);
        assert_eq!(meminfo_available_bytes("MemFree: 1 kB\nMemAvailable:   2 kB\n"), Some(2048));
        assert_eq!(meminfo_available_bytes("MemFree: 1 kB\n"), None);
    }
}
