//! What counts as the memory of a command, under `share` and `map` alike, without a control group.

use std::assert_matches;

use tripod_testing::{is_installed, skip};

use super::{MIB, Machine, state_of, until_state};
use crate::harness::{hog, records, send, stderr};

/// The peaks in MiB that `share` and `map` report for a Python program.
fn peaks_mib(program: &str) -> [u64; 2] {
    let machine = Machine::new();
    std::fs::write(machine.dir.path().join("program.py"), program).unwrap();
    let shared = machine.run("--json", "exec python3 program.py");
    let ended: serde_json::Value =
        serde_json::from_str(stderr(&shared).lines().last().unwrap()).unwrap();
    let mapped = machine.dir.run(&["--json", "python3", ":::", "program.py"], b"");
    assert!(shared.status.success() && mapped.status.success(), "{shared:?} {mapped:?}");
    [&ended, &records(&mapped)[0]].map(|record| record["memory_peak_bytes"].as_u64().unwrap() / MIB)
}

/// Python that waits until Tripod has measured a new child, which raises its score for the OOM
/// killer.
const UNTIL_MEASURED: &str = "
import os, time
def until_raised():
    while int(open('/proc/self/oom_score_adj').read()) not in (500, 1000):
        time.sleep(0.005)
def until_measured():
    open('/proc/self/oom_score_adj', 'w').write('999')
    if os.fork() == 0:
        until_raised(), os._exit(0)
    os.wait()
until_raised()
";

