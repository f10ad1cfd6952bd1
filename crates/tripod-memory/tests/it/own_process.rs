//! Runs tests that measure the whole process in a separate one, without the other tests.

use std::fs;
use std::process::Command;

/// The name of the test, in a process that was started for it.
const VARIABLE: &str = "TRIPOD_MEMORY_TEST";

/// Runs `work` in a process that does nothing else. `test` is the full name of the calling test.
#[track_caller]
pub(crate) fn alone(test: &str, work: impl FnOnce()) {
    if std::env::var(VARIABLE).is_ok_and(|name| name == test) {
        return work();
    }
    let output = Command::new(std::env::current_exe().expect("a test has a program"))
        .args([test, "--exact", "--include-ignored", "--nocapture", "--test-threads=1"])
        .env(VARIABLE, test)
        // Otherwise each new thread may add 64 MiB of address space for its allocations.
        .env("MALLOC_ARENA_MAX", "1")
        .output()
        .expect("the program that runs can be run");
    let said = String::from_utf8_lossy(&output.stdout);
    let complained = String::from_utf8_lossy(&output.stderr);
    eprintln!("{said}{complained}");
    assert!(said.contains("1 passed") || !output.status.success(), "no test is called `{test}`");
    assert!(output.status.success(), "`{test}` failed: {}", output.status);
}

/// The resident memory of this process in bytes, from its page tables.
///
/// Exact, but only if nothing changes meanwhile.
pub(crate) fn resident_bytes() -> u64 {
    let rollup = fs::read_to_string("/proc/self/smaps_rollup").expect("Linux 4.14");
    let line = rollup.lines().find_map(|line| line.strip_prefix("Rss:")).expect("it has an Rss");
    let kib = line.trim().trim_end_matches(" kB");
    kib.parse::<u64>().expect("a number of kB") << 10
}

/// The resident memory of this process in bytes, from the kernel's counter: a snapshot, with an
/// error of some hundred KiB. Pages of files are left out, since the code of the test is loaded as
/// it runs.
pub(crate) fn resident_at_once() -> u64 {
    let [_, resident, of_files] = statm();
    resident - of_files
}

/// The address space of this process in bytes.
pub(crate) fn mapped_bytes() -> u64 {
    statm()[0]
}

fn statm() -> [u64; 3] {
    let statm = fs::read_to_string("/proc/self/statm").expect("there is a /proc");
    let mut fields = statm.split(' ').map(|pages| pages.parse::<u64>().expect("a number of pages"));
    [(); 3].map(|()| fields.next().expect("it has seven fields") * 4096)
}

/// Writes one byte in each page.
pub(crate) fn touch(bytes: &mut [u8]) {
    bytes.iter_mut().step_by(4096).for_each(|byte| *byte = 1);
}
