//! Tests members whose files are damaged or gone: what starts, what `tripod data` says, and what
//! `recover` saves.

use super::lab::Lab;
use crate::harness::{stderr, stdout};

const SERVE: &str = "timeout 60 tripod serve --socket x --listen 127.0.0.1:0";
const MARK: &str = "a/tasks/log-00000000000000000001.tql";

/// `flip TEXT FILE...` changes the first byte of that text.
const FLIP: &str = r#"flip() { text=$1; shift; for file; do
    for at in $(head -c 99999 $file | grep -abo -m1 $text | cut -d: -f1); do
        printf '!' | dd of=$file bs=1 seek=$at conv=notrunc status=none
    done; done; }"#;

/// A stopped cluster of one, with a token. Its snapshot has two tasks, and its log three more.
fn member() -> Option<Lab> {
    let mut lab = Lab::new()?;
    let add =
        |numbers| format!("for n in {numbers}; do tripod add --json-payload '\"task-'$n'\"'; done");
    lab.start("a");
    lab.sh("a", &add("1 2"));
    lab.take("a").stop();
    lab.sh("a", "tripod cluster new a/tasks --name a --address 10.0.0.1");
    lab.start("a");
    lab.sh("a", &format!("tripod token add a/tasks ci --role read; {}", add("3 4 5")));
    lab.take("a").stop();
    lab.sh("a", "rm -f a/tasks/cluster/spare-*; truncate -s '<64K' a/tasks/cluster/log-*; cp -a a/tasks whole");
    Some(lab)
}

fn damage(lab: &Lab, line: &str) {
    lab.sh("a", &format!("{FLIP}; rm -r a/tasks; cp -a whole a/tasks; cd a/tasks; {line}"));
}

#[test]
fn a_member_never_starts_as_a_single_server() {
    let Some(mut lab) = member() else { return };
    for (line, said) in [
        ("rm log-*", "--require member"),
        ("truncate -s 0 log-*", "--require member"),
        ("rm log-* log.lock cluster/marks cluster/log*", "only the remains"),
        ("rm log-* cluster/member.json", "add a new one"),
        ("rm log-* cluster/*", "only the remains"),
        ("rm -r log-* cluster; ln -s unmounted cluster", "only the remains"),
        ("rm -r cluster", "add a new one"),
        ("truncate -s 0 cluster/member.json", "add a new one"),
        ("sed -i s/10.0.0.1/10.0.0.3/ cluster/member.json", "add a new one"),
        ("sed -i -E 's/(\"key\": \")..../\\1AAAA/' cluster/member.json", "add a new one"),
    ] {
        damage(&lab, line);
        lab.refuses("a", &format!("{SERVE} a/tasks # {line}"), 2, said);
    }
    lab.sh("a", "rm -r a/tasks; mkdir a/tasks");
    lab.refuses("a", &format!("{SERVE} a/tasks"), 2, "was a member of a cluster");
    damage(&lab, "true");
    lab.refuses("a", &format!("{SERVE} a/tasks/cluster"), 2, "is a part of a member");
    for what in ["member", "data"] {
        lab.refuses("a", &format!("{SERVE} b/none --require {what}"), 2, "is its volume mounted?");
    }
    assert_eq!(lab.sh("a", "ls b"), "");

    // It gets its mark back before it finds that its address is that of another machine.
    lab.refuses("a", &format!("rm {MARK}; {SERVE} a/tasks --require member"), 2, "cannot listen");
    lab.start("a");
    assert_eq!(lab.servers["a"].get("/v1/queues").status, 401);
    assert_eq!(lab.sh("a", "tripod ls --json | wc -l"), "5");
}

