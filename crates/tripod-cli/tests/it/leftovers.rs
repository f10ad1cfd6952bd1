//! Which processes Tripod kills at its end and after a crash, and which it leaves alone.

use std::path::Path;

use tripod_testing::is_installed;

use crate::harness::{TestDir, lacks_linux, stderr, stdout};

/// `sh hold NAME` is a command that keeps the lock NAME and writes its process ID to `fifo`.
/// `state NAME` asks the kernel about that lock. `crash` waits for such a command, and kills both
/// processes of the last job at once.
const PRELUDE: &str = r#"
    exec 8<> fifo
    echo 'exec 9> $1; flock -n 9 || exit; echo $$ > fifo; exec sleep 100' > hold
    state() { flock -n $1 echo $1 ended || echo $1 lives; }
    crash() {
        read <&8; runner=$(pgrep -P $!); kill -STOP $! $runner; kill -KILL $runner $!; wait $!
        while [[ $(ps -o state= -p $runner) == [^Z] ]]; do sleep 0.01; done
    }
"#;

#[track_caller]
fn check(script: &str, expected: &str) {
    if !is_installed("pgrep") {
        return;
    }
    let dir = TestDir::new();
    dir.fifo();
    let programs = Path::new(env!("CARGO_BIN_EXE_tripod")).parent().unwrap();
    let mut bash = dir.program("timeout");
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
        until [ -s helper ]; do sleep 0.01; done; read <&8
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

#[test]
fn a_leftover_is_killed_if_another_run_has_its_process_id_by_now() {
    if lacks_linux() {
        return;
    }
    // A test cannot choose a process ID. So the older process takes its marker afterwards, and the
    // lock is rewritten.
    let script = r#"
        mkfifo id; tripod map sh hold ::: first & crash; kill $REPLY
        (read id < id; TRIPOD_TASK=$id-1-1 exec sh hold left) &
        tick() { cut -d' ' -f22 /proc/$1/stat; }
        while (( $(tick self) == $(tick $!) )); do sleep 0.01; done
        tripod map --no-log sh hold ::: live & read <&8
        pgrep -P $! > id; read left <&8; sed -i "1c$(pgrep -P $!)" .tripod/runs/1/lock
        tripod map FLAG sh hold < /dev/null; state left; state live; kill $! $left"#;
    for flag in ["", "--resume"] {
        check(&script.replace("FLAG", flag), "left ended\nlive lives\n");
    }
}

#[test]
fn the_commands_of_nested_runs_are_killed_after_all_processes_of_tripod() {
    let script = r#"
        echo 'tripod map --no-log tripod xargs sh hold ::: left' > inner
        tripod map sh ::: inner & read left <&8
        all=$(pid=$left; while (( pid != $! )); do pid=$(ps -o ppid= -p $((pid))); echo $pid; done)
        kill -STOP $all; kill -KILL $all; wait $!
        for pid in $all; do while [[ $(ps -o state= -p $pid) == [^Z] ]]; do sleep 0.01; done; done
        state left; tripod map true ::: a; state left; kill $left"#;
    check(script, "left lives\nleft ended\n");
}

#[test]
fn runs_that_are_resumed_at_the_same_moment_run_a_command_once() {
    let script = r#"
        echo 'task.a.command = "echo a >> ran"' > tasks.toml
        for _ in 1 2 3 4; do tripod VERB & done; wait; cat ran"#;
    let map = |flags| format!("map --resume {flags} 'echo {{}} >> ran' ::: a");
    for verb in [&map(""), &map("--joblog jobs"), &map("--logs home"), "run --resume a"] {
        check(&script.replace("VERB", verb), "a\n");
    }
}

#[test]
fn a_run_with_nothing_to_resume_holds_up_no_other_command() {
    let script = "
        tripod map --resume --joblog one sh hold ::: first & read <&8
        flock -n .tripod/runs tripod map --resume --joblog other echo ::: ran; state first; kill $!";
    // `flock` shows that the first run has released the directory, and then acts as one that is
    // stuck at its start.
    check(script, "ran\nfirst lives\n");
}

#[test]
fn a_command_does_not_wait_for_its_own_run() {
    let script = "
        echo 'tripod map --resume sh ::: other 2>&1 | head -1' > inner
        tripod map sh ::: inner | grep -o 'cannot resume.*commands'";
    check(script, "cannot resume the run in .tripod/runs/1 from one of its own commands\n");
}
