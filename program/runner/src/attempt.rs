//! The task that runs a command after the rule for memory has admitted it. The task waits for the
//! machine's ledger, runs the command, and records its peak memory for later estimates.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_machine::tuning::SHORTAGE_LASTS;
use tripod_scheduler::TaskContext;

use crate::command::{self, CommandOutcome, FinishedCommand, Output, RunnerContext, Spec};
use crate::monitor::{AdmissionFacts, MemoryMonitor, Ticket};
use crate::{CommandNeed, SAMPLE_EVERY};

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

pub(crate) struct Attempt {
    pub(crate) environment: Arc<RunnerContext>,
    pub(crate) ticket: Ticket,
    pub(crate) spec: Spec,
    pub(crate) need: CommandNeed,
    /// The memory that the machine should have free before the command starts, because the kernel
    /// killed its last attempt while other programs held the memory. See
    /// [`CommandNeed::awaited_bytes`].
    pub(crate) awaited_bytes: Option<u64>,
}

impl Attempt {
    /// Runs the command once the ledger and the gate allow it. Returns `None` if the gate closes or
    /// the task is cancelled first.
    pub(crate) async fn run<O: Output>(
        self,
        mut output: O,
        on_start: impl FnOnce(StartFacts),
        context: &TaskContext,
    ) -> Option<FinishedCommand<O>> {
        let Self { environment, ticket, mut spec, need, awaited_bytes } = self;
        let AdmissionFacts { request, estimate, threads, waited_for_memory, waited_for_processors } =
            ticket.take_admission();
        let entry = need.entry(&spec, &request, estimate.expected_bytes);
        let asked = Instant::now();
        let turn = async {
            if let Some(bytes) = awaited_bytes {
                wait_for_machine_memory(&environment.monitor, bytes).await;
            }
            environment.sharing.enter(&entry).await
        };
        let admission = tokio::select! {
            biased;
            admission = turn => admission,
            () = environment.gate.until_closed() => return None,
            () = context.cancelled() => return None,
        };
        let waited_for_others = asked.elapsed();
        tokio::select! {
            biased;
            may_start = output.may_start() => may_start.then_some(())?,
            () = environment.gate.until_closed() => return None,
            () = context.cancelled() => return None,
        }
        if !environment.gate.enter().await || context.is_cancelled() {
            return None;
        }
        ticket.begin();
        on_start(StartFacts {
            reserved_bytes: estimate.expected_bytes,
            claim_bytes: request.prior.known().map(|_| estimate.claim_bytes),
            waited_for_memory,
            waited_for_processors,
            waited_for_others,
        });
        let admission = match admission {
            Ok(admission) => admission,
            Err(problem) => {
                return Some(FinishedCommand::without_a_run(
                    output,
                    CommandOutcome::Error(problem),
                ));
            }
        };
        spec.variables.extend(admission.variables());
        let finished = command::run(&environment, spec, entry, threads, output, context).await;
        if let Some(peak) = finished.peak(request.features) {
            environment.monitor.with_peaks(|peaks| peaks.add(peak));
        }
        Some(finished)
    }
}

/// Waits until other programs leave `bytes` of memory. Gives up after `SHORTAGE_LASTS`, since they
/// then seem to keep their memory for good.
async fn wait_for_machine_memory(monitor: &MemoryMonitor, bytes: u64) {
    let deadline = Instant::now() + SHORTAGE_LASTS;
    while !monitor.machine_has(bytes) && Instant::now() < deadline {
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}
