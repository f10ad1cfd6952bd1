//! `tripod doctor`. `cargo xtask verify guest` has the cases with control groups.

use crate::harness::{TestDir, stdout};

#[test]
fn it_names_the_budget_and_why_the_kernel_does_not_hold_it() {
    let dir = TestDir::new();
    let mut doctor = dir.tripod("doctor");
    // The developer may have shims.
    doctor.env("HOME", dir.home()).env("PATH", "/usr/bin:/bin");
    let output = doctor.env("TRIPOD_SHARE_MEM", "300M").output().unwrap();
    let report = stdout(&output).replace(dir.ledger().to_str().unwrap(), "[ledger]");
    let (memory, rest) = report.split_once('\n').unwrap();
    assert!(output.status.success() && memory.contains("iB available"), "{output:?}");
    if crate::harness::is_portable() {
        insta::assert_snapshot!(rest, @r"
        budget    300 MiB, as `mem` in [share] or TRIPOD_SHARE_MEM sets it
                  shared by all callers that use [ledger]
        limits    held by measuring, as tried on a process; one that grows fast can exceed the budget for a moment
        ceiling   none in the kernel; `share` kills a runaway when it measures one
        pauses    stop a command with SIGSTOP, and free no memory
        ");
        return;
    }
    insta::assert_snapshot!(rest, @r"
    budget    300 MiB, as `mem` in [share] or TRIPOD_SHARE_MEM sets it
              shared by all callers that use [ledger]
    limits    held by measuring, as tried on a process; one that grows fast can exceed the budget for a moment
              no control groups, because `cgroups` is false in the settings
              to get them, remove that setting
    ceiling   none in the kernel; `share` kills a runaway when it measures one
    pauses    stop a command with SIGSTOP, and free no memory
    ");
}

/// valgrind gives the program an auxiliary vector of its own, with other addresses than that of the
/// kernel. The metrics of a process read the page size in the same way as this verb, and do so in
/// programs of users.
#[test]
#[cfg(target_os = "linux")]
#[ignore = "slow"]
fn it_runs_under_valgrind() {
    let dir = TestDir::new();
    let arguments = ["--quiet", "--tool=none", env!("CARGO_BIN_EXE_tripod"), "doctor"];
    let Ok(output) = dir.program("valgrind").args(arguments).output() else {
        return tripod_testing::skip("valgrind (Debian package `valgrind`)");
    };
    assert!(output.status.success() && stdout(&output).contains("iB available"), "{output:?}");
}
