//! The daemons and servers that the commands of `map` and `run` leave behind.
//!
//! `cargo xtask verify real-programs` has real ones, such as those of gpg, git and ssh.

use tripod_os::process::kill_at_exit;
use tripod_testing::{is_installed, skip};

use crate::harness::lacks_linux;

/// `./serve NAME` starts a daemon at the socket `NAME`, and fails if that is taken. `./ask NAME`
/// fails unless it answers.
const SETUP: &str = r#"
cat > serve <<'END'
#!/usr/bin/env python3
import os, signal, socket, sys, threading
def note(text):
    with open('log', 'a') as log:
        print(text, file=log)
def stop(*_):
    os.remove(path); note('stopped'); os._exit(0)
def echo(client):
    while client.recv(1):
        print('asked', file=sys.stderr, flush=True); client.send(b'!')
path = sys.argv[1]
listener = socket.socket(socket.AF_UNIX); listener.bind(path); listener.listen()
port = socket.create_server(('127.0.0.1', 0)) if 'port' in path else None
signal.signal(signal.SIGTERM, signal.SIG_DFL if 'abrupt' in path else stop); note('started')
ready, is_ready = os.pipe()
if os.fork():
    os.read(ready, 1); os._exit(0)
if sys.argv[2:] != ['plain']:
    os.setsid()
    for stream in range(3):
        os.dup2(os.open('/dev/null', os.O_RDWR), stream)
os.write(is_ready, b'!'); os.close(ready); os.close(is_ready)
while True:
    threading.Thread(target=echo, args=[listener.accept()[0]]).start()
END
cat > ask <<'END'
#!/usr/bin/env python3
import os, socket, sys
server = socket.socket(socket.AF_UNIX); server.connect(sys.argv[1])
for step in sys.argv[2:] + [':']:
    server.send(b'?'); assert server.recv(1) == b'!'; os.system(step)
END
sed -i "1c#!$(python3 -c 'import sys; print(sys.executable)')" serve ask; chmod +x serve ask
echo 'until eval "$1"; do sleep 0.01; done' > once; echo 'sh once "grep -qs is_final .tripod/runs/1/events.jsonl"' > after-first
echo "sh once 'test \$(grep -c is_final .tripod/runs/1/events.jsonl) -ge 2'" > after-second
t() { rm -rf log .tripod; timeout 100 tripod "$@" > /dev/null 2> err; echo $? $(cat log); cat err >&2; }
"#;

#[track_caller]
fn check(script: &str, expected: &str) {
    if !lacks_linux() && is_installed("python3") {
        crate::fleet::check(None, &format!("{SETUP}\n{script}"), expected);
    }
}

#[test]
fn a_server_stays_for_the_other_commands_even_between_their_connections() {
    let script = r#"
        for kind in daemon plain; do
            rm -f here; t map -j2 "case {} in
                1) ./serve socket $kind; sh once 'test -e here';;
                2) : > here; sh after-first; ./ask socket;;
                *) ./ask socket; esac" ::: 1 2 3 4 5 6
            grep -c background err
        done; :"#;
    check(script, &"0 started stopped\n0\n".repeat(2));
}

#[test]
fn a_connected_task_keeps_a_server_however_the_task_that_started_it_ends() {
    let script = r#"
        for end in 'true' 'false' 'sleep 1000'; do
            rm -f here; cat > tasks.toml <<END
task.owner = { command = "./serve socket; sh once 'test -e here'; $end", may_fail = true, timeout = "8s" }
task.user.command = "sh once 'test -e log'; ./ask socket ': > here; sh after-first'"
END
            t run -j2 owner user
        done"#;
    check(script, &"0 started stopped\n".repeat(3));
}

/// `sh logger PIPE NAME` leaves a daemon that slowly copies the lines of `PIPE` to `log`.
const LOGGER: &str = r#"
    cat > logger <<'END'
[ -p $1 ] || mkfifo $1
setsid sh -c ': > up; while read line; do i=0; while [ $((i += 1)) -lt 20000 ]; do :; done; echo $0$line; done' "$2" <> $1 >> log 2>&- &
sh once 'test -e up'; rm up
END
"#;

