//! Reads the system's table of processes, and signals those that it finds there.
//! [`Tree`](super::tree::Tree) builds on it.
//!
//! A process that has ended uses no memory. But if a process cannot be read for lack of descriptors
//! or memory, that is an error, because commands are killed based on these measurements.

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};

use super::groups::group_of;
use super::own_id;
use crate::kernel_file;
use crate::portable::is_selected as is_portable;
#[cfg(target_os = "freebsd")]
pub(super) use crate::process::freebsd::all_pids;
#[cfg(target_os = "macos")]
pub(super) use crate::process::macos::all_pids;
use crate::signal;

mod kill;
mod mappings;
pub(super) mod marks;
mod parents;
mod procfs;
pub(crate) mod snapshot;

pub use kill::{Mark, kill_all_but_daemons, kill_all_descendants, kill_marked};
pub(super) use kill::{spare_present_children, started_descendants};
use mappings::Correction;
pub(super) use mappings::Mapping;

/// How long a process may take to obey SIGSTOP before its children get the signal anyway.
pub(super) const STOPPED_WITHIN: Duration = Duration::from_millis(100);

/// The state of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stat {
    /// A hash of the name of its program.
    name_hash: u64,
    parent: i32,
    is_zombie: bool,
    /// Whether its first thread has begun to exit.
    is_exiting: bool,
    /// Whether it is stopped by a signal such as SIGSTOP.
    is_stopped: bool,
    /// Whether it runs, or waits for a processor or a disk.
    is_busy: bool,
    /// The processor time of the process and of the children that it has reaped.
    processor_time: Duration,
    threads: u64,
    /// Whether it was forked and has executed no program since, so that it may share its parent's
    /// pages.
    is_fork: bool,
    /// `None` if the system does not tell.
    footprint: Option<Footprint>,
}

/// Figures of which at least one changes when the [`Usage`] of a process does. They come with its
/// state, at no cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Footprint {
    faults: u64,
    mapped_bytes: u64,
    resident_pages: u64,
}

/// The memory of one process.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Usage {
    /// Its anonymous and shared memory, resident or in swap.
    needed_bytes: u64,
    shared_memory_bytes: u64,
    /// Its resident pages of mapped files, which the kernel can drop.
    file_bytes: u64,
    /// Whether the kernel reports only one size, so that `needed_bytes` includes the mapped files.
    includes_files: bool,
    /// The process that traces this one, or 0. It comes with the sizes, at no cost.
    tracer: i32,
}

/// How much of its memory a process shares with others.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Proportion {
    /// Each page is divided among the processes that have it.
    /// `unshared_bytes` are the written pages that no other process has.
    Counted { others_anonymous_bytes: u64, own_shared_memory_bytes: u64, unshared_bytes: u64 },
    /// The process uses the memory of its parent, as from `vfork` until it executes a program.
    OfParent,
    /// The kernel does not tell, or not to this user.
    Unknown,
}

/// One process, as a measurement has found it.
#[derive(Debug, Clone)]
pub struct Process {
    pub pid: i32,
    pub children: Vec<i32>,
    stat: Stat,
    usage: Usage,
    correction: Correction,
}

/// What the last measurement has found out about the memory of a process.
#[derive(Debug, Default, Clone, Copy)]
struct Earlier {
    footprint: Option<Footprint>,
    usage: Usage,
    correction: Correction,
}

impl Process {
    /// Reads the children and the memory of the process whose state is `stat`.
    fn read(pid: i32, mut stat: Stat, earlier: Earlier) -> io::Result<Self> {
        stat.is_fork |= procfs::is_unmarked_fork(pid, stat);
        let Earlier { footprint, mut usage, mut correction } = earlier;
        if footprint.is_none() || footprint != stat.footprint {
            usage = correction.apply(pid, read_usage(pid, stat)?);
        }
        let mut children = Vec::new();
        append_children(pid, stat.threads, &mut children)?;
        Ok(Self { pid, children, stat, usage, correction })
    }

    pub fn shared_memory_bytes(&self) -> u64 {
        self.usage.shared_memory_bytes
    }

    /// The memory that the process needs, apart from its shared memory.
    pub(super) fn anonymous_bytes(&self) -> u64 {
        self.usage.needed_bytes - self.usage.shared_memory_bytes
    }

