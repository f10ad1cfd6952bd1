//! All tasks of a directory: the state machine that the log records.
//!
//! [`Table::apply`] takes a command and returns its effects. It uses no clock, files or random
//! numbers, and iterates only in the order of numbers and names. So the same commands produce the
//! same table on every machine. Other modules decide where commands come from and when responses
//! are sent.

mod activity;
mod calls;
mod enqueue;
mod expiry;
mod failures;
mod family;
mod finish;
mod forgotten;
mod functions;
mod headline;
mod history;
mod hooks;
mod image;
mod kind_index;
mod last_runs;
mod lease;
mod lease_times;
mod level_8;
mod manage;
mod needle;
mod needs;
mod notice;
mod pattern;
mod policies;
mod query;
mod queue;
mod rate_limiter;
mod ready_queue;
mod record;
mod retention_list;
mod search;
mod set_back;
mod steps;
mod summary;
mod tasks;
#[cfg(test)]
mod tests;
mod timeouts;
mod trouble;
mod turns;
mod usage;
mod watch;
mod weight;
mod why;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use activity::{EndedLease, LeaseOutcome};
pub use failures::FailedAttempt;
pub(crate) use failures::shortened;
pub use headline::headline;
pub(crate) use history::SuccessfulStart;
pub use history::{History, Start, StartOutcome};
pub use hooks::HOOK_LABEL;
pub(crate) use last_runs::LastRuns;
pub(crate) use query::next_time;
pub use query::{Filter, Page, QueueInfo, ScheduleInfo};
pub use search::Search;
pub(crate) use summary::Summarizer;
pub use summary::{ErrorCount, Summary};
pub(crate) use trouble::Survey;
pub use trouble::Trouble;
pub(crate) use weight::{TASK_BYTES, TEXT_BYTES};
pub use why::{Obstacle, Reason};

use crate::command::{Action, Command, LeaseFilter, QueueSettings, Remarked, Schedule};
use crate::effect::{Effect, Refusal};
use crate::remark::Remarks;
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;
use calls::Calls;
use forgotten::Forgotten;
use history::WorkerName;
use level_8::Level8;
use needs::NeedIndex;
use queue::Queue;
use record::Task;
use retention_list::Needs;
use tasks::Tasks;

/// The queue that always exists.
pub(crate) const DEFAULT_QUEUE: &str = "default";

/// The maximum number of queues. A request to create another is refused.
pub(crate) const QUEUES_MAX: usize = 10_000;

/// The maximum number of tasks that one command expires or removes, so that the command stays
/// short. The remaining tasks are left to later commands.
const TICK_TASKS_MAX: usize = 1_000;

/// The durable tasks of a directory: a state machine whose only inputs are [`Command`]s.
#[derive(Debug)]
pub struct Table {
    now: Timestamp,
    /// The ID of the newest task.
    last_id: u64,
    tasks: Tasks,
    /// The queues. A task refers to its queue by an index into this list.
    queues: Vec<Queue>,
    names: BTreeMap<Arc<str>, u32>,
    /// The indices of the queues that send notices of dead or late tasks.
    watched: Vec<usize>,
    /// The leased tasks, ordered by the end of their leases.
    leases: BTreeSet<(Timestamp, TaskId)>,
    /// Ended tasks that are kept only for their unique key, ordered by the time at which the key
    /// expires.
    stubs: BTreeSet<(Timestamp, TaskId)>,
    /// The tasks without a lease that are cancelled unless they start in time, ordered by that
    /// time.
    expiries: BTreeSet<(Timestamp, TaskId)>,
    /// Whether an entry of level 7 has been applied. The rules of that level hold from then on.
    has_level_7: bool,
    /// Present once the table has the rules of level 8.
    level_8: Option<Level8>,
    /// When ended tasks were last removed for lack of memory or disk space. Not part of the state.
    shed_at: Option<Timestamp>,
    calls: Calls,
    /// It is kept only while there are `calls`.
    forgotten: Forgotten,
    /// The remarks of the current command, if it has the rules of level 6. Not part of the state.
    remarks: Option<Remarks>,
    need_index: NeedIndex,
    /// Whether the current command keeps tasks that others need; see `Action::level`. Not part of
    /// the state.
    needs: Needs,
    /// The earliest time at which the retention of an ended task may run out. Tasks that others
    /// need are not considered.
    prune_at: Timestamp,
    schedules: BTreeMap<Arc<str>, Schedule>,
    paused_schedules: BTreeSet<Arc<str>>,
    /// Blocked tasks to cancel, each with the dependency that will never succeed. Empty between
    /// commands.
    to_cancel: VecDeque<(TaskId, TaskId)>,
    /// The tasks that the last command has both ended and removed, each with its queue and whether
    /// an attempt has ended with it. For the metrics; not part of the state.
    unkept: BTreeMap<TaskId, (u32, bool)>,
    /// The leases that the last command has ended. For the metrics; not part of the state.
    ended_leases: Vec<EndedLease>,
    /// For each leased task, the time from the start of its lease to its last report of new
    /// progress. Used to detect hung tasks; not part of the state.
    progressed_after: BTreeMap<TaskId, Duration>,
    /// Interned kinds of tasks, so that each text is in memory once. Not part of the state.
    kinds: BTreeSet<Arc<str>>,
    kinds_max: usize,
    /// The same for the names of workers.
    workers: BTreeSet<WorkerName>,
    workers_max: usize,
    /// An empty text, shared to avoid allocations. `no_bytes` is the same for empty payloads and
    /// results.
    no_text: Arc<str>,
    no_bytes: Arc<[u8]>,
}

