//! Tests `tripod data backup` and `restore` with a single server.

use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::json;

use crate::harness::server::Server;
use crate::harness::{TestDir, assert_session, stdout, transcript_with};
use crate::seal::shell;

#[track_caller]
fn sh(dir: &TestDir, line: &str) -> String {
    let output = shell(dir, &format!("set -e; export TRIPOD_URL=unix:socket; {line}"));
    assert!(output.status.success(), "{line}: {output:?}");
    stdout(&output).trim().to_owned()
}

fn terminal(dir: &TestDir) -> impl Fn(&str) -> String {
    |line| {
        transcript_with(
            &shell(dir, &format!("export TRIPOD_URL=unix:socket; {line}")),
            &[(r"byte \d+", "byte [N]")],
        )
    }
}

/// All that a backup has, as clients see it.
const STATE: &str = "tripod show --json 1; tripod schedules --json; tripod token ls tasks
    tripod queues --json | grep -oP '\"settings\":.*?}|\"is_paused\":\\w+'";

#[test]
fn a_backup_under_load_has_all_that_was_acknowledged() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    assert_eq!(server.get("/v1/backup").status, 403);
    sh(&dir, "tripod queues --add mail; tripod pause mail; tripod add --wait -- true
        tripod add --schedule s --cron '0 0 29 2 *' --json-payload 1; tripod token add tasks ci --role read");
    let acknowledged = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    let add = || {
        let added = server.post_at_socket("/v1/tasks", &json!({ "payload": "x".repeat(40_000) }));
        acknowledged.store(added.body["tasks"][0]["id"].as_u64().unwrap(), Ordering::SeqCst);
    };
    (0..20).for_each(|_| add());
    let (state, before) = std::thread::scope(|scope| {
        scope
            .spawn(|| (0..200).take_while(|_| !is_over.load(Ordering::SeqCst)).for_each(|_| add()));
        let known = (sh(&dir, STATE), acknowledged.load(Ordering::SeqCst));
        sh(&dir, "echo old > running; chmod 644 running; tripod data backup running");
        is_over.store(true, Ordering::SeqCst);
        known
    });
    assert_eq!(dir.path().join("running").metadata().unwrap().mode() & 0o777, 0o600);
    assert_session!(terminal(&dir), @r"
    $ tripod data backup x --directory tasks
    exit code: 2
    --- stderr
    tripod: tasks is in use; leave out --directory to ask its server, which --server can name
    ");
    server.kill();
    assert_session!(terminal(&dir), @r"
    $ tripod data backup running
    exit code: 3
    --- stderr
    tripod: no server at socket; start one with `tripod serve DIR`
    $ tripod data backup x --directory none
    exit code: 2
    --- stderr
    tripod: none has no data of a server
    $ tripod data restore running tasks
    exit code: 2
    --- stderr
    tripod: tasks is not empty; move it away, or name a new directory
    $ head -c -1 running | tripod data restore - none
    exit code: 1
    --- stderr
    tripod: cannot use the backup -: it is damaged or incomplete from byte [N] on
    $ tripod data restore tasks/tokens.json none
    exit code: 2
    --- stderr
    tripod: cannot use the backup tasks/tokens.json: it does not begin as a backup does
    ");
    sh(&dir, "test ! -e none; test ! -e x; tripod data backup - --directory tasks > stopped");

    let mut highest_id = acknowledged.into_inner();
    for (file, last) in [("running", before), ("stopped", highest_id), ("running", before)] {
        sh(&dir, &format!("rm -r tasks; tripod data restore --running {file} tasks"));
        let server = Server::start(&dir, &["--require", "data"]);
        let count: u64 = sh(&dir, "tripod ls --json --limit 1000 | wc -l").parse().unwrap();
        assert!(count >= last, "{file} has {count} tasks of {last}");
        let id = sh(&dir, "tripod add --json-payload 1").parse().unwrap();
        assert!(
            std::mem::replace(&mut highest_id, id) < id,
            "the ID {id} may have been given before"
        );
        assert_eq!(sh(&dir, STATE), state);
        assert_eq!(server.get("/v1/queues").status, 401);
        server.stop();
    }
}

#[test]
fn a_backup_can_be_checked_and_restored_without_running_its_tasks() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    sh(
        &dir,
        "tripod add --delay 1h -- touch ran; tripod queues --add old; tripod pause old; tripod data backup saved",
    );
    server.stop();
    assert_session!(terminal(&dir), @r"
    $ tripod data check saved
    the backup is intact: 1 task in 3 queues, as of [TIME]
    $ head -c -1 saved | tripod data check -
    exit code: 1
    --- stderr
    tripod: cannot use the backup -: it is damaged or incomplete from byte [N] on
    ");
    let said = sh(&dir, "rm -r tasks; tripod data restore saved tasks 2>&1");
    assert!(said.ends_with("run `tripod resume default commands`"), "{said}");
    let _server = Server::start(&dir, &[]);
    assert!(sh(&dir, "tripod reschedule 1 >&2; tripod why --task 1").contains("paused"));
    sh(&dir, "test ! -e ran; tripod resume commands; tripod wait 1; test -e ran");
}

#[test]
fn the_ids_of_tasks_that_a_repair_discards_are_not_given_again() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for payload in ["kept", "damaged", "lost"] {
        server.add(&json!({ "payload": payload }));
    }
    server.kill();
    sh(&dir, "sed -i s/damaged/DAMAGED/ tasks/log-*; tripod data repair --truncate tasks");
    let server = Server::start(&dir, &[]);
    assert_eq!([1, 2, 3].map(|id| server.get(&format!("/v1/tasks/{id}")).status), [200, 404, 404]);
    assert!(server.add(&json!({})) > 3);
}

#[test]
fn a_backup_of_version_2_is_restored() {
    let dir = TestDir::new();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/backup-2");
    sh(&dir, &format!("tripod data restore '{file}' tasks"));
    let server = Server::start(&dir, &[]);
    assert_eq!(server.ask_at_socket("GET", "/v1/tasks/1").body["payload"], "kept");
    assert_session!(terminal(&dir), @r"
    $ tripod token ls tasks
    ci	read	[TIME]
    $ tripod schedules
    SCHEDULE  CRON        ZONE  QUEUE    NEXT
    s         0 0 29 2 *  UTC   default  in [DURATION]
    ");
}
