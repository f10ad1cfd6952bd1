//! The limits for the strings, lists and maps of a request.
//!
//! The schemas state the limits as `maxLength`, `maxItems` and `maxProperties`, and the server
//! enforces the schemas. It refuses a longer string with the status 413, and a longer list or map
//! with 422. Responses have no limits, because a data directory that an earlier version wrote may
//! contain longer texts.
//!
//! The server does not parse payloads, results and progress. Their schemas limit the length of the
//! JSON text as `x-maxBytes`, and the nesting of its lists and objects as `x-maxDepth`.

/// The maximum length of the name of a queue or schedule.
pub const QUEUE_CHARS_MAX: usize = 100;

/// The maximum length of the name of a worker, a step, a kind, a key, and the name or value of a
/// label.
pub const NAME_CHARS_MAX: usize = 1_024;

/// The maximum number of labels of a task or filter.
pub const LABELS_MAX: usize = 1_000;

/// The maximum number of queues in a lease request: as many as a server can have.
pub const QUEUES_MAX: usize = 10_000;

/// The maximum number of kinds in a lease request.
pub const KINDS_MAX: usize = 1_000;

/// The maximum number of steps of a task.
pub const STEPS_MAX: usize = 10_000;

/// The maximum number of tasks that one request adds or changes.
pub const TASKS_MAX: usize = 10_000;

/// The maximum number of leases that one request renews or ends.
pub const CLAIMS_MAX: usize = 100_000;

/// The maximum number of tasks that one task can depend on.
pub const AFTER_MAX: usize = 100_000;

/// The maximum number of states in a filter, including duplicates.
pub const STATES_MAX: usize = 100;

/// The maximum length of a payload, result or progress, as JSON text.
pub const JSON_BYTES_MAX: usize = 1 << 20;

/// The maximum nesting of lists and objects in a payload, result or progress. Common parsers refuse
/// deeper nesting.
pub const JSON_DEPTH_MAX: usize = 1_000;

/// The maximum length of a word of a command, or of the name of an environment variable. A whole
/// command is limited to the size of a payload, so no stored command can exceed this limit.
pub const WORD_CHARS_MAX: usize = JSON_BYTES_MAX;

/// The maximum number of words, and of environment variables, of a command. Each word or variable
/// takes at least three bytes of JSON.
pub const WORDS_MAX: usize = JSON_BYTES_MAX / 3;

/// The maximum length of a cron expression.
pub const CRON_CHARS_MAX: usize = 1_024;

/// The maximum length of the name of a time zone.
pub const ZONE_CHARS_MAX: usize = 100;

/// The maximum length of a timestamp.
pub const TIME_CHARS_MAX: usize = 100;

/// The maximum size of a request body.
pub const BODY_BYTES_MAX: usize = 16 << 20;

#[cfg(feature = "schema")]
pub(crate) use schema::{children, environment, json, labels, schedules, steps};

/// The limits for which `schemars` has no attribute.
#[cfg(feature = "schema")]
mod schema {
    use schemars::Schema;
    use serde_json::json;

    use super::{
        JSON_BYTES_MAX, JSON_DEPTH_MAX, LABELS_MAX, NAME_CHARS_MAX, STEPS_MAX, TASKS_MAX,
        WORD_CHARS_MAX, WORDS_MAX,
    };

    /// Limits a map from names to names.
    pub(crate) fn labels(schema: &mut Schema) {
        map(schema, LABELS_MAX, NAME_CHARS_MAX);
        let value = json!({ "type": "string", "maxLength": NAME_CHARS_MAX });
        schema.insert("additionalProperties".to_owned(), value);
    }

    /// Limits a map from names to words.
    pub(crate) fn environment(schema: &mut Schema) {
        map(schema, WORDS_MAX, WORD_CHARS_MAX);
    }

    /// Limits a map from names to any JSON.
    pub(crate) fn steps(schema: &mut Schema) {
        map(schema, STEPS_MAX, NAME_CHARS_MAX);
        let mut value = Schema::default();
        json(&mut value);
        schema.insert("additionalProperties".to_owned(), value.to_value());
    }

    /// Limits a map from names to lists of tasks.
    pub(crate) fn children(schema: &mut Schema) {
        map(schema, STEPS_MAX, NAME_CHARS_MAX);
        if let Some(list) = schema.get_mut("additionalProperties") {
            list["maxItems"] = TASKS_MAX.into();
        }
    }

    /// Limits a map from names to schedules.
    pub(crate) fn schedules(schema: &mut Schema) {
        map(schema, LABELS_MAX, NAME_CHARS_MAX);
    }

    fn map(schema: &mut Schema, entries_max: usize, name_chars_max: usize) {
        schema.insert("maxProperties".to_owned(), entries_max.into());
        schema.insert("propertyNames".to_owned(), json!({ "maxLength": name_chars_max }));
    }

    /// Limits a value that may be any JSON.
    pub(crate) fn json(schema: &mut Schema) {
        schema.insert("x-maxBytes".to_owned(), JSON_BYTES_MAX.into());
        schema.insert("x-maxDepth".to_owned(), JSON_DEPTH_MAX.into());
    }
}
