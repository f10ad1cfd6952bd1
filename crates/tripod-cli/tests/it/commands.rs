//! Tests how a server runs commands, with the example `commands`, which uses the same module
//! without HTTP.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tripod_testing::wait_until;

use crate::harness::{
    PipeReader, TestDir, example, hog, quiet_machine, runner_of, send, within_deadline,
};

struct Server {
    dir: TestDir,
    child: Child,
    orders: ChildStdin,
    answers: Option<BufReader<ChildStdout>>,
}

impl Server {
    fn start(budget_mib: u64, jobs: usize) -> Self {
        Self::start_on(TestDir::new(), budget_mib, jobs)
    }

    fn start_on(dir: TestDir, budget_mib: u64, jobs: usize) -> Self {
        let mut command = Command::new(example("commands"));
        command.arg("output").args([budget_mib.to_string(), jobs.to_string()]);
        command.env("TRIPOD_SHARE_DIR", dir.ledger());
        command.current_dir(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let orders = child.stdin.take().unwrap();
        let answers = child.stdout.take().unwrap();
        Self { dir, child, orders, answers: Some(BufReader::new(answers)) }
    }

    fn order(&mut self, order: &Value) {
        writeln!(self.orders, "{order}").unwrap();
    }

    /// Waits for `count` responses, in any order.
    fn answers(&mut self, count: usize) -> Vec<Value> {
        let mut reader = self.answers.take().unwrap();
        let (reader, answers) = within_deadline(move || {
            let answers = (0..count).map(|_| {
                let mut line = String::new();
                reader.read_line(&mut line).unwrap();
                serde_json::from_str(&line).expect(&line)
            });
            let answers = answers.collect();
            (reader, answers)
        });
        self.answers = Some(reader);
        answers
    }

    /// Sends a request, and waits for its response.
    fn ask(&mut self, order: &Value) -> Value {
        self.order(order);
        self.answers(1).remove(0)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("output").join(name)
    }

    fn output(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).unwrap()
    }
}

impl Drop for Server {
    /// Stops the server and its commands.
    fn drop(&mut self) {
        // It may already have ended.
        let _ = writeln!(self.orders, "{}", json!({"stop_ms": 0}));
        let _ = self.child.wait();
    }
}

/// The endings of the commands, sorted by ID.
fn endings(mut answers: Vec<Value>) -> Vec<String> {
    answers.sort_by_key(|answer| answer["id"].as_u64());
    answers.iter().map(|answer| answer["ending"].as_str().unwrap().to_owned()).collect()
}

/// Starts descendants in several process groups and sessions, which all hold the pipe `fifo` open.
const TREE: &str = "exec 9> fifo; sleep 1000 | sleep 1000 & setsid sleep 1000 & \
                    (setsid sleep 1000 &); echo up >&9;";

#[test]
fn arguments_are_passed_unchanged() {
    let mut server = Server::start(100, 2);
    let hostile = ["a b", "'\"\\", "$HOME `id` $(id)", "-n", "", "*", "new\nline", "; exit 3"];
    let words = [&["printf", "<%s>"], &hostile[..]].concat();
    assert_eq!(server.ask(&json!({"run": 7, "words": words}))["ending"], "succeeded");
    let expected: String = hostile.iter().map(|word| format!("<{word}>")).collect();
    assert_eq!(server.output("7.1.out"), expected);
    assert!(!server.file("7.1.err").exists(), "nothing was written");
}

#[test]
fn a_command_has_its_directory_variables_and_joined_output() {
    let mut server = Server::start(100, 2);
    std::fs::create_dir(server.dir.path().join("a b")).unwrap();
    let script =
        "pwd | sed 's:.*/::'; for i in 1 2 3; do echo $i; echo \"$WORD\" >&2; done; exit 3";
    let end = server.ask(&json!({
        "run": 1, "script": script, "directory": "a b", "variables": {"WORD": "$x"}, "joined": true
    }));
    assert_eq!((&end["ending"], &end["exit_code"]), (&"failed".into(), &3.into()), "{end}");
    assert_eq!(end["reason"], "exit code 3");
    assert_eq!(server.output("1.1.log"), "a b\n1\n$x\n2\n$x\n3\n$x\n");
}

