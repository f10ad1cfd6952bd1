//! Tests Rust workers of a server: outages, leases, shutdown and the budget. `scenarios` has their
//! steps.

use std::assert_matches;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use tokio::sync::Barrier;
use tripod::queue::{Attempt, Failure, NewTask, QueueError, RemoteQueue, TaskId, Transport};
use tripod::{Drain, Priority, TaskScheduler, Tripod};
use tripod_client::{Address, Client};

use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stdout};
use crate::python::with_package;

mod waiting;

pub(crate) fn client(urls: &str, token: Option<&str>) -> Client {
    Client::new(Address::parse_list(urls).unwrap(), token, false).unwrap()
}

pub(crate) fn token(dir: &TestDir, role: &str) -> String {
    let mut command = dir.tripod("token");
    command.args(["add", "tasks", role, "--role", role]);
    stdout(&run_on(command, b"")).trim().to_owned()
}

/// Fails before a lease of the default length has expired.
pub(crate) async fn soon<T>(work: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(50), work).await.expect("it takes too long")
}

fn owner(server: &Server) -> Client {
    client(&format!("unix:{}", server.socket.display()), None)
}

/// Returns a queue, and where the test can [`meet`] a handler.
fn open(transport: impl Transport) -> (RemoteQueue, Arc<Barrier>) {
    let barrier = Arc::new(Barrier::new(2));
    let scheduler = TaskScheduler::builder().state(Arc::clone(&barrier)).build().unwrap();
    (RemoteQueue::new(transport, &scheduler).unwrap(), barrier)
}

async fn meet(attempt: &Attempt) {
    attempt.context().state::<Arc<Barrier>>().unwrap().wait().await;
}

/// Meets the test twice within a step.
async fn patient(attempt: Attempt, (): ()) -> Result<u32, Failure> {
    let code = async |_| {
        meet(&attempt).await;
        meet(&attempt).await;
        Ok(7)
    };
    attempt.step("wait", code).await
}

fn once(queue: &str) -> NewTask {
    NewTask::json(queue, &()).unwrap().attempts(1)
}

fn shown(server: &Server, id: TaskId) -> Value {
    server.get(&format!("/v1/tasks/{id}")).body
}

/// Passes the path, the request and its answer to a function, whose future can delay or lose the
/// answer.
struct Line<F>(Client, F);

impl<F, W> Transport for Line<F>
where
    F: Fn(&str, &[u8], &[u8]) -> W + Send + Sync + 'static,
    W: Future<Output = bool> + Send,
{
    fn send<'a>(
        &'a self,
        method: &'static str,
        path: &'a str,
        body: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, QueueError>> {
        Box::pin(async move {
            let answer = self.0.send(method, path, body).await?;
            let arrives = self.1(path, body, &answer).await;
            arrives.then_some(answer).ok_or(QueueError::Unreachable("the line is dead".into()))
        })
    }
}

#[tokio::test]
async fn nothing_happens_twice_if_answers_are_lost() {
    static CHARGES: AtomicU32 = AtomicU32::new(0);
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let seen = Mutex::new(BTreeSet::new());
    let (queue, _) = open(Line(owner(&server), move |path: &str, body: &[u8], _: &[u8]| {
        let is_new = seen.lock().unwrap().insert((path.to_owned(), body.to_vec()));
        std::future::ready(path == "/v1/leases?tentative=1" || !is_new)
    }));
    let order = async |attempt: Attempt, ()| {
        attempt.step("charge", async |_| Ok(CHARGES.fetch_add(1, Ordering::SeqCst))).await?;
        let priorities: Vec<String> = attempt.map("parcels", "pack", [(), ()]).await?;
        attempt.enqueue(once("default")).await?;
        Ok(priorities)
    };
    let pack = async |attempt: Attempt, ()| Ok(attempt.task().priority.as_str());
    queue.register("pack", pack).await.unwrap();
    queue.register("order", order).await.unwrap();
    let added = queue.enqueue(once("order").priority(Priority::High)).await.unwrap();
    let ended = soon(queue.wait(added.id)).await.unwrap();
    assert_eq!(
        server.get("/v1/tasks").body["tasks"].as_array().unwrap().len(),
        4,
        "tasks were added twice"
    );
    assert_eq!(ended.result::<Vec<String>>().unwrap(), ["high", "high"]);
    assert_eq!((added.is_new, CHARGES.load(Ordering::SeqCst)), (true, 1));
}

