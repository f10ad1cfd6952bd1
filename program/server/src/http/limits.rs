//! Limits the length of the strings, lists and maps in a request.
//!
//! The server reads its [`SchemaLimits`] from the schemas of the OpenAPI document, so it refuses
//! exactly the values that the document excludes. Responses have no limits.
//!
//! A body is checked before it is parsed, because values can need much more memory than their text,
//! such as a list of a million empty strings. A validator such as `jsonschema` needs the parsed
//! value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::Value;
use serde_json::value::RawValue;

/// The estimated memory of a parsed value without its text. Each field of an object counts as much
/// again.
const VALUE_BYTES: usize = 64;

/// The limits of a value and its inner values.
#[derive(Debug, Default)]
pub(crate) struct SchemaLimits {
    chars_max: Option<usize>,
    items_max: Option<usize>,
    entries_max: Option<usize>,
    /// The maximum length of the JSON text.
    bytes_max: Option<usize>,
    /// The maximum nesting of lists and objects.
    depth_max: Option<usize>,
    /// The limits of the names in a map. `items`, `fields` and `values` have the limits of a list's
    /// items, an object's fields and a map's values.
    names: Option<Box<Self>>,
    items: Option<Box<Self>>,
    fields: BTreeMap<String, Self>,
    values: Option<Box<Self>>,
    /// The memory of a parsed value without its texts.
    built_bytes: usize,
    /// The lowest of all limits, including those of inner values. A text that has at most this many
    /// bytes cannot exceed any limit.
    limit_min: usize,
}

impl SchemaLimits {
    /// Reads the limits from a schema that may refer to `definitions`.
    pub(crate) fn of(schema: &Value, definitions: &Value) -> Self {
        let mut limits = Self::default();
        limits.add(schema, definitions);
        limits.summarize();
        limits
    }

    /// Adds the limits of a schema. If it allows several forms of a value, these differ in type or
    /// in their fields, so their limits can be combined.
    fn add(&mut self, schema: &Value, definitions: &Value) {
        if let Some(path) = schema["$ref"].as_str() {
            self.add(&definitions[path.rsplit('/').next().unwrap_or(path)], definitions);
        }
        for forms in ["allOf", "anyOf", "oneOf"].iter().filter_map(|name| schema[name].as_array()) {
            for form in forms {
                self.add(form, definitions);
            }
        }
        for (limit, name) in [
            (&mut self.chars_max, "maxLength"),
            (&mut self.items_max, "maxItems"),
            (&mut self.entries_max, "maxProperties"),
            (&mut self.bytes_max, "x-maxBytes"),
            (&mut self.depth_max, "x-maxDepth"),
        ] {
            *limit = schema[name].as_u64().and_then(|most| usize::try_from(most).ok()).or(*limit);
        }
        for (below, name) in [
            (&mut self.names, "propertyNames"),
            (&mut self.items, "items"),
            (&mut self.values, "additionalProperties"),
        ] {
            if schema[name].is_object() {
                below.get_or_insert_default().add(&schema[name], definitions);
            }
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            self.fields.entry(name.clone()).or_default().add(field, definitions);
        }
    }

    /// Computes `built_bytes` and `limit_min`, for this value and for the values inside it.
    fn summarize(&mut self) {
        self.built_bytes = VALUE_BYTES * (1 + self.fields.len());
        let own =
            [self.chars_max, self.items_max, self.entries_max, self.bytes_max, self.depth_max];
        self.limit_min = own.into_iter().flatten().min().unwrap_or(usize::MAX);
        let below = [&mut self.names, &mut self.items, &mut self.values].into_iter().flatten();
        for below in below.map(AsMut::as_mut).chain(self.fields.values_mut()) {
            below.summarize();
            self.limit_min = self.limit_min.min(below.limit_min);
        }
    }

    /// Checks a body, and returns the approximate memory of its values without their texts.
    ///
    /// Invalid JSON is checked up to the first error, which the parser reports later.
    pub(crate) fn check(&self, text: &[u8]) -> Result<usize, ExceededLimit> {
        if text.len() <= self.limit_min {
            return Ok(0);
        }
        let mut found = CheckState::default();
        let mut input = serde_json::Deserializer::from_slice(text);
        let _ = Walk { limits: self, found: &mut found }.deserialize(&mut input);
        found.excess.map_or(Ok(found.built_bytes), Err)
    }

    pub(crate) fn has_limit(&self) -> bool {
        self.limit_min < usize::MAX
    }

    /// The limits of an item if the value is a list, otherwise the limits of the value itself.
    pub(crate) fn of_each(&self) -> &Self {
        self.items.as_deref().unwrap_or(self)
    }

