//! Tests the client verbs with a real server.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use tripod_testing::{is_installed, skip, wait_until};

use crate::harness::server::Server;
use crate::harness::{
    PipeReader, TestDir, assert_session, send, stderr, stdout, transcript_with, within_deadline,
};

/// A user with a server of their own, which is stopped on drop.
struct Session {
    folder: TestDir,
    server: Option<Server>,
}

impl Session {
    fn start() -> Self {
        Self::start_in(TestDir::new(), &[])
    }

    fn start_in(folder: TestDir, arguments: &[&str]) -> Self {
        Self { server: Some(launch(&folder, arguments)), folder }
    }

    fn server(&self) -> &Server {
        self.server.as_ref().unwrap()
    }

    /// Kills the server, and starts another one with the same tasks.
    fn crash(&mut self) {
        send("-KILL", self.server().id());
        self.server.take().unwrap().ended();
        self.server = Some(launch(&self.folder, &[]));
    }

    /// A client command that finds the server by its socket.
    fn command(&self, words: &[&str]) -> Command {
        let mut command = client(self.folder.path().into(), words);
        command.current_dir(self.folder.path());
        command
    }

    fn run(&self, words: &[&str]) -> Output {
        let mut command = self.command(words);
        within_deadline(move || command.output().unwrap())
    }

    /// Runs a verb that must succeed, and returns its output.
    #[track_caller]
    fn ok(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {}", stderr(&output));
        stdout(&output)
    }

