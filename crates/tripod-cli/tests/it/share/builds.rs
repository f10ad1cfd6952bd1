//! The jobs of one build take turns.

use std::fs;
use std::os::unix::process::ExitStatusExt;

use serde_json::Value;
use tripod_testing::{is_installed, wait_until};

use super::{Caller, MIB, Machine, until_state};
use crate::harness::{hog, lacks_linux, send, stderr};

/// A machine with a Makefile that makes `1.out` to `3.out` by `recipe`, in which `./hog` is a
/// program.
pub(super) fn project(recipe: &str) -> Machine {
    let machine = Machine::new();
    let makefile = format!("SHELL = bash\nall test: 1.out 2.out 3.out\n%.out:\n\t@{recipe}\n");
    fs::write(machine.dir.path().join("Makefile"), makefile).unwrap();
    std::os::unix::fs::symlink(hog(), machine.dir.path().join("hog")).unwrap();
    machine
}

/// Waits until the list shows a paused job, and returns its process.
pub(super) fn paused_job(machine: &Machine) -> u64 {
    let list = machine.until(|list| list.len() > 1 && list[1]["paused_jobs"][0].is_object());
    list[1]["paused_jobs"][0]["pid"].as_u64().unwrap()
}

pub(super) fn has_target(machine: &Machine) -> bool {
    machine.dir.path().join("1.out").exists()
}

#[test]
fn a_build_that_does_not_fit_is_slowed_and_says_so() {
    if !is_installed("make") {
        return;
    }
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
        let ended: Value = serde_json::from_str(&machine.shell("share ls --ended --json")).unwrap();
        let peak_bytes = ended["memory_peak_bytes"].as_u64().unwrap();
        assert!((250 * MIB..500 * MIB).contains(&peak_bytes), "{recipe}, {script}: {ended}");
    }
}

