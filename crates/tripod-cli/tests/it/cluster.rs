//! Tests a cluster of real processes, as people use it.

mod directory;
mod failover;
mod faults;
mod formation;
mod lab;

use serde_json::json;
use tripod_testing::{until, wait_until};

use crate::browser::Browser;
use crate::harness::PipeReader;
use crate::harness::http::JSON;
use lab::{Lab, THREE};

#[test]
#[ignore = "slow"]
fn a_server_grows_to_three_and_loses_nothing_with_its_first_machine() {
    let Some(mut lab) = Lab::new() else { return };
    lab.start("a");
    lab.sh("a", "tripod add --wait -- echo old; tripod add --json-payload 7");
    lab.refuses("a", "tripod cluster", 1, "not a member of a cluster");
    lab.refuses("a", "tripod cluster new a/tasks --address 10.0.0.1", 2, "in use");
    assert!(!lab.sh("a", "on a ss -ltn").contains("8748"));
    lab.take("a").stop();
    lab.found();
    assert_eq!(lab.sh("c", "tripod log 1"), "old");
    assert!(lab.sh("b", "tripod cluster").ends_with("goes on if 1 member fails."));

    lab.take("a").kill();
    assert_eq!(lab.sh("b", "tripod add --json-payload 8"), "3");
    lab.refuses("b", "tripod log 1", 1, "from member a, which has run the command");
    lab.refuses("b", "tripod cluster remove c", 1, "no majority would be left");
    lab.refuses(
        "a",
        "tripod data check a/tasks; tripod data repair --truncate a/tasks",
        2,
        "add a new one",
    );
    lab.sh("b", "tripod cluster remove a");
    let serve = "tripod serve --socket x --listen 127.0.0.1:0";
    lab.refuses("b", &format!("on a {serve} a/tasks"), 2, "was removed from its cluster");
    let join =
        format!("on d {serve} d/tasks --name x --address 10.0.0.4 --join $(tripod cluster invite)");
    lab.refuses("b", &format!("{join} --tls-cert none --tls-key none"), 2, "private key");
    assert!(!lab.sh("b", "tripod cluster").contains("10.0.0.4"));
    lab.join("d", "c");
    lab.sh("b", "tripod cluster lead d");
    assert_eq!(lab.servers["d"].get("/v1/tasks/2").body["payload"], 7);

    lab.sh("d", "tripod cluster remove d");
    assert_eq!(lab.take("d").ended().0, Some(2));
    assert_eq!(lab.sh("c", "tripod ls --json | wc -l"), "3");
}

#[test]
fn any_member_answers_any_request() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    let [a, b, c] = THREE.map(|name| &lab.servers[name]);
    let mut events = lab.stream("a", "/v1/events");
    assert!(events.any(|line| line.contains("from now on")));

    let add = |server: &crate::harness::server::Server| {
        server.ask("POST", "/v1/tasks", &format!("Idempotency-Key: k\r\n{JSON}"), "{}").body
    };
    std::thread::scope(|scope| {
        let worker = scope.spawn(|| {
            c.post("/v1/leases", &json!({ "wait_ms": 50_000 })).body["leases"][0]["token"].clone()
        });
        wait_until(|| a.get("/v1/workers").body["queues"][0]["waiting"] == 1);
        assert_eq!([add(b), add(a)].map(|added| added["tasks"][0]["id"].clone()), [1, 1]);
        let waiter = scope.spawn(|| c.get("/v1/tasks/1/wait"));
        let lease = json!({ "task": 1, "token": worker.join().unwrap() });
        // A piece whose answer is lost goes to the next member again.
        for (member, from, text) in [(a, 0, "one "), (b, 0, "one two "), (a, 8, "three")] {
            crate::serve_steps::print(member, &lease, from, text);
        }
        assert_eq!(lab.sh("c", "tripod log 1"), "one two three");
        let claims = json!({ "claims": [lease] });
        assert_eq!(b.post("/v1/leases/complete", &claims).status, 200);
        assert_eq!(waiter.join().unwrap().body["state"], "succeeded");
    });
    assert!(events.any(|line| line.contains("succeeded")));

    assert!(a.ask_at_socket("DELETE", "/v1/queues/commands@any").status < 300);
    let run = |options| {
        lab.sh("b", &format!("id=$(tripod add --wait {options} -- 'echo $MACHINE'); tripod log --server unix:a/socket $id"))
    };
    assert_eq!([run(""), run("--on c")], ["b", "c"]);
    assert!(THREE.contains(&&*run("--on any")));
    lab.refuses("a", "rm c/tasks/output/*; tripod log 3", 1, "was lost with the member");
    lab.refuses("b", "tripod add --on x -- true", 2, "no member");
    lab.sh("b", "tripod pause commands");
    assert_eq!(a.get("/v1/queues/commands@b").body["is_paused"], true);
    assert_eq!(a.post("/v1/tasks", &json!({ "queue": "commands@any" })).status, 422);
    assert_eq!(a.post("/v1/leases", &json!({ "queues": ["commands@b"] })).status, 422);
    assert_eq!(a.ask("POST", "/v1/cluster/invitations", "", "").status, 403);
    let page = c.get("/metrics").body;
    for line in
        ["members 3", "member_changes_behind{member=\"c\"} 0", "member_healthy{member=\"b\"} 1"]
    {
        assert!(page.as_str().unwrap().contains(&format!("\ntripod_cluster_{line}")), "{line}");
    }

    a.post("/v1/tasks", &json!({ "payload": 4 }));
    assert_eq!(c.post("/v1/leases", &json!({ "wait_ms": 1 })).body["leases"][0]["payload"], 4);

    // The new leader's clock is an hour ahead, so the schedule is due.
    lab.sh("b", "tripod add --schedule s --cron '*/5 * * * *' --json-payload 5; touch c/ahead; tripod cluster lead c");
    until(|| {
        (a.post("/v1/leases", &json!({ "wait_ms": 5_000 })).body["leases"][0]["payload"] == 5)
            .then_some(())
    });
}

