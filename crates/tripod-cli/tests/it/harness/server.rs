//! Starts `tripod serve` for a test, and sends it requests.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command, Stdio};

use serde_json::{Value, json};

use super::http::{JSON, Reply, ask, text};
use super::{TestDir, runner_of, send, wait, within_deadline};

/// A server on a free port.
pub(crate) struct Server {
    child: Running,
    log: BufReader<ChildStderr>,
    /// The host and port.
    pub(crate) address: String,
    pub(crate) url: String,
    pub(crate) socket: PathBuf,
}

/// A process that is killed when the test ends.
struct Running(Option<Child>);

impl Running {
    fn id(&self) -> u32 {
        self.0.as_ref().unwrap().id()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            // The runner process stops when its supervisor is dead.
            let _killed = child.kill();
            let _status = child.wait();
        }
    }
}

impl Server {
    pub(crate) fn start(dir: &TestDir, arguments: &[&str]) -> Self {
        let mut command = dir.tripod("serve");
        command.args(["tasks", "--listen", "127.0.0.1:0", "--socket", "socket"]).args(arguments);
        Self::of(&mut command, dir)
    }

    /// Starts a server with `command`, which must use the socket `socket` in the directory of
    /// `dir`.
    pub(crate) fn of(command: &mut Command, dir: &TestDir) -> Self {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap());
        let mut line = String::new();
        // There may be log lines before the one with the address.
        while !line.contains("://") {
            let last = std::mem::take(&mut line);
            assert!(log.read_line(&mut line).unwrap() > 0, "the server has not started: {last}");
        }
        let address = line.split("://").nth(1).and_then(|rest| rest.split(' ').next());
        let address = address.expect(&line).to_owned();
        let url = line.split(' ').find(|word| word.contains("://")).unwrap().to_owned();
        Self { child: Running(Some(child)), log, address, url, socket: dir.path().join("socket") }
    }

    /// Passes the log on to that of the test, so that a long one does not block the server.
    pub(crate) fn forward_log(&self, name: &'static str) {
        let log = std::fs::File::from(self.log.get_ref().as_fd().try_clone_to_owned().unwrap());
        std::thread::spawn(move || {
            BufReader::new(log)
                .lines()
                .map_while(Result::ok)
                .for_each(|line| eprintln!("{name}: {line}"))
        });
    }

    /// Reads the log up to the next line that has one of `texts`.
    pub(crate) fn until_logged(mut self, texts: &'static [&str]) -> (Self, String) {
        within_deadline(move || {
            let mut lines = self.log.by_ref().lines().map(Result::unwrap);
            let line = lines.find(|line| texts.iter().any(|text| line.contains(text)));
            (self, line.expect("the server has ended"))
        })
    }

    pub(crate) fn ask(&self, method: &str, path: &str, headers: &str, body: &str) -> Reply {
        ask(TcpStream::connect(&self.address).unwrap(), method, path, headers, body)
    }

    pub(crate) fn ask_at_socket(&self, method: &str, path: &str) -> Reply {
        ask(UnixStream::connect(&self.socket).unwrap(), method, path, "", "")
    }

    pub(crate) fn send_at_socket(&self, method: &str, path: &str, body: &Value) -> Reply {
        let stream = UnixStream::connect(&self.socket).unwrap();
        ask(stream, method, path, JSON, &text(body))
    }

    pub(crate) fn post_at_socket(&self, path: &str, body: &Value) -> Reply {
        self.send_at_socket("POST", path, body)
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        self.ask("GET", path, "", "")
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Reply {
        self.ask("POST", path, JSON, &body.to_string())
    }

    /// Adds a task, and returns its ID.
    pub(crate) fn add(&self, task: &Value) -> u64 {
        let reply = self.post("/v1/tasks", task);
        assert_eq!(reply.status, 201, "{reply:?}");
        reply.body["tasks"][0]["id"].as_u64().unwrap()
    }

    /// Leases a task, and returns the claim.
    pub(crate) fn lease(&self, request: &Value) -> Value {
        let reply = self.post("/v1/leases", request);
        let lease = &reply.body["leases"][0];
        assert_eq!((reply.status, lease["attempt"].is_u64()), (200, true), "{reply:?}");
        json!({ "task": lease["task"], "token": lease["token"] })
    }

    /// Kills the runner process.
    pub(crate) fn kill(mut self) {
        send("-KILL", runner_of(self.child.id()).unwrap());
        assert_eq!(wait(self.child.0.take().unwrap()).status.code(), Some(137));
    }

    /// The ID of the supervisor.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Asks the server to stop, and returns its exit code and the rest of the log.
    pub(crate) fn stop(self) -> (Option<i32>, String) {
        send("-TERM", self.child.id());
        self.ended()
    }

    /// Closes the log, asks the server to stop, and returns its exit code.
    pub(crate) fn stop_without_log(self) -> Option<i32> {
        let Self { mut child, log, .. } = self;
        drop(log);
        send("-TERM", child.id());
        wait(child.0.take().unwrap()).status.code()
    }

    /// Waits until the server has ended, and returns its exit code and the rest of the log.
    pub(crate) fn ended(mut self) -> (Option<i32>, String) {
        let code = wait(self.child.0.take().unwrap()).status.code();
        let mut rest = String::new();
        self.log.read_to_string(&mut rest).unwrap();
        (code, rest)
    }
}
