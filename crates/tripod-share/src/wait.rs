//! Waiting until the ledger admits the command.

use std::time::{Duration, Instant};

use tripod_machine::ledger::Member;
use tripod_machine::ledger::reason::Reason;
use tripod_machine::rules::{Entry, Ledger};

use super::COMMAND;
use super::notice::Notices;

/// Why the command has no share. The user has been told.
#[derive(Debug)]
pub(super) enum NotAdmitted {
    TimedOut,
    LedgerUnusable,
}

/// Blocks until the command of `member` has its share. Signals have their default effect meanwhile.
///
/// # Errors
/// [`NotAdmitted`]; the member has then left the ledger.
pub(super) fn until_admitted(
    member: &mut Member,
    notices: &mut Notices,
    max_wait: Option<Duration>,
) -> Result<(), NotAdmitted> {
    let clock = Instant::now();
    let failure = loop {
        let ledger = match member.turn() {
            Ok(ledger) => ledger,
            Err(error) => {
                notices.unusable(member.viewer().settings().directory.path(), &error);
                break NotAdmitted::LedgerUnusable;
            }
        };
        if member.entry(COMMAND).is_some_and(Entry::is_holder) {
            return Ok(());
        }
        let left =
            max_wait.map_or(Duration::MAX, |max_wait| max_wait.saturating_sub(clock.elapsed()));
        if left.is_zero() {
            notices.gave_up(member.viewer(), Reason::of_member(&ledger, member.id()).as_ref());
            break NotAdmitted::TimedOut;
        }
        report_reason(member, &ledger, notices);
        member.wait(ledger, left);
    };
    member.remove(COMMAND);
    Err(failure)
}

/// Says why the command waits, unless the user knows that already.
pub(super) fn report_reason(member: &Member, ledger: &Ledger, notices: &mut Notices) {
    if notices.wants_reason()
        && let Some(reason) = Reason::of_member(ledger, member.id())
    {
        notices.waiting(member.viewer(), &reason);
    }
}
