//! The workers that Slurm or Kubernetes start on request: their size, and why a request waits.

use std::num::NonZeroUsize;
use std::time::Duration;

use tripod_text::units::{Elapsed, Size, plural};

use super::EngineOptions;

const WORKERS_DEFAULT: usize = 4;
/// The default memory of a worker for each processor. A worker that is made smaller to find room
/// keeps at least half of this amount.
pub(super) const PROCESSOR_BYTES: u64 = 2 << 30;
/// A command that outgrows the workers gets a worker that is up to this many times as large.
const GROWTH_MAX: u64 = 4;
/// Tripod does not lower its own defaults below these values.
const SMALLEST: WorkerSize =
    WorkerSize { processors: 1, memory_bytes: 256 << 20, lifetime: Some(Duration::from_secs(60)) };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WorkerPool {
    pub(crate) workers: usize,
    /// The size of a worker while nothing is known about the commands.
    pub(crate) usual: WorkerSize,
    /// The most memory that is requested for a worker.
    pub(crate) largest_bytes: u64,
    /// Whether the user has chosen the number of processors. The next two fields say the same for
    /// memory and lifetime. Tripod may lower only the values that the user has not chosen.
    are_processors_given: bool,
    pub(crate) is_memory_given: bool,
    is_lifetime_given: bool,
    /// Whether workers have been made smaller to find room. They then grow only as far as one
    /// command needs.
    pub(crate) is_crowded: bool,
}

/// The size of one worker.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WorkerSize {
    pub(crate) processors: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) lifetime: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Processors,
    Memory,
    Time,
}

/// The state of a request, as its engine reports it. Each text has the engine's own words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestStatus {
    /// The wait ends by itself, or when a person lifts a hold. The text may be empty.
    Waiting(String),
    /// The obstacle may be gone in a moment. If it is not, waiting longer will not help.
    Doubtful(RequestObstacle),
    /// There is no room for so much of the resource. Room may come, but perhaps no place is ever
    /// that large.
    Crowded(String, Resource),
    /// The request can never be granted as it is.
    Refused(RequestObstacle),
    /// The job or pod has ended before a worker ran in it. A new request may succeed.
    Ended(String),
    /// The job or pod is ready. For Kubernetes, the grant has the name of the pod.
    Running(GrantedResources),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestObstacle {
    pub(crate) reason: String,
    /// The resource of which the request has too much, if that is the obstacle.
    pub(crate) excess: Option<Resource>,
}

/// The resources that the engine has granted to a worker. If `processors` or `memory_bytes` is
/// `None`, the worker finds that limit by itself.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct GrantedResources {
    /// The name of the pod, or the ID of the job.
    pub(crate) place: Option<String>,
    pub(crate) processors: Option<usize>,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) lifetime: Option<Duration>,
}

impl WorkerPool {
    /// The user's `options` come first, then the `default`, as far as the `largest` node allows.
    /// The memory of the `default` is for one processor.
    pub(super) fn new(
        options: &EngineOptions,
        default: WorkerSize,
        largest: Option<WorkerSize>,
    ) -> Self {
        let largest = largest.unwrap_or(WorkerSize {
            processors: usize::MAX,
            memory_bytes: u64::MAX,
            lifetime: None,
        });
        let processors = default.processors.min(largest.processors);
        let processors = options.processors.map_or(processors, NonZeroUsize::get);
        let usual_bytes = default.memory_bytes.saturating_mul(processors as u64);
        let usual_bytes = usual_bytes.max(Self::bytes_for(options.command_bytes.unwrap_or(0)));
        let fitted = |bytes: u64| options.memory_bytes.unwrap_or(bytes.min(largest.memory_bytes));
        let lifetime = default.lifetime.map(|time| time.min(largest.lifetime.unwrap_or(time)));
        Self {
            workers: options.workers.map_or(WORKERS_DEFAULT, NonZeroUsize::get),
            usual: WorkerSize {
                processors,
                memory_bytes: fitted(usual_bytes),
                lifetime: options.time.or(lifetime),
            },
            largest_bytes: fitted(usual_bytes.saturating_mul(GROWTH_MAX)),
            are_processors_given: options.processors.is_some(),
            is_memory_given: options.memory_bytes.is_some(),
            is_lifetime_given: options.time.is_some(),
            is_crowded: false,
        }
    }

    /// The memory of a worker whose budget is at least `budget_bytes`.
    pub(crate) fn bytes_for(budget_bytes: u64) -> u64 {
        budget_bytes.saturating_add(budget_bytes / 4).saturating_add(128 << 20)
    }

    /// This pool, with the `excess` resource lowered to half of the amount in the `refused`
    /// request. `None` if the user has chosen that value, or if it cannot be smaller.
    pub(crate) fn lowered(mut self, refused: WorkerSize, excess: Resource) -> Option<Self> {
        let usual = &mut self.usual;
        match excess {
            Resource::Processors
                if !self.are_processors_given && refused.processors > SMALLEST.processors =>
            {
                usual.processors = usual.processors.min(refused.processors / 2);
            }
            Resource::Memory
                if !self.is_memory_given && refused.memory_bytes > SMALLEST.memory_bytes =>
            {
                // If only an enlarged worker was refused, the usual size may still be granted.
                let floor = if refused.memory_bytes > usual.memory_bytes {
                    usual.memory_bytes
                } else {
                    SMALLEST.memory_bytes
                };
                self.largest_bytes = self.largest_bytes.min((refused.memory_bytes / 2).max(floor));
                usual.memory_bytes = usual.memory_bytes.min(self.largest_bytes);
            }
            Resource::Time if !self.is_lifetime_given && refused.lifetime > SMALLEST.lifetime => {
                let half =
                    refused.lifetime.map(|time| Duration::from_secs(time.as_secs() / 120 * 60));
                usual.lifetime = usual.lifetime.min(half.max(SMALLEST.lifetime));
            }
            _ => return None,
        }
        Some(self)
    }

