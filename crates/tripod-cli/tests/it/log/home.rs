//! By default, logs are in the user's home, and belong to one working directory.

use std::os::unix::fs::PermissionsExt;

use crate::harness::{TestDir, stdout, within_deadline};

/// Both outputs of a script for bash, without a setting for the place of logs.
fn shell(dir: &TestDir, script: &str) -> String {
    let prelude = r#"exec 2>&1; unset TRIPOD_LOGS; shopt -s dotglob; tripod() { "$PROGRAM" "$@"; }
        run() { tripod map -q "$@" 'echo {} >>ran' ::: a; }"#;
    let mut bash = dir.program("bash");
    bash.args(["-c", &format!("{prelude}\n{script}")]).env("PROGRAM", env!("CARGO_BIN_EXE_tripod"));
    stdout(&within_deadline(move || bash.output().unwrap()))
}

#[test]
fn nothing_stays_in_the_working_directory_and_only_a_failure_keeps_output() {
    let dir = TestDir::new();
    let script = r#"copies() { grep -rl 4243 "$XDG_STATE_HOME"/tripod/runs/*/*/output 2>/dev/null | wc -l; }
        tripod map -q expr {} + 1 ::: 4242; copies; tripod map -q 'expr {} + 1; false' ::: 4242 2>/dev/null; copies
        echo '{"name":"a","command":"true"}' | tripod run -q -; ls -A
        tripod why --run 1 1 | head -n 1; tripod replay 2 >/dev/null && tripod report 3 >/dev/null; echo $?"#;
    assert_eq!(shell(&dir, script), "4243\n0\n4243\n1\n#1 succeeded: expr 4242 + 1\n0\n");
    let mode = dir.home().join("tripod/runs").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0);
}

#[test]
fn the_logs_follow_a_moved_directory_and_are_not_those_of_its_successor() {
    let dir = TestDir::new();
    if dir.path().metadata().unwrap().created().is_err() {
        return tripod_testing::skip("a file system that knows when a directory was created");
    }
    let script = "mkdir a; (cd a; run); mv a b; mkdir a
        for place in b a; do (cd $place; run --resume; cat ran); done";
    insta::assert_snapshot!(shell(&dir, script), @r"
    tripod: resuming run 1: 1 done, 0 failed, 0 left
    a
    tripod: there is no run to resume; starting a new one
    a
    ");
}

#[test]
fn logs_in_the_working_directory_and_under_its_path_alone_are_found() {
    let script = r#"run --logs here; run --resume; tripod map -q true ::: 1
        runs=$(echo "$XDG_STATE_HOME"/tripod/runs/*); mv "$runs" "${runs%-*-*}"; tripod map -q --resume true ::: 1"#;
    insta::assert_snapshot!(shell(&TestDir::new(), script), @r"
    tripod: resuming run 1: 1 done, 0 failed, 0 left
    tripod: resuming run 2: 1 done, 0 failed, 0 left
    ");
}

#[test]
fn without_a_home_a_run_has_no_log_and_cannot_be_resumed() {
    let script = "unset HOME; for XDG_STATE_HOME in '' /dev/null; do
        run; echo $?; run --resume 2>&1 | grep -c -e --no-log; done; ls -A; xargs <ran";
    assert_eq!(shell(&TestDir::new(), script), "0\n1\n0\n1\nran\na a\n");
}
