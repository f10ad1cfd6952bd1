//! Repeatedly kills a server while producers and workers use it over HTTP, and changes its clock.
//! After each restart, the server is checked against all earlier responses.

use std::cell::RefCell;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Sender};
use std::time::Instant;

use fastrand::Rng;
use serde_json::{Value, json};

use crate::book::{Book, Event, Seen};
use crate::harness::http::{JSON, request};
use crate::harness::server::Server;
use crate::harness::{PipeReader, TestDir};
use crate::serve_faults::add_shim;

/// The maximum number of restarts with the same directory.
const ROUNDS_MAX: u64 = 10;

/// The duration of leases that should not expire while their worker is connected.
const LEASE_MS: u64 = 2_000;

const WORKERS: usize = 5;
const PRODUCERS: usize = 3;

/// A client that sends its requests over the same connection.
pub(crate) struct Client {
    address: String,
    stream: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn connect(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Self { address: address.to_owned(), stream: BufReader::new(stream) })
    }

    fn send(&mut self, method: &str, path: &str, body: &str) -> io::Result<()> {
        self.stream.get_mut().write_all(request(method, path, JSON, body).as_bytes())
    }

    fn ask(&mut self, method: &str, path: &str, body: &str) -> io::Result<(u16, Value)> {
        self.send(method, path, body)?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let length = head.split("content-length: ").nth(1).and_then(|rest| rest.lines().next());
        let mut body = vec![0; length.expect(&head).parse().unwrap()];
        self.stream.read_exact(&mut body)?;
        Ok((head[9..12].parse().unwrap(), serde_json::from_slice(&body).unwrap()))
    }

    /// Sends a GET request; repeats it if the server has closed the idle connection.
    fn get(&mut self, path: &str) -> io::Result<(u16, Value)> {
        self.ask("GET", path, "").or_else(|_| {
            *self = Self::connect(&self.address)?;
            self.ask("GET", path, "")
        })
    }

    /// Sends a POST request; `None` if it is refused because a lease was lost. A stopping server is
    /// an error.
    fn post(&mut self, path: &str, body: &Value) -> io::Result<Option<Value>> {
        match self.ask("POST", path, &body.to_string())? {
            (200 | 201, body) => Ok(Some(body)),
            (409, _) => Ok(None),
            (503 | 504, _) => Err(io::ErrorKind::ConnectionAborted.into()),
            (status, problem) => panic!("{path} {body}: {status} {problem}"),
        }
    }

    /// Sends a request, and disconnects before the response.
    fn give_up(&mut self, path: &str, body: &Value) -> io::Result<()> {
        self.send("POST", path, &body.to_string())?;
        *self = Self::connect(&self.address)?;
        Ok(())
    }
}

fn claim(task: u64, token: u64) -> Value {
    json!({ "claims": [{ "task": task, "token": token }] })
}

/// Adds tasks until the server has ended.
pub(crate) fn produce(mut client: Client, tell: &Sender<Event>, mut dice: Rng) -> io::Result<()> {
    loop {
        let attempts = if dice.u64(..8) == 0 { 3 } else { 1_000_000 };
        let mut task = json!({ "attempts": attempts, "backoff": { "initial_ms": 0, "max_ms": 2 } });
        task["payload"] = "x".repeat(dice.usize(..300)).into();
        task["durability"] = ["fsync", "written"][dice.usize(..2)].into();
        match dice.u64(..8) {
            0 => task["delay_ms"] = dice.u64(..5).into(),
            1 => task["key"] = dice.u64(..3).to_string().into(),
            2 => task["unique"] = json!({ "key": dice.u64(..50).to_string() }),
            // With few attempts, the first task could die, which would cancel the second without a
            // request.
            3 => {
                task["attempts"] = 1_000_000.into();
                task = json!({ "tasks": [task, { "after_earlier": [0], "attempts": 1_000_000 }] });
            }
            4 => {
                client.give_up("/v1/tasks", &task)?;
                continue;
            }
            _ => {}
        }
        let Some(added) = client.post("/v1/tasks", &task)? else { continue };
        let added = added["tasks"].as_array().unwrap();
        let ids = added.iter().filter(|added| added["is_new"] == true);
        let ids: Vec<_> = ids.map(|added| added["id"].as_u64().unwrap()).collect();
        ids.iter().for_each(|task| tell.send(Event::Added { task: *task }).unwrap());
        if let [task] = ids[..]
            && dice.u64(..20) == 0
        {
            tell.send(Event::Cancelling { task }).unwrap();
            client.post("/v1/tasks/cancel", &json!({ "tasks": [task] }))?;
        }
    }
}

/// A worker that continues with the next server, and remembers tasks that it has not ended.
pub(crate) struct Worker {
    name: String,
    dice: Rng,
    forgotten: Vec<(u64, u64)>,
}

impl Worker {
    pub(crate) fn new(number: usize, dice: &mut Rng) -> Self {
        Self { name: format!("w{number}"), dice: dice.fork(), forgotten: Vec::new() }
    }

