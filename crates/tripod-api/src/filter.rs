//! Selects tasks: in the query of `GET /v1/tasks`, and in requests that change many tasks.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use crate::limits;
use crate::{TaskState, Time};

const PARAMETERS: &str =
    "queue, state, kind, label, added_from, added_before, limit, cursor, search, error, parent";

/// Selects tasks, the newest first. A task must match every field that is set.
///
/// # Examples
/// ```
/// use tripod_api::{Filter, TaskState};
///
/// let filter = Filter { states: vec![TaskState::Dead], limit: Some(20), ..Filter::default() };
/// assert_eq!(filter.to_query(), "state=dead&limit=20");
/// assert_eq!(Filter::from_query("state=dead&limit=20"), Ok(filter));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    /// Only tasks in this queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::QUEUE_CHARS_MAX)))]
    pub queue: Option<String>,
    /// Only tasks in one of these states.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::STATES_MAX)))]
    pub states: Vec<TaskState>,
    /// Only tasks of this kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub kind: Option<String>,
    /// Only tasks with all of these labels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::labels))]
    pub labels: BTreeMap<String, String>,
    /// Only tasks added at this time or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub added_from: Option<Time>,
    /// Only tasks added before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub added_before: Option<Time>,
    /// The maximum number of tasks; default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(range(min = 1, max = 1000)))]
    pub limit: Option<u32>,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<u64>,
}

/// Why a query string was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The parameter does not exist.
    #[error("unknown parameter `{name}`; known parameters: {known}")]
    Unknown {
        /// The unknown parameter.
        name: String,
        /// The known parameters.
        known: &'static str,
    },
    /// A parameter has an invalid value.
    #[error("invalid `{name}` {value:?}: {problem}")]
    Invalid {
        /// The parameter.
        name: String,
        /// The parameter's value.
        value: String,
        /// Why the value is invalid, or what to write instead.
        problem: String,
    },
}

impl QueryError {
    /// Reports an invalid value of a parameter.
    pub fn invalid(name: &str, value: &str, problem: impl Display) -> Self {
        Self::Invalid {
            name: name.to_owned(),
            value: value.to_owned(),
            problem: problem.to_string(),
        }
    }
}

/// Takes the name and value of a parameter, and returns whether it knows that name.
type TakeParameter<'a> = dyn FnMut(&str, &str) -> Result<bool, QueryError> + 'a;

impl Filter {
    /// Returns the query string, without a question mark. States and labels are repeated:
    /// `state=dead&state=cancelled&label=team:a`.
    #[must_use]
    pub fn to_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let mut add = |name: &str, value: Option<&dyn Display>| {
            if let Some(value) = value {
                query.append_pair(name, &value.to_string());
            }
        };
        add("queue", self.queue.as_ref().map(|queue| queue as _));
        for state in &self.states {
            add("state", Some(&state.as_str()));
        }
        add("kind", self.kind.as_ref().map(|kind| kind as _));
        for (name, value) in &self.labels {
            add("label", Some(&format_args!("{name}:{value}")));
        }
        add("added_from", self.added_from.as_ref().map(|time| time as _));
        add("added_before", self.added_before.as_ref().map(|time| time as _));
        add("limit", self.limit.as_ref().map(|limit| limit as _));
        add("cursor", self.cursor.as_ref().map(|cursor| cursor as _));
        query.finish()
    }

    /// Parses a query string.
    ///
    /// # Errors
    /// [`QueryError`] for the first parameter that is unknown or has an invalid value.
    pub fn from_query(query: &str) -> Result<Self, QueryError> {
        Self::parse(query, PARAMETERS.trim_end_matches(", search, error, parent"), &mut |_, _| {
            Ok(false)
        })
    }

    /// Parses a query string. Each parameter that is not part of a filter is passed to `take`,
    /// which returns whether it accepts the parameter.
    fn parse(
        query: &str,
        known: &'static str,
        take: &mut TakeParameter<'_>,
    ) -> Result<Self, QueryError> {
        let mut filter = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let wrong = |problem: &dyn Display| QueryError::invalid(&name, &value, problem);
            match &*name {
                "queue" => filter.queue = Some(value.into_owned()),
                "state" => {
                    filter.states.push(TaskState::from_name(&value).ok_or_else(|| {
                        let states = TaskState::ALL.map(TaskState::as_str).join(", ");
                        wrong(&format_args!("use one of {states}"))
                    })?);
                }
                "kind" => filter.kind = Some(value.into_owned()),
                "label" => {
                    let label = value.split_once(':');
                    let (name, value) = label.ok_or_else(|| wrong(&"write name:value"))?;
                    filter.labels.insert(name.to_owned(), value.to_owned());
                }
                "added_from" => filter.added_from = Some(value.parse().map_err(|e| wrong(&e))?),
                "added_before" => filter.added_before = Some(value.parse().map_err(|e| wrong(&e))?),
                "limit" => {
                    let limit =
                        value.parse().map_err(|_| wrong(&"write a number from 1 to 1000"))?;
                    filter.limit = Some(limit);
                }
                "cursor" => {
                    let cursor = value.parse();
                    filter.cursor =
                        Some(cursor.map_err(|_| wrong(&"write the `next` of a response"))?);
                }
                _ if take(&name, &value)? => {}
                _ => return Err(QueryError::Unknown { name: name.into_owned(), known }),
            }
        }
        Ok(filter)
    }
}

