//! Waiting until the ledger admits the command, and how long the caller lets it wait or be paused.

use std::time::{Duration, Instant};

use tripod_machine::ledger::reason::WaitExplanation;
use tripod_machine::ledger::{self, Member};
use tripod_machine::rules::{Entry, LedgerView, WaitCause};

use super::COMMAND_NUMBER;
use super::estimate::SizeSource;
use super::notice::Notices;

/// Why the command was not admitted. The reason has already been printed.
#[derive(Debug)]
pub(super) enum NotAdmitted {
    GaveUp,
    LedgerUnusable,
}

impl SizeSource {
    /// Whether the command should start without a reservation instead of waiting for one. It is
    /// paused if it grows.
    fn should_drop_reservation(self, ledger: &LedgerView, entry: &Entry) -> bool {
        let is_optional = match self {
            Self::Given => false,
            // The earlier run grew until it was killed. This run may be testing a fix, so it should
            // not wait for the whole budget.
            Self::CutShort if entry.need_bytes > entry.budget_bytes => true,
            Self::Learned | Self::CutShort => entry.need_bytes <= ledger.allowance_bytes(entry),
            Self::Guessed => true,
        };
        is_optional && entry.need_bytes > 0 && waits_for_memory(ledger, entry)
    }
}

fn waits_for_memory(ledger: &LedgerView, entry: &Entry) -> bool {
    ledger.queue().any(|(other, claim)| {
        other.id() == entry.id()
            && !matches!(claim, Ok(_) | Err(WaitCause::Processors | WaitCause::Resource(_)))
    })
}

/// Tracks how much of `--max-wait` is left.
#[derive(Debug)]
pub(super) struct WaitAllowance {
    max_wait: Duration,
    waited: Duration,
    /// The start of the waiting time that has not been added to `waited` yet; `None` while the
    /// command runs.
    since: Option<Instant>,
}

impl WaitAllowance {
    pub(super) fn new(max_wait: Option<Duration>) -> Self {
        Self { max_wait: max_wait.unwrap_or(Duration::MAX), waited: Duration::ZERO, since: None }
    }

    /// Records whether the command waits or is paused from `now` on. If so, returns how much of
    /// `--max-wait` is left.
    pub(super) fn count(&mut self, is_held_up: bool, now: Instant) -> Option<Duration> {
        self.waited += self.since.map_or(Duration::ZERO, |since| now - since);
        self.since = is_held_up.then_some(now);
        is_held_up.then(|| self.max_wait.saturating_sub(self.waited))
    }

    /// How long the command has waited and was paused, in all.
    pub(super) fn waited(&self) -> Duration {
        self.waited
    }
}

/// Blocks until the ledger lets the command of `member` start. Signals have their default effect
/// meanwhile. A build that would have to wait asks only for its `base_bytes`.
///
/// # Errors
/// [`NotAdmitted`]; the member has then left the ledger.
pub(super) fn until_admitted(
    member: &mut Member,
    need: SizeSource,
    base_bytes: Option<u64>,
    notices: &mut Notices,
    wait_allowance: &mut WaitAllowance,
) -> Result<(), NotAdmitted> {
    let failure = loop {
        let ledger = match member.turn() {
            Ok(ledger) => ledger,
            Err(error) => {
                notices.unusable(member.viewer().settings().directory.path(), &error);
                break NotAdmitted::LedgerUnusable;
            }
        };
        let waits = !member.entry(COMMAND_NUMBER).is_some_and(Entry::is_holder);
        let Some(left) = wait_allowance.count(waits, Instant::now()) else { return Ok(()) };
        if let Some((entry, bytes)) = member.entry_mut(COMMAND_NUMBER).zip(base_bytes)
            && bytes < entry.need_bytes
            && waits_for_memory(&ledger, entry)
        {
            entry.need_bytes = bytes;
            continue;
        }
        if let Some(entry) =
            member.entry_mut(COMMAND_NUMBER).filter(|it| need.should_drop_reservation(&ledger, it))
        {
            entry.need_bytes = 0;
            entry.is_guess = true;
            continue;
        }
        if left.is_zero() {
            let reason = WaitExplanation::of_member(&ledger, member.id());
            if reason.as_ref().is_some_and(|reason| reason.obstacle == WaitCause::Processors) {
                // Do not give up only for lack of processors: start anyway, since the command then
                // merely runs more slowly.
                member.entry_mut(COMMAND_NUMBER).expect("it waits").load = 0;
                continue;
            }
            notices.gave_up(member.viewer(), reason.as_ref(), wait_allowance.waited());
            break NotAdmitted::GaveUp;
        }
        if member.entry(COMMAND_NUMBER).is_some_and(|entry| ledger::is_deadlocked(&ledger, entry)) {
            let reason = WaitExplanation::of_member(&ledger, member.id());
            notices.deadlocked(member.viewer(), reason.as_ref(), wait_allowance.waited());
            break NotAdmitted::GaveUp;
        }
        report_reason(member, &ledger, notices);
        member.wait(ledger, left);
    };
    member.remove(COMMAND_NUMBER);
    Err(failure)
}

/// Says why the command waits, unless the user knows that already.
pub(super) fn report_reason(member: &Member, ledger: &LedgerView, notices: &mut Notices) {
    if notices.wants_reason()
        && let Some(reason) = WaitExplanation::of_member(ledger, member.id())
    {
        notices.waiting(member.viewer(), &reason);
    }
}
