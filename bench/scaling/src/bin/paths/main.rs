//! `paths NAME ROUNDS THREADS BATCH` repeats a hot path under valgrind, for `paths.py`. It runs
//! only on Linux.
//!
//! The threads take turns, and run `BATCH` operations in a round. So all counts are the same in
//! every run.

mod requests;

use std::cell::Cell;
use std::error::Error;
use std::future::poll_fn;
use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Barrier, Mutex};
use std::task::Poll;
use std::time::Duration;
use std::{env, thread};

use tripod_memory::{CountingAllocator, MemoryManager};
use tripod_metrics::MetricsCollector;
use tripod_queue::{Durability, DurableQueue, LeaseRequest, NewTask};
use tripod_scheduler::{Task, TaskScheduler};

/// How many operations fill the caches, in rounds that are not marked.
const WARM_UP: usize = 1024;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator::new();

/// Written at the start and at the end of each turn that counts.
#[allow(unsafe_code, reason = "the script finds it by its name")]
#[unsafe(no_mangle)]
static TURN_MARK: AtomicBool = AtomicBool::new(false);

/// Replaces the clock of the C library. The scheduler sizes its batches by time, and valgrind is
/// slow. This clock is so far ahead that the timeouts of background threads never end.
#[allow(unsafe_code, reason = "the linker prefers it to the function of the C library")]
#[unsafe(no_mangle)]
extern "C" fn clock_gettime(
    _: libc::clockid_t,
    time: &mut std::mem::MaybeUninit<libc::timespec>,
) -> i32 {
    thread_local!(static NS: Cell<i64> = const { Cell::new(0) });
    NS.set(NS.get() + 20);
    time.write(libc::timespec { tv_sec: 4_000_000_000, tv_nsec: NS.get() });
    0
}

#[derive(Clone, Copy)]
struct Plan {
    rounds: usize,
    threads: usize,
    batch: usize,
}

impl Plan {
    /// How many operations a turn has, if all threads do the same.
    fn each(self) -> usize {
        self.batch / self.threads
    }

    /// Calls `turn` with the number of its thread.
    fn take_turns(self, turn: impl Fn(usize) + Sync) {
        let barrier = Barrier::new(self.threads);
        let warm_up = WARM_UP / self.batch;
        let work = |own| {
            for number in 0..(warm_up + self.rounds) * self.threads {
                let mark = || {
                    if number >= warm_up * self.threads {
                        TURN_MARK.store(true, Ordering::Relaxed);
                    }
                };
                if number % self.threads == own {
                    mark();
                    black_box(&turn as &dyn Fn(usize))(own);
                    mark();
                }
                barrier.wait();
            }
        };
        thread::scope(|scope| {
            // Unlike the scope, this waits for the destructors of their caches, which would race
            // with the exit.
            let threads =
                Vec::from_iter((0..self.threads).map(|own| scope.spawn(move || work(own))));
            threads.into_iter().for_each(|thread| thread.join().expect("it does not panic"));
        });
    }

    /// All threads repeat an operation on the same `object`.
    fn repeat<T: Sync>(self, object: T, operation: impl Fn(&T) + Sync) {
        self.take_turns(|_| (0..self.each()).for_each(|_| operation(black_box(&object))));
    }

