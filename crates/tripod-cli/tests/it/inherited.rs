//! A command inherits the settings of Tripod's caller, and none that Tripod or its libraries have
//! chosen for themselves.

use std::fs;

use tripod_testing::has_run_alone;

use crate::harness::{TestDir, lacks_linux, run_on, stderr, stdout};

/// Writes the settings that Linux keeps across `fork` and `exec` to the file `settings`.
const SCRIPT: &str = r"
    exec > settings
    grep -E '^(THP_enabled|Umask|NoNewPrivs|Seccomp|Specul|Cap|Cpus_allowed|Mems_allowed)' /proc/self/status
    for file in limits personality coredump_filter timerslack_ns; do cat /proc/self/$file; done
    echo done
";

#[test]
fn a_command_has_the_settings_of_the_callers_process() {
    if !lacks_linux() {
        compare_with_plain_start();
    }
}

#[test]
fn huge_pages_that_the_caller_has_turned_off_stay_off() {
    if lacks_linux() || has_run_alone() {
        return;
    }
    tripod_os::memory::avoid_huge_pages();
    let settings = compare_with_plain_start();
    assert!(!settings.contains("THP_enabled:\t1"), "{settings}");
}

/// Checks that each verb gives [`SCRIPT`] the settings of a plain start, and returns those.
fn compare_with_plain_start() -> String {
    let dir = TestDir::new();
    fs::write(dir.path().join("script"), SCRIPT).unwrap();
    fs::write(dir.path().join("tasks.toml"), "[task.a]\ncommand = 'sh script'\n").unwrap();
    let settings_of = |command| {
        let output = run_on(command, b"argument\n");
        assert!(output.status.success(), "{}{}", stdout(&output), stderr(&output));
        let file = dir.path().join("settings");
        let settings = fs::read_to_string(&file).unwrap();
        fs::remove_file(file).unwrap();
        settings
    };
    let mut plain = dir.program("sh");
    plain.arg("script");
    let expected = settings_of(plain);
    assert!(expected.contains("Max open files") && expected.ends_with("done\n"), "{expected}");
    for (verb, arguments) in [
        ("map", &["sh", "script"][..]),
        ("parallel", &["sh", "script"]),
        ("xargs", &["sh", "script"]),
        ("share", &["--", "sh", "script"]),
        ("run", &["tasks.toml"]),
    ] {
        let mut command = dir.tripod(verb);
        command.args(arguments);
        assert_eq!(settings_of(command), expected, "under `tripod {verb}`");
    }
    expected
}
