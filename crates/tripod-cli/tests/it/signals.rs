//! However a run ends, no process is left behind.
//!
//! Each command opens a named pipe and holds it for as long as any of its processes lives, so the
//! end of that pipe is the moment when the last one is gone: nothing to poll, nothing to sleep for.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStderr, Command, Stdio};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tripod_testing::{skip, wait_until};

use crate::harness::server::Server;
use crate::harness::{
    PipeReader, TestDir, heed_signals, records, runner_of, send, stderr, wait, within_deadline,
};

/// Processes of every kind below a command: in its pipeline, in the background, in a session of
/// their own, orphaned.
const TREE: &str =
    "sleep 1000 | sleep 1000 & setsid sleep 1000 & (setsid sleep 1000 &); sleep 1000";

struct Started {
    child: Child,
    pipe_reader: PipeReader,
    _bench: TestDir,
}

/// Starts two commands with a tree each, and waits until both are up.
fn start() -> Started {
    start_with(&[])
}

fn start_with(options: &[&str]) -> Started {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = format!(": {{}}; exec 9>'{}'; {TREE} & echo up >&9; wait", fifo.display());
    let fixed = ["-j", "2", "--progress", "none", &program, ":::", "1", "2", "3", "4"];
    let child = dir
        .map(&[options, &fixed].concat())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (pipe_reader, lines) = PipeReader::open(&fifo).lines(2);
    assert_eq!(lines, ["up", "up"]);
    Started { child, pipe_reader, _bench: dir }
}

/// Waits until the run says that it was interrupted, and is waiting for `running` commands.
fn until_interrupted(child: &mut Child, running: usize) -> BufReader<ChildStderr> {
    let errors = child.stderr.take().expect("it is piped");
    within_deadline(move || {
        let mut errors = BufReader::new(errors);
        let mut line = String::new();
        errors.read_line(&mut line).unwrap();
        assert!(line.contains(&format!("interrupted; waiting for {running} running")), "{line}");
        errors
    })
}

#[test]
fn ctrl_c_twice_kills_everything() {
    let Started { mut child, pipe_reader, _bench } = start();
    send("-INT", child.id());
    // Two signals that are pending at once are one: the second only when the first was heard.
    let mut errors = until_interrupted(&mut child, 2);
    send("-INT", child.id());
    assert_eq!(pipe_reader.until_all_are_gone(), "");
    let output = wait(child);
    let mut said = String::new();
    errors.read_to_string(&mut said).unwrap();
    assert_eq!(output.status.code(), Some(130), "{said}");
}

#[test]
fn ctrl_c_once_lets_the_running_finish_and_starts_nothing_more() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let release = dir.path().join("release");
    assert!(std::process::Command::new("mkfifo").arg(&release).status().unwrap().success());
    let program = format!(
        "exec 9>'{}'; echo up >&9; cat '{}' > /dev/null; echo finished {{}}",
        fifo.display(),
        release.display()
    );
    let mut child = dir
        .map(&["-j", "1", "--progress", "none", &program, ":::", "1", "2", "3"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    send("-INT", child.id());
    // Only then may its command end; its errors are read no more, but stay open.
    let _errors = until_interrupted(&mut child, 1);
    std::fs::write(&release, "go").unwrap();
    assert_eq!(pipe_reader.until_all_are_gone(), "", "the second command was never started");
    let output = wait(child);
    assert_eq!(output.status.code(), Some(130));
    assert_eq!(output.stdout, b"finished 1\n");
}

#[test]
fn ctrl_c_ends_a_loop_of_the_calling_shell() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    // The command ends when the test closes its standard input.
    let map = dir.map(&["-q", "echo up > fifo; cat <&7; : {}", ":::", "a"]);
    let mut shell = Command::new("bash");
    shell.args(["-c", "\"$@\" 7<&0; echo went on", "bash"]).arg(map.get_program());
    shell.args(map.get_args()).current_dir(dir.path()).process_group(0);
    shell.envs(map.get_envs().filter_map(|(name, value)| Some((name, value?))));
    heed_signals(&mut shell);
    let shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut shell = shell.spawn().unwrap();
    PipeReader::open(&fifo).lines(1);
    kill_process_group(Pid::from_child(&shell), Signal::INT).unwrap();
    let _errors = until_interrupted(&mut shell, 1);
    assert_eq!(wait(shell).stdout, b"");
}

