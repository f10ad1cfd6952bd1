//! The page of schedules, which add tasks at regular times.

use tripod_api::{ScheduleState, is_command_queue};

use super::parts::{button, command, error_line, link, loading, problem, state, table, time, wide};
use super::queues::{may_manage, queue_link};
use crate::action::Action;
use crate::app::App;
use crate::format::{distance, exact_at};
use crate::place::Place;
use crate::view::{Element, Node, block, element, text};

pub(super) fn page(app: &App) -> Vec<Node> {
    let mut page = vec![text("h1", "Schedules").into()];
    match (app.data.schedules.value(), app.data.schedules.problem()) {
        (Some(all), _) if all.schedules.is_empty() => {
            let line = "tripod add --schedule backup --cron '30 2 * * *' -- make backup";
            let says = "There are none. A schedule adds a task at each time of a cron expression:";
            page.push(block("p", "quiet").text(says).into());
            page.push(command("", line).into());
        }
        (Some(all), _) => {
            let rows = all.schedules.iter().map(|schedule| row(app, schedule));
            let table = table(&["Schedule", "Cron", "Zone", "Queue", "Last run", "Next", ""]);
            page.push(wide(table.with(element("tbody").all(rows)), "Schedules").into());
        }
        (None, Some(error)) => page.push(problem(error).into()),
        (None, None) => page.push(loading().into()),
    }
    page
}

fn row(app: &App, schedule: &ScheduleState) -> Element {
    let remove = button("Remove…", Action::RemoveSchedule(schedule.name.clone()))
        .set("aria-label", format!("Remove {}", schedule.name));
    let run = button("Run now", Action::RunSchedule(schedule.name.clone()))
        .set("aria-label", format!("Run now: {}", schedule.name));
    let (label, verb) = if schedule.is_paused { ("Resume", "resume") } else { ("Pause", "pause") };
    let pause = button(label, Action::SwitchSchedule(schedule.name.clone(), verb))
        .set("aria-label", format!("{label} {}", schedule.name));
    let may_manage = may_manage(app, &schedule.queue);
    let may_run = app.access().submits && (may_manage || !is_command_queue(&schedule.queue));
    element("tr")
        .key(&schedule.name)
        .with(text("th", &schedule.name).set("scope", "row"))
        .with(element("td").with(text("code", &schedule.cron)))
        .with(text("td", &schedule.zone))
        .with(element("td").with(queue_link(&schedule.queue)))
        .with(last_run(app, &schedule.name))
        .with(element("td").with(times(app, schedule)))
        .with(
            block("td", "actions")
                .all(may_run.then_some(run))
                .all(may_manage.then_some(pause))
                .all(may_manage.then_some(remove)),
        )
}

fn last_run(app: &App, schedule: &str) -> Element {
    let cell = block("td", "last");
    let Some(last) = app.data.last_runs.value() else {
        return cell.all(app.data.last_runs.problem().map(problem));
    };
    let Ok(place) = last.runs.binary_search_by(|run| run.schedule.as_str().cmp(schedule)) else {
        return cell.with(block("span", "quiet").text("none, or no longer kept"));
    };
    let task = &last.runs[place].task;
    let added = link("", &Place::Task(task.id)).with(time(app, task.added_at));
    cell.with(state(task.state)).text(" ").with(added).all(error_line(task))
}

/// The next time of a schedule. A click on it unfolds the next five times, in the schedule's zone.
fn times(app: &App, schedule: &ScheduleState) -> Element {
    if schedule.is_paused {
        return text("em", "paused");
    }
    let times = std::iter::once(&schedule.next).chain(&schedule.later);
    let times = times.zip(&schedule.utc_offsets_min);
    let times = Vec::from_iter(times.map(|(time, minutes)| exact_at(time.as_ms(), *minutes)));
    let next = text("time", distance(schedule.next.as_ms(), app.server_ms()))
        .set("title", times.first().cloned().unwrap_or_default());
    let skipped =
        (schedule.skipped > 0).then(|| text("em", format!(" (has skipped {})", schedule.skipped)));
    element("details")
        .with(element("summary").with(next).all(skipped))
        .all(times.into_iter().map(|time| text("div", time)))
}
