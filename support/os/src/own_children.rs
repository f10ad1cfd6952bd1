//! The child processes of this process, and their memory. Only Linux reports them.
#![allow(unsafe_code, reason = "the standard library cannot ask whether there are children")]

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{Read, Seek};
use std::path::Path;

use crate::kernel_file::{self, Rows};

/// The flag of a process that has forked, and has not started another program since.
const IS_FORK: u64 = 0x40;
const OWN_LIST: &str = "/proc/thread-self/children";

thread_local! {
    /// The list of this thread's children, which stays open while the process has any.
    static LIST: Cell<Option<File>> = const { Cell::new(None) };
}

/// The children that the calling thread has started and not reaped. It takes one system call if the
/// process has none.
pub fn of_thread() -> Vec<u32> {
    let read = |list: &Cell<Option<File>>| {
        let open = list.take();
        let mut file = are_any().then(|| open.or_else(|| File::open(OWN_LIST).ok()))??;
        let mut text = String::new();
        // Without `take`, the standard library would first ask for the size of the file.
        file.rewind().and_then(|()| (&file).take(u64::MAX).read_to_string(&mut text)).ok()?;
        list.set(Some(file));
        Some(pids(&text))
    };
    LIST.try_with(read).ok().flatten().unwrap_or_default()
}

/// Whether a child has not ended.
pub fn is_alive(pid: u32) -> bool {
    stat(pid).is_some_and(|(state, _)| state != 'Z')
}

/// The resident memory of all descendants, without files and shared memory. It takes one system
/// call if there are none, and otherwise reads a file for each thread.
pub fn resident_bytes() -> u64 {
    if !are_any() {
        return 0;
    }
    // Until a new child has started its program, it shows the memory of this process.
    let has_program = |pid: &u32| stat(*pid).is_some_and(|(_, flags)| flags & IS_FORK == 0);
    let mut left = Vec::from_iter(children("self").filter(has_program));
    let mut bytes = 0;
    while let Some(pid) = left.pop() {
        bytes += own_bytes(pid).unwrap_or(0);
        left.extend(children(&pid.to_string()));
    }
    bytes
}

/// The memory of one process. A fork shares most of its pages with its parent, where they count.
fn own_bytes(pid: u32) -> Option<u64> {
    let is_fork = stat(pid)?.1 & IS_FORK != 0;
    let (file, key) =
        if is_fork { ("smaps_rollup", "Private_Dirty:") } else { ("status", "RssAnon:") };
    Rows::of(&kernel_file::read(format!("/proc/{pid}/{file}")).ok()?).kibibytes(key)
}

/// The state and the flags of a process (proc_pid_stat(5)).
fn stat(pid: u32) -> Option<(char, u64)> {
    let text = kernel_file::read(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    Some((fields.next()?.parse().ok()?, fields.nth(5)?.parse().ok()?))
}

fn children(process: &str) -> impl Iterator<Item = u32> + use<> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    threads.flat_map(|thread| listed(&thread.path()))
}

fn listed(thread: &Path) -> Vec<u32> {
    pids(&kernel_file::read(thread.join("children")).unwrap_or_default())
}

fn pids(text: &str) -> Vec<u32> {
    text.split_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}

#[cfg(all(target_os = "linux", not(miri)))]
fn are_any() -> bool {
    let mut info = std::mem::MaybeUninit::<libc::siginfo_t>::uninit();
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: the kernel only writes `info`. With these options it neither waits nor reaps.
    unsafe { libc::waitid(libc::P_ALL, 0, info.as_mut_ptr(), options) == 0 }
}

#[cfg(not(all(target_os = "linux", not(miri))))]
fn are_any() -> bool {
    false
}

#[cfg(all(test, target_os = "linux", not(miri)))]
mod tests {
    use std::process::{Command, Stdio};

    use tripod_testing::wait_until;

    use super::*;

    #[test]
    fn the_memory_of_a_grandchild_counts_and_its_parent_is_left_to_be_reaped() {
        if crate::portable::is_selected() {
            return;
        }
        // `tail` keeps a line until its input ends.
        let script = "(head -c 48M /dev/zero; cat) | tail -n 1 >/dev/null";
        let mut child =
            Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
        assert_eq!(of_thread(), [child.id()]);
        wait_until(|| resident_bytes() >= 48 << 20);
        assert!(is_alive(child.id()));
        drop(child.stdin.take());
        wait_until(|| !is_alive(child.id()));
        assert!(child.wait().unwrap().success() && of_thread().is_empty());
    }
}
