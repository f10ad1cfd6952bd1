//! Converts the values of fields. An error is a phrase that says what to write instead.

use serde_json::Value;

use super::reference::ExpandError;

/// Names and values of variables.
pub(crate) type Pairs = Vec<(String, String)>;

/// Why a field cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FieldError {
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Expand(#[from] ExpandError),
}

impl From<String> for FieldError {
    fn from(phrase: String) -> Self {
        Self::Invalid(phrase)
    }
}

pub(crate) fn text(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err("write one text in quotes".to_owned()),
    }
}

/// A list of strings, or a single one.
pub(crate) fn texts(value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::Array(values) => values.iter().map(text).collect(),
        value => Ok(vec![text(value)?]),
    }
}

pub(crate) fn switch(value: &Value) -> Result<bool, String> {
    value.as_bool().ok_or_else(|| "write true or false, without quotes".to_owned())
}

/// A table of variables.
pub(crate) fn variables(value: &Value) -> Result<Pairs, String> {
    let Value::Object(variables) = value else {
        return Err("write it as { NAME = \"value\" }".to_owned());
    };
    variables.iter().map(|(name, value)| variable(name, value)).collect()
}

pub(crate) fn variable(name: &str, value: &Value) -> Result<(String, String), String> {
    match text(value).map_err(|problem| format!("{name}: {problem}"))? {
        _ if !is_name(name) => {
            Err(format!("invalid variable name `{name}`; use letters, digits and _"))
        }
        value if value.contains('\0') => {
            Err(format!("{name} contains a NUL byte, which a variable cannot hold"))
        }
        value => Ok((name.to_owned(), value)),
    }
}

/// Whether a shell takes it as the name of a variable.
pub(crate) fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_in_name)
}

pub(crate) fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}
