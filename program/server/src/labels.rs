//! Checks the labels that begin with `tripod.`. They are options, so a mistake in one must not pass
//! for a mere label.

use std::collections::BTreeMap;

use tripod::queue::HOOK_LABEL;
use tripod_api::hints::{EXPIRES_LABEL, MEMORY_LABEL, MODEL_LABEL};
use tripod_api::{Problem, is_command_queue};
use tripod_text::units::parse_size;

use crate::access::tokens::Role;
use crate::convert;
use crate::http::handler::AuthorizedCall;
use crate::problems::{forbidden, invalid};

/// Checks the `labels` of a task for `queue`. The options of other kinds count too, since children
/// inherit labels.
pub(crate) fn check(
    call: &AuthorizedCall,
    queue: &str,
    labels: &BTreeMap<String, String>,
) -> Result<(), Problem> {
    for (name, value) in labels {
        let Some(rest) = name.strip_prefix("tripod.") else { continue };
        let kind = rest.split_once('.').map_or("", |(_, kind)| kind);
        match &name[..name.len() - kind.len()] {
            "tripod.trace" | "tripod.notice" => {}
            _ if kind.is_empty() => return Err(unknown(name)),
            HOOK_LABEL => check_hook(call, queue, name, value)?,
            EXPIRES_LABEL => _ = convert::expiry(labels, kind)?,
            MEMORY_LABEL => {
                parse_size(value)
                    .map_err(|error| invalid(format!("the label {name:?}: {error}")))?;
            }
            MODEL_LABEL | "tripod.end_of." => {}
            _ => return Err(unknown(name)),
        }
    }
    Ok(())
}

/// Checks that a command of this `kind` has no option of another kind, since it has no children.
pub(crate) fn check_kind(kind: &str, labels: &BTreeMap<String, String>) -> Result<(), Problem> {
    let is_of_another = |name: &&String| {
        let options = [HOOK_LABEL, EXPIRES_LABEL, MEMORY_LABEL, MODEL_LABEL];
        options.iter().any(|option| name.strip_prefix(option).is_some_and(|own| own != kind))
    };
    labels.keys().find(is_of_another).map_or(Ok(()), |name| {
        Err(invalid(format!(
            "the label {name:?} has no effect, since this command's kind is {kind:?}"
        )))
    })
}

fn unknown(name: &str) -> Problem {
    invalid(format!(
        "unknown label {name:?}; those of Tripod are tripod.trace, and {HOOK_LABEL}KIND, \
         {EXPIRES_LABEL}KIND, {MEMORY_LABEL}KIND and {MODEL_LABEL}KIND"
    ))
}

/// The queue adds a [hook](HOOK_LABEL) without asking for permission again.
fn check_hook(call: &AuthorizedCall, queue: &str, name: &str, target: &str) -> Result<(), Problem> {
    let parts = target.split_once('/').filter(|(_, kind)| !kind.is_empty());
    let Some((hook_queue, _)) = parts else {
        return Err(invalid(format!("the label {name:?} needs the form QUEUE/KIND")));
    };
    if is_command_queue(hook_queue) {
        return Err(invalid("a hook cannot be a command"));
    }
    if hook_queue == queue {
        return Ok(());
    }
    if !call.caller.has(Role::Submit) {
        return Err(forbidden(format!(
            "a hook in another queue, {hook_queue:?}, needs the role submit too"
        )));
    }
    if call.server.queue.look(|table| table.queue(hook_queue).is_none()) {
        return Err(invalid(format!(
            "the label {name:?} names the queue {hook_queue:?}, which does not exist; \
             `tripod queues --add` creates it"
        )));
    }
    Ok(())
}
