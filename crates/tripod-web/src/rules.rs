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

/// Returns `current` with the [`fields`] that differ from those of `shown`, or how to correct them.
pub(crate) fn apply(
    typed: &[Field],
    shown: &QueueSettings,
    current: QueueSettings,
) -> Result<QueueSettings, &'static str> {
    const COUNT: &str = "Write the number of tasks in digits, such as 8.";
    const RATE: &str = "Write a rate as tasks and a period, such as 10/s or 500/15min.";
    let shown = fields(shown);
    let edit =
        |place: usize| Some(typed[place].typed.trim()).filter(|text| *text != shown[place].typed);
    Ok(QueueSettings {
        concurrency: limit(edit(0), current.concurrency).map_err(|_| COUNT)?,
        rate: limit(edit(1), current.rate).map_err(|_| RATE)?,
        key_concurrency: limit(edit(2), current.key_concurrency).map_err(|_| COUNT)?,
        key_rate: limit(edit(3), current.key_rate).map_err(|_| RATE)?,
        ..current
    })
}

fn limit<T: FromStr>(edit: Option<&str>, current: Option<T>) -> Result<Option<T>, T::Err> {
    match edit {
        None => Ok(current),
        Some("") => Ok(None),
        Some(text) => text.parse().map(Some),
    }
}
