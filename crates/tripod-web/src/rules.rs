//! The limits of a queue as fields of a form.

use std::str::FromStr;

use tripod_api::QueueSettings;

use crate::dialog::Field;

pub(crate) fn fields(rules: &QueueSettings) -> Vec<Field> {
    let field = |name: &str, value: Option<&dyn ToString>| {
        let value = value.map(ToString::to_string);
        let label = format!("{name} (now: {})", value.as_deref().unwrap_or("no limit"));
        Field { label, typed: value.unwrap_or_default() }
    };
    vec![
        field("Tasks at once", rules.concurrency.as_ref().map(|tasks| tasks as _)),
        field("Rate of starts", rules.rate.as_ref().map(|rate| rate as _)),
        field("Tasks at once for each key", rules.key_concurrency.as_ref().map(|tasks| tasks as _)),
        field("Rate for each key", rules.key_rate.as_ref().map(|rate| rate as _)),
    ]
}

/// The rules with what was typed into their [`fields`], or how to correct that.
pub(crate) fn read(old: &QueueSettings, fields: &[Field]) -> Result<QueueSettings, &'static str> {
    const COUNT: &str = "Write the number of tasks in digits, such as 8.";
    const RATE: &str = "Write a rate as tasks and a period, such as 10/s or 500/15min.";
    Ok(QueueSettings {
        concurrency: limit(&fields[0]).ok_or(COUNT)?,
        rate: limit(&fields[1]).ok_or(RATE)?,
        key_concurrency: limit(&fields[2]).ok_or(COUNT)?,
        key_rate: limit(&fields[3]).ok_or(RATE)?,
        ..*old
    })
}

/// An empty field means no limit.
fn limit<T: FromStr>(field: &Field) -> Option<Option<T>> {
    Some(field.typed.trim()).filter(|typed| !typed.is_empty()).map(str::parse).transpose().ok()
}
