//! The resources of this machine: processors and available memory.

mod levels;
mod reader;

use std::num::NonZeroUsize;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use rustix::process::{Resource, geteuid, getrlimit};

use self::levels::Level;
use self::reader::CapacityReader;
use crate::cgroup::{Cgroup, CgroupPath, GroupLimits, Psi, RUN_PREFIX, Version};
use crate::headroom::{self, MachineMemory, is_swappiness_zero};
use crate::kernel_file;

/// The default budget, as a share of the available memory. The rest is for the page cache and for
/// other programs.
const DEFAULT_BUDGET_PERCENT: u64 = 80;

/// The suffix of the name of the systemd slice that contains the scopes of all callers of Tripod.
pub(crate) const COMMON_SLICE: &str = "-tripod.slice";

/// The number of processors that this process may use, as of the first call; 1 if unknown.
pub fn processors() -> NonZeroUsize {
    static PROCESSORS: OnceLock<NonZeroUsize> = OnceLock::new();
    *PROCESSORS.get_or_init(|| std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN))
}

/// The memory in bytes that is available without swapping, according to the system and the
/// limits of control groups. `None` if unknown.
pub fn available_memory_bytes() -> Option<u64> {
    MemoryGauge::find().available_bytes()
}

/// The memory of the machine, without the limits of control groups. `None` if unknown.
pub fn machine() -> Option<MachineMemory> {
    if !crate::portable::is_selected() {
        return MachineMemory::read(Path::new("/"));
    }
    let system = memory_by_sysinfo()?;
    let free_swap_bytes = if cfg!(target_os = "macos") {
        // macOS adds swap until the disk is full. Assume that swap can grow to the size of the
        // memory.
        system.total_memory().saturating_sub(system.used_swap())
    } else {
        system.free_swap()
    };
    Some(MachineMemory {
        kernel_cache_bytes: 0,
        mapped_bytes: 0,
        total_bytes: system.total_memory(),
        available_bytes: unused_bytes(&system),
        free_swap_bytes,
        shared_bytes: 0,
        program_bytes: None,
    })
}

/// The memory that all programs of the machine have allocated: one figure that shows the growth of
/// any process. `None` outside Linux, and under gVisor, where a reading is slow and inexact.
pub fn program_bytes() -> Option<u64> {
    if crate::portable::is_selected() || crate::host::is_gvisor() {
        return None;
    }
    MachineMemory::program_bytes_of(&kernel_file::Rows::of(
        &kernel_file::read("/proc/meminfo").ok()?,
    ))
}

/// How long [`machine_without_delay`] waits for a reading.
const READING_TIME_MAX: Duration = Duration::from_millis(10);

static READER: OnceLock<Arc<CapacityReader<Option<MachineMemory>>>> = OnceLock::new();

/// Under gVisor, starts a thread for [`machine_without_delay`]. There, a read of `/proc/meminfo`
/// can take most of a second while programs grow fast, which is just when they have to be watched.
pub fn start_reader() {
    if crate::host::is_gvisor()
        && READER.get().is_none()
        && let Ok(reader) = CapacityReader::start(machine)
    {
        READER.get_or_init(|| reader);
    }
}

/// Like [`machine`], but after [`start_reader`] also `None` while a reading is slow.
pub(crate) fn machine_without_delay() -> Option<MachineMemory> {
    READER.get().map_or_else(machine, |reader| reader.ask(READING_TIME_MAX)?)
}

/// The default budget for a machine with `available_bytes` of available memory.
pub fn default_budget_of(available_bytes: u64) -> u64 {
    available_bytes / 100 * DEFAULT_BUDGET_PERCENT
}

/// The memory that this process may use, for repeated measurements.
#[derive(Debug, Clone)]
pub struct MemoryGauge {
    /// This process's control groups and their ancestors, of the hierarchies that set a limit.
    levels: Vec<Level>,
    /// The inode of the control group with the lowest limit.
    tightest: Option<u64>,
    /// The control groups (version 2) that this process may share with other programs, and whose
    /// stalls are watched. If it is empty, the stalls of the whole machine are watched.
    shared: Vec<Cgroup>,
    /// The control groups that hold only commands of this process.
    own: Vec<Cgroup>,
}