#[test]
fn jobs_that_may_have_timeouts_are_not_paused_for_the_budget() {
    if !is_installed("make") {
        return;
    }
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
fn the_log_says_why_a_job_is_paused_and_continued() {
    if !is_installed("make") {
        return;
    }
    let log = project("./hog 250 0.2 > $@").shell("TRIPOD_LOG=debug share -- make -j2 1.out 2.out");
    for change in ["paused `hog 250 0.2`", "continued `hog 250 0.2`"] {
        assert!(log.lines().any(|line| line.contains(change) && line.contains("because")), "{log}");
    }
}

#[test]
fn a_program_under_a_debugger_gets_no_signal() {
    if lacks_linux() || !is_installed("make") || !is_installed("gdb") {
        return;
    }
    let debugged = "gdb -nx -batch -ex run --args ./hog 250 0.2";
    let machine = project(&format!("{debugged} > $@"));
    for script in [
        "share -- make -j2 1.out 2.out".to_owned(),
        format!("$TRIPOD map --rerun -j2 '{debugged} > {{}}.out' ::: 1 2"),
    ] {
        machine.shell(&format!("rm -f ?.out; {script}"));
        assert_eq!(machine.shell("cat ?.out | grep -x 250 || :"), "250\n250\n", "{script}");
    }
}

#[test]
fn a_paused_job_is_listed_and_continues_when_all_of_tripod_is_killed() {
    if !is_installed("make") {
        return;
    }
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

/// Starts `script` on a machine whose memory is full, and waits until Tripod has killed the job
/// `hog 80 1000`.
pub(super) fn kill_of_job(machine: &Machine, script: &str) -> Option<Caller> {
    machine.set_available(1);
    let mut caller = machine.start_with_meminfo("", script)?;
    assert_eq!(caller.expect("out_of_memory")["job"]["name"], "hog 80 1000");
    Some(caller)
}

#[test]
fn a_job_that_cannot_fit_is_ended_alone_and_its_recipe_fails_without_a_target() {
    if !is_installed("make") || !is_installed("python3") {
        return;
    }
    for recipe in [
        "./hog 80 1000 > $@; true",
        "./hog 80 1000; echo partial > $@",
        "echo partial > $@; ./hog 80 1000; true",
        "echo 1000 | xargs ./hog 80; echo partial > $@",
        "./hog 80 1000 > $@; exec python3 -c 'import os, threading; threading.Thread(target=os._exit, args=[0]).start()'",
    ] {
        let machine = project(recipe);
        let Some(mut caller) = kill_of_job(&machine, "make 2> /dev/null; echo $?") else { return };
        assert_eq!(caller.line(), "2", "make reports the failure of {recipe}");
        assert_eq!(caller.end().signal(), Some(libc::SIGKILL));
        assert!(!has_target(&machine), "{recipe} has left its target");
    }
}

#[test]
fn xargs_goes_on_with_its_other_items_after_a_kill() {
    let machine = project("");
    let script =
        "printf '%s\\n' '80 1000' '0 0' | xargs -L1 sh -c './hog $0 $1 || exit 1' 2> /dev/null";
    let Some(mut caller) = kill_of_job(&machine, script) else { return };
    assert_eq!(caller.line(), "0");
    assert_eq!(caller.end().signal(), Some(libc::SIGKILL));
}

#[test]
fn the_recipe_of_a_killed_job_cleans_up_even_after_a_pause() {
    if !is_installed("make") {
        return;
    }
    for recipe in [
        "trap 'rm lock' EXIT; touch lock; ./hog 80 1000 > $@; true",
        "touch lock; ./hog 80 1000 > $@ || { rm lock; exit 1; }",
        "touch lock; ./hog 80 1000 > $@; (kill -STOP $$$$; kill -CONT $$$$); rm lock",
    ] {
        let machine = project(recipe);
        let Some(mut caller) = kill_of_job(&machine, "make 2> /dev/null") else { return };
        assert_eq!(caller.end().signal(), Some(libc::SIGKILL));
        assert!(!has_target(&machine) && !machine.dir.path().join("lock").exists(), "{recipe}");
    }
}

#[test]
fn make_writes_no_target_from_the_output_of_a_killed_shell_function() {
    if !is_installed("make") {
        return;
    }
    let machine = project("echo '$(shell ./hog 80 1000)' > $@");
    machine.set_available(1);
    let Some(mut caller) = machine.start_with_meminfo("", "make 2> /dev/null") else { return };
    assert_eq!(caller.end().signal(), Some(libc::SIGKILL));
    assert!(!has_target(&machine));
}

#[test]
fn a_recipe_that_waits_for_ever_for_its_killed_job_is_ended_too() {
    if !is_installed("make") {
        return;
    }
    let machine = project("mkfifo pipe; (./hog 80 1000 && echo > pipe) & cat pipe > $@");
    let Some(mut caller) = kill_of_job(&machine, "make 2> /dev/null") else { return };
    caller.expect("out_of_memory");
    assert_eq!(caller.end().signal(), Some(libc::SIGKILL));
    assert!(!has_target(&machine));
}

#[test]
fn a_build_beyond_its_limit_leaves_no_half_written_target() {
    if !is_installed("make") {
        return;
    }
    let machine = project("./hog 80 1000 > $@");
    assert_eq!(machine.run("--max-mem 50M", "make").status.signal(), Some(libc::SIGKILL));
    assert!(!has_target(&machine));
}

#[test]
fn a_build_tool_starts_no_more_jobs_while_four_wait() {
    if !is_installed("make") {
        return;
    }
    let machine = project("exec ./hog 300 1000");
    let mut caller = machine.start("-j 40", "echo $$; exec make -j40 $(seq -f %g.out 40)");
    let make = caller.line().parse().unwrap();
    until_state(make, |state| state == Some('T'));
    send("-TERM", caller.pid());
    assert_eq!(caller.end().signal(), Some(libc::SIGTERM), "the stopped tool still obeys signals");
}

#[test]
fn a_rebuild_does_not_wait_for_the_memory_of_the_full_build() {
    if !is_installed("make") {
        return;
    }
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
    let ledger = machine.dir.ledger();
    // The members create the directory again as long as they can.
    wait_until(|| fs::remove_dir_all(&ledger).and_then(|()| fs::write(&ledger, "")).is_ok());
    assert_eq!(willing.end().code(), Some(75));
}

#[test]
fn a_build_that_may_run_again_continues_after_the_kill_of_a_job() {
    if !is_installed("make") {
        return;
    }
    let first = "[ $@ = 2.out -o -e once ] || { touch once; sleep 0.5; ./hog 80 1000 || exit; }";
    let machine = project(&format!("{first}; ./hog 20 3 > /dev/null; echo $@ | tee -a made > $@"));
    machine.set_available(1);
    let script = "make -j2 2.out 1.out 2> /dev/null";
    let Some(mut caller) = machine.start_with_meminfo("--rerun --no-pause", script) else { return };
    caller.expect("out_of_memory");
    machine.set_available(1000);
    caller.expect("rerun");
    assert!(caller.end().success());
    assert_eq!(machine.shell("cat made"), "2.out\n1.out\n");
}

#[test]
fn a_build_that_runs_again_fails_if_its_tool_takes_a_half_written_target_for_finished() {
    if !is_installed("make") {
        return;
    }
    let machine = project("mkdir $@; ./hog $(if $(filter 1,$*),80 1000,10 3) > $@/part");
    machine.set_available(1);
    let script = "make -j2 2.out 1.out > /dev/null 2>&1";
    let Some(mut caller) = machine.start_with_meminfo("--rerun --no-pause", script) else { return };
    assert_eq!(caller.expect("out_of_memory")["job"]["name"], "hog 80 1000");
    machine.set_available(1000);
    caller.expect("rerun");
    assert_eq!(caller.end().signal(), Some(9));
}

#[test]
fn a_job_that_does_not_fit_alone_does_not_run_again() {
    let machine = project("./hog 80 1000");
    machine.set_available(1);
    let script = "echo >> runs; make 1.out 2> /dev/null";
    let caller = is_installed("make").then(|| machine.start_with_meminfo("--rerun", script));
    let Some(mut caller) = caller.flatten() else { return };
    assert_eq!(caller.end().signal(), Some(9));
    assert_eq!(machine.shell("cat runs"), "\n");
}

#[test]
fn a_project_in_another_folder_knows_the_sizes_of_its_jobs() {
    if !is_installed("make") {
        return;
    }
    let machine = project("./hog 250 0.2$* > $@");
    let log = machine.shell(
        "mkdir copy; cp -a Makefile hog copy; share -q -- make -j3
        cd copy; TRIPOD_LOG=debug share -- make -j3",
    );
    let is_foreseen = |line: &str| line.contains("paused") && line.contains("expected to need 25");
    assert!(log.lines().any(is_foreseen), "{log}");
}
