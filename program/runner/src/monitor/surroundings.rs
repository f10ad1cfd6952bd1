//! The memory that a run may use at present. It depends on the run's budget, on the memory that
//! other callers hold, and on the memory that other programs leave.

use tripod_machine::rules::accounts::ForeignCommand;
use tripod_machine::rules::bankers_algorithm::{Bound, Pool, Scope};
use tripod_machine::tuning;
use tripod_os::capacity::{self, MemoryGauge};

use crate::limits::{Cap, RESERVATION_BYTES_MIN, RunnerLimits};

/// The commands of other callers and the state of the machine, as of the last turn in the ledger.
#[derive(Debug, Default)]
pub(crate) struct OtherCallers {
    pub(crate) rivals: Vec<ForeignCommand>,
    /// The budgets that the run shares with other callers.
    pub(crate) pools: Vec<Pool>,
    pub(crate) is_stalled: bool,
}

#[derive(Debug)]
pub(super) struct MachineView {
    pub(super) limits: RunnerLimits,
    pub(super) others: OtherCallers,
    /// `None` until it is settled in which control group the commands run.
    pub(super) memory: Option<MemoryGauge>,
    /// The memory that has to stay available to other programs.
    pub(super) machine_reserve_bytes: u64,
    /// The memory that other programs leave to the commands of all callers, whether the commands
    /// use it or not; `None` if unknown.
    pub(super) capacity_bytes: Option<u64>,
    /// Whether less memory than `machine_reserve_bytes` is available.
    pub(super) is_short: bool,
    /// The free swap space, which the kernel can use to make room instead of killing a process.
    swap_bytes: u64,
    /// Whether a kill by the kernel would end this process and all commands.
    pub(super) dies_whole: bool,
    /// Whether such a kill is so near that no command can be given time to clean up.
    pub(super) is_critical: bool,
    /// The memory of the commands that is in files. It holds back commands, but no command is
    /// killed because of it.
    pub(super) tmpfs_bytes: u64,
    /// The memory of the run's commands, and how much it has lately grown from one measurement to
    /// the next.
    own_bytes: u64,
    stride_bytes: u64,
}

impl MachineView {
    pub(super) fn new(limits: RunnerLimits) -> Self {
        let others = OtherCallers::default();
        Self {
            limits,
            others,
            memory: None,
            machine_reserve_bytes: 0,
            capacity_bytes: None,
            is_short: false,
            swap_bytes: 0,
            dies_whole: false,
            is_critical: false,
            tmpfs_bytes: 0,
            own_bytes: 0,
            stride_bytes: 0,
        }
    }

    /// Reads the available memory from the kernel. `own_bytes` is the memory that the run's
    /// commands use. If the kernel gives no answer in time, other programs are taken to use as much
    /// as before.
    pub(super) fn measure(&mut self, own_bytes: u64) {
        let Some(memory) = &self.memory else { return };
        let rivals = self.others.rivals.iter().map(|rival| rival.command);
        let rival_bytes: u64 =
            rivals.filter(|it| it.scope == Scope::Group).map(|it| it.used_bytes).sum();
        let reading = match self.capacity_bytes {
            Some(_) => memory.available_bytes_without_delay(),
            None => memory.available_bytes(),
        };
        let read_bytes = reading.map(|bytes| bytes + own_bytes + rival_bytes);
        let Some(capacity_bytes) = read_bytes.or(self.capacity_bytes) else { return };
        let available_bytes = capacity_bytes.saturating_sub(own_bytes + rival_bytes);
        self.capacity_bytes = Some(capacity_bytes);
        let grown_bytes =
            own_bytes.saturating_sub(std::mem::replace(&mut self.own_bytes, own_bytes));
        self.stride_bytes = grown_bytes.max(self.stride_bytes / 2);
        self.is_short = available_bytes < self.machine_reserve_bytes;
        self.swap_bytes = if self.is_short { memory.free_swap_bytes() } else { 0 };
        self.is_critical = self.dies_whole
            && available_bytes + self.swap_bytes
                < tuning::container_margin_bytes(capacity_bytes, self.stride_bytes) / 2;
    }

    pub(super) fn budget_bytes(&self) -> u64 {
        match (self.limits.cap, self.capacity_bytes) {
            (Cap::Following { bytes_max }, Some(bytes)) => {
                capacity::default_budget_of(bytes).min(bytes_max).max(RESERVATION_BYTES_MIN)
            }
            _ => self.limits.budget_bytes,
        }
    }

    /// All pools that limit the run's commands. The run's own budget comes first.
    pub(super) fn pools(&self) -> Vec<Pool> {
        let own = Pool {
            bound: Bound::Budget,
            scope: Scope::Run,
            budget_bytes: self.budget_bytes(),
            limit_bytes: self.limits.strict_bytes().unwrap_or(u64::MAX),
        };
        let without_files = |pool: Pool| Pool {
            limit_bytes: pool.limit_bytes.saturating_add(self.tmpfs_bytes),
            ..pool
        };
        // Killing commands that together use less than the floor would not help the machine.
        let limit = |bytes: u64, margin_bytes| {
            (bytes + self.swap_bytes)
                .saturating_sub(margin_bytes)
                .max(self.machine_reserve_bytes + self.tmpfs_bytes)
        };
        let container = self.capacity_bytes.filter(|_| self.dies_whole).map(|bytes| Pool {
            bound: Bound::Container,
            scope: Scope::Group,
            budget_bytes: u64::MAX,
            limit_bytes: limit(bytes, tuning::container_margin_bytes(bytes, self.stride_bytes)),
        });
        let machine = self.capacity_bytes.map(|bytes| Pool {
            bound: Bound::Machine,
            scope: Scope::Group,
            budget_bytes: bytes.saturating_sub(self.machine_reserve_bytes),
            limit_bytes: limit(bytes, tuning::exhausted_bytes(self.machine_reserve_bytes)),
        });
        let shared = self.others.pools.iter().copied().map(without_files);
        [without_files(own)].into_iter().chain(container).chain(shared).chain(machine).collect()
    }
}
