//! `tripod share`, and the ledger that `map`, `run` and `serve` have in common with it.
//!
//! Each test has a ledger of its own, with a budget of 400 MiB, four jobs and two GPUs.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Instant;

use serde_json::Value;
use tripod_testing::{DEADLINE, until, wait_until};

use crate::harness::{TestDir, records, run_on, stderr, stdout, within_deadline};

mod builds;
mod counting;
mod daemons;
mod estimates;
mod faults;
mod foreground;
mod growth;
mod jobserver;
mod liveness;
mod members;
mod one_budget;
mod queue;
mod runaway;
mod runners;
mod shims;
mod top;
mod users;

const MIB: u64 = 1 << 20;
const SETTINGS: &str =
    "[share]\nmem = \"400M\"\njobs = 4\n[share.resources]\ngpu = [\"a\", \"b\"]\nlicence = 3\n";
/// A command that says that it runs, and ends when its input does.
const HOLD: &str = "echo up; read line; true";

struct Machine {
    dir: TestDir,
}

impl Machine {
    fn new() -> Self {
        let machine = Self { dir: TestDir::new() };
        machine.set(SETTINGS.as_bytes());
        machine
    }

    fn set(&self, settings: &[u8]) {
        fs::create_dir_all(self.dir.home().join("tripod")).unwrap();
        fs::write(self.dir.home().join("tripod/config.toml"), settings).unwrap();
    }

    /// `tripod-share OPTIONS -- sh -c SCRIPT`, in which `$TRIPOD` is the large program.
    fn command(&self, options: &str, script: &str) -> Command {
        let mut command = self.dir.program(env!("CARGO_BIN_EXE_tripod-share"));
        command.args(options.split_whitespace()).args(["--", "sh", "-c", script]);
        command.env("TRIPOD", env!("CARGO_BIN_EXE_tripod"));
        command
    }

    fn run(&self, options: &str, script: &str) -> Output {
        finish(self.command(options, script))
    }

    /// Runs a script that is not shared itself, and returns what it prints. `share` is a function
    /// there.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let mut command = self.dir.program("bash");
        command.args(["-ec", &format!("share() {{ \"$TRIPOD-share\" \"$@\"; }}\n{script}")]);
        command.env("TRIPOD", env!("CARGO_BIN_EXE_tripod")).env("CARGO", env!("CARGO"));
        for name in
            ["CARGO_MAKEFLAGS", "CARGO_BUILD_JOBS", "CARGO_TARGET_DIR", "MAKELEVEL", "MFLAGS"]
        {
            command.env_remove(name);
        }
        let output = finish(command);
        assert!(output.status.success(), "{script}\n{output:?}");
        stdout(&output) + &stderr(&output)
    }

    /// Starts a caller that tells its events.
    fn start(&self, options: &str, script: &str) -> Caller {
        Caller::start(self.command(&format!("--json {options}"), script))
    }

    /// Starts a command that keeps its share until it is [ended](Caller::end).
    fn hold(&self, options: &str) -> Caller {
        let mut caller = self.start(options, HOLD);
        caller.expect("started");
        assert_eq!(caller.line(), "up");
        caller
    }

    /// Starts a caller that has to wait for this reason.
    #[track_caller]
    fn queue(&self, options: &str, reason: &str) -> Caller {
        let mut caller = self.start(options, HOLD);
        assert_eq!(caller.expect("waiting")["reason"], reason);
        caller
    }

    /// The records of `tripod share ls`: the budget, then the commands.
    fn list(&self) -> Vec<Value> {
        let output = self.dir.tripod("share").args(["ls", "--json"]).output().unwrap();
        assert!(output.status.success(), "{}", stderr(&output));
        records(&output)
    }

    /// Looks at the list until it is as `wanted`.
    #[track_caller]
    fn until(&self, wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        let begin = Instant::now();
        until(|| {
            let list = self.list();
            let is_wanted = wanted(&list);
            // Unlike the failure of `until`, this one shows the list.
            assert!(is_wanted || begin.elapsed() < DEADLINE, "{list:#?}");
            is_wanted.then_some(list)
        })
    }

    #[track_caller]
    fn assert_nothing_is_left(&self) {
        let left: Vec<_> = fs::read_dir(self.dir.ledger())
            .unwrap()
            .flatten()
            .map(|file| file.file_name())
            .collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

fn finish(command: Command) -> Output {
    within_deadline(move || run_on(command, b""))
}

/// The state of a process, such as `T` for stopped; `None` if it has ended.
fn state_of(pid: u64) -> Option<char> {
    crate::harness::state_of(pid)
}

#[track_caller]
fn until_state(pid: u64, wanted: impl Fn(Option<char>) -> bool) {
    wait_until(|| wanted(state_of(pid)));
}

type Lines = Option<BufReader<Box<dyn Read + Send>>>;

/// A process of tripod, which is killed when dropped.
struct Caller {
    child: Child,
    out: Lines,
    err: Lines,
}

impl Caller {
    fn start(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = |stream: Box<dyn Read + Send>| Some(BufReader::new(stream));
        let out = child.stdout.take().unwrap();
        let err = child.stderr.take().unwrap();
        Self { child, out: lines(Box::new(out)), err: lines(Box::new(err)) }
    }

    fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The next line of standard output; empty at its end.
    fn line(&mut self) -> String {
        next_line(&mut self.out)
    }

    /// The next line of standard error.
    fn message(&mut self) -> String {
        next_line(&mut self.err)
    }

    /// Reads standard error up to a line with this text.
    #[track_caller]
    fn skip_to(&mut self, text: &str) {
        let mut lines =
            std::iter::repeat_with(|| self.message()).take_while(|line| !line.is_empty());
        assert!(lines.any(|line| line.contains(text)), "it has ended without {text}");
    }

    #[track_caller]
    fn expect(&mut self, event: &str) -> Value {
        let line = self.message();
        let record: Value = serde_json::from_str(&line).expect(&line);
        assert_eq!((&record["v"], &record["event"]), (&1.into(), &event.into()), "{record}");
        record
    }

    fn type_in(&mut self, line: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    /// Closes its input, and waits for its end.
    fn end(&mut self) -> ExitStatus {
        self.child.stdin.take();
        until_state(self.pid().into(), |state| state.is_none());
        self.child.wait().unwrap()
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let _killed = self.child.kill();
        let _status = self.child.wait();
    }
}

fn next_line(lines: &mut Lines) -> String {
    let mut reader = lines.take().unwrap();
    let (reader, line) = within_deadline(move || {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        (reader, line)
    });
    *lines = Some(reader);
    line.trim_end().to_owned()
}
