//! Reads a task file: TOML with a table `[task.NAME]` for each task, or JSON objects.
//!
//! JSON can be an object per line or a list of objects. Both formats produce the same entries;
//! [`super::task`] interprets their fields, and [`super::preamble`] the keys for the whole file.

use serde_json::Value;
use serde_json::value::RawValue;
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};
use tripod_text::text_file::{Lines, lookalike};

use super::error::Problem;
use super::object::Object;
use super::preamble::KEYS;

/// The contents of a file, in its order.
#[derive(Debug, Default)]
pub(super) struct TaskFileContents {
    /// The keys for the whole file.
    pub(super) preamble: Vec<Field>,
    pub(super) entries: Vec<TaskEntry>,
    /// A hash of the whole text.
    pub(super) sha256: String,
}

/// A task as written in the file.
#[derive(Debug)]
pub(super) struct TaskEntry {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) value: Value,
}

/// # Errors
/// If the text is neither TOML nor JSON, or contains anything but tasks and the keys of a file.
pub(super) fn read(text: &str) -> Result<TaskFileContents, Problem> {
    let start = skip_comments(text);
    // No TOML file begins with a brace, or with `[{` or `[]`.
    let is_list =
        start.strip_prefix('[').is_some_and(|rest| skip_comments(rest).starts_with(['{', ']']));
    let lines = Lines::of(text);
    match is_list || start.starts_with('{') {
        true => read_json(text, &lines, is_list),
        false => read_toml(text, &lines),
    }
}

/// The text from its first line that is not a comment.
fn skip_comments(text: &str) -> &str {
    let mut rest = text.trim_start();
    while is_comment(rest) {
        rest = rest.split_once('\n').map_or("", |(_, rest)| rest).trim_start();
    }
    rest
}

/// Whether `text` begins with a TOML comment, or with the `//` comment that users write in JSON.
fn is_comment(text: &str) -> bool {
    text.starts_with('#') || text.starts_with("//")
}

fn read_json(text: &str, lines: &Lines, is_list: bool) -> Result<TaskFileContents, Problem> {
    let bad = |error: &serde_json::Error| {
        let line = error.line().max(1);
        let hint = match text.lines().nth(line - 1).map(str::trim_start).is_some_and(is_comment) {
            true => "; JSON has no comments".to_owned(),
            false => lookalike(text, line),
        };
        Problem { line, text: format!("this is not valid JSON: {error}{hint}") }
    };
    let objects: Vec<&RawValue> = if is_list {
        serde_json::from_str(text).map_err(|error| bad(&error))?
    } else {
        let objects = serde_json::Deserializer::from_str(text).into_iter();
        objects.collect::<Result<_, _>>().map_err(|error| bad(&error))?
    };
    let line = |object: &RawValue| lines.at(object.get().as_ptr().addr() - text.as_ptr().addr());
    let mut contents = TaskFileContents::default();
    for object in objects {
        add_json(&mut contents, object.get(), line(object))?;
    }
    Ok(contents)
}

/// Adds a task, or an object that has only keys for the whole file.
fn add_json(contents: &mut TaskFileContents, text: &str, line: usize) -> Result<(), Problem> {
    let problem = |text| Problem { line, text };
    let Object(fields) = serde_json::from_str(text)
        .map_err(|error| problem(format!("this is not a task: {error}")))?;
    // Programs write unset fields as null.
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    let mut fields: Vec<_> = fields.map(|(name, value)| Field { name, line, value }).collect();
    if !fields.is_empty() && fields.iter().all(|field| KEYS.contains(&field.name.as_str())) {
        if let Some(Field { line, .. }) = contents.preamble.first() {
            return Err(problem(format!("line {line} already has the keys for the whole file")));
        }
        contents.preamble = fields;
        return Ok(());
    }
    let name = fields.iter().position(|field| field.name == "name");
    let Some(Value::String(name)) = name.map(|position| fields.remove(position).value) else {
        return Err(problem(
            "the task has no name; add for example \"name\": \"build\"".to_owned(),
        ));
    };
    contents.entries.push(TaskEntry { name, line, fields });
    Ok(())
}

fn read_toml(text: &str, lines: &Lines) -> Result<TaskFileContents, Problem> {
    let table = DeTable::parse(text).map_err(|error| {
        let line = lines.at(error.span().map_or(0, |span| span.start));
        let text = format!("this is not valid TOML: {}{}", error.message(), lookalike(text, line));
        Problem { line, text }
    })?;
    let TaskFileContents { mut preamble, mut entries, .. } = TaskFileContents::default();
    for (key, value) in table.get_ref() {
        let tasks = match value.get_ref() {
            DeValue::Table(tasks) if key.get_ref() == "task" => tasks,
            _ if KEYS.contains(&key.get_ref().as_ref()) => {
                preamble.push(field_of_toml((key, value), lines));
                continue;
            }
            _ => {
                let text = format!(
                    "`{}` is not a task; a task begins with [task.NAME], and the keys for the whole \
                     file are {}",
                    key.get_ref(),
                    KEYS.join(", ")
                );
                return Err(Problem { line: lines.at(key.span().start), text });
            }
        };
        for task in tasks {
            entries.push(task_of_toml(task, lines)?);
        }
    }
    // The parser has sorted the tasks by name.
    entries.sort_by_key(|entry| entry.line);
    Ok(TaskFileContents { preamble, entries, ..TaskFileContents::default() })
}

type TomlEntry<'a> = (&'a Spanned<DeString<'a>>, &'a Spanned<DeValue<'a>>);

fn task_of_toml((name, task): TomlEntry<'_>, lines: &Lines) -> Result<TaskEntry, Problem> {
    let (name, line) = (name.get_ref().to_string(), lines.at(name.span().start));
    let DeValue::Table(fields) = task.get_ref() else {
        let text =
            format!("`{name}` is not a task; write [task.{name}], and its fields below that");
        return Err(Problem { line, text });
    };
    let fields = fields.iter().map(|field| field_of_toml(field, lines));
    Ok(TaskEntry { name, line, fields: fields.collect() })
}

fn field_of_toml((name, value): TomlEntry<'_>, lines: &Lines) -> Field {
    let line = lines.at(name.span().start);
    Field { name: name.get_ref().to_string(), line, value: json(value.get_ref()) }
}

/// Converts a TOML value to JSON. Numbers become strings.
fn json(value: &DeValue<'_>) -> Value {
    match value {
        DeValue::String(text) => text.to_string().into(),
        DeValue::Integer(number) => number.to_string().into(),
        DeValue::Float(number) => number.to_string().into(),
        DeValue::Boolean(is_on) => (*is_on).into(),
        DeValue::Datetime(time) => time.to_string().into(),
        DeValue::Array(values) => values.iter().map(|value| json(value.get_ref())).collect(),
        DeValue::Table(table) => {
            let pairs = table.iter().map(|(k, v)| (k.get_ref().to_string(), json(v.get_ref())));
            Value::Object(pairs.collect())
        }
    }
}
