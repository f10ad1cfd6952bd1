//! The request and response of `POST /v1/tasks`: a task, or several that are added together.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use crate::limits;
use crate::{GivenTask, NewTask};

/// A task, or `{"tasks": [...]}`: either all are added or none.
///
/// # Examples
/// ```
/// use tripod_api::Submission;
///
/// let one = serde_json::from_str(r#"{"queue": "mail", "payload": 7}"#)?;
/// assert!(matches!(one, Submission::One(task) if task.payload.get() == "7"));
/// let all = serde_json::from_str(r#"{"tasks": [{"payload": 7}, {"after_earlier": [0]}]}"#)?;
/// assert!(matches!(all, Submission::All(all) if all.tasks.len() == 2));
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Submission {
    /// One task.
    One(Box<NewTask>),
    /// Several.
    All(NewTasks),
}

/// Tasks that are added together.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(deny_unknown_fields))]
pub struct NewTasks {
    /// The tasks: 1 to 10,000.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = limits::TASKS_MAX)))]
    pub tasks: Vec<NewTask>,
}

/// A [`Submission`] that also records whether the caller has set each task's priority and delay
/// explicitly; see [`GivenTask`]. The JSON is the same as that of a `Submission`.
#[derive(Clone, Debug)]
pub enum GivenSubmission {
    /// One task.
    One(Box<GivenTask>),
    /// Several.
    All(Vec<GivenTask>),
}

/// An added task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Added {
    /// The ID of the task.
    pub id: u64,
    /// Whether the request added it; otherwise, it is an existing task with the same unique key.
    pub is_new: bool,
}

/// The added tasks, in the order of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AddedTasks {
    /// The tasks.
    pub tasks: Vec<Added>,
}

impl<'de> Deserialize<'de> for Submission {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match GivenSubmission::deserialize(deserializer)? {
            GivenSubmission::One(given) => Self::One(Box::new(given.task)),
            GivenSubmission::All(all) => {
                Self::All(NewTasks { tasks: all.into_iter().map(|it| it.task).collect() })
            }
        })
    }
}

/// The object is a list of tasks if its first key is `tasks`, and otherwise a single task. Serde's
/// `untagged` is not used, because it would first parse everything into a tree, including payloads.
impl<'de> Deserialize<'de> for GivenSubmission {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FirstKey)
    }
}

struct FirstKey;

impl<'de> Visitor<'de> for FirstKey {
    type Value = GivenSubmission;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a task, or {\"tasks\": [...]}")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<GivenSubmission, A::Error> {
        let first: Option<String> = map.next_key()?;
        if first.as_deref() != Some("tasks") {
            let fields = MapAccessDeserializer::new(WithFirstKey { first, rest: map });
            return GivenTask::deserialize(fields).map(|task| GivenSubmission::One(Box::new(task)));
        }
        let tasks = map.next_value()?;
        match map.next_key::<String>()? {
            Some(other) => Err(de::Error::unknown_field(&other, &["tasks"])),
            None => Ok(GivenSubmission::All(tasks)),
        }
    }
}

/// Wraps a map whose first key was already read, and yields that key again before the others.
struct WithFirstKey<A> {
    first: Option<String>,
    rest: A,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for WithFirstKey<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        match self.first.take() {
            Some(first) => seed.deserialize(first.into_deserializer()).map(Some),
            None => self.rest.next_key_seed(seed),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.rest.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        serde_json::from_str::<Submission>(text).unwrap_err().to_string()
    }

    #[test]
    fn an_empty_object_is_a_task_with_every_default() {
        let Submission::One(task) = serde_json::from_str("{}").unwrap() else { panic!() };
        assert_eq!((task.queue.as_str(), task.payload.get()), ("default", "null"));
    }

    #[test]
    fn payloads_keep_their_formatting() {
        for text in [r#"{"payload": {"b" : 1e3,"a":1, "a":2}}"#, r#"{"tasks":[{"payload": 1.0 }]}"#]
        {
            let task = match serde_json::from_str(text).unwrap() {
                Submission::One(task) => *task,
                Submission::All(mut all) => all.tasks.remove(0),
            };
            assert!(text.contains(task.payload.get()), "{text}");
        }
    }

    #[test]
    fn unknown_fields_are_refused_everywhere() {
        for text in [
            r#"{"quue":""}"#,
            r#"{"queue":"","quue":1}"#,
            r#"{"tasks":[],"quue":1}"#,
            "{\"tasks\":[{\"quue\":1}]}",
        ] {
            assert!(error(text).starts_with("unknown field `quue`"), "{}", error(text));
        }
        assert!(error("[]").contains("expected a task, or {\"tasks\": [...]}"));
    }
}
