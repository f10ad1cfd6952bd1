//! Real builds share four processors.
//!
//! A job says that it runs, and then waits for a lock that the test holds.

use std::fs::{self, File};
use std::process::Command;

use super::{Caller, Machine, finish};
use crate::harness::{stderr, stdout, within_deadline};

const JOB: &str = "echo >> started; flock -s gate true";

struct Builds {
    machine: Machine,
    gate: File,
}

impl Builds {
    fn new() -> Self {
        let machine = Machine::new();
        let folder = machine.bench.path();
        let targets = "a b c d e f g h";
        fs::write(folder.join("Makefile"), format!("all: {targets}\n{targets}:\n\t@{JOB}\n"))
            .unwrap();
        let builds: String =
            targets.split(' ').map(|name| format!("build {name}: job\n")).collect();
        fs::write(folder.join("build.ninja"), format!("rule job\n  command = {JOB}\n{builds}"))
            .unwrap();
        fs::write(folder.join("started"), "").unwrap();
        let gate = File::create(folder.join("gate")).unwrap();
        gate.lock().unwrap();
        Self { machine, gate }
    }

    fn start(&self, line: &str) -> Caller {
        let mut command = self.machine.bench.tripod("share");
        command
            .args(["--mem", "10M"])
            .args(line.split(' '))
            .env_remove("CARGO_MAKEFLAGS")
            .env_remove("MFLAGS");
        Caller::start(command)
    }

    /// Waits until so many jobs have started, and checks that the ledger allows no more.
    #[track_caller]
    fn assert_jobs(&self, count: u64) {
        let started = self.machine.bench.path().join("started");
        let path = started.clone();
        within_deadline(move || {
            while path.metadata().unwrap().len() < count {
                std::thread::yield_now();
            }
        });
        self.machine.until(|list| list[0]["jobs"]["taken"] == count);
        assert_eq!(started.metadata().unwrap().len(), count);
    }

    fn finish(self, callers: &mut [Caller]) {
        self.gate.unlock().unwrap();
        for caller in callers {
            assert!(caller.end().success());
            assert_eq!(caller.message(), "", "no warning");
        }
        self.machine.assert_nothing_is_left();
    }
}

/// Whether a program is there, in a version that speaks the protocol.
fn has(program: &str, version_min: [u32; 2]) -> bool {
    let output = Command::new(program)
        .arg("--version")
        .output()
        .map(|output| stdout(&output))
        .unwrap_or_default();
    let numbers = output
        .split(|letter: char| !letter.is_ascii_digit())
        .filter_map(|number| number.parse().ok());
    let is_there = numbers.take(2).collect::<Vec<u32>>()[..] >= version_min[..];
    if !is_there {
        assert!(
            std::env::var_os("CI").is_none(),
            "{program} {version_min:?} is missing (CI is set)"
        );
        eprintln!("skipped: no {program} {version_min:?}");
    }
    is_there
}

#[test]
fn four_makes_with_eight_jobs_each_run_four_jobs() {
    if !has("make", [4, 2]) {
        return;
    }
    let builds = Builds::new();
    // The first would take all processors until its jobs end, if nobody else were there yet.
    let mut callers: Vec<Caller> = (0..3).map(|_| builds.machine.hold("--mem 1M -j 1")).collect();
    let mut makes = vec![builds.start("make -j 8")];
    while let Some(mut placeholder) = callers.pop() {
        makes.push(builds.start("make -j 8"));
        builds
            .machine
            .until(|list| list.len() == 6 && list[1..].iter().all(|row| row["state"] == "running"));
        placeholder.end();
    }
    builds.assert_jobs(4);
    builds.finish(&mut makes);
}

#[test]
fn make_runs_in_parallel_only_if_somebody_has_asked_for_it() {
    for (line, jobs) in
        [("make -j", 4), ("-j 3 -- make", 3), ("-j 8 -- make -j2", 2), ("-j 2 -- sh -c make", 2)]
    {
        if has("make", [4, 2]) {
            let builds = Builds::new();
            let mut callers = [builds.start(line)];
            builds.assert_jobs(jobs);
            builds.finish(&mut callers);
        }
    }
    let machine = Machine::new();
    fs::write(
        machine.bench.path().join("Makefile"),
        "all: a b c d\na b c d:\n\t@mkdir alone && rmdir alone && echo $(filter -j%,$(MAKEFLAGS))",
    )
    .unwrap();
    assert_eq!(stdout(&machine.run("", "make")), "\n".repeat(4));
}

#[test]
fn the_number_of_jobs_counts_without_a_jobserver_too() {
    let machine = Machine::new();
    let script = "unset MAKEFLAGS; $TRIPOD share -j 3 -- printenv MAKEFLAGS";
    assert_eq!(stdout(&machine.run("", script)), " -j3\n");
}

#[test]
fn ninja_gets_the_free_processors_and_those_of_a_killed_build() {
    if !has("ninja", [1, 13]) || !has("make", [4, 2]) {
        return;
    }
    let builds = Builds::new();
    let killed = builds.start("make -j 8");
    builds.assert_jobs(4);
    drop(killed);
    builds.machine.until(|list| list.len() == 1);
    fs::write(builds.machine.bench.path().join("started"), "").unwrap();
    let mut callers = [builds.start("ninja -j 8")];
    builds.assert_jobs(4);
    builds.finish(&mut callers);
}

#[test]
fn a_build_gets_the_tokens_that_another_command_leaves_unused() {
    if has("make", [4, 2]) {
        let builds = Builds::new();
        let mut other = builds.machine.hold("--mem 1M");
        let mut callers = [builds.start("make -j 8")];
        builds.machine.until(|list| list.len() == 3 && list[2]["jobs"] == 3);
        other.end();
        builds.assert_jobs(4);
        builds.finish(&mut callers);
    }
}

#[test]
fn cargo_compiles_as_many_crates_at_once_as_it_gets_tokens() {
    let builds = Builds::new();
    let folder = builds.machine.bench.path();
    fs::write(
        folder.join("Cargo.toml"),
        "[package]\nname = \"many\"\nedition = \"2024\"\n[workspace]",
    )
    .unwrap();
    fs::create_dir_all(folder.join("src/bin")).unwrap();
    (0..6).for_each(|number| {
        fs::write(folder.join(format!("src/bin/b{number}.rs")), "fn main() {}").unwrap()
    });
    let wrapper = format!("#!/bin/sh\ncase \"$*\" in *src/bin/*) {JOB};; esac\nexec \"$@\"\n");
    // Not written by this process, whose children could hold the file open while it is executed.
    let mut install = Command::new("sh");
    install
        .args(["-c", "printf %s \"$0\" > wrapper; chmod +x wrapper", &wrapper])
        .current_dir(folder);
    assert_eq!(stderr(&finish(install)), "");
    let line = format!(
        "{} check -q --offline -j 3 --target-dir target --config build.rustc-wrapper='./wrapper'",
        env!("CARGO")
    );
    let mut callers = [builds.start(&line)];
    builds.assert_jobs(3);
    builds.finish(&mut callers);
}