#[test]
fn a_daemon_is_no_first_choice_of_the_kernel_once_its_command_has_ended() {
    if crate::harness::lacks_linux() || !is_installed("python3") {
        return;
    }
    let machine = Machine::new();
    let program = "
if (daemon := os.fork()) == 0:
    os.setsid(), os.close(1), os.close(2), os.execlp('sleep', 'sleep', '60')
print(daemon)
";
    std::fs::write(machine.dir.path().join("program.py"), [UNTIL_MEASURED, program].concat())
        .unwrap();
    let script = "pid=$($TRIPOD $0 python3 program.py); cat /proc/$pid/oom_score_adj; kill $pid";
    for verb in ["share --", "xargs"] {
        let mut command = std::process::Command::new("sh");
        let shared = machine.command("", "");
        command.envs(shared.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.args(["-c", script, verb]).current_dir(machine.dir.path());
        let output = command.stdin(std::process::Stdio::null()).output().unwrap();
        assert_eq!(
            output.stdout,
            std::fs::read("/proc/self/oom_score_adj").unwrap(),
            "{verb}: {output:?}"
        );
    }
}

#[test]
fn a_mapped_file_does_not_count() {
    if crate::harness::lacks_linux() || !is_installed("python3") {
        return;
    }
    let program = "
import mmap
with open('large', 'wb') as file:
    file.truncate(100 << 20)
mapping = mmap.mmap(os.open('large', os.O_RDONLY), 0, prot=mmap.PROT_READ)
mapping[::4096]
[until_measured() for _ in range(3)]";
    let peaks = peaks_mib(&[UNTIL_MEASURED, program].concat());
    assert!(peaks.iter().all(|peak| *peak < 50), "{peaks:?}");
}

#[test]
fn pages_that_forked_workers_share_count_once() {
    if crate::harness::lacks_linux() || !is_installed("python3") {
        return;
    }
    let program = "
held = b'x' * (60 << 20)
read, write = os.pipe()
for _ in range(4):
    if os.fork() == 0:
        os.close(write), os.read(read, 1), os._exit(0)
[until_measured() for _ in range(3)]
os.close(write), [os.wait() for _ in range(4)]";
    let peaks = peaks_mib(&[UNTIL_MEASURED, program].concat());
    assert!(peaks.iter().all(|peak| (60..110).contains(peak)), "{peaks:?}");
}

#[test]
fn a_process_counts_after_its_first_thread_has_ended() {
    if crate::harness::lacks_linux() || !is_installed("python3") {
        return;
    }
    let program = "
import ctypes, sys, threading, time
def work():
    while open('/proc/self/stat').read().split()[2] != 'Z':
        time.sleep(0.005)
    held = b'x' * (60 << 20)
    sys.stdin.readline(), os._exit(0)
threading.Thread(target=work).start()
ctypes.CDLL(None).pthread_exit(0)";
    let machine = Machine::new();
    std::fs::write(machine.dir.path().join("program.py"), ["import os", program].concat()).unwrap();
    let mut caller = machine.start("", "exec python3 program.py");
    caller.expect("started");
    machine.until(|list| list[0]["used_bytes"].as_u64().unwrap() > 60 * MIB);
    assert!(caller.end().success());
}

#[test]
fn a_daemon_is_not_paused_with_its_command() {
    let machine = Machine::new();
    let _older = machine.hold("--mem 350M");
    let daemon = "echo $(setsid -f sh -c 'echo $$; exec sleep 1000 >&-' 2>&-)";
    let mut younger =
        machine.start("--mem 10M", &format!("{daemon}; exec {} 100 1000", hog().display()));
    let command = younger.expect("started")["pid"].as_u64().unwrap();
    let daemon: u32 = younger.line().parse().unwrap();
    younger.expect("paused");
    until_state(command, |state| state == Some('T'));
    let state = state_of(daemon.into());
    send("-KILL", daemon);
    assert_matches!(state, Some('S' | 'R'));
}

#[test]
fn a_paused_process_that_becomes_a_daemon_continues() {
    let machine = Machine::new();
    let _older = machine.hold("--mem 350M");
    let mut younger = machine.start(
        "--mem 10M",
        &format!("setsid sh -c 'echo $$; exec {} 100 1000' & wait", hog().display()),
    );
    let command = younger.expect("started")["pid"].as_u64().unwrap();
    let detached: u32 = younger.line().parse().unwrap();
    younger.expect("paused");
    until_state(detached.into(), |state| state == Some('T'));
    send("-KILL", command.try_into().unwrap());
    younger.end();
    let state = state_of(detached.into());
    send("-KILL", detached);
    assert!(state.is_some_and(|state| state != 'T'), "{state:?}");
}

#[test]
fn a_paused_process_continues_when_proxy_and_watcher_are_killed_at_once() {
    if !is_installed("ps") {
        return;
    }
    let machine = Machine::new();
    let _older = machine.hold("--mem 350M");
    let detach = format!("setsid sh -c 'echo $$; exec {} 100 1000' & wait", hog().display());
    let mut younger =
        machine.start("--mem 10M", &format!("echo $PPID $(ps -o ppid= $PPID); {detach}"));
    younger.expect("started");
    let both = younger.line();
    let detached = younger.line().parse::<u32>().unwrap();
    younger.expect("paused");
    until_state(detached.into(), |state| state == Some('T'));
    for signal in ["-STOP", "-KILL"] {
        both.split(' ').for_each(|pid| send(signal, pid.parse().unwrap()));
    }
    until_state(detached.into(), |state| state.is_some_and(|state| state != 'T'));
    send("-KILL", detached);
}

#[test]
fn pkill_reaches_the_command_once_whether_its_pattern_matches_that_or_not() {
    if !is_installed("pkill") {
        return;
    }
    for (signal, pattern) in [("INT", "share --"), ("TERM", "share --"), ("INT", "sh command")] {
        // Signals are passed on in order, so WINCH comes last. The shell spins, because a `sleep`
        // would get them too.
        let script = format!(
            r#"cat >command <<'END'
            trap 'echo got' {signal}; trap exit WINCH
            ulimit -t 60; pkill -{signal} -s 0 -f '{pattern}'; kill -WINCH $1; while :; do :; done
END
            setsid -w sh -c 'exec env --default-signal "$TRIPOD" share -- sh command $$'"#
        );
        assert_eq!(Machine::new().shell(&script), "got\n", "{signal} to {pattern}");
    }
}

#[test]
fn a_request_to_end_that_goes_to_the_whole_group_reaches_the_command_once() {
    // The proxy is stopped until the command has had its own signal. Signals are passed on in
    // order, so WINCH comes last.
    let command = r#"trap 'echo term; kill -WINCH $1; kill -CONT $1' TERM; trap exit WINCH
        ulimit -t 60; kill -STOP $1; kill -TERM 0; while :; do :; done"#;
    let script = format!(
        "cat >command <<'END'\n{command}\nEND\nsetsid -w sh -c 'exec \"$TRIPOD\" share -- sh command $$'"
    );
    assert_eq!(Machine::new().shell(&script), "term\n");
}

#[test]
fn a_limit_on_the_size_of_files_ends_only_a_command_that_writes() {
    let script = "(ulimit -c 0; ulimit -f 0; share -- echo ran; share -- sh -c 'echo >file' || kill -l $?) 2>/dev/null | cat";
    assert_eq!(Machine::new().shell(script), "ran\nXFSZ\n");
}

#[test]
fn the_proc_of_another_namespace_is_named() {
    let machine = Machine::new();
    if machine.shell("unshare -rpf true 2>&- && echo works || true").is_empty() {
        return skip("a namespace of processes");
    }
    for verb in ["share -- echo ran", "map -q echo ::: ran"] {
        let said = machine.shell(&format!("unshare -rpf \"$TRIPOD\" {verb}"));
        let cause = if crate::harness::is_portable() { "the system" } else { "/proc" };
        assert!(
            said.starts_with(&format!("ran\ntripod: cannot measure memory, because {cause}")),
            "{said}"
        );
    }
}
