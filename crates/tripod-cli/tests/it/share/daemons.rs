//! Daemons that one command starts and others use.

use tripod_testing::is_installed;

use super::{MIB, Machine, state_of, until_state};
use crate::harness::{lacks_linux, runner_of, send};

/// Holds 40 MiB and accepts connections, until its input ends. Takes 60 MiB more for a client that
/// sends `!`.
const DAEMON: &str = "
import os, socket, sys, threading
listener = socket.socket(getattr(socket, sys.argv[1]))
listener.bind('socket' if sys.argv[1] == 'AF_UNIX' else ('127.0.0.1', 0))
listener.listen()
if os.fork() == 0:
    os.setsid()
    held = [b'x' * (40 << 20), socket.socketpair()[0]]  # The JVM keeps half a pair too.
    def serve():
        for client, _ in iter(listener.accept, None):
            held.append(client)
            if client.recv(1) == b'!':
                held.append(b'x' * (60 << 20))
    threading.Thread(target=serve, daemon=True).start()
    with open('daemon.pid', 'w') as file:
        file.write(str(os.getpid()))
    print(os.getpid(), repr(listener.getsockname()), sep='\\n', flush=True)
    sys.stdin.read()
";

/// Connects to the daemon, waits until Tripod has found that, and sends its third argument.
const CLIENT: &str = "
import socket, sys, time
client = socket.socket(getattr(socket, sys.argv[1]))
client.connect(eval(sys.argv[2]))
daemon_score = f'/proc/{open(\"daemon.pid\").read()}/oom_score_adj'
for _ in range(2):  # A command around this one raises the score too, but only once.
    open(daemon_score, 'w').write('499')
    while int(open(daemon_score).read()) != 500:
        time.sleep(0.005)
client.send(sys.argv[3].encode())
sys.stdin.read()
";

fn machine_with_daemon() -> Machine {
    let machine = Machine::new();
    std::fs::write(machine.dir.path().join("daemon.py"), DAEMON).unwrap();
    std::fs::write(machine.dir.path().join("client.py"), CLIENT).unwrap();
    machine
}

#[test]
fn a_daemon_survives_the_kill_of_the_command_that_started_it() {
    if !is_installed("python3") {
        return;
    }
    for kills_watcher in [false, true] {
        let machine = machine_with_daemon();
        let mut first = machine.start("", "python3 daemon.py AF_INET; sleep 1000");
        let _input = first.child.stdin.take();
        let daemon = first.line().parse().unwrap();
        send("-KILL", if kills_watcher { runner_of(first.pid()).unwrap() } else { first.pid() });
        machine.until(|list| list.len() == 1);
        assert!(state_of(daemon).is_some(), "the daemon was killed");
    }
}

#[test]
#[ignore = "slow"]
fn a_daemon_counts_for_a_command_only_with_what_it_takes_meanwhile() {
    if lacks_linux() || !is_installed("python3") {
        return;
    }
    for family in ["AF_INET", "AF_UNIX"] {
        let machine = machine_with_daemon();
        let mut first = machine.start("", &format!("python3 daemon.py {family}"));
        let _input = first.child.stdin.take();
        first.line();
        let address = first.line();
        first.end();
        let script = |request| format!(r#"python3 client.py {family} "{address}" {request}"#);
        let used_mib = |row: &serde_json::Value| row["used_bytes"].as_u64().unwrap() / MIB;
        let mut one = machine.start("", &script('!'));
        machine.until(|list| used_mib(&list[0]) >= 60);
        let mut other = machine.start("", &script('?'));
        machine.until(|list| list.len() == 3 && list[1..].iter().all(|row| used_mib(row) < 55));
        other.end();
        other.expect("started");
        assert!(other.expect("ended")["memory_peak_bytes"].as_u64() < Some(30 * MIB));
        one.end();
        one.expect("started");
        let peak_mib = one.expect("ended")["memory_peak_bytes"].as_u64().unwrap() / MIB;
        assert!((60..95).contains(&peak_mib), "{peak_mib}");
    }
}

#[test]
fn a_daemon_that_takes_the_machine_is_killed_with_its_client() {
    if !is_installed("python3") {
        return;
    }
    let machine = machine_with_daemon();
    machine.set_available(1);
    // The outer command only gives both one namespace.
    let script = r#"unset TRIPOD_SHARED; export TRIPOD_SHARE_DIR=$PWD/inner
        "$TRIPOD" share --mem 100M -- python3 daemon.py AF_UNIX
        until [ -s daemon.pid ]; do sleep 0.01; done
        "$TRIPOD" share -- python3 client.py AF_UNIX "'socket'" !
        read line"#;
    let Some(mut both) = machine.start_with_meminfo("--mem 300M", script) else { return };
    let daemon = both.line().parse().unwrap();
    both.skip_to("killed the command for lack of memory");
    until_state(daemon, |state| state.is_none());
}
