//! Control groups (version 2), if the system permits them: the kernel then measures the memory of a
//! command exactly, and kills all its processes in one step.
//!
//! The group of the run is created below our own group, or next to it if ours sets no limits, which
//! would not apply there. This needs write access and the `memory` controller, as root has, and
//! users below their `app.slice`. Elsewhere (version 1, most containers) [`CgroupRoot::create`]
//! returns the reason, and memory is measured through /proc instead.
//!
//! A run that is killed by SIGKILL leaves empty groups behind, which the next run in the same
//! parent group removes. The lock on the directory of a run shows whether it is alive.
//!
//! xtask/verify/cgroup.sh checks all of this on a separate kernel.
#![allow(unsafe_code, reason = "entering a group before exec needs a hook in the forked child")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::cgroup::{CgroupPath, Version, stat};
use crate::kernel_file;

/// The prefix of the name of a run's group, before its process ID.
const NAME_PREFIX: &str = "tripod-";
/// The limits that a command would escape in a group next to ours. Without `pids.max`, which
/// systemd sets everywhere.
const LIMITS: [&str; 6] =
    ["memory.max", "memory.high", "memory.swap.max", "cpu.max", "cpuset.cpus", "io.max"];
/// How long killed processes may take to leave their group. For a command this is short, since
/// other commands wait meanwhile.
const COMMAND_GRACE: Duration = Duration::from_millis(5);
const RUN_GRACE: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_millis(1);

/// The parent group of all commands; removed on drop.
#[derive(Debug)]
pub struct CgroupRoot {
    directory: PathBuf,
    /// Locked while the run is alive.
    alive: File,
}

/// The group of one command; killed and removed when dropped.
#[derive(Debug)]
pub struct CommandGroup {
    directory: PathBuf,
}

impl CgroupRoot {
    /// Creates a group for this run.
    ///
    /// # Errors
    /// The reason for each candidate, for the debug log.
    pub fn create() -> io::Result<Self> {
        let unified = CgroupPath::own().into_iter().find(|path| path.version == Version::V2);
        let Some(own) = unified else {
            return Err(io::Error::other("no control groups of version 2 are mounted"));
        };
        let name = format!("{NAME_PREFIX}{}", std::process::id());
        let mut refusals = Vec::new();
        let own_directory = own.mount.join(&own.below);
        for place in own.levels().take(2).map(|group| group.directory) {
            let allowed = if place == own_directory { Ok(()) } else { may_leave(&own_directory) };
            match allowed.and_then(|()| Self::create_in(&place, &name)) {
                Ok(root) => return Ok(root),
                Err(error) => refusals.push(format!("{}: {error}", place.display())),
            }
        }
        Err(io::Error::other(refusals.join("; ")))
    }

    fn create_in(place: &Path, name: &str) -> io::Result<Self> {
        remove_leftovers(place);
        // Nothing is written, but a process can enter a child group only if this is permitted.
        File::options().write(true).open(place.join("cgroup.procs"))?;
        // The kernel refuses this (EBUSY) if the group itself has processes; the controller may
        // already be enabled, though.
        let _ = fs::write(place.join("cgroup.subtree_control"), "+memory");
        let directory = place.join(name);
        fs::create_dir(&directory)?;
        let alive = File::open(&directory)?;
        let root = Self { directory, alive };
        root.alive.try_lock()?;
        let enabled = fs::write(root.directory.join("cgroup.subtree_control"), "+memory");
        enabled.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => io::Error::other("no memory controller for groups below"),
            _ => error,
        })?;
        Ok(root)
    }

    /// Creates the group of a command.
    ///
    /// # Errors
    /// If the system refuses, for example beyond `cgroup.max.descendants`.
    pub fn command(&self, name: &str) -> io::Result<CommandGroup> {
        let directory = self.directory.join(name);
        fs::create_dir(&directory)?;
        Ok(CommandGroup { directory })
    }
}

