//! One suite for steps, children and sleep in every sort of worker.
//!
//! `scenarios/all.json` has the scenarios, and each language has an interpreter for their programs.
//! A worker runs one task at a time, so one that holds on to a task blocks the suite.

mod interpreter;
mod place;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::UnixDatagram;
use tripod::TaskScheduler;
use tripod::queue::{DurableQueue, NewTask, RemoteQueue, TaskId, TaskQueue, TaskState};
use tripod_testing::is_installed;

use crate::harness::TestDir;
use crate::harness::server::Server;
use crate::python::with_package;
use crate::remote_queue::{client, soon, token};
use place::Place;

/// Enough for all scenarios but the last.
const QUEUE_BYTES: u64 = 3 << 20;

/// In `result` and `error`, `{task}` stands for the ID of the task, and `{child}` for that of its
/// last child.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Scenario {
    name: String,
    program: Value,
    /// The programs of its dependencies.
    after: Vec<Value>,
    /// Default: 3.
    attempts: Option<u32>,
    timeout_ms: Option<u64>,
    then: Option<Action>,

    result: Value,
    /// Parts of the error, if the task must die or lose its result.
    error: Vec<String>,
    loses_result: bool,
    /// What the task has noted; each run begins with `run`.
    notes: Option<String>,
    steps: Option<Vec<String>>,
    /// The least time that it takes.
    lasts_ms: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    /// Cancels the task that rings.
    Cancel,
    /// Retries the task once it is dead.
    Retry,
}

fn task(program: &Value) -> NewTask {
    let task = NewTask::json("default", &json!({ "program": program })).unwrap();
    task.kind("run").backoff(Duration::ZERO, Duration::ZERO)
}

impl Scenario {
    async fn start(&self, place: &Place, bell: &UnixDatagram) -> TaskId {
        let mut new = task(&self.program).attempts(self.attempts.unwrap_or(3));
        let mut after = Vec::new();
        // Backwards, so that their order is not that of their IDs.
        for program in self.after.iter().rev() {
            after.push(place.add(task(program)).await);
        }
        new = after.into_iter().rfold(new, NewTask::after);
        if let Some(ms) = self.timeout_ms {
            new = new.timeout(Duration::from_millis(ms));
        }
        let id = place.add(new).await;
        match self.then {
            Some(Action::Cancel) => {
                let mut ringer = [0; 8];
                bell.recv(&mut ringer).await.unwrap();
                place.cancel(TaskId::new(u64::from_be_bytes(ringer))).await;
            }
            Some(Action::Retry) => {
                place.wait(id).await;
                place.retry(id).await;
            }
            None => {}
        }
        id
    }

    async fn check(&self, dir: &TestDir, place: &Place, bell: &UnixDatagram) {
        let name = &self.name;
        let began = Instant::now();
        let id = self.start(place, bell).await;
        let ended = place.wait(id).await;
        assert!(began.elapsed() >= Duration::from_millis(self.lasts_ms), "{name}");
        let (steps, children): (Vec<_>, Vec<_>) = place.steps(id).into_iter().unzip();
        let child = children.into_iter().flatten().max().unwrap_or(0).to_string();
        let filled =
            |text: &str| text.replace("{task}", &id.to_string()).replace("{child}", &child);
        if self.error.is_empty() {
            let result = ended.result::<Value>().expect(name);
            // An idempotency key begins with the random number of its directory.
            let seed = regex::Regex::new("[0-9a-f]{16}-").unwrap();
            let result = seed.replace_all(&result.to_string(), "").into_owned();
            assert_eq!(result, filled(&self.result.to_string()), "{name}");
        } else {
            let state = if self.loses_result { TaskState::Succeeded } else { TaskState::Dead };
            assert_eq!(ended.state, state, "{name}");
            let error = ended.result::<Value>().expect_err(name).to_string();
            assert!(self.error.iter().all(|part| error.contains(&filled(part))), "{name}: {error}");
        }
        if let Some(expected) = &self.notes {
            let notes = fs::read_to_string(dir.path().join(format!("notes-{id}"))).expect(name);
            assert_eq!(notes.trim(), expected, "{name}");
        }
        if let Some(expected) = &self.steps {
            assert_eq!(&steps, expected, "{name}");
        }
    }
}

