//! Seeded random programs on a paused clock, each run on plain tokio and within a budget.

use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Barrier;

use super::*;

const BUDGET_MIB: u64 = 256;

fn among<T: Copy>(random: &mut Rng, values: &[T]) -> T {
    values[random.usize(..values.len())]
}

/// What the tasks of a group do with their memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Independent,
    /// They meet once they have all their memory.
    Barrier,
    /// They meet after each step.
    Lockstep,
    /// They send it to a consumer, which holds this many results before it frees them.
    Channel(usize),
    /// They return it, and the caller keeps all results.
    Results,
    /// They await a child of the same size.
    Child,
}

/// Tasks that wait for a query, allocate in steps, and wait for a write.
#[derive(Clone, Copy, Debug)]
struct Group {
    shape: Shape,
    kind: Option<&'static str>,
    tasks: u64,
    query_ms: u64,
    steps: u64,
    step_mib: u64,
    step_ms: u64,
    write_ms: u64,
}

impl Group {
    fn random(random: &mut Rng, kind: &'static str) -> Self {
        use Shape::*;
        let steps = among(random, &[1, 1, 2, 10]);
        Self {
            shape: among(
                random,
                &[Independent, Barrier, Lockstep, Channel(1), Channel(6), Results, Child],
            ),
            kind: among(random, &[Some(kind), Some(kind), None]),
            tasks: 2 + random.u64(..15),
            query_ms: among(random, &[0, 0, 100, 3000]),
            steps,
            step_mib: among(random, &[10, 30, 60, 100]) / steps,
            step_ms: among(random, &[1, 50, 400]),
            write_ms: among(random, &[0, 20, 1500, 30_000]),
        }
    }
}

/// Where a program runs.
#[derive(Clone, Default)]
struct Host {
    /// `None` for plain tokio.
    scheduler: Option<TaskScheduler>,
    peak: Peak,
}

async fn wait_ms(ms: u64) {
    if ms > 0 {
        sleep(Duration::from_millis(ms)).await;
    }
}

impl Host {
    fn spawn<T: Send + 'static>(
        &self,
        kind: Option<&'static str>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, T> {
        let Some(scheduler) = &self.scheduler else {
            return tokio::spawn(work).map(Result::unwrap).boxed();
        };
        let task = kind.into_iter().fold(Task::new(work), Task::kind);
        scheduler.submit(task).unwrap().map(Result::unwrap).boxed()
    }

    async fn load(self, group: Group, barrier: Arc<Barrier>) -> Vec<Rows> {
        wait_ms(group.query_ms).await;
        let mut parts = Vec::new();
        for _ in 0..group.steps {
            parts.push(self.peak.rows(group.step_mib));
            wait_ms(group.step_ms).await;
            if group.shape == Shape::Lockstep {
                barrier.wait().await;
            }
        }
        wait_ms(group.write_ms).await;
        parts
    }

    /// Returns the number of parts that the task has seen, and those that it leaves to its caller.
    async fn work(
        self,
        group: Group,
        barrier: Arc<Barrier>,
        sender: mpsc::Sender<Vec<Rows>>,
    ) -> (usize, Vec<Rows>) {
        let parts = self.clone().load(group, Arc::clone(&barrier)).await;
        let mut count = parts.len();
        match group.shape {
            Shape::Independent | Shape::Lockstep => {}
            Shape::Barrier => _ = barrier.wait().await,
            Shape::Channel(_) => sender.send(parts).await.unwrap(),
            Shape::Results => return (count, parts),
            Shape::Child => {
                count += self.spawn(Some("child"), self.clone().load(group, barrier)).await.len()
            }
        }
        (count, Vec::new())
    }

    /// Returns the numbers of parts that the tasks and the consumer have seen.
    async fn run(&self, group: Group) -> (Vec<usize>, usize) {
        let barrier = Arc::new(Barrier::new(group.tasks as usize));
        let (sender, mut receiver) = mpsc::channel(8);
        let spawn = |_| {
            self.spawn(group.kind, self.clone().work(group, Arc::clone(&barrier), sender.clone()))
        };
        let tasks = join_all((0..group.tasks).map(spawn));
        drop(sender);
        let consumer = async {
            let (mut count, mut held) = (0, Vec::new());
            while let Some(parts) = receiver.recv().await {
                count += parts.len();
                held.push(parts);
                if group.shape == Shape::Channel(held.len()) {
                    wait_ms(700).await;
                    held.clear();
                }
            }
            count
        };
        let (results, consumed) = tokio::join!(tasks, consumer);
        (results.iter().map(|(count, _)| *count).collect(), consumed)
    }
}

fn seeds() -> std::ops::Range<u64> {
    0..if support::is_long() { 1000 } else { 30 }
}