/// Whether a process may leave `own` for a sibling group without escaping limits.
fn may_leave(own: &Path) -> io::Result<()> {
    let is_of_a_run = |name: &str| name.starts_with(NAME_PREFIX);
    let beside = own.parent().and_then(|parent| parent.file_name()?.to_str());
    if beside.is_some_and(is_of_a_run) {
        return Err(io::Error::other("the run is itself a command of another one"));
    }
    for name in LIMITS {
        let limit = kernel_file::read(own.join(name)).unwrap_or_default();
        let limit = limit.trim();
        if !limit.is_empty() && !limit.starts_with("max") {
            let text = format!("{name} of {} ({limit}) would not hold there", own.display());
            return Err(io::Error::other(text));
        }
    }
    Ok(())
}

/// Removes the groups of runs that were killed, unless processes are still in them.
fn remove_leftovers(place: &Path) {
    for directory in groups_within(place) {
        let name = directory.file_name().and_then(|name| name.to_str());
        let Some(id) = name.and_then(|name| name.strip_prefix(NAME_PREFIX)) else { continue };
        let Ok(id) = id.parse::<u32>() else { continue };
        // A run that has just created its group has no lock yet, so check its process ID as well.
        // Runs in another PID namespace are only protected by the lock. An earlier run may have had
        // our own ID, which is frequent in containers.
        let is_other = id != std::process::id();
        if is_other && Path::new("/proc").join(id.to_string()).exists() {
            continue;
        }
        let Ok(file) = File::open(&directory) else { continue };
        if file.try_lock().is_ok() {
            remove_groups_within(&directory);
            let _ = fs::remove_dir(&directory);
        }
    }
}

impl Drop for CgroupRoot {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.directory, RUN_GRACE) {
            tracing::warn!(group = %self.directory.display(), %error, "control group was left");
        }
    }
}

impl CommandGroup {
    /// Makes the child of `command` enter the group before it becomes the program.
    ///
    /// # Errors
    /// If the group's list of processes cannot be written.
    pub fn enter_on_exec(&self, command: &mut Command) -> io::Result<()> {
        let processes = File::options().write(true).open(self.directory.join("cgroup.procs"))?;
        // SAFETY: between fork and exec only `write` is called, which is async-signal-safe; "0"
        // means the process that writes.
        unsafe {
            command.pre_exec(move || (&processes).write_all(b"0"));
        }
        Ok(())
    }

    /// The memory that cannot be reclaimed without loss: everything except the page cache.
    pub(super) fn used_bytes(&self) -> Option<u64> {
        used_bytes(&kernel_file::read(self.directory.join("memory.stat")).ok()?)
    }

    /// The processor time of all processes that are or were in the group.
    pub(super) fn processor_time(&self) -> Option<Duration> {
        let text = kernel_file::read(self.directory.join("cpu.stat")).ok()?;
        stat(&text, "usage_usec").map(Duration::from_micros)
    }

    /// Whether the group has processes that have not released their memory.
    pub(super) fn is_populated(&self) -> bool {
        let events = kernel_file::read(self.directory.join("cgroup.events"));
        events.is_ok_and(|events| events.lines().any(|line| line == "populated 1"))
    }

    /// Kills every process in the group.
    pub(super) fn kill(&self) {
        kill_group(&self.directory);
    }
}

impl Drop for CommandGroup {
    fn drop(&mut self) {
        // The rest is removed with the group of the run.
        let _ = remove(&self.directory, COMMAND_GRACE);
    }
}

/// Sums the relevant values of memory.stat. Reclaimable memory of the kernel is left out, such as
/// its cache of all file names that a command has accessed.
fn used_bytes(text: &str) -> Option<u64> {
    let field = |key| stat(text, key);
    // Counted since Linux 5.18.
    let kernel = field("kernel").unwrap_or(0);
    let kernel = kernel.saturating_sub(field("slab_reclaimable").unwrap_or(0));
    Some(field("anon")? + field("shmem").unwrap_or(0) + kernel)
}

