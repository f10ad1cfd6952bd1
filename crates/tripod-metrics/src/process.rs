//! Metrics of this process, read from the operating system.
//!
//! Names, units and meanings follow the Prometheus convention
//! (<https://prometheus.io/docs/instrumenting/writing_clientlibs/#process-metrics>), so existing
//! dashboards work:
//!
//! | family | type | meaning |
//! |---|---|---|
//! | `process_cpu_seconds_total` | counter | user and system time, usually in steps of 10 ms |
//! | `process_open_fds`, `process_max_fds` | gauge | open file descriptors, and their soft limit |
//! | `process_virtual_memory_bytes` | gauge | address space in use |
//! | `process_virtual_memory_max_bytes` | gauge | soft limit of the address space, if any |
//! | `process_resident_memory_bytes` | gauge | memory in RAM |
//! | `process_start_time_seconds` | gauge | seconds since 1970 |
//! | `process_threads` | gauge | threads |
//! | `process_minor_page_faults_total`, `process_major_page_faults_total` | counter | page faults without and with disk reads |
//!
//! An export asks the system once and reuses the values for 100 ms. Values that cannot be read
//! are omitted.
//!
//! Only Linux has `process_threads`. Windows also lacks the limits and the page faults; there,
//! handles count as file descriptors, and committed memory as address space. Context switches are
//! omitted, since Linux reports them per thread only.

use std::error::Error;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_os::own_process::{self, Figures};

use crate::collector::MetricsCollector;
use crate::error::{LabelError, RegisterError};
use crate::sync::{Mutex, lock};

/// How long a reading is reused: longer than an export takes, but shorter than the time between two
/// exports.
const AGE_MAX: Duration = Duration::from_millis(100);

/// Why the process metrics could not be registered.
#[derive(Debug)]
#[non_exhaustive]
pub enum ProcessError {
    /// The system reports nothing of this process.
    Unsupported(io::Error),
    /// A family of the same name exists.
    Register(RegisterError),
    /// The series has been updated through a handle.
    Label(LabelError),
}

impl fmt::Display for ProcessError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported(error) => {
                write!(f, "cannot read process metrics: {error}")
            }
            Self::Register(error) => error.fmt(f),
            Self::Label(error) => error.fmt(f),
        }
    }
}

impl Error for ProcessError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Unsupported(_) => None,
            Self::Register(error) => error.source(),
            Self::Label(error) => error.source(),
        }
    }
}

impl From<RegisterError> for ProcessError {
    fn from(error: RegisterError) -> Self {
        Self::Register(error)
    }
}

impl From<LabelError> for ProcessError {
    fn from(error: LabelError) -> Self {
        Self::Label(error)
    }
}

/// Registers the metrics of this process with a collector.
///
/// # Errors
/// [`ProcessError::Unsupported`] in WebAssembly, and on Linux without `/proc`; the others if the
/// collector already has families of these names.
///
/// # Examples
/// ```
/// use tripod_metrics::{MetricsCollector, process};
///
/// let collector = MetricsCollector::new();
/// match process::register(&collector) {
///     Ok(()) => assert!(collector.encode_text().contains("\nprocess_cpu_seconds_total ")),
///     Err(error) => println!("{error}"),
/// }
/// ```
pub fn register(collector: &MetricsCollector) -> Result<(), ProcessError> {
    let start_seconds = own_process::start_seconds().map_err(ProcessError::Unsupported)?;
    let process = Process { ask: own_process::figures, start_seconds, last: Mutex::default() };
    register_from(collector, &Arc::new(process))
}

/// The source of all values.
struct Process {
    ask: fn() -> Figures,
    start_seconds: Option<f64>,
    /// The last reading and its time.
    last: Mutex<Option<(Instant, Figures)>>,
}

