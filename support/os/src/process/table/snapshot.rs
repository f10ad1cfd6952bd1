//! Reads processes with `sysinfo`, where there is no /proc, and follows the descendants of this
//! process.
//!
//! Reading all processes of a Mac is too slow for each measurement. So a scan lists their IDs, and
//! reads only the descendants and new processes. A descendant whose parent has ended is shown as a
//! child of this process, as it would be under a child subreaper. A descendant that lost its parent
//! before any scan is recognised by its [marks].

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use sysinfo::{
    Pid, Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind,
};

use super::{Stat, marks};
use crate::process::groups::group_of;
use crate::process::own_id;

/// A scan is reused for measurements for this many times as long as it took.
const REUSE_FACTOR: u32 = 2;
const REUSED_FOR_MAX: Duration = Duration::from_millis(10);
/// How long scans keep checking whether a new orphan is a descendant. One check is not enough,
/// since a process shows no marks in the middle of an exec.
const DOUBTFUL_FOR: Duration = Duration::from_secs(1);
/// After this long without a scan, the ID of a process that was known not to be a descendant may
/// have been reused.
const STRANGERS_KNOWN_FOR: Duration = Duration::from_secs(5);
/// macOS shows a sleeping process as running, so it is busy only if it has used a processor within
/// this time.
const BUSY_FOR: Duration = Duration::from_millis(250);

static SNAPSHOT: Mutex<Option<Snapshot>> = Mutex::new(None);

#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) stat: Stat,
    pub(super) used_bytes: u64,
    /// When the process started, in seconds since 1970, or 0 if that is unknown. A different value
    /// shows that the ID was reused.
    started: u64,
    /// The part of the processor time that ended children have used.
    reaped_time: Duration,
    worked: Instant,
    is_adopted: bool,
}

#[derive(Debug)]
struct Snapshot {
    /// The process that has made the snapshot. A fork needs a snapshot of its own.
    owner: i32,
    started: u64,
    /// The processes that may adopt the orphaned descendants of this one: its ancestors, and init.
    reapers: HashSet<i32>,
    descendants: HashMap<i32, Row>,
    strangers: HashSet<i32>,
    /// The processes that may or may not be descendants, and when each was first seen.
    doubtful: HashMap<i32, Instant>,
    valid_until: Instant,
}

/// The row of any process, taken from the last scan for a descendant; `None` if the process has
/// ended or is hidden.
pub(super) fn row(pid: i32) -> Option<Row> {
    let known = lock().as_ref().and_then(|snapshot| snapshot.descendants.get(&pid).copied());
    known.or_else(|| current_row(pid))
}

/// Reads the state of a process from the system now, whereas [`row`] may use the last scan. The
/// result has the real parent, even for an adopted orphan.
pub(super) fn current_row(pid: i32) -> Option<Row> {
    read_rows(&[pid]).remove(&pid)
}

/// The descendants in the last scan for which `is_wanted` returns true, in ascending order.
pub(super) fn descendants(is_wanted: impl Fn(&Stat) -> bool) -> Vec<i32> {
    let snapshot = lock();
    let all = snapshot.iter().flat_map(|snapshot| &snapshot.descendants);
    let mut pids = Vec::from_iter(all.filter(|(_, row)| is_wanted(&row.stat)).map(|(pid, _)| *pid));
    pids.sort_unstable();
    pids
}

/// The living processes that the last scan has found without their parents.
pub(super) fn adopted() -> Vec<i32> {
    let snapshot = lock();
    let all = snapshot.iter().flat_map(|snapshot| &snapshot.descendants);
    all.filter(|(_, row)| row.is_adopted && !row.stat.is_zombie).map(|(pid, _)| *pid).collect()
}

/// Scans the processes of the system, unless the last scan is recent and either has found
/// `descendant` or that process is gone.
pub(super) fn scan_for(descendant: i32) -> io::Result<()> {
    let is_good = |it: &Snapshot| {
        Instant::now() < it.valid_until
            && (it.descendants.contains_key(&descendant) || group_of(descendant).is_none())
    };
    if lock().as_ref().is_some_and(is_good) { Ok(()) } else { scan() }
}