#[test]
#[ignore = "slow"]
fn the_log_of_a_member_is_never_repaired() {
    let Some(lab) = member() else { return };
    assert!(lab.sh("a", "tripod data check a/tasks").ends_with("the log is intact"));
    for line in [
        "flip task-4 cluster/log-*",
        "flip task-1 cluster/snapshot-*",
        "rm cluster/log-*",
        "rm cluster/marks",
        "truncate -s 0 log-*",
        "rm cluster/member.json; flip task-4 cluster/log-*",
    ] {
        damage(&lab, line);
        let files = || lab.sh("a", "find a/tasks -type f | sort | xargs cksum");
        let before = files();
        lab.sh("a", "rm -rf link copy; ln -s a/tasks/cluster link; cp -a a/tasks/cluster copy");
        for path in ["a/tasks", "a/tasks/cluster/.", "link"] {
            let checked = lab.try_sh("a", &format!("tripod data check {path}"));
            let said = stdout(&checked);
            assert_eq!(checked.status.code(), Some(1), "{line}: {checked:?}");
            assert!(said.contains("cluster recover") && !said.contains("repair"), "{line}: {said}");
        }
        for path in ["a/tasks", "a/tasks/cluster/.", "link", "copy"] {
            lab.refuses(
                "a",
                &format!("tripod data repair --truncate {path}"),
                2,
                "must not give up",
            );
        }
        assert_eq!(files(), before, "{line}");
    }
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn a_last_survivor_recovers_what_is_intact() {
    let Some(mut lab) = member() else { return };
    for (line, ids, lost) in [
        ("rm cluster/marks cluster/member.json log-*", "1 2 3 4 5", ""),
        ("flip TRPD cluster/log-* cluster/snapshot-*", "1 2 3 4 5", ""),
        ("flip task-4 cluster/log-*", "1 2 3", "all tasks with an ID above 3"),
        ("rm cluster/log-*", "1 2", "all tasks with an ID above 2"),
        ("flip task-1 cluster/snapshot-*", "3 4 5", "lost: the tasks with IDs from 1 to 2"),
        // As a start leaves them.
        (
            "flip 10.0.0.1 cluster/snap*; for f in cluster/*.tq?; do mv $f $f.damaged; done",
            "1 2 3 4 5",
            "",
        ),
        ("rm cluster/snapshot-*", "1 2 3", "may be missing, have other IDs"),
    ] {
        damage(&lab, line);
        let sums = |folder| lab.sh("a", &format!("cat a/tasks/{folder}/*.tq* | cksum"));
        let before = sums("cluster");
        let recovered =
            lab.try_sh("a", "tripod cluster recover a/tasks --yes --name a --address 10.0.0.1");
        let said = stderr(&recovered);
        assert!(recovered.status.success() && said.contains("a has term "), "{line}: {said}");
        assert!(
            said.contains(lost) && said.contains("lost: ") != lost.is_empty(),
            "{line}: {said}"
        );
        assert_eq!(sums("cluster/damaged-1"), before, "{line}");
        lab.start("a");
        let listed = lab.sh("a", "echo $(tripod ls --json | grep -oP '^{\"id\":\\K\\d+' | sort)");
        assert_eq!(listed, ids, "{line}: {said}");
        let has_token = lab.sh("a", "tripod token ls a/tasks").starts_with("ci\t");
        assert_eq!(has_token, !said.contains("no token is left"), "{line}");
        assert_eq!(lab.servers["a"].get("/v1/queues").status, 401, "{line}");
        lab.take("a").stop();
    }
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn the_backup_of_any_member_begins_a_cluster_of_its_own() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    lab.sh("a", "tripod token add a/tasks ci --role read; tripod add --delay 1h -- true");
    lab.sh("c", "tripod data backup running");
    lab.take("a").stop();
    lab.sh("a", "tripod data backup stopped --directory a/tasks");
    for file in ["running", "stopped"] {
        lab.sh("a", &format!("rm -r a/tasks; tripod data restore {file} a/tasks"));
        lab.sh("a", "tripod cluster new a/tasks --name a --address 10.0.0.1");
        lab.start("a");
        assert_eq!(lab.sh("a", "tripod ls --json | wc -l"), "1", "{file}");
        let id: u64 = lab.sh("a", "tripod add --json-payload 1").parse().unwrap();
        assert!(id > 1 << 50, "{file}: the old cluster may have given the ID {id}");
        assert!(lab.sh("a", "tripod token ls a/tasks").starts_with("ci\t"), "{file}");
        assert!(lab.sh("b", "tripod cluster").contains("another key"));
        assert_eq!(lab.sh("b", "tripod ls --json | wc -l"), "1");
        lab.take("a").stop();
    }
}
