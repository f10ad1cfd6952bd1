//! The threads of this process. Only Linux reports how many there are; other systems give `None`.

use std::cell::Cell;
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
        use std::fs::File;
        use std::os::unix::fs::MetadataExt;
        use std::sync::LazyLock;

        // Looking the path up would take most of the time.
        static THREADS: LazyLock<Option<File>> =
            LazyLock::new(|| File::open("/proc/self/task").ok());
        // A folder has two links, and one for each folder in it.
        return THREADS.as_ref()?.metadata().ok()?.nlink().checked_sub(2);
    }
    None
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
    use super::*;

    #[test]
    fn a_new_thread_is_counted() {
        let threads = std::thread::spawn(count).join().unwrap();
        assert!(crate::portable::is_selected() || threads >= Some(2));
    }
}
