//! Commands to the table, which are the entries of the log.
//!
//! An entry is a [`Command`] in the encoding of [`codec`](crate::codec). A new version may add
//! actions; any other change needs a new version of the segments. A version that does not know an
//! action refuses the directory, and names the entry.

use std::sync::Arc;
use std::time::Duration;

use crate::codec::{Decode, DecodeError, Encode, Variants, record, variants};
use crate::function::Declaration;
use crate::policy::{Policy, Topic};
use crate::remark::Remarks;
use crate::step::{AfterSave, Results};
use crate::task::{NewTask, TaskId, whole_ms};
use crate::time::Timestamp;

/// A log entry: an action and its time.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Command {
    pub(crate) now: Timestamp,
    pub(crate) action: Action,
}

record!(Command { now, action });

/// A task with the token that proves its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The task.
    pub task: TaskId,
    /// The token of the lease. It is larger than the tokens of all earlier leases. Tasks that were
    /// leased by one request share a token.
    pub token: u64,
}

record!(Claim { task, token });

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// Adds all tasks, or none if one is refused.
    Enqueue {
        tasks: Vec<NewTask>,
    },
    /// Leases the first due tasks of `queues` to a worker.
    Lease {
        queues: Vec<Arc<str>>,
        /// The worker's name and the owner, joined by [`holder`](crate::holder).
        worker: Arc<str>,
        tasks_max: u32,
        duration_ms: u64,
    },
    Heartbeat {
        held: Vec<(Claim, Option<Arc<[u8]>>)>,
        duration_ms: u64,
    },
    Complete {
        held: Vec<(Claim, Arc<[u8]>)>,
    },
    Fail {
        held: Claim,
        error: Arc<str>,
        retry: AfterFailure,
    },
    /// Returns tasks to their queue without using up an attempt.
    Release {
        held: Vec<Claim>,
    },
    /// Releases tasks that have not begun, and undoes what their start was charged: the rate
    /// limits, and the time counted against their keys.
    Decline {
        held: Vec<Claim>,
    },
    Cancel {
        tasks: Vec<TaskId>,
    },
    /// Requeues dead and cancelled tasks with a fresh set of attempts.
    Retry {
        tasks: Vec<TaskId>,
    },
    Reschedule {
        tasks: Vec<TaskId>,
        run_at: Timestamp,
    },
    /// Removes ended tasks before their retention ends.
    Prune {
        tasks: Vec<TaskId>,
    },
    /// Changes the settings of a queue, and creates it if necessary.
    Configure {
        queue: Arc<str>,
        settings: Box<QueueSettings>,
    },
    Pause {
        queue: Arc<str>,
        paused: bool,
    },
    Close {
        queue: Arc<str>,
        closed: bool,
    },
    /// Ends expired leases, and removes tasks whose retention is over.
    Tick {},
    /// Moves all leases forward by a time that must not count against them: the clock was set
    /// forward, the disk was full, the queue was closed, or a cluster had no working leader.
    ClockSet {
        forward_ms: u64,
    },
    Schedule {
        name: Arc<str>,
        schedule: Box<Schedule>,
    },
    Unschedule {
        name: Arc<str>,
    },
    /// Ends the attempts of a worker that no longer exists.
    Abandon {
        worker: Arc<str>,
    },
    /// The clock was ahead by this amount. The table's time goes back, and the remaining time of
    /// leases does not change.
    ClockSetBack {
        by_ms: u64,
    },
    /// Ends expired leases, but removes no task for its age. Also logged just to record the time,
    /// or to test whether a full disk has room again.
    EndLeases {},
    /// Moves only the ends of leases. Stored logs have it where the queue was closed.
    Resumed {
        after_ms: u64,
    },
    /// Removes a queue that has no tasks.
    RemoveQueue {
        queue: Arc<str>,
    },
    /// Adds the task of a schedule that is due.
    Fire {
        name: Arc<str>,
        at: Timestamp,
        next: Timestamp,
    },
    /// Removes tasks that succeeded or were cancelled, because memory or disk space is short or the
    /// retention was lowered. The command lists only tasks that no other task needs.
    Shed {
        tasks: Vec<TaskId>,
    },
    PauseSchedule {
        name: Arc<str>,
        paused: bool,
    },
    /// Saves steps, and then renews or ends the attempt.
    Save {
        held: Claim,
        results: Results,
        then: Box<AfterSave>,
    },
    /// As [`Lease`](Self::Lease), but only tasks of these kinds.
    LeaseKinds {
        queues: Vec<Arc<str>>,
        kinds: Vec<Arc<str>>,
        worker: Arc<str>,
        tasks_max: u32,
        duration_ms: u64,
    },
    SetPolicy {
        queue: Arc<str>,
        policy: Box<Policy>,
    },
    /// Adds a notice: a task that reports `count` dead or late tasks of `queue`.
    Notify {
        queue: Arc<str>,
        topic: Topic,
        count: u64,
        payload: Arc<[u8]>,
    },
    /// An action that is applied by the rules of level 6.
    Remarked {
        remarked: Box<Remarked>,
    },
    /// Offers the options and schedules of functions. Each replaces the function's present ones if
    /// it is newer.
    Declare {
        declarations: Vec<Declaration>,
    },
    /// As [`ClockSetBack`](Self::ClockSetBack), but the tasks that are known to wait for a delay
    /// keep the rest of that delay. The clock has last jumped forward at `jumped_at`, by `jump_ms`.
    ClockCorrected {
        by_ms: u64,
        jumped_at: Timestamp,
        jump_ms: u64,
    },
    /// An action that switches the table to the rules of level 7 for good, and is then applied.
    Raising {
        raised: Box<Raised>,
    },
    /// Switches the table to the rules of level 8 for good. `seed` is a random number.
    Upgrade {
        seed: u64,
    },
    /// An action of level 2 that is applied by the rules of level 1. Only [`Action::lowered`] makes
    /// one.
    Lowered(Box<Action>),
}

