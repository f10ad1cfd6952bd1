//! Tests a server with a full, read-only or failing disk, and with changes of the clock.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tripod_testing::{skip, until, wait_until};

use crate::harness::http::Reply;
use crate::harness::server::Server;
use crate::harness::{
    TestDir, can_mount, run_on, runner_of, stderr, stdout, wait, within_deadline,
};
use crate::serve_steps::print;

/// While the file `broken` exists in the working directory, syncs fail. With `ahead` or `behind`,
/// the clock is wrong by an hour.
const SHIM: &str = r#"
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int is_there(const char *name) { return syscall(SYS_access, name, F_OK) == 0; }

int fdatasync(int file) {
    if (is_there("broken")) { errno = EIO; return -1; }
    return syscall(SYS_fdatasync, file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) {
        time->tv_sec += 3600 * (is_there("ahead") - is_there("behind"));
    }
    return result;
}
"#;

/// Mounts a disk of which another program has taken half. A segment of the log has 4 MiB there.
const SMALL_DISK: &str =
    "mount -t tmpfs -o size=72m none tasks && head -c 36m /dev/zero > tasks/filler";

/// Preloads the shim in `command`; returns false if there is no C compiler.
pub(crate) fn add_shim(command: &mut Command, dir: &TestDir) -> bool {
    let source = dir.path().join("shim.c");
    fs::write(&source, SHIM).unwrap();
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o", "shim.so", "shim.c"]).current_dir(dir.path());
    let Ok(compiled) = compile.output() else {
        skip("a C compiler");
        return false;
    };
    assert!(compiled.status.success(), "{}", stderr(&compiled));
    command.env("LD_PRELOAD", dir.path().join("shim.so"));
    true
}

/// Starts a server with the shim; `None` if there is no C compiler.
fn start_with_shim(dir: &TestDir) -> Option<Server> {
    let mut command = dir.tripod("serve");
    command.args(["tasks", "--listen", "127.0.0.1:0", "--socket", "socket"]);
    add_shim(&mut command, dir).then(|| Server::of(&mut command, dir))
}

/// `tripod serve` in its own mount namespace, after the shell command `mount`. That needs no
/// privilege. `None` if the system does not permit it.
fn in_own_mounts(dir: &TestDir, mount: &str) -> Option<Command> {
    if !can_mount("mount -t tmpfs none /tmp") {
        return None;
    }
    fs::create_dir(dir.path().join("tasks")).unwrap();
    let mut command = Command::new("unshare");
    let serve = "exec \"$0\" serve tasks --listen 127.0.0.1:0 --socket socket";
    command.args(["-rm", "sh", "-c", &format!("{mount} && {serve}"), env!("CARGO_BIN_EXE_tripod")]);
    command.current_dir(dir.path()).stdin(Stdio::null());
    Some(command)
}

/// The file of another program on the disk of a server that runs [in its own
/// mounts](in_own_mounts).
fn filler(dir: &TestDir, server: &Server) -> String {
    let root = format!("/proc/{}/root", runner_of(server.id()).unwrap());
    format!("{root}{}", dir.path().join("tasks/filler").display())
}

fn remove_filler(dir: &TestDir, server: &Server) {
    fs::remove_file(filler(dir, server)).unwrap();
}

/// Lets another program take all free space, until the server has noticed.
fn fill_disk(dir: &TestDir, server: &Server) {
    let mut filler = File::options().append(true).open(filler(dir, server)).unwrap();
    until(|| {
        io::copy(&mut io::repeat(0), &mut filler).unwrap_err();
        has_full_disk(server).then_some(())
    });
}

fn has_full_disk(server: &Server) -> bool {
    server.get("/v1/incidents").body["incidents"][0]["type"] == "disk_full"
}

/// A member logs each request for tasks. This sends such requests until not even the smallest one
/// has room.
fn use_up_the_reserve(member: &Server) {
    for count in [500, 20, 1] {
        let kinds = Vec::from_iter((0..count).map(|kind| format!("{kind:0>200}")));
        let ask = || member.post("/v1/leases", &json!({ "kinds": kinds })).status;
        assert!(std::iter::repeat_with(ask).take(200).any(|status| status == 507));
    }
    while member.post("/v1/queues/default/resume", &json!({})).status < 300 {}
}

fn add(server: &Server, payload: &str) -> Reply {
    server.post("/v1/tasks", &json!({ "payload": payload }))
}