pub(super) fn scan() -> io::Result<()> {
    // A signal to an ID of another namespace would reach the wrong process.
    if !super::is_own_namespace() {
        return Ok(());
    }
    lock().get_or_insert_with(Snapshot::new).scan()
}

/// Reads the name, the arguments, the program or the environment of a process.
pub(crate) fn detail<T>(pid: i32, take: impl FnOnce(&Process) -> Option<T>) -> Option<T> {
    let always = UpdateKind::Always;
    let wanted =
        ProcessRefreshKind::nothing().with_cmd(always).with_exe(always).with_environ(always);
    take(read(&[pid], wanted)?.processes().values().next()?)
}

fn lock() -> MutexGuard<'static, Option<Snapshot>> {
    let mut snapshot = SNAPSHOT.lock().unwrap_or_else(PoisonError::into_inner);
    snapshot.take_if(|snapshot| snapshot.owner != own_id());
    snapshot
}

impl Snapshot {
    fn new() -> Self {
        let parent = |pid: &i32| Some(current_row(*pid)?.stat.parent).filter(|parent| *parent > 1);
        Self {
            owner: own_id(),
            started: current_row(own_id()).map_or(0, |row| row.started),
            reapers: std::iter::successors(Some(own_id()), parent).skip(1).chain([1]).collect(),
            descendants: HashMap::new(),
            strangers: HashSet::new(),
            doubtful: HashMap::new(),
            valid_until: Instant::now(),
        }
    }

    fn scan(&mut self) -> io::Result<()> {
        let now = Instant::now();
        let listed = HashSet::<i32>::from_iter(super::all_pids()?);
        let is_recent = now < self.valid_until + STRANGERS_KNOWN_FOR;
        self.strangers.retain(|pid| is_recent && listed.contains(pid));
        self.doubtful.retain(|pid, _| listed.contains(pid));
        let wanted = listed.difference(&self.strangers).filter(|pid| **pid != self.owner);
        let mut rows = read_rows(&Vec::from_iter(wanted.copied()));
        self.update_descendants(&mut rows);
        self.add_descendants(&mut rows);
        for (pid, row) in rows {
            let seen = *self.doubtful.entry(pid).or_insert(now);
            if self.is_stranger(&row) || now >= seen + DOUBTFUL_FOR {
                self.strangers.insert(pid);
            }
        }
        let family =
            HashSet::<i32>::from_iter(self.descendants.keys().copied().chain([self.owner]));
        for (pid, row) in &mut self.descendants {
            if !family.contains(&row.stat.parent) {
                (row.stat.parent, row.is_adopted) = (self.owner, true);
            }
            warn_if_hidden(*pid, row);
        }
        marks::forget_ended();
        self.valid_until = Instant::now() + (now.elapsed() * REUSE_FACTOR).min(REUSED_FOR_MAX);
        Ok(())
    }

    /// Takes the known descendants out of `rows`, and gives the processor time of ended ones to
    /// their ancestors.
    fn update_descendants(&mut self, rows: &mut HashMap<i32, Row>) {
        let has_ended = |pid: &i32, old: &mut Row| match rows.get(pid) {
            Some(&new) if new.started == old.started || new.started.min(old.started) == 0 => {
                old.update(new);
                rows.remove(pid);
                false
            }
            Some(_) => true,
            // A process that still exists keeps its old figures, since only the reading has failed.
            None => group_of(*pid).is_none(),
        };
        let ended = HashMap::<i32, Row>::from_iter(self.descendants.extract_if(has_ended));
        for row in ended.values() {
            let above = std::iter::successors(Some(row.stat.parent), |pid| {
                Some(ended.get(pid)?.stat.parent)
            });
            if let Some(heir) =
                above.take(ended.len()).last().and_then(|pid| self.descendants.get_mut(&pid))
            {
                heir.reaped_time += row.stat.processor_time;
                heir.stat.processor_time += row.stat.processor_time;
            }
        }
    }

