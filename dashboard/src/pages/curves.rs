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
        // With the default range, begin at the first known moment. Otherwise the curves of a
        // process that has just started would fill only a sliver at the right edge.
        span_ms = received(app).next().map_or(0, |first| now - first.ms).clamp(60_000, span_ms);
    }
    let past = past(app, span_ms);
    let timeline = timeline(app, (now - span_ms, now));
    let line = |name: &str, meaning, points| Line { name: name.to_owned(), meaning, points };
    let tasks = [
        line("Finished a second", Meaning::Neutral, rates(&past, |moment| moment.finished)),
        line("Failed attempts a second", Meaning::Bad, rates(&past, |moment| moment.failed)),
    ];
    // A run gets no curve of failures, because its scheduler counts a failed command as a task that
    // has completed.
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

/// Whether to show memory. A task server's budget is only for its commands, so memory is left out
/// if the server has had no commands.
pub(super) fn has_memory(app: &App, past: &VecDeque<Moment>) -> bool {
    !app.has_tasks()
        || app.live.running() + app.live.waiting() > 0.0
        || past.iter().any(|moment| moment.memory_bytes > 0.0)
}

/// The moments to draw: first the server's history for a long range, then the moments that the page
/// has received. Of these, each step has the one with the most memory, and the last is always used.
fn past(app: &App, span_ms: i64) -> VecDeque<Moment> {
    let longer = app.data.longer.answer_to(&app.place.minutes().to_string());
    let mut past = VecDeque::from(longer.map(query::moments).unwrap_or_default());
    let step_ms = query::step(span_ms as f64 / 1000.0) as i64 * 1000;
    let known_ms = past.back().map_or(0, |last| last.ms);
    let received = Vec::from_iter(received(app).filter(|moment| moment.ms > known_ms));
    let steps = received.chunk_by(|one, next| one.ms / step_ms == next.ms / step_ms);
    past.extend(steps.filter_map(|step| step.iter().max_by_key(|it| it.memory_bytes as u64)));
    past.extend(received.last().filter(|last| past.back() != Some(last)));
    past
}

/// The moments that the page has received, without those of an earlier run at the same address.
fn received(app: &App) -> impl Iterator<Item = Moment> {
    let run = app.data.run.value();
    let start_ms = run.map_or(0, |run| app.live.time_ms() - run.elapsed_ms.cast_signed());
    app.live.past().iter().copied().filter(move |moment| moment.ms >= start_ms)
}
