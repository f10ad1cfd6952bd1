//! How many processors the descendants of this process would use now. Unlike processor time, that does not depend on the
//! load of the machine.

use std::fs;

/// Counts the threads that do not sleep: they run, wait for a processor or a disk, or are stopped.
pub fn descendant_threads() -> usize {
    if crate::portable::is_selected() {
        return super::table::busy_descendants();
    }
    let mut count = 0;
    let mut unvisited = vec!["self".to_owned()];
    while let Some(process) = unvisited.pop() {
        for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten()
        {
            count += usize::from(
                process != "self" && matches!(state(&thread), Some(b'R' | b'D' | b'T')),
            );
            let children = fs::read(thread.path().join("children")).unwrap_or_default();
            unvisited
                .extend(String::from_utf8_lossy(&children).split_whitespace().map(str::to_owned));
        }
    }
    count
}

/// Whether any thread of a measured process is busy. That takes a system call for each thread.
pub fn is_at_work(process: &super::table::Process) -> bool {
    process.is_busy()
        || (process.has_several_threads() && !process.is_stopped() && has_busy_thread(process.pid))
}

/// Whether a thread of `pid` runs, or waits for a processor or a disk. The first thread of Go or the JVM mostly sleeps.
fn has_busy_thread(pid: i32) -> bool {
    let threads = || fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    !crate::portable::is_selected() && threads().any(|it| matches!(state(&it), Some(b'R' | b'D')))
}

fn state(thread: &fs::DirEntry) -> Option<u8> {
    let stat = fs::read(thread.path().join("stat")).ok()?;
    stat.get(stat.iter().rposition(|byte| *byte == b')')? + 2).copied()
}
