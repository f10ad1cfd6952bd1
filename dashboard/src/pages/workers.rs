//! The page that lists the workers, with their memory and tasks.

use tripod_api::{RunningTask, WorkerState};

use super::parts::{figure, loading, problem, table, task_link, time, wide, worker_name};
use super::queues::queue_link;
use crate::app::App;
use crate::format::{NONE, bytes, count, duration};
use crate::view::{Element, Node, block, element, text};

pub(super) fn page(app: &App) -> Vec<Node> {
    let roster = &app.data.roster;
    let content = match roster.value().map(|all| &all.workers[..]) {
        None => roster.problem().map_or_else(loading, problem),
        Some([]) => block("p", "quiet")
            .text("No worker has been here in the last minute. ")
            .with(text("code", "tripod work"))
            .text(" starts one."),
        Some(workers) => list(app, workers),
    };
    vec![text("h1", "Workers").into(), content.into()]
}

fn list(app: &App, workers: &[WorkerState]) -> Element {
    let (mut running, mut used) = (0, None);
    let mut rows = element("tbody");
    for worker in workers {
        running += u64::from(worker.running);
        if let Some(own) = worker.status.memory_used_bytes {
            *used.get_or_insert(0.0) += own as f64;
        }
        rows = rows.with(row(app, worker));
    }
    let figures = block("dl", "figures")
        .with(figure("Workers", count(workers.len() as u64)))
        .with(figure("Running tasks", count(running)))
        .all(used.map(|used| figure("Memory used", bytes(used))));
    let table = table(&["Worker", "Queues", "Memory", "Running", "Tasks", "Last heard of"]);
    element("div").key("list").with(figures).with(wide(table.with(rows), "Workers"))
}

fn row(app: &App, worker: &WorkerState) -> Element {
    let status = &worker.status;
    let mut queues = element("td");
    for queue in &worker.queues {
        queues = queues.with(queue_link(queue)).text(" ");
    }
    let memory = match status.memory_used_bytes {
        Some(used) => usage(used, status.memory_budget_bytes, |size| bytes(size as f64)),
        None => text("td", NONE),
    };
    let more = u64::from(worker.running).saturating_sub(worker.tasks.len() as u64);
    let says = match (worker.running, more) {
        (0, _) => Some("no tasks".to_owned()),
        (_, 0) => None,
        (_, more) => Some(format!("and {} more", count(more))),
    };
    let tasks = element("ul")
        .all(worker.tasks.iter().map(|own| task(app, own)))
        .all(says.map(|says| block("li", "quiet").text(says)));
    element("tr")
        .key(&status.name)
        .with(text("th", worker_name(&status.name)).set("scope", "row"))
        .with(queues)
        .with(memory)
        .with(
            usage(worker.running.into(), status.jobs.map(u64::from), count)
                .set("data-name", "running"),
        )
        .with(element("td").with(tasks))
        .with(element("td").all(worker.heard_at.map(|at| time(app, at))))
}

/// A cell that says how much is used, with a bar if there is a limit.
fn usage(used: u64, limit: Option<u64>, format: fn(u64) -> String) -> Element {
    let cell = text("td", format(used));
    let Some(limit) = limit else { return cell };
    let bar = element("progress")
        .set("aria-hidden", "true")
        .set("value", format!("{:.3}", used as f64 / limit.max(1) as f64))
        .flag("data-over", used > limit);
    cell.with(block("span", "quiet").text(format!(" of {}", format(limit)))).with(bar)
}

fn task(app: &App, task: &RunningTask) -> Element {
    let ran = duration(app.server_ms().saturating_sub(task.started_at.as_ms()));
    element("li")
        .key(task.id)
        .with(task_link(task.id))
        .with(text("bdi", &task.kind))
        .with(block("span", "quiet").text(ran))
}
