//! Small requests and tasks, far below every limit: what the scheduler costs while nothing is
//! scarce.
//!
//! Each client is a task of the runtime, and awaits one call before it makes the next. A call
//! allocates 2 KB and is woken three times. Requests go straight to a tower service, because a
//! socket would hide the scheduler's cost.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::hint::black_box;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::HttpBody;
use axum::http::{Request, Response};
use clap::ValueEnum;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tower_layer::Layer;
use tower_service::Service;
use tripod_scheduler::{SchedulerLayer, TaskScheduler};

use super::alone::Task;
use super::sample::{self, Sample};
use super::way::{LIMIT, Submit, WORKERS, shares};
use super::{Amounts, competitors, done, tripod};
use crate::allocator::Malloc;
use crate::error::BenchError;
use crate::report::{self, thousands};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;

pub(crate) const REQUESTS: &str = "small requests";
pub(crate) const TASKS: &str = "one at a time";

const CLIENTS: u64 = 48;
const BYTES: usize = 2_000;
const WAKES: usize = 3;
/// A call takes several times as long as a no-op task, so a sample has this many times fewer.
const NOOPS_PER_CALL: u64 = 4;
/// The least rate of the layer, as a part of the semaphore's.
const OF_SEMAPHORE_MIN: f64 = 0.6;

/// What a call passes on its way to the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Through {
    Layer,
    DefaultLayer,
    Semaphore,
    Run,
    Submit,
    Spawn,
}

impl Through {
    fn name(self) -> &'static str {
        match self {
            Self::Layer => "tripod, concurrency(1000)",
            Self::DefaultLayer => "tripod, default concurrency",
            Self::Semaphore => "tokio Semaphore",
            Self::Run => "tripod.run",
            Self::Submit => "tripod.submit",
            Self::Spawn => "tokio::spawn after a permit",
        }
    }

    fn is_tripod(self) -> bool {
        !matches!(self, Self::Semaphore | Self::Spawn)
    }
}

/// A row of a table.
#[derive(Debug, Clone, Copy)]
struct Case {
    through: Through,
    workers: usize,
    clients: u64,
}

/// Measures requests on one worker and on two; returns a table and the targets.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure_requests(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let cases = [Through::Layer, Through::DefaultLayer, Through::Semaphore]
        .map(|through| [1, WORKERS].map(|workers| Case { through, workers, clients: CLIENTS }));
    compare(REQUESTS, cases.as_flattened(), amounts, request_targets)
}

/// `rates` has a pair for each layer and for the semaphore: on one worker, and on two.
fn request_targets(rates: &[Series]) -> Vec<Target> {
    let (pairs, _) = rates.as_chunks::<2>();
    let [semaphore_on_one, semaphore_on_two] = &pairs[2];
    let of_layer = |(through, [on_one, on_two]): (Through, &[Series; 2])| {
        [
            ("one worker / semaphore", on_one.over(semaphore_on_one), OF_SEMAPHORE_MIN),
            ("two workers / semaphore", on_two.over(semaphore_on_two), OF_SEMAPHORE_MIN),
            ("two workers / one", on_two.over(on_one), 1.0),
        ]
        .map(|(what, ratio, least)| {
            Target::at_least(
                format!("{REQUESTS}: calls/s, {}, {what}", through.name()),
                ratio,
                least,
            )
        })
    };
    [Through::Layer, Through::DefaultLayer].into_iter().zip(pairs).flat_map(of_layer).collect()
}

/// Measures tasks for one client and for many; returns a table and the targets.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure_tasks(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let cases = [1, CLIENTS].map(|clients| {
        [Through::Run, Through::Submit, Through::Spawn].map(|through| Case {
            through,
            workers: WORKERS,
            clients,
        })
    });
    compare(TASKS, cases.as_flattened(), amounts, |rates| {
        let [one, many] = [0, 1].map(|index| &rates.as_chunks::<3>().0[index]);
        [
            ("one client", Through::Run, one[0].over(&one[2]), 1.0),
            ("many clients", Through::Run, many[0].over(&many[2]), 2.0),
            ("one client", Through::Submit, one[1].over(&one[2]), 0.6),
            ("many clients", Through::Submit, many[1].over(&many[2]), 0.6),
        ]
        .map(|(whose, through, ratio, least)| {
            let (ours, theirs) = (through.name(), Through::Spawn.name());
            Target::at_least(format!("{TASKS}, {whose}: calls/s, {ours} / {theirs}"), ratio, least)
        })
        .into()
    })
}

/// Measures the cases, alternating. `judge` gets the rate of each.
fn compare(
    title: &str,
    cases: &[Case],
    amounts: Amounts,
    judge: impl Fn(&[Series]) -> Vec<Target>,
) -> Result<(String, Vec<Target>), BenchError> {
    let calls = amounts.tasks / NOOPS_PER_CALL;
    let measure = |index: usize| {
        let Case { through, workers, clients } = cases[index];
        let task = Task::Calls { through, workers, clients, calls };
        Sample::take(task, Malloc::System.counted_if(through.is_tripod()), amounts)
    };
    let judge = |taken: &[Vec<Sample>]| judge(&Vec::from_iter(taken.iter().map(|own| rate(own))));
    let (taken, targets) = until_decided(cases.len(), amounts.rounds, measure, judge)?;
    let header = ["", "workers", "clients", "M calls/s", "min", "max", "spread"];
    let header = header.into_iter().chain(["CPU ns/call", "min", "max", "spread"]);
    let mut rows = vec![header.map(str::to_owned).collect()];
    for (case, samples) in cases.iter().zip(&taken) {
        let mut cells = vec![
            case.through.name().to_owned(),
            case.workers.to_string(),
            case.clients.to_string(),
        ];
        cells.extend(report::cells(&rate(samples), 2));
        cells.extend(report::cells(&Series::new(samples.iter().map(|sample| sample.cpu_ns)), 0));
        rows.push(cells);
    }
    let text = format!(
        "{title}: {} awaited calls that allocate 2 KB and are woken three times, median of {}\n{}{}\n",
        thousands(calls),
        rounds_of(&taken),
        report::table(&rows),
        sample::remark(&taken)
    );
    Ok((text, targets))
}