#[test]
fn failed_commands_have_a_reason() {
    let mut server = Server::start(100, 2);
    for (order, ending, reason) in [
        (json!({"run": 1, "words": ["no-such-program"]}), "error", "cannot start no-such-program"),
        (json!({"run": 2, "script": ":", "directory": "gone"}), "error", "cannot start in gone"),
        (json!({"run": 3, "script": "sleep 99", "timeout_ms": 50}), "timed_out", "timed out after"),
        (json!({"run": 4, "script": "kill -9 $$"}), "failed", "killed by signal 9"),
    ] {
        let end = server.ask(&order);
        assert_eq!(end["ending"], ending, "{end}");
        assert!(end["reason"].as_str().unwrap().starts_with(reason), "{end}");
    }
}

#[test]
fn output_is_readable_during_the_run_and_limited() {
    let mut server = Server::start(100, 2);
    let fifo = server.dir.fifo();
    server.order(
        &json!({"run": 1, "script": "echo first; cat fifo > /dev/null; yes | head -c 2000000"}),
    );
    let file = server.file("1.1.out");
    wait_until(|| std::fs::read(&file).unwrap_or_default() == b"first\n");
    std::fs::write(fifo, "go on").unwrap();
    let end = &server.answers(1)[0];
    assert_eq!(end["ending"], "succeeded");
    let kept = end["kept_bytes"].as_u64();
    let dropped = end["dropped_bytes"].as_u64();
    assert_eq!((kept, dropped), (Some(1 << 20), Some(2_000_006 - (1 << 20))));
    assert_eq!(std::fs::metadata(file).unwrap().len(), 1 << 20);
}

#[test]
fn commands_that_exceed_their_memory_are_rerun_with_more() {
    let folder = tempfile::tempdir().unwrap();
    let machine = quiet_machine();
    let mut server = Server::start_on(TestDir::on_quiet_machine(&machine), 300, 4);
    for id in 1..=4 {
        // All hold 55 MiB before any takes more, so that pauses cannot help.
        let script = format!(
            "echo begun; cd '{}'; dd if=/dev/zero bs=55M count=1 iflag=fullblock status=none | \
             {{ head -c 1 1<> {id}; until [ -s 1 -a -s 2 -a -s 3 -a -s 4 ]; do sleep 0.01; done; {} 120 0.2; }}",
            folder.path().display(),
            hog().display()
        );
        server.order(&json!({"run": id, "script": script, "memory_mib": 70}));
    }
    let ends = server.answers(4);
    let stops = |end: &Value| end["memory_stops"].as_u64().unwrap();
    assert!(ends.iter().map(stops).sum::<u64>() > 0, "340 MiB do not fit: {ends:?}");
    for end in &ends {
        assert_eq!(end["ending"], "succeeded", "{end}");
        let reserved_mib = end["memory_reserved_bytes"].as_u64().unwrap() >> 20;
        assert!(reserved_mib >= 100, "{end}");
        let output = server.output(&format!("{}.1.out", end["id"]));
        assert_eq!(output, "begun\n120\n", "only the output of the last run is stored");
    }
    let never = json!({"run": 5, "script": format!("{} 1000", hog().display())});
    assert_eq!(server.ask(&never)["ending"], "out_of_memory");
}

#[test]
fn commands_beyond_the_budget_run_one_after_the_other() {
    let mut server = Server::start(300, 4);
    for id in 1..=3 {
        let script = "mkdir alone && sleep 0.1 && rmdir alone";
        server.order(&json!({"run": id, "script": script, "memory_mib": 160}));
    }
    assert_eq!(endings(server.answers(3)), ["succeeded"; 3]);
}

