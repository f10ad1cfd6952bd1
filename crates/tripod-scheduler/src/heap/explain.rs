//! Explains why a task or request waits for heap: in a 503, in the log, and in `why`.

use std::cmp::Reverse;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::{outside_bytes, waiting_threads};

use super::rule::{HEADROOM_PARTS, LITTLE_PARTS};
use super::{Attempt, Heap, STALL_NS, lock};

/// A report names at most this many of the tasks that hold memory.
const NAMED_TASKS: usize = 5;

pub(super) fn mib(bytes: u64) -> f64 {
    (bytes as f64 / f64::from(1 << 20) * 10.0).round() / 10.0
}

/// Names a task by its kind, or else by the place where it was submitted.
fn name(attempt: &Attempt) -> String {
    let task = &attempt.task;
    let origin = task.kind.as_deref().map_or_else(|| task.location.to_string(), str::to_owned);
    format!("task {} ({origin})", task.id)
}

#[derive(Debug, Default)]
pub(super) struct Warnings {
    exemptions: Mutex<Repeats>,
    excess: Mutex<Repeats>,
    #[cfg(feature = "tower")]
    pub(super) refusals: Mutex<Repeats>,
}

/// Lets a warning repeat at ever longer intervals while its cause keeps coming back.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    due_ns: u64,
    interval_ns: u64,
}

impl Repeats {
    pub(super) fn is_due(&mut self, now_ns: u64) -> bool {
        let Some(late_ns) = now_ns.checked_sub(self.due_ns) else { return false };
        self.interval_ns = if late_ns < self.interval_ns { 2 * self.interval_ns } else { STALL_NS };
        self.due_ns = now_ns + self.interval_ns;
        true
    }
}

impl Heap {
    pub(super) fn log_exemption(&self, exempt_task: &Attempt, now_ns: u64) {
        if !self.options.is_strict && lock(&self.warnings.exemptions).is_due(now_ns) {
            tracing::warn!(
                "{} may grow beyond the budget, because waiting is not expected to make room; {}; raise the budget, or \
                 forbid this with `strict_heap`",
                name(exempt_task),
                self.describe_load()
            );
        }
    }

    /// Warns if the heap is beyond the headroom for whatever reason, or if threads wait in the
    /// allocator, which cannot log.
    pub(crate) fn log_excess(&self, now_ns: u64) {
        let Some((load, _)) = &self.budget else { return };
        let is_excess = |spare_bytes| {
            let bytes = self.total.bytes() + outside_bytes().saturating_sub(spare_bytes);
            let limit_bytes = load.limit_bytes();
            bytes.saturating_sub(limit_bytes) > limit_bytes / HEADROOM_PARTS
                || waiting_threads() > 0
        };
        if is_excess(0)
            && lock(&self.warnings.excess).is_due(now_ns)
            && is_excess(load.now().spare_bytes)
        {
            tracing::warn!("the heap exceeds the budget; {}", self.describe_load());
        }
    }

    pub(super) fn log_safe_limit(&self, now_ns: u64) {
        let cause = match self.options.is_strict {
            true => "strict mode grants nothing beyond the budget",
            false => "the container or the machine cannot hold more",
        };
        let report = self.standstill(now_ns).unwrap_or_else(|| self.describe_load());
        tracing::warn!("tasks wait until memory is freed, because {cause}; {report}");
    }

    /// Describes how full the budget is. The text names no task, so it is safe to show to clients.
    pub(super) fn describe_load(&self) -> String {
        let load = self.budget.as_ref().map(|(load, _)| load.now()).unwrap_or_default();
        let [limit, used, outside] =
            [load.limit_bytes, load.used_bytes, load.outside_bytes].map(mib);
        let group = if waiting_threads() > 0 {
            "; threads wait in the allocator, since the control group of the process is nearly full"
        } else if self.lacks_room() {
            "; the process is near the memory limit of its control group"
        } else {
            ""
        };
        let left = match self.left_bytes() {
            bytes if bytes <= load.limit_bytes / LITTLE_PARTS => String::new(),
            bytes => format!("; tasks that have ended have left {} MiB, as in a cache", mib(bytes)),
        };
        format!(
            "of a budget of {limit} MiB, tasks and buffers hold {used} MiB and other heap {outside} MiB{left}{group}"
        )
    }

    /// The part of the tasks' heap that no running task holds.
    fn left_bytes(&self) -> u64 {
        let held_bytes = self.holders().iter().map(|attempt| attempt.usage().bytes).sum();
        self.total.bytes().saturating_sub(held_bytes)
    }

    /// Describes which tasks hold how much memory, if the line of the first waiter has stopped
    /// moving.
    pub(crate) fn standstill(&self, now_ns: u64) -> Option<String> {
        let (lacking_bytes, since_ns) = self.first_wait(now_ns)?;
        let still_ns = now_ns.checked_sub(since_ns).filter(|ns| *ns >= STALL_NS)?;
        let mut parts = vec![
            format!(
                "the line for heap has stood still for {} s, and its first task lacks {} MiB",
                still_ns / 1_000_000_000,
                mib(lacking_bytes)
            ),
            self.describe_load(),
        ];
        let mut held = Vec::from_iter(self.holders().into_iter().filter_map(|attempt| {
            let bytes = attempt.state().reported?.bytes();
            Some((attempt, bytes))
        }));
        held.sort_by_key(|(_, bytes)| Reverse(*bytes));
        for (attempt, bytes) in held.into_iter().take(NAMED_TASKS) {
            parts.push(format!("{} holds {} MiB", name(&attempt), mib(bytes)));
        }
        Some(parts.join("; "))
    }

    /// Logs the standstill that began at `since_ns`, unless a warning was already logged during
    /// this standstill.
    pub(super) fn log_standstill(&self, since_ns: u64, now_ns: u64) {
        if since_ns >= self.logged_ns.load(Relaxed)
            && let Some(report) = self.standstill(now_ns)
        {
            self.logged_ns.store(now_ns, Relaxed);
            tracing::warn!("{report}");
        }
    }
}
