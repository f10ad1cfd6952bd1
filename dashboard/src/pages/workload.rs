//! The commands that run, in a server or in a run.

use tripod_api::{Estimate, RunningCommand, Workload};

use super::parts::{badge, number, table, task_link, wide};
use crate::app::App;
use crate::format::{NONE, bytes, duration, roughly};
use crate::view::{Element, block, element, text};

pub(super) fn section(app: &App, workload: &Workload) -> Element {
    let columns = ["#Number", "Command", "#Running for", "#Usually", "#Memory", "#Reserved"];
    let rows = element("tbody").all(workload.running.iter().map(|command| row(app, command)));
    let limit = workload.limit.as_ref().map(|limit| format!("The next one waits: {limit}."));
    element("section")
        .key("workload")
        .with(text("h2", "Running commands"))
        .with(end(app, workload))
        .with(wide(table(&columns).with(rows), "Running commands"))
        .with(block("p", "quiet").all(limit))
}

fn end(app: &App, workload: &Workload) -> Element {
    if workload.paused > 0 {
        return block("p", "quiet").text("The end is not known while commands are paused.");
    }
    let Some(Estimate { earliest_ms, latest_ms }) = workload.left else {
        let list = if app.has_tasks() { "" } else { "the whole list, and " };
        let says =
            format!("The end is not known yet: that takes {list}a finished command of each kind.");
        return block("p", "quiet").text(says);
    };
    let at = |ms| app.zone.time_of_day(app.server_ms().saturating_add(ms));
    let range = format!("All done in {} to {}", roughly(earliest_ms), roughly(latest_ms));
    element("p").with(text("b", range)).text(format!(
        ", between {} and {} {}",
        at(earliest_ms),
        at(latest_ms),
        app.zone.name(app.server_ms().saturating_add(latest_ms))
    ))
}

/// The command of the task `id`, if it runs.
pub(super) fn running(app: &App, id: u64) -> Option<&RunningCommand> {
    app.data.workload.value()?.running.iter().find(|own| own.number == id)
}

/// The badge of a paused command.
pub(super) fn paused(command: &RunningCommand) -> Option<Element> {
    let because = format!("Paused, because {}", command.paused_because.as_ref()?);
    Some(badge("badge waiting", "‖", "paused").set("title", because))
}

fn row(app: &App, command: &RunningCommand) -> Element {
    let id = match app.has_tasks() {
        true => block("td", "number").with(task_link(command.number)),
        false => number(command.number.to_string()),
    };
    element("tr")
        .key(command.number)
        .with(id)
        .with(element("td").with(text("code", &command.label)).all(paused(command)))
        .with(number(duration(command.elapsed_ms)))
        .with(number(command.expected_ms.map_or(NONE.to_owned(), duration)))
        .with(number(bytes(command.used_bytes as f64)))
        .with(number(bytes(command.reserved_bytes as f64)))
}