#[test]
fn the_capacity_exceeds_the_jobs_by_a_few_commands() {
    let mut server = Server::start(300, 2);
    assert_eq!(server.ask(&json!({"capacity": null}))["capacity"], 6);
    server.dir.fifo();
    for id in 1..=6 {
        server.order(&json!({"run": id, "script": "cat fifo > /dev/null"}));
    }
    // There is no capacity until a command has ended. Both responses then arrive at the same time.
    server.order(&json!({"capacity": null}));
    server.order(&json!({"cancel": 6}));
    let answers = server.answers(2);
    let is_there = |name: &str, value: Value| answers.iter().any(|answer| answer[name] == value);
    assert!(is_there("ending", "cancelled".into()), "{answers:?}");
    assert!(is_there("capacity", 1.into()), "{answers:?}");
}

#[test]
fn a_cancelled_command_can_clean_up_and_leaves_no_process() {
    let mut server = Server::start(100, 2);
    let fifo = server.dir.fifo();
    let script = format!("trap 'echo tidy; exit 0' TERM; {TREE} sleep 1000 & wait");
    server.order(&json!({"run": 1, "script": script}));
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    assert_eq!(server.ask(&json!({"running": null}))["running"], json!([1]));
    let end = server.ask(&json!({"cancel": 1}));
    assert_eq!((&end["ending"], &end["reason"]), (&"cancelled".into(), &"cancelled".into()));
    assert_eq!(pipe_reader.until_all_are_gone(), "");
    assert_eq!(server.output("1.1.out"), "tidy\n");
    assert_eq!(server.ask(&json!({"run": 2, "script": ":"}))["ending"], "succeeded");
}

#[test]
fn a_stop_waits_for_running_commands_and_starts_no_others() {
    let mut server = Server::start(100, 1);
    let fifo = server.dir.fifo();
    let script = "echo up > fifo; until [ -e go ]; do sleep 0.01; done";
    server.order(&json!({"run": 1, "script": script}));
    PipeReader::open(&fifo).lines(1);
    server.order(&json!({"run": 2, "script": "echo never"}));
    assert_eq!(server.ask(&json!({"stop_ms": 600_000}))["ending"], "not_started");
    std::fs::write(server.dir.path().join("go"), "").unwrap();
    let mut answers = server.answers(2);
    assert_eq!(answers.pop().unwrap(), json!({"stopped": []}));
    assert_eq!(endings(answers), ["succeeded"]);
    assert!(server.child.wait().unwrap().success());
}

#[test]
fn a_stop_ends_commands_at_its_deadline() {
    let mut server = Server::start(100, 2);
    let fifo = server.dir.fifo();
    // This command ignores SIGTERM.
    server.order(&json!({"run": 1, "script": format!("trap '' TERM; {TREE} sleep 1000")}));
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    server.order(&json!({"stop_ms": 50}));
    let mut answers = server.answers(2);
    assert_eq!(answers.pop().unwrap(), json!({"stopped": [1]}));
    assert_eq!(endings(answers), ["interrupted"]);
    assert_eq!(pipe_reader.until_all_are_gone(), "");
    assert!(server.child.wait().unwrap().success());
}

#[test]
fn kill_9_of_the_server_leaves_no_process() {
    let mut server = Server::start(100, 2);
    let fifo = server.dir.fifo();
    server.order(&json!({"run": 1, "script": format!("{TREE} sleep 1000")}));
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    send("-KILL", runner_of(server.child.id()).unwrap());
    assert_eq!(pipe_reader.until_all_are_gone(), "");
}

#[test]
fn a_placeholder_keeps_its_value_where_the_parameters_of_the_script_change() {
    let dir = TestDir::new();
    for script in [
        "f() { echo out/{}; }; f other",
        "function f { echo out/{}; }; f",
        "set -- other; echo out/{}",
        "shift; echo 'out/{}'",
        "f() { echo out/{}; }; export -f f; bash -c f",
    ] {
        assert_eq!(
            crate::harness::stdout(&dir.run(&["-q", script, ":::", "a b"], b"")),
            "out/a b\n",
            "{script}"
        );
    }
}
