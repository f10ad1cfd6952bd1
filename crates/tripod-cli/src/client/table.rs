//! Times and states in tables.

use std::time::{Duration, SystemTime};

use console::Style;
use tripod_api::{TaskState, Time};
pub(super) use tripod_text::table::{Cell, Table};
use tripod_text::units::Elapsed;

/// A state in its colour.
pub(super) fn state(state: TaskState) -> Cell {
    let style = match state {
        TaskState::Running => Style::new().cyan(),
        TaskState::Succeeded => Style::new().green(),
        TaskState::Dead => Style::new().red(),
        TaskState::Stopping | TaskState::Cancelled => Style::new().yellow(),
        TaskState::Blocked | TaskState::Queued => Style::new(),
    };
    Cell::styled(state.as_str(), style)
}

/// The time between two moments.
pub(super) fn between(earlier: Time, later: Time) -> Elapsed {
    Elapsed(Duration::from_millis(later.as_ms().saturating_sub(earlier.as_ms())))
}

pub(super) fn now() -> Time {
    SystemTime::now().into()
}
