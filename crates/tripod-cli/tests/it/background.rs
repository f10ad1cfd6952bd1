//! The processes that a command starts in the background are left alone, as under xargs.

/// `./later NAME` waits for the file `go`, and then prints NAME and creates that file.
const SETUP: &str = r#"
printf '#!/bin/sh\necho $$ > $1.pid\nfor _ in $(seq 3000); do [ -e go ] && break; sleep 0.02; done\necho $1 && : > $1\n' > later
chmod +x later
is_gone() { ! ps -o stat= -p $(cat $1.pid) | grep -qv Z; }
"#;

#[track_caller]
fn check(script: &str, expected: &str) {
    if tripod_testing::is_installed("setsid") && tripod_testing::is_installed("ps") {
        crate::fleet::check(None, &format!("{SETUP}\n{script}"), expected);
    }
}

#[test]
fn background_processes_outlive_their_command_and_the_run() {
    let script = r#"
        for on in '' '--on exec:env'; do
            tripod map -q -j 1 $on './later {} > /dev/null 2>&1 & setsid env -i ./later {}2 > /dev/null 2>&1 &' ::: a b
            : > go; await '[ -e a -a -e a2 -a -e b -a -e b2 ]'; rm go a a2 b b2; echo done
        done"#;
    check(script, "done\ndone\n");
}

#[test]
fn a_command_waits_with_a_reason_for_a_process_that_holds_its_output() {
    let script = r#"
        start tripod map -q './later {} &' ::: a > out 2> err
        await 'grep -q "waiting for a background process" err'; : > go; wait $client; echo $? $(< out)"#;
    check(script, "0 a\n");
}

#[test]
fn a_daemon_can_still_print_after_the_run() {
    let script = r#"
        tripod map -q 'setsid ./later {} &' ::: a > out; tripod map -q --json 'setsid ./later {} &' ::: b > json 2> err
        : > go; await '[ -e a -a -e b -a -s out -a -s err ]'; cat out err; grep -cx b json; :"#;
    check(script, "a\nb\n0\n");
}

#[test]
fn a_stop_ends_the_whole_command_but_spares_what_earlier_commands_have_left() {
    let script = r#"
        start tripod map -q -j 1 'setsid ./later {} > /dev/null 2>&1 & [ {} = a ] || ./later c &' ::: a b
        await '[ -s a.pid -a -s b.pid -a -s c.pid ]'; kill $client; wait $client
        is_gone b && is_gone c && : > go && await '[ -e a ]' && echo spared"#;
    check(script, "spared\n");
}

#[test]
fn a_resumed_run_spares_what_an_orderly_run_has_left() {
    let script = r#"
        run() { tripod map -q --resume 'setsid ./later {} > /dev/null 2>&1 &' ::: "$@" 2> /dev/null; }
        run a; run a b; : > go; await '[ -e a -a -e b ]'; echo spared"#;
    check(script, "spared\n");
}

#[test]
fn a_stop_and_a_restart_of_the_server_spare_what_its_tasks_have_left() {
    let script = r#"
        export XDG_RUNTIME_DIR=$(mktemp -d)
        for name in a b; do
            start tripod serve data --listen 127.0.0.1:0 2> /dev/null
            tripod add --wait -- "setsid ./later $name > /dev/null 2>&1 &" > /dev/null 2>&1
            kill $client; wait $client
        done
        rm -r $XDG_RUNTIME_DIR; : > go; await '[ -e a -a -e b ]'; echo spared"#;
    check(script, "spared\n");
}

#[test]
fn a_timeout_ends_the_wait_for_a_background_process() {
    check("tripod map -q --timeout 1s 'sleep 1000 & : {}' ::: a 2>&1 | grep -c 'timed out'", "1\n");
}