#[test]
fn a_termination_request_leaves_nothing() {
    for (signal, code) in [("-TERM", 143), ("-HUP", 129), ("-QUIT", 131)] {
        let Started { child, pipe_reader, _bench } = start();
        send(signal, child.id());
        assert_eq!(pipe_reader.until_all_are_gone(), "");
        assert_eq!(wait(child).status.code(), Some(code), "{signal}");
    }
}

#[test]
fn kill_9_of_the_run_leaves_nothing() {
    let Started { child, pipe_reader, _bench } = start();
    send("-KILL", child.id());
    assert_eq!(pipe_reader.until_all_are_gone(), "");
    assert!(!wait(child).status.success());
}

#[test]
fn kill_9_of_the_process_that_does_the_work_leaves_nothing() {
    let Started { child, pipe_reader, _bench } = start();
    send("-KILL", runner_of(child.id()).unwrap());
    assert_eq!(pipe_reader.until_all_are_gone(), "");
    let output = wait(child);
    assert_eq!(output.status.code(), Some(137));
    assert!(stderr(&output).contains("killed by signal 9"), "{}", stderr(&output));
}

#[test]
fn records_are_complete_when_the_run_is_terminated() {
    let Started { child, pipe_reader, _bench } = start_with(&["--json"]);
    send("-TERM", child.id());
    pipe_reader.until_all_are_gone();
    let output = wait(child);
    let records = records(&output);
    assert_eq!(records.len(), 3, "{records:?}");
    assert!(records[..2].iter().all(|record| record["outcome"] == "killed"), "{records:?}");
    let summary = &records[2];
    assert_eq!((&summary["not_run"], &summary["exit_code"]), (&2.into(), &143.into()));
}

#[track_caller]
fn until_state(pid: impl std::fmt::Display, wanted: char) {
    wait_until(|| crate::harness::state_of(&pid) == Some(wanted));
}

#[test]
fn a_process_that_stops_after_the_user_said_to_go_on_goes_on() {
    let Started { child, pipe_reader, _bench } = start();
    // As its own answer to Ctrl-Z, late.
    send("-STOP", runner_of(child.id()).unwrap());
    send("-TERM", child.id());
    assert_eq!(pipe_reader.until_all_are_gone(), "");
    assert_eq!(wait(child).status.code(), Some(143));
}

#[test]
fn ctrl_z_suspends_the_commands_and_fg_lets_them_go_on() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = format!(": {{}}; exec 9>'{}'; echo $$ >&9; exec sleep 1000", fifo.display());
    let child = dir
        .map(&["--progress", "none", &program, ":::", "1"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (pipe_reader, pids) = PipeReader::open(&fifo).lines(1);
    let pid = pids[0].clone();
    until_state(&pid, 'S');
    send("-TSTP", child.id());
    until_state(&pid, 'T');
    // A shell takes over only now.
    until_state(child.id(), 'T');
    send("-CONT", child.id());
    until_state(&pid, 'S');
    send("-TERM", child.id());
    pipe_reader.until_all_are_gone();
    assert_eq!(wait(child).status.code(), Some(143));
}

#[test]
fn a_server_can_be_suspended_and_still_stopped() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    send("-TSTP", server.id());
    until_state(server.id(), 'T');
    send("-CONT", server.id());
    assert_eq!(within_deadline(move || server.stop()).0, Some(0));
}