async fn check_all(dir: &TestDir, place: &Place) {
    let scenarios: Vec<Scenario> =
        serde_json::from_str(include_str!("scenarios/all.json")).unwrap();
    let bell = UnixDatagram::bind(dir.path().join("bell")).unwrap();
    let foreign = place.add(task(&json!(1)).kind("foreign").attempts(1)).await;
    soon(place.wait(place.add(task(&json!(1))).await)).await;
    place.cancel(foreign).await;
    assert_eq!(soon(place.wait(foreign)).await.attempts, 0, "another kind was leased");
    for scenario in scenarios {
        eprintln!("{}", scenario.name);
        soon(scenario.check(dir, place, &bell)).await;
    }
}

fn scheduler(dir: &TestDir) -> TaskScheduler {
    TaskScheduler::builder().state(dir.path().to_owned()).build().unwrap()
}

/// Starts a server. Also returns the URLs for a worker, of which the first is dead, and a token
/// that can only work.
fn serve(dir: &TestDir) -> (Place, String, String) {
    let token = token(dir, "work");
    let server = Server::start(dir, &["--queue-mem", &format!("{QUEUE_BYTES}B")]);
    let urls = format!("unix:{}/gone,http://{}", dir.path().display(), server.address);
    let owner = client(&format!("unix:{}", server.socket.display()), None);
    (Place::Remote(RemoteQueue::new(owner, &scheduler(dir)).unwrap(), server), urls, token)
}

#[tokio::test]
async fn rust_in_process() {
    let dir = TestDir::new();
    let durable = DurableQueue::builder(dir.path().join("tasks")).memory_bytes_max(QUEUE_BYTES);
    let queue = TaskQueue::new(durable.open().unwrap(), &scheduler(&dir)).unwrap();
    queue.register("default", interpreter::run).kind("run").concurrency(1).await.unwrap();
    check_all(&dir, &Place::Local(queue.durable().clone())).await;
}

#[tokio::test]
async fn rust_against_a_server() {
    let dir = TestDir::new();
    let (place, urls, token) = serve(&dir);
    let queue = RemoteQueue::new(client(&urls, Some(&token)), &scheduler(&dir)).unwrap();
    queue.register("default", interpreter::run).kind("run").concurrency(1).await.unwrap();
    check_all(&dir, &place).await;
}

/// A process that is killed when the test ends.
struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

async fn check_python(dir: &TestDir, python: &mut Command) {
    if !is_installed("python3") {
        return;
    }
    let (place, urls, token) = serve(dir);
    fs::write(dir.path().join("interpreter.py"), include_str!("scenarios/interpreter.py")).unwrap();
    with_package(python)
        .args(["-B", "-m", "tripod", "interpreter"])
        .envs([("TRIPOD_URL", urls), ("TRIPOD_TOKEN", token)])
        .stderr(Stdio::piped());
    let mut worker = Worker(python.spawn().unwrap());
    // So its log is shown only if the test fails.
    let log = BufReader::new(worker.0.stderr.take().unwrap()).lines().map_while(Result::ok);
    std::thread::spawn(|| log.for_each(|line| eprintln!("  {line}")));
    check_all(dir, &place).await;
}

#[tokio::test]
async fn python_sync() {
    let dir = TestDir::new();
    check_python(&dir, dir.program("python3").env_remove("ASYNC")).await;
}

#[tokio::test]
async fn python_async() {
    let dir = TestDir::new();
    check_python(&dir, dir.program("python3").env("ASYNC", "1")).await;
}

#[tokio::test]
async fn python_under_tripod_work() {
    let dir = TestDir::new();
    check_python(&dir, dir.tripod("work").args(["--jobs", "1", "--", "python3"])).await;
}
