//! How many commands may run at once, and in how much memory.

use std::num::NonZeroUsize;

use tripod_machine::allocation::{self, Allocation};
use tripod_machine::rules::bankers_algorithm::{JobsRule, Processors};
use tripod_machine::{ledger, tuning};
use tripod_os::capacity;

/// The smallest reservation: less than any process needs.
pub const RESERVATION_BYTES_MIN: u64 = 1 << 20;
/// Less memory than this counts as small. A warm command does not ask the ledger for a small
/// amount, neither at its start nor for a task. A small warm command is not ended to make room for
/// other callers.
pub const SMALL_BYTES: u64 = 64 << 20;

/// Limits of the number and the memory of commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunnerLimits {
    /// The most commands that run at once.
    pub jobs: NonZeroUsize,
    pub processors: Processors,
    /// The budget at the start.
    pub budget_bytes: u64,
    pub cap: Cap,
}

/// How firm the budget of a run is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cap {
    /// The user or Slurm has set the budget. A command is killed if pausing commands is not enough
    /// to stay within the budget.
    Strict,
    /// The user has set the budget, for commands that were not written to run twice. The oldest
    /// command may exceed the budget.
    Soft,
    /// The budget follows the available memory, up to `bytes_max`. The oldest command may exceed
    /// the budget.
    Following { bytes_max: u64 },
}

impl RunnerLimits {
    pub fn strict(jobs: NonZeroUsize, budget_bytes: u64) -> Self {
        let processors =
            Processors { count: allocation::processors().get() as u32, rule: JobsRule::Fixed };
        Self { jobs, processors, budget_bytes, cap: Cap::Strict }
    }

    /// The limits without `--mem`: the machine's budget, or the budget of Slurm's allocation. The
    /// available memory alone would be too low while other members of the ledger run. `None` if the
    /// available memory is unknown.
    pub fn of_machine(jobs: NonZeroUsize, settings: &ledger::Settings) -> Option<Self> {
        let viewer = ledger::Viewer::new(settings.clone());
        let own_bytes = capacity::default_budget_of(viewer.memory().available_bytes()?);
        let shared_bytes = || viewer.current_budget_bytes().ok();
        let budget_bytes = settings.is_enabled.then(shared_bytes).flatten().unwrap_or(own_bytes);
        let cap = match settings.budget_bytes.filter(|_| settings.is_enabled) {
            Some(given_bytes) if given_bytes == budget_bytes => Cap::Strict,
            given_bytes => Cap::Following { bytes_max: given_bytes.unwrap_or(u64::MAX) },
        };
        Some(match Allocation::own().budget_bytes() {
            // Slurm may kill the whole job for one command that exceeds the allocation, however
            // much the machine has free.
            Some(allotted_bytes) if allotted_bytes <= budget_bytes => {
                Self::strict(jobs, allotted_bytes)
            }
            allotted_bytes => {
                Self { cap, ..Self::strict(jobs, budget_bytes) }.at_most(allotted_bytes)
            }
        })
    }

    /// The limits for `--jobs` and `--mem`, with their defaults; `None` if the budget is unknown or
    /// too small.
    pub fn of_options(
        jobs: Option<NonZeroUsize>,
        given_bytes: Option<u64>,
        ledger: &ledger::Settings,
    ) -> Option<Self> {
        let jobs = jobs.unwrap_or_else(capacity::processors);
        let given = given_bytes.map(|bytes| Self::strict(jobs, bytes));
        given
            .or_else(|| Self::of_machine(jobs, ledger))
            .filter(|it| it.budget_bytes >= RESERVATION_BYTES_MIN)
    }

    /// These limits, with fewer jobs while the threads of the commands fill the processors.
    pub fn uncrowded(mut self) -> Self {
        self.processors.rule = JobsRule::Uncrowded;
        self
    }

    /// Turns limits with one job for each processor into those of `-j auto`.
    pub fn with_auto_jobs(mut self) -> Self {
        self.processors = Processors { count: self.jobs.get() as u32, rule: JobsRule::Auto };
        let jobs_max = tuning::auto_jobs_max(self.jobs.get());
        Self { jobs: NonZeroUsize::new(jobs_max).unwrap_or(self.jobs), ..self }
    }

    /// How many commands run at once if each keeps one thread busy.
    pub fn usual_jobs(&self) -> NonZeroUsize {
        let count = NonZeroUsize::new(self.processors.count as usize);
        count.filter(|_| self.processors.is_auto()).unwrap_or(self.jobs)
    }

    /// These limits, with a budget that never rises above `bytes`.
    pub fn at_most(mut self, bytes: Option<u64>) -> Self {
        let bytes = bytes.unwrap_or(u64::MAX);
        self.budget_bytes = self.budget_bytes.min(bytes);
        if let Cap::Following { bytes_max } = &mut self.cap {
            *bytes_max = bytes.min(*bytes_max);
        }
        self
    }

    /// Turns a strict cap into a soft one, for commands that were not written to run twice.
    pub fn softened(self) -> Self {
        if self.cap == Cap::Strict { Self { cap: Cap::Soft, ..self } } else { self }
    }

    /// The budget if the cap is strict. A command is killed beyond it, however much memory the
    /// machine has free.
    pub fn strict_bytes(&self) -> Option<u64> {
        (self.cap == Cap::Strict).then_some(self.budget_bytes)
    }

    /// Whether only one command runs at a time, so that commands keep their order.
    pub fn is_one_by_one(&self) -> bool {
        self.jobs == NonZeroUsize::MIN
    }
}