    /// This pool with half as much of a `scarce` resource as a `waiting` worker has, if a command
    /// of `needed_bytes` still fits. The largest worker stays as it is, since room may come.
    pub(crate) fn shrunk(
        self,
        waiting: WorkerSize,
        scarce: Resource,
        needed_bytes: u64,
    ) -> Option<Self> {
        if scarce != Resource::Memory {
            return self.lowered(waiting, scarce);
        }
        let half_bytes = waiting.memory_bytes / 2;
        let is_enough = half_bytes >= Self::bytes_for(needed_bytes).max(PROCESSOR_BYTES / 2);
        let usual =
            WorkerSize { memory_bytes: self.usual.memory_bytes.min(half_bytes), ..self.usual };
        (is_enough && !self.is_memory_given).then_some(Self { usual, is_crowded: true, ..self })
    }

    /// The largest amount of `resource` that is requested for a worker, as text.
    pub(crate) fn amount_of(&self, resource: Resource) -> String {
        WorkerSize { memory_bytes: self.largest_bytes, ..self.usual }.amount_of(resource)
    }
}

impl WorkerSize {
    pub(crate) fn amount_of(&self, resource: Resource) -> String {
        match resource {
            Resource::Processors => plural(self.processors, "processor").to_string(),
            Resource::Memory => Size(self.memory_bytes).to_string(),
            Resource::Time => Elapsed(self.lifetime.unwrap_or_default()).to_string(),
        }
    }
}

impl Resource {
    /// The resource that an engine's message about a limit names.
    pub(super) fn named_in(limit: &str) -> Option<Self> {
        let limit = limit.to_lowercase();
        let names = |words: &[&str]| words.iter().any(|word| limit.contains(word));
        if names(&["qosmin", "minimum"]) {
            None
        } else if names(&["cpu", "billing", "processors"]) {
            Some(Self::Processors)
        } else if names(&["mem"]) {
            Some(Self::Memory)
        } else {
            names(&["maxwall", "timelimit", "time limit is invalid"]).then_some(Self::Time)
        }
    }

    pub(crate) fn option(self) -> &'static str {
        match self {
            Self::Processors => "--worker-cpus",
            Self::Memory => "--worker-mem",
            Self::Time => "--worker-time",
        }
    }
}

impl RequestObstacle {
    pub(super) fn new(reason: String) -> Self {
        Self { reason, excess: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: WorkerSize = WorkerSize {
        processors: 8,
        memory_bytes: PROCESSOR_BYTES,
        lifetime: Some(Duration::from_secs(3600)),
    };

    #[test]
    fn a_default_is_halved_once_for_each_refused_size_and_not_for_ever() {
        for (resource, expected) in [
            (Resource::Processors, "4 processors, 2 processors, 1 processor"),
            (Resource::Time, "30m 00s, 15m 00s, 7m 00s, 3m 00s, 1m 00s"),
        ] {
            let mut pool = WorkerPool::new(&EngineOptions::default(), DEFAULT, None);
            let mut amounts = Vec::new();
            while let Some(lower) = pool.lowered(pool.usual, resource) {
                assert_eq!(
                    lower.lowered(pool.usual, resource),
                    Some(lower),
                    "a second request of that size"
                );
                amounts.push(lower.amount_of(resource));
                pool = lower;
            }
            assert_eq!(amounts.join(", "), expected);
        }
    }

    #[test]
    fn the_refusal_of_an_enlarged_worker_leaves_the_usual_size() {
        let pool = WorkerPool::new(&EngineOptions::default(), DEFAULT, None);
        let lower = pool
            .lowered(WorkerSize { memory_bytes: 20 << 30, ..pool.usual }, Resource::Memory)
            .unwrap();
        assert_eq!([lower.usual.memory_bytes, lower.largest_bytes], [16 << 30; 2]);
    }

    #[test]
    fn a_worker_shrinks_to_find_room_only_while_its_command_fits() {
        let pool = WorkerPool::new(&EngineOptions::default(), DEFAULT, None);
        let shrunk = |memory_bytes, needed_bytes| {
            let pool = pool.shrunk(
                WorkerSize { memory_bytes, ..pool.usual },
                Resource::Memory,
                needed_bytes,
            )?;
            Some([pool.usual.memory_bytes >> 30, pool.largest_bytes >> 30])
        };
        assert_eq!(
            [shrunk(16 << 30, 0), shrunk(16 << 30, 7 << 30), shrunk(1 << 30, 0)],
            [Some([8, 64]), None, None]
        );
    }

    #[test]
    fn a_value_of_the_user_is_never_lowered() {
        let options = EngineOptions {
            processors: NonZeroUsize::new(4),
            memory_bytes: Some(1 << 30),
            time: Some(Duration::from_secs(7200)),
            ..EngineOptions::default()
        };
        let pool = WorkerPool::new(&options, DEFAULT, Some(SMALLEST));
        assert_eq!(
            pool.usual,
            WorkerSize { processors: 4, memory_bytes: 1 << 30, lifetime: options.time }
        );
        for resource in [Resource::Processors, Resource::Memory, Resource::Time] {
            assert_eq!(pool.lowered(pool.usual, resource), None);
        }
    }
}