/// Selects tasks by a filter, a search text and an error. This is the query of `GET /v1/tasks`, of
/// its `summary` and `preview` routes, and of requests that change many tasks.
///
/// # Examples
/// ```
/// use tripod_api::TaskQuery;
///
/// let query = TaskQuery::from_query("queue=mail&search=no+route&error=exit+code+1")?;
/// assert_eq!((&*query.text, query.error.as_deref()), ("no route", Some("exit code 1")));
/// assert_eq!(query.to_query(), "queue=mail&search=no+route&error=exit+code+1");
/// # Ok::<(), tripod_api::QueryError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskQuery {
    /// The filter.
    pub filter: Filter,
    /// Only tasks with this text in their kind, keys, labels, command, payload, progress, result,
    /// or the worker or error of an attempt. Letter case and the escapes and spacing of JSON do not
    /// matter.
    pub text: String,
    /// Only tasks whose last error belongs to the same group as this error text; see
    /// [`ErrorCount`](crate::ErrorCount).
    pub error: Option<String>,
    /// Only the children of the task with this ID.
    pub parent: Option<u64>,
}

impl From<Filter> for TaskQuery {
    fn from(filter: Filter) -> Self {
        Self { filter, ..Self::default() }
    }
}

impl TaskQuery {
    /// Returns the query string, without a question mark.
    #[must_use]
    pub fn to_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::for_suffix(self.filter.to_query(), 0);
        if !self.text.is_empty() {
            query.append_pair("search", &self.text);
        }
        if let Some(error) = &self.error {
            query.append_pair("error", error);
        }
        if let Some(parent) = self.parent {
            query.append_pair("parent", &parent.to_string());
        }
        query.finish()
    }

    /// Parses a query string.
    ///
    /// # Errors
    /// As [`Filter::from_query`].
    pub fn from_query(query: &str) -> Result<Self, QueryError> {
        let mut text = String::new();
        let (mut error, mut parent) = (None, None);
        let filter = Filter::parse(query, PARAMETERS, &mut |name, value| {
            match name {
                "search" => value.clone_into(&mut text),
                "error" => error = Some(value.to_owned()),
                "parent" => {
                    let wrong = |_| QueryError::invalid(name, value, "write the ID of a task");
                    parent = Some(value.parse().map_err(wrong)?);
                }
                _ => return Ok(false),
            }
            Ok(true)
        })?;
        Ok(Self { filter, text, error, parent })
    }
}

