//! Runs the tests in `python/tests`, of the Python package and of `tripod work`.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use tripod_testing::{is_installed, skip};

use crate::harness::{TestDir, lacks_linux, stderr, stdout};

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../python");

/// Like `python3 -m unittest`, but fails if no test is selected, and prints a line for each skipped
/// one. The reason of a skip names what the test lacks.
const RUNNER: &str = r#"
import sys, unittest
result = unittest.main(module=None, buffer=True, failfast=True, exit=False).result
for test, reason in result.skipped:
    print(f"\nlacks {reason}, for {test.id()}")
if not result.wasSuccessful():
    sys.exit(1)
if not result.testsRun and not result.skipped:
    sys.exit("no test has run")
"#;

/// Lets the programs that `command` starts import the package.
pub(crate) fn with_package(command: &mut Command) -> &mut Command {
    command.env("PYTHONPATH", format!("{PACKAGE}:{PACKAGE}/tests"))
}

/// The quick tests of what depends on the version of Python.
const FOR_EACH_VERSION: [&str; 10] = [
    "test_adding.Waits",
    "test_client.Steps",
    "test_django",
    "test_flows.InQueue",
    "test_fork.LikeFreshProcesses",
    "test_gathering",
    "test_guarantees.Timeouts.test_in_a_worker_with_threads",
    "test_new_python",
    "test_ordinary_values",
    "test_values",
];

fn passes(tests: &str) {
    passes_under("python3", &[tests]);
}

/// `name` is that of an installation in the folder `TRIPOD_PYTHONS`, which `.ci/run` fills.
fn passes_under_version(name: &str) {
    let Some(folder) = env::var_os("TRIPOD_PYTHONS") else {
        return skip(&format!("the {name} Python (set TRIPOD_PYTHONS, as .ci/run does)"));
    };
    if !lacks_linux() {
        let python = Path::new(&folder).join(name).join("bin/python");
        passes_under(python.to_str().unwrap(), &FOR_EACH_VERSION);
    }
}

fn passes_under(interpreter: &str, tests: &[&str]) {
    if ![interpreter, "pkill"].into_iter().all(is_installed) {
        return;
    }
    let dir = TestDir::new();
    let mut python = dir.program(interpreter);
    with_package(&mut python)
        .env("TRIPOD", env!("CARGO_BIN_EXE_tripod"))
        .env_remove("TRIPOD_TOKEN");
    let output = python.args(["-c", RUNNER]).args(tests).output().unwrap();
    assert!(output.status.success(), "{}{}", stdout(&output), stderr(&output));
    stdout(&output).lines().filter_map(|line| line.strip_prefix("lacks ")).for_each(skip);
}

#[test]
fn every_class_of_tests_is_run_from_this_file() {
    let is_run = |tests: &str| include_str!("python.rs").contains(&format!("passes({tests:?})"));
    for entry in fs::read_dir(format!("{PACKAGE}/tests")).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        if !module.starts_with("test_") || is_run(module) {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        for class in text.split("\nclass ").filter(|class| class.contains(" def test")) {
            let name = class.split(['(', ':']).next().unwrap();
            // The tests of a base class run with the classes that derive from it.
            let is_base = text.contains(&format!("({name}, "));
            assert!(is_base || is_run(&format!("{module}.{name}")), "nothing runs {module}.{name}");
        }
    }
}

#[test]
fn the_package_works_on_the_oldest_python() {
    passes_under_version("oldest");
}

#[test]
fn the_package_works_on_the_newest_python() {
    passes_under_version("newest");
}

#[test]
fn the_package_works_on_free_threaded_python() {
    passes_under_version("free-threaded");
}

#[test]
fn an_outage_or_a_killed_worker_repeats_nothing() {
    passes("test_interruptions");
}

#[test]
fn the_client_adds_tasks() {
    passes("test_client");
    passes("test_gathering");
}

#[test]
fn an_add_within_a_task_adds_one_task() {
    passes("test_adding");
}

#[test]
fn an_add_within_a_transaction_waits_for_the_commit() {
    passes("test_django");
}

#[test]
fn values_arrive_as_their_annotations_say() {
    passes("test_values");
}

#[test]
fn tasks_are_told_apart_and_paired_with_their_results() {
    passes("test_definitions");
}

#[test]
#[ignore = "slow"]
fn tripod_work_follows_what_each_task_needs() {
    passes("test_work.Needs");
}

#[test]
fn what_a_function_declares_holds_on_every_path() {
    passes("test_declared.Options");
    passes("test_declared.Schedules");
}

#[test]
fn what_a_task_prints_belongs_to_it() {
    passes("test_output");
}

#[test]
fn a_task_with_one_attempt_begins_at_most_once() {
    passes("test_declared.SingleAttempt");
}

#[test]
fn a_result_is_this_tasks_or_an_error_that_says_why() {
    passes("test_results");
}

#[test]
fn tasks_call_and_follow_each_other() {
    passes("test_flows");
}

#[test]
fn nan_and_scalars_without_an_annotation_arrive() {
    passes("test_ordinary_values");
}

#[test]
fn the_package_follows_the_language() {
    passes("test_new_python");
}

#[test]
fn the_server_keeps_its_guarantees() {
    passes("test_guarantees");
}

#[test]
fn forked_processes_share_what_was_loaded() {
    if lacks_linux() {
        return;
    }
    passes("test_fork");
}

#[test]
#[ignore = "slow"]
fn the_plain_worker_keeps_the_rules() {
    passes("test_workers.Plain");
}

#[test]
#[ignore = "slow"]
fn the_worker_under_tripod_work_keeps_the_rules() {
    passes("test_workers.Supervised");
}

#[test]
#[ignore = "slow"]
fn tripod_work_starts_and_stops_processes() {
    passes("test_work.Processes");
}

#[test]
#[ignore = "slow"]
fn tripod_work_keeps_its_budget() {
    passes("test_work.Memory");
}