#[test]
fn a_daemon_stays_for_a_command_that_writes_to_its_named_pipe_and_gets_all_lines() {
    let script = r#"
        t map -j2 "case {} in
            1) sh logger pipe; sh once 'test -e here';;
            2) sh once 'test -p pipe'; { : > here; sh after-first; echo 2; } > pipe;;
            3) sh after-second; seq 3 9 1<> pipe; esac" ::: 1 2 3
        grep -c 'start it before the run' err"#;
    check(&format!("{LOGGER}{script}"), "0 2 3 4 5 6 7 8 9\n1\n");
}

/// `stay 'HANDLER'` leaves a daemon that runs `HANDLER` for each `$line`, and sends it three lines.
const SLOW_READER: &str = r#"
    mkfifo pipe
    stay() {
        echo ": > up; while read line; do $1; done" > daemon; rm -f up here
        t map -j2 "case {} in
            1) setsid sh daemon <> pipe >> log 2>&- & sh once 'test -e here';;
            2) sh once 'test -e up'; { : > here; sh after-first; seq 3; } 1<> pipe; esac" ::: 1 2
    }
"#;

#[test]
fn a_daemon_that_sleeps_over_its_last_line_may_finish_that_line() {
    if !kill_at_exit::is_possible() {
        return skip("kernel support for /proc/PID/syscall");
    }
    let script = r#"
        stay 'sleep 0.3; echo $line'
        grep -c 'perhaps before' err; :"#;
    check(&format!("{SLOW_READER}{script}"), "0 1 2 3\n0\n");
}

#[test]
fn the_wait_for_a_daemon_that_never_finishes_its_input_has_a_reason_and_an_end() {
    let script = r#"
        stay 'echo $line; [ $line != 3 ] || sleep 1000'
        grep -c 'waiting up to 10 s for `sh`' err; grep -c 'stopped `sh` after 10 s' err"#;
    check(&format!("{SLOW_READER}{script}"), "0 1 2 3\n1\n1\n");
}

#[test]
fn an_unused_daemon_leaves_its_named_pipe_to_the_daemon_of_a_running_command() {
    let script = r#"
        t map -j2 "case {} in
            1) sh logger pipe first;;
            2) sh after-first; sh logger pipe second; seq 3 > pipe; sh once 'grep -qs 3 log'; esac" ::: 1 2
        grep -c 'start it before the run' err"#;
    check(&format!("{LOGGER}{script}"), "0 second1 second2 second3\n1\n");
}

#[test]
fn each_command_can_start_a_server_at_a_fixed_address() {
    let script = r#"
        for kind in daemon plain; do
            for jobs in 1 3; do
                t map -j$jobs "./serve socket{%} $kind && ./ask socket{%}; echo \$? >> codes; : {}" ::: $(seq 9) | cut -c1
                echo $(sort log | uniq -c) $(sort -u codes) $(grep -c 'left in the background' err)
            done
        done"#;
    check(script, &"0\n9 started 9 stopped 0 1\n".repeat(4));
}

#[test]
fn daemons_of_several_projects_stay_for_their_users_and_not_for_the_next_command() {
    // The third command uses the first one's daemon after the second has left another. The first
    // may even fail.
    let script = r#"
        for end in true false; do
            rm -f here; t map -j3 "case {} in
                1) ./serve one; sh once 'test -e here -a -e two'; $end;;
                2) ./serve two; sh after-first;;
                3) : > here; sh after-second; test -S one || echo lost >> log; false;;
                4) ./serve one; esac" ::: 1 2 3 4
        done"#;
    check(script, &"1 started started stopped stopped started stopped\n".repeat(2));
}

#[test]
fn commands_without_a_server_do_not_keep_a_port_from_the_next_command() {
    // The first command runs until the third has had the port.
    let script = r#"
        for kind in plain daemon; do
            rm -f done; t map -j2 "case {} in 1) sh once 'test -e done';; *) ./serve port $kind; [ {} = 2 ] || : > done; esac" ::: 1 2 3
        done"#;
    check(script, &"0 started stopped started stopped\n".repeat(2));
}

