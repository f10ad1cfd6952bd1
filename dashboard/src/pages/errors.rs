//! The errors with which tasks have failed, in groups, the most frequent first.

use tripod_api::{ErrorCount, Summary, TaskQuery};

use super::parts::{link, number, table, task_link, time, wide};
use crate::app::App;
use crate::format::{count, many};
use crate::place::{Place, all_of};
use crate::view::{Element, block, element, text};

/// How many groups stand above the list of tasks without a click.
const UNFOLDED_MAX: usize = 5;

/// All groups, under a heading. `None` if there are none.
pub(super) fn section(app: &App, search: &TaskQuery, summary: &Summary) -> Option<Element> {
    (!summary.errors.is_empty()).then(|| {
        element("section")
            .key("errors")
            .with(text("h2", "By error"))
            .with(groups(app, search, &summary.errors, "Errors"))
            .all(summary.has_more_errors.then(|| block("p", "quiet").text(rarer(summary))))
    })
}

/// The first groups, and a line that unfolds the others. It keeps its height while errors come, so
/// that the list below it does not move.
pub(super) fn above_list(app: &App, search: &TaskQuery, summary: Option<&Summary>) -> Element {
    let section = block("section", "errors").key("errors");
    let Some(summary) = summary else { return section };
    let unfolded = app.data.list.error_groups.unwrap_or(0).min(UNFOLDED_MAX);
    let (first, rest) = summary.errors.split_at(unfolded.min(summary.errors.len()));
    let rest = (!rest.is_empty()).then(|| {
        let says =
            many(rest.len() as u64, if first.is_empty() { "new error" } else { "more error" });
        element("details")
            .with(text("summary", says))
            .with(groups(app, search, rest, "More errors"))
            .all(summary.has_more_errors.then(|| block("p", "quiet").text(rarer(summary))))
    });
    let first =
        (!first.is_empty()).then(|| [text("h2", "By error"), groups(app, search, first, "Errors")]);
    section.all(first.into_iter().flatten()).with(element("div").key("rest").all(rest))
}

fn rarer(summary: &Summary) -> String {
    format!(
        "These are the {} most frequent errors. A search finds rarer ones.",
        summary.errors.len()
    )
}

fn groups(app: &App, search: &TaskQuery, errors: &[ErrorCount], name: &str) -> Element {
    let rows = errors.iter().map(|error| {
        element("tr")
            .key(&error.error)
            .with(number(count(error.tasks.into())))
            .with(block("td", "error").with(error_link(search, &error.error)))
            .with(element("td").with(time(app, error.latest_at)))
            .with(element("td").with(task_link(error.latest)))
    });
    wide(table(&["#Tasks", "Error", "Last", "Last task"]).with(element("tbody").all(rows)), name)
}

/// A link to the tasks that match `search` and have this error.
pub(super) fn error_link(search: &TaskQuery, error: &str) -> Element {
    let mut search = all_of(search);
    search.error = Some(error.to_owned());
    link("", &Place::Tasks(search))
        .with(text("code", if error.is_empty() { "(blank)" } else { error }).set("title", error))
}
