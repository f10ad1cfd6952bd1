//! The submitted commands that have not started: how to wake each, and how long it has waited.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tripod_machine::rules::bankers_algorithm::{Bound, StartObstacle};

#[derive(Debug, Default)]
pub(super) struct StartQueue {
    waiters: BTreeMap<u64, Waiter>,
    /// The first command that waits for memory, and the limit that holds it back.
    pub(super) blocked: Option<(u64, Bound)>,
    /// Why the first waiting command does not start.
    pub(super) first_wait: Option<StartObstacle>,
    /// When the rule was last asked.
    decided: Option<Instant>,
    /// For how long commands have waited because the machine was short of memory.
    pub(super) machine_delay: Duration,
    /// How many of the admitted commands had to wait for memory.
    pub(super) memory_waits: u64,
    /// The commands that may start, and that are yet to be woken.
    pub(super) admitted: Vec<oneshot::Sender<()>>,
}

#[derive(Debug, Default)]
pub(super) struct Waiter {
    admit: Option<oneshot::Sender<()>>,
    /// When the command was first next in line and within the limit on jobs, but had no room in the
    /// run's budget.
    pub(super) lacks_memory_since: Option<Instant>,
    /// When the command was first within the limit on jobs, but the processors were taken.
    pub(super) lacks_processors_since: Option<Instant>,
}

impl StartQueue {
    pub(super) fn add(&mut self, number: u64, admit: oneshot::Sender<()>) {
        self.waiters.insert(number, Waiter { admit: Some(admit), ..Waiter::default() });
    }

    pub(super) fn has(&self, number: u64) -> bool {
        self.waiters.contains_key(&number)
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Waiter> {
        self.waiters.remove(&number)
    }

    /// Applies the rule's decisions in `starts`: adds the commands that may start to `admitted`,
    /// and records which command waits for memory, and for how long.
    pub(super) fn update(&mut self, starts: &[(u64, Result<(), StartObstacle>)], now: Instant) {
        let earlier = self.decided.replace(now).unwrap_or(now);
        if let Some((_, Bound::Machine)) = self.blocked.take() {
            self.machine_delay += now.saturating_duration_since(earlier);
        }
        self.first_wait = starts.iter().find_map(|(_, start)| start.err());
        for &(number, start) in starts {
            match start {
                Ok(()) => {
                    let Some(waiter) = self.waiters.get_mut(&number) else { continue };
                    self.memory_waits += u64::from(waiter.lacks_memory_since.is_some());
                    self.admitted.extend(waiter.admit.take());
                }
                Err(StartObstacle::Jobs) => {}
                Err(StartObstacle::Processors) => {
                    let note = |it: &mut Waiter| _ = it.lacks_processors_since.get_or_insert(now);
                    self.waiters.entry(number).and_modify(note);
                }
                Err(StartObstacle::Memory(bound)) => {
                    _ = self.blocked.get_or_insert((number, bound))
                }
            }
        }
        if let Some((number, Bound::Budget)) = self.blocked
            && let Some(waiter) = self.waiters.get_mut(&number)
        {
            waiter.lacks_memory_since.get_or_insert(now);
        }
    }
}
