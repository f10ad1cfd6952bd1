//! The steps of a task: results that outlast an attempt, and groups of children.

use std::sync::Arc;

use crate::codec::{record, variants};
use crate::command::AfterFailure;
use crate::task::{NewTask, TaskId};
use crate::time::Timestamp;

/// The results of steps, as pairs of the step's name and its result.
pub(crate) type Results = Vec<(Arc<str>, Arc<[u8]>)>;

/// The name of a step, and the tasks that the step adds as children.
pub(crate) type StepChildren = (Arc<str>, Vec<NewTask>);

/// A part of a task that later attempts need not repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step {
    /// The name of the step, which is unique within the task.
    pub name: Arc<str>,
    /// When it was saved.
    pub saved_at: Timestamp,
    /// What was saved.
    pub content: StepContent,
}

record!(Step { name, saved_at, content });

/// The saved content of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepContent {
    /// A result, in a format of the worker's choice.
    Result {
        /// The bytes of the result.
        bytes: Arc<[u8]>,
    },
    /// Children, which have consecutive IDs.
    Children {
        /// The ID of the first child.
        first: TaskId,
        /// The number of children, which can be 0.
        count: u32,
    },
}

variants!(StepContent { 0 => Result { bytes }, 1 => Children { first, count } });

impl Step {
    /// The beginning of the name of a [note](Self::is_note).
    pub const NOTE_PREFIX: &str = "(tripod) ";

    /// Returns whether Tripod has saved this step for its own use, such as the digests of the items
    /// of a `map`.
    #[must_use]
    pub fn is_note(&self) -> bool {
        self.name.starts_with(Self::NOTE_PREFIX)
    }

    /// Returns the step's result; `None` if the step has added children instead.
    #[must_use]
    pub fn result(&self) -> Option<&[u8]> {
        match &self.content {
            StepContent::Result { bytes } => Some(bytes),
            StepContent::Children { .. } => None,
        }
    }

    /// Returns its children, in the order in which they were given.
    pub fn children(&self) -> impl ExactSizeIterator<Item = TaskId> + use<> {
        let (first, count) = match self.content {
            StepContent::Result { .. } => (0, 0),
            StepContent::Children { first, count } => (first.get(), count),
        };
        (0..count).map(move |place| TaskId::new(first.saturating_add(place.into())))
    }

    /// Returns the length of its name and result.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.name.len() + self.result().map_or(0, <[u8]>::len)
    }
}

/// What becomes of an attempt once [its steps are saved](crate::DurableQueue::save).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum AfterSave {
    /// The attempt continues, and its lease is renewed.
    Renew {
        /// The lease is extended to at least this many milliseconds from now, but not beyond the
        /// attempt's timeout.
        duration_ms: u64,
        /// New progress, if there is any.
        progress: Option<Arc<[u8]>>,
    },
    /// The attempt has failed.
    Fail {
        /// The error.
        error: Arc<str>,
        /// Whether and when the task is retried.
        retry: AfterFailure,
    },
    /// The attempt ends, and does not count against the task's attempts. The task starts again once
    /// the delay is over and all its children have ended, however they end.
    Release {
        /// The delay in milliseconds.
        delay_ms: u64,
        /// The children to add, in groups that each have the name of a step. They get the key and
        /// labels of their parent, except where they have their own. They can have no unique key
        /// and no dependencies.
        children: Vec<(Arc<str>, Vec<NewTask>)>,
    },
}

variants!(AfterSave {
    0 => Renew { duration_ms, progress },
    1 => Fail { error, retry },
    2 => Release { delay_ms, children },
});

impl AfterSave {
    pub(crate) fn children(&self) -> &[StepChildren] {
        match self {
            Self::Release { children, .. } => children,
            Self::Renew { .. } | Self::Fail { .. } => &[],
        }
    }
}
