//! What users have stored with earlier releases opens whole.
//!
//! The data are in `tests/stored`. The binary of a release has made them, with the scripts `make*`
//! there. A release that changes a format adds its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::http::JSON;
use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stderr, stdout};
use crate::seal::{done, shell, tripod};

/// What is read by people, or goes on with the clock.
const CHANGES: [&str; 4] = ["why", "until", "started_at", "next"];

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(name)
}

/// Unpacks an archive of the data into the folder of `dir`.
fn unpack(dir: &TestDir, name: &str) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--preserve-permissions", "--no-same-owner", "--file"]).arg(data(name));
    let unpacked = tar.current_dir(dir.path()).output().unwrap();
    assert!(unpacked.status.success(), "{}", stderr(&unpacked));
}

/// Asserts that `found` has all that `was` had; new fields are fine.
#[track_caller]
fn assert_keeps(found: &Value, was: &Value, place: &str) {
    match (found, was) {
        (Value::Object(found), Value::Object(was)) => {
            for (name, was) in was.iter().filter(|(name, _)| !CHANGES.contains(&name.as_str())) {
                let found = found.get(name).unwrap_or_else(|| panic!("{place}.{name} is gone"));
                assert_keeps(found, was, &format!("{place}.{name}"));
            }
        }
        (Value::Array(found), Value::Array(was)) if found.len() == was.len() => {
            found.iter().zip(was).for_each(|(found, was)| assert_keeps(found, was, place));
        }
        _ => assert_eq!(found, was, "{place}"),
    }
}

