//! Which processes Tripod kills at its end and after a crash, and which it leaves alone.

use std::path::Path;

use crate::harness::{Bench, lacks_linux, stderr, stdout};

/// `sh hold NAME` is a command that keeps the lock NAME and writes its process ID to `fifo`. `state NAME` asks the kernel
/// about that lock. `crash` waits for such a command, and kills both processes of the last job at once.
const PRELUDE: &str = r#"
    exec 8<> fifo
    echo 'exec 9> $1; flock -n 9 || exit; echo $$ > fifo; exec sleep 100' > hold
    state() { flock -n $1 echo $1 ended || echo $1 lives; }
    crash() {
        read <&8; runner=$(pgrep -P $!); kill -STOP $! $runner; kill -KILL $runner $!; wait $!
        while [[ $(ps -o state= -p $runner) == [^Z] ]]; do :; done
    }
"#;

#[track_caller]
fn check(script: &str, expected: &str) {
    let bench = Bench::new();
    bench.fifo();
    let programs = Path::new(env!("CARGO_BIN_EXE_tripod")).parent().unwrap();
    let mut bash = bench.program("timeout");
    bash.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    let output = bash.args(["90", "bash", "-c", &format!("{PRELUDE}{script}")]).output().unwrap();
    assert_eq!(stdout(&output), expected, "{script}\n{}", stderr(&output));
}

#[test]
fn a_process_substitution_gets_all_output() {
    let script = r#"
        echo 'task.a.command = "seq 100000"' > tasks.toml
        tripod map -q seq ::: 100000 > >(sort | wc -l)
        tripod run -q a > >(sort | wc -l); :"#;
    check(script, "100000\n100000\n");
}

#[test]
fn inherited_children_and_their_daemons_outlive_a_run() {
    let script = "
        mkfifo go
        ({ : < go; (sh hold daemon &); exec sh hold child; } & exec tripod map env -i sh hold ::: command) &
        read <&8; : > go; read one <&8; read other <&8; kill $!; wait $!
        state command; state child; state daemon; kill $one $other";
    check(script, "command ended\nchild lives\ndaemon lives\n");
}

#[test]
fn a_killed_runner_process_takes_its_commands_along_but_no_inherited_child() {
    let script = "
        (sh hold child & read <&8; echo $! > helper; exec tripod VERB) &
        until [ -s helper ]; do :; done; read <&8
        kill -KILL $(pgrep -P $! | grep -vxf helper); wait $!
        state command; state child; kill $(< helper)";
    let verbs =
        ["map env -i sh hold ::: command", "share -- sh -c 'env -i sh hold command & wait'"];
    for verb in &verbs[..if lacks_linux() { 1 } else { 2 }] {
        check(&script.replace("VERB", verb), "command ended\nchild lives\n");
    }
}

#[test]
fn a_new_run_kills_the_commands_of_a_killed_run_but_not_those_of_a_live_one() {
    let script = "
        tripod map sh hold ::: live & live=$!; read <&8
        tripod map sh hold ::: left & crash
        tripod map -q flock -n left echo ::: alone 2>&1; state live; kill $live";
    check(script, "tripod: killed 1 process that an earlier run has left\nalone\nlive lives\n");
}

#[test]
fn a_check_of_readiness_is_killed_with_the_commands() {
    let script = r#"
        echo 'task.db = { command = "sleep 100", service = true, ready = "sh hold check" }' > tasks.toml
        tripod run db & crash
        tripod map true ::: a; state check"#;
    check(script, "check ended\n");
}

#[test]
fn a_run_spares_the_leftover_in_which_it_was_started() {
    // As in one of two windows of a tmux server that a command has started.
    let script = "
        tripod map sh hold ::: left & crash
        export -f state
        TRIPOD_TASK=$runner-2-1 bash -c 'sh hold window & read <&8; tripod map -q echo ::: ran; state window; kill $!'
        state left";
    check(script, "ran\nwindow lives\nleft ended\n");
}

#[test]
fn a_daemon_of_xargs_is_not_taken_for_the_leftover_of_a_run_with_the_same_process_id() {
    let script = "
        tripod map true ::: a
        tripod xargs sh -c 'echo $PPID > .tripod/runs/1/lock; sh hold daemon &'; read daemon <&8
        tripod map --resume true ::: a; state daemon; kill $daemon";
    check(script, "daemon lives\n");
}
