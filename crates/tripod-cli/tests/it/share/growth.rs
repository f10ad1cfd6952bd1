//! The budget holds while commands grow.

use super::{MIB, Machine, until_state};
use crate::harness::{hog, send};

/// A command that says the ID of a process which grows to so many MiB, and ends when its input
/// does.
pub(super) fn grow(mib: u64) -> String {
    format!("{} {mib} 1000 & echo $!; read line; kill $!", hog().display())
}

#[test]
fn the_youngest_is_paused_and_told_so_until_there_is_room() {
    let machine = Machine::new();
    let mut older = machine.hold("--mem 250M");
    let mut younger = machine.start("--mem 10M", &grow(300));
    younger.expect("started");
    let pid = younger.line().parse().unwrap();
    assert!(
        younger.expect("paused")["used_bytes"].as_u64().unwrap() > 100 * MIB,
        "it gets what is free"
    );
    until_state(pid, |state| state == Some('T'));
    machine.until(|list| list[2]["state"] == "paused");
    assert_ne!(
        super::state_of(younger.pid().into()),
        Some('T'),
        "a shell would take that for Ctrl-Z"
    );
    older.end();
    younger.expect("resumed");
    machine.until(|list| list[1]["used_bytes"].as_u64().unwrap() > 300 * MIB);
    assert!(younger.end().success());
}

#[test]
fn a_paused_command_can_be_ended() {
    let machine = Machine::new();
    let _older = machine.hold("--mem 350M");
    let script =
        format!("trap 'echo cleaned; kill $!; exit 9' TERM; {} 100 1000 & wait", hog().display());
    let mut younger = machine.start("--mem 10M", &script);
    younger.expect("started");
    younger.expect("paused");
    send("-TERM", younger.pid());
    assert_eq!(younger.line(), "cleaned");
    assert_eq!(younger.end().code(), Some(9));
}

#[test]
fn only_a_command_that_allows_it_is_killed_and_run_again() {
    let machine = Machine::new();
    let mut older = machine.start("--mem 10M --no-pause", &format!("read line; {}", grow(240)));
    older.expect("started");
    let mut patient = machine.start("--mem 110M", &grow(90));
    patient.expect("started");
    let mut willing = machine.start("--mem 110M --rerun", &grow(90));
    willing.expect("started");
    let [kept, first] = [patient.line(), willing.line()].map(|pid| pid.parse().unwrap());
    machine.until(|list| list[0]["used_bytes"].as_u64().unwrap() > 180 * MIB);
    older.type_in("grow");
    willing.skip_to(r#""event":"rerun""#);
    assert_eq!(willing.expect("waiting")["reason"], "memory");
    until_state(first, |state| state.is_none());
    older.end();
    assert!(willing.expect("started")["reserved_bytes"].as_u64().unwrap() > 180 * MIB);
    assert_ne!(willing.line(), first.to_string());
    assert!(super::state_of(kept).is_some());
    assert!(willing.end().success() && patient.end().success());
}

#[test]
fn a_rerun_reads_its_file_again_and_spares_a_command_that_has_read_a_pipe() {
    if crate::harness::lacks_linux() {
        return;
    }
    let machine = Machine::new();
    let mut older = machine.start("--mem 10M --no-pause", &format!("read line; {}", grow(240)));
    older.expect("started");
    let reader = format!("read line; echo $line; exec {} 90 1000", hog().display());
    let start = |input: &str| {
        let script =
            format!("seq 3 > lines; {input} \"$0\" --json --mem 110M --rerun -- sh -c \"$1\"");
        let mut shell = machine.dir.program("bash");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_tripod-share"), &reader]);
        let mut caller = super::Caller::start(shell);
        assert_eq!(caller.line(), "1");
        caller
    };
    let mut of_file = start("exec < lines; exec");
    // The youngest command would be the first to go.
    let _of_pipe = start("exec < <(seq 3); exec");
    machine.until(|list| list[0]["used_bytes"].as_u64().unwrap() > 180 * MIB);
    older.type_in("grow");
    of_file.skip_to(r#""event":"rerun""#);
    older.end();
    assert_eq!(of_file.line(), "1");
}

#[test]
fn an_unknown_command_starts_at_once_and_is_paused_only_if_it_grows() {
    let machine = Machine::new();
    machine.shell("share -- sh -c 'echo first' large");
    let _build = machine.hold("--mem 375M");
    let _rest = machine.hold("--mem 25M");
    // The first has only its verb in common with an earlier command, and the last is known to be
    // small.
    for script in ["echo first", "sleep 0.1", "sleep 0.1"] {
        let mut harmless = machine.start("", script);
        harmless.expect("started");
        harmless.expect("ended");
    }
    let mut large = machine.start("", &grow(100));
    large.expect("started");
    large.expect("paused");
}