fn kill_group(directory: &Path) {
    if fs::write(directory.join("cgroup.kill"), "1").is_ok() {
        return;
    }
    // Before Linux 5.14.
    let processes = kernel_file::read(directory.join("cgroup.procs")).unwrap_or_default();
    for pid in processes.lines().filter_map(|line| line.parse().ok()) {
        crate::signal::send(pid, crate::signal::SIGKILL);
    }
}

/// Removes a group, and those that a command has created within it. Its processes are killed first,
/// because a group with processes cannot be removed.
fn remove(directory: &Path, grace: Duration) -> io::Result<()> {
    let deadline = Instant::now() + grace;
    loop {
        match fs::remove_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                kill_group(directory);
                remove_groups_within(directory);
                if Instant::now() >= deadline {
                    return Err(error);
                }
            }
            result => return result,
        }
        std::thread::sleep(CHECK_EVERY);
    }
}

/// Removes the groups below `directory` that have no processes.
fn remove_groups_within(directory: &Path) {
    for group in groups_within(directory) {
        remove_groups_within(&group);
        let _ = fs::remove_dir(&group);
    }
}

fn groups_within(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let is_group = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    entries.flatten().filter(is_group).map(|entry| entry.path()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reclaimable_memory_is_not_counted() {
        let stat = "anon 1000\nfile 9999\nkernel 30\nkernel_stack 20\nshmem 4\n\
                    inactive_anon 7\nslab_reclaimable 25\nslab 28\n";
        assert_eq!(used_bytes(stat), Some(1009));
        assert_eq!(used_bytes("anon 1000\nslab_reclaimable 25\n"), Some(1000), "before 5.18");
        assert_eq!(used_bytes("file 1\n"), None);
    }

    #[test]
    fn a_missing_parent_group_is_an_error() {
        let place = tempfile::tempdir().unwrap();
        let missing = place.path().join("missing");
        let error = CgroupRoot::create_in(&missing, "tripod-test").expect_err("no such group");
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn processes_do_not_leave_groups_with_limits_or_of_other_runs() {
        let place = tempfile::tempdir().unwrap();
        let own = place.path().join("own");
        fs::create_dir(&own).unwrap();
        let set = |name: &str, limit: &str| fs::write(own.join(name), limit).unwrap();
        set("memory.max", "max\n");
        set("cpu.max", "max 100000\n");
        set("cpuset.cpus", "\n");
        assert!(may_leave(&own).is_ok());
        set("memory.high", "1048576\n");
        let refusal = may_leave(&own).expect_err("there is a limit").to_string();
        assert!(refusal.contains("memory.high") && refusal.contains("1048576"), "{refusal}");
        let refusal = may_leave(&place.path().join("tripod-1/1-1-1"));
        assert!(refusal.expect_err("not ours").to_string().contains("another"));
    }

    #[test]
    fn only_groups_of_dead_runs_are_removed() {
        let place = tempfile::tempdir().unwrap();
        let group = |name: &str| {
            let directory = place.path().join(name);
            fs::create_dir_all(directory.join("1-1-1")).unwrap();
            directory
        };
        // Process IDs are at most 2^22 (proc_sys_kernel(5)).
        let dead = group("tripod-4294967295");
        let earlier = group(&format!("tripod-{}", std::process::id()));
        let living = group("tripod-1");
        let elsewhere = group("tripod-4294967294");
        let lock = File::open(&elsewhere).unwrap();
        lock.lock().unwrap();
        let other = group("tripod-x");
        remove_leftovers(place.path());
        assert!(!dead.exists() && !earlier.exists());
        assert!(living.exists() && elsewhere.exists() && other.exists());
    }

    #[test]
    fn a_group_is_removed_with_its_subgroups() {
        let place = tempfile::tempdir().unwrap();
        fs::create_dir_all(place.path().join("group/inner/innermost")).unwrap();
        let group = place.path().join("group");
        remove_groups_within(&group);
        assert!(remove(&group, Duration::ZERO).is_ok());
        assert!(!group.exists());
    }
}
