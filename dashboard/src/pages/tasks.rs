//! The page that lists the tasks that match a filter, with buttons to change them.

use tripod_api::{
    StateCounts, Summary, Task, TaskQuery, TaskState, WAITS_IN_LINE, is_command_queue,
};

use tripod_headline::headline;

use super::parts::{
    arguments, button, link, loading, number, problem, state, table, task_link, time, wide,
};
use super::{errors, workload};
use crate::action::{Action, Change, Target};
use crate::app::App;
use crate::app::ask::{ROWS, ROWS_MAX};
use crate::format::{count, many};
use crate::list::Row;
use crate::place::{Place, all_of};
use crate::view::{Element, Node, block, element, text};

/// From this ID on, the column of IDs has to be wider, as after a restore.
const LONG_ID: u64 = 10_000_000;

pub(super) fn page(app: &App, search: &TaskQuery) -> Vec<Node> {
    let summary = app.data.summary(search);
    let number = search.text.trim_start_matches('#').parse().ok();
    let mut page = element("div")
        .with(fields(app, search))
        .all(other_filters(app, search))
        .with(states(search, summary.map(|summary| &summary.counts)))
        .with(errors::above_list(app, search, summary))
        .all(number.map(|id| text("p", "Go to task ").key("number").with(task_link(id))))
        .all(app.data.tasks.problem().map(|error| problem(error).key("problem")));
    page = match app.data.list.rows() {
        None => page.all(app.data.tasks.problem().is_none().then(loading)),
        Some([]) => page.with(block("p", "quiet").text("No task matches.")),
        Some(rows) => {
            let allowed = summary.filter(|_| app.access().submits);
            let actions = allowed
                .map_or_else(|| block("p", "actions"), |summary| actions(app, search, summary));
            page.with(actions).with(list(app, rows))
        }
    };
    vec![text("h1", "Tasks").into(), page.into()]
}

/// The page for a link whose filter or task ID cannot be parsed. It says what is wrong with the
/// link.
pub(super) fn unreadable(problem: &str) -> Vec<Node> {
    let says = block("p", "problem")
        .set("role", "alert")
        .text(format!("This link cannot be read: {problem}"));
    let all = element("p").with(link("Show all tasks", &Place::Tasks(TaskQuery::default())));
    vec![text("h1", "Tasks").into(), says.into(), all.into()]
}

fn list(app: &App, rows: &[Row]) -> Element {
    let select_all = element("input")
        .set("type", "checkbox")
        .flag("checked", rows.iter().all(|row| app.selected.contains(&row.task.id)))
        .on("data-change", Action::SelectAll);
    let news = match app.data.newest.value().map_or(0, |page| app.data.list.count_new(&page.tasks))
    {
        0 => rows.iter().any(|row| row.is_gone).then(|| "Update the list".to_owned()),
        new => Some(format!("Show {new}{} new", if new < ROWS as usize { "" } else { "+" })),
    };
    let head =
        block("p", "select").with(element("label").with(select_all).text(" Select all shown"));
    let has_arguments = rows.iter().any(|row| row.arguments.is_some());
    let mut columns = vec!["", "#Task", "State", "Queue", "Kind", "#Attempts", "Added"];
    columns.extend_from_slice(if has_arguments { &["Arguments", "Note"] } else { &["Note"] });
    let has_long_ids = rows.iter().any(|row| row.task.id >= LONG_ID);
    let tasks =
        table(&columns).flag("data-arguments", has_arguments).flag("data-long", has_long_ids);
    let body = element("tbody").all(rows.iter().map(|own| row(app, own, has_arguments)));
    let more = app.data.list.has_more().then(|| match rows.len() < ROWS_MAX as usize {
        true => button("Show more", Action::ShowMore),
        false => text("span", "There are more; a filter finds them."),
    });
    element("div")
        .key("list")
        .with(head.all(news.map(|news| button(&news, Action::ShowNew))))
        .with(wide(tasks.with(body), "Tasks"))
        .with(element("p").all(more))
}

