//! The commands that run, in a server or in a run.

use tripod_api::{Estimate, RunningCommand, Workload};

use super::parts::{number, table, task_link, wide};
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
        .with(end(app, workload.left.as_ref()))
        .with(wide(table(&columns).with(rows), "Running commands"))
        .with(block("p", "quiet").all(limit))
}

fn end(app: &App, left: Option<&Estimate>) -> Element {
    let Some(&Estimate { earliest_ms, latest_ms }) = left else {
        return block("p", "quiet").text("The end is not known yet: that takes the whole list, and a finished command of each kind.");
    };
    let at = |ms| app.zone.time_of_day(app.server_ms().saturating_add(ms));
    let range = format!("All done in {} to {}", roughly(earliest_ms), roughly(latest_ms));
    element("p").with(text("b", range)).text(format!(
        ", between {} and {}",
        at(earliest_ms),
        at(latest_ms)
    ))
}

fn row(app: &App, command: &RunningCommand) -> Element {
    let id = match app.has_tasks() {
        true => block("td", "number").with(task_link(command.number)),
        false => number(command.number.to_string()),
    };
    element("tr")
        .key(command.number)
        .with(id)
        .with(element("td").with(text("code", &command.label)))
        .with(number(duration(command.elapsed_ms)))
        .with(number(command.expected_ms.map_or(NONE.to_owned(), duration)))
        .with(number(bytes(command.used_bytes as f64)))
        .with(number(bytes(command.reserved_bytes as f64)))
}
