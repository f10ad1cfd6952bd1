//! Metrics of a tokio runtime.
//!
//! They come from tokio's stable metrics API and are read during an export:
//!
//! | family | type | meaning |
//! |---|---|---|
//! | `tokio_workers` | gauge | worker threads |
//! | `tokio_tasks_alive` | gauge | tasks that were spawned and have not ended |
//! | `tokio_global_queue_length` | gauge | tasks in the global queue |
//! | `tokio_worker_busy_seconds_total` | counter | time that a worker was not parked |
//! | `tokio_worker_parks_total` | counter | how often a worker was parked because it had no work |
//!
//! All have a label `runtime`. The worker metrics also have a label `worker`, a number from 0.
//!
//! Metrics that tokio provides only with `tokio_unstable` (poll times, steals, local queues,
//! blocking threads) are omitted. So are the worker metrics on platforms without 64-bit atomics.

use std::error::Error;
use std::fmt;
use std::sync::{Arc, Weak};

use tokio::runtime::Handle;

use crate::collector::MetricsCollector;
use crate::error::{LabelError, RegisterError};

/// Exports the metrics of one tokio runtime, until it is dropped.
///
/// It does not keep the runtime running.
///
/// # Examples
/// ```
/// use tripod_metrics::{MetricsCollector, runtime::RuntimeMetrics};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let collector = MetricsCollector::new();
/// let handle = tokio::runtime::Handle::current();
/// let _shown = RuntimeMetrics::register(&collector, "main", &handle)?;
/// assert!(collector.encode_text().contains("tokio_workers{runtime=\"main\"} 1\n"));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the numbers are shown until this is dropped"]
pub struct RuntimeMetrics {
    _source: Arc<tokio::runtime::RuntimeMetrics>,
}

/// Why the metrics of a runtime could not be registered.
#[derive(Debug)]
#[non_exhaustive]
pub enum RuntimeError {
    /// Another family of the same name exists.
    Register(RegisterError),
    /// The series has been updated through a handle.
    Label(LabelError),
}

impl fmt::Display for RuntimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Register(error) => error.fmt(f),
            Self::Label(error) => error.fmt(f),
        }
    }
}

impl Error for RuntimeError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Register(error) => error.source(),
            Self::Label(error) => error.source(),
        }
    }
}

impl From<RegisterError> for RuntimeError {
    fn from(error: RegisterError) -> Self {
        Self::Register(error)
    }
}

impl From<LabelError> for RuntimeError {
    fn from(error: LabelError) -> Self {
        Self::Label(error)
    }
}

type Source = tokio::runtime::RuntimeMetrics;

/// A gauge: its name, its help text, and how it is read.
type GaugeRow = (&'static str, &'static str, fn(&Source) -> usize);

const GAUGES: [GaugeRow; 3] = [
    ("tokio_workers", "Worker threads of the runtime.", Source::num_workers),
    (
        "tokio_tasks_alive",
        "Tasks that have been spawned and have not ended.",
        Source::num_alive_tasks,
    ),
    ("tokio_global_queue_length", "Tasks in the global queue.", Source::global_queue_depth),
];

impl RuntimeMetrics {
    /// Registers the metrics of the runtime of `handle`, with the label `runtime`.
    ///
    /// If two runtimes have the same name, the later one replaces the earlier.
    ///
    /// # Errors
    /// [`RuntimeError`] if the collector has other families of these names.
    pub fn register(
        collector: &MetricsCollector,
        runtime: &str,
        handle: &Handle,
    ) -> Result<Self, RuntimeError> {
        let source = Arc::new(handle.metrics());
        let weak = Arc::downgrade(&source);
        for (name, help, read) in GAUGES {
            let weak = Weak::clone(&weak);
            let family = collector.gauge(name, help).labels(["runtime"]).register()?;
            family.set_observer(&[runtime], move || Some(read(&*weak.upgrade()?) as f64))?;
        }
        #[cfg(target_has_atomic = "64")]
        register_workers(collector, runtime, &source)?;
        Ok(Self { _source: source })
    }
}

#[cfg(target_has_atomic = "64")]
fn register_workers(
    collector: &MetricsCollector,
    runtime: &str,
    source: &Arc<Source>,
) -> Result<(), RuntimeError> {
    let labels = ["runtime", "worker"];
    let name = "tokio_worker_busy_seconds_total";
    let help = "Time that the worker was not parked.";
    let busy = collector.float_counter(name, help).unit("seconds").labels(labels).register()?;
    let name = "tokio_worker_parks_total";
    let help = "How often the worker went to sleep for want of work.";
    let parks = collector.counter(name, help).labels(labels).register()?;
    for worker in 0..source.num_workers() {
        let number = worker.to_string();
        let weak = Arc::downgrade(source);
        busy.set_observer(&[runtime, &number], move || {
            Some(weak.upgrade()?.worker_total_busy_duration(worker).as_secs_f64())
        })?;
        let weak = Arc::downgrade(source);
        parks.set_observer(&[runtime, &number], move || {
            Some(weak.upgrade()?.worker_park_count(worker))
        })?;
    }
    Ok(())
}
