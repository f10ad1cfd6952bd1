//! Tasks with names, which need each other.

use std::fs;
use std::io::Read;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use insta::assert_snapshot;

use crate::harness::{
    PipeReader, TestDir, assert_session, records, run_on, send, stderr, stdout, transcript, wait,
    within_deadline,
};

mod by_name;
mod declared;
mod endings;
mod fingerprints;
mod gathering;
mod idle;
mod matrix_sources;
mod names;
mod pipelines;
mod planning;
mod random;
mod services;
mod temporary;
mod up_to_date;
mod variables;

/// Runs `tripod run -` with `options` on the tasks in `text`.
fn run(dir: &TestDir, text: &str, options: &[&str]) -> Output {
    let mut command = dir.tripod("run");
    command.arg("-").args(options);
    let text = text.to_owned();
    within_deadline(move || run_on(command, text.as_bytes()))
}

/// The output of a run that succeeds.
#[track_caller]
fn printed(dir: &TestDir, text: &str, options: &[&str]) -> String {
    let output = run(dir, text, options);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    stdout(&output)
}

/// Starts `tripod run` on a file with the tasks in `text`.
fn start(dir: &TestDir, text: &str, options: &[&str]) -> Child {
    // A run that has just started may be reading it.
    if read(dir, "tasks.toml") != text {
        write(dir, "tasks.toml", text);
    }
    let mut command = dir.tripod("run");
    command.arg("tasks.toml").args(options).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// Waits until a run that was [started](start) has written `text` on standard error.
fn await_message(child: &mut Child, text: &'static str) {
    let mut stream = child.stderr.take().unwrap();
    child.stderr = Some(within_deadline(move || {
        let mut said = Vec::new();
        let mut byte = [0];
        while !said.ends_with(text.as_bytes()) {
            stream.read_exact(&mut byte).unwrap();
            said.extend(byte);
        }
        stream
    }));
}

/// Presses Ctrl-C for the first time, and waits until the run has noticed.
fn interrupt(child: &mut Child) {
    send("-INT", child.id());
    await_message(child, "tripod: interrupted");
}

/// The name of each task in the output of `--json`, with its outcome or why it has none.
fn task_results(output: &Output) -> Vec<String> {
    let task_result = |record: &serde_json::Value| {
        let fields = ["argument", "outcome", "cause", "failed_dependency"];
        fields.iter().filter_map(|name| record[name].as_str()).collect::<Vec<_>>().join(" ")
    };
    records(output).iter().filter(|record| record["type"] != "summary").map(task_result).collect()
}

/// Runs a script of bash, and compares its output. In the script, `task NAME COMMAND FIELD...` adds
/// a task to `tasks.toml`. `t` runs that file, keeps the messages in `err`, and prints any exit
/// code but 0. `said TEXT` prints these messages if they lack the text.
#[track_caller]
fn check(script: &str, expected: &str) {
    let setup = r#"
        t() { tripod run tasks.toml -j1 "$@" 2> err || echo "exit $?"; }
        task() { printf '%s\n' "[task.$1]" "command = '''$2 '''" "${@:3}" >> tasks.toml; }
        said() { grep -qF -- "$1" err || cat err; }
        SHEET='matrix.sample.sheet = "s.csv"' LANES='matrix.lane.sheet = "s.csv"'"#;
    crate::fleet::check(None, &format!("{setup}\n{script}"), expected);
}

/// What `tripod why` says.
fn why(dir: &TestDir, arguments: &[&str]) -> String {
    stdout(&dir.tripod("why").args(arguments).output().unwrap())
}

/// 40 seeds, or as many as 8 s allow. `TRIPOD_RUN_SEEDS=100..5000` gives those instead.
fn seeds() -> impl Iterator<Item = u64> {
    let seeds = std::env::var("TRIPOD_RUN_SEEDS").ok().map(|range| {
        let (first, end) = range.split_once("..").expect("a range such as 0..100");
        first.parse().unwrap()..end.parse().unwrap()
    });
    let (began, is_timed) = (Instant::now(), seeds.is_none());
    let has_time = move |_: &u64| !is_timed || began.elapsed() < Duration::from_secs(8);
    seeds.unwrap_or(0..40).take_while(has_time).inspect(|seed| eprintln!("seed {seed}"))
}

fn read(dir: &TestDir, path: &str) -> String {
    fs::read_to_string(dir.path().join(path)).unwrap_or_default()
}

fn write(dir: &TestDir, path: &str, contents: impl AsRef<[u8]>) {
    let path = dir.path().join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, contents).unwrap();
}

