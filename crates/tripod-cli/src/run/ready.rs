//! The field `ready` of a service.

use serde_json::Value;

use super::command::Command;
use super::value;
use super::vars::Scope;
use crate::map::Readiness;

#[derive(Debug)]
pub(super) enum Ready {
    /// It runs in the directory of its task, which is known only after all fields.
    Command(Command),
    Other(Readiness),
}

impl Ready {
    /// # Errors
    /// A phrase that says what to write instead.
    pub(super) fn read(
        value: &Value,
        scope: Scope<'_>,
        stops_on_error: bool,
    ) -> Result<Self, String> {
        let Value::Object(table) = value else {
            return Command::read(value, scope, stops_on_error).map(Self::Command);
        };
        let only = table.iter().next().filter(|_| table.len() == 1);
        let only = only.and_then(|(name, value)| {
            Some((name.as_str(), scope.fill_text(&value::text(value).ok()?)))
        });
        match only {
            Some(("port", port)) => match port.parse() {
                Ok(port @ 1..) => Ok(Self::Other(Readiness::Port(port))),
                _ => Err(format!("invalid port {port:?}; write a number from 1 to 65535")),
            },
            Some(("output", text)) if !text.is_empty() => Ok(Self::Other(Readiness::Output(text))),
            _ => Err("write a command, { port = 5432 } or { output = \"listening\" }".to_owned()),
        }
    }
}
