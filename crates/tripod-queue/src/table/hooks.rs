//! Adds the hook of a task that has ended: a second task, which gets the outcome of the first.
//! These are rules of level 7 (see `Action::level`).
//!
//! One entry of the log both ends the task and adds its hook. So there is one hook for each end,
//! even after a crash.

use std::sync::Arc;

use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::Table;
use super::functions::OPTION_LABELS;
use super::queue::is_for_commands;
use super::record::Task;
use crate::effect::Effect;
use crate::queue::is_queue_name;
use crate::task::{NewTask, TaskId};

/// The beginning of the label that names the hook of a task: `tripod.on_end.KIND` with the value
/// `QUEUE/KIND`. The name has the task's own kind, because children inherit labels.
///
/// The queue adds the hook when the task succeeds, dies or is cancelled, even if the hook's queue
/// is closed or full. Its payload is `{"outcome": {...}}`, with the fields `task`, `queue`, `kind`,
/// `state`, `attempts`, `arguments`, `result` and `error`. A payload or result that is not JSON
/// becomes `null`. A hook has no hook of its own.
pub const HOOK_LABEL: &str = "tripod.on_end.";
/// The beginning of the label that marks a hook. Its value is the ID of the task that has ended.
const END_LABEL: &str = "tripod.end_of.";
/// The label with the context of a trace. It is the only one of Tripod's own labels that a hook
/// inherits.
const TRACE_LABEL: &str = "tripod.trace";

/// The text of `bytes` if they are JSON. It is not parsed into a value, which could change its
/// numbers.
fn json_or_null(bytes: &[u8]) -> &str {
    let is_json = |text: &&str| serde_json::from_str::<IgnoredAny>(text).is_ok();
    str::from_utf8(bytes).ok().filter(is_json).unwrap_or("null")
}

/// The payload of a command of `tripod serve` without the values of its variables, which only
/// admins may see; `None` for any other task.
fn without_variables(queue: &str, payload: &[u8]) -> Option<String> {
    is_for_commands(queue).then_some(())?;
    let mut payload: Value = serde_json::from_slice(payload).ok()?;
    let variables = payload.pointer_mut("/command/environment")?.as_object_mut()?;
    variables.values_mut().for_each(|value| *value = json!(""));
    Some(payload.to_string())
}

impl Task {
    /// The value of the label whose name is `prefix` and the kind of this task.
    fn option_label(&self, prefix: &str) -> Option<&str> {
        let mut labels = self.cold.as_ref()?.labels.iter();
        let found = labels.find(|(name, _)| name.strip_prefix(prefix) == Some(&self.kind));
        found.map(|(_, value)| &**value)
    }
}

impl Table {
    pub(super) fn add_hook(&mut self, id: TaskId) -> Option<Effect> {
        let mut hook = self.hook_of(id)?;
        self.fill_options(&mut hook);
        let due = hook.due(self.now);
        Some(Effect::Added(self.add_new(self.names[&hook.queue], hook, due, &[])))
    }

    fn hook_of(&self, id: TaskId) -> Option<NewTask> {
        let task = self.tasks.get(id).filter(|_| self.has_level_7)?;
        let target =
            task.option_label(HOOK_LABEL).filter(|_| task.option_label(END_LABEL).is_none());
        let (queue, kind) = target?.split_once('/')?;
        let (own_queue, end) = (&self.queues[task.queue as usize].name, task.end.as_ref()?);
        let hidden =
            self.level_8.as_ref().and_then(|_| without_variables(own_queue, &task.payload));
        let fields = [
            ("task", &*id.to_string()),
            ("queue", &json!(**own_queue).to_string()),
            ("kind", &json!(*task.kind).to_string()),
            ("state", &json!(task.state.as_str()).to_string()),
            ("attempts", &task.attempts.to_string()),
            ("arguments", hidden.as_deref().unwrap_or_else(|| json_or_null(&task.payload))),
            ("result", json_or_null(&end.result)),
            ("error", &json!(*end.error).to_string()),
        ]
        .map(|(name, value)| format!(r#""{name}":{value}"#));
        let payload = format!(r#"{{"outcome":{{{}}}}}"#, fields.join(","));
        // If the hook's queue does not exist, the hook waits in the task's own queue, where an
        // operator can see it.
        let found = self.names.get_key_value(queue).filter(|_| is_queue_name(queue));
        let queue = found.map_or(own_queue, |(name, _)| name);
        let mut hook = NewTask::new(Arc::clone(queue), payload).kind(kind);
        let labels = task.cold.iter().flat_map(|cold| &cold.labels);
        hook.labels.extend(
            labels
                .filter(|(name, _)| !name.starts_with(OPTION_LABELS) || **name == *TRACE_LABEL)
                .cloned(),
        );
        Some(hook.label(format!("{END_LABEL}{kind}"), id.to_string()))
    }
}
