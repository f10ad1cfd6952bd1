//! Runs tests that measure the whole process in a separate one, without the other tests.

use std::process::Command;
use std::{env, fs, thread};

/// Set in a process that was started for one test.
const VARIABLE: &str = "TRIPOD_METRICS_TEST";

/// Runs the calling test in a process of its own, and fails if it fails there. In that process, this returns false at once.
pub(crate) fn has_run_alone() -> bool {
    if env::var_os(VARIABLE).is_some() {
        return false;
    }
    let test = thread::current();
    let output = Command::new(env::current_exe().unwrap())
        .args([test.name().unwrap(), "--exact", "--include-ignored"])
        .env(VARIABLE, "1")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("ok. 1 passed"), "{}: {said}", output.status);
    true
}

/// Resident memory of the process.
pub(crate) fn resident_bytes() -> u64 {
    let pages = fs::read_to_string("/proc/self/statm").unwrap();
    pages.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap() * 4096
}