impl Default for Table {
    fn default() -> Self {
        let mut table = Self::empty();
        table.add_queue(DEFAULT_QUEUE.into(), QueueSettings::initial());
        table
    }
}

impl Table {
    fn empty() -> Self {
        Self {
            now: Timestamp::default(),
            last_id: 0,
            tasks: Tasks::default(),
            queues: Vec::new(),
            names: BTreeMap::new(),
            watched: Vec::new(),
            leases: BTreeSet::new(),
            stubs: BTreeSet::new(),
            expiries: BTreeSet::new(),
            has_level_7: false,
            level_8: None,
            shed_at: None,
            calls: Calls::default(),
            forgotten: Forgotten::default(),
            remarks: None,
            need_index: NeedIndex::default(),
            needs: Needs::Kept,
            prune_at: Timestamp::MAX,
            schedules: BTreeMap::new(),
            paused_schedules: BTreeSet::new(),
            to_cancel: VecDeque::new(),
            unkept: BTreeMap::new(),
            ended_leases: Vec::new(),
            progressed_after: BTreeMap::new(),
            kinds: BTreeSet::new(),
            kinds_max: 1024,
            workers: BTreeSet::new(),
            workers_max: 0,
            no_text: "".into(),
            no_bytes: [].into(),
        }
    }

    /// Applies entry `index` of the log.
    ///
    /// Only [`Action::ClockSetBack`] moves the time back. Any other command with an earlier time
    /// than the previous one counts as simultaneous.
    pub(crate) fn apply(&mut self, index: u64, command: Command) -> Vec<Effect> {
        self.now = self.now.max(command.now);
        self.unkept.clear();
        self.ended_leases.clear();
        // Once there are children, even a command of level 1 keeps needed tasks. A member may still
        // propose at level 1 just after another member has added children.
        let is_old = command.action.level() == 1 && !self.need_index.has_children();
        self.needs = if is_old { Needs::Ignored } else { Needs::Kept };
        let effects = self.carry_out(index, command.action);
        self.tasks.weigh(&self.need_index);
        effects
    }

