//! Applies logged commands to the table, and collects the answers for callers and the changes for
//! subscribers.

use std::sync::Arc;

use crate::command::{Action, Claim, Command};
use crate::effect::Effect;
use crate::shared::{Change, CommandResult, Engine, Lease, LeasesInFlight, TableState};
use crate::syncer::PendingResponses;
use crate::telemetry::Telemetry;
use crate::time::Timestamp;

#[derive(Debug)]
pub(crate) struct Applier {
    pub(crate) engine: Arc<Engine>,
    pub(crate) telemetry: Option<Telemetry>,
}

impl Applier {
    /// Applies the next commands. `are_here` says whether they were requested in this process. Only
    /// then do new leases get a `LeasesInFlight`, which delivers them, or releases them when it is
    /// dropped.
    pub(crate) fn apply(
        &mut self,
        now: Timestamp,
        actions: Vec<Action>,
        are_here: bool,
        news: &mut PendingResponses,
    ) -> Vec<CommandResult> {
        if let Some(telemetry) = &mut self.telemetry {
            telemetry.show_new(&actions);
        }
        let mut state = self.engine.state();
        let mut answers = Vec::with_capacity(actions.len());
        for (index, action) in (state.applied + 1..).zip(actions) {
            let effects = state.table.apply(index, Command { now, action });
            state.applied = index;
            self.notice(&mut state, index, &effects, news);
            if let Some(telemetry) = &mut self.telemetry {
                telemetry.count(&state.table, &effects);
            }
            let grant = if are_here { self.grant(&state, index, &effects) } else { None };
            answers.push(CommandResult { grant, effects });
        }
        self.engine.memory.weigh(&state.table);
        answers
    }

    /// Collects the leases that log entry `index` has granted, for delivery to their worker; `None`
    /// if it granted none.
    fn grant(&self, state: &TableState, index: u64, effects: &[Effect]) -> Option<LeasesInFlight> {
        if !matches!(effects.first(), Some(Effect::Leased(_))) {
            return None;
        }
        let leases = effects.iter().filter_map(|effect| {
            let Effect::Leased(id) = effect else { return None };
            let (task, steps) = state.table.task_with_steps(*id)?;
            let idempotency_key = state.table.idempotency_key(*id);
            Some(Lease { claim: Claim { task: *id, token: index }, task, steps, idempotency_key })
        });
        Some(LeasesInFlight { leases: leases.collect(), engine: Arc::clone(&self.engine) })
    }

    /// Adds the changes for subscribers to `news`, and also the callers to wake because the task
    /// that they wait for has ended or is gone.
    fn notice(
        &self,
        state: &mut TableState,
        index: u64,
        effects: &[Effect],
        news: &mut PendingResponses,
    ) {
        let has_subscribers = self.engine.changes.receiver_count() > 0;
        if !has_subscribers && state.ends.is_empty() {
            return;
        }
        for id in effects.iter().filter_map(Effect::task) {
            let Some((queue, task_state)) = state.table.state_of(id) else {
                news.ended.extend(state.ends.remove(&id).into_iter().flatten());
                continue;
            };
            if task_state.is_final() {
                news.ended.extend(state.ends.remove(&id).into_iter().flatten());
            }
            if has_subscribers {
                let queue = Arc::clone(queue);
                let at = state.table.now();
                news.changes.push(Change { index, at, task: id, queue, state: task_state });
            }
        }
    }
}
