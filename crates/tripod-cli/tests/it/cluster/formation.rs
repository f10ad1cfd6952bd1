//! Tests servers that form a cluster by themselves, with `--peers`.

use std::fs;
use std::process::{Child, Stdio};

use serde_json::Value;
use tripod_testing::{until, wait_until};

use super::lab::{Lab, Name, THREE};
use crate::harness::{runner_of, send, stdout, wait};

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// Starts a server in the directory of a machine. `line` is run by a shell, and gets the program as
/// `$0`.
fn spawn(lab: &Lab, name: Name, line: &str) -> Child {
    let home = lab.dir.path().join(name);
    let mut command = std::process::Command::new("sh");
    command.args(["-c", &format!("exec {line} --socket socket"), env!("CARGO_BIN_EXE_tripod")]);
    command.env("TRIPOD_SHARE_DIR", home.join("ledger")).env("XDG_DATA_HOME", &home);
    let log = fs::File::create(home.join("log")).unwrap();
    command.current_dir(home).stdin(Stdio::null()).stderr(log).spawn().unwrap()
}

fn log(lab: &Lab, name: Name) -> String {
    fs::read_to_string(lab.dir.path().join(name).join("log")).unwrap()
}

#[track_caller]
fn until_logged(lab: &Lab, name: Name, text: &str) {
    wait_until(|| log(lab, name).contains(text));
}

fn kill(server: Child) {
    send("-KILL", until(|| runner_of(server.id())));
    wait(server);
}

/// Waits until all three see three voters that work, and returns their names.
#[track_caller]
fn until_formed(lab: &Lab) -> String {
    let names = |name| {
        let seen: Value =
            serde_json::from_str(&stdout(&lab.try_sh(name, "tripod cluster --json"))).ok()?;
        let all = seen["members"].as_array()?.iter().map(|own| own["name"].as_str().unwrap());
        (seen["spare"] == 1).then(|| Vec::from_iter(all).join(" "))
    };
    THREE.map(|name| until(|| names(name)))[0].clone()
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn the_pods_of_the_guide_form_one_cluster_and_outlive_an_empty_disk() {
    let Some(lab) = Lab::new() else { return };
    let manifest = include_str!("../../../../../docs/guide/tripod-cluster.yaml");
    let options = manifest.lines().filter_map(|line| line.trim().strip_prefix("- --"));
    let options =
        String::from_iter(options.map(|own| format!(" --{}", own.replace("/secrets", ".."))));
    lab.sh("a", &format!(
        "mkdir cluster tls; echo {SECRET} > cluster/secret; echo token-{SECRET} > cluster/admin-token
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls/tls.key -out tls/tls.crt \
            -subj /CN=tripod -addext subjectAltName=IP:10.0.0.1 -addext basicConstraints=critical,CA:FALSE
        touch hosts; mount --bind hosts /etc/hosts"
    ));
    let pod = |place: usize| {
        let name = THREE[place];
        let run =
            format!("sh -c 'hostname tripod-{place}; exec \"$@\"' - \"$0\" serve tasks {options}");
        spawn(&lab, name, &format!("nsenter --net=/run/netns/{name} unshare --uts {run}"))
    };
    let [a, b, c] = [0, 1, 2].map(pod);
    until_logged(&lab, "a", "waiting for tripod-2.tripod-members:8748");
    lab.sh("a", "for n in 0 1 2; do echo 10.0.0.$((n + 1)) tripod-$n.tripod-members; done > hosts");
    assert_eq!(until_formed(&lab), "tripod-0 tripod-1 tripod-2");
    let remote = "SSL_CERT_FILE=tls/tls.crt TRIPOD_URL=https://10.0.0.1:8747 tripod";
    lab.refuses("a", &format!("{remote} ls"), 1, "requires a token");
    let add = format!("{remote} add --token-file cluster/admin-token --json-payload 1");
    assert_eq!(lab.sh("a", &add), "1");

    // The first comes back empty while nobody answers, and then one that has no majority.
    [a, b, c].into_iter().for_each(kill);
    lab.sh("a", "rm -r a/tasks; mv c/tasks c/unmounted");
    let waits_for = |text| {
        until(|| [text, "has begun"].into_iter().find(|text| log(&lab, "a").contains(text)));
        assert!(!log(&lab, "a").contains("has begun"), "it has begun a second cluster");
    };
    let c = pod(2);
    until_logged(&lab, "c", "waiting for tripod-1");
    let a = pod(0);
    waits_for("waiting for tripod-1");
    let b = pod(1);
    waits_for("tripod cluster recover");
    send("-TERM", c.id());
    assert!(wait(c).status.success());
    lab.sh("a", "rm -r c/tasks; mv c/unmounted c/tasks");
    let c = pod(2);
    assert_eq!(until_formed(&lab), "tripod-0 tripod-1 tripod-2");
    assert_eq!(lab.sh("a", &add), "2");
    [a, b, c].into_iter().for_each(kill);
}

#[test]
#[ignore = "slow"]
fn three_on_one_machine_form_one_cluster_in_spite_of_kills() {
    let Some(lab) = Lab::new() else { return };
    let options = "serve tasks --listen 127.0.0.1:0 --peers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 \
        --secret-file secret";
    lab.sh(
        "a",
        &format!(
        "umask 077; printf {SECRET} > a/secret; printf '\\357\\273\\277{SECRET}\\r\\n' > b/secret
        echo other-{SECRET} > c/secret; echo short > d/secret"
    ),
    );
    lab.refuses(
        "d",
        &format!("cd d; tripod {options} --socket x"),
        2,
        "it has 5 characters, and needs 32",
    );
    let start = |name| spawn(&lab, name, &format!("\"$0\" {options}"));
    let [a, b, c] = THREE.map(|name| {
        let server = start(name);
        until_logged(&lab, name, "waiting for");
        server
    });
    until_logged(&lab, "c", "the secrets differ");
    until_logged(&lab, "a", "127.0.0.1:7003: the secrets differ");
    kill(c);
    lab.sh("c", "cp a/secret c/secret");
    let c = start("c");
    until_logged(&lab, "a", "has begun a new cluster");
    [a, b].into_iter().for_each(kill);
    let b = start("b");
    let a = start("a");
    until_logged(&lab, "c", "joined as");
    kill(c);
    let c = start("c");
    assert_eq!(until_formed(&lab), "127.0.0.1-7001 127.0.0.1-7002 127.0.0.1-7003");
    assert_eq!(THREE.map(|name| lab.sh(name, "tripod add --json-payload 1")), ["1", "2", "3"]);
    [a, b, c].into_iter().for_each(kill);
    // It is alone on purpose, and does not wait for its peers.
    lab.sh("c", "tripod cluster recover c/tasks --yes");
    let c = start("c");
    wait_until(|| lab.try_sh("c", "tripod show 3").status.success());
    kill(c);
}