impl MemoryGauge {
    pub fn find() -> Self {
        let mut paths = CgroupPath::own();
        paths.dedup_by_key(|path| path.version);
        let unified = paths.iter().find(|path| path.version == Version::V2);
        // The commands of other callers are in scopes of their own, which the user's slice
        // contains.
        let is_of_user = |group: &Cgroup| {
            group.directory.ends_with(format!("user-{}.slice", geteuid().as_raw()))
        };
        let shared = unified
            .into_iter()
            .flat_map(|path| path.levels().take(1).chain(path.levels().find(is_of_user)));
        let shared = shared.collect();
        let limits = Vec::from_iter(paths.iter().map(tightest));
        let limited = paths.iter().zip(&limits).filter(|(path, limit)| {
            limit.is_some() || path.levels().any(|group| is_common_slice(&group.directory))
        });
        let levels = limited.flat_map(|(path, _)| path.levels()).map(Level::new).collect();
        Self {
            levels,
            tightest: limits.into_iter().flatten().min().map(|(_, inode)| inode),
            shared,
            own: Vec::new(),
        }
    }

    /// Follows the commands of this process into the control group (version 2) in `directory`. If
    /// they have left a limited group for that, their memory counts against a copy of the limit
    /// from now on.
    pub fn watch(&mut self, directory: &Path) {
        if self.tightest.is_some() {
            let is_new = |new: &Level| self.groups().all(|it| it.directory != new.group.directory);
            let entered = Vec::from_iter(Self::find().levels.into_iter().filter(is_new));
            self.levels.extend(entered);
        }
        let directory = directory.to_owned();
        self.own.push(Cgroup { version: Version::V2, directory, hides_ancestors: false });
    }

    fn groups(&self) -> impl Iterator<Item = &Cgroup> {
        self.levels.iter().map(|level| &level.group)
    }

    /// The control group with the lowest limit, and that limit.
    pub fn tightest_limit(&self) -> Option<(&Cgroup, u64)> {
        let limits = self.groups().filter_map(|group| Some((group, limits(group).lowest_bytes()?)));
        limits.min_by_key(|(_, bytes)| *bytes)
    }

    /// The free swap space that the kernel would use for this process and its commands, within the
    /// limits of their control groups.
    pub fn free_swap_bytes(&self) -> u64 {
        // The groups around the commands include the one with the ceiling.
        let around =
            self.shared.iter().chain(&self.own).flat_map(|group| group.directory.ancestors());
        let around = around.map(|directory| Cgroup {
            version: Version::V2,
            directory: directory.to_owned(),
            hides_ancestors: false,
        });
        let groups = Vec::from_iter(self.groups().cloned().chain(around));
        machine_without_delay().map_or(0, |it| it.usable_swap_bytes(&groups, Path::new("/")))
    }

    /// Identifies the control group that limits the memory; 0 if none does.
    pub fn group(&self) -> u64 {
        self.tightest.unwrap_or(0)
    }

    /// The percentage of the last 10 seconds in which all processes were stalled on memory; 0 if
    /// the kernel does not report it. Stalls that may be those of other programs count only while
    /// the memory of this process is short too.
    pub fn stalled_percent(&self) -> u8 {
        self.stalled_percent_at(Path::new("/"))
    }

    fn stalled_percent_at(&self, root: &Path) -> u8 {
        let worst = |groups: &[Cgroup]| groups.iter().filter_map(Psi::of_group).map(percent).max();
        let of_shared = worst(&self.shared).unwrap_or_else(|| percent(Psi::of_machine(root)));
        let of_own = worst(&self.own).unwrap_or(0);
        if of_shared > of_own && !self.is_ample_at(root) { of_shared } else { of_own }
    }

    /// See [`headroom::is_ample`].
    pub fn is_ample(&self) -> bool {
        self.is_ample_at(Path::new("/"))
    }

    /// See [`headroom::is_short`].
    pub fn is_short(&self) -> bool {
        headroom::is_short(Path::new("/"), self.limiting_groups())
    }