#[tokio::test]
async fn a_timeout_stands_still_while_a_step_waits_for_the_server() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let (queue, handler) = open(owner(&server));
    let hangs_afterwards = async |attempt: Attempt, ()| {
        patient(attempt.clone(), ()).await?;
        meet(&attempt).await;
        std::future::pending::<Result<(), Failure>>().await
    };
    queue.register("default", hangs_afterwards).await.unwrap();
    let timeout = Duration::from_secs(4);
    let id = queue.enqueue(once("default").timeout(timeout)).await.unwrap().id;
    soon(handler.wait()).await;
    server.kill();
    soon(handler.wait()).await;
    tokio::time::sleep(timeout).await;
    let server = Server::start(&dir, &[]);
    soon(handler.wait()).await;
    soon(queue.wait(id)).await.unwrap();
    let error = shown(&server, id)["end"]["error"].to_string();
    assert!(error.contains("time"), "{error}");
}

#[tokio::test]
async fn an_attempt_outlives_its_server_and_reports_to_the_next_address() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let (queue, handler) =
        open(client(&format!("unix:{0}/socket,unix:{0}/next", dir.path().display()), None));
    queue.register("default", patient).concurrency(1).await.unwrap();
    let id = queue.enqueue(once("default")).await.unwrap().id;
    soon(handler.wait()).await;
    server.kill();
    soon(handler.wait()).await;
    // The handler finds no server for its step.
    tokio::task::yield_now().await;
    let arguments = ["tasks", "--listen", "127.0.0.1:0", "--socket", "next"];
    let _next = Server::of(dir.tripod("serve").args(arguments), &dir);
    assert_eq!(soon(queue.wait(id)).await.unwrap().result::<u32>().unwrap(), 7);
}

#[tokio::test]
async fn a_draining_worker_renews_its_lease_finishes_its_task_and_takes_no_other() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let (renewed, mut renewals) = tokio::sync::mpsc::unbounded_channel();
    let (queue, handler) = open(Line(owner(&server), move |path: &str, _: &[u8], _: &[u8]| {
        _ = path.ends_with("heartbeat").then(|| renewed.send(()));
        std::future::ready(true)
    }));
    let ids = [(); 2].map(|()| TaskId::new(server.add(&json!({}))));
    queue.register("default", patient).concurrency(1).await.unwrap();
    soon(handler.wait()).await;
    let until = || shown(&server, ids[0])["lease"]["until"].as_str().unwrap().to_owned();
    let first = until();
    let shutdown = tokio::spawn(queue.shutdown(Drain::FinishRunning));
    soon(async {
        while until() == first {
            renewals.recv().await;
        }
        handler.wait().await;
        shutdown.await.unwrap();
    })
    .await;
    assert_eq!(ids.map(|id| shown(&server, id)["state"].take()), ["succeeded", "queued"]);
}

#[tokio::test]
async fn a_shutdown_returns_a_running_task_and_one_that_is_on_its_way() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let line = Arc::new(Barrier::new(2));
    let other_end = Arc::clone(&line);
    let (queue, handler) = open(Line(owner(&server), move |_: &str, _: &[u8], answer: &[u8]| {
        let line = Arc::clone(&other_end);
        let is_late = str::from_utf8(answer).unwrap().contains("\"late\"");
        async move {
            if is_late {
                line.wait().await;
                line.wait().await;
            }
            true
        }
    }));
    let stoppable = async |attempt: Attempt, ()| {
        meet(&attempt).await;
        attempt.context().cancelled().await;
        meet(&attempt).await;
        Ok(())
    };
    queue.register("default", stoppable).concurrency(2).cancel_grace(Duration::MAX).await.unwrap();
    let running = queue.enqueue(once("default").attempts(2)).await.unwrap().id;
    soon(handler.wait()).await;
    let late = queue.enqueue(once("default").kind("late")).await.unwrap().id;
    soon(line.wait()).await;
    let shutdown = tokio::spawn(queue.shutdown(Drain::Now));
    soon(handler.wait()).await;
    soon(line.wait()).await;
    soon(shutdown).await.unwrap();
    for task in [running, late].map(|id| shown(&server, id)) {
        assert_eq!(json!([task["state"], task["attempts"]]), json!(["queued", 0]));
    }
}

