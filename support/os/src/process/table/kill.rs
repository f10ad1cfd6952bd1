//! Kills sets of processes that may still fork, and waits until they have ended.

use std::collections::HashSet;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::{
    all_pids, ancestors, current_stat, environment, has_children, is_exiting, own_descendants,
    start_tick, variable_in,
};
use crate::process::groups::{group_of, has_members, session_of};
use crate::process::own_id;
use crate::signal::{self, SIGKILL};

/// Killing gives up once it has made no progress for this long. A process may not react because it
/// belongs to another user, or waits for a disk.
const REACTS_WITHIN: Duration = Duration::from_secs(2);
/// Killing gives up after this time in total, even if processes are still exiting. The time is
/// long, because a process keeps its locks and ports until its memory is freed.
const EXITS_WITHIN: Duration = Duration::from_secs(30);
const ROUND_EVERY: Duration = Duration::from_millis(1);

static INHERITED: OnceLock<Inherited> = OnceLock::new();

/// The children that a program inherits from the shell that executes it, as in
/// `tripod map > >(sort)` or `helper & exec tripod serve`.
struct Inherited {
    /// The process that inherited the children. Its forks do not have them.
    heir: i32,
    /// The inherited children, and their descendants at the start of this process.
    pids: HashSet<i32>,
}

fn inherited() -> Option<&'static Inherited> {
    INHERITED.get().filter(|it| it.heir == own_id())
}

/// Keeps the present children of this process from being killed. Must be called while it has a
/// single thread.
pub(crate) fn spare_present_children() {
    if has_children() {
        let pids = HashSet::from_iter(own_descendants());
        INHERITED.get_or_init(|| Inherited { heir: own_id(), pids });
    }
}

/// The living processes below this one, except for the trees of the inherited ones.
pub(crate) fn started_descendants() -> Vec<i32> {
    let mut all = own_descendants();
    if let Some(Inherited { pids, .. }) = inherited() {
        all.retain(|pid| !lineage(*pid).any(|it| pids.contains(&it)));
    }
    all
}

/// Kills everything below this process with SIGKILL, except for the trees of children that it has
/// inherited. Returns the number of processes.
///
/// The caller is a child subreaper and adopts all orphans, so the rounds end when no process is
/// left. The caller must reap them.
pub fn kill_all_descendants() -> usize {
    kill_in_rounds(|| Some(started_descendants()).filter(|found| !found.is_empty()))
}

/// As [`kill_all_descendants`], but spares the processes in sessions of their own: other commands
/// may use them. The session of the command's `first` process is not spared.
pub fn kill_all_but_daemons(first: Option<i32>) {
    let is_of_command = |pid: &i32| [None, session_of(0), first].contains(&session_of(*pid));
    kill_in_rounds(|| {
        Some(Vec::from_iter(started_descendants().into_iter().filter(is_of_command)))
            .filter(|found| !found.is_empty())
    });
}

/// `pid` and its ancestors.
fn lineage(pid: i32) -> impl Iterator<Item = i32> {
    [pid].into_iter().chain(ancestors(pid))
}

/// Describes processes by the environment with which they were started.
#[derive(Debug, Clone, Copy)]
pub struct Mark<'a> {
    /// A process matches if one of these variables contains a word that begins with `prefix`.
    pub names: &'a [&'a str],
    pub prefix: &'a str,
    /// If set, a process matches only if its [`start_tick`] is lower than this.
    pub started_before: Option<u64>,
}

impl Mark<'_> {
    fn is_on(self, pid: i32, environment: &[u8]) -> bool {
        let mut values = self.names.iter().filter_map(|name| variable_in(environment, name));
        values.any(|value| value.split(' ').any(|word| word.starts_with(self.prefix)))
            && self.started_before.is_none_or(|limit| start_tick(pid).is_some_and(|it| it < limit))
    }
}

/// Kills every process with `mark`, regardless of its parent. Its descendants and the process group
/// that it leads are killed too, since they may have dropped the variable. Returns the number of
/// processes.
///
/// The marked tree in which this process runs is spared: it may be a terminal multiplexer that a
/// command has started.
pub fn kill_marked(mark: Mark<'_>) -> usize {
    let is_marked = |pid: &i32| environment(*pid).is_some_and(|all| mark.is_on(*pid, &all));
    let spared = lineage(own_id()).filter(is_marked).last();
    let mut family = MarkedProcesses { spared, ..MarkedProcesses::default() };
    let killed = kill_in_rounds(|| {
        let is_complete = family.scan(mark);
        (!is_complete || !family.living.is_empty()).then(|| Vec::from_iter(family.living.clone()))
    });
    for pid in family.living {
        tracing::warn!(pid, "cannot kill a process that a command has left");
    }
    killed
}

/// Kills the processes that `find` returns, in rounds, until it returns `None`. Returns the number
/// of killed processes. A process may fork during a scan, so each round finds the processes that
/// the previous round missed.
fn kill_in_rounds(mut find: impl FnMut() -> Option<Vec<i32>>) -> usize {
    let start = Instant::now();
    let mut killed = HashSet::new();
    let mut progressed = start;
    while let Some(found) = find() {
        for pid in found {
            signal::send(pid, SIGKILL);
            if killed.insert(pid) || is_exiting(pid) {
                progressed = Instant::now();
            }
        }
        if progressed.elapsed() > REACTS_WITHIN || start.elapsed() > EXITS_WITHIN {
            break;
        }
        std::thread::sleep(ROUND_EVERY);
    }
    killed.len()
}

