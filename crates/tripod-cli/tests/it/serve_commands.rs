//! Tests the commands of a server during a stop, a crash and a restart.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;
use tripod_testing::wait_until;

use crate::harness::http::{CLOSE, head};
use crate::harness::server::Server;
use crate::harness::{
    PipeReader, TestDir, hog, run_on, runner_of, send, stderr, stdout, within_deadline,
};

/// Adds a command that is safe to repeat, writes its process ID to `fifo` and does not end. If
/// an earlier attempt still holds its lock, it closes `fifo` without a line.
fn add_sleeper(server: &Server) {
    let script =
        "exec 9> lock; flock -n 9 || exec true > fifo; exec > fifo; echo $$; exec sleep 1000";
    let added = server
        .post_at_socket("/v1/tasks", &json!({ "command": { "script": script, "rerun": true } }));
    assert_eq!(added.status, 201, "{added:?}");
}

fn is_alive(pid: &str) -> bool {
    crate::harness::state_of(pid).is_some()
}

#[test]
fn a_command_that_is_signalled_before_the_server_runs_again() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let server = Server::start(&dir, &[]);
    add_sleeper(&server);
    let (pipe_reader, pids) = PipeReader::open(&fifo).lines(1);
    // `systemctl stop` signals all processes of a unit.
    send("-TERM", pids[0].parse().unwrap());
    assert_eq!(server.stop().0, Some(0));
    pipe_reader.until_all_are_gone();

    let server = Server::start(&dir, &[]);
    let (_, again) = PipeReader::open(&fifo).lines(1);
    assert_ne!(again, pids);
    let task = server.get("/v1/tasks/1").body;
    assert_eq!((&task["state"], &task["attempts"]), (&json!("running"), &json!(1)), "{task}");
}

#[test]
fn the_wait_for_a_slot_is_no_part_of_a_start() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let server = Server::start(&dir, &["--jobs", "1"]);
    for (script, attempts) in [("cat fifo", 1), ("true", 1), ("true", 3)] {
        let task = json!({ "command": { "script": script }, "attempts": attempts });
        assert_eq!(server.post_at_socket("/v1/tasks", &task).status, 201);
    }
    wait_until(|| server.get("/v1/tasks/3").body["lease"].is_object());
    let writer = fs::File::create(fifo).unwrap();
    let counts = || server.get("/v1/queues/commands").body["counts"].take();
    wait_until(|| counts()["running"] == 1);
    assert_eq!(counts()["queued"], 2);
    let time =
        |text: &serde_json::Value| text.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    let leased = time(&server.get("/v1/tasks/3").body["lease"]["started_at"]);
    wait_until(|| jiff::Timestamp::now().as_millisecond() > leased.as_millisecond());
    drop(writer);
    for id in [2, 3] {
        assert_eq!(server.get(&format!("/v1/tasks/{id}/wait")).body["state"], "succeeded");
        let history = server.get(&format!("/v1/tasks/{id}/history")).body;
        assert!(time(&history["starts"][0]["started_at"]) > leased, "{history}");
    }
}

#[test]
fn leftover_commands_are_stopped_before_they_run_again() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let server = Server::start(&dir, &[]);
    add_sleeper(&server);
    let (_, pids) = PipeReader::open(&fifo).lines(1);
    let runner = runner_of(server.id()).unwrap();
    // Suspend the supervisor first; otherwise, it would kill the commands.
    send("-STOP", server.id());
    send("-KILL", runner);
    send("-KILL", server.id());
    assert!(is_alive(&pids[0]));

    let next = Server::start(&dir, &[]);
    assert!(!is_alive(&pids[0]));
    let (_, again) = PipeReader::open(&fifo).lines(1);
    assert_ne!(again, pids);
    drop((server, next));
}

#[test]
fn a_new_server_waits_for_the_rest_of_a_killed_one() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let server = Server::start(&dir, &[]);
    add_sleeper(&server);
    let (_, pids) = PipeReader::open(&fifo).lines(1);
    // This kills only the supervisor, and the runner process gives the command some seconds.
    drop(server);

    let next = Server::start(&dir, &[]);
    assert!(!is_alive(&pids[0]));
    let (_, again) = PipeReader::open(&fifo).lines(1);
    assert_ne!(again, pids);
    let task = next.get("/v1/tasks/1").body;
    assert_eq!((&task["state"], &task["attempts"]), (&json!("running"), &json!(1)), "{task}");
}

