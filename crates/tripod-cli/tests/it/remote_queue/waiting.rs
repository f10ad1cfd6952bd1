//! Tests tasks for which a worker has no room.

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

const MIB: u64 = 1 << 20;

/// Has 100 MiB, and the kinds `large` with 95 and `small` with 10. Each task returns the token of
/// its lease.
struct Worker {
    queue: RemoteQueue,
    tripod: Tripod,
    /// The tasks that it has declined.
    declined: UnboundedReceiver<u64>,
}

impl Worker {
    async fn start(server: &Server) -> Self {
        let tripod = Tripod::builder().memory_budget_bytes(100 * MIB).build().unwrap();
        let (tell, declined) = unbounded_channel();
        let line = Line(owner(server), move |path: &str, body: &[u8], _: &[u8]| {
            if path.ends_with("/release") {
                let request: tripod_api::work::Releases = serde_json::from_slice(body).unwrap();
                request.claims.iter().for_each(|claim| _ = tell.send(claim.task));
            }
            async { true }
        });
        let queue = RemoteQueue::new(line, tripod.scheduler()).unwrap();
        for (kind, mib) in [("large", 95), ("small", 10)] {
            let handler = async |attempt: Attempt, ()| Ok(attempt.claim().token);
            queue
                .register("default", handler)
                .kind(kind)
                .memory_bytes(mib * MIB)
                .concurrency(2)
                .await
                .unwrap();
        }
        Self { queue, tripod, declined }
    }

    /// Leaves room only for small tasks.
    fn crowd(&self) -> impl Sized + use<> {
        self.tripod.memory().try_reserve(50 * MIB).unwrap()
    }

    /// Adds a task, and waits until it has gone back.
    async fn declines(&mut self, task: NewTask) -> TaskId {
        let id = self.queue.enqueue(task).await.unwrap().id;
        self.until_declined(id).await;
        id
    }

    async fn until_declined(&mut self, id: TaskId) {
        soon(async { while self.declined.recv().await != Some(id.get()) {} }).await;
    }

    async fn token(&self, id: TaskId) -> u64 {
        soon(self.queue.wait(id)).await.unwrap().result().unwrap()
    }
}

fn task(kind: &str) -> NewTask {
    once("default").kind(kind)
}

fn serve(dir: &TestDir, settings: &Value) -> Server {
    let server = Server::start(dir, &[]);
    assert_eq!(server.send_at_socket("PUT", "/v1/queues/default", settings).status, 200);
    server
}

#[tokio::test]
async fn another_worker_gets_the_task_with_its_attempt_and_its_rate() {
    let dir = TestDir::new();
    let hourly = json!({ "tasks": 1, "period_ms": 3_600_000 });
    let server = serve(&dir, &json!({ "rate": hourly, "key_rate": hourly }));
    let mut full = Worker::start(&server).await;
    let _crowd = full.crowd();
    let id = full.declines(task("large").key("acme")).await;
    Worker::start(&server).await.token(id).await;
}

#[tokio::test]
async fn an_urgent_task_goes_before_those_that_wait_and_those_that_fit() {
    let dir = TestDir::new();
    let server = serve(&dir, &json!({}));
    let mut worker = Worker::start(&server).await;
    let crowd = worker.crowd();
    let earlier = worker.declines(task("large")).await;
    let urgent = worker.declines(task("large").priority(Priority::High)).await;
    let small = worker.declines(task("small")).await;
    drop(crowd);
    assert!(
        worker.token(urgent).await < worker.token(earlier).await.min(worker.token(small).await)
    );
}

#[tokio::test]
async fn no_room_is_kept_for_a_cancelled_task() {
    let dir = TestDir::new();
    let server = serve(&dir, &json!({}));
    let mut worker = Worker::start(&server).await;
    let _crowd = worker.crowd();
    let urgent = worker.declines(task("large").priority(Priority::High)).await;
    let small = worker.declines(task("small")).await;
    server.post_at_socket("/v1/tasks/cancel", &json!({ "tasks": [urgent.get()] }));
    worker.token(small).await;
}

#[tokio::test]
async fn no_room_is_kept_for_a_paused_queue() {
    let dir = TestDir::new();
    let server = serve(&dir, &json!({}));
    let mut worker = Worker::start(&server).await;
    let _crowd = worker.crowd();
    worker.declines(task("large").priority(Priority::High)).await;
    assert_eq!(server.ask_at_socket("POST", "/v1/queues/default/pause").status, 200);
    let other = tripod::Task::new(async {}).memory_bytes(MIB).strict_priority();
    soon(worker.tripod.submit(other).unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_key_keeps_its_order_while_its_first_task_goes_back() {
    let dir = TestDir::new();
    let server = serve(&dir, &json!({ "key_concurrency": 1 }));
    let mut worker = Worker::start(&server).await;
    let crowd = worker.crowd();
    let first = worker.declines(task("large").key("acme")).await;
    let second = worker.queue.enqueue(task("small").key("acme")).await.unwrap().id;
    worker.until_declined(first).await;
    drop(crowd);
    assert!(worker.token(first).await < worker.token(second).await);
}

#[tokio::test]
async fn urgent_tasks_are_not_leased_one_by_one_while_others_wait_for_a_slot() {
    let dir = TestDir::new();
    let server = serve(&dir, &json!({}));
    let mut worker = Worker::start(&server).await;
    // Only the slot for emergencies is free.
    worker.tripod.scheduler().set_concurrency(1);
    let _blocker = worker.tripod.submit(std::future::pending::<()>()).unwrap();
    let first = worker.declines(task("small")).await;
    let urgent = vec![json!({ "kind": "small", "priority": "emergency" }); 100];
    assert!(server.post("/v1/tasks", &json!({ "tasks": urgent })).status < 300);
    worker.token(TaskId::new(first.get() + 100)).await;
}
