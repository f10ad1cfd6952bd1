//! `tripod top` and `tripod ls` while commands use the budget.

use std::process::Command;

use tripod_testing::is_installed;

use super::{Caller, Machine, finish};
use crate::harness::{stderr, within_deadline};
use crate::terminal::Terminal;

/// A line of shell that finds no server but one that its test has started.
fn line(machine: &Machine, script: &str) -> Command {
    let mut command = machine.dir.program("sh");
    command.args(["-c", script]).env("TRIPOD", env!("CARGO_BIN_EXE_tripod"));
    command.env("XDG_RUNTIME_DIR", machine.dir.path()).env_remove("TRIPOD_URL");
    command
}

#[test]
fn top_follows_the_commands_of_share_and_map_without_a_server() {
    let machine = Machine::new();
    let _holder = machine.hold("--mem 100M --lock database");
    let terminal = Terminal::new();
    let mut top = terminal.run(&line(&machine, "stty rows 24 cols 200; exec $TRIPOD top"));
    terminal.read_until("line;");
    let _map = Caller::start(line(&machine, "mkfifo pipe; exec $TRIPOD map cat ::: pipe"));
    terminal.read_until(":::");
    terminal.type_in("q");
    assert!(within_deadline(move || top.wait()).unwrap().success());
}

#[test]
fn top_shows_the_paused_jobs_of_a_build() {
    if !is_installed("make") {
        return;
    }
    let machine = super::builds::project("./hog 300 1000");
    let _build = machine.start("", "make -j2 1.out 2.out");
    super::builds::paused_job(&machine);
    let terminal = Terminal::new();
    let mut top = terminal.run(&line(&machine, "stty rows 24 cols 200; exec $TRIPOD top"));
    terminal.read_until("job:");
    terminal.type_in("q");
    assert!(within_deadline(move || top.wait()).unwrap().success());
}

#[test]
fn top_fails_without_anything_to_show_or_without_the_named_server() {
    let machine = Machine::new();
    let exit_code = |script| {
        let terminal = Terminal::new();
        let mut top = terminal.run(&line(&machine, script));
        within_deadline(move || top.wait()).unwrap().code()
    };
    assert_eq!(exit_code("exec $TRIPOD top"), Some(3));
    let _holder = machine.hold("");
    assert_eq!(exit_code("exec $TRIPOD top --server unix:absent"), Some(3));
}

#[test]
fn verbs_that_cannot_show_the_commands_point_to_them() {
    let machine = Machine::new();
    let _holder = machine.hold("");
    for (verb, code) in [("ls", 3), ("ls --count", 3), ("top --json", 3), ("top", 2)] {
        let output = finish(line(&machine, &format!("$TRIPOD {verb}")));
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(
            output.stdout.is_empty() && stderr(&output).contains("`tripod share ls`"),
            "{output:?}"
        );
    }
}