/// The tasks to change: set either `tasks` or `filter`.
///
/// A filter without states selects the tasks that the request can change ([`BulkAction::states`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = one_of_two))]
#[serde(default, deny_unknown_fields)]
pub struct Selection {
    /// The IDs of the tasks, at most 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::TASKS_MAX)))]
    pub tasks: Option<Vec<u64>>,
    /// Selects the tasks. The `next` of the response is set if more tasks match than the limit of
    /// the filter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<Filter>,
}

/// A change to many tasks: `POST /v1/tasks/{name}`.
///
/// # Examples
/// ```
/// use tripod_api::{BulkAction, TaskState};
///
/// assert_eq!(BulkAction::Retry.states(), [TaskState::Dead, TaskState::Cancelled]);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BulkAction {
    /// Cancels tasks.
    Cancel,
    /// Retries ended tasks with a fresh set of attempts.
    Retry,
    /// Changes the earliest start time of tasks; `None` means now.
    Reschedule(Option<Time>),
    /// Deletes ended tasks.
    Prune,
}

impl BulkAction {
    /// Returns the action's name, which is the last segment of the request's path.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Retry => "retry",
            Self::Reschedule(_) => "reschedule",
            Self::Prune => "prune",
        }
    }

    /// Returns the states in which the action can change a task. If a filter names no states, it
    /// selects tasks in these states.
    #[must_use]
    pub fn states(self) -> Vec<TaskState> {
        TaskState::ALL.into_iter().filter(|state| self.can_change(*state)).collect()
    }

    const fn can_change(self, state: TaskState) -> bool {
        match state {
            TaskState::Blocked | TaskState::Queued => {
                matches!(self, Self::Cancel | Self::Reschedule(_))
            }
            TaskState::Running => matches!(self, Self::Cancel),
            TaskState::Stopping => false,
            TaskState::Succeeded => matches!(self, Self::Prune),
            TaskState::Dead | TaskState::Cancelled => matches!(self, Self::Retry | Self::Prune),
        }
    }
}

/// Makes a schema require either `tasks` or `filter`. It avoids `oneOf`, because client generators
/// would turn each alternative into a separate type that lacks the other fields.
#[cfg(feature = "schema")]
fn one_of_two(schema: &mut schemars::Schema) {
    use serde_json::json;
    let has = |name: &str| json!({ "required": [name], "properties": { name: { "not": { "type": "null" } } } });
    schema.insert("if".to_owned(), has("tasks"));
    schema.insert("then".to_owned(), json!({ "properties": { "filter": { "type": "null" } } }));
    schema.insert("else".to_owned(), has("filter"));
}

/// Changes the earliest start of tasks that have not started: `POST /v1/tasks/reschedule`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = one_of_two))]
#[serde(default, deny_unknown_fields)]
pub struct Rescheduling {
    /// The IDs of the tasks, at most 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::TASKS_MAX)))]
    pub tasks: Option<Vec<u64>>,
    /// Selects the tasks, if `tasks` is not set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<Filter>,
    /// The earliest start; default: now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_at: Option<Time>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_survives_the_query() {
        let labels = [("a b", "c:d&e=ü"), ("x", "")];
        let filter = Filter {
            queue: Some("images".into()),
            states: vec![TaskState::Dead, TaskState::Cancelled],
            kind: Some("100 %".into()),
            labels: labels.map(|(name, value)| (name.into(), value.into())).into(),
            added_from: Some(Time::from_ms(1)),
            added_before: Some(Time::from_ms(2)),
            limit: Some(7),
            cursor: Some(8),
        };
        assert_eq!(Filter::from_query(&filter.to_query()), Ok(filter));
    }

    #[test]
    fn errors_name_the_parameter_and_the_remedy() {
        for (query, expected) in [
            ("page=2", "unknown parameter `page`; known parameters: queue, "),
            ("state=done", "invalid `state` \"done\": use one of blocked, queued, "),
            ("label=team", "invalid `label` \"team\": write name:value"),
            ("added_from=yesterday", "invalid `added_from` \"yesterday\": "),
            ("limit=-1", "invalid `limit` \"-1\": write a number from 1 to 1000"),
            ("cursor=x", "invalid `cursor` \"x\": write the `next` of a response"),
        ] {
            let message = Filter::from_query(query).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