    /// Works until the server has ended.
    pub(crate) fn work(&mut self, mut client: Client, tell: &Sender<Event>) -> io::Result<()> {
        loop {
            let is_short = self.dice.u64(..8) == 0;
            let duration_ms = if is_short { 5 } else { LEASE_MS };
            let request = json!({
                "worker": self.name, "tasks_max": 1 + self.dice.u64(..3),
                "duration_ms": duration_ms, "wait_ms": 1_000,
            });
            if self.dice.u64(..50) == 0 {
                client.give_up("/v1/leases", &request)?;
            }
            let leases = client.post("/v1/leases", &request)?.unwrap();
            let leases = leases["leases"].as_array().unwrap().iter();
            let number = |value: &Value| value.as_u64().unwrap();
            let leases: Vec<_> =
                leases.map(|lease| (number(&lease["task"]), number(&lease["token"]))).collect();
            for (task, token) in leases.iter().copied() {
                tell.send(Event::Leased { task, token }).unwrap();
            }
            for (task, token) in leases {
                match self.dice.u64(..10) {
                    0 => self.forgotten.push((task, token)),
                    1 => drop(client.post("/v1/leases/fail", &claim(task, token))?),
                    2 => {
                        tell.send(Event::Releasing { task, token }).unwrap();
                        client.post("/v1/leases/release", &claim(task, token))?;
                    }
                    3 => {
                        let mut held = claim(task, token);
                        held["duration_ms"] = LEASE_MS.into();
                        client.post("/v1/leases/heartbeat", &held)?;
                        complete(&mut client, tell, &mut self.dice, task, token)?;
                    }
                    _ => complete(&mut client, tell, &mut self.dice, task, token)?,
                }
            }
            if let Some((task, token)) = self.forgotten.pop_if(|_| self.dice.u64(..4) == 0) {
                complete(&mut client, tell, &mut self.dice, task, token)?;
            }
        }
    }
}

/// The result contains the token, which shows whose completion was accepted.
fn completion(task: u64, token: u64) -> Value {
    json!({ "claims": [{ "task": task, "token": token, "result": token }] })
}

/// Completes a task, sometimes without waiting for the response.
fn complete(
    client: &mut Client,
    tell: &Sender<Event>,
    dice: &mut Rng,
    task: u64,
    token: u64,
) -> io::Result<()> {
    tell.send(Event::Completing { task, token }).unwrap();
    let claims = completion(task, token);
    if dice.u64(..20) == 0 {
        return client.give_up("/v1/leases/complete", &claims);
    }
    if client.post("/v1/leases/complete", &claims)?.is_some() {
        tell.send(Event::Completed { task, token }).unwrap();
    }
    Ok(())
}

/// Sets the clock of the servers randomly: correct, or wrong by an hour.
fn set_clock(dir: &TestDir, dice: &mut Rng) {
    for wrong in ["ahead", "behind"] {
        let _was_right = fs::remove_file(dir.path().join(wrong));
    }
    if let Some(wrong) = ["ahead", "behind"].get(dice.usize(..4)) {
        fs::write(dir.path().join(wrong), "").unwrap();
    }
}

/// Lets clients use a server until there are enough events, then kills or stops it. Changes its
/// clock in between. Returns the events.
fn use_up(server: Server, dir: &TestDir, dice: &mut Rng, workers: &mut [Worker]) -> Vec<Event> {
    let (tell, told) = mpsc::channel();
    let left = dice.u64(..1_000) as usize;
    let is_warned = dice.u64(..8) == 0;
    let address = server.address.clone();
    std::thread::scope(|scope| {
        // Clients that cannot connect because the server has ended report no events.
        let connect = || Client::connect(&address);
        for worker in workers {
            let tell = tell.clone();
            scope.spawn(move || connect().and_then(|client| worker.work(client, &tell)));
        }
        for _ in 0..PRODUCERS {
            let tell = tell.clone();
            let dice = dice.fork();
            scope.spawn(move || connect().and_then(|client| produce(client, &tell, dice)));
        }
        drop(tell);
        let mut events: Vec<_> = told.iter().take(left / 2).collect();
        set_clock(dir, dice);
        events.extend(told.iter().take(left - left / 2));
        match is_warned {
            true => assert_eq!(server.stop().0, Some(0)),
            false => server.kill(),
        }
        events.extend(told);
        events
    })
}

/// Checks a server against the recorded events.
pub(crate) fn check(server: &Server, book: &Book) -> Result<(), String> {
    // After this, the copy of a member has all that was acknowledged.
    assert_eq!(server.get("/v1/queues").status, 200);
    let client = RefCell::new(Client::connect(&server.address).unwrap());
    book.check(|task| {
        let (status, task) =
            client.borrow_mut().get(&format!("/v1/tasks/{task}?stale=true")).unwrap();
        if status == 404 {
            return None;
        }
        assert!(task["attempts"].as_u64() <= task["attempts_max"].as_u64(), "too often: {task}");
        Some(Seen {
            state: task["state"].as_str().unwrap().to_owned(),
            attempts: task["attempts"].as_u64().unwrap() as u32,
            end_token: task["end"]["result"].as_u64().unwrap_or(0),
        })
    })
}

