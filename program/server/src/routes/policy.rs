//! Checks and converts the policy of a queue.
//!
//! A *notice* is a task that a queue adds to report dead or late tasks, and its *recipient* is a
//! queue or a command. A command is stored as a recipient that names a queue of commands, with the
//! command itself in the extra fields that each notice gets.

use std::time::Duration;

use tripod::queue;
use tripod_api::{
    ANY_MEMBER, COMMAND_QUEUE, NewTask, Policy, Problem, Recipient, command_queue_of,
    is_command_queue,
};

use crate::access::Caller;
use crate::commands::command_queue::{self, StoredCommand};
use crate::http::handler::AuthorizedCall;
use crate::problems::invalid;

/// The time limit of a command that handles a notice. Without it, a command that hangs would occupy
/// one more job slot each minute.
const TIMEOUT_MS: u64 = 60_000;

/// Checks a policy that replaces `old`. If either has a command, the caller must be allowed to add
/// commands.
pub(super) fn accept(
    call: &AuthorizedCall,
    old: &queue::Policy,
    new: Policy,
) -> Result<queue::Policy, Problem> {
    old.recipients().try_for_each(|to| command_queue::allow_change(&call.caller, to.queue()))?;
    let accept = |to: Option<Recipient>| to.map(|to| accept_recipient(call, to)).transpose();
    Ok(queue::Policy::default()
        .fair(new.fair)
        .on_dead(accept(new.on_dead)?)
        .on_late(accept(new.on_late)?)
        .late_after(Duration::from_millis(new.late_after_ms)))
}

fn accept_recipient(
    call: &AuthorizedCall,
    recipient: Recipient,
) -> Result<queue::Recipient, Problem> {
    match recipient {
        Recipient::Queue(name) if is_command_queue(&name) => {
            Err(invalid(format!("queue {name:?} has no workers; give a command instead")))
        }
        Recipient::Queue(name) => Ok(queue::Recipient::new(name)),
        Recipient::Command(command) => {
            // In a cluster, let any member run the command, since the member that got this request
            // may be the one that fails.
            let queue = call
                .server
                .name()
                .map_or(COMMAND_QUEUE.to_owned(), |_| command_queue_of(ANY_MEMBER));
            let task = NewTask {
                command: Some(command),
                timeout_ms: Some(TIMEOUT_MS),
                ..NewTask::default()
            };
            let stored = command_queue::accept(&call.caller, task)?.payload;
            let fields = serde_json::from_str(stored.get()).map_err(invalid)?;
            Ok(queue::Recipient::with_fields(queue, fields))
        }
    }
}

/// A policy as the caller may see it.
pub(super) fn show(caller: &Caller, policy: &queue::Policy) -> Policy {
    let mut shown = Policy::default();
    shown.fair = policy.fair;
    shown.on_dead = policy.on_dead.as_ref().map(|to| show_recipient(caller, to));
    shown.on_late = policy.on_late.as_ref().map(|to| show_recipient(caller, to));
    shown.late_after_ms = policy.late_after_ms;
    shown
}

fn show_recipient(caller: &Caller, recipient: &queue::Recipient) -> Recipient {
    match serde_json::from_value(recipient.fields().into()) {
        Ok(StoredCommand { mut command, .. }) if is_command_queue(recipient.queue()) => {
            if !caller.may_run_commands() {
                command_queue::hide_variables(&mut command);
            }
            Recipient::Command(command)
        }
        _ => Recipient::Queue(recipient.queue().to_owned()),
    }
}
