//! The memory budget holds, whatever the commands want.

use std::process::{Command, Output};

use tripod_testing::is_installed;

use crate::harness::{
    TestDir, can_mount, hog, lacks_linux, quiet_machine, records, run_on, stderr, within_deadline,
};

mod calm;
mod contract;
mod counting;
mod kernel_kills;
mod pauses;

const MIB: u64 = 1 << 20;

/// Commands of the given sizes in MiB under a budget: all must finish within it plus a tenth.
///
/// How far growth gets between two looks is a race, so the test holds the machine alone.
fn check(arguments: &[&str], sizes: &[u64], budget_mib: u64) -> serde_json::Value {
    let program = format!("{} {{}} 0.2", hog().display());
    let budget = format!("{budget_mib}M");
    let input: String = sizes.iter().map(|size| format!("{size}\n")).collect();
    let arguments = [&["--json", "--mem", &budget], arguments, &[&program]].concat();
    let machine = quiet_machine();
    let output = TestDir::on_quiet_machine(&machine).run(&arguments, input.as_bytes());
    let records = records(&output);
    let (summary, commands) = records.split_last().unwrap();
    assert_eq!(output.status.code(), Some(0), "{summary}\n{}", stderr(&output));
    assert_eq!(commands.len(), sizes.len());
    for command in commands {
        let wanted: u64 = command["argument"].as_str().unwrap().parse().unwrap();
        assert_eq!(command["stdout"], format!("{wanted}\n"));
    }
    let peak = summary["memory_peak_bytes"].as_u64().unwrap();
    let largest = sizes.iter().max().unwrap() * MIB;
    assert!(peak >= largest, "{summary}: the peak is measured");
    assert!(peak <= budget_mib * MIB * 11 / 10, "{summary}: the budget holds");
    summary.clone()
}

#[test]
fn commands_that_together_want_three_times_the_budget_all_finish_within_it() {
    // 12 x 150 MiB against 600 MiB, and nothing is known of them.
    let summary = check(&["-j", "8"], &[150; 12], 600);
    let waits = &summary["memory_waits"];
    let stops = &summary["memory_stops"];
    assert!(waits.as_u64().unwrap() > 0 && stops == 0, "{summary}");
}

#[test]
fn a_reservation_that_is_large_enough_stops_nobody() {
    let summary = check(&["-j", "8", "--task-mem", "170M"], &[150; 8], 600);
    assert_eq!(summary["memory_stops"], 0);
    assert!(summary["memory_waits"].as_u64().unwrap() > 0, "{summary}");
}

#[test]
fn a_command_that_needs_nearly_all_runs_alone() {
    let summary =
        check(&["--rerun", "-j", "4", "--task-mem", "40M", "-k"], &[100, 380, 100, 100], 420);
    assert!(summary["memory_stops"].as_u64().unwrap() <= 16, "{summary}");
}

#[test]
fn a_command_that_can_never_fit_fails_and_the_others_finish() {
    let program = format!("{} {{}} 0.1", hog().display());
    let arguments = [
        "--json", "--rerun", "--mem", "200M", "-j", "4", &program, ":::", "20", "1000", "30", "40",
    ];
    let output = TestDir::new().run(&arguments, b"");
    assert_eq!(output.status.code(), Some(1));
    let records = records(&output);
    let outcomes: Vec<_> = records
        .iter()
        .filter(|record| record["type"] == "command")
        .map(|record| (record["argument"].as_str().unwrap(), record["outcome"].as_str().unwrap()))
        .collect();
    assert_eq!(outcomes.len(), 4);
    for (argument, outcome) in outcomes {
        let expected = if argument == "1000" { "out_of_memory" } else { "succeeded" };
        assert_eq!(outcome, expected, "{argument}");
    }
    let failed = records.iter().find(|record| record["argument"] == "1000").unwrap();
    let reason = failed["reason"].as_str().unwrap();
    assert!(reason.contains("more than the whole budget of 200 MiB"), "{reason}");
}

#[test]
fn the_command_of_lower_priority_is_killed_although_it_is_older() {
    // The urgent task starts once the other has outgrown its reservation, and both do not fit.
    let tasks = format!(
        "[task.background]\npriority = 'low'\nmemory = '20M'\n\
         command = 'test -s full || \
             dd if=/dev/zero bs=120M count=1 iflag=fullblock | {{ head -c 1 > full; sleep 1000; }}'\n\
         [task.gate]\nmemory = '20M'\ncommand = 'until test -s full; do sleep 0.01; done'\n\
         [task.urgent]\npriority = 'high'\nmemory = '20M'\nafter = 'gate'\ncommand = '{hog} 120 0.1'\n",
        hog = hog().display()
    );
    let dir = TestDir::new();
    std::fs::write(dir.path().join("tasks.toml"), tasks).unwrap();
    let mut run = dir.tripod("run");
    run.args(["--json", "--rerun", "-k", "-j", "2", "--mem", "200M", "tasks.toml"]);
    let output = within_deadline(move || run_on(run, b""));
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let stops: Vec<_> =
        records(&output).iter().take(3).map(|record| record["memory_stops"].clone()).collect();
    assert_eq!(stops, [1, 0, 0]);
}

