//! All queues with their rules.

use tripod_api::{Queue, QueueSettings, TaskState, is_command_queue};

use super::parts::{self, button, link, loading, number, problem, wide};
use crate::action::Action;
use crate::app::App;
use crate::format::{NONE, count, duration};
use crate::place::{Place, in_queue};
use crate::view::{Element, Node, block, element, text};

const ROWS_MAX: usize = 500;

pub(super) fn page(app: &App) -> Vec<Node> {
    let content = match app.data.queues.value() {
        Some(_) => table(app, ROWS_MAX),
        None => app.data.queues.problem().map_or_else(loading, problem),
    };
    vec![text("h1", "Queues").into(), content.into()]
}

/// Lists the queues in their order, so that rows stay in place. If there are too many to list,
/// queues with dead tasks come first, then queues with waiting tasks.
pub(super) fn table(app: &App, rows_max: usize) -> Element {
    let all = app.data.all_queues();
    let rank = |queue: &Queue| match (queue.counts.dead, queue.counts.queued) {
        _ if all.len() <= rows_max => 0,
        (1.., _) => 0,
        (0, 1..) => 1,
        (0, 0) => 2,
    };
    let ranked = (0..3).flat_map(|wanted| all.iter().filter(move |queue| rank(queue) == wanted));
    let rows = element("tbody").all(ranked.take(rows_max).map(|queue| row(app, queue)));
    let columns = ["Queue", "#Waiting", "#Running", "#Dead", "#Oldest ready", "Rules", ""];
    let rest =
        (all.len() > rows_max).then(|| format!("{rows_max} of {} queues", count(all.len() as u64)));
    wide(parts::table(&columns).with(rows), "Queues")
        .key("queues")
        .with(block("p", "quiet").all(rest))
}

fn row(app: &App, queue: &Queue) -> Element {
    let tasks = |tasks: u32, states: &[TaskState]| {
        let is_bad = tasks > 0 && states == [TaskState::Dead];
        block("td", if is_bad { "number problem" } else { "number" })
            .with(link(&count(tasks.into()), &Place::Tasks(in_queue(&queue.name, states))))
    };
    let counts = queue.counts;
    element("tr")
        .key(&queue.name)
        .with(element("th").set("scope", "row").with(queue_link(&queue.name)).with(note(queue)))
        .with(tasks(counts.queued + counts.blocked, &[TaskState::Queued, TaskState::Blocked]))
        .with(tasks(counts.running + counts.stopping, &[TaskState::Running, TaskState::Stopping]))
        .with(tasks(counts.dead, &[TaskState::Dead]))
        .with(number(oldest_ready_ms(app, queue).map_or(NONE.to_owned(), duration)))
        .with(text("td", limits(&queue.settings)))
        .with(element("td").all(may_manage(app, &queue.name).then(|| pause_button(queue))))
}

pub(super) fn queue_link(name: &str) -> Element {
    link(name, &Place::Queue(name.to_owned()))
}

pub(super) fn note(queue: &Queue) -> Element {
    element("em")
        .all(queue.is_paused.then_some(" paused"))
        .all(queue.is_closed.then_some(" closed"))
}

pub(super) fn pause_button(queue: &Queue) -> Element {
    let (label, verb) = if queue.is_paused { ("Resume", "resume") } else { ("Pause", "pause") };
    button(label, Action::SwitchQueue(queue.name.clone(), verb))
        .set("aria-label", format!("{label} {}", queue.name))
}

/// For how long the oldest task has been ready to start.
fn oldest_ready_ms(app: &App, queue: &Queue) -> Option<u64> {
    app.server_ms().checked_sub(queue.ready_at?.as_ms())
}

/// For how many milliseconds no worker has asked for the tasks of a queue. Returns `None` for a
/// queue of commands, since the server runs commands itself.
pub(super) fn silence(app: &App, queue: &str) -> Option<u64> {
    let since =
        app.data.workers.value()?.silent_since(queue).filter(|_| !is_command_queue(queue))?;
    Some(app.server_ms().saturating_sub(since.as_ms()))
}

/// Whether the user may change a queue and its schedules.
pub(super) fn may_manage(app: &App, queue: &str) -> bool {
    let access = app.access();
    access.manages && (!is_command_queue(queue) || access.runs_commands)
}

/// The limits of a queue in words.
pub(super) fn limits(settings: &QueueSettings) -> String {
    let limits = settings.limits();
    if limits.is_empty() { "no limits".to_owned() } else { limits.join(", ") }
}