/// Four tasks, of which two need the first and the last needs those two.
const DIAMOND: &str = r#"
[task.join]
command = "cat left right"
after = ["left", "right"]

[task.left]
command = "sed 's/$/ left/' top | tee left"
after = "top"

[task.right]
command = "[ ! -e broken ] && sed \"s/$/ $SIDE/\" top > right"
after = ["top"]
env = { SIDE = "right 'side'" }

[task.top]
command = ["sh", "-c", "echo 'a  b' > top"]
"#;

#[test]
fn a_diamond_runs_from_top_to_bottom() {
    let dir = TestDir::new();
    write(&dir, "tasks.toml", DIAMOND);
    assert_session!(dir.terminal(""), @r#"
    $ tripod run
    join
    left
    right
    top
    $ tripod run --dry-run join
    top: sh -c 'echo '\''a  b'\'' > top'
    left: sed 's/$/ left/' top | tee left
    right: export SIDE; [ ! -e broken ] && sed "s/$/ $SIDE/" top > right
    join: cat left right
    $ tripod run -k --progress none join
    a  b left
    a  b left
    a  b right 'side'
    --- stderr
    ==> left <==
    ==> join <==
    tripod: 4 commands: 4 succeeded; [TIME AND MEMORY]
    $ tripod run --only rigth
    exit code: 2
    --- stderr
    tripod: there is no task `rigth`; did you mean `right`?
    "#);
}

#[test]
fn what_needs_a_task_that_failed_is_not_run_and_the_rest_is() {
    let dir = TestDir::new();
    fs::write(dir.path().join("broken"), "").unwrap();
    let tasks = format!("{DIAMOND}\n[task.end]\ncommand = 'echo end'\nafter = 'join'\n");
    // What comes after those that are not run is printed in its turn.
    let tasks = format!("{tasks}\n[task.other]\ncommand = 'echo other'\n");
    assert_snapshot!(transcript(&run(&dir, &tasks, &["-k", "--progress", "none"])));
}

#[test]
fn a_task_that_succeeds_at_last_lets_the_next_one_run() {
    let dir = TestDir::new();
    let tasks = "
        [task.b]\ncommand = 'echo b'\nafter = 'a'\n
        [task.a]\ncommand = '[ -e again ] || { touch again; exit 1; }'\nretries = 1\n";
    let output = run(&dir, tasks, &["--json"]);
    let records = records(&output);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert_eq!((&records[0]["argument"], &records[0]["attempts"]), (&"a".into(), &2.into()));
    assert_eq!((&records[1]["argument"], &records[1]["stdout"]), (&"b".into(), &"b\n".into()));
}

#[test]
fn only_what_is_wanted_and_what_that_needs_is_run() {
    let dir = TestDir::new();
    let output = run(&dir, DIAMOND, &["-q", "--only", "left"]);
    assert_eq!((output.status.code(), stdout(&output)), (Some(0), "a  b left\n".to_owned()));
    assert!(!dir.path().join("right").exists());
}

fn check_refused(tasks: &str, options: &[&str], parts: &[&str]) {
    let dir = TestDir::new();
    let output = run(&dir, tasks, options);
    let said = stderr(&output);
    assert_eq!((output.status.code(), stdout(&output)), (Some(2), String::new()), "{said}");
    for part in parts {
        assert!(said.contains(part), "{part} is not in {said}");
    }
    assert!(!dir.path().join(".tripod").exists());
}

/// Each of `files` with what `tripod run` says about it.
fn refusals(files: &[&str]) -> String {
    let dir = TestDir::new();
    let refusal =
        |file: &&str| format!("{file}\n--- {}", transcript(&run(&dir, file, &["--mem", "2G"])));
    let all = files.iter().map(refusal).collect::<Vec<_>>().join("\n");
    assert!(!dir.path().join(".tripod").exists());
    all
}

#[test]
fn all_mistakes_are_said_at_once_with_their_lines() {
    let fields = "[task.build]
comand = 'make'
memory = 'lots'
[task.test]
command = 'true'
memory = '3G'
timeout = 'soon'
priority = 'urgent'
env = { '1a' = 'x' }";
    assert_snapshot!(refusals(&[
        fields,
        "[task.build]\ncommand = 'make'\n[task.test]\ncommand = 'true'\nafter = 'biuld'",
        "[task.a]\nafter = 'b'\n[task.b]\nafter = ['free', 'c']\n[task.c]\nafter = 'b'\n[task.free]",
        "[taks.a]\ncommand = 'x'",
        "[task.a]\ncommand = \u{201c}echo \u{201c}a\u{201d}\u{201d}",
        "[task.a]\ncommand =\u{a0}'echo\u{a0}a'",
    ]));
}

#[test]
fn mistakes_in_json_are_named() {
    let task = r#"{"name": "a", "command": "true"}"#;
    assert_snapshot!(refusals(&[
        &format!("{task}\n{task}"),
        &format!("// from the wiki\n{task}"),
        &format!("[{task},]"),
        r#"{"command": "true"}"#,
        r#"{"name": "a", "command": "true", "retries": 2.5}"#,
        r#"{"name": "a", "command": "true", "env": {"A": null}}"#,
        r#"{"name": "a", "command": "true", "after": "b", "after": "c"}"#,
        r#"{"name": "a", "command": "true", "env": {"A": "1", "A": "2"}}"#,
    ]));
}

#[test]
fn a_task_file_may_be_pasted_from_a_page_or_written_by_another_program() {
    let task = r#"{"name": "a", "command": "echo ran"}"#;
    for file in [
        &format!("```json\n{task}\n```"),
        r#"{"name": "a", "command": "echo ran", "retries": 2.0}"#,
    ] {
        assert_eq!(printed(&TestDir::new(), file, &["-q"]), "ran\n", "{file}");
    }
}

#[test]
fn lines_of_json_are_tasks_too() {
    let tasks = r#"{"name": "b", "command": "cat a", "after": ["a"]}
        {"name": "a", "command": ["sh", "-c", "echo x > a"], "timeout": 60}"#;
    let dir = TestDir::new();
    assert_eq!(stdout(&run(&dir, tasks, &["-q"])), "x\n");
}

#[test]
fn after_kill_9_only_the_rest_is_run() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let tasks = "
        [task.first]\ncommand = 'echo first >> ran; echo 1'
        [task.second]
        command = 'echo second >> ran; [ -e fixed ] || { echo up > fifo; exec sleep 1000; }; echo 2'
        after = 'first'
        [task.third]\ncommand = 'echo third >> ran; echo 3'\nafter = 'second'\n";
    fs::write(dir.path().join("tasks.toml"), tasks).unwrap();
    let command = |options: &[&str]| {
        let mut command = dir.tripod("run");
        command.args(["tasks.toml", "-kq"]).args(options).stdout(Stdio::piped());
        command
    };
    let killed = command(&[]).spawn().unwrap();
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    send("-KILL", killed.id());
    wait(killed);
    pipe_reader.until_all_are_gone();
    fs::write(dir.path().join("fixed"), "").unwrap();
    let resumed = wait(command(&["--resume"]).spawn().unwrap());
    assert_eq!((resumed.status.code(), stdout(&resumed)), (Some(0), "1\n2\n3\n".to_owned()));
    let ran = || fs::read_to_string(dir.path().join("ran")).unwrap();
    assert_eq!(ran(), "first\nsecond\nsecond\nthird\n");

    // A task that has become another one is run again, and so is what needs it.
    fs::write(dir.path().join("tasks.toml"), tasks.replace("echo 2", "echo two")).unwrap();
    let changed = wait(command(&["--resume"]).spawn().unwrap());
    assert_eq!((changed.status.code(), stdout(&changed)), (Some(0), "1\ntwo\n3\n".to_owned()));
    assert_eq!(ran(), "first\nsecond\nsecond\nthird\nsecond\nthird\n");
}

