//! A few points of the sweep of failed system calls. `cargo xtask verify sweep` has all.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use tripod_testing::is_installed;

use crate::harness::{TestDir, stderr, stdout};

const SWEEP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../xtask/verify/sweep/sweep.py");

fn holds(arguments: &str) {
    if !is_installed("python3") {
        return;
    }
    let dir = TestDir::new();
    let mut sweep = dir.program(SWEEP);
    sweep.args([env!("CARGO_BIN_EXE_tripod"), "--jobs=1"]).args(shlex::split(arguments).unwrap());
    let output = sweep.output().unwrap();
    assert!(output.status.success(), "{}{}", stdout(&output), stderr(&output));
}

#[test]
fn no_refused_thread_causes_a_panic() {
    holds("map add --kind thread");
}

#[test]
fn no_refused_socket_causes_a_panic() {
    holds("add --kind descriptor --point socket*");
}

#[test]
fn shims_can_be_installed_after_a_full_disk_or_a_kill() {
    holds("share-install --kind disk-full --kind killed");
}

#[test]
fn uninstall_reports_a_shim_that_it_cannot_read() {
    holds("share-uninstall --kind disk-error");
}

#[test]
fn a_failed_restore_can_be_repeated() {
    holds("restore --kind disk-error --point 'sync copy #1'");
}