#[tokio::test]
async fn a_family_stays_within_the_budget_and_a_waiting_parent_holds_none_of_it() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let tripod = Tripod::builder().memory_budget_bytes(100 << 20).concurrency(8);
    let tripod = tripod.build().unwrap();
    let queue = RemoteQueue::new(owner(&server), tripod.scheduler()).unwrap();
    static RUNNING: AtomicU32 = AtomicU32::new(0);
    let ocr = async |attempt: Attempt, page: u32| {
        RUNNING.fetch_add(1, Ordering::SeqCst);
        attempt.progress(&page).await?;
        Ok(RUNNING.fetch_sub(1, Ordering::SeqCst))
    };
    let ingest = async |attempt: Attempt, ()| attempt.map::<u32>("pages", "ocr", 0..16).await;
    queue
        .register("documents", ocr)
        .kind("ocr")
        .concurrency(8)
        .memory_bytes(40 << 20)
        .await
        .unwrap();
    queue.register("documents", ingest).kind("ingest").memory_bytes(90 << 20).await.unwrap();
    let id = queue.enqueue(once("documents").kind("ingest")).await.unwrap().id;
    let at_once: Vec<u32> = soon(queue.wait(id)).await.unwrap().result().unwrap();
    assert_matches!(at_once.iter().max(), Some(1 | 2), "{at_once:?}");
}

#[tokio::test]
async fn tasks_that_are_added_together_share_requests_but_not_a_refusal() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let sent = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&sent);
    let (queue, _) = open(Line(owner(&server), move |_: &str, _: &[u8], _: &[u8]| {
        counted.fetch_add(1, Ordering::SeqCst);
        async { true }
    }));
    let add_all = async |queues: Vec<&str>| {
        let tasks = queues.into_iter().enumerate().map(|(it, name)| NewTask::json(name, &it));
        soon(join_all(tasks.map(|task| queue.enqueue(task.unwrap())))).await
    };
    for (number, added) in add_all(vec!["default"; 300]).await.into_iter().enumerate() {
        assert_eq!(shown(&server, added.unwrap().id)["payload"], number);
    }
    assert!(sent.load(Ordering::SeqCst) < 100, "{sent:?} requests");

    let answers = add_all(vec!["default", "default", "misspelt", "default"]).await;
    assert_eq!(Vec::from_iter(answers.iter().map(Result::is_ok)), [true, true, false, true]);
    assert_eq!(server.get("/v1/queues/default").body["counts"]["queued"], 303);
}

#[tokio::test]
async fn a_refusal_is_not_retried() {
    let dir = TestDir::new();
    let token = token(&dir, "work");
    let server = Server::start(&dir, &[]);
    let with = |token| open(client(&format!("http://{}", server.address), token)).0;
    for (token, name, error) in [
        (None, "default", "requires a token"),
        (Some(&*token), "mail", "there is no queue \"mail\""),
        (Some(&*token), "a b", "invalid queue name"),
    ] {
        let refused = soon(with(token).register(name, patient)).await.unwrap_err();
        assert!(refused.to_string().contains(error), "{refused}");
    }
    let refused = soon(with(Some(&token)).enqueue(once("default"))).await;
    assert_matches!(refused, Err(QueueError::Server { status: 403, .. }));
}

/// Leases are renewed from a runtime of their own, while handlers may block theirs.
#[test]
fn a_request_does_not_depend_on_the_runtime_of_an_earlier_one() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let client = owner(&server);
    let runtime = |()| tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for runtime in &[(); 2].map(runtime) {
        runtime.block_on(soon(client.get::<Value>("/v1/queues"))).unwrap();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn sixteen_mebibytes_take_a_million_tasks_from_each_client() {
    const ROUNDS: usize = 1_000;
    const TASKS: usize = 1_000;
    let dir = TestDir::new();
    let server = Server::start(&dir, &["--queue-mem", "16M"]);
    let finish_all = || {
        let leases = server.post("/v1/leases", &json!({ "tasks_max": TASKS })).body;
        let claim = |it: &Value| json!({ "task": it["task"], "token": it["token"] });
        let claims = Vec::from_iter(leases["leases"].as_array().unwrap().iter().map(claim));
        assert_eq!(claims.len(), TASKS);
        assert_eq!(server.post("/v1/leases/complete", &json!({ "claims": claims })).status, 200);
    };
    let (queue, _) = open(owner(&server));
    for _ in 0..ROUNDS {
        let added = join_all((0..TASKS).map(|_| queue.enqueue(once("default")))).await;
        added.into_iter().for_each(|added| assert!(added.unwrap().is_new));
        finish_all();
    }
    let code = format!(
        "import sys, tripod\n\
         task = tripod.App(url='unix:socket').task(lambda number: 0)\n\
         for _ in sys.stdin: print(len(task.add_all(range({TASKS}))), flush=True)"
    );
    let mut python = dir.program("python3");
    with_package(&mut python).args(["-c", &code]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut python = python.spawn().unwrap();
    let mut answers = BufReader::new(python.stdout.take().unwrap()).lines();
    for _ in 0..ROUNDS {
        writeln!(python.stdin.as_ref().unwrap()).unwrap();
        assert_eq!(answers.next().unwrap().unwrap(), TASKS.to_string());
        finish_all();
    }
    assert!(python.wait().unwrap().success());
}