/// Fails after it has shown its own arguments, and whether it has the secret.
const SECRETIVE: &str = r#"
[task.publish]
command = """tr '\\0' ' ' < /proc/$$/cmdline; [ "$TOKEN" = "$(cat secret)" ] && echo known; exit 3"""
env = { TOKEN = "hunter2" }
"#;

#[test]
fn only_the_command_sees_the_values_of_its_variables() {
    let dir = TestDir::new();
    fs::write(dir.path().join("secret"), "hunter2").unwrap();
    let failed = run(&dir, SECRETIVE, &[]);
    let shown = stdout(&failed);
    let said = stderr(&failed);
    assert!(shown.contains(" export TOKEN; ") && shown.contains("known\n"), "{shown}");
    assert!(said.contains("publish failed (exit code 3): export TOKEN; "), "{said}");
    let verb = |name: &str, arguments: &[&str]| {
        let output = dir.tripod(name).args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        output
    };
    let outputs = [
        failed,
        run(&dir, SECRETIVE, &["--json"]),
        run(&dir, SECRETIVE, &["--dry-run"]),
        verb("why", &["publish"]),
        verb("why", &["publish", "--json"]),
        verb("report", &["-o", "-"]),
    ];
    for text in outputs.iter().flat_map(|output| [stdout(output), stderr(output)]) {
        assert!(!text.contains("hunter2"), "{text}");
    }
    let mut kept = Command::new("grep");
    kept.args(["-rl", "hunter2", "."]).arg(dir.home()).current_dir(dir.path());
    assert_eq!(stdout(&kept.output().unwrap()), "./secret\n");
}

