//! Checks the labels that name the [hook](HOOK_LABEL) of a task. The queue adds a hook without
//! asking for permission again.

use std::collections::BTreeMap;

use tripod::queue::HOOK_LABEL;
use tripod_api::{Problem, is_command_queue};

use crate::access::tokens::Role;
use crate::http::handler::AuthorizedCall;
use crate::problems::{forbidden, invalid};

/// Checks the `labels` of a task for `queue`. The hooks of other kinds count too, since children
/// inherit labels.
pub(crate) fn check(
    call: &AuthorizedCall,
    queue: &str,
    labels: &BTreeMap<String, String>,
) -> Result<(), Problem> {
    for (name, target) in labels.iter().filter(|(name, _)| name.starts_with(HOOK_LABEL)) {
        let parts = target.split_once('/').filter(|(_, kind)| !kind.is_empty());
        let Some((hook_queue, _)) = parts else {
            return Err(invalid(format!("the label {name:?} needs the form QUEUE/KIND")));
        };
        if is_command_queue(hook_queue) {
            return Err(invalid("a hook cannot be a command"));
        }
        if hook_queue != queue && !call.caller.has(Role::Submit) {
            return Err(forbidden(format!(
                "a hook in another queue, {hook_queue:?}, needs the role submit too"
            )));
        }
    }
    Ok(())
}
