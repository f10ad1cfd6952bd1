//! Derives the table in the documentation of `TaskStatus` from [`State::after`].

use std::fmt::Write as _;

use super::*;

/// Every state and its name; both forms of stopping have the same.
const STATES: [(State, &str); 12] = [
    (State::Blocked, "Blocked"),
    (State::Delayed, "Delayed"),
    (State::Queued, "Queued"),
    (State::Throttled, "Throttled"),
    (State::Running, "Running"),
    (State::Stopping(StopReason::Cancelled), "Stopping"),
    (State::Stopping(StopReason::TimedOut), "Stopping"),
    (State::Ended(Outcome::Succeeded), "Succeeded"),
    (State::Ended(Outcome::Failed), "Failed"),
    (State::Ended(Outcome::Cancelled), "Cancelled"),
    (State::Ended(Outcome::TimedOut), "TimedOut"),
    (State::Ended(Outcome::Expired), "Expired"),
];

const EVENTS: [(Event, &str); 13] = [
    (Event::Unblocked, "unblocked"),
    (Event::Postponed, "postponed"),
    (Event::Due, "due"),
    (Event::Refused, "refused"),
    (Event::Admitted, "admitted"),
    (Event::Started, "started"),
    (Event::RetryPlanned, "retry planned"),
    (Event::CancelRequested, "cancel"),
    (Event::TimeoutPassed, "timeout"),
    (Event::Expired, "expired"),
    (Event::Returned, "returned"),
    (Event::Failed, "failed"),
    (Event::Stopped, "stopped"),
];

fn name(state: State) -> &'static str {
    STATES.iter().find(|(each, _)| *each == state).expect("every state has a name").1
}

/// The events that end a task in any waiting state.
const ENDS_OF_WAITING: [Event; 3] = [Event::CancelRequested, Event::TimeoutPassed, Event::Expired];

fn is_final(state: State) -> bool {
    matches!(state, State::Ended(_))
}

/// The states that follow those with one name; several only if the reason for a stop matters.
fn next(from: &str, event: Event) -> Vec<&'static str> {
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
        let next: Vec<State> = EVENTS.iter().filter_map(|(event, _)| state.after(*event)).collect();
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
        let state = State::Stopping(reason);
        assert_eq!(state.after(Event::CancelRequested), None);
        assert_eq!(state.after(Event::TimeoutPassed), None);
        assert_eq!(state.after(Event::Stopped), Some(State::Ended(reason.into())));
    }
}