/// The input fields of the filter: search text, queue and kind.
fn fields(app: &App, TaskQuery { filter, text: wanted, .. }: &TaskQuery) -> Element {
    let field = |label: &str, input: Element, action| {
        element("label").text(label).with(input.on("data-change", action))
    };
    let chosen = filter.queue.as_deref().unwrap_or_default();
    let option = |value: &str, name: &str| {
        text("option", name).key(value).set("value", value).flag("selected", value == chosen)
    };
    let is_unknown = !chosen.is_empty() && app.data.queue(chosen).is_none();
    let queues = element("select")
        .with(option("", "every queue"))
        .all(app.data.all_queues().iter().map(|queue| option(&queue.name, &queue.name)))
        .all(is_unknown.then(|| option(chosen, chosen)));
    let mut kinds: Vec<&str> = Vec::new();
    for row in app.data.list.rows().unwrap_or_default() {
        if !kinds.contains(&&*row.task.kind) {
            kinds.push(&row.task.kind);
        }
    }
    let kinds = kinds.into_iter().map(|kind| element("option").key(kind).set("value", kind));
    let kind = element("input")
        .set("value", filter.kind.as_deref().unwrap_or_default())
        .set("list", "kinds");
    let search = element("input")
        .set("type", "search")
        .set("value", wanted)
        .set("placeholder", "number, error, payload");
    block("div", "fields")
        .with(field("Search", search, Action::SearchTasks))
        .with(field("Queue", queues, Action::FilterQueue))
        .with(field("Kind", kind, Action::FilterKind))
        .with(element("datalist").set("id", "kinds").all(kinds))
}

/// Shows the filters in the address that have no input field. A click on a filter removes it.
fn other_filters(app: &App, search: &TaskQuery) -> Option<Element> {
    let chip = |says: String, remove: &dyn Fn(&mut TaskQuery)| {
        let mut rest = search.clone();
        remove(&mut rest);
        link(&format!("{says} ✕"), &Place::Tasks(rest)).set("title", "Remove this filter")
    };
    let filter = &search.filter;
    let mut chips = Vec::new();
    for (name, value) in &filter.labels {
        chips.push(chip(format!("label {name}={value}"), &|rest| {
            drop(rest.filter.labels.remove(name))
        }));
    }
    if let Some(time) = filter.added_from {
        chips.push(chip(format!("added since {}", app.zone.exact(time.as_ms())), &|rest| {
            rest.filter.added_from = None
        }));
    }
    if let Some(time) = filter.added_before {
        chips.push(chip(format!("added before {}", app.zone.exact(time.as_ms())), &|rest| {
            rest.filter.added_before = None
        }));
    }
    if let Some(error) = &search.error {
        chips.push(chip(format!("error like “{error}”"), &|rest| rest.error = None));
    }
    if let Some(id) = search.parent {
        chips.push(chip(format!("children of task {id}"), &|rest| rest.parent = None));
    }
    (!chips.is_empty()).then(|| {
        block("nav", "states filters").key("filters").set("aria-label", "Filters").all(chips)
    })
}

/// A link for each state, with its number of tasks. A click filters the list by that state.
pub(super) fn states(search: &TaskQuery, counts: Option<&StateCounts>) -> Element {
    let chosen = &search.filter.states;
    let chip = |name: &str, states: &[TaskState], is_chosen: bool| {
        let mut target = search.clone();
        target.filter.states = states.to_vec();
        let chip = link(name, &Place::Tasks(target));
        if is_chosen { chip.set("aria-current", "true") } else { chip }
    };
    let all = TaskState::ALL.into_iter().map(|state| {
        // If the filter names states, the server has not counted the tasks in other states.
        let counts = counts.filter(|_| chosen.is_empty() || chosen.contains(&state));
        let tasks = counts.map(|counts| text("b", format!(" {}", count(counts.of(state).into()))));
        chip(state.as_str(), &[state], chosen.contains(&state)).all(tasks)
    });
    block("nav", "states")
        .set("aria-label", "States")
        .with(chip("all", &[], chosen.is_empty()))
        .all(all)
}

