//! A run with nothing to do, after another one.

use std::os::unix::fs::symlink;
use std::time::Duration;
use std::{fs, thread};

use super::{printed, run, write};
use crate::harness::{TestDir, stderr, stdout};

const TASKS: &str = r#"
dotenv = [".env", "local/.env"]
vars = { word = "a" }

[task.copy]
matrix = { sample = { sheet = "samples.csv" } }
command = 'echo copy; cat "$data" > "out/$sample"'
inputs = "${data}"
outputs = "out/${sample}"
temporary = true

[task.total]
command = 'echo total $word ${MODE:-} >&2; echo total; cat "$@" > all'
after = "copy"
outputs = "all"

[task.each]
matrix = { part = { files = "parts/{part}.txt" } }
command = 'echo each'
inputs = "parts/${part}.txt"

[task.check]
command = 'echo check; [ ! -e parts/broken ]'
inputs = ["src/**/*.c", "{src/a.c,extra/b}", "link"]
"#;

/// Projects whose last run had nothing to do, and has remembered that.
fn idle_projects(count: usize) -> Vec<TestDir> {
    let first = TestDir::new();
    let mut projects = Vec::from_iter((1..count).map(|_| first.beside()));
    projects.push(first);
    for dir in &projects {
        write(dir, "samples.csv", "sample,data\na,raw/a\n");
        write(dir, ".env", "A=1");
        for path in ["raw/a", "raw/b", "parts/a.txt", "src/a.c", "src/deep/x.h", "local/x", "x/t"] {
            write(dir, path, "1");
        }
        symlink("x/t", dir.path().join("link")).unwrap();
        printed(dir, TASKS, &[]);
        assert_eq!(printed(dir, TASKS, &[]), "");
    }
    // A file that has just changed could change again within the resolution of its times.
    thread::sleep(Duration::from_millis(2100));
    for dir in &projects {
        assert_eq!(printed(dir, TASKS, &[]), "");
        assert!(is_remembered(dir));
    }
    projects
}

fn is_remembered(dir: &TestDir) -> bool {
    fs::metadata(dir.path().join(".tripod/tasks/idle.json")).is_ok_and(|file| file.len() > 0)
}

#[test]
fn it_says_the_same_without_reading_a_record() {
    let dir = &idle_projects(1)[0];
    for entry in fs::read_dir(dir.path().join(".tripod/tasks")).unwrap().flatten() {
        if entry.file_name().len() > "idle.json".len() {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    let output = run(dir, TASKS, &[]);
    let said = stderr(&output);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(0), ""), "{said}");
    assert!(said.contains("tripod: total is up to date\n"), "{said}");
    assert!(said.contains("tripod: 4 commands: 0 succeeded, 4 skipped; "), "{said}");
}

#[test]
fn no_change_of_a_file_is_missed() {
    type Change = fn(&TestDir);
    let changes: [(Change, &str); 12] = [
        (|dir| write(dir, "raw/a", "2"), "copy total"),
        (|dir| write(dir, "samples.csv", "sample,data\na,raw/b\n"), "copy total"),
        (|dir| write(dir, "all", "2"), "copy total"),
        (|dir| fs::remove_file(dir.path().join("all")).unwrap(), "copy total"),
        (|dir| write(dir, "parts/b.txt", ""), "each"),
        (|dir| write(dir, "src/deep/b.c", ""), "check"),
        (|dir| write(dir, "src/new/b.c", ""), "check"),
        (|dir| write(dir, "extra/b", ""), "check"),
        (|dir| write(dir, "x/t", "2"), "check"),
        (|dir| write(dir, ".env", "A=2"), "check copy each total"),
        (|dir| write(dir, "local/.env", "B=1"), "check copy each total"),
        (|dir| fs::write(dir.path().join(".tripod/tasks/idle.json"), "{\"v\":1").unwrap(), ""),
    ];
    let projects = idle_projects(changes.len());
    projects.iter().zip(changes).for_each(|(dir, (change, _))| change(dir));
    // From now on only the stamps show the changes, and not that they are new.
    thread::sleep(Duration::from_millis(2100));
    for (number, (dir, (_, expected))) in projects.iter().zip(changes).enumerate() {
        let printed = printed(dir, TASKS, &[]);
        let mut names = Vec::from_iter(printed.lines());
        names.sort_unstable();
        assert_eq!(names.join(" "), expected, "change {number}");
    }
}

#[test]
fn nor_is_another_request_or_a_failure_since() {
    let projects = idle_projects(4);
    assert_eq!(printed(&projects[0], TASKS, &["--var", "word=b"]), "copy\ntotal\n");
    assert_eq!(printed(&projects[1], &TASKS.replace("echo each", "echo new"), &[]), "new\n");
    let mut command = projects[2].tripod("run");
    command.arg("-").env("MODE", "fast");
    assert_eq!(stdout(&crate::harness::run_on(command, TASKS.as_bytes())), "copy\ntotal\n");
    let dir = &projects[3];
    write(dir, "parts/broken", "");
    assert_eq!(run(dir, TASKS, &["check", "--force"]).status.code(), Some(1));
    assert!(!is_remembered(dir));
    assert_eq!(stdout(&run(dir, TASKS, &[])), "check\n");
}
