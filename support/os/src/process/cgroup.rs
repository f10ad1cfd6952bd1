//! The control groups (version 2) of commands: the kernel measures, limits and kills all their
//! processes.
//!
//! ```text
//! the delegated group     see `delegation`
//! ├─ tripod-leaf          Tripod itself, and commands that are known to be short and small
//! └─ tripod-run-PID       memory.max: the budget, if it is strict; else the `ceiling`, unless a slice has that
//!    └─ 1, 2, ...         a command; memory.high: its use and its part of the room
//! ```
//!
//! The group of a command is used again for later ones, because a removed group stays in the kernel
//! for as long as files are cached for it. A run that is killed by SIGKILL leaves empty groups,
//! which the next run there removes.
//!
//! `cargo xtask verify guest` checks all of this under systemd.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::delegation::{NoDelegation, SCOPE_PREFIX, Subtree};
use super::{ceiling, table};
use crate::cgroup::{RUN_PREFIX, stat};
use crate::kernel_file;

/// How long to wait for killed processes to leave the control groups of a run. Then the groups are
/// left behind, with a warning.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How much memory one write to `memory.reclaim` moves to swap. Between two writes, the swapping
/// stops if the command was resumed.
const RECLAIM_STEP_BYTES: u64 = 16 << 20;

/// The control groups of this process's commands. Their processes are killed and the groups are
/// removed once this value and every `CommandGroup` are dropped.
#[derive(Debug, Clone)]
pub struct CommandGroups(Arc<RunGroup>);

#[derive(Debug)]
struct RunGroup {
    directory: PathBuf,
    /// Locked while the run is alive.
    alive: File,
    /// The most memory of all commands together.
    limit_bytes: Option<u64>,
    pool: Mutex<Pool>,
    subtree: Subtree,
}

#[derive(Debug, Default)]
struct Pool {
    created: u64,
    /// The empty groups.
    free: Vec<PathBuf>,
    /// Empty groups that are still charged for files which their commands have left in a tmpfs.
    /// They are not reused: a later command could remove the files, and its own use would then seem
    /// smaller.
    retired: Vec<PathBuf>,
    /// The total size of the tmpfs files that are charged to the retired groups.
    left_bytes: u64,
    /// How much of the limit is for mapped files that the commands keep reading.
    mapped_bytes: u64,
    /// How many pages of files were read again after the kernel had dropped them.
    refaults: u64,
    /// The value of the run's `memory.max`.
    applied_bytes: u64,
}

/// The group of one command. Its remaining processes are killed when it is dropped.
#[derive(Debug)]
pub struct CommandGroup {
    run: Arc<RunGroup>,
    directory: PathBuf,
    /// The counters of the group before this command started. A reused group keeps the counts of
    /// earlier commands.
    before: Counters,
    run_hits_before: u64,
    /// The values of `memory.high` and `memory.max`.
    limits_bytes: [u64; 2],
    /// Exists while the command is paused, and its memory may go to swap.
    reclaim: Option<Arc<()>>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Counters {
    used_bytes: u64,
    processor_time: Duration,
    kills: u64,
    limit_hits: u64,
}

impl CommandGroups {
    /// Creates the group of this run, whose commands can use at most `limit_bytes` together. The
    /// process may move to another control group. No other thread may reap children meanwhile.
    pub fn create(limit_bytes: Option<u64>) -> Result<Self, NoDelegation> {
        let subtree = Subtree::obtain()?;
        remove_leftovers(&subtree.directory);
        let beside = subtree
            .directory
            .parent()
            .filter(|_| subtree.is_own_scope)
            .into_iter()
            .flat_map(subgroups);
        beside
            .filter(|scope| {
                scope.file_name().is_some_and(|name| {
                    name.as_encoded_bytes().starts_with(SCOPE_PREFIX.as_bytes())
                })
            })
            .for_each(|scope| remove_leftovers(&scope));
        let directory = subtree.directory.join(format!("{RUN_PREFIX}{}", std::process::id()));
        fs::create_dir(&directory)?;
        let alive = File::open(&directory)?;
        let pool = Mutex::default();
        let run = RunGroup { directory, alive, limit_bytes, pool, subtree };
        run.alive.try_lock().map_err(io::Error::from)?;
        fs::write(run.directory.join("cgroup.subtree_control"), run.subtree.controllers('+'))?;
        run.review(&mut run.lock())?;
        let groups = Self(Arc::new(run));
        groups.renew_ceiling();
        Ok(groups)
    }

    /// Adjusts the limits to the machine and to the commands. Call it regularly.
    pub fn renew_limits(&self) {
        self.renew_ceiling();
        if self.0.limit_bytes.is_some() {
            self.make_room_for_mapped_files();
        }
    }