/// Opens the directory of a server that has ended in some way, and goes on with its tasks.
fn check_served(archive: &str) {
    let dir = TestDir::new();
    unpack(&dir, archive);
    let server = Server::start(&dir, &[]);
    for line in fs::read_to_string(data("answers.txt")).unwrap().lines() {
        let (path, was) = line.split_once(' ').unwrap();
        let reply = server.ask_at_socket("GET", path);
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
        // The upgrade lifts the default limits on the number of ended tasks.
        let was = ["100000", "10000"].iter().fold(was.to_owned(), |was, count| {
            was.replace(
                &format!(r#""tasks_max":{count},"#),
                &format!(r#""tasks_max":{},"#, u32::MAX),
            )
        });
        assert_keeps(&reply.body, &serde_json::from_str(&was).unwrap(), path);
    }
    let output = shell(&dir, "tripod log 7 --server unix:socket 2> errors; cat errors");
    assert_eq!(stdout(&output), "\u{fc} salve\nbad\n", "{}", stderr(&output));

    let token = fs::read_to_string(dir.path().join("token")).unwrap();
    let header = format!("Authorization: Bearer {}\r\n", token.trim());
    let lease = json!({ "queues": ["mail"] }).to_string();
    let take = |header: &str| server.ask("POST", "/v1/leases", &format!("{JSON}{header}"), &lease);
    assert_eq!(take("").status, 401);
    assert_eq!(take(&header).body["leases"], json!([]), "the queue is paused");
    server.post_at_socket("/v1/tasks/cancel", &json!({ "tasks": [3] }));
    assert_eq!(server.ask_at_socket("GET", "/v1/tasks/3").body["state"], "stopping");
    let again = json!({ "queue": "mail", "kind": "letter", "payload": {"to": "ann", "copies": 2},
        "unique": { "key": "letter-7" } });
    let added = server.post_at_socket("/v1/tasks", &again).body;
    assert_eq!(added["tasks"], json!([{ "id": 8, "is_new": true }]), "the first has ended");
    assert_eq!(server.stop().0, Some(0));
}

#[test]
fn the_directory_of_a_killed_server_opens() {
    check_served("served-killed.tar.gz");
}

#[test]
fn the_directory_of_a_stopped_server_opens() {
    check_served("served-stopped.tar.gz");
}

/// Runs `tripod` in a folder of the run logs, and returns what it printed.
fn in_run(dir: &TestDir, run: &str, words: &[&str], code: i32) -> String {
    let mut command = dir.tripod(words[0]);
    command.args(&words[1..]).current_dir(dir.path().join("runs").join(run));
    let output = run_on(command, b"");
    assert_eq!(output.status.code(), Some(code), "{run}: {words:?}: {}", stderr(&output));
    stdout(&output)
}

/// Run logs of versions 1 and 2.
const RUN_LOGS: [&str; 2] = ["runs.tar.gz", "runs-2.tar.gz"];

/// Reads and resumes the logs of a run with the arguments `a`, `b` and `c`, of which `ran` will
/// have run then.
fn check_runs(run: &str, template: &str, ran: &str) {
    RUN_LOGS.iter().for_each(|archive| check_run(archive, run, template, ran));
}

fn check_run(archive: &str, run: &str, template: &str, ran: &str) {
    let dir = TestDir::new();
    unpack(&dir, archive);
    let folder = dir.path().join("runs").join(run);
    for (words, was) in
        [(["report", "1", "--json"], "report.json"), (["why", "2", "--json"], "why.json")]
    {
        let found = serde_json::from_str(&in_run(&dir, run, &words, 0)).unwrap();
        let was = serde_json::from_str(&fs::read_to_string(folder.join(was)).unwrap()).unwrap();
        assert_keeps(&found, &was, run);
    }
    fs::write(folder.join("go"), "").unwrap();
    let words = ["map", "--keep-order", "--jobs", "1", "--resume", template, ":::", "a", "b", "c"];
    assert_eq!(in_run(&dir, run, &words, 1), "out a\nout b\nout c\n");
    let found = fs::read_to_string(folder.join("ran")).unwrap();
    assert_eq!(found.split_whitespace().collect::<String>(), ran);
}

#[test]
fn the_log_of_a_run_that_ended_is_read_and_shown_again() {
    check_runs("ended", "echo {} >> ran; echo out {}; [ {} != b ]", "abc");
}

#[test]
fn the_log_of_a_run_that_was_killed_is_read_and_goes_on() {
    let template = "echo {} >> ran; [ {} != c ] || [ -e go ] || cat fifo; echo out {}; [ {} != b ]";
    check_runs("killed", template, "abcc");
}

/// Of `tripod map -k --on ssh://: --on exec:false 'echo {}; [ {} != b ]' ::: a b`.
#[test]
fn the_log_of_a_run_on_other_machines_is_read() {
    let stored = data("fleet-1");
    let dir = TestDir::new();
    for (words, was) in [(&[][..], "why.json"), (&["2"], "why-2.json")] {
        let mut why = dir.tripod("why");
        why.args(words).arg("--json").arg("--run").arg(stored.join("log"));
        let found = serde_json::from_str(&stdout(&run_on(why, b""))).unwrap();
        let was = serde_json::from_slice(&fs::read(stored.join(was)).unwrap()).unwrap();
        assert_keeps(&found, &was, "why");
    }
}

/// The script `make-tasks` has made the records. They say nothing of dependencies and permissions.
#[test]
fn recorded_tasks_are_skipped_until_something_before_them_changes() {
    for is_skipped_first in [true, false] {
        let dir = TestDir::new();
        unpack(&dir, "tasks.tar.gz");
        let run = |options: &[&str]| {
            let mut command = dir.tripod("run");
            command.arg("tasks.toml").args(options).env("TARGET", "arm");
            stdout(&run_on(command, b""))
        };
        if is_skipped_first {
            assert_eq!([run(&["--dry-run"]), run(&["--only", "install"]), run(&[])], [""; 3]);
        }
        fs::write(dir.path().join("lock"), "two").unwrap();
        assert_eq!(run(&["--only", "install"]), "install\n");
        assert_eq!([run(&[]), run(&[])], ["build\ntest\n", ""]);
    }
}

#[test]
fn what_was_learned_still_counts() {
    let dir = TestDir::new();
    fs::create_dir(dir.home().join("tripod")).unwrap();
    fs::copy(data("learned"), dir.home().join("tripod/learned")).unwrap();
    let output = dir.run(&["--log", "log", "[ {} = last ] || sleep 0.2", ":::", "last"], b"");
    assert!(output.status.success(), "{}", stderr(&output));
    let events = fs::read_to_string(dir.path().join("log/events.jsonl")).unwrap();
    let mut events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let started = events.find(|event| event["type"] == "started").unwrap();
    let predicted = started["predicted_ms"].as_u64().unwrap();
    assert!((200..1000).contains(&predicted), "{started}");
}

#[test]
fn what_was_sealed_opens_with_the_keys_of_then() {
    let dir = TestDir::new();
    unpack(&dir, "sealed.tar.gz");
    let plan = fs::read(dir.path().join("plan")).unwrap();
    let from = ["--from", "public-keys", "sealed"];
    assert_eq!(done(&dir, &[&["open", "--keys", "keys"], &from[..]].concat(), b""), plan);
    let locked = ["open", "--keys", "locked-keys", "--password-file", "password"];
    assert_eq!(done(&dir, &[&locked, &from[..]].concat(), b""), plan);
    let public = done(&dir, &["key", "show", "--keys", "keys"], b"");
    assert_eq!(public, fs::read(dir.path().join("public-keys")).unwrap());
    let (code, sealed, said) =
        tripod(&dir, &["seal", "--keys", "keys", "-r", "public-keys"], b"new");
    assert_eq!(code, Some(0), "{said}");
    assert!(said.starts_with("tripod: --keys has no effect with --recipient"), "{said}");
    assert_eq!(done(&dir, &["open", "--keys", "keys"], &sealed), b"new");
}

#[test]
fn settings_mean_the_same() {
    let dir = TestDir::new();
    fs::copy(data("tripod.toml"), dir.path().join("tripod.toml")).unwrap();
    let was: Value = serde_json::from_slice(&fs::read(data("settings.json")).unwrap()).unwrap();
    let config = dir.tripod("config").arg("--json").env_remove("TRIPOD_PROGRESS").output().unwrap();
    let found: Value = serde_json::from_slice(&config.stdout).unwrap();
    for (name, was) in was.as_object().unwrap() {
        assert_eq!(&found["settings"][name]["value"], was, "{name}");
    }
}

/// The script `make-member` has made it. Its log has checksums, so this also notices other results
/// of commands.
#[test]
fn the_directory_of_a_member_opens() {
    let dir = TestDir::new();
    unpack(&dir, "member.tar.xz");
    let server = Server::start(&dir, &["--cluster-listen", "127.0.0.1:0"]);
    let token = fs::read_to_string(dir.path().join("token")).unwrap();
    let get = |id| {
        server
            .ask(
                "GET",
                &format!("/v1/tasks/{id}"),
                &format!("X-Tripod-Token: {}\r\n", token.trim()),
                "",
            )
            .body
    };
    assert_eq!(
        [1, 2, 3, 4].map(|id| get(id)["state"].clone()),
        ["succeeded", "dead", "cancelled", "queued"]
    );
    assert_eq!(server.post_at_socket("/v1/tasks", &json!({})).body["tasks"][0]["id"], 5);
}
