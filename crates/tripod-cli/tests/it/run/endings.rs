//! Tasks that may fail, tasks that always run, and the records of those that were not run.

use serde_json::json;

use super::{check_refused, interrupt, printed, read, run, start, task_results, why, write};
use crate::harness::{PipeReader, TestDir, records, send, stderr, stdout, wait};

#[test]
fn a_failure_that_is_allowed_stops_nothing() {
    let dir = TestDir::new();
    let tasks = "
        [task.lint]\ncommand = 'exit 3'\nmay_fail = true
        [task.next]\ncommand = 'echo next'\nafter = 'lint'";
    let output = run(&dir, tasks, &["--fail-fast", "--resume"]);
    let said = stderr(&output);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(0), "next\n"), "{said}");
    assert!(said.contains("lint failed (exit code 3, allowed): exit 3"), "{said}");
    assert!(said.contains("2 commands: 1 succeeded, 1 failed as allowed;"), "{said}");
    assert!(why(&dir, &["next"]).contains("It needed lint, done at"));
    let resumed = run(&dir, tasks, &["--resume", "--json"]);
    let [lint, _, summary] = &records(&resumed)[..] else { panic!("{}", stdout(&resumed)) };
    assert_eq!([&lint["outcome"], &lint["may_fail"]], [&json!("failed"), &json!(true)]);
    assert_eq!([&summary["failed"], &summary["failed_allowed"], &summary["exit_code"]], [1, 1, 0]);
}

/// `work` does what the file of that name says.
const WITH_CLEANUP: &str = "
[task.last]
command = 'echo last >> ran'
always = true
after = 'clean'

[task.clean]
command = 'echo clean >> ran; . ./clean'
always = true

[task.work]
command = '. ./work'

[task.next]
command = 'echo next >> ran'
after = 'work'

[task.end]
command = 'true'
after = 'next'
";

fn bench_with(work: &str, clean: &str) -> TestDir {
    let dir = TestDir::new();
    write(&dir, "work", work);
    write(&dir, "clean", clean);
    dir
}

#[test]
fn tasks_that_always_run_come_last_and_again_when_resumed() {
    let dir = bench_with("", "");
    let planned = printed(&dir, WITH_CLEANUP, &["--dry-run"]);
    let names: Vec<_> = planned.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(names, ["work", "next", "end", "clean", "last"]);
    printed(&dir, WITH_CLEANUP, &["-j4"]);
    printed(&dir, WITH_CLEANUP, &["--resume"]);
    assert_eq!(read(&dir, "ran"), "next\nclean\nlast\nclean\nlast\n");
}

#[test]
fn they_run_after_a_failure_and_what_was_not_run_has_a_record() {
    for options in [&[][..], &["--fail-fast"], &["--halt", "now,fail=1"]] {
        let output = run(
            &bench_with("false", "false"),
            WITH_CLEANUP,
            &[options, &["-k", "--json"]].concat(),
        );
        assert_eq!(output.status.code(), Some(1));
        let not_run = ["next dependency_failed work", "end dependency_failed work"];
        let expected = [&["work failed"][..], &not_run, &["clean failed", "last succeeded"]];
        assert_eq!(task_results(&output), expected.concat(), "{options:?}");
        let next = json!({
            "v": 1, "type": "not_run", "number": 2, "argument": "next",
            "cause": "dependency_failed", "failed_dependency": "work",
        });
        let records = records(&output);
        assert_eq!((&records[1], &records[5]["not_run"]), (&next, &json!(2)));
    }
}

#[test]
fn a_halt_kills_what_runs_and_gives_up_what_waits_before_they_run() {
    let dir = bench_with("cat fifo; false", "");
    dir.fifo();
    let tasks = format!(
        "{WITH_CLEANUP}[task.slow]\ncommand = 'echo > fifo; sleep 1000'
        [task.queued]\ncommand = 'true'\nmatrix.n = [1, 2, 3]"
    );
    let output = run(&dir, &tasks, &["--halt", "now,fail=1", "-kj2", "--json"]);
    let queued = ["queued:1 stopped", "queued:2 stopped", "queued:3 stopped"];
    let expected = [&["slow killed"][..], &queued, &["clean succeeded", "last succeeded"]];
    assert_eq!(task_results(&output)[3..], expected.concat());
}

/// Says that it runs, and waits for the test.
const PAUSE: &str = "mkfifo go; echo up > fifo; cat go";

#[test]
fn they_run_after_the_first_ctrl_c_whenever_it_comes() {
    for (work, clean, next) in [(PAUSE, "", "next stopped"), ("", PAUSE, "next succeeded")] {
        let dir = bench_with(work, clean);
        let fifo = dir.fifo();
        let mut child = start(&dir, WITH_CLEANUP, &["--json", "-k"]);
        PipeReader::open(&fifo).until_all_are_gone();
        interrupt(&mut child);
        write(&dir, "go", "");
        let output = wait(child);
        assert_eq!(output.status.code(), Some(130));
        let task_results = task_results(&output);
        assert_eq!(
            [&task_results[1], &task_results[3], &task_results[4]],
            [next, "clean succeeded", "last succeeded"]
        );
    }
}

#[test]
fn they_do_not_run_after_the_second() {
    let dir = bench_with(PAUSE, "");
    let fifo = dir.fifo();
    let mut child = start(&dir, WITH_CLEANUP, &["--json", "-k"]);
    PipeReader::open(&fifo).until_all_are_gone();
    interrupt(&mut child);
    send("-INT", child.id());
    let expected = ["work killed", "next stopped", "end stopped", "clean stopped", "last stopped"];
    assert_eq!(task_results(&wait(child)), expected);
}

#[test]
fn only_keeps_those_that_belong_to_the_chosen_tasks() {
    let tasks = "
        [task.a]\ncommand = 'echo a'
        [task.b]\ncommand = 'echo b'
        [task.of-b]\ncommand = 'echo of-b'\nalways = true\nafter = 'b'
        [task.of-both]\ncommand = 'echo of-both'\nalways = true\nafter = ['a', 'b']
        [task.of-all]\ncommand = 'echo of-all'\nalways = true";
    assert_eq!(printed(&TestDir::new(), tasks, &["-k", "--only", "a"]), "a\nof-both\nof-all\n");
    let later = format!("{tasks}\n[task.c]\ncommand = 'true'\nafter = 'of-all'");
    check_refused(&later, &[], &["task `c`: after: `of-all` runs at the very end"]);
}
