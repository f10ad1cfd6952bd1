//! The cores and sockets of the machine, and how busy it is.

use std::collections::BTreeSet;
use std::fs;

use crate::capacity;

/// The number of physical cores, but no more than the [processors](capacity::processors) of this
/// process.
pub fn cores() -> usize {
    if crate::portable::is_selected() {
        return sysinfo::System::physical_core_count()
            .unwrap_or(1)
            .clamp(1, capacity::processors().get());
    }
    count_groups("core_cpus_list")
}

/// The number of processor sockets, with the same limit as [`cores`].
pub fn sockets() -> usize {
    count_groups("package_cpus_list")
}

/// The number of threads that run, are ready to run, or wait for a disk; 0 if that is unknown.
/// Outside Linux it is the load average of the last minute, plus one for this thread.
pub fn busy_threads() -> u64 {
    if crate::portable::is_selected() {
        return sysinfo::System::load_average().map_or(0, |load| load.one as u64 + 1);
    }
    counters("/proc/stat", ["procs_running", "procs_blocked"]).iter().sum()
}

/// The pages that were swapped in, and those swapped out, since the machine started; 0 if that is
/// unknown.
pub fn swapped_pages() -> [u64; 2] {
    counters("/proc/vmstat", ["pswpin", "pswpout"])
}

/// Counts the cores or sockets. Each hardware thread has a topology file named `list` that names
/// all threads of its core or socket, so this counts the distinct contents.
fn count_groups(list: &str) -> usize {
    let threads = fs::read_dir("/sys/devices/system/cpu").into_iter().flatten().flatten();
    let lists =
        threads.filter_map(|thread| fs::read(thread.path().join("topology").join(list)).ok());
    lists.collect::<BTreeSet<_>>().len().clamp(1, capacity::processors().get())
}

fn counters(path: &str, names: [&str; 2]) -> [u64; 2] {
    let text = crate::kernel_file::read(path).unwrap_or_default();
    let value = |name| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    names.map(|name| value(name).unwrap_or(0))
}