#[tokio::test(start_paused = true)]
async fn a_program_that_ends_on_tokio_ends_with_the_same_result() {
    run_alone();
    for seed in seeds() {
        let mut random = Rng::with_seed(seed);
        let kinds = &["a", "b", "c"][..=random.usize(..3)];
        let groups = Vec::from_iter(kinds.iter().map(|kind| Group::random(&mut random, kind)));
        let run = async |host: &Host| join_all(groups.iter().map(|group| host.run(*group))).await;
        let plain = Host::default();
        let expected = run(&plain).await;

        // The container has little more room than the program needs on plain tokio.
        let container_mib = (plain.peak.take() + 100).max(BUDGET_MIB) * 5 / 4;
        let (_container, builder) = Container::of(container_mib, BUDGET_MIB);
        let host = Host { scheduler: Some(builder.build().unwrap()), ..Host::default() };
        let results = tokio::time::timeout(24 * 3600 * SECOND, run(&host)).await;
        assert_eq!(results, Ok(expected), "seed {seed}: {groups:?}");
        // Tasks without a kind have no forecast once they have started, so all may allocate at the
        // same moment.
        let has_forecasts = groups.iter().all(|group| group.kind.is_some());
        assert!(!has_forecasts || host.peak.take() <= container_mib, "seed {seed}: {groups:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn independent_tasks_of_known_kinds_keep_the_budget() {
    for seed in seeds() {
        let mut random = Rng::with_seed(seed);
        let groups = ["a", "b"].map(|kind| Group {
            shape: Shape::Independent,
            kind: Some(kind),
            ..Group::random(&mut random, kind)
        });
        let host = Host { scheduler: Some(within(BUDGET_MIB).0), ..Host::default() };
        for group in groups {
            host.run(Group { tasks: 1, ..group }).await;
        }
        soon(join_all(groups.map(|group| host.run(group)))).await;
        let mib = host.peak.take();
        assert!(mib <= BUDGET_MIB, "seed {seed}: {mib} MiB for {groups:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn independent_tasks_of_a_new_kind_keep_a_strict_budget() {
    for seed in seeds() {
        let group = Group {
            shape: Shape::Independent,
            kind: Some("new"),
            ..Group::random(&mut Rng::with_seed(seed), "new")
        };
        let host = Host { scheduler: Some(strictly_within(BUDGET_MIB)), ..Host::default() };
        let ended = tokio::time::timeout(3600 * SECOND, host.run(group)).await;
        let mib = host.peak.take();
        assert!(
            ended.is_ok() && mib <= BUDGET_MIB,
            "seed {seed}: {ended:?}, {mib} MiB for {group:?}"
        );
    }
}

/// What a task does between two of its waits, without taking a real share of the budget.
#[derive(Clone, Copy, Debug)]
enum Step {
    Sleep(u64),
    Yield,
    AllocateKib(usize),
    OpenChannel,
    /// Spawns a task that answers at once, as an HTTP client does for its connection.
    Connect,
}

async fn take_steps(steps: Vec<Step>, began: Instant) -> Duration {
    let (mut buffers, mut channels) = (Vec::new(), Vec::new());
    for step in steps {
        match step {
            Step::Sleep(ms) => wait_ms(ms).await,
            Step::Yield => tokio::task::yield_now().await,
            Step::AllocateKib(kib) => buffers.push(Vec::<u8>::with_capacity(kib << 10)),
            Step::OpenChannel => channels.push(mpsc::channel::<u64>(4)),
            Step::Connect => tokio::spawn(async {}).await.unwrap(),
        }
    }
    began.elapsed()
}

/// The kind and the steps of each task, and when it is submitted.
fn light_program(random: &mut Rng) -> Vec<(u64, Option<&'static str>, Vec<Step>)> {
    let step = |random: &mut Rng| match random.u8(..8) {
        0 => Step::Yield,
        1 => Step::AllocateKib(among(random, &[1, 8, 100, 300])),
        2 => Step::OpenChannel,
        3 => Step::Connect,
        _ => Step::Sleep(among(random, &[1, 20, 700, 3000, 60_000])),
    };
    let task = |random: &mut Rng| {
        let kind = among(random, &[None, Some("a"), Some("a"), Some("b")]);
        let steps = Vec::from_iter((0..random.usize(1..6)).map(|_| step(random)));
        (among(random, &[0, 0, 0, 10, 2000]), kind, steps)
    };
    let tasks = Vec::from_iter((0..random.usize(1..6)).map(|_| task(random)));
    let mut program =
        Vec::from_iter((0..random.usize(1..150)).map(|_| random.choice(&tasks).unwrap().clone()));
    program.sort_by_key(|task| task.0);
    program
}

#[tokio::test(start_paused = true)]
async fn far_from_the_budget_every_task_ends_when_it_does_on_tokio() {
    run_alone();
    for seed in seeds() {
        let mut random = Rng::with_seed(seed);
        let (limit, program) = (among(&mut random, &[1, 7, 1000]), light_program(&mut random));
        let memory = support::memory(4096 * MIB);
        let scheduler = scheduler_with_memory(limit, &memory);
        let permits = Arc::new(tokio::sync::Semaphore::new(limit));
        let mut ends = Vec::new();
        for scheduler in [None, Some(scheduler)] {
            let (host, began) = (Host { scheduler, ..Host::default() }, Instant::now());
            let mut tasks = Vec::new();
            for (at_ms, kind, steps) in program.clone() {
                tokio::time::sleep_until(began + at_ms as u32 * MS).await;
                let permit = host.scheduler.is_none().then(|| Arc::clone(&permits).acquire_owned());
                tasks.push(host.spawn(kind, async move {
                    let _permit = futures_util::future::OptionFuture::from(permit).await;
                    take_steps(steps, began).await
                }));
            }
            ends.push(join_all(tasks).await);
        }
        assert_eq!(ends[0], ends[1], "seed {seed}, limit {limit}: {program:?}");
    }
}
