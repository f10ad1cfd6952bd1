//! The limits of a queue as fields of a form.

use std::str::FromStr;

use tripod_api::{Queue, QueueSettings};

use crate::dialog::Field;

/// The state of the form, besides its fields.
#[derive(Debug)]
pub(crate) struct Edit {
    pub(crate) queue: String,
    /// The settings whose values the labels of the fields show as "now".
    pub(crate) shown: QueueSettings,
    /// The ID of the request that reads the current settings. It is sent when the user confirms the
    /// dialog.
    pub(crate) reading: Option<u32>,
    /// Why nothing was saved.
    pub(crate) refusal: Option<String>,
}

impl Edit {
    pub(crate) fn of(queue: &Queue) -> Self {
        Self { queue: queue.name.clone(), shown: queue.settings, reading: None, refusal: None }
    }

    /// Updates the form to the `current` settings, but keeps the text of the fields that the user
    /// has edited. Returns whether a limit has changed since the form showed it.
    pub(crate) fn catch_up(&mut self, form: &mut [Field], current: QueueSettings) -> bool {
        let mut has_changed = false;
        for ((field, old), new) in form.iter_mut().zip(fields(&self.shown)).zip(fields(&current)) {
            has_changed |= old.typed != new.typed;
            field.label = new.label;
            if field.typed == old.typed {
                field.typed = new.typed;
            }
        }
        self.shown = current;
        has_changed
    }
}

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

/// Returns `old` with the limits that were typed into its [`fields`]. If a field is invalid,
/// returns a hint on how to correct it.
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

/// Parses the limit in a field. Returns `Some(None)` for an empty field, which means no limit, and
/// `None` for invalid text.
fn limit<T: FromStr>(field: &Field) -> Option<Option<T>> {
    Some(field.typed.trim()).filter(|typed| !typed.is_empty()).map(str::parse).transpose().ok()
}
