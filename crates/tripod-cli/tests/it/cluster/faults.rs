//! Faults under load. Afterwards each member is checked against all answers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{fs, thread};

use fastrand::Rng;
use serde_json::json;
use tripod_testing::{until, wait_until};

use super::lab::{Lab, Name, THREE, ip};
use crate::book::{Book, Event};
use crate::harness::server::Server;
use crate::harness::{runner_of, send};
use crate::serve_kill::{Client, Worker, check, finish, produce};

/// Stops a file system without writing what is cached (`EXT4_IOC_SHUTDOWN`), and mounts a copy of
/// its image.
const POWER_CUT: &str = r#"for name in a b c; do
    python3 -c "import fcntl, os, struct; fcntl.ioctl(os.open('$name/tasks', 0), 0x8004587D, struct.pack('I', 2))"
    cp $name/disk $name/copy; umount $name/tasks; mv $name/copy $name/disk; mount -o loop $name/disk $name/tasks
done"#;

/// A producer and three workers at each member.
struct Load {
    told: Receiver<Event>,
    book: Book,
    clients: Vec<thread::JoinHandle<()>>,
}

/// Each test has a process of its own.
static IS_OVER: AtomicBool = AtomicBool::new(false);

impl Load {
    fn start(lab: &Lab) -> Self {
        let kept = json!({ "tasks_max": u32::MAX, "age_ms": 1_u64 << 40 });
        let rules = json!({ "history": kept, "dead": kept });
        assert_eq!(
            lab.servers["a"].send_at_socket("PUT", "/v1/queues/default", &rules).status,
            200
        );
        let ((tell, told), mut dice) = (mpsc::channel(), Rng::new());
        let clients = (0..12).map(|number| {
            let tell = tell.clone();
            let mut worker = Worker::new(number, &mut dice);
            let mut dice = dice.fork();
            let address = ip(THREE[number % 3]) + ":8747";
            let connect = move || match IS_OVER.load(Ordering::Relaxed) {
                true => Some(None),
                false => Client::connect(&address).ok().map(Some),
            };
            thread::spawn(move || {
                while let Some(client) = until(&connect) {
                    let _lost = match number < 3 {
                        true => produce(client, &tell, dice.fork()),
                        false => worker.work(client, &tell),
                    };
                }
            })
        });
        Self { told, book: Book::default(), clients: clients.collect() }
    }

    /// Waits until the cluster has acknowledged new tasks.
    fn goes_on(&mut self) {
        self.told.try_iter().for_each(|event| self.book.record_event(event).unwrap());
        let mut added = 0;
        while added < 30 {
            let event =
                self.told.recv_timeout(Duration::from_secs(60)).expect("the cluster stands still");
            added += usize::from(matches!(event, Event::Added { .. }));
            self.book.record_event(event).unwrap();
        }
    }

    /// Kills all members at once, runs a line, starts them again and checks them.
    fn end(mut self, lab: &mut Lab, line: &str) {
        self.goes_on();
        IS_OVER.store(true, Ordering::Relaxed);
        THREE.into_iter().for_each(|name| pause(lab, name));
        for name in THREE {
            send("-KILL", runner_of(lab.servers[name].id()).unwrap());
            resume(lab, name);
            assert_eq!(lab.take(name).ended().0, Some(137));
        }
        lab.sh("a", line);
        self.clients.into_iter().for_each(|client| client.join().unwrap());
        self.told.iter().for_each(|event| self.book.record_event(event).unwrap());
        self.book.turn_page();
        THREE.into_iter().for_each(|name| lab.start(name));
        finish(&lab.servers[lab.leader()], &mut self.book).unwrap();
        lab.servers.values().for_each(|server| check(server, &self.book).unwrap());
        eprintln!("{} acknowledged tasks", self.book.len());
    }
}

/// The supervisor resumes its runner process whenever it runs itself, so it stops first.
fn pause(lab: &Lab, name: Name) {
    let supervisor = lab.servers[name].id();
    send("-STOP", supervisor);
    send("-STOP", runner_of(supervisor).unwrap());
}

