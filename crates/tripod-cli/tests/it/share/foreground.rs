//! Nobody notices `tripod` but by the word in front.

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::Command;

use tripod_testing::is_installed;

use super::{Caller, Machine, finish, until_state};
use crate::harness::{assert_shell_session, kill, run_on, send, stderr, stdout};
use crate::terminal::Terminal;

#[test]
fn streams_environment_and_exit_code_are_the_commands() {
    let machine = Machine::new();
    let mut command = machine.command("", "cat; echo \"$WORD\" \"$1\"; echo oops >&2; exit 7");
    command.args(["sh", "--mem $(x)"]).env("WORD", "kept");
    let output = run_on(command, b"\xff\0in\n");
    assert_eq!(output.stdout, b"\xff\0in\nkept --mem $(x)\n");
    assert_eq!((stderr(&output).as_str(), output.status.code()), ("oops\n", Some(7)));
    machine.assert_nothing_is_left();
}

#[test]
fn the_command_has_the_callers_signal_mask_and_descriptors() {
    let machine = Machine::new();
    let script = "grep -E 'SigBlk|SigIgn' /proc/self/status; ls /proc/self/fd";
    let mut bare = Command::new("sh");
    crate::harness::heed_signals(bare.args(["-c", script]));
    assert_eq!(stdout(&machine.run("", script)), stdout(&finish(bare)));
}

#[test]
fn ignored_signals_and_closed_streams_stay_so() {
    let script = "show() { (trap '' PIPE CHLD; exec \"$@\" grep SigIgn /proc/self/status); \"$@\" ls /proc/self/fd <&- 2>&-; }";
    let machine = Machine::new();
    let alone = machine.shell(&format!("{script}; show"));
    for enabled in [true, false] {
        let shared = format!("{script}; TRIPOD_SHARE_ENABLED={enabled} show $TRIPOD-share --");
        assert_eq!(machine.shell(&shared), alone);
    }
}

#[test]
fn a_pipe_that_the_command_closes_is_closed() {
    let script = "mkfifo closed; $TRIPOD-share -- sh -c 'exec 7>&-; cat closed' 7>&1 >&2 | { cat; echo seen > closed; }";
    assert_eq!(Machine::new().shell(script), "seen\n");
}

