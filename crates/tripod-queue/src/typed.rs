//! Typed payloads and results, serialized as JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::QueueError;
use crate::task::{NewTask, TaskId, TaskInfo, TaskState};

/// Serializes a value as JSON; `what` names it in the error.
pub(crate) fn to_json<T: Serialize + ?Sized>(
    what: &'static str,
    value: &T,
) -> Result<Vec<u8>, QueueError> {
    serde_json::to_vec(value).map_err(|error| QueueError::Json { what, error: error.to_string() })
}

/// The only key of a result that stands in for one which could not be stored. Its value says why.
const UNKEPT_KEY: &str = "(tripod) error";

/// The result with which a task succeeds if its own result cannot be stored.
pub(crate) fn unkept_result(error: &str) -> String {
    serde_json::json!({ UNKEPT_KEY: format!("cannot save the result: {error}") }).to_string()
}

/// Why a result was not stored, if `json` stands in for one.
pub(crate) fn why_unkept(json: &[u8]) -> Option<String> {
    json.strip_prefix(b"{\"")?.starts_with(UNKEPT_KEY.as_bytes()).then_some(())?;
    match serde_json::from_slice::<BTreeMap<String, Value>>(json).ok()?.remove(UNKEPT_KEY)? {
        Value::String(why) => Some(why),
        Value::Object(_) => {
            Some("it has NaN or an infinity, which only Python can read".to_owned())
        }
        _ => None,
    }
}

impl NewTask {
    /// Creates a task for `queue` with `arguments` as a JSON payload, for a
    /// [registered](crate::TaskQueue::register) handler or any other worker.
    ///
    /// # Errors
    /// [`QueueError::Json`] if `arguments` cannot be serialized, such as a map whose keys are not
    /// strings.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_queue::{NewTask, Priority};
    ///
    /// let task = NewTask::json("resize", &("7.png", 640))?
    ///     .priority(Priority::High)
    ///     .unique("7.png", Duration::ZERO);
    /// # Ok::<(), tripod_queue::QueueError>(())
    /// ```
    pub fn json<A: Serialize + ?Sized>(
        queue: impl Into<Arc<str>>,
        arguments: &A,
    ) -> Result<Self, QueueError> {
        Ok(Self::new(queue, to_json("payload", arguments)?))
    }
}

/// Why a task has no result of the requested type.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResultError {
    /// The task has not succeeded, or not yet.
    #[error("task {task} is {state}{}", if .error.is_empty() { String::new() } else { format!(": {error}") })]
    NotSucceeded {
        /// The task.
        task: TaskId,
        /// The state of the task.
        state: TaskState,
        /// The error of its last attempt; empty if none has failed.
        error: Arc<str>,
    },
    /// The result has another type, or is no longer kept.
    #[error("the result of task {task} has another type: {error}")]
    Json {
        /// The task.
        task: TaskId,
        /// The deserialization error.
        error: String,
    },
    /// The task has succeeded, but its result could not be stored, for example because it was too
    /// large.
    #[error("task {task} has succeeded without a result: {error}")]
    NotKept {
        /// The task.
        task: TaskId,
        /// Why the result could not be stored.
        error: String,
    },
}

impl TaskInfo {
    /// Deserializes the JSON result of the task.
    ///
    /// # Errors
    /// [`ResultError`] if the task has not succeeded, or its result has another type or could not
    /// be stored.
    pub fn result<R: DeserializeOwned>(&self) -> Result<R, ResultError> {
        let task = self.id;
        let state = self.state;
        let end = self.end.as_ref();
        let Some(end) = end.filter(|_| state == TaskState::Succeeded) else {
            let error = end.map_or_else(|| "".into(), |end| Arc::clone(&end.error));
            return Err(ResultError::NotSucceeded { task, state, error });
        };
        if let Some(error) = why_unkept(&end.result) {
            return Err(ResultError::NotKept { task, error });
        }
        serde_json::from_slice(&end.result)
            .map_err(|error| ResultError::Json { task, error: error.to_string() })
    }
}
