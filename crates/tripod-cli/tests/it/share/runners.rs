//! Jobs below test runners and other programs that are no build tools.
//!
//! `bench/builds/suites.py` has real runners, such as ctest and jest.

use std::fs;
use std::os::unix::process::ExitStatusExt;

use tripod_testing::is_installed;

use super::Machine;
use super::builds::{has_target, kill_of_job, project};
use crate::harness::{lacks_linux, stderr};

/// A project with this `recipe`, and a script `name` with this Python `code`.
fn with_runner(recipe: &str, name: &str, code: &str) -> Option<Machine> {
    (!lacks_linux() && is_installed("make") && is_installed("python3")).then(|| {
        let machine = project(recipe);
        let script = format!("import os, select, sys\nfrom subprocess import *\n{code}\n");
        fs::write(machine.dir.path().join(name), script).unwrap();
        machine
    })
}

#[test]
fn the_name_of_what_has_started_a_build_makes_no_difference() {
    let code = "sys.exit(call(['make', '-j3']))";
    let Some(machine) = with_runner("./hog 250 0.2 > $@", "run-tests.py", code) else { return };
    let output = machine.run("", "python3 run-tests.py");
    assert!(output.status.success() && stderr(&output).contains("slowed"), "{output:?}");
}

#[test]
fn a_user_can_ask_for_early_pauses() {
    if !is_installed("make") {
        return;
    }
    for (options, script) in
        [("--pause-early", "make -j3 test"), ("", "$TRIPOD-share --pause-early -- make -j3 test")]
    {
        let output = project("timeout 100 ./hog 250 0.2").run(options, script);
        assert!(output.status.success() && stderr(&output).contains("slowed"), "{output:?}");
    }
}

#[test]
fn at_half_of_the_memory_jobs_take_turns_unless_they_may_time_out_or_work_together() {
    let wait_for = |input, timeout| {
        let start = format!("Popen(['./hog', '200', '0.5'], stdin={input}, stdout=PIPE)");
        format!("for job in [{start} for _ in range(3)]: job.communicate(timeout={timeout})")
    };
    let barrier = "import multiprocessing as m; all = m.Barrier(3)\n\
        def rank(): held = [b'x' * (1 << 20) for _ in range(200)]; all.wait(100)\n\
        for _ in range(3): m.get_context('fork').Process(target=rank).start()";
    for (code, is_slowed) in [
        (wait_for("None", "None"), true),
        (wait_for("None", "100"), false),
        (wait_for("PIPE", "None"), false),
        (barrier.to_owned(), false),
    ] {
        let Some(machine) = with_runner("", "pool.py", &code) else { return };
        machine.set_available(200);
        let Some(mut caller) = machine.start_with_meminfo("", "exec python3 pool.py") else {
            return;
        };
        let events = Vec::from_iter(
            std::iter::repeat_with(|| caller.message()).take_while(|it| !it.is_empty()),
        );
        assert_eq!(
            events.concat().contains(r#""event":"slowed""#),
            is_slowed,
            "{code}: {events:?}"
        );
        assert!(caller.end().success());
    }
}

#[test]
fn a_kill_takes_one_test_and_the_runner_decides_the_result() {
    for (runner_code, script, expected) in [
        (0, "exec python3 tests.py", Some(0)),
        (0, "make 1.out", Some(0)),
        (0, "python3 tests.py; exit 3", None),
        (1, "exec python3 tests.py", None),
        (1, "python3 tests.py; true", None),
    ] {
        let code =
            format!("call(['./hog', '80', '1000']); print('went on'); sys.exit({runner_code})");
        let Some(machine) = with_runner("python3 tests.py; touch $@", "tests.py", &code) else {
            return;
        };
        let Some(mut caller) = kill_of_job(&machine, script) else { return };
        assert_eq!(caller.line(), "went on");
        let status = caller.end();
        let signal = expected.is_none().then_some(libc::SIGKILL);
        assert_eq!((status.code(), status.signal()), (expected, signal), "{runner_code}, {script}");
        assert_eq!(has_target(&machine), script.starts_with("make"));
    }
}