/// An action of an earlier level, with what level 6 adds to it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Remarked {
    pub(crate) action: Action,
    pub(crate) remarks: Remarks,
}

impl Encode for Remarked {
    fn encode(&self, out: &mut Vec<u8>) {
        self.action.encode(out);
        self.remarks.encode(out);
    }
}

impl Decode for Remarked {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        // Endless nesting would overflow the stack.
        if matches!(input, [REMARKED | RAISING, ..] | [LEVEL_2, REMARKED | RAISING, ..]) {
            return Err(DecodeError::Invalid("Action"));
        }
        Ok(Self { action: Decode::decode(input)?, remarks: Decode::decode(input)? })
    }
}

/// The action of an earlier level inside of [`Action::Raising`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Raised(pub(crate) Action);

impl Encode for Raised {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Raised {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        // Endless nesting would overflow the stack.
        if matches!(input, [RAISING, ..] | [LEVEL_2, RAISING, ..]) {
            return Err(DecodeError::Invalid("Action"));
        }
        Decode::decode(input).map(Self)
    }
}

/// The tasks that a worker can take.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaseFilter {
    pub(crate) queues: Vec<Arc<str>>,
    /// `None` for all kinds.
    pub(crate) kinds: Option<Vec<Arc<str>>>,
}

/// The byte before the number of an action of level 2. No action has this number.
const LEVEL_2: u8 = 25;
/// The number of [`Action::Remarked`].
const REMARKED: u8 = 31;
/// The number of [`Action::Raising`].
const RAISING: u8 = 34;

impl Action {
    /// The level that a table must support to apply this action. A *level* is a version of the
    /// rules by which a table applies commands.
    ///
    /// A log must always give the same table, so the rules of a level never change. Level 2 keeps
    /// the tasks that others need, and does not retry a task whose dependency is lost. It concerns
    /// all actions that can end a task, since each end applies the retention. Level 3 has steps,
    /// children and leases by kind. It changes nothing for tasks without steps or a parent. Level 4
    /// has fair queues and notices of dead and late tasks, and changes nothing while no queue has a
    /// policy. Level 5 can decline a lease. Level 6 records every start, and has functions,
    /// tentative leases, expiry and exact delays. Level 7 gives a timed-out attempt time to stop,
    /// holds a rate in every period, and has numbered calls and hooks. Once an entry has level 7,
    /// its rules apply to all later entries. The same holds for level 8, which gives each task a
    /// key of its own, lets a schedule skip times, hides variables from hooks, and stops timeouts
    /// after an outage until the worker is back.
    pub(crate) fn level(&self) -> u8 {
        match self {
            Self::Upgrade { .. } => 8,
            Self::Raising { .. } => 7,
            _ if self.new_tasks().any(NewTask::is_extended) => 6,
            Self::Remarked { .. } | Self::Declare { .. } | Self::ClockCorrected { .. } => 6,
            Self::Complete { .. }
            | Self::Fail { .. }
            | Self::Release { .. }
            | Self::Cancel { .. }
            | Self::Retry { .. }
            | Self::Prune { .. }
            | Self::Tick {}
            | Self::EndLeases {}
            | Self::Abandon { .. } => 2,
            Self::Save { .. } | Self::LeaseKinds { .. } => 3,
            Self::SetPolicy { .. } | Self::Notify { .. } => 4,
            Self::Decline { .. } => 5,
            _ => 1,
        }
    }

