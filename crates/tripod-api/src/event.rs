//! The server-sent events of `GET /v1/events`, and its query.

use serde::{Deserialize, Serialize};

use crate::{QueryError, TaskState, Time};

/// Selects events; an event must match every field that is set. The query of `GET /v1/events`.
///
/// # Examples
/// ```
/// use tripod_api::EventFilter;
///
/// let filter = EventFilter { queue: Some("mail".into()), task: None };
/// assert_eq!(filter.to_query(), "queue=mail");
/// assert_eq!(EventFilter::from_query("queue=mail"), Ok(filter));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// Only events of tasks in this queue.
    pub queue: Option<String>,
    /// Only events of the task with this ID.
    pub task: Option<u64>,
}

impl EventFilter {
    /// Returns the query string, without a question mark.
    #[must_use]
    pub fn to_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        if let Some(queue) = &self.queue {
            query.append_pair("queue", queue);
        }
        if let Some(task) = self.task {
            query.append_pair("task", &task.to_string());
        }
        query.finish()
    }

    /// Parses a query string.
    ///
    /// # Errors
    /// [`QueryError`] for the first parameter that is unknown or has an invalid value.
    pub fn from_query(query: &str) -> Result<Self, QueryError> {
        let mut filter = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "queue" => filter.queue = Some(value.into_owned()),
                "task" => {
                    let wrong = |_| QueryError::invalid(&name, &value, "write the ID of a task");
                    filter.task = Some(value.parse().map_err(wrong)?);
                }
                _ => {
                    let name = name.into_owned();
                    let known = "queue, task";
                    return Err(QueryError::Unknown { name, known });
                }
            }
        }
        Ok(filter)
    }
}

/// A task has changed its state, or its lease was renewed: an event of the type `task`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskEvent {
    /// Increases from one event to the next; simultaneous events share an index.
    pub index: u64,
    /// When it happened.
    pub at: Time,
    /// The ID of the task.
    pub task: u64,
    /// The queue of the task.
    pub queue: String,
    /// The new state of the task.
    pub state: TaskState,
}

/// The client read too slowly and lost some events: an event of the type `missed`. A client that
/// displays tasks should reload them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Missed {
    /// The number of lost events, including those that the query excludes.
    pub missed: u64,
}
