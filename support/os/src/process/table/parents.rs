//! Finds the children of processes where the kernel's lists of children are of no use.
//!
//! Linux has those lists only with `CONFIG_PROC_CHILDREN`. gVisor has none, or lists that name each
//! thread as a process. But all of them list the processes in /proc, each with its parent.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::OnceLock;

use super::{all_pids, marks, procfs};
use crate::process::own_id;

thread_local! {
    /// The parent of each process, as of the last scan.
    static PARENTS: RefCell<BTreeMap<i32, i32>> = RefCell::default();
}

/// Whether the children of a process have to be found by a [`scan`].
pub(super) fn are_needed() -> bool {
    static ARE_NEEDED: OnceLock<bool> = OnceLock::new();
    let lacks_lists = || {
        let list = format!("/proc/{0}/task/{0}/children", own_id());
        crate::host::is_gvisor() || !Path::new(&list).exists()
    };
    !crate::portable::is_selected() && (marks::are_used() || *ARE_NEEDED.get_or_init(lacks_lists))
}

/// Lists all processes. A process gets another parent only when its parent ends. So unless
/// `reads_all`, the scan reads only new processes, and those whose parent is gone.
pub(super) fn scan(reads_all: bool) -> io::Result<()> {
    let mut pids = all_pids()?;
    pids.sort_unstable();
    marks::forget_ended();
    PARENTS.with_borrow_mut(|parents| {
        let is_listed = |pid: &i32| pids.binary_search(pid).is_ok();
        parents.retain(|pid, parent| {
            !reads_all && is_listed(pid) && (*parent == 0 || is_listed(parent))
        });
        for pid in &pids {
            if !parents.contains_key(pid) {
                parents.extend(procfs::read_stat(*pid)?.map(|stat| (*pid, stat.parent)));
            }
        }
        Ok(())
    })
}

/// Appends the children of `pid`, as of the last scan of this thread.
pub(super) fn append_children(pid: i32, children: &mut Vec<i32>) {
    PARENTS.with_borrow(|parents| {
        children.extend(parents.iter().filter(|(_, it)| **it == pid).map(|(child, _)| child));
    });
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_scan_finds_a_new_child_and_forgets_an_ended_one() {
        if crate::portable::is_selected() {
            return tripod_testing::skip("kernel support for /proc");
        }
        let has_child = |pid: u32| {
            let mut children = Vec::new();
            scan(false).unwrap();
            append_children(own_id(), &mut children);
            children.contains(&pid.cast_signed())
        };
        assert!(!has_child(std::process::id()));
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        assert!(has_child(child.id()));
        child.wait().unwrap();
        assert!(!has_child(child.id()));
    }
}