#[test]
fn a_script_that_names_no_interpreter_runs_in_the_shell() {
    assert_shell_session!(|script| Machine::new().shell(script), @r#"
    $ echo 'echo "$1"' > script
    $ chmod +x script
    $ $TRIPOD-share -- ./script 'a b'
    a b
    $ $TRIPOD-share -- $TRIPOD-share -- ./script nested
    nested
    "#);
}

#[test]
fn locks_on_inherited_files_last_as_long_as_they_do_alone() {
    if !is_installed("python3") {
        return;
    }
    assert_shell_session!(|script| Machine::new().shell(script), @r#"
    # A command that closes the file releases the lock that its caller has taken with flock(2).
    $ (exec 9> a; flock 9; exec $TRIPOD-share -- sh -c 'exec 9>&-; flock -w 60 a echo free')
    free

    # A lock of fcntl(2) outlasts the start of the command, which therefore cannot take it.
    $ lock="import fcntl, os, sys; file = open('b', 'w'); fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)"
    $ then_exec="os.set_inheritable(file.fileno(), True); os.execv(sys.argv[1], sys.argv[1:])"
    $ python3 -c "$lock; $then_exec" $TRIPOD-share -- python3 -c "$lock" 2>&1 | grep -o BlockingIOError
    BlockingIOError
    "#);
}

#[test]
fn a_command_that_cannot_start_has_the_exit_code_of_a_shell() {
    let machine = Machine::new();
    for (program, code) in [("no-such-program", 127), ("/", 126)] {
        let output = machine.dir.tripod("share").arg(program).output().unwrap();
        assert_eq!(output.status.code(), Some(code));
        assert!(stderr(&output).starts_with(&format!("tripod: cannot start {program}: ")));
    }
    assert_eq!(machine.dir.tripod("share").output().unwrap().status.code(), Some(2));
    machine.assert_nothing_is_left();
}

#[test]
fn the_caller_dies_by_the_signal_that_has_killed_the_command() {
    let machine = Machine::new();
    for signal in [libc::SIGINT, libc::SIGSEGV, libc::SIGPIPE, libc::SIGKILL] {
        let script = format!("ulimit -c 0; kill -{signal} $$");
        assert_eq!(machine.run("", &script).status.signal(), Some(signal));
    }
}

#[test]
fn signals_reach_the_command_once() {
    let machine = Machine::new();
    let script =
        "for name in INT USR1 HUP; do trap \"echo $name\" $name; done; trap 'exit 3' TERM; echo up
        exec 3<&0; (trap '' INT; read line <&3) & while :; do wait; done";
    let mut command = machine.command("", script);
    command.process_group(0);
    let mut caller = Caller::start(command);
    assert_eq!(caller.line(), "up");
    assert!(kill("-INT", -i64::from(caller.pid())));
    assert_eq!(caller.line(), "INT");
    for name in ["USR1", "INT", "HUP"] {
        send(&format!("-{name}"), caller.pid());
        assert_eq!(caller.line(), name);
    }
    send("-TERM", caller.pid());
    until_state(caller.pid().into(), |state| state.is_none());
    assert_eq!(caller.end().code(), Some(3));
}

#[test]
fn the_caller_stops_and_goes_on_with_the_command() {
    let machine = Machine::new();
    let mut caller = machine.start("", "kill -STOP $$; echo again; read line");
    let command = caller.expect("started")["pid"].as_u64().unwrap();
    until_state(caller.pid().into(), |state| state == Some('T'));
    machine.until(|list| list[1]["state"] == "stopped");
    send("-CONT", command.try_into().unwrap());
    assert_eq!(caller.line(), "again");
    until_state(caller.pid().into(), |state| state == Some('S'));
    machine.until(|list| list[1]["state"] == "running");
}

#[test]
fn a_signal_after_the_end_of_the_command_changes_nothing() {
    let machine = Machine::new();
    let mut caller = machine.hold("");
    let watcher = crate::harness::runner_of(caller.pid()).unwrap();
    send("-STOP", caller.pid());
    until_state(caller.pid().into(), |state| state == Some('T'));
    caller.type_in("end");
    until_state(watcher.into(), |state| state.is_none());
    send("-CONT", caller.pid());
    assert!(caller.end().success());
}

#[test]
fn a_daemon_outlives_the_command_and_is_no_part_of_it_any_more() {
    let machine = Machine::new();
    let script = "exec 3<&0; (read line <&3; $TRIPOD share --json -- true 2>&1) &";
    let mut caller = machine.start("", script);
    until_state(caller.pid().into(), |state| state.is_none());
    caller.type_in("go on");
    assert!(caller.line().contains(r#""event":"started""#));
}

/// An interactive bash in which `share` is the verb.
fn shell(machine: &Machine, terminal: &Terminal) -> std::process::Child {
    let like = machine.command("", "");
    let mut bash = Command::new("bash");
    bash.args(["--norc", "--noediting", "-i"]).current_dir(machine.dir.path());
    bash.envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env_remove("TRIPOD_SHARED");
    let child = terminal.run(
        bash.env("PS1", "ready> ").env("TERM", "xterm").env("HISTFILE", "").env("LC_ALL", "C"),
    );
    terminal.read_until("ready> ");
    child
}

#[test]
fn ctrl_z_fg_and_ctrl_c_work_as_without_it() {
    let machine = Machine::new();
    let terminal = Terminal::new();
    let mut bash = shell(&machine, &terminal);
    // The small program is fast enough to meet the races of `bg`.
    terminal
        .type_in("$TRIPOD-share -- sh -c 'test -t 0 -a -t 1 && echo A$((1+1)); exec tr a-z A-Z'\n");
    terminal.read_until("A2");
    terminal.type_in("\x1a");
    terminal.read_until("Stopped");
    // In the background, the command is stopped again as soon as it reads.
    terminal.type_in("first=$?; bg; wait %1; echo codes $first $?; fg\n");
    terminal.read_until("codes 148 149");
    terminal.type_in("hello\n");
    terminal.read_until("HELLO");
    terminal.type_in("\x03");
    terminal.read_until("ready> ");
    terminal.type_in(
        "for n in 1 2; do $TRIPOD share -- sh -c \"echo round$((n*7)); exec cat\"; done\n",
    );
    terminal.read_until("round7");
    terminal.type_in("\x03");
    assert!(!terminal.read_until("ready> ").contains("round14"));
    terminal.type_in("exit\n");
    assert_eq!(bash.wait().unwrap().code(), Some(130));
    machine.assert_nothing_is_left();
}

#[test]
fn a_command_with_a_process_group_of_its_own_can_read_the_terminal() {
    let machine = Machine::new();
    let terminal = Terminal::new();
    let mut bash = shell(&machine, &terminal);
    terminal.type_in("$TRIPOD share -- timeout 100 sed -n 's/a/b/p;q'; exit\nbanana\n");
    terminal.read_until("bbnana");
    assert!(bash.wait().unwrap().success());
}

#[test]
fn a_command_is_paused_even_if_its_caller_reads_keys() {
    let machine = Machine::new();
    let terminal = Terminal::new();
    let _older = machine.hold("--mem 300M");
    let mut bash = shell(&machine, &terminal);
    let command = format!(
        "$TRIPOD share --mem 10M -- {} 150 1000 < /dev/null > log 2>&1",
        crate::harness::hog().display()
    );
    terminal.type_in(&format!("sh -c 'stty -icanon; {command}'; exit\n"));
    let list = machine.until(|list| list.len() == 3 && list[2]["state"] == "paused");
    send("-TERM", list[2]["pid"].as_u64().unwrap().try_into().unwrap());
    bash.wait().unwrap();
}

#[test]
fn the_line_about_the_wait_goes_when_the_command_starts() {
    let machine = Machine::new();
    let terminal = Terminal::new();
    let mut first = machine.hold("--mem 300M");
    let mut bash = shell(&machine, &terminal);
    terminal.type_in("$TRIPOD share --mem 300M -- echo A$((1+1)); exit\n");
    terminal.read_until("\rtripod: waits for 300 MiB (100 MiB free), behind `sh -c echo up");
    first.end();
    let rest = terminal.read_until("A2");
    assert!(rest.ends_with("\r\x1b[KA2") && !rest.contains('\n'), "{rest:?}");
    assert!(bash.wait().unwrap().success());
}

#[test]
fn a_command_that_reads_keys_is_not_paused() {
    let machine = Machine::new();
    let terminal = Terminal::new();
    let _older = machine.hold("--mem 200M");
    let mut bash = shell(&machine, &terminal);
    let hog = crate::harness::hog();
    let editor = format!("stty -icanon; {} 250 1000 & read line; kill $!", hog.display());
    terminal.type_in(&format!("$TRIPOD share --mem 10M -- sh -c '{editor}'; exit\n"));
    // Any other would be paused from 150 MiB on.
    let list = machine.until(|list| list[0]["used_bytes"].as_u64().unwrap() > 250 << 20);
    assert_eq!(list[2]["state"], "running");
    terminal.type_in("\n");
    assert!(bash.wait().unwrap().success());
}