    /// The tasks that this action adds, now or by a schedule.
    fn new_tasks(&self) -> impl Iterator<Item = &NewTask> {
        let (tasks, groups) = match self {
            Self::Enqueue { tasks } => (&tasks[..], &[][..]),
            Self::Schedule { schedule, .. } => (std::slice::from_ref(&schedule.task), &[][..]),
            Self::Save { then, .. } => (&[][..], then.children()),
            Self::Remarked { remarked } => match &remarked.action {
                Self::Enqueue { tasks } => (&tasks[..], &[][..]),
                _ => (&[][..], &[][..]),
            },
            _ => (&[][..], &[][..]),
        };
        tasks.iter().chain(groups.iter().flat_map(|(_, tasks)| tasks))
    }

    pub(crate) fn remarked(self, remarks: Remarks) -> Self {
        Self::Remarked { remarked: Box::new(Remarked { action: self, remarks }) }
    }

    pub(crate) fn raising(self) -> Self {
        Self::Raising { raised: Box::new(Raised(self)) }
    }

    /// The same request as a stored log of level 1 has it. Actions above level 2 have no such form,
    /// and are returned unchanged.
    pub(crate) fn lowered(self) -> Self {
        if self.level() == 2 { Self::Lowered(Box::new(self)) } else { self }
    }

    /// The queues and kinds that this action asks for, if it is a request for leases.
    pub(crate) fn wanted(&self) -> Option<LeaseFilter> {
        let (queues, kinds) = match self {
            Self::Lease { queues, .. } => (queues, None),
            Self::LeaseKinds { queues, kinds, .. } => (queues, Some(kinds)),
            Self::Remarked { remarked } => return remarked.action.wanted(),
            Self::Raising { raised } => return raised.0.wanted(),
            _ => return None,
        };
        Some(LeaseFilter { queues: queues.clone(), kinds: kinds.cloned() })
    }

    /// The number of tasks that this action asks to lease; 0 for other actions.
    pub(crate) fn tasks_max(&self) -> usize {
        match self {
            Self::Lease { tasks_max, .. } | Self::LeaseKinds { tasks_max, .. } => {
                *tasks_max as usize
            }
            Self::Remarked { remarked } => remarked.action.tasks_max(),
            Self::Raising { raised } => raised.0.tasks_max(),
            _ => 0,
        }
    }
}

impl Encode for Action {
    fn encode(&self, out: &mut Vec<u8>) {
        if self.level() == 2 {
            out.push(LEVEL_2);
        }
        self.encode_variant(out);
    }
}

impl Decode for Action {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let Some(rest) = input.strip_prefix(&[LEVEL_2]) else {
            return Self::decode_variant(input).map(Self::lowered);
        };
        *input = rest;
        let action = Some(Self::decode_variant(input)?).filter(|action| action.level() == 2);
        action.ok_or(DecodeError::Invalid("Action"))
    }
}