impl Process {
    /// Returns the last reading, or a new one if it is too old.
    fn read(&self, now: Instant) -> Figures {
        let mut last = lock(&self.last);
        last.take_if(|(at, _)| now.saturating_duration_since(*at) > AGE_MAX);
        last.get_or_insert_with(|| (now, (self.ask)())).1
    }
}

/// A gauge: its name, its help text, and its value in a reading.
type GaugeRow = (&'static str, &'static str, fn(&Process, &Figures) -> Option<f64>);

const GAUGES: [GaugeRow; 7] = [
    ("process_open_fds", "Open file descriptors.", |_, reading| Some(reading.open_files? as f64)),
    ("process_max_fds", "Soft limit of open file descriptors.", |_, reading| {
        Some(reading.open_files_max? as f64)
    }),
    ("process_virtual_memory_bytes", "Address space in use.", |_, reading| {
        Some(reading.virtual_bytes? as f64)
    }),
    ("process_virtual_memory_max_bytes", "Soft limit of the address space.", |_, reading| {
        Some(reading.virtual_bytes_max? as f64)
    }),
    ("process_resident_memory_bytes", "Memory in RAM.", |_, reading| {
        Some(reading.resident_bytes? as f64)
    }),
    (
        "process_start_time_seconds",
        "When the process was started, in seconds since 1970.",
        |process, _| process.start_seconds,
    ),
    ("process_threads", "Threads of the process.", |_, reading| Some(reading.threads? as f64)),
];

/// A counter of page faults: its name, its help text, and its value in a reading.
type FaultsRow = (&'static str, &'static str, fn(Figures) -> Option<u64>);

const FAULTS: [FaultsRow; 2] = [
    (
        "process_minor_page_faults_total",
        "Page faults that needed no reading from disk.",
        |reading| reading.minor_faults,
    ),
    ("process_major_page_faults_total", "Page faults that read from disk.", |reading| {
        reading.major_faults
    }),
];

fn register_from(collector: &MetricsCollector, process: &Arc<Process>) -> Result<(), ProcessError> {
    for (name, help, of) in GAUGES {
        let unit = name.rsplit('_').next().filter(|unit| matches!(*unit, "bytes" | "seconds"));
        let builder = collector.gauge(name, help);
        let builder = match unit {
            Some(unit) => builder.unit(unit),
            None => builder,
        };
        let source = Arc::clone(process);
        builder.register()?.set_observer(&[], move || of(&source, &source.read(Instant::now())))?;
    }
    let name = "process_cpu_seconds_total";
    let help = "User and system time, of all threads.";
    let source = Arc::clone(process);
    collector
        .float_counter(name, help)
        .unit("seconds")
        .register()?
        .set_observer(&[], move || source.read(Instant::now()).processor_seconds)?;
    for (name, help, of) in FAULTS {
        let source = Arc::clone(process);
        let family = collector.counter(name, help).register()?;
        family.set_observer(&[], move || of(source.read(Instant::now())))?;
    }
    Ok(())
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn one_reading_serves_all_families_and_ages() {
        static READS: AtomicU64 = AtomicU64::new(0);
        let ask = || Figures {
            threads: Some(READS.fetch_add(1, Ordering::Relaxed)),
            ..Figures::default()
        };
        let process = Process { ask, start_seconds: None, last: Mutex::default() };
        let now = Instant::now();
        let late = AGE_MAX + Duration::from_millis(1);
        let read =
            [now, now + AGE_MAX, now + AGE_MAX, now + late].map(|at| process.read(at).threads);
        assert_eq!(read, [0, 0, 0, 1].map(Some));
    }

    #[test]
    fn what_cannot_be_read_is_left_off_the_page() {
        let process =
            Process { ask: Figures::default, start_seconds: Some(7.0), last: Mutex::default() };
        let collector = MetricsCollector::new();
        register_from(&collector, &Arc::new(process)).unwrap();
        let page = collector.encode_text();
        assert!(!page.contains("process_cpu_seconds_total"), "{page}");
        assert!(page.contains("\nprocess_start_time_seconds "), "{page}");
    }
}
