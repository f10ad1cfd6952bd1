//! Any bytes as the body of a request to `tripod serve`. A body that can be read is the same after
//! it was written and read again. The server refuses a body exactly if a string, list or map in it
//! is longer than the schema allows.
//!
//! The target lowers all limits, so that short inputs can exceed them, and compares the server's
//! check of the text with a check of the built value.
//!
//! Run by `cargo +nightly fuzz run api_body`; the inputs to begin with are in `fuzz/seeds`.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tripod_api::work::{Completions, Failures, Heartbeats, LeaseRequest, Releases};
use tripod_api::{NewSchedule, Policy, QueueSettings, Rescheduling, Selection, Submission};

use limits::SchemaLimits;

#[path = "../../program/server/src/http/limits.rs"]
#[allow(dead_code, reason = "the server checks more than bodies")]
mod limits;

/// The first byte is a digit or a colon, and says whose body the others are.
fuzz_target!(|bytes: &[u8]| {
    let Some((which, body)) = bytes.split_first() else { return };
    match which.wrapping_sub(b'0') % 11 {
        0 => read::<Submission>(body, &SUBMISSION),
        1 => read::<LeaseRequest>(body, &LEASE_REQUEST),
        2 => read::<Heartbeats>(body, &HEARTBEATS),
        3 => read::<Completions>(body, &COMPLETIONS),
        4 => read::<Failures>(body, &FAILURES),
        5 => read::<Releases>(body, &RELEASES),
        6 => read::<Selection>(body, &SELECTION),
        7 => read::<Rescheduling>(body, &RESCHEDULING),
        8 => read::<QueueSettings>(body, &QUEUE_SETTINGS),
        9 => read::<NewSchedule>(body, &NEW_SCHEDULE),
        _ => read::<Policy>(body, &POLICY),
    }
});

static SUBMISSION: LazyLock<Known> = LazyLock::new(Known::of::<Submission>);
static LEASE_REQUEST: LazyLock<Known> = LazyLock::new(Known::of::<LeaseRequest>);
static HEARTBEATS: LazyLock<Known> = LazyLock::new(Known::of::<Heartbeats>);
static COMPLETIONS: LazyLock<Known> = LazyLock::new(Known::of::<Completions>);
static FAILURES: LazyLock<Known> = LazyLock::new(Known::of::<Failures>);
static RELEASES: LazyLock<Known> = LazyLock::new(Known::of::<Releases>);
static SELECTION: LazyLock<Known> = LazyLock::new(Known::of::<Selection>);
static RESCHEDULING: LazyLock<Known> = LazyLock::new(Known::of::<Rescheduling>);
static QUEUE_SETTINGS: LazyLock<Known> = LazyLock::new(Known::of::<QueueSettings>);
static POLICY: LazyLock<Known> = LazyLock::new(Known::of::<Policy>);
static NEW_SCHEDULE: LazyLock<Known> = LazyLock::new(Known::of::<NewSchedule>);

/// A schema with small limits, and what the server makes of it.
struct Known {
    schema: Value,
    definitions: Value,
    limits: SchemaLimits,
}

impl Known {
    fn of<T: JsonSchema>() -> Self {
        let mut generator = SchemaGenerator::default();
        let mut schema = generator.subschema_for::<T>().to_value();
        let mut definitions = generator.take_definitions(true).into();
        lower(&mut schema);
        lower(&mut definitions);
        let limits = SchemaLimits::of(&schema, &definitions);
        Self { schema, definitions, limits }
    }
}

/// Lowers every limit, so that short texts can exceed it.
fn lower(schema: &mut Value) {
    let chars_max = if schema["format"] == "date-time" { 30 } else { 9 };
    match schema {
        Value::Object(fields) => {
            for (name, value) in fields {
                match name.as_str() {
                    "maxLength" => *value = chars_max.into(),
                    "maxItems" | "maxProperties" | "x-maxDepth" => *value = 2.into(),
                    "x-maxBytes" => *value = 20.into(),
                    _ => lower(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(lower),
        _ => {}
    }
}

fn read<T: DeserializeOwned + Serialize>(body: &[u8], known: &Known) {
    let checked = known.limits.check(body);
    if let Err(excess) = &checked {
        assert!(excess.to_string().contains(", and the limit is "));
    }
    let Ok(value) = serde_json::from_slice::<T>(body) else { return };
    let text = serde_json::to_string(&value).expect("what was read can be written");
    let again: T = serde_json::from_str(&text).expect("what was written can be read");
    assert_eq!(serde_json::to_string(&again).expect("it can be written"), text);
    let Known { schema, definitions, .. } = known;
    if checked.is_ok()
        && let Ok(built) = serde_json::from_str::<Value>(&text)
    {
        assert!(fits(&built, schema, definitions, false), "{built}");
    }
    // The length of a JSON text depends on how it is written, and of two equal names a map has only
    // the last.
    let Ok(built) = serde_json::from_slice::<Value>(body) else { return };
    if built.to_string().as_bytes() == body {
        assert_eq!(fits(&built, schema, definitions, true), checked.is_ok(), "{built}");
    }
}

/// Whether a value of the right form is within the limits of `schema`; those for the length of JSON
/// texts count if `has_text` says so.
fn fits(value: &Value, schema: &Value, definitions: &Value, has_text: bool) -> bool {
    let within =
        |len: usize, name: &str| schema[name].as_u64().is_none_or(|most| len as u64 <= most);
    let below = |value: &Value, name: &str| fits(value, &schema[name], definitions, has_text);
    if let Some(path) = schema["$ref"].as_str()
        && !fits(
            value,
            &definitions[path.rsplit('/').next().unwrap_or(path)],
            definitions,
            has_text,
        )
    {
        return false;
    }
    let forms = ["allOf", "anyOf", "oneOf"].iter().filter_map(|name| schema[name].as_array());
    if !forms.flatten().all(|form| fits(value, form, definitions, has_text)) {
        return false;
    }
    let own = match value {
        Value::String(text) => within(text.chars().count(), "maxLength"),
        Value::Array(items) => {
            within(items.len(), "maxItems") && items.iter().all(|item| below(item, "items"))
        }
        Value::Object(entries) => {
            within(entries.len(), "maxProperties")
                && entries.iter().all(|(name, value)| {
                    let field = &schema["properties"][name];
                    let schema =
                        if field.is_null() { &schema["additionalProperties"] } else { field };
                    below(&name.as_str().into(), "propertyNames")
                        && fits(value, schema, definitions, has_text)
                })
        }
        _ => true,
    };
    own && (!has_text || within(value.to_string().len(), "x-maxBytes"))
        && within(depth(value), "x-maxDepth")
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(entries) => 1 + entries.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}