/// Runs `tripod` with the `arguments` for the server, and the setting `rerun`.
fn tell(dir: &TestDir, server: &Server, rerun: &str, verb: &str, arguments: &[&str]) {
    let mut command = dir.tripod(verb);
    command.arg(format!("--server=unix:{}", server.socket.display())).args(arguments);
    command.env("TRIPOD_RERUN", rerun);
    let output = run_on(command, b"");
    assert!(output.status.success(), "{}", stderr(&output));
}

fn ended(server: &Server, id: u64) -> serde_json::Value {
    server.ask_at_socket("GET", &format!("/v1/tasks/{id}/wait")).body
}

/// A script that notes each start in the file `name`, and does not end the first time.
fn stays_once(name: &str) -> String {
    format!("echo >> {name}; [ $(wc -l < {name}) -gt 1 ] || exec sleep 1000")
}

fn starts(dir: &TestDir, name: &str) -> usize {
    fs::read(dir.path().join(name)).map_or(0, |lines| lines.len())
}

#[test]
fn a_stop_or_a_crash_fails_the_running_command_and_not_the_waiting_one() {
    for crashes in [false, true] {
        let dir = TestDir::new();
        let options = ["--jobs=1", "--stop-timeout=1ms"];
        let server = Server::start(&dir, &options);
        tell(&dir, &server, "false", "add", &["--", &stays_once("runs")]);
        wait_until(|| starts(&dir, "runs") == 1);
        tell(&dir, &server, "false", "add", &["--", "echo >> waits"]);
        wait_until(|| server.get("/v1/tasks/2").body["state"] == "running");
        if crashes {
            server.kill()
        } else {
            drop(server.stop())
        }

        let server = Server::start(&dir, &options);
        assert_eq!(ended(&server, 2)["state"], "succeeded");
        let task = ended(&server, 1);
        let error = task["end"]["error"].as_str().unwrap();
        assert!(error.contains("`tripod retry`") && error.contains("--rerun"), "{task}");
        assert_eq!([starts(&dir, "runs"), starts(&dir, "waits")], [1, 1]);
        tell(&dir, &server, "false", "retry", &["1"]);
        assert_eq!(ended(&server, 1)["state"], "succeeded");
    }
}

#[test]
fn the_option_the_setting_and_several_attempts_ask_for_a_rerun() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--jobs=4"]);
    let cases = [
        ("false", "--rerun", "succeeded"),
        ("false", "--attempts=2", "succeeded"),
        ("true", "--priority=normal", "succeeded"),
        ("true", "--no-rerun", "dead"),
    ];
    for (id, (setting, option, _)) in (1..).zip(cases) {
        let name = format!("starts{id}");
        tell(&dir, &server, setting, "add", &[option, "--mem=10M", "--", &stays_once(&name)]);
        wait_until(|| starts(&dir, &name) == 1);
    }
    server.kill();
    let server = Server::start(&dir, &[]);
    for (id, (_, option, state)) in (1..).zip(cases) {
        assert_eq!(ended(&server, id)["state"], state, "{option}");
    }
}

#[test]
fn a_command_that_is_killed_for_memory_starts_once_and_names_the_remedy() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--mem=100M"]);
    let script = format!("echo >> starts; exec {} 200 1000", hog().display());
    tell(&dir, &server, "false", "add", &["--mem=10M", "--", &script]);
    let task = ended(&server, 1);
    assert!(task["end"]["error"].as_str().unwrap().contains("`tripod retry`"), "{task}");
    assert_eq!(starts(&dir, "starts"), 1);
}

#[test]
fn a_stopping_server_lets_commands_finish_within_its_timeout() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--stop-timeout=1h"]);
    // Longer than the default timeout.
    tell(&dir, &server, "false", "add", &["--", "echo >> starts; sleep 4"]);
    wait_until(|| starts(&dir, "starts") == 1);
    assert_eq!(server.stop().0, Some(0));
    assert_eq!(ended(&Server::start(&dir, &[]), 1)["state"], "succeeded");
}

#[test]
fn the_command_for_a_notice_is_tried_again_only_if_it_is_safe_to_repeat() {
    for (options, state) in [(&[][..], "dead"), (&["--rerun"], "succeeded")] {
        let dir = TestDir::new();
        let server = Server::start(&dir, &[]);
        let script = "echo >> starts; [ $(wc -l < starts) -gt 1 ]";
        let policy = [&["--set", "default", "--on-dead-command", script], options].concat();
        tell(&dir, &server, "false", "queues", &policy);
        server.add(&json!({ "attempts": 1 }));
        let mut claim = server.lease(&json!({}));
        claim["error"] = "broken".into();
        assert_eq!(server.post("/v1/leases/fail", &json!({ "claims": [claim] })).status, 200);
        wait_until(|| starts(&dir, "starts") > 0);
        assert_eq!(ended(&server, 2)["state"], state);
    }
}

