//! The budget holds while commands grow.

use super::{MIB, Machine, until_state};
use crate::harness::{hog, send};

/// A command that says the ID of a process which grows to so many MiB, and ends when its input does.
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
fn a_machine_that_is_short_of_memory_pauses_all_but_the_oldest() {
    let machine = Machine::new();
    let meminfo = machine.bench.path().join("meminfo");
    let set = |kib: &str| {
        let mut file = std::fs::File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&meminfo)
            .unwrap();
        std::io::Write::write_all(&mut file, format!("MemAvailable: {kib} kB\n").as_bytes())
            .unwrap();
    };
    set("9000000");
    let _oldest = machine.hold("--mem 10M");
    let share = machine.command("--json --mem 10M", super::HOLD);
    let mut command = std::process::Command::new("unshare");
    command.args([
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        r#"mount --bind meminfo /proc/meminfo && exec "$0" "$@""#,
    ]);
    command.arg(share.get_program()).args(share.get_args()).current_dir(machine.bench.path());
    command
        .envs(share.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env_remove("TRIPOD_SHARED");
    let mut younger = super::Caller::start(command);
    let first = younger.message();
    if !first.contains("started") {
        assert!(std::env::var_os("CI").is_none(), "no mount namespace (CI is set): {first}");
        return eprintln!("skipped: no mount namespace: {first}");
    }
    set("0040000");
    younger.expect("paused");
    set("9000000");
    younger.expect("resumed");
}
