//! Tests that other users of the machine cannot misuse run logs, servers and sockets.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::harness::server::Server;
use crate::harness::{
    OTHER_USER, TestDir, as_other_user, can_be_another_user, run_on, stderr, stdout, wait,
};

const FIRST_EVENT: &str = r#"{"type":"run","v":1,"started_unix_ms":1000,"command":["echo {}"],"jobs":1,"memory_budget_bytes":1,"resumed":false,"reruns_failed":false,"at_ms":0}"#;

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Creates 60 directories with numbers as names, like those of runs.
fn archive(folder: &Path) {
    for number in 1..=60 {
        let year = folder.join(number.to_string());
        fs::create_dir_all(&year).unwrap();
        fs::write(year.join("letter.txt"), "dear").unwrap();
    }
}

fn count(folder: &Path) -> usize {
    fs::read_dir(folder).unwrap().count()
}

#[test]
fn map_removes_only_directories_of_runs() {
    let dir = TestDir::new();
    let home = dir.path().join(".tripod");
    archive(&dir.path().join("archive"));
    fs::create_dir(&home).unwrap();
    symlink("../archive", home.join("runs")).unwrap();
    let ran = dir.run(&["echo {}", ":::", "a"], b"");
    assert_eq!((stdout(&ran).as_str(), ran.status.code()), ("a\n", Some(0)));
    assert!(stderr(&ran).contains(".tripod/runs is a link or a file"), "{}", stderr(&ran));
    assert_eq!(count(&dir.path().join("archive")), 60);

    fs::remove_file(home.join("runs")).unwrap();
    archive(&home.join("runs"));
    assert!(dir.run(&["echo {}", ":::", "a"], b"").status.success());
    assert_eq!(count(&home.join("runs")), 61);
}

#[test]
fn run_logs_of_another_user_are_not_used() {
    if !can_be_another_user() {
        return;
    }
    let dir = TestDir::new();
    let home = dir.path().join(".tripod");
    let run = home.join("runs/1");
    fs::create_dir_all(run.join("output")).unwrap();
    fs::write(run.join("events.jsonl"), format!("{FIRST_EVENT}\n")).unwrap();
    chown(&home, Some(OTHER_USER), None).unwrap();
    set_mode(&home, 0o777);
    let ran = dir.run(&["echo {}", ":::", "a"], b"");
    assert_eq!((stdout(&ran).as_str(), ran.status.code()), ("a\n", Some(0)));
    assert!(stderr(&ran).contains(".tripod belongs to another user"), "{}", stderr(&ran));
    assert_eq!(count(&home.join("runs")), 1);
    let resumed = dir.run(&["--resume", "echo {}", ":::", "a"], b"");
    assert_eq!(resumed.status.code(), Some(2), "{}", stderr(&resumed));

    // If our directory was writable for others, a single run may belong to another user.
    chown(&home, Some(0), None).unwrap();
    chown(&run, Some(OTHER_USER), None).unwrap();
    let resumed = dir.run(&["--resume", "echo {}", ":::", "a"], b"");
    assert_eq!(resumed.status.code(), Some(2), "{}", stderr(&resumed));
    chown(&run, Some(0), None).unwrap();
    chown(run.join("events.jsonl"), Some(OTHER_USER), None).unwrap();
    let resumed = dir.run(&["--resume", "echo {}", ":::", "a"], b"");
    assert_eq!((stdout(&resumed).as_str(), resumed.status.code()), ("", Some(1)));
    assert!(stderr(&resumed).contains("not a file of this user"), "{}", stderr(&resumed));
}

#[test]
fn run_logs_and_estimates_are_private() {
    let dir = TestDir::new();
    let home = dir.path().join(".tripod");
    fs::create_dir(&home).unwrap();
    set_mode(&home, 0o775);
    let learned = dir.home().join("tripod");
    fs::create_dir(&learned).unwrap();
    set_mode(&learned, 0o755);
    let ran = dir.run(&["--resume", "echo {}", ":::", "a"], b"");
    assert!(stderr(&ran).contains("other users had access to the run logs"), "{}", stderr(&ran));
    let run = home.join("runs/1");
    for folder in [&home, &run, &run.join("output"), &learned] {
        assert_eq!(mode(folder), 0o700, "{}", folder.display());
    }
    for file in ["events.jsonl", "joblog.tsv", "lock", "output/stdout"] {
        assert_eq!(mode(&run.join(file)), 0o600, "{file}");
    }
    assert_eq!(mode(&learned.join("learned")), 0o600);
    assert_eq!(stderr(&dir.run(&["echo {}", ":::", "a"], b"")).matches("could use").count(), 0);
}

#[test]
fn a_report_replaces_a_link_instead_of_following_it() {
    let dir = TestDir::new();
    assert!(dir.run(&["echo {}", ":::", "a"], b"").status.success());
    let diary = dir.path().join("diary");
    fs::write(&diary, "dear").unwrap();
    let page = dir.path().join(".tripod/runs/1/report.html");
    symlink(&diary, &page).unwrap();
    let reported = run_on(dir.tripod("report"), b"");
    assert_eq!(stdout(&reported), ".tripod/runs/1/report.html\n", "{}", stderr(&reported));
    assert_eq!(fs::read(&diary).unwrap(), b"dear");
    assert!(fs::read_to_string(&page).unwrap().contains("</html>"));
    assert_eq!(mode(&page), 0o600);
}