#[test]
fn commands_are_paused_only_for_the_abrupt_end_of_a_daemon_that_they_might_share() {
    let script = r#"
        cat > peer <<'END'
trap 'was_paused=1' CONT; : > here; sh after-first; [ -z $was_paused ] || echo paused >> log
END
        for case in 'abrupt-port :' 'port :' 'abrupt-port ./serve'; do
            set -- $case; rm -f here *port*; t map -j2 "case {} in
                1) ./serve $1; sh once 'test -e here';;
                2) $2 $1-2; sh peer; esac" ::: 1 2
        done"#;
    check(script, "0 started paused\n0 started stopped\n0 started started\n");
}

#[test]
fn a_command_without_a_server_does_not_keep_a_socket_from_the_next_command() {
    let script = r#"
        echo './serve socket$((PARALLEL_JOBSLOT + 70))' > by-variable
        for start in './serve socket' 'sh by-variable'; do
            rm -f here; t map -j2 "case {} in
                1) $start; sh once 'test -e here';;
                2) : > here; sh after-first;;
                3) $start && : > done;;
                4) sh once 'test -e done -o -e failed'; esac || { : > failed; false; }" ::: 1 2 3 4 | cut -c1
            rm -f done
        done"#;
    check(script, "0\n0\n");
}

#[test]
fn a_server_in_the_background_of_a_command_makes_way_for_that_of_a_running_command() {
    let script = r#"
        t map -j2 "case {} in 1) sh once 'test -e here';; 2) : > here; sh after-first; esac; ./serve socket plain & wait \$!" ::: 1 2"#;
    check(script, "0 started stopped started stopped\n");
}

#[test]
#[ignore = "slow"]
fn a_command_that_waits_for_later_ones_holds_them_up_only_once() {
    let script = r#"
        t map -j2 "case {} in 1) sh once 'test -e done4';; *) ./serve socket{}; : > done{}; esac" ::: 1 2 3 4 | cut -c1
        grep -c 'wait up to 10 s' err"#;
    check(script, "0\n1\n");
}

#[test]
fn an_unrelated_task_does_not_keep_a_server_from_the_next_task() {
    let script = r#"
        cat > tasks.toml <<'END'
task.first.command = "./serve socket"
task.second = { command = "./serve socket; : > done", after = ["first"] }
task.other.command = "sh once 'test -e done'"
END
        t run -j2 other second"#;
    check(script, "0 started stopped started stopped\n");
}

#[test]
fn a_server_that_has_inherited_a_lock_makes_way_for_the_command_that_wants_it() {
    let script = "t map -j2 'flock lock ./serve socket; : {}' ::: a b";
    check(script, "0 started stopped started stopped\n");
}

#[test]
fn a_leftover_may_finish_its_work_and_then_clean_up() {
    let script = r#"
        cat > upkeep <<'END'
trap 'echo stopped >> log; exit' TERM; : > up
while kill -0 $1; do :; done; for ((i = 0; i < 100000; i++)); do :; done; echo worked >> log
sleep 1000 & wait
END
        for start in setsid ''; do
            rm -f up; t map "$start"' bash upkeep $$ 2>&- & sh once "test -e up"; : {}' ::: a
        done"#;
    check(script, &"0 worked stopped\n".repeat(2));
}

#[test]
fn a_leftover_works_while_any_of_its_threads_or_children_does() {
    let script = r#"
        cat > threads <<'END'
import threading
def work():
    open('up', 'w').close(); sum(range(30_000_000)); print('worked', file=open('log', 'a'))
threading.Thread(target=work).start()
END
        echo ': > up; for ((i = 0; i < 300; i++)); do /bin/true; done; echo worked >> log' > children
        for work in 'python3 threads' 'bash children'; do
            rm -f up; t map "setsid $work"' & sh once "test -e up"; : {}' ::: a
        done"#;
    check(script, &"0 worked\n".repeat(2));
}

#[test]
#[ignore = "slow"]
fn a_run_waits_only_once_for_a_leftover_that_never_ends_and_no_timeout_counts_that() {
    let script = r#"tripod map -j1 --timeout 8s --json 'yes > /dev/null & : {}' ::: a b 2> err | jq -c 'select(.number) | [.outcome, .wall_ms > 8000]'
        grep -c 'waiting for `yes`' err"#;
    if is_installed("jq") {
        check(script, "[\"succeeded\",true]\n[\"succeeded\",false]\n1\n");
    }
}
