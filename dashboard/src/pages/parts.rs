//! Elements that several pages share.

use tripod_api::{Problem, TaskOutline, TaskState, Time};

use crate::action::Action;
use crate::app::App;
use crate::format::distance;
use crate::place::Place;
use crate::plot::Timeline;
use crate::view::{Element, block, element, text};

pub(super) fn button(label: &str, action: Action) -> Element {
    let button =
        if action.is_destructive() { block("button", "danger") } else { element("button") };
    button.text(label).set("type", "button").on("data-click", action)
}

/// The buttons that choose how much of the past the curves show.
pub(super) fn ranges(app: &App) -> Element {
    let all = [(15, "15 min"), (60, "1 h"), (360, "6 h"), (1_440, "24 h")];
    let buttons = all.into_iter().map(|(minutes, name)| {
        button(name, Action::SetMinutes(minutes))
            .set("aria-pressed", if minutes == app.place.minutes() { "true" } else { "false" })
    });
    block("span", "ranges").set("role", "group").set("aria-label", "Time range").all(buttons)
}

pub(super) fn timeline(app: &App, range: (i64, i64)) -> Timeline {
    Timeline { range, zone: app.zone, pointer: app.pointer }
}

/// A search field that filters the listed names.
pub(super) fn name_search(label: &str, typed: &str) -> Element {
    let field = element("input").set("type", "search").set("value", typed);
    text("label", label).with(field.on("data-input", Action::SearchNames))
}

/// The error of a task, if it has one.
pub(super) fn error_line(task: &TaskOutline) -> Option<Element> {
    task.error.as_ref().map(|error| block("code", "error").text(error))
}

/// A bar that is filled to a share of 0 to 1.
pub(super) fn meter(share: f64) -> Element {
    element("progress")
        .set("aria-label", "Progress")
        .set("max", "1")
        .set("value", format!("{share:.3}"))
}

/// Grey placeholder bars, shown while the first answer is on its way.
pub(super) fn loading() -> Element {
    let bars = (0..4).map(|_| element("i"));
    block("div", "loading").set("role", "status").set("aria-label", "Loading").all(bars)
}

/// An error message that says why some data cannot be shown.
pub(super) fn problem(problem: &Problem) -> Element {
    block("div", "problem").set("role", "alert").all(problem.detail.lines().map(|it| text("p", it)))
}

/// Shows a time as its distance from now. The exact time appears as a tooltip.
pub(super) fn time(app: &App, time: Time) -> Element {
    let ms = time.as_ms();
    text("time", distance(ms, app.server_ms()))
        .set("title", app.zone.exact(ms))
        .set("datetime", time.to_string())
}

pub(super) fn link(label: &str, place: &Place) -> Element {
    text("a", label).set("href", place.address())
}

/// A line to type in a terminal, with a button to copy it.
pub(super) fn command(about: &str, line: &str) -> Element {
    block("p", "command")
        .text(about)
        .with(text("code", line))
        .with(button("Copy", Action::Copy(line.to_owned())))
}

/// Shows text with its line breaks, in a box that scrolls if the text is long.
pub(super) fn verbatim(content: &str) -> Element {
    text("pre", content).set("tabindex", "0")
}

pub(super) fn task_link(id: u64) -> Element {
    link(&id.to_string(), &Place::Task(id))
}

/// The badge of a task's state. It has a symbol, so that states can be told apart without their
/// colors.
pub(super) fn state(state: TaskState) -> Element {
    let (class, mark) = match state {
        TaskState::Blocked | TaskState::Queued => ("badge waiting", "○"),
        TaskState::Running | TaskState::Stopping => ("badge running", "▶"),
        TaskState::Succeeded => ("badge succeeded", "✓"),
        TaskState::Dead => ("badge dead", "✕"),
        TaskState::Cancelled => ("badge cancelled", "–"),
    };
    badge(class, mark, state.as_str())
}

pub(super) fn badge(class: &'static str, mark: &str, name: &str) -> Element {
    block("span", class).with(text("i", mark).set("aria-hidden", "true")).text(name)
}

pub(super) fn worker_name(name: &str) -> &str {
    if name.is_empty() { "(no name)" } else { name }
}

/// The cell with the arguments of a task. The tooltip has the part that does not fit.
pub(super) fn arguments(brief: Option<&str>) -> Element {
    block("td", "arguments").all(brief.map(|brief| text("code", brief).set("title", brief)))
}

/// A table with only its header row. A name that begins with `#` marks a column of numbers.
pub(super) fn table(columns: &[&str]) -> Element {
    let heads = columns.iter().map(|name| match name.strip_prefix('#') {
        Some(name) => text("th", name).set("scope", "col").set("class", "number"),
        // A column of buttons or checkboxes needs no heading, since they have their own labels.
        None if name.is_empty() => element("td"),
        None => text("th", *name).set("scope", "col"),
    });
    element("table").with(element("thead").with(element("tr").all(heads)))
}

/// Wraps a wide table so that it can be scrolled, with the keyboard too.
pub(super) fn wide(table: Element, name: &str) -> Element {
    block("div", "wide")
        .set("tabindex", "0")
        .set("role", "region")
        .set("aria-label", name)
        .with(table)
}

pub(super) fn number(value: impl Into<String>) -> Element {
    text("td", value).set("class", "number")
}

/// A key figure with its name.
pub(super) fn figure(name: &str, value: impl Into<String>) -> Element {
    element("div").with(text("dt", name)).with(text("dd", value))
}
