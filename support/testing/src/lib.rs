//! How the tests of all crates skip, wait, and run alone.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, thread};

/// Long enough for a slow machine; a test that hangs fails after this time.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// The pauses of [`until`] double from the shortest to the longest.
const PAUSE_MIN: Duration = Duration::from_micros(50);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Runs the calling test in a process of its own, and fails if it fails there. In that process,
/// this returns false at once.
///
/// # Panics
/// If the test fails, or cannot be started.
#[must_use]
pub fn has_run_alone() -> bool {
    const VARIABLE: &str = "TRIPOD_TEST_RUNS_ALONE";
    if env::var_os(VARIABLE).is_some() {
        return false;
    }
    let test = thread::current();
    let output = Command::new(env::current_exe().expect("a test has a program"))
        .args([test.name().expect("a test has a name"), "--exact", "--include-ignored"])
        .env(VARIABLE, "1")
        .output()
        .expect("the program that runs can be run");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("ok. 1 passed"), "{}: {said}", output.status);
    true
}

/// Reports that the running test leaves something unchecked, because the machine lacks `what`.
///
/// Cargo counts such a test as passed. So the report goes to the terminal, and also to the file
/// that `TRIPOD_SKIPS` names. `cargo xtask ci` reads that file, and fails on a lack that
/// `xtask/src/skips.rs` does not expect.
///
/// # Panics
/// If the report cannot be written.
pub fn skip(what: &str) {
    let what = what.split_whitespace().collect::<Vec<_>>().join(" ");
    let line = format!("{} lacks {what}\n", thread::current().name().unwrap_or("a test"));
    // The test harness hides what `eprintln!` writes.
    io::stderr().write_all(format!("skipped: {line}").as_bytes()).expect("stderr takes a line");
    if let Some(path) = env::var_os("TRIPOD_SKIPS") {
        let file = OpenOptions::new().append(true).create(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("TRIPOD_SKIPS is writable");
    }
}

/// Whether `program` can be started. If not, the running test [reports](skip) that it lacks the
/// program.
#[must_use]
pub fn is_installed(program: &str) -> bool {
    let is_there = Command::new(program).arg("--version").output().is_ok();
    if !is_there {
        skip(program);
    }
    is_there
}

/// Waits for something that another thread or process brings about, and returns it. It sleeps
/// between its looks, so the processor is free for what it waits for.
///
/// # Panics
/// If `look` has found nothing by the [`DEADLINE`].
#[track_caller]
pub fn until<T>(look: impl FnMut() -> Option<T>) -> T {
    within(DEADLINE, look)
}

/// Like [`until`], for a condition.
#[track_caller]
pub fn wait_until(mut is_so: impl FnMut() -> bool) {
    until(|| is_so().then_some(()));
}

#[track_caller]
fn within<T>(deadline: Duration, mut look: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    let mut pause = PAUSE_MIN;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(begin.elapsed() < deadline, "it has not happened within {deadline:?}");
        thread::sleep(pause);
        pause = PAUSE_MAX.min(pause * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_returns_what_it_has_found() {
        let mut looks = [None, None, Some(7)].into_iter();
        assert_eq!(until(|| looks.next().unwrap()), 7);
    }

    #[test]
    #[should_panic(expected = "it has not happened within 1ms")]
    fn a_wait_ends_at_its_deadline() {
        within(Duration::from_millis(1), || None::<()>);
    }
}
