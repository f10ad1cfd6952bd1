//! The overview page: problems that need attention, and the current activity.

use tripod_api::{Incident, IncidentKind, Queue, TaskQuery, TaskState, is_command_queue};

use super::parts::{button, command, figure, link, loading, problem};
use super::{curves, errors, incidents, kinds, members, program, queues, run, workload};
use crate::action::{Action, Change, Target};
use crate::app::App;
use crate::format::{bytes, count, distance, many, number, roughly};
use crate::live::{Memory, rates};
use crate::place::{Place, in_queue};
use crate::view::{Element, Node, block, element, text};

/// How many queues to list, and how many incidents.
const QUEUES_MAX: usize = 20;

/// A figure on the overview is the mean of this many rates, since the rate of a single second
/// fluctuates too much.
const RATE_POINTS: usize = 10;

pub(super) fn page(app: &App) -> Vec<Node> {
    if let Some(state) = app.data.run.value() {
        return run::page(app, state);
    }
    let mut page = vec![text("h1", "Overview").into()];
    if app.has_tasks() {
        page.extend(attention(app).into_iter().chain(paused(app)).map(Into::into));
    } else {
        page.extend(program::attention(&app.live).map(Into::into));
    }
    if app.live.is_empty() && app.live.time_ms() == 0 {
        page.push(loading().into());
        return page;
    }
    page.extend(kinds::worst(app).map(Into::into));
    page.push(figures(app).into());
    let has_memory = curves::has_memory(app, app.live.past());
    page.extend(has_memory.then(|| memory(app.live.memory()).key("memory").into()));
    page.push(curves::section(app).into());
    page.extend(program::heap(&app.live).map(Into::into));
    if app.data.queues.value().is_some() {
        page.push(text("h2", "Queues").into());
        page.push(queues::table(app, QUEUES_MAX).into());
    }
    page.extend(app.data.cluster.value().map(|cluster| members::section(cluster).into()));
    page.extend(app.data.workload.value().map(|now| workload::section(app, now).into()));
    page
}

fn attention(app: &App) -> Option<Element> {
    // If a request has failed, show its error. The page must not claim that nothing needs attention
    // when it does not know.
    if let Some(error) = app.data.queues.problem().or(app.data.incidents.problem()) {
        return Some(problem(error));
    }
    let queues = &app.data.queues.value()?.queues;
    let incidents = &app.data.incidents.value()?.incidents;
    let line = |incident: &Incident| {
        let queue = incidents::queue(incident).and_then(|name| app.data.queue(name));
        match queue.filter(|_| incident.kind == IncidentKind::Dead) {
            Some(queue) => dead_tasks(app, queue),
            None => incidents::line(incident),
        }
    };
    let mut troubles: Vec<Element> = incidents.iter().take(QUEUES_MAX).map(line).collect();
    let more = incidents.len().saturating_sub(QUEUES_MAX);
    troubles.extend((more > 0).then(|| text("li", format!("and {} more", count(more as u64)))));
    if troubles.is_empty() {
        return Some(match queues.iter().all(|queue| total(queue) == 0) {
            true => first_steps(),
            false => block("p", "well").text("✓ Nothing needs attention."),
        });
    }
    let errors = app.data.dead.value().map(|dead| &dead.errors[..]).unwrap_or_default();
    let mut dead = TaskQuery::default();
    dead.filter.states.push(TaskState::Dead);
    let errors = errors.iter().take(3).map(|error| {
        element("li")
            .with(text("b", format!("{} × ", count(error.tasks.into()))))
            .with(errors::error_link(&dead, &error.error))
            .text(", last in ")
            .with(
                text("a", format!("task {}", error.latest))
                    .set("href", Place::Task(error.latest).address()),
            )
            .text(format!(", {}", distance(error.latest_at.as_ms(), app.server_ms())))
    });
    let errors: Vec<Element> = errors.collect();
    let section = block("section", "attention").with(text("h2", "Needs attention"));
    let section = section.with(element("ul").all(troubles));
    Some(match errors.is_empty() {
        true => section,
        false => section
            .with(text("p", "The most frequent errors of dead tasks:"))
            .with(element("ul").all(errors)),
    })
}

fn total(queue: &Queue) -> u64 {
    TaskState::ALL.into_iter().map(|state| u64::from(queue.counts.of(state))).sum()
}

fn dead_tasks(app: &App, queue: &Queue) -> Element {
    let dead = u64::from(queue.counts.dead);
    let filter = in_queue(&queue.name, &[TaskState::Dead]);
    let look = link("Look", &Place::Tasks(filter.clone())).set("class", "button");
    let retry = Action::Change(Change::Retry, Target::Matching(Box::new(filter), dead));
    named(queue)
        .text(format!(" has {} ", many(dead, "dead task")))
        .with(look)
        .all(may_change(app, queue).then(|| button(&format!("Retry {}…", count(dead)), retry)))
}

fn named(queue: &Queue) -> Element {
    element("li").key(&queue.name).with(element("b").with(queues::queue_link(&queue.name)))
}