    /// Checks the plain text of a parameter.
    pub(crate) fn check_text(&self, name: &str, text: &str) -> Result<(), ExceededLimit> {
        self.excess_of(text).map_or(Ok(()), |excess| Err(excess.within(name)))
    }

    /// Checks how often a parameter is repeated.
    pub(crate) fn check_count(&self, name: &str, items: usize) -> Result<(), ExceededLimit> {
        let excess = ExceededLimit::beyond(self.items_max, items, Measure::Items);
        excess.map_or(Ok(()), |excess| Err(excess.within(name)))
    }

    fn excess_of(&self, text: &str) -> Option<ExceededLimit> {
        let most = self.chars_max.filter(|most| text.len() > *most)?;
        ExceededLimit::beyond(Some(most), text.chars().count(), Measure::Characters)
    }
}

/// A value that exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExceededLimit {
    /// The path to the value, the innermost name first.
    path: Vec<String>,
    measure: Measure,
    len: usize,
    most: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Measure {
    Characters,
    NameCharacters,
    Bytes,
    Levels,
    Items,
    Entries,
}

impl ExceededLimit {
    fn beyond(most: Option<usize>, len: usize, measure: Measure) -> Option<Self> {
        let most = most.filter(|most| len > *most)?;
        Some(Self { path: Vec::new(), measure, len, most })
    }

    fn within(mut self, name: impl Into<String>) -> Self {
        self.path.push(name.into());
        self
    }

    /// Whether the excess is the length of a single string or JSON text, rather than the size or
    /// depth of a list or map.
    pub(crate) fn is_of_one_value(&self) -> bool {
        matches!(self.measure, Measure::Characters | Measure::NameCharacters | Measure::Bytes)
    }
}

impl fmt::Display for ExceededLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, measure, len, most } = self;
        f.write_str("`")?;
        for (depth, name) in path.iter().rev().enumerate() {
            let dot = if depth == 0 || name.starts_with('[') { "" } else { "." };
            write!(f, "{dot}{name}")?;
        }
        match measure {
            Measure::Characters => write!(f, "` has {len} characters")?,
            Measure::NameCharacters => write!(f, "` has a name of {len} characters")?,
            Measure::Bytes => write!(f, "` has {len} bytes")?,
            Measure::Levels => write!(f, "` nests {len} levels deep")?,
            Measure::Items => write!(f, "` has {len} items")?,
            Measure::Entries => write!(f, "` has {len} entries")?,
        }
        write!(f, ", and the limit is {most}")
    }
}

/// The state of a check.
#[derive(Debug, Default)]
struct CheckState {
    built_bytes: usize,
    excess: Option<ExceededLimit>,
}

impl CheckState {
    /// Ends the check if a limit is exceeded.
    fn stop_at<E: Error>(&mut self, excess: Option<ExceededLimit>) -> Result<(), E> {
        self.excess = excess;
        if self.excess.is_some() { Err(E::custom("too long")) } else { Ok(()) }
    }

    fn prepend_to_path(&mut self, name: impl Into<String>) {
        self.excess = self.excess.take().map(|excess| excess.within(name));
    }
}

