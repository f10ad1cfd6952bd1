//! The curves of the whole process: tasks a second, and memory.

use std::collections::VecDeque;

use super::parts::{problem, ranges, timeline};
use crate::app::App;
use crate::live::{Moment, rates};
use crate::place::MINUTES;
use crate::plot::{Line, Meaning, Unit, plot};
use crate::query;
use crate::view::{Element, block, element, text};

pub(super) fn section(app: &App) -> Element {
    let now = app.live.time_ms();
    let minutes = app.place.minutes();
    let mut span_ms = i64::from(minutes) * 60_000;
    if minutes == MINUTES {
        // A young process would be a sliver at the right edge.
        span_ms = app.live.past().front().map_or(0, |first| now - first.ms).clamp(60_000, span_ms);
    }
    let past = past(app, span_ms);
    let timeline = timeline(app, (now - span_ms, now));
    let line = |name: &str, meaning, points| Line { name: name.to_owned(), meaning, points };
    let tasks = [
        line("Finished a second", Meaning::Neutral, rates(&past, |moment| moment.finished)),
        line("Failed attempts a second", Meaning::Bad, rates(&past, |moment| moment.failed)),
    ];
    // To the scheduler, a command that fails is a task that has done its work.
    let tasks = if app.data.run.value().is_some() { &tasks[..1] } else { &tasks };
    let memory = has_memory(app, &past).then(|| {
        let used = past.iter().map(|moment| (moment.ms, moment.memory_bytes)).collect();
        plot(&[line("Memory used", Meaning::Neutral, used)], timeline, Unit::Bytes)
    });
    let head = || block("div", "head").with(text("h2", "Activity")).with(ranges(app));
    element("section")
        .key("curves")
        .all(app.has_queries().then(head))
        .with(block("div", "plots").with(plot(tasks, timeline, Unit::Number)).all(memory))
        .all(app.data.longer.problem().filter(|_| minutes > MINUTES).map(problem))
}

/// The budget of a server is for its commands, so it says nothing if there were none.
pub(super) fn has_memory(app: &App, past: &VecDeque<Moment>) -> bool {
    !app.has_tasks()
        || app.live.running() + app.live.waiting() > 0.0
        || past.iter().any(|moment| moment.memory_bytes > 0.0)
}

/// What the history has of a long range, and then what the page has seen: the first moment of each step.
fn past(app: &App, span_ms: i64) -> VecDeque<Moment> {
    let longer = app.data.longer.answer_to(&app.place.minutes().to_string());
    let mut past = VecDeque::from(longer.map(query::moments).unwrap_or_default());
    let step_ms = query::step(span_ms as f64 / 1000.0, query::STEPS) as i64 * 1000;
    for moment in app.live.past() {
        if past.back().is_none_or(|last| last.ms / step_ms < moment.ms / step_ms) {
            past.push_back(*moment);
        }
    }
    past
}