#[test]
fn tokens_are_the_same_on_all_members() {
    let Some(mut lab) = Lab::new() else { return };
    let old = lab.sh("a", "tripod token add a/tasks old --role admin");
    lab.found();
    let ask = |lab: &Lab, token: &str, path| {
        THREE.map(|name| {
            lab.servers[name].ask("GET", path, &format!("X-Tripod-Token: {token}\r\n"), "").status
        })
    };
    assert_eq!(ask(&lab, &old, "/v1/queues"), [200; 3]);
    assert_eq!(ask(&lab, &old, "/v1/cluster/tokens"), [403; 3]);
    assert_eq!(lab.servers["c"].get("/v1/queues?stale=true").status, 401);
    lab.take("c").kill();
    lab.refuses("c", "tripod token ls c/tasks", 1, "start this one first");
    let new = lab.sh("b", "tripod token rm b/tasks old; tripod token add b/tasks new --role read");
    lab.start("c");
    assert_eq!(ask(&lab, &old, "/v1/queues"), [401; 3], "a removed token is still valid");
    assert_eq!(ask(&lab, &new, "/v1/queues"), [200; 3]);
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn without_a_majority_each_verb_says_what_to_do() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    lab.sh("c", "tripod add --json-payload 7");
    let token = lab.servers["c"].post("/v1/leases", &json!({ "duration_ms": 600_000 })).body["leases"][0]["token"].clone();
    let events = lab.stream("c", "/v1/events");
    let [a, b] = ["a", "b"].map(|name| lab.take(name));
    std::thread::scope(|scope| {
        let c = &lab.servers["c"];
        let worker = scope.spawn(|| c.post("/v1/leases", &json!({ "wait_ms": 50_000 })).status);
        wait_until(|| c.get("/v1/workers").body["queues"][0]["waiting"] == 1);
        // A lease that is asked for later would be refused in any case.
        c.post("/v1/tasks", &json!({ "run_at": "2100-01-01T00:00:00Z" }));
        [a, b].into_iter().for_each(|server| server.kill());
        assert_eq!(c.get("/v1/tasks/1/wait").status, 503);
        assert_eq!(worker.join().unwrap(), 503, "a worker waits at a member that is cut off");
    });
    assert!(events.filter(|line| line == ":").nth(1).is_none(), "the events stay open and silent");
    let page = lab.servers["c"].get("/metrics?stale=true").body;
    assert!(page.as_str().unwrap().contains("tripod_cluster_member_healthy{member=\"a\"} 0"));
    let verbs = [
        "ls",
        "add -- true",
        "show 1",
        "log 1",
        "wait 1",
        "cancel 1",
        "retry 1",
        "queues",
        "pause default",
        "schedules",
        "cluster",
        "cluster invite",
        "token ls c/tasks",
    ];
    for verb in verbs {
        lab.refuses(
            "c",
            &format!("tripod {verb}"),
            3,
            "(connection refused)\nAll acknowledged tasks are safe",
        );
    }
    assert_eq!(lab.sh("c", "tripod ls --json --stale | wc -l"), "2");
    assert!(lab.servers["c"].get("/v1/tasks/1?stale=true").head.contains("tripod-stale-ms"));
    assert_eq!(["/healthz", "/readyz"].map(|path| lab.servers["c"].get(path).status), [200, 503]);

    assert_eq!(lab.take("c").stop().0, Some(0));
    lab.refuses("c", "tripod cluster recover c/tasks", 2, "is unchanged");
    lab.sh("c", "tripod cluster recover c/tasks --yes");
    lab.start("c");
    lab.join("d", "c");
    assert_eq!(
        lab.servers["d"]
            .post("/v1/leases/complete", &json!({ "claims": [{ "task": 1, "token": token }] }))
            .status,
        200
    );
    lab.refuses(
        "c",
        "tripod serve b/tasks --address 10.0.0.2 --join $(tripod cluster invite)",
        2,
        "is a member already",
    );
    lab.start("a");
    lab.refuses("a", "tripod ls", 3, "a server with another key is at its address");
}

