//! Each page counts once, for the command that has taken it.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use tripod_testing::is_installed;

use super::MIB;
use crate::harness::{TestDir, hog, lacks_linux, records, stderr};

/// Runs a Python program until Tripod has had time to measure it, and returns the command's record.
fn run(budget: &str, program: &str, argument: &str) -> Value {
    let dir = TestDir::new();
    let program = format!("import mmap, os, sys, time\n{program}\ntime.sleep(1.5)\n");
    fs::write(dir.path().join("job.py"), program).unwrap();
    let output = dir.run(&["--json", "--mem", budget, "python3", "job.py", ":::", argument], b"");
    records(&output).swap_remove(0)
}

#[track_caller]
fn assert_succeeds_with(record: &Value, mib: std::ops::Range<u64>) {
    assert_eq!((&record["outcome"], &record["memory_stops"]), (&"succeeded".into(), &0.into()));
    assert!(mib.contains(&(record["memory_peak_bytes"].as_u64().unwrap() / MIB)), "{record}");
}

/// `None` outside Linux.
fn folder_in_memory() -> Option<TempDir> {
    (!lacks_linux()).then(|| tempfile::tempdir_in("/dev/shm").unwrap())
}

#[test]
fn forks_count_only_with_the_pages_that_they_have_copied() {
    if lacks_linux() || !is_installed("python3") {
        return;
    }
    let with_forks = |work| {
        format!(
            "held = bytearray(b'x') * (40 << 20)\nif not all(os.fork() for _ in range(4)): {work}"
        )
    };
    assert_succeeds_with(&run("100M", &with_forks("time.sleep(1); os._exit(0)"), "a"), 40..60);
    // No process grows when it copies a page.
    let copying = with_forks("time.sleep(1); held[::4096] = bytes(10240)") + "\ntime.sleep(1000)";
    assert_eq!(run("100M", &copying, "a")["outcome"], "out_of_memory");
}

#[test]
fn a_mapped_file_in_memory_does_not_count_for_its_reader() {
    if !is_installed("python3") {
        return;
    }
    let Some(folder) = folder_in_memory() else { return };
    let index = folder.path().join("index");
    fs::write(&index, vec![1; 60 << 20]).unwrap();
    let program = "file = open(sys.argv[1], 'rb')\n\
        index = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ); index[::4096]";
    assert_succeeds_with(&run("40M", program, index.to_str().unwrap()), 0..30);
}

#[test]
fn a_file_in_memory_counts_for_its_writer_and_does_not_make_it_fail() {
    if !is_installed("python3") {
        return;
    }
    let Some(folder) = folder_in_memory() else { return };
    let program = "file = open(sys.argv[1], 'wb')\n\
        for _ in range(60): file.write(bytes(1 << 20)); time.sleep(0.01)";
    let path = folder.path().join("scratch");
    assert_succeeds_with(&run("40M", program, path.to_str().unwrap()), 55..90);
}

#[test]
fn the_kill_of_a_runtime_names_the_setting_for_its_heap() {
    if lacks_linux() {
        return;
    }
    let dir = TestDir::new();
    // A link would show the name of its target, and a copy by this process could be busy when it is
    // executed.
    let mut copy = dir.program("cp");
    assert!(copy.arg(hog()).arg("node").status().unwrap().success());
    let of_map = dir.run(&["--mem", "60M", "./node 80 {}", ":::", "1000"], b"");
    let mut share = dir.tripod("share");
    let of_share = share.args(["--max-mem", "60M", "./node", "80", "1000"]).output().unwrap();
    for output in [of_map, of_share] {
        assert!(stderr(&output).contains("--max-old-space-size"), "{output:?}");
    }
}
