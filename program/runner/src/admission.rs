//! The one place where a command waits for its start.

use std::time::{Duration, Instant};

use tripod_machine::estimates::Features;
use tripod_machine::rules::Entry;
use tripod_machine::tuning::SHORTAGE_LASTS;

use crate::command::{Output, Spec};
use crate::context::RunnerContext;
use crate::error::CommandError;
use crate::monitor::{AdmissionFacts, MemoryMonitor, Ticket};
use crate::need::CommandNeed;
use crate::sharing::{LedgerPermit, TURN_EVERY};
use crate::threads::ThreadCount;

/// The memory that a command started with, and how long the command waited for it.
#[derive(Debug, Default, Clone, Copy)]
pub struct StartFacts {
    pub reserved_bytes: u64,
    /// The most memory that the command may plausibly need; `None` if its estimate is only a guess.
    pub claim_bytes: Option<u64>,
    /// How long the command was first in line while the run's budget had no room for it.
    pub waited_for_memory: Duration,
    /// How long the command waited because the processors were taken.
    pub waited_for_processors: Duration,
    /// How long the command then waited for memory or resources that others on the machine held.
    pub waited_for_others: Duration,
}

/// All that a command holds when it may start.
pub(crate) struct Admitted {
    /// The command fails without a start if the ledger has refused it.
    pub(crate) permit: Result<LedgerPermit, CommandError>,
    pub(crate) ticket: Ticket,
    pub(crate) features: Features,
    pub(crate) entry: Entry,
    pub(crate) threads: ThreadCount,
    pub(crate) facts: StartFacts,
}

/// Waits until the command may start; `None` if its caller or the gate says that it may not.
/// Dropping the future gives up all that the command has got so far.
///
/// The command waits in turn for:
///
/// 1. the rule, for a job and memory within the run's budget
/// 2. other programs, if they held the memory for which the kernel has killed its last attempt
/// 3. the ledger, for memory and resources of the machine
/// 4. its caller, which may first record the start
/// 5. the gate, for the time between two starts
pub(crate) async fn wait(
    shared: &RunnerContext,
    mut ticket: Ticket,
    spec: &Spec,
    need: &CommandNeed,
    output: &mut impl Output,
) -> Option<Admitted> {
    let AdmissionFacts { request, estimate, threads, waited_for_memory, waited_for_processors } =
        ticket.admission().await;
    let asked = Instant::now();
    if let Some(bytes) = need.awaited_bytes(shared.budget_bytes) {
        wait_for_machine_memory(&shared.monitor, bytes).await;
    }
    let entry = need.entry(spec, &request, estimate.expected_bytes);
    let permit = shared.sharing.enter(&entry).await;
    let facts = StartFacts {
        reserved_bytes: estimate.expected_bytes,
        claim_bytes: request.prior.known().map(|_| estimate.claim_bytes),
        waited_for_memory,
        waited_for_processors,
        waited_for_others: asked.elapsed(),
    };
    (output.may_start().await && shared.gate.enter().await).then(|| {
        ticket.begin();
        Admitted { permit, ticket, features: request.features, entry, threads, facts }
    })
}

/// Waits until other programs leave `bytes` of memory. Gives up after `SHORTAGE_LASTS`, since they
/// then seem to keep their memory for good.
async fn wait_for_machine_memory(monitor: &MemoryMonitor, bytes: u64) {
    let deadline = Instant::now() + SHORTAGE_LASTS;
    while !monitor.machine_has(bytes) && Instant::now() < deadline {
        tokio::time::sleep(TURN_EVERY).await;
    }
}