#[test]
#[ignore = "slow"]
fn a_command_waits_for_its_member_unless_any_may_run_it() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    let fifo = lab.dir.fifo();
    lab.sh("a", "tripod add --on any --rerun -- 'echo $MACHINE; test -e ../moved || { exec 3> ../fifo; echo $MACHINE >&3; sleep 1000; }'");
    let (pipe_reader, lines) = PipeReader::open(&fifo).lines(1);
    let [first, other] = [true, false]
        .map(|is_it| THREE.into_iter().find(|name| (*name == lines[0]) == is_it).unwrap());
    lab.sh(
        first,
        "touch moved; mkfifo begun end; tripod add -- 'echo > begun; cat end'; cat begun",
    );

    let lease = |lab: &Lab| {
        lab.servers[other].get("/v1/tasks/1").body["lease"]["started_at"]
            .as_str()
            .map(str::to_owned)
    };
    let started = lease(&lab).unwrap();
    lab.take(other).stop();
    lab.start(other);
    lab.sh(other, "tripod add --wait -- true");
    assert_eq!(lease(&lab), Some(started), "another member has released the command");

    let mut followed = lab.stream(other, "/v1/tasks/1/output?follow=true");
    assert_eq!(followed.next().unwrap(), first);

    lab.isolate(first);
    pipe_reader.until_all_are_gone();
    let second = lab.sh(other, "tripod wait 1; tripod log 1");
    assert_ne!(second, first);
    assert_eq!(Vec::from_iter(followed), [second], "the output is not followed to the next member");
    assert!(
        lab.servers[other].get("/v1/tasks/2/why").body.to_string().contains("waiting for member")
    );
    lab.sh(first, "echo once > end");
    lab.mend();
    assert_eq!(lab.sh(other, "tripod wait 2; tripod log 2"), "once");
}

#[test]
#[ignore = "slow"]
fn the_dashboard_shows_the_members() {
    let Some(mut lab) = Lab::new() else { return };
    let Some(mut browser) = Browser::start() else { return };
    lab.found();
    browser.open("http://10.0.0.2:8747", "/");
    browser.until_text("goes on if 1 member fails");
    lab.take("c").kill();
    browser.until_text("Member c: no answer for");
    lab.take("a").kill();
    browser.until_text("b reaches no majority");
}

#[test]
#[ignore = "slow"]
fn a_command_for_any_member_fails_when_its_member_is_lost() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    let fifo = lab.dir.fifo();
    lab.sh("a", "tripod add --on any -- 'echo $MACHINE > ../fifo; sleep 1000'");
    let (_, lines) = PipeReader::open(&fifo).lines(1);
    let [first, other] = [true, false]
        .map(|is_it| THREE.into_iter().find(|name| (*name == lines[0]) == is_it).unwrap());
    lab.isolate(first);
    let shown = lab.sh(other, "tripod wait 1 || true; tripod show 1");
    assert!(shown.contains("was lost while it ran"), "{shown}");
}
