//! How many processors the descendants of this process would use now. Unlike processor time, that
//! does not depend on the load of the machine.

use std::collections::BTreeSet;
use std::fs;

use super::table::Processes;
use super::{own_id, timers};
use crate::kernel_file::{self, Rows};

/// The threads of some processes that run or wait for a processor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Runnable {
    pub threads: usize,
    /// The most of these threads that belong to one process.
    pub width: usize,
}

impl Runnable {
    pub fn of_one_process(threads: usize) -> Self {
        Self { threads, width: threads }
    }
}

/// Counts the threads that do not sleep: they run, wait for a processor or a disk, or are stopped.
pub fn descendant_threads() -> usize {
    if crate::portable::is_selected() {
        return super::table::busy_descendants();
    }
    let children = add_states(own_id(), &mut Vec::new());
    let states = states_by_process(children).concat();
    states.iter().filter(|state| matches!(state, b'R' | b'D' | b'T')).count()
}

/// Counts the threads of the `known` processes and of their descendants that run or wait for a
/// processor. `None` if the system does not show threads, or if all processes have ended.
///
/// Waits for a disk count as one thread, and only if none runs: a shell in `vfork` seems to wait
/// for a disk too.
pub fn runnable_threads(known: Vec<i32>) -> Option<Runnable> {
    if crate::portable::is_selected() {
        return None;
    }
    let processes = states_by_process(known);
    let states = processes.concat();
    let running = |states: &Vec<u8>| states.iter().filter(|state| **state == b'R').count();
    let of_disk = usize::from(states.contains(&b'D'));
    let is_alive = states.iter().any(|state| !matches!(state, b'Z' | b'X'));
    is_alive.then(|| Runnable {
        threads: running(&states).max(of_disk),
        width: processes.iter().map(running).fold(of_disk, usize::max),
    })
}

/// The states of the threads of the `unvisited` processes and of their descendants.
fn states_by_process(mut unvisited: Vec<i32>) -> Vec<Vec<u8>> {
    let (mut seen, mut processes) = (BTreeSet::new(), Vec::new());
    while let Some(pid) = unvisited.pop() {
        if seen.insert(pid) {
            unvisited.extend(add_states(pid, processes.push_mut(Vec::new())));
        }
    }
    processes
}

/// Adds the state of each thread of `pid`, and returns the children of `pid`.
fn add_states(pid: i32, states: &mut Vec<u8>) -> Vec<i32> {
    let mut children = Vec::new();
    for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
        states.extend(state(&thread));
        let text = kernel_file::read(thread.path().join("children")).unwrap_or_default();
        children.extend(text.split_whitespace().flat_map(str::parse::<i32>));
    }
    children
}

/// Whether any thread of a measured process is busy. That takes a system call for each thread.
pub fn is_at_work(process: &super::table::Process) -> bool {
    process.is_busy()
        || (process.has_several_threads() && !process.is_stopped() && has_busy_thread(process.pid))
}

/// Whether all threads of the `measured` tree below `child` have slept at one and the same moment.
///
/// One pass through a tree that works can find each process asleep, as when a child ends and wakes
/// its parent behind the pass. So a second pass has to find the same processes, and no thread that
/// has run in between.
pub fn is_tree_asleep(child: i32, measured: &Processes) -> bool {
    !measured.has_busy && (crate::portable::is_selected() || sleeps_while(child, measured, || true))
}

/// Whether the `measured` tree below `child` can do nothing until somebody writes to a pipe. A tree
/// that waits for a timer or an answer is asleep too, but still has work to do.
pub fn is_tree_out_of_input(child: i32, measured: &Processes) -> bool {
    let all_wait = || measured.pids.iter().copied().all(timers::waits_only_for_pipes);
    !measured.has_busy && sleeps_while(child, measured, all_wait)
}

/// Whether `condition` holds, and no thread of the tree has run while it was checked.
fn sleeps_while(child: i32, measured: &Processes, condition: impl FnOnce() -> bool) -> bool {
    let Some(before) = switches_of_sleepers(&measured.pids) else { return false };
    let mut again = Processes::default();
    condition()
        && again.add_child_tree(child).is_ok()
        && again.pids == measured.pids
        && switches_of_sleepers(&again.pids) == Some(before)
}

/// How often each thread of `pids` has left a processor; `None` if one of the threads is busy.
fn switches_of_sleepers(pids: &[i32]) -> Option<Vec<u64>> {
    let threads = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task"))).flatten();
    let statuses = threads.flatten().flat_map(|it| kernel_file::read(it.path().join("status")));
    let switches = |status: String| {
        let rows = Rows::of(&status);
        let count = |key| rows.value(key).and_then(|it| it.parse::<u64>().ok()).unwrap_or(0);
        let is_busy = rows.value("State:").is_some_and(|state| state.starts_with(['R', 'D']));
        (!is_busy).then(|| count("voluntary_ctxt_switches:") + count("nonvoluntary_ctxt_switches:"))
    };
    statuses.map(switches).collect()
}

/// Whether a thread of `pid` runs, or waits for a processor or a disk. The first thread of Go or
/// the JVM mostly sleeps.
fn has_busy_thread(pid: i32) -> bool {
    let threads = || fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    !crate::portable::is_selected() && threads().any(|it| matches!(state(&it), Some(b'R' | b'D')))
}

fn state(thread: &fs::DirEntry) -> Option<u8> {
    let stat = kernel_file::read(thread.path().join("stat")).ok()?;
    stat.as_bytes().get(stat.rfind(')')? + 2).copied()
}