#[test]
fn a_child_that_borrows_the_memory_of_its_parent_does_not_count() {
    if crate::harness::lacks_linux() || !is_installed("python3") {
        return;
    }
    // The child of `posix_spawn` waits for the pipe before it executes its program.
    let python = "import os; held = b'x' * (100 << 20); open('full', 'w'); \
        os.posix_spawn('/bin/true', ['true'], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 0, 'pipe', os.O_RDONLY, 0)])";
    let dir = TestDir::new();
    std::fs::write(dir.path().join("spawn.py"), python).unwrap();
    let program = "mkfifo pipe; python3 {} & until test -e full; do sleep 0.01; done; sleep 0.3; : > pipe; wait";
    let output = dir.run(&["--json", "--mem", "170M", program, ":::", "spawn.py"], b"");
    let record = &records(&output)[0];
    assert_eq!(
        (&record["outcome"], &record["memory_stops"]),
        (&"succeeded".into(), &0.into()),
        "{record}"
    );
}

#[test]
fn the_memory_of_a_command_is_that_of_its_whole_tree() {
    // Two processes below the shell, and one that has left its process group.
    let hog = hog();
    let hog = hog.display();
    let program = format!("{hog} 60 3 & setsid {hog} 60 3 & {hog} {{}} 3; wait");
    let output = TestDir::new().run(&["--json", "--mem", "1G", &program, ":::", "60"], b"");
    let record = &records(&output)[0];
    let peak = record["memory_peak_bytes"].as_u64().unwrap();
    assert!((180 * MIB..240 * MIB).contains(&peak), "{record}");
}

#[test]
fn a_process_that_has_left_the_tree_is_held_to_the_budget_too() {
    let program = format!(": {{}}; (setsid {} 2000 &) ; sleep 1000", hog().display());
    let arguments = ["--json", "--mem", "100M", &program, ":::", "x"];
    let output = TestDir::new().run(&arguments, b"");
    let records = records(&output);
    assert_eq!(records[0]["outcome"], "out_of_memory", "{}", records[0]);
    let peak = records[1]["memory_peak_bytes"].as_u64().unwrap();
    // It is found up to 100 ms after it left, and grows by 1 GiB/s.
    assert!(peak < 500 * MIB, "{}", records[1]);
}

/// Runs `tripod map` where /proc/meminfo says what the file `meminfo` in the folder does, which
/// commands may change; `None` where the system gives nobody a view of files of their own.
fn run_on_machine(available_kib: u64, arguments: &[&str]) -> Option<Output> {
    verb_on_machine("map", available_kib, arguments)
}

fn verb_on_machine(verb: &str, available_kib: u64, arguments: &[&str]) -> Option<Output> {
    if lacks_linux() || !can_mount("mount --bind /dev/null /proc/meminfo") {
        return None;
    }
    let dir = TestDir::new();
    let meminfo = dir.path().join("meminfo");
    std::fs::write(&meminfo, format!("MemAvailable: {available_kib} kB\n")).unwrap();
    let mut map = dir.tripod(verb);
    map.args(arguments);
    let mut command = Command::new("unshare");
    let view = r#"mount --bind meminfo /proc/meminfo && exec "$0" "$@""#;
    command.args(["--map-root-user", "--mount", "sh", "-c", view]);
    command.arg(map.get_program()).args(map.get_args()).current_dir(dir.path());
    command.envs(map.get_envs().filter_map(|(name, value)| Some((name, value?))));
    Some(within_deadline(move || run_on(command, b"")))
}

#[test]
fn a_machine_that_is_short_of_memory_runs_one_at_a_time_until_it_is_not() {
    // The first fail if two run at once, the last wait for each other.
    let program = "case {} in \
        [1-4]) mkdir alone && sleep 0.1 && rmdir alone;; \
        5) echo 'MemAvailable: 99999999 kB' > meminfo;; \
        *) : > here-{}; until [ -e here-6 -a -e here-7 -a -e here-8 ]; do sleep 0.01; done;; esac";
    let limits = ["--json", "--no-learn", "-j", "3", "--mem", "100G", "--task-mem", "2G"];
    let arguments = [&limits[..], &[program, ":::"], &["1", "2", "3", "4", "5", "6", "7", "8"]];
    let Some(output) = run_on_machine(1_000_000, &arguments.concat()) else { return };
    let said = stderr(&output);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let note = "tripod: system memory is low; no new commands start until ";
    assert_eq!(said.matches(note).count(), 1, "{said}");
    let records = records(&output);
    assert!(records.last().unwrap()["machine_short_ms"].as_u64().unwrap() >= 400, "{records:?}");
}

