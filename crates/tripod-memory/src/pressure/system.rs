//! Reads the kernel's memory values.

use std::path::{Path, PathBuf};

use tripod_os::cgroup::{self, CgroupPath, Psi};
use tripod_os::headroom::{self, MachineMemory};

use super::Readings;

/// Reads the kernel's memory values: stalls, and the limits of the process's control groups.
///
/// This reader supports both versions of control groups, also inside of containers. It reports the
/// limit that would be reached first, among the process's group and its ancestors. Each call opens
/// 10 to 20 small files, which takes about 0.2 ms: call it a few times per second, not for each
/// request.
///
/// # Examples
/// ```
/// # use tripod_memory::SystemMemory;
/// let budget_bytes = SystemMemory::new().budget_bytes().unwrap_or(1 << 30);
/// ```
#[derive(Clone, Debug)]
pub struct SystemMemory {
    root: PathBuf,
    /// The latest location of the group; the list of mounts is read again only if the group has
    /// changed.
    found: Option<FoundCgroup>,
}

#[derive(Clone, Debug)]
struct FoundCgroup {
    /// The names of the process's groups at the time when `path` was found.
    names: String,
    path: CgroupPath,
}

/// The values of one group.
#[derive(Clone, Copy, Debug)]
struct Level {
    limit: Option<u64>,
    used: u64,
}

impl SystemMemory {
    /// Creates a reader for the values of this machine.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::SystemMemory;
    /// assert_ne!(SystemMemory::new().budget_bytes(), Some(0));
    /// ```
    pub fn new() -> Self {
        Self::at("/")
    }

    /// Creates a reader that looks for the kernel's files below `root` instead of `/`.
    ///
    /// This is for tests, and for programs that see the host's files under another mount point.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::SystemMemory;
    /// assert_eq!(SystemMemory::at("/nothing/there").budget_bytes(), None);
    /// ```
    pub fn at(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), found: None }
    }

    /// Reads all values. Those that cannot be read are `None`; see [`Readings`].
    pub(crate) fn read(&mut self) -> Readings {
        let path = self.locate();
        let groups = Vec::from_iter(path.iter().flat_map(CgroupPath::levels));
        let of_group = groups.first().and_then(Psi::of_group);
        let psi = of_group.unwrap_or_else(|| Psi::of_machine(&self.root));
        let is_root = matches!(&groups[..], [group] if !group.hides_ancestors);
        let is_of_machine = of_group.is_none() || is_root;
        let has_stalls = psi.some_avg10.is_some_and(|percent| percent > 0.0);
        let level = path.as_ref().and_then(|path| tightest(&self.root, path));
        Readings {
            psi_some_avg10: psi.some_avg10,
            psi_full_avg10: psi.full_avg10,
            cgroup_limit_bytes: level.and_then(|level| level.limit),
            cgroup_used_bytes: level.map(|level| level.used),
            are_stalls_foreign: has_stalls
                && is_of_machine
                && headroom::is_ample(&self.root, groups.iter()),
        }
    }

    /// The memory of this process that the kernel cannot drop.
    pub(crate) fn own_bytes(&self) -> Option<u64> {
        tripod_os::memory::own_anonymous_bytes(&self.root)
    }

    /// How much memory this process has touched for the first time so far.
    pub(crate) fn own_touched_bytes(&self) -> Option<u64> {
        tripod_os::memory::own_touched_bytes(&self.root)
    }

    /// The most that this process has had resident: in all, and without files and shared memory.
    pub(crate) fn own_peak_bytes(&self) -> Option<(u64, u64)> {
        tripod_os::memory::own_peak_bytes(&self.root)
    }

    /// The lowest limit among the process's control groups, after subtracting the kernel's own
    /// memory in each group.
    pub(crate) fn usable_limit_bytes(&mut self) -> Option<u64> {
        let path = self.locate()?;
        let usable = |group: cgroup::Cgroup| {
            Some(group.limits().lowest_bytes()?.saturating_sub(group.kernel_bytes(&self.root)))
        };
        path.levels().filter_map(usable).min()
    }

    /// The most memory that the container and the machine can hold for this process, including the
    /// swap that is still free. The process has `own_bytes` resident.
    pub(crate) fn capacity_bytes(&mut self, own_bytes: u64) -> Option<u64> {
        let machine = MachineMemory::read(&self.root);
        let of_machine = machine.map(|it| it.total_bytes.min(own_bytes + it.available_bytes));
        let memory_bytes = self.usable_limit_bytes().into_iter().chain(of_machine).min()?;
        let groups = Vec::from_iter(self.found.iter().flat_map(|found| found.path.levels()));
        let swap_bytes = machine.map_or(0, |it| it.usable_swap_bytes(&groups, &self.root));
        Some(memory_bytes.saturating_add(swap_bytes))
    }

    /// Returns a budget that suits this process: 80 % of its container's memory limit, or of the
    /// machine's available memory if that is less. The rest is for the allocator, the kernel and
    /// wrong forecasts. Returns `None` outside Linux.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, SystemMemory};
    /// let bytes = SystemMemory::new().budget_bytes().unwrap_or(1 << 30);
    /// let memory = MemoryManager::builder().budget_bytes(bytes).build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn budget_bytes(&mut self) -> Option<u64> {
        let own_bytes = self.own_bytes().unwrap_or(0);
        let of_machine = MachineMemory::read(&self.root).map(|it| own_bytes + it.available_bytes);
        let bytes = self.usable_limit_bytes().into_iter().chain(of_machine).min()?;
        Some(bytes / 5 * 4)
    }

    /// The current location of the process's group.
    fn locate(&mut self) -> Option<CgroupPath> {
        let names = cgroup::own_names(&self.root)?;
        if self.found.as_ref().is_none_or(|found| found.names != names) {
            let mut paths = CgroupPath::of(&self.root, &names).into_iter();
            let path = paths.find(|path| tightest(&self.root, path).is_some())?;
            self.found = Some(FoundCgroup { names, path });
        }
        self.found.as_ref().map(|found| found.path.clone())
    }
}

/// Returns the figures of the group with the least room below its limit. If no group has a limit,
/// it uses the innermost group that can be read.
fn tightest(root: &Path, path: &CgroupPath) -> Option<Level> {
    let levels = path.levels().filter_map(|group| {
        let used = group.needed_bytes(root)?;
        Some(Level { limit: group.limits().lowest_bytes(), used })
    });
    // If two groups have the same room, `min_by_key` keeps the first, which is the inner one.
    levels
        .min_by_key(|level| level.limit.map_or(u64::MAX, |limit| limit.saturating_sub(level.used)))
}

impl Default for SystemMemory {
    fn default() -> Self {
        Self::new()
    }
}
