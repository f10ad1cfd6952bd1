//! A process that writes to a log is killed.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::log::{Batch, Log, LogError, LogOptions, SegmentLog};

/// The environment variable with the directory of the log, for the process that is killed.
const DIRECTORY: &str = "TRIPOD_TEST_LOG";

const OPTIONS: LogOptions = LogOptions { segment_bytes: 64 << 10 };

/// Appends forever, and prints the next index after each sync.
fn write_until_killed(directory: &Path) -> Result<(), LogError> {
    let mut log = SegmentLog::open(directory, OPTIONS)?;
    let mut batch = Batch::default();
    let mut out = std::io::stdout();
    loop {
        for index in log.next()..log.next() + 5 {
            batch.push(|buffer| buffer.extend([index as u8; 300]));
        }
        log.append(&mut batch)?;
        log.sync()?;
        writeln!(out, "synced {}", log.next())?;
    }
}

#[test]
fn a_killed_process_leaves_the_log_to_the_next_with_all_that_it_had_synced() {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        return write_until_killed(Path::new(&directory)).unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    for round in 1..=5 {
        let name = "log::tests::kill::a_killed_process_leaves_the_log_to_the_next_with_all_that_it_had_synced";
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([name, "--exact", "--nocapture"])
            .env(DIRECTORY, directory.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut synced = lines.filter_map(|line| line.strip_prefix("synced ")?.parse::<u64>().ok());
        let next = synced.nth(40 * round).unwrap();
        child.kill().unwrap();
        let next = synced.last().unwrap_or(next);
        child.wait().unwrap();

        let mut log = SegmentLog::open(directory.path(), OPTIONS).unwrap();
        assert!(log.next() >= next, "{} instead of {next}", log.next());
        log.read(1, &mut |index, entry| {
            assert!(entry == [index as u8; 300]);
            Ok(())
        })
        .unwrap();
    }
}
