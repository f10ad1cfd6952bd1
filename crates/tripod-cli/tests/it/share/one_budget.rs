//! One machine has one budget, wherever its callers are.

use std::fs;
use std::process::Command;

use super::{Caller, HOLD, MIB, Machine};
use crate::harness::{can_mount, records, stderr};

/// Runs `command` with mounts of its own, which the script `mounts` makes. They may hide its
/// program.
fn with_mounts(machine: &Machine, mounts: &str, command: &Command) -> Command {
    let mut unshare = Command::new("unshare");
    let script = format!(r#"exec 7< "$0" && {mounts} && exec /proc/self/fd/7 "$@""#);
    unshare.args(["--map-root-user", "--mount", "sh", "-c", &script]);
    unshare.arg(command.get_program()).args(command.get_args()).current_dir(machine.dir.path());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => unshare.env(name, value),
            None => unshare.env_remove(name),
        };
    }
    unshare
}

/// A script that shows the caller a control group with this limit, in place of its own.
fn container(machine: &Machine, name: &str, limit_mib: u64) -> String {
    let folder = machine.dir.path().join(name);
    fs::create_dir(&folder).unwrap();
    let limit = (limit_mib * MIB).to_string();
    for (file, text) in [
        ("memory.max", &*limit),
        ("memory.limit_in_bytes", &limit),
        ("memory.current", "0"),
        ("memory.usage_in_bytes", "0"),
    ] {
        fs::write(folder.join(file), text).unwrap();
    }
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
    let of_version_1 =
        groups.lines().find_map(|line| Some(format!("/memory{}", line.split_once(":memory:")?.1)));
    let of_version_2 =
        || groups.lines().find_map(|line| Some(line.strip_prefix("0::")?.to_owned()));
    format!("mount --bind {name} '/sys/fs/cgroup{}'", of_version_1.or_else(of_version_2).unwrap())
}

#[test]
fn a_caller_in_a_container_is_bound_by_its_limit_and_by_the_budget_of_the_machine() {
    if crate::harness::lacks_linux() || !can_mount("mount -t tmpfs none /tmp") {
        return;
    }
    let machine = Machine::new();
    let large = container(&machine, "large", 1000);
    let small = container(&machine, "small", 200);
    let start = |mounts, options| {
        Caller::start(with_mounts(&machine, mounts, &machine.command(options, HOLD)))
    };
    let mut first = start(&small, "--json --mem 100M");
    first.expect("started");
    assert_eq!(start(&small, "--json --mem 100M").expect("waiting")["reason"], "memory");
    assert_eq!(start(&large, "--json --mem 301M").expect("waiting")["reason"], "memory");
    start(&large, "--json --mem 300M").expect("started");
}

#[test]
fn callers_with_a_private_tmp_meet() {
    if crate::harness::lacks_linux() || !can_mount("mount -t tmpfs none /tmp") {
        return;
    }
    let machine = Machine::new();
    let shm = machine.dir.path().join("shm");
    fs::create_dir(&shm).unwrap();
    let start = || {
        let mut command = machine.command("--json --no-learn --mem 300M", HOLD);
        command.env_remove("TRIPOD_SHARE_DIR").env("TRIPOD_SHARE_MEM", "400M");
        let mounts = "mount --bind shm /dev/shm && mount -t tmpfs none /tmp";
        Caller::start(with_mounts(&machine, mounts, &command))
    };
    let mut first = start();
    first.expect("started");
    assert!(shm.join("tripod-share-0.mirror/ledger-1").exists());
    let mut second = start();
    assert_eq!(second.expect("waiting")["behind"], serde_json::json!([first.pid()]));
    first.end();
    second.expect("started");
    assert!(second.end().success());
    assert_eq!(fs::read_dir(shm).unwrap().count(), 0);
}

#[test]
fn a_run_within_a_shared_command_has_the_budget_of_the_machine_as_its_cap() {
    let machine = Machine::new();
    let output = machine.run("", "$TRIPOD map --json true ::: 1");
    assert_eq!(records(&output).last().unwrap()["memory_budget_bytes"], 400 * MIB, "{output:?}");
}

#[test]
fn runs_within_one_shared_command_have_one_budget() {
    // The second run says that it waits, or else that it has ended. Then the first one may end.
    let script = r#"mkfifo up go
        $TRIPOD map -q --task-mem 300M 'echo >up; cat go; echo {} >>order' ::: first >/dev/null &
        cat up >/dev/null
        DROP $TRIPOD map --task-mem 300M 'echo {} >>order' ::: second 2>&1 | { read line; echo >go; cat >/dev/null; }
        wait; cat order"#;
    for drops_variable in ["", "env -u TRIPOD_SHARED"] {
        let machine = Machine::new();
        let output = machine.run("", &script.replace("DROP", drops_variable));
        assert_eq!(output.stdout, b"first\nsecond\n", "{output:?}");
    }
}

#[test]
fn a_run_does_not_wait_for_the_run_around_it() {
    let machine = Machine::new();
    let script =
        "$TRIPOD map -q --task-mem 300M '$TRIPOD map --task-mem 300M echo ::: {}' ::: inner";
    let output = machine.run("", script);
    assert_eq!(output.stdout, b"inner\n", "{output:?}");
    assert!(!stderr(&output).contains("waits"), "{output:?}");
}

#[test]
fn a_run_that_outlives_its_shared_command_joins_the_budget_of_the_machine() {
    let script = r#"mkfifo jobs up go; exec 3<> jobs
        share --mem 1M -- sh -c '$TRIPOD map -q --task-mem 300M < jobs 3>&- > log 2>&1 & echo ": > up" >&3; cat up'
        echo ': > up; cat go' >&3; cat up
        share -q --max-wait 0 --mem 300M -- true 2> /dev/null || echo $?; : > go"#;
    assert_eq!(Machine::new().shell(script), "75\n");
}