/// Adds tasks until the disk is full. First only large payloads are refused, then all.
fn fill_with_tasks(server: &Server) {
    for bytes in [1_000_000, 10_000, 1] {
        let payload = "x".repeat(bytes);
        let mut answers = std::iter::repeat_with(|| add(server, &payload));
        let refused = answers.find(|added| added.status != 201).unwrap();
        assert_eq!((refused.status, &refused.body["status"]), (507, &json!(507)), "{refused:?}");
    }
}

fn lease(server: &Server, request: &Value) -> Value {
    let leases = server.post("/v1/leases", request).body;
    let lease = &leases["leases"][0];
    json!({ "claims": [{ "task": lease["task"], "token": lease["token"] }] })
}

#[test]
fn a_backlog_that_has_filled_the_disk_can_end_and_frees_it() {
    let dir = TestDir::new();
    let Some(mut command) = in_own_mounts(&dir, SMALL_DISK) else { return };
    let server = Server::of(&mut command, &dir);
    // Several times, since what is left of one backlog must not pile up.
    for _ in 0..3 {
        fill_with_tasks(&server);
        assert!(has_full_disk(&server));
        let claims = lease(&server, &json!({}));
        assert_eq!(server.post("/v1/leases/complete", &claims).status, 200);
        for path in ["queues/default/pause", "queues/default/resume"] {
            assert!(server.post(&format!("/v1/{path}"), &json!({})).status < 300);
        }
        for verb in ["cancel --state queued", "prune --queue default"] {
            let line = format!("TRIPOD_URL=unix:socket tripod {verb} --yes");
            let output = crate::seal::shell(&dir, &line);
            assert!(output.status.success(), "{output:?}");
        }
        wait_until(|| !has_full_disk(&server));
    }
    assert_eq!(add(&server, "last").status, 201);
}

#[test]
#[ignore = "slow"]
fn after_a_restart_on_a_full_disk_a_backlog_drains_and_makes_room() {
    let dir = TestDir::new();
    fs::write(dir.path().join("payload"), json!("x".repeat(200_000)).to_string()).unwrap();
    let fill = r#"mount -t tmpfs -o size=16M none tasks && {
        "$0" serve tasks --listen 127.0.0.1:0 --socket socket &
        export TRIPOD_URL=unix:socket; until "$0" queues; do sleep 0.1; done
        while "$0" add --json-payload @payload; do :; done; kill $!; wait; } > /dev/null 2>&1"#;
    let Some(mut command) = in_own_mounts(&dir, fill) else { return };
    let server = Server::of(&mut command, &dir);
    assert!(has_full_disk(&server));
    while server.get("/v1/queues/default").body["counts"]["queued"] != 0 {
        assert_eq!(server.post("/v1/leases/complete", &lease(&server, &json!({}))).status, 200);
    }
    wait_until(|| add(&server, &"x".repeat(200_000)).status == 201);
    let incidents = || server.get("/v1/incidents").body.to_string();
    wait_until(|| incidents().contains("deleted_early"));
}

#[test]
fn a_backlog_drains_without_an_operator_although_its_results_are_larger_than_the_disk() {
    let dir = TestDir::new();
    let Some(mut command) = in_own_mounts(&dir, "mount -t tmpfs -o size=32m none tasks") else {
        return;
    };
    let server = Server::of(&mut command, &dir);
    let payload = "x".repeat(100_000);
    let added =
        std::iter::repeat_with(|| add(&server, &payload)).take_while(|it| it.status == 201).count();
    assert!(added * 500_000 > 32 << 20, "{added}");
    for _ in 0..added {
        let mut claims = lease(&server, &json!({ "duration_ms": 600_000 }));
        claims["claims"][0]["result"] = json!("y".repeat(500_000));
        wait_until(|| server.post("/v1/leases/complete", &claims).status == 200);
    }
    wait_until(|| !has_full_disk(&server));
    assert_eq!(server.get(&format!("/v1/tasks/{added}")).body["state"], "succeeded");
}

#[test]
fn the_output_of_a_command_leaves_room_for_tasks() {
    let dir = TestDir::new();
    let Some(mut command) = in_own_mounts(&dir, "mount -t tmpfs -o size=32m none tasks") else {
        return;
    };
    let server = Server::of(&mut command, &dir);
    let command = json!({ "command": { "script": "head -c 40000000 /dev/zero" } });
    assert_eq!(server.post_at_socket("/v1/tasks", &command).status, 201);
    assert_eq!(server.ask_at_socket("GET", "/v1/tasks/1/wait").body["state"], "succeeded");
    assert!(!has_full_disk(&server));
}

