//! The actions that a user can trigger on the page.

use tripod_api::{BulkAction, TaskQuery, TaskState};

/// The action that a click, a key press or an input triggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Updates the token that is being typed into the token form.
    TypeToken,
    /// Sets whether the browser remembers the token after this tab is closed.
    RememberToken,
    /// Signs in with the typed token.
    SendToken,
    /// Forgets the token.
    SignOut,
    /// Reloads the page, to get the version that the server has now.
    Reload,
    /// Tries to connect to the live stream at once, without waiting for the next retry.
    Reconnect,
    /// Switches between UTC and local time.
    SwitchZone,
    /// Pauses or resumes the updates of the page.
    SwitchPause,
    /// Filters the list of tasks by a queue.
    FilterQueue,
    /// Filters the list of tasks by a kind.
    FilterKind,
    /// Searches the tasks for the typed text.
    SearchTasks,
    /// Replaces the list with the tasks that match its filter now.
    ShowNew,
    ShowMore,
    Select(u64),
    SelectAll,
    SelectNone,
    /// Changes tasks. The user must confirm first if the change cannot be undone or may affect many
    /// tasks.
    Change(Change, Target),
    /// Confirms the open dialog.
    Confirm,
    /// Confirms a retry of children, but leaves their parents dead.
    ConfirmAlone,
    /// Updates the text of the dialog's field with this index.
    Type(usize),
    CloseDialog,
    /// Stops a change of many tasks after its current batch.
    StopBulk,
    CloseBulk,
    /// Changes the state of the named queue. The second field is the last part of the route, such
    /// as `pause`.
    SwitchQueue(String, &'static str),
    /// Pauses or resumes the named schedule. The second field is the last part of the route.
    SwitchSchedule(String, &'static str),
    EditRules(String),
    RunSchedule(String),
    RemoveSchedule(String),
    /// Updates the PromQL query that is being typed.
    TypeQuery,
    /// Runs the typed query.
    SendQuery,
    /// Replaces the typed query with this query, and runs it.
    TakeQuery(String),
    SetMinutes(u32),
    /// Lists only the metrics or kinds that contain the typed text.
    SearchNames,
    Copy(String),
    CloseNotice,
}

impl Action {
    /// Whether this action ends work, loses data or makes a queue refuse tasks.
    pub(crate) fn is_destructive(&self) -> bool {
        match self {
            Self::Change(change, _) => change.is_destructive(),
            other => matches!(other, Self::RemoveSchedule(_) | Self::SwitchQueue(_, "close")),
        }
    }
}

/// A change of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Cancel,
    Retry,
    /// Starts waiting tasks now.
    StartNow,
    Delete,
}

/// The tasks to change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    One(u64),
    Selected,
    /// All tasks that match a query, and the number of such tasks that the page shows.
    Matching(Box<TaskQuery>, u64),
}

impl Change {
    pub(crate) const ALL: [Self; 4] = [Self::Retry, Self::StartNow, Self::Cancel, Self::Delete];

    /// The action of the HTTP API that makes this change.
    pub(crate) const fn to_bulk_action(self) -> BulkAction {
        match self {
            Self::Cancel => BulkAction::Cancel,
            Self::Retry => BulkAction::Retry,
            Self::StartNow => BulkAction::Reschedule(None),
            Self::Delete => BulkAction::Prune,
        }
    }

    /// The text of the button for this change, such as "Retry 47 tasks". `tasks` may be empty.
    pub(crate) fn label(self, tasks: &str) -> String {
        let (verb, rest) = match self {
            Self::Cancel => ("Cancel", ""),
            Self::Retry => ("Retry", ""),
            Self::StartNow => ("Start", "now"),
            Self::Delete => ("Delete", ""),
        };
        [verb, tasks, rest]
            .into_iter()
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Whether this change ends work or loses data.
    pub(crate) const fn is_destructive(self) -> bool {
        matches!(self, Self::Cancel | Self::Delete)
    }

    /// The words that report this change once it is done, such as "cancelled".
    pub(crate) const fn done(self) -> &'static str {
        match self {
            Self::Cancel => "cancelled",
            Self::Retry => "retried",
            Self::StartNow => "moved to now",
            Self::Delete => "deleted",
        }
    }

    /// The states of the tasks that this change applies to, unless the user chooses other states.
    /// Retry applies only to dead tasks by default: a user who has cancelled a task does not want
    /// it retried along with the failed tasks.
    pub(crate) fn default_states(self) -> Vec<TaskState> {
        match self {
            Self::Retry => vec![TaskState::Dead],
            _ => self.to_bulk_action().states(),
        }
    }

    /// The states that tasks must still have when the change is made. `shown` holds the states in
    /// which the user saw them. A waiting task that has started meanwhile may still be cancelled.
    /// But a dead task that has succeeded meanwhile must not be deleted.
    pub(crate) fn required_states(self, shown: &[TaskState]) -> Vec<TaskState> {
        let is_any = matches!(self, Self::Cancel | Self::StartNow);
        self.to_bulk_action()
            .states()
            .into_iter()
            .filter(|state| is_any || shown.contains(state))
            .collect()
    }

    pub(crate) fn applies_to(self, state: TaskState) -> bool {
        self.to_bulk_action().states().contains(&state)
    }
}