/// The processes for [`kill_marked`]. They are remembered, since a process loses its environment
/// when it begins to exit.
#[derive(Debug, Default)]
struct MarkedProcesses {
    living: HashSet<i32>,
    /// The process groups that one of these processes leads or has led.
    groups: HashSet<i32>,
    /// The root of a tree of processes that is never added to `living`.
    spared: Option<i32>,
}

impl MarkedProcesses {
    /// Drops the processes that have ended, and adds new ones. Returns false if it may have missed
    /// one.
    fn scan(&mut self, mark: Mark<'_>) -> bool {
        let known = std::mem::take(&mut self.living);
        let mut others = Vec::new();
        let mut is_complete = true;
        self.groups.retain(|group| has_members(*group));
        for pid in all_pids().into_iter().flatten() {
            let Some(stat) = current_stat(pid).filter(|stat| !stat.is_zombie) else { continue };
            let mut is_marked = || {
                let environment = environment(pid);
                is_complete &= environment.is_some();
                environment.is_some_and(|all| mark.is_on(pid, &all))
            };
            if known.contains(&pid) || is_marked() {
                self.add(pid);
            } else {
                others.push((pid, stat.parent, group_of(pid)));
            }
        }
        while let Some(index) = others.iter().position(|(_, parent, group)| {
            self.living.contains(parent) || group.is_some_and(|it| self.groups.contains(&it))
        }) {
            self.add(others.swap_remove(index).0);
        }
        is_complete
    }

    fn add(&mut self, pid: i32) {
        if self.spared.is_some_and(|root| lineage(pid).any(|it| it == root)) {
            return;
        }
        self.living.insert(pid);
        self.groups.extend(group_of(pid).filter(|group| *group == pid));
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::fs::File;
    use std::io::{BufRead, BufReader};
    use std::os::unix::process::CommandExt;
    use std::process::{Child, Command, Stdio};

    use tripod_testing::is_installed;

    use super::*;

    fn kill(prefix: &str) {
        kill_marked(Mark { names: &["MARK"], prefix, started_before: None });
    }

    /// Starts `script` in a process group, or in a new one for 0, and waits for its first line.
    fn start(script: &str, mark: &str, group: i32) -> Child {
        let mut command = Command::new("sh");
        command.args(["-c", script]).env("MARK", mark).process_group(group);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        child
    }

    /// Each process of `script` inherits a lock, so the kernel tells whether all have ended.
    fn assert_ends(script: &str) {
        let folder = tempfile::tempdir().unwrap();
        let lock = folder.path().join("lock");
        let mark = lock.to_str().unwrap();
        let mut child = start(&format!("exec 9> \"$MARK\"; flock 9; {script}"), mark, 0);
        let lock = File::open(&lock).unwrap();
        assert!(lock.try_lock().is_err());
        kill(mark.split(' ').next_back().unwrap());
        let is_free = lock.try_lock().is_ok();
        signal::send(-child.id().cast_signed(), SIGKILL);
        child.wait().unwrap();
        assert!(is_free, "a process is left of: {script}");
    }

    #[test]
    fn a_large_process_has_released_its_locks() {
        if !is_installed("python3") {
            return;
        }
        assert_ends("python3 -uc 'import time; b = b\"x\" * 2**29; print(); time.sleep(60)' &");
    }

    #[test]
    fn a_process_is_found_in_the_middle_of_an_exec() {
        for _ in 0..50 {
            assert_ends(r#"export AGAIN='exec sh -c "$AGAIN"'; echo; eval "$AGAIN""#);
        }
    }

    #[test]
    fn a_process_is_found_after_its_first_thread_has_ended() {
        if !is_installed("python3") {
            return;
        }
        assert_ends(
            r#"exec python3 -uc 'import ctypes, threading, time
def stay():
    while ") Z " not in open("/proc/self/stat").read(): time.sleep(0.005)
    print(); time.sleep(60)
threading.Thread(target=stay).start(); ctypes.CDLL(None).pthread_exit(0)'"#,
        );
    }

    #[test]
    fn processes_without_the_variable_are_found_by_their_parent_or_group() {
        assert_ends("setsid env -i sh -c 'echo; exec sleep 60' & wait");
        assert_ends("env -i sh -c 'sleep 60 &'; echo; exec sleep 60");
    }

    #[test]
    fn the_variable_is_found_at_the_end_of_a_large_environment() {
        if !is_installed("python3") {
            return;
        }
        assert_ends(
            r#"exec env -i A=$(printf %0100000d 0) MARK="$MARK" python3 -uc 'import time; print(); time.sleep(60)'"#,
        );
    }

    #[test]
    fn a_group_that_a_marked_process_has_only_joined_is_spared() {
        let mark = format!("joined-{}-", std::process::id());
        let mut leader = start("echo; exec sleep 60", "other", 0);
        let mut member = start("echo; exec sleep 60", &mark, leader.id().cast_signed());
        kill(&mark);
        let ended = [&mut leader, &mut member].map(|it| it.try_wait().unwrap().is_some());
        signal::send(-leader.id().cast_signed(), SIGKILL);
        leader.wait().and(member.wait()).unwrap();
        assert_eq!(ended, [false, true]);
    }
}