/// The buttons that change the selected tasks. If no task is selected, they change all tasks that
/// match.
fn actions(app: &App, search: &TaskQuery, summary: &Summary) -> Element {
    let filter = &search.filter;
    let selected = app.selected.len() as u64;
    let buttons = Change::ALL.into_iter().filter_map(|change| {
        let (total, target) = match selected {
            0 => {
                // The query must name states. Without them, the server would change every task that
                // it can.
                let states = match filter.states.is_empty() {
                    true => change.default_states(),
                    false => change.to_bulk_action().states(),
                };
                let is_chosen =
                    |state: &TaskState| filter.states.is_empty() || filter.states.contains(state);
                let states: Vec<_> = states.into_iter().filter(is_chosen).collect();
                let total = states.iter().map(|state| u64::from(summary.counts.of(*state))).sum();
                let mut matching = all_of(search);
                matching.filter.states = states;
                (total, Target::Matching(Box::new(matching), total))
            }
            _ => (app.selected_for(change).len() as u64, Target::Selected),
        };
        let label = change.label(&count(total)) + "…";
        (total > 0).then(|| button(&label, Action::Change(change, target)).key(change.done()))
    });
    let about = match selected {
        0 => "All that match:".to_owned(),
        selected => format!("{} selected:", many(selected, "task")),
    };
    let clear = (selected > 0).then(|| button("Clear", Action::SelectNone).key("clear"));
    block("p", "actions").text(about).all(buttons).all(clear)
}

fn row(app: &App, Row { task, arguments: brief, is_gone }: &Row, has_arguments: bool) -> Element {
    let select = element("input")
        .set("type", "checkbox")
        .set("aria-label", format!("Select task {}", task.id))
        .flag("checked", app.selected.contains(&task.id))
        .on("data-change", Action::Select(task.id));
    let is_later = task.state == TaskState::Queued && task.run_at.as_ms() > app.server_ms();
    let start = is_later.then(|| element("span").text(" ").with(time(app, task.run_at)));
    let state = match is_gone {
        true => block("td", "quiet").text("has changed"),
        false => element("td").with(state_badge(app, task)).all(start),
    };
    element("tr")
        .key(task.id)
        .with(element("td").with(select))
        .with(element("td").set("class", "number").with(task_link(task.id)))
        .with(state)
        .with(text("td", &task.queue))
        .with(text("td", &task.kind))
        .with(number(format!("{} of {}", task.attempts, task.attempts_max)))
        .with(element("td").with(time(app, task.added_at)))
        .all(has_arguments.then(|| arguments(brief.as_deref())))
        .with(note(task))
}

/// The last cell of a task's row: the headline of the task's error, or its labels if it has no
/// error.
fn note(task: &Task) -> Element {
    match task.end.as_ref().and_then(|end| end.error.as_deref()) {
        Some(error) => {
            let line = headline(error);
            block("td", "error").with(text("code", &*line).set("title", line))
        }
        None => {
            let labels = task.labels.iter().map(|(name, value)| format!("{name}={value} "));
            text("td", labels.collect::<String>())
        }
    }
}

/// The state to show for a task. A command that the server has leased but not yet started is shown
/// as queued, not as running.
pub(super) fn shown_state(task: &Task) -> TaskState {
    let progress = task.lease.as_ref().and_then(|lease| lease.progress.as_ref());
    let waits = progress.is_some_and(|progress| progress.get().trim_matches('"') == WAITS_IN_LINE);
    if waits { TaskState::Queued } else { task.state }
}

/// The badge of a task's state, which also shows that a command is paused.
pub(super) fn state_badge(app: &App, task: &Task) -> Element {
    let paused = workload::running(app, task.id).and_then(workload::paused);
    paused.filter(|_| task.lease.is_some()).unwrap_or_else(|| state(shown_state(task)))
}

/// Whether the user may change a task.
pub(super) fn may_change(app: &App, task: &Task) -> bool {
    let access = app.access();
    access.submits && (!is_command_queue(&task.queue) || access.runs_commands)
}
