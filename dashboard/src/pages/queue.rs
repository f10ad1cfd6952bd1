//! The page of a queue: what its tasks wait for, which workers run them, and the queue's rules.

use tripod_api::{
    COMMAND_QUEUE, Holder, Queue, Retention, Summary, Task, TaskList, command_queue_of,
    is_command_queue,
};

use super::parts::{
    arguments, button, link, loading, number, problem, table, task_link, wide, worker_name,
};
use super::queues::{limits, may_manage, note, pause_button, silence};
use super::{errors, incidents, tasks, workload};
use crate::action::Action;
use crate::app::App;
use crate::format::{count, distance, duration, many};
use crate::list;
use crate::place::{PageParameters, Place, in_queue};
use crate::view::{Element, Node, block, element, text};

pub(super) fn page(app: &App, name: &str) -> Vec<Node> {
    let title = text("h1", app.place.title());
    let Some(queue) = app.data.queue(name) else {
        return vec![title.into(), app.data.summary.problem().map_or_else(loading, problem).into()];
    };
    let all = in_queue(name, &[]);
    let summary = app.data.summary(&all);
    let own =
        app.access().member.as_deref().map_or_else(|| COMMAND_QUEUE.to_owned(), command_queue_of);
    let workers = match is_command_queue(name) {
        true => {
            app.data.workload.value().filter(|_| name == own).map(|now| workload::section(app, now))
        }
        false => Some(workers(app, name)),
    };
    let page = element("div")
        .with(actions(app, queue))
        .all(attention(app, name))
        .with(tasks::states(&all, Some(&queue.counts)))
        .all(summary.and_then(reasons))
        .all(workers)
        .all(app.data.held(name).and_then(|page| held(app, page)))
        .with(rules(queue))
        .all(summary.and_then(|summary| errors::section(app, &all, summary)));
    vec![title.with(note(queue)).into(), page.into()]
}

fn actions(app: &App, queue: &Queue) -> Element {
    let mut actions = block("p", "actions");
    if may_manage(app, &queue.name) {
        let (label, verb) = if queue.is_closed {
            ("Accept new tasks", "open")
        } else {
            ("Refuse new tasks", "close")
        };
        actions = actions
            .with(pause_button(queue))
            .with(button(label, Action::SwitchQueue(queue.name.clone(), verb)))
            .with(button("Edit limits…", Action::EditRules(queue.name.clone())));
    }
    let query = format!("sum by (state) (tripod_queue_tasks{{queue=\"{}\"}})", queue.name);
    actions.with(
        link("Chart", &Place::Metrics(PageParameters { query, ..PageParameters::default() }))
            .set("class", "button"),
    )
}

fn attention(app: &App, queue: &str) -> Option<Element> {
    let all = app.data.incidents.value()?.incidents.iter();
    let lines: Vec<_> =
        all.filter(|own| incidents::queue(own) == Some(queue)).map(incidents::line).collect();
    let section =
        block("section", "attention").key("incidents").with(text("h2", "Needs attention"));
    (!lines.is_empty()).then(|| section.with(element("ul").all(lines)))
}

fn reasons(summary: &Summary) -> Option<Element> {
    let reasons = summary.reasons.iter().map(|count| {
        element("li")
            .with(text("b", many(count.tasks.into(), "task")))
            .text(format!(" waiting for {}", count.reason.awaited()))
    });
    let section =
        block("section", "attention calm").key("reasons").with(text("h2", "Why its tasks wait"));
    (!summary.reasons.is_empty()).then(|| section.with(element("ul").all(reasons)))
}

fn workers(app: &App, queue: &str) -> Element {
    let section = element("section").key("workers").with(text("h2", "Workers"));
    let Some(demand) = app.data.workers.value().and_then(|workers| workers.of(queue)) else {
        let says = silence(app, queue).map(|ms| {
            format!(
                "No worker has asked for its tasks since the server started {} ago.",
                duration(ms)
            )
        });
        return section.with(element("p").all(says)).with(
            text("p", "A worker asks with ")
                .with(text("code", format!("POST /v1/leases {{\"queues\": [\"{queue}\"]}}"))),
        );
    };
    let says = match demand.waiting {
        0 => format!("Last request: {}.", distance(demand.asked_at.as_ms(), app.server_ms())),
        waiting => format!("{} waiting for a task now.", many(waiting.into(), "request")),
    };
    // Sort the workers by name. The server lists the most recent worker first, so its order would
    // keep changing.
    let mut names = Vec::<&str>::new();
    for name in &demand.workers {
        names.insert(names.partition_point(|other| *other < name.as_str()), name);
    }
    let gone = names.is_empty().then_some("No worker is here. ");
    let names = names.into_iter().map(worker_name);
    section
        .with(element("p").all(gone).text(says))
        .with(element("ul").all(names.map(|name| element("li").with(text("code", name)))))
}

/// The table of the tasks that workers hold. The task that has run longest comes first.
fn held(app: &App, page: &TaskList) -> Option<Element> {
    let mut leases = Vec::<(&Task, &Holder)>::new();
    for task in &page.tasks {
        let Some(lease) = &task.lease else { continue };
        let place = leases.partition_point(|(_, other)| other.started_at <= lease.started_at);
        leases.insert(place, (task, lease));
    }
    let has_arguments = !page.arguments.is_empty();
    let rows = leases.iter().map(|(task, lease)| {
        let held_ms = app.server_ms().saturating_sub(lease.started_at.as_ms());
        element("tr")
            .key(task.id)
            .with(element("td").with(text("code", worker_name(&lease.worker))))
            .with(block("td", "number").with(task_link(task.id)))
            .with(text("td", &task.kind))
            .with(number(duration(held_ms)))
            .all(has_arguments.then(|| arguments(list::arguments(page, task).as_deref())))
    });
    let title = "What workers hold";
    let columns = ["Worker", "#Task", "Kind", "#Held for", "Arguments"];
    let columns = &columns[..columns.len() - usize::from(!has_arguments)];
    let more = page.next.map(|_| block("p", "quiet").text("Older tasks are running too."));
    let section = element("section")
        .key("held")
        .with(text("h2", title))
        .with(wide(table(columns).with(element("tbody").all(rows)), title))
        .all(more);
    (!leases.is_empty()).then_some(section)
}

fn rules(queue: &Queue) -> Element {
    let rules = &queue.settings;
    let up_to = |tasks: u32| match tasks {
        u32::MAX => "any number".to_owned(),
        _ => format!("up to {}", count(tasks.into())),
    };
    let kept =
        |kept: Retention| format!("{}, for {}", up_to(kept.tasks_max), duration(kept.age_ms));
    let mut facts = block("dl", "facts");
    for (name, value) in [
        ("Starts", limits(rules)),
        ("Unfinished tasks", up_to(rules.tasks_max)),
        ("Finished tasks", kept(rules.history)),
        ("Dead tasks", kept(rules.dead)),
    ] {
        facts = facts.with(text("dt", name)).with(text("dd", value));
    }
    element("section").key("rules").with(text("h2", "Rules")).with(facts)
}