/// Completes all remaining tasks.
pub(crate) fn finish(server: &Server, book: &mut Book) -> Result<(), String> {
    let is_busy = |counts: &Value| {
        ["blocked", "queued", "running", "stopping"].iter().any(|state| counts[state] != 0)
    };
    while is_busy(&server.get("/v1/queues/default").body["counts"]) {
        let leases = server.post("/v1/leases", &json!({ "tasks_max": 100, "wait_ms": 100 })).body;
        for lease in leases["leases"].as_array().unwrap() {
            let number = |name: &str| lease[name].as_u64().unwrap();
            let task = number("task");
            let token = number("token");
            book.record_event(Event::Leased { task, token })?;
            book.record_event(Event::Completing { task, token })?;
            if server.post("/v1/leases/complete", &completion(task, token)).status == 200 {
                book.record_event(Event::Completed { task, token })?;
            }
        }
    }
    Ok(())
}

/// Kills servers with a new directory `rounds` times; returns the number of acknowledged tasks.
fn survive(dice: &mut Rng, rounds: u64) -> Result<usize, String> {
    let dir = TestDir::new();
    let mut book = Book::default();
    let mut workers: Vec<_> = (0..WORKERS).map(|number| Worker::new(number, dice)).collect();
    let mut command = dir.tripod("serve");
    command.args(["tasks", "--listen", "127.0.0.1:0", "--socket", "socket"]);
    add_shim(&mut command, &dir);
    for _ in 0..rounds {
        set_clock(&dir, dice);
        let server = Server::of(&mut command, &dir);
        check(&server, &book)?;
        // Shorter than the changes of the clock, which must not remove ended tasks.
        let kept = r#"{"tasks_max": 4294967295, "age_ms": 1800000}"#;
        let rules = format!(r#"{{"key_concurrency": 2, "history": {kept}, "dead": {kept}}}"#);
        assert_eq!(server.ask("PUT", "/v1/queues/default", JSON, &rules).status, 200);
        use_up(server, &dir, dice, &mut workers)
            .into_iter()
            .try_for_each(|event| book.record_event(event))?;
        book.turn_page();
    }
    let server = Server::of(&mut command, &dir);
    check(&server, &book)?;
    finish(&server, &mut book)?;
    server.kill();
    check(&Server::of(&mut command, &dir), &book)?;
    Ok(book.len())
}

/// Runs three rounds, or the number in `TRIPOD_SERVE_KILLS`.
#[test]
fn what_a_killed_server_has_answered_holds() {
    let rounds = std::env::var("TRIPOD_SERVE_KILLS");
    let mut rounds: u64 = rounds.map_or(3, |rounds| rounds.parse().unwrap());
    let begin = Instant::now();
    let mut dice = Rng::new();
    let mut tasks = 0;
    while rounds > 0 {
        let seed = dice.get_seed();
        eprintln!("seed {seed}, {rounds} to go, {tasks} tasks after {:?}", begin.elapsed());
        tasks += survive(&mut dice, rounds.min(ROUNDS_MAX))
            .unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        rounds = rounds.saturating_sub(ROUNDS_MAX);
    }
    eprintln!("{tasks} acknowledged tasks in {:?}", begin.elapsed());
}

/// Kills the runner process while commands and their child processes are running.
#[test]
fn commands_end_with_their_server_and_run_again() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let mut server = Server::start(&dir, &["--jobs", "2", "--mem", "1G"]);
    let script = "exec 3>fifo; echo begun >&3; sleep 1000 & setsid sleep 1000 & wait";
    for _ in 0..2 {
        let task =
            json!({ "command": { "script": script, "memory_bytes": 1 << 20, "rerun": true } });
        assert_eq!(server.post_at_socket("/v1/tasks", &task).status, 201);
    }
    for _ in 0..5 {
        let (pipe_reader, lines) = PipeReader::open(&fifo).lines(2);
        assert_eq!(lines, ["begun", "begun"]);
        server.kill();
        assert_eq!(pipe_reader.until_all_are_gone(), "");
        server = Server::start(&dir, &["--jobs", "2", "--mem", "1G"]);
    }
    let (pipe_reader, lines) = PipeReader::open(&fifo).lines(2);
    assert_eq!(lines, ["begun", "begun"]);
    let tasks = server.get("/v1/tasks").body;
    assert!(tasks["tasks"].as_array().unwrap().iter().all(|task| task["attempts"] == 1), "{tasks}");
    // Dropping the server kills the supervisor, so the runner process must stop the commands.
    drop(server);
    assert_eq!(pipe_reader.until_all_are_gone(), "");
}
