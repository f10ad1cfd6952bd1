//! The public items, sorted by topic. These modules contain only documentation and re-exports.

pub mod configuring {
    //! Configures a directory of tasks, and each queue in it.
    //!
    //! A [`DurableQueueBuilder`] has the settings of the whole directory, such as its limit of
    //! memory. [`Durability`] says what the response to a call guarantees.
    //!
    //! A directory has named queues. [`DurableQueue::configure`](crate::DurableQueue::configure)
    //! gives a queue its [`QueueSettings`], such as the [`Rate`] at which tasks start and the
    //! [`Retention`] of ended tasks. [`set_policy`](crate::DurableQueue::set_policy) gives it a
    //! [`Policy`], which says whether its keys take turns, and which queues are told of its dead
    //! and late tasks. A [`Function`] has the options and schedules of one kind of task.
    //!
    //! If a directory cannot be opened because its log is damaged, see [`repair`].

    pub use crate::command::{QueueSettings, Rate, Retention};
    pub use crate::function::Function;
    pub use crate::open::repair;
    pub use crate::policy::{Policy, Recipient};
    pub use crate::queue::DurableQueueBuilder;
    pub use crate::shared::Durability;
    pub use crate::table::HOOK_LABEL;
    pub use crate::telemetry::TelemetryError;
}

pub mod error_causes {
    //! The causes that [`QueueError`](crate::QueueError) and [`OpenError`](crate::OpenError)
    //! contain.
    //!
    //! A [`Refusal`] says why a queue has refused a change, for example because the task does not
    //! exist. The other errors concern the files of a queue. [`Repaired`] says what
    //! [`repair`](crate::repair) has cut from a damaged log.

    pub use crate::codec::DecodeError;
    pub use crate::effect::Refusal;
    pub use crate::log::{Damage, LogError, Repaired};
    pub use crate::snapshot::SnapshotError;
}

pub mod handlers {
    //! Runs tasks with handlers, in this process.
    //!
    //! [`TaskQueue::register`](crate::TaskQueue::register) gives a queue its handler, an async
    //! function. It returns a [`Registration`], on which you set limits such as the concurrency,
    //! and which you then await.
    //!
    //! The handler gets an [`Attempt`](crate::Attempt). With it, the handler can save
    //! [steps](crate::Attempt::step), which a later attempt does not repeat, or divide its work
    //! among [`Children`].
    //!
    //! With the feature `remote`, a `RemoteQueue` runs the same handlers for the tasks of
    //! `tripod serve`.

    #[cfg(feature = "remote")]
    pub use crate::task_queue::remote::{RemoteQueue, Transport};
    pub use crate::task_queue::{Children, Registration, Shutdown};
    pub use crate::typed::ResultError;
}

pub mod manual_leases {
    //! Takes tasks from a queue by hand, for a worker of your own.
    //!
    //! A [`TaskQueue`](crate::TaskQueue) does all this for its handlers. A worker without one takes
    //! three steps:
    //!
    //! 1. It passes a [`LeaseRequest`] to [`DurableQueue::lease`](crate::DurableQueue::lease), and
    //!    gets a [`Lease`] for each task. The lease has a [`Claim`], which proves in later calls
    //!    that the task is this worker's.
    //! 2. While it works, it renews the lease with [`heartbeat`](crate::DurableQueue::heartbeat).
    //!    It may also [save](crate::DurableQueue::save) [`Step`]s.
    //! 3. It ends the attempt with [`complete`](crate::DurableQueue::complete) or
    //!    [`fail`](crate::DurableQueue::fail).
    //!
    //! If the lease expires first, for example because the worker has crashed, the attempt has
    //! failed.

    pub use crate::command::{AfterFailure, Claim};
    pub use crate::queue::LeaseRequest;
    pub use crate::remark::Remark;
    pub use crate::shared::Lease;
    pub use crate::step::{AfterSave, Step, StepContent};
    pub use crate::task::LeaseInfo;
}

pub mod querying {
    //! Finds tasks, and shows why they wait or fail.
    //!
    //! These are the arguments and answers of a [`DurableQueue`](crate::DurableQueue):
    //!
    //! | question | call | types |
    //! |---|---|---|
    //! | Which tasks are there? | [`tasks`](crate::DurableQueue::tasks) | [`Filter`], [`Page`] |
    //! | Which tasks contain this text? | [`search`](crate::DurableQueue::search) | [`Search`] |
    //! | How many have failed, and with which errors? | [`summary`](crate::DurableQueue::summary) | [`Summary`] |
    //! | Which queues are there? | [`queues`](crate::DurableQueue::queues) | [`QueueInfo`] |
    //! | Which schedules are there? | [`schedules`](crate::DurableQueue::schedules) | [`ScheduleInfo`] |
    //! | What needs attention? | [`troubles`](crate::DurableQueue::troubles) | [`Trouble`] |
    //! | What changes from now on? | [`changes`](crate::DurableQueue::changes) | [`Change`] |
    //!
    //! A [`Reason`] says why a task does not run, and its [`History`] lists every [`Start`].

    pub use crate::queue::{Answers, Reach};
    pub use crate::shared::Change;
    #[doc(inline)]
    pub use crate::table::{
        ErrorCount, FailedAttempt, Filter, History, Obstacle, Page, QueueInfo, Reason,
        ScheduleInfo, Search, Start, StartOutcome, Summary, Trouble, headline,
    };
    pub use crate::task::EndInfo;
    pub use crate::time::Timestamp;
}

pub mod state_machine {
    //! The state machine below a queue, for tools that read or replay its log.
    //!
    //! Every change of a queue is a [`Command`] in the log. The [`Table`] holds all tasks in
    //! memory. It applies each command and returns [`Effect`]s, which say what has changed, or give
    //! a [`Refusal`].
    //!
    //! The table uses no clock, files or random numbers, so the same commands always produce the
    //! same table. That is how a queue recovers after a crash, and how the members of a cluster
    //! agree.

    pub use crate::codec::DecodeError;
    pub use crate::command::Command;
    pub use crate::effect::{Effect, Refusal};
    pub use crate::table::Table;
}