    fn is_ample_at(&self, root: &Path) -> bool {
        headroom::is_ample(root, self.limiting_groups())
    }

    fn limiting_groups(&self) -> impl Iterator<Item = &Cgroup> {
        // The first shared group is this process's own. In a container of version 2, it says that
        // limits may be hidden.
        let has_own_limits = |group: &&Cgroup| !is_of_command(group);
        self.groups().chain(self.shared.first()).filter(has_own_limits)
    }

    /// The memory in bytes that is available now without swapping: the machine's available memory,
    /// or less if a control group of this process has less left. `None` if unknown.
    pub fn available_bytes(&self) -> Option<u64> {
        machine().map(|machine| self.available_of(machine))
    }

    /// Like [`available_bytes`](Self::available_bytes), but after [`start_reader`] also `None`
    /// while a reading is slow.
    pub fn available_bytes_without_delay(&self) -> Option<u64> {
        machine_without_delay().map(|machine| self.available_of(machine))
    }

    fn available_of(&self, machine: MachineMemory) -> u64 {
        levels::least_free_bytes(&self.levels, machine.available_bytes, Instant::now())
    }
}

fn percent(stalls: Psi) -> u8 {
    stalls.full_avg10.unwrap_or(0.0) as u8
}

/// Whether a control group that this process cannot see may limit its memory. Version 2 does not
/// tell such a limit.
pub fn may_have_unseen_limit() -> bool {
    let paths = CgroupPath::own();
    let is_hidden = |group: Cgroup| group.version == Version::V2 && group.hides_ancestors;
    paths.first().is_some_and(|path| path.levels().any(is_hidden))
}

/// The memory in bytes that this process can still allocate: the available memory, or less under
/// `ulimit -v` or `ulimit -d`. `None` if the system does not report it.
pub fn own_memory_bytes() -> Option<u64> {
    let limits = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    let sizes = kernel_file::read("/proc/self/statm").unwrap_or_default();
    let used_pages: u64 = sizes.split(' ').next()?.parse().unwrap_or(0);
    let used_bytes = used_pages * rustix::param::page_size() as u64;
    let left = limits.into_iter().flatten().map(|limit| limit.saturating_sub(used_bytes)).min();
    Some(available_memory_bytes()?.min(left.unwrap_or(u64::MAX)))
}

/// The free swap space to which the memory of a paused command can be moved. It is 0 with a
/// swappiness of 0, because `memory.reclaim` then only drops caches.
pub fn free_swap_bytes() -> u64 {
    if is_swappiness_zero(&[], Path::new("/")) {
        return 0;
    }
    machine_without_delay().map_or(0, |machine| machine.free_swap_bytes)
}

fn memory_by_sysinfo() -> Option<sysinfo::System> {
    let mut system = sysinfo::System::new().ok()?;
    system.refresh_memory();
    (system.total_memory().max(system.available_memory()) > 0).then_some(system)
}

/// The memory that neither programs nor the kernel hold. The available memory of `sysinfo` is not
/// used, because it includes the active pages of programs on macOS, and lacks the cache of ZFS on
/// FreeBSD.
fn unused_bytes(system: &sysinfo::System) -> u64 {
    // These pages have to be written to swap before they are free, but `sysinfo` does not count
    // them as used.
    let dirty_pages: u32 = cfg_select! {
        target_os = "freebsd" => crate::host::sysctl("vm.stats.vm.v_laundry_count").map_or(0, u32::from_ne_bytes),
        _ => 0,
    };
    let dirty_bytes = u64::from(dirty_pages) * rustix::param::page_size() as u64;
    system.total_memory().saturating_sub(system.used_memory() + dirty_bytes)
}

/// Whether `group` is the systemd slice that all callers of Tripod share, whose limit is the
/// machine-wide ceiling.
pub(crate) fn is_common_slice(group: &Path) -> bool {
    group.to_str().is_some_and(|path| path.ends_with(COMMON_SLICE))
}