    /// Walks through the page tables of the process, which takes 2 ms for 150 MiB.
    pub(super) fn proportion(&self, parent: Option<&Self>) -> Proportion {
        if parent.is_some_and(|it| self.is_fork() && procfs::have_same_memory(it.pid, self.pid)) {
            return Proportion::OfParent;
        }
        procfs::read_proportion(self.pid, self.shared_memory_bytes()).unwrap_or(Proportion::Unknown)
    }

    pub fn parent(&self) -> i32 {
        self.stat.parent
    }

    /// The memory that the process needs. For a [fork](Self::is_fork), that includes the pages of
    /// its parent.
    pub fn used_bytes(&self) -> u64 {
        self.usage.needed_bytes
    }

    pub fn processor_time(&self) -> Duration {
        self.stat.processor_time
    }

    /// The page faults so far, or 0 if the system does not tell.
    pub(super) fn faults(&self) -> u64 {
        self.stat.footprint.map_or(0, |footprint| footprint.faults)
    }

    /// A value that changes when the process executes its first program, or one with another name.
    pub fn program_mark(&self) -> u64 {
        self.stat.name_hash ^ u64::from(self.stat.is_fork)
    }

    pub fn is_fork(&self) -> bool {
        self.stat.is_fork
    }

    /// Whether a debugger or the like sees each signal of the process, and may act on it. A tracer
    /// of Tripod itself, such as proot, does not count.
    pub fn is_traced(&self) -> bool {
        static OWN_TRACER: OnceLock<i32> = OnceLock::new();
        let own = || read_usage(own_id(), self.stat).map_or(0, |usage| usage.tracer);
        let tracer = self.usage.tracer;
        tracer != 0 && tracer != own_id() && tracer != *OWN_TRACER.get_or_init(own)
    }

    pub fn is_stopped(&self) -> bool {
        self.stat.is_stopped
    }

    pub fn is_busy(&self) -> bool {
        self.stat.is_busy
    }

    pub(super) fn further_threads(&self) -> u64 {
        self.stat.threads.saturating_sub(1)
    }

    pub fn has_several_threads(&self) -> bool {
        self.stat.threads > 1
    }

    pub fn is_zombie(&self) -> bool {
        self.stat.is_zombie
    }
}

/// The ID that the kernel has last given to a process or thread of this namespace; `None` if it
/// does not tell. While that ID stays the same, nothing has been started.
pub fn newest_id() -> Option<i32> {
    let text = kernel_file::read("/proc/loadavg").ok()?;
    text.split_whitespace().nth(4)?.parse().ok().filter(|id| *id > 0)
}

fn hash_of_name(name: &[u8]) -> u64 {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}

/// Some processes at one moment, and their memory.
#[derive(Debug, Default, Clone)]
pub struct Processes {
    /// The memory that they need: resident or in swap, without mapped files. Pages that several of
    /// them share count for each, so this is an upper bound.
    pub used_bytes: u64,
    /// The largest resident size of mapped files in any one of the processes.
    pub(super) file_bytes_max: u64,
    /// The processes, the root first.
    pub pids: Vec<i32>,
    /// The ID and the memory of each process that has not begun to free its memory.
    pub(super) sizes: Vec<(i32, u64)>,
    /// Whether any of the processes is stopped by a signal.
    pub has_stopped: bool,
    /// Whether any of the processes runs, or waits for a processor or a disk.
    pub has_busy: bool,
    /// The processes in the order of `pids`.
    pub(super) all: Vec<Process>,
    /// Processes that cannot have changed since an earlier measurement. They are added without
    /// being read again.
    pub(super) unchanged: BTreeMap<i32, Process>,
    earlier: BTreeMap<i32, Earlier>,
    processor_time: Duration,
}

impl Processes {
    /// No processes yet. Those that are added later reuse what this measurement has found out about
    /// their memory.
    pub(super) fn successor(&self) -> Self {
        let found = |&Process { pid, stat, usage, correction, .. }: &Process| {
            (pid, Earlier { footprint: stat.footprint, usage, correction })
        };
        Self { earlier: self.all.iter().map(found).collect(), ..Self::default() }
    }