#[test]
fn the_history_and_the_output_of_workers_leave_the_disk_to_tasks() {
    let dir = TestDir::new();
    let Some(mut command) = in_own_mounts(&dir, "mount -t tmpfs -o size=72m none tasks") else {
        return;
    };
    let server = Server::of(&mut command, &dir);
    let bytes_in = |folder| {
        let files = fs::read_dir(filler(&dir, &server).replace("filler", folder)).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum::<u64>()
    };
    add(&server, "prints");
    let lease = server.lease(&json!({ "duration_ms": 600_000 }));
    let text = "x".repeat(1 << 20);
    (0..72).for_each(|count| print(&server, &lease, count << 20, &text));
    assert_eq!(add(&server, "still fits").status, 201);
    let output = server.get("/v1/tasks/1/output").body;
    assert!(output.as_str().unwrap().contains("tripod: output of this task may be missing"));

    File::create(filler(&dir, &server)).unwrap();
    fill_disk(&dir, &server);
    wait_until(|| bytes_in("output/workers") + bytes_in("history") == 0);
    assert_eq!(server.get("/v1/kinds").status, 200);
}

#[test]
fn work_ends_on_a_disk_that_another_program_has_filled() {
    let dir = TestDir::new();
    let Some(mut command) = in_own_mounts(&dir, SMALL_DISK) else { return };
    let server = Server::of(&mut command, &dir);
    for _ in 0..20 {
        assert_eq!(add(&server, "waits").status, 201);
    }
    fill_disk(&dir, &server);
    assert_eq!(add(&server, "refused").status, 507);
    // Large results must leave the last segment to small changes.
    let mut statuses = Vec::new();
    for _ in 0..20 {
        let mut claims = lease(&server, &json!({}));
        claims["claims"][0]["result"] = json!("x".repeat(900_000));
        statuses.push(server.post("/v1/leases/complete", &claims).status);
        if statuses.ends_with(&[507]) {
            claims["claims"][0]["result"] = json!("small");
            assert_eq!(server.post("/v1/leases/complete", &claims).status, 200);
        }
    }
    assert_eq!((statuses[0], statuses[19]), (200, 507), "{statuses:?}");
    assert_eq!(server.get("/v1/queues/default").body["counts"]["succeeded"], 20);
}

#[test]
fn a_server_with_a_full_disk_continues_when_there_is_space() {
    let dir = TestDir::new();
    let Some(mut command) = in_own_mounts(&dir, SMALL_DISK) else { return };
    let server = Server::of(&mut command, &dir);
    assert_eq!(add(&server, "first").status, 201);
    let claims = lease(&server, &json!({ "duration_ms": 600_000 }));

    fill_with_tasks(&server);
    assert_eq!(server.get("/readyz").status, 503);
    assert!(has_full_disk(&server));
    let listed = server.get("/v1/queues/default").body;
    assert_eq!(server.post("/v1/leases/complete", &claims).status, 200);

    remove_filler(&dir, &server);
    assert!(!has_full_disk(&server));
    assert_eq!(server.get("/readyz").body, "ready\n");
    assert_eq!(server.post("/v1/leases/complete", &claims).status, 200);
    assert_eq!(add(&server, "last").status, 201);
    let counts = server.get("/v1/queues/default").body["counts"].clone();
    assert_eq!(counts["succeeded"], 1);
    let queued = listed["counts"]["queued"].as_u64().unwrap();
    assert_eq!(counts["queued"], queued + 1, "refused tasks are not stored");
    assert_eq!(server.stop().0, Some(0));
}

#[test]
fn a_member_records_the_result_of_a_command_when_there_is_space() {
    const TRIES: &str = "a command has ended";
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let tripod = env!("CARGO_BIN_EXE_tripod");
    let mount =
        format!("{SMALL_DISK} && '{tripod}' cluster new tasks --name a --address {address}");
    let Some(mut command) = in_own_mounts(&dir, &mount) else { return };
    let server = Server::of(command.env("TRIPOD_LOG", "info,tripod_server::worker=debug"), &dir);
    let command = json!({ "command": { "script": "cat fifo" } });
    assert_eq!(server.post_at_socket("/v1/tasks", &command).status, 201);
    let input = within_deadline(move || File::create(fifo).unwrap());
    fill_disk(&dir, &server);
    use_up_the_reserve(&server);
    drop(input);

    let (server, _) = server.until_logged(&[TRIES]);
    let (server, next) = server.until_logged(&[TRIES, "cannot record"]);
    assert!(next.contains(TRIES), "{next}");
    remove_filler(&dir, &server);
    assert_eq!(server.ask_at_socket("GET", "/v1/tasks/1/wait").body["state"], "succeeded");
}