    /// The control group whose memory limit keeps the commands from exhausting the machine, and
    /// that limit as the kernel reports it.
    pub fn ceiling(&self) -> Option<(&Path, u64)> {
        let group = self.ceiling_group()?;
        Some((group, read_number(group, "memory.max")?))
    }

    fn ceiling_group(&self) -> Option<&Path> {
        let RunGroup { subtree, limit_bytes, directory, .. } = &*self.0;
        subtree.common_slice().or(limit_bytes.is_none().then_some(directory))
    }

    /// Writes the current ceiling directly to `memory.max`, which is allowed because that slice or
    /// group is Tripod's own. A call to systemd for each change would cost a process and a file.
    fn renew_ceiling(&self) {
        if let Some(group) = self.ceiling_group()
            && let Some(bytes) = ceiling::due_bytes(group)
            && read_number(group, "memory.max") != Some(bytes)
            && let Err(error) = fs::write(group.join("memory.max"), bytes.to_string())
        {
            tracing::debug!(%error, "commands have no ceiling");
        }
    }

    /// Raises the run's limit by the size of the commands' mapped files if the kernel keeps
    /// dropping those pages and reading them again. Mapped files do not count as memory that a
    /// command needs.
    fn make_room_for_mapped_files(&self) {
        let memory = kernel_file::read(self.0.directory.join("memory.stat")).unwrap_or_default();
        let value = |key| stat(&memory, key).unwrap_or(0);
        // Shared memory counts as mapped too.
        let mapped_bytes = value("file_mapped").min(value("file").saturating_sub(value("shmem")));
        let mut pool = self.0.lock();
        let thrashes = std::mem::replace(&mut pool.refaults, value("workingset_refault_file"))
            < pool.refaults
            && mapped_bytes >= self.0.limit_bytes.unwrap_or(u64::MAX) / 4;
        let allowed_bytes =
            if thrashes { mapped_bytes } else { mapped_bytes.min(pool.mapped_bytes) };
        if std::mem::replace(&mut pool.mapped_bytes, allowed_bytes) != allowed_bytes {
            let _ = self.0.review(&mut pool);
        }
    }

    /// Whether the commands have needed more than the limit that was given for them.
    pub fn have_exceeded_limit(&self) -> bool {
        self.0.limit_hits() > 0
    }

    /// The size of the files that ended commands have left in a tmpfs.
    pub fn left_bytes(&self) -> u64 {
        self.0.lock().left_bytes
    }

    pub fn directory(&self) -> &Path {
        &self.0.directory
    }

    /// Whether the groups are in a scope that the user's systemd has made for them.
    pub fn is_in_own_scope(&self) -> bool {
        self.0.subtree.is_own_scope
    }