#[test]
fn it_works_where_the_end_of_children_is_ignored() {
    // As when started by a program that ignores SIGCHLD and executes tripod.
    let script = "import os, signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN); \
                  os.execv(sys.argv[1], sys.argv[1:])";
    let Ok(python) = std::process::Command::new("python3")
        .args(["-c", script, env!("CARGO_BIN_EXE_tripod"), "map", "-kq", "--no-log"])
        .args(["echo", ":::", "a", "b"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
    else {
        return skip("python3");
    };
    assert_eq!(wait(python).stdout, b"a\nb\n");
}

/// Runs `script` twice, and returns the exit code and what the run has said.
fn with_leftovers(dir: &TestDir, options: &[&str], script: &str) -> (Option<i32>, String) {
    let output =
        dir.run(&[options, &["-q", "--shell", "bash", script, ":::", "a", "b"]].concat(), b"");
    (output.status.code(), stderr(&output))
}

#[test]
fn a_reader_that_outlives_its_command_finishes_its_work() {
    // It begins when the shell of the command is gone, and takes longer than a process without a
    // pipe gets. It spins, because a `sleep` would be a leftover of its own.
    let late =
        "late() { while kill -0 $$ 2>&-; do :; done; for i in {1..20000}; do :; done; cat; }";
    for script in [
        "echo data | tee >(late > {}) > /dev/null",
        "echo data > >(cat > >(late > {}))",
        "echo data | late > {} &",
        "mkfifo {}.pipe; late < {}.pipe > {} & echo data > {}.pipe",
        "exec > >(late > {}) 2>&1; echo data",
    ] {
        let dir = TestDir::new();
        let ended = with_leftovers(&dir, &[], &format!("{late}; {script}"));
        assert_eq!(ended, (Some(0), String::new()), "{script}");
        assert_eq!(std::fs::read(dir.path().join("b")).unwrap(), b"data\n", "{script}");
    }
}

#[test]
fn a_session_and_a_group_that_are_outside_the_namespace_do_no_harm() {
    let inside = "unshare --user --map-root-user --pid --fork --mount-proc";
    let dir = TestDir::new();
    if !crate::seal::shell(&dir, &format!("{inside} true")).status.success() {
        return skip("a namespace of processes");
    }
    for line in ["map -q ': {}; setsid sleep 0.1 &' ::: a", "share -- sh -c 'kill -USR1 $PPID; :'"]
    {
        let output = crate::seal::shell(
            &dir,
            &format!("{inside} sh -c \"tripod {}; :\"", line.replace('$', "\\$")),
        );
        assert!(!stderr(&output).contains("panicked"), "{line}: {output:?}");
    }
}

#[test]
fn the_wait_for_a_reader_ends_at_the_timeout() {
    let (code, said) =
        with_leftovers(&TestDir::new(), &["--timeout", "0.2s"], "echo {} > >(sleep 1000)");
    assert!(code == Some(1) && said.contains("timed out"), "{said}");
}

#[test]
fn a_command_that_ends_in_time_succeeds_although_the_runner_is_late() {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(4);
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let script =
        format!("exec 3>{}; echo {{}} >&3; until [ -e go ]; do sleep 0.01; done", fifo.display());
    let mut command = dir.map(&["-j6", "--task-mem=8M", "--timeout=4s", &script, ":::"]);
    let child = command.args(["up"; 6]).process_group(0).stderr(Stdio::piped()).spawn().unwrap();
    let (alive, _) = PipeReader::open(&fifo).lines(6);
    kill_process_group(Pid::from_child(&child), Signal::STOP).unwrap();
    std::fs::write(dir.path().join("go"), "").unwrap();
    alive.until_all_are_gone();
    // The deadline itself has to pass.
    std::thread::sleep(TIMEOUT);
    kill_process_group(Pid::from_child(&child), Signal::CONT).unwrap();
    let output = wait(child);
    assert!(output.status.success(), "{}", stderr(&output));
}

#[test]
#[ignore = "slow"]
fn ctrl_z_and_fg_leave_no_command_stopped_in_its_start() {
    const PRESSES: usize = 30;
    for verb in ["map", "parallel"] {
        let dir = TestDir::new();
        let mut command = dir.tripod(verb);
        command.args(["-j8", "echo", ":::"]).args(["a"; 10 * PRESSES]);
        let mut child = command.process_group(0).stdout(Stdio::piped()).spawn().unwrap();
        let pid = Pid::from_child(&child);
        let out = BufReader::new(child.stdout.take().unwrap());
        let press = move |(number, _): &(usize, _)| {
            if number % 10 == 0 {
                let _ = kill_process_group(pid, Signal::TSTP);
                waitid(
                    WaitId::Pid(pid),
                    WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
                )
                .unwrap();
                let _ = kill_process_group(pid, Signal::CONT);
            }
        };
        let lines = within_deadline(move || out.lines().enumerate().inspect(press).count());
        assert_eq!((lines, wait(child).status.code()), (10 * PRESSES, Some(0)), "{verb}");
    }
}
