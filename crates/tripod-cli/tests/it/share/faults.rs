//! Processes that are killed or stopped, and a ledger that is removed, damaged or unusable.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

use fastrand::Rng;
use rustix::process::{Pid, Signal, kill_process};

use super::{Caller, Machine, finish, until_state};
use crate::harness::{runner_of, send, stderr, stdout};

#[test]
fn when_either_process_is_killed_the_command_ends_and_the_next_starts() {
    for kills_watcher in [false, true] {
        let machine = Machine::new();
        let mut first =
            machine.start("--mem 300M --use gpu=2", "bash -c 'set -m; sleep 1000 & echo $!; wait'");
        let descendant = first.line();
        let mut next = machine.start(
            "--mem 300M --use gpu=2",
            &format!("grep -s '^State:.[^Z]' /proc/{descendant}/status"),
        );
        next.expect("waiting");
        send("-KILL", if kills_watcher { runner_of(first.pid()).unwrap() } else { first.pid() });
        assert_eq!(first.end().signal(), Some(libc::SIGKILL));
        next.expect("started");
        assert_eq!(next.line(), "", "the share is given away after the processes have ended");
        next.end();
        until_state(descendant.parse().unwrap(), |state| state.is_none());
        machine.until(|list| list.len() == 1);
    }
}

#[test]
fn the_queue_goes_on_when_all_in_front_are_killed_at_once() {
    let machine = Machine::new();
    let mut first = machine.start("--mem 300M", "exec sleep 1000");
    let command = first.expect("started")["pid"].as_u64().unwrap();
    // By itself, the last would look again after minutes.
    let mut waiting: Vec<Caller> = (0..30).map(|_| machine.queue("--mem 300M", "memory")).collect();
    let mut last = waiting.pop().unwrap();
    let watcher = runner_of(first.pid()).unwrap();
    // Stopped first, so that none of them can tidy up.
    for signal in [Signal::STOP, Signal::KILL] {
        for pid in waiting.iter().map(Caller::pid).chain([first.pid(), watcher]) {
            kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal).unwrap();
        }
    }
    last.expect("started");
    if crate::harness::is_portable() {
        tripod_os::signal::send(command as i32, tripod_os::signal::SIGKILL);
    }
    until_state(command, |state| state.is_none());
    last.end();
    machine.assert_nothing_is_left();
}

#[test]
fn a_stopped_caller_keeps_its_place_and_holds_up_nobody() {
    let machine = Machine::new();
    let mut first = machine.hold("--mem 300M");
    let [mut stopped, mut second, _third] = [(); 3].map(|()| machine.queue("--mem 300M", "memory"));
    send("-STOP", stopped.pid());
    until_state(stopped.pid().into(), |state| state == Some('T'));
    first.end();
    second.expect("started");
    send("-CONT", stopped.pid());
    machine.until(|list| list.iter().all(|row| row["state"] != "stopped"));
    second.end();
    stopped.expect("started");
}

#[test]
fn a_ledger_that_is_removed_or_damaged_is_made_anew() {
    let machine = Machine::new();
    let mut first = machine.hold("--mem 300M");
    fs::rename(machine.dir.ledger(), machine.dir.home().join("old")).unwrap();
    fs::remove_dir_all(machine.dir.home().join("old")).unwrap();
    machine.until(|list| list.len() == 2 && list[1]["command"].is_string());
    for damage in [&[][..], &[0xff; 1000]] {
        fs::write(machine.dir.ledger().join("ledger-1"), damage).unwrap();
        machine.until(|list| list.len() == 2);
    }
    let mut second = machine.queue("--mem 300M", "memory");
    first.end();
    second.expect("started");
}

#[test]
fn without_a_ledger_commands_run_unless_they_need_a_resource() {
    let machine = Machine::new();
    fs::write(machine.dir.ledger(), "no directory").unwrap();
    let output = machine.run("", "echo ran");
    assert!(
        stdout(&output) == "ran\n" && stderr(&output).contains("cannot use the ledger"),
        "{output:?}"
    );
    assert_eq!(machine.run("--use gpu", "true").status.code(), Some(125));
    assert_eq!(stdout(&finish(machine.dir.map(&["echo", ":::", "ran"]))), "ran\n");
    let output = finish(machine.dir.map(&["--use", "gpu", "echo", ":::", "ran"]));
    assert!(
        stdout(&output).is_empty() && stderr(&output).contains("cannot use the ledger"),
        "{output:?}"
    );
}

/// Callers come and go, and one of their processes after the other is killed. The kernel shows that
/// no GPU has two users: each command locks a file for its own. Afterwards everything can be had at
/// once.
///
/// `TRIPOD_KILL_SECONDS` says for how long.
#[test]
fn random_kills_neither_double_nor_lose_anything() {
    let seconds = std::env::var("TRIPOD_KILL_SECONDS").map_or(2, |text| text.parse().unwrap());
    let duration = Duration::from_secs(seconds);
    let machine = Machine::new();
    let mut dice = Rng::new();
    eprintln!("{dice:?}");
    let script = "exec flock --nonblock --no-fork $CUDA_VISIBLE_DEVICES sleep 1000";
    let start = || machine.start("--no-learn --mem 150M --use gpu", script);
    let mut callers: Vec<Caller> = (0..6).map(|_| start()).collect();
    let clock = Instant::now();
    let mut kills = 0;
    let mut slowest = Duration::ZERO;
    while clock.elapsed() < duration {
        let mut victim = callers.swap_remove(dice.usize(..6));
        let child = |pid: &u32| {
            fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?.trim().parse().ok()
        };
        let processes: Vec<u32> =
            std::iter::successors(Some(victim.pid()), child).take(3).collect();
        let first = dice.usize(..processes.len());
        let _ = kill_process(Pid::from_raw(processes[first].cast_signed()).unwrap(), Signal::KILL);
        assert_eq!(victim.end().signal(), Some(libc::SIGKILL), "its GPU had another user");
        callers.push(start());
        kills += 1;
        if dice.u64(..4) == 0 {
            let killed = Instant::now();
            let count = |list: &[serde_json::Value], state| {
                list.iter().filter(|row| row["state"] == state).count()
            };
            machine.until(|list| (count(list, "running"), count(list, "waiting")) == (2, 4));
            slowest = slowest.max(killed.elapsed());
        }
    }
    eprintln!("{kills} kills; the ledger was right again after {slowest:?} at most");
    drop(callers);
    assert_eq!(
        stdout(&machine.run("--mem 375M --use gpu=2", "echo $CUDA_VISIBLE_DEVICES")),
        "a,b\n"
    );
    machine.until(|list| list.len() == 1);
}