#[test]
fn a_server_started_on_a_full_disk_runs_commands_when_there_is_space() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let mut earlier = dir.tripod("serve");
    earlier.args(["earlier", "--listen", "127.0.0.1:0", "--socket", "socket"]);
    let server = Server::of(&mut earlier, &dir);
    let script = "echo run >> runs; [ $(wc -l < runs) = 2 ] || exec sleep 1000 > fifo";
    let command = json!({ "command": { "script": script, "rerun": true } });
    assert_eq!(server.post_at_socket("/v1/tasks", &command).status, 201);
    drop(within_deadline(move || File::open(fifo).unwrap()));
    server.kill();

    // With a spare segment, or room at the end of its last one, the log would have room on a full
    // disk.
    let mount = "mount -t tmpfs -o size=72m none tasks && cp -a earlier/. tasks && truncate -s 8k tasks/log-* && \
                 find tasks -name 'spare-*' -delete && \
                 { cat /dev/zero > tasks/filler 2> /dev/null || true; }";
    let Some(mut command) = in_own_mounts(&dir, mount) else { return };
    let server = Server::of(&mut command, &dir);
    assert_eq!(server.get("/readyz").status, 503);
    let mut why = dir.tripod("why");
    why.args(["--task", "1", "--server"]).arg(format!("unix:{}", server.socket.display()));
    let why = stdout(&run_on(why, b""));
    assert!(why.contains("waiting until the server can run commands"), "{why}");
    assert!(why.contains("the disk is full"), "{why}");

    remove_filler(&dir, &server);
    assert_eq!(server.ask_at_socket("GET", "/v1/tasks/1/wait").body["state"], "succeeded");
    assert_eq!(server.get("/readyz").body, "ready\n");
}

#[test]
fn a_read_only_directory_is_refused() {
    let dir = TestDir::new();
    let mount = "mount -t tmpfs -o ro none tasks";
    let Some(mut command) = in_own_mounts(&dir, mount) else { return };
    let refused = wait(command.stderr(Stdio::piped()).spawn().unwrap());
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("tasks: Read-only file system"), "{}", stderr(&refused));
}

#[test]
fn a_server_ends_after_a_disk_failure() {
    let dir = TestDir::new();
    let Some(server) = start_with_shim(&dir) else { return };
    assert_eq!(add(&server, "first").status, 201);
    fs::write(dir.path().join("broken"), "").unwrap();
    let refused = add(&server, "second");
    assert_eq!(refused.status, 503, "{refused:?}");
    assert!(refused.body["detail"].as_str().unwrap().contains("Input/output error"), "{refused:?}");
    // The disk works again, but it is unknown whether the last writes were saved.
    fs::remove_file(dir.path().join("broken")).unwrap();
    assert_eq!(add(&server, "third").status, 503);

    let (code, log) = server.ended();
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("restart the server to continue with the data on disk"), "{log}");
    let server = Server::start(&dir, &[]);
    assert_eq!(server.get("/v1/tasks/1").body["payload"], "first");
    assert_eq!(add(&server, "fourth").status, 201);
}

#[test]
fn leases_and_schedules_survive_changes_of_the_clock() {
    let dir = TestDir::new();
    let Some(server) = start_with_shim(&dir) else { return };
    let clock = |name: &str| dir.path().join(name);
    assert_eq!(add(&server, "held").status, 201);
    let held = lease(&server, &json!({}));
    let later = json!({ "delay_ms": 1_800_000 });
    assert_eq!(server.post("/v1/tasks", &later).status, 201);

    fs::write(clock("ahead"), "").unwrap();
    // The task with a delay of half an hour is due, and the existing lease stays valid.
    let due = lease(&server, &json!({ "wait_ms": 60_000, "duration_ms": 300 }));
    assert_eq!(due["claims"][0]["task"], 2, "{due}");
    assert_eq!(server.post("/v1/leases/heartbeat", &held).status, 200);

    fs::rename(clock("ahead"), clock("behind")).unwrap();
    // After the clock is set back by two hours, leases still expire, and new tasks are due.
    let again = lease(&server, &json!({ "wait_ms": 60_000 }));
    assert_eq!(again["claims"][0]["task"], 2, "{again}");
    assert_eq!(server.post("/v1/leases/complete", &due).status, 409);
    assert_eq!(add(&server, "new").status, 201);
    assert_eq!(lease(&server, &json!({ "wait_ms": 60_000 }))["claims"][0]["task"], 3);
    assert_eq!(server.post("/v1/leases/complete", &held).status, 200);
}