#[test]
fn a_server_does_not_replace_a_regular_file_by_its_socket() {
    let dir = TestDir::new();
    let notes = dir.path().join("notes.txt");
    fs::write(&notes, "dear").unwrap();
    let mut serve = dir.tripod("serve");
    serve.args(["tasks", "--listen", "127.0.0.1:0", "--socket", "notes.txt"]);
    let refused = wait(serve.stderr(Stdio::piped()).spawn().unwrap());
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("notes.txt exists and is not a socket"));
    assert_eq!(fs::read(&notes).unwrap(), b"dear");
}

#[test]
fn clients_do_not_connect_to_a_socket_of_another_user() {
    if !can_be_another_user() {
        return;
    }
    let dir = TestDir::new();
    let folder = dir.path().join("tripod");
    fs::create_dir(&folder).unwrap();
    let socket = UnixListener::bind(folder.join("tripod.sock")).unwrap();
    socket.set_nonblocking(true).unwrap();
    let ask = || {
        let mut list = dir.tripod("ls");
        list.env("XDG_RUNTIME_DIR", dir.path()).env_remove("TRIPOD_URL");
        run_on(list, b"")
    };
    for (owner, rights) in [(OTHER_USER, 0o700), (0, 0o777)] {
        chown(&folder, Some(owner), None).unwrap();
        set_mode(&folder, rights);
        let refused = ask();
        assert!(!refused.status.success());
        assert!(stderr(&refused).contains("may belong to another user"), "{}", stderr(&refused));
        assert!(socket.accept().is_err(), "it has connected");
    }
}

#[test]
fn the_directory_of_a_server_is_private() {
    let dir = TestDir::new();
    let tasks = dir.path().join("tasks");
    let names = |server: &Server| {
        server
            .post_at_socket("/v1/tasks", &serde_json::json!({"command": {"argv": ["echo", "a"]}}));
        server.ask_at_socket("GET", "/v1/tasks/1/wait");
        ["log.lock", "log-00000000000000000001.tql", "output/1.1.log"].map(|name| tasks.join(name))
    };
    let server = Server::start(&dir, &[]);
    for file in names(&server) {
        assert_eq!(mode(&file), 0o600, "{}", file.display());
    }
    assert_eq!((mode(&tasks), mode(&tasks.join("output"))), (0o700, 0o700));
    server.stop();

    // The modes after a umask of 022.
    for (path, rights) in [(&tasks, 0o755), (&tasks.join("log.lock"), 0o644)] {
        set_mode(path, rights);
    }
    let server = Server::start(&dir, &[]);
    assert_eq!((mode(&tasks), mode(&tasks.join("log.lock"))), (0o700, 0o600));
    let (_, log) = server.stop();
    assert!(log.contains("other users had access to tasks until now"), "{log}");
}

#[test]
fn another_user_cannot_lock_a_server_out_of_its_directory() {
    if !can_be_another_user() {
        return;
    }
    let dir = TestDir::new();
    dir.open_to_others();
    let server = Server::start(&dir, &[]);
    for path in ["tasks", "tasks/log.lock"] {
        let mut lock = as_other_user("flock");
        lock.args(["--nonblock", path, "true"]).current_dir(dir.path());
        let denied = lock.stderr(Stdio::piped()).output().unwrap();
        assert!(stderr(&denied).contains("Permission denied"), "{path}: {}", stderr(&denied));
    }
    drop(server);
}

#[test]
fn tokens_of_another_user_are_not_used() {
    if !can_be_another_user() {
        return;
    }
    let dir = TestDir::new();
    let add = |name| {
        let mut add = dir.tripod("token");
        add.args(["add", "tasks", name, "--role", "read"]);
        let added = run_on(add, b"");
        assert!(added.status.success(), "{}", stderr(&added));
    };
    add("ci");
    let tokens = dir.path().join("tasks/tokens.json");
    assert_eq!((mode(&dir.path().join("tasks")), mode(&tokens)), (0o700, 0o600));
    chown(&tokens, Some(OTHER_USER), None).unwrap();
    let list = |command: &mut Command| wait(command.stderr(Stdio::piped()).spawn().unwrap());
    let refused = list(dir.tripod("token").args(["ls", "tasks"]));
    assert!(stderr(&refused).contains("belongs to another user"), "{}", stderr(&refused));

    // A file that root creates in the directory of another user belongs to that user.
    chown(dir.path().join("tasks"), Some(OTHER_USER), Some(OTHER_USER)).unwrap();
    fs::remove_file(&tokens).unwrap();
    add("more");
    assert_eq!(fs::metadata(&tokens).unwrap().uid(), OTHER_USER);
}
