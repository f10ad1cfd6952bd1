//! New tasks that remember which defaults their caller has spelled out.
//!
//! An option that a caller gives wins over that of the task's [function](crate::work::Function),
//! even if it has the default value. A [`NewTask`] alone cannot tell that for its priority and its
//! delay.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};

use crate::{NewTask, Priority};

/// A [`NewTask`], with the same JSON.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct GivenTask {
    /// The task.
    pub task: NewTask,
    /// Whether the caller has given `priority`.
    pub has_priority: bool,
    /// Whether the caller has given `delay_ms`.
    pub has_delay: bool,
}

impl From<NewTask> for GivenTask {
    fn from(task: NewTask) -> Self {
        Self {
            has_priority: task.priority != Priority::default(),
            has_delay: task.delay_ms > 0,
            task,
        }
    }
}

/// A [`NewSchedule`](crate::NewSchedule), with the same JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GivenSchedule {
    /// The cron expression.
    pub cron: String,
    /// Its time zone.
    #[serde(default = "crate::queue::utc")]
    pub zone: String,
    /// The task to add.
    pub task: GivenTask,
}

impl Serialize for GivenTask {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        /// A task leaves out the fields that have their defaults.
        #[derive(Serialize)]
        struct WithDefaults<'a> {
            #[serde(flatten)]
            task: &'a NewTask,
            #[serde(skip_serializing_if = "Option::is_none")]
            priority: Option<Priority>,
            #[serde(skip_serializing_if = "Option::is_none")]
            delay_ms: Option<u64>,
        }
        let Self { task, has_priority, has_delay } = self;
        let priority = Some(task.priority).filter(|it| *has_priority && *it == Priority::default());
        let delay_ms = Some(task.delay_ms).filter(|ms| *has_delay && *ms == 0);
        WithDefaults { task, priority, delay_ms }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for GivenTask {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Fields)
    }
}

struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = GivenTask;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<GivenTask, A::Error> {
        let mut watched = Watched { map, has_priority: false, has_delay: false };
        let task = NewTask::deserialize(MapAccessDeserializer::new(&mut watched))?;
        Ok(GivenTask { task, has_priority: watched.has_priority, has_delay: watched.has_delay })
    }
}

/// Passes the entries of a map on, and notes its keys.
struct Watched<A> {
    map: A,
    has_priority: bool,
    has_delay: bool,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watched<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let Some(key) = self.map.next_key::<String>()? else { return Ok(None) };
        self.has_priority |= key == "priority";
        self.has_delay |= key == "delay_ms";
        seed.deserialize(key.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

/// Gives a type the schema of another type with the same JSON.
#[cfg(feature = "schema")]
macro_rules! same_schema {
    ($type:ty, $other:ty) => {
        impl schemars::JsonSchema for $type {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                <$other>::schema_name()
            }

            fn schema_id() -> std::borrow::Cow<'static, str> {
                <$other>::schema_id()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <$other>::json_schema(generator)
            }
        }
    };
}

#[cfg(feature = "schema")]
same_schema!(GivenSchedule, crate::NewSchedule);
#[cfg(feature = "schema")]
same_schema!(crate::GivenSubmission, crate::Submission);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_that_were_spelled_out_stay_in_the_json() {
        for fields in [
            "",
            r#","priority":"normal""#,
            r#","priority":"high","delay_ms":0"#,
            r#","delay_ms":5"#,
        ] {
            let text = format!(r#"{{"queue":"default","payload":1.50{fields}}}"#);
            let given: GivenTask = serde_json::from_str(&text).unwrap();
            assert_eq!(serde_json::to_string(&given).unwrap(), text);
        }
    }
}