/// The limits of `group`. The group of a Tripod command counts as unlimited: its limits follow its
/// current use, so they do not show how much it can get.
fn limits(group: &Cgroup) -> GroupLimits {
    if is_of_command(group) {
        GroupLimits { hard_bytes: None, soft_bytes: None }
    } else {
        group.limits()
    }
}

fn is_of_command(group: &Cgroup) -> bool {
    let parent = group.directory.parent().and_then(|parent| parent.file_name()?.to_str());
    parent.is_some_and(|name| name.starts_with(RUN_PREFIX))
}

/// The lowest limit among a group and its ancestors, and the inode of the outermost group that sets
/// this limit.
fn tightest(path: &CgroupPath) -> Option<(u64, u64)> {
    // Skip the shared slice. Its ceiling represents the whole machine with its swap, not a
    // container with a budget of its own.
    let groups = path.levels().filter(|group| !is_common_slice(&group.directory));
    let limits = groups.filter_map(|group| Some((limits(&group).lowest_bytes()?, group.directory)));
    let (limit_bytes, directory) = limits.min()?;
    Some((limit_bytes, directory.metadata().ok()?.ino()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn unlimited() -> MemoryGauge {
        MemoryGauge { levels: Vec::new(), tightest: None, shared: Vec::new(), own: Vec::new() }
    }

    #[test]
    fn the_stalls_of_the_machine_count_only_while_the_memory_of_this_process_is_short() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(root.path().join(name), text).unwrap();
        fs::create_dir_all(root.path().join("proc/pressure")).unwrap();
        write("proc/pressure/memory", "full avg10=40.00\n");
        let group =
            Cgroup { version: Version::V2, directory: root.path().into(), hides_ancestors: false };
        let memory = MemoryGauge { levels: vec![Level::new(group)], ..unlimited() };
        let percent_with = |available_kib: u64, mapped_kib: u64| {
            let rows = format!("MemAvailable: {available_kib} kB\nMapped: {mapped_kib} kB\n");
            write("proc/meminfo", &format!("MemTotal: 1000 kB\n{rows}"));
            memory.stalled_percent_at(root.path())
        };
        assert_eq!(
            [percent_with(700, 0), percent_with(150, 0), percent_with(700, 600)],
            [0, 40, 40]
        );
        write("memory.max", "1000");
        write("memory.current", "1000");
        write("memory.stat", "inactive_file 500\nfile_mapped 10\n");
        assert_eq!(percent_with(700, 0), 0);
        write("memory.stat", "inactive_file 500\nfile_mapped 450\n");
        assert_eq!(percent_with(700, 0), 40);
    }

    #[test]
    fn only_stalls_of_all_processes_count_and_the_worst_group_decides() {
        let mut memory = unlimited();
        let groups = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        for (group, full) in groups.iter().zip(["3.00", "12.94"]) {
            let pressure = format!("some avg10=55.00 avg60=1.00\nfull avg10={full} avg60=0.10\n");
            fs::write(group.path().join("memory.pressure"), pressure).unwrap();
            memory.watch(group.path());
        }
        assert_eq!(memory.stalled_percent_at(groups[0].path()), 12);
    }

    #[test]
    fn the_memory_of_programs_is_not_available() {
        let system = memory_by_sysinfo().unwrap();
        assert!(unused_bytes(&system) > 1 << 20);
        assert!(unused_bytes(&system) + system.used_memory() <= system.total_memory());
    }

    #[test]
    fn the_ceiling_is_no_container() {
        let root = tempfile::tempdir().unwrap();
        let is_container = |name: &str| {
            fs::create_dir(root.path().join(name)).unwrap();
            fs::write(root.path().join(name).join("memory.max"), "2000\n").unwrap();
            let path =
                CgroupPath { version: Version::V2, mount: root.path().into(), below: name.into() };
            tightest(&path).is_some()
        };
        assert_eq!(["app.slice", "app-tripod.slice"].map(is_container), [true, false]);
    }

    #[test]
    fn available_memory_is_reported() {
        assert!(available_memory_bytes().expect("Linux tells") > 1 << 20);
        assert!(own_memory_bytes().expect("Linux tells") > 1 << 20);
    }
}
