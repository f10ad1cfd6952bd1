//! What the user can do.

use tripod_api::{BulkAction, TaskQuery, TaskState};

/// What a click, a key or an input means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Types a token, and keeps it for longer than this tab.
    TypeToken,
    RememberToken,
    SendToken,
    /// Forgets the token.
    SignOut,
    /// Loads the page of a newer server.
    Reload,
    /// Connects at once.
    Reconnect,
    /// Shows UTC, or local time.
    SwitchZone,
    /// Stops what is shown from changing, or lets it go on.
    SwitchPause,
    /// Changes the filter of the list of tasks.
    FilterQueue,
    FilterKind,
    /// Searches for the text that is typed.
    SearchTasks,
    /// Lists the tasks that match now.
    ShowNew,
    ShowMore,
    Select(u64),
    SelectAll,
    /// Changes tasks, after a question if it cannot be undone or there are many.
    Change(Change, Target),
    /// Answers the question.
    Confirm,
    /// Types into a field of the dialog.
    Type(usize),
    CloseDialog,
    /// Stops a change of many tasks after its current part.
    StopBulk,
    CloseBulk,
    /// Changes a queue or a schedule, by the last part of the route, such as `pause`.
    SwitchQueue(String, &'static str),
    SwitchSchedule(String, &'static str),
    EditRules(String),
    RunSchedule(String),
    RemoveSchedule(String),
    /// Types and sends a query, or takes this one.
    TypeQuery,
    SendQuery,
    TakeQuery(String),
    SetMinutes(u32),
    /// Lists the metrics or kinds with the text that is typed.
    SearchNames,
    Copy(String),
    CloseNotice,
}

impl Action {
    /// Whether it ends work, loses data or turns tasks away.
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
    /// All that match a query, and how many the page shows.
    Matching(Box<TaskQuery>, u64),
}

impl Change {
    pub(crate) const ALL: [Self; 4] = [Self::Retry, Self::StartNow, Self::Cancel, Self::Delete];

    /// The same for the API.
    pub(crate) const fn of_api(self) -> BulkAction {
        match self {
            Self::Cancel => BulkAction::Cancel,
            Self::Retry => BulkAction::Retry,
            Self::StartNow => BulkAction::Reschedule(None),
            Self::Delete => BulkAction::Prune,
        }
    }

    /// The text of its button: "Retry 47 tasks"; `tasks` can be empty.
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

    /// Whether it ends work or loses data.
    pub(crate) const fn is_destructive(self) -> bool {
        matches!(self, Self::Cancel | Self::Delete)
    }

    /// What has happened to the tasks.
    pub(crate) const fn done(self) -> &'static str {
        match self {
            Self::Cancel => "cancelled",
            Self::Retry => "retried",
            Self::StartNow => "moved to now",
            Self::Delete => "deleted",
        }
    }

    /// The states of the tasks that it is meant for, unless the user chooses others: who has cancelled a task does not
    /// want it back with the failed ones.
    pub(crate) fn default_states(self) -> Vec<TaskState> {
        match self {
            Self::Retry => vec![TaskState::Dead],
            _ => self.of_api().states(),
        }
    }

    /// The states that tasks must still have when they are changed, if they were `shown` in these. A task that waits may
    /// start and still be cancelled, but a dead one that has succeeded meanwhile is not the one to delete.
    pub(crate) fn required_states(self, shown: &[TaskState]) -> Vec<TaskState> {
        let is_any = matches!(self, Self::Cancel | Self::StartNow);
        self.of_api().states().into_iter().filter(|state| is_any || shown.contains(state)).collect()
    }

    pub(crate) fn applies_to(self, state: TaskState) -> bool {
        self.of_api().states().contains(&state)
    }
}