/// In million calls a second.
fn rate(samples: &[Sample]) -> Series {
    Series::new(samples.iter().map(|sample| 1e3 / sample.wall_ns))
}

/// Returns the figures of a [`Sample`].
///
/// # Errors
/// If the runtime or the scheduler cannot be created, or not every call was made.
pub(crate) fn run(
    through: Through,
    workers: usize,
    clients: u64,
    calls: u64,
) -> Result<[f64; 3], BenchError> {
    let runtime = competitors::runtime_with(workers)?;
    let mut builder = TaskScheduler::builder();
    if through != Through::DefaultLayer {
        builder = builder.concurrency(LIMIT);
    }
    let permits = Arc::new(Semaphore::new(LIMIT));
    let submit = match through {
        Through::Layer | Through::DefaultLayer => {
            let service =
                SchedulerLayer::new(&tripod::build(builder, &runtime)?).http().layer(Handler);
            run_clients(runtime, clients, move |calls| request_each(service.clone(), calls))
        }
        Through::Semaphore => run_clients(runtime, clients, move |calls| {
            request_with_permits(Arc::clone(&permits), calls)
        }),
        Through::Run => {
            let scheduler = tripod::build(builder, &runtime)?;
            run_clients(runtime, clients, move |calls| run_each(scheduler.clone(), calls))
        }
        Through::Submit => {
            let scheduler = tripod::build(builder, &runtime)?;
            run_clients(runtime, clients, move |calls| submit_each(scheduler.clone(), calls))
        }
        Through::Spawn => {
            run_clients(runtime, clients, move |calls| spawn_each(Arc::clone(&permits), calls))
        }
    };
    sample::measure(&submit, calls)
}

/// Divides the calls among the clients. `client` gets the number of calls that it has to make.
fn run_clients<Done: Future<Output = ()> + Send + 'static>(
    runtime: Runtime,
    clients: u64,
    client: impl Fn(u64) -> Done + 'static,
) -> Submit {
    Box::new(move |calls| {
        runtime.block_on(async {
            JoinSet::from_iter(shares(calls, clients).map(&client)).join_all().await;
        });
    })
}

async fn request_each<Body: HttpBody>(
    mut service: impl Service<Request<String>, Response = Response<Body>, Error = Infallible>,
    calls: u64,
) {
    for _ in 0..calls {
        request(&mut service).await;
    }
}

async fn request_with_permits(permits: Arc<Semaphore>, calls: u64) {
    for _ in 0..calls {
        let _permit = Arc::clone(&permits).acquire_owned().await;
        request(&mut Handler).await;
    }
}

async fn run_each(scheduler: TaskScheduler, calls: u64) {
    for _ in 0..calls {
        scheduler.run(work()).await.expect("all work has a result");
    }
}

async fn submit_each(scheduler: TaskScheduler, calls: u64) {
    for _ in 0..calls {
        let handle = scheduler.submit(tripod_scheduler::Task::new(work()));
        handle.expect("the queue has room for all").await.expect("every task has a result");
    }
}

async fn spawn_each(permits: Arc<Semaphore>, calls: u64) {
    for _ in 0..calls {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let handle = tokio::spawn(async move {
            let _permit = permit;
            work().await
        });
        handle.await.expect("every task has a result");
    }
}

/// Makes a request, and reads the response to its end.
async fn request<Body: HttpBody>(
    service: &mut impl Service<Request<String>, Response = Response<Body>, Error = Infallible>,
) {
    let request = Request::get("/users").body(String::new()).expect("the path is valid");
    let Ok(()) = poll_fn(|context| service.poll_ready(context)).await;
    let Ok(response) = service.call(request).await;
    assert!(response.status().is_success(), "a request was refused");
    let mut body = pin!(response.into_body());
    while poll_fn(|context| body.as_mut().poll_frame(context)).await.is_some() {}
}

#[derive(Debug, Clone, Copy)]
struct Handler;

impl<Body> Service<Request<Body>> for Handler {
    type Response = Response<String>;
    type Error = Infallible;
    /// Boxed, like the future of an axum handler.
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Body>) -> Self::Future {
        Box::pin(async { Ok(Response::new(work().await)) })
    }
}

/// Returns a short answer. Each poll changes the heap a little, as the polls of a real handler do.
async fn work() -> String {
    let _kept = black_box(Vec::<u8>::with_capacity(BYTES));
    for wake in 1..=WAKES {
        let _passing = black_box(Vec::<u8>::with_capacity(100 * wake));
        // Unlike tokio's `yield_now`, this wakes the task at once, whoever polls it.
        futures_lite::future::yield_now().await;
    }
    done::count();
    "twenty bytes of text".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_layer_is_held_to_the_semaphore_with_as_many_workers_and_to_itself() {
        let rates = [1.0, 4.0, 2.0, 1.0, 4.0, 8.0].map(|rate| Series::new([rate]));
        let ratios = Vec::from_iter(request_targets(&rates).iter().map(Target::figure));
        assert_eq!(ratios, [0.25, 0.5, 4.0, 0.5, 0.125, 0.5]);
    }
}