/// Checks a value while it is parsed, without storing it.
struct Walk<'a> {
    limits: &'a SchemaLimits,
    found: &'a mut CheckState,
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        let Self { limits, found } = self;
        found.built_bytes += limits.built_bytes;
        if !limits.has_limit() {
            return IgnoredAny::deserialize(input).map(drop);
        }
        if limits.bytes_max.is_none() && limits.depth_max.is_none() {
            return input.deserialize_any(Walk { limits, found });
        }
        let text = <&RawValue>::deserialize(input)?.get();
        found.stop_at(ExceededLimit::beyond(limits.bytes_max, text.len(), Measure::Bytes))?;
        if let Some(most) = limits.depth_max.filter(|most| text.len() > *most) {
            found.stop_at(ExceededLimit::beyond(Some(most), depth(text), Measure::Levels))?;
        }
        if limits.fields.is_empty() {
            return Ok(());
        }
        let within = Walk { limits, found };
        serde_json::Deserializer::from_str(text).deserialize_any(within).map_err(D::Error::custom)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.found.stop_at(self.limits.excess_of(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Self { limits, found } = self;
        let mut len = 0;
        loop {
            // Items beyond the limit are counted, but not checked.
            let is_within = limits.items_max.is_none_or(|most| len < most);
            let item = match limits.items.as_deref().filter(|_| is_within) {
                Some(limits) => list.next_element_seed(Walk { limits, found }),
                None => list.next_element::<IgnoredAny>().map(|item| item.map(drop)),
            };
            match item.inspect_err(|_| found.prepend_to_path(format!("[{len}]")))? {
                Some(()) => len += 1,
                None => {
                    return found.stop_at(ExceededLimit::beyond(
                        limits.items_max,
                        len,
                        Measure::Items,
                    ));
                }
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { limits, found } = self;
        let mut len = 0;
        while let Some(FieldName(name)) = map.next_key()? {
            len += 1;
            if let Some(names) = limits.names.as_deref() {
                found.built_bytes += VALUE_BYTES;
                let excess = names.excess_of(&name);
                let of_name = |excess| ExceededLimit { measure: Measure::NameCharacters, ..excess };
                found.stop_at(excess.map(of_name))?;
            }
            let value = match limits.fields.get(&*name).or(limits.values.as_deref()) {
                Some(limits) => map.next_value_seed(Walk { limits, found }),
                None => map.next_value::<IgnoredAny>().map(drop),
            };
            value.inspect_err(|_| found.prepend_to_path(name))?;
        }
        found.stop_at(ExceededLimit::beyond(limits.entries_max, len, Measure::Entries))
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}

/// The name of a field or an entry. It is borrowed from the text unless it has escapes.
#[derive(serde::Deserialize)]
#[serde(transparent)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

/// The nesting of lists and objects in a JSON text.
fn depth(text: &str) -> usize {
    let mut depth = 0;
    let mut deepest = 0;
    let mut is_string = false;
    let mut is_escaped = false;
    for byte in text.bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_string = !is_string,
            b'[' | b'{' if !is_string => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' if !is_string => depth -= 1,
            _ => {}
        }
    }
    deepest
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn schema() -> Value {
        json!({
            "anyOf": [{ "$ref": "#/components/schemas/Task" }, { "type": "null" }],
            "properties": { "tasks": { "items": { "$ref": "#/components/schemas/Task" } } },
        })
    }

    fn limits() -> SchemaLimits {
        let labels = json!({
            "maxProperties": 2,
            "propertyNames": { "maxLength": 5 },
            "additionalProperties": { "maxLength": 4 },
        });
        let task = json!({ "properties": {
            "name": { "maxLength": 3 },
            "after": { "maxItems": 2, "items": { "type": "integer" } },
            "labels": labels,
            "payload": { "x-maxBytes": 14, "x-maxDepth": 3 },
            "number": { "type": "integer" },
        } });
        SchemaLimits::of(&schema(), &json!({ "Task": task }))
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let checked = limits().check(text.as_bytes());
        let said = checked.map_or_else(|excess| excess.to_string(), |_| String::new());
        assert_eq!(said, expected, "{text}");
    }

    #[test]
    fn values_beyond_a_limit_are_named() {
        check(r#"{"name":"äöü","number":12345678}"#, "");
        check(r#"{"name":"äöüß"}"#, "`name` has 4 characters, and the limit is 3");
        check(r#"{"name":"\u00e4\n\"","after":[1,2]}"#, "");
        check(r#"{"n\u0061me":"abcd"}"#, "`name` has 4 characters, and the limit is 3");
        check(r#"{"after":[1,2,3,4]}"#, "`after` has 4 items, and the limit is 2");
        check(r#"{"labels":{"team":"abcd","b":""}}"#, "");
        check(
            r#"{"labels":{"team":"abcde"}}"#,
            "`labels.team` has 5 characters, and the limit is 4",
        );
        check(r#"{"labels":{"a":"","b":"","c":""}}"#, "`labels` has 3 entries, and the limit is 2");
        check(
            r#"{"labels":{"longer":""}}"#,
            "`labels` has a name of 6 characters, and the limit is 5",
        );
        check(r#"{"payload":[[[ 1,"[[" ]]]}"#, "");
        check(r#"{"payload":[[[ 1,"[[[" ]]]}"#, "`payload` has 15 bytes, and the limit is 14");
        check(r#"{"payload":[{"a":[[]]}]}"#, "`payload` nests 4 levels deep, and the limit is 3");
        check(
            r#"{"tasks":[{"name":""},{"name":"abcd"}]}"#,
            "`tasks[1].name` has 4 characters, and the limit is 3",
        );
    }

    #[test]
    fn invalid_json_is_left_to_the_parser() {
        for text in [
            "",
            "[",
            r#"{"name":7}"#,
            r#"{"name":["abcd"]}"#,
            r#"{"name" "abcd"}"#,
            "\u{1}\u{2}\u{3}",
        ] {
            check(text, "");
        }
    }

    #[test]
    fn small_values_need_more_memory_than_their_text() {
        let text = format!(r#"{{"tasks":[{}]}}"#, vec!["{}"; 1_000].join(","));
        let built_bytes = limits().check(text.as_bytes()).unwrap();
        assert!(built_bytes >= 1_000 * 6 * VALUE_BYTES, "{built_bytes}");
    }
}
