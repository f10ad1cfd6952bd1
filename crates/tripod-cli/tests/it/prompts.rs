//! Commands that ask the user for something, as ssh and sudo do.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::harness::{TestDir, run_on, send, stderr, wait, within_deadline};
use crate::terminal::Terminal;

const ASKS: &str = "printf 'name of {}? ' > /dev/tty; read name < /dev/tty; echo \"{} is $name\"";

#[test]
fn a_command_that_asks_is_ended_and_the_reason_given() {
    let dir = TestDir::new();
    let terminal = Terminal::new();
    let child = terminal.run(&dir.map(&["--progress", "none", ASKS, ":::", "a", "b"]));
    let text = terminal.read_until("0 succeeded");
    assert!(text.contains("it asked for something on the terminal; --tty"), "{text}");
    assert_eq!(wait(child).status.code(), Some(1));
}

#[test]
fn with_the_terminal_commands_ask_one_after_the_other() {
    let dir = TestDir::new();
    let terminal = Terminal::new();
    let child = terminal.run(&dir.map(&["--tty", "-j", "2", ASKS, ":::", "a", "b"]));
    for name in ["Ann", "Bob"] {
        terminal.read_until("? ");
        terminal.type_in(&format!("{name}\n"));
    }
    let text = terminal.read_until("2 succeeded");
    assert!(text.contains("b is Bob"), "{text}");
    assert_eq!(wait(child).status.code(), Some(0));
}

#[test]
fn a_question_on_standard_output_or_error_is_seen_before_the_answer() {
    for (stream, flag) in [("1", "-q"), ("2", "-k")] {
        let dir = TestDir::new();
        let terminal = Terminal::new();
        let asks = format!(
            "printf 'remove {{}}? ' >&{stream}; read reply < /dev/tty; echo \"{{}}: $reply\""
        );
        let child = terminal.run(&dir.map(&["--tty", flag, &asks, ":::", "a", "b"]));
        for (question, answered) in [("remove a? ", "a: yes"), ("remove b? ", "b: yes")] {
            terminal.read_until(question);
            terminal.type_in("yes\n");
            terminal.read_until(answered);
        }
        assert_eq!(wait(child).status.code(), Some(0));
    }
}

#[test]
fn an_interrupt_at_a_question_ends_the_run() {
    let dir = TestDir::new();
    let terminal = Terminal::new();
    let asks = format!("stty -echo < /dev/tty; {ASKS}; stty echo < /dev/tty");
    let child = terminal.run(&dir.map(&["--tty", &asks, ":::", "a", "b"]));
    terminal.read_until("? ");
    terminal.type_in("\u{3}");
    terminal.read_until("not run");
    assert_eq!(wait(child).status.signal(), Some(libc::SIGINT));
    assert!(terminal.shows_what_is_typed(), "as before the command");
    // It was interrupted, and has not failed.
    let child = terminal.run(&dir.map(&["--tty", "--resume", &asks, ":::", "a", "b"]));
    for name in ["name of a? ", "name of b? "] {
        terminal.read_until(name);
        terminal.type_in("Ann\n");
    }
    assert_eq!(wait(child).status.code(), Some(0));
}

#[test]
fn ctrl_z_at_a_question_suspends_the_run_and_it_goes_on_there() {
    let dir = TestDir::new();
    let terminal = Terminal::new();
    let child = terminal.run(&dir.map(&["--tty", ASKS, ":::", "a"]));
    terminal.read_until("? ");
    terminal.type_in("\u{1a}");
    let pid = Pid::from_child(&child);
    within_deadline(move || waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED).map(drop)).unwrap();
    send("-CONT", child.id());
    terminal.type_in("Ann\n");
    terminal.read_until("a is Ann");
    assert_eq!(wait(child).status.code(), Some(0));
}

#[test]
fn without_a_terminal_there_is_none_to_give() {
    let dir = TestDir::new();
    let map = dir.map(&["--tty", "--no-log", "true", ":::", "a"]);
    let mut without = Command::new("setsid");
    without.arg("--wait").arg(map.get_program()).args(map.get_args()).current_dir(dir.path());
    let output = run_on(without, b"");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("--tty needs a terminal"), "{}", stderr(&output));
}

#[test]
fn what_ctrl_c_shows_is_in_the_last_line_of_the_bar_and_goes_with_it() {
    let dir = TestDir::new();
    let terminal = Terminal::new();
    let run = terminal.run(&dir.map(&[": {}; exec sleep 1000", ":::", "a"]));
    terminal.read_until("B a");
    terminal.type_in("\u{3}");
    let shown = terminal.read_until("^C");
    assert!(!shown.ends_with(" ^C"), "{shown:?}");
    terminal.read_until("Ctrl-C again kills");
    terminal.type_in("\u{3}");
    assert_eq!(wait(run).status.signal(), Some(libc::SIGINT));
}
