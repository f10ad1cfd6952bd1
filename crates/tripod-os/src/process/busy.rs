//! How many processors the descendants of this process would use now. Unlike processor time, that does not depend on the
//! load of the machine.

use std::fs;

/// Counts the threads that do not sleep: they run, wait for a processor or a disk, or are stopped.
pub fn descendant_threads() -> usize {
    if crate::portable::is_selected() {
        return super::table::busy_descendants();
    }
    let (mut count, mut unvisited) = (0, vec!["self".to_owned()]);
    while let Some(process) = unvisited.pop() {
        for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten()
        {
            let read = |name| fs::read(thread.path().join(name)).unwrap_or_default();
            let stat = read("stat");
            let state = stat.iter().rposition(|byte| *byte == b')').and_then(|at| stat.get(at + 2));
            count += usize::from(process != "self" && matches!(state, Some(b'R' | b'D' | b'T')));
            let children = read("children");
            unvisited
                .extend(String::from_utf8_lossy(&children).split_whitespace().map(str::to_owned));
        }
    }
    count
}