#[test]
#[ignore = "slow"]
fn a_run_that_starts_while_memory_is_taken_gets_it_back_unless_its_cap_is_given() {
    let program = format!(
        "case {{}} in 1) echo 'MemAvailable: 9999999 kB' > meminfo;; \
            2) {} 60 0.3;; esac",
        hog().display()
    );
    for (cap, code) in [(&[][..], 0), (&["--mem", "30M"], 1)] {
        let arguments =
            [cap, &["--no-learn", "-j", "1", "--delay", "0.3s", &program, ":::", "1", "2"]];
        let Some(output) = run_on_machine(40_000, &arguments.concat()) else { return };
        assert_eq!(output.status.code(), Some(code), "{}", stderr(&output));
    }
}

#[test]
fn a_machine_that_runs_out_of_memory_has_the_youngest_run_again() {
    // The second would hold its memory for long, but for a machine that is out of it.
    let program = format!(
        "case $TRIPOD_TASK in \
            *-1-1) {hog} 60 1 & until [ -e full ]; do sleep 0.01; done; \
                echo 'MemAvailable: 1 kB' > meminfo; wait;; \
            *-2-1) {hog} 60 1000 & sleep 0.3; : > full; wait;; \
            *) echo again; esac; : {{}}",
        hog = hog().display()
    );
    let arguments =
        ["--json", "--rerun", "--no-learn", "-j", "2", "--mem", "1G", &program, ":::", "1", "2"];
    let Some(output) = run_on_machine(300_000, &arguments) else { return };
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let records = records(&output);
    let stops = |number: u64| {
        let record = records.iter().find(|record| record["number"] == number).unwrap();
        record["memory_stops"].as_u64().unwrap()
    };
    assert_eq!([stops(1), stops(2)], [0, 1], "{records:?}");
}

#[test]
fn a_default_budget_kills_no_command_that_exceeds_it() {
    let program = format!("{} {{}}", hog().display());
    let Some(output) = run_on_machine(20_000, &[&program, ":::", "150"]) else { return };
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let said = stderr(&output);
    assert!(
        said.lines().count() == 1 && said.ends_with(" MiB\n") && !said.contains(" of "),
        "{said}"
    );
}

#[test]
fn when_the_machine_runs_out_parallel_repeats_only_a_command_whose_output_it_still_has() {
    // The first command takes the machine's memory away, and ends when the second was killed.
    let program = r#"case $TRIPOD_TASK in
        *-1-1) until [ -e full ]; do sleep 0.01; done; echo 'MemAvailable: 1 kB' > meminfo; until flock -n lock true; do sleep 0.01; done;;
        *-2-1) echo begun; exec 3> lock; flock 3; dd if=/dev/zero bs=60M count=1 iflag=fullblock | (cmp -s -n 1 - /dev/zero; : > full; sleep 1000);;
        *) echo begun; esac; :"#;
    for (printing, code, said) in [
        ("--group", 0, "it runs again"),
        ("--line-buffer", 1, "does not run again"),
        ("-u", 1, "does not run again"),
    ] {
        // With retries, it does not matter whether the command seems to have written files.
        let arguments = [printing, "-j2", "--retries=2", program, ":::", "1", "2"];
        let Some(output) = verb_on_machine("parallel", 300_000, &arguments) else { return };
        assert_eq!(
            (output.status.code(), &output.stdout[..]),
            (Some(code), &b"begun\n"[..]),
            "{output:?}"
        );
        assert!(stderr(&output).contains(said), "{output:?}");
    }
}

#[test]
fn without_the_file_of_peaks_the_estimates_of_earlier_releases_count() {
    let dir = TestDir::new();
    let program = format!("{} {{}} 0.2", hog().display());
    let reserved_bytes = |size| {
        let output = dir.run(&["--json", "--mem", "1G", &program, ":::", size], b"");
        records(&output)[0]["memory_reserved_bytes"].as_u64().unwrap()
    };
    reserved_bytes("400");
    let remove = ["-name", "learned-peaks", "-print", "-delete"];
    assert_ne!(Command::new("find").arg(dir.home()).args(remove).output().unwrap().stdout, b"");
    assert!(reserved_bytes("20") >= 400 * MIB);
}