fn resume(lab: &Lab, name: Name) {
    let supervisor = lab.servers[name].id();
    send("-CONT", runner_of(supervisor).unwrap());
    send("-CONT", supervisor);
}

/// Kills two leaders, or the number in `TRIPOD_LEADER_KILLS`, one every 5 s.
#[test]
#[ignore = "slow"]
fn answers_hold_when_leaders_are_killed_and_the_power_fails() {
    let Some(mut lab) = Lab::new() else { return };
    let disks = "for name in a b c; do mkdir $name/tasks; mkfs.ext4 -q $name/disk 2G; mount -o loop $name/disk $name/tasks; done";
    let has_disks = lab.try_sh("a", disks).status.success();
    lab.found();
    let mut load = Load::start(&lab);
    let begin = Instant::now();
    let kills = std::env::var("TRIPOD_LEADER_KILLS").map_or(2, |kills| kills.parse().unwrap());
    for kill in 0..kills {
        load.goes_on();
        while begin.elapsed().as_secs() < 5 * kill {
            load.goes_on();
        }
        let leader = lab.leader();
        lab.take(leader).kill();
        load.goes_on();
        lab.start(leader);
    }
    eprintln!("{kills} leaders killed in {:?}; the power fails: {has_disks}", begin.elapsed());
    load.end(&mut lab, if has_disks { POWER_CUT } else { "true" });
    if has_disks {
        lab.sh("a", "umount --lazy ?/tasks");
    }
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn answers_hold_over_cuts_pauses_wrong_clocks_and_a_rolling_upgrade() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    let mut load = Load::start(&lab);
    let faults: [fn(&Lab, Name); 5] = [
        Lab::isolate,
        |lab, leader| fs::write(lab.dir.path().join(leader).join("ahead"), "").unwrap(),
        |lab, leader| THREE.into_iter().for_each(|other| lab.cut(other, leader)),
        |lab, leader| fs::write(lab.dir.path().join(leader).join("behind"), "").unwrap(),
        pause,
    ];
    for fault in faults {
        let leader = lab.leader();
        fault(&lab, leader);
        load.goes_on();
        resume(&lab, leader);
        lab.mend();
    }
    // An entry with kinds or a policy would stop every member of a version that does not know them.
    let is_from_before_kinds = lab.servers["a"].get("/v1/queues/default/policy").status == 404;
    let lease_by_kind =
        |server: &Server| server.post("/v1/leases", &json!({ "kinds": ["none"] })).status;
    let make_fair = |server: &Server| {
        server.send_at_socket("PUT", "/v1/queues/default/policy", &json!({ "fair": true })).status
    };
    for name in THREE {
        lab.leader();
        assert_eq!(lab.take(name).stop().0, Some(0));
        load.goes_on();
        lab.start(name);
        if name != "c" && is_from_before_kinds {
            lab.leader();
            assert_eq!(lease_by_kind(&lab.servers[name]), 503);
            assert_eq!(make_fair(&lab.servers[name]), 503);
        }
    }
    wait_until(|| lab.servers.values().all(|server| lease_by_kind(server) == 200));
    wait_until(|| make_fair(&lab.servers["a"]) == 200);
    load.end(&mut lab, "rm ?/ahead ?/behind");
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn a_member_with_a_full_disk_says_so_and_catches_up_later() {
    let Some(mut lab) = Lab::new() else { return };
    lab.sh("a", "mkdir a/tasks; mount -t tmpfs -o size=400m,mode=700 tmpfs a/tasks");
    lab.found();
    lab.sh("a", "cat /dev/zero > a/tasks/filler || true");
    let task = json!({ "payload": "x".repeat(1_000_000) });
    let mut added = 0;
    while !lab.sh("b", "tripod cluster || true").contains("its disk is full") {
        added += u64::from(lab.servers["b"].post("/v1/tasks", &task).status == 201);
        assert!(added < 200);
    }
    wait_until(|| lab.servers["b"].post("/v1/tasks", &task).status == 201);
    wait_until(|| lab.servers["a"].get("/readyz").status == 503);
    lab.sh("a", "rm a/tasks/filler");
    lab.leader();
    assert!(
        lab.servers["a"].get("/v1/queues/default").body["counts"]["queued"].as_u64() > Some(added)
    );
    lab.sh("a", "umount --lazy a/tasks");
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn a_member_that_a_backlog_has_filled_returns_once_the_backlog_is_gone() {
    let Some(mut lab) = Lab::new() else { return };
    lab.sh("a", "mkdir c/tasks; mount -t tmpfs -o size=40m,mode=700 tmpfs c/tasks");
    lab.found();
    let task = json!({ "payload": "x".repeat(1_000_000) });
    for _ in 0..50 {
        wait_until(|| lab.servers["b"].post("/v1/tasks", &task).status == 201);
    }
    wait_until(|| lab.sh("b", "tripod cluster || true").contains("its disk is full"));
    lab.sh("b", "tripod cancel --state queued --yes; tripod prune --queue default --yes");
    lab.leader();
    let incidents = || lab.servers["c"].get("/v1/incidents").body["incidents"].clone();
    wait_until(|| incidents() == json!([]));
    lab.sh("a", "umount --lazy c/tasks");
}

#[test]
#[ignore = "takes a minute; `cargo xtask verify slow-line` runs it"]
fn a_large_request_crosses_a_slow_line() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    let leader = lab.leader();
    let term = || lab.servers["a"].get("/v1/cluster").body["term"].clone();
    let before = term();
    let limit = "tc qdisc add dev eth0 root tbf rate 5mbit burst 16k latency 20ms";
    lab.sh(
        "a",
        &format!("PATH=$PATH:/usr/sbin:/sbin; for name in a b c; do on $name {limit}; done"),
    );
    let large = json!({ "tasks": vec![json!({ "payload": "y".repeat(1_000_000) }); 4] });
    for name in THREE.into_iter().filter(|name| *name == leader || *name == "c") {
        assert_eq!(lab.servers[name].post("/v1/tasks", &large).status, 201);
        assert_eq!(lab.servers["b"].post("/v1/tasks", &json!({})).status, 201);
    }
    assert_eq!(term(), before);
}

#[test]
fn a_member_whose_log_was_cut_elects_nobody_who_lacks_its_tasks() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    lab.take("c").kill();
    lab.sh("a", "tripod add --json-payload 1; tripod add --json-payload '\"the last task\"'");
    ["a", "b"].into_iter().for_each(|name| lab.take(name).kill());
    let cut =
        "found=$(grep -abo 'the last task' b/tasks/cluster/log-*.tql /dev/null | cut -d: -f1,2)";
    lab.sh("b", &format!("{cut}; truncate -s ${{found#*:}} ${{found%:*}}"));
    ["b", "c"].into_iter().for_each(|name| lab.start(name));
    lab.refuses("c", "tripod ls", 3, "b  it has lost changes");
    lab.start("a");
    lab.leader();
    assert_eq!(lab.sh("b", "tripod ls --json | wc -l"), "2");
}

#[test]
#[ignore = "slow"]
fn an_old_copy_that_is_written_over_a_member_is_noticed() {
    let Some(lab) = Lab::new() else { return };
    lab.sh("a", "tripod cluster new a/tasks --name a --address 10.0.0.1");
    let start = |line: &str| {
        lab.sh("a", line);
        let serve = "nsenter --net=/run/netns/a tripod serve a/tasks --socket a/socket --listen 127.0.0.1:0";
        let until = "until tripod ls 2>/dev/null; do kill -0 $!; done; kill $!; wait";
        lab.sh("a", &format!("{serve} 2> log & {until}; cat log"))
    };
    assert!(!start("true").contains("is a copy"));
    assert!(!start("cp -a a/tasks old; chown -R $(id -u) a/tasks").contains("is a copy"));
    let has_times = !["0", "-"].contains(&&*lab.sh("a", "stat -c %W old"));
    assert_eq!(start("cp -a old/. a/tasks").contains("is a copy"), has_times);
    let check = lab.try_sh("a", "rm a/tasks/cluster/confirmed; tripod data check a/tasks");
    assert!(
        !check.status.success() && format!("{check:?}").contains("confirmed is damaged or gone")
    );
}
