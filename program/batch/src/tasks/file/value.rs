//! Converts the values of fields.

use std::str::FromStr;

use serde_json::Value;

use super::error::FieldError;

/// Names and values of variables.
pub(super) type Pairs = Vec<(String, String)>;

pub(super) fn text(value: &Value) -> Result<String, FieldError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(FieldError::NotText),
    }
}

/// A list of strings, or a single one.
pub(super) fn texts(value: &Value) -> Result<Vec<String>, FieldError> {
    match value {
        Value::Array(values) => values.iter().map(text).collect(),
        value => Ok(vec![text(value)?]),
    }
}

pub(super) fn number<T: FromStr>(value: &Value) -> Result<T, FieldError> {
    let count = text(value)?;
    // Programs that hold all numbers as floats write `2.0`.
    count.trim_suffix(".0").parse().map_err(|_| FieldError::NotNumber(count))
}

pub(super) fn switch(value: &Value) -> Result<bool, FieldError> {
    value.as_bool().ok_or(FieldError::NotSwitch)
}

pub(super) fn variables(value: &Value) -> Result<Pairs, FieldError> {
    let Value::Object(variables) = value else {
        return Err(FieldError::NotVariables);
    };
    variables.iter().map(|(name, value)| variable(name, value)).collect()
}

pub(super) fn variable(name: &str, value: &Value) -> Result<(String, String), FieldError> {
    match text(value).map_err(|_| FieldError::VariableNotText(name.to_owned()))? {
        _ if !is_name(name) => Err(FieldError::VariableName(name.to_owned())),
        value if value.contains('\0') => Err(FieldError::NulByte(name.to_owned())),
        value => Ok((name.to_owned(), value)),
    }
}

/// Whether `name` is a valid name for a shell variable.
pub(super) fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_in_name)
}

pub(super) fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}