/// A reminder of the paused queues that have waiting tasks. A user has paused them on purpose, so
/// this is not shown as a problem.
fn paused(app: &App) -> Option<Element> {
    let held =
        app.data.all_queues().iter().filter(|queue| queue.is_paused && queue.counts.queued > 0);
    let lines = held.take(QUEUES_MAX).map(|queue| {
        named(queue)
            .text(format!(" is paused, with {} ", many(queue.counts.queued.into(), "waiting task")))
            .all(queues::may_manage(app, &queue.name).then(|| queues::pause_button(queue)))
    });
    let lines: Vec<_> = lines.collect();
    (!lines.is_empty()).then(|| block("ul", "paused").key("paused").all(lines))
}

/// Whether the user may change the tasks of a queue.
pub(super) fn may_change(app: &App, queue: &Queue) -> bool {
    let access = app.access();
    access.submits && (!is_command_queue(&queue.name) || access.runs_commands)
}

/// Suggests the first commands to try with a server that has no tasks.
fn first_steps() -> Element {
    let steps = [
        ("Run a command: ", "tripod add -- sh -c 'echo hello; sleep 5'"),
        ("Add a task for a worker: ", "tripod add --json-payload '{\"image\": 7}'"),
        ("See what there is: ", "tripod ls"),
    ];
    block("section", "attention calm")
        .with(text("h2", "No tasks yet"))
        .with(text(
            "p",
            "Type one of these in a terminal on this machine. The task appears here at once.",
        ))
        .all(steps.into_iter().map(|(about, line)| command(about, line)))
}

fn figures(app: &App) -> Element {
    let last = |total| {
        let all = rates(app.live.past(), total);
        let recent = &all[all.len().saturating_sub(RATE_POINTS)..];
        let mean = recent.iter().map(|(_, rate)| rate).sum::<f64>() / recent.len().max(1) as f64;
        (100.0 * mean).round() / 100.0
    };
    let sum = |count: fn(&Queue) -> u32| {
        let queues = app.data.queues.value().map(|queues| &queues.queues[..]);
        queues.map(|queues| queues.iter().map(|queue| f64::from(count(queue))).sum::<f64>())
    };
    let running = sum(|queue| queue.counts.running + queue.counts.stopping);
    let waiting = sum(|queue| queue.counts.queued + queue.counts.blocked);
    let paused = app.data.workload.value().map_or(0, |workload| workload.paused);
    let running = (running.unwrap_or_else(|| app.live.running()) - paused as f64).max(0.0);
    let left = app.data.workload.value().and_then(|workload| workload.left.as_ref());
    let left = left.map(|left| {
        figure(
            "Commands done in",
            format!("{} to {}", roughly(left.earliest_ms), roughly(left.latest_ms)),
        )
    });
    block("dl", "figures")
        .with(figure("Running", number(running)))
        .all((paused > 0).then(|| figure("Paused", count(paused))))
        .with(figure("Waiting", number(waiting.unwrap_or_else(|| app.live.waiting()))))
        .with(figure("Finished a second", number(last(|moment| moment.finished))))
        .with(figure("Failed attempts a second", number(last(|moment| moment.failed))))
        .all(left)
        .set("title", "The rates are means of the last ten samples.")
}

/// Draws the budget as a bar with three parts: used memory, memory that is only reserved, and free
/// memory. An overdraft extends the bar.
pub(super) fn memory(memory: Memory) -> Element {
    let Memory { used_bytes, reserved_bytes, budget_bytes } = memory;
    let taken = used_bytes + reserved_bytes;
    let has_limit = budget_bytes > 0.0 && budget_bytes < 1e18;
    let is_overdrawn = has_limit && taken > budget_bytes;
    let whole = if is_overdrawn { taken } else { budget_bytes.max(1.0) };
    let part = |class, from: f64, to: f64| {
        let place = |bytes: f64| (bytes / whole).clamp(0.0, 1.0) * 1000.0;
        element("svg:rect")
            .set("class", class)
            .set("x", format!("{:.1}", place(from)))
            .set("width", format!("{:.1}", place(to) - place(from)))
            .set("height", "10")
    };
    let says = match has_limit {
        true => format!(
            "{} used, {} more reserved, of {}",
            bytes(used_bytes),
            bytes(reserved_bytes),
            bytes(budget_bytes)
        ),
        false => format!(
            "{} used, {} more reserved, without a limit",
            bytes(used_bytes),
            bytes(reserved_bytes)
        ),
    };
    let overdraft = is_overdrawn.then(|| {
        block("span", "problem").text(format!(", overdrawn by {}", bytes(taken - budget_bytes)))
    });
    let says = element("p").with(text("b", "Memory budget ")).text(says).all(overdraft);
    block("section", "memory").with(says).with(
        element("svg:svg")
            .set("viewBox", "0 0 1000 10")
            .set("preserveAspectRatio", "none")
            .set("aria-hidden", "true")
            .with(part("rest", 0.0, whole))
            .with(part("used", 0.0, used_bytes))
            .with(part("reserved", used_bytes, taken))
            .all(is_overdrawn.then(|| part("over", budget_bytes, taken))),
    )
}