    /// An empty group for a command. With `dies_whole`, the kernel kills all its processes when it
    /// kills one.
    ///
    /// # Errors
    /// If the system refuses, for example beyond `cgroup.max.descendants`.
    pub fn take(&self, dies_whole: bool) -> io::Result<CommandGroup> {
        let mut pool = self.0.lock();
        let directory = pool.free.pop().map(Ok).unwrap_or_else(|| {
            pool.created += 1;
            let directory = self.0.directory.join(pool.created.to_string());
            fs::create_dir(&directory).map(|()| directory)
        })?;
        drop(pool);
        let run = Arc::clone(&self.0);
        let before = Counters::read(&directory);
        let group = CommandGroup {
            run_hits_before: run.limit_hits(),
            run,
            directory,
            before,
            limits_bytes: [u64::MAX; 2],
            reclaim: None,
        };
        group.write("memory.oom.group", u8::from(dies_whole));
        self.0.subtree.show_limits(&group.directory);
        Ok(group)
    }
}

impl RunGroup {
    /// How often the commands together have needed more than the limit that was given for them.
    fn limit_hits(&self) -> u64 {
        let read = |_| kernel_file::read(self.directory.join("memory.events.local")).ok();
        self.limit_bytes.and_then(read).and_then(|events| stat(&events, "oom")).unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Frees the retired groups whose tmpfs files are gone. Raises the run's limit by the size of
    /// the files that remain, since they no longer count as the memory of a command.
    fn review(&self, pool: &mut Pool) -> io::Result<()> {
        pool.left_bytes = 0;
        for directory in std::mem::take(&mut pool.retired) {
            let memory = kernel_file::read(directory.join("memory.stat")).unwrap_or_default();
            match stat(&memory, "shmem").filter(|bytes| *bytes >= 1 << 20) {
                Some(left_bytes) => {
                    pool.left_bytes += left_bytes;
                    pool.retired.push(directory);
                }
                None => pool.free.push(directory),
            }
        }
        let limit_bytes = self.limit_bytes.unwrap_or(0) + pool.mapped_bytes + pool.left_bytes;
        if self.limit_bytes.is_some()
            && std::mem::replace(&mut pool.applied_bytes, limit_bytes) != limit_bytes
        {
            fs::write(self.directory.join("memory.max"), limit_bytes.to_string())?;
        }
        Ok(())
    }
}

impl Drop for RunGroup {
    fn drop(&mut self) {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        while let Err(error) = remove_tree(&self.directory) {
            if error.kind() != io::ErrorKind::ResourceBusy || Instant::now() >= deadline {
                return tracing::warn!(group = %self.directory.display(), %error, "control group was left");
            }
            kill(&self.directory);
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl CommandGroup {
    /// The file with which a process can [`enter`] the group.
    pub fn entrance(&self) -> io::Result<File> {
        File::options().write(true).open(self.directory.join("cgroup.procs"))
    }

    /// The memory that the command needs: all but caches, and including swap.
    pub(super) fn used_bytes(&self) -> Option<u64> {
        Some(used_bytes(&self.directory)?.saturating_sub(self.before.used_bytes))
    }

    /// The processor time of all processes that the command has or had.
    pub(super) fn processor_time(&self) -> Duration {
        processor_time(&self.directory).saturating_sub(self.before.processor_time)
    }

    /// Whether the kernel or systemd-oomd has killed a process of the command for memory.
    pub(super) fn was_killed_for_memory(&self) -> bool {
        Counters::read(&self.directory).kills > self.before.kills
    }

    /// Whether all commands together have needed more than their limit while this one ran.
    pub(super) fn has_run_hit_limit(&self) -> bool {
        self.run.limit_hits() > self.run_hits_before
    }

    /// The hard limit, if the command has needed more memory than the limit allows. A command that
    /// runs alone may reach the limit of its run before its own.
    pub(super) fn exceeded_bytes(&self) -> Option<u64> {
        let limit_bytes = self.limits_bytes[1].min(self.run.limit_bytes.unwrap_or(u64::MAX));
        let is_alone = || {
            subgroups(&self.run.directory)
                .all(|it| it == self.directory || processes_in(&it).is_empty())
        };
        let has_hit_own = Counters::read(&self.directory).limit_hits > self.before.limit_hits;
        (has_hit_own || self.has_run_hit_limit() && self.was_killed_for_memory() && is_alone())
            .then_some(limit_bytes)
            .filter(|it| *it < u64::MAX)
    }

    /// Lets the command use `room_bytes[0]` more before the kernel slows it down, and
    /// `room_bytes[1]` more before the kernel kills it.
    ///
    /// The limits lie above the current charge of the group, so its caches stay and the write does
    /// not block.
    pub(super) fn allow(&mut self, room_bytes: [u64; 2]) {
        let Some(charged_bytes) = read_number(&self.directory, "memory.current") else { return };
        for (index, file) in ["memory.high", "memory.max"].into_iter().enumerate() {
            let old = self.limits_bytes[index];
            let new = charged_bytes.saturating_add(room_bytes[index]);
            // A command may slow itself down by a lower value of its own. The kernel rounds each
            // value to pages.
            let is_lowered = || {
                let is_lower = |bytes: u64| bytes + rustix::param::page_size() as u64 <= old;
                file == "memory.high" && read_number(&self.directory, file).is_some_and(is_lower)
            };
            if old.abs_diff(new) > (room_bytes[index] / 16).min(old / 16) && !is_lowered() {
                self.limits_bytes[index] = new;
                let of_caller = self.run.subtree.limit_bytes.filter(|_| file == "memory.max");
                let new = new.min(of_caller.unwrap_or(u64::MAX));
                self.write(file, if new == u64::MAX { "max".to_owned() } else { new.to_string() });
            }
        }
    }

    pub(super) fn has_soft_limit(&self) -> bool {
        self.limits_bytes[0] < u64::MAX
    }

    /// The processes among `pids` that have moved to a group elsewhere, as `systemd-run --scope`
    /// does.
    pub(super) fn outside(&self, pids: &[i32]) -> Vec<i32> {
        let members = processes_in(&self.directory);
        // The path ending `RUN/COMMAND`. The paths of subgroups that the command has made contain
        // it too.
        let own: PathBuf =
            self.directory.iter().skip(self.run.subtree.directory.iter().count()).collect();
        let is_elsewhere = |path: PathBuf| !path.ancestors().any(|group| group.ends_with(&own));
        let is_outside =
            |pid: &i32| !members.contains(pid) && table::cgroup_of(*pid).is_some_and(is_elsewhere);
        pids.iter().copied().filter(is_outside).collect()
    }

    /// Moves processes out of the group, so that they are neither slowed nor killed with it.
    pub(super) fn release(&self, pids: &[i32]) {
        let leaf = self.run.subtree.leaf();
        let leaf = if leaf.exists() { &leaf } else { &self.run.subtree.directory };
        processes_in(&self.directory)
            .into_iter()
            .filter(|pid| pids.contains(pid))
            .for_each(|pid| move_process(pid, leaf));
    }

    pub(super) fn pids(&self) -> Vec<i32> {
        processes_in(&self.directory)
    }

    pub(super) fn end_swap_out(&mut self) {
        self.reclaim = None;
    }

    /// Moves the memory of the group to swap, on another thread, until there is none or the
    /// swapping is [ended](Self::end_swap_out).
    pub(super) fn swap_out(&mut self) {
        if self.reclaim.is_some() {
            return;
        }
        let wanted = Arc::downgrade(self.reclaim.insert(Arc::new(())));
        let file = self.directory.join("memory.reclaim");
        // Without swap, the command would only lose its caches.
        if crate::capacity::free_swap_bytes() > 0 {
            let step = move || {
                wanted.strong_count() > 0
                    && fs::write(&file, RECLAIM_STEP_BYTES.to_string()).is_ok()
            };
            let _ = std::thread::Builder::new()
                .name("swap-out".to_owned())
                .spawn(move || while step() {});
        }
    }

    /// Whether the group has processes that have not released their memory.
    pub(super) fn is_populated(&self) -> bool {
        is_populated(&self.directory)
    }

    pub(super) fn kill(&self) {
        kill(&self.directory);
    }

    /// Whether the kernel has had to hold the group at its `memory.max`.
    pub(super) fn has_reached_limit(&self) -> bool {
        self.event("memory.events", "max") > 0
    }

    fn event(&self, file: &str, key: &str) -> u64 {
        stat(&kernel_file::read(self.directory.join(file)).unwrap_or_default(), key).unwrap_or(0)
    }

    pub(super) fn write(&self, file: &str, value: impl ToString) -> bool {
        fs::write(self.directory.join(file), value.to_string()).is_ok()
    }
}

impl Drop for CommandGroup {
    fn drop(&mut self) {
        if self.is_populated() {
            // The group is removed later, together with the group of the run.
            return self.kill();
        }
        subgroups(&self.directory).for_each(|group| drop(remove_tree(&group)));
        // Reset the limits and the freezer, which the command itself may have changed.
        let is_reset = self.write("memory.high", "max")
            & self.write("memory.max", "max")
            & self.write("cgroup.freeze", 0);
        let mut pool = self.run.lock();
        if is_reset {
            pool.retired.push(self.directory.clone());
        }
        let _ = self.run.review(&mut pool);
    }
}

impl Counters {
    fn read(directory: &Path) -> Self {
        let events = kernel_file::read(directory.join("memory.events")).unwrap_or_default();
        let by_oomd = crate::attributes::read(directory, "user.oomd_kill");
        let by_oomd = by_oomd.and_then(|count| count.parse().ok()).unwrap_or(0);
        Self {
            used_bytes: used_bytes(directory).unwrap_or(0),
            processor_time: processor_time(directory),
            kills: stat(&events, "oom_kill").unwrap_or(0) + by_oomd,
            limit_hits: stat(&events, "oom").unwrap_or(0),
        }
    }
}

/// Moves the calling process into the group of this [`entrance`](CommandGroup::entrance). It
/// allocates nothing.
pub(super) fn enter(mut entrance: &File) -> io::Result<()> {
    entrance.write_all(b"0")
}

pub(super) fn processes_in(directory: &Path) -> Vec<i32> {
    let list = kernel_file::read(directory.join("cgroup.procs")).unwrap_or_default();
    list.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Moves a process into the group at `directory`. The process may have ended, so errors are
/// ignored.
pub(super) fn move_process(pid: i32, directory: &Path) {
    let _ = fs::write(directory.join("cgroup.procs"), pid.to_string());
}

pub(super) fn is_populated(directory: &Path) -> bool {
    kernel_file::read(directory.join("cgroup.events"))
        .is_ok_and(|events| stat(&events, "populated") == Some(1))
}

pub(super) fn read_number(directory: &Path, file: &str) -> Option<u64> {
    kernel_file::read(directory.join(file)).ok()?.trim().parse().ok()
}

fn processor_time(directory: &Path) -> Duration {
    let text = kernel_file::read(directory.join("cpu.stat")).unwrap_or_default();
    Duration::from_micros(stat(&text, "usage_usec").unwrap_or(0))
}

fn used_bytes(directory: &Path) -> Option<u64> {
    let text = kernel_file::read(directory.join("memory.stat")).ok()?;
    sum_needed(&text, read_number(directory, "memory.swap.current").unwrap_or(0))
}

/// The memory of a group that is neither cache nor in swap.
pub(super) fn resident_bytes(directory: &Path) -> Option<u64> {
    sum_needed(&kernel_file::read(directory.join("memory.stat")).ok()?, 0)
}

/// Sums the values of `memory.stat` that the kernel cannot drop, and the swap. Older kernels lack
/// some of them.
fn sum_needed(text: &str, swap_bytes: u64) -> Option<u64> {
    let sum = |keys: &[&str]| keys.iter().filter_map(|key| stat(text, key)).sum::<u64>();
    // The kernel's cache of file names can be dropped, and compressed pages count as swap already.
    let kernel_bytes = sum(&["kernel"]).saturating_sub(sum(&["slab_reclaimable", "zswap"]));
    let swap_bytes = swap_bytes.saturating_sub(sum(&["swapcached"]));
    Some(stat(text, "anon")? + sum(&["shmem", "sock", "hugetlb"]) + kernel_bytes + swap_bytes)
}

fn kill(directory: &Path) {
    // Linux has this file since 5.14.
    if fs::write(directory.join("cgroup.kill"), "1").is_err() {
        processes_in(directory)
            .into_iter()
            .filter(|pid| *pid > 0)
            .for_each(|pid| crate::signal::send(pid, crate::signal::SIGKILL));
    }
}

/// Removes the groups of runs that were killed. Processes that are still in them keep running, and
/// are no longer slowed down.
fn remove_leftovers(parent: &Path) {
    for directory in subgroups(parent) {
        let name = directory.file_name().and_then(|name| name.to_str()?.strip_prefix(RUN_PREFIX));
        let Some(id) = name.and_then(|id| id.parse::<u32>().ok()) else { continue };
        // A run that has just created its group has no lock yet, so check its process ID as well.
        // Runs in another PID namespace are only protected by the lock. An earlier run may have had
        // our own ID, as is frequent in containers.
        let may_live = id != std::process::id() && Path::new("/proc").join(id.to_string()).exists();
        if !may_live && File::open(&directory).is_ok_and(|file| file.try_lock().is_ok()) {
            let open = |group: PathBuf| File::options().write(true).open(group.join("memory.high"));
            subgroups(&directory).flat_map(open).for_each(|mut file| drop(file.write_all(b"max")));
            let _ = remove_tree(&directory);
        }
    }
}

/// Removes a group and those below it, as far as they have no processes.
fn remove_tree(directory: &Path) -> io::Result<()> {
    subgroups(directory).for_each(|group| drop(remove_tree(&group)));
    fs::remove_dir(directory)
}

fn subgroups(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swap_counts_once_and_reclaimable_memory_not_at_all() {
        let stat = "anon 1000\nfile 9999\nkernel 30\nkernel_stack 20\nshmem 4\ninactive_anon 7\nslab_reclaimable 25\nslab 28\n";
        assert_eq!(sum_needed(stat, 0), Some(1009));
        assert_eq!(sum_needed(&format!("{stat}sock 100\nswapcached 200\n"), 500), Some(1409));
        assert_eq!(sum_needed("anon 1000\nslab_reclaimable 25\n", 0), Some(1000), "before 5.18");
        assert_eq!(sum_needed("file 1\n", 0), None);
    }

    #[test]
    fn only_groups_of_dead_runs_are_removed_with_their_subgroups() {
        let parent = tempfile::tempdir().unwrap();
        let group = |id: &str| {
            let directory = parent.path().join(format!("{RUN_PREFIX}{id}"));
            fs::create_dir_all(directory.join("1/inner")).unwrap();
            directory
        };
        // Process IDs are at most 2^22 (proc_sys_kernel(5)).
        let dead = group("4294967295");
        let earlier = group(&std::process::id().to_string());
        let living = group("1");
        let elsewhere = group("4294967294");
        let other = group("x");
        let lock = File::open(&elsewhere).unwrap();
        lock.lock().unwrap();
        remove_leftovers(parent.path());
        assert!(!dead.exists() && !earlier.exists());
        assert!(living.exists() && elsewhere.exists() && other.exists());
    }
}
