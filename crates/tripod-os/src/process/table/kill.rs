//! Kills sets of processes that may still fork, and waits until they have ended.

use std::collections::HashSet;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::{
    all_pids, ancestors, current_stat, environment, environment_variable, has_children, is_exiting,
    marks, own_descendants, variable_in,
};
use crate::process::groups::{group_of, has_members};
use crate::process::own_id;
use crate::signal::{self, SIGKILL};

/// How long to wait for a process that does not react, such as that of another user, or one that waits for a disk.
const REACTS_WITHIN: Duration = Duration::from_secs(2);
/// How long to wait for a process that exits. It keeps its locks and ports until its memory is freed.
const EXITS_WITHIN: Duration = Duration::from_secs(30);
const ROUND_EVERY: Duration = Duration::from_millis(1);

/// The process that has children to spare, and the variable that its other descendants have.
static SPARING: OnceLock<(i32, &[String; 2])> = OnceLock::new();

/// Keeps [`kill_all_descendants`] from the present children of this process, and from all that they start. A program
/// inherits those of the shell that executes it, as in `tripod map > >(sort)` or `helper & exec tripod serve`.
///
/// Must be called while the process has a single thread.
pub(crate) fn spare_present_children() {
    if has_children() {
        SPARING.get_or_init(|| (own_id(), marks::variable()));
    }
}

/// Kills everything that this process has started with SIGKILL, and returns the number of processes.
///
/// The caller is a child subreaper and adopts all orphans, so the rounds end when no process is
/// left. The caller must reap them.
pub fn kill_all_descendants() -> usize {
    // It adopts the orphans of spared children too, so only the variable tells them from its own.
    if let Some((_, [name, value])) = SPARING.get().filter(|(pid, _)| *pid == own_id()) {
        return kill_marked(name, value);
    }
    kill_in_rounds(|| Some(own_descendants()).filter(|found| !found.is_empty()))
}

/// Kills every process that was started with a variable `name` whose value begins with `prefix`, regardless of its
/// parent. Its descendants and the process group that it leads are killed too, since they may have dropped the variable.
/// Returns the number of processes.
///
/// The marked tree in which this process runs is spared: it may be a terminal multiplexer that a command has started.
pub fn kill_marked(name: &str, prefix: &str) -> usize {
    let is_marked =
        |pid: &i32| environment_variable(*pid, name).is_some_and(|it| it.starts_with(prefix));
    let spared = [own_id()].into_iter().chain(ancestors(own_id())).filter(is_marked).last();
    let mut family = Family { spared, ..Family::default() };
    let killed = kill_in_rounds(|| {
        let is_complete = family.scan(name, prefix);
        (!is_complete || !family.living.is_empty()).then(|| Vec::from_iter(family.living.clone()))
    });
    for pid in family.living {
        tracing::warn!(pid, "cannot kill a process that a command has left");
    }
    killed
}

/// Kills what `find` returns until that is `None`, and returns the number of processes. A process may fork during a
/// scan, so each round finds those that the last one missed.
fn kill_in_rounds(mut find: impl FnMut() -> Option<Vec<i32>>) -> usize {
    let (start, mut killed) = (Instant::now(), HashSet::new());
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

/// The processes for [`kill_marked`]. They are remembered, since a process loses its environment when it begins to exit.
#[derive(Debug, Default)]
struct Family {
    living: HashSet<i32>,
    /// The process groups of which one of them was the leader.
    groups: HashSet<i32>,
    /// The root of a tree that does not belong to them.
    spared: Option<i32>,
}

impl Family {
    /// Drops the processes that have ended, and adds new ones. Returns false if it may have missed one.
    fn scan(&mut self, name: &str, prefix: &str) -> bool {
        let known = std::mem::take(&mut self.living);
        let (mut others, mut is_complete) = (Vec::new(), true);
        self.groups.retain(|group| has_members(*group));
        for pid in all_pids().into_iter().flatten() {
            let Some(stat) = current_stat(pid).filter(|stat| !stat.is_zombie) else { continue };
            let mut is_marked = || {
                let environment = environment(pid);
                is_complete &= environment.is_some();
                environment
                    .and_then(|all| variable_in(&all, name))
                    .is_some_and(|value| value.starts_with(prefix))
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
        if self.spared.is_some_and(|root| pid == root || ancestors(pid).any(|it| it == root)) {
            return;
        }
        self.living.insert(pid);
        self.groups.extend(group_of(pid).filter(|group| *group == pid));
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs::File;
    use std::io::{BufRead, BufReader};
    use std::os::unix::process::CommandExt;
    use std::process::{Child, Command, Stdio};

    use super::*;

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
        kill_marked("MARK", mark);
        let is_free = lock.try_lock().is_ok();
        signal::send(-child.id().cast_signed(), SIGKILL);
        child.wait().unwrap();
        assert!(is_free, "a process is left of: {script}");
    }

    #[test]
    fn a_large_process_has_released_its_locks() {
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
        assert_ends(
            r#"exec python3 -uc 'import ctypes, threading, time
def stay():
    while ") Z " not in open("/proc/self/stat").read(): pass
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
        assert_ends(
            r#"exec env -i A=$(printf %0100000d 0) MARK="$MARK" python3 -uc 'import time; print(); time.sleep(60)'"#,
        );
    }

    #[test]
    fn a_group_that_a_marked_process_has_only_joined_is_spared() {
        let mark = format!("joined-{}-", std::process::id());
        let mut leader = start("echo; exec sleep 60", "other", 0);
        let mut member = start("echo; exec sleep 60", &mark, leader.id().cast_signed());
        kill_marked("MARK", &mark);
        let ended = [&mut leader, &mut member].map(|it| it.try_wait().unwrap().is_some());
        signal::send(-leader.id().cast_signed(), SIGKILL);
        leader.wait().and(member.wait()).unwrap();
        assert_eq!(ended, [false, true]);
    }
}
