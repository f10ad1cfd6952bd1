//! The field `ready` of a service.

use serde_json::Value;

use super::command::Command;
use super::value::{self, FieldError};
use super::vars::Scope;
use crate::batch::tasks::readiness::Readiness;

#[derive(Debug)]
pub(crate) enum Ready {
    /// It runs in the directory of its task, which is known only after all fields.
    Command(Command),
    Other(Readiness),
}

impl Ready {
    /// # Errors
    /// A phrase that says what to write instead.
    pub(crate) fn read(
        value: &Value,
        scope: Scope<'_>,
        stops_on_error: bool,
    ) -> Result<Self, FieldError> {
        let Value::Object(_) = value else {
            return Command::read(value, scope, stops_on_error).map(Self::Command);
        };
        Ok(Self::Other(of_table(&scope.fill(value)?)?))
    }
}

fn of_table(table: &Value) -> Result<Readiness, String> {
    let only = table.as_object().filter(|table| table.len() == 1).and_then(|it| it.iter().next());
    match only.and_then(|(name, value)| Some((name.as_str(), value::text(value).ok()?))) {
        Some(("port", port)) => match port.parse() {
            Ok(port @ 1..) => Ok(Readiness::Port(port)),
            _ => Err(format!("invalid port {port:?}; write a number from 1 to 65535")),
        },
        Some(("output", text)) if !text.is_empty() => Ok(Readiness::Output(text)),
        _ => Err("write a command, { port = 5432 } or { output = \"listening\" }".to_owned()),
    }
}
