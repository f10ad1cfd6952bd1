//! Machines for the members of a cluster: each is a network namespace and a directory. They reach
//! only each other and the test, which runs in namespaces of its own, so nothing outlives it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Output};

use serde_json::Value;
use tripod_testing::{DEADLINE, skip, until};

use crate::harness::server::Server;
use crate::harness::{TestDir, shared_machine, stderr, stdout};
use crate::serve_faults::add_shim;

pub(super) type Name = &'static str;

/// The machine `d` stands by.
pub(super) const THREE: [Name; 3] = ["a", "b", "c"];

const INSIDE: &str = "TRIPOD_TEST_IN_NAMESPACES";

const NETWORK: &str = r#"set -e; PATH=$PATH:/usr/sbin:/sbin; mount -t tmpfs tmpfs /run
    ip link add name hub address 02:00:00:00:00:fe up type bridge; ip address add 10.0.0.254/24 dev hub; ip link set lo up
    for name in a b c d; do
        ip netns add $name; ip link add name to-$name master hub up type veth peer name eth0 netns $name
        nsenter --net=/run/netns/$name sh -ec "ip address add 10.0.0.$((n += 1))/24 dev eth0; ip link set eth0 up; ip link set lo up"
    done"#;

pub(super) struct Lab {
    pub(super) servers: BTreeMap<Name, Server>,
    pub(super) dir: TestDir,
}

pub(super) fn ip(name: Name) -> String {
    format!("10.0.0.{}", name.as_bytes()[0] - b'a' + 1)
}

impl Lab {
    /// Runs the calling test again, inside the namespaces. Only there it gets a lab.
    pub(super) fn new() -> Option<Self> {
        if std::env::var_os(INSIDE).is_some() {
            let lab = Self { servers: BTreeMap::new(), dir: TestDir::new() };
            lab.sh("a", "mkdir a b c d");
            add_shim(&mut Command::new("true"), &lab.dir);
            return Some(lab);
        }
        let _machine = shared_machine();
        let thread = std::thread::current();
        let mut command = Command::new("unshare");
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c"]);
        command.arg(format!(
            "{NETWORK}; echo connected; \"$0\" --exact --nocapture --include-ignored \"$1\"; true"
        ));
        let output = command
            .arg(std::env::current_exe().unwrap())
            .arg(thread.name().unwrap())
            .env(INSIDE, "")
            .output();
        match output {
            Ok(output) if stdout(&output).starts_with("connected") => {
                eprintln!("{}", stderr(&output));
                assert!(stdout(&output).contains("ok. 1 passed"), "{}", stdout(&output));
            }
            output => skip(&format!("a network namespace: {output:?}")),
        }
        None
    }

    /// Makes `a` the first member, and adds the others.
    pub(super) fn found(&mut self) {
        self.sh("a", "tripod cluster new a/tasks --name a --address 10.0.0.1");
        self.start("a");
        self.join("b", "a");
        self.join("c", "a");
    }

    pub(super) fn join(&mut self, name: Name, by: Name) {
        let invitation = self.sh(by, "tripod cluster invite");
        self.serve(name, &["--join", &invitation, "--name", name, "--address", &ip(name)]);
        self.leader();
    }

    pub(super) fn start(&mut self, name: Name) {
        self.serve(name, &[]);
    }

    /// `TRIPOD_CLUSTER_FROM` names an older program, which each member runs until its first
    /// restart.
    fn serve(&mut self, name: Name, arguments: &[&str]) {
        let home = self.dir.path().join(name);
        let older = std::env::var("TRIPOD_CLUSTER_FROM")
            .ok()
            .filter(|_| !home.join("tasks/output").exists());
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{name}"))
            .arg(older.as_deref().unwrap_or(env!("CARGO_BIN_EXE_tripod")));
        command.args([
            "serve",
            "tasks",
            "--socket",
            "socket",
            "--allow-insecure",
            "--listen",
            &(ip(name) + ":8747"),
        ]);
        command
            .env("LD_PRELOAD", self.dir.path().join("shim.so"))
            .env("XDG_DATA_HOME", &home)
            .env("XDG_STATE_HOME", self.dir.home())
            .env("MACHINE", name);
        let mut server = Server::of(command.args(arguments).current_dir(&home), &self.dir);
        server.socket = home.join("socket");
        server.forward_log(name);
        self.servers.insert(name, server);
    }

    pub(super) fn take(&mut self, name: Name) -> Server {
        self.servers.remove(name).unwrap()
    }

    /// Runs a line in a shell, whose `tripod` asks the member `at`. `on NAME` runs a program in a
    /// machine's network.
    pub(super) fn try_sh(&self, at: Name, line: &str) -> Output {
        let on = r#"on() { net=/run/netns/$1; shift; nsenter --net=$net "$@"; }"#;
        crate::seal::shell(
            &self.dir,
            &format!("set -e; {on}; export TRIPOD_URL=unix:{at}/socket; {line}"),
        )
    }

    #[track_caller]
    pub(super) fn sh(&self, at: Name, line: &str) -> String {
        let output = self.try_sh(at, line);
        assert!(output.status.success(), "{line}: {output:?}");
        stdout(&output).trim().to_owned()
    }

    #[track_caller]
    pub(super) fn refuses(&self, at: Name, line: &str, code: i32, text: &str) {
        let output = self.try_sh(at, line);
        assert!(
            output.status.code() == Some(code) && stderr(&output).contains(text),
            "{line}: {output:?}"
        );
    }

    /// Gets the body of an answer line by line, as it comes.
    pub(super) fn stream(&self, at: Name, path: &str) -> impl Iterator<Item = String> + use<> {
        let mut stream = TcpStream::connect(&self.servers[at].address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.skip_while(|line| !line.is_empty()).skip(1)
    }

    /// Waits until all running members vote, are ready and name the same leader.
    #[track_caller]
    pub(super) fn leader(&self) -> Name {
        let seen_by = |server: &Server| {
            let cluster = server.ask_at_socket("GET", "/v1/cluster").body;
            let has = |name: Name, role| {
                cluster["members"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(|own: &Value| own["name"] == name && own["role"] == role)
            };
            let mut names = self.servers.keys().copied();
            let leader = names.clone().find(|name| has(name, "leader"))?;
            (names.all(|name| name == leader || has(name, "follower"))
                && server.get("/readyz").status == 200)
                .then_some(leader)
        };
        until(|| {
            self.servers.values().map(seen_by).reduce(|one, other| one.filter(|_| one == other))?
        })
    }

    /// Lets the packets from one machine to another vanish.
    pub(super) fn cut(&self, from: Name, to: Name) {
        self.sh(
            from,
            &format!("on {from} ip neighbour replace {} lladdr 02:00:00:00:00:ff dev eth0", ip(to)),
        );
    }

    pub(super) fn isolate(&self, name: Name) {
        for other in THREE.into_iter().filter(|other| *other != name) {
            self.cut(name, other);
            self.cut(other, name);
        }
    }

    pub(super) fn mend(&self) {
        self.sh(
            "a",
            "for name in a b c; do on $name ip neighbour flush dev eth0 nud permanent; done",
        );
    }
}
