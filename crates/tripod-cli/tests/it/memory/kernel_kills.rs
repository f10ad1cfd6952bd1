//! What follows when the kernel kills a lone command for another program's memory.

use std::process::{Command, Output};

use crate::harness::{TestDir, can_mount, lacks_linux, run_on, stderr, within_deadline};

/// Runs a verb on the script `job`, whose first attempt does `first` and then dies as under the OOM
/// killer: the count in /proc/vmstat rises, and SIGKILL arrives. `None` without mount namespaces.
fn killed_once(line: &[&str], first: &str) -> Option<Output> {
    if lacks_linux()
        || !can_mount("mount -t tmpfs none /sys/fs/cgroup && mount --bind /dev/null /proc/vmstat")
    {
        return None;
    }
    let dir = TestDir::new();
    let job = format!(
        "[ -e killed ] && exec echo done; : > killed; {first}; : > victim-$$; exec sleep 1000"
    );
    for (name, text) in [("job", &*job), ("vmstat", "oom_kill 0\n"), ("list", "job\n")] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let mut tripod = dir.tripod(line[0]);
    tripod.arg("--rerun").args(&line[1..]).arg("sh");
    let view = r#"mount -t tmpfs none /sys/fs/cgroup && mount --bind vmstat /proc/vmstat || exit
        (until victim=$(ls victim-*); do sleep 0.01; done; echo 'oom_kill 1' 1<> vmstat; kill -9 ${victim#*-}) > /dev/null 2>&1 &
        exec "$0" "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", view]);
    command.arg(tripod.get_program()).args(tripod.get_args()).current_dir(dir.path());
    command.envs(tripod.get_envs().filter_map(|(name, value)| Some((name, value?))));
    Some(within_deadline(move || run_on(command, b"job\n")))
}

#[track_caller]
fn check(line: &[&str], first: &str, (code, printed, said): (i32, &str, &str)) {
    let Some(output) = killed_once(line, first) else { return };
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(code), printed.as_bytes()),
        "{line:?}: {output:?}"
    );
    assert!(
        stderr(&output).contains("killed by the system") && stderr(&output).contains(said),
        "{line:?}: {output:?}"
    );
}

#[test]
fn a_command_runs_again_if_none_of_its_output_was_passed_on() {
    check(&["map"], ":", (0, "done\n", "it runs again"));
    check(&["parallel"], "echo begun", (0, "done\n", "it runs again"));
    check(&["parallel", "-u"], ":", (0, "done\n", "it runs again"));
    check(&["xargs"], ":", (0, "done\n", "it runs again"));
}

#[test]
fn a_command_that_has_printed_directly_fails() {
    check(&["parallel", "-u"], "echo begun", (1, "begun\n", "does not run again"));
    check(&["xargs"], "echo begun", (125, "begun\n", "does not run again"));
}

#[test]
fn a_command_that_shares_standard_input_is_not_run_again_without_it() {
    check(&["xargs", "-a", "list"], "read line", (126, "", "used up its standard input"));
}

/// The limit of the run is hidden, the machine has memory to spare, and its count of kills rises.
/// The command then has a peak that is too brief for a sample.
#[test]
fn a_kill_in_another_container_ends_no_command() {
    if lacks_linux()
        || !can_mount("mount -t tmpfs none /sys/fs/cgroup && mount --bind /dev/null /proc/vmstat")
    {
        return;
    }
    let dir = TestDir::new();
    let job = "echo >> starts; sleep 0.2; echo 'oom_kill 1' 1<> vmstat; sleep 2.5
        dd if=/dev/zero of=/dev/null bs=48M count=1 2> /dev/null; grep -c '' starts";
    let memory = "MemTotal: 8000000 kB\nMemFree: 7000000 kB\nMemAvailable: 7000000 kB\n";
    for (name, text) in [("job", job), ("vmstat", "oom_kill 0\n"), ("meminfo", memory)] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let tripod = dir.tripod("map");
    let view = r#"mount -t tmpfs none /sys/fs/cgroup && mount --bind vmstat /proc/vmstat &&
        mount --bind meminfo /proc/meminfo && exec "$0" "$@" sh"#;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", view]);
    command.arg(tripod.get_program()).args(tripod.get_args()).current_dir(dir.path());
    command.envs(tripod.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = within_deadline(move || run_on(command, b"job\n"));
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"1\n"[..]), "{output:?}");
}