#[test]
fn a_task_whose_variables_have_changed_is_run_again() {
    let dir = TestDir::new();
    let tasks =
        "[task.a]\ncommand = 'echo $A >> ran; echo $A'\nenv = { A = 'one', B = \"it's\" }\n";
    let ran = || fs::read_to_string(dir.path().join("ran")).unwrap();
    let check = |tasks: &str, expected: &str, all: &str| {
        let output = run(&dir, tasks, &["-q", "--resume"]);
        assert_eq!((stdout(&output).as_str(), ran().as_str()), (expected, all));
    };
    check(tasks, "one\n", "one\n");
    check(tasks, "one\n", "one\n");
    let changed = tasks.replace("one", "two");
    check(&changed, "two\n", "one\ntwo\n");
    check(&changed, "two\n", "one\ntwo\n");

    // Version 0.1.0 has logged the values in the command.
    let events = dir.path().join(".tripod/runs/1/events.jsonl");
    let lines = fs::read_to_string(&events).unwrap();
    let old = lines.lines().map(|line| {
        let mut event: serde_json::Value = serde_json::from_str(line).unwrap();
        if event["type"] == "queued" {
            event.as_object_mut().unwrap().remove("variables_hash").expect("it has variables");
            let value = ["one", "two"][usize::from(event["number"] == 2)];
            let values = format!("export A={value}; export B='it'\\''s'; ");
            let command = event["command"].as_str().unwrap();
            event["command"] = command.replace("export A; export B; ", &values).into();
        }
        event.to_string() + "\n"
    });
    fs::write(&events, old.collect::<String>()).unwrap();
    check(&changed, "two\n", "one\ntwo\n");
    check(&changed.replace("two", "three"), "three\n", "one\ntwo\nthree\n");
}

#[test]
#[ignore = "slow"]
fn results_that_wait_for_a_task_do_not_keep_it_from_starting() {
    let dir = TestDir::new();
    // As many results in files as may wait for an earlier one, before `next` can start.
    let mut tasks = "
        [task.slow]\ncommand = 'until [ -e 127 ]; do sleep 0.01; done; sleep 0.2'
        [task.next]\ncommand = 'echo next'\nafter = 'slow'\n"
        .to_owned();
    for number in 0..130 {
        let command = format!("head -c 1100000 /dev/zero; touch {number}");
        tasks += &format!("[task.{number}]\ncommand = '{command}'\n");
    }
    let output = run(&dir, &tasks, &["-kq", "-j4"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert!(output.stdout.starts_with(b"next\n\0"));
    assert_eq!(output.stdout.len(), 5 + 130 * 1_100_000);
}

#[test]
fn a_file_is_the_same_however_an_editor_has_saved_it() {
    let dir = TestDir::new();
    let toml = "[task.one]\ncommand = \"\"\"\necho a\necho b\"\"\"\n[task.two]\ncommand = 'echo c'\nafter = 'one'\n";
    let marked = format!("\u{feff}{}", toml.replace('\n', "\r\n"));
    let one = r#"{"name": "one", "command": "echo a; echo b", "after": null}"#;
    let two = r#"{"name": "two", "command": "echo c", "after": ["one"]}"#;
    let json =
        [format!("{one}\n{two}"), format!("[{one},\n {two}]"), two.replace(',', ",\n") + one];
    for text in [toml.to_owned(), marked].iter().chain(&json) {
        let output = run(&dir, text, &["-kq"]);
        let mut lines: Vec<_> = stdout(&output).lines().map(str::to_owned).collect();
        lines.sort();
        assert_eq!(
            (lines, output.status.code()),
            (vec!["a".into(), "b".into(), "c".into()], Some(0)),
            "{text}: {}",
            stderr(&output)
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_long_file_with_many_mistakes_is_answered_at_once() {
    let dir = TestDir::new();
    let task = |number| format!("[task.t{number}]\ncommand = 'true'\nafter = 'none{number}'\n");
    let output = run(&dir, &(0..30_000).map(task).collect::<String>(), &[]);
    assert_eq!(output.status.code(), Some(2));
    let said = stderr(&output);
    assert!(said.contains("and 29950 more"), "{}", &said[said.len().saturating_sub(300)..]);
}