    /// Adds `child` of this process and the tree below it. Skips an ID that is no longer a child's
    /// because the system has reused it.
    ///
    /// # Errors
    /// If the system lacks a resource. Processes that were read before the error are included.
    pub fn add_child_tree(&mut self, child: i32) -> io::Result<()> {
        if is_portable() {
            snapshot::scan_for(child)?;
        }
        match read_stat(child)? {
            Some(stat) if stat.parent == own_id() => self.add_tree_with(child, Some(stat)),
            _ => Ok(()),
        }
    }

    /// Adds those of the `known` processes that still belong to the tree but were not found: the
    /// kernel may omit living children from its list while others end (proc_tid_children(5)).
    ///
    /// # Errors
    /// If the system lacks a resource.
    pub(super) fn add_missed(&mut self, known: &[i32]) -> io::Result<()> {
        if is_portable() {
            return Ok(());
        }
        for pid in known {
            if self.pids.contains(pid) {
                continue;
            }
            // The ID of an ended process may have been reused.
            if read_stat(*pid)?.is_some_and(|stat| self.pids.contains(&stat.parent)) {
                self.add_tree(*pid)?;
            }
        }
        Ok(())
    }

    /// Adds the tree below `root`. Processes that end during the scan are skipped.
    pub(super) fn add_tree(&mut self, root: i32) -> io::Result<()> {
        self.add_tree_with(root, None)
    }

    /// `root_stat` is the state of `root`, if the caller has just read it.
    fn add_tree_with(&mut self, root: i32, mut root_stat: Option<Stat>) -> io::Result<()> {
        if parents::are_needed() {
            parents::scan(false)?;
        }
        let mut unvisited = vec![root];
        while let Some(pid) = unvisited.pop() {
            let stat = root_stat.take();
            let process = match self.unchanged.remove(&pid) {
                Some(known) => known,
                None => {
                    let stat = if stat.is_some() { stat } else { read_stat(pid)? };
                    let Some(stat) = stat else { continue };
                    Process::read(pid, stat, self.earlier.remove(&pid).unwrap_or_default())?
                }
            };
            let Process { stat, usage, .. } = process;
            self.used_bytes += usage.needed_bytes;
            self.file_bytes_max = self.file_bytes_max.max(usage.file_bytes);
            self.has_stopped |= stat.is_stopped;
            self.has_busy |= stat.is_busy;
            self.processor_time += stat.processor_time;
            self.pids.push(pid);
            self.sizes.extend((usage.needed_bytes > 0).then_some((pid, usage.needed_bytes)));
            unvisited.extend(&process.children);
            self.all.push(process);
        }
        Ok(())
    }

    /// Whether all processes sleep, and at least one of them waits for a file lock. False if the
    /// system does not report it.
    pub(super) fn wait_for_lock(&self) -> bool {
        let all_sleep = !self.has_busy && !self.has_stopped;
        all_sleep
            && !is_portable()
            && self.pids.iter().any(|pid| procfs::sleep_of(*pid) == Some(procfs::Sleep::Lock))
    }

    /// The processor time of the processes, including those that they have reaped.
    pub fn processor_time(&self) -> Duration {
        self.processor_time
    }
}

/// Whether `pid` is known to sleep for a fixed time, rather than to wait for another process.
pub fn waits_for_timer(pid: i32) -> bool {
    procfs::sleep_of(pid) == Some(procfs::Sleep::Timer)
}

/// The memory that the processes `pids` need, as in [`Processes::used_bytes`].
pub(super) fn used_bytes_of(pids: &[i32]) -> io::Result<u64> {
    let of =
        |pid: &i32| read_stat(*pid)?.map_or(Ok(0), |stat| Ok(read_usage(*pid, stat)?.needed_bytes));
    pids.iter().map(of).sum()
}

/// Whether the system shows the processes of this PID namespace. If /proc is that of the host, as
/// in some sandboxes, no process can be found by its ID.
pub fn is_own_namespace() -> bool {
    static IS_OWN: OnceLock<bool> = OnceLock::new();
    *IS_OWN.get_or_init(|| {
        let is_own = |link: PathBuf| link.as_os_str() == own_id().to_string().as_str();
        let has_own_ids =
            !cfg!(target_os = "linux") || fs::read_link("/proc/self").is_ok_and(is_own);
        has_own_ids
            && (!is_portable()
                || snapshot::current_row(own_id()).is_some_and(|row| row.used_bytes > 0))
    })
}

