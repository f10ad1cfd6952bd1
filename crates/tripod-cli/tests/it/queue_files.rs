//! Tests `tripod data` with intact and damaged files.

use std::fs;
use std::path::PathBuf;

use serde_json::json;

use crate::harness::server::Server;
use crate::harness::{TestDir, assert_session, transcript_with};
use crate::seal::shell;

/// Runs the lines of a session, and hides the sizes, offsets and numbers of files.
fn terminal(dir: &TestDir) -> impl Fn(&str) -> String {
    |line| transcript_with(&shell(dir, line), &[(r"\d{2,}", "[N]")])
}

/// Adds a task for each payload, in order.
fn fill(dir: &TestDir, payloads: &[&str]) {
    let server = Server::start(dir, &[]);
    for payload in payloads {
        assert_eq!(server.post("/v1/tasks", &json!({ "payload": payload })).status, 201);
    }
    assert_eq!(server.stop().0, Some(0));
}

/// Changes a byte of `text` in the log.
fn damage(dir: &TestDir, text: &str) {
    let files = fs::read_dir(dir.path().join("tasks")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    let holds = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap();
        let place = bytes.windows(text.len()).position(|part| part == text.as_bytes())?;
        Some((path.clone(), bytes, place))
    };
    let logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "tql"));
    let (path, mut bytes, place) = logs.into_iter().find_map(|path| holds(&path)).unwrap();
    bytes[place] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_damaged_log_is_reported_and_repaired() {
    let dir = TestDir::new();
    fill(&dir, &["first", "second", "third"]);
    assert_session!(terminal(&dir), @r"
    $ tripod data check tasks
    6 entries from 1 to 6 in 1 files of [N] bytes
    the log is intact
    $ tripod data check tsks
    exit code: 2
    --- stderr
    tripod: directory tsks does not exist
    ");

    damage(&dir, "second");
    assert_session!(terminal(&dir), @r#"
    $ tripod data check tasks
    exit code: 1
    4 entries from 1 to 4 in 1 files of [N] bytes
    tasks/log-[N].tql is damaged at byte [N]: entry 5 is lost, although it was durable; 1 later entries are intact. Restore the directory from a copy; or inspect it with `tripod data check tasks`, and discard entry 5 and all later ones with `tripod data repair --truncate tasks`
    $ tripod data check tasks --json
    exit code: 1
    {"v":1,"type":"log","segments":1,"bytes":[N],"first":1,"entries":4,"is_torn":false,"damage":{"file":"tasks/log-[N].tql","offset":[N],"entry":5,"intact_after":1}}
    $ tripod serve tasks --listen 127.0.0.1:0 --socket socket
    exit code: 2
    --- stderr
    tripod: tasks/log-[N].tql is damaged at byte [N]: entry 5 is lost, although it was durable; 1 later entries are intact. Restore the directory from a copy; or inspect it with `tripod data check tasks`, and discard entry 5 and all later ones with `tripod data repair --truncate tasks`
    $ tripod data repair tasks 2> /dev/null
    exit code: 2
    $ tripod data repair --truncate tasks
    discarded entry 5 and 1 intact entries after it; originals kept in
      tasks/log-[N].tql.cut-1
    --- stderr
    tripod: all queues are paused, since some of their tasks may have run already; continue with `tripod resume QUEUE...`
    $ tripod data check tasks
    4 entries from 1 to 4 in 2 files of [N] bytes
    the log is intact
    "#);
    fill(&dir, &["fourth"]);
}

#[test]
fn the_log_of_a_running_server_cannot_be_checked() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    assert_session!(terminal(&dir), @r"
    $ tripod data check tasks > /dev/null
    exit code: 2
    --- stderr
    tripod: a server is using the log, so this report may be incomplete; stop the server and check again
    ");
    assert_eq!(server.stop().0, Some(0));
    assert!(shell(&dir, "tripod data check tasks").status.success());
}

#[test]
#[cfg(target_os = "linux")]
fn a_server_waits_for_the_lock_of_a_killed_one() {
    use std::mem::MaybeUninit;

    use rustix::fs::inotify::{self, CreateFlags, Reader, WatchFlags};

    /// The number of times a server without patience would open the lock file.
    const OPENS_WITHOUT_WAITING: usize = 6;

    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    assert_eq!(server.post("/v1/tasks", &json!({})).status, 201);
    server.kill();

    // The files of a killed server stay locked until the system has freed its memory.
    let path = dir.path().join("tasks/log.lock");
    let lock = fs::File::open(&path).unwrap();
    lock.try_lock().unwrap();
    let notices = inotify::init(CreateFlags::CLOEXEC).unwrap();
    inotify::add_watch(&notices, &path, WatchFlags::OPEN).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [MaybeUninit::uninit(); 1024];
        let mut opened = Reader::new(notices, &mut buffer);
        for _ in 0..=OPENS_WITHOUT_WAITING {
            opened.next().unwrap();
        }
        drop(lock);
    });
    assert_eq!(Server::start(&dir, &[]).get("/v1/tasks/1").status, 200);
}