    /// Takes the new descendants out of `rows`.
    fn add_descendants(&mut self, rows: &mut HashMap<i32, Row>) {
        let is_own_orphan = |pid: &i32, row: &mut Row| {
            self.reapers.contains(&row.stat.parent)
                && !self.is_stranger(row)
                && marks::is_marked_orphan(*pid)
        };
        let mut found = Vec::from_iter(rows.extract_if(is_own_orphan));
        loop {
            found.iter().for_each(|(pid, _)| marks::note(*pid));
            self.descendants.extend(found);
            let is_known =
                |parent: i32| parent == self.owner || self.descendants.contains_key(&parent);
            found = rows.extract_if(|_, row| is_known(row.stat.parent)).collect();
            if found.is_empty() {
                return;
            }
        }
    }

    fn is_stranger(&self, Row { started, stat, .. }: &Row) -> bool {
        *started < self.started
            || (self.strangers.contains(&stat.parent) && !self.reapers.contains(&stat.parent))
    }
}

impl Row {
    fn update(&mut self, mut new: Self) {
        new.reaped_time = self.reaped_time;
        new.stat.processor_time += self.reaped_time;
        if new.stat.processor_time == self.stat.processor_time {
            new.stat.is_busy &= new.worked < self.worked + BUSY_FOR;
            new.worked = self.worked;
        }
        *self = new;
    }
}

fn warn_if_hidden(pid: i32, row: &Row) {
    static WARNING: Once = Once::new();
    let is_foreign = |pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::PERM);
    if row.used_bytes == 0
        && !row.stat.is_zombie
        && rustix::process::Pid::from_raw(pid).is_some_and(is_foreign)
    {
        WARNING.call_once(|| {
            tracing::warn!(
                pid,
                "cannot measure a process of another user; its command counts with its reservation"
            );
        });
    }
}

fn read_rows(pids: &[i32]) -> HashMap<i32, Row> {
    let system = read(pids, ProcessRefreshKind::nothing().with_cpu().with_memory());
    let row = |(pid, process): (&Pid, &Process)| {
        let pid = pid.as_u32().cast_signed();
        let status = process.status();
        let parent = process.parent().map(|pid| pid.as_u32().cast_signed());
        let used_bytes = process.memory();
        #[cfg(target_os = "macos")]
        let (parent, used_bytes) = (
            parent.or_else(|| crate::process::macos::parent(pid)),
            crate::process::macos::footprint_bytes(pid).unwrap_or(used_bytes),
        );
        let stat = Stat {
            footprint: None,
            name_hash: super::hash_of_name(process.name().as_encoded_bytes()),
            parent: parent.unwrap_or(0),
            is_zombie: matches!(status, ProcessStatus::Zombie | ProcessStatus::Dead),
            is_exiting: false,
            is_stopped: status == ProcessStatus::Stop,
            is_busy: matches!(status, ProcessStatus::Run | ProcessStatus::UninterruptibleDiskSleep),
            processor_time: Duration::from_millis(process.accumulated_cpu_time()),
            threads: 1,
            is_fork: false,
        };
        let started = process.start_time();
        let worked = Instant::now();
        (
            pid,
            Row {
                stat,
                used_bytes,
                started,
                reaped_time: Duration::ZERO,
                worked,
                is_adopted: false,
            },
        )
    };
    system.iter().flat_map(System::processes).map(row).collect()
}

fn read(pids: &[i32], wanted: ProcessRefreshKind) -> Option<System> {
    let pids = Vec::from_iter(pids.iter().map(|pid| Pid::from_u32(pid.cast_unsigned())));
    // On macOS, only a new `System` sees that a known process was stopped.
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(
        ProcessesToUpdate::Some(&pids),
        true,
        wanted.without_tasks(),
    );
    Some(system)
}