    /// The first thread begins operations, and the last one ends them.
    fn hand_over(self, begin: impl Fn() + Sync, end: impl Fn() + Sync) {
        self.take_turns(|own| {
            if own == 0 {
                (0..self.batch).for_each(|_| begin());
            }
            if own == self.threads - 1 {
                end();
            }
        });
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let [_, name, rounds, threads, batch] = &Vec::from_iter(env::args())[..] else {
        return Err("usage: paths NAME ROUNDS THREADS BATCH".into());
    };
    let plan = Plan { rounds: rounds.parse()?, threads: threads.parse()?, batch: batch.parse()? };
    // With one write, or the trace would come in between.
    let line = format!("mark {:p}\n", &TURN_MARK);
    eprint!("{line}");
    let metrics = MetricsCollector::new();
    // The collector could get a turn in some runs, and not in others.
    let memory = MemoryManager::builder()
        .background_collection(false)
        .budget_bytes(1 << 30)
        .metrics(&metrics)
        .build()?;
    match name.as_str() {
        "counter" => {
            plan.repeat(metrics.counter("a_total", "A.").register()?.plain(), |it| it.inc())
        }
        "labels" => {
            let family =
                metrics.counter("a_total", "A.").labels(["method", "status"]).register()?;
            plan.repeat(family, |it| {
                it.inc(black_box(&["GET", "200"])).expect("it has two labels")
            });
        }
        "histogram" => {
            let histogram = metrics.histogram("a", "A.").register()?.plain();
            plan.repeat(histogram, |it| it.observe(black_box(0.3)));
        }
        "buffer" => {
            plan.repeat(memory, |it| drop(it.acquire_empty(black_box(4096)).expect("it fits")))
        }
        "budget" => {
            let budget = memory.budget("a").create()?;
            plan.repeat(budget, |it| drop(it.acquire_empty(black_box(4096)).expect("it fits")));
        }
        "reservation" => {
            plan.repeat(memory, |it| drop(it.try_reserve(black_box(4096)).expect("it fits")));
        }
        "shared-counter" => {
            plan.repeat(Mutex::new(0), |it| *it.lock().expect("nobody panics") += 1)
        }
        "http" | "http-default" | "http-large" | "run" | "semaphore" => {
            requests::serve(name, plan, &metrics, &memory)?
        }
        _ => tasks(name, plan, &metrics, &memory)?,
    }
    Ok(())
}

fn tasks(
    name: &str,
    plan: Plan,
    metrics: &MetricsCollector,
    memory: &MemoryManager,
) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let concurrency = if name == "limited" { 2 } else { 1_000 };
    let scheduler = TaskScheduler::builder().metrics(metrics).concurrency(concurrency);
    let is_counted = matches!(name, "counted" | "wake");
    let scheduler = if is_counted { scheduler.memory(memory) } else { scheduler.count_heap(false) };
    let scheduler = runtime.block_on(async { scheduler.build() })?;
    let submit = || {
        scheduler
            .submit(Task::new(async {}).timeout(Duration::from_secs(1)))
            .expect("there is room")
    };
    let run_all = async || {
        submit().await.expect("it succeeds");
    };
    match name {
        "task" | "limited" => plan.hand_over(|| drop(submit()), || runtime.block_on(run_all())),
        "awaited" | "counted" => plan.take_turns(|_| {
            runtime.block_on(async {
                for handle in Vec::from_iter((0..plan.each()).map(|_| submit())) {
                    handle.await.expect("it succeeds");
                }
            });
        }),
        "wake" => plan.take_turns(|_| {
            let mut wakes = 0..plan.each();
            let task = scheduler.submit(Task::new(poll_fn(move |context| {
                context.waker().wake_by_ref();
                wakes.next().map_or(Poll::Ready(()), |_| Poll::Pending)
            })));
            runtime.block_on(task.expect("there is room")).expect("it succeeds");
        }),
        "durable" => {
            let queue = DurableQueue::open("queue")?.with(Durability::Written);
            let wanted = LeaseRequest::new(["default"], "a", Duration::from_secs(60))
                .tasks_max(plan.batch as u32);
            let lives = async || {
                queue.enqueue_all(vec![NewTask::new("default", [0; 200]); plan.batch]).await?;
                let leases = queue.try_lease(&wanted).await?;
                queue
                    .complete_all(leases.iter().map(|lease| (lease.claim, Vec::new())).collect())
                    .await
            };
            plan.take_turns(|_| {
                assert_eq!(runtime.block_on(lives()).map(|all| all.len()).ok(), Some(plan.batch))
            });
            // Closing would write a snapshot.
            std::process::exit(0);
        }
        _ => return Err(format!("no path {name}").into()),
    }
    Ok(())
}
