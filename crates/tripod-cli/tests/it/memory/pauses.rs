//! Pauses come before kills, and users see both.

use std::process::Output;

use tripod_testing::is_installed;

use crate::harness::{TestDir, lacks_linux, records, stderr, stdout};

/// What the programs of these tests can call. They grow slowly enough to be paused on a busy
/// machine.
const PRELUDE: &str = "
import fcntl, json, os, signal, subprocess, sys, time
held, is_first = [], sys.argv[1] == '1'
def grow(mib):
    for _ in range(mib):
        held.append(b'x' * (1 << 20))
        time.sleep(0.002)
def until(condition):
    while not condition():
        time.sleep(0.01)
def meet():
    open('here' + sys.argv[1], 'w')
    until(lambda: os.path.exists('here1') and os.path.exists('here2'))
def why(*words):
    return subprocess.run([sys.argv[2], 'why', *words], capture_output=True, text=True).stdout
";

/// Runs two commands of a Python `program` in 200 MiB.
fn run_two(dir: &TestDir, size: &str, program: &str) -> Output {
    std::fs::write(dir.path().join("program.py"), [PRELUDE, program].concat()).unwrap();
    let command = "python3 program.py {}; exit $?";
    let options = ["--json", "--rerun", "-k", "-j2", "--mem", "200M", "--task-mem", size];
    let output = dir.run(&[&options[..], &[command, ":::", "1", "2"]].concat(), b"");
    assert!(output.status.success(), "{output:?}");
    output
}

#[test]
fn a_pause_is_shown_and_does_not_count_against_the_timeout() {
    if !is_installed("python3") {
        return;
    }
    let dir = TestDir::new();
    // The first task ends when the second has been paused for longer than its timeout.
    let program = "
until(lambda: any(it.get('paused_ms', 0) > 5000 for it in json.loads(why('--json', 'second') or '{}').get('attempts', [])))
print(why('second'))
";
    std::fs::write(dir.path().join("program.py"), [PRELUDE, program].concat()).unwrap();
    let tasks = format!(
        "[task.first]\ncommand = 'python3 program.py 1 {}'\nmemory = '150M'\n\
         [task.second]\ncommand = '{} 100 0.3'\nmemory = '40M'\ntimeout = '5s'\n",
        env!("CARGO_BIN_EXE_tripod"),
        crate::harness::hog().display()
    );
    std::fs::write(dir.path().join("tasks.toml"), tasks).unwrap();
    let ask = |verb, words: &[&str]| dir.tripod(verb).args(words).output().unwrap();
    let all = records(&ask(
        "run",
        &["--json", "-k", "-j2", "--mem", "200M", "--timeout", "60s", "tasks.toml"],
    ));
    let [first, second, summary] = &all[..] else { panic!("{all:?}") };
    assert!(
        summary["succeeded"] == 2 && summary["memory_pauses"] == 1 && summary["memory_stops"] == 0,
        "{all:?}"
    );
    assert!(
        second["paused_for"] == "budget" && second["paused_ms"].as_u64() > Some(5000),
        "{second}"
    );
    assert!(first["stdout"].as_str().unwrap().contains("It is paused now"), "{first}");
    assert!(
        stdout(&ask("why", &["second"]))
            .contains("of that time: other commands need the memory budget.")
    );
    assert!(records(&ask("why", &["--json"]))[0]["limits"]["memory_ms"].as_u64() > Some(4000));
    assert_eq!(records(&ask("report", &["--json"]))[0]["paused_ms"], second["paused_ms"]);
}

#[test]
fn a_kill_is_said_and_lets_the_command_remove_its_partial_output() {
    if !is_installed("python3") {
        return;
    }
    let program = "
name = 'output' + sys.argv[1]
open(name, 'x')
signal.signal(signal.SIGTERM, lambda *_: (os.remove(name), os._exit(0)))
grow(70); meet(); grow(90)
print('done')
";
    let output = run_two(&TestDir::new(), "90M", program);
    let all = records(&output);
    assert!(
        all[2]["memory_stops"] == 1 && all[..2].iter().all(|it| it["stdout"] == "done\n"),
        "{all:?}"
    );
    let said = "because other commands need the memory budget; it runs again: python3 program.py";
    assert!(stderr(&output).contains(said), "{output:?}");
}

#[test]
fn a_paused_command_does_not_wait_for_one_that_waits_for_its_lock() {
    if lacks_linux() || !is_installed("python3") {
        return;
    }
    let program = "
lock = open('lock', 'w')
if is_first:
    meet(); fcntl.flock(lock, fcntl.LOCK_EX)
else:
    fcntl.flock(lock, fcntl.LOCK_EX); meet(); grow(140)
";
    let all = records(&run_two(&TestDir::new(), "100M", program));
    assert!(all[1]["paused_ms"].as_u64() < Some(5000) && all[2]["memory_stops"] == 0, "{all:?}");
}

#[test]
fn the_next_run_expects_of_each_command_its_own_peak() {
    let dir = TestDir::new();
    let hog = crate::harness::hog();
    let run = || {
        records(&dir.run(
            &["--json", "-k", "-j1", hog.to_str().unwrap(), "{}", "0.2", ":::", "60", "120"],
            b"",
        ))
    };
    let first = run();
    run();
    for (number, command) in ["1", "2"].into_iter().zip(first) {
        let why = records(&dir.tripod("why").args(["--json", number]).output().unwrap());
        assert_eq!(why[0]["attempts"][0]["memory_asked_bytes"], command["memory_peak_bytes"]);
    }
}