    /// The output of a verb with `--json`.
    #[track_caller]
    fn json(&self, words: &[&str]) -> Vec<Value> {
        let text = self.ok(&[words, &["--json"]].concat());
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Runs the lines of a session.
    fn terminal(&self) -> impl Fn(&str) -> String {
        // The speed of the machine decides how wide a column of ages is, and whether a short
        // command is ever measured.
        let ages = [
            ("AGE +", "AGE  "),
            (r"(\d ?m?s)  +", "$1  "),
            (r#"\{.*"wall_ms.*"#, "[MEASURED]"),
            (r"(?m)^(ran .*) with [\d.]+ \w*B:", "$1:"),
        ];
        move |line| {
            let words = shlex::split(line).unwrap();
            transcript_with(
                &self.run(&Vec::from_iter(words[1..].iter().map(String::as_str))),
                &ages,
            )
        }
    }

    /// Runs a verb that must fail.
    #[track_caller]
    fn fails(&self, words: &[&str], code: i32, message: &str) {
        check_failure(&self.run(words), code, message);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.server.take().map(Server::stop);
    }
}

/// Starts a server at the default socket, where the client verbs find it.
fn launch(folder: &TestDir, arguments: &[&str]) -> Server {
    let mut command = client(folder.path().into(), &["serve"]);
    command.arg(folder.path().join("tasks")).args(["--listen", "127.0.0.1:0", "--jobs", "2"]);
    command.args(arguments).env("XDG_DATA_HOME", folder.path()).current_dir(folder.path());
    let server = Server::of(&mut command, folder);
    server.forward_log("server");
    server
}

fn client(runtime: PathBuf, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tripod"));
    command.env("TRIPOD_SHARE_DIR", runtime.join("ledger"));
    command.args(words).stdin(Stdio::null()).env("XDG_RUNTIME_DIR", runtime);
    for variable in ["TRIPOD_URL", "TRIPOD_TOKEN", "TRIPOD_LOG"] {
        command.env_remove(variable);
    }
    command
}

#[track_caller]
fn check_failure(output: &Output, code: i32, message: &str) {
    let said = stderr(output);
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(said.contains(message), "{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
}

#[test]
fn without_a_server_every_verb_names_the_remedy() {
    let folder = TestDir::new();
    let verbs = [
        &["ls"][..],
        &["add", "--", "ls"],
        &["show", "1"],
        &["log", "1"],
        &["wait", "1"],
        &["cancel", "1"],
        &["pause", "mail"],
        &["queues"],
        &["schedules"],
        &["prune", "1"],
        &["reschedule", "1"],
        &["dashboard", "--print"],
        &["top", "--json"],
        &["why", "--task", "1"],
    ];
    let start = |words| client(folder.path().into(), words).stderr(Stdio::piped()).spawn().unwrap();
    for verb in verbs.map(start) {
        let output = verb.wait_with_output().unwrap();
        check_failure(&output, 3, "tripod.sock; start one with `tripod serve DIR`");
    }
}

#[test]
fn a_verb_waits_for_a_server_that_is_just_starting() {
    let folder = TestDir::new();
    let begin = std::time::Instant::now();
    let mut add = client(folder.path().into(), &["add", "--", "true"]);
    let add = add.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let _session = Session::start_in(folder, &[]);
    // On a very busy machine, the server can take longer than a verb waits.
    let was_too_slow = begin.elapsed().as_secs() >= 3;
    let output = add.wait_with_output().unwrap();
    assert!(stdout(&output) == "1\n" || was_too_slow, "{}", stderr(&output));
}

#[test]
fn ls_waits_only_if_a_server_may_be_on_its_way() {
    if crate::harness::lacks_linux() || !crate::harness::can_mount("true") {
        return;
    }
    // The namespace hides the servers of other tests. On a terminal, `ls` says that it waits.
    let said = |script: &str| {
        let line = format!(
            "unshare --map-root-user --pid --fork --mount-proc script -qec '{script}' /dev/null"
        );
        stdout(&crate::seal::shell(
            &crate::harness::TestDir::new(),
            &format!("export XDG_RUNTIME_DIR=$PWD; {line}"),
        ))
    };
    let alone = said("tripod ls | cat");
    assert!(alone.contains("no server at") && !alone.contains("waiting"), "{alone}");
    let beside_a_job = said("sleep 1000 & tripod ls");
    assert!(beside_a_job.contains("waiting up to 3 s"), "{beside_a_job}");
}

#[test]
fn wait_names_the_dead_task_behind_a_chain_and_ends_after_its_retry() {
    let session = Session::start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("input");
    session.ok(&["add", "--", "cat", file.to_str().unwrap()]);
    session.ok(&["add", "--after", "1", "--", "true"]);
    session.ok(&["add", "--after", "2", "--", "true"]);
    let mut wait = session.command(&["wait", "3"]).stderr(Stdio::piped()).spawn().unwrap();
    let errors = BufReader::new(wait.stderr.take().unwrap());
    let line = within_deadline(move || errors.lines().next().unwrap().unwrap());
    assert!(line.starts_with("tripod: task 3 is blocked: task 1 is dead;"), "{line}");
    assert!(session.ok(&["ls"]).contains("after 2"));
    std::fs::write(file, "").unwrap();
    session.ok(&["retry", "1"]);
    assert!(within_deadline(move || wait.wait().unwrap().success()));
}

#[test]
fn cancel_counts_the_tasks_that_it_cancels_with_their_dependency() {
    let session = Session::start();
    session.ok(&["add", "--delay", "1h", "--", "true"]);
    session.ok(&["add", "--after", "1", "--", "true"]);
    let output = session.run(&["cancel", "1"]);
    assert_eq!(stdout(&output), "1 task: 1 cancelled\n");
    assert_eq!(stderr(&output), "tripod: this also cancels 1 dependent task\n");
    assert_eq!(stderr(&session.run(&["cancel", "1"])), "");
}

#[test]
fn commands_are_limited_by_key_instead_of_by_queue() {
    let session = Session::start();
    let refused = session.run(&["add", "--queue", "gpu", "--", "true"]);
    check_failure(&refused, 2, "`tripod queues --set commands --key-concurrency 1`");
    session.ok(&["queues", "--set", "commands", "--key-concurrency", "1"]);
    for _ in 0..2 {
        session.ok(&["add", "--key", "gpu", "--", "sleep", "600"]);
    }
    session.ok(&["add", "--wait", "--", "true"]);
    assert!(session.ok(&["why", "--task", "2"]).contains("gpu"));
    session.ok(&["cancel", "2", "1"]);
}

#[test]
fn an_empty_list_points_to_the_commands_beside_the_server() {
    let session = Session::start();
    assert_eq!(stderr(&session.run(&["ls"])), "");
    let mut shared = session.command(&["share", "--", env!("CARGO_BIN_EXE_tripod"), "ls"]);
    shared.env("XDG_DATA_HOME", session.folder.path()).env_remove("TRIPOD_SHARED");
    check_failure(&shared.output().unwrap(), 0, "the server has no tasks; `tripod top`");
}

#[test]
fn a_task_is_added_listed_and_shown() {
    let session = Session::start();
    session.ok(&["queues", "--add", "mail"]);
    let words = ["add", "--queue", "mail", "--json-payload", "{\"to\": 1.0}", "--label", "team=a"];
    assert_eq!(session.ok(&words), "1\n");
    let again =
        session.json(&["add", "--json-payload", "7", "--unique", "x", "--priority", "high"]);
    assert_eq!(again, [json!({ "id": 2, "is_new": true })]);
    let again = session.json(&["add", "--json-payload", "8", "--unique", "x"]);
    assert_eq!(again, [json!({ "id": 2, "is_new": false })]);

    let ids = |words: &[&str]| {
        let tasks = session.json(&[&["ls"], words].concat());
        tasks.iter().map(|task| task["id"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(ids(&[]), [2, 1]);
    assert_eq!(ids(&["-n", "1"]), [2]);
    assert_eq!(ids(&["--queue", "mail", "--state", "queued,dead", "--since", "1h"]), [1]);
    assert_eq!(ids(&["--label", "team=b"]), [0; 0]);
    assert_eq!(session.json(&["show", "1"])[0]["payload"], json!({ "to": 1.0 }));
    assert_session!(session.terminal(), @r#"
    $ tripod ls
    TASK  STATE   QUEUE    KIND     AGE  NOTE
    2     queued  default  default  [DURATION]
    1     queued  mail     mail     [DURATION]  team=a
    $ tripod show 1
    task      1
    state     queued
    queue     mail
    kind      mail
    priority  normal
    payload   {"to": 1.0}
    added     [TIME], [DURATION] ago
    attempts  0 of 10
    labels    team=a
    $ tripod queues
    QUEUE     BLOCKED  QUEUED  RUNNING  SUCCEEDED  DEAD  CANCELLED  NOTE
    default   0        1       0        0          0     0          next waits [DURATION], no worker has asked for [DURATION]
    commands  0        0       0        0          0     0
    mail      0        1       0        0          0     0          next waits [DURATION], no worker has asked for [DURATION]
    $ tripod show 9
    exit code: 1
    --- stderr
    tripod: there is no task 9, or it is no longer stored
    $ tripod log 1
    --- stderr
    tripod: task 1 has printed nothing, or has not run under `tripod work`
    $ tripod ls --queue nail
    exit code: 1
    --- stderr
    tripod: there is no queue "nail"; set it up first, or correct the name; `tripod queues --add NAME` creates one
    $ tripod add --queue nail --json-payload 1
    exit code: 1
    --- stderr
    tripod: there is no queue "nail"; set it up first, or correct the name; `tripod queues --add NAME` creates one
    $ tripod add --json-payload hello
    exit code: 2
    --- stderr
    tripod: the payload is not valid JSON: expected value at line 1 column 1; a string needs quotes, as in '"text"'
    $ tripod add --env UNSET_IN_TESTS -- true
    exit code: 2
    --- stderr
    tripod: the environment has no variable UNSET_IN_TESTS; write UNSET_IN_TESTS=VALUE
    $ tripod ls --server localhost
    exit code: 2
    --- stderr
    tripod: invalid server address "localhost"; write http://HOST:PORT, https://HOST or unix:PATH
    "#);
}

#[test]
fn a_payload_is_read_from_a_file_or_standard_input() {
    let session = Session::start();
    std::fs::write(session.folder.path().join("payload.json"), "[1,\n2]\n").unwrap();
    session.ok(&["add", "--json-payload", "@payload.json"]);
    let mut child = session.command(&["add", "--json-payload", "-"]);
    let mut child = child.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"\"in\"").unwrap();
    assert!(child.wait().unwrap().success());
    let payload = |id| session.json(&["show", id])[0]["payload"].clone();
    assert_eq!((payload("1"), payload("2")), (json!([1, 2]), json!("in")));
}

#[test]
fn tasks_are_cancelled_and_retried_by_id_and_by_filter() {
    let session = Session::start();
    for queue in ["a", "a", "b"] {
        session.ok(&["queues", "--add", queue]);
        session.ok(&["add", "--json-payload", "1", "--queue", queue]);
    }
    assert_session!(session.terminal(), @r#"
    $ tripod cancel
    exit code: 2
    --- stderr
    tripod: no tasks selected; give their IDs, or filter options such as --queue
    $ tripod cancel --queue a
    exit code: 2
    --- stderr
    tripod: this would cancel 2 tasks; confirm with --yes
    $ tripod cancel --queue a --yes
    2 tasks: 2 cancelled
    $ tripod cancel --queue a --yes
    0 tasks
    $ tripod retry 1 --json
    {"task":1,"state":"queued"}
    $ tripod retry 1
    exit code: 1
    --- stderr
    tripod: task 1 is queued
    $ tripod cancel 1 3 99
    exit code: 1
    2 tasks: 2 cancelled
    --- stderr
    tripod: task 99 does not exist or is no longer kept
    "#);
}

#[test]
fn waiting_tasks_are_moved_and_ended_ones_are_deleted() {
    let session = Session::start();
    session.ok(&["add", "--json-payload", "1", "--at", "2100-01-01T00:00"]);
    session.ok(&["add", "--json-payload", "1"]);
    assert_eq!(session.ok(&["reschedule", "1"]), "1 task: 1 queued\n");
    let decade = || session.json(&["show", "1"])[0]["run_at"].as_str().unwrap()[..3].to_owned();
    assert_eq!(decade(), "202");
    session.ok(&["reschedule", "1", "--at", "2105-01-01T00:00"]);
    assert_eq!(decade(), "210");
    assert_session!(session.terminal(), @r"
    $ tripod prune 1
    exit code: 1
    --- stderr
    tripod: task 1 is queued
    $ tripod cancel 1
    1 task: 1 cancelled
    $ tripod prune --queue default
    exit code: 2
    --- stderr
    tripod: this would prune 1 task; confirm with --yes
    $ tripod prune --queue default --yes
    1 task deleted
    $ tripod show 1
    exit code: 1
    --- stderr
    tripod: there is no task 1, or it is no longer stored
    ");
}

#[test]
fn schedules_are_listed_run_and_removed() {
    if !is_installed("curl") {
        return;
    }
    let session = Session::start();
    assert_eq!(session.ok(&["schedules"]), "");
    let put = r#"{"cron": "30 2 * * *", "zone": "Europe/Berlin", "task": {"payload": 7}}"#;
    let url = format!("{}/v1/schedules/every%20night", session.server().url);
    let json = "Content-Type: application/json";
    let added = Command::new("curl").args(["-sf", "-XPUT", &url, "-d", put, "-H", json]).output();
    let added = added.unwrap();
    assert!(added.status.success(), "{added:?}");
    assert_session!(session.terminal(), @r#"
    $ tripod schedules --run 'every night'
    SCHEDULE     CRON        ZONE           QUEUE    NEXT
    every night  30 2 * * *  Europe/Berlin  default  in [DURATION]
    --- stderr
    tripod: every night has added task 1
    $ tripod schedules --run x
    exit code: 1
    --- stderr
    tripod: schedule "x" does not exist, or this time was already processed
    $ tripod schedules --remove 'every night'
    "#);
    assert_eq!(session.json(&["show", "1"])[0]["payload"], json!(7));
}

#[test]
fn a_wait_ends_with_the_task_and_reports_its_state() {
    let session = Session::start();
    session.ok(&["add", "--json-payload", "1"]);
    session.fails(&["wait", "1", "9"], 1, "there is no task 9");
    let mut waiting = session.command(&["wait", "1"]);
    let waiting = waiting.stderr(Stdio::piped()).spawn().unwrap();
    session.ok(&["cancel", "1"]);
    let output = within_deadline(move || waiting.wait_with_output().unwrap());
    check_failure(&output, 1, "task 1 is cancelled");
}

#[test]
fn a_paused_queue_is_reported_as_the_reason() {
    let session = Session::start();
    session.ok(&["queues", "--add", "a-b.c"]);
    session.ok(&["add", "--json-payload", "1", "--queue", "a-b.c"]);
    // Without a run log in this directory, the number after `why` means a task.
    assert_session!(session.terminal(), @r#"
    $ tripod pause a-b.c
    $ tripod queues
    QUEUE     BLOCKED  QUEUED  RUNNING  SUCCEEDED  DEAD  CANCELLED  NOTE
    default   0        0       0        0          0     0
    commands  0        0       0        0          0     0
    a-b.c     0        1       0        0          0     0          paused
    $ tripod why 1
    task 1 is queued: queue "a-b.c" is paused
    $ tripod pause nail
    exit code: 1
    --- stderr
    tripod: there is no queue "nail"; set it up first, or correct the name; `tripod queues --add NAME` creates one
    $ tripod top
    exit code: 2
    --- stderr
    tripod: `tripod top` needs a terminal; `tripod share ls`, `tripod queues` and `tripod ls` do not
    "#);
    assert_eq!(session.json(&["queues"])[2]["is_paused"], true);
    assert_eq!(session.json(&["why", "--task", "1"])[0]["reasons"][0]["type"], "paused");
    assert_eq!(session.json(&["resume", "a-b.c"])[0]["is_paused"], false);
}

#[test]
fn a_command_gets_its_arguments_and_its_output_is_stored() {
    let session = Session::start();
    assert_eq!(session.ok(&["add", "--wait", "--", "printf", "%s,", "a  b", "$HOME", ""]), "1\n");
    assert_eq!(session.ok(&["log", "1"]), "a  b,$HOME,,");
    let folder = session.folder.path().canonicalize().unwrap();
    let script = "pwd; echo $X; echo aside >&2";
    session.ok(&["add", "--wait", "--env", "X=1", "--split-output", "--", script]);
    let output = session.run(&["log", "2"]);
    assert_eq!(stdout(&output), format!("{}\n1\n", folder.display()));
    assert_eq!(stderr(&output), "aside\n");
    let task = &session.json(&["show", "1"])[0];
    assert_eq!((&task["kind"], &task["state"]), (&"printf".into(), &"succeeded".into()));
    // As with `sudo`, options after the name of the command belong to the command.
    session.ok(&["add", "--wait", "echo", "--json", "-x"]);
    assert_eq!(session.ok(&["log", "3"]), "--json -x\n");
}

#[test]
fn a_failed_command_is_not_retried_and_its_wait_fails() {
    let session = Session::start();
    assert_session!(session.terminal(), @r"
    $ tripod add --wait -- 'echo x >> runs; exit 3'
    exit code: 1
    1
    --- stderr
    tripod: task 1 is dead after 1 attempt: exit code 3
    $ tripod retry 1
    1 task: 1 queued
    $ tripod wait 1
    exit code: 1
    --- stderr
    tripod: task 1 is dead after 1 attempt: exit code 3
    $ tripod ls
    TASK  STATE  QUEUE     KIND  AGE  NOTE
    1     dead   commands  echo  [DURATION]  exit code 3
    $ tripod ls --count
            0 blocked
            0 queued
            0 running
            0 stopping
            0 succeeded
            1 dead
            0 cancelled
            1 failed with: exit code 3
    ");
    assert_eq!(std::fs::read_to_string(session.folder.path().join("runs")).unwrap(), "x\nx\n");
}

#[test]
fn a_closed_pipe_does_not_end_a_wait_with_success() {
    let session = Session::start();
    for words in [&["add", "--wait", "false"][..], &["wait", "--json", "1"]] {
        let (_, closed) = std::io::pipe().map(|(reader, writer)| (drop(reader), writer)).unwrap();
        let mut command = session.command(words);
        let output = within_deadline(move || command.stdout(closed).output().unwrap());
        assert_eq!(output.status.code(), Some(1), "{words:?}: {}", stderr(&output));
    }
}

#[test]
fn following_fails_if_the_server_stops_before_the_command() {
    let session = Session::start();
    session.ok(&["add", "echo start; exec sleep 1000"]);
    let mut log = session.command(&["log", "-f", "1"]);
    let mut log = log.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(log.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "start");
    send("-TERM", session.server().id());
    let output = within_deadline(move || log.wait_with_output().unwrap());
    assert_eq!(output.status.code(), Some(3), "{}", stderr(&output));
}

#[test]
fn output_is_followed_until_the_command_ends() {
    let session = Session::start();
    let fifo = session.folder.path().join("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    session.ok(&["add", "--", "echo begin; cat fifo"]);
    let mut log = session.command(&["log", "-f", "1"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(log.stdout.take().unwrap()).lines();
    let (first, mut lines) = within_deadline(move || (lines.next(), lines));
    assert_eq!(first.unwrap().unwrap(), "begin");
    std::fs::write(&fifo, "end\n").unwrap();
    let rest = within_deadline(move || lines.by_ref().map(Result::unwrap).collect::<Vec<_>>());
    assert_eq!(rest, ["end"]);
    assert!(log.wait().unwrap().success());
}

#[test]
fn a_command_that_is_leased_ahead_is_shown_as_queued() {
    let session = Session::start();
    let fifo = session.folder.path().join("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    // One more than can run at once.
    for _ in 0..3 {
        session.ok(&["add", "--", "exec > fifo; echo; exec sleep 600"]);
    }
    PipeReader::open(&fifo).lines(2);
    wait_until(|| !session.json(&["show", "3"])[0]["lease"].is_null());
    let table = session.ok(&["ls"]);
    let [_, third, second, first] = table.lines().collect::<Vec<_>>()[..] else {
        panic!("{table}")
    };
    assert!(third.contains("queued") && third.ends_with("waits in line"), "{table}");
    assert!([first, second].iter().all(|row| row.contains("running")), "{table}");
    assert_eq!(session.ok(&["why", "--task", "3"]), "task 3 is queued: waits in line\n");
}

#[test]
fn a_running_command_is_stopped_when_its_task_is_cancelled() {
    let session = Session::start();
    session.ok(&["add", "--", "sleep", "600"]);
    session.ok(&["cancel", "1"]);
    session.fails(&["wait", "1"], 1, "task 1 is cancelled");
}

#[test]
fn a_command_that_is_safe_to_repeat_runs_again_after_a_server_crash() {
    let mut session = Session::start();
    let fifo = session.folder.path().join("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let script = "echo x >> runs; [ $(wc -l < runs) = 2 ] || { : > fifo; sleep 600; }";
    session.ok(&["add", "--rerun", "--", script]);
    // The first run opens the pipe and does not end.
    drop(within_deadline(move || File::open(fifo).unwrap()));
    session.crash();
    assert_eq!(session.ok(&["wait", "1"]), "");
    assert_eq!(std::fs::read_to_string(session.folder.path().join("runs")).unwrap(), "x\nx\n");
    assert_eq!(session.json(&["show", "1"])[0]["attempts"], 1);
}

#[test]
fn a_remote_server_is_used_with_a_token_and_tls() {
    let folder = TestDir::new();
    let mut openssl = Command::new("openssl");
    openssl.args([
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
    ]);
    openssl.args(["-keyout", "key.pem", "-out", "cert.pem", "-subj", "/CN=localhost"]);
    openssl.args(["-addext", "subjectAltName=IP:127.0.0.1"]);
    openssl.args(["-addext", "basicConstraints=critical,CA:FALSE"]).current_dir(folder.path());
    match openssl.output() {
        Ok(made) => assert!(made.status.success(), "{}", stderr(&made)),
        Err(error) => {
            return skip(&format!("openssl: {error}"));
        }
    }
    let add = ["token", "add", "tasks", "ci", "--role", "submit"];
    let token = client(folder.path().into(), &add).current_dir(folder.path()).output().unwrap();
    let arguments = ["--tls-cert", "cert.pem", "--tls-key", "key.pem"];
    let session = Session::start_in(folder, &arguments);
    let run = |words: &[&str], certificates: &str, token: &str| {
        let mut command = session.command(words);
        command.env("TRIPOD_URL", &session.server().url).env("SSL_CERT_FILE", certificates);
        command.env("TRIPOD_TOKEN", token).output().unwrap()
    };
    let token = stdout(&token);
    let added = run(&["add", "--json-payload", "1"], "cert.pem", &token);
    assert_eq!(stdout(&added), "1\n", "{}", stderr(&added));
    check_failure(&run(&["ls"], "cert.pem", ""), 1, "the server requires a token");
    check_failure(&run(&["add", "--", "ls"], "cert.pem", &token), 1, "for the role admin");
    check_failure(&run(&["ls"], "key.pem", &token), 3, "SSL_CERT_FILE");
}

#[test]
fn failed_attempts_and_paused_schedules_survive_a_crash() {
    let mut session = Session::start();
    session.ok(&[
        "add",
        "--wait",
        "--attempts",
        "2",
        "--",
        "test -e seen || { touch seen; exit 7; }",
    ]);
    session.ok(&["add", "--schedule", "nightly", "--cron", "@daily", "--", "true"]);
    session.ok(&["schedules", "--pause", "nightly"]);
    session.crash();
    assert_eq!(session.json(&["show", "1"])[0]["failures"][0]["error"], "exit code 7");
    assert_session!(session.terminal(), @r"
    $ tripod show 1
    task      1
    state     succeeded
    queue     commands
    kind      test
    priority  normal
    command   sh -c 'test -e seen || { touch seen; exit 7; }'
    added     [TIME], [DURATION] ago
    attempts  2 of 2
    ended     [TIME], [DURATION] ago
    result    [MEASURED]
    failed    attempt 1, [DURATION] ago: exit code 7
    ran       [DURATION] ago on tripod serve for [DURATION]: failed
    ran       [DURATION] ago on tripod serve for [DURATION]: succeeded
    $ tripod schedules
    SCHEDULE  CRON    ZONE  QUEUE     NEXT
    nightly   @daily  UTC   commands  paused
    $ tripod schedules --resume nightly
    SCHEDULE  CRON    ZONE  QUEUE     NEXT
    nightly   @daily  UTC   commands  in [DURATION]
    ");
}

#[test]
fn rules_are_changed_one_by_one() {
    let session = Session::start();
    session.ok(&["queues", "--add", "mail", "--concurrency", "4", "--rate", "10/s"]);
    assert_session!(session.terminal(), @r#"
    $ tripod queues --set mail --rate none --key-rate 5/2h --close mail
    QUEUE     BLOCKED  QUEUED  RUNNING  SUCCEEDED  DEAD  CANCELLED  NOTE
    default   0        0       0        0          0     0
    commands  0        0       0        0          0     0
    mail      0        0       0        0          0     0          closed, 4 at once, 5/2h for each key
    $ tripod queues --set male --rate 1/s
    exit code: 1
    --- stderr
    tripod: there is no queue "male"; --add creates it
    "#);
    assert_eq!(session.run(&["queues", "--rate", "1/s"]).status.code(), Some(2));
}

#[test]
fn tasks_are_searched_and_counted() {
    let session = Session::start();
    for payload in [r#""Ann""#, r#""Bob""#, r#""Joanna""#] {
        session.ok(&["add", "--json-payload", payload]);
    }
    assert_session!(session.terminal(), @r"
    $ tripod ls --count --search ann
            0 blocked
            2 queued
            0 running
            0 stopping
            0 succeeded
            0 dead
            0 cancelled
            2 waiting for a worker
    $ tripod cancel --search bob --yes
    1 task: 1 cancelled
    ");
}
