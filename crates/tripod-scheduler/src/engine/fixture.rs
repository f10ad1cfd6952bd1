//! A scheduler without a runtime, for tests that poll tasks themselves.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tripod_metrics::MetricsCollector;
use tripod_model::Priority;

use crate::admission::Admission;
use crate::engine::cell::{HandleRef, NewTask, Token};
use crate::engine::shared::IfFull;
use crate::engine::shared::site::Site;
use crate::engine::shared::{Parts, SchedulerCore};
use crate::engine::telemetry::Telemetry;
use crate::engine::user_values::UserValues;
use crate::engine::watchdog::Watchdog;
use crate::queue::discipline::Discipline;
use crate::queue::{Executor, NEVER, Queue, Rules, UNLIMITED};

/// A runtime that only provides a handle. Nothing runs on it.
static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().build().unwrap());
static METRICS: LazyLock<MetricsCollector> = LazyLock::new(MetricsCollector::default);

pub(crate) fn runtime() -> Handle {
    RUNTIME.handle().clone()
}

/// Creates the shared state of a scheduler with this many permits.
pub(crate) fn shared(drivers: usize, permits: u32) -> Arc<SchedulerCore> {
    let rules = Rules {
        concurrency: permits,
        threads: [UNLIMITED, 0, 0],
        emergency_slots: 0,
        waiting_max: 10,
        drops_oldest: false,
        max_wait_ns: [NEVER; Priority::COUNT],
        discipline: Discipline::default(),
        history_max: 10,
        history_ns: NEVER,
    };
    let shared = Arc::new(SchedulerCore::new(Parts {
        queue: Queue::new(rules),
        drivers,
        processors: drivers,
        telemetry: Telemetry::register(&METRICS).unwrap(),
        admission: Admission::default(),
        watchdog: Watchdog::new(Duration::MAX),
        user_values: UserValues::default(),
        learner: None,
        callbacks: Vec::new(),
        queue_limit: 10,
        runtime: runtime(),
        #[cfg(feature = "rayon")]
        compute_pool: None,
    }));
    // No test has to close the scheduler then.
    shared.sites.forget();
    shared
}

#[cfg(loom)]
pub(crate) fn driver(shared: &Arc<SchedulerCore>, number: usize) -> crate::engine::driver::Driver {
    let passed = crate::queue::passed::PassedPriorities::new(Default::default());
    crate::engine::driver::Driver::new(Arc::clone(shared), number, passed, false)
}

pub(crate) fn site(shared: &Arc<SchedulerCore>) -> Arc<Site> {
    Arc::new(Site::new(shared, None, None))
}

/// Starts work in place, unless it would have to queue.
#[cfg(loom)]
pub(crate) fn start_in_place(shared: &Arc<SchedulerCore>) -> Option<HandleRef<()>> {
    let mut task = NewTask::new(std::future::pending());
    task.set_in_place();
    shared.start_in_place(0, task, &site(shared)).ok()
}

pub(crate) fn submit<F>(shared: &Arc<SchedulerCore>, future: F) -> HandleRef<F::Output>
where
    F: Future + Send + 'static,
{
    let submitted =
        shared.submit(NewTask::new(future), site(shared), Executor::Driver, IfFull::Overflow);
    submitted.unwrap_or_else(|(refusal, _)| panic!("{refusal:?}"))
}

/// Starts the first queued task.
pub(crate) fn start(shared: &SchedulerCore) -> Option<Token> {
    shared.start_one(Priority::Normal)
}

/// Creates the static data that loom models use but must not create.
#[cfg(loom)]
pub(crate) fn prepare() {
    let _ = (runtime(), Telemetry::register(&METRICS).unwrap());
}
