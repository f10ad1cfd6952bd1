//! The workers of a run with `--on`: their capacity over time, and the work that each machine has
//! done.

use std::collections::BTreeMap;

use serde::Serialize;
use tripod_fleet::client::{WorkerRecord, WorkerState};
use tripod_fleet::frame::WorkerIdentity;

use super::event::EndedEvent;

#[derive(Debug, Default)]
pub struct Machines {
    pub by_name: BTreeMap<String, Machine>,
    /// The total capacity of the workers from each time on; `None` while the run is on one machine.
    changes: Vec<(u64, Option<MachineCapacity>)>,
    connected: BTreeMap<WorkerIdentity, MachineCapacity>,
}

#[derive(Debug, Default, Clone, Copy)]
pub struct MachineCapacity {
    pub workers: u64,
    pub jobs: u64,
    pub budget_bytes: u64,
}

/// A machine, which stands for all workers that have its name.
#[derive(Debug, Default, Serialize)]
pub struct Machine {
    pub name: String,
    /// How many workers have arrived on this machine.
    pub workers: u64,
    pub lost: u64,
    /// The number of jobs that the machine's last worker offered.
    pub jobs: u64,
    pub memory_budget_bytes: u64,
    pub succeeded: u64,
    pub failed: u64,
    /// The total duration of all attempts on this machine.
    pub busy_ms: u64,
    /// The latest reason why a worker on this machine ended early or never arrived.
    pub problem: Option<String>,
}

impl Machines {
    /// Records that a run begins or is resumed, and so has no workers.
    pub(super) fn reset(&mut self, now_ms: u64) {
        self.connected.clear();
        self.changes.push((now_ms, None));
    }

    fn named(&mut self, name: String) -> &mut Machine {
        self.by_name
            .entry(name)
            .or_insert_with_key(|name| Machine { name: name.clone(), ..Machine::default() })
    }

    pub(super) fn add(&mut self, now_ms: u64, record: WorkerRecord) {
        let WorkerRecord { state, worker, processes, jobs, memory_budget_bytes, reason, .. } =
            record;
        let jobs = jobs.unwrap_or(0) as u64;
        let budget_bytes = memory_budget_bytes.unwrap_or(0);
        let mut now = self.at(u64::MAX).unwrap_or_default();
        if state == WorkerState::Arrived {
            self.connected
                .extend(processes.map(|identity| {
                    (identity, MachineCapacity { workers: 1, jobs, budget_bytes })
                }));
            now = MachineCapacity {
                workers: now.workers + 1,
                jobs: now.jobs + jobs,
                budget_bytes: now.budget_bytes + budget_bytes,
            };
            let machine = self.named(worker);
            (machine.workers, machine.jobs, machine.memory_budget_bytes) =
                (machine.workers + 1, jobs, budget_bytes);
        } else {
            let gone =
                processes.and_then(|identity| self.connected.remove(&identity)).unwrap_or_default();
            now = MachineCapacity {
                workers: now.workers - gone.workers,
                jobs: now.jobs - gone.jobs,
                budget_bytes: now.budget_bytes - gone.budget_bytes,
            };
            if reason.is_some() {
                let machine = self.named(worker);
                (machine.lost, machine.problem) =
                    (machine.lost + u64::from(state == WorkerState::Lost), reason);
            }
        }
        // Date the first record back to the start of the run: the time before it counts as waiting
        // for workers.
        let begun = self.changes.pop_if(|(_, capacity)| capacity.is_none());
        self.changes.push((begun.map_or(now_ms, |(at_ms, _)| at_ms), Some(now)));
    }

    pub(super) fn count(&mut self, ended: &EndedEvent<'_>) {
        let Some(machine) = ended.worker.as_ref().and_then(|name| self.by_name.get_mut(name))
        else {
            return;
        };
        machine.busy_ms += ended.wall_ms;
        machine.succeeded += u64::from(ended.outcome == "succeeded");
        machine.failed += u64::from(ended.outcome != "succeeded" && ended.outcome != "killed");
    }

    pub fn at(&self, ms: u64) -> Option<MachineCapacity> {
        self.changes[..self.changes.partition_point(|(at_ms, _)| *at_ms <= ms)].last()?.1
    }

    /// The capacity at the time when the workers offered the most jobs; `None` if the run did not
    /// use workers since its last start.
    pub(super) fn peak(&self) -> Option<MachineCapacity> {
        self.at(u64::MAX)?;
        self.changes
            .iter()
            .filter_map(|(_, capacity)| *capacity)
            .max_by_key(|capacity| capacity.jobs)
    }
}