    fn carry_out(&mut self, index: u64, action: Action) -> Vec<Effect> {
        match action {
            Action::Enqueue { tasks } => self.enqueue(tasks),
            Action::Lease { queues, worker, tasks_max, duration_ms } => self.lease(
                index,
                &LeaseFilter { queues, kinds: None },
                &worker,
                tasks_max,
                duration_ms,
            ),
            Action::LeaseKinds { queues, kinds, worker, tasks_max, duration_ms } => {
                let wanted = LeaseFilter { queues, kinds: Some(kinds) };
                self.lease(index, &wanted, &worker, tasks_max, duration_ms)
            }
            Action::Save { held, results, then } => self.save(held, results, *then),
            Action::Heartbeat { held, duration_ms } => self.heartbeat(held, duration_ms),
            Action::Complete { held } => self.complete(held),
            Action::Fail { held, error, retry } => self.fail(held, error, retry),
            Action::Release { held } => self.release(&held),
            Action::Decline { held } => self.decline(&held),
            Action::Cancel { tasks } => self.each(&tasks, Self::cancel),
            Action::Retry { tasks } => self.each(&tasks, Self::retry),
            Action::Reschedule { tasks, run_at } => {
                self.each(&tasks, |table, id, _| table.reschedule(id, run_at))
            }
            Action::Prune { tasks } => {
                self.each(&tasks, |table, id, more| table.prune(id, &tasks, more))
            }
            Action::Configure { queue, settings } => answer(self.configure(queue, *settings)),
            Action::Pause { queue, paused } => {
                answer(self.queue_mut(&queue).map(|queue| queue.paused = paused))
            }
            Action::Close { queue, closed } => {
                answer(self.queue_mut(&queue).map(|queue| queue.closed = closed))
            }
            Action::Tick {} => self.tick(),
            Action::Resumed { after_ms } => {
                self.move_leases(|started_at, until| (started_at, until.plus_ms(after_ms)));
                self.stop_timeouts(self.now.minus_ms(after_ms));
                vec![Effect::Set]
            }
            Action::RemoveQueue { queue } => answer(self.remove_queue(&queue)),
            Action::EndLeases {} => {
                let mut effects = Vec::new();
                self.expire_leases(&mut effects);
                self.expire_tasks(&mut effects);
                effects
            }
            Action::ClockSet { forward_ms } => {
                // Move the start of each lease as well as its end, so that an attempt has the same
                // time left until its timeout.
                self.move_leases(|started_at, until| {
                    (started_at.plus_ms(forward_ms), until.plus_ms(forward_ms))
                });
                self.stop_timeouts(self.now);
                for turns in self.queues.iter_mut().filter_map(|queue| queue.turns.as_mut()) {
                    turns.usage.shift(|at| at.plus_ms(forward_ms));
                }
                vec![Effect::Set]
            }
            Action::ClockSetBack { by_ms } => self.set_back(by_ms, None),
            Action::ClockCorrected { by_ms, jumped_at, jump_ms } => {
                self.set_back(by_ms, Some((jumped_at, jump_ms)))
            }
            Action::Schedule { name, schedule } => answer(self.schedule(name, *schedule)),
            Action::Unschedule { name } => answer(self.unschedule(name)),
            Action::PauseSchedule { name, paused } => answer(self.pause_schedule(name, paused)),
            Action::Abandon { worker } => self.abandon(&worker),
            Action::Fire { name, at, next } => self.fire(&name, at, next),
            Action::Shed { tasks } => self.shed(&tasks),
            Action::SetPolicy { queue, policy } => answer(self.set_policy(&queue, *policy)),
            Action::Notify { queue, topic, count, payload } => {
                Vec::from_iter(self.notify(queue, topic, count, &payload))
            }
            Action::Declare { declarations } => answer(self.declare(declarations)),
            Action::Remarked { remarked } => {
                let Remarked { action, remarks } = *remarked;
                self.remarks = Some(remarks);
                let effects = self.carry_out(index, action);
                self.remarks = None;
                effects
            }
            Action::Raising { raised } => {
                self.has_level_7 = true;
                self.carry_out(index, raised.0)
            }
            Action::Upgrade { seed } => {
                self.upgrade(seed);
                vec![Effect::Set]
            }
            Action::Lowered(action) => self.carry_out(index, *action),
        }
    }

    /// Applies an action to each of `tasks`; returns their results, followed by further changes.
    fn each(
        &mut self,
        tasks: &[TaskId],
        mut act: impl FnMut(&mut Self, TaskId, &mut Vec<Effect>) -> Result<TaskState, Refusal>,
    ) -> Vec<Effect> {
        let mut consequences = Vec::new();
        let mut effects: Vec<_> = tasks
            .iter()
            .map(|id| match act(self, *id, &mut consequences) {
                Ok(state) => Effect::Done(*id, state),
                Err(refusal) => Effect::Refused(refusal),
            })
            .collect();
        effects.append(&mut consequences);
        effects
    }

    fn add_queue(&mut self, name: Arc<str>, settings: QueueSettings) {
        let place = u32::try_from(self.queues.len()).expect("there are few queues");
        self.names.insert(Arc::clone(&name), place);
        self.queues.push(Queue::new(name, settings));
    }

    fn queue_id(&self, name: &Arc<str>) -> Result<u32, Refusal> {
        let place = self.names.get(name).copied();
        place.ok_or_else(|| Refusal::UnknownQueue { queue: Arc::clone(name) })
    }

    fn queue_mut(&mut self, name: &Arc<str>) -> Result<&mut Queue, Refusal> {
        let place = self.queue_id(name)?;
        Ok(&mut self.queues[place as usize])
    }

    /// Changes the state of a task, and updates the counts.
    fn set_state(queue: &mut Queue, task: &mut Task, state: TaskState) {
        queue.subtract(task.state);
        queue.add(state);
        task.state = state;
    }

    /// The task and its queue.
    fn task_mut(&mut self, id: TaskId) -> Result<(&mut Task, &mut Queue), Refusal> {
        let task = self.tasks.get_mut(id).ok_or(Refusal::UnknownTask { task: id })?;
        let queue = &mut self.queues[task.queue as usize];
        Ok((task, queue))
    }
}

fn answer(result: Result<(), Refusal>) -> Vec<Effect> {
    vec![result.map_or_else(Effect::Refused, |()| Effect::Set)]
}
