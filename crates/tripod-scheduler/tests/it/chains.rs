//! Long chains of tasks need neither a deep stack nor a span for each link.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::coop::unconstrained;
use tracing::{Dispatch, Instrument, Span, dispatcher, info_span};
use tracing_subscriber::registry::{LookupSpan, Registry};
use tripod_scheduler::{Retry, Task, TaskContext, TaskScheduler};

use crate::support::{scheduler, soon};

const LINKS: usize = 200;

/// One link of a chain.
#[derive(Clone)]
struct Link {
    scheduler: TaskScheduler,
    left: usize,
    submit: fn(Link, &TaskContext),
    scopes: UnboundedSender<Vec<&'static str>>,
}

impl Link {
    fn task(self) -> Task<()> {
        Task::with_context(async |context| self.run(&context))
    }

    fn run(self, context: &TaskContext) {
        self.scopes.send(scope()).unwrap();
        if self.left > 1 {
            (self.submit)(Self { left: self.left - 1, ..self }, context);
        }
    }

    fn submit_plainly(self) {
        drop(self.scheduler.clone().submit(self.task()).unwrap());
    }
}

/// The names of the current span and its ancestors, from the root.
fn scope() -> Vec<&'static str> {
    let names = Span::current().with_subscriber(|(id, dispatch)| {
        let span = dispatch.downcast_ref::<Registry>().unwrap().span(id).unwrap();
        span.scope().from_root().map(|span| span.name()).collect()
    });
    names.unwrap()
}

/// Runs a chain, and returns the scope of each link.
async fn scopes_of(submit: fn(Link, &TaskContext)) -> Vec<Vec<&'static str>> {
    // While there is only one subscriber, a thread without it can disable a span for all threads.
    let _second = Dispatch::new(Registry::default());
    let _guard = dispatcher::set_default(&Dispatch::new(Registry::default()));
    let (scheduler, (scopes, mut received)) = (scheduler(2), unbounded_channel());
    let first = Link { scheduler: scheduler.clone(), left: LINKS, submit, scopes };
    info_span!("request").in_scope(|| first.submit_plainly());
    let mut all = Vec::new();
    while soon(received.recv_many(&mut all, LINKS)).await > 0 {}
    assert_eq!(all.len(), LINKS);
    all
}

#[tokio::test(start_paused = true)]
async fn the_spans_of_a_chain_nest_to_a_limit_and_stay_within_the_first_span() {
    let ways: [fn(Link, &TaskContext); 5] = [
        |link, _| link.submit_plainly(),
        |link, _| info_span!("page").in_scope(|| link.submit_plainly()),
        |link, context| drop(context.submit(link.task())),
        |link, context| drop(link.scheduler.clone().submit(link.task().after(context.id()))),
        |link, context| {
            let attempt = move |context: TaskContext| {
                let ran = (context.attempt() > 1).then(|| link.clone().run(&context));
                std::future::ready(ran.ok_or("not yet"))
            };
            drop(context.submit(Task::retrying(Retry::attempts(2), attempt)).unwrap());
        },
    ];
    for way in ways {
        for (number, scope) in scopes_of(way).await.iter().enumerate() {
            let tasks = scope.iter().filter(|name| **name == "task").count();
            assert_eq!((scope[0], tasks), ("request", number % 32 + 1));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn so_do_those_of_a_chain_that_leads_through_work_in_place() {
    let scopes = scopes_of(|link, _| {
        link.scheduler.set_concurrency(1000);
        let work = link.scheduler.clone().run(async { link.submit_plainly() });
        unconstrained(work).now_or_never().unwrap().unwrap();
    });
    let scopes = scopes.await;
    assert_eq!(scopes[1], ["request", "task", "task"]);
    assert!(scopes.iter().all(|scope| scope[0] == "request" && scope.len() <= 33));
}

#[tokio::test(start_paused = true)]
async fn a_chain_that_passes_its_span_through_tokio_stays_shallow() {
    let scopes =
        scopes_of(|link, _| drop(tokio::spawn(async { link.submit_plainly() }.in_current_span())))
            .await;
    assert_eq!(scopes[1], ["request", "task", "task"]);
    assert!(scopes.iter().all(|scope| scope.len() <= 3));
}

#[tokio::test(start_paused = true)]
async fn a_cancel_reaches_the_end_of_a_long_chain_of_dependents() {
    let scheduler = scheduler(1);
    let first = scheduler.submit(Task::new(tokio::time::sleep(Duration::MAX))).unwrap();
    let after = |id| scheduler.submit(Task::new(async {}).after(id)).unwrap();
    let last = (0..20_000).fold(after(first.id()), |previous, _| after(previous.id()));
    first.cancel();
    soon(last).await.unwrap_err();
}
