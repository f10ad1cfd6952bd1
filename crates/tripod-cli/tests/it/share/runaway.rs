//! A command that outgrows the budget, its limit or the machine.

use std::fs::File;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;

use super::growth::grow;
use super::{Caller, MIB, Machine, finish, state_of, until_state};
use crate::harness::{can_mount, hog, lacks_linux, stderr};

impl Machine {
    /// Sets what the callers of [`start_with_meminfo`](Self::start_with_meminfo) find available.
    pub(super) fn set_available(&self, mib: u64) {
        let path = self.dir.path().join("meminfo");
        let mut file = File::options().write(true).create(true).truncate(false).open(path).unwrap();
        let text = format!("MemTotal: 9000000 kB\nMemAvailable: {:09} kB\n", mib << 10);
        file.write_all(text.as_bytes()).unwrap();
    }

    /// `None` if this machine allows no mount namespace.
    pub(super) fn start_with_meminfo(&self, options: &str, script: &str) -> Option<Caller> {
        if lacks_linux() || !can_mount("mount --bind /dev/null /proc/meminfo") {
            return None;
        }
        let share = self.command(&format!("--json {options}"), script);
        let mut command = self.dir.program("unshare");
        let mount = r#"mount --bind meminfo /proc/meminfo && exec "$0" "$@""#;
        command.args(["--map-root-user", "--mount", "sh", "-c", mount]);
        command
            .arg(share.get_program())
            .args(share.get_args())
            .env("TRIPOD", env!("CARGO_BIN_EXE_tripod"));
        let mut caller = Caller::start(command);
        let first = caller.message();
        assert!(first.contains("started"), "{first}");
        Some(caller)
    }
}

#[test]
fn a_command_beyond_the_budget_runs_and_is_told_so_once() {
    let machine = Machine::new();
    let mut command = machine.command("", &format!("{} 80", hog().display()));
    command.env("TRIPOD_SHARE_MEM", "50M");
    let output = finish(command);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(stderr(&output).matches("more than the whole budget of 50 MiB").count(), 1);
}

#[test]
fn a_command_beyond_its_limit_is_killed_even_if_it_is_nested() {
    let machine = Machine::new();
    assert!(machine.run("--max-mem 50M", &format!("{} 20", hog().display())).status.success());
    let mut caller = machine.start("--max-mem 50M", &grow(80));
    caller.expect("started");
    assert_eq!(caller.expect("out_of_memory")["limit_bytes"], 50 * MIB);
    assert_eq!(caller.end().signal(), Some(libc::SIGKILL));
    let nested = format!("$TRIPOD share --max-mem 50M -- {} 80 1000; exit $?", hog().display());
    let output = machine.run("", &nested);
    assert_eq!(output.status.code(), Some(137));
    assert!(stderr(&output).contains("--max-mem 50 MiB"), "{output:?}");
}

#[test]
fn a_runaway_is_killed_even_if_it_is_alone_or_a_daemon() {
    for prefix in ["", "setsid"] {
        let machine = Machine::new();
        machine.set_available(1);
        let script = format!("{prefix} sh -c 'echo $$; exec {} 80 1000'; true", hog().display());
        let Some(mut runaway) = machine.start_with_meminfo("", &script) else { return };
        let pid = runaway.line().parse().unwrap();
        runaway.expect("out_of_memory");
        assert_eq!(runaway.end().signal(), Some(libc::SIGKILL));
        until_state(pid, |state| state.is_none());
    }
}

#[test]
fn a_command_within_its_given_size_is_no_runaway() {
    let machine = Machine::new();
    machine.set(b"[share]\nmem = '20M'\n");
    machine.set_available(1);
    let Some(mut large) = machine.start_with_meminfo("--mem 300M", &grow(200)) else { return };
    let pid = large.line().parse().unwrap();
    machine.until(|list| list.len() == 1 || list[0]["used_bytes"].as_u64() > Some(200 * MIB));
    assert!(state_of(pid).is_some() && large.end().success());
}

#[test]
fn a_machine_that_is_short_of_memory_pauses_a_younger_command_that_grows() {
    let machine = Machine::new();
    machine.set_available(9000);
    let _oldest = machine.hold("--mem 10M");
    let script = format!("read line; {}", grow(80));
    let Some(mut younger) = machine.start_with_meminfo("--mem 100M", &script) else { return };
    machine.set_available(30);
    younger.type_in("grow");
    younger.expect("paused");
    machine.set_available(9000);
    younger.expect("resumed");
}

#[test]
fn the_run_after_a_runaway_does_not_wait_for_the_whole_budget() {
    let machine = Machine::new();
    machine.set(b"[share]\nmem = '50M'\n");
    let script = format!("[ -e mended ] || {{ : > mended; {} 80; kill -9 $$; }}", hog().display());
    assert_eq!(machine.run("", &script).status.signal(), Some(libc::SIGKILL));
    let _other = machine.hold("--mem 20M");
    assert!(machine.run("--max-wait 0", &script).status.success());
}