/// The control group of version 2 that `pid` is in, below the root.
pub(super) fn cgroup_of(pid: i32) -> Option<PathBuf> {
    let names = kernel_file::read(format!("/proc/{pid}/cgroup")).ok()?;
    names.lines().find_map(|line| line.strip_prefix("0::/")).map(PathBuf::from)
}

pub(super) fn own_descriptors() -> Vec<i32> {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The living children of this process.
///
/// # Errors
/// If the system lacks a resource.
pub fn own_children() -> io::Result<Vec<i32>> {
    own_children_except(|_| false)
}

/// As [`own_children`], but skips the children for which `is_known` returns true, and reads nothing
/// about them.
pub fn own_children_except(is_known: impl Fn(i32) -> bool) -> io::Result<Vec<i32>> {
    if is_portable() {
        snapshot::scan()?;
    } else if !has_children() {
        return Ok(Vec::new());
    } else if parents::are_needed() {
        parents::scan(true)?;
    }
    let mut children = Vec::new();
    append_children(own_id(), u64::MAX, &mut children)?;
    let mut alive = Vec::with_capacity(children.len());
    for pid in children {
        if !is_known(pid) && read_stat(pid)?.is_some_and(|stat| !stat.is_zombie) {
            alive.push(pid);
        }
    }
    Ok(alive)
}

/// Whether this process may have adopted an orphan. Linux gives orphans to the first thread, so
/// this reads one file.
pub fn may_have_adopted() -> bool {
    if is_portable() {
        return snapshot::scan().is_err() || !snapshot::adopted().is_empty();
    }
    if parents::are_needed() {
        return has_children();
    }
    procfs::main_thread_has_children().unwrap_or(true)
}

/// Whether `pid` has a handler for the signal that reports the stop of a child.
pub(super) fn catches_sigchld(pid: i32) -> bool {
    let status = kernel_file::read(format!("/proc/{pid}/status")).unwrap_or_default();
    let caught =
        kernel_file::Rows::of(&status).value("SigCgt:").map(|it| u128::from_str_radix(it, 16));
    matches!(caught, Some(Ok(mask)) if mask & (1 << (libc::SIGCHLD - 1)) != 0)
}

/// Whether a signal or a tracer has stopped `pid`, or its first thread has ended so that it cannot
/// show a stop. Always false outside Linux.
pub(super) fn is_halted(pid: i32) -> bool {
    let status = kernel_file::read(format!("/proc/{pid}/status"));
    let is_halted = |state: &str| state.starts_with(['T', 't', 'Z']);
    status.map_or_else(
        |error| super::is_shortage(&error),
        |status| kernel_file::Rows::of(&status).value("State:").is_some_and(is_halted),
    )
}

/// How far the resident memory of `pid` is below its peak. The call resets the peak
/// (proc_pid_clear_refs(5)). `None` outside Linux, or if nothing was freed.
pub(super) fn take_freed_bytes(pid: i32) -> Option<u64> {
    let status =
        kernel_file::read(format!("/proc/{pid}/status")).ok().filter(|_| !is_portable())?;
    let kib = |name| -> Option<u64> {
        status
            .lines()
            .find_map(|line| line.strip_prefix(name))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    let freed_kib = kib("VmHWM:")?.saturating_sub(kib("VmRSS:")?);
    (freed_kib > 0 && fs::write(format!("/proc/{pid}/clear_refs"), "5").is_ok())
        .then_some(freed_kib << 10)
}

/// The name of the program that `pid` runs.
pub fn name(pid: i32) -> Option<String> {
    if is_portable() {
        return snapshot::detail(pid, |process| {
            Some(process.name().to_string_lossy().into_owned())
        });
    }
    Some(kernel_file::read(format!("/proc/{pid}/comm")).ok()?.trim_end().to_owned())
}

/// The words of the command line of `pid`.
pub fn words(pid: i32) -> Vec<String> {
    if is_portable() {
        let words = snapshot::detail(pid, |process| Some(process.cmd().to_vec()));
        return words.iter().flatten().map(|word| word.to_string_lossy().into_owned()).collect();
    }
    let line = kernel_file::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split_terminator('\0').map(str::to_owned).collect()
}

/// The size of the file that `pid` would open by `path`; `None` outside Linux, unless the path is
/// absolute.
pub fn file_bytes(pid: i32, path: &str) -> Option<u64> {
    Some(PathBuf::from(format!("/proc/{pid}/cwd")).join(path).metadata().ok()?.len())
}

/// The size of the file that is the standard input of `pid`; `None` outside Linux.
pub fn input_bytes(pid: i32) -> Option<u64> {
    file_bytes(pid, &format!("/proc/{pid}/fd/0"))
}

/// The working directory of `pid`; `None` outside Linux.
pub fn directory(pid: i32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/cwd")).ok()
}

/// Whether `pid` waits for its children in a way that also reports their stops. Always false
/// outside Linux.
pub fn waits_for_stops(pid: i32) -> bool {
    procfs::sleep_of(pid) == Some(procfs::Sleep::StopOfChild)
}

/// Whether `pid` sleeps in a write, as to a full pipe. Always false outside Linux.
pub fn waits_to_write(pid: i32) -> bool {
    procfs::sleep_of(pid) == Some(procfs::Sleep::Write)
}

pub fn has_one_thread(pid: i32) -> bool {
    current_stat(pid).is_some_and(|stat| stat.threads == 1)
}

/// Whether there is a process `pid` that has not ended.
pub fn is_alive(pid: i32) -> bool {
    current_stat(pid).is_some_and(|stat| !stat.is_zombie)
}

/// Whether the first thread of `pid` has begun to exit. Always false outside Linux.
pub fn is_exiting(pid: i32) -> bool {
    !is_portable() && current_stat(pid).is_some_and(|stat| stat.is_exiting)
}

/// When `pid` was created, in clock ticks since the boot. `None` outside Linux.
pub fn start_tick(pid: i32) -> Option<u64> {
    if is_portable() { None } else { procfs::read_start_tick(pid) }
}

/// Whether `pid` has executed no program since it was forked.
pub(super) fn is_fork(pid: i32) -> bool {
    !is_portable()
        && current_stat(pid).is_some_and(|stat| stat.is_fork || procfs::is_unmarked_fork(pid, stat))
}

/// Whether this process descends from the process `pid`.
pub fn is_ancestor(pid: i32) -> bool {
    ancestors(own_id()).any(|ancestor| ancestor == pid)
}

/// Whether the process `pid` has `file` open. False if Linux hides its descriptors, as for a
/// process of another user. On other systems, this only checks whether the process is alive.
pub fn has_open(pid: i32, file: &fs::File) -> bool {
    if is_portable() {
        return is_alive(pid);
    }
    let identity = |file: fs::Metadata| (file.dev(), file.ino());
    let Ok(wanted) = file.metadata().map(identity) else { return false };
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors
        .filter_map(|link| fs::metadata(link.path()).ok())
        .map(identity)
        .any(|it| it == wanted)
}

/// The parent of `pid`, its grandparent, and so on.
pub fn ancestors(pid: i32) -> impl Iterator<Item = i32> {
    let parent = |pid: &i32| Some(current_stat(*pid).filter(|_| *pid > 0)?.parent);
    std::iter::successors(Some(pid), parent).skip(1)
}

/// Sends `signal` to `child`, if it is a child of this process, and to everything below it.
///
/// Signals its process group first: this is atomic, so it reaches processes that are just being
/// forked, and needs no files.
/// Asks once for each process whether it `is_spared`.
pub(super) fn signal_child_tree_except(
    child: i32,
    signal: Signal,
    mut is_spared: impl FnMut(&Process) -> bool,
) -> io::Result<()> {
    let is_adopted = if is_portable() {
        snapshot::scan().is_ok() && snapshot::adopted().contains(&child)
    } else {
        marks::are_used() && read_stat(child)?.is_some_and(|stat| stat.parent == own_id())
    };
    if !is_adopted && !Pid::from_raw(child).is_some_and(is_own_child) {
        return Ok(());
    }
    // List the children before the signal: orphaned processes are no longer below it.
    let mut below = Processes::default();
    let read = below.add_child_tree(child);
    let spared = Vec::from_iter(below.all.iter().filter(|it| is_spared(it)).map(|it| it.pid));
    let is_of_group = |pid: i32| spared.is_empty() && group_of(pid) == Some(child);
    below.pids.retain(|pid| *pid != child && !is_of_group(*pid));
    below.pids.insert(0, if is_of_group(child) { -child } else { child });
    below.pids.retain(|pid| !spared.contains(pid));
    // A shell with job control must not see its jobs stopped, so it stops before them and continues
    // after them.
    if signal == Signal::CONT {
        below.pids.reverse();
    }
    let deadline = Instant::now() + STOPPED_WITHIN;
    for pid in below.pids {
        if signal == Signal::STOP && pid != child && pid > 0 && group_of(pid) == Some(pid) {
            wait_while_parent_runs(pid, deadline);
        }
        signal::send(pid, signal.as_raw());
    }
    read
}

pub(super) fn wait_while_parent_runs(pid: i32, deadline: Instant) {
    let Some(parent) = current_stat(pid).map(|stat| stat.parent) else { return };
    while current_stat(parent).is_some_and(|parent| parent.is_busy) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_micros(100));
    }
}

