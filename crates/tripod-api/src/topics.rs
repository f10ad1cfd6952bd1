//! The public items, sorted by topic. These modules contain only documentation and re-exports.

pub mod adding_tasks {
    //! Adds tasks: `POST /v1/tasks`.
    //!
    //! The body is a [`Submission`]: one [`NewTask`](crate::NewTask), or several as [`NewTasks`].
    //! The server answers with [`Added`](crate::Added) or [`AddedTasks`]. [`Backoff`] and
    //! [`Unique`] are options of a task.

    pub use crate::given::{GivenSchedule, GivenTask};
    pub use crate::submission::GivenSubmission;
    pub use crate::submission::{AddedTasks, NewTasks, Submission};
    pub use crate::task::{Backoff, Durability, Unique};
    pub use crate::time::ParseTimeError;
}

pub mod holding_tasks {
    //! The proof of a lease.
    //!
    //! A worker proves with a [`Claim`] that a task is its own, and says with [`Retry`] what
    //! follows a failure. The requests that carry them are in [`work`](crate::work).

    pub use crate::claim::{Claim, Retry};
}

pub mod many_tasks {
    //! Finds, counts, changes and follows many tasks at once.
    //!
    //! A [`TaskQuery`] selects tasks. `GET /v1/tasks` lists them, and `GET /v1/tasks/summary`
    //! counts them in a [`Summary`].
    //!
    //! A [`BulkAction`] changes the tasks of a [`Selection`]. A [`Preview`] shows beforehand what
    //! cancelling or deleting them would change.
    //!
    //! `GET /v1/events` sends a [`TaskEvent`] for each change that matches an [`EventFilter`].

    pub use crate::event::{EventFilter, Missed, TaskEvent};
    pub use crate::filter::{BulkAction, QueryError, Rescheduling, Selection, TaskQuery};
    pub use crate::preview::{Overflow, Preview, PreviewRequest};
    pub use crate::summary::{ErrorCount, ReasonCount, Summary};
    pub use crate::task::TaskList;
    pub use crate::task::{TaskAnswer, TaskAnswers};
}

pub mod queues_and_schedules {
    //! Configures queues and schedules: `/v1/queues` and `/v1/schedules`.
    //!
    //! A queue has [`QueueSettings`], such as a [`Rate`] of starts, and a [`Policy`].
    //! [`QueueStates`] lists all queues.
    //!
    //! A [`NewSchedule`] adds a task repeatedly. [`ScheduleStates`] lists all schedules, and
    //! [`LastRuns`] has the newest task of each.

    pub use crate::outline::{LastRun, LastRuns};
    pub use crate::policy::{Policy, QueueState, QueueStates, Recipient};
    pub use crate::queue::{
        NewSchedule, QueueSettings, Queues, Rate, Retention, Schedule, ScheduleState,
        ScheduleStates, Schedules, StateCounts,
    };
    pub use crate::rate::ParseRateError;
}

pub mod running_commands {
    //! Shows the commands that a server or a run executes.
    //!
    //! A task with a [`Command`](crate::Command) waits in [`COMMAND_QUEUE`], and the server runs
    //! it. [`OutputRange`] selects a part of its output. [`Workload`] lists the commands that run
    //! now, and estimates when all will be done. [`Run`] describes a run of `tripod map` or
    //! `tripod run`.

    pub use crate::command::{
        ANY_MEMBER, COMMAND_QUEUE, OutputRange, Stream, WAITS_IN_LINE, Word, command_queue_of,
        is_command_queue,
    };
    pub use crate::workload::{Estimate, FailedCommand, Machine, Run, RunningCommand, Workload};
}

pub mod server_state {
    //! Shows the state of a server, and who may use it.
    //!
    //! | question | route | answer |
    //! |---|---|---|
    //! | What needs attention? | `GET /v1/incidents` | [`RatedIncidents`] |
    //! | Which queues do workers ask for? | `GET /v1/workers` | [`Workers`] |
    //! | Which workers are there, and what do they run? | `GET /v1/workers/status` | [`WorkerStates`] |
    //! | Which kinds of tasks fail, or are slow? | `GET /v1/kinds` | [`KindHistory`] |
    //! | Which servers form the cluster? | `GET /v1/cluster` | [`Cluster`] |
    //! | What may the caller do? | `GET /v1/access` | [`Access`] |
    //!
    //! [`ProblemKind`] tells the errors of all routes apart.

    pub use crate::access::{Access, Session, SignIn, SignInCode};
    pub use crate::cluster::{Cluster, Invitation, Member};
    pub use crate::demand::{Demand, Workers};
    pub use crate::incident::{
        Incident, IncidentKind, Incidents, RatedIncident, RatedIncidents, Severity,
    };
    pub use crate::kinds::{EndedLeases, KindHistory, KindWork};
    pub use crate::problem::ProblemKind;
    pub use crate::worker::{RunningTask, WorkerState, WorkerStates};
}

pub mod task_details {
    //! Shows more about one task: the routes below `GET /v1/tasks/{id}`.
    //!
    //! | question | route | answer |
    //! |---|---|---|
    //! | Why is the task not running? | `why` | [`Why`] |
    //! | When and where has it run? | `history` | [`History`] |
    //! | How did its earlier attempts fail? | `failures` | [`FailedAttempts`] |
    //! | Which steps has it saved? | `steps` | [`Steps`] |
    //! | What became of its children and dependencies? | `outcomes` | [`Outcomes`] |
    //! | Which tasks are its relatives? | `family` | [`Family`] |
    //! | Which tasks wait for it? | `dependents` | [`Dependents`] |

    pub use crate::attempt::{FailedAttempt, FailedAttempts};
    pub use crate::history::{History, LastState, Start, StartOutcome};
    pub use crate::outline::{Family, Relative, StepOutline, TaskOutline};
    pub use crate::step::{Child, Outcome, Outcomes, Step, Steps};
    pub use crate::task::{Dependents, End, Holder};
    pub use crate::why::{Reason, ReasonKind, Why};
}
