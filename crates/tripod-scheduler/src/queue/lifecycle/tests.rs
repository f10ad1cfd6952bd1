//! Derives the table in the documentation of `TaskStatus` from [`LifecycleState::after`].

use std::fmt::Write as _;

use super::*;

/// Every state and its name; both forms of stopping have the same.
const STATES: [(LifecycleState, &str); 12] = [
    (LifecycleState::Blocked, "Blocked"),
    (LifecycleState::Delayed, "Delayed"),
    (LifecycleState::Queued, "Queued"),
    (LifecycleState::Throttled, "Throttled"),
    (LifecycleState::Running, "Running"),
    (LifecycleState::Stopping(StopReason::Cancelled), "Stopping"),
    (LifecycleState::Stopping(StopReason::TimedOut), "Stopping"),
    (LifecycleState::Ended(LifecycleEnd::Succeeded), "Succeeded"),
    (LifecycleState::Ended(LifecycleEnd::Failed), "Failed"),
    (LifecycleState::Ended(LifecycleEnd::Cancelled), "Cancelled"),
    (LifecycleState::Ended(LifecycleEnd::TimedOut), "TimedOut"),
    (LifecycleState::Ended(LifecycleEnd::Expired), "Expired"),
];

const EVENTS: [(LifecycleEvent, &str); 13] = [
    (LifecycleEvent::Unblocked, "unblocked"),
    (LifecycleEvent::Postponed, "postponed"),
    (LifecycleEvent::Due, "due"),
    (LifecycleEvent::Refused, "refused"),
    (LifecycleEvent::Admitted, "admitted"),
    (LifecycleEvent::Started, "started"),
    (LifecycleEvent::RetryPlanned, "retry planned"),
    (LifecycleEvent::CancelRequested, "cancel"),
    (LifecycleEvent::TimeoutPassed, "timeout"),
    (LifecycleEvent::Expired, "expired"),
    (LifecycleEvent::Returned, "returned"),
    (LifecycleEvent::Failed, "failed"),
    (LifecycleEvent::Stopped, "stopped"),
];

fn name(state: LifecycleState) -> &'static str {
    STATES.iter().find(|(each, _)| *each == state).expect("every state has a name").1
}

/// The events that end a task in any waiting state.
const ENDS_OF_WAITING: [LifecycleEvent; 3] =
    [LifecycleEvent::CancelRequested, LifecycleEvent::TimeoutPassed, LifecycleEvent::Expired];

fn is_final(state: LifecycleState) -> bool {
    matches!(state, LifecycleState::Ended(_))
}

/// The states that follow those with one name; several only if the reason for a stop matters.
fn next(from: &str, event: LifecycleEvent) -> Vec<&'static str> {
    let states = STATES.iter().filter(|(_, name)| *name == from);
    let mut next: Vec<_> = states.filter_map(|(state, _)| state.after(event)).map(name).collect();
    next.dedup();
    next
}

fn live_names() -> Vec<&'static str> {
    let mut names: Vec<_> =
        STATES.iter().filter(|(state, _)| !is_final(*state)).map(|(_, name)| *name).collect();
    names.dedup();
    names
}

/// A row for each event and a column for each state that is not final; an empty cell means no
/// change.
fn table() -> String {
    let names = live_names();
    let mut text = format!("| | {} |\n|---|{}", names.join(" | "), "---|".repeat(names.len()));
    for (event, label) in EVENTS {
        write!(text, "\n| **{label}** |").unwrap();
        for from in &names {
            write!(text, " {} |", next(from, event).join(" or ")).unwrap();
        }
    }
    text
}

#[test]
fn the_documentation_shows_the_transitions_of_the_code() {
    let documentation = include_str!("../../reports/status.rs").replace("/// ", "");
    let table = table();
    assert!(documentation.contains(&table), "`TaskStatus` lacks this table:\n\n{table}\n");
}

#[test]
fn an_ended_task_never_moves_and_every_other_state_can_reach_an_end() {
    for (state, name) in STATES {
        let next: Vec<LifecycleState> =
            EVENTS.iter().filter_map(|(event, _)| state.after(*event)).collect();
        assert_eq!(is_final(state), next.is_empty(), "{name}");
        assert_eq!(is_final(state), !next.iter().copied().any(is_final), "{name}");
    }
}

#[test]
fn whoever_waits_can_be_cancelled_time_out_and_expire_and_whoever_runs_cannot_expire() {
    for (state, name) in STATES {
        let ends = |event| state.after(event).is_some_and(is_final);
        let waits = ENDS_OF_WAITING.map(ends);
        assert_eq!(waits, [state.is_waiting(); 3], "{name}");
    }
}

#[test]
fn the_first_reason_to_stop_is_the_one_that_counts() {
    for reason in [StopReason::Cancelled, StopReason::TimedOut] {
        let state = LifecycleState::Stopping(reason);
        assert_eq!(state.after(LifecycleEvent::CancelRequested), None);
        assert_eq!(state.after(LifecycleEvent::TimeoutPassed), None);
        assert_eq!(
            state.after(LifecycleEvent::Stopped),
            Some(LifecycleState::Ended(reason.into()))
        );
    }
}