/// The options of `waitid` that neither wait for a child nor reap it.
const PEEK_OPTIONS: WaitIdOptions =
    WaitIdOptions::EXITED.union(WaitIdOptions::NOHANG).union(WaitIdOptions::NOWAIT);

fn has_children() -> bool {
    (marks::are_used() && !is_portable())
        || !waitid(WaitId::All, PEEK_OPTIONS).is_err_and(|error| error == rustix::io::Errno::CHILD)
}

/// Whether `pid` is a child of this process that was not reaped. Needs no file descriptor.
fn is_own_child(pid: Pid) -> bool {
    waitid(WaitId::Pid(pid), PEEK_OPTIONS).is_ok()
}

#[cfg(target_os = "linux")]
pub(super) fn all_pids() -> io::Result<Vec<i32>> {
    let entries = procfs::unless_shortage(fs::read_dir("/proc"))?.into_iter().flatten().flatten();
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// How many descendant processes are busy or stopped. It is for systems that do not show threads.
pub(super) fn busy_descendants() -> usize {
    let _ = snapshot::scan();
    snapshot::descendants(|stat| stat.is_busy || stat.is_stopped).len()
}

/// The living processes below this one, found by one pass over all processes. That is slower than
/// following children, but needs no kernel option and misses no stopped process.
pub(super) fn own_descendants() -> Vec<i32> {
    if is_portable() {
        return snapshot::scan()
            .map(|()| snapshot::descendants(|stat| !stat.is_zombie))
            .unwrap_or_default();
    }
    if !has_children() {
        return Vec::new();
    }
    let ancestor = own_id();
    let processes: Vec<(i32, Stat)> = all_pids()
        .into_iter()
        .flatten()
        .filter_map(|pid| Some((pid, read_stat(pid).ok()??)))
        .collect();
    let mut family = HashSet::from([ancestor]);
    loop {
        let before = family.len();
        for (pid, stat) in &processes {
            if family.contains(&stat.parent) {
                family.insert(*pid);
            }
        }
        if family.len() == before {
            break;
        }
    }
    let alive = processes.iter().filter(|(pid, stat)| *pid != ancestor && !stat.is_zombie);
    alive.map(|(pid, _)| *pid).filter(|pid| family.contains(pid)).collect()
}

/// The initial value of `name` in the environment of `pid`.
pub fn environment_variable(pid: i32, name: &str) -> Option<String> {
    variable_in(&environment(pid)?, name)
}

/// The initial environment of `pid`, which is empty if it is hidden. `None` on Linux while an exec
/// is replacing it.
fn environment(pid: i32) -> Option<Vec<u8>> {
    if !is_portable() {
        return procfs::read_environment(pid);
    }
    let joined = snapshot::detail(pid, |process| Some(process.environ().join(OsStr::new("\0"))));
    Some(joined.unwrap_or_default().into_encoded_bytes())
}

fn variable_in(environment: &[u8], name: &str) -> Option<String> {
    let mut entries = environment.split(|byte| *byte == 0);
    let value = entries.find_map(|entry| {
        entry.strip_prefix(name.as_bytes()).and_then(|rest| rest.strip_prefix(b"="))
    })?;
    String::from_utf8(value.to_vec()).ok()
}

fn append_children(pid: i32, threads: u64, children: &mut Vec<i32>) -> io::Result<()> {
    if is_portable() {
        children.extend(snapshot::descendants(|stat| stat.parent == pid));
        return Ok(());
    }
    if parents::are_needed() {
        parents::append_children(pid, children);
        return Ok(());
    }
    procfs::append_children(pid, threads, children)
}

/// The state of `pid`. In the portable code, the state of a descendant may date from the last scan.
fn read_stat(pid: i32) -> io::Result<Option<Stat>> {
    if is_portable() { Ok(snapshot::row(pid).map(|row| row.stat)) } else { procfs::read_stat(pid) }
}

fn current_stat(pid: i32) -> Option<Stat> {
    if is_portable() {
        Some(snapshot::current_row(pid)?.stat)
    } else {
        procfs::read_stat(pid).ok()?
    }
}

fn read_usage(pid: i32, stat: Stat) -> io::Result<Usage> {
    if is_portable() {
        return Ok(Usage {
            needed_bytes: snapshot::row(pid).map_or(0, |row| row.used_bytes),
            ..Usage::default()
        });
    }
    procfs::read_usage(pid, stat)
}

#[cfg(test)]
mod tests {
    use tripod_testing::{until, wait_until};

    use super::*;

    #[test]
    fn memory_of_this_process_is_measured() {
        let held = std::hint::black_box(vec![1_u8; 1 << 20]);
        let mut usage = Processes::default();
        usage.add_tree(own_id()).expect("there is no shortage");
        assert!(usage.used_bytes > held.len() as u64, "{usage:?}");
    }

    #[test]
    fn the_initial_environment_of_a_child_is_readable() {
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", "read line"])
            .env("TRIPOD_TASK", "one=two")
            .env("XTRIPOD_TASK", "other")
            .stdin(std::process::Stdio::piped())
            .spawn()
            .expect("a shell starts");
        let pid = i32::try_from(child.id()).expect("an id fits");
        // Between fork and exec the child still has this process's environment.
        assert_eq!(until(|| environment_variable(pid, "TRIPOD_TASK")), "one=two");
        assert!(own_children().expect("there is no shortage").contains(&pid));
        signal_child_tree_except(pid, Signal::KILL, |_| false).expect("there is no shortage");
        assert!(!child.wait().expect("it ends").success());
    }

    #[test]
    fn known_children_that_the_kernel_omits_are_added() {
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", "sleep 1000 & wait"])
            .spawn()
            .expect("a shell starts");
        let pid = i32::try_from(child.id()).expect("an id fits");
        let whole = until(|| {
            let mut whole = Processes::default();
            whole.add_child_tree(pid).expect("there is no shortage");
            (whole.pids.len() >= 2).then_some(whole)
        });
        let mut partial = Processes { pids: vec![pid], ..Processes::default() };
        // This process is alive as well, but not part of the tree.
        let known = [whole.pids.clone(), vec![own_id()]].concat();
        partial.add_missed(&known).expect("there is no shortage");
        assert_eq!(partial.pids, whole.pids);
        signal_child_tree_except(pid, Signal::KILL, |_| false).expect("there is no shortage");
        child.wait().expect("it ends");
    }

    #[test]
    fn a_signal_reaches_processes_in_and_outside_the_group() {
        use std::io::{BufRead, BufReader};
        use std::os::unix::process::CommandExt;
        let script = "trap '' PIPE; sleep 1000 & setsid sh -c 'echo up; exec sleep 1000' & wait";
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", script])
            .stdout(std::process::Stdio::piped())
            .process_group(0)
            .spawn()
            .expect("a shell starts");
        let mut said = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut line = String::new();
        said.read_line(&mut line).expect("it says that it is up");
        let pid = i32::try_from(child.id()).expect("an id fits");
        signal_child_tree_except(pid, Signal::STOP, |_| false).expect("there is no shortage");
        let states = || {
            let mut tree = Processes::default();
            tree.add_child_tree(pid).expect("there is no shortage");
            let stats = tree.pids.iter().filter_map(|pid| read_stat(*pid).ok()?);
            stats.map(|stat| stat.is_stopped).collect::<Vec<_>>()
        };
        // A process reacts to a stop signal only when it is scheduled.
        wait_until(|| states() == [true; 3]);
        signal_child_tree_except(pid, Signal::CONT, |_| false).expect("there is no shortage");
        wait_until(|| states() == [false; 3]);
        signal_child_tree_except(pid, Signal::KILL, |_| false).expect("there is no shortage");
        child.wait().expect("it ends");
        // Every process holds the pipe, so it closes when the last one ends.
        assert_eq!(said.read_line(&mut line).expect("it can be read"), 0);
    }
}
