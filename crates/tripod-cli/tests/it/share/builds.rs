//! The jobs of one build take turns.

use std::fs;
use std::os::unix::process::ExitStatusExt;

use super::{Caller, MIB, Machine, until_state};
use crate::harness::{hog, send, stderr};

/// A machine with a Makefile that makes `1.out` to `3.out` by `recipe`, in which `./hog` is a program.
fn project(recipe: &str) -> Machine {
    let machine = Machine::new();
    let makefile = format!("SHELL = bash\nall test: 1.out 2.out 3.out\n%.out:\n\t@{recipe}\n");
    fs::write(machine.bench.path().join("Makefile"), makefile).unwrap();
    std::os::unix::fs::symlink(hog(), machine.bench.path().join("hog")).unwrap();
    machine
}

/// Waits until the list shows a paused job, and returns its process.
fn paused_job(machine: &Machine) -> u64 {
    let list = machine.until(|list| list.len() > 1 && list[1]["paused_jobs"][0].is_object());
    list[1]["paused_jobs"][0]["pid"].as_u64().unwrap()
}

fn has_target(machine: &Machine) -> bool {
    machine.bench.path().join("1.out").exists()
}

#[test]
fn a_build_that_does_not_fit_is_slowed_and_says_so() {
    for (recipe, script) in [
        ("./hog 250 0.2 > $@", "make -j3"),
        ("./hog 250 0.2 | cat > $@", "make -j3"),
        ("set -m; ./hog 250 0.2 > $@ || exit", "make -j3"),
        ("", "seq 3 | xargs -P3 -I{} sh -c './hog 250 0.2 > {}.out'"),
        ("", "for n in 1 2 3; do $TRIPOD-share -- ./hog 250 0.2 > $n.out & done; wait"),
    ] {
        let machine = project(recipe);
        let output = machine.run("", script);
        assert!(
            output.status.success() && stderr(&output).contains("slowed the build"),
            "{recipe}, {script}: {output:?}"
        );
        assert_eq!(machine.shell("cat ?.out"), "250\n".repeat(3));
    }
}

#[test]
fn jobs_that_may_have_timeouts_are_not_paused_for_the_budget() {
    for (options, recipe, script) in [
        ("", "./hog 150 0.2", "make -j3 test"),
        ("", "timeout 100 ./hog 150 0.2", "make -j3"),
        ("", "", "for n in 1 2 3; do ./hog 150 0.2 & done; wait"),
        ("--no-pause", "./hog 150 0.2", "make -j3"),
        ("", "./hog 150 0.2", "$TRIPOD-share --no-pause -- make -j3"),
    ] {
        let output = project(recipe).run(options, script);
        assert!(
            output.status.success() && !stderr(&output).contains("slowed"),
            "{recipe}, {script}: {output:?}"
        );
    }
}

#[test]
fn a_paused_job_is_listed_and_continues_when_all_of_tripod_is_killed() {
    let machine = project("exec setsid ./hog 300 3");
    let mut caller = machine.start("", "echo $PPID; make -j2 1.out 2.out; true");
    let watcher: u32 = caller.line().parse().unwrap();
    let job = paused_job(&machine);
    assert!(machine.shell("share ls").contains("job: hog 300 3"));
    send("-STOP", caller.pid());
    send("-KILL", watcher);
    send("-KILL", caller.pid());
    until_state(job, |state| state != Some('T'));
}

#[test]
fn a_job_that_cannot_fit_is_ended_alone_and_its_target_removed() {
    let machine = project("./hog 80 1000 > $@; true");
    machine.set_available(1);
    let Some(mut caller) = machine.start_with_meminfo("", "make 2> /dev/null; echo $?") else {
        return;
    };
    assert_eq!(caller.expect("out_of_memory")["job"]["name"], "hog 80 1000");
    assert_eq!(caller.line(), "2", "make reports the failure");
    assert_eq!(caller.end().signal(), Some(libc::SIGKILL));
    assert!(!has_target(&machine));
}

#[test]
fn a_build_beyond_its_limit_leaves_no_half_written_target() {
    let machine = project("./hog 80 1000 > $@");
    assert_eq!(machine.run("--max-mem 50M", "make").status.signal(), Some(libc::SIGKILL));
    assert!(!has_target(&machine));
}

#[test]
fn a_rebuild_does_not_wait_for_the_memory_of_the_full_build() {
    let machine = project("./hog 200 0.2 > $@");
    assert!(machine.run("", "make 1.out").status.success());
    let _server = machine.hold("--mem 300M");
    assert!(machine.run("--max-wait 0", "make 1.out").status.success());
    assert_eq!(machine.run("--max-wait 0 --no-pause", "make 1.out").status.code(), Some(75));
}

#[test]
fn a_rerun_keeps_to_its_longest_wait_without_a_ledger() {
    let machine = project("");
    let start = |options, script| {
        let mut caller: Caller = machine.start(options, script);
        caller.expect("started");
        caller
    };
    let mut older = start("--mem 10M --no-pause", "read line; exec ./hog 330 1000");
    let mut willing = start("--mem 110M --rerun --max-wait 3s", "exec ./hog 90 1000");
    machine.until(|list| list[0]["used_bytes"].as_u64() > Some(90 * MIB));
    older.type_in("grow");
    willing.skip_to(r#""event":"rerun""#);
    let ledger = machine.bench.ledger();
    // The members create the directory again as long as they can.
    while fs::remove_dir_all(&ledger).and_then(|()| fs::write(&ledger, "")).is_err() {}
    assert_eq!(willing.end().code(), Some(75));
}
