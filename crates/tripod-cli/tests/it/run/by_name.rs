//! `tripod run TASK`, the list of tasks, and tasks without a command.

use std::process::Output;

use super::{check_refused, printed, read, write};
use crate::harness::{TestDir, run_on, stderr, stdout};

const TASKS: &str = r#"
[task.test]
description = """Run the
    tests"""
command = "echo test $n"
matrix.n = [1, 2]
after = "build"

[task.build]
command = "echo build; cp source build"
inputs = "source"
outputs = "build"

[task.everything]
description = "Costs ${much}"
after = "test"
"#;

/// A project with `tasks.toml` and the directory `sub`.
fn project() -> TestDir {
    let dir = TestDir::new();
    [("tasks.toml", TASKS), ("source", "text"), ("sub/file", "")]
        .iter()
        .for_each(|(path, text)| write(&dir, path, text));
    dir
}

fn run_in(dir: &TestDir, directory: &str, words: &[&str]) -> Output {
    let mut command = dir.tripod("run");
    command.arg("-k").args(words).current_dir(dir.path().join(directory));
    run_on(command, b"")
}

#[test]
fn a_task_is_found_upwards_and_runs_in_the_directory_of_its_file() {
    let dir = project();
    let output = run_in(&dir, "sub", &["test:2", "--log", "log", "--joblog", "jobs"]);
    assert_eq!(stdout(&output), "build\ntest 2\n", "{}", stderr(&output));
    assert_eq!(read(&dir, "build"), "text");
    assert!(!read(&dir, "sub/log/events.jsonl").is_empty() && !read(&dir, "sub/jobs").is_empty());
    for words in [&["tasks.toml"][..], &["build", "test"], &["tasks.toml", "everything"]] {
        let output = run_in(&dir, "", words);
        assert_eq!(stdout(&output), "test 1\ntest 2\n", "{words:?}: {}", stderr(&output));
    }
}

#[test]
fn a_file_with_tasks_comes_before_a_task_of_its_name() {
    let dir = project();
    write(&dir, "sub/build", "[task.own]\ncommand = 'ls'");
    assert_eq!(stdout(&run_in(&dir, "sub", &["build"])), "build\nfile\n");
    write(&dir, "sub/build", "");
    assert_eq!(stdout(&run_in(&dir, "sub", &["build"])), "build\n");
}

#[test]
fn a_word_that_is_neither_file_nor_task_is_refused() {
    let check = |dir: &TestDir, words: &[&str], part: &str| {
        let output = run_in(dir, "", words);
        assert_eq!(output.status.code(), Some(2));
        assert!(stderr(&output).contains(part), "{}", stderr(&output));
    };
    let dir = project();
    check(&dir, &["biuld"], "there is no task `biuld`; did you mean `build`?");
    check(
        &dir,
        &["build", "os=bsd"],
        "there is no task `os=bsd`; to set a variable, write `--var os=bsd`",
    );
    check(&dir, &["other.toml"], "cannot read other.toml");
    check(&dir, &["source"], "source:1: this is not valid TOML");
    std::fs::remove_file(dir.path().join("tasks.toml")).unwrap();
    check(&dir, &[], "there is no tasks.toml");
    check(&dir, &["test"], "cannot read test as a task file, and there is no tasks.toml");
}

#[test]
fn without_words_the_tasks_are_listed_and_none_runs() {
    let dir = project();
    let output = run_in(&dir, "sub", &[]);
    assert_eq!(stdout(&output), "test        Run the tests\nbuild\neverything  Costs ${much}\n");
    assert!(output.status.success() && !dir.path().join(".tripod").exists());
}

#[test]
fn a_task_without_a_command_stands_for_its_dependencies() {
    let dir = project();
    let tasks = "
        [task.build]\ncommand = 'true'\ninputs = 'source'
        [task.db]\ncommand = 'echo $$ > pid; echo up; exec sleep 1000'
        service = true\nready.output = 'up'
        [task.inner]\nafter = ['build', 'db']
        [task.setup]\nafter = 'inner'
        [task.test]\ncommand = 'kill -0 $(cat pid) && echo test'\nafter = 'setup'\ninputs = 'sub'
        [task.all]\nafter = 'test'
        [task.other]\ncommand = 'echo other'";
    for contents in ["one", "two"] {
        write(&dir, "source", contents);
        let all = || printed(&dir, tasks, &["--only", "all"]).replace("up\n", "");
        assert_eq!([all(), all()], ["test\n", ""]);
    }
    check_refused("[task.a]\ntimeout = '1s'", &[], &["task `a` has no command, but `timeout`"]);
}

#[test]
fn a_field_of_another_runner_is_answered_with_ours() {
    for (theirs, ours) in [("sources", "inputs"), ("deps", "after"), ("cmds", "command")] {
        let part = format!("{theirs}: unknown field; write `{ours}`");
        check_refused(&format!("[task.a]\n{theirs} = ['${{x}}']"), &[], &[&part]);
    }
    check_refused("[task.a]\nxyz = 1", &[], &["there are: command, after,"]);
}
