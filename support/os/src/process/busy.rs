//! How many processors the descendants of this process would use now. Unlike processor time, that
//! does not depend on the load of the machine.

use std::collections::BTreeSet;
use std::fs;

use super::own_id;
use crate::kernel_file;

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
