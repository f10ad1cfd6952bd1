//! The field `ready` of a service.

use serde_json::Value;

use super::command::TaskCommand;
use super::error::FieldError;
use super::value;
use super::vars::Scope;
use crate::batch::tasks::readiness::Readiness;

#[derive(Debug)]
pub(super) enum Ready {
    /// The command runs in the directory of its task, which is known only when all fields are read.
    Command(TaskCommand),
    Other(Readiness),
}

impl Ready {
    pub(super) fn read(
        value: &Value,
        scope: Scope<'_>,
        stops_on_error: bool,
    ) -> Result<Self, FieldError> {
        let Value::Object(_) = value else {
            return TaskCommand::read(value, scope, stops_on_error).map(Self::Command);
        };
        Ok(Self::Other(of_table(&scope.fill(value)?)?))
    }
}

fn of_table(table: &Value) -> Result<Readiness, FieldError> {
    let only = table.as_object().filter(|table| table.len() == 1).and_then(|it| it.iter().next());
    match only.and_then(|(name, value)| Some((name.as_str(), value::text(value).ok()?))) {
        Some(("port", port)) => match port.parse() {
            Ok(port @ 1..) => Ok(Readiness::Port(port)),
            _ => Err(FieldError::Port(port)),
        },
        Some(("output", text)) if !text.is_empty() => Ok(Readiness::Output(text)),
        _ => Err(FieldError::NotReadiness),
    }
}
