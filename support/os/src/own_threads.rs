//! The threads of this process. Only Linux reports how many there are; other systems give `None`.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::kernel_file;

/// A number for the calling thread, assigned in turn, by which it can choose one of several shards.
/// It does not allocate.
#[inline]
pub fn number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        /// This thread-local has no destructor, so it can still be used while the thread ends.
        static NUMBER: Cell<usize> = const { Cell::new(usize::MAX) };
    }
    let number = NUMBER.get();
    if number != usize::MAX {
        return number;
    }
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    NUMBER.set(number);
    number
}

/// How many threads the process has. It takes one system call.
pub fn count() -> Option<u64> {
    #[cfg(all(target_os = "linux", not(miri)))]
    if !crate::portable::is_selected() {
        use std::os::unix::fs::MetadataExt;

        // A folder has two links, and one for each folder in it.
        return fs::metadata("/proc/self/task").ok()?.nlink().checked_sub(2);
    }
    None
}

/// How many threads of the process, apart from the calling one, run or are ready to run. It takes
/// some microseconds for each thread.
pub fn others_runnable() -> Option<usize> {
    if !cfg!(target_os = "linux") || cfg!(miri) || crate::portable::is_selected() {
        return None;
    }
    let threads = fs::read_dir("/proc/self/task").ok()?.flatten();
    let runnable = threads.filter(|thread| {
        // The state follows the thread's ID and its name, which has at most 15 bytes.
        let mut text = [0; 64];
        let len = File::open(thread.path().join("stat")).and_then(|mut file| file.read(&mut text));
        len.is_ok_and(|len| state(&text[..len]) == Some(b'R'))
    });
    Some(runnable.count().saturating_sub(1))
}

/// The state in the beginning of a file `stat`. The name before it is in parentheses, and may
/// contain any.
fn state(text: &[u8]) -> Option<u8> {
    text.get(text.iter().rposition(|byte| *byte == b')')? + 2).copied()
}

/// The kernel memory that the process may need: its page tables, a stack for each thread, and a
/// socket for each slot in its table of open files.
pub(crate) fn kernel_bytes(root: &Path) -> Option<u64> {
    const STACK_BYTES: u64 = 16 << 10;
    const SOCKET_BYTES: u64 = 4 << 10;
    let text = kernel_file::read(root.join("proc/self/status")).ok()?;
    let rows = kernel_file::Rows::of(&text);
    let number = |key| rows.value(key)?.parse::<u64>().ok();
    let tables_bytes = rows.kibibytes("VmPTE:")?;
    Some(tables_bytes + number("Threads:")? * STACK_BYTES + number("FDSize:")? * SOCKET_BYTES)
}

#[cfg(all(test, target_os = "linux", not(miri)))]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    #[test]
    fn a_name_cannot_pass_for_a_state() {
        assert_eq!(state(b"17 (a) R (b) S 1 17 17"), Some(b'S'));
    }

    #[test]
    fn threads_that_spin_are_runnable() {
        let is_over = AtomicBool::new(false);
        let (threads, runnable) = std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    while !is_over.load(Relaxed) {
                        std::hint::spin_loop()
                    }
                });
            }
            let mut looks = (0..1000).map_while(|_| others_runnable());
            let seen = (count(), looks.find(|runnable| *runnable >= 3));
            is_over.store(true, Relaxed);
            seen
        });
        assert!(crate::portable::is_selected() || (threads >= Some(4) && runnable.is_some()));
    }
}