#[test]
fn pwd_names_the_directory_of_a_command_unless_its_task_sets_it() {
    let dir = TestDir::new();
    let project = dir.path().canonicalize().unwrap().join("project");
    fs::create_dir(&project).unwrap();
    let server = Server::start(&dir, &[]);
    let cases = [(1, json!({}), project.to_str().unwrap()), (2, json!({ "PWD": "/set" }), "/set")];
    for (id, environment, expected) in cases {
        let argv = ["awk", r#"BEGIN { printf "%s", ENVIRON["PWD"] > "pwd" }"#];
        let command = json!({ "argv": argv, "directory": project, "environment": environment });
        server.post_at_socket("/v1/tasks", &json!({ "command": command }));
        let task = server.ask_at_socket("GET", &format!("/v1/tasks/{id}/wait")).body;
        assert_eq!(task["state"], "succeeded", "{task}");
        assert_eq!(fs::read_to_string(project.join("pwd")).unwrap(), expected);
    }
}

#[test]
fn commands_do_not_inherit_the_variables_of_systemd() {
    let dir = TestDir::new();
    let mut serve = dir.tripod("serve");
    serve.args(["tasks", "--listen", "127.0.0.1:0", "--socket", "socket"]);
    serve.env("NOTIFY_SOCKET", dir.path().join("none")).env("WATCHDOG_USEC", "1").env("KEPT", "1");
    let server = Server::of(&mut serve, &dir);
    let script = "env | grep -E '^(NOTIFY|WATCHDOG|KEPT)' > names";
    server.post_at_socket("/v1/tasks", &json!({ "command": { "script": script } }));
    assert_eq!(server.ask_at_socket("GET", "/v1/tasks/1/wait").body["state"], "succeeded");
    assert_eq!(fs::read_to_string(dir.path().join("names")).unwrap(), "KEPT=1\n");
}

#[test]
fn a_client_that_sends_its_whole_body_first_gets_the_refusal() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let address = server.address.clone();
    for (kind, status) in [("application/json", "413"), ("text/plain", "415")] {
        let address = address.clone();
        let answer = within_deadline(move || {
            let mut stream = TcpStream::connect(address).unwrap();
            let body = vec![b' '; 17 << 20];
            let headers =
                format!("Content-Type: {kind}\r\nContent-Length: {}\r\n{CLOSE}", body.len());
            stream.write_all(head("POST", "/v1/tasks", &headers).as_bytes()).unwrap();
            stream.write_all(&body).unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).unwrap();
            answer
        });
        assert_eq!(answer.split(' ').nth(1), Some(status), "{answer}");
    }
}

#[test]
fn only_an_empty_queue_can_be_removed() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let queues = |arguments: &[&str]| {
        let mut queues = dir.tripod("queues");
        queues.arg(format!("--server=unix:{}", server.socket.display())).args(arguments);
        run_on(queues, b"")
    };
    assert!(queues(&["--add", "mial"]).status.success());
    assert!(queues(&["--add", "mail"]).status.success());
    assert_eq!(server.post("/v1/tasks", &json!({ "queue": "mail" })).status, 201);
    let left = queues(&["--remove", "mial"]);
    assert!(left.status.success() && !stdout(&left).contains("mial"), "{}", stdout(&left));
    assert_eq!(server.get("/v1/tasks/1").body["queue"], "mail");
    for (name, reason) in
        [("mail", "it has 1 tasks"), ("default", "it is the default queue"), ("mial", "no queue")]
    {
        let refused = queues(&["--remove", name]);
        assert!(!refused.status.success());
        assert!(stderr(&refused).contains(reason), "{name}: {}", stderr(&refused));
    }
}

#[test]
fn the_start_time_of_a_lease_survives_a_restart() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    server.post("/v1/tasks", &json!({}));
    server.post("/v1/leases", &json!({ "duration_ms": 600_000 }));
    let began = |server: &Server| server.get("/v1/tasks/1").body["lease"]["started_at"].clone();
    let first = began(&server);
    server.kill();
    // Longer than the tolerance of the clock.
    let later = std::time::SystemTime::now() + std::time::Duration::from_secs(3);
    wait_until(|| std::time::SystemTime::now() >= later);
    let server = Server::start(&dir, &[]);
    server.post("/v1/tasks", &json!({}));
    assert_eq!(began(&server), first);
}