variants!(only Action {
    0 => Enqueue { tasks },
    1 => Lease { queues, worker, tasks_max, duration_ms },
    2 => Heartbeat { held, duration_ms },
    3 => Complete { held },
    4 => Fail { held, error, retry },
    5 => Release { held },
    6 => Cancel { tasks },
    7 => Retry { tasks },
    8 => Reschedule { tasks, run_at },
    9 => Prune { tasks },
    10 => Configure { queue, settings },
    11 => Pause { queue, paused },
    12 => Close { queue, closed },
    13 => Tick {},
    14 => ClockSet { forward_ms },
    15 => Schedule { name, schedule },
    16 => Unschedule { name },
    17 => Fire { name, at, next },
    18 => Abandon { worker },
    19 => ClockSetBack { by_ms },
    20 => EndLeases {},
    21 => Resumed { after_ms },
    22 => RemoveQueue { queue },
    23 => Shed { tasks },
    24 => PauseSchedule { name, paused },
    26 => Save { held, results, then },
    27 => LeaseKinds { queues, kinds, worker, tasks_max, duration_ms },
    28 => SetPolicy { queue, policy },
    29 => Notify { queue, topic, count, payload },
    30 => Decline { held },
    31 => Remarked { remarked },
    32 => Declare { declarations },
    33 => ClockCorrected { by_ms, jumped_at, jump_ms },
    34 => Raising { raised },
    35 => Upgrade { seed },
} inside Lowered);

/// What happens to a task after a failed attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AfterFailure {
    /// The task is retried after its backoff, if it has attempts left.
    #[default]
    Backoff,
    /// The task is retried after this delay, if it has attempts left.
    After {
        /// The delay in milliseconds.
        delay_ms: u64,
    },
    /// The task is dead at once, because a retry would not help.
    Never,
}

variants!(AfterFailure { 0 => Backoff {}, 1 => After { delay_ms }, 2 => Never {} });

/// A maximum number of starts in any period of this length.
///
/// After a pause, that many can start at once. Further tasks wait until the period is over, and
/// then start evenly spaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub(crate) tasks: u32,
    pub(crate) period_ms: u64,
}

record!(Rate { tasks, period_ms });

impl Rate {
    /// Allows `tasks` starts per `period`; 0 counts as 1 and 1 ms.
    #[must_use]
    pub fn new(tasks: u32, period: Duration) -> Self {
        Self { tasks: tasks.max(1), period_ms: whole_ms(period).max(1) }
    }

    /// Returns the number of starts per period.
    #[must_use]
    pub const fn tasks(self) -> u32 {
        self.tasks
    }

    /// Returns the period.
    #[must_use]
    pub const fn period(self) -> Duration {
        Duration::from_millis(self.period_ms)
    }
}

/// How long ended tasks are kept: at most `tasks_max` of them, and none longer than `age_ms`.
///
/// A task stays, and is not counted, while an unfinished or dead task comes
/// [after](crate::NewTask::after) it or is its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The maximum number of tasks; the oldest are removed first.
    pub tasks_max: u32,
    /// The maximum age in milliseconds.
    pub age_ms: u64,
}

record!(Retention { tasks_max, age_ms });

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The settings of a queue.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_queue::{QueueSettings, Rate};
///
/// let settings = QueueSettings {
///     concurrency: Some(8),
///     key_rate: Some(Rate::new(100, Duration::from_secs(60))),
///     ..QueueSettings::default()
/// };
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueSettings {
    /// The maximum number of running tasks; default: unlimited.
    pub concurrency: Option<u32>,
    /// The maximum rate of starts; default: unlimited.
    pub rate: Option<Rate>,
    /// The maximum number of running tasks with the same key; default: unlimited.
    pub key_concurrency: Option<u32>,
    /// The maximum rate of starts with the same key; default: unlimited.
    pub key_rate: Option<Rate>,
    /// The maximum number of unfinished tasks; default: 10,000,000. Further ones are refused.
    pub tasks_max: u32,
    /// The retention of tasks that succeeded or were cancelled; default: any number for 7 days.
    pub history: Retention,
    /// The retention of dead tasks; default: any number for 90 days.
    pub dead: Retention,
}

record!(QueueSettings { concurrency, rate, key_concurrency, key_rate, tasks_max, history, dead });

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            concurrency: None,
            rate: None,
            key_concurrency: None,
            key_rate: None,
            tasks_max: 10_000_000,
            history: Retention { tasks_max: u32::MAX, age_ms: 7 * DAY_MS },
            dead: Retention { tasks_max: u32::MAX, age_ms: 90 * DAY_MS },
        }
    }
}

/// A task that is added repeatedly, at the times of a cron expression.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schedule {
    pub(crate) cron: Arc<str>,
    pub(crate) zone: Arc<str>,
    pub(crate) task: NewTask,
    /// The next time. It is computed when the command is written, since time zone rules differ
    /// between machines.
    pub(crate) next: Timestamp,
}

record!(Schedule { cron, zone, task, next });
